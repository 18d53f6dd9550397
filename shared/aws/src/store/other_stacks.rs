//! Finds what the resources of all stacks attach to others, such as a policy to the role of another stack.

use cdkd_core::Result;
use cdkd_core::stack_plan::live::owners::listed_in;
use cdkd_core::stack_plan::live::resource::Resource;
use tokio::sync::OnceCell;

use crate::Invocation;

/// How many records are held at once.
const IN_MEMORY: usize = 128;

/// The records of all stacks. They are read once, and only if a list has an item that its own stack does not explain.
pub struct OtherStacks<'a> {
    invocation: &'a Invocation,
    listed: OnceCell<Result<Vec<Resource>>>,
}

impl<'a> OtherStacks<'a> {
    pub fn new(invocation: &'a Invocation) -> Self {
        Self { invocation, listed: OnceCell::new() }
    }

    /// Returns the resources that AWS may list with others. Fails if a record cannot be read, because it may have some.
    pub async fn listed(&self) -> Result<&[Resource]> {
        self.listed.get_or_init(|| Box::pin(self.read())).await.as_deref().map_err(Clone::clone)
    }

    async fn read(&self) -> Result<Vec<Resource>> {
        let keys: Vec<_> = self.invocation.catalog.list().await?.into_keys().collect();
        let mut listed = Vec::new();
        for keys in keys.chunks(IN_MEMORY) {
            for (_, record) in self.invocation.state.other_records().read_all(keys.to_vec()).await {
                listed.extend(listed_in(&record?));
            }
        }
        Ok(listed)
    }
}
