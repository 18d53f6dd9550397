//! Runs the `tsc` of an app's command, beside the app if it writes no files.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use serde_json::Value;

use super::installed;
use crate::relay::{self, Relayed};

pub struct TypeCheck {
    program: PathBuf,
    arguments: Vec<String>,
    folder: PathBuf,
    /// Whether it compiles files that the app or its assets may need.
    pub writes_files: bool,
}

impl TypeCheck {
    /// Returns `None` if the app has no `tsc` of its own.
    pub fn find(folder: &Path, arguments: Vec<String>) -> Option<Self> {
        let program = installed(folder, ".bin/tsc")?;
        let mut check = Self { program, arguments, folder: folder.to_owned(), writes_files: true };
        let shown = check.command().arg("--showConfig").output().ok()?;
        let configuration: Value = serde_json::from_slice(&shown.stdout).unwrap_or_default();
        let is_on = |option: &str| configuration["compilerOptions"][option] == true;
        // The last two options write a cache, which may lie in the folder of an asset.
        check.writes_files = !is_on("noEmit") || is_on("incremental") || is_on("composite");
        Some(check)
    }

    pub fn run(&self) -> Result<()> {
        relay::run(self.command(), Relayed::Both)
            .map_err(|_| Error::of(Code::SynthesisFailed, "`tsc` has failed").hint("see its output above"))
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).current_dir(&self.folder).stdin(Stdio::null());
        command
    }
}
