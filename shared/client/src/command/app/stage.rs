//! Handles a command that is given the nested assembly of a CDK stage, such as `cdk.out/assembly-Dev`.
//!
//! The command then uses the outermost assembly, `cdk.out`, and selects the stage's stacks in it. Only the outermost assembly contains the
//! assets, belongs to an app, and lists all stacks that the app still has.

use std::fs;
use std::path::{Path, PathBuf};

use cdkd_client::Result;
use cdkd_core::assembly::manifests::tree::Assembly;
use cdkd_core::assembly::stacks::select::stack_not_found_error;

use crate::app::patterns;
use crate::app::patterns::Wildcards;
use crate::app::read_stacks;

pub struct Stage {
    /// The outermost assembly.
    pub assembly: PathBuf,
    /// The stacks of that assembly that lie in the stage, at any depth.
    stacks: Assembly,
}

impl Stage {
    /// Returns the stage whose nested assembly is `folder`, or `None` if no enclosing assembly has stacks there.
    pub fn from_folder(folder: &Path) -> Option<Self> {
        let folder = fs::canonicalize(folder).ok()?;
        let enclosing_assemblies =
            folder.ancestors().skip(1).take_while(|parent| parent.join("manifest.json").is_file());
        let assembly = enclosing_assemblies.last()?;

        let mut stacks = read_stacks(|path| Ok(fs::read(assembly.join(path)).ok())).ok()?;
        stacks.stacks.retain(|stack| assembly.join(&stack.folder).starts_with(&folder));
        if stacks.stacks.is_empty() {
            return None;
        }
        Some(Self { assembly: assembly.to_owned(), stacks })
    }

    /// Returns the construct paths of the stage's stacks that match the names and patterns in `words`. If `words` is empty, all match.
    pub fn select(&self, words: &[String]) -> Result<Vec<String>> {
        let selected = patterns::select(&self.stacks, words, Wildcards::AlsoNames)?;
        if selected.is_empty() {
            return Err(stack_not_found_error(&self.stacks, &words.join(" ")).into());
        }
        Ok(patterns::stacks_at(&self.stacks, &selected)
            .map(|stack| stack.artifact.display_name.clone())
            .collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_assembly_of_a_stage_selects_its_stacks_in_the_whole_assembly() {
        let temporary = tempfile::tempdir().unwrap();
        let root = fs::canonicalize(temporary.path()).unwrap();
        let stack = |path: &str| {
            let properties = json!({ "templateFile": "t.json", "stackName": path.replace('/', "-") });
            json!({ "type": "aws:cloudformation:stack", "displayName": path, "properties": properties,
                "environment": "aws://unknown-account/unknown-region" })
        };
        let stage =
            |folder: &str| json!({ "type": "cdk:cloud-assembly", "properties": { "directoryName": folder } });
        let write = |folder: &str, artifacts: Value| {
            let manifest = json!({ "version": "36.0.0", "artifacts": artifacts });
            crate::app::settings::write(&root.join(folder).join("manifest.json"), &manifest.to_string())
                .unwrap();
        };
        write(
            "",
            json!({ "Top": stack("Top"), "Dev": stage("assembly-Dev"), "Dev2": stage("assembly-Dev2") }),
        );
        write("assembly-Dev", json!({ "DevApi": stack("Dev/Api"), "DevData": stack("Dev/Data") }));
        write("assembly-Dev2", json!({ "Dev2Api": stack("Dev2/Api") }));
        write("download", json!({ "Other": stack("Other") }));

        let dev = Stage::from_folder(&root.join("assembly-Dev")).unwrap();
        assert_eq!(dev.assembly, root);
        assert_eq!(dev.select(&[]).unwrap(), ["Dev/Api", "Dev/Data"]);
        assert_eq!(dev.select(&["*Api".to_owned()]).unwrap(), ["Dev/Api"]);
        assert_eq!(dev.select(&["Top".to_owned()]).unwrap_err().code, "StackNotFound");
        assert!(Stage::from_folder(&root).is_none());
        assert!(Stage::from_folder(&root.join("download")).is_none());
    }
}
