//! The timeouts for each attempt of a request to AWS.
//!
//! A connection can die without any sign, for example while a laptop sleeps, and a request would then wait forever. Each timeout is a base
//! time plus the time that the request's work may take.

use std::time::Duration;

use aws_config::timeout::TimeoutConfig;

use crate::session::profile::MAX_SIGN_IN_TIME;

/// The base time for a response.
const RESPONSE_TIME: Duration = Duration::from_secs(30);
/// The longest time that a Lambda function can run.
const LONGEST_INVOCATION: Duration = Duration::from_mins(15);
/// The slowest upload speed that does not time out.
const BYTES_PER_SECOND: u64 = 20_000;

pub(crate) fn ordinary() -> TimeoutConfig {
    timeouts(Duration::ZERO)
}

pub(crate) fn for_invocation() -> TimeoutConfig {
    timeouts(LONGEST_INVOCATION)
}

/// Returns the timeouts for an upload. The wait for the response includes the time to send the body.
pub(crate) fn for_upload(bytes: usize) -> aws_sdk_s3::config::Builder {
    aws_sdk_s3::config::Builder::new()
        .timeout_config(timeouts(Duration::from_secs(bytes as u64 / BYTES_PER_SECOND)))
}

/// The timeout of the whole attempt also covers the sign-in, which may wait for a person.
fn timeouts(work_time: Duration) -> TimeoutConfig {
    TimeoutConfig::builder()
        .connect_timeout(Duration::from_secs(5))
        .read_timeout(RESPONSE_TIME + work_time)
        .operation_attempt_timeout(MAX_SIGN_IN_TIME + RESPONSE_TIME + work_time)
        .build()
}
