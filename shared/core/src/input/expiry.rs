//! When a stack expires, as a deploy asks for it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::forms;
use crate::error::Result;
use crate::text::parse_duration;
use crate::timestamp::{Timestamp, in_millis};

/// What a deploy says about the end of its stacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Expiry {
    Never,
    After(#[serde(with = "in_millis")] Duration),
}

/// An [`Expiry`] with the time from which it counts. Documents store it as a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(Expiry, Timestamp)", into = "(Expiry, Timestamp)")]
pub struct ExpiryRequest {
    pub lifetime: Expiry,
    pub requested_at: Timestamp,
}

impl From<(Expiry, Timestamp)> for ExpiryRequest {
    fn from((lifetime, requested_at): (Expiry, Timestamp)) -> Self {
        Self { lifetime, requested_at }
    }
}

impl From<ExpiryRequest> for (Expiry, Timestamp) {
    fn from(request: ExpiryRequest) -> Self {
        (request.lifetime, request.requested_at)
    }
}

impl Expiry {
    /// Reads the field `expireIn`.
    pub fn parse(text: &str) -> Result<Self> {
        let span = parse_duration(text).filter(|lifetime| !lifetime.is_zero()).map(Self::After);
        span.or((text == "never").then_some(Self::Never)).ok_or_else(|| {
            forms::DEPLOY.wrong_field("expireIn", "a time such as `3d`, `12h` or `30m`, or `never`")
        })
    }

    /// Returns when a stack expires after a deploy at the time `now`. `before` is when it would have done so otherwise.
    /// A stack that is not new cannot begin to expire, and its time is never shortened.
    pub fn applied(self, before: Option<Timestamp>, is_new: bool, now: Timestamp) -> Option<Timestamp> {
        match self {
            Self::After(span) if is_new || before.is_some() => before.max(Some(now + span)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_stack_begins_to_expire_and_later_deploys_extend_or_end_that() {
        let hour = Expiry::parse("1h").unwrap();
        assert_eq!(
            hour.applied(None, true, Timestamp::from_millis(5)),
            Some(Timestamp::from_millis(3_600_005))
        );
        assert_eq!(hour.applied(None, false, Timestamp::from_millis(5)), None);
        assert_eq!(
            hour.applied(Some(Timestamp::from_millis(9)), false, Timestamp::from_millis(5)),
            Some(Timestamp::from_millis(3_600_005))
        );
        assert_eq!(
            hour.applied(Some(Timestamp::from_millis(9_000_000)), false, Timestamp::from_millis(5)),
            Some(Timestamp::from_millis(9_000_000))
        );
        assert_eq!(
            Expiry::parse("never").unwrap().applied(
                Some(Timestamp::from_millis(9)),
                false,
                Timestamp::from_millis(5)
            ),
            None
        );
        for (text, hours) in [("3 days", 72), ("1w", 168), ("1h60m", 2), ("86400s", 24)] {
            assert_eq!(Expiry::parse(text).unwrap(), Expiry::After(Duration::from_hours(hours)), "{text}");
        }
        for wrong in ["", "3", "0d", "-1d", "soon", "99999999d"] {
            assert!(Expiry::parse(wrong).is_err(), "{wrong}");
        }
    }
}
