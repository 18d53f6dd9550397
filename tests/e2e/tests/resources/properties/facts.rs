//! What a service says of a resource, in a form that is the same for two resources with the same properties.

use std::collections::BTreeSet;

use cdkd_test_support::{Api, Json, Query, Xml};
use serde_json::{Value, json};

use super::Trial;

/// Each value that is not empty, as `path=value`.
pub(super) type Facts = BTreeSet<String>;

/// Asks the service about a resource. The rows of its stack tell only what it and its parents are called.
pub(super) fn facts(api: &Api, samples: &Value, stack: &str, rows: &Value, trial: &Trial<'_>) -> Facts {
    let row = &rows[&trial.logical_id];
    let known = [&row["attributes"], &row["properties"]].into_iter().filter_map(Value::as_object).flatten();
    let known: Vec<(&String, &str)> =
        known.filter_map(|(name, value)| Some((name, value.as_str()?))).collect();
    let reads = trial.of_type["reads"].to_string();
    let reads = known.iter().fold(reads, |reads, (name, value)| reads.replace(&format!("<{name}>"), value));
    let mut found = Vec::new();
    for read in reads.parse::<Value>().unwrap().as_array().unwrap() {
        let action = read[1].as_str().unwrap();
        flatten(action, &ask(api, read[0].as_str().unwrap(), action, &read[2]), &mut found);
    }
    assert!(!found.is_empty(), "{reads} finds nothing");

    let own = trial.own(stack);
    let is_generated = |name: &str| texts(&trial.of_type["generated"]).any(|generated| generated == name);
    let mut names: Vec<_> =
        known.into_iter().filter(|(name, value)| is_generated(name) && !value.contains(&own)).collect();
    let parents = samples["parents"].as_object().unwrap().keys();
    names.extend(parents.map(|parent| (parent, rows[parent]["physicalId"].as_str().unwrap())));
    let general = |fact: String| {
        names
            .iter()
            .fold(fact.replace(&own, "$own"), |fact, (name, value)| fact.replace(value, &format!("<{name}>")))
    };
    let counts = |fact: &String| !texts(&trial.of_type["ignored"]).any(|ignored| fact.contains(ignored));
    found.into_iter().map(general).filter(counts).collect()
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn ask(api: &Api, service: &str, action: &str, input: &Value) -> Value {
    let query = |service: Query| {
        let parameters = input.as_object().unwrap().iter();
        let parameters: Vec<_> =
            parameters.map(|(name, value)| (name.as_str(), value.as_str().unwrap())).collect();
        api.query(service, action, &parameters).map(|answer| tree(&answer))
    };
    let answer = match service {
        "codebuild" => api.json(Json::CodeBuild, action, input),
        "ec2" => query(Query::Ec2),
        "events" => api.json(Json::Events, action, input),
        "iam" => query(Query::Iam),
        "kms" => api.json(Json::Kms, action, input),
        "logs" => api.json(Json::Logs, action, input),
        "s3" => api
            .bucket_setting(input.as_str().unwrap(), action)
            .map(|found| found.map_or_default(|text| tree(&Xml::parse(&text).unwrap()))),
        "sns" => query(Query::Sns),
        "sqs" => api.json(Json::Sqs, action, input),
        _ => panic!("there is no service {service}"),
    };
    match answer {
        // A role has an inline policy only in some trials.
        Err(error) if error.code() == Some("NoSuchEntity") => Value::Null,
        answer => answer.unwrap_or_else(|error| panic!("{action} {input}: {error}")),
    }
}

/// Converts XML. An element with a key and a value becomes one field.
fn tree(element: &Xml) -> Value {
    match &element.children[..] {
        [] => json!(element.text.trim()),
        [key, value] if key.name.eq_ignore_ascii_case("key") => json!({ &key.text: value.text }),
        children => children.iter().map(|child| json!({ &child.name: tree(child) })).collect(),
    }
}

/// Adds the facts in a value. The order of lists, the layout of documents and the marks of cdkd do not count.
fn flatten(path: &str, value: &Value, facts: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            let is_mark = |text: &str| text.starts_with("cdkd:");
            if !fields.values().filter_map(Value::as_str).any(is_mark) {
                for (name, field) in fields.iter().filter(|(name, _)| !is_mark(name) && *name != "requestId")
                {
                    flatten(&format!("{path}/{name}"), field, facts);
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| flatten(path, item, facts)),
        Value::String(text) => match text.parse::<Value>() {
            Ok(document) if document.is_object() => flatten(path, &document, facts),
            _ if text.is_empty() => {}
            _ => facts.push(format!("{path}={text}")),
        },
        Value::Null => {}
        other => facts.push(format!("{path}={other}")),
    }
}
