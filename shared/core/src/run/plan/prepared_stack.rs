//! What the verdict of a run tells one of its stacks. It is part of `prepared.json`.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use super::{Bound, Deployment, ReviewedPermissions, Users};
use crate::address::ResourceAddress;
use crate::error::Result;
use crate::name::{ExportName, PhysicalId};
use crate::run::documents::early_start::EarlyStart;
use crate::timestamp::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedStack {
    /// The exports that stay until the clean-up, because other stacks of the run import them on record.
    pub held: Vec<ExportName>,
    /// The exports that need not stay for their importers, because another stack of the run has them already.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taken_over: Vec<ExportName>,
    pub warnings: Vec<String>,
    /// The ids of the resources to replace although they have not changed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recreate: Vec<ResourceAddress>,
    /// The physical ids of the resources that were found by their names, and are imported.
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    pub existing: IndexMap<ResourceAddress, PhysicalId>,
    /// The ids of the leftovers whose deletes the input allows.
    #[serde(default, rename = "allowedLeftovers", skip_serializing_if = "Vec::is_empty")]
    pub allowed_leftovers: Vec<ResourceAddress>,
    /// The fingerprints of the resources that stay, because leftovers of other stacks hold them.
    #[serde(default, rename = "heldByLeftovers", skip_serializing_if = "BTreeSet::is_empty")]
    pub held_by_leftovers: BTreeSet<String>,
    /// The exports that are retired, each with the stacks that import it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub retire: BTreeMap<ExportName, Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bound: Option<Bound>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permissions: Option<ReviewedPermissions>,
    /// See [`crate::stack_plan::Coordination::follows_permissions`].
    #[serde(default, rename = "followsPermissions", skip_serializing_if = "std::ops::Not::not")]
    pub follows_permissions: bool,
    /// See [`crate::stack_plan::Coordination::awaits_dependents`].
    #[serde(default, rename = "awaitsDependents", skip_serializing_if = "std::ops::Not::not")]
    pub awaits_dependents: bool,
    /// The resources of later stacks that name what this one deletes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<Users>,
    /// The expiry that the stack gets together with the resources that move into it.
    #[serde(default, rename = "inheritedExpiry", skip_serializing_if = "Option::is_none")]
    pub inherited_expiry: Option<Timestamp>,
    /// What the stack may create before its turn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub early: Option<EarlyStart>,
    /// See [`crate::stack_plan::Coordination::offers`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offers: Option<BTreeSet<String>>,
    /// Whether the stack skips all later steps. For the others, it counts as a stack outside of the run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unchanged: bool,
}

impl PreparedStack {
    /// Keeps the plan that a stack has at its turn within what was judged.
    ///
    /// # Errors
    /// Returns `PlanOutdated`, or the error of [`UnplannedStack::check_repeat`](crate::run::stack::UnplannedStack::check_repeat).
    pub fn enforce(&self, deployment: &mut Deployment) -> Result<()> {
        let Deployment { stack, planned } = deployment;
        stack.check_repeat(planned)?;
        if let Some(bound) = &self.bound {
            bound.enforce(&mut planned.plan)?;
        }
        self.permissions
            .as_ref()
            .map_or(Ok(()), |permissions| permissions.check(&planned.plan, &stack.record))
    }
}
