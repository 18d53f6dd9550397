//! Plans a *release*, which hands a stack from cdkd back to CloudFormation. `cdkdctl release` calls [`draft`], and
//! carries out the plan.
//!
//! A CloudFormation import takes resources as they are, and can neither create other resources nor add outputs. So a
//! release has three phases:
//!
//! 1. CloudFormation imports what it can, from an *import template* that has the live values.
//! 2. cdkd deletes its state record. CloudFormation then imports the resources that it had in other stacks so far:
//!    nested stacks, and the resources of *single-resource stacks*, through which cdkd manages one resource each.
//! 3. An update gives the stack the template that cdkd had deployed, and creates what could not be imported.
//!
//! For example, a stack has a queue, a nested stack and a custom resource. The queue is imported in the first phase,
//! the nested stack joins its parent in the second, and the third creates the custom resource again.
//!
//! Sources: AWS CloudFormation User Guide, "Import AWS resources into a CloudFormation stack", "Nesting an existing
//! stack", and "Metadata", which cannot be the only change of an update.
//!
//! [`draft`] calls `plan_stack` for each stack, which asks `choose_handover` about each resource. The result is a
//! [`HandBack`]. Maps by stack path have the root stack under the empty path.
//!
//! The state record is gone after the second phase, so the templates carry what the later steps need in `Metadata`:
//!
//! | key | template | content |
//! |---|---|---|
//! | `cdkd:deployed` | import | the app's template and settings (`Deployed`), packed if they are large |
//! | `cdkd:protected` | import | the logical ids that the stack policy has to protect |
//! | `cdkd:copies` | final | the inline policies whose copies have to be deleted |
//!
//! `Effects` and `AddedStatements` add their own data to these templates.

mod checks;
mod deployed;
mod effects;
mod handover;
mod limits;
mod lookups;
mod plan;
mod policy_copies;
mod repositories;
mod resources;
mod stack_policy;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde_json::{Map, Value, json};

pub use self::checks::{
    ACCEPTED_BY, check_current_imports, check_releasable, obstacles_of_custom_resources,
    obstacles_of_new_user_data,
};
use self::deployed::DEPLOYED;
pub use self::deployed::{Deployed, MovedResource};
pub use self::effects::{Effects, LiveSetting};
use self::handover::{Handover, choose_handover, import_definition, stack_name_in_arn};
use self::limits::{check_counts, check_length, is_large, pack};
pub use self::plan::{HandBack, RecreatedResource};
use self::policy_copies::inline_policies;
pub use self::policy_copies::{InlinePolicy, copied_policies};
pub use self::repositories::AddedStatements;
use self::resources::ImportPlanner;
pub use self::resources::{Observed, import_may_write, resources_to_read};
use self::stack_policy::PROTECTED;
pub use self::stack_policy::policy_after_release;
use crate::address::{ResourceAddress, StackPath};
use crate::error::{Code, Error, Result};
use crate::name::{Account, PhysicalId, RecordKey};
use crate::next_command::NextCommand;
pub use crate::provider::single_resource_stack::ImportedResource;
use crate::provider::with_account_and_region;
use crate::references::unadopted::Address;
use crate::revision::Revision;
use crate::stack_plan::dependencies_first;
use crate::state::tree::NESTED;
use crate::state::{Import, OutputRead, Record, ResourceState};

/// Plans the release of a stack and its nested stacks. In the result, the nested stacks come before the root. The keys
/// of `records` and `observed` are the paths of the stacks.
///
/// Each reason to refuse the release is added to `obstacles`. Planning continues after most of them, so that the user
/// sees several at once. If it cannot continue, as with a template that is too large, the result is empty. The plans
/// may be carried out only if there is no obstacle.
///
/// The client adds the obstacles of the other checks itself, such as `check_new_stack_id` and `check_current_imports`.
pub fn draft(
    account: &Account,
    root: &RecordKey,
    records: &BTreeMap<StackPath, Record>,
    revision: &Revision,
    observed: &BTreeMap<StackPath, Observed>,
    obstacles: &mut Vec<Error>,
) -> Vec<HandBack> {
    obstacles.extend(check_releasable(root, records, revision).err());

    match plan_all_stacks(account, root, records, revision, observed, obstacles) {
        Ok(plans) => plans,
        Err(error) => {
            obstacles.push(error);
            Vec::new()
        }
    }
}

/// Refuses to give a stack a new `AWS::StackId` if the stack passes its id to a nested stack.
///
/// The new id may replace resources of the nested stack, and no change set could show that in advance. CloudFormation
/// nests the stack only in the second phase, when cdkd's record is already gone.
///
/// The caller skips this check if the stack keeps its id (`Observed::keeps_stack_id`).
pub fn check_new_stack_id(root: &RecordKey, revision: &Revision) -> Result<()> {
    let Some(template) = revision.templates.get(StackPath::root()) else { return Ok(()) };
    let Some(logical_id) = nested_stack_that_gets_stack_id(template) else { return Ok(()) };

    let message = format!(
        "{root} cannot go back to CloudFormation, because it would get another `AWS::StackId` there. It \
         passes that id to the nested stack `{logical_id}`, where the change may replace resources"
    );
    Err(Error::new(Code::CannotRelease, message)
        .hint("write the current stack id into the app as a string, deploy, and release again"))
}

