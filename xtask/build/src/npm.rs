//! The npm packages of a published version: a launcher, `cdkdctl` for this system, and the functions. None has a script.

use std::env::consts::{ARCH, EXE_SUFFIX, OS};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use cdkd_archive::Archive;
use serde_json::{Value, json};

use crate::{Result, at, workspace};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The systems for which the release workflow builds `cdkdctl`, as Node.js calls them.
const PLATFORMS: [&str; 5] = ["darwin-arm64", "darwin-x64", "linux-arm64", "linux-x64", "win32-x64"];

/// Packs a `cdkdctl` of this system and the package in a folder. Returns the paths of the three tarballs in `out`.
pub fn npm_tarballs(program: &Path, package: &Path, out: &Path) -> Result<[PathBuf; 3]> {
    let read = |path: &Path| fs::read(path).map_err(at(path));
    let os = [("macos", "darwin"), ("windows", "win32")]
        .iter()
        .find(|pair| pair.0 == OS)
        .map_or(OS, |pair| pair.1);
    let cpu = if ARCH == "aarch64" { "arm64" } else { "x64" };
    let optional: Value = PLATFORMS.iter().map(|platform| (format!("cdkdctl-{platform}"), VERSION)).collect();
    let launcher = json!({
        "name": "cdkdctl", "description": "Deploys AWS CDK apps with the cdkd in your AWS account", "bin": { "cdkdctl": "cdkdctl.js" },
        "engines": { "node": ">=26" }, "dependencies": { "cdkdctl-functions": VERSION }, "optionalDependencies": optional,
    });
    let binary = json!({ "name": format!("cdkdctl-{os}-{cpu}"), "description": "cdkdctl for one platform", "os": [os], "cpu": [cpu] });
    let functions = json!({ "name": "cdkdctl-functions", "description": "What `cdkdctl install` installs in an account" });
    let of_package = Archive::from_folder(package)?;
    let add = |files: Archive, (name, content): (&str, &[u8])| {
        files.file(&format!("package/{name}"), content.to_vec())
    };
    let script = read(&workspace::root().join("infra/npm/cdkdctl.js"))?;
    Ok([
        pack(launcher, Archive::default().executable("cdkdctl.js", script), out)?,
        pack(binary, Archive::default().executable(&format!("cdkdctl{EXE_SUFFIX}"), read(program)?), out)?,
        pack(functions, of_package.files().fold(Archive::default(), add), out)?,
    ])
}

/// Returns the repository whose workflow makes the package. npm compares it with that of the provenance.
fn repository(variable: impl Fn(&str) -> Option<String>) -> Option<Value> {
    let url = format!("git+{}/{}.git", variable("GITHUB_SERVER_URL")?, variable("GITHUB_REPOSITORY")?);
    Some(json!({ "type": "git", "url": url }))
}

fn pack(mut manifest: Value, files: Archive, out: &Path) -> Result<PathBuf> {
    manifest["version"] = VERSION.into();
    manifest["license"] = env!("CARGO_PKG_LICENSE").into();
    if let Some(repository) = repository(|name| env::var(name).ok()) {
        manifest["repository"] = repository;
    }
    let name = manifest["name"].as_str().unwrap_or_default();
    let licence = workspace::root().join("LICENSE");
    let stage = out.join(name);
    let tarball = format!("{name}-{VERSION}.tgz");
    let files = files.file("LICENSE", fs::read(&licence).map_err(at(&licence))?);
    files.file("package.json", format!("{manifest:#}\n").into_bytes()).unpack(&stage.join("package"))?;
    workspace::run(
        Command::new("tar").args(["-czf", &format!("../{tarball}"), "package"]).current_dir(&stage),
    )?;
    fs::remove_dir_all(&stage).map_err(at(&stage))?;
    Ok(out.join(tarball))
}

#[cfg(test)]
mod tests;
