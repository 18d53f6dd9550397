//! Caches the environment that the CDK CLI gave to an app, in `~/.cache/cdkd/synthesis`.
//!
//! With such a *recording*, `runner` starts the app directly and saves the start-up time of the CLI. A recording is valid only for the same
//! account, region, arguments and [`inputs`], which are the files and variables that the CLI reads.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use cdkd_client::Client;
use cdkd_core::assembly::manifests::findings::Findings;
use cdkd_core::digest::Digest;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::cli::CliCommand;
use super::environment::Environment;
use super::inputs;
use super::recorder::{Variables, own_variables};
use crate::app::App;
use crate::app::settings::{read_json, variable};
use crate::config::Config;

/// A recording of this age is deleted when another one is saved.
const MAX_RECORDING_AGE: Duration = Duration::from_hours(30 * 24);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Recording {
    /// The result of `inputs::digest` when the recording was made.
    inputs: Digest,
    /// The account and the region that the CLI gave to the app as `CDK_DEFAULT_ACCOUNT` and `CDK_DEFAULT_REGION`.
    account: String,
    region: String,
    pub environment: Environment,
    /// The version of the manifest that the CLI has accepted.
    pub manifest_version: Value,
}

impl Recording {
    pub fn is_for(&self, client: &Client, config: &Config) -> bool {
        self.account == client.account
            && self.region == config.region.as_deref().unwrap_or(client.default_region.as_str())
    }
}

/// The cache file for one app and one set of arguments. It need not exist yet.
///
/// The validity of a recording is checked in three places: the arguments decide the name of the file, `read` compares
/// the inputs, and the caller compares the account and the region with `Recording::is_for`.
pub struct CacheEntry {
    file: PathBuf,
    /// The digest of the inputs at the time of [`Self::find`].
    inputs: Digest,
}

impl CacheEntry {
    /// Returns the entry for a command, or `None` if caching is unsafe and the CLI has to run each time.
    pub fn find(app: &App, command: &CliCommand, config: &Config) -> Option<Self> {
        let folder = app.source.as_ref()?.canonicalize().ok()?;
        if needs_cli(app, config) || needs_interpreter(&app.command()?, &folder) {
            return None;
        }
        // Without a known version, an upgrade of the CLI would go unnoticed.
        inputs::cli_version(&folder)?;

        let arguments = json!([
            folder.to_str()?,
            app.output.as_ref().map(|output| output.to_string_lossy()),
            command.arguments(),
            config.for_cdk,
            config.app_options.context,
            config.profile,
            config.region,
        ]);
        let name = Digest::compute(arguments.to_string().as_bytes());
        let file = cache_folder()?.join(format!("cdkd/synthesis/{name}.json"));
        Some(Self { file, inputs: inputs::digest(app)? })
    }

    /// Returns the recording, unless it is missing or was made with other inputs.
    pub fn read(&self) -> Option<Recording> {
        let recording: Recording = serde_json::from_slice(&fs::read(&self.file).ok()?).ok()?;
        (recording.inputs == self.inputs).then_some(recording)
    }

    pub fn remove(&self) {
        let _may_be_missing = fs::remove_file(&self.file);
    }

    /// Saves the variables with which the CLI has just run the app. Returns `None` if they cannot be reused or written.
    pub fn save(
        &self,
        app_variables: Variables,
        app: &App,
        command: &CliCommand,
        config: &Config,
    ) -> Option<()> {
        // The CLI that ran has to be the one whose version is in the digest.
        let installed_version = inputs::cli_version(app.source.as_ref()?);
        if installed_version.as_ref() != app_variables.get("CDK_CLI_VERSION") {
            return None;
        }
        // The inputs may have changed during the synthesis. For example, a context lookup writes `cdk.context.json`.
        if inputs::digest(app)? != self.inputs {
            return None;
        }

        // The CLI has inherited the variables of this process, and got `AWS_REGION` from `cli::set_environment`.
        let mut cli_variables = own_variables();
        if let Some(region) = config.region_on_command_line() {
            cli_variables.insert("AWS_REGION".to_owned(), region.to_owned());
        }
        let assembly = app.outdir();
        let recording = Recording {
            inputs: self.inputs.clone(),
            account: app_variables.get("CDK_DEFAULT_ACCOUNT")?.clone(),
            region: app_variables.get("CDK_DEFAULT_REGION")?.clone(),
            environment: Environment::record(
                &cli_variables,
                app_variables,
                assembly.to_str()?,
                &config.app_options.context,
            )?,
            manifest_version: version_if_complete(app, command)?,
        };
        self.write(&recording)
    }

    fn write(&self, recording: &Recording) -> Option<()> {
        let folder = self.file.parent()?;
        fs::create_dir_all(folder).ok()?;
        remove_old_files(folder);
        // A temporary file is readable only by its owner, and stays so when it is renamed.
        let mut file = NamedTempFile::new_in(folder).ok()?;
        file.write_all(&serde_json::to_vec(recording).ok()?).ok()?;
        file.persist(&self.file).ok()?;
        Some(())
    }
}

/// Returns the schema version of the assembly's manifest. Returns `None` if the CLI is still needed: to look up missing context, or to
/// report errors or an app without stacks.
pub fn version_if_complete(app: &App, command: &CliCommand) -> Option<Value> {
    let manifest = read_json(&app.assembly.join("manifest.json")).ok()?;
    let assembly = app.all_stacks().ok()?;
    let stacks = Vec::from_iter(&assembly.stacks);

    let has_lookups = manifest["missing"].as_array().is_some_and(|missing| !missing.is_empty());
    let has_errors = command.validates() && Findings::from_stacks(&stacks, &|path| app.file(path)).has_errors;
    if stacks.is_empty() || has_lookups || has_errors {
        return None;
    }
    Some(manifest["version"].clone())
}

/// Whether the options of this command rule out a recording.
fn needs_cli(app: &App, config: &Config) -> bool {
    // `--role-arn` is not passed to the CLI. So the account of this command may differ from the one that the CLI
    // finds, and the account of a recording could not be checked.
    let assumes_role = config.role_arn.is_some();
    config.verbose || assumes_role || inputs::runs_user_code_early(app, config)
}

fn cache_folder() -> Option<PathBuf> {
    if let Some(folder) = variable("XDG_CACHE_HOME") {
        return Some(PathBuf::from(folder));
    }
    Some(env::home_dir()?.join(".cache"))
}

/// Whether the CLI may change the command before it gives it to a shell, as it does with `bin/app.js`.
fn needs_interpreter(command: &str, folder: &Path) -> bool {
    let first_word = command.split_whitespace().next().unwrap_or_default();
    let is_path = folder.join(command).exists();
    let is_quoted = first_word.contains(['"', '\'', '\\']);
    let is_script = Path::new(first_word).extension() == Some("js".as_ref());
    is_path || is_quoted || is_script
}

fn remove_old_files(folder: &Path) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        if age_of(&entry).is_some_and(|age| age > MAX_RECORDING_AGE) {
            let _may_be_gone = fs::remove_file(entry.path());
        }
    }
}

fn age_of(file: &fs::DirEntry) -> Option<Duration> {
    let modified_at = file.metadata().ok()?.modified().ok()?;
    modified_at.elapsed().ok()
}
