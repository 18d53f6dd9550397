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

use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde_json::{Map, Value, json};

use super::adoption::record::Adoption;
use super::engine::{Engine, return_if_unfinished};
use super::phases::DeployOptions;
use super::steps::StepEnd;
use super::target::{Target, not_known};
use crate::address::ResourceAddress;
use crate::arn::execution_name;
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::input::options::Wait;
use crate::name::PhysicalId;
use crate::protocol::call::{End, attributes, permission_interval};
use crate::protocol::recorded::{RecordedResource, put};
use crate::provider::{Fault, Subject, choose, schema_of};
use crate::references::unadopted::Address;
use crate::resource_types::{facts, holds_data};
use crate::run::documents::done::Work;
use crate::safeguard::Safeguard;
use crate::schema;
use crate::secrets::placeholders::SecretPlaceholders;
use crate::stack_plan::identity::ResourceIdentity;
use crate::stack_plan::live::compare::{changed_properties, compare, deployed};
use crate::stack_plan::live::owners::with_planned_lists;
use crate::stack_plan::ownership::has_generated_id;
use crate::stack_plan::rollback::resources::RollbackResources;
use crate::stack_plan::{self, Operation, Plan, Recorded, RequiredChange, Step, identity};
use crate::state::tree::NESTED;
use crate::state::{Origin, ResourceState};
use crate::template::{Resource, StackTree, ValueSources};
use crate::value::Node;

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

    /// Detects a replacement that only the response has revealed, as when a custom resource's handler returns a new
    /// physical id. Fails if the replacement is not allowed. The old resource exists until the clean-up.
    async fn check_unannounced_replacement(&self, step: &Step, end: StepEnd) -> Result<StepEnd> {
        if !step.may_replace || end == StepEnd::Did(Work::Replace) {
            return Ok(end);
        }
        let (Some(old), Some(new)) = (&step.before, self.engine.resource(&step.address)) else {
            return Ok(end);
        };
        if !old.is_replaced_by(&new) {
            return Ok(end);
        }

        self.allow_replacement(step).await?;
        self.record_origin_of_replacement(&step.address).await?;
        Ok(if end == StepEnd::Did(Work::Update) { StepEnd::Did(Work::Replace) } else { end })
    }

    /// Changes the origin of an imported custom resource to a create of this run. Call it only after the handler has
    /// replaced the resource. It does nothing for other resources.
    async fn record_origin_of_replacement(&self, address: &ResourceAddress) -> Result<()> {
        if let Some(mut state) = self.engine.resource(address)
            && state.is_imported()
            && schema::is_custom(state.type_name())
        {
            state.set_origin(Some(Origin::Create { run: self.run.to_owned(), mark: None }));
            self.engine.change_record(vec![put(address, state)]).await?;
        }
        Ok(())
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
                self.update(step, target, &with_planned_lists(state, step)).await
            }
            RequiredChange::Replace { because } => {
                stack_plan::check_identity(&target.schema, &state, &target.desired, &because)?;
                self.replace(step, target, &state).await
            }
        }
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

    /// Goes on after a failed update. The resource is replaced if AWS can make the change in no other way.
    async fn replace_or_fail(
        &self,
        step: &Step,
        target: &Target<'_>,
        state: &ResourceState,
        error: Error,
    ) -> Result<StepEnd> {
        if !calls_for_replacement(&error, target, state) {
            return self.handle_failed_update(target, state, error).await;
        }

        // AWS has not said which properties need the replacement.
        let replacing_properties: &[String] = &[];
        // If a fixed name, such as a `TableName`, prevents the replacement, the step reports the refusal of the update.
        stack_plan::check_identity(&target.schema, state, &target.desired, replacing_properties)
            .map_err(|_| error)?;

        // An earlier try of the update may have changed something.
        let latest_state = self.engine.resource(target.address);
        self.replace(step, target, latest_state.as_ref().unwrap_or(state)).await
    }

    /// Returns a target whose update may replace the resource, if [that is allowed](Self::allow_replacement).
    async fn with_replacement_allowed<'a>(&self, step: &Step, target: &Target<'a>) -> Result<Target<'a>> {
        self.allow_replacement(step).await?;
        Ok(Target { replacement_needs_consent: false, ..target.clone() })
    }

    /// Prepares a replacement by withdrawing the exports that name the resource.
    ///
    /// Fails if the plan has not shown the replacement, or if the replacement would lose protected data. Also fails if
    /// a stack outside of the run imports one of the exports, or if a cross-region export of CDK names the resource.
    async fn allow_replacement(&self, step: &Step) -> Result<()> {
        if !self.is_replacement_planned(step) && Safeguard::ReplaceAsPlanned.is_on() {
            let message = format!(
                "during the deploy, it turned out that `{}` ({}) would have to be replaced, which the plan \
                 did not show. cdkd stopped, and did not replace it",
                step.address, step.type_name
            );
            let hint = "to keep the resource, undo your change of it in the app; to replace it, give it another \
             logical id";
            return Err(Error::new(Code::ProvisioningFailed, message)
                .hint(hint)
                .detail("logicalId", &step.address));
        }

        if step.refuses_replacement {
            let qualified_id = format!("{}.{}", self.engine.key().stack, step.address);
            let message = format!(
                "AWS can make this change of `{qualified_id}` ({}) only with a new resource, which would lose its data",
                step.type_name
            );
            return Err(Error::new(Code::DataLossRefused, message)
                .hint(format!("undo the change, or allow the loss with `--allow-data-loss {qualified_id}`"))
                .detail("logicalId", &step.address));
        }

        stack_plan::values::regional_exports::check_removal(self.plan, &self.engine.record(), step)?;
        // Nothing has to be withdrawn if no other stack can use a value of the resource (`needs_consumer_check` is false).
        if !step.needs_consumer_check() || !Safeguard::ScanBeforeReplacement.is_on() {
            return Ok(());
        }
        self.engine.host.withdraw_exports(step).await
    }

    /// Whether the plan covers a replacement in this step.
    fn is_replacement_planned(&self, step: &Step) -> bool {
        if step.operation == Operation::Replace || step.may_replace {
            return true;
        }

        // A planned create can also become a replacement, if the stack has early creates (`turn_started_at` is set).
        // For example, a listener is built on a load balancer whose early create then fails and is repeated. A resource
        // that holds data is never replaced for this reason.
        step.operation == Operation::Create
            && self.plan.coordination.turn_started_at.is_some()
            && !holds_data(&step.type_name)
    }

    /// Replaces a resource. Normally the new resource is created now, and the clean-up deletes the old resource.
    ///
    /// For some types, such as a route table association, the two resources cannot exist side by side. Then the old
    /// resource is deleted first. If its `UpdateReplacePolicy` retains it, it stays, and AWS may refuse the create.
    pub(super) async fn replace(
        &self,
        step: &Step,
        target: &Target<'_>,
        old: &ResourceState,
    ) -> Result<StepEnd> {
        self.allow_replacement(step).await?;

        let is_deleted_first = stack_plan::is_deleted_first(target.policy_for_old(), old, target.type_name());
        if is_deleted_first {
            let policy = stack_plan::replacement_policy(target.policy_for_old(), old, target.type_name());
            return_if_unfinished!(
                self.engine.dispose(&RecordedResource::live(target.address, old), policy).await?.end()
            );
        }

        let remaining_old = if is_deleted_first { None } else { Some(old) };
        Ok(self.create(step, target, remaining_old).await?.did(Work::Replace))
    }

    /// Handles a failed update, normally by returning its error.
    ///
    /// The exception is an update that was only to undo a failed update of an earlier deploy (see
    /// `only_undoes_failed_update`). The template then asks for no change, and the resource may never have changed. So
    /// the deploy continues with a warning, unless a read fails or shows a trace of the earlier update.
    async fn handle_failed_update(
        &self,
        target: &Target<'_>,
        state: &ResourceState,
        error: Error,
    ) -> Result<StepEnd> {
        let engine = self.engine;
        let has_failed_for_certain =
            error.code() == Code::ProvisioningFailed && !engine.has_open_call(target.address);
        if !has_failed_for_certain || !only_undoes_failed_update(state, target) {
            return Err(error);
        }

        // The deploy may go on only if a read shows no trace of the failed update. The read is skipped for an *opaque*
        // provider (CloudFormation or the handler of a custom resource), because cdkd cannot see what it has done.
        if !choose(Subject::Existing(state)).is_opaque() {
            let Ok(Some(live)) = engine.live_model(state, &engine.identifier(state)).await else {
                return Err(error);
            };
            if has_traces_of_failed_update(target, state, &live) {
                return Err(error);
            }
        }

        let mut state = target.state_with_new_policies(state);
        state.note_failed_rollback(engine.nonce_of_run());
        let message = format!(
            "an earlier deploy failed and may have changed `{}`. That change could not be undone: {}. \
             This deploy continues, and the next one tries the undo again. To replace the resource \
             instead, give it another logical id",
            target.address,
            error.message()
        );
        engine.log.warn(target.address, message);
        Ok(engine.change_record(vec![put(target.address, state)]).await?.did(Work::Note))
    }

    /// Writes the properties and the outputs of a nested stack to its state, after the resources in it have been deployed.
    async fn record_nested_stack(&self, step: &Step, resource: &Resource) -> Result<StepEnd> {
        let path = &step.address;
        let stack_id = self.plan.nested.get(path.as_str()).ok_or_else(|| {
            Error::new(Code::InternalError, format!("the plan has no id for the nested stack `{path}`"))
        })?;

        // The state of a nested stack is *unfinished* while not all of its resources exist. Such a state is dropped, so
        // the step counts as the create.
        let before = self.engine.resource(path).filter(|state| !state.is_unfinished());
        let mut state = before.clone().unwrap_or_else(|| ResourceState::new(NESTED, stack_id));
        let (properties, outputs) = self
            .evaluate(|sources| {
                Ok((
                    self.tree.properties(path, sources)?,
                    self.tree.attributes(&path.nested_stack(), sources)?,
                ))
            })
            .await?;

        let location = TemplateLocation::stack(self.engine.key().stack.as_str()).at(path);
        let stored_form = |node: Node| node.stored().map_err(|reason| not_known(&reason).location(&location));
        let desired = stored_form(properties)?;
        if desired != *state.properties() {
            state.set_properties(desired);
        }
        state.set_attributes(
            outputs
                .into_iter()
                .map(|(name, value)| Ok((name, stored_form(value)?)))
                .collect::<Result<_>>()?,
        );

        state.set_dependencies(self.needs.get(path).map(Vec::as_slice).unwrap_or_default());
        state.set_deletion_policy(resource.deletion_policy);
        state.set_update_replace_policy(resource.update_replace_policy);
        if let Some(adoption) = self.adoption {
            state.set_protected(adoption.stack.protected.contains(path));
        }

        if before.as_ref() == Some(&state) {
            return Ok(StepEnd::Unchanged);
        }

        let work = if step.operation == Operation::Adopt {
            Work::Adopt
        } else if before.is_some() {
            Work::Update
        } else {
            Work::Create
        };
        Ok(self.engine.change_record(vec![put(path, state)]).await?.did(work))
    }

    /// Returns the desired state of a resource, or `None` if it uses an attribute of another resource that is still being created,
    /// and AWS does not return this attribute yet.
    async fn target<'a>(&self, step: &'a Step, resource: &Resource) -> Result<Option<Target<'a>>> {
        let address = &step.address;
        let provider_of_type = choose(Subject::Type(&resource.type_name));
        let schema = schema_of(&resource.type_name)?;
        let (path, id_in_template) = address.parts();
        let location = TemplateLocation::stack(self.tree.stack(&path)?.key.stack.as_str()).at(id_in_template);

        let (evaluated_properties, tags) = self
            .evaluate(|sources| {
                Ok((self.tree.properties(address, sources)?, self.tree.tags(&path, sources)?))
            })
            .await?;

        let is_unadopted = self.is_in_cloudformation_stack(step);
        stack_plan::check_without_cloud_control(&resource.type_name, &evaluated_properties, is_unadopted)
            .map_err(|error| error.location(&location))?;

        let dependencies = self.needs.get(address).cloned().unwrap_or_default();
        let is_unfinished =
            |id: &ResourceAddress| self.engine.resource(id).is_some_and(|state| state.is_unfinished());
        // `substitute` puts placeholders where the secrets are, and fails if a value is still unknown.
        let (body, placeholders) = match SecretPlaceholders::substitute(&evaluated_properties) {
            Ok(substituted) => substituted,
            Err(_) if dependencies.iter().any(is_unfinished) => return Ok(None),
            Err(reason) => return Err(not_known(&reason).location(&location)),
        };

        let mut body = stack_plan::with_stack_tags(&schema, body, &tags);
        schema::coerce(&schema, &mut body);

        Ok(Some(Target {
            address,
            provider_of_type,
            schema,
            desired: placeholders.stored(&body),
            body,
            placeholders,
            new_ids: dependencies.iter().filter_map(|id| self.generated_id_if_new(id)).collect(),
            dependencies,
            deletion_policy: resource.deletion_policy,
            update_replace_policy: resource.update_replace_policy,
            has_new_permissions: self.new_permissions.contains(address),
            permission_interval: permission_interval(self.count_with_new_permissions(step)),
            has_new_dependencies: self.new_dependencies.contains(address),
            wait: if self.stabilize_later.contains(address) { Wait::Usable } else { Wait::Settled },
            replacement_needs_consent: step.needs_consumer_check() || step.refuses_replacement,
            state_to_restore: None,
            retains_replaced: self.rollback_resources.is_some() && step.retains(),
            was_deployed_before: self.is_return_to_earlier_version,
            used_attributes: self.used_attributes(step),
        }))
    }

    /// Whether the resource of a step is in the CloudFormation stack that cdkd adopts, or has adopted.
    fn is_in_cloudformation_stack(&self, step: &Step) -> bool {
        // During an adoption, all resources are still in that stack.
        if self.adoption.is_some() {
            return true;
        }

        // Some resources cannot be adopted, and stay there until they are replaced. Only these have an `Address`.
        let was_left_unadopted =
            step.before.as_ref().is_some_and(|state| Address::from_state(state).is_some());
        was_left_unadopted && step.operation != Operation::Replace
    }

    /// Returns how many steps of the same type as `step` may wait for new permissions, or 0 if `step` does not. The
    /// more Lambda functions wait for a new role, the longer each pauses between its tries, so that Lambda does not
    /// throttle them.
    fn count_with_new_permissions(&self, step: &Step) -> usize {
        if !self.new_permissions.contains(&step.address) {
            return 0;
        }
        let same_type = self.plan.applies.iter().filter(|other| other.type_name == step.type_name);
        same_type.filter(|other| self.new_permissions.contains(&other.address)).count()
    }

    /// Returns the physical id of a resource if this run has created the resource, and cdkd or AWS has generated the
    /// id. Nothing that is named after such an id can have existed before, such as the log group of a new Lambda
    /// function.
    fn generated_id_if_new(&self, address: &ResourceAddress) -> Option<PhysicalId> {
        // The id counts as new only if a create is the only step of the plan for this address.
        let mut steps = self.plan.steps().filter(|step| step.address == address);
        let first_step = steps.next()?;
        if first_step.operation != Operation::Create || steps.next().is_some() {
            return None;
        }

        let state = self.engine.resource(address)?;
        if has_generated_id(&state) { Some(state.id().to_owned()) } else { None }
    }

    /// Runs `evaluation`, which evaluates a part of the template, with the resource states on record. If the evaluation
    /// lacks the value of a dynamic reference to `ssm`, or an attribute that a state does not have, this fetches the
    /// value from AWS and evaluates again.
    pub async fn evaluate<T>(&self, evaluation: impl Fn(ValueSources<'_>) -> Result<T>) -> Result<T> {
        loop {
            // The evaluation notes the missing SSM parameters in `lookups`. `look_up` returns whether it has fetched
            // any.
            let evaluated = {
                let record = self.engine.record();
                evaluation(ValueSources { resources: &Recorded(&record), imports: &self.plan.imports })
            };
            if self.engine.host.look_up(self.tree.lookups()).await? {
                continue;
            }

            match evaluated {
                // The next round evaluates with the attributes that were read.
                Err(error) if self.read_missing_attributes(&error).await? => {}
                evaluated => return evaluated,
            }
        }
    }

    /// Reads the attributes whose absence has made an evaluation fail. Returns whether it may succeed now.
    async fn read_missing_attributes(&self, error: &Error) -> Result<bool> {
        let engine = self.engine;
        let missing_attributes = stack_plan::readable_missing_attributes(&engine.record(), error);
        let mut has_found_attribute = false;
        for (logical_id, name) in missing_attributes {
            let Some(state) = engine.resource(&logical_id) else { continue };
            let live = engine.live_model(&state, &engine.identifier(&state)).await?;
            let (Some(live), Some(schema)) = (live, schema::lookup(state.type_name())) else { continue };
            let mut values = attributes(&schema, &live);
            add_requested_attribute(&mut values, &live, &name);

            // The state is fetched again, because other steps may have changed it during the read.
            let Some(mut state) = engine.resource(&logical_id) else { continue };
            // A recorded attribute takes precedence over the value that was just read.
            values.extend(state.attributes());
            has_found_attribute |=
                schema::attribute(state.type_name(), &Value::Object(values.clone()), &name).is_some();
            state.set_attributes(values);
            engine.change_record(vec![put(&logical_id, state)]).await?;
        }
        Ok(has_found_attribute)
    }
}

