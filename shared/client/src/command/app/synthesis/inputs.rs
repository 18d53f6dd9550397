//! Computes a digest of everything that the CDK CLI, the package manager and Node.js read before they load the app's own code.
//!
//! Two shortcuts are valid only while this digest stays the same: the cached environment of the CLI (`recording`), and the process that
//! `watch` starts in advance (`standby`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{env, fs};

use cdkd_core::digest::Digest;
use serde_json::json;

use super::app_command::AppCommand;
use super::environment::is_recordable;
use super::recorder::own_variables;
use super::{cli, find_in_node_modules};
use crate::app::App;
use crate::app::settings::{read_json, variable};
use crate::config::{Config, variables};

/// Files that are looked for in the folder of the app, in that of its entry module, and in all folders above, where a workspace has its
/// dependencies.
const PROJECT_FILES: [&str; 10] = [
    ".npmrc",
    "bun.lock",
    "cdk.context.json",
    "cdk.json",
    "node_modules/.package-lock.json",
    "package-lock.json",
    "package.json",
    "pnpm-lock.yaml",
    "tsconfig.json",
    "yarn.lock",
];
/// Files in the user's home directory.
const HOME_FILES: [&str; 3] = [".aws/config", ".aws/credentials", ".cdk.json"];
/// Variables whose values are the paths of further files.
const PATH_VARIABLES: [&str; 2] = ["AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"];
/// The suffixes of other variables that influence the CLI, such as `AWS_DEFAULT_REGION`.
const VARIABLE_SUFFIXES: [&str; 3] = ["_PROFILE", "_REGION", "NODE_OPTIONS"];

/// Returns a digest of the app's command, the files, the variables and the version of the CLI. Returns `None` if
/// there is no app to run, or if the CLI is not installed.
pub fn digest(app: &App) -> Option<Digest> {
    let folder = app.source.as_ref()?.canonicalize().ok()?;
    let command = app.command()?;

    let files = input_files(&folder, &command)?;
    let mut file_digests = BTreeMap::new();
    for file in files.iter().filter(|file| file.is_file()) {
        file_digests.insert(file.to_string_lossy(), fs::read(file).ok().map(|bytes| Digest::compute(&bytes)));
    }

    let mut variables = own_variables();
    variables.retain(|name, _| is_input_variable(name));

    let inputs = json!([command, cli_version(&folder), file_digests, variables]);
    Some(Digest::compute(inputs.to_string().as_bytes()))
}

/// Returns the files that may be read before the app's code, whether they exist or not. Returns `None` if the CLI is not installed.
fn input_files(app_folder: &Path, command: &str) -> Option<BTreeSet<PathBuf>> {
    let mut files: BTreeSet<PathBuf> =
        PATH_VARIABLES.iter().filter_map(env::var_os).map(PathBuf::from).collect();

    for ancestor in app_folder.ancestors() {
        files.extend(PROJECT_FILES.map(|name| ancestor.join(name)));
    }
    if let Some(app_command) = AppCommand::parse(command)
        && let Ok(entry_module) = app_folder.join(app_command.entry).canonicalize()
    {
        for ancestor in entry_module.ancestors().skip(1) {
            files.extend(PROJECT_FILES.map(|name| ancestor.join(name)));
        }
    }
    if let Some(home) = env::home_dir() {
        files.extend(HOME_FILES.map(|name| home.join(name)));
    }
    files.insert(cli::program(app_folder).ok()?);
    Some(files)
}

fn is_input_variable(name: &str) -> bool {
    name.starts_with(variables::PREFIX)
        || is_recordable(name)
        || VARIABLE_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

/// Reads the version of the CLI from its `package.json`. Returns `None` if a version manager hides the package.
pub fn cli_version(folder: &Path) -> Option<String> {
    let program = cli::program(folder).ok()?.canonicalize().ok()?;
    let enclosing_package = program.parent()?.parent()?.to_owned();

    // With npm, `cdk` is a link to `aws-cdk/bin/cdk`, so the package is two levels above it. With pnpm, it is a
    // script outside of the package, which is then found in `node_modules`.
    let packages = [enclosing_package].into_iter().chain(find_in_node_modules(&program, "aws-cdk"));
    for package in packages {
        if let Ok(manifest) = read_json(&package.join("package.json"))
            && manifest["name"] == "aws-cdk"
        {
            return manifest["version"].as_str().map(str::to_owned);
        }
    }
    None
}

/// Whether the CLI or Node.js runs a build command, a plugin or a module of the user before the app. The inputs of such code are unknown,
/// so no digest can cover them.
pub fn runs_user_code_early(app: &App, config: &Config) -> bool {
    let has_build_command = is_cli_option_set("build", app, config);
    // `-p` is the short form of `--plugin`.
    let has_plugin = is_cli_option_set("plugin", app, config) || has_variable_for_flag("-p");
    let node_options = variable("NODE_OPTIONS").unwrap_or_default();
    let may_preload_module = !node_options.split_whitespace().all(is_harmless_node_option);

    has_build_command || has_plugin || may_preload_module
}

/// Whether a key of `cdk.json`, a variable or a flag sets an option of the CLI.
fn is_cli_option_set(name: &str, app: &App, config: &Config) -> bool {
    app.settings.has(name) || has_variable_for_flag(&format!("--{name}")) || config.origin(name).is_some()
}

fn has_variable_for_flag(flag: &str) -> bool {
    variables::value_of(flag).is_some_and(|value| !value.is_empty())
}

fn is_harmless_node_option(option: &str) -> bool {
    ["--enable-source-maps", "--max-", "--max_", "--no-"].iter().any(|prefix| option.starts_with(prefix))
}
