//! A rollback returns the same resources with their data, and deletes only what the rolled-back runs have created.

use cdkd_e2e::{
    App, PARAMETER, QUEUE, Stack, World, consumer, producer, setting, world, world_of_cloud_control,
};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::command_line::command::{folder, run, run_as_printed, run_hinted, text};
use crate::deploys::nested::nested;
use crate::resources::lifecycle::resources::table;

pub fn queue() -> Value {
    json!({ "Type": QUEUE })
}

pub fn retained(mut resource: Value) -> Value {
    resource["DeletionPolicy"] = json!("Retain");
    resource["UpdateReplacePolicy"] = json!("Retain");
    resource
}

/// Returns a stack with these resources, and with a parameter that has a value.
pub fn stack(name: &str, value: &Value, resources: &Value) -> Stack {
    let mut resources = resources.clone();
    resources["P"] = setting(value);
    Stack::with(name, &resources)
}

/// Puts a message into a queue of a stack, and returns the URL of the queue.
pub fn mark(world: &World, stack: &str, id: &str) -> String {
    let url = world.physical_id(stack, id);
    world
        .aws
        .api()
        .json(Json::Sqs, "SendMessage", &json!({ "QueueUrl": url, "MessageBody": "marker" }))
        .unwrap();
    url
}

/// Whether a logical id has the queue with this URL, and that still has its message.
pub fn has_marker(world: &World, stack: &str, id: &str, url: &str) -> bool {
    world.physical_id(stack, id) == url && world.aws.api().receive_messages(url).unwrap() == ["marker"]
}

#[test]
fn a_retained_table_returns_after_it_has_got_a_new_key() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let app = |key: &str| {
        stack("RestoredKey", &json!({ "Ref": "Orders" }), &json!({ "Orders": retained(table(key)) }))
    };
    world.deploy(app("one"));
    let first = world.physical_id("RestoredKey", "Orders");
    let changed = folder(&world, "restored-key", &app("two").into());
    run(api, &["plan", text(&changed)]).shows("the app gets an empty one; the old one stays in AWS");
    let replaced = world.deploy(app("two"));
    let second = world.physical_id("RestoredKey", "Orders");

    let plan = run(api, &["rollback", "RestoredKey", "--dry-run"]).shows("returns with its data");
    assert!(plan.contains(&format!("`{second}`")), "{plan}");
    assert!(!plan.contains("their data is not restored"), "the first table was retained: {plan}");
    run(api, &["rollback", "RestoredKey", "--yes"]).shows("deployed");
    assert_eq!(
        [world.physical_id("RestoredKey", "Orders"), world.held("RestoredKey")],
        [first.clone(), first.clone()]
    );
    assert!(api.table(&first).unwrap().is_some());
    assert_eq!(world.deploy(app("one")).word(), "unchanged");

    run(api, &["rollback", "--to", replaced.name(), "--yes"]).shows("deployed");
    assert_eq!(world.held("RestoredKey"), second);
    api.json(Json::DynamoDb, "DeleteTable", &json!({ "TableName": first })).unwrap();
    run(api, &["rollback", "RestoredKey", "--dry-run"]).shows("is created empty");
    run(api, &["rollback", "RestoredKey", "--yes"]).shows("deployed");
    assert!(![first, second].contains(&world.held("RestoredKey")));
}

#[test]
fn a_retained_queue_returns_with_the_properties_of_the_deploy() {
    let world = world();
    world.give_up_data();
    let with = |properties: Value| {
        let queue = retained(json!({ "Type": QUEUE, "Properties": properties }));
        stack("RestoredQueue", &json!("x"), &json!({ "Q": queue, "Lost": self::queue() }))
    };
    let first = world.deploy(with(json!({ "VisibilityTimeout": 31 })));
    let url = mark(&world, "RestoredQueue", "Q");
    world.deploy(with(json!({ "VisibilityTimeout": 32, "DelaySeconds": 7 })));
    world.deploy(stack("RestoredQueue", &json!("x"), &json!({})));

    let api = world.aws.api();
    let plan = run(api, &["rollback", "--to", first.name(), "--dry-run"]).shows("returns with its data");
    assert!(plan.contains("is created empty"), "{plan}");
    run(api, &["rollback", "--to", first.name(), "--yes"]).shows("deployed");
    let asked = json!({ "QueueUrl": url, "AttributeNames": ["VisibilityTimeout", "DelaySeconds"] });
    assert_eq!(
        api.json(Json::Sqs, "GetQueueAttributes", &asked).unwrap()["Attributes"],
        json!({ "VisibilityTimeout": "31", "DelaySeconds": "0" })
    );
    assert!(has_marker(&world, "RestoredQueue", "Q", &url));
}

