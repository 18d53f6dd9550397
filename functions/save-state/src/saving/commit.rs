//! The actions `publish` and `commit`, which save a successful run in a stack. `publish` comes after the creates and
//! updates, and makes the new outputs visible to other stacks. `commit` comes after the deletes (the *clean-up*), saves
//! the final state record, and unlocks the stack.
//!
//! Both may store a *revision*: the templates and settings from which the stack was deployed. Either may be invoked
//! twice, so `commit` looks for the result of an earlier try.
//!
//! `Ended` is the document with the result of a stack, and `Begun` has its state from when the run locked it. The
//! *index* maps export names to their stacks.

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_aws::store::run::RunDocuments;
use cdkd_aws::store::stack::{Session, StackRecordStore, unlock_stack};
use cdkd_core::name::ExportName;
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::run::documents::alarms::{Interrupted, RolledBackStack};
use cdkd_core::run::documents::assets::StackAssets;
use cdkd_core::run::documents::begun::{Begun, stack_id_of};
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::documents::result::{Ended, Outcome, StackReport, StackSummary};
use cdkd_core::run::stack::PlannedStack;
use cdkd_core::run::steps::alarm_monitoring::error_after_alarm;
use cdkd_core::run::steps::commit::{self, Committed, check_destroyed};
use cdkd_core::run::steps::publish::{self, Evaluation, stored_exports};
use cdkd_core::run::{Document as _, Run, RunOperation, StackRef};
use cdkd_core::scrub::inventory::StoredObject;
use cdkd_core::state::tree::stabilizing_resources;
use cdkd_core::{Code, Error, Result};
use futures::FutureExt as _;
use futures::channel::oneshot;
use serde::{Deserialize, Serialize};

use crate::ending::abort;
use crate::ending::steps::steps;
use crate::locking::turn::Turn;
use crate::saving::stabilization;

#[derive(Deserialize)]
pub(crate) struct Payload {
    run: Run,
    stack: StackRef,
    /// Whether the clean-up has taken place or was not needed. It is false if the clean-up was skipped, for example
    /// because a stack of the run that uses this one has failed. The deletes then stay on record for the next run. A
    /// destroy leaves this out, because its clean-up always comes first.
    #[serde(default = "yes")]
    cleaned: bool,
    /// The stacks to wake as soon as the record is saved.
    turn: Option<Turn>,
}

fn yes() -> bool {
    true
}

#[derive(Serialize)]
pub(crate) struct PublishResponse {
    pub stack: StackRef,
}

#[derive(Serialize)]
pub(crate) struct CommitResponse {
    #[serde(rename = "row")]
    summary: StackSummary,
    stack: StackRef,
}

/// Makes the new outputs visible and switches to the new revision, after the apply and before anything is deleted. Old
/// exports that other stacks of the run still import stay visible until the clean-up.
pub(crate) async fn publish(invocation: &Invocation, run: &Run, stack: StackRef) -> Result<PublishResponse> {
    let ((), journal) =
        Session::work_on(invocation, run, &stack, async |session| publish_in_session(session, &stack).await)
            .await?;
    Ok(PublishResponse { stack: stack.with_journal(journal) })
}

/// Does the work of [`publish()`], for a caller that has already opened a `Session` on the locked stack.
pub(crate) async fn publish_in_session(session: &Session, stack: &StackRef) -> Result<()> {
    let Session { invocation, run, .. } = session;
    let config = invocation.runs.documents(run).read::<RunConfig>().await?;
    let mut records = session.read_records().await?;
    let (PlannedStack { plan, .. }, evaluation) = evaluate(session, &config, stack, &records).await?;

    // A plan may change no resource, output or export, but still a setting such as the termination protection. `commit`
    // reports a stack as changed only if its own write changes the record. So the outputs and the revision are left for
    // `commit` to write.
    if !plan.has_steps() && !plan.publishes {
        return records.save().await.map(drop);
    }

    // The revision has to exist before the record names it.
    if let Some(revision) = evaluation.revision_to_write(&plan, &records, records.revision().as_ref()) {
        invocation.state.revisions(&session.key).write(revision).await?;
    }

    publish::publish(&mut records, &plan, &evaluation);
    // `stored_exports` looks only at the records as they are stored in S3, so it still returns the old exports here, and
    // the new ones after the save.
    let exports_before = stored_exports(&records);
    let changed = records.save().await?;
    if changed && exports_before != stored_exports(&records) {
        records.update_export_index().await;
    }
    Ok(())
}

