//! Creates, updates and deletes an `AWS::Events::Rule` and its targets by direct calls to EventBridge. Cloud Control
//! would wait half a minute after the rule, and again after its targets.
//!
//! Source: Amazon EventBridge API Reference.

use serde_json::{Map, Value, json};

use super::{
    Calls, Change, OrStop, ServiceType, Stop, document_as_text, has_only, items, pick, refused, text,
};
use crate::resource_types::Service::Events;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::Events::Rule",
    properties: &[
        "Description",
        "EventBusName",
        "EventPattern",
        "Name",
        "RoleArn",
        "ScheduleExpression",
        "State",
        "Tags",
        "Targets",
    ],
    create: Some(create),
    update: Some(update),
    delete: Some(delete),
};

/// The properties that `PutRule` sets together.
pub(super) const SETTINGS: &[&str] =
    &["Description", "EventPattern", "RoleArn", "ScheduleExpression", "State"];

/// The fields of a target that have the same form in templates and in the API.
const SUPPORTED_TARGET_FIELDS: &[&str] = &[
    "Arn",
    "DeadLetterConfig",
    "HttpParameters",
    "Id",
    "Input",
    "InputPath",
    "InputTransformer",
    "KinesisParameters",
    "RetryPolicy",
    "RoleArn",
    "SqsParameters",
];

fn create(calls: &mut Calls<'_>, rule: &Value) -> OrStop<Value> {
    check_target_fields(rule)?;
    let rule_key = pick(rule, &["EventBusName", "Name"]);
    // `PutRule` would silently overwrite a rule that somebody else has made. So an existing rule must have the tag of
    // this create.
    if let Some(existing) =
        calls.try_call(Events.idempotent("DescribeRule"), Value::Object(rule_key), &[RULE_NOT_FOUND])?
    {
        let input = json!({ "ResourceARN": existing["Arn"] });
        let tags = calls.call(Events.idempotent("ListTagsForResource"), input)?;
        calls.must_be_from_earlier_try(&tags["Tags"])?;
    }

    let mut input = rule_parameters(rule);
    input.extend(pick(rule, &["Tags"]));
    let arn = put_rule(calls, input)?;
    calls.created_id = Some(arn.as_str().unwrap_or_default().to_owned());
    put_targets(calls, rule, items(rule, "Targets"))?;
    Ok(json!({ "Arn": arn, "RuleName": rule["Name"] }))
}

fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    check_target_fields(change.desired)?;
    // This file does not change tags. A rule on another bus is another rule, and Cloud Control says so.
    if change.affects_any(&["EventBusName", "Tags"]) {
        return Err(Stop::ByCloudControl);
    }

    let (bus, name) = bus_and_name(change.identifier)?;
    let mut rule = change.desired.clone();
    rule["Name"] = json!(name);
    rule["EventBusName"] = json!(bus);
    if change.affects_any(SETTINGS) {
        put_rule(calls, rule_parameters(&rule))?;
    }

    // A changed target keeps its id, so `PutTargets` overwrites it.
    let (targets_to_put, _) = change.added_and_removed_items("Targets");
    let removed_ids = change.removed_keys("Targets", "Id");

    // New targets are added before old ones are removed, so that no event is lost. Old ones go first only as far as the
    // quota requires.
    let old_and_new_count = items(change.desired, "Targets").len() + removed_ids.len();
    let over_quota = old_and_new_count.saturating_sub(MAX_TARGETS_PER_RULE);
    let (removed_first, removed_last) = removed_ids.split_at(over_quota.min(removed_ids.len()));
    remove_targets(calls, bus, name, removed_first)?;
    put_targets(calls, &rule, targets_to_put)?;
    remove_targets(calls, bus, name, removed_last)
}

fn delete(calls: &mut Calls<'_>, arn: &str) -> OrStop<()> {
    let (bus, name) = bus_and_name(arn)?;
    let input = json!({ "EventBusName": bus, "Rule": name });
    let targets = calls.try_call(Events.idempotent("ListTargetsByRule"), input, &[RULE_NOT_FOUND])?;
    // `None` means that the rule is gone already.
    let Some(targets) = targets else { return Ok(()) };
    // EventBridge refuses to delete a rule that still has targets.
    let ids: Vec<Value> = items(&targets, "Targets").iter().map(|target| target["Id"].clone()).collect();
    remove_targets(calls, bus, name, &ids)?;
    calls.call_tolerating(
        Events.idempotent("DeleteRule"),
        json!({ "EventBusName": bus, "Name": name }),
        &[RULE_NOT_FOUND],
    )
}

/// How many targets a rule may have (Amazon EventBridge User Guide, "Quotas").
const MAX_TARGETS_PER_RULE: usize = 5;

const RULE_NOT_FOUND: &str = "ResourceNotFoundException";

/// Hands the call to Cloud Control if a target has a field that is not in [`SUPPORTED_TARGET_FIELDS`].
fn check_target_fields(rule: &Value) -> OrStop<()> {
    let targets = items(rule, "Targets");
    if targets.iter().all(|target| has_only(target, SUPPORTED_TARGET_FIELDS)) {
        Ok(())
    } else {
        Err(Stop::ByCloudControl)
    }
}

/// Returns the name of the bus and that of the rule. The ARN ends with `rule/name`, or `rule/bus/name` for a bus that is not the
/// default one. The name of a partner's bus contains slashes.
fn bus_and_name(arn: &str) -> OrStop<(&str, &str)> {
    let (_, path) = arn.split_once(":rule/").ok_or(Stop::ByCloudControl)?;
    Ok(path.rsplit_once('/').unwrap_or(("default", path)))
}

/// Returns the parameters of `PutRule`, without the tags.
fn rule_parameters(rule: &Value) -> Map<String, Value> {
    let names = ["Description", "EventBusName", "Name", "RoleArn", "ScheduleExpression", "State"];
    let mut input = pick(rule, &names);
    if let Some(pattern) = rule.get("EventPattern") {
        input.insert("EventPattern".into(), document_as_text(pattern));
    }
    input
}

/// Creates a rule, or replaces all of its settings. Returns its ARN.
fn put_rule(calls: &mut Calls<'_>, input: Map<String, Value>) -> OrStop<Value> {
    Ok(calls.call(Events.idempotent("PutRule"), Value::Object(input))?["RuleArn"].clone())
}

fn put_targets(calls: &mut Calls<'_>, rule: &Value, targets: Vec<Value>) -> OrStop<()> {
    if targets.is_empty() {
        return Ok(());
    }
    let mut input = pick(rule, &["EventBusName"]);
    input.insert("Rule".into(), rule["Name"].clone());
    input.insert("Targets".into(), Value::Array(targets));
    let response = calls.call(Events.idempotent("PutTargets"), Value::Object(input))?;
    check_failed_entries(&response)
}

fn remove_targets(calls: &mut Calls<'_>, bus: &str, name: &str, ids: &[Value]) -> OrStop<()> {
    if ids.is_empty() {
        return Ok(());
    }
    let input = json!({ "EventBusName": bus, "Rule": name, "Ids": ids });
    check_failed_entries(&calls.call(Events.idempotent("RemoveTargets"), input)?)
}

/// Fails with the first target that EventBridge has refused in a response that looks like a success.
fn check_failed_entries(response: &Value) -> OrStop<()> {
    match items(response, "FailedEntries").first() {
        None => Ok(()),
        Some(failed) => Err(refused(text(failed, "ErrorCode"), text(failed, "ErrorMessage"))),
    }
}
