//! Resolves the arguments that name resources. `resources_of` reads the deployed resources, and `logical_ids` looks up
//! construct paths among them.

use cdkd_client::{Client, DeployedResource, Error, Result};
use cdkd_core::{Code, NextCommand};
use futures::{StreamExt as _, stream};

use super::STACKS_AT_A_TIME;

/// Reads the resources of some stacks, and skips each stack that cannot be read.
pub async fn resources_of(client: &Client, stacks: &[String], region: Option<&str>) -> Vec<DeployedResource> {
    let read_resources =
        |stack| async move { client.resources(&client.find_stack(stack, region).await?).await };
    let results_by_stack: Vec<_> = stream::iter(stacks.iter().map(String::as_str))
        .map(read_resources)
        .buffered(STACKS_AT_A_TIME)
        .collect()
        .await;
    results_by_stack.into_iter().flatten().flatten().collect()
}

/// Replaces each construct path in `names` by the logical id of its resource.
pub fn logical_ids(names: &[String], resources: &[DeployedResource]) -> Result<Vec<String>> {
    names.iter().map(|name| logical_id_of(name, resources)).collect()
}

/// Returns the logical id of the resource with this construct path. Any other name without a slash is taken as a logical id.
fn logical_id_of(name: &str, resources: &[DeployedResource]) -> Result<String> {
    if let Some(resource) = resources.iter().find(|resource| resource.path.as_deref() == Some(name)) {
        return Ok(resource.address().logical_id().into());
    }
    if !name.contains('/') {
        return Ok(name.to_owned());
    }

    let error = Error::with_code(
        Code::InvalidInput,
        format!("no resource of these stacks has the construct path `{name}`"),
    );
    let Some(first) = resources.first() else { return Err(error) };
    Err(error.hint(format!("{} lists the paths and the logical ids", NextCommand::resources(&first.stack))))
}
