//! Handles a deploy that creates a resource which the stack has earlier removed with the deletion policy `Retain`.
//!
//! A retained resource keeps its name in AWS. If the template sets that name, the create would fail, so the deploy reuses the
//! retained resource. The same holds for an *attachment*, such as the policy of a topic.
//!
//! A resource with a generated name is created anew instead. If it holds data (it is a *store*), the plan reports a
//! loss of data.
//!
//! For example, one deploy removes a table with the policy `Retain`, and a later deploy adds it again. With `TableName:
//! orders`, the app gets the old table back. Without a `TableName`, it gets an empty table, and the old one is *left
//! behind*.
//!
//! The callers use this module in three stages:
//!
//! - [`Plan::names_possibly_retained`], [`Plan::new_stores`] and [`Plan::stores_from_failed_deploys`] tell what to look
//!   for in the history of the stack.
//! - [`reusable_under_names`] and [`predecessors`] pick the candidates among the [`Retained`] resources that the
//!   history lists. `functions/resolve/src/read/retained.rs` drops the candidates that are gone from AWS, and collects
//!   the rest in a [`RetainedInAws`].
//! - `Plan::reuse` and `Plan::leave_behind` write the result into the plan.
//!
//! The module is part of `rollback` because a retained resource returns in the same way as in a rollback. [`Earlier`]
//! says whether it can.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::resources::Earlier;
use crate::address::ResourceAddress;
use crate::name::{PhysicalId, RecordKey, ResourceType};
use crate::preview::{Preview, has_unknown};
use crate::provider::{Subject, choose};
use crate::resource_types::{facts, holds_data_of_app};
use crate::schema::{self, PropertyPath, TypeSchema};
use crate::stack_plan::identity;
use crate::stack_plan::identity::ResourceIdentity;
use crate::stack_plan::{Operation, Phase, Plan, Step};
use crate::state::{Origin, Record, ResourceState};
use crate::template::DeletionPolicy;
use crate::text::quoted;

/// The states of retained resources. Each key is the address in the plan that reuses the resource or leaves it behind.
pub type RetainedResources = BTreeMap<ResourceAddress, ResourceState>;

/// The resources that a stack has retained, that still exist, and that concern its plan.
#[derive(Default)]
pub struct RetainedInAws {
    /// The retained resources that have a name which the plan needs.
    pub to_reuse: RetainedResources,
    /// The retained resources with data, whose logical ids get new, empty resources.
    pub left_behind: RetainedResources,
    /// The stores that a failed deploy has created, and that `Retain` has kept through its rollback. These stores are
    /// still in the record. The app has never used them, so they are empty.
    pub unused: RetainedResources,
}

impl RetainedInAws {
    /// Whether `to_reuse` already has an entry for `address`, or has the physical resource of `state` under any address.
    pub fn already_reuses(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        self.to_reuse.iter().any(|(id, reused)| id == address || reused.has_same_id(state))
    }
}

/// A step that needs a name which the stack may have retained. `names_possibly_retained` returns these, and the caller
/// passes them on to `reusable_under_names`.
pub struct WantedName<'p> {
    step: &'p Step,
    name: Name,
}

enum Name {
    /// The properties that together make the name unique, such as `Name` and `EventBusName` of an EventBridge rule.
    Properties(BTreeSet<String>),
    /// The attachments that the step creates. Their identities may contain values that are not known yet.
    Attachments(BTreeSet<ResourceIdentity>),
}

/// A resource that the history of a stack lists as retained. It may have been deleted since.
pub struct Retained<'r> {
    /// The id that it had in the stack, if the history tells.
    pub id: Option<&'r ResourceAddress>,
    pub state: &'r ResourceState,
}

impl Plan {
    /// Returns the fixed names of the plan's new resources that have a retaining policy. An earlier deploy may have retained a
    /// resource under such a name.
    pub fn names_possibly_retained(&self, record: &Record) -> Vec<WantedName<'_>> {
        let mut names = self.attachments_possibly_retained(record);

