//! Resources that a deploy imports, and that differ from the app or have companions.

use cdkd_e2e::{App, Handler, PARAMETER, QUEUE, Stack, World, success, world, world_of_cloud_control};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::command_line::command::{command_in, folder, run, text};
use crate::ownership::new_owners::import_into_cloudformation;
use crate::resources::lifecycle::resources::{resource, table};
use crate::resources::neighbours::last_after;
use crate::rollbacks::restored::retained;

#[test]
fn an_imported_table_gets_the_stream_that_it_lacks() {
    let world = world();
    let api = world.aws.api();
    let mut orders = table("id");
    orders["Properties"]["TableName"] = json!("without-a-stream");
    api.json(Json::DynamoDb, "CreateTable", &orders["Properties"]).unwrap();
    orders["Properties"]["StreamSpecification"] = json!({ "StreamViewType": "KEYS_ONLY" });
    let import = json!({ "adopt": { "Streamless": { "Orders": "without-a-stream" } } });
    world
        .deploy_with(Stack::with("Streamless", &json!({ "Orders": table("another-key") })), import.clone())
        .refused("CannotAdopt");
    let stream = cdkd_e2e::setting(&json!({ "Fn::GetAtt": ["Orders", "StreamArn"] }));
    let app = || Stack::with("Streamless", &json!({ "Orders": orders, "P": stream }));
    world.deploy_with(app(), import).output();
    assert_eq!(api.table("without-a-stream").unwrap().unwrap()["LatestStreamArn"], world.held("Streamless"));
    assert_eq!(world.deploy(app()).word(), "unchanged");
}

#[test]
fn p35_an_imported_log_group_outlives_its_log_retention() {
    let world = world();
    world.aws.api().json(Json::Logs, "CreateLogGroup", &json!({ "logGroupName": "/migrated" })).unwrap();
    let handler =
        Handler::new(&world, "log-retention", |event| Some(success(event, "/migrated", &json!({}))));
    let properties =
        json!({ "ServiceToken": handler.token, "LogGroupName": "/migrated", "RemovalPolicy": "destroy" });
    world.deploy(Stack::with(
        "Migrated",
        &json!({ "Retention": { "Type": "Custom::LogRetention", "Properties": properties } }),
    ));
    let group = json!({ "Type": "AWS::Logs::LogGroup", "Properties": { "LogGroupName": "/migrated" } });
    let input =
        json!({ "adopt": { "Migrated": { "Group": "/migrated" } }, "options": { "onDataLoss": "refuse" } });
    assert_eq!(
        world.deploy_with(Stack::with("Migrated", &json!({ "Group": group })), input).word(),
        "deployed"
    );
    assert_eq!(handler.take(), ["Create"]);
}

#[test]
fn a_failed_deploy_gives_an_imported_queue_its_own_timeout_back() {
    let world = world_of_cloud_control();
    let api = world.aws.api();
    let request = json!({ "QueueName": "patient", "Attributes": { "VisibilityTimeout": "77" } });
    let url = api.json(Json::Sqs, "CreateQueue", &request).unwrap()["QueueUrl"].take();
    let app = |text: &str| {
        let queue = json!({ "Type": QUEUE, "Properties": { "VisibilityTimeout": 5 } });
        Stack::with("Patient", &json!({ "Q": queue, "P": last_after("Q", text) }))
    };
    let timeout = || api.queue(url.as_str().unwrap()).unwrap().unwrap()["VisibilityTimeout"].clone();
    let import = || json!({ "adopt": { "Patient": { "Q": url } } });
    world.fail(PARAMETER, "CREATE", "impatient");
    assert!(world.deploy_with(app("impatient"), import()).says("rolledBack"));
    assert_eq!(timeout(), "77");
    world.deploy_with(app("imported"), import()).output();
    assert_eq!(timeout(), "5");
}

