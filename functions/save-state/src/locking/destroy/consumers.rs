//! Refuses a destroy early, before anything is locked, if other stacks (*consumers*) still import from its stacks.
//! CloudFormation stacks can do so through a *proxy stack*, in which cdkd repeats a stack's exports. Start at
//! `check_other_stacks`.

use std::collections::BTreeMap;

use cdkd_aws::references::View;
use cdkd_aws::{Invocation, system};
use cdkd_core::Result;
use cdkd_core::address::StackPath;
use cdkd_core::assembly::input::DestroyInput;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::handshake::StackIntent;
use cdkd_core::references::export_state::root_stack_of;
use cdkd_core::references::{proxy, scan};
use cdkd_core::run::plan::{ExternalState, check_destroy, warning_of_destroy, warning_of_proxy_readers};
use cdkd_core::run::stack::references::intent::destroy_intent;
use cdkd_core::stack_plan::Retained;
use cdkd_core::state::Record;

/// Fails if stacks outside the run import from the stacks in `keys`. Returns warnings about the stacks that only read
/// their outputs with `Fn::GetStackOutput`. The check is repeated under the locks, but a failure here leaves everything
/// untouched.
pub(super) async fn check_other_stacks(
    invocation: &Invocation,
    view: &View<'_>,
    input: &DestroyInput,
    keys: &[RecordKey],
    records: &BTreeMap<RecordKey, Result<Record>>,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();

    // With `hand_over`, CloudFormation has imported the stacks, so their consumers do not stop the destroy.
    if !input.hand_over {
        let retained = Retained { listed: &input.retain, all: input.retain_all };
        let producers = intents_of_producers(keys, records, &retained)?;
        let has_outputs = records.values().flatten().any(|record| !record.outputs().is_empty());

        // Other stacks are read only if the destroy can affect them. Their locks matter because another tool that holds
        // a lock may be about to record an import.
        let may_have_consumers = !producers.is_empty();
        let locks = if may_have_consumers { view.locks().await? } else { Vec::new() };
        // A stack that only reads an output cannot stop the destroy, but its record is needed for a warning.
        let extracts_by_region =
            if has_outputs || may_have_consumers { view.all_extracts().await? } else { Vec::new() };
        let external = ExternalState {
            records: extracts_by_region.iter().flat_map(|region| region.iter()).collect(),
            locks,
            now: system::now(),
            ..ExternalState::default()
        };
        check_destroy(&producers.iter().collect::<Vec<_>>(), keys, &external)?;
        warnings.extend(keys.iter().filter_map(|key| warning_of_destroy(key, keys, &external.records)));
    }

    // With `retain_all`, cdkd only forgets the stack, and leaves its proxy stack alone.
    if !input.retain_all {
        refuse_if_proxies_are_imported(invocation, keys, records).await?;
        for key in keys {
            if let Some(Ok(record)) = records.get(key) {
                warnings.extend(warning_of_proxy_readers(key, record));
            }
        }
    }
    Ok(warnings)
}

/// Returns the *intent* (the exports and resources that the destroy would remove) of each stack that other stacks may
/// use. Fails if the record of a top-level stack cannot be read.
fn intents_of_producers(
    keys: &[RecordKey],
    records: &BTreeMap<RecordKey, Result<Record>>,
    retained: &Retained<'_>,
) -> Result<Vec<StackIntent>> {
    let mut producers = Vec::new();
    for key in keys {
        if let Some(Err(error)) = records.get(key) {
            return Err(error.clone());
        }

        let mut readable = BTreeMap::new();
        let mut are_all_readable = true;
        for (record_key, record) in records.iter().filter(|(record_key, _)| root_stack_of(record_key) == *key)
        {
            match record {
                Ok(record) => {
                    let path = StackPath::below(key, record_key).unwrap_or_default().clone();
                    readable.insert(path, record.clone());
                }
                Err(_) => are_all_readable = false,
            }
        }

        let intent = destroy_intent(key, &readable, retained);
        // A nested record that cannot be read may have exports, so its stack counts as a producer.
        if !are_all_readable || intent.takes_from_others() {
            producers.push(intent);
        }
    }
    Ok(producers)
}

/// Fails if CloudFormation stacks outside the run import from the proxy stacks.
async fn refuse_if_proxies_are_imported(
    invocation: &Invocation,
    keys: &[RecordKey],
    records: &BTreeMap<RecordKey, Result<Record>>,
) -> Result<()> {
    let mut refusals = Vec::new();
    for key in keys {
        let records_with_nested = records
            .iter()
            .filter(|(record_key, _)| root_stack_of(record_key) == *key)
            .filter_map(|(_, record)| record.as_ref().ok());
        let importers =
            invocation.cloudformation.importers(key, proxy::exports_of(records_with_nested)).await?;
        let outside_importers = importers.without(|importer| keys.contains(&importer.key));
        if let Err(refusal) = proxy::refuse(key, &outside_importers) {
            refusals.push(refusal);
        }
    }
    scan::combine_errors(refusals)
}
