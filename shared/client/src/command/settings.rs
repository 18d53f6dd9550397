//! Reads the settings of the CDK command line tool: `cdk.json` of an app, and `.cdk.json` of the user.

use std::path::Path;

use cdkd_client::{Error, Result};
use cdkd_core::assets::mode::CDK_JSON;
use cdkd_core::{Code, json};
use serde_json::Value;

/// Returns a setting of the app in a folder, or else that of the user. An empty text stands for none.
///
/// A file that cannot be read is an error, because it may name another account than the environment does.
pub fn text(folder: &Path, name: &str) -> Result<Option<String>> {
    let of_user = std::env::home_dir().map(|home| home.join(".cdk.json"));
    for file in [folder.join(CDK_JSON)].into_iter().chain(of_user) {
        match &read(&file)?[name] {
            Value::Null => {}
            Value::String(text) => return Ok(Some(text.clone()).filter(|text| !text.is_empty())),
            _ => return Err(unusable(&file, &format!("`{name}` has to be a string"))),
        }
    }
    Ok(None)
}

fn read(file: &Path) -> Result<Value> {
    match std::fs::read(file) {
        Ok(bytes) => serde_json::from_slice(json::without_byte_order_mark(&bytes))
            .map_err(|error| unusable(file, &format!("it is not JSON in UTF-8: {error}"))),
        // In containers, the home is often no folder, or that of another user.
        Err(_) if file.symlink_metadata().is_err() => Ok(Value::Null),
        Err(error) => Err(unusable(file, &error.to_string())),
    }
}

fn unusable(file: &Path, why: &str) -> Error {
    let error = cdkd_core::Error::new(Code::FileUnusable, format!("{}: {why}", file.display()));
    error.hint("correct the file: its `profile` decides which account is used").into()
}
