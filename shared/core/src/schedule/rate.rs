//! This module says how many calls a second a service of AWS gets, and how long to wait before a call is
//! repeated.

use crate::timestamp::Timestamp;
use std::collections::VecDeque;
use std::time::Duration;

/// The rate of calls to one service. It has no limit until the service throttles a call.
///
/// AWS gives each account a number of calls a second, and does not tell it. All functions, runs and people in
/// the account share it. So the rate falls when a call is throttled. Then it soon comes close to the rate at which
/// that happened, stays there for a while, and at last rises faster, to find out whether AWS accepts more. TCP
/// finds its rate with the same function (RFC 9438, "CUBIC"), and so do the SDKs of AWS in their adaptive mode.
#[derive(Clone, Debug, Default)]
pub struct CallRate {
    /// A fixed upper limit of calls a second, which applies even if no call is throttled.
    fixed_limit: Option<f64>,
    last_throttling: Option<Throttling>,
    /// The calls that the service has accepted within a second before now, by the times of their responses.
    accepted: VecDeque<Timestamp>,
    last_call: Timestamp,
}

/// A throttled call that has lowered the rate.
#[derive(Clone, Copy, Debug)]
struct Throttling {
    at: Timestamp,
    /// The calls a second that the service got then, before the rate fell.
    rate: f64,
}

/// The part by which the rate falls after a call that was throttled.
const DECREASE: f64 = 0.3;
/// How fast the rate grows. This is the factor of the cubic curve in `limit`.
const GROWTH: f64 = 0.4;
/// The lowest rate to which throttling can lead, in calls a second.
const LOWEST: f64 = 0.5;

impl CallRate {
    /// Creates a rate that never exceeds so many calls a second.
    pub fn with_limit(fixed_limit: Option<f64>) -> Self {
        Self { fixed_limit, ..Self::default() }
    }

    /// Returns `None` if a call may be made now, and counts it. Otherwise returns how long to wait. That reserves
    /// nothing, so the caller has to ask again afterwards.
    pub fn take_turn(&mut self, now: Timestamp) -> Option<Duration> {
        if let Some(rate) = self.limit(now) {
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "the lowest rate bounds it"
            )]
            let next = self.last_call + Duration::from_millis((1000.0 / rate) as u64);
            if next > now {
                return Some(next.since(now));
            }
        }
        self.last_call = now;
        None
    }

    /// Notes that a call was answered, and whether it was throttled. `sent` is when it was made.
    pub fn record_response(&mut self, sent: Timestamp, now: Timestamp, throttled: bool) {
        while self.accepted.front().is_some_and(|at| *at <= now - Duration::from_secs(1)) {
            self.accepted.pop_front();
        }

        if !throttled {
            self.accepted.push_back(now);
            return;
        }

        // A call that was sent before the rate last fell says nothing about the new rate.
        if self.last_throttling.is_some_and(|throttling| sent < throttling.at) {
            return;
        }

        // `accepted` has the calls of the last second, so their number is a rate. It can be lower than the allowed one.
        let accepted_rate = u32::try_from(self.accepted.len()).map_or(f64::MAX, f64::from);
        let allowed_rate = self.limit(now).unwrap_or(f64::MAX);
        let rate = allowed_rate.min(accepted_rate).max(LOWEST);
        self.last_throttling = Some(Throttling { at: now, rate });
    }

    /// Returns how many calls a second the service gets now, if there is a limit.
    fn limit(&self, now: Timestamp) -> Option<f64> {
        let Some(Throttling { at, rate: throttled_rate }) = self.last_throttling else {
            return self.fixed_limit;
        };
        let seconds = now.since(at).as_secs_f64();

        // The cubic curve starts at `DECREASE` below the throttled rate, is flat when it is back at that rate, and then rises above it.
        let seconds_to_return = (throttled_rate * DECREASE / GROWTH).cbrt();
        let rate = (throttled_rate + GROWTH * (seconds - seconds_to_return).powi(3)).max(LOWEST);
        Some(self.fixed_limit.map_or(rate, |fixed_limit| rate.min(fixed_limit)))
    }
}

