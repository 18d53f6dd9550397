//! Data is where it was, unless the plan named its loss. Each store of the app gets a marker that says which one it is.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_test_support::picture::{Id, MARKER, Picture, text};
use cdkd_test_support::{Api, Json};
use serde_json::json;

use super::plan::Plan;
use crate::Result;
use crate::history::Commit;
use crate::names::Names;

/// Returns the addresses of the stores that a commit may rightly lose: those that it removes, those that need a replacement, and
/// those that it renames and changes at once, so that nothing says that they are the same. The guarded resources that it
/// removes count too.
pub fn at_risk(earlier: &Commit, commit: &Commit) -> BTreeSet<String> {
    let stores = earlier
        .stages
        .iter()
        .flat_map(|(stage, declared)| declared.stores.iter().map(move |store| (stage, store)));
    let risked = stores.filter(|(stage, (role, old))| {
        commit.stages[*stage].stores.get(*role).is_none_or(|new| {
            old.properties["KeySchema"] != new.properties["KeySchema"]
                || old.address != new.address && old.properties != new.properties
        })
    });

    let guarded = |commit: &Commit| -> BTreeSet<String> {
        commit.stages.values().flat_map(|declared| declared.guarded.clone()).collect()
    };
    let mut addresses = &guarded(earlier) - &guarded(commit);
    addresses.extend(risked.map(|(_, (_, store))| store.address.clone()));
    addresses
}

/// Returns the addresses at which a commit has a store again, while the one that was retained there still exists.
pub fn recreated(earlier: &Commit, commit: &Commit, retained: &BTreeSet<String>) -> BTreeSet<String> {
    let addresses = |commit: &Commit| -> BTreeSet<String> {
        let stores = commit.stages.values().flat_map(|declared| declared.stores.values());
        stores.map(|store| store.address.clone()).collect()
    };
    &(&addresses(commit) - &addresses(earlier)) & retained
}

/// The stores that have a marker, by their markers.
#[derive(Default)]
pub struct Markers(BTreeMap<String, (String, Id)>);

impl Markers {
    /// Checks the stores after a deploy, and marks the new ones.
    pub fn check(
        &mut self,
        api: &Api,
        plan: &Plan,
        at_risk: &BTreeSet<String>,
        commit: &Commit,
        names: &Names,
    ) -> Result<()> {
        let mut faults = Vec::new();
        let mut stores = BTreeMap::new();
        for (stage, store) in commit
            .stages
            .iter()
            .flat_map(|(stage, declared)| declared.stores.iter().map(move |store| (stage, store)))
        {
            let (role, store) = store;
            stores.insert(
                format!("{role} of {stage}"),
                (store.address.clone(), names.at(&store.address)?.clone()),
            );
        }
        // A custom resource that empties a bucket is named beside it.
        for (address, _) in plan
            .losses()
            .filter(|(address, loss)| !at_risk.contains(*address) && !loss.starts_with("Custom::"))
        {
            faults.push(format!(
                "the plan gives up `{address}`, which the commit neither removes nor replaces"
            ));
        }
        for (marker, (address, id)) in &self.0 {
            let is_lost = plan.losses().any(|(lost, _)| lost == address);
            let is_retained =
                plan.retained().any(|retained| retained == address) && at_risk.contains(address);
            let is_missed = match stores.get(marker) {
                Some((_, now)) => now != id,
                None => !is_retained,
            };
            if is_missed && !is_lost {
                faults.push(format!("the {marker} is not {id} any more"));
            }
            if (is_retained || !is_lost) && read(api, id).ok().flatten().as_ref() != Some(marker) {
                faults.push(format!("the {marker} has lost its data"));
            }
        }
        for (marker, (_, id)) in &stores {
            match read(api, id)? {
                Some(found) if found != *marker => {
                    faults.push(format!("the {marker} has the data of the {found}"));
                }
                Some(_) => {}
                None => write(api, id, marker)?,
            }
        }
        self.0 = stores;
        super::none("data is not where it was", &faults)
    }

    /// Checks that each store is at its address again after a rollback, unless it was gone before. Marks those that are new.
    pub fn check_rollback(&mut self, api: &Api, before: &Picture, names: &Names) -> Result<()> {
        let mut faults = Vec::new();
        for (marker, (address, id)) in &mut self.0 {
            let now = names.at(address)?;
            if !before.resources.contains_key(id) {
                id.clone_from(now);
                write(api, id, marker)?;
            } else if now != id || read(api, id).ok().flatten().as_ref() != Some(marker) {
                faults.push(format!("the {marker} is not {id} with its data any more"));
            }
        }
        super::none("a rollback has lost data", &faults)
    }
}

/// Returns the marker in a store.
fn read(api: &Api, id: &Id) -> Result<Option<String>> {
    let found = match id.r#type.as_str() {
        "AWS::S3::Bucket" => json!(api.get_object(&id.name, MARKER)?.as_deref().map(String::from_utf8_lossy)),
        "AWS::DynamoDB::Table" => {
            api.json(Json::DynamoDb, "Scan", &json!({ "TableName": id.name }))?["Items"][0][MARKER]["S"]
                .clone()
        }
        "AWS::SQS::Queue" => {
            let request = json!({ "QueueUrl": queue_url(api, id)?, "VisibilityTimeout": 0 });
            api.json(Json::Sqs, "ReceiveMessage", &request)?["Messages"][0]["Body"].clone()
        }
        _ => {
            let secret = api.json(Json::SecretsManager, "GetSecretValue", &json!({ "SecretId": id.name }))?;
            json!(text(&secret["SecretString"]).strip_prefix(MARKER))
        }
    };
    Ok(found.as_str().map(str::to_owned))
}

fn write(api: &Api, id: &Id, marker: &str) -> Result<()> {
    let (service, operation, request) = match id.r#type.as_str() {
        "AWS::S3::Bucket" => return Ok(api.put_object(&id.name, MARKER, marker.as_bytes()).map(drop)?),
        "AWS::DynamoDB::Table" => {
            let table = api.table(&id.name)?.unwrap_or_default();
            let item = json!({ text(&table["KeySchema"][0]["AttributeName"]): { "S": "1" }, MARKER: { "S": marker } });
            (Json::DynamoDb, "PutItem", json!({ "TableName": id.name, "Item": item }))
        }
        "AWS::SQS::Queue" => {
            (Json::Sqs, "SendMessage", json!({ "QueueUrl": queue_url(api, id)?, "MessageBody": marker }))
        }
        _ => (
            Json::SecretsManager,
            "PutSecretValue",
            json!({ "SecretId": id.name, "SecretString": format!("{MARKER}{marker}") }),
        ),
    };
    Ok(api.json(service, operation, &request).map(drop)?)
}

fn queue_url(api: &Api, id: &Id) -> Result<String> {
    Ok(text(&api.json(Json::Sqs, "GetQueueUrl", &json!({ "QueueName": id.name }))?["QueueUrl"]).to_owned())
}