        for step in self.creating_steps().filter(|step| is_retained_when_it_leaves(step)) {
            let properties = naming_properties(step);
            // For example, a log group is named `/aws/lambda/${Function}`, and this run generates the name of that
            // function. No earlier log group can have such a name.
            let has_generated_part =
                properties.iter().any(|name| self.generates_part_of(&step.desired[name].to_string()));
            if !properties.is_empty() && !has_generated_part {
                names.push(WantedName { step, name: Name::Properties(properties) });
            }
        }
        names
    }

    /// Returns the steps that create a resource, also as a replacement.
    fn creating_steps(&self) -> impl Iterator<Item = &Step> {
        self.applies.iter().filter(|step| makes_new_resource(step))
    }

    /// Whether a name depends on a resource of the plan whose own name is generated. `preview` is the text of the name.
    /// Each of its unknown parts mentions, in backticks, the id of the resource from which the part comes.
    fn generates_part_of(&self, preview: &str) -> bool {
        // The text may be the identity of an IAM attachment, which is in lower case. So `mentions` compares in lower
        // case.
        let preview = preview.to_lowercase();

        self.applies.iter().any(|source| mentions(&preview, &source.id) && has_generated_name(source))
    }

    /// Returns the steps that create an attachment which an earlier deploy may have retained. Several steps may describe the
    /// same attachment, and any of them may run first, so all are returned.
    fn attachments_possibly_retained(&self, record: &Record) -> Vec<WantedName<'_>> {
        let mut possibly_retained = BTreeSet::new();
        for step in self.creating_steps().filter(|step| is_retained_when_it_leaves(step)) {
            possibly_retained.extend(attachments(&step.type_name, &step.desired));
        }
        possibly_retained.retain(|identity| !self.generates_part_of(&identity.name));
        if possibly_retained.is_empty() {
            return Vec::new();
        }

        // For example, two logical ids describe the policy of the same bucket, and one of them is deployed. That policy
        // is still in the record, so it does not count as retained.
        for (id, state) in record.resource_states().chain(record.pending_resources()) {
            for recorded in identity::identities(id, state) {
                possibly_retained.remove(&recorded);
            }
        }

        // Unlike in the first loop, the policy of a step does not matter here, because any step may run first.
        let mut names = Vec::new();
        for step in self.creating_steps() {
            let mut wanted = attachments(&step.type_name, &step.desired);
            wanted.retain(|attachment| possibly_retained.contains(attachment));
            if !wanted.is_empty() {
                names.push(WantedName { step, name: Name::Attachments(wanted) });
            }
        }
        names
    }

    /// Returns the stores that the plan creates for logical ids which have no resource yet.
    pub fn new_stores(&self) -> Vec<(&ResourceAddress, &ResourceType)> {
        let mut stores = Vec::new();
        for step in &self.applies {
            let is_new = step.operation == Operation::Create && step.restores.is_none();
            if is_new && holds_data_of_app(&step.type_name) {
                stores.push((&step.id, &step.type_name));
            }
        }
        stores
    }

    /// Returns the empty stores that a failed deploy has left in the record, and that the app would begin to use after this
    /// plan.
    pub fn stores_from_failed_deploys(&self, record: &Record) -> RetainedResources {
        let mut stores = RetainedResources::new();

        for address in left_by_failed_deploys(record) {
            let Some(state) = record.resource(&address) else { continue };
            if holds_data_of_app(state.type_name()) && !self.removes_or_replaces(&address) {
                stores.insert(address, state);
            }
        }
        stores
    }

    fn removes_or_replaces(&self, address: &ResourceAddress) -> bool {
        let mut steps = self.steps().filter(|step| step.id == address);
        steps.any(|step| step.phase == Phase::CleanUp || step.operation == Operation::Replace)
    }

    /// Whether the name of the resource of a step has a part that is known only during the deploy.
    pub fn has_unknown_name(&self, address: &ResourceAddress) -> bool {
        let Ok(step) = self.step(address) else { return false };
        naming_properties(step).iter().any(|name| has_unknown(&step.desired[name]))
            || has_unknown_part(&attachments(&step.type_name, &step.desired))
    }

    /// Marks the step at `address` as giving the app an empty resource although the `retained` resource still exists,
    /// and adds a warning.
    ///
    /// `unused` is the empty resource if a failed deploy has created it already. If that resource is unchanged, the
    /// plan has no step for it. A `Note` step is then added to carry the mark.
    pub(crate) fn leave_behind(
        &mut self,
        address: &ResourceAddress,
        retained: &ResourceState,
        unused: Option<&ResourceState>,
    ) {
        if let Some(unused) = unused
            && self.step(address).is_err()
        {
            self.applies.push(note_step(&self.key, address, unused));
            self.unchanged = self.unchanged.saturating_sub(1);
        }
        let Some(step) = self.applies.iter_mut().find(|step| step.id == address) else { return };
        step.leaves_behind = Some(retained.id().to_owned());

        self.warnings.push(format!(
            "`{address}` is created empty, although the stack has retained `{}` with its data; {}",
            retained.id(),
            adoption_hint(&self.key, step, retained.id())
        ));
    }

    /// Lets the step at `address` reuse the retained resource `state`, instead of creating one. The resource is entered
    /// in `Plan::reused`, where the deploy looks for it.
    ///
    /// The name that the step wants may still be unknown, for example a `TableName` from an output of another stack.
    /// The plan then only warns that the deploy decides. Otherwise the reuse is certain, and `Step::restores` is set.
    pub(crate) fn reuse(&mut self, address: &ResourceAddress, state: ResourceState) {
        let is_uncertain = self.has_unknown_name(address);
        let Some(step) = self.applies.iter_mut().find(|step| step.id == address) else { return };

        if is_uncertain {
            let physical_id = state.id();
            self.warnings.push(format!(
                "an earlier deploy retained `{physical_id}`. `{address}` reuses that resource if the \
                 name is still the same. The name comes from a value that is known only during the \
                 deploy, such as an output of another stack. If you have not changed that value, no \
                 action is needed, and you get the data back. Otherwise the app gets a new, empty \
                 resource, and the retained one stays in AWS"
            ));
        } else {
            step.restores = Some(state.id().to_owned());
        }
        self.reused.insert(address.to_owned(), state);
    }
}

