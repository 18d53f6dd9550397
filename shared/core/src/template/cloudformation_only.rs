//! Features of resources that only CloudFormation has: what an `UpdatePolicy` asks for, such as rolling updates and traffic
//! shifting by `CodeDeploy`, signals of instances, and the macros with which AWS rotates secrets.
//!
//! Such a resource gets a single-resource stack ([`crate::provider::single_resource_stack`]). Its attributes then stand among its
//! properties, so that their references count, and a change of them is a change of the resource.
//!
//! Instances read their configuration from a stack, and send their signals to it, with the programs `cfn-init` and
//! `cfn-signal`. Their user data names the stack and the resource. So the stack of the app is replaced there by that of the
//! resource.
//!
//! Source: AWS CloudFormation Template Reference, "`UpdatePolicy` attribute", "`CreationPolicy` attribute", "cfn-signal",
//! "`AWS::Serverless` transform", "`AWS::SecretsManager` transform".

use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde_json::{Map, Value, json};

use super::Resource;
use crate::json::{edit_strings, listed};
use crate::resource_types::{self, facts};

pub use crate::resource_types::{APPLICATION, WAIT_CONDITION};

/// The attributes that stand among the properties.
pub const ATTRIBUTES: [&str; 4] = ["CreationPolicy", "Metadata", TRANSFORM, "UpdatePolicy"];

/// The section of a template that declares its macros. Among the properties of a resource, it names the macro that the resource needs.
pub const TRANSFORM: &str = "Transform";

/// The field in the section `Metadata` of a template that says that CloudFormation has deployed it. The record then gets what
/// CloudFormation has made of these attributes, and the next deploy carries them out.
pub const BY_CLOUDFORMATION: &str = "cdkd:by-cloudformation";

/// The property with the name of the stack, if instances have to know it.
pub const STACK_NAME: &str = "StackName";

/// The ARNs of the stacks for the resources of a stack.
const OWN_STACKS: &str = "arn:${AWS::Partition}:cloudformation:${AWS::Region}:${AWS::AccountId}:stack/cdkd-resource-${AWS::StackName}-*";

/// Whether resources of a type can have such attributes.
pub fn may_have_attributes(type_name: &str) -> bool {
    let facts = facts(type_name);
    facts.acts_on_any_policy
        || facts.may_wait_for_signals
        || !facts.update_policies.is_empty()
        || facts.needed_macro.is_some()
}

fn macros() -> impl Iterator<Item = (&'static str, &'static str)> {
    resource_types::all().filter_map(|facts| facts.needed_macro)
}

/// Whether only a macro can carry out a property.
pub fn is_for_macro(property: &str) -> bool {
    macros().any(|(known, _)| known == property)
}

/// Whether a single-resource stack can have a macro.
pub(super) fn is_supported_macro(name: &str) -> bool {
    macros().any(|(_, prefix)| name.starts_with(prefix))
}

/// Returns the property for which a resource needs a macro, and how the names of its versions begin.
fn needed_macro(type_name: &str, properties: &Value) -> Option<(&'static str, &'static str)> {
    facts(type_name).needed_macro.filter(|(property, _)| properties.get(property).is_some())
}

/// Returns the logical id of a resource for which a macro makes a nested stack.
pub fn find_resource_with_macro(template: &Value) -> Option<&str> {
    let mut resources = template["Resources"].as_object().into_iter().flatten();
    let is_made = |resource: &Value| {
        needed_macro(resource["Type"].as_str().unwrap_or_default(), &resource["Properties"]).is_some()
    };
    resources.find(|(_, resource)| is_made(resource)).map(|(logical_id, _)| logical_id.as_str())
}

/// Returns the property for which a resource needs a macro that its template does not have, and how the name of the macro begins.
pub(super) fn missing_macro(resource: &Resource) -> Option<(&'static str, &'static str)> {
    needed_macro(&resource.type_name, &resource.properties)
        .filter(|_| resource.properties.get(TRANSFORM).is_none())
}

