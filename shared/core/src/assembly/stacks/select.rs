//! This module selects the stacks that a run deploys, and sorts them by their dependencies (requirements T14, E13).
//!
//! The reader of the assembly drives a `StackSelector`:
//!
//! 1. `start` selects the requested stacks, and those on which the manifests make them depend.
//! 2. The reader parses the templates of the selected stacks and of the `possible_exporters`. It passes the *links* of
//!    each, such as its imports and exports, to `set_links`.
//! 3. `include_exporters` adds stacks whose exports are imported by name. Steps 2 and 3 repeat until it adds none.
//! 4. `finish` sorts the stacks.
//!
//! Stacks are identified by their indices in [`Assembly::stacks`].

use std::collections::{BTreeMap, BTreeSet};

use super::glob::glob_matches;
use super::order::{Dependencies, add_without_cycles, sort_into_levels};
use super::selection::MAX_LISTED;
use crate::address::StackPath;
use crate::assembly::input::StackValues;
use crate::assembly::manifests::manifest::StackArtifact;
use crate::assembly::manifests::tree::{Assembly, AssemblyStack};
use crate::error::{Code, Error, Result, nearest};
use crate::name::{Account, ExportName, RecordKey, Region, StackName};
use crate::next_command::NextCommand;
use crate::template::Links;

/// What the input of a run says about the selection of stacks.
#[derive(Clone, Debug)]
pub struct Request {
    /// The requested stacks: names, display names, artifact ids or globs (see [`glob_matches`]). An empty
    /// list means every stack of the account.
    pub stacks: Vec<String>,
    /// Whether to leave out the stacks on which the requested ones depend.
    pub exclusively: bool,
    /// The region for stacks that do not name one.
    pub region: Region,
    /// The account in which cdkd is installed.
    pub account: Account,
    /// The parameters of the run. The names of exports may contain their values.
    pub parameters: StackValues,
    /// Whether the run only publishes assets. Then the files that templates include are not read.
    pub publish_only: bool,
    pub exporters: Exporters,
}

/// Which stacks are selected only because a selected stack imports one of their exports by its name (requirement E13).
///
/// For example, `Api` imports `TableName`, which `Data` exports, and no manifest declares that dependency. A deploy of
/// `Api` adds `Data` only if the export does not exist yet.
///
/// The core cannot look that up in AWS, so `read-assembly` selects twice. The first selection adds no exporter, and
/// lists `TableName` in `expected_exports`. If that export turns out to be missing, the second selection gets it in
/// `OfMissing`.
#[derive(Clone, Debug)]
pub enum Exporters {
    /// All stacks that have an imported export.
    All,
    /// Only the stacks that have one of these exports, which are known not to be deployed yet.
    OfMissing(BTreeSet<AppExport>),
}

impl Exporters {
    /// No stack is selected for its exports, as in the CDK CLI.
    pub const NONE: Self = Self::OfMissing(BTreeSet::new());

    /// Whether the stack that has this export is to be selected.
    fn selects_producer_of(&self, export: &AppExport) -> bool {
        match self {
            Self::All => true,
            Self::OfMissing(missing) => missing.contains(export),
        }
    }
}

/// An export in the template of a stack.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AppExport {
    pub producer: RecordKey,
    pub name: ExportName,
}

/// A stack that the run deploys, with its place in the order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StackToDeploy {
    /// The index of the stack in [`Assembly::stacks`].
    pub index: usize,
    pub key: RecordKey,
    /// Whether the stack was not requested, but is needed by a requested one.
    pub included_as_dependency: bool,
    /// The stacks of the run that have to be deployed before this one, according to the manifests and the templates.
    /// Indirect dependencies are left out: if `Web` needs `Api` and `Data`, and `Api` needs `Data`, `Web` lists only
    /// `Api`.
    pub dependencies: Vec<RecordKey>,
    /// The stacks of the account that the manifests name as dependencies, whether or not they are selected. An import
    /// that only a template shows is not among them.
    pub declared_dependencies: BTreeSet<RecordKey>,
    /// The stacks of other accounts on which it depends or whose outputs it reads, as indices.
    pub producers_in_other_accounts: Vec<usize>,
    pub exports: BTreeSet<ExportName>,
}

