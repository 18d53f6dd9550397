//! Finds the resources that `importExistingResources` imports. From then on they count as if the input had named them in `adopt`.

use std::collections::BTreeMap;

use cdkd_aws::Invocation;
use cdkd_aws::store::owners::{Wanted, check_unowned};
use cdkd_core::address::ResourceAddress;
use cdkd_core::name::{PhysicalId, RecordKey};
use cdkd_core::run::plan::{Deployment, RunPlan};
use cdkd_core::stack_plan::checks::diagnostics::fixed_names;
use cdkd_core::{Error, Result};
use indexmap::IndexMap;

use crate::each;

/// The physical ids of the resources to import, by their stacks and logical ids.
pub(crate) type ExistingResources = BTreeMap<RecordKey, IndexMap<ResourceAddress, PhysicalId>>;

/// Returns the resources that exist under the names which the creates of a plan need.
///
/// # Errors
/// Returns `CannotAdopt` if one of them belongs to another stack, or cannot be read.
pub(crate) async fn find(invocation: &Invocation, plan: &RunPlan<'_>) -> Result<ExistingResources> {
    let mut names = Vec::new();
    for Deployment { stack, planned } in plan.deployments() {
        for name in fixed_names(planned.plan(), &stack.record, &invocation.settings.account) {
            // An open call of another run may have created the resource for this very stack.
            if name.is_importable() && !stack.open_calls.contains(&name.step.address) {
                names.push((stack, name));
            }
        }
    }

    let models = each(&names, |(stack, name)| async move {
        let cloud_control = invocation.aws.cloud_control.for_region(&stack.key().region);
        match cloud_control.read(&name.step.type_name, &name.identifier).await {
            Ok(model) => Ok(model),
            Err(refused) if refused.may_pass() => Err(refused.error),
            Err(refused) => Err(name.unreadable(stack.key(), &refused.message)),
        }
    });

    let mut wanted = Vec::new();
    for ((stack, name), model) in names.iter().zip(Error::collect(models.await)?) {
        let Some(model) = model else { continue };
        let Some(physical_id) = name.id_to_import(&model, &stack.record) else { continue };
        wanted.push(Wanted {
            key: stack.key().clone(),
            address: name.step.address.clone(),
            type_name: name.step.type_name.clone(),
            physical_id,
        });
    }
    check_unowned(invocation, &wanted).await?;

    let mut existing = ExistingResources::new();
    for Wanted { key, address, physical_id, .. } in wanted {
        existing.entry(key).or_default().insert(address, physical_id);
    }
    Ok(existing)
}
