//! Lets identical concurrent reads share one request to AWS.
//!
//! When fifty routes of an API are created at once, each needs the same listing, which API Gateway throttles. Here the first read sends
//! its request, and the other 49 wait for it and then share one further request.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use serde_json::Value;
use tokio::sync::Mutex;

/// A read accepts only a response whose request was sent after the read began. So sharing never makes a result more stale.
#[derive(Default)]
pub(super) struct SharedReads {
    /// A logical clock, which advances whenever a read begins or a request is sent.
    clock: Cell<u64>,
    /// The last response for each key, as long as a read waits for it.
    by_key: RefCell<BTreeMap<String, Weak<LastResponse>>>,
}

type LastResponse = Mutex<Option<Response>>;

struct Response {
    /// The value of the logical clock when the request was sent.
    sent: u64,
    output: Value,
}

impl SharedReads {
    /// Returns the output of `request`, or that of another one with the same key.
    pub(super) async fn read<E>(
        &self,
        key: String,
        request: impl Future<Output = Result<Value, E>>,
    ) -> Result<Value, E> {
        let began = self.tick();
        let shared = self.last_response(key);
        // The lock is held during the request, so the other reads of this key wait here. An error is not shared: after
        // one, the next read sends its own request.
        let mut last = shared.lock().await;
        if let Some(response) = last.as_ref()
            && response.sent > began
        {
            return Ok(response.output.clone());
        }

        let sent = self.tick();
        let output = request.await?;
        *last = Some(Response { sent, output: output.clone() });
        Ok(output)
    }

    fn tick(&self) -> u64 {
        self.clock.set(self.clock.get() + 1);
        self.clock.get()
    }

    /// Returns the slot that all current reads of a key share. Drops the slots for which no read waits any more.
    fn last_response(&self, key: String) -> Rc<LastResponse> {
        let mut by_key = self.by_key.borrow_mut();
        by_key.retain(|_, last| last.strong_count() > 0);

        let last = by_key.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        by_key.insert(key, Rc::downgrade(&last));
        last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_response_serves_the_reads_that_have_begun_before_its_request() {
        let reads = SharedReads::default();
        let requests = Cell::new(0);
        let read = || {
            reads.read("key".to_owned(), async {
                requests.set(requests.get() + 1);
                let number = requests.get();
                tokio::task::yield_now().await;
                Ok::<_, ()>(Value::from(number))
            })
        };

        let (first, second, third) = tokio::join!(read(), read(), read());
        assert_eq!([first, second, third, read().await].map(Result::unwrap), [1, 2, 2, 3]);
    }
}
