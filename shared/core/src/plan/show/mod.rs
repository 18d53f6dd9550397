//! Shows a plan to people: as a document, and as text that is made from this document alone.
//!
//! Both contain stored forms, so a secret is its dynamic reference or a mask. They contain no time and no
//! execution, so equal plans give equal bytes.

pub mod approval;
mod markdown;
mod names;
mod page;
mod right;
mod summary;
mod text;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use indexmap::IndexSet;
pub use markdown::{failure_as_markdown, markdown};
pub use names::{KnownResources, name_imports};
pub use page::page;
use serde::Serialize;
use serde_json::{Map, Value, json};
pub use text::{REFUSED, Remarks, report, security, text};

use super::losses::loses_data;
use super::{Operation, Phase, Plan, Step, rights};
use crate::schema::{is_custom, same};
use crate::state::ResourceState;
use crate::state::tree::parts;
use crate::template::account_readers::READ_BY_OTHERS;
use crate::value::MASK;

/// How many names are listed before the rest is only counted.
const NAMED: usize = 10;

/// An output or an export, before and after the deploy.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Published {
    /// For an output of a nested stack, the path of the stack comes first.
    pub name: String,
    pub before: Option<Value>,
    /// Unknown parts are replaced by their reason in parentheses.
    pub after: Option<Value>,
}

/// An export before and after the deploy, with the stacks that import it.
#[derive(Clone, Debug, PartialEq)]
pub struct Exported {
    pub published: Published,
    /// Why the export is withdrawn although the template still has it: its value names the resource with this
    /// logical id, which is replaced or deleted.
    pub names: Option<String>,
    /// The stacks that import it, each as `Stack (region)`.
    pub consumers: Vec<String>,
}

/// What is shown beside the steps of a plan.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Around {
    pub account: Option<String>,
    /// The settings of the stack that change.
    pub settings: Vec<Difference>,
    /// The deletion and replacement policies that change, by the ids of their resources.
    pub policies: BTreeMap<String, Vec<Difference>>,
    pub outputs: Vec<Published>,
    pub exports: Vec<Exported>,
    /// The stacks of the run that will import an export, by its name.
    pub importers: BTreeMap<String, Vec<String>>,
    /// The number of assets that a deploy publishes, or finds published.
    pub assets: usize,
    /// The construct paths by the ids of the resources.
    pub paths: BTreeMap<String, String>,
    /// The names of the resources that the stacks of the run have on record.
    pub known: Rc<KnownResources>,
    /// By id, the properties of the resources that use values which may change during the deploy, with these values as unknown.
    pub at_worst: BTreeMap<String, Value>,
    /// The physical ids of the resources on record that deny something.
    pub denying: BTreeSet<String>,
    /// The moves into and out of the stack, each as `{from, to, type, physicalId}`.
    pub moves: Vec<Value>,
    /// The moves that would keep resources which the stack loses without them.
    pub offered: Vec<Value>,
    /// The resources that the stack loses although equal ones appear, each as `{from, to, type}` with lists of places.
    pub ambiguous: Vec<Value>,
    /// The stage of the stack, if the input names nothing in it.
    pub unnamed_stage: Option<String>,
    /// Whether the stack is in the run only because it imports from others of it.
    pub follows: bool,
}

/// A difference between two sets of properties.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Difference {
    path: String,
    before: Option<Value>,
    after: Option<Value>,
}

