//! Sums up the plans of a run: what somebody has to know who approves them. Text, Markdown and the page show the same rows.

use indexmap::IndexSet;
use serde_json::{Value, json};

use super::{items, place, right, risk, word};

/// How many permissions the summary has, the broadest first.
pub(super) const PERMISSIONS: usize = 5;
/// How many moves it has.
const MOVES: usize = 10;

/// The words with which each operation is counted.
const COUNTED: [(&str, &str); 8] = [
    ("create", "to create"),
    ("adopt", "to adopt"),
    ("update", "to update"),
    ("replace", "to replace"),
    ("delete", "to delete"),
    ("retain", "to leave in AWS"),
    ("note", "to update in the state only"),
    ("check", "that may change with others"),
];

/// A part of the summary. It has at least one line.
pub(super) struct Row {
    pub label: &'static str,
    pub lines: Vec<String>,
    pub is_warning: bool,
}

/// Returns the summary. It is empty if nothing changes.
pub(super) fn summary(plans: &[Value]) -> Vec<Row> {
    let changing = plans.iter().filter(|plan| plan["changes"] == true);
    let stacks: IndexSet<&str> = changing.map(|plan| word(&plan["stack"])).collect();
    if stacks.is_empty() {
        return Vec::new();
    }
    let checked =
        plans.iter().filter(|plan| plan["changes"] != true && !items(&plan["resources"]).is_empty());
    let accounts: IndexSet<&str> = plans.iter().filter_map(|plan| plan["account"].as_str()).collect();
    let joined = |names: IndexSet<&str>| {
        Vec::from_iter(Some(Vec::from_iter(names).join(", ")).filter(|it| !it.is_empty()))
    };
    let mut rights: Vec<&Value> = all(plans, "rights").collect();
    rights.sort_by_key(|it| right::rank(it));
    let rows = [
        ("account", false, joined(accounts)),
        ("stacks", false, joined(stacks)),
        ("may change", false, joined(checked.map(|plan| word(&plan["stack"])).collect())),
        ("data loss", true, plans.iter().flat_map(losses).collect()),
        ("protection", true, plans.iter().flat_map(lost_protections).collect()),
        ("permissions", true, first(rights.into_iter().map(right::in_words), PERMISSIONS)),
        ("moves", false, first(moves(plans).into_iter(), MOVES)),
        ("total", false, vec![totals(plans)]),
    ];
    let rows = rows.into_iter().filter(|(_, _, lines)| !lines.is_empty());
    rows.map(|(label, is_warning, lines)| Row { label, lines, is_warning }).collect()
}

/// Counts what the plans do, in words.
pub(super) fn totals(plans: &[Value]) -> String {
    let with = |operation: &str| all(plans, "resources").filter(|it| it["operation"] == operation).count();
    let counts = COUNTED.iter().map(|(operation, words)| (with(operation), *words));
    let counts = counts.chain([(moves(plans).len(), "to move")]).filter(|(count, _)| *count > 0);
    let mut phrases: Vec<String> = counts.map(|(count, words)| format!("{count} {words}")).collect();
    match all(plans, "settings").count() {
        0 => {}
        1 => phrases.push("1 setting to change".to_owned()),
        count => phrases.push(format!("{count} settings to change")),
    }
    if phrases.is_empty() {
        let has_changes = plans.iter().any(|plan| plan["changes"] == true);
        return if has_changes { "only outputs or exports change" } else { "nothing to change" }.to_owned();
    }
    let unchanged: u64 = plans.iter().filter_map(|plan| plan["unchanged"].as_u64()).sum();
    phrases.extend((unchanged > 0).then(|| format!("{unchanged} unchanged")));
    phrases.join(", ")
}

fn all<'p>(plans: &'p [Value], field: &'p str) -> impl Iterator<Item = &'p Value> {
    plans.iter().flat_map(move |plan| items(&plan[field]))
}

/// Returns each move once, although it is in the plans of two stacks.
fn moves(plans: &[Value]) -> IndexSet<String> {
    all(plans, "moves").map(|it| format!("{} → {}", place(&it["from"]), place(&it["to"]))).collect()
}

fn losses(plan: &Value) -> impl Iterator<Item = String> {
    let lost = items(&plan["resources"]).iter().filter(|it| it["losesData"] == true);
    lost.map(|it| {
        format!("{} ({}): {}", full_name(plan, it), word(&it["type"]), risk(it).unwrap_or_default())
    })
}

/// Returns the construct path of a resource, or else its stack and its logical id.
fn full_name(plan: &Value, resource: &Value) -> String {
    place(&json!({ "stack": plan["stack"], "logicalId": resource["id"], "path": resource["path"] }))
}

/// Whether a plan ends the termination protection of its stack.
pub(super) fn ends_protection(plan: &Value) -> bool {
    items(&plan["settings"]).iter().any(|it| it["path"] == "TerminationProtection" && it["after"] == false)
}

/// Says which safeguards against a later deletion a plan removes.
fn lost_protections(plan: &Value) -> impl Iterator<Item = String> {
    let stack =
        ends_protection(plan).then(|| format!("{} loses its termination protection", word(&plan["stack"])));
    let retains = |policy: &Value| word(policy).starts_with("Retain");
    let is_exposed = move |it: &&Value| {
        items(&it["policies"]).iter().any(|it| retains(&it["before"]) && !retains(&it["after"]))
    };
    let resources = items(&plan["resources"]).iter().filter(is_exposed);
    stack.into_iter().chain(
        resources
            .map(|it| format!("{} is no longer retained if it is removed or replaced", full_name(plan, it))),
    )
}

fn first(lines: impl ExactSizeIterator<Item = String>, most: usize) -> Vec<String> {
    let more = lines.len().saturating_sub(most);
    lines.take(most).chain((more > 0).then(|| format!("and {more} more"))).collect()
}
