//! Builds the command lines with which `cdkdctl` runs the CDK CLI: `cdk ls` and `cdk synth`.
//!
//! The CDK CLI has to synthesize for the same profile, region, context and output folder as the user's command, so
//! these are passed on.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cdkd_client::{Error, Result};
use cdkd_core::Code;

use crate::app::relay::Relayed;
use crate::app::settings::unusable;
use crate::app::{App, on_path};
use crate::config::{Config, variables};

/// Makes `cdk synth` succeed despite errors that annotations and validation plugins report.
///
/// For example, the user deploys `Api`, and a stage of a pipeline in the same app has an error annotation. Without this
/// flag, the CLI would fail for that stage. With it, `Synthesis::validate` in `mod.rs` checks the selected stacks
/// afterwards. `--no-validation` is not used, because it also turns off checks of the selected stacks.
pub const IGNORE_ERRORS: &str = "--ignore-errors";

/// A command of the CDK CLI. Both commands overwrite the assembly.
#[derive(Clone, PartialEq, Eq)]
pub enum CliCommand {
    /// `cdk ls`, which bundles and validates nothing. The field says how much of its output the user sees.
    List(Relayed),
    /// `cdk synth` with these further arguments.
    Synth(Vec<String>),
}

impl CliCommand {
    pub fn arguments(&self) -> Vec<&str> {
        let mut arguments = match self {
            // With the variable `CI` set, CDK prints its messages to the standard output, which `build` discards.
            // `--ci=false` keeps the messages on the standard error.
            Self::List(_) => vec!["ls", "--ci=false"],
            Self::Synth(further_arguments) => {
                ["synth", "--quiet"].into_iter().chain(further_arguments.iter().map(String::as_str)).collect()
            }
        };

        // The CLI reads a variable such as `CDK_ALL` as the flag `--all`. The user has set the variable for
        // `cdkdctl deploy`, and not for this `cdk synth`, so `--no-all` cancels it. The variable itself stays set,
        // because the app may read it.
        for (flag, negation) in
            [("--all", "--no-all"), ("--watch", "--no-watch"), ("--strict", "--no-strict")]
        {
            if variables::value_of(flag).is_some() {
                arguments.push(negation);
            }
        }
        // The CLI reads `CDK_TAGS` as a single text, and `cdk ls` and `cdk synth` then fail, because they expect a
        // list. A flag that is given twice becomes a list, and overrides the variable.
        if variables::value_of("--tags").is_some() {
            arguments.extend(["--tags=", "--tags="]);
        }
        arguments
    }

    /// Whether the CLI fails for errors that annotations and validation plugins report.
    pub fn validates(&self) -> bool {
        match self {
            Self::List(_) => false,
            Self::Synth(further_arguments) => !further_arguments.iter().any(|flag| flag == IGNORE_ERRORS),
        }
    }

    /// Returns the output to relay to the standard error. The standard output of `cdkdctl` is reserved for its own
    /// result.
    pub const fn relayed(&self) -> Relayed {
        match self {
            Self::List(relayed) => *relayed,
            Self::Synth(_) => Relayed::Both,
        }
    }

    /// Builds the process with [`command`], and discards its standard output.
    pub fn build(&self, app: &App, app_command: Option<&str>, config: &Config) -> Result<Command> {
        let mut cdk = command(app, &self.arguments(), app_command, config)?;
        cdk.stdout(Stdio::null());
        Ok(cdk)
    }
}

/// Finds the CDK CLI in the `node_modules` of the app or of its workspace, or else on the `PATH`.
pub fn program(folder: &Path) -> Result<PathBuf> {
    let name = if cfg!(windows) { "cdk.cmd" } else { "cdk" };
    installed_locally(folder, name).or_else(|| on_path(name)).ok_or_else(|| {
        Error::with_code(Code::SynthesisFailed, "the CDK CLI is not installed")
            .hint("run `npm install --save-dev aws-cdk` in the folder of the app")
    })
}

fn installed_locally(folder: &Path, program_name: &str) -> Option<PathBuf> {
    let folder = folder.canonicalize().ok()?;
    let program = super::find_in_node_modules(&folder, &format!(".bin/{program_name}"))?;
    program.canonicalize().ok()
}

/// Returns the process that runs the CLI with `arguments` for an app. If `app_command` is given, the CLI runs it
/// instead of the command in `--app` or `cdk.json`. For example, `watch` passes a command with a preload script.
pub fn command(app: &App, arguments: &[&str], app_command: Option<&str>, config: &Config) -> Result<Command> {
    let folder = app.source.as_ref().unwrap_or(&app.settings.folder);
    let mut cdk = Command::new(program(folder)?);
    cdk.args(arguments);
    set_environment(&mut cdk, folder, config);

    // The CLI reads variables and `cdk.json` by itself. So the profile and the region are passed on only if they come
    // from the command line.
    if config.is_on_command_line("profile") {
        // After `--profile ''`, `config.profile` is `None`. The CLI gets the empty value, which overrides `cdk.json`.
        cdk.args(["--profile", config.profile.as_deref().unwrap_or_default()]);
    }
    if let Some(region) = config.region_on_command_line() {
        cdk.args(["--region", region]);
    }

    if app.source.is_some() {
        // If the CLI chose another folder by itself, `app.assembly` would be deployed with outdated content.
        cdk.arg("--output").arg(app.outdir());
        if let Some(command_line) = app_command.or(config.app_options.app.as_deref()) {
            cdk.args(["--app", command_line]);
        }
    } else {
        // There is no app to run. The CLI starts in `folder`, so it needs the absolute path of the assembly.
        let assembly = std::path::absolute(&app.assembly).map_err(|error| unusable(&app.assembly, &error))?;
        cdk.arg("--app").arg(assembly);
    }

    for assignment in &config.app_options.context {
        cdk.arg("--context").arg(assignment);
    }
    if config.verbose {
        cdk.arg("--verbose");
    }
    cdk.args(&config.for_cdk);
    Ok(cdk)
}

/// Gives a command the folder and the variables with which the CLI starts.
pub fn set_environment(command: &mut Command, folder: &Path, config: &Config) {
    command.current_dir(folder);
    // Earlier versions of the CLI have no `--region`.
    if let Some(region) = config.region_on_command_line() {
        command.env("AWS_REGION", region);
    }
    // `npx cdkdctl` sets `CDKD_PACKAGE`. The CLI takes each variable that begins with `CDK` for a flag, and would warn
    // that it does not know this flag.
    command.env_remove("CDKD_PACKAGE");
}
