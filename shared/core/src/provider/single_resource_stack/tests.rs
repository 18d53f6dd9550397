use super::outputs::has_get_att_attribute;
use super::*;
use crate::schema::lookup;
use crate::template::cloudformation_only::WAIT_CONDITION;
use crate::template::{DeletionPolicy, Template};
use crate::value::Secret;

#[test]
fn which_types_have_a_stack_of_their_own() {
    for (type_name, has) in [
        ("AWS::DocDB::DBCluster", true),
        ("AWS::Elasticsearch::Domain", true),
        ("AWS::CloudFormation::WaitConditionHandle", true),
        (WAIT_CONDITION, true),
        ("AWS::IAM::AccessKey", true),
        ("AWS::CloudFormation::Macro", true),
        ("AWS::IAM::Policy", false),
        ("AWS::SQS::Queue", false),
        ("AWS::CodeBuild::Project", false),
        (NESTED, false),
        ("Custom::Thing", false),
        ("Acme::Monitoring::Check", true),
        ("AWS::Serverless::Function", false),
        ("AWS::SQS", false),
    ] {
        assert_eq!(is_made_by_cloudformation(&type_name.into()), has, "{type_name}");
    }
}

#[test]
fn the_stack_tells_what_the_resource_is_called_and_has() {
    let schema = lookup("AWS::DocDB::DBCluster").unwrap();
    let stack: StackName = "Shop".parse().unwrap();
    assert_eq!(name(&stack, &"Nested~Db".into(), "0a1b"), "cdkd-resource-Shop-Db-0a1b");
    let mut state = ResourceState::new("AWS::DocDB::DBCluster", "");
    state.set_token("0a1b");
    state.set_update_replace_policy(Some(DeletionPolicy::Snapshot));
    let properties = json!({"MasterUsername": "{{resolve:secretsmanager:s}}"});
    let template = template(&schema, &stack, &"Nested~Db".into(), &state, &properties);
    assert_eq!(
        template["Resources"]["Db"],
        json!({"Type": "AWS::DocDB::DBCluster", "Properties": properties, "UpdateReplacePolicy": "Snapshot"})
    );
    assert_eq!(template["Outputs"]["Reference"], json!({"Value": {"Ref": "Db"}}));
    assert!(template["Description"].as_str().unwrap().ends_with(&made_by_sentence("0a1b")));
    let named: Vec<&Value> = template["Outputs"]
        .as_object()
        .unwrap()
        .values()
        .map(|output| &output["Value"]["Fn::GetAtt"][1])
        .collect();
    assert_eq!(json!(named), json!([null, "ClusterResourceId", "Endpoint", "ReadEndpoint", "Port"]));
    let outputs = json!({"Reference": "db-1", "Endpoint": "db-1.example.com"});
    let read = read_outputs(&schema, outputs.as_object().unwrap());
    assert_eq!(Value::Object(read), json!({"Endpoint": "db-1.example.com", "Reference": "db-1"}));

    let refused = "Template error: resource Db does not support attribute type Port in Fn::GetAtt";
    let smaller = without_refused_output(template.clone(), refused).unwrap();
    assert_eq!((smaller["Outputs"].get("Port"), &smaller["Resources"]), (None, &template["Resources"]));
    assert_eq!(without_refused_output(smaller, refused), None);

    let file_system = lookup("AWS::FSx::FileSystem").unwrap();
    let has_mount = |kind: &str| {
        has_get_att_attribute(&file_system, &json!({ "FileSystemType": kind }), "LustreMountName")
    };
    assert_eq!((has_mount("LUSTRE"), has_mount("WINDOWS")), (true, false));
}

