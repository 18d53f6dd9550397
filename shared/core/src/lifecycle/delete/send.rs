//! Sends the delete of one physical resource in the form that its provider needs, which may take several calls. Start
//! with [`Engine::send_delete`].

use serde_json::Value;

use crate::direct_calls::{Operation, deletes};
use crate::error::Result;
use crate::lifecycle::engine::{Engine, return_if_unfinished};
use crate::lifecycle::target::with_placeholders;
use crate::protocol::call::{End, Request};
use crate::provider::{Fault, Subject, choose, custom, delete_body};
use crate::stack_plan::removal::delete_route::DeleteWithTemplate;
use crate::state::ResourceState;

impl Engine<'_> {
    /// Adds to the request of a delete what its provider needs, and sends it.
    pub(super) async fn send_delete(
        &self,
        state: &ResourceState,
        request: Request,
        takes_snapshot: bool,
    ) -> Result<End> {
        let provider = choose(Subject::Existing(state));
        // The handler of a custom resource gets the recorded properties, as far as their secrets can still be read.
        if provider.takes_all_properties() {
            let properties = self.host.readable(custom::in_handler_form(&state.parsed_properties())).await?;
            let (body, placeholders) = with_placeholders(&custom::body(&properties, None))?;
            return self.call(Request { body, placeholders, ..request }, Some(state)).await;
        }

        let body = delete_body(state, takes_snapshot);
        // Only the last call of a delete changes the record, so the calls before it have no changes.
        let request_by_physical_id = |operation: Operation, body: Value| Request {
            identifier: Some(state.id().to_owned()),
            body,
            ..Request::new(operation, &request.address, state.type_name(), Vec::new())
        };

        // `body` is an object only for a delete with options, such as a final snapshot. Some of these deletes need an
        // update first: an RDS cluster has to leave its global database.
        if body.is_object()
            && let Some(patch) = deletes::patch_before_delete(state.type_name(), state.properties())
        {
            match self.call(request_by_physical_id(Operation::Update, patch), None).await {
                // An earlier try has made the update, or the resource is gone.
                Err(error) if matches!(Fault::from_error(&error), Fault::NotUpdatable | Fault::NotFound) => {}
                end => return_if_unfinished!(end?),
            }
        }

        // If cdkd manages the resource through a CloudFormation stack of its own, a final snapshot takes two calls. The
        // first bypasses that stack, and deletes the resource with the snapshot.
        if takes_snapshot && provider.has_own_stack() {
            return_if_unfinished!(self.call(request_by_physical_id(Operation::Delete, body), None).await?);
            // The second call deletes the stack. CloudFormation accepts that its resource is gone.
            return self.call(request, Some(state)).await;
        }

        // The request for one part, such as one inline policy, has another type than the state.
        let is_for_whole_resource = request.type_name == state.type_name();
        let request = Request { body, ..request };

        // Cloud Control passes only the identifier to a delete, and not an option from the template that forces the
        // delete. CloudFormation passes such an option, so the resource is then deleted in a temporary stack.
        if is_for_whole_resource
            && self.provider_for(&request, Some(state)).patches_live_model()
            && let Some(delete) = DeleteWithTemplate::find(state, takes_snapshot)
        {
            return Box::pin(self.delete_in_stack(state, request, &delete)).await;
        }

        let changed_state = if is_for_whole_resource { Some(state) } else { None };
        match self.call(request.clone(), changed_state).await {
            // Only the refusal shows that an API deployment still serves its stage, and so needs the template too.
            Err(error) => match DeleteWithTemplate::after_refusal(state, error.message()) {
                Some(delete) => Box::pin(self.delete_in_stack(state, request, &delete)).await,
                None => Err(error),
            },
            end => end,
        }
    }
}