#[test]
fn an_import_shows_and_makes_its_differences_and_a_rollback_restores_them() {
    const TYPED: &str = "Zq7-typed-in-the-console";
    let world = world();
    let api = world.aws.api();
    let by_hand = json!({ "Name": "/found", "Type": "String", "Value": TYPED, "Tags": [{ "Key": "owner", "Value": "ops" }] });
    api.json(Json::Ssm, "PutParameter", &by_hand).unwrap();
    api.json(Json::Logs, "CreateLogGroup", &json!({ "logGroupName": "/found" })).unwrap();
    let live = || {
        let tags = api
            .json(
                Json::Ssm,
                "ListTagsForResource",
                &json!({ "ResourceType": "Parameter", "ResourceId": "/found" }),
            )
            .unwrap();
        let retention = api.log_group("/found").unwrap().unwrap()["retentionInDays"].clone();
        json!([
            api.parameter("/found").unwrap().unwrap()["Value"],
            retention,
            tags["TagList"].as_array().unwrap().len()
        ])
    };

    let mut resources = json!({ "Q": { "Type": QUEUE } });
    world.deploy(Stack::with("Found", &resources));
    resources["P"] = json!({ "Type": PARAMETER, "Properties": { "Name": "/found", "Type": "String", "Value": "of the app", "Tags": { "team": "shop" } } });
    resources["Logs"] = json!({ "Type": "AWS::Logs::LogGroup", "Properties": { "LogGroupName": "/found", "RetentionInDays": 7 } });
    let app = folder(&world, "found", &Stack::with("Found", &resources).into());
    let with_imports = |words: &[&str]| {
        run(
            api,
            &[words, &[text(&app), "--adopt", "Found:P=/found", "--adopt", "Found:Logs=/found"]].concat(),
        )
    };

    let plan = with_imports(&["plan"]);
    assert!(
        plan.result.contains(r#"Value: (not shown) → "of the app""#)
            && plan.result.contains("RetentionInDays"),
        "{}",
        plan.result
    );
    with_imports(&["deploy"]).refuses("may delete its data sooner");
    assert_eq!(live(), json!([TYPED, null, 1]));

    with_imports(&["deploy", "--allow-data-loss=Found.Logs"]).shows("deployed");
    assert_eq!(live(), json!(["of the app", 7, 2]));
    assert_eq!(world.deploy(Stack::with("Found", &resources)).word(), "unchanged");
    assert_eq!(world.aws.objects_with(TYPED).unwrap(), [""; 0]);

    run(api, &["rollback", "Found", "--yes"]).shows("deployed");
    assert_eq!(live(), json!([TYPED, null, 1]));
}

#[test]
fn the_deploy_after_a_pure_import_is_undone_by_going_back_to_before_the_import() {
    let world = world();
    let api = world.aws.api();
    api.json(Json::Ssm, "PutParameter", &json!({ "Name": "/pure", "Type": "String", "Value": "by hand" }))
        .unwrap();
    let live = || api.parameter("/pure").unwrap().unwrap()["Value"].clone();
    let mut resources = json!({ "Q": { "Type": QUEUE } });
    world.deploy(Stack::with("Pure", &resources));
    resources["P"] = json!({ "Type": PARAMETER, "Properties": { "Name": "/pure", "Type": "String", "Value": "of the app" } });
    world
        .deploy_with(
            Stack::with("Pure", &resources),
            json!({ "importOnly": true, "adopt": { "Pure": { "P": "/pure" } } }),
        )
        .output();
    assert_eq!(live(), "by hand");

    let mut failing = resources.clone();
    failing["Last"] = last_after("P", "pure-fails");
    world.fail(PARAMETER, "CREATE", "pure-fails");
    assert!(world.try_deploy(Stack::with("Pure", &failing)).says("rolledBack"));
    assert_eq!(live(), "by hand");

    world.deploy(Stack::with("Pure", &resources));
    assert_eq!(live(), "of the app");
    let refusal = run(api, &["rollback", "Pure", "--yes"]).refuses("CannotRollBack");
    run(api, &[&command_in(&refusal, "cdkdctl rollback")[..], &["--yes"]].concat()).shows("deployed");
    assert_eq!(live(), "by hand");
}

#[test]
fn two_runs_at_once_do_not_import_the_same_table() {
    let world = world();
    let table = existing_table(&world, "wanted-at-once");
    let executions = ["AtOnceA", "AtOnceB"].map(|name| {
        world.start_deploy(
            Stack::with(name, &json!({ "T": table })),
            json!({ "adopt": { name: { "T": "wanted-at-once" } } }),
        )
    });
    let codes =
        executions.map(|execution| world.aws.api().wait(&execution).unwrap().cause_json()["code"].clone());
    assert!(codes.contains(&json!("CannotAdopt")), "{codes:?}");
    let owners = ["AtOnceA", "AtOnceB"].map(|name| {
        world.record_in(name, "us-east-1").is_some_and(|record| record["resources"].get("T").is_some())
    });
    assert_ne!(owners, [true, true]);
}

#[test]
fn a_table_on_demand_that_is_imported_as_a_provisioned_one_gets_its_capacity() {
    let world = world();
    let api = world.aws.api();
    let mut orders = table("id");
    orders["Properties"]["TableName"] = json!("on-demand");
    api.json(Json::DynamoDb, "CreateTable", &orders["Properties"]).unwrap();

    orders["Properties"].as_object_mut().unwrap().remove("BillingMode").unwrap();
    orders["Properties"]["ProvisionedThroughput"] =
        json!({ "ReadCapacityUnits": 7, "WriteCapacityUnits": 3 });
    let app = || Stack::with("Provisioned", &json!({ "Orders": orders }));
    world.deploy_with(app(), json!({ "adopt": { "Provisioned": { "Orders": "on-demand" } } })).output();
    world.deploy(app());

    let found = api.table("on-demand").unwrap().unwrap();
    assert_ne!(found["BillingModeSummary"]["BillingMode"], "PAY_PER_REQUEST");
    assert_eq!(found["ProvisionedThroughput"]["ReadCapacityUnits"], 7);
    assert_eq!(world.deploy(app()).word(), "unchanged");
}

#[test]
fn retained_resources_with_fixed_names_are_imported_if_they_exist() {
    let world = world();
    let api = world.aws.api();
    let group = |name: &str| resource("AWS::Logs::LogGroup", &json!({ "LogGroupName": name }));
    let mut orders = table("id");
    orders["Properties"]["TableName"] = json!("found-orders");
    api.json(Json::DynamoDb, "CreateTable", &orders["Properties"]).unwrap();
    let item = json!({ "TableName": "found-orders", "Item": { "id": { "S": "1" } } });
    api.json(Json::DynamoDb, "PutItem", &item).unwrap();
    for name in ["/found/kept", "/found/unkept"] {
        api.json(Json::Logs, "CreateLogGroup", &json!({ "logGroupName": name })).unwrap();
    }
    let resources = json!({
        "Orders": retained(orders), "Logs": retained(group("/found/kept")), "Fresh": retained(group("/found/fresh")),
    });
    let app = folder(&world, "found", &Stack::with("Found", &resources).into());
    let app = text(&app);

    run(api, &["plan", app]).refuses("`--import-existing-resources`");
    let plan = run(api, &["plan", app, "--import-existing-resources"]).shows("1 to create, 2 to adopt");
    run(api, &command_in(&plan, "cdkdctl deploy --plan")).shows("1 created, 2 adopted");
    let items = api.json(Json::DynamoDb, "Scan", &json!({ "TableName": "found-orders" })).unwrap();
    assert_eq!(items["Count"], 1);
    run(api, &["deploy", app, "--import-existing-resources"]).shows("unchanged");

    let import = |logs: Value| {
        world.deploy_with(
            Stack::with("FoundToo", &json!({ "Logs": logs })),
            json!({ "importExistingResources": true }),
        )
    };
    let of_other_stack = import(retained(group("/found/kept")));
    of_other_stack.refused("CannotAdopt");
    assert!(of_other_stack.says("belongs to Found"), "{}", of_other_stack.outcome);
    let not_retained = import(group("/found/unkept"));
    not_retained.refused("ProvisioningFailed");
    assert!(not_retained.says("--adopt FoundToo:Logs=/found/unkept"), "{}", not_retained.outcome);
    assert_eq!(import(retained(group("/found/unkept"))).word(), "deployed");
}

/// Creates a table outside of any stack, and returns it as the resource of a template.
fn existing_table(world: &World, name: &str) -> Value {
    let mut orders = retained(table("id"));
    orders["Properties"]["TableName"] = json!(name);
    world.aws.api().json(Json::DynamoDb, "CreateTable", &orders["Properties"]).unwrap();
    orders
}

#[test]
fn a_table_of_cloudformation_is_not_imported_if_a_log_group_has_its_name() {
    let world = world();
    let name = "namesake";
    world.aws.api().json(Json::Logs, "CreateLogGroup", &json!({ "logGroupName": name })).unwrap();
    let group = resource("AWS::Logs::LogGroup", &json!({ "LogGroupName": name }));
    import_into_cloudformation(&world, "NamesakeLogs", group, "LogGroupName");
    let orders = existing_table(&world, name);
    let import = |options: Value| {
        world.deploy_with(
            Stack::with("Namesake", &json!({ "Orders": orders })),
            json!({ "importExistingResources": true, "options": options }),
        )
    };

    // The log group alone does not stand in the way.
    import(json!({ "dryRun": true })).output();

    import_into_cloudformation(&world, "NamesakeTable", orders.clone(), "TableName");
    let refused = import(json!({}));
    refused.refused("CannotAdopt");
    assert!(refused.says("the CloudFormation stack `NamesakeTable`"), "{}", refused.outcome);
}

#[test]
fn two_stacks_of_a_run_do_not_import_the_same_table() {
    let world = world();
    let resources = json!({ "Orders": existing_table(&world, "wanted-twice") });
    let app = || App::from([Stack::with("WantsFirst", &resources), Stack::with("WantsToo", &resources)]);
    let id = json!({ "Orders": "wanted-twice" });

    for input in
        [json!({ "importExistingResources": true }), json!({ "adopt": { "WantsFirst": id, "WantsToo": id } })]
    {
        let refused = world.deploy_with(app(), input);
        refused.refused("CannotAdopt");
        assert!(refused.says("in the same run"), "{}", refused.outcome);
    }
}

#[test]
fn the_deploy_after_a_pure_import_shortens_no_retention_without_consent() {
    let world = world();
    let api = world.aws.api();
    api.json(Json::Logs, "CreateLogGroup", &json!({ "logGroupName": "/forever" })).unwrap();
    let group = resource("AWS::Logs::LogGroup", &json!({ "LogGroupName": "/forever", "RetentionInDays": 7 }));
    let app = || Stack::with("Forever", &json!({ "Logs": group }));
    world
        .deploy_with(app(), json!({ "importOnly": true, "adopt": { "Forever": { "Logs": "/forever" } } }))
        .output();

    world.try_deploy(app()).refused("DataLossRefused");
    world.deploy_with(app(), json!({ "allowDataLoss": ["Forever.Logs"] })).output();
    assert_eq!(world.deploy(app()).word(), "unchanged");
}