/// Creates the document, which `docs/run-documents.md` describes. Fields without a value are left out. `changes` says whether a
/// deploy would change anything, as far as is known.
pub fn document(plan: &Plan, around: &Around) -> Value {
    // That a record changes goes without saying for a resource that moves.
    let is_implied = |step: &Step| {
        let keeps_policies = around.policies.get(&step.logical_id).is_none_or(Vec::is_empty);
        step.lets_go() || step.operation == Operation::Note && plan.moved.contains(&step.id) && keeps_policies
    };
    let steps = plan.steps().filter(|step| around.moves.is_empty() || !is_implied(step));
    let resources: Vec<Value> = steps.map(|step| resource(step, around)).collect();
    let changed = |it: &Published| !is_same(it.before.as_ref(), it.after.as_ref());
    let outputs: Vec<Value> = around.outputs.iter().filter(|it| changed(it)).map(|it| json!(it)).collect();
    let exports: Vec<Value> = around
        .exports
        .iter()
        .filter(|it| changed(&it.published) || it.names.is_some())
        .map(|it| {
            let mut entry = json!(it.published);
            let change = match (&it.published.before, &it.published.after) {
                (None, _) => "add",
                (Some(_), Some(_)) if it.names.is_none() => "change",
                (Some(_), _) => "withdraw",
            };
            entry["change"] = json!(change);
            if let Some(names) = &it.names {
                entry["because"] = json!(names);
            }
            entry["consumers"] = json!(it.consumers);
            if let Some(importers) = around.importers.get(&it.published.name) {
                entry["importers"] = json!(importers);
            }
            entry
        })
        .collect();
    // A resource that is only checked may well stay as it is. If it may widen permissions, somebody has to approve that.
    let rights = rights::widened(plan, &around.denying, &around.at_worst);
    let steps = plan.steps().any(|step| step.operation != Operation::Check) || !rights.is_empty();
    let mut document = json!({
        "stack": plan.key.stack.as_str(),
        "region": plan.key.region.as_str(),
        "changes": steps || !around.settings.is_empty() || !around.moves.is_empty() || !outputs.is_empty() || !exports.is_empty(),
        "resources": resources,
        "unchanged": plan.unchanged_in_place(),
        "outputs": outputs,
        "exports": exports,
        "assets": around.assets,
        "warnings": plan.warnings,
        "rights": rights,
    });
    for (field, entries) in
        [("moves", &around.moves), ("offeredMoves", &around.offered), ("ambiguousMoves", &around.ambiguous)]
    {
        if !entries.is_empty() {
            document[field] = json!(entries);
        }
    }
    if !around.settings.is_empty() {
        document["settings"] = json!(around.settings);
    }
    if let Some(account) = &around.account {
        document["account"] = json!(account);
    }
    if let Some(stage) = &around.unnamed_stage {
        document["unnamedStage"] = json!(stage);
    }
    if around.follows {
        document["follows"] = json!(true);
    }
    names::add(&mut document, around);
    document
}

fn resource(step: &Step, around: &Around) -> Value {
    let mut entry = Map::new();
    entry.insert("id".into(), json!(step.logical_id));

    let (path, _) = parts(&step.logical_id);
    if !path.is_empty() {
        entry.insert("nested".into(), json!(path));
    }
    entry.insert("type".into(), json!(step.type_name));
    entry.insert("operation".into(), json!(step.operation.name()));
    entry.extend(step.identifier.as_ref().map(|it| ("identifier".to_owned(), json!(it))));
    if step.operation == Operation::Replace {
        entry.insert("because".into(), json!(step.why));
        // By default a replacement deletes the old resource, so the policy is shown.
        entry.extend(step.policy.as_ref().map(|it| ("policy".to_owned(), json!(it))));
    }
    if step.may_replace {
        entry.insert("mayReplace".into(), json!(true));
        entry.extend(step.policy.as_ref().map(|it| ("policy".to_owned(), json!(it))));
    }
    if loses_data(step) {
        entry.insert("losesData".into(), json!(true));
    }
    if step.repoints {
        entry.insert("repoints".into(), json!(true));
    }
    let nothing = Value::Object(Map::new());
    let differences = match step.operation {
        Operation::Create => differences(&nothing, &step.desired),
        Operation::Update | Operation::Replace => {
            let before = step.before.as_ref().map_or(&nothing, ResourceState::properties);
            let mut found = differences(before, &step.desired);
            let statements = rights::changed_statements(before, &step.desired);
            entry.extend((!statements.is_empty()).then(|| ("statements".to_owned(), statements.into())));
            // If a secret now comes from another resource, its stored form is still the same. Only `why`
            // names the property.
            for name in &step.why {
                let masked = step.desired.get(name).filter(|value| value.to_string().contains(MASK));
                if masked.is_some() && !found.iter().any(|it| it.path.starts_with(name.as_str())) {
                    let value = masked.cloned();
                    found.push(Difference { path: name.clone(), before: value.clone(), after: value });
                }
            }
            found
        }
        _ => Vec::new(),
    };
    if !differences.is_empty() {
        entry.insert("properties".into(), json!(differences));
    }
    let policies =
        around.policies.get(&step.logical_id).filter(|it| !it.is_empty() && step.phase == Phase::Apply);
    entry.extend(policies.map(|it| ("policies".to_owned(), json!(it))));
    Value::Object(entry)
}

