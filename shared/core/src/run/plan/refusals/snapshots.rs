//! Finds the [snapshots](crate::stack_plan::changes::snapshots) that a run would leave with a reference to a deleted
//! resource (requirement P36).
//!
//! A *snapshot*, such as a Lambda version, freezes the configuration of its *source*, the function. Suppose that a run
//! points the function to a new table and deletes the old one. A version that is not replaced still uses the old table:
//! it is *stranded*. This happens if the snapshot is pinned (meant to keep an earlier configuration), or is in another
//! stack than its source.

use serde_json::Value;

use crate::address::ResourceAddress;
use crate::error::{Code, Error};
use crate::name::RecordKey;
use crate::references::deleted::DeletedResources;
use crate::run::plan::{RunPlan, StackPlan};
use crate::stack_plan::changes::snapshots::{Capture, is_tracked_snapshot};
use crate::stack_plan::{Operation, Step};

/// A resource in a stack of the run.
#[derive(Clone, Copy)]
struct ResourceInRun<'p> {
    key: &'p RecordKey,
    id: &'p ResourceAddress,
}

/// A snapshot that the run keeps, although the run updates its source.
struct OutdatedSnapshot<'p> {
    snapshot: ResourceInRun<'p>,
    source: ResourceInRun<'p>,
    source_update: &'p Step,
}

/// A snapshot that would still refer to a resource which the run deletes.
pub(crate) struct StrandedSnapshot<'p> {
    snapshot: ResourceInRun<'p>,
    /// The function, API or state machine that stops referring to the deleted resource.
    source: ResourceInRun<'p>,
    /// The stack that deletes the resource.
    deleting_stack: &'p RecordKey,
    deleted_id: String,
}

impl StrandedSnapshot<'_> {
    /// Returns a refusal if the deleted resource is in another stack than the source. Within one stack there is only
    /// a warning, because CloudFormation would delete the resource too.
    pub fn refusal(&self) -> Option<Error> {
        (self.deleting_stack != self.source.key)
            .then(|| Error::new(Code::StackHasActiveImportsError, self.message()).hint(self.hint()))
    }

    fn message(&self) -> String {
        let Self { snapshot, source, deleting_stack, deleted_id } = self;
        format!(
            "{deleting_stack} would delete `{deleted_id}`, but the Lambda version or API deployment `{}` of {} still \
             refers to it, because it was published with an earlier configuration of `{}`",
            snapshot.id, snapshot.key, source.id
        )
    }

    fn hint(&self) -> String {
        format!(
            "add `--recreate {}.{}` to publish a new one with the current configuration",
            self.snapshot.key.stack, self.snapshot.id
        )
    }
}

/// Returns the warnings about the stranded snapshots of a stack that cause no refusal.
pub(crate) fn warnings_of_stranded_snapshots(
    stranded: &[StrandedSnapshot<'_>],
    key: &RecordKey,
) -> Vec<String> {
    let warned = stranded.iter().filter(|finding| finding.snapshot.key == key && finding.refusal().is_none());
    warned.map(|finding| format!("{}; {}", finding.message(), finding.hint())).collect()
}

/// Whether a step is certain to delete a resource from AWS. Unlike `may_delete_resource` in `readers`, this leaves out
/// an update that only may need a replacement, so it suits the checks that refuse a run.
pub(super) fn deletes_for_certain(step: &Step) -> bool {
    match step.operation {
        Operation::Delete => true,
        Operation::Replace => !step.retains(),
        _ => false,
    }
}

impl RunPlan<'_> {
    /// Returns the snapshots that would still refer to a resource which the run deletes.
    pub(crate) fn stranded_snapshots(&self) -> Vec<StrandedSnapshot<'_>> {
        let mut stranded = Vec::new();
        let deleting_stacks: Vec<_> =
            self.stacks.iter().filter(|stack| stack.plan().steps().any(deletes_for_certain)).collect();
        if deleting_stacks.is_empty() {
            return stranded;
        }

        for OutdatedSnapshot { snapshot, source, source_update } in self.outdated_snapshots() {
            let Some(source_state) = &source_update.before else { continue };

            // The snapshot is stranded if its source names a deleted resource before its update, and no longer after
            // it. The properties are searched as one text. Only the first such resource of each stack is reported.
            let before = Value::from(source_state.properties().to_string());
            let after = Value::from(source_update.desired.to_string());
            for stack in &deleting_stacks {
                let steps = stack.plan().steps().filter(|step| deletes_for_certain(step));
                let deleted = DeletedResources::from_steps(steps, stack.record());
                let dropped_id = deleted
                    .found_in(&before)
                    .find(|id| deleted.found_in(&after).all(|still_named| still_named != *id));
                if let Some(id) = dropped_id {
                    let deleted_id = id.to_string();
                    stranded.push(StrandedSnapshot {
                        snapshot,
                        source,
                        deleting_stack: stack.key(),
                        deleted_id,
                    });
                }
            }
        }
        stranded
    }

    /// Returns the snapshots that the run keeps, once for each of their sources that the run updates.
    fn outdated_snapshots(&self) -> Vec<OutdatedSnapshot<'_>> {
        let updating_stacks: Vec<&StackPlan> =
            self.stacks.iter().filter(|stack| update_steps(stack).next().is_some()).collect();

        let mut outdated = Vec::new();
        for stack in &self.stacks {
            for (address, state) in stack.record().resource_states() {
                if !is_tracked_snapshot(state.type_name()) || may_remove(stack, address) {
                    continue;
                }
                let dependencies = state.dependency_list();
                // A `Capture` finds the sources of a snapshot. There is none if cdkd does not know their types.
                let Some(capture) = Capture::for_snapshot(state, &dependencies) else { continue };
                let snapshot = ResourceInRun { key: stack.key(), id: address };

                let stacks_in_region =
                    updating_stacks.iter().filter(|other| other.key().region == stack.key().region);
                for source_stack in stacks_in_region {
                    for (source_id, _) in capture.sources(source_stack.record()) {
                        if let Some(source_update) =
                            update_steps(source_stack).find(|step| step.id == source_id)
                        {
                            let source = ResourceInRun { key: source_stack.key(), id: source_id };
                            outdated.push(OutdatedSnapshot { snapshot, source, source_update });
                        }
                    }
                }
            }
        }
        outdated
    }
}

fn update_steps(stack: &StackPlan) -> impl Iterator<Item = &Step> {
    stack.plan().applies.iter().filter(|step| step.operation == Operation::Update)
}

/// Whether the plan of a stack deletes, retains or may replace a resource.
fn may_remove(stack: &StackPlan, address: &ResourceAddress) -> bool {
    stack.plan().steps().any(|step| step.id == address && step.may_remove_resource())
}
