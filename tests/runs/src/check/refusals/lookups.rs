//! Predicts what the stacks of a run find when they look values up, to confirm errors such as `OutputNotFound` and
//! `ParameterNotFound`.
//!
//! A simulated stack looks up outputs with `Fn::GetStackOutput`, and *switches*: SSM parameters that another stack
//! writes, and that decide the condition of its optional queue. A *mark* is the number that identifies a switch.

use super::PlannedStacks;
use crate::app::{Kind, Optional, STACKS, Source, Stack, StackName};

/// The value of a switch before and after the run. It is `None` if the switch does not exist then.
struct SwitchValues {
    now: Option<String>,
    planned: Option<String>,
}

impl PlannedStacks<'_> {
    /// Returns the value that an output will have, if it will exist.
    pub(super) fn output(&self, producer: StackName, number: u8) -> Option<String> {
        match self.planned.get(&producer) {
            Some(stack) => Some(self.value(producer, stack.outputs.get(&number)?)),
            None => self.scene.before.output(producer, number).map(str::to_owned),
        }
    }

    /// Removes the readers whose output is gone. cdkd cannot redeploy them, so they are like any stack outside of the
    /// run.
    pub(super) fn leave_out_stranded_readers(&mut self) {
        for name in STACKS.into_iter().filter(|name| !self.run.intent.stacks.contains(name)) {
            let reads = self.planned.get(&name).map_or_default(Stack::reads);
            if reads.into_iter().any(|(producer, number)| self.output(producer, number).is_none()) {
                self.planned.remove(&name);
            }
        }
    }

    /// Whether a stack that somebody has chosen reads an output that does not exist. A follower would be left alone.
    pub(super) fn lacks_output(&self) -> bool {
        let intent = &self.run.intent;
        let is_missing = |producer: StackName, number: u8| {
            let seen = self.scene.before.stack(producer);
            if intent.versions.contains_key(&producer) || intent.removes(producer) {
                return self.output(producer, number).is_none();
            }
            self.scene.before.output(producer, number).is_none()
                || seen.is_being_destroyed
                || !seen.has_record && !intent.options.cfn_fallback
        };
        let chosen = self.planned.iter().filter(|(name, _)| intent.stacks.contains(name));
        chosen.flat_map(|(_, stack)| stack.reads()).any(|(producer, number)| is_missing(producer, number))
    }

    /// Whether a scheduled run would take something from a stack that reads from it, or that depends on a stack to destroy.
    pub(super) fn is_needed_by_others(&self) -> bool {
        let checker = self.scene.checker;
        let intent = &self.run.intent;
        let needs = |other: &StackName| {
            let mut dependencies = checker.traces(*other).flat_map(|traced| &traced.depends_on);
            checker.producers(*other).iter().any(|producer| self.planned.contains_key(producer))
                || dependencies.any(|dependency| intent.removes(*dependency))
        };
        intent.is_scheduled() && STACKS.iter().filter(|name| !intent.removes(**name)).any(needs)
    }

    fn switch(&self, mark: u8) -> SwitchValues {
        let now = self.scene.before.switch(mark).map(str::to_owned);
        for (name, stack) in &self.planned {
            for resource in stack.resources.values() {
                if resource.kind == Kind::Switch && resource.mark == mark {
                    return SwitchValues { now, planned: Some(self.value(*name, &resource.value)) };
                }
            }
        }

        let switch_id = Kind::Switch.fixed_name(mark);
        let is_deleted =
            self.planned.keys().any(|name| self.scene.checker.owned_by(*name).any(|id| id == switch_id));
        let planned = if is_deleted { None } else { now.clone() };
        SwitchValues { now, planned }
    }

    fn switches(&self) -> impl Iterator<Item = SwitchValues> {
        self.planned.values().filter_map(|stack| Some(self.switch(stack.optional.as_ref()?.switch?)))
    }

    pub(super) fn lacks_switch(&self) -> bool {
        self.switches().any(|switch| switch.planned.is_none())
    }

    /// Whether the run changes a switch that one of its stacks reads. That stack then does other steps than its plan
    /// showed.
    pub(super) fn turns_switch(&self) -> bool {
        self.switches().any(|switch| switch.now != switch.planned)
    }

    /// Whether the condition of a stack may have the value `is_on`, when the run is planned or when the stack is
    /// deployed.
    pub(super) fn condition_may_be(&self, name: StackName, is_on: bool) -> bool {
        let Some(optional) = &self.planned[&name].optional else { return !is_on };
        let values = match optional.switch {
            Some(mark) => {
                let switch = self.switch(mark);
                vec![switch.now, switch.planned]
            }
            None => vec![Some(self.value(name, &Source::Parameter))],
        };
        values
            .iter()
            .any(|value| value.as_deref().is_none_or(|word| Optional::is_turned_on_by(word) == is_on))
    }
}
