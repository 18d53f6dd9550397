//! Reads of outputs and `addDependency` count for the order of a run, for its plan and for following (requirements G13, G14).

use std::time::{Duration, Instant};

use cdkd_e2e::{
    App, Handler, PARAMETER, PATIENCE, QUEUE, Stack, World, producer, read, setting, success, world,
};
use cdkd_test_support::REGION;
use serde_json::{Value, json};

use crate::migration::release::release;

/// Returns a stack whose output `Url` names a queue. Another `queue` replaces it.
fn store(name: &str, queue: &str) -> Stack {
    let resource = json!({ "Type": QUEUE, "Properties": { "QueueName": format!("{name}-{queue}") } });
    Stack::new(
        name,
        &json!({ "Resources": { "Q": resource }, "Outputs": { "Url": { "Value": { "Ref": "Q" } } } }),
    )
}

fn reader(name: &str, source: &str) -> Stack {
    Stack::with(name, &json!({ "P": setting(&read(source, "Url", Some(REGION))) }))
}

/// Whether the queue exists that the parameter of a reader names.
fn is_served(world: &World, reader: &str) -> bool {
    world.queue_lives(&world.held(reader))
}

#[test]
fn g13_a_reader_keeps_a_resource_that_has_moved_to_another_stack() {
    let world = cdkd_e2e::world_of_cloud_control();
    world.give_up_data();
    let store = |name: &str, queue: &str| {
        let resource = json!({ "Type": QUEUE, "Properties": { "QueueName": queue } });
        Stack::new(
            name,
            &json!({ "Resources": { "Q": resource }, "Outputs": { "Url": { "Value": { "Ref": "Q" } } } }),
        )
    };
    world.deploy([store("MovedOld", "moved-one"), reader("MovedFront", "MovedOld")]);
    let rename = json!({ "moveResources": { "resources": { "MovedOld": "MovedNew" } } });
    world.deploy_with(store("MovedNew", "moved-one"), rename).output();

    let planned = world.deploy_with(store("MovedNew", "moved-two"), json!({ "options": { "dryRun": true } }));
    assert!(planned.says("keeps the old `Q` for MovedFront"));

    let front =
        json!({ "P": setting(&read("MovedNew", "Url", None)), "Bad": setting(&json!("moved-fails")) });
    let app = || [store("MovedNew", "moved-two"), Stack::with("MovedFront", &front)];
    world.fail(PARAMETER, "CREATE", "moved-fails");
    world.try_deploy(app()).refused("ProvisioningFailed");
    assert!(is_served(&world, "MovedFront"));
    world.deploy(app());
    assert!(is_served(&world, "MovedFront") && world.queues("moved-one") == 0);
}

#[test]
fn g13_readers_outside_of_the_run_are_named_and_follow_when_asked() {
    let world = world();
    world.give_up_data();
    world.deploy(store("NamedStore", "one"));
    world.deploy(reader("NamedFront", "NamedStore"));
    world.deploy(reader("NamedAbroad", "NamedStore").environment("aws://unknown-account/eu-west-1"));

    let planned = world.deploy_with(store("NamedStore", "two"), json!({ "options": { "dryRun": true } }));
    let readers = world.result(&planned)["shown"][0]["readers"].to_string();
    assert!(readers.contains("NamedFront") && readers.contains("NamedAbroad"), "{readers}");
    assert_eq!(planned.output().get("refusals"), None);

    let old = world.held("NamedFront");
    let followed =
        world.deploy_with(store("NamedStore", "two"), json!({ "options": { "onExportChange": "follow" } }));
    let mut outcomes = followed.outcomes();
    outcomes.sort();
    assert_eq!(outcomes, ["NamedAbroad deployed", "NamedFront deployed", "NamedStore deployed"]);
    assert!(is_served(&world, "NamedFront") && !world.queue_lives(&old));

    // A read refuses nothing that somebody has asked for.
    let warnings = world.deploy(store("NamedStore", "three")).output()["warnings"].to_string();
    assert!(warnings.contains("NamedFront") && warnings.contains("NamedAbroad"), "{warnings}");
    assert!(is_served(&world, "NamedFront"));
    let warnings = world.destroy("NamedStore").output()["warnings"].to_string();
    assert!(warnings.contains("NamedFront") && warnings.contains("NamedAbroad"), "{warnings}");
}

