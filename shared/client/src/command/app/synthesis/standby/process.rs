//! The process of a synthesis that `watch` has started in advance, and that is paused until the user saves a file.
//!
//! The script `preload.cjs` runs inside the app, and talks to `cdkdctl` through files in a temporary folder:
//!
//! - `go`: `cdkdctl` lets the app continue.
//! - `started`: the user's code has begun to run.
//! - `outdated`: what the app has loaded in advance no longer fits, so a fresh synthesis is needed.
//! - `modules.json`: the files of CDK that the app has used.

use std::io::{self, PipeReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;
use std::{fs, thread};

use cdkd_client::Result;
use serde::Serialize;
use tempfile::TempDir;

use crate::app::relay;
use crate::app::relay::OutputRelay;
use crate::app::synthesis::app_command::AppCommand;
use crate::private;
use crate::screen::print::quoted;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The settings for `preload.cjs`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Preload<'p> {
    /// The process id of `cdkdctl`. The paused app ends itself when that process is gone.
    pub parent: u32,
    pub entry: &'p Path,
    /// The modules that the app loads while it is paused.
    pub modules: &'p [PathBuf],
    /// Whether the CDK CLI starts the app, and not a shell of `cdkdctl`. The CLI locks the output folder, so the
    /// script then releases that lock for the time of the pause.
    pub has_cli: bool,
}

pub struct PausedSynthesis {
    /// The CLI, or the shell of the app.
    process: Child,
    /// The output of the process. It stays in the pipe during the pause, and is `None` once it is relayed or dropped.
    messages: Option<PipeReader>,
    /// The app ends by itself when this folder is removed.
    folder: TempDir,
}

impl PausedSynthesis {
    /// Starts the app with the preload script. `launcher` turns the app's command line into a process: the CDK CLI, or a shell.
    pub fn start(
        app_command: &AppCommand,
        preload: &Preload<'_>,
        launcher: impl FnOnce(&str) -> Option<Command>,
    ) -> Option<Self> {
        let folder = private::temporary_folder("cdkd-standby-").ok()?;
        let script = folder.path().join("preload.cjs");
        fs::write(&script, include_str!("preload.cjs")).ok()?;
        fs::write(folder.path().join("settings.json"), serde_json::to_vec(preload).ok()?).ok()?;

        let (messages, message_writer) = io::pipe().ok()?;
        let command_line = app_command.with_preload(&quoted(script.to_str()?));
        let mut command = launcher(&command_line)?;
        let process = command.stdout(message_writer.try_clone().ok()?).stderr(message_writer).spawn().ok()?;
        Some(Self { process, messages: Some(messages), folder })
    }

    /// Lets the paused app continue.
    pub fn resume(&self) -> io::Result<()> {
        fs::write(self.control_file("go"), "")
    }

    /// Drops all messages of CDK and of the app.
    pub fn silence(&mut self) {
        if let Some(mut messages) = self.messages.take() {
            thread::spawn(move || io::copy(&mut messages, &mut io::sink()));
        }
    }

    /// Waits for the process to exit. Returns `None` if the caller has to run a fresh synthesis instead.
    pub fn wait(&mut self) -> Option<Result<()>> {
        self.wait_for_user_code()?;
        let messages = self.messages.take().map(OutputRelay::relay);
        let status = self.wait_for_exit()?;
        if let Some(messages) = messages {
            messages.finish();
        }
        Some(relay::check_cdk_synth_status(status))
    }

    /// Waits until the user's code has begun to run. Returns `None` if the process is outdated, or exits first. Such
    /// an exit is not reported: the failure came before the save, which may have fixed its cause.
    fn wait_for_user_code(&mut self) -> Option<()> {
        while !self.control_file("started").exists() {
            if self.is_outdated() {
                return None;
            }
            let has_exited = self.process.try_wait().ok()?.is_some();
            if has_exited {
                return None;
            }
            thread::sleep(POLL_INTERVAL);
        }
        Some(())
    }

    /// Returns `None` as soon as the process turns out to be outdated.
    fn wait_for_exit(&mut self) -> Option<ExitStatus> {
        while !self.is_outdated() {
            if let Some(status) = self.process.try_wait().ok()? {
                return Some(status);
            }
            thread::sleep(POLL_INTERVAL);
        }
        None
    }

    /// Returns the files of CDK that the app has used, once it has ended.
    pub fn used_modules(&self) -> Option<Vec<PathBuf>> {
        serde_json::from_slice(&fs::read(self.control_file("modules.json")).ok()?).ok()
    }

    fn is_outdated(&self) -> bool {
        self.control_file("outdated").exists()
    }

    fn control_file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

impl Drop for PausedSynthesis {
    fn drop(&mut self) {
        // The process is killed first. If the CLI saw its app exit, it would remove the lock of the output folder, which may belong to the
        // next synthesis by then.
        let _ended = self.process.kill().and_then(|()| self.process.wait());
    }
}