/// An import of a selected stack that no other selected stack exports.
struct UnresolvedImport<'a> {
    consumer: usize,
    region: Region,
    export: &'a str,
}

/// What to do about the unresolved imports. An exporter is either added to the selection, or its export has to exist already.
#[derive(Default)]
struct ExporterChoice {
    stacks_to_add: BTreeSet<usize>,
    expected_exports: BTreeSet<AppExport>,
    notices: Vec<String>,
}

/// Selects the stacks of a run. First it follows the dependencies that the manifests declare. Then it adds the stacks
/// whose exports the selected templates import.
#[derive(Clone, Debug)]
pub(crate) struct StackSelector {
    pub assembly: Assembly,
    request: Request,
    /// The stacks that the input names, as indices in [`Assembly::stacks`].
    requested: BTreeSet<usize>,
    /// The requested stacks, the exporters that have been added, and the stacks on which these depend.
    selected: BTreeSet<usize>,
    /// The imports, exports and output reads of every stack whose template has been read.
    links: BTreeMap<usize, Links>,
    pub notices: Vec<String>,
    /// The exports of unselected stacks that the selected ones import, and that therefore have to exist already.
    pub expected_exports: BTreeSet<AppExport>,
}

impl StackSelector {
    /// Selects the requested stacks, and those on which they depend according to the manifests.
    ///
    /// Fails with `StackNotFound`, with `WrongAccount` if a name matches only stacks of other accounts, and
    /// as [`include_exporters`](Self::include_exporters).
    pub fn start(assembly: Assembly, request: Request) -> Result<Self> {
        let mut notices = Vec::new();
        let requested = if request.stacks.is_empty() {
            every_stack(&assembly, &request, &mut notices)?
        } else {
            requested_stacks(&assembly, &request, &mut notices)?
        };
        let selected = requested.clone();
        let mut selector = Self {
            assembly,
            request,
            requested,
            selected,
            links: BTreeMap::new(),
            notices,
            expected_exports: BTreeSet::new(),
        };
        selector.include_manifest_dependencies();
        selector.check_record_keys()?;
        Ok(selector)
    }

    /// The stacks that are selected so far, as indices in [`Assembly::stacks`].
    pub fn selected(&self) -> impl Iterator<Item = usize> {
        self.selected.iter().copied()
    }

    /// Whether the links of a stack are known, because its template has been read.
    pub(crate) fn has_links(&self, index: usize) -> bool {
        self.links.contains_key(&index)
    }

    /// Stores the imports, exports and output reads of a stack.
    pub(crate) fn set_links(&mut self, index: usize, links: Links) {
        self.links.insert(index, links);
    }

    /// The key of the stack's record, whichever account the stack belongs to. Returns `None` if the name or the region
    /// of the stack is not valid. A key has no account, so use `key_in_own_account` for a stack that may not be
    /// selected.
    pub fn key(&self, index: usize) -> Option<RecordKey> {
        record_key(self.assembly.stacks.get(index)?, &self.request).ok()
    }

    /// Returns the stacks whose templates have to be read because they may export what a selected stack imports. These
    /// are the unread stacks of this account in the regions of the unresolved imports.
    ///
    /// An import that CDK has generated is never unresolved, because the manifest declares its exporter as a
    /// dependency. So the list is usually empty unless the app calls `Fn.importValue` itself.
    pub(crate) fn possible_exporters(&self) -> Vec<usize> {
        if self.request.exclusively {
            return Vec::new();
        }
        let unresolved = self.unresolved_imports();
        let regions: BTreeSet<&Region> = unresolved.iter().map(|import| &import.region).collect();

        let mut candidates = Vec::new();
        for index in 0..self.assembly.stacks.len() {
            if !self.selected.contains(&index)
                && !self.has_links(index)
                && self.key_in_own_account(index).is_some_and(|key| regions.contains(&key.region))
            {
                candidates.push(index);
            }
        }
        candidates
    }