/// Whether an error code of AWS asks for fewer calls.
pub fn is_throttled(code: &str) -> bool {
    matches!(code, "Throttling" | "ThrottlingException" | "TooManyRequestsException" | "RequestLimitExceeded")
}

/// Returns how long to wait before the next try. The time doubles with each try, up to 20
/// seconds (requirement P7). The caller adds a random part.
pub fn backoff(attempt: u32) -> Duration {
    backoff_from(Duration::from_millis(500), attempt)
}

/// Does the same as [`backoff`] for failures that pass sooner or later than most. `first` is the pause of attempt 0.
pub fn backoff_from(first: Duration, attempt: u32) -> Duration {
    let doubled = first * (1 << attempt.min(10));
    doubled.min(Duration::from_secs(20))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates functions that make calls to a service which accepts `rate` calls a second, and `burst` at once
    /// after a pause. A call that is throttled is repeated. Returns the seconds until all calls are accepted, and
    /// how many were throttled.
    fn simulate(functions: usize, calls: usize, rate: f64, burst: f64) -> (f64, usize) {
        let mut rates = vec![CallRate::default(); functions];
        // The waiting calls of each function, by the time from which they wait for their turn.
        let mut waiting = vec![vec![0; calls]; functions];
        let mut left = burst;
        let mut accepted = 0;
        let mut throttled = 0;
        for now in 0.. {
            left = (left + rate / 1000.0).min(burst);
            for (rate, waiting) in rates.iter_mut().zip(&mut waiting) {
                while let Some(next) = waiting.iter().position(|from| *from <= now)
                    && rate.take_turn(Timestamp::from_millis(now)).is_none()
                {
                    let is_accepted = left >= 1.0;
                    rate.record_response(
                        Timestamp::from_millis(now),
                        Timestamp::from_millis(now),
                        !is_accepted,
                    );
                    if is_accepted {
                        left -= 1.0;
                        accepted += 1;
                        waiting.swap_remove(next);
                    } else {
                        throttled += 1;
                        waiting[next] = now + 1000;
                    }
                }
            }
            if accepted == functions * calls {
                return (f64::from(i32::try_from(now).unwrap()) / 1000.0, throttled);
            }
        }
        unreachable!("the loop has no end")
    }

    #[test]
    fn p7_calls_follow_the_rate_that_aws_accepts() {
        // Columns: functions, calls of each, and what AWS accepts: calls a second, and at once.
        let table = [
            (1, 500, (10.0, 40.0)),
            (10, 50, (10.0, 40.0)),
            (3, 150, (10.0, 40.0)),
            (1, 500, (100.0, 100.0)),
            (1, 100, (2.0, 5.0)),
            (1, 40, (10.0, 40.0)),
        ];
        for (functions, calls, (rate, burst)) in table {
            let (seconds, throttled) = simulate(functions, calls, rate, burst);
            let all = f64::from(u32::try_from(functions * calls).unwrap());
            let shortest = (all - burst) / rate;
            let case = format!("{functions} × {calls} calls: {seconds} s, {throttled} throttled");
            assert!(seconds <= shortest * 1.05 + 0.5, "{case}, instead of {shortest} s");
            assert!(throttled < functions * calls, "{case}");
        }
    }

    #[test]
    fn a_rate_may_have_a_limit_from_the_beginning() {
        let mut rate = CallRate::with_limit(Some(5.0));
        let calls =
            (10_000..12_000).filter(|now| rate.take_turn(Timestamp::from_millis(*now)).is_none()).count();
        assert_eq!(calls, 10);
    }

    #[test]
    fn p7_the_time_between_tries_doubles_up_to_20_seconds() {
        let waits: Vec<u128> = (0..8).map(|attempt| backoff(attempt).as_millis()).collect();
        assert_eq!(waits, [500, 1000, 2000, 4000, 8000, 16_000, 20_000, 20_000]);
        assert_eq!(backoff(u32::MAX), Duration::from_secs(20));
    }
}
