//! Says what the run has to do with each of its stacks.

use cdkd_aws::settings;
use cdkd_core::address::{ResourceAddress, StackPath};
use cdkd_core::assembly::SelectedStack;
use cdkd_core::assembly::input::{AssemblySource, DeployInput};
use cdkd_core::input::expiry::{Expiry, ExpiryRequest};
use cdkd_core::run::Run;
use cdkd_core::run::documents::config::{GivenParameters, StackConfig};
use cdkd_core::run::plan::StackReason;
use cdkd_core::state::{AppMembership, Record};

use crate::adopt::Adoption;
use crate::former::InheritedParameters;
use crate::members::Members;
use crate::owners::Records;

/// All that decides the settings of the stacks, besides their assembly.
pub(crate) struct Sources<'s> {
    pub input: &'s DeployInput,
    pub allowed_roles: &'s [String],
    pub adoption: &'s Adoption,
    pub members: &'s Members,
    pub records: &'s Records,
    pub inherited: &'s InheritedParameters,
}

impl Sources<'_> {
    /// Returns what the run's document says about each stack, and the templates to write, byte for byte as they are in the assembly.
    pub fn configs(&self, run: &Run, stacks: &[SelectedStack]) -> (Vec<StackConfig>, Vec<(String, Vec<u8>)>) {
        let mut configs = Vec::new();
        let mut to_write = Vec::new();
        for stack in stacks {
            let mut config = self.config(stack);
            if !self.input.options.publish_only {
                let nested =
                    stack.nested.iter().map(|(path, nested)| (path.clone(), nested.template.clone()));
                let templates = std::iter::once((StackPath::ROOT, stack.template.clone())).chain(nested);
                to_write.extend(config.set_templates(run, templates));
            }
            configs.push(config);
        }
        (configs, to_write)
    }

    fn config(&self, stack: &SelectedStack) -> StackConfig {
        let key = stack.key();
        let mut config = StackConfig {
            reason: if stack.included_as_dependency { StackReason::Dependency } else { StackReason::Chosen },
            tags: stack.tags.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect(),
            termination_protection: stack.termination_protection,
            notification_arns: self.topics(stack),
            role: stack.role(self.allowed_roles),
            depends_on: stack.depends_on.clone(),
            adopted: self.adoption.stacks.get(&key).cloned(),
            stage: stack.stage.clone(),
            unnamed_stage: if self.input.options.dry_run || self.input.stop_to_ask {
                stack.unnamed_stage.clone()
            } else {
                None
            },
            do_not_refactor: stack.do_not_refactor.clone(),
            ..StackConfig::new(&key)
        };
        if let Some(member) = self.members.get(&key) {
            config.reason = member.reason;
            config.app.clone_from(&member.app);
            config.depends_on.clone_from(&member.depends_on);
            config.templates.assets.clone_from(&member.assets);
            config.given_up.clone_from(&member.given_up);
            config.repeated_revision.clone_from(&member.repeated_revision);
            config.expected_revision.clone_from(&member.expected_revision);
            config.restoration.clone_from(&member.restoration);
        } else if config.adopted.is_some() {
            config.reason = StackReason::Adopted;
        } else if let Some(record) = self.deployed_dependency(stack) {
            config.app = record.deploy().and_then(|deploy| deploy.app);
        } else if let (AssemblySource::Upload(_), Some(name)) = (&self.input.source, &self.input.app_name) {
            config.app = Some(AppMembership { name: name.clone(), stage: stack.stage.clone() });
        }
        // The input says nothing about the stacks that the run has added by itself.
        if config.reason != StackReason::Follower && !config.reason.leaves() {
            self.take_input(stack, &mut config);
        }
        if let Some(member) = self.members.get(&key) {
            let now = settings::now();
            let expiry = member
                .expires_at
                .map(|end| ExpiryRequest { lifetime: Expiry::After(end.since(now)), requested_at: now });
            config.expiry = config.expiry.or(expiry);
            config.new_triggers = config.new_triggers.or_else(|| member.rollback_triggers.clone());
        }
        config
    }

    /// Returns the topics of a stack. As in CloudFormation, it keeps those that it has unless the app or the input names any.
    fn topics(&self, stack: &SelectedStack) -> Vec<String> {
        if stack.declares_topics || !stack.notification_arns.is_empty() {
            return stack.notification_arns.clone();
        }
        let key = stack.key();
        let record =
            self.records.iter().find(|(known, _)| *known == key).and_then(|(_, record)| record.as_ref());
        record.and_then(Record::deploy).unwrap_or_default().notification_arns
    }

    /// Returns the record of a stack that exists, and that the run has only because another one needs it. Its owner stays.
    fn deployed_dependency(&self, stack: &SelectedStack) -> Option<&Record> {
        let key = stack.key();
        let (_, record) =
            self.records.iter().find(|(known, _)| stack.included_as_dependency && *known == key)?;
        record.as_ref().filter(|record| !record.is_new())
    }

    fn take_input(&self, stack: &SelectedStack, config: &mut StackConfig) {
        let input = self.input;
        let key = stack.key();
        // In a rollback, the restoration has the resources that the input names.
        let is_restored = |address: &ResourceAddress| {
            config.restoration.as_ref().is_some_and(|restoration| restoration.retained.contains_key(address))
        };
        let existing = input
            .existing
            .resources_for(stack.names())
            .into_iter()
            .filter(|(address, _)| !is_restored(address));
        config.existing = existing.collect();
        // The alarms of another app's stack are as much that app's as the stack is.
        let owner = self.deployed_dependency(stack).and_then(Record::deploy).and_then(|deploy| deploy.app);
        if owner.is_none_or(|owner| input.app_name.as_ref() == Some(&owner.name)) {
            config.new_triggers.clone_from(&input.rollback_triggers);
        }
        config.expiry =
            input.expiry().map(|lifetime| ExpiryRequest { lifetime, requested_at: settings::now() });
        if !input.options.publish_only {
            config.parameters = GivenParameters {
                run: input.parameters.for_stack(stack.names()),
                manifest: stack.parameters.clone(),
                inherited: self.inherited.get(&key).cloned().unwrap_or_default(),
                ignores_previous: !input.options.previous_parameters,
                restored: self.members.get(&key).and_then(|member| member.restored_parameters.clone()),
            };
        }
    }
}
