//! Reuses an earlier resource, with its data, instead of creating a new one. `apply` and `create` look here before each
//! create.
//!
//! The earlier resource is a pending delete (a replaced resource that is still in the record), or was
//! [retained](crate::stack_plan::rollback::retained), or is named by a
//! [rollback](crate::stack_plan::rollback::resources). It is reused only if it still exists, belongs to this stack, and
//! can be updated to fit the template.
//!
//! Three functions look for a [`ReusableResource`], and `reuse` puts it on record:
//!
//! | function | is called by | finds |
//! |---|---|---|
//! | `planned_reuse` | `apply` | the resource that the plan names for the step |
//! | `reusable_pending_delete` | `create`, before its call | a pending delete of the same logical id |
//! | `retained_version` | `create`, after its call has failed | a retained Lambda version |
//!
//! The part `retained` checks a retained resource in AWS before it is reused.

mod retained;

use crate::direct_calls::lambda_version::{number_of, version_in_unchanged_error};
use crate::error::{Error, Result};
use crate::lifecycle::apply::Deploy;
use crate::lifecycle::create::schedule_delete_of_old;
use crate::lifecycle::engine::Engine;
use crate::lifecycle::special_types::stages::served_stage;
use crate::lifecycle::target::Target;
use crate::protocol::call::End;
use crate::protocol::recorded::{RecordedResource, put};
use crate::provider::{Subject, choose};
use crate::resource_types::holds_data;
use crate::safeguard::Safeguard;
use crate::stack_plan::rollback::resources::{Earlier, no_longer_fits};
use crate::stack_plan::rollback::retained::is_on_record;
use crate::stack_plan::{RequiredChange, Step};
use crate::state::{DeletionPolicy, ResourceState};

/// An earlier resource that exists, and that is still the stack's own.
pub(crate) struct ReusableResource {
    state: ResourceState,
    /// The record's entry for the resource, if it is a pending delete.
    pending: Option<RecordedResource>,
}

impl Deploy<'_> {
    /// Returns the earlier resource that the plan reuses for a step, unless it is in use already, is gone, or does not
    /// fit the template.
    ///
    /// Fails if the resource now belongs to somebody else, or if a rollback needs its data and it no longer fits.
    pub(crate) async fn planned_reuse(
        &self,
        step: &Step,
        target: &Target<'_>,
    ) -> Result<Option<ReusableResource>> {
        let engine = self.engine;
        let id = target.address;
        // The plan names the resource in one of two ways. `reused` has the retained resources that any deploy may
        // reuse, and `step.restores` has the physical id to which a rollback returns.
        let retained = self.plan.reused.get(id);
        if step.restores.is_none() && retained.is_none() {
            return Ok(None);
        }

        let record = engine.record().clone();
        let earlier = match retained {
            Some(retained_state) if engine.can_reuse_retained(target, retained_state, &record).await? => {
                Some(Earlier::Retained(retained_state))
            }
            Some(_) => None,
            None => self
                .rollback_resources
                .and_then(|rollback_resources| rollback_resources.find_earlier(id, &record)),
        };
        // The earlier resource is in use already, is gone or is not reusable, so the step goes on without it.
        let Some(earlier) = earlier else { return Ok(None) };

        let physical_id = earlier.state().id();
        let found = match earlier {
            Earlier::Retained(retained_state) => engine
                .find_retained(target, retained_state)
                .await?
                .map(|state| ReusableResource { state, pending: None }),
            Earlier::Pending(pending_address, state) => {
                // This fails if exactly this resource has moved to another stack. The predicate exempts all others.
                let is_other_resource = |other: &ResourceState| !other.has_same_id(state);
                engine.check_departures(pending_address, &is_other_resource).await?;
                engine.find_pending(target, &RecordedResource::pending(pending_address, state)).await?
            }
        };

        let Some(reusable) = found else {
            engine.log.warn(
                id,
                format!(
                    "`{id}` used `{physical_id}` in an earlier deploy, but that resource has been \
                     deleted. The deploy continues without that resource and its data; restore a backup \
                     if you need the data"
                ),
            );
            return Ok(None);
        };

        let RequiredChange::Replace { because: replacing_properties } =
            target.required_change(&reusable.state)
        else {
            return Ok(Some(reusable));
        };

        // The earlier resource no longer fits the template, so the step would create a new, empty resource. That is
        // fine in an ordinary deploy (`retained` is set), and for a type without data. But a rollback is expected to
        // bring the data back.
        let is_rollback_of_data = retained.is_none() && holds_data(target.type_name());
        if !is_rollback_of_data {
            return Ok(None);
        }
        // A table, for example, is never dispensable. A retained log group is, because the app does not need its data,
        // and it stays in AWS.
        if !earlier.is_dispensable() {
            return Err(no_longer_fits(&reusable.state, &replacing_properties).detail("logicalId", id));
        }

        let replacing_properties = replacing_properties.join(", ");
        let warning = format!(
            "`{id}` used `{physical_id}` in an earlier deploy, but cannot reuse it, because \
             the template now has a different {replacing_properties}. The deploy continues without that \
             resource and its data. The old resource stays in AWS; delete it yourself if \
             you do not need it"
        );
        engine.log.warn(id, warning);
        Ok(None)
    }

    /// Lambda refuses to publish a version that equals the last one. Returns that last version if this stack has
    /// retained it. The plan cannot know this, because only Lambda can compare a function with a version.
    pub(crate) async fn retained_version(
        &self,
        target: &Target<'_>,
        refusal: &Error,
    ) -> Result<Option<ReusableResource>> {
        let Some(number) = version_in_unchanged_error(refusal.message()) else { return Ok(None) };
        // Only a version with the policy `Retain` is reused. With another policy, the rollback of this run would delete
        // a version that the run has not created.
        if target.deletion_policy != Some(DeletionPolicy::Retain) {
            return Ok(None);
        }

        let is_that_version = |state: &ResourceState| {
            state.type_name() == target.type_name()
                && number_of(state.id()) == Some(number)
                && target.required_change(state) == RequiredChange::Same
        };
        let retained = self.engine.host.retained_resources().await?;
        let Some(version) = retained.into_iter().rfind(is_that_version) else { return Ok(None) };
        // The history may list a version as retained although the record still has it.
        if is_on_record(&self.engine.record(), &version) {
            return Ok(None);
        }

        let mut state = target.state_with_new_policies(&version);
        self.set_source_digests(target, &mut state);
        Ok(Some(ReusableResource { state, pending: None }))
    }
}

