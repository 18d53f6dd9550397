//! Reads and writes the journal of a stack in S3. The journal logs each call to AWS before it is sent, so that the next
//! Lambda invocation can continue if this one dies.
//!
//! It is a sequence of numbered objects, each with one or more entries. A *checkpoint* entry summarizes all earlier
//! ones. A *fence* entry says until when an invocation may work. The lock and the fence together are the invocation's
//! *lease*, which the [`Writer`] renews.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use cdkd_core::lifecycle::Pending;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::fence::{Append, Lease};
use cdkd_core::protocol::journal::{self, Entry, Journal};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Error, Result};
use tokio::sync::{Mutex, MutexGuard};

use crate::store::Object;
use crate::store::protocol::{LockAndJournal, drive};
use crate::tasks::{UNLIMITED, try_concurrently};
use crate::{Invocation, system};

/// If an object of the journal had more entries than this, the next one waits for `BATCH_DELAY`, so that it has many too.
const LARGE_BATCH: usize = 4;
const BATCH_DELAY: Duration = Duration::from_millis(10);

/// Reads the journal of a stack, back to its last checkpoint.
pub async fn read_journal(invocation: &Invocation, key: &RecordKey) -> Result<Journal> {
    read_journal_with_hint(invocation, key, None).await
}

/// Does the same as [`read_journal`], but can save a round trip. `next_number_hint` is the number that the next object
/// probably has ([`StackRef::journal`]), so the probably last object can be read while the journal is being listed.
///
/// [`StackRef::journal`]: cdkd_core::run::StackRef::journal
pub async fn read_journal_with_hint(
    invocation: &Invocation,
    key: &RecordKey,
    next_number_hint: Option<u64>,
) -> Result<Journal> {
    let store = &invocation.aws.store;
    let settings = &invocation.settings;
    let folder = key.journal(&settings.prefix);

    let (listed, probable_last) = futures::join!(
        store.list(&settings.state_bucket, &folder),
        Box::pin(read_probable_last(invocation, &folder, next_number_hint))
    );

    // The keys have numbers with leading zeros, such as `0000000012`, so S3 lists the oldest object first.
    let mut left_to_read = Vec::new();
    for object in listed? {
        if let Some(number) = journal::number(&folder, &object.key) {
            left_to_read.push(ListedObject { number, etag: object.etag });
        }
    }

    // The object that was read ahead counts only if the listing shows it last, with the same `ETag`.
    let mut bodies = Vec::new();
    if let Some((number, object)) = probable_last
        && left_to_read.last() == Some(&ListedObject { number, etag: object.etag })
    {
        left_to_read.pop();
        bodies.push((number, object.body));
    }

    // The journal is read backwards in growing groups until a checkpoint is found. Usually the previous invocation has
    // left one in the last object.
    let mut group_size = 1;
    while !left_to_read.is_empty() && !has_checkpoint(&bodies) {
        let newest_group = left_to_read.split_off(left_to_read.len().saturating_sub(group_size));
        let mut older_bodies = read_bodies(invocation, &folder, &newest_group).await?;
        older_bodies.extend(bodies);
        bodies = older_bodies;
        group_size = 64.min(group_size * 8);
    }
    journal::read(&bodies)
}

/// An object of the journal as a listing shows it.
#[derive(PartialEq)]
struct ListedObject {
    number: u64,
    etag: String,
}

/// The number of an object of the journal, and its content.
type NumberedBody = (u64, Vec<u8>);

/// Reads the object before the hinted one, and returns it with its number. A failure is ignored, because the caller
/// then reads the objects that the listing shows.
async fn read_probable_last(
    invocation: &Invocation,
    folder: &str,
    next_number_hint: Option<u64>,
) -> Option<(u64, Object)> {
    let number = next_number_hint?.checked_sub(1)?;
    let bucket = &invocation.settings.state_bucket;
    let object_key = journal::key(folder, number);
    // Unlike `get`, this does not list the key after a 404. The caller is listing the journal anyway.
    match invocation.aws.store.get_version(bucket, &object_key, None).await {
        Ok(Some(object)) => Some((number, object)),
        Ok(None) | Err(_) => None,
    }
}

/// Reads objects of the journal at the same time. Those that no longer exist are left out.
async fn read_bodies(
    invocation: &Invocation,
    folder: &str,
    objects: &[ListedObject],
) -> Result<Vec<NumberedBody>> {
    let reads = objects.iter().map(|listed| async move {
        let object_key = journal::key(folder, listed.number);
        let object = invocation.aws.store.get(&invocation.settings.state_bucket, &object_key).await?;
        Ok::<_, Error>(object.map(|object| (listed.number, object.body)))
    });
    Ok(try_concurrently(UNLIMITED, reads).await?.into_iter().flatten().collect())
}

