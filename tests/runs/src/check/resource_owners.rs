//! Tracks which stacks may change each resource, and which resources may stay in AWS without a stack.
//!
//! The checker derives this from the creates that it has seen and from what users have asked for, not from cdkd's
//! records. Before the checks of a run, ownership is widened to everything that the run was allowed to take. Afterwards
//! it is narrowed to the stacks that still have the resource. Resources are identified by their *serial*, because names
//! can be reused.

use std::collections::BTreeSet;

use super::Checker;
use super::view::View;
use crate::app::{STACKS, StackName};
use crate::aws::Account;
use crate::aws::cloud::{Change, Operation, QUEUE};
use crate::run::{Command, Run};

impl Checker {
    /// A stack *forgets* a resource when a user removes it from the record without deleting it. A rollback to such a
    /// state forgets the resource that has the same logical id now.
    pub(super) fn note_forgotten(&mut self, runs: &[Run]) {
        for run in runs {
            let intent = &run.intent;
            if !intent.is_rollback() || !intent.changes_resources() {
                continue;
            }

            let reach = self.past.reach(intent);
            for stack in intent.stacks.iter().copied() {
                for (path, id) in reach.pictures_of(stack).flat_map(|picture| &picture.forgotten) {
                    self.known.entry(stack).or_default().forgotten.insert(path.clone(), id.clone());
                    let now = self.view.stack(stack).ids.get(path).and_then(|id| self.view.resources.get(id));
                    self.may_stay.extend(now.map(|resource| resource.serial));
                }
            }
        }
    }

    /// Notes who has created what, and what the runs were allowed to take or to leave.
    pub(super) fn note_owners(&mut self, account: &Account, runs: &[Run], after: &View, changes: &[Change]) {
        for change in changes.iter().filter(|change| change.operation == Operation::Create) {
            if let Ok(serial) = change.result {
                self.owners.insert(serial, change.actor.stack.chars().take(1).collect());
                self.former_owners.insert(serial, change.actor.stack.chars().take(1).collect());
            }
        }
        self.may_stay.extend(&account.cloud.borrow().retained);
        self.left_by_failed_creates.extend(&account.cloud.borrow().left_by_failed_creates);

        // A release does not hand the pending deletes to CloudFormation. They stay, and it has to name them.
        let is_abandoned = |id: &String| runs.iter().any(|run| run.abandoned.contains(id));
        for stack in STACKS.into_iter().filter(|name| after.stack(*name).is_in_cloudformation) {
            let seen = self.view.stack(stack);
            for (id, resource) in &after.resources {
                let is_left = seen.lists(id) && !after.stack(stack).has_resource(id);
                if is_left && (is_abandoned(id) || !self.is_plain(stack)) {
                    self.may_stay.insert(resource.serial);
                }
            }
        }

        for run in runs.iter().filter(|run| run.intent.changes_resources()) {
            let members = self.members(run);
            let intent = &run.intent;
            let forgotten = members
                .iter()
                .filter(|member| intent.input["retainAll"] == true && after.stack(**member).has_proxy);
            self.forgotten.extend(forgotten.map(char::to_string));

            let warnings = format!("{} {}", run.result["warnings"], run.result["error"]);
            for (id, resource) in self.view.resources.iter().chain(&after.resources) {
                let owners = self.owners.entry(resource.serial).or_default();
                if intent.moves && !owners.is_disjoint(&members) {
                    owners.extend(&intent.stacks);
                }

                // A deploy may reverse an unfinished move without being asked to, even if the old stack was destroyed meanwhile.
                for stack in &intent.stacks {
                    let had_resource =
                        self.former_owners.get(&resource.serial).is_some_and(|former| former.contains(stack));
                    let is_partner = |owner: &StackName| {
                        intent.stacks.contains(owner) && self.view.are_partners(*owner, *stack)
                    };
                    if had_resource && owners.iter().any(is_partner) {
                        owners.insert(*stack);
                    }
                }

                // A run may reuse what its stacks have left in AWS.
                let was_own = self
                    .former_owners
                    .get(&resource.serial)
                    .is_some_and(|owners| !owners.is_disjoint(&members));
                let may_return = intent.command != Command::Destroy;
                // A stack keeps its claim while it has a journal, although that may be about something else.
                let has_journal =
                    |owner: &StackName| STACKS.contains(owner) && self.view.stack(*owner).has_journal;
                let is_unlisted = owners.iter().all(has_journal)
                    && !STACKS.iter().any(|name| self.view.stack(*name).lists(id));
                let is_free = owners.is_empty() || is_unlisted && self.view.resources.contains_key(id);
                if may_return && is_free && was_own {
                    owners.extend(&intent.stacks);
                    // A follower reuses only what was its own.
                    owners.extend(&self.former_owners[&resource.serial] & &members);
                }
                owners.extend(intent.adopted.get(id));
                self.adopted.extend(intent.adopted.get(id).map(|_| resource.serial));

                let is_named = warnings.split('`').any(|quoted| quoted == id)
                    && !STACKS.iter().any(|name| after.stack(*name).lists(id));
                // Beside another run, the logical id to retain may stand for a new resource.
                let is_retained = runs.len() > 1
                    && (intent.input.get("retain").is_some() || intent.input.get("retainAll").is_some())
                    && owners
                        .iter()
                        .any(|name| intent.stacks.contains(name) && !after.stack(*name).lists(id));

                if intent.kept.contains(id)
                    || self.is_kept_with_its_logical_id(run, id)
                    || is_named
                    || run.has_left_tainted(id)
                    || is_retained
                    || self.is_retained_by_template(run, &members, id) && !after.has_resource(id)
                {
                    self.may_stay.insert(resource.serial);
                }
            }
        }
    }

