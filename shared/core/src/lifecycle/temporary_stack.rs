//! Lets CloudFormation make the updates and deletes that Cloud Control cannot make. cdkd imports the resource into a
//! [temporary stack](crate::provider::temporary_stack), and changes it there.
//!
//! Every patch of `update` passes [`Engine::route_update`]. `Route::choose` picks a route by the changed properties:
//!
//! | route | what happens |
//! |---|---|
//! | `Patch`, `PatchThenStack` | `patch_first` sends the patch; `falls_back` says whether a stack follows a refusal |
//! | `StackThenPatch` | `update_in_stack` is tried first, and the patch only if the import is impossible |
//! | `Stack` | only `update_in_stack` is tried, because the patch would succeed with a wrong result |

use serde_json::Value;

use super::engine::Engine;
use super::target::Target;
use crate::address::ResourceAddress;
use crate::direct_calls::Operation;
use crate::error::{Error, Result};
use crate::protocol::call::{End, Request, failed_call};
use crate::protocol::journal::Outcome;
use crate::protocol::recorded::put;
use crate::provider::temporary_stack::{self, CANNOT_IMPORT};
use crate::provider::{Intent, ProviderKind};
use crate::schema;
use crate::stack_plan::changes::update_route;
use crate::stack_plan::changes::update_route::{Route, falls_back, fits_template};
use crate::stack_plan::import_template;
use crate::stack_plan::removal::delete_route::DeleteWithTemplate;
use crate::state::ResourceState;

/// One update of a resource.
pub(super) struct Update<'a> {
    pub target: &'a Target<'a>,
    pub state: &'a ResourceState,
    /// The state on record once the update is done.
    pub after: ResourceState,
    pub patch: Vec<Value>,
}

/// The properties in the two templates of an update.
struct TemplateProperties {
    /// The properties with which the resource is imported.
    before: Value,
    /// The properties after the update, with placeholders for secrets.
    desired: Value,
}

/// What has become of an update that was meant for CloudFormation.
enum Attempt {
    /// The update was sent, or has needed only a change of the record.
    Sent(End),
    /// The resource could not be imported, for this reason.
    Impossible(String),
}

