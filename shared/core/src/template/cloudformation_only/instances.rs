//! Instances read their configuration from a stack with `cfn-init`, and send their signals to it with `cfn-signal`.
//!
//! Both need a real stack of CloudFormation, which a stack of cdkd is not. So a resource that has such a configuration in its `Metadata`,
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
use crate::json::{self, listed};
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

    // Step 1. `targets` maps each logical id that a script may name to the resource whose single-resource stack serves it.
    let mut targets = move_configurations(resources, &launchers);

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
        let default_target = targets.get(id).or_else(|| targets.get(launchers.get(id)?));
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
    let is_configured = !configuration(resource).is_empty();
    facts.cloudformation.may_wait_for_signals && (is_configured || waits_for_signals(resource))
        || facts.cloudformation.has_user_data_of_group && is_configured
}

/// Whether the `CreationPolicy` or a rolling update of a resource waits for `cfn-signal`.
fn waits_for_signals(resource: &Resource) -> bool {
    let wait_setting = &resource.update_policy["AutoScalingRollingUpdate"]["WaitOnResourceSignals"];
    let does_not_wait = wait_setting.is_null()
        || *wait_setting == false
        || wait_setting.as_str().and_then(json::boolean) == Some(false);
    resource.creation_policy.get("ResourceSignal").is_some() || !does_not_wait
}

/// Returns the metadata that `cfn-init` reads.
pub(super) fn configuration(resource: &Resource) -> Map<String, Value> {
    let metadata = resource.metadata.as_object().into_iter().flatten();
    let for_cfn_init = metadata.filter(|(name, _)| name.starts_with(CONFIGURATION_PREFIX));
    for_cfn_init.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns for each launch template the group or the instance that uses it, if there is only one.
fn launchers(resources: &IndexMap<LogicalId, Resource>) -> BTreeMap<LogicalId, LogicalId> {
    let mut launchers = BTreeMap::new();
    for (launch_template, _) in resources
        .iter()
        .filter(|(_, resource)| facts(&resource.type_name).cloudformation.has_user_data_of_group)
    {
        let is_launcher = |resource: &Resource| {
            let facts = facts(&resource.type_name);
            facts.cloudformation.may_wait_for_signals
                && facts.timing.starts_instances
                && refers_to(&resource.properties, launch_template)
        };
        let mut users = resources.iter().filter(|(_, resource)| is_launcher(resource));
        if let (Some((user, _)), None) = (users.next(), users.next()) {
            launchers.insert(launch_template.clone(), user.clone());
        }
    }
    launchers
}

/// Moves the configuration of each launch template to its launcher, because an instance needs no permission to read from the stack
/// that has created it. Returns the launchers by the launch templates whose configuration has moved.
fn move_configurations(
    resources: &mut IndexMap<LogicalId, Resource>,
    launchers: &BTreeMap<LogicalId, LogicalId>,
) -> BTreeMap<LogicalId, LogicalId> {
    let mut moved = BTreeMap::new();
    for (launch_template, launcher) in launchers {
        let entries_to_move = configuration(&resources[launch_template]);
        if entries_to_move.is_empty() || !configuration(&resources[launcher]).is_empty() {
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
            let attribute = &value["Fn::GetAtt"];
            value["Ref"] == id
                || attribute[0] == id
                || attribute
                    .as_str()
                    .and_then(|name| name.split_once('.'))
                    .is_some_and(|(target, _)| target == id)
                || fields.values().any(|field| refers_to(field, id))
        }
        Value::Array(items) => items.iter().any(|item| refers_to(item, id)),
        _ => false,
    }
}

/// Lets a role that may read from the stack or signal it do the same with the single-resource stacks.
fn allow_single_resource_stacks(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(allow_single_resource_stacks),
        Value::Object(fields) => {
            let is_signal_or_read = |action: &Value| {
                action == "cloudformation:SignalResource" || action == "cloudformation:DescribeStackResource"
            };
            let allows_signal_or_read =
                fields.get("Action").is_some_and(|actions| listed(actions).iter().any(is_signal_or_read));
            let names_stack = |text: &str| text.contains("AWS::StackId") || text.contains("AWS::StackName");
            if allows_signal_or_read
                && let Some(allowed_arns) = fields.get_mut("Resource")
                && json::strings(allowed_arns).any(names_stack)
            {
                *allowed_arns = listed(allowed_arns)
                    .iter()
                    .cloned()
                    .chain([json!({ "Fn::Sub": SINGLE_RESOURCE_STACKS_ARN })])
                    .collect();
                return;
            }
            fields.values_mut().for_each(allow_single_resource_stacks);
        }
        _ => {}
    }
}

