//! Writes stacks as the CDK does: templates, nested templates, assets and their manifests.

use std::collections::BTreeMap;

use cdkd_core::digest::Digest;
use serde_json::{Value, json};

use crate::app::{INNER, Kind, Resource, Role, Source, Stack, StackName, is_nested};
use crate::aws::cloud::{LAYER, PARAMETER, POWERLESS, QUEUE, TOO_LONG};
use crate::aws::cloudformation::{NESTED, macros};
use crate::aws::lambda::EXEC_ROLE;
use crate::aws::{ACCOUNT, CDK_BUCKET, LEAKED, REGION, SECRET, reference_to, role_arn};

/// The parameter of every stack.
pub const WORD: &str = "Word";
pub const DEFAULT_WORD: &str = "p0";
/// The output of every stack that has the number of its version and the value of its parameter.
pub const VERSION: &str = "Version";
/// The tag that a stack may have.
pub const TAG: &str = "team";
/// The value of [`Source::Nothing`].
pub const NOTHING: &str = "nothing";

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
    format!("{}.zip", Digest::of(&content_of(layer)))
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
            templates.of(is_nested(*slot))["Resources"][resource.logical_id(*slot)] = definition;
        }
        for (name, export) in &stack.exports {
            let output = json!({ "Value": templates.value(&export.value, export.is_nested), "Export": { "Name": name } });
            templates.of(export.is_nested)["Outputs"][format!("Export{name}")] = output;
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
                .flat_map(|it| it.keys().cloned())
                .collect();
            templates.root["Resources"]["Broken"] = json!({ "Type": QUEUE, "Properties": { "VisibilityTimeout": TOO_LONG }, "DependsOn": others });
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
        format!("{}.json", Digest::of(content.as_bytes()))
    }

    const fn of(&mut self, is_nested: bool) -> &mut Value {
        if is_nested { &mut self.nested } else { &mut self.root }
    }

    fn resource(&mut self, resource: &Resource, is_nested: bool) -> Value {
        let (value, mark) = (self.value(&resource.value, is_nested), resource.mark);
        let (type_name, mut properties) = match resource.kind {
            Kind::Queue => (QUEUE, json!({ "DelaySeconds": mark, "KmsMasterKeyId": value })),
            Kind::Param => (
                PARAMETER,
                json!({ "Type": "String", "Description": format!("mark {mark}"), "Value": value }),
            ),
            Kind::Layer => {
                (LAYER, json!({ "Content": { "S3Bucket": CDK_BUCKET, "S3Key": asset_of(resource) } }))
            }
        };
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
        let id = source.slot().map(|slot| self.stack.resources[&slot].logical_id(slot)).unwrap_or_default();
        let (value, name) = match source {
            Source::Nothing => return json!(NOTHING),
            Source::Word(number) => return json!(format!("w{number}")),
            Source::Import(name) => return json!({ "Fn::ImportValue": name }),
            Source::Secret => return json!(reference_to(SECRET)),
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

/// Returns the stacks of the same app from which a stack imports.
pub fn dependencies(stack: &Stack, app: &BTreeMap<StackName, Stack>) -> Vec<StackName> {
    let exports_to_it = |other: &Stack| stack.imports().iter().any(|name| other.exports.contains_key(*name));
    app.iter().filter(|(_, other)| exports_to_it(other)).map(|(name, _)| *name).collect()
}

/// Returns the files of a cloud assembly by their names. `versions` has the number of each stack's version.
pub fn assembly(
    app: &BTreeMap<StackName, Stack>,
    versions: &BTreeMap<StackName, usize>,
) -> BTreeMap<String, Vec<u8>> {
    let (mut files, mut artifacts) = (BTreeMap::new(), json!({}));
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
        let (template_file, assets_id) = (format!("{name}.template.json"), format!("{name}.assets"));
        let needs = dependencies(stack, app).into_iter().map(String::from).chain([assets_id.clone()]);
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
            "type": "aws:cloudformation:stack", "environment": format!("aws://{ACCOUNT}/{REGION}"),
            "dependencies": needs.collect::<Value>(), "properties": properties,
        });
        files.insert(format!("{assets_id}.json"), assets.to_string().into_bytes());
        files.insert(template_file, written(&templates.root));
    }
    let manifest = json!({ "version": "36.0.0", "artifacts": artifacts });
    files.insert("manifest.json".to_owned(), manifest.to_string().into_bytes());
    files
}
