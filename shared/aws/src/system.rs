//! The only source of time and randomness for cdkd's Lambda functions.
//!
//! The simulation tests [`replace`] both for their thread. Time is then virtual, and a run can be reproduced from its seed.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cdkd_core::lifecycle::Pending;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};
use futures::FutureExt as _;
use futures::future::{self, Either};

/// What a function takes from the operating system.
pub trait System {
    fn now(&self) -> Timestamp;
    fn sleep(&self, span: Duration) -> Pending<'static, ()>;
    fn random(&self) -> [u8; 16];
}

thread_local! {
    static REPLACEMENT: RefCell<Option<Rc<dyn System>>> = const { RefCell::new(None) };
}

/// Makes this thread use another clock and source of randomness from now on, or the real ones again for `None`.
pub fn replace(system: Option<Rc<dyn System>>) {
    REPLACEMENT.set(system);
}

fn replacement() -> Option<Rc<dyn System>> {
    REPLACEMENT.with_borrow(Clone::clone)
}

/// Returns the current time.
#[expect(clippy::disallowed_methods, reason = "this is the clock")]
pub fn now() -> Timestamp {
    if let Some(system) = replacement() {
        return system.now();
    }
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    Timestamp::EPOCH + since_epoch
}

/// Converts a time that the SDK has read from a response.
pub(crate) fn from_sdk(time: aws_smithy_types::DateTime) -> Option<Timestamp> {
    time.to_millis().ok().map(Timestamp::from_millis)
}

/// Returns the time that has passed since a moment.
pub fn since(moment: Timestamp) -> Duration {
    now().since(moment)
}

#[expect(clippy::disallowed_methods, reason = "this is the clock")]
pub fn sleep(span: Duration) -> Pending<'static, ()> {
    match replacement() {
        Some(system) => system.sleep(span),
        None => Box::pin(tokio::time::sleep(span)),
    }
}

/// The error of a future that has exceeded its [`timeout`].
#[derive(Debug)]
pub struct TimedOut;

/// Returns the result of `work`, unless it takes longer than `limit` from now.
pub fn timeout<T>(
    limit: Duration,
    work: impl Future<Output = T>,
) -> impl Future<Output = Result<T, TimedOut>> {
    future::select(Box::pin(work), sleep(limit)).map(|first| match first {
        Either::Left((done, _)) => Ok(done),
        Either::Right(_) => Err(TimedOut),
    })
}

/// Returns 16 random bytes, for a nonce or a UUID.
pub fn random() -> Result<[u8; 16]> {
    if let Some(system) = replacement() {
        return Ok(system.random());
    }
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| {
        Error::new(
            Code::InternalError,
            format!(
                "a Lambda function of cdkd could not get random numbers from its \
            operating system: {error}"
            ),
        )
    })?;
    Ok(bytes)
}
