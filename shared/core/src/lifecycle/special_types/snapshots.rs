//! Keeps snapshots up to date (requirement P36). A *snapshot* is a resource that captures the state of others, its
//! *sources*: a Lambda version captures its function, and an API deployment captures the methods of its API. The record
//! has a digest of the captured state, and cdkd replaces the snapshot when the digest is outdated.
//!
//! This file also has [`Engine::clean_up`], the delete phase of a deploy, because deleting a method makes an API
//! deployment outdated. For example, a template drops the method `GET /old`:
//!
//! 1. The apply phase creates a deployment while the method still exists, and marks it (`has_leftovers`).
//! 2. The clean-up deletes the method.
//! 3. `renew_snapshots` replaces the marked deployment, and points the stage at the new one.
//! 4. A second round of deletes removes the marked deployment.

use crate::address::ResourceAddress;
use crate::direct_calls::lambda_version::names_other_version;
use crate::error::{Error, Result};
use crate::lifecycle::apply::Deploy;
use crate::lifecycle::engine::Engine;
use crate::lifecycle::engine::return_if_unfinished;
use crate::lifecycle::phases::{DeployOptions, Worked};
use crate::lifecycle::steps::StepEnd;
use crate::lifecycle::target::Target;
use crate::protocol::call::End;
use crate::protocol::recorded::put;
use crate::provider::Fault;
use crate::resource_types::snapshot;
use crate::run::documents::done::Work;
use crate::run::stack::references::retired_exports;
use crate::run::steps::apply::ends_invocation;
use crate::stack_plan::changes::pins::Pins;
use crate::stack_plan::changes::snapshots::{Capture, has_leftovers, is_tracked_snapshot};
use crate::stack_plan::{self, Operation, Plan, Step};
use crate::state::Change;
use crate::state::ResourceState;
use crate::template::{StackTree, exported_resources};

