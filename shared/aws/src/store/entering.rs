//! Carries out the effects with which an invocation enters a stack: those on lock and journal, and those on the records.

use std::cell::Cell;

use cdkd_core::Result;
use cdkd_core::lifecycle::Pending;
use cdkd_core::protocol::fence::{Enter, Entered, Lease, TakeOver};
use cdkd_core::protocol::journal::Entry;
use cdkd_core::protocol::step::{Effect, Reply};
use cdkd_core::run::steps::begin::note_first_deploy;
use cdkd_core::timestamp::Timestamp;
use tokio::sync::Mutex;

use crate::Invocation;
use crate::store::journal::{before, read_journal_with_hint};
use crate::store::protocol::{EffectHandler, LockAndJournal, drive, unknown};
use crate::store::stack_records::StackRecordStore;

/// What an invocation knows after it has entered a stack, and the records if it could read them.
pub(super) type Inside = (Entered, Option<StackRecordStore>);

/// Enters a stack as [`Enter`] does. `hint` is the number that the next object of the journal probably has.
pub(super) async fn enter(invocation: &Invocation, lease: &Lease, hint: Option<u64>) -> Result<Inside> {
    // Nothing renews the fence here. So a slow read of the records is given up early, and repeated later under the lease.
    let effects = Effects::new(invocation, lease, hint, |lease, until| lease.renewal_due(until).min(until));
    let entered = drive(&effects, Enter::new(lease.clone())).await?;
    Ok((entered, effects.into_records()))
}

/// Enters a stack as [`TakeOver`] does. A lost record is refused before it is written, which would make it the latest one.
pub(super) async fn take_over(invocation: &Invocation, lease: &Lease, over: bool) -> Result<Inside> {
    let effects = Effects { checks_records: true, ..Effects::new(invocation, lease, None, |_, until| until) };
    let entered = drive(&effects, TakeOver::new(lease.clone(), over)).await?;
    Ok((entered, effects.into_records()))
}

struct Effects<'a> {
    invocation: &'a Invocation,
    lease: &'a Lease,
    hint: Cell<Option<u64>>,
    checks_records: bool,
    /// When the fence ends, once there is one. It is renewed only after the stack is entered.
    until: Cell<Timestamp>,
    /// Takes the end of the fence, and returns the time at which a read or write of the records is given up.
    limit: fn(&Lease, Timestamp) -> Timestamp,
    /// The records, once they have been read, and the id of the stack.
    records: Mutex<Option<(StackRecordStore, String)>>,
}

impl<'a> Effects<'a> {
    fn new(
        invocation: &'a Invocation,
        lease: &'a Lease,
        hint: Option<u64>,
        limit: fn(&Lease, Timestamp) -> Timestamp,
    ) -> Self {
        Self {
            invocation,
            lease,
            hint: Cell::new(hint),
            checks_records: false,
            until: Cell::default(),
            limit,
            records: Mutex::default(),
        }
    }

    fn into_records(self) -> Option<StackRecordStore> {
        self.records.into_inner().map(|(records, _)| records)
    }

    /// Reads or writes records, unless others may begin to do so in the meantime.
    async fn in_time<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let limit = (self.limit)(self.lease, self.until.get());
        before(limit, work).await.unwrap_or_else(|| Err(self.lease.lapsed()))
    }
}

impl EffectHandler for Effects<'_> {
    fn carry_out(&self, effect: Effect) -> Pending<'_, Result<Reply>> {
        Box::pin(async move {
            let invocation = self.invocation;
            let key = &self.lease.key;
            if let Effect::WriteJournal { entries, .. } = &effect
                && let [Entry::Fence { deadline, .. } | Entry::Renewal { deadline, .. }] = entries.as_slice()
            {
                self.until.set(*deadline);
            }
            match effect {
                Effect::ReadJournal => {
                    read_journal_with_hint(invocation, key, self.hint.take()).await.map(Reply::Journal)
                }
                Effect::ReadRecords(journal) => {
                    let open = if self.checks_records {
                        Box::pin(StackRecordStore::open_checked(invocation, key, &journal.changes))
                    } else {
                        StackRecordStore::open(invocation, key, &journal.changes)
                    };
                    let records = self.in_time(open).await?;
                    let stack_id = journal.stack_id.unwrap_or_else(|| self.lease.stack_id.clone());
                    *self.records.lock().await = Some((records, stack_id));
                    Ok(Reply::Done)
                }
                Effect::Rewrite => {
                    let mut read = self.records.lock().await;
                    let (records, stack_id) = read.as_mut().ok_or_else(|| unknown(&Effect::Rewrite))?;
                    note_first_deploy(records, stack_id);
                    self.in_time(Box::pin(records.rewrite())).await.map(|()| Reply::Done)
                }
                other => LockAndJournal { invocation, key }.carry_out(other).await,
            }
        })
    }
}
