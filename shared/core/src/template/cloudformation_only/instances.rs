//! Instances read their configuration from a stack with `cfn-init`, and send their signals to it with `cfn-signal`.
//!
//! A resource that has such a configuration or waits for signals gets a single-resource stack with a name that is known in advance.
//! Its `Metadata` and its policies decide that. Commands that name the resource then get the name of that stack.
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

/// The ARNs of the stacks for the resources of a stack.
const OWN_STACKS: &str = "arn:${AWS::Partition}:cloudformation:${AWS::Region}:${AWS::AccountId}:stack/cdkd-resource-${AWS::StackName}-*";
/// How the names of the metadata begin that `cfn-init` reads.
const CONFIGURATION: &str = "AWS::CloudFormation::";

/// Lets all commands in a template name the single-resource stacks. Returns the logical ids of the resources that get such a stack.
pub(super) fn prepare(resources: &mut IndexMap<LogicalId, Resource>, stack: &str) -> BTreeSet<LogicalId> {
    let launchers = launchers(resources);
    let mut holders = move_configurations(resources, &launchers);
    let known: BTreeSet<LogicalId> = resources
        .iter()
        .filter(|(_, resource)| is_known_to_instances(resource))
        .map(|(id, _)| id.clone())
        .collect();
    if known.is_empty() {
        return known;
    }
    holders.extend(known.iter().map(|id| (id.clone(), id.clone())));
    for (id, resource) in resources {
        let owner = holders.get(id).or_else(|| holders.get(launchers.get(id)?));
        let redirection = Redirection { stack, holders: &holders, owner: owner.map(LogicalId::as_str) };
        for value in [&mut resource.properties, &mut resource.metadata] {
            edit_texts(value, &|script| redirection.edits(script));
            allow_own_stacks(value);
        }
    }
    known
}

fn is_known_to_instances(resource: &Resource) -> bool {
    let facts = facts(&resource.type_name);
    let is_configured = !configuration(resource).is_empty();
    facts.cloudformation.may_wait_for_signals && (is_configured || waits_for_signals(resource))
        || facts.cloudformation.has_user_data_of_group && is_configured
}

fn waits_for_signals(resource: &Resource) -> bool {
    let waits = &resource.update_policy["AutoScalingRollingUpdate"]["WaitOnResourceSignals"];
    let declines =
        waits.is_null() || *waits == false || waits.as_str().and_then(json::boolean) == Some(false);
    resource.creation_policy.get("ResourceSignal").is_some() || !declines
}

/// Returns the metadata that `cfn-init` reads.
pub(super) fn configuration(resource: &Resource) -> Map<String, Value> {
    let metadata = resource.metadata.as_object().into_iter().flatten();
    let read = metadata.filter(|(name, _)| name.starts_with(CONFIGURATION));
    read.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns for each launch template the group or the instance that uses it, if there is only one.
fn launchers(resources: &IndexMap<LogicalId, Resource>) -> BTreeMap<LogicalId, LogicalId> {
    let mut launchers = BTreeMap::new();
    for (template, _) in resources
        .iter()
        .filter(|(_, resource)| facts(&resource.type_name).cloudformation.has_user_data_of_group)
    {
        let uses_it = |resource: &Resource| {
            let facts = facts(&resource.type_name);
            facts.cloudformation.may_wait_for_signals
                && facts.timing.starts_instances
                && refers_to(&resource.properties, template)
        };
        let mut users = resources.iter().filter(|(_, resource)| uses_it(resource));
        if let (Some((user, _)), None) = (users.next(), users.next()) {
            launchers.insert(template.clone(), user.clone());
        }
    }
    launchers
}

/// Moves the configuration of a launch template to what it launches, because an instance needs no permission to read from its own
/// stack. Returns the new places by the old ones.
fn move_configurations(
    resources: &mut IndexMap<LogicalId, Resource>,
    launchers: &BTreeMap<LogicalId, LogicalId>,
) -> BTreeMap<LogicalId, LogicalId> {
    let mut moved = BTreeMap::new();
    for (template, launcher) in launchers {
        let metadata = configuration(&resources[template]);
        if metadata.is_empty() || !configuration(&resources[launcher]).is_empty() {
            continue;
        }
        if let Some(left) = resources[template].metadata.as_object_mut() {
            left.retain(|name, _| !name.starts_with(CONFIGURATION));
        }
        for (name, value) in metadata {
            resources[launcher].metadata[name] = value;
        }
        moved.insert(template.clone(), launcher.clone());
    }
    moved
}

fn refers_to(value: &Value, id: &str) -> bool {
    match value {
        Value::Object(fields) => {
            let attribute = &value["Fn::GetAtt"];
            value["Ref"] == id
                || attribute[0] == id
                || attribute.as_str().and_then(|name| name.split_once('.')).is_some_and(|(of, _)| of == id)
                || fields.values().any(|field| refers_to(field, id))
        }
        Value::Array(items) => items.iter().any(|item| refers_to(item, id)),
        _ => false,
    }
}

/// Lets a role that may read from the stack or signal it do the same with the single-resource stacks.
fn allow_own_stacks(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(allow_own_stacks),
        Value::Object(fields) => {
            let is_call = |action: &Value| {
                action == "cloudformation:SignalResource" || action == "cloudformation:DescribeStackResource"
            };
            let calls = fields.get("Action").is_some_and(|actions| listed(actions).iter().any(is_call));
            let names_stack = |text: &str| text.contains("AWS::StackId") || text.contains("AWS::StackName");
            if calls
                && let Some(allowed) = fields.get_mut("Resource")
                && json::strings(allowed).any(names_stack)
            {
                *allowed =
                    listed(allowed).iter().cloned().chain([json!({ "Fn::Sub": OWN_STACKS })]).collect();
                return;
            }
            fields.values_mut().for_each(allow_own_stacks);
        }
        _ => {}
    }
}

