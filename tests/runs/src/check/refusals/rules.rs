//! Confirms that a `RefusedByRule` error is justified.
//!
//! An installation can put a stack under a *rule*, such as "deploy only saved plans" or "a review function has to
//! agree". A rule applies only if the run changes that stack, so most of this module predicts whether the run would
//! change anything there.

use super::PlannedStacks;
use crate::app::{Kind, OPTIONAL, Source, StackName};
use crate::aws::revealed;
use crate::history::Rule;

impl PlannedStacks<'_> {
    pub(super) fn breaks_rule(&self) -> bool {
        let Some((rule, stack)) = self.scene.checker.rule else { return false };
        if !self.planned.contains_key(&stack) || !self.may_change(stack) {
            return false;
        }
        let is_rejected = self.scene.verdicts.iter().any(|verdict| !verdict.is_allowed);
        match rule {
            Rule::SavedPlan => !self.scene.is_permitted(self.run, rule),
            Rule::Review => is_rejected,
            Rule::NoNewQueue => is_rejected && self.may_create_queue(stack),
            Rule::NamedDataLoss => false,
        }
    }

    fn may_create_queue(&self, name: StackName) -> bool {
        let stack = &self.planned[&name];
        let seen = self.scene.before.stack(name);
        let mut queues = stack.resources.iter().filter(|(_, resource)| resource.kind == Kind::Queue);
        stack.is_broken
            || !seen.ids.contains_key(OPTIONAL) && self.condition_may_be(name, true)
            || seen.has_journal
            || queues.any(|(slot, resource)| !seen.ids.contains_key(&resource.path(*slot)))
    }

    /// Whether the run has anything to do in a stack.
    fn may_change(&self, name: StackName) -> bool {
        let checker = self.scene.checker;
        let intent = &self.run.intent;
        let stack = &self.planned[&name];
        let known = checker.known(name);
        let has_other_settings = intent.versions.contains_key(&name)
            && intent
                .settings
                .as_ref()
                .is_some_and(|settings| settings.expires || known.settings.as_ref() != Some(settings));
        let is_as_deployed = checker.published(name) == Some(stack)
            && checker.is_plain(name)
            && checker.past.has_revision(name)
            && !self.scene.before.stack(name).is_moving
            && !intent.removes(name)
            && intent.kept.is_empty();
        !is_as_deployed || has_other_settings || self.has_other_values(name)
    }

    /// Whether the template that a stack has published would give other values now.
    fn has_other_values(&self, name: StackName) -> bool {
        let stack = &self.planned[&name];
        let before = self.scene.before;
        let seen = before.stack(name);
        let differs = |source: &Source, value: &str| revealed(&self.value(name, source)) != revealed(value);
        let has_other_resource = stack.resources.iter().any(|(slot, resource)| {
            self.staying(name, *slot).is_none_or(|id| {
                resource.kind != Kind::Layer && differs(&resource.value, before.resources[id].value())
            })
        });
        let has_other_export = stack.exports.iter().any(|(export, definition)| {
            seen.exports.get(export).is_none_or(|value| differs(&definition.value, value))
        });
        let has_other_output = stack
            .outputs
            .iter()
            .any(|(number, source)| before.output(name, *number).is_none_or(|value| differs(source, value)));
        has_other_resource
            || has_other_output
            || self.condition_may_be(name, !seen.ids.contains_key(OPTIONAL))
            || has_other_export
            || differs(&Source::Parameter, &seen.parameter)
            || stack.imports().iter().any(|import| self.has_other_origin(name, import))
    }

    /// Whether a consumer has to follow, and its stored template would now remove the conditional resource.
    pub(super) fn would_follower_lose_optional(&self) -> bool {
        let intent = &self.run.intent;
        self.any_stack(|name| {
            let is_follower =
                intent.follows() && !intent.stacks.contains(&name) && !intent.former.contains(&name);
            let has_to_follow = self.planned[&name].imports().iter().any(|import| {
                // The record of another tool does not say from which resources its exports come.
                let is_of_tool = self
                    .exporter(import)
                    .is_some_and(|exporter| self.scene.checker.known(exporter).is_of_tool);
                is_of_tool || self.has_other_origin(name, import)
            });
            let loses_optional =
                self.seen(name).ids.contains_key(OPTIONAL) && self.condition_may_be(name, false);
            is_follower && has_to_follow && loses_optional
        })
    }

    /// Whether an export will come from another stack or resource. The consumer then has to update its record, even if
    /// the value stays the same.
    fn has_other_origin(&self, consumer: StackName, export: &str) -> bool {
        let Some(exporter) = self.exporter(export) else {
            return self.scene.has_other_origin(consumer, export);
        };
        let now = &self.planned[&exporter];
        let earlier = self.scene.checker.published(exporter);
        let Some(earlier) = earlier.filter(|stack| stack.exports.get(export) == now.exports.get(export))
        else {
            return true;
        };
        let mut source = &now.exports[export].value;
        while let Some(slot) = source.slot() {
            if earlier.resources.get(&slot) != now.resources.get(&slot) {
                return true;
            }
            source = &now.resources[&slot].value;
        }
        matches!(source, Source::Import(passed_on) if self.has_other_origin(exporter, passed_on))
            || self.scene.has_other_origin(consumer, export)
    }
}
