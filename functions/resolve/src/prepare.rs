//! `prepare` plans and judges a run before anything is touched. It also finds the stacks that have nothing to do.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::references::View;
use cdkd_aws::store::protocol::drive;
use cdkd_aws::store::stack::Session;
use cdkd_aws::{Invocation, settings};
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::handshake::{ExportLoss, Handshake, HandshakeResult};
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::revision::history::Before;
use cdkd_core::run::documents::assets::UnpublishedAssets;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::deploy_summary::DeploySummary;
use cdkd_core::run::documents::done::Done;
use cdkd_core::run::documents::history::StoredEntry;
use cdkd_core::run::documents::result::{Outcome, StackReport, StackSummary};
use cdkd_core::run::plan::{Certainty, Deployment, PreparedStack, RunPlan, Timing};
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::steps::unchanged::{UnchangedStacks, idle_commit};
use cdkd_core::run::{Document as _, Run, StackRef, early, id_in_run};
use cdkd_core::{Error, Result};
use serde::Serialize;

use crate::intent::{HandshakeEffects, Participant};
use crate::{each, plans, survey};

/// What later steps have to know.
#[derive(Serialize)]
pub(crate) struct PrepareResponse {
    /// The run, with the digests of its new documents.
    pub run: Run,
    /// How many resources have to be moved next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moves: Option<usize>,
    /// The summaries of the stacks that skip all later steps.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unchanged: Vec<StackSummary>,
    /// For each stack that needs an unchanged one, the stacks that it has to wait for instead.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub needs: BTreeMap<String, BTreeSet<String>>,
    /// Whether alarms have to be watched before anything is published.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub watches: bool,
    /// The ids of the stacks that create resources before their turn.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub early: Vec<String>,
}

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

/// Plans and judges a deploy, and adds it to the log. It changes no record.
pub(crate) async fn deploy(
    invocation: &Invocation,
    run: &Run,
    stacks: &[StackRef],
    may_start_early: bool,
) -> Result<PrepareResponse> {
    let config = invocation.runs.documents(run).read::<RunConfig>().await?;
    let view = View::ahead_of_run(invocation, run, config.deploy()?);
    let plan = Box::pin(plans::deploy(invocation, &view, run, &config, stacks)).await?;
    let unchanged = Box::pin(find_unchanged(invocation, run, &plan, stacks)).await;

    // The time is taken before the verdict reads the alarms, so that no alarm falls between that check and
    // the watch.
    let watched_since = plan.watches_alarms().then(settings::now);
    let verdict = survey::verdict(invocation, &view, &plan, Timing::Ahead).await?;
    verdict.check()?;

    let summary = DeploySummary::from_plan(&plan)?;
    Box::pin(add_moves_to_histories(invocation, &plan)).await?;

    let mut prepared = verdict.stacks;
    for (summary, _) in &unchanged.stacks {
        prepared.entry(id_in_run(&summary.key())).or_default().unchanged = true;
    }

    // A stack that is as the app wants it has no commit, which would note the success.
    for Deployment { stack, .. } in plan.deployments() {
        if stack.has_failed_deploy && unchanged.result_for(stack.key()).is_some() {
            invocation.state.revisions(stack.key()).clear_failure().await?;
        }
    }

    // A stack without its assets is going to fail, so that early creates would only have to be rolled back.
    if may_start_early && !stacks.iter().any(|stack| stack.documents.contains_key(UnpublishedAssets::NAME)) {
        early::choose(&plan, &mut prepared)?;
    }
    let early =
        prepared.iter().filter(|(_, stack)| stack.early.is_some()).map(|(id, _)| id.clone()).collect();

    // Later steps read the exports of CloudFormation from the documents of the run.
    let known = view.keep_foreign_exports(run.clone()).await?;
    let staged = plan.stacks.iter().filter(|stack| stack.record().is_staged());
    let prepared = Prepared {
        staged: staged.map(|stack| stack.key().clone()).collect(),
        moves: plan.moves.decided,
        watched_since,
        triggers: plan.guards.triggers,
        locks: invocation.runs.documents(run).known_locks(),
        ..Prepared::new(&run.execution, &plan.dropped, prepared)
    };

    let documents = invocation.runs.documents(&known);
    let listed = async {
        if unchanged.stacks.is_empty() { Ok(known.clone()) } else { documents.write(&unchanged).await }
    };
    let logged = invocation.state.log_deploy(summary.as_ref());
    let (mut run, listed, ()) = futures::try_join!(documents.write(&prepared), listed, logged)?;
    // Each of the two writes has added only its own digest to the run.
    run.documents.extend(listed.documents);

    Ok(PrepareResponse {
        run,
        early,
        watches: watched_since.is_some(),
        moves: Some(prepared.moves.len()).filter(|count| *count > 0),
        needs: unchanged
            .bypass(&config.levels)
            .into_iter()
            .map(|(key, needs)| (id_in_run(&key), needs))
            .collect(),
        unchanged: unchanged.stacks.into_iter().map(|(summary, _)| summary).collect(),
    })
}

