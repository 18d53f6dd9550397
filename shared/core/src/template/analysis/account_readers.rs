//! Lets the cdkd of another account read the outputs of a stack.
//!
//! CDK gives a stack a *reader role* for each other account that reads its outputs. The role may only call `DescribeStacks`, and only
//! the CloudFormation role of the reading stack may assume it. cdkd adds the role of that account's `resolve` function to the trust policy.
//!
//! Source: the templates that aws-cdk-lib 2.278.0 writes for a weak reference between two accounts.

use serde_json::{Value, json};

use crate::template::Template;

/// The beginning of the names of the outputs that CDK generates for `Fn::GetStackOutput`.
pub const PUBLISHED_OUTPUT_PREFIX: &str = "PublishOutput";
/// The name of each reader role contains this text. The installation allows `resolve` to assume roles with such names.
const READER_ROLE: &str = "GetStackOutputRole";

fn is_reader_role(properties: &Value) -> bool {
    properties["RoleName"].as_str().is_some_and(|name| name.contains(READER_ROLE))
        && properties["AssumeRolePolicyDocument"].is_object()
}

/// Whether other accounts read outputs of the stack in the way that CDK generates.
pub fn has_reader_role(template: &Template) -> bool {
    template.resources.values().any(|resource| is_reader_role(&resource.properties))
}

/// Returns a template whose reader roles also admit the cdkd of the reading accounts, or `None` if nothing has to
/// change.
///
/// CDK's trust policy names a role that `cdk bootstrap` creates in the reading account, which may have no such role.
/// IAM refuses a principal that does not exist (IAM User Guide, "AWS JSON policy elements: Principal"). So the new
/// policy has the account as its principal, and names the roles in a condition.
pub(crate) fn admitting_cdkd(template: &[u8]) -> Option<Vec<u8>> {
    // Most templates have no reader role, and need not be parsed.
    memchr::memmem::find(template, READER_ROLE.as_bytes())?;
    let mut template: Value = serde_json::from_slice(template).ok()?;

    let mut is_changed = false;
    for resource in template.get_mut("Resources")?.as_object_mut()?.values_mut() {
        if !is_reader_role(&resource["Properties"]) {
            continue;
        }
        let trust_policy = &mut resource["Properties"]["AssumeRolePolicyDocument"];
        let Some(Value::Array(statements)) = trust_policy.get_mut("Statement") else { continue };
        for statement in statements {
            is_changed |= try_to_admit_cdkd(statement);
        }
    }
    is_changed.then(|| template.to_string().into_bytes())
}

/// Changes one statement of a trust policy. Returns false and changes nothing if the statement does not have the form
/// that CDK writes. In this example, `…` stands for `arn:aws:iam::111122223333`, and each `Fn::Sub` is left out:
///
/// ```text
/// before: "Principal": {"AWS": "…:role/cdk-exec"}
/// after:  "Principal": {"AWS": ["…:root"]},
///         "Condition": {"ArnLike": {"aws:PrincipalArn": ["…:role/cdk-exec", "…:role/*cdkd-ResolveRole-*"]}}
/// ```
fn try_to_admit_cdkd(statement: &mut Value) -> bool {
    if statement["Effect"] != "Allow" || statement.get("Condition").is_some() {
        return false;
    }
    let principals = match &statement["Principal"]["AWS"] {
        Value::Array(several) => several.clone(),
        one => vec![one.clone()],
    };

    // The statement will trust whole accounts, and its condition narrows that to the original roles and the role of `resolve`.
    let mut accounts = Vec::new();
    let mut roles = Vec::new();
    for principal in &principals {
        let Some(arn_up_to_account) = role_arn_up_to_account(principal) else { return false };
        let root = json!({ "Fn::Sub": format!("{arn_up_to_account}:root") });
        roles.push(principal.clone());
        if !accounts.contains(&root) {
            accounts.push(root);
            // CloudFormation generates the role's name from the installation's stack and the logical id `ResolveRole`.
            roles.push(json!({ "Fn::Sub": format!("{arn_up_to_account}:role/*cdkd-ResolveRole-*") }));
        }
    }

    statement["Principal"]["AWS"] = accounts.into();
    statement["Condition"] = json!({ "ArnLike": { "aws:PrincipalArn": roles } });
    true
}

/// Returns `arn:aws:iam::111122223333` for the ARN of a role of that account, which may be inside an `Fn::Sub`.
fn role_arn_up_to_account(principal: &Value) -> Option<&str> {
    let arn = principal.get("Fn::Sub").unwrap_or(principal).as_str()?;
    let (up_to_account, _role_name) = arn.split_once(":role/")?;
    Some(up_to_account)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trust(name: &str, principal: &Value) -> Option<Value> {
        let statement =
            json!({ "Effect": "Allow", "Principal": { "AWS": principal }, "Action": "sts:AssumeRole" });
        let properties =
            json!({ "RoleName": name, "AssumeRolePolicyDocument": { "Statement": [statement] } });
        let template =
            json!({ "Resources": { "R": { "Type": "AWS::IAM::Role", "Properties": properties } } });
        let changed = admitting_cdkd(template.to_string().as_bytes())?;
        assert_eq!(admitting_cdkd(&changed), None, "a template is changed only once");
        let changed: Value = serde_json::from_slice(&changed).unwrap();
        Some(changed["Resources"]["R"]["Properties"]["AssumeRolePolicyDocument"]["Statement"][0].clone())
    }

    #[test]
    fn g3_only_the_reader_role_of_cdk_admits_cdkd_and_only_that_of_the_same_account() {
        let of =
            |rest: &str| json!({ "Fn::Sub": format!("arn:${{AWS::Partition}}:iam::444455556666:{rest}") });
        let statement = trust("NetPublishGetStackOutputRole1D5D", &of("role/exec")).unwrap();
        assert_eq!(statement["Principal"]["AWS"], json!([of("root")]));
        let admitted = json!([of("role/exec"), of("role/*cdkd-ResolveRole-*")]);
        assert_eq!(statement["Condition"]["ArnLike"]["aws:PrincipalArn"], admitted);
        assert_eq!(trust("Other", &of("role/exec")), None);
        assert_eq!(trust("NetPublishGetStackOutputRole1D5D", &json!({ "Ref": "Who" })), None);
    }
}
