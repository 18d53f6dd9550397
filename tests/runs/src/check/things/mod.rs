//! Checks the invariants for [things](crate::app::things): simulated resources such as roles, policies and tables,
//! whose names can collide and which can consist of several physical resources.
//!
//! A logical id does not tell which physical resources a thing has. So the [`Ledger`] tracks them from the changes in
//! the simulated AWS, and the checks compare it with what a user can see: the template, the plan, the result and the
//! outputs.
//!
//! A thing may be several physical resources, such as a policy on two roles, and its name may be that of somebody else's resource. Some
//! handlers also write and delete an entry under a name in their properties, as `AwsCustomResource` does. A refused delete may remove
//! such an entry later only in a destroy, or in a deploy that names it.

mod bounds;
mod failures;
mod ledger;
mod offers;
mod repeats;
mod report;
mod template;
mod undo;

use std::rc::Rc;

pub use self::ledger::Ledger;
use self::report::Report;
use super::view::View;
use super::{Checked, Checker, Invariant, Violation, ensure};
use crate::app::STACKS;
use crate::aws::Account;
use crate::aws::cloud::{Change, PARAMETER, Resource};
use crate::aws::cloudformation::single::left_temporary_stack;
use crate::aws::types::{KEY_ALIAS, ROLE_POLICY, SUBSCRIPTION, TOPIC_PART, WITH_DISTINCT_IDS};
use crate::others::things::FOREIGN_TAG;
use crate::run::Run;
use crate::synthesis::things::PARAMETER_MARK;

/// Whether the resources of a type have no data, and can be written by several things.
fn is_setting(type_name: &str) -> bool {
    [ROLE_POLICY, KEY_ALIAS, SUBSCRIPTION, TOPIC_PART].contains(&type_name)
}

pub fn is_thing(resource: &Resource) -> bool {
    match resource.type_name.as_str() {
        PARAMETER => resource.properties[PARAMETER_MARK.0] == PARAMETER_MARK.1,
        other => !WITH_DISTINCT_IDS.contains(&other),
    }
}

pub fn is_about_thing(change: &Change) -> bool {
    change.found.iter().chain(&change.left).any(is_thing)
}

impl Checker {
    /// Returns whether the things of a stack explain why the first run has failed. Stacks with things get no overlapping runs.
    pub(super) fn check_things(
        &mut self,
        account: &Account,
        runs: &[Run],
        after: &View,
        changes: &[Change],
    ) -> Result<bool, Violation> {
        let run = &runs[0];
        let reports: Vec<Report> =
            STACKS.into_iter().filter_map(|stack| self.report(account, run, stack, after)).collect();

        let ledger = &mut self.things;
        if !run.intent.changes_resources() {
            ledger.follow(changes);
            return Ok(reports.iter().any(|report| ledger.explains_failure(report)));
        }

        for report in &reports {
            ledger.make_offers(run, report);
        }

        // A request of a function that has died may arrive only now.
        let is_own = |change: &Change| {
            !change.actor.recovers && change.actor.execution.as_ref() == Some(&run.execution)
        };
        let (earlier, own) = changes.split_at(changes.iter().position(is_own).unwrap_or(changes.len()));
        ledger.follow(earlier);
        ledger.begin_run(reports.iter().map(|report| (report.stack, Rc::clone(&report.template))));
        ledger.follow(own);

        let mut is_explained = false;
        for report in &reports {
            ledger.settle_offers(run, report);
            ledger.note_named(report);

            ledger.check_ownership()?;
            repeats::check(account, run, report)?;
            ledger.check_deletes(report)?;
            ledger.check_imports(report)?;
            is_explained |= ledger.check_failure(report)?;
            ledger.check_outcome(account, report)?;
        }
        Ok(is_explained)
    }
}

impl Ledger {
    fn check_ownership(&self) -> Checked {
        let ownership = |what| (Invariant::Ownership, what);
        ensure(self.trespasses.is_empty(), ownership("a stack changes a thing that is not its own"), || {
            self.trespasses.join(", ")
        })?;

        for (id, before) in self.before.iter().filter(|(_, entry)| entry.tags().contains_key(FOREIGN_TAG)) {
            let now = self.entries.get(id).filter(|now| now.serial == before.serial);
            let has_tag = now.is_none_or(|now| now.tags().contains_key(FOREIGN_TAG));
            ensure(has_tag, ownership("a thing loses the tag of another tool"), || id.clone())?;
        }
        Ok(())
    }

    /// Checks that the things are as the outcome of their stack says.
    fn check_outcome(&mut self, account: &Account, report: &Report) -> Checked {
        let outcome = report.outcome.as_str();
        let was_torn = self.is_torn(report.stack);
        match outcome {
            "deployed" | "destroyed" => self.check_template(report)?,
            "rolledBack" => self.check_rolled_back(report, was_torn)?,
            "failed" if report.is_rolled_back && !was_torn => self.check_attempted_rollback(report)?,
            "refused" => {
                let is_untouched = self.deleted.is_empty() && self.entries.keys().eq(self.before.keys());
                let what = (Invariant::PlanIsAnUpperBound, "a run without a plan changes things");
                ensure(is_untouched, what, || report.stack.to_string())?;
            }
            _ => {}
        }

        // The temporary stack of a leftover stays with it.
        let keeps_leftovers = outcome == "deployed" && report.has_leftovers;
        if ["deployed", "destroyed", "rolledBack"].contains(&outcome) && !keeps_leftovers {
            let left = left_temporary_stack(account, report.stack);
            ensure(left.is_none(), (Invariant::Ownership, "a temporary stack is left"), || {
                format!("{left:?}")
            })?;
        }

        match outcome {
            "rolledBack" | "refused" => {}
            "deployed" | "destroyed" if !keeps_leftovers => {
                self.torn.remove(&report.stack);
            }
            _ => {
                self.torn.insert(report.stack);
            }
        }
        self.outcomes.push(report.outcome.clone());
        Ok(())
    }
}
