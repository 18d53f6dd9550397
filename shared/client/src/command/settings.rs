//! Reads the settings of the CDK command line tool: `cdk.json` of an app, and `.cdk.json` of the user.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cdkd_client::{Error, Result};
use cdkd_core::assets::mode::CDK_JSON;
use cdkd_core::{Code, json};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The settings of the app in a folder, and then those of the user.
#[derive(Clone, Debug)]
pub struct Settings {
    pub folder: PathBuf,
    files: Vec<(PathBuf, Value)>,
}

impl Settings {
    /// A file that cannot be read is an error, because it may name another account than the environment does.
    pub fn of(folder: &Path) -> Result<Self> {
        let of_user = std::env::home_dir().map(|home| home.join(".cdk.json"));
        // In containers, the home is often no folder, or that of another user.
        let files =
            [folder.join(CDK_JSON)].into_iter().chain(of_user).filter(|file| file.symlink_metadata().is_ok());
        let files = files.map(|file| Ok((file.clone(), read_json(&file)?)));
        Ok(Self { folder: folder.to_owned(), files: files.collect::<Result<_>>()? })
    }

    /// Returns a setting. `form` says what it has to be.
    pub fn get<T: DeserializeOwned>(&self, name: &str, form: &str) -> Result<Option<T>> {
        let Some((file, settings)) = self.files.iter().find(|(_, settings)| !settings[name].is_null()) else {
            return Ok(None);
        };
        T::deserialize(&settings[name])
            .map(Some)
            .map_err(|_| unusable(file, &format!("`{name}` has to be {form}")))
    }

    /// Returns a text. An empty one stands for none.
    pub fn text(&self, name: &str) -> Result<Option<String>> {
        Ok(self.get::<String>(name, "a string")?.filter(|text| !text.is_empty()))
    }

    /// Returns the name of the app. The settings of the user do not count, because they hold for all apps.
    pub fn app_name(&self) -> Result<Option<String>> {
        let own = self.files.iter().filter(|(file, _)| file.ends_with(CDK_JSON)).cloned().collect();
        Self { folder: self.folder.clone(), files: own }.text("appName")
    }

    pub fn has(&self, name: &str) -> bool {
        self.file_with(name).is_some()
    }

    /// Returns the file from which a setting comes.
    pub fn file_with(&self, name: &str) -> Option<&Path> {
        self.files.iter().find(|(_, settings)| !settings[name].is_null()).map(|(file, _)| file.as_path())
    }

    /// Returns the tags of all stacks.
    pub fn tags(&self) -> Result<BTreeMap<String, String>> {
        #[derive(serde::Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Tag {
            key: String,
            value: String,
        }
        let tags: Option<Vec<Tag>> =
            self.get("tags", r#"a list such as `[{"Key": "team", "Value": "shop"}]`"#)?;
        Ok(tags.into_iter().flatten().map(|tag| (tag.key, tag.value)).collect())
    }
}

/// Returns an environment variable, unless it is empty.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Reads a file of JSON, however an editor has saved it.
pub fn read_json(file: &Path) -> Result<Value> {
    let bytes = std::fs::read(file).map_err(|error| unusable(file, &error))?;
    serde_json::from_slice(&json::to_utf8(bytes))
        .map_err(|error| unusable(file, &format!("it is not JSON: {error}")))
}

/// Writes a file, and creates the folders that it needs.
pub fn write(file: &Path, content: &str) -> Result<()> {
    let written =
        file.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| std::fs::write(file, content));
    written.map_err(|error| unusable(file, &error))
}

pub fn unusable(file: &Path, why: &(impl std::fmt::Display + ?Sized)) -> Error {
    Error::of(Code::FileUnusable, format!("{}: {why}", file.display()))
}
