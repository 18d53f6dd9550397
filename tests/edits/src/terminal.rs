//! Runs `cdkdctl` on a pseudo-terminal, and answers its questions.

use std::io::{Read as _, Write as _};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use cdkd_test_support::workspace;

use crate::Result;
use crate::account::Account;

/// Gives a command a terminal, and connects that to the standard input and output. If this process ends, the terminal hangs up.
/// That has to end the command under `nohup` too.
const PTY: &str = "import os, pty, signal, sys; signal.signal(signal.SIGHUP, signal.SIG_DFL); sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";
/// How long a command may print nothing.
const PATIENCE: Duration = Duration::from_mins(5);
/// What `watch` says when it has nothing more to do.
const WATCHING: &str = "Ctrl-C ends it";

/// The command ends when this is dropped.
pub struct Terminal {
    child: Child,
    output: Receiver<Vec<u8>>,
}

impl Terminal {
    pub fn open(account: &Account, arguments: &[String]) -> Result<Self> {
        let mut command = account.command(workspace::python()?)?;
        command
            .args(["-c", PTY, "cdkdctl"])
            .args(arguments)
            .env_remove("CDK_REQUIRE_APPROVAL")
            .env("NO_COLOR", "1")
            .env("TERM", "xterm");
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| format!("the terminal: {error}"))?;
        let mut screen = child.stdout.take().ok_or("the terminal has no output")?;
        let (sender, output) = channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = screen.read(&mut buffer)
                && sender.send(buffer[..count].to_vec()).is_ok()
            {}
        });
        Ok(Self { child, output })
    }

    /// Returns what the command prints until it ends or watches, and its exit code if it has ended.
    ///
    /// Each question gets its default answer. Only an approval, whose default is no, is given if `approves` says so for the
    /// text before it.
    pub fn converse(&mut self, approves: impl Fn(&str) -> bool) -> Result<(String, Option<i32>)> {
        let mut bytes = Vec::new();
        let mut answered = 0;
        loop {
            match self.output.recv_timeout(PATIENCE) {
                Ok(more) => bytes.extend(more),
                Err(RecvTimeoutError::Timeout) => {
                    return Err(format!("the command is stuck:\n{}", lines(&bytes)));
                }
                Err(RecvTimeoutError::Disconnected) => {
                    let status = self.child.wait().map_err(|error| error.to_string())?;
                    return Ok((lines(&bytes), Some(status.code().unwrap_or(-1))));
                }
            }
            let new = String::from_utf8_lossy(&bytes[answered..]);
            if new.contains(WATCHING) {
                return Ok((lines(&bytes), None));
            }
            let answer = match (new.contains("[Y/n] "), new.contains("[y/N] ")) {
                (_, true) if approves(&lines(&bytes[answered..])) => "y\n",
                (false, false) => continue,
                _ => "\n",
            };
            let keyboard = self.child.stdin.as_mut().ok_or("the terminal has no input")?;
            keyboard.write_all(answer.as_bytes()).map_err(|error| format!("the terminal: {error}"))?;
            answered = bytes.len();
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ended = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// Returns the lines that stay on the screen. The progress moves the cursor and erases its own (ECMA-48, "CUU" and "EL").
fn lines(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let mut lines = vec![String::new()];
    let mut row = 0;
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\x1b' => {
                let mut number = 0;
                let command = letters.by_ref().skip(1).find(|letter| {
                    number = letter.to_digit(10).map_or(number, |digit| number * 10 + digit as usize);
                    letter.is_ascii_alphabetic()
                });
                match command {
                    Some('A') => row = usize::saturating_sub(row, number),
                    Some('B') => row += number,
                    Some('K') => lines[row].clear(),
                    _ => {}
                }
            }
            '\n' => row += 1,
            '\r' => {}
            _ => lines[row].push(letter),
        }
        lines.resize(lines.len().max(row + 1), String::new());
    }
    lines.iter().map(|line| line.trim_end()).collect::<Vec<_>>().join("\n")
}