#[test]
fn g13_a_plan_names_those_that_have_the_value_through_another_stack() {
    let world = world();
    let value = read("RelayStore", "Url", None);
    let outputs = json!({ "Url": { "Value": value, "Export": { "Name": "relayed" } } });
    let relay = || Stack::new("Relay", &json!({ "Resources": { "P": setting(&value) }, "Outputs": outputs }));
    world.deploy([store("RelayStore", "one"), relay()]);
    world.deploy([reader("RelayReader", "Relay"), cdkd_e2e::consumer("RelayImporter", &["relayed"])]);

    let planned =
        world.deploy_with([store("RelayStore", "two"), relay()], json!({ "options": { "dryRun": true } }));
    let readers = world.result(&planned)["shown"][1]["readers"].clone();
    let effects: Value =
        readers.as_array().unwrap().iter().map(|reader| json!([reader["stack"], reader["effect"]])).collect();
    assert_eq!(effects, json!([["RelayReader", "outdated"]]));
    assert!(planned.says("keeps the old `Q` for RelayImporter (us-east-1), RelayReader"));
}

#[test]
fn g13_a_later_deploy_names_the_reader_behind_another_stack_that_still_has_the_old_resource() {
    let world = cdkd_e2e::world_of_cloud_control();
    world.give_up_data();
    let value = read("LeftStore", "Url", None);
    let template = json!({ "Resources": { "P": setting(&value) }, "Outputs": { "Url": { "Value": value } } });
    let relay = || Stack::new("LeftRelay", &template);
    world.deploy([store("LeftStore", "one"), relay(), reader("LeftFront", "LeftRelay")]);

    let failing =
        json!({ "P": setting(&read("LeftRelay", "Url", None)), "Bad": setting(&json!("left-fails")) });
    world.fail(PARAMETER, "CREATE", "left-fails");
    let app = [store("LeftStore", "two"), relay(), Stack::with("LeftFront", &failing)];
    world.try_deploy(app).refused("ProvisioningFailed");
    assert!(is_served(&world, "LeftFront"));

    let planned = world.deploy_with(store("LeftStore", "two"), json!({ "options": { "dryRun": true } }));
    assert!(planned.says("keeps the old `Q` for LeftFront"));
}

#[test]
fn g13_a_reader_whose_value_comes_back_holds_no_other_leftover() {
    let world = cdkd_e2e::world_of_cloud_control();
    world.give_up_data();
    let app = |url: &str, queue: Option<&str>| {
        let mut resources = json!({ "P": setting(&json!("kept")) });
        if let Some(queue) = queue {
            resources["Q"] = json!({ "Type": QUEUE, "Properties": { "QueueName": queue } });
        }
        Stack::new("ReturnStore", &json!({ "Resources": resources, "Outputs": { "Url": { "Value": url } } }))
    };
    world.deploy([app("first", Some("return-spare")), reader("ReturnFront", "ReturnStore")]);
    world.fail(QUEUE, "DELETE", "return-spare");
    assert!(world.try_deploy(app("second", None)).says("deletesPending"));
    assert_eq!(world.queues("return"), 1);

    let run = world.deploy_with(app("first", None), json!({ "allowDataLoss": ["ReturnStore.Q"] }));
    assert!(!run.says("keeps the old"), "{}", run.outcome);
    assert_eq!(world.queues("return"), 0);
}

