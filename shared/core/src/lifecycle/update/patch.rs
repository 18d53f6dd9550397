//! Builds the JSON Patch of an update. Start with [`Target::patch`], which compares the record with the target.
//! [`Engine::fit_to_model`] then adjusts the patch to what the resource has in AWS.

use serde_json::Value;

use crate::error::{Error, Result};
use crate::lifecycle::engine::Engine;
use crate::lifecycle::target::Target;
use crate::safeguard::Safeguard;
use crate::stack_plan::live::policies::{keep_log_delivery, writes_bucket_policy};
use crate::stack_plan::rollback::irreversible;
use crate::state::ResourceState;
use crate::{schema, stack_plan};

impl Target<'_> {
    /// Returns the patch for a resource on record, with placeholders for secrets.
    pub(in crate::lifecycle) fn patch(&self, state: &ResourceState) -> Vec<Value> {
        let mut patch = stack_plan::patch(&self.schema, &self.comparable_properties(state), &self.desired);
        // Unchanged properties with secrets are sent too, as by CloudFormation, because the secrets may have been rotated.
        stack_plan::refresh_secrets(&self.schema, &self.desired_node(), &mut patch);
        // The patch was computed from the stored form, which has dynamic references. A request needs placeholders in
        // their place, so each value is taken from `body`.
        for operation in patch.iter_mut().filter(|operation| operation["op"] == "add") {
            let name = schema::patched_property(operation).unwrap_or_default();
            if let Some(value) = self.body.get(&name) {
                operation["value"] = stack_plan::without_unsendable_parts(&self.schema, &name, value);
            }
        }

        self.drop_repeated_handler_secrets(state, &mut patch);
        self.property_update(state).adjust(&mut patch);
        patch
    }

    /// Drops the operations that would send the secret of a custom resource again, although the property is unchanged.
    ///
    /// For example, a handler has generated the password of a database. The password is write-only, so a patch would
    /// repeat it. But cdkd may be unable to read the password again, and the database has it already (requirement S18).
    fn drop_repeated_handler_secrets(&self, state: &ResourceState, patch: &mut Vec<Value>) {
        let changed = schema::changed(self.type_name(), &self.comparable_properties(state), &self.desired);
        patch.retain(|operation| {
            let name = schema::patched_property(operation).unwrap_or_default();
            changed.contains(&name) || !self.has_secret_of_handler(&operation["value"])
        });
    }

    /// Whether a value has a secret that the handler of a custom resource has generated.
    fn has_secret_of_handler(&self, value: &Value) -> bool {
        let node = self.placeholders.node(value);
        for secret in node.secrets() {
            if let Some(generator) = &secret.minted
                && schema::is_custom(&generator.type_name)
            {
                return true;
            }
        }
        false
    }
}

/// Whether `fit_to_model` may have to change a patch for Cloud Control. The *model* is the properties that the resource
/// has in AWS, and reading it costs a call.
pub(super) fn needs_model(target: &Target<'_>, patch: &[Value]) -> bool {
    if patch.is_empty() {
        return false;
    }

    // The model is needed in these cases:
    // - The patch sets a shared list, a bucket policy or the tags as a whole, and has to keep what others have added in AWS.
    // - The service refuses some values that it returns itself, and Cloud Control would send them back (echoes).
    // - The patch sets a value that AWS can only raise, and the value in AWS may be higher already.
    // - `complete_patch` has work to do, such as dropping the removal of a property that AWS does not have.
    stack_plan::changes_shared_list(target.type_name(), patch)
        || writes_bucket_policy(target.type_name(), patch)
        || stack_plan::changes_tags(&target.schema, patch)
        || stack_plan::has_refused_echoes(target.type_name())
        || irreversible::sets_growing_property(target.type_name(), patch)
        || stack_plan::depends_on_model(&target.schema, patch)
}

impl Engine<'_> {
    /// Keeps in a patch the tags and list items that the template has not set, and drops the values that AWS would refuse.
    pub(super) fn fit_to_model(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        live: &Value,
        patch: &mut Vec<Value>,
    ) -> Result<()> {
        self.drop_irreversible(target, state, live, patch);
        stack_plan::complete_patch(&target.schema, live, &target.body, patch);
        // `Target::patch` has done this already, but `complete_patch` may have added operations since.
        target.drop_repeated_handler_secrets(state, patch);
        // The remaining steps only adjust a patch that is sent, and must not fill an empty one.
        if patch.is_empty() {
            return Ok(());
        }

        stack_plan::drop_refused_echoes(target.type_name(), live, &target.body, patch);
        if writes_bucket_policy(target.type_name(), patch) {
            keep_log_delivery(state, live, patch);
        }

        let add_resource_to_message = |error: Error| {
            let message = format!(
                "could not update `{}` ({}): {}",
                target.address,
                target.type_name(),
                error.message()
            );
            error.with_message(message)
        };
        if Safeguard::KeepForeignTags.is_on() {
            stack_plan::keep_tags_of_others(&target.schema, &self.record(), state, live, patch)
                .map_err(add_resource_to_message)?;
        }
        stack_plan::keep_items_of_others(state, live, patch).map_err(add_resource_to_message)
    }

    /// Drops each operation that would lower a value which AWS can only raise, and warns of it.
    ///
    /// For example, a deploy has enlarged the storage of an RDS database, and the rollback cannot shrink it again. But
    /// if a new template changes the value to a lower one, the operation stays in the patch, and AWS decides.
    pub(in crate::lifecycle) fn drop_irreversible(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        live: &Value,
        patch: &mut Vec<Value>,
    ) {
        let id = target.address;

        patch.retain(|operation| {
            let Some(name) = irreversible::lowered(target.type_name(), live, operation) else { return true };
            // `was_deployed_before` is about the template: it is true in a rollback, or if the last deploy is repeated.
            let is_newly_requested = !target.was_deployed_before
                && !schema::loosely_equal(&state.properties()[&name], &target.desired[&name]);
            if is_newly_requested {
                return true;
            }

            self.log.warn(
                id,
                format!(
                    "`{id}` keeps the {name} {}, although the template has a lower value, because AWS \
                     cannot lower it; set the current value in the app, so that the app matches AWS",
                    live[&name]
                ),
            );
            false
        });
    }
}
