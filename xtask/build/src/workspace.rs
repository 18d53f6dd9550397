//! Paths in this workspace, and the private Python environment of the emulator.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::{Result, at, node};

/// Returns the root of the workspace.
pub fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).unwrap_or(package)
}

/// Returns the folder for everything that is not in the repository. It does not follow the settings of cargo,
/// because its content is not cargo's.
pub fn target() -> PathBuf {
    root().join("target")
}

/// Returns the path of a program in the private Python environment.
pub fn python_tool(name: &str) -> PathBuf {
    target().join("venv/bin").join(name)
}

/// Returns a command that runs cargo at the root of the workspace, as if it were called from a shell.
///
/// Cargo sets variables such as `CARGO_MANIFEST_DIR` for the programs that it runs or tests. They are
/// removed, because the build script of `ring` runs again whenever one of them changes. Then `ring` and all
/// that depends on it are built again, which is most of the code.
pub fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root());
    for (name, _) in std::env::vars_os() {
        let is_of_package =
            |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
        if name.to_str().is_some_and(is_of_package) {
            cargo.env_remove(name);
        }
    }
    cargo
}

/// A program that cargo has built.
#[derive(Debug)]
pub struct Executable {
    pub name: String,
    pub path: PathBuf,
    /// The folder of its package.
    pub package: PathBuf,
    pub has_tests: bool,
}

/// Runs a command of cargo that builds programs, shows its progress, and returns them.
pub fn executables(cargo: &mut Command) -> Result<Vec<Executable>> {
    cargo.arg("--message-format=json-render-diagnostics").stdin(Stdio::null()).stderr(Stdio::inherit());
    let output = cargo.output().map_err(|error| format!("cargo: {error}"))?;
    if !output.status.success() {
        return Err("the build has failed".into());
    }
    let executable = |line: &str| {
        let message: Value = serde_json::from_str(line).ok()?;
        Some(Executable {
            name: message["target"]["name"].as_str()?.to_owned(),
            path: message["executable"].as_str()?.into(),
            package: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
            has_tests: message["profile"]["test"] == true,
        })
    };
    Ok(String::from_utf8_lossy(&output.stdout).lines().filter_map(executable).collect())
}

/// Checks that a generated file of the repository has this text. If not, writes it and fails, so that it gets committed.
pub fn check_generated(file: &str, text: &str) -> Result<()> {
    let path = root().join(file);
    if fs::read_to_string(&path).is_ok_and(|found| found.lines().eq(text.lines())) {
        return Ok(());
    }
    fs::write(&path, text).map_err(at(&path))?;
    Err(format!("{file} was out of date and has been written anew; commit it"))
}

/// Returns the folder in which Python keeps compiled modules, for `PYTHONPYCACHEPREFIX`.
///
/// Without compiled modules, each start of the emulator takes two seconds longer. Python then ignores those
/// beside the sources, so `pip` creates none.
pub fn python_cache() -> PathBuf {
    target().join("pycache")
}

/// Creates or updates the private Python environment (`infra/local/requirements.txt`). Returns its Python.
///
/// The environment also contains the packages for functions on Node.js (`infra/local/aws-sdk`).
pub fn python() -> Result<PathBuf> {
    let venv = target().join("venv");
    let requirements = root().join("infra/local/requirements.txt");
    let packages = root().join("infra/local/aws-sdk/package-lock.json");
    let mut wanted = fs::read(&requirements).map_err(at(&requirements))?;
    wanted.extend(fs::read(&packages).map_err(at(&packages))?);
    let wanted = hex(&Sha256::digest(wanted));
    let python = python_tool("python");
    // Several tests may do this at the same time.
    let _lock = lock("venv")?;
    let stamp = venv.join(".requirements");
    if python.exists() && fs::read_to_string(&stamp).is_ok_and(|found| found == wanted) {
        return Ok(python);
    }

    // A missing Node.js is reported before the long installation.
    let path = node::path_after(&[])?;
    if !python.exists() {
        run(Command::new(recent_python()?).args(["-m", "venv"]).arg(&venv))?;
    }
    run(Command::new(&python)
        .args([
            "-m",
            "pip",
            "install",
            "--quiet",
            "--no-compile",
            "--disable-pip-version-check",
            "--requirement",
        ])
        .arg(&requirements))?;
    run(Command::new(&python)
        .arg(root().join("infra/local/launcher.py"))
        .arg("install-sdk")
        .env("PATH", path))?;
    fs::write(&stamp, wanted).map_err(at(&stamp))?;
    Ok(python)
}

/// Returns the name of a Python that can run the emulator. The `python3` of macOS is too old, but a newer one may be beside it.
fn recent_python() -> Result<&'static str> {
    const IS_RECENT: &str = "import sys, ensurepip; sys.exit(sys.version_info < (3, 11, 4))";

    for name in ["python3", "python3.13", "python3.12", "python3.11", "python3.14"] {
        if Command::new(name).args(["-c", IS_RECENT]).output().is_ok_and(|ended| ended.status.success()) {
            return Ok(name);
        }
    }
    Err("the emulator needs Python 3.11.4 or later with `venv`, and the path has none\n\
         hint: run `brew install python@3.13` on macOS, or `apt install python3-venv` on Debian and Ubuntu"
        .into())
}

/// Installs the npm packages of the sample apps, once for the Python environment. Returns their folder.
pub fn npm_packages() -> Result<PathBuf> {
    npm_packages_of("tests/apps")
}

/// Does the same as [`npm_packages`] for the project in another folder of the workspace.
pub fn npm_packages_of(project: &str) -> Result<PathBuf> {
    let program = format!(
        "import sys; sys.path.insert(0, 'infra/local'); from pathlib import Path; \
         from localaws.runtimes import install_packages; print(install_packages(Path('{project}')))"
    );
    let mut command = Command::new(python()?);
    command.args(["-c", &program]).current_dir(root()).env("PYTHONPYCACHEPREFIX", python_cache());
    command.env("PATH", node::path_after(&[])?);
    let output = command.output().map_err(|error| format!("python: {error}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().into())
}

/// Takes a lock that one process of this workspace can hold at a time. It is held until the file is dropped.
pub fn lock(name: &str) -> Result<fs::File> {
    fs::create_dir_all(target()).map_err(at(&target()))?;
    let path = target().join(format!("{name}.lock"));
    let file = fs::File::create(&path).map_err(at(&path))?;
    file.lock().map_err(at(&path))?;
    Ok(file)
}

/// Runs a program to its end. Its output goes to the standard error of this process.
pub fn run(command: &mut Command) -> Result<()> {
    let shown = format!("{command:?}");
    let status = command.stdin(Stdio::null()).stdout(std::io::stderr()).status();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{shown}: {status}")),
        Err(error) => Err(format!("{shown}: {error}")),
    }
}

/// Returns bytes as hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write as _;
    bytes.iter().fold(String::new(), |mut text, byte| {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}
