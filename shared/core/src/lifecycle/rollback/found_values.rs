//! Lets a rollback restore a property that the earlier template did not set. `update` reads and records the value that
//! AWS had (the *found value*), and a rollback puts it into its patch.
//!
//! A property that leaves a template is [reset](crate::schema::reset) to its default. But before a template set it, somebody may have
//! given it another value, such as the key of a secret or the authorization of a route. And a security group without outbound rules in
//! its template may or may not have its default rules. So cdkd reads such a property before it sets it for the first time.

use serde_json::{Value, json};

use crate::direct_calls::{EGRESS, is_default_rule};
use crate::error::Result;
use crate::lifecycle::engine::Engine;
use crate::lifecycle::target::Target;
use crate::protocol::recorded::put;
use crate::resource_types::facts;
use crate::schema::{self, PropertyPath, Reset, TypeSchema};
use crate::state::ResourceState;
use crate::value::MASK;

impl Engine<'_> {
    /// Records what AWS has for the properties that an update sets for the first time. Returns the updated state.
    pub(crate) async fn record_found_values(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
    ) -> Result<ResourceState> {
        let mut state = state.clone();
        let names = properties_to_read(&target.schema, &state, &target.desired);
        // `state_to_restore` is set if the update is part of the rollback of a failed deploy. Such an update is not rolled back
        // itself, so it needs no found values.
        if target.state_to_restore.is_some() || names.is_empty() {
            return Ok(state);
        }

        let live = self.live_model(&state, &self.identifier(&state)).await?.unwrap_or_default();
        let mut found = state.found_values();
        for name in names {
            match value_to_restore(&target.schema, &state, &name, &live) {
                Some(value) => found.insert(name, value),
                None => found.shift_remove(&name),
            };
        }

        if found != state.found_values() {
            state.set_found_values(found);
            self.change_record(vec![put(target.address, state.clone())]).await?;
        }
        Ok(state)
    }
}

/// Returns the properties that an update sets for the first time, and whose earlier values a rollback would otherwise have to guess.
fn properties_to_read(schema: &TypeSchema, state: &ResourceState, desired: &Value) -> Vec<String> {
    let Some(desired_properties) = desired.as_object() else { return Vec::new() };

    let mut names = Vec::new();
    for name in desired_properties.keys() {
        let is_new = is_set(desired, name) && !is_set(state.properties(), name);
        // A property that a failed update has tried to set is skipped too, because AWS may show the value of that
        // update instead of the earlier one.
        if !is_new || state.attempted().any(|(attempted, _)| attempted == name) {
            continue;
        }
        if is_egress(schema, name) || default_of_readable_property(schema, state, name).is_some() {
            names.push(name.clone());
        }
    }
    names
}

/// Returns the value to which a property would be reset. Returns `None` if the real value is not to be read: the
/// property is never reset to a value, is write-only, or is a free text.
fn default_of_readable_property(schema: &TypeSchema, state: &ResourceState, name: &str) -> Option<Value> {
    let Reset::To(default) = schema::reset(&schema.type_name, name, state.properties())? else { return None };

    // A blank default marks a free text, such as a description. It is not read, because what people type there may be a
    // secret.
    let is_free_text = default.as_str().is_some_and(|text| text.trim().is_empty());
    if is_free_text || schema.is_write_only(&PropertyPath::new([name])) { None } else { Some(default) }
}

/// Returns what a rollback has to send to give a property its `live` value again. Returns `None` if the usual reset
/// does that, or if the value is missing or masked.
fn value_to_restore(schema: &TypeSchema, state: &ResourceState, name: &str, live: &Value) -> Option<Value> {
    let live_value = live.get(name).filter(|live_value| !live_value.to_string().contains(MASK))?;

    // Of the outbound rules of a security group, only the default ones are noted. The update leaves all other rules
    // alone.
    if is_egress(schema, name) {
        let default_rules: Vec<Value> =
            live_value.as_array()?.iter().filter(|rule| is_default_rule(rule)).cloned().collect();
        return if default_rules.is_empty() { None } else { Some(default_rules.into()) };
    }

    let default = default_of_readable_property(schema, state, name)?;
    if schema::loosely_equal(live_value, &default) { None } else { Some(live_value.clone()) }
}

/// In a patch that returns to an earlier deploy, sets the found values instead of removing or resetting their
/// properties. `was_deployed_before` covers the rollback of a failed deploy, and also a deploy of an earlier template.
pub(crate) fn restore_found_values(target: &Target<'_>, state: &ResourceState, patch: &mut [Value]) {
    if !target.was_deployed_before {
        return;
    }

    let found = state.found_values();
    for operation in patch {
        let Some(name) = schema::patched_property(operation) else { continue };
        // Only a property that the earlier deploy did not set gets its found value.
        if is_set(&target.desired, &name) {
            continue;
        }
        if let Some(value) = found.get(&name) {
            *operation = json!({ "op": "add", "path": operation["path"], "value": value });
        }
    }
}

/// Removes the found values of the properties that the template no longer sets.
pub(crate) fn forget_found_values(state: &mut ResourceState, desired: &Value) {
    let mut found = state.found_values();
    if !found.is_empty() {
        found.retain(|name, _| is_set(desired, name));
        state.set_found_values(found);
    }
}

/// Whether a property has a value. An empty list counts as none.
fn is_set(properties: &Value, name: &str) -> bool {
    properties.get(name).is_some_and(|value| *value != json!([]))
}

fn is_egress(schema: &TypeSchema, name: &str) -> bool {
    name == EGRESS && facts(&schema.type_name).has_traffic_rules()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what is noted before a resource without properties gets some.
    fn noted(type_name: &str, desired: &Value, live: &Value) -> Value {
        let schema = schema::lookup(type_name).unwrap();
        let state = ResourceState::new(type_name, "id");

        let names = properties_to_read(&schema, &state, desired).into_iter();
        let found =
            names.filter_map(|name| Some((name.clone(), value_to_restore(&schema, &state, &name, live)?)));
        Value::Object(found.collect())
    }

    #[test]
    fn a_value_is_noted_if_a_reset_would_not_bring_it_back() {
        let route = |live: &str| {
            let desired = json!({ "AuthorizationType": "JWT", "RouteKey": "GET /" });
            noted(
                "AWS::ApiGatewayV2::Route",
                &desired,
                &json!({ "AuthorizationType": live, "RouteKey": "ANY /" }),
            )
        };
        assert_eq!(route("AWS_IAM"), json!({ "AuthorizationType": "AWS_IAM" }));
        assert_eq!(route("NONE"), json!({}));

        let described = json!({ "Description": "the password is hunter2" });
        assert_eq!(noted("AWS::IAM::Role", &json!({ "Description": "new" }), &described), json!({}));
    }

    #[test]
    fn only_the_default_rules_of_a_group_are_noted() {
        let everything = json!({ "IpProtocol": "-1", "CidrIp": "0.0.0.0/0", "FromPort": -1, "ToPort": -1 });
        let https = json!({ "IpProtocol": "tcp", "CidrIp": "0.0.0.0/0", "FromPort": 443, "ToPort": 443 });
        let group = |live: Value| {
            noted("AWS::EC2::SecurityGroup", &json!({ EGRESS: [https] }), &json!({ EGRESS: live }))
        };

        assert_eq!(group(json!([everything, https])), json!({ EGRESS: [everything] }));
        assert_eq!(group(json!([https])), json!({}));
    }
}
