//! The one place that decides whether the plan of a run may be carried out.
//!
//! The `resolve` function calls [`judge`] before anything changes. It runs the checks of this folder, and returns a
//! [`Verdict`] with all refusals: a dry run shows them, and a real run fails with the first. The order of the checks is
//! therefore the order in which users see errors. A run without refusals also needs the verdict, because it has the
//! decisions that the later steps of each stack follow (`PreparedStack`).

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::bound::{Bound, ReviewedPermissions};
use super::consumers::{check_destroy, check_importers_in_cloudformation};
use super::snapshots::{StrandedSnapshot, warnings_of_stranded_snapshots};
use crate::error::{Cause, Code, Error, Result};
use crate::name::RecordKey;
use crate::next_command::NextCommand;
use crate::references::edges::{EdgeKind, Edges};
use crate::references::scan;
use crate::run::documents::config::{DeployTask, DestroyTask, StackConfig, Task};
use crate::run::guards::ApprovedPlan;
use crate::run::guards::rules;
use crate::run::guards::saved_plan::{check_bases, id_of};
use crate::run::moves::expiring_stacks;
use crate::run::moves::unfinished::{refusal_to_destroy_destination, refusal_to_destroy_source};
use crate::run::plan::{
    Deployment, ExternalState, Prediction, PreparedStack, RunPlan, StackPlan, Work,
    termination_protection_error,
};
use crate::run::selection::Records;
use crate::run::{Action, StackReason, id_in_run};
use crate::stack_plan::removal::losses::loses_data;
use crate::stack_plan::values::regional_exports;
use crate::stack_plan::view::{StackView, approval};
use crate::stack_plan::{Operation, Plan, Step, changes_permissions};
use crate::state::Record;

const HINT_OF_DESTROY: &str =
    "run the command with `--dry-run`, which prints a plan and its id; then give that id to `--plan`";

/// The refusals of a plan, and the results that the steps of its stacks need if there are none.
#[derive(Debug, Default)]
pub struct Verdict {
    /// A run fails with the first of these.
    pub refusals: Vec<Refusal>,
    /// What a dry run says about the checks that it has passed.
    pub notices: Vec<String>,
    /// The id of the plan of a destroy, if a rule asks for one.
    pub plan_id: Option<String>,
    /// What the later steps have to know about each stack, by its id. Stacks with only defaults are omitted.
    pub stacks: BTreeMap<String, PreparedStack>,
    /// The ARN of the administrator's review function, if it still has to be asked. The plan is then judged again
    /// with its response.
    pub reviewer: Option<String>,
}

#[derive(Debug)]
pub struct Refusal {
    /// The stack with whose plan the refusal is shown. It is `None` for a refusal of the whole run.
    pub stack: Option<RecordKey>,
    pub error: Error,
}

impl Verdict {
    /// Fails if the run is refused.
    ///
    /// # Errors
    /// Returns the first refusal, combined with the directly following ones of the same kind: about a stack, or about
    /// the run.
    pub fn check(&self) -> Result<()> {
        let Some(first) = self.refusals.first() else {
            return match &self.reviewer {
                Some(_) => Err(Error::new(
                    Code::InternalError,
                    "the deploy is stopped, because cdkd did not call the review function, which your \
                     administrators have set up to check deploys",
                )),
                None => Ok(()),
            };
        };
        let is_about_stack = first.stack.is_some();
        let leading_of_same_kind =
            self.refusals.iter().take_while(|refusal| refusal.stack.is_some() == is_about_stack);
        let errors = leading_of_same_kind.map(|refusal| refusal.error.clone()).collect();
        // `combine_errors` also merges the lists of consumers, and the commands that destroy them.
        if is_about_stack { scan::combine_errors(errors) } else { Error::all(errors) }
    }

    /// Adds refusals of the whole run. Callers also pass an `Option`, where `None` means that the check has passed.
    fn refuse(&mut self, errors: impl IntoIterator<Item = Error>) {
        self.refusals.extend(errors.into_iter().map(|error| Refusal { stack: None, error }));
    }

    fn refuse_stack(&mut self, key: &RecordKey, errors: impl IntoIterator<Item = Error>) {
        self.refusals.extend(errors.into_iter().map(|error| Refusal { stack: Some(key.clone()), error }));
    }
}

