//! `drift` sees what Cloud Control and the record alone do not show: rotated secrets, and the code of functions.

use base64::Engine as _;
use cdkd_e2e::{Stack, World, world};
use cdkd_test_support::{Api, Archive, Json, Query};
use http::Method;
use serde_json::{Value, json};

use crate::command_line::command::run;

const CODE: &str = "import os\ndef handle(event, context): return os.environ.get('KEY', 'deployed')";

fn role() -> Value {
    let principal = json!({ "Service": "lambda.amazonaws.com" });
    let trust =
        json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": principal }] });
    json!({ "Type": "AWS::IAM::Role", "Properties": {
        "AssumeRolePolicyDocument": trust,
        "ManagedPolicyArns": ["arn:aws:iam::aws:policy/service-role/AWSLambdaSQSQueueExecutionRole"],
    } })
}

fn function(code: &Value) -> Value {
    json!({ "Type": "AWS::Lambda::Function", "Properties": {
        "Role": { "Fn::GetAtt": ["Role", "Arn"] }, "Runtime": "python3.12", "Handler": "index.handle", "Code": code,
    } })
}

fn archive(code: &str) -> Vec<u8> {
    Archive::default().file("index.py", code.into()).zip(1).unwrap()
}

fn ask_lambda(api: &Api, method: Method, path: &str, input: &Value) -> Value {
    let body = if input.is_null() { String::new() } else { input.to_string() };
    let response = api.rest_ok("lambda", method, &format!("/2015-03-31/{path}"), &[], body.as_bytes());
    response.unwrap().text().parse().unwrap()
}

fn reference(secret: &str, key: &str) -> String {
    format!("{{{{resolve:secretsmanager:{secret}:SecretString:{key}::}}}}")
}

/// Returns a function behind an alias, with the logical id that CDK gives a version.
fn function_behind_alias(variables: &Value) -> Value {
    const VERSION: &str = "CurrentVersion0123456789abcdef0123456789abcdef";

    let mut handler = function(&json!({ "ZipFile": CODE }));
    handler["Properties"]["Environment"] = json!({ "Variables": variables });
    json!({
        "Role": role(),
        "Handler": handler,
        VERSION: { "Type": "AWS::Lambda::Version", "Properties": { "FunctionName": { "Ref": "Handler" } } },
        "Live": { "Type": "AWS::Lambda::Alias", "Properties": {
            "Name": "live", "FunctionName": { "Ref": "Handler" }, "FunctionVersion": { "Fn::GetAtt": [VERSION, "Version"] },
        } },
    })
}

/// Returns the variables of the containers that a service runs.
fn variables_of_service(world: &World, stack: &str) -> String {
    let api = world.aws.api();
    let service = world.physical_id(stack, "Service");
    let service = service.split('|').next().unwrap();
    let request = json!({ "cluster": world.physical_id(stack, "Cluster"), "services": [service] });
    let services = api.json(Json::Ecs, "DescribeServices", &request).unwrap();

    let request = json!({ "taskDefinition": services["services"][0]["taskDefinition"] });
    let definition = api.json(Json::Ecs, "DescribeTaskDefinition", &request).unwrap();
    definition["taskDefinition"]["containerDefinitions"].to_string()
}

