//! A dry run plans all stacks of a deploy or a destroy. No stack is locked, and no record changes.

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_core::error::Cause;
use cdkd_core::name::RecordKey;
use cdkd_core::render;
use cdkd_core::run::adoption::survey;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::destroy_outlook::DestroyOutlook;
use cdkd_core::run::documents::first_items;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::documents::result::{ExecutionOutput, Outcome, RunResult, StackResult, StackSummary};
use cdkd_core::run::guards::saved_plan::SavedPlan;
use cdkd_core::run::plan::view::masked::mask_earlier_secrets;
use cdkd_core::run::plan::{StackPlan, Timing};
use cdkd_core::run::{Document as _, Run, StackRef, id_in_run};
use cdkd_core::stack_plan::view::StackView;
use cdkd_core::{Code, Error, Result};

use crate::survey::Survey;
use crate::{each, plans};

/// How many stacks a refusal names.
const NAMED: usize = 20;
/// The name of the document that has the plans as text.
const TEXT: &str = "plan.txt";

/// Plans all stacks, each as if those before it were deployed.
pub(crate) async fn deploy(
    invocation: &Invocation,
    run: &Run,
    stacks: &[StackRef],
) -> Result<ExecutionOutput> {
    let config = invocation.runs.documents(run).read::<RunConfig>().await?;
    let task = config.deploy()?;
    let view = View::ahead_of_run(invocation, run, task);
    let documents = invocation.runs.documents(run);

    // If planning fails, an earlier refusal goes first: a deploy would not have come as far as to make a plan.
    let plan = Box::pin(plans::deploy(invocation, &view, run, &config, stacks)).await;
    let plan = plan.or_else(|error| Error::all(task.refusals_as_errors()).and(Err(error)))?;

    let survey = Box::pin(Survey::take(invocation, &view, &plan, Timing::Ahead)).await?;
    let verdict = Box::pin(survey.judge(invocation, &plan)).await;
    let adoption = documents.read_if_written::<survey::Survey>().await?.unwrap_or_default();
    let constructs = documents.constructs().await?;
    let (plan, mut objections) = plan.with_verdict(verdict, &constructs);
    objections.notices.extend(survey.notice_of_failed_reads());

    let mut plan_id = None;
    if let Some(mut saved) = task.to_save.clone() {
        let bases = plan.bases(&survey.external_state());
        saved.stacks = bases.into_iter().map(|(key, basis)| (id_in_run(&key), basis)).collect();
        plan_id = Some(save(invocation, &saved).await?);
    }

    let shown = plan.views(&survey.external_state());
    let mut plans: Vec<PlanDocument> =
        plan.into_deployments().map(|deployment| deployment.planned.document(&run.execution)).collect();
    mask_earlier_secrets(&mut plans);

    let findings = Findings {
        plans,
        shown,
        warnings: [&adoption.warnings[..], &objections.warnings[..]].concat(),
        notices: objections.notices,
        refusals: objections.refusals,
        plan_id,
    };
    let response = findings.write(invocation, run, &config, None).await?;

    if task.options.fail {
        no_changes(
            &response.stacks,
            &invocation.settings.runs_bucket,
            &run.document(TEXT),
            &response.result,
        )?;
    }
    Ok(response)
}

/// Keeps a plan, and returns its id.
async fn save(invocation: &Invocation, plan: &SavedPlan) -> Result<String> {
    let (id, objects) = plan.objects();
    Error::collect(each(&objects, |(key, text)| invocation.runs.write_text(key, text.clone())).await)?;
    Ok(id)
}

/// Plans the deletes of all stacks.
pub(crate) async fn destroy(invocation: &Invocation, run: &Run) -> Result<ExecutionOutput> {
    let config = invocation.runs.documents(run).read::<RunConfig>().await?;
    Error::collect(each(&config.stacks(), |key| invocation.state.lost_records().refuse(key)).await)?;
    let plan = Box::pin(plans::destroy(invocation, &config)).await?;
    let view = View::new(invocation);
    let survey = Box::pin(Survey::take(invocation, &view, &plan, Timing::Ahead)).await?;
    let verdict = Box::pin(survey.judge(invocation, &plan)).await;
    let refusals = verdict.refusals.iter().map(|refusal| Cause::from(&refusal.error)).collect();
    let outlook = DestroyOutlook::new(plan.stacks.iter().map(StackPlan::plan), refusals);
    let document = |stack: &StackPlan| PlanDocument::new(&run.execution, stack.plan().clone(), None);
    let findings = Findings {
        plans: plan.stacks.iter().map(document).collect(),
        shown: plan.views(&survey.external_state()),
        notices: verdict.notices,
        plan_id: verdict.plan_id,
        ..Findings::default()
    };
    findings.write(invocation, run, &config, Some(outlook)).await
}

