//! Finds one resource in an assembly, by its construct path or its logical id.
//!
//! `cdkdctl local` uses it to find the function or the task that it is asked to run.

use std::collections::BTreeMap;
use std::sync::Arc;

use indexmap::IndexMap;
use serde_json::Value;

use super::asset_manifest::AssetManifest;
use super::constructs::{Construct, in_stack, without_default_child};
use super::metadata::Metadata;
use super::tree::{Assembly, AssemblyStack};
use crate::address::{ResourceAddress, StackPath};
use crate::assembly::archive::path::folder;
use crate::assembly::stacks::selection::placeholder_pseudo_parameters;
use crate::assembly::templates::nested::nested_template_paths;
use crate::error::{Code, Error, Result};
use crate::json::to_utf8;
use crate::name::RecordKey;
use crate::template::{ParameterSources, partial};

/// How deeply stacks may be nested. The limit ends the search if templates nest each other.
const MAX_NESTING_DEPTH: usize = 32;

/// How many resources the hint of an error names at most.
const MAX_CANDIDATES: usize = 20;

/// The account and the region that are assumed for a stack that names none, so that its template can be evaluated.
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
    /// The asset manifests of the root stack.
    pub manifests: Vec<AssetManifest>,
}

/// A resource as an assembly declares it.
#[derive(Clone, Debug)]
pub struct DeclaredResource {
    /// In a nested stack, the logical ids of the stacks come first, as in `Child~Queue`.
    pub id: ResourceAddress,
    /// The construct path, or else the stack and the id.
    pub name: String,
    /// The templates of the whole app, because the properties of the resource may use values of other stacks.
    pub templates: Arc<[DeclaredTemplate]>,
    /// The index in `templates` of the template that declares the resource.
    pub template_index: usize,
}

impl DeclaredResource {
    pub fn template(&self) -> &DeclaredTemplate {
        &self.templates[self.template_index]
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
    let mut templates = Vec::new();
    let mut resources = Vec::new();
    for stack in &assembly.stacks {
        resources.extend(resources_with_types(stack, read_file, types, &mut templates)?);
    }

    let matching =
        matching_resources(&resources, &templates, without_default_child(wanted.trim_matches('/')));
    match matching.as_slice() {
        [only_match] => Ok(DeclaredResource {
            id: only_match.id.clone(),
            name: only_match.name.clone(),
            templates: templates.into(),
            template_index: only_match.template_index,
        }),
        [] => {
            let message = format!("the app has no {} `{wanted}`", types.join(" or "));
            Err(error_with_candidates(message, resources.iter()))
        }
        several => {
            let message = format!("`{wanted}` matches several resources");
            Err(error_with_candidates(message, several.iter().copied()))
        }
    }
}

/// A resource that has one of the wanted types. Its `id` and `name` are as in [`DeclaredResource`].
struct Candidate {
    id: ResourceAddress,
    name: String,
    /// The index of its template among those of the whole app.
    template_index: usize,
}

/// Returns the resources that are called `wanted`. If there are none, it returns those below the construct with that
/// path.
///
/// A resource has four names: its construct path (`Api/Child/Handler`), its address (`Child~Handler886CB40B`), its
/// logical id (`Handler886CB40B`), and its stack with its address (`Api/Child~Handler886CB40B`).
fn matching_resources<'r>(
    resources: &'r [Candidate],
    templates: &[DeclaredTemplate],
    wanted: &str,
) -> Vec<&'r Candidate> {
    let mut exact_matches = Vec::new();
    let mut below_construct = Vec::new();
    for resource in resources {
        let logical_id = resource.id.logical_id();
        let stack_and_address = format!("{}/{}", templates[resource.template_index].stack, resource.id);
        let names =
            [resource.name.as_str(), resource.id.as_str(), logical_id.as_str(), stack_and_address.as_str()];

        if names.contains(&wanted) {
            exact_matches.push(resource);
        } else if resource.name.strip_prefix(wanted).is_some_and(|rest| rest.starts_with('/')) {
            below_construct.push(resource);
        }
    }
    if exact_matches.is_empty() { below_construct } else { exact_matches }
}

