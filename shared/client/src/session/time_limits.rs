//! How long a try of a request may wait for its answer. A connection that has died, as during the sleep of a laptop, gives no sign.

use std::time::Duration;

use aws_config::timeout::TimeoutConfig;

use crate::session::profile::SIGN_IN;

const ANSWER: Duration = Duration::from_secs(30);
/// The longest time that a function of Lambda can run.
const FUNCTION: Duration = Duration::from_mins(15);
/// The slowest upload that is not given up.
const BYTES_PER_SECOND: u64 = 20_000;

pub(crate) fn ordinary() -> TimeoutConfig {
    with_work(Duration::ZERO)
}

pub(crate) fn for_invocation() -> TimeoutConfig {
    with_work(FUNCTION)
}

/// The time until an answer includes that of sending.
pub(crate) fn for_upload(bytes: usize) -> aws_sdk_s3::config::Builder {
    aws_sdk_s3::config::Builder::new()
        .timeout_config(with_work(Duration::from_secs(bytes as u64 / BYTES_PER_SECOND)))
}

/// A try as a whole includes the sign-in, which may wait for a person.
fn with_work(work: Duration) -> TimeoutConfig {
    TimeoutConfig::builder()
        .connect_timeout(Duration::from_secs(5))
        .read_timeout(ANSWER + work)
        .operation_attempt_timeout(SIGN_IN + ANSWER + work)
        .build()
}
