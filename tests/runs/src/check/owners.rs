//! Checks which app owns each stack. The record of a stack names the app that deployed it, so that a prune removes only
//! the stacks of its own app.
//!
//! The owner may change only if a deploy selects the stack, not if it merely includes it as a dependency.

use super::{COMPLETE, Checked, Invariant, Scene, ensure};
use crate::app::STACKS;
use crate::run::Command;

impl Scene<'_> {
    pub(super) fn check_owners(&self) -> Checked {
        let [run] = self.runs else { return Ok(()) };
        let intent = &run.intent;
        if !matches!(intent.command, Command::Deploy | Command::Redeploy) || !self.is_calm() {
            return Ok(());
        }

        let ownership = |what| (Invariant::Ownership, what);
        let app = intent.settings.as_ref().map(|settings| &settings.app);
        for stack in STACKS {
            let before = self.before.stack(stack);
            let after = self.after.stack(stack);
            let detail = || format!("{stack}: {:?} and {:?}", before.app, after.app);

            let is_chosen = intent.chosen().contains(&stack) && !intent.removes(stack);
            if let Some(app) = app
                && is_chosen
            {
                let is_complete = COMPLETE.contains(&run.outcome(stack));
                ensure(
                    !is_complete || after.app == *app,
                    ownership("a deployed stack has another owner"),
                    detail,
                )?;
            } else if before.was_deployed && after.has_record && self.checker.past.has_revision(stack) {
                ensure(
                    after.app == before.app,
                    ownership("a stack that is not chosen changes its owner"),
                    detail,
                )?;
            }

            let is_pruned =
                intent.prunes && !intent.moves && !before.is_moving && run.outcome(stack) == "destroyed";
            let is_foreign = before.app.is_some() && app != Some(&before.app);
            ensure(!(is_pruned && is_foreign), ownership("an app prunes the stack of another"), detail)?;
        }
        Ok(())
    }
}
