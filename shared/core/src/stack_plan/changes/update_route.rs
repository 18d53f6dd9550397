//! Decides whether Cloud Control or CloudFormation updates a resource.
//!
//! Cloud Control reads the live properties of a resource (its model), applies a JSON patch to them, and sends the result to the
//! service. That is fast, but it fails if the service refuses values that it has returned itself, and it cannot remove a
//! write-only property. cdkd then imports the resource into a [temporary stack](crate::provider::temporary_stack), and updates
//! that stack.
//!
//! `lifecycle/temporary_stack.rs` makes the update. It asks [`Route::choose`] first. If Cloud Control then refuses a
//! patch, `falls_back` decides on a second try. The planner uses the same choice in `warnings`.

use serde_json::Value;

use super::diff::{kept_by_aws, removed_write_only};
use super::kept_values::warning_of_kept;
use crate::direct_calls;
use crate::json::items_or_single;
use crate::name::ResourceType;
use crate::provider::{Fault, Intent};
use crate::resource_types::{PatchFailure, facts, has_working_updates, known_failure};
use crate::schema::{self, PropertyPath, TypeSchema};
use crate::secrets::dynamic_reference::HEAD;
use crate::stack_plan::{Operation, Step};
use crate::value::{MASK, Node, Secret};

/// Whether an update uses a patch, a temporary stack, or one after the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Patches of the type are known to work, so a refusal is final, unless it [blames the model](blames_model).
    Patch,
    /// CloudFormation gets one try if Cloud Control refuses the patch.
    PatchThenStack,
    /// Cloud Control would probably refuse the patch, or keep a removed write-only property. The patch is tried only if
    /// CloudFormation cannot import the resource.
    StackThenPatch,
    /// The patch would succeed with a wrong result.
    Stack,
}

impl Route {
    /// Chooses the route for an update from the properties `before` to the `desired` ones.
    pub fn choose(schema: &TypeSchema, before: &Value, desired: &Value) -> Self {
        let type_name = &schema.type_name;
        if !may_be_imported(type_name) {
            return Self::Patch;
        }

        if let Some(failure) = known_failure(type_name, before, desired) {
            return if failure == PatchFailure::WrongResult { Self::Stack } else { Self::StackThenPatch };
        }
        if !removed_by_stack(schema, before, desired).is_empty() {
            return Self::StackThenPatch;
        }

        if has_reliable_patches(type_name) { Self::Patch } else { Self::PatchThenStack }
    }

    pub const fn begins_with_stack(self) -> bool {
        matches!(self, Self::Stack | Self::StackThenPatch)
    }
}

/// Whether resources of a type may be imported into a temporary stack. A secret, which is a type with a `generator`
/// property, may not, because CloudFormation would store its value with the template.
pub(crate) fn may_be_imported(type_name: &ResourceType) -> bool {
    facts(type_name).update.generator.is_none()
}

fn has_reliable_patches(type_name: &ResourceType) -> bool {
    // cdkd calls the service APIs of common types directly, and has tested their patches along with that. The child resources of
    // APIs are an exception, because their direct calls make hardly any updates.
    let has_direct_calls =
        direct_calls::supports_type(type_name) || direct_calls::has_everyday_updates(type_name);
    let has_tested_patches = has_direct_calls && !direct_calls::children::is_child(type_name);
    has_tested_patches || has_working_updates(type_name)
}

/// Returns the paths at which a change may need a new resource.
pub(crate) fn replacing_paths(schema: &TypeSchema) -> impl Iterator<Item = &PropertyPath> {
    schema.create_only.iter().chain(&schema.conditional_create_only)
}

/// Returns the write-only properties that the template no longer sets, and that only a temporary stack can remove.
pub(crate) fn removed_by_stack(schema: &TypeSchema, before: &Value, desired: &Value) -> Vec<String> {
    if !may_be_imported(&schema.type_name) {
        return Vec::new();
    }

    let mut removable = Vec::new();
    for removed in removed_write_only(schema, before, desired) {
        // CloudFormation would replace a database that loses its `DBSnapshotIdentifier`, for example.
        let may_replace =
            replacing_paths(schema).any(|path| path.touches(removed) && path.first(before).is_some());
        if !may_replace {
            removable.push(removed.to_string());
        }
    }
    removable
}

/// Returns the write-only properties that the template no longer sets, but that keep their values in AWS on every route.
pub(crate) fn irremovable(schema: &TypeSchema, before: &Value, desired: &Value) -> Vec<String> {
    let removable_by_stack = removed_by_stack(schema, before, desired);
    let mut kept = kept_by_aws(schema, before, desired);
    kept.retain(|name| !removable_by_stack.contains(name));
    kept
}

