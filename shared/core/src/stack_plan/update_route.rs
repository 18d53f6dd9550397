//! Decides which updates CloudFormation makes in a [temporary stack](crate::provider::temporary_stack).

use serde_json::Value;

use super::diff::{kept_by_aws, removed_write_only};
use super::live::imported::{can_be_recorded, unconfirmed_properties};
use super::{Operation, Step};
use crate::json::listed;
use crate::name::ResourceType;
use crate::provider::{Fault, Intent};
use crate::resource_types::{PatchFailure, facts, has_working_updates, known_failure};
use crate::schema::{self, PropertyPath, TypeSchema, loosely_equal};
use crate::secrets::dynamic_reference::HEAD;
use crate::services;
use crate::state::ResourceState;
use crate::value::{MASK, Node, Secret};

/// The ways that an update takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Patches of the type are known to work, so a refusal is final, unless it [blames the model](blames_model).
    Patch,
    /// CloudFormation gets one try if Cloud Control refuses the patch.
    PatchThenStack,
    /// The patch is expected to be refused, or to leave a write-only property. It is tried if CloudFormation cannot get the resource.
    StackThenPatch,
    /// The patch would succeed with a wrong result.
    Stack,
}

impl Route {
    pub fn choose(schema: &TypeSchema, before: &Value, desired: &Value) -> Self {
        let type_name = &schema.type_name;
        let failure = known_failure(type_name, before, desired);

        if !may_be_imported(type_name) {
            Self::Patch
        } else if failure == Some(PatchFailure::WrongResult) {
            Self::Stack
        } else if failure.is_some() || !removed_by_stack(schema, before, desired).is_empty() {
            Self::StackThenPatch
        } else if is_known_to_work(type_name) {
            Self::Patch
        } else {
            Self::PatchThenStack
        }
    }

    pub const fn begins_with_stack(self) -> bool {
        matches!(self, Self::Stack | Self::StackThenPatch)
    }
}

/// Whether a temporary stack may get resources of a type. The properties of a secret may have its value.
pub(crate) fn may_be_imported(type_name: &ResourceType) -> bool {
    facts(type_name).generator.is_none()
}

fn is_known_to_work(type_name: &ResourceType) -> bool {
    services::knows(type_name) || services::has_everyday_updates(type_name) || has_working_updates(type_name)
}

/// Returns the paths at which a change may need a new resource.
fn fixed_paths(schema: &TypeSchema) -> impl Iterator<Item = &PropertyPath> {
    schema.create_only.iter().chain(&schema.conditional_create_only)
}

/// Returns the properties that only CloudFormation can remove.
pub(crate) fn removed_by_stack(schema: &TypeSchema, before: &Value, desired: &Value) -> Vec<String> {
    if !may_be_imported(&schema.type_name) {
        return Vec::new();
    }
    let removed = removed_write_only(schema, before, desired).into_iter();
    let has_fixed_value = |path: &PropertyPath| {
        fixed_paths(schema).any(|fixed| fixed.touches(path) && fixed.first(before).is_some())
    };
    removed.filter(|path| !has_fixed_value(path)).map(ToString::to_string).collect()
}

/// Returns the removed properties that keep their values on any route.
pub(crate) fn irremovable(schema: &TypeSchema, before: &Value, desired: &Value) -> Vec<String> {
    let removed = removed_by_stack(schema, before, desired);
    let mut kept = kept_by_aws(schema, before, desired);
    kept.retain(|name| !removed.contains(name));
    kept
}

/// What AWS says of a time-out, a failed stabilization or a missing permission. CloudFormation would fail in the same way.
const OTHER_CAUSES: &[&str] = &[
    "access denied",
    "accessdenied",
    "circuit breaker",
    "exceeded attempts",
    "not authorized",
    "rolled back",
    "stabiliz",
    "status code: 403",
    "timed out",
];

/// Whether a temporary stack gets the update of a call that has failed.
pub(crate) fn falls_back(intent: &Intent, code: &str, message: &str) -> bool {
    intent.has_fallback
        && is_refusal_of_model(code, message)
        && (!is_known_to_work(&intent.type_name) || blames_model(message, listed(&intent.body)))
}

/// Whether Cloud Control's own validation has refused a property that the patch does not have, which can be no typing error. Its
/// findings begin like `#/Name/0: …` or `#: extraneous key [Name]`.
pub fn blames_model(message: &str, patch: &[Value]) -> bool {
    let sent: Vec<String> = patch.iter().filter_map(schema::patched).collect();
    let findings = ["#/", "#: extraneous key ["].into_iter().flat_map(|start| message.split(start).skip(1));
    let mut names = findings.filter_map(|finding| finding.split(['/', ':', ']']).next());

    names.any(|name| sent.iter().all(|patched| patched != name))
}

