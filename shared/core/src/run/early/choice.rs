//! Chooses the resources that a new stack creates *early*, while the stacks that it depends on are still deploying.
//!
//! The step `prepare` calls [`choose`] once for the whole run. A resource qualifies if creating it affects nothing
//! else, and if a rollback would delete it. The *producers* (the stacks whose values it uses) are asked to *offer*
//! those values as soon as they exist. A *barrier* is a stack that has to finish before any early create.
//!
//! For example, the new stack `Api` imports the id of a VPC from the new stack `Network`. `Api` can create its IAM
//! role at once, and its security group as soon as `Network` offers the id.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::address::{ResourceAddress, StackPath};
use crate::error::{Result, TemplateLocation};
use crate::name::RecordKey;
use crate::references::export_state::root_stack_of;
use crate::resource_types::{attached_roles, is_passive};
use crate::run::documents::config::StackOfLevel;
use crate::run::documents::early_start::{EarlyStart, OutputKey};
use crate::run::plan::{Deployment, PreparedStack, RunPlan};
use crate::run::{Action, id_in_run};
use crate::stack_plan::{Operation, Step};
use crate::template::macros::Expansion;
use crate::template::{DeletionPolicy, Template, TemplateReads};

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
    if !allows_early_starts(plan) {
        return Ok(());
    }

    let changing_deployments = changing_deployments(plan, prepared);
    // A stage creates nothing while an earlier one may still fail.
    let has_changes =
        |stage: &Vec<RecordKey>| stage.iter().any(|key| changing_deployments.contains_key(&id_in_run(key)));
    let from_first_change = plan.config.stacks_by_stage().into_iter().skip_while(|stage| !has_changes(stage));
    let of_later_stages: BTreeSet<RecordKey> = from_first_change.skip(1).flatten().collect();

    // Producers come before their consumers, so each stack can inherit the upstream stacks and barriers of its
    // producers.
    let mut upstreams: BTreeMap<String, Upstream> = BTreeMap::new();
    for stack in plan.config.levels.iter().flatten().filter(|stack| !of_later_stages.contains(&stack.key())) {
        let stack_id = id_in_run(&stack.key());

        let changing_producers = changing_producers(stack, &changing_deployments);
        let mut upstream = inherited_upstream(stack, &upstreams);
        upstream.stacks.extend(changing_producers.iter().cloned());

        match changing_deployments.get(&stack_id) {
            Some(deployment) if is_new_stack(deployment) => {
                let barriers = dependencies_without_values(deployment, &changing_producers, &upstream.stacks);
                upstream.barriers.extend(barriers);

                if let Some(start) = early_start(deployment, changing_producers, &upstream)? {
                    request_offers(&start, &upstream, prepared);
                    prepared.entry(stack_id.clone()).or_default().early = Some(start);
                }
            }
            // The stack is not new. Its deploy may replace a resource or rewrite the policies of a role, so it becomes
            // a barrier for later stacks. It finishes only after the inherited barriers, so it takes their place.
            Some(_) => upstream.barriers = BTreeSet::from([stack.key()]),
            // The stack is unchanged. All changing stacks before it become barriers for the stacks after it.
            None => upstream.barriers.extend(upstream.stacks.iter().cloned()),
        }
        upstreams.insert(stack_id, upstream);
    }
    Ok(())
}

/// Whether any stack of the run may start early.
fn allows_early_starts(plan: &RunPlan<'_>) -> bool {
    if plan.config.action() != Action::Deploy {
        return false;
    }
    // An alarm rolls the stacks back in an order of its own.
    if plan.watches_alarms() {
        return false;
    }
    // A stack without a record may get existing resources by a move, so no stack starts early in a run with moves.
    plan.moves.decided.is_empty()
}

/// Returns the deployments of the stacks that have changes, by the ids of the stacks.
fn changing_deployments<'p>(
    plan: &'p RunPlan<'_>,
    prepared: &BTreeMap<String, PreparedStack>,
) -> BTreeMap<String, &'p Deployment> {
    let mut deployments = BTreeMap::new();
    for deployment in plan.deployments() {
        let stack_id = id_in_run(deployment.stack.key());
        let is_unchanged = prepared.get(&stack_id).is_some_and(|stack| stack.unchanged);
        if !is_unchanged {
            deployments.insert(stack_id, deployment);
        }
    }
    deployments
}