/// Whether a step that starts EC2 instances has to wait until EC2 knows their new role. An instance that boots before
/// that gets no credentials.
fn must_wait_for_permissions(step: &Step, target: &Target<'_>) -> bool {
    let changes_resource =
        matches!(step.operation, Operation::Create | Operation::Replace | Operation::Update);
    changes_resource && target.has_new_permissions && facts(target.type_name()).timing.starts_instances
}

/// Whether the error of an update means that only a replacement can make the change.
fn calls_for_replacement(error: &Error, target: &Target<'_>, state: &ResourceState) -> bool {
    // AWS also says `NotUpdatable` if it does not like a patch. So the refusal leads to a replacement only if the
    // schema agrees that the change may need one, or if cdkd has no schema of the type (requirement P32). Only tests
    // switch the safeguard off.
    let is_replacement_plausible = !schema::is_in_table(target.type_name())
        || target.schema.may_replace(&target.comparable_properties(state), &target.desired)
        || !Safeguard::ReplaceAsPlanned.is_on();
    if Fault::from_error(error) != Fault::NotUpdatable || !is_replacement_plausible {
        return false;
    }

    // If the template asks for no change, the resource is not replaced. `handle_failed_update` takes that case.
    !only_undoes_failed_update(state, target)
}

/// Copies the attribute `name` from the `live` model to `values`, in two cases that `attributes` leaves out:
///
/// - The attribute is also a property. Such an attribute is stored only here, when a template needs it.
/// - The attribute is an empty list, such as the `Ipv6CidrBlocks` of a VPC. Right after the create, another resource
///   may still fill that list. Now that a template reads it, the empty list is the real value.
fn add_requested_attribute(values: &mut Map<String, Value>, live: &Value, name: &str) {
    let top_level_name = name.split('.').next().unwrap_or_default();
    let Some(value) = live.get(top_level_name) else { return };

    if *value == json!([]) || !values.contains_key(top_level_name) {
        values.insert(top_level_name.to_owned(), value.clone());
    }
}

