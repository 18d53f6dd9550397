//! A rollback gives each logical id the very resource that it had in an earlier deploy, and deletes only what
//! cdkd has created since. `docs/concepts/history.md` has the details.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::address::ResourceAddress;
use crate::error::{Code, Error};
use crate::input::options::is_default;
use crate::provider::{Subject, choose};
use crate::resource_types::{facts, holds_data, holds_data_of_app, snapshot};
use crate::revision::log::RollbackPoint;
use crate::schema;
use crate::stack_plan::ownership::Taint;
use crate::stack_plan::removal::companions;
use crate::stack_plan::values::provenance::fingerprint;
use crate::stack_plan::{Operation, Phase, Step};
use crate::state::tree::NESTED;
use crate::state::{Origin, Record, ResourceState};
use crate::template::DeletionPolicy;

/// What [`Step::why`] says of a resource that makes room for the one of the earlier deploy.
pub(crate) const ROLLBACK: &str = "the rollback";

/// The identities of the resources of an earlier deploy, by their ids.
pub type ResourceIdentities = BTreeMap<ResourceAddress, String>;

/// Returns what tells a resource from all others of its region, whatever is updated and wherever it moves.
pub(crate) fn identity_of(state: &ResourceState) -> String {
    match state.origin() {
        Some(Origin::Create { mark: Some(mark), .. }) => mark.clone(),
        _ => fingerprint(state),
    }
}

/// Returns those resources of a record that a template has. Nested stacks count only by the resources in them.
pub(crate) fn resource_identities(
    record: &Record,
    is_wanted: impl Fn(&ResourceAddress) -> bool,
) -> ResourceIdentities {
    let wanted = record.resource_states().filter(|(id, state)| is_wanted(id) && state.type_name() != NESTED);
    wanted.map(|(id, state)| (id.to_owned(), identity_of(state))).collect()
}

/// Returns the resources that a stack had when it published its revision, if its record tells.
pub(crate) fn published_resources(record: &Record) -> Option<ResourceIdentities> {
    let deploy = record.deploy().unwrap_or_default();
    if deploy.revision.is_none() || !deploy.resources.is_empty() {
        let listed = deploy.resources.into_iter();
        return listed
            .map(|(address, identity)| Some((address.into(), identity.as_str()?.to_owned())))
            .collect();
    }
    // An earlier version of cdkd has published it. What a failed deploy has replaced since would be waiting for its delete.
    let is_at_rest = record.pending_resources().next().is_none() && !record.has_unfinished_moves();
    let is_earlier =
        |address: &ResourceAddress| record.view(address).is_some_and(|state| state.origin().is_none());
    is_at_rest.then(|| {
        resource_identities(record, |address| {
            is_earlier(address) && !deploy.left_over.iter().any(|left| left == address)
        })
    })
}

/// What one stack of a rollback goes back to, besides its revision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RollbackResources {
    #[serde(rename = "moment")]
    pub point: RollbackPoint,
    pub resources: ResourceIdentities,
    /// By id, the resources of the earlier deploy that have left the records and stayed in AWS.
    #[serde(skip_serializing_if = "is_default")]
    pub retained: BTreeMap<ResourceAddress, ResourceState>,
    /// The names of the runs that the rollback reverses.
    #[serde(rename = "undoneRuns", skip_serializing_if = "is_default")]
    pub rolled_back_runs: BTreeSet<String>,
    /// The identities of the resources without an origin on record that a rolled-back run has created.
    #[serde(skip_serializing_if = "is_default")]
    pub created: BTreeSet<String>,
    /// Whether resources of the rollback may have to move between its stacks.
    #[serde(skip_serializing_if = "is_default")]
    pub has_moves: bool,
}

/// Where the earlier resource of a logical id is now.
#[derive(Clone, Copy, Debug)]
pub enum Earlier<'e> {
    /// It waits for its delete, under this logical id.
    Pending(&'e ResourceAddress, &'e ResourceState),
    Retained(&'e ResourceState),
}

