//! `prepare` refuses a run that consumers outside of it forbid, before anything is touched. It also finds the
//! stacks that have nothing to do.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::store::protocol::drive;
use cdkd_aws::store::stack::Session;
use cdkd_aws::{Invocation, settings};
use cdkd_core::input::options::Approval;
use cdkd_core::name::RecordKey;
use cdkd_core::plan::changes_permissions;
use cdkd_core::protocol::handshake::{ExportLoss, Handshake};
use cdkd_core::references::export_state::ReleasedExports;
use cdkd_core::references::scan;
use cdkd_core::run::documents::assets::UnpublishedAssets;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::planning::unchanged::{Certainty, UnchangedStacks, idle_commit};
use cdkd_core::run::queue::order::id;
use cdkd_core::run::steps::finish::{Outcome, StackReport, StackSummary};
use cdkd_core::run::steps::prepare::{Prepared, PreparedStack, protection};
use cdkd_core::run::{Document as _, Run, StackRef};
use cdkd_core::{Code, Error, Result};
use serde::Serialize;

use crate::intent::{HandshakeEffects, Participant};
use crate::plans::RunPlans;
use crate::{each, gate, moves, read};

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
    /// Whether alarms have to be watched before anything is deleted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub watches: bool,
}

impl From<Run> for PrepareResponse {
    fn from(run: Run) -> Self {
        Self { run, moves: None, unchanged: Vec::new(), needs: BTreeMap::new(), watches: false }
    }
}

/// Plans all stacks, and refuses the run if stacks outside of it forbid it. Writes only to the runs bucket.
pub(crate) async fn deploy(
    invocation: &Invocation,
    run: &Run,
    stacks: &[StackRef],
) -> Result<PrepareResponse> {
    let config = invocation.runs.documents(run).read::<RunConfig>().await?;
    let outlook = Box::pin(RunPlans::new(invocation, run, &config, stacks)).await?;
    let unchanged = Box::pin(find_unchanged(invocation, run, &outlook, stacks)).await;
    let mut prepared = judge(&outlook, &config).await?;
    let watched_since = config.deploy()?.review.triggers.as_ref().map(|_| settings::now());
    Error::all(
        gate::deploy(invocation, run, &config, &outlook, &changed(stacks, &unchanged)).await?.refusals,
    )?;
    for (summary, _) in &unchanged.stacks {
        prepared.entry(id(&summary.key())).or_default().unchanged = true;
    }
    let plans = outlook.stacks.iter().map(|(_, planned)| &planned.plan);
    let granting = plans.filter(|plan| plan.applies.iter().any(changes_permissions));
    for stack in config.dependents_of(&granting.map(|plan| id(&plan.key)).collect()) {
        prepared.entry(stack).or_default().follows_permissions = true;
    }
    let known = outlook.view.keep_foreign_exports(run.clone()).await?;
    let prepared = Prepared {
        moves: outlook.moves.decided,
        watched_since,
        locks: invocation.runs.documents(run).known_locks(),
        ..Prepared::new(&run.execution, &outlook.released, prepared)
    };
    let documents = invocation.runs.documents(&known);
    let listed = async {
        if unchanged.stacks.is_empty() { Ok(known.clone()) } else { documents.write(&unchanged).await }
    };
    let (mut run, listed) = futures::try_join!(documents.write(&prepared), listed)?;
    run.documents.extend(listed.documents);
    Ok(PrepareResponse {
        run,
        watches: watched_since.is_some(),
        moves: Some(prepared.moves.len()).filter(|count| *count > 0),
        needs: unchanged.bypass(&config.levels).into_iter().map(|(key, needs)| (id(&key), needs)).collect(),
        unchanged: unchanged.stacks.into_iter().map(|(summary, _)| summary).collect(),
    })
}

/// Returns the stacks that may change.
pub(crate) fn changed(stacks: &[StackRef], unchanged: &UnchangedStacks) -> Vec<RecordKey> {
    stacks.iter().map(StackRef::key).filter(|key| unchanged.of(key).is_none()).collect()
}

/// Refuses what other stacks or the review forbid. Returns what the steps of the stacks have to know, by their ids.
pub(crate) async fn judge(
    outlook: &RunPlans<'_>,
    config: &RunConfig,
) -> Result<BTreeMap<String, PreparedStack>> {
    let (mut prepared, mut refused) = (BTreeMap::new(), Vec::new());
    for stack in &outlook.stacks {
        let (of, errors) = outlook.prepare(stack).await?;
        refused.extend(errors);
        if of != PreparedStack::default() {
            prepared.insert(id(stack.0.key()), of);
        }
    }
    scan::together(refused)?;
    Error::all(outlook.refusals())?;
    let review = &config.deploy()?.review;
    if review.require_approval != Approval::Never {
        review.check_approval(&outlook.shown().await)?;
    }
    Ok(prepared)
}