#[test]
fn an_imported_queue_stays_also_if_an_earlier_run_has_imported_it() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let create = |name: &str| {
        api.json(Json::Sqs, "CreateQueue", &json!({ "QueueName": name })).unwrap()["QueueUrl"].clone()
    };
    let url = create("restored-imported");
    create("restored-taken");
    let named = |name: &str| json!({ "Type": QUEUE, "Properties": { "QueueName": name } });
    world.deploy(stack("RestoredImport", &json!("one"), &json!({})));
    let mut broken = named("restored-taken");
    broken["DependsOn"] = json!("Q");
    let adopt = json!({ "adopt": { "RestoredImport": { "Q": url } }, "options": { "rollback": false } });
    let resources = json!({ "Q": named("restored-imported"), "Broken": broken });
    world
        .deploy_with(stack("RestoredImport", &json!("two"), &resources), adopt.clone())
        .refused("ProvisioningFailed");
    let resources = json!({ "Q": named("restored-imported"), "New": queue() });
    world.deploy_with(stack("RestoredImport", &json!("two"), &resources), adopt).output();
    let created = world.physical_id("RestoredImport", "New");

    run(api, &["rollback", "RestoredImport", "--yes"]).shows("because it was imported");
    assert!(world.queue_lives(url.as_str().unwrap()) && !world.queue_lives(&created));
    assert_eq!(world.held("RestoredImport"), "one");
}

#[test]
fn a_move_between_stacks_is_rolled_back_only_in_both() {
    let world = world();
    let api = world.aws.api();
    let app = |in_a: Value, in_b: Value| {
        App::from(stack("RestoredFrom", &json!("a"), &in_a)).stack(stack("RestoredTo", &json!("b"), &in_b))
    };
    world.deploy(app(json!({ "Q": queue() }), json!({})));
    let url = mark(&world, "RestoredFrom", "Q");
    world.deploy_with(app(json!({}), json!({ "Q": queue() })), json!({ "moveResources": "auto" })).output();

    let refusal =
        run(api, &["rollback", "RestoredFrom", "--yes"]).refuses("rollback RestoredFrom RestoredTo");
    run(api, &["rollback", "RestoredTo", "--yes"]).refuses("was moved from");
    assert_eq!(world.queues("RestoredFrom"), 1);
    run_as_printed(api, &refusal, "cdkdctl rollback").shows("deployed");
    assert!(has_marker(&world, "RestoredFrom", "Q", &url));
}

#[test]
fn a_queue_leaves_the_id_of_a_deleted_one_again() {
    let world = world();
    world.give_up_data();
    let deploy = |ids: &[&str], input: Value| {
        let queues: serde_json::Map<_, _> = ids.iter().map(|&id| (id.to_owned(), queue())).collect();
        let done = world.deploy_with(stack("RestoredIds", &json!("x"), &queues.into()), input);
        done.output();
        done
    };
    let first = deploy(&["Main", "Orders"], json!({}));
    let orders = mark(&world, "RestoredIds", "Orders");
    deploy(&["Orders"], json!({}));
    deploy(&["Main"], json!({ "moveResources": "auto" }));
    deploy(&["Main", "Orders"], json!({}));
    let newer = world.physical_id("RestoredIds", "Orders");

    run(world.aws.api(), &["rollback", "--to", first.name(), "--yes"]).shows("deployed");
    assert!(has_marker(&world, "RestoredIds", "Orders", &orders));
    assert!(![&orders, &newer].contains(&&world.physical_id("RestoredIds", "Main")));
    assert!(!world.queue_lives(&newer));
}

