//! `{"Ref": name}` is the value of a parameter or pseudo parameter, or the id of a resource.
//!
//! Source: AWS CloudFormation User Guide, "Ref" and "Pseudo parameters reference" (requirement T11).

use serde_json::Value;

use super::{Evaluate, Function};
use crate::error::Result;
use crate::template::analysis::analyzer::{Analyzer, does_not_exist, unknown_name};
use crate::template::syntax::path::Path;
use crate::template::{Scope, is_condition_met};
use crate::value::{Node, Reason};

pub(super) static FUNCTION: Function =
    Function { name: "Ref", takes: "a name", evaluate: Evaluate::Value(evaluate), analyze };

fn evaluate(argument: &Value, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    let name = argument.as_str().ok_or_else(|| FUNCTION.malformed(argument, at))?;
    value_of(name, scope, at)
}

/// Returns the value that a name refers to in `Ref` and `Fn::Sub`.
pub(super) fn value_of(name: &str, scope: &Scope<'_>, at: &Path<'_>) -> Result<Node> {
    if let Some(value) = scope.parameters.values.get(name) {
        return Ok(value.clone().replace_ssm_references(&|token| scope.lookups.ssm_reference(token)));
    }
    if scope.template.parameters.contains_key(name) {
        // The parameter has an SSM type and is not looked up yet. That happens before anything is deployed.
        return Ok(Node::Unknown(Reason::Other(format!("known after parameter `{name}` is looked up"))));
    }
    if let Some(value) = scope.pseudo.get(name) {
        return Ok(value);
    }
    check_resource_exists(name, scope, at)?;
    Ok(scope.resources.reference(&name.into()))
}

/// Returns an error if the template does not have the resource or if its condition is false.
pub(super) fn check_resource_exists(logical_id: &str, scope: &Scope<'_>, at: &Path<'_>) -> Result<()> {
    match scope.template.resources.get(logical_id) {
        None => Err(unknown_name(scope.template, logical_id, at)),
        Some(resource) if is_condition_met(resource.condition.as_deref(), scope.conditions) => Ok(()),
        Some(resource) => Err(does_not_exist(logical_id, resource.condition.as_deref(), at)),
    }
}

fn analyze<'t>(argument: &'t Value, analyzer: &mut Analyzer<'t>, at: &Path<'_>) {
    match argument.as_str() {
        Some(name) => analyzer.visit_ref(name, name, at),
        None => analyzer.errors.push(FUNCTION.malformed(argument, at)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::sample;
    use serde_json::json;

    #[test]
    fn references_to_parameters_and_resources() {
        let stack = sample();
        let table = [
            (json!({"Ref": "Env"}), Ok(json!("dev"))),
            (json!({"Ref": "Count"}), Ok(json!("2"))),
            (json!({"Ref": "Subnets"}), Ok(json!(["a", "b", "c"]))),
            (json!({"Ref": "Password"}), Ok(json!("{{resolve:secretsmanager:db}}"))),
            (json!({"Ref": "Topic"}), Ok(json!("id-of-Topic"))),
            (json!({"Ref": "NewBucket"}), Err("known after `NewBucket`")),
            (json!({"Ref": "Off"}), Err("UnresolvedReference")),
            (json!({"Ref": "Nope"}), Err("UnresolvedReference")),
            (json!({"Ref": "AWS::Nope"}), Err("UnresolvedReference")),
            (json!({"Ref": ["Topic"]}), Err("InvalidIntrinsic")),
        ];
        for (expression, expected) in table {
            assert_eq!(stack.stored(&expression), expected.map_err(str::to_owned), "{expression}");
        }
    }

    #[test]
    fn t11_pseudo_parameters() {
        let stack = sample();
        let table = [
            ("AWS::AccountId", json!("123456789012")),
            ("AWS::NoValue", json!(null)),
            ("AWS::NotificationARNs", json!(["arn:1", "arn:2"])),
            ("AWS::Partition", json!("aws")),
            ("AWS::Region", json!("eu-west-1")),
            ("AWS::StackId", json!("arn:aws:cloudformation:eu-west-1:123456789012:stack/Web/0")),
            ("AWS::StackName", json!("Web")),
            ("AWS::URLSuffix", json!("amazonaws.com")),
        ];
        for (name, expected) in table {
            assert_eq!(stack.stored(&json!({ "Ref": name })), Ok(expected));
        }
    }
}
