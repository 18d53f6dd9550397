//! Measures runs of several stacks: execution time, requests of the reference protocol, events and payloads.

use std::time::{Duration, Instant};

use cdkd_test_support::{LocalAws, Options};
use serde_json::{Map, Value, json};

use super::app::{App, imports};
use super::{Row, local_aws};

/// The number of runs of each kind. The median of their times counts.
const RUNS: usize = 3;
/// The seconds that a run over two unchanged stacks may take.
const UNCHANGED: f64 = 2.5;
/// How many times longer than one stack ten independent ones may take.
const SIDE_BY_SIDE: f64 = 1.5;
/// The seconds that an operation of Cloud Control takes in the measurement that imitates a real account.
const OPERATION: f64 = 5.0;
/// Requirements F1 and F2: the bytes of a payload, and the events of an execution.
pub(super) const PAYLOAD: f64 = 200_000.0;
pub(super) const EVENTS: f64 = 25_000.0;

/// Deploys generated apps on an emulator of its own.
pub fn measure() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default().fault_proxy())?;
    // The time that these figures set for an operation holds for those of Cloud Control.
    aws.api().set_service_calls(false)?;
    let mut rows = Vec::new();
    two_unchanged(&aws, &mut rows)?;
    side_by_side(&aws, &mut rows)?;
    references(&aws, &mut rows)?;
    a_hundred(&aws, &mut rows)?;
    Ok(rows)
}

fn two_unchanged(aws: &LocalAws, rows: &mut Vec<Row>) -> Result<(), String> {
    let app = App::default().stack("Source", &queues("Source", 3), &["bench-source"]).stack(
        "Reader",
        &imports(&["bench-source".to_owned()], ""),
        &[],
    );
    let app = app.upload(aws)?;
    deploy(aws, &app)?;
    let runs = (0..RUNS).map(|_| deploy(aws, &app)).collect::<Result<Vec<_>, _>>()?;
    let times = runs.iter().map(|run| run.seconds).collect();
    rows.push(Row::new("two stacks, unchanged: execution", super::median(times), "s").below(UNCHANGED));
    if let Some(run) = runs.last() {
        let s3 = run.count(|request| request.service == "s3");
        rows.push(Row::new("two stacks, unchanged: S3 requests", s3, ""));
        let calls = run.count(|request| request.service == "cloudcontrol");
        rows.push(Row::new("two stacks, unchanged: Cloud Control calls", calls, "").below(1.0));
        let conditional = run.count(|request| request.service == "s3" && request.status == Some(304));
        rows.push(Row::new("two stacks, unchanged: conditional GETs", conditional, "").below(1.0));
    }
    destroy(aws, &["Source", "Reader"])
}

/// Compares ten independent stacks with one, twice. First, operations are over at once. This measures the machine,
/// since the emulator is one process and does the work of ten stacks one after the other. Then operations take time.
fn side_by_side(aws: &LocalAws, rows: &mut Vec<Row>) -> Result<(), String> {
    let mut one = Vec::new();
    let mut ten = Vec::new();
    for run in 0..RUNS {
        let (first, others) = one_and_ten(aws, &format!("Side{run}x"))?;
        one.push(first);
        ten.push(others);
    }
    let one = super::median(one);
    let ten = super::median(ten);
    rows.push(Row::new("one stack, new, instant operations: execution", one, "s"));
    rows.push(Row::new("ten independent stacks, the same: execution", ten, "s"));
    rows.push(Row::new("ten against one, instant operations", ten / one, "times"));

    set_delay(aws, OPERATION)?;
    let slow = one_and_ten(aws, "Slow");
    set_delay(aws, 0.1)?;
    let (one, ten) = slow?;
    rows.push(Row::new(format!("one stack, new, {OPERATION} s an operation: execution"), one, "s"));
    rows.push(Row::new("ten independent stacks, the same: execution", ten, "s"));
    let name = format!("ten against one, {OPERATION} s an operation");
    rows.push(Row::new(name, ten / one, "times").below(SIDE_BY_SIDE));
    Ok(())
}