#[test]
fn a_pruned_stack_comes_back_with_what_was_retained_or_has_moved() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let stays = || App::from(stack("RestoredStays", &json!("x"), &json!({})));
    let delayed = json!({ "Type": QUEUE, "Properties": { "VisibilityTimeout": 44 } });
    let resources = json!({ "Kept": retained(queue()), "Lost": queue(), "Moved": delayed });
    let named = json!({ "appName": "restored" });
    world.deploy_with(stays().stack(stack("RestoredPruned", &json!("y"), &resources)), named).output();
    let [kept, lost, moved] = ["Kept", "Lost", "Moved"].map(|id| mark(&world, "RestoredPruned", id));
    let successor = Stack::with("RestoredNext", &json!({ "Moved": delayed }));
    let prune = json!({ "appName": "restored", "prune": true, "moveResources": "auto" });
    world.deploy_with(stays().stack(successor), prune).output();
    world.check_removed("RestoredPruned");

    let rollback = ["rollback", "--app-name", "restored", "--yes"];
    run(api, &[&rollback[..], &["--dry-run"]].concat()).shows("Its resources start empty");
    for _ in 0..2 {
        run(api, &rollback).shows("");
        assert_eq!(world.held("RestoredPruned"), "y");
    }
    assert!(
        has_marker(&world, "RestoredPruned", "Kept", &kept)
            && has_marker(&world, "RestoredPruned", "Moved", &moved)
    );
    assert_ne!(world.physical_id("RestoredPruned", "Lost"), lost);
    assert_eq!(world.record("RestoredPruned")["deploy"]["app"]["name"], "restored");
    world.check_removed("RestoredNext");
}

#[test]
fn a_queue_of_somebody_else_does_not_return_under_a_retained_name() {
    let world = world();
    let api = world.aws.api();
    let named = retained(json!({ "Type": QUEUE, "Properties": { "QueueName": "restored-strange" } }));
    world.deploy(stack("RestoredStrange", &json!("one"), &json!({ "Q": named })));
    let url = world.physical_id("RestoredStrange", "Q");
    world.deploy(stack("RestoredStrange", &json!("two"), &json!({})));
    api.json(Json::Sqs, "DeleteQueue", &json!({ "QueueUrl": url })).unwrap();
    api.json(Json::Sqs, "CreateQueue", &json!({ "QueueName": "restored-strange" })).unwrap();

    run(api, &["rollback", "RestoredStrange", "--yes"]).refuses("lacks the tag that cdkd set");
    assert!(world.queue_lives(&url) && world.held("RestoredStrange") == "two");
}

#[test]
fn a_retained_queue_returns_from_a_stack_that_has_been_destroyed() {
    let world = world();
    let api = world.aws.api();
    let app = |in_a: Value, in_b: Value| {
        App::from(stack("RestoredHome", &json!("a"), &in_a)).stack(stack("RestoredGone", &json!("b"), &in_b))
    };
    let resources = || json!({ "Q": retained(queue()) });
    world.deploy(app(resources(), json!({})));
    let url = mark(&world, "RestoredHome", "Q");
    world.deploy_with(app(json!({}), resources()), json!({ "moveResources": "auto" })).output();
    run(api, &["destroy", "RestoredGone", "--yes"]).shows("destroyed");

    run(api, &["rollback", "RestoredHome", "--yes"]).shows("deployed");
    assert!(has_marker(&world, "RestoredHome", "Q", &url));
}

#[test]
fn a_queue_that_a_failed_destroy_was_told_to_retain_returns_by_its_id() {
    let world = world();
    let api = world.aws.api();
    let bucket = json!({ "Type": "AWS::S3::Bucket", "Properties": { "BucketName": "restored-half" } });
    let resources = json!({ "Q": queue(), "Files": bucket });
    world.deploy(stack("RestoredHalf", &json!("one"), &resources));
    world.deploy(stack("RestoredHalf", &json!("two"), &resources));
    let url = mark(&world, "RestoredHalf", "Q");
    api.put_object("restored-half", "order", b"kept").unwrap();
    world
        .run("cdkd-destroy", &json!({ "stacks": ["RestoredHalf"], "retain": ["Q"] }))
        .refused("ProvisioningFailed");

    run(api, &["rollback", "RestoredHalf", "--dry-run"]).shows("is created empty");

    let given = format!("RestoredHalf:Q={url}");
    run(api, &["rollback", "RestoredHalf", "--adopt", &given, "--yes"]).shows("deployed");
    assert_eq!(world.held("RestoredHalf"), "one");
    assert!(has_marker(&world, "RestoredHalf", "Q", &url));
    assert_eq!(api.list_objects("restored-half", "").unwrap(), ["order"]);
}

