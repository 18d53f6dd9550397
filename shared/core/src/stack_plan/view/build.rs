//! Converts the plan of a stack to its *view*, the JSON form that people, pipelines and the review function get.
//!
//! The plan has steps with whole sets of properties. The view has only the differences, with construct paths and masked
//! secrets. The caller, `run/plan/view/stacks.rs`, supplies everything that the plan does not know in a
//! [`ViewContext`]. It then finishes the views of all stacks together: it fills in imports, masks the secrets of one
//! stack in the others, and lists the identifiers.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::{Map, Value};

use super::differences::{Difference, differences, differences_as, is_same};
use super::hotfixes::StackHotfixes;
use super::names::{self, KnownResources};
use super::secrets::{self, Plaintexts};
use super::stack_view::{
    AmbiguousMove, ExportChange, ExportView, MoveView, OutputView, Reader, ResourceView, StackView,
    UncertainInputs,
};
use crate::address::ResourceAddress;
use crate::resource_types::{Grant, facts, holds_data};
use crate::schema::ValueType;
use crate::stack_plan::removal::losses::{gives_up_store, loses_data};
use crate::stack_plan::{Operation, Phase, Plan, Step, permission_changes};
use crate::state::field::Field;
use crate::value::MASK;

/// An output or an export, before and after the deploy.
#[derive(Clone, Debug, PartialEq)]
pub struct Published {
    /// For an output of a nested stack, the path of the stack comes first.
    pub name: String,
    pub before: Option<Value>,
    /// Unknown parts are replaced by their reason in parentheses.
    pub after: Option<Value>,
}

/// An export before and after the deploy, with the stacks that import it.
#[derive(Clone, Debug, PartialEq)]
pub struct Exported {
    pub published: Published,
    /// Why the export is withdrawn although the template still has it: its value names the resource with this
    /// logical id, which is replaced or deleted.
    pub removed_resource: Option<String>,
    /// The stacks that import it, each as `Stack (region)`.
    pub consumers: Vec<String>,
}

/// What is shown beside the steps of a plan.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ViewContext {
    pub account: Option<String>,
    /// The settings of the stack that change.
    pub settings: Vec<Difference>,
    /// The dates at which the stack expires, if they differ.
    pub expiry: Option<Difference>,
    /// The deletion and replacement policies that change, by the addresses of their resources.
    pub policies: BTreeMap<ResourceAddress, Vec<Difference>>,
    pub outputs: Vec<Published>,
    pub exports: Vec<Exported>,
    /// The stacks of the run that will import an export, by its name.
    pub importers: BTreeMap<String, Vec<String>>,
    /// The number of assets that a deploy publishes, or finds published.
    pub assets: usize,
    /// The construct paths, by the addresses of the resources.
    pub paths: BTreeMap<ResourceAddress, String>,
    /// The construct paths of the recorded resources of the run's stacks, by physical id and ARN.
    pub known: Rc<KnownResources>,
    /// The properties of each step in the worst case, by the id of the step. Each value that an update or a replacement
    /// of another resource may change is unknown in them. They show which permissions the step may widen.
    pub at_worst: BTreeMap<ResourceAddress, Value>,
    /// By the id of a step, the inputs that may change and so cause a check or a possible replacement. They are named by logical
    /// ids.
    pub uncertain_inputs: BTreeMap<ResourceAddress, UncertainInputs>,
    /// The physical ids of the recorded resources whose policies deny something, and the names of the groups that have
    /// such a policy. An identity that loses one of them gains permissions.
    pub denying: BTreeSet<String>,
    /// The moves into and out of the stack.
    pub moves: Vec<MoveView>,
    /// The moves that cdkd suggests. Without them, the stack deletes these resources and creates equal ones.
    pub offered: Vec<MoveView>,
    /// The removed resources that equal several new ones, so that cdkd cannot suggest a move.
    pub ambiguous: Vec<AmbiguousMove>,
    /// The live commit of a stack that changes, unless it is known to be an ancestor of the deployed commit.
    pub replaced_commit: Option<String>,
    /// Whether the stack is in the run only because it imports from another stack of the run.
    pub follows: bool,
    /// The stacks outside of the run that read an output which the plan affects.
    pub readers: Vec<Reader>,
    /// If this stack is being destroyed, the stacks outside of the run that depend on it only by `addDependency`. Each is written
    /// as `Stack (region)`.
    pub dependents: Vec<String>,
    /// Whether the installation changes this stack only by a saved plan.
    pub needs_saved_plan: bool,
    /// Whether the run has the action `Rollback`, which returns to an earlier deploy. This is not the automatic
    /// rollback of a failed deploy.
    pub is_rollback_run: bool,
    /// The manual changes in AWS that the updates would overwrite.
    pub hotfixes: StackHotfixes,
}

