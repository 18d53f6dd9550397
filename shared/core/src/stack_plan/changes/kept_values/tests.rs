use super::*;
use crate::stack_plan::patch;

const DATABASE: &str = "AWS::RDS::DBInstance";
const SERVICE: &str = "AWS::ECS::Service";
const TARGETS: &str = "AWS::ElasticLoadBalancingV2::TargetGroup";

/// Returns the state of a resource that had the `live` model, and no properties, before it got the `desired` ones.
fn updated(type_name: &str, live: &Value, desired: &Value) -> ResourceState {
    let schema = schema::lookup(type_name).unwrap();
    let mut state = ResourceState::new(type_name, "id");
    let update = PropertyUpdate { schema: &schema, state: &state, desired, is_return: false, restored: None };

    let names = update.properties_to_read().into_iter();
    let found = names.filter_map(|name| Some((name.clone(), update.value_to_record(&name, live)?))).collect();
    state.set_found_values(found);
    state.set_properties(desired.clone());
    state
}

/// Returns the values that an update without properties sends, and those that may stay.
fn emptied(state: &ResourceState, is_return: bool) -> (Value, Value) {
    let schema = schema::lookup(state.type_name()).unwrap();
    let update = PropertyUpdate { schema: &schema, state, desired: &json!({}), is_return, restored: None };
    let mut operations = patch(&schema, state.properties(), update.desired);
    update.adjust(&mut operations);

    let sent = crate::direct_calls::patched(&json!({}), &operations.into());
    (sent, update.values_that_may_stay().into())
}

#[test]
fn a_rollback_sends_what_aws_had_and_a_deploy_only_what_is_safe() {
    for (type_name, property, earlier, later, is_safe) in [
        (DATABASE, "PubliclyAccessible", json!(false), json!(true), false),
        (DATABASE, "BackupRetentionPeriod", json!(1), json!(30), false),
        (SERVICE, "EnableExecuteCommand", json!(false), json!(true), true),
        (SERVICE, "DesiredCount", json!(1), json!(9), false),
        (TARGETS, "HealthCheckPath", json!("/"), json!("/wrong"), true),
        ("AWS::ApiGatewayV2::Route", "AuthorizationType", json!("AWS_IAM"), json!("JWT"), true),
    ] {
        let before = json!({ property: earlier });
        let after = json!({ property: later });
        let state = updated(type_name, &before, &after);

        assert_eq!(emptied(&state, true), (before.clone(), json!({})), "{property}");
        let expected = if is_safe { (before, json!({})) } else { (json!({}), after) };
        assert_eq!(emptied(&state, false), expected, "{property}");
    }
}

#[test]
fn a_property_that_resets_is_not_read() {
    let state = updated("AWS::SQS::Queue", &json!({ "DelaySeconds": 3 }), &json!({ "DelaySeconds": 5 }));
    assert!(state.found_values().is_empty());
    assert_eq!(emptied(&state, true), (json!({}), json!({})));
}

#[test]
fn a_text_that_may_be_a_secret_is_neither_stored_nor_called_restored() {
    for (type_name, property, earlier, later) in [
        ("AWS::IAM::Role", "Description", json!("the password is hunter2"), json!("new")),
        ("AWS::ApiGatewayV2::Stage", "StageVariables", json!({ "key": "hunter2" }), json!({ "a": "b" })),
    ] {
        let state = updated(type_name, &json!({ property: earlier }), &json!({ property: later }));
        assert_eq!(state.found_values()[property], HIDDEN);
        assert_eq!(emptied(&state, true), (json!({}), json!({ property: HIDDEN })));
    }
}

#[test]
fn only_the_default_rules_of_a_group_are_noted() {
    let everything = json!({ "IpProtocol": "-1", "CidrIp": "0.0.0.0/0", "FromPort": -1, "ToPort": -1 });
    let https = json!({ "IpProtocol": "tcp", "CidrIp": "0.0.0.0/0", "FromPort": 443, "ToPort": 443 });
    let group = |live: Value| {
        let state = updated("AWS::EC2::SecurityGroup", &json!({ EGRESS: live }), &json!({ EGRESS: [https] }));
        Value::from(state.found_values())
    };

    assert_eq!(group(json!([everything, https])), json!({ EGRESS: [everything] }));
    assert_eq!(group(json!([https])), json!({}));
}

#[test]
fn a_kept_value_lasts_while_aws_has_it_and_names_whole_ids() {
    let schema = schema::lookup(DATABASE).unwrap();
    let mut database = ResourceState::new(DATABASE, "db");
    database.set_kept_values(Map::from_iter([("DBParameterGroupName".to_owned(), json!("tuned-1"))]));

    let is_kept = |live: Value| !still_kept(&schema, &database, &live).is_empty();
    assert!(is_kept(json!({ "DBParameterGroupName": "tuned-1" })));
    assert!(!is_kept(json!({ "DBParameterGroupName": "default" })));
    assert!(!is_kept(json!({})));

    let names = |id| kept_property_naming(&database, &ResourceState::new("AWS::RDS::DBParameterGroup", id));
    assert_eq!(names("tuned-1").as_deref(), Some("DBParameterGroupName"));
    assert_eq!(names("1"), None);
}

#[test]
fn a_client_gets_the_defaults_of_its_tokens_together_with_their_units() {
    let in_minutes =
        json!({ "RefreshTokenValidity": 10080, "TokenValidityUnits": { "RefreshToken": "minutes" } });
    let state = updated("AWS::Cognito::UserPoolClient", &json!({ "RefreshTokenValidity": 30 }), &in_minutes);

    let (sent, _) = emptied(&state, false);
    assert_eq!(sent["RefreshTokenValidity"], 30);
    assert_eq!(sent["TokenValidityUnits"]["RefreshToken"], "days");
}
