//! Checks the CloudWatch alarms that a deploy watches. They work like the rollback triggers of CloudFormation: a deploy does not
//! succeed if one of them is in the state `ALARM`.
//!
//! Source: Amazon CloudWatch API Reference, `DescribeAlarms` and `DescribeAlarmHistory`.

use cdkd_core::Result;
use cdkd_core::input::triggers::{RollbackTriggers, alarm_of};
use cdkd_core::name::Region;
use cdkd_core::run::guards::alarms::AlarmProblem;
use cdkd_core::timestamp::Timestamp;
use serde_json::{Value, json};

use crate::tasks::try_concurrently;
use crate::{Invocation, clients};

/// How many alarms are asked about at once. CloudWatch takes 9 calls of `DescribeAlarms` per second.
const AT_ONCE: usize = 3;

/// Returns the first alarm that is missing, is in the state `ALARM`, or has entered that state after the time `since`.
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
    let Some((region, name)) = alarm_of(arn) else { return Ok(missing) };

    let types = ["MetricAlarm", "CompositeAlarm"];
    let response =
        call(invocation, &region, "DescribeAlarms", &json!({ "AlarmNames": [name], "AlarmTypes": types }))
            .await?;
    let mut alarms =
        ["MetricAlarms", "CompositeAlarms"].iter().filter_map(|list| response[list].as_array()).flatten();
    // An alarm of another account may have the same name.
    let Some(alarm) = alarms.find(|alarm| alarm["AlarmArn"] == arn) else { return Ok(missing) };
    if alarm["StateValue"] == "ALARM" {
        return Ok(Some(AlarmProblem::Alarm(name.to_owned())));
    }

    // The alarm may have fired and recovered between two checks.
    let Some(since) = since else { return Ok(None) };
    let mut input = json!({ "AlarmName": name, "AlarmTypes": types, "HistoryItemType": "StateUpdate", "StartDate": since.as_secs() });
    loop {
        let page = call(invocation, &region, "DescribeAlarmHistory", &input).await?;
        let items = page["AlarmHistoryItems"].as_array().into_iter().flatten();
        let mut changes = items.filter_map(|item| item["HistoryData"].as_str()?.parse::<Value>().ok());
        if changes.any(|change| change["newState"]["stateValue"] == "ALARM") {
            return Ok(Some(AlarmProblem::Earlier(name.to_owned())));
        }
        let Some(token) = page["NextToken"].as_str() else { return Ok(None) };
        input["NextToken"] = token.into();
    }
}

async fn call(invocation: &Invocation, region: &Region, action: &str, input: &Value) -> Result<Value> {
    let config = clients::retrying(&invocation.aws.config, region);
    let operation = format!("GraniteServiceVersion20100801.{action}");
    let response = cdkd_http::json(&config, region, "monitoring", &operation, input).await;
    response.map_err(|failure| failure.into_error("read the alarms that the deploy monitors"))
}
