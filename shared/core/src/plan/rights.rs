//! Finds the rights that a plan widens: statements that allow something new, statements that no longer deny something,
//! attached policies, and opened ports. A plan shows them before everything else.
//!
//! This compares texts. An action or resource counts as allowed before only if it stood there literally, or under `*`.

use serde_json::{Value, json};

use super::{Operation, Plan, Step};
use crate::resource_types::{Grant, facts};
use crate::value::same;

/// How a resource widens permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "camelCase")]
enum Change {
    /// A new statement allows something.
    Allow,
    /// A statement that denied something is gone.
    NoLongerDeny,
    /// An identity gets a managed policy.
    Attach,
    /// An identity has no longer this permissions boundary.
    Unbind,
    /// A security group lets more traffic in.
    LetIn,
    /// A security group lets more traffic out.
    LetOut,
}

impl Change {
    fn name(self) -> &'static str {
        self.into()
    }
}

/// Returns an entry `{id, change, who, what}` for each right that the plan widens. `who` are the identities
/// to which a policy belongs. `what` is the whole statement or rule, or the ARN of a policy.
pub(super) fn widened(plan: &Plan) -> Vec<Value> {
    plan.steps().flat_map(of_step).collect()
}

fn of_step(step: &Step) -> Vec<Value> {
    let before = step.before.as_ref().map(|state| state.properties().clone()).unwrap_or_default();
    let nothing = Value::Null;
    // The right goes with the resource, and its policy no longer denies anything.
    let after = if step.operation == Operation::Delete { &nothing } else { &step.desired };
    if matches!(step.operation, Operation::Adopt | Operation::Note | Operation::Retain) {
        return Vec::new();
    }
    let mut found = of_statements(&before, after);
    found.extend(of_identity(&before, after));
    found.extend(of_network(&step.type_name, &before, after));
    if let Some(Grant::Statement(statement)) = facts(&step.type_name).grant
        && !same(&before, after)
        && !after.is_null()
    {
        found.push((Change::Allow, statement(after)));
    }
    let identities = ["Roles", "Users", "Groups"].into_iter().filter_map(|field| after[field].as_array());
    let who: Vec<&Value> = identities.flatten().collect();
    let entry = |(change, right): (Change, Value)| json!({ "id": step.logical_id, "change": change.name(), "who": who, "what": right });
    found.into_iter().map(entry).collect()
}

/// Compares the statements of all policies in the properties of a resource.
fn of_statements(before: &Value, after: &Value) -> Vec<(Change, Value)> {
    let (mut old, mut new) = (Vec::new(), Vec::new());
    collect_statements(before, &mut old);
    collect_statements(after, &mut new);
    let with = |statements: &[Value], effect: &str| -> Vec<Value> {
        statements.iter().filter(|it| it["Effect"] == effect).cloned().collect()
    };
    let (allowed, denied) = (with(&old, "Allow"), with(&new, "Deny"));
    let allows = with(&new, "Allow").into_iter().filter(|statement| !is_covered(statement, &allowed));
    let denied_no_longer = with(&old, "Deny").into_iter().filter(|statement| !is_covered(statement, &denied));
    let allows = allows.map(|statement| (Change::Allow, statement));
    allows.chain(denied_no_longer.map(|statement| (Change::NoLongerDeny, statement))).collect()
}

/// Returns an entry `{property, before}` for each statement that an update removes, and `{property, after}`
/// for each that it adds.
pub(super) fn changed_statements(before: &Value, after: &Value) -> Vec<Value> {
    let properties: indexmap::IndexSet<&String> =
        [after, before].into_iter().filter_map(Value::as_object).flat_map(|it| it.keys()).collect();
    let mut entries = Vec::new();
    for property in properties {
        let (mut old, mut new) = (Vec::new(), Vec::new());
        collect_statements(&before[property], &mut old);
        collect_statements(&after[property], &mut new);
        for (field, own, others) in [("before", &old, &new), ("after", &new, &old)] {
            let only = own.iter().filter(|statement| !others.iter().any(|other| same(other, statement)));
            entries.extend(only.map(|statement| json!({ "property": property, field: statement })));
        }
    }
    entries
}

