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
use crate::{Invocation, settings, system};

/// How many effects are carried out at the same time.
const CONCURRENT_EFFECTS: usize = 16;

/// Carries out effects. For an effect that it does not know, it returns the error of [`unknown`].
pub trait EffectHandler {
    fn carry_out(&self, effect: Effect) -> Pending<'_, Result<Reply>>;
}

/// Runs a machine to its end, and returns its result.
pub async fn drive<M: Machine>(handler: &dyn EffectHandler, machine: M) -> Result<M::Output> {
    let mut next = machine.step(settings::now(), Vec::new());
    loop {
        match next {
            Next::Go(machine, effects) => {
                let replies = carry_out_all(handler, effects).await;
                next = machine.step(settings::now(), replies);
            }
            Next::End(output) => return output,
        }
    }
}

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
            let store = &invocation.aws.store;
            let settings = &invocation.settings;
            let bucket = &settings.state_bucket;
            let lock_key_of = |key: &RecordKey| key.lock(&settings.prefix);
            let journal_folder = key.journal(&settings.prefix);

            Ok(match effect {
                Effect::ReadLock(locked_stack) => {
                    Reply::Lock(store.get(bucket, &lock_key_of(&locked_stack)).await?.map(|object| {
                        FoundLock { lock: Lock::parse(&object.body, &locked_stack), etag: object.etag }
                    }))
                }
                Effect::CreateLock(new_lock) => written_reply(
                    store.put(bucket, &lock_key_of(key), new_lock.to_bytes(), Condition::Absent).await?,
                ),
                Effect::ReplaceLock { lock: new_lock, etag } => written_reply(
                    store
                        .put(bucket, &lock_key_of(key), new_lock.to_bytes(), Condition::Matches(&etag))
                        .await?,
                ),
                Effect::DeleteLock { etag } => {
                    let deleted = store.delete_matching(bucket, &lock_key_of(key), &etag).await?;

                    // `Some` reports success. A delete has no `ETag` to go with it.
                    Reply::Written(deleted.then(String::new))
                }
                // Deletes the old S3 versions of the lock.
                Effect::ForgetLocks => {
                    let keep_current = true;
                    store.purge(bucket, &lock_key_of(key), keep_current).await?;
                    Reply::Done
                }
                Effect::AskExecution(execution) => {
                    Reply::Execution(invocation.aws.executions.liveness(&execution).await?)
                }
                Effect::ReadJournal => Reply::Journal(read_journal(invocation, key).await?),
                Effect::ListJournal => {
                    let listed = store.list(bucket, &journal_folder).await?;
                    Reply::Last(
                        listed
                            .iter()
                            .filter_map(|object| journal::number(&journal_folder, &object.key))
                            .max(),
                    )
                }
                Effect::WriteJournal { number, entries } => {
                    let object_key = journal::key(&journal_folder, number);
                    written_reply(
                        store
                            .put(bucket, &object_key, journal::to_bytes(&entries), Condition::Absent)
                            .await?,
                    )
                }
                Effect::RemoveEntry { number } => {
                    // Here and below, `false` is `keep_current`: the current version is deleted too.
                    store.purge(bucket, &journal::key(&journal_folder, number), false).await?;
                    Reply::Done
                }
                Effect::RemoveJournal => {
                    store.purge(bucket, &journal_folder, false).await?;
                    Reply::Done
                }
                Effect::Wait { until } => {
                    system::sleep(until.since(settings::now())).await;
                    Reply::Done
                }
                other => return Err(unknown(&other)),
            })
        })
    }
}

fn written_reply(written: Written) -> Reply {
    Reply::Written(match written {
        Written::Yes(etag) => Some(etag),
        Written::Lost | Written::Gone => None,
    })
}
