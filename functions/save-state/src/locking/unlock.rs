//! The action `unlock` forcibly removes the lock of a stack. No run invokes it: it is for a person who is sure that the
//! lock's owner is dead.

use cdkd_aws::Invocation;
use cdkd_aws::store::stack::break_lock;
use cdkd_core::Result;
use cdkd_core::run::StackRef;
use serde::Serialize;

#[derive(Serialize)]
pub(crate) struct Unlocked {
    unlocked: bool,
    /// Who held the lock. It is null if nobody did, or if the lock does not say it.
    holder: Option<String>,
}

pub(crate) async fn unlock(stack: &StackRef, invocation: &Invocation) -> Result<Unlocked> {
    let broken = break_lock(invocation, &stack.key()).await?;
    Ok(Unlocked { unlocked: broken.is_some(), holder: broken.and_then(|broken| broken.owner) })
}
