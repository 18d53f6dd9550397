use serde_json::{Value, json};

use super::app::{App, References};
use super::*;
use crate::address::StackPath;
use crate::assembly::manifests::asset_manifest::AssetManifest;
use crate::assembly::manifests::resource::{DeclaredResource, DeclaredTemplate};
use crate::assets::table::Storage;
use crate::name::RecordKey;
use crate::state::{Record, ResourceState};

const REPOSITORY: &str = "cdk-hnb659fds-container-assets-${AWS::AccountId}-${AWS::Region}";
const BUCKET: &str = "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}";

/// Returns a template whose manifest has the image `new` and the files `code` and `layer`.
fn template(stack: &str, path: &str, mut document: Value) -> DeclaredTemplate {
    document["Resources"]["Queue"] = json!({});
    for resource in document["Resources"].as_object_mut().unwrap().values_mut() {
        resource["Type"] = json!("Test::Some::Thing");
    }
    let file = |name: &str| {
        let destinations = json!({ "d": { "bucketName": BUCKET, "objectKey": name } });
        json!({ "source": { "path": name, "packaging": "zip" }, "destinations": destinations })
    };
    let destinations = json!({ "d": { "repositoryName": REPOSITORY, "imageTag": "new" } });
    let manifest = json!({
        "version": "48.0.0",
        "files": { "code": file("code"), "layer": file("layer") },
        "dockerImages": { "new": { "source": { "directory": "image" }, "destinations": destinations } },
    });
    let manifests = vec![AssetManifest::parse(manifest.to_string().as_bytes(), "S.assets.json").unwrap()];
    DeclaredTemplate {
        stack: stack.to_owned(),
        path: path.into(),
        document,
        manifests,
        ..DeclaredTemplate::default()
    }
}

/// Declares the resource `It`, in a template that has a layer and the condition `IsOn`, which is false by default.
fn declared(properties: &Value) -> DeclaredResource {
    let document = json!({
        "Parameters": { "Switch": { "Type": "String", "Default": "off" } },
        "Conditions": {
            "IsOn": { "Fn::Equals": [{ "Ref": "Switch" }, "on"] },
            "IsInVirginia": { "Fn::Equals": [{ "Ref": "AWS::Region" }, "us-east-1"] },
        },
        "Resources": {
            "It": { "Properties": properties },
            "Layer": { "Properties": { "Content": { "S3Key": "layer" } } },
        },
    });
    let templates = [template("S", "", document)].into();
    DeclaredResource { id: "It".into(), name: "S/It".to_owned(), templates, template_index: 0 }
}

/// Returns what is known after `It` was deployed with these properties and with the switch on.
fn deployed(properties: Value) -> DeploymentFacts {
    let mut record = Record::new(&RecordKey::parse("S", "eu-west-1").unwrap());
    let mut state = ResourceState::new("Test::Some::Thing", "it");
    state.set_properties(properties);
    record.put_resource(&"It".into(), state);
    record.put_resource(&"Queue".into(), ResourceState::new("Test::Some::Thing", "https://q"));
    DeploymentFacts {
        account: Some("123456789012".to_owned()),
        region: Some("eu-west-1".to_owned()),
        parameters: [("S".to_owned(), [("Switch".to_owned(), json!("on"))].into_iter().collect())].into(),
        records: [(StackPath::ROOT, record)].into(),
        storage: Some(Storage { bucket: "own-files".to_owned(), repository: "own/images".to_owned() }),
    }
}

fn task(properties: &Value) -> Result<Task, String> {
    Task::new(&Values::new(&declared(properties), &DeploymentFacts::default()))
        .map_err(|error| error.message().to_owned())
}

#[test]
fn the_current_asset_runs_however_the_template_spells_its_address() {
    let registry = "123456789012.dkr.ecr.eu-west-1.amazonaws.com";
    let arn = json!({ "Fn::Sub": "arn:${AWS::Partition}:ecr:${AWS::Region}:${AWS::AccountId}:repository/r" });
    let part = |index: u8| json!({ "Fn::Select": [index, { "Fn::Split": [":", arn] }] });
    let of_repository = json!({ "Fn::Join": ["", [
        part(4), ".dkr.ecr.", part(3), ".", { "Ref": "AWS::URLSuffix" }, "/", { "Fn::Sub": REPOSITORY }, ":new",
    ]] });
    let image = |address: &Value, known: &DeploymentFacts| {
        let resource = declared(&json!({ "ContainerDefinitions": [{ "Name": "web", "Image": address }] }));
        match Task::new(&Values::new(&resource, known)).unwrap().containers.remove(0).image {
            Image::Asset { tag, .. } => format!("asset {tag}"),
            Image::Published(address) => address,
        }
    };
    let old = format!("{registry}/own/images:old");
    let known = deployed(json!({ "ContainerDefinitions": [{ "Name": "web", "Image": old }] }));
    for address in [of_repository, json!({ "Fn::Sub": format!("{registry}/{REPOSITORY}:new") })] {
        assert_eq!(image(&address, &known), "asset new");
        assert_eq!(image(&address, &DeploymentFacts::default()), "asset new");
    }
    assert_eq!(image(&json!(format!("{registry}/own/images:new")), &known), "asset new");
    assert_eq!(image(&json!({ "Fn::ImportValue": "outside" }), &known), old);
    for other in [format!("{registry}/own/images-2:new"), "example.com/own/images:new".to_owned()] {
        assert_eq!(image(&json!(other), &known), other);
    }
}