/// Whether a resource with these properties needs a single-resource stack because of its attributes.
pub fn is_needed(type_name: &str, properties: &Value) -> bool {
    may_have_attributes(type_name) && ATTRIBUTES.iter().any(|name| properties.get(name).is_some())
}

/// Whether cdkd does what a part of an `UpdatePolicy` or a `CreationPolicy` says.
pub(super) fn is_supported(resource: &Resource, attribute: &str, part: &str) -> bool {
    // This keeps an update from resetting the size of a group. cdkd sends only what has changed in the template.
    part == "AutoScalingScheduledAction" || resource.properties[attribute].get(part).is_some()
}

/// Whether a part is refused only because no user data sends the signals for which it waits.
pub(super) fn lacks_signals(resource: &Resource, part: &str) -> bool {
    let waits = part == "ResourceSignal" || part == "AutoScalingRollingUpdate";
    waits && facts(&resource.type_name).may_wait_for_signals
}

/// Removes the attributes from resources that CloudFormation has created.
pub(super) fn remove_attributes(resources: &mut IndexMap<String, Resource>) {
    for resource in resources.values_mut() {
        resource.creation_policy = Value::Null;
        resource.update_policy = Value::Null;
    }
}

/// Writes the macro that a resource needs among its properties. `macros` are those of the template.
pub(super) fn note_macros(resources: &mut IndexMap<String, Resource>, macros: &[String]) {
    for resource in resources.values_mut() {
        let Some((_, prefix)) = needed_macro(&resource.type_name, &resource.properties) else { continue };
        if let Some(name) = macros.iter().find(|name| name.starts_with(prefix)) {
            resource.properties[TRANSFORM] = json!(name);
        }
    }
}

/// Moves the attributes that only CloudFormation carries out to the properties. `stack` is the name of the stack.
pub(super) fn move_attributes(resources: &mut IndexMap<String, Resource>, stack: &str) {
    move_init_to_groups(resources);
    let may_wait = |resource: &Resource| facts(&resource.type_name).may_wait_for_signals;
    let wanted =
        resources.iter().filter(|(_, it)| may_wait(it) && (waits_for_signals(it) || !init(it).is_empty()));
    let wanted: BTreeSet<String> = wanted.map(|(id, _)| id.clone()).collect();
    let mut named = BTreeSet::new();
    if !wanted.is_empty() {
        for resource in resources.values_mut() {
            replace_stack_names(&mut resource.properties, stack, &wanted, &mut named);
            replace_stack_names(&mut resource.metadata, stack, &wanted, &mut named);
        }
    }
    for (id, resource) in resources {
        let is_named = named.contains(id);
        if !is_named && (waits_for_signals(resource) || !has_update_by_cloudformation(resource)) {
            continue;
        }
        if is_named {
            resource.properties[STACK_NAME] = json!({ "Fn::Join": ["", stack_name(id)] });
            resource.properties["Metadata"] = init(resource).into();
        }
        for (name, attribute) in
            [("CreationPolicy", &resource.creation_policy), ("UpdatePolicy", &resource.update_policy)]
        {
            if attribute.as_object().is_some_and(|parts| !parts.is_empty()) {
                resource.properties[name] = attribute.clone();
            }
        }
    }
}

/// Moves the metadata that `cfn-init` reads from launch templates to the groups that use them. The single-resource stack of a group has
/// nothing else.
fn move_init_to_groups(resources: &mut IndexMap<String, Resource>) {
    let templates = resources.iter().filter(|(_, it)| facts(&it.type_name).has_user_data_of_group);
    let with_init = templates.filter(|(_, it)| !init(it).is_empty()).map(|(id, _)| id.clone());
    for template in with_init.collect::<Vec<String>>() {
        let uses = |it: &Resource| {
            // The stack of another group has a name that instances do not know.
            let is_known = waits_for_signals(it) || !has_update_by_cloudformation(it);
            facts(&it.type_name).is_group_of_instances
                && is_known
                && init(it).is_empty()
                && refers_to(&it.properties, &template)
        };
        let mut groups = resources.iter().filter(|(_, it)| uses(it)).map(|(id, _)| id.clone());
        let (Some(group), None) = (groups.next(), groups.next()) else { continue };
        let Some(launching) = resources.get_mut(&template) else { continue };
        let metadata = init(launching);
        rename_resource(&mut launching.properties, &template, &group);
        if let Some(group) = resources.get_mut(&group) {
            for (name, value) in metadata {
                group.metadata[name] = value;
            }
        }
    }
}

