//! Lists the files of a cloud assembly that have to be uploaded. CDK leaves the assets of earlier syntheses in `cdk.out`, so only the
//! assets that an asset manifest names are included.
//!
//! The folder of an asset is read as `cdk-assets` reads it: links are followed as far as the system follows them, and what is
//! neither a file nor a folder is left out. The context of an image build keeps its links and empty folders, as Docker does.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use cdkd_archive::{FOLDER, LINK, is_assembly_lock};
use cdkd_core::Code;
use cdkd_core::assembly::archive::path::link_target;
use cdkd_core::assembly::limits::MAX_ENTRIES;
use cdkd_core::json::to_utf8;
use serde_json::Value;

use super::asset_in;
use super::symlinks::ConfinedAssets;
use crate::error::{Error, Result};
use crate::package::unusable;

/// Maps each path in the assembly to its path on this machine, and to the mode `LINK` for a symbolic link or `FOLDER`
/// for an empty folder. An ordinary file has `None`, and its mode is read later.
pub(super) type Files = BTreeMap<String, (PathBuf, Option<u32>)>;

/// A file in which CDK lists the assets of a stack.
struct AssetManifest {
    assembly_path: String,
    text: String,
}

/// Returns the documents of an assembly, and the assets that its asset manifests name. `wanted_manifests` has the paths
/// of the manifests to use. With `None`, all of them are used.
pub(super) fn to_upload(folder: &Path, wanted_manifests: Option<&BTreeSet<String>>) -> Result<Files> {
    // The first walk enters no asset, and only finds the asset manifests.
    let no_asset_is_used = |_: &str| false;
    let mut manifests = Vec::new();
    for (assembly_path, (local_path, _)) in walk(folder, &no_asset_is_used, &[], &ConfinedAssets::default())?
    {
        let is_wanted_manifest = match wanted_manifests {
            Some(wanted) => wanted.contains(&assembly_path),
            None => assembly_path.ends_with(".assets.json"),
        };
        if is_wanted_manifest {
            let text = to_utf8(fs::read(&local_path).map_err(|error| unusable(&local_path, &error))?);
            manifests
                .push(AssetManifest { assembly_path, text: String::from_utf8_lossy(&text).into_owned() });
        }
    }

    let mut image_contexts = Vec::new();
    let mut confined = ConfinedAssets::default();
    for manifest in &manifests {
        let document: Value = serde_json::from_str(&manifest.text).unwrap_or_default();
        image_contexts.extend(build_contexts(&manifest.assembly_path, &document));
        confined.add(&manifest.assembly_path, &document);
    }

    // An asset counts as used if its name occurs anywhere in the text of a manifest.
    let is_asset_used = |asset: &str| manifests.iter().any(|manifest| manifest.text.contains(asset));
    walk(folder, &is_asset_used, &image_contexts, &confined)
}

/// Whether CDK gives this name to an asset, or to what remains of bundling or publishing one.
fn is_asset_or_its_remains(name: &str) -> bool {
    name.starts_with("asset.") || name.starts_with("bundling-temp-") || name == ".cache"
}

/// Lists the files below a folder. It enters only the assets for which `is_asset_used` is true.
/// `image_contexts` are the folders of image builds.
fn walk(
    root: &Path,
    is_asset_used: &dyn Fn(&str) -> bool,
    image_contexts: &[String],
    confined: &ConfinedAssets,
) -> Result<Files> {
    let mut files = Files::new();
    let mut asset_folders = Vec::new();
    let mut counts = FileCounts::default();

    // Each folder to visit has its path in the assembly, with a slash at its end, its path on this machine, and whether
    // a link has led to it.
    let mut folders_to_visit = vec![(String::new(), root.to_path_buf(), false)];

    while let Some((assembly_prefix, local_folder, is_folder_linked)) = folders_to_visit.pop() {
        let is_in_asset = asset_in(&assembly_prefix).is_some();
        let is_in_image_context = image_contexts.iter().any(|context| assembly_prefix.starts_with(context));
        let mut entries =
            fs::read_dir(&local_folder).map_err(|error| unusable(&local_folder, &error))?.peekable();
        if is_in_image_context && entries.peek().is_none() {
            files.insert(assembly_prefix.clone(), (local_folder.clone(), Some(FOLDER)));
        }

        for entry in entries {
            let entry = entry.map_err(|error| unusable(&local_folder, &error))?;
            let file_name = entry.file_name().to_string_lossy().into_owned();
            let local_path = entry.path();
            // Inside an asset or an image context, a name such as `.cache` is ordinary content, and is never skipped.
            let is_asset_root = !is_in_asset && !is_in_image_context && is_asset_or_its_remains(&file_name);
            if is_asset_root && !is_asset_used(&file_name) {
                continue;
            }
            let assembly_path = format!("{assembly_prefix}{file_name}");
            if is_assembly_lock(&assembly_path) {
                continue;
            }

            let mut file_type = entry.file_type().map_err(|error| unusable(&local_path, &error))?;
            if !file_type.is_dir() {
                counts.add(&assembly_path)?;
            }
            let is_linked = is_folder_linked || file_type.is_symlink();
            if file_type.is_symlink() && !is_in_image_context {
                // A link is replaced by its target. It is skipped if it is broken, or is part of a cycle that the
                // system has stopped following.
                let Ok(target) = fs::metadata(&local_path) else { continue };
                file_type = target.file_type();
            }

            if file_type.is_dir() {
                if is_asset_root {
                    asset_folders.push((format!("{assembly_path}/"), local_path.clone()));
                }
                folders_to_visit.push((assembly_path + "/", local_path, is_linked));
            } else if file_type.is_file() || file_type.is_symlink() {
                if is_linked && file_type.is_file() {
                    confined.check(root, &assembly_path)?;
                }
                files.insert(assembly_path, (local_path, file_type.is_symlink().then_some(LINK)));
            }
        }
    }

    // An asset without files is published as an empty zip. An entry for its folder distinguishes it from a missing asset.
    for (assembly_path, local_path) in asset_folders {
        if !has_entry_below(&files, &assembly_path) {
            files.insert(assembly_path, (local_path, Some(FOLDER)));
        }
    }
    Ok(files)
}

