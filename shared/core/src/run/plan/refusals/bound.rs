//! Keeps each stack within the plan that was approved for the whole run (requirement P34).
//!
//! A stack is planned twice: with the whole run, and again just before it is deployed, when the earlier stacks have
//! produced their values. The second plan may do more, for example replace a table. So `judge` derives a [`Bound`] and
//! the [`ReviewedPermissions`] from the first plan, and `PreparedStack::enforce` refuses the second plan if it exceeds
//! them.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexSet;
use serde::{Deserialize, Serialize};

use super::data::GuardedData;
use crate::address::ResourceAddress;
use crate::digest::Digest;
use crate::error::{Error, Result, TemplateLocation};
use crate::input::options::Approval;
use crate::run::guards::Guards;
use crate::run::guards::saved_plan::outdated;
use crate::run::plan::{RunPlan, StackPlan};
use crate::stack_plan::removal::losses::{breaks_protection, has_uncertain_replacement};
use crate::stack_plan::{Operation, Phase, Plan, Step, permission_changes};
use crate::state::Record;
use crate::template::LookupResults;

/// The most that the plan of a stack may do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Bound {
    /// Whether only the loss of data is limited, so that resources without data may be removed freely.
    only_data: bool,
    /// The ids of the approved steps that may remove a resource: delete it, replace it, or retain it outside of the
    /// stack. It is empty with `only_data`.
    steps: Vec<ResourceAddress>,
    #[serde(default)]
    guarded_data: GuardedData,
    /// The ids of the approved steps that may lose guarded data, or that remove a protected resource.
    losses: Vec<ResourceAddress>,
    /// The custom resources whose old physical ids get no `Delete`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    guarded_custom_resources: BTreeSet<ResourceAddress>,
    /// The approved creates and updates. It is `None` if the stack may create and update freely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    changes: Option<ApprovedChanges>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ApprovedChanges {
    /// The operation of each resource in the apply phase.
    operations: BTreeMap<ResourceAddress, Operation>,
    /// The looked-up values, such as SSM parameters, with which the operations were planned.
    lookups: LookupResults,
}

impl Bound {
    /// Returns the bound for a plan that has passed the guards of the run.
    pub(crate) fn from_plan(run: &RunPlan<'_>, stack: &StackPlan) -> Self {
        let guards = &run.guards;
        // There are three levels, and each includes the next. A saved plan, for example, binds every step. The approval
        // level `Destructive` binds removals. Every run binds the losses of data.
        let plan = stack.plan();
        let binds_every_step = guards.binds_every_step(&plan.key);
        let binds_removals = binds_every_step || guards.approval == Approval::Destructive;
        let guarded_data = if binds_removals { GuardedData::All } else { GuardedData::of(stack, guards) };

        let ids_of_steps = |is_included: &dyn Fn(&Step) -> bool| {
            plan.steps().filter(|step| is_included(step)).map(|step| step.id.clone()).collect()
        };
        let changes = binds_every_step.then(|| ApprovedChanges {
            operations: plan.applies.iter().map(|step| (step.id.clone(), step.operation)).collect(),
            lookups: plan.lookups.clone(),
        });

        Self {
            only_data: !binds_removals,
            steps: ids_of_steps(&|step| binds_removals && step.may_remove_resource()),
            guarded_data,
            losses: ids_of_steps(&|step| guarded_data.is_lost_by(step) || breaks_protection(step)),
            guarded_custom_resources: run.guarded_custom_resources(stack),
            changes,
        }
    }

    /// Refuses a plan that exceeds the bound. If it is uncertain whether an update needs a replacement that
    /// loses data, the update is tried, and fails if it does.
    ///
    /// # Errors
    /// Returns `PlanOutdated`.
    pub fn enforce(&self, plan: &mut Plan) -> Result<()> {
        // For example, only AWS can tell whether the update of a database needs a replacement. With
        // `refuses_replacement`, the update fails instead of replacing the database. The step then counts neither as a
        // removal nor as a loss in the check below.
        for step in &mut plan.applies {
            step.refuses_replacement |= self.has_unapproved_loss(step) && has_uncertain_replacement(step);
        }

        plan.spared_leftovers.guard_custom_resources(&self.guarded_custom_resources);

        let mut errors = Vec::new();
        for step in plan.steps() {
            if let Some(excess) = self.excess(step) {
                errors.push(exceeded_error(plan, &step.address, excess));
            }
        }
        Error::all(errors)?;

        // The same operations can write other values than those that were approved. For example, an SSM parameter with
        // the id of an AMI has changed since the approval.
        let has_lookup_changed =
            self.changes.as_ref().is_some_and(|changes| plan.lookups.have_changed_since(&changes.lookups));
        let changes_stack = plan.has_steps() || plan.publishes;
        if has_lookup_changed && changes_stack {
            return Err(outdated(&format!(
                "{}: the value of an SSM parameter that it uses has changed",
                plan.key
            )));
        }
        Ok(())
    }