#[test]
fn g13_a_release_names_the_old_resource_that_it_leaves_to_a_reader() {
    let world = world();
    world.give_up_data();
    world.deploy([store("LeavingStore", "one"), reader("LeavingFront", "LeavingStore")]);
    let old = world.held("LeavingFront");
    world.deploy(store("LeavingStore", "two"));

    for flag in ["--dry-run", "--yes"] {
        let (succeeded, said) = release(&world, &["LeavingStore", flag]);
        let line = format!("! Q  AWS::SQS::Queue  {old}");
        assert!(succeeded && said.contains("stay in AWS without a stack") && said.contains(&line), "{said}");
    }
    assert!(world.queue_lives(&old));
}

#[test]
fn g13_a_saved_plan_takes_nothing_from_a_reader_that_it_has_not_named() {
    let world = world();
    world.deploy(store("SavedStore", "one"));
    let assembly = world.upload(&store("SavedStore", "two").into());
    let planned = world.run("cdkd-plan", &json!({ "assembly": assembly, "allowDataLoss": ["SavedStore.Q"] }));
    world.deploy(reader("LateReader", "SavedStore"));
    let deployed = world.run("cdkd-deploy", &json!({ "planId": planned.output()["planId"] }));
    assert!(deployed.says("keeps the old `Q` for LateReader"), "{}", deployed.outcome);
    assert!(is_served(&world, "LateReader"));
}

#[test]
fn g13_a_reader_in_the_run_does_not_refuse_the_prune_of_its_source() {
    let world = world();
    world.give_up_data();
    let front = || reader("PrunedFront", "PrunedStore");
    world.deploy_with([store("PrunedStore", "one"), front()], json!({ "appName": "read" })).output();
    let run = world.deploy_with(front(), json!({ "appName": "read", "prune": true }));
    assert!(run.output()["warnings"].to_string().contains("PrunedFront"), "{}", run.outcome);
    assert_eq!(world.queues("PrunedStore"), 0);
}

#[test]
fn g14_a_stack_does_not_expire_under_a_reader_or_a_dependent_stack() {
    let world = world();
    let short = json!({ "expireIn": "1s" });
    world.deploy_with(store("ExpiresRead", "one"), short.clone()).output();
    world.deploy_with(producer("ExpiresNeeded", &[]), short).output();
    world.deploy(reader("LastingReader", "ExpiresRead"));
    world.deploy([producer("ExpiresNeeded", &[]), producer("LastingUser", &[]).after(&["ExpiresNeeded"])]);

    for (stack, user) in [("ExpiresRead", "LastingReader"), ("ExpiresNeeded", "LastingUser")] {
        let expire = || world.run("cdkd-destroy", &json!({ "stacks": [stack], "onlyIfExpired": true }));
        let began = Instant::now();
        // The schedule has to warn before the stack counts as expired.
        let refused = loop {
            world.aws.api().invoke("cdkd-save-state", &json!({ "action": "sweep" })).unwrap();
            let run = expire();
            if !matches!(run.outcome.error.as_deref(), Some("PlanOutdated" | "StackLocked")) {
                break run;
            }
            assert!(began.elapsed() < PATIENCE, "{}", run.outcome);
            std::thread::sleep(Duration::from_millis(200));
        };
        cdkd_e2e::says(&refused.refused("StackHasActiveImportsError"), &[user]);
        assert_eq!(world.queues(stack), 1);
    }
    world.deploy_with(
        [store("ExpiresRead", "one"), producer("ExpiresNeeded", &[])],
        json!({ "expireIn": "never" }),
    );
}

/// Returns a handler that works only while the queue `one` of a [`store`] exists, as if it were in that stack.
fn handler_in(world: &World, stack: &str) -> Handler {
    let api = world.aws.api().clone();
    let queue = format!("{stack}-one");
    Handler::new(world, &format!("handler-{stack}"), move |event| {
        std::thread::sleep(Duration::from_secs(1));
        let found = api.json(cdkd_test_support::Json::Sqs, "GetQueueUrl", &json!({ "QueueName": queue }));
        let status = if found.is_ok() { "SUCCESS" } else { "FAILED" };
        Some(success(event, "one", &json!({ "Status": status, "Reason": "its stack is gone" })))
    })
}