/// Finds the statements of policies, which may be objects or their JSON as text.
fn collect_statements(value: &Value, found: &mut Vec<Value>) {
    match value {
        Value::Object(fields) => match fields.get("Statement") {
            Some(Value::Array(statements)) => found.extend(statements.iter().cloned()),
            Some(statement) => found.push(statement.clone()),
            None => fields.values().for_each(|field| collect_statements(field, found)),
        },
        Value::Array(items) => items.iter().for_each(|item| collect_statements(item, found)),
        Value::String(text) if text.starts_with('{') && text.contains("\"Statement\"") => {
            if let Ok(policy) = serde_json::from_str::<Value>(text) {
                collect_statements(&policy, found);
            }
        }
        _ => {}
    }
}

/// Whether other statements with the same effect say at least what this one says.
fn is_covered(statement: &Value, others: &[Value]) -> bool {
    if others.iter().any(|other| same(other, statement)) {
        return true;
    }
    // What such a statement leaves out cannot be compared item by item.
    let is_simple =
        |it: &Value| ["NotAction", "NotResource", "NotPrincipal"].iter().all(|field| it[*field].is_null());
    let covers = |other: &Value, action: &Value, resource: &Value| {
        let has = |field: &str, wanted: &Value| {
            list(&other[field]).into_iter().any(|item| same(item, wanted) || item == "*")
        };
        is_simple(other)
            && ["Principal", "Condition"].iter().all(|field| same(&other[*field], &statement[*field]))
            && has("Action", action)
            && (resource.is_null() || has("Resource", resource))
    };
    let nothing = Value::Null;
    let resources =
        Some(list(&statement["Resource"])).filter(|them| !them.is_empty()).unwrap_or_else(|| vec![&nothing]);
    is_simple(statement)
        && list(&statement["Action"]).into_iter().all(|action| {
            resources.iter().all(|resource| others.iter().any(|other| covers(other, action, resource)))
        })
}

/// Returns the items of a list. Policies may have a single item in place of a list.
fn list(value: &Value) -> Vec<&Value> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items.iter().collect(),
        one => vec![one],
    }
}

/// Compares the managed policies and the permissions boundary of an identity.
fn of_identity(before: &Value, after: &Value) -> Vec<(Change, Value)> {
    let old = list(&before["ManagedPolicyArns"]);
    let new = list(&after["ManagedPolicyArns"]).into_iter();
    let attached = new.filter(|policy| !old.iter().any(|old| same(old, policy)));
    let mut found: Vec<(Change, Value)> = attached.map(|policy| (Change::Attach, policy.clone())).collect();
    let (old, new) = (&before["PermissionsBoundary"], &after["PermissionsBoundary"]);
    if !old.is_null() && !after.is_null() && !same(old, new) {
        found.push((Change::Unbind, old.clone()));
    }
    found
}