impl Published {
    fn changes(&self) -> bool {
        !is_same(ValueType::TEXT, self.before.as_ref(), self.after.as_ref())
    }

    fn view(&self) -> OutputView {
        OutputView {
            name: self.name.clone(),
            before: self.before.clone(),
            after: self.after.clone(),
            holds: None,
        }
    }
}

impl Exported {
    fn changes(&self) -> bool {
        self.published.changes() || self.names_removed_resource()
    }

    /// Whether the value names a resource that is replaced or deleted. The export is then withdrawn.
    fn names_removed_resource(&self) -> bool {
        self.removed_resource.is_some()
    }
}

/// Creates the view of a plan.
pub fn view(plan: &Plan, context: &ViewContext) -> StackView {
    let steps = plan
        .steps()
        .filter(|step| !is_implied_by_move(step, plan, context) && !is_cancelled_delete(step, plan));

    let outputs: Vec<OutputView> =
        context.outputs.iter().filter(|output| output.changes()).map(Published::view).collect();
    let changed_exports = context.exports.iter().filter(|export| export.changes());
    let exports: Vec<ExportView> = changed_exports.map(|export| export_view(export, context)).collect();

    // A resource that is only checked may well stay as it is, so a `Check` step alone is no change. It counts as one if
    // it may widen permissions, because somebody has to approve that.
    let permissions = permission_changes::widened(plan, &context.denying, &context.at_worst);
    let changes = plan.steps().any(|step| step.operation != Operation::Check)
        || !permissions.is_empty()
        || !context.settings.is_empty()
        || !context.moves.is_empty()
        || !outputs.is_empty()
        || !exports.is_empty();

    let mut view = StackView {
        stack: plan.key.stack.as_str().to_owned(),
        region: plan.key.region.as_str().to_owned(),
        changes,
        resources: steps.map(|step| resource_view(step, context)).collect(),
        unchanged: plan.unchanged_in_place(),
        outputs,
        exports,
        assets: context.assets,
        reused_assets: None,
        warnings: plan.warnings.clone(),
        permissions,
        moves: context.moves.clone(),
        offered_moves: context.offered.clone(),
        ambiguous_moves: context.ambiguous.clone(),
        settings: context.settings.clone(),
        expiry: context.expiry.clone(),
        identifiers: Vec::new(),
        account: context.account.clone(),
        replaced_commit: context.replaced_commit.clone(),
        follows: context.follows,
        readers: context.readers.clone(),
        dependents: context.dependents.clone(),
        needs_saved_plan: context.needs_saved_plan,
        plaintexts: Plaintexts::default(),
    };

    secrets::mask_view(&mut view, plan);
    names::add_construct_paths(&mut view, context);
    view
}

/// Whether a step only records a move that the view shows anyway. A `Note` changes the record, and makes no call to AWS.
fn is_implied_by_move(step: &Step, plan: &Plan, context: &ViewContext) -> bool {
    if context.moves.is_empty() {
        return false;
    }
    if step.has_moved_away() {
        return true;
    }

    let keeps_policies = context.policies.get(&step.address).is_none_or(Vec::is_empty);
    step.operation == Operation::Note && plan.moved_resources.contains(&step.id) && keeps_policies
}

/// Whether a step only drops the pending delete of a resource that another step reuses. `restores` is the physical id
/// of the resource that a step reuses instead of creating one.
fn is_cancelled_delete(step: &Step, plan: &Plan) -> bool {
    if step.operation != Operation::Note || step.identifier.is_none() {
        return false;
    }
    plan.applies.iter().any(|other| other.restores == step.identifier)
}

