//! The *basis* of a stack's plan has the digests of everything that the plan was made from. [`Basis::new`] computes
//! them, and `check_bases` refuses a deploy whose bases differ from the approved ones.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{outdated, with_changed_stack};
use crate::address::StackPath;
use crate::digest::Digest;
use crate::error::{Error, Result};
use crate::name::RecordKey;
use crate::references::export_state::root_stack_of;
use crate::references::imported::Imported;
use crate::run::guards::plan_outline::PlanOutline;
use crate::run::id_in_run;
use crate::stack_plan::Plan;
use crate::state::Record;

const RECORD_HAS_CHANGED: &str = "the state of the stack has changed since the plan was made";

/// The digests of everything that decides the plan of a stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Basis {
    /// The state records of the stack.
    record: Digest,
    /// The values that the stack reads from stacks outside of the run.
    imports: Digest,
    /// The values that were looked up in the account, such as SSM parameters.
    lookups: Digest,
    /// The templates and the other settings.
    templates: Digest,
    /// The planned operation of each resource.
    steps: Digest,
    /// The ids of the *readers* (stacks that use `Fn::GetStackOutput`) that may lose a resource by this plan. Plans
    /// of earlier versions of cdkd lack this field.
    #[serde(default, rename = "losingReaders", skip_serializing_if = "Option::is_none")]
    pub losing_readers: Option<BTreeSet<String>>,
    /// The steps without their values. If both the saved and the current basis have an outline, the outlines are
    /// compared instead of `record` and `steps`.
    ///
    /// A dry run makes an outline only if a stopped run has left open calls in a stack of the run. The deploy finishes
    /// these calls first, which changes the record and the steps. The deploy of a saved plan always makes an outline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outline: Option<PlanOutline>,
}

/// Returns a digest that does not depend on the order of fields, nor on that of the outermost list.
pub(in crate::run::guards) fn digest(mut value: Value) -> Digest {
    value.sort_all_objects();
    if let Some(items) = value.as_array_mut() {
        items.sort_by_cached_key(Value::to_string);
    }
    Digest::compute(value.to_string().as_bytes())
}

/// Returns the digest of a stack's records, which are given by their paths.
pub(crate) fn digest_of_records<'r>(records: impl Iterator<Item = (&'r StackPath, &'r Record)>) -> Digest {
    digest(records.map(|(path, record)| (path, without_doubts(record.content()))).collect())
}

/// Removes the parts of a record that would differ between a dry run and the deploy of its plan. These are the
/// unanswered calls, and the marks of [doubtful](crate::state::ResourceState::is_doubtful) (possibly deleted)
/// resources.
///
/// For example, a failed delete has left a queue doubtful. A real run reads the queue and clears the mark before it
/// plans, but a dry run does not change the record. If the queue turns out to be gone, the digest still changes.
fn without_doubts(mut record: Value) -> Value {
    if let Some(Value::Object(deploy)) = record.get_mut("deploy") {
        deploy.shift_remove("unansweredCalls");
    }

    for field in ["resources", "pendingDeletes"] {
        let states: Vec<&mut Value> = match record.get_mut(field) {
            Some(Value::Object(by_address)) => by_address.values_mut().collect(),
            Some(Value::Array(list)) => list.iter_mut().collect(),
            _ => Vec::new(),
        };

        for state in states {
            if let Some(Value::Object(cdkd_metadata)) = state.pointer_mut("/metadata/cdkd") {
                cdkd_metadata.shift_remove("doubtful");
            }
        }
    }
    record
}

impl Basis {
    /// `record` is the digest of the stack's records, and `settings` has its templates and other settings.
    /// `losing_readers` and `outline` stay `None` until `bases` in `run/plan/refusals/readers/mod.rs` sets them.
    pub fn new(record: Digest, settings: Value, plan: &Plan, stacks_of_run: &[RecordKey]) -> Self {
        let steps = plan.steps().map(|step| json!([step.id, step.operation, step.may_replace]));
        Self {
            record,
            imports: digest_of_imports(&plan.imports, stacks_of_run),
            lookups: digest(json!(plan.lookups)),
            templates: digest(settings),
            steps: digest(steps.collect()),
            losing_readers: None,
            outline: None,
        }
    }

