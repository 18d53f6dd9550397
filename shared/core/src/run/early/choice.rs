//! Chooses the resources that a new stack creates *early*, while the stacks that it depends on are still deploying.
//!
//! The step `prepare` calls [`choose`] once for the whole run. A resource qualifies if creating it affects nothing
//! else, and if a rollback would delete it. The *producers* (the stacks whose values it uses) are asked to *offer*
//! those values as soon as they exist. A *barrier* is a stack that has to finish before any early create.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::address::{ResourceAddress, StackPath};
use crate::error::{Result, TemplateLocation};
use crate::name::RecordKey;
use crate::references::export_state::root_stack_of;
use crate::resource_types::{attached_roles, is_passive};
use crate::run::documents::early_start::{EarlyStart, OutputKey};
use crate::run::plan::{Deployment, PreparedStack, RunPlan};
use crate::run::{Action, id_in_run};
use crate::stack_plan::{Operation, Step};
use crate::template::macros::Expansion;
use crate::template::{DeletionPolicy, Reads, Template};

/// The changing stacks on which a stack depends, directly or indirectly.
#[derive(Default)]
struct Upstream {
    stacks: BTreeSet<RecordKey>,
    /// The upstream stacks that have to finish before this stack, or any stack after it, creates anything.
    barriers: BTreeSet<RecordKey>,
}

/// Writes into `prepared` which stacks start early, and which values their producers have to offer. `prepared` must
/// already say which stacks are unchanged.
///
/// # Errors
/// Returns the errors of the templates.
pub fn choose(plan: &RunPlan<'_>, prepared: &mut BTreeMap<String, PreparedStack>) -> Result<()> {
    // Nothing starts early with alarms, which roll stacks back in their own order, or with moves, because a stack
    // that gets resources from another stack is not new.
    if plan.config.action() != Action::Deploy || plan.watches_alarms() || !plan.moves.decided.is_empty() {
        return Ok(());
    }

    let mut changing_deployments: BTreeMap<String, &Deployment> =
        plan.deployments().map(|deployment| (id_in_run(deployment.stack.key()), deployment)).collect();
    changing_deployments
        .retain(|id, _| prepared.get(id).is_none_or(|prepared_stack| !prepared_stack.unchanged));

    // Producers come before their consumers, so each stack can inherit the upstream stacks and barriers of its
    // producers.
    let mut upstreams: BTreeMap<String, Upstream> = BTreeMap::new();
    for stack in plan.config.levels.iter().flatten() {
        let stack_id = id_in_run(&stack.key());

        let mut upstream = Upstream::default();
        for inherited in stack.needs.iter().filter_map(|need| upstreams.get(need)) {
            upstream.stacks.extend(inherited.stacks.iter().cloned());
            upstream.barriers.extend(inherited.barriers.iter().cloned());
        }

        let producers = stack.needs.iter().filter_map(|need| changing_deployments.get(need));
        let changing_producers: BTreeSet<RecordKey> =
            producers.map(|producer| producer.stack.key().clone()).collect();
        upstream.stacks.extend(changing_producers.iter().cloned());

        if let Some(deployment) =
            changing_deployments.get(&stack_id).filter(|deployment| is_new_stack(deployment))
        {
            upstream.barriers.extend(dependencies_without_values(
                deployment,
                &changing_producers,
                &upstream.stacks,
            ));
            if let Some(start) = early_start(deployment, changing_producers, &upstream)? {
                request_offers(&start, &upstream, prepared);
                prepared.entry(stack_id.clone()).or_default().early = Some(start);
            }
        } else if changing_deployments.contains_key(&stack_id) {
            // An update can change which resource a name refers to, so later stacks wait for it.
            upstream.barriers = BTreeSet::from([stack.key()]);
        } else {
            // This stack is unchanged. The stacks after it wait for all changing stacks before it.
            upstream.barriers.extend(upstream.stacks.iter().cloned());
        }
        upstreams.insert(stack_id, upstream);
    }
    Ok(())
}

/// Whether the stack has no record, and its plan only creates new resources.
fn is_new_stack(Deployment { stack, planned }: &Deployment) -> bool {
    let is_create = |step: &Step| step.operation == Operation::Create && step.restores.is_none();
    stack.before(&StackPath::ROOT).is_none() && planned.plan.steps().all(is_create)
}

/// Returns the stacks on which a stack depends without using a value. It is unknown what it needs from them, so they
/// become barriers.
fn dependencies_without_values(
    deployment: &Deployment,
    direct_producers: &BTreeSet<RecordKey>,
    upstream_stacks: &BTreeSet<RecordKey>,
) -> BTreeSet<RecordKey> {
    let reads = deployment.stack.reads();
    let producers_of_used_values = uses_of_upstream_values(deployment, &reads, upstream_stacks)
        .iter()
        .map(|value_use| root_stack_of(&value_use.key.producer))
        .collect();
    let declared_dependencies = &deployment.stack.stack.inputs.config.depends_on & upstream_stacks;
    // `|` is the union of the sets, and `-` their difference.
    &(&declared_dependencies | direct_producers) - &producers_of_used_values
}

