//! Stacks that have left their app are pruned, and those that have expired are destroyed.

use std::time::{Duration, Instant};

use cdkd_e2e::{App, PATIENCE, consumer, producer, world};
use cdkd_test_support::{Json, Query};
use serde_json::json;

use crate::command_line::command::{folder, run, text};

#[test]
fn only_the_stacks_of_the_named_app_are_pruned_and_only_after_an_approval() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let stays = || App::from(producer("PruneStays", &[]));
    let protected = |is: bool| producer("PruneProtected", &[]).property("terminationProtection", json!(is));
    let whole = stays()
        .stack(producer("PruneGoes", &["prune-x"]))
        .stack(consumer("PruneUser", &["prune-x"]))
        .stack(protected(true));
    world.deploy_with(whole, json!({ "appName": "prune" })).output();
    world.deploy_with(producer("PruneOfOthers", &[]), json!({ "appName": "others" })).output();
    world.deploy(consumer("PruneWithoutApp", &["prune-x"]));

    let app = folder(&world, "pruned", &stays());
    let prune = ["deploy", text(&app), "--app-name", "prune", "--prune", "--yes"];
    run(api, &["deploy", text(&app), "--prune"]).refuses("needs an app with a name");
    run(api, &["plan", text(&app), "--app-name", "prune"]).shows("no longer has PruneGoes");
    run(api, &prune).refuses("TerminationProtected");
    world.deploy_with(protected(false), json!({ "appName": "prune" })).output();
    run(api, &prune).refuses("StackHasActiveImportsError");
    world.destroy("PruneWithoutApp");
    run(api, &prune[..5]).refuses("ApprovalRequired");
    run(api, &[&prune[..], &["--refuse-data-loss"]].concat()).refuses("DataLossRefused");
    assert_eq!(world.queues("PruneGoes"), 1);
    run(api, &prune).shows("PruneGoes us-east-1: destroyed");
    assert_eq!(
        ["PruneGoes", "PruneProtected", "PruneStays", "PruneOfOthers"].map(|name| world.queues(name)),
        [0, 0, 1, 1]
    );
    world.check_removed("PruneUser");
}

#[test]
fn a_stack_expires_after_a_warning_unless_it_is_older_or_used() {
    let world = world();
    let api = world.aws.api();
    let topic = api
        .query(Query::Sns, "CreateTopic", &[("Name", "expiry")])
        .unwrap()
        .get("TopicArn")
        .unwrap()
        .to_owned();
    let policy = json!({ "Statement": [{ "Effect": "Allow", "Principal": "*", "Action": "sqs:SendMessage", "Resource": "*" }] });
    let inbox = api
        .json(
            Json::Sqs,
            "CreateQueue",
            &json!({ "QueueName": "inbox-expiry", "Attributes": { "Policy": policy.to_string() } }),
        )
        .unwrap();
    let endpoint = format!("arn:aws:sqs:us-east-1:{}:inbox-expiry", world.aws.account());
    api.query(Query::Sns, "Subscribe", &[("TopicArn", &topic), ("Protocol", "sqs"), ("Endpoint", &endpoint)])
        .unwrap();

    world.deploy(producer("ExpiryOlder", &[]));
    let names = ["ExpiryOlder", "ExpiryGoes", "ExpiryExtended", "ExpiryEnded"];
    let app = names
        .iter()
        .fold(App::from(producer("ExpiryUsed", &["expiry-x"])), |app, name| app.stack(producer(name, &[])));
    let created = world.deploy_with(app, json!({ "expireIn": "1s", "notificationArns": [topic] }));
    assert!(created.output()["notices"].to_string().contains("ExpiryOlder (us-east-1) does not expire"));
    world.deploy(consumer("ExpiryUser", &["expiry-x"]));
    world.deploy_with(producer("ExpiryExtended", &[]), json!({ "expireIn": "3d" })).output();
    world.deploy_with(producer("ExpiryEnded", &[]), json!({ "expireIn": "never" })).output();
    let queue = json!({ "Type": cdkd_e2e::QUEUE });
    let with_more = || {
        cdkd_e2e::producer_of(
            "ExpiryExtended",
            &[],
            &json!({ "VisibilityTimeout": 30 }),
            &json!({ "More": queue }),
        )
    };
    let emptied = cdkd_e2e::Stack::with("ExpiryOlder", &json!({ "P": cdkd_e2e::setting(&json!("x")) }));
    let moves = json!({ "moveResources": { "resources": { "ExpiryOlder.Q": "ExpiryExtended.More" } } });
    world.deploy_with(App::from(emptied).stack(with_more()), moves).refused("CannotMove");
    world
        .deploy_with(with_more(), json!({ "adopt": { "ExpiryExtended": { "More": inbox["QueueUrl"] } } }))
        .refused("CannotAdopt");
    let status = run(api, &["status"]).shows("ExpiryGoes");
    let line = |name| status.lines().find(|line| line.starts_with(name)).unwrap();
    assert!(
        line("ExpiryGoes").contains("expired 2")
            && line("ExpiryExtended").contains("expires 2")
            && !line("ExpiryEnded").contains("expire")
    );
    world
        .run("cdkd-destroy", &json!({ "stacks": ["ExpiryExtended"], "onlyIfExpired": true }))
        .refused("PlanOutdated");

    let sweep = || api.invoke("cdkd-save-state", &json!({ "action": "sweep" })).unwrap();
    let wait = |is_done: &dyn Fn() -> bool| {
        let began = Instant::now();
        while !is_done() {
            assert!(began.elapsed() < PATIENCE);
            std::thread::sleep(Duration::from_millis(100));
        }
    };
    sweep();
    wait(&|| {
        api.receive_messages(inbox["QueueUrl"].as_str().unwrap())
            .unwrap()
            .concat()
            .contains("ExpiryGoes expires at")
    });
    assert_eq!(world.queues("ExpiryGoes"), 1);
    sweep();
    sweep();
    wait(&|| {
        world.aws.record("ExpiryGoes").unwrap().is_none() && world.aws.lock("ExpiryGoes").unwrap().is_none()
    });
    assert_eq!((names.map(|name| world.queues(name)), world.queues("ExpiryUsed")), ([1, 0, 1, 1], 1));
    world.destroy_all(&["ExpiryUser", "ExpiryUsed", "ExpiryExtended"]);
}
