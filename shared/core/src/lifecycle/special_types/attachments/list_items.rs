//! Merges the attachments in a list property with those that other logical ids set. Start with `merge_shared_items`.

use super::last_written;
use crate::error::Result;
use crate::lifecycle::engine::Engine;
use crate::lifecycle::target::{Target, with_placeholders};
use crate::protocol::recorded::{RecordedResource, put};
use crate::provider::ProviderKind;
use crate::resource_types::facts;
use crate::stack_plan::identity;
use crate::state::ResourceState;
use crate::value::Node;

impl Engine<'_> {
    /// Prepares the update of a resource that has attachments in a list property, such as the `Policies` of a role. A
    /// new item must not overwrite an attachment that the stack does not own. A shared item gets the properties with
    /// the highest rank, and stays in the list even if this resource drops it.
    ///
    /// All three arguments are changed: `sent` gets the merged list, `after` (the state after a success) gets its new
    /// rank, and `state` (the current one) notes that the list in AWS may differ from the record.
    pub(crate) async fn merge_shared_items(
        &self,
        sent: &mut Target<'_>,
        state: &mut ResourceState,
        after: &mut ResourceState,
    ) -> Result<()> {
        // A type without such a list has nothing to merge.
        let Some(embedded) = &facts(sent.type_name()).identity.embedded else { return Ok(()) };
        let recorded = RecordedResource::live(sent.address, state);

        // An item that is new to the whole stack must not exist in AWS yet.
        let mut identities = identity::identities(sent.address, state);
        let wanted_items = identity::embedded_attachments(state, &sent.desired);
        for item in &wanted_items {
            let is_new_to_resource = identities.insert(item.identity.clone());
            if is_new_to_resource && self.other_entries_for(&item.identity, &recorded).is_empty() {
                // Only the error matters here. It keeps the update from overwriting an item of somebody else.
                self.check_vacancy(sent.address, item, ProviderKind::Service, state).await?;
            }
        }

        let mut shared_identities = identities;
        shared_identities.retain(|identity| {
            identity.is_attachment() && !self.other_entries_for(identity, &recorded).is_empty()
        });
        if shared_identities.is_empty() {
            return Ok(());
        }

        self.raise_rank(sent, after, &shared_identities);
        // The list to send has the shared items, followed by the other items that the template wants.
        let wanted_identities = wanted_items.iter().map(|item| &item.identity);
        let unshared_identities = wanted_identities.filter(|identity| !shared_identities.contains(identity));
        let mut items = Vec::new();
        for identity in shared_identities.iter().chain(unshared_identities) {
            let others = self.other_entries_for(identity, &recorded);
            let writers = others.iter().map(|other| &other.state).chain([&*after]);
            if let Some(Node::Map(mut item)) = last_written(writers, identity) {
                // A list item has fewer fields than a separate resource. It does not name its role, for example.
                item.retain(|name, _| embedded.fields.contains(&name.as_str()));
                items.push(Node::Map(item));
            }
        }

        let Node::Map(mut properties) = sent.desired_node() else { return Ok(()) };
        properties.insert(embedded.list.to_owned(), Node::List(items));
        (sent.body, sent.placeholders) = with_placeholders(&Node::Map(properties))?;
        sent.desired = sent.placeholders.stored(&sent.body);

        // The merged list differs from the recorded one, so the record does not tell what AWS has, neither now nor if
        // the update fails. A property in `changed_by_hand` is sent even if the template has not changed it.
        state.add_changed_by_hand([embedded.list]);
        self.change_record(vec![put(sent.address, state.clone())]).await.map(drop)
    }
}
