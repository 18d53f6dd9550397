//! The checks that refuse a release, which hands a stack from cdkd back to CloudFormation. `cdkdctl release` runs
//! them before it changes anything.
//!
//! CloudFormation gets only the stack's *revision*: the templates and settings of its last successful deploy. It
//! would drop or create whatever differs between the revision and the state records, so the two must agree.
//!
//! Start at [`check_releasable`].
//!
//! - `differences` compares a record with the template of the revision.
//! - `obstacles` finds the risks that the user can accept with `--recreate`.

mod differences;
mod obstacles;

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use self::differences::describe_difference;
pub use self::obstacles::{ACCEPTED_BY, obstacles_of_custom_resources, obstacles_of_new_user_data};
use crate::address::{ResourceAddress, StackPath};
use crate::error::{Code, Error, Result};
use crate::name::RecordKey;
use crate::references::extract::digest;
use crate::references::holds;
use crate::revision::Revision;
use crate::safeguard::Safeguard;
use crate::secrets::attribute_store;
use crate::stack_plan::rollback::resources::{ResourceIdentities, identity_of, published_resources};
use crate::state::{Record, ResourceState};
use crate::{json, schema};

/// Refuses a stack that cannot go back to CloudFormation as it is. `records` are those of the stack and its nested stacks, by path.
///
/// # Errors
/// Returns `CannotRelease`.
pub fn check_releasable(
    root: &RecordKey,
    records: &BTreeMap<StackPath, Record>,
    revision: &Revision,
) -> Result<()> {
    // The root stack has the empty path. Its record lists the resources that the last deploy has yet to delete, for
    // the nested stacks too, and those that it has deployed.
    let left_over = records.get("").and_then(Record::deploy).unwrap_or_default().left_over;
    let deployed = records.get("").and_then(published_resources).unwrap_or_default();
    // Only tests switch a safeguard off.
    if !Safeguard::CheckBeforeRelease.is_on() {
        return Ok(());
    }

    for (path, record) in records {
        if let Some(Refusal { reason, hint }) = find_refusal(path, record, revision, &left_over, &deployed) {
            let message =
                format!("{} cannot go back to CloudFormation, because {reason}", path.record_key(root));
            return Err(Error::new(Code::CannotRelease, message).hint(hint));
        }
    }
    Ok(())
}

/// Why a stack cannot go back to CloudFormation, and what the user can do about it.
struct Refusal {
    reason: String,
    hint: &'static str,
}

/// Returns the first reason to refuse the stack or nested stack at `path`. `left_over` has the addresses of the
/// resources that the last successful deploy has yet to delete, and `deployed` has the resources of that deploy.
fn find_refusal(
    path: &StackPath,
    record: &Record,
    revision: &Revision,
    left_over: &[String],
    deployed: &ResourceIdentities,
) -> Option<Refusal> {
    const DEPLOY_UNTIL_SUCCESS: &str = "deploy the app with cdkd until a deploy succeeds. Then release again";

    if let Some(name) = record.retired_exports().keys().next() {
        return Some(Refusal {
            reason: format!(
                "its export `{name}` is retired: you removed it from the app, but cdkd still \
                 provides it for stacks that may import it. CloudFormation would delete the \
                 export"
            ),
            hint: "remove the import from the stacks that still use it, and deploy them. Then deploy this \
                   stack, and release again",
        });
    }

    if let Some(moving) = resource_of_unfinished_move(record) {
        return Some(Refusal {
            reason: format!(
                "an earlier deploy stopped partway, and has not finished moving `{moving}` to \
                 another stack or logical id"
            ),
            hint: "deploy the app first, which finishes the move; then release again",
        });
    }

    if let Some((address, property)) = create_only_property_from_store(record) {
        return Some(Refusal {
            reason: format!(
                "CloudFormation might replace `{address}`: its property `{property}` is set \
                 from a secret attribute of another resource. CloudFormation would see that \
                 property as changed"
            ),
            hint: "in the app, give that property its current value without referring to the \
                   attribute. Then deploy, and release again",
        });
    }

    let is_left_over = |address: &ResourceAddress| left_over.contains(&path.join(address).into());
    let was_deployed = |address: &ResourceAddress, state: &ResourceState| {
        deployed.get(&path.join(address)) == Some(&identity_of(state))
    };
    let difference = match revision.templates.get(path) {
        Some(template) => describe_difference(record, template, is_left_over, was_deployed),
        None => Some("a failed or unfinished deploy added this nested stack".to_owned()),
    };
    if let Some(reason) = difference {
        return Some(Refusal { reason, hint: DEPLOY_UNTIL_SUCCESS });
    }

    if revision.templates.get(path).is_some_and(|template| has_no_resources(template, record)) {
        return Some(Refusal {
            reason: "it has no resources any more, and CloudFormation refuses such a template".to_owned(),
            hint: "give the stack a resource, deploy it, and release again. If you no longer need the stack and its data, remove it instead: destroy it, or take a nested stack out of the app and deploy",
        });
    }

    // A held export has left the template, and stays until its consumers are deployed. `describe_difference` can miss
    // it, because it skips the exports of a template with a macro, which may add any export.
    if let Some(name) = record.deploy().unwrap_or_default().held_exports.first() {
        return Some(Refusal {
            reason: format!(
                "it still provides the export `{name}`, which its template no longer has. \
                 CloudFormation would delete that export"
            ),
            hint: DEPLOY_UNTIL_SUCCESS,
        });
    }
    None
}