#[test]
fn a_retained_policy_is_written_anew() {
    let world = world();
    let api = world.aws.api();
    let statement =
        json!({ "Effect": "Allow", "Principal": "*", "Action": "sqs:SendMessage", "Resource": "*" });
    let policy = json!({ "Type": "AWS::SQS::QueuePolicy",
        "Properties": { "Queues": [{ "Ref": "Q" }], "PolicyDocument": { "Statement": [statement] } } });
    world.deploy(stack(
        "RestoredPolicy",
        &json!("one"),
        &json!({ "Q": queue(), "Policy": retained(policy) }),
    ));
    world.deploy(stack("RestoredPolicy", &json!("two"), &json!({ "Q": queue() })));
    run(api, &["rollback", "RestoredPolicy", "--yes"]).shows("deployed");
    assert_eq!(world.held("RestoredPolicy"), "one");
}

#[test]
fn a_search_for_secrets_cleans_the_retained_resources_in_the_history() {
    let world = world();
    let api = world.aws.api();
    let plain = "restored-Pl41n-s3cret-v4lue";
    let secret = json!({ "Name": "restored-secret", "SecretString": plain });
    api.json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
    let reference = json!("{{resolve:secretsmanager:restored-secret}}");
    world.deploy(stack("RestoredSecret", &reference, &json!({ "Leak": retained(setting(&json!(plain))) })));
    world.deploy(stack("RestoredSecret", &reference, &json!({})));
    assert_eq!(world.run("cdkd-scrub", &json!({ "stacks": ["RestoredSecret"] })).word(), "cleaned");
    assert_eq!(world.find(plain), [""; 0]);
}

#[test]
fn a_retained_table_that_todays_value_of_a_parameter_does_not_fit_refuses_the_rollback() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let set = |value: &str| {
        let parameter =
            json!({ "Name": "/restored/key", "Value": value, "Type": "String", "Overwrite": true });
        api.json(Json::Ssm, "PutParameter", &parameter).unwrap();
    };
    let app = || {
        stack("RestoredUnfit", &json!("x"), &json!({ "T": retained(table("{{resolve:ssm:/restored/key}}")) }))
    };
    set("one");
    world.deploy(app());
    let first = world.physical_id("RestoredUnfit", "T");
    set("two");
    world.deploy(app());

    let start = world.mark();
    run(api, &["rollback", "RestoredUnfit", "--yes"]).refuses("now resolves to another value for");
    assert_eq!(world.mutations(start), [""; 0]);
    set("one");
    run(api, &["rollback", "RestoredUnfit", "--yes"]).shows("deployed");
    assert_eq!(world.physical_id("RestoredUnfit", "T"), first);
}

/// Takes out of the state bucket what versions of cdkd before the log did not write: the log, the origins,
/// and the lists of resources.
fn store_as_before_the_log(world: &World) {
    let api = world.aws.api();
    let bucket = world.aws.state_bucket();
    for key in api.list_objects(bucket, "").unwrap() {
        let is_record = key.ends_with("/state.json");
        if key.contains("/_log/") {
            api.delete_object(bucket, &key).unwrap();
        } else if is_record || key.contains("/history/") {
            let mut document: Value =
                serde_json::from_slice(&api.get_object(bucket, &key).unwrap().unwrap()).unwrap();
            let remove = |object: &mut Value, field: &str| object.as_object_mut().unwrap().remove(field);
            if is_record {
                remove(&mut document["deploy"], "resources").unwrap();
                for state in document["resources"].as_object_mut().unwrap().values_mut() {
                    remove(&mut state["metadata"]["cdkd"], "origin").unwrap();
                }
            } else {
                remove(&mut document, "found");
                remove(&mut document, "removed");
            }
            api.put_object(bucket, &key, document.to_string().as_bytes()).unwrap();
        }
    }
}

