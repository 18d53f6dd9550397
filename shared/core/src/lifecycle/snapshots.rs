//! Keeps versions and API deployments up to date with what they capture (requirement P36).

use super::apply::Deploy;
use super::engine::{Engine, put};
use super::phases::{DeployOptions, Worked};
use super::steps::StepEnd;
use super::target::Target;
use crate::address::ResourceAddress;
use crate::error::Result;
use crate::protocol::call::End;
use crate::provider::Fault;
use crate::resource_types::snapshot;
use crate::run::retired_exports;
use crate::run::steps::apply::{Work, is_raised};
use crate::services::lambda_version::names_other_version;
use crate::stack_plan::pins::Pins;
use crate::stack_plan::snapshots::{Capture, has_leftovers, has_sources};
use crate::stack_plan::{self, Operation, Plan, Step};
use crate::state::ResourceState;
use crate::template::{StackTree, exported_resources};

impl Deploy<'_> {
    /// Notes in the resource state of a snapshot what it captures now. Other resource states stay as they are.
    pub(super) fn note_sources(&self, target: &Target<'_>, state: &mut ResourceState) {
        if let Some(capture) = Capture::of(state, &target.dependencies) {
            capture.note(state, &self.engine.record(), &|id| stack_plan::is_wanted_in(self.tree, id));
        }
    }

    /// Gives snapshots the digests that they lack, before a step changes one of their sources. If the run dies after that step,
    /// the next plan still finds them outdated.
    pub(super) async fn complete_snapshots(&self) -> Result<()> {
        let is_changed = |type_name: &&str| {
            let mut steps = self.plan.applies.iter().filter(|step| step.type_name == *type_name);
            steps.any(|step| !matches!(step.operation, Operation::Adopt | Operation::Note))
        };
        let changes: Vec<_> = {
            let record = self.engine.record();
            let complete = |(id, state): (&ResourceAddress, &ResourceState)| {
                let sources = snapshot(state.type_name())?.sources;
                // A source that is only removed has no step here, but its snapshot has one.
                if !sources.iter().any(is_changed) && !is_changed(&state.type_name().as_str()) {
                    return None;
                }
                let completed = Capture::of(state, self.needs.get(id)?)?.completed(state, &record)?;
                Some(put(id, completed))
            };
            record.resource_states().filter_map(complete).collect()
        };
        if !changes.is_empty() {
            self.engine.change(changes).await?;
        }
        Ok(())
    }

    /// Whether a resource state is that of a snapshot which shows an earlier state of its sources.
    pub(super) fn is_outdated(&self, target: &Target<'_>, state: &ResourceState) -> bool {
        Capture::of(state, &target.dependencies).is_some_and(|capture| {
            capture.differs(state, &self.engine.record(), &|id| stack_plan::is_wanted_in(self.tree, id))
        })
    }

    fn is_pinned(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        let pins = Pins { tree: self.tree, needs: &self.needs, record: &self.engine.record() };
        pins.of(address, state, &[]).is_some()
    }

    /// Replaces a snapshot whose sources have changed, if the plan allows that. Returns `None` if there is no need.
    pub(super) async fn renew_snapshot(
        &self,
        step: &Step,
        target: &Target<'_>,
        state: &ResourceState,
    ) -> Result<Option<StepEnd>> {
        let is_planned = (step.operation == Operation::Replace || step.may_replace)
            && has_sources(&step.type_name)
            && step.before.as_ref().is_some_and(|old| old.is_same_resource(state));
        let is_needed =
            || step.is_forced() || self.is_outdated(target, state) && !self.is_pinned(&step.id, state);
        if !is_planned || !is_needed() {
            return Ok(None);
        }
        match self.replace(step, target, state).await {
            // Lambda sees no difference from the last version. If that is another one, this one is still outdated.
            Err(error)
                if Fault::of(&error) == Fault::AlreadyExists
                    && !names_other_version(error.message(), state.id())
                    && target.required_change(state) == stack_plan::RequiredChange::Same =>
            {
                let mut state = target.noted(state);
                self.note_sources(target, &mut state);
                Ok(Some(self.engine.change(vec![put(target.address, state)]).await?.did(Work::Note)))
            }
            end => end.map(Some),
        }
    }
}

