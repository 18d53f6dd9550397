//! Builds the summary of a run for the log of deploys. Start with [`DeploySummary::from_plan`].

use std::collections::BTreeMap;

use super::is_incidental;
use crate::error::Result;
use crate::name::RecordKey;
use crate::revision::log::{LogKey, owner_of};
use crate::run::StackReason;
use crate::run::documents::config::StackOfLevel;
use crate::run::documents::deploy_summary::{DeploySummary, LoggedStack, order_only_dependencies};
use crate::run::documents::history::StoredEntry;
use crate::run::plan::{Deployment, RunPlan};

impl DeploySummary {
    /// Returns the summary of a run, or `None` if no stack needs a history entry. Stacks that are in the run only
    /// incidentally, such as followers, do not count and are not listed.
    ///
    /// # Errors
    /// Returns the errors of [`StoredEntry::for_stack_plan`].
    pub fn from_plan(plan: &RunPlan<'_>) -> Result<Option<(LogKey, Self)>> {
        let task = plan.config.deploy()?;
        let places: BTreeMap<RecordKey, &StackOfLevel> =
            plan.config.levels.iter().flatten().map(|place| (place.key(), place)).collect();
        let mut summary = Self { claims: task.claims.clone(), marks_completion: true, ..Self::default() };
        // This is the time of the run in the log. It stays `None` if no stack changes.
        let mut changed_at = None;
        for Deployment { stack, planned } in plan.deployments() {
            let config = &stack.stack.inputs.config;
            let Some(place) = places.get(stack.key()) else {
                continue;
            };

            if is_incidental(stack) {
                continue;
            }

            let is_changed = StoredEntry::is_needed(stack, &planned.plan)?;
            if is_changed {
                changed_at = Some(stack.begun_at);
            }

            let app = config.app.as_ref().map(|app| app.name.clone());
            // The app of the run is that of its first stack that has one, and is not a mere dependency.
            if config.reason != StackReason::Dependency && summary.app.is_none() {
                summary.app.clone_from(&app);
            }

            if let Some(rollback_resources) = &config.rollback_resources {
                summary.returns_to = Some(rollback_resources.point.clone());
            }

            summary.stacks.push(LoggedStack {
                place: (*place).clone(),
                app,
                stage: config.stage.clone(),
                is_dependency: config.reason == StackReason::Dependency,
                is_new: stack.record.is_new() && config.adopted.is_none(),
                leaves: config.reason.leaves(),
                depended_on: order_only_dependencies(stack.key(), &stack.record),
                changes: is_changed,
            });
        }

        let Some(at) = changed_at else { return Ok(None) };
        let owner = owner_of(summary.app.as_deref(), &summary.claims.started_by);
        let run = plan.config.run.name.clone();
        Ok(Some((LogKey { at, kind: task.kind, owner, run }, summary)))
    }
}
