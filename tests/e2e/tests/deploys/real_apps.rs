//! What apps in production do: they derive names from ARNs, put templates into assets, and move resources between stacks.

use std::thread;
use std::time::Duration;

use cdkd_e2e::{App, QUEUE, Stack, World, read, says, setting, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{ACCOUNT, Archive, Json, Options, REGION, dangling};
use serde_json::{Value, json};

use crate::command_line::command::{Said, folder, run, text};

const SECRET: &str = "AWS::SecretsManager::Secret";

/// Returns what CDK writes for `secret.secretName`.
fn secret_name(arn: &Value, parts: u32) -> Value {
    let name = json!({ "Fn::Select": [6, { "Fn::Split": [":", arn] }] });
    let parts: Vec<Value> =
        (0..parts).map(|index| json!({ "Fn::Select": [index, { "Fn::Split": ["-", name] }] })).collect();
    json!({ "Fn::Join": ["-", parts] })
}

fn parameter_value(world: &World, stack: &str, id: &str) -> Value {
    world.aws.api().parameter(&world.physical_id(stack, id)).unwrap().unwrap()["Value"].clone()
}

fn dangling_references(world: &World, app: &App) -> Vec<String> {
    let archive = app
        .files()
        .into_iter()
        .fold(Archive::default(), |archive, (name, content)| archive.file(&name, content));
    dangling::references(&world.aws, &archive).unwrap()
}

#[test]
fn the_name_that_cdk_derives_finds_the_secret_and_may_be_set_in_the_app() {
    let world = world();
    let app = |properties: Value| {
        let name = setting(&secret_name(&json!({ "Ref": "Password" }), 2));
        App::from(Stack::with(
            "shop-prod",
            &json!({ "Password": { "Type": SECRET, "Properties": properties }, "Name": name }),
        ))
    };
    let value_by_derived_name = || {
        let request = json!({ "SecretId": parameter_value(&world, "shop-prod", "Name") });
        world.aws.api().json(Json::SecretsManager, "GetSecretValue", &request).unwrap()["SecretString"]
            .clone()
    };
    let unnamed = || app(json!({ "GenerateSecretString": {} }));
    world.deploy(unnamed());
    assert_eq!(dangling_references(&world, &unnamed()), [""; 0]);
    let (name, password) = (parameter_value(&world, "shop-prod", "Name"), value_by_derived_name());

    assert_eq!(world.deploy(app(json!({ "GenerateSecretString": {}, "Name": name }))).word(), "unchanged");
    world.deploy(app(json!({ "GenerateSecretString": {}, "Name": name, "Description": "named" })));
    world.deploy(app(json!({ "GenerateSecretString": {}, "Name": name, "Description": "changed" })));
    run(world.aws.api(), &["rollback", "shop-prod", "--yes"]).shows("deployed");
    world.deploy(unnamed());
    assert_eq!(value_by_derived_name(), password);
}

#[test]
fn a_name_that_would_be_cut_short_is_refused_until_the_app_sets_it() {
    let world = world();
    let name = "shop-prod-Password-weel66e4ab";
    let arn = json!(format!("arn:aws:secretsmanager:{REGION}:{ACCOUNT}:secret:{name}-AwMLKc"));
    let app = |parts: u32| Stack::with("CutShort", &json!({ "Name": setting(&secret_name(&arn, parts)) }));

    says(
        &world.try_deploy(app(2)).refused("InvalidTemplate"),
        &["`shop-prod`", &format!("secretName: '{name}'")],
    );
    world.deploy(app(4));
    assert_eq!(parameter_value(&world, "CutShort", "Name"), name);
}

#[test]
fn a_template_inside_an_asset_finds_its_code() {
    const BUCKET: &str = "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}";
    let world = World::start(Options::default());
    let api = world.aws.api();
    run(api, &["bootstrap"]).shows("");

    let [code, template, foreign] = [("a", "zip"), ("b", "json"), ("c", "zip")]
        .map(|(digit, ending)| format!("{}.{ending}", digit.repeat(64)));
    let app = |code_key: &str| {
        let asset = |path: &str, key: &str| json!({ "source": { "path": path }, "destinations": { "d": { "bucketName": BUCKET, "objectKey": key } } });
        let location = json!({ "S3Bucket": { "Fn::Sub": BUCKET }, "S3Key": code_key });
        let inner = json!({ "Resources": { "Fn": { "Type": "AWS::Lambda::Function", "Properties": { "Code": location } } } });
        let url = json!({ "Fn::Sub": format!("https://s3.amazonaws.com/{BUCKET}/{template}") });
        App::from(Stack::with("Portfolio", &json!({ "Url": setting(&url) })))
            .assets("Portfolio", &json!({ "code": asset("asset.code.zip", &code), "inner": asset("asset.inner.json", &template) }))
            .file("asset.code.zip", b"code")
            .file("asset.inner.json", inner.to_string().as_bytes())
    };

    says(
        &world.try_deploy(app(&foreign)).refused("UnrewrittenAssetReference"),
        &[&foreign, "--use-cdk-bootstrap-assets"],
    );
    says(&world.try_deploy(app(&code)).refused("BucketUnavailable"), &["run `cdk bootstrap"]);

    let bucket = format!("cdk-hnb659fds-assets-{ACCOUNT}-{REGION}");
    api.create_bucket(&bucket).unwrap();
    world.deploy(app(&code));
    assert_eq!(dangling_references(&world, &app(&code)), [""; 0]);

    api.delete_object(&bucket, &code).unwrap();
    assert_eq!(
        dangling_references(&world, &app(&code)),
        [format!("`Url` needs `s3://{bucket}/{code}`, which does not exist")]
    );
}

#[test]
fn a_template_inside_an_asset_finds_a_nested_template_and_its_code() {
    const BUCKET: &str = "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}";
    let world = World::start(Options::default());
    let api = world.aws.api();
    run(api, &["bootstrap"]).shows("");
    let bucket = format!("cdk-hnb659fds-assets-{ACCOUNT}-{REGION}");
    api.create_bucket(&bucket).unwrap();

    let [code, inner, nested] = [("a", "zip"), ("b", "json"), ("c", "json")]
        .map(|(digit, ending)| format!("{}.{ending}", digit.repeat(64)));
    let asset = |path: &str, key: &str| json!({ "source": { "path": path }, "destinations": { "d": { "bucketName": BUCKET, "objectKey": key } } });
    let url = |key: &str| json!({ "Fn::Sub": format!("https://s3.amazonaws.com/{BUCKET}/{key}") });
    let child = json!({ "Child": {
        "Type": "AWS::CloudFormation::Stack", "Properties": { "TemplateURL": url(&nested) },
        "Metadata": { "aws:asset:path": "child.nested.template.json", "aws:asset:property": "TemplateURL" },
    } });

    world.deploy(
        App::from(Stack::with("Set", &json!({ "Url": setting(&url(&inner)) })))
            .assets("Set", &json!({ "inner": asset("asset.inner.json", &inner) }))
            .stack(Stack::with("Member", &child))
            .assets("Member", &json!({ "nested": asset("child.nested.template.json", &nested), "code": asset("asset.code.zip", &code) }))
            .file("asset.inner.json", json!({ "Resources": child }).to_string().as_bytes())
            .file("child.nested.template.json", json!({ "Resources": { "Code": setting(&url(&code)) } }).to_string().as_bytes())
            .file("asset.code.zip", b"code"),
    );
    for key in [nested, code] {
        assert!(api.get_object(&bucket, &key).unwrap().is_some(), "{key}");
    }
}

#[test]
fn a_named_parameter_goes_to_a_stack_that_begins_to_read_from_its_old_one() {
    let world = world();
    let named = |value: Value| json!({ "Type": "AWS::SSM::Parameter", "Properties": { "Name": "/handed/over", "Type": "String", "Value": value } });
    let outputs = json!({ "Url": { "Value": { "Ref": "Jobs" } }, "Arn": { "Value": { "Fn::GetAtt": ["Jobs", "Arn"] } } });
    let app = |old: Value, new: Value| {
        App::from(Stack::new("HandOld", &json!({ "Resources": old, "Outputs": outputs })))
            .stack(Stack::with("HandNew", &new).after(&["HandOld"]))
    };
    let (queue, earlier_read) = (json!({ "Type": QUEUE }), setting(&read("HandOld", "Arn", None)));

    world.deploy(app(
        json!({ "Jobs": queue, "P": named(json!({ "Ref": "Jobs" })) }),
        json!({ "Arn": earlier_read }),
    ));
    world.deploy(app(
        json!({ "Jobs": queue }),
        json!({ "Arn": earlier_read, "P": named(read("HandOld", "Url", None)) }),
    ));
    assert_eq!(parameter_value(&world, "HandNew", "P"), world.physical_id("HandOld", "Jobs").as_str());

    // On the way back, the create would come first and fail. The parameter must not be lost between the stacks.
    let old =
        json!({ "Resources": { "Jobs": queue, "P": named(json!({ "Ref": "Jobs" })) }, "Outputs": outputs });
    let back =
        App::from(Stack::new("HandOld", &old)).stack(Stack::with("HandNew", &json!({ "Other": queue })));
    says(&world.try_deploy(back).refused("ProvisioningFailed"), &["--moves auto"]);
    assert!(world.aws.api().parameter("/handed/over").unwrap().is_some());
}

#[test]
fn a_tag_of_the_stack_replaces_nothing_and_a_tag_of_the_resource_does() {
    let world = world();
    let deploy = |commit: &str, team: &str| {
        let properties = json!({ "Strategy": "spread", "Tags": [{ "Key": "team", "Value": team }] });
        let group = json!({ "Group": { "Type": "AWS::EC2::PlacementGroup", "Properties": properties } });
        world.deploy(Stack::with("Retagged", &group).property("tags", json!({ "commit": commit })));
        world.physical_id("Retagged", "Group")
    };

    let first = deploy("1", "shop");
    assert_eq!(deploy("2", "shop"), first);
    assert_ne!(deploy("2", "search"), first);
}

#[test]
fn a_log_group_is_replaced_for_another_class_and_not_for_its_default() {
    let world = world();
    let deploy = |properties: Value| {
        world.deploy(Stack::with(
            "Classed",
            &json!({ "Logs": { "Type": "AWS::Logs::LogGroup", "Properties": properties } }),
        ));
        world.physical_id("Classed", "Logs")
    };
    let first = deploy(json!({}));
    assert_eq!(deploy(json!({ "LogGroupClass": "STANDARD", "RetentionInDays": 7 })), first);
    assert_eq!(deploy(json!({})), first);

    let second = deploy(json!({ "LogGroupClass": "INFREQUENT_ACCESS" }));
    assert_ne!(second, first);
    let request = json!({ "TypeName": "AWS::Logs::LogGroup", "Identifier": second });
    let live = world.aws.api().json(Json::CloudControl, "GetResource", &request).unwrap();
    assert!(live.to_string().contains("INFREQUENT_ACCESS"), "{live}");
}

#[test]
fn a_deploy_outlasts_the_throttling_of_secrets_manager() {
    let world = world();
    let secret = json!({ "Name": "throttled", "SecretString": "a value that is read late" });
    world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();

    // The SDK's own retries end after six tries.
    let throttling = world.rule(FaultRule::on("secretsmanager", "GetSecretValue").throttle());
    let app =
        Stack::with("Outlasting", &json!({ "P": setting(&json!("{{resolve:secretsmanager:throttled}}")) }));
    let execution = world.start_deploy(app, json!({}));
    while throttling.fired() < 8
        && world.aws.api().describe_execution(&execution).unwrap().status == "RUNNING"
    {
        thread::sleep(Duration::from_millis(100));
    }
    drop(throttling);

    assert!(world.aws.api().wait(&execution).unwrap().succeeded());
    assert_eq!(parameter_value(&world, "Outlasting", "P"), secret["SecretString"]);
}

#[test]
fn the_installation_is_found_from_another_region_in_which_the_stacks_stay() {
    let world = world();
    let abroad = world.aws.api().in_region("eu-north-1");
    let named = json!({ "Type": "AWS::SSM::Parameter", "Properties": { "Name": "/found", "Type": "String", "Value": { "Ref": "AWS::Region" } } });
    let app = folder(&world, "found", &Stack::with("Found", &json!({ "P": named })).into());

    run(&abroad, &["deploy", text(&app)]).shows("Found eu-north-1: deployed");
    assert_eq!(abroad.parameter("/found").unwrap().unwrap()["Value"], "eu-north-1");
    run(&abroad, &["status"]).shows("Found");
    run(&abroad, &["uninstall", "--yes"]).refuses("NotInstalled");
    run(&abroad, &["destroy", "-f", "Found"]).shows("destroyed");
    assert_eq!(abroad.parameter("/found").unwrap(), None);
}

#[test]
fn a_key_may_be_asymmetric() {
    let world = world();
    let key = json!({ "Type": "AWS::KMS::Key", "Properties": { "KeySpec": "ECC_NIST_P256", "KeyUsage": "SIGN_VERIFY" } });
    world.deploy(Stack::with("Signing", &json!({ "Key": key })));

    let request = json!({ "KeyId": world.physical_id("Signing", "Key") });
    assert!(world.aws.api().json(Json::Kms, "GetPublicKey", &request).unwrap()["PublicKey"].is_string());
}

#[test]
fn all_missing_parameters_are_named() {
    let world = world();
    let resources: Value = (0..30)
        .map(|number| {
            (format!("P{number}"), setting(&json!(format!("{{{{resolve:ssm:/absent/{number}}}}}"))))
        })
        .collect();
    let declared = |number: u32| json!({ "Type": "AWS::SSM::Parameter::Value<String>", "Default": format!("/absent/{number}") });
    let parameters: Value = (0..30).map(|number| (format!("V{number}"), declared(number))).collect();
    let users: Value = (0..30)
        .map(|number| (format!("P{number}"), setting(&json!({ "Ref": format!("V{number}") }))))
        .collect();

    for template in
        [json!({ "Resources": resources }), json!({ "Parameters": parameters, "Resources": users })]
    {
        let app = folder(&world, "absent", &Stack::new("Absent", &template).into());
        let refusal = run(world.aws.api(), &["deploy", text(&app)]).refuses("ParameterNotFound");
        for number in 0..30 {
            assert!(refusal.replace("}}", "").contains(&format!("/absent/{number}`")), "{refusal}");
        }
    }
}

#[test]
fn a_plan_has_the_lines_of_user_data_that_differ() {
    let world = world();
    let app = |version: &str| {
        let script = format!("#!/bin/sh\n{}install {version}\n", "echo a long script\n".repeat(500));
        let data = json!({ "LaunchTemplateData": { "UserData": { "Fn::Base64": script } } });
        App::from(Stack::with(
            "Scripted",
            &json!({ "Hosts": { "Type": "AWS::EC2::LaunchTemplate", "Properties": data } }),
        ))
    };
    world.deploy(app("one"));

    let plan = run(world.aws.api(), &["plan", text(&folder(&world, "scripted", &app("two")))])
        .shows("(line 502): \"install two\"");
    assert!(plan.contains("install one") && plan.len() < 1000 && !plan.contains("a long script"), "{plan}");
}

#[test]
fn the_hint_for_the_existing_log_group_of_a_new_function_imports_it() {
    let world = world();
    let api = world.aws.api();
    api.json(Json::Logs, "CreateLogGroup", &json!({ "logGroupName": "/aws/lambda/logged-before" })).unwrap();
    let trust = json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": "lambda.amazonaws.com" } }] });
    let function = json!({ "FunctionName": "logged-before", "Role": { "Fn::GetAtt": ["Role", "Arn"] }, "Runtime": "python3.13",
        "Handler": "index.handler", "Code": { "ZipFile": "def handler(event, context): pass" } });
    let resources = json!({
        "Role": { "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": trust } },
        "Fn": { "Type": "AWS::Lambda::Function", "Properties": function },
        "Logs": { "Type": "AWS::Logs::LogGroup", "DeletionPolicy": "Retain", "Properties": { "LogGroupName": { "Fn::Sub": "/aws/lambda/${Fn}" } } },
    });
    let app = folder(&world, "logged", &Stack::with("LoggedBefore", &resources).into());

    let adoption = "LoggedBefore:Logs=/aws/lambda/logged-before";
    let refusal = run(api, &["deploy", text(&app)]).refuses(&format!("--adopt {adoption}"));
    assert!(!refusal.contains("--import-existing-resources"), "{refusal}");
    run(api, &["deploy", text(&app), "--adopt", adoption]).shows("deployed");
}

#[test]
#[cfg(unix)]
fn a_warning_that_cdk_has_printed_is_not_repeated() {
    let world = world();
    let app =
        App::from(Stack::with("Annotated", &json!({ "Jobs": { "Type": QUEUE } }))).manifest(|manifest| {
            manifest["artifacts"]["Annotated"]["metadata"] =
                json!({ "/Annotated/Jobs": [{ "type": "aws:cdk:warning", "data": "an old runtime" }] });
        });
    let home = crate::guards::named_data::app_folder(&world, "annotated", &json!({}), app);
    std::fs::write(home.join("cdk.json"), r#"{ "app": "node app.js" }"#).unwrap();
    let plan = |arguments: &[&str]| {
        Said::by_running(world.aws.api().cdkdctl().unwrap().current_dir(&home).args(arguments))
            .shows("Annotated")
    };

    assert!(!plan(&["plan"]).contains("an old runtime"));
    assert!(plan(&["plan", "--json"]).contains("an old runtime"));
    assert!(plan(&["plan", "synthesized"]).contains("an old runtime"));
}
