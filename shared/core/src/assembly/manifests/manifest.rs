//! A manifest (`manifest.json`) lists the artifacts of one assembly.
//!
//! A manifest gives paths relative to its own folder. Here they become *canonical*, which means relative to the root of
//! the outermost assembly. For example, `Api.template.json` in the stage `Prod` is `assembly-Prod/Api.template.json`.

use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde_json::Value;

use super::lookups;
use super::metadata::Metadata;
use super::newer_schema::{refuse_unknown, unknown_in_manifest};
use crate::assembly::archive::path::resolve;
use crate::assembly::fields::{Fields, parse_json};
use crate::assembly::templates::forget::FORGOTTEN;
use crate::error::{Code, Result};

/// The newest schema of cloud assemblies that cdkd understands, as the major version in `manifest.json` and
/// `*.assets.json`. For newer ones, see `newer_schema`.
pub(crate) const MAX_SCHEMA: u64 = 57;

/// The content of a `manifest.json`.
#[derive(Clone, Debug, PartialEq)]
pub struct Manifest {
    /// The version of the schema as it is written in the manifest, such as `55.0.0`.
    pub version: String,
    /// The artifacts by their ids, in the order of the manifest.
    pub artifacts: IndexMap<String, Artifact>,
    /// The context values that were missing during synthesis.
    pub missing: Vec<MissingContext>,
}

/// A context value that was missing during synthesis. The template contains a placeholder for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingContext {
    /// The key of the value in `cdk.context.json`.
    pub key: String,
    /// The context provider that looks up the value, such as `vpc-provider`.
    pub provider: String,
    /// The account and the region in which it is looked up.
    pub environment: Environment,
    /// The dummy texts that a template may have instead of the value.
    pub dummy_values: BTreeSet<String>,
}

/// An artifact of a manifest.
#[derive(Clone, Debug, PartialEq)]
pub struct Artifact {
    /// The ids of the artifacts in the same manifest that have to be deployed before this one.
    pub dependencies: Vec<String>,
    pub kind: ArtifactKind,
}

/// The type of an artifact, with the properties that cdkd needs.
#[derive(Clone, Debug, PartialEq)]
pub enum ArtifactKind {
    /// `aws:cloudformation:stack`
    Stack(Box<StackArtifact>),
    /// `cdk:asset-manifest`
    AssetManifest {
        /// The canonical path of the asset manifest.
        file: String,
    },
    /// `cdk:cloud-assembly`, the nested assembly of a stage.
    Assembly {
        /// The canonical path of the folder that contains the manifest of the nested assembly.
        folder: String,
        display_name: Option<String>,
    },
    /// `cdk:tree` and other types that do not matter for a deploy.
    Other(String),
}

/// An artifact `aws:cloudformation:stack`. Its paths are canonical.
#[derive(Clone, Debug, PartialEq)]
pub struct StackArtifact {
    /// The id of the artifact, which is unique within its manifest.
    pub id: String,
    /// The name of the stack. It is the id if the manifest has no name.
    pub name: String,
    /// The path of the construct, such as `Stage/Stack`. It is the id if the manifest has no path.
    pub display_name: String,
    pub environment: Environment,
    /// The path of the template.
    pub template: String,
    pub parameters: IndexMap<String, String>,
    pub tags: IndexMap<String, String>,
    pub termination_protection: bool,
    pub notification_arns: Vec<String>,
    /// Whether the app sets `notificationArns`, even to an empty list. An empty list removes the topics of a deployed
    /// stack, whereas the stack keeps them if neither the app nor the input sets any.
    pub declares_topics: bool,
    /// The role that CloudFormation would use (`cloudFormationExecutionRoleArn`). It contains placeholders.
    pub execution_role: Option<String>,
    /// The address to which the CDK CLI would upload the template (`stackTemplateAssetObjectUrl`). It
    /// contains placeholders. cdkd only copies it to the selected stack, and uploads nothing there.
    pub template_url: Option<String>,
    /// The property `validateOnSynth`. cdkd parses it, but does not act on it.
    pub validate_on_synth: bool,
    pub metadata: Metadata,
    /// The path of a file with more metadata.
    pub metadata_file: Option<String>,
}

