//! The plan of one stack: the steps that bring its resources from the *state record*, which lists what is deployed, to the
//! template.
//!
//! This file has the types [`Plan`] and [`Step`], and `build.rs` makes them. A deploy has two phases. The *apply* creates,
//! updates and replaces resources, and the *clean-up* then deletes the removed and replaced ones. A *pending delete* is a
//! recorded resource that waits for the clean-up.
//!
//! [`view`] has the plan as it is shown to people. [`crate::run::plan`] combines the plans of all stacks of a run.

mod adoption;
mod build;
pub mod changes;
pub mod checks;
mod coordination;
pub(crate) mod drift_revert;
mod early;
mod iam_propagation;
pub mod identity;
pub mod import_template;
pub mod live;
mod nested;
mod order;
pub mod ownership;
pub(crate) mod permission_changes;
mod providers;
pub mod removal;
pub(crate) mod restored_response;
pub mod rollback;
#[cfg(test)]
mod tests;
pub mod values;
pub mod view;

use std::collections::BTreeMap;

pub(crate) use adoption::resource_import::{adopt_existing, check_id_of_policy, no_identifier};
pub use adoption::stack::{adopt, check_adoption, warn_of_unadopted_resources};
pub use build::{build, is_wanted};
pub(crate) use build::{build_with_options, has_outdated_metadata, is_wanted_in};
pub(crate) use changes::diff::{changes_shared_list, copy_equivalent_spelling, kept_by_aws, shared_lists};
pub use changes::diff::{
    comparable, complete_patch, depends_on_model, keep_items_of_others, patch, without_unsendable_parts,
};
pub use changes::echoes::drop_refused_echoes;
pub(crate) use changes::echoes::has_refused_echoes;
pub use changes::replacement::{PropertyChange, RequiredChange, check_identity};
pub(crate) use changes::replacement::{colliding_properties, is_deleted_first, replacement_policy};
pub(crate) use changes::rotation::{changed_generator, overwrites_secret, refresh_secrets};
pub(crate) use changes::tags::changes_tags;
pub use changes::tags::{is_marked, keep_tags_of_others, mark, masked_but_for_marks, tag, with_stack_tags};
pub use checks::validation::check_types;
pub(crate) use checks::validation::check_without_cloud_control;
pub use coordination::Coordination;
pub use early::can_use_early;
pub(crate) use early::{early_needs, is_usable_early, unawaited_resources};
pub(crate) use iam_propagation::{
    changes_permissions, gives_permissions, with_new_dependencies, with_new_permissions,
};
use indexmap::IndexMap;
pub use nested::new_stack_id;
pub(crate) use order::dependencies_first;
pub use order::{typical_seconds, weights};
pub(crate) use permission_changes::ids_with_denials;
pub use removal::deletes::{Retained, deletes, destroy};
pub(crate) use removal::deletes::{deletes_in, is_deleted_by_policy, is_deleting, policy_of};
pub(crate) use removal::parts::deleted_with_parent;
use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use values::exposure::Exposure;
pub(crate) use values::exposure::fingerprints;
pub(crate) use values::planned_values::{PlannedResources, needs_read_after_update};
pub use values::recorded::Recorded;
pub(crate) use values::recorded::{RecordedSoFar, readable_missing_attributes};

use crate::address::{ResourceAddress, StackPath};
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, PhysicalId, RecordKey, ResourceType};
use crate::provider::ProviderKind;
use crate::references::dependents::UntracedValue;
use crate::references::imported::Imported;
use crate::references::proxy::ProxyPlan;
use crate::state::{PendingDelete, Provenances, Record, ResourceState, RetiredExports};
use crate::template::{BoundParameters, ChangeLikelihood, DeletionPolicy, LookupResults};

/// What [`Step::why`] says of a replacement that the input has asked for.
const FORCED: &str = "--recreate";

/// What a step does to its resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "camelCase")]
#[strum(serialize_all = "camelCase")]
pub enum Operation {
    Create,
    /// The resource exists already, and cdkd takes it over: from CloudFormation in an adoption, or by an import.
    Adopt,
    Update,
    /// Create the new resource now, and delete the old one in the clean-up.
    Replace,
    /// No change is known, but something that the resource refers to may change.
    Check,
    /// Only the record changes. In the apply, the dependencies or policies of the resource change. In the clean-up, a
    /// pending delete leaves the record, because its resource is in use again or has moved to another stack.
    Note,
    Delete,
    /// The resource leaves the record but stays in AWS.
    Retain,
}

impl Operation {
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// When a step takes place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    Apply,
    CleanUp,
}

