//! Checks deploys that watch a CloudWatch alarm. If the alarm goes off, the deploy has to fail and roll back all its
//! stacks. The account then has to be as before, apart from new resources that their templates retain.

use std::collections::BTreeMap;

use serde_json::Value;

use super::view::View;
use super::{Checked, Invariant, Scene, ensure};
use crate::app::{STACKS, StackName};
use crate::aws::cloud::Refusal;
use crate::run::{Command, Run};

impl Scene<'_> {
    pub(super) fn check_alarms(&self) -> Checked {
        let [run] = self.runs else { return Ok(()) };
        let intent = &run.intent;
        let watches = intent.settings.as_ref().is_some_and(|settings| settings.watches_alarm);
        let has_acted = self.changes.iter().any(|change| !change.actor.recovers);
        if intent.command != Command::Deploy || !intent.has_alarm || !watches || !has_acted || !self.is_calm()
        {
            return Ok(());
        }

        let what = (Invariant::GuardsHold, "a deploy succeeds although its alarm has gone off");
        ensure(!run.has_succeeded(), what, || format!("{:?}", run.outcomes))?;

        // The run first finishes or repairs the work of an earlier run, and does not undo that. So only stacks without
        // unfinished work can be compared.
        let members = self.checker.members(run);
        let was_at_rest =
            |stack: &StackName| self.checker.is_settled(*stack) && !self.before.stack(*stack).has_journal;
        // A role without permissions can roll back nothing.
        let is_denied = self.changes.iter().any(|change| change.result == Err(Refusal::AccessDenied));
        if !intent.options.rollback || is_denied || !members.iter().all(was_at_rest) {
            return Ok(());
        }

        self.check_cloud_is_as_before(run)?;
        STACKS.into_iter().try_for_each(|stack| self.check_stack_is_as_before(run, stack))
    }

    /// Whether a resource is new, and its template retains it.
    fn is_new_and_retained(&self, id: &str) -> bool {
        let is_retained = self
            .after
            .resources
            .get(id)
            .is_some_and(|resource| self.checker.may_stay.contains(&resource.serial));
        is_retained && !self.before.resources.contains_key(id)
    }

    fn check_cloud_is_as_before(&self, run: &Run) -> Checked {
        let is_exempt = |id: &str| {
            let both = self.after.resources.get(id).zip(self.before.resources.get(id));
            self.is_new_and_retained(id)
                || both.is_some_and(|(is, was)| self.lacks_only_imported_texts(run, is, was))
        };
        let comparable = |view: &View| -> BTreeMap<u64, Value> {
            let resources = view.resources.iter().filter(|(id, _)| !is_exempt(id));
            resources.map(|(_, resource)| (resource.serial, resource.comparable_properties())).collect()
        };

        let before = comparable(self.before);
        let after = comparable(self.after);
        let other = before.keys().chain(after.keys()).find(|serial| before.get(serial) != after.get(serial));
        let what = (Invariant::RolledBackMeansAsBefore, "the cloud differs after an alarm");
        ensure(other.is_none(), what, || {
            format!("{:?} and {:?}", other.and_then(|id| before.get(id)), other.and_then(|id| after.get(id)))
        })
    }

    fn check_stack_is_as_before(&self, run: &Run, stack: StackName) -> Checked {
        let before = self.before.stack(stack);
        let after = self.after.stack(stack);
        let as_before = |what| (Invariant::RolledBackMeansAsBefore, what);
        let published =
            [before, after].map(|seen| (seen.version, &seen.parameter, &seen.exports, &seen.withdrawn));
        ensure(
            published[0] == published[1],
            as_before("a stack publishes something else after an alarm"),
            || format!("{stack}: {published:?}"),
        )?;

        let mut ids = after.ids.clone();
        ids.retain(|_, id| !self.is_new_and_retained(id));
        let was_moving = self.checker.members(run).iter().any(|member| self.before.stack(*member).is_moving);
        let is_back = ids == before.ids && after.is_moving == before.is_moving;
        ensure(is_back || was_moving, as_before("a stack has other resources after an alarm"), || {
            format!("{stack}: {:?} and {ids:?}", before.ids)
        })
    }
}
