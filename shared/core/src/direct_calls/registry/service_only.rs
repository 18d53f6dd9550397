//! Lists the types that Cloud Control does not support, and reads their resources through the service. Start with
//! [`lacks_cloud_control`] and [`next_of_read`].

use serde_json::Value;

use super::TYPES;
use crate::direct_calls::{
    Calls, Next, OrStop, ServiceResult, Task, codebuild_project, ec2_network_acl_entry,
};

/// What is needed beside the [`ServiceType`](super::ServiceType) of a type that Cloud Control does not support.
pub(in crate::direct_calls) struct ServiceOnly {
    pub(in crate::direct_calls) name: &'static str,
    /// The known members of nested objects, as in `("PortRange", "From To")`. The first text is the property whose value is the
    /// object or a list of such objects. The second has the members, separated by spaces.
    pub(in crate::direct_calls) objects: &'static [(&'static str, &'static str)],
    /// Whether the resource with this identifier exists.
    pub(in crate::direct_calls) exists: fn(&mut Calls<'_>, &str) -> OrStop<bool>,
    /// Returns the identifier from the physical id that CloudFormation has given a resource, and from its properties.
    pub(in crate::direct_calls) identifier: fn(&str, &Value) -> String,
    /// Returns the attributes of an existing resource, from its identifier.
    pub(in crate::direct_calls) attributes: fn(&Calls<'_>, &str) -> Value,
}

/// The types for which the API of their service is the only way, because Cloud Control does not support them.
pub(in crate::direct_calls) const ONLY: &[ServiceOnly] =
    &[codebuild_project::ONLY, ec2_network_acl_entry::ONLY];

/// Whether Cloud Control does not support this type, so that the API of its service is the only way.
pub fn lacks_cloud_control(type_name: &str) -> bool {
    ONLY.iter().any(|only| only.name == type_name)
}

/// For a type that only its service supports, returns the path of a property that this module does not know, and so
/// cannot set.
pub(crate) fn unknown_property(type_name: &str, properties: &Value) -> Option<String> {
    let only = ONLY.iter().find(|only| only.name == type_name)?;
    let service_type = TYPES.iter().find(|service_type| service_type.name == type_name)?;
    for (name, value) in properties.as_object()? {
        if !service_type.properties.contains(&name.as_str()) {
            return Some(name.clone());
        }
        if let Some(path) = only.unknown_member(name, value) {
            return Some(format!("{name}.{path}"));
        }
    }
    None
}

impl ServiceOnly {
    /// Returns the path of the first unknown member, at any depth, in the value of a property.
    fn unknown_member(&self, property: &str, value: &Value) -> Option<String> {
        if let Value::Array(items) = value {
            return items.iter().find_map(|item| self.unknown_member(property, item));
        }

        let known_members = self.members_of(property);
        for (member, member_value) in value.as_object()? {
            if !known_members.split(' ').any(|known| known == member) {
                return Some(member.clone());
            }
            if let Some(path) = self.unknown_member(member, member_value) {
                return Some(format!("{member}.{path}"));
            }
        }
        None
    }

    /// Returns the known members of a property, separated by spaces.
    fn members_of(&self, property: &str) -> &'static str {
        match self.objects.iter().find(|(name, _)| *name == property) {
            Some(&(_, members)) => members,
            None => "",
        }
    }
}

/// Like [`next`](crate::direct_calls::next), but reads a resource whose type Cloud Control does not support. The final model is `Null` if it does
/// not exist.
pub fn next_of_read(task: &Task<'_>, responses: &[ServiceResult]) -> Next {
    let Some(only) = ONLY.iter().find(|only| only.name == task.type_name) else {
        return Next::ByCloudControl;
    };
    let mut calls = Calls::new(task, responses);
    match (only.exists)(&mut calls, task.identifier) {
        Ok(exists) => {
            let model = if exists { (only.attributes)(&calls, task.identifier) } else { Value::Null };
            Next::Done { identifier: task.identifier.to_owned(), model }
        }
        Err(stop) => calls.stopped(stop),
    }
}

/// Returns the identifier of a resource whose type Cloud Control does not support, or `None` for any other type. `physical_id` may be
/// one that CloudFormation has made up.
pub(crate) fn identifier_without_cloud_control(
    type_name: &str,
    physical_id: &str,
    properties: &Value,
) -> Option<String> {
    ONLY.iter().find(|only| only.name == type_name).map(|only| (only.identifier)(physical_id, properties))
}
