//! Checks that a retained resource can be reused: it still exists, is still this stack's, and nobody else has written
//! its attachments. Start with `can_reuse_retained` and `find_retained`.
//!
//! A *mark* is a tag that cdkd sets on a create, such as `cdkd:token`.

use serde_json::Value;

use crate::error::{Code, Error, Result};
use crate::lifecycle::engine::Engine;
use crate::lifecycle::host::Reach;
use crate::lifecycle::target::Target;
use crate::name::RecordKey;
use crate::protocol::call::attributes;
use crate::schema;
use crate::stack_plan::live::compare::{changed_properties, compare, deployed};
use crate::stack_plan::ownership::{Ownership, can_be_marked, has_generated_id, ownership_by_tags};
use crate::stack_plan::rollback::resources::Earlier;
use crate::stack_plan::rollback::retained::attachments;
use crate::stack_plan::{RequiredChange, identity};
use crate::state::{Record, ResourceState};
use crate::text::quoted;

impl Engine<'_> {
    /// Whether a retained resource is not in use already, need not be replaced, and has not been changed by others.
    pub(super) async fn can_reuse_retained(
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

    /// Reads a retained resource, and returns its state. The state marks the properties that have changed in AWS since
    /// the resource was retained. Returns `None` if the resource is gone, and fails if it now belongs to somebody else.
    ///
    /// Some resources cannot be read as a whole, such as an `AWS::IAM::Policy`. For these, `None` means that another
    /// stack has the resource.
    pub(super) async fn find_retained(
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
