//! Says why plans have to be approved. All of it follows from their views, so the service and the command agree.

use indexmap::IndexSet;

use super::outsiders;
use super::stack_view::{ReaderEffect, ResourceView, StackView};
use crate::input::options::Approval;
use crate::text::listed;

/// The reason for a question about a plan with a misspelt property, or with a name that is taken.
pub const PREDICTED_REFUSAL: &str = "AWS will probably refuse it";

/// Returns the reason if the plans have changes of the kind that needs an approval.
pub fn reason(plans: &[StackView], approval: Approval) -> Option<String> {
    match approval {
        Approval::Never => None,
        Approval::AnyChange => about("it changes", stacks(plans, |plan| plan.changes)),
        Approval::Broadening => {
            about("it widens permissions in", stacks(plans, |plan| !plan.permissions.is_empty()))
                .or_else(|| change_of_owner(plans))
        }
        Approval::Destructive => about("it may remove or replace", resources(plans, ResourceView::removes))
            .or_else(|| change_of_owner(plans)),
    }
}

/// Returns the reason if stacks leave the app that they have belonged to. Every level but `never` asks for that.
pub fn change_of_owner(plans: &[StackView]) -> Option<String> {
    about("it changes which app owns", stacks(plans, |plan| plan.change_of_owner().is_some()))
}

/// Returns the reasons for which a person at a terminal is asked. `approval` is what a flag or `cdk.json` says.
pub fn concerns(plans: &[StackView], approval: Option<Approval>) -> Vec<String> {
    if approval == Some(Approval::Never) {
        return Vec::new();
    }
    let stages = plans.iter().filter(|plan| plan.changes).filter_map(|plan| plan.unnamed_stage.as_deref());
    let readers = plans.iter().flat_map(|plan| &plan.readers);
    let losers: Vec<String> =
        readers.filter(|reader| reader.effect == ReaderEffect::Loses).map(outsiders::name_of).collect();
    let concerns = [
        reason(plans, approval.unwrap_or(Approval::Broadening)),
        about(
            "it may delete the data in",
            resources(plans, |resource| {
                resource.loses_data && !resource.leaves_data_in_aws() && !resource.gives_up_store
            }),
        ),
        about(
            "it may put an empty stateful resource in the place of",
            resources(plans, |resource| {
                resource.loses_data && resource.leaves_data_in_aws() && !resource.gives_up_store
            }),
        ),
        about(
            "it may give an empty stateful resource to",
            resources(plans, |resource| resource.gives_up_store),
        ),
        about(
            "it overwrites manual changes in",
            resources(plans, |resource| !resource.overwrites.is_empty()),
        ),
        about(
            "it updates resources that were deleted by hand:",
            resources(plans, |resource| resource.is_deleted_in_aws),
        ),
        about("it may remove values that these stacks read:", losers.iter().map(String::as_str).collect()),
        change_of_owner(plans),
        about("it turns off the termination protection of", stacks(plans, StackView::ends_protection)),
        about("it destroys", stacks(plans, StackView::is_pruned)),
        about("it changes stages that you did not name:", stages.collect()),
        about("it redeploys these consuming stacks:", stacks(plans, |plan| plan.follows)),
    ];
    let concerns: IndexSet<String> = concerns.into_iter().flatten().collect();
    Vec::from_iter(concerns)
}

/// Returns the first reason for which a run that has no saved plan stops, so that a person at a terminal can be asked.
pub(crate) fn first_question(
    plans: &[StackView],
    approval: Approval,
    predicts_refusal: bool,
) -> Option<String> {
    if approval == Approval::Never {
        return None;
    }

    let mut questions = concerns(plans, Some(approval));
    questions.extend(about(
        "identical resources could be moved from",
        stacks(plans, |plan| !plan.offered_moves.is_empty()),
    ));
    questions.extend(predicts_refusal.then(|| PREDICTED_REFUSAL.to_owned()));
    questions.into_iter().next()
}

fn stacks(plans: &[StackView], counts: fn(&StackView) -> bool) -> IndexSet<&str> {
    plans.iter().filter(|plan| counts(plan)).map(|plan| plan.stack.as_str()).collect()
}

fn resources(plans: &[StackView], counts: fn(&ResourceView) -> bool) -> IndexSet<&str> {
    let all = plans.iter().flat_map(|plan| &plan.resources);
    all.filter(|resource| counts(resource)).map(ResourceView::name).collect()
}

fn about(prefix: &str, names: IndexSet<&str>) -> Option<String> {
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
