//! This module runs the steps of a schedule within one invocation.

use futures::StreamExt as _;
use futures::channel::mpsc;
use futures::future::{self, Either};
use futures::stream::FuturesUnordered;

use super::engine::Engine;
use crate::address::ResourceAddress;
use crate::error::{Error, Result};
use crate::protocol::call::End;
use crate::provider::ProviderKind;
use crate::run::documents::done::Work;
use crate::run::steps::apply::{OtherSteps, error_of_steps, is_raised};
use crate::schedule::{Needs, Schedule};

/// The largest number of steps that run at the same time. Most of its time, a step waits for AWS. Those whose
/// calls wait for their turn keep their order, so one that is more urgent and starts later has to wait for
/// them.
const MOST_STEPS: usize = 100;

/// How a step ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StepEnd {
    /// Some of its calls have not ended. A later invocation continues with the step.
    Unfinished,
    /// It uses an attribute that AWS does not return yet, because the resource is still being created. It
    /// starts again after that.
    TooEarly,
    /// It is an early create that waits for the turn of its stack, or a delete that waits for the next run. So does all that needs it.
    Postponed,
    /// There was nothing to do.
    Unchanged,
    Did(Work),
}

impl StepEnd {
    pub fn end(self) -> End {
        if self == Self::Unfinished { End::Unfinished } else { End::Done }
    }
}

impl From<End> for StepEnd {
    fn from(end: End) -> Self {
        if end == End::Unfinished { Self::Unfinished } else { Self::Unchanged }
    }
}

impl End {
    /// Converts the end of a step's calls to the end of the step.
    pub(super) fn did(self, work: Work) -> StepEnd {
        if self == Self::Unfinished { StepEnd::Unfinished } else { StepEnd::Did(work) }
    }
}

/// What the steps of a schedule have left to do or to report.
#[derive(Default)]
struct StepResults {
    errors: Vec<Error>,
    has_unfinished: bool,
    has_postponed: bool,
}

impl Engine<'_> {
    /// Ends all calls that only wait for signals. Otherwise a rollback would begin only when their time is over.
    pub(super) async fn stop_waiting(&self) {
        for kind in ProviderKind::ALL {
            self.host.provider(kind).stop_waiting().await;
        }
    }

    /// Starts each step as soon as what it needs is done or usable, as many at a time as [`MOST_STEPS`].
    /// Near the time limit no new step starts, and those that run come to their end. `others` says what
    /// happens after a failure.
    pub(super) async fn run<N: Into<Needs>>(
        &self,
        others: OtherSteps,
        steps: impl IntoIterator<Item = (ResourceAddress, N, u64)>,
        work: impl AsyncFn(&ResourceAddress) -> Result<StepEnd>,
    ) -> Result<End> {
        let (sender, mut usable) = mpsc::unbounded();
        self.usable.replace(Some(sender));

        let work = &work;
        let schedule = &self.log.schedule;
        schedule.replace(Schedule::new(steps));

        let failed_earlier = self.log.failed.borrow().len();
        let mut running = FuturesUnordered::new();
        let mut results = StepResults::default();

        loop {
            if self.is_late() {
                schedule.borrow_mut().stop();
            }

            while running.len() < MOST_STEPS {
                let Some(id) = schedule.borrow_mut().start() else { break };
                self.log.start(self, &id);
                running.push(async move {
                    let end = Box::pin(work(&id)).await;
                    (id, end)
                });
            }

            match future::select(running.next(), usable.select_next_some()).await {
                Either::Left((None, _)) => break,
                Either::Left((Some((id, end)), _)) => self.finish_step(&id, end, others, &mut results).await,
                // A resource can become usable before its step ends, and that lets further steps start.
                Either::Right((id, _)) => schedule.borrow_mut().set_usable(&id),
            }
        }

        let is_interrupted = results.has_unfinished || schedule.borrow().has_ready();
        error_of_steps(results.errors, others, is_interrupted)?;
        if is_interrupted {
            // The next invocation tries the failed steps again, so they have not failed yet.
            self.log.failed.borrow_mut().truncate(failed_earlier);
        }

        let only_postponed_are_left = results.has_postponed && !is_interrupted;
        let is_done = schedule.borrow().is_done() || only_postponed_are_left;
        Ok(if is_done { End::Done } else { End::Unfinished })
    }

    /// Logs the end of a step, and tells the schedule whether the steps that need it may start.
    async fn finish_step(
        &self,
        address: &ResourceAddress,
        end: Result<StepEnd>,
        others: OtherSteps,
        results: &mut StepResults,
    ) {
        let schedule = &self.log.schedule;

        let has_no_work_to_show =
            matches!(end, Ok(StepEnd::Unchanged | StepEnd::Unfinished | StepEnd::Postponed));
        if has_no_work_to_show && self.log.has_warning(address) {
            self.log.end(self, address, Some(Work::Note));
        }

        let may_dependents_start = match end {
            Ok(StepEnd::TooEarly) => {
                self.log.put_back(address);
                return;
            }
            Ok(StepEnd::Did(work)) => {
                self.log.end(self, address, Some(work));
                true
            }
            Ok(StepEnd::Unchanged) => {
                self.log.skip(address);
                true
            }
            Ok(StepEnd::Postponed) => {
                self.log.skip(address);
                results.has_postponed = true;
                false
            }
            Ok(StepEnd::Unfinished) => {
                results.has_unfinished = true;
                schedule.borrow_mut().stop();
                false
            }
            Err(error) => {
                self.fail_step(address, &error, others).await;
                results.errors.push(error);
                others == OtherSteps::GoOnRegardless
            }
        };
        schedule.borrow_mut().finish(address, may_dependents_start);

        if !results.errors.is_empty() && self.log.runs_only(&self.dispensable.borrow()) {
            self.interrupt();
        }
    }

    /// Logs a failure. No further step starts if `others` says so, or if the error ends the whole invocation.
    async fn fail_step(&self, address: &ResourceAddress, error: &Error, others: OtherSteps) {
        self.log.end(self, address, None);

        if is_raised(error) {
            self.log.schedule.borrow_mut().stop();
        } else if others == OtherSteps::Stop {
            self.log.schedule.borrow_mut().stop();
            self.stop_waiting().await;
        }
        self.host.log_failure(address, error);
    }
}
