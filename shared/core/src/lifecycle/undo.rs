//! Rolls a failed deploy back, and fails unless the stack is as before.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::create::Name;
use super::engine::{Engine, RecordedResource, concerned, finish, put};
use super::stages::served_stage;
use super::steps::StepEnd;
use super::target::Target;
use crate::error::{Code, Error, Result};
use crate::plan::companions::deleted_target;
use crate::plan::live::imported::can_be_recorded;
use crate::plan::ownership::Remnant;
use crate::plan::{self, Operation, Plan, Step, dependents_to_undo};
use crate::protocol::call::End;
use crate::protocol::rollback::{self, Undo, pending};
use crate::provider::{Subject, choose};
use crate::run::steps::apply::{OtherSteps, PlannedStep, Work, is_raised};
use crate::safeguard::Safeguard;
use crate::schedule::reachable;
use crate::schema;
use crate::state::tree::{NESTED, ancestors};
use crate::state::{self, Change, Record, ResourceState};
use crate::template::DeletionPolicy;

impl Engine<'_> {
    /// Brings the stack back to the resource states that it had before this run. `goes_on` says whether an
    /// earlier invocation has begun with it.
    pub(super) async fn undo(&self, plan: &Plan, goes_on: bool) -> Result<End> {
        self.stop_waiting().await;
        self.retry_deletes_while_in_use(&plan.applies).await?;
        // A call of the rollback that has failed is not repeated by each invocation.
        let failed = RefCell::new(BTreeMap::new());
        // Calls that are still open decide what there is to undo, so they are recovered first.
        let steps = plan.applies.iter().map(|step| (step.id.clone(), Vec::new(), 1));
        let recovered = self.run(OtherSteps::Stop, steps, async |id| {
            let is_undoing = goes_on && self.is_undoing(plan.step(id)?);
            match self.recover_calls(id, is_undoing).await {
                Err(error) if is_undoing && !is_raised(&error) => {
                    failed.borrow_mut().insert(id.to_owned(), error);
                }
                end => {
                    finish!(end?);
                    finish!(self.sweep(plan, id).await?);
                }
            }
            Ok(StepEnd::Unchanged)
        });
        finish!(recovered.await?);
        self.expect_rollback(plan);
        let undone = self.undo_steps(plan, &failed).await;
        // An ordinary failure of one step does not end the rollback, which restores as much as it can and
        // reports all errors below.
        if undone.as_ref().map_or_else(is_raised, |end| *end == End::Later) {
            return undone;
        }
        let recreated = self.recreate_all(plan, &failed).await;
        if recreated.as_ref().map_or_else(is_raised, |end| *end == End::Later) {
            return recreated;
        }
        finish!(Box::pin(self.write_shared_settings()).await?);
        // What the rollback has retained may have gone with its parent.
        if undone.is_ok() {
            for step in &plan.applies {
                self.confirm_all(&step.id).await?;
            }
        }
        let mut errors: Vec<Error> = undone.err().into_iter().chain(recreated.err()).collect();
        errors.extend(failed.take().into_values());
        if Safeguard::CompareAfterRollback.is_on() {
            let is_named = |id: &str| {
                errors
                    .iter()
                    .flat_map(Error::each)
                    .any(|error| error.details().get("logicalId").is_some_and(|named| named == id))
            };
            let steps = plan
                .applies
                .iter()
                .filter(|step| errors.is_empty() || step.before.is_some() && !is_named(&step.id));
            let differences: Vec<Error> = steps.filter_map(|step| self.difference(plan, step)).collect();
            errors.extend(differences);
        }
        Error::collect(errors.into_iter().map(Err::<(), _>)).map(|_| End::Done)
    }

    /// Whether an open call deletes the resource of a step, or makes it what it was before the run.
    fn is_undoing(&self, step: &Step) -> bool {
        let is_before = |change: &Change| matches!(change, Change::Put { state, .. } if step.before.as_ref().is_some_and(|before| before.properties() == state.properties()));
        let open = self.open.borrow();
        let mut intents =
            open.iter().map(|open| &open.intent).filter(|intent| intent.logical_id == step.logical_id);
        intents.any(|intent| {
            intent.operation == crate::services::Operation::Delete || intent.then.iter().any(is_before)
        })
    }

    /// Returns the pending deletes that this run has added for a logical id.
    fn added_deletes(&self, plan: &Plan, id: &str) -> Vec<RecordedResource> {
        self.resources_of(id)
            .into_iter()
            .filter(|recorded| recorded.is_pending && earlier_delete(plan, id, &recorded.state).is_none())
            .collect()
    }

    /// Finds out what failed deletes of this run have left, and deletes what its failed creates have left.
    async fn sweep(&self, plan: &Plan, id: &str) -> Result<End> {
        let Some(_locked) = self.take(&self.identities_of(id)).await? else { return Ok(End::Later) };
        self.confirm_all(id).await?;
        // An earlier invocation may have retained a replacement, and died before it said so.
        let before = plan.step(id)?.before.as_ref();
        for left in self.added_deletes(plan, id).iter().filter(|recorded| {
            recorded.remnant().is_none() && before.is_some_and(|old| !old.is_same_resource(&recorded.state))
        }) {
            for physical in self.physical_resources(id, &left.state) {
                self.warn_that_it_stays(left, &physical, "its policy retains it");
            }
        }
        let is_tried = self.undeletable.borrow().contains(id);
        for left in
            self.added_deletes(plan, id).iter().filter(|recorded| recorded.remnant().is_some() && !is_tried)
        {
            finish!(self.discard(left).await?.unwrap_or(End::Done));
        }
        Ok(End::Done)
    }

    /// Undoes the steps of a plan, dependents first.
    async fn undo_steps(&self, plan: &Plan, failed: &RefCell<BTreeMap<String, Error>>) -> Result<End> {
        let mut before = Record::new(&plan.key);
        for step in &plan.applies {
            let Some(mut state) = step.before.clone() else { continue };
            // CloudFormation may have replaced the resource in a stack into which only this run has imported it.
            if let Some(now) = self.resource(&step.id).filter(|now| {
                (now.resource_type(), now.generation()) == (state.resource_type(), state.generation())
            }) {
                keep_stack(&mut state, &now);
                if now.token() != state.token() && !schema::is_expanded(state.resource_type()) {
                    // An earlier invocation of the rollback has created it again.
                    state = now;
                }
            }
            self.expect(&step.id, &state);
            before.put_resource(&step.id, state);
        }
        let order: Vec<String> = plan.applies.iter().map(|step| step.id.clone()).collect();
        let back = rollback::undo(&before, &self.record(), &order);
        let needs = rollback::order(&back, |id| {
            [dependents_to_undo(&plan.applies, id), users_of_response(&before, id)].concat()
        });
        let steps = back.iter().zip(needs).enumerate();
        let steps = steps.map(|(position, (step, needs))| {
            (step.logical_id().to_owned(), needs, (back.len() - position) as u64)
        });
        self.log.plan(back.iter().map(|step| (step.logical_id().to_owned(), step)));
        // A failed call does not count if its resource is as it was before this run. It was only to undo the
        // change of an earlier run.
        failed.borrow_mut().retain(|id, _| match back.iter().find(|step| step.logical_id() == id) {
            Some(step) => !matches!(step, Undo::Note { .. }),
            None => before.resource(id).is_some() && self.resource(id).is_none(),
        });
        let undone = self.run(OtherSteps::GoOn, steps, async |id| {
            failed.borrow_mut().remove(id).map_or(Ok(()), Err)?;
            let mut identities = self.identities_of(id);
            identities.extend(before.view(id).into_iter().flat_map(|state| concerned(id, state)));
            let Some(_locked) = self.take(&identities).await? else { return Ok(StepEnd::Later) };
            match back.iter().find(|step| step.logical_id() == id) {
                Some(Undo::Delete { state, .. }) => self.undo_create(plan, id, state).await,
                Some(Undo::Restore { before, .. }) => {
                    self.restore(id, &self.with_present_responses(plan, before)).await
                }
                Some(Undo::Return { before, replacement, .. }) => {
                    self.undo_replacement(plan, id, before, replacement).await
                }
                Some(Undo::Note { before, .. }) => {
                    self.restore_state(id, before).await.map(|_| StepEnd::Unchanged)
                }
                None => Ok(StepEnd::Unchanged),
            }
        });
        undone.await
    }

    /// Returns an earlier state with the `NoEcho` values that handlers have returned for the rollback. Nobody has the earlier ones.
    fn with_present_responses(&self, plan: &Plan, before: &ResourceState) -> ResourceState {
        let mut state = before.clone();
        for step in &plan.applies {
            if let Some(source) = &step.before
                && let Some(earlier) = source.response()
                && let Some(now) =
                    self.resource(&step.id).filter(|now| now.properties() == source.properties())
                && let Some(present) = now.response()
            {
                state.use_response(earlier, present);
            }
        }
        state
    }

    async fn undo_create(&self, plan: &Plan, id: &str, state: &ResourceState) -> Result<StepEnd> {
        let own = RecordedResource::live(id, state);
        if plan.step(id)?.operation == Operation::Adopt {
            // The run has not created it, but only the store of its attributes.
            self.delete_attribute_store(state).await?;
            return Ok(self.change(own.leaves()).await?.did(Work::Retain));
        }
        if let Some(earlier) = earlier_delete(plan, id, state) {
            return self.undo_revival(id, earlier, own.leaves()).await;
        }
        if has_returned(plan, id, state) {
            return Ok(self.change(own.leaves()).await?.did(Work::Retain));
        }
        if self.is_filled(id) {
            // Some resources in the nested stack stay, and they are found through this resource state.
            return Ok(StepEnd::Unchanged);
        }
        // The stage of an API must not go on serving the failed release.
        if self.is_needed_for_remnant(plan, id) && served_stage(state).is_none() {
            return Ok(StepEnd::Unchanged);
        }
        // `RetainExceptOnCreate` does not keep what a failed deploy has created (requirement P12).
        let is_retained =
            state.deletion_policy() == Some(DeletionPolicy::Retain) || self.is_in_retained_stack(plan, id);
        if deleted_target(state).is_some() {
            // Its handler does not tell whether the resource that it would delete has existed before.
            return self.dispose(&own, DeletionPolicy::Retain).await;
        }
        if is_retained && served_stage(state).is_some() {
            // The next deploy cannot continue with it, because only a create takes the stage.
            finish!(Box::pin(self.hand_stage_over(id, state, None)).await?);
            return self.dispose(&own, DeletionPolicy::Retain).await;
        }
        if is_retained && !state.is_unfinished() && !self.is_shared(&own) {
            // The resource state stays too, so that the next deploy continues with it.
            return Ok(self.change(own.becomes(orphaned(id, state))).await?.did(Work::Retain));
        }
        self.dispose(&own, DeletionPolicy::Delete).await
    }

    /// Whether a handler has yet to delete what its failed create has left, and may need a resource for that.
    fn is_needed_for_remnant(&self, plan: &Plan, id: &str) -> bool {
        let needs_handler = |left: &RecordedResource| {
            left.remnant().is_some()
                && schema::is_custom(left.state.resource_type())
                && plan::is_deleted(&left.state)
        };
        let remnants: Vec<_> = self.waiting().into_iter().filter(needs_handler).collect();
        if remnants.is_empty() {
            return false;
        }
        let dependents = |id: &str| dependents_to_undo(&plan.applies, id);
        let users = reachable(dependents(id), |id| dependents(id));
        remnants.iter().any(|left| {
            users.contains(&left.logical_id) && earlier_delete(plan, &left.logical_id, &left.state).is_none()
        })
    }

    /// Whether a resource is in a nested stack with the policy `Retain` that this run has created to its end.
    pub(super) fn is_in_retained_stack(&self, plan: &Plan, id: &str) -> bool {
        let new = ancestors(id)
            .filter(|path| plan.step(path).is_ok_and(|step| step.operation == Operation::Create));
        let mut finished = new.filter_map(|path| self.resource(path)).filter(|stack| !stack.is_unfinished());
        finished.any(|stack| stack.deletion_policy() == Some(DeletionPolicy::Retain))
    }

    /// Whether another resource state stands for a physical resource of this one.
    fn is_shared(&self, own: &RecordedResource) -> bool {
        self.physical_resources(&own.logical_id, &own.state)
            .iter()
            .any(|physical| !self.other_users(&physical.identity, own).is_empty())
    }

    /// Undoes the reuse of a pending delete: the resource gets its earlier properties, and waits for its
    /// delete again.
    async fn undo_revival(
        &self,
        id: &str,
        earlier: &ResourceState,
        mut changes: Vec<Change>,
    ) -> Result<StepEnd> {
        finish!(self.restore(id, earlier).await?.end());
        changes.extend(self.resource(id).map(|state| Change::Later(pending(id, &state))));
        Ok(self.change(changes).await?.did(Work::Restore))
    }

    async fn undo_replacement(
        &self,
        plan: &Plan,
        id: &str,
        before: &ResourceState,
        replacement: &ResourceState,
    ) -> Result<StepEnd> {
        let new = RecordedResource::live(id, replacement);
        let waiting = self.current(&RecordedResource::pending(id, before));
        let replace_policy = replacement.update_replace_policy();
        let is_gone = waiting.is_none()
            && (before.is_doubtful()
                || plan::is_deleted_first(replace_policy, before, replacement.resource_type()));
        if waiting.is_none() && !is_gone && state::is_same(before, replacement) {
            // The create has changed the resource that was there (requirement P8).
            return self.restore(id, before).await;
        }
        let mut changes = match &waiting {
            // An update may have failed half way before the resource was replaced.
            Some(old) => {
                [old.leaves(), vec![put(id, Target::of_state(id, before)?.noted(&old.state))]].concat()
            }
            // `recreate_all` creates the old resource again if it was deleted to make room.
            None if is_gone => new.leaves(),
            None => vec![put(id, before.clone())],
        };
        finish!(Box::pin(self.hand_stage_over(id, replacement, Some(before))).await?);
        let policies = [replace_policy, replacement.deletion_policy()];
        let did = if let Some(earlier) = earlier_delete(plan, id, replacement) {
            self.undo_revival(id, earlier, changes).await?
        } else if has_returned(plan, id, replacement)
            || policies.contains(&Some(DeletionPolicy::Retain))
                && !self.is_shared(&new)
                && Safeguard::RetainOnRollback.is_on()
        {
            // The next deploy takes it into use, or names it and forgets it.
            let mut state = orphaned(id, replacement);
            state.set_deletion_policy(Some(DeletionPolicy::Retain));
            changes.push(Change::Later(pending(id, &state)));
            self.change(changes).await?.did(Work::Retain)
        } else {
            let mut state = replacement.clone();
            Remnant::Proven.note(&mut state);
            if replace_policy == Some(DeletionPolicy::Snapshot) {
                state.set_deletion_policy(replace_policy);
            }
            // The replacement becomes a pending delete before the call, so it stays on record if the delete
            // fails.
            changes.push(Change::Later(pending(id, &state)));
            self.change(changes).await?;
            self.dispose(&RecordedResource::pending(id, &state), plan::policy_of(&state)).await?
        };
        finish!(did.end());
        if self.resource(id).is_some_and(|now| rollback::has_changed(before, &now)) {
            finish!(self.restore(id, before).await?.end());
        }
        Ok(did)
    }

    /// Updates a resource to what its state said before the run.
    async fn restore(&self, id: &str, before: &ResourceState) -> Result<StepEnd> {
        let Some(now) = self.resource(id) else { return Ok(StepEnd::Unchanged) };
        let before = &with_present_generator(before, &now);
        // The resources in a nested stack have been rolled back by now, so its outputs are what they were.
        if before.resource_type() != NESTED {
            let Some(now) = self.confirm(&RecordedResource::live(id, &now)).await? else {
                return Ok(StepEnd::Unchanged);
            };
            finish!(self.update(&Target::of_state(id, before)?, &now).await?);
        }
        Ok(self.restore_state(id, before).await?.did(Work::Restore))
    }

    /// Puts the resource state from before the run on record. What AWS decides, such as the attributes, keeps
    /// its present value.
    async fn restore_state(&self, id: &str, before: &ResourceState) -> Result<End> {
        let mut state = before.clone();
        if let Some(now) = self.resource(id).filter(|now| now.resource_type() != NESTED) {
            if !now.may_deviate() {
                state.clear_deviations();
            }
            let mut attributes = now.attributes();
            if schema::is_custom(now.resource_type()) {
                // Many handlers return their data only for a create, and the earlier template still needs it.
                for (name, value) in before.attributes() {
                    attributes.entry(name).or_insert(value);
                }
            }
            state.set_attributes(attributes);
            if !now.attributes().is_empty() {
                state.set_answered_as(&now);
            }
            state.change_own(|own| {
                own.parts.clone_from(&now.own().parts);
                own.residue.clone_from(&now.own().residue);
                own.attribute_store.clone_from(&now.own().attribute_store);
                own.stack.clone_from(&now.own().stack);
            });
            if choose(Subject::Existing(&now)).is_opaque() {
                // The handler or CloudFormation may have returned another physical id during the rollback.
                state.set_physical_id(now.physical_id());
            }
        }
        self.change(vec![put(id, state)]).await
    }

    /// Creates again what was deleted to make room for a replacement, dependencies first.
    async fn recreate_all(&self, plan: &Plan, failed: &RefCell<BTreeMap<String, Error>>) -> Result<End> {
        let is_lost = |step: &&Step| {
            step.before.as_ref().is_some_and(|state| !state.is_doubtful())
                && self.resource(&step.id).is_none()
        };
        let lost: Vec<&Step> = plan.applies.iter().filter(is_lost).collect();
        if lost.is_empty() {
            return Ok(End::Done);
        }
        self.log.plan(lost.iter().map(|step| {
            (step.id.clone(), PlannedStep { operation: Work::Restore, ..PlannedStep::from(*step) })
        }));
        let steps = lost.iter().map(|step| (step.id.clone(), step.needs.clone(), step.weight));
        let recreated = self.run(OtherSteps::GoOn, steps, async |id| {
            failed.borrow_mut().remove(id).map_or(Ok(()), Err)?;
            let Some(before) = &plan.step(id)?.before else { return Ok(StepEnd::Unchanged) };
            let Some(_locked) = self.take(&concerned(id, before)).await? else { return Ok(StepEnd::Later) };
            let target = Target::of_state(id, before)?;
            let mut state = target.after(&ResourceState::new(before.resource_type(), ""));
            state.set_generation(before.generation());
            state.set_origin(before.origin().cloned());
            let warning = format!(
                "`{id}` was deleted to make room for its replacement; only its properties can be restored"
            );
            self.log.warn(id, warning);
            let name = before.generated_name().map(Name::Former);
            Ok(self.create(&target, state, name, Vec::new()).await?.did(Work::Restore))
        });
        recreated.await
    }

    /// Returns what is not as before about the resource of a step, although all calls of the rollback have been made.
    fn difference(&self, plan: &Plan, step: &Step) -> Option<Error> {
        let id = step.id.as_str();
        let added = self.added_deletes(plan, id);
        let left =
            added.iter().find(|recorded| recorded.remnant().is_some() && plan::is_deleted(&recorded.state));
        let difference = if let Some(left) = left {
            format!("has left `{}` in AWS", left.state.physical_id())
        } else if self.has_open_call(id) {
            "has a call whose outcome is not known".to_owned()
        } else if let Some(before) = step.before.as_ref()
            && self.resource(id).is_none()
        {
            format!("was `{}`, which is gone", before.physical_id())
        } else {
            let before = step.before.as_ref()?;
            let now = self.resource(id)?;
            let is_other = before.generation() == now.generation()
                && self.physical_resources(id, before) != self.physical_resources(id, &now);
            if let Some(kept) =
                now.own().residue.get().filter(|kept| before.own().residue.get() != Some(kept))
            {
                format!("keeps the values of {}, which no update can remove", serde_json::json!(kept))
            } else if let Some(name) = overwritten_since_import(before, &now) {
                format!(
                    "keeps its new {name}, because cdkd has not stored the value with which it was imported"
                )
            } else if changed_generator(before, &now).is_some() {
                "keeps its new value; Secrets Manager has the earlier one as the version `AWSPREVIOUS`"
                    .to_owned()
            } else if is_other
                && !choose(Subject::Existing(&now)).is_opaque()
                && !schema::is_expanded(now.resource_type())
            {
                format!(
                    "was `{}`, which had to be deleted, and is now `{}`",
                    before.physical_id(),
                    now.physical_id()
                )
            } else {
                return None;
            }
        };
        let error = Error::new(Code::ProvisioningFailed, format!("`{id}` ({}) {difference}", step.type_name));
        Some(error.hint("deploy the template that you want").detail("logicalId", id))
    }
}

