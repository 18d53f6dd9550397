//! Edits the template for *unadopted* resources. When cdkd adopts a CloudFormation stack, some resources could never be
//! imported back into CloudFormation. They remain in the original stack, and cdkd changes them by updating that stack.
//!
//! The stack is then a [proxy stack](super::proxy) with these additional resources. Their properties are literal
//! values, and each update changes or removes one of them. They have `DeletionPolicy: Retain`, so deleting the stack
//! deletes none of them.
//!
//! If cdkd itself creates a resource that only CloudFormation can manage, it uses a *single-resource stack*. cdkd
//! writes the same single-resource template for an unadopted resource, but merges it into the template of the proxy
//! stack.
//!
//! For example, if `Db` stays in the stack `Shop`, its `Address` is `Shop#Db`. The template of `Shop` has `Db`, and has
//! the outputs of its single-resource template under names that begin with `CdkdRemains` and a digest of `Db`.
//!
//! To change the stack, read its `UnadoptedResources` with `from_template`, edit them with `insert` or `advance_removal`,
//! and write them into the next template with `add_to`. `shared/aws/src/providers/adoption/unadopted/` does that.
//!
//! - `adoption` builds the first set of unadopted resources.
//! - `custom_resources` writes the properties of a custom resource.
//! - `release` compares the resources with the state record before a release.

mod adoption;
mod custom_resources;
mod release;

use serde_json::{Map, Value, json};

pub use self::custom_resources::handler_properties;
use super::extract::digest;
use crate::schema;
use crate::secrets::attribute_store;
use crate::secrets::used_attribute::UsedAttribute;
use crate::state::ResourceState;
use crate::template::cloudformation_only::TRANSFORM;
use crate::template::for_cloudformation::macros;
use crate::template::for_cloudformation::probes::{self, Probe};

/// The key in the metadata of an unadopted resource and of its helpers, such as its probe secret. The object under this
/// key has these fields:
///
/// - `of` is the logical id of the unadopted resource.
/// - `call` identifies the update that has last written the resource. After the adoption it is empty, and
///   `advance_removal` sets it to the deletion policy.
/// - `macro` is the macro that the resource needs, if any.
const OWNER_KEY: &str = "cdkd:remains";
/// The key under which the template of a resource import keeps the unadopted resources as they were before macros ran,
/// as JSON text. It has the same text as `OWNER_KEY`, but is in the metadata of the template, not of a resource.
const BEFORE_MACROS_KEY: &str = "cdkd:remains";
/// The prefix of the outputs that expose the attributes of unadopted resources.
const OUTPUT_PREFIX: &str = "CdkdRemains";

/// The location of an unadopted resource. The state record stores it as `stack#LogicalId`, in the field that otherwise
/// has the name of the single-resource stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{stack}#{logical_id}")]
pub struct Address<'a> {
    /// The name of the stack in CloudFormation.
    pub stack: &'a str,
    pub logical_id: &'a str,
}

impl<'a> Address<'a> {
    pub fn parse(text: &'a str) -> Option<Self> {
        text.split_once('#').map(|(stack, logical_id)| Self { stack, logical_id })
    }

    pub fn from_state(state: &'a ResourceState) -> Option<Self> {
        Self::parse(state.stack()?)
    }

    /// Like [`Self::from_state`], but only for a resource in the CloudFormation stack `stack`.
    fn in_stack(state: &'a ResourceState, stack: &str) -> Option<Self> {
        Self::from_state(state).filter(|address| address.stack == stack)
    }

    /// Returns the name of the secret into which the stack writes the attributes of a custom resource, so that cdkd can
    /// read them.
    pub fn probe_secret(self) -> String {
        attribute_store::new_store_name(&self.to_string())
    }

