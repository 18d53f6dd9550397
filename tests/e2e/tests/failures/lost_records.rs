//! A record that somebody has deleted or overwritten costs no data. The tests ask SQS whether the queues are the same.

use cdkd_e2e::{App, Handler, QUEUE, Stack, World, consumer, producer, producer_of, respond, success, world};
use cdkd_test_support::Options;
use serde_json::json;

use crate::command_line::command::{command_in, folder, run, run_hinted, text};
use crate::failures::cancel::{crashing_handler, hang, release};
use crate::failures::locks::lock_key;
use crate::ownership::moves::{auto, fill};

pub(crate) fn record_key(stack: &str) -> String {
    format!("cdkd/{stack}/us-east-1/state.json")
}

fn stored(world: &World, stack: &str) -> Vec<u8> {
    world.aws.api().get_object(world.aws.state_bucket(), &record_key(stack)).unwrap().unwrap()
}

fn overwrite(world: &World, stack: &str, record: &[u8]) {
    world.aws.api().put_object(world.aws.state_bucket(), &record_key(stack), record).unwrap();
}

pub(crate) fn delete_record(world: &World, stack: &str) {
    world.aws.api().delete_object(world.aws.state_bucket(), &record_key(stack)).unwrap();
}

/// Expects a deploy to be refused before any change, and runs the command in its hint.
#[track_caller]
fn refuse_and_restore(world: &World, app: &App, code: &str) {
    let api = world.aws.api();
    let app = folder(world, "with-lost-record", app);
    let mark = world.mark();

    run(api, &["plan", text(&app)]).refuses(code);
    let refusal = run(api, &["deploy", text(&app), "--yes"]).refuses(code);
    assert_eq!(world.mutations(mark), [""; 0]);

    let mut restore = command_in(&refusal, "cdkdctl state restore");
    run(api, &restore).refuses("NotConfirmed");
    restore.push("--yes");
    run(api, &restore).shows("is restored");
}

#[test]
fn a_missing_record_is_no_new_stack() {
    let world = world();
    let api = world.aws.api();
    let app = App::from([producer("LostP", &["lost-x"]), consumer("LostC", &["lost-x"])]);
    world.deploy(app.clone());
    let queue = world.physical_id("LostP", "Q");
    let check_has_data = fill(&world, &queue);

    delete_record(&world, "LostP");
    run(api, &["status"]).shows("the state record of LostP (us-east-1) is missing");
    assert!(run(api, &["doctor"]).result.contains("!!  the state record of LostP (us-east-1) is missing"));
    refuse_and_restore(&world, &app, "StateRecordLost");

    assert_eq!(world.deploy(app).word(), "unchanged");
    assert_eq!(world.queues("LostP"), 1);
    check_has_data();
    run(api, &["state", "restore", "LostP"]).shows("nothing to restore");
}

#[test]
fn a_version_from_before_a_move_deletes_nothing() {
    let world = world();
    let queue = json!({ "Type": QUEUE, "Properties": { "DelaySeconds": 0, "VisibilityTimeout": 77 } });
    let other = json!({ "Type": QUEUE });
    world.deploy([
        Stack::with("OlderA", &json!({ "Q": queue, "Other": other })),
        Stack::with("OlderB", &json!({ "Other": other })),
    ]);
    let url = world.physical_id("OlderA", "Q");
    let before_move = stored(&world, "OlderA");

    let moved = App::from([
        Stack::with("OlderA", &json!({ "Other": other })),
        Stack::with("OlderB", &json!({ "Q": queue, "Other": other })),
    ]);
    world.deploy_with(moved.clone(), auto()).output();
    assert_eq!(world.physical_id("OlderB", "Q"), url);

    overwrite(&world, "OlderA", &before_move);
    refuse_and_restore(&world, &moved, "StateRecordLost");
    assert_eq!(world.deploy(moved.clone()).word(), "unchanged");

    // Even an accepted record gives up what the other stack has.
    overwrite(&world, "OlderA", &before_move);
    run(world.aws.api(), &["state", "restore", "OlderA", "--accept", "--yes"]).shows("is accepted");
    world.deploy(moved);
    assert!(world.queue_lives(&url));
}

