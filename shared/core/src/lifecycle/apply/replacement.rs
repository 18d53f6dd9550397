//! Replaces a resource, if the plan and the stacks that use the resource allow it. Start with [`Deploy::replace`]. The
//! need for a replacement may also show only in the refusal of an update, or in the response to it.

use super::Deploy;
use super::failed_update::only_undoes_failed_update;
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::lifecycle::engine::return_if_unfinished;
use crate::lifecycle::steps::StepEnd;
use crate::lifecycle::target::Target;
use crate::protocol::recorded::{RecordedResource, put};
use crate::provider::Fault;
use crate::resource_types::holds_data;
use crate::run::documents::done::Work;
use crate::safeguard::Safeguard;
use crate::schema;
use crate::stack_plan::{self, Operation, Step};
use crate::state::{Origin, ResourceState};

impl Deploy<'_> {
    /// Detects a replacement that only the response has revealed, as when a custom resource's handler returns a new
    /// physical id. Fails if the replacement is not allowed. The old resource exists until the clean-up.
    pub(super) async fn check_unannounced_replacement(&self, step: &Step, end: StepEnd) -> Result<StepEnd> {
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

    /// Goes on after a failed update. The resource is replaced if AWS can make the change in no other way.
    pub(super) async fn replace_or_fail(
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
    pub(super) async fn with_replacement_allowed<'a>(
        &self,
        step: &Step,
        target: &Target<'a>,
    ) -> Result<Target<'a>> {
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
            let hint = "to keep the resource, undo your change of it in the app; to replace it by an empty one, give it another \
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
    pub(in crate::lifecycle) async fn replace(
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
