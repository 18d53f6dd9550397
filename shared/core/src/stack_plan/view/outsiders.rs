//! Words the warnings about stacks that a plan affects, but that are not part of the run.
//!
//! A *reader* reads an output with `Fn::GetStackOutput`, and a *dependent* has only an `addDependency`. Unlike a stack that
//! imports an export, neither can block the deploy, so the plan has to warn about them.

use indexmap::{IndexMap, IndexSet};

use super::stack_view::{OutputView, Reader, ReaderEffect, StackView};
use crate::address::ResourceAddress;
use crate::text::listed;

/// Returns a sentence for each reader and effect. Losses come first.
pub(crate) fn readers_in_words(plan: &StackView) -> Vec<String> {
    let mut sentences = Vec::new();
    for effect in [ReaderEffect::Loses, ReaderEffect::Outdated] {
        let mut by_stack = IndexMap::<String, Vec<&Reader>>::new();
        for reader in plan.readers.iter().filter(|reader| reader.effect == effect) {
            by_stack.entry(name_of(reader)).or_default().push(reader);
        }
        for (stack, reads) in &by_stack {
            sentences.push(warning_about_reader(plan, stack, reads, effect));
        }
    }
    sentences
}

/// Returns a sentence for each stack that depends on the stack that the plan destroys.
pub(crate) fn dependents_in_words(plan: &StackView) -> Vec<String> {
    let sentence = |dependent| {
        format!(
            "{dependent} depends on {}, and stays deployed without it; check that it still works alone",
            plan.stack
        )
    };
    plan.dependents.iter().map(sentence).collect()
}

/// Names a reader as `Stack (region)`. cdkd does not know the names of the readers that CloudFormation deploys, so one
/// phrase stands for all of them.
pub(crate) fn name_of(reader: &Reader) -> String {
    if reader.is_in_cloudformation {
        return "a CloudFormation stack".to_owned();
    }
    format!("{} ({})", reader.stack, reader.region)
}

/// Words the warning for the reader `stack`. `reads` has an entry for each output that it reads with this effect.
fn warning_about_reader(plan: &StackView, stack: &str, reads: &[&Reader], effect: ReaderEffect) -> String {
    let read_values: IndexSet<String> = reads.iter().map(|read| value_in_words(plan, read)).collect();
    let read_values = listed(&Vec::from_iter(read_values));
    let loss_in_words = if reads.iter().all(|read| is_output_removed(plan, read)) {
        "through an output that is removed"
    } else {
        "whose resource may be deleted"
    };

    // A reader in CloudFormation is listed only for a loss, so its effect need not be checked.
    if reads.iter().all(|read| read.is_in_cloudformation) {
        return format!(
            "{stack} may read {read_values}, {loss_in_words}. Before you deploy, check that no CloudFormation stack \
             still needs that value"
        );
    }

    match effect {
        ReaderEffect::Outdated => {
            format!(
                "{stack} keeps the old value of {read_values}. Add `--update-consumers` to give it the new value"
            )
        }
        // `--update-consumers` helps only if the output still has a value.
        ReaderEffect::Loses if reads.iter().all(|read| has_new_value(plan, read)) => format!(
            "{stack} reads {read_values}, whose old resource may be deleted: add `--update-consumers` to give \
             it the new value first"
        ),
        ReaderEffect::Loses if reads.iter().all(|read| intermediate_output(read).is_some()) => {
            format!(
                "{stack} still uses {read_values}. That value may refer to a resource that this plan \
                 deletes. Deploy {stack}, and the stack that it reads the value from, in the same \
                 command as this stack"
            )
        }
        ReaderEffect::Loses => {
            format!(
                "{stack} reads {read_values}, {loss_in_words}. Update that stack too, or destroy it if it \
             is no longer needed"
            )
        }
    }
}

/// Whether the plan removes the output that is read. This is not the opposite of `has_new_value`: both are false for an
/// output that the plan does not change, or that belongs to a third stack.
fn is_output_removed(plan: &StackView, read: &Reader) -> bool {
    output_of(plan, read).is_some_and(|output| output.after.is_none())
}

