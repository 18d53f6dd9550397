//! Writes `progress.json` while the steps of an invocation run.

use std::cell::Cell;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use cdkd_aws::store::stack::Session;
use cdkd_aws::system;
use cdkd_core::lifecycle::StepLog;
use cdkd_core::run::StackRef;
use cdkd_core::run::documents::progress::Progress;
use futures::future::{self, Either};
use tokio::sync::OnceCell;

/// How often the document is written at most. An invocation that takes no longer does not write it, unless its stack waits next.
const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct Reporter<'r> {
    session: &'r Session,
    log: &'r StepLog,
    is_written: Cell<bool>,
    /// The document of the invocation before, if its steps stay listed.
    earlier: OnceCell<Option<Progress>>,
}

impl<'r> Reporter<'r> {
    /// `continues` says whether the invocation follows another so closely that people may not have seen the steps of that one.
    pub fn new(session: &'r Session, log: &'r StepLog, continues: bool) -> Self {
        let earlier = if continues { OnceCell::new() } else { OnceCell::from(None) };
        Self { session, log, is_written: Cell::new(false), earlier }
    }

    /// Does the work, and writes meanwhile how far its steps are. The work never waits for that.
    pub async fn follow<T>(&self, work: impl Future<Output = T>) -> T {
        match future::select(pin!(work), pin!(self.keep_writing())).await {
            Either::Left((done, _)) => done,
            Either::Right((never, _)) => match never {},
        }
    }

    async fn keep_writing(&self) -> Infallible {
        let mut last = self.now();
        loop {
            system::sleep(INTERVAL).await;
            let now = self.now();
            // A step may have begun before the first poll, and still be the only one.
            let is_known = now == last && (self.is_written.get() || now.running.is_empty());
            if !is_known {
                self.write(now.clone()).await;
                last = now;
            }
        }
    }

    /// Says that the steps have ended, while the records are saved. If the stack `waits_next` for others, nothing else tells people
    /// for a while what it has done, so that write is awaited.
    pub async fn end<T>(&self, waits_next: bool, save: impl Future<Output = T>) -> T {
        if !waits_next && !self.is_written.get() {
            return save.await;
        }
        // The save takes the finished steps out of the log.
        let last = self.now();
        match future::select(pin!(save), pin!(self.write(last))).await {
            Either::Left((saved, write)) => {
                if waits_next {
                    write.await;
                }
                saved
            }
            Either::Right(((), save)) => save.await,
        }
    }

    fn now(&self) -> Progress {
        self.log.progress(&self.session.run.execution)
    }

    async fn write(&self, mut progress: Progress) {
        let Session { invocation, run, key, .. } = self.session;
        let documents = invocation.runs.documents(run);
        self.is_written.set(true);
        let earlier = self.earlier.get_or_init(|| async { documents.own_of(key).await.ok().flatten() });
        if let Some(earlier) = earlier.await {
            progress.keep_steps_of(earlier);
        }
        if let Err(error) = documents.write_of(&StackRef::from(key), &progress).await {
            tracing::warn!(
                error = error.message(),
                "the progress of the stack could not be saved, so its display may lag; the \
                deploy is not affected"
            );
        }
    }
}
