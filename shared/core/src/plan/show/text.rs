//! Writes a plan as text that is readable at a glance, without colour and in 80 columns.

use std::fmt::Write as _;

use serde_json::Value;

use super::{items, listed, moves_in_words, name_of, other_properties, right, word};
use crate::text::several;

/// The width of a terminal in columns.
const WIDTH: usize = 80;
/// How many properties of a new resource are shown. The document has all of them.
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

/// The words with which a summary counts each operation.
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

/// What is said about a run as a whole.
#[derive(Clone, Copy, Debug, Default)]
pub struct Remarks<'a> {
    pub notices: &'a [String],
    /// Those that the plan of a stack has are not repeated.
    pub warnings: &'a [String],
    /// The number of reasons for which a deploy would be refused. The warnings name them.
    pub refusals: usize,
    pub plan_id: Option<&'a str>,
}

/// Writes the plans of a run, in their order. `plans` are their documents.
pub fn text(plans: &[Value]) -> String {
    report(plans, Remarks::default())
}

/// Writes only the rights that the plans widen.
pub fn security(plans: &[Value]) -> String {
    let mut out = String::new();
    for plan in plans {
        rights(&mut out, plan);
    }
    if out.is_empty() { "No permissions are widened.\n".to_owned() } else { out }
}

/// Writes the plans of a run, and the remarks below them.
pub fn report(plans: &[Value], remarks: Remarks<'_>) -> String {
    let mut out = String::new();
    for plan in plans {
        rights(&mut out, plan);
    }
    for plan in plans {
        stack(&mut out, plan);
        out.push('\n');
    }
    let changed = plans.iter().filter(|plan| plan["changes"] == true).count();
    for notice in remarks.notices {
        whole(&mut out, 0, &format!("Note: {notice}"));
    }
    let is_shown = |warning: &String| {
        plans.iter().flat_map(|plan| items(&plan["warnings"])).any(|shown| shown == warning)
    };
    for warning in remarks.warnings.iter().filter(|warning| !is_shown(warning)) {
        whole(&mut out, 0, &format!("! {warning}"));
    }
    if remarks.refusals > 0 {
        line(&mut out, 0, &format!("A deploy would be refused for {}.", several(remarks.refusals, "reason")));
    } else if let Some(id) = remarks.plan_id.filter(|_| changed > 0) {
        out.extend(["Deploy it: cdkdctl deploy --plan ", id, "\n"]);
    }
    let summary = match (changed, plans.len()) {
        (0, 0) => "No stack is planned.".to_owned(),
        (0, 1) => "Nothing to change.".to_owned(),
        (0, all) => format!("Nothing to change in {all} stacks."),
        (1, 1) => "1 stack changes.".to_owned(),
        (changed, all) => format!("{changed} of {all} stacks change."),
    };
    line(&mut out, 0, &summary);
    out
}

/// Writes the rights that a plan widens. They stand first and are never cut, because people have to approve them.
fn rights(out: &mut String, plan: &Value) {
    let rights = items(&plan["rights"]);
    if rights.is_empty() {
        return;
    }
    wrapped(out, 0, &format!("{} widens permissions:", title(plan)));
    let mut resource = "";
    for right in rights {
        let id = word(&right["id"]);
        if id != resource {
            resource = id;
            let described = items(&plan["resources"]).iter().find(|it| it["id"] == id);
            wrapped(out, 2, described.map_or(id, name_of));
        }
        whole(out, 4, &right::in_words(right));
    }
    out.push('\n');
}

/// Names the stack of a plan with its region, and with its account if the plans are of several.
pub(super) fn title(plan: &Value) -> String {
    let account = plan["account"].as_str().map(|account| format!("{account}, ")).unwrap_or_default();
    format!("{} ({account}{})", word(&plan["stack"]), word(&plan["region"]))
}

