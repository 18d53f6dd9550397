//! Runs the `tsc` part of an app command such as `npx tsc --noEmit && npx tsx bin/app.ts` as a process of its own.
//!
//! If `tsc` only checks types and writes no files, the caller can run the app at the same time, which shortens the synthesis.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cdkd_client::Result;
use serde_json::Value;

use super::find_in_node_modules;
use crate::app::relay::{self, Relayed, Route};

pub struct TypeCheck {
    program: PathBuf,
    arguments: Vec<String>,
    folder: PathBuf,
    route: Route,
    /// Whether the app has to wait for `tsc`, because `tsc` writes files.
    pub runs_first: bool,
}

impl TypeCheck {
    /// Returns `None` if TypeScript is not installed in the `node_modules` of the app.
    pub fn find(folder: &Path, arguments: Vec<String>, route: Route) -> Option<Self> {
        let program = find_in_node_modules(folder, ".bin/tsc")?;
        let mut check = Self { program, arguments, folder: folder.to_owned(), route, runs_first: true };
        check.runs_first = check.writes_files();
        Some(check)
    }

    /// Whether `tsc` may write files that the app or its assets need.
    fn writes_files(&self) -> bool {
        let Ok(shown) = self.command().arg("--showConfig").output() else { return true };
        let configuration: Value = serde_json::from_slice(&shown.stdout).unwrap_or_default();
        let is_on = |option: &str| configuration["compilerOptions"][option] == true;

        // With these options, `tsc` writes a `.tsbuildinfo` file despite `noEmit`, and that may lie in the folder of
        // an asset.
        let writes_cache = is_on("incremental") || is_on("composite");
        writes_cache || !is_on("noEmit")
    }

    pub fn run(&self) -> Result<()> {
        relay::run_other(self.command(), Relayed::Both, self.route, "`tsc` failed")
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).current_dir(&self.folder).stdin(Stdio::null());
        command
    }
}
