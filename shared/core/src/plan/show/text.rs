//! Writes a plan as text that is readable at a glance, without colour and in 80 columns. The summary comes last, so that it
//! stands beside the question whether to deploy.

use serde_json::Value;

use super::summary::{PERMISSIONS, summary, totals};
use super::values::{shortened, written};
use super::{
    automatic_export_in_words, items, listed, moves_in_words, name_of, other_properties, repeats_export,
    right, title, word,
};
use crate::text::{WIDTH, between_words, clipped, one_line, several};

/// How many properties of a new resource are shown, unless all are asked for.
const SHOWN: usize = 8;

/// Returns the character at the beginning of a resource's line.
fn sign(operation: &str) -> char {
    match operation {
        "create" => '+',
        "adopt" => '*',
        "update" => '~',
        "replace" => '±',
        "delete" => '-',
        "retain" => '=',
        "note" => '·',
        _ => '?',
    }
}

/// Returns the character at the beginning of the line of a property or an output.
fn sign_of_change(entry: &Value) -> char {
    match (entry.get("before"), entry.get("after")) {
        (None, _) => '+',
        (_, None) => '-',
        _ => '~',
    }
}

/// What is said about a run as a whole.
#[derive(Clone, Copy, Debug, Default)]
pub struct Remarks<'a> {
    pub notices: &'a [String],
    /// Those that the plan of a stack has are not repeated.
    pub warnings: &'a [String],
    /// The number of reasons for which a deploy would be refused. The warnings name them.
    pub refusals: usize,
    pub plan_id: Option<&'a str>,
    /// Whether to show all properties of new resources, and the names that CDK gives to its exports.
    pub verbose: bool,
}

impl Remarks<'_> {
    /// Returns the warnings that are not in the plan of a stack.
    pub(super) fn of_run<'p>(&'p self, plans: &'p [Value]) -> impl Iterator<Item = &'p String> {
        let of_stacks = || plans.iter().flat_map(|plan| items(&plan["warnings"]));
        self.warnings.iter().filter(move |warning| of_stacks().all(|shown| shown != *warning))
    }

    /// Returns the warnings that say why a deploy would be refused.
    pub(super) fn reasons<'p>(&'p self, plans: &'p [Value]) -> impl Iterator<Item = &'p str> {
        let of_stacks = plans.iter().flat_map(|plan| items(&plan["warnings"])).map(word);
        of_stacks.chain(self.of_run(plans).map(String::as_str)).filter_map(|it| it.strip_prefix(REFUSED))
    }
}

/// How a warning begins that says why a deploy would be refused.
pub const REFUSED: &str = "a deploy would be refused: ";

/// Writes the plans of a run, in their order. `plans` are their documents.
pub fn text(plans: &[Value]) -> String {
    report(plans, Remarks::default())
}

/// Writes only the permissions that the plans widen.
pub fn security(plans: &[Value]) -> String {
    let mut out = String::new();
    for plan in plans.iter().filter(|plan| !items(&plan["rights"]).is_empty()) {
        wrapped(&mut out, 0, &format!("{} widens permissions:", title(plan, plans)));
        let mut resource = "";
        for right in items(&plan["rights"]) {
            if name_of(right) != resource {
                resource = name_of(right);
                wrapped(&mut out, 2, resource);
            }
            wrapped(&mut out, 4, &right::in_words(right));
        }
        out.push('\n');
    }
    if out.is_empty() { "No permissions are widened.\n".to_owned() } else { out }
}