impl<'e> Earlier<'e> {
    pub const fn state(self) -> &'e ResourceState {
        match self {
            Self::Pending(_, state) | Self::Retained(state) => state,
        }
    }

    /// Whether its state says which properties it has. An input, or an entry of an earlier version of cdkd, gives only its id.
    pub fn has_properties(self) -> bool {
        matches!(self, Self::Pending(..)) || self.state().provisioned_by().is_some()
    }

    /// Whether cdkd can take the resource into use again. Snapshots follow their sources, and an attachment that waits for its delete
    /// is written anew. One that was retained would be in the way of that.
    pub fn can_return(self) -> bool {
        let is_known_and_retained = matches!(self, Self::Retained(_)) && self.has_properties();
        if schema::is_expanded(self.state().type_name()) {
            return is_known_and_retained;
        }
        self.can_be_read()
            && (is_known_and_retained || !facts(self.state().type_name()).identity.is_attachment)
    }

    /// Whether the rollback may go on without the resource if that no longer fits: the app does not need its data, and it stays in AWS.
    pub fn is_dispensable(self) -> bool {
        !holds_data_of_app(self.state().type_name())
            && (matches!(self, Self::Retained(_)) || !crate::stack_plan::is_deleted(self.state()))
    }

    /// Whether one read tells if the resource still exists, and what has changed in it.
    pub fn can_be_read(self) -> bool {
        let type_name = self.state().type_name();
        let provider = choose(Subject::Existing(self.state()));
        provider.can_import()
            && provider.can_read_type(type_name)
            && !schema::is_expanded(type_name)
            && snapshot(type_name).is_none()
    }
}

impl RollbackResources {
    /// Whether a resource is the one that a logical id had in the earlier deploy.
    pub fn has(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        self.resources.get(address).is_some_and(|identity| *identity == identity_of(state))
    }

    fn has_anywhere(&self, state: &ResourceState) -> bool {
        let identity = identity_of(state);
        self.resources.values().any(|earlier| *earlier == identity)
    }

    /// Returns the resource that a logical id had in the earlier deploy, if it has another one or none now,
    /// and that one may still exist.
    pub fn earlier<'e>(&'e self, address: &ResourceAddress, record: &'e Record) -> Option<Earlier<'e>> {
        if record.view(address).is_some_and(|state| self.has(address, state)) {
            return None;
        }
        let is_it = |(_, state): &(&ResourceAddress, &ResourceState)| {
            self.has(address, state) && Taint::from_state(state).is_none()
        };
        if let Some((place, state)) = record.pending_resources().find(is_it) {
            return Some(Earlier::Pending(place, state));
        }
        let retained = self.retained.get(address)?;
        let is_back = record.view(address).is_some_and(|state| state.has_same_id(retained));
        (!is_back).then_some(Earlier::Retained(retained))
    }

    /// Whether the rollback may delete a resource. `is_pending` says that it waits for its delete.
    pub fn may_delete(&self, state: &ResourceState, is_pending: bool) -> bool {
        let type_name = state.type_name();
        if type_name == NESTED
            || snapshot(type_name).is_some()
            || is_pending && Taint::from_state(state).is_some()
        {
            return true;
        }
        // Today's value of an import or of an SSM parameter may need another resource than the earlier deploy had.
        if self.has_anywhere(state) {
            return !holds_data(type_name);
        }
        match state.origin() {
            Some(Origin::Create { run, .. }) => !holds_data(type_name) || self.rolled_back_runs.contains(run),
            Some(Origin::Import { .. }) => false,
            None => self.created.contains(&identity_of(state)) || is_pending && !holds_data(type_name),
        }
    }

    /// Whether the earlier deploy had already given up a resource that the rollback may not delete, and whose delete has failed.
    pub(crate) fn is_older_leftover(&self, state: &ResourceState) -> bool {
        state.failed_delete().is_some()
            && matches!(state.origin(), Some(Origin::Create { .. }))
            && !self.has_anywhere(state)
            && !self.may_delete(state, true)
    }

    /// Lets the steps leave in AWS what the rollback may not delete. Returns a warning for each resource that certainly stays.
    pub fn spare(&self, steps: &mut [Step]) -> Vec<String> {
        let mut warnings = Vec::new();
        for step in steps.iter_mut().filter(|step| step.removes() && !step.retains()) {
            let Some(state) = &step.before else { continue };
            if self.may_delete(state, step.id != step.address) {
                continue;
            }
            if !step.may_replace {
                warnings.push(self.why_it_stays(&step.address, state));
            }
            step.policy = Some(DeletionPolicy::Retain);
            if step.phase == Phase::CleanUp {
                step.operation = Operation::Retain;
            }
        }
        if !warnings.is_empty() {
            companions::spare_what_stays(steps);
        }
        warnings
    }