impl Engine<'_> {
    /// Carries out the clean-up of a deploy. A deployment of an API that was made before still has the methods which this deletes,
    /// so it is made once more.
    pub async fn clean_up(
        &self,
        tree: &StackTree<'_>,
        plan: &Plan,
        options: &DeployOptions<'_>,
    ) -> Result<Worked> {
        let deletes = || {
            let mut deletes = stack_plan::deletes_in(tree, &self.record())?;
            retired_exports::keep_as_planned(&mut deletes, plan);
            plan.spared_leftovers.apply(&mut deletes);
            if let Some(restoration) = options.restoration {
                restoration.spare(&mut deletes);
            }
            Ok::<_, crate::Error>(deletes)
        };
        // An earlier invocation may have made the deployment, and not yet given it to the stage.
        let is_of_api =
            |state: &ResourceState| snapshot(state.type_name()).is_some_and(|facts| facts.parent.is_some());
        if self.waiting().iter().any(|recorded| is_of_api(&recorded.state))
            && self.renew_snapshots(tree, plan, options).await? == End::Unfinished
        {
            return Ok(Worked::Unfinished { deletes: 0 });
        }
        let steps = deletes()?;
        if Box::pin(self.take_stages_from_retained(&steps)).await? == End::Unfinished {
            return Ok(Worked::Unfinished { deletes: 0 });
        }
        let delete = async |step: &Step| self.delete_or_postpone(step).await;
        let worked = self.delete_all(steps, &delete).await;
        // If a delete fails, the others have still been made.
        let has_ended = worked
            .as_ref()
            .map_or_else(|error| !is_raised(error), |worked| matches!(worked, Worked::Done { .. }));
        if has_ended && Box::pin(self.write_shared_settings()).await? == End::Unfinished {
            return Ok(Worked::Unfinished { deletes: 0 });
        }
        let worked = worked?;
        let is_outdated = |(_, state): (&ResourceAddress, &ResourceState)| has_leftovers(state);
        if !matches!(worked, Worked::Done { .. }) || !self.record().resource_states().any(is_outdated) {
            return Ok(worked);
        }
        match self.renew_snapshots(tree, plan, options).await? {
            End::Done => self.delete_all(deletes()?, &delete).await,
            End::Unfinished => Ok(Worked::Unfinished { deletes: 0 }),
        }
    }

    /// Plans the stack again, and carries out the steps of snapshots and the updates of what refers to them. An exported snapshot
    /// waits for the next deploy, which looks for its consumers.
    async fn renew_snapshots(
        &self,
        tree: &StackTree<'_>,
        plan: &Plan,
        options: &DeployOptions<'_>,
    ) -> Result<End> {
        let needs = tree.dependencies()?;
        let is_renewed = |address: &ResourceAddress| {
            tree.resource(address).is_some_and(|(stack, resource)| {
                has_sources(&resource.type_name)
                    && !exported_resources(&stack.template, &stack.conditions).contains(&address.logical_id())
            })
        };
        let mut again = stack_plan::build(tree, &self.record(), &plan.imports, &[])?;
        again.applies.retain(|step| {
            let follows = || needs.get(&step.id).into_iter().flatten().any(|need| is_renewed(need));
            is_renewed(&step.id) || step.operation == Operation::Update && !step.may_replace && follows()
        });
        let ids: Vec<ResourceAddress> = again.applies.iter().map(|step| step.id.clone()).collect();
        again.applies.iter_mut().for_each(|step| step.needs.retain(|need| ids.contains(need)));
        again.imports = plan.imports.clone();
        Box::pin(self.apply_steps(tree, &again, options)).await
    }
}
