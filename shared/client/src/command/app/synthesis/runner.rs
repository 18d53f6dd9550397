//! Runs an app once to synthesize it. The CDK CLI is slow to start, so the first synthesis records the environment that the CLI gives to
//! the app. While that *recording* is valid, later commands start the app directly.
//!
//! `docs/contributing/decisions/startup.md#the-environment-of-the-cdk-cli-is-recorded` has the reasons.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use cdkd_client::{Client, Result};

use super::app_command::AppCommand;
use super::cli::{self, CliCommand};
use super::recorder::Recorder;
use super::recording::{CacheEntry, Recording, version_if_complete};
use super::type_check::TypeCheck;
use crate::app::App;
use crate::app::assembly_lock::AssemblyLock;
use crate::app::relay::{self, Route};
use crate::config::Config;

#[derive(Clone, Copy)]
pub struct Runner<'a> {
    pub app: &'a App,
    pub config: &'a Config,
    /// Returns the signed-in client, and waits if the sign-in is still in progress. Without a client, no recording is used, because its
    /// account cannot be checked.
    pub client: &'a dyn Fn() -> Option<Client>,
    /// Set when `cdk synth` itself has run, and so has printed the annotations of the app.
    pub has_cli_synthesized: &'a AtomicBool,
}

impl Runner<'_> {
    /// Writes the assembly that a command of the CDK CLI would write: directly if there is a valid recording, and otherwise with the CLI.
    pub fn run(&self, cli_command: &CliCommand) -> Result<()> {
        let Some(cache_entry) = CacheEntry::find(self.app, cli_command, self.config) else {
            return self.run_cli(cli_command);
        };

        if let Some(recording) = cache_entry.read()
            && self.has_account_and_region_of(&recording)
        {
            let run_app = || self.run_directly(&recording, cli_command);
            if let Some(outcome) = self.run_in_place_of_cli(&recording, cli_command, run_app) {
                return outcome;
            }
            // The direct run was not possible or not enough, so the CLI runs and makes a new recording if it can.
            cache_entry.remove();
        }
        self.run_cli_and_record(cli_command, &cache_entry)
    }

    /// Runs the CLI, and saves the environment that it gives to the app for the next time.
    fn run_cli_and_record(&self, cli_command: &CliCommand, cache_entry: &CacheEntry) -> Result<()> {
        let Self { app, config, .. } = *self;
        let Some(recorder) = app.command().as_deref().and_then(Recorder::start) else {
            return self.run_cli(cli_command);
        };

        let cli_process = cli_command.build(app, Some(recorder.app_command.as_str()), config)?;
        let outcome = self.relay_cli(cli_process, cli_command);
        if let Some(app_variables) = recorder.finish()
            && outcome.is_ok()
        {
            cache_entry.save(app_variables, app, cli_command, config);
        }
        outcome
    }

    fn run_cli(&self, cli_command: &CliCommand) -> Result<()> {
        self.relay_cli(cli_command.build(self.app, None, self.config)?, cli_command)
    }

    fn relay_cli(&self, cli_process: Command, cli_command: &CliCommand) -> Result<()> {
        self.has_cli_synthesized.fetch_or(matches!(cli_command, CliCommand::Synth(_)), Ordering::Relaxed);
        relay::run(cli_process, cli_command.relayed(), Route::for_command(self.config))
    }

    /// Whether a recording was made for the account and the region of this command. This may wait for the sign-in,
    /// and is false without one.
    pub(super) fn has_account_and_region_of(&self, recording: &Recording) -> bool {
        (self.client)().is_some_and(|client| recording.is_for(&client, self.config))
    }

    /// Calls `run_app` under the write lock of the assembly, as the CLI would.
    ///
    /// `Some` is the final outcome of the synthesis. `None`, from `run_app` or from this function, means that the CLI
    /// has to run after all, for example to look up context or to report errors.
    pub(super) fn run_in_place_of_cli(
        &self,
        recording: &Recording,
        command: &CliCommand,
        run_app: impl FnOnce() -> Option<Result<()>>,
    ) -> Option<Result<()>> {
        let app = self.app;
        let _lock = AssemblyLock::for_writing(&app.assembly)?;
        let previous_synthesis_time = app.synthesized_at();

        let outcome = run_app()?;
        let has_written_assembly = app.synthesized_at() != previous_synthesis_time;
        if outcome.is_err() {
            // The app may have succeeded while its parallel type check failed. Nobody may deploy that assembly later.
            if has_written_assembly {
                let _may_be_missing = fs::remove_file(app.assembly.join("manifest.json"));
            }
            return Some(outcome);
        }

        // The app has succeeded without writing a manifest into the expected folder, which is left to the CLI.
        if !has_written_assembly {
            return None;
        }
        // Only the CLI can tell whether it accepts another version of the manifest.
        if version_if_complete(app, command)? != recording.manifest_version {
            return None;
        }
        Some(outcome)
    }

    /// Returns a shell that runs a command line with the recorded environment.
    pub(super) fn shell(&self, command_line: &str, recording: &Recording) -> Option<Command> {
        let assembly = self.app.outdir();

        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", command_line]).stdin(Stdio::null()).stdout(Stdio::null());
        cli::set_environment(&mut shell, self.app.source.as_ref()?, self.config);
        shell.envs(recording.environment.restore(assembly.to_str()?, &self.config.app_options.context));
        Some(shell)
    }

    /// Runs the app without the CLI, and in parallel with its `tsc` if that writes no files. Returns `None` if the CLI is needed.
    fn run_directly(&self, recording: &Recording, cli_command: &CliCommand) -> Option<Result<()>> {
        let route = Route::for_command(self.config);
        let run_in_shell = |command_line: &str| {
            let shell = self.shell(command_line, recording)?;
            Some(relay::run_other(shell, cli_command.relayed(), route, "the app failed to synthesize"))
        };

        let command_line = self.app.command()?;
        let folder = self.app.source.as_ref()?.canonicalize().ok()?;
        let Some(app_command) = AppCommand::parse(&command_line) else { return run_in_shell(&command_line) };
        let Some(tsc_flags) = app_command.tsc.clone() else { return run_in_shell(&command_line) };
        let Some(type_check) = TypeCheck::find(&folder, tsc_flags, route) else {
            return run_in_shell(&command_line);
        };

        if type_check.runs_first {
            return match type_check.run() {
                Ok(()) => run_in_shell(&app_command.without_tsc()),
                Err(error) => Some(Err(error)),
            };
        }
        thread::scope(|scope| {
            let type_check_thread = scope.spawn(|| type_check.run());
            let app_outcome = run_in_shell(&app_command.without_tsc());
            let type_check_outcome = type_check_thread.join().ok()?;
            // If both have failed, the error of the type check is the one that is reported.
            Some(type_check_outcome.and(app_outcome?))
        })
    }
}
