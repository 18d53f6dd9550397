//! Divides a large run into *waves*, because its stacks do not fit into the variables, payloads and history of one
//! Step Functions execution. Each wave is a child execution with up to 100 stacks.
//!
//! The state machine of such a run has empty lists of stacks, and a document in S3, the [`WaveQueue`], has them
//! instead. `shared/aws/src/edge/large_runs.rs` hides that from the steps: it calls [`WaveQueue::fill_payload`] to put
//! the lists into the payload of a step, and [`WaveQueue::take_lists_from`] to take them out of its response.
//! [`WaveQueue::next_wave`] picks the next stacks. For a small run, `statemachine/expressions.yaml` makes the same
//! decisions.
//!
//! A run goes over its stacks in *passes* (`Pass`), each of one or more waves. After each wave, `record_wave_results` updates the
//! `Progress` of its stacks, which decides in which later passes they take part. For example, a stack whose deletes
//! have to wait for its consumers is `Held` after the pass `Deploy`, and `Done` after `CleanUp`.
//!
//! A *row* is the summary of a stack for the result of the run. The *id* of a stack has the form `Api/us-east-1`. The
//! *levels* are the stacks grouped in their order: producers first in a deploy, and consumers first in a destroy.
//!
//! This file has the queue and the progress of its stacks. Its parts are:
//!
//! - `payloads` creates the queue, and moves the lists into and out of payloads.
//! - `next_wave` picks the stacks of a wave.

mod next_wave;
mod payloads;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use crate::error::{Code, Error, Result};
use crate::name::RecordKey;
use crate::run::documents::alarms::Interrupted;
use crate::run::documents::result::{Outcome, StackSummary};
use crate::run::{Document as _, StackRef, document, id_in_run};

/// The most stacks of a run.
pub const MOST_STACKS: usize = 1000;
/// The most stacks of an adoption from CloudFormation.
pub const MOST_ADOPTED: usize = 400;
/// The most stacks of a wave, and of a run that needs no waves.
pub const STACKS_PER_WAVE: usize = 100;
/// The most bytes for the stacks of a wave, and for the summaries in the output of an execution.
const MOST_BYTES_OF_STACKS: usize = 100_000;

/// Refuses a run with more than `most` stacks.
pub fn check_size(stack_count: usize, most: usize) -> Result<()> {
    if stack_count <= most {
        return Ok(());
    }
    Err(Error::new(
        Code::InvalidInput,
        format!("{stack_count} stacks are selected, but cdkd takes at most {most} at a time"),
    )
    .hint("name fewer stacks, and run the command again for the rest")
    .detail("stackCount", stack_count))
}

/// The pass over the stacks to which a wave belongs. `Recover` finishes the work of interrupted runs. After an alarm,
/// `Restore` reverts the updates, and `Undo` then deletes what the run has created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Pass {
    Recover,
    Deploy,
    Restore,
    Undo,
    CleanUp,
    Destroy,
}

/// The document `roster-{digest}.json`. Each step writes a new one, so that a retry of the step still finds the old
/// one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WaveQueue {
    pub execution: String,
    /// The stacks by their ids, in the order of the levels.
    stacks: IndexMap<String, Entry>,
    /// The stacks that have assets to publish.
    publish: Vec<StackRef>,
    /// The pass of the latest wave. It is `None` before the first wave.
    pass: Option<Pass>,
}

document!(WaveQueue, "roster", execution);

/// One stack of the run, and how far it has come.
#[serde_with::apply(Option => #[serde(default, skip_serializing_if = "Option::is_none")])]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    r#ref: StackRef,
    /// The ids of the stacks that are deployed before this one, and destroyed after it.
    needs: Vec<String>,
    /// The position in the order of the clean-up.
    rank: usize,
    /// The ids of the stacks that use this one according to their state records. They clean up before this one. In
    /// contrast, `needs` follows the templates.
    users: Vec<String>,
    /// The summary of the stack for the result of the run, once it has one.
    row: Option<StackSummary>,
    progress: Progress,
    /// Whether the stack was in a wave of the current pass, or was skipped.
    had_turn: bool,
}

