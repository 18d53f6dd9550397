//! Lets the calls of one invocation to a service wait for their turn.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use cdkd_core::schedule::CallRate;
use cdkd_core::timestamp::Timestamp;
use tokio::sync::Mutex;

use crate::{settings, system};

/// The rates of calls, by the service that receives them.
#[derive(Default)]
pub struct CallRates {
    /// The most calls a second that each service gets, if there is such a limit.
    most: Option<f64>,
    by_service: RefCell<BTreeMap<String, Rc<Line>>>,
}

/// The calls that wait for one service.
struct Line {
    rate: RefCell<CallRate>,
    /// Only the first in line looks at the rate, so the others keep their order.
    first: Mutex<()>,
}

impl CallRates {
    /// Limits the calls to each service, so that others can call it too.
    pub fn with_most(most: Option<f64>) -> Self {
        Self { most, by_service: RefCell::default() }
    }

    fn line(&self, service: &str) -> Rc<Line> {
        let new =
            || Rc::new(Line { rate: RefCell::new(CallRate::with_most(self.most)), first: Mutex::default() });
        Rc::clone(self.by_service.borrow_mut().entry(service.to_owned()).or_insert_with(new))
    }

    /// Waits until a service may get a further call, but not longer than `left`.
    pub async fn wait_for_turn(&self, service: &str, left: Duration) {
        let line = self.line(service);
        let turn = async {
            let _first = line.first.lock().await;
            loop {
                let wait = line.rate.borrow_mut().take_turn(settings::now());
                let Some(wait) = wait else { break };
                system::sleep(wait).await;
            }
        };
        let _is_late = system::timeout(left, turn).await;
    }

    /// Notes whether a service has throttled a call that was made at the time `sent`.
    pub fn note(&self, service: &str, sent: Timestamp, throttled: bool) {
        self.line(service).rate.borrow_mut().answered(sent, settings::now(), throttled);
    }
}
