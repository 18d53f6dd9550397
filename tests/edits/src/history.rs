//! The commits of the app, which `tests/apps/changing/synthesize.js` chooses, synthesizes and describes.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::process::Command;

use cdkd_test_support::{node, workspace};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Result, Way};

/// Which commits a history has after the first.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Wanted {
    Drawn {
        seed: u32,
        edits: usize,
    },
    /// The names of the edits of each commit.
    Listed(Vec<Vec<String>>),
}

impl Wanted {
    /// Each commit is the names of its edits, separated by commas.
    pub fn listed(commits: &[impl AsRef<str>]) -> Self {
        Self::Listed(
            commits.iter().map(|commit| commit.as_ref().split(',').map(str::to_owned).collect()).collect(),
        )
    }
}

impl fmt::Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drawn { seed, .. } => write!(f, "seed {seed}"),
            Self::Listed(_) => f.write_str("listed edits"),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub(crate) struct Commit {
    pub edits: Vec<String>,
    pub assembly: PathBuf,
    pub stages: BTreeMap<String, Stage>,
    /// Whether a construct has another id or stack than before.
    pub renames: bool,
    /// The entries of the mapping file, if a stack has another name.
    pub mapping: BTreeMap<String, String>,
    /// The stacks that are deployed without the others.
    pub alone: Vec<String>,
    /// The part of the hint that is followed, if CloudFormation would refuse to deploy these stacks alone.
    pub hint: Option<String>,
    /// Whether the consumers and readers of these stacks have to follow them.
    pub updates_consumers: bool,
    /// Whether the app has lost a stack.
    pub prunes: bool,
    /// Whether Lambda needs seconds for each update of a function.
    pub has_slow_updates: bool,
    /// The addresses of the functions that somebody changes by hand before the deploy.
    pub hotfixed: Vec<String>,
    /// Whether the password is rotated after the deploy.
    pub rotates_secret: bool,
}

/// What the app says about a stage. An address is `Stack.LogicalId`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Stage {
    /// The digest of its templates.
    pub digest: String,
    pub alias: String,
    /// What the function answers.
    pub answer: String,
    /// Whether the function has the password in a variable.
    pub has_password: bool,
    pub api: String,
    #[serde(rename = "apiStage")]
    pub name_in_api: String,
    /// Each is a method and a path, such as `GET /orders`.
    pub routes: Vec<String>,
    /// The resources that hold data, by what they are for.
    pub stores: BTreeMap<String, Store>,
    /// The addresses of the work groups and of the app's own custom resources, whose deletes need consent too.
    pub guarded: Vec<String>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Store {
    pub address: String,
    /// Those of the template, without tags.
    pub properties: Value,
}

/// Its cloud assemblies are deleted when it is dropped.
#[derive(Debug)]
pub struct History {
    pub(crate) wanted: Wanted,
    pub(crate) commits: Vec<Commit>,
    folder: PathBuf,
}

impl History {
    pub fn synthesize(wanted: Wanted) -> Result<Self> {
        let name = format!("edits/{}-{:?}", std::process::id(), std::thread::current().id());
        let mut history = Self { wanted, commits: Vec::new(), folder: workspace::target().join(name) };
        let output = Command::new(node::program()?)
            .arg(workspace::root().join("tests/apps/changing/synthesize.js"))
            .arg(&history.folder)
            .arg(json!(history.wanted).to_string())
            .env("NODE_PATH", workspace::npm_packages()?)
            .output()
            .map_err(|error| format!("Node.js: {error}"))?;
        if !output.status.success() {
            return Err(format!("the synthesis has failed: {}", String::from_utf8_lossy(&output.stderr)));
        }
        history.commits =
            serde_json::from_slice(&output.stdout).map_err(|error| format!("the commits: {error}"))?;
        Ok(history)
    }

    /// Returns the command that deploys the commits up to this one again.
    pub(crate) fn command_up_to(&self, number: usize, ways: &[Way]) -> String {
        let ways: Vec<String> = ways.iter().map(Way::to_string).collect();
        let mut words = vec![format!("cargo xtask explore edits --ways {}", ways.join(","))];
        words.extend(
            self.commits[1..=number].iter().map(|commit| format!("--commit {}", commit.edits.join(","))),
        );
        words.extend((number == 0).then(|| "--edits 0".to_owned()));
        words.join(" ")
    }
}

impl Drop for History {
    fn drop(&mut self) {
        let _removed = std::fs::remove_dir_all(&self.folder);
    }
}
