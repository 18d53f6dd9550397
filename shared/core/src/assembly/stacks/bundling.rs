//! Says which stacks of an app a command concerns, so that CDK has to bundle only those.
//!
//! If CDK skips the bundling of a stack, its assets name their source folders, which are outside of the assembly, and they may have
//! placeholders as hashes.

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

/// Adds the stacks on which these depend according to the manifests. All are indices in [`Assembly::stacks`].
pub fn with_dependencies(assembly: &Assembly, stacks: BTreeSet<usize>) -> BTreeSet<usize> {
    let mut to_visit = Vec::from_iter(stacks);
    let mut found = BTreeSet::new();
    while let Some(index) = to_visit.pop() {
        if let Some(stack) = assembly.stacks.get(index)
            && found.insert(index)
        {
            to_visit.extend(&stack.dependencies);
        }
    }
    found
}

/// Returns the stacks that a request deploys, in all accounts. What is wrong with the request or the assembly is left to the run.
pub fn chosen(assembly: &Assembly, request: &Request, document: Documents<'_>) -> BTreeSet<usize> {
    let account_of = |index: &usize| -> Account {
        let account =
            assembly.stacks.get(*index).and_then(|stack| stack.artifact.environment.account.as_ref());
        account.and_then(|account| account.parse().ok()).unwrap_or_else(|| request.account.clone())
    };
    let is_all = |pattern: &&String| ["*", "**"].contains(&pattern.as_str());
    let (all, names): (Vec<&String>, Vec<&String>) = request.stacks.iter().partition(is_all);
    let mut chosen: BTreeSet<usize> =
        names.into_iter().flat_map(|name| find_stacks(assembly, name)).collect();
    if request.stacks.is_empty() || !all.is_empty() {
        chosen.extend((0..assembly.stacks.len()).filter(|index| account_of(index) == request.account));
    }
    let mut known = 0;
    while !request.exclusively && chosen.len() > known && chosen.len() < assembly.stacks.len() {
        chosen = with_dependencies(assembly, chosen);
        known = chosen.len();
        for account in chosen.iter().map(account_of).collect::<BTreeSet<_>>() {
            let here = chosen.iter().filter(|index| account_of(index) == account);
            let stacks =
                here.filter_map(|n| assembly.stacks.get(*n)).map(|stack| unambiguous_name(assembly, stack));
            let here = Request { stacks: stacks.collect(), account, ..request.clone() };
            for stack in AssemblyReader::select_from(&request.account, here, document).unwrap_or_default() {
                chosen.extend(stack.producers_in_other_accounts.into_iter().chain([stack.index]));
            }
        }
    }
    chosen
}

/// Returns the stacks whose bundling was skipped although the chosen ones need it: those among them, and those whose placeholders
/// are in their templates. A pipeline has the hashes of the assets that it publishes, and the name of the export of a function's
/// version depends on its code.
pub fn wrongly_skipped(
    assembly: &Assembly,
    chosen: &BTreeSet<usize>,
    document: Documents<'_>,
) -> BTreeSet<usize> {
    let text =
        |path: &str| String::from_utf8_lossy(&to_utf8(document(path).unwrap_or_default())).into_owned();
    let stacks = || chosen.iter().filter_map(|index| assembly.stacks.get(*index));
    let assets: Vec<Vec<Asset>> = assembly.stacks.iter().map(|stack| file_assets(stack, document)).collect();
    if assets.iter().flatten().all(|asset| asset.path.is_some()) {
        return BTreeSet::new();
    }
    let own = || chosen.iter().filter_map(|index| assets.get(*index)).flatten();
    let nested =
        own().filter_map(|asset| asset.path.as_ref()).filter(|path| path.ends_with(".nested.template.json"));
    let templates: String =
        stacks().map(|stack| &stack.artifact.template).chain(nested).map(|path| text(path)).collect();
    let is_needed = |(index, (stack, assets)): &(usize, (&AssemblyStack, &Vec<Asset>))| {
        let mut skipped = assets.iter().filter(|asset| asset.path.is_none()).peekable();
        let uses_version = || {
            let template: Value = serde_json::from_str(&text(&stack.artifact.template)).unwrap_or_default();
            let mut resources = template["Resources"].as_object().into_iter().flatten();
            resources.any(|(id, _)| id.contains(CURRENT_VERSION) && templates.contains(id))
        };
        skipped.peek().is_some()
            && (chosen.contains(index)
                || skipped.any(|asset| templates.contains(&asset.id) && own().all(|own| own.id != asset.id))
                || stacks().any(|stack| stack.dependencies.contains(index)) && uses_version())
    };
    assembly.stacks.iter().zip(&assets).enumerate().filter(is_needed).map(|(index, _)| index).collect()
}

/// The stacks of an assembly that was synthesized for only some of them, by their construct paths.
#[derive(Debug, PartialEq, Eq)]
pub struct PartialBundling {
    pub bundled: Vec<String>,
    /// The requested stacks whose assets are missing.
    pub skipped: Vec<String>,
}

/// Finds out whether CDK has skipped the bundling of stacks that a request certainly deploys. Only the assets of another stack prove
/// that, because without staging no asset is in the assembly.
pub fn partial_bundling(
    assembly: &Assembly,
    request: &Request,
    document: Documents<'_>,
) -> Option<PartialBundling> {
    let mut requested = chosen(assembly, &Request { exclusively: true, ..request.clone() }, document);
    if !request.exclusively {
        requested = with_dependencies(assembly, requested);
    }
    let is_staged = |asset: &Asset| asset.path.as_ref().is_some_and(|path| path.starts_with("asset."));

    let mut bundled = Vec::new();
    let mut skipped = Vec::new();
    for (index, stack) in assembly.stacks.iter().enumerate() {
        let assets = file_assets(stack, document);
        let is_complete = assets.iter().all(|asset| asset.path.is_some());

        if is_complete && assets.iter().any(is_staged) {
            bundled.push(stack.artifact.display_name.clone());
        } else if !is_complete && requested.contains(&index) {
            skipped.push(stack.artifact.display_name.clone());
        }
    }
    (!bundled.is_empty() && !skipped.is_empty()).then_some(PartialBundling { bundled, skipped })
}

struct Asset {
    id: String,
    /// Its canonical path, unless it is outside of the assembly.
    path: Option<String>,
}

fn file_assets(stack: &AssemblyStack, document: Documents<'_>) -> Vec<Asset> {
    let mut assets = Vec::new();
    for manifest in stack.asset_manifests.iter().filter_map(|path| document(path)) {
        let manifest: Value = serde_json::from_slice(&to_utf8(manifest)).unwrap_or_default();
        for (id, asset) in manifest["files"].as_object().into_iter().flatten() {
            if let Some(path) = asset["source"]["path"].as_str() {
                assets.push(Asset { id: id.clone(), path: resolve(&stack.folder, path).ok() });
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