    /// Adds the [`Exporters`] of what the selected stacks import, and the stacks on which those
    /// depend. Returns whether it added any exporter. If so, the templates of the added stacks have to be
    /// read, and this function has to be called again.
    ///
    /// Fails with `AmbiguousStack` if two selected stacks have the same name and region, and with
    /// `InvalidAssembly` if a name or region is not valid.
    pub(crate) fn include_exporters(&mut self) -> Result<bool> {
        if self.request.exclusively {
            return Ok(false);
        }

        let choice = self.choose_exporters();
        let has_added_any = !choice.stacks_to_add.is_empty();
        self.selected.extend(choice.stacks_to_add);
        // Each choice covers all unresolved imports, so it replaces the expected exports of the one before.
        self.expected_exports = choice.expected_exports;
        for notice in choice.notices {
            add_notice(&mut self.notices, notice);
        }

        self.include_manifest_dependencies();
        self.check_record_keys()?;
        Ok(has_added_any)
    }

    /// Looks for the exporter of each unresolved import among the stacks that are not selected.
    fn choose_exporters(&self) -> ExporterChoice {
        let unselected_exporters = self.unselected_exporters();

        let mut choice = ExporterChoice::default();
        for UnresolvedImport { consumer, region, export } in self.unresolved_imports() {
            // If no stack of the app has the export, it has to come from a stack outside of the app.
            let Some(exporters) = unselected_exporters.get(&(region, export)) else { continue };
            let exporters = self.prefer_stage_of(consumer, exporters);
            // If several stacks still export the name, none is added.
            let &[exporter] = exporters.as_slice() else {
                choice.notices.push(self.ambiguous_import_notice(consumer, export, &exporters));
                continue;
            };

            // `unselected_exporters` lists only stacks that have a key.
            let Some(producer) = self.key(exporter) else { continue };
            let app_export = AppExport { producer, name: export.into() };
            if self.request.exporters.selects_producer_of(&app_export) {
                choice.stacks_to_add.insert(exporter);
                choice.notices.push(format!(
                    "stack {} is included: {} imports `{export}` from it",
                    self.label(exporter),
                    self.label(consumer)
                ));
            } else {
                choice.expected_exports.insert(app_export);
            }
        }
        choice
    }

    /// Returns the stacks of this account that are not selected, by the region and the name of each of their exports.
    fn unselected_exporters(&self) -> BTreeMap<(Region, &str), Vec<usize>> {
        let mut exporters: BTreeMap<(Region, &str), Vec<usize>> = BTreeMap::new();
        for (&index, links) in self.links.iter().filter(|(index, _)| !self.selected.contains(index)) {
            let Some(key) = self.key_in_own_account(index) else { continue };
            for export in &links.exports {
                exporters.entry((key.region.clone(), export.as_str())).or_default().push(index);
            }
        }
        exporters
    }

    /// Returns the `exporters` that are in the stage of the consumer, or all of them if none is. For example,
    /// `Dev/Data` and `Prod/Data` both export `TableName`. An import in `Prod/Api` then means `Prod/Data`.
    fn prefer_stage_of(&self, consumer: usize, exporters: &[usize]) -> Vec<usize> {
        let stage = self.folder(consumer);
        let in_same_stage: Vec<usize> =
            exporters.iter().copied().filter(|index| self.folder(*index) == stage).collect();
        if in_same_stage.is_empty() { exporters.to_vec() } else { in_same_stage }
    }

    fn ambiguous_import_notice(&self, consumer: usize, export: &str, exporters: &[usize]) -> String {
        let consumer_label = self.label(consumer);
        let labels: Vec<String> = exporters.iter().map(|index| self.label(*index)).collect();
        format!(
            "{consumer_label} imports `{export}`, which several stacks export: {}. cdkd \
             cannot tell which one is meant, and adds none to this deploy. If that stack is \
             already deployed, no action is needed; otherwise name it in the command too",
            labels.join(" and ")
        )
    }

