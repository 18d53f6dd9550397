//! `status` lists the deployed stacks, and says what needs attention in them.
//!
//! The list comes from the state bucket. [`Details`] adds deploys and destroys that did not finish, resources that wait to be deleted,
//! expiry dates, outdated references, and *lost* records: state files that were deleted or damaged.

use std::collections::BTreeSet;

use cdkd_client::{Client, DeployedStack, Endings, ExpiredStack, LiveDeploys, Result, StackState};
use cdkd_core::name::RecordKey;
use cdkd_core::references::abridged;
use cdkd_core::references::export_state::root_stack_of;
use cdkd_core::render::graph::PictureView;
use cdkd_core::revision::lost::Loss;
use cdkd_core::revision::restore::LossReport;
use cdkd_core::run::rollback::live::PartialDeploy;
use cdkd_core::text::one_line;
use cdkd_core::timestamp::Timestamp;
use clap::Args;
use serde_json::{Value, json};

use crate::account::connect;
use crate::app::patterns::{is_exclusion, is_pattern};
use crate::config::Config;
use crate::deployed::{Deployed, StackFilter};
use crate::inspect::readers::OutputReads;
use crate::screen::follow::now;
use crate::screen::terminal::{Color, Terminal, date, format_duration};
use crate::screen::{print, show};

/// How many stacks or resources a line names.
const MAX_NAMES_IN_LINE: usize = 10;

const RECORD_LOST: &str = "record lost";

#[derive(Args)]
pub struct Status {
    /// The names or construct paths of stacks, or patterns; defaults to all
    pub stacks: Vec<String>,
}

pub async fn run(config: &Config, terminal: &Terminal) -> Result<()> {
    let client = connect(config, terminal).await?;
    if config.print {
        let line = "aws cloudformation describe-stacks --stack-name cdkd --query 'Stacks[0].Outputs'";
        print::command(config, terminal, line);
        print::command(config, terminal, "aws s3 ls --recursive s3://STATE-BUCKET/STATE-PREFIX/");
        return Ok(());
    }

    let filter = Deployed { client: &client, config, terminal }.filter().await?;
    let mut stacks = client.stacks().await?;
    let mut details = Box::pin(Details::read(&client, &stacks, terminal)).await;
    stacks.retain(|stack| filter.matches(&stack.key));
    details.keep_only(&filter);
    if stacks.is_empty() && details.lost.is_empty() && !filter.words().is_empty() {
        return Err(filter.nothing_found());
    }
    // With `status Api Wbe`, the stack `Api` is listed, and the mistyped name gets a warning.
    for name in filter.words().iter().filter(|word| !is_pattern(word) && !is_exclusion(word)) {
        let mut keys = stacks.iter().map(|stack| &stack.key).chain(&details.roots_with_lost_record);
        if !keys.any(|key| key.stack.as_str() == name) {
            terminal.warn(&format!("no deployed stack matches `{name}`"));
        }
    }

    if config.json {
        let rows = details.json_rows(&stacks);
        terminal.print(&format!("{rows:#}"));
        return Ok(());
    }

    if !stacks.is_empty() {
        let rows: Vec<_> = stacks.iter().map(|stack| details.table_row(stack, terminal)).collect();
        terminal.print_table(&rows);
    } else if details.lost.is_empty() {
        terminal.note("no stack is deployed");
    }

    let lost_records = details.describe_losses(terminal).into_iter();
    let partial_deploys = details.deploys.partial.iter().map(describe_partial_deploy);
    let remarks_on_stacks = stacks.iter().flat_map(|stack| details.remarks(stack));
    for remark in lost_records.chain(partial_deploys).chain(remarks_on_stacks) {
        terminal.print_prose(&one_line(&remark));
    }
    Ok(())
}

