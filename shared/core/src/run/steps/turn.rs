//! Completes the plan of a stack with what only the account and the other stacks of the run can say.
//!
//! A function reads these facts and hands them in. It cannot change a plan in any other way.

use std::collections::BTreeSet;

use crate::error::Result;
use crate::name::{ExportName, RecordKey};
use crate::protocol::handshake::HandshakeResult;
use crate::provider::Routing;
use crate::references::exports::Why;
use crate::run::documents::config::RunConfig;
use crate::run::plan::PreparedStack;
use crate::run::stack::{FoundRecords, Planned};
use crate::stack_plan::live::owners::{leave_to_others, removes_accepted_items};
use crate::stack_plan::live::resource::Resource;
use crate::stack_plan::rollback::retained::RetainedInAws;
use crate::stack_plan::{self, Exposure, Plan};
use crate::state::Record;
use crate::timestamp::Timestamp;

/// What the account has to say about a plan that was made from the template and the record.
#[derive(Default)]
pub struct AccountFacts<'f> {
    /// The resources of other stacks that stand for items of lists, if the plan [needs](Planned::needs_resources_of_others) them.
    pub resources_of_others: &'f [Resource],
    pub retained: RetainedInAws,
}

impl Planned {
    /// Whether the plan removes an item that was added to a list by hand, such as a policy of a role. By now, a resource of
    /// another stack may stand for that item.
    pub fn needs_resources_of_others(&self) -> bool {
        self.plan.applies.iter().any(removes_accepted_items)
    }

    /// Lets the plan leave to other stacks what is theirs, and reuse what its own stack has retained.
    #[must_use]
    pub fn with_facts(mut self, facts: AccountFacts<'_>) -> Self {
        for step in &mut self.plan.applies {
            if removes_accepted_items(step) {
                leave_to_others(step, facts.resources_of_others);
            }
        }

        for (address, state) in facts.retained.to_reuse {
            self.plan.reuse(&address, state);
        }
        for (address, state) in &facts.retained.left_behind {
            self.plan.leave_behind(address, state, facts.retained.unused.get(address));
        }
        self
    }

    /// Returns the plan with what the verdict of the run asks of the stack, whose turn begins `now`.
    #[must_use]
    pub fn at_turn(mut self, prepared: PreparedStack, now: Timestamp) -> Self {
        // An export is not withdrawn before the clean-up if other stacks of the run still import it.
        let kept: BTreeSet<&ExportName> = prepared.held.iter().collect();
        for part in self.parts.values_mut() {
            part.difference.withdrawn.retain(|withdrawal| !kept.contains(&withdrawal.name));

            for withdrawal in &mut part.difference.withdrawn {
                if prepared.taken_over.contains(&withdrawal.name) {
                    withdrawal.why = Why::Moves;
                }
            }
        }

        let coordination = &mut self.plan.coordination;
        coordination.exports_kept_until_clean_up = prepared.held;
        coordination.follows_permissions = prepared.follows_permissions;
        coordination.awaits_dependents = prepared.awaits_dependents;
        coordination.offers = prepared.offers;
        coordination.turn_started_at = prepared.early.is_some().then_some(now);

        self.plan.warnings.extend(prepared.warnings);
        self
    }

    /// Returns the plan of a stack that starts early, with the values that later stacks want from it.
    #[must_use]
    pub fn before_turn(mut self, prepared: PreparedStack) -> Self {
        self.plan.coordination.offers = prepared.offers;
        self
    }

    /// Returns the plan with what its stack has found in the records of other stacks, after it has announced its changes (the
    /// [handshake](crate::protocol::handshake)).
    #[must_use]
    pub fn after_handshake(mut self, handshake: HandshakeResult) -> Self {
        let plan = &mut self.plan;
        plan.warnings.extend(handshake.warnings);
        plan.coordination.exports_of_replaced = handshake.replaced;

        // Consumers hold these values of exports without knowing which resources they name, so the record has to remember them.
        if let Some(untraced) = handshake.untraced {
            plan.untraced = untraced;
        }
        self
    }

    /// Returns the plan for a run with other stacks. If a resource turns out to be replaced, the old one has to stay until those
    /// are deployed.
    #[must_use]
    pub fn among_other_stacks(mut self) -> Self {
        let plan = &mut self.plan;
        for step in &plan.applies {
            if step.may_be_held() {
                plan.coordination.steps_replacing_held.push(step.id.clone());
            }
        }
        self
    }
}

/// Plans the deletes of a stack whose turn in a destroy has come.
///
/// # Errors
/// Returns the errors of [`stack_plan::destroy`].
pub fn plan_destroy(
    key: &RecordKey,
    found: FoundRecords,
    config: &RunConfig,
    prepared: PreparedStack,
    routing: &Routing,
) -> Result<Plan> {
    let record = found.root.unwrap_or_else(|| Record::new(key));
    let mut plan = stack_plan::destroy(key, &record, &config.destroy()?.retained())?;

    Exposure::from_records(found.nested.values().chain([&record])).mark(&mut plan.deletes);
    plan.name_providers(routing);
    plan.warnings.extend(prepared.warnings);
    Ok(plan)
}
