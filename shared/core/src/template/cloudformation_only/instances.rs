//! Rewrites the `cfn-init` and `cfn-signal` commands in a template, so that they work in a stack of cdkd.
//!
//! Instances read their *configuration* from a stack with `cfn-init`, and send their signals to it with `cfn-signal`.
//! Both need a real stack of CloudFormation, which a stack of cdkd is not.
//!
//! So a resource that has such a configuration in its `Metadata`,
//! or whose policies wait for signals, gets a single-resource stack with a name that is known in advance. In the stack `Web`,
//! `cfn-signal --stack Web --resource Group` becomes `cfn-signal --stack cdkd-resource-Web-Group --resource Group`.
//!
//! The template is changed in three steps:
//!
//! 1. The configuration of a launch template moves to its *launcher*, the only group or instance that uses it.
//! 2. Commands in all scripts get the names of the single-resource stacks.
//! 3. IAM statements that allow these commands for the stack also allow them for its single-resource stacks.
//!
//! Types are recognized by their `facts`. `may_wait_for_signals` marks Auto Scaling groups, instances and wait conditions.
//! `has_user_data_of_group` marks launch templates and launch configurations, which are both called launch templates here.
//!
//! Source: AWS CloudFormation Template Reference, "cfn-init", "cfn-signal", "cfn-get-metadata" and "cfn-hup".

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde_json::{Map, Value, json};

use super::STACK_PREFIX;
use super::script::{Edit, Word, commands, edit_texts};
use crate::json::{self, items_or_single};
use crate::name::LogicalId;
use crate::resource_types::facts;
use crate::template::Resource;

/// The pattern for the ARNs of all single-resource stacks of a stack.
const SINGLE_RESOURCE_STACKS_ARN: &str = "arn:${AWS::Partition}:cloudformation:${AWS::Region}:${AWS::AccountId}:stack/cdkd-resource-${AWS::StackName}-*";
/// The prefix of the `Metadata` entries that `cfn-init` reads, such as `AWS::CloudFormation::Init`.
const CONFIGURATION_PREFIX: &str = "AWS::CloudFormation::";

/// Takes the three steps of this module. Returns the logical ids of the resources that get a single-resource stack.
pub(super) fn redirect_to_single_resource_stacks(
    resources: &mut IndexMap<LogicalId, Resource>,
    stack: &str,
) -> BTreeSet<LogicalId> {
    let launchers = launchers(resources);

    // Step 1. The *target* of a logical id is the resource whose single-resource stack a command has to use for that
    // id. For example, the configuration of `LaunchTemplate` moves to `Group`, which becomes its target.
    let mut targets = move_configurations(resources, &launchers);

    // A resource that gets a single-resource stack is its own target.
    let mut ids_with_own_stack = BTreeSet::new();
    for (id, resource) in resources.iter() {
        if needs_stack_for_instances(resource) {
            ids_with_own_stack.insert(id.clone());
            targets.insert(id.clone(), id.clone());
        }
    }
    if ids_with_own_stack.is_empty() {
        return ids_with_own_stack;
    }

    // Steps 2 and 3.
    for (id, resource) in resources {
        // For example, the user data of a launch template signals `--resource $ID`. The signal goes to the launcher.
        let target_of_launcher = launchers.get(id).and_then(|launcher| targets.get(launcher));
        let default_target = targets.get(id).or(target_of_launcher);
        let redirection =
            Redirection { stack, targets: &targets, default_target: default_target.map(LogicalId::as_str) };
        for value in [&mut resource.properties, &mut resource.metadata] {
            edit_texts(value, &|script| redirection.edits(script));
            allow_single_resource_stacks(value);
        }
    }
    ids_with_own_stack
}

/// Whether instances will read the configuration of this resource, or send signals to it.
fn needs_stack_for_instances(resource: &Resource) -> bool {
    let facts = facts(&resource.type_name);
    let is_configured = !cfn_init_metadata(resource).is_empty();
    let is_launch_template = facts.cloudformation.has_user_data_of_group;
    // A launch template is still configured if step 1 could not move its configuration to a launcher.
    if is_launch_template && is_configured {
        return true;
    }
    facts.cloudformation.may_wait_for_signals && (is_configured || waits_for_signals(resource))
}

/// Whether the `CreationPolicy` or a rolling update of a resource waits for `cfn-signal`.
fn waits_for_signals(resource: &Resource) -> bool {
    if resource.creation_policy.get("ResourceSignal").is_some() {
        return true;
    }
    match &resource.update_policy["AutoScalingRollingUpdate"]["WaitOnResourceSignals"] {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => json::boolean(text) != Some(false),
        // This includes a function call, which may evaluate to true.
        _ => true,
    }
}

