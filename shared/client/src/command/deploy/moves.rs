//! Reads `--moves`, with which a renamed resource is kept instead of replaced.
//!
//! Each value is `auto`, which moves all identical resources, or the path of a mapping file in the format of `cdk refactor`.

use std::path::Path;

use cdkd_client::Result;
use cdkd_core::input::moves::MoveResources;

use crate::app::settings::{read_json, unusable};

/// Merges all values of `--moves` into one field for the input of a deploy. Returns `None` if they ask for no moves.
pub fn read(given: &[String]) -> Result<Option<MoveResources>> {
    let mut all =
        MoveResources { auto: given.iter().any(|value| value == "auto"), ..MoveResources::default() };
    for file in given.iter().filter(|value| *value != "auto").map(Path::new) {
        let form = r#"the mapping file must have the form {"environments": [{"account", "region", "resources": {"Stack.OldId": "Stack.NewId"}}]}"#;
        let listed: MoveResources =
            serde_json::from_value(read_json(file)?).map_err(|_| unusable(file, form))?;
        all.auto |= listed.auto;
        all.environments.extend(listed.environments);
    }
    Ok((all != MoveResources::default()).then_some(all))
}
