//! Notes on record what somebody has changed in AWS, so that the next deploy reverts it.

use std::collections::BTreeMap;

use cdkd_aws::store::other_stacks::OtherStacks;
use cdkd_aws::store::stack::Session;
use cdkd_core::address::ResourceAddress;
use cdkd_core::drift::observations;
use cdkd_core::drift::settings::properties_that_name;
use cdkd_core::provider::single_resource_stack::deleted_by_hand;
use cdkd_core::stack_plan::changes::snapshots::{marked_for_renewal, published_function, showing};
use cdkd_core::stack_plan::live::compare::changed_properties;
use cdkd_core::stack_plan::live::owners::accept_items;
use cdkd_core::state::{Change, Deploy, Record, ResourceState};
use cdkd_core::{Result, schema};

use crate::check::{Checker, observed_of, resources};
use crate::findings::Seen;
use crate::reading::StackReading;

/// Accepts what AWS has for all resources of a stack. The resources are read again under the lock, because a deploy may have
/// changed them since.
pub(crate) async fn accept(checker: &Checker<'_>) -> Result<()> {
    let work = async |session: &Session| accept_locked(checker, session).await;
    Session::alone_when_free(checker.invocation, checker.run, checker.key, work).await
}

async fn accept_locked(checker: &Checker<'_>, session: &Session) -> Result<()> {
    let mut records = session.record().await?;
    let (resources, _) = resources(&records.record, checker.account(), &checker.key.region);
    let (mut observations, _) = checker.read_observations().await?;
    let others = OtherStacks::new(checker.invocation);
    let reading = StackReading::begin(checker, &records.record, &observations).await;
    let seen = reading.see_all(&resources, &others).await;
    drop(reading);

    // The versions and API deployments that keep the old value of a secret, or patched code, until they are made anew.
    let mut snapshots: Vec<ResourceAddress> = Vec::new();
    let mut found = Vec::new();
    // The resource states that change, or `None` for a resource that does not exist any more.
    let mut states: BTreeMap<&ResourceAddress, Option<ResourceState>> = BTreeMap::new();
    for (resource, seen) in resources.iter().zip(seen) {
        let id = &resource.address;
        let resource_state = || states.get(id).cloned().unwrap_or_else(|| records.record.resource(id));
        match seen {
            Seen::Deleted => {
                let mut state = resource_state();
                if let Some(state) = state.as_mut().filter(|state| state.stack().is_some()) {
                    let schema = schema::lookup(&resource.type_name).unwrap_or_default();
                    if let Some(left) = deleted_by_hand(&schema, state.properties().clone()) {
                        state.set_properties(left);
                        states.insert(id, Some(state.clone()));
                    }
                    continue;
                }
                if let Some(state) = &mut state {
                    state.remove_part(&resource.identifier, &resource.type_name);
                    // All parts have this property.
                    state.add_changed_by_hand(["PolicyDocument"]);
                }
                // A resource that cdkd deploys in parts stays on record with those that exist.
                let has_parts = |state: &ResourceState| {
                    !resource.part.is_empty() && !state.cloud_control_parts().is_empty()
                };
                states.insert(id, state.filter(has_parts));
            }
            Seen::Exists(findings) => {
                let drifted = &findings.differences.deployed;
                let mut outdated: Vec<String> =
                    findings.outdated.iter().map(|text| text.source.property()).collect();
                if !outdated.is_empty() && published_function(&records.record, id).is_some() {
                    // These are properties of the function, which has the current values already.
                    snapshots.push(id.clone());
                    outdated.clear();
                }
                snapshots.extend(findings.has_frozen_patch.then(|| id.clone()));
                snapshots.extend(showing(&records.record, id, &outdated));

                if (!drifted.is_empty() || !outdated.is_empty())
                    && let Some(mut state) = resource_state()
                {
                    state.add_changed_by_hand(changed_properties(drifted));
                    state.add_changed_by_hand(outdated.iter().map(String::as_str));
                    accept_items(&mut state, &observed_of(resource, &findings.model), drifted);
                    states.insert(id, Some(state));
                }
                found.push((resource, findings.model));
            }
            Seen::NotCompared(_) => {}
        }
    }

    for address in &snapshots {
        let state = states.get(address).cloned().unwrap_or_else(|| records.record.resource(address));
        states.insert(address, state.map(|state| marked_for_renewal(&state, &records.record)));
    }

    // Later checks compare with what was accepted now.
    for (resource, model) in found {
        let mut resource = resource.clone();
        if let Some(Some(state)) = states.get(&resource.address) {
            resource.accepted = state.changed_by_hand().map(str::to_owned).collect();
        }
        observations.set(&resource, observed_of(&resource, &model));
    }
    let deleted = states
        .iter()
        .filter(|(_, state)| state.is_none())
        .filter_map(|(id, _)| Some(((*id).to_owned(), records.record.resource(id)?.former_names()?)));
    let former_names: Vec<_> = deleted.collect();
    let change = |(logical_id, state): (&ResourceAddress, Option<ResourceState>)| match state {
        Some(state) => Change::Put { address: logical_id.to_owned(), state },
        None => Change::Remove { address: logical_id.to_owned() },
    };
    let mut changes: Vec<Change> = states.into_iter().map(change).collect();
    changes.extend(lost_settings(&records.record, &changes));
    if !changes.is_empty() {
        session.change(&mut records, changes).await?;
        if let Some(mut deploy) = records.record.deploy() {
            deploy
                .former_names
                .extend(former_names.into_iter().map(|(address, names)| (address.into(), names)));
            records.record.set_deploy(&Deploy { has_accepted_changes: true, ..deploy });
        }
        records.save().await?;
    }
    let object_key = observations::object_key(&checker.invocation.settings.prefix, checker.key);
    let bucket = &checker.invocation.state;
    bucket.change_derived(&object_key, async |_| Ok(Some(observations.to_bytes()))).await.map(drop)
}

/// Returns the changes that make the handlers of custom resources work again on what was deleted.
fn lost_settings(record: &Record, changes: &[Change]) -> Vec<Change> {
    let deleted = changes.iter().filter_map(|change| match change {
        Change::Remove { address } => Some((address, record.view(address)?)),
        _ => None,
    });

    let mut lost = Vec::new();
    for (address, recorded) in record.resource_states() {
        let names: Vec<&str> =
            deleted.clone().flat_map(|(id, gone)| properties_that_name(recorded, id, gone)).collect();
        if !names.is_empty() {
            let mut state = recorded.clone();
            state.add_changed_by_hand(names);
            lost.push(Change::Put { address: address.to_owned(), state });
        }
    }
    lost
}
