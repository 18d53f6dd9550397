//! Confirms that the past of the stacks rules a rollback out.

use super::PlannedStacks;
use crate::app::{Kind, Source, StackName};
use crate::check::deploys::Undoing;

impl PlannedStacks<'_> {
    /// Whether an export names a queue in whose place a rollback puts that of the earlier deploy, which still exists.
    pub(super) fn gets_earlier_queue(&self, stack: StackName, export: &str) -> bool {
        let checker = self.scene.checker;
        let before = self.scene.before;
        let intent = &self.run.intent;
        let Some(origins) = checker.known(stack).origins.get(export) else {
            return false;
        };
        if !intent.is_rollback() {
            return false;
        }
        let returns = |(path, serial): (&String, &u64)| {
            let current = before.stack(stack).ids.get(path).filter(|id| origins.contains(*id));
            let earlier = before.resources.iter().find(|(_, resource)| resource.serial == *serial);
            current.zip(earlier).is_some_and(|(current, (earlier, _))| current != earlier)
        };
        let (undoings, _) = checker.deploys.undoings(intent);
        undoings.iter().filter_map(|undoing| undoing.published_queues(stack)).flatten().any(returns)
    }

    pub(super) fn refuses_rollback(&self, code: &str) -> bool {
        let checker = self.scene.checker;
        let intent = &self.run.intent;
        let (undoings, may_lack_run) = checker.deploys.undoings(intent);
        let any = |has: &dyn Fn(&Undoing<'_>, StackName) -> bool| {
            undoings.iter().any(|undoing| undoing.stacks().any(|stack| has(undoing, stack)))
        };
        match code {
            "StackNotFound" => {
                intent.named_stacks().iter().any(|name| checker.deploys.may_lack_history(*name))
            }
            "CannotRollBack" => {
                may_lack_run
                    || checker.deploys.may_be_ambiguous(intent)
                    || undoings.iter().any(Undoing::may_be_impossible)
                    || self.names_queue_by_other_stack()
                    || intent.moves && self.planned.keys().any(|name| !checker.is_plain(*name))
            }
            // A stack that comes back, or a resource that was retained, may have another owner by now.
            "CannotAdopt" => {
                !checker.adopted.is_empty() || any(&|_, stack| checker.known(stack).was_released)
            }
            "DeployedByCloudFormation" => {
                any(&|_, stack| self.scene.before.stack(stack).is_in_cloudformation)
            }
            "TerminationProtected" => {
                any(&|undoing, stack| undoing.may_destroy(stack) && self.is_protected(stack))
            }
            "ParameterNotFound" => undoings.iter().any(|undoing| self.has_lost_switch(undoing)),
            "UnsupportedStateVersion" => any(&|_, stack| self.scene.before.stack(stack).is_of_newer_tool),
            _ => false,
        }
    }

    /// Whether a stack goes back to a version that reads a switch which is gone, and which the rollback does not bring back.
    fn has_lost_switch(&self, undoing: &Undoing<'_>) -> bool {
        let stacks = || undoing.versions().map(|version| &self.scene.checker.versions[version]);
        let returns = |mark: u8| {
            let mut resources = stacks().flat_map(|stack| stack.resources.values());
            resources.any(|resource| resource.kind == Kind::Switch && resource.mark == mark)
        };
        let mut switches = stacks().filter_map(|stack| stack.optional.as_ref()?.switch);
        switches.any(|mark| self.scene.before.switch(mark).is_none() && !returns(mark))
    }

    /// Whether the name of a queue comes from a value that the rollback does not restore.
    fn names_queue_by_other_stack(&self) -> bool {
        let mut resources = self.planned.values().flat_map(|stack| stack.resources.values());
        resources.any(|resource| {
            resource.kind == Kind::Queue
                && !matches!(resource.name, Source::Nothing | Source::Word(_) | Source::Parameter)
        })
    }
}
