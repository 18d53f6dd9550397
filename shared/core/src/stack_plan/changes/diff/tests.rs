use super::recorded::properties_with_other_secret;
use super::*;
use crate::direct_calls;
use crate::provider::ProviderKind;
use crate::schema::lookup;
use crate::stack_plan::{PropertyChange, RequiredChange, colliding_properties};
use crate::state::ResourceState;
use crate::value::Node;

fn schema(type_name: &str) -> TypeSchema {
    lookup(type_name).unwrap().into_owned()
}

fn compare_property(schema: &TypeSchema, before: &Value, desired: &Value) -> RequiredChange {
    PropertyChange { provider: ProviderKind::CloudControl, schema, before, desired }.required()
}

#[test]
fn t7_create_only_is_judged_at_the_exact_path_and_a_removed_key_is_a_change() {
    let update =
        |keys: &[&str]| RequiredChange::Update { changed: keys.iter().map(|k| (*k).to_owned()).collect() };
    let replace =
        |keys: &[&str]| RequiredChange::Replace { because: keys.iter().map(|k| (*k).to_owned()).collect() };
    let queue = "AWS::SQS::Queue";
    let table = [
        (queue, json!({"VisibilityTimeout": 30}), json!({"VisibilityTimeout": "30"}), RequiredChange::Same),
        (
            queue,
            json!({"VisibilityTimeout": 30}),
            json!({"VisibilityTimeout": 31}),
            update(&["VisibilityTimeout"]),
        ),
        (queue, json!({"VisibilityTimeout": 30}), json!({}), update(&["VisibilityTimeout"])),
        (
            queue,
            json!({"RedrivePolicy": {"a": 1, "b": 2}}),
            json!({"RedrivePolicy": {"a": 1}}),
            update(&["RedrivePolicy"]),
        ),
        (queue, json!({"FifoQueue": false}), json!({"FifoQueue": true}), replace(&["FifoQueue"])),
        ("AWS::Lambda::Permission", json!({"Action": "a"}), json!({"Action": "b"}), replace(&["Action"])),
    ];
    for (type_name, before, desired, expected) in table {
        assert_eq!(compare_property(&schema(type_name), &before, &desired), expected, "{before} {desired}");
    }
}

#[test]
fn p5_write_only_properties_are_sent_again_with_add() {
    let database = schema("AWS::RDS::DBInstance");
    let password = "{{resolve:ssm-secure:x}}";
    let before =
        json!({"MasterUserPassword": password, "DBSnapshotIdentifier": "old", "BackupRetentionPeriod": 1});
    let desired =
        json!({"MasterUserPassword": password, "DBSnapshotIdentifier": "old", "BackupRetentionPeriod": 2});
    let update = [
        json!({"op": "add", "path": "/MasterUserPassword", "value": password}),
        json!({"op": "add", "path": "/BackupRetentionPeriod", "value": 2}),
    ];
    // A snapshot that is sent again would replace the database.
    assert_eq!(patch(&database, &before, &desired), update);
    assert_eq!(completed(&database, &json!({}), &desired, update.to_vec()), update);
    assert_eq!(patch(&database, &before, &before), [] as [Value; 0]);
    let gone = json!({"DBSnapshotIdentifier": "old"});
    assert_eq!(patch(&database, &before, &gone), [json!({"op": "remove", "path": "/BackupRetentionPeriod"})]);
}