/// The facts that a plain listing of the state bucket does not show.
struct Details {
    /// The references between stacks. It tells which exports are *retired*: removed from the app, but kept for their importers.
    graph: PictureView,
    /// The outputs that stacks read with `Fn::GetStackOutput`.
    reads: OutputReads,
    /// The incomplete destroys, the pending deletes and the expiry dates.
    endings: Endings,
    /// The commit of each stack, and the deploys that have finished only some of their stacks.
    deploys: LiveDeploys,
    /// The stacks that still exist after their expiry, with the reasons.
    expired: Vec<ExpiredStack>,
    /// The lost records of root stacks and of nested stacks. `keep_only` removes those that the filter excludes.
    lost: Vec<LossReport>,
    /// The root stacks that have a lost record, or a nested stack with one. Unlike `lost`, this is never filtered,
    /// because a listed stack may read the outputs of a stack that the filter excludes.
    roots_with_lost_record: BTreeSet<RecordKey>,
}

impl Details {
    async fn read(client: &Client, stacks: &[DeployedStack], terminal: &Terminal) -> Self {
        let (graph, endings, deploys, lost) = futures::join!(
            client.graph("json"),
            client.endings(),
            client.live_deploys(),
            client.lost_records()
        );
        let lost = or_default_with_note(lost, "stacks whose state file was deleted or damaged", terminal);
        // Both `reads` and `graph` are parsed from this text below.
        let graph_json = or_default_with_note(
            ignore_error_of_lost_record(graph, &lost, terminal),
            "warnings about removed exports and outdated `Fn::GetStackOutput` references",
            terminal,
        );
        let endings = or_default_with_note(
            ignore_error_of_lost_record(endings, &lost, terminal),
            "incomplete destroys, old resources that are still to be deleted, and expiry dates",
            terminal,
        );

        let mut deploys =
            or_default_with_note(ignore_error_of_lost_record(deploys, &lost, terminal), "commits", terminal);

        // A deploy that still holds its locks is in progress, and is not reported as unfinished.
        let is_in_progress = |deploy: &PartialDeploy| {
            stacks
                .iter()
                .any(|stack| stack.state == StackState::Locked && deploy.unfinished.contains(&stack.key))
        };
        deploys.partial.retain(|deploy| !is_in_progress(deploy));

        let mut expired = Vec::new();
        if endings.expiring.values().any(|expires_at| *expires_at <= now().as_secs()) {
            expired = or_default_with_note(
                client.expired_stacks(now().as_millis()).await,
                "the reasons why expired stacks were not destroyed",
                terminal,
            );
        }

        let reads = OutputReads::parse(&graph_json).unwrap_or_default();
        Self {
            graph: serde_json::from_str(&graph_json).unwrap_or_default(),
            reads,
            endings,
            deploys,
            expired,
            roots_with_lost_record: lost.iter().map(|lost| root_stack_of(&lost.key)).collect(),
            lost,
        }
    }

    /// Removes the lost records and the partial deploys that concern no stack of the filter. The other details need no
    /// filter, because they are looked up by stack.
    fn keep_only(&mut self, filter: &StackFilter) {
        self.lost.retain(|lost| filter.matches(&root_stack_of(&lost.key)));
        self.deploys
            .partial
            .retain(|deploy| deploy.finished.union(&deploy.unfinished).any(|key| filter.matches(key)));
    }

    /// Returns one sentence for each root stack with a lost record, because one command also restores the records of
    /// its nested stacks. With `--verbose`, each lost record gets a sentence.
    fn describe_losses(&self, terminal: &Terminal) -> Vec<String> {
        let mut described_roots = BTreeSet::new();
        let mut sentences = Vec::new();
        for loss in &self.lost {
            if described_roots.insert(root_stack_of(&loss.key)) || terminal.is_verbose() {
                sentences.push(loss.text());
            }
        }
        sentences
    }

    /// Returns the color and the name of the state that is shown for a stack. The first case that applies wins.
    fn state(&self, stack: &DeployedStack) -> (Color, &'static str) {
        match stack.state {
            StackState::Locked => (Color::Yellow, stack.state.name()),
            _ if self.loss(&stack.key).is_some() => (Color::Red, RECORD_LOST),
            _ if self.endings.partly_destroyed.contains(&stack.key) => (Color::Red, "destroy incomplete"),
            StackState::DeployFailed => (Color::Red, stack.state.name()),
            StackState::Deployed => (Color::Green, stack.state.name()),
        }
    }