impl Deploy<'_> {
    /// If `state` is a snapshot, stores the digest of its current sources in it.
    pub(crate) fn set_source_digests(&self, target: &Target<'_>, state: &mut ResourceState) {
        if let Some(capture) = Capture::for_snapshot(state, &target.dependencies) {
            capture
                .record_digests(state, &self.engine.record(), &|id| stack_plan::is_wanted_in(self.tree, id));
        }
    }

    /// Stores the digests that the states of snapshots lack, as after an adoption. A digest is computed from the
    /// recorded sources, so this has to run before a step changes one of them. If the run dies after that step, the
    /// next plan can then still tell that the snapshots are outdated.
    pub(crate) async fn record_missing_digests(&self) -> Result<()> {
        let changes = self.missing_digests();
        if !changes.is_empty() {
            self.engine.change_record(changes).await?;
        }
        Ok(())
    }

    /// Returns the changes that [`Self::record_missing_digests`] makes.
    fn missing_digests(&self) -> Vec<Change> {
        let record = self.engine.record();
        let mut changes = Vec::new();
        for (address, state) in record.resource_states() {
            let Some(facts) = snapshot(state.type_name()) else { continue };

            let may_change_source = facts.sources.iter().any(|source| self.changes_resource_of_type(source));
            // The snapshot's own type counts too. A source that is only removed has no step in `applies`, but its snapshot has one.
            if !may_change_source && !self.changes_resource_of_type(state.type_name()) {
                continue;
            }

            if let Some(dependencies) = self.needs.get(address)
                && let Some(capture) = Capture::for_snapshot(state, dependencies)
                && let Some(completed) = capture.with_missing_digests(state, &record)
            {
                changes.push(put(address, completed));
            }
        }
        changes
    }

    /// Whether a step of the plan may change a resource of this type in AWS.
    fn changes_resource_of_type(&self, type_name: &str) -> bool {
        let mut steps = self.plan.applies.iter().filter(|step| step.type_name == type_name);
        steps.any(|step| {
            step.updates_imported || !matches!(step.operation, Operation::Adopt | Operation::Note)
        })
    }

    /// Whether a resource state is that of a snapshot which shows an earlier state of its sources.
    pub(crate) fn is_outdated(&self, target: &Target<'_>, state: &ResourceState) -> bool {
        Capture::for_snapshot(state, &target.dependencies).is_some_and(|capture| {
            capture.would_record_other_digest(state, &self.engine.record(), &|id| {
                stack_plan::is_wanted_in(self.tree, id)
            })
        })
    }

    /// Whether a snapshot has to stay although it is outdated, because something depends on exactly this snapshot.
    fn is_pinned(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        let pins = Pins { tree: self.tree, dependencies: &self.needs, record: &self.engine.record() };
        // No planned steps are passed, because the record is up to date during a deploy.
        pins.pin_for(address, state, &[]).is_some()
    }

    /// Replaces a snapshot whose sources have changed, or whose replacement is forced. Returns `None` if it has done
    /// nothing: the resource is no snapshot whose sources cdkd tracks, the plan does not allow its replacement, or it
    /// is current or pinned.
    pub(crate) async fn renew_snapshot(
        &self,
        step: &Step,
        target: &Target<'_>,
        state: &ResourceState,
    ) -> Result<Option<StepEnd>> {
        if !is_tracked_snapshot(&step.type_name) {
            return Ok(None);
        }

        // A deploy may replace only the resource that its plan has named.
        let may_replace = step.operation == Operation::Replace || step.may_replace;
        let is_planned_resource = step.before.as_ref().is_some_and(|planned| planned.is_same_resource(state));
        if !may_replace || !is_planned_resource {
            return Ok(None);
        }

        let needs_renewal = || self.is_outdated(target, state) && !self.is_pinned(&step.id, state);
        if !step.is_forced() && !needs_renewal() {
            return Ok(None);
        }

        match self.replace(step, target, state).await {
            // The snapshot is up to date after all, so only its digest is renewed.
            Err(error) if is_recorded_version_current(&error, target, state) => {
                let mut state = target.state_with_new_policies(state);
                self.set_source_digests(target, &mut state);
                Ok(Some(self.engine.change_record(vec![put(target.address, state)]).await?.did(Work::Note)))
            }
            end => end.map(Some),
        }
    }
}

/// Whether Lambda has refused a new version because it equals the last one, and that last one is the recorded version.
fn is_recorded_version_current(error: &Error, target: &Target<'_>, state: &ResourceState) -> bool {
    Fault::from_error(error) == Fault::AlreadyExists
        && !names_other_version(error.message(), state.id())
        && target.required_change(state) == stack_plan::RequiredChange::Same
}

/// Whether a resource is an API deployment, which is the only kind of snapshot that has a parent.
fn is_api_deployment(state: &ResourceState) -> bool {
    snapshot(state.type_name()).is_some_and(|facts| facts.parent.is_some())
}