    /// Sorts the selected stacks. A stack comes after its dependencies in the manifests, and after the stacks whose
    /// exports it imports or whose outputs it reads. It also comes after the stacks that create SSM parameters that it
    /// reads, unless that would close a cycle.
    ///
    /// Fails with `CircularDependency` or `InvalidAssembly`.
    pub fn finish(&self) -> Result<Vec<StackToDeploy>> {
        let order = sort_into_levels(&self.dependencies(), &self.selected).map_err(|cycle| {
            let names: Vec<String> = cycle.iter().map(|index| self.label(*index)).collect();
            Error::new(
                Code::CircularDependency,
                format!("stacks depend on each other in a cycle: {}", names.join(" → ")),
            )
            .hint(
                "remove one of these dependencies in the app: a declared one (`addDependency`), an import of \
                 an export, or a read of an output",
            )
            .detail("circle", names)
        })?;

        let mut to_deploy = Vec::new();
        for &index in order.levels.iter().flatten() {
            let Some(stack) = self.assembly.stacks.get(index) else { continue };
            let dependencies = order.dependencies.get(&index).into_iter().flatten();
            to_deploy.push(StackToDeploy {
                index,
                key: record_key(stack, &self.request)?,
                included_as_dependency: !self.requested.contains(&index),
                dependencies: dependencies.filter_map(|dependency| self.key(*dependency)).collect(),
                declared_dependencies: stack
                    .dependencies
                    .iter()
                    .filter_map(|other| self.key_in_own_account(*other))
                    .collect(),
                producers_in_other_accounts: self.producers_in_other_accounts(index, stack),
                exports: self.links.get(&index).map(|links| links.exports.clone()).unwrap_or_default(),
            });
        }
        Ok(to_deploy)
    }

    /// Returns the stacks of other accounts on which a stack depends, or whose outputs it reads.
    fn producers_in_other_accounts(&self, index: usize, stack: &AssemblyStack) -> Vec<usize> {
        let mut producers = Vec::new();
        for producer in 0..self.assembly.stacks.len() {
            let Some(account) = foreign_account(&self.assembly, &self.request, producer) else { continue };
            if stack.dependencies.contains(&producer) || self.reads_outputs_of(index, producer, account) {
                producers.push(producer);
            }
        }
        producers
    }

    /// Whether the stack `reader` reads an output of `producer`, a stack of another account.
    fn reads_outputs_of(&self, reader: usize, producer: usize, producer_account: &str) -> bool {
        let Some(links) = self.links.get(&reader) else { return false };
        links.output_producers_in_other_accounts.iter().any(|(account, key)| {
            account.as_str() == producer_account && self.key(producer).as_ref() == Some(key)
        })
    }

    /// Returns the dependencies from the manifests for every stack, and those from the templates for the selected
    /// stacks.
    ///
    /// Unselected stacks are included, because they can link selected ones. If `Web` depends on `Api`, and `Api` on
    /// `Data`, then `Web` comes after `Data` even in a run without `Api`.
    fn dependencies(&self) -> Dependencies {
        let mut dependencies = Dependencies::new();
        for (index, stack) in self.assembly.stacks.iter().enumerate() {
            dependencies.insert(index, stack.dependencies.iter().copied().collect());
        }

        let keys = self.selected_keys();
        let index_by_key: BTreeMap<&RecordKey, usize> =
            keys.iter().map(|(index, key)| (key, *index)).collect();
        let exporters = self.index_by_name(&keys, |links| &links.exports);
        for (index, key) in &keys {
            let Some(links) = self.links.get(index) else { continue };

            let mut producers: BTreeSet<usize> = BTreeSet::new();
            for name in &links.imports {
                producers.extend(exporters.get(&(&key.region, name.as_str())).into_iter().flatten());
            }
            // `links.output_producers` has the stacks whose outputs this one reads with `Fn::GetStackOutput`.
            for read_stack in &links.output_producers {
                producers.extend(index_by_key.get(read_stack));
            }
            // A stack that imports from itself is refused elsewhere.
            producers.remove(index);
            dependencies.entry(*index).or_default().extend(producers);
        }

        // Two stacks may each read an SSM parameter of the other. Unlike a cycle of imports, that is not refused: the
        // read that would close the cycle does not affect the order.
        add_without_cycles(&mut dependencies, self.parameter_reads(&keys));
        dependencies
    }

