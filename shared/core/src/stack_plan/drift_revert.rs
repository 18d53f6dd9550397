//! Checks that a revert of drift changes nothing but the drift.
//!
//! A revert deploys the last template again, and so gets today's values of imports and SSM parameters. These could
//! change properties that the user has not seen in the drift report. A revert may change only the drifted properties,
//! and references to deleted resources that it creates again. `run/stack/redeploy.rs` checks each step of the apply
//! phase with this module.
//!
//! The record keeps the deployed value of a drifted property, and only marks its name as `changed_by_hand`. So a pure
//! revert has the same recorded and desired properties, apart from those references and from list items that were added
//! by hand. Any other difference between the two does not come from drift.

use std::borrow::Cow;

use serde_json::Value;

use super::changes::masked;
use super::{Operation, Step, copy_equivalent_spelling};
use crate::preview::Preview;
use crate::resource_types::holds_data;
use crate::schema;

/// Returns the properties that a step would change for another reason than drift, as a text for an error message.
/// `None` means that the step is allowed in a revert.
pub(crate) fn change_beyond_drift(step: &Step) -> Option<String> {
    // A step without a recorded resource has no deployed properties to compare.
    let state = step.before.as_ref()?;
    // Only updates and replacements are checked. A resource in a CloudFormation stack of its own is exempt too: its
    // record is altered on purpose, so that CloudFormation recreates it if it was deleted.
    if !matches!(step.operation, Operation::Update | Operation::Replace) || state.stack().is_some() {
        return None;
    }

    // After a failed update, and for the replacement of a resource with data, every change counts as more than a revert.
    let has_failed_update = state.attempted().next().is_some();
    let replaces_data = step.operation == Operation::Replace && holds_data(&step.type_name);
    if has_failed_update || replaces_data {
        return Some(step.why.join(", "));
    }

    let deployed = without_apparent_differences(state.properties(), step);
    let mut changed = schema::changed(&step.type_name, &deployed, &step.desired);

    // A difference counts only if the planner has seen it too. `why` has the paths that cause the update or
    // replacement.
    changed.retain(|name| step.why.iter().any(|path| path.starts_with(name)));

    // List items that were added by hand are put on record, so that the update removes them. That is a part of the revert.
    let is_drifted_list =
        |name: &str| deployed[name].is_array() && state.changed_by_hand().any(|drifted| drifted == name);
    changed.retain(|name| !is_drifted_list(name));

    if changed.is_empty() { None } else { Some(changed.join(", ")) }
}

/// Returns the `recorded` properties with the desired values of the step wherever the two only seem to differ: in other spellings,
/// masked secrets, and values that are not known yet.
fn without_apparent_differences(recorded: &Value, step: &Step) -> Value {
    let mut respelled = Cow::Borrowed(recorded);
    if let Some(state) = &step.before {
        copy_equivalent_spelling(state, &mut respelled, || step.desired.clone());
    }

    let undecided = masked::undecided_pointers(&respelled, &step.desired);
    let mut deployed = masked::assume_same(&respelled, &step.desired, &undecided);
    assume_unknowns(&mut deployed, &step.desired);
    deployed
}

/// Copies a desired value into `deployed` if the two differ only in parts that are not known yet. Such parts come from resources
/// that the revert creates again.
fn assume_unknowns(deployed: &mut Value, desired: &Value) {
    match (deployed, desired) {
        (deployed, Value::String(text)) => {
            // `desired` shows an unknown value as a string, even if it will be a list or a number. So any deployed
            // value is compared as text.
            let earlier = deployed.as_str().map_or_else(|| deployed.to_string(), str::to_owned);
            if Preview::parse(text).may_become(&earlier) {
                deployed.clone_from(desired);
            }
        }
        (Value::Object(deployed), Value::Object(desired)) => {
            for (name, value) in desired {
                if let Some(deployed) = deployed.get_mut(name) {
                    assume_unknowns(deployed, value);
                }
            }
        }
        (Value::Array(deployed), Value::Array(desired)) => {
            for (deployed, value) in deployed.iter_mut().zip(desired) {
                assume_unknowns(deployed, value);
            }
        }
        _ => {}
    }
}
