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

use std::collections::BTreeMap;

use indexmap::IndexSet;

use super::mapping::{Entry, Mapping, malformed};
use super::requested::not_in_run;
use super::{Mover, MovingStack, refused};
use crate::address::ResourceAddress;
use crate::error::{Error, Result, nearest};
use crate::name::{Account, RecordKey, Region, ResourceType};
use crate::references::abridged;
use crate::resource_types::snapshot;
use crate::stack_plan::{Operation, Plan};
use crate::state::ResourceLocation;

/// How many entries a note names.
const MAX_LISTED: usize = 5;

/// Whether the app has a location, as far as this run can tell.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InApp {
    Yes,
    No,
    /// The stack of the location is outside of the run.
    Unknown,
}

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

    /// Whether a resource is recorded at a location. For the location of a whole stack, any resource will do.
    fn is_deployed(&self, region: &Region, location: &ResourceLocation) -> bool {
        self.record_of(&location.stack, region).is_some_and(|record| match location.address().as_str() {
            "" => !record.is_empty(),
            id => record.view(id).is_some(),
        })
    }

    fn in_app(&self, region: &Region, location: &ResourceLocation) -> InApp {
        let Some(stack) = self.stack_in_run(region, location) else { return InApp::Unknown };
        let is_in_app = match location.address().as_str() {
            "" => !stack.reason.leaves(),
            id => stack.template_types.contains_key(id),
        };
        if is_in_app { InApp::Yes } else { InApp::No }
    }

    /// Whether an entry would have moved a resource to a location at which the run now creates one. A snapshot does not
    /// count.
    fn would_move(&self, region: &Region, Entry { from, to }: &Entry) -> bool {
        let Some(target) = self.stack_in_run(region, to) else { return false };
        if target.template_types.get(to.address()).is_some_and(|type_name| snapshot(type_name).is_some()) {
            return false;
        }

        let may_lose_source = self.is_deployed(region, from) && self.in_app(region, from) != InApp::Yes;
        let creates_destination = !self.is_deployed(region, to) && self.in_app(region, to) == InApp::Yes;
        may_lose_source && creates_destination
    }

    /// Whether the run makes the move of an entry, or renames its stack.
    fn is_made(&self, region: &Region, entry: &Entry) -> bool {
        let Entry { from, to } = entry;
        if self.moves.iter().any(|moved| moved.region == *region && moved.to == *to && moved.from == *from) {
            return true;
        }
        entry.renames_stack()
            && self.stack_in_run(region, from).is_some_and(|stack| stack.renamed_to.is_some())
    }

    /// Returns why an entry needs no move, or `None` if there is nothing to report: the run makes the move, or the
    /// entry names a nested stack whose resources move one by one. Fails if the entry looks like a mistake.
    fn reason_to_skip(
        &self,
        mapping: &Mapping,
        region: &Region,
        entry: &Entry,
    ) -> Result<Option<SkipReason>> {
        let Entry { from, to } = entry;
        if self.is_made(region, entry) {
            return Ok(None);
        }
        // A chain of moves may end where it began, as with A to B and then B to A.
        if from == to {
            return Ok(Some(SkipReason::Done));
        }

        let is_source_deployed = self.is_deployed(region, from);
        let source_in_app = self.in_app(region, from);
        if entry.renames_stack() && (is_source_deployed || source_in_app == InApp::Yes) {
            return Err(refused(from, to, "the app still has the old stack")
                .hint("in the mapping file, write the old stack name first, and the new one second"));
        }

        // The resource is still on record, although it has left the template. `move_listed` has already moved or
        // refused all such resources, except snapshots and nested stacks. The resources of a nested stack move one by
        // one, which needs no note.
        if is_source_deployed && source_in_app == InApp::No {
            let state = self.stack_in_run(region, from).and_then(|stack| stack.record.view(from.address()));
            let is_snapshot = state.is_some_and(|state| snapshot(state.type_name()).is_some());
            return Ok(is_snapshot.then_some(SkipReason::OutdatedSnapshot));
        }

        if source_in_app == InApp::Yes {
            self.check_source_still_in_app(mapping, region, entry)?;
        }
        if self.is_deployed(region, to) {
            return Ok(Some(SkipReason::Done));
        }
        // The destination is not deployed, so the move has yet to be made. The checks above have dealt with each
        // deployed source in a stack of the run. So a source that is deployed here is in a stack outside of the run.
        if is_source_deployed {
            return Err(not_in_run(from, to, from, region));
        }

        match self.probably_meant_source(region, entry) {
            Some(near) => Err(refused(from, to, "no resource is deployed with the old logical id")
                .hint(format!("did you mean `{near}`?"))),
            None => Ok(Some(SkipReason::NotDeployed)),
        }
    }

    /// Checks an entry whose old id the templates still have. That is harmless if the move is done and the app uses
    /// the id again, or if neither id is deployed.
    fn check_source_still_in_app(&self, mapping: &Mapping, region: &Region, entry: &Entry) -> Result<()> {
        let Entry { from, to } = entry;
        let is_source_deployed = self.is_deployed(region, from);
        let is_destination_deployed = self.is_deployed(region, to);
        if !is_source_deployed && !is_destination_deployed {
            return Ok(());
        }

        // A swap has two entries, A to B and B to A, and both resources are deployed.
        let is_destination_moved_away = mapping.own.iter().any(|other| other.from == *to);
        if is_source_deployed && is_destination_deployed && is_destination_moved_away {
            return Err(both_in_use(entry));
        }

        match self.in_app(region, to) {
            InApp::No => {
                let why = "the template has the old id, and not the new one";
                Err(refused(from, to, why).hint(
                    "in the mapping file, write the old id first, and the new one second; if you undid the rename in the \
                     app, remove the move from the file",
                ))
            }
            InApp::Yes | InApp::Unknown if is_destination_deployed => Ok(()),
            InApp::Yes => {
                let why = "the template still has the old logical id, as well as the new one";
                Err(refused(from, to, why).hint(
                    "deploy the move first, without the old logical id in the app; you can use that id again in the next deploy",
                ))
            }
            InApp::Unknown => Err(not_in_run(from, to, to, region)),
        }
    }

    /// Returns the resource that an entry probably means, if no resource is deployed at its source. That is a resource
    /// which the deploy would delete, and which has a similar id or else the type of the destination.
    fn probably_meant_source(&self, region: &Region, Entry { from, to }: &Entry) -> Option<ResourceLocation> {
        // If the run creates nothing at the destination, the entry is stale: its resource was removed or renamed
        // since.
        if let Some(target) = self.stack_in_run(region, to)
            && !target.creates_similar_id(to.address())
        {
            return None;
        }

        let is_whole_stack = from.address().is_empty();
        if is_whole_stack {
            return None;
        }

        let deleted = self.candidates_for_source(region, from);
        let near = nearest(from.address(), deleted.iter().map(|(location, _)| location.address()));
        for (location, _) in &deleted {
            // Users also write the name of the construct, such as `Table` for the logical id `TableCD117FA1`.
            if near == Some(location.address()) || location.address().starts_with(from.address().as_str()) {
                return Some(location.clone());
            }
        }

        let destination_type = self.stack_in_run(region, to)?.type_to_create(to.address())?;
        let (location, _) = deleted.into_iter().find(|(_, type_name)| type_name == destination_type)?;
        Some(location)
    }

    /// Returns the resources other than snapshots that the deploy would delete from the stack of `from`, each with its
    /// type. If that stack is unknown, its name may be misspelled too, so all stacks of the region are searched.
    fn candidates_for_source(
        &self,
        region: &Region,
        from: &ResourceLocation,
    ) -> Vec<(ResourceLocation, ResourceType)> {
        let is_source_stack_known = self.record_of(&from.stack, region).is_some();
        let mut deleted = Vec::new();
        for stack in self.stacks.iter().filter(|stack| stack.key.region == *region) {
            if is_source_stack_known && stack.key.stack != from.stack {
                continue;
            }
            for (id, state) in stack.removed_resources() {
                if snapshot(state.type_name()).is_none() {
                    deleted.push((stack.location(id), state.type_name().clone()));
                }
            }
        }
        deleted
    }
}

impl MovingStack {
    /// Whether the run creates a resource whose id begins with `address`, or is spelled nearly like it.
    fn creates_similar_id(&self, address: &ResourceAddress) -> bool {
        let new_ids: Vec<&ResourceAddress> =
            self.template_types.keys().filter(|id| self.type_to_create(id).is_some()).collect();
        new_ids.iter().any(|id| id.starts_with(address.as_str())) || nearest(address, new_ids).is_some()
    }
}
