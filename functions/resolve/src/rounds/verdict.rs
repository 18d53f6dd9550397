//! Gets the *verdict* on a plan: all reasons to refuse it, and all warnings. The core's `judge` decides, from facts
//! about the account that are read first (the *survey*). If the installation has a review function, a Lambda function
//! that may veto plans, the plan is judged a second time with its response.

use cdkd_aws::references::View;
use cdkd_core::Result;
use cdkd_core::run::guards::rules::review_request;
use cdkd_core::run::plan::{RunPlan, Timing, Verdict, judge};

use crate::read::{Reader, SurveyedState};

/// Reads what the plan requires, and judges it.
pub(crate) async fn survey_and_judge(
    reader: &Reader,
    view: &View<'_>,
    plan: &RunPlan<'_>,
    timing: Timing,
) -> Result<Verdict> {
    let survey = Box::pin(reader.survey(view, plan, timing)).await?;
    Ok(Box::pin(judge_with_review(reader, &survey, plan)).await)
}

/// Judges the plan. If the verdict asks for the review function, invokes it and judges again.
pub(crate) async fn judge_with_review(
    reader: &Reader,
    survey: &SurveyedState<'_>,
    plan: &RunPlan<'_>,
) -> Verdict {
    let mut external = survey.external_state();
    let verdict = judge(plan, &external);
    let Some(function) = &verdict.reviewer else { return verdict };

    let config = plan.config;
    let event = review_request(&config.run, config.action(), config.claims(), &plan.views(&external));
    external.review = Some(reader.review(function, &event).await);
    judge(plan, &external)
}
