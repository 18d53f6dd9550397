//! Takes the locks of a run's stacks, all or none, and finds out whether the run holds a lock or could take it. Start
//! at `lock_all`.

use std::time::Duration;

use cdkd_aws::store::stack::{Taken, lock_owner, take_lock, unlock_stack};
use cdkd_aws::{Invocation, settings, system};
use cdkd_core::name::RecordKey;
use cdkd_core::run::{Run, RunOperation};
use cdkd_core::state::lock::{self, Decision};
use cdkd_core::{Code, Error, Result};

use super::HeldLocks;
use crate::each;

/// Takes all locks or none.
///
/// The locks are usually free, so all are tried at once. If that fails for any lock, the others are given up again, and
/// the locks are taken one by one in the order of `keys`, which `begin` has sorted. In that order, two runs that need
/// the same stacks cannot block each other, and the refusal names the first locked stack.
pub(super) async fn lock_all(invocation: &Invocation, run: &Run, keys: Vec<RecordKey>) -> Result<HeldLocks> {
    if keys.len() > 1 {
        let attempts = each(&keys, |key| lock_one(invocation, run, key)).await;
        let mut held: HeldLocks = Vec::new();
        for (key, attempt) in keys.iter().zip(attempts) {
            if let Ok(taken) = attempt {
                held.push((key.clone(), taken));
            }
        }
        if held.len() == keys.len() {
            return Ok(held);
        }
        unlock_all(invocation, run, &held).await;
    }

    let mut held = Vec::new();
    for key in keys {
        match lock_one(invocation, run, &key).await {
            Ok(taken) => held.push((key, taken)),
            Err(error) => {
                unlock_all(invocation, run, &held).await;
                return Err(error);
            }
        }
    }
    Ok(held)
}

/// Unlocks the stacks that were locked. If this fails for one, `abort` finds it, because it looks at every
/// lock of the run.
pub(crate) async fn unlock_all(invocation: &Invocation, run: &Run, held: &[(RecordKey, Taken)]) {
    let _unlocked =
        each(held, |(key, taken)| unlock_stack(invocation, key, &run.execution, &taken.nonce)).await;
}

/// Takes the lock of a stack. A scrub or a drift check holds a lock only briefly, so this waits for them as long as the
/// invocation lasts.
async fn lock_one(invocation: &Invocation, run: &Run, key: &RecordKey) -> Result<Taken> {
    let owner = lock_owner(run)?;
    loop {
        let refused = match take_lock(invocation, key, &owner).await {
            Err(error) if error.code() == Code::StackLocked => error,
            other => return other,
        };

        let is_out_of_time = invocation.time_left(Duration::from_secs(10)) == Duration::ZERO;
        if !is_soon_free(&refused) || is_out_of_time {
            return Err(refused);
        }
        system::sleep(settings::jitter(Duration::from_millis(200))).await;
    }
}

/// Whether the run holds the lock of any of these stacks.
pub(crate) async fn holds_any_lock(invocation: &Invocation, run: &Run, stacks: &[RecordKey]) -> Result<bool> {
    let nonces = each(stacks, |key| nonce_of_own_lock(invocation, run, key)).await;
    Ok(nonces.into_iter().collect::<Result<Vec<_>>>()?.iter().any(Option::is_some))
}

/// Returns the nonce (the random id) of the lock if the run holds it.
pub(crate) async fn nonce_of_own_lock(
    invocation: &Invocation,
    run: &Run,
    key: &RecordKey,
) -> Result<Option<String>> {
    let lock = invocation.state.records().read_lock(key).await?;
    let own_lock = lock.filter(|lock| lock.execution() == Some(run.execution.as_str()));
    Ok(own_lock.map(|lock| lock.nonce().unwrap_or_default().to_owned()))
}

/// Returns the error with which the lock of a stack would be refused now, without trying to take it. Returns `None` if
/// the run could take the lock, or if a scrub or a drift check holds it, for which `lock_one` waits.
pub(crate) async fn lock_refusal(
    invocation: &Invocation,
    run: &Run,
    key: &RecordKey,
) -> Result<Option<Error>> {
    let Some(current_lock) = invocation.state.records().read_lock(key).await? else { return Ok(None) };
    let holder_liveness = match current_lock.execution() {
        Some(execution) => Some((execution, invocation.aws.executions.liveness(execution).await?)),
        None => None,
    };

    let owner = lock_owner(run)?;
    match lock::decide(Some(&current_lock), &owner, key, system::now(), holder_liveness) {
        Decision::Refuse(error) if !is_soon_free(&error) => Ok(Some(error)),
        _ => Ok(None),
    }
}

/// Returns the refusal for the first of these stacks whose lock the run could not take now.
pub(super) async fn first_lock_refusal(
    invocation: &Invocation,
    run: &Run,
    stacks: &[RecordKey],
) -> Result<Option<Error>> {
    let refusals = Error::collect(each(stacks, |key| lock_refusal(invocation, run, key)).await)?;
    Ok(refusals.into_iter().flatten().next())
}

/// Whether a scrub or a drift check holds the lock that was refused. Both hold a lock only briefly.
fn is_soon_free(refused: &Error) -> bool {
    [RunOperation::Scrub, RunOperation::Drift]
        .iter()
        .any(|operation| refused.details()["operation"] == operation.name())
}
