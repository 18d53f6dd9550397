//! Checks the entries of mapping files (`--moves`) that have not led to a move.
//!
//! An entry that looks like a mistake refuses the deploy, because the deploy would delete the resource that it was
//! meant to move. A harmless entry, such as a move that is already done, is skipped, with a note only if that may
//! matter. So a file can stay in a pipeline without causing a warning in every run.
//!
//! `wanted` lists the resources of a stack's templates. A *leaver* is a recorded resource that is not among them, and a *vacancy* is
//! one of them that is not on record. A *snapshot* captures other resources, as a Lambda version does.

use std::collections::BTreeMap;

use super::mapping::{Entry, Mapping, malformed};
use super::requested::not_in_run;
use super::{Mover, MovingStack, refused};
use crate::address::ResourceAddress;
use crate::error::{Error, Result, nearest};
use crate::name::{Account, RecordKey, Region};
use crate::references::abridged;
use crate::resource_types::snapshot;
use crate::stack_plan::{Operation, Plan};
use crate::state::ResourceLocation;

/// How many entries a note names.
const MAX_LISTED: usize = 5;

/// Why an entry needs no move. [`SkipReason::in_words`] explains each variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SkipReason {
    Done,
    NotDeployed,
    OutdatedSnapshot,
    OtherStacks,
}

impl SkipReason {
    const fn in_words(self) -> &'static str {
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
    /// The entries that are treated as done, although a resource is also deployed at the old location.
    doubtful: Vec<(Region, Entry)>,
}

impl UnmadeEntries {
    /// Refuses a plan that replaces a resource of a `doubtful` entry. The entry was probably meant to prevent that.
    pub fn check(&self, plan: &Plan) -> Vec<Error> {
        let is_replaced = |location: &ResourceLocation| {
            let mut steps = plan.applies.iter().filter(|step| step.id == location.address());
            location.stack == plan.key.stack && steps.any(|step| step.operation == Operation::Replace)
        };
        let entries_in_region =
            self.doubtful.iter().filter(|(region, _)| *region == plan.key.region).map(|(_, entry)| entry);
        entries_in_region
            .filter(|entry| is_replaced(&entry.from) || is_replaced(&entry.to))
            .map(both_in_use)
            .collect()
    }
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
    pub fn account_for_entries(&self, account: &Account) -> Result<UnmadeEntries> {
        let mut unmade = UnmadeEntries::default();
        let mut errors = Vec::new();
        let mut skipped: BTreeMap<(&RecordKey, SkipReason), Vec<String>> = BTreeMap::new();
        let mut entries_for_run = Vec::new();
        let Some(first_stack) = self.stacks.first() else { return Ok(unmade) };

        // Sort each entry into made, skipped or mistaken. `entry` is the listed one, with the final destination of a
        // chain of moves.
        for (mapping, region) in &self.mappings {
            for listed_entry in &mapping.own {
                let entry = Entry {
                    from: listed_entry.from.clone(),
                    to: self.destination(mapping, region, listed_entry),
                };
                let Some(stack) = self.stack(region, &entry.to).or(self.stack(region, &entry.from)) else {
                    // An entry without dots renames a stack. If its "stack" is a deployed logical id, the user has
                    // forgotten the stack name.
                    let is_logical_id =
                        |stack: &MovingStack| stack.record.view(entry.from.stack.as_str()).is_some();
                    if entry.renames_stack() && self.stacks.iter().any(is_logical_id) {
                        errors.push(malformed(entry.from.stack.as_str()));
                    }
                    continue;
                };

                entries_for_run.push(listed_entry);
                match self.reason_to_skip(mapping, region, &entry) {
                    Ok(Some(reason)) => {
                        skipped.entry((&stack.key, reason)).or_default().push(listed_entry.to_string());
                        if reason == SkipReason::Done
                            && entry.from != entry.to
                            && self.is_deployed(region, &entry.from)
                        {
                            unmade.doubtful.push((region.clone(), entry));
                        }
                    }
                    Ok(None) => {}
                    Err(error) => errors.push(error),
                }
            }

            // An entry for another account or region is a mistake if it would have moved a resource here.
            let misaddressed = mapping.foreign.iter().filter(|(entry, _)| self.would_move(region, entry));
            errors.extend(misaddressed.map(|(Entry { from, to }, environment)| {
                let why =
                    format!("the mapping file lists this move for {environment}, but this deploy goes to {account}/{region}");
                refused(from, to, &why)
                    .hint("correct `account` and `region` in the mapping file, or deploy without the file")
            }));
        }

        Error::all(errors)?;
        let entries_for_other_stacks = self
            .mappings
            .iter()
            .flat_map(|(mapping, _)| &mapping.own)
            .filter(|entry| !entries_for_run.contains(entry));

        for entry in entries_for_other_stacks.map(ToString::to_string).collect::<indexmap::IndexSet<_>>() {
            skipped.entry((&first_stack.key, SkipReason::OtherStacks)).or_default().push(entry);
        }

        // Write one note for each stack and reason, but only if the skipped entries may explain something in this
        // deploy.
        for ((key, reason), entries) in skipped {
            let may_matter = match reason {
                SkipReason::Done => !unmade.doubtful.is_empty(),
                SkipReason::NotDeployed => self.loses_resources() || !self.moves.is_empty(),
                SkipReason::OutdatedSnapshot => true,
                SkipReason::OtherStacks => self.loses_resources(),
            };

            if !may_matter {
                continue;
            }
            let note = format!("{}: {}", reason.in_words(), abridged(&entries, MAX_LISTED, ", "));
            unmade.notes.entry(key.clone()).or_default().push(note);
        }

        if self.mappings.iter().all(|(mapping, _)| mapping.own.is_empty() && !mapping.foreign.is_empty())
            && !self.mappings.is_empty()
        {
            let regions: Vec<&str> = self.mappings.iter().map(|(_, region)| region.as_str()).collect();
            let note = format!(
                "the mapping file has no move for account {account} in {}, so nothing in it applies to \
                 this deploy. If you expected moves, correct `account` and `region` in the file",
                regions.join(" or ")
            );
            unmade.notes.entry(first_stack.key.clone()).or_default().push(note);
        }
        Ok(unmade)
    }

