//! Combines the command line, environment variables such as `CDK_PROFILE`, and the keys of `cdk.json` into one
//! [`Config`]. `main` calls [`resolve`] once, before any command runs.
//!
//! Each option is declared only as a flag. A variable or a key is turned into that flag and added to the command line
//! before clap parses it, so no command can treat the three differently by mistake. A flag overrides a variable, and a
//! variable overrides a key.
//!
//! Four types have similar names. `Settings` is the content of `cdk.json` and `~/.cdk.json`. A `Setting` is one flag
//! that was made from a variable or a key. `Arguments` is the parsed command with its `Config`, and `Config` has the
//! options that all commands share.

mod cdk_flags;
mod cdk_options;
mod command_line;
mod origin;
pub mod variables;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use cdkd_client::{Error, Result};
use cdkd_core::{Code, NextCommand};
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Args, CommandFactory as _, FromArgMatches as _};

use self::cdk_flags::list_contains;
use self::command_line::CommandLine;
pub use self::origin::Origin;
use self::origin::Setting;
use crate::app::argument;
use crate::app::argument::AppArgument;
use crate::app::folder::is_app;
use crate::app::settings::{Settings, variable};
use crate::app::{App, AppOptions};
use crate::screen::help;
use crate::{Arguments, Command};

/// The commands that take an app, or look stacks up in one. They have [`AppOptions`] and `--region`.
const COMMANDS_WITH_APP: &str = "deploy watch plan import publish-assets list synth local destroy rollback cancel history outputs resources \
    uses unlock drift scrub adopt release state status logs timeline";
/// The commands for which `--region` is the region of the asset storage.
const COMMANDS_WITH_STORAGE: &str = "bootstrap gc";

/// The options of every command: what is printed, and for which account, region, app and stacks.
#[derive(Args, Clone)]
#[command(about = None, long_about = None)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
pub struct Config {
    /// Prints only the result
    #[arg(long, short, global = true)]
    pub quiet: bool,
    /// Prints the result as JSON
    #[arg(long, global = true)]
    pub json: bool,
    /// Prints the equivalent AWS CLI commands, and changes nothing
    #[arg(long, global = true)]
    pub print: bool,
    /// The AWS profile; defaults to `CDK_PROFILE`, or `profile` in `cdk.json`
    #[arg(long, global = true, value_name = "NAME")]
    pub profile: Option<String>,
    /// An IAM role that cdkdctl assumes for all its calls to AWS
    #[arg(long, global = true, value_name = "ARN")]
    pub role_arn: Option<String>,
    /// Also prints logical ids, CDK's automatic exports, the properties of new resources, and the S3 locations of a run
    #[arg(long, short, global = true, overrides_with = "verbose")]
    pub verbose: bool,
    /// Prints plain progress to standard output
    #[arg(long, global = true)]
    pub ci: bool,
    /// Disables colored output
    #[arg(long, global = true)]
    pub no_color: bool,
    /// The region for stacks that specify none. It is also where cdkd is looked for if the environment has no region.
    #[arg(skip)]
    pub region: Option<String>,
    /// The region that a command in a hint needs as `AWS_REGION` to find cdkd. `account::sign_in` sets it if only this
    /// command knows the region, for example from `--region`. `AccountFlags` shares the cell, and reads it later.
    #[arg(skip)]
    pub fallback_region: Arc<OnceLock<String>>,
    /// The path of cdkd's roles in other accounts.
    #[arg(skip)]
    pub role_path: Option<String>,
    /// The app or the assembly that the first argument names.
    #[arg(skip)]
    pub app_path: Option<PathBuf>,
    #[arg(skip)]
    pub app_options: AppOptions,
    /// The names and patterns of stacks, as they were given.
    #[arg(skip)]
    pub stacks: Vec<String>,
    /// The flags that are passed on to the CDK command line tool.
    #[arg(skip)]
    pub for_cdk: Vec<String>,
    /// What the user has to be told about settings without an effect.
    #[arg(skip)]
    pub notes: Vec<String>,
    /// Where each flag comes from, by the name that `origin` takes.
    #[arg(skip)]
    origins: BTreeMap<String, Origin>,
}

impl Config {
    pub fn app(&self) -> Result<App> {
        App::find(self.app_path.as_deref(), &self.stacks, &self.app_options)
    }

    /// Whether an argument, a flag or a variable chooses the app or its context.
    pub fn names_app(&self) -> bool {
        self.app_path.is_some() || self.app_options.app.is_some() || !self.app_options.context.is_empty()
    }

    /// Returns where a flag comes from, or `None` if nothing sets it. `name` is the long name without dashes and
    /// without `no-`. So a flag that is turned off, such as `--no-rollback`, has an origin too.
    pub fn origin(&self, name: &str) -> Option<&Origin> {
        self.origins.get(name)
    }

    pub fn is_on_command_line(&self, name: &str) -> bool {
        self.origin(name) == Some(&Origin::Flag)
    }