/// Writes the plans of a run, and the remarks and the summary below them.
pub fn report(plans: &[Value], remarks: Remarks<'_>) -> String {
    let mut out = String::new();
    for plan in plans {
        wrapped(&mut out, 0, &format!("{}: {}", title(plan, plans), totals(std::slice::from_ref(plan))));
        out.extend([details(plan, remarks.verbose).as_str(), "\n"]);
    }
    if plans.iter().map(|plan| items(&plan["rights"]).len()).sum::<usize>() > PERMISSIONS {
        out.push_str(&security(plans));
    }
    for notice in remarks.notices {
        wrapped(&mut out, 0, &format!("Note: {notice}"));
    }
    for warning in remarks.of_run(plans) {
        wrapped(&mut out, 0, &format!("! {warning}"));
    }
    let rows = summary(plans);
    if !rows.is_empty() {
        out.push_str(if out.ends_with("\n\n") { "Summary\n" } else { "\nSummary\n" });
        for row in &rows {
            let mut label = row.label;
            for line in &row.lines {
                let start = format!(
                    "{} {:13}",
                    if row.is_warning { "  !" } else { "   " },
                    std::mem::take(&mut label)
                );
                hanging(&mut out, &start, start.len() + 2, line);
            }
        }
        out.push('\n');
    }
    if remarks.refusals > 0 {
        wrapped(
            &mut out,
            0,
            &format!("A deploy would be refused for {}.", several(remarks.refusals, "reason")),
        );
    } else if let Some(id) = remarks.plan_id.filter(|_| !rows.is_empty()) {
        out.extend(["Deploy it: cdkdctl deploy --plan ", id, "\n"]);
    }
    wrapped(&mut out, 0, &headline(plans));
    out
}

/// Says how many stacks change.
pub(super) fn headline(plans: &[Value]) -> String {
    match (plans.iter().filter(|plan| plan["changes"] == true).count(), plans.len()) {
        (0, 0) => "No stack is planned.".to_owned(),
        (0, 1) => "Nothing to change.".to_owned(),
        (0, all) => format!("Nothing to change in {all} stacks."),
        (1, 1) => "1 stack changes.".to_owned(),
        (changed, all) => format!("{changed} of {all} stacks change."),
    }
}

/// Writes all that the plan of a stack changes.
pub(super) fn details(plan: &Value, verbose: bool) -> String {
    let out = &mut String::new();
    let (resources, mut nested) = (items(&plan["resources"]), "");
    for resource in resources {
        let path = word(&resource["nested"]);
        if path != nested {
            nested = path;
            let stack = resources.iter().find(|it| it["id"] == path).map_or(path, name_of);
            wrapped(
                out,
                2,
                &if path.is_empty() {
                    "in the stack itself".to_owned()
                } else {
                    format!("in nested stack {stack}")
                },
            );
        }
        one(out, resource, if path.is_empty() { 2 } else { 4 }, verbose);
    }
    for moved in moves_in_words(plan) {
        wrapped(out, 2, &moved);
    }
    section(out, "settings", items(&plan["settings"]).iter(), |out, entry| {
        value(out, 4, sign_of_change(entry), word(&entry["path"]), entry);
    });
    let outputs = items(&plan["outputs"]).iter().filter(|it| verbose || !repeats_export(it));
    section(out, "outputs", outputs, |out, entry| match automatic_export_in_words(entry) {
        Some(words) if !verbose => wrapped(out, 4, &words),
        _ => value(out, 4, sign_of_change(entry), word(&entry["name"]), entry),
    });
    section(out, "exports", items(&plan["exports"]).iter(), |out, entry| {
        match automatic_export_in_words(entry) {
            Some(words) if !verbose => wrapped(out, 4, &words),
            _ => export(out, entry, resources),
        }
    });
    if let Some(assets) = plan["assets"].as_u64().filter(|assets| *assets > 0 && plan["changes"] == true) {
        let noun = if assets == 1 { "asset" } else { "assets" };
        wrapped(out, 2, &format!("{assets} {noun} to publish, unless already published"));
    }
    for warning in warnings(plan) {
        wrapped(out, 2, &format!("! {warning}"));
    }
    std::mem::take(out)
}

/// Returns the warnings about a stack.
pub(super) fn warnings(plan: &Value) -> impl Iterator<Item = String> {
    let stage = plan["unnamedStage"].as_str().filter(|_| plan["changes"] == true);
    let stage = stage.map(|stage| format!("it is in the stage {stage}, which was not named"));
    let follows = (plan["follows"] == true)
        .then(|| "it is redeployed with its last template to update its imports".to_owned());
    stage.into_iter().chain(follows).chain(items(&plan["warnings"]).iter().map(|it| word(it).to_owned()))
}

