//! Reads what the [repair](cdkd_core::repair) of masked attributes needs.

use std::collections::BTreeMap;

use cdkd_aws::Invocation;
use cdkd_core::address::ResourceAddress;
use cdkd_core::name::Region;
use cdkd_core::provider::{identifiers, located};
use cdkd_core::repair::masked_attributes::resources_to_read;
use cdkd_core::state::{Record, ResourceState};
use cdkd_core::{Error, Result};
use serde_json::Value;

use crate::each;

/// Returns the models of the resources that have masked attributes, as far as they can be read.
pub(crate) async fn models_of_masked(
    invocation: &Invocation,
    region: &Region,
    record: &Record,
) -> Result<BTreeMap<ResourceAddress, Value>> {
    let resources = resources_to_read(record);
    let found = Error::collect(each(&resources, |(_, state)| model(invocation, region, state)).await)?;

    let mut models = BTreeMap::new();
    for ((address, _), model) in resources.into_iter().zip(found) {
        if let Some(model) = model {
            models.insert(address.clone(), model);
        }
    }
    Ok(models)
}

async fn model(invocation: &Invocation, region: &Region, state: &ResourceState) -> Result<Option<Value>> {
    let Some((type_name, identifier)) = identifiers(state).pop() else { return Ok(None) };
    let identifier = located(&identifier, &invocation.settings.account, region);

    match invocation.aws.cloud_control.for_region(region).read(&type_name, &identifier).await {
        Ok(model) => Ok(model),
        Err(refused) if refused.may_pass() => Err(refused.error),
        // Only the role of the stack may be allowed to read it. Then the apply compares the values.
        Err(_) => Ok(None),
    }
}