/// What a run does to one resource. Plan, schedule, journal and rollback all use this unit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the stored plan")]
pub struct Step {
    /// The id is unique in the plan. It equals `address`, except for a pending delete, which has a number as in `Queue#1`.
    pub id: ResourceAddress,
    /// The stack or nested stack that the resource belongs to.
    pub stack: String,
    /// The logical id of the resource, after the path of its nested stack if it is in one.
    #[serde(rename = "logicalId")]
    pub address: ResourceAddress,
    pub phase: Phase,
    pub operation: Operation,
    #[serde(rename = "type")]
    pub type_name: ResourceType,
    /// The way in which cdkd manages the resource, such as Cloud Control or the handler of a custom resource.
    pub provisioner: ProviderKind,
    /// The provider that is predicted to get the calls of this one step. It may differ from `provisioner`, as when cdkd calls
    /// the service directly. It is `None` if the step makes no calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<ProviderKind>,
    /// The physical id on record.
    pub identifier: Option<PhysicalId>,
    /// The desired properties, with dynamic references in place of secrets. An unknown part is replaced by its reason in
    /// parentheses.
    pub desired: Value,
    /// The resource state on record before the step.
    pub before: Option<ResourceState>,
    /// The paths of the properties that differ. For a replacement, these are the ones that force it.
    pub why: Vec<String>,
    /// The ids of the steps that come before this one.
    pub needs: Vec<ResourceAddress>,
    /// The length of the longest chain of resources that waits for this one. The critical path goes first.
    pub weight: u64,
    /// What happens to the resource when it is deleted, or to the old one when it is replaced.
    #[serde(default, deserialize_with = "stored_policy")]
    pub policy: Option<DeletionPolicy>,
    /// Whether the resource changes only because its assets moved to another storage (requirement A29).
    pub repoints: bool,
    /// Whether an update or a check may turn out to be a replacement: only AWS or a handler knows, or it depends on values that
    /// are not known yet. No other update or check replaces anything (requirement P32).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_replace: bool,
    /// Whether the update is tried although AWS may want a replacement. If it does, the deploy fails and keeps the resource.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refuses_replacement: bool,
    /// In a rollback, the physical id of the resource that [returns](rollback::resources) instead of a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restores: Option<PhysicalId>,
    /// The exports that name a resource which may be replaced. They are withdrawn before it is (requirement E24).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exports: Vec<ExportName>,
    /// Whether the step may delete a resource whose values other stacks may use, such as a queue whose ARN is in an
    /// export (requirement E48).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_exposed: bool,
    /// Whether the app switches from a resource with data to an empty one. Only the plan of the whole run knows this.
    ///
    /// For example, this step retains a table, while another stack of the stage creates a table. If the old table is in
    /// a stack outside of the run, it has no step. The flag is then set on a resource that stops using it.
    #[serde(skip)]
    pub has_empty_successor: bool,
    /// The physical id of a resource with data that the logical id has retained in an earlier deploy, if this step
    /// creates an empty resource instead of reusing it.
    #[serde(skip)]
    pub leaves_behind: Option<PhysicalId>,
    /// Whether the resource is an instance with a further volume, which EC2 deletes together with it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_data_volume: bool,
}

/// Reads the policy of a step. Plans of earlier versions of cdkd may have one that only another tool knows, which retains.
fn stored_policy<'de, D: serde::Deserializer<'de>>(
    from: D,
) -> std::result::Result<Option<DeletionPolicy>, D::Error> {
    let name = Option::<String>::deserialize(from)?;
    Ok(name.map(|name| DeletionPolicy::parse(&name).unwrap_or(DeletionPolicy::Retain)))
}

