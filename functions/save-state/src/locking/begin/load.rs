//! Takes the locks of a run's stacks, and then writes the fence and reads the record of each. Start at
//! `lock_and_load_all`.

use std::collections::BTreeMap;

use cdkd_aws::store::stack::{Session, Taken};
use cdkd_aws::{Invocation, system};
use cdkd_core::input::options::LockTimeout;
use cdkd_core::lifecycle::needs_recovery;
use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::begun::Begun;
use cdkd_core::run::documents::config::StackConfig;
use cdkd_core::run::steps::begin::prepare_record;
use cdkd_core::run::{Run, RunOperation, StackRef};
use cdkd_core::state::stack_id::new_stack_id;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Result};

use super::LockedStack;
use crate::each;
use crate::locking::line::{Attempt, Line, unlock_all};

/// Locks all stacks if it is the run's turn, and then reads their records. Only a deploy has `configs`.
///
/// A failure unlocks the stacks. The exception is `EarlierInvocationAlive`: an earlier invocation may still work on a
/// stack, so the locks stay for a retry of `begin`.
pub(super) async fn lock_and_load_all(
    invocation: &Invocation,
    run: &Run,
    mut keys: Vec<RecordKey>,
    configs: &BTreeMap<RecordKey, &StackConfig>,
    timeout: LockTimeout,
    line: &Line,
) -> Result<Attempt<Vec<LockedStack>>> {
    // All runs take their locks in the same order, so that two cannot block each other.
    keys.sort();
    keys.dedup();
    let taken_locks = match line.take_turn(invocation, run, keys, timeout).await? {
        Attempt::Locked(taken_locks) => taken_locks,
        Attempt::Waits { seconds } => return Ok(Attempt::Waits { seconds }),
        Attempt::SelectsAgain => return Ok(Attempt::SelectsAgain),
    };

    // Each load runs to its end, even if another load fails. A load that stopped halfway would leave its fence in the
    // journal, and the next invocation would have to wait until that fence expires.
    let begun_at = system::now();
    let loads = each(&taken_locks, |(key, taken)| {
        load_stack(invocation, run, key, taken, begun_at, configs.get(key).copied())
    })
    .await;

    let mut locked = Vec::new();
    let mut earlier_invocation_error = None;
    let mut first_other_error = None;
    for loaded in loads {
        match loaded {
            Ok(stack) => locked.push(stack),
            Err(error) if error.code() == Code::EarlierInvocationAlive => {
                earlier_invocation_error = earlier_invocation_error.or(Some(error));
            }
            Err(error) => first_other_error = first_other_error.or(Some(error)),
        }
    }

    if let Some(error) = first_other_error {
        // The run gives up all locks. `load_stack` has written the changes in the journals of the loaded stacks to
        // their records, so these journals are removed. A journal stays if its stack still needs recovery.
        let with_obsolete_journal: Vec<&LockedStack> =
            locked.iter().filter(|loaded| !loaded.recover).collect();
        let _cleared =
            each(&with_obsolete_journal, |loaded| remove_journal(invocation, loaded.stack.key())).await;
        unlock_all(invocation, run, &taken_locks).await;
        return Err(error);
    }

    if let Some(error) = earlier_invocation_error {
        // The locks stay. A retry of this `begin` finds them again.
        return Err(error);
    }

    line.leave(invocation).await?;
    Ok(Attempt::Locked(locked))
}

/// Removes a journal that nobody needs any more.
async fn remove_journal(invocation: &Invocation, key: RecordKey) -> Result<()> {
    let settings = &invocation.settings;
    let keep_current = false;
    invocation.aws.store.purge(&settings.state_bucket, &key.journal(&settings.prefix), keep_current).await
}

/// Stores a fence, reads the record under the lock (requirement L7), and applies the changes in the journal of an
/// earlier run.
///
/// `taken` is the lock that the run has just taken. `config` is `None` in a destroy. This also writes `Begun`, the
/// document in which later steps find the stack's state at the time `begun_at`.
async fn load_stack(
    invocation: &Invocation,
    run: &Run,
    key: &RecordKey,
    taken: &Taken,
    begun_at: Timestamp,
    config: Option<&StackConfig>,
) -> Result<LockedStack> {
    // The id is used only if the stack has none yet.
    let id_if_new = match config.and_then(|config| config.adopted.as_ref()) {
        Some(adopted) => adopted.stack_id.clone(),
        None => new_stack_id(&invocation.settings.account, key, system::random()?),
    };
    let (locked, journal) =
        Session::take_over(invocation, run, key, taken, &id_if_new, async |session, mut records| {
            if let Some(changes) = prepare_record(&mut records.record, config) {
                // The journal of an earlier run may have changes of the same resources, which these have to follow.
                session.change(&mut records, changes).await?;
                records.save().await?;
            }

            // `session.found_journal` is the journal as this invocation found it, and `open` are its open calls.
            let recover = !session.found_journal.open.is_empty() || needs_recovery(&records.record);

            // A temporary stack has an *expiry*: the time after which it is destroyed. A deploy may extend the expiry,
            // which happens below, before anything else changes. `Begun` keeps the earlier expiry for a rollback. Both
            // values are `None` if the expiry is not extended.
            let new_expiry = config.and_then(|config| config.extended_expiry(&records.record));
            let earlier_expiry = match new_expiry {
                // The record already has the new expiry, so this may be a retry. The earlier expiry is then only in the
                // `Begun` that the first try has written.
                Some(_) if new_expiry == records.record.expiry() => {
                    let earlier_try = invocation.runs.documents(run).read_own_for_stack::<Begun>(key).await?;
                    earlier_try.and_then(|begun| begun.earlier_expiry)
                }
                Some(_) => records.record.expiry(),
                None => None,
            };

            let begun = Begun {
                recovers: recover,
                has_failed_deploy: records.has_failed_deploy,
                at: begun_at,
                earlier_expiry,
                ..Begun::new(&run.execution, &records, &session.stack_id)
            };

            // With this digest, later steps of a deploy can fetch the revision while they are still reading the record.
            let revision = if run.operation == RunOperation::Deploy { records.revision() } else { None };
            let stack = StackRef { nonce: Some(session.nonce.clone()), revision, ..StackRef::from(key) };
            let stack = invocation.runs.documents(run).write_of(&stack, &begun).await?;

            // Extend the expiry now: the stack is evidently still in use, even if the deploy fails before it reaches
            // this stack.
            if let Some(expires_at) = new_expiry {
                records.record.set_expiry(expires_at);
                records.save().await?;
            }
            Ok(LockedStack { stack, recover, record: records.into_record() })
        })
        .await?;
    Ok(LockedStack { stack: locked.stack.with_journal(journal), ..locked })
}
