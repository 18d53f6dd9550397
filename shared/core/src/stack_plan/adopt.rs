//! Plans how existing resources are taken over: they stay as they are, and go on record. They come from a stack of
//! CloudFormation, or belong to nobody.

use indexmap::IndexMap;
use serde_json::Value;

use super::build::is_passed_over;
use super::identity::is_other_type_of;
use super::validation::place;
use super::{Operation, Plan, PlannedResources, Step, is_wanted_in};
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result, nearest};
use crate::name::{Account, PhysicalId, Region, ResourceType};
use crate::preview::has_unknown;
use crate::provider::single_resource_stack::{has_to_remain, is_only_a_note};
use crate::references::remains::Address;
use crate::resource_types::facts;
use crate::schema;
use crate::state::{Record, ResourceState};
use crate::template::{Imports, StackTree, ValueSources};

/// Whether Cloud Control can find the resource. Values that are not known yet are known when it is looked for.
fn is_found(step: &Step, account: &Account, region: &Region, physical_id: &PhysicalId) -> bool {
    !step.provisioner.can_import()
        || schema::lookup(&step.type_name).is_none_or(|schema| {
            schema::identifier_of_reference(&schema, account, region, physical_id, &step.desired).is_some()
        })
}

/// Turns the steps of a plan into adoptions. `there` has the physical ids of what CloudFormation has created.
///
/// # Errors
/// Fails if the plan would do anything else to a resource. Then the stack has changed since an
/// adoption of it was interrupted.
pub fn adopt(plan: &mut Plan, there: &IndexMap<ResourceAddress, PhysicalId>) -> Result<()> {
    let mut errors = Vec::new();
    for step in &plan.deletes {
        let address = &step.address;
        let message = format!("`{address}` is in the state, but CloudFormation does not have it any more");
        errors.push(Error::new(Code::CannotAdopt, message).place(&place(&plan.key, address)));
    }
    for step in &mut plan.applies {
        if let Some(physical_id) = there.get(&step.address) {
            take_over(step, physical_id);
        } else {
            let message = format!("CloudFormation has no resource for `{}` of the template", step.address);
            errors.push(Error::new(Code::CannotAdopt, message).place(&place(&plan.key, &step.address)));
        }
    }
    let remains = |step: &&Step| {
        step.identifier.as_ref().is_some_and(|address| has_to_remain(&step.type_name, address, &step.desired))
    };
    let remaining: Vec<&str> = plan.applies.iter().filter(remains).map(|step| step.id.as_str()).collect();
    if !remaining.is_empty() {
        plan.warnings.push(format!(
            "CloudFormation keeps {} of {}, because it could never take such resources back; cdkd changes and deletes them there",
            remaining.join(", "),
            plan.key
        ));
    }
    Error::all(errors)
}

/// Warns of a step after which an adopted stack may not be able to go back to CloudFormation.
pub(super) fn warning_about_release(step: &Step, record: &Record) -> Option<String> {
    let id = &step.id;
    let Some(state) = &step.before else {
        let is_one_way =
            step.operation == Operation::Create && cannot_go_back(&step.type_name, &step.desired);
        return (is_one_way && record.resource_states().any(|(_, state)| state.is_imported())).then(|| {
            format!(
                "CloudFormation cannot import `{id}` ({}), so `cdkdctl release` is refused as long as the stack has it",
                step.type_name
            )
        });
    };

    let Address { stack, .. } = Address::from_state(state)?;
    let consequence = match step.operation {
        Operation::Replace => "its successor will not be there",
        Operation::Update if state.properties()["ServiceToken"] != step.desired["ServiceToken"] => {
            "leaves it if it gets another handler"
        }
        _ => return None,
    };
    Some(format!(
        "`{id}` is still managed by the CloudFormation stack `{stack}`, and {consequence}; `cdkdctl release` may then be refused"
    ))
}

/// Whether CloudFormation can neither import a new resource nor make it a second time.
fn cannot_go_back(type_name: &ResourceType, properties: &Value) -> bool {
    let can_coexist = facts(type_name).coexists_without.is_some_and(|name| properties.get(name).is_none());
    has_to_remain(type_name, &"".into(), properties) && !can_coexist
}

/// Warns of remaining resources that have just got another logical id or another stack. CloudFormation cannot follow them.
pub(super) fn warnings_of_moves(tree: &StackTree<'_>, record: &Record) -> Vec<String> {
    let warning = |id: &ResourceAddress| {
        let address = Address::from_state(record.view(id)?)?;
        let (path, logical_id) = id.parts();
        let stack = tree.stack(&path).ok()?.pseudo.stack_id.split('/').nth(1)?;
        (address != Address { stack, logical_id: &logical_id }).then(|| {
            format!(
                "`{id}` stays in the stack `{}` of CloudFormation as `{}`; `cdkdctl release` is refused until it moves back",
                address.stack, address.logical_id
            )
        })
    };
    record.arrived_resources().filter_map(warning).collect()
}

