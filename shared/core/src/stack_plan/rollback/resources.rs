//! Decides what happens to each physical resource when the user rolls a stack back to an earlier deploy.
//!
//! A plain deploy of the old template would create an empty table where the old one has been replaced or retained since. A
//! rollback instead gives each logical id the same physical resource that it had then: the resource *returns*. And it deletes
//! only what cdkd has created since. `docs/concepts/history.md` has the details.
//!
//! Three methods of `RollbackResources` make the decisions. `find_earlier` finds the resource that is to return,
//! `may_delete` says which resources the rollback may delete, and `retain_undeletable` changes the steps of the others.
//!
//! A resource is recognized by its identity (`identity_of`). A *pending delete* is a replaced or removed resource that
//! is still recorded because it has not been deleted yet.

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
use crate::stack_plan::{Operation, Phase, Step, is_deleted_by_policy};
use crate::state::tree::NESTED;
use crate::state::{Origin, Record, ResourceState};
use crate::template::DeletionPolicy;

/// What [`Step::why`] says of a resource that makes room for the one of the earlier deploy.
pub(crate) const ROLLBACK: &str = "the rollback";

/// The identities of the resources of an earlier deploy, by their addresses.
pub type ResourceIdentities = BTreeMap<ResourceAddress, String>;

/// Returns a text that identifies a resource in its region, and that stays the same through updates and moves.
pub(crate) fn identity_of(state: &ResourceState) -> String {
    match state.origin() {
        // The mark is the value of the tag by which a create recognizes its resource. It is more exact than the
        // fingerprint, which is a digest of the kind and name of a resource. If a table `orders` is deleted, and a
        // later deploy creates another table `orders`, the two have the same fingerprint, but different marks.
        Some(Origin::Create { mark: Some(mark), .. }) => mark.clone(),
        _ => fingerprint(state),
    }
}

/// Returns the identities of the recorded resources that `is_wanted` accepts. Nested stacks are left out, but not their
/// resources.
pub(crate) fn resource_identities(
    record: &Record,
    is_wanted: impl Fn(&ResourceAddress) -> bool,
) -> ResourceIdentities {
    let wanted = record.resource_states().filter(|(id, state)| is_wanted(id) && state.type_name() != NESTED);
    wanted.map(|(id, state)| (id.to_owned(), identity_of(state))).collect()
}

/// Returns the resources that a stack had at the end of its last successful deploy, or `None` if the record does not tell.
pub(crate) fn published_resources(record: &Record) -> Option<ResourceIdentities> {
    let deploy = record.deploy().unwrap_or_default();

    // Earlier versions of cdkd stored a revision, but did not list the resources.
    let lacks_list = deploy.revision.is_some() && deploy.resources.is_empty();
    if lacks_list {
        return infer_published_resources(record, &deploy.left_over);
    }

    let mut published = ResourceIdentities::new();
    for (address, identity) in deploy.resources {
        published.insert(address.into(), identity.as_str()?.to_owned());
    }
    Some(published)
}

/// Infers the resources of the last successful deploy from the current record. That is needed if an earlier version of
/// cdkd has made the deploy, and has not listed them. `left_over` has the addresses that this deploy still had to
/// delete.
fn infer_published_resources(record: &Record, left_over: &[String]) -> Option<ResourceIdentities> {
    // If a failed deploy has changed the resources since, it has left pending deletes or unfinished moves.
    if record.pending_resources().next().is_some() || record.has_unfinished_moves() {
        return None;
    }

    let was_published = |address: &ResourceAddress| {
        // Only a resource that an earlier version has recorded has no origin.
        let is_from_earlier_version = record.view(address).is_some_and(|state| state.origin().is_none());
        is_from_earlier_version && !left_over.iter().any(|left_over_address| left_over_address == address)
    };
    Some(resource_identities(record, was_published))
}

