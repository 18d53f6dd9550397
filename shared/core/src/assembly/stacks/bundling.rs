//! Says which stacks of an app a command concerns, so that CDK has to bundle only those. The client uses this module.
//!
//! *Bundling* builds the code of assets during synthesis, and is slow. So CDK can be told to skip it for some stacks.
//!
//! CDK does not copy the assets of a skipped stack into the assembly. Their manifest names the source folders instead,
//! and their hashes may be placeholders. This module recognizes a skipped asset by such a path outside of the assembly.
//!
//! [`stacks_to_deploy`] says which stacks to bundle, and [`wrongly_skipped`] checks afterwards whether that was enough.
//! [`partial_bundling`] recognizes an assembly in which a requested stack was skipped.

use std::collections::BTreeSet;

use serde_json::Value;

use super::select::{Request, TOP_LEVEL, find_stacks, unambiguous_name};
use crate::assembly::archive::path::resolve;
use crate::assembly::manifests::tree::{Assembly, AssemblyStack};
use crate::assembly::reader::AssemblyReader;
use crate::json::to_utf8;
use crate::name::Account;

/// CDK puts this into the logical id of the version of a Lambda function, and ends that id with a hash of the code.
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
pub fn stacks_to_deploy(
    assembly: &Assembly,
    request: &Request,
    read_document: Documents<'_>,
) -> BTreeSet<usize> {
    let mut chosen = named_stacks(assembly, request);
    // `--exclusively` leaves out the stacks on which the named ones depend.
    if request.exclusively {
        return chosen;
    }

    // Each round adds the dependencies in the manifests, and then the producers that only the templates show. The loop
    // ends when the templates add nothing, or when all stacks are chosen.
    let mut count_before_producers = 0;
    while chosen.len() > count_before_producers && chosen.len() < assembly.stacks.len() {
        chosen = with_dependencies(assembly, chosen);
        count_before_producers = chosen.len();
        add_producers(assembly, request, &mut chosen, read_document);
    }
    chosen
}

/// Returns the stacks that a request names. `*` and `**` mean only stacks of the request's account.
fn named_stacks(assembly: &Assembly, request: &Request) -> BTreeSet<usize> {
    let mut stacks = BTreeSet::new();
    for pattern in request.patterns() {
        let takes_any_account = ![TOP_LEVEL, "**"].contains(&pattern);
        let is_meant = |index: &usize| {
            takes_any_account || account_of(&assembly.stacks[*index], request) == request.account
        };
        stacks.extend(find_stacks(assembly, pattern).into_iter().filter(is_meant));
    }
    stacks
}

/// Adds the producers that only the templates show, such as a stack of another account whose output a chosen stack reads.
///
/// To find them, it runs the selection of a deploy for the `chosen` stacks of each account. It adds all stacks that
/// this selects, and their producers in other accounts.
fn add_producers(
    assembly: &Assembly,
    request: &Request,
    chosen: &mut BTreeSet<usize>,
    read_document: Documents<'_>,
) {
    let accounts: BTreeSet<Account> =
        stacks_at(assembly, chosen).into_iter().map(|stack| account_of(stack, request)).collect();

    for account in accounts {
        let mut names = Vec::new();
        for stack in stacks_at(assembly, chosen) {
            if account_of(stack, request) == account {
                names.push(unambiguous_name(assembly, stack));
            }
        }

        // `request.account` stays the *home account*, which a stack gets if it names none.
        let account_request = Request { stacks: names, account, ..request.clone() };
        let selected =
            AssemblyReader::select_with_home_account(&request.account, account_request, read_document);
        for stack in selected.unwrap_or_default() {
            chosen.insert(stack.index);
            chosen.extend(stack.producers_in_other_accounts);
        }
    }
}

fn stacks_at<'a>(assembly: &'a Assembly, indices: &BTreeSet<usize>) -> Vec<&'a AssemblyStack> {
    indices.iter().filter_map(|index| assembly.stacks.get(*index)).collect()
}

/// The account of a stack. It is that of the request if the stack names none, or an invalid one.
fn account_of(stack: &AssemblyStack, request: &Request) -> Account {
    let declared_account =
        stack.artifact.environment.account.as_ref().and_then(|account| account.parse().ok());
    declared_account.unwrap_or_else(|| request.account.clone())
}

/// Returns the stacks whose bundling was skipped although the `chosen` stacks need it. A skipped stack is needed in three cases:
///
/// - It is chosen itself.
/// - A chosen template has the hash of one of its skipped assets. For example, the template of a pipeline lists the
///   assets that it publishes for other stacks.
/// - A chosen stack depends on it, and refers to the version of one of its Lambda functions. The logical id of the
///   version ends with a hash of the code, so the chosen template may be wrong if that code was not bundled.
pub fn wrongly_skipped(
    assembly: &Assembly,
    chosen: &BTreeSet<usize>,
    read_document: Documents<'_>,
) -> BTreeSet<usize> {
    let assets_by_stack: Vec<Vec<ListedFileAsset>> =
        assembly.stacks.iter().map(|stack| file_assets(stack, read_document)).collect();
    if !assets_by_stack.iter().flatten().any(ListedFileAsset::is_skipped) {
        return BTreeSet::new();
    }

    let chosen_stacks = stacks_at(assembly, chosen);
    let chosen_assets: Vec<&ListedFileAsset> =
        chosen.iter().filter_map(|index| assets_by_stack.get(*index)).flatten().collect();
    let chosen_templates = joined_templates(&chosen_stacks, &chosen_assets, read_document);

    let mut needed_stacks = BTreeSet::new();
    for (index, (stack, assets)) in assembly.stacks.iter().zip(&assets_by_stack).enumerate() {
        if !assets.iter().any(ListedFileAsset::is_skipped) {
            continue;
        }
        if chosen.contains(&index) || has_skipped_asset_used_in(assets, &chosen_templates, &chosen_assets) {
            needed_stacks.insert(index);
            continue;
        }

        let is_direct_dependency =
            chosen_stacks.iter().any(|chosen_stack| chosen_stack.dependencies.contains(&index));
        if is_direct_dependency
            && has_version_used_in(&read_text(&stack.artifact.template, read_document), &chosen_templates)
        {
            needed_stacks.insert(index);
        }
    }
    needed_stacks
}

