//! Turns a widened permission, or a changed policy statement, into a sentence for the plan.
//!
//! Examples are `+ Api/Role may s3:GetObject on Files.Arn` and `+ Db/Group lets in tcp 5432 from Api/Group`.
//! Start at [`sentence`].
//!
//! The `content` of a permission is its [`WidenedPermission::new_part`]. Depending on the kind of change, that is a
//! policy statement without what was allowed before, a security group rule, or the ARN of a policy or role.
//!
//! A statement may have a `SourceArn`, which IAM does not know. It comes from an `AWS::Lambda::Permission`, or from
//! `readable.rs`, which writes it in the place of a condition on `aws:SourceArn`.
//!
//! The *holders* of a policy are what it is attached to: identities such as roles (`who`), or resources such as buckets (`on`).
//! `who_paths` and `on_paths` have the same lists with construct paths in the place of names.
//!
//! - `risk` ranks the permissions.
//! - `statement_changes` describes the statements that an update changes.

mod risk;
mod statement_changes;

use serde_json::Value;

pub(super) use self::risk::{Rank, rank};
pub(super) use self::statement_changes::{only_allows_more, statements_in_words};
use crate::preview::Preview;
use crate::stack_plan::permission_changes::{PermissionChange, WidenedPermission};
use crate::value::Reason;

const EVERYBODY: &str = "everybody";

/// A permission in words.
pub(super) struct Sentence {
    /// A sign, and who gets the permission.
    pub subject: String,
    pub predicate: String,
}

/// Describes a permission that a plan widens.
pub(crate) fn in_words(permission: &WidenedPermission) -> String {
    let Sentence { subject, predicate } = sentence(permission);
    format!("{subject} {predicate}")
}

pub(super) fn sentence(permission: &WidenedPermission) -> Sentence {
    Sentence { subject: subject(permission), predicate: predicate(permission) }
}

fn subject(permission: &WidenedPermission) -> String {
    // The construct path or logical id of the resource that declares the permission.
    let name = permission.name();
    match permission.change {
        PermissionChange::Allow => format!("+ {}", subject_of_statement(permission)),
        PermissionChange::NoLongerDeny => format!("- {}", subject_of_statement(permission)),
        PermissionChange::Attach | PermissionChange::UseRole | PermissionChange::Grant => format!("+ {name}"),
        PermissionChange::Detach | PermissionChange::Unbind => format!("- {name}"),
        PermissionChange::LetIn | PermissionChange::LetOut => format!("+ {}", security_group(permission)),
    }
}

/// Names to whom a statement applies. For an IAM policy, these are the roles, users and groups that have the policy.
/// For a bucket policy, they are the principals of the statement. Without either, the declaring resource is named.
fn subject_of_statement(permission: &WidenedPermission) -> String {
    let mut names = holder_names(&permission.who, &permission.who_paths);
    if names.is_empty() {
        names = principals(&permission.new_part()["Principal"]);
    }
    if names.is_empty() { permission.name().to_owned() } else { names.join(", ") }
}

fn predicate(permission: &WidenedPermission) -> String {
    let content = permission.new_part();
    match permission.change {
        // A statement that is a text has no fields from which a sentence could be built.
        PermissionChange::Allow if content.is_string() => format!("gets the statement {}", as_text(content)),
        PermissionChange::Allow => format!("may {}", actions_and_location(permission)),
        PermissionChange::NoLongerDeny => format!("is no longer denied {}", actions_and_location(permission)),
        PermissionChange::Attach => format!("gets the policy {}", as_text(content)),
        // A plan reports a detached policy only if that policy denies something.
        PermissionChange::Detach => format!("loses the restrictions of {}", as_text(content)),
        PermissionChange::Unbind => format!("loses the permissions boundary {}", as_text(content)),
        PermissionChange::UseRole => format!("uses the role {}", as_text(content)),
        PermissionChange::LetIn => format!("lets in {} from {}", traffic(content), peer_of_rule(content)),
        PermissionChange::LetOut => format!("lets out {} to {}", traffic(content), peer_of_rule(content)),
        // The resource grants access without a readable policy document, so the sentence just lists the fields.
        PermissionChange::Grant => {
            let fields = content.as_object().into_iter().flatten();
            let fields: Vec<String> =
                fields.map(|(name, value)| format!("{name} {}", as_texts(value).join(", "))).collect();
            format!("grants access: {}", fields.join("; "))
        }
    }
}

fn actions_and_location(permission: &WidenedPermission) -> String {
    format!("{}{}", actions_and_scope_in_words(permission.new_part()), policy_location_in_words(permission))
}