/// Returns the warning for a resource of the document that may be replaced, or whose data is deleted.
fn risk(resource: &Value) -> Option<&'static str> {
    Some(match (resource["mayReplace"] == true, resource["policy"].as_str()) {
        (true, Some("Retain" | "RetainExceptOnCreate")) => "may be replaced, the old one would stay in AWS",
        (true, Some("Snapshot")) => "may be replaced, data would be left only in a snapshot",
        (true, _) if resource["losesData"] != true => "may be replaced",
        (true, _) => "may be replaced, data would be lost",
        (false, _) if resource["losesData"] != true => return None,
        (false, Some("Snapshot")) => "its data is left only in a snapshot",
        (false, _) if is_custom(word(&resource["type"])) => "it deletes the data of another resource",
        (false, _) => "its data is lost",
    })
}

/// Returns the properties of a resource of the document, without those that its `statements` show better.
fn other_properties(resource: &Value) -> Vec<&Value> {
    let is_policy = |entry: &Value| {
        let mut path = word(&entry["path"]).split('.');
        let property = path.next().unwrap_or_default();
        let is_json = word(&entry["after"]).contains("\"Statement\"");
        (is_json || path.any(|name| name == "Statement"))
            && items(&resource["statements"]).iter().any(|it| it["property"] == property)
    };
    items(&resource["properties"]).iter().filter(|entry| !is_policy(entry)).collect()
}

/// Describes the moves in the document of a plan: those that a deploy makes, and those that it does not.
fn moves_in_words(plan: &Value) -> Vec<String> {
    let places = |all: &Value| items(all).iter().map(place).collect::<Vec<_>>().join(", ");
    let made = items(&plan["moves"])
        .iter()
        .map(|it| format!("> {} moves to {}  {}", place(&it["from"]), place(&it["to"]), word(&it["type"])));
    let offered = items(&plan["offeredMoves"]).iter().map(|it| {
        format!(
            "! {} is equal to {}: `--moves auto` keeps the resource",
            place(&it["from"]),
            place(&it["to"])
        )
    });
    let ambiguous = items(&plan["ambiguousMoves"]).iter().map(|it| {
        format!(
            "! which of {} becomes which of {} is ambiguous: specify it with `--moves FILE`",
            places(&it["from"]),
            places(&it["to"])
        )
    });
    made.chain(offered).chain(ambiguous).collect()
}

/// Names one end of a move by its construct path, or else by its stack and its logical id.
fn place(end: &Value) -> String {
    end["path"]
        .as_str()
        .map_or_else(|| format!("{}.{}", word(&end["stack"]), word(&end["logicalId"])), str::to_owned)
}

/// Names the stack of a plan with its region, and with its account if the plans of the run are of several.
fn title(plan: &Value, all: &[Value]) -> String {
    let is_mixed = all.iter().any(|other| other["account"] != plan["account"]);
    let account =
        plan["account"].as_str().filter(|_| is_mixed).map(|it| format!("{it}, ")).unwrap_or_default();
    format!("{} ({account}{})", word(&plan["stack"]), word(&plan["region"]))
}