fn error_with_candidates<'r>(message: String, candidates: impl Iterator<Item = &'r Candidate>) -> Error {
    let names: Vec<&str> = candidates.map(|resource| resource.name.as_str()).take(MAX_CANDIDATES).collect();
    let error = Error::new(Code::InvalidInput, message);
    if names.is_empty() { error } else { error.hint(format!("name one of {}", names.join(", "))) }
}

/// Returns the resources of these types in a stack and its nested stacks, and adds the templates of all these stacks to `templates`.
fn resources_with_types(
    stack: &AssemblyStack,
    read_file: ReadFile<'_>,
    types: &[&str],
    templates: &mut Vec<DeclaredTemplate>,
) -> Result<Vec<Candidate>> {
    let artifact = &stack.artifact;
    let mut manifests = Vec::new();
    for path in &stack.asset_manifests {
        manifests.push(AssetManifest::parse(&read_required(read_file, path)?, path)?);
    }
    let mut metadata = artifact.metadata.clone();
    if let Some(path) = &artifact.metadata_file {
        metadata.merge(Metadata::parse(&read_required(read_file, path)?, path)?);
    }

    let mut resources = Vec::new();

    // The templates that are still to be read, each with the path of its nested stack and the path of its file.
    let mut unread_templates = vec![(StackPath::ROOT, artifact.template.clone())];
    while let Some((stack_path, template_file)) = unread_templates.pop() {
        let bytes = read_required(read_file, &template_file)?;
        if stack_path.depth() < MAX_NESTING_DEPTH {
            // The paths of nested templates are relative to the folder of the root template, at every depth.
            for (logical_id, file) in nested_template_paths(&bytes, folder(&artifact.template), &manifests)? {
                unread_templates.push((stack_path.child(&logical_id), file));
            }
        }

        // `in_stack` finds the construct path of each resource in this template.
        let constructs = in_stack([(&stack_path, bytes.as_slice())].into_iter(), &metadata);
        let document = serde_json::from_slice::<Value>(&bytes).unwrap_or_default();
        let document = without_loops(&document, stack).unwrap_or(document);

        // This template is added to `templates` after the loop, and gets this index then.
        let template_index = templates.len();
        for (logical_id, resource) in document["Resources"].as_object().into_iter().flatten() {
            if types.iter().any(|type_name| resource["Type"] == *type_name) {
                let id = stack_path.join(logical_id);
                let name = construct_path(&stack_path, logical_id, &constructs, &metadata)
                    .unwrap_or_else(|| format!("{}/{id}", artifact.name));
                resources.push(Candidate { id, name, template_index });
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

fn read_required(read_file: ReadFile<'_>, path: &str) -> Result<Vec<u8>> {
    let Some(bytes) = read_file(path) else {
        return Err(Error::new(Code::InvalidAssembly, format!("the assembly has no `{path}`")));
    };
    Ok(to_utf8(bytes))
}

/// Returns the construct path of a resource, if the assembly tells it.
fn construct_path(
    stack_path: &StackPath,
    logical_id: &str,
    constructs: &BTreeMap<ResourceAddress, Construct>,
    metadata: &Metadata,
) -> Option<String> {
    if let Some(construct) = constructs.get(&stack_path.join(logical_id)) {
        return Some(construct.path.clone());
    }
    if !stack_path.is_root() {
        return None;
    }

    // If nested stacks use the same logical id, the metadata lists several paths, and `in_stack` has chosen none. The
    // shortest is taken as that of the root stack's resource.
    let shortest_path = metadata.paths.get(logical_id)?.iter().min_by_key(|path| path.len())?;
    Some(without_default_child(shortest_path).to_owned())
}

/// Expands the `Fn::ForEach` loops of a template with the defaults of its parameters, so that the resources in them
/// have logical ids. If this returns `None`, the caller uses the template as it is.
fn without_loops(document: &Value, stack: &AssemblyStack) -> Option<Value> {
    let environment = &stack.artifact.environment;
    let key =
        RecordKey::parse(&stack.artifact.name, environment.region.as_deref().unwrap_or(SOME_REGION)).ok()?;
    let account = environment.account.as_deref().unwrap_or(SOME_ACCOUNT).parse().ok()?;
    partial::without_loops(
        document.as_object()?,
        &placeholder_pseudo_parameters(&key, &account, &[]),
        |template| partial::known_parameters(template, &ParameterSources::default()),
    )
}
