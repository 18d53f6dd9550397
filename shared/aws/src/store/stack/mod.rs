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
//! An invocation *enters* a stack when it writes its fence, and *leaves* it when it writes its end to the journal. The parts:
//!
//! - `locks.rs` takes and removes the lock, and has `with_own_lock`.
//! - `several_stacks.rs` works on several stacks at the same time.
//! - `leaving.rs` has the ways in which a session ends.

mod leaving;
mod locks;
mod several_stacks;

use std::cell::RefCell;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use cdkd_core::Result;
use cdkd_core::address::StackPath;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::fence::{Entered, Lease};
use cdkd_core::protocol::journal::{Entry, Journal};
use cdkd_core::protocol::lock::Hold;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::steps::begin::note_first_deploy;
use cdkd_core::run::{RunOperation, StackRef};
use cdkd_core::state::Change;
use futures::StreamExt as _;
use futures::future::{self, Either};
use futures::stream::FuturesUnordered;

use crate::store::entering::{self, EnteredStack};
use crate::store::journal::Writer;
use crate::store::protocol::{LockAndJournal, drive};
use crate::tasks::{UNLIMITED, concurrently};
use crate::{Invocation, settings};

pub use cdkd_core::protocol::lock::Taken;
pub(crate) use cdkd_core::run::Run;

pub use crate::store::stack_records::StackRecordStore;
pub use locks::{LOCK_TIMEOUT, break_lock, lock_owner, take_lock, unlock_stack};

/// How much of its time an invocation keeps for its own work when it waits for others.
const TIME_FOR_OWN_WORK: Duration = Duration::from_secs(2);

/// How many stacks are entered or left, or have their locks renewed, at the same time.
const CONCURRENT_STACKS: usize = 16;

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
        let stacks = config.map_or_default(|config| config.stacks());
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
        if records.is_suspicious || may_be_deleted {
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
