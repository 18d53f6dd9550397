//! One invocation's work on a stack, whose record, lock and journal are in S3.
//!
//! A [`Session`] is the time that an invocation spends under the lock of its run. `Session::enter` checks
//! that the run holds the lock, stores a fence, and waits until no earlier invocation can still be at work.
//! While the invocation works, it renews the fence every few seconds. If it cannot, its work is dropped in the
//! middle, as if Lambda had ended the function (rule L16). `Session::leave` stores that the invocation has ended. Every write of a record depends on the `ETag` of
//! the one before, and every object of the journal is created with `If-None-Match: *`. An invocation that
//! loses either race stops before its next call (rules L4, L8, L11).

use std::cell::{Cell, RefCell};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use cdkd_core::lifecycle::Pending;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::fence::{Append, Close, Enter, Entered, JournalRemainder, Lease, TakeOver};
use cdkd_core::protocol::journal::{self, Change, Entry, Journal};
use cdkd_core::protocol::lock::{Acquire, Broken, Hold, Release, Unlock};
use cdkd_core::protocol::step::{Effect, Reply};
use cdkd_core::run::StackRef;
use cdkd_core::run::begin::note_deploy;
use cdkd_core::run::config::RunConfig;
use cdkd_core::run::stack::new_stack_id;
use cdkd_core::state::lock::Holder;
use cdkd_core::{Code, Error, Result};
use futures::StreamExt as _;
use futures::future::{self, Either};
use futures::stream::FuturesUnordered;
use tokio::sync::Mutex;

pub use cdkd_core::protocol::lock::Taken;
pub(crate) use cdkd_core::run::Run;

use crate::edge::Invocation;
use crate::edge::settings;
use crate::store::protocol::{EffectHandler, LockAndJournal, drive};
pub use crate::store::stack_records::StackRecordStore;
use crate::tasks::{UNLIMITED, concurrently, try_concurrently};

/// How much of its time an invocation keeps for its own work when it waits for others, in milliseconds.
const KEPT: i64 = 2000;

/// If an object of the journal had more entries than this, the next one waits for `BATCH_DELAY`, so that it has many too.
const LARGE_BATCH: usize = 4;
const BATCH_DELAY: Duration = Duration::from_millis(10);

/// How many stacks are entered or left, or have their locks renewed, at the same time.
const AT_ONCE: usize = 16;

/// Takes the lock of a stack. See [`Acquire`].
pub async fn take_lock(invocation: &Invocation, key: &RecordKey, holder: &Holder) -> Result<Taken> {
    drive(&LockAndJournal { invocation, key }, Acquire::new(key.clone(), holder.clone())).await
}

/// Releases a lock if this run still holds it under this nonce. See [`Release`].
pub async fn release_lock(
    invocation: &Invocation,
    key: &RecordKey,
    execution: &str,
    nonce: &str,
) -> Result<()> {
    drive(
        &LockAndJournal { invocation, key },
        Release::new(key.clone(), execution.to_owned(), nonce.to_owned()),
    )
    .await
}

/// Breaks the lock of a holder that is surely dead. See [`Unlock`].
pub async fn break_lock(invocation: &Invocation, key: &RecordKey) -> Result<Option<Broken>> {
    let unlock = Unlock::new(key.clone(), settings::nonce()?, invocation.deadline);
    drive(&LockAndJournal { invocation, key }, unlock).await
}

/// The work of one invocation on a stack, under the lock of its run.
pub struct Session {
    pub invocation: Invocation,
    pub key: RecordKey,
    pub run: Run,
    pub nonce: String,
    /// The journal as this invocation found it.
    pub found: Journal,
    pub journal: Rc<Writer>,
    /// The value of `AWS::StackId`.
    pub stack_id: String,
    lease: Lease,
}

/// What happens to the stack after the work of an invocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Then {
    /// Another invocation of the run will work on it.
    Leave,
    /// The run is done with the stack, and everything is on record. Journal and lock are removed.
    Close,
}

