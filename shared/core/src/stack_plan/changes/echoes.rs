//! Removes values from an update that a service returns in a read, but refuses in a write.
//!
//! Cloud Control reads the resource (the live model), applies the patch, and sends the whole result to the service. So the
//! service gets an echo of values that the patch never touched, and some services refuse these. The facts of each resource type
//! say which values to drop, and this module adds the operations for that to the patch.

use serde_json::{Value, json};

use super::diff::pointer;
use crate::direct_calls;
use crate::name::ResourceType;
use crate::resource_types::facts;
use crate::schema::{changed, patched_property};
use crate::value::MASK;

/// Whether the service of this type refuses some of its own values, so that a patch needs the live model.
pub(crate) fn has_refused_echoes(type_name: &ResourceType) -> bool {
    facts(type_name).request.drop_refused_echoes.is_some()
}

/// Extends a patch, so that the `live` model loses the values that an update must not repeat.
pub fn drop_refused_echoes(type_name: &ResourceType, live: &Value, desired: &Value, patch: &mut Vec<Value>) {
    let Some(drop_echoes) = facts(type_name).request.drop_refused_echoes else { return };

    // `sent` is the model that the service would get, and `accepted` is that model without the refused values.
    let sent = direct_calls::patched(live, &json!(patch));
    let mut accepted = sent.clone();
    drop_echoes(&mut accepted, desired);

    for name in changed(type_name, &sent, &accepted) {
        let operation = match accepted.get(&name) {
            // The model has a mask in the place of a secret, and the mask must not be sent. So the template's value is
            // sent instead. If the template has none, the patch stays as it is.
            Some(value) if value.to_string().contains(MASK) => {
                let Some(value) = desired.get(&name) else { continue };
                json!({ "op": "add", "path": pointer(&name), "value": value })
            }
            Some(value) => json!({ "op": "add", "path": pointer(&name), "value": value }),
            None => json!({ "op": "remove", "path": pointer(&name) }),
        };

        // The new operation replaces any other one for the same property.
        patch.retain(|earlier| patched_property(earlier).as_ref() != Some(&name));
        patch.push(operation);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p21_an_update_leaves_out_what_the_service_has_returned_and_refuses() {
        let path = json!({ "Field": "path-pattern", "PathPatternConfig": { "Values": ["/a"] } });
        let mut both = path.clone();
        both["Values"] = json!(["/a"]);
        for (type_name, desired, live, sent) in [
            (
                "AWS::ApiGatewayV2::Stage",
                json!({ "AutoDeploy": true }),
                json!({ "AutoDeploy": true, "DeploymentId": "d" }),
                json!({ "AutoDeploy": true }),
            ),
            (
                "AWS::ApiGatewayV2::Stage",
                json!({}),
                json!({ "DeploymentId": "d" }),
                json!({ "DeploymentId": "d" }),
            ),
            (
                "AWS::OpenSearchService::Domain",
                json!({}),
                json!({ "AdvancedOptions": { "override_main_response_version": "false", "other": "1" } }),
                json!({ "AdvancedOptions": { "other": "1" } }),
            ),
            (
                "AWS::OpenSearchService::Domain",
                json!({}),
                json!({ "AIMLOptions": { "S3VectorsEngine": { "Enabled": false } } }),
                json!({}),
            ),
            (
                "AWS::OpenSearchService::Domain",
                json!({}),
                json!({ "AIMLOptions": { "S3VectorsEngine": { "Enabled": true } } }),
                json!({ "AIMLOptions": { "S3VectorsEngine": { "Enabled": true } } }),
            ),
            (
                "AWS::ElasticLoadBalancingV2::ListenerRule",
                json!({ "Conditions": [path] }),
                json!({ "Conditions": [both] }),
                json!({ "Conditions": [path] }),
            ),
            (
                "AWS::RDS::DBInstance",
                json!({ "StorageType": "gp3" }),
                json!({ "StorageType": "gp3", "Iops": 3000, "StorageThroughput": 125 }),
                json!({ "StorageType": "gp3" }),
            ),
            (
                "AWS::Glue::Job",
                json!({ "WorkerType": "G.1X" }),
                json!({ "WorkerType": "G.1X", "MaxCapacity": 2, "AllocatedCapacity": 2 }),
                json!({ "WorkerType": "G.1X" }),
            ),
            (
                "AWS::Glue::Job",
                json!({ "MaxCapacity": 2 }),
                json!({ "WorkerType": "G.1X", "NumberOfWorkers": 2, "MaxCapacity": 2, "AllocatedCapacity": 2 }),
                json!({ "MaxCapacity": 2 }),
            ),
        ] {
            let mut operations = Vec::new();
            drop_refused_echoes(&type_name.into(), &live, &desired, &mut operations);
            assert_eq!(direct_calls::patched(&live, &json!(operations)), sent, "{type_name}");
        }
    }
}
