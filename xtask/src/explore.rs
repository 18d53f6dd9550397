//! `cargo xtask explore` explores the states of the protocol, the histories, deaths and stops of whole
//! runs, and the edits of a CDK app that are too many for a test.

use std::ffi::OsString;
use std::process::Command;

use cdkd_test_support::{build_tool, workspace};
use clap::{Args, Subcommand};

#[derive(Args)]
pub struct Arguments {
    #[command(subcommand)]
    only: Option<Part>,
}

#[derive(Subcommand)]
enum Part {
    /// Only deploys the edits of a CDK app
    #[command(disable_help_flag = true)]
    Edits {
        #[arg(allow_hyphen_values = true)]
        options: Vec<OsString>,
    },
    /// Only plays histories of whole runs in memory
    #[command(disable_help_flag = true)]
    Runs {
        #[arg(allow_hyphen_values = true)]
        options: Vec<OsString>,
    },
}

/// Explores all of them, or a part. Returns an error if a property fails.
pub fn run(arguments: &Arguments) -> Result<(), String> {
    match &arguments.only {
        Some(Part::Edits { options }) => return edits(options),
        Some(Part::Runs { options }) => return histories(options),
        None => {}
    }
    workspace::run(workspace::cargo().args(["run", "--release", "--quiet", "--package", "cdkd-model"]))?;
    histories(&["--about=lifecycle".into()])?;
    histories(&[])?;
    let mut runs = workspace::cargo();
    runs.args(["test", "--workspace", "--test", "e2e", "--", "--nocapture", "kills::", "stops::"]);
    workspace::run(runs.env("CDKD_EXPLORE", "1"))?;
    edits(&[])
}

fn histories(options: &[OsString]) -> Result<(), String> {
    let mut cargo = workspace::cargo();
    workspace::run(
        cargo.args(["run", "--config=.cargo/histories.toml", "--bin=cdkd-runs", "--"]).args(options),
    )
}

fn edits(options: &[OsString]) -> Result<(), String> {
    workspace::run(Command::new(build_tool("cdkd-edits")?).args(options))
}