impl Session {
    /// Works on a stack under the lock of the run. Afterwards it stores that this invocation has ended,
    /// whatever the result.
    ///
    /// Fails with `LockLostError` before any call, with `EarlierInvocationAlive` if an earlier invocation may
    /// work for longer than this one can wait, and with the errors of `work`.
    pub async fn work_on<T>(
        invocation: &Invocation,
        run: &Run,
        stack: &StackRef,
        then: Then,
        work: impl AsyncFnOnce(&Self) -> Result<T>,
    ) -> Result<T> {
        let session = Self::enter(invocation, run, stack).await?;
        let mut done = under_lease(std::slice::from_ref(&session), Box::pin(work(&session))).await.flatten();
        if done.is_ok() && then == Then::Leave {
            done = session.leave(true).await.and(done);
        }
        if done.is_err() {
            session.give_up().await;
        } else if then == Then::Close {
            session.close().await?;
        }
        done
    }

    /// Works on several stacks at the same time, as [`Session::work_on`]. Even if `work` fails, it has to
    /// leave the records as they should stay.
    ///
    /// If several stacks fail, an error that may pass by itself comes first, because the whole step is then
    /// tried again.
    pub async fn work_on_all<T>(
        invocation: &Invocation,
        run: &Run,
        stacks: &[StackRef],
        work: impl AsyncFnOnce(&[Self]) -> Result<T>,
    ) -> Result<T> {
        let enter = stacks.iter().map(|stack| Self::enter(invocation, run, stack));
        let entered = concurrently(AT_ONCE, enter).await;
        let (mut sessions, mut failed) = (Vec::new(), Vec::new());
        for one in entered {
            match one {
                Ok(session) => sessions.push(session),
                Err(error) => failed.push(error),
            }
        }
        if failed.is_empty() {
            // While the last stacks were entered, the leases of the first ones may have ended.
            let resumed = concurrently(UNLIMITED, sessions.iter().map(Session::resume)).await;
            failed.extend(resumed.into_iter().filter_map(Result::err));
        }
        let done = match Error::first(failed) {
            Ok(()) => match under_lease(&sessions, Box::pin(work(&sessions))).await {
                Ok(done) => done,
                Err(lost) => {
                    // The work was dropped in the middle, so nobody knows whether everything is on record.
                    concurrently(UNLIMITED, sessions.iter().map(Session::give_up)).await;
                    return Err(lost);
                }
            },
            Err(error) => Err(error),
        };
        let leave = sessions.iter().map(|session| async move {
            let left = session.leave(true).await;
            if left.is_err() {
                session.give_up().await;
            }
            left
        });
        let left = concurrently(AT_ONCE, leave).await;
        let done = done?;
        Error::first(left.into_iter().filter_map(Result::err).collect()).map(|()| done)
    }

    /// Takes the lock of a stack, works on its documents, and releases the lock. What an earlier run left in the journal is
    /// put on record first.
    ///
    /// Fails with `StackLocked` if another run holds the lock, with `EarlierInvocationAlive`, and with the errors of `work`.
    pub async fn alone<T>(
        invocation: &Invocation,
        run: &Run,
        key: &RecordKey,
        work: impl AsyncFnOnce(&Self) -> Result<T>,
    ) -> Result<T> {
        let holder = Holder {
            execution: run.execution.clone(),
            operation: run.operation.to_string(),
            nonce: settings::nonce()?,
        };
        let taken = take_lock(invocation, key, &holder).await?;
        let id = new_stack_id(&invocation.settings.account, key, settings::random()?);
        let entered = Self::take_over(invocation, run, (key, &taken), &id, async |_, _| Ok(())).await;
        if let Err(error) = entered {
            release_lock(invocation, key, &run.execution, &taken.nonce).await?;
            return Err(error);
        }
        let stack = StackRef { nonce: Some(taken.nonce), ..StackRef::from(key) };
        Self::work_on(invocation, run, &stack, Then::Close, async |session| {
            if !session.found.changes.is_empty() {
                session.record().await?.save().await?;
            }
            // An error of `work` is no reason to keep the lock.
            Ok(work(session).await)
        })
        .await?
    }

