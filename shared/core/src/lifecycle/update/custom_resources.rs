//! Updates a custom resource, whose handler gets all properties instead of a patch. Start with
//! [`Engine::update_custom`]. [`Engine::ask_handler`] also serves a create.

use crate::direct_calls::Operation;
use crate::error::Result;
use crate::lifecycle::create::schedule_delete_of_old;
use crate::lifecycle::engine::Engine;
use crate::lifecycle::target::{Target, with_placeholders};
use crate::protocol::call::{End, Request};
use crate::protocol::recorded::put;
use crate::provider::custom;
use crate::schema;
use crate::state::{Change, ResourceState};

/// Whether the update of a custom resource needs a call, and not only a change of the record.
fn needs_handler(target: &Target<'_>, state: &ResourceState) -> bool {
    let changed = schema::changed(target.type_name(), &target.comparable_properties(state), &target.desired);

    // If an adoption has left the resource in a CloudFormation stack, the template of that stack gets every change.
    // With an outdated template, CloudFormation would call the handler when `cdkdctl release` returns the stack.
    if state.stack().is_some() {
        return !changed.is_empty();
    }

    // A change of only `ServiceToken` or `ServiceTimeout` is recorded without a call. Some handlers would answer the
    // call with another physical id, and then delete the resource that is still in use.
    changed.iter().any(|name| !["ServiceTimeout", "ServiceToken"].contains(&name.as_str()))
}

impl Engine<'_> {
    /// Updates a custom resource by calling its handler, directly or through CloudFormation.
    pub(super) async fn update_custom(&self, target: &Target<'_>, state: &ResourceState) -> Result<End> {
        let after = target.state_after(state);
        if !needs_handler(target, state) {
            return self.change_record(vec![put(target.address, after)]).await;
        }

        // If the handler returns another physical id, the clean-up deletes the old resource.
        // That delete must not go through a CloudFormation stack, which then has the new resource.
        let mut old = state.clone();
        old.leave_stack();
        let delete_of_old = schedule_delete_of_old(target, &old);
        if state.stack().is_none() {
            return self.ask_handler(target, Some(state), after, vec![delete_of_old]).await;
        }

        // The resource remains with CloudFormation, which asks the handler. The wait is the same as in `ask_handler`.
        if target.has_new_permissions {
            self.wait_for_permissions().await;
        }
        let request = self.patch_request(
            target,
            state,
            &target.patch(state),
            &[put(target.address, after), delete_of_old],
        );
        // Only the handler decides whether it returns another physical id, so the request cannot deny a replacement.
        self.call(Request { denies_replacement: false, ..request }, Some(state)).await
    }

    /// Asks the handler of a custom resource to create it, or to update it if there is a resource state `before`.
    pub(in crate::lifecycle) async fn ask_handler(
        &self,
        target: &Target<'_>,
        before: Option<&ResourceState>,
        after: ResourceState,
        further_changes: Vec<Change>,
    ) -> Result<End> {
        if target.has_new_permissions {
            // A handler may fail if it is called before all services know its permissions, and cdkd cannot tell whether
            // a second call is safe (requirement P25).
            self.wait_for_permissions().await;
        }

        // These are the `OldResourceProperties` of the event: what the last call has sent, even if it has failed,
        // without the properties whose secrets can no longer be read.
        let old_properties = match before {
            Some(before) => Some(self.host.readable(custom::in_handler_form(&before.last_sent())).await?),
            None => None,
        };
        let (body, placeholders) =
            with_placeholders(&custom::body(&target.desired_node(), old_properties.as_ref()))?;

        let then = [vec![put(target.address, after)], further_changes].concat();
        let operation = if before.is_some() { Operation::Update } else { Operation::Create };
        let identifier = before.map(|before| before.id().to_owned());
        self.call(Request { identifier, placeholders, ..target.request(operation, body, then) }, before).await
    }
}
