//! Asks ECS why the tasks of a service have stopped. Start at [`stop_reasons`].

use indexmap::IndexSet;
use serde_json::{Value, json};

use super::{CLOCK_SKEW, Sources};
use crate::name::{PhysicalId, Region};
use crate::provider::Intent;
use crate::resource_types::Service;
use crate::timestamp::Timestamp;

/// Returns why tasks of an ECS service have stopped. Only the tasks that were created since the call count.
pub(super) async fn stop_reasons(
    sources: &impl Sources,
    region: &Region,
    intent: &Intent,
    identifier: Option<&PhysicalId>,
) -> Option<String> {
    // The identifier of a service is `<ARN>|<cluster>`. A failed create may have none, and then the names come from the
    // desired properties.
    let identifier = identifier.or(intent.identifier.as_ref());
    let (service, cluster) = match identifier.and_then(|identifier| identifier.split_once('|')) {
        Some((arn, cluster)) => (arn.rsplit('/').next()?, cluster),
        None => (intent.body["ServiceName"].as_str()?, intent.body["Cluster"].as_str().unwrap_or("default")),
    };

    let list_input = json!({ "cluster": cluster, "serviceName": service, "desiredStatus": "STOPPED" });
    let listed = sources.ask(Service::Ecs.idempotent("ListTasks").with(list_input), region).await.ok()?;
    let tasks = listed["taskArns"].as_array().filter(|tasks| !tasks.is_empty())?;

    let describe_request =
        Service::Ecs.idempotent("DescribeTasks").with(json!({ "cluster": cluster, "tasks": tasks }));
    let described = sources.ask(describe_request, region).await.ok()?;

    let mut lines = IndexSet::new();
    for task in described["tasks"].as_array()? {
        // Older tasks were stopped to make room for the new ones.
        if is_created_before(task, intent.at - CLOCK_SKEW) {
            continue;
        }

        if let Some(reason) = task["stoppedReason"].as_str() {
            lines.insert(format!("a task was stopped: {reason}"));
        }
        if let Some(containers) = task["containers"].as_array() {
            lines.extend(containers.iter().filter_map(container_failure));
        }
    }
    Some(Vec::from_iter(lines).join("\n"))
}

fn is_created_before(task: &Value, time: Timestamp) -> bool {
    // ECS counts in seconds, and the JSON form of a `Timestamp` in milliseconds.
    let Some(created_seconds) = task["createdAt"].as_f64() else { return false };
    json!(time).as_f64().is_some_and(|millis| created_seconds * 1000.0 < millis)
}

/// Returns a line that says why a container has failed, if it has.
fn container_failure(container: &Value) -> Option<String> {
    let mut reasons = Vec::new();
    if let Some(code) = container["exitCode"].as_i64()
        && code != 0
    {
        reasons.push(format!("exit code {code}"));
    }
    if let Some(reason) = container["reason"].as_str() {
        reasons.push(reason.to_owned());
    }
    if reasons.is_empty() {
        return None;
    }

    let name = container["name"].as_str().unwrap_or_default();
    Some(format!("the container {name}: {}", reasons.join(", ")))
}
