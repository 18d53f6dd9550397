//! Measures how long the code of a deploy stays live after `cdkdctl cancel`, although one of its calls does not end.

use std::process::Stdio;
use std::time::Instant;

use cdkd_test_support::failures::{add_fault, end_delays};
use cdkd_test_support::{Json, LocalAws, Options, Query};
use serde_json::{Value, json};

use super::rollback::{input, is_updated, wait_until};
use super::seconds_of_input;
use crate::bench::{Row, local_aws, median, model_durations};

const RUNS: u32 = 3;
/// The seconds that a cancellation may need beyond a deploy of the old code.
const MARGIN: f64 = 15.0;

#[derive(Clone, Copy)]
enum Obstacle {
    SilentHandler,
    SlowUpdate,
}

pub fn measure() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default())?;
    aws.api().invoke("cdkd-bootstrap", &json!({}))?;

    let mut deploys = Vec::new();
    let mut beside_handler = Vec::new();
    let mut beside_update = Vec::new();
    for number in 0..RUNS {
        let stack = format!("Hanging{number}");
        let version = number * 4;
        model_durations(&aws, false)?;
        seconds_of_input(&aws, &input(&aws, &stack, table(false), version)?)?;

        model_durations(&aws, true)?;
        deploys.push(seconds_of_input(&aws, &input(&aws, &stack, table(false), version + 1)?)?);
        beside_handler.push(seconds_until_restored(
            &aws,
            &stack,
            Obstacle::SilentHandler,
            [version + 1, version + 2],
        )?);
        beside_update.push(seconds_until_restored(
            &aws,
            &stack,
            Obstacle::SlowUpdate,
            [version + 1, version + 3],
        )?);
    }

    let deploy = median(deploys);
    let row = |beside: &str, seconds| {
        Row::new(format!("from `cancel` until the old code is live, beside {beside}"), median(seconds), "s")
            .below(deploy + MARGIN)
    };
    Ok(vec![
        Row::new("a deploy of the old code", deploy, "s"),
        row("a silent handler", beside_handler),
        row("a slow update", beside_update),
    ])
}

fn table(is_protected: bool) -> Value {
    json!({ "Table": { "Type": "AWS::DynamoDB::Table", "DependsOn": "Function", "Properties": {
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }], "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "S" }], "DeletionProtectionEnabled": is_protected,
    } } })
}

/// Deploys new code and something that hangs after it, and cancels the deploy as soon as that has begun.
fn seconds_until_restored(
    aws: &LocalAws,
    stack: &str,
    obstacle: Obstacle,
    [old, new]: [u32; 2],
) -> Result<f64, String> {
    let api = aws.api();
    let record = aws.record(stack)?.unwrap_or_default();
    let id = |logical_id: &str| {
        record["resources"][logical_id]["physicalId"].as_str().ok_or("the stack lacks a resource")
    };
    let function = id("Function")?;
    let answers = |version: u32| Ok::<_, String>(api.invoke(function, &json!({}))? == version);

    let resources = match obstacle {
        Obstacle::SilentHandler => {
            // Nobody has subscribed to this topic.
            let topic = api.query(Query::Sns, "CreateTopic", &[("Name", "silent")])?;
            let mut resources = table(false);
            resources["Seed"] = json!({ "Type": "Custom::Seed", "DependsOn": "Function", "Properties": { "ServiceToken": topic.get("TopicArn") } });
            resources
        }
        Obstacle::SlowUpdate => {
            let fault = json!({ "type": "AWS::DynamoDB::Table", "operation": "UPDATE", "mode": "delay", "delay": 3600, "times": 1 });
            add_fault(api, &fault)?;
            table(true)
        }
    };
    let execution = api.start_execution("cdkd-deploy", &input(aws, stack, resources, new)?)?;
    wait_until(|| is_hanging(aws, &execution, stack))?;
    if !answers(new)? {
        return Err("the code of the cancelled deploy was never live".to_owned());
    }

    let began = Instant::now();
    let cancel = api.cdkdctl()?.args(["cancel", stack]).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let mut cancel = cancel.map_err(|error| format!("cdkdctl: {error}"))?;
    let restored = wait_until(|| Ok(answers(old)? && is_updated(aws, function)?));
    let seconds = began.elapsed().as_secs_f64();

    // The rollback of the table waits for the end of its update.
    end_delays(api)?;
    let status = cancel.wait().map_err(|error| format!("cdkdctl: {error}"))?;
    let table = api.json(Json::DynamoDb, "DescribeTable", &json!({ "TableName": id("Table")? }))?;
    if !status.success() || table["Table"]["DeletionProtectionEnabled"] == true {
        return Err("the cancelled deploy was not undone".to_owned());
    }
    restored.map(|()| seconds)
}

/// Whether the progress of a run shows a step after that of the function.
fn is_hanging(aws: &LocalAws, execution: &str, stack: &str) -> Result<bool, String> {
    let run = execution.rsplit(':').next().unwrap_or_default();
    let key = format!("runs/{run}/{stack}/{}/progress.json", aws.region());
    let document = aws.api().get_object(aws.runs_bucket(), &key)?.unwrap_or_default();

    let progress: Value = serde_json::from_slice(&document).unwrap_or_default();
    Ok(["Seed", "Table"].iter().any(|id| progress["running"][0]["logicalId"] == *id))
}