    /// Returns the record key of each selected stack, by its index.
    fn selected_keys(&self) -> BTreeMap<usize, RecordKey> {
        self.selected.iter().filter_map(|index| Some((*index, self.key(*index)?))).collect()
    }

    /// Returns pairs of selected stacks in which the first reads an SSM parameter that the second creates.
    fn parameter_reads(&self, keys: &BTreeMap<usize, RecordKey>) -> Vec<(usize, usize)> {
        let creators_by_name = self.index_by_name(keys, |links| &links.created_parameters);
        let mut reads = Vec::new();
        for (index, key) in keys {
            let Some(links) = self.links.get(index) else { continue };
            for name in &links.read_parameters {
                let Some(creators) = creators_by_name.get(&(&key.region, name.as_str())) else { continue };
                reads.extend(creators.iter().map(|creator| (*index, *creator)));
            }
        }
        reads
    }

    /// Indexes the selected stacks by their region and by each name in one list of their links, such as the names of their exports.
    fn index_by_name<'a, Name: AsRef<str> + 'a>(
        &'a self,
        keys: &'a BTreeMap<usize, RecordKey>,
        names_in_links: fn(&Links) -> &BTreeSet<Name>,
    ) -> BTreeMap<(&'a Region, &'a str), Vec<usize>> {
        let mut stacks_by_name: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (index, key) in keys {
            for name in self.links.get(index).into_iter().flat_map(names_in_links) {
                stacks_by_name.entry((&key.region, name.as_ref())).or_default().push(*index);
            }
        }
        stacks_by_name
    }

    /// Returns the imports of the selected stacks that no other selected stack exports.
    fn unresolved_imports(&self) -> Vec<UnresolvedImport<'_>> {
        let keys = self.selected_keys();
        let exporters = self.index_by_name(&keys, |links| &links.exports);
        let mut unresolved = Vec::new();
        for (index, key) in &keys {
            let Some(links) = self.links.get(index) else { continue };
            for import in &links.imports {
                let producers = exporters.get(&(&key.region, import.as_str()));
                let has_other_producer = producers.into_iter().flatten().any(|producer| producer != index);
                if !has_other_producer {
                    unresolved.push(UnresolvedImport {
                        consumer: *index,
                        region: key.region.clone(),
                        export: import.as_str(),
                    });
                }
            }
        }
        unresolved
    }

    /// Does the same as `key`, but also returns `None` if the stack belongs to another account.
    pub(crate) fn key_in_own_account(&self, index: usize) -> Option<RecordKey> {
        let is_own = foreign_account(&self.assembly, &self.request, index).is_none();
        if is_own { self.key(index) } else { None }
    }

    /// The folder of the manifest that has the stack, which identifies its stage.
    fn folder(&self, index: usize) -> Option<&str> {
        self.assembly.stacks.get(index).map(|stack| stack.folder.as_str())
    }

    /// The name of the stack in messages.
    fn label(&self, index: usize) -> String {
        self.assembly.stacks.get(index).map(AssemblyStack::label).unwrap_or_default()
    }

    /// Adds the stacks on which the selected ones depend according to the manifests, as the CDK CLI does.
    fn include_manifest_dependencies(&mut self) {
        if self.request.exclusively {
            return;
        }
        let mut to_visit: Vec<usize> = self.selected().collect();
        while let Some(consumer) = to_visit.pop() {
            let Some(consumer_stack) = self.assembly.stacks.get(consumer) else { continue };
            for &producer in &consumer_stack.dependencies {
                let Some(stack) = self.assembly.stacks.get(producer) else { continue };
                if self.selected.contains(&producer) {
                    continue;
                }
                let label = stack.label();
                let consumer_label = consumer_stack.label();
                if let Some(account) = foreign_account(&self.assembly, &self.request, producer) {
                    let notice = format!(
                        "stack {label}, which {consumer_label} depends on, is left out: it belongs to account \
                         {account}, and has to be deployed there"
                    );
                    add_notice(&mut self.notices, notice);
                    continue;
                }
                add_notice(
                    &mut self.notices,
                    format!("stack {label} is included: {consumer_label} depends on it"),
                );
                self.selected.insert(producer);
                to_visit.push(producer);
            }
        }
    }

    /// Checks the names and regions of the selected stacks, and that no two of them have the same record.
    fn check_record_keys(&self) -> Result<()> {
        let mut records: BTreeMap<RecordKey, Vec<&AssemblyStack>> = BTreeMap::new();
        for stack in self.selected.iter().filter_map(|index| self.assembly.stacks.get(*index)) {
            records.entry(record_key(stack, &self.request)?).or_default().push(stack);
        }
        check_unique(&records)
    }
}