fn stack(out: &mut String, plan: &Value) {
    wrapped(out, 0, &format!("{}: {}", title(plan), counts(plan)));
    let resources = items(&plan["resources"]);
    let mut nested = "";
    for resource in resources {
        let path = word(&resource["nested"]);
        if path != nested {
            nested = path;
            let heading =
                if path.is_empty() { "in the stack itself" } else { &format!("in nested stack {path}") };
            line(out, 2, heading);
        }
        one(out, resource, if path.is_empty() { 2 } else { 4 });
    }
    for moved in moves_in_words(plan) {
        wrapped(out, 2, &moved);
    }
    section(out, "outputs", items(&plan["outputs"]), |out, entry| {
        value(out, 4, sign_of_change(entry), word(&entry["name"]), entry);
    });
    section(out, "exports", items(&plan["exports"]), |out, entry| {
        let change = match word(&entry["change"]) {
            "add" => '+',
            "change" => '~',
            _ => '-',
        };
        value(out, 4, change, word(&entry["name"]), entry);
        if let Some(because) = entry["because"].as_str() {
            wrapped(out, 8, &format!("its value refers to {because}, which is deleted or replaced"));
        }
        let consumers: Vec<&str> = items(&entry["consumers"]).iter().map(word).collect();
        if !consumers.is_empty() {
            wrapped(out, 8, &format!("imported by {}", listed(&consumers)));
        }
    });
    if let Some(assets) = plan["assets"].as_u64().filter(|assets| *assets > 0) {
        let noun = if assets == 1 { "asset" } else { "assets" };
        line(out, 2, &format!("{assets} {noun} to publish, unless already published"));
    }
    if let Some(stage) = plan["unnamedStage"].as_str().filter(|_| plan["changes"] == true) {
        wrapped(out, 2, &format!("! it is in the stage {stage}, which was not named"));
    }
    if plan["follows"] == true {
        wrapped(out, 2, "! it is redeployed with its last template to update its imports");
    }
    for warning in items(&plan["warnings"]) {
        wrapped(out, 2, &format!("! {}", word(warning)));
    }
}

fn counts(plan: &Value) -> String {
    let resources = items(&plan["resources"]);
    let mut phrases: Vec<String> = COUNTED
        .iter()
        .filter_map(|(operation, words)| {
            let count = resources.iter().filter(|it| it["operation"] == *operation).count();
            (count > 0).then(|| format!("{count} {words}"))
        })
        .collect();
    let moves = items(&plan["moves"]).len();
    phrases.extend((moves > 0).then(|| format!("{moves} to move")));
    let unchanged = plan["unchanged"].as_u64().unwrap_or(0);
    if phrases.is_empty() && plan["changes"] != true {
        return "nothing to change".to_owned();
    }
    if unchanged > 0 {
        phrases.push(format!("{unchanged} unchanged"));
    }
    if phrases.is_empty() { "only its outputs or exports change".to_owned() } else { phrases.join(", ") }
}

fn one(out: &mut String, resource: &Value, indent: usize) {
    let operation = word(&resource["operation"]);
    let id = word(&resource["id"]);
    let id = id.rsplit('~').next().unwrap_or(id);
    let mut head = format!("{} {id}  {}", sign(operation), word(&resource["type"]));
    if let Some(path) = resource["path"].as_str() {
        let _ = write!(head, "  {path}");
    }
    match operation {
        "replace" => {
            let because: Vec<&str> = items(&resource["because"]).iter().map(word).collect();
            let _ = write!(head, "  new, because of {}", listed(&because));
        }
        "retain" => head.push_str("  removed from the state, kept in AWS"),
        "note" => head.push_str("  only the record changes"),
        "check" => head.push_str("  may change if its dependencies do"),
        _ => {}
    }
    if resource["repoints"] == true {
        head.push_str("  only its assets moved");
    }
    wrapped(out, indent, &head);
    if let Some(risk) = super::risk(resource) {
        wrapped(out, indent + 4, &format!("! {risk}"));
    }
    for statement in items(&resource["statements"]) {
        whole(out, indent + 4, &right::statement_in_words(statement));
    }
    let properties = other_properties(resource);
    let most = if operation == "create" { SHOWN } else { usize::MAX };
    for property in properties.iter().take(most) {
        value(out, indent + 4, sign_of_change(property), word(&property["path"]), property);
    }
    if properties.len() > most {
        line(out, indent + 4, &format!("and {} more", properties.len() - most));
    }
}

