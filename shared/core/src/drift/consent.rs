//! Decides whether a revert of drift needs a second confirmation.
//!
//! The user sees a drift report, and agrees to undo its changes. The revert is an ordinary deploy, whose plan could do
//! more than that. The agreement covers the plan only if it loses no data, and changes only the reported resources and
//! what follows from them. Otherwise `cdkdctl` asks again before it deploys.

use super::report::{ChangedResource, CheckedStack};
use crate::preview::has_unknown;
use crate::stack_plan::Operation;
use crate::stack_plan::view::differences::Difference;
use crate::stack_plan::view::stack_view::{ResourceView, StackView};

/// Whether the plans only restore the resources that the report names, and pass their new values on to other resources.
pub fn covers(report: &[CheckedStack], plans: &[StackView]) -> bool {
    for plan in plans {
        let reported = reported_resources(report, plan);
        if !plan.resources.iter().all(|resource| is_agreed_to(resource, reported)) {
            return false;
        }
    }
    true
}

/// Returns the changed resources that the report lists for the stack of a plan.
fn reported_resources<'r>(report: &'r [CheckedStack], plan: &StackView) -> &'r [ChangedResource] {
    for stack in report {
        if stack.key.stack.as_str() == plan.stack && stack.key.region.as_str() == plan.region {
            return &stack.changed;
        }
    }
    &[]
}

/// Whether a user who has seen the `reported` resources has agreed to what the plan does with `resource`.
fn is_agreed_to(resource: &ResourceView, reported: &[ChangedResource]) -> bool {
    if resource.loses_data {
        return false;
    }
    let is_reported = reported.iter().any(|changed| changed.resource == resource.id);
    is_reported || only_follows_others(resource)
}

/// Whether a resource changes only because others do, like the version of a function or the policy for a queue that is created again.
fn only_follows_others(resource: &ResourceView) -> bool {
    // `Check` means that no change is known, but that something to which the resource refers may change.
    let may_follow = [Operation::Update, Operation::Replace, Operation::Check]
        .into_iter()
        .any(|operation| resource.is(operation));

    may_follow && resource.properties.iter().all(gets_value_from_others)
}

/// Whether the new value of a property is unknown until another resource is deployed.
fn gets_value_from_others(property: &Difference) -> bool {
    property.after.as_ref().is_some_and(has_unknown)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::stack_plan::view::from_json;

    fn is_covered(stack: &str, resource: &Value) -> bool {
        let changed = json!({ "resource": "Jobs", "type": "AWS::SQS::Queue", "identifier": "jobs", "deleted": true, "deployed": [], "others": [] });
        let report = json!({ "stack": "Web", "region": "eu-west-1", "compared": 2, "changed": [changed] });
        let plan = json!({ "stack": stack, "region": "eu-west-1", "resources": [resource] });
        covers(&[from_json(&report)], &[from_json(&plan)])
    }

    #[test]
    fn a_report_covers_its_resources_and_what_follows_from_them() {
        let update = |after: &str| json!({ "id": "Worker", "operation": "update", "properties": [{ "path": "Url", "after": after }] });
        let jobs = json!({ "id": "Jobs", "operation": "create" });
        assert!(is_covered("Web", &jobs));
        assert!(is_covered("Web", &update("(known after `Jobs`)")));

        assert!(!is_covered("Api", &jobs));
        assert!(!is_covered("Web", &update("a value that was looked up")));
        assert!(!is_covered("Web", &json!({ "id": "Leftover", "operation": "delete" })));
        assert!(!is_covered("Web", &json!({ "id": "Jobs", "operation": "replace", "losesData": true })));
    }
}
