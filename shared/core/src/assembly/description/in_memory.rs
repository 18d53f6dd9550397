//! Writes the manifest and the templates that a cloud assembly with the described stacks would have. Start at
//! [`assembly_files`].

use std::collections::BTreeMap;

use serde_json::{Map, json};

use super::{StackDescription, TEMPLATE_FILE};
use crate::assembly::manifests::manifest::MAX_SCHEMA;
use crate::name::{Account, RecordKey};
use crate::template::for_cloudformation::original;
use crate::template::for_cloudformation::pins::unpinned;

/// Returns the files that a cloud assembly with these stacks would have. They are only held in memory.
pub(crate) fn assembly_files(
    account: &Account,
    stacks: &BTreeMap<RecordKey, StackDescription>,
) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut artifacts = Map::new();
    for (RecordKey { stack, region }, description) in stacks {
        // Stacks in several regions may have the same name, but each artifact needs its own id.
        let artifact_id = if artifacts.contains_key(stack.as_str()) {
            format!("{stack}_{region}")
        } else {
            stack.to_string()
        };
        let template_file = description.write_templates(&artifact_id, &mut files);
        let artifact = json!({
            "type": "aws:cloudformation:stack",
            "environment": format!("aws://{account}/{region}"),
            "properties": {
                "stackName": stack, "templateFile": template_file, "parameters": description.parameters, "tags": description.tags,
                "terminationProtection": description.termination_protection, "notificationArns": description.notification_arns,
                "cloudFormationExecutionRoleArn": description.role,
            },
        });
        artifacts.insert(artifact_id, artifact);
    }
    let manifest = json!({ "version": format!("{MAX_SCHEMA}.0.0"), "artifacts": artifacts });
    files.insert("manifest.json".to_owned(), manifest.to_string().into_bytes());
    files
}

impl StackDescription {
    /// Adds the templates of the stack and its nested stacks to `files`. Returns the name of the file for the stack itself.
    fn write_templates(&self, name: &str, files: &mut BTreeMap<String, Vec<u8>>) -> String {
        // An earlier attempt to adopt the stack may have edited the template. `original` reverts the edits, and `unpinned` removes the
        // extra parameters that keep the deployed values from Parameter Store.
        let mut template = unpinned(&original(&self.template));
        for (logical_id, nested) in &self.nested {
            let file = nested.write_templates(&format!("{name}.{logical_id}"), files);
            // The reader of the assembly finds the template of a nested stack through this metadata, as CDK writes it.
            template["Resources"][logical_id.as_str()]["Metadata"][TEMPLATE_FILE] = json!(file);
        }
        let file = format!("{name}.template.json");
        files.insert(file.clone(), template.to_string().into_bytes());
        file
    }
}
