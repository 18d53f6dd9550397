//! A dry run plans all stacks of a deploy or a destroy. No stack is locked, and no record changes.

use cdkd_aws::Invocation;
use cdkd_aws::store::journal::read_journal;
use cdkd_core::error::Cause;
use cdkd_core::plan::diagnostics::check_properties;
use cdkd_core::plan::{Plan, show};
use cdkd_core::references::scan;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::saved_plan::SavedPlan;
use cdkd_core::run::queue::order::id;
use cdkd_core::run::reports::destroy::DestroyOutlook;
use cdkd_core::run::steps::finish::{
    ExecutionOutput, Outcome, RunResult, StackResult, StackSummary, first_items,
};
use cdkd_core::run::steps::resolve::PlanDocument;
use cdkd_core::run::steps::rules::Rules;
use cdkd_core::run::{Document as _, Run, StackRef};
use cdkd_core::state::Record;
use cdkd_core::{Code, Error, Result};

use crate::plans::RunPlans;
use crate::prepare::{changed, find_unchanged};
use crate::{each, gate, moves, names, read};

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
    let mut outlook = Box::pin(RunPlans::new(invocation, run, &config, stacks)).await?;
    let mut findings = Findings::default();
    let review = &config.deploy()?.review;
    let constructs = invocation.runs.documents(run).constructs().await?;
    let mut refuse = |errors: Vec<Error>, warnings: &mut Vec<String>| {
        for error in errors.into_iter().map(|error| constructs.locate(error)) {
            let mut cause = Cause::from(&error);
            findings.refusals.push(cause.clone());
            // Hints name the flags of `cdkdctl deploy`, which the command that forgets resources does not have.
            cause.hint.take_if(|_| review.only_forgets);
            warnings.push(refusal_in_words(&cause));
        }
    };
    let (mut remarks, mut in_use) = (Vec::new(), Vec::new());
    for (at, stack) in outlook.stacks.iter().enumerate() {
        let (prepared, mut errors) = outlook.prepare(stack).await?;
        in_use.extend(errors.iter().filter(|it| it.code() == Code::StackHasActiveImportsError).cloned());
        let properties = check_properties(&stack.1.plan);
        errors.extend(properties.errors);
        errors.extend(names::taken(invocation, stack, outlook.stacks.get(..at).unwrap_or_default()).await);
        let mut warnings = [prepared.warnings, properties.warnings].concat();
        refuse(errors, &mut warnings);
        remarks.push((prepared.held, warnings));
    }
    let mut warnings = review.refusals.iter().map(refusal_in_words).collect();
    refuse(outlook.refusals(), &mut warnings);
    if review.triggers.is_some() || review.rules != Rules::default() {
        let changed = changed(stacks, &Box::pin(find_unchanged(invocation, run, &outlook, stacks)).await);
        let verdicts = gate::deploy(invocation, run, &config, &outlook, &changed).await?;
        refuse(verdicts.refusals, &mut warnings);
        findings.notices = verdicts.notices;
    }
    // A client reports the first refusal, so its hint has to name the consumers of all stacks.
    if let (Err(all), Some(first)) = (scan::together(in_use), findings.refusals.first_mut())
        && first.code == all.code().name()
    {
        first.hint = all.hint_text().map(str::to_owned);
    }
    findings.warnings = warnings;
    findings.refusals.extend(review.refusals.iter().cloned());
    for ((_, planned), (held, warnings)) in outlook.stacks.iter_mut().zip(remarks) {
        planned.plan.held = held;
        planned.plan.warnings.extend(warnings);
    }
    for ((_, planned), shown) in outlook.stacks.iter().zip(outlook.shown().await) {
        findings.add(&planned.plan, planned.document(&run.execution), shown);
    }
    if let Some(mut saved) = review.to_save.clone() {
        saved.stacks = outlook.bases.into_iter().map(|(key, basis)| (id(&key), basis)).collect();
        findings.plan_id = Some(save(invocation, &saved).await?);
    }
    let response = findings.write(invocation, run, &config, None).await?;
    if config.deploy()?.options.fail {
        no_changes(&response.stacks, &run.document(TEXT), &response.result)?;
    }
    Ok(response)
}

