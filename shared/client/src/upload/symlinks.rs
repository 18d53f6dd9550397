//! Refuses a file that a symbolic link brings into an asset from outside, if the asset's manifest says so.
//!
//! An upload replaces links by their targets, so the installation cannot check this any more.

use std::fs;
use std::path::Path;

use cdkd_core::assembly::archive::parts::is_within;
use cdkd_core::assembly::archive::path::link_target;
use cdkd_core::assembly::manifests::asset_manifest::external_symlink;
use serde_json::Value;

use crate::error::Result;
use crate::package::unusable;

/// The canonical paths of the asset folders whose links must stay inside them.
#[derive(Default)]
pub(super) struct ConfinedAssets(Vec<String>);

impl ConfinedAssets {
    /// Adds those of an asset manifest.
    pub(super) fn add(&mut self, manifest_path: &str, manifest: &Value) {
        let files = manifest["files"].as_object().into_iter().flat_map(|files| files.values());
        let sources = files.map(|file| &file["source"]);
        let confined = sources.filter(|source| source["symlinks"] == "FOLLOW_INTERNAL_REJECT_EXTERNAL");

        // A folder is relative to its manifest, like the target of a link.
        let folders = confined.filter_map(|source| source["path"].as_str());
        self.0.extend(folders.filter_map(|folder| link_target(manifest_path, folder.as_bytes()).ok()));
    }

    /// Checks a file that was reached through a link. `root` is the folder of the assembly.
    pub(super) fn check(&self, root: &Path, assembly_path: &str) -> Result<()> {
        let real_path = |path: &str| {
            let local_path = root.join(path);
            fs::canonicalize(&local_path).map_err(|error| unusable(&local_path, &error))
        };

        for folder in self.0.iter().filter(|folder| is_within(assembly_path, folder)) {
            if !real_path(assembly_path)?.starts_with(real_path(folder)?) {
                return Err(external_symlink(assembly_path).into());
            }
        }
        Ok(())
    }
}