#[test]
fn an_update_of_a_role_keeps_the_policies_that_other_resources_give_it() {
    let policy = |name: &str, action: &str| json!({"PolicyName": name, "PolicyDocument": action});
    let before =
        json!({"Policies": [policy("own", "a"), policy("gone", "b")], "ManagedPolicyArns": ["arn:own"]});
    let live = json!({
        "Policies": [policy("own", "by hand"), policy("gone", "b"), policy("DefaultPolicy", "c")],
        "ManagedPolicyArns": ["arn:own", "arn:other"],
    });
    let mut patch = [
        json!({"op": "add", "path": "/Policies", "value": [policy("own", "a")]}),
        json!({"op": "remove", "path": "/ManagedPolicyArns"}),
        json!({"op": "remove", "path": "/Description"}),
    ];
    assert!(
        changes_shared_list(&"AWS::IAM::Role".into(), &patch)
            && !changes_shared_list(&"AWS::IAM::Role".into(), &patch[2..])
    );
    let mut role = ResourceState::new("AWS::IAM::Role", "r");
    role.set_properties(before);
    keep_items_of_others(&role, &live, &mut patch).unwrap();
    let kept = [
        json!({"op": "add", "path": "/Policies", "value": [policy("own", "a"), policy("DefaultPolicy", "c")]}),
        json!({"op": "add", "path": "/ManagedPolicyArns", "value": ["arn:other"]}),
        json!({"op": "remove", "path": "/Description"}),
    ];
    assert_eq!(patch, kept);
    let masked = json!({"Policies": [policy("Other", "***")]});
    assert!(keep_items_of_others(&role, &masked, &mut patch).is_err());
}

#[test]
fn an_update_leaves_the_value_of_a_secret_alone() {
    let secret = schema("AWS::SecretsManager::Secret");
    let of = |length: u32, description: &str| json!({"GenerateSecretString": {"PasswordLength": length}, "Description": description});
    let description = json!({"op": "add", "path": "/Description", "value": "b"});
    assert_eq!(patch(&secret, &of(30, "a"), &of(30, "b")), [description]);
    let length = json!({"op": "add", "path": "/GenerateSecretString", "value": {"PasswordLength": 40}});
    assert_eq!(patch(&secret, &of(30, "a"), &of(40, "a")), [length]);
}

#[test]
fn what_was_changed_by_hand_is_set_again_but_replaces_nothing() {
    for (type_name, properties, desired, changed) in [
        ("AWS::SQS::Queue", json!({"VisibilityTimeout": 30, "DelaySeconds": 1}), None, "VisibilityTimeout"),
        ("AWS::SQS::Queue", json!({"VisibilityTimeout": 30}), Some(json!({})), "VisibilityTimeout"),
        ("AWS::SQS::Queue", json!({"Tags": [{"Key": "a", "Value": "b"}]}), None, "Tags"),
        (
            "AWS::Route53::HealthCheck",
            json!({"HealthCheckConfig": {"Type": "HTTPS", "ResourcePath": "/a"}}),
            None,
            "HealthCheckConfig",
        ),
    ] {
        let mut state = ResourceState::new(type_name, "id");
        state.set_properties(properties.clone());
        state.add_changed_by_hand([changed]);
        let desired = desired.unwrap_or(properties);
        let node = Node::from_document(&desired).unwrap();
        let before = comparable(&state, &node);
        let update = RequiredChange::Update { changed: vec![changed.to_owned()] };
        assert_eq!(compare_property(&schema(type_name), &before, &desired), update, "{type_name}");
        state.clear_deviations();
        assert_eq!(*comparable(&state, &node), *state.properties());
    }
}

#[test]
fn a_fixed_default_that_was_changed_by_hand_is_sent() {
    let mut state = ResourceState::new("AWS::Lambda::EventSourceMapping", "id");
    let desired = json!({ "BatchSize": 5 });
    state.set_properties(desired.clone());
    state.add_changed_by_hand(["Enabled"]);

    let before = comparable(&state, &Node::literal(&desired));
    let enable = json!({"op": "add", "path": "/Enabled", "value": true});
    assert_eq!(patch(&schema(state.type_name()), &before, &desired), [enable]);
}

#[test]
fn what_a_failed_update_may_have_changed_is_set_again() {
    let mut state = ResourceState::new("AWS::SQS::Queue", "id");
    state.set_properties(json!({"VisibilityTimeout": 30, "DelaySeconds": 1}));
    let mut attempted = state.clone();
    attempted.set_properties(json!({"VisibilityTimeout": 60, "MaximumMessageSize": 1024}));
    state.note_failed_update(&attempted, "t");
    for (desired, changed) in [
        (state.properties().clone(), ["VisibilityTimeout", "DelaySeconds", "MaximumMessageSize"].as_slice()),
        (attempted.properties().clone(), &["VisibilityTimeout", "MaximumMessageSize", "DelaySeconds"]),
        (json!({}), &["VisibilityTimeout", "DelaySeconds", "MaximumMessageSize"]),
    ] {
        let before = comparable(&state, &Node::from_document(&desired).unwrap()).into_owned();
        let changed = changed.iter().map(|name| (*name).to_owned()).collect();
        let verdict = compare_property(&schema("AWS::SQS::Queue"), &before, &desired);
        assert_eq!(verdict, RequiredChange::Update { changed });
    }
    state.clear_deviations();
    assert!(!state.may_deviate());
}

