//! Builds this version of cdkd or an earlier one, so that the two can be compared on emulators.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use cdkd_test_support::{Package, local_program, workspace};

type Result<T> = std::result::Result<T, String>;

/// A build of cdkd for the emulator.
pub struct Version {
    /// The path of `cdkdctl`.
    pub program: PathBuf,
    pub package: PathBuf,
}

impl Version {
    /// Builds the working tree.
    pub fn current() -> Result<Self> {
        Ok(Self { program: local_program("cdkdctl")?, package: Package::local()?.folder()? })
    }

    /// Builds a revision for the emulator.
    pub fn build(revision: &str) -> Result<Self> {
        // The alias `xtask` would be joined with that of this checkout, which is a parent folder.
        let clone = cargo_in_clone(revision, &["run", "--bin=cdkd-build", "--", "package", "--local"])?;

        Ok(Self { program: clone.join("target/debug/cdkdctl"), package: clone.join("target/package") })
    }
}

/// Runs cargo for a revision in a clone, which stays for the next time. Returns the folder of that clone.
pub fn cargo_in_clone(revision: &str, arguments: &[&str]) -> Result<PathBuf> {
    let commit = resolve_commit(revision)?;
    let clone = workspace::target().join("earlier-version");
    let git = |arguments: &[&str]| workspace::run(Command::new("git").arg("-C").arg(&clone).args(arguments));

    fs::create_dir_all(&clone).map_err(|error| format!("{}: {error}", clone.display()))?;
    git(&["init", "--quiet"])?;
    git(&["fetch", "--quiet", &workspace::root().to_string_lossy(), &commit])?;
    git(&["checkout", "--quiet", "--force", &commit])?;

    // Its programs must not replace those of this checkout.
    let mut cargo = workspace::cargo();
    cargo.current_dir(&clone).env_remove("CARGO_TARGET_DIR").env_remove(cdkd_build::BUILT_PROGRAMS);
    workspace::run(cargo.args(arguments))?;
    Ok(clone)
}

fn resolve_commit(revision: &str) -> Result<String> {
    let mut git = Command::new("git");
    git.args(["rev-parse", "--verify", "--quiet", "--end-of-options", &format!("{revision}^{{commit}}")]);
    let output = git.current_dir(workspace::root()).output().map_err(|error| format!("git: {error}"))?;

    if !output.status.success() {
        return Err(format!("this repository has no commit `{revision}`"));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