#[test]
fn the_record_of_another_stack_and_a_damaged_one_are_refused() {
    let world = world();
    world.deploy([producer("CopiedProd", &[]), producer("CopiedDev", &[])]);
    let dev = App::from(producer("CopiedDev", &[]));

    overwrite(&world, "CopiedDev", &stored(&world, "CopiedProd"));
    world.try_destroy(&["CopiedDev"]).refused("StateRecordLost");
    refuse_and_restore(&world, &dev, "StateRecordLost");

    overwrite(&world, "CopiedDev", b"{\"version\": 9, \"resou");
    refuse_and_restore(&world, &dev, "InvalidState");

    run(world.aws.api(), &["scrub", "CopiedDev"]).refuses("`cdkd/CopiedDev/us-east-1/state.json` is damaged");

    assert_eq!(world.deploy(dev).word(), "unchanged");
    assert_eq!(["CopiedProd", "CopiedDev"].map(|stack| world.queues(stack)), [1, 1]);
}

#[test]
fn a_record_without_resources_is_damaged() {
    let world = world();
    let app = App::from(producer("Hollow", &[]));
    world.deploy(app.clone());

    let mut record = world.record("Hollow");
    record["resources"] = json!(null);
    overwrite(&world, "Hollow", record.to_string().as_bytes());
    refuse_and_restore(&world, &app, "InvalidState");

    let mut emptied = world.record("Hollow");
    emptied["resources"] = json!({});
    overwrite(&world, "Hollow", emptied.to_string().as_bytes());
    refuse_and_restore(&world, &app, "InvalidState");

    record.as_object_mut().unwrap().remove("resources");
    overwrite(&world, "Hollow", record.to_string().as_bytes());
    world.try_destroy(&["Hollow"]).refused("InvalidState");
    refuse_and_restore(&world, &app, "InvalidState");

    assert_eq!(world.deploy(app).word(), "unchanged");
    assert_eq!(world.queues("Hollow"), 1);
}

#[test]
fn a_record_is_restored_beside_a_thousand_versions_of_the_tools_log() {
    let world = world();
    let app = App::from(producer("Logged", &[]));
    world.deploy(app.clone());
    for _ in 0..1000 {
        let log = "cdkd/Logged/us-east-1/deployments/x.jsonl";
        world.aws.api().put_object(world.aws.state_bucket(), log, b"{}").unwrap();
    }

    // A record that somebody has written is examined, and so has to be found.
    overwrite(&world, "Logged", world.record("Logged").to_string().as_bytes());
    assert_eq!(world.deploy(app.clone()).word(), "unchanged");

    delete_record(&world, "Logged");
    refuse_and_restore(&world, &app, "StateRecordLost");
    assert_eq!(world.deploy(app).word(), "unchanged");
}

#[test]
fn the_log_of_the_tool_explains_a_missing_record_whose_locks_are_purged() {
    let world = world();
    let app = App::from(producer("Purged", &[]));
    let delete_after_destroy = |finished_at: &str| {
        let log =
            json!({ "runs": [{ "command": "destroy", "result": "SUCCEEDED", "finishedAt": finished_at }] });
        let key = "cdkd/Purged/us-east-1/deployments/index.json";
        world.aws.api().put_object(world.aws.state_bucket(), key, log.to_string().as_bytes()).unwrap();
        delete_record(&world, "Purged");
    };
    world.deploy(app.clone());

    delete_after_destroy("2020-01-01T00:00:00.000Z");
    refuse_and_restore(&world, &app, "StateRecordLost");

    delete_after_destroy("2120-01-01T00:00:00.000Z");
    assert_eq!(world.deploy(app).word(), "deployed");
}