/// Returns the seconds that a deploy of one new stack takes, and one of ten. Each stack has three queues and
/// a parameter that names them.
fn one_and_ten(aws: &LocalAws, prefix: &str) -> Result<(f64, f64), String> {
    let name = |number: usize| format!("{prefix}{number}");
    let app = |numbers: std::ops::Range<usize>| {
        numbers.fold(App::default(), |app, number| {
            let mut resources = queues(&name(number), 3);
            let names: Vec<Value> = (0..3).map(|at| json!({"Ref": format!("Queue{at}")})).collect();
            let value = json!({"Fn::Join": ["|", names]});
            resources["Names"] =
                json!({"Type": "AWS::SSM::Parameter", "Properties": {"Type": "String", "Value": value}});
            app.stack(&name(number), &resources, &[])
        })
    };
    let one = deploy(aws, &app(0..1).upload(aws)?)?.seconds;
    let ten = deploy(aws, &app(1..11).upload(aws)?)?.seconds;
    set_delay(aws, 0.1)?;
    let names: Vec<String> = (0..11).map(name).collect();
    destroy(aws, &names.iter().map(String::as_str).collect::<Vec<_>>())?;
    Ok((one, ten))
}

/// Sets how many seconds an operation of Cloud Control takes in the emulator.
fn set_delay(aws: &LocalAws, seconds: f64) -> Result<(), String> {
    let settings = json!({"cloud_control_delay": seconds}).to_string();
    let answer = aws.api().plain(http::Method::POST, "/_local/settings", settings.as_bytes())?;
    if answer.status.is_success() { Ok(()) } else { Err(answer.text()) }
}

