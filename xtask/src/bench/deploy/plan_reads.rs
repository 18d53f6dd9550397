//! Measures how much longer a plan takes because it reads the resources that it updates.
//!
//! The baseline is a plan of the same stack that changes as many resources, but only their deletion policies. It reads none.

use cdkd_test_support::{LocalAws, Options};
use serde_json::{Value, json};

use crate::bench::app::{App, parameters};
use crate::bench::{Row, local_aws, median, model_durations, stacks};

/// The numbers of changes, each with the seconds that its reads may add.
const CASES: [(u32, f64); 2] = [(1, 1.0), (100, 6.0)];
const RESOURCES: u32 = 100;
const ROUNDS: usize = 3;

pub fn measure() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default().fault_proxy())?;
    stacks::deploy(&aws, &upload(&aws, 0, |_| ())?)?;
    model_durations(&aws, true)?;

    let mut rows = Vec::new();
    for (changes, bound) in CASES {
        let updates = upload(&aws, changes, |resource| resource["Properties"]["Value"] = json!("another"))?;
        let policies = upload(&aws, changes, |resource| resource["DeletionPolicy"] = json!("Retain"))?;

        let mut with_reads = Vec::new();
        let mut without_reads = Vec::new();
        for _ in 0..ROUNDS {
            without_reads.push(seconds_of_plan(&aws, &policies, 0)?);
            with_reads.push(seconds_of_plan(&aws, &updates, changes)?);
        }

        let seconds = median(with_reads);
        rows.push(Row::new(format!("a plan that updates {changes} of {RESOURCES} resources"), seconds, "s"));
        rows.push(
            Row::new("  beside a plan that reads none", seconds - median(without_reads), "s").below(bound),
        );
    }
    Ok(rows)
}

/// Uploads the stack, with a change in so many of its resources.
fn upload(aws: &LocalAws, changes: u32, change: fn(&mut Value)) -> Result<String, String> {
    let mut resources = parameters(RESOURCES);
    for number in 0..changes {
        change(&mut resources[format!("Parameter{number}")]);
    }
    App::default().stack("Planned", &resources, &[]).upload(aws)
}

/// Fails unless the plan has read so many resources, because it would then measure something else.
fn seconds_of_plan(aws: &LocalAws, assembly: &str, expected_reads: u32) -> Result<f64, String> {
    let plan = stacks::execute(aws, "cdkd-plan", &json!({ "assembly": assembly, "stacks": ["**"] }))?;

    let reads = plan.count(|request| request.operation == "GetResource" && request.status == Some(200));
    if (reads - f64::from(expected_reads)).abs() >= 1.0 {
        return Err(format!("the plan has read {reads} resources instead of {expected_reads}"));
    }
    Ok(plan.seconds)
}
