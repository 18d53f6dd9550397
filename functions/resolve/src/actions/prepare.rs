//! The action `prepare` plans a whole run after its stacks are locked, and fails if any check refuses the plan. So a
//! run stops before it changes its first resource. It also finds the unchanged stacks, and writes `prepared.json`,
//! which each stack reads when it is planned again in its turn.

use std::collections::BTreeMap;

use cdkd_aws::system;
use cdkd_core::Result;
use cdkd_core::protocol::handshake::HandshakeResult;
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::run::plan::{PreparedStack, Timing};
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::steps::resolve::preparation::{JudgedDeploy, Preparation, PrepareResponse};
use cdkd_core::run::{Run, StackRef, id_in_run};

use crate::read::Reader;
use crate::rounds;
use crate::rounds::verdict::survey_and_judge;
use crate::write::Writer;

/// Plans and checks a deploy, and adds it to the log of deploys. It changes no state record. `may_start_early` allows
/// early creates: new stacks may then begin before the stacks that they depend on have ended.
pub(crate) async fn deploy(
    reader: &Reader,
    writer: &Writer,
    run: &Run,
    stacks: &[StackRef],
    may_start_early: bool,
) -> Result<PrepareResponse> {
    let config = reader.config(run).await?;
    // A `View` reads the exports and outputs of other stacks.
    let view = reader.view_ahead_of_run(run, config.deploy()?);
    let plan = Box::pin(rounds::run::deploy(reader, &view, run, &config, stacks)).await?;
    let unchanged = Box::pin(rounds::run::find_unchanged_stacks(reader, run, &plan, stacks)).await;

    // The time is taken before the checks read the rollback alarms, so that no alarm can go off unnoticed between that
    // read and the monitoring.
    let watched_since = plan.watches_alarms().then(system::now);
    let verdict = survey_and_judge(reader, &view, &plan, Timing::Ahead).await?;
    verdict.check()?;
    writer.write_commit_notes(&verdict).await?;

    let judged = JudgedDeploy { plan, verdict, unchanged, watched_since, may_start_early };
    let mut preparation = Preparation::new(run, stacks, judged)?;

    let run = writer.write_preparation(run, &view, &mut preparation).await?;
    Ok(preparation.into_response(run, &config))
}

/// Plans and checks a destroy. It then withdraws the exports of all stacks, and looks for consumers outside the run.
///
/// That happens for all stacks before the first delete. Otherwise a destroy of `App` and `Network` could delete `App`,
/// and only then be refused because a third stack imports from `Network`.
pub(crate) async fn destroy(
    reader: &Reader,
    writer: &Writer,
    run: &Run,
    stacks: &[StackRef],
) -> Result<PrepareResponse> {
    let config = reader.config(run).await?;
    let task = config.destroy()?;
    let plan = Box::pin(rounds::run::destroy(reader, &config)).await?;
    // In the *handshake* below, the stacks mark their exports as withdrawn, and then look for importers.
    // `BeforeHandshake` leaves that search out of the checks.
    survey_and_judge(reader, &reader.view_without_cloudformation(), &plan, Timing::BeforeHandshake)
        .await?
        .check()?;

    let results = writer.destroy_handshake(run, stacks, task).await?;

    let mut prepared_stacks = BTreeMap::new();
    for (stack, HandshakeResult { warnings, .. }) in stacks.iter().zip(results) {
        prepared_stacks
            .insert(id_in_run(&stack.key()), PreparedStack { warnings, ..PreparedStack::default() });
    }

    // No stack of a destroy takes the name of an export from another stack.
    let no_dropped_exports = DroppedExports::new();
    let prepared = Prepared {
        // These are the `ETag`s of cdkd's own locks, which later searches for consumers need not read.
        locks: reader.known_locks(run),
        moves: plan.moves.decided,
        ..Prepared::new(&run.execution, &no_dropped_exports, prepared_stacks)
    };

    let run = writer.write_document(run, &prepared).await?;
    let move_count = if prepared.moves.is_empty() { None } else { Some(prepared.moves.len()) };
    Ok(PrepareResponse { moves: move_count, ..run.into() })
}
