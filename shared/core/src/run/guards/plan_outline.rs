//! Checks a [saved plan](super::saved_plan) for a stack on which an earlier run was stopped.
//!
//! The stopped run may have left *open calls*: AWS calls that were sent, but whose outcome is not recorded. A deploy
//! finishes them first. That changes the state record and the steps, so their digests no longer match the saved plan.
//! Instead, two outlines are compared: the saved plan still holds if it allows every remaining step.
//!
//! For example, the saved plan creates a queue whose create is an open call. Once that call is finished, the queue
//! exists, and an update of it is allowed. An update of a resource that has neither a step nor an open call is not.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::saved_plan::digest;
use crate::address::ResourceAddress;
use crate::digest::Digest;
use crate::stack_plan::removal::losses::loses_data;
use crate::stack_plan::rollback::resources::identity_of;
use crate::stack_plan::{Operation, Plan, Step};
use crate::state::Record;

/// The steps of a stack without their values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanOutline {
    /// The revision (templates and settings) of the last successful deploy of the stack.
    revision: Option<Digest>,
    /// The logical ids with open calls. The plan has warned that it does not know their results.
    unfinished: BTreeSet<ResourceAddress>,
    /// The identities of the physical resources that the record had under the `unfinished` logical ids. If such a
    /// logical id later has a resource that is not in this set, an open call has created it.
    known_resources: BTreeSet<String>,
    steps: Vec<StepOutline>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StepOutline {
    #[serde(rename = "logicalId")]
    address: ResourceAddress,
    operation: Operation,
    /// The digest of the identity and the recorded properties of the resource before the step.
    start: Digest,
    /// This is `None` unless the step deletes, retains or replaces an existing resource, or may replace it.
    removal: Option<Removal>,
}

/// What a step may do to the resource that it replaces or takes out of the stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Removal {
    identity: String,
    is_retained: bool,
    loses_data: bool,
}

impl PlanOutline {
    /// Outlines the plan of a stack. `open_calls` are the logical ids whose calls have no recorded outcome.
    pub fn new(record: &Record, open_calls: &BTreeSet<ResourceAddress>, plan: &Plan) -> Self {
        let mut known_resources = BTreeSet::new();
        for (address, state) in record.resource_states().chain(record.pending_resources()) {
            if open_calls.contains(address) {
                known_resources.insert(identity_of(state));
            }
        }

        Self {
            revision: record.deploy().and_then(|deploy| deploy.revision),
            unfinished: open_calls.clone(),
            known_resources,
            steps: plan.steps().map(StepOutline::new).collect(),
        }
    }

    /// Whether no other deploy has succeeded since this outline was made.
    pub(super) fn has_same_deploy(&self, current: &Self) -> bool {
        self.revision == current.revision
    }

    /// Whether this approved plan allows all steps of `current`, which was planned after the open calls were finished.
    pub(super) fn covers(&self, current: &Self) -> bool {
        current.steps.iter().all(|step| self.allows_operation(step) && self.allows_removal(step))
    }

    /// Returns the approved steps for the same logical id as `step`.
    fn steps_for<'s>(&'s self, step: &'s StepOutline) -> impl Iterator<Item = &'s StepOutline> {
        self.steps.iter().filter(|approved| approved.address == step.address)
    }

    /// Whether the approved plan allows the operation of a current step.
    fn allows_operation(&self, step: &StepOutline) -> bool {
        use Operation::{Adopt, Check, Create, Delete, Note, Replace, Retain, Update};

        match step.operation {
            // A `Check` changes its resource only if another step changes an input, and a `Note` changes only the
            // record. `allows_removal` judges a `Delete` or a `Retain`.
            Check | Note | Delete | Retain => true,
            // For example, the open call has created the queue that the plan was to create. The queue may need an
            // update now.
            Update => self.has_open_call(step) || self.was_approved_as(step, &[Update, Check, Replace]),
            // For example, the open call has deleted the old resource of a replacement, so only the create is left.
            Create => self.was_approved_as(step, &[Create, Replace]),
            // For example, the open call has created a queue under a name that the template has changed since.
            // `allows_removal` still has to allow the loss of the old resource.
            Replace => self.was_approved_as(step, &[Replace, Create, Update, Check]),
            Adopt => self.was_approved_as(step, &[Adopt]),
        }
    }

