//! The resources of deployed stacks.

use std::collections::BTreeMap;

use cdkd_core::address::{ResourceAddress, StackPath};
use cdkd_core::arn::Arn;
use cdkd_core::name::RecordKey;
use cdkd_core::references::export_state::lock_of;
use cdkd_core::resource_types::console_link;
use cdkd_core::state::{Record, ResourceState};
use cdkd_core::{Code, NextCommand};

use crate::Client;
use crate::error::{Error, Result};

/// A resource of a deployed stack, or of a stack that is nested in it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct DeployedResource {
    /// The stack that is not nested.
    pub stack: RecordKey,
    /// In a nested stack, the logical ids of the stacks come first, as in `Child~Queue`.
    pub logical_id: String,
    /// The construct path, if the template has one.
    pub path: Option<String>,
    pub state: ResourceState,
    /// Whether it was replaced or removed, and waits for the next run to delete it.
    pub is_pending_delete: bool,
}

impl DeployedResource {
    /// Returns [`Self::logical_id`] as an address, which has the path of a nested stack apart from the logical id.
    pub fn address(&self) -> &ResourceAddress {
        ResourceAddress::borrowed(&self.logical_id)
    }

    /// Returns the construct path, or else the logical id.
    pub fn name(&self) -> &str {
        self.path.as_deref().unwrap_or(&self.logical_id)
    }

    pub fn arn(&self) -> Option<&str> {
        self.state.arn()
    }

    /// Returns its address in the AWS console.
    pub fn link(&self) -> Option<String> {
        console_link(self.state.type_name(), self.state.id(), self.arn(), &self.stack.region)
    }

    /// Whether an ARN is one of the resource's service and region, and ends with its physical id. Some types have no ARN on record.
    fn is_end_of(&self, arn: &str) -> bool {
        let Some(Arn { service, region, resource, .. }) = Arn::parse(arn) else {
            return false;
        };
        let own = self.state.type_name().split("::").nth(1).unwrap_or_default().to_ascii_lowercase();
        let id = self.state.id().trim_start_matches('/');
        own.starts_with(service)
            && ["", self.stack.region.as_str()].contains(&region)
            && resource.strip_suffix(id).is_some_and(|kind| kind.ends_with(['/', ':']))
    }

    fn is_called(&self, wanted: &str) -> bool {
        let physical_id = self.state.id();
        // The ARN of a log group is written with and without its last part.
        let is_arn = |arn: &str| arn.trim_end_matches(":*") == wanted.trim_end_matches(":*");
        physical_id == wanted
            || physical_id.starts_with("https://") && physical_id.rsplit('/').next() == Some(wanted)
            || self.arn().map_or_else(|| self.is_end_of(wanted), is_arn)
    }
}

impl Client {
    /// Returns the resources of a stack and of its nested stacks.
    ///
    /// # Errors
    /// Fails with `StackNotFound` if the stack is not deployed.
    pub async fn resources(&self, root: &RecordKey) -> Result<Vec<DeployedResource>> {
        let records = self.records(root).await?;
        if records.is_empty() {
            return Err(Error::with_code(Code::StackNotFound, format!("{root} is not deployed"))
                .hint(format!("{} lists all stacks", NextCommand::status())));
        }
        // The resources can be listed without their paths.
        let revision = self.revision_of(root, &records).await.ok().and_then(std::result::Result::ok);
        let paths = revision.map(|revision| revision.construct_paths()).unwrap_or_default();
        Ok(records
            .iter()
            .flat_map(|(nested, record)| resources_in_record(root, nested, record, &paths))
            .collect())
    }

    /// Finds the resources of all stacks that have a physical id or an ARN.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn find_resources(&self, wanted: &str) -> Result<Vec<DeployedResource>> {
        let mut found = Vec::new();
        self.each_record(|_, key, body| {
            let Some((record, key)) = key.and_then(|key| Some((Record::parse_other(body, &key).ok()?, key)))
            else {
                return;
            };
            let root = lock_of(&key);
            let all = resources_in_record(
                &root,
                &StackPath::below(&root, &key).unwrap_or_default(),
                &record,
                &BTreeMap::new(),
            );
            found.extend(all.into_iter().filter(|resource| resource.is_called(wanted)));
        })
        .await?;
        for resource in &mut found {
            let named = self.resources(&resource.stack).await.unwrap_or_default();
            resource.path = named
                .into_iter()
                .find(|named| named.logical_id == resource.logical_id)
                .and_then(|named| named.path);
        }
        Ok(found)
    }
}

fn resources_in_record(
    root: &RecordKey,
    nested: &StackPath,
    record: &Record,
    paths: &BTreeMap<ResourceAddress, String>,
) -> Vec<DeployedResource> {
    let states = record
        .resource_states()
        .map(|entry| (entry, false))
        .chain(record.pending_resources().map(|entry| (entry, true)));
    let resource = |((own, state), is_pending_delete): ((&ResourceAddress, &ResourceState), bool)| {
        let logical_id = nested.join(own);
        let path = paths.get(&logical_id).cloned();
        DeployedResource {
            stack: root.clone(),
            logical_id: logical_id.into(),
            path,
            state: state.clone(),
            is_pending_delete,
        }
    };
    // A pending delete with a destination only stands for a resource that has moved.
    states.filter(|((_, state), _)| state.destination().is_none()).map(resource).collect()
}
