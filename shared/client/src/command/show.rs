//! Describes runs and plans for people.

use cdkd_core::state::lock::instant;
use serde_json::{Map, Value, json};

use crate::terminal::{Color, Terminal, span, table};

/// Returns the items of a list. Anything else has none.
pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Describes what a run has done, for people or as JSON.
pub fn result(result: &Value, as_json: bool, terminal: &Terminal) -> String {
    if as_json { format!("{result:#}") } else { summary(result, terminal) }
}

/// Describes each stack in a line, with its outputs below.
pub fn summary(result: &Value, terminal: &Terminal) -> String {
    let mut lines = Vec::new();
    for stack in items(&result["stacks"]) {
        let [name, region, outcome] =
            ["stack", "region", "outcome"].map(|field| stack[field].as_str().unwrap_or_default());
        let color = match outcome {
            "failed" | "rolledBack" => Color::Red,
            "notStarted" | "deletesPending" => Color::Yellow,
            _ => Color::Green,
        };
        let counts = stack["counts"].as_object().into_iter().flatten();
        let counts: Vec<String> = counts.filter_map(|(operation, count)| counted(operation, count)).collect();
        let counts = if counts.is_empty() { String::new() } else { format!(" ({})", counts.join(", ")) };
        let account = stack["account"].as_str().map(|account| format!("{account} ")).unwrap_or_default();
        lines.push(format!("{name} {account}{region}: {}{counts}\n", terminal.paint_result(color, outcome)));
        for (output, value) in stack["outputs"].as_object().into_iter().flatten() {
            lines.push(format!("  {output} = {}\n", plain(value)));
        }
    }
    for (field, word) in [("notices", "notice"), ("warnings", "warning")] {
        let told = items(&result[field]).filter_map(Value::as_str);
        lines.extend(told.map(|sentence| {
            let told = format!("{}: {sentence}", terminal.paint_result(Color::Yellow, word));
            terminal.fit_result(&told) + "\n"
        }));
    }
    lines.concat()
}

/// Returns a text as it is, and anything else as JSON.
pub fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Says how many resources an operation has changed. Operations that change no resource are left out.
fn counted(operation: &str, count: &Value) -> Option<String> {
    let done = match operation {
        "create" => "created",
        "adopt" => "taken over",
        "move" => "moved",
        "update" => "updated",
        "replace" => "replaced",
        "delete" => "deleted",
        "retain" => "left in AWS",
        "unchanged" => "unchanged",
        _ => return None,
    };
    (count.as_u64() != Some(0)).then(|| format!("{count} {done}"))
}

/// Returns the outputs of all stacks by stack, as `cdk deploy --outputs-file` writes them.
pub fn outputs_of_stacks(result: &Value) -> Value {
    let outputs = items(&result["stacks"]).filter_map(|stack| {
        Some((
            stack["stack"].as_str()?.to_owned(),
            stack.get("outputs").filter(|it| **it != json!({}))?.clone(),
        ))
    });
    Value::Object(outputs.collect::<Map<_, _>>())
}

/// Colors the lines of a plan by what they say about a resource.
pub fn colored_plan(plan: &str, terminal: &Terminal) -> String {
    colored_lines(plan, |color, line| terminal.paint_result(color, line))
}

pub fn colored_lines(plan: &str, paint: impl Fn(Color, &str) -> String) -> String {
    let colored = plan.lines().map(|line| {
        let color = match line.trim_start().chars().next() {
            _ if !line.starts_with(' ') => Color::Bold,
            Some('+' | '>') => Color::Green,
            Some('~') => Color::Yellow,
            Some('-' | '±' | '!') => Color::Red,
            _ => return line.to_owned(),
        };
        if line.is_empty() { String::new() } else { paint(color, line) }
    });
    colored.collect::<Vec<_>>().join("\n")
}

/// Returns the name of a user or a role with its session, from the ARN.
pub fn person(caller: &str) -> &str {
    let name = caller.splitn(6, ':').nth(5).unwrap_or(caller);
    name.split_once('/').map_or(name, |(_, name)| name)
}