/// Finds out which words of the scripts of one resource have to change.
struct Redirection<'r> {
    stack: &'r str,
    /// For each logical id that a command may name, the resource whose single-resource stack the command has to use. The two differ for
    /// a launch template whose configuration has moved.
    targets: &'r BTreeMap<LogicalId, LogicalId>,
    /// The target for commands that name no logical id: that of the resource with the script, or else that of its launcher.
    default_target: Option<&'r str>,
}

impl Redirection<'_> {
    /// Returns the replacements that make the commands of a script use the single-resource stacks.
    fn edits(&self, script: &str) -> Vec<Edit> {
        commands(script).iter().flat_map(|words| self.edits_of_command(words).unwrap_or_default()).collect()
    }

    /// Returns the edits of one command, or `None` if it does not refer to a single-resource stack.
    fn edits_of_command(&self, words: &[Word<'_>]) -> Option<Vec<Edit>> {
        // The files of `cfn-hup` have the lines `stack=…` and `path=Resources.…`. `commands` splits at `=`, so each is two words.
        match words {
            [setting, value] if setting.text == "stack" && value.text.starts_with("${AWS::Stack") => {
                return Some(vec![(
                    value.range.clone(),
                    self.single_resource_stack_name(self.default_target?),
                )]);
            }
            [setting, value] if setting.text == "path" => {
                return self.edit_of_hook(value).map(|edit| vec![edit]);
            }
            _ => {}
        }

        let mentions_program = |program: &str| words.iter().any(|word| word.text.contains(program));
        // `-s` and `-r` name the stack and the resource only for these two programs. `cfn-signal` uses them for other options.
        let has_short_options = mentions_program("cfn-init") || mentions_program("cfn-get-metadata");

        // Returns the word that follows an option, which is the option's value.
        let value_of_option = |long: [&str; 2], short: &str| {
            let is_option =
                |word: &Word<'_>| long.contains(&word.text) || has_short_options && word.text == short;
            words.get(words.iter().position(is_option)? + 1)
        };
        let stack_word = value_of_option(["--stack", "--stack-name"], "-s")
            .filter(|word| self.may_name_this_stack(word.text))?;
        let resource_word = value_of_option(["--resource", "--logical-resource-id"], "-r");
        let literal_resource = resource_word.filter(|word| !is_variable(word.text));
        let target = match literal_resource {
            Some(word) => self.targets.get(word.text)?,
            None if mentions_program("cfn-") || mentions_program("signal-resource") => self.default_target?,
            None => return None,
        };

        let mut edits = vec![(stack_word.range.clone(), self.single_resource_stack_name(target))];
        if let Some(word) = literal_resource {
            edits.push((word.range.clone(), target.to_owned()));
        }
        Some(edits)
    }

    /// Lets a hook of `cfn-hup` watch the resource that has got the configuration.
    fn edit_of_hook(&self, path: &Word<'_>) -> Option<Edit> {
        let (id, rest) = path.text.strip_prefix("Resources.")?.split_once('.')?;
        Some((path.range.clone(), format!("Resources.{}.{rest}", self.targets.get(id)?)))
    }

    /// Whether a word may be the name of this stack. Any variable may be, but the output of a command, `$(…)`, is left alone.
    fn may_name_this_stack(&self, word: &str) -> bool {
        word == self.stack || is_variable(word) && !word.starts_with("$(")
    }

    fn single_resource_stack_name(&self, target: &str) -> String {
        format!("{STACK_PREFIX}{}-{target}", self.stack)
    }
}

/// Whether a word is a variable of the template or of the script.
fn is_variable(word: &str) -> bool {
    word.starts_with(['$', '%'])
}

#[cfg(test)]
mod tests;