fn has_checkpoint(bodies: &[NumberedBody]) -> bool {
    bodies.iter().any(|(_, body)| journal::has_checkpoint(body))
}

/// Writes the journal. Entries that arrive while an object is being written go into the next object together.
pub struct Writer {
    invocation: Invocation,
    lease: Lease,
    /// The number of the next object.
    next: Cell<u64>,
    /// When the fence ends unless it is renewed.
    fence_end: Cell<Timestamp>,
    /// The entries that wait for the next write.
    queue: RefCell<Vec<Entry>>,
    /// The content of the journal, with all entries that were stored or passed to `append_later`.
    content: RefCell<Journal>,
    /// How many entries have been passed to `append` so far. Those of `append_later` are not counted, because nobody
    /// waits for them.
    appended_entry_count: Cell<u64>,
    /// How many of those entries are stored.
    stored_entry_count: Cell<u64>,
    /// Whether the last object had more than `LARGE_BATCH` entries.
    last_batch_was_large: Cell<bool>,
    /// The error after which the writer refuses all entries.
    fatal_error: RefCell<Option<Error>>,
    /// Lets only one object be written at a time.
    write_lock: Mutex<()>,
}

impl Writer {
    /// `content` is the journal with the fence of the invocation, which ends at `fence_end`.
    pub(super) fn new(
        invocation: &Invocation,
        lease: Lease,
        content: Journal,
        next: u64,
        fence_end: Timestamp,
    ) -> Self {
        Self {
            invocation: invocation.clone(),
            lease,
            next: Cell::new(next),
            fence_end: Cell::new(fence_end),
            queue: RefCell::default(),
            content: RefCell::new(content),
            appended_entry_count: Cell::new(0),
            stored_entry_count: Cell::new(0),
            last_batch_was_large: Cell::new(false),
            fatal_error: RefCell::new(None),
            write_lock: Mutex::new(()),
        }
    }

    /// Returns the number of the next object.
    pub(super) fn next_number(&self) -> u64 {
        self.next.get()
    }

    /// Returns the entry that stands for all entries so far.
    pub(super) fn checkpoint(&self) -> Entry {
        self.content.borrow().checkpoint()
    }

    /// Whether the journal has a call to AWS with an intent, but no outcome.
    pub(super) fn has_open_calls(&self) -> bool {
        !self.content.borrow().open.is_empty()
    }

