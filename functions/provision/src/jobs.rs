//! The jobs of `provision`, one for each action of its payload. Most read the stack's plan and hand it to the core's
//! lifecycle engine, which makes the AWS calls.
//!
//! Around that, a job updates the stack's *proxy stack*, if it has one: a small CloudFormation stack through which the
//! stack shares exports and imports with stacks that CloudFormation manages. The methods are in the module `proxy`:
//!
//! 1. Before the apply, `open_proxy` removes the exports that change, and adds the new imports.
//! 2. After the apply, `publish_proxy` adds the new exports. After a rollback, `restore_proxy` restores the old content
//!    instead.
//! 3. After the deletes, `close_proxy` removes the imports that are no longer used.
//!
//! These methods belong to `host.exports`, which also holds the session and the record store.

use cdkd_aws::store::stack::Session;
use cdkd_core::address::StackPath;
use cdkd_core::lifecycle::{Adoption, DeployOptions, Engine, Host as _, RollbackExtent, Worked};
use cdkd_core::references::proxy::ProxyPlan;
use cdkd_core::revision::history::RunKind;
use cdkd_core::run::adoption::survey::ProbedAttributes;
use cdkd_core::run::documents::begun::stack_id_of;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::stack::{PlannedStack, note_deploy};
use cdkd_core::run::steps::abort::UnfinishedState;
use cdkd_core::run::steps::alarm_monitoring::error_after_alarm;
use cdkd_core::run::steps::apply::ends_invocation;
use cdkd_core::run::steps::clean_up;
use cdkd_core::run::{RunOperation, StackRef, cancellation};
use cdkd_core::stack_plan::Plan;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Error, Result, stack_plan};

use crate::early;
use crate::host::AwsHost;

/// What an invocation does under the lock of its stack.
pub(crate) enum Job<'j> {
    /// Finishes the calls that a dead run left open.
    Recover,
    /// Creates resources while the stack's dependencies are still deploying.
    CreateEarly(&'j early::Round<'j>),
    /// Creates, updates and replaces resources.
    Apply,
    /// The action `rollBack` rolls back early creates. It also rolls back a failed apply that had to wait until later
    /// stacks had rolled back their early creates.
    RollBack(early::Rollback),
    /// The actions `restore` and `undo` follow an alarm or a cancellation. `restore` only gives the resources that
    /// existed before the run their old properties. `undo` also deletes what the run has created, unless a later stack
    /// may still use it.
    FinishRollback(RollbackExtent),
    /// Copies the stack's published exports to its proxy stack.
    PublishProxy,
    /// Deletes resources: the obsolete ones in a deploy, and all in a destroy.
    CleanUp,
}

/// Runs a job, and returns how far it came.
pub(crate) async fn work(
    engine: &Engine<'_>,
    host: &AwsHost<'_>,
    config: &RunConfig,
    job: &Job<'_>,
    stack: &StackRef,
) -> Result<Worked> {
    let Session { invocation, run, key, .. } = host.exports.session;

    match job {
        Job::Recover => {
            // For example, a deploy has died during the update of an ECS service, and this run rolls back to an earlier
            // revision. The run is going to reverse the update, so it does not wait for the success of any open call.
            // With `MAX`, this covers all calls, whenever they were made.
            if config.deploy().is_ok_and(|task| task.kind == RunKind::Rollback) {
                engine.give_up_calls_made_until(Timestamp::MAX);
            }

            // One state of the state machine recovers all stacks of a run, so the error has to name the stack.
            let recovered = engine.recover().await;
            recovered.map_err(|error| {
                error.detail("stack", key.stack.as_str()).detail("region", key.region.as_str())
            })
        }
        Job::Apply => Box::pin(apply(engine, host, config, stack)).await,
        Job::CreateEarly(round) => Box::pin(round.work(engine, host, config)).await,
        Job::RollBack(rollback) => Box::pin(rollback.work(engine, host, config, stack)).await,
        Job::FinishRollback(extent) => {
            // The action does not say what has caused the rollback. Without a cancellation, it was an alarm.
            let is_cancelled = invocation.runs.cancelled_at(run).await.is_some();
            let error = if is_cancelled { cancellation::error() } else { error_after_alarm() };
            Box::pin(roll_back(engine, host, config, stack, error, *extent)).await
        }
        Job::PublishProxy => {
            let is_clean_up = false;
            match Box::pin(publish_proxy_and_return_plan(host, config, stack, is_clean_up)).await {
                Ok(_) => Ok(Worked::Done { deletes: 0 }),
                // The stack is deployed by now, and only its clean-up is missing.
                Err(error) => Err(error.detail("outcome", UnfinishedState::DeletesPending.name())),
            }
        }
        Job::CleanUp if run.operation == RunOperation::Destroy => {
            Box::pin(destroy(engine, host, config)).await
        }
        Job::CleanUp => match Box::pin(clean_up_after_deploy(engine, host, config, stack)).await {
            Ok(worked) => Ok(worked),
            Err(error) => {
                // A lost lock or a retryable error fails the invocation. After any other error, the stack is deployed,
                // and its deletes are pending.
                let unfinished_state = clean_up::after_failure(&error)?;
                Ok(Worked::Failed(error, unfinished_state))
            }
        },
    }
}

