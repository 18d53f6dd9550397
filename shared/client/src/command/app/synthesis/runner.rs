//! Runs an app once to synthesize it. The CDK CLI is slow to start, so the first synthesis records the environment that the CLI gives to
//! the app. While that *recording* is valid, later commands start the app directly.
//!
//! `docs/contributing/decisions/startup.md#the-environment-of-the-cdk-cli-is-recorded` has the reasons.

use std::process::{Command, Stdio};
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
}

impl Runner<'_> {
    /// Writes the assembly that a command of the CDK CLI would write: directly if there is a valid recording, and otherwise with the CLI.
    pub fn run(&self, cli_command: &CliCommand) -> Result<()> {
        let Self { app, config, .. } = *self;
        let cache_entry = CacheEntry::find(app, cli_command, config);

        if let Some(cache_entry) = &cache_entry
            && let Some(recording) = cache_entry.read().filter(|recording| self.has_account_of(recording))
        {
            match self
                .run_in_place_of_cli(&recording, cli_command, || self.run_directly(&recording, cli_command))
            {
                Some(outcome) => return outcome,
                None => cache_entry.remove(),
            }
        }

        // Run the CLI, and record its environment for the next time if the app can be cached.
        let recorder = cache_entry.as_ref().and_then(|_| Recorder::start(&app.command()?));
        let cli_process = cli_command.build(
            app,
            recorder.as_ref().map(|recorder| recorder.app_command.as_str()),
            config,
        )?;
        let outcome = relay::run(cli_process, cli_command.relayed(), Route::for_command(config));

        if let Some((cache_entry, app_variables)) = cache_entry.zip(recorder.and_then(Recorder::finish))
            && outcome.is_ok()
        {
            cache_entry.save(app_variables, app, cli_command, config);
        }
        outcome
    }

    /// Whether a recording was made for the account and the region of this command. This may wait for the sign-in.
    pub(super) fn has_account_of(&self, recording: &Recording) -> bool {
        (self.client)().is_some_and(|client| recording.is_for(&client, self.config))
    }

    /// Calls `run_app` under the write lock of the assembly, as the CLI would. Returns `None` if the CLI has to run after all, for example
    /// to look up context or to report errors.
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
        (has_written_assembly && version_if_complete(app, command)? == recording.manifest_version)
            .then_some(outcome)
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
            Some(relay::run_other(
                self.shell(command_line, recording)?,
                cli_command.relayed(),
                route,
                "the app failed to synthesize",
            ))
        };

        let command_line = self.app.command()?;
        let folder = self.app.source.as_ref()?.canonicalize().ok()?;
        let Some(app_command) = AppCommand::parse(&command_line) else { return run_in_shell(&command_line) };
        let Some(type_check) =
            app_command.tsc.clone().and_then(|flags| TypeCheck::find(&folder, flags, route))
        else {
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
            let outcome = run_in_shell(&app_command.without_tsc());
            // If both have failed, the error of the type check is the one that is reported.
            Some(type_check_thread.join().ok()?.and(outcome?))
        })
    }
}