#[test]
fn a_layer_counts_if_its_condition_is_true() {
    let layers = |condition: &str, known: &DeploymentFacts| {
        let layer = json!({ "Fn::If": [condition, { "Ref": "Layer" }, { "Ref": "AWS::NoValue" }] });
        let resource = declared(&json!({
            "Runtime": "python3.13", "Handler": "index.handler", "Code": { "S3Key": "code" }, "Layers": [layer],
        }));
        match Function::new(&Values::new(&resource, known)).unwrap().package {
            Package::Files { layers, missing_layers, .. } => (layers.len(), missing_layers.len()),
            Package::Image { .. } => panic!("the function has files"),
        }
    };
    assert_eq!(layers("IsOn", &deployed(json!({}))), (1, 0));
    assert_eq!(layers("IsOn", &DeploymentFacts::default()), (0, 0));
    assert_eq!(layers("IsInVirginia", &deployed(json!({}))), (0, 0));
    assert_eq!(layers("IsInVirginia", &DeploymentFacts::default()), (0, 1));
}

#[test]
fn the_template_is_evaluated_and_the_rest_comes_from_the_record() {
    let variable = |name: &str, value: Value| json!({ "Name": name, "Value": value });
    let resource = declared(&json!({ "ContainerDefinitions": [{
        "Name": "web",
        "Environment": [
            variable("NEW", json!({ "Fn::ImportValue": "new" })),
            variable("OLD", json!({ "Fn::ImportValue": "old" })),
            variable("URL", json!({ "Fn::Sub": "${Queue}/${Switch}" })),
            variable("REGION", json!({ "Ref": "AWS::Region" })),
            variable("FILES", json!({ "Fn::Sub": BUCKET })),
            variable("MODE", json!(2)),
        ],
        "Secrets": [{ "Name": "KEY", "ValueFrom": "arn:aws:secretsmanager:r:1:secret:db-AbCdEf:password::" }],
    }] }));
    let earlier = [("MODE", "1"), ("OLD", "imported"), ("URL", "other"), ("FILES", "own-files")];
    let web =
        json!({ "Name": "web", "Environment": earlier.map(|(name, value)| variable(name, json!(value))) });
    let values = |known: &DeploymentFacts| -> Value {
        let all = Task::environment(&Values::new(&resource, known).properties, None).unwrap();
        all.into_iter().map(|(name, value)| (name, value.and_then(|text| text.stored()))).collect()
    };
    let key =
        "{{resolve:secretsmanager:arn:aws:secretsmanager:r:1:secret:db-AbCdEf:SecretString:password::}}";
    assert_eq!(
        values(&deployed(json!({ "ContainerDefinitions": [{ "Name": "other" }, web] }))),
        json!({
            "NEW": null, "OLD": "imported", "URL": "https://q/on", "REGION": "eu-west-1", "FILES": "own-files",
            "MODE": "2", "KEY": key,
        })
    );
    assert_eq!(
        values(&DeploymentFacts::default()),
        json!({ "NEW": null, "OLD": null, "URL": null, "REGION": null, "FILES": null, "MODE": "2", "KEY": key })
    );
}