/// Returns the plan of a stack, and its templates evaluated with the current resources. Dynamic references in
/// outputs may have to be looked up now, because their parameters were not known when the run was planned.
pub(crate) async fn evaluate(
    session: &Session,
    config: &RunConfig,
    stack: &StackRef,
    records: &StackRecordStore,
) -> Result<(PlannedStack, Evaluation)> {
    let invocation = &session.invocation;
    let stack_id = stack_id_of(&records.record, &session.stack_id);
    let planned =
        invocation.runs.documents(&session.run).read_planned_stack(config, stack, &stack_id).await?;
    let evaluation = {
        let tree = planned.tree()?;
        let evaluate =
            || Evaluation::evaluate(&planned.plan, &planned.stack, &tree, &records.record, &stack_id);
        invocation.lookups.evaluate(&session.key.region, &planned.stack.lookups, evaluate).await?
    };
    Box::pin(check_unclaimed_exports(invocation, records, &evaluation)).await?;
    Ok((planned, evaluation))
}

/// Refuses to publish an export whose name another stack has. The plan reserves export names in advance. But a nested
/// stack may build a name from a resource that the run creates, such as the id of a new VPC. Such a name is known only
/// now, and is checked here.
async fn check_unclaimed_exports(
    invocation: &Invocation,
    records: &StackRecordStore,
    evaluation: &Evaluation,
) -> Result<()> {
    let reserved: Vec<ExportName> =
        records.all_records().flat_map(|(_, record)| record.reserved_names()).collect();
    let view = View::new(invocation);
    // Unlike the plan, this check makes no exception for a name that another stack of the run drops.
    let no_dropped_exports = DroppedExports::new();

    for (path, stack) in evaluation.stacks.iter().filter(|(path, _)| !path.is_root()) {
        let mut unclaimed = stack.published.export_names.clone();
        unclaimed.retain(|name| !reserved.contains(name));
        view.check_claims(&records.key_of(path), &unclaimed, &no_dropped_exports).await?;
    }
    Ok(())
}

/// Saves a stack's revision and record, and unlocks it. After a destroy, it deletes them instead. If an alarm has
/// interrupted or rolled back the deploy, the stack ends as in `abort`, and gets no new revision.
pub(crate) async fn commit(payload: Payload, invocation: &Invocation) -> Result<CommitResponse> {
    let Payload { run, stack, cleaned, turn } = payload;
    if let Some(error) = cause_of_rollback(invocation, &run, &stack).await? {
        let ended = Box::pin(abort::end_stack(invocation, &run, stack, error)).await?;
        return Ok(CommitResponse { summary: ended.summary, stack: ended.stack });
    }

    let documents = invocation.runs.documents(&run);
    let key = stack.key();
    let revisions = invocation.state.revisions(&key);
    let (record_saved, on_record_saved) = oneshot::channel();

    // `commit_deploy` needs this listing only at its end. A future does nothing until it is polled, so `start_listing`
    // polls a shared copy while the lock and the record are read. A destroy makes its own listing, in `delete_records`.
    let revision_listing = revisions.list().shared();
    let start_listing = async {
        if run.operation == RunOperation::Deploy {
            let _awaited_later = revision_listing.clone().await;
        }
    };

    let save_and_unlock = Session::work_and_close(invocation, &run, &stack, async |session| {
        // Each invocation adds an entry (a *fence*) to the stack's journal. If the journal still ends where the
        // previous step has left it (`stack.journal`), this commit has had no earlier try, and need not look for its
        // result.
        let may_be_retry = stack.journal != Some(session.found_journal.next_number);
        if may_be_retry && let Some(earlier) = documents.read_earlier_try::<Ended>(&stack).await? {
            return Ok(earlier);
        }

        let records = session.read_records().await?;
        let (ended, obsolete) = if run.operation == RunOperation::Destroy {
            (Box::pin(commit_destroy(session, documents, &stack, records)).await?, Vec::new())
        } else {
            Box::pin(commit_deploy(session, documents, &stack, records, cleaned, revision_listing.clone()))
                .await?
        };
        let _sent = record_saved.send(());

        let (stack, deleted) =
            futures::join!(documents.write_of(&stack, &ended), revisions.delete(&obsolete));
        if let Err(error) = deleted {
            tracing::warn!(
                error = error.message(),
                "old templates of the stack could not be deleted from the state bucket; the next \
                deploy deletes them"
            );
        }
        Ok((ended, stack?))
    });

    // The stacks that wait for this one are woken once the record is saved, and need not wait until it is unlocked. If
    // this fails, the step `signal` tells them.
    let wake_waiting_stacks = async {
        if let (Ok(()), Some(turn)) = (on_record_saved.await, &turn) {
            // If this stack has skipped its clean-up, its old resources may still use what the waiting stacks would
            // delete. So that counts as a failure for them.
            let succeeded = cleaned;
            let _signalled = Box::pin(turn.signal(invocation, &run, &stack, succeeded)).await;
        }
    };

    // The documents of the stack are prefetched during the commit, except for that of its assets.
    let is_needed = |document: &str| document != StackAssets::NAME;
    let commit_with_prefetch = documents.while_reading_ahead(&stack, is_needed, Box::pin(save_and_unlock));

    // The three futures above run only now, side by side.
    let (committed, (), ()) = futures::join!(commit_with_prefetch, wake_waiting_stacks, start_listing);

    let (ended, stack) = match committed {
        Err(error) if error.code() == Code::LockLostError => {
            // An earlier try may have stored its result and begun to unlock the stack, and its response was lost. That
            // result then counts. Without such a result, the lock is really lost.
            let Some(earlier) = documents.read_earlier_try::<Ended>(&stack).await? else { return Err(error) };
            let nonce = stack.nonce.as_deref().unwrap_or_default();
            unlock_stack(invocation, &key, &run.execution, nonce).await?;
            earlier
        }
        other => other?,
    };
    Ok(CommitResponse { summary: ended.summary, stack })
}

