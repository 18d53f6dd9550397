//! Decides the results of the step `prepare`, once the plan of a whole deploy has passed its checks.
//!
//! The `resolve` function writes the documents of a [`Preparation`], and returns a [`PrepareResponse`] to the state
//! machine. The response says above all which stacks are unchanged, and so skip their *turn*: the steps that deploy
//! one stack.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::error::Result;
use crate::name::RecordKey;
use crate::revision::history::{Before, EntryKey};
use crate::revision::log::LogKey;
use crate::run::documents::assets::UnpublishedAssets;
use crate::run::documents::config::RunConfig;
use crate::run::documents::deploy_summary::DeploySummary;
use crate::run::documents::done::Done;
use crate::run::documents::history::StoredEntry;
use crate::run::documents::result::{Outcome, StackReport, StackSummary};
use crate::run::plan::{Certainty, Deployment, RunPlan, Verdict};
use crate::run::steps::prepare::Prepared;
use crate::run::steps::unchanged::UnchangedStacks;
use crate::run::{Document as _, Run, StackRef, early, id_in_run};
use crate::timestamp::Timestamp;

/// The response of `prepare` to the state machine.
#[derive(Serialize)]
pub struct PrepareResponse {
    /// The run, with the digests of its new documents.
    pub run: Run,
    /// How many resources have to be moved next. It is `None` instead of 0, so that the field is left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moves: Option<usize>,
    /// The summaries of the stacks that skip all later steps.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unchanged: Vec<StackSummary>,
    /// For each stack that depends on an unchanged stack, the stacks that it has to wait for instead. If `Api` depends
    /// on the unchanged `Data`, which depends on `Network`, then `Api` waits for `Network`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub needs: BTreeMap<String, BTreeSet<String>>,
    /// Whether alarms have to be watched before anything is published.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub watches: bool,
    /// The ids of the stacks that create resources before their turn.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub early: Vec<String>,
}

/// Creates a response without moves, alarms or early creates, in which every stack keeps its turn.
impl From<Run> for PrepareResponse {
    fn from(run: Run) -> Self {
        Self {
            run,
            moves: None,
            unchanged: Vec::new(),
            needs: BTreeMap::new(),
            watches: false,
            early: Vec::new(),
        }
    }
}

/// A deploy whose plan has passed all checks.
pub struct JudgedDeploy<'c> {
    pub plan: RunPlan<'c>,
    pub verdict: Verdict,
    pub unchanged: UnchangedStacks,
    /// The time from which alarms are watched, if the run does that.
    pub watched_since: Option<Timestamp>,
    /// Whether the execution has the steps for early creates.
    pub may_start_early: bool,
}

/// All that `prepare` writes for a deploy.
pub struct Preparation {
    pub prepared: Prepared,
    pub unchanged: UnchangedStacks,
    /// The entry for the log of deploys, the list of runs across all stacks, and its key in that log.
    pub summary: Option<(LogKey, DeploySummary)>,
    /// The history entries of the deployed stacks whose resources move.
    pub entries_of_moves: Vec<HistoryEntry>,
    /// The unchanged stacks whose last deploy failed. They skip the step `commit`, which would otherwise record the
    /// success.
    pub failures_to_clear: Vec<RecordKey>,
    /// The ids of the stacks that create resources before their turn.
    early: Vec<String>,
}

/// An entry to write to the history of `stack`.
pub struct HistoryEntry {
    pub stack: RecordKey,
    pub key: EntryKey,
    pub entry: StoredEntry,
}

impl Preparation {
    /// Builds the documents from a judged plan. It marks the unchanged stacks, and chooses the early creates.
    pub fn new(run: &Run, stacks: &[StackRef], judged: JudgedDeploy<'_>) -> Result<Self> {
        let JudgedDeploy { plan, verdict, unchanged, watched_since, may_start_early } = judged;
        let summary = DeploySummary::from_plan(&plan)?;
        let entries_of_moves = entries_of_moves(&plan)?;
        let failures_to_clear = unchanged_after_failed_deploy(&plan, &unchanged);

        let mut prepared_stacks = verdict.stacks;
        for (unchanged_stack, _) in &unchanged.stacks {
            prepared_stacks.entry(id_in_run(&unchanged_stack.key())).or_default().unchanged = true;
        }

        // With *early creates*, a new stack starts to create resources before the stacks that it depends on have ended.
        // If the assets of any stack could not be published, that stack is going to fail. Early creates would then only
        // have to be rolled back, so none are chosen.
        if may_start_early && !stacks.iter().any(has_unpublished_assets) {
            early::choose(&plan, &mut prepared_stacks)?;
        }
        let early = prepared_stacks
            .iter()
            .filter(|(_, stack)| stack.early.is_some())
            .map(|(id, _)| id.clone())
            .collect();

        let staged = plan.stacks.iter().filter(|stack| stack.record().is_staged());
        let prepared = Prepared {
            staged: staged.map(|stack| stack.key().clone()).collect(),
            moves: plan.moves.decided,
            watched_since,
            triggers: plan.guards.triggers,
            ..Prepared::new(&run.execution, &plan.dropped, prepared_stacks)
        };
        Ok(Self { prepared, unchanged, summary, entries_of_moves, failures_to_clear, early })
    }

