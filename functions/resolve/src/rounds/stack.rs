//! Plans one stack, in two stages. [`load_for_planning`] loads its templates, state record and parameter values. [`plan()`] then
//! compares them, given the values that the stack imports. `run.rs` calls the two for all stacks of a run, and
//! [`plan_alone`] combines them for one stack just before it is deployed.

use cdkd_core::Result;
use cdkd_core::assembly::description::AdoptedStack;
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::references::imported::Imported;
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::repair::repair_attributes;
use cdkd_core::repair::rewritten_parameters::with_original_parameters;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::plan::{Deployment, PreparedStack};
use cdkd_core::run::stack::{Planned, UnplannedStack};
use cdkd_core::run::steps::resolve::stored_stack::{check_nested_names_are_free, follow_prepared};
use cdkd_core::run::steps::turn::AccountFacts;
use cdkd_core::run::{Run, StackRef};
use cdkd_core::state::Record;
use cdkd_core::template::Lookups;

use crate::read::Reader;

/// Gathers everything that the plan of a stack is made from, except the values of other stacks. SSM parameters that do not exist are
/// an error, unless `lookups` allow them.
pub(super) async fn load_for_planning(
    reader: &Reader,
    run: &Run,
    stack: &StackRef,
    config: &RunConfig,
    lookups: Lookups,
) -> Result<UnplannedStack> {
    let key = stack.key();
    let settings = reader.settings();

    // First, read the templates and everything that is stored about the stack.
    let (mut inputs, stored) = Box::pin(reader.stored_stack(run, stack, config)).await?;
    stored.check(&inputs)?;

    // If the record's parameter values need a repair, take the original ones from the revision, which has the templates
    // and settings of the last deploy.
    let repaired_record = match (&stored.records.root, &stored.revision) {
        (Some(record), Some(revision)) => with_original_parameters(record, revision, &inputs)?,
        _ => None,
    };
    let baseline = stored.into_baseline(&inputs, &settings.account);

    // A rollback cannot reuse a retained resource that somebody has deleted since.
    if let Some(rollback_resources) = &mut inputs.config.rollback_resources {
        Box::pin(reader.forget_deleted_retained_resources(&key, rollback_resources)).await;
    }

    // Second, give the parameters their values. The record has the values of the last deploy.
    let task = config.deploy()?;
    // An adoption records the values that CloudFormation has read from Parameter Store, even if they have changed
    // since.
    lookups.extend(task.stack(&key)?.adopted.iter().flat_map(AdoptedStack::lookups));
    let empty_record = Record::new(&key);
    let previous_record = repaired_record.as_ref().or(baseline.record()).unwrap_or(&empty_record);
    let with_parameter_values =
        reader.bind_parameters(inputs, previous_record, &baseline.stack_id, lookups).await?;
    let mut stack =
        baseline.into_unplanned(with_parameter_values, run, task, settings.routing(&key, Some(config)))?;

    // cdkd 0.1.0 has wrongly masked some attributes as secrets. Their real values are read from AWS again.
    let models = Box::pin(reader.models_of_masked(&key.region, &stack.record)).await?;
    repair_attributes(&mut stack, &models);

    // Last, check the templates. Their `Rules` sections may need lookups in the account. The check also returns what
    // each template reads from other stacks, which `stack.reads()` needs later.
    stack.own_reads = reader.with_lookups(&stack, || stack.check()).await?;
    if stack.new_nested_paths().next().is_some() {
        let recorded_nested_stacks = reader.nested_records(&key).await?;
        check_nested_names_are_free(
            &stack,
            recorded_nested_stacks,
            &settings.state_bucket,
            &settings.prefix,
        )?;
    }
    Ok(stack)
}

/// Plans a stack with the values that it reads from others.
pub(super) async fn plan(reader: &Reader, stack: &UnplannedStack, imported: &Imported) -> Result<Planned> {
    let planned = reader.with_lookups(stack, || stack.plan(imported)).await?;

    // Only the plan shows which facts about the account are needed to judge it. The resources of other stacks matter if
    // it removes an item that was added to a list by hand, such as a policy of a role, because another stack may manage
    // that item by now.
    let others = reader.other_stacks();
    let mut facts = AccountFacts::default();
    if planned.needs_resources_of_others() {
        facts.resources_of_others = others.listed().await?;
    }
    // A create may reuse a resource that an earlier deploy has retained, or leave its data behind.
    facts.retained = Box::pin(reader.retained_resources_for_creates(stack, planned.plan())).await?;
    facts.imported = Box::pin(reader.models_of_imports(planned.plan())).await?;

    Ok(planned.with_facts(facts))
}

/// Plans a single stack of a run. `unpublished` has the outputs of earlier stacks that are not in their state records
/// yet: those offered for early creates, or those staged while the run watches alarms.
///
/// `prepared` is what the step `prepare` has decided for this stack, and `dropped` are the exports whose names another
/// stack of the run may take.
pub(crate) async fn plan_alone(
    reader: &Reader,
    run: &Run,
    stack: &StackRef,
    config: &RunConfig,
    prepared: &PreparedStack,
    unpublished: &PlannedStacks,
    dropped: &DroppedExports,
) -> Result<Deployment> {
    let mut stack = Box::pin(load_for_planning(reader, run, stack, config, Lookups::default())).await?;
    follow_prepared(&mut stack, prepared);

    let view = reader.view_for_run(run, config.deploy()?);
    let imported = view.import(stack.key(), &stack.reads(), unpublished, dropped).await?;
    let planned = plan(reader, &stack, &imported).await?;
    Ok(Deployment { stack, planned })
}
