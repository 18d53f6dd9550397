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
use crate::error::{Error, Result};
use crate::package::unusable;

/// Maps each path in the assembly to its path on this machine, and to a mode if it is a symbolic link or an empty folder.
pub(super) type Files = BTreeMap<String, (PathBuf, Option<u32>)>;

/// Returns the documents of an assembly, and the assets that its asset manifests name. `wanted` restricts which manifests are used.
pub(super) fn to_upload(folder: &Path, wanted: Option<&BTreeSet<String>>) -> Result<Files> {
    // The first walk enters no asset, and only finds the asset manifests.
    let mut manifests = Vec::new();
    for (name, (path, _)) in walk(folder, &|_| false, &[])? {
        if wanted.map_or_else(|| name.ends_with(".assets.json"), |wanted| wanted.contains(&name)) {
            let text = to_utf8(fs::read(&path).map_err(|error| unusable(&path, &error))?);
            manifests.push((name, String::from_utf8_lossy(&text).into_owned()));
        }
    }
    let contexts: Vec<String> =
        manifests.iter().flat_map(|(name, text)| build_contexts(name, text)).collect();
    walk(folder, &|asset| manifests.iter().any(|(_, text)| text.contains(asset)), &contexts)
}

/// Whether CDK gives this name to an asset, or to what remains of bundling or publishing one.
fn is_staged(name: &str) -> bool {
    name.starts_with("asset.") || name.starts_with("bundling-temp-") || name == ".cache"
}

/// Lists the files below a folder. It enters only the assets for which `is_used` is true. `contexts` are the folders of image builds.
fn walk(folder: &Path, is_used: &dyn Fn(&str) -> bool, contexts: &[String]) -> Result<Files> {
    let mut files = Files::new();
    let mut asset_folders = Vec::new();
    let mut counts = Counts::default();

    // Each folder to visit has its path in the assembly, with a slash at its end, and its path on this machine.
    let mut folders = vec![(String::new(), folder.to_path_buf())];

    while let Some((prefix, directory)) = folders.pop() {
        let is_in_asset = asset_in(&prefix).is_some();
        let is_in_context = contexts.iter().any(|context| prefix.starts_with(context));
        let mut entries = fs::read_dir(&directory).map_err(|error| unusable(&directory, &error))?.peekable();
        if is_in_context && entries.peek().is_none() {
            files.insert(prefix.clone(), (directory.clone(), Some(FOLDER)));
        }

        for entry in entries {
            let entry = entry.map_err(|error| unusable(&directory, &error))?;
            let file_name = entry.file_name().to_string_lossy().into_owned();
            let path = entry.path();
            let is_asset = !is_in_asset && !is_in_context && is_staged(&file_name);
            if is_asset && !is_used(&file_name) {
                continue;
            }
            let name = format!("{prefix}{file_name}");
            if is_assembly_lock(&name) {
                continue;
            }

            let mut kind = entry.file_type().map_err(|error| unusable(&path, &error))?;
            if !kind.is_dir() {
                counts.add(&name)?;
            }
            if kind.is_symlink() && !is_in_context {
                // The link is broken, or is part of a cycle that the system has stopped following.
                let Ok(target) = fs::metadata(&path) else { continue };
                kind = target.file_type();
            }

            if kind.is_dir() {
                asset_folders.extend(is_asset.then(|| (format!("{name}/"), path.clone())));
                folders.push((name + "/", path));
            } else if kind.is_file() || kind.is_symlink() {
                files.insert(name, (path, kind.is_symlink().then_some(LINK)));
            }
        }
    }

    // An asset without files is published as an empty zip. An entry for its folder distinguishes it from a missing asset.
    for (name, path) in asset_folders {
        if files.range(name.clone()..).next().is_none_or(|(first, _)| !first.starts_with(&name)) {
            files.insert(name, (path, Some(FOLDER)));
        }
    }
    Ok(files)
}

/// Counts files and links during the walk, because cycles of links can multiply them without limit.
#[derive(Default)]
struct Counts {
    all: u64,
    by_asset: BTreeMap<String, u64>,
}

impl Counts {
    /// Counts a file. Fails if there are more than cdkd accepts, and names the asset with the most files.
    fn add(&mut self, name: &str) -> Result<()> {
        let asset = asset_in(name).or_else(|| name.split('/').next()).unwrap_or_default();
        *self.by_asset.entry(asset.to_owned()).or_default() += 1;
        self.all += 1;
        if self.all <= MAX_ENTRIES {
            return Ok(());
        }
        let by_asset = self.by_asset.iter().map(|(asset, count)| (*count, asset.as_str()));
        let (most, largest) = by_asset.max().unwrap_or_default();
        let message = format!(
            "the assembly has more than {MAX_ENTRIES} files, including the targets of symbolic links"
        );
        let hint = format!(
            "the asset `{largest}` has at least {most} of them: bundle it, or exclude the files that it does not need"
        );
        Err(Error::with_code(Code::AssemblyTooLarge, message).hint(hint))
    }
}

/// Returns the folders from which an asset manifest builds images, each with a slash at its end.
fn build_contexts(path: &str, manifest: &str) -> Vec<String> {
    let manifest: Value = serde_json::from_str(manifest).unwrap_or_default();
    let images = manifest["dockerImages"].as_object().into_iter().flat_map(|images| images.values());
    let folders = images.filter_map(|image| image["source"]["directory"].as_str());
    // A folder is relative to its manifest, like the target of a link.
    folders.filter_map(|folder| Some(link_target(path, folder.as_bytes()).ok()? + "/")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_files_are_refused_with_the_asset_that_has_them() {
        let mut counts = Counts::default();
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
