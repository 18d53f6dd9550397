//! Lets one Lambda invocation work on a stack, while making sure that no other invocation does.
//!
//! The run holds the stack's lock, but Lambda may still be running an earlier invocation of the same run. So a
//! [`Session`] first checks the lock, writes a *fence* (a journal entry that says until when it may work), and waits
//! until earlier fences have ended. The lock and the fence together are its *lease*. It renews the fence every few
//! seconds. If it cannot, its work is dropped in the middle, as if Lambda had ended the function (requirement L16). At
//! the end, it writes to the journal that it has left.
//!
//! Every write of a state record is conditional on its `ETag`, and every journal object is created with `If-None-Match:
//! *`. An invocation that loses either race stops before its next call (requirements L4, L8, L11).
//!
//! The entry points are `Session::take_over` for the run's first step on a stack, `work_on` for further steps, and
//! `work_and_close` for the last. `with_own_lock` does all of that in one call.
//!
//! An invocation *enters* a stack when it writes its fence, and *leaves* it when it writes its end to the journal.
//! After that, the run still has the lock. Only *closing* removes the journal and the lock. These are the ways to end:
//!
//! | method | used when | effect on the journal |
//! |---|---|---|
//! | `leave_with_checkpoint` | all work is recorded | gets the end and a checkpoint |
//! | `leave_after_failure` | the record may lack changes | gets only the end |
//! | `leave` | as `leave_with_checkpoint` | the same, but falls back to `leave_after_failure` |
//! | `leave_unchanged` | the work of `take_over` has failed | gets only the end, or is removed if it is new |
//! | `close` | the last work has succeeded | is removed, except for open calls |

use std::cell::RefCell;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use cdkd_core::name::RecordKey;
use cdkd_core::protocol::fence::{Close, Entered, JournalRemainder, Lease};
use cdkd_core::protocol::journal::{Entry, Journal};
use cdkd_core::protocol::lock::{Acquire, Broken, ForceUnlock, Hold, Unlock};
use cdkd_core::run::StackRef;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::steps::begin::note_first_deploy;
use cdkd_core::state::Change;
use cdkd_core::state::lock::LockOwner;
use cdkd_core::state::stack_id::new_stack_id;
use cdkd_core::{Code, Error, Result};
use futures::StreamExt as _;
use futures::future::{self, Either};
use futures::stream::FuturesUnordered;

use cdkd_core::address::StackPath;
pub use cdkd_core::protocol::lock::Taken;
pub(crate) use cdkd_core::run::Run;
use cdkd_core::run::RunOperation;

use crate::store::entering::{self, EnteredStack};
use crate::store::journal::Writer;
use crate::store::protocol::{LockAndJournal, drive};
pub use crate::store::stack_records::StackRecordStore;
use crate::tasks::{UNLIMITED, concurrently};
use crate::{Invocation, settings, system};

/// How much of its time an invocation keeps for its own work when it waits for others.
const TIME_FOR_OWN_WORK: Duration = Duration::from_secs(2);

/// How many stacks are entered or left, or have their locks renewed, at the same time.
const CONCURRENT_STACKS: usize = 16;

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

/// The work of one invocation on a stack, under the lock of its run.
pub struct Session {
    pub invocation: Invocation,
    pub key: RecordKey,
    pub run: Run,
    /// The random value that identifies this holding of the lock.
    pub nonce: String,
    /// The journal as this invocation found it on entering. It never changes, and shows what earlier invocations have
    /// left unfinished.
    pub found_journal: Journal,
    /// Appends the entries of this invocation to the journal, and renews its fence.
    pub journal: Rc<Writer>,
    /// The value of `AWS::StackId`.
    pub stack_id: String,
    lease: Lease,
    /// The records that were read while the stack was entered. The first call of `read_records` takes them, which saves a
    /// read. Later calls read from S3.
    records_read_on_entry: RefCell<Option<StackRecordStore>>,
    /// Whether the stack should have a stored record. If it has none, `read_records` then checks whether somebody has deleted
    /// it. `false` does not mean that the stack is new, but only that this step does not know.
    expects_record: bool,
}

