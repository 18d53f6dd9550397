//! This module combines the manifests of an assembly and its nested assemblies into one list of stacks.
//!
//! CDK writes a nested assembly, with a folder and a manifest of its own, for each stage. [`Assembly::from_manifests`] first collects all
//! stacks, and then turns the artifact ids on which they depend into indices of that list.

use indexmap::{IndexMap, IndexSet};

use super::manifest::{ArtifactKind, Manifest, MissingContext, StackArtifact};
use crate::error::{Code, Error, Result};

/// All stacks of an assembly, including those of nested assemblies, with their dependencies.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Assembly {
    /// The stacks in the order of the manifests. Those of a nested assembly stand where the outer manifest
    /// has its artifact.
    pub stacks: Vec<AssemblyStack>,
}

/// A stack, with what the manifests say about it beside its own artifact.
#[derive(Clone, Debug, PartialEq)]
pub struct AssemblyStack {
    pub artifact: StackArtifact,
    /// The canonical folder of the manifest that contains the stack. It is empty for the root.
    pub folder: String,
    /// The canonical paths of the stack's asset manifests.
    pub asset_manifests: Vec<String>,
    /// The stacks that have to be deployed before this one, as indices in [`Assembly::stacks`] and each only
    /// once.
    pub dependencies: Vec<usize>,
    /// The context values that were missing during the synthesis, and that the stack may need.
    ///
    /// A manifest does not say which of its stacks needs a value, so each stack gets all that its manifest lists. A value that only
    /// manifests without stacks list is added to every stack of the app. `lookups` narrows the list down.
    pub missing_context: Vec<MissingContext>,
}

impl AssemblyStack {
    /// The name of the stack in messages. The path of the construct follows it in parentheses if it differs.
    pub fn label(&self) -> String {
        let StackArtifact { name, display_name, .. } = &self.artifact;
        if name == display_name { format!("`{name}`") } else { format!("`{name}` ({display_name})") }
    }
}

impl Assembly {
    /// Combines manifests, given by their folders. The one of the root has the folder `""`, and every nested
    /// assembly needs one.
    ///
    /// Fails with `InvalidAssembly` if an artifact depends on one that its manifest does not have, or if two
    /// artifacts name the same folder.
    pub fn from_manifests(manifests: &IndexMap<String, Manifest>) -> Result<Self> {
        let mut walk = ManifestWalk { manifests, stacks: Vec::new(), folders: IndexMap::new() };
        walk.collect_stacks()?;

        let mut stacks = Vec::new();
        for collected_stack in &walk.stacks {
            let dependencies = walk.dependencies_of(collected_stack)?;
            stacks.push(AssemblyStack { dependencies, ..collected_stack.stack.clone() });
        }
        Ok(Self { stacks })
    }
}

/// What has been collected from the manifests so far.
struct ManifestWalk<'a> {
    manifests: &'a IndexMap<String, Manifest>,
    stacks: Vec<CollectedStack>,
    folders: IndexMap<&'a str, FolderContent<'a>>,
}

/// A stack whose dependencies are still artifact ids.
struct CollectedStack {
    stack: AssemblyStack,
    dependency_ids: Vec<String>,
}

/// What the manifest in a folder contributes to the assembly.
#[derive(Default)]
struct FolderContent<'a> {
    /// The stacks by their artifact ids, as indices in [`ManifestWalk::stacks`].
    stacks_by_id: IndexMap<&'a str, usize>,
    /// The artifact that names the folder. The root has none.
    stage: Option<StageArtifact<'a>>,
}

/// An artifact that stands for a nested assembly.
struct StageArtifact<'a> {
    /// The folder of the manifest that contains the artifact.
    outer_folder: String,
    dependency_ids: &'a [String],
}

impl<'a> ManifestWalk<'a> {
    /// Collects the stacks of all manifests. It does not recurse, because the user decides how deep
    /// assemblies are nested.
    fn collect_stacks(&mut self) -> Result<()> {
        // The root manifest has the folder `""`. Without it, the assembly has no stacks.
        let Some((root, manifest)) = self.manifests.get_key_value("") else { return Ok(()) };
        self.folders.insert(root, FolderContent::default());
        let missing_for_every_stack = missing_for_every_stack(self.manifests);

        // The manifests that are being read, the outermost first, each with its folder and its unread artifacts.
        let mut open_manifests = vec![(root.as_str(), manifest, manifest.artifacts.iter())];
        while let Some((folder, manifest, unread_artifacts)) = open_manifests.last_mut() {
            let folder = *folder;
            let manifest = *manifest;
            let Some((id, artifact)) = unread_artifacts.next() else {
                open_manifests.pop();
                continue;
            };

            match &artifact.kind {
                ArtifactKind::Stack(stack) => {
                    let stack = AssemblyStack {
                        artifact: (**stack).clone(),
                        folder: folder.to_owned(),
                        asset_manifests: asset_manifests(manifest, &artifact.dependencies),
                        // `from_manifests` fills these in, once all stacks have their indices.
                        dependencies: Vec::new(),
                        missing_context: manifest
                            .missing
                            .iter()
                            .chain(&missing_for_every_stack)
                            .cloned()
                            .collect(),
                    };
                    self.folders.entry(folder).or_default().stacks_by_id.insert(id, self.stacks.len());
                    self.stacks.push(CollectedStack { stack, dependency_ids: artifact.dependencies.clone() });
                }
                ArtifactKind::Assembly { folder: nested_folder, .. } => {
                    let stage = StageArtifact {
                        outer_folder: folder.to_owned(),
                        dependency_ids: &artifact.dependencies,
                    };
                    let nested_manifest = self.add_stage(id, nested_folder, stage)?;
                    open_manifests.push((
                        nested_folder.as_str(),
                        nested_manifest,
                        nested_manifest.artifacts.iter(),
                    ));
                }
                ArtifactKind::AssetManifest { .. } | ArtifactKind::Other(_) => {}
            }
        }
        Ok(())
    }

