//! Checks each create, update and delete that reached the simulated AWS: the resource has to belong to the acting
//! stack, the role and region have to be right, and rules and plans have to allow the change.
//!
//! It also checks the outcome of each stack: what a rolled back stack publishes, and what a destroy leaves. In the
//! simulation, queues stand for *stores*, the resources with data.

use super::things::is_about_thing;
use super::{Checked, Invariant, Scene, ensure};
use crate::app::{STACKS, StackName};
use crate::aws::cloud::{Change, Operation, QUEUE};
use crate::aws::{handlers, region_of};
use crate::others::IMPORTER;
use crate::run::{Command, Run};
use crate::synthesis::role_name;

impl Scene<'_> {
    pub(super) fn check_changes(&self) -> Checked {
        for change in self.changes.iter().filter(|change| change.actor.stack != IMPORTER) {
            // CloudFormation and other tools act without an execution. Their changes belong to the first run.
            let execution = change.actor.execution.as_ref();
            let run =
                self.runs.iter().find(|run| execution.is_none_or(|execution| *execution == run.execution));
            if let Some(run) = run
                && run.intent.command != Command::Other
                && let Ok(stack) = change.actor.stack.parse()
            {
                self.check_change(run, stack, change)?;
            }
        }

        for stack in STACKS {
            if let &[run] = self.runs_of(stack).as_slice() {
                self.check_published_values(run, stack)?;
                self.check_destroy(run, stack)?;
                self.check_retired(run, stack)?;
                self.check_empty_stores(run, stack)?;
            }
        }
        Ok(())
    }

    /// Without consent, a deploy must not replace a queue with a new, empty one, even if the old queue is retained.
    fn check_empty_stores(&self, run: &Run, stack: StackName) -> Checked {
        if self.runs.len() > 1 || run.outcome(stack) != "deployed" || !self.guards_data(run, stack) {
            return Ok(());
        }

        for (path, old) in &self.before.stack(stack).ids {
            let was_store = self.before.resources.get(old).is_some_and(|old| old.type_name == QUEUE);
            let is_given_up = self.is_given_up(run, old);
            let has_moved =
                STACKS.iter().any(|other| self.after.stack(*other).ids.values().any(|id| id == old));
            if !was_store || is_given_up || has_moved {
                continue;
            }

            let successor = self.after.stack(stack).ids.get(path);
            ensure(
                successor.is_none_or(|id| self.before.resources.contains_key(id)),
                (Invariant::GuardsHold, "the app gets an empty store although a loss is refused"),
                || format!("{stack}.{path} was {old}"),
            )?;
        }

        for (path, new) in &self.after.stack(stack).ids {
            let Some(serial) = self.checker.retained.get(&(stack, path.clone())) else { continue };
            let mut resources = self.before.resources.iter();
            let Some((old, _)) = resources.find(|(_, resource)| resource.serial == *serial) else { continue };

            let is_empty_queue = !self.before.resources.contains_key(new)
                && self.after.resources.get(new).is_some_and(|resource| resource.type_name == QUEUE);
            let is_allowed = !run.intent.input["allowDataLoss"].is_null() || !self.checker.is_of_nobody(old);
            ensure(
                !is_empty_queue || is_allowed,
                (Invariant::GuardsHold, "the app gets an empty store although its retained one exists"),
                || format!("{stack}.{path} was {old}"),
            )?;
        }
        Ok(())
    }

    fn check_change(&self, run: &Run, stack: StackName, change: &Change) -> Checked {
        let intent = &run.intent;
        let detail = || format!("{change:?}");
        let ownership = |what| (Invariant::Ownership, what);
        if !intent.changes_resources() {
            // CloudFormation writes the properties again when it gets the template of the app.
            let is_harmless = change.operation == Operation::Update && change.actor.execution.is_none();
            let what = format!("{:?} changes a resource", intent.command);
            return ensure(is_harmless, (Invariant::Ownership, &what), detail);
        }
        ensure(
            self.runs_of(stack).iter().any(|other| other.execution == run.execution),
            ownership("a stack outside of the run acts"),
            detail,
        )?;
        ensure(
            change.actor.role == handlers::ROLE || self.may_act_as(run, stack, change),
            ownership("a stack acts with another role than its own"),
            detail,
        )?;
        ensure(
            change.actor.region() == region_of(stack),
            ownership("a stack acts in another region"),
            detail,
        )?;

        let Ok(serial) = change.result else { return Ok(()) };
        if is_about_thing(change) {
            return Ok(());
        }
        ensure(
            self.checker.owns(stack, serial),
            ownership("a stack changes a resource that is not its own"),
            detail,
        )?;
        let before = self.before.resources.get(&change.id).filter(|resource| resource.serial == serial);

        let rule = match self.checker.rule {
            Some((rule, ruled_stack)) if ruled_stack == stack && !change.actor.recovers => Some(rule),
            _ => None,
        };
        let is_allowed = rule.is_none_or(|rule| self.is_permitted(run, rule));
        ensure(is_allowed, (Invariant::GuardsHold, "a run changes a resource against a rule"), detail)?;
        if !change.actor.recovers {
            self.check_is_planned(run, stack, change)?;
        }

        let Some(before) = before else {
            return Ok(());
        };
        if change.operation != Operation::Delete || change.actor.recovers {
            return Ok(());
        }
        ensure(
            !intent.kept.contains(&change.id),
            ownership("a resource is deleted that was to stay"),
            detail,
        )?;

        let has_alarm = run.failure.as_ref().is_some_and(|failure| failure.code == "AlarmTriggered");
        // What a failed create has left has to make room for the next create, before any alarm is watched.
        let is_created_again = |other: &Change| other.operation == Operation::Create && other.id == change.id;
        let makes_room = self.checker.left_by_failed_creates.contains(&serial)
            && self.changes.iter().any(is_created_again);
        ensure(
            !has_alarm || makes_room,
            (Invariant::GuardsHold, "a resource is deleted although an alarm has gone off"),
            detail,
        )?;
        // A plan cannot know what an overlapping run, or an earlier run that died, has done.
        if self.runs.len() > 1
            || self.checker.members(run).iter().any(|member| self.before.stack(*member).has_journal)
        {
            return Ok(());
        }

        let bound = |what| (Invariant::PlanIsAnUpperBound, what);
        let is_data =
            before.type_name == QUEUE && self.before.stack(stack).ids.values().any(|id| *id == change.id);
        let is_refused = self.guards_data(run, stack) && !self.is_given_up(run, &change.id);
        ensure(!(is_data && is_refused), bound("data is lost that nobody has given up"), detail)
    }

    /// Whether the input names a resource, by its place before the run or by the place to which it was to move.
    fn is_given_up(&self, run: &Run, id: &str) -> bool {
        let consents = run.intent.consents();
        let places = STACKS.into_iter().flat_map(|stack| {
            let ids = self.before.stack(stack).ids.iter();
            ids.filter(|(_, found)| *found == id).map(move |(path, _)| format!("{stack}.{path}"))
        });
        let mut names = places.flat_map(|place| {
            let destination =
                run.intent.input["moveResources"]["resources"][&place].as_str().map(str::to_owned);
            destination.into_iter().chain([place])
        });
        run.intent.may_lose.as_deref() == Some(id) || names.any(|name| consents.contains(&name))
    }

    /// Whether a change uses an acceptable role. A stack acts with the role of the version that it deploys. It may
    /// clean up after a failed deploy with the role of that deploy.
    fn may_act_as(&self, run: &Run, stack: StackName, change: &Change) -> bool {
        let deployed_by =
            |run: &Run| run.intent.versions.get(&stack).map(|version| &self.checker.versions[*version]);
        let mut versions = Vec::from_iter(deployed_by(run).or(self.checker.published(stack)));
        if change.actor.recovers || run.intent.command == Command::Destroy || versions.is_empty() {
            versions.extend(self.checker.traces(stack));
        }
        if change.actor.recovers || deployed_by(run).is_none() {
            versions.extend(self.runs.iter().filter_map(deployed_by));
        }
        let known = self.checker.known(stack);
        let has_lost_role = deployed_by(run).is_none() && (known.was_released || known.is_of_tool);
        let may_be_back_without_role = known.has_released_revision
            && (deployed_by(run).is_none() || run.intent.is_rollback())
            && change.actor.role == role_name(None);
        // A stack that has left its app and stays for a retired export has no version.
        has_lost_role
            || may_be_back_without_role
            || versions.is_empty()
            || versions.iter().any(|version| role_name(version.role) == change.actor.role)
    }

    /// A stack that is rolled back or not started publishes what it has published before.
    fn check_published_values(&self, run: &Run, stack: StackName) -> Checked {
        // Moves are not rolled back, and neither is what an earlier run has left.
        if !["rolledBack", "notStarted"].contains(&run.outcome(stack))
            || run.intent.moves
            || !self.checker.is_settled(stack)
            || self.before.stack(stack).has_journal
        {
            return Ok(());
        }

        let as_before = |what| (Invariant::RolledBackMeansAsBefore, what);
        let before = self.before.stack(stack);
        let after = self.after.stack(stack);
        let are_equal = (before.version, &before.parameter, &before.exports)
            == (after.version, &after.parameter, &after.exports);
        ensure(are_equal, as_before("the outputs differ"), || {
            format!("{stack}: {:?} and {:?}", before.exports, after.exports)
        })?;

        let before = self.before.proxied(stack);
        let after = self.after.proxied(stack);
        // A fault may keep exports that nobody imports from coming back.
        // A retired one does not come back either, since it must get no new importers.
        let retired = &self.before.stack(stack).retired;
        let has_all = self.has_faults()
            || before.keys().all(|name| after.contains_key(name) || retired.contains(*name));
        // The proxy stack of an adoption has only the exports in use at first.
        let had_proxy = !before.is_empty() || self.checker.known(stack).proxy_exports != Some(false);
        let exports = &self.before.stack(stack).exports;
        let is_own = |name: &str, value: &str| {
            had_proxy && exports.get(name).is_some_and(|published| published == value)
        };
        let are_equal = has_all
            && after.iter().all(|(name, value)| before.get(name) == Some(value) || is_own(name, value));
        ensure(are_equal, as_before("the exports in CloudFormation differ"), || {
            format!("{stack}: {before:?} and {after:?}")
        })
    }

    /// A resource that a stack keeps only for a retired export may move only if a mapping file lists it.
    fn check_retired(&self, run: &Run, stack: StackName) -> Checked {
        let before = self.before.stack(stack);
        let known = self.checker.known(stack);
        let Some(published) = self.checker.published(stack) else {
            return Ok(());
        };
        if !known.attempts.is_empty() || before.has_journal {
            return Ok(());
        }

        let mut moved = None;
        for (path, id) in &before.ids {
            let is_in_template =
                published.resources.iter().any(|(slot, resource)| resource.path(*slot) == *path);
            let is_behind_retired_export = before
                .retired
                .iter()
                .any(|export| known.origins.get(export).is_some_and(|ids| ids.contains(id)));
            let is_listed = run.intent.listed.contains(&format!("{stack}.{path}"));

            if !is_in_template && is_behind_retired_export && !is_listed && self.is_elsewhere(id, stack, path)
            {
                moved = Some((path, id));
                break;
            }
        }
        ensure(
            moved.is_none(),
            (Invariant::Ownership, "the resource of a retired export is taken for a new one"),
            || format!("{stack}: {moved:?}"),
        )
    }

    /// Whether any stack has the resource `id` after the runs, other than `stack` at `path`.
    fn is_elsewhere(&self, id: &str, stack: StackName, path: &str) -> bool {
        for other in STACKS {
            for (other_path, other_id) in &self.after.stack(other).ids {
                if other_id == id && (other != stack || other_path != path) {
                    return true;
                }
            }
        }
        false
    }

    /// The status has to say whether a stack is half destroyed, and a destroyed stack has to leave nothing behind.
    fn check_destroy(&self, run: &Run, stack: StackName) -> Checked {
        let after = self.after.stack(stack);
        let outcome = run.outcome(stack);
        let has_deleted = |change: &Change| {
            change.operation == Operation::Delete
                && change.result.is_ok()
                && !change.actor.recovers
                && change.actor.stack.parse() == Ok(stack)
        };
        let is_half_gone = run.intent.command == Command::Destroy
            && self.before.stack(stack).has_record
            && after.has_record
            && self.changes.iter().any(has_deleted);
        // A follower that holds no old value is left alone, and counts as unchanged.
        let is_deployed =
            outcome == "deployed" || outcome == "unchanged" && run.intent.versions.contains_key(&stack);
        let is_status_right = if after.is_being_destroyed { !is_deployed } else { !is_half_gone };
        ensure(
            is_status_right,
            (Invariant::SuccessMeansTheTemplate, "the status is wrong about a destroy"),
            || stack.to_string(),
        )?;

        if outcome != "destroyed" {
            return Ok(());
        }
        let is_left = |(_, resource): &(_, &crate::aws::cloud::Resource)| {
            self.checker.owners.get(&resource.serial).is_some_and(|owners| owners.iter().eq([&stack]))
                && !self.checker.may_stay.contains(&resource.serial)
        };
        let left = self.after.resources.iter().find(is_left);
        let what = (Invariant::SuccessMeansTheTemplate, "a destroyed stack leaves something");
        ensure(left.is_none() && !self.after.stack(stack).has_record, what, || format!("{stack}: {left:?}"))
    }
}