/// Writes `sign name: before → after`, on one line if it fits.
fn value(out: &mut String, indent: usize, sign: char, name: &str, entry: &Value) {
    let shown = |field: &str| entry.get(field).map(written);
    let values: Vec<String> = match (shown("before"), shown("after")) {
        (Some(before), Some(after)) if before == after => vec![format!("{after} (another secret)")],
        (before, after) => before.into_iter().chain(after).collect(),
    };
    let joined = format!("{sign} {name}: {}", values.join(" → "));
    if indent + width(&joined) <= WIDTH {
        return line(out, indent, &joined);
    }
    line(out, indent, &format!("{sign} {name}:"));
    let marks: &[&str] = if values.len() == 2 { &["  ", "→ "] } else { &["  "] };
    // Long values would look the same if they were cut before their first difference.
    let room = WIDTH.saturating_sub(indent + 4);
    let equal = match values.as_slice() {
        [before, after] if width(before).max(width(after)) > room => {
            before.chars().zip(after.chars()).take_while(|(a, b)| a == b).count()
        }
        _ => 0,
    };
    let (skipped, dots) = if equal > room / 2 { (equal - room / 4, "…") } else { (0, "") };
    for (mark, value) in marks.iter().zip(values) {
        line(out, indent + 2, &format!("{mark}{dots}{}", value.chars().skip(skipped).collect::<String>()));
    }
}

/// Writes a value as people read it. The reason of an unknown value has no quotes.
fn written(value: &Value) -> String {
    match value {
        Value::String(text) if text.starts_with('(') && text.ends_with(')') => text.clone(),
        other => other.to_string(),
    }
}

fn section(out: &mut String, title: &str, entries: &[Value], show: impl Fn(&mut String, &Value)) {
    if !entries.is_empty() {
        line(out, 2, title);
        for entry in entries {
            show(out, entry);
        }
    }
}

fn width(text: &str) -> usize {
    text.chars().count()
}

/// Writes one line, and cuts off what does not fit.
fn line(out: &mut String, indent: usize, text: &str) {
    let indent = indent.min(WIDTH / 2);
    let room = WIDTH - indent;
    out.extend(std::iter::repeat_n(' ', indent));
    // A value may contain line breaks, but this has to stay one line.
    let clean = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    if width(text) <= room {
        out.extend(clean);
    } else {
        out.extend(clean.take(room - 1));
        out.push('…');
    }
    out.push('\n');
}

/// Writes a text of which nothing may be left out. A long word, such as an ARN, is broken over lines.
fn whole(out: &mut String, indent: usize, text: &str) {
    let words = text.split(' ').flat_map(|word| {
        let letters: Vec<char> = word.chars().collect();
        letters.chunks(WIDTH - indent - 2).map(|part| part.iter().collect::<String>()).collect::<Vec<_>>()
    });
    wrapped(out, indent, &words.collect::<Vec<_>>().join(" "));
}