/// Returns the construct path of a stack's stage, if the patterns name no stack in that stage. The CDK CLI would not
/// deploy the stack then, so the plan points the stage out. Returns `None` for a stack outside of stages.
///
/// For example, the result for `Prod/Api` is `Prod` with no pattern or with `*`, which does not count as naming a
/// stack. It is `None` with the pattern `Prod/Web`.
pub(crate) fn unnamed_stage(
    assembly: &Assembly,
    patterns: &[String],
    stack: &AssemblyStack,
) -> Option<String> {
    if stack.folder.is_empty() {
        return None;
    }
    let (stage, _) = stack.artifact.display_name.rsplit_once('/')?;

    for pattern in patterns.iter().filter(|pattern| *pattern != "*") {
        for index in find_stacks(assembly, pattern) {
            if assembly.stacks.get(index).is_some_and(|named| named.folder == stack.folder) {
                return None;
            }
        }
    }
    Some(stage.to_owned())
}

/// Finds the stacks that a name or glob names. The first of these comparisons that matches any stack decides:
///
/// - the stack name, such as `Prod-Api`;
/// - the display name, such as `Prod/Api`, with or without a leading `/`;
/// - the artifact id;
/// - the pattern as a glob. A glob with `/` is compared only with display names. Any other glob is compared with all
///   three names, so that `*` also matches the stacks in stages.
pub fn find_stacks(assembly: &Assembly, pattern: &str) -> Vec<usize> {
    let by_name = stacks_where(assembly, |stack| stack.name == pattern);
    if !by_name.is_empty() {
        return by_name;
    }

    let display_name = pattern.strip_prefix('/').unwrap_or(pattern);
    let by_display_name = stacks_where(assembly, |stack| stack.display_name == display_name);
    if !by_display_name.is_empty() {
        return by_display_name;
    }

    let by_id = stacks_where(assembly, |stack| stack.id == pattern);
    if !by_id.is_empty() {
        return by_id;
    }

    let is_glob = pattern.contains(['*', '?']);
    if is_glob { stacks_where(assembly, |stack| glob_matches_stack(pattern, stack)) } else { Vec::new() }
}

fn stacks_where(assembly: &Assembly, is_match: impl Fn(&StackArtifact) -> bool) -> Vec<usize> {
    let indexed_stacks = assembly.stacks.iter().enumerate();
    indexed_stacks.filter(|(_, stack)| is_match(&stack.artifact)).map(|(index, _)| index).collect()
}

fn glob_matches_stack(glob: &str, stack: &StackArtifact) -> bool {
    let is_construct_path = glob.contains('/');
    if is_construct_path {
        glob_matches(glob, &stack.display_name)
    } else {
        stack.names().iter().any(|name| glob_matches(glob, name))
    }
}

/// Returns the name for which [`find_stacks`] finds only this stack. That is its construct path, with a leading `/` if the path is also
/// the stack name of another stack.
pub fn unambiguous_name(assembly: &Assembly, stack: &AssemblyStack) -> String {
    let path = &stack.artifact.display_name;
    let is_namesake =
        |other: &AssemblyStack| other.artifact.name == *path && other.artifact.display_name != *path;
    if assembly.stacks.iter().any(is_namesake) { format!("/{path}") } else { path.clone() }
}

