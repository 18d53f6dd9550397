//! Evaluates the template during a deploy, with the values that are known by now. Start with [`Deploy::target`], which
//! builds the desired state of one resource. [`Deploy::evaluate`] fetches the values that an evaluation lacks.

use serde_json::{Map, Value, json};

use super::Deploy;
use crate::address::ResourceAddress;
use crate::error::{Error, Result, TemplateLocation};
use crate::input::options::Wait;
use crate::lifecycle::target::{Target, not_known};
use crate::name::PhysicalId;
use crate::protocol::call::{attributes, permission_interval};
use crate::protocol::recorded::put;
use crate::provider::{Subject, choose, schema_of};
use crate::references::unadopted;
use crate::schema;
use crate::secrets::placeholders::SecretPlaceholders;
use crate::stack_plan::ownership::has_generated_id;
use crate::stack_plan::{self, Operation, Recorded, Step};
use crate::template::{Resource, ValueSources};

impl Deploy<'_> {
    /// Returns the desired state of a resource, or `None` if it uses an attribute of another resource that is still being created,
    /// and AWS does not return this attribute yet.
    pub(super) async fn target<'a>(&self, step: &'a Step, resource: &Resource) -> Result<Option<Target<'a>>> {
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

        let is_in_cloudformation_stack = self.is_in_cloudformation_stack(step);
        stack_plan::check_without_cloud_control(
            &resource.type_name,
            &evaluated_properties,
            is_in_cloudformation_stack,
        )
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

        let mut body =
            stack_plan::with_tags_for(&schema, self.engine.resource(address).as_ref(), body, &tags);
        schema::coerce(&schema, &mut body);

        // An update must not turn into a replacement unchecked if other stacks may use the resource, or if its data is
        // protected. The *consent* is that `allow_replacement` succeeds.
        let replacement_needs_consent = step.needs_consumer_check() || step.refuses_replacement;
        // The plan of a rollback retains the resources that the rollback may not delete (`retain_undeletable`),
        // whatever the template's `UpdateReplacePolicy` says.
        let is_rollback = self.rollback_resources.is_some();
        let retains_replaced = is_rollback && step.retains();
        // A rollback, or a repeat of the last successful deploy, asks for nothing new. So a change that AWS cannot undo
        // may stay.
        let was_deployed_before = self.is_return_to_earlier_version;

        Ok(Some(Target {
            address,
            provider_of_type,
            schema,
            desired: placeholders.stored(&body),
            body,
            placeholders,
            new_ids: dependencies.iter().filter_map(|id| self.generated_id_if_new(id)).collect(),
            held_ids: dependencies.iter().filter_map(|id| self.id_if_held(id)).collect(),
            dependencies,
            deletion_policy: resource.deletion_policy,
            update_replace_policy: resource.update_replace_policy,
            has_new_permissions: self.new_permissions.contains(address),
            permission_interval: permission_interval(self.count_with_new_permissions(step)),
            has_new_dependencies: self.new_dependencies.contains(address),
            wait: if self.stabilize_later.contains(address) { Wait::Usable } else { Wait::Settled },
            replacement_needs_consent,
            state_to_restore: None,
            retains_replaced,
            was_deployed_before,
            used_attributes: self.used_attributes(step),
        }))
    }

    fn id_if_held(&self, address: &ResourceAddress) -> Option<PhysicalId> {
        let step = self.plan.step(address).ok().filter(|step| self.plan.spared_leftovers.is_held(step))?;
        Some(step.before.as_ref()?.id().to_owned())
    }

    /// Whether the resource of a step is in the CloudFormation stack that cdkd adopts, or has adopted.
    fn is_in_cloudformation_stack(&self, step: &Step) -> bool {
        // During an adoption, all resources are still in that stack.
        if self.adoption.is_some() {
            return true;
        }

        // Some resources cannot be adopted, and stay there until they are replaced. Only their states name a place in
        // that stack, as `Stack#LogicalId`.
        let was_left_unadopted =
            step.before.as_ref().is_some_and(|state| unadopted::Address::from_state(state).is_some());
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

            let error = match evaluated {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let may_succeed_now = self.read_and_record_missing_attributes(&error).await?;
            if !may_succeed_now {
                return Err(error);
            }
        }
    }

    /// Reads from AWS the attributes whose absence has made an evaluation fail, and adds them to the record. Returns
    /// whether the evaluation may succeed now.
    async fn read_and_record_missing_attributes(&self, error: &Error) -> Result<bool> {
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
