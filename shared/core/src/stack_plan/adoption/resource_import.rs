//! Plans the import of existing resources in an ordinary deploy, as `cdk import` does. The step that would create such a resource
//! becomes an `Adopt` step.
//!
//! With `deploy --adopt`, the user gives the physical id of each resource. With `--import-existing-resources`, cdkd looks up each
//! name that the template sets (a [`FixedName`]), and imports the resource if the name exists.

use indexmap::IndexMap;
use serde_json::{Map, Value};

use super::stack::{cannot_adopt, turn_into_adoption};
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result, nearest};
use crate::name::{Account, PhysicalId, RecordKey, Region, ResourceType};
use crate::preview::has_unknown;
use crate::provider::single_resource_stack::leaves_nothing_to_delete;
use crate::schema::Handler;
use crate::secrets::dynamic_reference::HEAD;
use crate::stack_plan::checks::diagnostics::FixedName;
use crate::stack_plan::checks::validation::location;
use crate::stack_plan::identity::is_other_type_of;
use crate::stack_plan::rollback::retained::is_retained_when_it_leaves;
use crate::stack_plan::{Operation, Plan, Step};
use crate::state::{Record, ResourceState};
use crate::value::MASK;
use crate::{json, schema};

impl Plan {
    /// Returns the addresses of the resources that the plan imports.
    pub(crate) fn adopted_resources(&self) -> impl Iterator<Item = &ResourceAddress> {
        self.applies.iter().filter(|step| step.operation == Operation::Adopt).map(|step| &step.address)
    }

    /// Returns the imports that also update their resources, each with the identifier by which Cloud Control reads it.
    pub fn imports_to_read(&self, account: &Account) -> Vec<(&Step, PhysicalId)> {
        let imports =
            self.applies.iter().filter(|step| step.updates_imported && step.provisioner.can_import());
        let with_identifiers = imports.filter_map(|step| {
            let schema =
                schema::lookup(&step.type_name).filter(|schema| schema.handlers.contains(&Handler::Read))?;
            let physical_id = step.identifier.as_ref()?;
            let identifier = schema::identifier_of_reference(
                &schema,
                account,
                &self.key.region,
                physical_id,
                &step.desired,
            )?;
            (!has_unknown(&identifier.as_str().into())).then(|| (step, identifier.into()))
        });
        with_identifiers.collect()
    }
}

impl FixedName<'_> {
    /// Whether `importExistingResources` imports a resource of this name. As in CloudFormation, the step has to create the first
    /// resource of its logical id, and the deletion policy has to retain it.
    pub fn is_importable(&self) -> bool {
        let step = self.step;
        let can_be_read =
            schema::lookup(&step.type_name).is_some_and(|schema| schema.handlers.contains(&Handler::Read));

        // `HEAD` begins a dynamic reference, and `MASK` stands for a hidden value.
        let has_secret = self.identifier.contains(HEAD) || self.identifier.contains(MASK);

        step.operation == Operation::Create && is_retained_when_it_leaves(step) && can_be_read && !has_secret
    }

    /// Returns the physical id to import for this name. `model` has the properties that Cloud Control has read under the name.
    ///
    /// Returns `None` if the stack already has the resource under another logical id. The user then needs a move, and not an
    /// import.
    pub fn id_to_import(&self, model: &Value, record: &Record) -> Option<PhysicalId> {
        let type_name = &self.step.type_name;
        let physical_id = PhysicalId::from(schema::reference(type_name, &self.identifier, model));

        // `physical_id` is what `Ref` returns, which may differ from the identifier. A match with either one counts.
        for (_, state) in record.resource_states().chain(record.pending_resources()) {
            if state.type_name() == type_name && [&physical_id, &self.identifier].contains(&state.id()) {
                return None;
            }
        }
        Some(physical_id)
    }

    /// Creates the error for a failed lookup of this name.
    pub fn unreadable(&self, key: &RecordKey, reason: &str) -> Error {
        let message = format!("cdkd cannot find out whether `{}` exists: {reason}", self.name);
        cannot_adopt(key, &self.step.address, message).hint(
            "allow the role `cdkd-exec` to read this resource, or deploy without \
             `--import-existing-resources`",
        )
    }
}

/// Lets a deploy import the resources in `existing` instead of creating them. `run/stack/planning.rs` calls this on the
/// finished plan of a stack. With `only_imports`, their differences from the template are left to the next deploy.
///
/// # Errors
/// Returns `CannotAdopt` for each logical id that the template lacks or that has another resource already, and for each resource
/// that cdkd cannot look up.
pub(crate) fn adopt_existing(
    plan: &mut Plan,
    account: &Account,
    record: &Record,
    existing: &IndexMap<ResourceAddress, PhysicalId>,
    only_imports: bool,
) -> Result<()> {
    let mut errors = Vec::new();
    for (address, physical_id) in existing {
        if let Err(error) = plan_import(plan, account, record, address, physical_id) {
            errors.push(error);
        }
    }
    for step in &mut plan.applies {
        if step.operation == Operation::Adopt && existing.contains_key(&step.address) && !only_imports {
            step.updates_imported = true;
            step.found = Some(Value::Object(Map::new()));
        }
        step.compare_with_pure_import();
    }
    Error::all(errors)
}