#[test]
fn a_state_machine_gets_its_definition_in_the_form_of_the_template() {
    let machine = schema("AWS::StepFunctions::StateMachine");
    let of = |form: &str, substituted: &str, role: &str| json!({form: "{}", "DefinitionSubstitutions": {"F": substituted}, "RoleArn": role});
    let paths = |before: &Value, desired: &Value| -> Vec<String> {
        let name = |operation: &Value| {
            format!("{} {}", operation["op"].as_str().unwrap(), patched_property(operation).unwrap())
        };
        patch(&machine, before, desired).iter().map(name).collect()
    };
    let text = |substituted: &str| of("DefinitionString", substituted, "r");
    let machine = crate::schema::lookup("AWS::StepFunctions::StateMachine").unwrap();
    assert_eq!(
        kept_by_aws(&machine, &of("Definition", "a", "r"), &json!({"DefinitionString": "{}"})),
        [""; 0]
    );
    assert_eq!(paths(&text("a"), &text("b")), ["add DefinitionSubstitutions", "add DefinitionString"]);
    let whole = ["add Definition", "add DefinitionSubstitutions", "add RoleArn", "remove DefinitionString"];
    assert_eq!(paths(&of("Definition", "a", "r"), &of("Definition", "a", "s")), whole);
    let plain = |role: &str| json!({"DefinitionString": "{}", "RoleArn": role});
    assert_eq!(paths(&plain("r"), &plain("s")), ["add RoleArn"]);
}

#[test]
fn a_function_without_snap_start_turns_it_off() {
    let on = json!({"SnapStart": {"ApplyOn": "PublishedVersions"}});
    let off = json!({"op": "add", "path": "/SnapStart", "value": {"ApplyOn": "None"}});
    assert_eq!(patch(&schema("AWS::Lambda::Function"), &on, &json!({})), [off]);
}

#[test]
fn an_update_of_a_security_group_keeps_the_rules_of_other_resources() {
    use crate::stack_plan::live::{compare::Difference, owners::accept_items};

    let rule =
        |port: u16| json!({"IpProtocol": "tcp", "FromPort": port, "ToPort": port, "CidrIp": "10.0.0.0/8"});
    let ports = |before: &[u16], live: &[Value], wanted: &[u16], is_by_hand: bool| -> Vec<Value> {
        let rules = |ports: &[u16]| ports.iter().map(|port| rule(*port)).collect::<Vec<_>>();
        let mut state = ResourceState::new("AWS::EC2::SecurityGroup", "sg");
        state.set_properties(json!({"SecurityGroupEgress": rules(before)}));
        if is_by_hand {
            let added =
                Difference { property: "SecurityGroupEgress".to_owned(), before: None, now: Some(rule(25)) };
            accept_items(&mut state, &json!({"SecurityGroupEgress": rules(&[80, 25])}), &[added]);
        }
        let mut patch = [json!({"op": "add", "path": "/SecurityGroupEgress", "value": rules(wanted)})];
        let live = json!({"SecurityGroupEgress": live});
        keep_items_of_others(&state, &live, &mut patch).unwrap();
        patch[0]["value"].as_array().unwrap().iter().map(|rule| rule["FromPort"].clone()).collect()
    };
    let mut described = rule(80);
    described["Description"] = json!("of AWS");
    described["IpProtocol"] = json!("6");
    let live = [described, rule(443), rule(25)];
    assert_eq!(ports(&[80], &live, &[22], false), [22, 443, 25]);
    // Somebody has added port 25 by hand, and 443 is a resource.
    assert_eq!(ports(&[80], &live, &[22], true), [22, 443]);
    // The rule of a group without rules goes with the first one.
    assert_eq!(ports(&[], &direct_calls::default_outbound_rules()[..1], &[22], false), [22]);
}