/// Returns the resources that a failed deploy has created, and that are still in the record because their policy has kept them
/// through its rollback. No successful deploy has had them. With CloudFormation, users delete such resources before they try again.
pub(crate) fn left_by_failed_deploys(record: &Record) -> BTreeSet<ResourceAddress> {
    let of_last_successful_deploy = record.deploy().unwrap_or_default().resources;

    // Earlier versions of cdkd did not record the resources of the last successful deploy.
    if of_last_successful_deploy.is_empty() && record.was_deployed() {
        return BTreeSet::new();
    }

    let mut kept_addresses = BTreeSet::new();
    for (address, state) in record.resource_states() {
        // A resource with an arrival was moved here from another logical id or stack.
        let is_created_here =
            matches!(state.origin(), Some(Origin::Create { .. })) && state.arrival().is_none();
        if of_last_successful_deploy.contains_key(address) || !is_created_here {
            continue;
        }

        let is_kept_by_policy = has_retain_policy(record, address)
            || address.ancestors().any(|stack| has_retain_policy(record, &stack));
        if is_kept_by_policy && Earlier::Retained(state).can_be_read() {
            kept_addresses.insert(address.clone());
        }
    }
    kept_addresses
}

fn has_retain_policy(record: &Record, address: &ResourceAddress) -> bool {
    record.view(address).is_some_and(|state| state.deletion_policy() == Some(DeletionPolicy::Retain))
}

/// Returns a step that changes nothing, so that the plan can say something about a resource.
fn note_step(key: &RecordKey, address: &ResourceAddress, state: &ResourceState) -> Step {
    let stack = address.stack().record_key(key).stack.to_string();
    Step {
        identifier: Some(state.id().to_owned()),
        desired: state.properties().clone(),
        before: Some(state.clone()),
        policy: state.deletion_policy(),
        ..Step::new(
            stack,
            address.clone(),
            state.type_name().to_owned(),
            Operation::Note,
            choose(Subject::Existing(state)),
        )
    }
}

/// Returns the hint on how to get the retained resource back for the logical id of a step.
pub(crate) fn adoption_hint(key: &RecordKey, step: &Step, retained: &PhysicalId) -> String {
    let adopt_hint =
        format!("deploy with `--adopt {}`", quoted(&format!("{}:{}={retained}", key.stack, step.address)));

    if step.before.is_some() {
        return format!(
            "to use the retained resource, first free the logical id, which already has another \
             resource: deploy the app without `{}` once. Then add it again, and {adopt_hint}",
            step.address
        );
    }
    format!("to use the retained resource, {adopt_hint}")
}

