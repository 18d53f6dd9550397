//! The document `assembly.json`: what `read-assembly` found in the upload. `rewrite-template` makes
//! `run.json` from it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::assets::Upload;
use super::config::RunConfig;
use crate::assembly::SelectedStack;
use crate::assembly::manifests::asset_manifest::AssetManifest;
use crate::error::Result;
use crate::name::RecordKey;
use crate::run::{document, id_in_run};

/// The content of an assembly that passed all checks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AssemblyDocument {
    /// What the run is to do. No template has been rewritten yet, and no asset redirected.
    pub config: RunConfig,
    /// Whether the run publishes assets and does nothing else.
    pub publish_only: bool,
    /// Whether the app stays with the storage of `cdk bootstrap`, even in a region with storage of cdkd's own.
    pub use_cdk_bootstrap_assets: bool,
    /// The upload. Its version covers all assets that the stacks publish.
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

impl From<&SelectedStack> for DeclaredAssets {
    fn from(stack: &SelectedStack) -> Self {
        Self { manifests: stack.asset_manifests.clone(), templates: stack.template_paths() }
    }
}
