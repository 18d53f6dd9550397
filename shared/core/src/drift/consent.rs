//! Decides whether a revert of drift needs a second confirmation.
//!
//! The user sees a drift report, and agrees to undo its changes. The revert is an ordinary deploy, whose plan could do
//! more than that. The agreement covers the plan only if it loses no data, and changes only the reported resources and
//! what follows from them.

use super::report::CheckedStack;
use crate::preview::has_unknown;
use crate::stack_plan::Operation;
use crate::stack_plan::view::differences::Difference;
use crate::stack_plan::view::stack_view::{ResourceView, StackView};

/// Whether the plans only restore the resources that the report names, and pass their new values on to other resources.
pub fn covers(report: &[CheckedStack], plans: &[StackView]) -> bool {
    for plan in plans {
        let checked = report
            .iter()
            .find(|stack| stack.key.stack.as_str() == plan.stack && stack.key.region.as_str() == plan.region);
        let changed = checked.map(|stack| stack.changed.as_slice()).unwrap_or_default();

        for resource in &plan.resources {
            let is_named = changed.iter().any(|changed| changed.resource == resource.id);
            if resource.loses_data || !is_named && !only_follows_others(resource) {
                return false;
            }
        }
    }
    true
}

/// Whether a resource changes only because others do, like the version of a function or the policy for a queue that is created again.
fn only_follows_others(resource: &ResourceView) -> bool {
    let comes_from_others = |property: &Difference| property.after.as_ref().is_some_and(has_unknown);
    let may_follow = [Operation::Update, Operation::Replace, Operation::Check]
        .into_iter()
        .any(|operation| resource.is(operation));

    may_follow && resource.properties.iter().all(comes_from_others)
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