/// Returns the metadata that `cfn-init` reads.
pub(super) fn cfn_init_metadata(resource: &Resource) -> Map<String, Value> {
    let metadata = resource.metadata.as_object().into_iter().flatten();
    let for_cfn_init = metadata.filter(|(name, _)| name.starts_with(CONFIGURATION_PREFIX));
    for_cfn_init.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns for each launch template the group or the instance that uses it, if there is only one.
fn launchers(resources: &IndexMap<LogicalId, Resource>) -> BTreeMap<LogicalId, LogicalId> {
    let mut launchers = BTreeMap::new();
    for (id, resource) in resources {
        let is_launch_template = facts(&resource.type_name).cloudformation.has_user_data_of_group;
        if !is_launch_template {
            continue;
        }
        let mut users = resources.iter().filter(|(_, user)| starts_instances_from(user, id));
        if let Some((only_user, _)) = users.next()
            && users.next().is_none()
        {
            launchers.insert(id.clone(), only_user.clone());
        }
    }
    launchers
}

/// Whether a resource is a group or an instance that uses this launch template.
fn starts_instances_from(resource: &Resource, launch_template: &str) -> bool {
    let facts = facts(&resource.type_name);
    // `starts_instances` excludes wait conditions, which wait for signals too.
    let is_group_or_instance = facts.cloudformation.may_wait_for_signals && facts.timing.starts_instances;
    is_group_or_instance && refers_to(&resource.properties, launch_template)
}

/// Moves the configuration of each launch template to its launcher. Returns the launchers by the launch templates whose
/// configuration has moved. A launcher that has a configuration of its own gets nothing.
///
/// An instance needs no IAM permission to read from the stack that has created it, and that stack is the launcher's
/// single-resource stack. So after the move, `cfn-init` works without a permission.
fn move_configurations(
    resources: &mut IndexMap<LogicalId, Resource>,
    launchers: &BTreeMap<LogicalId, LogicalId>,
) -> BTreeMap<LogicalId, LogicalId> {
    let mut moved = BTreeMap::new();
    for (launch_template, launcher) in launchers {
        let entries_to_move = cfn_init_metadata(&resources[launch_template]);
        if entries_to_move.is_empty() || !cfn_init_metadata(&resources[launcher]).is_empty() {
            continue;
        }
        if let Some(remaining_metadata) = resources[launch_template].metadata.as_object_mut() {
            remaining_metadata.retain(|name, _| !name.starts_with(CONFIGURATION_PREFIX));
        }
        for (name, value) in entries_to_move {
            resources[launcher].metadata[name] = value;
        }
        moved.insert(launch_template.clone(), launcher.clone());
    }
    moved
}

/// Whether a value has a `Ref` or an `Fn::GetAtt` of the resource `id`, at any depth.
fn refers_to(value: &Value, id: &str) -> bool {
    match value {
        Value::Object(fields) => {
            is_reference_to(value, id) || fields.values().any(|field| refers_to(field, id))
        }
        Value::Array(items) => items.iter().any(|item| refers_to(item, id)),
        _ => false,
    }
}

/// Whether a value itself is a `Ref` or an `Fn::GetAtt` of the resource `id`.
fn is_reference_to(value: &Value, id: &str) -> bool {
    if value["Ref"] == id {
        return true;
    }
    // The argument is `"Id.Attribute"` or `["Id", "Attribute"]`.
    match &value["Fn::GetAtt"] {
        Value::String(dotted) => dotted.split_once('.').is_some_and(|(target, _)| target == id),
        argument => argument[0] == id,
    }
}

/// Extends each IAM statement that allows `cfn-init` or `cfn-signal` for this stack, so that it covers the
/// single-resource stacks too.
fn allow_single_resource_stacks(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(allow_single_resource_stacks),
        Value::Object(fields) => {
            if allows_signal_or_read(fields)
                && let Some(allowed_arns) = fields.get_mut("Resource")
                && mentions_own_stack(allowed_arns)
            {
                let mut arns = items_or_single(allowed_arns).to_vec();
                arns.push(json!({ "Fn::Sub": SINGLE_RESOURCE_STACKS_ARN }));
                *allowed_arns = Value::Array(arns);
                return;
            }
            fields.values_mut().for_each(allow_single_resource_stacks);
        }
        _ => {}
    }
}

/// Whether an object is an IAM statement with the action that `cfn-signal` or `cfn-init` needs.
fn allows_signal_or_read(statement: &Map<String, Value>) -> bool {
    let Some(actions) = statement.get("Action") else { return false };
    items_or_single(actions).iter().any(|action| {
        action == "cloudformation:SignalResource" || action == "cloudformation:DescribeStackResource"
    })
}

fn mentions_own_stack(arns: &Value) -> bool {
    json::strings(arns).any(|text| text.contains("AWS::StackId") || text.contains("AWS::StackName"))
}