/// Notes in `prepared` which outputs each producer has to offer for this early start.
fn request_offers(start: &EarlyStart, upstream: &Upstream, prepared: &mut BTreeMap<String, PreparedStack>) {
    // Even a producer that offers no value gets an empty list. That makes its rollback wait for the early creates,
    // which may refer to its resources by a literal name.
    for producer in upstream.stacks.difference(&upstream.barriers) {
        let wanted = start.creates.values().flatten().filter(|value| value.producer == *producer);
        let offers = prepared.entry(id_in_run(producer)).or_default().offers.get_or_insert_default();
        offers.extend(wanted.map(|value| value.name.clone()));
    }
}

/// Returns the early start of a new stack, or `None` if it can create nothing early. `needs` are the changing stacks on
/// which it depends directly.
fn early_start(
    deployment: &Deployment,
    needs: BTreeSet<RecordKey>,
    upstream: &Upstream,
) -> Result<Option<EarlyStart>> {
    let Deployment { stack, planned } = deployment;
    // No early start if all dependencies are barriers, if a producer may write an SSM parameter on which a condition
    // depends, or if a proxy stack has to register the imports in CloudFormation before they are used.
    if needs.is_subset(&upstream.barriers)
        || stack.stack.lookups.reads_writable_parameters()
        || planned.plan.proxy.is_some()
    {
        return Ok(None);
    }

    let tree = stack.tree()?;
    // The result of a macro is certain only once all values are known.
    if Expansion::kept_in(&tree)
        .get(StackPath::root())
        .is_some_and(|expansion| expansion.own_macros().next().is_some())
    {
        return Ok(None);
    }

    let template = &tree.stack(&StackPath::ROOT)?.template;

    // The empty path is that of the root template. Resources of nested stacks are never created early.
    let root_uses = stack
        .own_reads
        .get("")
        .map(|reads| uses_of_upstream_values(deployment, reads, &upstream.stacks))
        .unwrap_or_default();

    // A resource qualifies only if all its dependencies do. It needs the values that it uses itself, and those that its
    // dependencies need.
    let mut creates: BTreeMap<ResourceAddress, BTreeSet<OutputKey>> = BTreeMap::new();
    for step in planned.plan.applies.iter().filter(|step| is_harmless(step, template)) {
        let values_of_dependencies: Option<Vec<_>> =
            step.needs.iter().map(|need| creates.get(need)).collect();
        let Some(values_of_dependencies) = values_of_dependencies else { continue };
        let direct_values = root_uses
            .iter()
            .filter(|value_use| value_use.is_in(&step.address))
            .map(|value_use| &value_use.key);
        let values = direct_values.chain(values_of_dependencies.into_iter().flatten()).cloned().collect();
        creates.insert(step.id.clone(), values);
    }

    if creates.is_empty() {
        return Ok(None);
    }

    let reads = stack.reads();
    let all_uses = uses_of_upstream_values(deployment, &reads, &upstream.stacks);
    Ok(Some(EarlyStart {
        creates,
        barriers: upstream.barriers.clone(),
        needs,
        exports: all_uses
            .iter()
            .filter(|value_use| value_use.is_export)
            .map(|value_use| value_use.key.clone())
            .collect(),
        sources: all_uses.iter().map(|value_use| value_use.key.producer.clone()).collect(),
    }))
}

/// Whether a resource of the root template affects nothing else when it is created, and is deleted by both a rollback
/// and a destroy.
fn is_harmless(step: &Step, template: &Template) -> bool {
    let Some(resource) = template.resources.get(step.address.as_str()) else { return false };
    let is_role_of_template =
        |role: &Value| role["Ref"].as_str().is_some_and(|id| template.resources.contains_key(id));
    is_passive(&step.type_name, &step.desired)
        && !resource.deletion_policy.is_some_and(DeletionPolicy::retains)
        && attached_roles(&resource.properties).iter().all(is_role_of_template)
}

/// A value of another stack, with the places that use it.
struct UpstreamValueUse<'r> {
    key: OutputKey,
    is_export: bool,
    locations: &'r [TemplateLocation],
}

impl UpstreamValueUse<'_> {
    fn is_in(&self, address: &ResourceAddress) -> bool {
        self.locations.iter().any(|location| location.logical_id.as_deref() == Some(address))
    }
}

/// Returns the imports and output reads whose values come from the `upstream_stacks`.
fn uses_of_upstream_values<'r>(
    deployment: &Deployment,
    reads: &'r Reads,
    upstream_stacks: &BTreeSet<RecordKey>,
) -> Vec<UpstreamValueUse<'r>> {
    let imports = &deployment.planned.plan.imports;
    let account = deployment.stack.routing.account.as_str();
    let mut uses = Vec::new();
    for (name, locations) in &reads.exports {
        let current_producer = imports.exports.get(name).map(|found| &found.producer);
        if let Some(producer) = current_producer.or_else(|| imports.later_exports.get(name)) {
            let key = OutputKey { producer: producer.clone(), name: name.to_string() };
            uses.push(UpstreamValueUse { key, is_export: true, locations });
        }
    }

    for (read, locations) in reads.outputs.iter().filter(|(read, _)| read.other_account(account).is_none()) {
        let key = OutputKey { producer: read.source.clone(), name: read.output.clone() };
        uses.push(UpstreamValueUse { key, is_export: false, locations });
    }
    uses.retain(|value_use| upstream_stacks.contains(&root_stack_of(&value_use.key.producer)));
    uses
}