fn has_new_value(plan: &StackView, read: &Reader) -> bool {
    output_of(plan, read).is_some_and(|output| output.after.is_some())
}

/// Describes the value that is read, as in "the name of Data/Orders", or else names its output.
fn value_in_words(plan: &StackView, read: &Reader) -> String {
    // `holds` says what an output stands for. It is unrelated to the field of that name in a state record.
    if let Some(description) = &read.holds {
        return description.clone();
    }
    if let Some(output) = output_of(plan, read)
        && let Some(description) = &output.holds
    {
        return description.clone();
    }

    let (stack, output) = intermediate_output(read).unwrap_or((&plan.stack, &read.output));
    format!("the output {output} of {stack}")
}

/// If the reader has got the value through a third stack, returns that stack and its output, which are written as `Stack.Output`.
fn intermediate_output(read: &Reader) -> Option<(&str, &str)> {
    read.output.split_once('.')
}

/// Finds the output that is read, if the plan changes it. A read names the output of a nested stack without the path of that stack.
fn output_of<'p>(plan: &'p StackView, read: &Reader) -> Option<&'p OutputView> {
    let exact_match = plan.published().find(|output| output.name == read.output);
    exact_match.or_else(|| {
        plan.published().find(|output| ResourceAddress::borrowed(&output.name).logical_id() == read.output)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::render::plan::{Remarks, markdown, page, text};
    use crate::stack_plan::view::{approval, from_json};

    fn plan() -> StackView {
        let read = |stack: &str, output: &str, effect: &str| json!({ "stack": stack, "region": "us-east-1", "output": output, "effect": effect });
        from_json(&json!({
            "stack": "Data", "region": "eu-west-1", "changes": true,
            "outputs": [
                { "name": "Size", "before": "1", "after": "2" },
                { "name": "Table", "before": "t", "after": "(known after `T`)", "holds": "the name of Data/Orders" },
                { "name": "Gone", "before": "g" },
            ],
            "readers": [read("Web", "Size", "outdated"), read("Api", "Table", "loses"), read("Jobs", "Gone", "loses")],
            "dependents": ["Seed (eu-west-1)"],
        }))
    }

    #[test]
    fn the_hint_is_given_only_where_a_reader_can_follow() {
        assert_eq!(
            readers_in_words(&plan()),
            [
                "Api (us-east-1) reads the name of Data/Orders, whose old resource may be deleted: add \
                 `--update-consumers` to give it the new value first",
                "Jobs (us-east-1) reads the output Gone of Data, through an output that is removed. \
                 Update that stack too, or destroy it if it is no longer needed",
                "Web (us-east-1) keeps the old value of the output Size of Data. Add `--update-consumers` to give it the new value",
            ]
        );
    }

    #[test]
    fn every_summary_names_readers_and_dependents() {
        let plans = [plan()];
        let text = text(&plans);
        let comment = markdown(&plans, Remarks::default());
        let page = page(&plans, Remarks::default());
        let summaries = [
            text.split_once("Summary").unwrap().1,
            comment.split_once("<details>").unwrap().0,
            page.split_once("</dl>").unwrap().0,
        ];
        for summary in summaries {
            for name in ["Web (us-east-1)", "Api (us-east-1)", "Jobs (us-east-1)", "Seed (eu-west-1)"] {
                assert!(summary.contains(name), "{name}: {summary}");
            }
        }
        assert!(text.contains("! readers") && text.contains("! dependents"), "{text}");
    }

    #[test]
    fn a_terminal_asks_only_for_a_loss() {
        let mut plans = [plan()];
        assert_eq!(
            approval::concerns(&plans, crate::input::options::Approval::Broadening),
            ["it may remove values that these stacks read: Api (us-east-1), Jobs (us-east-1)"]
        );
        plans[0].readers.retain(|reader| reader.effect == ReaderEffect::Outdated);
        assert!(approval::concerns(&plans, crate::input::options::Approval::Broadening).is_empty());
    }
}
