//! Carries out one create, update or replace step of a plan. `phases` calls [`Deploy::apply`] for each step.
//!
//! The plan was made before some values were known. So a step evaluates the template again, compares the result (the
//! [`Target`]) with the state record, and only then decides what to do. A step may run again in a later invocation, and
//! continues where it has stopped.
//!
//! `apply` first recovers an *open* call (one that the journal has without an outcome) and locks the physical resource.
//! Then `converge` chooses between `create`, `update` and `replace`.
//!
//! Throughout, `step.before` is the resource state that the plan has seen, and `state` is the one that the record has
//! now. For example, a step replaces the queue A by B, and its invocation dies. When the step runs again, `step.before`
//! is still A, but `state` is B, which matches the target. So nothing is created a second time.
//!
//! - `evaluation` evaluates the template, and builds the target.
//! - `replacement` checks that a replacement is allowed, and makes it.
//! - `failed_update` decides whether the deploy goes on after a failed update.
//! - `nested_stack` records a nested stack.

mod evaluation;
mod failed_update;
mod nested_stack;
mod replacement;

use std::collections::BTreeSet;

use indexmap::IndexMap;

use self::failed_update::only_undoes_failed_update;
use super::adoption::record::Adoption;
use super::engine::{Engine, return_if_unfinished};
use super::phases::DeployOptions;
use super::steps::StepEnd;
use super::target::Target;
use crate::address::ResourceAddress;
use crate::arn::execution_name;
use crate::error::{Code, Error, Result};
use crate::protocol::call::End;
use crate::protocol::recorded::{RecordedResource, put};
use crate::provider::Fault;
use crate::resource_types::facts;
use crate::run::documents::done::Work;
use crate::schema;
use crate::stack_plan::identity::ResourceIdentity;
use crate::stack_plan::live::owners::with_planned_lists;
use crate::stack_plan::rollback::resources::RollbackResources;
use crate::stack_plan::{self, Operation, Plan, RequiredChange, Step, identity};
use crate::state::ResourceState;
use crate::template::{Resource, StackTree};

/// A plan that is being applied, with the templates of the stack and its nested stacks.
pub(super) struct Deploy<'d> {
    pub engine: &'d Engine<'d>,
    pub tree: &'d StackTree<'d>,
    pub plan: &'d Plan,
    /// For each resource, by its id, the resources of the same stack on which it depends.
    pub needs: IndexMap<ResourceAddress, Vec<ResourceAddress>>,
    /// The roles and policies that this run may create or change, and the resources that depend on them.
    pub new_permissions: BTreeSet<ResourceAddress>,
    /// The resources that this run creates or replaces, and the resources that depend on them.
    pub new_dependencies: BTreeSet<ResourceAddress>,
    /// The slow new resources, such as a `CloudFront` distribution, that AWS may finish after the run has ended. `new`
    /// leaves this empty, and `phases` fills it.
    pub stabilize_later: BTreeSet<ResourceAddress>,
    /// Set if the run takes the stack over from CloudFormation.
    pub adoption: Option<Adoption<'d>>,
    /// What the stack goes back to, if the run is a rollback.
    pub rollback_resources: Option<&'d RollbackResources>,
    /// Whether the run is a rollback, or repeats the templates and parameters of the last successful deploy. Only a
    /// rollback also has `rollback_resources`.
    pub is_return_to_earlier_version: bool,
    /// The name of the run.
    pub run: &'d str,
}

impl<'d> Deploy<'d> {
    pub fn new(
        engine: &'d Engine<'d>,
        tree: &'d StackTree<'d>,
        plan: &'d Plan,
        options: &DeployOptions<'d>,
    ) -> Result<Self> {
        let needs = tree.dependencies()?;
        // `stored_templates` lists the templates that are the same as in the stack's stored revision.
        let has_same_templates =
            tree.stacks().all(|(path, _)| plan.stored_templates.iter().any(|stored| stored == path));
        let repeats_last_deploy = has_same_templates
            && engine.record().deploy().is_some_and(|deploy| deploy.parameters == plan.parameters.stored());

        Ok(Self {
            engine,
            tree,
            plan,
            new_permissions: stack_plan::with_new_permissions(&plan.applies, &needs, options.reads_from_run),
            new_dependencies: stack_plan::with_new_dependencies(
                &plan.applies,
                &needs,
                options.reads_from_run,
            ),
            stabilize_later: BTreeSet::new(),
            needs,
            adoption: options.adoption,
            rollback_resources: options.rollback_resources,
            is_return_to_earlier_version: options.rollback_resources.is_some() || repeats_last_deploy,
            run: execution_name(options.execution),
        })
    }