/// Returns the changing stacks on which a stack depends directly.
fn changing_producers(
    stack: &StackOfLevel,
    changing_deployments: &BTreeMap<String, &Deployment>,
) -> BTreeSet<RecordKey> {
    let producers = stack.needs.iter().filter_map(|need| changing_deployments.get(need));
    producers.map(|producer| producer.stack.key().clone()).collect()
}

/// Returns the upstream stacks and the barriers of all stacks on which a stack depends directly.
fn inherited_upstream(stack: &StackOfLevel, upstreams: &BTreeMap<String, Upstream>) -> Upstream {
    let mut upstream = Upstream::default();
    for inherited in stack.needs.iter().filter_map(|need| upstreams.get(need)) {
        upstream.stacks.extend(inherited.stacks.iter().cloned());
        upstream.barriers.extend(inherited.barriers.iter().cloned());
    }
    upstream
}

/// Whether the stack has no record, and its plan only creates new resources.
fn is_new_stack(Deployment { stack, planned }: &Deployment) -> bool {
    // A create with `restores` is part of a rollback, and reuses a resource that still exists.
    let is_create = |step: &Step| step.operation == Operation::Create && step.restores.is_none();
    stack.record_before_plan(&StackPath::ROOT).is_none() && planned.plan.steps().all(is_create)
}

/// Returns the upstream stacks on which a stack depends without using a value, as after `addDependency`. cdkd cannot
/// know what the stack needs from them, so they become barriers.
fn dependencies_without_values(
    deployment: &Deployment,
    direct_producers: &BTreeSet<RecordKey>,
    upstream_stacks: &BTreeSet<RecordKey>,
) -> BTreeSet<RecordKey> {
    let reads = deployment.stack.reads();
    let value_uses = uses_of_upstream_values(deployment, &reads, upstream_stacks);
    let producers_of_used_values: BTreeSet<RecordKey> =
        value_uses.iter().map(|value_use| root_stack_of(&value_use.key.producer)).collect();

    // `direct_producers` omits a declared dependency that also follows from other ones, so both sets are needed.
    let declared_dependencies = deployment.stack.stack.inputs.config.depends_on.intersection(upstream_stacks);
    let dependencies = declared_dependencies.chain(direct_producers);
    dependencies.filter(|dependency| !producers_of_used_values.contains(*dependency)).cloned().collect()
}

/// Records in `prepared` which outputs each producer has to offer for this early start.
fn request_offers(start: &EarlyStart, upstream: &Upstream, prepared: &mut BTreeMap<String, PreparedStack>) {
    // Each upstream stack that is no barrier gets a set of offers, even an empty one. An early create may refer to a
    // resource of that stack by a literal name, without any import. The empty set makes a rollback of that stack wait
    // for the early creates.
    for producer in upstream.stacks.difference(&upstream.barriers) {
        let wanted = start.creates.values().flatten().filter(|value| value.producer == *producer);
        let offers = prepared.entry(id_in_run(producer)).or_default().offers.get_or_insert_default();
        offers.extend(wanted.map(|value| value.name.clone()));
    }
}

/// Returns the early start of a new stack, or `None` if it can create nothing early. `direct_producers` are the
/// changing stacks on which it depends directly.
fn early_start(
    deployment: &Deployment,
    direct_producers: BTreeSet<RecordKey>,
    upstream: &Upstream,
) -> Result<Option<EarlyStart>> {
    let Deployment { stack, planned } = deployment;

    // If all direct producers are barriers, the early creates could start no sooner than the ordinary deploy.
    if direct_producers.is_subset(&upstream.barriers) {
        return Ok(None);
    }
    // A producer may yet write an SSM parameter that this stack reads. A condition may depend on that parameter, so it
    // is not certain which resources the stack has.
    if stack.stack.lookups.reads_writable_parameters() {
        return Ok(None);
    }
    // A proxy stack has to register the imports in CloudFormation before they are used.
    if planned.plan.proxy.is_some() {
        return Ok(None);
    }

    // The result of a macro is certain only once all values are known.
    let tree = stack.tree()?;
    let expansions = Expansion::requests_stored_in(&tree);
    if let Some(root_expansion) = expansions.get(StackPath::root())
        && root_expansion.user_macros().next().is_some()
    {
        return Ok(None);
    }

    let root_template = &tree.stack(&StackPath::ROOT)?.template;
    let creates = early_creates(deployment, root_template, &upstream.stacks);
    if creates.is_empty() {
        return Ok(None);
    }

    // `sources` and `exports` cover all values of the templates, not only those of the early creates, because each
    // round first plans the whole stack (see `EarlyStart::offered_values`).
    let reads = stack.reads();
    let mut exports = BTreeSet::new();
    let mut sources = BTreeSet::new();
    for value_use in uses_of_upstream_values(deployment, &reads, &upstream.stacks) {
        sources.insert(value_use.key.producer.clone());
        if value_use.is_export {
            exports.insert(value_use.key);
        }
    }
    Ok(Some(EarlyStart {
        creates,
        barriers: upstream.barriers.clone(),
        needs: direct_producers,
        exports,
        sources,
    }))
}

