//! Runs with several stacks: their order, what they wait for, and what happens to the others if one of them
//! fails.

mod exports;

use std::collections::BTreeSet;
use std::time::Instant;

use cdkd_e2e::{
    App, Gate, PARAMETER, PATIENCE, QUEUE, Run, Stack, World, consumer, import, imported, producer,
    producer_of, read, says, setting, world, world_of_cloud_control,
};
use cdkd_fault_proxy::{FaultRule, When};
use serde_json::{Value, json};

/// Checks that the stacks have no lock, no journal and no unfinished work on record.
#[track_caller]
fn settled(world: &World, stacks: &[&str]) {
    for stack in stacks {
        world.check_put_down(stack);
        let record = world.record(stack);
        for left in ["withdrawing", "pendingDeletes", "claims"] {
            assert!(record.get(left).is_none(), "{left} of {stack}: {record:#}");
        }
    }
}

#[track_caller]
fn gone(world: &World, stacks: &[&str]) {
    for stack in stacks {
        world.check_not_on_record(stack);
    }
}

/// Waits until the index has this entry, because events update it after the records.
#[track_caller]
fn index_says(world: &World, export: &str, entry: Option<&str>) {
    let began = Instant::now();
    loop {
        let found = world.indexed(export);
        if found.as_deref() == entry {
            break;
        }
        assert!(began.elapsed() < PATIENCE, "{export}: {found:?}, not {entry:?}");
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
}

/// Returns the records of some stacks, to be compared with later ones.
fn pictures(world: &World, stacks: &[&str]) -> Vec<Value> {
    stacks.iter().map(|stack| world.picture(stack)).collect()
}

/// Returns the number of the first request since a mark for this operation on this resource.
#[track_caller]
fn call(world: &World, mark: u64, operation: &str, resource: &str) -> u64 {
    let calls = world.since(mark);
    let found =
        calls.iter().find(|request| request.operation == operation && request.resource.contains(resource));
    found.unwrap_or_else(|| panic!("no {operation} {resource} in {:?}", world.mutations(mark))).seq
}

/// Deploys stacks of a sample app.
fn sample(world: &World, app: &str, folder: &str, mut input: Value) -> Run {
    let assembly = world.aws.upload_assembly_zip(format!("tests/apps/{app}/{folder}")).unwrap();
    input["assembly"] = json!(assembly);
    world.run("cdkd-deploy", &input)
}

#[track_caller]
fn succeeded(run: &Run) {
    assert_eq!(run.outcome.status, "SUCCEEDED", "{}", run.outcome);
}

/// The requests of a deploy of two stacks without changes. None lists all records. `cargo xtask bench stacks small` counts them.
const UNCHANGED_PAIR: &str = "
    read-assembly GetObject state/cdkd/PairA/us-east-1/state.json
    read-assembly GetObject state/cdkd/PairZ/us-east-1/state.json
    read-assembly GetObject uploads/*
    read-assembly PutObject RUN/assembly.json
    read-assembly PutObject RUN/templates/us-east-1/PairA.json
    read-assembly PutObject RUN/templates/us-east-1/PairZ.json
    rewrite-template GetObject RUN/assembly.json
    rewrite-template PutObject RUN/run.json
    resolve GetObject RUN/run.json
    resolve GetObject RUN/templates/us-east-1/PairA.json
    resolve GetObject RUN/templates/us-east-1/PairZ.json
    resolve GetObject state/cdkd-templates/cdkd/PairA/us-east-1/revisions/*
    resolve GetObject state/cdkd-templates/cdkd/PairZ/us-east-1/revisions/*
    resolve GetObject state/cdkd/PairA/us-east-1/state.json
    resolve GetObject state/cdkd/PairZ/us-east-1/state.json
    resolve ListObjectsV2 state/cdkd-line/cdkd/
    resolve ListObjectsV2 state/cdkd-templates/cdkd/PairA/us-east-1/
    resolve ListObjectsV2 state/cdkd-templates/cdkd/PairZ/us-east-1/
    resolve ListObjectsV2 state/cdkd/PairA/us-east-1/lock.json
    resolve ListObjectsV2 state/cdkd/PairZ/us-east-1/lock.json
    resolve PutObject RUN/unchanged.json
    save-state GetObject RUN/run.json
    save-state GetObject RUN/unchanged.json
    save-state PutObject RUN/result.json
    save-state PutObject state/cdkd-templates/cdkd/_log/unchanged/*
";

#[test]
fn e12_producer_and_consumer_in_one_run() {
    let world = world_of_cloud_control();
    // In the order of names, and also in the assembly, the consumer comes first.
    let app = || App::from([consumer("PairA", &["pair"]), producer("PairZ", &["pair"])]);
    let run = world.deploy(app());
    assert_eq!(run.outcomes(), ["PairZ deployed", "PairA deployed"]);
    assert_eq!(run.word(), "deployed");
    let arn = world.exported("PairZ", "pair");
    assert_eq!(world.held("PairA"), arn);
    assert_eq!(world.imports("PairA"), ["pair<PairZ"]);
    index_says(&world, "pair", Some(&format!("PairZ {arn}")));
    settled(&world, &["PairA", "PairZ"]);
    let result = world.result(&run);
    let of = |stack: &str| {
        let rows = result["stacks"].as_array().unwrap();
        rows.iter().find(|row| row["stack"] == stack).unwrap_or_else(|| panic!("{result:#}")).clone()
    };
    let outputs = of("PairZ")["outputs"].as_object().cloned().unwrap_or_default();
    assert!(
        outputs.values().any(|value| *value == json!(arn)) && !outputs.contains_key("pair"),
        "{result:#}"
    );
    assert_eq!(of("PairA")["steps"].as_array().map(Vec::len), Some(1), "{result:#}");
    assert_eq!(run.output()["result"], format!("runs/{}/result.json", run.name()));

    // A second deploy makes no call, writes no record, and does not scan all records.
    let (run, mark) = world.run_without_retry(|| world.deploy(app()));
    assert_eq!(
        (run.word().as_str(), run.outcomes()),
        ("unchanged", vec!["PairZ unchanged".into(), "PairA unchanged".into()])
    );
    assert_eq!(world.cloud_control(mark), 0);
    world.check_nothing_changed(mark);
    world.check_requests(&run, mark, UNCHANGED_PAIR);

    let mark = world.mark();
    let run = world.destroy_all(&["PairZ", "PairA"]);
    assert_eq!(
        (run.word().as_str(), run.outcomes()),
        ("destroyed", vec!["PairA destroyed".into(), "PairZ destroyed".into()])
    );
    let first = call(&world, mark, "DeleteResource", PARAMETER);
    let second = call(&world, mark, "DeleteResource", QUEUE);
    assert!(first < second, "the consumer goes first");
    gone(&world, &["PairA", "PairZ"]);
    index_says(&world, "pair", None);
    assert_eq!(world.queues("PairZ"), 0);
}

#[test]
fn e34_a_consumer_outside_the_list_refuses_at_once() {
    let world = world();
    let stacks = ["OutP", "OutC", "OutD", "OutX"];
    world.deploy([
        producer("OutP", &["out-x", "out-y"]),
        consumer("OutC", &["out-x"]),
        producer("OutD", &["out-d"]),
        consumer("OutX", &["out-y", "out-d"]),
    ]);
    let before = pictures(&world, &stacks);
    let mark = world.mark();
    for list in [["OutP", "OutC", "OutD"], ["OutD", "OutP", "OutC"]] {
        let cause = world.try_destroy(&list).refused("StackHasActiveImportsError");
        says(&cause, &["OutX (us-east-1)", "`out-y`", "`out-d`", "OutP", "OutD"]);
        let text = cause["details"]["consumers"].to_string();
        assert!(text.contains("OutX") && !text.contains("OutC"), "{cause}");
    }
    assert_eq!(pictures(&world, &stacks), before);
    world.check_nothing_changed(mark);
    let locks = world.writes(mark, "lock.json");
    assert!(locks.is_empty(), "no lock is taken: {locks:?}");
    settled(&world, &stacks);
    // All of them can be destroyed at once, in any order, also if one is named twice.
    let run = world.destroy_all(&["OutP", "OutC", "OutD", "OutX", "OutP"]);
    let order = run.outcomes();
    let at =
        |row: &str| order.iter().position(|entry| entry == row).unwrap_or_else(|| panic!("{row}: {order:?}"));
    for (first, second) in [("OutC", "OutP"), ("OutX", "OutP"), ("OutX", "OutD")] {
        assert!(at(&format!("{first} destroyed")) < at(&format!("{second} destroyed")), "{order:?}");
    }
    assert_eq!(order.len(), 4, "{order:?}");
    gone(&world, &stacks);
}

#[test]
fn e34_a_name_in_two_regions_is_refused_naming_both() {
    let world = world();
    let stack = |id: &str, region: &str| {
        Stack::with(id, &json!({ "P": setting(&json!(region)) }))
            .property("stackName", json!("TwoPlaces"))
            .environment(&format!("aws://{}/{region}", world.aws.account()))
    };
    let run = world.deploy([stack("East", "us-east-1"), stack("West", "eu-west-1")]);
    assert_eq!(run.outcomes(), ["TwoPlaces deployed", "TwoPlaces deployed"]);
    let west = world.record_in("TwoPlaces", "eu-west-1").unwrap();
    let east_id = world.physical_id("TwoPlaces", "P");
    let west_id = west["resources"]["P"]["physicalId"].as_str().unwrap().to_owned();
    let east = || world.aws.api().parameter(&east_id).unwrap().map(|parameter| parameter["Value"].clone());
    let west = || {
        world
            .aws
            .api()
            .in_region("eu-west-1")
            .parameter(&west_id)
            .unwrap()
            .map(|parameter| parameter["Value"].clone())
    };
    assert_eq!((east(), west()), (Some(json!("us-east-1")), Some(json!("eu-west-1"))));

    world.deploy(producer("OnePlace", &[]));
    let mark = world.mark();
    let cause = world.try_destroy(&["OnePlace", "TwoPlaces"]).refused("AmbiguousStack");
    says(&cause, &["TwoPlaces", "us-east-1", "eu-west-1", "the region"]);
    world.check_nothing_changed(mark);
    settled(&world, &["OnePlace", "TwoPlaces"]);
    let run = world.run("cdkd-destroy", &json!({ "stacks": ["TwoPlaces"], "region": "eu-west-1" }));
    succeeded(&run);
    assert_eq!((east().is_some(), west()), (true, None));
    assert_eq!(world.record_in("TwoPlaces", "eu-west-1"), None);
}

#[test]
fn e12_a_chain_goes_up_and_down_in_one_run() {
    let world = world();
    // The refusal names the stacks from which `ChainC` imports, directly or not (requirement E13).
    let cause =
        sample(&world, "references", "cdk.out", json!({ "stacks": ["ChainC"] })).refused("ExportNotFound");
    let run = sample(&world, "references", "cdk.out", json!({ "stacks": cause["details"]["stacksToName"] }));
    succeeded(&run);
    assert_eq!(run.outcomes(), ["ChainA deployed", "ChainB deployed", "ChainC deployed"]);
    assert_eq!(world.imports("ChainB"), ["chain-a<ChainA"]);
    assert_eq!(world.imports("ChainC"), ["chain-b<ChainB"]);
    let link = world.physical_id("ChainC", "Link1234EF21");
    let value = world.aws.api().parameter(&link).unwrap().unwrap()["Value"].clone();
    assert_eq!(value, world.physical_id("ChainB", "Link1234EF21"));
    settled(&world, &["ChainA", "ChainB", "ChainC"]);
    let run = sample(&world, "references", "cdk.out", json!({ "stacks": ["ChainC", "ChainA"] }));
    assert_eq!(run.outcomes(), ["ChainA unchanged", "ChainC unchanged"]);
    let cause = world.try_destroy(&["ChainA", "ChainB"]).refused("StackHasActiveImportsError");
    says(&cause, &["ChainC (us-east-1) imports `chain-b`"]);
    let run = world.destroy_all(&["ChainA", "ChainB", "ChainC"]);
    assert_eq!(run.outcomes(), ["ChainC destroyed", "ChainB destroyed", "ChainA destroyed"]);
    gone(&world, &["ChainA", "ChainB", "ChainC"]);
    for export in ["chain-a", "chain-b"] {
        index_says(&world, export, None);
    }
}

#[test]
fn a_failed_deploy_is_shown_until_one_succeeds() {
    let world = world_of_cloud_control();
    let app = |value: &str| Stack::with("Shown", &json!({ "P": setting(&json!(value)) }));
    let has_failed =
        || crate::command_line::command::run(world.aws.api(), &["status"]).shows("Shown").contains("failed");
    world.deploy(app("one"));
    world.try_deploy(consumer("Shown", &["nothing"])).refused("ExportNotFound");
    assert!(!has_failed());
    world.fail(PARAMETER, "UPDATE", "Shown");
    world.try_deploy(app("two")).refused("ProvisioningFailed");
    assert!(has_failed());

    // A write of the record that is no deploy, such as that of a search for secrets, changes nothing.
    let api = world.aws.api();
    let bucket = world.aws.state_bucket();
    let object_key = "cdkd/Shown/us-east-1/state.json";
    std::thread::sleep(std::time::Duration::from_secs(1));
    api.put_object(bucket, object_key, &api.get_object(bucket, object_key).unwrap().unwrap()).unwrap();
    assert!(has_failed());
    world.deploy(app("two"));
    assert!(!has_failed());
}

#[test]
fn e37_a_plan_knows_that_a_value_is_known_later() {
    let world = world();
    let app = || {
        App::from([
            producer("LaterP", &["later"]),
            Stack::with(
                "LaterC",
                &json!({ "P": setting(&import("later")), "R": setting(&read("LaterP", "Plain", None)) }),
            ),
        ])
    };
    let mark = world.mark();
    let run = world.deploy_with(app(), json!({ "options": { "dryRun": true } }));
    succeeded(&run);
    assert_eq!(
        (run.word().as_str(), run.outcomes()),
        ("planned", vec!["LaterP planned".into(), "LaterC planned".into()])
    );
    let result = world.result(&run);
    let plans = result["plans"].as_array().unwrap_or_else(|| panic!("{result:#}"));
    assert_eq!(plans.len(), 2, "{result:#}");
    assert!(plans[1].to_string().contains("known after"), "{:#}", plans[1]);
    let counts = &run.output()["stacks"][1]["counts"];
    assert_eq!(counts["create"], 2, "{counts}");
    assert_eq!(world.writes(mark, world.aws.state_bucket()), [""; 0]);
    assert_eq!(world.mutations(mark), [""; 0]);
    gone(&world, &["LaterP", "LaterC"]);
    // When both stacks are deployed, the plan knows all values and shows no change.
    world.deploy(app());
    let run = world.deploy_with(app(), json!({ "options": { "dryRun": true } }));
    let counts = &run.output()["stacks"][1]["counts"];
    assert_eq!(
        (counts["create"].as_u64().unwrap_or(0), counts["update"].as_u64().unwrap_or(0)),
        (0, 0),
        "{counts}"
    );
}

#[test]
fn one_stack_that_fails_stops_those_that_need_it_and_no_other() {
    let world = world_of_cloud_control();
    let app = || {
        App::from([
            producer("OneFree", &[]),
            producer("OneFails", &["one-fails"]),
            producer_of(
                "OneWaits",
                &["one-waits"],
                &json!({}),
                &json!({ "P": setting(&imported(&["one-fails"])) }),
            ),
            consumer("OneWaitsToo", &["one-waits"]),
            consumer("OneDeclared", &[]).after(&["OneFails"]),
        ])
    };
    let all = ["OneFree", "OneFails", "OneWaits", "OneWaitsToo", "OneDeclared"];
    world.fail(QUEUE, "CREATE", "OneFails-");
    let run = world.try_deploy(app());
    let cause = run.refused("ProvisioningFailed");
    says(&cause, &["`Q`", "not today"]);
    let mut outcomes = run.outcomes();
    outcomes.sort();
    assert_eq!(
        outcomes,
        [
            "OneDeclared notStarted",
            "OneFails rolledBack",
            "OneFree deployed",
            "OneWaits notStarted",
            "OneWaitsToo notStarted"
        ]
    );
    let result = world.result(&run);
    assert_eq!(result["error"]["code"], "ProvisioningFailed", "{result:#}");
    assert_eq!(result["stacks"].as_array().map(Vec::len), Some(5), "{result:#}");
    settled(&world, &["OneFree"]);
    gone(&world, &all[1..]);
    index_says(&world, "one-fails", None);
    let run = world.deploy(app());
    let mut outcomes = run.outcomes();
    outcomes.sort();
    assert_eq!(
        outcomes,
        [
            "OneDeclared deployed",
            "OneFails deployed",
            "OneFree unchanged",
            "OneWaits deployed",
            "OneWaitsToo deployed"
        ]
    );
    settled(&world, &all);
    // If a destroy cannot delete a consumer, its producers stay. Stacks that nobody needs are deleted.
    world.fail(PARAMETER, "DELETE", "OneWaitsToo-");
    let run = world.try_destroy(&all);
    run.refused("ProvisioningFailed");
    let mut outcomes = run.outcomes();
    outcomes.sort();
    assert_eq!(
        outcomes[1..],
        ["OneFails notStarted", "OneFree destroyed", "OneWaits notStarted", "OneWaitsToo failed"]
    );
    for stack in ["OneFails", "OneWaits", "OneWaitsToo"] {
        world.check_put_down(stack);
        world.record(stack);
    }
    gone(&world, &["OneFree"]);
    world.destroy_all(&["OneFails", "OneWaits", "OneWaitsToo"]);
    if world.aws.record("OneDeclared").unwrap().is_some() {
        world.destroy("OneDeclared");
    }
    gone(&world, &all);
}

#[test]
fn ten_independent_stacks_in_one_run() {
    let world = world();
    let names: Vec<String> = (0..10).map(|number| format!("Ten{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let run = world.deploy(names.iter().map(|name| producer(name, &[name])).collect::<App>());
    let wanted: Vec<String> = names.iter().map(|name| format!("{name} deployed")).collect();
    let mut outcomes = run.outcomes();
    outcomes.sort();
    assert_eq!(outcomes, wanted);
    for name in &names {
        index_says(&world, name, Some(&format!("{name} {}", world.exported(name, name))));
        assert_eq!(world.queues(name), 1);
    }
    settled(&world, &names);
    let run = world.destroy_all(&names);
    assert_eq!(run.outcomes().len(), 10);
    gone(&world, &names);
    for name in &names {
        index_says(&world, name, None);
    }
}

#[test]
fn e32_an_import_is_served_from_the_region_of_its_stack() {
    let world = world();
    let west = format!("aws://{}/eu-west-1", world.aws.account());
    // An import finds no export of another region, neither in one run with its producer nor later.
    let app = || App::from([producer("HereP", &["here"]), consumer("ThereC", &["here"]).environment(&west)]);
    let mark = world.mark();
    let cause = world.try_deploy(app()).refused("ExportNotFound");
    says(&cause, &["`here`", "ThereC"]);
    assert_eq!(world.mutations(mark), [""; 0], "nothing was touched");
    gone(&world, &["HereP"]);
    world.deploy(producer("HereP", &["here"]));
    world.try_deploy(consumer("ThereC", &["here"]).environment(&west)).refused("ExportNotFound");
    assert_eq!(world.record_in("ThereC", "eu-west-1"), None);
    // Two regions can export the same name.
    let run = world.deploy([
        producer("ThereP", &["here"]).environment(&west),
        consumer("ThereC", &["here"]).environment(&west),
        consumer("HereC", &["here"]),
    ]);
    assert_eq!(run.outcomes().len(), 3);
    let there = world.record_in("ThereC", "eu-west-1").unwrap();
    assert_eq!(
        there["imports"],
        json!([{ "exportName": "here", "sourceStack": "ThereP", "sourceRegion": "eu-west-1" }])
    );
    assert_eq!(world.imports("HereC"), ["here<HereP"]);
    let value =
        world.record_in("ThereP", "eu-west-1").unwrap()["outputs"]["here"].as_str().unwrap().to_owned();
    assert!(value.starts_with("arn:aws:sqs:eu-west-1:"), "{value}");
    let id = there["resources"]["P"]["physicalId"].as_str().unwrap();
    assert_eq!(world.aws.api().in_region("eu-west-1").parameter(id).unwrap().unwrap()["Value"], json!(value));
    let cause = world.try_destroy(&["ThereP"]).refused("StackHasActiveImportsError");
    says(&cause, &["ThereC (eu-west-1)"]);
    assert!(!cause.to_string().contains("HereC"), "{cause}");
    let run = world.destroy_all(&["HereP", "ThereP", "HereC", "ThereC"]);
    assert_eq!(run.outcomes().len(), 4);
    for stack in ["ThereP", "ThereC"] {
        assert_eq!(world.record_in(stack, "eu-west-1"), None);
    }
    gone(&world, &["HereP", "HereC"]);
}

#[test]
fn a_run_takes_all_of_its_locks_or_none() {
    let world = world();
    let api = world.aws.api();
    let app = |value: &str| {
        let stack = |name: &str| Stack::with(name, &json!({ "P": setting(&json!(value)) }));
        App::from([stack("AllA"), stack("AllB"), stack("AllC")])
    };
    world.deploy(app("one"));
    let before = pictures(&world, &["AllA", "AllB", "AllC"]);
    let update = FaultRule::on("cloudcontrol", "UpdateResource").resource("AllB-");
    let gate = Gate::new(&world, update, When::Before);
    let first = world.start_deploy(app("two"), json!({ "stacks": ["AllB"] }));
    gate.wait();
    for run in [world.try_deploy(app("three")), world.try_destroy(&["AllC", "AllB", "AllA"])] {
        let cause = run.refused("StackLocked");
        says(&cause, &["AllB", &first]);
        for stack in ["AllA", "AllC"] {
            world.check_put_down(stack);
        }
    }
    assert_eq!(pictures(&world, &["AllA"]), before[..1]);
    let second = world.start_deploy(app("three"), json!({ "options": { "lockWaitSeconds": 300 } }));
    crate::failures::locks::wait_for_line(&world, &[&second]);
    assert_eq!(api.describe_execution(&second).unwrap().status, "RUNNING");
    drop(gate);
    for execution in [&first, &second] {
        let outcome = api.wait(execution).unwrap();
        assert!(outcome.succeeded(), "{outcome}");
    }
    for stack in ["AllA", "AllB", "AllC"] {
        assert_eq!(world.held(stack), "three");
    }
    settled(&world, &["AllA", "AllB", "AllC"]);
}

#[test]
fn e13_a_weak_read_orders_stacks_and_keeps_nobody() {
    let world = world();
    let reader =
        || Stack::with("ReadA", &json!({ "P": setting(&read("ReadZ", "Plain", Some("us-east-1"))) }));
    let app = || App::from([reader(), producer("ReadZ", &[])]);
    let run = world.deploy(app());
    assert_eq!(run.outcomes(), ["ReadZ deployed", "ReadA deployed"]);
    assert_eq!(json!(world.held("ReadA")), world.record("ReadZ")["outputs"]["Plain"]);
    // A run of `ReadA` alone does not add the stack that it reads.
    let run = world.deploy_with(app(), json!({ "stacks": ["ReadA"] }));
    succeeded(&run);
    assert_eq!(run.outcomes(), ["ReadA unchanged"]);
    let run = world.destroy_all(&["ReadZ", "ReadA"]);
    assert_eq!(run.outcomes(), ["ReadA destroyed", "ReadZ destroyed"]);
    gone(&world, &["ReadA", "ReadZ"]);
}
