//! Polls a deploy's rollback alarms (CloudWatch alarms) while resources are being changed. The lifecycle engine calls
//! this between its steps, so that an alarm interrupts the deploy early.

use std::cell::Cell;
use std::time::Duration;

use cdkd_aws::clients::alarms;
use cdkd_aws::store::stack::Session;
use cdkd_aws::system;
use cdkd_core::Result;
use cdkd_core::input::triggers::RollbackTriggers;
use cdkd_core::run::guards::alarms::AlarmProblem;
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::timestamp::Timestamp;

/// The shortest time between two polls of the alarms by one invocation.
const PAUSE: Duration = Duration::from_secs(10);

/// Polls the alarms, at most once per [`PAUSE`].
pub(crate) struct Watch<'s> {
    session: &'s Session,
    /// The alarms to watch. If this is `None`, nothing is polled.
    triggers: Option<RollbackTriggers>,
    /// The earliest time for the next poll.
    next_poll: Cell<Timestamp>,
}

impl<'s> Watch<'s> {
    pub const fn new(session: &'s Session, triggers: Option<RollbackTriggers>) -> Self {
        Self { session, triggers, next_poll: Cell::new(Timestamp::EPOCH) }
    }

    /// Fails if an alarm has gone off. A failed poll is only logged, because the poll after the apply reads the alarms'
    /// whole history.
    pub async fn check(&self) -> Result<()> {
        let now = system::now();
        let Some(triggers) = self.triggers.as_ref() else {
            return Ok(());
        };
        if now < self.next_poll.get() {
            return Ok(());
        }
        self.next_poll.set(now + PAUSE);
        match Box::pin(self.find_problem(triggers)).await {
            Ok(None) => Ok(()),
            Ok(Some(problem)) => Err(problem.during_deploy()),
            Err(error) => {
                tracing::warn!(
                    error = error.message(),
                    "the rollback alarms could not be read; the deploy continues, and \
                    reads them again later"
                );
                Ok(())
            }
        }
    }

    async fn find_problem(&self, triggers: &RollbackTriggers) -> Result<Option<AlarmProblem>> {
        let Session { invocation, run, .. } = self.session;
        let prepared = invocation.runs.documents(run).read::<Prepared>().await?;
        // The step `prepare` stores from when the alarms are watched. It stores no time if the run watches none.
        let Some(since) = prepared.watched_since else { return Ok(None) };
        // The list of `prepare` takes precedence, because it also has the alarms of the stacks that are redeployed only
        // to get new values.
        let watched_alarms = prepared.triggers.as_ref().unwrap_or(triggers);
        alarms::first_problem(invocation, watched_alarms, Some(since)).await
    }
}