/// Creates the error for a name that no stack of the assembly has. Its hint contains the most similar name
/// and lists the stacks.
pub fn stack_not_found_error(assembly: &Assembly, pattern: &str) -> Error {
    let labels: Vec<String> = assembly.stacks.iter().map(AssemblyStack::label).collect();
    let all_names = assembly.stacks.iter().flat_map(|stack| stack.artifact.names());
    let suggestable_names = all_names.filter(|name| !last_parts_are_unlike(pattern, name));
    let label_list = join_labels(&labels);
    let hint = match nearest(pattern, suggestable_names) {
        Some(similar) => format!("did you mean `{similar}`? The assembly has {label_list}"),
        None => format!("the assembly has {label_list}"),
    };
    let names: Vec<&str> =
        assembly.stacks.iter().take(MAX_LISTED).map(|stack| stack.artifact.name.as_str()).collect();
    Error::new(Code::StackNotFound, format!("no stack of the assembly matches `{pattern}`"))
        .hint(hint)
        .detail("stack", pattern)
        .detail("stacks", names)
}

/// Whether two names both have a `/` or `-`, and their last parts are unlike each other. For example, `Production/Api`
/// and `Production/Web` share most of their letters, but one is not a misspelling of the other.
fn last_parts_are_unlike(given: &str, name: &str) -> bool {
    match (given.rsplit_once(['/', '-']), name.rsplit_once(['/', '-'])) {
        (Some((_, given)), Some((_, name))) => nearest(given, [name]).is_none(),
        _ => false,
    }
}

fn join_labels(labels: &[String]) -> String {
    let shown = labels.get(..MAX_LISTED).unwrap_or(labels).join(", ");
    match labels.len().checked_sub(MAX_LISTED) {
        Some(more) if more > 0 => format!("{shown} and {more} more"),
        _ => shown,
    }
}

/// Selects all stacks of the assembly that belong to the run's account.
fn every_stack(assembly: &Assembly, request: &Request, notices: &mut Vec<String>) -> Result<BTreeSet<usize>> {
    if assembly.stacks.is_empty() {
        return Err(Error::new(Code::StackNotFound, "the assembly has no stacks")
            .hint("add a stack to the app, and synthesize it again"));
    }
    let all: Vec<usize> = (0..assembly.stacks.len()).collect();
    keep_own_account(assembly, request, &all, notices)
        .ok_or_else(|| wrong_account_error(assembly, request, &all, "every stack of the assembly"))
}

/// Selects the stacks that the input names.
fn requested_stacks(
    assembly: &Assembly,
    request: &Request,
    notices: &mut Vec<String>,
) -> Result<BTreeSet<usize>> {
    let mut selected = BTreeSet::new();
    let mut errors = Vec::new();
    for pattern in &request.stacks {
        let matching_stacks = find_stacks(assembly, pattern);
        if matching_stacks.is_empty() {
            errors.push(
                nested_stack_requested(pattern).unwrap_or_else(|| stack_not_found_error(assembly, pattern)),
            );
        } else if let Some(in_account) = keep_own_account(assembly, request, &matching_stacks, notices) {
            selected.extend(in_account);
        } else {
            errors.push(wrong_account_error(
                assembly,
                request,
                &matching_stacks,
                &format!("stack `{pattern}`"),
            ));
        }
    }
    Error::all(errors)?;
    Ok(selected)
}

/// Creates the error for the name of a nested stack, such as `Network~Vpc`, which cannot be deployed by itself
/// (requirement E8). Returns `None` for any other name.
fn nested_stack_requested(pattern: &str) -> Option<Error> {
    let (parent, _) = StackPath::split_stack_name(pattern);
    if parent == pattern {
        return None;
    }

    Some(
        Error::new(Code::InvalidInput, format!("`{pattern}` is a nested stack of `{parent}`"))
            .hint(format!("deploy `{parent}`, which deploys its nested stacks too")),
    )
}

