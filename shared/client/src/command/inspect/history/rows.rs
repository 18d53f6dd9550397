//! Prints the rows of `history` as a table or as JSON.

use cdkd_client::{DeployedResource, EntryStatus, HistoryItem, LogItem};
use cdkd_core::render::history::ResourceChange;
use cdkd_core::text::{abridged, one_line};
use console::{measure_text_width, truncate_str};
use serde_json::{Value, json};

use crate::screen::show;
use crate::screen::terminal::{Color, Terminal, date, table};

/// How many changes of an entry are listed.
const MAX_LISTED_CHANGES: usize = 3;
/// How many characters of a commit are shown.
const COMMIT_LENGTH: usize = 8;

const COLUMNS: [&str; 8] =
    ["time", "run", "stack", "region", "by (claimed)", "commit (claimed)", "action", "planned changes"];
const STACK: usize = 2;
const REGION: usize = 3;
const BY: usize = 4;
const CHANGES: usize = 7;
/// The columns that give way on a narrow terminal, in this order, and the widths to which they do. `history RUN` shows
/// the changes, and commands take the names of stacks.
const CUTS: [(usize, usize); 5] = [(BY, 20), (CHANGES, 12), (BY, 12), (CHANGES, 0), (STACK, 8)];

/// What one run has done in one stack.
pub(super) struct Row {
    logged: LogItem,
    /// The destroy of a stack deletes its history, and has no entry there.
    item: Option<HistoryItem>,
    summary: String,
    /// The changes with their values, if the command names a resource or a run.
    changes: Option<Vec<ResourceChange>>,
    /// Whether the values of created and deleted resources are printed too.
    shows_all_values: bool,
}

impl From<LogItem> for Row {
    fn from(logged: LogItem) -> Self {
        Self { logged, item: None, summary: String::new(), changes: None, shows_all_values: false }
    }
}

impl From<HistoryItem> for Row {
    fn from(item: HistoryItem) -> Self {
        let HistoryItem { stack, key, stored, .. } = &item;
        let logged = LogItem {
            stack: stack.clone(),
            run: key.run.clone(),
            at: key.time(),
            action: key.occasion.to_string(),
            app: stored.entry.app.clone(),
            claims: stored.entry.claims.clone(),
        };
        Self { item: Some(item), ..logged.into() }
    }
}

impl Row {
    /// Lists the first moves and changes of an entry, and counts the rest.
    pub(super) fn with_summary(item: HistoryItem, deployed: &[DeployedResource], is_verbose: bool) -> Self {
        let name_of = |logical_id: &str| {
            let found = deployed.iter().find(|it| it.stack == item.stack && it.logical_id == logical_id);
            one_line(found.map_or(logical_id, DeployedResource::name)).into_owned()
        };
        let entry = &item.stored.entry;
        let moves = entry.moves.iter().map(|moved| format!("move {} to {}", moved.from, moved.to));
        let changes = entry.changes.iter().map(|change| {
            format!("{} {}", show::plain(&json!(change.operation)), name_of(&change.logical_id))
        });
        let descriptions: Vec<String> = moves.chain(changes).collect();

        let limit = if is_verbose { usize::MAX } else { MAX_LISTED_CHANGES };
        let summary = if descriptions.is_empty() {
            "no resource changes".to_owned()
        } else {
            abridged(&descriptions, limit, ", ")
        };
        Self { summary, ..item.into() }
    }

    pub(super) fn with_changes(
        item: HistoryItem,
        changes: Vec<ResourceChange>,
        shows_all_values: bool,
    ) -> Self {
        Self { changes: Some(changes), shows_all_values, ..item.into() }
    }

    pub(super) fn as_json(&self) -> Value {
        let LogItem { stack, run, at, action, app, claims } = &self.logged;
        let mut row = json!({
            "stack": stack.stack, "region": stack.region, "time": at.as_secs(), "run": run, "action": action,
            "state": "removed", "app": app, "claims": claims, "changes": [], "moves": [],
        });
        if let Some(HistoryItem { stored, status, .. }) = &self.item {
            let entry = &stored.entry;
            row["state"] = json!(status);
            row["execution"] = json!(entry.execution);
            row["revision"] = json!(entry.revision);
            row["changes"] =
                self.changes.as_ref().map_or_else(|| json!(entry.changes), |changes| json!(changes));
            row["moves"] = json!(entry.moves);
        }
        row
    }

