//! Removes *echoes* from a model: values that a service returns in a read, but refuses in an update. Cloud Control
//! patches the model that it has read, and sends all of it, so an echo makes the update fail. These functions fix that
//! for common types. Other types need a slower [temporary stack](crate::provider::temporary_stack).
//!
//! The entry of a type in `by_service` names its function in `drop_refused_echoes`. Each function gets the `model` that
//! Cloud Control would send, and the properties of the template as `desired`.
//!
//! Sources: `src/revert` of go-to-k/cdk-real-drift and `src/provisioning/cc-read-back-*.ts` of go-to-k/cdkd, which have
//! met these refusals in real accounts.

use serde_json::Value;

use crate::json::is_switched_off;

/// Removes the properties in `names` from the model, unless the template sets them.
fn remove_unless_desired(model: &mut Value, desired: &Value, names: &[&str]) {
    if let Some(model) = model.as_object_mut() {
        model.retain(|name, _| !names.contains(&name.as_str()) || desired.get(name).is_some());
    }
}

/// An API Gateway stage with `AutoDeploy` refuses a deployment id.
pub(super) fn trim_stage(model: &mut Value, desired: &Value) {
    if model["AutoDeploy"] == true {
        remove_unless_desired(model, desired, &["DeploymentId"]);
    }
}

/// Glue returns the capacity of a job in three forms, and accepts only one: a `WorkerType` with `NumberOfWorkers`,
/// `MaxCapacity`, or `AllocatedCapacity`. The model keeps the form that the template uses. If the template sets no
/// capacity, a model with a `WorkerType` keeps its workers, and any other model keeps `MaxCapacity`.
pub(super) fn trim_glue_job(model: &mut Value, desired: &Value) {
    let sets_capacity = ["AllocatedCapacity", "MaxCapacity"].iter().any(|name| desired.get(name).is_some());
    if sets_capacity {
        remove_unless_desired(model, desired, &["NumberOfWorkers", "WorkerType"]);
    }
    if sets_capacity || model.get("WorkerType").is_some() {
        remove_unless_desired(model, desired, &["MaxCapacity"]);
    }
    remove_unless_desired(model, desired, &["AllocatedCapacity"]);
}

/// A search domain returns `AIMLOptions` even if they are switched off, although most instance types lack these
/// features. It also returns `override_main_response_version`, which newer engine versions refuse.
pub(super) fn trim_search_domain(model: &mut Value, desired: &Value) {
    if is_switched_off(&model["AIMLOptions"]) {
        remove_unless_desired(model, desired, &["AIMLOptions"]);
    }
    if let Some(options) = model.get_mut("AdvancedOptions") {
        remove_unless_desired(options, &desired["AdvancedOptions"], &["override_main_response_version"]);
    }
}

/// A listener rule returns each condition in two forms, such as `Values` and `PathPatternConfig`, but accepts only one
/// form at a time. So the conditions of the template take their place.
pub(super) fn trim_listener_rule(model: &mut Value, desired: &Value) {
    if let Some(conditions) = desired.get("Conditions") {
        model["Conditions"] = conditions.clone();
    }
}

/// An ECS service that runs on every instance refuses a number of tasks.
pub(super) fn trim_ecs_service(model: &mut Value, desired: &Value) {
    if model["SchedulingStrategy"] == "DAEMON" {
        remove_unless_desired(model, desired, &["DesiredCount"]);
    }
}

/// A target group with a TCP health check refuses the settings for HTTP checks.
pub(super) fn trim_target_group(model: &mut Value, desired: &Value) {
    if model["HealthCheckProtocol"] == "TCP" {
        remove_unless_desired(model, desired, &["HealthCheckPath", "Matcher"]);
    }
}

/// Every EBS volume returns its IOPS and throughput, but only some volume types accept them.
pub(super) fn trim_volume(model: &mut Value, desired: &Value) {
    let refused: &[&str] = match model["VolumeType"].as_str() {
        Some("gp3") => &[],
        Some("io1" | "io2") => &["Throughput"],
        _ => &["Iops", "Throughput"],
    };
    remove_unless_desired(model, desired, refused);
}

/// An RDS instance on gp3 storage returns its baseline of 3000 IOPS and 125 MiB/s. An update with these values is
/// refused if the storage is below a size that depends on the engine (pulumi-aws-native issue 968).
pub(super) fn trim_db_instance(model: &mut Value, desired: &Value) {
    let has_gp3_baseline = model["Iops"] == 3000 && model["StorageThroughput"] == 125;
    if has_gp3_baseline {
        remove_unless_desired(model, desired, &["Iops", "StorageThroughput"]);
    }
}
