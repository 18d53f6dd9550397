//! Speeds up `watch` by starting the next synthesis while the user is still editing.
//!
//! The app's command is started with a preload script, which loads the CDK libraries and then pauses before the user's
//! entry module. When a file is saved, only the user's own code is left to run.
//! `docs/contributing/decisions/startup.md#watch-starts-the-app-before-the-save` has the reasons.
//!
//! `watch` calls `Standby::prepare` between two deploys. Every `cdk synth` of a `Synthesis` first asks
//! `Standby::synthesize`, and runs the app in the usual way if that returns `None`.
//!
//! The CDK CLI starts the paused app, unless there is a *recording*: a cached copy of the environment variables that
//! the CLI gives to the app (`recording.rs`). With a recording, a shell starts the app without the CLI.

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
    /// The last `cdk synth` with its arguments. The next synthesis is prepared with the same arguments, so nothing can
    /// be prepared before the first synthesis.
    last_command: Option<CliCommand>,
    /// The files of CDK that the app has used when a paused synthesis last succeeded. The next paused app loads these
    /// files while it waits.
    last_modules: Vec<PathBuf>,
    prepared: Option<Prepared>,
}

struct Prepared {
    synthesis: PausedSynthesis,
    /// The `tsc` of a command such as `npx tsc && npx tsx bin/app.ts`. It must see the saved file, so it is not part of
    /// the paused process, and runs only in `finish`.
    type_check: Option<TypeCheck>,
    /// The digest of the files and variables that the process has read at its start. If the user has edited `cdk.json`
    /// since then, for example, the digest differs, and the process is discarded.
    inputs: Digest,
    /// The cached environment with which the app was started directly, or `None` if the CDK CLI started it.
    recording: Option<Recording>,
}

impl Standby {
    /// Starts the next synthesis, if the app has a command for which that is safe.
    pub fn prepare(&self, runner: &Runner<'_>) {
        let mut state = self.state.borrow_mut();
        // Dropping the old `Prepared` kills its process. The second assignment alone would start the new process first.
        state.prepared = None;
        state.prepared = state.start(runner);
    }

    /// Resumes the paused synthesis, and waits for it. Also remembers `command` for the next `prepare`.
    ///
    /// Returns `None` if the caller has to synthesize afresh. That is the case if nothing was prepared, or if the
    /// arguments or the inputs have changed. It is also the case if the app has run without the CLI, and needs the CLI
    /// after all, for example to look up a VPC.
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
                // The recording fixes `CDK_DEFAULT_ACCOUNT`, and `prepare` has compared it with the previous sign-in.
                // The user may have signed in to another account since then. The check waits for the current sign-in,
                // so it comes after the app, and the two run at the same time.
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
    /// Starts a paused synthesis with the arguments of the last one. Returns `None` unless this is a simple Node.js app
    /// on Unix.
    fn start(&self, runner: &Runner<'_>) -> Option<Prepared> {
        let Runner { app, config, .. } = *runner;
        let cli_command = self.last_command.as_ref()?;
        // Nobody reads the output during the pause. With `--verbose`, CDK prints more than a pipe holds, and would
        // block before it starts the app.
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
        // `command_line` is the app's command with the preload script.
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
        // A `tsc` that writes files has to end first, because the app may load these files.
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
            // The app's output would bury the type error. The app still has to exit before another synthesis writes to
            // its folder.
            self.synthesis.silence();
            self.synthesis.wait();
            return Some(Err(error));
        }
        self.synthesis.wait()
    }
}