    /// Checks that the run holds the lock, renews it, stores a fence, and waits for earlier invocations.
    async fn enter(invocation: &Invocation, run: &Run, stack: &StackRef) -> Result<Self> {
        let lease = lease(invocation, run, stack.key(), stack.nonce.clone().unwrap_or_default(), "")?;
        let ground = LockAndJournal { invocation, key: &lease.key };
        let entered = drive(&ground, Enter::new(lease.clone())).await?;
        let renewed = entered.renewed;
        let session = Self::new(invocation, run, lease, entered);
        if renewed {
            session.renew_waiting().await;
        }
        Ok(session)
    }

    /// Renews a lease under which nothing was done yet. If it has ended before that, the lock is checked again, because another
    /// run may have come and gone, and has then left no journal that would refuse the renewal.
    async fn resume(&self) -> Result<()> {
        let until = self.journal.until.get();
        self.journal.renew_if_due().await?;
        if settings::now() < until {
            return Ok(());
        }
        drive(&LockAndJournal { invocation: &self.invocation, key: &self.key }, self.lease.hold())
            .await
            .map(drop)
    }

    /// Renews the locks of the run's other stacks, because nobody else does so while they wait for this one
    /// (rule L15). If a lock cannot be renewed now, a later step renews it, or the step that needs it finds
    /// that it is lost.
    async fn renew_waiting(&self) {
        let config = self.invocation.documents(&self.run).read::<RunConfig>().await;
        let stacks = config.map(|config| config.stacks()).unwrap_or_default();
        let renewals = stacks.into_iter().filter(|stack| *stack != self.key).map(|key| async move {
            let ground = LockAndJournal { invocation: &self.invocation, key: &key };
            let _held = drive(&ground, Hold::of_run(key.clone(), self.run.execution.clone())).await;
        });
        concurrently(AT_ONCE, renewals).await;
    }

    /// Does the first work of a run that has just taken the lock. `work` also gets the records as they are at
    /// the beginning. See [`TakeOver`]. `stack_id` is for a stack that has no id yet.
    ///
    /// Fails with the errors of `work`. If this invocation has created the journal, it is then removed again.
    pub async fn take_over<T>(
        invocation: &Invocation,
        run: &Run,
        (key, taken): (&RecordKey, &Taken),
        stack_id: &str,
        work: impl AsyncFnOnce(&Self, StackRecordStore) -> Result<T>,
    ) -> Result<T> {
        let lease = lease(invocation, run, key.clone(), taken.nonce.clone(), stack_id)?;
        let opening = TakeOverEffects {
            ground: LockAndJournal { invocation, key: &lease.key },
            stack_id,
            lease: &lease,
            until: Cell::default(),
            records: Mutex::default(),
        };
        let entered = drive(&opening, TakeOver::new(lease.clone(), taken.over)).await?;
        let (records, _) = opening.records.into_inner().ok_or_else(|| {
            Error::new(Code::InternalError, format!("the record of {} was not read", lease.key))
        })?;
        let session = Self::new(invocation, run, lease, entered);
        let done = under_lease(std::slice::from_ref(&session), Box::pin(work(&session, records))).await?;
        if done.is_ok() {
            session.leave(true).await?;
        } else {
            session.retreat().await?;
        }
        done
    }

    fn new(invocation: &Invocation, run: &Run, lease: Lease, entered: Entered) -> Self {
        let Entered { found, now, next, until, .. } = entered;
        Self {
            invocation: invocation.clone(),
            key: lease.key.clone(),
            run: run.clone(),
            nonce: lease.nonce.clone(),
            stack_id: found.stack_id.clone().unwrap_or_else(|| lease.stack_id.clone()),
            journal: Rc::new(Writer {
                invocation: invocation.clone(),
                lease: lease.clone(),
                next: Cell::new(next),
                until: Cell::new(until),
                queue: RefCell::default(),
                state: RefCell::new(now),
                queued: Cell::new(0),
                written: Cell::new(0),
                last_batch_was_large: Cell::new(false),
                broken: RefCell::new(None),
                gate: Mutex::new(()),
            }),
            found,
            lease,
        }
    }

