//! Finds the application that is to be deployed, and synthesizes it.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use cdkd_client::{Assembly, Result};
use cdkd_core::assets::mode::{CDK_JSON, opted_out};
use cdkd_core::{Code, Error};

use crate::settings;
use crate::terminal::Terminal;

/// An application and the stacks of it that are meant.
#[derive(Debug, PartialEq, Eq)]
pub struct App {
    /// The folder with the cloud assembly.
    pub folder: PathBuf,
    /// The folder of the app, if it has to be synthesized first.
    pub source: Option<PathBuf>,
    pub stacks: Vec<String>,
}

impl App {
    /// Reads the arguments of a command. The first one may be a folder, and all others name stacks.
    pub fn find(names: &[String]) -> Result<Self> {
        let is_folder = |name: &String| {
            let path = Path::new(name);
            path.join("cdk.json").is_file() || path.join("manifest.json").is_file()
        };
        let (path, stacks) = match names.split_first() {
            Some((first, stacks)) if is_folder(first) => (PathBuf::from(first), stacks),
            _ => (PathBuf::from("."), names),
        };
        let stacks = stacks.to_vec();
        if path.join(CDK_JSON).is_file() {
            let output = settings::text(&path, "output")?.unwrap_or_else(|| "cdk.out".to_owned());
            return Ok(Self { folder: path.join(output), source: Some(path), stacks });
        }
        if path.join("manifest.json").is_file() {
            return Ok(Self { folder: path, source: None, stacks });
        }
        let error =
            Error::new(Code::AppNotFound, "the current folder has neither a `cdk.json` nor a cloud assembly");
        Err(error.hint("change to the folder of the app, or name it: `cdkdctl deploy path/to/app`").into())
    }

    /// Whether the `cdk.json` of the app says that its assets stay in the storage of `cdk bootstrap`. The cloud assembly does not
    /// contain this file.
    pub fn uses_cdk_bootstrap_assets(&self) -> Result<bool> {
        let settings = self.source.as_ref().and_then(|source| std::fs::read(source.join(CDK_JSON)).ok());
        Ok(opted_out(None, settings.as_deref())?)
    }

    /// Synthesizes the app if necessary, and reads its cloud assembly.
    pub fn assembly(&self, profile: Option<&str>, terminal: &Terminal) -> Result<Assembly> {
        if let Some(source) = &self.source {
            terminal.note(&format!("synthesizing {}", source.display()));
            synthesize(source, profile)?;
        }
        Assembly::open(&self.folder)
    }
}

/// Runs `cdk synth` with the CDK command line tool of the app, or with that on the path.
fn synthesize(source: &Path, profile: Option<&str>) -> Result<()> {
    let name = if cfg!(windows) { "cdk.cmd" } else { "cdk" };
    let own = source.join("node_modules/.bin").join(name);
    let own = own.canonicalize().ok().filter(|own| own.is_file());
    let program = own.or_else(|| on_path(name)).ok_or_else(|| {
        Error::new(Code::SynthesisFailed, "the command line tool of CDK is not installed")
            .hint("run `npm install --save-dev aws-cdk` in the folder of the app")
    })?;
    // The tool would take the profile of the settings, unless it is told another one, or an empty one for none.
    let is_other = settings::text(source, "profile")?.as_deref() != profile;
    let synth = Command::new(&program)
        .args(["synth", "--quiet"])
        .args(is_other.then(|| ["--profile", profile.unwrap_or_default()]).into_iter().flatten())
        .current_dir(source)
        // The standard output is for the result of this command.
        .stdout(std::io::stderr())
        .status();
    let failed = |message: String| Error::new(Code::SynthesisFailed, message);
    match synth {
        Ok(status) if status.success() => Ok(()),
        Ok(_) => Err(failed("`cdk synth` has failed".to_owned()).hint("it says why above").into()),
        Err(error) => Err(failed(format!("{}: {error}", program.display())).into()),
    }
}

fn on_path(name: &str) -> Option<PathBuf> {
    let folders = env::var_os("PATH")?;
    env::split_paths(&folders).map(|folder| folder.join(name)).find(|program| program.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_argument_may_be_an_app() {
        let app = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/apps/webapp/cdk.out");
        let find = |names: &[&str]| App::find(&names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>());
        let named = find(&[app, "WebApp"]).unwrap();
        assert_eq!((named.folder.to_str(), named.stacks), (Some(app), vec!["WebApp".to_owned()]));
        assert_eq!(find(&["WebApp"]).unwrap_err().code, "AppNotFound");
    }
}