#[test]
fn a_dns_record_with_another_name_is_another_record() {
    let record = |name: &str, ttl: &str| json!({"HostedZoneId": "Z", "Name": name, "Type": "A", "TTL": ttl});
    let verdict = |desired: &Value| {
        compare_property(&schema("AWS::Route53::RecordSet"), &record("a.org", "60"), desired)
    };
    assert_eq!(verdict(&record("b.org", "60")), RequiredChange::Replace { because: vec!["Name".into()] });
    assert_eq!(verdict(&record("a.org", "90")), RequiredChange::Update { changed: vec!["TTL".into()] });
}

#[test]
fn the_property_of_an_operation() {
    for name in ["Name", "a/b", "~", "~1/"] {
        assert_eq!(patched_property(&json!({ "path": pointer(name) })).as_deref(), Some(name));
    }
    assert_eq!(patched_property(&json!({})), None);
}

#[test]
fn p5_a_nested_write_only_path_brings_its_whole_property() {
    let schema = TypeSchema::parse_line("Own::Test::Type h=crud w=Auth/Password").unwrap_or_else(|| {
        let mut schema = schema("AWS::SQS::Queue");
        schema.write_only = vec![PropertyPath::new(["Auth", "Password"])];
        schema
    });
    let mut schema = schema;
    schema.write_only = vec![PropertyPath::new(["Auth", "Password"])];
    let before = json!({"Auth": {"User": "u", "Password": "p"}, "Size": 1});
    let desired = json!({"Auth": {"User": "u", "Password": "p"}, "Size": 2});
    assert_eq!(
        patch(&schema, &before, &desired),
        [
            json!({"op": "add", "path": "/Auth", "value": {"User": "u", "Password": "p"}}),
            json!({"op": "add", "path": "/Size", "value": 2}),
        ]
    );
}

#[test]
fn p15_code_is_not_sent_again() {
    let function = schema("AWS::Lambda::Function");
    let before = json!({"Code": {"S3Bucket": "b", "S3Key": "k"}, "MemorySize": 128});
    let desired = json!({"Code": {"S3Bucket": "b", "S3Key": "k"}, "MemorySize": 256});
    assert_eq!(
        patch(&function, &before, &desired),
        [json!({"op": "add", "path": "/MemorySize", "value": 256})]
    );
}

fn completed(schema: &TypeSchema, live: &Value, desired: &Value, mut patch: Vec<Value>) -> Vec<Value> {
    complete_patch(schema, live, desired, &mut patch);
    patch
}

#[test]
fn p21_a_patch_keeps_fixed_values_and_removes_only_what_is_there() {
    let check = lookup("AWS::Route53::HealthCheck").unwrap();
    let before = json!({"HealthCheckConfig": {"ResourcePath": "/a"}, "HealthCheckTags": [1]});
    let desired = json!({"HealthCheckConfig": {"ResourcePath": "/b"}});
    let live = json!({"HealthCheckConfig": {"ResourcePath": "/a", "MeasureLatency": false}});
    let update = patch(&check, &before, &desired);
    assert!(depends_on_model(&check, &update));

    let value = json!({"ResourcePath": "/b", "MeasureLatency": false});
    assert_eq!(
        completed(&check, &live, &desired, update),
        [json!({"op": "add", "path": "/HealthCheckConfig", "value": value})]
    );
}

#[test]
fn p24_code_is_sent_again_only_if_the_model_lacks_it() {
    let function = lookup("AWS::Lambda::Function").unwrap();
    let desired = json!({"Code": {"S3Bucket": "b", "S3Key": "k"}, "MemorySize": 256});
    let update = vec![json!({"op": "add", "path": "/MemorySize", "value": 256})];
    assert!(depends_on_model(&function, &update));

    assert_eq!(completed(&function, &json!({"Code": {}}), &desired, update.clone()), update);
    assert_eq!(completed(&function, &json!({}), &desired, update).len(), 2);
}

