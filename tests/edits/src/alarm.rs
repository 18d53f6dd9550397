//! Lets an alarm roll back the deploy of a commit.

use std::time::Duration;

use cdkd_test_support::{ACCOUNT, Api, Json, Query, REGION};
use serde_json::json;

use crate::Result;
use crate::account::{Account, MAPPING};
use crate::history::Commit;

const NAME: &str = "bad-release";

pub fn create(api: &Api) -> Result<()> {
    let alarm = [
        ("AlarmName", NAME),
        ("Namespace", "app"),
        ("MetricName", "errors"),
        ("Statistic", "Sum"),
        ("Period", "60"),
        ("EvaluationPeriods", "1"),
        ("Threshold", "0"),
        ("ComparisonOperator", "GreaterThanThreshold"),
    ];
    api.query(Query::CloudWatch, "PutMetricAlarm", &alarm)?;
    Ok(())
}

fn set(api: &Api, state: &str) -> Result<()> {
    api.query(
        Query::CloudWatch,
        "SetAlarmState",
        &[("AlarmName", NAME), ("StateValue", state), ("StateReason", "test")],
    )?;
    Ok(())
}

/// Whether the newest deploy has applied its stacks, and waits for its next look at the alarms.
fn is_watching(api: &Api) -> Result<bool> {
    let request = json!({ "stateMachineArn": api.machine_arn("cdkd-deploy"), "maxResults": 1 });
    let newest = api.json(Json::StepFunctions, "ListExecutions", &request)?["executions"][0].take();
    let request = json!({ "executionArn": newest["executionArn"], "reverseOrder": true, "maxResults": 1 });
    let last = api.json(Json::StepFunctions, "GetExecutionHistory", &request)?;
    Ok(last["events"][0]["type"] == "WaitStateEntered")
}

/// Deploys a commit, and sets the alarm off when all stacks are applied.
pub fn deploy_and_roll_back(account: &Account, commit: &Commit, more: &[String]) -> Result<()> {
    let arn = format!("arn:aws:cloudwatch:{REGION}:{ACCOUNT}:alarm:{NAME}");
    let moves = if commit.mapping.is_empty() { "auto" } else { MAPPING };
    let mut arguments = vec!["deploy", "--yes", "--moves", moves, "--rollback-trigger-alarm-arns", &arn];
    arguments.extend(["--monitoring-time-minutes", "1"]);
    arguments.extend(more.iter().map(String::as_str));
    account.check_out(commit)?;
    let deployed = std::thread::scope(|scope| -> Result<_> {
        let deploy = scope.spawn(|| account.run(&arguments));
        while !deploy.is_finished() && !is_watching(account.api())? {
            std::thread::sleep(Duration::from_millis(500));
        }
        set(account.api(), "ALARM")?;
        Ok(deploy.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    set(account.api(), "OK")?;
    match deployed {
        Err(output) if output.contains("the rollback succeeded") => Ok(()),
        Err(output) | Ok(output) => Err(format!("the alarm has not undone the deploy:\n{output}")),
    }
}
