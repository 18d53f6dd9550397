//! Accepts drift: writes into a stack's state record what somebody has changed in AWS by hand. A deploy compares the
//! template only with the record, so this is what makes the next deploy revert the changes. `check` calls it if the
//! input asks for that.
//!
//! cdkd deploys some resources as several *parts*, such as an IAM policy as one part per role. Each part is read by itself, but
//! all parts share one address and one resource state in the record.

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

/// Accepts the drift of all resources of a stack. The resources are read again under the lock, because a deploy may
/// have changed them since the check.
pub(crate) async fn accept(checker: &Checker<'_>) -> Result<()> {
    let work = async |session: &Session| accept_locked(checker, session).await;
    Session::alone_when_free(checker.invocation, checker.run, checker.key, work).await
}

/// Reads the resources, updates the record, and saves the observations. The caller holds the stack's lock.
async fn accept_locked(checker: &Checker<'_>, session: &Session) -> Result<()> {
    let mut records = session.record().await?;
    let (resources, _) = resources(&records.record, checker.account(), &checker.key.region);
    let (mut observations, _) = checker.read_observations().await?;
    let other_stacks = OtherStacks::new(checker.invocation);
    let reading = StackReading::begin(checker, &records.record, &observations).await;
    let seen = reading.see_all(&resources, &other_stacks).await;
    drop(reading);

    // Lambda versions and API deployments that keep an old secret value or hand-patched code until they are replaced.
    let mut snapshots_to_renew: Vec<ResourceAddress> = Vec::new();
    let mut live_models = Vec::new();
    // The resource states that change, or `None` for a resource that does not exist any more.
    let mut new_states: BTreeMap<&ResourceAddress, Option<ResourceState>> = BTreeMap::new();

    // Work out the new state of each resource that has drifted. `resources` has an entry for each part, so an entry starts from
    // the state that earlier parts have left in `new_states`.
    for (resource, seen) in resources.iter().zip(seen) {
        let id = &resource.address;
        let state_so_far = || new_states.get(id).cloned().unwrap_or_else(|| records.record.resource(id));
        match seen {
            Seen::Deleted => {
                let mut state = state_so_far();

                // A resource in a CloudFormation stack of its own stays on record, because that stack still exists. Its state
                // loses the updatable properties, so that the next deploy sees a change and creates the resource again.
                if let Some(state) = state.as_mut().filter(|state| state.stack().is_some()) {
                    let schema = schema::lookup(&resource.type_name).unwrap_or_default();
                    if let Some(remaining_properties) = deleted_by_hand(&schema, state.properties().clone()) {
                        state.set_properties(remaining_properties);
                        new_states.insert(id, Some(state.clone()));
                    }
                    continue;
                }
                if let Some(state) = &mut state {
                    state.remove_part(&resource.identifier, &resource.type_name);
                    // This mark matters only if other parts remain, because the state is dropped otherwise. Every part has this
                    // property.
                    state.add_changed_by_hand(["PolicyDocument"]);
                }
                // A resource that cdkd deploys in parts stays on record with those that exist.
                let has_remaining_parts = |state: &ResourceState| {
                    !resource.part.is_empty() && !state.cloud_control_parts().is_empty()
                };
                new_states.insert(id, state.filter(has_remaining_parts));
            }
            Seen::Exists(findings) => {
                // `drifted` are the differences from the deployed properties. `outdated_properties` names the properties that still have
                // the old value of a rotated secret.
                let drifted = &findings.differences.deployed;
                let mut outdated_properties: Vec<String> =
                    findings.outdated.iter().map(|text| text.source.property()).collect();
                if !outdated_properties.is_empty() && published_function(&records.record, id).is_some() {
                    // The resource is a Lambda version. The properties belong to its function, which already has the
                    // current values.
                    snapshots_to_renew.push(id.clone());
                    outdated_properties.clear();
                }
                if findings.has_frozen_patch || !findings.frozen_settings.is_empty() {
                    snapshots_to_renew.push(id.clone());
                }

                // `showing` returns the snapshots, such as Lambda versions, that have captured an outdated property.
                snapshots_to_renew.extend(showing(&records.record, id, &outdated_properties));

                if (!drifted.is_empty() || !outdated_properties.is_empty())
                    && let Some(mut state) = state_so_far()
                {
                    state.add_changed_by_hand(changed_properties(drifted));
                    state.add_changed_by_hand(outdated_properties.iter().map(String::as_str));
                    accept_items(&mut state, &observed_of(resource, &findings.model), drifted);
                    new_states.insert(id, Some(state));
                }
                live_models.push((resource, findings.model));
            }
            Seen::NotCompared(_) => {}
        }
    }

    // The mark makes the next deploy replace the version or the API deployment.
    for address in &snapshots_to_renew {
        let state = new_states.get(address).cloned().unwrap_or_else(|| records.record.resource(address));
        new_states.insert(address, state.map(|state| marked_for_renewal(&state, &records.record)));
    }

    // Update the observations (the remembered AWS state), so that later checks compare with what was just accepted.
    for (resource, model) in live_models {
        let mut resource = resource.clone();
        if let Some(Some(state)) = new_states.get(&resource.address) {
            // `accepted` names the properties whose drift the next deploy reverts.
            resource.accepted = state.changed_by_hand().map(str::to_owned).collect();
        }
        observations.set(&resource, observed_of(&resource, &model));
    }

    // The record remembers the physical names of the deleted resources, so that the next deploy can reuse them.
    let names_of_deleted = new_states
        .iter()
        .filter(|(_, state)| state.is_none())
        .filter_map(|(id, _)| Some(((*id).to_owned(), records.record.resource(id)?.former_names()?)));
    let former_names: Vec<_> = names_of_deleted.collect();

    // Write the changes to the journal and the record, and then the observations.
    let mut changes = Vec::new();
    for (address, state) in new_states {
        changes.push(match state {
            Some(state) => Change::Put { address: address.to_owned(), state },
            None => Change::Remove { address: address.to_owned() },
        });
    }
    changes.extend(mark_properties_naming_deleted(&records.record, &changes));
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

/// Returns changes that mark the custom resource properties which name a deleted resource. The next deploy then invokes
/// their handlers again, to configure the new resource.
fn mark_properties_naming_deleted(record: &Record, changes: &[Change]) -> Vec<Change> {
    let deleted = changes.iter().filter_map(|change| match change {
        Change::Remove { address } => Some((address, record.view(address)?)),
        _ => None,
    });

    let mut marking_changes = Vec::new();
    for (address, recorded) in record.resource_states() {
        let property_names: Vec<&str> = deleted
            .clone()
            .flat_map(|(deleted_address, deleted_state)| {
                properties_that_name(recorded, deleted_address, deleted_state)
            })
            .collect();
        if !property_names.is_empty() {
            let mut state = recorded.clone();
            state.add_changed_by_hand(property_names);
            marking_changes.push(Change::Put { address: address.to_owned(), state });
        }
    }
    marking_changes
}
