//! Runs steps concurrently, in the order of their dependencies, until all have ended or the invocation runs out of
//! time.
//!
//! Apply, clean-up, rollback and recovery all use [`Engine::run_steps`]. Each passes its steps and a function that carries
//! out one step.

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
use crate::run::steps::apply::{OtherSteps, ends_invocation, error_of_steps};
use crate::schedule::{Needs, Schedule};

/// The largest number of steps that run at the same time. A step mostly waits for AWS. The limit matters because
/// rate-limited calls are served in order, so an urgent step that starts late has to wait for all earlier ones.
const MAX_CONCURRENT_STEPS: usize = 100;

/// How a step ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StepEnd {
    /// Some of its calls have not ended. A later invocation continues with the step.
    Unfinished,
    /// The step needs an attribute of a resource that is still being created. It starts again when that create has
    /// ended.
    TooEarly,
    /// The step is an early create that waits for its stack's dependencies, or a delete that waits for the next run.
    /// The steps that need it wait too.
    Postponed,
    /// There was nothing to do.
    Unchanged,
    /// The step has done this work.
    Did(Work),
}

impl StepEnd {
    /// Returns `End::Unfinished` only for `Unfinished`. `TooEarly` and `Postponed` count as `End::Done`, although their
    /// work has not been done, so a caller that can get them has to test for them first.
    pub fn end(self) -> End {
        if self == Self::Unfinished { End::Unfinished } else { End::Done }
    }
}

/// Converts the end of a step that has no work to report, so `End::Done` becomes `Unchanged`. A step that has work to
/// report uses `End::did` instead.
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
    /// Ends all calls that only wait for signals, such as wait conditions. Otherwise a rollback would begin only after their timeouts.
    pub(super) async fn stop_waiting(&self) {
        for kind in ProviderKind::ALL {
            self.host.provider(kind).stop_waiting().await;
        }
    }

    /// Runs `carry_out_step` for each step as soon as its dependencies are done or usable, at most [`MAX_CONCURRENT_STEPS`] at a time.
    /// Each of the `steps` is an id, its dependencies and its weight in the schedule. Near the time limit, no new step
    /// starts. `after_failure` says what the other steps do if one fails. A resource is *usable* if others can use it although AWS
    /// still works on it. Its step reports that through the channel `self.usable_resource_sender`.
    pub(super) async fn run_steps<N: Into<Needs>>(
        &self,
        after_failure: OtherSteps,
        steps: impl IntoIterator<Item = (ResourceAddress, N, u64)>,
        carry_out_step: impl AsyncFn(&ResourceAddress) -> Result<StepEnd>,
    ) -> Result<End> {
        let (usable_sender, mut usable_receiver) = mpsc::unbounded();
        self.usable_resource_sender.replace(Some(usable_sender));

        let carry_out_step = &carry_out_step;
        let schedule = &self.log.schedule;
        schedule.replace(Schedule::new(steps));

        // The log may list failures of an earlier phase of this invocation.
        let earlier_failure_count = self.log.failed.borrow().len();
        let mut running = FuturesUnordered::new();
        let mut results = StepResults::default();

        loop {
            if self.is_out_of_time() {
                schedule.borrow_mut().stop();
            }

            while running.len() < MAX_CONCURRENT_STEPS {
                let Some(id) = schedule.borrow_mut().start() else { break };
                self.log.start(self, &id);
                running.push(async move {
                    let end = Box::pin(carry_out_step(&id)).await;
                    (id, end)
                });
            }

            match future::select(running.next(), usable_receiver.select_next_some()).await {
                // No step is running, and none could be started.
                Either::Left((None, _)) => break,
                Either::Left((Some((id, end)), _)) => {
                    self.finish_step(&id, end, after_failure, &mut results).await;
                }
                // A resource can become usable before its step ends, and that lets further steps start.
                Either::Right((id, _)) => schedule.borrow_mut().set_usable(&id),
            }
        }

        // The steps were interrupted if one is unfinished, or if one was ready but has not been started.
        let is_interrupted = results.has_unfinished || schedule.borrow().has_ready();
        // This returns `Ok` despite failures if the other steps go on and were interrupted, unless an error ends the
        // whole invocation.
        error_of_steps(results.errors, after_failure, is_interrupted)?;
        if is_interrupted {
            // The next invocation tries the failed steps again, so the log does not report them as failed yet.
            self.log.failed.borrow_mut().truncate(earlier_failure_count);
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
        after_failure: OtherSteps,
        results: &mut StepResults,
    ) {
        let schedule = &self.log.schedule;

        let has_no_work_to_show =
            matches!(end, Ok(StepEnd::Unchanged | StepEnd::Unfinished | StepEnd::Postponed));
        // A warning reaches the user only in the log entry of its step, so a step without work gets an entry for it.
        if has_no_work_to_show && self.log.has_warning(address) {
            self.log.end(self, address, Some(Work::Note));
        }

        let may_dependents_start = match end {
            Ok(StepEnd::TooEarly) => {
                // The step goes back into the schedule, so it must not be marked as finished below.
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
                self.fail_step(address, &error, after_failure).await;
                results.errors.push(error);
                after_failure == OtherSteps::GoOnRegardless
            }
        };
        schedule.borrow_mut().finish(address, may_dependents_start);

        // The `unawaited_after_failure` steps are slow creates, for which a rollback need not wait. If a step has failed and only
        // those still run, `interrupt` ends the wait for them, and their calls stay open.
        if !results.errors.is_empty() && self.log.runs_only(&self.unawaited_after_failure.borrow()) {
            self.interrupt();
        }
    }

    /// Logs a failure. No further step starts if `after_failure` says so, or if the error ends the whole invocation.
    async fn fail_step(&self, address: &ResourceAddress, error: &Error, after_failure: OtherSteps) {
        self.log.end(self, address, None);

        if ends_invocation(error) {
            self.log.schedule.borrow_mut().stop();
        } else if after_failure == OtherSteps::Stop {
            self.log.schedule.borrow_mut().stop();
            self.stop_waiting().await;
        }
        self.host.log_failure(address, error);
    }
}