/// Creates, updates and replaces resources. If that fails, the engine rolls the stack back.
async fn apply(
    engine: &Engine<'_>,
    host: &AwsHost<'_>,
    config: &RunConfig,
    stack: &StackRef,
) -> Result<Worked> {
    let exports = &host.exports;
    let Session { invocation, run, key, .. } = exports.session;

    let planned = ensure_stack_id_and_read_plan(host, config, stack).await?;
    let deploy = config.deploy()?;
    // In an adoption, the function `adopt` has found out (probed) the attributes that only CloudFormation knows.
    let probed = invocation.runs.documents(run).read_if_written::<ProbedAttributes>().await?;
    let adopted = deploy.stack(key)?.adopted.as_ref();
    let adoption = adopted.map(|adopted_stack| Adoption { stack: adopted_stack, probed: probed.as_deref() });
    let options = DeployOptions { adoption, ..deploy_options(exports.session, config)? };

    let tree = planned.tree()?;
    let plan = &planned.plan;
    // For example, a resource has the `AWS::StackId` of the adopted stack in a property. The CloudFormation stack then
    // stays as a proxy stack, so that a later release can give the resources back under the same id.
    if adopted.is_some_and(|adopted| adopted.keeps_id) {
        exports.save_keeps_stack_id().await?;
    }

    // The apply starts only when this future is awaited, which is after the work on the proxy stack below.
    let applying = Box::pin(engine.apply(&tree, plan, &options));
    let Some(proxy) = &plan.proxy else { return applying.await };

    if let Some(adopted) = adopted {
        // The stack of CloudFormation becomes the proxy stack at the end of the adoption, so only the record changes now.
        // `read_outputs` are the outputs that other stacks read with `Fn::GetStackOutput`.
        exports.save_proxy_settings(proxy.settings).await?;
        exports.save_read_outputs(&adopted.read_outputs).await?;
        return applying.await;
    }

    apply_with_proxy(host, stack, plan, proxy, applying).await
}

/// Opens the proxy stack, awaits `applying`, and restores the proxy stack if the stack was rolled back.
async fn apply_with_proxy(
    host: &AwsHost<'_>,
    stack: &StackRef,
    plan: &Plan,
    proxy: &ProxyPlan,
    applying: impl Future<Output = Result<Worked>>,
) -> Result<Worked> {
    let exports = &host.exports;
    // The journal gets an intent before each call. If it has any, an earlier invocation may have changed resources.
    let may_have_changed_resources = exports.session.found_journal.intents > 0;

    let worked = match Box::pin(exports.open_proxy(plan, proxy)).await {
        Ok(()) => applying.await?,
        // The lock is lost, or the error is internal.
        Err(error) if ends_invocation(&error) => return Err(error),
        // Nothing has been rolled back, so the stack must not be reported as rolled back.
        Err(error) if may_have_changed_resources => return Err(error),
        // For example, a CloudFormation stack still imports an export that has to leave the proxy stack. No resource
        // has changed yet, so the stack counts as rolled back.
        Err(error) => Worked::Failed(error, UnfinishedState::RolledBack),
    };

    match worked {
        // The state machine skips the clean-up of a stack without deletes. But the clean-up also gives the proxy stack
        // the new exports. So a stack with a proxy stack reports at least one delete, even if it has none.
        Worked::Done { deletes } => Ok(Worked::Done { deletes: deletes.max(1) }),
        Worked::Failed(error, UnfinishedState::RolledBack) => {
            Ok(Box::pin(exports.restore_proxy(stack, proxy, error)).await)
        }
        other => Ok(other),
    }
}

/// Rolls back what the run has applied, as far as `extent` says. `error` is the reason.
pub(crate) async fn roll_back(
    engine: &Engine<'_>,
    host: &AwsHost<'_>,
    config: &RunConfig,
    stack: &StackRef,
    error: Error,
    extent: RollbackExtent,
) -> Result<Worked> {
    let plan = ensure_stack_id_and_read_plan(host, config, stack).await?.plan;
    let options = deploy_options(host.exports.session, config)?;

    let worked = Box::pin(engine.roll_back(&plan, &options, error, extent)).await?;

    Ok(match (&plan.proxy, worked) {
        (Some(proxy), Worked::Failed(error, UnfinishedState::RolledBack)) => {
            Box::pin(host.exports.restore_proxy(stack, proxy, error)).await
        }
        (_, worked) => worked,
    })
}

