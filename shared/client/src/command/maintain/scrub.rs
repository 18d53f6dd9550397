//! `scrub` searches the stored state for plaintext secrets and removes them, by running the state machine `cdkd-scrub`.
//!
//! This file starts the execution, waits for it, and prints its report.

use cdkd_client::{Machine, Result};
use cdkd_core::input::execution::StartScrub;
use clap::Args;
use serde_json::json;

use super::report::print_report;
use crate::account::connect;
use crate::config::Config;
use crate::deploy::region_runs::NamedStacks;
use crate::deployed::Deployed;
use crate::screen::terminal::Terminal;
use crate::screen::{print, show};

#[derive(Args)]
pub struct Scrub {
    /// Scans only these stacks
    pub stacks: Vec<String>,
    /// Only reports secrets, and removes nothing
    #[arg(long)]
    dry_run: bool,
    /// Fails if there is any secret in plain text
    #[arg(long)]
    fail: bool,
}

impl Scrub {
    pub async fn run(self, config: &Config, terminal: &Terminal) -> Result<()> {
        let client = connect(config, terminal).await?;
        let deployed = Deployed { client: &client, config, terminal };
        // Outside of an app's folder, only a dry run lets a pattern select all deployed stacks that it matches.
        let NamedStacks { stacks, region } =
            if self.dry_run { deployed.names_to_read().await? } else { deployed.names().await? };
        let input = json!(StartScrub {
            stacks,
            region,
            dry_run: self.dry_run,
            fail: self.fail,
            started_by: show::caller_name(&client.caller).to_owned(),
        });
        if config.print {
            print::start(config, terminal, &client, Machine::Scrub, &input);
            return Ok(());
        }
        terminal.status("scanning the stored state of all stacks for secrets");
        let execution = client.start(Machine::Scrub, &input).await?;
        print_report(&client, Machine::Scrub, &execution, config, terminal).await?.map(drop)
    }
}
