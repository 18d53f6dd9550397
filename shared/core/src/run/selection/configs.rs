//! Builds the [`StackConfig`] of each selected stack, for the run's document `run.json`.
//!
//! The settings come from three sources, in this order: the cloud assembly, the stack's [`Member`], and the input of
//! the run. Only a stack that does not come from the uploaded app has a `Member`, for example a stack that is rolled
//! back or pruned. `read-assembly` calls [`StackSettings::configs`] once the stacks are selected.

use std::collections::BTreeMap;

use super::secret_outputs::SecretReads;
use super::{Member, RunStacks};
use crate::address::StackPath;
use crate::assembly::SelectedStack;
use crate::assembly::description::AdoptedStack;
use crate::assembly::input::{AssemblySource, DeployInput};
use crate::input::expiry::{Expiry, ExpiryRequest};
use crate::name::RecordKey;
use crate::run::documents::config::{GivenParameters, StackConfig};
use crate::run::stack::redeploy::named_revision;
use crate::run::{Run, StackReason};
use crate::state::{AppMembership, Record};
use crate::timestamp::Timestamp;

/// All that decides the settings of the stacks of a run.
pub struct StackSettings<'s> {
    pub stacks: &'s RunStacks,
    pub input: &'s DeployInput,
    /// The IAM roles that the installation allows for deploying stacks.
    pub allowed_roles: &'s [String],
    /// The stacks that the run takes over from CloudFormation.
    pub adopted: &'s BTreeMap<RecordKey, AdoptedStack>,
    pub now: Timestamp,
}