/// Checks a plan, and returns all refusals. They concern consumers and export names, termination protection,
/// ownership, moves, the loss of data, the approval, the installation's rules and alarms.
pub fn judge(plan: &RunPlan<'_>, external: &ExternalState<'_>) -> Verdict {
    let mut judge =
        Judge { plan, external, edges: Edges::from_extracts(&external.records), verdict: Verdict::default() };
    match &plan.config.task {
        Task::Deploy(task) => judge.check_deploy_stacks(task),
        Task::Destroy(task) => judge.check_destroy_stacks(task),
    }

    judge.verdict.refuse(plan.refusals_of_owners(external));
    judge.verdict.refuse(plan.refusals_of_losses());
    // The views (the plan as users see it) are built only if the run has an approval level, rules or alarms to check.
    if plan.guards.need_views() {
        judge.check_guards_of_changes();
    }

    if plan.is_dry_run() {
        judge.add_predictions();
    }
    judge.verdict
}

/// Demands an approval if a deploy takes stacks from the apps that own them. The records alone show that, so this
/// check runs before assets are published, locks are taken or a plan is made. It is no part of `judge`: the function
/// `read-assembly` calls it if the input has `keep_owners`.
pub fn judge_owners(stacks: &[StackConfig], records: &Records) -> Result<()> {
    let mut stacks_changing_owner = Vec::new();
    for (key, record) in records {
        let Some(owner) = record.as_ref().and_then(Record::deploy).and_then(|deploy| deploy.app) else {
            continue;
        };
        let Some(stack) = stacks.iter().find(|stack| stack.key() == *key) else { continue };

        let has_same_owner = stack.app.as_ref().is_some_and(|app| app.name == owner.name);
        if !has_same_owner {
            stacks_changing_owner.push(key.stack.to_string());
        }
    }

    if stacks_changing_owner.is_empty() {
        return Ok(());
    }
    Err(needs_approval(&format!("it changes which app owns {}", stacks_changing_owner.join(", "))))
}

fn needs_approval(reason: &str) -> Error {
    Error::new(Code::ApprovalRequired, format!("the deploy needs an approval, because {reason}"))
        .hint(format!("read the plan that {} prints, and run the command at its end", NextCommand::plan()))
}

fn not_imported_error(key: &RecordKey) -> Error {
    Error::new(Code::CannotRelease, format!(
        "{key} cannot be handed over to CloudFormation, because CloudFormation has not imported its resources"))
        .hint(format!("do not set `handOver` in the input of an execution yourself; \
             to return the stack to CloudFormation, run {}", NextCommand::release([key]).alone()))
}

/// Runs the checks, and collects their results in `verdict`.
struct Judge<'j> {
    plan: &'j RunPlan<'j>,
    external: &'j ExternalState<'j>,
    /// The dependencies between stacks, from all records that were read.
    edges: Edges,
    verdict: Verdict,
}

