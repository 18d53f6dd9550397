//! Finds the Node.js of this machine, which runs CDK apps and the emulator's functions.

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use crate::Result;

/// The oldest major version that the workspace supports.
const REQUIRED: u32 = 26;

static PROGRAM: LazyLock<Result<PathBuf>> = LazyLock::new(|| {
    let output = Command::new("node").args(["--print", "`${process.version} ${process.execPath}`"]).output();
    let output = output.map_err(|error| refusal(&format!("`node` does not start: {error}")))?;
    if !output.status.success() {
        return Err(refusal(&format!("`node` fails: {}", String::from_utf8_lossy(&output.stderr).trim())));
    }
    recent_program(String::from_utf8_lossy(&output.stdout).trim())
});

/// Returns the program that `node` on the path starts.
///
/// A version manager puts a launcher on the path that needs the user's home folder, and tests run without it.
pub fn program() -> Result<PathBuf> {
    PROGRAM.clone()
}

/// Returns a value for `PATH`: these folders, then that of Node.js with its `npm` and `npx`, then those of this process.
pub fn path_after(first: &[&Path]) -> Result<OsString> {
    let node = program()?;
    let first = first.iter().copied().chain(node.parent()).map(Path::to_path_buf);
    let others = env::var_os("PATH").unwrap_or_default();
    env::join_paths(first.chain(env::split_paths(&others))).map_err(|error| error.to_string())
}

/// Reads an answer such as `v26.1.0 /usr/bin/node`.
fn recent_program(answer: &str) -> Result<PathBuf> {
    let (version, program) = answer.split_once(' ').unwrap_or((answer, ""));
    let major = version.trim_start_matches('v').split('.').next().and_then(|major| major.parse::<u32>().ok());
    if major.is_some_and(|major| major >= REQUIRED) {
        Ok(program.into())
    } else {
        Err(refusal(&format!("the `node` on the path has the version `{version}`")))
    }
}

fn refusal(cause: &str) -> String {
    format!(
        "Node.js {REQUIRED} or later is needed, but {cause}\n\
         hint: run `brew install node` on macOS, or `nvm install {REQUIRED}` if you use nvm"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_version_is_refused_by_name() {
        assert_eq!(recent_program("v26.0.0 /My Tools/node"), Ok("/My Tools/node".into()));
        assert_eq!(recent_program("v100.2.1 /bin/node"), Ok("/bin/node".into()));

        for (answer, named) in
            [("v24.19.0 /bin/node", "`v24.19.0`"), ("v8.1.0 /bin/node", "`v8.1.0`"), ("", "``")]
        {
            let error = recent_program(answer).unwrap_err();
            assert!(error.contains("Node.js 26 or later") && error.contains(named), "{error}");
        }
    }
}
