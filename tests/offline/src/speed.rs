//! Measures the time and the memory that a plan needs.

use std::time::Instant;

use cdkd_core::name::RecordKey;
use cdkd_core::state::Record;
use cdkd_core::{Error, Result};
use serde_json::{Map, Value, json};

use crate::stack::{OfflineStack, Planned};

/// The number of repetitions. The shortest time counts, because other processes on the machine can only make
/// a run slower.
const ROUNDS: usize = 15;

fn key() -> Result<RecordKey> {
    RecordKey::parse("Large", "eu-west-1")
}

/// Returns a template like that of a typical application, with 2 KB for each resource. Its functions, roles,
/// policies, queues and alarms refer to each other. Every resource contains the number `round`, so another
/// number changes all of them.
pub fn template(resources: usize, round: usize) -> Value {
    let mut all = Map::new();
    let filler = "x".repeat(1700);
    for number in 0..resources.div_ceil(5) {
        let arn = |name: &str| json!({"Fn::GetAtt": [format!("{name}{number}"), "Arn"]});
        all.insert(
            format!("Queue{number}"),
            json!({
                "Type": "AWS::SQS::Queue",
                "Properties": {"VisibilityTimeout": 30 + round, "Tags": [{"Key": "note", "Value": filler}]},
            }),
        );
        all.insert(format!("Role{number}"), json!({
            "Type": "AWS::IAM::Role",
            "Properties": {
                "AssumeRolePolicyDocument": {"Version": "2012-10-17", "Statement": [{
                    "Effect": "Allow", "Principal": {"Service": {"Fn::Sub": "lambda.${AWS::URLSuffix}"}}, "Action": "sts:AssumeRole",
                }]},
                "Description": format!("{round} {filler}"),
                "ManagedPolicyArns": [{"Fn::Join": ["", ["arn:", {"Ref": "AWS::Partition"}, ":iam::aws:policy/service-role/AWSLambdaBasicExecutionRole"]]}],
            },
        }));
        all.insert(format!("Policy{number}"), json!({
            "Type": "AWS::IAM::Policy",
            "Properties": {
                "PolicyName": format!("policy-{number}"), "Roles": [{"Ref": format!("Role{number}")}],
                "PolicyDocument": {"Version": "2012-10-17", "Statement": [
                    {"Effect": "Allow", "Action": ["sqs:SendMessage", "sqs:GetQueueUrl"], "Resource": [arn("Queue"), {"Fn::Sub": [
                        "${Arn}-${Round}", {"Arn": arn("Queue"), "Round": round},
                    ]}], "Sid": format!("R{round}")},
                    {"Effect": "Allow", "Action": "logs:*", "Resource": "*", "Condition": {"StringEquals": {"aws:ResourceTag/note": filler}}},
                ]},
            },
        }));
        all.insert(format!("Function{number}"), json!({
            "Type": "AWS::Lambda::Function", "DependsOn": [format!("Policy{number}")],
            "Properties": {
                "Code": {"S3Bucket": {"Fn::Sub": "assets-${AWS::AccountId}-${AWS::Region}"}, "S3Key": format!("{number}.zip")},
                "Handler": "index.handler", "Runtime": {"Fn::FindInMap": ["Runtimes", {"Ref": "AWS::Region"}, "node"]},
                "Role": arn("Role"), "MemorySize": {"Fn::If": ["IsProd", 1024, 256]},
                "Environment": {"Variables": {
                    "QUEUE": {"Ref": format!("Queue{number}")}, "STAGE": {"Ref": "Stage"}, "ROUND": round.to_string(), "NOTE": filler,
                    "PASSWORD": "{{resolve:secretsmanager:database:SecretString:password::}}",
                }},
            },
        }));
        all.insert(format!("Alarm{number}"), json!({
            "Type": "AWS::CloudWatch::Alarm",
            "Properties": {
                "AlarmDescription": {"Fn::Join": ["-", [{"Ref": "Stage"}, round, filler]]},
                "ComparisonOperator": "GreaterThanThreshold", "EvaluationPeriods": 1, "MetricName": "Errors", "Namespace": "AWS/Lambda",
                "Dimensions": [{"Name": "FunctionName", "Value": {"Ref": format!("Function{number}")}}],
                "Period": 60, "Statistic": "Sum", "Threshold": round,
            },
        }));
    }
    json!({
        "Parameters": {"Stage": {"Type": "String", "Default": "prod"}},
        "Mappings": {"Runtimes": {"eu-west-1": {"node": "nodejs22.x"}}},
        "Conditions": {"IsProd": {"Fn::Equals": [{"Ref": "Stage"}, "prod"]}},
        "Resources": all,
        "Outputs": {"First": {"Value": {"Fn::GetAtt": ["Queue0", "Arn"]}, "Export": {"Name": {"Fn::Sub": "${AWS::StackName}-first"}}}},
    })
}