    /// Whether one of the `operations` was approved for the resource of a current step. The approved step must have
    /// started from the same state, unless an open call has changed that state since.
    fn was_approved_as(&self, step: &StepOutline, operations: &[Operation]) -> bool {
        let mut approved_steps =
            self.steps_for(step).filter(|approved| operations.contains(&approved.operation));
        approved_steps.any(|approved| approved.start == step.start || self.has_open_call(step))
    }

    /// Whether the resource of a step had an open call when this outline was made.
    fn has_open_call(&self, step: &StepOutline) -> bool {
        self.unfinished.contains(&step.address)
    }

    /// Whether the approved plan allows what a current step does to the resource that it replaces or removes.
    fn allows_removal(&self, step: &StepOutline) -> bool {
        let Some(removal) = &step.removal else { return true };

        // A resource that an open call has created was not on record, so the approved plan could not show its removal.
        // It may be removed anyway, unless data would be lost. Nobody has approved such a loss.
        let was_made_by_open_call =
            self.has_open_call(step) && !self.known_resources.contains(&removal.identity);
        if was_made_by_open_call && !removal.loses_data {
            return true;
        }

        let mut approved_removals = self.steps_for(step).filter_map(|approved| approved.removal.as_ref());
        approved_removals.any(|approved| approved.covers(removal))
    }
}

impl StepOutline {
    fn new(step: &Step) -> Self {
        let starting_state = step
            .before
            .as_ref()
            .map(|state| json!({ "identity": identity_of(state), "properties": state.properties() }));
        let removal = match &step.before {
            Some(state) if step.may_remove_resource() => Some(Removal {
                identity: identity_of(state),
                is_retained: step.retains(),
                loses_data: loses_data(step),
            }),
            _ => None,
        };

        Self {
            address: step.address.clone(),
            operation: step.operation,
            start: digest(starting_state.unwrap_or_default()),
            removal,
        }
    }
}

impl Removal {
    /// Whether this approved removal allows the current one: it concerns the same resource in the same way, and loses
    /// no more data.
    fn covers(&self, current: &Self) -> bool {
        let is_same_removal = self.identity == current.identity && self.is_retained == current.is_retained;
        let has_unapproved_loss = current.loses_data && !self.loses_data;
        is_same_removal && !has_unapproved_loss
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads steps such as `replace Open old`, whose last word is the resource that goes. `Open` has an open call, and had `old`.
    fn outline(steps: &str) -> PlanOutline {
        let step = |text: &str| {
            let words: Vec<&str> = text.split(' ').collect();
            let removal = words.get(2).map(|&identity| Removal {
                identity: identity.to_owned(),
                is_retained: false,
                loses_data: identity == "store",
            });
            let operation = serde_json::from_value(json!(words[0])).unwrap();
            StepOutline { address: words[1].into(), operation, start: Digest::compute(b""), removal }
        };
        PlanOutline {
            revision: None,
            unfinished: ["Open".into()].into(),
            known_resources: ["old".to_owned()].into(),
            steps: steps.split_terminator(", ").map(step).collect(),
        }
    }

    #[test]
    fn u8_a_recovery_may_leave_less_to_do_but_nothing_that_was_not_approved() {
        for (approved, after_recovery, is_covered) in [
            ("create Open, create Other", "create Other", true),
            ("create Open", "update Open", true),
            ("", "update Open, check Other", true),
            ("replace Open old", "delete Open old", true),
            ("", "delete Open new", true),
            ("", "delete Open store", false),
            ("", "create Open", false),
            ("update Open", "replace Open old", false),
            ("update Open", "update Other", false),
            ("delete Other one", "delete Other two", false),
        ] {
            assert_eq!(
                outline(approved).covers(&outline(after_recovery)),
                is_covered,
                "{approved}: {after_recovery}"
            );
        }
    }
}