/// Finds out which words of the scripts of one resource have to change.
struct Redirection<'r> {
    stack: &'r str,
    /// For each logical id that a command may name, the resource in whose stack it finds what it needs.
    holders: &'r BTreeMap<LogicalId, LogicalId>,
    /// The holder of the resource itself. It is meant where a command names no logical id.
    owner: Option<&'r str>,
}

impl Redirection<'_> {
    fn edits(&self, script: &str) -> Vec<Edit> {
        commands(script).iter().flat_map(|words| self.edits_of_command(words).unwrap_or_default()).collect()
    }

    fn edits_of_command(&self, words: &[Word<'_>]) -> Option<Vec<Edit>> {
        match words {
            [setting, value] if setting.text == "stack" && value.text.starts_with("${AWS::Stack") => {
                return Some(vec![(value.range.clone(), self.stack_of(self.owner?))]);
            }
            [setting, value] if setting.text == "path" => {
                return self.edit_of_hook(value).map(|edit| vec![edit]);
            }
            _ => {}
        }
        let runs = |program: &str| words.iter().any(|word| word.text.contains(program));
        // `cfn-signal` has the same letters for other options.
        let has_short_options = runs("cfn-init") || runs("cfn-get-metadata");
        let option = |long: [&str; 2], short: &str| {
            let is_it =
                |word: &Word<'_>| long.contains(&word.text) || has_short_options && word.text == short;
            words.get(words.iter().position(is_it)? + 1)
        };
        let stack =
            option(["--stack", "--stack-name"], "-s").filter(|word| self.may_be_own_stack(word.text))?;
        let resource = option(["--resource", "--logical-resource-id"], "-r");
        let named = resource.filter(|word| !is_variable(word.text));
        let holder = match named {
            Some(word) => self.holders.get(word.text)?,
            None if runs("cfn-") || runs("signal-resource") => self.owner?,
            None => return None,
        };
        let mut edits = vec![(stack.range.clone(), self.stack_of(holder))];
        edits.extend(named.map(|word| (word.range.clone(), holder.to_owned())));
        Some(edits)
    }

    /// Lets a hook of `cfn-hup` watch the resource that has got the configuration.
    fn edit_of_hook(&self, path: &Word<'_>) -> Option<Edit> {
        let (id, rest) = path.text.strip_prefix("Resources.")?.split_once('.')?;
        Some((path.range.clone(), format!("Resources.{}.{rest}", self.holders.get(id)?)))
    }

    fn may_be_own_stack(&self, word: &str) -> bool {
        word == self.stack || is_variable(word) && !word.starts_with("$(")
    }

    fn stack_of(&self, holder: &str) -> String {
        format!("{STACK_PREFIX}{}-{holder}", self.stack)
    }
}

/// Whether a word is a variable of the template or of the script.
fn is_variable(word: &str) -> bool {
    word.starts_with(['$', '%'])
}

#[cfg(test)]
mod tests;
