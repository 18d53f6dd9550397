//! `cargo xtask explore` explores the states of the protocol, the sequences of deploys, and the deaths and stops of whole runs that
//! are too many for a test.

use cdkd_test_support::workspace;

/// Explores all of them. Returns an error if a property fails.
pub fn run() -> Result<(), String> {
    workspace::run(workspace::cargo().args(["run", "--release", "--quiet", "--package", "cdkd-model"]))?;
    workspace::run(workspace::cargo().args(["run", "--release", "--quiet", "--package", "cdkd-simulation"]))?;
    let mut runs = workspace::cargo();
    runs.args(["test", "--workspace", "--test", "e2e", "--", "--nocapture", "kills::", "stops::"]);
    workspace::run(runs.env("CDKD_EXPLORE", "1"))?;
    Ok(())
}
