//! What the plan of a stack has to respect because of the other stacks of its run.

use std::collections::BTreeSet;

use crate::address::ResourceAddress;
use crate::name::ExportName;
use crate::timestamp::Timestamp;

/// What a stack waits for, and what it keeps for others. It is empty until the run has been judged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coordination {
    /// The exports that stay until the clean-up, because stacks that this run deploys later import them.
    pub exports_kept_until_clean_up: Vec<ExportName>,
    /// The exports through which other stacks of the run may hold a resource that is to be deleted, until they are deployed.
    pub exports_of_replaced: Vec<ExportName>,
    /// The steps that replace a resource which other stacks of the run may hold in another way.
    pub steps_replacing_held: Vec<ResourceAddress>,
    /// Whether a stack before this one may just have changed permissions (requirement P25).
    pub follows_permissions: bool,
    /// Whether the deletes wait for the stacks that read from this one or depend on it (requirement G13).
    pub awaits_dependents: bool,
    /// If later stacks start early, the outputs and exports that they want as soon as possible (requirement P37).
    pub offers: Option<BTreeSet<String>>,
    /// If the stack has started early, when its turn has come.
    pub turn_started_at: Option<Timestamp>,
}

impl Coordination {
    /// Whether the deletes of the stack have to wait until the other stacks of the run are deployed.
    pub(crate) fn delays_deletes(&self) -> bool {
        !self.exports_kept_until_clean_up.is_empty()
            || !self.exports_of_replaced.is_empty()
            || !self.steps_replacing_held.is_empty()
            || self.awaits_dependents
    }
}
