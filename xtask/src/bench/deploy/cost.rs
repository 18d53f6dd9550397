//! Computes what deploys and an idle month cost, from counted requests, transitions and seconds.
//!
//! The prices are those of the pricing pages of AWS for us-east-1 and arm64, in dollars, without the free tiers.

use std::collections::BTreeMap;
use std::time::Instant;

use cdkd_test_support::{Json, LocalAws, Options, workspace};
use serde_json::{Value, json};

use super::requests::depends_on_clock;
use crate::bench::app::{App, deploy_command, deploy_seconds, parameters, time};
use crate::bench::{Row, local_aws, model_durations};

const TRANSITION: f64 = 0.025 / 1e3;
const INVOCATION: f64 = 0.20 / 1e6;
const GIGABYTE_SECOND: f64 = 0.000_013_333_4;
const S3_WRITE_OR_LIST: f64 = 0.005 / 1e3;
const S3_READ: f64 = 0.0004 / 1e3;
const SQS_REQUEST: f64 = 0.40 / 1e6;
/// The resources of the template that have a price for each month.
const MONTHLY: [(&str, f64); 3] = [
    ("AWS::CloudWatch::Alarm", 0.10),
    ("AWS::Logs::MetricFilter", 0.30),
    ("AWS::CloudWatch::Dashboard", 3.0),
];
/// The defaults of the template: the memory of a function, and the sweeps and searches for secrets in 30 days.
const GIGABYTES: f64 = 0.5;
const SWEEPS: f64 = 30.0 * 24.0 * 4.0;
const SCRUBS: f64 = 30.0;
/// Lambda polls a queue with up to five connections, each for 20 seconds (AWS Lambda Developer Guide, "Configuring scaling
/// behavior for SQS event source mappings").
const POLLS: f64 = 30.0 * 24.0 * 60.0 * 3.0 * 5.0;

/// What AWS charges for.
#[derive(Default)]
pub(crate) struct Bill {
    pub(crate) transitions: f64,
    invocations: f64,
    pub(crate) seconds: f64,
    /// The requests to all services, and the executions that were counted.
    pub(crate) requests: f64,
    pub(crate) executions: Vec<String>,
    /// The requests to all services, without those whose number depends on the clock. All benchmarks of requests count in this way.
    steady_requests: f64,
    /// The requests to S3 that have a price, by their kinds.
    writes: f64,
    reads: f64,
}

impl Bill {
    fn dollars(&self) -> f64 {
        self.transitions * TRANSITION
            + self.invocations * INVOCATION
            + self.seconds * GIGABYTES * GIGABYTE_SECOND
            + self.writes * S3_WRITE_OR_LIST
            + self.reads * S3_READ
    }

    fn rows(&self, name: &str) -> [Row; 4] {
        [
            Row::new(name, self.dollars() * 100.0, "cents"),
            Row::new("  transitions", self.transitions, ""),
            Row::new("  functions", self.seconds * GIGABYTES, "GB-s"),
            Row::new("  requests", self.steady_requests, ""),
        ]
    }

    /// Adds an execution, with those of its distributed Maps.
    fn add_execution(&mut self, aws: &LocalAws, arn: &Value) -> Result<(), String> {
        let arn = arn.as_str().unwrap_or_default();
        let history = aws.api().history(arn)?;
        self.executions.push(arn.to_owned());
        let times: BTreeMap<_, _> =
            history.iter().map(|event| (event["id"].as_u64(), event["timestamp"].as_f64())).collect();
        for event in &history {
            let kind = event["type"].as_str().unwrap_or_default();
            self.transitions += f64::from(kind.ends_with("StateEntered") || kind == "ExecutionStarted");
            // A task that waits for its token has left its function with `TaskSubmitted`.
            let is_callback = event["taskSucceededEventDetails"]["resource"] == "invoke.waitForTaskToken";
            if kind == "TaskSubmitted" || kind == "TaskSucceeded" && !is_callback {
                let began = times.get(&event["previousEventId"].as_u64()).copied().flatten();
                self.seconds += event["timestamp"]
                    .as_f64()
                    .zip(began)
                    .map(|(end, began)| end - began)
                    .ok_or("an event has no time")?;
                self.invocations += 1.0;
            }
            if let Some(map) = event["mapRunStartedEventDetails"].get("mapRunArn") {
                for child in executions(aws, &json!({ "mapRunArn": map }))? {
                    self.add_execution(aws, &child)?;
                }
            }
        }
        Ok(())
    }
}

