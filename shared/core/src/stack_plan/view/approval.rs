//! Decides whether the plans of a run need the user's approval, and words the reasons, such as "it widens permissions in Api".
//!
//! Everything follows from the views of the plans, so the Lambda functions and `cdkdctl` come to the same decision.
//!
//! `reason` checks only what one approval level covers. `concerns` adds all else that a person should confirm, such as
//! a hotfix that is overwritten, and `cdkdctl` uses it to ask. `judge` refuses a run with `reason`, or with `first_question` if the
//! run is to stop so that `cdkdctl` can ask (`stops_to_ask`).

use indexmap::IndexSet;

use super::outsiders;
use super::stack_view::{ReaderEffect, ResourceView, StackView};
use crate::input::options::Approval;
use crate::text::{listed, one_line};

/// The reason for a question about a plan with a misspelt property, or with a name that is taken.
pub const PREDICTED_REFUSAL: &str = "AWS will probably refuse it";

/// Returns why the plans need an approval at the level `approval`, or `None` if they need none.
pub fn reason(plans: &[StackView], approval: Approval) -> Option<String> {
    match approval {
        Approval::Never => None,
        Approval::AnyChange => reason_naming("it changes", stacks_where(plans, |plan| plan.changes)),
        Approval::Broadening => reason_naming(
            "it widens permissions in",
            stacks_where(plans, |plan| !plan.permissions.is_empty()),
        ),
        Approval::Destructive => {
            reason_naming("it may remove or replace", resources_where(plans, ResourceView::may_remove))
        }
    }
}

/// Returns the reason to ask about stacks whose live commits are not among the ancestors of the deployed one. The run
/// knows only the nearest ancestors, so `is_ancestor` lets a client ask Git.
pub fn diverged_commits(plans: &[StackView], is_ancestor: impl Fn(&str) -> bool) -> Option<String> {
    let live_commits: IndexSet<&str> =
        plans.iter().filter_map(|plan| plan.replaced_commit.as_deref()).collect();
    let missing: Vec<String> = live_commits
        .into_iter()
        .filter(|id| !is_ancestor(id))
        .map(|id| format!("{:.8}", one_line(id)))
        .collect();
    reason_naming("your checkout lacks the live commit", missing.iter().map(String::as_str).collect())
}

/// Returns the reasons for which a person at a terminal is asked.
pub fn concerns(plans: &[StackView], approval: Approval) -> Vec<String> {
    if approval == Approval::Never {
        return Vec::new();
    }

    let readers = plans.iter().flat_map(|plan| &plan.readers);
    let readers_losing_values: Vec<String> =
        readers.filter(|reader| reader.effect == ReaderEffect::Loses).map(outsiders::name_of).collect();

    let concerns = [
        reason(plans, approval),
        reason_naming(
            "it overwrites manual changes in",
            resources_where(plans, |resource| !resource.overwrites.is_empty()),
        ),
        reason_naming(
            "it updates resources that were deleted by hand:",
            resources_where(plans, |resource| resource.is_deleted_in_aws),
        ),
        reason_naming(
            "it may remove values that these stacks read:",
            readers_losing_values.iter().map(String::as_str).collect(),
        ),
        reason_naming(
            "it turns off the termination protection of",
            stacks_where(plans, StackView::ends_protection),
        ),
        reason_naming("it destroys", stacks_where(plans, StackView::is_pruned)),
        reason_naming("it redeploys these consuming stacks:", stacks_where(plans, |plan| plan.follows)),
    ];
    concerns.into_iter().flatten().collect()
}

/// Returns the first reason to stop a run that has no saved plan, so that `cdkdctl` can ask the user. Besides the
/// `concerns`, the reasons are resources that could be moved, and a plan that AWS will probably refuse
/// (`predicts_refusal`).
pub(crate) fn first_question(
    plans: &[StackView],
    approval: Approval,
    predicts_refusal: bool,
) -> Option<String> {
    if approval == Approval::Never {
        return None;
    }

    let mut questions = concerns(plans, approval);
    questions.extend(reason_naming(
        "it would delete resources and create identical ones, although they could be moved instead. \
         They are now in",
        stacks_where(plans, |plan| !plan.offered_moves.is_empty()),
    ));
    questions.extend(diverged_commits(plans, |_| false));
    if predicts_refusal {
        questions.push(PREDICTED_REFUSAL.to_owned());
    }
    questions.into_iter().next()
}

fn stacks_where(plans: &[StackView], is_selected: fn(&StackView) -> bool) -> IndexSet<&str> {
    plans.iter().filter(|plan| is_selected(plan)).map(|plan| plan.stack.as_str()).collect()
}

fn resources_where(plans: &[StackView], is_selected: fn(&ResourceView) -> bool) -> IndexSet<&str> {
    let resources = plans.iter().flat_map(|plan| &plan.resources);
    resources.filter(|resource| is_selected(resource)).map(ResourceView::name).collect()
}

/// Returns `prefix` followed by the names, or `None` if there are no names.
fn reason_naming(prefix: &str, names: IndexSet<&str>) -> Option<String> {
    let names = Vec::from_iter(names);
    (!names.is_empty()).then(|| format!("{prefix} {}", listed(&names)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::stack_plan::view::from_json;

    #[test]
    fn each_level_has_its_reasons() {
        let table =
            json!({"id": "Store1", "path": "Dev/Api/Store", "operation": "delete", "losesData": true});
        let plans = [
            json!({"stack": "Api", "changes": true, "resources": [table], "rights": []}),
            json!({"stack": "Web", "changes": true, "resources": [{"id": "Role", "operation": "update"}], "rights": [{}]}),
            json!({"stack": "Jobs", "changes": false}),
        ]
        .map(|plan| from_json::<StackView>(&plan));
        let levels = [Approval::Never, Approval::AnyChange, Approval::Broadening, Approval::Destructive];
        assert_eq!(
            levels.map(|level| reason(&plans, level).unwrap_or_default()),
            [
                "",
                "it changes Api, Web",
                "it widens permissions in Web",
                "it may remove or replace Dev/Api/Store"
            ]
        );
        assert_eq!(concerns(&plans, Approval::Broadening), ["it widens permissions in Web"]);
        assert!(
            concerns(&plans, Approval::Never).is_empty()
                && concerns(&plans[2..], Approval::Broadening).is_empty()
        );
    }
}