/// Parses a template and plans its deploy.
fn plan(template: &[u8], record: &Record) -> Result<Planned> {
    OfflineStack::from_template(&key()?, template)?.plan(record)
}

fn sample_record(template: &[u8]) -> Result<Record> {
    OfflineStack::from_template(&key()?, template)?.sample_record()
}

/// Measures plans and returns these fields:
///
/// - `parse`: the time in milliseconds in which the JSON of the template with 500 resources is parsed;
/// - `small`: the time for 50 resources that have not changed;
/// - `same`: the time for 500 resources that have not changed;
/// - `changed`: the time for 500 resources that have all changed;
/// - `bytes`: the size of the template with 500 resources;
/// - `tokens`: the number of dynamic references in it.
///
/// # Errors
/// Returns an error if a plan is refused or does not have the expected changes, which is a defect.
pub fn measure() -> Result<Value> {
    let bytes = |count: usize, round: usize| serde_json::to_vec(&template(count, round)).unwrap_or_default();
    let small = bytes(50, 1);
    let large = bytes(500, 1);
    let other = bytes(500, 2);
    let records = (sample_record(&small)?, sample_record(&large)?);
    // The records are created before the measurement begins.
    let best_time = |template: &[u8], record: &Record, changes: bool| -> Result<f64> {
        let mut best = f64::MAX;
        for _ in 0..ROUNDS {
            let start = Instant::now();
            let planned = plan(template, record)?;
            best = best.min(start.elapsed().as_secs_f64() * 1000.0);
            if planned.shown.changes != changes {
                return Err(Error::new(cdkd_core::Code::InternalError, planned.text));
            }
        }
        Ok(best)
    };
    let tokens = String::from_utf8_lossy(&large).matches("{{resolve:").count();
    Ok(json!({
        "bytes": large.len(),
        "parse": time_of_parsing(&large),
        "small": best_time(&small, &records.0, false)?,
        "same": best_time(&large, &records.1, false)?,
        "changed": best_time(&other, &records.1, true)?,
        "tokens": tokens,
    }))
}

/// Returns the milliseconds in which a text is parsed as JSON and dropped. They stand for the speed of the processor.
fn time_of_parsing(text: &[u8]) -> f64 {
    let mut best = f64::MAX;

    for _ in 0..ROUNDS {
        let start = Instant::now();
        drop(std::hint::black_box(serde_json::from_slice::<Value>(text)));
        best = best.min(start.elapsed().as_secs_f64() * 1000.0);
    }
    best
}

/// Plans once and returns `{resident, steps}`: the largest number of bytes that this process has had in
/// memory, and the number of steps of the plan. To measure one plan, the process must do nothing else.
///
/// # Errors
/// Returns an error if the plan is refused.
pub fn memory(template: &[u8], record: &[u8]) -> Result<Value> {
    let record = Record::parse(record, &key()?)?;
    let planned = plan(template, &record)?;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kilobytes = line.and_then(|line| line.trim().trim_end_matches(" kB").trim().parse::<u64>().ok());
    Ok(json!({"resident": kilobytes.unwrap_or(0) * 1024, "steps": planned.plan.steps().count()}))
}

/// Returns a template with 500 resources and its record for [`memory`].
///
/// # Errors
/// Returns an error if the template is refused, which is a defect.
pub fn documents() -> Result<(Vec<u8>, Vec<u8>)> {
    let template = serde_json::to_vec(&template(500, 1)).unwrap_or_default();
    let record = sample_record(&template)?.to_bytes();
    Ok((template, record))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_has_steps_only_for_resources_that_have_changed() {
        let bytes = |round: usize| serde_json::to_vec(&template(50, round)).unwrap();
        let record = sample_record(&bytes(1)).unwrap();
        let same = plan(&bytes(1), &record).unwrap();
        assert_eq!((same.plan.steps().count(), same.plan.unchanged), (0, 50), "{}", same.text);
        let changed = plan(&bytes(2), &record).unwrap();
        assert_eq!(changed.plan.steps().count(), 50, "{}", changed.text);
        assert_eq!(plan(&bytes(2), &record).unwrap().text, changed.text);
    }
}