impl StackArtifact {
    /// The names by which an input may call the stack: stack name, display name and artifact id.
    pub fn names(&self) -> [&str; 3] {
        [&self.name, &self.display_name, &self.id]
    }
}

/// The account and the region of a stack. `None` means that the run decides. The texts are as the manifest
/// has them, because only those of selected stacks need to be valid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Environment {
    pub account: Option<String>,
    pub region: Option<String>,
}

impl Environment {
    /// Parses `aws://account/region`. The words `unknown-account` and `unknown-region` become `None`.
    pub fn parse(text: &str) -> Option<Self> {
        let (account, region) = text.strip_prefix("aws://")?.split_once('/')?;
        if account.is_empty() || region.is_empty() || region.contains('/') {
            return None;
        }
        Some(Self {
            account: (account != "unknown-account").then(|| account.to_owned()),
            region: (region != "unknown-region").then(|| region.to_owned()),
        })
    }
}

impl Manifest {
    /// Parses a manifest.
    ///
    /// `folder` is the canonical path of the manifest's folder, which is empty for the root. Fails with
    /// `InvalidAssembly` (the document is not JSON, or a field has the wrong form),
    /// `UnsupportedAssemblyVersion` or `UnsafeAssemblyPath`.
    pub fn parse(bytes: &[u8], folder: &str) -> Result<Self> {
        let path = resolve(folder, "manifest.json")?;
        let document = format!("the manifest `{path}`");
        let value = parse_json(bytes, Code::InvalidAssembly, &document)?;
        let fields = Fields::root(&value, Code::InvalidAssembly, &document)?;
        let version = check_version(&fields, &document, || unknown_in_manifest(&value))?;
        let mut artifacts = IndexMap::new();
        for (id, artifact) in fields.objects("artifacts")? {
            artifacts.insert(id.to_owned(), read_artifact(id, &artifact, folder)?);
        }
        let missing =
            fields.object_list("missing")?.iter().map(read_missing_context).collect::<Result<_>>()?;
        Ok(Self { version, artifacts, missing })
    }

    /// The stacks in the order of the manifest.
    pub fn stacks(&self) -> impl Iterator<Item = &StackArtifact> {
        self.artifacts.values().filter_map(|artifact| match &artifact.kind {
            ArtifactKind::Stack(stack) => Some(&**stack),
            _ => None,
        })
    }
}

/// Checks the field `version` of a manifest or an asset manifest, and returns it as it is written. A newer version is
/// refused if `find_unknown` returns anything.
pub(super) fn check_version(
    fields: &Fields<'_>,
    document: &str,
    find_unknown: impl FnOnce() -> Vec<String>,
) -> Result<String> {
    let version = fields.required_text("version")?;
    let major = version.split('.').next().unwrap_or_default();
    let is_number = !major.is_empty() && major.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number {
        return Err(fields.wrong_field("version", "a version such as `55.0.0`"));
    }

    // A version with too many digits for a number is a newer one as well.
    if major.parse::<u64>().unwrap_or(u64::MAX) > MAX_SCHEMA {
        refuse_unknown(document, version, &find_unknown())?;
    }
    Ok(version.to_owned())
}

fn read_missing_context(fields: &Fields<'_>) -> Result<MissingContext> {
    let provider = fields.owned_text("provider")?.unwrap_or_default();
    let props = fields.get("props").unwrap_or(&Value::Null);
    let text_of_prop = |name: &str| props[name].as_str().map(str::to_owned);

    Ok(MissingContext {
        key: fields.required_text("key")?.to_owned(),
        environment: Environment { account: text_of_prop("account"), region: text_of_prop("region") },
        dummy_values: lookups::dummy_values(&provider, props),
        provider,
    })
}

fn read_artifact(id: &str, fields: &Fields<'_>, folder: &str) -> Result<Artifact> {
    let kind = match (fields.required_text("type")?, fields.object("properties")?) {
        ("aws:cloudformation:stack", Some(properties)) => {
            ArtifactKind::Stack(Box::new(read_stack(id, fields, &properties, folder)?))
        }
        ("cdk:asset-manifest", Some(properties)) => {
            ArtifactKind::AssetManifest { file: resolve(folder, properties.required_text("file")?)? }
        }
        ("cdk:cloud-assembly", Some(properties)) => ArtifactKind::Assembly {
            folder: resolve(folder, properties.required_text("directoryName")?)?,
            display_name: properties.owned_text("displayName")?,
        },
        ("aws:cloudformation:stack" | "cdk:asset-manifest" | "cdk:cloud-assembly", None) => {
            return Err(fields.wrong_field("properties", "an object"));
        }
        (other, _) => ArtifactKind::Other(other.to_owned()),
    };
    Ok(Artifact { dependencies: fields.texts("dependencies")?, kind })
}