#[test]
fn a_deploy_deletes_a_custom_resource_before_its_handler_two_stacks_away() {
    let world = world();
    world.give_up_data();
    let handler = handler_in(&world, "HopBase");
    let app = |base: Stack, resources: Value| {
        let user = Stack::with("HopUser", &resources);
        [base, producer("HopMiddle", &[]).after(&["HopBase"]), user.after(&["HopMiddle"])]
    };
    let made = json!({ "Type": "Custom::Made", "Properties": { "ServiceToken": handler.token } });
    world.deploy(app(store("HopBase", "one"), json!({ "Made": made })));

    let without_queue = Stack::with("HopBase", &json!({ "P": setting(&json!("x")) }));
    world.deploy(app(without_queue, json!({ "P": setting(&json!("x")) })));
    assert_eq!(handler.take(), ["Create", "Delete one"]);
    assert_eq!(world.queues("HopBase"), 0);
}

#[test]
fn a_dependent_stack_goes_first_in_a_destroy_and_in_a_prune_even_behind_one_that_stays() {
    for (name, is_pruned) in [("FirstDestroyed", false), ("FirstPruned", true)] {
        let world = world();
        world.give_up_data();
        let [stays, base, user] = ["Stays", "Base", "User"].map(|part| format!("{name}{part}"));
        let handler = handler_in(&world, &base);
        let made: Value = json!({ "Type": "Custom::Made", "Properties": { "ServiceToken": handler.token } });
        let dependent = Stack::with(&user, &json!({ "Made": made })).after(&[&stays]);
        let app = App::from([producer(&stays, &[]).after(&[&base]), store(&base, "one"), dependent]);
        world.deploy_with(app, json!({ "appName": name })).output();

        if is_pruned {
            world.deploy_with(producer(&stays, &[]), json!({ "appName": name, "prune": true })).output();
        } else {
            world.destroy_all(&[&base, &user]);
        }
        assert_eq!(handler.take(), ["Create", "Delete one"]);
        assert_eq!(world.queues(&base), 0);
    }
}

#[test]
fn a_resource_stays_for_a_dependent_stack_that_has_its_name_from_a_parameter() {
    let world = cdkd_e2e::world_of_cloud_control();
    world.give_up_data();
    let app = |queue: &str| {
        let mut published = setting(&json!({ "Ref": "Q" }));
        published["Properties"]["Name"] = json!("/handed/queue");
        let queue = json!({ "Type": QUEUE, "Properties": { "QueueName": queue } });
        let user = setting(&json!("{{resolve:ssm:/handed/queue}}"));
        App::from([
            Stack::with("HandedBase", &json!({ "Q": queue, "Published": published })),
            Stack::with("HandedTop", &json!({ "P": user })).after(&["HandedBase"]),
        ])
    };
    world.deploy(app("handed-first"));
    let first = world.held("HandedTop");
    let alone = json!({ "stacks": ["HandedBase"], "options": { "dryRun": true } });
    assert!(world.deploy_with(app("handed-second"), alone.clone()).says("keeps the old `Q` for HandedTop"));
    world.fail(cdkd_e2e::PARAMETER, "UPDATE", "HandedTop");
    world.try_deploy(app("handed-second")).refused("ProvisioningFailed");
    assert!(world.held("HandedTop") == first && world.queue_lives(&first));
    assert!(world.deploy_with(app("handed-second"), alone).says("keeps the old `Q` for HandedTop"));
    world.deploy(app("handed-second"));
    assert!(world.queue_lives(&world.held("HandedTop")) && !world.queue_lives(&first));
    crate::command_line::command::run(world.aws.api(), &["rollback", "HandedTop", "--dry-run"])
        .shows("gets their current values");
}

