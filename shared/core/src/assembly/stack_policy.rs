//! Reads what the stack policy of a stack of CloudFormation forbids.
//!
//! Source: AWS CloudFormation User Guide, "Prevent updates to stack resources". A policy denies all that it does not allow.

use serde_json::{Value, json};

use super::glob::glob_matches;
use crate::json::listed;
use crate::template::for_cloudformation::probes;
use crate::template::for_cloudformation::{StackProtection, is_being_adopted};

/// Forbids CloudFormation to update any resource of a stack.
pub const DENY_ALL: &str =
    r#"{"Statement":[{"Effect":"Deny","Action":"Update:*","Principal":"*","Resource":"*"}]}"#;
pub const ALLOW_ALL: &str =
    r#"{"Statement":[{"Effect":"Allow","Action":"Update:*","Principal":"*","Resource":"*"}]}"#;
/// Lets an update change resources, also their metadata, but neither replace nor delete them.
pub const ONLY_MODIFY: &str =
    r#"{"Statement":[{"Effect":"Allow","Action":"Update:Modify","Principal":"*","Resource":"*"}]}"#;

const MODIFY: &str = "Update:Modify";

/// Returns the policy for the update that undoes an adoption. It may delete only the secret of the probes, if the template has that.
pub fn for_undo(adopting: &Value) -> String {
    deleting_only(probes::secret_name(adopting).map(|_| probes::SECRET).as_slice())
}

/// Returns the policy that allows changes in place, no replacement, and the deletes of only these resources.
pub fn deleting_only(logical_ids: &[&str]) -> String {
    if logical_ids.is_empty() {
        return ONLY_MODIFY.to_owned();
    }

    let resources: Vec<String> = logical_ids.iter().map(|id| format!("LogicalResourceId/{id}")).collect();
    let statements = json!([
        { "Effect": "Allow", "Action": MODIFY, "Principal": "*", "Resource": "*" },
        { "Effect": "Allow", "Action": "Update:Delete", "Principal": "*", "Resource": resources },
    ]);
    json!({ "Statement": statements }).to_string()
}

/// Returns the policy that the owner has given a stack. `present` is the one that it has, which an adoption may have set.
pub fn of_owner(present: &str, template: &Value) -> String {
    let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_default();
    if is_being_adopted(template) && parse(present) == parse(DENY_ALL) {
        return StackProtection::of_template(template).policy;
    }
    present.to_owned()
}

/// Returns the logical ids of the resources of a template that a policy keeps from being replaced or deleted.
pub fn protected(policy: &str, template: &Value) -> Vec<String> {
    denied(policy, template, &["Update:Replace", "Update:Delete"])
}

/// Returns the policy that keeps these resources from being replaced or deleted, and allows all else.
pub fn protecting(logical_ids: &[&str]) -> String {
    let resources: Vec<String> = logical_ids.iter().map(|id| format!("LogicalResourceId/{id}")).collect();
    let policy = json!({ "Statement": [
        { "Effect": "Allow", "Action": "Update:*", "Principal": "*", "Resource": "*" },
        { "Effect": "Deny", "Action": ["Update:Replace", "Update:Delete"], "Principal": "*", "Resource": resources },
    ] });
    policy.to_string()
}

/// Returns the logical ids of those that it keeps from being changed in place.
pub fn frozen(policy: &str, template: &Value) -> Vec<String> {
    denied(policy, template, &[MODIFY])
}

fn denied(policy: &str, template: &Value, actions: &[&str]) -> Vec<String> {
    if policy.trim().is_empty() {
        return Vec::new();
    }
    let policy: Value = serde_json::from_str(policy).unwrap_or_default();
    let mut denied = Vec::new();
    for (logical_id, resource) in template["Resources"].as_object().into_iter().flatten() {
        let type_name = resource["Type"].as_str().unwrap_or_default();
        if !actions.iter().all(|action| allows(&policy, action, logical_id, type_name)) {
            denied.push(logical_id.clone());
        }
    }
    denied
}

fn allows(policy: &Value, action: &str, logical_id: &str, type_name: &str) -> bool {
    let applies = |statement: &&Value| {
        let mut conditions = statement["Condition"].as_object().into_iter().flatten();
        covers(statement, "Action", action)
            && covers(statement, "Resource", logical_id)
            && conditions.all(|(_, condition)| matches(&condition["ResourceType"], type_name))
    };
    let applying: Vec<&Value> = listed(&policy["Statement"]).iter().filter(applies).collect();
    !applying.is_empty() && applying.iter().all(|statement| statement["Effect"] == "Allow")
}

/// Whether a field of a statement, or its opposite, covers a name.
fn covers(statement: &Value, field: &str, name: &str) -> bool {
    match statement.get(format!("Not{field}")) {
        Some(others) => !matches(others, name),
        None => matches(&statement[field], name),
    }
}

fn matches(patterns: &Value, name: &str) -> bool {
    let mut patterns = listed(patterns).iter().filter_map(Value::as_str);
    patterns.any(|pattern| glob_matches(pattern.trim_start_matches("LogicalResourceId/"), name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::for_cloudformation::retained;

    fn template() -> Value {
        json!({ "Resources": { "Db": { "Type": "AWS::RDS::DBInstance" }, "Jobs": { "Type": "AWS::SQS::Queue" } } })
    }

    #[test]
    fn explicit_and_implied_denials_protect_resources() {
        let all = json!({ "Effect": "Allow", "Action": "Update:*", "Principal": "*", "Resource": "*" });
        let deny = |mut statement: Value| {
            statement["Effect"] = json!("Deny");
            json!([all, statement])
        };
        let of_type = json!({ "StringLike": { "ResourceType": ["AWS::RDS::*"] } });
        for (statements, expected) in [
            (all.clone(), vec![]),
            (deny(json!({ "Action": ["Update:Replace"], "Resource": "LogicalResourceId/D*" })), vec!["Db"]),
            (deny(json!({ "NotAction": MODIFY, "Resource": "*", "Condition": of_type })), vec!["Db"]),
            (deny(json!({ "Action": MODIFY, "Resource": "*" })), vec![]),
            (json!({ "Effect": "Allow", "Action": MODIFY, "Resource": "*" }), vec!["Db", "Jobs"]),
            (
                json!({ "Effect": "Allow", "Action": "Update:*", "NotResource": "LogicalResourceId/Db" }),
                vec!["Db"],
            ),
        ] {
            let policy = json!({ "Statement": statements }).to_string();
            assert_eq!(protected(&policy, &template()), expected, "{policy}");
        }
        assert!(protected("", &template()).is_empty());
        assert_eq!((frozen(DENY_ALL, &template()).len(), frozen(ONLY_MODIFY, &template()).len()), (2, 0));
    }

    #[test]
    fn the_denial_of_an_adoption_is_not_that_of_the_owner() {
        let mut adopting = retained(&template());
        assert_eq!(of_owner(DENY_ALL, &adopting), "");
        StackProtection { policy: ONLY_MODIFY.to_owned(), termination_protection: false }
            .add_to(&mut adopting);
        assert_eq!(of_owner(DENY_ALL, &adopting), ONLY_MODIFY);
        assert_eq!(of_owner(DENY_ALL, &template()), DENY_ALL);
    }
}
