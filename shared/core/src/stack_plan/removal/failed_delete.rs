//! Records what a failed delete may have done to a resource, so that a later deploy that keeps the resource can repair it.
//!
//! A delete can fail halfway, for example after it has removed the policies of a role. So the resource is marked as *doubtful*
//! (it may be gone, and is read before use), and its properties as drifted.

use crate::provider::{Subject, choose};
use crate::schema::{self, PropertyPath, TypeSchema};
use crate::stack_plan::identity::PhysicalResource;
use crate::state::ResourceState;

/// Returns the state of a resource whose delete has failed. The resource may be gone, or may have lost some settings.
pub(crate) fn after_failed_delete(state: &ResourceState, physical: &PhysicalResource) -> ResourceState {
    let mut after = state.clone();
    after.set_doubtful(true);

    // An attachment, such as an inline policy, is written again as a whole.
    if physical.identity.is_attachment() {
        after.set_stale(&physical.identifier);
        after.set_incomplete(true);
        return after;
    }

    let Some(schema) = schema::lookup(state.type_name()) else { return after };
    // Only an update can repair the resource. With an opaque provider, such as the handler of a custom resource, cdkd cannot tell
    // what that update would do.
    if !schema.mutable() || choose(Subject::Existing(state)).is_opaque() {
        return after;
    }

    // The next update sends every property again that is marked as changed by hand.
    let properties = state.properties().as_object().into_iter().flatten();
    let names = properties.map(|(name, _)| name.as_str());
    after.add_changed_by_hand(names.filter(|name| is_safe_to_send_again(&schema, name)));
    after
}

/// Whether a property has no part that could replace the resource, and no write-only part such as a password.
fn is_safe_to_send_again(schema: &TypeSchema, name: &str) -> bool {
    let property = PropertyPath::new([name]);
    let mut risky_paths =
        schema.create_only.iter().chain(&schema.conditional_create_only).chain(&schema.write_only);
    !risky_paths.any(|path| path.touches(&property))
}
