//! `cargo xtask verify` runs `cdkdctl verify` with the sample apps of the checkout.

use std::process::Command;

use cdkd_build::{local_program, samples};
use cdkd_test_support::workspace;

#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Arguments {
    /// `--help` shows them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENTS")]
    arguments: Vec<String>,
}

pub fn run(arguments: &Arguments) -> Result<(), String> {
    let package = workspace::target().join("verify");
    samples::write(&package)?;
    let mut command = Command::new(local_program("cdkdctl")?);
    let status = command.arg("verify").args(&arguments.arguments).env("CDKD_PACKAGE", package).status();
    let status = status.map_err(|error| format!("cdkdctl: {error}"))?;
    if status.success() { Ok(()) } else { Err("not all scenarios came through".to_owned()) }
}