    /// Describes the first difference between this approved basis and the current one.
    fn first_difference(&self, current: &Self) -> Option<&'static str> {
        if !self.allows_record_of(current) {
            return Some(RECORD_HAS_CHANGED);
        }
        if self.imports != current.imports {
            return Some("a value that it imports has changed");
        }
        if self.lookups != current.lookups {
            return Some("a value that it looks up in the AWS account has changed");
        }
        if self.templates != current.templates {
            return Some("its template or the location of its assets has changed");
        }
        if !self.allows_steps_of(current) {
            return Some("it now needs different changes");
        }
        if !self.allows_losing_readers_of(current) {
            return Some("another stack now reads a value that the plan removes");
        }
        None
    }

    /// Whether the stack's state still fits the approved plan. With outlines, the record may have changed, as long as
    /// no other deploy has succeeded.
    fn allows_record_of(&self, current: &Self) -> bool {
        match (&self.outline, &current.outline) {
            (Some(approved), Some(current)) => approved.has_same_deploy(current),
            _ => self.record == current.record,
        }
    }

    fn allows_steps_of(&self, current: &Self) -> bool {
        match (&self.outline, &current.outline) {
            (Some(approved), Some(current)) => approved.covers(current),
            _ => self.steps == current.steps,
        }
    }

    /// Whether each reader that may now lose a resource was in the approved plan too. If either basis lacks the list,
    /// as a plan of an earlier version of cdkd does, there is nothing to compare.
    fn allows_losing_readers_of(&self, current: &Self) -> bool {
        match (&self.losing_readers, &current.losing_readers) {
            (Some(approved), Some(current)) => current.is_subset(approved),
            _ => true,
        }
    }
}

/// Returns the digest of the values that a stack reads from other stacks. Values from the `stacks_of_run` are left out,
/// because the plans of those stacks determine them.
fn digest_of_imports(imported: &Imported, stacks_of_run: &[RecordKey]) -> Digest {
    let mut names_and_values = Vec::new();
    for (name, found) in &imported.exports {
        if !stacks_of_run.contains(&root_stack_of(&found.producer)) {
            names_and_values.push(json!([name, found.value]));
        }
    }
    for (output, found) in &imported.outputs {
        if !stacks_of_run.contains(&root_stack_of(&found.producer)) {
            names_and_values.push(json!([output.to_string(), found.value]));
        }
    }

    // Foreign values come from stacks that cdkd does not manage, and so never from the run.
    for (name, found) in &imported.foreign_exports {
        names_and_values.push(json!([name, found.value]));
    }
    for (output, value) in &imported.foreign_outputs {
        names_and_values.push(json!([output.to_string(), value]));
    }

    digest(Value::Array(names_and_values))
}

/// Refuses a deploy whose stacks are not as they were when the plan was approved.
pub(crate) fn check_bases(approved: &BTreeMap<String, Basis>, current: &[(RecordKey, Basis)]) -> Result<()> {
    // If the numbers are equal but the stacks are not, the loop below finds a stack that was not planned.
    if approved.len() != current.len() {
        return Err(outdated("the deploy would now include different stacks"));
    }

    let mut errors = Vec::new();
    for (key, current_basis) in current {
        let difference = match approved.get(&id_in_run(key)) {
            Some(approved_basis) => approved_basis.first_difference(current_basis),
            None => Some("it was not planned"),
        };
        let Some(change) = difference else { continue };

        let error = outdated(&format!("{key}: {change}"));
        errors.push(if change == RECORD_HAS_CHANGED { with_changed_stack(error, key) } else { error });
    }
    Error::all(errors)
}