    /// Whether the template that a run deploys retains a resource. That template decides if the resource is replaced.
    fn is_retained_by_template(&self, run: &Run, members: &BTreeSet<StackName>, id: &str) -> bool {
        for stack in members {
            let seen = self.view.stack(*stack);
            let Some(version) = run.intent.versions.get(stack).copied().or(seen.version) else { continue };

            for (slot, resource) in &self.versions[version].resources {
                if resource.is_retained && seen.ids.get(&resource.path(*slot)).is_some_and(|own| own == id) {
                    return true;
                }
            }
        }
        false
    }

    /// A user who keeps a logical id also keeps its replaced resources that are still waiting to be deleted.
    fn is_kept_with_its_logical_id(&self, run: &Run, id: &str) -> bool {
        for stack in &run.intent.stacks {
            let seen = self.view.stack(*stack);
            if let Some(path) = seen.pending.get(id)
                && let Some(current_id) = seen.ids.get(path)
                && run.intent.kept.contains(current_id)
            {
                return true;
            }
        }
        false
    }

    /// Notes the resources that successful runs have imported, or adopted from CloudFormation.
    pub(super) fn note_imported(&mut self, runs: &[Run], after: &View) {
        for run in runs.iter().filter(|run| run.has_succeeded() && run.intent.command != Command::Plan) {
            let is_adoption = |stack: &&StackName| {
                run.intent.command == Command::Adopt && self.view.stack(**stack).is_in_cloudformation
            };
            let adopted =
                run.intent.stacks.iter().filter(is_adoption).flat_map(|name| after.stack(*name).ids.values());
            let taken_over = run.intent.adopted.keys().filter(|id| self.is_of_nobody_before(id, after));
            let serials: Vec<u64> =
                adopted.chain(taken_over).filter_map(|id| Some(after.resources.get(id)?.serial)).collect();
            self.imported.extend(serials);
        }
    }

    /// Notes the queues that a successful deploy has taken out of their stacks and left in AWS. A stack that goes forgets them.
    pub(super) fn note_retained(&mut self, runs: &[Run], after: &View) {
        let is_deploy = matches!(runs, [run] if run.intent.command == Command::Deploy && run.has_succeeded());

        for stack in STACKS {
            let now = after.stack(stack);
            let is_forgotten = !now.has_record || !is_deploy;
            self.retained
                .retain(|(owner, path), _| *owner != stack || !is_forgotten && !now.ids.contains_key(path));
            if is_forgotten || !self.is_settled(stack) {
                continue;
            }

            for (path, id) in &self.view.stack(stack).ids {
                let Some(queue) = after.resources.get(id).filter(|resource| resource.type_name == QUEUE)
                else {
                    continue;
                };
                if !now.ids.contains_key(path) && !STACKS.iter().any(|other| after.stack(*other).lists(id)) {
                    self.retained.insert((stack, path.clone()), queue.serial);
                }
            }
        }
    }

    /// Notes the resources that a destroy has taken out of their stacks and left in AWS.
    pub(super) fn note_retained_by_destroy(&mut self, runs: &[Run], after: &View) {
        for (id, resource) in &after.resources {
            if STACKS.iter().any(|stack| after.stack(*stack).lists(id)) {
                self.retained_by_destroy.remove(&resource.serial);
                continue;
            }

            let destroys = runs.iter().filter(|run| run.intent.command == Command::Destroy);
            let mut destroyed_stacks = destroys.flat_map(|run| &run.intent.stacks);
            if destroyed_stacks.any(|stack| self.view.stack(*stack).lists(id)) {
                self.retained_by_destroy.insert(resource.serial);
            }
        }
    }

    /// Whether a resource was on no record, and still exists.
    fn is_of_nobody_before(&self, id: &str, after: &View) -> bool {
        let serial = |view: &View| view.resources.get(id).map(|resource| resource.serial);
        serial(&self.view) == serial(after) && !STACKS.iter().any(|name| self.view.stack(*name).lists(id))
    }

    /// Removes the owners that no longer have a resource. A resource that must not stay in AWS keeps its owners if none
    /// would be left, so that a later check reports the leak.
    pub(super) fn narrow_owners(&mut self) {
        for (id, resource) in &self.view.resources {
            let owners = self.owners.entry(resource.serial).or_default();
            let still_has_resource = |owner: &StackName| {
                let seen = STACKS.contains(owner).then(|| self.view.stack(*owner));
                let mut departures = STACKS.iter().flat_map(|name| &self.view.stack(*name).departures);
                seen.is_none_or(|seen| seen.has_journal || seen.lists(id) || seen.has_resource(id))
                    || departures.any(|departure| departure.id == *id && departure.to.0 == *owner)
            };
            let remaining: BTreeSet<_> = owners.iter().copied().filter(still_has_resource).collect();
            self.former_owners.entry(resource.serial).or_default().extend(&remaining);
            if !remaining.is_empty() || self.may_stay.contains(&resource.serial) {
                *owners = remaining;
            }
        }
    }
}