/// Returns the beginning of the name that Step Functions has given to a run, and any other name in full.
pub fn short(run: &str) -> &str {
    let is_uuid = run.len() == 36 && run.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    if is_uuid { run.split('-').next().unwrap_or(run) } else { run }
}

/// A run as the command `runs` lists it. The times are seconds since 1970.
pub struct RunRow {
    pub name: String,
    pub machine: &'static str,
    pub started: i64,
    pub ended: Option<i64>,
    pub input: Value,
    /// How it has ended: its outcome, or the name of its error.
    pub result: String,
}

/// Describes runs in a table, or as JSON.
pub fn runs(rows: &[RunRow], as_json: bool) -> String {
    if as_json {
        let rows = rows.iter().map(|row| {
            json!({
                "name": row.name, "machine": row.machine, "started": row.started, "ended": row.ended,
                "startedBy": row.input["startedBy"], "stacks": row.input["stacks"], "result": row.result,
            })
        });
        return format!("{:#}", Value::from(rows.collect::<Vec<_>>()));
    }
    let cells = |row: &RunRow| {
        let stacks: Vec<&str> = items(&row.input["stacks"]).filter_map(Value::as_str).collect();
        let stacks = match row.input["planId"].as_str() {
            Some(id) => format!("plan {id:.8}"),
            None if stacks.is_empty() => "all stacks".to_owned(),
            None => stacks.join(" "),
        };
        let is_plan = row.input["options"]["dryRun"] == true;
        let operation = match row.machine.trim_start_matches("cdkd-") {
            "deploy" if is_plan => "plan",
            "destroy" if row.input["dryRun"] == true && row.result != "destroyed" => "plan to destroy",
            other => other,
        };
        vec![
            short(&row.name).to_owned(),
            instant(row.started * 1000),
            row.input["startedBy"].as_str().unwrap_or("-").to_owned(),
            format!("{operation} {stacks}"),
            row.result.clone(),
            row.ended.map_or_else(String::new, |ended| span(ended - row.started)),
        ]
    };
    table(&rows.iter().map(cells).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_told_in_a_few_lines() {
        let terminal = Terminal::plain();
        let result = json!({
            "stacks": [
                { "stack": "Web", "region": "eu-west-1", "outcome": "deployed", "counts": { "create": 2, "note": 1, "delete": 0 },
                  "outputs": { "Url": "https://web" } },
                { "stack": "Db", "region": "eu-west-1", "outcome": "unchanged" },
            ],
            "notices": [], "warnings": ["one thing"],
        });
        assert_eq!(
            summary(&result, &terminal),
            "Web eu-west-1: deployed (2 created)\n  Url = https://web\nDb eu-west-1: unchanged\nwarning: one thing\n"
        );
        assert_eq!(outputs_of_stacks(&result), json!({ "Web": { "Url": "https://web" } }));
    }

    #[test]
    fn people_are_called_as_they_know_themselves() {
        let table = [
            ("arn:aws:iam::123456789012:user/team/ada", "team/ada"),
            ("arn:aws:sts::123456789012:assumed-role/pipeline/GitHubActions", "pipeline/GitHubActions"),
            ("arn:aws:iam::123456789012:root", "root"),
        ];
        for (caller, expected) in table {
            assert_eq!(person(caller), expected);
        }
    }

    #[test]
    fn names_that_nobody_has_chosen_are_short() {
        let table = [("6a1989ca-2712-430d-a15e-93524488c9a7", "6a1989ca"), ("nightly-17", "nightly-17")];
        for (name, expected) in table {
            assert_eq!(short(name), expected);
        }
    }

    #[test]
    fn a_run_is_one_line() {
        let row = RunRow {
            name: "nightly-17".to_owned(),
            machine: "cdkd-deploy",
            started: 1_796_070_352,
            ended: Some(1_796_070_412),
            input: json!({ "stacks": ["Web"], "startedBy": "ada", "options": { "dryRun": true } }),
            result: "planned".to_owned(),
        };
        assert_eq!(
            runs(&[row], false),
            "nightly-17  2026-11-30 20:25:52 UTC  ada  plan Web  planned  1 min 0 s\n"
        );
    }
}
