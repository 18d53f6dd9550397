//! Describes stacks that exist, so that a run can take them over from CloudFormation, or deploy them again.
//!
//! Such a run has no uploaded assembly. A [`StackDescription`] has what CloudFormation or a state record says about a
//! stack. [`select`] turns descriptions into the files of a cloud assembly in memory, and reads them like an upload.
//! From there on, the run is like any other deploy.
//!
//! An [`AdoptedStack`] has the facts that only an adoption needs, such as the physical ids. Several of them prepare for
//! a later *release*, which returns the stack to CloudFormation.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::input::StackValues;
use super::manifests::manifest::MAX_SCHEMA;
use super::{AssemblyReader, Request, SelectedStack, Selection, stack_policy};
use crate::address::{ResourceAddress, StackPath, nested_name};
use crate::error::Result;
use crate::input::triggers::RollbackTriggers;
use crate::name::{Account, ExportName, PhysicalId, RecordKey, ResourceType};
use crate::resource_types::{SecondCreate, facts, second_create};
use crate::schema::is_custom;
use crate::template::analysis::drawn_names;
use crate::template::analysis::drawn_names::{DrawnName, ForeignRead};
use crate::template::cloudformation_only::{BY_CLOUDFORMATION, WAIT_CONDITION};
use crate::template::for_cloudformation::pins::unpinned;
use crate::template::for_cloudformation::{original, texts};
use crate::template::{Lookup, LookupResult};
use crate::timestamp::Timestamp;

/// The metadata in which CDK writes the file with the template of a nested stack.
pub(crate) const TEMPLATE_FILE: &str = "aws:asset:path";

/// What was deployed as a stack, as CloudFormation or a record says it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StackDescription {
    pub stack_id: String,
    pub template: Value,
    /// The values of the parameters, without those that may be secrets.
    pub parameters: Map<String, Value>,
    /// The names of the parameters whose values CloudFormation hides.
    pub hidden_parameters: Vec<String>,
    /// The values that CloudFormation has read for parameters of a type such as `AWS::SSM::Parameter::Value<String>`.
    /// The keys are the names in Parameter Store, and not those in the template.
    pub fetched: BTreeMap<String, String>,
    pub tags: Map<String, Value>,
    pub termination_protection: bool,
    /// The stack policy, or the empty text if there is none.
    pub policy: String,
    pub notification_arns: Vec<String>,
    /// The ARN of the role with which CloudFormation changes the resources, if the stack has one.
    pub role: Option<String>,
    /// When CloudFormation has last updated the stack, or the epoch if it has only created it.
    pub last_update: Timestamp,
    /// The names of the outputs that CloudFormation shows.
    pub outputs: Vec<String>,
    /// The names that the stack exports, each with the name of its output.
    pub exports: BTreeMap<String, String>,
    /// The alarms that make CloudFormation roll an update back.
    pub rollback_triggers: Option<RollbackTriggers>,
    /// The physical ids by the logical ids.
    pub resources: IndexMap<String, PhysicalId>,
    /// The nested stacks by their logical ids.
    pub nested: IndexMap<String, Self>,
}

impl StackDescription {
    /// Converts the description into what a deploy gets when it selects this stack from an app.
    pub(crate) fn into_selected(self, key: &RecordKey, account: &Account) -> Result<Vec<SelectedStack>> {
        // The assembly has only this stack, and an empty list selects every stack.
        let every_stack = Vec::new();
        let request = Request {
            stacks: every_stack,
            exclusively: true,
            region: key.region.clone(),
            account: account.clone(),
            parameters: StackValues::default(),
            publish_only: false,
            exporters: crate::assembly::stacks::select::Exporters::All,
        };
        Ok(select(request, &BTreeMap::from([(key.clone(), self)]))?.stacks)
    }

    /// Collects what an adoption needs to know about the stack and its nested stacks.
    pub fn adopted(&self) -> AdoptedStack {
        let mut adopted = AdoptedStack {
            stack_id: self.stack_id.clone(),
            rollback_triggers: self.rollback_triggers.clone(),
            keeps_id: uses_stack_id(&self.template),
            ..AdoptedStack::default()
        };
        self.add_to_adopted(&StackPath::ROOT, &mut adopted);
        adopted
    }

    /// Repairs the templates of the stack and its nested stacks. CloudFormation returns letters outside ASCII as
    /// question marks, such as `M?nchen` for `München`. `app_texts` are the texts of the app that have such letters.
    pub fn restore_texts(&mut self, app_texts: &[String]) {
        texts::restore(&mut self.template, app_texts);
        self.nested.values_mut().for_each(|nested| nested.restore_texts(app_texts));
    }

