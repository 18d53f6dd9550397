//! Counts the requests of ordinary deploys, side by side with another revision if one is named.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cdkd_test_support::{LocalAws, LogEntry, Options};
use serde_json::json;

use crate::bench::app::{App, time};
use crate::bench::{Row, install};
use crate::version::Version;

const CASES: [&str; 2] = ["new code for one function", "the same, unchanged"];
/// A slow moment adds polls and renewals of leases, so the smallest of several counts is taken.
const ROUNDS: u32 = 5;
/// A deploy may need one request more than the other revision.
const TOO_MANY_MORE: f64 = 2.0;

/// The number of requests by their caller and operation.
type Counts = BTreeMap<String, u32>;

pub fn measure(against: Option<&str>) -> Result<Vec<Row>, String> {
    let current = count_cases(&Version::current()?)?;
    let earlier = match against {
        Some(revision) => Some(count_cases(&Version::build(revision)?)?),
        None => None,
    };

    let mut rows = Vec::new();
    for (position, case) in CASES.into_iter().enumerate() {
        rows.push(Row::new(format!("requests: {case}"), total(&current[position]), ""));
        if let Some(earlier) = &earlier {
            rows.extend(compare(&current[position], &earlier[position]));
        }
    }
    Ok(rows)
}

fn compare(current: &Counts, earlier: &Counts) -> Vec<Row> {
    let more = total(current) - total(earlier);
    let mut rows = vec![Row::new("  more than the other revision", more, "").below(TOO_MANY_MORE)];

    let requests: BTreeSet<&String> = current.keys().chain(earlier.keys()).collect();
    for request in requests {
        let now = current.get(request).copied().unwrap_or(0);
        let before = earlier.get(request).copied().unwrap_or(0);
        if now != before {
            rows.push(Row::new(format!("    {request}"), f64::from(now) - f64::from(before), ""));
        }
    }
    rows
}

fn total(counts: &Counts) -> f64 {
    counts.values().copied().map(f64::from).sum()
}

/// Returns the counts for each of the [`CASES`].
fn count_cases(version: &Version) -> Result<[Counts; 2], String> {
    let aws = install(version, Options::default().fault_proxy())?;

    let app = |code: u32| {
        App::default().function("Api", &[], json!({}), code, &[]).write(&aws, &format!("app{code}"))
    };
    count_deploy(&aws, version, &app(0)?)?;

    let mut changed = Vec::new();
    let mut unchanged = Vec::new();
    for code in 1..=ROUNDS {
        let folder = app(code)?;
        changed.push(count_deploy(&aws, version, &folder)?);
        unchanged.push(count_deploy(&aws, version, &folder)?);
    }
    Ok([smallest(&changed), smallest(&unchanged)])
}

fn count_deploy(aws: &LocalAws, version: &Version, folder: &Path) -> Result<Counts, String> {
    let proxy = aws.fault_proxy();
    let mark = proxy.last();
    let mut deploy = aws.api().cdkdctl_at(&version.program);
    time(deploy.arg("deploy").arg(folder).args(["**", "--quiet"]).env("AWS_ENDPOINT_URL", proxy.url()))?;

    let mut counts = Counts::new();
    for request in proxy.log(mark) {
        let caller = request.function.as_deref().unwrap_or("cdkdctl");
        if !depends_on_clock(&request) {
            *counts.entry(format!("{caller} {}", request.operation)).or_default() += 1;
        }
    }
    Ok(counts)
}

/// Whether the number of such requests depends on the speed of the machine. Events of the index arrive in batches, and `cdkdctl`
/// polls the execution and its progress until it has ended.
pub(crate) fn depends_on_clock(request: &LogEntry) -> bool {
    if let Some(function) = &request.function {
        return function == "cdkd-rebuild-index";
    }

    let is_progress = request.resource.contains("/runs/") && !request.resource.ends_with("/result.json");
    is_progress || request.operation == "DescribeExecution"
}

/// Returns the smallest count of each request.
fn smallest(rounds: &[Counts]) -> Counts {
    let mut smallest = rounds.first().cloned().unwrap_or_default();

    for (request, count) in &mut smallest {
        for round in rounds {
            *count = (*count).min(round.get(request).copied().unwrap_or(0));
        }
    }
    smallest
}
