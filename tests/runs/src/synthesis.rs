//! Writes stacks as the CDK does: templates, nested templates, assets and their manifests.

pub mod things;

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::digest::Digest;
use serde_json::{Value, json};

use crate::app::{
    ALIAS_SUFFIX, INNER, Kind, OPTIONAL, Optional, Resource, Role, Slot, Source, Stack, StackName, is_nested,
};
use crate::aws::cloud::{
    self, ALIAS, CUSTOM, FUNCTION, LAYER, PARAMETER, POWERLESS, QUEUE, TOO_LONG, function_arn,
};
use crate::aws::cloudformation::{NESTED, macros};
use crate::aws::functions::set;
use crate::aws::lambda::EXEC_ROLE;
use crate::aws::{ACCOUNT, CDK_BUCKET, LEAKED, REGION, account, reference_to, region_of, role_arn, settings};

/// The parameter of every stack.
pub const WORD: &str = "Word";
pub const DEFAULT_WORD: &str = "p0";
/// The output of every stack that has the number of its version and the value of its parameter.
pub const VERSION: &str = "Version";
/// The tag that a stack may have.
pub const TAG: &str = "team";
/// The logical id of the resource that AWS refuses.
pub const BROKEN: &str = "Broken";
/// The value of [`Source::Nothing`].
pub const NOTHING: &str = "nothing";

pub fn output_name(number: u8) -> String {
    format!("Out{number}")
}

pub fn role_name(role: Option<Role>) -> &'static str {
    match role {
        None => EXEC_ROLE,
        Some(Role::Team) => "team-shop",
        Some(Role::Powerless) => POWERLESS,
    }
}

fn content_of(layer: &Resource) -> Vec<u8> {
    format!("the layer {} with {:?}", layer.mark, layer.value).into_bytes()
}

/// Returns the key of the asset of a layer.
pub fn asset_of(layer: &Resource) -> String {
    format!("{}.zip", Digest::compute(&content_of(layer)))
}

/// The templates of a stack.
pub struct Templates<'s> {
    stack: &'s Stack,
    pub root: Value,
    pub nested: Value,
    /// What the nested stack is given.
    given: Value,
}

impl<'s> Templates<'s> {
    pub fn new(stack: &'s Stack, version: usize) -> Self {
        let root = json!({
            "Parameters": { WORD: { "Type": "String", "Default": DEFAULT_WORD } },
            "Outputs": { VERSION: { "Value": { "Fn::Join": ["/", [version.to_string(), { "Ref": WORD }]] } } },
        });
        let mut templates = Self { stack, root, nested: Value::Null, given: json!({}) };
        for (slot, resource) in &stack.resources {
            let definition = templates.resource(resource, is_nested(*slot));
            templates.template_mut(is_nested(*slot))["Resources"][resource.logical_id(*slot)] = definition;
            if resource.kind == Kind::Function {
                templates.add_alias(*slot, resource);
            }
        }
        if let Some(things) = &stack.things {
            templates.include(&things::template(things));
        }
        if account().reads_settings.get() {
            templates.add_outputs_of_settings_and_handlers();
        }
        for (number, value) in &stack.outputs {
            templates.root["Outputs"][output_name(*number)] =
                json!({ "Value": templates.value(value, false) });
        }
        for (name, export) in &stack.exports {
            let output = json!({ "Value": templates.value(&export.value, export.is_nested), "Export": { "Name": name } });
            templates.template_mut(export.is_nested)["Outputs"][format!("Export{name}")] = output;
        }
        if stack.has_nested() {
            let key = format!("/{CDK_BUCKET}/{}", templates.nested_key());
            let url =
                json!({ "Fn::Join": ["", ["https://s3.us-east-1.", { "Ref": "AWS::URLSuffix" }, key]] });
            templates.root["Resources"][INNER] = json!({
                "Type": NESTED, "Properties": { "Parameters": templates.given, "TemplateURL": url },
                "UpdateReplacePolicy": "Delete", "DeletionPolicy": "Delete",
                "Metadata": { "aws:asset:path": templates.nested_key(), "aws:asset:property": "TemplateURL" },
            });
        }
        if stack.is_broken {
            let others: Vec<_> = templates.root["Resources"]
                .as_object()
                .into_iter()
                .flat_map(|resources| resources.keys().cloned())
                .collect();
            templates.root["Resources"][BROKEN] = json!({ "Type": QUEUE, "Properties": { "VisibilityTimeout": TOO_LONG }, "DependsOn": others });
        }
        if let Some(optional) = &stack.optional {
            templates.add_optional(optional);
        }
        for (name, setting) in [("exports", stack.proxy_exports), ("imports", stack.proxy_imports)] {
            if let Some(is_on) = setting {
                templates.root["Metadata"]["cdkd:proxy-stack"][name] = json!(is_on);
            }
        }
        templates
    }