/// Returns the resources that can be created early, each with the values of other stacks that it needs. These include
/// the values that its dependencies need. For example, a security group imports the id of a VPC, so whatever depends on
/// that group waits for the id too. Resources of nested stacks are never created early.
fn early_creates(
    deployment: &Deployment,
    root_template: &Template,
    upstream_stacks: &BTreeSet<RecordKey>,
) -> BTreeMap<ResourceAddress, BTreeSet<OutputKey>> {
    let root_path = "";
    let root_uses = match deployment.stack.own_reads.get(root_path) {
        Some(reads) => uses_of_upstream_values(deployment, reads, upstream_stacks),
        None => Vec::new(),
    };

    // The plan lists a step after its dependencies. So a dependency that is not in `creates` yet is not created early.
    let mut creates: BTreeMap<ResourceAddress, BTreeSet<OutputKey>> = BTreeMap::new();
    let applies = &deployment.planned.plan.applies;
    for step in applies.iter().filter(|step| is_safe_to_create_early(step, root_template)) {
        let are_dependencies_early = step.needs.iter().all(|need| creates.contains_key(need));
        if !are_dependencies_early {
            continue;
        }

        let mut values = BTreeSet::new();
        for value_use in root_uses.iter().filter(|value_use| value_use.is_in(&step.address)) {
            values.insert(value_use.key.clone());
        }
        for values_of_dependency in step.needs.iter().filter_map(|need| creates.get(need)) {
            values.extend(values_of_dependency.iter().cloned());
        }
        creates.insert(step.id.clone(), values);
    }
    creates
}

/// Whether a resource may be created early, as far as the resource itself decides. It must be in the root template, and
/// must affect nothing else when it is created, as a queue does. Its deletion policy must not retain it, so that both a
/// rollback and a destroy delete it.
fn is_safe_to_create_early(step: &Step, template: &Template) -> bool {
    let Some(resource) = template.resources.get(step.address.as_str()) else { return false };
    if !is_passive(&step.type_name, &step.desired) {
        return false;
    }
    if resource.deletion_policy.is_some_and(DeletionPolicy::retains) {
        return false;
    }
    // A policy on a role of another stack would at once change what that role may do.
    attached_roles(&resource.properties).iter().all(|role| is_ref_to_resource(role, template))
}

/// Whether a value is a `Ref` to a resource of the template.
fn is_ref_to_resource(value: &Value, template: &Template) -> bool {
    value["Ref"].as_str().is_some_and(|id| template.resources.contains_key(id))
}

/// A value of another stack, with the places that use it.
struct UpstreamValueUse<'r> {
    key: OutputKey,
    /// Whether the value is read with `Fn::ImportValue`. `key` then has the name of the export, and not of the output.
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
    reads: &'r TemplateReads,
    upstream_stacks: &BTreeSet<RecordKey>,
) -> Vec<UpstreamValueUse<'r>> {
    let imports = &deployment.planned.plan.imports;
    let account = deployment.stack.routing.account.as_str();
    let mut uses = Vec::new();
    for (name, locations) in &reads.exports {
        // An export that does not exist yet is among the `later_exports`, which this run is going to publish.
        let current_producer = imports.exports.get(name).map(|found| &found.producer);
        if let Some(producer) = current_producer.or_else(|| imports.later_exports.get(name)) {
            let key = OutputKey { producer: producer.clone(), name: name.to_string() };
            uses.push(UpstreamValueUse { key, is_export: true, locations });
        }
    }

    // A stack of another account is not part of this run, even if it has the name and the region of one that is.
    for (read, locations) in reads.outputs.iter().filter(|(read, _)| read.other_account(account).is_none()) {
        let key = OutputKey { producer: read.source.clone(), name: read.output.clone() };
        uses.push(UpstreamValueUse { key, is_export: false, locations });
    }
    uses.retain(|value_use| upstream_stacks.contains(&root_stack_of(&value_use.key.producer)));
    uses
}
