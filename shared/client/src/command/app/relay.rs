//! Runs the CDK CLI, the app or `tsc` as a child process, and relays its output to the standard error.
//!
//! The output repeats text from the app. So when it goes to a CI log, it is escaped like every other message of `cdkdctl`. On the way, the
//! compiler errors are collected for `plan --markdown`.

use std::env;
use std::io::{self, BufRead as _, BufReader, IsTerminal as _};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use cdkd_core::error::Cause;

use crate::app::compiler_errors::CompilerErrors;
use crate::config::Config;
use crate::screen::show;
use crate::screen::terminal::Terminal;

/// How long to wait for more output after the child has exited. A daemon that the build has started can keep the pipe open.
const WAIT_FOR_LAST_OUTPUT: Duration = Duration::from_secs(2);

/// Which output streams of the child are relayed: none, only its standard error, or both. A standard output that is
/// not relayed goes wherever the caller has directed it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Relayed {
    Nothing,
    Errors,
    Both,
}

/// How the output of the child reaches the standard error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// The child writes to the terminal itself, and keeps its colors and progress bars.
    Direct,
    /// `cdkdctl` reads each line from a pipe, escapes it, and collects the errors.
    Piped,
}

impl Route {
    /// Returns `Direct` if the standard error is a terminal. The exception is `--markdown`: its comment on the pull
    /// request needs the compiler errors, which only a pipe collects, and some CI systems give a job a terminal.
    pub fn for_command(config: &Config) -> Self {
        let writes_comment = config.origin("markdown").is_some();
        if io::stderr().is_terminal() && !writes_comment { Self::Direct } else { Self::Piped }
    }
}

/// The start of a tip of the CDK CLI that is dropped, because it only helps people who have typed `cdk synth` themselves.
const CDK_SYNTH_TIP: &str = "Supply a stack id (";

/// The key in the details of an error under which the lines of [`CompilerErrors`] are stored.
const COMPILER_ERRORS: &str = "compilerErrors";

const SEE_ABOVE: &str = "fix the error in the output above, and run the command again";

/// Runs the CDK CLI to its end. If it fails, the details of the error have the compiler errors from its output, with secrets masked.
pub fn run(command: Command, relayed: Relayed, route: Route) -> Result<()> {
    let program = command.get_program().display().to_string();
    let ended = wait_for(command, relayed, route);
    let (status, errors) =
        ended.map_err(|error| Error::with_code(Code::SynthesisFailed, format!("{program}: {error}")))?;

    check_cdk_synth_status(status).map_err(|error| {
        let mut cause = Cause::clone(&error);
        cause.details.insert(COMPILER_ERRORS.to_owned(), errors.masked(unicode_variables()).into());
        cause.into()
    })
}

/// Returns the environment variables whose names and values are valid Unicode.
fn unicode_variables() -> impl Iterator<Item = (String, String)> {
    env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// Like [`run`], for a program other than the CDK CLI. `failure` is the error message if the program fails.
pub fn run_other(command: Command, relayed: Relayed, route: Route, failure: &str) -> Result<()> {
    run(command, relayed, route).map_err(|error| {
        Error::from(Cause { message: failure.to_owned(), ..Cause::clone(&error) }).hint(SEE_ABOVE)
    })
}

/// Fails unless `cdk synth` has succeeded.
pub fn check_cdk_synth_status(status: ExitStatus) -> Result<()> {
    if status.success() {
        return Ok(());
    }
    Err(Error::with_code(Code::SynthesisFailed, "`cdk synth` failed").hint(SEE_ABOVE))
}

/// Describes an error for a reader who does not have the output of the command above it.
pub fn with_compiler_errors(error: &Error) -> String {
    let Some(lines) = error.details.get(COMPILER_ERRORS) else { return error.to_string() };

    let mut paragraphs = vec![format!("{}: {}", error.code, error.message)];
    let lines: Vec<String> = show::items(lines).map(show::plain).collect();
    if !lines.is_empty() {
        paragraphs.push(lines.join("\n"));
    }
    paragraphs.push("The log of the CI job has the whole output.".to_owned());
    paragraphs.join("\n\n")
}

/// Starts a command, and waits for its exit. Compiler errors are collected only if the output goes through a pipe.
fn wait_for(
    mut command: Command,
    relayed: Relayed,
    route: Route,
) -> io::Result<(ExitStatus, CompilerErrors)> {
    if relayed == Relayed::Nothing {
        command.stderr(Stdio::null());
        return Ok((command.status()?, CompilerErrors::default()));
    }
    if route == Route::Direct {
        if relayed == Relayed::Both {
            command.stdout(io::stderr());
        }
        return Ok((command.status()?, CompilerErrors::default()));
    }

    let (reader, writer) = io::pipe()?;
    if relayed == Relayed::Both {
        command.stdout(writer.try_clone()?);
    }
    let mut child = command.stderr(writer).spawn()?;
    // The reader sees the end of the pipe only after `command` has dropped its copy of the writing end.
    drop(command);
    let messages = OutputRelay::relay(reader);
    let status = child.wait();
    let errors = messages.finish();
    Ok((status?, errors))
}

/// A thread that reads the output of a child from a pipe, and prints each line to the standard error.
pub struct OutputRelay {
    /// The lines that the thread has printed.
    printed: mpsc::Receiver<String>,
}

impl OutputRelay {
    pub fn relay(reader: io::PipeReader) -> Self {
        let (sender, printed) = mpsc::channel();
        thread::spawn(move || {
            let log = Terminal::default();
            for line in BufReader::new(reader).split(b'\n').map_while(io::Result::ok) {
                // A progress bar redraws itself with `\r`. In a log, each of its states becomes a line of its own.
                let line = String::from_utf8_lossy(&line).trim_end_matches('\r').replace('\r', "\n");
                let line = console::strip_ansi_codes(&line);
                if line.starts_with(CDK_SYNTH_TIP) {
                    continue;
                }
                log.announce(&line);
                let _nobody_waits = sender.send(line.into_owned());
            }
        });
        Self { printed }
    }

    /// Waits for the last output of a child that has exited, and returns the compiler errors in all of its output.
    pub fn finish(self) -> CompilerErrors {
        let deadline = Instant::now() + WAIT_FOR_LAST_OUTPUT;
        let mut errors = CompilerErrors::default();
        while let Some(time_left) = deadline.checked_duration_since(Instant::now())
            && let Ok(line) = self.printed.recv_timeout(time_left)
        {
            errors.add(&line);
        }
        errors
    }
}