    /// Adds the [`Self::probe_secret`] to the single-resource template, with a *probe* for each attribute in `used`: an
    /// expression that copies the attribute into the secret. The prefix of the resource's outputs serves as the secret's logical id.
    pub fn add_probes(self, template: &mut Value, used: &[UsedAttribute]) {
        if used.is_empty() {
            return;
        }

        let probe = |used: &UsedAttribute| Probe {
            logical_id: self.logical_id.to_owned(),
            attribute: used.name.clone(),
            is_list: used.is_list,
        };
        let secret = probes::secret(&used.iter().map(probe).collect::<Vec<_>>(), &self.probe_secret());
        template["Resources"][prefix_of_outputs(self.logical_id)] = secret;
    }

    /// Returns the outputs that belong to this resource, under the names that they would have in a single-resource
    /// stack.
    pub fn own_outputs(self, outputs: &Map<String, Value>) -> Map<String, Value> {
        let prefix = prefix_of_outputs(self.logical_id);
        let without_prefix =
            |(name, value): (&String, &Value)| Some((name.strip_prefix(&prefix)?.to_owned(), value.clone()));
        outputs.iter().filter_map(without_prefix).collect()
    }
}

/// Returns the prefix that keeps the outputs of one resource apart from those of the others in the same stack.
fn prefix_of_outputs(logical_id: &str) -> String {
    format!("{OUTPUT_PREFIX}{}", digest(&json!(logical_id)))
}

/// Whether a resource of a template is unadopted, or is a helper of an unadopted resource.
pub(super) fn is_unadopted(resource: &Value) -> bool {
    resource["Metadata"][OWNER_KEY].is_object()
}

/// The unadopted resources of a stack, with their outputs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UnadoptedResources {
    resources: Map<String, Value>,
    outputs: Map<String, Value>,
}

impl UnadoptedResources {
    /// Reads the resources from the template of a proxy stack. If [`Self::add_to_import`] has written it, they come
    /// from the copy in its metadata, which has them as they were before macros ran.
    pub fn from_template(template: &Value) -> Self {
        let before_macros: Option<Value> =
            template["Metadata"][BEFORE_MACROS_KEY].as_str().and_then(|text| text.parse().ok());
        let template = before_macros.as_ref().unwrap_or(template);
        let section = |name: &str| template[name].as_object().cloned().unwrap_or_default();
        let mut unadopted = Self { resources: section("Resources"), outputs: section("Outputs") };
        unadopted.resources.retain(|_, resource| is_unadopted(resource));
        unadopted.outputs.retain(|name, _| name.starts_with(OUTPUT_PREFIX));
        unadopted
    }

    pub fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    pub fn has(&self, logical_id: &str) -> bool {
        self.resources.contains_key(logical_id)
    }

    /// Returns the template of a proxy stack with these resources.
    pub fn add_to(&self, mut template: Value) -> Value {
        for (section, content) in [("Resources", &self.resources), ("Outputs", &self.outputs)] {
            for (name, value) in content {
                template[section][name] = value.clone();
            }
        }
        for name in self.resources.values().filter_map(macro_of) {
            macros::declare(&mut template, name);
        }
        template
    }

    pub fn has_macros(&self) -> bool {
        self.resources.values().any(|resource| macro_of(resource).is_some())
    }

    /// Whether a resource needs a macro that generates a nested stack for it, as `AWS::Serverless::Application` does.
    pub fn has_macro_for(&self, logical_id: &str) -> bool {
        self.resources.get(logical_id).and_then(macro_of).is_some()
    }

