//! After an automatic or a requested rollback, the services describe what they have described before.

use std::collections::BTreeSet;
use std::path::Path;

use cdkd_test_support::picture::{Id, text};
use serde_json::Value;

use super::equal::{self, differences_of};
use crate::Result;
use crate::account::{Account, Snapshot};
use crate::history::Commit;

/// Checks that every resource is as it was, and that a new one has a type which the commit retains.
pub fn check_automatic_rollback(before: &Snapshot, after: &Snapshot, commit: &Commit) -> Result<()> {
    let mut faults = differences_of(before, after, &[]);
    let before = &before.picture.resources;
    let after = &after.picture.resources;
    let retained = retained_types(&commit.assembly);
    let left = after.keys().filter(|id| !before.contains_key(id) && !retained.contains(&id.r#type));
    faults.extend(left.map(|id| format!("{id} is left")));
    super::none("the undo has not restored the picture", &faults)
}

/// Checks that a rollback has returned to the picture of the last complete deploy, apart from generated names and from what the rolled-back
/// commit retains. Returns the resources that are retained.
pub fn check_rollback(
    account: &Account,
    complete: &Snapshot,
    after: &mut Snapshot,
    rolled_back: &Commit,
) -> Result<BTreeSet<Id>> {
    let retained = retained_types(&rolled_back.assembly);
    let Snapshot { picture, names } = after;
    let left: Vec<Id> = picture
        .resources
        .keys()
        .filter(|id| retained.contains(&id.r#type) && names.address(id).is_none())
        .cloned()
        .collect();
    picture.resources.retain(|id, _| !left.contains(id));

    let checked = equal::check(&equal::describe(account, after), &equal::describe(account, complete));
    checked.map_err(|fault| format!("after a rollback, {fault}"))?;
    Ok(left.into_iter().collect())
}

/// Returns the types of the resources that the templates below a folder retain.
fn retained_types(folder: &Path) -> BTreeSet<String> {
    let mut types = BTreeSet::new();
    for path in folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            types.extend(retained_types(&path));
        } else if path.to_string_lossy().ends_with(".template.json") {
            let template: Value =
                serde_json::from_slice(&std::fs::read(path).unwrap_or_default()).unwrap_or_default();
            let resources =
                template["Resources"].as_object().into_iter().flat_map(|resources| resources.values());
            let retained = resources.filter(|resource| resource["DeletionPolicy"] == "Retain");
            types.extend(retained.map(|resource| text(&resource["Type"]).to_owned()));
            // SAM retains the versions that it adds.
            types.extend(template.get("Transform").map(|_| "AWS::Lambda::Version".to_owned()));
        }
    }
    types
}
