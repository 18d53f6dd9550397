//! Speeds up `watch` by starting the next synthesis while the user is still editing.
//!
//! The app's command is started with a preload script, which loads the CDK libraries and then pauses before the user's entry module. When a
//! file is saved, only the user's own code is left to run. `docs/contributing/decisions/startup.md#watch-starts-the-app-before-the-save`
//! has the reasons.
//!
//! `watch` calls `Standby::prepare` between two deploys. Every `cdk synth` of a `Synthesis` first asks
//! `Standby::synthesize`, and runs the app in the usual way if that returns `None`.

mod process;

use std::cell::RefCell;
use std::path::PathBuf;
use std::process::Stdio;

use cdkd_client::Result;
use cdkd_core::digest::Digest;

use self::process::{PausedSynthesis, Preload};
use super::app_command::AppCommand;
use super::cli::CliCommand;
use super::recording::{CacheEntry, Recording};
use super::type_check::TypeCheck;
use super::{Runner, find_in_node_modules, inputs};
use crate::app::relay::Route;

/// Holds at most one paused synthesis. Commands other than `watch` never prepare one.
#[derive(Default)]
pub struct Standby {
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    /// The arguments of the last synthesis, which the next one will most likely have too. Nothing can be prepared
    /// while it is `None`.
    last_command: Option<CliCommand>,
    /// The files of CDK that the last successful resumed synthesis has used. The next process loads them in advance.
    last_modules: Vec<PathBuf>,
    prepared: Option<Prepared>,
}

struct Prepared {
    synthesis: PausedSynthesis,
    type_check: Option<TypeCheck>,
    /// The digest of the configuration files and variables when the process was started. If it changes, the process is discarded.
    inputs: Digest,
    /// The cached environment with which the app was started directly, or `None` if the CDK CLI started it.
    recording: Option<Recording>,
}

impl Standby {
    /// Starts the next synthesis, if the app has a command for which that is safe.
    pub fn prepare(&self, runner: &Runner<'_>) {
        let mut state = self.state.borrow_mut();
        // The old process is killed before the new one starts.
        state.prepared = None;
        state.prepared = state.start(runner);
    }

    /// Resumes the paused synthesis, and waits for it. Returns `None` if the caller has to synthesize afresh: nothing
    /// was prepared, it was prepared with other arguments or inputs, or its result cannot be used. In every case,
    /// `command` is remembered for the next `prepare`.
    pub fn synthesize(&self, runner: &Runner<'_>, command: &CliCommand) -> Option<Result<()>> {
        let mut state = self.state.borrow_mut();
        let is_same_command = state.last_command.as_ref() == Some(command);
        state.last_command = Some(command.clone());

        let mut prepared = state.prepared.take()?;
        if !is_same_command || inputs::digest(runner.app)? != prepared.inputs {
            return None;
        }

        let outcome = match prepared.recording.take() {
            Some(recording) => {
                let outcome = runner.run_in_place_of_cli(&recording, command, || prepared.finish())?;
                // `prepare` has checked the recording against the previous sign-in. The current one is awaited only
                // now, so that it overlaps with the app.
                if !runner.has_account_and_region_of(&recording) {
                    return None;
                }
                outcome
            }
            None => prepared.finish()?,
        };
        if outcome.is_ok() {
            state.last_modules = prepared.synthesis.used_modules().unwrap_or_default();
        }
        Some(outcome)
    }
}

impl State {
    /// Starts a paused synthesis with the arguments of the last one. Returns `None` unless this is a simple Node.js app on Unix.
    fn start(&self, runner: &Runner<'_>) -> Option<Prepared> {
        let Runner { app, config, .. } = *runner;
        let cli_command = self.last_command.as_ref()?;
        // With `--verbose`, CDK prints more than a pipe holds, and would block before it starts the app.
        let would_block = config.verbose;
        if cfg!(not(unix)) || would_block || inputs::runs_user_code_early(app, config) {
            return None;
        }

        let app_command = AppCommand::parse(&app.command()?)?;
        let folder = app.source.as_ref()?.canonicalize().ok()?;
        let entry_module = folder.join(&app_command.entry).canonicalize().ok()?;
        // Without the CDK library, there is nothing to load in advance.
        find_in_node_modules(entry_module.parent()?, "aws-cdk-lib")?;

        let inputs = inputs::digest(app)?;
        let type_check = match &app_command.tsc {
            Some(flags) => Some(TypeCheck::find(&folder, flags.clone(), Route::for_command(config))?),
            None => None,
        };
        let recording = CacheEntry::find(app, cli_command, config).and_then(|cache_entry| cache_entry.read());
        let recording = recording.filter(|recording| runner.has_account_and_region_of(recording));

        let preload = Preload {
            parent: std::process::id(),
            entry: &entry_module,
            modules: &self.last_modules,
            has_cli: recording.is_none(),
        };
        let synthesis = PausedSynthesis::start(&app_command, &preload, |command_line| {
            let mut process = match &recording {
                Some(recording) => runner.shell(command_line, recording)?,
                None => cli_command.build(app, Some(command_line), config).ok()?,
            };
            process.stdin(Stdio::null());
            Some(process)
        })?;
        Some(Prepared { synthesis, type_check, inputs, recording })
    }
}

impl Prepared {
    /// Runs the type check and the rest of the app. Returns `None` if a fresh synthesis is needed instead.
    fn finish(&mut self) -> Option<Result<()>> {
        if let Some(type_check) = &self.type_check
            && type_check.runs_first
            && let Err(error) = type_check.run()
        {
            return Some(Err(error));
        }

        self.synthesis.resume().ok()?;
        // A type check that writes no files runs in parallel with the app.
        if let Some(type_check) = &self.type_check
            && !type_check.runs_first
            && let Err(error) = type_check.run()
        {
            // The app's output would bury the type error. The app still has to exit before another synthesis writes to its folder.
            self.synthesis.silence();
            self.synthesis.wait();
            return Some(Err(error));
        }
        self.synthesis.wait()
    }
}