    /// Like [`Self::add_to`], for the template of a resource import. CloudFormation refuses an import that changes
    /// other resources, but each run of a macro changes the nested stack that it generates. So the result declares no
    /// macro. Instead it copies the results of the last run from `processed`, the stack's present template after its
    /// macros.
    pub fn add_to_import(&self, template: Value, processed: &Value) -> Value {
        let mut template = self.add_to(template);
        if !self.has_macros() {
            return template;
        }

        for (id, resource) in processed["Resources"].as_object().into_iter().flatten() {
            // A generated nested stack is recognized only because its logical id begins with that of its unadopted
            // resource. A nested stack that is being imported could match by chance, so it is skipped first.
            let is_being_imported = template["Resources"].get(id).is_some() && !self.has(id);
            if is_being_imported {
                continue;
            }
            if self.has(id) || self.is_generated_by_macro(id, resource) {
                template["Resources"][id] = resource.clone();
            }
        }

        // The template now has the results of the macros. `from_template` needs their inputs for later updates.
        template["Metadata"][BEFORE_MACROS_KEY] = self.add_to(json!({})).to_string().into();
        if let Some(sections) = template.as_object_mut() {
            sections.shift_remove(TRANSFORM);
        }
        template
    }

    /// Whether a resource of the processed template is a nested stack that a macro has generated for an unadopted
    /// resource.
    fn is_generated_by_macro(&self, id: &str, resource: &Value) -> bool {
        self.resources
            .keys()
            .any(|owner| self.has_macro_for(owner) && macros::is_made_for(owner, id, resource))
    }

    /// Adds or replaces a resource, given the template that its single-resource stack would have. `call_mark` is the
    /// token that identifies this update. It is stored in the resource's metadata for [`Self::is_written_by`].
    pub fn insert(&mut self, logical_id: &str, template: &Value, call_mark: &str) {
        self.remove(logical_id);
        for (name, resource) in template["Resources"].as_object().into_iter().flatten() {
            let mut resource = resource.clone();
            resource["Metadata"] = json!({ OWNER_KEY: { "of": logical_id, "call": call_mark } });
            if let Some(needed) = macros::declared_macro_for(&resource, template) {
                resource["Metadata"][OWNER_KEY]["macro"] = json!(needed);
            }
            if name == logical_id {
                resource["DeletionPolicy"] = json!("Retain");
            }
            // A handler may respond to an update with a new physical id, which the plan has not foreseen.
            // CloudFormation would then delete the old custom resource, although other resources may still use it.
            if schema::is_custom(resource["Type"].as_str().unwrap_or_default()) {
                resource["UpdateReplacePolicy"] = json!("Retain");
            }
            self.resources.insert(name.clone(), resource);
        }
        for (name, output) in template["Outputs"].as_object().into_iter().flatten() {
            self.outputs.insert(format!("{}{name}", prefix_of_outputs(logical_id)), output.clone());
        }
    }

    /// Whether the update with `call_mark` was the last to write a resource. That is false after a rollback, because
    /// CloudFormation returns to the earlier template if an update fails.
    pub fn is_written_by(&self, logical_id: &str, call_mark: &str) -> bool {
        self.resources
            .get(logical_id)
            .is_some_and(|resource| resource["Metadata"][OWNER_KEY]["call"] == call_mark)
    }

    /// Makes the next change towards removing a resource from the stack. When a resource leaves a template,
    /// CloudFormation applies the `DeletionPolicy` of the previous template, which `insert` has set to `Retain`. So to
    /// delete the resource, a first update sets the policy to `Delete`, and a second update removes the resource. To
    /// retain it, one update is enough.
    pub fn advance_removal(&mut self, logical_id: &str, deletion_policy: &str) {
        match self.resources.get_mut(logical_id) {
            Some(resource) if resource["DeletionPolicy"] != deletion_policy => {
                resource["DeletionPolicy"] = json!(deletion_policy);
                // CloudFormation may ignore an update that changes only a policy, so the metadata changes too.
                resource["Metadata"][OWNER_KEY]["call"] = json!(deletion_policy);
            }
            _ => self.remove(logical_id),
        }
    }

    /// Removes a resource with its helpers and its outputs.
    fn remove(&mut self, logical_id: &str) {
        let prefix = prefix_of_outputs(logical_id);
        self.resources.retain(|_, resource| resource["Metadata"][OWNER_KEY]["of"] != logical_id);
        self.outputs.retain(|name, _| !name.starts_with(&prefix));
    }
}