/// Returns the resources that had `NoEcho` values of a custom resource. The new template may no longer say so.
fn users_of_response(before: &Record, id: &str) -> Vec<String> {
    let Some(response) = before.view(id).and_then(ResourceState::response) else { return Vec::new() };
    let users = before.resources().filter(|(_, state)| state.used_responses().contains(response));
    users.map(|(user, _)| user.to_owned()).collect()
}

/// Returns a property that an imported resource had with an unknown value, and that the run has set.
fn overwritten_since_import<'s>(before: &'s ResourceState, now: &ResourceState) -> Option<&'s str> {
    let is_unknown = |name: &&str| before.properties().get(name).is_some_and(|value| !can_be_recorded(value));
    before.changed_by_hand().find(is_unknown).filter(|_| before.is_imported() && !now.may_deviate())
}

fn changed_generator(before: &ResourceState, now: &ResourceState) -> Option<&'static str> {
    plan::changed_generator(now.resource_type(), now.properties(), before.properties())
}

/// Returns the state to which a rollback can take a secret. The earlier generator would make a third value, and so push the first
/// one out of the versions that AWS keeps.
fn with_present_generator(before: &ResourceState, now: &ResourceState) -> ResourceState {
    let mut state = before.clone();
    if let Some(name) = changed_generator(before, now) {
        let mut properties = before.properties().as_object().cloned().unwrap_or_default();
        properties.shift_remove(name);
        properties.extend(now.properties().get(name).map(|present| (name.to_owned(), present.clone())));
        state.set_properties(properties.into());
    }
    state
}