impl Session {
    /// Works on a stack under the lock of the run. Afterwards it stores in the journal that this invocation has ended,
    /// whatever the result. Returns the result with the number of the journal's next object ([`StackRef::journal`]).
    ///
    /// Fails with `LockLostError` before any call, with `EarlierInvocationAlive` if an earlier invocation may
    /// work for longer than this one can wait, and with the errors of `work`.
    pub async fn work_on<T>(
        invocation: &Invocation,
        run: &Run,
        stack: &StackRef,
        work: impl AsyncFnOnce(&Self) -> Result<T>,
    ) -> Result<(T, u64)> {
        let (session, work_result) = Self::enter_and_work(invocation, run, stack, work).await?;
        session.leave().await?;
        Ok((work_result, session.journal.next_number()))
    }

    /// Does the last work of the run on a stack, as [`Session::work_on`]. If `work` succeeds, the stack is closed,
    /// which removes the journal and the lock. So `work` must have saved all changes of the journal in the state
    /// record.
    pub async fn work_and_close<T>(
        invocation: &Invocation,
        run: &Run,
        stack: &StackRef,
        work: impl AsyncFnOnce(&Self) -> Result<T>,
    ) -> Result<T> {
        let (session, work_result) = Self::enter_and_work(invocation, run, stack, work).await?;
        session.close().await?;
        Ok(work_result)
    }

    /// Enters the stack, and does the work while the lease is renewed. After a failure, it also leaves the stack.
    async fn enter_and_work<T>(
        invocation: &Invocation,
        run: &Run,
        stack: &StackRef,
        work: impl AsyncFnOnce(&Self) -> Result<T>,
    ) -> Result<(Self, T)> {
        let session = Self::enter(invocation, run, stack).await?;
        // `flatten` treats a lost lease like a failure of the work.
        let work_result =
            while_renewing_leases(std::slice::from_ref(&session), Box::pin(work(&session))).await.flatten();
        if work_result.is_err() {
            session.leave_after_failure().await;
        }
        Ok((session, work_result?))
    }

    /// Works on several stacks at the same time, as [`Session::work_on`].
    ///
    /// Even if `work` fails, each journal gets a *checkpoint*, after which nobody replays its earlier changes. So
    /// before `work` returns, it must save every change that is to be kept in the state records.
    ///
    /// If several stacks fail, a retryable error is returned first, because the whole step is then tried again.
    pub async fn work_on_all<T>(
        invocation: &Invocation,
        run: &Run,
        stacks: &[StackRef],
        work: impl AsyncFnOnce(&[Self]) -> Result<T>,
    ) -> Result<T> {
        let (sessions, entry_errors) = Self::enter_all(invocation, run, stacks).await;
        if let Err(entry_error) = Error::first(entry_errors) {
            // The failure to enter is the error to report, even if leaving fails too.
            let _left = Self::leave_all(&sessions).await;
            return Err(entry_error);
        }

        let work_result = match while_renewing_leases(&sessions, Box::pin(work(&sessions))).await {
            Ok(work_result) => work_result,
            Err(lease_error) => {
                // The work was dropped in the middle, and may not have saved the records. So no checkpoint is written.
                concurrently(UNLIMITED, sessions.iter().map(Session::leave_after_failure)).await;
                return Err(lease_error);
            }
        };

        // The stacks are left even if `work` has failed. Its error comes first.
        let leave_result = Self::leave_all(&sessions).await;
        let output = work_result?;
        leave_result?;
        Ok(output)
    }

