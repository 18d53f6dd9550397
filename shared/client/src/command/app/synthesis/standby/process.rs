//! The process of a synthesis that `watch` has started in advance, and that is paused until the user saves a file.
//!
//! The script `preload.cjs` runs inside the app, and talks to this side through files in a temporary folder. This side creates `go`. The
//! script creates `started`, `outdated` and `modules.json`, and documents them all.

use std::io::{self, PipeReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;
use std::{fs, thread};

use cdkd_client::Result;
use serde::Serialize;
use tempfile::TempDir;

use crate::app::relay;
use crate::app::relay::Messages;
use crate::app::synthesis::app_command::AppCommand;
use crate::private;
use crate::screen::print::quoted;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The settings for `preload.cjs`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Preload<'p> {
    /// The process id of `cdkdctl`.
    pub parent: u32,
    pub entry: &'p Path,
    /// The modules that the app loads while it is paused.
    pub modules: &'p [PathBuf],
    /// Whether the CDK CLI starts the app, and not a shell of `cdkdctl`.
    pub has_cli: bool,
}

pub struct PausedSynthesis {
    /// The CLI, or the shell of the app.
    process: Child,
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
        let mut command = launcher(&app_command.with_preload(&quoted(script.to_str()?)))?;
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
        // If the process exits without creating `started`, CDK failed before the save, and the save may have fixed the cause.
        while !self.control_file("started").exists() {
            if self.is_outdated() || self.process.try_wait().ok()?.is_some() {
                return None;
            }
            thread::sleep(POLL_INTERVAL);
        }
        let messages = self.messages.take().map(Messages::relay);
        while !self.is_outdated() {
            if let Some(status) = self.process.try_wait().ok()? {
                if let Some(messages) = messages {
                    messages.finish();
                }
                return Some(relay::check(status));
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
