//! Prepares a [rollback](cdkd_core::run::rollback), which deploys the stacks as they were at an earlier *point*: just
//! before or after a given run.
//!
//! It finds that point in the log of deploys, and then reads each stack's history and its *revision* (the stored
//! templates and settings) of that time. A stack that did not exist then is destroyed, and a stack that was removed
//! since is created again.
//!
//! The log lists the runs of the whole installation, each with a summary of its stacks and their dependencies. A
//! history belongs to one stack, and each of its entries names the revision that the stack had before a run.
//!
//! For example, run 7 has deployed `Api`, and run 8 has changed it and added `Jobs`. A rollback to the point before
//! run 8 deploys the revision that `Api` had then, and destroys `Jobs`. Run 8 is the *target*.
//!
//! A deploy may have taken several runs, for example two that failed and a third that succeeded. If incomplete runs on
//! the same stacks came directly before the target, they and the target are *attempts*, and count as one run.
//!
//! Start at `read_stacks`. This file writes nothing to AWS, and asks the core's `RollbackScope` for most decisions.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_aws::store::owners::{Wanted, check_unowned};
use cdkd_aws::store::revisions::Fetched;
use cdkd_aws::tasks::try_concurrently;
use cdkd_core::assembly::input::DeployInput;
use cdkd_core::assembly::templates::forget::has_forgotten;
use cdkd_core::input::options::OnDataLoss;
use cdkd_core::name::RecordKey;
use cdkd_core::revision::Revision;
use cdkd_core::revision::history::{Before, EntryKey, History};
use cdkd_core::revision::log::{Log, RollbackPoint};
use cdkd_core::run::rollback::request::Target;
use cdkd_core::run::rollback::resources::{GivenPhysicalIds, resources_by_stack};
use cdkd_core::run::rollback::selection::{RollbackScope, check_named, revision_is_gone};
use cdkd_core::run::rollback::target::{LastDeploy, NamedStacks};
use cdkd_core::run::rollback::{
    PREVIOUS, RollbackStacks, StackToRestore, notice_of_lookups, notice_of_lost_data,
};
use cdkd_core::run::selection::{Member, Members, Records};
use cdkd_core::run::stack::redeploy::named_revision;
use cdkd_core::run::steps::alarm_monitoring::RollbackReport;
use cdkd_core::run::{Run, StackReason};
use cdkd_core::stack_plan::rollback::resources::RollbackResources;
use cdkd_core::state::Record;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};

use crate::IN_FLIGHT;
use crate::owners;
use crate::templates::Descriptions;

/// What a rollback needs besides the templates.
pub(crate) struct Rollback {
    pub point: RollbackPoint,
    /// The names of the stacks that have changed since the point. A stack that joins the rollback only because of a
    /// move is not listed.
    pub changed_stack_names: Vec<String>,
    pub stacks: RollbackStacks,
}

/// After an alarm, a deploy rolls itself back, and starts a run that only [reports](RollbackReport) how that has ended.
/// For such a run, this returns the notice, or fails with the error of the report. It returns `None` for an ordinary
/// rollback.
pub(crate) async fn report_of_alarm_rollback(invocation: &Invocation, run: &Run) -> Result<Option<String>> {
    if !run.name.starts_with(RollbackReport::PREFIX) {
        return Ok(None);
    }
    match invocation.runs.documents(run).read_own::<RollbackReport>().await? {
        Some(RollbackReport { error: Some(cause), .. }) => Err(cause.to_error()),
        Some(report) => Ok(Some(report.hint())),
        // An ordinary rollback may have such a name too, but it has no report.
        None => Ok(None),
    }
}