/// Returns the error with which the stack has to end, if an alarm has interrupted or rolled back its deploy.
async fn cause_of_rollback(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<Option<Error>> {
    if stack.documents.contains_key(RolledBackStack::NAME) {
        let rolled_back = invocation.runs.documents(run).read_of::<RolledBackStack>(stack).await?;
        return Ok(Some(Error::from_cause(&rolled_back.error)));
    }

    if stack.documents.contains_key(Interrupted::NAME) {
        return Ok(Some(error_after_alarm()));
    }
    Ok(None)
}

/// Saves the records after a deploy, or deletes them if the stack has left the app and is empty. Returns how the stack
/// has ended, and the stored revisions and templates that it no longer needs.
///
/// `revision_listing` lists the revisions and templates that are stored for the stack itself, without its nested
/// stacks.
///
/// `cleaned` says whether the clean-up has taken place or was not needed.
async fn commit_deploy(
    session: &Session,
    documents: RunDocuments<'_>,
    stack: &StackRef,
    mut records: StackRecordStore,
    cleaned: bool,
    revision_listing: impl Future<Output = Result<Vec<StoredObject>>>,
) -> Result<(Ended, Vec<StoredObject>)> {
    let key = &session.key;
    let execution = session.run.execution.clone();
    let (config, begun, steps) = futures::try_join!(
        documents.read::<RunConfig>(),
        documents.read_of::<Begun>(stack),
        steps(documents, stack),
    )?;

    // So far the records change only in memory.
    let (planned, evaluation) = evaluate(session, &config, stack, &records).await?;
    let plan = &planned.plan;
    let mut warnings = commit::warnings(plan, &planned.stack, &evaluation, &records.record, &steps);

    let has_pending_deletes = commit::commit(&mut records, plan, &evaluation, cleaned);
    // This tells `finish` that no custom resource handler can have left a response to delete for this stack.
    let without_handlers = !begun.may_call_handlers(plan);

    // A stack that is pruned, or whose resources have all moved away, ends once nothing is left to delete.
    let leaves_app = planned.stack.inputs.config.reason.leaves();
    if leaves_app && cleaned && !has_pending_deletes {
        warnings.extend(delete_records(session, &mut records).await?);

        let counts = Some(plan.counts_after(&records.record, &steps));
        let summary = StackSummary { counts, ..StackSummary::new(key, Outcome::Destroyed) };
        let report = StackReport { warnings, steps, ..StackReport::default() };
        return Ok((Ended { execution, summary, report, without_handlers }, Vec::new()));
    }

    // The revision has to exist before the record names it.
    let revisions = session.invocation.state.revisions(key);
    // This is a text such as `8→9` if the run raises the record to the current format version.
    let migrated = begun.version_change_text();
    let saving = async {
        if let Some(revision) = evaluation.revision_to_write(plan, &records, begun.revision.as_ref()) {
            revisions.write(revision).await?;
        }
        save_and_index(session, &mut records, migrated.is_some(), &mut warnings).await
    };

    // The listings find the stored templates that are no longer needed. The templates of nested stacks are normally
    // part of the root's revision. Only earlier versions of cdkd and failed deploys store them in the folders of the
    // nested stacks, so these folders are rarely listed.
    let had_nested_stacks = begun.nested().next().is_some();
    // The list is also empty if the run changes every template, which only costs a needless listing.
    let may_lack_stored_revision = plan.stored_templates.is_empty();
    let may_delete_nested_stack = !plan.deletes.is_empty();
    let needs_listing_of_nested = had_nested_stacks && (may_lack_stored_revision || may_delete_nested_stack);
    let listing_of_nested =
        async { if needs_listing_of_nested { revisions.list_nested().await } else { Ok(Vec::new()) } };
    let (changed, root_objects, nested_objects) = futures::join!(saving, revision_listing, listing_of_nested);
    let changed = changed?;
    let stored_objects = [root_objects?, nested_objects?].concat();
    let obsolete = revisions.obsolete_after_success(stored_objects, &records).await?;

    let summary = Committed {
        plan,
        steps: &steps,
        is_cleaned_up: cleaned,
        has_something_to_delete: has_pending_deletes,
        has_changed_records: changed,
        migrated,
    }
    .summary(&records.record);
    let outputs = Some(records.record.outputs_of_template());
    // The report calls the resources that AWS is still creating `settling`.
    let settling = stabilizing_resources(&records.record).into_iter().map(String::from).collect();
    let report = StackReport { warnings, outputs, settling, steps, ..StackReport::default() };
    Ok((Ended { execution, summary, report, without_handlers }, obsolete))
}

/// Saves the records, and updates the index of exports. Returns whether anything has changed besides the revision and
/// the provenance (where values came from).
///
/// `is_migrated` says that the run found the record in an older format.
async fn save_and_index(
    session: &Session,
    records: &mut StackRecordStore,
    is_migrated: bool,
    warnings: &mut Vec<String>,
) -> Result<bool> {
    // Both values describe the records as they are stored in S3, without the changes that were made in memory.
    let exports_before = stored_exports(records);
    let records_before = records.all_stored().clone();

    // AWS may still be creating some resources. They are listed in a document, for the scheduled check. This comes
    // before the save, because a retry after the save would find no change.
    stabilization::write_stabilizing_resources(&session.invocation, &session.key, &records.record).await?;
    let changed = records.save().await?;
    if is_migrated && !changed {
        // `save` has found nothing to write. But the first deploy after an upgrade raises the version of a record, even
        // if nothing else changes.
        records.rewrite().await?;
    }

    // `publish` may have failed to update the index, so it is updated even if this save has not changed the exports. If
    // that fails again, `update_export_index` returns a warning.
    let concerns_index = !exports_before.is_empty() || !stored_exports(records).is_empty();
    if concerns_index && (changed || is_migrated) {
        warnings.extend(records.update_export_index().await);
    }
    Ok(changed && records.differs_besides_revision(&records_before))
}

/// Deletes the records after a destroy. If resources are left in them, it saves them and fails.
async fn commit_destroy(
    session: &Session,
    documents: RunDocuments<'_>,
    stack: &StackRef,
    mut records: StackRecordStore,
) -> Result<Ended> {
    let key = &session.key;
    let (plan, begun, steps) = futures::try_join!(
        documents.read_of::<PlanDocument>(stack),
        documents.read_of::<Begun>(stack),
        steps(documents, stack)
    )?;
    let plan = plan.into_plan();

    if let Err(error) = check_destroyed(key, &records.record) {
        records.save().await?;
        return Err(error);
    }
    let warning_of_index = delete_records(session, &mut records).await?;

    let mut warnings = plan.warnings.clone();
    warnings.extend(plan.warnings_about_retained(&records.record, &steps));
    warnings.extend(steps.iter().filter_map(|step| step.warning.clone()));
    warnings.extend(warning_of_index);

    let counts = Some(plan.counts_after(&records.record, &steps));
    let summary = StackSummary { counts, ..StackSummary::new(key, Outcome::Destroyed) };
    let report = StackReport { warnings, steps, ..StackReport::default() };
    let without_handlers = !begun.may_call_handlers(&plan);
    Ok(Ended { execution: session.run.execution.clone(), summary, report, without_handlers })
}

/// Deletes the revisions and records of an empty stack. Returns a warning if the index still has its exports.
async fn delete_records(session: &Session, records: &mut StackRecordStore) -> Result<Option<String>> {
    // The revisions are deleted first. If this invocation dies in between, the record is still there and leads the next
    // run to the remaining revisions.
    let revisions = session.invocation.state.revisions(&session.key);
    if session.run.operation == RunOperation::Destroy {
        revisions.delete(&revisions.list_all().await?).await?;
    } else {
        // The history stays, so that a rollback can bring the stack back.
        revisions.delete_all_but_history().await?;
    }

    records.delete().await?;
    Ok(records.update_export_index().await)
}