#[test]
fn a_revert_gives_a_rotated_secret_to_a_function_behind_an_alias_and_to_a_service() {
    const KEYS: [&str; 3] = ["Hk3vT9qLw2Zr-first", "Pn8xC4sJd7Ym-second", "Ge5bW1uRa6Kt-third"];

    let world = world();
    let api = world.aws.api();
    let name = "DriftRotated";
    let content = |key: &str, other: &str| json!({ "key": key, "other": other }).to_string();
    let rotate = |key: &str, other: &str| {
        let request = json!({ "SecretId": name, "SecretString": content(key, other) });
        api.json(Json::SecretsManager, "PutSecretValue", &request).unwrap();
    };
    let request = json!({ "Name": name, "SecretString": content(KEYS[0], "one") });
    api.json(Json::SecretsManager, "CreateSecret", &request).unwrap();
    let key = reference(name, "key");

    let request = json!({ "Name": "DriftPinned", "SecretString": "Wq2nD8vBx5Lc" });
    let first = api.json(Json::SecretsManager, "CreateSecret", &request).unwrap();
    let version = first["VersionId"].as_str().unwrap();
    let pinned = format!("{{{{resolve:secretsmanager:DriftPinned:SecretString:::{version}}}}}");

    let mut resources = function_behind_alias(&json!({ "KEY": key, "PINNED": pinned }));
    let container = json!({ "Name": "web", "Image": "web", "Memory": 128, "Environment": [{ "Name": "KEY", "Value": key }] });
    resources["Cluster"] = json!({ "Type": "AWS::ECS::Cluster" });
    resources["Task"] = json!({ "Type": "AWS::ECS::TaskDefinition", "Properties": { "Family": "rotated", "ContainerDefinitions": [container] } });
    resources["Service"] = json!({ "Type": "AWS::ECS::Service", "Properties": {
        "Cluster": { "Ref": "Cluster" }, "TaskDefinition": { "Ref": "Task" }, "DesiredCount": 0,
    } });
    resources["Copy"] =
        json!({ "Type": "AWS::SecretsManager::Secret", "Properties": { "SecretString": key } });
    world.deploy(Stack::with(name, &resources));
    let drift = |flags: &[&str]| run(api, &[&["drift", name], flags].concat());
    let live_key = || api.invoke(&world.physical_id(name, "Live"), &json!({})).unwrap();

    rotate(KEYS[0], "two");
    let request = json!({ "SecretId": "DriftPinned", "SecretString": "Zt7mK3yFh9Ns" });
    api.json(Json::SecretsManager, "PutSecretValue", &request).unwrap();
    drift(&["--fail"]).shows("SecretString of DriftRotated.Copy, because AWS does not return it");

    rotate(KEYS[1], "two");
    let said = drift(&["--fail"]);
    let line = format!("Environment.Variables.KEY: does not have the current value of {key}");
    assert!(said.result.contains(&line) && !said.result.contains("PINNED"), "{}", said.result);
    assert!(said.result.contains("Drift was found in 2 of"), "{}", said.result);
    said.refuses("DriftFound");

    drift(&["--revert", "--yes"]).shows("deployed");
    assert_eq!(live_key(), KEYS[1]);
    assert!(variables_of_service(&world, name).contains(KEYS[1]));
    world.check_as_deployed(&[name]);

    // A new tag gives the function the new value, and publishes no version.
    rotate(KEYS[2], "two");
    resources["Handler"]["Properties"]["Tags"] = json!([{ "Key": "team", "Value": "shop" }]);
    world.deploy(Stack::with(name, &resources));
    assert_eq!(live_key(), KEYS[1]);
    drift(&["--revert", "--yes"]).shows("(AWS::Lambda::Version)");
    assert_eq!(live_key(), KEYS[2]);
    world.check_as_deployed(&[name]);

    // Somebody sets the alias back, and a revert of only the function must not undo that.
    let alias = format!("functions/{}/aliases/live", world.physical_id(name, "Handler"));
    let published = ask_lambda(api, Method::GET, &alias, &Value::Null)["FunctionVersion"].take();
    ask_lambda(api, Method::PUT, &alias, &json!({ "FunctionVersion": "$LATEST" }));
    rotate(KEYS[0], "three");
    let revert = ["drift", "--revert", "--yes", "DriftRotated.Handler"];
    run(api, &revert).refuses("overwrite FunctionVersion of `Live`");
    assert_eq!(ask_lambda(api, Method::GET, &alias, &Value::Null)["FunctionVersion"], "$LATEST");
    run(api, &[&revert[..], &["DriftRotated.Live"]].concat()).shows("deployed");
    assert_ne!(ask_lambda(api, Method::GET, &alias, &Value::Null)["FunctionVersion"], published);
    assert_eq!(live_key(), KEYS[0]);

    for key in KEYS {
        assert_eq!(world.find(key), [""; 0]);
    }
}

