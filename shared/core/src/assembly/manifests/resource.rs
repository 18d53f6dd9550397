//! Finds one resource in an assembly, by its construct path or its logical id.
//!
//! `cdkdctl local` uses it to find the function or the task that it is asked to run.

use std::sync::Arc;

use indexmap::IndexMap;
use serde_json::Value;

use super::asset_manifest::AssetManifest;
use super::constructs::{in_stack, shortened};
use super::metadata::Metadata;
use super::tree::{Assembly, AssemblyStack};
use crate::address::{ResourceAddress, StackPath};
use crate::assembly::archive::path::folder;
use crate::assembly::stacks::selection::pseudo;
use crate::assembly::templates::nested::nested_template_paths;
use crate::error::{Code, Error, Result};
use crate::json::to_utf8;
use crate::name::RecordKey;
use crate::template::{ParameterSources, partial};

/// How deeply stacks may be nested. The limit ends the search if templates nest each other.
const MAX_NESTING_DEPTH: usize = 32;

/// The account and the region that are assumed where nothing names them.
pub(crate) const SOME_ACCOUNT: &str = "000000000000";
pub(crate) const SOME_REGION: &str = "us-east-1";

/// The template of a stack or of a nested stack.
#[derive(Clone, Debug, Default)]
pub struct DeclaredTemplate {
    /// The name of the root stack, and its account and region if the app gives it those.
    pub stack: String,
    pub account: Option<String>,
    pub region: Option<String>,
    /// The values that the manifest gives to the parameters of the root stack.
    pub parameters: IndexMap<String, String>,
    /// The logical ids of the nested stacks, as in `Child~Grandchild`. It is empty for the root stack.
    pub path: StackPath,
    pub document: Value,
    pub manifests: Vec<AssetManifest>,
}

/// A resource as an assembly declares it.
#[derive(Clone, Debug)]
pub struct DeclaredResource {
    /// In a nested stack, the logical ids of the stacks come first, as in `Child~Queue`.
    pub id: ResourceAddress,
    /// The construct path, or else the stack and the id.
    pub name: String,
    /// The templates of the whole app.
    pub templates: Arc<[DeclaredTemplate]>,
    /// The index in `templates` of the template that declares the resource.
    pub position: usize,
}

impl DeclaredResource {
    pub fn template(&self) -> &DeclaredTemplate {
        &self.templates[self.position]
    }

    pub fn type_name(&self) -> &str {
        self.declaration()["Type"].as_str().unwrap_or_default()
    }

    pub fn properties(&self) -> &Value {
        &self.declaration()["Properties"]
    }

    fn declaration(&self) -> &Value {
        &self.template().document["Resources"][self.id.logical_id().as_str()]
    }
}

/// Reads a document of the assembly.
pub(crate) type ReadFile<'f> = &'f dyn Fn(&str) -> Option<Vec<u8>>;

/// Returns the only resource of these types whose construct path, address or logical id is `wanted`. If there is none, it returns the
/// only one below the construct with the path `wanted`.
///
/// Fails with `InvalidInput`, and names the resources that could be meant.
pub fn find(
    assembly: &Assembly,
    read_file: ReadFile<'_>,
    types: &[&str],
    wanted: &str,
) -> Result<DeclaredResource> {
    let mut all_with_types = Vec::new();
    let mut templates = Vec::new();
    for stack in &assembly.stacks {
        all_with_types.extend(resources_with_types(stack, read_file, types, &mut templates)?);
    }

    let wanted_path = shortened(wanted.trim_matches('/'));
    let has_wanted_name = |resource: &&DeclaredResource| {
        let stack_and_address = format!("{}/{}", templates[resource.position].stack, resource.id);
        [resource.name.as_str(), &resource.id, &resource.id.logical_id(), &stack_and_address]
            .contains(&wanted_path)
    };
    let mut matching: Vec<&DeclaredResource> = all_with_types.iter().filter(has_wanted_name).collect();
    if matching.is_empty() {
        for resource in &all_with_types {
            if resource.name.strip_prefix(wanted_path).is_some_and(|rest| rest.starts_with('/')) {
                matching.push(resource);
            }
        }
    }

    let (message, candidates) = match matching.as_slice() {
        [only_match] => return Ok(DeclaredResource { templates: templates.into(), ..(*only_match).clone() }),
        [] => (format!("the app has no {} `{wanted}`", types.join(" or ")), all_with_types.iter().collect()),
        _ => (format!("`{wanted}` matches several resources"), matching),
    };
    // The hint names at most 20 of the candidates.
    let names: Vec<&str> = candidates.iter().map(|resource| resource.name.as_str()).take(20).collect();
    let error = Error::new(Code::InvalidInput, message);
    Err(if names.is_empty() { error } else { error.hint(format!("name one of {}", names.join(", "))) })
}

