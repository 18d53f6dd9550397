//! Plans the release of one stack: sorts its resources by how they go back to CloudFormation, and builds the import
//! template. Start at [`plan_stack`].

use indexmap::IndexMap;
use serde_json::{Map, Value, json};

use super::deployed::DEPLOYED;
use super::handover::{Handover, choose_handover, import_definition};
use super::limits::{check_counts, check_length, is_large, pack};
use super::policy_copies::inline_policies;
use super::resources::ImportPlanner;
use super::stack_policy::{FROZEN, PROTECTED};
use super::{
    AbandonedResource, AddedStatements, Deployed, Effects, HandBack, ImportedResource, MovedResource,
    Observed, lookups, policy_after_release,
};
use crate::address::ResourceAddress;
use crate::error::{Error, Result};
use crate::name::{Account, PhysicalId, RecordKey};
use crate::provider::with_account_and_region;
use crate::references::unadopted::Address;
use crate::stack_plan::dependencies_first;
use crate::state::tree::NESTED;
use crate::state::{Record, ResourceState};

/// Plans the release of one stack or nested stack, which gets this `name` in CloudFormation.
///
/// `deployed` arrives with the app's template and settings. This function edits that template for the final update,
/// fills in `moved`, `unused` and `policies`, and stores the result in the metadata of the import template.
pub(super) fn plan_stack(
    account: &Account,
    key: &RecordKey,
    record: &Record,
    observed: &Observed,
    name: String,
    mut deployed: Deployed,
    obstacles: &mut Vec<Error>,
) -> Result<HandBack> {
    lookups::pin_parameter_store_values(&mut deployed.template, record);
    let mut planner = ImportPlanner {
        key,
        observed,
        stack_id: record.deploy().unwrap_or_default().stack_id,
        template: &mut deployed.template,
        effects: Effects::default(),
        statements: Vec::new(),
        obstacles: Vec::new(),
    };

    let mut resources = Map::new();
    let mut imported = Vec::new();
    let mut anew = Vec::new();
    let mut moved = IndexMap::new();
    for (logical_id, state) in record.resource_states() {
        match choose_handover(key, Address { stack: &name, logical_id }, state) {
            Ok(Handover::Import(mut resource)) => {
                complete_identifier(&mut resource, account, key);
                let mut definition = import_definition(state);
                definition["Properties"] = planner.properties_to_import(logical_id, state);
                resources.insert(logical_id.to_string(), definition);
                imported.push(resource);
            }
            Ok(Handover::Move(mut resource)) => {
                resource.definition["Properties"] = planner.properties_to_import(logical_id, state);
                moved.insert(logical_id.to_owned(), resource);
            }
            Ok(Handover::CreateAgain) => {
                deployed.policies.extend(inline_policies(state));
                deployed.unused.extend(single_resource_stack_of(state));
                anew.push((logical_id.to_string(), state.type_name().to_string()));
            }
            Ok(Handover::Stay) => {}
            // Planning continues, so that the other resources are checked too.
            Err(refusal) => obstacles.push(refusal),
        }
    }

    let ImportPlanner { effects, statements, obstacles: import_obstacles, .. } = planner;
    obstacles.extend(import_obstacles);
    AddedStatements::write(&statements, &mut deployed.template);

    // A stack needs at least one resource, and this one costs nothing.
    if imported.is_empty() {
        let placeholder = json!({ "Type": "AWS::CloudFormation::WaitConditionHandle" });
        resources.insert("CdkdRelease".to_owned(), placeholder);
    }

    deployed.moved = in_dependency_order(moved, record)?;
    let template = build_import_template(record, &deployed, &resources, &effects);
    check_limits(key, record, &template, &deployed)?;
    Ok(HandBack { key: key.clone(), name, template, imported, anew, abandoned: abandoned_resources(record) })
}

