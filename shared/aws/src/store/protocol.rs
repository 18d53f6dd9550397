//! Runs the state machines of [`cdkd_core::protocol`], which decide how locks and journals are used.
//!
//! The core does no I/O. A [`Machine`] returns *effects*, such as "read the lock", and gets the replies in its next
//! step. [`drive`] is that loop, and an [`EffectHandler`] turns each effect into requests to AWS.

use cdkd_core::lifecycle::Pending;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::journal;
use cdkd_core::protocol::step::{Effect, FoundLock, Machine, Next, Reply};
use cdkd_core::state::lock::Lock;
use cdkd_core::{Code, Error, Result};

use crate::store::journal::read_journal;
use crate::store::{Condition, Written};
use crate::tasks::concurrently;
use crate::{Invocation, system};

/// How many effects are carried out at the same time.
const CONCURRENT_EFFECTS: usize = 16;

/// Carries out effects. For an effect that it does not know, it returns the error of [`unknown`].
pub trait EffectHandler {
    fn carry_out(&self, effect: Effect) -> Pending<'_, Result<Reply>>;
}

/// Runs a machine to its end, and returns its result.
pub async fn drive<M: Machine>(handler: &dyn EffectHandler, machine: M) -> Result<M::Output> {
    let mut next = machine.step(system::now(), Vec::new());
    loop {
        match next {
            Next::Go(machine, effects) => {
                let replies = carry_out_all(handler, effects).await;
                next = machine.step(system::now(), replies);
            }
            Next::End(output) => return output,
        }
    }
}

/// Carries out effects concurrently, and returns their replies in the same order. An error becomes `Reply::Failed`, so
/// the machine decides what it means.
fn carry_out_all(handler: &dyn EffectHandler, effects: Vec<Effect>) -> Pending<'_, Vec<Reply>> {
    let reply = move |effect| async move { handler.carry_out(effect).await.unwrap_or_else(Reply::Failed) };
    Box::pin(concurrently(CONCURRENT_EFFECTS, effects.into_iter().map(reply)))
}

/// Creates the `InternalError` for an effect that the [`EffectHandler`] does not know.
pub fn unknown(effect: &Effect) -> Error {
    Error::new(
        Code::InternalError,
        format!("a step requested an operation that this function does not support: {}", effect_name(effect)),
    )
}

/// Returns only the name of an effect, because its fields may contain values of properties.
fn effect_name(effect: &Effect) -> String {
    let text = format!("{effect:?}");
    text.split(|letter: char| !letter.is_alphanumeric()).next().unwrap_or_default().to_owned()
}

/// Carries out the effects on the lock and the journal of one stack.
#[derive(Clone, Copy)]
pub(crate) struct LockAndJournal<'a> {
    pub invocation: &'a Invocation,
    pub key: &'a RecordKey,
}

impl EffectHandler for LockAndJournal<'_> {
    fn carry_out(&self, effect: Effect) -> Pending<'_, Result<Reply>> {
        Box::pin(async move {
            let Self { invocation, key } = *self;
            match effect {
                Effect::ReadLock(locked_stack) => self.read_lock(&locked_stack).await,
                Effect::CreateLock(lock) => {
                    self.write(&self.lock_key(), lock.to_bytes(), Condition::Absent).await
                }
                Effect::ReplaceLock { lock, etag } => {
                    self.write(&self.lock_key(), lock.to_bytes(), Condition::Matches(&etag)).await
                }
                Effect::DeleteLock { etag } => self.delete_lock(&etag).await,
                Effect::DeleteOldLockVersions => self.delete_old_lock_versions().await,
                Effect::AskExecution(execution) => {
                    Ok(Reply::Execution(invocation.aws.executions.liveness(&execution).await?))
                }
                Effect::ReadJournal => Ok(Reply::Journal(read_journal(invocation, key).await?)),
                Effect::ListJournal => self.last_journal_number().await,
                Effect::WriteJournal { number, entries } => {
                    self.write(&self.journal_key(number), journal::to_bytes(&entries), Condition::Absent)
                        .await
                }
                Effect::RemoveJournalObject { number } => {
                    self.delete_all_versions(&self.journal_key(number)).await
                }
                Effect::RemoveJournal => self.delete_all_versions(&self.journal_folder()).await,
                Effect::Wait { until } => {
                    system::sleep(until.since(system::now())).await;
                    Ok(Reply::Done)
                }
                other => Err(unknown(&other)),
            }
        })
    }
}

impl LockAndJournal<'_> {
    fn bucket(&self) -> &str {
        &self.invocation.settings.state_bucket
    }

    fn lock_key(&self) -> String {
        self.key.lock(&self.invocation.settings.prefix)
    }

    fn journal_folder(&self) -> String {
        self.key.journal(&self.invocation.settings.prefix)
    }

    fn journal_key(&self, number: u64) -> String {
        journal::key(&self.journal_folder(), number)
    }

    /// Reads the lock of any stack, not only of this one.
    async fn read_lock(&self, stack: &RecordKey) -> Result<Reply> {
        let object_key = stack.lock(&self.invocation.settings.prefix);
        let object = self.invocation.aws.store.get(self.bucket(), &object_key).await?;
        let found =
            object.map(|object| FoundLock { lock: Lock::parse(&object.body, stack), etag: object.etag });
        Ok(Reply::Lock(found))
    }

    async fn delete_lock(&self, etag: &str) -> Result<Reply> {
        let is_deleted =
            self.invocation.aws.store.delete_matching(self.bucket(), &self.lock_key(), etag).await?;
        Ok(if is_deleted { Reply::Written } else { Reply::ConditionFailed })
    }

    async fn delete_old_lock_versions(&self) -> Result<Reply> {
        let keep_current = true;
        self.invocation.aws.store.purge(self.bucket(), &self.lock_key(), keep_current).await?;
        Ok(Reply::Done)
    }

    async fn last_journal_number(&self) -> Result<Reply> {
        let folder = self.journal_folder();
        let listed = self.invocation.aws.store.list(self.bucket(), &folder).await?;
        let numbers = listed.iter().filter_map(|object| journal::number(&folder, &object.key));
        Ok(Reply::LastJournalObject(numbers.max()))
    }

    async fn delete_all_versions(&self, prefix: &str) -> Result<Reply> {
        let keep_current = false;
        self.invocation.aws.store.purge(self.bucket(), prefix, keep_current).await?;
        Ok(Reply::Done)
    }

    async fn write(&self, object_key: &str, body: Vec<u8>, condition: Condition<'_>) -> Result<Reply> {
        match self.invocation.aws.store.put(self.bucket(), object_key, body, condition).await? {
            Written::Yes(_) => Ok(Reply::Written),
            Written::ConditionFailed | Written::Gone => Ok(Reply::ConditionFailed),
        }
    }
}
