use super::*;
use crate::schema::lookup;
use crate::state::ResourceState;
use serde_json::json;

fn told(differences: &[Difference]) -> Vec<String> {
    let text = |value: &Option<Value>| value.as_ref().map_or("-".to_owned(), Value::to_string);
    differences
        .iter()
        .map(|difference| {
            format!("{}: {} → {}", difference.property, text(&difference.before), text(&difference.now))
        })
        .collect()
}

fn first_check(type_name: &str, deployed: &Value, found: &Value) -> [Vec<String>; 2] {
    let schema = lookup(type_name).unwrap();
    let Differences { deployed, others } = compare(&schema, deployed, None, found);
    [told(&deployed), told(&others)]
}

#[test]
fn the_mark_of_a_create_in_a_description_is_no_change() {
    let described = |text: &str| json!({ "Description": text });
    for (type_name, deployed, found, is_same) in [
        ("AWS::ApiGateway::Deployment", "the first", "the first cdkd:token=m", true),
        ("AWS::ApiGatewayV2::Integration", "", "cdkd:token=m", true),
        ("AWS::ApiGateway::Deployment", "the first", "by hand cdkd:token=m", false),
        ("AWS::ApiGateway::Deployment", "the first", "the first cdkd:token=m by hand", false),
        ("AWS::Lambda::Function", "the first", "the first cdkd:token=m", false),
    ] {
        let schema = lookup(type_name).unwrap();
        let deployed = described(deployed);
        for earlier in [None, Some(&deployed)] {
            let differences = compare(&schema, &deployed, earlier, &described(found));
            assert_eq!(differences == Differences::default(), is_same, "{type_name}: {found}");
        }
    }
}

#[test]
fn what_aws_respells_is_no_drift_and_another_value_is() {
    let switch = |value: &str| json!({ "Parameters": { "slow_query_log": value } });
    let record = |name: &str| json!({ "AliasTarget": { "DNSName": name } });
    let statement = |more: Value| {
        let mut statement = json!({ "Effect": "Allow", "Action": "events:PutEvents" });
        statement.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({ "StatementId": "Shop", "Statement": statement })
    };

    for (type_name, deployed, same, other) in [
        ("AWS::RDS::DBParameterGroup", switch("ON"), switch("1"), switch("0")),
        ("AWS::Route53::RecordSet", record("*.shop.com"), record(r"\052.shop.com."), record("a.shop.com.")),
        (
            "AWS::Events::EventBusPolicy",
            statement(json!({})),
            statement(json!({ "Sid": "Shop" })),
            statement(json!({ "Action": "events:*" })),
        ),
    ] {
        assert_eq!(first_check(type_name, &deployed, &same)[0], [""; 0]);
        assert_eq!(first_check(type_name, &deployed, &other)[0].len(), 1, "{type_name}");
    }
}

#[test]
fn drift_hides_no_change_of_a_property_with_a_longer_name() {
    let schema = lookup("AWS::SQS::Queue").unwrap();
    let deployed = json!({"RedrivePolicy": {"max": 1}});
    let earlier = json!({"RedrivePolicy": {"max": 1, "maxReceiveCount": 3}});
    let live = json!({"RedrivePolicy": {"max": 2, "maxReceiveCount": 4}});

    let differences = compare(&schema, &deployed, Some(&earlier), &live);

    let all = differences.deployed.iter().chain(&differences.others);
    let names: Vec<&str> = all.map(|difference| difference.property.as_str()).collect();
    assert_eq!(names, ["RedrivePolicy.max", "RedrivePolicy.maxReceiveCount"]);
}

