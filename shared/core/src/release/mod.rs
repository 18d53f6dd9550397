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
//! [`draft`] calls `import_template::plan_stack` for each stack, which asks `choose_handover` about each resource. The
//! result is a [`HandBack`]. Maps by stack path have the root stack under the empty path.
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
mod import_template;
mod limits;
mod lookups;
mod plan;
mod policy_copies;
mod repositories;
mod resources;
mod stack_id;
mod stack_policy;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Map;

pub use self::checks::{
    ACCEPTED_BY, check_current_imports, check_releasable, obstacles_of_custom_resources,
    obstacles_of_new_user_data,
};
pub use self::deployed::Deployed;
pub(crate) use self::deployed::MovedResource;
pub use self::effects::Effects;
use self::handover::stack_name_in_arn;
use self::import_template::plan_stack;
pub use self::plan::{AbandonedResource, HandBack, RecreatedResource};
pub use self::policy_copies::{InlinePolicy, copied_policies};
pub use self::repositories::AddedStatements;
pub use self::resources::{Observed, import_may_write, resources_to_read};
pub use self::stack_id::check_new_stack_id;
pub use self::stack_policy::policy_after_release;
use crate::address::StackPath;
use crate::error::{Code, Error, Result};
use crate::name::{Account, RecordKey};
use crate::next_command::NextCommand;
use crate::prose;
pub use crate::provider::single_resource_stack::ImportedResource;
use crate::revision::Revision;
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
    Error::new(Code::CannotRelease, message).hint(prose!(
        "run {}, which deletes no resource and ends cdkd's management of the whole stack; then import its resources \
         with `cdk import`",
        NextCommand::destroy([key]).retaining_all()
    ))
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
