//! Limits the rate at which one invocation calls each AWS service, to avoid throttling.
//!
//! Callers await [`CallRates::wait_for_turn`] before a call, and report with [`CallRates::record_response`] whether it was throttled. The core's
//! [`CallRate`] adapts the rate to these reports.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use cdkd_core::schedule::CallRate;
use cdkd_core::timestamp::Timestamp;
use tokio::sync::Mutex;

use crate::system;

/// The rates of calls, by the service that receives them.
#[derive(Default)]
pub struct CallRates {
    /// The maximum number of calls per second to each service, if there is such a limit.
    max_per_second: Option<f64>,
    by_service: RefCell<BTreeMap<String, Rc<Queue>>>,
}

/// The calls that wait for one service.
struct Queue {
    rate: RefCell<CallRate>,
    /// Only the call at the head of the queue checks the rate, so the calls keep their order.
    head: Mutex<()>,
}

impl CallRates {
    /// Limits the calls to each service, to leave some of its quota to other callers.
    pub fn with_limit(max_per_second: Option<f64>) -> Self {
        Self { max_per_second, by_service: RefCell::default() }
    }

    fn queue(&self, service: &str) -> Rc<Queue> {
        let mut by_service = self.by_service.borrow_mut();
        let queue = by_service.entry(service.to_owned()).or_insert_with(|| {
            let rate = CallRate::with_limit(self.max_per_second);
            Rc::new(Queue { rate: RefCell::new(rate), head: Mutex::default() })
        });
        Rc::clone(queue)
    }

    /// Waits until the service may get another call, but no longer than `time_left`.
    pub async fn wait_for_turn(&self, service: &str, time_left: Duration) {
        let queue = self.queue(service);
        let turn = async {
            let _head = queue.head.lock().await;
            loop {
                let wait = queue.rate.borrow_mut().take_turn(system::now());
                let Some(wait) = wait else { break };
                system::sleep(wait).await;
            }
        };

        // A timeout is not reported, so the caller has to check its own deadline before it makes the call.
        let _timed_out = system::timeout(time_left, turn).await;
    }

    /// Notes whether a service has throttled a call that was made at the time `sent`.
    pub fn record_response(&self, service: &str, sent: Timestamp, throttled: bool) {
        self.queue(service).rate.borrow_mut().record_response(sent, system::now(), throttled);
    }
}