/// Returns the resource that each logical id of `stores` has retained last. Only resources of the same kind count: a
/// table may precede a global table, but a bucket may not. `retained` is ordered from oldest to newest.
pub fn predecessors(
    stores: &[(&ResourceAddress, &ResourceType)],
    retained: &[Retained<'_>],
) -> RetainedResources {
    let mut predecessors = RetainedResources::new();

    for (address, type_name) in stores.iter().copied() {
        let kind = identity::kind_of(type_name);
        let is_predecessor = |earlier: &&Retained<'_>| {
            earlier.id == Some(address) && identity::kind_of(earlier.state.type_name()) == kind
        };

        if let Some(earlier) = retained.iter().rfind(is_predecessor) {
            predecessors.insert(address.clone(), earlier.state.clone());
        }
    }
    predecessors
}

/// Whether a step creates a physical resource. A step with `restores` does not, because it takes an existing one back.
fn makes_new_resource(step: &Step) -> bool {
    matches!(step.operation, Operation::Create | Operation::Replace) && step.restores.is_none()
}

/// Whether the policy of a step keeps the resource in AWS when it leaves the stack. For a create, `Step::policy` is the
/// `DeletionPolicy`. For a replacement, it is the policy for the old resource.
pub(crate) fn is_retained_when_it_leaves(step: &Step) -> bool {
    matches!(step.policy, Some(DeletionPolicy::Retain | DeletionPolicy::RetainExceptOnCreate))
}

/// Returns the attachments that make up a resource with these properties.
pub(crate) fn attachments(type_name: &ResourceType, properties: &Value) -> BTreeSet<ResourceIdentity> {
    let described = identity::described(type_name, properties).into_iter();
    described.map(|physical| physical.identity).filter(ResourceIdentity::is_attachment).collect()
}

fn has_unknown_part(identities: &BTreeSet<ResourceIdentity>) -> bool {
    identities.iter().any(|identity| !Preview::parse(&identity.name).is_known())
}

/// Whether a record still has a resource that the history lists as retained. The history entry of a failed run may list
/// a resource as retained although it has not left the record. So callers have to check each listed resource.
pub fn is_on_record(record: &Record, retained: &ResourceState) -> bool {
    let mut recorded = record.resource_states().chain(record.pending_resources());

    // cdkd deploys an expanded type, such as `AWS::IAM::Policy`, as one part for each role. Policies of different roles
    // may have the same name, which is their physical id, so the parts are compared instead.
    if schema::is_expanded(retained.type_name()) {
        // A retained resource has no address any more, so an empty one stands in.
        let parts = identity::identities(ResourceAddress::detached(), retained);
        return recorded.any(|(id, state)| !identity::identities(id, state).is_disjoint(&parts));
    }
    recorded.any(|(_, state)| state.has_same_id(retained))
}

/// Whether a preview in lower case has an unknown part that comes from the resource with this id.
fn mentions(preview: &str, id: &ResourceAddress) -> bool {
    let id = id.to_lowercase();
    // The id ends with a backtick for a `Ref`, and with a dot if the name of an attribute follows.
    preview.contains(&format!("`{id}`")) || preview.contains(&format!("`{id}."))
}

/// Whether the type of a step has a property for the name, such as `BucketName`, and the template does not set it.
fn has_generated_name(step: &Step) -> bool {
    let Some(schema) = schema::lookup(&step.type_name) else { return false };
    let Some(naming) = &schema.name else { return false };
    step.desired[naming.property.as_str()].is_null()
}

/// Returns the properties that give a resource a fixed name: the name itself, and the parents within which it is
/// unique. For an EventBridge rule, these are `Name` and `EventBusName`. There are none if the name is generated, or if
/// the resource is an attachment.
fn naming_properties(step: &Step) -> BTreeSet<String> {
    let Some(schema) = schema::lookup(&step.type_name) else { return BTreeSet::new() };
    let Some(Naming { name_property, scope }) = Naming::from_schema(&schema) else { return BTreeSet::new() };

    let facts = facts(&step.type_name);
    if facts.identity.is_attachment || step.desired[name_property].is_null() {
        return BTreeSet::new();
    }

    let mut properties = BTreeSet::from([name_property.to_owned()]);
    for path in scope {
        // AWS chooses the read-only parts of an identifier, so the template has no value to compare.
        if !schema.is_read_only(path) {
            properties.insert(path.top().to_owned());
        }
    }
    properties.extend(facts.identity.name_scope.iter().copied().map(str::to_owned));
    properties
}

