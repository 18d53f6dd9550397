//! Finds the resources of all stacks that attach something to another resource, such as a policy to a role.
//!
//! When cdkd reads a live role, AWS lists all its policies, including those that other stacks have attached. A
//! comparison with the template must not take them for drift, so it asks [`OtherStacks`] who owns them.

use cdkd_core::Code;
use cdkd_core::Result;
use cdkd_core::name::RecordKey;
use cdkd_core::stack_plan::live::owners::list_item_resources;
use cdkd_core::stack_plan::live::resource::Resource;
use cdkd_core::state::Record;
use tokio::sync::OnceCell;

use crate::Invocation;

/// How many records are read together. This limits the memory that they need.
const RECORDS_PER_BATCH: usize = 128;

/// Reads the state records of all stacks at most once, and only when a live resource lists an item that its own stack
/// does not explain.
pub struct OtherStacks<'a> {
    invocation: &'a Invocation,
    listed: OnceCell<Result<Vec<Resource>>>,
}

impl<'a> OtherStacks<'a> {
    pub fn new(invocation: &'a Invocation) -> Self {
        Self { invocation, listed: OnceCell::new() }
    }

    /// Returns the recorded resources of all stacks that AWS may list as part of another resource. Fails if a record
    /// cannot be read, because that record may have such resources.
    pub async fn listed(&self) -> Result<&[Resource]> {
        match self.listed.get_or_init(|| Box::pin(self.read())).await {
            Ok(resources) => Ok(resources.as_slice()),
            Err(error) => Err(error.clone()),
        }
    }

    /// Calls `visit` with the record of each stack. One that is damaged, or of a newer tool, is passed over.
    pub async fn visit_readable(&self, mut visit: impl FnMut(&RecordKey, &Record)) -> Result<()> {
        self.visit_all(|key, record| match record {
            Err(error) if [Code::InvalidState, Code::UnsupportedStateVersion].contains(&error.code()) => {
                Ok(())
            }
            record => record.map(|record| visit(key, &record)),
        })
        .await
    }

    async fn read(&self) -> Result<Vec<Resource>> {
        let mut listed = Vec::new();
        self.visit_all(|_, record| record.map(|record| listed.extend(list_item_resources(&record)))).await?;
        Ok(listed)
    }

    async fn visit_all(&self, mut visit: impl FnMut(&RecordKey, Result<Record>) -> Result<()>) -> Result<()> {
        let keys: Vec<_> = self.invocation.catalog.list().await?.into_keys().collect();
        for batch in keys.chunks(RECORDS_PER_BATCH) {
            for (key, record) in self.invocation.state.other_records().read_all(batch.to_vec()).await {
                visit(&key, record)?;
            }
        }
        Ok(())
    }
}
