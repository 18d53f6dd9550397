//! Compares the largest run with one of a tenth of its size. All stacks have the longest name that CloudFormation allows.

use std::time::{Duration, Instant};

use cdkd_test_support::{LocalAws, Options};
use serde_json::{Value, json};

use super::app::{App, imports};
use super::deploy::cost::{Bill, bill};
use super::stacks::{EVENTS, PAYLOAD, sizes};
use super::{Row, local_aws};

const SMALL: u32 = 100;
const LARGE: u32 = 1000;
/// How many times as much the large run may need.
const TIMES: f64 = 11.0;
/// How many times as long its functions may take for each request.
const TIMES_OF_REQUEST: f64 = 1.1;
/// The seconds after which a run with one more stack has to be refused.
const REFUSED: f64 = 5.0;
const STEPS: [&str; 4] = ["plan", "deploy", "a failure in one", "destroy"];
/// The end of the value that AWS refuses.
const WRONG: &str = "refused";

pub fn measure() -> Result<Vec<Row>, String> {
    let (small, _) = measure_size(SMALL)?;
    let (large, mut rows) = measure_size(LARGE)?;
    for (step, (small, large)) in STEPS.into_iter().zip(small.iter().zip(&large)) {
        for (what, small, large) in [
            ("requests", small.requests, large.requests),
            ("transitions", small.transitions, large.transitions),
        ] {
            rows.push(Row::new(format!("{LARGE} stacks, {step}: {what}"), large, ""));
            rows.push(Row::new(format!("  compared with {SMALL}"), large / small, "times").below(TIMES));
        }

        // The functions mostly wait for the responses to their requests.
        let times = (large.seconds / large.requests) / (small.seconds / small.requests);
        rows.push(Row::new(format!("{LARGE} stacks, {step}: seconds of functions"), large.seconds, ""));
        rows.push(
            Row::new(format!("  for each request, compared with {SMALL}"), times, "times")
                .below(TIMES_OF_REQUEST),
        );
    }
    Ok(rows)
}

fn name(number: u32) -> String {
    format!("{:x<128}", format!("Stack{number:04}"))
}

/// Uploads stacks with one resource each. Every tenth imports from the one before it. `last` ends the value in the last stack.
fn upload(aws: &LocalAws, count: u32, last: &str) -> Result<String, String> {
    let add = |app: App, number: u32| match number % 10 {
        0 => app.consumer(&name(number), &[], json!({})),
        1 => app.consumer(&name(number), &[name(number - 1)], json!({})),
        _ => app.stack(&name(number), &imports(&[], if number + 1 == count { last } else { "" }), &[]),
    };
    (0..count).fold(App::default(), add).upload(aws)
}

/// Returns what each of [`STEPS`] needs, and how close they come to the limits of Step Functions.
fn measure_size(count: u32) -> Result<(Vec<Bill>, Vec<Row>), String> {
    let aws = local_aws(&Options::default().fault_proxy())?;
    let api = aws.api();
    let run = |machine: &str, input: &Value, error: Option<&str>| {
        let outcome = api.wait_at_most(&api.start_execution(machine, input)?, Duration::from_hours(1))?;
        if outcome.error.as_deref() == error {
            Ok(())
        } else {
            Err(format!("{machine}: {:.1000}", outcome.to_string()))
        }
    };
    let too_many = upload(&aws, LARGE + 1, "")?;
    let began = Instant::now();
    run("cdkd-deploy", &json!({ "assembly": too_many, "stacks": ["**"] }), Some("InvalidInput"))?;
    let refusal =
        Row::new(format!("{} stacks: until the refusal", LARGE + 1), began.elapsed().as_secs_f64(), "s");

    let fault = json!({
        "type": "AWS::SSM::Parameter", "operation": "UPDATE", "match": WRONG, "mode": "event", "times": null,
        "error": { "HandlerErrorCode": "InvalidRequest", "StatusMessage": "not today" },
    });
    api.plain(http::Method::POST, "/_local/faults", fault.to_string().as_bytes())?;
    let app = json!({ "assembly": upload(&aws, count, "")?, "stacks": ["**"] });
    let mut bills = Vec::new();
    for (machine, input, error) in [
        ("cdkd-plan", app.clone(), None),
        ("cdkd-deploy", app, None),
        (
            "cdkd-deploy",
            json!({ "assembly": upload(&aws, count, WRONG)?, "stacks": ["**"] }),
            Some("ProvisioningFailed"),
        ),
        ("cdkd-destroy", json!({ "stacks": (0..count).map(name).collect::<Value>() }), None),
    ] {
        bills.push(bill(&aws, machine, || run(machine, &input, error))?);
    }
    let mut events = 0.0_f64;
    let mut payload = 0.0_f64;
    for execution in bills.iter().flat_map(|bill| &bill.executions) {
        let (count, bytes) = sizes(&api.history(execution)?);
        events = events.max(count);
        payload = payload.max(bytes);
    }
    let rows = vec![
        refusal.below(REFUSED),
        Row::new(format!("{count} stacks: most events of an execution"), events, "").below(EVENTS),
        Row::new(format!("{count} stacks: largest payload"), payload, "bytes").below(PAYLOAD),
    ];
    Ok((bills, rows))
}