    /// Returns the key of the nested template as an asset.
    pub fn nested_key(&self) -> String {
        let content =
            if self.stack.has_macro { macros::unexpanded(&self.nested) } else { self.nested.to_string() };
        format!("{}.json", Digest::compute(content.as_bytes()))
    }

    const fn template_mut(&mut self, is_nested: bool) -> &mut Value {
        if is_nested { &mut self.nested } else { &mut self.root }
    }

    /// Adds the entries of another template to the sections of the root template.
    fn include(&mut self, template: &Value) {
        for (section, entries) in template.as_object().into_iter().flatten() {
            set(&mut self.root[section], entries);
        }
    }

    fn add_outputs_of_settings_and_handlers(&mut self) {
        self.root["Outputs"]["Login"] = json!({ "Value": settings::references() });

        for (slot, resource) in
            self.stack.resources.iter().filter(|(_, resource)| resource.kind == Kind::Custom)
        {
            let id = resource.logical_id(*slot);
            self.template_mut(is_nested(*slot))["Outputs"][format!("{id}Receipt")] =
                json!({ "Value": { "Fn::GetAtt": [id, "Receipt"] } });
        }
    }

    fn add_alias(&mut self, slot: Slot, function: &Resource) {
        let id = function.logical_id(slot);
        let version = id.clone() + &function.version_suffix();
        let resources = &mut self.template_mut(is_nested(slot))["Resources"];
        resources[&version] =
            json!({ "Type": cloud::VERSION, "Properties": { "FunctionName": { "Ref": id } } });
        resources[id.clone() + ALIAS_SUFFIX] = json!({ "Type": ALIAS, "Properties": {
            "Name": "live", "FunctionName": { "Ref": id }, "FunctionVersion": { "Fn::GetAtt": [version, "Version"] },
        } });
    }

    fn add_optional(&mut self, optional: &Optional) {
        let operands = match optional.switch {
            Some(mark) => {
                let parameter = format!("Switch{mark}Value");
                self.root["Parameters"][&parameter] = json!({ "Type": "AWS::SSM::Parameter::Value<String>", "Default": Kind::Switch.fixed_name(mark) });
                json!([{ "Ref": parameter }, Optional::SWITCH_ON])
            }
            None => json!([{ "Ref": WORD }, Optional::PARAMETER_ON]),
        };
        self.root["Conditions"]["IsOn"] = json!({ "Fn::Equals": operands });
        self.root["Resources"][OPTIONAL] =
            json!({ "Type": QUEUE, "Condition": "IsOn", "Properties": { "DelaySeconds": optional.mark } });
    }

    fn resource(&mut self, resource: &Resource, is_nested: bool) -> Value {
        let value = self.value(&resource.value, is_nested);
        let mark = resource.mark;
        let (type_name, mut properties) = match resource.kind {
            Kind::Queue => (QUEUE, json!({ "DelaySeconds": mark, "KmsMasterKeyId": value })),
            Kind::Param | Kind::Switch => (
                PARAMETER,
                json!({ "Type": "String", "Description": format!("mark {mark}"), "Value": value }),
            ),
            Kind::Layer => {
                (LAYER, json!({ "Content": { "S3Bucket": CDK_BUCKET, "S3Key": asset_of(resource) } }))
            }
            Kind::Function | Kind::Handler => (
                FUNCTION,
                json!({
                    "Description": format!("mark {mark}"), "Environment": { "Variables": { "Value": value } },
                    "Role": role_arn("function"), "Runtime": "nodejs22.x", "Handler": "index.handler",
                    "Code": { "ZipFile": "exports.handler = async () => {}" },
                }),
            ),
            Kind::Custom => (
                CUSTOM,
                json!({
                    "ServiceToken": function_arn(&Kind::Handler.fixed_name(resource.handler)),
                    "Description": format!("mark {mark}"), "Value": value,
                }),
            ),
        };
        match resource.kind {
            Kind::Handler => properties["FunctionName"] = json!(resource.kind.fixed_name(mark)),
            Kind::Switch => properties["Name"] = json!(resource.kind.fixed_name(mark)),
            _ => {}
        }
        if resource.name != Source::Nothing {
            properties["QueueName"] = match self.value(&resource.name, is_nested) {
                Value::String(word) => json!(resource.queue_name(&word)),
                word => json!({ "Fn::Join": ["", [resource.queue_name(""), word]] }),
            };
        }
        let policy = if resource.is_retained { "Retain" } else { "Delete" };
        if resource.is_retained {
            // By this, the cloud knows the queues that may stay.
            properties["MessageRetentionPeriod"] = json!(600);
        }
        json!({ "Type": type_name, "Properties": properties, "UpdateReplacePolicy": policy, "DeletionPolicy": policy })
    }