/// Writes the history entries of the deployed stacks whose resources move. Moves come before the turn of any stack, and a rollback
/// has to find them also if that turn never comes. If it does, it writes the entry again.
async fn add_moves_to_histories(invocation: &Invocation, plan: &RunPlan<'_>) -> Result<()> {
    let mut entries = Vec::new();
    for Deployment { stack, planned } in plan.deployments() {
        if plan.moves.involve(stack.key()) {
            let entry = StoredEntry::for_turn(plan.config, stack, planned.plan())?;
            let entry = entry.filter(|(key, _)| matches!(key.before, Before::Revision(_)));
            entries.extend(entry.map(|(key, entry)| (stack.key(), key, entry)));
        }
    }

    let written =
        each(&entries, |(stack, key, entry)| invocation.state.revisions(stack).write_entry(key, entry));
    Error::collect(written.await).map(drop)
}

/// Returns the stacks that can skip their steps. A stack that cannot be evaluated reports that in its own steps.
pub(crate) async fn find_unchanged(
    invocation: &Invocation,
    run: &Run,
    plan: &RunPlan<'_>,
    stacks: &[StackRef],
) -> UnchangedStacks {
    let mut unchanged = UnchangedStacks { execution: run.execution.clone(), stacks: Vec::new() };
    for (key, warning) in &plan.left_alone {
        let report = StackReport { warnings: Vec::from_iter(warning.clone()), ..StackReport::default() };
        unchanged.stacks.push((StackSummary::new(key, Outcome::Unchanged), report));
    }

    // The plans were made from records that have the moves only in memory.
    if !plan.moves.decided.is_empty() {
        return unchanged;
    }

    let stacks: Vec<&StackRef> = stacks.iter().filter(|stack| plan.has(&stack.key())).collect();

    // A stack is certain to be unchanged only if no stack before it may give it another value.
    let mut certainty = Certainty::new(&stacks.iter().map(|stack| stack.key()).collect::<Vec<_>>());
    for (Deployment { stack, planned }, given) in plan.deployments().zip(stacks) {
        let idle = invocation
            .lookups
            .evaluate(&given.region, &stack.stack.lookups, || idle_commit(stack, planned))
            .await;

        // Only its turn reports that the assets of a stack could not be published, and what its recovery has found.
        let has_report = given.documents.contains_key(UnpublishedAssets::NAME) || Done::count(given) > 0;
        let idle = if has_report { None } else { idle.ok().flatten() };
        if certainty.add(stack, planned, idle.is_some()) {
            unchanged.stacks.extend(idle);
        }
    }

    for (summary, report) in &mut unchanged.stacks {
        report.warnings.extend(plan.moves.notes(&summary.key()));
    }
    unchanged
}

/// Before any stack is destroyed, withdraws the exports of all of them and scans for consumers outside of the
/// run. Otherwise a later stack might be refused when the first ones are gone. A refusal leaves every record
/// as it was found.
pub(crate) async fn destroy(
    invocation: &Invocation,
    run: &Run,
    stacks: &[StackRef],
) -> Result<PrepareResponse> {
    let keys = stacks.iter().map(StackRef::key).collect::<Vec<RecordKey>>();
    let config = invocation.runs.documents(run).read::<RunConfig>().await?;
    let task = config.destroy()?;

    let plan = Box::pin(plans::destroy(invocation, &config)).await?;
    survey::verdict(invocation, &View::new(invocation), &plan, Timing::BeforeHandshake).await?.check()?;
    let moves = plan.moves.decided;

    let results = Session::work_on_all(invocation, run, stacks, async |sessions| {
        let entered: Vec<_> = sessions.iter().zip(stacks).collect();
        let participants =
            Error::collect(each(&entered, |(session, stack)| Participant::open(session, stack, None)).await)?;
        let mut parts: Vec<_> =
            participants.iter().map(|participant| participant.destroy_intent(&task.retained())).collect();

        // CloudFormation has imported these stacks, so their importers must not stop the run.
        if task.hand_over {
            for part in &mut parts {
                part.takes = ExportLoss::Nothing;
            }
        }

        let handshake = Handshake::new(parts, keys.iter().cloned(), DroppedExports::new());
        drive(&HandshakeEffects::new(invocation, participants), handshake).await
    });

    let mut prepared_stacks = BTreeMap::new();
    for (key, HandshakeResult { warnings, .. }) in keys.iter().zip(results.await?) {
        prepared_stacks.insert(id_in_run(key), PreparedStack { warnings, ..PreparedStack::default() });
    }
    let prepared = Prepared::new(&run.execution, &DroppedExports::new(), prepared_stacks);

    let documents = invocation.runs.documents(run);
    let count = Some(moves.len()).filter(|count| *count > 0);
    let run = documents.write(&Prepared { locks: documents.known_locks(), moves, ..prepared }).await?;
    Ok(PrepareResponse { moves: count, ..run.into() })
}