    /// Whether the stack policy of the stack or of a nested stack denies `Update:Modify` for some resource. An
    /// adoption warns of that, because cdkd does not enforce it.
    pub fn denies_updates_in_place(&self) -> bool {
        !stack_policy::ids_denied_modify(&self.policy, &self.template).is_empty()
            || self.nested.values().any(Self::denies_updates_in_place)
    }

    /// Returns the ARNs of the stack and of its nested stacks, parents first.
    pub fn stack_arns(&self) -> Vec<String> {
        let nested = self.nested.values().flat_map(Self::stack_arns);
        std::iter::once(self.stack_id.clone()).chain(nested).collect()
    }

    /// Whether the stack or one of its nested stacks has outputs.
    pub fn has_outputs(&self) -> bool {
        !self.outputs.is_empty() || self.nested.values().any(Self::has_outputs)
    }

    /// Returns the names that the stack and its nested stacks export.
    pub fn all_exports(&self) -> Vec<ExportName> {
        let nested = self.nested.values().flat_map(Self::all_exports);
        self.exports.keys().map(|name| name.as_str().into()).chain(nested).collect()
    }

    /// Sets `BY_CLOUDFORMATION` in each template that has a `CreationPolicy`, an `UpdatePolicy` or a `cfn-init`
    /// configuration, such as that of an Auto Scaling group with rolling updates.
    ///
    /// cdkd normally deploys such a resource through a single-resource stack, which an adopted resource does not have.
    /// When cdkd parses a marked template, it drops both policies. So the record lacks them, and the next deploy adds
    /// them as a change.
    pub fn mark_as_deployed_by_cloudformation(&mut self) {
        if template_resources(&self.template).any(has_policy_or_cfn_init) {
            self.template["Metadata"][BY_CLOUDFORMATION] = json!(true);
        }
        self.nested.values_mut().for_each(Self::mark_as_deployed_by_cloudformation);
    }

    /// Returns the nested stack at a path, or this stack for the root path.
    pub fn stack_at_mut(&mut self, path: &StackPath) -> Option<&mut Self> {
        path.segments().try_fold(self, |stack, logical_id| stack.nested.get_mut(logical_id.as_str()))
    }

    /// Adds the facts about this stack, which is at `path`, and about its nested stacks to `adopted`.
    fn add_to_adopted(&self, path: &StackPath, adopted: &mut AdoptedStack) {
        for (logical_id, physical_id) in &self.resources {
            adopted.resources.insert(path.join(logical_id), physical_id.clone());
        }
        let protected = stack_policy::ids_denied_replace_or_delete(&self.policy, &self.template);
        adopted.protected.extend(protected.iter().map(|logical_id| path.join(logical_id)));
        adopted.handles.extend(handles_in_use(&self.template).map(|logical_id| path.join(logical_id)));
        adopted.fetched.extend(self.fetched.clone());
        adopted.texts.extend(texts::outside_ascii(&self.template));
        for (logical_id, nested) in &self.nested {
            nested.add_to_adopted(&path.child(logical_id), adopted);
        }
    }

    /// Adds the stack and its nested stacks to `stacks_by_name`, under names such as `Web` and `Web~Child`.
    fn index_by_name<'s>(&'s self, name: String, stacks_by_name: &mut BTreeMap<String, &'s Self>) {
        for (logical_id, nested) in &self.nested {
            nested.index_by_name(nested_name(&name, logical_id), stacks_by_name);
        }
        stacks_by_name.insert(name, self);
    }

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

fn template_resources(template: &Value) -> impl Iterator<Item = &Value> {
    template["Resources"].as_object().into_iter().flat_map(Map::values)
}

fn has_policy_or_cfn_init(resource: &Value) -> bool {
    if resource.get("CreationPolicy").is_some() || resource.get("UpdatePolicy").is_some() {
        return true;
    }
    let Some(metadata) = resource["Metadata"].as_object() else { return false };
    // `cfn-init` reads `AWS::CloudFormation::Init` and `AWS::CloudFormation::Authentication`.
    metadata.keys().any(|name| name.starts_with("AWS::CloudFormation::"))
}

/// Whether the properties of a resource that cdkd manages depend on the `AWS::StackId`.
fn uses_stack_id(template: &Value) -> bool {
    let mut managed = template_resources(template).filter(|resource| is_managed(resource));
    managed.any(|resource| resource["Properties"].to_string().contains("AWS::StackId"))
}

