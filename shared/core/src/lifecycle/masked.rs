//! Keeps a [masked value](crate::stack_plan::changes::masked) from causing a change by itself.
//!
//! The state record never has a secret, only its *stored form*: a mask or a dynamic reference. So the record and the
//! template can differ although both stand for the same value. For example, the record has a mask for a password, and
//! the template now has a dynamic reference to the same password. Before a step, cdkd compares the real values. If they
//! are equal, it *respells* the recorded value: it stores the template's form without calling AWS. A rollback undoes
//! that.
//!
//! A deploy calls `compare_masked_values` before each step. A rollback calls `restore_plain_texts` first, works with
//! the plan from `with_respelled_values`, and calls `restore_stored_forms` last. A *snapshot* is a resource that
//! captures another one, such as a Lambda version. Its recorded digest has to follow each respelling, or it would look
//! outdated.
//!
//! The module also has `delete_attribute_store`, which deletes the secret behind a custom resource's masked attributes.

use serde_json::Value;

use super::apply::Deploy;
use super::engine::Engine;
use super::target::Target;
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::protocol::recorded::{all_recorded, put};
use crate::provider::{Address, Subject, choose};
use crate::secrets::comparison::{Comparison, UndecidedValue};
use crate::stack_plan::changes::masked::{assume_same, format_pointers, undecided_pointers};
use crate::stack_plan::changes::snapshots::keep_snapshots_current;
use crate::stack_plan::{self, Operation, Plan, PropertyChange, RequiredChange, Step};
use crate::state::{Change, ResourceState};

/// The JSON pointers of masked values, such as `/MasterUserPassword`, by whether the value has changed.
#[derive(Default)]
struct ComparedPointers {
    same: Vec<String>,
    different: Vec<String>,
    unknown: Vec<String>,
}

impl Deploy<'_> {
    /// Respells the recorded values that stand for the same value as in the target.
    ///
    /// Fails if a masked value alone would replace the resource or generate a new secret, and the plan has not
    /// announced that. For example, the record has `***` for the user name of a database, and cdkd cannot find out
    /// whether the template still has the same name.
    pub(super) async fn compare_masked_values(&self, step: &Step, target: &Target<'_>) -> Result<()> {
        let engine = self.engine;

        // There is nothing to compare unless the step starts from a recorded resource of the same type.
        // `step.restores` is set if a rollback reuses an earlier resource instead of creating a new one.
        let Some(mut state) = engine.resource(target.address) else { return Ok(()) };
        let adopts_or_reuses = step.operation == Operation::Adopt || step.restores.is_some();
        if adopts_or_reuses || state.type_name() != target.type_name() {
            return Ok(());
        }
        let undecided = undecided_values(&state, target);
        if undecided.is_empty() {
            return Ok(());
        }

        let identifier = engine.identifier(&state);
        let live_address = Address {
            type_name: target.type_name(),
            identifier: &identifier,
            state: Some(&state),
            call: None,
        };
        // Only Cloud Control and direct calls (`can_import`) can read the whole resource by its identifier. With any
        // other provider, only the plaintexts are compared.
        let can_read = choose(Subject::Existing(&state)).can_import();
        let address_to_read = if can_read { Some(live_address) } else { None };
        let comparisons =
            engine.host.compare_live_forms(address_to_read, &target.desired, &undecided).await?;

        let pointers = self.group_by_comparison(target.address, &state, undecided, comparisons);
        if !pointers.same.is_empty() {
            state.respell(&target.desired_node(), &pointers.same, engine.nonce_of_run());
            let is_wanted = |address: &ResourceAddress| stack_plan::is_wanted_in(self.tree, address);
            engine.change_record(engine.put_with_snapshots(target.address, &state, &is_wanted)).await?;
            engine.repair_attributes_from_aws(target.address).await?;
        }

        // A replacement that the plan has shown needs no protection.
        if step.operation == Operation::Replace {
            return Ok(());
        }
        refuse_if_only_cause_of_loss(
            step,
            target,
            &state,
            &pointers.unknown,
            "cdkd cannot determine whether it has changed",
        )?;
        // A value that has really changed may replace the resource if the plan has announced that possibility.
        if !step.may_replace {
            refuse_if_only_cause_of_loss(
                step,
                target,
                &state,
                &pointers.different,
                "it has changed, which the plan could not show",
            )?;
        }
        Ok(())
    }

    /// Groups masked values by the results of their comparisons, and warns of each that is only assumed to be
    /// unchanged.
    ///
    /// `SameToday` means that the recorded and the desired text resolve to the same value now. The secret may have been
    /// rotated since the last deploy, so the resource may still have another value.
    fn group_by_comparison(
        &self,
        address: &ResourceAddress,
        state: &ResourceState,
        undecided: Vec<UndecidedValue>,
        comparisons: Vec<Comparison>,
    ) -> ComparedPointers {
        let were_references_sent = !state.cdkd_metadata().references_are_sent.is_absent();

        let mut pointers = ComparedPointers::default();
        for (value, comparison) in undecided.into_iter().zip(comparisons) {
            match comparison {
                // For example, the record refers to secret A, and the template now refers to secret B instead
                // (`drops_reference`). The last deploy has sent the reference to A. A custom resource's handler got
                // that reference as text, and any other resource got the value that A had then. So it proves nothing
                // that A and B are equal today.
                Comparison::SameToday if value.drops_reference() && were_references_sent => {
                    pointers.unknown.push(value.pointer);
                }
                // Nothing says that a deploy has sent the reference. A scrub may have written it to the record in place
                // of a plaintext, so the value is assumed to be unchanged.
                Comparison::SameToday if value.drops_reference() => {
                    self.engine.log.warn(address, warning_of_assumption(address, &value.pointer));
                    pointers.same.push(value.pointer);
                }
                Comparison::Same | Comparison::SameToday => pointers.same.push(value.pointer),
                Comparison::Different => pointers.different.push(value.pointer),
                Comparison::Unknown => pointers.unknown.push(value.pointer),
            }
        }
        pointers
    }
}