/// Compares the rules of a security group.
fn of_network(type_name: &str, before: &Value, after: &Value) -> Vec<(Change, Value)> {
    let added = |change: Change, old: Vec<&Value>, new: Vec<&Value>| {
        let new = new.into_iter().filter(|rule| !rule.is_null() && !old.iter().any(|old| same(old, rule)));
        new.map(|rule| (change, rule.clone())).collect::<Vec<_>>()
    };
    match facts(type_name).grant {
        Some(Grant::Rules) => {
            [("SecurityGroupIngress", Change::LetIn), ("SecurityGroupEgress", Change::LetOut)]
                .into_iter()
                .flat_map(|(field, change)| added(change, list(&before[field]), list(&after[field])))
                .collect()
        }
        Some(Grant::Ingress) => added(Change::LetIn, vec![before], vec![after]),
        Some(Grant::Egress) => added(Change::LetOut, vec![before], vec![after]),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statement(effect: &str, actions: &[&str], resource: &str) -> Value {
        json!({ "Effect": effect, "Action": actions, "Resource": resource })
    }

    fn told(before: &Value, after: &Value) -> Vec<String> {
        let policy = |statements: &Value| json!({ "PolicyDocument": { "Statement": statements } });
        let found = of_statements(&policy(before), &policy(after));
        found.iter().map(|(change, what)| format!("{} {}", change.name(), what["Action"])).collect()
    }

    #[test]
    fn only_what_is_new_widens_rights() {
        let allow = |actions: &[&str], resource: &str| statement("Allow", actions, resource);
        let deny = |actions: &[&str]| statement("Deny", actions, "*");
        let table = [
            (json!([]), json!([allow(&["s:A"], "r")]), vec![r#"allow ["s:A"]"#]),
            (json!([allow(&["s:A"], "r")]), json!([]), vec![]),
            // Fewer actions, or one that stands alone now, are nothing new.
            (json!([allow(&["s:A", "s:B"], "r")]), json!([allow(&["s:B"], "r")]), vec![]),
            (
                json!([allow(&["s:A"], "r"), allow(&["s:B"], "r")]),
                json!([allow(&["s:A", "s:B"], "r")]),
                vec![],
            ),
            (json!([allow(&["s:A"], "*")]), json!([allow(&["s:A"], "r")]), vec![]),
            (
                json!([allow(&["s:A"], "r")]),
                json!([allow(&["s:A", "s:B"], "r")]),
                vec![r#"allow ["s:A","s:B"]"#],
            ),
            (json!([allow(&["s:A"], "r")]), json!([allow(&["s:A"], "q")]), vec![r#"allow ["s:A"]"#]),
            (json!([deny(&["s:A"])]), json!([]), vec![r#"noLongerDeny ["s:A"]"#]),
            (json!([deny(&["s:A"])]), json!([deny(&["s:A", "s:B"])]), vec![]),
            (json!([]), json!([deny(&["s:A"])]), vec![]),
        ];
        for (before, after, expected) in table {
            assert_eq!(told(&before, &after), expected, "{before} {after}");
        }
        let mut conditional = allow(&["s:A"], "r");
        conditional["Condition"] = json!({ "Bool": { "aws:SecureTransport": "true" } });
        assert_eq!(
            told(&json!([conditional]), &json!([allow(&["s:A"], "r")])).len(),
            1,
            "the condition is gone"
        );
    }

    #[test]
    fn policies_in_text_boundaries_and_ports_count_too() {
        let text =
            json!({ "PolicyDocument": r#"{"Statement":{"Effect":"Allow","Action":"logs:PutLogEvents"}}"# });
        assert_eq!(of_statements(&Value::Null, &text).len(), 1);

        let before = json!({ "ManagedPolicyArns": ["a"], "PermissionsBoundary": "b" });
        let found = of_identity(&before, &json!({ "ManagedPolicyArns": ["a", "c"] }));
        assert_eq!(found, [(Change::Attach, json!("c")), (Change::Unbind, json!("b"))]);

        let rule = |port: u16| json!({ "IpProtocol": "tcp", "FromPort": port, "ToPort": port, "CidrIp": "0.0.0.0/0" });
        let group = |ports: &[u16]| json!({ "SecurityGroupIngress": ports.iter().map(|port| rule(*port)).collect::<Vec<_>>() });
        let found = of_network("AWS::EC2::SecurityGroup", &group(&[443]), &group(&[443, 22]));
        assert_eq!(found, [(Change::LetIn, rule(22))]);
        assert_eq!(
            of_network("AWS::EC2::SecurityGroupIngress", &Value::Null, &rule(22)),
            [(Change::LetIn, rule(22))]
        );
    }
}