    /// Whether a command in a hint has to repeat a flag, because the user's next command would not get its value.
    ///
    /// A variable is still set for the next command, and a flag is not. A key of `cdk.json` is lost if the command line
    /// names the app: `deploy ../shop` reads `../shop/cdk.json`, but a later `logs` does not.
    pub fn is_only_for_this_command(&self, name: &str) -> bool {
        match self.origin(name) {
            Some(Origin::Flag) => true,
            Some(Origin::Key { .. }) => self.app_path.is_some() || self.is_on_command_line("app"),
            Some(Origin::Variable(_)) | None => false,
        }
    }

    /// Adds this command's app, context, output folder and region to a command that is suggested in a hint. Only values
    /// from the command line are added.
    pub fn with_same_app(&self, command: NextCommand) -> NextCommand {
        let AppOptions { app, context, output } = &self.app_options;
        let mut command = command.with_app_arguments(self.app_path.as_deref().and_then(Path::to_str));

        if let Some(app) = app
            && self.is_on_command_line("app")
        {
            command = command.with_app(app);
        }
        if self.is_on_command_line("context") {
            for assignment in context {
                command = command.with_context(assignment);
            }
        }
        if let Some(folder) = output
            && self.is_on_command_line("output")
        {
            command = command.with_output(&folder.to_string_lossy());
        }
        if let Some(region) = self.region_on_command_line() {
            command = command.in_region(region);
        }
        command
    }

    /// Whether the command changes stacks without a question, because `--yes`, `--force` or a variable has answered it.
    pub fn is_confirmed_in_advance(&self) -> bool {
        self.origin("yes").is_some() && self.origin("dry-run").is_none()
    }

    /// Returns the region if `--region` is on the command line. Unlike a variable or a key, the flag also excludes
    /// deployed stacks in other regions.
    pub fn region_on_command_line(&self) -> Option<&str> {
        if self.is_on_command_line("region") { self.region.as_deref() } else { None }
    }

    /// Returns a sentence that names the variables and keys that have chosen the profile or the region. It is `None`
    /// if there are none.
    pub fn describe_profile_and_region_origins(&self) -> Option<String> {
        let mut choices = Vec::new();
        for (name, value) in [("profile", &self.profile), ("region", &self.region)] {
            if let Some(value) = value
                && let Some(origin) = self.origin(name)
                && *origin != Origin::Flag
            {
                choices.push(format!("the {name} {value} comes from {origin}"));
            }
        }
        if choices.is_empty() { None } else { Some(choices.join(", and ")) }
    }

    /// Stores the positional arguments, as `argument::split` has divided them into an app and stacks.
    fn set_app(&mut self, argument: &AppArgument) {
        self.app_path.clone_from(&argument.path);
        self.stacks.clone_from(&argument.stacks);

        // An assembly on the command line overrides `CDK_APP`.
        if argument.is_assembly() && !self.is_on_command_line("app") {
            self.app_options.app = None;
        }
    }
}

/// Returns all commands with their options.
pub fn definition() -> clap::Command {
    let region = Arg::new("region").long("region").value_name("REGION").global(true);

    Arguments::command().mut_subcommands(|command| {
        if list_contains(COMMANDS_WITH_APP, command.get_name()) {
            let options = AppOptions::augment_args(clap::Command::new(""));
            let help = "The region of stacks without an `env`. For deployed stacks, selects only stacks in this region";
            command.args(options.get_arguments()).arg(region.clone().help(help))
        } else if list_contains(COMMANDS_WITH_STORAGE, command.get_name()) {
            command.arg(region.clone().help("The region of the asset storage; defaults to that of the installation"))
        } else {
            command
        }
    })
}

/// Parses only the command line, without variables and `cdk.json`. It may have been written for the CDK CLI.
pub fn parse(line: impl IntoIterator<Item = OsString>) -> std::result::Result<Arguments, clap::Error> {
    let root = definition();
    let line = CommandLine::translate(&root, line)
        .map_err(|refusal| clap::Error::raw(ErrorKind::UnknownArgument, format!("{refusal}\n")))?;
    parse_with_clap(&line)
}

