//! The import template of a release carries the template and the settings that cdkd had deployed. The later phases read
//! them from there, because the state record is gone by then, and build the template of the final update from them.

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::ImportedResource;
use super::limits::unpack;
use super::policy_copies::{COPIES, InlinePolicy};
use crate::json;
use crate::name::RecordKey;
use crate::state::tree::NESTED;

/// The key of [`Deployed`] in the metadata of the import template.
pub(super) const DEPLOYED: &str = "cdkd:deployed";

/// A resource that is in another CloudFormation stack, and moves into the released stack in the second phase.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MovedResource {
    /// What to import. The identifier of a nested stack is empty, because it is known only once that stack exists.
    pub resource: ImportedResource,
    /// The definition of the resource in the import template.
    pub definition: Value,
    /// The name of the nested stack, or of the single-resource stack that has the resource now.
    pub stack: String,
}

impl MovedResource {
    pub fn is_nested(&self) -> bool {
        self.resource.type_name == NESTED
    }
}

/// The template and the settings that cdkd had deployed. The final update of the release applies them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Deployed {
    /// The app's template, in which the planning has replaced values from Parameter Store with the deployed ones, and
    /// drifted settings with the live ones.
    pub template: Value,
    pub parameters: Map<String, Value>,
    pub tags: Map<String, Value>,
    pub termination_protection: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notification_arns: Vec<String>,
    /// The other root stacks from which this one and its nested stacks import exports or read outputs. The final update
    /// waits for those of them whose release is unfinished. Only the root stack has this list.
    pub needs: Vec<RecordKey>,
    /// The resources to move in from other stacks. A nested stack comes after the nested stacks that it needs.
    pub moved: Vec<MovedResource>,
    /// The single-resource stacks that are no longer needed, because CloudFormation creates their resources again.
    pub unused: Vec<String>,
    /// The inline policies that CloudFormation creates again.
    #[serde(default)]
    pub policies: Vec<InlinePolicy>,
}

impl Deployed {
    /// Returns what was deployed, from the template of an import. Returns `None` for any other template.
    pub fn from_template(template: &Value) -> Option<Self> {
        serde_json::from_value(unpack(template.get("Metadata")?.get(DEPLOYED)?)?).ok()
    }

    /// Returns the names of the nested stacks.
    pub fn nested_stack_names(&self) -> impl Iterator<Item = &str> {
        self.moved.iter().filter(|moved| moved.is_nested()).map(|moved| moved.stack.as_str())
    }

    /// Returns the moved resources that are still to be imported. `template` is the stack's current template in
    /// CloudFormation. It has the resources that an interrupted release has already imported.
    pub fn moved_not_yet_imported(&self, template: &Value) -> Vec<&MovedResource> {
        let is_there =
            |moved: &MovedResource| template["Resources"].get(&moved.resource.logical_id).is_some();
        self.moved.iter().filter(|moved| !is_there(moved)).collect()
    }

    /// Returns the deployed template with each `Fn::ImportValue` replaced by its value in `exports`. A change set can
    /// then preview the final update even before the producers have their exports in CloudFormation.
    pub fn template_for_preview(&self, exports: &Map<String, Value>) -> Value {
        let mut template = self.template.clone();
        inline_imports(&mut template, exports);
        // The moved resources join the stack only in the second phase, so a change set before that plans to create
        // them. CloudFormation would refuse that, because their names exist. So their identifying properties get a
        // made-up value.
        for MovedResource { resource, .. } in &self.moved {
            let definition = &mut template["Resources"][resource.logical_id.as_str()];
            let Some(Value::Object(properties)) = definition.get_mut("Properties") else { continue };
            for (name, value) in properties {
                if resource.identifier.contains_key(name) {
                    *value = json!("cdkd-preview");
                }
            }
        }
        template
    }

    /// Returns the template for the final update. Nested stacks keep the `TemplateURL` with which they were imported.
    pub fn final_template(&self, import_template: &Value) -> Value {
        let mut template = self.template.clone();
        for MovedResource { resource, .. } in self.moved.iter().filter(|moved| moved.is_nested()) {
            let url =
                &import_template["Resources"][resource.logical_id.as_str()]["Properties"]["TemplateURL"];
            template["Resources"][resource.logical_id.as_str()]["Properties"]["TemplateURL"] = url.clone();
        }
        if !self.policies.is_empty() {
            // The names suffice to delete the copies.
            let without_document =
                |policy: &InlinePolicy| json!(InlinePolicy { document: json!({}), ..policy.clone() });
            template["Metadata"][COPIES] = self.policies.iter().map(without_document).collect();
        }
        template
    }

    /// Returns the values of the parameters as texts, without those that the template does not declare.
    pub fn parameter_texts(&self) -> IndexMap<String, String> {
        let mut texts = IndexMap::new();
        for (name, value) in &self.parameters {
            if self.template["Parameters"].get(name).is_some() {
                texts.insert(name.clone(), parameter_text(value));
            }
        }
        texts
    }
}

/// Returns the value of a parameter as CloudFormation takes it. A list is separated by commas.
fn parameter_text(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().filter_map(json::scalar).collect::<Vec<_>>().join(","),
        scalar => json::scalar(scalar).unwrap_or_default(),
    }
}

/// Replaces each `Fn::ImportValue` that has a literal name with its value, if `exports` has that name.
fn inline_imports(value: &mut Value, exports: &Map<String, Value>) {
    let export_name = value.get("Fn::ImportValue").and_then(Value::as_str);
    if let Some(exported_value) = export_name.and_then(|name| exports.get(name)) {
        *value = exported_value.clone();
        return;
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| inline_imports(item, exports)),
        Value::Object(members) => members.values_mut().for_each(|member| inline_imports(member, exports)),
        _ => {}
    }
}
