//! A *package* is the folder from which cdkd is installed: the code of its Lambda functions, its state machines, the CloudFormation
//! template `template.yaml`, and the description `package.json`.
//!
//! This file opens and checks such a folder, and `installation` uploads it. The template is cdkd's own, so its parameters are found by
//! indentation, without a YAML parser.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use cdkd_core::Code;
use cdkd_core::error::nearest;
use serde::Deserialize;

use crate::error::{Error, Result};

/// The file that describes a package. It is uploaded last, so the upload is complete if it is there.
pub(crate) const DESCRIPTION: &str = "package.json";

/// A folder that `cargo xtask package` has written.
#[derive(Clone, Debug)]
pub struct Package {
    folder: PathBuf,
    pub(crate) description: Description,
    /// The names of the parameters of the template.
    parameters: BTreeSet<String>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Description {
    version: String,
    /// `arm64` or `x86_64`
    pub architecture: String,
    /// An id that changes with the content of the package.
    pub fingerprint: String,
}

impl Package {
    /// Opens a folder.
    ///
    /// # Errors
    /// Fails with `FileUnusable` if the folder is no package.
    pub fn open(folder: &Path) -> Result<Self> {
        let path = folder.join(DESCRIPTION);
        let description = fs::read(&path)
            .map_err(|error| error.to_string())
            .and_then(|text| serde_json::from_slice(&text).map_err(|error| error.to_string()));
        let description = description.map_err(|error| {
            unusable(&path, &error).hint(
                "build the package with `cargo xtask package` in cdkd's repository, and name the \
                folder that it writes",
            )
        })?;
        let path = folder.join("template.yaml");
        let template = fs::read_to_string(&path).map_err(|error| unusable(&path, &error))?;
        Ok(Self { folder: folder.to_path_buf(), description, parameters: parameter_names(&template) })
    }

    pub fn has_parameter(&self, name: &str) -> bool {
        self.parameters.contains(name)
    }

    /// Fails if a name is not a parameter of the template. CloudFormation's tools would drop it silently.
    ///
    /// # Errors
    /// Fails with `UnknownParameter`.
    pub fn check_parameters<'n>(&self, names: impl IntoIterator<Item = &'n String>) -> Result<()> {
        let Some(unknown) = names.into_iter().find(|name| !self.has_parameter(name)) else { return Ok(()) };
        let known: Vec<&str> = self.parameters.iter().map(String::as_str).collect();
        let hint = nearest(unknown, known.iter().copied()).map_or_else(
            || format!("the parameters are {}", known.join(", ")),
            |near| format!("did you mean `{near}`?"),
        );
        let message = format!("the installation of cdkd has no parameter `{unknown}`");
        Err(Error::with_code(Code::UnknownParameter, message).hint(hint))
    }

    pub fn version(&self) -> &str {
        &self.description.version
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the files by name. The description comes last.
    pub(crate) fn files(&self) -> Result<Vec<(String, PathBuf)>> {
        let entries = fs::read_dir(&self.folder).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
        let entries = entries.map_err(|error| unusable(&self.folder, &error))?;
        let mut files: Vec<(String, PathBuf)> = entries
            .into_iter()
            .map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()))
            .filter(|(_, path)| path.is_file())
            .collect();
        files.sort_by_key(|(name, _)| (name == DESCRIPTION, name.clone()));
        Ok(files)
    }
}

/// Returns the names in the section `Parameters` of cdkd's own template.
fn parameter_names(template: &str) -> BTreeSet<String> {
    let section = template.lines().skip_while(|line| *line != "Parameters:").skip(1);
    let section = section.take_while(|line| !line.starts_with(char::is_alphabetic));
    let names = section.filter_map(|line| line.strip_prefix("  ")?.strip_suffix(':'));
    names.filter(|name| name.chars().all(char::is_alphanumeric)).map(str::to_owned).collect()
}

/// Returns the defaults of the parameters of cdkd's own template.
pub(crate) fn defaults(template: &str) -> BTreeMap<&str, &str> {
    let section = template.lines().skip_while(|line| *line != "Parameters:").skip(1);
    let mut defaults = BTreeMap::new();
    let mut current_parameter = "";

    for line in section.take_while(|line| !line.starts_with(char::is_alphabetic)) {
        if let Some(value) = line.strip_prefix("    Default: ") {
            defaults.insert(current_parameter, value.trim_matches('"'));
        } else if let Some(name) = line.strip_prefix("  ").and_then(|rest| rest.strip_suffix(':')) {
            current_parameter = name;
        }
    }
    defaults
}

pub(crate) fn unusable(path: &Path, error: &dyn std::fmt::Display) -> Error {
    Error::with_code(Code::FileUnusable, format!("{}: {error}", path.display()))
}