#[test]
fn a_deploy_from_before_the_log_comes_back_where_that_is_certain() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let app = |value: &str, key: &str, mut resources: Value| {
        resources["Orders"] = retained(table(key));
        stack("RestoredEarly", &json!(value), &resources)
    };
    let first = world.deploy(app("one", "a", json!({ "Kept": retained(queue()) })));
    let orders = world.physical_id("RestoredEarly", "Orders");
    let kept = mark(&world, "RestoredEarly", "Kept");
    world.deploy(app("two", "b", json!({ "Kept": retained(queue()) })));
    world.deploy(app("three", "b", json!({ "New": queue() })));
    let new = world.physical_id("RestoredEarly", "New");
    store_as_before_the_log(&world);

    run(api, &["rollback", "RestoredEarly", "--yes"]).shows("deployed");
    assert!(world.held("RestoredEarly") == "two" && !world.queue_lives(&new));
    assert!(has_marker(&world, "RestoredEarly", "Kept", &kept));

    // Such a history does not say which table the replacement has retained.
    let start = world.mark();
    run(api, &["rollback", "--to", first.name(), "--yes"]).refuses("--adopt");
    assert_eq!(world.mutations(start), [""; 0]);
    let given = format!("RestoredEarly:Orders={orders}");
    run(api, &["rollback", "--to", first.name(), "--adopt", &given, "--yes"]).shows("deployed");
    assert_eq!(
        [world.held("RestoredEarly"), world.physical_id("RestoredEarly", "Orders")],
        ["one".to_owned(), orders]
    );
}

#[test]
fn the_rollback_of_a_pull_request_leaves_production_alone_whichever_app_the_caller_names() {
    let world = world();
    let shared = |resources: Value| stack("RestoredShared", &json!("x"), &resources);
    let taken = || stack("RestoredTaken", &json!("x"), &json!({ "Q": queue() }));
    world.deploy_with(shared(json!({})), json!({ "appName": "restored" })).output();
    let own = stack("RestoredPull", &json!("x"), &json!({})).after(&["RestoredShared", "RestoredTaken"]);
    let pull = App::from(shared(json!({}))).stack(taken()).stack(own);
    let pull = world.deploy_with(pull, json!({ "appName": "restored-pr", "stacks": ["RestoredPull"] }));
    let taking = json!({ "appName": "restored", "takeOver": ["RestoredTaken"] });
    world.deploy_with(App::from(shared(json!({ "Q": queue() }))).stack(taken()), taking).output();
    let urls = ["RestoredShared", "RestoredTaken"].map(|stack| (stack, mark(&world, stack, "Q")));

    let back = |app: &str| {
        world.run("cdkd-deploy", &json!({ "rollbackTo": format!("{}~1", pull.name()), "appName": app }))
    };
    back("restored").refused("CannotRollBack");
    assert_eq!(back("restored-pr").outcomes(), ["RestoredPull destroyed"]);
    assert!(urls.iter().all(|(stack, url)| has_marker(&world, stack, "Q", url)));
}

#[test]
fn the_rename_of_a_producer_is_rolled_back_together_with_its_unchanged_consumer() {
    let world = world();
    let app = |name: &str| {
        App::from(producer(name, &["restored-moving"])).stack(consumer("RestoredUser", &["restored-moving"]))
    };
    let input = json!({ "appName": "restored-renamed", "prune": true, "moveResources": "auto" });
    world.deploy_with(app("RestoredFirst"), input.clone()).output();
    let url = mark(&world, "RestoredFirst", "Q");
    world.deploy_with(app("RestoredSecond"), input).output();

    run(world.aws.api(), &["rollback", "--app-name", "restored-renamed", "--yes"]).shows("deployed");
    assert!(has_marker(&world, "RestoredFirst", "Q", &url));
    assert_eq!(world.imports("RestoredUser"), ["restored-moving<RestoredFirst"]);
}

