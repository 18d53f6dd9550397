//! Finds the custom resources that have configured a resource which somebody has deleted.
//!
//! A revert of drift creates the resource again under the same name, but the handler's settings, such as the
//! notifications of a bucket, are gone. The custom resource's properties have not changed, so they have to be marked as
//! changed for its handler to run again. `functions/drift/src/accept.rs` does that when it records the drift.

use serde_json::Value;

use crate::schema;
use crate::stack_plan::identity::mentions_physical_id;
use crate::state::ResourceState;

/// Returns the properties of `state` that contain the id or ARN of `deleted`. Returns none unless it is a custom resource.
pub fn properties_that_name<'s>(state: &'s ResourceState, deleted: &ResourceState) -> Vec<&'s str> {
    if !schema::is_custom(state.type_name()) {
        return Vec::new();
    }

    let mut identifiers = vec![deleted.id().as_str()];
    identifiers.extend(deleted.arn());

    let mut properties = Vec::new();
    for (property, value) in state.properties().as_object().into_iter().flatten() {
        if identifiers.iter().any(|identifier| mentions(value, identifier)) {
            properties.push(property.as_str());
        }
    }
    properties
}

/// Whether the value of a property contains an id or an ARN.
fn mentions(value: &Value, identifier: &str) -> bool {
    if mentions_physical_id(value, &identifier.into()) {
        return true;
    }

    // `AwsCustomResource` has its calls as JSON in a text, so the identifier is in quotes there.
    let Some(json_text) = value.as_str() else { return false };
    json_text.contains(&format!("\"{identifier}\""))
}
