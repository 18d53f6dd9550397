//! Child processes and signals for the `local` commands.
//!
//! A function or a container must not outlive the command, even after Ctrl-C. So [`Signals`] turns a signal into a normal return, and
//! dropping a [`Process`] kills it with all of its children.

use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use signal_hook::consts::{SIGINT, SIGTERM};

/// The exit code of a command that was interrupted, as shells have it.
pub const INTERRUPTED: u8 = 130;

/// Catches the signals that would end the command before it has cleaned up.
pub struct Signals {
    has_signal_arrived: Arc<AtomicBool>,
}

impl Signals {
    pub fn catch() -> Result<Self> {
        let has_signal_arrived = Arc::new(AtomicBool::new(false));
        let mut signals = vec![SIGINT];
        signals.push(SIGTERM);
        #[cfg(unix)]
        signals.extend([signal_hook::consts::SIGHUP, signal_hook::consts::SIGQUIT]);
        for signal in signals {
            let registered = signal_hook::flag::register(signal, Arc::clone(&has_signal_arrived));
            registered.map_err(|error| {
                Error::with_code(
                    Code::InternalError,
                    format!("could not install a signal handler for Ctrl-C: {error}"),
                )
            })?;
        }
        Ok(Self { has_signal_arrived })
    }

    /// Returns the result of a step, or `None` if a signal has arrived, because the signal may have caused the step to fail.
    pub fn unless_caught<T>(&self, step_result: Result<T>) -> Result<Option<T>> {
        if self.has_signal_arrived.load(Ordering::SeqCst) { Ok(None) } else { step_result.map(Some) }
    }

    /// Calls `poll` again and again until it returns `Some` or fails. Returns `None` if a signal arrives first.
    pub fn wait_for<T>(&self, mut poll: impl FnMut() -> Result<Option<T>>) -> Result<Option<T>> {
        while !self.has_signal_arrived.load(Ordering::SeqCst) {
            if let Some(result) = poll()? {
                return Ok(Some(result));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(None)
    }
}

/// A child in a process group of its own. Dropping the value kills the whole group.
pub struct Process(Child);

impl Process {
    pub fn start(command: &mut Command) -> Result<Self> {
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(command, 0);
        command.stdin(Stdio::null()).spawn().map(Self).map_err(|error| not_started(command, &error))
    }

    /// Returns how the process has ended, if it has.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        #[cfg(unix)]
        let _gone = rustix::process::kill_process_group(
            rustix::process::Pid::from_child(&self.0),
            rustix::process::Signal::KILL,
        );
        let _gone = (self.0.kill(), self.0.wait());
    }
}

/// Replaces this process with a program, which inherits the terminal and the signals, and decides the exit code.
pub fn replace_this_process(mut command: Command) -> Result<ExitCode> {
    #[cfg(unix)]
    let ended = Err(std::os::unix::process::CommandExt::exec(&mut command));
    #[cfg(not(unix))]
    let ended = command.status();
    ended.map(exit_code).map_err(|error| not_started(&command, &error))
}

/// Returns the exit code of a child as that of this command. A child that a signal has ended counts as failed.
pub fn exit_code(status: ExitStatus) -> ExitCode {
    status.code().and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}

/// Returns the error for a program that could not be started.
pub fn not_started(command: &Command, error: &std::io::Error) -> Error {
    Error::with_code(
        Code::FileUnusable,
        format!("`{}` cannot be started: {error}", command.get_program().display()),
    )
    .hint("check that the program is installed, executable, and on your `PATH`")
}