/// Returns the resources of these types in a stack, and adds its templates to `templates`. The caller has to give the complete
/// list of templates to the resource that it chooses.
fn resources_with_types(
    stack: &AssemblyStack,
    read_file: ReadFile<'_>,
    types: &[&str],
    templates: &mut Vec<DeclaredTemplate>,
) -> Result<Vec<DeclaredResource>> {
    let read_required = |path: &str| {
        let missing_file_error =
            || Error::new(Code::InvalidAssembly, format!("the assembly has no `{path}`"));
        read_file(path).map(to_utf8).ok_or_else(missing_file_error)
    };

    let artifact = &stack.artifact;
    let manifests =
        stack.asset_manifests.iter().map(|path| AssetManifest::parse(&read_required(path)?, path));
    let manifests = manifests.collect::<Result<Vec<_>>>()?;
    let mut metadata = artifact.metadata.clone();
    if let Some(path) = &artifact.metadata_file {
        metadata.merge(Metadata::parse(&read_required(path)?, path)?);
    }

    let mut resources = Vec::new();

    // The templates that are still to be read, each with the path of its nested stack and the path of its file.
    let mut unread_templates = vec![(StackPath::ROOT, artifact.template.clone())];
    while let Some((stack_path, template_file)) = unread_templates.pop() {
        let bytes = read_required(&template_file)?;
        if stack_path.depth() < MAX_NESTING_DEPTH {
            let nested_files = nested_template_paths(&bytes, folder(&artifact.template), &manifests)?;
            unread_templates.extend(
                nested_files.into_iter().map(|(logical_id, file)| (stack_path.child(&logical_id), file)),
            );
        }

        let constructs = in_stack([(&stack_path, bytes.as_slice())].into_iter(), &metadata);
        let document = serde_json::from_slice::<Value>(&bytes).unwrap_or_default();
        let document = without_loops(&document, stack).unwrap_or(document);
        for (logical_id, resource) in document["Resources"].as_object().into_iter().flatten() {
            if types.iter().any(|type_name| resource["Type"] == *type_name) {
                let id = stack_path.join(logical_id);
                // A nested stack may use the same logical id. The shortest of the paths is then that of the root stack's resource.
                let construct_paths =
                    if stack_path.is_empty() { metadata.paths.get(logical_id) } else { None };
                let shortest_path = construct_paths.into_iter().flatten().min_by_key(|path| path.len());
                let construct_path = match constructs.get(&id) {
                    Some(construct) => Some(construct.path.clone()),
                    None => shortest_path.map(|path| shortened(path).to_owned()),
                };
                resources.push(DeclaredResource {
                    name: construct_path.unwrap_or_else(|| format!("{}/{id}", artifact.name)),
                    id,
                    // `find` fills this in. The current template is pushed below, at the index `position`.
                    templates: Arc::default(),
                    position: templates.len(),
                });
            }
        }

        templates.push(DeclaredTemplate {
            stack: artifact.name.clone(),
            account: artifact.environment.account.clone(),
            region: artifact.environment.region.clone(),
            parameters: artifact.parameters.clone(),
            path: stack_path,
            document,
            manifests: manifests.clone(),
        });
    }
    Ok(resources)
}

/// Expands the loops of a template with the defaults of its parameters, so that the resources in them have logical ids.
fn without_loops(document: &Value, stack: &AssemblyStack) -> Option<Value> {
    let environment = &stack.artifact.environment;
    let key =
        RecordKey::parse(&stack.artifact.name, environment.region.as_deref().unwrap_or(SOME_REGION)).ok()?;
    let account = environment.account.as_deref().unwrap_or(SOME_ACCOUNT).parse().ok()?;
    partial::without_loops(document.as_object()?, &pseudo(&key, &account, &[]), |template| {
        partial::known_parameters(template, &ParameterSources::default())
    })
}
