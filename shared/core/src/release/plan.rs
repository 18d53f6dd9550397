//! The plan for the release of one stack says what CloudFormation imports, in which batches, and what it creates again.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Deployed, Effects, ImportedResource};
use crate::name::RecordKey;
use crate::schema;

/// How many resources CloudFormation imports at once (AWS CloudFormation API Reference, `CreateChangeSet`).
const IMPORT_BATCH_SIZE: usize = 200;

/// The plan for the release of one stack or nested stack.
#[derive(Clone, Debug, PartialEq)]
pub struct HandBack {
    pub key: RecordKey,
    /// The name that the stack gets. A nested stack keeps the name with which its resources were deployed.
    pub name: String,
    /// The import template. Its metadata has all that the final update needs, so an interrupted release can resume.
    pub template: Value,
    /// The resources to import in the first phase. If there are none, the stack is created with a placeholder resource that costs
    /// nothing.
    pub imported: Vec<ImportedResource>,
    /// The logical ids and types of the resources that CloudFormation creates again, because it cannot import them.
    pub anew: Vec<(String, String)>,
    /// The pending deletes. No template has them, so they stay in AWS without a stack.
    pub abandoned: Vec<AbandonedResource>,
}

/// A replaced or removed resource that neither cdkd nor CloudFormation deletes after a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbandonedResource {
    pub logical_id: String,
    pub type_name: String,
    pub physical_id: String,
}

/// A custom resource whose handler gets a second `Create`, or a resource whose servers may be replaced.
pub struct RecreatedResource {
    pub logical_id: String,
    /// Its construct path, or else its stack and its logical id.
    pub name: String,
}

impl RecreatedResource {
    /// Whether a name that the user has given means this resource. The name is a logical id or a construct path, with
    /// or without the generic last segments that CDK adds, such as `/Resource`.
    pub fn is_called(&self, name: &str) -> bool {
        name == self.logical_id || without_generic_segments(name) == self.name
    }
}

fn without_generic_segments(path: &str) -> &str {
    path.trim_end_matches("/Default").trim_end_matches("/Resource").trim_end_matches("/CustomResource")
}

impl HandBack {
    pub fn recreated_custom_resources(&self) -> Vec<RecreatedResource> {
        let custom = self.anew.iter().filter(|(_, type_name)| schema::is_custom(type_name));
        self.with_names(custom.map(|(logical_id, _)| logical_id))
    }

    /// Returns the resources whose servers get [other user data](Effects::new_user_data).
    pub fn resources_with_new_user_data(&self) -> Vec<RecreatedResource> {
        self.with_names(Effects::from_template(&self.template).new_user_data.iter())
    }

    /// Gives each logical id the name by which messages call the resource: its construct path, if the template has one.
    fn with_names<'i>(&self, logical_ids: impl Iterator<Item = &'i String>) -> Vec<RecreatedResource> {
        let template = Deployed::from_template(&self.template).unwrap_or_default().template;

        let mut resources = Vec::new();
        for logical_id in logical_ids {
            let name = match template["Resources"][logical_id]["Metadata"]["aws:cdk:path"].as_str() {
                Some(path) => without_generic_segments(path).to_owned(),
                None => format!("{}.{logical_id}", self.key.stack),
            };
            resources.push(RecreatedResource { logical_id: logical_id.clone(), name });
        }
        resources
    }

    /// Splits the import into batches that CloudFormation accepts. Returns the template of each batch, with the
    /// resources that the batch adds.
    pub fn imports(&self) -> Vec<(Value, &[ImportedResource])> {
        if self.imported.is_empty() {
            return vec![(self.template.clone(), &[])];
        }

        let mut batches = Vec::new();
        for (index, batch) in self.imported.chunks(IMPORT_BATCH_SIZE).enumerate() {
            batches.push((self.template_of_batch(index), batch));
        }
        batches
    }

    /// Returns the import template without the resources of later batches.
    fn template_of_batch(&self, batch_index: usize) -> Value {
        let in_later_batches = self.imported.iter().skip((batch_index + 1) * IMPORT_BATCH_SIZE);
        let in_later_batches: BTreeSet<&String> =
            in_later_batches.map(|resource| &resource.logical_id).collect();

        let mut template = self.template.clone();
        if let Some(resources) = template["Resources"].as_object_mut() {
            resources.retain(|logical_id, _| !in_later_batches.contains(logical_id));
        }
        template
    }
}
