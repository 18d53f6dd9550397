//! Keeps a security group open whose template only stops to spell out the default rule.

use serde_json::{Value, json};

use super::engine::Engine;
use super::target::Target;
use crate::error::Result;
use crate::resource_types::facts;
use crate::schema;
use crate::services::{EGRESS, is_default_rule, is_same_rule, outbound_rules};
use crate::state::ResourceState;

impl Engine<'_> {
    /// Lets a patch that removes all outbound rules leave the default rules among them, unless the group has a rule of another
    /// resource. A new group would have them in just that case. An undo goes by what it has [found](super::found_values) instead.
    pub(super) async fn keep_default_rules(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        patch: &mut [Value],
    ) -> Result<()> {
        let own = outbound_rules(state.properties());
        let loses_all =
            facts(target.type_name()).has_traffic_rules() && outbound_rules(&target.desired).is_empty();
        if target.goes_back || !loses_all || !own.iter().any(is_default_rule) {
            return Ok(());
        }

        let live = self.live_model(state, &self.identifier(state)).await?.unwrap_or_default();
        let is_own = |rule: &Value| own.iter().any(|known| is_same_rule(known, rule));
        if !outbound_rules(&live).iter().all(is_own) {
            return Ok(());
        }

        let is_there = |rule: &Value| outbound_rules(&live).iter().any(|found| is_same_rule(found, rule));
        let kept: Vec<&Value> = own.iter().filter(|rule| is_default_rule(rule) && is_there(rule)).collect();
        for operation in
            patch.iter_mut().filter(|operation| schema::patched(operation).is_some_and(|name| name == EGRESS))
        {
            *operation = json!({ "op": "add", "path": operation["path"], "value": kept });
        }
        Ok(())
    }
}
