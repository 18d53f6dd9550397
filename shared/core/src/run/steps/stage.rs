//! The step `stage`, which replaces [`super::publish`] while a run [watches alarms](super::alarm_monitoring).
//!
//! The new outputs go into a document of the run, from which its later stacks read them. The state records keep
//! the earlier outputs. So no stack outside of the run gets a value that an alarm would take away again.

use serde::{Deserialize, Serialize};

use super::publish::{Evaluation, publish};
use crate::name::RecordKey;
use crate::references::exports::Published;
use crate::run::document;
use crate::stack_plan::Plan;
use crate::state::stack_records::StackRecords;

/// The document `staged.json` of a stack that is applied and not published.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Staged {
    pub execution: String,
    /// What the stack and each of its nested stacks are going to publish.
    pub stacks: Vec<(RecordKey, Published)>,
}

document!(Staged, "staged.json", execution);

/// Returns the outputs of a stack after its apply, and marks the resources behind them as exposed in its records. If
/// the run dies before it publishes, other stacks use these resources although no recorded export refers to them.
pub fn stage(records: &mut StackRecords, plan: &Plan, evaluation: &Evaluation, execution: &str) -> Staged {
    let mut published = records.clone();
    publish(&mut published, plan, evaluation);
    let exposed = &records.record.exposed() | &published.record.exposed();
    records.record.set_exposed(exposed);
    if plan.has_steps() || plan.publishes {
        records.record.set_staged(true);
    }
    let stacks =
        evaluation.stacks.iter().map(|(path, stack)| (records.key_of(path), stack.published.clone()));
    Staged { execution: execution.to_owned(), stacks: stacks.collect() }
}