/// Returns the stacks as they were at the point that `rollback_to` names: their templates (`Descriptions`), and the
/// settings with which each takes part in the run (`Members`). This clears `input.stacks`.
pub(crate) async fn read_stacks(
    invocation: &Invocation,
    input: &mut DeployInput,
    rollback_to: &str,
) -> Result<(Descriptions, Members, Rollback)> {
    let log = invocation.state.log().await?;
    let named = NamedStacks::from_input(input);
    check_named(&log, &named)?;

    // The log of deploys says which run is meant.
    let search = LastDeploy::from_input(input);
    let target =
        Box::pin(Target::find(rollback_to, &search, input.app_name.as_deref(), &log, &invocation.state))
            .await?;
    let mut notices = notices_of_target(invocation, input, &target, &named, &log).await?;
    let Target { attempts, point, .. } = target;

    // From here on, the attempts count as one run, with all stacks that any of them has changed.
    let (logged_run, summary) = attempts.merged();
    let scope = RollbackScope {
        log: &log,
        run: &logged_run,
        summary: &summary,
        point,
        attempts: attempts.points_before_each(),
        is_previous: rollback_to == PREVIOUS,
        named,
        app: input.app_name.as_deref(),
    };

    // The histories of the stacks say which of them have changed since.
    let (mut stacks, warnings) = Box::pin(select_stacks(invocation, &scope)).await?;
    scope.check_app(&stacks)?;
    let changed_stack_names = stacks.keys().map(|key| key.stack.to_string()).collect();
    Box::pin(add_other_stacks_of_moves(invocation, &mut stacks, &scope)).await?;
    scope.check_has_earlier_deploy(&stacks)?;

    // Resources that were removed but retained since the point are reused, unless another stack has taken them over.
    let given_resources = existing_resources_of_input(input, &stacks);
    let resources_by_stack = resources_by_stack(&stacks, &scope.point, &log, &given_resources)?;
    Box::pin(check_owners(invocation, &stacks, &resources_by_stack)).await?;

    notices.extend(notice_of_lost_data(stacks.values()));
    // A summary has the order of its run, and also the dependencies from before that run. These earlier dependencies
    // apply only if the rollback returns to before the target.
    let earlier_order =
        if scope.point.is_before { summary.earlier_order_only_dependencies() } else { BTreeMap::new() };
    let (_, summary_of_last_attempt) = &attempts.last;
    let mut rollback = RollbackStacks {
        stacks_to_destroy: Vec::new(),
        resources_by_stack,
        earlier_order,
        order: summary_of_last_attempt.all_dependencies(),
        notices,
        warnings,
    };
    let (descriptions, members) = describe_stacks(&scope, stacks, &mut rollback);
    let point = scope.point;

    // These are exactly the stacks to deploy, so the patterns of the input must not be applied again.
    input.stacks.clear();
    Ok((descriptions, members, Rollback { point, changed_stack_names, stacks: rollback }))
}

/// Returns the notices that tell the user which deploy the rollback refers to.
async fn notices_of_target<'l>(
    invocation: &Invocation,
    input: &DeployInput,
    target: &Target<'l>,
    named: &NamedStacks,
    log: &'l Log,
) -> Result<Vec<String>> {
    let Target { attempts, point, is_last_deploy } = target;
    if !is_last_deploy {
        let when = if point.is_before { "before" } else { "after" };
        return Ok(vec![format!(
            "the stacks are rolled back to how they were {when} the deploy `{}`",
            point.run
        )]);
    }

    // For example, the last deploy has failed and rolled itself back, so there is nothing to undo. The notice then
    // names the deploy that is live, and a command to roll that deploy back.
    //
    // `--allow-data-loss` allows the loss of the named resources only. The command in the notice must not allow more,
    // so it gets `Refuse` in that case.
    let on_data_loss =
        if input.allow_data_loss.is_empty() { input.options.on_data_loss } else { OnDataLoss::Refuse };
    match Box::pin(attempts.notice_if_nothing_to_undo(named, on_data_loss, log, &invocation.state)).await? {
        Some(notice_of_live_deploy) => Ok(vec![notice_of_live_deploy]),
        None => Ok(attempts.notices()),
    }
}

/// Returns the existing resources that the input names for each stack.
fn existing_resources_of_input(
    input: &DeployInput,
    stacks: &BTreeMap<RecordKey, StackToRestore>,
) -> GivenPhysicalIds {
    let mut given_resources = GivenPhysicalIds::new();
    for key in stacks.keys() {
        // The name of the stack also stands for its display name and its artifact id.
        given_resources.insert(key.clone(), input.resources_to_import.resources_for([key.stack.as_str(); 3]));
    }
    given_resources
}