/// Finds out which words of the scripts of one resource have to change.
struct Redirection<'r> {
    stack: &'r str,
    /// For each logical id that a command may name, the resource whose single-resource stack the command has to use. The two differ for
    /// a launch template whose configuration has moved.
    targets: &'r BTreeMap<LogicalId, LogicalId>,
    /// The target for commands that name no literal logical id. It is the target of the resource that has the script,
    /// or else the target of that resource's launcher.
    default_target: Option<&'r str>,
}

impl Redirection<'_> {
    /// Returns the replacements that make the commands of a script use the single-resource stacks.
    fn edits(&self, script: &str) -> Vec<Edit> {
        let mut edits = Vec::new();
        for words in commands(script) {
            // `cfn-hup` is the daemon that watches a configuration for changes. Its files have the lines `stack=…` and
            // `path=Resources.…`. `commands` splits at `=`, so each line is two words.
            match words.as_slice() {
                [setting, value] if setting.text == "stack" && value.text.starts_with("${AWS::Stack") => {
                    edits.extend(self.edit_of_stack_setting(value));
                }
                [setting, value] if setting.text == "path" => edits.extend(self.edit_of_hook(value)),
                command => edits.extend(self.edits_of_command(command).unwrap_or_default()),
            }
        }
        edits
    }

    /// Returns the edits of one command, or `None` if it does not refer to a single-resource stack.
    fn edits_of_command(&self, words: &[Word<'_>]) -> Option<Vec<Edit>> {
        let stack_word = value_of_option(words, ["--stack", "--stack-name"], "-s")?;
        if !self.may_name_this_stack(stack_word.text) {
            return None;
        }

        if let Some(resource_word) = value_of_option(words, ["--resource", "--logical-resource-id"], "-r")
            && !is_variable(resource_word.text)
        {
            let target = self.targets.get(resource_word.text)?.as_str();
            return Some(vec![
                stack_word.replace_with(self.single_resource_stack_name(target)),
                resource_word.replace_with(target.to_owned()),
            ]);
        }

        // The command has no literal logical id, so only its program can show that it reads or signals the stack. For
        // example, `aws cloudformation describe-stacks --stack-name Web` is left alone.
        let reads_or_signals = mentions_program(words, "cfn-") || mentions_program(words, "signal-resource");
        if !reads_or_signals {
            return None;
        }
        let stack_name = self.single_resource_stack_name(self.default_target?);
        Some(vec![stack_word.replace_with(stack_name)])
    }

    /// Lets `cfn-hup` poll the single-resource stack.
    fn edit_of_stack_setting(&self, stack_word: &Word<'_>) -> Option<Edit> {
        let stack_name = self.single_resource_stack_name(self.default_target?);
        Some(stack_word.replace_with(stack_name))
    }

    /// Lets a hook of `cfn-hup` watch the target. If the configuration has moved, `Resources.LaunchTemplate.Metadata`
    /// becomes `Resources.Group.Metadata`.
    fn edit_of_hook(&self, path: &Word<'_>) -> Option<Edit> {
        let (id, rest) = path.text.strip_prefix("Resources.")?.split_once('.')?;
        Some(path.replace_with(format!("Resources.{}.{rest}", self.targets.get(id)?)))
    }

    /// Whether a word may be the name of this stack. Any variable may be, but the output of a command, `$(…)`, is left alone.
    fn may_name_this_stack(&self, word: &str) -> bool {
        if word == self.stack {
            return true;
        }
        is_variable(word) && !word.starts_with("$(")
    }

    fn single_resource_stack_name(&self, target: &str) -> String {
        format!("{STACK_PREFIX}{}-{target}", self.stack)
    }
}

/// Returns the word that follows an option, which is the option's value.
fn value_of_option<'w, 't>(
    words: &'w [Word<'t>],
    long_names: [&str; 2],
    short_name: &str,
) -> Option<&'w Word<'t>> {
    // `-s` and `-r` name the stack and the resource only for these two programs. `cfn-signal` uses them for other options.
    let has_short_options =
        mentions_program(words, "cfn-init") || mentions_program(words, "cfn-get-metadata");

    let position = words.iter().position(|word| {
        let is_short_name = has_short_options && word.text == short_name;
        is_short_name || long_names.contains(&word.text)
    })?;
    words.get(position + 1)
}

fn mentions_program(words: &[Word<'_>], program: &str) -> bool {
    words.iter().any(|word| word.text.contains(program))
}

/// Whether a word is a variable of the template or of the script, such as `${AWS::StackName}`, `$STACK` or `%STACK%`.
fn is_variable(word: &str) -> bool {
    word.starts_with(['$', '%'])
}

#[cfg(test)]
mod tests;
