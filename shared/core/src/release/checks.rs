//! The checks that refuse a release, which hands a stack from cdkd back to CloudFormation. `cdkdctl release` runs
//! them before it changes anything.
//!
//! CloudFormation gets only the stack's *revision*: the templates and settings of its last successful deploy. It
//! would drop or create whatever differs between the revision and the state records, so the two must agree. Other
//! checks protect the resources that CloudFormation cannot import and has to create again.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::{Deployed, HandBack, RecreatedResource};
use crate::address::{ResourceAddress, StackPath};
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::references::extract::digest;
use crate::references::holds;
use crate::resource_types::{SecondCreate, second_create};
use crate::revision::{Revision, required_resources};
use crate::safeguard::Safeguard;
use crate::secrets::attribute_store;
use crate::secrets::placeholders::lift;
use crate::state::{Record, ResourceState, Taint};
use crate::template::analysis::drawn_names;
use crate::template::analysis::drawn_names::{DrawnName, ForeignRead, Source};
use crate::text::quoted;
use crate::value::MASK;
use crate::{json, schema};

/// The name of the error detail that holds the flag with which the user can accept an obstacle, such as
/// `--recreate Api/Seed`. An obstacle without this detail cannot be accepted.
pub const ACCEPTED_BY: &str = "acceptedBy";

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
    // the nested stacks too.
    let left_over = records.get("").and_then(Record::deploy).unwrap_or_default().left_over;
    // Only tests switch a safeguard off.
    if !Safeguard::CheckBeforeRelease.is_on() {
        return Ok(());
    }

    for (path, record) in records {
        if let Some(Refusal { reason, hint }) = find_refusal(path, record, revision, &left_over) {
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
/// resources that the last successful deploy has yet to delete.
fn find_refusal(
    path: &StackPath,
    record: &Record,
    revision: &Revision,
    left_over: &[String],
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
    let difference = match revision.templates.get(path) {
        Some(template) => describe_difference(record, template, is_left_over),
        None => Some("a failed or unfinished deploy added this nested stack".to_owned()),
    };
    if let Some(reason) = difference {
        return Some(Refusal { reason, hint: DEPLOY_UNTIL_SUCCESS });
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

/// Returns the errors for the custom resources that must not be created a second time. CloudFormation cannot import a
/// custom resource, so a release creates it again. That is refused in two cases:
///
/// - The handler is known to do harm in a second create.
/// - The resource has a *drawn name*: a value that the handler may generate differently the second time, and that
///   [names another resource or is a secret](drawn_names). For example, a bucket is named after a random suffix that
///   the handler returns, and a new suffix would replace the bucket.
///
/// `stacks` has the release plan and the record of each stack. `foreign_reads` are the values that other stacks read
/// from them. `accepted` names the resources whose second create the user has accepted with `--recreate`.
pub fn obstacles_of_custom_resources(
    stacks: &[(&HandBack, Record)],
    foreign_reads: &[ForeignRead],
    accepted: &[String],
) -> Vec<Error> {
    let all_drawn_names = find_drawn_names(stacks, foreign_reads);

    let mut errors = Vec::new();
    for (plan, record) in stacks {
        for resource in plan.recreated_custom_resources() {
            let Some(state) = record.view(&resource.logical_id) else { continue };
            if accepted.iter().any(|name| resource.is_called(name)) {
                continue;
            }

            let stack = plan.key.stack.as_str();
            errors.extend(refusals_of_second_create(stack, &resource, state, &all_drawn_names));
        }
    }
    errors
}

/// Finds the drawn names in the templates that cdkd has deployed.
fn find_drawn_names(stacks: &[(&HandBack, Record)], foreign_reads: &[ForeignRead]) -> Vec<DrawnName> {
    let deployed: Vec<Deployed> =
        stacks.iter().map(|(plan, _)| Deployed::from_template(&plan.template).unwrap_or_default()).collect();
    let mut templates = BTreeMap::new();
    for ((plan, _), deployed) in stacks.iter().zip(&deployed) {
        templates.insert(plan.key.stack.to_string(), &deployed.template);
    }

    let must_stay = |stack: &str, logical_id: &str| is_kept_by_release(stacks, stack, logical_id);
    drawn_names::find(&templates, foreign_reads, &must_stay)
}

/// Whether a resource exists, and CloudFormation takes it as it is instead of creating it again.
fn is_kept_by_release(stacks: &[(&HandBack, Record)], stack: &str, logical_id: &str) -> bool {
    let Some((plan, record)) = stacks.iter().find(|(plan, _)| plan.key.stack.as_str() == stack) else {
        return false;
    };
    let is_created_again = plan.anew.iter().any(|(created_again, _)| created_again == logical_id);
    record.view(logical_id).is_some() && !is_created_again
}

/// Returns the reasons not to create one custom resource of `stack` a second time.
fn refusals_of_second_create(
    stack: &str,
    resource: &RecreatedResource,
    state: &ResourceState,
    all_drawn_names: &[DrawnName],
) -> Vec<Error> {
    let flag = format!("--recreate {}", quoted(&resource.name));
    let accept_hint = format!("add `{flag}` to accept that the custom resource is created again");

    let mut errors = Vec::new();
    if second_create(state.type_name(), state.properties()) == SecondCreate::Harmful {
        let message = format!(
            "CloudFormation cannot import custom resources, and would create `{}` ({}) a second time, which \
             may fail, or overwrite or delete data",
            resource.name,
            state.type_name()
        );
        errors.push(Error::new(Code::CannotRelease, message).hint(accept_hint.clone()));
    }
    for name in all_drawn_names {
        if name.source.stack == stack && name.source.logical_id == resource.logical_id {
            errors.extend(refusal_of_drawn_name(name, state, &accept_hint));
        }
    }
    errors.into_iter().map(|error| error.detail(ACCEPTED_BY, flag.as_str())).collect()
}

/// Returns an error for each resource whose servers would get different user data, unless `accepted` names it.
///
/// For example, the user data of an instance runs `cfn-init` with the name of a *single-resource stack*, a
/// CloudFormation stack through which cdkd manages one resource. The release deletes that stack, so a new server could
/// not get its configuration from it. The user data therefore has to change.
pub fn obstacles_of_new_user_data(plan: &HandBack, accepted: &[String]) -> Vec<Error> {
    let mut errors = Vec::new();
    for resource in plan.resources_with_new_user_data() {
        if accepted.iter().any(|name| resource.is_called(name)) {
            continue;
        }

        let message = format!(
            "the servers of `{}` would get different user data when the stack goes back to \
             CloudFormation, because the user data contains a stack name that changes. AWS may then \
             replace or restart them",
            resource.name
        );
        let flag = format!("--recreate {}", quoted(&resource.name));
        let error = Error::new(Code::CannotRelease, message).hint(format!("add `{flag}` to accept that"));
        errors.push(error.detail(ACCEPTED_BY, flag));
    }
    errors
}

/// Returns the error for a *drawn name*: a value that a handler has generated, and may generate differently in a
/// second create. Returns `None` if the handler has only repeated one of its properties, because the second create gets
/// the same properties. `alternative_hint` ends the hint, and says how to accept the risk instead.
fn refusal_of_drawn_name(name: &DrawnName, state: &ResourceState, alternative_hint: &str) -> Option<Error> {
    let DrawnName { source: Source { stack, logical_id, attribute }, consequence, is_secret } = name;
    let (expression, value) = match attribute {
        Some(attribute) => (format!("{logical_id}.{attribute}"), state.attributes().get(attribute).cloned()),
        None => (logical_id.clone(), Some(state.id().into())),
    };
    // A secret must not appear in the hint.
    let value = value.filter(|value| !has_secret(value));
    if let Some(value) = &value
        && is_value_of_a_property(state, value)
    {
        return None;
    }

    let message = format!(
        "CloudFormation cannot import custom resources, so the release would create `{logical_id}` of \
         {stack} again. If its provider then returns another value, the value {consequence}"
    );
    let replacement = match value {
        Some(value) if !is_secret => value.to_string(),
        _ => "its current value (or a reference to a secret that contains it)".to_owned(),
    };
    let hint = format!(
        "in the app, replace `{expression}` with {replacement}, and deploy that first; or \
         {alternative_hint}"
    );
    Some(Error::new(Code::CannotRelease, message).hint(hint))
}

/// Whether a recorded value is masked, or has a reference to a secret.
fn has_secret(value: &Value) -> bool {
    // Without notes on where the secrets are, `lift` finds them by their dynamic references.
    let secret_notes = None;
    *value == MASK || !lift(value, secret_notes).secrets().is_empty()
}

fn is_value_of_a_property(state: &ResourceState, value: &Value) -> bool {
    let Some(properties) = state.properties().as_object() else { return false };
    properties.values().any(|property| property == value)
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

/// Describes the first difference between the record and the template of the last successful deploy:
///
/// - The record has a resource or an export that the template lacks.
/// - A later deploy has replaced a resource, and has not finished.
/// - The template has a resource that the record lacks.
///
/// The template is not evaluated, so a difference that a condition or a transform may explain is accepted. So is a
/// resource that the last successful deploy has yet to delete (`is_left_over`).
fn describe_difference(
    record: &Record,
    template: &Value,
    is_left_over: impl Fn(&ResourceAddress) -> bool,
) -> Option<String> {
    let has_transform = template.get("Transform").is_some();
    if !has_transform {
        for (address, state) in record.resource_states() {
            let is_declared = template["Resources"][address.as_str()]["Type"] == state.type_name();
            if !is_declared && !is_left_over(address) {
                return Some(format!(
                    "a failed or unfinished deploy left `{address}` in the stack. CloudFormation would get the \
                     template of the last successful deploy, which does not have this resource"
                ));
            }
        }
    }

    for (address, pending_delete) in record.pending_resources() {
        // A *pending delete* is an old physical resource that waits for the clean-up. If a live resource has the same
        // address, it has replaced the old one. The exception is a tainted resource, which a failed create has left.
        let was_replaced = record.view(address).is_some() && Taint::from_state(pending_delete).is_none();
        // The list of leftovers has one address, such as `Queue#`, for all pending deletes of a resource.
        if was_replaced && !is_left_over(&address.all_pending_deletes()) {
            return Some(format!("a failed or unfinished deploy replaced `{address}`"));
        }
    }

    if let Some(address) = required_resources(template).find(|address| record.view(address).is_none()) {
        return Some(format!(
            "`{address}` has left the stack since the last successful deploy. CloudFormation would get the \
             template of that deploy, and create the resource again"
        ));
    }

    if has_transform { None } else { describe_undeclared_exports(record, template) }
}

/// Describes the exports that are in the record but not in the template, if there are any.
fn describe_undeclared_exports(record: &Record, template: &Value) -> Option<String> {
    let outputs = template["Outputs"].as_object().into_iter().flat_map(Map::values);
    let declared_export_names: Vec<&Value> =
        outputs.filter_map(|output| output.get("Export")?.get("Name")).collect();
    let recorded_exports = record.exported_names();
    let unlisted: Vec<&ExportName> = recorded_exports
        .iter()
        .filter(|export| declared_export_names.iter().all(|name| name != export))
        .collect();

    // An export name that is an expression, such as `Fn::Sub`, cannot be compared. Each such name may account for one
    // recorded export that was not found in the template.
    let computed_count = declared_export_names.iter().filter(|name| !name.is_string()).count();
    if unlisted.len() <= computed_count {
        return None;
    }

    let unlisted: Vec<String> = unlisted.iter().map(|name| format!("`{name}`")).collect();
    Some(format!(
        "the stack has exports that the template of its last successful deploy lacks. CloudFormation \
         would remove some of these: {}",
        unlisted.join(", ")
    ))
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
        let mut arrived = queue.clone();
        arrived["metadata"] =
            json!({"cdkd": {"arrival": {"from": {"stack": "Old", "logicalId": "Q"}, "published": false}}});
        for (fields, why) in [
            (json!({"resources": two}), "left `Old` in the stack"),
            (json!({"pendingDeletes": pending}), "deploy replaced `Q`"),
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
    fn e51_a_stack_with_an_earlier_value_of_an_import_does_not_go_back() {
        let key = RecordKey::parse("Web", "eu-west-1").unwrap();
        let record = json!({"version": 9, "resources": {}, "deploy": {"stackId": "id", "builtOn": {"Url": digest(&json!("old"))}}});
        let record = Record::parse(record.to_string().as_bytes(), &key).unwrap();
        let check = |exports: Value| check_current_imports(&key, &record, exports.as_object().unwrap());
        assert!(check(json!({"Url": "old", "Other": "new"})).is_ok() && check(json!({})).is_ok());
        assert!(check(json!({"Url": "new"})).unwrap_err().message().contains("earlier value of `Url`"));
    }
}