/// Returns the list that a permission's sentence usually ends with, such as its resources. `grantees.rs` merges two
/// permissions that differ only in this list. For example, "may s3:GetObject on A" and "may s3:GetObject on B" have the
/// objects `A` and `B`. An empty list means that the sentence has nothing to merge.
pub(super) fn objects(permission: &WidenedPermission) -> Vec<String> {
    let content = permission.new_part();
    match permission.change {
        PermissionChange::Attach => vec![as_text(content)],
        PermissionChange::LetIn | PermissionChange::LetOut => vec![peer_of_rule(content)],
        PermissionChange::Allow if content.is_object() && content.get("NotResource").is_none() => {
            // The first of these lists that has items is usually the one at the end of the sentence.
            let lists = [
                as_texts(&content["SourceArn"]),
                as_texts(&content["Resource"]),
                resources_with_policy(permission),
            ];
            lists.into_iter().find(|list| !list.is_empty()).unwrap_or_default()
        }
        _ => Vec::new(),
    }
}

/// Returns the actions that a permission allows, if it lists them.
pub(super) fn allowed_actions(permission: &WidenedPermission) -> Vec<String> {
    if permission.change == PermissionChange::Allow {
        as_texts(&permission.new_part()["Action"])
    } else {
        Vec::new()
    }
}

/// Names the holders of a policy by their construct paths, if any of these is known.
fn holder_names(names: &[Value], paths: &[Value]) -> Vec<String> {
    let holders = if paths.is_empty() { names } else { paths };
    holders.iter().map(as_text).collect()
}

/// Names the resources to which the policy is attached. If none is given, a statement with a principal and without a specific
/// `Resource` applies to the resource that declares it, as in a trust policy.
fn resources_with_policy(permission: &WidenedPermission) -> Vec<String> {
    let content = permission.new_part();
    let resources = as_texts(&content["Resource"]).join(" ");
    let mut holders = holder_names(&permission.on, &permission.on_paths);
    let names_no_specific_resource = resources.is_empty() || resources == "*";
    let applies_to_own_resource = content.get("Principal").is_some() && names_no_specific_resource;
    if holders.is_empty() && applies_to_own_resource {
        holders.push(permission.name().to_owned());
    }
    holders
}

/// Returns the end of a sentence that says which resources have the policy, such as `, in the policy of Key` for a key
/// policy with `Resource: "*"`. It is empty if no resource has the policy, or if `Resource` already names all holders.
fn policy_location_in_words(permission: &WidenedPermission) -> String {
    let content = permission.new_part();
    let resources = as_texts(&content["Resource"]).join(" ");
    let holders = resources_with_policy(permission);
    if holders.iter().all(|holder| resources.contains(holder.as_str())) {
        return String::new();
    }

    // A trust policy has no `Resource`, so "may sts:AssumeRole" can continue with "on Api/Role".
    let ends_with_actions = resources.is_empty() && content.get("Condition").is_none();
    if ends_with_actions {
        format!(" on {}", holders.join(", "))
    } else {
        format!(", in the policy of {}", holders.join(", "))
    }
}

/// Describes the actions, resources and conditions of a statement.
fn actions_and_scope_in_words(content: &Value) -> String {
    let excluded_actions = as_texts(&content["NotAction"]).join(", ");
    let actions = as_texts(&content["Action"]).join(", ");
    let mut words = vec![if excluded_actions.is_empty() {
        actions
    } else {
        format!("do everything but {excluded_actions}")
    }];
    for (field, preposition) in
        [("Resource", "on"), ("NotResource", "on everything but"), ("SourceArn", "for")]
    {
        let targets = as_texts(&content[field]).join(", ");
        if !targets.is_empty() {
            words.push(format!("{preposition} {targets}"));
        }
    }
    if !content["Condition"].is_null() {
        words.push(format!("if {}", as_text(&content["Condition"])));
    }
    words.join(" ")
}

/// Returns the names of principals, such as `lambda.amazonaws.com`.
fn principals(principal: &Value) -> Vec<String> {
    let names = match principal {
        Value::Object(kinds) => kinds.values().flat_map(as_texts).collect(),
        other => as_texts(other),
    };
    names.into_iter().map(|name| if name == "*" { EVERYBODY.to_owned() } else { name }).collect()
}

/// Describes the protocol and the ports of a security group rule, as in `tcp 5432`.
fn traffic(rule: &Value) -> String {
    let protocol = match as_text(&rule["IpProtocol"]).as_str() {
        "-1" => return "all traffic".to_owned(),
        protocol => protocol.to_owned(),
    };
    let from_port = as_text(&rule["FromPort"]);
    let to_port = as_text(&rule["ToPort"]);
    if from_port == to_port {
        format!("{protocol} {from_port}")
    } else {
        format!("{protocol} {from_port}-{to_port}")
    }
}

