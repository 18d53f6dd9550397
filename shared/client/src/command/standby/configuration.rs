//! Notices changes of the files that the CDK CLI, the package manager and Node.js read before the first module of an app.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{env, fs};

/// These count in the folder of the first module and in all above it, where a workspace has its dependencies.
const OF_PROJECT: [&str; 10] = [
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
const OF_USER: [&str; 3] = [".aws/config", ".aws/credentials", ".cdk.json"];
const NAMED_BY: [&str; 2] = ["AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"];

/// The time of the last change and the size of each file, or `None` if it does not exist.
pub struct Configuration(BTreeMap<PathBuf, Option<(SystemTime, u64)>>);

impl Configuration {
    /// Both paths have to be absolute.
    pub fn of(app: &Path, entry: &Path) -> Self {
        let mut files: Vec<PathBuf> = NAMED_BY.iter().filter_map(env::var_os).map(PathBuf::from).collect();
        for folder in app.ancestors().chain(entry.ancestors().skip(1)) {
            files.extend(OF_PROJECT.map(|name| folder.join(name)));
        }
        if let Some(home) = env::home_dir() {
            files.extend(OF_USER.map(|name| home.join(name)));
        }
        Self(files.into_iter().map(|file| (file.clone(), stamp(&file))).collect())
    }

    pub fn has_changed(&self) -> bool {
        self.0.iter().any(|(file, before)| stamp(file) != *before)
    }
}

fn stamp(file: &Path) -> Option<(SystemTime, u64)> {
    let found = fs::metadata(file).ok().filter(fs::Metadata::is_file)?;
    Some((found.modified().ok()?, found.len()))
}