/// The resources to which one stack is rolled back. Its templates and settings come from its revision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RollbackResources {
    /// The moment to which the stack goes back.
    #[serde(rename = "moment")]
    pub point: RollbackPoint,
    /// The resources that the stack had at that moment.
    pub resources: ResourceIdentities,
    /// By address, the resources of the earlier deploy that have since left the records and stayed in AWS.
    #[serde(skip_serializing_if = "is_default")]
    pub retained: BTreeMap<ResourceAddress, ResourceState>,
    /// The names of the runs that the rollback reverses.
    #[serde(rename = "undoneRuns", skip_serializing_if = "is_default")]
    pub rolled_back_runs: BTreeSet<String>,
    /// The identities of resources that the rolled-back runs have created, according to the history. `may_delete` needs
    /// them for a resource whose state has no origin, and so does not name the run that created it.
    #[serde(skip_serializing_if = "is_default")]
    pub created: BTreeSet<String>,
    /// Whether resources of the rollback may have to move between its stacks. The clean-up of the run then keeps an
    /// order among the stacks: see `edges_of_leaving_stacks`.
    #[serde(skip_serializing_if = "is_default")]
    pub has_moves: bool,
}

/// Where the earlier resource of a logical id is now.
#[derive(Clone, Copy, Debug)]
pub enum Earlier<'e> {
    /// The resource is a pending delete of this logical id.
    Pending(&'e ResourceAddress, &'e ResourceState),
    /// The resource has left the record, and was retained in AWS.
    Retained(&'e ResourceState),
}

impl<'e> Earlier<'e> {
    pub const fn state(self) -> &'e ResourceState {
        match self {
            Self::Pending(_, state) | Self::Retained(state) => state,
        }
    }

    /// Whether the properties of the resource are known. They are always known for a pending delete.
    ///
    /// Of a retained resource, cdkd may know only the physical id. That happens if the id comes from the input of the
    /// run, or from a history entry of an earlier version of cdkd. Such a state has no `provisioned_by`.
    pub fn has_properties(self) -> bool {
        matches!(self, Self::Pending(..)) || self.state().provisioned_by().is_some()
    }

    /// Whether cdkd can reuse the resource instead of creating a new one.
    ///
    /// - An ordinary resource, such as a table, is reused if it `can_be_read`.
    /// - A snapshot, such as a Lambda version, is never reused. It is created again from its function.
    /// - An attachment, such as a bucket policy, is normally written anew. But a retained attachment still exists and
    ///   would block that write, so it is reused if its properties are known.
    /// - An *expanded* type, such as `AWS::IAM::Policy`, is deployed as one attachment for each role. So it too is
    ///   reused only if it is retained and its properties are known.
    pub fn can_return(self) -> bool {
        let is_known_and_retained = matches!(self, Self::Retained(_)) && self.has_properties();
        if schema::is_expanded(self.state().type_name()) {
            return is_known_and_retained;
        }

        let is_written_anew =
            facts(self.state().type_name()).identity.is_attachment && !is_known_and_retained;
        self.can_be_read() && !is_written_anew
    }

    /// Whether the rollback may create a new resource if this one no longer fits the template. The app must not need
    /// its data, and it must stay in AWS. A retained log group is dispensable, and a table never is.
    pub fn is_dispensable(self) -> bool {
        if holds_data_of_app(self.state().type_name()) {
            return false;
        }
        match self {
            Self::Retained(_) => true,
            Self::Pending(_, state) => !is_deleted_by_policy(state),
        }
    }

    /// Whether one read tells if the resource still exists, and what has changed in it.
    pub fn can_be_read(self) -> bool {
        let type_name = self.state().type_name();
        let provider = choose(Subject::Existing(self.state()));
        if !provider.can_import() || !provider.can_read_type(type_name) {
            return false;
        }
        !schema::is_expanded(type_name) && snapshot(type_name).is_none()
    }
}

impl RollbackResources {
    /// Whether a resource is the one that a logical id had in the earlier deploy.
    pub fn had_at(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        self.resources.get(address).is_some_and(|identity| *identity == identity_of(state))
    }

    /// Whether the earlier deploy had this resource under any logical id.
    fn had_anywhere(&self, state: &ResourceState) -> bool {
        let identity = identity_of(state);
        self.resources.values().any(|earlier_identity| *earlier_identity == identity)
    }