/// Parses the command line together with the variables and the settings files that apply to it.
///
/// clap parses the line twice. The first parse has the flags and the variables, and finds the app. The second parse
/// also has the keys of that app's `cdk.json`.
pub fn resolve(line: impl IntoIterator<Item = OsString>) -> Result<Arguments> {
    let root = definition();
    let mut line = CommandLine::translate(&root, line)
        .map_err(|refusal| Error::with_code(Code::InvalidInput, refusal))?;
    let command = line.command();
    // These commands use neither variables nor settings files.
    if list_contains("explain completions", command) {
        return parse_with_added_settings(&line);
    }

    let mut added_settings = origin::from_variables(&line, &variables::all());
    add_settings_as_flags(&mut line, &added_settings)?;

    let mut first_parse = parse_with_added_settings(&line)?;
    let app_argument = argument::split(&first_parse.command.names(), &first_parse.config)?;
    first_parse.config.set_app(&app_argument);
    // Not every command needs an app. Without one, `~/.cdk.json` still applies.
    let app = first_parse.config.app().ok();
    let settings_files = match &app {
        Some(app) => app.settings.clone(),
        None => Settings::read_folder(app_argument.path.as_deref().unwrap_or(Path::new(".")))?,
    };

    // With `--app ../shop/cdk.out`, `settings_files` are those of `../shop`. But CDK reads the `cdk.json` of the
    // current folder even then. So the keys of the current folder are added first, and win.
    let current_folder = Path::new(".");
    let is_app_chosen_by_flag = app_argument.path.is_none() && first_parse.config.app_options.app.is_some();
    if is_app_chosen_by_flag && is_app(current_folder) {
        added_settings.extend(origin::from_keys(command, &Settings::read_folder(current_folder)?)?);
    }
    added_settings.extend(origin::from_keys(command, &settings_files)?);
    added_settings.extend(origin::from_amazon_variables(variable));
    // `added_settings` still begins with the variables, because `set_missing_region` needs them. Adding a variable a
    // second time changes nothing.
    add_settings_as_flags(&mut line, &added_settings)?;
    if !list_contains("list synth local", command) {
        cdk_flags::check_connection(&settings_files)?;
    }

    let mut arguments = parse_with_added_settings(&line)?;
    arguments.config.set_app(&app_argument);
    set_missing_region(&mut arguments.config, added_settings);
    add_notes(&mut arguments.config, command, &settings_files, app.as_ref());
    Ok(arguments)
}

/// Takes the region from a variable or a key, for a command that has no flag `--region`.
///
/// For example, `cdk.json` has a `region`, and the environment has none. `deploy` then finds cdkd in that region, and
/// `doctor` has to look for cdkd there too.
fn set_missing_region(config: &mut Config, settings: Vec<Setting>) {
    if config.region.is_none()
        && let Some(setting) = settings.into_iter().find(|setting| setting.flag == "--region")
    {
        config.region = setting.values.into_iter().next();
        config.origins.insert("region".to_owned(), setting.origin);
    }
}

/// Adds a note for each setting that has no effect.
fn add_notes(config: &mut Config, command: &str, settings_files: &Settings, app: Option<&App>) {
    if list_contains("deploy watch plan import publish-assets destroy", command) {
        config.notes.extend(cdk_flags::unused_settings(settings_files));
        config.notes.extend(cdk_flags::malformed_settings(settings_files));
    }

    // An `App` without `source` is an existing assembly, which is not synthesized again.
    let is_existing_assembly = app.is_some_and(|app| app.source.is_none());
    if is_existing_assembly && !config.app_options.context.is_empty() {
        config.notes.push(
            "`--context` has no effect on an app that is already synthesized; to apply it, synthesize the app again with it"
                .to_owned(),
        );
    }
}

/// Adds settings to the command line as flags. A flag that the line already has is kept, so the first source wins.
fn add_settings_as_flags(line: &mut CommandLine<'_>, settings: &[Setting]) -> Result<()> {
    for setting in settings {
        if setting.applies_to(line) {
            line.add(setting.clone()).map_err(|refusal| Error::with_code(Code::InvalidInput, refusal))?;
        }
    }
    Ok(())
}

/// Parses a command line to which settings were added. An error may then be about a flag that the user has not typed,
/// as after `CDK_REQUIRE_APPROVAL=maybe`. So the hint says which variable or key each added flag comes from.
fn parse_with_added_settings(line: &CommandLine<'_>) -> Result<Arguments> {
    parse_with_clap(line).map_err(|error| {
        let clap_message = error.to_string();
        // The first paragraph of clap's message says what is wrong. The rest is dropped.
        let problem = clap_message.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");

        let mut origins = Vec::new();
        for (name, origin) in line.origins.iter().filter(|(_, origin)| **origin != Origin::Flag) {
            origins.push(format!("`--{name}` comes from {origin}"));
        }
        Error::with_code(Code::InvalidInput, problem).hint(origins.join(", and "))
    })
}

/// Parses the line with clap, and fills in the fields of [`Config`] that clap skips.
fn parse_with_clap(line: &CommandLine<'_>) -> std::result::Result<Arguments, clap::Error> {
    let matches = help::arrange(definition()).try_get_matches_from(&line.own)?;
    let Arguments { command, mut config } = Arguments::from_arg_matches(&matches)?;

    let command_matches: &ArgMatches = matches.subcommand().map_or(&matches, |(_, matches)| matches);
    // Only some commands define these two arguments. For any other command, `try_get_one` fails, which gives `None`.
    config.region = command_matches.try_get_one("region").ok().flatten().cloned();
    config.role_path = command_matches.try_get_one("role_path").ok().flatten().cloned();
    if list_contains(COMMANDS_WITH_APP, line.command()) {
        config.app_options = AppOptions::from_arg_matches(command_matches)?;
    }

    // `--profile ''` overrides the profile of a variable or a key, and means that no profile is used.
    config.profile.take_if(|name| name.is_empty());
    // In `install`, `--role-arn` is the service role of CloudFormation, which `cdkdctl` must not assume.
    if matches!(command, Command::Install(_)) {
        config.role_arn = None;
    }

    config.for_cdk.clone_from(&line.for_cdk);
    config.notes.clone_from(&line.notes);
    config.origins.clone_from(&line.origins);
    Ok(Arguments { command, config })
}