/// Writes a text and breaks it between words. All lines but the first are indented by two more columns.
fn wrapped(out: &mut String, indent: usize, text: &str) {
    let mut current = String::new();
    let mut at = indent;
    for word in text.split(' ') {
        if !current.is_empty() && at + width(&current) + 1 + width(word) > WIDTH {
            line(out, at, current.trim_end());
            current.clear();
            at = indent + 2;
        }
        if !current.is_empty() {
            current.push(' ');
        }
        current.push_str(word);
    }
    line(out, at, current.trim_end());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn plan(more: &Value) -> Value {
        let mut plan = json!({
            "stack": "Web", "region": "eu-west-1", "changes": true, "resources": [], "unchanged": 0, "outputs": [],
            "exports": [], "assets": 0, "warnings": [],
        });
        for (key, value) in more.as_object().unwrap() {
            plan[key] = value.clone();
        }
        plan
    }

    #[test]
    fn only_a_resource_with_data_is_said_to_lose_it() {
        let seed = json!({"id": "Seed", "type": "Custom::Seed", "operation": "update", "mayReplace": true});
        let shown = text(&[plan(&json!({ "resources": [seed] }))]);
        assert!(shown.contains("! may be replaced\n"), "{shown}");
    }

    #[test]
    fn a_plan_is_read_at_a_glance() {
        let arn = "arn:aws:iam::123456789012:role/service-role/a-very-long-name-of-a-role-that-does-not-fit";
        let document = plan(&json!({
            "unchanged": 5,
            "assets": 3,
            "resources": [
                {"id": "Queue", "type": "AWS::SQS::Queue", "operation": "create", "properties": [
                    {"path": "VisibilityTimeout", "after": 30},
                    {"path": "RedrivePolicy", "after": {"deadLetterTargetArn": "(known after `Dead.Arn`)"}},
                ]},
                {"id": "Function", "type": "AWS::Lambda::Function", "operation": "update", "identifier": "f", "properties": [
                    {"path": "Environment.Variables.STAGE", "before": "dev", "after": "prod"},
                    {"path": "Environment.Variables.URL", "before": "u", "after": "(known after `Queue`)"},
                    {"path": "Environment.Variables.PW", "before": "***", "after": "***"},
                    {"path": "Role", "before": arn, "after": format!("{arn}-2")},
                    {"path": "Layers", "before": []},
                ]},
                {"id": "Table", "type": "AWS::DynamoDB::Table", "operation": "replace", "because": ["KeySchema", "TableName"],
                    "policy": "Retain", "properties": [{"path": "TableName", "before": "a", "after": "b"}]},
                {"id": "Layer", "type": "AWS::Lambda::LayerVersion", "operation": "replace", "because": ["Content"], "repoints": true},
                {"id": "Child~Topic", "nested": "Child", "type": "AWS::SNS::Topic", "operation": "delete"},
                {"id": "Child", "type": "AWS::CloudFormation::Stack", "operation": "check"},
                {"id": "Bucket", "type": "AWS::S3::Bucket", "operation": "retain"},
                {"id": "Role", "type": "AWS::IAM::Role", "operation": "note"},
            ],
            "outputs": [
                {"name": "Url", "before": "x", "after": "(known after `Queue`)"}, {"name": "Old", "before": "o"},
                {"name": "Pw", "after": "{{resolve:secretsmanager:db}}"},
            ],
            "exports": [
                {"name": "Net-VpcId", "change": "withdraw", "before": "vpc-1", "consumers": ["Api (eu-west-1)", "Web2 (eu-west-1)"]},
                {"name": "Net-Table", "change": "withdraw", "before": "a", "after": "b", "because": "Table", "consumers": []},
            ],
            "warnings": ["a deploy would be refused: Web (eu-west-1) exports what others import, and the rest of the sentence is long"],
        }));
        assert_eq!(
            text(&[document]),
            "\
Web (eu-west-1): 1 to create, 1 to update, 2 to replace, 1 to delete, 1 to leave
  in AWS, 1 to update in the state only, 1 that may change with others, 5
  unchanged
  + Queue  AWS::SQS::Queue
      + VisibilityTimeout: 30
      + RedrivePolicy: {\"deadLetterTargetArn\":\"(known after `Dead.Arn`)\"}
  ~ Function  AWS::Lambda::Function
      ~ Environment.Variables.STAGE: \"dev\" → \"prod\"
      ~ Environment.Variables.URL: \"u\" → (known after `Queue`)
      ~ Environment.Variables.PW: \"***\" (another secret)
      ~ Role:
          …that-does-not-fit\"
        → …that-does-not-fit-2\"
      - Layers: []
  ± Table  AWS::DynamoDB::Table  new, because of KeySchema, TableName
      ~ TableName: \"a\" → \"b\"
  ± Layer  AWS::Lambda::LayerVersion  new, because of Content  only its assets
    moved
  in nested stack Child
    - Topic  AWS::SNS::Topic
  in the stack itself
  ? Child  AWS::CloudFormation::Stack  may change if its dependencies do
  = Bucket  AWS::S3::Bucket  removed from the state, kept in AWS
  · Role  AWS::IAM::Role  only the record changes
  outputs
    ~ Url: \"x\" → (known after `Queue`)
    - Old: \"o\"
    + Pw: \"{{resolve:secretsmanager:db}}\"
  exports
    - Net-VpcId: \"vpc-1\"
        imported by Api (eu-west-1), Web2 (eu-west-1)
    - Net-Table: \"a\" → \"b\"
        its value refers to Table, which is deleted or replaced
  3 assets to publish, unless already published
  ! a deploy would be refused: Web (eu-west-1) exports what others import, and
    the rest of the sentence is long

1 stack changes.
"
        );
    }

    #[test]
    fn widened_rights_stand_first_and_in_full() {
        let arn = format!("arn:aws:s3:::{}/*", "long-name/".repeat(12));
        let what = json!({ "Principal": "*", "Action": "s3:GetObject", "Resource": arn });
        let document = plan(&json!({ "rights": [{ "id": "Policy", "change": "allow", "what": what }] }));
        let shown = text(&[plan(&json!({})), document]);
        assert!(
            shown.starts_with(
                "Web (eu-west-1) widens permissions:\n  Policy\n    + everybody may s3:GetObject on\n"
            ),
            "{shown}"
        );
        let first = shown.split("\n\n").next().unwrap();
        assert!(first.split_whitespace().collect::<String>().contains(&arn), "{first}");
    }

    #[test]
    fn what_does_not_change_is_one_line() {
        let same = plan(&json!({"changes": false, "unchanged": 7}));
        assert_eq!(
            text(std::slice::from_ref(&same)),
            "Web (eu-west-1): nothing to change\n\nNothing to change.\n"
        );
        let output = plan(&json!({"outputs": [{"name": "A", "after": "x"}], "unchanged": 2}));
        let both = text(&[same.clone(), output]);
        assert!(both.ends_with("    + A: \"x\"\n\n1 of 2 stacks change.\n"), "{both}");
        assert!(text(&[same.clone(), same]).ends_with("Nothing to change in 2 stacks.\n"));
    }

    #[test]
    fn of_a_new_resource_the_first_properties_are_shown() {
        let properties: Vec<Value> = (0..20).map(|n| json!({"path": format!("P{n}"), "after": n})).collect();
        let resource =
            json!({"id": "Q", "type": "AWS::SQS::Queue", "operation": "create", "properties": properties});
        let shown = text(&[plan(&json!({ "resources": [resource] }))]);
        assert!(shown.contains("+ P7: 7\n      and 12 more\n") && !shown.contains("P8"), "{shown}");
    }

    proptest! {
        /// No line is wider than a terminal, whatever a template contains.
        #[test]
        fn no_line_is_too_wide(id in ".{0,120}", path in ".{0,200}", before in ".{0,200}", warning in ".{0,300}") {
            let document = plan(&json!({
                "resources": [
                    {"id": id, "type": id, "operation": "update", "properties": [{"path": path, "before": before, "after": [path]}]},
                    {"id": id, "nested": path, "type": id, "operation": "replace", "because": [path, id]},
                ],
                "outputs": [{"name": id, "before": before}],
                "exports": [{"name": id, "change": "withdraw", "before": before, "because": path, "consumers": [warning]}],
                "warnings": [warning],
            }));
            let shown = text(std::slice::from_ref(&document));
            for line in shown.lines() {
                prop_assert!(line.chars().count() <= WIDTH, "{}", line);
            }
            prop_assert_eq!(text(&[document]), shown);
        }
    }

    #[test]
    fn policies_are_compared_statement_by_statement_and_long_values_from_their_first_difference() {
        let statement =
            |action: &str| serde_json::json!({"Effect": "Allow", "Action": action, "Resource": "*"});
        let policy = |statements: &[Value]| serde_json::json!({"PolicyDocument": {"Statement": statements}});
        let (before, after) = (
            policy(&[statement("s3:GetObject"), statement("sqs:*")]),
            policy(&[statement("sqs:*"), statement("s3:*")]),
        );
        let long = |end: &str| format!("{}{end}", "x".repeat(100));
        let resource = serde_json::json!({"id": "Policy", "path": "Api/Role/Policy", "type": "AWS::IAM::Policy", "operation": "update",
            "statements": crate::plan::rights::changed_statements(&before, &after),
            "properties": [{"path": "PolicyDocument.Statement.0.Action"}, {"path": "Note", "before": long("old"), "after": long("new")}]});
        let mut out = String::new();
        one(&mut out, &resource, 0);
        insta::assert_snapshot!(out, @r#"
        ~ Policy  AWS::IAM::Policy  Api/Role/Policy
            - Allow s3:GetObject on *
            + Allow s3:* on *
            ~ Note:
                …xxxxxxxxxxxxxxxxxxold"
              → …xxxxxxxxxxxxxxxxxxnew"
        "#);
    }
}
