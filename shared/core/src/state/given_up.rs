//! Remembers a Cloud Control request that cdkd has *given up*: it was cancelled, or cdkd stopped waiting for it.
//!
//! The service may still be changing the resource. With this note in the record, the next call for the resource waits or retries
//! instead of failing with a conflict.
//! The note is in the resource's field `metadata.cdkd`, which `cdkd_metadata` reads and `change_cdkd_metadata` writes.

use std::time::Duration;

use super::ResourceState;
use crate::resource_types::facts;
use crate::timestamp::Timestamp;

impl ResourceState {
    /// Notes a request that was sent at the time `at` and then given up. Pass its token if the request may still be in progress.
    pub(crate) fn note_given_up_request(&mut self, at: Timestamp, request_token: Option<&str>) {
        self.change_cdkd_metadata(|metadata| {
            metadata.given_up_at.set(Some(at));
            metadata.given_up_request.set(request_token.map(str::to_owned));
        });
    }

    pub(crate) fn given_up_at(&self) -> Option<Timestamp> {
        self.cdkd_metadata().given_up_at.get().copied()
    }

    pub(crate) fn given_up_request(&self) -> Option<&str> {
        self.cdkd_metadata().given_up_request.as_str()
    }

    /// Returns the latest time until which the service may work on the request that was given up.
    pub(crate) fn busy_until(&self) -> Option<Timestamp> {
        Some(self.given_up_at()? + Duration::from_mins(facts(self.type_name()).timing.update_minutes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_is_busy_for_as_long_as_its_update_may_last_or_until_the_next_has_succeeded() {
        for (type_name, hours) in [("AWS::RDS::DBInstance", 36), ("AWS::Kinesis::Stream", 2)] {
            let mut state = ResourceState::new(type_name, "id");
            state.note_given_up_request(Timestamp::EPOCH, Some("token"));
            assert_eq!(state.busy_until(), Some(Timestamp::EPOCH + Duration::from_hours(hours)));

            state.clear_deviations();
            assert_eq!((state.busy_until(), state.given_up_request()), (None, None));
        }
    }
}