    /// Whether a resource leaves its stack without a move, which a mistaken entry may have been meant to prevent.
    fn loses_resources(&self) -> bool {
        self.stacks
            .iter()
            .flat_map(MovingStack::leavers)
            .any(|(_, state)| snapshot(state.type_name()).is_none())
    }

    /// Whether a resource is recorded at a location. For the location of a whole stack, any resource will do.
    fn is_deployed(&self, region: &Region, location: &ResourceLocation) -> bool {
        self.record_of(&location.stack, region).is_some_and(|record| match location.address().as_str() {
            "" => !record.is_empty(),
            id => record.view(id).is_some(),
        })
    }

    /// Whether the templates have a location. Returns `None` for a stack outside of the run.
    fn is_wanted(&self, region: &Region, location: &ResourceLocation) -> Option<bool> {
        let stack = self.stack(region, location)?;
        Some(match location.address().as_str() {
            "" => !stack.reason.leaves(),
            id => stack.wanted.contains_key(id),
        })
    }

    /// Whether an entry would have moved a resource to a location at which the run now creates one.
    fn would_move(&self, region: &Region, Entry { from, to }: &Entry) -> bool {
        let is_snapshot = |stack: &MovingStack| {
            stack.wanted.get(to.address()).is_some_and(|type_name| snapshot(type_name).is_some())
        };
        self.is_deployed(region, from)
            && self.is_wanted(region, from) != Some(true)
            && !self.is_deployed(region, to)
            && self.is_wanted(region, to) == Some(true)
            && !self.stack(region, to).is_some_and(is_snapshot)
    }