    /// Records that the artifact `id` stands for the nested assembly in `nested_folder`, and returns the manifest of that assembly.
    fn add_stage(
        &mut self,
        id: &str,
        nested_folder: &'a str,
        stage: StageArtifact<'a>,
    ) -> Result<&'a Manifest> {
        let Some(manifest) = self.manifests.get(nested_folder) else {
            return Err(Error::new(
                Code::InvalidAssembly,
                format!("the nested assembly `{nested_folder}` has no `manifest.json`"),
            ));
        };

        let content = FolderContent { stage: Some(stage), ..FolderContent::default() };
        if self.folders.insert(nested_folder, content).is_some() {
            return Err(Error::new(
                Code::InvalidAssembly,
                format!(
                    "the cloud assembly lists the nested assembly `{nested_folder}` twice, the \
                     second time as artifact `{id}`"
                ),
            ));
        }
        Ok(manifest)
    }

    /// Returns the dependencies of a stack, followed by those of the stages around it. Each occurs only once.
    fn dependencies_of(&self, collected_stack: &CollectedStack) -> Result<Vec<usize>> {
        let mut folder = collected_stack.stack.folder.as_str();
        let mut dependencies: IndexSet<usize> = IndexSet::new();
        dependencies.extend(self.stacks_of_artifacts(folder, &collected_stack.dependency_ids)?);

        while let Some(stage) = self.folders.get(folder).and_then(|content| content.stage.as_ref()) {
            dependencies.extend(self.stacks_of_artifacts(&stage.outer_folder, stage.dependency_ids)?);
            folder = &stage.outer_folder;
        }
        Ok(dependencies.into_iter().collect())
    }

    /// Returns the stacks that are meant by the artifact ids `artifact_ids` in the manifest of `folder`. A
    /// stage means all stacks in it.
    fn stacks_of_artifacts(&self, folder: &str, artifact_ids: &[String]) -> Result<Vec<usize>> {
        // `collect_stacks` has visited the folder, so its manifest exists.
        let Some(manifest) = self.manifests.get(folder) else { return Ok(Vec::new()) };
        let mut stack_indices = Vec::new();
        for id in artifact_ids {
            match manifest.artifacts.get(id).map(|artifact| &artifact.kind) {
                Some(ArtifactKind::Stack(_)) => {
                    stack_indices.extend(
                        self.folders.get(folder).and_then(|content| content.stacks_by_id.get(id.as_str())),
                    );
                }
                Some(ArtifactKind::Assembly { folder: nested_folder, .. }) => {
                    stack_indices.extend(self.stacks_below(nested_folder));
                }
                Some(ArtifactKind::AssetManifest { .. } | ArtifactKind::Other(_)) => {}
                None => {
                    let message = format!(
                        "an artifact of the cloud assembly depends on `{id}`, which its `manifest.json` \
                         does not list"
                    );
                    return Err(Error::new(Code::InvalidAssembly, message)
                        .detail("artifact", id.as_str())
                        .detail("folder", folder)
                        .suggest(id, manifest.artifacts.keys().map(String::as_str)));
                }
            }
        }
        Ok(stack_indices)
    }

    /// Returns the stacks in a folder and in the nested assemblies that its manifest names.
    fn stacks_below(&self, folder: &str) -> Vec<usize> {
        let mut stack_indices = Vec::new();
        let mut folders_to_visit = vec![folder];
        while let Some(folder) = folders_to_visit.pop() {
            if let Some(content) = self.folders.get(folder) {
                stack_indices.extend(content.stacks_by_id.values().copied());
            }
            for (nested_folder, content) in &self.folders {
                if content.stage.as_ref().is_some_and(|stage| stage.outer_folder == folder) {
                    folders_to_visit.push(*nested_folder);
                }
            }
        }
        stack_indices.sort_unstable();
        stack_indices
    }
}

/// The asset manifests among the dependencies of a stack.
fn asset_manifests(manifest: &Manifest, dependencies: &[String]) -> Vec<String> {
    dependencies
        .iter()
        .filter_map(|id| match &manifest.artifacts.get(id)?.kind {
            ArtifactKind::AssetManifest { file } => Some(file.clone()),
            _ => None,
        })
        .collect()
}

/// Returns the missing context values that only manifests without stacks list. Nothing says which stage needs such a
/// value, so every stack gets it.
fn missing_for_every_stack(manifests: &IndexMap<String, Manifest>) -> Vec<MissingContext> {
    let (with_stacks, without_stacks): (Vec<&Manifest>, Vec<&Manifest>) =
        manifests.values().partition(|manifest| manifest.stacks().next().is_some());
    let is_listed_elsewhere =
        |missing: &MissingContext| with_stacks.iter().any(|manifest| manifest.missing.contains(missing));
    without_stacks
        .iter()
        .flat_map(|manifest| &manifest.missing)
        .filter(|missing| !is_listed_elsewhere(missing))
        .cloned()
        .collect()
}
