//! Catches Ctrl-C (SIGINT) and SIGTERM for a limited time.
//!
//! Normally these signals end the command at once. While the command follows a run, or `watch` waits for changes, an [`Interrupts`] value
//! catches the first signal, so that the command can ask a question or clean up. A second Ctrl-C still ends it.

use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

/// A launcher such as `npx` forwards a Ctrl-C that the terminal has also sent directly. Two signals within this time are treated as one.
const DUPLICATE_WINDOW: Duration = Duration::from_millis(200);

/// Makes a second Ctrl-C end the command, once the first one has set `was_pressed`. This is for `verify`, which catches
/// signals with handlers of its own instead of an `Interrupts` value.
pub fn end_command_on_second_ctrl_c(was_pressed: Arc<AtomicBool>) {
    std::thread::spawn(move || {
        while !was_pressed.load(Ordering::SeqCst) {
            std::thread::sleep(DUPLICATE_WINDOW);
        }
        // A duplicate of the first Ctrl-C has to pass first. After that, `was_pressed` stays set, so this handler ends
        // the command at the next Ctrl-C.
        std::thread::sleep(DUPLICATE_WINDOW);
        let _registered = flag::register_conditional_default(SIGINT, was_pressed);
    });
}

/// The state that is shared with the handlers of one signal.
struct SignalFlags {
    signal: c_int,
    /// Whether the signal has its default effect. It is false while the signal is being caught.
    ends_command: Arc<AtomicBool>,
    /// Whether the signal has arrived since `Interrupts::take` last asked.
    has_arrived: Arc<AtomicBool>,
}

impl SignalFlags {
    /// Installs two handlers. The first ends the command while `ends_command` is set. The second sets `has_arrived`.
    ///
    /// The handlers are never removed, because the signal would then be ignored. `Interrupts` only switches
    /// `ends_command` off and on.
    fn register(signal: c_int) -> Self {
        let flags =
            Self { signal, ends_command: Arc::new(AtomicBool::new(true)), has_arrived: Arc::default() };
        // If the registration fails, the signal simply ends the command, and the run continues in AWS.
        let _registered = flag::register_conditional_default(signal, Arc::clone(&flags.ends_command))
            .and_then(|_| flag::register(signal, Arc::clone(&flags.has_arrived)));
        flags
    }
}

static INTERRUPT: LazyLock<SignalFlags> = LazyLock::new(|| SignalFlags::register(SIGINT));
static TERMINATION: LazyLock<SignalFlags> = LazyLock::new(|| SignalFlags::register(SIGTERM));

/// A signal is caught as long as this value lives.
pub struct Interrupts(&'static SignalFlags);

impl Interrupts {
    /// Catches Ctrl-C.
    pub fn catch() -> Self {
        Self::start_catching(&INTERRUPT)
    }

    /// Catches SIGTERM, with which CI runners end a job.
    pub fn catch_termination() -> Self {
        Self::start_catching(&TERMINATION)
    }

    /// Begins to catch a signal, and forgets any earlier arrival of it.
    fn start_catching(flags: &'static SignalFlags) -> Self {
        flags.has_arrived.store(false, Ordering::SeqCst);
        flags.ends_command.store(false, Ordering::SeqCst);
        Self(flags)
    }

    /// Returns whether the signal has arrived since the last call, and forgets it.
    pub fn take(&self) -> bool {
        self.0.has_arrived.swap(false, Ordering::SeqCst)
    }

    /// Returns when the signal comes.
    pub async fn wait_for_signal(&self) {
        while !self.take() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Lets the next signal end the command. Call this after the first signal has arrived. A duplicate of that signal
    /// within `DUPLICATE_WINDOW` is discarded.
    pub fn let_next_end_command(&self) {
        // This blocks the whole thread on purpose. With an async sleep, the run could end in the meantime, and the
        // command would continue as if Ctrl-C had not been pressed.
        std::thread::sleep(DUPLICATE_WINDOW);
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
        // The user may press Ctrl-C during a plan that ends before `wait_for_signal` notices the signal. The command
        // has to end then, because it would otherwise go on to deploy that plan.
        if self.take() {
            self.end_command();
        }
    }
}