    /// Whether a step may lose data, although it did not in the approved plan.
    fn has_unapproved_loss(&self, step: &Step) -> bool {
        (self.guarded_data.is_lost_by(step) || breaks_protection(step)) && !self.losses.contains(&step.id)
    }

    /// Whether a step may remove a resource, although the bound limits removals and does not list this one.
    fn has_unapproved_removal(&self, step: &Step) -> bool {
        !self.only_data && step.may_remove_resource() && !self.steps.contains(&step.id)
    }

    /// Returns the words for what a step does beyond the bound, or `None` if it stays within the bound.
    fn excess(&self, step: &Step) -> Option<&'static str> {
        if self.has_unapproved_loss(step) || self.has_unapproved_removal(step) {
            return Some(if step.phase == Phase::Apply {
                "may be replaced"
            } else {
                "is removed from the stack"
            });
        }

        // The rest concerns creates and updates, which are limited only if the bound has `changes`.
        if step.phase != Phase::Apply {
            return None;
        }

        let changes = self.changes.as_ref()?;

        // The pair is the approved operation of the resource (`None` if it had no step) and the current one.
        match (changes.operations.get(&step.id), step.operation) {
            (Some(&approved), operation) if approved == operation => None,
            (_, Operation::Create) => Some("is created"),
            (_, Operation::Adopt) => Some("is adopted"),
            // A `Note` changes only the record, so it approves no update in AWS.
            (Some(Operation::Note), Operation::Update) => Some("changes"),
            // A resource without an approved step now has a step. Only a `Check` is allowed, because it updates its
            // resource only if a value changes to which the resource refers.
            (None, operation) if operation != Operation::Check => Some("changes"),
            // What remains is a new check, or another operation for a resource that had an approved step, such as
            // an update after a check. An unapproved replacement was caught above.
            _ => None,
        }
    }
}

/// The IAM permissions that the approved plan of a stack widens.
///
/// The plan of a run treats an import as unknown if it may change, so the approval covers any value. That is not
/// possible for SSM parameters, which any earlier stack or custom resource may write. For example, a policy takes the
/// ARN of a bucket from a parameter. So the permissions are compared again if a parameter has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReviewedPermissions {
    /// The looked-up values, such as SSM parameters, with which the approved plan was made.
    lookups: LookupResults,
    /// The digest of each widened permission.
    widened: Vec<Digest>,
}

impl ReviewedPermissions {
    /// Returns the permissions of a plan which has passed the guards, if wider ones need an approval.
    pub(crate) fn from_plan(guards: &Guards, stack: &StackPlan) -> Option<Self> {
        let plan = stack.plan();
        if guards.approval != Approval::Broadening {
            return None;
        }
        let widened = widened_permissions(plan, stack.record()).map(|(_, digest)| digest).collect();
        Some(Self { lookups: plan.lookups.clone(), widened })
    }

    /// Refuses a plan that widens other permissions because a parameter has changed, or has got its value only during the run.
    pub fn check(&self, plan: &Plan, record: &Record) -> Result<()> {
        // Unlike `have_changed_since` in `Bound::enforce`, this also notices a parameter that only one plan has read.
        if plan.lookups == self.lookups {
            return Ok(());
        }
        let unapproved =
            widened_permissions(plan, record).filter(|(_, digest)| !self.widened.contains(digest));
        let ids: IndexSet<ResourceAddress> = unapproved.map(|(id, _)| id).collect();
        Error::all(ids.iter().map(|id| exceeded_error(plan, id, "widens permissions")).collect())
    }
}

/// Returns the id of the resource and a digest for each permission that a plan widens.
fn widened_permissions(plan: &Plan, record: &Record) -> impl Iterator<Item = (ResourceAddress, Digest)> {
    // No input is treated as uncertain, so the properties are taken as they are planned.
    let no_worst_cases = BTreeMap::new();
    // A role that loses a policy with a `Deny` gets wider permissions too, so the comparison needs these policies.
    let ids_with_denials = permission_changes::ids_with_denials(record).collect();
    let entries = permission_changes::widened(plan, &ids_with_denials, &no_worst_cases);
    entries.into_iter().map(|permission| {
        (permission.id.as_str().into(), Digest::compute(serde_json::json!(permission).to_string().as_bytes()))
    })
}

fn exceeded_error(plan: &Plan, address: &ResourceAddress, how: &str) -> Error {
    outdated(&format!(
        "some values became known only during the deploy. With them, `{address}` {how}, which the approved plan did not show"
    ))
    .location(&TemplateLocation::stack(plan.key.stack.as_str()).at(address))
}