/// Whether cdkd deploys and records a resource. It skips a few types, such as `AWS::CDK::Metadata`.
fn is_managed(resource: &Value) -> bool {
    let type_name = resource["Type"].as_str().unwrap_or_default();
    facts(type_name).plan.is_skipped.is_none()
}

/// Returns the logical ids of the `AWS::CloudFormation::WaitConditionHandle` resources to which the wait conditions of
/// a template refer.
fn handles_in_use(template: &Value) -> impl Iterator<Item = &str> {
    let wait_conditions = template_resources(template).filter(|resource| resource["Type"] == WAIT_CONDITION);
    wait_conditions.filter_map(|condition| condition["Properties"]["Handle"]["Ref"].as_str())
}

/// Fills [`AdoptedStack::name_sources`] with the custom resources whose values are used as names, as credentials, or by
/// another custom resource.
///
/// For example, a custom resource returns a random suffix for the name of a bucket. A release would create the custom
/// resource a second time. Its handler would return another suffix, and CloudFormation would replace the bucket.
pub fn add_name_sources(
    descriptions: &BTreeMap<RecordKey, StackDescription>,
    adopted: &mut BTreeMap<RecordKey, AdoptedStack>,
) {
    let mut stacks_by_name = BTreeMap::new();
    for (key, stack) in descriptions {
        stack.index_by_name(key.stack.to_string(), &mut stacks_by_name);
    }
    let original_templates: Vec<Value> =
        stacks_by_name.values().map(|stack| original(&stack.template)).collect();
    // This maps the names of the stacks to their templates, with names such as `Web~Child`.
    let templates = stacks_by_name.keys().cloned().zip(&original_templates).collect();
    let is_deployed = |name: &str, logical_id: &str| {
        stacks_by_name.get(name).is_some_and(|stack| stack.resources.contains_key(logical_id))
    };

    // A `DrawnName` is a value of a custom resource on which a credential or a create-only property, such as a name,
    // depends. Its `source` says which custom resource that is.
    let foreign_reads = reads_of_kept_outputs(adopted);
    let mut name_sources = Vec::new();
    for DrawnName { source, .. } in drawn_names::find(&templates, &foreign_reads, &is_deployed) {
        name_sources.push(source);
    }
    // A custom resource that stays in CloudFormation may take a value of another custom resource as a property. If that
    // value is hidden, only CloudFormation can pass it on. So the source of the value has to stay there too.
    name_sources.extend(drawn_names::inputs_of_handlers(&templates));

    for source in name_sources {
        // `source.stack` is a name such as `Web~Child`, but `adopted` has an entry only for the root `Web`.
        let (root, path) = StackPath::split_stack_name(&source.stack);
        if let Some((_, stack)) = adopted.iter_mut().find(|(key, _)| key.stack.as_str() == root) {
            stack.name_sources.insert(path.join(&source.logical_id));
        }
    }
}

/// Returns the `kept_outputs` of all stacks. cdkd does not have the templates of the stacks that read these outputs, so
/// it has to assume that they use the values as names.
fn reads_of_kept_outputs(adopted: &BTreeMap<RecordKey, AdoptedStack>) -> Vec<ForeignRead> {
    let mut reads = Vec::new();
    for (key, stack) in adopted {
        for name in &stack.kept_outputs {
            reads.push(ForeignRead::Output { stack: key.stack.to_string(), name: name.clone() });
        }
    }
    reads
}

/// Selects from stacks that exist, in the same way as from the stacks of an app, and orders them by their references.
pub fn select(request: Request, stacks: &BTreeMap<RecordKey, StackDescription>) -> Result<Selection> {
    let files = assembly_files(&request.account, stacks);
    AssemblyReader::read(request, |path| files.get(path).cloned())
}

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

