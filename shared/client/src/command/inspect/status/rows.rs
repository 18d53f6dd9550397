//! Makes the rows that `status` prints. `Details::table_row` is for the table, and `Details::json_rows` for `--json`.

use cdkd_client::DeployedStack;
use cdkd_core::references::export_state::root_stack_of;
use cdkd_core::revision::restore::LossReport;
use cdkd_core::text::one_line;
use cdkd_core::timestamp::Timestamp;
use serde_json::{Value, json};

use super::{Details, RECORD_LOST};
use crate::screen::follow::now;
use crate::screen::show;
use crate::screen::terminal::{Color, Terminal, date, format_duration};

impl Details {
    /// Returns a row for each stack, and then one for each lost record whose root stack is not among `stacks`.
    pub(super) fn json_rows(&self, stacks: &[DeployedStack]) -> Value {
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

    pub(super) fn table_row(&self, stack: &DeployedStack, terminal: &Terminal) -> Vec<String> {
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
            cells.push(commit.map_or_default(|commit| format!("{:.8}", one_line(commit))));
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
}

fn json_row_of_lost(LossReport { key, problem, .. }: &LossReport) -> Value {
    json!({ "stack": key.stack, "region": key.region, "state": RECORD_LOST, "changed": null, "recordProblem": problem })
}