    /// Returns the old resources that an earlier deploy did not delete. Returns `None` while the stack is locked,
    /// because its run may be about to delete them. Also returns `None` if the stack's destroy is incomplete.
    fn pending_deletes(&self, stack: &DeployedStack) -> Option<&BTreeSet<String>> {
        let is_idle =
            stack.state != StackState::Locked && !self.endings.partly_destroyed.contains(&stack.key);
        if is_idle { self.endings.pending_deletes.get(&stack.key) } else { None }
    }

    /// Returns the deploy that includes this stack, and that has finished only some of its stacks.
    fn partial_deploy(&self, key: &RecordKey) -> Option<&PartialDeploy> {
        self.deploys
            .partial
            .iter()
            .find(|deploy| deploy.finished.contains(key) || deploy.unfinished.contains(key))
    }

    /// Returns what is wrong with the record of a stack, or with that of one of its nested stacks.
    fn loss(&self, key: &RecordKey) -> Option<Loss> {
        self.lost.iter().find(|lost| root_stack_of(&lost.key) == *key).map(|lost| lost.problem)
    }

    fn expired(&self, key: &RecordKey) -> Option<&ExpiredStack> {
        self.expired.iter().find(|stack| stack.key == *key)
    }

    /// Returns a row for each stack, and then one for each lost record whose root stack is not among `stacks`.
    fn json_rows(&self, stacks: &[DeployedStack]) -> Value {
        let mut rows: Vec<Value> = stacks.iter().map(|stack| self.json_row(stack)).collect();
        for lost in &self.lost {
            let root = root_stack_of(&lost.key);
            if stacks.iter().all(|stack| stack.key != root) {
                rows.push(json_row_of_lost(lost));
            }
        }
        Value::Array(rows)
    }

    fn json_row(&self, stack: &DeployedStack) -> Value {
        let key = &stack.key;
        let (_, state) = self.state(stack);
        let mut row =
            json!({ "stack": key.stack, "region": key.region, "state": state, "changed": stack.changed });

        let optional_fields = [
            ("commit", json!(self.deploys.commits.get(key))),
            ("incompleteRun", json!(self.partial_deploy(key).map(|deploy| &deploy.run))),
            ("recordProblem", json!(self.loss(key))),
            ("expires", json!(self.endings.expiring.get(key))),
            ("staysBecause", json!(self.expired(key).map(|expired| &expired.reason))),
            ("pendingDeletes", json!(self.pending_deletes(stack))),
            ("retired", json!(self.graph.retired(key))),
            ("outdatedReads", json!(self.reads.outdated_in(key))),
        ];
        for (name, value) in optional_fields {
            if !value.is_null() && value != json!([]) {
                row[name] = value;
            }
        }
        row
    }

    fn table_row(&self, stack: &DeployedStack, terminal: &Terminal) -> Vec<String> {
        let key = &stack.key;
        let now = now();

        let mut cells = vec![
            key.stack.to_string(),
            key.region.to_string(),
            format!("changed {} ago", format_duration(now.since(Timestamp::from_secs(stack.changed)))),
        ];
        if !self.deploys.commits.is_empty() {
            let commit = self.deploys.commits.get(key);
            // `.8` cuts the commit to eight characters.
            cells.push(commit.map(|commit| format!("{:.8}", one_line(commit))).unwrap_or_default());
        }

        let (color, state) = self.state(stack);
        cells.push(terminal.paint_result(color, show::status_in_words(state)));

        let mut notes = Vec::new();
        if let Some(deploy) = self.partial_deploy(key) {
            let progress = if deploy.finished.contains(key) { "finished" } else { "not finished" };
            notes.push(terminal.paint_result(
                Color::Yellow,
                &format!("{progress} in run {}", show::short_run_id(&deploy.run)),
            ));
        }
        if let Some(&expires_at) = self.endings.expiring.get(key) {
            let expires_at = Timestamp::from_secs(expires_at);
            let verb = if expires_at > now { "expires" } else { "expired" };
            notes.push(format!("{verb} {}", date(expires_at)));
        }
        cells.push(notes.join(", "));
        cells
    }

