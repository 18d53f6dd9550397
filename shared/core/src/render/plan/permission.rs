//! Turns a widened permission, or a changed policy statement, into a sentence for the plan.
//!
//! Examples are `+ Api/Role may s3:GetObject on Files.Arn` and `+ Db/Group lets in tcp 5432 from Api/Group`. [`rank`] orders the
//! permissions by risk, so that a summary can show the broadest first.
//!
//! The `content` of a permission is its [`WidenedPermission::new_part`]. Depending on the kind of change, that is a
//! policy statement without what was allowed before, a security group rule, or the ARN of a policy or role.
//!
//! A statement may have a `SourceArn`, which IAM does not know. It comes from an `AWS::Lambda::Permission`, or from
//! `readable.rs`, which writes it in the place of a condition on `aws:SourceArn`.
//!
//! The *holders* of a policy are what it is attached to: identities such as roles (`who`), or resources such as buckets (`on`).
//! `who_paths` and `on_paths` have the same lists with construct paths in the place of names.

use serde_json::Value;

use crate::preview::{Preview, has_unknown};
use crate::stack_plan::permission_changes::{PermissionChange, StatementChange, WidenedPermission};
use crate::value::Reason;

const EVERYBODY: &str = "everybody";

/// How much a permission allows. The broadest rank sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// Public access, or full rights.
    Unrestricted,
    /// All actions of a service, a lifted restriction, or access that is granted without a policy.
    Broad,
    Ordinary,
    /// A permission that almost every app has, such as the logging policy of a function.
    Routine,
}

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

pub(super) fn rank(permission: &WidenedPermission) -> Rank {
    let content = permission.new_part();
    match permission.change {
        PermissionChange::Allow => rank_of_statement(content),
        PermissionChange::Attach => rank_of_managed_policy(&as_text(content)),
        // A CIDR block such as `0.0.0.0/0` is the whole internet.
        PermissionChange::LetIn if peer_of_rule(content).ends_with("/0") => Rank::Unrestricted,
        PermissionChange::NoLongerDeny
        | PermissionChange::Detach
        | PermissionChange::Unbind
        | PermissionChange::Grant => Rank::Broad,
        PermissionChange::LetIn | PermissionChange::UseRole => Rank::Ordinary,
        PermissionChange::LetOut => Rank::Routine,
    }
}

fn rank_of_statement(statement: &Value) -> Rank {
    let actions = as_texts(&statement["Action"]);
    let is_for_everybody = principals(&statement["Principal"]).iter().any(|principal| principal == EVERYBODY);
    let is_public = is_for_everybody && statement.get("Condition").is_none();
    let allows_any_service =
        actions.iter().any(|action| action == "*") || statement.get("NotAction").is_some();

    if is_public || allows_any_service {
        Rank::Unrestricted
    } else if actions.iter().any(|action| action.ends_with(":*")) {
        Rank::Broad
    } else if statement["Principal"].get("Service").is_some() {
        // For example, the trust policy of a function's role lets `lambda.amazonaws.com` assume the role.
        Rank::Routine
    } else {
        Rank::Ordinary
    }
}

fn rank_of_managed_policy(arn: &str) -> Rank {
    if ["Admin", "PowerUser", "FullAccess"].into_iter().any(|word| arn.contains(word)) {
        Rank::Unrestricted
    } else if arn.contains("/service-role/") {
        // For example, CDK attaches `service-role/AWSLambdaBasicExecutionRole` to the role of a function.
        Rank::Routine
    } else {
        Rank::Ordinary
    }
}

/// Describes the statements that an update adds and removes. If a removed and an added statement differ only in their actions, or
/// only in their resources, they are shown as one edit.
pub(crate) fn statements_in_words(changes: &[StatementChange]) -> Vec<String> {
    let mut undescribed: Vec<&StatementChange> = changes.iter().collect();
    let mut lines = Vec::new();
    while !undescribed.is_empty() {
        let change = undescribed.remove(0);
        let line = take_matching_edit(change, &mut undescribed).unwrap_or_else(|| statement_in_words(change));
        lines.push(line);
    }
    lines
}

/// Takes the first change out of `later_changes` that forms one edit with `change`, and describes that edit.
fn take_matching_edit(change: &StatementChange, later_changes: &mut Vec<&StatementChange>) -> Option<String> {
    for (position, later_change) in later_changes.iter().enumerate() {
        if let Some(edit) = edit_in_words(change, later_change) {
            later_changes.remove(position);
            return Some(edit);
        }
    }
    None
}

/// Whether an update only adds `Allow` statements, or adds actions or resources to such statements. `text.rs` then
/// omits the statements, because its list of wider permissions already shows the additions.
pub(super) fn only_allows_more(changes: &[StatementChange]) -> bool {
    // An edited statement appears as two changes: one removes the old statement, and one adds the new one.
    changes.iter().all(|change| match (&change.before, &change.after) {
        (None, Some(after)) => after["Effect"] == "Allow",
        (Some(before), None) => {
            before["Effect"] == "Allow" && has_wider_successor(before, &change.property, changes)
        }
        // A change with both sides, or with none, does not count as an addition.
        _ => false,
    })
}

/// Whether the `changes` add a wider form of a `removed` statement to the policy in the same `property`.
fn has_wider_successor(removed: &Value, property: &str, changes: &[StatementChange]) -> bool {
    let changes_of_policy = changes.iter().filter(|change| change.property == property);
    let mut added_statements = changes_of_policy.filter_map(|change| change.after.as_ref());
    added_statements.any(|added| has_longer_list(removed, added))
}

