//! Checks the entries of mapping files (`--moves`) that have not led to a move.
//!
//! An entry that looks like a mistake refuses the deploy, because the deploy would delete the resource that it was
//! meant to move. A harmless entry, such as a move that is already done, is skipped, with a note only if that may
//! matter. So a file can stay in a pipeline without causing a warning in every run.
//!
//! An entry such as `"Old.Table": "New.Orders"` has a *source* (`from`) and a *destination* (`to`). A location without
//! a logical id, whose address is empty, means a whole stack. An entry is *foreign* if the file lists it for another
//! account or region. `reason_to_skip` judges each of the others, by whether its two ends are deployed and in the app.
//!
//! A *snapshot* is a resource that captures other resources, as a Lambda version does.
//!
//! Start with [`Mover::check_unmade_entries`]. The parts are:
//!
//! - `entry` has `reason_to_skip`.
//! - `meant_source` guesses the source of a misspelled entry.

mod entry;
mod meant_source;

use std::collections::BTreeMap;

use indexmap::IndexSet;

use super::mapping::{Entry, Mapping, malformed};
use super::{Mover, MovingStack, refused};
use crate::error::{Error, Result};
use crate::name::{Account, RecordKey, Region};
use crate::resource_types::snapshot;
use crate::stack_plan::{Operation, Plan};
use crate::state::ResourceLocation;
use crate::text::abridged;

/// How many entries a note names.
const MAX_LISTED: usize = 5;

/// Why an entry needs no move. [`SkipReason::explanation`] explains each variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SkipReason {
    Done,
    NotDeployed,
    OutdatedSnapshot,
    OtherStacks,
}

impl SkipReason {
    const fn explanation(self) -> &'static str {
        match self {
            Self::Done => "these moves in the mapping file are done already, and are skipped",
            Self::NotDeployed => {
                "these moves in the mapping file are skipped, because the old resource is not deployed. \
                 If you expected them to happen, check their old stack names and logical ids"
            }
            Self::OutdatedSnapshot => {
                "these moves in the mapping file are skipped, because a Lambda version or API \
                 deployment is created again instead. No action is needed for them"
            }
            Self::OtherStacks => {
                "these moves in the mapping file are skipped, because their stacks are not part of this \
                 deploy. To make these moves now, add their stacks to the deploy"
            }
        }
    }
}

/// What has become of the entries that the run does not make.
#[derive(Clone, Debug, Default)]
pub struct UnmadeEntries {
    /// The notes for the user, by the stack with which they are shown.
    pub notes: BTreeMap<RecordKey, Vec<String>>,
    /// The entries that are treated as done, although a resource is also deployed at the old location. For example,
    /// `Table` has moved to `Orders`, and a later deploy has created a new `Table`.
    deployed_at_both_ends: Vec<(Region, Entry)>,
}

impl UnmadeEntries {
    /// Refuses a plan that replaces a resource at either end of an entry in `deployed_at_both_ends`. For example, the
    /// user has swapped the ids of two tables, so the entry only looks done. The entry was probably meant to prevent
    /// the replacement.
    pub fn check(&self, plan: &Plan) -> Vec<Error> {
        let mut errors = Vec::new();
        for (region, entry) in &self.deployed_at_both_ends {
            if *region == plan.key.region && (replaces(plan, &entry.from) || replaces(plan, &entry.to)) {
                errors.push(both_in_use(entry));
            }
        }
        errors
    }
}

/// The entries of the mapping files, grouped by what the run does with them.
#[derive(Default)]
struct ClassifiedEntries<'m> {
    /// The entries that name a stack of the run.
    for_run: Vec<&'m Entry>,
    /// The texts of the skipped entries, by the stack with which they are shown and by the reason.
    skipped: BTreeMap<(&'m RecordKey, SkipReason), Vec<String>>,
    /// See [`UnmadeEntries::deployed_at_both_ends`].
    deployed_at_both_ends: Vec<(Region, Entry)>,
    /// The errors about the entries that look like mistakes.
    errors: Vec<Error>,
}

/// Whether a plan replaces the resource at a location of its region.
fn replaces(plan: &Plan, location: &ResourceLocation) -> bool {
    let mut steps = plan.applies.iter().filter(|step| step.id == location.address());
    location.stack == plan.key.stack && steps.any(|step| step.operation == Operation::Replace)
}

fn both_in_use(Entry { from, to }: &Entry) -> Error {
    refused(from, to, "both resources are deployed, and the app still has both").hint(
        "if the move is already done, remove it from the mapping file; to swap two resources, first \
         move one to a temporary logical id in a deploy of its own",
    )
}

