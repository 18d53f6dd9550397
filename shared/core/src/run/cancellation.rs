//! A person cancels a deploy with an object in the uploads bucket, where whoever may deploy can write. The steps of the run look for
//! it, and fail with `Cancelled`. That is rolled back like any other failure. `docs/guides/incidents.md` says what people see.

use std::time::Duration;

use super::documents::result::{Outcome, StackSummary};
use crate::error::{Code, Error};
use crate::name::RecordKey;
use crate::timestamp::Timestamp;

/// The time between two looks. A step that follows the lock of its stack so closely does not look at all.
pub const INTERVAL: Duration = Duration::from_secs(2);

/// The detail of an error that says when the apply has noticed the cancellation. The calls from before then are given up.
const NOTICED_AT: &str = "cancelledAt";

/// The folder of the markers in the uploads bucket.
pub const FOLDER: &str = "cancellations/";

/// Returns the key of the object that cancels a deploy.
pub fn marker(run: &str) -> String {
    format!("{FOLDER}{run}")
}

/// Returns the error with which the stacks of a cancelled deploy end.
pub fn error() -> Error {
    Error::new(Code::Cancelled, "somebody has cancelled the deploy")
}

/// Notes on the error of an apply that its rollback does not wait for the calls which were made before this time.
pub(crate) fn with_time(error: Error, noticed_at: Timestamp) -> Error {
    error.detail(NOTICED_AT, noticed_at.as_millis())
}

/// Returns the time of [`with_time`].
pub(crate) fn time_of(error: &Error) -> Option<Timestamp> {
    error.details().get(NOTICED_AT)?.as_i64().map(Timestamp::from_millis)
}

/// Whether a stack has ended because of a cancellation. A resource may have failed before that.
pub fn is_cause_of(error: &Error) -> bool {
    error.code() == Code::Cancelled || time_of(error).is_some()
}

/// Returns the stacks that a rollback of a cancelled run has to name. There are none unless one has published. Otherwise those
/// that have not count too, because resources may have moved from or to them.
pub fn to_roll_back<'s>(summaries: impl IntoIterator<Item = &'s StackSummary>) -> Vec<RecordKey> {
    let changing: Vec<_> =
        summaries.into_iter().filter(|summary| summary.outcome != Outcome::Unchanged).collect();
    let has_published = |summary: &&StackSummary| {
        matches!(summary.outcome, Outcome::Deployed | Outcome::DeletesPending | Outcome::Destroyed)
    };

    if changing.iter().any(has_published) {
        changing.into_iter().map(StackSummary::key).collect()
    } else {
        Vec::new()
    }
}
