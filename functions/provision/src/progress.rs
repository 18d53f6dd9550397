//! Writes a stack's `progress.json` to the runs bucket while `provision` works. The document lists the running and
//! finished steps (resource operations), so that the client can show live progress. A failed write never fails the
//! deploy.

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

/// The minimum time between two writes. A shorter invocation writes nothing, unless its stack has to wait for others
/// next.
const WRITE_INTERVAL: Duration = Duration::from_secs(2);

/// Writes the progress of one invocation. [`Self::report_during_work`] wraps the work, and
/// [`Self::report_during_save`] the final save.
pub(crate) struct Reporter<'r> {
    session: &'r Session,
    log: &'r StepLog,
    /// Whether this invocation has written the document at least once.
    has_written: Cell<bool>,
    /// The previous invocation's document, if its steps are to stay listed. It is read at the first write.
    previous_progress: OnceCell<Option<Progress>>,
}

impl<'r> Reporter<'r> {
    /// With `keeps_previous_steps`, the previous invocation's steps stay listed, because it ended so recently that users may not
    /// have seen them.
    pub fn new(session: &'r Session, log: &'r StepLog, keeps_previous_steps: bool) -> Self {
        // A cell that already has `None` keeps `write` from reading the previous document.
        let previous_progress = if keeps_previous_steps { OnceCell::new() } else { OnceCell::from(None) };
        Self { session, log, has_written: Cell::new(false), previous_progress }
    }

    /// Runs `work`, and meanwhile writes its progress. The work never waits for a write.
    pub async fn report_during_work<T>(&self, work: impl Future<Output = T>) -> T {
        match future::select(pin!(work), pin!(self.keep_writing())).await {
            Either::Left((work_result, _)) => work_result,
            Either::Right((never, _)) => match never {},
        }
    }

    /// Writes the progress whenever it has changed, until the future is dropped.
    async fn keep_writing(&self) -> Infallible {
        let mut last_seen = self.current_progress();
        loop {
            system::sleep(WRITE_INTERVAL).await;
            let current = self.current_progress();
            // Unchanged progress is still written once if a step is running, because that step may have begun before
            // the first poll.
            let has_unreported_step = !self.has_written.get() && !current.running.is_empty();
            if current != last_seen || has_unreported_step {
                self.write(current.clone()).await;
                last_seen = current;
            }
        }
    }

    /// Runs `save`, and meanwhile writes the final progress. The write is awaited only if the stack
    /// `waits_for_other_stacks` next, because then nothing else reports its steps for a while.
    pub async fn report_during_save<T>(
        &self,
        waits_for_other_stacks: bool,
        save: impl Future<Output = T>,
    ) -> T {
        // A short invocation has written nothing, so there is no document of it to bring up to date.
        if !waits_for_other_stacks && !self.has_written.get() {
            return save.await;
        }
        // The progress is taken first, because the save takes the finished steps out of the log.
        let final_progress = self.current_progress();
        match future::select(pin!(save), pin!(self.write(final_progress))).await {
            Either::Left((save_result, unfinished_write)) => {
                if waits_for_other_stacks {
                    unfinished_write.await;
                }
                save_result
            }
            Either::Right(((), unfinished_save)) => unfinished_save.await,
        }
    }

    fn current_progress(&self) -> Progress {
        self.log.progress(&self.session.run.execution)
    }

    async fn write(&self, mut progress: Progress) {
        let Session { invocation, run, key, .. } = self.session;
        let documents = invocation.runs.documents(run);
        self.has_written.set(true);
        let reading_previous = self
            .previous_progress
            .get_or_init(|| async { documents.read_own_for_stack(key).await.ok().flatten() });
        if let Some(previous_progress) = reading_previous.await {
            progress.keep_steps_of(previous_progress);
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