/// Returns the logical id of the first nested stack whose parameters use `AWS::StackId`.
fn nested_stack_that_gets_stack_id(template: &Value) -> Option<&str> {
    for (logical_id, resource) in template["Resources"].as_object()? {
        let parameters = &resource["Properties"]["Parameters"];
        if resource["Type"] == NESTED && parameters.to_string().contains("AWS::StackId") {
            return Some(logical_id.as_str());
        }
    }
    None
}

/// Plans the release of each stack. The paths are visited in reverse order, so that nested stacks precede the root.
fn plan_all_stacks(
    account: &Account,
    root: &RecordKey,
    records: &BTreeMap<StackPath, Record>,
    revision: &Revision,
    observed: &BTreeMap<StackPath, Observed>,
    obstacles: &mut Vec<Error>,
) -> Result<Vec<HandBack>> {
    let nothing_observed = Observed::default();
    let mut plans = Vec::new();
    for (path, record) in records.iter().rev() {
        let key = path.record_key(root);
        let (name, mut deployed) = if path.is_root() {
            (root.stack.to_string(), deployed_root(revision, needed_stacks(root, records)?))
        } else {
            // The record of the root has a resource only for the stacks that are nested directly in it. So a path that
            // it lacks, such as `Child~Grandchild`, is nested deeper.
            let state = records.get(StackPath::root()).and_then(|parent| parent.view(path));
            let Some(state) = state else { return Err(nested_too_deeply(&key)) };
            (stack_name_in_arn(state.id()), deployed_nested_stack(state))
        };
        deployed.template = revision.templates.get(path).cloned().unwrap_or_default();

        let observed = observed.get(path).unwrap_or(&nothing_observed);
        plans.push(plan_stack(account, &key, record, observed, name, deployed, obstacles)?);
    }
    Ok(plans)
}

/// Returns what CloudFormation has to know of the root stack besides its template.
fn deployed_root(revision: &Revision, needs: Vec<RecordKey>) -> Deployed {
    Deployed {
        parameters: revision.parameters.clone(),
        tags: revision.tags.clone(),
        termination_protection: revision.termination_protection,
        notification_arns: revision.notification_arns.clone(),
        needs,
        ..Deployed::default()
    }
}

/// Returns the parameters and tags of a nested stack, from the state of its resource in the parent.
fn deployed_nested_stack(state: &ResourceState) -> Deployed {
    let properties = state.properties();
    let parameters = properties["Parameters"].as_object().cloned().unwrap_or_default();

    let mut tags = Map::new();
    for tag in properties["Tags"].as_array().into_iter().flatten() {
        if let Some(key) = tag["Key"].as_str() {
            tags.insert(key.to_owned(), tag["Value"].clone());
        }
    }
    Deployed { parameters, tags, ..Deployed::default() }
}

fn nested_too_deeply(key: &RecordKey) -> Error {
    let message = format!(
        "{key} is nested in another nested stack, and CloudFormation can import only one level of nested stacks"
    );
    Error::new(Code::CannotRelease, message).hint(format!(
        "run {}, which deletes no resource and ends cdkd's management of the whole stack; then import its resources \
         with `cdk import`",
        NextCommand::destroy([key]).retaining_all()
    ))
}

/// Plans the release of one stack or nested stack, which gets this `name` in CloudFormation.
///
/// `deployed` arrives with the app's template and settings. This function edits that template for the final update,
/// fills in `moved`, `unused` and `policies`, and stores the result in the metadata of the import template.
fn plan_stack(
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
    Ok(HandBack { key: key.clone(), name, template, imported, anew })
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
        let depends_on = record.resource(id).map(|state| state.dependency_list()).unwrap_or_default();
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

    let protected = record.resource_states().filter(|(_, state)| state.is_protected());
    let protected: Vec<&str> = protected.map(|(logical_id, _)| logical_id.as_str()).collect();
    if !protected.is_empty() {
        template["Metadata"][PROTECTED] = json!(protected);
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

/// Returns the other root stacks from which a stack and its nested stacks import exports or read outputs.
fn needed_stacks(root: &RecordKey, records: &BTreeMap<StackPath, Record>) -> Result<Vec<RecordKey>> {
    let mut needs = BTreeSet::new();
    for record in records.values() {
        let imports =
            record.reads::<Import>()?.into_iter().map(|import| (import.source_stack, import.source_region));
        let outputs =
            record.reads::<OutputRead>()?.into_iter().map(|read| (read.source_stack, read.source_region));

        for (stack, region) in imports.chain(outputs) {
            let mut source_root = RecordKey::parse(&stack, &region)?;
            while let Some(parent) = source_root.stack.parent() {
                source_root.stack = parent;
            }
            needs.insert(source_root);
        }
    }
    needs.remove(root);
    Ok(needs.into_iter().collect())
}
