//! This module selects the stacks that a run deploys, and sorts them by their dependencies (requirements T14, E13).
//!
//! The reader of the assembly drives a `StackSelector`:
//!
//! 1. `start` selects the requested stacks, and those on which the manifests make them depend.
//! 2. The reader parses the templates of the selected stacks and of the `possible_exporters`. It passes the *links* of
//!    each, such as its imports and exports, to `set_links`.
//! 3. `find_expected_exports` notes the exports that the selected stacks import by name from the others.
//! 4. `finish` sorts the stacks.
//!
//! Stacks are identified by their indices in [`Assembly::stacks`].
//!
//! The parts are:
//!
//! - `names` finds stacks by a name or a glob.
//! - `requested` selects the stacks that the input asks for.
//! - `exporters` finds the unselected stacks whose exports are imported by name.
//! - `dependencies` finds what has to be deployed before a stack.

mod dependencies;
mod exporters;
mod names;
mod requested;

use std::collections::{BTreeMap, BTreeSet};

use self::requested::{requested_stacks, stacks_outside_of_stages};
use super::order::sort_into_levels;
use crate::assembly::input::StackValues;
use crate::assembly::manifests::tree::{Assembly, AssemblyStack};
use crate::error::{Code, Error, Result};
use crate::name::{Account, ExportName, RecordKey, Region, StackName};
use crate::template::Links;

pub use exporters::{STACKS_TO_NAME, missing_exports_error};
pub use names::{TOP_LEVEL, find_stacks, stack_not_found_error, unambiguous_name};

/// What the input of a run says about the selection of stacks.
#[derive(Clone, Debug)]
pub struct Request {
    /// The requested stacks: names, display names, artifact ids or globs (see [`glob_matches`](super::glob::glob_matches)). An empty
    /// list means the stacks outside of stages.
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
}

impl Request {
    /// Returns `stacks`, or the pattern that an empty list stands for.
    pub fn patterns(&self) -> Vec<&str> {
        if self.stacks.is_empty() {
            vec![TOP_LEVEL]
        } else {
            self.stacks.iter().map(String::as_str).collect()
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

/// Selects the stacks of a run. As the CDK CLI, it follows only the dependencies that the manifests declare.
#[derive(Clone, Debug)]
pub(crate) struct StackSelector {
    pub assembly: Assembly,
    request: Request,
    /// The stacks that the input names, as indices in [`Assembly::stacks`].
    requested: BTreeSet<usize>,
    /// The requested stacks, and the stacks on which these depend.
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
    /// with `AmbiguousStack` if two selected stacks have the same name and region.
    pub fn start(assembly: Assembly, request: Request) -> Result<Self> {
        let mut notices = Vec::new();
        let requested = if request.stacks.is_empty() {
            stacks_outside_of_stages(&assembly, &request, &mut notices)?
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
                exports: self.links.get(&index).map_or_default(|links| links.exports.clone()),
            });
        }
        Ok(to_deploy)
    }

    /// Returns the record key of each selected stack, by its index.
    fn selected_keys(&self) -> BTreeMap<usize, RecordKey> {
        self.selected.iter().filter_map(|index| Some((*index, self.key(*index)?))).collect()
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

    /// Does the same as `key`, but also returns `None` if the stack belongs to another account.
    pub(crate) fn key_in_own_account(&self, index: usize) -> Option<RecordKey> {
        let is_own = foreign_account(&self.assembly, &self.request, index).is_none();
        if is_own { self.key(index) } else { None }
    }

    /// The name of the stack in messages.
    fn label(&self, index: usize) -> String {
        self.assembly.stacks.get(index).map_or_default(AssemblyStack::label)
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

/// The account of a stack, if it is not the run's.
fn foreign_account<'a>(assembly: &'a Assembly, request: &Request, index: usize) -> Option<&'a str> {
    let account = assembly.stacks.get(index)?.artifact.environment.account.as_deref()?;
    (account != request.account.as_str()).then_some(account)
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
