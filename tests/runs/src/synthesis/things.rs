//! Writes the part of a template that has the things of a stack.

use serde_json::{Value, json};

use crate::app::things::{CHOICES, FOREIGN, Letter, OUTSIDE, PREFIX, Thing, ThingKind, Things};
use crate::aws::cloud::{PARAMETER, function_arn};
use crate::aws::handlers::KEYED_HANDLER;
use crate::aws::types::{self, INVALID, topic_arn};
use crate::aws::{named_entries, settings};

/// The property by which the checker tells a parameter that is a thing from one in a slot.
pub const PARAMETER_MARK: (&str, &str) = ("DataType", "text");

const NEVER: &str = "Never";

/// Returns a template with the things of a stack. It has an output with the `Ref` of each.
pub fn template(things: &Things) -> Value {
    let mut template = json!({
        "Conditions": { NEVER: { "Fn::Equals": ["a", "b"] } }, "Resources": {}, "Outputs": {},
    });

    for (letter, thing) in &things.declared {
        let id = format!("{PREFIX}{letter}");
        add(&mut template, &id, resource(things, *letter, thing));
        if let Some(name) = things.export_name(*letter) {
            template["Outputs"][&id]["Export"] = json!({ "Name": name });
        }
    }
    for (number, name) in things.imports.iter().enumerate() {
        add(
            &mut template,
            &format!("{PREFIX}Import{number}"),
            parameter(&json!({ "Fn::ImportValue": name })),
        );
    }
    if things.reads_late_settings {
        let value = json!(settings::references_to(settings::LATE_NAME));
        add(&mut template, &format!("{PREFIX}Reader"), parameter(&value));
    }

    // A template needs a resource.
    if things.declared.is_empty() {
        let mut placeholder = parameter(&json!(INVALID));
        placeholder["Condition"] = json!(NEVER);
        add(&mut template, PREFIX, placeholder);
    }
    template
}

fn add(template: &mut Value, id: &str, resource: Value) {
    if resource.get("Condition").is_none() {
        template["Outputs"][id] = json!({ "Value": { "Ref": id } });
    }
    template["Resources"][id] = resource;
}

fn parameter(value: &Value) -> Value {
    let (mark, is_set) = PARAMETER_MARK;
    json!({ "Type": PARAMETER, "Properties": { "Type": "String", mark: is_set, "Value": value } })
}

const fn type_name(kind: ThingKind) -> &'static str {
    match kind {
        ThingKind::Table => types::TABLE,
        ThingKind::Role => types::ROLE,
        ThingKind::Policy => types::POLICY,
        ThingKind::RolePolicy => types::ROLE_POLICY,
        ThingKind::KeyAlias => types::KEY_ALIAS,
        ThingKind::Subscription => types::SUBSCRIPTION,
        ThingKind::TopicPolicy => types::TOPIC_POLICY,
        ThingKind::Group => types::GROUP,
        ThingKind::Filter => types::FILTER,
        ThingKind::Stream => types::STREAM,
        ThingKind::Check => types::CHECK,
        ThingKind::Parameter => PARAMETER,
        ThingKind::InStack => types::IN_STACK,
        ThingKind::Keyed => types::KEYED,
        ThingKind::Namespace => types::NAMESPACE,
        ThingKind::Permission => types::PERMISSION,
        ThingKind::Integration => types::INTEGRATION,
        ThingKind::Route => types::ROUTE,
    }
}

fn resource(things: &Things, letter: Letter, thing: &Thing) -> Value {
    let mut properties = properties(things, letter, thing);
    if let Some(properties) = properties.as_object_mut() {
        properties.retain(|_, value| !value.is_null());
    }

    let mut resource = json!({ "Type": type_name(thing.kind), "Properties": properties });
    for (policy, choices) in [("DeletionPolicy", [9, 10]), ("UpdateReplacePolicy", [10, 11])] {
        if choices.contains(&thing.policy) {
            resource[policy] = json!("Retain");
        }
    }
    if thing.is_off {
        resource["Condition"] = json!(NEVER);
    }
    resource
}

/// Returns a reference to a thing of one of these kinds, or the name of a parent outside of the app.
fn reference(things: &Things, kinds: &[ThingKind], choice: usize) -> Value {
    let fitting = things.declared.iter().filter(|(_, thing)| !thing.is_off && kinds.contains(&thing.kind));
    let letters: Vec<_> = fitting.map(|(letter, _)| letter).collect();

    if choice < 4 || letters.is_empty() {
        return json!(OUTSIDE[choice % 2]);
    }
    json!({ "Ref": format!("{PREFIX}{}", letters[choice % letters.len()]) })
}

