//! The archive of a published version: `cdkdctl` for this system, and the package beside it.

use std::env::consts::{ARCH, EXE_SUFFIX, OS};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Result, at, npm_tarballs, workspace};

/// Builds `cdkdctl`, and packs it with the package in a folder. Returns the path of the archive. The npm packages with the
/// same contents are in `target/npm`.
pub fn distribution_archive(package: &Path) -> Result<PathBuf> {
    let files = cdkd_archive::Archive::from_folder(package)?;
    let mut cargo = workspace::cargo();
    cargo.args(["build", "--profile=command", "--locked", "--package=cdkd-client", "--bin=cdkdctl"]);
    let program = workspace::executables(&mut cargo)?.pop().ok_or("cargo built no `cdkdctl`")?.path;
    let npm = workspace::target().join("npm");
    let _earlier = fs::remove_dir_all(&npm);
    npm_tarballs(&program, package, &npm)?;
    let stage = workspace::target().join("archive");
    let _earlier = fs::remove_dir_all(&stage);
    files.unpack(&stage.join("cdkdctl/package"))?;
    fs::copy(&program, stage.join(format!("cdkdctl/cdkdctl{EXE_SUFFIX}"))).map_err(at(&program))?;
    let name = format!("cdkdctl-{OS}-{}.tar.gz", if ARCH == "aarch64" { "arm64" } else { ARCH });
    workspace::run(Command::new("tar").args(["-czf", &format!("../{name}"), "cdkdctl"]).current_dir(stage))?;
    Ok(workspace::target().join(name))
}
