//! Checks the CloudWatch alarms that a deploy watches. They work like the rollback triggers of CloudFormation: a deploy does not
//! succeed if one of them is in the state `ALARM`.
//!
//! Source: Amazon CloudWatch API Reference, `DescribeAlarms` and `DescribeAlarmHistory`.

use cdkd_core::Result;
use cdkd_core::input::triggers::{RollbackTriggers, parse_alarm_arn};
use cdkd_core::name::Region;
use cdkd_core::run::guards::alarms::AlarmProblem;
use cdkd_core::timestamp::Timestamp;
use serde_json::{Value, json};

use crate::tasks::try_concurrently;
use crate::{Invocation, clients};

/// How many alarms are asked about at once. CloudWatch takes 9 calls of `DescribeAlarms` per second.
const AT_ONCE: usize = 3;
/// CloudWatch returns only metric alarms unless a request names both types.
const ALARM_TYPES: [&str; 2] = ["MetricAlarm", "CompositeAlarm"];

/// Returns the first alarm that is missing, is in the state `ALARM`, or has entered that state after the time `since`.
/// Without `since`, as when a run is planned, only the current states count.
pub async fn first_problem(
    invocation: &Invocation,
    triggers: &RollbackTriggers,
    since: Option<Timestamp>,
) -> Result<Option<AlarmProblem>> {
    let checks = triggers.alarm_arns.iter().map(|arn| check_alarm(invocation, arn, since));
    Ok(try_concurrently(AT_ONCE, checks).await?.into_iter().flatten().next())
}

async fn check_alarm(
    invocation: &Invocation,
    arn: &str,
    since: Option<Timestamp>,
) -> Result<Option<AlarmProblem>> {
    let missing = Some(AlarmProblem::Missing(arn.to_owned()));
    // `RollbackTriggers::check` has already refused a malformed ARN in the input.
    let Some((region, name)) = parse_alarm_arn(arn) else { return Ok(missing) };

    let input = json!({ "AlarmNames": [name], "AlarmTypes": ALARM_TYPES });
    let response = call(invocation, &region, "DescribeAlarms", &input).await?;
    let mut alarms =
        ["MetricAlarms", "CompositeAlarms"].iter().filter_map(|list| response[list].as_array()).flatten();
    // An alarm of another account may have the same name.
    let Some(alarm) = alarms.find(|alarm| alarm["AlarmArn"] == arn) else { return Ok(missing) };
    if alarm["StateValue"] == "ALARM" {
        return Ok(Some(AlarmProblem::Alarm(name.to_owned())));
    }

    // The alarm may have fired and recovered between two checks.
    if let Some(since) = since
        && has_fired_since(invocation, &region, name, since).await?
    {
        return Ok(Some(AlarmProblem::Earlier(name.to_owned())));
    }
    Ok(None)
}

/// Whether the history of an alarm has a change to the state `ALARM` after the time `since`.
async fn has_fired_since(
    invocation: &Invocation,
    region: &Region,
    name: &str,
    since: Timestamp,
) -> Result<bool> {
    let mut input = json!({ "AlarmName": name, "AlarmTypes": ALARM_TYPES, "HistoryItemType": "StateUpdate", "StartDate": since.as_secs() });
    loop {
        let page = call(invocation, region, "DescribeAlarmHistory", &input).await?;
        if let Some(items) = page["AlarmHistoryItems"].as_array()
            && items.iter().any(is_change_to_alarm)
        {
            return Ok(true);
        }
        let Some(token) = page["NextToken"].as_str() else { return Ok(false) };
        input["NextToken"] = token.into();
    }
}

fn is_change_to_alarm(history_item: &Value) -> bool {
    // `HistoryData` is JSON within a string.
    let Some(data) = history_item["HistoryData"].as_str() else { return false };
    data.parse::<Value>().is_ok_and(|change| change["newState"]["stateValue"] == "ALARM")
}

async fn call(invocation: &Invocation, region: &Region, action: &str, input: &Value) -> Result<Value> {
    let config = clients::retrying(&invocation.aws.config, region);
    // In the JSON protocol of CloudWatch, the header `X-Amz-Target` names the service like this.
    let operation = format!("GraniteServiceVersion20100801.{action}");
    let response = cdkd_http::json(&config, region, "monitoring", &operation, input).await;
    response.map_err(|failure| failure.into_error("read the alarms that the deploy monitors"))
}