/// Keeps a plan, and returns its id.
async fn save(invocation: &Invocation, plan: &SavedPlan) -> Result<String> {
    let (id, objects) = plan.objects();
    Error::collect(each(&objects, |(key, text)| invocation.runs.write_text(key, text.clone())).await)?;
    Ok(id)
}

fn refusal_in_words(Cause { message, hint, .. }: &Cause) -> String {
    let hint = hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
    format!("{}{message}{hint}", show::REFUSED)
}

/// Plans the deletes of all stacks, also of resources that are only in the journal of a run that died.
pub(crate) async fn destroy(
    invocation: &Invocation,
    run: &Run,
    stacks: &[StackRef],
) -> Result<ExecutionOutput> {
    let config = invocation.runs.documents(run).read::<RunConfig>().await?;
    let task = config.destroy()?;
    let found = each(stacks, |stack| async move {
        let key = stack.key();
        let journal = read_journal(invocation, &key).await?;
        let (found, paths) = read::records_and_paths(invocation, &key, journal.changes).await?;
        let open: Vec<String> = journal.open.iter().map(|open| open.intent.logical_id.clone()).collect();
        Ok::<_, Error>((found.root.unwrap_or_else(|| Record::new(&key)), key, open, paths))
    });
    let (mut outlook, mut findings) = (DestroyOutlook::new(task), Findings::default());
    for (record, key, open, paths) in Error::collect(found.await)? {
        let plan = outlook.plan(task, &key, &record, &open)?;
        if !task.retain_all {
            let refusals = moves::refusals_of_destroy(invocation, &key, &record, &config.stacks()).await?;
            outlook.refusals.extend(refusals.iter().map(Cause::from));
        }
        let account = Some(invocation.settings.account.to_string());
        let mut shown = show::view(&plan, &show::Around { account, paths, ..show::Around::default() });
        // Even a stack without resources loses its record.
        shown.changes = true;
        findings.add(&plan, PlanDocument::new(&run.execution, plan.clone(), None), shown);
    }
    let verdicts = Box::pin(gate::destroy(invocation, run, task, &config.stacks())).await?;
    outlook.refusals.extend(verdicts.refusals.iter().map(Cause::from));
    (findings.notices, findings.plan_id) = (verdicts.notices, verdicts.plan_id);
    findings.write(invocation, run, &config, Some(outlook)).await
}

/// What a dry run has found out about its stacks, in their order.
#[derive(Default)]
struct Findings {
    summaries: Vec<StackSummary>,
    plans: Vec<PlanDocument>,
    shown: Vec<show::StackView>,
    /// The warnings about the run as a whole.
    warnings: Vec<String>,
    notices: Vec<String>,
    refusals: Vec<Cause>,
    plan_id: Option<String>,
}

impl Findings {
    fn add(&mut self, plan: &Plan, document: PlanDocument, shown: show::StackView) {
        self.summaries.push(StackSummary {
            changes: Some(shown.changes),
            counts: Some(plan.counts()),
            ..StackSummary::new(&plan.key, Outcome::Planned)
        });
        self.plans.push(document);
        self.shown.push(shown);
    }

    /// Writes the plans, their text and the result. Returns the response of the execution.
    async fn write(
        self,
        invocation: &Invocation,
        run: &Run,
        config: &RunConfig,
        destroy: Option<DestroyOutlook>,
    ) -> Result<ExecutionOutput> {
        let Self { summaries, plans, shown, warnings, notices: verdicts, refusals, plan_id } = self;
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
            show::text(&shown) + &outlook.text(&[&config.warnings[..], &verdicts].concat())
        } else {
            let (notices, plan_id) = (&notices, response.plan_id.as_deref());
            show::report(
                &shown,
                show::Remarks {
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
fn no_changes(summaries: &[StackSummary], plan: &str, result: &str) -> Result<()> {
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
    .hint(format!("read {plan} in the runs bucket"))
    .detail("plan", plan)
    .detail("result", result))
}