/// Checks the plan of an adoption: every resource that CloudFormation has is in it, and all values can be known. `there` is that
/// of [`adopt`].
///
/// # Errors
/// Returns `CannotAdopt` for everything that could not be taken over as it is.
pub fn check_adoption(
    tree: &StackTree<'_>,
    record: &Record,
    imports: &dyn Imports,
    plan: &Plan,
    there: &IndexMap<ResourceAddress, PhysicalId>,
) -> Result<()> {
    let is_left_out = |address: &&ResourceAddress| {
        let resource = tree.resource(address).filter(|(_, resource)| !is_passed_over(resource));
        resource.is_some() && !is_wanted_in(tree, address)
    };
    let left_out = there.keys().filter(is_left_out).map(|address| {
        let message = format!("CloudFormation has `{}`, but its condition is false", address.logical_id());
        Error::new(Code::CannotAdopt, message)
            .hint("give the parameters the values with which the stack was deployed")
            .place(&place(&plan.key, address))
    });
    let mut errors: Vec<Error> = left_out.collect();
    let known = ValueSources { resources: &PlannedResources::new(record, plan), imports };
    let steps = plan.applies.iter().filter(|step| !step.provisioner.is_container());
    errors.extend(steps.filter_map(|step| {
        Some(tree.properties(&step.address, known).err()?.place(&place(&plan.key, &step.address)))
    }));
    errors.extend(tree.stacks().filter_map(|(path, _)| tree.outputs(path, known).err()));
    Error::all(errors)
}

/// Turns the step of a resource into its adoption.
fn take_over(step: &mut Step, physical_id: &PhysicalId) {
    step.operation = Operation::Adopt;
    step.identifier = Some(physical_id.to_owned());
    step.why.clear();
}

/// Returns the error for a resource that nobody can look for.
pub(crate) fn no_identifier(id: &str, type_name: &ResourceType, physical_id: &PhysicalId) -> Error {
    let message = format!("the identifier of `{id}` ({type_name}) cannot be determined from `{physical_id}`");
    Error::new(Code::CannotAdopt, message)
}

/// Lets a deploy take over existing resources instead of creating them. `existing` has their physical ids. A resource
/// that is on record can be taken over under another type.
///
/// # Errors
/// Returns `CannotAdopt` for a resource that the template does not have, that is on record already, or that nobody can find.
pub(crate) fn adopt_existing(
    plan: &mut Plan,
    account: &Account,
    record: &Record,
    existing: &IndexMap<ResourceAddress, PhysicalId>,
) -> Result<()> {
    let hint = "leave it out of `adopt`, and write its name or ARN into the app instead";
    let errors = existing.iter().filter_map(|(logical_id, physical_id)| {
        let place = place(&plan.key, logical_id);
        let is_retyped = |state: &ResourceState| {
            plan.step(logical_id).is_ok_and(|step| is_other_type_of(state, &step.type_name, physical_id))
        };
        if let Some(state) = record.view(logical_id).filter(|state| !is_retyped(state)) {
            let known = state.id();
            // An earlier run may have taken it over.
            return (known != physical_id).then(|| {
                let message = format!("`{logical_id}` is already in the state, as `{known}`");
                Error::new(Code::CannotAdopt, message).place(&place)
            });
        }
        let names: Vec<&ResourceAddress> = plan.applies.iter().map(|step| &step.address).collect();
        let near = nearest(logical_id, names).map(|near| format!("did you mean `{near}`?"));
        let Some(step) = plan.applies.iter_mut().find(|step| step.address == *logical_id) else {
            let error = Error::new(Code::CannotAdopt, format!("the template has no resource `{logical_id}`"));
            return Some(near.into_iter().fold(error, Error::hint));
        };
        // The template says on which roles, queues or topics a policy is, so the id only confirms that.
        if step.provisioner.has_parts() {
            // The apply checks again, with the values that are not known yet.
            if let Err(error) = check_id_of_policy(logical_id, &step.desired, physical_id)
                && !has_unknown(&step.desired)
            {
                return Some(error.place(&place));
            }
            plan.warnings.push(format!(
                "the next deploy overwrites the policy of `{logical_id}`, and no rollback restores its present statements"
            ));
            take_over(step, physical_id);
            return None;
        }
        if !step.provisioner.has_schema() {
            let message = format!("a resource of the type {} cannot be taken over", step.type_name);
            return Some(Error::new(Code::CannotAdopt, message).hint(hint).place(&place));
        }
        let needs_stack =
            step.provisioner.has_own_stack() && !is_only_a_note(&step.type_name, physical_id, &step.desired);
        if needs_stack || !is_found(step, account, &plan.key.region, physical_id) {
            return Some(no_identifier(logical_id, &step.type_name, physical_id).hint(hint).place(&place));
        }
        take_over(step, physical_id);
        None
    });
    Error::all(errors.collect())
}

/// Checks that the id with which a policy is imported occurs in its properties.
///
/// # Errors
/// Returns `CannotAdopt`.
pub(crate) fn check_id_of_policy(
    address: &ResourceAddress,
    properties: &Value,
    physical_id: &PhysicalId,
) -> Result<()> {
    let names_it = |name: &&str| crate::json::strings(&properties[name]).any(|text| text == physical_id);
    if ["Queues", "Topics", "PolicyName"].iter().any(names_it) {
        return Ok(());
    }
    let message =
        format!("`{physical_id}` is neither a queue or a topic of `{address}`, nor its `PolicyName`");
    Err(Error::new(Code::CannotAdopt, message))
}