/// A stack of CloudFormation that a run takes over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AdoptedStack {
    /// The ARN of the stack. It stays what `AWS::StackId` returns.
    pub stack_id: String,
    /// The physical ids, which `Ref` returns, by the addresses of the resources.
    pub resources: IndexMap<ResourceAddress, PhysicalId>,
    /// The names of the outputs that stay in the CloudFormation stack, because other stacks import or read them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_outputs: Vec<String>,
    /// Those of the `kept_outputs` that stacks of CloudFormation read with `Fn::GetStackOutput`, or may read.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub read_outputs: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback_triggers: Option<RollbackTriggers>,
    /// The ids of the resources that a stack policy keeps from being replaced or deleted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub protected: BTreeSet<ResourceAddress>,
    /// Whether the properties of a resource in the top-level template use `AWS::StackId`, for example as part of a
    /// name. The CloudFormation stack then stays, because a new stack would have another id. It becomes a *proxy
    /// stack*, which mirrors the exports and imports of cdkd's stack.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_id: bool,
    /// The `AWS::CloudFormation::WaitConditionHandle` resources that wait conditions use. They stay in the
    /// CloudFormation stack, because CloudFormation cannot give a wait condition another handle.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub handles: BTreeSet<ResourceAddress>,
    /// The ids of the custom resources whose values [name other resources](drawn_names). They stay in the stack of CloudFormation until
    /// they change.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub name_sources: BTreeSet<ResourceAddress>,
    /// See [`StackDescription::fetched`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fetched: BTreeMap<String, String>,
    /// The [texts] of the templates with letters outside ASCII. CloudFormation returns such letters as question marks,
    /// so the function `adopt` restores them from here before it updates the stack.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub texts: BTreeSet<String>,
}

impl AdoptedStack {
    /// Returns the ARN of the stack at a path.
    pub fn stack_id_at(&self, path: &StackPath) -> &str {
        // The physical id of a nested stack is its ARN. The root is not among the resources.
        self.resources.get(&path.address()).map_or(&self.stack_id, |nested_stack_id| nested_stack_id)
    }

    /// Whether a resource is a custom resource that has to stay in the CloudFormation stack.
    ///
    /// CloudFormation cannot import a custom resource, so a later release would send its handler a second `Create`. The
    /// resource stays if that request may do harm, or if it is one of the `name_sources`.
    pub fn keeps_custom_resource(
        &self,
        address: &ResourceAddress,
        type_name: &ResourceType,
        properties: &Value,
    ) -> bool {
        if !is_custom(type_name) {
            return false;
        }
        let second_create_may_harm = second_create(type_name, properties) != SecondCreate::Harmless;
        second_create_may_harm || self.name_sources.contains(address)
    }

    /// Returns the values that CloudFormation has read from Parameter Store. The record needs these values, even if the parameters have
    /// changed since.
    pub fn lookups(&self) -> impl Iterator<Item = (Lookup, LookupResult)> {
        let fetched = self.fetched.clone().into_iter();
        fetched.map(|(name, value)| (Lookup::Parameter(name), LookupResult::Text(value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::testing::key;

    fn stack(template: Value, resources: &[(&str, &str)]) -> StackDescription {
        let resources = resources.iter().map(|(id, physical)| ((*id).to_owned(), (*physical).into()));
        StackDescription {
            role: None,
            stack_id: "arn:stack".into(),
            template,
            parameters: Map::from_iter([("Size".to_owned(), json!("2"))]),
            hidden_parameters: Vec::new(),
            fetched: BTreeMap::new(),
            policy: String::new(),
            tags: Map::new(),
            termination_protection: true,
            notification_arns: Vec::new(),
            last_update: Timestamp::from_millis(0),
            outputs: vec!["X".into()],
            exports: [("x".into(), "X".into())].into(),
            rollback_triggers: None,
            resources: resources.collect(),
            nested: IndexMap::new(),
        }
    }

    #[test]
    fn a_stack_of_cloudformation_is_an_assembly_with_its_nested_stacks() {
        let mut parent = stack(
            json!({ "Resources": { "Child": { "Type": "AWS::CloudFormation::Stack" } } }),
            &[("Child", "arn:child")],
        );
        let child =
            stack(json!({ "Resources": { "Q": { "Type": "AWS::SQS::Queue" } } }), &[("Q", "https://q")]);
        parent.nested.insert("Child".into(), child);
        assert_eq!(parent.all_exports(), ["x", "x"]);
        let ids = parent.adopted();
        assert_eq!((ids.stack_id.as_str(), &ids.resources["Child~Q"]), ("arn:stack", &"https://q".into()));

        let files = assembly_files(&"123456789012".parse().unwrap(), &BTreeMap::from([(key("P"), parent)]));
        let read = |name: &str| serde_json::from_slice::<Value>(&files[name]).unwrap();
        let artifact = &read("manifest.json")["artifacts"]["P"]["properties"];
        assert_eq!(
            (&artifact["parameters"]["Size"], &artifact["terminationProtection"]),
            (&json!("2"), &json!(true))
        );
        let file = read("P.template.json")["Resources"]["Child"]["Metadata"][TEMPLATE_FILE].clone();
        assert_eq!(read(file.as_str().unwrap())["Resources"]["Q"]["Type"], "AWS::SQS::Queue");
    }
}