/// Returns the properties of a thing, with `null` for those that it does not have.
fn properties(things: &Things, letter: Letter, thing: &Thing) -> Value {
    use ThingKind::{Check, Filter, Group, InStack, Keyed, Policy, Role, Table};

    let Thing { parent, more, .. } = *thing;
    let name = ["x", "y", "x", "y", "x", "x", "y", "x", "y", "x", "z", FOREIGN][thing.name];
    let own_name = (thing.name >= 5).then_some(name);
    let setting = format!("s{}", thing.setting % 3);
    let fixed = format!("f{}", thing.fixed % 2);
    let optional = Some(thing.optional % 3).filter(|number| *number > 0);
    let optional_text = optional.map(|number| number.to_string());
    let tag = Some(thing.tag % 3).filter(|number| *number > 0).map(|number| format!("t{number}"));
    let tags = tag.as_ref().map(|tag| json!([{ "Key": "team", "Value": tag }]));
    let document = json!({ "Id": setting });
    let targets = [parent].into_iter().chain((more >= 6).then(|| more * 5 % CHOICES));

    match thing.kind {
        Table => json!({
            "TableName": own_name, "KeySchema": [{ "AttributeName": fixed }], "TableClass": setting,
            "BillingMode": optional_text, "Tags": tags,
        }),
        Role => json!({
            "RoleName": own_name, "Path": fixed, "AssumeRolePolicyDocument": document, "Tags": tags,
            "MaxSessionDuration": optional.map(|number| number * 7200),
            "Policies": (more >= 6).then(|| json!([{ "PolicyName": (["x", "y"][more % 2]), "PolicyDocument": document }])),
        }),
        Policy => json!({
            "PolicyName": name, "PolicyDocument": document,
            "Roles": targets.map(|choice| reference(things, &[Role], choice)).collect::<Value>(),
        }),
        ThingKind::RolePolicy => {
            json!({ "PolicyName": name, "PolicyDocument": document, "RoleName": reference(things, &[Role], parent) })
        }
        ThingKind::KeyAlias => json!({ "AliasName": name, "TargetKeyId": setting }),
        ThingKind::Subscription => json!({
            "TopicArn": topic_arn(OUTSIDE[0]), "Protocol": "sqs", "Endpoint": name, "SubscriptionRoleArn": setting,
            "FilterPolicyScope": optional_text,
        }),
        ThingKind::TopicPolicy => {
            let topics = targets.map(|choice| if choice == 11 { FOREIGN } else { OUTSIDE[choice % 2] });
            json!({ "PolicyDocument": document, "Topics": topics.map(topic_arn).collect::<Value>() })
        }
        Group => json!({ "LogGroupName": own_name, "RetentionInDays": optional, "Tags": tags }),
        Filter => json!({
            "FilterName": own_name, "LogGroupName": reference(things, &[Group], parent), "MetricTransformations": [],
            "FilterPattern": if more == 11 { INVALID } else { &setting },
        }),
        ThingKind::Stream => {
            json!({ "LogStreamName": own_name, "LogGroupName": reference(things, &[Group], parent) })
        }
        ThingKind::Namespace => json!({
            "NamespaceName": name, "AdminUsername": setting, types::LAST_SNAPSHOT: "last", "Tags": tags,
        }),
        ThingKind::Permission => json!({
            "FunctionName": OUTSIDE[parent % 2], "Action": "lambda:InvokeFunction", "Principal": setting,
        }),
        ThingKind::Integration => json!({
            "ApiId": OUTSIDE[thing.fixed % 2], "IntegrationType": "HTTP_PROXY", "IntegrationUri": setting,
            "Description": optional_text,
        }),
        // Two stacks can want the same key, but the routes of one stack cannot exchange theirs.
        ThingKind::Route => json!({
            "ApiId": OUTSIDE[0], "RouteKey": if name == FOREIGN { name.to_owned() } else { format!("GET /{letter}") },
            "AuthorizationType": "NONE", "OperationName": setting,
            "Target": reference(things, &[ThingKind::Integration], parent),
        }),
        Check => json!({ "HealthCheckConfig": { "Type": fixed, "ResourcePath": setting } }),
        ThingKind::Parameter => json!({
            "Name": own_name, "Type": "String", PARAMETER_MARK.0: PARAMETER_MARK.1,
            "Value": reference(things, &[Table, Keyed, Check, InStack, Filter, Policy], parent),
            "Description": optional_text, "Tags": tag.map(|tag| json!({ "team": tag })),
        }),
        InStack => {
            json!({ "Name": reference(things, &[Keyed], parent), "IPSetDescriptors": [{ "Value": setting }] })
        }
        Keyed => json!({ "ServiceToken": function_arn(KEYED_HANDLER), "Key": fixed, "Setting": setting,
            named_entries::PROPERTY: own_name }),
    }
}
