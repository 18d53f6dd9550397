//! Confirms that the past of the stacks rules a rollback out.

use super::PlannedStacks;
use crate::app::StackName;
use crate::check::releases::Undoing;

impl PlannedStacks<'_> {
    pub(super) fn refuses_rollback(&self, code: &str) -> bool {
        let (checker, intent) = (self.scene.checker, &self.run.intent);
        let (undoings, may_lack_run) = checker.releases.undoings(intent);
        let any = |has: &dyn Fn(&Undoing<'_>, StackName) -> bool| {
            undoings.iter().any(|undoing| undoing.stacks().any(|stack| has(undoing, stack)))
        };
        match code {
            "StackNotFound" => intent.named_stacks().iter().any(|it| checker.releases.may_lack_history(*it)),
            "CannotRollBack" => may_lack_run || undoings.iter().any(Undoing::may_be_impossible),
            // The rollback after an alarm deletes a new stack in spite of its protection.
            "TerminationProtected" => {
                !intent.is_unattended()
                    && any(&|undoing, stack| undoing.may_destroy(stack) && self.is_protected(stack))
            }
            "UnsupportedStateVersion" => any(&|_, stack| self.scene.before.stack(stack).is_of_newer_tool),
            _ => false,
        }
    }
}