#[test]
fn a_resource_stays_also_if_an_importer_writes_that_parameter() {
    let world = cdkd_e2e::world_of_cloud_control();
    world.give_up_data();
    let app = |queue: &str, id: &str| {
        let mut published = setting(&cdkd_e2e::import("Relayed"));
        published["Properties"]["Name"] = json!("/relayed/queue");
        let user = setting(&json!("{{resolve:ssm:/relayed/queue}}"));
        App::from([
            cdkd_e2e::producer_of("RelayedBase", &["Relayed"], &json!({ "QueueName": queue }), &json!({})),
            Stack::with("RelayedMiddle", &json!({ "Published": published })),
            Stack::with("RelayedTop", &json!({ id: user })).after(&["RelayedMiddle"]),
        ])
    };
    world.deploy(app("relayed-first", "P"));
    let first = world.physical_id("RelayedBase", "Q");
    for (id, operation) in [("P", "UPDATE"), ("Renamed", "CREATE")] {
        world.fail(cdkd_e2e::PARAMETER, operation, "RelayedTop");
        world.try_deploy(app("relayed-second", id)).refused("ProvisioningFailed");
        assert!(world.queue_lives(&first), "{id}");
    }
    world.deploy(app("relayed-second", "Renamed"));
    assert!(!world.queue_lives(&first));
}

#[test]
fn a_replaced_or_removed_resource_stays_until_its_readers_have_moved() {
    let world = world();
    let app = |topic: &str| {
        let resources = json!({
            "Q": { "Type": QUEUE, "Properties": { "QueueName": format!("held-{topic}") } },
            "Other": { "Type": "AWS::SNS::Topic", "Properties": { "TopicName": format!("unread-{topic}") } },
        });
        let url = json!({ "Fn::Sub": "${Q}" });
        Stack::new("HeldData", &json!({ "Resources": resources, "Outputs": { "Url": { "Value": url } } }))
    };
    let consent = || json!({ "allowDataLoss": ["HeldData.Q"] });
    world.deploy([app("one"), reader("HeldWeb", "HeldData"), reader("HeldJobs", "HeldData")]);
    let first = world.held("HeldWeb");

    let replaced = world.deploy_with(app("two"), consent());
    assert!(
        replaced.word() == "deployed" && replaced.says("keeps the old `Q` for HeldJobs (us-east-1), HeldWeb"),
        "{}",
        replaced.outcome
    );
    assert!(world.queue_lives(&first));
    assert_eq!(world.record("HeldData").to_string().matches("unread-one").count(), 0);
    assert_eq!(world.deploy(app("two")).word(), "unchanged");

    world.deploy(reader("HeldWeb", "HeldData"));
    assert_eq!(world.deploy(app("two")).word(), "unchanged");
    assert!(world.queue_lives(&first));
    world.destroy("HeldJobs");
    world.deploy_with(app("two"), consent()).output();
    assert!(!world.queue_lives(&first) && is_served(&world, "HeldWeb"));

    // The resource leaves the app together with its output, and a destroy stays free.
    let without = || Stack::with("HeldData", &json!({ "P": setting(&json!("v")) }));
    assert_eq!(world.deploy(without()).word(), "deployed");
    assert_eq!(world.deploy(without()).word(), "unchanged");
    assert!(is_served(&world, "HeldWeb"));
    world.destroy("HeldData");
    assert!(!is_served(&world, "HeldWeb"));
}

#[test]
fn a_resource_stays_for_a_reader_behind_another_stack_and_after_its_output_has_switched() {
    let world = world();
    world.give_up_data();
    let value = read("FarStore", "Url", None);
    let relay = || {
        Stack::new(
            "FarRelay",
            &json!({ "Resources": { "P": setting(&value) }, "Outputs": { "Url": { "Value": value } } }),
        )
    };
    world.deploy([store("FarStore", "one"), relay(), reader("FarFront", "FarRelay")]);
    world.deploy([store("FarStore", "two"), relay()]);
    world.deploy(store("FarStore", "two"));
    assert!(is_served(&world, "FarFront"));
    world.deploy([store("FarStore", "two"), relay(), reader("FarFront", "FarRelay")]);
    assert!(is_served(&world, "FarFront") && world.queues("FarStore-one") == 0);

    let switching = |queues: &[&str]| {
        let resources: serde_json::Map<_, _> =
            queues.iter().map(|id| ((*id).to_owned(), json!({ "Type": QUEUE }))).collect();
        Stack::new(
            "Switching",
            &json!({ "Resources": resources, "Outputs": { "Url": { "Value": { "Ref": queues[0] } } } }),
        )
    };
    world.deploy([switching(&["Old"]), reader("SwitchedFront", "Switching")]);
    world.deploy(switching(&["New", "Old"]));
    world.deploy(switching(&["New"]));
    assert!(is_served(&world, "SwitchedFront"));
}

