//! Supports the [repair](cdkd_core::repair) of state records in which cdkd 0.1.0 has wrongly masked attributes as
//! secrets. Before a stack is planned, this reads the affected resources through Cloud Control, so that the core can
//! restore the real values.

use std::collections::BTreeMap;

use cdkd_core::address::ResourceAddress;
use cdkd_core::name::Region;
use cdkd_core::provider::{identifiers, with_account_and_region};
use cdkd_core::repair::masked_attributes::resources_to_read;
use cdkd_core::state::{Record, ResourceState};
use cdkd_core::{Error, Result};
use serde_json::Value;

use super::Reader;
use crate::each;

impl Reader {
    /// Returns the live properties of the resources that have masked attributes. Resources that cannot be read are left
    /// out.
    pub async fn models_of_masked(
        &self,
        region: &Region,
        record: &Record,
    ) -> Result<BTreeMap<ResourceAddress, Value>> {
        let resources = resources_to_read(record);
        let found = Error::collect(each(&resources, |(_, state)| self.model_of_masked(region, state)).await)?;

        let mut models = BTreeMap::new();
        for ((address, _), model) in resources.into_iter().zip(found) {
            if let Some(model) = model {
                models.insert(address.clone(), model);
            }
        }
        Ok(models)
    }

    /// Returns `None` if the resource has no identifier, does not exist, or cannot be read even with a retry.
    async fn model_of_masked(&self, region: &Region, state: &ResourceState) -> Result<Option<Value>> {
        let Some((type_name, identifier)) = identifiers(state).pop() else { return Ok(None) };
        // The region and the account in a recorded ARN may be masked too, so they are filled in first.
        let identifier = with_account_and_region(&identifier, &self.invocation.settings.account, region);

        match self.invocation.aws.cloud_control.for_region(region).read(&type_name, &identifier).await {
            Ok(model) => Ok(model),
            Err(refused) if refused.is_retryable() => Err(refused.error),
            // The stack's own role may be the only one allowed to read the resource. The apply then compares the
            // values.
            Err(_) => Ok(None),
        }
    }
}