/// Whether the reason for a failed patch may be the model to which Cloud Control has applied it.
fn is_refusal_of_model(code: &str, message: &str) -> bool {
    let message = message.to_lowercase();
    let is_refusal = match Fault::from_code(code) {
        Fault::Invalid => true,
        // If the handler says this, CloudFormation would need a new resource too.
        Fault::NotUpdatable => message.contains("invalid patch"),
        _ => ["GeneralServiceException", "InvalidRequestException"].contains(&code),
    };

    is_refusal && !OTHER_CAUSES.iter().any(|words| message.contains(words))
}

/// Whether a template can have these properties in their stored form. CloudFormation resolves the dynamic references of its own
/// account and region, and also texts that only look like one. It would send a mask as it is.
pub(crate) fn fits_template(properties: &Node) -> bool {
    let secrets = properties.secrets();
    let stored = properties.preview().to_string();

    !stored.contains(MASK)
        && stored.matches(HEAD).count() == secrets.len()
        && secrets.iter().all(|secret| **secret == Secret::own(&secret.token))
}

/// Returns the properties with which a resource is imported that may deviate from its record. A handler only changes what differs
/// between two templates. Texts that others have set may be secrets, so they are left out, or replaced
/// in a required property.
///
/// Returns `None` if no difference can be shown, or if one could make CloudFormation ask for a new resource.
pub(crate) fn deviating_properties(
    schema: &TypeSchema,
    state: &ResourceState,
    desired: &Value,
    live: &Value,
) -> Option<Value> {
    let mut properties = state.properties().as_object()?.clone();

    for name in state.changed_by_hand() {
        // After a failed delete, all properties count as changed.
        if loosely_equal(&live[name], &desired[name])
            || !loosely_equal(&state.properties()[name], &desired[name])
        {
            continue;
        }
        if fixed_paths(schema).any(|fixed| fixed.top() == name) {
            return None;
        }
        match live.get(name).filter(|value| can_be_recorded(value)) {
            Some(value) => properties.insert(name.to_owned(), value.clone()),
            None if schema.required.iter().any(|required| required == name) => {
                if !unconfirmed_properties(schema, desired, live).contains(name) {
                    continue;
                }
                let deviating = Some(with_deviations(&desired[name], &live[name]))
                    .filter(|value| *value != desired[name])?;
                properties.insert(name.to_owned(), deviating)
            }
            None => properties.shift_remove(name),
        };
    }

    for (name, attempted) in state.attempted() {
        let is_readable = schema.write_only.iter().all(|path| path.top() != name);
        let is_confirmed = is_readable && loosely_equal(&live[name], &desired[name]);
        if is_confirmed || !loosely_equal(&state.properties()[name], &desired[name]) {
            continue;
        }
        match attempted {
            Value::Null => properties.shift_remove(name),
            value => properties.insert(name.to_owned(), value.clone()),
        };
    }
    Some(properties.into())
}

/// Returns a value that differs from the recorded one where the live one does, and has none of its texts.
fn with_deviations(recorded: &Value, live: &Value) -> Value {
    match recorded {
        _ if live.is_null() || loosely_equal(recorded, live) => recorded.clone(),
        _ if can_be_recorded(live) => live.clone(),
        Value::Object(members) => members
            .iter()
            .map(|(name, member)| (name.clone(), with_deviations(member, &live[name])))
            .collect(),
        Value::Array(items) => {
            let repeated = items.iter().cycle().zip(listed(live));
            repeated.map(|(item, live_item)| with_deviations(item, live_item)).collect()
        }
        Value::String(text) => format!("{text}0").into(),
        _ => recorded.clone(),
    }
}

