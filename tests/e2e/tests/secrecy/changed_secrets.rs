//! Secrets whose values change between deploys, or through one.

use cdkd_e2e::{Handler, PARAMETER, Stack, says, setting, success, world, world_of_cloud_control};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::command_line::command::{folder, run, text};
use crate::deploys::turns::wait_until;

#[test]
fn a_rotated_secret_arrives_with_the_update_of_another_property() {
    let world = world();
    let api = world.aws.api();
    let app = |description: &str| {
        let mut parameter = setting(&json!("{{resolve:secretsmanager:turning}}"));
        parameter["Properties"]["Description"] = json!(description);
        Stack::with("Turning", &json!({ "P": parameter }))
    };
    api.json(
        Json::SecretsManager,
        "CreateSecret",
        &json!({ "Name": "turning", "SecretString": "before-the-turn" }),
    )
    .unwrap();
    world.deploy(app("one"));
    api.json(
        Json::SecretsManager,
        "PutSecretValue",
        &json!({ "SecretId": "turning", "SecretString": "after-the-turn" }),
    )
    .unwrap();
    assert_eq!(world.deploy(app("one")).word(), "unchanged");
    world.deploy(app("two"));
    assert_eq!(world.held("Turning"), "after-the-turn");
    assert_eq!(world.find("-the-turn"), [""; 0]);
}

#[test]
fn a_rollback_does_not_push_the_first_value_out_of_a_generated_secret() {
    let world = world_of_cloud_control();
    world.give_up_data();
    let api = world.aws.api();
    let app = |length: u32| {
        let properties = json!({ "Name": "regenerated", "Description": format!("of {length}"), "GenerateSecretString": { "PasswordLength": length } });
        let mut last = setting(&json!(format!("length {length}")));
        last["DependsOn"] = json!("S");
        Stack::with(
            "Regenerated",
            &json!({ "S": { "Type": "AWS::SecretsManager::Secret", "Properties": properties }, "P": last }),
        )
    };
    let value = |stage: &str| {
        let request = json!({ "SecretId": "regenerated", "VersionStage": stage });
        api.json(Json::SecretsManager, "GetSecretValue", &request).unwrap()["SecretString"].take()
    };
    world.deploy(app(20));
    let first = value("AWSCURRENT");
    let changed = folder(&world, "regenerated", &app(30).into());
    run(api, &["plan", text(&changed)]).shows("AWS generates a new value");

    world.fail(PARAMETER, "UPDATE", "length 30");
    let cause = world.try_deploy(app(30)).refused("ProvisioningFailed");
    says(&cause["details"]["rollback"], &["AWSPREVIOUS"]);
    assert_eq!(value("AWSPREVIOUS"), first);
    let described =
        api.json(Json::SecretsManager, "DescribeSecret", &json!({ "SecretId": "regenerated" })).unwrap();
    assert_eq!(described["Description"], "of 20");
    assert_eq!(world.held("Regenerated"), "length 20");
}

#[test]
fn a_rollback_returns_to_the_key_that_somebody_has_given_a_secret_by_hand() {
    let world = world_of_cloud_control();
    let api = world.aws.api();
    let app = |key: Option<&str>| {
        let mut resources = json!({
            "S": { "Type": "AWS::SecretsManager::Secret", "Properties": { "Name": "keyed-by-hand", "GenerateSecretString": {} } },
        });
        if let Some(key) = key {
            resources["S"]["Properties"]["KmsKeyId"] = json!(key);
            resources["Bad"] = setting(&json!("{{resolve:secretsmanager:absent}}"));
            resources["Bad"]["DependsOn"] = json!("S");
        }
        Stack::with("KeyedByHand", &resources)
    };
    let [by_hand, other] = [(); 2].map(|()| {
        let created = api.json(Json::Kms, "CreateKey", &json!({})).unwrap();
        created["KeyMetadata"]["Arn"].as_str().unwrap().to_owned()
    });
    world.deploy(app(None));

    let patch = json!([{ "op": "add", "path": "/KmsKeyId", "value": by_hand }]).to_string();
    let secret = world.physical_id("KeyedByHand", "S");
    let request =
        json!({ "TypeName": "AWS::SecretsManager::Secret", "Identifier": secret, "PatchDocument": patch });
    let current_key = || {
        api.json(Json::SecretsManager, "DescribeSecret", &json!({ "SecretId": secret })).unwrap()["KmsKeyId"]
            .take()
    };
    // AWS does not find a new key at once, so the first tries may fail.
    wait_until("the secret has the key", || {
        api.json(Json::CloudControl, "UpdateResource", &request).is_ok() && current_key() == *by_hand
    });

    for key in [&by_hand, &other] {
        let failure = world.try_deploy(app(Some(key))).refused("SecretNotFound");
        assert_eq!(failure["details"]["outcome"], "rolledBack", "{failure}");
        assert_eq!(current_key(), *by_hand);
    }
}

