//! Converts a state record of the separate npm tool `cdkd` ("the tool") to the older version that cdkd writes.
//!
//! An adoption calls this to take over a stack that the tool has deployed. Fields that can be dropped safely are removed. If a field
//! has information that cdkd cannot act on, the adoption is refused.
//!
//! Source: the versions 10 to 19 in `src/types/state.ts` of <https://github.com/go-to-k/cdkd>.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::error::{Code, Error, Result};
use crate::name::{Account, RecordKey};
use crate::state::stack_id::new_stack_id;
use crate::state::{CURRENT_VERSION, Deploy, Record};

/// Why a stack cannot be adopted, and what to do about it.
#[derive(Clone, Copy)]
struct Problem {
    reason: &'static str,
    hint: &'static str,
}

const MASKED_PROPERTIES: Problem = Problem {
    reason: "saved `***` instead of the secret values in its properties",
    hint: "find the properties with `***` in that tool's state of the stack, and set them by dynamic \
     references to secrets. Then deploy once with that tool, and adopt the stack again",
};

const UNFINISHED_CHANGE: Problem = Problem {
    reason: "has not finished its last change of it",
    hint: "deploy the stack once more with that tool, and adopt it again",
};

const UNVERIFIED_PROPERTIES: Problem = Problem {
    reason: "stored properties for it that may differ from those in AWS",
    hint: "update the resource once with that tool, and adopt the stack again",
};

const SECRET_OF_OTHER_REGION: Problem = Problem {
    reason: "stored it with a reference to a secret in another region, by name instead of by ARN. Stacks that \
     read the output would look for the secret in the wrong region",
    hint: "refer to that secret by its ARN, deploy once with that tool, and adopt the stack again",
};

const INVALID_STACK_ID: Problem = Problem {
    reason: "stored an invalid stack id for it",
    hint: "restore an earlier version of the stack's `state.json` in the state bucket, and adopt the \
     stack again",
};

/// The fields of a resource that prevent an adoption.
const BLOCKING_RESOURCE_FIELDS: [(&str, Problem); 7] = [
    ("noEchoValueMacs", MASKED_PROPERTIES),
    ("noEchoLeaves", MASKED_PROPERTIES),
    ("noEchoAttributeNames", MASKED_PROPERTIES),
    ("maskedPropertyFingerprints", MASKED_PROPERTIES),
    ("unsettledProperties", UNFINISHED_CHANGE),
    ("unsettledItems", UNFINISHED_CHANGE),
    ("observedBaselineRefused", UNVERIFIED_PROPERTIES),
];
/// The fields of a stack that prevent an adoption.
const BLOCKING_STACK_FIELDS: [(&str, Problem); 2] =
    [("supersededResources", UNFINISHED_CHANGE), ("pendingMovesOut", UNFINISHED_CHANGE)];

/// The fields that are dropped, because only one of the npm tool and cdkd keeps them up to date. `convert` first
/// takes the stack id and the termination protection from them.
const STALE_RESOURCE_FIELDS: [&str; 3] = ["referenceProvenance", "nameGeneration", "nameGenerationHigh"];
const STALE_STACK_FIELDS: [&str; 8] = [
    "holds",
    "checksum",
    "conditionVerdicts",
    "outputReferenceProvenance",
    "retiredNameGenerations",
    "stackIdFromInstance",
    "stackInstanceId",
    "terminationProtection",
];

/// The last version in which every output can be imported.
const LAST_VERSION_WITHOUT_EXPORT_NAMES: u64 = 8;

/// Whether a record has to be converted before a run can change it.
pub fn is_needed(record: &Record) -> bool {
    record.version() > CURRENT_VERSION
}

/// Returns the record in a version that cdkd deploys. The stack keeps its `AWS::StackId` and its termination protection.
///
/// # Errors
/// Returns `CannotAdopt`, which names each field that prevents it.
pub fn convert(account: &Account, key: &RecordKey, record: &Record) -> Result<Record> {
    let mut document = record.content();
    Error::all(obstacles(key, &document))?;

    let deploy = Deploy {
        stack_id: stack_id(account, key, &document)?,
        deployed: true,
        is_taken_over: true,
        termination_protection: document["terminationProtection"] == true,
        ..Deploy::default()
    };

    // A record that does not list its exports gets a version in which every output counts as one.
    document["version"] =
        json!(if record.lists_exports() { CURRENT_VERSION } else { LAST_VERSION_WITHOUT_EXPORT_NAMES });
    remove_fields(&mut document, &STALE_STACK_FIELDS);
    if let Some(states) = document["resources"].as_object_mut() {
        for state in states.values_mut() {
            remove_fields(state, &STALE_RESOURCE_FIELDS);
        }
    }

    let mut converted = Record::parse(document.to_string().as_bytes(), key)?;
    let is_root_stack = key.stack.parent().is_none();
    if is_root_stack {
        converted.set_deploy(&deploy);
    }
    Ok(converted)
}

