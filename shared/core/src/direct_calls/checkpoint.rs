//! Lets a direct call to a service wait across Lambda invocations, for example until a new function is active.
//!
//! The code of a resource type stops at [`Calls::begin_and_wait`] while the condition does not hold. The journal stores
//! a [`Checkpoint`] as the call's request token. Each poll runs the code again, and skips the requests before that
//! checkpoint.
//!
//! For example, the create of an API deployment sends `CreateDeployment` and stops with the checkpoint number 0, whose
//! note is the new id. The next poll does not send `CreateDeployment` again, and takes the id from the note.

use crate::timestamp::Timestamp;
use std::fmt;
use std::time::Duration;

use super::{Calls, OrStop, Stop};

/// The prefix of a checkpoint as a request token: `wait|{since}|{number}|{note}`.
const TOKEN_PREFIX: &str = "wait|";
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// What `begin` returns to [`Calls::begin_and_wait`] if the polls need nothing from it.
pub(super) const NO_NOTE: String = String::new();

/// The place at which a task waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// When this wait has begun.
    pub since: Timestamp,
    /// How many waits of the task have come before it.
    pub number: u32,
    /// What the `begin` of this wait has returned, such as the ARN of a new resource. Polls do not run `begin` again,
    /// so they get its result from here.
    pub note: String,
}

impl Checkpoint {
    /// Parses a request token from the journal. Returns `None` if the token is not a checkpoint.
    pub fn parse(request_token: &str) -> Option<Self> {
        let mut parts = request_token.strip_prefix(TOKEN_PREFIX)?.splitn(3, '|');
        let since = Timestamp::from_millis(parts.next()?.parse().ok()?);
        let number = parts.next()?.parse().ok()?;
        Some(Self { since, number, note: parts.next()?.to_owned() })
    }

    /// Returns when to poll next. The pauses grow, so that the end of a wait is noticed after at most a thirtieth of its length.
    pub fn next_poll(&self, now: Timestamp) -> Timestamp {
        now + (now.since(self.since) / 30).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{TOKEN_PREFIX}{}|{}|{}", self.since.as_millis(), self.number, self.note)
    }
}

/// How long a task waits, and what its error says afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeout {
    pub minutes: u64,
    pub message: &'static str,
}

/// A wait whose condition does not hold yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// See [`Checkpoint::number`].
    pub number: u32,
    /// See [`Checkpoint::note`].
    pub note: String,
    pub timeout: Timeout,
}

impl Waiting {
    /// Returns the checkpoint to store, or `None` if the wait has timed out. `earlier` is the checkpoint of the
    /// previous poll.
    pub fn checkpoint(&self, earlier: Option<&Checkpoint>, now: Timestamp) -> Option<Checkpoint> {
        let since = match earlier {
            Some(earlier) if earlier.number == self.number => earlier.since,
            _ => now,
        };
        let is_in_time = now.since(since) < Duration::from_mins(self.timeout.minutes);
        if is_in_time {
            Some(Checkpoint { since, number: self.number, note: self.note.clone() })
        } else {
            None
        }
    }
}

impl Calls<'_> {
    /// Runs `begin` once, and then `is_done` at each poll until it returns true. `begin` returns a note, such as an
    /// ARN, which is stored in the checkpoint and passed to `is_done`.
    ///
    /// Each poll runs the code of the task again from its beginning. So a task that waits must make all of its calls
    /// through this function, or each poll would send them again.
    ///
    /// Returns the note. The checkpoint keeps only the note of the current wait, so the result is empty once an earlier
    /// poll has stopped at a later wait. Only the next wait's `begin`, or the code after the last wait, may use it.
    pub(super) fn begin_and_wait(
        &mut self,
        timeout: Timeout,
        begin: impl FnOnce(&mut Self) -> OrStop<String>,
        is_done: impl FnOnce(&mut Self, &str) -> OrStop<bool>,
    ) -> OrStop<String> {
        let number = self.waits;
        self.waits += 1;

        let note = match self.task.checkpoint {
            // An earlier poll has passed this wait.
            Some(checkpoint) if checkpoint.number > number => return Ok(NO_NOTE),
            // An earlier poll has stopped at this wait.
            Some(checkpoint) if checkpoint.number == number => checkpoint.note.clone(),
            // The task reaches this wait for the first time.
            _ => begin(self)?,
        };

        if is_done(self, &note)? { Ok(note) } else { Err(Stop::Wait(Waiting { number, note, timeout })) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wait_has_its_own_time_and_its_pauses_grow() {
        let timeout = Timeout { minutes: 180, message: "" };
        let waiting = |number| Waiting { number, note: "a|b".to_owned(), timeout };
        let first = waiting(0).checkpoint(None, Timestamp::from_millis(1000)).unwrap();
        assert_eq!(Checkpoint::parse(&first.to_string()).as_ref(), Some(&first));
        assert_eq!(
            [1000, 61_000, 601_000].map(|now| first.next_poll(Timestamp::from_millis(now)).as_millis() - now),
            [100, 2000, 5000]
        );

        let late = 1000 + 180 * 60_000;
        assert_eq!(
            waiting(0).checkpoint(Some(&first), Timestamp::from_millis(late - 1)).as_ref(),
            Some(&first)
        );
        assert_eq!(waiting(0).checkpoint(Some(&first), Timestamp::from_millis(late)), None);
        assert_eq!(
            waiting(1).checkpoint(Some(&first), Timestamp::from_millis(late)).unwrap().since,
            Timestamp::from_millis(late)
        );
    }
}