fn read_stack(id: &str, fields: &Fields<'_>, properties: &Fields<'_>, folder: &str) -> Result<StackArtifact> {
    let environment = fields.text("environment")?.and_then(Environment::parse);
    let environment =
        environment.ok_or_else(|| fields.wrong_field("environment", "`aws://account/region`"))?;
    let metadata = fields.object("metadata")?.map_or_default(|metadata| Metadata::read(&metadata));
    let metadata_file = fields.text("additionalMetadataFile")?;
    Ok(StackArtifact {
        id: id.to_owned(),
        name: properties.text("stackName")?.unwrap_or(id).to_owned(),
        display_name: fields.text("displayName")?.unwrap_or(id).to_owned(),
        environment,
        template: resolve(folder, properties.required_text("templateFile")?)?,
        parameters: properties.text_map("parameters")?,
        tags: properties.text_map("tags")?,
        termination_protection: properties.flag("terminationProtection")?.unwrap_or(false),
        notification_arns: properties.texts("notificationArns")?,
        declares_topics: properties.get("notificationArns").is_some(),
        execution_role: properties.owned_text("cloudFormationExecutionRoleArn")?,
        template_url: properties.owned_text("stackTemplateAssetObjectUrl")?,
        validate_on_synth: properties.flag("validateOnSynth")?.unwrap_or(false),
        metadata,
        metadata_file: metadata_file.map(|path| resolve(folder, path)).transpose()?,
    })
}

/// Facts about a template that are needed before it is parsed completely.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TemplateFacts {
    /// Whether the template has resources, or names some to forget. A stack without any is not deployed (requirement T16).
    pub has_resources: bool,
    /// The parameters in which the legacy synthesizer passes assets (requirement A12).
    pub legacy_asset_parameters: Vec<String>,
}

impl TemplateFacts {
    /// Reads the facts. `path` is the path of the template for error messages. Fails with `InvalidTemplate`
    /// if the template is not a JSON object.
    pub fn read(bytes: &[u8], path: &str) -> Result<Self> {
        let document = format!("the template `{path}`");
        let value = parse_json(bytes, Code::InvalidTemplate, &document)?;
        let fields = Fields::root(&value, Code::InvalidTemplate, &document)?;
        Ok(Self {
            has_resources: declares_resources(&fields) || forgets_resources(&fields),
            legacy_asset_parameters: legacy_asset_parameters(&fields),
        })
    }
}

fn declares_resources(template: &Fields<'_>) -> bool {
    match template.get("Resources") {
        Some(Value::Object(resources)) => !resources.is_empty(),
        // A section of the wrong form does not count as empty, so that the parser of templates reports what is wrong with it.
        Some(_) => true,
        None => false,
    }
}

/// Whether a template names resources that are to leave the record without being deleted.
fn forgets_resources(template: &Fields<'_>) -> bool {
    let Some(Value::Object(metadata)) = template.get("Metadata") else { return false };
    metadata.contains_key(FORGOTTEN)
}