impl Judge<'_> {
    /// Runs the checks that only a deploy needs, and fills in `Verdict::stacks`.
    fn check_deploy_stacks(&mut self, task: &DeployTask) {
        let plan = self.plan;
        // A dry run has noted the errors with which a real deploy would have failed before planning.
        self.verdict.refuse(task.refusals_as_errors());
        self.verdict.refuse(plan.refusals_of_protected_stacks());
        self.verdict.refuse(plan.refusals_of_lost_parameters());
        self.verdict.refuse(
            plan.stacks.iter().flat_map(|stack| regional_exports::refusals(stack.plan(), stack.record())),
        );
        let stranded = plan.stranded_snapshots();
        self.verdict.refuse(stranded.iter().filter_map(StrandedSnapshot::refusal));

        self.check_moves_of_leaving_stacks();
        // The *basis* of a stack is what its plan was made from. A saved plan is valid only while that is unchanged.
        if let Some(ApprovedPlan::Deploy(approved)) = &plan.guards.approved {
            self.verdict.refuse(check_bases(approved, &plan.bases(self.external)).err());
        }

        let after_permissions = stacks_after_permission_changes(plan);
        for stack in &plan.stacks {
            let Some(deployment) = stack.deployment() else { continue };
            let mut prepared = self.prepare_stack(stack, deployment);
            if !plan.is_dry_run() {
                // A dry run gets these warnings from its views instead.
                prepared.warnings.extend(warnings_of_stranded_snapshots(&stranded, stack.key()));
                prepared.warnings.extend(plan.warnings_of_alarms(stack));
            }
            prepared.follows_permissions = after_permissions.contains(stack.key());

            // This check also fills in the part of `prepared` about exports.
            let errors = plan.check_consumers(deployment, self.external, &mut prepared);
            self.verdict.refuse_stack(stack.key(), errors);
            self.verdict.refuse_stack(stack.key(), check_side_effects(task, deployment).err());

            if prepared != PreparedStack::default() {
                self.verdict.stacks.insert(id_in_run(stack.key()), prepared);
            }
        }

        self.verdict.refuse(plan.refusals_of_retired_exports());
        self.verdict.refuse(plan.moves.all_refusals(plan.stacks.iter().map(StackPlan::plan)));
        let stacks: Vec<_> = plan.deployments().map(|deployment| &deployment.stack).collect();
        self.verdict.refuse(expiring_stacks::refusals(&stacks, &plan.moves.decided));
    }

    /// Refuses a deploy that removes a stack whose move to a *partner*, a stack outside of the run, is unfinished.
    /// Unlike `check_moves_of_destroyed_stack`, this looks only at moves out of the stack.
    fn check_moves_of_leaving_stacks(&mut self) {
        for stack in self.plan.stacks.iter().filter(|stack| stack.reason().leaves()) {
            for (partner_key, partner_record) in &self.external.partners {
                let refusal =
                    refusal_to_destroy_source(stack.key(), stack.record(), partner_key, partner_record);
                self.verdict.refuse(refusal);
            }
        }
    }

    /// Returns what the steps of a stack have to know, apart from its exports.
    fn prepare_stack(&self, stack: &StackPlan, deployment: &Deployment) -> PreparedStack {
        let plan = self.plan;
        let key = stack.key();
        let mut warnings = plan.moves.notes(key);
        if !deployment.stack.recreate.is_empty() {
            let consumers = plan.outside_dependents(key, &self.edges, &[EdgeKind::Import, EdgeKind::Read]);
            if !consumers.is_empty() {
                warnings.push(format!(
                    "this deploy recreates resources of {key}. These stacks read from it, and keep the old values until you deploy \
                     them: {}",
                    consumers.join(", ")
                ));
            }
        }

        warnings.extend(plan.warning_of_dependents(stack, &self.edges));
        warnings.extend(regional_exports::warnings(stack.plan()));
        // The views of a dry run have these warnings already.
        if !plan.is_dry_run() {
            warnings.extend(stack.warnings_of_empty_successors());
            warnings.extend(plan.warnings_of_readers(stack, self.external));
        }

        // The imports of existing resources that the input names are in `run.json`. Only the others are passed on.
        let mut existing = deployment.stack.existing.clone();
        existing.retain(|address, _| !deployment.stack.stack.inputs.config.existing.contains_key(address));

        PreparedStack {
            warnings,
            existing,
            recreate: deployment.stack.recreate.clone(),
            allowed_leftovers: deployment.stack.allowed_leftovers.clone(),
            held_by_leftovers: deployment.stack.held_by_leftovers.clone(),
            retire: deployment.stack.exports_to_retire.clone(),
            bound: Bound::from_plan(&plan.guards, stack.plan()),
            permissions: ReviewedPermissions::from_plan(&plan.guards, stack),
            inherited_expiry: deployment.stack.inherited_expiry,
            users: plan.users_of_deleted_resources(stack),
            awaits_dependents: plan.awaits_dependents(stack),
            ..PreparedStack::default()
        }
    }

    /// Runs the checks that only a destroy needs.
    fn check_destroy_stacks(&mut self, task: &DestroyTask) {
        let plan = self.plan;
        let external = self.external;

        // If cdkd gave up a stack that CloudFormation has not imported, its consumers would be left without a
        // producer.
        if !external.not_imported.is_empty() {
            self.verdict.refuse(external.not_imported.iter().map(not_imported_error));
            return;
        }

        // In a hand-over CloudFormation has imported the stacks, so their consumers lose nothing.
        if !task.hand_over {
            self.check_consumers_of_destroyed_stacks();
        }

        // If all resources are retained, nothing is deleted, not even the proxy stack that provides exports to
        // CloudFormation.
        let deleted_stacks = if task.retain_all { &[] } else { &plan.stacks[..] };
        let importer_errors = deleted_stacks.iter().filter_map(|stack| {
            check_importers_in_cloudformation(stack.key(), external, |importer| plan.has_stack(&importer.key))
                .err()
        });

        self.verdict.refuse(scan::combine_errors(importer_errors.collect()).err());
        // A dry run has noted the errors for the locks that a real destroy would not get.
        self.verdict.refuse(task.refusals.iter().map(Cause::to_error));
        for stack in deleted_stacks {
            self.check_moves_of_destroyed_stack(stack);
        }

        if task.conditions.only_if_expired {
            for stack in &plan.stacks {
                self.check_expired_and_unused(stack);
            }
        }

        if let Some(ApprovedPlan::Destroy(given_plan_id)) = &plan.guards.approved
            && !plan.has_id_of_destroy(given_plan_id, external)
        {
            let message = "the plan is out of date: the destroy would now delete or retain different resources, or \
                affect different stacks that read its outputs";
            self.verdict.refuse([Error::new(Code::PlanOutdated, message).hint(HINT_OF_DESTROY)]);
        }
        self.verdict.refuse(plan.refusals_of_protected_stacks());
    }

    /// Refuses a destroy if stacks outside of it use its exports or resources.
    fn check_consumers_of_destroyed_stacks(&mut self) {
        let mut producers = Vec::new();
        for stack in &self.plan.stacks {
            if let Work::Destroy(destruction) = &stack.work
                && destruction.intent.takes_from_others()
            {
                producers.push(&destruction.intent);
            }
        }
        self.verdict.refuse(check_destroy(&producers, &self.plan.config.stacks(), self.external).err());
    }

    /// Refuses to destroy a stack while a move into it or out of it is unfinished, and the other stack is outside of
    /// the run.
    fn check_moves_of_destroyed_stack(&mut self, stack: &StackPlan) {
        let key = stack.key();
        for (partner_key, partner_record) in &self.external.partners {
            self.verdict.refuse(refusal_to_destroy_destination(
                key,
                stack.record(),
                partner_key,
                partner_record,
            ));
            self.verdict.refuse(refusal_to_destroy_source(key, stack.record(), partner_key, partner_record));
        }
    }

    /// Checks again that a scheduled destroy may remove a stack. A deploy may have extended the expiry or added a
    /// reader since the schedule started this run.
    fn check_expired_and_unused(&mut self, stack: &StackPlan) {
        let key = stack.key();
        let has_expired = stack.record().expiry().is_some_and(|expires_at| expires_at <= self.external.now);
        if !has_expired {
            let message = format!(
                "{key} has not expired, so the scheduled destroy leaves it alone; nothing has to be done"
            );
            self.verdict.refuse([Error::new(Code::PlanOutdated, message)]);
        }
        self.verdict.refuse(self.plan.check_unused(key, &self.edges, self.external).err());
    }

    /// Adds what AWS will probably refuse. Only a dry run reports that; a real deploy lets AWS decide.
    fn add_predictions(&mut self) {
        for Prediction { stack, errors, warnings } in self.external.predictions {
            self.verdict.refuse_stack(stack, errors.iter().cloned());

            if !warnings.is_empty() {
                self.verdict.stacks.entry(id_in_run(stack)).or_default().warnings.extend_from_slice(warnings);
            }
        }
    }

    /// Checks the guards that apply only if a stack changes: the approval, the installation's rules and the alarms.
    fn check_guards_of_changes(&mut self) {
        let plan = self.plan;
        let views = plan.views(self.external);
        self.check_approval(&views);

        // A stack whose steps are only checks has a view without changes. It counts too, because a check becomes an
        // update if a value that its resource refers to changes.
        let changing_stacks =
            plan.stacks.iter().zip(&views).filter(|(stack, view)| view.changes || stack.plan().has_steps());
        let changing: Vec<RecordKey> = changing_stacks.map(|(stack, _)| stack.key().clone()).collect();
        if changing.is_empty() {
            return;
        }
        self.check_saved_plan_rule(&changing);
        self.check_alarms(&changing);
        self.check_review(&changing);
    }

    /// Refuses a plan that needs an approval.
    fn check_approval(&mut self, views: &[StackView]) {
        let guards = &self.plan.guards;
        // With `stops_to_ask`, the run stops for all that `cdkdctl` would ask a user at a terminal to confirm.
        // Otherwise only the approval level counts.
        let reason = if guards.stops_to_ask {
            approval::first_question(views, guards.approval, self.external.predicts_refusal())
        } else {
            approval::reason(views, guards.approval)
        };

        if let Some(reason) = reason {
            let error = needs_approval(&reason);
            // An interactive client reacts to this error by making a plan, which shows the other refusals. So this
            // error comes first.
            let position = if guards.stops_to_ask { 0 } else { self.verdict.refusals.len() };
            self.verdict.refusals.insert(position, Refusal { stack: None, error });
        }
    }

    /// Refuses the run if an alarm is missing or has gone off.
    fn check_alarms(&mut self, changing: &[RecordKey]) {
        let error = match &self.external.alarm {
            None => return,
            Some(Err(read_error)) => read_error.clone(),
            Some(Ok(problem)) => {
                // The hint names the changing stacks that were deployed before.
                let deployed = self.plan.stacks.iter().filter(|stack| stack.record().was_deployed());
                let changing_and_deployed: Vec<RecordKey> =
                    deployed.map(StackPlan::key).filter(|key| changing.contains(key)).cloned().collect();
                problem.before_deploy(&changing_and_deployed)
            }
        };
        self.verdict.refuse([error]);
    }

    /// Applies the response of the review function. The core cannot call that function, so the plan is judged twice:
    /// the first verdict only names it in `reviewer`, and the second finds the response in `external.review`.
    fn check_review(&mut self, changing: &[RecordKey]) {
        let plan = self.plan;
        let Some(function) = plan.guards.rules.reviewer(changing) else { return };
        match self.external.review.clone().map(rules::verdict) {
            Some(Ok(())) => self.verdict.notices.push("the review function allows this plan".to_owned()),
            Some(Err(refusal)) => self.verdict.refuse([refusal]),
            // The function is not asked about a real run that is refused anyway.
            None if !plan.is_dry_run() && !self.verdict.refusals.is_empty() => {}
            None => self.verdict.reviewer = Some(function.to_owned()),
        }
    }

    /// Checks the rule that some stacks change only by a saved plan. A dry run makes that plan, so it gets only a
    /// notice.
    fn check_saved_plan_rule(&mut self, changing: &[RecordKey]) {
        let plan = self.plan;
        let guards = &self.plan.guards;
        if guards.approved.is_some() {
            return;
        }

        let is_destroy = matches!(plan.config.task, Task::Destroy(_));
        let hint_of_deploy = format!(
            "make a plan with {}, or by adding `--dry-run` to this command, and then run the command at its end",
            NextCommand::plan()
        );
        let hint = if is_destroy { HINT_OF_DESTROY } else { &hint_of_deploy };
        // `None` means that the rule covers none of the changing stacks.
        let Some(refusal) = guards.rules.refuse_unsaved(changing, hint) else { return };
        if !plan.is_dry_run() {
            self.verdict.refuse([refusal]);
        } else if is_destroy {
            let id = plan.id_of_destroy(self.external);
            self.verdict.notices.push(format!("{}: add `--plan {id}` to the command", refusal.message()));
            self.verdict.plan_id = Some(id);
        } else {
            self.verdict.notices.push(refusal.message().to_owned());
        }
    }
}