/// Deletes or retains all resources of the stack, and deletes its proxy stack. With `retain_all`, cdkd only forgets the
/// stack, so the proxy stack stays too.
async fn destroy(engine: &Engine<'_>, host: &AwsHost<'_>, config: &RunConfig) -> Result<Worked> {
    let task = config.destroy()?;
    let plan = stack_plan::destroy(&host.exports.session.key, &host.record().borrow(), &task.retained())?;
    let has_proxy = host.record().borrow().proxy().has_any() || host.record().borrow().proxy_keeps_id();

    let deleting = Box::pin(engine.destroy(plan.deletes));
    if has_proxy && !task.retain_all {
        Box::pin(host.exports.destroy_with_proxy(deleting)).await
    } else {
        deleting.await
    }
}

/// Deletes the replaced resources, and the resources that the template no longer has. Before the deletes, it publishes
/// the exports in the proxy stack, and withdraws the held exports. A cancelled run fails before any delete.
async fn clean_up_after_deploy(
    engine: &Engine<'_>,
    host: &AwsHost<'_>,
    config: &RunConfig,
    stack: &StackRef,
) -> Result<Worked> {
    let exports = &host.exports;
    let Session { invocation, run, .. } = exports.session;
    let is_clean_up = true;
    let (planned, cancelled_at) = futures::join!(
        Box::pin(publish_proxy_and_return_plan(host, config, stack, is_clean_up)),
        invocation.runs.cancelled_at(run)
    );
    let planned = planned?;
    if cancelled_at.is_some() {
        return Err(cancellation::error());
    }

    let plan = &planned.plan;

    // Held exports had to stay visible until their consumers in this run were deployed. They are withdrawn before
    // their resources are deleted.
    exports.withdraw_held(stack, &plan.coordination.exports_kept_until_clean_up).await?;

    let options = deploy_options(exports.session, config)?;
    let worked = Box::pin(engine.clean_up(&planned.tree()?, plan, &options)).await?;

    if let (Some(proxy), Worked::Done { .. }) = (&plan.proxy, &worked) {
        Box::pin(exports.close_proxy(plan, proxy)).await?;
    }
    Ok(worked)
}

/// Copies the stack's published exports to its proxy stack, if it has one. Returns the stack with its plan.
///
/// An export that moves here from another stack of the run is added only in the clean-up (`is_clean_up`).
async fn publish_proxy_and_return_plan(
    host: &AwsHost<'_>,
    config: &RunConfig,
    stack: &StackRef,
    is_clean_up: bool,
) -> Result<PlannedStack> {
    let mut planned = ensure_stack_id_and_read_plan(host, config, stack).await?;

    // The stack of CloudFormation becomes the proxy stack only at the end of an adoption. The returned plan has no
    // proxy stack either, so the clean-up leaves the CloudFormation stack alone.
    if config.deploy()?.stack(&host.exports.session.key)?.adopted.is_some() {
        planned.plan = planned.plan.without_proxy();
    }

    if let Some(proxy) = &planned.plan.proxy {
        Box::pin(host.exports.publish_proxy(&planned.plan, proxy, is_clean_up)).await?;
    }
    Ok(planned)
}

/// Returns the options with which the engine deploys this stack. They have no `adoption`, which only `apply` adds.
pub(crate) fn deploy_options<'a>(session: &'a Session, config: &'a RunConfig) -> Result<DeployOptions<'a>> {
    let Session { run, key, found_journal, .. } = session;
    let deploy = config.deploy()?;
    let stack_config = deploy.stack(key)?;

    Ok(DeployOptions {
        execution: &run.execution,
        rollback: deploy.options.rollback,
        wait: deploy.options.wait,
        reads_from_run: config.waits_for_other_stacks(key),
        adoption: None,
        macro_check: stack_config.macro_check(),
        rollback_resources: stack_config.rollback_resources.as_ref(),
        run_in_rollback: found_journal.run_in_rollback.as_ref(),
    })
}

/// Returns the stack with its plan. A record without a stack id first gets one.
async fn ensure_stack_id_and_read_plan(
    host: &AwsHost<'_>,
    config: &RunConfig,
    stack: &StackRef,
) -> Result<PlannedStack> {
    let session = host.exports.session;
    let stack_id = ensure_stack_id(host).await;
    session.invocation.runs.documents(&session.run).read_planned_stack(config, stack, &stack_id).await
}

/// Returns the recorded `AWS::StackId`. A record that has none first gets the id of the session, but only in memory.
///
/// `note_deploy` puts the id into a new `deploy` section. If the record is in S3 already and has resources, that
/// section also notes that another tool has deployed the stack.
pub(crate) async fn ensure_stack_id(host: &AwsHost<'_>) -> String {
    let session = host.exports.session;
    let is_stored = host.exports.record_store.lock().await.stored(&StackPath::ROOT).is_some();

    note_deploy(&mut host.record().borrow_mut(), is_stored, &session.stack_id);
    stack_id_of(&host.record().borrow(), &session.stack_id)
}