    /// Waits until no object is being written. None is written while the guard exists. A session calls this before it
    /// drops `keep_lease`, so that no renewal is dropped while its request is under way.
    pub(super) async fn block_writes(&self) -> MutexGuard<'_, ()> {
        self.write_lock.lock().await
    }

    /// Stores entries, and returns once they are stored.
    ///
    /// Fails if another invocation has written to the journal: with `EarlierInvocationAlive` if this run
    /// still holds the lock, and otherwise with `LockLostError`. Then no further call may be made. After any
    /// error, the writer refuses all entries.
    pub async fn append(&self, entries: Vec<Entry>) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        self.write_queued(entries).await
    }

    /// Queues entries without writing them. The next `append` or renewal of the fence stores them, and they are lost if
    /// the invocation dies before that.
    pub fn append_later(&self, entries: Vec<Entry>) {
        // The entries are applied at once, so that a checkpoint includes them even before they are stored.
        // `write_batch` applies them again, so that has to be harmless, as it is for the request token of a call.
        for entry in &entries {
            self.content.borrow_mut().apply(entry.clone());
        }
        self.queue.borrow_mut().extend(entries);
    }

    /// Stores entries, and the renewal of the fence if it is due. Unlike `append`, it may get no entries, and then
    /// writes only for a renewal or for the entries of other callers.
    fn write_queued(&self, entries: Vec<Entry>) -> Pending<'_, Result<()>> {
        Box::pin(async move {
            // Queue the entries first. Whoever gets the write lock next writes the whole queue as one object.
            self.appended_entry_count.set(self.appended_entry_count.get() + entries.len() as u64);
            self.queue.borrow_mut().extend(entries);
            // These entries are stored once `stored_entry_count` has reached this number.
            let own_entries_end = self.appended_entry_count.get();

            let _turn = self.write_lock.lock().await;
            if let Some(error) = self.fatal_error.borrow().clone() {
                return Err(error);
            }

            let now = system::now();
            let is_renewal_due = now >= self.lease.renewal_due(self.fence_end.get());
            // The write of another caller may have stored these entries while this one waited for the lock.
            let are_own_entries_stored = self.stored_entry_count.get() >= own_entries_end;
            if are_own_entries_stored && !is_renewal_due {
                return Ok(());
            }
            if self.last_batch_was_large.get() {
                // More entries are on their way. Together they need one request.
                system::sleep(BATCH_DELAY).await;
            }

            let renew_at = if is_renewal_due { Some(now) } else { None };
            self.write_batch(renew_at).await
        })
    }

    /// Writes the whole queue as the next object. With `renew_at`, the object also renews the fence as of that time.
    /// The caller holds the write lock.
    async fn write_batch(&self, renew_at: Option<Timestamp>) -> Result<()> {
        let mut batch = std::mem::take(&mut *self.queue.borrow_mut());
        let batch_end = self.appended_entry_count.get();
        let mut fence_end = self.fence_end.get();
        if let Some(now) = renew_at {
            let (renewal, renewed_fence_end) = self.lease.renew(now);
            batch.insert(0, renewal);
            fence_end = renewed_fence_end;
        }
        self.last_batch_was_large.set(batch.len() > LARGE_BATCH);

        // `Append` is the core's protocol for storing an object under a number, and `drive` makes its requests.
        let append = Append::new(&self.lease, self.next.get(), batch.clone());
        let effects = LockAndJournal { invocation: &self.invocation, key: &self.lease.key };
        if let Err(error) = drive(&effects, append).await {
            *self.fatal_error.borrow_mut() = Some(error.clone());
            return Err(error);
        }

        self.next.set(self.next.get() + 1);
        self.stored_entry_count.set(batch_end);
        self.fence_end.set(fence_end);
        let mut content = self.content.borrow_mut();
        for entry in batch {
            content.apply(entry);
        }
        Ok(())
    }

    /// Renews the fence if that is due.
    pub(super) async fn renew_if_due(&self) -> Result<()> {
        if system::now() < self.lease.renewal_due(self.fence_end.get()) {
            return Ok(());
        }
        self.write_queued(Vec::new()).await
    }

    /// Renews the fence of a session that has waited, without renewals, while other stacks were being entered.
    ///
    /// If the fence has ended during that wait, the lock is checked too. A renewal normally fails if anybody else has
    /// written to the journal. But another run may have locked the stack, finished and removed the journal, and then
    /// the renewal succeeds.
    pub(super) async fn renew_after_idling(&self) -> Result<()> {
        let fence_end = self.fence_end.get();
        self.renew_if_due().await?;
        if system::now() < fence_end {
            return Ok(());
        }
        let effects = LockAndJournal { invocation: &self.invocation, key: &self.lease.key };
        drive(&effects, self.lease.lock_check()).await.map(drop)
    }

    /// Renews the fence whenever that is due. It returns only if a renewal fails or is too late, with the error. The
    /// session runs it alongside its work, and drops it when the work is done.
    pub(super) async fn keep_lease(&self) -> Error {
        loop {
            let now = system::now();
            let fence_end = self.fence_end.get();
            let pause = self.lease.renewal_due(fence_end).since(now);
            if now >= fence_end {
                return self.end_lease();
            }
            if pause > Duration::ZERO {
                system::sleep(pause).await;
                continue;
            }
            match system::timeout(fence_end.since(now), self.renew_if_due()).await {
                Ok(Ok(())) => {}
                Ok(Err(renewal_error)) => return renewal_error,
                Err(_timed_out) => return self.end_lease(),
            }
        }
    }

    /// Awaits the removal of the journal, but gives up when the lease ends, because the journal may then belong to
    /// another run.
    pub(super) async fn before_lease_ends(&self, removal: impl Future<Output = Result<()>>) -> Result<()> {
        await_until(self.fence_end.get(), removal).await.unwrap_or_else(|| Err(self.end_lease()))
    }

    /// Returns the error for a lease that has ended, and refuses all further entries.
    fn end_lease(&self) -> Error {
        let lapsed = self.lease.lapsed_error();
        *self.fatal_error.borrow_mut() = Some(lapsed.clone());
        lapsed
    }
}

/// Awaits `work` until `time`. Returns `None` if it has not finished by then.
pub(super) async fn await_until<T>(time: Timestamp, work: impl Future<Output = T>) -> Option<T> {
    system::timeout(time.since(system::now()), work).await.ok()
}