#[test]
fn a_secret_leaves_its_key_before_that_is_deleted() {
    let world = world_of_cloud_control();
    world.give_up_data();
    let api = world.aws.api();
    let app = |has_key: bool, version: &str| {
        let mut resources = json!({
            "S": { "Type": "AWS::SecretsManager::Secret", "Properties": { "Name": "rekeyed", "GenerateSecretString": { "PasswordLength": 20 } } },
            "P": setting(&json!(version)),
        });
        resources["P"]["DependsOn"] = json!("S");
        if has_key {
            resources["Key"] = json!({ "Type": "AWS::KMS::Key" });
            resources["S"]["Properties"]["KmsKeyId"] = json!({ "Fn::GetAtt": ["Key", "Arn"] });
        }
        Stack::with("Rekeyed", &resources)
    };
    let ask =
        |action: &str| api.json(Json::SecretsManager, action, &json!({ "SecretId": "rekeyed" })).unwrap();
    let has_own_key = || ask("DescribeSecret")["KmsKeyId"].as_str().is_some_and(|key| key.contains(":key/"));
    world.deploy(app(false, "first"));
    let value = ask("GetSecretValue")["SecretString"].take();

    world.fail(PARAMETER, "UPDATE", "refused");
    let failed = world.try_deploy(app(true, "refused"));
    assert!(!has_own_key());
    assert!(failed.says("rolledBack"));

    world.deploy(app(true, "second"));
    assert!(has_own_key());

    world.deploy(app(false, "second"));
    assert!(!has_own_key());
    assert_eq!(ask("GetSecretValue")["SecretString"], value);
    assert_eq!(world.deploy(app(false, "second")).word(), "unchanged");
}

#[test]
fn a_rollback_gives_the_user_of_a_hidden_value_what_the_restored_resource_returns() {
    let world = world_of_cloud_control();
    let handler = Handler::new(&world, "hidden-back", |event| {
        let value = format!("hidden-value-{}", event["ResourceProperties"]["Version"].as_str().unwrap());
        Some(success(event, "thing", &json!({ "NoEcho": true, "Data": { "Out": value } })))
    });
    let app = |version: u32| {
        let thing = json!({ "Type": "Custom::Thing", "Properties": { "ServiceToken": handler.token, "Version": version } });
        let mut last = setting(&json!(format!("last of {version}")));
        last["DependsOn"] = json!("P");
        Stack::with(
            "HiddenBack",
            &json!({ "Thing": thing, "P": setting(&json!({ "Fn::GetAtt": ["Thing", "Out"] })), "Last": last }),
        )
    };
    world.deploy(app(1));
    world.fail(PARAMETER, "UPDATE", "last of 2");
    assert!(world.try_deploy(app(2)).says("rolledBack"));
    assert_eq!(world.held("HiddenBack"), "hidden-value-1");
    assert_eq!(world.deploy(app(1)).word(), "unchanged");
    assert_eq!(world.find("hidden-value-"), [""; 0]);
}

#[test]
fn a_search_for_secrets_does_not_ask_for_one_that_a_plan_has_yet_to_create() {
    let world = world();
    let reference = json!({ "Fn::Sub": "{{resolve:secretsmanager:${S}:SecretString:::}}" });
    let app = Stack::with(
        "Unborn",
        &json!({ "S": { "Type": "AWS::SecretsManager::Secret" }, "P": setting(&reference) }),
    );
    world.deploy_with(app, json!({ "options": { "dryRun": true } })).output();
    let rule = cdkd_fault_proxy::FaultRule::on("secretsmanager", "ListSecretVersionIds").body("known after");
    let refusal = world.rule(rule.answer(400, "ValidationException", "Invalid name."));
    world.run("cdkd-scrub", &json!({ "dryRun": true })).output();
    assert_eq!(refusal.fired(), 0);
}