/// Returns the templates and settings of the stacks that existed at the rollback point. The other stacks are added to
/// `rollback` as stacks to destroy. `rollback` also gets the notices about each stack.
fn describe_stacks(
    scope: &RollbackScope<'_>,
    stacks: BTreeMap<RecordKey, StackToRestore>,
    rollback: &mut RollbackStacks,
) -> (Descriptions, Members) {
    let mut descriptions = Descriptions::new();
    let mut members = Members::new();

    for (key, StackToRestore { record, revision, entries_to_undo }) in stacks {
        let Some(revision) = revision else {
            rollback.notices.push(format!(
                "{key} did not exist yet at the point that the rollback returns to, so the \
                rollback destroys it"
            ));
            rollback.stacks_to_destroy.push((key, record));
            continue;
        };

        let is_created_again = record.is_new();
        if is_created_again {
            rollback.notices.push(format!(
                "{key} was removed after the deploy that the rollback returns to, so the rollback creates it again. Its resources \
                 start empty, unless they \
                 were retained or moved"
            ));
        }
        rollback.notices.extend(notice_of_lookups(&key, &revision));
        descriptions.insert(key.clone(), revision.description());

        // A removed stack has no record any more, and its revision has neither its alarms nor its expiry date. Both are
        // in the history entry of the run that removed the stack, which is the first entry without a revision.
        let mut member = member_settings(scope, &key, &record, revision);
        if is_created_again
            && let Some((_, removal)) =
                entries_to_undo.into_iter().find(|(_, stored)| stored.entry.revision.is_none())
        {
            member.rollback_triggers = removal.rollback_triggers;
            member.expires_at = removal.expires_at.map(Timestamp::from_millis);
        }
        members.insert(key, member);
    }

    (descriptions, members)
}

/// Returns the stacks to roll back, and a warning for each stack of the target deploy that is left out.
async fn select_stacks(
    invocation: &Invocation,
    scope: &RollbackScope<'_>,
) -> Result<(BTreeMap<RecordKey, StackToRestore>, Vec<String>)> {
    let joined_stacks = stacks_that_joined_app(invocation, scope).await?;
    let decisions = scope.candidates(&joined_stacks).into_iter().map(|(key, history)| async move {
        Ok::<_, Error>((key, decide_for_stack(invocation, scope, key, history).await?))
    });

    let mut stacks = BTreeMap::new();
    let mut warnings = scope.warnings_of_unnamed_stacks();
    for (key, decision) in try_concurrently(IN_FLIGHT, decisions).await? {
        match decision {
            StackDecision::RollBack(stack) => {
                stacks.insert(key.clone(), *stack);
            }
            StackDecision::Excluded(warning) => warnings.push(warning),
            StackDecision::Unchanged => {}
        }
    }

    // A destroy deletes the history of a stack. If the record is gone too, the stack cannot be brought back.
    for key in scope.without_history() {
        if !invocation.state.records().has_record_or_journal(&key).await? {
            warnings.push(scope.warning_of_excluded_stack(&key, "cdkd no longer manages it"));
        }
    }
    Ok((stacks, warnings))
}

/// Returns the stacks that were created after the point and have joined the app of the target deploy. They are rolled
/// back too.
async fn stacks_that_joined_app(
    invocation: &Invocation,
    scope: &RollbackScope<'_>,
) -> Result<BTreeSet<RecordKey>> {
    // `stacks_created_after_point` pairs each newer stack with the run that created it.
    let join_checks = scope.stacks_created_after_point().into_iter().map(|(key, run)| async move {
        let has_joined = scope.includes_created_stack(key, &invocation.state.summary(run).await?);
        Ok::<_, Error>(has_joined.then(|| key.clone()))
    });
    Ok(try_concurrently(IN_FLIGHT, join_checks).await?.into_iter().flatten().collect())
}

/// What a rollback does with a stack.
enum StackDecision {
    RollBack(Box<StackToRestore>),
    /// The stack is left out, with this warning.
    Excluded(String),
    /// The stack is already as it was at the point: unchanged since, or absent both then and now.
    Unchanged,
}