#[test]
fn a_consumer_without_its_record_keeps_its_producer_until_the_loss_is_accepted() {
    let world = world();
    world.deploy([producer("KeptP", &["kept-x"]), consumer("KeptC", &["kept-x"])]);
    let queue = world.physical_id("KeptP", "Q");

    delete_record(&world, "KeptC");
    run(world.aws.api(), &["destroy", "KeptP", "--yes"]).refuses("KeptC (us-east-1) imports `kept-x`");
    assert!(world.queue_lives(&queue));
    let refusal = run(world.aws.api(), &["destroy", "KeptC", "--yes"]).refuses("StateRecordLost");

    let accept = [command_in(&refusal, "cdkdctl state restore"), vec!["--accept", "--yes"]].concat();
    run(world.aws.api(), &accept).shows("is accepted");
    world.destroy("KeptP");

    // Neither a forgotten nor a destroyed stack is lost.
    world.deploy([producer("KeptP", &["kept-x"]), consumer("KeptC", &["kept-x"])]);
}

#[test]
fn a_record_without_earlier_versions_blocks_a_producer_only_until_its_hint_is_followed() {
    let world = world();
    let api = world.aws.api();
    world.deploy([producer("ExpiredP", &["expired-x"]), consumer("ExpiredC", &["expired-x"])]);
    for version in api.list_versions(world.aws.state_bucket(), &record_key("ExpiredC")).unwrap() {
        api.delete_object_version(world.aws.state_bucket(), &version.key, &version.version).unwrap();
    }

    let without_export = folder(&world, "expired-p", &producer("ExpiredP", &[]).into());
    let deploy = || run(api, &["deploy", text(&without_export), "--yes"]);
    let accept = "`cdkdctl state restore ExpiredC --region us-east-1 --accept`";

    overwrite(&world, "ExpiredC", b"cut off");
    assert!(deploy().refuses("StrongReferenceScanIncomplete").contains(accept));
    run(api, &["status"]).shows(accept);

    delete_record(&world, "ExpiredC");
    run(api, &["status"]).shows(accept);
    assert!(run(api, &["doctor"]).result.contains(accept));
    let refusal = deploy().refuses("StrongReferenceScanIncomplete");
    run_hinted(api, &refusal, "cdkdctl state restore").shows("is accepted");
    deploy().shows("deployed");
}

#[test]
fn a_record_that_is_deleted_during_a_run_is_not_rebuilt_from_its_changes() {
    let world = world();
    let handler = crashing_handler(&world, "lost-during");
    let execution = hang(&world, "During", &handler);
    let before = world.physical_id("DuringData", "P");

    delete_record(&world, "DuringData");
    let call = &handler.seen()[1];
    respond(call, &success(call, "seeded", &json!({})));
    assert!(!world.aws.api().wait(&execution).unwrap().succeeded());

    let app = release("During", &handler, "mended");
    refuse_and_restore(&world, &app, "StateRecordLost");
    world.deploy(app);
    assert_eq!(world.parameters("DuringData"), [before]);
}

#[test]
fn only_the_lock_of_a_removal_explains_a_missing_record() {
    let world = world();
    let api = world.aws.api();
    let app = App::from(producer("ByTool", &[]));
    let delete_under_lock = |operation: &str| {
        let lock = json!({ "owner": "a laptop", "expiresAt": 1, "operation": operation }).to_string();
        api.put_object(world.aws.state_bucket(), &lock_key("ByTool"), lock.as_bytes()).unwrap();
        delete_record(&world, "ByTool");
        api.delete_object(world.aws.state_bucket(), &lock_key("ByTool")).unwrap();
    };
    world.deploy(app.clone());

    delete_under_lock("deploy");
    refuse_and_restore(&world, &app, "StateRecordLost");

    // The first run afterwards removes the locks of the tool.
    delete_under_lock("destroy");
    world.try_deploy(consumer("ByTool", &["of-nobody"])).refused("ExportNotFound");
    world.deploy(app);
}