    /// Reads the records of the stack and its nested stacks, and applies the changes of the journal to them.
    pub async fn record(&self) -> Result<StackRecordStore> {
        StackRecordStore::open(&self.invocation, &self.key, &self.found.changes).await
    }

    /// Changes rows, first in the journal and then in memory.
    pub async fn change(&self, records: &mut StackRecordStore, changes: Vec<Change>) -> Result<()> {
        self.journal.append(changes.iter().cloned().map(Entry::Change).collect()).await?;
        for change in &changes {
            change.apply(&mut records.record);
        }
        Ok(())
    }

    fn end(&self) -> Entry {
        Entry::End { invocation: self.lease.invocation.clone() }
    }

    /// Stores that this invocation has ended. With `saved`, all of its work is on record, and the next
    /// invocation does not have to read what came before.
    async fn leave(&self, saved: bool) -> Result<()> {
        let mut entries = vec![self.end()];
        if saved {
            entries.push(self.journal.state.borrow().checkpoint());
        }
        self.journal.append(entries).await
    }

    /// Stores that a failed invocation has ended. None of its calls is under way, and without this entry the
    /// next invocation would wait until its deadline. If another invocation has taken over the journal, this
    /// write fails, and is not needed.
    async fn give_up(&self) {
        let _stored = self.journal.append(vec![self.end()]).await;
    }

    /// Ends the run's work on the stack, after everything is on record. Removes the journal, except for calls
    /// without an outcome, and then the lock. See [`Close`].
    async fn close(&self) -> Result<()> {
        self.journal.renew_if_due().await?;
        let state = self.journal.state.borrow().clone();
        let left = if state.open.is_empty() {
            JournalRemainder::Nothing
        } else {
            JournalRemainder::Open {
                number: self.journal.next.get(),
                entries: vec![self.end(), state.checkpoint()],
            }
        };
        let ground = LockAndJournal { invocation: &self.invocation, key: &self.key };
        let close = Box::pin(drive(&ground, Close::new(self.lease.clone(), left)));
        self.journal.before_lease_ends(close).await
    }

    /// Ends the work of an invocation that has changed nothing. If it has created the journal, the journal is
    /// removed.
    async fn retreat(&self) -> Result<()> {
        if self.found.next > 0 {
            return self.leave(false).await;
        }
        self.journal.renew_if_due().await?;
        let settings = &self.invocation.settings;
        let journal = self.key.journal(&settings.prefix);
        let purge = self.invocation.aws.store.purge(&settings.state_bucket, &journal, false);
        self.journal.before_lease_ends(purge).await
    }
}

/// Does work that needs the leases of these sessions, and renews them meanwhile. Fails if one cannot be renewed in time. The
/// work is then dropped in the middle, because others may begin to work on the stack.
async fn under_lease<T>(sessions: &[Session], work: Pin<Box<impl Future<Output = T>>>) -> Result<T> {
    let renewals: FuturesUnordered<_> = sessions.iter().map(|session| session.journal.keep_lease()).collect();
    // A renewal that is dropped on its way may still arrive. The next write would then find its number taken.
    let work = pin!(async {
        let done = work.await;
        concurrently(UNLIMITED, sessions.iter().map(|session| session.journal.gate.lock())).await;
        done
    });
    // The renewals come first: after a pause of the whole process, no request may leave under a lease that has ended.
    match future::select(renewals.into_future(), work).await {
        Either::Left(((Some(lost), _), _)) => Err(lost),
        Either::Left(((None, _), work)) => Ok(work.await),
        Either::Right((done, _)) => Ok(done),
    }
}

fn lease(invocation: &Invocation, run: &Run, key: RecordKey, nonce: String, stack_id: &str) -> Result<Lease> {
    Ok(Lease {
        key,
        execution: run.execution.clone(),
        nonce,
        invocation: settings::nonce()?,
        deadline: invocation.deadline,
        wait_until: invocation.deadline - KEPT,
        stack_id: stack_id.to_owned(),
    })
}

