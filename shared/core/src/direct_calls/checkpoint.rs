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

/// The wait at which a task has stopped, as the journal stores it between two polls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// When this wait has begun.
    pub since: Timestamp,
    /// How many waits of the task have come before it.
    pub number: u32,
    /// What the argument `begin` of `Calls::begin_and_wait` has returned, such as the ARN of a new resource. Polls do
    /// not run `begin` again, so they get its result from here.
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

    /// Returns when to poll next. The pause is a thirtieth of the time that the wait has taken so far, but at least
    /// `SHORTEST_PAUSE` and at most `LONGEST_PAUSE`. After a minute, for example, it is two seconds.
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

/// A wait whose condition does not hold yet. The code of a resource type has no clock, so it stops with this value. The
/// caller adds the time with `checkpoint`.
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
        // The timeout counts from the first stop at this wait. The next wait of the task begins to count anew.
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
    /// Each poll runs the code of the task again from its beginning. So a request that comes before a wait belongs in
    /// `begin`. Otherwise each poll would send it again.
    ///
    /// Returns the note, but not at every poll. For example, a task has two waits and has stopped at the second. The
    /// checkpoint then has only the note of the second wait, so the first wait returns an empty text at the next poll.
    /// The result is therefore safe to use only in the `begin` of the next wait, or, if there is no further wait, in
    /// the code that follows.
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
