//! Uploads the cloud assembly of a sample app, with names of stacks and exports that cannot collide with the account's own.
//! Start at [`ScenarioRun::upload`].

use std::collections::BTreeSet;
use std::path::Path;

use cdkd_archive::Archive;
use cdkd_client::Result;
use serde_json::{Value, json};

use super::{ScenarioRun, Version};
use crate::app::settings::unusable;

impl ScenarioRun<'_> {
    /// Uploads the sample app, or its changed version, with the scenario's prefix added to the names of stacks and exports.
    pub(super) async fn upload(&self, version: Version) -> Result<String> {
        let folder = self.samples.join(self.scenario.app);
        let archive = read_sample(&folder, version)?;
        let archive = self.with_prefixed_names(archive).map_err(|error| unusable(&folder, &error))?;

        let compression_level = 6;
        let zip = archive.zip(compression_level).map_err(|error| unusable(&folder, &error))?;
        self.client.upload_zip(zip).await
    }

    /// Adds the scenario's prefix to the stack names in the manifest, and to the export names in the templates.
    fn with_prefixed_names(&self, mut archive: Archive) -> serde_json::Result<Archive> {
        let mut manifest: Value = text_of_file(&archive, "manifest.json").parse()?;
        for (id, artifact) in manifest["artifacts"].as_object_mut().into_iter().flatten() {
            if artifact["type"] == "aws:cloudformation:stack" {
                artifact["properties"]["stackName"] = json!(self.prefixed_name(id));
            }
        }

        let mut templates = Vec::new();
        for stack in self.scenario.stacks {
            let name = format!("{stack}.template.json");
            let text = text_of_file(&archive, &name);
            templates.push((name, text));
        }
        rename_exports(&mut templates, |export| self.prefixed_name(export))?;

        for (name, text) in templates {
            archive = archive.file(&name, text.into_bytes());
        }
        Ok(archive.file("manifest.json", manifest.to_string().into_bytes()))
    }
}

/// Reads the cloud assembly of one version of the sample app in `folder`.
fn read_sample(folder: &Path, version: Version) -> Result<Archive> {
    let read_subfolder =
        |name: &str| Archive::from_folder(&folder.join(name)).map_err(|error| unusable(folder, &error));

    let mut archive = read_subfolder("cdk.out")?;
    // The changed version has only the files that differ, which replace those of the original.
    if version == Version::Changed {
        let changes = read_subfolder("cdk.out.changed")?;
        for (name, content) in changes.files() {
            archive = archive.file(name, content.to_vec());
        }
    }
    Ok(archive)
}

/// Returns the text of a file, which is empty if the archive lacks the file.
fn text_of_file(archive: &Archive, name: &str) -> String {
    match archive.files().find(|(file_name, _)| *file_name == name) {
        Some((_, content)) => String::from_utf8_lossy(content).into_owned(),
        None => String::new(),
    }
}

/// Gives the exports of templates other names, also where the templates import them. Export names are unique in an
/// account and region, so without this an app could not be deployed beside another copy of it.
///
/// Each of the `templates` is a file name with the text of that file.
fn rename_exports(
    templates: &mut [(String, String)],
    new_name_of: impl Fn(&str) -> String,
) -> serde_json::Result<()> {
    let mut exports = BTreeSet::new();
    for (_, text) in templates.iter() {
        let template: Value = serde_json::from_str(text)?;
        let outputs = template["Outputs"].as_object().into_iter().flatten();
        exports
            .extend(outputs.filter_map(|(_, output)| output["Export"]["Name"].as_str().map(str::to_owned)));
    }
    for (_, text) in templates {
        for export in &exports {
            *text = text.replace(&format!("\"{export}\""), &format!("\"{}\"", new_name_of(export)));
        }
    }
    Ok(())
}

#[test]
fn exports_and_their_imports_get_another_name() {
    let template = |name: &str, text: &str| (name.to_owned(), text.to_owned());
    let mut templates = [
        template("P", r#"{"Outputs": {"Arn": {"Value": "arn", "Export": {"Name": "arn-of-p"}}}}"#),
        template("C", r#"{"Properties": {"Name": "my-arn-of-p", "Arn": {"Fn::ImportValue": "arn-of-p"}}}"#),
    ];
    rename_exports(&mut templates, |export| format!("Try-{export}")).expect("templates are JSON");
    assert_eq!(
        templates,
        [
            template("P", r#"{"Outputs": {"Arn": {"Value": "arn", "Export": {"Name": "Try-arn-of-p"}}}}"#),
            template(
                "C",
                r#"{"Properties": {"Name": "my-arn-of-p", "Arn": {"Fn::ImportValue": "Try-arn-of-p"}}}"#
            ),
        ]
    );
}