#[test]
fn s15_a_secret_in_the_place_of_a_text_that_looks_like_it_is_a_change() {
    let stored = json!({"Key": "{{resolve:secretsmanager:password}}"});
    let text = Node::literal(&stored);
    let secret = crate::secrets::placeholders::lift(&stored, None);
    assert_eq!(properties_with_other_secret(&text, &secret), ["Key"]);
    assert!(
        properties_with_other_secret(&text, &text).is_empty()
            && properties_with_other_secret(&secret, &secret).is_empty()
    );
}

#[test]
fn s18_a_secret_of_another_resource_is_a_change_though_both_are_masked() {
    let minted = |identifier: &str| {
        let note = json!({"$text": [{"secret": "***", "minted": {"type": "T", "identifier": identifier, "attribute": "A"}}]});
        Node::from_document(&json!({"Env": {"Variables": {"KEY": note}}, "Other": "x"})).unwrap()
    };
    let masked = Node::literal(&json!({"Env": {"Variables": {"KEY": "***"}}, "Other": "y"}));
    assert_eq!(properties_with_other_secret(&minted("a"), &minted("b")), ["Env"]);
    assert_eq!(properties_with_other_secret(&minted("a"), &minted("a")), [""; 0]);
    assert_eq!(properties_with_other_secret(&masked, &minted("b")), [""; 0]);
    let both = |identifiers: [&str; 2]| {
        let secrets = identifiers.map(
            |identifier| json!({"secret": "***", "minted": {"type": "T", "identifier": identifier, "attribute": "A"}}),
        );
        Node::from_document(&json!({"Env": {"$text": secrets}})).unwrap()
    };
    assert_eq!(properties_with_other_secret(&both(["a", "b"]), &both(["a", "b"])), [""; 0]);
    assert_eq!(properties_with_other_secret(&both(["a", "b"]), &both(["b", "a"])), ["Env"]);
}

#[test]
fn p11_a_fixed_identity_is_seen() {
    let rule = |bus: &str| json!({"Name": "nightly", "EventBusName": bus});
    assert_eq!(colliding_properties(&schema("AWS::Events::Rule"), &rule("a"), &rule("b")), [""; 0]);
    assert_eq!(colliding_properties(&schema("AWS::Events::Rule"), &rule("a"), &rule("a")), ["Name"]);
    let table = [
        (
            "AWS::SQS::Queue",
            json!({"QueueName": "q"}),
            json!({"QueueName": "q", "FifoQueue": true}),
            vec!["QueueName"],
        ),
        ("AWS::SQS::Queue", json!({"QueueName": "q"}), json!({"QueueName": "r"}), vec![]),
        ("AWS::SQS::Queue", json!({}), json!({"FifoQueue": true}), vec![]),
        ("AWS::DynamoDB::Table", json!({"TableName": "t"}), json!({"TableName": "t"}), vec!["TableName"]),
    ];
    for (type_name, before, desired, expected) in table {
        assert_eq!(colliding_properties(&schema(type_name), &before, &desired), expected, "{type_name}");
    }
}

#[test]
fn another_spelling_of_an_identity_is_no_change() {
    for (type_name, before, desired, is_same) in [
        (
            "AWS::Route53::RecordSet",
            json!({"Name": "a.example.com"}),
            json!({"Name": "A.example.com."}),
            true,
        ),
        (
            "AWS::Route53::RecordSet",
            json!({"Name": "a.example.com"}),
            json!({"Name": "b.example.com."}),
            false,
        ),
        ("AWS::Events::Rule", json!({"EventBusName": "default"}), json!({}), true),
        ("AWS::Events::Rule", json!({}), json!({"EventBusName": "default"}), true),
        ("AWS::Events::Rule", json!({}), json!({"EventBusName": "orders"}), false),
    ] {
        let mut state = ResourceState::new(type_name, "it");
        state.set_properties(before);
        let node = crate::secrets::placeholders::lift(&desired, None);
        assert_eq!(
            changed(state.type_name(), &comparable(&state, &node), &desired).is_empty(),
            is_same,
            "{desired}"
        );
    }
}
