//! `history` lists the deploys of stacks: when they ran, who started them, from which commit, and what they changed.
//!
//! Its run ids are what `rollback --to` takes. The starter and the commit are *claimed*: they come from the input of the run, and cdkd
//! cannot verify them.

use std::collections::BTreeSet;

use cdkd_client::{Client, DeployedResource, EntryStatus, Error, FormerDeploy, HistoryItem, Result};
use cdkd_core::assembly::input::Claims;
use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::history::Entry;
use cdkd_core::text::one_line;
use cdkd_core::{Code, NextCommand};
use clap::Args;
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};

use crate::account::connect;
use crate::config::Config;
use crate::deployed::Deployed;
use crate::screen::terminal::{Terminal, date};
use crate::screen::{print, show};

/// How many changes of an entry are listed.
const MAX_LISTED_CHANGES: usize = 3;
/// How many characters of a commit are shown.
const COMMIT_LENGTH: usize = 8;
/// How many stacks have their resources read at the same time.
const STACKS_AT_A_TIME: usize = 8;

const COLUMNS: [&str; 7] = ["time", "run", "stack", "region", "by (claimed)", "commit (claimed)", "action"];

#[derive(Args)]
pub struct History {
    /// The names or construct paths of stacks, or patterns; defaults to all
    pub stacks: Vec<String>,
    /// How many entries to list
    #[arg(long, short = 'n', default_value_t = 20)]
    number: usize,
}

impl History {
    pub async fn run(self, config: &Config, terminal: &Terminal) -> Result<()> {
        let client = connect(config, terminal).await?;
        if config.print {
            print::command(
                config,
                terminal,
                "aws s3 ls s3://STATE-BUCKET/cdkd-templates/STATE-PREFIX/STACK/REGION/history/",
            );
            return Ok(());
        }

        let filter = Deployed { client: &client, config, terminal }.filter().await?;
        let is_wanted = |key: &RecordKey| filter.matches(key);
        let items = client.history(is_wanted, self.number).await?;
        if items.is_empty() && !filter.words().is_empty() && self.number > 0 {
            // A destroy or a release removes the history of a stack, but its runs stay in the log of all deploys.
            let former_deploys = client.former_deploys(is_wanted, self.number).await?;
            if !former_deploys.is_empty() {
                terminal.note("The stack is not deployed any more. These are its earlier deploys.");
                print_former_deploys(&former_deploys, config, terminal);
                return Ok(());
            }

            let message = format!("cdkd knows no deploys of a stack `{}`", filter.words().join("` or `"));
            return Err(Error::with_code(Code::StackNotFound, message)
                .hint(format!("{} lists all stacks", NextCommand::status())));
        }

        if config.json {
            terminal.print(&format!("{:#}", items.iter().map(as_json).collect::<Value>()));
        } else if items.is_empty() {
            terminal.note("no stack has a history yet; each deploy adds an entry");
        } else {
            let header_row = COLUMNS.into_iter().chain(["planned changes"]).map(str::to_owned).collect();
            // An entry has only logical ids. For resources that are still deployed, the construct path is shown instead.
            let deployed_resources = read_resources(&client, &items).await;
            let rows = items.iter().map(|item| row(item, &deployed_resources, config.verbose));
            terminal.print_table(&[header_row].into_iter().chain(rows).collect::<Vec<_>>());
        }
        Ok(())
    }
}

/// Reads the deployed resources of the stacks that `items` belong to, and skips each stack that cannot be read.
async fn read_resources(client: &Client, items: &[HistoryItem]) -> Vec<DeployedResource> {
    let stacks: BTreeSet<&RecordKey> = items.iter().map(|item| &item.stack).collect();
    let results_by_stack: Vec<_> =
        stream::iter(stacks).map(|stack| client.resources(stack)).buffered(STACKS_AT_A_TIME).collect().await;
    results_by_stack.into_iter().flatten().flatten().collect()
}

