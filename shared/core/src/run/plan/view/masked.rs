//! Masks secrets in the plan documents of a dry run, which users can read.
//!
//! If an app replaces a plain password with a reference to a secret, the state record still has the plain value, and
//! the plan would show it as the old value.

use indexmap::IndexMap;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::run::documents::plan::PlanDocument;
use crate::stack_plan::view::{Plaintexts, mask_output_values, mask_steps};
use crate::state::field::convert;

/// Masks the earlier plain values of properties that are secret now. The documents cannot be carried out afterwards.
///
/// Outputs and imports are masked as well as steps, because an attribute keeps such a value until its resource is
/// updated.
pub fn mask_earlier_secrets(documents: &mut [PlanDocument]) {
    // The first pass masks the outputs of each stack with what its own steps turn into secrets. It has to come before
    // `mask_steps`, which removes the plain values from the steps.
    for document in &mut *documents {
        let outputs = document.outputs.iter_mut().flat_map(IndexMap::values_mut);
        mask_output_values(&document.applies, outputs.map(|output| &mut output.value));
    }

    // The second pass masks the steps of all stacks, and returns the plain values to search for in the other parts.
    let steps = documents.iter_mut().flat_map(|plan| plan.applies.iter_mut().chain(&mut plan.deletes));
    let plaintexts = mask_steps(&mut steps.collect::<Vec<_>>());
    if plaintexts.is_empty() {
        return;
    }

    for document in documents {
        for output in document.outputs.iter_mut().flat_map(IndexMap::values_mut) {
            plaintexts.mask(&mut output.value);
        }

        mask_as_json(&mut document.imports, &plaintexts);
        mask_as_json(&mut document.parameters, &plaintexts);
        mask_as_json(&mut document.lookups, &plaintexts);
    }
}

/// Masks a part of a document through its JSON form. If a mask makes a name in it invalid, the part is left empty.
fn mask_as_json<T: Serialize + DeserializeOwned + Default>(part: &mut T, plaintexts: &Plaintexts) {
    let mut value = json!(part);
    plaintexts.mask(&mut value);
    *part = convert(&value).unwrap_or_default();
}
