//! Says which stacks of an app a command concerns, so that CDK has to bundle only those.
//!
//! If CDK skips the bundling of a stack, its assets name their source folders, which are outside of the assembly, and they may have
//! placeholders as hashes.
//!
//! *Bundling* builds the code of assets during synthesis, and is slow. [`chosen`] says which stacks to bundle, and [`wrongly_skipped`]
//! checks afterwards whether that was enough. [`partial_bundling`] recognizes an assembly in which a requested stack was skipped.

use std::collections::BTreeSet;

use serde_json::Value;

use super::select::{Request, find_stacks, unambiguous_name};
use crate::assembly::archive::path::resolve;
use crate::assembly::manifests::tree::{Assembly, AssemblyStack};
use crate::assembly::reader::AssemblyReader;
use crate::json::to_utf8;
use crate::name::Account;

/// A part of the logical id of the version of a function. CDK ends that id with a hash of the code.
const CURRENT_VERSION: &str = "CurrentVersion";

/// Returns the file of the assembly at a canonical path, if there is one.
pub type Documents<'a> = &'a dyn Fn(&str) -> Option<Vec<u8>>;

/// Returns `stacks` together with all on which they depend according to the manifests. All are indices in [`Assembly::stacks`].
pub fn with_dependencies(assembly: &Assembly, stacks: BTreeSet<usize>) -> BTreeSet<usize> {
    let mut to_visit = Vec::from_iter(stacks);
    let mut reached = BTreeSet::new();
    while let Some(index) = to_visit.pop() {
        if let Some(stack) = assembly.stacks.get(index)
            && reached.insert(index)
        {
            to_visit.extend(&stack.dependencies);
        }
    }
    reached
}

/// Returns the stacks that a request deploys, in all accounts. Errors in the request or the assembly are ignored; the run reports them.
pub fn chosen(assembly: &Assembly, request: &Request, read_document: Documents<'_>) -> BTreeSet<usize> {
    let account_of = |index: &usize| -> Account {
        let account =
            assembly.stacks.get(*index).and_then(|stack| stack.artifact.environment.account.as_ref());
        account.and_then(|account| account.parse().ok()).unwrap_or_else(|| request.account.clone())
    };

    let mut chosen = BTreeSet::new();
    let mut wants_all = request.stacks.is_empty();
    for pattern in &request.stacks {
        if ["*", "**"].contains(&pattern.as_str()) {
            wants_all = true;
        } else {
            chosen.extend(find_stacks(assembly, pattern));
        }
    }
    if wants_all {
        chosen.extend((0..assembly.stacks.len()).filter(|index| account_of(index) == request.account));
    }

    // Each round adds the producers of the stacks so far, until it finds no more.
    let mut previous_count = 0;
    while !request.exclusively && chosen.len() > previous_count && chosen.len() < assembly.stacks.len() {
        chosen = with_dependencies(assembly, chosen);
        previous_count = chosen.len();
        for account in chosen.iter().map(account_of).collect::<BTreeSet<_>>() {
            let in_account = chosen.iter().filter(|index| account_of(index) == account);
            let stacks = in_account
                .filter_map(|index| assembly.stacks.get(*index))
                .map(|stack| unambiguous_name(assembly, stack));
            let account_request = Request { stacks: stacks.collect(), account, ..request.clone() };
            for stack in AssemblyReader::select_from(&request.account, account_request, read_document)
                .unwrap_or_default()
            {
                chosen.extend(stack.producers_in_other_accounts.into_iter().chain([stack.index]));
            }
        }
    }
    chosen
}

/// Returns the stacks whose bundling was skipped although the `chosen` stacks need it. A skipped stack is needed in three cases:
///
/// - It is chosen itself.
/// - A chosen template has the hash of one of its skipped assets, as the template of a pipeline has for the assets that it publishes.
/// - A chosen stack depends on it, and a chosen template names the version of one of its functions. That name depends on the code.
pub fn wrongly_skipped(
    assembly: &Assembly,
    chosen: &BTreeSet<usize>,
    read_document: Documents<'_>,
) -> BTreeSet<usize> {
    let read_text =
        |path: &str| String::from_utf8_lossy(&to_utf8(read_document(path).unwrap_or_default())).into_owned();
    let assets_by_stack: Vec<Vec<ListedFileAsset>> =
        assembly.stacks.iter().map(|stack| file_assets(stack, read_document)).collect();
    if !assets_by_stack.iter().flatten().any(ListedFileAsset::is_skipped) {
        return BTreeSet::new();
    }

    let chosen_stacks: Vec<&AssemblyStack> =
        chosen.iter().filter_map(|index| assembly.stacks.get(*index)).collect();
    let chosen_assets: Vec<&ListedFileAsset> =
        chosen.iter().filter_map(|index| assets_by_stack.get(*index)).flatten().collect();

    // All templates of the chosen stacks become one text, which is searched for hashes and logical ids.
    let mut chosen_templates = String::new();
    for stack in &chosen_stacks {
        chosen_templates.push_str(&read_text(&stack.artifact.template));
    }
    for asset in &chosen_assets {
        if let Some(path) = &asset.path
            && path.ends_with(".nested.template.json")
        {
            chosen_templates.push_str(&read_text(path));
        }
    }

    let is_used_by_hash = |asset: &ListedFileAsset| {
        asset.is_skipped()
            && chosen_templates.contains(&asset.id)
            && chosen_assets.iter().all(|chosen_asset| chosen_asset.id != asset.id)
    };
    let mut needed_stacks = BTreeSet::new();
    for (index, (stack, assets)) in assembly.stacks.iter().zip(&assets_by_stack).enumerate() {
        if !assets.iter().any(ListedFileAsset::is_skipped) {
            continue;
        }
        let is_dependency =
            chosen_stacks.iter().any(|chosen_stack| chosen_stack.dependencies.contains(&index));
        if chosen.contains(&index)
            || assets.iter().any(is_used_by_hash)
            || is_dependency && has_version_used_in(&read_text(&stack.artifact.template), &chosen_templates)
        {
            needed_stacks.insert(index);
        }
    }
    needed_stacks
}