impl Mover {
    /// Checks the remaining entries, once all moves are made.
    ///
    /// # Errors
    /// Returns `CannotMove` for each entry that looks like a mistake, and for an entry that is listed for another
    /// account or region but would move a resource here.
    pub fn check_unmade_entries(&self, account: &Account) -> Result<UnmadeEntries> {
        let Some(first_stack) = self.stacks.first() else { return Ok(UnmadeEntries::default()) };

        let mut classified = ClassifiedEntries::default();
        for (mapping, region) in &self.mappings {
            for listed_entry in &mapping.own {
                self.classify_entry(&mut classified, mapping, region, listed_entry);
            }
            classified.errors.extend(self.refusals_of_foreign_entries(mapping, account, region));
        }
        let ClassifiedEntries { for_run, mut skipped, deployed_at_both_ends, errors } = classified;
        Error::all(errors)?;

        // These entries belong to no stack of the run, so their note is shown with the first stack.
        for entry in self.entries_for_other_stacks(&for_run) {
            skipped.entry((&first_stack.key, SkipReason::OtherStacks)).or_default().push(entry);
        }

        // Write one note for each stack and reason.
        let mut unmade = UnmadeEntries { notes: BTreeMap::new(), deployed_at_both_ends };
        for ((key, reason), entries) in skipped {
            if self.is_worth_a_note(reason, &unmade) {
                let note = format!("{}: {}", reason.explanation(), abridged(&entries, MAX_LISTED, ", "));
                unmade.notes.entry(key.clone()).or_default().push(note);
            }
        }

        if let Some(note) = self.note_if_all_entries_are_foreign(account) {
            unmade.notes.entry(first_stack.key.clone()).or_default().push(note);
        }
        Ok(unmade)
    }

    /// Finds out whether an entry is made, skipped or mistaken, and adds it to `classified`.
    fn classify_entry<'m>(
        &'m self,
        classified: &mut ClassifiedEntries<'m>,
        mapping: &Mapping,
        region: &Region,
        listed_entry: &'m Entry,
    ) {
        // If the file has a chain of moves, only the final destination counts.
        let entry =
            Entry { from: listed_entry.from.clone(), to: self.destination(mapping, region, listed_entry) };
        let Some(stack) = self.stack_in_run(region, &entry.to).or(self.stack_in_run(region, &entry.from))
        else {
            // The entry names no stack of the run. Unless it is malformed, `entries_for_other_stacks` picks it up.
            if self.lacks_stack_name(&entry) {
                classified.errors.push(malformed(entry.from.stack.as_str()));
            }
            return;
        };

        classified.for_run.push(listed_entry);
        match self.reason_to_skip(mapping, region, &entry) {
            Ok(Some(reason)) => {
                classified.skipped.entry((&stack.key, reason)).or_default().push(listed_entry.to_string());
                let is_source_still_deployed =
                    entry.from != entry.to && self.is_deployed(region, &entry.from);
                if reason == SkipReason::Done && is_source_still_deployed {
                    classified.deployed_at_both_ends.push((region.clone(), entry));
                }
            }
            // The run makes the move, or moves the resources of a nested stack one by one.
            Ok(None) => {}
            Err(error) => classified.errors.push(error),
        }
    }

    /// Whether the user has forgotten the stack names, as in `"Table": "Orders"`. Without dots, the entry seems to
    /// rename a stack, but `Table` is the logical id of a deployed resource.
    fn lacks_stack_name(&self, entry: &Entry) -> bool {
        let name = entry.from.stack.as_str();
        entry.renames_stack() && self.stacks.iter().any(|stack| stack.record.view(name).is_some())
    }

    /// Returns an error for each entry for another account or region that would have moved a resource here.
    fn refusals_of_foreign_entries(
        &self,
        mapping: &Mapping,
        account: &Account,
        region: &Region,
    ) -> Vec<Error> {
        let mut errors = Vec::new();
        for (entry, environment) in &mapping.foreign {
            if self.would_move(region, entry) {
                let why = format!(
                    "the mapping file lists this move for {environment}, but this deploy goes to {account}/{region}"
                );
                let hint = "correct `account` and `region` in the mapping file, or deploy without the file";
                errors.push(refused(&entry.from, &entry.to, &why).hint(hint));
            }
        }
        errors
    }

    /// Returns the texts of the entries for this account and region that are not among `entries_for_run`.
    fn entries_for_other_stacks(&self, entries_for_run: &[&Entry]) -> IndexSet<String> {
        let entries = self.mappings.iter().flat_map(|(mapping, _)| &mapping.own);
        entries.filter(|entry| !entries_for_run.contains(entry)).map(ToString::to_string).collect()
    }

    /// Whether the entries that are skipped for a reason may explain something in this deploy.
    fn is_worth_a_note(&self, reason: SkipReason, unmade: &UnmadeEntries) -> bool {
        match reason {
            // A move that is done matters only if it may just look done, because both of its ends are deployed.
            SkipReason::Done => !unmade.deployed_at_both_ends.is_empty(),
            SkipReason::NotDeployed => self.removes_unmoved_resources() || !self.moves.is_empty(),
            SkipReason::OutdatedSnapshot => true,
            SkipReason::OtherStacks => self.removes_unmoved_resources(),
        }
    }

    /// Returns a note if the mapping files have entries only for other accounts and regions.
    fn note_if_all_entries_are_foreign(&self, account: &Account) -> Option<String> {
        let are_all_foreign =
            self.mappings.iter().all(|(mapping, _)| mapping.own.is_empty() && !mapping.foreign.is_empty());
        if self.mappings.is_empty() || !are_all_foreign {
            return None;
        }

        let regions: Vec<&str> = self.mappings.iter().map(|(_, region)| region.as_str()).collect();
        Some(format!(
            "the mapping file has no move for account {account} in {}, so nothing in it applies to \
             this deploy. If you expected moves, correct `account` and `region` in the file",
            regions.join(" or ")
        ))
    }

    /// Whether the deploy removes a resource other than a snapshot, and does not move it. A skipped entry may have been
    /// meant to move that resource.
    fn removes_unmoved_resources(&self) -> bool {
        self.stacks
            .iter()
            .flat_map(MovingStack::removed_resources)
            .any(|(_, state)| snapshot(state.type_name()).is_none())
    }
}