/// Whether CloudFormation would find no resource in a template, as after the user has released the last one.
fn has_no_resources(template: &Value, record: &Record) -> bool {
    let declares_none = template["Resources"].as_object().is_none_or(Map::is_empty);
    let has_some_from_macro = template.get("Transform").is_some() && record.addresses().next().is_some();

    declares_none && !has_some_from_macro
}

/// Returns a resource whose move to another stack or logical id is unfinished. Such a move shows as a departure in the
/// record of the old stack, and as an arrival in that of the new one.
fn resource_of_unfinished_move(record: &Record) -> Option<ResourceAddress> {
    if let Some((departed, _)) = record.departures().first() {
        return Some(departed.address().clone());
    }
    record.arrived_resources().next().cloned()
}

/// Refuses a stack that still uses an outdated value of an import.
///
/// After the release, CloudFormation would give the stack the current value, and so change or replace resources
/// without a plan. `exports` has the current exports of the stacks from which this stack imports.
///
/// # Errors
/// Returns `CannotRelease`.
pub fn check_current_imports(key: &RecordKey, record: &Record, exports: &Map<String, Value>) -> Result<()> {
    // The record has, for each imported export, the digests of the values that the stack's resources may still have.
    for (name, values_in_use) in holds::on_record(record) {
        // Only a known difference is refused. So an export without a current value is skipped, and so is a value in use
        // whose digest was not recorded.
        let Some(current) = exports.get(&name) else { continue };
        let mut digests_in_use = values_in_use.iter().filter_map(|provenance| provenance.value.as_ref());
        if digests_in_use.any(|digest_in_use| *digest_in_use != digest(current)) {
            let message = format!(
                "{key} cannot go back to CloudFormation, because it still uses an earlier value of `{name}`, an export \
                 that has changed since"
            );
            let hint = "deploy its app with cdkd first, and release again";
            return Err(Error::new(Code::CannotRelease, message).hint(hint));
        }
    }
    Ok(())
}

/// Returns the address of a resource and the path of its create-only property, if that property refers to an attribute
/// store, where cdkd keeps secret attributes. CloudFormation would import the reference, and then see the property as
/// changed.
fn create_only_property_from_store(record: &Record) -> Option<(&ResourceAddress, String)> {
    for (logical_id, state) in record.resource_states() {
        let Some(schema) = schema::lookup(state.type_name()) else { continue };
        for path in schema.create_only.iter().chain(&schema.conditional_create_only) {
            if path.first(state.properties()).is_some_and(refers_to_attribute_store) {
                return Some((logical_id, path.to_string()));
            }
        }
    }
    None
}

