//! Says whose run has outdated a plan.

use crate::error::Error;
use crate::name::RecordKey;
use crate::revision::history::EntryKey;
use crate::run::documents::history::StoredEntry;
use crate::text::format_time;

/// Adds the last run of a changed stack to an error.
pub fn with_last_run(error: Error, stack: &RecordKey, last: EntryKey, stored: StoredEntry) -> Error {
    let claims = stored.entry.claims;
    let message = format!(
        "{}. The last run on {} was `{}` at {}{}",
        error.message(),
        stack.stack,
        last.run,
        format_time(last.time()),
        claims.as_suffix()
    );
    error.with_message(message).detail("run", last.run).detail("startedBy", claims.started_by)
}