    /// Returns the resource that a logical id had in the earlier deploy. Returns `None` if the logical id still has that
    /// resource, or if the resource is gone.
    pub fn find_earlier<'e>(&'e self, address: &ResourceAddress, record: &'e Record) -> Option<Earlier<'e>> {
        if record.view(address).is_some_and(|state| self.had_at(address, state)) {
            return None;
        }

        // The identity decides, so the resource is also found if it is a pending delete of another logical id.
        for (pending_address, state) in record.pending_resources() {
            let is_tainted = Taint::from_state(state).is_some();
            if self.had_at(address, state) && !is_tainted {
                return Some(Earlier::Pending(pending_address, state));
            }
        }

        let retained = self.retained.get(address)?;
        let is_in_use_again = record.view(address).is_some_and(|state| state.has_same_id(retained));
        if is_in_use_again { None } else { Some(Earlier::Retained(retained)) }
    }

    /// Whether the rollback may delete a resource. `is_pending` says that the resource is a pending delete, and not the
    /// current one of its logical id.
    pub fn may_delete(&self, state: &ResourceState, is_pending: bool) -> bool {
        let type_name = state.type_name();

        // A nested stack has no data of its own, and neither has a snapshot such as a Lambda version.
        if type_name == NESTED || snapshot(type_name).is_some() {
            return true;
        }
        // A tainted resource, such as a database whose create has failed, was never in use.
        if is_pending && Taint::from_state(state).is_some() {
            return true;
        }

        // The rollback may have to replace even a resource of the earlier deploy, because an import or an SSM parameter has another
        // value today. It may then delete that resource only if it has no data.
        if self.had_anywhere(state) {
            return !holds_data(type_name);
        }
        match state.origin() {
            // A resource with data may be deleted only if one of the runs that are rolled back has created it.
            Some(Origin::Create { run, .. }) => !holds_data(type_name) || self.rolled_back_runs.contains(run),
            Some(Origin::Import { .. }) => false,
            // An earlier version of cdkd or another tool has recorded the resource, so its state does not name the run
            // that created it. A pending delete without data, such as a replaced role, may go anyway. For any other
            // resource, the history must show that a rolled-back run has created it.
            None => {
                let is_pending_without_data = is_pending && !holds_data(type_name);
                is_pending_without_data || self.created.contains(&identity_of(state))
            }
        }
    }

    /// Whether a resource is left over from before the earlier deploy. The rollback postpones its delete.
    ///
    /// For example, deploy 1 creates a bucket, and deploy 2 removes it but fails to delete it. A rollback from deploy 3
    /// to deploy 2 does not bring that bucket back. It may not delete the bucket either, because no rolled-back run has
    /// created it.
    pub(crate) fn is_older_leftover(&self, state: &ResourceState) -> bool {
        let is_created_by_cdkd = matches!(state.origin(), Some(Origin::Create { .. }));
        if state.failed_delete().is_none() || !is_created_by_cdkd {
            return false;
        }

        // A resource whose delete has failed still waits for that delete.
        let is_pending = true;
        !self.had_anywhere(state) && !self.may_delete(state, is_pending)
    }

    /// Changes the steps so that they retain each resource that the rollback may not delete. Returns a warning for each resource
    /// that is certain to be retained.
    pub fn retain_undeletable(&self, steps: &mut [Step]) -> Vec<String> {
        let mut warnings = Vec::new();
        for step in steps.iter_mut().filter(|step| step.may_remove_resource() && !step.retains()) {
            let Some(state) = &step.before else { continue };
            if self.may_delete(state, step.is_pending_delete()) {
                continue;
            }
            // `may_replace` marks an update or a check that may turn out to be a replacement. It gets the policy too,
            // but no warning, because the resource may well stay in the stack.
            if !step.may_replace {
                warnings.push(self.warning_of_undeletable(&step.address, state));
            }
            step.policy = Some(DeletionPolicy::Retain);
            if step.phase == Phase::CleanUp {
                step.operation = Operation::Retain;
            }
        }

        // A custom resource must not empty a bucket that now stays.
        let is_any_certain_to_stay = !warnings.is_empty();
        if is_any_certain_to_stay {
            companions::spare_data_of_surviving_targets(steps);
        }
        warnings
    }

