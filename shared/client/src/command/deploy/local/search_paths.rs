//! The variables that list folders, such as `PATH`, for code that runs on this machine and not in Lambda.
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
        for (name, of_layers) in paths {
            let own = environment.take(name).unwrap_or_default();
            let own = split(&own).map(|folder| self.on_this_machine(folder));
            set(command, name, own.chain(of_layers).chain(from_shell(name)));
        }
    }

    fn on_this_machine(&self, folder: PathBuf) -> PathBuf {
        let mut places = [("/var/task", &self.task), ("/opt", &self.opt)].into_iter();
        let moved =
            places.find_map(|(in_lambda, here)| Some(here.join(folder.strip_prefix(in_lambda).ok()?)));
        moved.unwrap_or(folder)
    }
}

/// Splits a search path of Linux.
pub fn split(list: &str) -> impl Iterator<Item = PathBuf> {
    list.split(':').filter(|folder| !folder.is_empty()).map(|folder| Path::new(folder).to_owned())
}

pub fn from_shell(name: &str) -> Vec<PathBuf> {
    env::var_os(name).map(|list| env::split_paths(&list).collect()).unwrap_or_default()
}

pub fn set(command: &mut Command, name: &str, folders: impl Iterator<Item = PathBuf>) {
    command.envs(env::join_paths(folders).ok().map(|joined| (name, joined)));
}