impl RunPlan<'_> {
    /// Returns the plan id of a destroy: a digest of its steps, of the `AWS::StackId` of each stack, and of the
    /// stacks that lose a value.
    fn id_of_destroy(&self, external: &ExternalState<'_>) -> String {
        let mut facts_by_stack = BTreeMap::new();
        for stack in &self.stacks {
            let stack_id =
                stack.record().deploy().filter(|deploy| deploy.deployed).map(|deploy| deploy.stack_id);
            facts_by_stack
                .insert(stack.key().to_string(), (stack_id, self.readers_losing_resources(stack, external)));
        }
        id_of(json!([self.id_of_steps(), facts_by_stack]).to_string().as_bytes())
    }

    /// Whether `given` is the plan id of this destroy. The id of the steps alone is accepted too, because earlier
    /// versions of cdkd have printed that.
    fn has_id_of_destroy(&self, given: &str, external: &ExternalState<'_>) -> bool {
        [self.id_of_destroy(external), self.id_of_steps()].iter().any(|id| id.eq_ignore_ascii_case(given))
    }

    /// Returns a digest of only the steps of a destroy.
    fn id_of_steps(&self) -> String {
        rules::id_of_destroy(self.stacks.iter().map(StackPlan::plan))
    }

    fn refusals_of_protected_stacks(&self) -> impl Iterator<Item = Error> {
        self.stacks.iter().filter_map(|stack| self.refusal_if_protected(stack))
    }

    /// Returns the end of a hint: the command that makes this rollback after the user has deployed once more. It names the rollback
    /// point, because a plain rollback would undo that new deploy. If the rollback only removes stacks, the command is a destroy.
    fn command_to_repeat_rollback(&self) -> String {
        let Some(resources) = self.deployments().find_map(|deployment| deployment.stack.rollback_resources())
        else {
            let leaving = self.stacks.iter().filter(|stack| stack.reason() == StackReason::Leaving);
            return format!("run {}", NextCommand::destroy(leaving.map(StackPlan::key)));
        };

        // The stacks are named, because the command would otherwise include those that this rollback leaves out.
        let returning = self.stacks.iter().filter(|stack| stack.reason() != StackReason::Follower);
        format!("run {}", NextCommand::rollback_to(returning.map(StackPlan::key), &resources.point.name()))
    }

    /// Refuses to remove a stack with termination protection (requirement P13). The source stack of a move is checked
    /// with the moves, and so this tests for `Leaving` rather than with `leaves`.
    fn refusal_if_protected(&self, stack: &StackPlan) -> Option<Error> {
        if stack.reason() != StackReason::Leaving {
            return None;
        }

        let error = termination_protection_error(stack.key(), stack.record())?;
        match self.config.action() {
            // cdkd only stops managing the stack, and deletes nothing.
            Action::Forget => None,
            Action::Destroy | Action::Expire => Some(error),
            // As in CloudFormation, termination protection does not prevent rolling back the creation of a stack.
            Action::Rollback if stack.record().is_new() => None,
            Action::Rollback => Some(error.hint(format!(
                "the rollback would destroy this stack. To keep it, roll back only the other stacks. To \
                 let it be destroyed, deploy it with `terminationProtection: false` and then {}",
                self.command_to_repeat_rollback()
            ))),
            Action::Deploy | Action::Adopt | Action::Redeploy => Some(error.hint(
                "this deploy would destroy the stack, because the app no longer has it. To keep the \
                 stack, put it back into the app. To destroy it, put it back, deploy it once with \
                 `terminationProtection: false`, and remove it again",
            )),
        }
    }
}

