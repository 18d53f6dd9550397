//! Writes [attachments](crate::resource_types::IdentityFacts::is_attachment): settings that a create simply overwrites,
//! such as a bucket policy or an inline policy of a role. `create`, `update` and `delete` call this because several
//! logical ids can *share* one attachment.
//!
//! As with CloudFormation, AWS has the properties of the logical id that wrote last. The record gives that one the
//! highest [rank](ResourceState::rank). For example, `A` and then `B` set the policy of one bucket, so `B` has the
//! higher rank and AWS has its policy. When `B` is deleted or rolled back, the policy of `A` is written again.
//!
//! | entry point | is for |
//! |---|---|
//! | `write_shared_attachment` | a resource that is one attachment, such as a bucket policy |
//! | `write_parts`, in `parts` | a resource of several attachments (*parts*), such as an `AWS::IAM::Policy` for two roles |
//! | `merge_shared_items`, in `list_items` | a resource with attachments in a list, such as the `Policies` of a role |
//! | `leave_to_other_sharers` | the delete of a shared resource |
//!
//! A request carries the changes of the record: `then` for a success, and `otherwise` for a failure. A failed write may
//! still have taken effect. So it marks its part as *stale* (AWS may not have the recorded properties), and its
//! resource as *incomplete* (only partly written).

mod list_items;
mod parts;

use serde_json::{Value, json};

use crate::direct_calls::Operation;
use crate::error::Result;
use crate::lifecycle::engine::Engine;
use crate::lifecycle::target::{Target, with_placeholders};
use crate::protocol::call::{End, Request, attributes_of_identifier};
use crate::protocol::recorded::{RecordedResource, put};
use crate::provider::Fault;
use crate::resource_types::facts;
use crate::safeguard::Safeguard;
use crate::schema::{self, PropertyPath};
use crate::stack_plan::identity::{self, Described, PhysicalResource, ResourceIdentity};
use crate::state::{Change, ResourceState};
use crate::value::Node;

/// Returns the properties that a resource state gives an attachment.
fn properties_of_attachment(state: &ResourceState, identity: &ResourceIdentity) -> Option<Node> {
    let (body, placeholders) = with_placeholders(&state.parsed_properties()).ok()?;

    // The body has placeholders for secrets, so an identity that is built from it could differ from the recorded one.
    // So each attachment takes its identity from the recorded properties, and its content from the body.
    let as_stored = identity::described(state.type_name(), state.properties());
    let as_sent = identity::described(state.type_name(), &body);
    let attachments = as_stored
        .into_iter()
        .zip(as_sent)
        .map(|(stored, sent)| Described { identity: stored.identity, ..sent });

    // `embedded_attachments` adds the items of a list, such as the `Policies` of a role.
    let attachment = attachments
        .chain(identity::embedded_attachments(state, &body))
        .find(|physical| physical.identity == *identity)?;
    Some(placeholders.node(&attachment.properties))
}

/// Returns the properties that the state with the highest rank gives an attachment. Among equal ranks, the last state
/// wins.
fn last_written<'r>(
    states: impl IntoIterator<Item = &'r ResourceState>,
    identity: &ResourceIdentity,
) -> Option<Node> {
    let contents = states
        .into_iter()
        .filter_map(|state| Some((state.rank(), properties_of_attachment(state, identity)?)));
    contents.max_by_key(|(rank, _)| *rank).map(|(_, content)| content)
}

/// Whether the record proves that an attachment has the `wanted` properties already, so that no call is needed.
/// `sharers` are the entries of the record that set the attachment. A failed write of any sharer may have left other
/// content in AWS.
fn is_written(sharers: &[RecordedResource], physical: &PhysicalResource, wanted: &Node) -> bool {
    let Some(highest_rank) = sharers.iter().map(|sharer| sharer.state.rank()).max() else { return false };

    for sharer in sharers {
        let state = &sharer.state;
        let is_content_uncertain = sharer.taint().is_some() || state.is_stale(&physical.identifier);
        if is_content_uncertain {
            return false;
        }

        let has_written_last = state.rank() == highest_rank;
        if has_written_last && properties_of_attachment(state, &physical.identity).as_ref() != Some(wanted) {
            return false;
        }
    }
    true
}