/// Says who uses an export that CDK has made, and what becomes of it. Returns `None` for other exports.
fn automatic_export_in_words(entry: &Value) -> Option<String> {
    let holds = entry["holds"].as_str()?;
    let users = items(&entry["importers"]).iter().chain(items(&entry["consumers"]));
    let users: IndexSet<&str> = users.filter_map(|user| word(user).split(' ').next()).collect();
    let users = Vec::from_iter(users);
    let used = match users.len() {
        0 => format!("other stacks can use {holds}"),
        1 => format!("{} uses {holds}", listed(&users)),
        _ => format!("{} use {holds}", listed(&users)),
    };
    Some(match (entry.get("before"), entry.get("after")) {
        (None, _) => format!("+ {used}"),
        (_, Some(_)) if entry.get("because").is_some() => format!("~ {used}, which is replaced"),
        (_, Some(after)) if word(after).contains("(known after `") => format!("~ {used}, which changes"),
        (_, Some(after)) if word(after).contains('(') => format!("~ {used}, which may change"),
        (_, Some(after)) => format!("~ {used}, which becomes {after}"),
        (_, None) if users.is_empty() => format!("- {holds} is no longer exported"),
        (_, None) => format!("- {holds} is no longer exported, and is imported by {} so far", listed(&users)),
    })
}

/// Whether an output only repeats an export that CDK has made.
fn repeats_export(output: &Value) -> bool {
    output.get("holds").is_some() && !word(&output["name"]).contains(READ_BY_OTHERS)
}

/// Returns the construct path of a resource of the document, or else its id.
fn name_of(resource: &Value) -> &str {
    word(resource.get("path").unwrap_or(&resource["id"]))
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn word(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn listed(names: &[&str]) -> String {
    let (shown, more) = names.split_at(names.len().min(NAMED));
    let rest = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
    format!("{}{rest}", shown.join(", "))
}

fn is_same(before: Option<&Value>, after: Option<&Value>) -> bool {
    match (before, after) {
        (Some(before), Some(after)) => same(before, after),
        (None, None) => true,
        _ => false,
    }
}

/// Returns the differences leaf by leaf, in the order of `after`. What is removed comes last. Lists of equal
/// length are compared element by element, and others as a whole.
pub fn differences(before: &Value, after: &Value) -> Vec<Difference> {
    let mut found = Vec::new();
    compare(Some(before), Some(after), "", &mut found);
    found
}

fn compare(before: Option<&Value>, after: Option<&Value>, at: &str, found: &mut Vec<Difference>) {
    if is_same(before, after) {
        return;
    }
    let below = |segment: &str| if at.is_empty() { segment.to_owned() } else { format!("{at}.{segment}") };
    match (before, after) {
        (Some(Value::Object(before)), Some(Value::Object(after))) => {
            for (key, value) in after {
                compare(before.get(key), Some(value), &below(key), found);
            }
            for (key, value) in before.iter().filter(|(key, _)| !after.contains_key(*key)) {
                compare(Some(value), None, &below(key), found);
            }
        }
        (Some(Value::Array(before)), Some(Value::Array(after))) if before.len() == after.len() => {
            for (index, (before, after)) in before.iter().zip(after).enumerate() {
                compare(Some(before), Some(after), &below(&index.to_string()), found);
            }
        }
        _ => found.push(Difference { path: at.to_owned(), before: before.cloned(), after: after.cloned() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_told_leaf_by_leaf() {
        let told = |before: Value, after: Value| -> Vec<String> {
            let text = |value: Option<Value>| value.map_or("-".to_owned(), |value| value.to_string());
            let one = |it: Difference| format!("{} {} {}", it.path, text(it.before), text(it.after));
            differences(&before, &after).into_iter().map(one).collect()
        };
        assert_eq!(
            told(
                json!({"A": 1, "B": {"C": "x", "D": [1, 2], "E": [1]}, "Gone": {"X": 1}, "N": 30}),
                json!({"B": {"C": "y", "D": [1, 3], "E": [1, 2]}, "New": {"Y": null}, "A": 1, "N": "30"}),
            ),
            [r#"B.C "x" "y""#, "B.D.1 2 3", "B.E [1] [1,2]", r#"New - {"Y":null}"#, r#"Gone {"X":1} -"#,]
        );
        assert_eq!(told(json!({}), json!({})), [""; 0]);
    }
}