/// Decides whether a stack is rolled back, and reads the revision to which it returns.
async fn decide_for_stack(
    invocation: &Invocation,
    scope: &RollbackScope<'_>,
    key: &RecordKey,
    history: &History,
) -> Result<StackDecision> {
    let revisions = invocation.state.revisions(key);

    // These keys name the entries of the stack's history that the rollback undoes, the oldest first.
    let keys_to_undo = scope.entries_to_undo(key, history)?;
    let Some(first_undone) = keys_to_undo.first() else { return Ok(StackDecision::Unchanged) };

    let entry_reads = keys_to_undo.iter().map(|entry_key| async move {
        Ok::<_, Error>((entry_key.clone(), revisions.read_entry(entry_key).await?))
    });
    let (revision, entries_to_undo, tree) = futures::join!(
        read_revision_to_restore(invocation, key, history, first_undone),
        try_concurrently(IN_FLIGHT, entry_reads),
        invocation.state.records().tree(key, &[])
    );
    let entries_to_undo = entries_to_undo?;
    let stored_record = tree?.merged();
    let is_on_record = stored_record.is_some();
    let record = stored_record.unwrap_or_else(|| Record::new(key));
    if let Some(warning) = scope.exclusion_warning(key, &record, &entries_to_undo) {
        return Ok(StackDecision::Excluded(warning));
    }

    // An excluded stack needs no revision, so a failed read of the revision becomes an error only here.
    let revision = revision?;
    // The history was listed before the record was read. If a deploy has added an entry in between, the two are
    // inconsistent.
    if revisions.history().await?.entries.last() != history.entries.last() {
        return Err(Error::new(
            Code::PlanOutdated,
            format!("another run started to deploy {key} while this rollback was being planned"),
        )
        .hint("wait for that deploy to finish, and start the rollback again"));
    }

    let is_absent_then_and_now =
        revision.is_none() && !is_on_record && !invocation.state.records().has_record_or_journal(key).await?;
    if is_absent_then_and_now {
        return Ok(StackDecision::Unchanged);
    }

    // For example, `Db` was deployed, destroyed, and created again by a run that is to be undone. The destroy has
    // deleted the history of the first `Db`, so cdkd cannot tell whether `Db` existed at the point.
    let was_created_since_point = first_undone.before == Before::New;
    if was_created_since_point && had_predecessor(invocation, scope, key, first_undone).await? {
        let why = "that deploy created the stack, but an older stack had the same name, so cdkd cannot tell what \
         to return to. The stack stays as it is; destroy it yourself if you do not need it";
        return Ok(StackDecision::Excluded(scope.warning_of_excluded_stack(key, why)));
    }
    Ok(StackDecision::RollBack(Box::new(StackToRestore { record, revision, entries_to_undo })))
}

/// Reads the revision that the stack had before `first_undone`. Returns `None` if the stack did not exist then.
async fn read_revision_to_restore(
    invocation: &Invocation,
    key: &RecordKey,
    history: &History,
    first_undone: &EntryKey,
) -> Result<Option<Revision>> {
    let revisions = invocation.state.revisions(key);
    let Some(digest) = RollbackScope::revision(key, first_undone)? else { return Ok(None) };
    let Some(revision) = revisions.read_earlier(digest).await? else {
        let last_available =
            Box::pin(last_deploy_with_stored_revision(invocation, key, history, first_undone)).await?;
        return Err(revision_is_gone(key, first_undone, last_available));
    };

    // A prune deploys an empty template, so an empty revision usually means that the stack was gone. But a revision is
    // also empty if all its resources were *forgotten* (taken out of the template without a delete). That stack exists.
    let exists = revision.has_resources() || revision.templates.values().any(has_forgotten);
    Ok(exists.then_some(revision))
}

