//! Finds the custom resources that have configured a resource which somebody has deleted.
//!
//! A revert of drift creates the resource again under the same name, but the handler's settings, such as the
//! notifications of a bucket, are gone. The custom resource's properties have not changed, so they have to be marked as
//! changed for its handler to run again.

use crate::address::ResourceAddress;
use crate::schema;
use crate::stack_plan::identity::names;
use crate::state::ResourceState;

/// Returns the properties of the custom resource `state` that contain the id or ARN of `deleted`, which has the given
/// `address`. Returns none unless the custom resource depends on it.
pub fn properties_that_name<'s>(
    state: &'s ResourceState,
    address: &ResourceAddress,
    deleted: &ResourceState,
) -> Vec<&'s str> {
    if !schema::is_custom(state.type_name()) || state.depends_on().all(|need| need != address) {
        return Vec::new();
    }

    let deleted_names: Vec<&str> = [deleted.id().as_str()].into_iter().chain(deleted.arn()).collect();
    let properties = state.properties().as_object().into_iter().flatten();
    let naming = properties.filter(|(_, value)| {
        // `AwsCustomResource` has its calls as JSON in a text.
        deleted_names.iter().any(|name| {
            names(value, &(*name).into())
                || value.as_str().is_some_and(|text| text.contains(&format!("\"{name}\"")))
        })
    });
    naming.map(|(property, _)| property.as_str()).collect()
}
