//! Runs tasks on one thread in virtual time. A seed decides all random bytes, and so the order in which the tasks act.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use cdkd_aws::system::{self, System};
use cdkd_core::lifecycle::Pending;
use cdkd_core::timestamp::Timestamp;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

/// The time at which every history begins, in milliseconds since 1970.
pub const BEGINNING: i64 = 1_800_000_000_000;
/// No history takes longer, unless its tasks repeat themselves for ever.
const LONGEST: i64 = 1000 * 24 * 60 * 60 * 1000;

#[derive(Default)]
struct Runtime {
    now: Cell<i64>,
    /// The tasks that sleep, by the time at which they wake and the number of their sleep.
    timers: RefCell<BTreeMap<(i64, u64), Waker>>,
    sleeps: Cell<u64>,
    spawned: RefCell<Vec<Pending<'static, ()>>>,
}

thread_local! {
    static RUNTIME: Runtime = Runtime::default();
}

pub fn now() -> i64 {
    RUNTIME.with(|runtime| runtime.now.get())
}

pub fn spawn(task: impl Future<Output = ()> + 'static) {
    RUNTIME.with(|runtime| runtime.spawned.borrow_mut().push(Box::pin(task)));
}

/// A pause in virtual time. It has only numbers, because the SDK wants futures that could go to other threads.
pub struct Sleep((i64, u64));

pub fn sleep(span: Duration) -> Sleep {
    let until = now().saturating_add(i64::try_from(span.as_millis()).unwrap_or(i64::MAX));
    Sleep((until, RUNTIME.with(|runtime| runtime.sleeps.replace(runtime.sleeps.get() + 1))))
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if now() >= self.0.0 {
            return Poll::Ready(());
        }
        RUNTIME.with(|runtime| runtime.timers.borrow_mut().insert(self.0, context.waker().clone()));
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        RUNTIME.with(|runtime| runtime.timers.borrow_mut().remove(&self.0));
    }
}

/// The system that the functions see.
struct Virtual;

impl System for Virtual {
    fn now(&self) -> Timestamp {
        Timestamp::from_millis(now())
    }

    fn sleep(&self, span: Duration) -> Pending<'static, ()> {
        Box::pin(sleep(span))
    }

    fn random(&self) -> [u8; 16] {
        fastrand::u128(..).to_le_bytes()
    }
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs work to its end, with the tasks that it spawns. Time passes only when all of them wait.
pub fn run<T>(seed: u64, work: impl Future<Output = T>) -> T {
    fastrand::seed(seed);
    system::replace(Some(Rc::new(Virtual)));
    // An earlier history may have ended in a panic.
    drop(RUNTIME.with(|runtime| runtime.spawned.take()));
    RUNTIME.with(|runtime| runtime.now.set(BEGINNING));
    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let waker = Waker::from(Arc::clone(&woken));
    let mut work = pin!(work);
    let mut tasks = FuturesUnordered::new();
    let context = &mut Context::from_waker(&waker);
    loop {
        if let Poll::Ready(done) = work.as_mut().poll(context) {
            return done;
        }
        tasks.extend(RUNTIME.with(|runtime| runtime.spawned.take()));
        while let Poll::Ready(Some(())) = tasks.poll_next_unpin(context) {}
        if woken.0.swap(false, Ordering::Relaxed)
            || RUNTIME.with(|runtime| !runtime.spawned.borrow().is_empty())
        {
            continue;
        }
        let next = RUNTIME.with(|runtime| runtime.timers.borrow_mut().pop_first());
        let Some(((until, _), sleeper)) = next.filter(|((until, _), _)| *until < BEGINNING + LONGEST) else {
            panic!("the tasks never end");
        };
        RUNTIME.with(|runtime| runtime.now.set(until));
        sleeper.wake();
        woken.0.store(false, Ordering::Relaxed);
    }
}