/// Returns the macro that a resource needs, as [`UnadoptedResources::insert`] has noted it.
fn macro_of(resource: &Value) -> Option<&str> {
    resource["Metadata"][OWNER_KEY]["macro"].as_str()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{Code, Result};
    use crate::references::proxy::{Proxy, is_proxy};
    use crate::state::Record;
    use crate::value::MASK;

    fn cluster(properties: Value) -> Result<UnadoptedResources> {
        let written =
            json!({ "Port": "27017", "Subnets": { "Ref": "Subnets" }, "Key": { "Ref": "AWS::NoValue" } });
        let template = json!({ "Resources": { "Db": { "DependsOn": "Subnets", "Properties": written } } });
        let mut state = ResourceState::new("AWS::DocDB::DBCluster", "db-1");
        state.set_properties(properties);
        let elsewhere = state.clone();
        state.set_stack("Shop#Db");

        let mut record = Record::new(&crate::references::testing::key("Shop"));
        record.put_resource(&"Db".into(), state);
        record.put_resource(&"Elsewhere".into(), elsewhere);
        UnadoptedResources::after_adoption("Shop", &template, &record)
    }

    #[test]
    fn an_unadopted_resource_keeps_its_literals_and_refers_to_nothing() {
        let unadopted = cluster(json!({ "Port": 27017, "Subnets": "group-1", "Tags": [] })).unwrap();
        let template = unadopted.add_to(Proxy::default().template("cdkd"));
        let resource = &template["Resources"]["Db"];
        assert_eq!(resource["Properties"], json!({ "Port": "27017", "Subnets": "group-1" }));
        assert_eq!((&resource["DeletionPolicy"], &resource["DependsOn"]), (&json!("Retain"), &Value::Null));
        assert!(is_proxy(&template) && Proxy::from_template(&template).is_empty());
        assert_eq!(UnadoptedResources::from_template(&template), unadopted);
        assert_eq!(cluster(json!({ "Subnets": MASK })).unwrap_err().code(), Code::CannotAdopt);
    }

    #[test]
    fn a_macro_runs_in_each_update_but_not_in_an_import() {
        let application = json!({ "Type": "AWS::Serverless::Application", "Properties": { "Location": {} } });
        let own = json!({ "Transform": "AWS::Serverless-2016-10-31", "Resources": { "Turn": application } });
        let mut unadopted = UnadoptedResources::default();
        unadopted.insert("Turn", &own, "call-1");
        assert_eq!(unadopted.add_to(json!({}))["Transform"], own["Transform"]);

        let processed = json!({ "Resources": { "Turn": { "Type": "AWS::CloudFormation::Stack" } } });
        let of_import = unadopted.add_to_import(json!({}), &processed);
        assert_eq!(
            (&of_import["Transform"], &of_import["Resources"]),
            (&Value::Null, &processed["Resources"])
        );
        assert_eq!(UnadoptedResources::from_template(&of_import), unadopted);
    }

    #[test]
    fn a_resource_is_deleted_in_two_updates_and_retained_in_one() {
        let mut unadopted = cluster(json!({})).unwrap();
        let own =
            json!({ "Resources": { "Db": {}, "DbSecret": {} }, "Outputs": { "Port": { "Value": {} } } });
        unadopted.insert("Db", &own, "call-1");
        assert!(unadopted.is_written_by("Db", "call-1"));
        let outputs = Address::parse("Shop#Db").unwrap().own_outputs(&unadopted.outputs);
        assert_eq!(outputs.keys().collect::<Vec<_>>(), ["Port"]);

        let mut retaining = unadopted.clone();
        retaining.advance_removal("Db", "Retain");
        assert_eq!(retaining, UnadoptedResources::default());
        unadopted.advance_removal("Db", "Delete");
        assert_eq!(unadopted.resources["Db"]["DeletionPolicy"], "Delete");
        unadopted.advance_removal("Db", "Delete");
        assert_eq!(unadopted, UnadoptedResources::default());
    }
}