    fn cells(&self) -> Vec<String> {
        let LogItem { stack, run, at, action, claims, .. } = &self.logged;
        let action = match self.item.as_ref().map(|item| (item.status, &item.stored.entry.revision)) {
            // The run has failed before the stack got this revision, was rolled back, or is still in progress.
            Some((EntryStatus::Unpublished, _)) => format!("{action}, not finished"),
            Some((_, None)) => "prune".to_owned(),
            Some((EntryStatus::Current, _)) => format!("{action}, current"),
            Some((EntryStatus::Earlier, _)) | None => action.clone(),
        };
        // That is Git's own mark for uncommitted changes.
        let mark = if claims.dirty { "-dirty" } else { "" };
        vec![
            date(*at),
            show::short_run_id(run).to_owned(),
            stack.stack.to_string(),
            stack.region.to_string(),
            one_line(&claims.started_by).into(),
            format!("{:.COMMIT_LENGTH$}{mark}", one_line(&claims.commit)),
            action,
            self.summary.clone(),
        ]
    }

    fn print_changes(&self, terminal: &Terminal) {
        for change in self.changes.iter().flatten() {
            let ResourceChange { operation, logical_id, type_name, path, moved_from, moved_to, .. } = change;
            let name = path.as_ref().unwrap_or(logical_id);
            let mut heading = vec![operation.clone()];
            heading.push(if name.is_empty() {
                "the settings of the stack".to_owned()
            } else {
                format!("{name} ({type_name})")
            });
            heading.extend(moved_from.as_ref().map(|from| format!("from {from}")));
            heading.extend(moved_to.as_ref().map(|to| format!("to {to}")));
            terminal
                .print(&format!("  {}", terminal.paint_result(Color::Bold, &one_line(&heading.join(" ")))));

            if self.shows_all_values || !["create", "adopt", "delete", "retain"].contains(&operation.as_str())
            {
                for line in change.lines() {
                    terminal.print(&format!("    {line}"));
                }
            }
        }
    }
}

/// Adds the rows that only the log has. A prune is in both.
pub(super) fn newest_first(mut rows: Vec<Row>, logged: Vec<LogItem>) -> Vec<Row> {
    for item in logged {
        if !rows.iter().any(|row| row.logged.stack == item.stack && row.logged.run == item.run) {
            rows.push(item.into());
        }
    }
    rows.sort_by_key(|row| std::cmp::Reverse(row.logged.at));
    rows
}

pub(super) fn print(rows: &[Row], terminal: &Terminal) {
    let mut cells = vec![COLUMNS.map(str::to_owned).to_vec()];
    cells.extend(rows.iter().map(Row::cells));
    if rows.iter().all(|row| row.summary.is_empty()) {
        cells[0][CHANGES].clear();
    }
    if let Some(width) = terminal.width().filter(|_| !terminal.is_verbose()) {
        fit(&mut cells, width);
    }

    let table = table(&cells);
    let mut lines = table.lines();
    terminal.print(lines.next().unwrap_or_default());
    for (line, row) in lines.zip(rows) {
        terminal.print(line);
        row.print_changes(terminal);
    }
}

/// Shortens the cells until each row fits into one line. Ids and commits stay whole, because commands take them.
fn fit(cells: &mut [Vec<String>], width: usize) {
    let column_width = |cells: &[Vec<String>], column: usize| {
        cells.iter().map(|row| measure_text_width(&row[column])).max().unwrap_or_default()
    };
    let excess = |cells: &[Vec<String>]| {
        table(cells).lines().map(measure_text_width).max().unwrap_or_default().saturating_sub(width)
    };
    if excess(cells) == 0 {
        return;
    }

    let has_one_region = cells[1..].windows(2).all(|pair| pair[0][REGION] == pair[1][REGION]);
    for (position, row) in cells.iter_mut().enumerate() {
        if position == 0 {
            for heading in &mut *row {
                *heading = heading.replace(" (claimed)", "").replace("planned ", "");
            }
        } else {
            // `2027-01-03T19:24:28Z` loses its seconds.
            row[0] = format!("{:.16}Z", row[0]);
        }
        if has_one_region {
            row[REGION].clear();
        }
    }

    for (column, min_width) in CUTS {
        let width = column_width(cells, column).saturating_sub(excess(cells)).max(min_width);
        for cell in cells.iter_mut().map(|row| &mut row[column]) {
            *cell = match column {
                CHANGES if width < "changes".len() => String::new(),
                CHANGES => truncate_str(cell, width, "…").into(),
                _ => ending(cell, width),
            };
        }
    }
}

/// Cuts the beginning of a text, because `Prod-Api` and `admin/dana` differ from their neighbours at the end.
fn ending(text: &str, width: usize) -> String {
    let reversed: String = text.chars().rev().collect();
    truncate_str(&reversed, width, "…").chars().rev().collect()
}