#[test]
fn a_reference_is_followed_through_parameters_outputs_and_exports() {
    let in_region = |region: &str, template| DeclaredTemplate { region: Some(region.to_owned()), ..template };
    let here = |stack: &str, path: &str, document| in_region("eu-west-1", template(stack, path, document));
    let export = |name: Value, value| json!({ "Value": value, "Export": { "Name": name } });
    let import = |name: &str| json!({ "Fn::ImportValue": name });
    let owner = |name: Value| json!({ "Outputs": { "O": export(name, json!({ "Ref": "Queue" })) } });
    let base = json!({
        "Resources": { "Child": {} },
        "Outputs": {
            "Up": export(json!("up"), json!({ "Fn::GetAtt": ["Child", "Outputs.O"] })),
            "Loop": export(json!("loop"), import("loop")),
        },
    });
    let passes =
        json!({ "Resources": { "Child": { "Properties": { "Parameters": { "P": import("up") } } } } });
    let all = [
        here("App", "Child", json!({ "Parameters": { "P": { "Type": "String" } } })),
        here("App", "", passes),
        here("Base", "", base),
        here("Base", "Child", owner(json!("inner"))),
        in_region("us-west-2", template("Base", "", owner(json!("far")))),
        here("One", "", owner(json!("twice"))),
        here("Two", "", owner(json!("twice"))),
        here("Named", "", owner(json!({ "Fn::Sub": "${AWS::StackName}-${AWS::Region}" }))),
    ];
    let known = DeploymentFacts::default();
    let app = App::new(&all, &known, References::Symbolic);
    let both = json!({ "Fn::Join": [",", [import("up"), import("Named-eu-west-1")]] });
    for (expression, expected) in [
        (json!({ "Ref": "P" }), Some(3)),
        (json!({ "Fn::GetStackOutput": { "StackName": "Base", "OutputName": "Up" } }), Some(3)),
        (json!({ "Fn::Select": [1, { "Fn::Split": [",", both] }] }), Some(7)),
        (json!({ "Ref": "Unknown" }), None),
        (json!("arn"), None),
        (import("far"), None),
        (import("twice"), None),
        (import("loop"), None),
    ] {
        let value = app.evaluate(0, &expression);
        assert_eq!(
            App::resource_of_marker(&value),
            expected.map(|position| (position, "Queue")),
            "{expression}"
        );
    }
}

#[test]
fn containers_start_after_those_on_which_they_depend() {
    let container = |name: &str, other: &str, condition: &str| json!({ "Name": name, "Image": "i", "DependsOn": [{ "ContainerName": other, "Condition": condition }] });
    let of = |all: Value| task(&json!({ "ContainerDefinitions": all }));
    let first = json!({ "Name": "c", "Image": "i" });
    let found = of(json!([container("a", "b", "START"), container("b", "c", "SUCCESS"), first])).unwrap();
    assert_eq!(
        found.containers.iter().map(|container| container.name.as_str()).collect::<Vec<_>>(),
        ["c", "b", "a"]
    );
    for all in [
        json!([container("a", "b", "START"), container("b", "a", "START")]),
        json!([container("a", "c", "HEALTHY"), first]),
    ] {
        assert_eq!(of(all).unwrap_err(), "the container `a` waits for a condition that can never be met");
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
        let error =
            Function::new(&Values::new(&declared(&properties), &DeploymentFacts::default())).unwrap_err();
        assert!(error.message().starts_with(name), "{properties}");
    }
}

#[test]
fn a_deployed_value_from_another_source_is_named() {
    let import = |name: Value| json!({ "Fn::ImportValue": name });
    let variables = json!({
        "BY_CONDITION": { "Fn::If": ["IsOn", import(json!("a")), import(json!("b"))] },
        "BY_NAME": import(json!("new")),
        "SAME": import(json!("same")),
        "EVALUATED": { "Fn::If": ["IsOn", { "Ref": "Queue" }, "none"] },
    });
    let resource = declared(&json!({ "Environment": { "Variables": variables } }));
    let mut earlier = resource.template().document.clone();
    earlier["Conditions"]["IsOn"] = json!({ "Fn::Equals": ["a", "b"] });
    earlier["Resources"]["It"]["Properties"]["Environment"]["Variables"]["BY_NAME"] = import(json!("old"));
    let known = deployed(json!({}));
    let values = Values::new(&resource, &known);
    assert_eq!(values.edited_variables(&[(StackPath::ROOT, earlier)].into()), ["BY_CONDITION", "BY_NAME"]);
    assert_eq!(values.edited_variables(&[].into()), [""; 0]);
}

#[test]
fn a_nested_stack_gets_what_its_parent_passes_now() {
    let parent = json!({ "Resources": { "Child": { "Properties": { "Parameters": { "Url": { "Ref": "Queue" } } } } } });
    let child = json!({
        "Parameters": { "Url": { "Type": "String" } },
        "Resources": { "It": { "Properties": { "Description": { "Ref": "Url" } } } },
    });
    let templates = [template("S", "", parent), template("S", "Child", child)].into();
    let resource =
        DeclaredResource { id: "Child~It".into(), name: String::new(), templates, template_index: 1 };
    let properties = Values::new(&resource, &deployed(json!({}))).properties;
    assert_eq!(properties.preview(), json!({ "Description": "https://q" }));
}
