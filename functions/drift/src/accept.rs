//! Notes on record what somebody has changed in AWS, so that the next deploy undoes it.

use std::collections::BTreeMap;
use std::time::Duration;

use cdkd_aws::store::stack::Session;
use cdkd_aws::{settings, system};
use cdkd_core::drift::observations;
use cdkd_core::plan::live::compare::changed_properties;
use cdkd_core::provider::single_resource_stack::deleted_by_hand;
use cdkd_core::run::Run;
use cdkd_core::state::{Change, Deploy, Row};
use cdkd_core::{Code, Result, schema};

use crate::check::{Checker, PATIENCE, Seen, observed_of, resources};

/// Accepts what AWS has for all resources of a stack. The resources are read again under the lock, because a deploy may have
/// changed them since.
pub(crate) async fn accept(checker: &Checker<'_>, run: &Run) -> Result<()> {
    let until = settings::now() + PATIENCE;
    loop {
        let accepted = Session::alone(checker.invocation, run, checker.key, async |session| {
            accept_locked(checker, session).await
        });
        match accepted.await {
            Err(error) if error.code() == Code::StackLocked && settings::now() < until => {
                system::sleep(settings::jitter(Duration::from_secs(1))).await;
            }
            other => return other,
        }
    }
}

async fn accept_locked(checker: &Checker<'_>, session: &Session) -> Result<()> {
    let mut records = session.record().await?;
    let (resources, _) = resources(&records.record, checker.place());
    let (mut observations, _) = checker.read_observations().await?;
    let seen = checker.see_all(&records.record, &resources, &observations).await;
    let mut found = Vec::new();
    // The rows that change, or `None` for a resource that does not exist any more.
    let mut rows: BTreeMap<&str, Option<Row>> = BTreeMap::new();
    for (resource, seen) in resources.iter().zip(seen) {
        let id = resource.logical_id.as_str();
        let row = || rows.get(id).cloned().unwrap_or_else(|| records.record.row(id));
        match seen {
            Seen::Deleted => {
                let mut row = row();
                if let Some(row) = row.as_mut().filter(|row| row.stack().is_some()) {
                    let schema = schema::lookup(&resource.type_name).unwrap_or_default();
                    if let Some(left) = deleted_by_hand(&schema, row.properties().clone()) {
                        row.set_properties(left);
                        rows.insert(id, Some(row.clone()));
                    }
                    continue;
                }
                if let Some(row) = &mut row {
                    row.remove_part(&resource.identifier, &resource.type_name);
                    // All parts have this property.
                    row.add_changed_by_hand(["PolicyDocument"]);
                }
                // A resource that cdkd deploys in parts stays on record with those that exist.
                rows.insert(
                    id,
                    row.filter(|row| !resource.part.is_empty() && !row.cloud_control_resources().is_empty()),
                );
            }
            Seen::Model(model, differences) => {
                found.push((resource, model));
                if let Some(mut row) = row().filter(|_| !differences.deployed.is_empty()) {
                    row.add_changed_by_hand(changed_properties(&differences.deployed));
                    rows.insert(id, Some(row));
                }
            }
            Seen::NotCompared(_) => {}
        }
    }
    // Later checks compare with what was accepted now.
    for (resource, model) in found {
        let mut resource = resource.clone();
        if let Some(Some(row)) = rows.get(resource.logical_id.as_str()) {
            resource.accepted = row.changed_by_hand().map(str::to_owned).collect();
        }
        observations.set(&resource, observed_of(&resource, &model));
    }
    let deleted = rows.iter().filter(|(_, row)| row.is_none()).filter_map(|(id, _)| {
        let row = records.record.row(id)?;
        Some(((*id).to_owned(), serde_json::json!({ row.resource_type(): row.generated_name()? })))
    });
    let former_names: Vec<_> = deleted.collect();
    let change = |(logical_id, row): (&str, Option<Row>)| {
        let logical_id = logical_id.to_owned();
        row.map_or(Change::Remove { logical_id: logical_id.clone() }, |row| Change::Put { logical_id, row })
    };
    let changes: Vec<Change> = rows.into_iter().map(change).collect();
    if !changes.is_empty() {
        session.change(&mut records, changes).await?;
        if let Some(mut deploy) = records.record.deploy() {
            deploy.former_names.extend(former_names);
            records.record.set_deploy(&Deploy { has_accepted_changes: true, ..deploy });
        }
        records.save().await?;
    }
    let place = observations::place(&checker.invocation.settings.prefix, checker.key);
    checker
        .invocation
        .state
        .change_derived(&place, async |_| Ok(Some(observations.to_bytes())))
        .await
        .map(drop)
}
