//! Removes *echoes* from a model: values that a service returns in a read, but refuses in an update. Cloud Control
//! patches the model that it has read, and sends all of it, so an echo makes the update fail. These functions fix that
//! for common types. Other types need a slower [temporary stack](crate::provider::temporary_stack).
//!
//! Each function gets the model that Cloud Control would send, and the properties of the template. Sources: `src/revert` of
//! go-to-k/cdk-real-drift and `src/provisioning/cc-read-back-*.ts` of go-to-k/cdkd, which have met these refusals in real accounts.

use serde_json::Value;

use crate::json::is_switched_off;

/// Removes the properties in `names` from the model, unless the template sets them.
fn remove(model: &mut Value, desired: &Value, names: &[&str]) {
    if let Some(model) = model.as_object_mut() {
        model.retain(|name, _| !names.contains(&name.as_str()) || desired.get(name).is_some());
    }
}

/// A stage that deploys by itself accepts no deployment.
pub(super) fn trim_stage(model: &mut Value, desired: &Value) {
    if model["AutoDeploy"] == true {
        remove(model, desired, &["DeploymentId"]);
    }
}

/// Glue returns the capacity of a job in three forms, and accepts one.
pub(super) fn trim_job(model: &mut Value, desired: &Value) {
    let sets_capacity = ["AllocatedCapacity", "MaxCapacity"].iter().any(|name| desired.get(name).is_some());
    if sets_capacity {
        remove(model, desired, &["NumberOfWorkers", "WorkerType"]);
    }
    if sets_capacity || model.get("WorkerType").is_some() {
        remove(model, desired, &["MaxCapacity"]);
    }
    remove(model, desired, &["AllocatedCapacity"]);
}

/// A domain returns an option that newer versions of its engine do not know, and features that most instances do not have.
pub(super) fn trim_domain(model: &mut Value, desired: &Value) {
    if is_switched_off(&model["AIMLOptions"]) {
        remove(model, desired, &["AIMLOptions"]);
    }
    if let Some(options) = model.get_mut("AdvancedOptions") {
        remove(options, &desired["AdvancedOptions"], &["override_main_response_version"]);
    }
}

/// A listener rule returns each condition in an old and a new form, and accepts one.
pub(super) fn trim_listener_rule(model: &mut Value, desired: &Value) {
    if let Some(conditions) = desired.get("Conditions") {
        model["Conditions"] = conditions.clone();
    }
}

/// A service that runs on every instance accepts no number of tasks.
pub(super) fn trim_service(model: &mut Value, desired: &Value) {
    if model["SchedulingStrategy"] == "DAEMON" {
        remove(model, desired, &["DesiredCount"]);
    }
}

/// A health check by TCP accepts nothing about HTTP.
pub(super) fn trim_target_group(model: &mut Value, desired: &Value) {
    if model["HealthCheckProtocol"] == "TCP" {
        remove(model, desired, &["HealthCheckPath", "Matcher"]);
    }
}

/// Every volume returns its speed, and only some types accept one.
pub(super) fn trim_volume(model: &mut Value, desired: &Value) {
    let refused: &[&str] = match model["VolumeType"].as_str() {
        Some("gp3") => &[],
        Some("io1" | "io2") => &["Throughput"],
        _ => &["Iops", "Throughput"],
    };
    remove(model, desired, refused);
}

/// A database on gp3 returns its speed, and accepts none below a size that depends on its engine (pulumi-aws-native issue 968).
pub(super) fn trim_database(model: &mut Value, desired: &Value) {
    let has_base_speed = model["Iops"] == 3000 && model["StorageThroughput"] == 125;
    if has_base_speed {
        remove(model, desired, &["Iops", "StorageThroughput"]);
    }
}
