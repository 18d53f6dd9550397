//! Says in words how a resource widens permissions.

use serde_json::Value;

/// Describes an entry of the field `rights` of a plan's document.
pub(super) fn in_words(right: &Value) -> String {
    let content = &right["what"];
    let name = || right["id"].as_str().unwrap_or_default().to_owned();
    let who = || {
        let given = texts(&right["who"]);
        let who = if given.is_empty() { principals(&content["Principal"]) } else { given };
        if who.is_empty() { name() } else { who.join(", ") }
    };
    match right["change"].as_str().unwrap_or_default() {
        "allow" => format!("+ {} may {}", who(), statement(content)),
        "noLongerDeny" => format!("- {} is no longer denied {}", who(), statement(content)),
        "attach" => format!("+ {} gets the policy {}", name(), text(content)),
        "unbind" => format!("- {} loses the permissions boundary {}", name(), text(content)),
        "letOut" => format!("+ {} to {}", traffic(content), peer(content)),
        _ => format!("+ {} from {}", traffic(content), peer(content)),
    }
}

/// Describes an entry of the field `statements` of a resource.
pub(super) fn statement_in_words(entry: &Value) -> String {
    let (sign, content) = entry.get("after").map_or(('-', &entry["before"]), |after| ('+', after));
    let mut words = vec![sign.to_string(), text(&content["Effect"])];
    for (field, joint) in [("Principal", ""), ("NotPrincipal", "all but ")] {
        words.extend(content.get(field).map(|who| format!("{joint}{}:", principals(who).join(", "))));
    }
    words.push(statement(content));
    words.extend(content["Sid"].as_str().map(|sid| format!("({sid})")));
    words.join(" ")
}

/// Describes the actions, resources and conditions of a statement.
fn statement(content: &Value) -> String {
    let except = texts(&content["NotAction"]).join(", ");
    let actions = texts(&content["Action"]).join(", ");
    let mut words = vec![if except.is_empty() { actions } else { format!("do everything but {except}") }];
    for (field, joint) in [("Resource", "on"), ("NotResource", "on everything but"), ("SourceArn", "for")] {
        let named = texts(&content[field]).join(", ");
        if !named.is_empty() {
            words.push(format!("{joint} {named}"));
        }
    }
    if !content["Condition"].is_null() {
        words.push(format!("if {}", content["Condition"]));
    }
    words.join(" ")
}

/// Returns the names of principals, such as `lambda.amazonaws.com`.
fn principals(principal: &Value) -> Vec<String> {
    let named = match principal {
        Value::Object(kinds) => kinds.values().flat_map(texts).collect(),
        other => texts(other),
    };
    named.into_iter().map(|name| if name == "*" { "everybody".to_owned() } else { name }).collect()
}

fn traffic(rule: &Value) -> String {
    let protocol = match text(&rule["IpProtocol"]).as_str() {
        "-1" => return "all traffic".to_owned(),
        protocol => protocol.to_owned(),
    };
    let (from, to) = (text(&rule["FromPort"]), text(&rule["ToPort"]));
    if from == to { format!("{protocol} {from}") } else { format!("{protocol} {from}-{to}") }
}

fn peer(rule: &Value) -> String {
    const PEERS: [&str; 7] = [
        "CidrIp",
        "CidrIpv6",
        "SourceSecurityGroupId",
        "DestinationSecurityGroupId",
        "SourceSecurityGroupName",
        "SourcePrefixListId",
        "DestinationPrefixListId",
    ];
    PEERS.iter().map(|field| text(&rule[*field])).find(|peer| !peer.is_empty()).unwrap_or_default()
}

/// Returns a text, or the texts of a list.
fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items.iter().map(text).collect(),
        one => vec![text(one)],
    }
}

/// Returns a text without quotes, and anything else as JSON. A value that will be known after `Queue.Arn` is called so.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.replace("(known after `", "").replace("`)", ""),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_right_is_a_sentence() {
        let trust = json!({ "Principal": { "Service": "lambda.amazonaws.com" }, "Action": "sts:AssumeRole" });
        let bucket = json!({
            "Principal": "*", "Action": ["s3:GetObject"], "Resource": "arn:b/*", "Condition": { "Bool": { "x": "y" } },
        });
        let table = [
            (json!({ "change": "allow", "what": trust }), "+ lambda.amazonaws.com may sts:AssumeRole"),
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
                json!({ "change": "letIn", "what": { "IpProtocol": "tcp", "FromPort": 80, "ToPort": 443, "CidrIp": "0.0.0.0/0" } }),
                "+ tcp 80-443 from 0.0.0.0/0",
            ),
            (
                json!({ "change": "letOut", "what": { "IpProtocol": "-1", "CidrIpv6": "::/0" } }),
                "+ all traffic to ::/0",
            ),
        ];
        for (right, expected) in table {
            assert_eq!(in_words(&right), expected);
        }
    }
}