/// Carries out the effects of a [`TakeOver`]: those on lock and journal, and those on the records.
struct TakeOverEffects<'a> {
    ground: LockAndJournal<'a>,
    /// The id for a stack that has none yet.
    stack_id: &'a str,
    lease: &'a Lease,
    /// When the fence ends, once there is one. It is renewed only after the take-over.
    until: Cell<i64>,
    /// The records, once they have been read, and the id of the stack.
    records: Mutex<Option<(StackRecordStore, String)>>,
}

impl TakeOverEffects<'_> {
    /// Reads or writes records, unless others may begin to do so in the meantime.
    async fn before_fence_ends<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        before(self.until.get(), work).await.unwrap_or_else(|| Err(self.lease.lapsed()))
    }
}

impl EffectHandler for TakeOverEffects<'_> {
    fn carry_out(&self, effect: Effect) -> Pending<'_, Result<Reply>> {
        Box::pin(async move {
            let LockAndJournal { invocation, key } = self.ground;
            match (effect, &mut *self.records.lock().await) {
                (Effect::ReadRecords(journal), records) => {
                    let stack_id = journal.stack_id.as_deref().unwrap_or(self.stack_id).to_owned();
                    let open = Box::pin(StackRecordStore::open(invocation, key, &journal.changes));
                    *records = Some((self.before_fence_ends(open).await?, stack_id));
                }
                (Effect::Rewrite, Some((records, stack_id))) => {
                    if records.stored("").is_none() && !records.record.is_empty() {
                        // A first deploy died before it saved the record. The rows come from its journal, so no
                        // other tool has deployed the stack.
                        note_deploy(&mut records.record, false, stack_id);
                    }
                    self.before_fence_ends(Box::pin(records.rewrite())).await?;
                }
                (Effect::WriteJournal { number, entries }, _) => {
                    if let [Entry::Fence { deadline, .. } | Entry::Renewal { deadline, .. }] =
                        entries.as_slice()
                    {
                        self.until.set(*deadline);
                    }
                    return self.ground.carry_out(Effect::WriteJournal { number, entries }).await;
                }
                (effect, _) => return self.ground.carry_out(effect).await,
            }
            Ok(Reply::Done)
        })
    }
}

/// Reads the journal of a stack, back to its last checkpoint.
pub async fn read_journal(invocation: &Invocation, key: &RecordKey) -> Result<Journal> {
    let settings = &invocation.settings;
    let folder = key.journal(&settings.prefix);
    let listed = invocation.aws.store.list(&settings.state_bucket, &folder).await?;
    let numbers: Vec<u64> =
        listed.iter().filter_map(|object| journal::number(&folder, &object.key)).collect();
    // The journal is read backwards until there is a checkpoint, in larger and larger groups. Mostly the
    // checkpoint is in the last object, where the invocation before has ended.
    let mut bodies: Vec<(u64, Vec<u8>)> = Vec::new();
    let mut rest = numbers.as_slice();
    let mut many = 1;
    while !rest.is_empty() && !bodies.iter().any(|(_, body)| journal::has_checkpoint(body)) {
        let (before, last) = rest.split_at(rest.len().saturating_sub(many));
        let reads = last.iter().map(|number| {
            let folder = &folder;
            async move {
                let place = journal::key(folder, *number);
                let object = invocation.aws.store.get(&settings.state_bucket, &place).await?;
                Ok::<_, Error>(object.map(|object| (*number, object.body)))
            }
        });
        let read = try_concurrently(UNLIMITED, reads).await?;
        bodies = read.into_iter().flatten().chain(bodies).collect();
        rest = before;
        many = 64.min(many * 8);
    }
    journal::read(&bodies)
}

/// Writes the journal. Entries that arrive while an object is being written go into the next object together.
pub struct Writer {
    invocation: Invocation,
    lease: Lease,
    next: Cell<u64>,
    /// When the fence ends unless it is renewed, in milliseconds since 1970.
    until: Cell<i64>,
    queue: RefCell<Vec<Entry>>,
    /// The content of the journal, with all entries that were stored.
    state: RefCell<Journal>,
    queued: Cell<u64>,
    written: Cell<u64>,
    /// Whether the last object had entries of several calls.
    last_batch_was_large: Cell<bool>,
    broken: RefCell<Option<Error>>,
    gate: Mutex<()>,
}

