//! Takes, removes and breaks the lock of a stack. Start at [`take_lock`], or at [`Session::with_own_lock`] for work that holds the lock
//! during only one invocation.

use std::time::Duration;

use cdkd_core::name::RecordKey;
use cdkd_core::protocol::lock::{Acquire, Broken, ForceUnlock, Taken, Unlock};
use cdkd_core::run::{Run, StackRef};
use cdkd_core::state::lock::LockOwner;
use cdkd_core::state::stack_id::new_stack_id;
use cdkd_core::{Code, Result};

use super::Session;
use crate::store::protocol::{LockAndJournal, drive};
use crate::{Invocation, settings, system};

/// How long a scrub or a drift check waits for a stack that another run works on.
pub const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the owner for a new lock of a run.
pub fn lock_owner(run: &Run) -> Result<LockOwner> {
    let execution = run.execution.clone();
    let operation = run.operation.to_string();
    Ok(LockOwner { execution, operation, nonce: settings::nonce()? })
}

/// Takes the lock of a stack. See [`Acquire`].
pub async fn take_lock(invocation: &Invocation, key: &RecordKey, owner: &LockOwner) -> Result<Taken> {
    drive(&LockAndJournal { invocation, key }, Acquire::new(key.clone(), owner.clone())).await
}

/// Unlocks a stack if this run still holds its lock under this nonce. See [`Unlock`].
pub async fn unlock_stack(
    invocation: &Invocation,
    key: &RecordKey,
    execution: &str,
    nonce: &str,
) -> Result<()> {
    let unlock = Unlock::new(key.clone(), execution.to_owned(), nonce.to_owned());
    drive(&LockAndJournal { invocation, key }, unlock).await
}

/// Breaks the lock of an owner that is surely dead. See [`ForceUnlock`].
pub async fn break_lock(invocation: &Invocation, key: &RecordKey) -> Result<Option<Broken>> {
    let unlock = ForceUnlock::new(key.clone(), settings::nonce()?, invocation.deadline);
    drive(&LockAndJournal { invocation, key }, unlock).await
}

impl Session {
    /// Takes the lock of a stack, does `work`, and unlocks the stack, all in one invocation. A scrub does this, for
    /// example. If an earlier run has left changes in the journal, they are saved in the state record before `work`
    /// begins.
    ///
    /// Fails with `StackLocked` if another run holds the lock, with `EarlierInvocationAlive`, and with the errors of `work`.
    pub async fn with_own_lock<T>(
        invocation: &Invocation,
        run: &Run,
        key: &RecordKey,
        work: impl AsyncFnOnce(&Self) -> Result<T>,
    ) -> Result<T> {
        let taken = take_lock(invocation, key, &lock_owner(run)?).await?;
        let id_if_new = new_stack_id(&invocation.settings.account, key, system::random()?);
        // Taking over only enters the stack, with no work of its own. `work` follows below, as the last step.
        let entered = Self::take_over(invocation, run, key, &taken, &id_if_new, async |_, _| Ok(())).await;
        if let Err(error) = entered {
            unlock_stack(invocation, key, &run.execution, &taken.nonce).await?;
            return Err(error);
        }

        let stack = StackRef { nonce: Some(taken.nonce), ..StackRef::from(key) };
        Self::work_and_close(invocation, run, &stack, async |session| {
            if !session.found_journal.changes.is_empty() {
                session.read_records().await?.save().await?;
            }
            // `work_and_close` keeps the lock after an error. The result is wrapped in `Ok`, so that the stack is
            // unlocked even if `work` fails.
            Ok(work(session).await)
        })
        .await?
    }

    /// Does the same as [`Session::with_own_lock`], but waits up to [`LOCK_TIMEOUT`] for a stack that is locked.
    pub async fn with_own_lock_when_free<T>(
        invocation: &Invocation,
        run: &Run,
        key: &RecordKey,
        work: impl AsyncFn(&Self) -> Result<T>,
    ) -> Result<T> {
        let wait_until = system::now() + LOCK_TIMEOUT;
        loop {
            match Box::pin(Self::with_own_lock(invocation, run, key, &work)).await {
                Err(error) if error.code() == Code::StackLocked && system::now() < wait_until => {
                    system::sleep(settings::jitter(Duration::from_secs(1))).await;
                }
                other => return other,
            }
        }
    }
}