impl Engine<'_> {
    /// Makes an earlier resource the current one of a logical id, in place of `current`, and updates it to the desired
    /// properties. Every reuse goes through this function.
    pub(crate) async fn reuse(
        &self,
        target: &Target<'_>,
        reusable: ReusableResource,
        current: Option<&ResourceState>,
    ) -> Result<End> {
        let ReusableResource { state, pending } = reusable;

        let mut changes = pending.map_or_default(|pending| pending.changes_to_remove());
        changes.push(put(target.address, state.clone()));
        changes.extend(current.map(|current| schedule_delete_of_old(target, current)));
        self.change_record(changes).await?;

        self.update(target, &state).await
    }

    /// Returns a pending delete of the target's logical id, if an update can make it fit the template.
    ///
    /// For example, a deploy has replaced a table and failed, and the next template returns to the old table. That
    /// table still has its data, and may have the only name that the template allows. `is_unfit` excludes resources
    /// that no update can help, such as old Lambda versions.
    pub(crate) async fn reusable_pending_delete(
        &self,
        target: &Target<'_>,
        is_unfit: &dyn Fn(&ResourceState) -> bool,
    ) -> Result<Option<ReusableResource>> {
        // Only Cloud Control and direct calls can manage a resource that exists already (`can_import`).
        if !target.provider_of_type.can_import() || !Safeguard::Revive.is_on() {
            return Ok(None);
        }

        for earlier in self.resources_of(target.address) {
            let state = &earlier.state;
            // A tainted or unfinished resource is what a failed or interrupted create has left.
            let is_intact_pending_delete =
                earlier.is_pending && earlier.taint().is_none() && !state.is_unfinished();
            if !is_intact_pending_delete || state.type_name() != target.type_name() || is_unfit(state) {
                continue;
            }

            if can_be_updated_to_fit(target, state)
                && let Some(reusable) = self.find_pending(target, &earlier).await?
            {
                return Ok(Some(reusable));
            }
        }
        Ok(None)
    }

    /// Returns a resource that waits for its delete, unless it is gone.
    async fn find_pending(
        &self,
        target: &Target<'_>,
        pending: &RecordedResource,
    ) -> Result<Option<ReusableResource>> {
        let Some(state) = self.recheck_if_doubtful(pending).await? else { return Ok(None) };
        let live = self.read(&state, state.type_name(), &self.identifier(&state)).await?;
        Ok(live.map(|_| ReusableResource {
            state: target.state_with_new_policies(&state),
            pending: Some(pending.clone()),
        }))
    }
}

/// Whether an update in place certainly gives an earlier resource the desired properties.
fn can_be_updated_to_fit(target: &Target<'_>, state: &ResourceState) -> bool {
    // An API deployment gets its stage only when it is created.
    if served_stage(state).is_some() {
        return false;
    }
    // A handler or CloudFormation decides by itself whether it replaces an opaque resource.
    if choose(Subject::Existing(state)).is_opaque() {
        return false;
    }

    let needs_replacement = matches!(target.required_change(state), RequiredChange::Replace { .. });
    !needs_replacement && !target.schema.may_replace(state.properties(), &target.desired)
}
