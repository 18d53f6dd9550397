//! Warns if an update removes the last outbound rule of a security group. The planner adds these warnings to the plan.
//!
//! A new group without outbound rules gets AWS's default rule, which allows all traffic. An existing group that loses its last
//! rule does not get that rule back, so the same template may then block all traffic.

use serde_json::Value;

use crate::direct_calls::{EGRESS, matches_no_traffic, outbound_rules};
use crate::resource_types::{Grant, facts};
use crate::stack_plan::{Operation, Step};
use crate::state::Record;

/// Returns a warning for each group that loses the last outbound rule of its template. `is_rollback` says that the run is a rollback.
pub(crate) fn warnings(applies: &[Step], record: &Record, is_rollback: bool) -> Vec<String> {
    let mut warnings = Vec::new();

    for step in applies.iter().filter(|step| loses_last_rule(step)) {
        let id = &step.id;
        // Before a template sets outbound rules for the first time, cdkd records the group's default rules among the
        // `found_values`, if it has any. A rollback restores them from there.
        let had_default_rule =
            step.before.as_ref().is_some_and(|state| state.found_values().contains_key(EGRESS));

        if is_rollback && had_default_rule {
            warnings.push(format!(
                "the security group `{id}` gets its default rule back, which allows all outbound \
                 traffic, as it did before the change that is rolled back. If you do not want that, \
                 deploy the app with outbound rules again"
            ));
        } else if !has_separate_rule(step, applies, record) {
            warnings.push(format!(
                "the security group `{id}` loses its last outbound rule, and may then block all outbound \
                 traffic; to allow all outbound traffic, add that rule to the app"
            ));
        }
    }
    warnings
}

fn loses_last_rule(step: &Step) -> bool {
    let Some(before) = &step.before else { return false };
    let is_group = facts(&step.type_name).has_traffic_rules();

    is_group
        && step.operation == Operation::Update
        && lets_traffic_out(before.properties())
        && outbound_rules(&step.desired).is_empty()
}

/// Whether a group has an outbound rule other than the placeholder that CDK writes to block all outbound traffic.
fn lets_traffic_out(group: &Value) -> bool {
    outbound_rules(group).iter().any(|rule| !matches_no_traffic(rule))
}

/// Whether the group has an outbound rule that is a separate resource, an `AWS::EC2::SecurityGroupEgress`. A new group
/// would then lose its default rule too, so no warning is needed.
fn has_separate_rule(group: &Step, applies: &[Step], record: &Record) -> bool {
    let recorded = record.resource_states().map(|(_, state)| (state.type_name(), state.properties()));
    let planned = applies.iter().map(|step| (&step.type_name, &step.desired));

    recorded.chain(planned).any(|(type_name, rule)| {
        let is_of_group = group.identifier.as_ref().is_some_and(|id| rule["GroupId"] == id.as_str());
        is_of_group && matches!(facts(type_name).plan.grant, Some(Grant::Egress))
    })
}