#[test]
fn a_revert_renews_a_version_that_has_frozen_a_setting_made_by_hand() {
    let world = world();
    let api = world.aws.api();
    let name = "DriftFrozen";
    let mut resources = function_behind_alias(&json!({ "KEY": "deployed" }));
    world.deploy(Stack::with(name, &resources));
    let function = format!("functions/{}", world.physical_id(name, "Handler"));
    let live = || ask_lambda(api, Method::GET, &format!("{function}:live/configuration"), &Value::Null);
    run(api, &["drift", name, "--fail"]).shows("No drift");

    let by_hand = json!({ "MemorySize": 1024, "Environment": { "Variables": { "KEY": "by-hand" } } });
    ask_lambda(api, Method::PUT, &format!("{function}/configuration"), &by_hand);
    resources["Handler"]["Properties"]["Code"]["ZipFile"] = json!(format!("{CODE}\n# new"));
    world.deploy(Stack::with(name, &resources));
    assert_eq!(live()["MemorySize"], 1024);

    run(api, &["drift", name, "--revert", "--yes"]).shows("deployed");
    assert_eq!(live()["MemorySize"], 128);
    assert_eq!(live()["Environment"]["Variables"]["KEY"], "deployed");
    run(api, &["drift", name, "--fail"]).shows("No drift");
    assert_eq!(world.deploy(Stack::with(name, &resources)).word(), "unchanged");
}

#[test]
fn a_revert_moves_a_subscription_to_the_rotated_endpoint() {
    let world = world();
    let api = world.aws.api();
    let name = "DriftEndpoint";
    let queue = |id: &str| {
        api.json(Json::Sqs, "CreateQueue", &json!({ "QueueName": id })).unwrap();
        format!("arn:aws:sqs:{}:{}:{id}", api.region(), api.account())
    };
    let [old, new] = ["Hk3vT9qLw2Zr", "Pn8xC4sJd7Ym"].map(queue);
    api.json(Json::SecretsManager, "CreateSecret", &json!({ "Name": name, "SecretString": old })).unwrap();
    let endpoint = format!("{{{{resolve:secretsmanager:{name}}}}}");
    world.deploy(Stack::with(name, &json!({
        "Topic": { "Type": "AWS::SNS::Topic" },
        "Pager": { "Type": "AWS::SNS::Subscription", "Properties": { "TopicArn": { "Ref": "Topic" }, "Protocol": "sqs", "Endpoint": endpoint } },
    })));

    api.json(Json::SecretsManager, "PutSecretValue", &json!({ "SecretId": name, "SecretString": new }))
        .unwrap();
    run(api, &["drift", name, "--revert", "--yes"]).shows("1 replaced");

    let topic = world.physical_id(name, "Topic");
    let found =
        format!("{:?}", api.query(Query::Sns, "ListSubscriptionsByTopic", &[("TopicArn", &topic)]).unwrap());
    assert!(found.contains(&new) && !found.contains(&old), "{found}");
    world.check_as_deployed(&[name]);
}

