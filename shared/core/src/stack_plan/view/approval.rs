//! Decides whether the plans of a run need the user's approval, and words the reasons, such as "it widens permissions in Api".
//!
//! Everything follows from the views of the plans, so the Lambda functions and `cdkdctl` come to the same decision.
//!
//! `reason` checks only what one approval level covers. `concerns` adds all else that a person should confirm, such as
//! a loss of data, and `cdkdctl` uses it to ask. `judge` refuses a run with `reason`, or with `first_question` if the
//! run is to stop so that `cdkdctl` can ask (`stops_to_ask`).

use indexmap::IndexSet;

use super::outsiders;
use super::stack_view::{ReaderEffect, ResourceView, StackView};
use crate::input::options::Approval;
use crate::text::listed;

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
        )
        .or_else(|| change_of_owner(plans)),
        Approval::Destructive => {
            reason_naming("it may remove or replace", resources_where(plans, ResourceView::may_remove))
                .or_else(|| change_of_owner(plans))
        }
    }
}

/// Returns the reason if a stack passes from one app to another. That needs an approval at every level except `never`.
pub fn change_of_owner(plans: &[StackView]) -> Option<String> {
    reason_naming("it changes which app owns", stacks_where(plans, |plan| plan.change_of_owner().is_some()))
}

/// Returns the reasons for which a person at a terminal is asked. `approval` is what a flag or `cdk.json` says. `None`
/// means that neither sets a level, and counts as `Broadening`.
pub fn concerns(plans: &[StackView], approval: Option<Approval>) -> Vec<String> {
    if approval == Some(Approval::Never) {
        return Vec::new();
    }

    let changed_plans = plans.iter().filter(|plan| plan.changes);
    let unnamed_stages = changed_plans.filter_map(|plan| plan.unnamed_stage.as_deref());
    let readers = plans.iter().flat_map(|plan| &plan.readers);
    let readers_losing_values: Vec<String> =
        readers.filter(|reader| reader.effect == ReaderEffect::Loses).map(outsiders::name_of).collect();

    let concerns = [
        reason(plans, approval.unwrap_or(Approval::Broadening)),
        reason_naming("it may delete the data in", resources_where(plans, may_delete_data)),
        reason_naming(
            "it may put an empty stateful resource in the place of",
            resources_where(plans, may_abandon_data),
        ),
        reason_naming(
            "these resources may switch from another stack's resource with data to a new, empty one:",
            resources_where(plans, |resource| resource.gives_up_store),
        ),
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
        change_of_owner(plans),
        reason_naming(
            "it turns off the termination protection of",
            stacks_where(plans, StackView::ends_protection),
        ),
        reason_naming("it destroys", stacks_where(plans, StackView::is_pruned)),
        reason_naming("it changes stages that you did not name:", unnamed_stages.collect()),
        reason_naming("it redeploys these consuming stacks:", stacks_where(plans, |plan| plan.follows)),
    ];

    // The set drops a change of owner that `reason` has named already.
    let concerns: IndexSet<String> = concerns.into_iter().flatten().collect();
    Vec::from_iter(concerns)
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

    let mut questions = concerns(plans, Some(approval));
    questions.extend(reason_naming(
        "it would delete resources and create identical ones, although they could be moved instead. \
         They are now in",
        stacks_where(plans, |plan| !plan.offered_moves.is_empty()),
    ));
    if predicts_refusal {
        questions.push(PREDICTED_REFUSAL.to_owned());
    }
    questions.into_iter().next()
}

fn may_delete_data(resource: &ResourceView) -> bool {
    loses_own_data(resource) && !resource.leaves_data_in_aws()
}

/// Whether the data stays in AWS, while the app may get an empty resource in its place.
fn may_abandon_data(resource: &ResourceView) -> bool {
    loses_own_data(resource) && resource.leaves_data_in_aws()
}

/// Whether the resource itself has the data that is lost. `loses_data` is also set on a resource that only switches
/// from another stack's resource with data to an empty one (`gives_up_store`). `concerns` lists that separately.
fn loses_own_data(resource: &ResourceView) -> bool {
    resource.loses_data && !resource.gives_up_store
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
            json!({"stack": "Api", "changes": true, "resources": [table], "rights": [], "unnamedStage": "Dev"}),
            json!({"stack": "Web", "changes": true, "resources": [{"id": "Role", "operation": "update"}], "rights": [{}]}),
            json!({"stack": "Jobs", "changes": false, "unnamedStage": "Prod"}),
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
        assert_eq!(
            concerns(&plans, None),
            [
                "it widens permissions in Web",
                "it may delete the data in Dev/Api/Store",
                "it changes stages that you did not name: Dev"
            ]
        );
        assert!(concerns(&plans, Some(Approval::Never)).is_empty() && concerns(&plans[2..], None).is_empty());
    }
}