/// Returns the stacks that depend on one whose IAM permissions change. Such changes take time to spread, also to the
/// resources of later stacks (requirement P25).
fn stacks_after_permission_changes(plan: &RunPlan<'_>) -> BTreeSet<RecordKey> {
    let changing_permissions =
        plan.stacks.iter().filter(|stack| stack.plan().applies.iter().any(changes_permissions));
    let order: Edges = plan.config.order_edges().into_iter().collect();
    order.dependents(changing_permissions.map(StackPlan::key))
}

/// Refuses a plan that does more than its command asks for. Each method of `stack` finds out by itself whether it
/// applies to this kind of run, and passes otherwise.
fn check_side_effects(task: &DeployTask, deployment: &Deployment) -> Result<()> {
    let Deployment { stack, planned } = deployment;

    // A run that only releases resources, abandons leftovers or reverts drift must not change anything else.
    if task.requests.only_forgets {
        check_only_forgets(&planned.plan)?;
        stack.check_giving_up(&planned.plan)?;
    } else {
        stack.check_revert(&planned.plan)?;
    }

    // A redeploy of a stored revision must not remove resources unasked.
    stack.check_removals_of_redeploy(planned)
}

/// Refuses deletes and replacements in a run that should only remove resources from the record. Such a run deploys
/// the template of the last successful deploy.
fn check_only_forgets(plan: &Plan) -> Result<()> {
    let removes_or_loses_data =
        |step: &&Step| matches!(step.operation, Operation::Delete | Operation::Replace) || loses_data(step);
    let Some(step) = plan.steps().find(removes_or_loses_data) else { return Ok(()) };
    let message = format!(
        "cdkd cannot stop managing the resources that you named in {}. To do so, it has to redeploy the \
         stack's last successful template, and that would also delete or replace `{}`",
        plan.key, step.address
    );
    Err(Error::new(Code::CannotRelease, message).hint("deploy the app first, and run this command again"))
}