#[test]
fn a_resource_has_its_macro_in_its_stack() {
    let transform = "AWS::Serverless-2016-10-31";
    let location = json!({ "ApplicationId": "a", "SemanticVersion": "1.0.0" });
    let whole = json!({ "Transform": transform, "Resources": {
        "App": { "Type": APPLICATION, "Properties": { "Location": location } },
    } });
    let app = Template::parse(whole.to_string().as_bytes(), "Shop").unwrap().resources["App"].clone();
    assert!(is_needed(&APPLICATION.into(), &app.properties));
    let schema = lookup(APPLICATION).unwrap();
    let state = ResourceState::new(APPLICATION, "");
    let template = template(&schema, &"Shop".parse().unwrap(), &"App".into(), &state, &app.properties);
    assert_eq!((&template["Transform"], &template["Resources"]), (&whole["Transform"], &whole["Resources"]));
    assert_eq!(template["Outputs"], json!({ "Reference": { "Value": { "Ref": "App" } } }));

    let told = json!({ "Reference": "arn:nested" });
    assert_eq!(nested_stack(&APPLICATION.into(), &told), Some("arn:nested"));
    assert_eq!(nested_stack(&"AWS::DocDB::DBCluster".into(), &told), None);
}

#[test]
fn p14_a_wait_condition_is_in_the_stack_of_its_handle() {
    let stack: StackName = "Shop".parse().unwrap();
    let of = |type_name: &str, logical_id: &str, properties: Value| {
        let schema = lookup(type_name).unwrap();
        template(&schema, &stack, &logical_id.into(), &ResourceState::new(type_name, ""), &properties)
    };
    let properties = json!({"Handle": "https://example.com/signals", "Timeout": 60});
    assert_eq!(wait_handle_url(&WAIT_CONDITION.into(), &properties), Some("https://example.com/signals"));
    let of_handle = of("AWS::CloudFormation::WaitConditionHandle", "Nested~Signals", json!({}));
    let both = with_wait_condition(of_handle, &of(WAIT_CONDITION, "Wait", properties.clone()), "0a1b");
    assert_eq!(both["Resources"]["Signals"]["Type"], "AWS::CloudFormation::WaitConditionHandle");
    assert_eq!(both["Resources"]["Wait0a1b"], json!({"Type": WAIT_CONDITION, "Properties": properties}));
    assert_eq!(
        both["Outputs"],
        json!({
            "Reference": {"Value": {"Ref": "Signals"}},
            "ConditionReference": {"Value": {"Ref": "Wait0a1b"}},
            "Data": {"Value": {"Fn::GetAtt": ["Wait0a1b", "Data"]}},
        })
    );
    let outputs =
        json!({"Reference": "https://example.com/signals", "ConditionReference": "wait-1", "Data": "{}"});
    let read = read_outputs(&lookup(WAIT_CONDITION).unwrap(), outputs.as_object().unwrap());
    assert_eq!(Value::Object(read), json!({"Data": "{}", "Reference": "wait-1"}));
}

#[test]
fn the_secret_of_an_access_key_is_in_secrets_manager_only() {
    let schema = lookup("AWS::IAM::AccessKey").unwrap();
    let mut state = ResourceState::new("AWS::IAM::AccessKey", "");
    let template =
        template(&schema, &"Shop".parse().unwrap(), &"Key".into(), &state, &json!({"UserName": "u"}));
    assert_eq!(
        template["Resources"]["KeySecretAccessKey"]["Properties"]["SecretString"],
        json!({"Fn::GetAtt": ["Key", "SecretAccessKey"]})
    );
    assert_eq!(template["Outputs"]["SecretAccessKey"], json!({"Value": {"Ref": "KeySecretAccessKey"}}));
    let outputs = json!({"Reference": "AKIA1", "SecretAccessKey": "arn:aws:secretsmanager:s"});
    state.set_attributes(read_outputs(&schema, outputs.as_object().unwrap()));
    assert_eq!(secret_attribute(&state, "SecretAccessKey"), None, "another tool has made it");
    state.set_stack("cdkd-resource-Shop-Key-1");
    let secret = Secret::own("{{resolve:secretsmanager:arn:aws:secretsmanager:s}}");
    assert_eq!(secret_attribute(&state, "SecretAccessKey"), Some(secret));
}