/// Returns the stacks of `stack_indices` that belong to the run's account, and adds a notice for each of the others.
/// Returns `None` if none belongs to it.
fn keep_own_account(
    assembly: &Assembly,
    request: &Request,
    stack_indices: &[usize],
    notices: &mut Vec<String>,
) -> Option<BTreeSet<usize>> {
    let (in_account, in_other_accounts): (Vec<usize>, Vec<usize>) =
        stack_indices.iter().partition(|index| foreign_account(assembly, request, **index).is_none());
    if in_account.is_empty() {
        return None;
    }
    for index in in_other_accounts {
        if let (Some(stack), Some(account)) =
            (assembly.stacks.get(index), foreign_account(assembly, request, index))
        {
            add_notice(
                notices,
                format!(
                    "stack {} is left out: it belongs to account {account}, and has to be deployed there",
                    stack.label()
                ),
            );
        }
    }
    Some(in_account.into_iter().collect())
}

/// The account of a stack, if it is not the run's.
fn foreign_account<'a>(assembly: &'a Assembly, request: &Request, index: usize) -> Option<&'a str> {
    let account = assembly.stacks.get(index)?.artifact.environment.account.as_deref()?;
    (account != request.account.as_str()).then_some(account)
}

/// Creates the error for stacks that all belong to other accounts. `subject` is what the message calls them.
fn wrong_account_error(
    assembly: &Assembly,
    request: &Request,
    stack_indices: &[usize],
    subject: &str,
) -> Error {
    let accounts: BTreeSet<&str> =
        stack_indices.iter().filter_map(|index| foreign_account(assembly, request, *index)).collect();
    let account_list = accounts.iter().copied().collect::<Vec<_>>().join(", ");
    Error::new(
        Code::WrongAccount,
        format!("{subject} belongs to account {account_list}; this cdkd deploys to {}", request.account),
    )
    .hint(format!(
        "deploy with the cdkd that is installed in the stack's account, as {} does; or set the stack's \
         `env.account` to this account",
        NextCommand::deploy()
    ))
    .detail("accounts", accounts.into_iter().collect::<Vec<_>>())
}

fn add_notice(notices: &mut Vec<String>, notice: String) {
    if !notices.contains(&notice) {
        notices.push(notice);
    }
}

/// The key of the record under which a stack is deployed.
fn record_key(stack: &AssemblyStack, request: &Request) -> Result<RecordKey> {
    let as_assembly_error = |error: Error| {
        Error::new(Code::InvalidAssembly, format!("stack {}: {}", stack.label(), error.message()))
            .hint("correct the stack's name or `env.region` in the app")
    };
    // The records of nested stacks have a `~` in their names.
    let name = stack.artifact.name.parse::<StackName>().map_err(as_assembly_error)?;
    if name.parent().is_some() {
        return Err(Error::new(
            Code::InvalidAssembly,
            format!("stack {}: the name of a stack cannot contain `~`", stack.label()),
        )
        .hint("correct the stack's name in the app"));
    }
    let region = match &stack.artifact.environment.region {
        Some(region) => region.parse().map_err(as_assembly_error)?,
        None => request.region.clone(),
    };
    Ok(RecordKey::new(name, region))
}

/// Refuses two stacks that would have the same record.
fn check_unique(records: &BTreeMap<RecordKey, Vec<&AssemblyStack>>) -> Result<()> {
    let Some((key, stacks)) = records.iter().find(|(_, stacks)| stacks.len() > 1) else {
        return Ok(());
    };
    let paths: Vec<&str> = stacks.iter().map(|stack| stack.artifact.display_name.as_str()).collect();
    let listed = paths.iter().map(|path| format!("`{path}`")).collect::<Vec<_>>().join(", ");
    Err(Error::new(
        Code::AmbiguousStack,
        format!("the assembly has several stacks `{}` in {}: {listed}", key.stack, key.region),
    )
    .hint("select one of them by the path shown here")
    .detail("stack", key.stack.as_str())
    .detail("region", key.region.as_str())
    .detail("candidates", paths))
}

#[cfg(test)]
mod tests;