fn refers_to_attribute_store(value: &Value) -> bool {
    json::strings(value).any(|text| attribute_store::store_named_in(text).is_some())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn e51_a_stack_goes_back_only_if_its_revision_says_all_that_it_has() {
        let key = RecordKey::parse("Web", "eu-west-1").unwrap();
        let queue = json!({"resourceType": "AWS::SQS::Queue", "physicalId": "https://q"});
        let template = json!({
            "Resources": {
                "Q": {"Type": "AWS::SQS::Queue"}, "Maybe": {"Type": "AWS::SQS::Queue", "Condition": "Never"},
                "CDKMetadata": {"Type": "AWS::CDK::Metadata"},
            },
            "Outputs": {"A": {"Export": {"Name": "a"}}, "B": {"Export": {"Name": {"Fn::Sub": "${AWS::StackName}-b"}}}},
        });
        let revision = Revision { templates: [(StackPath::ROOT, template)].into(), ..Revision::default() };
        let refusal = |fields: Value| {
            let mut record = json!({"version": 9, "resources": {"Q": queue}, "exportNames": ["a", "Web-b"]});
            record.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            let record = Record::parse(record.to_string().as_bytes(), &key).unwrap();
            check_releasable(&key, &[(StackPath::ROOT, record)].into(), &revision).err()
        };
        let two = json!({"Q": queue, "Old": queue});
        assert!(refusal(json!({})).is_none());
        assert!(
            refusal(json!({"resources": two, "deploy": {"stackId": "id", "leftOver": ["Old"]}})).is_none()
        );
        let pending =
            json!([{"logicalId": "Q", "resourceType": "AWS::SQS::Queue", "physicalId": "https://old"}]);
        assert!(
            refusal(json!({"pendingDeletes": pending, "deploy": {"stackId": "id", "leftOver": ["Q#"]}}))
                .is_none()
        );
        let after_deploy_of = |state: &Value| {
            let identity = identity_of(&serde_json::from_value(state.clone()).unwrap());
            json!({"pendingDeletes": pending, "deploy": {"stackId": "id", "resources": {"Q": identity}}})
        };
        assert!(refusal(after_deploy_of(&queue)).is_none());
        let mut arrived = queue.clone();
        arrived["metadata"] =
            json!({"cdkd": {"arrival": {"from": {"stack": "Old", "logicalId": "Q"}, "published": false}}});
        for (fields, why) in [
            (json!({"resources": two}), "left `Old` in the stack"),
            (json!({"pendingDeletes": pending}), "deploy replaced `Q`"),
            (after_deploy_of(&pending[0]), "deploy replaced `Q`"),
            (json!({"resources": {}}), "`Q` has left the stack"),
            (json!({"resources": {"Q": arrived}}), "moving `Q`"),
            (json!({"retired": {"old": ["Q"]}}), "`old` is retired"),
            (json!({"exportNames": ["a", "Web-b", "held"]}), "`held`"),
        ] {
            let error = refusal(fields).unwrap();
            assert!(error.code() == Code::CannotRelease && error.message().contains(why), "{error}");
        }
    }

    #[test]
    fn e51_a_stack_without_resources_does_not_go_back() {
        let key = RecordKey::parse("Web", "eu-west-1").unwrap();
        let refusal = |template: Value| {
            let record = Record::parse(br#"{"version": 9, "resources": {}}"#, &key).unwrap();
            let revision =
                Revision { templates: [(StackPath::ROOT, template)].into(), ..Revision::default() };
            check_releasable(&key, &[(StackPath::ROOT, record)].into(), &revision).err()
        };

        assert!(refusal(json!({"Resources": {}})).unwrap().message().contains("no resources"));
        assert!(refusal(json!({"Transform": "Macro", "Resources": {}})).is_some());
        assert!(refusal(json!({"Resources": {"CDKMetadata": {"Type": "AWS::CDK::Metadata"}}})).is_none());
    }

    #[test]
    fn e51_a_stack_with_an_earlier_value_of_an_import_does_not_go_back() {
        let key = RecordKey::parse("Web", "eu-west-1").unwrap();
        let record = json!({"version": 9, "resources": {}, "deploy": {"stackId": "id", "builtOn": {"Url": digest(&json!("old"))}}});
        let record = Record::parse(record.to_string().as_bytes(), &key).unwrap();
        let check = |exports: Value| check_current_imports(&key, &record, exports.as_object().unwrap());
        assert!(check(json!({"Url": "old", "Other": "new"})).is_ok() && check(json!({})).is_ok());
        assert!(check(json!({"Url": "new"})).unwrap_err().message().contains("earlier value of `Url`"));
    }
}