/// These words in an error mean a timeout, a failed stabilization or a missing permission.
/// CloudFormation would fail in the same way.
const CAUSES_OUTSIDE_OF_MODEL: &[&str] = &[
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

/// Whether an update is tried again in a temporary stack after Cloud Control has returned this error. `intent`
/// describes the refused call, and its body is the patch. Its `has_fallback` is set only if the route began with the
/// patch, and the type may be imported.
pub(crate) fn falls_back(intent: &Intent, code: &str, message: &str) -> bool {
    if !intent.has_fallback || !may_be_caused_by_model(code, message) {
        return false;
    }

    // Where patches are known to work, a refusal usually means a mistake in the template.
    if has_reliable_patches(&intent.type_name) {
        return blames_model(message, items_or_single(&intent.body));
    }
    true
}

/// Whether Cloud Control has refused a property that the patch does not touch. The value then comes from the live model, and is
/// no mistake in the template.
pub fn blames_model(message: &str, patch: &[Value]) -> bool {
    let patched_properties: Vec<String> = patch.iter().filter_map(schema::patched_property).collect();
    refused_properties(message).iter().any(|name| !patched_properties.contains(name))
}

/// Returns the top-level properties that a validation error of Cloud Control names. For example, both `#/Name/0: …` and
/// `#: extraneous key [Name]` give `Name`.
fn refused_properties(message: &str) -> Vec<String> {
    let mut names = Vec::new();
    for prefix in ["#/", "#: extraneous key ["] {
        for finding in message.split(prefix).skip(1) {
            let name = finding.split(['/', ':', ']']).next().unwrap_or_default();
            names.push(name.to_owned());
        }
    }
    names
}

/// Whether the reason for a failed patch may be the model to which Cloud Control has applied it. This only rules out
/// other kinds of errors. `blames_model` is stricter, and asks for a refused property that the patch does not touch.
fn may_be_caused_by_model(code: &str, message: &str) -> bool {
    let message = message.to_lowercase();
    let is_refusal = match Fault::from_code(code) {
        Fault::Invalid => true,
        // Without these words the error comes from the resource handler, and CloudFormation would need a replacement too.
        Fault::NotUpdatable => message.contains("invalid patch"),
        _ => ["GeneralServiceException", "InvalidRequestException"].contains(&code),
    };

    is_refusal && !CAUSES_OUTSIDE_OF_MODEL.iter().any(|words| message.contains(words))
}

/// Whether these properties can be written into the template of a temporary stack. Their secrets would be dynamic references
/// there, and CloudFormation has to resolve them to the right values.
pub(crate) fn fits_template(properties: &Node) -> bool {
    let secrets = properties.secrets();
    let stored = properties.preview().to_string();

    // CloudFormation would send the asterisks of a masked value to the service.
    if stored.contains(MASK) {
        return false;
    }

    // It would also resolve a literal text that only looks like a dynamic reference.
    if stored.matches(HEAD).count() != secrets.len() {
        return false;
    }

    // It resolves a dynamic reference only in its own account and region. `Secret::own` is such a reference.
    secrets.iter().all(|secret| **secret == Secret::own(&secret.token))
}

/// Warns if an update needs a temporary stack, and if removed write-only properties will keep their values in AWS.
pub(crate) fn warnings(step: &Step) -> Vec<String> {
    if step.operation != Operation::Update || !step.provisioner.patches_live_model() {
        return Vec::new();
    }
    let Some(state) = &step.before else { return Vec::new() };
    let Some(schema) = schema::lookup(&step.type_name) else { return Vec::new() };

    let mut warnings = Vec::new();
    if Route::choose(&schema, state.properties(), &step.desired).begins_with_stack() {
        warnings.push(format!(
            "CloudFormation updates `{}` in a temporary stack, because the Cloud Control API cannot make \
             this change; that is slower, but needs no action",
            step.id
        ));
    }

    let kept = irremovable(&schema, state.properties(), &step.desired);
    if !kept.is_empty() {
        warnings.push(warning_of_kept(step.id.as_str(), &kept.join(", "), true));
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
            ("AWS::ApiGatewayV2::Api", json!({}), json!({ "Name": "n" }), Route::Patch),
            ("AWS::WAFv2::IPSet", json!({}), json!({ "Addresses": [] }), Route::PatchThenStack),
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
            assert_eq!(may_be_caused_by_model(code, message), expected, "{code}: {message}");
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
}
