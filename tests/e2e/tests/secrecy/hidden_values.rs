//! A hidden value is hidden from people, and still works.

use cdkd_core::name::RecordKey;
use cdkd_core::state::Record;
use cdkd_e2e::{App, Handler, Stack, World, import, says, setting, success, world};
use cdkd_test_support::{Json, Options, Query};
use serde_json::{Value, json};

use crate::command_line::command::{command_in, folder, run, text};
use crate::migration::adopt_production::{attribute, lookup, value};

fn keep_secret(world: &World, name: &str, content: &str) -> Value {
    world
        .aws
        .api()
        .json(Json::SecretsManager, "CreateSecret", &json!({ "Name": name, "SecretString": content }))
        .unwrap();
    json!(format!("{{{{resolve:secretsmanager:{name}}}}}"))
}

/// Gives a record the plaintext of a kept attribute, as f40bb36e has written it.
fn expose(world: &World, stack: &str, reference: &str, plain: &str) {
    let key = RecordKey::parse(stack, "us-east-1").unwrap();
    let mut record: Value = world.record(stack).to_string().replace(reference, plain).parse().unwrap();
    for state in record["resources"].as_object_mut().unwrap().values_mut() {
        state["metadata"]["cdkd"]
            .as_object_mut()
            .unwrap()
            .retain(|name, _| name != "attributeStore" && name != "texts");
    }

    record["checksum"] =
        json!(Record::parse(record.to_string().as_bytes(), &key).unwrap().expected_checksum());
    world
        .aws
        .api()
        .put_object(world.aws.state_bucket(), &key.state("cdkd"), record.to_string().as_bytes())
        .unwrap();
}

#[test]
fn a_recorded_credential_heals_in_a_scrub_or_a_deploy_and_no_resource_changes() {
    let world = world();
    for name in ["HealsInScrub", "HealsInDeploy"] {
        let user = format!("{name}User");
        let app = |before: &str| {
            let mut resources = lookup();
            resources["Own"] = setting(&json!({ "Fn::Sub": format!("{before}${{Lookup.AdminPassword}}") }));
            let output = json!({ "Value": attribute("Lookup", "AdminPassword"), "Export": { "Name": name } });
            let producer =
                Stack::new(name, &json!({ "Resources": resources, "Outputs": { "Password": output } }));
            App::from([
                producer,
                Stack::with(&user, &json!({ "Other": setting(&import(name)) })).after(&[name]),
            ])
        };
        world.deploy(app("a:"));
        let plain = value(&world, &user, "Other").as_str().unwrap().to_owned();
        let reference = world.row(name, "Lookup")["attributes"]["AdminPassword"].take();
        for stack in [name, &user] {
            expose(&world, stack, reference.as_str().unwrap(), &plain);
        }

        let changed = folder(&world, name, &app("b:"));
        let shown = run(world.aws.api(), &["plan", text(&changed)]).shows("${Lookup.AdminPassword}");
        assert!(!shown.contains(&plain), "{shown}");
        let scrub =
            |dry_run: bool| world.run("cdkd-scrub", &json!({ "stacks": [name, user], "dryRun": dry_run }));
        assert_eq!(scrub(true).word(), "found");

        let mark = world.mark();
        if name == "HealsInDeploy" {
            world.deploy(app("a:"));
            assert!(!json!([world.record(name), world.record(&user)]).to_string().contains(&plain));
        }
        assert_eq!(scrub(false).word(), "cleaned", "{name}");
        assert_eq!(world.find(&plain), [""; 0], "{name}");
        world.deploy(app("a:"));
        assert_eq!(world.mutations(mark), [""; 0], "{name}");

        world.deploy(app("b:"));
        assert_eq!(value(&world, name, "Own"), format!("b:{plain}"));
    }
}