/// Whether any path starts with `folder`, which has a slash at its end.
fn has_entry_below(files: &Files, folder: &str) -> bool {
    // The paths are sorted, so a file in the folder would be the first path from here on.
    let next_entry = files.range(folder.to_owned()..).next();
    next_entry.is_some_and(|(path, _)| path.starts_with(folder))
}

/// Counts files and links during the walk, because cycles of links can multiply them without limit.
#[derive(Default)]
struct FileCounts {
    all: u64,
    by_asset: BTreeMap<String, u64>,
}

impl FileCounts {
    /// Counts a file. Fails if there are more than cdkd accepts, and names the asset with the most files.
    fn add(&mut self, assembly_path: &str) -> Result<()> {
        let asset = asset_in(assembly_path).or_else(|| assembly_path.split('/').next()).unwrap_or_default();
        *self.by_asset.entry(asset.to_owned()).or_default() += 1;
        self.all += 1;
        if self.all <= MAX_ENTRIES {
            return Ok(());
        }
        let by_asset = self.by_asset.iter().map(|(asset, count)| (*count, asset.as_str()));
        let (file_count, largest_asset) = by_asset.max().unwrap_or_default();
        let message = format!(
            "the assembly has more than {MAX_ENTRIES} files, including the targets of symbolic links"
        );
        let hint = format!(
            "the asset `{largest_asset}` has at least {file_count} of them: bundle it, or exclude the files that it does not need"
        );
        Err(Error::with_code(Code::AssemblyTooLarge, message).hint(hint))
    }
}

/// Returns the folders from which an asset manifest builds images, each with a slash at its end.
fn build_contexts(manifest_path: &str, manifest: &Value) -> Vec<String> {
    let images = manifest["dockerImages"].as_object().into_iter().flat_map(|images| images.values());
    let folders = images.filter_map(|image| image["source"]["directory"].as_str());
    // A folder is relative to its manifest, like the target of a link.
    folders.filter_map(|folder| Some(link_target(manifest_path, folder.as_bytes()).ok()? + "/")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_files_are_refused_with_the_asset_that_has_them() {
        let mut counts = FileCounts::default();
        for number in 0..MAX_ENTRIES {
            counts.add(&format!("asset.ab/{number}")).unwrap();
        }
        assert!(
            counts.add("asset.ab/last").unwrap_err().to_string().contains("`asset.ab` has at least 100001")
        );
    }

    #[test]
    fn only_the_assets_of_the_wanted_manifests_are_entered() {
        let folder = tempfile::tempdir().unwrap();
        for (name, content) in [
            ("Good.assets.json", "asset.1"),
            ("Bad.assets.json", "asset.2"),
            ("asset.1/.cache/a", ""),
            ("asset.2/b", ""),
            (".cache/1.zip", ""),
            ("bundling-temp-3-error/c", ""),
        ] {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        let names =
            |wanted| to_upload(folder.path(), wanted).unwrap().into_keys().collect::<Vec<_>>().join(" ");
        let good = BTreeSet::from(["Good.assets.json".to_owned()]);
        assert_eq!(names(Some(&good)), "Bad.assets.json Good.assets.json asset.1/.cache/a");
        assert_eq!(names(None), "Bad.assets.json Good.assets.json asset.1/.cache/a asset.2/b");
    }
}