impl Entry {
    fn new(key: &RecordKey, needs: Vec<String>) -> Self {
        Self {
            r#ref: StackRef::from(key),
            needs,
            rank: 0,
            users: Vec::new(),
            row: None,
            progress: Progress::None,
            had_turn: false,
        }
    }

    /// Returns the summary of the stack. A stack without one was not started.
    fn summary(&self) -> StackSummary {
        self.row.clone().unwrap_or_else(|| StackSummary::new(&self.r#ref.key(), Outcome::NotStarted))
    }

    fn takes_part_in(&self, pass: Pass) -> bool {
        match pass {
            Pass::Recover | Pass::Deploy | Pass::Destroy => self.progress == Progress::None,
            // A stack whose apply was stopped by an alarm has the document `interrupted.json`, and is restored with
            // the others.
            Pass::Restore => {
                self.progress == Progress::Held || self.r#ref.documents.contains_key(Interrupted::NAME)
            }
            Pass::Undo => self.progress == Progress::Held,
            Pass::CleanUp => matches!(self.progress, Progress::Held | Progress::Undone),
        }
    }

    /// Whether the stack may still use a value that this run has produced, such as the ARN of a new queue. That is so
    /// if the stack is not undone yet, or has failed. The pass `Undo` then must not delete the queue.
    fn may_use_new_values(&self) -> bool {
        let has_failed = self.row.as_ref().is_some_and(|row| row.outcome == Outcome::Failed);
        self.progress == Progress::Held || has_failed
    }
}

/// How far a stack has come. `Held` is about the lock of the stack, and does not imply that it has held exports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Progress {
    /// The stack was not started, or has failed.
    None,
    /// The stack is applied, and stays locked for a later pass: its clean-up, or a rollback after an alarm.
    Held,
    /// The stack is rolled back, and stays locked because the run watches alarms.
    Undone,
    /// The stack is applied, and its deletes wait for the next run.
    Applied,
    /// The stack is applied and cleaned up, unchanged, or destroyed.
    Done,
}

/// A stack in a wave, as an item of the `Map` state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Item {
    pub id: String,
    pub r#ref: StackRef,
    /// The stacks of the same wave for which this stack waits.
    pub after: Vec<String>,
    /// The stacks of the same wave that wait for this stack. This has nothing to do with the followers that a run
    /// redeploys.
    pub followers: Vec<String>,
    /// In the pass `CleanUp`: whether the stack may delete resources, as far as the earlier waves show. If not, its
    /// deletes wait for the next run.
    pub cleaned: bool,
    /// In the pass `Undo`: whether a stack of an earlier wave may still use the new resources of this stack. If so,
    /// they are not deleted.
    #[serde(rename = "isNeeded", skip_serializing_if = "std::ops::Not::not")]
    pub is_needed: bool,
}

/// The output of the steps of one stack.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StackEnd {
    /// The stack. It is missing after a failed recovery.
    pub r#ref: Option<StackRef>,
    pub succeeded: bool,
    /// The id of the stack, if it stays locked for a later pass, such as the clean-up.
    pub held: Option<String>,
    /// The id of the stack, if it has finished its deletes.
    pub cleaned_up: Option<String>,
    pub row: Option<StackSummary>,
}

