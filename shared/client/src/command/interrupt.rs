//! Catches Ctrl-C while a run is followed or `watch` waits. At all other times it ends the command at once, also at a question.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use signal_hook::consts::SIGINT;
use signal_hook::flag;

struct Flags {
    ends_command: Arc<AtomicBool>,
    was_pressed: Arc<AtomicBool>,
}

/// A handler that is removed leaves its signal ignored. So these stay, and one of them does what the system would do.
static FLAGS: LazyLock<Flags> = LazyLock::new(|| {
    let flags = Flags { ends_command: Arc::new(AtomicBool::new(true)), was_pressed: Arc::default() };
    // Without a handler, Ctrl-C ends the command, and the run goes on.
    let _registered = flag::register_conditional_default(SIGINT, Arc::clone(&flags.ends_command))
        .and_then(|_| flag::register(SIGINT, Arc::clone(&flags.was_pressed)));
    flags
});

/// Ctrl-C is caught as long as this value lives.
pub struct Interrupts(&'static Flags);

impl Interrupts {
    pub fn catch() -> Self {
        FLAGS.was_pressed.store(false, Ordering::SeqCst);
        FLAGS.ends_command.store(false, Ordering::SeqCst);
        Self(&FLAGS)
    }

    /// Whether Ctrl-C was pressed since the last call.
    pub fn take(&self) -> bool {
        self.0.was_pressed.swap(false, Ordering::SeqCst)
    }

    /// Returns when Ctrl-C is pressed.
    pub async fn pressed(&self) {
        while !self.take() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Ends the command as a Ctrl-C does that is not caught.
    pub fn end_command() {
        let _ended = signal_hook::low_level::emulate_default_handler(SIGINT);
    }
}

impl Drop for Interrupts {
    fn drop(&mut self) {
        self.0.ends_command.store(true, Ordering::SeqCst);
        // A short run may end before anybody has looked. Without this, a deploy would follow an interrupted plan.
        if self.take() {
            Self::end_command();
        }
    }
}