    /// Returns the sentences about a stack that are printed below the table.
    fn remarks(&self, stack: &DeployedStack) -> Vec<String> {
        let key = &stack.key;
        let mut remarks = Vec::from_iter(self.expired(key).map(ExpiredStack::to_string));

        if let Some(ids) = self.pending_deletes(stack) {
            let ids: Vec<String> = ids.iter().cloned().collect();
            remarks.push(format!(
                "{key} still has old resources that an earlier deploy did not delete: {}. They stay in \
                 AWS for now; its next deploy tries again",
                abridged(&ids, MAX_NAMES_IN_LINE, ", ")
            ));
        }

        // While a stack is locked, its run may have given it new values that are not published yet.
        if stack.state != StackState::Locked {
            remarks.extend(self.describe_outdated_reads(key));
        }

        remarks.extend(self.describe_retired_exports(key));
        remarks
    }

    /// Returns a sentence for each output that the stack reads with `Fn::GetStackOutput`, and that has changed or is gone.
    fn describe_outdated_reads(&self, key: &RecordKey) -> Vec<String> {
        let mut remarks = Vec::new();
        for read in self.reads.outdated_in(key) {
            // A producer whose record is lost seems to have no outputs, so the read is not reported as outdated.
            let producer = RecordKey::parse(&read.stack, &read.region).map(|key| root_stack_of(&key));
            if producer.is_ok_and(|producer| self.roots_with_lost_record.contains(&producer)) {
                continue;
            }
            let output_description =
                format!("the output `{}` of {} ({})", read.output, read.stack, read.region);
            remarks.push(format!("{key} reads {output_description}, {}", read.problem().unwrap_or_default()));
        }
        remarks
    }

    /// Returns a sentence for each export that was removed from the app, but that the stack still has.
    fn describe_retired_exports(&self, key: &RecordKey) -> Vec<String> {
        let mut remarks = Vec::new();
        for export in self.graph.retired(key) {
            let importers: Vec<&str> =
                export.importers.iter().map(|importer| importer.stack.as_str()).collect();
            let outlook = if importers.is_empty() {
                "is no longer imported, so the next deploy removes it".to_owned()
            } else {
                format!("is kept until you remove its import from {}", importers.join(", "))
            };
            remarks.push(format!(
                "the export `{}` of {key}, which was removed from the app, {outlook}",
                export.export
            ));
        }
        remarks
    }
}

/// Returns an optional detail. If it could not be read, prints a note and returns the default, because the rest of the output is still
/// useful.
pub fn or_default_with_note<T: Default>(result: Result<T>, what: &str, terminal: &Terminal) -> T {
    result.unwrap_or_else(|error| {
        terminal.note(&format!(
            "{what} are not shown, because cdkdctl could not check for them: {}",
            error.message
        ));
        T::default()
    })
}

/// Hides a failure that is only the consequence of a lost record, unless `--verbose` is given. For example, the graph
/// cannot be read because the record of `Api` is damaged. `status` reports that record anyway, so the default is
/// returned without a note. Such a failure is recognized by the stack's key in its message.
fn ignore_error_of_lost_record<T: Default>(
    result: Result<T>,
    lost: &[LossReport],
    terminal: &Terminal,
) -> Result<T> {
    let names_lost_record = |message: &str| lost.iter().any(|lost| message.contains(&lost.key.to_string()));
    match result {
        Err(error) if names_lost_record(&error.message) && !terminal.is_verbose() => Ok(T::default()),
        result => result,
    }
}

fn json_row_of_lost(LossReport { key, problem, .. }: &LossReport) -> Value {
    json!({ "stack": key.stack, "region": key.region, "state": RECORD_LOST, "changed": null, "recordProblem": problem })
}

/// Names the stacks that a deploy has not finished, and the command that undoes the deploy (`way_back`) if there is one.
fn describe_partial_deploy(deploy: &PartialDeploy) -> String {
    let unfinished: Vec<String> = deploy.unfinished.iter().map(|key| key.stack.to_string()).collect();
    let way_back = deploy.way_back.clone().map(|way| show::way_back_with_short_run_id(way).advice());
    format!(
        "the run `{}`{} did not finish deploying {}. To finish it, deploy again{}",
        show::short_run_id(&deploy.run),
        deploy.claims.as_suffix(),
        abridged(&unfinished, MAX_NAMES_IN_LINE, ", "),
        way_back.map(|advice| format!("; {advice}")).unwrap_or_default()
    )
}
