//! Builds the state that a new resource gets in the record, with its generation and its generated name. Start with
//! [`Deploy::new_state_and_name`].

use serde_json::json;

use super::Name;
use crate::error::Result;
use crate::lifecycle::apply::Deploy;
use crate::lifecycle::target::Target;
use crate::name::PhysicalId;
use crate::references::extract::digest;
use crate::safeguard::Safeguard;
use crate::schema::{self, NameSeed};
use crate::stack_plan::Step;
use crate::state::{FormerName, Origin, ResourceState};

impl Deploy<'_> {
    /// Returns the state to record for a new resource, and its name if cdkd has to generate one.
    pub(super) fn new_state_and_name(
        &self,
        step: &Step,
        target: &Target<'_>,
        old: Option<&ResourceState>,
    ) -> Result<(ResourceState, Option<Name>)> {
        let engine = self.engine;
        let nonce = engine.nonce_of_run();
        let generation = self.next_generation(target);
        let (path, logical_id) = target.address.parts();
        let stack = self.tree.stack(&path)?;

        // The nonce of the run goes into the name, so that the name is never that of a retained resource.
        let seed = NameSeed {
            account: &engine.settings.routing.account,
            region: &stack.key.region,
            stack: &stack.key.stack,
            salt: if Safeguard::FreshNames.is_on() { nonce } else { "" },
            logical_id: &logical_id.parse()?,
            generation,
        };
        let is_first_generation = generation == 0;
        let former_name = self.former_name(step, target, old, is_first_generation);
        let name = match (schema::physical_name(&target.schema, &seed, &target.desired), former_name) {
            // The template names the resource, or the type has no name that cdkd could set.
            (None, _) => None,
            (Some(_), Some(former_name)) => Some(Name::Former(former_name)),
            (Some((_, new_name)), None) => Some(Name::New(new_name)),
        };

        let no_id_yet = "";
        let mut state = target.state_after(&ResourceState::new(target.type_name(), no_id_yet));
        state.set_generation(generation);

        // A stack policy protects a logical id, whichever resource has it.
        state.set_protected(step.before.as_ref().is_some_and(ResourceState::is_protected));
        state.set_frozen(step.before.as_ref().is_some_and(ResourceState::is_frozen));

        // A rollback has to recognize a resource after later updates (`identity_of`), but an update may change the
        // physical id of a custom resource, for example. So its origin gets a digest that stays the same. The resources
        // of Cloud Control and of direct calls (`can_import`) get no digest here.
        let identifying_digest = if target.provider_of_type.can_import() {
            None
        } else {
            Some(digest(&json!([nonce, stack.key.stack, logical_id, generation])))
        };
        state.set_origin(Some(Origin::Create { run: self.run.to_owned(), mark: identifying_digest }));

        // A snapshot, such as a Lambda version, stores a digest of what it captures.
        self.set_source_digests(target, &mut state);
        // Of several API deployments for one stage, the newest gets the highest rank, because the stage serves it.
        engine.outrank_deployments(&mut state);
        // A type that cdkd splits into parts, such as `AWS::IAM::Policy`, gets no physical id from AWS.
        if let Some(physical_id) = schema::expanded_reference(target.type_name(), &seed, &target.desired) {
            state.set_physical_id(PhysicalId::borrowed(&physical_id));
        }
        Ok((state, name))
    }

    /// Returns the generation of the next resource of a logical id. The first one has 0, and each successor one more.
    fn next_generation(&self, target: &Target<'_>) -> u64 {
        let mut lowest_unused = 0;

        for recorded in self.engine.resources_of(target.address) {
            // The failed create of an `AWS::IAM::Policy` leaves a tainted entry of another type, for one inline policy.
            // That entry is only a part, and no generation of this logical id.
            let is_tainted_part =
                recorded.taint().is_some() && recorded.state.type_name() != target.type_name();
            if !is_tainted_part {
                lowest_unused = lowest_unused.max(recorded.state.generation() + 1);
            }
        }

        // The plan counts too, because an old resource that was deleted first is no longer on record.
        for step in self.plan.steps().filter(|step| step.address == target.address) {
            if let Some(before) = &step.before {
                lowest_unused = lowest_unused.max(before.generation() + 1);
            }
        }
        lowest_unused
    }

    /// Returns the generated name of the previous resource of a logical id, if that resource is gone. `is_first_generation` says
    /// that the new resource has generation 0.
    fn former_name(
        &self,
        step: &Step,
        target: &Target<'_>,
        old: Option<&ResourceState>,
        is_first_generation: bool,
    ) -> Option<String> {
        // The plan has seen a previous resource, but there is no `old`. So this run has deleted it, or has found that
        // it is gone.
        if old.is_none()
            && let Some(before) = &step.before
            && before.type_name() == target.type_name()
            && let Some(name) = before.generated_name()
        {
            return Some(name);
        }

        // Otherwise an earlier run may have taken the resource off the record, and have stored its name in
        // `former_names`. That name is used only if neither the record nor the plan has another generation.
        if !is_first_generation {
            return None;
        }
        let deploy = self.engine.record().deploy()?;
        match deploy.former_name(target.address)? {
            FormerName::Generated { type_name, name } if type_name == *target.type_name() => Some(name),
            FormerName::Generated { .. } | FormerName::Given(_) => None,
        }
    }
}