#[test]
fn an_output_that_a_team_has_copied_into_its_secret_raises_no_alarm_and_stays() {
    let world = world();
    let name = "CopiedOutputs";
    keep_secret(&world, name, r#"{"stage": "dev"}"#);
    let mut resources = lookup();
    let code = &mut resources["Handler"]["Properties"]["Code"]["ZipFile"];
    *code = json!(code.as_str().unwrap().replace("'host-' + call", "'bus' + call"));
    resources["Stage"] = setting(&json!(format!("{{{{resolve:secretsmanager:{name}:SecretString:stage}}}}")));
    let outputs = json!({
        "Bus": { "Value": attribute("Lookup", "Host") },
        "Shell": { "Value": { "Fn::Sub": "aws ssm get-parameter --name \"${Stage}\" | jq .[0]" } },
    });
    let app = || Stack::new(name, &json!({ "Resources": resources, "Outputs": outputs }));
    world.deploy(app());

    let shown = || run(world.aws.api(), &["outputs", name, "--json"]).shows("bus");
    let before = shown();
    let [bus, shell] = ["Bus", "Shell"].map(|output| world.record(name)["outputs"][output].take());
    let copied = json!({ "stage": "dev", "bus": bus, "shell": shell }).to_string();
    let request = json!({ "SecretId": name, "SecretString": copied });
    world.aws.api().json(Json::SecretsManager, "PutSecretValue", &request).unwrap();

    assert_eq!(world.run("cdkd-scrub", &json!({ "stacks": [name] })).word(), "clean");
    assert_eq!(world.deploy(app()).word(), "unchanged");
    assert_eq!(shown(), before);
}

#[test]
fn a_no_echo_value_comes_back_after_a_failed_deploy_whose_error_is_shown() {
    let world = world();
    let name = "NoEchoUndone";
    let plain = "said-once-Xq7";
    let handler = Handler::new(&world, "no-echo-undone", move |event| {
        Some(success(event, "once", &json!({ "NoEcho": true, "Data": { "Value": plain } })))
    });
    let mut resources = json!({
        "Thing": { "Type": "Custom::Thing", "Properties": { "ServiceToken": handler.token } },
        "Used": setting(&attribute("Thing", "Value")),
    });
    world.deploy(Stack::with(name, &resources));

    resources["Used"] = setting(&json!("replaced"));
    resources["Broken"] = json!({ "Type": "AWS::SQS::Queue", "DependsOn": "Used", "Properties": { "QueueName": "no-echo-taken" } });
    world.aws.api().json(Json::Sqs, "CreateQueue", &json!({ "QueueName": "no-echo-taken" })).unwrap();
    let cause = world.try_deploy(Stack::with(name, &resources)).refused("ProvisioningFailed");
    says(&cause, &["Broken"]);
    assert!(!cause.to_string().contains("not shown"), "{cause}");
    assert_eq!(value(&world, name, "Used"), plain);
    assert_eq!(world.find(plain), [""; 0]);
}

#[test]
fn a_value_stays_hidden_if_only_the_first_response_has_no_echo() {
    let world = world();
    let name = "NoEchoAtCreate";
    let plain = "said-twice-Jm4";
    let handler = Handler::new(&world, "no-echo-at-create", move |event| {
        let is_create = event["RequestType"] == "Create";
        Some(success(event, "twice", &json!({ "NoEcho": is_create, "Data": { "Value": plain } })))
    });
    let mut resources = json!({
        "Thing": { "Type": "Custom::Thing", "Properties": { "ServiceToken": handler.token } },
        "Used": setting(&attribute("Thing", "Value")),
    });

    for round in 0..3 {
        resources["Thing"]["Properties"]["Round"] = json!(round);
        world.deploy(Stack::with(name, &resources));
        assert_eq!(value(&world, name, "Used"), plain);
        assert_eq!(world.find(plain), [""; 0]);
    }
}

#[test]
fn a_password_that_a_handler_repeats_from_its_environment_is_never_stored() {
    let world = world();
    let name = "RepeatsEnvironment";
    let plain = "Vb8-from-the-environment";
    let mut resources = lookup();
    let handler = &mut resources["Handler"]["Properties"];
    handler["Environment"]["Variables"]["LOGIN"] = keep_secret(&world, name, plain);
    let code = handler["Code"]["ZipFile"].as_str().unwrap();
    handler["Code"]["ZipFile"] = json!(code.replace("'host-' + call", "__import__('os').environ['LOGIN']"));
    resources["Used"] = setting(&attribute("Lookup", "Host"));

    for round in 0..2 {
        resources["Lookup"]["Properties"]["Round"] = json!(round);
        world.deploy(Stack::with(name, &resources));
        assert_eq!(value(&world, name, "Used"), plain);
        assert_eq!(world.find(plain), [""; 0]);
    }
}

#[test]
fn drift_hides_a_secret_that_another_resource_repeats() {
    let world = world();
    let api = world.aws.api();
    let name = "DriftRepeats";
    let token = "Hk3vT9qLw2Zr";
    keep_secret(&world, name, token);
    let endpoint = format!("{{{{resolve:secretsmanager:{name}}}}}@example.com");
    world.deploy(Stack::with(
        name,
        &json!({
            "Topic": { "Type": "AWS::SNS::Topic", "Properties": { "DisplayName": "alarms" } },
            "Pager": { "Type": "AWS::SNS::Subscription", "Properties": {
                "TopicArn": { "Ref": "Topic" }, "Protocol": "email", "Endpoint": endpoint,
            } },
        }),
    ));
    run(api, &["drift", name, "--fail"]).shows("");

    let topic = world.physical_id(name, "Topic");
    let by_hand = [("TopicArn", topic.as_str()), ("AttributeName", "DisplayName"), ("AttributeValue", token)];
    api.query(Query::Sns, "SetTopicAttributes", &by_hand).unwrap();
    let report = run(api, &["drift", name]).shows("DisplayName");
    assert!(!report.contains(token), "{report}");
    assert_eq!(world.find(token), [""; 0]);
    world.destroy(name);
}

#[test]
fn a_revert_refuses_a_changed_parameter_beside_an_unknown_value() {
    let world = world();
    let api = world.aws.api();
    let name = "RevertBeside";
    let put = |colour: &str| {
        let parameter =
            json!({ "Name": "/revert/colour", "Type": "String", "Value": colour, "Overwrite": true });
        api.json(Json::Ssm, "PutParameter", &parameter).unwrap();
    };
    put("blue");
    world.deploy(Stack::new(name, &json!({
        "Parameters": { "Colour": { "Type": "AWS::SSM::Parameter::Value<String>", "Default": "/revert/colour" } },
        "Resources": { "Topic": { "Type": "AWS::SNS::Topic" }, "Used": setting(&json!({ "Fn::Sub": "${Topic}/${Colour}" })) },
    })));
    let before = value(&world, name, "Used");
    api.query(Query::Sns, "DeleteTopic", &[("TopicArn", &world.physical_id(name, "Topic"))]).unwrap();

    put("green");
    run(api, &["drift", name, "--revert", "--yes"]).refuses("Used");
    assert_eq!(value(&world, name, "Used"), before);

    put("blue");
    run(api, &["drift", name, "--revert", "--yes"]).shows("");
    assert_eq!(value(&world, name, "Used"), format!("{}/blue", world.physical_id(name, "Topic")));
}

#[test]
fn a_plain_no_echo_parameter_is_not_sent_and_the_commands_of_the_hint_work() {
    let world = world();
    let name = "PlainParameter";
    let plain = "typed-Wq4-on-the-line";
    let template = json!({
        "Parameters": { "Password": { "Type": "String", "NoEcho": true } },
        "Resources": { "Used": setting(&json!({ "Ref": "Password" })) },
    });
    let app = folder(&world, name, &Stack::new(name, &template).into());

    let said = run(world.aws.api(), &["deploy", text(&app), "--parameters", &format!("Password={plain}")])
        .refuses("create-secret --name PlainParameter/Password");
    assert!(!said.contains(plain) && !said.contains("rotate"), "{said}");
    assert_eq!(world.find(plain), [""; 0]);

    keep_secret(&world, "PlainParameter/Password", plain);
    run(world.aws.api(), &command_in(&said.replace('\'', ""), "cdkdctl deploy")).shows("deployed");
    assert_eq!(value(&world, name, "Used"), plain);
}

#[test]
fn the_hint_for_a_plain_no_echo_parameter_hides_the_secret_of_another_stack() {
    let world = world();
    let stack = |name: &str, is_token_secret: bool| {
        let parameters = json!({
            "Password": { "Type": "String", "NoEcho": true },
            "Token": { "Type": "String", "NoEcho": is_token_secret },
        });
        let resources = json!({ "Used": setting(&json!({ "Ref": "Token" })) });
        Stack::new(name, &json!({ "Parameters": parameters, "Resources": resources }))
    };
    let app = folder(&world, "HintOfTwo", &App::from([stack("HintFirst", false), stack("HintSecond", true)]));

    let mut command = vec!["deploy", text(&app)];
    for parameter in
        ["HintFirst:Password=typed-one", "HintFirst:Token=ordinary", "HintSecond:Token=typed-two"]
    {
        command.extend(["--parameters", parameter]);
    }
    let said = run(world.aws.api(), &command).refuses("HintFirst/Password");
    assert!(!said.contains("typed-"), "{said}");
    assert!(said.contains("HintFirst:Token=ordinary") && said.contains("HintSecond:Token=VALUE"), "{said}");
}

#[test]
fn a_scrub_finds_a_typed_url_and_names_its_upload() {
    let world = world();
    let name = "TypedUrl";
    let url = "postgres://shop:summer-rain@db.example.com/shop";
    keep_secret(&world, name, &json!({ "DATABASE_URL": url }).to_string());
    let reference = format!("{{{{resolve:secretsmanager:{name}:SecretString:DATABASE_URL::}}}}");
    let app = |typed: &str| {
        Stack::with(name, &json!({ "Read": setting(&json!(reference)), "Typed": setting(&json!(typed)) }))
    };
    let upload = world.upload(&app(url).into());
    world.run("cdkd-deploy", &json!({ "assembly": upload })).output();
    assert_eq!(world.run("cdkd-scrub", &json!({ "stacks": [name] })).word(), "left");

    world.deploy(app(&reference));
    let report = run(world.aws.api(), &["scrub", name]).shows(&upload);
    assert!(report.contains("searched only for secrets"), "{report}");
}

#[test]
fn later_scrubs_name_an_upload_with_a_secret_until_it_is_deleted() {
    let world = World::start(Options::default());
    let api = world.aws.api();
    let name = "StillUploaded";
    let url = "postgres://shop:winter-snow@db.example.com/shop";
    keep_secret(&world, name, &json!({ "DATABASE_URL": url }).to_string());
    let app = |typed: &str| Stack::with(name, &json!({ "Typed": setting(&json!(typed)) }));
    let upload = world.upload(&app(url).into());
    world.run("cdkd-deploy", &json!({ "assembly": upload })).output();
    world.deploy(app(&format!("{{{{resolve:secretsmanager:{name}:SecretString:DATABASE_URL::}}}}")));
    run(api, &["scrub"]).shows(&upload);

    let report = run(api, &["scrub", "--dry-run", "--fail"]).shows("but an upload still has");
    assert!(report.contains(&upload), "{report}");

    let (bucket, key) = upload.trim_start_matches("s3://").split_once('/').unwrap();
    for object in api.list_objects(bucket, key).unwrap() {
        api.delete_object(bucket, &object).unwrap();
    }
    run(api, &["scrub"]).shows("No secret in plain text was found.");
}

#[test]
fn an_attribute_that_names_a_resource_is_no_credential() {
    let world = world();
    let name = "NamedByToken";
    let mut resources = lookup();
    resources["Jobs"] = json!({ "Type": "AWS::SQS::Queue", "Properties": { "QueueName": attribute("Lookup", "AdminPassword") } });
    world.deploy(Stack::with(name, &resources));
    assert!(world.queue_lives(&world.physical_id(name, "Jobs")));

    assert_eq!(world.run("cdkd-scrub", &json!({ "stacks": [name] })).word(), "clean");
    assert_eq!(world.deploy(Stack::with(name, &resources)).word(), "unchanged");
}

#[test]
fn a_hidden_attribute_is_split_or_becomes_a_name_after_the_change_that_the_hint_asks_for() {
    let world = world();
    let name = "UsedLater";
    let password = attribute("Lookup", "AdminPassword");
    let mut resources = lookup();
    world.deploy(Stack::with(name, &resources));

    let part = setting(&json!({ "Fn::Select": [0, { "Fn::Split": ["-", password] }] }));
    let mut named = setting(&json!("hunter"));
    named["Properties"]["Name"] = password;
    for (user, code) in [(part, "InvalidIntrinsic"), (named, "SecretInIdentifier")] {
        resources["User"] = user;
        says(&world.try_deploy(Stack::with(name, &resources)).refused(code), &["change any property of"]);

        resources["Lookup"]["Properties"]["Round"] = json!(code);
        world.deploy(Stack::with(name, &resources));
        assert_eq!(value(&world, name, "User"), "hunter");
        assert_eq!(world.deploy(Stack::with(name, &resources)).word(), "unchanged");
    }
}
