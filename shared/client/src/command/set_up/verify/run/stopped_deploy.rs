//! Checks that a deploy can finish the work of one that was stopped half way. Start at [`ScenarioRun::deploy_after_stop`].

use std::time::{Duration, Instant};

use cdkd_client::{Error, Machine, Result};
use cdkd_core::Code;

use super::ScenarioRun;

/// How many milliseconds a deploy may create resources before it is stopped. If it finishes in that time, the next attempt waits less.
const MILLISECONDS_BEFORE_STOP: [u64; 3] = [300, 100, 0];

impl ScenarioRun<'_> {
    /// Stops a deploy half way, and lets a second deploy finish it. Tries again if the stop left no work for the second deploy.
    pub(super) async fn deploy_after_stop(&self, assembly: &str) -> Result<()> {
        for pause in MILLISECONDS_BEFORE_STOP {
            let was_stopped = self.stop_half_way(assembly, Duration::from_millis(pause)).await?;
            // The outcome is `deployed` only if the second deploy still had work to do.
            if was_stopped && self.timed_deploy("deploy", assembly).await? == "deployed" {
                return Ok(());
            }
            self.clean_up().await?;
        }
        Err(Error::with_code(
            Code::Unexpected,
            "the scenario could not test a stopped deploy, because every deploy finished before it could be stopped",
        ))
    }

    /// Starts a deploy, waits until it begins to create resources, and stops it after the time `pause`. Returns `true`
    /// if it was stopped, and `false` if it has succeeded before that. A deploy that fails is an error.
    async fn stop_half_way(&self, assembly: &str, pause: Duration) -> Result<bool> {
        let execution = self.client.start(Machine::Deploy, &self.input(assembly)).await?;
        let mut last_response = Instant::now();
        while !self.is_applying(&execution).await? {
            if let Some(outcome) = self.client.poll_with_retries(&execution, &mut last_response).await? {
                return outcome.output().map(|_| false);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        tokio::time::sleep(pause).await;
        self.client.stop(&execution).await?;
        let outcome = self.client.follow(&execution).await?;
        if outcome.status == "ABORTED" { Ok(true) } else { outcome.output().map(|_| false) }
    }

    /// Whether an execution is in the state `Apply`, in which it changes resources.
    async fn is_applying(&self, execution: &str) -> Result<bool> {
        match self.client.state(execution).await {
            // Step Functions is eventually consistent, and may not know a new execution yet.
            Err(error) if error.code == "ExecutionDoesNotExist" => Ok(false),
            state => Ok(state?.as_deref() == Some("Apply")),
        }
    }
}