    /// Returns the response. `run` has the digests of the new documents.
    pub fn into_response(self, run: Run, config: &RunConfig) -> PrepareResponse {
        let needs = self.unchanged.needs_past_unchanged_stacks(&config.turns());
        let move_count = self.prepared.moves.len();

        PrepareResponse {
            run,
            early: self.early,
            watches: self.prepared.watched_since.is_some(),
            moves: if move_count > 0 { Some(move_count) } else { None },
            needs: needs.into_iter().map(|(key, needs)| (id_in_run(&key), needs)).collect(),
            unchanged: self.unchanged.stacks.into_iter().map(|(summary, _)| summary).collect(),
        }
    }
}

fn has_unpublished_assets(stack: &StackRef) -> bool {
    stack.documents.contains_key(UnpublishedAssets::NAME)
}

/// Returns the unchanged stacks whose last deploy failed.
fn unchanged_after_failed_deploy(plan: &RunPlan<'_>, unchanged: &UnchangedStacks) -> Vec<RecordKey> {
    let mut keys = Vec::new();
    for Deployment { stack, .. } in plan.deployments() {
        if stack.has_failed_deploy && unchanged.result_for(stack.key()).is_some() {
            keys.push(stack.key().clone());
        }
    }
    keys
}

/// Returns the history entries of the deployed stacks whose resources move. The moves are made before any stack's
/// turn, and a rollback has to find them even if that turn never comes. The turn writes the entry again.
fn entries_of_moves(plan: &RunPlan<'_>) -> Result<Vec<HistoryEntry>> {
    let mut entries = Vec::new();
    for Deployment { stack, planned } in plan.deployments() {
        // Only a stack that had a revision gets an entry here. That leaves out a new stack (`Before::New`), and for
        // example a stack that another tool has deployed (`Before::Other`).
        if plan.moves.involve(stack.key())
            && let Some((key, entry)) = StoredEntry::for_stack_plan(plan.config, stack, planned.plan())?
            && matches!(key.before, Before::Revision(_))
        {
            entries.push(HistoryEntry { stack: stack.key().clone(), key, entry });
        }
    }
    Ok(entries)
}

/// Whether any planned stack can be skipped as unchanged. In a run with moves, no stack can: the plans were made from
/// the records as they will be after the moves, and these records exist only in memory so far.
pub fn may_have_unchanged(plan: &RunPlan<'_>) -> bool {
    plan.moves.decided.is_empty()
}

/// Returns the stacks that can skip their steps. `idle_commits` has the summary and the report of each stack whose plan
/// has nothing to do, and whose commit would write nothing (`unchanged::idle_commit`).
pub fn unchanged_stacks(
    run: &Run,
    plan: &RunPlan<'_>,
    stacks: &[StackRef],
    mut idle_commits: BTreeMap<RecordKey, (StackSummary, StackReport)>,
) -> UnchangedStacks {
    let mut unchanged = UnchangedStacks { execution: run.execution.clone(), stacks: Vec::new() };

    // `left_alone` has the followers that joined the run only to get new values, and need no deploy after all. They are
    // unchanged even in a run with moves.
    for (key, warning) in &plan.left_alone {
        let report = StackReport { warnings: Vec::from_iter(warning.clone()), ..StackReport::default() };
        unchanged.stacks.push((StackSummary::new(key, Outcome::Unchanged), report));
    }

    if !may_have_unchanged(plan) {
        return unchanged;
    }

    // The loop below pairs these with `plan.deployments()` by position, so both must have the same order.
    let planned_refs: Vec<&StackRef> = stacks.iter().filter(|stack| plan.has_stack(&stack.key())).collect();

    // An idle plan is not enough. For example, `Api` imports the response of a custom resource that `Data` updates in
    // this run. That value may still change, so `Api` keeps its turn. `Certainty` tracks such values in deploy order.
    let mut certainty = Certainty::new(&planned_refs.iter().map(|stack| stack.key()).collect::<Vec<_>>());
    for (Deployment { stack, planned }, stack_ref) in plan.deployments().zip(planned_refs) {
        // `Done` documents report finished steps. Before the turn, only the recovery of an earlier run can have
        // written any.
        let has_recovered_steps = Done::count(stack_ref) > 0;
        let needs_turn_to_report = has_unpublished_assets(stack_ref) || has_recovered_steps;
        let idle_commit = if needs_turn_to_report { None } else { idle_commits.remove(stack.key()) };
        let is_certainly_unchanged = certainty.add(stack, planned, idle_commit.is_some());
        if is_certainly_unchanged {
            unchanged.stacks.extend(idle_commit);
        }
    }

    for (summary, report) in &mut unchanged.stacks {
        report.warnings.extend(plan.moves.notes(&summary.key()));
    }
    unchanged
}

/// Returns the stacks of a run without the unchanged ones. An unchanged stack gets no turn and keeps its imports, so
/// the checks of references treat it as a stack outside of the run.
pub fn stacks_with_turns(config: &RunConfig, prepared: Option<&Prepared>) -> Vec<RecordKey> {
    let mut stacks = config.stacks();

    if let Some(prepared) = prepared {
        stacks.retain(|key| !prepared.for_stack(key).unchanged);
    }
    stacks
}
