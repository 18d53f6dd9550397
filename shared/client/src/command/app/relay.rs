//! Runs the CDK command line tool, and passes its messages on. They repeat texts of the app, so in a log they are escaped as all
//! others are.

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

/// How long the last messages may take. A daemon that the build has started can keep their pipe open.
const LAST_MESSAGES: Duration = Duration::from_secs(2);

/// Which output of the tool goes to the standard error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Relayed {
    Nothing,
    Errors,
    Both,
}

/// How that output gets there.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// The tool has the terminal, and keeps its colors and its progress bars.
    Direct,
    /// The command reads each line, escapes it, and keeps the errors.
    Piped,
}

impl Route {
    /// Some CI systems give a job a terminal, and its comment on a pull request needs the errors all the same.
    pub fn for_command(config: &Config) -> Self {
        let writes_comment = config.origin("markdown").is_some();
        if io::stderr().is_terminal() && !writes_comment { Self::Direct } else { Self::Piped }
    }
}

/// The start of a tip for people who have typed `cdk synth` themselves.
const ABOUT_CDK_SYNTH: &str = "Supply a stack id (";

/// The detail of an error that has the lines of [`CompilerErrors`].
const COMPILER_ERRORS: &str = "compilerErrors";

pub fn run(command: Command, relayed: Relayed, route: Route) -> Result<()> {
    let program = command.get_program().display().to_string();
    let ended = wait_for(command, relayed, route);
    let (status, errors) =
        ended.map_err(|error| Error::with_code(Code::SynthesisFailed, format!("{program}: {error}")))?;

    check(status).map_err(|error| {
        let variables =
            env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let mut cause = Cause::clone(&error);
        cause.details.insert(COMPILER_ERRORS.to_owned(), errors.masked(variables).into());
        cause.into()
    })
}

/// Does the same as [`run`] for another program than the CDK CLI. `failure` is the message if it fails.
pub fn run_other(command: Command, relayed: Relayed, route: Route, failure: &str) -> Result<()> {
    run(command, relayed, route).map_err(|error| {
        Error::from(Cause { message: failure.to_owned(), ..Cause::clone(&error) }).hint(SEE_ABOVE)
    })
}

const SEE_ABOVE: &str = "fix the error in the output above, and run the command again";

/// Fails unless the tool has succeeded.
pub fn check(status: ExitStatus) -> Result<()> {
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

fn wait_for(
    mut command: Command,
    relayed: Relayed,
    route: Route,
) -> io::Result<(ExitStatus, CompilerErrors)> {
    if relayed == Relayed::Nothing || route == Route::Direct {
        if relayed == Relayed::Nothing {
            command.stderr(Stdio::null());
        } else if relayed == Relayed::Both {
            command.stdout(io::stderr());
        }
        return Ok((command.status()?, CompilerErrors::default()));
    }

    let (reader, writer) = io::pipe()?;
    if relayed == Relayed::Both {
        command.stdout(writer.try_clone()?);
    }
    let mut child = command.stderr(writer).spawn()?;
    // The pipe ends only once the command has given up its end too.
    drop(command);
    let messages = Messages::relay(reader);
    let status = child.wait();
    let errors = messages.finish();
    Ok((status?, errors))
}

/// A thread that passes on the lines of a pipe.
pub struct Messages(mpsc::Receiver<String>);

impl Messages {
    pub fn relay(reader: io::PipeReader) -> Self {
        let (sender, printed) = mpsc::channel();
        thread::spawn(move || {
            let log = Terminal::default();
            for line in BufReader::new(reader).split(b'\n').map_while(io::Result::ok) {
                let line = String::from_utf8_lossy(&line).trim_end_matches('\r').replace('\r', "\n");
                let line = console::strip_ansi_codes(&line);
                if line.starts_with(ABOUT_CDK_SYNTH) {
                    continue;
                }
                log.announce(&line);
                let _nobody_waits = sender.send(line.into_owned());
            }
        });
        Self(printed)
    }

    /// Waits for the last messages of a tool that has ended, and returns the errors among all.
    pub fn finish(self) -> CompilerErrors {
        let deadline = Instant::now() + LAST_MESSAGES;
        let mut errors = CompilerErrors::default();
        while let Some(left) = deadline.checked_duration_since(Instant::now())
            && let Ok(line) = self.0.recv_timeout(left)
        {
            errors.add(&line);
        }
        errors
    }
}
