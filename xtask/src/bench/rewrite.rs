//! Measures the speed and the memory of the rewrite and the audit of asset references.

use std::process::Command;

use cdkd_test_support::workspace;
use serde_json::Value;

use super::Row;

/// The number of runs, each in a process of its own. The best counts, since other work on the machine only slows them.
const RUNS: usize = 5;

/// Builds the program with the profile of the functions and runs it.
pub fn measure() -> Result<Vec<Row>, String> {
    // The default features are off, because this program does not need the AWS SDK, whose release build takes minutes.
    let build =
        ["build", "--release", "--package", "cdkd-bench", "--bin", "rewrite-bench", "--no-default-features"];
    workspace::run(workspace::cargo().args(build))?;
    let speeds = (0..RUNS).map(|_| run("speed")).collect::<Result<Vec<_>, String>>()?;
    let best = |name: &str| speeds.iter().filter_map(|run| run[name].as_f64()).fold(0.0, f64::max);
    let beside_parsing = |name: &str| best("parse") / best(name);
    let ratio = |run: &Value| run["one"].as_f64().unwrap_or(0.0) / run["five"].as_f64().unwrap_or(1.0);
    let memory = run("memory")?;
    let times = memory["resident"].as_f64().unwrap_or(f64::MAX) / memory["bytes"].as_f64().unwrap_or(1.0);
    let megabytes = memory["bytes"].as_f64().unwrap_or_default() / 1e6;
    Ok(vec![
        Row::new("the JSON of a template of 10 MB is parsed", best("parse"), "GB/s"),
        Row::new("its rewrite + audit, no hits", best("none"), "GB/s"),
        Row::new("  time compared with the parsing", beside_parsing("none"), "times").below(0.35),
        Row::new("  with 1 % hits", beside_parsing("some"), "times").below(0.4),
        Row::new("  with 100 % hits", beside_parsing("all"), "times").below(0.85),
        Row::new("  with 1 % hits, a fifth in Fn::Sub and Fn::Join", beside_parsing("functions"), "times"),
        Row::new("one qualifier / five", super::median(speeds.iter().map(ratio).collect()), "times")
            .below(1.1),
        Row::new(format!("parse to write of {megabytes:.0} MB: resident / size"), times, "times").below(5.0),
    ])
}

fn run(what: &str) -> Result<Value, String> {
    let program = workspace::target().join("release/rewrite-bench");
    let output = Command::new(&program)
        .arg(what)
        .output()
        .map_err(|error| format!("{}: {error}", program.display()))?;
    if !output.status.success() {
        return Err(format!("{} failed: {}", program.display(), String::from_utf8_lossy(&output.stderr)));
    }
    serde_json::from_slice(&output.stdout).map_err(|error| format!("{}: {error}", program.display()))
}