#[test]
fn patched_code_raised_memory_and_a_disabled_consumer_are_drift_at_the_first_check() {
    let world = world();
    let api = world.aws.api();
    let name = "DriftPatched";
    let bucket = "drift-patched-code";
    let asset = format!("{}.zip", "c0de".repeat(16));
    api.rest_ok("s3", Method::PUT, &format!("/{bucket}"), &[], b"").unwrap();
    for key in [asset.as_str(), "latest.zip"] {
        api.put_object(bucket, key, &archive(CODE)).unwrap();
    }

    let resources = json!({
        "Role": role(),
        "Asset": function(&json!({ "S3Bucket": bucket, "S3Key": asset })),
        "Inline": function(&json!({ "ZipFile": CODE })),
        "Other": function(&json!({ "S3Bucket": bucket, "S3Key": "latest.zip" })),
        "Jobs": { "Type": "AWS::SQS::Queue" },
        "Consumer": { "Type": "AWS::Lambda::EventSourceMapping", "Properties": {
            "FunctionName": { "Ref": "Asset" }, "EventSourceArn": { "Fn::GetAtt": ["Jobs", "Arn"] },
        } },
    });
    world.deploy(Stack::with(name, &resources));

    let functions = ["Asset", "Inline"].map(|id| world.physical_id(name, id));
    let patch = archive("def handle(event, context): return 'patched'");
    let patch = json!({ "ZipFile": base64::engine::general_purpose::STANDARD.encode(patch) });
    let patch_code =
        |function: &str| ask_lambda(api, Method::PUT, &format!("functions/{function}/code"), &patch);
    let configuration = format!("functions/{}/configuration", functions[0]);
    let consumer = format!("event-source-mappings/{}", world.physical_id(name, "Consumer"));
    ask_lambda(api, Method::PUT, &configuration, &json!({ "MemorySize": 512 }));
    ask_lambda(api, Method::PUT, &consumer, &json!({ "Enabled": false }));
    patch_code(&functions[1]);

    let drift = |flags: &[&str]| run(api, &[&["drift", name], flags].concat());
    let said = drift(&["--fail"]);
    for line in ["MemorySize: 128 → 512", "Enabled: true → false", "Code: what was deployed → other code"]
    {
        assert_eq!(said.result.matches(line).count(), 1, "{line}: {}", said.result);
    }
    said.refuses("DriftFound");

    // By now, the check has remembered the hash of the asset.
    patch_code(&functions[0]);
    drift(&["--revert", "--yes"]).shows("3 updated");
    for function in &functions {
        assert_eq!(api.invoke(function, &json!({})).unwrap(), "deployed");
    }
    assert_eq!(ask_lambda(api, Method::GET, &configuration, &Value::Null)["MemorySize"], 128);
    assert_eq!(ask_lambda(api, Method::GET, &consumer, &Value::Null)["State"], "Enabled");

    drift(&["--fail"]).shows(
        "Code of DriftPatched.Other, because the code comes from an S3 object that is not a CDK asset",
    );
    let report: Value = drift(&["--json"]).shows("notCompared").parse().unwrap();
    let [entry] = report["notCompared"].as_array().unwrap().as_slice() else { panic!("{report}") };
    assert_eq!([&entry["stack"], &entry["resource"], &entry["property"]], [name, "Other", "Code"]);
}

#[test]
fn new_code_gets_the_current_value_of_a_secret() {
    let world = world();
    let api = world.aws.api();
    let app = |version: u32| {
        let mut handler = function(&json!({ "ZipFile": format!("{CODE} # {version}") }));
        handler["Properties"]["Environment"] =
            json!({ "Variables": { "KEY": "{{resolve:secretsmanager:NewCode}}" } });
        Stack::with("NewCode", &json!({ "Role": role(), "Handler": handler }))
    };
    api.json(
        Json::SecretsManager,
        "CreateSecret",
        &json!({ "Name": "NewCode", "SecretString": "Hk3v-before" }),
    )
    .unwrap();
    world.deploy(app(1));
    api.json(
        Json::SecretsManager,
        "PutSecretValue",
        &json!({ "SecretId": "NewCode", "SecretString": "Hk3v-after" }),
    )
    .unwrap();
    world.deploy(app(2));
    assert_eq!(api.invoke(&world.physical_id("NewCode", "Handler"), &json!({})).unwrap(), "Hk3v-after");
}

#[test]
fn a_release_leaves_a_paused_consumer_paused() {
    let world = world();
    let api = world.aws.api();
    let consumer =
        json!({ "FunctionName": { "Ref": "Handler" }, "EventSourceArn": { "Fn::GetAtt": ["Jobs", "Arn"] } });
    let resources = json!({
        "Role": role(), "Handler": function(&json!({ "ZipFile": CODE })), "Jobs": { "Type": "AWS::SQS::Queue" },
        "Consumer": { "Type": "AWS::Lambda::EventSourceMapping", "Properties": consumer },
    });
    world.deploy(Stack::with("Paused", &resources));
    let consumer = format!("event-source-mappings/{}", world.physical_id("Paused", "Consumer"));
    ask_lambda(api, Method::PUT, &consumer, &json!({ "Enabled": false }));

    run(api, &["release", "Paused", "--yes"]).shows("Consumer.Enabled");
    assert_eq!(ask_lambda(api, Method::GET, &consumer, &Value::Null)["State"], "Disabled");
}