#[test]
fn a_deleted_secret_does_not_block_a_change_of_tags() {
    let world = world_of_cloud_control();
    let api = world.aws.api();
    let app = |value: &str, commit: &str| {
        let mut parameter = setting(&json!(value));
        parameter["Properties"]["Tags"] = json!({ "commit": commit });
        Stack::with("Bereft", &json!({ "P": parameter }))
    };
    api.json(
        Json::SecretsManager,
        "CreateSecret",
        &json!({ "Name": "going", "SecretString": "soon-to-be-gone" }),
    )
    .unwrap();
    world.deploy(app("{{resolve:secretsmanager:going}}", "first"));
    api.json(
        Json::SecretsManager,
        "DeleteSecret",
        &json!({ "SecretId": "going", "ForceDeleteWithoutRecovery": true }),
    )
    .unwrap();
    world.deploy(app("plain", "second"));
    let request = json!({ "ResourceType": "Parameter", "ResourceId": world.physical_id("Bereft", "P") });
    let tags = api.json(Json::Ssm, "ListTagsForResource", &request).unwrap().to_string();
    assert!(tags.contains("second") && tags.contains("cdkd:stack"), "{tags}");
    assert_eq!(world.find("soon-to-be-gone"), [""; 0]);
}

#[test]
fn a_secret_that_the_run_has_made_is_awaited() {
    let world = world();
    let name = "FreshSecret";
    world.change_settings(&json!({ "stale_secret_reads": 2 }));

    let resources = json!({
        "Secret": { "Type": "AWS::SecretsManager::Secret", "Properties": { "GenerateSecretString": { "PasswordLength": 23, "ExcludePunctuation": true } } },
        "P": setting(&json!({ "Fn::Sub": "{{resolve:secretsmanager:${Secret}}}" })),
    });
    world.deploy(Stack::with(name, &resources));
    assert_eq!(world.held(name).len(), 23);
}

#[test]
fn a_stale_read_of_an_attribute_store_loses_no_response() {
    let world = world();
    let name = "StaleStore";
    let password = |round: &str| format!("password-of-round-{round}");
    let handler = Handler::new(&world, "stale-store", move |event| {
        let data = json!({ "Password": password(event["ResourceProperties"]["Round"].as_str()?) });
        Some(success(event, "kept", &json!({ "NoEcho": true, "Data": data })))
    });
    world.change_settings(&json!({ "stale_secret_reads": 2 }));

    for round in ["one", "two", "three"] {
        let resources = json!({
            "Login": { "Type": "Custom::Login", "Properties": { "ServiceToken": handler.token, "Round": round } },
            "P": setting(&json!({ "Fn::GetAtt": ["Login", "Password"] })),
        });
        world.deploy(Stack::with(name, &resources));
        assert_eq!(world.held(name), password(round));
    }
}

#[test]
fn an_attribute_that_the_app_uses_as_a_secret_is_one() {
    let world = world();
    let api = world.aws.api();
    let data = json!({ "Data": { "Value": "Zq7-drawn-by-a-handler", "Other": "Zq7-used-only-later", "Host": "plain-host" } });
    let handler = Handler::new(&world, "drawing", move |event| Some(success(event, "drawn", &data)));
    let secret = |name: &str| {
        let properties =
            json!({ "Name": format!("drawn/{name}"), "SecretString": { "Fn::GetAtt": ["Draw", name] } });
        json!({ "Type": "AWS::SecretsManager::Secret", "Properties": properties })
    };
    let value = |name: &str| {
        api.json(Json::SecretsManager, "GetSecretValue", &json!({ "SecretId": format!("drawn/{name}") }))
            .unwrap()["SecretString"]
            .clone()
    };
    let mut resources = json!({ "Draw": { "Type": "Custom::Draw", "Properties": { "ServiceToken": handler.token } }, "First": secret("Value") });
    world.deploy(Stack::with("Drawn", &resources));
    assert_eq!(value("Value"), "Zq7-drawn-by-a-handler");
    assert_eq!(world.aws.objects_with("Zq7-drawn").unwrap(), [""; 0]);
    assert_eq!(world.row("Drawn", "Draw")["attributes"]["Host"], "plain-host");

    // The handler is not asked again, so the deploy moves the value that is on record.
    resources["Second"] = secret("Other");
    world.deploy(Stack::with("Drawn", &resources));
    assert!(!world.record("Drawn").to_string().contains("Zq7-used"));
    assert_eq!(world.deploy(Stack::with("Drawn", &resources)).word(), "unchanged");
    assert_eq!(value("Other"), "Zq7-used-only-later");
}

