//! Sets search paths such as `PATH`, `PYTHONPATH` and `NODE_PATH` for a function that runs on this machine. In Lambda, the code is in
//! `/var/task` and the layers are in `/opt`. Locally both are temporary folders, so the paths have to point there.
//!
//! Source: AWS Lambda Developer Guide, "Layer paths for each Lambda runtime".

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use cdkd_core::local::Runtime;

use super::target::Environment;

/// The folders that take the place of `/var/task` and of `/opt`.
pub struct Folders {
    pub task: PathBuf,
    pub opt: PathBuf,
}

impl Folders {
    /// Moves the search paths from an environment to a command. The function's own entries come first, then the folders of the
    /// layers, and then the entries of the shell.
    pub fn set_search_paths(&self, runtime: &Runtime, environment: &mut Environment, command: &mut Command) {
        let mut paths = vec![
            ("PATH", vec![self.opt.join("bin")]),
            ("LD_LIBRARY_PATH", vec![self.task.join("lib"), self.opt.join("lib")]),
        ];
        match runtime {
            Runtime::Python(name) => {
                let packages = self.opt.join(format!("python/lib/{name}/site-packages"));
                paths.push(("PYTHONPATH", vec![packages, self.opt.join("python")]));
            }
            Runtime::Node => paths.push(("NODE_PATH", vec![self.opt.join("nodejs/node_modules")])),
            Runtime::Provided => {}
        }
        for (name, layer_folders) in paths {
            let function_entries = environment.take(name).unwrap_or_default();
            let function_entries = split(&function_entries).map(|folder| self.on_this_machine(folder));
            set(command, name, function_entries.chain(layer_folders).chain(from_shell(name)));
        }
    }

    /// Maps a path below `/var/task` or `/opt` to the local folder. Other paths stay as they are.
    fn on_this_machine(&self, folder: PathBuf) -> PathBuf {
        for (in_lambda, local) in [("/var/task", &self.task), ("/opt", &self.opt)] {
            if let Ok(rest) = folder.strip_prefix(in_lambda) {
                return local.join(rest);
            }
        }
        folder
    }
}

/// Splits a search path in the syntax of Linux, with colons.
pub fn split(list: &str) -> impl Iterator<Item = PathBuf> {
    list.split(':').filter(|folder| !folder.is_empty()).map(|folder| Path::new(folder).to_owned())
}

/// Returns the entries of a search path in the environment of this process.
pub fn from_shell(name: &str) -> Vec<PathBuf> {
    env::var_os(name).map_or_default(|list| env::split_paths(&list).collect())
}

/// Sets a search path for a command. Sets nothing if a folder contains the separator.
pub fn set(command: &mut Command, name: &str, folders: impl Iterator<Item = PathBuf>) {
    if let Ok(joined) = env::join_paths(folders) {
        command.env(name, joined);
    }
}