    /// Creates, updates or replaces one resource, so that it is as the template says.
    pub async fn apply(&self, step: &Step) -> Result<StepEnd> {
        let engine = self.engine;
        let address = &step.address;

        // Both facts come from the open calls, so they are noted before the recovery ends these calls.
        let continues_create = step.operation == Operation::Create && engine.has_open_call(address);
        let has_begun_early = self.has_early_call(address);

        // An earlier invocation may have left a call open. Its error is not returned yet, because the step may still go
        // on with a replacement, or `handle_failed_update` may turn the error into a warning.
        let earlier_failure = match engine.recover_calls_of_this_run(address).await {
            Ok(End::Unfinished) => return Ok(StepEnd::Unfinished),
            Ok(End::Done) => None,
            Err(error) if has_begun_early && self.can_try_again(step, &error) => {
                // The create was sent early, before the stack's dependencies were deployed, and gets a second try.
                // Other steps may already have used the id of the failed resource. So this invocation ends, and the
                // next invocation repeats all steps with the id of the new resource.
                engine.warn_of_early_failure(address, &error);
                engine.interrupt();
                return Ok(StepEnd::Unfinished);
            }
            Err(error) => Some(error),
        };

        let Some((_, resource)) = self.tree.resource(address) else {
            let message = format!("the plan includes `{address}`, but the template does not");
            return Err(Error::new(Code::InternalError, message));
        };

        let is_nested_stack = self.tree.stack(&address.nested_stack()).is_ok();
        if is_nested_stack {
            return match earlier_failure {
                Some(error) => Err(error),
                None => self.record_nested_stack(step, resource).await,
            };
        }

        // Two kinds of failure of the earlier call can lead to a replacement:
        // - `ReplacementDenied`: CloudFormation needed to replace the resource, and cdkd had not allowed that yet.
        // - `NotUpdatable`: AWS cannot make the change in place.
        // Any other failure ends the step.
        //
        // An error of `target` is not returned yet, because such a failure takes precedence over it.
        let target = self.target(step, resource).await;
        let mut replacement_was_denied = false;
        let mut refused_update = None;
        if let Some(error) = earlier_failure {
            match Fault::from_error(&error) {
                Fault::ReplacementDenied => replacement_was_denied = true,
                Fault::NotUpdatable => refused_update = Some(error),
                _ => {
                    let (Some(state), Ok(Some(target))) = (engine.resource(address), target) else {
                        return Err(error);
                    };
                    return self.handle_failed_update(&target, &state, error).await;
                }
            }
        }

        let Some(mut target) = target? else { return Ok(StepEnd::TooEarly) };
        // The record may have the mask `***` where the target has a dynamic reference to the same password. This
        // corrects the record, so that `converge` does not see a change there.
        Box::pin(self.compare_masked_values(step, &target)).await?;
        if replacement_was_denied {
            target = self.with_replacement_allowed(step, &target).await?;
        }

        if must_wait_for_permissions(step, &target) {
            engine.wait_for_permissions().await;
        }

        let identities = self.identities_to_lock(&target);
        let Some(_locked) = engine.lock_and_recover(&identities).await? else {
            return Ok(StepEnd::Unfinished);
        };

        let end = match refused_update {
            Some(error) => {
                let Some(state) = engine.resource(address) else { return Err(error) };
                Box::pin(self.replace_or_fail(step, &target, &state, error)).await?
            }
            None => self.converge(step, &target, resource).await?,
        };

        // The recovered call has done all the work, which still counts as the create of this step.
        if continues_create && end == StepEnd::Unchanged {
            return Ok(StepEnd::Did(Work::Create));
        }
        self.check_unannounced_replacement(step, end).await
    }

    /// Returns the identities (type and name) of the desired and the current resource. The locks on these identities
    /// keep two steps from changing one physical resource at the same time. For example, two `AWS::S3::BucketPolicy`
    /// resources for the same bucket both write the single policy of that bucket.
    fn identities_to_lock(&self, target: &Target<'_>) -> BTreeSet<ResourceIdentity> {
        let mut desired_resources = identity::described(target.type_name(), &target.desired);
        if let Some(state) = self.engine.resource(target.address) {
            // An item in the `Policies` of a role is an inline policy, which an `AWS::IAM::Policy` could write too.
            desired_resources.extend(identity::embedded_attachments(&state, &target.desired));
        }

        let desired_identities = desired_resources.into_iter().map(|physical| physical.identity);
        desired_identities.chain(self.engine.identities_of(target.address)).collect()
    }