/// Returns the stacks that can skip their steps. A stack that cannot be evaluated reports that in its own steps.
pub(crate) async fn find_unchanged(
    invocation: &Invocation,
    run: &Run,
    plans: &RunPlans<'_>,
    stacks: &[StackRef],
) -> UnchangedStacks {
    let mut unchanged = UnchangedStacks { execution: run.execution.clone(), stacks: Vec::new() };
    let summaries = plans
        .left_alone
        .iter()
        .map(|key| (StackSummary::new(key, Outcome::Unchanged), StackReport::default()));
    unchanged.stacks.extend(summaries);
    // The plans were made from records that have the moves only in memory.
    if !plans.moves.decided.is_empty() {
        return unchanged;
    }
    let stacks: Vec<&StackRef> =
        stacks.iter().filter(|stack| !plans.left_alone.contains(&stack.key())).collect();
    let mut certainty = Certainty::new(&stacks.iter().map(|stack| stack.key()).collect::<Vec<_>>());
    for ((stack, planned), given) in plans.stacks.iter().zip(stacks) {
        let idle = invocation
            .lookups
            .evaluate(&given.region, &stack.stack.lookups, || idle_commit(stack, planned))
            .await;
        let idle = idle.ok().flatten().filter(|_| !given.documents.contains_key(UnpublishedAssets::NAME));
        if certainty.add(stack, planned, idle.is_some()) {
            unchanged.stacks.extend(idle);
        }
    }
    for (summary, report) in &mut unchanged.stacks {
        report.warnings.extend(plans.notes(&summary.key()));
    }
    unchanged
}

/// Before any stack is destroyed, withdraws the exports of all of them and scans for consumers outside of the
/// run. Otherwise a later stack might be refused when the first ones are gone. A refusal leaves every record
/// as it was found.
pub(crate) async fn destroy(invocation: &Invocation, run: &Run, stacks: &[StackRef]) -> Result<Run> {
    let keys = stacks.iter().map(StackRef::key).collect::<Vec<RecordKey>>();
    let records = Error::collect(each(&keys, |key| read::records(invocation, run, key, None)).await)?;
    let config = invocation.runs.documents(run).read::<RunConfig>().await?;
    let task = config.destroy()?;
    if task.hand_over {
        Error::collect(each(&keys, |key| check_handed_over(invocation, key)).await)?;
    }
    // Forgetting a stack deletes none of its resources, so they need no protection.
    if !task.retain_all {
        let mut errors = Vec::new();
        for (key, record) in
            keys.iter().zip(&records).filter_map(|(key, found)| Some((key, found.root.as_ref()?)))
        {
            errors.extend(protection(key, record));
            errors.extend(moves::refusals_of_destroy(invocation, key, record, &keys).await?);
        }
        Error::all(errors)?;
    }
    Error::all(Box::pin(gate::destroy(invocation, run, task, &keys)).await?.refusals)?;

    let results = Session::work_on_all(invocation, run, stacks, async |sessions| {
        let entered: Vec<_> = sessions.iter().zip(stacks).collect();
        let participants =
            Error::collect(each(&entered, |(session, stack)| Participant::open(session, stack, None)).await)?;
        let mut parts: Vec<_> = participants.iter().map(|it| it.destroy_intent(&task.retained())).collect();
        for part in parts.iter_mut().filter(|_| task.hand_over) {
            part.takes = ExportLoss::Nothing;
        }
        let handshake = Handshake::new(parts, keys.iter().cloned(), ReleasedExports::new());
        drive(&HandshakeEffects::new(invocation, participants), handshake).await
    });
    let of = results
        .await?
        .into_iter()
        .map(|it| PreparedStack { warnings: it.warnings, ..PreparedStack::default() });
    let prepared =
        Prepared::new(&run.execution, &ReleasedExports::new(), keys.iter().map(id).zip(of).collect());
    let documents = invocation.runs.documents(run);
    documents.write(&Prepared { locks: documents.known_locks(), ..prepared }).await
}

/// Refuses to hand a stack over that CloudFormation has not imported. Its consumers would be left without a producer.
async fn check_handed_over(invocation: &Invocation, key: &RecordKey) -> Result<()> {
    if invocation.cloudformation.has_resources(&key.region, key.stack.as_str()).await? {
        return Ok(());
    }
    Err(Error::new(Code::CannotRelease, format!("CloudFormation has not imported {key}"))
        .hint("`handOver` is a step of `cdkdctl release --alone`"))
}
