//! Builds the command lines with which `cdkdctl` runs the CDK CLI: `cdk ls` and `cdk synth`.
//!
//! The CDK CLI has to synthesize for the same profile, region, context and output folder as the user's command, so these are passed on.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cdkd_client::{Error, Result};
use cdkd_core::Code;

use crate::app::relay::Relayed;
use crate::app::settings::unusable;
use crate::app::{App, on_path};
use crate::config::{Config, variables};

/// Makes `cdk synth` succeed despite errors that annotations and validation plugins report. Without it, the CLI also
/// fails for errors in the stages of a pipeline, which the user has not selected. `Synthesis::validate` checks the
/// selected stacks afterwards. `--no-validation` would avoid that failure as well, but it turns off checks of the
/// selected stacks, too.
pub const IGNORE_ERRORS: &str = "--ignore-errors";

/// A command of the CDK CLI. Both commands overwrite the assembly.
#[derive(Clone, PartialEq, Eq)]
pub enum CliCommand {
    /// `cdk ls`, which bundles and validates nothing.
    List(Relayed),
    /// `cdk synth` with these further arguments.
    Synth(Vec<String>),
}

impl CliCommand {
    pub fn arguments(&self) -> Vec<&str> {
        let mut arguments = match self {
            // With `CI` set, CDK would print its messages to the standard output, which is discarded with the list.
            Self::List(_) => vec!["ls", "--ci=false"],
            Self::Synth(further_arguments) => {
                ["synth", "--quiet"].into_iter().chain(further_arguments.iter().map(String::as_str)).collect()
            }
        };

        // The CLI reads a variable such as `CDK_ALL` as the flag `--all`. The user has set it for their own command,
        // and not for this helper call, so the negated flag cancels it. The variable stays set, because the app may
        // read it.
        for (flag, negation) in
            [("--all", "--no-all"), ("--watch", "--no-watch"), ("--strict", "--no-strict")]
        {
            if variables::value_of(flag).is_some() {
                arguments.push(negation);
            }
        }
        // With `CDK_TAGS` set, these commands of the CLI fail unless the tags are a list, and only a repeated flag makes a list.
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

    /// Returns the output to relay to the standard error. The standard output of `cdkdctl` is reserved for its own result.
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

/// Returns a command of the CLI for an app. If `app_command` is given, the CLI runs it instead of the app's own command.
pub fn command(app: &App, arguments: &[&str], app_command: Option<&str>, config: &Config) -> Result<Command> {
    let folder = app.source.as_ref().unwrap_or(&app.settings.folder);
    let mut cdk = Command::new(program(folder)?);
    cdk.args(arguments);
    set_environment(&mut cdk, folder, config);

    // The CLI reads the profile from variables and settings by itself, so only a flag is passed on. `config.profile`
    // is `None` after `--profile ''`. The empty value is passed on too, because it overrides the variables and
    // settings.
    if config.is_on_command_line("profile") {
        cdk.args(["--profile", config.profile.as_deref().unwrap_or_default()]);
    }
    // Likewise, `region_on_command_line` is the region only if `--region` is on the command line.
    if let Some(region) = config.region_on_command_line() {
        cdk.args(["--region", region]);
    }

    if app.source.is_some() {
        // The folder is always passed. If the CLI chose another one from its own settings, an outdated assembly would be deployed.
        cdk.arg("--output").arg(app.outdir());
        if let Some(command_line) = app_command.or(config.app_options.app.as_deref()) {
            cdk.args(["--app", command_line]);
        }
    } else {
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
    // The CLI takes each variable that begins with `CDK` for a flag, and would warn of this one, which `npx cdkdctl` sets.
    command.env_remove("CDKD_PACKAGE");
}
