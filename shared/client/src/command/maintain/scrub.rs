//! `scrub` searches the stored state for plaintext secrets and removes them, by running the state machine `cdkd-scrub`.
//!
//! This file starts the execution, waits for it, and prints its report.

use cdkd_client::{Client, Machine, Result};
use cdkd_core::input::execution::StartScrub;
use cdkd_core::render::result::{OutputView, view};
use cdkd_core::scrub::report::Report as ScrubReport;
use clap::Args;
use serde_json::{Value, json};

use super::drift::report;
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
        let response = client.follow(&execution).await?.output();
        terminal.clear();

        // A scrub that fails because of its findings, as with `--fail`, has its output in the details of the error.
        let output_with_report = match &response {
            Ok(output) => Some(output),
            Err(error) => error.details.get("answer"),
        };
        if let Some(output_with_report) = output_with_report {
            match brief_scrub_report(&client, output_with_report, config).await? {
                Some(text) => terminal.print_prose(&text),
                None => report(&client, Machine::Scrub, output_with_report, config, terminal).await?,
            }
        }
        response.map(drop)
    }
}

/// Returns the short text of the report, or `None` if the caller has to print the result with `report` instead. That is
/// the case with `--json` or `--verbose`, if the output names no report, and if the report is missing or has the format
/// of another version of cdkd.
async fn brief_scrub_report(client: &Client, response: &Value, config: &Config) -> Result<Option<String>> {
    if config.json || config.verbose {
        return Ok(None);
    }
    let Some(key) = view::<OutputView>(response).report else { return Ok(None) };

    let document = client.document(&key).await?.unwrap_or_default();
    let document: Value = serde_json::from_slice(&document).unwrap_or_default();
    Ok(ScrubReport::from_document(&document).map(|report| report.brief_text()))
}