fn legacy_asset_parameters(template: &Fields<'_>) -> Vec<String> {
    let Some(Value::Object(parameters)) = template.get("Parameters") else { return Vec::new() };
    parameters.keys().filter(|name| name.starts_with("AssetParameters")).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assembly::testing::{app, manifest as manifest_of, stack};
    use proptest::prelude::*;
    use serde_json::json;

    fn parse(manifest: &Value) -> Result<Manifest> {
        Manifest::parse(manifest.to_string().as_bytes(), "")
    }

    #[test]
    fn an_environment_may_leave_its_account_or_region_open() {
        let table = [
            ("aws://unknown-account/unknown-region", Some((None, None))),
            ("aws://123456789012/eu-west-1", Some((Some("123456789012"), Some("eu-west-1")))),
            ("aws://unknown-account/us-east-1", Some((None, Some("us-east-1")))),
            ("awsx://1/us-east-1", None),
            ("aws://1", None),
            ("aws:///us-east-1", None),
            ("aws://1/us-east-1/x", None),
        ];
        for (text, expected) in table {
            let parsed = Environment::parse(text);
            let parsed = parsed.as_ref().map(|e| (e.account.as_deref(), e.region.as_deref()));
            assert_eq!(parsed, expected, "{text}");
        }
    }

    #[test]
    fn every_field_of_a_stack_is_read() {
        let manifest = json!({
            "version": "36.0.0",
            "artifacts": {
                "Id": {
                    "type": "aws:cloudformation:stack",
                    "environment": "aws://123456789012/eu-west-1",
                    "displayName": "Stage/Stack",
                    "additionalMetadataFile": "Id.metadata.json",
                    "dependencies": ["Tree"],
                    "metadata": {"/Stage/Stack": [{"type": "aws:cdk:warning", "data": "hm"}]},
                    "properties": {
                        "templateFile": "Id.template.json",
                        "stackName": "Stack",
                        "parameters": {"P": "v", "N": 1},
                        "tags": {"team": "a"},
                        "terminationProtection": true,
                        "notificationArns": ["arn:aws:sns:eu-west-1:123456789012:t"],
                        "stackTemplateAssetObjectUrl": "s3://b/k",
                        "validateOnSynth": true,
                        "assumeRoleArn": "arn:…",
                        "madeUpLater": {},
                    },
                },
                "Tree": {"type": "cdk:tree", "properties": {"file": "tree.json"}},
            },
            "missing": [{"key": "vpc", "provider": "vpc-provider", "props": {}}],
            "runtime": {},
        });
        let manifest = Manifest::parse(manifest.to_string().as_bytes(), "assembly-Stage").unwrap();
        let stack = manifest.stacks().next().unwrap();
        assert_eq!((stack.id.as_str(), stack.name.as_str()), ("Id", "Stack"));
        assert_eq!(stack.display_name, "Stage/Stack");
        assert_eq!(stack.template, "assembly-Stage/Id.template.json");
        assert_eq!(stack.metadata_file.as_deref(), Some("assembly-Stage/Id.metadata.json"));
        assert_eq!(stack.parameters["N"], "1");
        assert_eq!(stack.tags["team"], "a");
        assert!(stack.termination_protection && stack.validate_on_synth);
        assert_eq!(stack.notification_arns.len(), 1);
        assert_eq!(stack.template_url.as_deref(), Some("s3://b/k"));
        assert_eq!(stack.metadata.annotations.len(), 1);
        assert_eq!(manifest.artifacts["Id"].dependencies, ["Tree"]);
        assert_eq!(manifest.artifacts["Tree"].kind, ArtifactKind::Other("cdk:tree".into()));
        let missing = manifest.missing.iter().map(|lookup| (lookup.key.as_str(), lookup.provider.as_str()));
        assert_eq!(missing.collect::<Vec<_>>(), [("vpc", "vpc-provider")]);
    }

    #[test]
    fn a_newer_schema_version_is_refused_only_for_what_is_unknown() {
        let with_version = |version: &str, property: &str| {
            let mut manifest = manifest_of(&json!({"S": stack(&[])}));
            manifest["version"] = json!(version);
            manifest["artifacts"]["S"]["properties"][property] = json!(true);
            parse(&manifest)
        };
        for version in ["0.36.0", "1.16.0", "36.3.0", "57.9.9", "57"] {
            assert!(with_version(version, "madeUp").is_ok(), "{version}");
        }
        for version in ["58.0.0", "99999999999999999999999.0.0"] {
            assert!(with_version(version, "terminationProtection").is_ok(), "{version}");
            let error = with_version(version, "madeUp").unwrap_err();
            assert_eq!(error.code(), Code::UnsupportedAssemblyVersion);
            assert!(error.message().contains("`artifacts.S.properties.madeUp`"), "{error}");
        }
    }

    #[test]
    fn f5_a_wrong_field_of_a_manifest_is_named() {
        let with = |pointer: &str, value: Value| {
            let mut manifest = manifest_of(&json!({"S": stack(&[])}));
            *manifest.pointer_mut(pointer).unwrap() = value;
            manifest
        };
        let table = [
            (json!([]), "not a JSON object"),
            (json!({}), "`version`"),
            (with("/version", json!(1)), "`version`"),
            (with("/version", json!("x.1")), "`version`"),
            (with("/artifacts", json!([])), "`artifacts`"),
            (with("/artifacts/S", json!("x")), "`artifacts.S`"),
            (with("/artifacts/S/type", json!(null)), "`artifacts.S.type`"),
            (with("/artifacts/S/environment", json!("awsx://1/2")), "`artifacts.S.environment`"),
            (with("/artifacts/S/properties", json!(null)), "`artifacts.S.properties`"),
            (
                with("/artifacts/S/properties/templateFile", json!("")),
                "`artifacts.S.properties.templateFile`",
            ),
            (with("/artifacts/S/dependencies", json!(["a", 1])), "`artifacts.S.dependencies`"),
            (json!({"version": "1.0.0", "missing": [{}]}), "`missing.0.key`"),
        ];
        for (manifest, named) in table {
            let error = parse(&manifest).unwrap_err();
            assert_eq!(error.code(), Code::InvalidAssembly, "{manifest}");
            assert!(error.message().contains(named), "{error}");
            assert!(error.message().contains("`manifest.json`"), "{error}");
        }
        let error = Manifest::parse(b"{\"version\": \"secret", "").unwrap_err();
        assert_eq!(error.code(), Code::InvalidAssembly);
        assert!(!error.to_string().contains("secret"), "{error}");
    }

    #[test]
    fn a_manifest_cannot_name_a_file_outside_of_the_assembly() {
        for path in ["../t.json", "/t.json", "a\\b"] {
            let mut artifact = stack(&[]);
            artifact["properties"]["templateFile"] = json!(path);
            let error = parse(&manifest_of(&json!({"S": artifact}))).unwrap_err();
            assert_eq!(error.code(), Code::UnsafeAssemblyPath, "{path}");
        }
    }

    #[test]
    fn t16_a_template_with_an_empty_section_has_no_resources() {
        let table = [
            (json!({"Resources": {"A": {}}}), true, 0),
            (json!({"Resources": {}}), false, 0),
            (json!({"Outputs": {}}), false, 0),
            (json!({"Resources": null}), false, 0),
            (json!({"Resources": []}), true, 0),
            (json!({"Resources": {"A": {}}, "Parameters": {"AssetParametersab12": {}, "P": {}}}), true, 1),
        ];
        for (template, has_resources, legacy) in table {
            let facts = TemplateFacts::read(template.to_string().as_bytes(), "t.json").unwrap();
            assert_eq!((facts.has_resources, facts.legacy_asset_parameters.len()), (has_resources, legacy));
        }
        for bytes in [&b""[..], b"Resources: {}", b"[]"] {
            assert_eq!(TemplateFacts::read(bytes, "t.json").unwrap_err().code(), Code::InvalidTemplate);
        }
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i32>().prop_map(Value::from),
            "[a-z./:*~\\\\-]{0,12}".prop_map(Value::from),
            Just(json!("manifest.json")),
            Just(json!("S")),
        ];
        leaf.prop_recursive(3, 12, 3, |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
                proptest::collection::btree_map("(type|key|data|[a-z]{1,3})", inner, 0..3)
                    .prop_map(|map| Value::Object(map.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn random_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = Manifest::parse(&bytes, "");
            let _ = TemplateFacts::read(&bytes, "");
        }

        /// Whatever value a field has, the result is an assembly or an error.
        #[test]
        fn random_fields_do_not_panic(field in 0usize..9, value in any_json()) {
            let mut artifact = stack(&["S2"]);
            let stage = json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": value.clone()}});
            match field {
                0 => artifact["environment"] = value,
                1 => artifact["properties"]["templateFile"] = value,
                2 => artifact["properties"]["stackName"] = value,
                3 => artifact["dependencies"] = value,
                4 => artifact["metadata"] = value,
                5 => artifact["additionalMetadataFile"] = value,
                6 => artifact["properties"]["tags"] = value,
                7 => artifact["displayName"] = value,
                _ => artifact = stage,
            }
            let app = app(&json!({"S": artifact, "S2": stack(&[])}));
            let _ = crate::assembly::source::open(&app, crate::assembly::testing::request(&[]));
        }
    }
}