/// Prints the deploys of stacks that were destroyed or released since.
fn print_former_deploys(deploys: &[FormerDeploy], config: &Config, terminal: &Terminal) {
    if config.json {
        let as_json = |FormerDeploy { stack, run, at, kind, app, claims, .. }: &FormerDeploy| {
            json!({
                "stack": stack.stack, "region": stack.region, "time": at.as_secs(), "run": run, "action": kind,
                "state": "removed", "app": app, "claims": claims, "changes": [], "moves": [],
            })
        };
        return terminal.print(&format!("{:#}", deploys.iter().map(as_json).collect::<Value>()));
    }

    let rows = deploys.iter().map(|FormerDeploy { stack, run, at, kind, claims, .. }| {
        vec![
            date(*at),
            show::short_run_id(run).to_owned(),
            stack.stack.to_string(),
            stack.region.to_string(),
            one_line(&claims.started_by).into(),
            commit_cell(claims),
            kind.to_string(),
        ]
    });
    terminal.print_table(&[COLUMNS.map(str::to_owned).to_vec()].into_iter().chain(rows).collect::<Vec<_>>());
}

/// Returns an entry as a row of `--json`. Its `key` has the time in milliseconds, the run, and the kind of run
/// (`occasion`).
fn as_json(HistoryItem { stack, key, entry, fate: status }: &HistoryItem) -> Value {
    json!({
        "stack": stack.stack, "region": stack.region, "time": key.at / 1000, "run": key.run, "execution": entry.execution,
        "action": key.occasion, "revision": entry.revision, "state": status, "app": entry.app, "claims": entry.claims,
        "changes": entry.changes, "moves": entry.moves,
    })
}

/// Returns the cells of an entry: those of [`COLUMNS`], and then the planned changes.
fn row(
    HistoryItem { stack, key, entry, fate: status }: &HistoryItem,
    deployed_resources: &[DeployedResource],
    is_verbose: bool,
) -> Vec<String> {
    let name_of = |logical_id: &str| {
        let found = deployed_resources
            .iter()
            .find(|resource| resource.stack == *stack && resource.logical_id == logical_id);
        one_line(found.map_or(logical_id, DeployedResource::name)).into_owned()
    };
    let status_suffix = match status {
        EntryStatus::Current => ", current",
        EntryStatus::Earlier => "",
        // The run has failed before the stack got this revision, was rolled back, or is still in progress.
        EntryStatus::Unpublished => ", not finished",
    };
    vec![
        date(key.time()),
        show::short_run_id(&key.run).to_owned(),
        stack.stack.to_string(),
        stack.region.to_string(),
        one_line(&entry.claims.started_by).into(),
        commit_cell(&entry.claims),
        format!("{}{status_suffix}", key.occasion),
        summary_of_changes(entry, name_of, if is_verbose { usize::MAX } else { MAX_LISTED_CHANGES }),
    ]
}

/// Lists the first `limit` moves and changes of an entry, and counts the rest.
fn summary_of_changes(entry: &Entry, name_of: impl Fn(&str) -> String, limit: usize) -> String {
    let moves = entry.moves.iter().map(|moved| format!("move {} to {}", moved.from, moved.to));
    let resource_changes = entry
        .changes
        .iter()
        .map(|change| format!("{} {}", show::plain(&json!(change.operation)), name_of(&change.logical_id)));
    let mut descriptions: Vec<String> = moves.chain(resource_changes).collect();
    let unlisted_count = descriptions.split_off(limit.min(descriptions.len())).len();
    if unlisted_count > 0 {
        descriptions.push(format!("and {unlisted_count} more"));
    }
    if descriptions.is_empty() { "no resource changes".to_owned() } else { descriptions.join(", ") }
}

/// Returns the start of a commit, with Git's own mark for uncommitted changes.
fn commit_cell(claims: &Claims) -> String {
    let mark = if claims.dirty { "-dirty" } else { "" };
    format!("{:.COMMIT_LENGTH$}{mark}", one_line(&claims.commit))
}