fn refers_to(value: &Value, id: &str) -> bool {
    match value {
        Value::Object(fields) => {
            value["Ref"] == id
                || value["Fn::GetAtt"][0] == id
                || fields.values().any(|field| refers_to(field, id))
        }
        Value::Array(items) => items.iter().any(|item| refers_to(item, id)),
        _ => false,
    }
}

/// Lets commands name another resource.
fn rename_resource(value: &mut Value, id: &str, other: &str) {
    let (before, after) = (format!("--resource {id}"), format!("--resource {other}"));
    edit_strings(value, &mut |text| {
        let mut from = 0;
        while let Some(at) = text.get(from..).and_then(|rest| rest.find(&before)).map(|at| from + at) {
            from = at + before.len();
            if is_end_of_id(text, from) {
                text.replace_range(at..from, &after);
                from = at + after.len();
            }
        }
    });
}

fn has_update_by_cloudformation(resource: &Resource) -> bool {
    let has_any = |policy: &Value| policy.as_object().is_some_and(|parts| !parts.is_empty());
    let facts = facts(&resource.type_name);
    facts.acts_on_any_policy && (has_any(&resource.update_policy) || has_any(&resource.creation_policy))
        || facts.update_policies.iter().any(|part| resource.update_policy.get(part).is_some())
}

fn waits_for_signals(resource: &Resource) -> bool {
    let waits = &resource.update_policy["AutoScalingRollingUpdate"]["WaitOnResourceSignals"];
    let declines = waits.is_null() || *waits == json!(false) || waits == "false";
    resource.creation_policy.get("ResourceSignal").is_some() || !declines
}