#[test]
fn a_pruned_stack_comes_back_with_its_expiry() {
    let world = world();
    let input = json!({ "appName": "restored-brief", "prune": true, "expireIn": "3d" });
    world.deploy_with(stack("RestoredBrief", &json!("x"), &json!({})), input.clone()).output();
    let end = || world.record("RestoredBrief")["deploy"]["expiresAt"].as_i64().unwrap();
    let before = end();
    world.deploy_with(stack("RestoredNext", &json!("x"), &json!({})), input).output();

    run(world.aws.api(), &["rollback", "--app-name", "restored-brief", "--yes"]).shows("deployed");
    assert_eq!(end(), before);
}

#[test]
fn a_retained_nested_stack_returns_with_its_data_and_blocks_nothing() {
    let world = world();
    let child = json!({ "Resources": { "Q": queue() } }).to_string();
    let with_child = || {
        let resources = json!({ "Child": retained(nested("child.json", &json!({}))) });
        App::from(stack("RestoredNest", &json!("x"), &resources)).file("child.json", child.as_bytes())
    };
    world.deploy(with_child());
    let url = mark(&world, "RestoredNest~Child", "Q");
    world.deploy(stack("RestoredNest", &json!("x"), &json!({})));
    run(world.aws.api(), &["rollback", "RestoredNest", "--yes"]).shows("deployed");
    assert!(has_marker(&world, "RestoredNest~Child", "Q", &url));

    world.destroy("RestoredNest");
    world.check_not_on_record("RestoredNest~Child");
    world.deploy(with_child());
    assert!(world.queue_lives(&url));
}

#[test]
fn the_rename_of_a_stack_is_rolled_back_after_its_consumer_has_failed() {
    let world = cdkd_e2e::world_of_cloud_control();
    let api = world.aws.api();
    for (name, is_repeated) in [("Halfway", false), ("Repeated", true)] {
        let [old, new, user] = ["Old", "New", "User"].map(|part| format!("{name}{part}"));
        let deploy = |base: &str| {
            let value = json!({ "Fn::Join": ["-", [format!("with {base}"), cdkd_e2e::import(base)]] });
            let app = App::from([producer(base, &[base]), stack(&user, &value, &json!({}))]);
            world.deploy_with(app, json!({ "appName": name, "prune": true, "moveResources": "auto" }))
        };
        deploy(&old).output();
        let url = mark(&world, &old, "Q");
        world.fail(cdkd_e2e::PARAMETER, "UPDATE", &format!("with {new}"));
        let failed = deploy(&new);
        failed.refused("ProvisioningFailed");

        if is_repeated {
            deploy(&new).output();
        }
        run(api, &["rollback", &old, &new, &user, "--yes"]).shows(&format!("run `{}` of ", failed.name()));
        assert!(has_marker(&world, &old, "Q", &url));
    }
}

#[test]
fn the_rollback_of_only_the_new_name_of_a_stack_hints_at_both_names() {
    let world = cdkd_e2e::world_of_cloud_control();
    let api = world.aws.api();
    let deploy = |name: &str| {
        let options = json!({ "appName": "Solely", "prune": true, "moveResources": "auto" });
        world.deploy_with(Stack::with(name, &json!({ "Q": queue() })), options).output();
    };
    deploy("SolelyOld");
    let url = mark(&world, "SolelyOld", "Q");
    deploy("SolelyNew");

    let refusal =
        run(api, &["rollback", "SolelyNew", "--yes"]).refuses("cdkdctl rollback SolelyNew SolelyOld");
    run_hinted(api, &refusal, "cdkdctl rollback").shows("SolelyOld us-east-1: deployed");
    assert!(has_marker(&world, "SolelyOld", "Q", &url));
}

