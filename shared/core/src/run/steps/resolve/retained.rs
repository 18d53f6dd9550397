//! Finds the resources that a stack has retained in earlier deploys, and that matter to the creates of a plan.
//!
//! A retained resource has left the state record, but stays in AWS. If it has the fixed name that a create needs, the
//! plan can reuse it. If it is a *store* (a resource with data) and the plan creates an empty one instead, the user
//! has to be told. The `resolve` function reads the history of the stack for this search.

use crate::address::ResourceAddress;
use crate::name::ResourceType;
use crate::revision::history::EntryKey;
use crate::run::documents::history::StoredEntry;
use crate::run::stack::UnplannedStack;
use crate::stack_plan::Plan;
use crate::stack_plan::rollback::retained::{
    RetainedResources, WantedName, is_on_record, predecessors, reusable_under_names,
};
use crate::state::Record;

/// The creates of a plan for which the stack may have retained a resource.
pub struct RetainedSearch<'p> {
    record: &'p Record,
    /// The fixed names that the plan needs, and that a retained resource may have.
    names: Vec<WantedName<'p>>,
    /// The stores that the plan creates.
    new_stores: Vec<(&'p ResourceAddress, &'p ResourceType)>,
    /// The stores that a failed deploy has created, and that their policy `Retain` has kept through its rollback. Unlike other
    /// retained resources, they are still in the record. They are empty, and the app would begin to use them after this plan.
    pub unused: RetainedResources,
}

/// What the history says that a stack has retained. It may have been deleted or taken over since.
pub struct RetainedCandidates {
    /// The retained resources that have the fixed names which the plan needs.
    pub under_names: RetainedResources,
    /// The retained stores in whose place the app would get an empty one: a new store, or one of
    /// `RetainedSearch::unused`.
    pub predecessors: RetainedResources,
}

impl<'p> RetainedSearch<'p> {
    pub fn new(stack: &'p UnplannedStack, plan: &'p Plan) -> Self {
        let record = &stack.record;
        let mut search = Self {
            record,
            names: plan.names_possibly_retained(record),
            new_stores: Vec::new(),
            unused: RetainedResources::new(),
        };

        // Stores are searched for only outside of a rollback, which has its own list of the resources to reuse.
        if stack.rollback_resources().is_none() {
            search.unused = plan.stores_from_failed_deploys(record);
            search.new_stores = plan.new_stores();
        }
        search
    }

    /// Whether the plan has a create for which the history has to be searched.
    pub fn needs_history(&self) -> bool {
        !self.names.is_empty() || !self.new_stores.is_empty() || !self.unused.is_empty()
    }

    /// Searches the entries of the stack's history for retained resources that are not back in the record.
    pub fn candidates(&self, entries: &[(EntryKey, StoredEntry)]) -> RetainedCandidates {
        let mut retained: Vec<_> =
            entries.iter().flat_map(|(key, entry)| entry.retained(key.occasion)).collect();
        retained.retain(|earlier| !is_on_record(self.record, earlier.state));

        let mut stores = self.new_stores.clone();
        stores.extend(self.unused.iter().map(|(address, state)| (address, state.type_name())));

        RetainedCandidates {
            under_names: reusable_under_names(&self.names, &retained),
            predecessors: predecessors(&stores, &retained),
        }
    }
}