/// Whether `template` has the version of a function whose logical id occurs in `other_templates`.
fn has_version_used_in(template: &str, other_templates: &str) -> bool {
    let template: Value = serde_json::from_str(template).unwrap_or_default();
    let mut resources = template["Resources"].as_object().into_iter().flatten();
    resources.any(|(id, _)| id.contains(CURRENT_VERSION) && other_templates.contains(id))
}

/// The stacks of an assembly that was synthesized for only some of them, by their construct paths.
#[derive(Debug, PartialEq, Eq)]
pub struct PartialBundling {
    pub bundled: Vec<String>,
    /// The requested stacks whose assets are missing.
    pub skipped: Vec<String>,
}

/// Finds out whether CDK has skipped the bundling of stacks that a request certainly deploys. Missing assets alone do not prove that,
/// because they are also missing if asset staging is turned off. So another stack has to have its assets in the assembly.
pub fn partial_bundling(
    assembly: &Assembly,
    request: &Request,
    read_document: Documents<'_>,
) -> Option<PartialBundling> {
    // Only the dependencies in the manifests are certain, so those that follow from imports are left out.
    let mut requested = chosen(assembly, &Request { exclusively: true, ..request.clone() }, read_document);
    if !request.exclusively {
        requested = with_dependencies(assembly, requested);
    }
    let is_staged =
        |asset: &ListedFileAsset| asset.path.as_ref().is_some_and(|path| path.starts_with("asset."));

    let mut bundled = Vec::new();
    let mut skipped = Vec::new();
    for (index, stack) in assembly.stacks.iter().enumerate() {
        let assets = file_assets(stack, read_document);
        let has_all_assets = assets.iter().all(|asset| asset.path.is_some());

        if has_all_assets && assets.iter().any(is_staged) {
            bundled.push(stack.artifact.display_name.clone());
        } else if !has_all_assets && requested.contains(&index) {
            skipped.push(stack.artifact.display_name.clone());
        }
    }
    (!bundled.is_empty() && !skipped.is_empty()).then_some(PartialBundling { bundled, skipped })
}

/// A file asset, as an asset manifest lists it.
struct ListedFileAsset {
    id: String,
    /// Its canonical path, unless it is outside of the assembly.
    path: Option<String>,
}

impl ListedFileAsset {
    fn is_skipped(&self) -> bool {
        self.path.is_none()
    }
}

fn file_assets(stack: &AssemblyStack, read_document: Documents<'_>) -> Vec<ListedFileAsset> {
    let mut assets = Vec::new();
    for manifest in stack.asset_manifests.iter().filter_map(|path| read_document(path)) {
        let manifest: Value = serde_json::from_slice(&to_utf8(manifest)).unwrap_or_default();
        for (id, asset) in manifest["files"].as_object().into_iter().flatten() {
            if let Some(path) = asset["source"]["path"].as_str() {
                assets.push(ListedFileAsset { id: id.clone(), path: resolve(&stack.folder, path).ok() });
            }
        }
    }
    assets
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::assembly::manifests::manifest::Manifest;
    use crate::assembly::source::Source as _;
    use crate::assembly::testing;
    use crate::assembly::testing::{linked, linked_app, manifest, request};

    fn assembly(app: &testing::Documents) -> Assembly {
        let manifest = Manifest::parse(&app.document("manifest.json").unwrap().unwrap(), "").unwrap();
        Assembly::from_manifests(&[(String::new(), manifest)].into()).unwrap()
    }

    #[test]
    fn the_stacks_on_which_the_named_ones_depend_are_chosen_too() {
        let app = linked_app(&["Web imports:api", "Api exports:api needs:Base", "Base", "Other needs:Web"]);
        let table: &[(&[&str], bool, &[usize])] = &[
            (&["Web"], false, &[0, 1, 2]),
            (&["Web"], true, &[0]),
            (&["B*", "None"], false, &[2]),
            (&[], true, &[0, 1, 2, 3]),
        ];
        for (names, exclusively, expected) in table {
            let request = Request { exclusively: *exclusively, ..request(names) };
            let found = chosen(&assembly(&app), &request, &|path| app.document(path).unwrap());
            assert_eq!(Vec::from_iter(found), *expected, "{names:?}");
        }
    }

    #[test]
    fn a_stack_is_bundled_if_its_placeholders_would_be_deployed() {
        let (documents, mut artifacts) = linked(
            "",
            &[
                "Code needs:Code.assets",
                "Apart needs:Code",
                "Pipeline imports:f00d",
                "User needs:Code imports:FnCurrentVersion1",
            ],
        );
        artifacts["Code.assets"] =
            json!({"type": "cdk:asset-manifest", "properties": {"file": "assets.json"}});
        let app = documents
            .with("manifest.json", &manifest(&artifacts))
            .with("Code.json", &json!({"Resources": {"FnCurrentVersion1": {"Type": "AWS::Lambda::Version"}}}))
            .with("assets.json", &json!({"files": {"f00d": {"source": {"path": "/app/code"}}}}));
        let needs_code = [0, 1, 2, 3].map(|stack| {
            wrongly_skipped(&assembly(&app), &[stack].into(), &|path| app.document(path).unwrap())
                .contains(&0)
        });
        assert_eq!(needs_code, [true, false, true, true]);
    }
}