impl Engine<'_> {
    /// Deletes the Secrets Manager secret (the *attribute store*) with the secret attributes of a custom resource that
    /// is about to leave the record. The store stays if another entry uses it too, as the old and the new resource of a
    /// replacement do.
    pub(super) async fn delete_attribute_store(&self, state: &ResourceState) -> Result<()> {
        let Some(store) = state.attribute_store() else { return Ok(()) };
        let entries_with_store = all_recorded(&self.record())
            .into_iter()
            .filter(|other| other.state.attribute_store() == Some(store));
        if entries_with_store.count() > 1 {
            return Ok(());
        }
        self.host.delete_attribute_store(store).await
    }

    /// Begins a rollback by recording the plain texts from before the run again, so that the rollback's calls send
    /// these texts.
    ///
    /// For example, the run has respelled a plain password as a dynamic reference to the same password. If the rollback
    /// sent that reference, it would be resolved anew, and the secret may have been rotated since.
    pub(super) async fn restore_plain_texts(&self, plan: &Plan) -> Result<()> {
        let nonce = self.nonce_of_run();
        if self.record().resource_states().all(|(_, state)| state.pointers_respelled_by(nonce).is_empty()) {
            return Ok(());
        }
        let respelled_plan = self.with_respelled_values(plan);

        // A snapshot (such as a Lambda version) has a digest of its source. To update that digest, this builds the
        // record as the rollback will leave it, once with references and once with plain texts.
        let mut with_references = self.record().clone();
        let mut with_plain_texts = with_references.clone();
        let mut changes = Vec::new();
        for (step, respelled_step) in plan.applies.iter().zip(respelled_plan.applies) {
            // `before` has the forms from before the run. `respelled` is the same state with this run's references.
            // A step for a new resource has neither.
            let (Some(before), Some(respelled)) = (&step.before, respelled_step.before) else { continue };
            let mut after_rollback = respelled.clone();

            // The current state gets the plain texts now. The state that the rollback restores will have them too.
            if let Some(current) = self.resource(&step.id)
                && let Some(state) = current.with_plain_texts_from(before, nonce)
            {
                changes.push(put(&step.id, state));
                after_rollback = respelled.with_plain_texts_from(before, nonce).unwrap_or(after_rollback);
            }
            with_references.put_resource(&step.id, respelled);
            with_plain_texts.put_resource(&step.id, after_rollback);
        }
        if changes.is_empty() {
            return Ok(());
        }

        let every_resource_stays = |_: &ResourceAddress| true;
        changes.extend(keep_snapshots_current(&with_references, &with_plain_texts, &every_resource_stays));
        self.change_record(changes).await.map(drop)
    }

    /// Returns the plan with this run's respellings applied to each `step.before`, which is the state that a rollback
    /// restores. If `before` has `***` for a password, the rollback then sends the run's reference, and not the mask.
    pub(super) fn with_respelled_values(&self, plan: &Plan) -> Plan {
        let nonce = self.nonce_of_run();
        let mut plan = plan.clone();
        for step in &mut plan.applies {
            let Some(before) = &mut step.before else { continue };
            // After a replacement, the respelled state of `before` is a pending delete, so those are searched too.
            for recorded in self.resources_of(&step.id) {
                let pointers = recorded.state.pointers_respelled_by(nonce);
                if !pointers.is_empty() && recorded.state.is_same_resource(before) {
                    before.respell(&recorded.state.parsed_properties(), &pointers, nonce);
                }
            }
        }
        plan
    }

    /// Ends a rollback by putting the masks and references from before the run on record again.
    ///
    /// The old and the new form stood for the same value only at the time of the run. If the new reference stayed on
    /// record, the next deploy of the same template would see no change, although the secret may have been rotated
    /// since.
    pub(super) async fn restore_stored_forms(&self, plan: &Plan) -> Result<()> {
        let nonce = self.nonce_of_run();

        for step in &plan.applies {
            let (Some(before), Some(state)) = (&step.before, self.resource(&step.id)) else { continue };
            let Some(restored) = state.with_respelling_undone(before, nonce) else { continue };

            // After a rollback, no resource on record is about to be deleted.
            let every_resource_stays = |_: &ResourceAddress| true;
            self.change_record(self.put_with_snapshots(&step.id, &restored, &every_resource_stays)).await?;
        }
        Ok(())
    }

    /// Returns the changes that put a respelled state on record, and update the digests in the snapshots of that
    /// resource, such as the versions of a function. `is_wanted` says whether a resource stays on record.
    fn put_with_snapshots(
        &self,
        address: &ResourceAddress,
        state: &ResourceState,
        is_wanted: &dyn Fn(&ResourceAddress) -> bool,
    ) -> Vec<Change> {
        let before = self.record();
        let mut after = before.clone();
        after.put_resource(address, state.clone());

        let mut changes = vec![put(address, state.clone())];
        changes.extend(keep_snapshots_current(&before, &after, is_wanted));
        changes
    }
}