#[test]
fn no_run_takes_resources_or_values_from_a_stack_whose_record_is_lost() {
    let world = world();
    let api = world.aws.api();
    let source = |seconds: u32| {
        producer_of("SourceOld", &["source-x"], &json!({ "VisibilityTimeout": seconds }), &json!({}))
    };
    world.deploy(source(30));
    let older = stored(&world, "SourceOld");
    world.deploy(source(40));
    let url = world.physical_id("SourceOld", "Q");

    // Only its time shows that somebody has copied a version.
    std::thread::sleep(std::time::Duration::from_secs(2));
    overwrite(&world, "SourceOld", &older);
    let reader = folder(&world, "reads-older", &consumer("SourceReader", &["source-x"]).into());
    run(api, &["deploy", text(&reader)]).refuses("is older than the last version that cdkd wrote");
    run(api, &["release", "SourceOld", "--dry-run"]).refuses("StateRecordLost");
    let drift = run(api, &["drift", "SourceOld"]).result;
    assert!(drift.contains("is older than the last version"), "{drift}");

    delete_record(&world, "SourceOld");
    let renamed = || {
        Stack::with(
            "SourceNew",
            &json!({ "Q": { "Type": QUEUE, "Properties": { "VisibilityTimeout": 40 } } }),
        )
    };
    let moves =
        json!({ "moveResources": { "environments": [{ "resources": { "SourceOld.Q": "SourceNew.Q" } }] } });
    world.deploy_with(renamed(), moves).refused("StateRecordLost");
    assert_eq!(world.queues("SourceNew"), 0);

    // The restored stack does not get back what another has imported meanwhile.
    world.deploy_with(renamed(), json!({ "adopt": { "SourceNew": { "Q": url } } })).output();
    run(api, &["state", "restore", "SourceOld", "--yes"]).shows("is restored");
    world.destroy("SourceOld");
    assert!(world.queue_lives(&url));
}

#[test]
fn notices_name_a_deleted_record_and_the_stacks_of_a_stopped_run() {
    let mut world = World::start(Options::default());
    let topic = Handler::new(&world, "lost-notices", |_| None);
    world.aws.install(&Options::default().parameter("NoticeTopic", &topic.token)).unwrap();
    world.deploy([producer("NoticedGone", &[]), producer("NoticedLost", &[])]);
    world.destroy("NoticedGone");
    topic.wait(2);

    delete_record(&world, "NoticedLost");
    topic.wait(3);
    let notices: Vec<String> = topic.seen().iter().map(ToString::to_string).collect();
    let about_records: Vec<&String> =
        notices.iter().filter(|notice| notice.contains("state restore")).collect();
    assert!(matches!(about_records.as_slice(), [only] if only.contains("NoticedLost")), "{notices:?}");

    let handler = crashing_handler(&world, "noticed-stop");
    world.aws.api().stop_execution(&hang(&world, "NoticedStop", &handler)).unwrap();
    topic.wait(5);
    let notice = topic.seen()[4].to_string();
    assert!(notice.contains("ABORTED") && notice.contains("NoticedStopData"), "{notice}");
}

#[test]
fn a_stack_does_not_look_new_in_an_emptied_state_bucket() {
    let world = World::start(Options::default());
    let api = world.aws.api();
    let app = |name: &str| Stack::with(name, &json!({ "Q": { "Type": QUEUE } }));
    world.deploy([app("Wiped"), app("Destroyed")]);
    world.destroy("Destroyed");
    for key in api.list_objects(world.aws.state_bucket(), "").unwrap() {
        api.delete_object(world.aws.state_bucket(), &key).unwrap();
    }

    world.try_deploy(app("Wiped")).refused("StateRecordLost");
    assert_eq!(world.queues("Wiped"), 1);
    assert!(run(api, &["doctor"]).result.contains("cdkdctl state restore Wiped"));
    world.deploy(app("Destroyed"));

    run(api, &["state", "restore", "Wiped", "--accept", "--yes"]).shows("Wiped");
    world.deploy(app("Wiped"));
    assert_eq!(world.queues("Wiped"), 2);
}
