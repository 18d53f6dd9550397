//! Computes the properties and patches that restore the resource of a single-resource stack after somebody has changed or
//! deleted it by hand. Start at [`drift_revert_patch`] for a change, and at [`properties_after_manual_delete`] for a delete.

use serde_json::{Value, json};

use super::{is_resource_attribute, without_resource_attributes};
use crate::name::PhysicalId;
use crate::resource_types::facts;
use crate::schema::{TypeSchema, patched_property};
use crate::template::cloudformation_only;

/// Returns the properties to put on record for a resource that somebody has deleted by hand, while its stack still
/// exists.
///
/// The updatable properties are dropped, so that the next deploy sees a change and makes the resource again. The
/// create-only properties and the resource attributes remain, so that this change is an update and no replacement.
///
/// Returns `None` if the new resource would get another identifier.
pub fn properties_after_manual_delete(schema: &TypeSchema, mut properties: Value) -> Option<Value> {
    if facts(&schema.type_name).cloudformation.is_made_again_with_new_id {
        return None;
    }
    let is_create_only = |name: &str| schema.create_only.iter().any(|path| path.top() == name);
    properties.as_object_mut()?.retain(|name, _| is_create_only(name) || is_resource_attribute(name));
    Some(properties)
}

/// Returns the properties with which a resource that somebody has deleted is made again under the same identifier.
/// The identifier goes into the property that names the resource, such as `AutoScalingGroupName`. A read-only
/// identifier, such as the ARN of a Lambda alias, is left to AWS.
pub fn properties_to_recreate(schema: &TypeSchema, properties: Value, identifier: &PhysicalId) -> Value {
    let mut properties = without_resource_attributes(&schema.type_name, properties);
    for path in schema.primary_identifier.iter().filter(|path| !schema.read_only.contains(path)) {
        properties[path.top()] = json!(identifier);
    }
    properties
}

/// Returns the patch with which Cloud Control reverts drift of the `live` resource. CloudFormation would not revert the
/// drift, because it does nothing while its template stays the same.
///
/// The result has the operations of `patch` that would change the live resource. Operations on resource attributes and
/// on the settings of a macro are left out, because only CloudFormation understands them.
pub fn drift_revert_patch(patch: &Value, live: &Value) -> Value {
    let operations = patch.as_array().into_iter().flatten();
    operations.filter(|operation| reverts_drift(operation, live)).cloned().collect()
}

fn reverts_drift(operation: &Value, live: &Value) -> bool {
    let Some(property) = patched_property(operation) else { return false };
    if is_resource_attribute(&property) || cloudformation_only::is_for_macro(&property) {
        return false;
    }
    live.get(&property) != operation.get("value")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::lookup;

    #[test]
    fn only_what_somebody_has_changed_is_reverted() {
        let operation = |op: &str, name: &str, value: Value| json!({"op": op, "path": format!("/{name}"), "value": value});
        let remove = |name: &str| json!({"op": "remove", "path": format!("/{name}")});
        let patch = json!([
            operation("replace", "MaxSize", json!(2)),
            operation("add", "MinSize", json!(1)),
            operation("add", "UpdatePolicy", json!({})),
            remove("Cooldown"),
            remove("Context"),
            operation("replace", "HostedRotationLambda", json!({})),
        ]);
        let live = json!({"MaxSize": 3, "MinSize": 1, "Context": "c"});
        assert_eq!(drift_revert_patch(&patch, &live), json!([patch[0], patch[4]]));
    }

    #[test]
    fn what_somebody_has_deleted_is_made_again_if_it_keeps_its_identifier() {
        let alias = json!({"FunctionName": "f", "Name": "live", "FunctionVersion": "1", "UpdatePolicy": {}});
        let group = json!({"MinSize": 1, "StackName": "s"});
        for (type_name, properties, left, again) in [
            (
                "AWS::Lambda::Alias",
                alias,
                Some(json!({"FunctionName": "f", "Name": "live", "UpdatePolicy": {}})),
                json!({"FunctionName": "f", "Name": "live", "FunctionVersion": "1"}),
            ),
            (
                "AWS::AutoScaling::AutoScalingGroup",
                group,
                Some(json!({"StackName": "s"})),
                json!({"MinSize": 1, "AutoScalingGroupName": "id"}),
            ),
            ("AWS::EC2::Instance", json!({}), None, json!({})),
        ] {
            let schema = lookup(type_name).unwrap();
            assert_eq!(properties_after_manual_delete(&schema, properties.clone()), left);
            assert_eq!(properties_to_recreate(&schema, properties, &"id".into()), again);
        }
    }
}