fn export(out: &mut String, entry: &Value, resources: &[Value]) {
    let change = match word(&entry["change"]) {
        "add" => '+',
        "change" => '~',
        _ => '-',
    };
    value(out, 4, change, word(&entry["name"]), entry);
    if let Some(id) = entry["because"].as_str() {
        let name = resources.iter().find(|it| it["id"] == id).map_or(id, name_of);
        wrapped(out, 8, &format!("its value refers to {name}, which is deleted or replaced"));
    }
    let consumers: Vec<&str> = items(&entry["consumers"]).iter().map(word).collect();
    if !consumers.is_empty() {
        wrapped(out, 8, &format!("imported by {}", listed(&consumers)));
    }
}

fn one(out: &mut String, resource: &Value, indent: usize, verbose: bool) {
    let (operation, id) = (word(&resource["operation"]), word(&resource["id"]));
    let name = resource["path"].as_str().or_else(|| id.rsplit('~').next()).unwrap_or(id);
    let mut head = vec![format!("{} {name}", sign(operation)), word(&resource["type"]).to_owned()];
    head.extend((verbose && resource.get("path").is_some()).then(|| id.to_owned()));
    let because: Vec<&str> = items(&resource["because"]).iter().map(word).collect();
    match operation {
        "replace" => head.push(format!("new, because of {}", listed(&because))),
        "retain" => head.push("removed from the state, kept in AWS".to_owned()),
        "note" => head.push("only the record changes".to_owned()),
        "check" => head.push("may change if its dependencies do".to_owned()),
        _ => {}
    }
    head.extend((resource["repoints"] == true).then(|| "only its assets moved".to_owned()));
    wrapped(out, indent, &head.join("  "));
    let indent = indent + 4;
    if let Some(risk) = super::risk(resource) {
        wrapped(out, indent, &format!("! {risk}"));
    }
    for statement in items(&resource["statements"]) {
        wrapped(out, indent, &right::statement_in_words(statement));
    }
    let properties = other_properties(resource);
    if operation != "create" || verbose {
        for property in items(&resource["policies"]).iter().chain(properties) {
            value(out, indent, sign_of_change(property), word(&property["path"]), property);
        }
        return;
    }
    for property in properties.iter().take(SHOWN) {
        let line = format!("{:indent$}+ {}: {}", "", word(&property["path"]), written(&property["after"]));
        out.extend([&clipped(&one_line(&line), WIDTH), "\n"]);
    }
    if properties.len() > SHOWN {
        wrapped(out, indent, &format!("and {} more", properties.len() - SHOWN));
    }
}

/// Writes `sign name: before → after`, on one line if it fits.
fn value(out: &mut String, indent: usize, sign: char, name: &str, entry: &Value) {
    let values: Vec<String> = match (entry.get("before").map(written), entry.get("after").map(written)) {
        (Some(before), Some(after)) if before == after => vec![format!("{after} (another secret)")],
        (Some(before), Some(after)) if indent + 4 + width(&before).max(width(&after)) > WIDTH => {
            shortened(&before, &after).into()
        }
        (before, after) => before.into_iter().chain(after).collect(),
    };
    let joined = format!("{sign} {name}: {}", values.join(" → "));
    if indent + width(&joined) <= WIDTH {
        return wrapped(out, indent, &joined);
    }
    wrapped(out, indent, &format!("{sign} {name}:"));
    for (mark, value) in ["  ", "→ "].iter().zip(values) {
        hanging(out, &format!("{:indent$}  {mark}", ""), indent + 4, &value);
    }
}

fn section<'p>(
    out: &mut String,
    title: &str,
    entries: impl Iterator<Item = &'p Value>,
    show: impl Fn(&mut String, &Value),
) {
    for (number, entry) in entries.enumerate() {
        if number == 0 {
            wrapped(out, 2, title);
        }
        show(out, entry);
    }
}

fn width(text: &str) -> usize {
    text.chars().count()
}

/// Writes a text and breaks it between words. All lines but the first are indented by two more columns.
fn wrapped(out: &mut String, indent: usize, text: &str) {
    hanging(out, &" ".repeat(indent), indent + 2, text);
}

/// Writes all of a text after `start`, with further lines at `indent`. A long word, such as an ARN, is broken over lines.
fn hanging(out: &mut String, start: &str, indent: usize, text: &str) {
    let indent = " ".repeat(indent);
    let options = between_words(WIDTH).break_words(true).initial_indent(start).subsequent_indent(&indent);
    out.extend([textwrap::fill(&one_line(text), options).as_str(), "\n"]);
}

#[cfg(test)]
mod tests;
