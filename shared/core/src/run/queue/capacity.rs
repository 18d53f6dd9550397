//! How many stacks a run may work on at once, so that the handlers of their custom resources still get to run.

/// The most stacks that a `Map` works on at once.
const MOST: u64 = 40;
/// The concurrent executions of Lambda that one stack may need: its function, a handler, and the function that CDK's provider
/// framework calls from that handler.
const PER_STACK: u64 = 3;
/// The quota of a new account, which is the lowest there is.
const LOWEST_QUOTA: u64 = 10;

/// Whether the quota of an account may be too low for so many stacks.
pub fn may_exceed_quota(stacks: usize) -> bool {
    stacks as u64 > LOWEST_QUOTA / PER_STACK
}

/// Returns how many stacks fit into the concurrent executions that no function has reserved, or `None` if they are no limit.
pub fn stacks_at_once(unreserved: u64) -> Option<u64> {
    Some((unreserved / PER_STACK).max(1)).filter(|stacks| *stacks < MOST)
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
