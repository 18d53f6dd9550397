//! Finds the CDK app or the cloud assembly that a command works on, reads its `cdk.json`, and runs the app to
//! synthesize it.
//!
//! What is done with the assembly belongs to each command. Start with `App` in this file.
//!
//! - `find` builds an `App` from the arguments and the settings.
//! - `listing` synthesizes an app only to list its stacks.
//! - `git` reads the commit that is checked out.
//! - `documents` reads the manifests and templates of the assembly.

pub(super) mod argument;
pub(super) mod assembly_lock;
mod compiler_errors;
mod documents;
mod find;
pub(super) mod folder;
mod git;
mod listing;
pub(super) mod patterns;
pub(super) mod relay;
pub(super) mod settings;
mod stage;
pub(super) mod synthesis;

use std::env;
use std::fs::canonicalize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use cdkd_client::Result;
use cdkd_core::assets::mode::{CDK_JSON, uses_cdk_bootstrap_assets};
use clap::Args;
use tempfile::TempDir;

pub use self::documents::read_stacks;
use self::folder::DEFAULT_OUTPUT;
pub use self::git::Git;
use self::relay::{Relayed, Route};
use self::settings::Settings;
use self::synthesis::cli;
use crate::config::Config;

/// The flags with which the CDK command line tool finds and runs an app.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct AppOptions {
    /// The command that runs the app, or its cloud assembly; defaults to `app` in `cdk.json`
    #[arg(long, short, global = true, value_name = "COMMAND | FOLDER")]
    pub app: Option<String>,
    /// A context value for the app
    #[arg(long, short, global = true, value_name = "KEY=VALUE")]
    pub context: Vec<String>,
    /// The folder into which the app is synthesized; defaults to `cdk.out`
    #[arg(long, short, global = true, value_name = "FOLDER")]
    pub output: Option<PathBuf>,
}

/// A CDK app or an already synthesized cloud assembly, with the names and patterns of the stacks that the user has
/// selected.
#[derive(Clone, Debug)]
pub struct App {
    /// The cloud assembly: a folder, or a zip.
    pub assembly: PathBuf,
    /// The folder of the app, if it has to be synthesized first. It is `None` if an existing assembly is used as it
    /// is.
    pub source: Option<PathBuf>,
    pub settings: Settings,
    /// The names and patterns of the selected stacks, such as `Api` or `Dev/*`.
    pub stacks: Vec<String>,
    /// Whether `stacks` lists all stacks of a [stage], because the user gave the stage's assembly and no stack.
    pub is_whole_stage: bool,
    /// The same folder as `assembly`, but as the app sees it: relative to `source`, or absolute. For `deploy ../shop`,
    /// `assembly` is `../shop/cdk.out`, and `output` is `cdk.out`.
    ///
    /// It is `None` if there is no app to run, or if `list` has replaced a relative folder by a temporary folder.
    /// `outdir` returns the path for the app in all cases.
    pub output: Option<PathBuf>,
    options: AppOptions,
    /// Whether `settings` come from the `cdk.json` of this very app. It is false for an assembly whose app was not
    /// found, and after `--app 'node other.js'`. The settings are then read from a `cdk.json` that may describe
    /// another app, so its `appName` must not be used.
    has_own_settings: bool,
    /// The temporary folder that holds the assembly if the app was only [listed](Self::list).
    temporary: Option<Arc<TempDir>>,
}

impl App {
    /// Returns the name of the app in its `cdk.json`.
    pub fn name(&self) -> Result<Option<String>> {
        if self.has_own_settings { self.settings.app_name() } else { Ok(None) }
    }

    /// Returns `allowDataLoss` from the app's `cdk.json`.
    pub fn allowed_data_loss(&self) -> Result<Vec<String>> {
        if self.has_own_settings { self.settings.allowed_data_loss() } else { Ok(Vec::new()) }
    }

    /// Returns Git for the folder of the app, or `None` for an assembly from elsewhere, whose commit is not known.
    pub fn git(&self) -> Option<Git> {
        (self.has_own_settings || self.source.is_some()).then(|| Git::in_folder(&self.settings.folder))
    }

    /// Whether the `cdk.json` of the app says that its assets stay in the storage of `cdk bootstrap`.
    pub fn uses_cdk_bootstrap_assets(&self) -> Result<bool> {
        let cdk_json = std::fs::read(self.settings.folder.join(CDK_JSON)).ok();
        Ok(uses_cdk_bootstrap_assets(None, cdk_json.as_deref())?)
    }

    /// Returns the output folder as the app gets it in `CDK_OUTDIR`.
    ///
    /// An app may depend on the spelling, for example if it calls `path.join(__dirname, app.outdir)`. So the path is
    /// relative wherever the CDK CLI would pass a relative path, even if it leads to a temporary folder.
    pub fn outdir(&self) -> PathBuf {
        if let Some(output) = &self.output {
            return output.clone();
        }
        if let (Some(source), Some(temporary)) = (&self.source, &self.temporary)
            && let Some(relative_folder) = relative_path(source, temporary.path())
        {
            return relative_folder.join(DEFAULT_OUTPUT);
        }
        self.assembly.clone()
    }

    /// Returns when the manifest of the assembly was written.
    pub fn synthesized_at(&self) -> Option<SystemTime> {
        self.assembly.join("manifest.json").metadata().and_then(|file| file.modified()).ok()
    }

    /// Returns the command with which CDK runs the app.
    pub fn command(&self) -> Option<String> {
        self.options.app.clone().or_else(|| self.settings.app().ok()?)
    }

    /// Runs `cdk synth` for the stacks, which prints their templates.
    pub fn print_templates(&self, config: &Config) -> Result<()> {
        assembly_lock::remove_stale(&self.assembly);

        let mut arguments = vec!["synth"];
        arguments.extend(self.stacks.iter().map(String::as_str));
        arguments.extend(config.quiet.then_some("--quiet"));
        arguments.extend(config.json.then_some("--json"));

        // The CLI runs the app's own command, and prints the templates to the standard output, which is not relayed.
        let other_app_command = None;
        let cdk_synth = cli::command(self, &arguments, other_app_command, config)?;
        relay::run(cdk_synth, Relayed::Errors, Route::for_command(config))
    }
}

/// Returns the relative path from one folder to another. On Windows, there is none between drives.
fn relative_path(from: &Path, to: &Path) -> Option<PathBuf> {
    let from = canonicalize(from).ok()?;
    let to = canonicalize(to).ok()?;

    let mut upwards = PathBuf::new();
    for ancestor in from.ancestors() {
        if let Ok(rest) = to.strip_prefix(ancestor) {
            return Some(upwards.join(rest));
        }
        upwards.push("..");
    }
    None
}

/// Finds a program in the folders of `PATH`.
pub fn on_path(name: &str) -> Option<PathBuf> {
    let folders = env::var_os("PATH")?;
    env::split_paths(&folders).map(|folder| folder.join(name)).find(|program| program.is_file())
}