/// The number of steps that a plan has for each operation.
#[serde_with::apply(_ => #[serde(default, skip_serializing_if = "is_zero")])]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub create: usize,
    pub adopt: usize,
    /// The number of resources that get another logical id or stack. A resource that also changes is counted a second
    /// time, under the operation of its step.
    pub r#move: usize,
    pub update: usize,
    pub replace: usize,
    pub check: usize,
    pub note: usize,
    pub delete: usize,
    pub retain: usize,
    /// The number of resources that stay as they are.
    #[serde_with(skip_apply)]
    #[serde(default)]
    pub unchanged: usize,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// The plan of one stack.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    pub key: RecordKey,
    pub parameters: BoundParameters,
    /// The `AWS::StackId` of each nested stack, by its path.
    pub nested: IndexMap<StackPath, String>,
    /// The steps that create, adopt, update, replace, check or note a resource. Dependencies come first.
    pub applies: Vec<Step>,
    /// The steps that delete or retain a resource, or only drop a pending delete (`Note`). Dependents come first.
    pub deletes: Vec<Step>,
    /// The number of resources that stay as they are.
    pub unchanged: usize,
    /// For each step that uses values which may still change in the deploy, such as the response of a custom resource,
    /// the highest likelihood of such a change. This is not stored.
    pub change_likelihoods: BTreeMap<ResourceAddress, ChangeLikelihood>,
    /// What the stack reads from other stacks, with the values.
    pub imports: Imported,
    /// The facts about the account that were looked up.
    pub lookups: LookupResults,
    /// Whether outputs or exports differ from those on record and have to be published.
    pub publishes: bool,
    /// The paths of the stacks whose templates the stored revision has already. The list is empty if that revision is
    /// lost.
    pub stored_templates: Vec<StackPath>,
    /// The values of exports whose resources the record of a consumer does not fully name. For example, an earlier
    /// version of cdkd has deployed the consumer with the ARN of a queue, and has not recorded which queue that is.
    /// This stack's record keeps such a value when the export changes.
    pub untraced: Vec<UntracedValue>,
    /// The resources that the recorded exports seem to come from, if the record does not say.
    pub inferred: Provenances,
    /// The responses of custom resources that a repair has recovered, and that the deploy has to record.
    pub restored_responses: restored_response::RestoredResponses,
    /// The resources that were moved here, by this run or by one that has not succeeded.
    pub moved_resources: Vec<ResourceAddress>,
    /// What happens to the proxy stack, a CloudFormation stack that offers this stack's exports to other CloudFormation stacks.
    pub proxy: Option<ProxyPlan>,
    /// The exports that stay for their importers although the template no longer has them.
    pub retired: RetiredExports,
    /// The resources that the stack has retained, and that steps reuse instead of creating them.
    pub reused: rollback::retained::RetainedResources,
    /// The resources that an earlier deploy failed to delete, and that this run does not try to delete.
    pub spared_leftovers: removal::leftovers::SparedLeftovers,
    /// What this stack has to wait for, and to keep for the other stacks of the run.
    pub coordination: Coordination,
    pub warnings: Vec<String>,
}

impl Plan {
    /// Creates a plan that does nothing.
    pub fn new(key: &RecordKey) -> Self {
        Self {
            key: key.clone(),
            parameters: BoundParameters::default(),
            nested: IndexMap::new(),
            applies: Vec::new(),
            deletes: Vec::new(),
            unchanged: 0,
            change_likelihoods: BTreeMap::new(),
            imports: Imported::default(),
            lookups: LookupResults::default(),
            publishes: false,
            stored_templates: Vec::new(),
            untraced: Vec::new(),
            inferred: Provenances::new(),
            restored_responses: BTreeMap::new(),
            moved_resources: Vec::new(),
            proxy: None,
            retired: RetiredExports::new(),
            reused: BTreeMap::new(),
            spared_leftovers: removal::leftovers::SparedLeftovers::default(),
            coordination: Coordination::default(),
            warnings: Vec::new(),
        }
    }

    /// Returns the plan without what it does to the proxy stack.
    #[must_use]
    pub fn without_proxy(self) -> Self {
        Self { proxy: None, ..self }
    }

    /// Returns the step with an id.
    pub fn step(&self, id: &ResourceAddress) -> Result<&Step> {
        self.steps()
            .find(|step| step.id == id)
            .ok_or_else(|| Error::new(Code::InternalError, format!("the plan has no step `{id}`")))
    }

    /// Counts what the steps are to do.
    pub fn counts(&self) -> Counts {
        self.count(self.steps().map(|step| (step, Some(step.operation))))
    }

    /// Returns the number of resources that neither have a step nor move.
    pub fn unchanged_in_place(&self) -> usize {
        // `unchanged` includes the resources that move without changing.
        let only_move =
            self.moved_resources.iter().filter(|id| self.applies.iter().all(|step| step.id != **id));
        self.unchanged.saturating_sub(only_move.count())
    }

    /// Counts steps by the operation that is paired with each. `None` means that the step has changed nothing, so its
    /// resource counts as unchanged, unless it is counted as moved.
    pub(crate) fn count<'s>(&self, steps: impl Iterator<Item = (&'s Step, Option<Operation>)>) -> Counts {
        let mut counts = Counts {
            unchanged: self.unchanged_in_place(),
            r#move: self.moved_resources.len(),
            ..Counts::default()
        };
        for (step, operation) in steps {
            let count = match operation {
                None if self.moved_resources.contains(&step.id) => continue,
                None => &mut counts.unchanged,
                Some(Operation::Create) => &mut counts.create,
                Some(Operation::Adopt) => &mut counts.adopt,
                Some(Operation::Update) => &mut counts.update,
                Some(Operation::Replace) => &mut counts.replace,
                Some(Operation::Check) => &mut counts.check,
                Some(Operation::Note) => &mut counts.note,
                Some(Operation::Delete) => &mut counts.delete,
                Some(Operation::Retain) => &mut counts.retain,
            };
            *count += 1;
        }
        counts
    }

    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.applies.iter().chain(&self.deletes)
    }

    pub fn has_steps(&self) -> bool {
        self.steps().next().is_some()
    }

    /// Returns a warning about the resources that change only because their assets moved to another storage
    /// (requirement A29).
    fn warning_of_moved_assets(&self) -> Option<String> {
        let mut parts = Vec::new();
        for (operation, verb) in [(Operation::Update, "updated"), (Operation::Replace, "replaced")] {
            let steps = self.applies.iter().filter(|step| step.repoints && step.operation == operation);
            let ids: Vec<String> = steps.map(|step| format!("`{}`", step.id)).collect();
            if !ids.is_empty() {
                parts.push(format!("{verb}: {}", crate::text::listed(&ids)));
            }
        }

        (!parts.is_empty()).then(|| {
            format!(
                "some resources of {} change only because their assets moved to another bucket or \
                 repository. The content is the same, so no action is needed; {}",
                self.key,
                parts.join("; ")
            )
        })
    }
}

