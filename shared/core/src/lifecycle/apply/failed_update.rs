//! Decides whether a deploy goes on after a failed update. It may if the update was only to undo an earlier failure,
//! which has left no trace in AWS. Start with [`Deploy::handle_failed_update`].

use serde_json::Value;

use super::Deploy;
use crate::error::{Code, Error, Result};
use crate::lifecycle::steps::StepEnd;
use crate::lifecycle::target::Target;
use crate::protocol::recorded::put;
use crate::provider::{Subject, choose};
use crate::run::documents::done::Work;
use crate::schema;
use crate::stack_plan::live::compare::{changed_properties, compare, deployed};
use crate::state::ResourceState;

impl Deploy<'_> {
    /// Handles a failed update, normally by returning its error.
    ///
    /// The exception is an update that was only to undo a failed update of an earlier deploy (see
    /// `only_undoes_failed_update`). The template then asks for no change, and the resource may never have changed. So
    /// the deploy continues with a warning, unless a read fails or shows a trace of the earlier update.
    pub(super) async fn handle_failed_update(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        error: Error,
    ) -> Result<StepEnd> {
        let engine = self.engine;
        let has_failed_for_certain =
            error.code() == Code::ProvisioningFailed && !engine.has_open_call(target.address);
        if !has_failed_for_certain || !only_undoes_failed_update(state, target) {
            return Err(error);
        }

        // The deploy may go on only if a read shows no trace of the failed update. The read is skipped for an *opaque*
        // provider (CloudFormation or the handler of a custom resource), because cdkd cannot see what it has done.
        if !choose(Subject::Existing(state)).is_opaque() {
            let Ok(Some(live)) = engine.live_model(state, &engine.identifier(state)).await else {
                return Err(error);
            };
            if has_traces_of_failed_update(target, state, &live) {
                return Err(error);
            }
        }

        let mut state = target.state_with_new_policies(state);
        state.note_failed_rollback(engine.nonce_of_run());
        let message = format!(
            "an earlier deploy failed and may have changed `{}`. That change could not be undone: {}. \
             This deploy continues, and the next one tries the undo again. To replace the resource by an empty one instead, give it another logical id",
            target.address,
            error.message()
        );
        engine.log.warn(target.address, message);
        Ok(engine.change_record(vec![put(target.address, state)]).await?.did(Work::Note))
    }
}

/// Whether an update would only undo what an earlier, failed update may have changed. The record keeps the old
/// properties after such a failure, and lists the values that were tried as `attempted`. For example, a deploy fails to
/// change a timeout from 30 to 60, and the next template has 30 again.
pub(super) fn only_undoes_failed_update(state: &ResourceState, target: &Target<'_>) -> bool {
    let has_failed_update = state.attempted().next().is_some();
    if !has_failed_update || state.type_name() != target.type_name() {
        return false;
    }

    // The update has more to do if it reverts drift, or completes a resource that is only partly written.
    let has_other_deviations = state.changed_by_hand().next().is_some() || state.is_incomplete();
    if has_other_deviations {
        return false;
    }

    let mut as_deployed = state.clone();
    as_deployed.clear_deviations();
    schema::changed(target.type_name(), &target.comparable_properties(&as_deployed), &target.desired)
        .is_empty()
}

/// Whether the `live` model shows any of the changes that a failed update has attempted.
fn has_traces_of_failed_update(target: &Target<'_>, state: &ResourceState, live: &Value) -> bool {
    let earlier_drift_check = None;
    let differences = compare(&target.schema, &deployed(state), earlier_drift_check, live);

    // Each attempted property gets two tests. The first also finds a property or list item that only the failed update
    // has set. The second finds any drift from the recorded value, as after a partial change.
    for (name, attempted) in state.attempted() {
        if let Some(live_value) = live.get(name)
            && has_attempted_value(live_value, attempted, &target.desired[name])
        {
            return true;
        }
        if changed_properties(&differences.deployed).any(|changed| changed == name) {
            return true;
        }
    }
    false
}

/// Whether the `live` value of a property comes from a failed update: it equals the `attempted` value and not the
/// `desired` value. In a list, one item is enough, such as a security group that only the failed update has added.
fn has_attempted_value(live: &Value, attempted: &Value, desired: &Value) -> bool {
    if schema::loosely_equal(live, attempted) && !schema::loosely_equal(live, desired) {
        return true;
    }

    let Some(attempted_items) = attempted.as_array() else { return false };
    attempted_items.iter().any(|item| has_item(live, item) && !has_item(desired, item))
}

fn has_item(list: &Value, item: &Value) -> bool {
    let Some(items) = list.as_array() else { return false };
    items.iter().any(|candidate| schema::loosely_equal(candidate, item))
}