/// Returns the metadata that `cfn-init` reads.
fn init(resource: &Resource) -> Map<String, Value> {
    let metadata = resource.metadata.as_object().into_iter().flatten();
    let read = metadata.filter(|(name, _)| name.starts_with("AWS::CloudFormation::"));
    read.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns the pieces of the name of the stack for a resource.
fn stack_name(logical_id: &str) -> [Value; 3] {
    [json!("cdkd-resource-"), json!({ "Ref": "AWS::StackName" }), json!(format!("-{logical_id}"))]
}

/// Finds commands with `--stack {stack} --resource {logical id}`, and replaces the stack by that of the resource. Notes for
/// which resources it has done so.
fn replace_stack_names(
    value: &mut Value,
    stack: &str,
    wanted: &BTreeSet<String>,
    named: &mut BTreeSet<String>,
) {
    match value {
        Value::String(text) => {
            // CDK writes the name itself into the commands of `addSignalOnExitCommand`.
            for (id, stack) in wanted.iter().flat_map(|id| [(id, "${AWS::StackName}"), (id, stack)]) {
                let command = |stack: &str| format!("--stack {stack} --resource {id}");
                let (before, after) = (command(stack), command(&format!("cdkd-resource-{stack}-{id}")));
                let mut from = 0;
                while let Some(at) = text.get(from..).and_then(|rest| rest.find(&before)).map(|at| from + at)
                {
                    from = at + before.len();
                    if is_end_of_id(text, from) {
                        text.replace_range(at..from, &after);
                        from = at + after.len();
                        named.insert(id.clone());
                    }
                }
            }
        }
        Value::Array(items) => {
            let mut at = 0;
            while at + 1 < items.len() {
                let follows = |id: &&String| {
                    items[at]["Ref"] == "AWS::StackName"
                        && items[at + 1].as_str().is_some_and(|text| {
                            let command = format!(" --resource {id}");
                            text.starts_with(&command) && is_end_of_id(text, command.len())
                        })
                };
                if let Some(id) = wanted.iter().find(follows) {
                    named.insert(id.clone());
                    items.splice(at..=at, stack_name(id));
                    at += 2;
                }
                at += 1;
            }
            for item in items {
                replace_stack_names(item, stack, wanted, named);
            }
        }
        Value::Object(fields) => {
            let is_call = |action: &Value| {
                action == "cloudformation:SignalResource" || action == "cloudformation:DescribeStackResource"
            };
            let calls = fields.get("Action").is_some_and(|actions| listed(actions).iter().any(is_call));
            if calls && fields.get("Resource").is_some_and(|resource| resource["Ref"] == "AWS::StackId") {
                // The role of the instances may do the same with the single-resource stacks.
                fields.insert(
                    "Resource".to_owned(),
                    json!([{ "Ref": "AWS::StackId" }, { "Fn::Sub": OWN_STACKS }]),
                );
            }
            fields.values_mut().for_each(|field| replace_stack_names(field, stack, wanted, named));
        }
        _ => {}
    }
}

/// Whether a logical id does not go on at this place.
fn is_end_of_id(text: &str, at: usize) -> bool {
    let next = text.get(at..).and_then(|rest| rest.chars().next());
    next.is_none_or(|next| !next.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::Template;

    const GROUP: &str = "AWS::AutoScaling::AutoScalingGroup";
    const INSTANCE: &str = "AWS::EC2::Instance";

    fn resources(document: &Value) -> IndexMap<String, Resource> {
        Template::parse(json!({ "Resources": document }).to_string().as_bytes(), "Web").unwrap().resources
    }

    #[test]
    fn a_shorter_id_reaches_every_signal() {
        let id = "Fleet".repeat(8);
        let mut script = json!(format!("cfn-init --resource {id}; cfn-signal --resource {id}"));
        rename_resource(&mut script, &id, "A");
        assert_eq!(script, "cfn-init --resource A; cfn-signal --resource A");
    }

    #[test]
    fn p14_a_group_has_the_configuration_of_its_launch_template() {
        let found = resources(&json!({
            "Launch": {
                "Type": "AWS::EC2::LaunchTemplate", "Metadata": {"AWS::CloudFormation::Init": {"config": {}}},
                "Properties": {"LaunchTemplateData": {"UserData": {"Fn::Base64": {"Fn::Join": ["", [
                    "cfn-init --stack ", {"Ref": "AWS::StackName"}, " --resource Launch -c default\ncfn-signal --stack ",
                    {"Ref": "AWS::StackName"}, " --resource Group",
                ]]}}}},
            },
            "Group": {
                "Type": GROUP, "CreationPolicy": {"ResourceSignal": {"Count": 1}},
                "Properties": {"LaunchTemplate": {"LaunchTemplateId": {"Ref": "Launch"}}},
            },
        }));
        assert_eq!(
            found["Group"].properties["Metadata"],
            json!({"AWS::CloudFormation::Init": {"config": {}}})
        );
        let commands = found["Launch"].properties.to_string();
        assert!(
            !commands.contains("--resource Launch") && commands.matches("cdkd-resource-").count() == 2,
            "{commands}"
        );
    }

    #[test]
    fn p14_instances_send_their_signals_to_the_own_stack_of_their_resource() {
        let signal = |id: &str| {
            json!({"Fn::Base64": {"Fn::Join": ["", [
                "cfn-init --stack ", {"Ref": "AWS::StackName"}, format!(" --resource {id} -c default\ncfn-signal --stack "),
                {"Ref": "AWS::StackName"}, format!(" --resource {id}\n"),
            ]]}})
        };
        let found = resources(&json!({
            "Box": {
                "Type": INSTANCE, "Properties": {"UserData": signal("Box")}, "CreationPolicy": {"ResourceSignal": {"Count": 1}},
                "Metadata": {"AWS::CloudFormation::Init": {"config": {}}, "aws:cdk:path": "Web/Box"},
            },
            "Launch": {"Type": "AWS::EC2::LaunchTemplate", "Properties": {"LaunchTemplateData": {
                "UserData": {"Fn::Base64": {"Fn::Sub": "cfn-signal --stack ${AWS::StackName} --resource GroupOfOthers; cfn-signal --stack ${AWS::StackName} --resource Group"}},
            }}},
            "Group": {"Type": GROUP, "UpdatePolicy": {"AutoScalingRollingUpdate": {"WaitOnResourceSignals": true}}},
            "May": {"Type": "AWS::IAM::ManagedPolicy", "Properties": {"PolicyDocument": {"Statement": [
                {"Action": ["cloudformation:SignalResource"], "Effect": "Allow", "Resource": {"Ref": "AWS::StackId"}},
                {"Action": "s3:GetObject", "Effect": "Allow", "Resource": "*"},
            ]}}},
            "Exit": {"Type": GROUP, "CreationPolicy": {"ResourceSignal": {}}},
            "OfExit": {"Type": "AWS::EC2::LaunchTemplate", "Properties": {"LaunchTemplateData": {"UserData": {"Fn::Base64": {
                "Fn::Join": ["", ["cfn-signal --stack Web --resource Exit --region ", {"Ref": "AWS::Region"}]],
            }}}}},
            "Wait": {"Type": WAIT_CONDITION, "CreationPolicy": {"ResourceSignal": {"Count": 1}}},
            "Signaller": {"Type": INSTANCE, "Properties": {"UserData": signal("Wait")}},
            // Nobody signals this group.
            "Groups": {"Type": GROUP, "CreationPolicy": {"ResourceSignal": {}}},
            "Plain": {"Type": INSTANCE, "Properties": {"UserData": signal("Plain")}},
        }));
        let own = |id: &str| json!(["cdkd-resource-", {"Ref": "AWS::StackName"}, format!("-{id}")]);
        let words = &found["Box"].properties["UserData"]["Fn::Base64"]["Fn::Join"][1];
        assert_eq!(json!([words[1], words[2], words[3]]), own("Box"));
        assert_eq!(json!([words[5], words[6], words[7]]), own("Box"));
        assert_eq!(found["Box"].properties[STACK_NAME], json!({"Fn::Join": ["", own("Box")]}));
        assert_eq!(found["Box"].properties["Metadata"], json!({"AWS::CloudFormation::Init": {"config": {}}}));
        assert_eq!(found["Box"].properties["CreationPolicy"], found["Box"].creation_policy);
        let launch = found["Launch"].properties.to_string();
        assert!(
            launch.contains("--stack cdkd-resource-${AWS::StackName}-Group --resource Group\""),
            "{launch}"
        );
        let needed: Vec<&str> = found
            .iter()
            .filter(|(_, resource)| is_needed(&resource.type_name, &resource.properties))
            .map(|(id, _)| id.as_str())
            .collect();
        assert_eq!(needed, ["Box", "Group", "Exit", "Wait"]);
        let exit = found["OfExit"].properties.to_string();
        assert!(exit.contains("--stack cdkd-resource-Web-Exit --resource Exit "), "{exit}");
        assert_eq!(found["Wait"].properties[STACK_NAME], json!({"Fn::Join": ["", own("Wait")]}));
        let statements = &found["May"].properties["PolicyDocument"]["Statement"];
        assert_eq!(statements[0]["Resource"], json!([{"Ref": "AWS::StackId"}, {"Fn::Sub": OWN_STACKS}]));
        assert_eq!(statements[1]["Resource"], "*");
        assert_eq!(found["Plain"].properties, json!({"UserData": signal("Plain")}));
    }
}