/// Returns the resource state with which a resource waited for its delete before the run.
fn earlier_delete<'p>(plan: &'p Plan, id: &str, state: &ResourceState) -> Option<&'p ResourceState> {
    // A rollback may take a resource that has waited under another id.
    let steps = plan.deletes.iter().filter(|step| step.logical_id == id || has_returned(plan, id, state));
    steps.filter_map(|step| step.before.as_ref()).find(|earlier| earlier.is_same_resource(state))
}

/// Whether the run has taken a resource of an earlier deploy into use again, and so has not created it.
fn has_returned(plan: &Plan, id: &str, state: &ResourceState) -> bool {
    plan.step(id).is_ok_and(|step| step.restores.as_deref() == Some(state.physical_id()))
}

/// Returns the state of a resource that a rollback retains. AWS may delete it together with what it is built on.
fn orphaned(id: &str, state: &ResourceState) -> ResourceState {
    let mut state = state.clone();
    // The parameters of a nested stack may name anything.
    if (!state.dependencies().is_empty() || ancestors(id).next().is_some())
        && !choose(Subject::Existing(&state)).is_opaque()
        && state.resource_type() != NESTED
    {
        state.set_doubtful(true);
    }
    state
}

/// Notes the single-resource stack in a resource state that a rollback restores. CloudFormation may have
/// imported the resource only in the failed run, and keeps it there. It may also have replaced it.
fn keep_stack(state: &mut ResourceState, now: &ResourceState) {
    if let Some(stack) = now.stack() {
        state.set_stack(stack);
        state.set_physical_id(now.physical_id());
        state.set_attributes(now.attributes());
    }
}