fn export_view(exported: &Exported, context: &ViewContext) -> ExportView {
    let published = &exported.published;
    let change = match (&published.before, &published.after) {
        (None, _) => ExportChange::Add,
        (Some(_), Some(_)) if !exported.names_removed_resource() => ExportChange::Change,
        (Some(_), _) => ExportChange::Withdraw,
    };
    ExportView {
        output: published.view(),
        change,
        because: exported.removed_resource.clone(),
        consumers: exported.consumers.clone(),
        importers: context.importers.get(&published.name).cloned().unwrap_or_default(),
    }
}

fn resource_view(step: &Step, context: &ViewContext) -> ResourceView {
    let no_properties = Value::Object(Map::new());
    let before = step.properties_before().unwrap_or(&no_properties);
    let properties = match step.operation {
        Operation::Create => differences(&no_properties, &step.desired),
        Operation::Update | Operation::Replace => changed_properties(step, before),
        Operation::Adopt if step.updates_imported => changed_properties(step, before),
        // The construct path of a security group rule does not say which port closes.
        Operation::Delete if is_security_group_rule(step) => differences(before, &no_properties),
        _ => Vec::new(),
    };
    let statements = match step.operation {
        Operation::Update | Operation::Replace => {
            permission_changes::changed_statements(before, &step.desired)
        }
        Operation::Adopt if step.updates_imported => {
            permission_changes::changed_statements(before, &step.desired)
        }
        _ => Vec::new(),
    };

    let is_replaced = step.operation == Operation::Replace;
    // With `refuses_replacement`, the deploy fails instead of replacing the resource.
    let may_replace = step.may_replace && !step.refuses_replacement;
    // `step.policy` says what happens to the old resource of a replacement, or to a deleted resource. The view has it
    // only in the first case.
    let replacement_policy = if is_replaced || may_replace { step.policy } else { None };
    // The delete of an old resource can have the same address as the step that the policies belong to.
    let policy_changes = if step.phase == Phase::Apply { context.policies.get(&step.address) } else { None };
    let nested_stack_path = step.address.stack();
    let hotfixes = context.hotfixes.get(&step.id).cloned().unwrap_or_default();

    ResourceView {
        id: step.address.to_string(),
        nested: nested_stack_path.to_string(),
        type_name: step.type_name.to_string(),
        operation: Field::Known(step.operation),
        identifier: step.identifier.clone().map(String::from),
        because: is_replaced.then(|| step.why.clone()),
        may_replace,
        uncertain_inputs: context.uncertain_inputs.get(&step.id).cloned(),
        refuses_replacement: step.refuses_replacement,
        policy: replacement_policy,
        loses_data: loses_data(step),
        gives_up_store: gives_up_store(step),
        returns: step.restores.clone().map(String::from),
        is_created_empty: context.is_rollback_run && creates_empty_stateful_resource(step),
        repoints: step.repoints,
        statements,
        properties,
        overwrites: hotfixes.overwrites,
        not_compared: hotfixes.not_compared.into_iter().collect(),
        is_deleted_in_aws: hotfixes.is_deleted,
        policies: policy_changes.cloned().unwrap_or_default(),
        path: None,
    }
}

fn is_security_group_rule(step: &Step) -> bool {
    matches!(facts(&step.type_name).plan.grant, Some(Grant::Ingress | Grant::Egress))
}

fn creates_empty_stateful_resource(step: &Step) -> bool {
    let needs_resource = matches!(step.operation, Operation::Create | Operation::Replace);
    let reuses_earlier_resource = step.restores.is_some();
    needs_resource && !reuses_earlier_resource && holds_data(&step.type_name)
}

/// Returns the differences between the recorded properties `before` and the desired ones of a step.
fn changed_properties(step: &Step, before: &Value) -> Vec<Difference> {
    let mut changes = differences_as(ValueType::for_resource(&step.type_name), before, &step.desired);

    // If a secret now comes from another resource, the property is the same mask before and after. So the comparison misses it,
    // but `step.why` lists it among the changed properties.
    for name in &step.why {
        let Some(value) = step.desired.get(name) else { continue };
        if !value.to_string().contains(MASK) {
            continue;
        }
        let is_listed = changes.iter().any(|difference| difference.path.starts_with(name.as_str()));
        if !is_listed {
            changes.push(Difference {
                path: name.clone(),
                before: Some(value.clone()),
                after: Some(value.clone()),
            });
        }
    }
    changes
}
