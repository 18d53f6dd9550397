//! Lets one invocation work on several stacks at the same time. Start at [`Session::work_on_all`].

use cdkd_core::run::{Run, StackRef};
use cdkd_core::{Error, Result};

use super::{CONCURRENT_STACKS, Session, while_renewing_leases};
use crate::Invocation;
use crate::tasks::{UNLIMITED, concurrently};

impl Session {
    /// Works on several stacks at the same time, as [`Session::work_on`].
    ///
    /// Even if `work` fails, each journal gets a *checkpoint*, after which nobody replays its earlier changes. So
    /// before `work` returns, it must save every change that is to be kept in the state records.
    ///
    /// If several stacks fail, a retryable error is returned first, because the whole step is then tried again.
    pub async fn work_on_all<T>(
        invocation: &Invocation,
        run: &Run,
        stacks: &[StackRef],
        work: impl AsyncFnOnce(&[Self]) -> Result<T>,
    ) -> Result<T> {
        let (sessions, entry_errors) = Self::enter_all(invocation, run, stacks).await;
        if let Err(entry_error) = Error::first(entry_errors) {
            // The failure to enter is the error to report, even if leaving fails too.
            let _left = Self::leave_all(&sessions).await;
            return Err(entry_error);
        }

        let work_result = match while_renewing_leases(&sessions, Box::pin(work(&sessions))).await {
            Ok(work_result) => work_result,
            Err(lease_error) => {
                // The work was dropped in the middle, and may not have saved the records. So no checkpoint is written.
                concurrently(UNLIMITED, sessions.iter().map(Session::leave_after_failure)).await;
                return Err(lease_error);
            }
        };

        // The stacks are left even if `work` has failed. Its error comes first.
        let leave_result = Self::leave_all(&sessions).await;
        let output = work_result?;
        leave_result?;
        Ok(output)
    }

    /// Enters several stacks. Returns the sessions of those that were entered, and all errors.
    async fn enter_all(invocation: &Invocation, run: &Run, stacks: &[StackRef]) -> (Vec<Self>, Vec<Error>) {
        let enter = stacks.iter().map(|stack| Self::enter(invocation, run, stack));
        let entered = concurrently(CONCURRENT_STACKS, enter).await;

        let mut sessions = Vec::new();
        let mut errors = Vec::new();
        for result in entered {
            match result {
                Ok(session) => sessions.push(session),
                Err(error) => errors.push(error),
            }
        }

        if errors.is_empty() {
            // While the last stacks were entered, the leases of the first ones may have ended.
            let resumed =
                concurrently(UNLIMITED, sessions.iter().map(|session| session.journal.renew_after_idling()))
                    .await;
            errors.extend(resumed.into_iter().filter_map(Result::err));
        }
        (sessions, errors)
    }

    /// Leaves all stacks, even if that fails for some.
    async fn leave_all(sessions: &[Self]) -> Result<()> {
        let results = concurrently(CONCURRENT_STACKS, sessions.iter().map(Session::leave)).await;
        Error::first(results.into_iter().filter_map(Result::err).collect())
    }
}