/// Joins the templates of stacks, and the nested templates among their assets, into one text that can be searched for hashes and ids.
fn joined_templates(
    stacks: &[&AssemblyStack],
    assets: &[&ListedFileAsset],
    read_document: Documents<'_>,
) -> String {
    let mut templates = String::new();
    for stack in stacks {
        templates.push_str(&read_text(&stack.artifact.template, read_document));
    }
    for asset in assets {
        if let Some(path) = &asset.path
            && path.ends_with(".nested.template.json")
        {
            templates.push_str(&read_text(path, read_document));
        }
    }
    templates
}

/// Returns a file of the assembly, or an empty text if it is missing.
fn read_text(path: &str, read_document: Documents<'_>) -> String {
    String::from_utf8_lossy(&to_utf8(read_document(path).unwrap_or_default())).into_owned()
}

/// Whether `chosen_templates` have the hash of a skipped asset among `assets`, which belong to a stack that is not
/// chosen.
///
/// Two stacks may use the same asset. If a chosen stack lists the asset in its own manifest, that explains the hash in
/// its template, and the other stack is not needed.
fn has_skipped_asset_used_in(
    assets: &[ListedFileAsset],
    chosen_templates: &str,
    chosen_assets: &[&ListedFileAsset],
) -> bool {
    let mut skipped_hashes = assets.iter().filter(|asset| asset.is_skipped()).map(|asset| asset.id.as_str());
    let is_chosen_asset = |hash: &str| chosen_assets.iter().any(|asset| asset.id == hash);
    skipped_hashes.any(|hash| chosen_templates.contains(hash) && !is_chosen_asset(hash))
}

/// Whether `template` declares a version of a Lambda function, and the logical id of that version occurs in
/// `other_templates`.
fn has_version_used_in(template: &str, other_templates: &str) -> bool {
    let template: Value = serde_json::from_str(template).unwrap_or_default();
    let mut resources = template["Resources"].as_object().into_iter().flatten();
    resources.any(|(id, _)| id.contains(CURRENT_VERSION) && other_templates.contains(id))
}

/// The stacks of an assembly that was synthesized for only some of them, by their construct paths.
#[derive(Debug, PartialEq, Eq)]
pub struct PartialBundling {
    /// The stacks that have staged assets, and lack none. They need not be requested.
    pub bundled: Vec<String>,
    /// The requested stacks whose assets are missing.
    pub skipped: Vec<String>,
}

/// Finds out whether CDK has skipped the bundling of stacks that a request certainly deploys. Returns `None` if nothing
/// proves that.
///
/// Missing assets alone are no proof, because `--no-staging` also leaves assets outside of the assembly. But that flag
/// affects all stacks. So the proof is a requested stack with missing assets, together with another stack whose assets
/// are in the assembly.
pub fn partial_bundling(
    assembly: &Assembly,
    request: &Request,
    read_document: Documents<'_>,
) -> Option<PartialBundling> {
    // A run always deploys the dependencies in the manifests. It adds the producer of an import only if the export does
    // not exist yet, which is not known here. So such producers are left out.
    let mut requested = named_stacks(assembly, request);
    if !request.exclusively {
        requested = with_dependencies(assembly, requested);
    }

    let mut bundled = Vec::new();
    let mut skipped = Vec::new();
    for (index, stack) in assembly.stacks.iter().enumerate() {
        let assets = file_assets(stack, read_document);
        let has_all_assets = !assets.iter().any(ListedFileAsset::is_skipped);

        if has_all_assets && assets.iter().any(ListedFileAsset::is_staged) {
            bundled.push(stack.artifact.display_name.clone());
        } else if !has_all_assets && requested.contains(&index) {
            skipped.push(stack.artifact.display_name.clone());
        }
    }
    (!bundled.is_empty() && !skipped.is_empty()).then_some(PartialBundling { bundled, skipped })
}

/// A file asset, as an asset manifest lists it.
struct ListedFileAsset {
    /// CDK uses the hash of the asset as its id.
    id: String,
    /// Its canonical path, unless it is outside of the assembly.
    path: Option<String>,
}

impl ListedFileAsset {
    /// Whether the asset lies outside of the assembly, as it does if CDK has skipped its bundling.
    fn is_skipped(&self) -> bool {
        self.path.is_none()
    }

    /// Whether CDK has copied or bundled the asset into the assembly. Templates are file assets too, but are not staged.
    fn is_staged(&self) -> bool {
        self.path.as_ref().is_some_and(|path| path.starts_with("asset."))
    }
}

/// Reads the file assets of a stack. It does not use `AssetManifest::parse`, which refuses the paths of skipped assets.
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
            (&["Web"], false, &[0]),
            (&["Api"], false, &[1, 2]),
            (&["Api"], true, &[1]),
            (&["B*", "None"], false, &[2]),
            (&[], true, &[0, 1, 2, 3]),
        ];
        for (names, exclusively, expected) in table {
            let request = Request { exclusively: *exclusively, ..request(names) };
            let found = stacks_to_deploy(&assembly(&app), &request, &|path| app.document(path).unwrap());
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
