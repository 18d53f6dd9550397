use serde_json::{Value, json};

use super::*;
use crate::assembly::cross_stack::DeclaredTemplate;
use crate::assembly::resource::DeclaredResource;

fn declared(properties: &Value) -> (DeclaredResource, Node) {
    let document = json!({ "Resources": { "It": { "Properties": properties } } });
    let templates = [DeclaredTemplate { document, ..DeclaredTemplate::default() }].into();
    let resource = DeclaredResource { id: "It".to_owned(), name: "S/It".to_owned(), templates, position: 0 };
    (resource, with_deployed_values(properties, None))
}

fn task(properties: &Value) -> Result<Task, String> {
    let (resource, node) = declared(properties);
    Task::new(&resource, &node).map_err(|error| error.message().to_owned())
}

#[test]
fn an_image_is_an_asset_by_its_repository() {
    let registry = "123456789012.dkr.ecr.eu-west-1.amazonaws.com";
    for (uri, marker, is_asset) in [
        ("${AWS::AccountId}.dkr.ecr.${AWS::Region}.${AWS::URLSuffix}/cdk-hnb659fds-container-assets-${AWS::Region}:t".to_owned(), None, true),
        (format!("{registry}/cdk-team1-container-assets-1-r:t"), None, true),
        (format!("{registry}/cdkd-container-assets-1-r:t"), None, true),
        (format!("{registry}/own/images:t"), Some("own/images"), true),
        (format!("{registry}/own/images:t"), None, false),
        (format!("{registry}/own/images-2:t"), Some("own/images"), false),
        ("example.com/cdkd-container-assets-1-r:t".to_owned(), None, false),
    ] {
        assert_eq!(asset_tag(&uri, marker), is_asset.then_some("t"), "{uri}");
        assert_eq!(Image(uri.clone()).needs_marker(), uri.contains("own/"), "{uri}");
    }
}

#[test]
fn literals_come_from_the_template_and_the_rest_from_the_record() {
    let variable = |name: &str, value: Value| json!({ "Name": name, "Value": value });
    let template = json!({ "ContainerDefinitions": [{
        "Name": "web", "Environment": [variable("NEW", json!({ "Ref": "A" })), variable("URL", json!({ "Ref": "Q" })), variable("MODE", json!(2))],
        "Secrets": [{ "Name": "KEY", "ValueFrom": "arn:aws:secretsmanager:r:1:secret:db-AbCdEf:password::" }],
    }] });
    let web = json!({ "Name": "web", "Environment": [variable("MODE", json!("1")), variable("URL", json!("https://q"))] });
    let record = Node::literal(&json!({ "ContainerDefinitions": [{ "Name": "other" }, web] }));
    let values = |deployed| -> Value {
        let all = Task::environment(&with_deployed_values(&template, deployed), None).unwrap();
        all.into_iter().map(|(name, value)| (name, value.and_then(|it| it.stored()))).collect()
    };
    let key =
        "{{resolve:secretsmanager:arn:aws:secretsmanager:r:1:secret:db-AbCdEf:SecretString:password::}}";
    assert_eq!(values(Some(&record)), json!({ "NEW": null, "URL": "https://q", "MODE": "2", "KEY": key }));
    assert_eq!(values(None)["URL"], Value::Null);
}

#[test]
fn containers_start_after_those_on_which_they_depend() {
    let container = |name: &str, other: &str, condition: &str| json!({ "Name": name, "Image": "i", "DependsOn": [{ "ContainerName": other, "Condition": condition }] });
    let of = |all: Value| task(&json!({ "ContainerDefinitions": all }));
    let first = json!({ "Name": "c", "Image": "i" });
    let found = of(json!([container("a", "b", "START"), container("b", "c", "SUCCESS"), first])).unwrap();
    assert_eq!(found.containers.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["c", "b", "a"]);
    for all in [
        json!([container("a", "b", "START"), container("b", "a", "START")]),
        json!([container("a", "c", "HEALTHY"), first]),
    ] {
        assert_eq!(of(all).unwrap_err(), "the container `a` waits for what never happens");
    }
}

#[test]
fn what_cannot_run_here_is_refused_by_its_name() {
    for (properties, name) in [
        (json!({ "Volumes": [{ "Name": "v", "EFSVolumeConfiguration": {} }] }), "`EFSVolumeConfiguration`"),
        (json!({ "Volumes": [{ "Name": "v", "Host": { "SourcePath": "/" } }] }), "`Host`"),
        (json!({ "ContainerDefinitions": [{ "Image": "i", "Privileged": true }] }), "`Privileged`"),
        (
            json!({ "ContainerDefinitions": [{ "Image": "i", "Command": ["{{resolve:ssm-secure:a}}"] }] }),
            "`Command`",
        ),
    ] {
        assert!(task(&properties).unwrap_err().starts_with(name), "{properties}");
    }
    for (properties, name) in [
        (json!({ "Runtime": "java21" }), "`java21`"),
        (json!({ "FileSystemConfigs": [{}] }), "`FileSystemConfigs`"),
    ] {
        let (resource, node) = declared(&properties);
        assert!(Function::new(&resource, &node).unwrap_err().message().starts_with(name), "{properties}");
    }
}

#[test]
fn a_variable_with_another_expression_is_named() {
    let function = |queue: &str, mode: &str| json!({ "Environment": { "Variables": { "QUEUE": { "Ref": queue }, "SAME": { "Ref": "A" }, "MODE": mode } } });
    assert_eq!(edited_variables(&function("New", "b"), &function("Old", "a")), ["QUEUE"]);
    assert_eq!(edited_variables(&function("New", "b"), &Value::Null), [""; 0]);
}