/// Whether a statement has got more actions, or more resources, and is otherwise the same.
fn has_longer_list(before: &Value, after: &Value) -> bool {
    ["Action", "Resource"].into_iter().any(|field| {
        let old = as_texts(&before[field]);
        let new = as_texts(&after[field]);
        let only_gains_items = old.len() < new.len() && old.iter().all(|item| new.contains(item));
        only_gains_items && differ_only_in(field, before, after)
    })
}

fn differ_only_in(field: &str, before: &Value, after: &Value) -> bool {
    let mut names = [before, after].into_iter().filter_map(Value::as_object).flat_map(serde_json::Map::keys);
    before[field] != after[field] && names.all(|name| name == field || before.get(name) == after.get(name))
}

/// Describes a removed and an added statement as one edit. Returns `None` if they are unrelated, and also if `removed`
/// removes no statement or `added` adds none.
fn edit_in_words(removed: &StatementChange, added: &StatementChange) -> Option<String> {
    let before = removed.before.as_ref()?;
    let after = added.after.as_ref()?;
    if removed.property != added.property {
        return None;
    }

    // For example, a queue is replaced. The old statement has the old ARN, and the new statement waits for the new ARN.
    // Both ARNs are written as `Queue.Arn`, so the statements differ but read the same.
    if before != after && as_text(before) == as_text(after) {
        return Some(format!("~ {}: gets the new id or ARN", whole_statement_in_words(after)));
    }

    let field = ["Action", "Resource"].into_iter().find(|field| differ_only_in(field, before, after))?;
    let old = as_texts(&before[field]);
    let new = as_texts(&after[field]);
    // If the two lists share no item, the statements are easier to read in full than as one edit.
    if !old.iter().any(|item| new.contains(item)) {
        return None;
    }

    let parts = list_changes_in_words(&old, &new);
    // If the list neither gains nor loses an item, an item names a replaced resource, or the items are reordered.
    if parts.is_empty() {
        let what = if has_unknown(after) { "gets the new id or ARN" } else { "only the order changes" };
        return Some(format!("~ {}: {what}", whole_statement_in_words(after)));
    }

    let mut unchanged_part = after.clone();
    unchanged_part[field] = "…".into();
    Some(format!("~ {}: {}", whole_statement_in_words(&unchanged_part), parts.join("; ")))
}

/// Says which items a list gains and which it loses, as in `["adds a:C", "removes a:B"]`.
fn list_changes_in_words(old: &[String], new: &[String]) -> Vec<String> {
    let added: Vec<&str> = new.iter().filter(|item| !old.contains(item)).map(String::as_str).collect();
    let removed: Vec<&str> = old.iter().filter(|item| !new.contains(item)).map(String::as_str).collect();

    let mut parts = Vec::new();
    if !added.is_empty() {
        parts.push(format!("adds {}", added.join(", ")));
    }
    if !removed.is_empty() {
        parts.push(format!("removes {}", removed.join(", ")));
    }
    parts
}

/// Describes a statement that an update adds or removes.
fn statement_in_words(change: &StatementChange) -> String {
    let (sign, content) = match &change.after {
        Some(after) => ('+', after),
        None => ('-', change.before.as_ref().unwrap_or(&Value::Null)),
    };
    format!("{sign} {}", whole_statement_in_words(content))
}

/// Describes a policy statement with its effect, its principals and its `Sid`.
fn whole_statement_in_words(content: &Value) -> String {
    let mut words = vec![as_text(&content["Effect"])];
    for (field, prefix) in [("Principal", ""), ("NotPrincipal", "all but ")] {
        if let Some(principal) = content.get(field) {
            words.push(format!("{prefix}{}:", principals(principal).join(", ")));
        }
    }
    words.push(actions_and_scope_in_words(content));
    if let Some(sid) = content["Sid"].as_str() {
        words.push(format!("({sid})"));
    }
    words.join(" ")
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
    fn a_changed_statement_shows_what_is_added_and_removed() {
        let policy = |actions: Value| json!({ "PolicyDocument": { "Statement": [{ "Effect": "Allow", "Action": actions, "Resource": "arn:q" }] } });
        let changes = crate::stack_plan::permission_changes::changed_statements(
            &policy(json!(["a:A", "a:B"])),
            &policy(json!(["a:A", "a:C"])),
        );
        assert_eq!(statements_in_words(&changes), ["~ Allow … on arn:q: adds a:C; removes a:B"]);
    }

    #[test]
    fn a_statement_in_another_order_is_shown_once() {
        let statement =
            |resources: [&str; 2]| json!({ "Effect": "Allow", "Action": "a:A", "Resource": resources });
        let changes: Vec<StatementChange> = from_json(&json!([
            { "property": "Policy", "before": statement(["A", "B"]) },
            { "property": "Policy", "after": statement(["B", "A"]) },
        ]));
        assert_eq!(statements_in_words(&changes), ["~ Allow a:A on B, A: only the order changes"]);
    }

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

    #[test]
    fn a_statement_about_a_replaced_resource_is_shown_once() {
        let statement = |resource: &str| json!({ "Effect": "Allow", "Action": "a:A", "Resource": resource });
        let changes: Vec<StatementChange> = from_json(&json!([
            { "property": "Policy", "before": statement("Web/Jobs.Arn") },
            { "property": "Policy", "after": statement("(known after `Web/Jobs.Arn`)") },
        ]));
        assert_eq!(statements_in_words(&changes), ["~ Allow a:A on Web/Jobs.Arn: gets the new id or ARN"]);
    }
}
