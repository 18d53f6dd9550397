//! Measures the time and the memory that plans need, side by side with another revision if one is named.

use std::path::Path;
use std::process::Command;

use cdkd_test_support::workspace;
use serde_json::Value;

use super::Row;
use crate::version::cargo_in_clone;

/// The number of runs, each in a process of its own. The best counts, since other work on the machine only slows them.
const RUNS: usize = 5;
/// This builds the program with the profile of the functions.
const BUILD: [&str; 4] = ["build", "--release", "--package", "cdkd-offline"];
/// The plans, each with its field in the output, and with how many times as long as the parsing of its template it may take.
const PLANS: [(&str, &str, f64); 2] =
    [("nothing changed", "same", 6.0), ("everything changed", "changed", 18.0)];
/// How many times as long as in the other revision a plan may take.
const BESIDE_REVISION: f64 = 1.1;

pub fn measure(against: Option<&str>) -> Result<Vec<Row>, String> {
    workspace::run(workspace::cargo().args(BUILD))?;
    let program = workspace::target().join("release/lab");
    let clone = against.map(|revision| cargo_in_clone(revision, &BUILD)).transpose()?;

    let mut runs = Vec::new();
    let mut earlier_runs = Vec::new();
    for _ in 0..RUNS {
        runs.push(measurements(&program, &["speed"])?);
        if let Some(clone) = &clone {
            earlier_runs.push(measurements(&clone.join("target/release/lab"), &["speed"])?);
        }
    }

    let parsing = best(&runs, "parse");
    let megabytes = best(&runs, "bytes") / 1e6;
    let mut rows =
        vec![Row::new(format!("the JSON of 500 resources, {megabytes:.1} MB, is parsed"), parsing, "ms")];
    for (name, field, bound) in PLANS {
        let time = best(&runs, field);
        rows.push(Row::new(format!("their plan, {name}"), time, "ms"));
        rows.push(Row::new("  compared with the parsing", time / parsing, "times").below(bound));
        if let Some(revision) = against {
            let times = time / best(&earlier_runs, field);
            rows.push(Row::new(format!("  compared with {revision}"), times, "times").below(BESIDE_REVISION));
        }
    }

    let linear = best(&runs, "same") / best(&runs, "small") / 10.0;
    rows.push(Row::new("nothing changed: resident", resident(&program)?, "MB").below(40.0));
    rows.push(Row::new("500 resources / 10 x 50 resources", linear, "times").below(1.2));
    rows.push(Row::new("references to secrets in the template", best(&runs, "tokens"), ""));
    Ok(rows)
}

fn best(runs: &[Value], field: &str) -> f64 {
    runs.iter().filter_map(|run| run[field].as_f64()).fold(f64::MAX, f64::min)
}

/// Returns the megabytes of a process that makes one plan.
fn resident(program: &Path) -> Result<f64, String> {
    let folder = workspace::target().join("bench");
    std::fs::create_dir_all(&folder).map_err(|error| error.to_string())?;
    let [template, record] =
        ["template.json", "state.json"].map(|name| folder.join(name).display().to_string());

    run(program, &["documents", &template, &record])?;
    let measured = measurements(program, &["memory", &template, &record])?;
    Ok(measured["resident"].as_f64().unwrap_or(f64::MAX) / 1e6)
}

fn run(program: &Path, arguments: &[&str]) -> Result<Vec<u8>, String> {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .map_err(|error| format!("{}: {error}", program.display()))?;

    if !output.status.success() {
        return Err(format!("{} failed: {}", program.display(), String::from_utf8_lossy(&output.stderr)));
    }
    Ok(output.stdout)
}

fn measurements(program: &Path, arguments: &[&str]) -> Result<Value, String> {
    serde_json::from_slice(&run(program, arguments)?).map_err(|error| format!("lab: {error}"))
}