#[test]
fn a_resource_stays_for_a_stack_that_has_got_its_name_from_a_parameter() {
    let world = world();
    world.give_up_data();
    let app = |queue: &str| {
        let mut parameter = setting(&json!({ "Ref": "Q" }));
        parameter["Properties"]["Name"] = json!("/by-name/url");
        Stack::with(
            "ByNameData",
            &json!({ "Q": { "Type": QUEUE, "Properties": { "QueueName": queue } }, "P": parameter }),
        )
    };
    let user = || Stack::with("ByNameWeb", &json!({ "P": setting(&json!("{{resolve:ssm:/by-name/url}}")) }));
    world.deploy(app("by-name-one"));
    world.deploy(user());

    assert!(world.deploy(app("by-name-two")).says("for ByNameWeb"));
    world.deploy(app("by-name-two"));
    assert!(is_served(&world, "ByNameWeb"));
    world.deploy(user());
    world.deploy(app("by-name-two"));
    assert!(is_served(&world, "ByNameWeb") && world.queues("by-name-one") == 0);
}

#[test]
fn a_queue_that_stays_for_a_reader_keeps_its_policy() {
    let world = world();
    world.give_up_data();
    let app = |name: &str, is_broken: bool| {
        let statement = json!({ "Effect": "Allow", "Principal": { "Service": "sns.amazonaws.com" }, "Action": "sqs:SendMessage", "Resource": { "Fn::GetAtt": ["Q", "Arn"] } });
        let resources = json!({
            "Q": { "Type": QUEUE, "Properties": { "QueueName": format!("guarded-{name}") } },
            "Policy": { "Type": "AWS::SQS::QueuePolicy", "Properties": { "Queues": [{ "Ref": "Q" }], "PolicyDocument": { "Statement": [statement] } } },
            "Last": { "Type": QUEUE, "DependsOn": "Policy", "Properties": { "VisibilityTimeout": if is_broken { 99_999 } else { 30 } } },
        });
        Stack::new(
            "GuardedData",
            &json!({ "Resources": resources, "Outputs": { "Url": { "Value": { "Ref": "Q" } } } }),
        )
    };
    let has_own_policy = |url: &str| {
        let request = json!({ "QueueUrl": url, "AttributeNames": ["Policy"] });
        let found =
            world.aws.api().json(cdkd_test_support::Json::Sqs, "GetQueueAttributes", &request).unwrap();
        found["Attributes"]["Policy"]
            .as_str()
            .is_some_and(|policy| policy.contains(url.rsplit('/').next().unwrap()))
    };
    world.deploy([app("one", false), reader("GuardedWeb", "GuardedData")]);
    let first = world.held("GuardedWeb");

    assert_eq!(
        world.try_deploy(app("two", true)).refused("ProvisioningFailed")["details"]["outcome"],
        "rolledBack"
    );
    assert!(has_own_policy(&first));
    world.deploy(app("three", false));
    assert!(has_own_policy(&first) && has_own_policy(&world.physical_id("GuardedData", "Q")));
    assert_eq!(world.deploy(app("three", false)).word(), "unchanged");

    world.deploy([app("three", false), reader("GuardedWeb", "GuardedData")]);
    assert!(!world.queue_lives(&first));
    world.deploy([app("four", false), reader("GuardedWeb", "GuardedData")]);
    world.destroy("GuardedData");
}
