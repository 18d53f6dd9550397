//! What an account needs to install cdkd: the functions' archives, the definitions and the template.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use cdkd_archive::Archive;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::workspace;
use crate::{Architecture, Result, at};

/// The functions by the names of their crates. In AWS they are called `cdkd-{name}`.
pub const FUNCTIONS: [&str; 13] = [
    "adopt",
    "bootstrap",
    "collect-garbage",
    "drift",
    "provision",
    "publish-assets",
    "read-assembly",
    "rebuild-index",
    "resolve",
    "rewrite-template",
    "save-state",
    "scrub",
    "strong-ref-scan",
];

/// The state machines by the names of their definitions. In AWS they are called `cdkd-{name}`.
const MACHINES: [&str; 5] = ["deploy", "destroy", "drift", "plan", "scrub"];

/// The environment variable that names the folder with the [programs for the emulator](local_program), if they are built
/// already. Tests then do not wait for cargo while it builds something else.
pub const BUILT_PROGRAMS: &str = "CDKD_BUILT_PROGRAMS";

/// The files by name, and the template.
#[derive(Clone, Debug)]
pub struct Package {
    pub files: BTreeMap<String, Vec<u8>>,
    pub template: String,
    fingerprint: String,
    architecture: Architecture,
}

impl Package {
    /// Returns the package for the emulator. All functions start one binary where cargo has built it, because an emulator
    /// would take seconds to receive, hash and unpack thirteen copies.
    pub fn local() -> Result<Self> {
        let binary = local_program("cdkd-local")?;
        let built = fs::metadata(&binary).and_then(|file| file.modified()).map_err(at(&binary))?;
        let quoted = binary.to_string_lossy().replace('\'', r"'\''");
        // With the time in it, each build is new code for an installation.
        let archive = archive(format!("#!/bin/sh\n# {built:?}\nexec '{quoted}'\n").into_bytes())?;
        Self::from_archives(Architecture::OF_HOST, FUNCTIONS.map(|name| (name, archive.clone())))
    }

    /// Builds the package for an account, with one small binary for each function.
    pub fn release(architecture: Architecture) -> Result<Self> {
        let built = architecture.build(&FUNCTIONS)?;
        let pack = |name: &'static str| {
            let program = built
                .iter()
                .find(|program| program.name == name)
                .ok_or_else(|| format!("cargo built no `{name}`"))?;
            let content = fs::read(&program.path).map_err(at(&program.path))?;
            architecture.check(&content).map_err(|why| format!("Lambda cannot start `{name}`: {why}"))?;
            Ok((name, archive(content)?))
        };
        Self::from_archives(architecture, FUNCTIONS.into_iter().map(pack).collect::<Result<Vec<_>>>()?)
    }

    fn from_archives(
        architecture: Architecture,
        archives: impl IntoIterator<Item = (&'static str, Vec<u8>)>,
    ) -> Result<Self> {
        let mut files: BTreeMap<String, Vec<u8>> =
            archives.into_iter().map(|(name, archive)| (format!("cdkd-{name}.zip"), archive)).collect();
        for name in MACHINES {
            let path = workspace::root().join(format!("statemachine/{name}.asl.json"));
            files.insert(format!("{name}.asl.json"), fs::read(&path).map_err(at(&path))?);
        }
        let path = workspace::root().join("infra/template.yaml");
        let template = fs::read_to_string(&path).map_err(at(&path))?;
        Ok(Self { fingerprint: Self::fingerprint_of(&files, &template), files, template, architecture })
    }

    /// Returns a name that only packages with these contents have.
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    fn fingerprint_of(files: &BTreeMap<String, Vec<u8>>, template: &str) -> String {
        let mut hash = Sha256::new();
        for (name, content) in files {
            hash.update(name);
            hash.update(Sha256::digest(content));
        }
        hash.update(template);
        workspace::hex(&hash.finalize()[..8])
    }

    /// Writes everything into a folder, from which `cdkdctl install` installs it.
    pub fn write(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder).map_err(at(folder))?;
        let description = json!({
            "version": env!("CARGO_PKG_VERSION"),
            "architecture": self.architecture.name,
            "fingerprint": self.fingerprint,
        });
        let description = format!("{description:#}\n");
        let texts = [("template.yaml", self.template.as_bytes()), ("package.json", description.as_bytes())];
        let files = self.files.iter().map(|(name, content)| (name.as_str(), &**content)).chain(texts);
        for (name, content) in files {
            let path = folder.join(name);
            let _earlier = fs::remove_file(&path);
            fs::write(&path, content).map_err(at(&path))?;
        }
        Ok(())
    }

    /// Returns a folder with the package, below `target`.
    pub fn folder(&self) -> Result<PathBuf> {
        let folder = workspace::target().join("package-local");
        // Several tests may do this at the same time.
        let _lock = workspace::lock("package-local")?;
        let stamp = workspace::target().join("package-local.fingerprint");
        if fs::read_to_string(&stamp).ok().as_deref() != Some(&*self.fingerprint) {
            let _earlier = fs::remove_file(&stamp);
            self.write(&folder)?;
            fs::write(&stamp, &self.fingerprint).map_err(at(&stamp))?;
        }
        Ok(folder)
    }
}