impl Step {
    /// Returns a step of the apply phase for a resource without a state, properties or dependencies.
    pub(crate) fn new(
        stack: String,
        address: ResourceAddress,
        type_name: ResourceType,
        operation: Operation,
        provisioner: ProviderKind,
    ) -> Self {
        Self {
            id: address.clone(),
            stack,
            address,
            phase: Phase::Apply,
            operation,
            type_name,
            provisioner,
            provider: None,
            identifier: None,
            desired: Value::Null,
            before: None,
            why: Vec::new(),
            needs: Vec::new(),
            weight: 1,
            policy: None,
            repoints: false,
            may_replace: false,
            refuses_replacement: false,
            restores: None,
            exports: Vec::new(),
            is_exposed: false,
            has_empty_successor: false,
            leaves_behind: None,
            has_data_volume: false,
        }
    }

    /// Whether the step may delete its resource before the clean-up, because the replacement cannot exist beside it. No
    /// type with data is replaced in that order.
    pub(crate) fn deletes_early(&self) -> bool {
        let Some(old) = &self.before else { return false };
        self.may_remove_resource() && is_deleted_first(self.policy, old, &self.type_name)
    }

    /// Whether the resource from before the step is still recorded, either as a current resource of `record` or among
    /// its `pending_deletes`.
    pub(crate) fn is_on_record(&self, record: &Record, pending_deletes: &[PendingDelete]) -> bool {
        let Some(old) = self.as_pending_delete() else { return false };
        if pending_deletes.iter().any(|pending_delete| pending_delete.is_same_resource(&old)) {
            return true;
        }
        record.resource(&old.logical_id).is_some_and(|state| state.is_same_resource(&old.state))
    }

    /// Returns the physical id of the resource that exists before the step.
    ///
    /// # Errors
    /// Returns `InternalError` for a create, which has none.
    pub fn existing_id(&self) -> Result<&PhysicalId> {
        self.identifier.as_ref().ok_or_else(|| {
            Error::new(Code::InternalError, format!("the step `{}` has no physical id", self.id))
        })
    }

    /// Whether the step replaces its resource because `--recreate` names it.
    pub fn is_forced(&self) -> bool {
        self.why == [FORCED]
    }

    /// Whether the resource may leave its place in the record: the step deletes, retains or replaces it, or is an
    /// update that may turn into a replacement and does not refuse that.
    pub fn may_remove_resource(&self) -> bool {
        let may_be_replaced = self.may_replace && !self.refuses_replacement;
        may_be_replaced
            || matches!(self.operation, Operation::Delete | Operation::Replace | Operation::Retain)
    }

    /// Whether the deploy has to check that no other stack uses the resource, before the step replaces it.
    pub fn needs_consumer_check(&self) -> bool {
        let may_replace_exposed_resource = self.may_replace && self.is_exposed;
        may_replace_exposed_resource || !self.exports.is_empty()
    }

    /// Whether the step only removes the record entry of a resource that has moved to another stack.
    pub fn has_moved_away(&self) -> bool {
        self.phase == Phase::CleanUp
            && self.before.as_ref().is_some_and(|state| state.destination().is_some())
    }

    /// Whether the resource of the step has come from another stack in a deploy that has not succeeded.
    pub fn has_moved_here(&self) -> bool {
        self.before.as_ref().is_some_and(|state| state.former_stack().is_some() && state.arrival().is_some())
    }

    /// Whether the policy of the step leaves the old resource in AWS.
    pub fn retains(&self) -> bool {
        self.policy.is_some_and(DeletionPolicy::retains)
    }

    /// Whether the step is about an old resource that waits to be deleted, and not about the current one at its address.
    /// An address can have several of those, so each has an id of its own.
    pub fn is_pending_delete(&self) -> bool {
        self.id != self.address
    }

    /// Returns the resource from before the step in the form of a pending delete, or `None` if there is no such
    /// resource.
    pub fn as_pending_delete(&self) -> Option<PendingDelete> {
        Some(PendingDelete::new(&self.address, self.before.clone()?))
    }
}
