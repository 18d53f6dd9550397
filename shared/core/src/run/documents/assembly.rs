//! The document `assembly.json`: what the `read-assembly` function found in the uploaded cloud assembly.
//!
//! The next step, `rewrite-template`, redirects the references to assets, and makes `run.json` from this document.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::assets::Upload;
use super::config::RunConfig;
use crate::assembly::SelectedStack;
use crate::assembly::manifests::asset_manifest::AssetManifest;
use crate::assets::inner_templates::InnerTemplate;
use crate::error::Result;
use crate::name::RecordKey;
use crate::run::{document, id_in_run};

/// The content of an assembly that passed all checks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AssemblyDocument {
    /// What the run has to do. The templates still refer to the assets' original locations.
    pub config: RunConfig,
    /// Whether the run publishes assets and does nothing else.
    pub publish_only: bool,
    /// Whether the assets go to the bucket and repository of `cdk bootstrap`, even if cdkd has its own in the region.
    pub use_cdk_bootstrap_assets: bool,
    /// The uploaded assembly, with a version that detects a change of any asset to publish.
    pub upload: Upload,
    /// The assets of each stack, by the stack's id.
    pub assets: BTreeMap<String, DeclaredAssets>,
}

/// The assets of a stack, as the assembly declares them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredAssets {
    pub manifests: Vec<AssetManifest>,
    /// The paths of the stack's templates. The manifests list them too, but they are not published.
    pub templates: BTreeSet<String>,
    #[serde(default, rename = "innerTemplates", skip_serializing_if = "Vec::is_empty")]
    pub inner_templates: Vec<InnerTemplate>,
}

document!(AssemblyDocument, "assembly.json", config.run.execution);

impl AssemblyDocument {
    /// Returns the assets of a stack of the run.
    ///
    /// # Errors
    /// Returns `InvalidState` if the run has no such stack.
    pub fn assets_of(&self, key: &RecordKey) -> Result<&DeclaredAssets> {
        let missing = || crate::run::unknown_stack(key);
        self.assets.get(&id_in_run(key)).ok_or_else(missing)
    }
}

impl DeclaredAssets {
    pub fn new(stack: &SelectedStack, inner_templates: Vec<InnerTemplate>) -> Self {
        Self { manifests: stack.asset_manifests.clone(), templates: stack.template_paths(), inner_templates }
    }
}
