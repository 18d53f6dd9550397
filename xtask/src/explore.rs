//! `cargo xtask explore` explores the states of the protocol, the sequences of deploys, the deaths and stops of whole runs, and the
//! edits of a CDK app that are too many for a test.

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
}

/// Explores all of them, or a part. Returns an error if a property fails.
pub fn run(arguments: &Arguments) -> Result<(), String> {
    if let Some(Part::Edits { options }) = &arguments.only {
        return edits(options);
    }
    workspace::run(workspace::cargo().args(["run", "--release", "--quiet", "--package", "cdkd-model"]))?;
    workspace::run(workspace::cargo().args(["run", "--release", "--quiet", "--package", "cdkd-simulation"]))?;
    let mut runs = workspace::cargo();
    runs.args(["test", "--workspace", "--test", "e2e", "--", "--nocapture", "kills::", "stops::"]);
    workspace::run(runs.env("CDKD_EXPLORE", "1"))?;
    edits(&[])
}

fn edits(options: &[OsString]) -> Result<(), String> {
    workspace::run(Command::new(build_tool("cdkd-edits")?).args(options))
}
