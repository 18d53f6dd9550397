//! Reads what the stack policy of a stack of CloudFormation forbids. cdkd has no stack policies, so an adoption would lift it.
//!
//! Source: AWS CloudFormation User Guide, "Prevent updates to stack resources". A policy denies all that it does not allow.

use serde_json::Value;

use crate::error::{Code, Error, Result};
use crate::json::listed;

/// Forbids CloudFormation to update any resource of a stack.
pub const DENY_ALL: &str =
    r#"{"Statement":[{"Effect":"Deny","Action":"Update:*","Principal":"*","Resource":"*"}]}"#;
pub const ALLOW_ALL: &str =
    r#"{"Statement":[{"Effect":"Allow","Action":"Update:*","Principal":"*","Resource":"*"}]}"#;

const ACTIONS: [&str; 3] = ["Update:Modify", "Update:Replace", "Update:Delete"];

/// Refuses a stack whose policy denies anything. `is_retained` says whether its template retains all resources. Then
/// [`DENY_ALL`] is what an interrupted adoption has left.
///
/// # Errors
/// Returns `CannotAdopt` with the denials.
pub fn check(stack: &str, policy: &str, is_retained: bool) -> Result<()> {
    let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_default();
    if policy.trim().is_empty() || is_retained && parse(policy) == parse(DENY_ALL) {
        return Ok(());
    }
    let denials = denials(&parse(policy));
    if denials.is_empty() {
        return Ok(());
    }
    let message = format!("the stack policy of `{stack}` would be lost, which denies {}", denials.join("; "));
    Err(Error::new(Code::CannotAdopt, message).detail("denials", denials).hint(format!(
        "protect the resources with `--refuse-data-loss` or the policies of `cdkd-exec` instead; then run \
         `aws cloudformation set-stack-policy --stack-name {stack} --stack-policy-body '{ALLOW_ALL}'`"
    )))
}

fn denials(policy: &Value) -> Vec<String> {
    let (allows, denies): (Vec<&Value>, Vec<&Value>) =
        listed(&policy["Statement"]).iter().partition(|statement| statement["Effect"] == "Allow");
    let is_allowed = |action: &str| {
        allows.iter().any(|statement| {
            let has = |field: &str, wanted: &str| listed(&statement[field]).iter().any(|it| it == wanted);
            let has_action = ["*", "Update:*", action].iter().any(|it| has("Action", it));
            has_action && has("Resource", "*") && statement.get("Condition").is_none()
        })
    };
    let describe = |statement: &&Value| {
        let parts = ["Action", "NotAction", "Resource", "NotResource", "Condition"].into_iter();
        let parts = parts.filter_map(|field| Some(format!("{field} {}", statement.get(field)?)));
        parts.collect::<Vec<_>>().join(", ")
    };
    let unnamed: Vec<&str> = ACTIONS.into_iter().filter(|action| !is_allowed(action)).collect();
    let implied =
        (!unnamed.is_empty()).then(|| format!("{} wherever no statement allows it", unnamed.join(", ")));
    denies.iter().map(describe).chain(implied).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn refusal(statements: &Value) -> Option<String> {
        let policy = json!({ "Statement": statements }).to_string();
        check("Db", &policy, true).err().map(|error| error.message().to_owned())
    }

    #[test]
    fn explicit_and_implied_denials_are_named() {
        let all = json!({ "Effect": "Allow", "Action": "Update:*", "Principal": "*", "Resource": "*" });
        let deny =
            json!({ "Effect": "Deny", "Action": ["Update:Replace"], "Resource": "LogicalResourceId/Db" });
        assert_eq!(refusal(&all), None);
        assert_eq!(refusal(&json!([{ "Effect": "Allow", "Action": ACTIONS, "Resource": ["*"] }])), None);
        assert!(
            refusal(&json!([all, deny]))
                .unwrap()
                .ends_with(r#"["Update:Replace"], Resource "LogicalResourceId/Db""#)
        );
        let modify = json!({ "Effect": "Allow", "Action": "Update:Modify", "Resource": "*" });
        assert!(refusal(&modify).unwrap().contains("denies Update:Replace, Update:Delete wherever"));
        assert!(
            refusal(
                &json!({ "Effect": "Allow", "Action": "Update:*", "NotResource": "LogicalResourceId/Db" })
            )
            .is_some()
        );
    }

    #[test]
    fn only_an_interrupted_adoption_may_have_left_a_denial() {
        check("Db", "", false).unwrap();
        check("Db", DENY_ALL, true).unwrap();
        check("Db", DENY_ALL, false).unwrap_err();
        check("Db", "no JSON", true).unwrap_err();
    }
}