    /// Returns the expression for a value in one of the templates. Parameters and outputs pass it on from the other one.
    fn value(&mut self, source: &Source, in_nested: bool) -> Value {
        let id = source.slot().map_or_default(|slot| self.stack.resources[&slot].logical_id(slot));
        let (value, name) = match source {
            Source::Nothing => return json!(NOTHING),
            Source::Word(number) => return json!(format!("w{number}")),
            Source::Import(name) => return json!({ "Fn::ImportValue": name }),
            Source::Read(stack, number) => {
                let read = json!({ "StackName": stack, "Region": region_of(*stack), "OutputName": output_name(*number) });
                return json!({ "Fn::GetStackOutput": read });
            }
            Source::Secret => return json!(settings::references()),
            Source::Leaked => return json!(reference_to(LEAKED)),
            Source::Parameter => (json!({ "Ref": WORD }), WORD.to_owned()),
            Source::Ref(_) => (json!({ "Ref": id }), format!("{id}Ref")),
            Source::Arn(_) => (json!({ "Fn::GetAtt": [id, "Arn"] }), format!("{id}Arn")),
            Source::ValueOf(_) => (json!({ "Fn::GetAtt": [id, "Value"] }), format!("{id}Value")),
        };
        match (source.slot().is_some_and(is_nested), in_nested) {
            (false, true) => {
                self.nested["Parameters"][&name] = json!({ "Type": "String" });
                self.given[&name] = value;
                json!({ "Ref": name })
            }
            (true, false) => {
                self.nested["Outputs"][&name] = json!({ "Value": value });
                json!({ "Fn::GetAtt": [INNER, format!("Outputs.{name}")] })
            }
            _ => value,
        }
    }
}

/// Returns the stacks of the same app that a deploy of a stack takes along. `ties` says whether an import counts for that.
pub fn dependencies(
    stack: &Stack,
    app: &BTreeMap<StackName, Stack>,
    ties: impl Fn(&str) -> bool,
) -> Vec<StackName> {
    let exports_to_it =
        |other: &Stack| stack.imports().iter().any(|name| other.exports.contains_key(*name) && ties(name));
    let is_read = |name: &StackName| stack.reads().iter().any(|(producer, _)| producer == name);
    app.iter()
        .filter(|(name, other)| exports_to_it(other) || is_read(name) || stack.depends_on.contains(name))
        .map(|(name, _)| *name)
        .collect()
}

fn environment(stack: StackName) -> String {
    format!("aws://{ACCOUNT}/{}", region_of(stack))
}

/// Returns the files of a cloud assembly by their names. `versions` has the number of each stack's version. The `empty`
/// stacks have no resources.
pub fn assembly(
    app: &BTreeMap<StackName, Stack>,
    versions: &BTreeMap<StackName, usize>,
    empty: &BTreeSet<StackName>,
    imports_by_name: bool,
) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut artifacts = json!({});
    for (name, stack) in app {
        let templates = Templates::new(stack, versions[name]);
        let layers = stack.resources.values().filter(|resource| resource.kind == Kind::Layer);
        let written = |template: &Value| {
            if stack.has_macro { macros::unexpanded(template) } else { template.to_string() }.into_bytes()
        };
        let nested = stack.has_nested().then(|| (templates.nested_key(), written(&templates.nested)));
        let mut assets = json!({ "version": "36.0.0", "files": {} });
        for (key, content) in layers.map(|layer| (asset_of(layer), content_of(layer))).chain(nested) {
            assets["files"][&key[..64]] = json!({
                "source": { "path": key, "packaging": "file" },
                "destinations": { "here": { "bucketName": CDK_BUCKET, "objectKey": key, "region": REGION } },
            });
            files.insert(key, content);
        }
        let template_file = format!("{name}.template.json");
        let assets_id = format!("{name}.assets");
        let needs = dependencies(stack, app, |_| !imports_by_name)
            .into_iter()
            .map(String::from)
            .chain([assets_id.clone()]);
        let mut properties =
            json!({ "templateFile": template_file, "terminationProtection": stack.is_protected });
        if let Some(tag) = stack.tag {
            properties["tags"] = json!({ TAG: format!("t{tag}") });
        }
        if stack.role.is_some() {
            properties["cloudFormationExecutionRoleArn"] = json!(role_arn(role_name(stack.role)));
        }
        artifacts[&assets_id] =
            json!({ "type": "cdk:asset-manifest", "properties": { "file": format!("{assets_id}.json") } });
        artifacts[name.to_string()] = json!({
            "type": "aws:cloudformation:stack", "environment": environment(*name),
            "dependencies": needs.collect::<Value>(), "properties": properties,
        });
        files.insert(format!("{assets_id}.json"), assets.to_string().into_bytes());
        files.insert(template_file, written(&templates.root));
    }
    for name in empty {
        let file = format!("{name}.template.json");
        artifacts[name.to_string()] = json!({
            "type": "aws:cloudformation:stack", "environment": environment(*name), "properties": { "templateFile": file },
        });
        files.insert(file, b"{}".to_vec());
    }
    let manifest = json!({ "version": "36.0.0", "artifacts": artifacts });
    files.insert("manifest.json".to_owned(), manifest.to_string().into_bytes());
    files
}
