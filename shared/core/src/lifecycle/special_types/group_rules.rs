//! Protects a security group rule that a template has twice: inline in the group, and as a separate resource such as
//! `AWS::EC2::SecurityGroupIngress`. EC2 has the rule only once, so deleting the separate resource would take it from
//! the group. `delete` asks here, and skips the call in that case.

use serde_json::Value;

use crate::direct_calls::{EGRESS, is_same_rule};
use crate::lifecycle::engine::Engine;
use crate::protocol::recorded::RecordedResource;
use crate::resource_types::{Grant, facts};
use crate::state::ResourceState;

impl Engine<'_> {
    /// Whether a resource is a rule that its security group also has inline, and that group is not about to be deleted.
    pub(crate) fn is_inline_rule_too(&self, state: &ResourceState) -> bool {
        let direction = match facts(state.type_name()).plan.grant {
            Some(Grant::Ingress) => "SecurityGroupIngress",
            Some(Grant::Egress) => EGRESS,
            _ => return false,
        };

        let mut rule = state.properties().clone();
        let group_id = rule.as_object_mut().and_then(|rule| rule.shift_remove("GroupId")).unwrap_or_default();
        let has_rule = |rules: &Value| {
            rules.as_array().is_some_and(|rules| rules.iter().any(|inline| is_same_rule(inline, &rule)))
        };

        self.record().resource_states().any(|(address, group)| {
            group_id == group.id().as_str()
                && has_rule(&group.properties()[direction])
                && !self.is_about_to_be_deleted(&RecordedResource::live(address, group))
        })
    }
}
