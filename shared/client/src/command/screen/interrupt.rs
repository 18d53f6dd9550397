//! Catches Ctrl-C while a run is followed or `watch` waits. At all other times it ends the command at once, and so does a second one.

use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

/// A launcher such as `npx` passes on a Ctrl-C that the command has got from the terminal too. Within this time, two count as one.
const ECHO: Duration = Duration::from_millis(200);

/// Lets a second Ctrl-C end the command, once the first one has set a flag.
pub fn end_command_at_second(was_pressed: Arc<AtomicBool>) {
    std::thread::spawn(move || {
        while !was_pressed.load(Ordering::SeqCst) {
            std::thread::sleep(ECHO);
        }
        std::thread::sleep(ECHO);
        let _registered = flag::register_conditional_default(SIGINT, was_pressed);
    });
}

struct Flags {
    signal: c_int,
    ends_command: Arc<AtomicBool>,
    was_pressed: Arc<AtomicBool>,
}

impl Flags {
    /// A handler that is removed leaves its signal ignored. So these stay, and one of them does what the system would do.
    fn register(signal: c_int) -> Self {
        let flags =
            Self { signal, ends_command: Arc::new(AtomicBool::new(true)), was_pressed: Arc::default() };
        // Without a handler, the signal ends the command, and the run goes on.
        let _registered = flag::register_conditional_default(signal, Arc::clone(&flags.ends_command))
            .and_then(|_| flag::register(signal, Arc::clone(&flags.was_pressed)));
        flags
    }
}

static INTERRUPT: LazyLock<Flags> = LazyLock::new(|| Flags::register(SIGINT));
static TERMINATION: LazyLock<Flags> = LazyLock::new(|| Flags::register(SIGTERM));

/// A signal is caught as long as this value lives.
pub struct Interrupts(&'static Flags);

impl Interrupts {
    /// Catches Ctrl-C.
    pub fn catch() -> Self {
        Self::from_flags(&INTERRUPT)
    }

    /// Catches the signal with which runners end a job.
    pub fn catch_termination() -> Self {
        Self::from_flags(&TERMINATION)
    }

    fn from_flags(flags: &'static Flags) -> Self {
        flags.was_pressed.store(false, Ordering::SeqCst);
        flags.ends_command.store(false, Ordering::SeqCst);
        Self(flags)
    }

    /// Whether the signal has come since the last call.
    pub fn take(&self) -> bool {
        self.0.was_pressed.swap(false, Ordering::SeqCst)
    }

    /// Returns when the signal comes.
    pub async fn pressed(&self) {
        while !self.take() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Lets the next signal end the command. Call this after the first one.
    pub fn let_next_end_command(&self) {
        // The thread sleeps, so that no run can end meanwhile, and go on as if nothing had been pressed.
        std::thread::sleep(ECHO);
        self.take();
        self.0.ends_command.store(true, Ordering::SeqCst);
    }

    /// Catches the signal again after [`Self::let_next_end_command`].
    pub fn catch_again(&self) {
        self.0.ends_command.store(false, Ordering::SeqCst);
    }

    /// Ends the command as the signal does if it is not caught.
    pub fn end_command(&self) {
        let _ended = signal_hook::low_level::emulate_default_handler(self.0.signal);
    }
}

impl Drop for Interrupts {
    fn drop(&mut self) {
        self.0.ends_command.store(true, Ordering::SeqCst);
        // A short run may end before anybody has looked. Without this, a deploy would follow an interrupted plan.
        if self.take() {
            self.end_command();
        }
    }
}