/// What a dry run has found out about its stacks, in their order.
#[derive(Default)]
struct Findings {
    plans: Vec<PlanDocument>,
    shown: Vec<StackView>,
    /// The warnings about the run as a whole.
    warnings: Vec<String>,
    notices: Vec<String>,
    refusals: Vec<Cause>,
    plan_id: Option<String>,
}

impl Findings {
    /// Writes the plans, their text and the result. Returns the response of the execution.
    async fn write(
        self,
        invocation: &Invocation,
        run: &Run,
        config: &RunConfig,
        destroy: Option<DestroyOutlook>,
    ) -> Result<ExecutionOutput> {
        let Self { plans, shown, warnings, notices: verdicts, refusals, plan_id } = self;

        let summary = |(plan, view): (&PlanDocument, &StackView)| StackSummary {
            changes: Some(view.changes),
            counts: Some(plan.counts),
            ..StackSummary::new(&RecordKey::new(plan.stack.clone(), plan.region.clone()), Outcome::Planned)
        };
        let summaries: Vec<StackSummary> = plans.iter().zip(&shown).map(summary).collect();

        let notices = [&config.notices[..], &verdicts].concat();
        let documents = invocation.runs.documents(run);
        let refused = destroy.as_ref().map(DestroyOutlook::warnings).unwrap_or_default();
        let mut warnings: Vec<String> =
            config.warnings.iter().chain(&refused).chain(&warnings).cloned().collect();
        for (summary, plan) in summaries.iter().zip(&plans) {
            documents.write_of(&StackRef::from(&summary.key()), plan).await?;
            warnings.extend(plan.warnings.iter().cloned());
        }

        let response = ExecutionOutput {
            cdkd_version: Some(cdkd_version::RELEASE.to_owned()),
            outcome: Outcome::Planned,
            stacks: summaries.clone(),
            notices: first_items(&notices),
            warnings: first_items(&warnings),
            result: run.document(RunResult::NAME),
            plan: Some(run.document(TEXT)),
            plan_id,
            refusals: first_items(&refusals).into_iter().map(Cause::abridged).collect(),
            destroy: destroy.as_ref().map(DestroyOutlook::abridged),
        };

        let text = if let Some(outlook) = &destroy {
            render::plan::text(&shown) + &outlook.text(&[&config.warnings[..], &verdicts].concat())
        } else {
            let notices = &notices;
            let plan_id = response.plan_id.as_deref();
            render::plan::report(
                &shown,
                render::plan::Remarks {
                    notices,
                    warnings: &warnings,
                    refusals: refusals.len(),
                    plan_id,
                    verbose: false,
                },
            )
        };
        invocation.runs.write_text(&run.document(TEXT), text).await?;

        let whole = RunResult {
            cdkd_version: Some(cdkd_version::RELEASE.to_owned()),
            run: run.without_documents(),
            response: Some(response.clone()),
            outcome: Outcome::Planned,
            stacks: summaries.into_iter().map(|summary| StackResult::new(summary, None)).collect(),
            notices,
            warnings,
            timeline: None,
            shown: Some(shown),
            plans: Some(plans),
            destroy,
            error: None,
        };
        documents.write(&whole).await?;
        Ok(response)
    }
}

/// Fails if a plan has changes. Pipelines use this to check that the deployed stacks are as the app says.
fn no_changes(summaries: &[StackSummary], runs_bucket: &str, plan: &str, result: &str) -> Result<()> {
    let changed: Vec<String> = summaries
        .iter()
        .filter(|summary| summary.changes == Some(true))
        .map(|summary| summary.key().to_string())
        .collect();
    if changed.is_empty() {
        return Ok(());
    }
    let named = changed.iter().take(NAMED).cloned().collect::<Vec<_>>().join(", ");
    let more =
        if changed.len() > NAMED { format!(" and {} more", changed.len() - NAMED) } else { String::new() };
    Err(Error::new(
        Code::PlanHasChanges,
        format!("a deploy would change {} of {} stacks: {named}{more}", changed.len(), summaries.len()),
    )
    .hint(format!("`--fail` makes any change an error; deploy the app to apply the changes. The plan is at s3://{runs_bucket}/{plan}"))
    .detail("plan", plan)
    .detail("result", result))
}
