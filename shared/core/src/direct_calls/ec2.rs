//! The shared create of VPCs, route tables, security groups and other network resources, by direct calls to EC2. These
//! creates have no client tokens. So a repeated create first searches for the tag `cdkd:token`, in case the first try
//! has succeeded.
//!
//! CloudFormation's handlers wait 10 to 20 seconds until all of EC2 knows a new resource. cdkd does not wait, and
//! retries the calls that come too early (requirement P29).
//!
//! Source: Amazon EC2 API Reference.

use serde_json::{Map, Value, json};

use super::{Calls, MARK, OrStop, items};
use crate::resource_types::Service::Ec2;

/// The names that the API uses for one kind of resource.
pub(super) struct Kind {
    pub create: &'static str,
    pub describe: &'static str,
    /// The element of the response to `create` that has the resource. It is empty if the response itself does.
    pub element: &'static str,
    /// The list in the response to `describe`.
    pub list: &'static str,
    /// The `ResourceType` of its tags.
    pub tagged_as: &'static str,
}

/// Creates a resource with the tags of `properties`, unless an earlier try has done so. Those tags already include
/// `cdkd:token`. Returns the resource as the response to `kind.create` or `kind.describe` has it.
pub(super) fn create(
    calls: &mut Calls<'_>,
    kind: &Kind,
    mut input: Map<String, Value>,
    properties: &Value,
) -> OrStop<Value> {
    // This is a repeated create, whose first try may have succeeded.
    if calls.task.is_repeat {
        let filter = json!({ "Name": format!("tag:{MARK}"), "Values": [calls.task.mark] });
        let found = calls.call(Ec2.idempotent(kind.describe), json!({ "Filters": [filter] }))?;
        if let Some(existing) = items(&found, kind.list).into_iter().next() {
            return Ok(existing);
        }
    }

    let tags = json!([{ "ResourceType": kind.tagged_as, "Tags": items(properties, "Tags") }]);
    input.insert("TagSpecifications".into(), tags);
    let made = calls.call(Ec2.action(kind.create), Value::Object(input))?;
    Ok(if kind.element.is_empty() { made } else { made[kind.element].clone() })
}
