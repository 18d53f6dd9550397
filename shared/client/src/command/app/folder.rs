//! Finds the folder of the app to which a cloud assembly belongs, such as `shop` for `shop/cdk.out`.
//!
//! A command that is given an assembly still needs the app's `cdk.json`, which the assembly does not contain. Paths are compared after
//! resolving links and `..`, so every spelling of a path gives the same answer.

use std::fs::canonicalize;
use std::path::{Path, PathBuf, absolute};

use cdkd_core::assets::mode::CDK_JSON;

use crate::app::settings::Settings;

/// The folder into which CDK synthesizes an app by default.
pub const DEFAULT_OUTPUT: &str = "cdk.out";

pub fn is_app(folder: &Path) -> bool {
    folder.join(CDK_JSON).is_file()
}

/// Returns the folder of the app that directly contains the assembly, or whose `cdk.json` points to the assembly.
pub fn for_assembly(assembly: &Path) -> Option<PathBuf> {
    let canonical_assembly = canonicalize(assembly).ok()?;
    let parent = canonical_assembly.parent()?;
    if is_app(parent) {
        return Some(parent.to_owned());
    }

    // The `output` of an app may lie deeper in its folder or outside of it, or be a link to another disk. So the
    // candidates are the folders above the real path, those above the path as it was given, and the current folder.
    let absolute_assembly = absolute(assembly).ok()?;
    let folders_above_link = absolute_assembly.ancestors().skip(1);
    let candidates = parent.ancestors().chain(folders_above_link).chain([Path::new(".")]);
    for candidate in candidates {
        let Ok(app_folder) = canonicalize(candidate) else { continue };
        if !is_app(&app_folder) {
            continue;
        }
        let outputs = outputs_of(&app_folder);
        if outputs.iter().any(|output| is_output(&canonical_assembly, &app_folder, output)) {
            return Some(app_folder);
        }
    }
    None
}

/// Whether an assembly is this output of an app, or a zip beside it, such as `build/app.zip` beside `build/cdk.out`.
fn is_output(assembly: &Path, app_folder: &Path, output: &Path) -> bool {
    if canonicalize(output).is_ok_and(|path| path == assembly) {
        return true;
    }

    let (Some(assembly_parent), Some(output_parent)) = (assembly.parent(), output.parent()) else {
        return false;
    };
    let is_zip_in_app = assembly.is_file() && assembly_parent.starts_with(app_folder);
    is_zip_in_app && canonicalize(output_parent).is_ok_and(|path| path == assembly_parent)
}

/// Returns the paths at which the settings of an app expect its assembly. Returns none if the settings cannot be read.
fn outputs_of(app_folder: &Path) -> Vec<PathBuf> {
    let Ok(settings) = Settings::read_folder(app_folder) else { return Vec::new() };
    let output = settings.text("output").ok().flatten().unwrap_or_else(|| DEFAULT_OUTPUT.to_owned());
    let mut outputs = vec![app_folder.join(output)];
    // The setting `app` is usually a command, but may be the path of an assembly.
    if let Ok(Some(app_setting)) = settings.app() {
        let path = app_folder.join(app_setting);
        if path.exists() {
            outputs.push(path);
        }
    }
    outputs
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn an_assembly_belongs_to_the_app_that_has_or_names_it() {
        let temporary = tempfile::tempdir().unwrap();
        let root = canonicalize(temporary.path()).unwrap();
        for (file, content) in [
            ("plain/cdk.json", "{}"),
            ("plain/cdk.out/manifest.json", ""),
            ("plain/app.zip", ""),
            ("plain/downloads/other/manifest.json", ""),
            ("built/cdk.json", r#"{"output": "build/cdk.out"}"#),
            ("built/build/cdk.out/manifest.json", ""),
            ("built/build/app.zip", ""),
            ("linked/cdk.json", "{}"),
            ("scratch/out/manifest.json", ""),
        ] {
            crate::app::settings::write(&root.join(file), content).unwrap();
        }
        fs::create_dir(root.join("links")).unwrap();
        symlink(root.join("built/build/cdk.out"), root.join("links/latest")).unwrap();
        symlink(root.join("scratch/out"), root.join("linked/cdk.out")).unwrap();
        let table = [
            ("plain/cdk.out", Some("plain")),
            ("plain/./cdk.out/", Some("plain")),
            ("plain/cdk.out/.", Some("plain")),
            ("built/../plain/cdk.out", Some("plain")),
            ("plain/app.zip", Some("plain")),
            ("built/build/cdk.out", Some("built")),
            ("built/build/app.zip", Some("built")),
            ("links/latest", Some("built")),
            ("linked/cdk.out", Some("linked")),
            ("plain/downloads/other", None),
        ];
        for (assembly, app) in table {
            assert_eq!(for_assembly(&root.join(assembly)), app.map(|app| root.join(app)), "{assembly}");
        }
    }
}