impl Engine<'_> {
    /// Deletes the resources that the template no longer has. An API deployment that still serves a deleted method is
    /// then replaced. An early return has `deletes: 0`, which stands for an unknown number of steps.
    pub(in crate::lifecycle) async fn delete_and_renew_snapshots(
        &self,
        tree: &StackTree<'_>,
        plan: &Plan,
        options: &DeployOptions<'_>,
    ) -> Result<Worked> {
        // An earlier invocation may have replaced an API deployment, and not yet pointed the stage at the new one. That has to happen
        // before the old one, which is a pending delete, is deleted.
        let has_old_api_deployment =
            self.pending_deletes().iter().any(|recorded| is_api_deployment(&recorded.state));
        if has_old_api_deployment && self.renew_snapshots(tree, plan, options).await? == End::Unfinished {
            return Ok(Worked::Unfinished { deletes: 0 });
        }

        let steps = self.clean_up_steps(tree, plan, options)?;
        if Box::pin(self.take_stages_from_retained(&steps)).await? == End::Unfinished {
            return Ok(Worked::Unfinished { deletes: 0 });
        }

        let delete = async |step: &Step| {
            if options.rollback_resources.is_some_and(|rollback| rollback.undoes_import(step)) {
                return_if_unfinished!(Box::pin(self.restore_as_imported(&step.address)).await?);
            }
            self.delete_or_postpone(step, plan).await
        };
        let worked = self.delete_all(steps, &delete).await;

        // If a delete fails, the others have still been made. So the settings that they shared with other resources are written anyway.
        let have_deletes_ended = match &worked {
            Ok(worked) => matches!(worked, Worked::Done { .. }),
            Err(error) => !ends_invocation(error),
        };
        if have_deletes_ended && Box::pin(self.write_shared_settings()).await? == End::Unfinished {
            return Ok(Worked::Unfinished { deletes: 0 });
        }

        let worked = worked?;
        if !matches!(worked, Worked::Done { .. }) {
            return Ok(worked);
        }

        // A deployment that was created before the deletes above still serves the deleted methods. It is replaced,
        // which makes it a pending delete, and so the deletes are planned and run once more.
        // `has_leftovers` reads the mark of such a deployment. It is not about resources whose deletes have failed.
        let shows_deleted_source = self.record().resource_states().any(|(_, state)| has_leftovers(state));
        if !shows_deleted_source {
            return Ok(worked);
        }
        match self.renew_snapshots(tree, plan, options).await? {
            End::Done => self.delete_all(self.clean_up_steps(tree, plan, options)?, &delete).await,
            End::Unfinished => Ok(Worked::Unfinished { deletes: 0 }),
        }
    }

    /// Plans the deletes from the record as it is now. It keeps what the plan or a rollback keeps: the resources of
    /// retired exports, the leftovers that this run does not try to delete, and what a rollback must not delete.
    fn clean_up_steps(
        &self,
        tree: &StackTree<'_>,
        plan: &Plan,
        options: &DeployOptions<'_>,
    ) -> Result<Vec<Step>> {
        let mut deletes = stack_plan::deletes_in(tree, &self.record())?;

        retired_exports::keep_as_planned(&mut deletes, plan);
        plan.spared_leftovers.apply(&mut deletes);
        if let Some(rollback_resources) = options.rollback_resources {
            rollback_resources.retain_undeletable(&mut deletes);
        }
        Ok(deletes)
    }

    /// Plans the stack again, and carries out the steps of snapshots and the updates of what refers to them. This
    /// serves the clean-up, whereas `Deploy::renew_snapshot` is a part of one step.
    async fn renew_snapshots(
        &self,
        tree: &StackTree<'_>,
        plan: &Plan,
        options: &DeployOptions<'_>,
    ) -> Result<End> {
        let needs = tree.dependencies()?;
        let nothing_to_recreate = &[];
        let mut new_plan = stack_plan::build(tree, &self.record(), &plan.imports, nothing_to_recreate)?;
        new_plan.imports = plan.imports.clone();
        new_plan.applies.retain(|step| {
            if is_renewable_snapshot(tree, &step.id) {
                return true;
            }
            let is_safe_update = step.operation == Operation::Update && !step.may_replace;
            let mut dependencies = needs.get(&step.id).into_iter().flatten();
            is_safe_update && dependencies.any(|dependency| is_renewable_snapshot(tree, dependency))
        });

        // A step cannot wait for one that was left out.
        let remaining_step_ids: Vec<ResourceAddress> =
            new_plan.applies.iter().map(|step| step.id.clone()).collect();
        for step in &mut new_plan.applies {
            step.needs.retain(|need| remaining_step_ids.contains(need));
        }

        Box::pin(self.apply_steps(tree, &new_plan, options)).await
    }
}

/// Whether a resource is a snapshot that the clean-up may replace. An exported snapshot waits for the next deploy, which
/// looks for its consumers.
fn is_renewable_snapshot(tree: &StackTree<'_>, address: &ResourceAddress) -> bool {
    let Some((stack, resource)) = tree.resource(address) else { return false };
    is_tracked_snapshot(&resource.type_name)
        && !exported_resources(&stack.template, &stack.conditions).contains(&address.logical_id())
}