    /// Enters several stacks. Returns the sessions of those that were entered, and all errors.
    async fn enter_all(invocation: &Invocation, run: &Run, stacks: &[StackRef]) -> (Vec<Self>, Vec<Error>) {
        let enter = stacks.iter().map(|stack| Self::enter(invocation, run, stack));
        let entered = concurrently(CONCURRENT_STACKS, enter).await;

        let mut sessions = Vec::new();
        let mut errors = Vec::new();
        for result in entered {
            match result {
                Ok(session) => sessions.push(session),
                Err(error) => errors.push(error),
            }
        }

        if errors.is_empty() {
            // While the last stacks were entered, the leases of the first ones may have ended.
            let resumed =
                concurrently(UNLIMITED, sessions.iter().map(|session| session.journal.renew_after_idling()))
                    .await;
            errors.extend(resumed.into_iter().filter_map(Result::err));
        }
        (sessions, errors)
    }

    /// Leaves all stacks, even if that fails for some.
    async fn leave_all(sessions: &[Self]) -> Result<()> {
        let results = concurrently(CONCURRENT_STACKS, sessions.iter().map(Session::leave)).await;
        Error::first(results.into_iter().filter_map(Result::err).collect())
    }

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

    /// Checks that the run holds the lock, renews it, stores a fence, and waits for earlier invocations.
    async fn enter(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<Self> {
        // The stack id is left empty, because the journal has it since the run's first step.
        let stack_id = "";
        let lock_nonce = stack.nonce.clone().unwrap_or_default();
        let lease = new_lease(invocation, run, stack.key(), lock_nonce, stack_id)?;
        let entered_stack = entering::enter(invocation, &lease, stack.journal).await?;
        let has_renewed_lock = entered_stack.entered.has_renewed_lock;
        // A destroy always expects a record. In a deploy, `stack.revision` comes from the record that the stack
        // had when it was locked, and so proves that there was a record. The payload drops `revision` once the stack is
        // planned, so the later steps of a deploy do not know.
        let expects_record = stack.revision.is_some() || run.operation == RunOperation::Destroy;
        let session = Self { expects_record, ..Self::new(invocation, run, lease, entered_stack) };
        if has_renewed_lock {
            session.renew_locks_of_other_stacks().await;
        }
        Ok(session)
    }

    /// Renews the locks of the run's other stacks (requirement L15). For example, `Api` waits while `Database` is
    /// deployed. No invocation works on `Api` in that time, so its lock would expire.
    ///
    /// Errors are ignored. A later step renews the lock, or the step that needs the lock finds that it is lost.
    async fn renew_locks_of_other_stacks(&self) {
        let config = self.invocation.runs.documents(&self.run).read::<RunConfig>().await;
        let stacks = config.map(|config| config.stacks()).unwrap_or_default();
        let renewals = stacks.into_iter().filter(|stack| *stack != self.key).map(|key| async move {
            let effects = LockAndJournal { invocation: &self.invocation, key: &key };
            let _held = drive(&effects, Hold::for_other_stack(key.clone(), self.run.execution.clone())).await;
        });
        concurrently(CONCURRENT_STACKS, renewals).await;
    }

    /// Does the first work on a stack whose lock the run has just taken. See
    /// [`TakeOver`](cdkd_core::protocol::fence::TakeOver). `work` also gets the result of `read_records`. `stack_id` is the
    /// `AWS::StackId` for a stack that has none yet. Returns the same as [`Session::work_on`].
    ///
    /// Fails with the errors of `work`. If this invocation has created the journal, it is then removed again.
    pub async fn take_over<T>(
        invocation: &Invocation,
        run: &Run,
        key: &RecordKey,
        taken: &Taken,
        stack_id: &str,
        work: impl AsyncFnOnce(&Self, StackRecordStore) -> Result<T>,
    ) -> Result<(T, u64)> {
        let lease = new_lease(invocation, run, key.clone(), taken.nonce.clone(), stack_id)?;
        let entered_stack = entering::take_over(invocation, &lease, taken).await?;
        let session = Self::new(invocation, run, lease, entered_stack);
        let records = session.read_records().await?;
        let work_result =
            while_renewing_leases(std::slice::from_ref(&session), Box::pin(work(&session, records))).await?;
        if work_result.is_ok() {
            session.leave_with_checkpoint().await?;
        } else {
            session.leave_unchanged().await?;
        }
        Ok((work_result?, session.journal.next_number()))
    }

    fn new(invocation: &Invocation, run: &Run, lease: Lease, entered_stack: EnteredStack) -> Self {
        let EnteredStack { entered, records } = entered_stack;
        let Entered { found, with_own_fence: journal_with_own_fence, next, until: fence_end, .. } = entered;
        Self {
            invocation: invocation.clone(),
            key: lease.key.clone(),
            run: run.clone(),
            nonce: lease.nonce.clone(),
            stack_id: found.stack_id.clone().unwrap_or_else(|| lease.stack_id.clone()),
            journal: Rc::new(Writer::new(invocation, lease.clone(), journal_with_own_fence, next, fence_end)),
            records_read_on_entry: RefCell::new(records),
            found_journal: found,
            lease,
            expects_record: false,
        }
    }

    /// Returns the records of the stack and its nested stacks, with the changes in `found_journal` applied to them. Changes
    /// that this invocation has appended to the journal since are not applied.
    ///
    /// Fails if somebody has overwritten a record during the run, or has deleted a record that should exist. Otherwise
    /// the next save after such a delete would store only the resources of this run, as if they were the whole stack.
    pub async fn read_records(&self) -> Result<StackRecordStore> {
        self.read_records_unless_lost(self.expects_record).await
    }

    /// Does the same as [`Session::read_records`], but always checks whether a missing record is lost. This is for a step
    /// that does not know whether the stack had a record when the run began.
    pub async fn read_records_checking_absence(&self) -> Result<StackRecordStore> {
        let may_have_had_record = true;
        self.read_records_unless_lost(may_have_had_record).await
    }

    /// Returns the records, and fails if one is *lost*: somebody has deleted or overwritten the version that cdkd wrote
    /// last. That check reads old S3 versions, so it is made only if the records look suspicious.
    async fn read_records_unless_lost(&self, may_have_had_record: bool) -> Result<StackRecordStore> {
        let mut records = match self.records_read_on_entry.take() {
            Some(records) => records,
            None => StackRecordStore::open(&self.invocation, &self.key, &self.found_journal.changes).await?,
        };
        let may_be_deleted = may_have_had_record && records.stored(&StackPath::ROOT).is_none();
        if records.is_doubtful || may_be_deleted {
            Box::pin(self.invocation.state.lost_records().refuse_if_lost(&self.key)).await?;
        }

        // A first deploy may have died before it saved a record, so that its resources are only in the journal. The new
        // record is marked as cdkd's, or else it would count as deployed by another tool.
        note_first_deploy(&mut records, &self.stack_id);
        Ok(records)
    }

    /// Changes resource states, first in the journal and then in memory.
    pub async fn change(&self, records: &mut StackRecordStore, changes: Vec<Change>) -> Result<()> {
        self.journal.append(changes.iter().cloned().map(Entry::Change).collect()).await?;
        for change in &changes {
            change.apply(&mut records.record);
        }
        Ok(())
    }

    /// Returns the journal entry that says that this invocation has ended.
    fn end_entry(&self) -> Entry {
        Entry::End { invocation: self.lease.invocation.clone() }
    }

    /// Stores that this invocation has ended with all of its work recorded. The checkpoint spares the next invocation
    /// from reading the earlier entries.
    async fn leave_with_checkpoint(&self) -> Result<()> {
        self.journal.append(vec![self.end_entry(), self.journal.checkpoint()]).await
    }

    /// Leaves the stack with a checkpoint, or without one if that fails.
    async fn leave(&self) -> Result<()> {
        let leave_result = self.leave_with_checkpoint().await;
        if leave_result.is_err() {
            self.leave_after_failure().await;
        }
        leave_result
    }

    /// Writes the end of a failed invocation, so that the next invocation need not wait until the fence ends. There is
    /// no checkpoint, because the journal may have changes that the record lacks.
    ///
    /// An error is ignored. For example, the write fails if another invocation has taken over the journal, and then
    /// nobody waits for this entry.
    async fn leave_after_failure(&self) {
        let _stored = self.journal.append(vec![self.end_entry()]).await;
    }

    /// Removes the journal and then the lock, after all changes are saved in the state record. See [`Close`].
    ///
    /// The journal may have an open call, such as a create whose response never arrived. That call stays in the
    /// journal, so that the next run can find out what became of it.
    async fn close(&self) -> Result<()> {
        self.journal.renew_if_due().await?;
        let remainder = if self.journal.has_open_calls() {
            JournalRemainder::Open {
                number: self.journal.next_number(),
                entries: vec![self.end_entry(), self.journal.checkpoint()],
            }
        } else {
            JournalRemainder::Nothing
        };
        let effects = LockAndJournal { invocation: &self.invocation, key: &self.key };
        let close = Box::pin(drive(&effects, Close::new(self.lease.clone(), remainder)));
        self.journal.before_lease_ends(close).await
    }

    /// Ends the work of an invocation that has changed nothing. If it has created the journal, the journal is
    /// removed.
    async fn leave_unchanged(&self) -> Result<()> {
        let did_journal_exist = self.found_journal.next_number > 0;
        if did_journal_exist {
            return self.journal.append(vec![self.end_entry()]).await;
        }
        self.journal.renew_if_due().await?;
        let settings = &self.invocation.settings;
        let journal = self.key.journal(&settings.prefix);
        let keep_current = false;
        let purge = self.invocation.aws.store.purge(&settings.state_bucket, &journal, keep_current);
        self.journal.before_lease_ends(purge).await
    }
}

/// Does work that needs the leases of these sessions, and renews them meanwhile. Fails if one cannot be renewed in time. The
/// work is then dropped in the middle, because others may begin to work on the stack.
async fn while_renewing_leases<T>(
    sessions: &[Session],
    work: Pin<Box<impl Future<Output = T>>>,
) -> Result<T> {
    let renewals: FuturesUnordered<_> = sessions.iter().map(|session| session.journal.keep_lease()).collect();
    // The renewals are dropped when the work ends. If a renewal were dropped while its request is under way, S3 might
    // still store it, and the next write would find its journal number taken. So `block_writes` waits until no write is
    // under way. Its guards are not needed, and are dropped at once.
    let work = pin!(async {
        let work_result = work.await;
        concurrently(UNLIMITED, sessions.iter().map(|session| session.journal.block_writes())).await;
        work_result
    });
    // A renewal finishes only with an error, when its lease is lost.
    //
    // `select` polls the renewals first. After a pause of the whole process, they notice that the lease has ended
    // before the work can send another request.
    match future::select(renewals.into_future(), work).await {
        Either::Left(((Some(lease_error), _), _)) => Err(lease_error),
        // There are no sessions, and so nothing to renew.
        Either::Left(((None, _), work)) => Ok(work.await),
        Either::Right((work_result, _)) => Ok(work_result),
    }
}

/// Creates the lease of this invocation. `nonce` is that of the run's lock, which all invocations of the run share. A
/// second, new nonce identifies this invocation in the journal.
fn new_lease(
    invocation: &Invocation,
    run: &Run,
    key: RecordKey,
    nonce: String,
    stack_id: &str,
) -> Result<Lease> {
    Ok(Lease {
        key,
        execution: run.execution.clone(),
        nonce,
        invocation: settings::nonce()?,
        deadline: invocation.deadline,
        wait_until: invocation.deadline - TIME_FOR_OWN_WORK,
        stack_id: stack_id.to_owned(),
    })
}
