//! Handles a dry run: plans all stacks of a deploy or a destroy without locking them or changing any state record.
//! Reasons to refuse the plan are reported instead of failing the run. The plans are written to the runs bucket, as
//! JSON and as text.

use cdkd_core::error::Cause;
use cdkd_core::run::documents::destroy_outlook::DestroyOutlook;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::documents::result::ExecutionOutput;
use cdkd_core::run::plan::view::masked::mask_earlier_secrets;
use cdkd_core::run::plan::{StackPlan, Timing};
use cdkd_core::run::{Run, StackRef, id_in_run};
use cdkd_core::{Error, Result};

use super::findings::{Findings, Report, require_no_changes};
use crate::read::Reader;
use crate::rounds;
use crate::rounds::verdict::judge_with_review;
use crate::write::{PLAN_TEXT, Writer};

/// Plans all stacks, each as if those before it were deployed.
pub(crate) async fn deploy(
    reader: &Reader,
    writer: &Writer,
    run: &Run,
    stacks: &[StackRef],
) -> Result<ExecutionOutput> {
    let config = reader.config(run).await?;
    let task = config.deploy()?;
    let view = reader.view_ahead_of_run(run, task);

    let plan = match Box::pin(rounds::run::deploy(reader, &view, run, &config, stacks)).await {
        Ok(plan) => plan,
        Err(error) => {
            // A refusal from an earlier step takes precedence, because a real deploy would have stopped there.
            Error::all(task.refusals_as_errors())?;
            return Err(error);
        }
    };

    let survey = Box::pin(reader.survey(&view, &plan, Timing::PredictedValue)).await?;
    let verdict = Box::pin(judge_with_review(reader, &survey, &plan)).await;
    // `survey` has what the checks need from outside the plan. This is another survey: the result of the action
    // `survey`, which reads the resources of an adoption.
    let adoption_survey = reader.adoption_survey(run).await?;
    let constructs = reader.constructs(run).await?;
    let (plan, mut objections) = plan.with_verdict(verdict, &constructs);
    objections.notices.extend(survey.notice_of_failed_reads());

    // Save the plan with what it was based on, so that a later deploy of it can tell whether it is outdated.
    let mut plan_id = None;
    if let Some(mut plan_to_save) = task.to_save.clone() {
        let bases = plan.bases(&survey.external_state());
        plan_to_save.stacks = bases.into_iter().map(|(key, basis)| (id_in_run(&key), basis)).collect();
        plan_id = Some(writer.save_plan(&plan_to_save).await?);
    }

    let shown = plan.views(&survey.external_state());
    let mut plans: Vec<PlanDocument> =
        plan.into_deployments().map(|deployment| deployment.planned.document(&run.execution)).collect();
    // A property that is secret now may have had a plain value before, which the plans must not show.
    mask_earlier_secrets(&mut plans);

    let findings = Findings {
        plans,
        shown,
        warnings: [&adoption_survey.warnings[..], &objections.warnings[..]].concat(),
        notices: objections.notices,
        refusals: objections.refusals,
        plan_id,
    };
    let Report { response, result, text } = findings.into_report(run, &config, None);
    writer.write_dry_run(run, &result, text).await?;

    if task.options.fail {
        require_no_changes(
            &response.stacks,
            &reader.settings().runs_bucket,
            &run.document(PLAN_TEXT),
            &response.result,
        )?;
    }
    Ok(response)
}

/// Plans the deletes of all stacks.
pub(crate) async fn destroy(reader: &Reader, writer: &Writer, run: &Run) -> Result<ExecutionOutput> {
    let config = reader.config(run).await?;
    reader.refuse_lost_records(&config.stacks()).await?;
    let plan = Box::pin(rounds::run::destroy(reader, &config)).await?;
    let view = reader.view_without_cloudformation();
    let survey = Box::pin(reader.survey(&view, &plan, Timing::PredictedValue)).await?;
    let verdict = Box::pin(judge_with_review(reader, &survey, &plan)).await;

    let refusals = verdict.refusals.iter().map(|refusal| Cause::from(&refusal.error)).collect();
    let outlook = DestroyOutlook::new(plan.stacks.iter().map(StackPlan::plan), refusals);
    let to_plan_document = |stack: &StackPlan| PlanDocument::new(&run.execution, stack.plan().clone(), None);
    let findings = Findings {
        plans: plan.stacks.iter().map(to_plan_document).collect(),
        shown: plan.views(&survey.external_state()),
        notices: verdict.notices,
        // Unlike a deploy, a destroy saves no plan. A later destroy with this id is refused if it would do anything
        // else.
        plan_id: verdict.plan_id,
        ..Findings::default()
    };
    let Report { response, result, text } = findings.into_report(run, &config, Some(outlook));

    writer.write_dry_run(run, &result, text).await?;
    Ok(response)
}