    /// Returns a warning for each resource with data that a rolled-back run has added, and that its policy leaves in AWS.
    pub(crate) fn warnings_of_retained<'s>(&self, steps: impl Iterator<Item = &'s Step>) -> Vec<String> {
        let stays = |step: &&Step| step.removes() && step.retains() && !step.may_replace && !step.lets_go();
        let warning = |step: &Step| {
            let state = step
                .before
                .as_ref()
                .filter(|before| holds_data(before.type_name()) && !self.has_anywhere(before))?;
            Some(format!(
                "the {} `{}` of `{}` is removed from the stack, and stays in AWS with its data; delete \
                 it yourself if you do not need it",
                state.type_name(),
                state.id(),
                step.address
            ))
        };
        steps.filter(stays).filter_map(warning).collect()
    }

    fn why_it_stays(&self, address: &ResourceAddress, state: &ResourceState) -> String {
        let why = if self.has_anywhere(state) {
            "the earlier deploy that you roll back to had it"
        } else if state.is_imported() {
            "it was imported"
        } else {
            "cdkd cannot confirm that a deploy which is being rolled back created it"
        };
        format!(
            "the {} `{}` of `{address}` stays in AWS, because {why}; delete it yourself if you do not \
             need it",
            state.type_name(),
            state.id()
        )
    }

    /// Returns a warning for each resource with data that stays, because the one that the earlier deploy had
    /// is gone.
    pub(crate) fn warnings_of_successors(&self, applies: &[Step], record: &Record) -> Vec<String> {
        let is_replaced = |address: &ResourceAddress| {
            applies.iter().any(|step| step.id == address && step.operation == Operation::Replace)
        };
        let is_successor = |(address, state): &(&ResourceAddress, &ResourceState)| {
            holds_data(state.type_name())
                && self.resources.contains_key(*address)
                && !self.has(address, state)
        };
        let successors =
            record.resource_states().filter(is_successor).filter(|(address, _)| !is_replaced(address));
        let warning = |(address, state): (&ResourceAddress, &ResourceState)| {
            format!(
                "`{address}` was replaced after the deploy that you roll back to, and the resource of that \
                 time is gone. The rollback keeps the current resource `{}` and its data",
                state.id()
            )
        };
        successors.map(warning).collect()
    }
}

/// Takes the deletes of the resources that return out of a plan. Their steps stay, because a failed rollback reverses the return by them.
pub(crate) fn cancel_deletes(applies: &[Step], deletes: &mut [Step]) {
    for step in deletes.iter_mut().filter(|step| step.id != step.address) {
        let returns = |other: &Step| other.type_name == step.type_name && other.restores == step.identifier;
        if applies.iter().any(returns) {
            step.operation = Operation::Note;
        }
    }
}

/// Returns the error for a resource with data that the earlier deploy had, and that does not fit what its template says today.
pub(crate) fn no_longer_fits(state: &ResourceState, because: &[String]) -> Error {
    let message = format!(
        "the rollback cannot bring back `{}`, which the earlier deploy had. A value has changed since that \
         deploy, and the current value of {} would replace this {}",
        state.id(),
        because.join(", "),
        state.type_name()
    );
    Error::new(Code::CannotRollBack, message).hint(
        "restore the import, output or SSM parameter that the value comes from, and roll back again. If \
         it comes from `AWS::StackId`, write the old value into the app, and deploy it with `--adopt`",
    )
}

/// Returns the error for a resource with data that still exists, and that cdkd cannot take into use again.
pub(crate) fn cannot_return(state: &ResourceState) -> Error {
    let message = format!(
        "the rollback cannot bring back `{}`, which the earlier deploy had. The resource still exists, but \
         cdkd cannot import a {}",
        state.id(),
        state.type_name()
    );
    Error::new(Code::CannotRollBack, message)
        .hint("deploy the earlier version of the app instead, which creates a new, empty resource")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_deleted_only_if_a_rolled_back_run_has_created_it() {
        let rollback_resources = RollbackResources {
            rolled_back_runs: ["undone".to_owned()].into(),
            ..RollbackResources::default()
        };

        for (type_name, run, is_deleted) in [
            ("AWS::DynamoDB::Table", "undone", true),
            ("AWS::DynamoDB::Table", "earlier", false),
            ("AWS::IAM::Role", "earlier", true),
        ] {
            let mut state = ResourceState::new(type_name, "orders");
            state.set_origin(Some(Origin::Create { run: run.to_owned(), mark: None }));

            for is_pending in [false, true] {
                assert_eq!(
                    rollback_resources.may_delete(&state, is_pending),
                    is_deleted,
                    "{type_name} of {run}"
                );
            }
        }
    }
}