/// Whether an update would only undo what an earlier, failed update may have changed. The record keeps the old
/// properties after such a failure, and lists the values that were tried as `attempted`. For example, a deploy fails to
/// change a timeout from 30 to 60, and the next template has 30 again.
fn only_undoes_failed_update(state: &ResourceState, target: &Target<'_>) -> bool {
    let has_failed_update = state.attempted().next().is_some();
    if !has_failed_update || state.type_name() != target.type_name() {
        return false;
    }

    // The update has more to do if it reverts drift, or completes a resource that is only partly written.
    let has_other_deviations = state.changed_by_hand().next().is_some() || state.is_incomplete();
    if has_other_deviations {
        return false;
    }

    let mut as_deployed = state.clone();
    as_deployed.clear_deviations();
    schema::changed(target.type_name(), &target.comparable_properties(&as_deployed), &target.desired)
        .is_empty()
}

/// Whether the `live` model shows any of the changes that a failed update has attempted.
fn has_traces_of_failed_update(target: &Target<'_>, state: &ResourceState, live: &Value) -> bool {
    let earlier_drift_check = None;
    let differences = compare(&target.schema, &deployed(state), earlier_drift_check, live);

    // Each attempted property gets two tests. The first also finds a property or list item that only the failed update
    // has set. The second finds any drift from the recorded value, as after a partial change.
    for (name, attempted) in state.attempted() {
        if let Some(live_value) = live.get(name)
            && has_attempted_value(live_value, attempted, &target.desired[name])
        {
            return true;
        }
        if changed_properties(&differences.deployed).any(|changed| changed == name) {
            return true;
        }
    }
    false
}

/// Whether the `live` value of a property comes from a failed update: it equals the `attempted` value and not the
/// `desired` value. In a list, one item is enough, such as a security group that only the failed update has added.
fn has_attempted_value(live: &Value, attempted: &Value, desired: &Value) -> bool {
    if schema::loosely_equal(live, attempted) && !schema::loosely_equal(live, desired) {
        return true;
    }

    let Some(attempted_items) = attempted.as_array() else { return false };
    attempted_items.iter().any(|item| has_item(live, item) && !has_item(desired, item))
}

fn has_item(list: &Value, item: &Value) -> bool {
    let Some(items) = list.as_array() else { return false };
    items.iter().any(|candidate| schema::loosely_equal(candidate, item))
}