    /// Returns a warning for each resource with data that a rolled-back run has added, and that its own policy leaves
    /// in AWS. Call it before `retain_undeletable`. That method sets `Retain` on further steps, and warns of them
    /// itself.
    pub(crate) fn warnings_of_retained<'s>(&self, steps: impl Iterator<Item = &'s Step>) -> Vec<String> {
        let mut warnings = Vec::new();
        for step in steps {
            let is_certain_to_be_retained = step.may_remove_resource() && step.retains() && !step.may_replace;
            if !is_certain_to_be_retained || step.has_moved_away() {
                continue;
            }

            if let Some(state) = &step.before
                && holds_data(state.type_name())
                && !self.had_anywhere(state)
            {
                warnings.push(format!(
                    "the {} `{}` of `{}` is removed from the stack, and stays in AWS with its data; delete \
                     it yourself if you do not need it",
                    state.type_name(),
                    state.id(),
                    step.address
                ));
            }
        }
        warnings
    }

    fn warning_of_undeletable(&self, address: &ResourceAddress, state: &ResourceState) -> String {
        let why = if self.had_anywhere(state) {
            "it already existed in the deploy that you roll back to"
        } else if state.is_imported() {
            "it was imported"
        } else {
            "a rollback deletes only what the undone deploys created, and cdkd cannot confirm that for \
             this resource"
        };
        format!(
            "the {} `{}` of `{address}` stays in AWS, because {why}; delete it yourself if you do not \
             need it",
            state.type_name(),
            state.id()
        )
    }

    /// Returns a warning for each resource with data that has succeeded the resource of the earlier deploy, and that
    /// the rollback keeps. For example, a later deploy has replaced a table and deleted the old one. The old table
    /// cannot return, so the app goes on with the new table and its data.
    pub(crate) fn warnings_of_successors(&self, applies: &[Step], record: &Record) -> Vec<String> {
        let mut warnings = Vec::new();
        for (address, state) in record.resource_states() {
            if !holds_data(state.type_name()) {
                continue;
            }
            let is_successor = self.resources.contains_key(address) && !self.had_at(address, state);
            if !is_successor {
                continue;
            }

            let is_replaced =
                applies.iter().any(|step| step.id == address && step.operation == Operation::Replace);
            if !is_replaced {
                warnings.push(format!(
                    "`{address}` was replaced after the deploy that you roll back to, and the resource \
                     of that time was deleted, or retained by a destroy. The rollback keeps the current resource `{}` and its data. \
                     No action is needed, unless you want the earlier data: take that from a backup or the retained resource",
                    state.id()
                ));
            }
        }
        warnings
    }
}

/// Cancels the pending deletes of the resources that return. Each step stays in the plan as a `Note`, because cdkd needs it to
/// undo the return if the rollback fails.
pub(crate) fn cancel_deletes(applies: &[Step], deletes: &mut [Step]) {
    for step in deletes.iter_mut().filter(|step| step.is_pending_delete()) {
        let restores_this_resource =
            |other: &Step| other.type_name == step.type_name && other.restores == step.identifier;
        if applies.iter().any(restores_this_resource) {
            step.operation = Operation::Note;
        }
    }
}

/// Returns the error for a resource with data that the earlier deploy had, and that does not fit what its template says today.
pub(crate) fn no_longer_fits(state: &ResourceState, changed_properties: &[String]) -> Error {
    let message = format!(
        "the rollback cannot bring back `{}`, which the earlier deploy had. The template of that deploy \
         now resolves to another value for {}, so this {} would have to be replaced",
        state.id(),
        changed_properties.join(", "),
        state.type_name()
    );
    Error::new(Code::CannotRollBack, message).hint(
        "if the value comes from an import, an output or an SSM parameter, give that its earlier value, \
         and roll back again. If it comes from `AWS::StackId`, deploy instead of rolling back: write \
         the earlier value into the app as a literal, and import the resource with `--adopt`",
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