/// Returns the warning that a value is assumed to be unchanged, without proof.
fn warning_of_assumption(address: &ResourceAddress, pointer: &str) -> String {
    format!(
        "{} of `{address}` is treated as unchanged. cdkd cannot compare it with the deployed value, \
         which its cleanup of secrets (scrub) may have removed from the state. No action is needed \
         unless you changed this value in the app. If you did, AWS may still have the old value: change \
         the value once more, and deploy",
        format_pointers(&[pointer.to_owned()])
    )
}

/// Returns the values whose stored forms do not tell whether they have changed.
fn undecided_values(state: &ResourceState, target: &Target<'_>) -> Vec<UndecidedValue> {
    let mut pointers = undecided_pointers(state.properties(), &target.desired);

    // For example, a resource is named after a secret attribute of a custom resource, and the handler has responded
    // again. The attribute counts as a new secret, although its mask looks the same and its value may be the same. That
    // must not cause a replacement, so these values are compared too.
    if let Some(Value::Object(secrets_by_pointer)) = &state.cdkd_metadata().texts
        && matches!(target.required_change(state), RequiredChange::Replace { .. })
    {
        let has_same_mask =
            |pointer: &&String| state.properties().pointer(pointer) == target.desired.pointer(pointer);
        pointers.extend(secrets_by_pointer.keys().filter(has_same_mask).cloned());
    }
    if pointers.is_empty() {
        return Vec::new();
    }

    let recorded = state.parsed_properties();
    let desired = target.desired_node();
    // Unlike the JSON above, the parsed texts also say which secret a mask stands for. So two equal masks can differ.
    let values = pointers.into_iter().filter_map(|pointer| {
        let recorded = recorded.pointer(&pointer)?.scalar_text()?;
        let desired = desired.pointer(&pointer)?.scalar_text()?;
        (recorded != desired).then_some(UndecidedValue { pointer, recorded, desired })
    });
    values.collect()
}

/// Fails if the values at these pointers are the only reason for a replacement or for a newly generated secret. `why`
/// says in the error what is known about these values.
fn refuse_if_only_cause_of_loss(
    step: &Step,
    target: &Target<'_>,
    state: &ResourceState,
    pointers: &[String],
    why: &str,
) -> Result<()> {
    let desired = &target.desired;

    let before = target.comparable_properties(state);
    let Some(loss) = loss_from_change(step, target, &before) else { return Ok(()) };

    // If the loss remains when these values count as unchanged, another property causes it too.
    let has_other_cause = loss_from_change(step, target, &assume_same(&before, desired, pointers)).is_some();
    if has_other_cause {
        return Ok(());
    }

    let id = target.address;
    let message = format!(
        "{} of `{id}` ({}) is treated as a secret, and {why}. A change would {loss}, so cdkd stopped and \
         left the resource as it is",
        format_pointers(pointers),
        target.type_name()
    );
    let hint = format!(
        "to keep the resource as it is, restore the deployed value where it comes from: the app, a \
         secret or a custom resource. To allow the replacement by an empty resource, add `--recreate {id}`"
    );
    Err(Error::new(Code::ProvisioningFailed, message).hint(hint).detail("logicalId", id))
}

/// Returns the loss that a change from `before` to the target would cause, in words that follow "A change would".
fn loss_from_change(step: &Step, target: &Target<'_>, before: &Value) -> Option<&'static str> {
    let desired = &target.desired;
    let change = PropertyChange { provider: step.provisioner, schema: &target.schema, before, desired };

    if matches!(change.required(), RequiredChange::Replace { .. }) {
        Some("replace the resource")
    } else if stack_plan::changed_generator(target.type_name(), before, desired).is_some() {
        Some("generate a new secret")
    } else {
        None
    }
}
