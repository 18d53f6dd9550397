//! Virtual time, and the executor that lets it pass.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

#[derive(Default)]
pub struct Clock {
    now: Cell<i64>,
    sleepers: RefCell<BTreeMap<i64, Vec<Waker>>>,
    /// After how many more waits the function dies.
    pub death: Cell<Option<u32>>,
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Clock {
    pub fn now(&self) -> i64 {
        self.now.get()
    }

    pub async fn sleep(&self, millis: u64) {
        let until = self.now().saturating_add_unsigned(millis);
        let poll = |context: &mut Context<'_>| {
            if self.now() >= until {
                return Poll::Ready(());
            }
            self.sleepers.borrow_mut().entry(until).or_default().push(context.waker().clone());
            Poll::Pending
        };
        poll_fn(poll).await;
    }

    /// Runs an invocation. Returns `None` if the function dies.
    pub fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let (mut work, woken) = (Box::pin(work), Arc::new(Woken(AtomicBool::new(false))));
        let waker = Waker::from(Arc::clone(&woken));
        self.sleepers.borrow_mut().clear();
        loop {
            if let Poll::Ready(end) = work.as_mut().poll(&mut Context::from_waker(&waker)) {
                return Some(end);
            }
            if woken.0.swap(false, Ordering::Relaxed) {
                continue;
            }
            if let Some(left) = self.death.take() {
                self.death.set(Some(left.checked_sub(1)?));
            }
            let Some((until, sleepers)) = self.sleepers.borrow_mut().pop_first() else {
                panic!("the steps wait for each other")
            };
            self.now.set(until);
            sleepers.into_iter().for_each(Waker::wake);
            woken.0.store(false, Ordering::Relaxed);
        }
    }
}