#[test]
fn a_rollback_fails_if_a_resource_keeps_a_value_that_the_handler_no_longer_has() {
    let world = world_of_cloud_control();
    let calls = std::sync::atomic::AtomicU32::new(0);
    let handler = Handler::new(&world, "fickle", move |event| {
        let call = calls.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        Some(success(event, "fickle", &json!({ "Data": { "Host": format!("host-{call}") } })))
    });
    let app = |release: &str| {
        let mut last = setting(&json!(release));
        last["DependsOn"] = json!("P");
        let fickle = json!({ "Type": "Custom::Fickle", "Properties": { "ServiceToken": handler.token, "Release": release } });
        Stack::with(
            "Fickle",
            &json!({ "C": fickle, "P": setting(&json!({ "Fn::GetAtt": ["C", "Host"] })), "Last": last }),
        )
    };
    world.deploy(app("fickle-good"));
    world.fail(PARAMETER, "UPDATE", "fickle-bad");
    let failed = world.try_deploy(app("fickle-bad"));
    assert!(
        !failed.says("rolledBack") && failed.says("another Host, while `P` still has the earlier one"),
        "{}",
        failed.outcome
    );
    world.deploy(app("fickle-good"));
    assert_eq!(world.held("Fickle"), "host-2");
}

#[test]
fn an_attribute_that_another_stack_uses_as_a_secret_is_one() {
    let world = world();
    let data = json!({ "Data": { "One": "Zq8-imported-afar", "Two": "Zq8-read-afar" } });
    let handler = Handler::new(&world, "afar", move |event| Some(success(event, "afar", &data)));
    let attribute = |name: &str| json!({ "Fn::GetAtt": ["Draw", name] });
    let producer = json!({
        "Resources": { "Draw": { "Type": "Custom::Draw", "Properties": { "ServiceToken": handler.token } } },
        "Outputs": { "One": { "Value": attribute("One"), "Export": { "Name": "afar" } }, "Two": { "Value": attribute("Two") } },
    });
    let secret = |name: &str, value| json!({ "Type": "AWS::SecretsManager::Secret", "Properties": { "Name": name, "SecretString": value } });
    let secrets = json!({
        "One": secret("afar/one", json!({ "Fn::ImportValue": "afar" })),
        "Two": secret("afar/two", json!({ "Fn::GetStackOutput": { "StackName": "Drawer", "OutputName": "Two" } })),
    });
    world.deploy([Stack::new("Drawer", &producer), Stack::with("Keeper", &secrets).after(&["Drawer"])]);

    for (name, value) in [("afar/one", "Zq8-imported-afar"), ("afar/two", "Zq8-read-afar")] {
        let stored =
            world.aws.api().json(Json::SecretsManager, "GetSecretValue", &json!({ "SecretId": name }));
        assert_eq!(stored.unwrap()["SecretString"], value);
        assert_eq!(world.aws.objects_with(value).unwrap(), [""; 0]);
    }
}

#[test]
fn an_earlier_attribute_becomes_a_secret_when_another_stack_begins_to_use_it_as_one() {
    let world = world();
    let data = json!({ "Data": { "One": "Zq8-exported-before", "Two": "Zq8-exported-later" } });
    let handler = Handler::new(&world, "later", move |event| Some(success(event, "later", &data)));
    let producer = |names: &[&str]| {
        let output = |name: &&str| {
            (
                name.to_string(),
                json!({ "Value": { "Fn::GetAtt": ["Draw", name] }, "Export": { "Name": format!("later-{name}") } }),
            )
        };
        let resources =
            json!({ "Draw": { "Type": "Custom::Draw", "Properties": { "ServiceToken": handler.token } } });
        Stack::new(
            "LateDrawer",
            &json!({ "Resources": resources, "Outputs": names.iter().map(output).collect::<Value>() }),
        )
    };
    let secret = |name: &str| {
        let properties = json!({ "Name": format!("later/{name}"), "SecretString": { "Fn::ImportValue": format!("later-{name}") } });
        json!({ "Type": "AWS::SecretsManager::Secret", "Properties": properties })
    };
    let app = || {
        let keeper = Stack::with("LateKeeper", &json!({ "One": secret("One"), "Two": secret("Two") }));
        [producer(&["One", "Two"]), keeper.after(&["LateDrawer"])]
    };
    world.deploy(producer(&["One"]));
    world.deploy(app());
    assert_eq!(world.deploy(app()).word(), "unchanged");

    for (name, value) in [("later/One", "Zq8-exported-before"), ("later/Two", "Zq8-exported-later")] {
        let stored =
            world.aws.api().json(Json::SecretsManager, "GetSecretValue", &json!({ "SecretId": name }));
        assert_eq!(stored.unwrap()["SecretString"], value);
        for stack in ["LateDrawer", "LateKeeper"] {
            assert!(!world.record(stack).to_string().contains(value), "{}", world.record(stack));
        }
    }
    // The versions from before have the values until the next scrub.
    world.run("cdkd-scrub", &json!({})).output();
    assert_eq!(world.aws.objects_with("Zq8-exported").unwrap(), [""; 0]);
    assert_eq!(handler.seen().len(), 1);
}