/// Says that an update is slower than others, and which removed values it leaves.
pub(super) fn warnings(step: &Step) -> Vec<String> {
    if step.operation != Operation::Update || !step.provisioner.patches_live_model() {
        return Vec::new();
    }
    let Some((state, schema)) = step.before.as_ref().zip(schema::lookup(&step.type_name)) else {
        return Vec::new();
    };

    let mut warnings = Vec::new();
    if Route::choose(&schema, state.properties(), &step.desired).begins_with_stack() {
        warnings.push(format!(
            "CloudFormation updates `{}` in a temporary stack, because Cloud Control cannot make this change; that is slower",
            step.id
        ));
    }

    let kept = irremovable(&schema, state.properties(), &step.desired);
    if !kept.is_empty() {
        warnings.push(format!(
            "AWS keeps what `{}` had in {}, because no update resets it; set the value that you want",
            step.id,
            kept.join(", ")
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::secrets::placeholders::lift;

    #[test]
    fn the_route_follows_from_what_is_known_of_the_type_and_the_change() {
        for (type_name, before, desired, expected) in [
            ("AWS::Synthetics::Canary", json!({}), json!({}), Route::StackThenPatch),
            ("AWS::ApiGatewayV2::Api", json!({}), json!({ "Body": {} }), Route::StackThenPatch),
            ("AWS::ApiGatewayV2::Api", json!({}), json!({ "Name": "n" }), Route::PatchThenStack),
            ("AWS::EKS::Cluster", json!({}), json!({ "KubernetesNetworkConfig": { "A": 1 } }), Route::Stack),
            ("AWS::EKS::Cluster", json!({}), json!({ "Version": "2" }), Route::Patch),
            ("AWS::Lambda::Function", json!({}), json!({ "MemorySize": 1 }), Route::Patch),
            ("AWS::S3::Bucket", json!({ "AccessControl": "Private" }), json!({}), Route::StackThenPatch),
            ("AWS::SecretsManager::Secret", json!({ "SecretString": "s" }), json!({}), Route::Patch),
            (
                "AWS::RDS::DBInstance",
                json!({ "DBSnapshotIdentifier": "s" }),
                json!({}),
                Route::PatchThenStack,
            ),
        ] {
            let schema = schema::lookup(type_name).unwrap();
            assert_eq!(Route::choose(&schema, &before, &desired), expected, "{type_name} {desired}");
        }
    }

    #[test]
    fn only_a_refusal_gets_another_try() {
        for (code, message, expected) in [
            ("InvalidRequest", "Timeout must be less than 900", true),
            ("GeneralServiceException", "a schedule needs an expression", true),
            ("GeneralServiceException", "ECS Deployment Circuit Breaker was triggered", false),
            ("GeneralServiceException", "the role is not authorized to do that", false),
            ("NotUpdatableException", "Invalid patch update: createOnlyProperties", true),
            ("NotUpdatable", "the engine cannot be changed", false),
            ("NotStabilized", "", false),
            ("ServiceTimeout", "", false),
            ("AccessDenied", "", false),
        ] {
            assert_eq!(is_refusal_of_model(code, message), expected, "{code}: {message}");
        }
    }

    #[test]
    fn a_finding_outside_of_the_patch_is_no_typing_error() {
        let patch = [json!({ "op": "add", "path": "/Addresses", "value": 1 })];

        for (finding, expected) in [
            ("#/Description: failed validation constraint", true),
            ("#: extraneous key [Id] is not permitted", true),
            ("#/Addresses/0: expected type: String", false),
            ("the address is wrong", false),
        ] {
            assert_eq!(
                blames_model(&format!("Model validation failed ({finding})"), &patch),
                expected,
                "{finding}"
            );
        }
    }

    #[test]
    fn a_template_gets_only_secrets_that_cloudformation_reads_itself() {
        let reference = json!({ "Key": "a {{resolve:secretsmanager:key}}" });

        assert!(fits_template(&lift(&reference, None)));
        assert!(!fits_template(&Node::literal(&reference)));
        assert!(!fits_template(&lift(&json!({ "Key": MASK }), None)));
    }

    #[test]
    fn a_required_property_stays_in_the_import() {
        let schema = schema::lookup("AWS::Glue::Job").unwrap();
        let job = |script: &str| json!({ "Command": { "Name": "glueetl", "ScriptLocation": script } });
        let mut state = ResourceState::new("AWS::Glue::Job", "job");
        state.set_properties(job("ours"));
        state.add_changed_by_hand(["Command"]);

        assert_eq!(deviating_properties(&schema, &state, &job("ours"), &job("theirs")), Some(job("ours0")));
    }

    #[test]
    fn a_property_that_is_as_it_should_be_needs_no_difference() {
        let schema = schema::lookup("AWS::Logs::MetricFilter").unwrap();
        let desired = json!({ "FilterPattern": "ERROR" });
        let mut state = ResourceState::new("AWS::Logs::MetricFilter", "filter");
        state.set_properties(desired.clone());
        state.add_changed_by_hand(["FilterPattern"]);

        assert_eq!(deviating_properties(&schema, &state, &desired, &desired), Some(desired));
    }

    #[test]
    fn the_import_differs_where_the_resource_does_and_has_no_text_of_others() {
        let schema = schema::lookup("AWS::Glue::Job").unwrap();
        let desired = json!({ "Description": "ours", "Timeout": 1, "MaxRetries": 1, "GlueVersion": "4.0" });
        let live = json!({ "Description": "theirs", "Timeout": 2, "MaxRetries": 3, "GlueVersion": "4.0" });

        let mut state = ResourceState::new("AWS::Glue::Job", "job");
        let mut attempted = state.clone();
        state.set_properties(desired.clone());
        attempted.set_properties(
            json!({ "Description": "ours", "Timeout": 1, "MaxRetries": 3, "GlueVersion": "wrong" }),
        );
        state.note_failed_update(&attempted, "call");
        state.add_changed_by_hand(["Description", "Timeout"]);

        let expected = json!({ "Timeout": 2, "MaxRetries": 3, "GlueVersion": "4.0" });
        assert_eq!(deviating_properties(&schema, &state, &desired, &live), Some(expected));
    }
}