/// How the resources of a type are named.
struct Naming<'s> {
    name_property: &'s str,
    /// The properties that tell resources of the same name apart.
    scope: &'s [PropertyPath],
}

impl<'s> Naming<'s> {
    /// Finds the property that has the name. It is the one that the schema marks as the name, or else a sole identifier
    /// that ends with `Name`, or else a create-only property `Name`. Returns `None` if the type has none of them.
    fn from_schema(schema: &'s TypeSchema) -> Option<Self> {
        let identifier: &[PropertyPath] = &schema.primary_identifier;

        if let Some(naming) = &schema.name {
            return Some(Self { name_property: naming.property.as_str(), scope: identifier });
        }
        if let [only] = identifier
            && only.top().ends_with("Name")
        {
            return Some(Self { name_property: only.top(), scope: identifier });
        }
        // The identifier of such a type is an ARN, as for a secret or the alias of a function.
        if schema.is_create_only(&PropertyPath::new(["Name"])) {
            return Some(Self { name_property: "Name", scope: &schema.create_only });
        }
        None
    }
}

/// Returns the retained resources that have one of the `names` and can be reused. `retained` is ordered from oldest to newest.
pub fn reusable_under_names(names: &[WantedName<'_>], retained: &[Retained<'_>]) -> RetainedResources {
    let mut reusable = RetainedResources::new();

    for WantedName { step, name } in names {
        let latest_first =
            retained.iter().rev().filter(|earlier| earlier.state.type_name() == step.type_name);
        let state = match name {
            Name::Properties(properties) => find_by_name(step, properties, latest_first),
            Name::Attachments(wanted) => find_attachments(step, wanted, latest_first),
        };

        // Only a resource that cdkd has created is reused, and never an imported one.
        if let Some(state) = state
            && matches!(state.origin(), Some(Origin::Create { .. }))
            && Earlier::Retained(&state).can_return()
        {
            reusable.insert(step.id.clone(), state);
        }
    }
    reusable
}

/// Finds the first retained resource whose naming `properties` equal those of the step. Returns `None` if that resource
/// differs in a create-only property, because no update could make it fit. A property whose desired value is still
/// unknown does not count as a difference.
fn find_by_name<'r>(
    step: &Step,
    properties: &BTreeSet<String>,
    mut retained: impl Iterator<Item = &'r Retained<'r>>,
) -> Option<ResourceState> {
    let Retained { state, .. } =
        retained.find(|earlier| properties.iter().all(|name| has_same_value(earlier, step, name)))?;

    let schema = schema::lookup(&step.type_name)?;
    let changed = schema.changed_create_only(state.properties(), &step.desired);
    let may_fit = changed.iter().all(|path| has_unknown(&step.desired[path.top()]));
    may_fit.then(|| (*state).clone())
}

/// Whether a retained resource has the value that a step wants for a property. If that value is not known yet, the logical id has
/// to match instead.
fn has_same_value(earlier: &Retained<'_>, step: &Step, property: &str) -> bool {
    let desired = &step.desired[property];
    if has_unknown(desired) {
        earlier.id == Some(&step.id)
    } else {
        earlier.state.properties()[property] == *desired
    }
}

/// Finds a retained resource with one of the `wanted` attachments. If an attachment is not fully known yet, the logical
/// id has to match instead, and the whole state is returned.
///
/// Otherwise the returned state has only the wanted parts. For example, a retained policy is on two roles, and the step
/// wants it on only one. If the state had both parts, the update that follows would take the policy off the other role.
fn find_attachments<'r>(
    step: &Step,
    wanted: &BTreeSet<ResourceIdentity>,
    mut retained: impl Iterator<Item = &'r Retained<'r>>,
) -> Option<ResourceState> {
    if has_unknown_part(wanted) {
        return retained.find(|earlier| earlier.id == Some(&step.id)).map(|earlier| earlier.state.clone());
    }

    let earlier =
        retained.find(|earlier| !identity::identities(&step.id, earlier.state).is_disjoint(wanted))?;
    let mut state = earlier.state.clone();
    for part in identity::physical_resources(&step.id, earlier.state) {
        if !wanted.contains(&part.identity) {
            state.remove_part(&part.identifier, &part.type_name);
        }
    }
    Some(state)
}