impl Engine<'_> {
    /// Returns the attachment that a resource stands for, if `write_shared_attachment` has to write it. That is so if
    /// another entry of the record sets the same attachment, or if a failed write has left this resource incomplete.
    /// Returns `None` if the resource is written like any other.
    pub(crate) fn shared_attachment(&self, target: &Target<'_>, state: &ResourceState) -> Option<Described> {
        if !facts(target.type_name()).identity.is_attachment {
            return None;
        }
        let recorded = RecordedResource::live(target.address, state);
        let wanted = Described::from_properties(target.type_name(), target.desired.clone())?;
        let is_shared = !self.other_entries_for(&wanted.identity, &recorded).is_empty();
        if is_shared || state.is_incomplete() { Some(wanted) } else { None }
    }

    /// Gives a state a higher rank than all others that share these attachments, so that its properties win. A rollback
    /// (`state_to_restore`) keeps the rank from before the run, so the earlier winner wins again.
    fn raise_rank<'t>(
        &self,
        target: &Target<'_>,
        state: &mut ResourceState,
        identities: impl IntoIterator<Item = &'t ResourceIdentity>,
    ) {
        let recorded = RecordedResource::live(target.address, state);
        let others = identities.into_iter().flat_map(|identity| self.other_entries_for(identity, &recorded));
        if let Some(highest) = others.map(|other| other.state.rank()).max()
            && target.state_to_restore.is_none()
        {
            state.set_rank(state.rank().max(highest + 1));
        }
    }

    /// Creates or updates a resource that is a [shared](Self::shared_attachment) attachment. The `further_changes` are
    /// recorded together with its state.
    pub(crate) async fn write_shared_attachment(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        wanted: &Described,
        further_changes: Vec<Change>,
    ) -> Result<End> {
        let mut after = target.state_after(state);
        self.raise_rank(target, &mut after, [&wanted.identity]);
        let changes_for = |state: &ResourceState| {
            [vec![put(target.address, state.clone())], further_changes.clone()].concat()
        };

        let identifier = match &wanted.identifier {
            Some(identifier) => Some(identifier.clone()),
            None => self.find_existing(&wanted.type_name, &wanted.properties).await?,
        };
        // The attachment is updated if it exists and the record has an entry for it. Otherwise it is created below.
        if let Some(identifier) = identifier {
            let mut after = after.clone();
            // A new logical id has no physical id yet, and takes that of the existing attachment.
            if state.id().is_empty() {
                after.set_physical_id(&identifier);
                after.set_attributes(
                    attributes_of_identifier(&target.schema, &identifier).unwrap_or_default(),
                );
            }

            // A write that fails may have taken effect, so the state goes on record then too, marked as
            // incomplete.
            let mut after_failure = after.clone();
            after_failure.set_incomplete(true);
            // `update_attachment` fills in the patch.
            let no_patch_yet = Value::Null;
            let request = Request {
                otherwise: changes_for(&after_failure),
                ..target.request(Operation::Update, no_patch_yet, changes_for(&after))
            };

            let physical = PhysicalResource {
                identity: wanted.identity.clone(),
                type_name: wanted.type_name.clone(),
                identifier,
            };
            let recorded = RecordedResource::live(target.address, state);
            if let Some(end) = self.update_attachment(&recorded, Some(&after), &physical, request).await? {
                return Ok(end);
            }
        }

        let request = target.request(Operation::Create, target.body.clone(), changes_for(&after));
        // Without `new_ids`, `send_create` never takes the name for new, and so checks whether the attachment exists.
        let no_new_ids = &[];
        self.send_create(request, no_new_ids, &after).await
    }

    /// Gives up a shared physical resource without deleting it. An attachment gets the properties of the remaining
    /// state with the highest rank.
    pub(crate) async fn leave_to_other_sharers(
        &self,
        recorded: &RecordedResource,
        physical: &PhysicalResource,
        request: Request,
    ) -> Result<End> {
        let changes_after_success = request.then.clone();
        // The resource gives the attachment up, so its own properties no longer count.
        let no_state_after = None;
        // If there is no attachment to write, only the record changes. Only tests switch `HandOver` off.
        if physical.identity.is_attachment()
            && Safeguard::HandOver.is_on()
            && !self.has_gone_with_parent(recorded, physical).await?
            && let Some(end) = self.update_attachment(recorded, no_state_after, physical, request).await?
        {
            return Ok(end);
        }
        self.change_record(changes_after_success).await
    }

    /// Whether AWS has deleted a shared attachment together with its parent. For example, a destroy retains a bucket
    /// policy, but deletes the bucket. The attachment is read only if all its entries are doubtful (they may be gone).
    async fn has_gone_with_parent(
        &self,
        recorded: &RecordedResource,
        physical: &PhysicalResource,
    ) -> Result<bool> {
        let others = self.other_entries_for(&physical.identity, recorded);
        if !recorded.state.is_doubtful() || !others.iter().all(|other| other.state.is_doubtful()) {
            return Ok(false);
        }
        Ok(self.read(&recorded.state, &physical.type_name, &physical.identifier).await?.is_none())
    }

    /// Updates an attachment to the properties of the state with the highest rank.
    ///
    /// `writer` is the resource whose step makes this call, and `after` is its state after a success. `after` is `None`
    /// if the writer gives the attachment up, and then only the other sharers count. `request` has the changes of the
    /// record.
    ///
    /// Returns `None`, without making those changes, if there is nothing to update: no state gives the attachment any
    /// properties, the record has no entry for it yet, or it does not exist in AWS.
    async fn update_attachment(
        &self,
        writer: &RecordedResource,
        after: Option<&ResourceState>,
        physical: &PhysicalResource,
        request: Request,
    ) -> Result<Option<End>> {
        let PhysicalResource { identity, type_name, identifier } = physical;
        let mut sharers = self.other_entries_for(identity, writer);
        let Some(wanted) = last_written(sharers.iter().map(|sharer| &sharer.state).chain(after), identity)
        else {
            return Ok(None);
        };

        // The writer is a sharer too if it has the attachment on record. Without any sharer, the stack has not written
        // it yet.
        if let Some(recorded) = self.latest_entry(writer)
            && identity::identities(&recorded.address, &recorded.state).contains(identity)
        {
            sharers.push(recorded);
        }
        if sharers.is_empty() {
            return Ok(None);
        }

        if is_written(&sharers, physical, &wanted) {
            return self.change_record(request.then).await.map(Some);
        }

        let (properties, placeholders) = with_placeholders(&wanted)?;
        let Some(patch) = self.patch_for_attachment(&writer.state, physical, &properties).await? else {
            return Ok(None);
        };
        if patch.is_empty() {
            return self.change_record(request.then).await.map(Some);
        }

        // If the request names no part, the identifier of the attachment serves as its name.
        let part = if request.part.is_empty() { identifier.clone() } else { request.part.clone().into() };
        let type_name = type_name.clone();
        let identifier = Some(identifier.clone());
        let operation = Operation::Update;
        let body = Value::from(patch);
        let request =
            Request { operation, type_name, part: part.into(), identifier, body, placeholders, ..request };

        match self.call(request, None).await {
            Err(error) if Fault::from_error(&error) == Fault::NotFound => Ok(None),
            end => end.map(Some),
        }
    }

    /// Returns a patch that sets each of the `properties` that an update can change, and removes the others. Returns
    /// `None` if a read shows that the attachment does not exist.
    async fn patch_for_attachment(
        &self,
        writer: &ResourceState,
        physical: &PhysicalResource,
        properties: &Value,
    ) -> Result<Option<Vec<Value>>> {
        let PhysicalResource { type_name, identifier, .. } = physical;
        let schema = schema::lookup(type_name).unwrap_or_default();
        let is_updatable = |name: &str| {
            let path = PropertyPath::new([name]);
            !schema.is_create_only(&path) && !schema.is_read_only(&path)
        };
        let updatable_properties =
            properties.as_object().into_iter().flatten().filter(|(name, _)| is_updatable(name));
        let mut patch: Vec<Value> = updatable_properties
            .map(|(name, value)| json!({ "op": "add", "path": format!("/{name}"), "value": value }))
            .collect();

        // The read is needed only if the type has an updatable property that `properties` leave out.
        let is_unset = |name: &str| is_updatable(name) && properties.get(name).is_none();
        if schema.attribute_names().into_iter().any(is_unset) {
            // Another sharer may have set an optional property that these `properties` leave out. A read shows which
            // properties the patch has to remove.
            let Some(live) = self.read(writer, type_name, identifier).await? else { return Ok(None) };
            let unset = live.as_object().into_iter().flatten().filter(|(name, _)| is_unset(name));
            patch.extend(unset.map(|(name, _)| json!({ "op": "remove", "path": format!("/{name}") })));
        }
        Ok(Some(patch))
    }
}
