//! What a handler has done to a resource is gone with it, although the resource comes back under its name.

use crate::address::ResourceAddress;
use crate::schema;
use crate::stack_plan::identity::names;
use crate::state::ResourceState;

/// Returns the properties by which a custom resource names a deleted resource on which it depends.
pub fn properties_that_name<'s>(
    state: &'s ResourceState,
    address: &ResourceAddress,
    deleted: &ResourceState,
) -> Vec<&'s str> {
    if !schema::is_custom(state.type_name()) || state.depends_on().all(|need| need != address) {
        return Vec::new();
    }

    let own_names: Vec<&str> = [deleted.id().as_str()].into_iter().chain(deleted.arn()).collect();
    let properties = state.properties().as_object().into_iter().flatten();
    let naming = properties.filter(|(_, value)| {
        // `AwsCustomResource` has its calls as JSON in a text.
        own_names.iter().any(|name| {
            names(value, &(*name).into())
                || value.as_str().is_some_and(|text| text.contains(&format!("\"{name}\"")))
        })
    });
    naming.map(|(property, _)| property.as_str()).collect()
}