impl Writer {
    /// Stores entries, and returns once they are stored.
    ///
    /// Fails if another invocation has written to the journal: with `EarlierInvocationAlive` if this run
    /// still holds the lock, and otherwise with `LockLostError`. Then no further call may be made. After any
    /// error, the writer refuses all entries.
    pub async fn append(&self, entries: Vec<Entry>) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        self.store(entries).await
    }

    /// Stores entries together with the next ones. They are lost if the invocation dies before that.
    pub fn append_later(&self, entries: Vec<Entry>) {
        // A checkpoint that is made before then knows them too.
        entries.iter().cloned().for_each(|entry| self.state.borrow_mut().take(entry));
        self.queue.borrow_mut().extend(entries);
    }

    /// Stores entries, and the renewal of the fence if it is due.
    fn store(&self, entries: Vec<Entry>) -> Pending<'_, Result<()>> {
        Box::pin(async move {
            self.queued.set(self.queued.get() + entries.len() as u64);
            self.queue.borrow_mut().extend(entries);
            let ticket = self.queued.get();
            let _turn = self.gate.lock().await;
            if let Some(error) = self.broken.borrow().clone() {
                return Err(error);
            }
            let now = settings::now();
            let mut until = self.until.get();
            let renewal_due = now >= self.lease.renewal_due(until);
            if self.written.get() >= ticket && !renewal_due {
                return Ok(());
            }
            if self.last_batch_was_large.get() {
                // More entries are on their way. Together they need one request.
                tokio::time::sleep(BATCH_DELAY).await;
            }
            let mut batch = std::mem::take(&mut *self.queue.borrow_mut());
            let up_to = self.queued.get();
            if renewal_due {
                let (renewal, renewed) = self.lease.renew(now);
                batch.insert(0, renewal);
                until = renewed;
            }
            self.last_batch_was_large.set(batch.len() > LARGE_BATCH);
            let append = Append::new(&self.lease, self.next.get(), batch.clone());
            let ground = LockAndJournal { invocation: &self.invocation, key: &self.lease.key };
            let Err(error) = drive(&ground, append).await else {
                self.next.set(self.next.get() + 1);
                self.written.set(up_to);
                self.until.set(until);
                let mut state = self.state.borrow_mut();
                for entry in batch {
                    state.take(entry);
                }
                return Ok(());
            };
            *self.broken.borrow_mut() = Some(error.clone());
            Err(error)
        })
    }

    /// Renews the fence if that is due.
    async fn renew_if_due(&self) -> Result<()> {
        if settings::now() < self.lease.renewal_due(self.until.get()) {
            return Ok(());
        }
        self.store(Vec::new()).await
    }

    /// Renews the fence again and again. Returns the error with which the lease ends.
    async fn keep_lease(&self) -> Error {
        loop {
            let (now, until) = (settings::now(), self.until.get());
            let pause = millis(self.lease.renewal_due(until) - now);
            if now >= until {
                return self.lapsed();
            }
            if pause > Duration::ZERO {
                tokio::time::sleep(pause).await;
                continue;
            }
            match tokio::time::timeout(millis(until - now), self.renew_if_due()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return error,
                Err(_) => return self.lapsed(),
            }
        }
    }

    /// Removes the journal. This is given up when the lease ends, because the journal may then be that of others.
    async fn before_lease_ends(&self, removal: impl Future<Output = Result<()>>) -> Result<()> {
        before(self.until.get(), removal).await.unwrap_or_else(|| Err(self.lapsed()))
    }

    fn lapsed(&self) -> Error {
        let lapsed = self.lease.lapsed();
        *self.broken.borrow_mut() = Some(lapsed.clone());
        lapsed
    }
}

/// Returns what the work yields, or `None` if it is not done at that time and was given up.
async fn before<T>(time: i64, work: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(millis(time - settings::now()), work).await.ok()
}

/// Converts milliseconds. A negative number gives no time at all.
fn millis(count: i64) -> Duration {
    Duration::from_millis(u64::try_from(count).unwrap_or(0))
}
