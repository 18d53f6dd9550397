//! Reads the settings of the CDK CLI, so that `cdkdctl` obeys the same files: the app's `cdk.json` and the user's `~/.cdk.json`.
//!
//! The file also has small helpers for JSON files and environment variables that all commands use.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cdkd_client::{Error, Result};
use cdkd_core::assets::mode::CDK_JSON;
use cdkd_core::{Code, json};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Describes the expected form of the setting `tags` in messages.
pub const TAGS: &str = r#"a list such as `[{"Key": "team", "Value": "shop"}]`"#;

/// The settings files that exist for the app in a folder. The app's file comes first, and overrides the user's.
#[derive(Clone, Debug)]
pub struct Settings {
    pub folder: PathBuf,
    /// The path and the content of each file.
    files: Vec<(PathBuf, Value)>,
}

impl Settings {
    /// Reads both files. An unreadable file is an error, because it may select another account than the environment does.
    pub fn read_folder(folder: &Path) -> Result<Self> {
        let user_file = std::env::home_dir().map(|home| home.join(".cdk.json"));
        let candidates = [folder.join(CDK_JSON)].into_iter().chain(user_file);
        let mut files = Vec::new();
        // A file that cannot even be looked up is skipped, because in containers the home directory is often missing
        // or belongs to another user. A broken link is found by `symlink_metadata`, and so is an error.
        for file in candidates.filter(|file| file.symlink_metadata().is_ok()) {
            let content = read_json(&file)?;
            files.push((file, content));
        }
        Ok(Self { folder: folder.to_owned(), files })
    }

    /// Returns a setting. `expected_form` describes the expected value for the error message, such as "a string".
    pub fn get<T: DeserializeOwned>(&self, name: &str, expected_form: &str) -> Result<Option<T>> {
        let Some((file, value)) = self.find(name) else { return Ok(None) };
        T::deserialize(value)
            .map(Some)
            .map_err(|_| unusable(file, &format!("`{name}` has to be {expected_form}")))
    }

    /// Returns a setting if it has the type `T`, and otherwise `None`. The CDK CLI also ignores some malformed settings.
    pub fn get_if_valid<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let (_file, value) = self.find(name)?;
        T::deserialize(value).ok()
    }

    /// Returns a setting as text. An empty string and `false` mean "not set", and a number is converted to text.
    pub fn text(&self, name: &str) -> Result<Option<String>> {
        match self.find(name) {
            Some((_, Value::Bool(false))) => Ok(None),
            Some((_, number @ Value::Number(_))) => Ok(as_text(number)),
            _ => Ok(self.get::<String>(name, "a string")?.filter(|text| !text.is_empty())),
        }
    }

    /// Returns the command of the app, or its assembly. CDK joins the words of a list without quoting them.
    pub fn app(&self) -> Result<Option<String>> {
        match self.get_if_valid::<Vec<Value>>("app") {
            Some(words) => Ok(Some(words.iter().filter_map(as_text).collect::<Vec<_>>().join(" "))),
            None => self.text("app"),
        }
    }

    pub fn app_name(&self) -> Result<Option<String>> {
        self.of_app().text("appName")
    }

    pub fn allowed_data_loss(&self) -> Result<Vec<String>> {
        let form = r#"a list of construct paths or patterns, such as `["Dev/**"]`"#;
        Ok(self.of_app().get("allowDataLoss", form)?.unwrap_or_default())
    }

    /// Returns the settings without the user's file, which applies to all apps.
    fn of_app(&self) -> Self {
        let app_files = self.files.iter().filter(|(file, _)| file.ends_with(CDK_JSON)).cloned().collect();
        Self { folder: self.folder.clone(), files: app_files }
    }

    pub fn has(&self, name: &str) -> bool {
        self.file_with(name).is_some()
    }

    /// Returns the file from which a setting comes.
    pub fn file_with(&self, name: &str) -> Option<&Path> {
        self.find(name).map(|(file, _)| file)
    }

    /// Returns a setting with its file. As in the CDK CLI, `null` in the app's file cancels the user's setting.
    fn find(&self, name: &str) -> Option<(&Path, &Value)> {
        for (file, settings) in &self.files {
            match settings.get(name) {
                Some(Value::Null) => return None,
                Some(value) => return Some((file.as_path(), value)),
                None => {}
            }
        }
        None
    }

    /// Returns the tags of all stacks.
    pub fn tags(&self) -> Result<BTreeMap<String, String>> {
        let mut tags = BTreeMap::new();
        let Some((file, Value::Array(list))) = self.find("tags") else { return Ok(tags) };

        for tag in list {
            let (Some(key), Some(value)) = (as_text(&tag["Key"]), as_text(&tag["Value"])) else {
                return Err(unusable(file, &format!("`tags` has to be {TAGS}")));
            };
            tags.insert(key, value);
        }
        Ok(tags)
    }
}

/// Returns the text that JavaScript makes of a string, a number or a boolean.
fn as_text(value: &Value) -> Option<String> {
    value.as_f64().map(|number| number.to_string()).or_else(|| json::scalar(value))
}

/// Returns an environment variable, unless it is empty.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Reads a JSON file, which an editor may have saved with a byte order mark or as UTF-16.
pub fn read_json(file: &Path) -> Result<Value> {
    let bytes = std::fs::read(file).map_err(|error| unusable(file, &error))?;
    serde_json::from_slice(&json::to_utf8(bytes))
        .map_err(|error| unusable(file, &format!("the file is not JSON: {error}")))
}

/// Writes a file, and creates the folders that it needs.
pub fn write(file: &Path, content: &str) -> Result<()> {
    if let Some(folder) = file.parent() {
        std::fs::create_dir_all(folder).map_err(|error| unusable(file, &error))?;
    }
    std::fs::write(file, content).map_err(|error| unusable(file, &error))
}

/// Returns the error for a file or folder that cannot be read, written or understood.
pub fn unusable(file: &Path, why: &(impl std::fmt::Display + ?Sized)) -> Error {
    Error::with_code(Code::FileUnusable, format!("{}: {why}", file.display()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_setting_means_what_it_means_to_cdk() {
        let of_app = json!({
            "app": ["node", "app.js", 2], "profile": 123_456_789_012_u64, "region": null, "outputsFile": false,
            "tags": [{ "Key": "cost", "Value": 4711 }, { "Key": "live", "Value": true }, { "Key": 1, "Value": 2.0 }],
        });
        let of_user = json!({ "region": "eu-west-1", "outputsFile": "o.json", "output": "out" });
        let files = vec![(CDK_JSON.into(), of_app), (".cdk.json".into(), of_user)];
        let settings = Settings { folder: PathBuf::new(), files };

        assert_eq!(settings.app().unwrap().unwrap(), "node app.js 2");
        let texts = ["profile", "region", "outputsFile", "output"].map(|name| settings.text(name).unwrap());
        assert_eq!(json!(texts), json!(["123456789012", null, null, "out"]));
        assert_eq!(json!(settings.tags().unwrap()), json!({ "1": "2", "cost": "4711", "live": "true" }));
    }
}