impl StackSettings<'_> {
    /// Returns the settings of each stack, and the templates to write, each with its key in the runs bucket.
    pub fn configs(&self, run: &Run) -> (Vec<StackConfig>, Vec<(String, Vec<u8>)>) {
        let mut configs = Vec::new();
        let mut templates_to_write = Vec::new();
        let secret_reads = SecretReads::find(&self.stacks.selection.stacks);

        for stack in &self.stacks.selection.stacks {
            let mut config = self.config(stack);
            config.secret_outputs = secret_reads.outputs_of(stack);
            if !self.input.options.publish_only {
                let mut templates = vec![(StackPath::ROOT, stack.template.clone())];
                templates.extend(
                    stack.nested.iter().map(|(path, nested)| (path.clone(), nested.template.clone())),
                );
                templates_to_write.extend(config.set_templates(run, templates));
            }
            configs.push(config);
        }

        (configs, templates_to_write)
    }

    /// Combines the three sources of settings for one stack.
    fn config(&self, stack: &SelectedStack) -> StackConfig {
        let member = self.stacks.members.get(&stack.key());
        let mut config = self.config_of_assembly(stack);

        match member {
            Some(member) => apply_member(member, &mut config),
            None if config.adopted.is_some() => config.reason = StackReason::Adopted,
            None => {
                config.app = self.owning_app(stack);
                config.takes_over = self.takes_over(stack);
                config.is_of_other_app = self.is_dependency_owned_by_other_app(stack);
                config.commit = self.input.commit();
                // An import repeats the deployed templates, so no other deploy may come in between.
                config.expected_revision = self.input.import_only.then(|| named_revision(self.record(stack)));
            }
        }

        // The user's parameters, alarms and expiry are not meant for a stack that cdkd has added to the run: a consumer
        // that is redeployed to get new export values, or a stack that is being removed.
        let is_added_by_cdkd = config.reason == StackReason::Follower || config.reason.leaves();
        if !is_added_by_cdkd {
            self.apply_input(stack, member, &mut config);
        }

        // A rollback may bring back a stack that was removed. The stack gets its earlier expiry and alarms again,
        // unless the input sets new ones.
        if let Some(member) = member {
            if config.expiry.is_none()
                && let Some(expires_at) = member.expires_at
            {
                let remaining_lifetime = Expiry::After(expires_at.since(self.now));
                config.expiry = Some(self.expiry_request(remaining_lifetime));
            }
            config.new_triggers = config.new_triggers.or_else(|| member.rollback_triggers.clone());
        }

        config
    }

    /// Returns the settings that the assembly gives to a stack.
    fn config_of_assembly(&self, stack: &SelectedStack) -> StackConfig {
        let key = stack.key();
        StackConfig {
            reason: if stack.included_as_dependency { StackReason::Dependency } else { StackReason::Chosen },
            tags: stack.tags.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect(),
            termination_protection: stack.termination_protection,
            notification_arns: self.topics(stack),
            role: stack.allowed_role(self.allowed_roles),
            depends_on: stack.declared_dependencies.clone(),
            adopted: self.adopted.get(&key).cloned(),
            stage: stack.stage.clone(),
            do_not_refactor: stack.do_not_refactor.clone(),
            ..StackConfig::new(&key)
        }
    }

    /// Returns the app to which a stack belongs after the run. A deployed stack that is only a dependency keeps the app
    /// that it has on record, even if that is none. So does a stack of an input that says nothing about its app.
    fn owning_app(&self, stack: &SelectedStack) -> Option<AppMembership> {
        if !matches!(self.input.source, AssemblySource::Upload(_)) {
            return None;
        }
        let owner = self.record(stack).and_then(Record::deploy).and_then(|deploy| deploy.app);
        let keeps_owner = self.deployed_dependency(stack).is_some() || !self.says_which_app();
        if keeps_owner && !self.takes_over(stack) {
            return owner;
        }
        Some(AppMembership { name: self.input.app_name.clone()?, stage: stack.stage.clone() })
    }

    /// Whether the input names its app, or says that the app has no name.
    fn says_which_app(&self) -> bool {
        self.input.app_name.is_some() || self.input.keep_owners
    }

    fn takes_over(&self, stack: &SelectedStack) -> bool {
        self.input.take_over.iter().any(|name| stack.names().contains(&name.as_str()))
    }

    /// Returns the notification topics of a stack. As in CloudFormation, the stack keeps its topics unless the app or
    /// the input names any.
    fn topics(&self, stack: &SelectedStack) -> Vec<String> {
        if stack.declares_topics || !stack.notification_arns.is_empty() {
            return stack.notification_arns.clone();
        }

        self.record(stack).and_then(Record::deploy).unwrap_or_default().notification_arns
    }

    fn record(&self, stack: &SelectedStack) -> Option<&Record> {
        let key = stack.key();
        let (_, record) = self.stacks.records.iter().find(|(record_key, _)| *record_key == key)?;
        record.as_ref()
    }

    /// Returns the record of a stack if the stack is deployed, and is in the run only as a dependency.
    fn deployed_dependency(&self, stack: &SelectedStack) -> Option<&Record> {
        if !stack.included_as_dependency {
            return None;
        }
        self.record(stack).filter(|record| !record.is_new())
    }

    /// Whether a stack is in the run only as a dependency, and its record names another app than the input does.
    fn is_dependency_owned_by_other_app(&self, stack: &SelectedStack) -> bool {
        let owner = self.deployed_dependency(stack).and_then(Record::deploy).and_then(|deploy| deploy.app);
        let has_other_owner = owner.is_some_and(|owner| self.input.app_name.as_ref() != Some(&owner.name));
        has_other_owner && self.says_which_app() && !self.takes_over(stack)
    }

    const fn expiry_request(&self, lifetime: Expiry) -> ExpiryRequest {
        ExpiryRequest { lifetime, requested_at: self.now }
    }

    /// Adds the resources to import, the alarms, the expiry and the parameters that the input gives to a stack.
    fn apply_input(&self, stack: &SelectedStack, member: Option<&Member>, config: &mut StackConfig) {
        let input = self.input;

        config.revert_id.clone_from(&input.revert_id);
        config.existing = input.resources_to_import.resources_for(stack.names());
        // `existing` has the resources to import. In a rollback, the resources that the input names are already in
        // `retained`, from where the rollback reuses them. So they must not be imported as well.
        if let Some(rollback_resources) = &config.rollback_resources {
            config.existing.retain(|address, _| !rollback_resources.retained.contains_key(address));
        }

        // A deployed dependency that another app owns, such as a shared network stack, keeps its own rollback alarms.
        if !config.is_of_other_app {
            config.new_triggers.clone_from(&input.rollback_triggers);
        }

        // A dependency gets the input's expiry only if it has an expiry already. For example, the preview of a pull
        // request must not make a shared network stack expire.
        let expires_already = self.record(stack).and_then(Record::expiry).is_some();
        if !stack.included_as_dependency || expires_already {
            config.expiry = input.expiry().map(|lifetime| self.expiry_request(lifetime));
        }

        if !input.options.publish_only {
            config.parameters = GivenParameters {
                run: input.parameters.for_stack(stack.names()),
                manifest: stack.parameters.clone(),
                inherited: self.stacks.inherited.get(&stack.key()).cloned().unwrap_or_default(),
                ignores_previous: !input.options.previous_parameters,
                restored: member.and_then(|member| member.restored_parameters.clone()),
            };
        }
    }
}

/// Copies the settings of a stack that does not come from an uploaded app.
fn apply_member(member: &Member, config: &mut StackConfig) {
    config.reason = member.reason;
    config.app.clone_from(&member.app);
    config.depends_on.clone_from(&member.depends_on);
    config.templates.assets.clone_from(&member.assets);
    config.commit.clone_from(&member.commit);
    config.given_up.clone_from(&member.given_up);
    config.repeated_revision.clone_from(&member.repeated_revision);
    config.expected_revision.clone_from(&member.expected_revision);
    config.rollback_resources.clone_from(&member.rollback_resources);
}