impl WaveQueue {
    /// Records how the stacks of the latest wave have ended. It has to be called before the next wave is picked,
    /// because it reads the results as those of the current pass.
    pub fn record_wave_results(&mut self, ends: Vec<StackEnd>) -> Result<()> {
        let pass = self.pass;
        for end in ends {
            // A failed recovery does not name its stack, so that stack keeps its progress.
            let Some(r#ref) = end.r#ref else { continue };
            let entry = self.entry_mut(&r#ref.key())?;
            let stays_locked = end.held.is_some();
            let has_finished_deletes = end.cleaned_up.is_some();
            entry.progress = match (pass, end.succeeded) {
                // The stack waits for its consumers before it deletes, or the run still watches alarms.
                (Some(Pass::Deploy), true) if stays_locked => Progress::Held,
                // The stack has failed and rolled itself back in a run that watches alarms.
                (Some(Pass::Deploy), false) if stays_locked => Progress::Undone,
                // Whether or not its updates were reverted, the stack goes on to the pass `Undo`.
                (Some(Pass::Restore), _) => Progress::Held,
                (Some(Pass::Undo), true) => Progress::Undone,
                (Some(Pass::Undo), false) if !stays_locked => Progress::None,
                // In the next two cases the stack is deployed, but its deletes are left to the next run.
                (Some(Pass::Deploy), true) if !has_finished_deletes => Progress::Applied,
                (Some(Pass::CleanUp), false) => Progress::Applied,
                (_, true) => Progress::Done,
                (_, false) => entry.progress,
            };
            entry.r#ref = r#ref;
            entry.row = end.row.or(entry.row.take());
        }
        Ok(())
    }

    fn entry_mut(&mut self, key: &RecordKey) -> Result<&mut Entry> {
        let found = self.stacks.get_mut(&id_in_run(key));
        found.ok_or_else(|| crate::run::unknown_stack(key))
    }
}

fn json_size(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |text| text.len())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the queue of stacks in this order, each with the positions of those that it needs.
    fn queue(needs: &[Vec<usize>], length: usize) -> WaveQueue {
        let name = |at: &usize| format!("n{at:0length$}");
        let stack = |(at, needs): (usize, &Vec<usize>)| {
            let needs: Vec<_> = needs.iter().map(|need| format!("{}/us-east-1", name(need))).collect();
            json!([{ "stack": name(&at), "region": "us-east-1", "needs": needs }])
        };
        let levels: Value = needs.iter().enumerate().map(stack).collect();
        WaveQueue::from_response("e", &json!({ "levels": levels }), 1).unwrap().unwrap()
    }

    /// Goes through all waves, and returns them as text. `end` says how a stack ends.
    fn play(
        queue: &mut WaveQueue,
        mut pass: Pass,
        per_wave: usize,
        end: impl Fn(Pass, &Item) -> StackEnd,
    ) -> Vec<String> {
        let mut waves = Vec::new();
        loop {
            let wave;
            (pass, wave) = queue.next_wave(pass, per_wave);
            if wave.is_empty() {
                return waves;
            }
            assert!(json_size(&wave) < MOST_BYTES_OF_STACKS + 1000);
            let shown = |item: &Item| {
                let after = item.after.iter().map(|id| format!("<{id}")).collect::<Vec<_>>().concat();
                format!("{}{after}{}", item.id, if item.cleaned { "!" } else { "" }).replace("/us-east-1", "")
            };
            waves.push(wave.iter().map(shown).collect::<Vec<_>>().join(" "));
            let ends =
                wave.iter().map(|item| StackEnd { r#ref: Some(item.r#ref.clone()), ..end(pass, item) });
            queue.record_wave_results(ends.collect()).unwrap();
        }
    }

    fn succeeds_unless(failing: &str) -> impl Fn(Pass, &Item) -> StackEnd {
        move |_, item| StackEnd { succeeded: item.r#ref.stack.as_str() != failing, ..StackEnd::default() }
    }

    #[test]
    fn a_stack_is_not_started_if_one_before_it_has_failed_in_an_earlier_wave() {
        let needs = [vec![], vec![0], vec![1], vec![0], vec![2], vec![]];
        assert_eq!(
            play(&mut queue(&needs, 1), Pass::Deploy, 2, succeeds_unless("n1")),
            ["n0 n1<n0", "n3 n5"]
        );
        let needs = [vec![2], vec![2], vec![3], vec![]];
        assert_eq!(play(&mut queue(&needs, 1), Pass::Destroy, 2, succeeds_unless("")), ["n0 n1", "n2 n3<n2"]);
        assert_eq!(play(&mut queue(&needs, 1), Pass::Destroy, 2, succeeds_unless("n1")), ["n0 n1"]);
    }

    #[test]
    fn a_clean_up_needs_those_of_its_consumers_in_earlier_waves() {
        for (failing, last) in [("", "n0!"), ("n1", "n0")] {
            let mut queue = queue(&[vec![], vec![0]], 1);
            let producer = json!({ "ref": { "stack": "n0", "region": "us-east-1" }, "rank": 1, "users": ["n1/us-east-1"] });
            queue.take_lists_from(&mut json!({ "stacks": [producer] })).unwrap();
            let end = |pass: Pass, item: &Item| match pass {
                Pass::Deploy => {
                    StackEnd { succeeded: true, held: Some(item.id.clone()), ..StackEnd::default() }
                }
                _ => succeeds_unless(failing)(pass, item),
            };
            assert_eq!(play(&mut queue, Pass::Deploy, 1, end), ["n0", "n1", "n1!", last]);
        }
    }

    #[test]
    fn stacks_are_rolled_back_consumers_first_and_keep_what_a_consumer_needs_whose_rollback_has_failed() {
        let holds =
            |item: &Item| StackEnd { succeeded: true, held: Some(item.id.clone()), ..StackEnd::default() };
        for failing in ["", "n2"] {
            let mut queue = queue(&[vec![], vec![0], vec![1], vec![]], 1);
            let wave = queue.next_wave_of(Pass::Deploy, 4);
            queue
                .record_wave_results(
                    wave.iter()
                        .map(|item| StackEnd { r#ref: Some(item.r#ref.clone()), ..holds(item) })
                        .collect(),
                )
                .unwrap();
            let end = |_, item: &Item| {
                assert_eq!(item.is_needed, failing == "n2" && item.r#ref.stack.as_str() == "n1");

                let row = Some(StackSummary::new(&item.r#ref.key(), Outcome::Failed));
                if item.r#ref.stack.as_str() == failing {
                    StackEnd { row, ..StackEnd::default() }
                } else {
                    holds(item)
                }
            };
            assert_eq!(play(&mut queue, Pass::Undo, 2, end), ["n3 n2", "n1 n0<n1"]);
            let closed = queue.next_wave_of(Pass::CleanUp, 4);
            assert_eq!(closed.len(), 4 - usize::from(!failing.is_empty()));
        }
    }

    #[test]
    fn f1_waves_and_outputs_stay_small_with_long_names_and_many_dependencies() {
        let needs: Vec<Vec<usize>> =
            (0..300).map(|at: usize| (at.saturating_sub(40)..at).collect()).collect();
        let mut queue = queue(&needs, 127);
        let waves = play(&mut queue, Pass::Deploy, STACKS_PER_WAVE, succeeds_unless(""));
        assert_eq!(waves.iter().map(|wave| wave.split(' ').count()).sum::<usize>(), 300);
        let mut response = json!({ "answer": { "stacks": vec!["x".repeat(998); 150] } });
        queue.take_lists_from(&mut response).unwrap();
        assert_eq!(
            (response["answer"]["stacks"].as_array().unwrap().len(), &response["answer"]["stackCount"]),
            (100, &json!(150))
        );
    }

    #[test]
    fn a_small_run_has_no_queue_and_too_large_a_one_is_refused() {
        let response = |count: usize| json!({ "levels": [vec![json!({ "stack": "A", "region": "us-east-1", "needs": [] }); count]] });
        assert_eq!(WaveQueue::from_response("e", &response(100), STACKS_PER_WAVE).unwrap(), None);
        assert!(WaveQueue::from_response("e", &response(101), STACKS_PER_WAVE).unwrap().is_some());
        assert_eq!(
            WaveQueue::from_response("e", &response(1001), STACKS_PER_WAVE).unwrap_err().code(),
            Code::InvalidInput
        );
    }
}