fn abandoned_resources(record: &Record) -> Vec<AbandonedResource> {
    // An old resource may have the id of a current one, as when a replacement has only overwritten a setting.
    let is_current = |old: &ResourceState| record.resource_states().any(|(_, state)| state.has_same_id(old));
    record
        .pending_resources()
        .filter(|(_, state)| !is_current(state) && state.destination().is_none())
        .map(|(logical_id, state)| AbandonedResource {
            logical_id: logical_id.to_string(),
            type_name: state.type_name().to_string(),
            physical_id: state.id().to_string(),
        })
        .collect()
}

/// Brings the recorded identifier of a resource into the form that an import accepts.
fn complete_identifier(resource: &mut ImportedResource, account: &Account, key: &RecordKey) {
    // An optional part of an identifier may be empty, but `ResourceToImport` accepts no empty value.
    resource.identifier.retain(|_, value| !value.is_empty());
    // A recorded identifier may have `*` or a mask in the place of its account or region. `with_account_and_region` fills them in.
    for value in resource.identifier.values_mut() {
        *value = with_account_and_region(PhysicalId::borrowed(value), account, &key.region).into();
    }
}

/// Returns the name of the single-resource stack that has the resource, if it is in one. For a resource that an
/// adoption has left in CloudFormation, `state.stack()` is an address of the form `Stack#LogicalId` instead.
fn single_resource_stack_of(state: &ResourceState) -> Option<String> {
    let stack = state.stack()?;
    let was_left_by_adoption = Address::parse(stack).is_some();
    if was_left_by_adoption { None } else { Some(stack.to_owned()) }
}

/// Orders the moved resources so that each comes after those on which it depends.
fn in_dependency_order(
    mut moved: IndexMap<ResourceAddress, MovedResource>,
    record: &Record,
) -> Result<Vec<MovedResource>> {
    let mut dependencies: IndexMap<ResourceAddress, Vec<ResourceAddress>> = IndexMap::new();
    for id in moved.keys() {
        let depends_on = record.resource(id).map_or_default(|state| state.dependency_list());
        dependencies.insert(id.clone(), depends_on);
    }

    let order = dependencies_first(&dependencies)?;
    Ok(order.iter().filter_map(|id| moved.shift_remove(id)).collect())
}

/// Returns the import template with these `resources`. Its metadata carries everything that the later phases need.
fn build_import_template(
    record: &Record,
    deployed: &Deployed,
    resources: &Map<String, Value>,
    effects: &Effects,
) -> Value {
    let mut template = json!({ "Metadata": { DEPLOYED: deployed }, "Resources": resources });

    let is_protected: fn(&ResourceState) -> bool = ResourceState::is_protected;
    for (key, is_listed) in [(PROTECTED, is_protected), (FROZEN, ResourceState::is_frozen)] {
        let listed = record.resource_states().filter(|(_, state)| is_listed(state));
        let ids: Vec<&str> = listed.map(|(logical_id, _)| logical_id.as_str()).collect();
        if !ids.is_empty() {
            template["Metadata"][key] = json!(ids);
        }
    }

    effects.add_to(&mut template);

    if is_large(&template) {
        template["Metadata"][DEPLOYED] = pack(&template["Metadata"][DEPLOYED]);
    }
    template
}

/// Refuses a release whose later phases would exceed CloudFormation's limits. The check cannot wait for these phases,
/// because cdkd's record is gone by then.
fn check_limits(key: &RecordKey, record: &Record, template: &Value, deployed: &Deployed) -> Result<()> {
    // The second phase adds the nested stacks, and the resources that are in CloudFormation stacks, to the import
    // template. This copy estimates the result.
    let mut complete_import_template = template.clone();
    for (logical_id, state) in record.resource_states() {
        let is_in_cloudformation_stack = state.stack().is_some();
        if is_in_cloudformation_stack || state.type_name() == NESTED {
            complete_import_template["Resources"][logical_id.as_str()] = import_definition(state);
        }
    }

    check_counts(key, &deployed.template)?;
    check_length(key, &complete_import_template)?;
    check_length(key, &deployed.final_template(&complete_import_template))?;
    // The policy is built here only to find out whether it fits.
    policy_after_release(&complete_import_template).map(drop)
}
