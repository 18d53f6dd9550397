//! Turns what is stored about a stack into the starting point of its plan.
//!
//! The `resolve` function reads the state records and the last deployed templates into a [`StoredStack`]. That
//! becomes a [`Baseline`], which gives the parameters their previous values, and then, with the new templates, an
//! [`UnplannedStack`].

use std::collections::BTreeSet;

use crate::address::{ResourceAddress, StackPath};
use crate::error::{Code, Error, Result};
use crate::name::{Account, RecordKey};
use crate::provider::Routing;
use crate::revision::Revision;
use crate::run::Run;
use crate::run::documents::begun::Begun;
use crate::run::documents::config::DeployTask;
use crate::run::plan::PreparedStack;
use crate::run::stack::redeploy::{check_expected_revision, check_prepared_revert, check_repeated_revision};
use crate::run::stack::{
    BoundStack, DeployedTemplates, FoundRecords, StackInputs, UnplannedStack, note_deploy,
};
use crate::run::steps::begin::prepare_record;
use crate::state::Record;
use crate::state::stack_id::placeholder_stack_id;
use crate::timestamp::Timestamp;

/// What the state bucket and the step `begin` say about a stack.
pub struct StoredStack {
    pub records: FoundRecords,
    /// Whether the stack has a stored record, and not only changes in its journal (the log of a run's AWS calls).
    pub has_stored_root: bool,
    /// What the stack was last deployed from.
    pub revision: Option<Revision>,
    /// Whether the revision is stored as a document. If not, it was reconstructed from the templates that an earlier
    /// version of cdkd has kept.
    pub has_stored_revision: bool,
    /// A dry run skips the step `begin`, and so has no document of it.
    pub begun: Option<Begun>,
    /// The resources for which an earlier run has left calls without an outcome.
    pub open_calls: BTreeSet<ResourceAddress>,
}

/// What the plan of a stack compares its templates with.
pub struct Baseline {
    /// The `AWS::StackId` of the stack.
    pub stack_id: String,
    records: FoundRecords,
    templates: DeployedTemplates,
    begun: Option<Begun>,
    open_calls: BTreeSet<ResourceAddress>,
}

impl StoredStack {
    /// Refuses a stack that another run has deployed since this run decided to redeploy, roll back or prune it.
    pub fn check(&self, inputs: &StackInputs) -> Result<()> {
        check_repeated_revision(&inputs.key, &inputs.config, self.revision.as_ref())?;
        check_prepared_revert(&inputs.key, &inputs.config, self.records.root.as_ref())?;
        check_expected_revision(&inputs.key, &inputs.config, self.records.root.as_ref())
    }

    /// Returns the records and the templates with which the plan compares, and chooses the id of the stack.
    pub fn into_baseline(self, inputs: &StackInputs, account: &Account) -> Baseline {
        let Self { mut records, has_stored_root, revision, has_stored_revision, begun, open_calls } = self;
        let templates = match revision {
            Some(revision) => DeployedTemplates::new(inputs, &revision, has_stored_revision),
            None => DeployedTemplates::default(),
        };

        // A dry run has skipped `begin`. A saved plan has a digest of the records, so they have to be as it would save them.
        records.change(&inputs.key, |record| prepare_record(record, Some(&inputs.config)).is_some());

        // `begin` may have extended the expiry in the record. The plan has to compare with the one before.
        let earlier_expiry = begun.as_ref().and_then(|begun| begun.earlier_expiry);
        if let (Some(root), Some(expires_at)) = (&mut records.root, earlier_expiry) {
            root.set_expiry(expires_at);
        }

        let stack_id = match (records.root.as_ref().and_then(Record::deploy), &begun) {
            (Some(deploy), _) => deploy.stack_id,
            (None, Some(begun)) => begun.stack_id.clone(),
            // A dry run creates no id for a new stack, because the deploy would create another one.
            (None, None) => placeholder_stack_id(account, &inputs.key),
        };
        if !has_stored_root && let Some(root) = &mut records.root {
            // Only the journal has this stack. `note_deploy` adds the `deploy` section, without which the stack would
            // count as deployed by another tool.
            note_deploy(root, has_stored_root, &stack_id);
        }

        Baseline { stack_id, records, templates, begun, open_calls }
    }
}

impl Baseline {
    /// Returns the record of the stack, if it has one.
    pub const fn record(&self) -> Option<&Record> {
        self.records.root.as_ref()
    }

    /// Adds the templates of the run, whose parameters have their values, and what the run asks for.
    pub fn into_unplanned(
        self,
        bound: BoundStack,
        run: &Run,
        task: &DeployTask,
        routing: Routing,
    ) -> Result<UnplannedStack> {
        let config = task.stack(&bound.inputs.key)?;
        let mut stack =
            UnplannedStack::new(bound, self.records, self.templates, &routing.account, &run.execution);

        // A dry run has no `begun`, and gets the defaults.
        let begun = self.begun.as_ref();
        stack.begun_at = begun.map_or(Timestamp::EPOCH, |begun| begun.at);
        stack.has_failed_deploy = begun.is_some_and(|begun| begun.has_failed_deploy);
        stack.has_extended_expiry = begun.is_some_and(|begun| begun.earlier_expiry.is_some());

        stack.routing = routing;
        stack.on_export_change = task.options.on_export_change;
        stack.only_forgets = task.requests.only_forgets;
        stack.only_imports = task.requests.only_imports;
        stack.adopted.clone_from(&config.adopted);
        stack.existing.clone_from(&config.existing);
        // A real run finishes the open calls before it plans, but a dry run has to leave them open.
        if run.dry_run {
            stack.open_calls = self.open_calls;
        }
        Ok(stack)
    }
}

/// Copies into a stack what the plan of the whole run has decided about it, before the stack is planned again.
pub fn follow_prepared(stack: &mut UnplannedStack, prepared: &PreparedStack) {
    stack.recreate.clone_from(&prepared.recreate);
    stack.existing.extend(prepared.existing.clone());
    stack.allowed_leftovers.clone_from(&prepared.allowed_leftovers);
    stack.held_by_leftovers.clone_from(&prepared.held_by_leftovers);
    stack.held_by_readers.clone_from(&prepared.held_by_readers);
    stack.exports_to_retire.clone_from(&prepared.retire);
    // The stack was new when the run began. Its record has only the resources that this run has created early.
    if prepared.early.is_some() {
        stack.plan_as_new();
    }
}

/// Refuses a new nested stack if one of the same name is still on record. Earlier versions of cdkd leave the record of
/// a retained one. Of the `keys_on_record`, only those of nested stacks below this stack matter.
pub fn check_nested_names_are_free(
    stack: &UnplannedStack,
    keys_on_record: Vec<RecordKey>,
    state_bucket: &str,
    prefix: &str,
) -> Result<()> {
    let key = stack.key();
    let new_nested: Vec<&StackPath> = stack.new_nested_paths().collect();

    let mut errors = Vec::new();
    for nested in keys_on_record {
        let Some(path) = StackPath::below(key, &nested) else { continue };
        if !new_nested.contains(&&path) {
            continue;
        }

        let message = format!(
            "the nested stack {nested} cannot be created: an earlier nested stack of that name was retained, and its state already exists"
        );
        let hint = format!(
            "give the new nested stack another logical id. To reuse the id, delete s3://{}/{}; the retained resources stay in AWS",
            state_bucket,
            nested.state(prefix)
        );
        errors
            .push(Error::new(Code::InvalidTemplate, message).hint(hint).detail("stack", key.stack.as_str()));
    }
    Error::all(errors)
}
