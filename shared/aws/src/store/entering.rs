//! Does the S3 requests with which a Lambda invocation *enters* a stack, before it may work on that stack.
//! [`Session`](super::stack::Session) calls this module, and the state machines [`Enter`] and [`TakeOver`] decide the
//! steps.
//!
//! The invocation checks that its run has the lock. It then writes a *fence*: a journal entry that says until when the
//! invocation may work. It waits for the fences of earlier invocations to end, and reads the state records.
//!
//! The session renews the fence in the background, but only after it has entered the stack. Until then, a slow request
//! to S3 could outlast the fence. So each read and write of the records in this module has a time limit.

use std::cell::Cell;

use cdkd_core::Result;
use cdkd_core::lifecycle::Pending;
use cdkd_core::protocol::fence::{Enter, Entered, Lease, TakeOver};
use cdkd_core::protocol::journal::Entry;
use cdkd_core::protocol::lock::Taken;
use cdkd_core::protocol::step::{Effect, Reply};
use cdkd_core::run::steps::begin::note_first_deploy;
use cdkd_core::state::Change;
use cdkd_core::timestamp::Timestamp;
use tokio::sync::Mutex;

use crate::Invocation;
use crate::store::journal::{await_until, read_journal_with_hint};
use crate::store::protocol::{EffectHandler, LockAndJournal, drive, unknown};
use crate::store::stack_records::StackRecordStore;

/// What an invocation knows after it has entered a stack.
pub(super) struct EnteredStack {
    pub entered: Entered,
    /// The state records, or `None` if their read has failed or was too slow. The session then reads them itself.
    pub records: Option<StackRecordStore>,
}

/// Enters a stack on which the run has worked before. `journal_hint` is the number that the next object of the journal
/// probably has.
pub(super) async fn enter(
    invocation: &Invocation,
    lease: &Lease,
    journal_hint: Option<u64>,
) -> Result<EnteredStack> {
    let effects = EnteringEffects::new(invocation, lease, Mode::Enter, journal_hint);
    let entered = drive(&effects, Enter::new(lease.clone())).await?;
    Ok(EnteredStack { entered, records: effects.into_records() })
}

/// Enters a stack for the first time after the run has `taken` its lock.
///
/// The stack may have had a lock (`taken.was_already_locked`) or a journal already, for example because an earlier run
/// was aborted. An invocation of that run may still be writing the records. So the records are rewritten: they get new
/// `ETag`s, and the late write fails, because it is conditional on the old `ETag`s.
pub(super) async fn take_over(invocation: &Invocation, lease: &Lease, taken: &Taken) -> Result<EnteredStack> {
    let journal_hint = None;
    let effects = EnteringEffects::new(invocation, lease, Mode::TakeOver, journal_hint);
    let entered = drive(&effects, TakeOver::new(lease.clone(), taken.was_already_locked)).await?;
    Ok(EnteredStack { entered, records: effects.into_records() })
}

/// Which machine runs. This decides how the records are read, and how long that may take.
#[derive(Clone, Copy)]
enum Mode {
    /// A slow read of the records is given up when the fence is due for renewal. The session repeats the read later,
    /// while it renews the fence.
    Enter,
    /// The records may be read and written until the fence ends.
    ///
    /// The read fails if somebody has deleted or overwritten a record, for example with an old copy of `state.json`.
    /// Otherwise the rewrite would make that copy look like the version that cdkd wrote last.
    TakeOver,
}

/// Carries out the effects of [`Enter`] and [`TakeOver`].
struct EnteringEffects<'a> {
    invocation: &'a Invocation,
    lease: &'a Lease,
    mode: Mode,
    /// Only the first read of the journal uses this hint.
    journal_hint: Cell<Option<u64>>,
    /// The deadline of the last fence that this invocation has written.
    fence_end: Cell<Timestamp>,
    /// The records, once they have been read, and the `AWS::StackId` of the stack. This is an async mutex and not a
    /// `RefCell`, because `rewrite_records` holds it while it waits for S3.
    records: Mutex<Option<(StackRecordStore, String)>>,
}

impl<'a> EnteringEffects<'a> {
    fn new(invocation: &'a Invocation, lease: &'a Lease, mode: Mode, journal_hint: Option<u64>) -> Self {
        Self {
            invocation,
            lease,
            mode,
            journal_hint: Cell::new(journal_hint),
            fence_end: Cell::default(),
            records: Mutex::default(),
        }
    }

    fn into_records(self) -> Option<StackRecordStore> {
        self.records.into_inner().map(|(records, _)| records)
    }

    /// Awaits a read or write of the records. Fails at the time limit, because another invocation may take over the
    /// stack once the fence has ended.
    async fn within_time_limit<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let fence_end = self.fence_end.get();
        let limit = match self.mode {
            Mode::Enter => self.lease.renewal_due(fence_end).min(fence_end),
            Mode::TakeOver => fence_end,
        };
        await_until(limit, work).await.unwrap_or_else(|| Err(self.lease.lapsed_error()))
    }

    /// Reads the records, and applies the journal's `changes` to them.
    async fn read_records(&self, changes: &[Change]) -> Result<StackRecordStore> {
        let key = &self.lease.key;
        let reading: Pending<'_, Result<StackRecordStore>> = match self.mode {
            Mode::TakeOver => Box::pin(StackRecordStore::open_checked(self.invocation, key, changes)),
            Mode::Enter => StackRecordStore::open(self.invocation, key, changes),
        };
        self.within_time_limit(reading).await
    }

    /// Writes the records again. Their new `ETag`s make any late write of the previous lock holder fail.
    async fn rewrite_records(&self) -> Result<()> {
        let mut records_guard = self.records.lock().await;
        let (records, stack_id) = records_guard.as_mut().ok_or_else(|| unknown(&Effect::RewriteRecords))?;
        // An earlier run may have died before it wrote any record, so that its resources are only in the journal. This
        // write then creates the record. Without a `deploy` section, the record would look like that of another tool.
        note_first_deploy(records, stack_id);
        self.within_time_limit(Box::pin(records.rewrite())).await
    }
}

impl EffectHandler for EnteringEffects<'_> {
    fn carry_out(&self, effect: Effect) -> Pending<'_, Result<Reply>> {
        Box::pin(async move {
            let invocation = self.invocation;
            let key = &self.lease.key;

            // Note when the fence that is about to be written ends. That limits the time for reading and writing the records.
            if let Effect::WriteJournal { entries, .. } = &effect
                && let [Entry::Fence { deadline, .. } | Entry::Renewal { deadline, .. }] = entries.as_slice()
            {
                self.fence_end.set(*deadline);
            }

            match effect {
                Effect::ReadJournal => {
                    let journal = read_journal_with_hint(invocation, key, self.journal_hint.take()).await?;
                    Ok(Reply::Journal(journal))
                }
                Effect::ReadRecords(journal) => {
                    let records = self.read_records(&journal.changes).await?;
                    // If an earlier invocation has written an `AWS::StackId` to the journal, the stack keeps that id.
                    let stack_id = journal.stack_id.unwrap_or_else(|| self.lease.stack_id.clone());
                    *self.records.lock().await = Some((records, stack_id));
                    Ok(Reply::Done)
                }
                Effect::RewriteRecords => {
                    self.rewrite_records().await?;
                    Ok(Reply::Done)
                }
                other => LockAndJournal { invocation, key }.carry_out(other).await,
            }
        })
    }
}
