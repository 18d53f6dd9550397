//! Writes a resource that consists of several attachments, one part after the other. Start with `write_parts`.

use serde_json::Value;

use super::properties_of_attachment;
use crate::direct_calls::Operation;
use crate::error::Result;
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::lifecycle::target::{Target, with_placeholders};
use crate::name::{PhysicalId, ResourceType};
use crate::protocol::call::{End, Request};
use crate::protocol::recorded::{RecordedResource, put};
use crate::schema;
use crate::secrets::placeholders::SecretPlaceholders;
use crate::stack_plan::identity::{self, PhysicalResource, ResourceIdentity};
use crate::state::{Change, ResourceState};
use crate::template::DeletionPolicy;

/// A part that the template wants.
struct WantedPart {
    /// The key under which the resource state lists the part.
    key: String,
    physical: PhysicalResource,
}

/// What has to happen to one part of a resource.
#[derive(Clone, Copy)]
enum PartChange<'p> {
    Write { key: &'p str, part: &'p PhysicalResource },
    Delete(&'p PhysicalResource),
}

/// Returns the parts that the desired properties of a resource describe.
fn wanted_parts(target: &Target<'_>) -> Vec<WantedPart> {
    let mut wanted = Vec::new();
    for part in schema::expand(target.type_name(), &target.desired).unwrap_or_default() {
        let type_name: ResourceType = part.type_name.into();
        let Some(identifier) = part.identifier else { continue };
        let identifier: PhysicalId = identifier.into();

        if let Some(identity) =
            ResourceIdentity::from_properties(&type_name, Some(&identifier), &part.desired)
        {
            wanted.push(WantedPart {
                key: part.key,
                physical: PhysicalResource { identity, type_name, identifier },
            });
        }
    }
    wanted
}

/// Lists the writes of the wanted parts that are not up to date, and then the deletes of the unwanted parts.
fn plan_part_changes<'p>(
    wanted: &'p [WantedPart],
    existing: &'p [PhysicalResource],
    up_to_date: &[&PhysicalResource],
) -> Vec<PartChange<'p>> {
    let mut changes = Vec::new();
    for WantedPart { key, physical } in wanted {
        if up_to_date.iter().any(|part| part.identity == physical.identity) {
            continue;
        }
        // An existing part is written under the type and the identifier with which it is on record.
        let existing_part = existing.iter().find(|part| part.identity == physical.identity);
        changes.push(PartChange::Write { key, part: existing_part.unwrap_or(physical) });
    }

    for part in existing {
        let is_wanted = wanted.iter().any(|wanted_part| wanted_part.physical.identity == part.identity);
        if !is_wanted {
            changes.push(PartChange::Delete(part));
        }
    }
    changes
}

impl Engine<'_> {
    /// Creates or updates a resource that consists of several *parts*, such as an `AWS::IAM::Policy` with one inline
    /// policy per role. Unwanted parts are deleted last. The first call records the desired properties, and marks the
    /// parts that do not have them yet as stale. It also records the `further_changes`.
    pub(crate) async fn write_parts(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        mut further_changes: Vec<Change>,
    ) -> Result<End> {
        let id = target.address;
        let mut wanted = wanted_parts(target);

        // A rollback returns only to the parts that existed before the run. For example, an earlier deploy may have
        // failed after it had written a policy to one of its two roles.
        let parts_in_template = wanted.len();
        if let Some(before) = target.state_to_restore {
            let earlier_identities = identity::identities(id, before);
            wanted.retain(|part| earlier_identities.contains(&part.physical.identity));
        }
        let lacks_parts = wanted.len() < parts_in_template;

        // The state to record, which is updated after each part.
        let mut next_state = target.state_after(state);
        next_state.set_incomplete(lacks_parts);
        next_state.copy_parts(state);
        self.raise_rank(target, &mut next_state, wanted.iter().map(|part| &part.physical.identity));
        // The physical id follows the name of the policy when that is set or changed.
        if let Some(name) = target.desired["PolicyName"].as_str()
            && state.properties()["PolicyName"] != name
        {
            next_state.set_physical_id(&name.into());
        }

        // An existing part needs no call if its properties and its rank stay the same.
        let existing = self.physical_resources(id, state);
        let is_up_to_date = |physical: &PhysicalResource| {
            !state.is_stale(&physical.identifier)
                && state.rank() == next_state.rank()
                && properties_of_attachment(state, &physical.identity)
                    == properties_of_attachment(&next_state, &physical.identity)
        };
        let (up_to_date, outdated): (Vec<_>, Vec<_>) =
            existing.iter().partition(|physical| is_up_to_date(physical));

        let mut parts_to_change = plan_part_changes(&wanted, &existing, &up_to_date);
        // A replaced queue that stays for a reader keeps its policy. The part stays on record, so a rollback updates it.
        let is_held = |part: &PhysicalResource| {
            part.identifier.split('|').any(|id| target.held_ids.iter().any(|held| held.as_str() == id))
        };
        parts_to_change.retain(|change| !matches!(change, PartChange::Delete(part) if is_held(part)));
        for part in outdated {
            next_state.set_stale(&part.identifier);
        }

        if parts_to_change.is_empty() {
            return self.change_record([vec![put(id, next_state)], further_changes].concat()).await;
        }

        let mut recorded = RecordedResource::live(id, state);
        for (position, change) in parts_to_change.iter().enumerate() {
            let changes_for =
                |state: &ResourceState| [vec![put(id, state.clone())], further_changes.clone()].concat();
            let is_last = position + 1 == parts_to_change.len();
            next_state.set_incomplete(lacks_parts || !is_last);

            let end = match *change {
                PartChange::Write { key, part } => {
                    next_state.set_part(key, &part.type_name, &part.identifier);
                    let mut after_failure = next_state.clone();
                    after_failure.set_stale(&part.identifier);
                    after_failure.set_incomplete(true);

                    // `write_part` fills in the body.
                    let no_body_yet = Value::Null;
                    let request = Request {
                        part: key.to_owned(),
                        otherwise: changes_for(&after_failure),
                        ..target.request(Operation::Update, no_body_yet, changes_for(&next_state))
                    };
                    self.write_part(target, &recorded, &next_state, part, request).await?
                }
                PartChange::Delete(part) => {
                    next_state.remove_part(&part.identifier, &part.type_name);
                    let changes = changes_for(&next_state);
                    self.dispose_physical(&recorded, part, DeletionPolicy::Delete, changes).await?.end()
                }
            };
            return_if_unfinished!(end);

            // These changes have gone on record with the first call, and must not be made again.
            further_changes.clear();
            recorded.state = next_state.clone();
        }
        Ok(End::Done)
    }

    /// Updates a part, or creates it if it does not exist or the record has no entry for it. `request` is prepared for
    /// the update. The create takes its changes for a success, but not those for a failure.
    async fn write_part(
        &self,
        target: &Target<'_>,
        recorded: &RecordedResource,
        after: &ResourceState,
        part: &PhysicalResource,
        request: Request,
    ) -> Result<End> {
        if let Some(end) = self.update_attachment(recorded, Some(after), part, request.clone()).await? {
            return Ok(end);
        }

        let (body, placeholders) = match properties_of_attachment(after, &part.identity) {
            Some(properties) => with_placeholders(&properties)?,
            None => (Value::Null, SecretPlaceholders::default()),
        };
        let operation = Operation::Create;
        let type_name = part.type_name.clone();
        let request = Request { operation, type_name, body, placeholders, otherwise: Vec::new(), ..request };
        self.send_create(request, &target.new_ids, after).await
    }
}
