//! Decides which stacks a deploy has.
//!
//! Names and patterns are matched in [`crate::assembly`]. Start with [`select_stacks`].
//!
//! The first stacks come from the *source* of the run: an uploaded app, the stored revisions (templates and settings of
//! earlier deploys), or CloudFormation. More stacks can join them:
//!
//! | a stack joins because | see |
//! |---|---|
//! | the app no longer has it, and its resources move to other stacks | `former.rs` |
//! | it did not exist at the point to which a rollback leads | `leaving.rs` |
//! | the app no longer has it, and the input asks to prune | `pruned.rs` |
//! | its template has become empty | `leaving.rs` |
//! | it uses values of the run, and the input asks to redeploy such *followers* | `followers.rs` |
//!
//! This module cannot read the state bucket itself. So `read-assembly` first asks [`SourceStacks`] what is needed
//! (`needs_references`, `possibly_leaving`, then `possible_followers`), reads that into [`DeployedStacks`], and then
//! calls [`select_stacks`].

mod configs;
mod deployed;
mod followers;
mod former;
mod leaving;
mod members;
mod pruned;
pub(crate) mod pruning;
mod secret_outputs;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

pub use self::configs::StackSettings;
pub use self::deployed::{DeployedRevision, DeployedStacks};
pub use self::followers::FollowerSearch;
pub use self::members::{Member, Members};
use crate::assembly::input::{AssemblySource, DeployInput};
use crate::assembly::{SelectedStack, Selection};
use crate::error::Result;
use crate::input::options::OnExportChange;
use crate::name::{Account, RecordKey};
use crate::references::edges::Extract;
use crate::run::rollback::RollbackStacks;
use crate::state::Record;

/// The record of each stack of an uploaded app, in the order of the selection. A stack that was never deployed has none.
pub type Records = Vec<(RecordKey, Option<Record>)>;

/// For each new stack that gets the resources of a stack which has left the app, the parameter values of that old
/// stack.
pub type InheritedParameters = BTreeMap<RecordKey, Map<String, Value>>;

/// The stacks that come from the source of a run.
pub struct SourceStacks<'s> {
    pub input: &'s DeployInput,
    pub account: &'s Account,
    pub selection: Selection,
    /// The settings of the stacks that come from their revisions. A stack of an uploaded app has no entry.
    pub members: Members,
    pub records: Records,
    /// The deployed stacks whose templates have no resources any more. They are not in `selection`.
    pub emptied: Vec<SelectedStack>,
    /// This is set only for a rollback. It names, among other things, the newer stacks that the rollback destroys.
    pub rollback: Option<RollbackStacks>,
}

/// All stacks of a run.
pub struct RunStacks {
    pub selection: Selection,
    /// The settings of the stacks that do not come from an uploaded app. In contrast, `selection` has all stacks.
    pub members: Members,
    pub records: Records,
    pub inherited: InheritedParameters,
}

/// Returns the stacks of a run in their order: those of its source, and those that join them.
///
/// # Errors
/// Returns `InvalidTemplate` for a deployed stack that has become empty and can neither be pruned nor move, the errors of the mapping
/// of moves, and the error with which the revision of a follower could not be read.
pub fn select_stacks(source: SourceStacks<'_>, deployed: &DeployedStacks<'_>) -> Result<RunStacks> {
    let app_to_search = source.app_to_search();
    let consumers_follow = source.consumers_follow();
    let SourceStacks { input, account, selection, members, records, emptied, rollback } = source;
    let mut stacks = RunStacks { selection, members, records, inherited: InheritedParameters::new() };

    // The sources of moves are added first, because they must not be pruned.
    stacks.add_former(input, account, deployed)?;

    if let Some(rollback) = rollback {
        stacks.apply_rollback(account, rollback)?;
    }
    if let Some(app) = app_to_search {
        stacks.add_pruned(app, input, account, deployed)?;
    }
    stacks.add_emptied(&emptied, input, account, deployed)?;

    // Followers are added last, because the consumers of leaving stacks follow too.
    if consumers_follow {
        stacks.add_followers(account, deployed)?;
    }

    Ok(stacks)
}

impl<'s> SourceStacks<'s> {
    /// Whether the selection needs [`DeployedStacks::references`].
    pub fn needs_references(&self) -> bool {
        self.app_to_search().is_some() || self.consumers_follow()
    }

    /// Returns the stacks whose records the selection needs as [`DeployedStacks::records`], because they may leave in this run.
    pub fn possibly_leaving(&self, references: &[Extract<'_>]) -> Result<BTreeSet<RecordKey>> {
        let mut keys: BTreeSet<RecordKey> = self.emptied.iter().map(SelectedStack::key).collect();

        for region in former::regions(&self.records) {
            let moves = former::MovesOfRegion::new(region, &self.records, self.input, self.account)?;
            keys.extend(moves.sources(&self.selection).into_keys());
        }
        if let Some(app) = self.app_to_search() {
            keys.extend(pruned::candidates(app, &self.selection, references));
        }

        Ok(keys)
    }

    /// Returns the search for the stacks whose revisions the selection needs as [`DeployedStacks::revisions`], if it needs any.
    pub fn possible_followers(&self, deployed: &DeployedStacks<'_>) -> Option<FollowerSearch> {
        if !self.consumers_follow() {
            return None;
        }

        let mut search = FollowerSearch::new(&self.selection, &deployed.references);
        // The stacks that may leave are not in the selection yet, but their consumers may follow too.
        let destroyed_by_rollback = self.rollback.iter().flat_map(|rollback| &rollback.stacks_to_destroy);
        for key in deployed.records.keys().chain(destroyed_by_rollback.map(|(key, _)| key)) {
            search.include_consumers_of(key.clone());
        }
        Some(search)
    }

    /// Returns the name of the app, if the run has to search for the stacks that have left it. Only `--prune` destroys
    /// them.
    fn app_to_search(&self) -> Option<&'s str> {
        let input = self.input;
        let deploys_app = matches!(input.source, AssemblySource::Upload(_)) && !input.options.publish_only;
        // A dry run lists such stacks, and `--moves auto` may recognize them under new names.
        let is_of_interest = input.prune || input.options.dry_run || input.moves.auto;

        if deploys_app && is_of_interest { input.app_name.as_deref() } else { None }
    }

    /// Whether the deployed stacks that use values of the run are redeployed with it (`onExportChange: follow`).
    fn consumers_follow(&self) -> bool {
        let options = &self.input.options;
        options.on_export_change == OnExportChange::Follow
            && !options.publish_only
            && self.input.source != AssemblySource::CloudFormation
    }
}
