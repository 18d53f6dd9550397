//! The constraints that the other stacks of a run put on the plan of one stack.
//!
//! For example, a stack must not delete a queue while another stack of the run still imports its ARN. The plan of the whole run
//! finds such constraints and stores them here, and the deploy of the stack obeys them. The *clean-up* is the last phase of that
//! deploy, which deletes the removed and replaced resources.

use std::collections::BTreeSet;

use crate::address::ResourceAddress;
use crate::name::ExportName;
use crate::timestamp::Timestamp;

/// What a stack waits for, and what it keeps for other stacks. It is empty until the plan of the whole run has been checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coordination {
    /// The exports that stay until the clean-up, because stacks that this run deploys later import them.
    pub exports_kept_until_clean_up: Vec<ExportName>,
    /// The exports with a value of a resource that will be deleted. Other stacks of the run may use that value until they are
    /// deployed.
    pub exports_of_replaced: Vec<ExportName>,
    /// The steps that replace a resource which other stacks of the run may use in another way than through these exports.
    pub steps_replacing_held: Vec<ResourceAddress>,
    /// Whether a stack before this one may just have changed permissions (requirement P25).
    pub follows_permissions: bool,
    /// Whether the deletes wait for the stacks that read from this one or depend on it (requirement G13).
    pub awaits_dependents: bool,
    /// Set if later stacks start to create resources before this stack has finished. It has the outputs and exports that they
    /// need as soon as possible (requirement P37).
    pub offers: Option<BTreeSet<String>>,
    /// If this stack has started before the stacks that it depends on had finished, the time at which its regular turn began.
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