fn remove_fields(object: &mut Value, names: &[&str]) {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn obstacle(location: &str, field: &str, Problem { reason, hint }: Problem) -> Error {
    Error::new(
        Code::CannotAdopt,
        format!(
            "{location} cannot be adopted: the npm package `@cdkd/cli` (a different tool from `cdkdctl`), which \
         deployed it, {reason}"
        ),
    )
    .hint(hint)
    .detail("field", field)
}

/// Returns an error for each field in `problems_by_field` that is set in `object`.
fn blocking_fields(location: &str, object: &Value, problems_by_field: &[(&str, Problem)]) -> Vec<Error> {
    // A missing field reads as null.
    let unset_values = [json!(null), json!(false), json!([]), json!({})];

    let mut errors = Vec::new();
    for &(field, problem) in problems_by_field {
        if !unset_values.contains(&object[field]) {
            errors.push(obstacle(location, field, problem));
        }
    }
    errors
}

/// Returns all reasons why the record cannot be converted.
fn obstacles(key: &RecordKey, document: &Value) -> Vec<Error> {
    let mut errors = blocking_fields(&key.to_string(), document, &BLOCKING_STACK_FIELDS);
    for (logical_id, state) in fields(&document["resources"]) {
        errors.extend(blocking_fields(&format!("`{logical_id}` of {key}"), state, &BLOCKING_RESOURCE_FIELDS));
    }

    // The field has the dynamic references of each output, as in
    // `{"Url": {"{{resolve:ssm:/url}}": {"region": "eu-west-1"}}}`.
    for (output, references) in fields(&document["outputReferenceProvenance"]) {
        if fields(references)
            .any(|(reference, origin)| is_named_secret_of_other_region(reference, origin, key))
        {
            let location = format!("the output `{output}` of {key}");
            errors.push(obstacle(&location, "outputReferenceProvenance", SECRET_OF_OTHER_REGION));
        }
    }
    errors
}

/// Whether a dynamic reference names a secret of another region without its ARN. Consumers would look for that secret in the
/// region of this stack.
fn is_named_secret_of_other_region(reference: &str, origin: &Value, key: &RecordKey) -> bool {
    let Some(secret_region) = origin["region"].as_str() else { return false };
    !reference.contains(":arn:") && secret_region != key.region.as_str()
}

/// Returns the `AWS::StackId` that the tool has given to templates. Apps make names of resources from it.
fn stack_id(account: &Account, key: &RecordKey, document: &Value) -> Result<String> {
    // Without `stackIdFromInstance`, the tool ends the id with `cdkd` in place of a UUID. With it, the tool derives the
    // UUID from the `stackInstanceId` of the record.
    match (&document["stackIdFromInstance"], document["stackInstanceId"].as_str()) {
        (Value::Null, _) => {
            let partition = key.region.partition().name;
            let RecordKey { stack, region } = key;
            Ok(format!("arn:{partition}:cloudformation:{region}:{account}:stack/{stack}/cdkd"))
        }
        (Value::Bool(true), Some(instance)) => {
            let hash = Sha256::digest(format!("AWS::StackId\0{instance}"));
            Ok(new_stack_id(account, key, hash.first_chunk().copied().unwrap_or_default()))
        }
        _ => Err(obstacle(&key.to_string(), "stackIdFromInstance", INVALID_STACK_ID)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::testing::key;

    fn converted(of_stack: &Value, of_state: &Value) -> Result<Record> {
        let mut document = json!({
            "version": 16, "stackName": "Net", "region": "us-east-1", "outputs": { "X": "x", "Plain": "p" },
            "resources": { "Q": { "physicalId": "q", "resourceType": "AWS::SQS::Queue", "constructPath": "Net/Q" } },
        });
        fields(of_stack).for_each(|(name, value)| document[name] = value.clone());
        fields(of_state).for_each(|(name, value)| document["resources"]["Q"][name] = value.clone());
        let record = Record::parse_read_only(document.to_string().as_bytes(), &key("Net")).unwrap();
        assert!(is_needed(&record));
        convert(&"123456789012".parse().unwrap(), &key("Net"), &record)
    }

    #[test]
    fn a_stack_keeps_its_id_its_protection_and_its_exports() {
        let of_stack = json!({
            "exportNames": ["X"], "stackInstanceId": "0123456789abcdef", "stackIdFromInstance": true,
            "terminationProtection": true, "supersededResources": [],
        });
        let record = converted(&of_stack, &json!({ "nameGeneration": 2, "unsettledItems": {} })).unwrap();
        assert_eq!((record.version(), record.importable().len()), (9, 1));
        let deploy = record.deploy().unwrap();
        assert!(deploy.deployed && deploy.termination_protection);
        assert_eq!(
            deploy.stack_id,
            "arn:aws:cloudformation:us-east-1:123456789012:stack/Net/10169b11-009a-4697-95bc-541edfc91081"
        );
        let text = record.content().to_string();
        assert!(!text.contains("stackInstanceId") && !text.contains("nameGeneration"), "{text}");
        assert!(text.contains("Net/Q"), "unknown fields stay: {text}");
    }

    #[test]
    fn without_the_names_of_exports_every_output_can_still_be_imported() {
        let record = converted(&json!({ "stackInstanceId": "01" }), &json!({})).unwrap();
        assert_eq!((record.version(), record.importable().len()), (8, 2));
        assert!(record.deploy().unwrap().stack_id.ends_with(":stack/Net/cdkd"));
    }

    #[test]
    fn the_field_that_prevents_it_is_named() {
        let origin = |region: &str| json!({ "X": { "{{resolve:ssm:/p}}": { "region": region } } });
        let of_stacks = [
            ("supersededResources", json!([{}])),
            ("pendingMovesOut", json!([{}])),
            ("stackIdFromInstance", json!(true)),
            ("outputReferenceProvenance", origin("eu-west-1")),
        ];
        let of_stacks =
            of_stacks.map(|(field, value)| (field, converted(&json!({ field: value }), &json!({}))));
        let of_resources = BLOCKING_RESOURCE_FIELDS
            .map(|(field, _)| (field, converted(&json!({}), &json!({ field: ["Name"] }))));
        for (field, result) in of_stacks.into_iter().chain(of_resources) {
            let error = result.unwrap_err();
            assert_eq!((error.code(), &error.details()["field"]), (Code::CannotAdopt, &json!(field)));
        }
        converted(&json!({ "outputReferenceProvenance": origin("us-east-1") }), &json!({})).unwrap();
    }
}
