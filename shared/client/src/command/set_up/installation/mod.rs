//! `install` creates or upgrades cdkd in an account, and `uninstall` removes it.
//!
//! An installation is the CloudFormation stack `cdkd`, plus a state bucket and asset storage that the function `cdkd-bootstrap` creates.
//! The client library makes the calls. This module has the arguments, the warnings, the questions, and the output of `--print`.
//!
//! - `install` and `uninstall` have the two commands. Start at [`Install::run`].
//! - `upgrade` compares an upgrade with the stacks that are deployed.

mod install;
mod uninstall;
mod upgrade;

use cdkd_client::{Client, Error, Machine, Result};
use cdkd_core::Code;

pub use self::install::Install;
pub use self::uninstall::Uninstall;
use crate::screen::terminal::Terminal;

/// Shows a step of the installation in the live display, or as a line in a log.
fn show_step(terminal: &Terminal, line: &str) {
    if terminal.has_live_display() { terminal.status(line) } else { terminal.note(line) }
}

/// Fails with `RunsAtWork` if any run is in progress.
async fn refuse_during_runs(client: &Client) -> Result<()> {
    let mut names = Vec::new();
    for machine in Machine::ALL {
        let runs = match client.running(machine).await {
            // An installation that was interrupted lacks its state machines.
            Err(error) if error.is(Code::NotInstalled) => continue,
            runs => runs?,
        };
        names.extend(runs.iter().map(|run| format!("{} {}", machine.name(), run.name())));
    }
    if names.is_empty() {
        return Ok(());
    }
    let message =
        format!("cdkd cannot be upgraded or removed while runs are in progress: {}", names.join(", "));
    Err(Error::with_code(Code::RunsAtWork, message)
        .hint("wait until they have ended, or add `--now`, which may make them fail"))
}
