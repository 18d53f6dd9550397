//! Words the warnings about the readers of a stack. Start with `warnings_of_readers` for a deploy, or with
//! [`warning_of_destroy`].

use std::collections::BTreeSet;

use super::MAX_LISTED;
use crate::name::RecordKey;
use crate::references::edges::Extract;
use crate::references::export_state::root_stack_of;
use crate::references::readers;
use crate::run::plan::{ExternalState, RunPlan, StackPlan};
use crate::stack_plan::view::{self, ReaderEffect};
use crate::state::Record;
use crate::text::abridged;

impl RunPlan<'_> {
    /// Returns a warning for each affected reader. A real run needs these, because nobody sees its plan.
    pub(in crate::run::plan::refusals) fn warnings_of_readers(
        &self,
        stack: &StackPlan,
        external: &ExternalState<'_>,
    ) -> Vec<String> {
        // The plan of the stack has its own warning about readers in CloudFormation.
        let readers = self.affected_readers(stack, external).into_iter();
        readers
            .filter(|reader| !reader.is_in_cloudformation)
            .map(|reader| warning_of_reader(reader, stack.key()))
            .collect()
    }
}

/// Says what the deploy of `producer` means for one of its readers.
fn warning_of_reader(reader: view::Reader, producer: &RecordKey) -> String {
    let view::Reader { stack: name, region, output, effect, .. } = reader;
    let consequence = match effect {
        ReaderEffect::Outdated => {
            "keeps the old value if this deploy changes it. In that case, deploy the reading \
                     stack again; otherwise no action is needed"
        }
        ReaderEffect::Loses => {
            "keeps the value that it has read. The output, or the resource that it refers to, \
                     may no longer exist after this deploy. Update the reading stack too, or destroy it \
                     if it is no longer needed"
        }
    };

    // An output with a dot is one of another stack; see `qualified_output`.
    let link_words = if output.contains('.') { ", whose value may come from" } else { " of" };
    format!("{name} ({region}) reads the output `{output}`{link_words} {producer}, and {consequence}")
}

/// Returns a warning that names the readers of a destroyed stack. `destroyed_stacks` lists all stacks of the destroy.
pub fn warning_of_destroy(
    key: &RecordKey,
    destroyed_stacks: &[RecordKey],
    records: &[Extract<'_>],
) -> Option<String> {
    let readers = readers::for_producer(key, records)
        .into_iter()
        .filter(|reader| !destroyed_stacks.contains(&root_stack_of(reader.key)));
    let names: BTreeSet<String> = readers.map(|reader| reader.key.to_string()).collect();
    let names = Vec::from_iter(names);
    (!names.is_empty()).then(|| {
        format!(
            "these stacks read outputs of {key}, and keep their values after its destroy: {}. Remove these `Fn::GetStackOutput` \
             references before you deploy them again",
            abridged(&names, MAX_LISTED, ", ")
        )
    })
}

/// Returns a warning that names the outputs which CloudFormation stacks may read from the proxy stack of a stack.
pub fn warning_of_proxy_readers(key: &RecordKey, record: &Record) -> Option<String> {
    let outputs = Vec::from_iter(record.proxy_outputs());
    (!outputs.is_empty()).then(|| {
        format!(
            "CloudFormation stacks may read these outputs of {key}: {}. cdkd does not update such \
             stacks, so they keep their old values; update any such stack yourself. If there is none, \
             no action is needed",
            abridged(&outputs, MAX_LISTED, ", ")
        )
    })
}
