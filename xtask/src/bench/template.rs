//! Measures the time and the memory that plans need.

use std::process::Command;

use cdkd_test_support::workspace;
use serde_json::Value;

use super::Row;

/// The number of runs, each in a process of its own. The best counts, since other work on the machine only slows them.
const RUNS: usize = 5;

/// Builds the program with the profile of the functions and runs it.
pub fn measure() -> Result<Vec<Row>, String> {
    workspace::run(workspace::cargo().args(["build", "--release", "--package", "cdkd-offline"]))?;
    let runs = (0..RUNS).map(|_| lab(&["speed"])).collect::<Result<Vec<_>, String>>()?;
    let best = |name: &str| runs.iter().filter_map(|run| run[name].as_f64()).fold(f64::MAX, f64::min);
    let ratio = |run: &Value| {
        let of = |name: &str| run[name].as_f64().unwrap_or(f64::MAX);
        of("same") / of("small") / 10.0
    };
    let linear = runs.iter().map(ratio).fold(f64::MAX, f64::min);
    let folder = workspace::target().join("bench");
    std::fs::create_dir_all(&folder).map_err(|error| error.to_string())?;
    let paths = ["template.json", "state.json"].map(|name| folder.join(name).display().to_string());
    run(&["documents", &paths[0], &paths[1]])?;
    let resident = lab(&["memory", &paths[0], &paths[1]])?["resident"].as_f64().unwrap_or(f64::MAX) / 1e6;
    let megabytes = best("bytes") / 1e6;
    let tokens = best("tokens");
    Ok(vec![
        Row::new(format!("plan of 500 resources, {megabytes:.1} MB, nothing changed"), best("same"), "ms")
            .below(20.0),
        Row::new("everything changed", best("changed"), "ms").below(60.0),
        Row::new("nothing changed: resident", resident, "MB").below(40.0),
        Row::new("500 resources / 10 x 50 resources", linear, "times").below(1.2),
        Row::new("references to secrets in the template", tokens, ""),
    ])
}

fn run(arguments: &[&str]) -> Result<Vec<u8>, String> {
    let program = workspace::target().join("release/lab");
    let output = Command::new(&program)
        .args(arguments)
        .output()
        .map_err(|error| format!("{}: {error}", program.display()))?;
    if !output.status.success() {
        return Err(format!("{} failed: {}", program.display(), String::from_utf8_lossy(&output.stderr)));
    }
    Ok(output.stdout)
}

fn lab(arguments: &[&str]) -> Result<Value, String> {
    serde_json::from_slice(&run(arguments)?).map_err(|error| format!("lab: {error}"))
}
