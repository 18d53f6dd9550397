//! `scrub`.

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
        let NamedStacks { stacks, region } =
            if self.dry_run { deployed.names_to_read().await? } else { deployed.names().await? };
        let input = json!(StartScrub {
            stacks,
            region,
            dry_run: self.dry_run,
            fail: self.fail,
            started_by: show::person(&client.caller).to_owned(),
        });
        if config.print {
            print::start(config, terminal, &client, Machine::Scrub, &input);
            return Ok(());
        }
        terminal.status("scanning the stored state of all stacks for secrets");
        let execution = client.start(Machine::Scrub, &input).await?;
        let response = client.follow(&execution).await?.output();
        terminal.clear();

        // A scrub that fails because of what it has found has a report too.
        let found = response.as_ref().map_or_else(|error| error.details.get("answer"), Some);
        if let Some(found) = found {
            match brief_scrub_report(&client, found, config).await? {
                Some(text) => terminal.print_prose(&text),
                None => report(&client, Machine::Scrub, found, config, terminal).await?,
            }
        }
        response.map(drop)
    }
}

/// Returns `None` if another form is asked for, or if the report is that of a version with another form.
async fn brief_scrub_report(client: &Client, response: &Value, config: &Config) -> Result<Option<String>> {
    let Some(key) = view::<OutputView>(response).report.filter(|_| !config.json && !config.verbose) else {
        return Ok(None);
    };
    let document = client.document(&key).await?.unwrap_or_default();
    let document: Value = serde_json::from_slice(&document).unwrap_or_default();
    Ok(ScrubReport::from_document(&document).map(|report| report.brief_text()))
}