    /// Returns why an entry needs no move, or `None` if the run makes it.
    fn reason_to_skip(
        &self,
        mapping: &Mapping,
        region: &Region,
        entry: &Entry,
    ) -> Result<Option<SkipReason>> {
        let Entry { from, to } = entry;
        let refuse = |why: &str, hint: &str| Err(refused(from, to, why).hint(hint));
        let is_made =
            self.moves.iter().any(|moved| moved.region == *region && moved.to == *to && moved.from == *from)
                || entry.renames_stack()
                    && self.stack(region, from).is_some_and(|stack| stack.successor.is_some());
        if is_made || from == to {
            return Ok((!is_made).then_some(SkipReason::Done));
        }

        let is_at_source = self.is_deployed(region, from);
        let is_at_destination = self.is_deployed(region, to);
        let app_has_source = self.is_wanted(region, from);
        let app_has_destination = self.is_wanted(region, to);
        if entry.renames_stack() && (is_at_source || app_has_source == Some(true)) {
            return refuse(
                "the app still has the old stack",
                "in the mapping file, write the old stack name first, and the new one second",
            );
        }

        // `app_has_source` and `app_has_destination` are `None` for a stack outside of the run.
        match (is_at_source, app_has_source) {
            // A listed resource that has left the template and has not moved is a snapshot (such as a Lambda version)
            // or a nested stack.
            (true, Some(false)) => {
                let state = self.stack(region, from).and_then(|stack| stack.record.view(from.address()));
                Ok(state.and_then(|state| snapshot(state.type_name())).map(|_| SkipReason::OutdatedSnapshot))
            }
            // The resource is still in a stack outside of the run.
            (true, None) if !is_at_destination => Err(not_in_run(from, to, from, region)),
            // Both resources are deployed, and another entry moves the second one away, as in a swap.
            (true, Some(true)) if is_at_destination && mapping.own.iter().any(|other| other.from == *to) => {
                Err(both_in_use(entry))
            }
            (true, Some(true)) if !is_at_destination && app_has_destination == Some(true) => refuse(
                "the template still has the old logical id, as well as the new one",
                "deploy the move first, without the old logical id in the app; you can use that id again in the next deploy",
            ),
            (_, Some(true)) if app_has_destination == Some(false) && (is_at_source || is_at_destination) => {
                refuse(
                    "the template has the old id, and not the new one",
                    "in the mapping file, write the old id first, and the new one second; if you undid the rename in the \
                 app, remove the move from the file",
                )
            }
            // The arms above leave only a destination in a stack outside of the run.
            (true, Some(true)) if !is_at_destination => Err(not_in_run(from, to, to, region)),
            _ if is_at_destination => Ok(Some(SkipReason::Done)),
            _ => match self.probably_meant(region, entry) {
                Some(near) => refuse(
                    "no resource is deployed with the old logical id",
                    &format!("did you mean `{near}`?"),
                ),
                None => Ok(Some(SkipReason::NotDeployed)),
            },
        }
    }

    /// Returns a resource that the deploy would delete, and whose id the source of an entry may misspell.
    fn probably_meant(&self, region: &Region, Entry { from, to }: &Entry) -> Option<ResourceLocation> {
        // If the run creates nothing at the destination, the entry is stale: its resource was removed or renamed
        // since.
        if let Some(target) = self.stack(region, to)
            && !target.may_create(to.address())
        {
            return None;
        }

        let wanted_type = self.stack(region, to).and_then(|stack| stack.vacancy(to.address()));
        let is_source_stack_known = self.record_of(&from.stack, region).is_some();
        let stacks = self.stacks.iter().filter(|stack| {
            stack.key.region == *region && (!is_source_stack_known || stack.key.stack == from.stack)
        });

        // The resources that the deploy would delete, each with whether it has the type of the destination. A similar
        // id wins over an equal type.
        let leavers: Vec<(ResourceLocation, bool)> = stacks
            .flat_map(|stack| stack.leavers().map(move |(id, state)| (stack.location(id), state)))
            .filter(|(_, state)| snapshot(state.type_name()).is_none() && !from.address().is_empty())
            .map(|(location, state)| (location, wanted_type == Some(state.type_name())))
            .collect();
        let near = nearest(from.address(), leavers.iter().map(|(location, _)| location.address()));

        // People also write the name of the construct, to which CDK adds a hash.
        let is_near = |location: &ResourceLocation| {
            near == Some(location.address()) || location.address().starts_with(from.address().as_str())
        };
        let found = leavers.iter().find(|(location, _)| is_near(location));
        found
            .or_else(|| leavers.iter().find(|(_, has_destination_type)| *has_destination_type))
            .map(|(location, _)| location.clone())
    }
}

impl MovingStack {
    /// Whether the run creates a resource with this id, or with a similar id.
    fn may_create(&self, address: &ResourceAddress) -> bool {
        let vacancies: Vec<&ResourceAddress> =
            self.wanted.keys().filter(|id| self.vacancy(id).is_some()).collect();
        vacancies.iter().any(|id| id.starts_with(address.as_str())) || nearest(address, vacancies).is_some()
    }
}