/// Returns the archive of a function.
fn archive(bootstrap: Vec<u8>) -> Result<Vec<u8>> {
    Archive::default().executable("bootstrap", bootstrap).zip(6).map_err(|error| error.to_string())
}

/// The programs for the emulator by name, once they are built.
static BUILT: Mutex<BTreeMap<String, PathBuf>> = Mutex::new(BTreeMap::new());

/// Builds the programs for the emulator with Cargo's profile `release`, and lets this process use those.
pub fn use_release_programs() -> Result<()> {
    if std::env::var_os(BUILT_PROGRAMS).is_none() {
        let programs = ["--package=cdkd-local", "--package=cdkd-client", "--bin=cdkd-local", "--bin=cdkdctl"];
        *BUILT.lock().unwrap_or_else(PoisonError::into_inner) =
            build(&[&["--release"][..], &programs].concat())?;
    }
    Ok(())
}

/// Builds the programs that the emulator needs, once for each process, and returns the path of one of them.
pub fn local_program(name: &str) -> Result<PathBuf> {
    if let Some(folder) = std::env::var_os(BUILT_PROGRAMS) {
        return Ok(Path::new(&folder).join(name));
    }
    let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    if built.is_empty() {
        // The whole workspace is built, so that dependencies have the same features as in tests. With other features,
        // cargo would build the SDK a second time.
        *built = build(&["--workspace", "--bin", "cdkd-local", "--bin", "cdkdctl"])?;
    }
    built.get(name).cloned().ok_or_else(|| format!("cargo built no `{name}`"))
}

/// Builds a program of this workspace and returns where it is.
pub fn build_tool(name: &str) -> Result<PathBuf> {
    // The whole workspace is built, so that dependencies have the same features as in tests. With other features,
    // cargo would build the SDK a second time.
    let built = build(&["--workspace", "--bin", name])?;
    built.get(name).cloned().ok_or_else(|| format!("cargo built no `{name}`"))
}

/// Builds with cargo and returns the executables by name.
fn build(arguments: &[&str]) -> Result<BTreeMap<String, PathBuf>> {
    let built = workspace::executables(workspace::cargo().arg("build").args(arguments))?;
    Ok(built.into_iter().map(|executable| (executable.name, executable.path)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_function_is_packed() {
        let folder = workspace::root().join("functions");
        let mut found: Vec<String> = fs::read_dir(folder)
            .unwrap()
            .map(Result::unwrap)
            .filter(|entry| entry.path().is_dir())
            .map(|entry| entry.file_name().into_string().unwrap())
            .filter(|name| name != "local")
            .collect();
        found.sort();
        assert_eq!(found, FUNCTIONS);
    }

    /// A request to CloudFormation can contain a template of up to 51,200 bytes (AWS CloudFormation User
    /// Guide, "Quotas").
    #[test]
    fn documents_say_how_a_template_of_this_size_is_deployed() {
        let read = |path: &str| fs::read_to_string(workspace::root().join(path)).unwrap();
        if read("infra/template.yaml").len() <= 51_200 {
            return;
        }
        let text = read("docs/reference/installation.md");
        let commands: Vec<&str> =
            text.split("$ ").filter(|command| command.contains("/template.yaml \\")).collect();
        assert!(!commands.is_empty(), "no command deploys the template");
        for command in commands {
            assert!(command.contains("--s3-bucket"), "{command}");
        }
    }
}