/// Returns the source of an ingress rule, or the destination of an egress rule.
fn peer_of_rule(rule: &Value) -> String {
    const PEERS: [&str; 7] = [
        "CidrIp",
        "CidrIpv6",
        "SourceSecurityGroupId",
        "DestinationSecurityGroupId",
        "SourceSecurityGroupName",
        "SourcePrefixListId",
        "DestinationPrefixListId",
    ];
    for field in PEERS {
        let peer = as_text(&rule[field]);
        if !peer.is_empty() {
            return without_group_id_suffix(peer);
        }
    }
    String::new()
}

/// Names the security group that a rule opens. A separate rule has a `GroupId`, and an inline rule is in the group.
///
/// The construct path of a separate rule can mislead. CDK puts the rule below the construct that asks for the
/// connection, so a rule that opens the group of a database may be below the group of its client.
fn security_group(permission: &WidenedPermission) -> String {
    match permission.new_part().get("GroupId") {
        Some(id) => without_group_id_suffix(as_text(id)),
        None => permission.name().to_owned(),
    }
}

/// Turns `Db/Group.GroupId` into `Db/Group`, so that a sentence names the security group, and not the attribute with
/// its id.
fn without_group_id_suffix(name: String) -> String {
    name.strip_suffix(".GroupId").map(str::to_owned).unwrap_or(name)
}

/// Returns a text, or the texts of a list.
fn as_texts(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items.iter().map(as_text).collect(),
        one => vec![as_text(one)],
    }
}

/// Returns a string without quotes, and any other value as JSON. An unknown value is written as its source, such as `Queue.Arn`.
fn as_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => with_pending_values_named(text),
        other => with_pending_values_named(&other.to_string()),
    }
}

/// Replaces the marker of each value of a new or replaced resource with the name of that value, such as `Queue.Arn`.
fn with_pending_values_named(text: &str) -> String {
    Preview::parse(text).replace(Reason::pending_value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::stack_plan::view::from_json;

    #[test]
    fn a_permission_is_a_sentence() {
        let trust = json!({ "Principal": { "Service": "lambda.amazonaws.com" }, "Action": "sts:AssumeRole" });
        let bucket = json!({
            "Principal": "*", "Action": ["s3:GetObject"], "Resource": "arn:b/*", "Condition": { "Bool": { "x": "y" } },
        });
        let table = [
            (
                json!({ "change": "allow", "id": "Role", "what": trust }),
                "+ lambda.amazonaws.com may sts:AssumeRole on Role",
            ),
            (
                json!({ "change": "allow", "on": ["url"], "onPaths": ["Api/Jobs"], "what": { "Principal": "*", "Action": "sqs:*", "Resource": "*" } }),
                "+ everybody may sqs:* on *, in the policy of Api/Jobs",
            ),
            (
                json!({ "change": "grant", "path": "Sso/Ada", "what": { "PrincipalId": "ada", "TargetId": "1" } }),
                "+ Sso/Ada grants access: PrincipalId ada; TargetId 1",
            ),
            (
                json!({ "change": "allow", "what": bucket }),
                r#"+ everybody may s3:GetObject on arn:b/* if {"Bool":{"x":"y"}}"#,
            ),
            (
                json!({ "change": "noLongerDeny", "who": ["R"], "what": { "NotAction": "iam:*", "NotResource": ["a", "b"] } }),
                "- R is no longer denied do everything but iam:* on everything but a, b",
            ),
            (json!({ "change": "attach", "id": "Role", "what": "arn:p" }), "+ Role gets the policy arn:p"),
            (
                json!({ "change": "allow", "who": ["(known after `Role`)"], "what": { "Action": "a:B", "Resource": "(known after `Q.Arn`)/*" } }),
                "+ Role may a:B on Q.Arn/*",
            ),
            (
                json!({ "change": "letIn", "id": "Web", "what": { "IpProtocol": "tcp", "FromPort": 80, "ToPort": 443, "CidrIp": "0.0.0.0/0" } }),
                "+ Web lets in tcp 80-443 from 0.0.0.0/0",
            ),
            (
                json!({ "change": "letIn", "path": "App/Rule", "what": {
                    "GroupId": "(known after `Db/Group.GroupId`)", "SourceSecurityGroupId": "App/Group",
                    "IpProtocol": "tcp", "FromPort": 5432, "ToPort": 5432,
                } }),
                "+ Db/Group lets in tcp 5432 from App/Group",
            ),
            (
                json!({ "change": "letOut", "id": "Web", "what": { "IpProtocol": "-1", "CidrIpv6": "::/0" } }),
                "+ Web lets out all traffic to ::/0",
            ),
        ];
        for (permission, expected) in table {
            assert_eq!(in_words(&from_json(&permission)), expected);
        }
    }
}