/// Turns the step of the resource at `address` into an import of `physical_id`.
fn plan_import(
    plan: &mut Plan,
    account: &Account,
    record: &Record,
    address: &ResourceAddress,
    physical_id: &PhysicalId,
) -> Result<()> {
    if let Some(state) = record.view(address)
        && !changes_only_type(plan, address, state, physical_id)
    {
        // The logical id already has a resource. If it is the same one, as after an earlier import, nothing is left to
        // do.
        if state.id() == physical_id {
            return Ok(());
        }
        let message = format!(
            "`{physical_id}` cannot be imported, because `{address}` is already deployed, as `{}`",
            state.id()
        );
        let hint = "to import that resource as well, add a construct with another id for it";
        return Err(cannot_adopt(&plan.key, address, message).hint(hint));
    }

    let Some(step) = plan.applies.iter_mut().find(|step| step.address == *address) else {
        return Err(not_in_template(plan, address));
    };

    let location = location(&plan.key, address);
    check_importable(step, account, &plan.key.region, physical_id)
        .map_err(|error| error.location(&location))?;

    // A resource with parts is a policy, which cdkd deploys as one part for each role, queue or topic.
    if step.provisioner.has_parts() {
        plan.warnings.push(format!(
            "the statements of the app replace those that the imported `{address}` has; add those that you need to the app first"
        ));
    }

    turn_into_adoption(step, physical_id);
    Ok(())
}

/// Whether a resource of the stack is imported again under another type, as when a table becomes a global table.
fn changes_only_type(
    plan: &Plan,
    address: &ResourceAddress,
    state: &ResourceState,
    physical_id: &PhysicalId,
) -> bool {
    plan.step(address).is_ok_and(|step| is_other_type_of(state, &step.type_name, physical_id))
}

/// Refuses a resource that cdkd could not look up by its physical id.
fn check_importable(step: &Step, account: &Account, region: &Region, physical_id: &PhysicalId) -> Result<()> {
    // cdkd deploys a policy as one part for each role, queue or topic. The template names these, so the id only confirms the
    // import.
    if step.provisioner.has_parts() {
        // The deploy checks the id once all values are known.
        if has_unknown(&step.desired) {
            return Ok(());
        }
        return check_id_of_policy(&step.address, &step.desired, physical_id);
    }

    let hint = "deploy without importing this resource; to use the existing one, refer to it by its name \
     or ARN in the app";
    if !step.provisioner.has_schema() {
        let message = format!("a resource of the type {} cannot be imported", step.type_name);
        return Err(Error::new(Code::CannotAdopt, message).hint(hint));
    }

    // cdkd manages some types through a CloudFormation stack of their own, which an imported resource does not have.
    // That does no harm if nothing exists for the resource in AWS, as for a wait condition handle.
    let needs_own_stack = step.provisioner.has_own_stack()
        && !leaves_nothing_to_delete(&step.type_name, physical_id, &step.desired);
    if needs_own_stack || lacks_identifier(step, account, region, physical_id) {
        return Err(no_identifier(&step.address, &step.type_name, physical_id).hint(hint));
    }
    Ok(())
}

/// Whether Cloud Control needs an identifier that the physical id and the properties do not give. A value that is known only
/// during the deploy counts as given.
fn lacks_identifier(step: &Step, account: &Account, region: &Region, physical_id: &PhysicalId) -> bool {
    let is_addressed_by_identifier = step.provisioner.can_import();
    if !is_addressed_by_identifier {
        return false;
    }

    let Some(schema) = schema::lookup(&step.type_name) else { return false };
    schema::identifier_of_reference(&schema, account, region, physical_id, &step.desired).is_none()
}

/// Checks that the id with which a policy is imported is its name, or one of its queues or topics.
///
/// # Errors
/// Returns `CannotAdopt`.
pub(crate) fn check_id_of_policy(
    address: &ResourceAddress,
    properties: &Value,
    physical_id: &PhysicalId,
) -> Result<()> {
    for name in ["Queues", "Topics", "PolicyName"] {
        if json::strings(&properties[name]).any(|text| text == physical_id) {
            return Ok(());
        }
    }

    let message = format!("the policy `{address}` cannot be imported with the id `{physical_id}`");
    Err(Error::new(Code::CannotAdopt, message)
        .hint("as the id, give the policy's `PolicyName`, or one of its `Queues` or `Topics`"))
}

fn not_in_template(plan: &Plan, address: &ResourceAddress) -> Error {
    let error =
        Error::new(Code::CannotAdopt, format!("the template has no resource `{address}` to import into"));

    let candidates = plan.applies.iter().map(|step| &step.address);
    match nearest(address, candidates) {
        Some(similar) => error.hint(format!("did you mean `{similar}`?")),
        None => error.hint("add the resource to the app, and name it by its logical id"),
    }
}

/// Returns the error for a resource whose Cloud Control identifier does not follow from its physical id.
pub(crate) fn no_identifier(id: &str, type_name: &ResourceType, physical_id: &PhysicalId) -> Error {
    let message = format!(
        "`{id}` ({type_name}) cannot be imported, because its Cloud Control identifier cannot be \
         determined from `{physical_id}`"
    );
    Error::new(Code::CannotAdopt, message).hint(
        "remove the resource from the app with `RemovalPolicy.RETAIN`, and refer to it by its name or ARN",
    )
}
