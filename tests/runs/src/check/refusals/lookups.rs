//! Tells what the stacks of a run will find when they read outputs and switches.

use super::PlannedStacks;
use crate::app::{Kind, Optional, STACKS, Source, Stack, StackName};

impl PlannedStacks<'_> {
    /// Returns the value that an output will have, if it will exist.
    pub(super) fn output(&self, producer: StackName, number: u8) -> Option<String> {
        match self.planned.get(&producer) {
            Some(stack) => Some(self.value(producer, stack.outputs.get(&number)?)),
            None => self.scene.before.output(producer, number).map(str::to_owned),
        }
    }

    /// A reader whose output is gone cannot follow, and so counts as any stack outside of the run.
    pub(super) fn leave_out_stranded_readers(&mut self) {
        for name in STACKS.into_iter().filter(|name| !self.run.intent.stacks.contains(name)) {
            let reads = self.planned.get(&name).map(Stack::reads).unwrap_or_default();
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

    /// Returns the value that a switch has now, and the one that it will have once its stack is deployed.
    fn switch(&self, mark: u8) -> [Option<String>; 2] {
        let now = self.scene.before.switch(mark).map(str::to_owned);
        for (name, stack) in &self.planned {
            if let Some(switch) = stack
                .resources
                .values()
                .find(|resource| resource.kind == Kind::Switch && resource.mark == mark)
            {
                return [now, Some(self.value(*name, &switch.value))];
            }
        }
        let goes = self
            .planned
            .keys()
            .any(|name| self.scene.checker.owned_by(*name).any(|id| id == Kind::Switch.fixed_name(mark)));
        [now.clone(), if goes { None } else { now }]
    }

    fn switches(&self) -> impl Iterator<Item = [Option<String>; 2]> {
        self.planned.values().filter_map(|stack| Some(self.switch(stack.optional.as_ref()?.switch?)))
    }

    pub(super) fn lacks_switch(&self) -> bool {
        self.switches().any(|[_, then]| then.is_none())
    }

    /// Whether the run writes a switch that one of its stacks reads, so that this one has other steps than its plan.
    pub(super) fn turns_switch(&self) -> bool {
        self.switches().any(|[now, then]| now != then)
    }

    /// Whether the condition of a stack may have this value, in its plan or at its turn.
    pub(super) fn condition_may_be(&self, name: StackName, is_on: bool) -> bool {
        let Some(optional) = &self.planned[&name].optional else { return !is_on };
        let values = match optional.switch {
            Some(mark) => self.switch(mark).to_vec(),
            None => vec![Some(self.value(name, &Source::Parameter))],
        };
        values
            .iter()
            .any(|value| value.as_deref().is_none_or(|word| Optional::is_turned_on_by(word) == is_on))
    }
}
