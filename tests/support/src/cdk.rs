//! The cloud assemblies of the sample apps, with the code that CDK has added to them.

use std::fs;

pub use cdkd_build::samples::{added_assets, assembly};

use crate::error::Result;
use crate::workspace;

/// Writes a cloud assembly, with the code that CDK has added to it, into a folder below `target`. Returns the folder, as a path
/// from the root of the workspace.
pub fn complete_assembly(folder: &str) -> Result<String> {
    let complete = format!("target/{}", folder.trim_start_matches("tests/"));
    let target = workspace::root().join(&complete);
    // Earlier assets would stay in it.
    let _earlier = fs::remove_dir_all(&target);
    assembly(&workspace::root().join(folder))?.unpack(&target)?;
    Ok(complete)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn assets_are_known_by_the_names_that_cdk_gives_them() {
        let asset = |name: &str, path: &str| json!({"displayName": name, "source": {"path": path}});
        let manifest = json!({"files": {
            "a": asset("Shop/Custom::S3AutoDeleteObjectsCustomResourceProvider Code", "asset.a"),
            "b": asset("Deployment/AwsCliLayer/Code", "asset.b.zip"),
            "c": asset("Order/Code", "asset.c"),
            "d": {"source": {"path": "asset.d"}},
        }});
        assert_eq!(added_assets(&manifest).collect::<Vec<_>>(), ["asset.a", "asset.b.zip"]);
    }
}
