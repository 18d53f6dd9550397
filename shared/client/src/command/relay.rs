//! Runs the CDK command line tool, and passes its messages on. They repeat texts of the app, so in a log they are escaped as all
//! others are.

use std::io::{self, BufRead as _, BufReader, IsTerminal as _};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use cdkd_client::{Error, Result};
use cdkd_core::Code;

use crate::terminal::Terminal;

/// How long the last messages may take. A daemon that the build has started can keep their pipe open.
const LAST_MESSAGES: Duration = Duration::from_secs(2);

/// Which output of the tool goes to the standard error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Relayed {
    Nothing,
    Errors,
    Both,
}

pub fn run(command: Command, relayed: Relayed) -> Result<()> {
    let program = command.get_program().display().to_string();
    let status = status(command, relayed);
    check(status.map_err(|error| Error::of(Code::SynthesisFailed, format!("{program}: {error}")))?)
}

/// Fails unless the tool has succeeded.
pub fn check(status: ExitStatus) -> Result<()> {
    if status.success() {
        return Ok(());
    }
    Err(Error::of(Code::SynthesisFailed, "`cdk synth` has failed").hint("see its output above"))
}

fn status(mut command: Command, relayed: Relayed) -> io::Result<ExitStatus> {
    match relayed {
        Relayed::Nothing => return command.stderr(Stdio::null()).status(),
        Relayed::Errors if io::stderr().is_terminal() => return command.status(),
        Relayed::Both if io::stderr().is_terminal() => return command.stdout(io::stderr()).status(),
        _ => {}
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
    messages.finish();
    status
}

/// A thread that passes on the lines of a pipe.
pub struct Messages(mpsc::Receiver<()>);

impl Messages {
    pub fn relay(reader: io::PipeReader) -> Self {
        let (ended, end) = mpsc::channel::<()>();
        thread::spawn(move || {
            let log = Terminal::default();
            for line in BufReader::new(reader).split(b'\n').map_while(io::Result::ok) {
                let line = String::from_utf8_lossy(&line).trim_end_matches('\r').replace('\r', "\n");
                log.announce(&console::strip_ansi_codes(&line));
            }
            drop(ended);
        });
        Self(end)
    }

    /// Waits for the last messages of a tool that has ended.
    pub fn finish(self) {
        let _ended = self.0.recv_timeout(LAST_MESSAGES);
    }
}