/// Returns the last deploy before `first_undone` whose preceding revision is still stored. The error about a missing
/// revision mentions that deploy.
async fn last_deploy_with_stored_revision<'h>(
    invocation: &Invocation,
    key: &RecordKey,
    history: &'h History,
    first_undone: &EntryKey,
) -> Result<Option<&'h EntryKey>> {
    let revisions = invocation.state.revisions(key);
    for entry in history.entries.iter().rev().filter(|entry| entry.at < first_undone.at) {
        // The search ends at a run before which the stack was not deployed, or had no revision.
        let Before::Revision(digest) = &entry.before else { break };
        if entry.occasion.is_deploy() && revisions.read_earlier(digest).await?.is_some() {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

/// Whether an earlier stack of this name was deployed before the rollback point. Nothing records when it was destroyed.
async fn had_predecessor(
    invocation: &Invocation,
    scope: &RollbackScope<'_>,
    key: &RecordKey,
    creation: &EntryKey,
) -> Result<bool> {
    // The runs come newest first, and the first whose summary tells anything about the stack decides.
    for runs in scope.runs_that_may_show_predecessor(creation).chunks(IN_FLIGHT) {
        let reads = runs.iter().map(|run| async move {
            Ok::<_, Error>(scope.existed_according_to(key, run, &invocation.state.summary(run).await?))
        });
        if let Some(existed) = try_concurrently(IN_FLIGHT, reads).await?.into_iter().flatten().next() {
            return Ok(existed);
        }
    }
    Ok(false)
}

/// Adds the stacks that the rollback needs because of a move, although their histories show no change. They join with
/// their current revisions.
async fn add_other_stacks_of_moves(
    invocation: &Invocation,
    stacks: &mut BTreeMap<RecordKey, StackToRestore>,
    scope: &RollbackScope<'_>,
) -> Result<()> {
    // For example, a run has recorded the move of a table from `Api` to the new stack `Data`, and has failed before it
    // deployed `Data`. Then `Data` has the table, but no history entry.
    for key in scope.missing_partners(stacks) {
        if let Some(stack) = read_with_current_revision(invocation, &key).await? {
            stacks.insert(key, stack);
        }
    }

    // A *source* is a stack from which a run that is to be undone has moved the resources `ids`. Earlier versions of
    // cdkd wrote no history entry for a source whose deploy never started.
    for (key, ids) in scope.missing_sources(stacks) {
        // The source stack joins only if its template declares all resources that move back. Otherwise they would be
        // deleted.
        if let Some(stack) = read_with_current_revision(invocation, &key).await?
            && ids.iter().all(|id| stack.earlier_type(id).is_some())
        {
            stacks.insert(key, stack);
        }
    }
    Ok(())
}

/// Reads a stack that takes part in the rollback with its present revision. Returns `None` if it has no record, or is
/// deployed without a stored revision.
async fn read_with_current_revision(
    invocation: &Invocation,
    key: &RecordKey,
) -> Result<Option<StackToRestore>> {
    let tree = invocation.state.records().tree(key, &[]).await?;
    let revisions = invocation.state.revisions(key);
    let Some(record) = tree.merged() else { return Ok(None) };
    let revision = revisions.read_if_any(&revisions.source(tree.all()), Fetched::new()).await?;

    // A deployed stack without a stored revision cannot be deployed again.
    if revision.is_none() && !record.is_new() {
        return Ok(None);
    }
    Ok(Some(StackToRestore { record, revision, entries_to_undo: Vec::new() }))
}

/// Refuses to create a stack again if CloudFormation has since deployed a stack of that name. Also refuses to reuse a
/// retained resource that another stack has taken over.
async fn check_owners(
    invocation: &Invocation,
    stacks: &BTreeMap<RecordKey, StackToRestore>,
    resources_by_stack: &BTreeMap<RecordKey, RollbackResources>,
) -> Result<()> {
    let stacks_to_recreate =
        stacks.iter().filter(|(_, stack)| stack.revision.is_some() && stack.record.is_new());
    // The check asks CloudFormation only about stacks that cdkd has not deployed, such as a stack without a record.
    let no_record: Option<Record> = None;
    let stacks_to_recreate: Records =
        stacks_to_recreate.map(|(key, _)| (key.clone(), no_record.clone())).collect();
    Error::all(owners::refusals_of_cloudformation_stacks(invocation, &stacks_to_recreate).await?)?;

    let mut resources_to_reuse = Vec::new();
    for (key, rollback_resources) in resources_by_stack {
        resources_to_reuse
            .extend(rollback_resources.retained.iter().map(|(id, state)| Wanted::retained(key, id, state)));
    }
    check_unowned(invocation, &resources_to_reuse).await
}

/// Returns the settings with which a stack takes part in the rollback.
fn member_settings(
    scope: &RollbackScope<'_>,
    key: &RecordKey,
    record: &Record,
    revision: Revision,
) -> Member {
    let mut member = Member {
        assets: revision.assets,
        // The stack is not locked yet, so another deploy may still come in between. This run then fails, because the
        // record names another revision when it is read under the lock.
        expected_revision: Some(named_revision(Some(record))),
        restored_parameters: Some(revision.parameters),
        ..Member::new(StackReason::Chosen, key, record)
    };

    // A stack that is created again has no record that names its app.
    if record.is_new() {
        member.app = revision.app;
    }
    // A revision does not store the stack's dependencies, but the summary of the target run does. For a point after
    // that run, `needs_of` returns the dependencies that the stack had in the run. For a point before it, `depended_on`
    // has the earlier dependencies that no import reveals, such as those from `addDependency`.
    if !scope.point.is_before {
        member.depends_on.extend(scope.summary.needs_of(key));
    } else if let Some(stack) = scope.summary.stack(key) {
        member.depends_on.extend(stack.depended_on.iter().cloned());
    }
    member
}
