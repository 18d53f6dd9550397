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
//! A *mark* is a tag that cdkd sets on a create, such as `cdkd:token`.

use serde_json::Value;

use crate::direct_calls::lambda_version::{number_of, version_in_unchanged_error};
use crate::error::{Code, Error, Result};
use crate::lifecycle::apply::Deploy;
use crate::lifecycle::create::schedule_delete_of_old;
use crate::lifecycle::engine::Engine;
use crate::lifecycle::host::Reach;
use crate::lifecycle::special_types::stages::served_stage;
use crate::lifecycle::target::Target;
use crate::name::RecordKey;
use crate::protocol::call::{End, attributes};
use crate::protocol::recorded::{RecordedResource, put};
use crate::provider::{Subject, choose};
use crate::resource_types::holds_data;
use crate::safeguard::Safeguard;
use crate::schema;
use crate::stack_plan::live::compare::{changed_properties, compare, deployed};
use crate::stack_plan::ownership::{Ownership, can_be_marked, has_generated_id, ownership_by_tags};
use crate::stack_plan::rollback::resources::{Earlier, no_longer_fits};
use crate::stack_plan::rollback::retained::{attachments, is_on_record};
use crate::stack_plan::{RequiredChange, Step, identity};
use crate::state::{DeletionPolicy, Record, ResourceState};
use crate::text::quoted;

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

        let mut changes = pending.map(|pending| pending.changes_to_remove()).unwrap_or_default();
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

    /// Whether a retained resource is not in use already, need not be replaced, and has not been changed by others.
    async fn can_reuse_retained(
        &self,
        target: &Target<'_>,
        retained: &ResourceState,
        record: &Record,
    ) -> Result<bool> {
        let is_in_use = record.view(target.address).is_some_and(|state| state.has_same_id(retained));
        if is_in_use || matches!(target.required_change(retained), RequiredChange::Replace { .. }) {
            return Ok(false);
        }
        self.are_attachments_untouched(target, retained).await
    }

    /// Whether the template still wants the attachments of a retained resource (such as inline policies), and they are
    /// as the stack has left them. Attachments have no tags, so only their content shows that nobody else has written
    /// them since.
    async fn are_attachments_untouched(&self, target: &Target<'_>, retained: &ResourceState) -> Result<bool> {
        let wanted_attachments = attachments(target.type_name(), &target.desired);
        // These are the attachments with the properties that the stack had given them when it retained the resource.
        let as_retained = identity::described(retained.type_name(), retained.properties());

        for part in self.physical_resources(target.address, retained) {
            if !part.identity.is_attachment() {
                continue;
            }
            if !wanted_attachments.contains(&part.identity)
                || self.other_owner(&part.identity, Reach::StackCatalog).await?.is_some()
            {
                return Ok(false);
            }

            let Some(retained_part) =
                as_retained.iter().find(|retained_part| retained_part.identity == part.identity)
            else {
                return Ok(false);
            };
            self.host.recognize_secrets(retained).await;
            // An attachment that is gone has no content of others that the reuse could overwrite.
            let Some(live) = self.read(retained, &part.type_name, &part.identifier).await? else { continue };
            let schema = schema::lookup(&part.type_name).unwrap_or_default();
            // `deployed` lists the properties that the stack has set, but that have another value in AWS now.
            if !compare(&schema, &retained_part.properties, None, &live).deployed.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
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

    /// Reads a retained resource, and returns its state. The state marks the properties that have changed in AWS since
    /// the resource was retained. Returns `None` if the resource is gone, and fails if it now belongs to somebody else.
    ///
    /// Some resources cannot be read as a whole, such as an `AWS::IAM::Policy`. For these, `None` means that another
    /// stack has the resource.
    async fn find_retained(
        &self,
        target: &Target<'_>,
        retained: &ResourceState,
    ) -> Result<Option<ResourceState>> {
        let earlier = Earlier::Retained(retained);
        // If only the id of the resource is known, the comparison below starts from the desired properties.
        let mut state = if earlier.has_properties() {
            target.state_with_new_policies(retained)
        } else {
            target.state_after(retained)
        };

        if !earlier.can_be_read() {
            // The resource cannot be read, so all its parts are marked as stale, which makes the update write them
            // again. If another stack has one of them, the resource is not reused, and the create that follows refuses
            // to overwrite that part.
            for part in self.physical_resources(target.address, retained) {
                state.set_stale(&part.identifier);
            }
            state.set_incomplete(true);
            let other_owner = self.other_stack_with(target, &state).await?;
            return Ok(if other_owner.is_some() { None } else { Some(state) });
        }

        let Some(live) = self.live_model(&state, &self.identifier(&state)).await? else { return Ok(None) };
        if let Some(why) = self.why_it_is_foreign(target, &state, &live).await? {
            let id = target.address;
            let message = format!(
                "`{id}` used `{}` in an earlier deploy, and cdkd tried to reuse that resource. It \
                     stopped and left the resource alone, because {why}",
                retained.id()
            );
            return Err(Error::new(Code::ProvisioningFailed, message)
                .hint(format!(
                    "if it is the right resource, import it by deploying with `--adopt {}`",
                    quoted(&format!("{}:{id}={}", self.key().stack, retained.id()))
                ))
                .detail("logicalId", id));
        }

        state.set_attributes(attributes(&target.schema, &live));
        let differences = compare(&target.schema, &deployed(&state), None, &live);
        // The update that follows has to reset what has changed while no stack managed the resource.
        state.add_changed_by_hand(changed_properties(&differences.deployed));
        Ok(Some(state))
    }

    /// Says why a retained resource is no longer this stack's, or returns `None` if it still is. Somebody may have
    /// imported the resource into another stack, or deleted it and reused its name.
    async fn why_it_is_foreign(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        live: &Value,
    ) -> Result<Option<String>> {
        if let Some(owner) = self.other_stack_with(target, state).await? {
            return Ok(Some(format!("{owner} manages it")));
        }

        // If cdkd has set the tag `cdkd:token`, the resource must still have it. Otherwise it may be another resource
        // of the same name. A generated id needs no such proof.
        let needs_mark = can_be_marked(&target.schema, state.properties())
            && state.token().is_some()
            && !has_generated_id(state);

        // A retained resource is not the remains of a failed create.
        let no_taint = None;
        // `None` means that the tags show neither that the resource is this stack's, nor that it is foreign.
        Ok(match ownership_by_tags(&target.schema, state, no_taint, live, &self.key().stack) {
            Some(Ownership::Foreign(why)) => Some(why),
            None if needs_mark => {
                Some("the resource with that name lacks the tag that cdkd set when it created it".to_owned())
            }
            _ => None,
        })
    }

    /// Returns another stack whose record lists one of the physical resources of `state`.
    pub(crate) async fn other_stack_with(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
    ) -> Result<Option<RecordKey>> {
        for physical in self.physical_resources(target.address, state) {
            if let Some(owner) = self.other_owner(&physical.identity, Reach::StackCatalog).await? {
                return Ok(Some(owner));
            }
        }
        Ok(None)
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
