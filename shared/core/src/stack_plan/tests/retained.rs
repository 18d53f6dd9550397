//! Which retained resources a plan reuses.

use serde_json::{Value, json};

use super::{Case, resource_state};
use crate::name::PhysicalId;
use crate::stack_plan::identity::physical_resources;
use crate::stack_plan::rollback::retained::{Retained, RetainedResources, reusable_under_names};
use crate::state::Origin;

/// Returns what a new resource with the properties `wanted` reuses of one that was retained under another logical id.
fn reused(type_name: &str, retained: &Value, wanted: &Value) -> RetainedResources {
    let resource = json!({ "Type": type_name, "Properties": wanted, "DeletionPolicy": "Retain" });
    let case = Case::new(json!({ "Resources": { "New": resource } }));
    let plan = case.plan().unwrap();

    let mut state = resource_state(type_name, "earlier", retained.clone(), &json!({}));
    state.set_origin(Some(Origin::Create { run: "first".to_owned(), mark: None }));
    reusable_under_names(
        &plan.names_possibly_retained(&case.record),
        &[Retained { id: Some(&"Old".into()), state: &state }],
    )
}

#[test]
fn a_name_counts_within_its_parent_whatever_the_identifier_is() {
    let alias = json!({ "Name": "live", "FunctionName": "api", "FunctionVersion": "1" });
    let rule = json!({ "Name": "daily", "EventBusName": "shop", "ScheduleExpression": "rate(1 day)" });
    let policy = json!({ "ManagedPolicyName": "read", "PolicyDocument": {} });

    for (type_name, properties, naming) in [
        ("AWS::SecretsManager::Secret", json!({ "Name": "token" }), "Name"),
        ("AWS::IAM::ManagedPolicy", policy, "ManagedPolicyName"),
        ("AWS::Lambda::Alias", alias, "FunctionName"),
        ("AWS::Events::Rule", rule, "EventBusName"),
    ] {
        assert!(reused(type_name, &properties, &properties).contains_key("New"), "{type_name}");

        let mut other = properties.clone();
        other[naming] = json!("other");
        assert!(reused(type_name, &properties, &other).is_empty(), "{type_name}");
    }
}

#[test]
fn a_resource_without_a_name_is_created_anew() {
    for type_name in ["AWS::SecretsManager::Secret", "AWS::SQS::Queue"] {
        assert!(reused(type_name, &json!({}), &json!({})).is_empty(), "{type_name}");
    }
}

#[test]
fn a_policy_returns_only_for_the_roles_that_it_gets_again() {
    let policy = |roles: &[&str]| json!({ "PolicyName": "grants", "PolicyDocument": {}, "Roles": roles });

    let found = reused("AWS::IAM::Policy", &policy(&["a", "b"]), &policy(&["b", "c"]));
    let parts: Vec<PhysicalId> =
        physical_resources(&"New".into(), &found["New"]).into_iter().map(|part| part.identifier).collect();
    assert_eq!(parts, ["grants|b"]);

    assert!(reused("AWS::IAM::Policy", &policy(&["a"]), &policy(&["c"])).is_empty());
}