/// Measures twelve imports from three producers, among ten further records.
fn references(aws: &LocalAws, rows: &mut Vec<Row>) -> Result<(), String> {
    let names = |producer: usize| -> Vec<String> {
        (0..4).map(|number| format!("bench-{producer}-{number}")).collect()
    };
    let mut app = App::default();
    for producer in 0..3 {
        let name = format!("Producer{producer}");
        let exports = names(producer);
        app = app.stack(&name, &queues(&name, 1), &exports.iter().map(String::as_str).collect::<Vec<_>>());
    }
    for number in 0..10 {
        let name = format!("Around{number}");
        app = app.stack(&name, &queues(&name, 1), &[]);
    }
    deploy(aws, &app.upload(aws)?)?;
    let all: Vec<String> = (0..3).flat_map(names).collect();
    let reader = |suffix: &str| App::default().stack("Reader", &imports(&all, suffix), &[]).upload(aws);
    let first = reader("")?;
    let run = deploy(aws, &first)?;
    let of_producers = |request: &Request| {
        request.resource.contains("/Producer") && request.resource.ends_with("/state.json")
    };
    let asked =
        run.count(|request| request.operation == "GetObject" && request.resource.ends_with("/exports.json"));
    rows.push(Row::new("12 imports of 3 producers: GETs of the index", asked, "").below(2.0));
    let looks = run.count(|request| {
        request.operation == "GetObject" && of_producers(request) && request.status == Some(304)
    });
    rows.push(Row::new("12 imports of 3 producers: conditional GETs", looks, "").below(4.0));
    let reads = run.count(|request| {
        request.operation == "GetObject" && of_producers(request) && request.status == Some(200)
    });
    rows.push(Row::new("12 imports of 3 producers: GETs of records", reads, "").below(4.0));
    let records = format!("{}/cdkd/", aws.state_bucket());
    let lists = run.count(|request| request.operation == "ListObjectsV2" && request.resource == records);
    rows.push(Row::new("12 imports of 3 producers: lists of records", lists, "").below(1.0));
    let run = deploy(aws, &first)?;
    let looks = run.count(|request| request.status == Some(304));
    rows.push(Row::new("the same, unchanged: conditional GETs", looks, "").below(1.0));
    let mut stacks: Vec<String> = (0..3).map(|number| format!("Producer{number}")).collect();
    stacks.extend((0..10).map(|number| format!("Around{number}")));
    stacks.push("Reader".to_owned());
    destroy(aws, &stacks.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Measures a hundred stacks in ten levels. Above the first, each stack imports from one of the level before.
fn a_hundred(aws: &LocalAws, rows: &mut Vec<Row>) -> Result<(), String> {
    let name = |level: usize, number: usize| format!("Level{level}Stack{number}");
    let mut app = App::default();
    let mut all = Vec::new();
    for level in 0..10 {
        for number in 0..10 {
            let stack = name(level, number);
            let resources = match level.checked_sub(1) {
                Some(before) => imports(&[format!("export-of-{}", name(before, number))], ""),
                None => imports(&[], "first"),
            };
            app = app.stack(&stack, &resources, &[&format!("export-of-{stack}")]);
            all.push(stack);
        }
    }
    let app = app.upload(aws)?;
    for what in ["new", "unchanged"] {
        let run = deploy(aws, &app)?;
        rows.push(Row::new(format!("100 stacks, {what}: execution"), run.seconds, "s"));
        rows.push(Row::new(format!("100 stacks, {what}: events"), run.events, "").below(EVENTS));
        rows.push(
            Row::new(format!("100 stacks, {what}: largest payload"), run.largest, "bytes").below(PAYLOAD),
        );
    }
    let run = execute(aws, "cdkd-destroy", &json!({ "stacks": all }))?;
    rows.push(Row::new("100 stacks, destroyed: execution", run.seconds, "s"));
    rows.push(Row::new("100 stacks, destroyed: requests", run.count(|_| true), ""));
    rows.push(Row::new("  of the scans before the deletes", run.count(|request| request.is_of_scan), ""));
    Ok(())
}

fn queues(stack: &str, count: usize) -> Value {
    let queue =
        |number| json!({"Type": "AWS::SQS::Queue", "Properties": {"QueueName": format!("{stack}-{number}")}});
    (0..count).map(|number| (format!("Queue{number}"), queue(number))).collect::<Map<_, _>>().into()
}

/// A request of a run that the fault proxy saw.
pub(super) struct Request {
    pub(super) service: String,
    pub(super) operation: String,
    resource: String,
    pub(super) status: Option<u16>,
    is_of_scan: bool,
}

/// An execution that succeeded.
pub(super) struct Run {
    pub(super) seconds: f64,
    pub(super) events: f64,
    /// The size in bytes of the longest input, output or payload in the history.
    pub(super) largest: f64,
    requests: Vec<Request>,
}

impl Run {
    #[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
    pub(super) fn count(&self, of: impl Fn(&Request) -> bool) -> f64 {
        self.requests.iter().filter(|request| of(request)).count() as f64
    }
}

pub(super) fn deploy(aws: &LocalAws, assembly: &str) -> Result<Run, String> {
    execute(aws, "cdkd-deploy", &json!({ "assembly": assembly, "stacks": ["**"] }))
}

fn destroy(aws: &LocalAws, stacks: &[&str]) -> Result<(), String> {
    execute(aws, "cdkd-destroy", &json!({"stacks": stacks})).map(drop)
}

/// Returns the number of events in a history, and the bytes of its longest input, output or payload.
#[expect(clippy::cast_precision_loss, reason = "counts and sizes are far below 2^52")]
pub(super) fn sizes(history: &[Value]) -> (f64, f64) {
    let texts = history.iter().flat_map(|event| event.as_object().into_iter().flat_map(Map::values));
    let texts = texts.filter_map(Value::as_object).flat_map(Map::values).filter_map(Value::as_str);
    (history.len() as f64, texts.map(str::len).max().unwrap_or_default() as f64)
}

pub(super) fn execute(aws: &LocalAws, machine: &str, input: &Value) -> Result<Run, String> {
    let api = aws.api();
    let proxy = aws.fault_proxy();
    let mark = proxy.log(0).last().map_or(0, |entry| entry.seq);
    let began = Instant::now();
    let execution = api.start_execution(machine, input)?;
    let outcome = api.wait_at_most(&execution, Duration::from_mins(10))?;
    let seconds = began.elapsed().as_secs_f64();
    if !outcome.succeeded() {
        return Err(format!("{machine}: {outcome}"));
    }
    let history = api.history(&execution)?;
    let (events, largest) = sizes(&history);
    let requests = proxy
        .log(mark)
        .into_iter()
        // `cdkd-rebuild-index` updates the index after events. It runs at any time and is not part of a run.
        .filter(|request| {
            request.function.as_deref().is_some_and(|function| function != "cdkd-rebuild-index")
        })
        .map(|request| Request {
            is_of_scan: request.function.as_deref() == Some("cdkd-strong-ref-scan"),
            service: request.service,
            operation: request.operation,
            resource: request.resource,
            status: request.status,
        })
        .collect();
    Ok(Run { seconds, events, largest, requests })
}
