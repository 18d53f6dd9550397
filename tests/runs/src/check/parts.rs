//! Checks the resources that a simulated template has besides its numbered *slots*: the version and the alias of a
//! Lambda function, and the optional queue.
//!
//! The optional queue has a condition. That depends on the stack's parameter, or on a *switch*: an SSM parameter that
//! another stack writes.

use super::view::View;
use super::{Checked, Invariant, Scene, ensure};
use crate::app::{OPTIONAL, Optional, Resource, Slot, Stack, StackName};
use crate::aws::cloud;
use crate::aws::functions::target_of;
use crate::run::Run;

impl Scene<'_> {
    /// The alias of a function names a version that has the configuration of the template.
    pub(super) fn check_alias(&self, name: StackName, slot: Slot, function: &Resource) -> Checked {
        let live = |path: &str| self.after.resources.get(self.after.stack(name).ids.get(path)?);
        let alias = live(&function.alias_path(slot));
        let version = alias.and_then(|alias| self.after.resources.get(&target_of(&alias.properties)));
        let wanted = live(&function.path(slot)).map(cloud::Resource::configuration);
        ensure(
            version.is_some() && version.map(cloud::Resource::configuration) == wanted,
            (Invariant::SuccessMeansTheTemplate, "an alias names a version with old values"),
            || format!("{name}: {version:?} should have {wanted:?}"),
        )
    }

    /// The optional queue has to exist exactly if its condition is true.
    pub(super) fn check_optional(&self, run: &Run, name: StackName, stack: &Stack) -> Checked {
        let seen = self.after.stack(name);
        let exists = seen.ids.get(OPTIONAL).is_some_and(|id| self.after.resources.contains_key(id));
        let is_wanted_in = |view: &View| {
            stack.optional.as_ref().is_some_and(|optional| is_on(optional, view, &seen.parameter))
        };

        // Only a deploy of the app knows that the stack which writes the switch comes first. Other runs may see the old
        // value.
        let is_ordered =
            self.runs.len() == 1 && run.intent.stacks.contains(&name) && run.intent.settings.is_some();
        let is_pending = exists
            && (run.outcome(name) == "deletesPending"
                || run.warns_of_pending_delete()
                || !seen.retired.is_empty());
        let has_other_run =
            self.runs.len() > 1 && stack.optional.as_ref().is_some_and(|optional| optional.switch.is_some());
        let fits = exists == is_wanted_in(self.after) || !is_ordered && exists == is_wanted_in(self.before);
        ensure(
            fits || is_pending || has_other_run,
            (Invariant::SuccessMeansTheTemplate, "a resource does not follow its condition"),
            || format!("{name}: {:?}", stack.optional),
        )
    }
}

fn is_on(optional: &Optional, view: &View, parameter: &str) -> bool {
    let switch = optional.switch.map(|mark| view.switch(mark).unwrap_or_default());
    Optional::is_turned_on_by(switch.unwrap_or(parameter))
}
