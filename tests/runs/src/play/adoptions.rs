//! Plays the rollback of adoptions that were interrupted.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Player;
use crate::app::StackName;
use crate::check::{Invariant, Violation};
use crate::release;
use crate::run::{Command, Intent};

/// What the owner of a stack of CloudFormation has set.
#[derive(Debug, PartialEq)]
pub(super) struct Settings {
    template: Value,
    is_protected: bool,
    is_frozen: bool,
}

impl Player<'_> {
    /// Returns the settings of all stacks of CloudFormation, by their names.
    pub(super) fn settings_in_cloudformation(&self) -> BTreeMap<String, Settings> {
        let mut all = BTreeMap::new();
        for (name, stack) in &self.account.cloudformation.borrow().by_name {
            let template = stack.template.clone();
            let is_protected = stack.is_protected;
            all.insert(name.clone(), Settings { template, is_protected, is_frozen: stack.is_frozen() });
        }
        all
    }

    /// Releases the stacks that an adoption has changed, and that CloudFormation still has. They must be as they were `before`.
    pub(super) async fn roll_back_adoption(
        &mut self,
        adoption: &Intent,
        before: &BTreeMap<String, Settings>,
    ) -> Result<(), Violation> {
        let interrupted = self.settings_in_cloudformation();
        let is_changed = |stack: &&StackName| {
            let name = stack.to_string();
            self.checker.view.stack(**stack).is_in_cloudformation
                && interrupted.get(&name) != before.get(&name)
        };
        let stacks: BTreeSet<StackName> = adoption.stacks.iter().filter(is_changed).copied().collect();
        // `cdkdctl release` checks the rules first, and the simulated release does not.
        if stacks.is_empty() || self.checker.rule.is_some() {
            return Ok(());
        }
        self.account.faults.take();
        let intent = Intent {
            command: Command::Release,
            machine: "destroy",
            stacks: stacks.clone(),
            ..Intent::default()
        };
        let run = release::release(intent, true).await;
        let failure = format!("{:?}", run.failure);
        self.check(&[run]).await?;
        let after = self.settings_in_cloudformation();
        for stack in stacks {
            let name = stack.to_string();
            let mut tree = before.iter().filter(|(other, _)| other.split('-').next() == Some(&name));
            let differing = tree.find(|(other, settings)| after.get(*other) != Some(settings));
            if differing.is_some() || self.checker.view.stack(stack).has_record {
                let detail = format!(
                    "{failure}: {differing:?} is {:?}",
                    differing.and_then(|(other, _)| after.get(other))
                );
                return Err(Violation::new(
                    Invariant::RolledBackMeansAsBefore,
                    "an adoption is not undone",
                    &detail,
                ));
            }
        }
        Ok(())
    }
}