#[test]
fn the_type_of_a_value_in_a_pattern_counts() {
    let rule = |pattern: Value| json!({ "EventPattern": pattern });
    let deployed = rule(json!({"detail": {"size": [7]}}));
    let drift = |found: Value| first_check("AWS::Events::Rule", &deployed, &rule(found))[0].len();

    assert_eq!(drift(json!({"detail": {"size": ["7"]}})), 1);
    assert_eq!(drift(json!(r#"{"detail": {"size": [7]}}"#)), 0);
}

#[test]
fn what_aws_fills_in_or_returns_otherwise_is_no_change() {
    let policy = |principal: Value, action: Value| json!({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": principal, "Action": action, "Resource": "*"}]});
    for (type_name, deployed, found) in [
        (
            "AWS::StepFunctions::StateMachine",
            json!({"DefinitionString": r#"{"Comment": "${A}", "TimeoutSeconds": ${B}}"#, "DefinitionSubstitutions": {"A": "a", "B": 5}}),
            json!({"DefinitionString": r#"{"Comment": "a", "TimeoutSeconds": 5}"#}),
        ),
        (
            "AWS::SQS::Queue",
            json!({"VisibilityTimeout": 30}),
            json!({"VisibilityTimeout": "30", "DelaySeconds": 0, "QueueUrl": "u"}),
        ),
        // Other lists of tags are in another order, and have those of AWS and of cdkd.
        (
            "AWS::SQS::Queue",
            json!({"Tags": [{"Key": "b", "Value": "2"}, {"Key": "a", "Value": "1"}]}),
            json!({"Tags": [{"Key": "a", "Value": "1"}, {"Key": "aws:x", "Value": "y"}, {"Key": "cdkd:token", "Value": "t"}, {"Key": "b", "Value": "2"}]}),
        ),
        (
            "AWS::S3::Bucket",
            json!({"LifecycleConfiguration": {"Rules": [{"Id": "r", "Status": "Enabled", "ExpirationInDays": 3}]}}),
            json!({"LifecycleConfiguration": {"Rules": [{"Id": "r", "Status": "Enabled", "ExpirationInDays": 3, "Prefix": "", "TagFilters": []}], "TransitionDefaultMinimumObjectSize": "all_storage_classes_128K"}}),
        ),
        (
            "AWS::KMS::Key",
            json!({"KeyPolicy": policy(json!({"AWS": "123456789012"}), json!(["kms:*"]))}),
            json!({"KeyPolicy": policy(json!({"AWS": "arn:aws:iam::123456789012:root"}), json!("kms:*"))}),
        ),
        (
            "AWS::StepFunctions::StateMachine",
            json!({"DefinitionString": "{\"StartAt\": \"A\", \"States\": {}}"}),
            json!({"DefinitionString": "{\"States\":{},\"StartAt\":\"A\"}"}),
        ),
        // The read handler does not return every property, and some only if they are on.
        ("AWS::Lambda::Function", json!({"SnapStart": {"ApplyOn": "None"}}), json!({})),
        ("AWS::SNS::Topic", json!({"FifoTopic": false}), json!({})),
        // AWS has more attributes than the template, and rules of a web ACL have statements that are no policies.
        (
            "AWS::ElasticLoadBalancingV2::LoadBalancer",
            json!({"LoadBalancerAttributes": [{"Key": "deletion_protection.enabled", "Value": "false"}]}),
            json!({"LoadBalancerAttributes": [{"Key": "idle_timeout.timeout_seconds", "Value": "60"}, {"Key": "deletion_protection.enabled", "Value": "false"}]}),
        ),
        (
            "AWS::Cognito::UserPool",
            json!({"Schema": [{"Name": "tenant", "AttributeDataType": "String"}]}),
            json!({"Schema": [{"Name": "email", "AttributeDataType": "String"}, {"Name": "custom:tenant", "AttributeDataType": "String", "Mutable": true}]}),
        ),
        (
            "AWS::WAFv2::WebACL",
            json!({"Rules": [{"Name": "r", "Statement": {"RateBasedStatement": {"Limit": 100}}}]}),
            json!({"Rules": [{"Name": "r", "Statement": {"RateBasedStatement": {"Limit": 100, "EvaluationWindowSec": 300}}}]}),
        ),
        // Code is write-only, and a name cannot change.
        (
            "AWS::Lambda::Function",
            json!({"Code": {"S3Bucket": "b"}, "FunctionName": "F", "Environment": {"Variables": {"PW": "***"}}}),
            json!({"Code": {}, "FunctionName": "f", "Environment": {"Variables": {"PW": "hunter2"}}}),
        ),
    ] {
        assert_eq!(first_check(type_name, &deployed, &found), [vec![""; 0], vec![]], "{type_name}");
    }
}

#[test]
fn what_people_change_is_found() {
    let statement = |more: Value| json!({"PolicyDocument": {"Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": more}]}});
    for (type_name, deployed, found, expected) in [
        (
            "AWS::SQS::Queue",
            json!({"VisibilityTimeout": 30}),
            json!({"VisibilityTimeout": 60}),
            "VisibilityTimeout: 30 → 60",
        ),
        (
            "AWS::SQS::Queue",
            json!({"Tags": [{"Key": "team", "Value": "a"}]}),
            json!({"Tags": [{"Key": "team", "Value": "b"}]}),
            "Tags[team].Value: \"a\" → \"b\"",
        ),
        (
            "AWS::Lambda::Function",
            json!({"Environment": {"Variables": {"A": "1"}}}),
            json!({"Environment": {"Variables": {"A": "1", "PW": "hunter2"}}}),
            "Environment.Variables.PW: - → \"(not shown)\"",
        ),
        (
            "AWS::Lambda::Function",
            json!({"Environment": {"Variables": {"A": "1", "B": "2"}}}),
            json!({"Environment": {"Variables": {"A": "1"}}}),
            "Environment.Variables.B: \"2\" → -",
        ),
        (
            "AWS::IAM::RolePolicy",
            statement(json!("arn:aws:s3:::a/*")),
            statement(json!("*")),
            "PolicyDocument.Statement.Resource: \"arn:aws:s3:::a/*\" → \"*\"",
        ),
        (
            "AWS::S3::Bucket",
            json!({"VersioningConfiguration": {"Status": "Enabled"}}),
            json!({"VersioningConfiguration": {"Status": "Suspended"}}),
            "VersioningConfiguration.Status: \"Enabled\" → \"Suspended\"",
        ),
        // Somebody has given a role more permissions, and removed a retry from a state machine.
        (
            "AWS::IAM::Role",
            json!({"Policies": [{"PolicyName": "p", "PolicyDocument": {"Statement": [{"Effect": "Allow", "Action": "a:B", "Resource": "*"}]}}]}),
            json!({"Policies": [{"PolicyName": "p", "PolicyDocument": {"Statement": [{"Effect": "Allow", "Action": ["a:B", "a:C"], "Resource": "*"}]}}]}),
            "Policies[p].PolicyDocument.Statement.Action: \"a:B\" → [\"a:B\",\"a:C\"]",
        ),
        (
            "AWS::StepFunctions::StateMachine",
            json!({"DefinitionString": "{\"States\": {\"A\": {\"Type\": \"Task\", \"TimeoutSeconds\": 5}}}"}),
            json!({"DefinitionString": "{\"States\": {\"A\": {\"Type\": \"Task\"}}}"}),
            "DefinitionString.States.A.TimeoutSeconds: 5 → -",
        ),
        (
            "AWS::WAFv2::WebACL",
            json!({"DefaultAction": {"Block": {}}}),
            json!({"DefaultAction": {"Allow": {}}}),
            r#"DefaultAction: {"Block":{}} → {"Allow":{}}"#,
        ),
        (
            "AWS::EC2::SecurityGroup",
            json!({"SecurityGroupIngress": [{"FromPort": 22}]}),
            json!({}),
            r#"SecurityGroupIngress: [{"FromPort":22}] → -"#,
        ),
        (
            "AWS::Logs::LogGroup",
            json!({"RetentionInDays": 30}),
            json!({"LogGroupName": "l"}),
            "RetentionInDays: 30 → -",
        ),
        (
            "AWS::ElasticLoadBalancingV2::LoadBalancer",
            json!({"LoadBalancerAttributes": [{"Key": "idle_timeout.timeout_seconds", "Value": "60"}]}),
            json!({"LoadBalancerAttributes": [{"Key": "idle_timeout.timeout_seconds", "Value": "300"}]}),
            "LoadBalancerAttributes[idle_timeout.timeout_seconds].Value: \"60\" → \"300\"",
        ),
    ] {
        assert_eq!(
            first_check(type_name, &deployed, &found),
            [vec![expected.to_owned()], vec![]],
            "{type_name}"
        );
    }
}

#[test]
fn other_resources_and_services_may_change_some_properties() {
    for (type_name, deployed, found, expected) in [
        ("AWS::ECS::Service", json!({"DesiredCount": 2}), json!({"DesiredCount": 5}), "DesiredCount: 2 → 5"),
        (
            "AWS::RDS::DBInstance",
            json!({"EngineVersion": "16.6"}),
            json!({"EngineVersion": "16.13"}),
            "EngineVersion: \"16.6\" → \"16.13\"",
        ),
        (
            "AWS::SNS::Topic",
            json!({"Subscription": [{"Protocol": "sqs"}]}),
            json!({"Subscription": [{"Protocol": "lambda"}, {"Protocol": "sqs"}]}),
            r#"Subscription: - → {"Protocol":"lambda"}"#,
        ),
    ] {
        assert_eq!(
            first_check(type_name, &deployed, &found),
            [vec![], vec![expected.to_owned()]],
            "{type_name}"
        );
    }
}

#[test]
fn later_checks_also_see_what_no_template_sets() {
    let schema = lookup("AWS::SQS::Queue").unwrap();
    let deployed = json!({"DelaySeconds": 3});
    let earlier = observed(
        &schema,
        &deployed,
        &json!({"DelaySeconds": 3, "VisibilityTimeout": 30, "KmsMasterKeyId": "alias/k"}),
    );
    let after = |found: Value| {
        let Differences { deployed, others } = compare(&schema, &deployed, Some(&earlier), &found);
        [told(&deployed), told(&others)]
    };
    let same = json!({"DelaySeconds": 3, "VisibilityTimeout": 30, "KmsMasterKeyId": "alias/k"});
    assert_eq!(after(same), [vec![""; 0], vec![]]);
    let others = json!({"DelaySeconds": 3, "VisibilityTimeout": 60, "KmsMasterKeyId": "alias/k"});
    assert_eq!(after(others), [vec![], vec!["VisibilityTimeout: 30 → 60".to_owned()]]);
    let gone = json!({"VisibilityTimeout": 30, "KmsMasterKeyId": "alias/k"});
    assert_eq!(after(gone), [vec!["DelaySeconds: 3 → -".to_owned()], vec![]]);
    let both = json!({"DelaySeconds": 4, "VisibilityTimeout": 30, "KmsMasterKeyId": "alias/k"});
    assert_eq!(after(both), [vec!["DelaySeconds: 3 → 4".to_owned()], vec![]]);
}

#[test]
fn a_change_that_was_reverted_by_hand_is_no_drift() {
    for (type_name, deployed, changed, rolled_back) in [
        (
            "AWS::SQS::Queue",
            json!({"VisibilityTimeout": 30}),
            json!({"VisibilityTimeout": 60}),
            json!({"VisibilityTimeout": 30}),
        ),
        // Another resource has attached a policy, and detached it again.
        (
            "AWS::IAM::Role",
            json!({"ManagedPolicyArns": ["arn:a"]}),
            json!({"ManagedPolicyArns": ["arn:a", "arn:b"]}),
            json!({"ManagedPolicyArns": ["arn:a"]}),
        ),
    ] {
        let schema = lookup(type_name).unwrap();
        let earlier = observed(&schema, &deployed, &changed);
        assert_eq!(compare(&schema, &deployed, Some(&earlier), &rolled_back), Differences::default());
    }
}

#[test]
fn no_text_that_may_be_a_secret_is_told() {
    let parameter = lookup("AWS::SSM::Parameter").unwrap();
    let value = |pin: &str| json!({"Value": format!("{{\"host\": \"a\", \"pin\": \"{pin}\"}}")});
    let found = compare(&parameter, &value("1"), None, &value("hunter2")).deployed;
    assert_eq!(told(&found), ["Value.pin: \"1\" → \"(not shown)\""]);
    // The template has a secret in the rule, and somebody has given the rule another name.
    let acl = lookup("AWS::WAFv2::WebACL").unwrap();
    let rule = |name: &str, text: &str| json!({"Rules": [{"Name": name, "Statement": {"ByteMatchStatement": {"SearchString": text}}}]});
    let found = compare(&acl, &rule("a", "***"), None, &rule("b", "hunter2")).deployed;
    assert!(!found.is_empty() && !told(&found).concat().contains("hunter2"), "{found:?}");
}

#[test]
fn secrets_of_the_template_are_not_compared() {
    let mut state = ResourceState::new("AWS::SQS::Queue", "q");
    state.set_properties(json!({"A": "x {{resolve:secretsmanager:s}}", "B": ["plain"]}));
    assert_eq!(deployed(&state), json!({"A": "***", "B": ["plain"]}));
}
