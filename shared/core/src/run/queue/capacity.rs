//! Limits how many stacks a run works on at once, according to the account's quota of concurrent Lambda executions.
//!
//! If cdkd's own functions used up the quota, the handlers of custom resources for which they wait could never start.

/// The most stacks that a `Map` state of Step Functions works on at once.
const MAX_STACKS_AT_ONCE: u64 = 40;
/// The concurrent executions of Lambda that one stack may need: its function, a handler, and the function that CDK's provider
/// framework calls from that handler.
const PER_STACK: u64 = 3;
/// The quota of a new account, which is the lowest there is.
const LOWEST_QUOTA: u64 = 10;

/// Whether the quota of an account may be too low for so many stacks.
pub fn may_exceed_quota(stacks: usize) -> bool {
    stacks as u64 > LOWEST_QUOTA / PER_STACK
}

/// Returns how many stacks fit into the unreserved concurrent executions, or `None` if the quota is high enough for
/// the maximum.
pub fn stacks_at_once(unreserved: u64) -> Option<u64> {
    Some((unreserved / PER_STACK).max(1)).filter(|stacks| *stacks < MAX_STACKS_AT_ONCE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_thirds_of_the_quota_are_left_to_handlers() {
        assert_eq!([0, 10, 100, 1000].map(stacks_at_once), [Some(1), Some(3), Some(33), None]);
        assert_eq!([3, 4].map(may_exceed_quota), [false, true]);
    }
}