impl Engine<'_> {
    /// Sends an update as a patch, through a temporary stack, or both ways one after the other.
    pub(super) async fn route_update(&self, update: &Update<'_>) -> Result<End> {
        let Update { target, state, patch, .. } = update;
        let id = target.address;
        // `has_fallback` says whether a temporary stack may follow a refused patch. Only `patch_first` allows that.
        let has_fallback = false;

        let before = target.comparable_properties(state);
        let is_unchanged = schema::changed(target.type_name(), &before, &target.desired).is_empty();
        // A temporary stack is of no use if no property changes, or if the provider is neither Cloud Control nor a
        // direct call, which are the two that `can_import`.
        if is_unchanged || !self.provider_for_patch(target, state, patch).can_import() {
            return self.send_patch(update, has_fallback).await;
        }

        let route = Route::choose(&target.schema, &before, &target.desired);
        if !route.begins_with_stack() {
            return self.patch_first(update).await;
        }
        let reason = match Box::pin(self.update_in_stack(update)).await? {
            Attempt::Sent(end) => return Ok(end),
            Attempt::Impossible(reason) => reason,
        };
        if route == Route::Stack {
            let message = format!(
                "the resource was not updated. Only CloudFormation can make this change, so cdkd has to \
                 import the resource into a temporary stack. That is not possible, because {reason}"
            );
            return Err(failed_call(
                self.key(),
                Operation::Update,
                id,
                target.type_name(),
                CANNOT_IMPORT,
                &message,
            ));
        }

        // The temporary stack was only the first choice. A patch makes the update too, but cannot remove every
        // setting.
        self.warn_of_kept_settings(target, &before, &reason);
        self.send_patch(update, has_fallback).await.map_err(|error| explain_impossible_import(error, &reason))
    }

    /// Warns of the settings that only a temporary stack could have removed. `reason` says why there is none.
    fn warn_of_kept_settings(&self, target: &Target<'_>, before: &Value, reason: &str) {
        let id = target.address;
        let kept_settings =
            update_route::removed_by_stack(&target.schema, before, &target.desired).join(", ");
        if !kept_settings.is_empty() {
            self.log.warn(
                id,
                format!(
                    "`{id}` keeps its {kept_settings}, although the template no longer sets it. Only \
                     CloudFormation can remove the setting. cdkd cannot import the resource into a \
                     temporary stack for that, because {reason}. If the setting may stay, no action is \
                     needed"
                ),
            );
        }
    }

    /// Sends the patch, and falls back to a temporary stack if Cloud Control refuses it in a way that CloudFormation
    /// may not.
    async fn patch_first(&self, update: &Update<'_>) -> Result<End> {
        let has_fallback = update_route::may_be_imported(update.target.type_name());
        let address = update.target.address;

        // Whenever the outcome of a patch is written to the journal, `calls` passes it to `remember_refused_patch`. That
        // stores the error only if a temporary stack is to try next. If an error is stored already, this invocation has
        // recovered the patch of an earlier one, and does not send it again.
        let refusal = if let Some(recovered_refusal) = self.take_refused_patch(address) {
            recovered_refusal
        } else {
            let end = self.send_patch(update, has_fallback).await;
            match (end, self.take_refused_patch(address)) {
                // These are the error codes of cdkd, not of AWS. Another code means that something else has failed
                // after the refusal was stored.
                (Err(error), Some(refusal)) if error.code() == refusal.code() => error,
                // The patch has succeeded, is still running, or has failed with an error that allows no fallback.
                (end, _) => return end,
            }
        };

        match Box::pin(self.update_in_stack(update)).await? {
            Attempt::Sent(end) => Ok(end),
            Attempt::Impossible(reason) => Err(explain_impossible_import(refusal, &reason)),
        }
    }

    fn take_refused_patch(&self, address: &ResourceAddress) -> Option<Error> {
        self.refused_patches.borrow_mut().remove(address)
    }

    /// Remembers the error of a refused patch if a temporary stack is to try the update next.
    pub(super) fn remember_refused_patch(&self, intent: &Intent, outcome: &Outcome) {
        let Intent { address: logical_id, type_name, .. } = intent;
        let mut refused = self.refused_patches.borrow_mut();

        if let Outcome::Failed { code, message } = outcome
            && falls_back(intent, code, message)
        {
            let error = failed_call(self.key(), Operation::Update, logical_id, type_name, code, message);
            refused.insert(logical_id.clone(), error);
        } else {
            refused.remove(logical_id);
        }
    }

    /// Imports the resource into a temporary stack, and updates it there.
    async fn update_in_stack(&self, update: &Update<'_>) -> Result<Attempt> {
        let Update { target, state, .. } = update;
        if !fits_template(&target.desired_node()) {
            return Ok(Attempt::Impossible(
                "its template would contain a secret of the resource; pass the secret through Secrets \
                 Manager in this account and region"
                    .to_owned(),
            ));
        }

        let identifier = self.identifier(state);
        let Some(live) = self.live_model(state, &identifier).await? else {
            let message = format!("`{identifier}` does not exist");
            return Err(failed_call(
                self.key(),
                Operation::Update,
                target.address,
                target.type_name(),
                "NotFound",
                &message,
            ));
        };
        let TemplateProperties { before, desired } = match self.properties_of_templates(update, &live) {
            Ok(templates) => templates,
            Err(reason) => return Ok(Attempt::Impossible(reason)),
        };

        let mut after = update.after.clone();
        // A rollback records the properties that it cannot remove again (the *residue*), and reports them at its end.
        if target.state_to_restore.is_some() {
            let irremovable_properties =
                update_route::irremovable(&target.schema, state.properties(), &target.desired);
            after.change_cdkd_metadata(|metadata| metadata.residue.set_items(irremovable_properties));
        }
        // If both templates have the same properties, CloudFormation would have nothing to update.
        if schema::changed(target.type_name(), &before, &target.placeholders.stored(&desired)).is_empty() {
            return self.change_record(vec![put(target.address, after)]).await.map(Attempt::Sent);
        }

        after.set_stabilizing(None);
        let body = temporary_stack::body(&before, &desired);
        let request = target.request(Operation::Update, body, vec![put(target.address, after)]);
        let request = Request { identifier: Some(identifier), ..request };
        match self.call_provider(ProviderKind::TemporaryStack, request, Some(state)).await {
            Err(error) if is_failed_import(&error) => {
                // `failed_call` writes `could not update …: {code}: {message}`, so `reason` begins with `: `.
                let reason = error.message().rsplit(CANNOT_IMPORT).next().unwrap_or_default();
                Ok(Attempt::Impossible(format!("its import failed{reason}")))
            }
            end => end.map(Attempt::Sent),
        }
    }

    /// Imports the resource into a temporary stack and deletes it there, because only CloudFormation applies the
    /// options of `delete`. The request `ordinary_delete` may serve as a fallback.
    pub(super) async fn delete_in_stack(
        &self,
        state: &ResourceState,
        ordinary_delete: Request,
        delete: &DeleteWithTemplate,
    ) -> Result<End> {
        let Some(live) = self.live_model(state, &self.identifier(state)).await? else {
            // The resource is gone already. `then` has the changes of the record that follow a successful delete.
            return self.change_record(ordinary_delete.then).await;
        };

        let type_name = state.type_name();
        let schema = schema::lookup(type_name).unwrap_or_default();
        let import_error = match import_template::before_delete(&schema, state, &delete.options, &live) {
            Ok(properties) => {
                let request = Request {
                    body: temporary_stack::body(&properties, &Value::Null),
                    ..ordinary_delete.clone()
                };
                match self.call_provider(ProviderKind::TemporaryStack, request, Some(state)).await {
                    Err(import_error) if is_failed_import(&import_error) => import_error,
                    end => return end,
                }
            }
            Err(reason) => failed_call(
                self.key(),
                Operation::Delete,
                &ordinary_delete.address,
                type_name,
                CANNOT_IMPORT,
                &reason,
            ),
        };

        let id = &ordinary_delete.address;
        let options = delete.options.join(", ");
        // The ordinary delete ignores the options, so it is tried only if nothing can be lost without them.
        if !delete.may_fall_back_to_cloud_control() {
            let message = format!(
                "{}. The resource was not deleted. It sets {options}, so only CloudFormation can delete \
                 it, and cdkd could not import it into a temporary stack for that",
                import_error.message()
            );
            return Err(import_error
                .with_message(message)
                .hint("delete the resource yourself, and run the command again"));
        }

        self.log.warn(
            id,
            format!(
                "cdkd tries to delete `{id}` without {options}, so AWS may refuse the delete. Only \
                 CloudFormation applies that setting, and the resource could not be imported into a \
                 temporary stack. If the delete succeeds, no action is needed"
            ),
        );
        self.call(ordinary_delete, Some(state)).await
    }

    /// Builds the properties for the import and for the update. Fails with a reason if no template can describe the
    /// `live` resource.
    fn properties_of_templates(
        &self,
        update: &Update<'_>,
        live: &Value,
    ) -> Result<TemplateProperties, String> {
        let Update { target, state, patch, .. } = update;
        let as_in_aws = import_template::before_update(&target.schema, state, &target.desired, live)?;

        // The plan names no change of the properties outside of the patch, so they have to keep their values in AWS.
        // Where these values differ from the record, they are copied into `desired`.
        let patched_names: Vec<String> = patch.iter().filter_map(schema::patched_property).collect();
        let mut desired = target.body.clone();
        as_in_aws.copy_live_changes_into(&mut desired, &patched_names);
        let mut before = as_in_aws.properties;

        // A value that AWS cannot lower again stays as it is in both templates.
        let mut applicable_patch = patch.clone();
        self.drop_irreversible(target, state, live, &mut applicable_patch);
        for operation in patch {
            let Some(name) = schema::patched_property(operation) else { continue };
            if !applicable_patch.contains(operation) {
                before[&name] = live[&name].clone();
                desired[&name] = live[&name].clone();
            } else if operation["op"] == "add" && desired.get(&name).is_none() {
                // This `add` resets a removed property to its default. The template has to set that default too,
                // because the resource handler would otherwise keep the old value.
                desired[&name] = operation["value"].clone();
            }
        }
        Ok(TemplateProperties { before, desired })
    }
}

fn is_failed_import(error: &Error) -> bool {
    error.details().get("awsCode").is_some_and(|code| code == CANNOT_IMPORT)
}

/// Adds to the error of a patch why no temporary stack has got the update.
fn explain_impossible_import(error: Error, reason: &str) -> Error {
    let message = format!(
        "{}. If the template is correct, CloudFormation may still be able to make this update. But cdkd \
         could not import the resource into a temporary stack for that, because {reason}",
        error.message()
    );
    error.with_message(message)
}