#[test]
fn a_rename_is_rolled_back_in_a_stack_whose_turn_has_not_come() {
    let world = cdkd_e2e::world_of_cloud_control();
    let app = |id: &str| {
        let later = stack("UnreachedLater", &json!("x"), &json!({ id: queue() })).after(&["UnreachedFirst"]);
        App::from([stack("UnreachedFirst", &json!(format!("beside {id}")), &json!({})), later])
    };
    world.deploy(app("Old"));
    let url = mark(&world, "UnreachedLater", "Old");
    world.fail(cdkd_e2e::PARAMETER, "UPDATE", "beside New");
    world.deploy_with(app("New"), json!({ "moveResources": "auto" })).refused("ProvisioningFailed");
    run(world.aws.api(), &["rollback", "UnreachedLater", "--yes"]).shows("UnreachedLater");
    assert!(has_marker(&world, "UnreachedLater", "Old", &url));

    mark(&world, "UnreachedLater", "Old");
    let into_new_stack = App::from([
        stack("UnreachedFirst", &json!("beside a new stack"), &json!({})),
        stack("UnreachedLater", &json!("x"), &json!({})).after(&["UnreachedFirst"]),
        Stack::with("UnreachedNew", &json!({ "Old": queue() })).after(&["UnreachedFirst"]),
    ]);
    world.fail(cdkd_e2e::PARAMETER, "UPDATE", "beside a new stack");
    world.deploy_with(into_new_stack, json!({ "moveResources": "auto" })).refused("ProvisioningFailed");
    run(world.aws.api(), &["rollback", "Unreached*", "--yes"]).shows("UnreachedLater");
    assert!(has_marker(&world, "UnreachedLater", "Old", &url));
}

#[test]
fn a_log_group_that_is_named_after_a_deleted_resource_does_not_block_a_rollback() {
    let world = world();
    let logs = json!({ "Type": "AWS::Logs::LogGroup", "Properties": { "LogGroupName": { "Fn::Sub": "/of/${Writer.TopicName}" } } });
    let resources = json!({ "Writer": { "Type": "AWS::SNS::Topic" }, "Logs": retained(logs) });
    world.deploy(stack("RestoredLogs", &json!({ "Ref": "Logs" }), &resources));
    let first = world.held("RestoredLogs");
    world.deploy(stack("RestoredLogs", &json!("none"), &json!({})));
    run(world.aws.api(), &["rollback", "RestoredLogs", "--yes"]).shows("deployed");
    run(world.aws.api(), &["rollback", "RestoredLogs", "--yes"]).shows("unchanged");
    let second = world.held("RestoredLogs");
    let groups = world
        .aws
        .api()
        .json(Json::Logs, "DescribeLogGroups", &json!({ "logGroupNamePrefix": "/of/" }))
        .unwrap()
        .to_string();
    assert!(first != second && groups.contains(&first) && groups.contains(&second), "{groups}");
}

#[test]
fn a_dependency_that_the_deploy_has_dropped_orders_its_rollback() {
    let world = world();
    let shared = json!({ "Shared": { "Type": "AWS::SSM::Parameter", "Properties": { "Name": "/dropped", "Type": "String", "Value": "shared" } } });
    let reader =
        stack("DroppedReader", &json!("{{resolve:ssm:/dropped}}"), &json!({})).after(&["DroppedWriter"]);
    world.deploy([stack("DroppedWriter", &json!("x"), &shared), reader]);
    world.deploy(["DroppedWriter", "DroppedReader"].map(|name| stack(name, &json!("y"), &json!({}))));
    run(world.aws.api(), &["rollback", "Dropped*", "--yes"]).shows("deployed");
    assert_eq!(world.held("DroppedReader"), "shared");
}

#[test]
fn the_retry_of_a_failed_move_is_not_rolled_back_alone() {
    let world = world_of_cloud_control();
    let app = |first: Value, second: Value, text: &str| {
        [
            stack("RetriedFrom", &json!("x"), &first),
            stack("RetriedTo", &json!(text), &second).after(&["RetriedFrom"]),
        ]
    };
    world.deploy(app(json!({ "Q": queue() }), json!({}), "before the move"));
    let url = mark(&world, "RetriedFrom", "Q");
    let moved = || {
        world.deploy_with(
            app(json!({}), json!({ "Q": queue() }), "after the move"),
            json!({ "moveResources": "auto" }),
        )
    };
    world.fail(PARAMETER, "UPDATE", "after the move");
    let failure = format!("this undoes the incomplete run `{}`", moved().name());
    assert!(moved().says("deployed"));
    run(world.aws.api(), &["rollback", "Retried*", "--yes"]).shows(&failure);
    assert!(has_marker(&world, "RetriedFrom", "Q", &url));
}