fn executions(aws: &LocalAws, of: &Value) -> Result<Vec<Value>, String> {
    let listed = aws.api().json(Json::StepFunctions, "ListExecutions", of)?;
    Ok(listed["executions"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|execution| execution["executionArn"].clone())
        .collect())
}

/// Returns the bill for some work: its requests to S3, and the executions of a state machine that it has started.
pub(crate) fn bill(
    aws: &LocalAws,
    machine: &str,
    work: impl FnOnce() -> Result<(), String>,
) -> Result<Bill, String> {
    let machine = json!({ "stateMachineArn": aws.api().machine_arn(machine) });
    let proxy = aws.fault_proxy();
    let earlier = executions(aws, &machine)?;
    let mark = proxy.log(0).last().map_or(0, |entry| entry.seq);
    work()?;
    let mut bill = Bill::default();
    // The log keeps only the last requests of a large run, but their numbers go on.
    let log = proxy.log(mark);
    bill.requests = log.last().and_then(|last| u32::try_from(last.seq - mark).ok()).map_or(0.0, f64::from);
    bill.steady_requests = log.iter().filter(|request| !depends_on_clock(request)).map(|_| 1.0).sum();
    for request in
        log.iter().filter(|request| request.service == "s3" && !request.operation.starts_with("Delete"))
    {
        let is_read = request.operation.starts_with("Get") || request.operation.starts_with("Head");
        *(if is_read { &mut bill.reads } else { &mut bill.writes }) += 1.0;
    }
    for execution in executions(aws, &machine)?.iter().filter(|execution| !earlier.contains(execution)) {
        bill.add_execution(aws, execution)?;
    }
    Ok(bill)
}

pub fn measure() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default().fault_proxy())?;
    let api = aws.api();
    api.invoke("cdkd-bootstrap", &json!({}))?;
    let small = |version| App::default().function("Api", &[], json!({}), version, &[]).write(&aws, "small");
    deploy_seconds(&aws, &small(1)?)?;
    model_durations(&aws, true)?;
    let large = (0..10)
        .fold(App::default(), |app, number| app.consumer(&format!("Stack{number}"), &[], parameters(29)));
    let large = large.write(&aws, "large")?;
    let mut rows = Vec::new();
    for (name, folder) in [
        ("new code for one function", &small(2)?),
        ("10 new stacks with 300 resources", &large),
        ("the same, unchanged", &large),
    ] {
        let deploy =
            || time(deploy_command(&aws, folder)?.env("AWS_ENDPOINT_URL", aws.fault_proxy().url())).map(drop);
        rows.extend(bill(&aws, "cdkd-deploy", deploy)?.rows(&format!("cost: {name}")));
    }
    let scrub = bill(&aws, "cdkd-scrub", || {
        Ok(api.wait(&api.start_execution("cdkd-scrub", &json!({}))?).map(drop)?)
    })?;
    let began = Instant::now();
    let sweep = bill(&aws, "cdkd-scrub", || {
        Ok(api.invoke("cdkd-save-state", &json!({ "action": "sweep" })).map(drop)?)
    })?;
    let sweep = Bill { invocations: 1.0, seconds: began.elapsed().as_secs_f64(), ..sweep };
    let template = std::fs::read_to_string(workspace::root().join("infra/template.yaml"))
        .map_err(|error| error.to_string())?;
    let monitoring =
        MONTHLY.iter().flat_map(|(name, price)| template.matches(name).map(move |_| price)).sum();
    let parts = [
        ("  sweeps and searches for secrets", sweep.dollars() * SWEEPS + scrub.dollars() * SCRUBS),
        ("  polls of the queue, at most", POLLS * SQS_REQUEST),
        ("  alarms, metrics and dashboard, at most", monitoring),
    ];
    rows.push(Row::new(
        "cost: an idle month with 11 stacks",
        parts.iter().map(|(_, dollars)| dollars).sum(),
        "dollars",
    ));
    rows.extend(parts.map(|(name, dollars)| Row::new(name, dollars, "dollars")));
    Ok(rows)
}
