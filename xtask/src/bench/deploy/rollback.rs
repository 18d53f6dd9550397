//! Measures how long the code of a failed deploy stays live, although the deploy has also begun to create a distribution.

use std::thread;
use std::time::{Duration, Instant};

use cdkd_test_support::failures::{REFUSED, refuse_failing_ends};
use cdkd_test_support::{LocalAws, Options};
use serde_json::{Value, json};

use super::{seconds_of_input, website};
use crate::bench::app::App;
use crate::bench::{Row, local_aws, median, model_durations};

const RUNS: u32 = 3;
/// The seconds that the rollback may need beyond a deploy of the old code.
const MARGIN: f64 = 2.0;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_mins(10);

pub fn measure() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default())?;
    aws.api().invoke("cdkd-bootstrap", &json!({}))?;
    refuse_failing_ends(&aws)?;

    let mut deploys = Vec::new();
    let mut undos = Vec::new();
    for number in 0..RUNS {
        let stack = format!("Site{number}");
        let first_version = number * 3;
        model_durations(&aws, false)?;
        seconds_of_input(&aws, &input(&aws, &stack, json!({}), first_version)?)?;

        model_durations(&aws, true)?;
        deploys.push(seconds_of_input(&aws, &input(&aws, &stack, json!({}), first_version + 1)?)?);
        undos.push(seconds_until_restored(&aws, &stack, first_version + 1)?);
    }

    let deploy = median(deploys);
    Ok(vec![
        Row::new("a deploy of the old code", deploy, "s"),
        Row::new("from a failure until the old code is live", median(undos), "s").below(deploy + MARGIN),
    ])
}

pub(crate) fn input(aws: &LocalAws, stack: &str, more: Value, version: u32) -> Result<Value, String> {
    Ok(json!({ "assembly": App::default().function(stack, &[], more, version, &[]).upload(aws)? }))
}

/// Deploys new code, a new distribution, and a resource that AWS refuses as soon as the code is live.
fn seconds_until_restored(aws: &LocalAws, stack: &str, old_version: u32) -> Result<f64, String> {
    let api = aws.api();
    let record = aws.record(stack)?.unwrap_or_default();
    let function =
        record["resources"]["Function"]["physicalId"].as_str().ok_or("the stack has no function")?;
    let answers = |version: u32| Ok::<_, String>(api.invoke(function, &json!({}))? == version);

    // The distribution needs nothing, so its create is under way when the deploy fails.
    let mut site = website()["Site"].take();
    site["Properties"]["DistributionConfig"]["Origins"] = json!([{ "Id": "files", "DomainName": "example.com", "CustomOriginConfig": { "OriginProtocolPolicy": "https-only" } }]);
    let properties = json!({ "Type": "String", "Value": REFUSED });
    let last = json!({ "Type": "AWS::SSM::Parameter", "DependsOn": "Function", "Properties": properties });

    let refusals = count_refusals(aws)?;
    let failing = input(aws, stack, json!({ "Site": site, "Last": last }), old_version + 1)?;
    let execution = api.start_execution("cdkd-deploy", &failing)?;
    wait_until(|| Ok(count_refusals(aws)? > refusals))?;
    let failed = Instant::now();

    if !answers(old_version + 1)? {
        return Err("the code of the failed deploy was never live".to_owned());
    }
    // The emulator runs new code at once, and AWS only when the update has ended.
    wait_until(|| Ok(answers(old_version)? && is_updated(aws, function)?))?;
    let seconds = failed.elapsed().as_secs_f64();

    // The delete of the distribution would take minutes.
    api.stop_execution(&execution)?;
    Ok(seconds)
}

pub(super) fn is_updated(aws: &LocalAws, function: &str) -> Result<bool, String> {
    let path = format!("/2015-03-31/functions/{function}/configuration");
    let response = aws.api().rest("lambda", http::Method::GET, &path, &[], &[])?;
    let configuration: Value = serde_json::from_slice(&response.body).map_err(|error| error.to_string())?;

    Ok(configuration["LastUpdateStatus"] == "Successful")
}

fn count_refusals(aws: &LocalAws) -> Result<u64, String> {
    let response = aws.api().plain(http::Method::GET, "/_local/faults", &[])?;
    let faults: Value = serde_json::from_slice(&response.body).map_err(|error| error.to_string())?;
    faults["faults"][0]["hits"]
        .as_u64()
        .ok_or_else(|| format!("the emulator does not count the refusals: {faults}"))
}

pub(super) fn wait_until(is_reached: impl Fn() -> Result<bool, String>) -> Result<(), String> {
    let began = Instant::now();

    while !is_reached()? {
        if began.elapsed() > PATIENCE {
            return Err("the deploy has not come to its undo, or has not restored the code".to_owned());
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