    /// Compares the recorded resource with its target, and creates, updates or replaces it. This may do less than the
    /// plan has shown, but not more. For example, a planned update is skipped if a value that the plan did not know
    /// turns out to be unchanged.
    async fn converge(&self, step: &Step, target: &Target<'_>, resource: &Resource) -> Result<StepEnd> {
        let engine = self.engine;
        if step.operation == Operation::Adopt {
            return engine.adopt(step, target, resource, self.run, self.adoption).await;
        }

        // An earlier invocation may have recorded the resource while its create still ran. If that create has failed since, the
        // resource is deleted first.
        return_if_unfinished!(engine.discard_unfinished(target.address).await?);
        let work_if_new = if step.before.is_some() { Work::Replace } else { Work::Create };

        // The plan may reuse a resource of an earlier deploy instead of creating one, such as a retained table.
        if let Some(earlier) = Box::pin(self.planned_reuse(step, target)).await? {
            let current = engine.resource(target.address);
            let end = Box::pin(engine.reuse(target, earlier, current.as_ref())).await?;
            return Ok(end.did(work_if_new));
        }

        let no_old_resource = None;
        let Some(state) = engine.resource(target.address) else {
            return Ok(self.create(step, target, no_old_resource).await?.did(work_if_new));
        };
        if state.type_name() != target.type_name() {
            return Ok(self.create(step, target, Some(&state)).await?.did(work_if_new));
        }

        // An earlier invocation of this run could not undo a failed update, and has warned of that (see
        // `handle_failed_update`). Only the next run tries again.
        let has_undo_failed_in_this_run = state.failed_rollback() == Some(engine.nonce_of_run());
        if has_undo_failed_in_this_run && only_undoes_failed_update(&state, target) {
            return Ok(StepEnd::Unchanged);
        }

        // A resource is *doubtful* if it may be gone, as after a failed delete. It is then read, and created again if
        // it is missing.
        let Some(state) = engine.recheck_if_doubtful(&RecordedResource::live(target.address, &state)).await?
        else {
            return Ok(self.create(step, target, no_old_resource).await?.did(work_if_new));
        };
        // A *snapshot*, such as a Lambda version, may have to be renewed because what it captures has changed.
        if let Some(end) = Box::pin(self.renew_snapshot(step, target, &state)).await? {
            return Ok(end);
        }

        // A *forced* step replaces its resource because `--recreate` names it. It replaces only the resource that the
        // plan has seen. Otherwise a repeated invocation would replace the new resource too.
        if step.is_forced() && step.before.as_ref().is_some_and(|old| old.is_same_resource(&state)) {
            return self.replace(step, target, &state).await;
        }

        match target.required_change(&state) {
            // Only the record changes, for example for another `DeletionPolicy`.
            RequiredChange::Same
                if stack_plan::has_outdated_metadata(&state, resource, &target.dependencies) =>
            {
                let new_state = target.state_with_new_policies(&state);
                Ok(engine.change_record(vec![put(target.address, new_state)]).await?.did(Work::Note))
            }
            RequiredChange::Same => Ok(StepEnd::Unchanged),
            // For example, a drift revert has recorded a policy that was added to a role by hand, so that this update
            // removes the policy. If an `AWS::IAM::Policy` has declared the same policy since, the policy has to stay.
            // `with_planned_lists` takes such lists from the plan, which has left the policy out.
            RequiredChange::Update { .. } => {
                let state = self.with_note_of_overwritten_import(with_planned_lists(state, step));
                self.update(step, target, &state).await
            }
            RequiredChange::Replace { because } => {
                stack_plan::check_identity(&target.schema, &state, &target.desired, &because)?;
                self.replace(step, target, &state).await
            }
        }
    }

    /// Notes this run in a resource that still has the differences with which it was imported.
    fn with_note_of_overwritten_import(&self, mut state: ResourceState) -> ResourceState {
        if state.is_as_imported() {
            state.change_cdkd_metadata(|metadata| {
                metadata.import_overwritten_by.set(Some(self.run.to_owned()));
            });
        }
        state
    }

    /// Updates a resource. If AWS cannot make the change in place, this may replace the resource instead.
    ///
    /// Some providers, such as CloudFormation, replace a resource within an update. That needs *consent*
    /// (`replacement_needs_consent`) if other stacks may use the resource through an export, or if its data is
    /// protected. The consent is that [`Self::allow_replacement`] succeeds; the user is not asked.
    async fn update(&self, step: &Step, target: &Target<'_>, state: &ResourceState) -> Result<StepEnd> {
        let engine = self.engine;
        let provider = engine.host.provider(engine.provider_for_patch(target, state, &target.patch(state)));

        // A custom resource gets no consent beforehand, because only its handler's response shows a replacement.
        // `check_unannounced_replacement` checks it afterwards, while the old resource still exists.
        //
        // The recursion ends, because `with_replacement_allowed` clears `replacement_needs_consent`.
        if target.replacement_needs_consent
            && !schema::is_custom(target.type_name())
            && engine.read_with_retries(|| provider.replaces_in_place(state, &target.desired)).await?
        {
            let target = self.with_replacement_allowed(step, target).await?;
            return Box::pin(self.update(step, &target, state)).await;
        }

        let error = match engine.update(target, state).await {
            Ok(end) => return Ok(end.did(Work::Update)),
            Err(error) => error,
        };

        // `replaces_in_place` has foreseen no replacement, but CloudFormation has needed one and was denied it.
        if target.replacement_needs_consent && Fault::from_error(&error) == Fault::ReplacementDenied {
            let state = engine.resource(target.address).unwrap_or_else(|| state.clone());
            let target = self.with_replacement_allowed(step, target).await?;
            return Box::pin(self.update(step, &target, &state)).await;
        }
        self.replace_or_fail(step, target, state, error).await
    }
}

/// Whether a step that starts EC2 instances has to wait until EC2 knows their new role. An instance that boots before
/// that gets no credentials.
fn must_wait_for_permissions(step: &Step, target: &Target<'_>) -> bool {
    let changes_resource =
        matches!(step.operation, Operation::Create | Operation::Replace | Operation::Update);
    changes_resource && target.has_new_permissions && facts(target.type_name()).timing.starts_instances
}
