//! Words the warnings about spared leftovers, and the hints on how to get rid of one. Start at
//! `Plan::warnings_of_leftovers`.

use std::collections::BTreeSet;

use super::HeldByReaders;
use super::{REPLACED_BY_HANDLER, SparedLeftovers, needs_consent};
use crate::address::ResourceAddress;
use crate::name::RecordKey;
use crate::next_command::NextCommand;
use crate::prose;
use crate::prose::Prose;
use crate::schema::is_custom;
use crate::stack_plan::Plan;
use crate::stack_plan::Step;
use crate::stack_plan::ownership::Taint;
use crate::stack_plan::values::provenance::fingerprint;
use crate::state::ResourceState;

impl Plan {
    /// Returns a warning for each resource that `spared` postpones, gives up or holds. Call it before `spare`, which removes the
    /// steps.
    pub(crate) fn warnings_of_leftovers(&self, spared: &SparedLeftovers) -> Vec<Prose> {
        let mut warnings = Vec::new();
        for step in &self.deletes {
            let Some(state) = &step.before else { continue };
            if !spared.has(&step.address, state) {
                continue;
            }
            let leftover = describe(state.type_name(), state.id(), &step.address);

            // Only custom resources are given up here. A run that is asked to give up a leftover does not call this.
            let is_given_up = !spared.is_postponed(step);
            if is_given_up {
                warnings.push(prose!(
                    "{leftover} was not deleted earlier, and the stack no longer has its handler (the \
                     custom resource's provider). cdkd stops tracking it; delete anything that it \
                     created yourself"
                ));
            } else if state.failed_delete() == Some(REPLACED_BY_HANDLER) {
                warnings.push(warning_of_replaced_by_handler(&self.key, &step.address, state));
            } else if needs_consent(state) {
                let hint = removal_hint(&self.key, &step.address, state);
                warnings.push(prose!(
                    "{leftover} could not be deleted earlier, and is still in AWS. Another try could \
                     lose data, so its delete stays pending until you decide: {}",
                    hint
                ));
            } else {
                warnings.push(prose!(
                    "{leftover} may be in use by another resource that could not be deleted, so its delete \
                     stays pending too. No action is needed for it. A later deploy deletes it once that \
                     other resource is gone"
                ));
            }
        }

        for step in self.applies.iter().filter(|step| spared.is_held(step)) {
            warnings.push(prose!(
                "if `{}` is replaced, the old resource is kept for now, and a later deploy deletes it. \
                 The reason is that another stack failed to delete a resource that may still use it. No \
                 action is needed",
                step.address
            ));
        }
        warnings
    }

    /// Returns the warning about the resources that stay for readers. Call it before `spare`, which removes the steps.
    pub(crate) fn warning_of_readers(&self, held: &HeldByReaders) -> Option<String> {
        let is_held = |step: &&Step| {
            step.before.as_ref().is_some_and(|state| held.resources.contains(&fingerprint(state)))
        };
        let addresses: BTreeSet<String> =
            self.steps().filter(is_held).map(|step| format!("`{}`", step.address)).collect();
        let readers = Vec::from_iter(held.readers.iter().cloned()).join(", ");
        (!addresses.is_empty()).then(|| {
            format!(
                "{} keeps the old {} for {readers}, which may still use a value that it has read, so its delete stays \
                 pending until that is deployed again; the next deploy of {0} then makes it, and asks before it loses data",
                self.key,
                Vec::from_iter(addresses).join(", ")
            )
        })
    }

    /// Returns a warning for each delete that `spared` postpones in a run which only releases resources.
    pub(crate) fn warnings_of_untried_deletes(&self, spared: &SparedLeftovers) -> Vec<String> {
        let mut warnings = Vec::new();
        for step in self.deletes.iter().filter(|step| spared.is_postponed(step)) {
            let Some(state) = &step.before else { continue };
            let leftover = describe(state.type_name(), state.id(), &step.address);
            warnings.push(format!(
                "{leftover} is still in AWS, because a delete has failed earlier. This run only releases resources, \
                 so its delete stays pending, and the next deploy decides on it"
            ));
        }
        warnings
    }
}

/// Returns the words with which each warning about a leftover begins.
pub(crate) fn describe(type_name: &str, physical_id: &str, address: &str) -> String {
    format!("the {type_name} `{physical_id}` of `{address}`")
}

pub(crate) fn warning_of_replaced_by_handler(
    key: &RecordKey,
    address: &ResourceAddress,
    old: &ResourceState,
) -> Prose {
    prose!(
        "{} was replaced by its handler, which has answered an update with a new physical id. A `Delete` could lose \
         data, so its delete stays pending until you decide: to leave it in AWS, run {}; to delete it, deploy with \
         `--allow-data-loss {}.{address}`",
        describe(old.type_name(), old.id(), address),
        release_command(key, old),
        key.stack
    )
}

/// Returns the hint on how to get rid of a leftover that [needs consent](needs_consent).
pub(crate) fn removal_hint(key: &RecordKey, address: &ResourceAddress, state: &ResourceState) -> Prose {
    let release_hint = prose!("to leave it in AWS, run {}", release_command(key, state));

    // If the leftover comes from a failed create, its handler would probably delete what a later, successful create has made.
    if is_custom(state.type_name()) && Taint::from_state(state).is_some() {
        return release_hint;
    }
    prose!(
        "{}; to delete it, fix what made the delete fail, and deploy with `--allow-data-loss \
         {}.{address}`",
        release_hint,
        key.stack
    )
}

/// Returns the command with which a stack gives up a leftover.
pub(crate) fn release_command(key: &RecordKey, state: &ResourceState) -> NextCommand {
    NextCommand::release_resource(key, state.id())
}
