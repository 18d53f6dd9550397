//! Runs in which exports are withdrawn, renamed, changed or moved to another stack.

use super::*;

#[test]
fn e15_the_deadly_embrace_ends_in_one_run() {
    let world = world();
    let stacks = ["Beta-Data", "Beta-Service"];
    let export = "Beta-Data:ExportsOutputFnGetAttJobsDF1CC2D4Arn85C9CFC3";
    let run = sample(&world, "stages", "cdk.out", json!({ "stacks": ["**"] }));
    succeeded(&run);
    let outcomes = run.outcomes();
    assert_eq!(outcomes[0], "Beta-Data deployed", "{outcomes:?}");
    assert_eq!(
        outcomes[1..].iter().map(String::as_str).collect::<BTreeSet<_>>(),
        BTreeSet::from(["Abroad deployed", "Beta-Service deployed"])
    );
    let watched = world.physical_id("Beta-Service", "Watched949350FC");
    let value = || world.aws.api().parameter(&watched).unwrap().unwrap()["Value"].clone();
    let arn = world.exported("Beta-Data", export);
    assert_eq!(value(), json!(arn));
    // The record and the resource of the weak reader `Abroad` are in its own region.
    let abroad = world.record_in("Abroad", "eu-west-1").unwrap();
    assert_eq!(world.record_in("Abroad", "us-east-1"), None);
    assert_eq!(
        abroad["outputReads"],
        json!([{ "sourceStack": "Beta-Data", "sourceRegion": "us-east-1", "outputName": "JobsName" }])
    );
    let seen = abroad["resources"]["Seen47A6A2AD"]["physicalId"].as_str().unwrap();
    let seen = world.aws.api().in_region("eu-west-1").parameter(seen).unwrap().unwrap()["Value"].clone();
    assert_eq!(seen, world.record("Beta-Data")["outputs"]["JobsName"]);

    // A run without the consumer is refused and changes nothing.
    let before = pictures(&world, &stacks);
    for list in [json!(["Beta-Data"]), json!(["Abroad", "Beta/Data"])] {
        let mark = world.mark();
        let input = json!({ "stacks": list, "options": { "exclusively": true } });
        let run = sample(&world, "stages", "cdk.out.changed", input);
        let cause = run.refused("StackHasActiveImportsError");
        says(&cause, &[export, "Beta-Service (us-east-1)"]);
        assert!(run.outcomes().iter().all(|row| !row.ends_with("deployed")), "{:?}", run.outcomes());
        world.check_nothing_changed(mark);
    }
    assert_eq!(pictures(&world, &stacks), before);
    settled(&world, &stacks);

    // The new application does not say which of the two stacks has to be changed first.
    let run = sample(&world, "stages", "cdk.out.changed", json!({ "stacks": ["**"] }));
    succeeded(&run);
    assert_eq!(
        run.outcomes().iter().map(String::as_str).collect::<BTreeSet<_>>(),
        BTreeSet::from(["Abroad unchanged", "Beta-Data deployed", "Beta-Service deployed"])
    );
    assert_eq!(world.imports("Beta-Service"), [""; 0]);
    assert_eq!(value(), world.row("Beta-Service", "Own30425842")["attributes"]["Arn"]);
    assert!(world.record("Beta-Data").get("exportNames").is_none(), "{:#}", world.record("Beta-Data"));
    index_says(&world, export, None);
    settled(&world, &stacks);
    // The first application is deployed again. The export is new, and the consumer waits for it.
    let input = json!({ "stacks": ["Beta-Service"], "allowDataLoss": ["Beta/Service/Own"] });
    let run = sample(&world, "stages", "cdk.out", input);
    succeeded(&run);
    assert_eq!(run.outcomes(), ["Beta-Data deployed", "Beta-Service deployed"]);
    assert_eq!(value(), json!(arn));
    index_says(&world, export, Some(&format!("Beta-Data {arn}")));
    let run = world.destroy_all(&["Abroad", "Beta-Data", "Beta-Service"]);
    assert_eq!(run.outcomes().last().unwrap(), "Beta-Data destroyed");
    gone(&world, &stacks);
    assert_eq!(world.record_in("Abroad", "eu-west-1"), None);
}

#[test]
fn e15_a_reference_turns_round_in_one_run() {
    let world = world();
    let both = |name: &str, exports: &[&str], imports: &[&str]| {
        producer_of(name, exports, &json!({}), &json!({ "P": setting(&imported(imports)) }))
    };
    let stacks = ["TurnA", "TurnB"];
    world.deploy([both("TurnA", &["turn-a"], &[]), both("TurnB", &[], &["turn-a"])]);
    let run = world.deploy([both("TurnA", &[], &["turn-b"]), both("TurnB", &["turn-b"], &[])]);
    assert_eq!(run.outcomes(), ["TurnB deployed", "TurnA deployed"]);
    assert_eq!(world.imports("TurnA"), ["turn-b<TurnB"]);
    assert_eq!(world.imports("TurnB"), [""; 0]);
    assert_eq!(world.held("TurnA"), world.exported("TurnB", "turn-b"));
    index_says(&world, "turn-a", None);
    settled(&world, &stacks);
    let run = world.destroy_all(&["TurnB", "TurnA"]);
    assert_eq!(run.outcomes(), ["TurnA destroyed", "TurnB destroyed"]);
    gone(&world, &stacks);
}

#[test]
fn e15_a_consumer_that_fails_keeps_what_its_producer_gives_up() {
    let world = world();
    world.give_up_data();
    let old = || {
        App::from([
            producer_of("KeepP", &["keep"], &json!({}), &json!({ "Stays": setting(&json!("v")) })),
            consumer("KeepC", &["keep"]),
        ])
    };
    let new = || {
        App::from([Stack::with("KeepP", &json!({ "Stays": setting(&json!("w")) })), consumer("KeepC", &[])])
    };
    world.deploy(old());
    let url = world.physical_id("KeepP", "Q");
    let arn = world.exported("KeepP", "keep");
    let before = world.picture("KeepC");
    world.fail(PARAMETER, "UPDATE", "KeepC-");
    let run = world.try_deploy(new());
    run.refused("ProvisioningFailed");
    let mut outcomes = run.outcomes();
    outcomes.sort();
    assert_eq!(outcomes, ["KeepC rolledBack", "KeepP deletesPending"]);
    // The producer is deployed, except that it keeps the queue that the consumer still uses.
    let stays = world.aws.api().parameter(&world.physical_id("KeepP", "Stays")).unwrap().unwrap();
    assert_eq!(stays["Value"], "w");
    assert!(world.queue_lives(&url));
    assert_eq!(world.exported("KeepP", "keep"), arn);
    index_says(&world, "keep", Some(&format!("KeepP {arn}")));
    assert_eq!((world.held("KeepC"), world.imports("KeepC")), (arn.clone(), vec!["keep<KeepP".to_owned()]));
    assert_eq!(world.picture("KeepC")["resources"], before["resources"]);
    for stack in ["KeepP", "KeepC"] {
        world.check_put_down(stack);
    }
    // The delete is on record for the next run, and no run takes the queue from the consumer.
    let refused = world.deploy_with(new(), json!({ "stacks": ["KeepP"] }));
    says(&refused.refused("StackHasActiveImportsError"), &["`keep`", "KeepC (us-east-1)"]);
    world.try_destroy(&["KeepP"]).refused("StackHasActiveImportsError");
    assert!(world.queue_lives(&url));
    index_says(&world, "keep", Some(&format!("KeepP {arn}")));
    // As long as the queue exists, new consumers may import its ARN.
    world.deploy(consumer("KeepD", &["keep"]));
    world.destroy("KeepD");

    let run = world.deploy(new());
    let mut outcomes = run.outcomes();
    outcomes.sort();
    assert_eq!(outcomes, ["KeepC deployed", "KeepP deployed"]);
    assert!(!world.queue_lives(&url));
    index_says(&world, "keep", None);
    assert_eq!(world.imports("KeepC"), [""; 0]);
    settled(&world, &["KeepC", "KeepP"]);
    assert_eq!(world.record("KeepP")["resources"].as_object().unwrap().len(), 1);
    world.destroy_all(&["KeepC", "KeepP"]);
    gone(&world, &["KeepC", "KeepP"]);
}

#[test]
fn p16_a_delete_that_aws_refuses_waits_for_a_run_that_names_it() {
    let world = world_of_cloud_control();
    world.give_up_data();
    let new = || {
        App::from([Stack::with("StuckP", &json!({ "Stays": setting(&json!("v")) })), consumer("StuckC", &[])])
    };
    world.deploy([
        producer_of(
            "StuckP",
            &["stuck"],
            &json!({}),
            &json!({ "Stays": setting(&json!("v")), "Gone": setting(&json!("v")) }),
        ),
        consumer("StuckC", &["stuck"]),
    ]);
    let url = world.physical_id("StuckP", "Q");
    world.fail(QUEUE, "DELETE", "StuckP-");
    let run = world.try_deploy(new());
    run.refused("ProvisioningFailed");
    let mut outcomes = run.outcomes();
    outcomes.sort();
    assert_eq!(outcomes, ["StuckC deployed", "StuckP deletesPending"]);
    assert_eq!(world.held("StuckC"), "nothing");
    assert!(world.queue_lives(&url));
    world.check_put_down("StuckP");
    let status = || crate::command_line::command::run(world.aws.api(), &["status"]);
    status().shows("StuckP (us-east-1) still has old resources that an earlier deploy did not delete: Q");
    world.deploy(new());
    assert!(world.queue_lives(&url));

    let run = world.deploy_with(new(), json!({ "allowDataLoss": ["StuckP.Q"] }));
    assert!(!status().shows("StuckP").contains("old resources"));
    assert!(!world.queue_lives(&url), "{:?}", run.outcomes());
    settled(&world, &["StuckP", "StuckC"]);
    world.destroy_all(&["StuckC", "StuckP"]);
    gone(&world, &["StuckC", "StuckP"]);
}

#[test]
fn e4_an_export_that_is_held_after_a_move_cannot_be_rolled_back_alone() {
    let world = world_of_cloud_control();
    // The output stays as it is, and only its condition changes.
    let first = |exports: bool| {
        let output = json!({ "Condition": "On", "Value": { "Fn::GetAtt": ["Q", "Arn"] }, "Export": { "Name": "back" } });
        let template = json!({
            "Conditions": { "On": { "Fn::Equals": [exports.to_string(), "true"] } },
            "Resources": { "Q": { "Type": QUEUE } }, "Outputs": { "Out": output },
        });
        Stack::new("BackA", &template)
    };
    let app = |exports: bool, second: &[&str]| {
        App::from([first(exports), producer("BackB", second), consumer("BackC", &["back"])])
    };
    world.deploy(app(true, &[]));
    world.fail(PARAMETER, "UPDATE", "BackC");
    world.try_deploy(app(false, &["back"])).refused("ProvisioningFailed");
    assert_eq!(world.held("BackC"), world.exported("BackA", "back"));

    let cause = world.try_deploy(first(true)).refused("ExportNameTakenError");
    says(&cause, &["`back`", "BackB"]);
    let status = crate::command_line::command::run(world.aws.api(), &["status"]).shows("BackA");
    assert!(!status.lines().any(|line| line.contains("BackA") && line.contains("failed")), "{status}");
    world.aws.api().invoke("cdkd-rebuild-index", &json!({ "all": true })).unwrap();
    world.deploy(consumer("BackD", &["back"]));
    assert_eq!(world.held("BackD"), world.exported("BackB", "back"));
    world.destroy("BackD");
    world.deploy(app(true, &[]));
    assert_eq!(world.held("BackC"), world.exported("BackA", "back"));
    settled(&world, &["BackA", "BackB", "BackC"]);
}

#[test]
fn e4_two_stacks_of_a_run_do_not_export_one_name() {
    let world = world();
    let app = [producer("SameA", &["same"]), producer("SameB", &["same"])];
    let cause = world.try_deploy(app).refused("ExportNameTakenError");
    says(&cause, &["`same`", "SameA", "SameB"]);
    gone(&world, &["SameA", "SameB"]);
    index_says(&world, "same", None);
}

#[test]
fn e29_a_physical_name_moves_from_one_stack_to_another() {
    let world = world_of_cloud_control();
    world.give_up_data();
    let stack = |name: &str, with: bool| {
        let mut resources = json!({ "Stays": setting(&json!("v")) });
        if with {
            resources["Q"] = json!({ "Type": QUEUE, "Properties": { "QueueName": "name-that-moves" } });
        }
        Stack::with(name, &resources)
    };
    let app = |first: bool| App::from([stack("FromA", first), stack("ToB", !first).after(&["FromA"])]);
    world.deploy(app(true));
    let mark = world.mark();
    let run = world.deploy(app(false));
    assert_eq!(run.outcomes(), ["FromA deployed", "ToB deployed"]);
    let calls = world.mutations(mark);
    let queues: Vec<&String> = calls.iter().filter(|call| call.contains("name-that-moves")).collect();
    assert_eq!(queues.len(), 1, "the create names it in its body: {calls:?}");
    assert!(world.queue_lives(&world.physical_id("ToB", "Q")));
    assert!(world.record("FromA")["resources"].get("Q").is_none());
    settled(&world, &["FromA", "ToB"]);
    world.destroy_all(&["FromA", "ToB"]);
    assert!(!world.queue_lives("name-that-moves"));
    gone(&world, &["FromA", "ToB"]);
}

#[test]
fn e16_a_renamed_export_of_the_same_value_is_no_change_of_its_consumer() {
    let world = world();
    let app = |export: &str| {
        let source = json!({
            "Resources": { "P": setting(&json!("v")) },
            "Outputs": { "Out": { "Value": "renamed-queue", "Export": { "Name": export } } },
        });
        // `QueueName` is create-only. A change would replace the queue, which is refused under the same name.
        let queue = json!({ "Type": QUEUE, "Properties": { "QueueName": import(export) } });
        App::from([Stack::new("RenameP", &source), Stack::with("RenameC", &json!({ "Q": queue }))])
    };
    world.deploy(app("rename-old"));
    let url = world.physical_id("RenameC", "Q");
    let run = world.deploy(app("rename-new"));
    assert_eq!(run.outcomes()[0], "RenameP deployed");
    assert_eq!(world.physical_id("RenameC", "Q"), url);
    assert_eq!(run.output()["stacks"][1]["counts"]["replace"].as_u64().unwrap_or(0), 0, "{}", run.output());
    assert!(world.queue_lives(&url));
    assert_eq!(world.imports("RenameC"), ["rename-new<RenameP"]);
    index_says(&world, "rename-old", None);
    index_says(&world, "rename-new", Some("RenameP renamed-queue"));
    settled(&world, &["RenameP", "RenameC"]);
}

#[test]
fn e18_a_value_that_changes_is_told_to_consumers_outside_the_run() {
    let world = world();
    let app = |value: &str| {
        let source = json!({
            "Resources": { "P": setting(&json!("v")) },
            "Outputs": { "Out": { "Value": value, "Export": { "Name": "tell" } } },
        });
        App::from([Stack::new("TellP", &source), consumer("TellIn", &["tell"])])
    };
    world.deploy(app("one"));
    world.deploy(consumer("TellOut", &["tell"]));
    let run = world.deploy(app("two"));
    assert_eq!(run.outcomes(), ["TellP deployed", "TellIn deployed"]);
    let warnings = run.output()["warnings"].to_string();
    assert!(warnings.contains("`tell` changes") && warnings.contains("TellOut (us-east-1)"), "{warnings}");
    assert!(!warnings.contains("TellIn"), "it has the new value: {warnings}");
    assert_eq!((world.held("TellIn").as_str(), world.held("TellOut").as_str()), ("two", "one"));
    settled(&world, &["TellP", "TellIn", "TellOut"]);
}

#[test]
fn e22_a_consumer_outside_that_comes_while_a_run_takes_an_export_away() {
    let world = world();
    world.give_up_data();
    // No other stack imports the export when the run is prepared. One does before the clean-up, while the
    // export still exists.
    world.deploy([producer("LateP", &["late"]), consumer("LateC", &["late"])]);
    let url = world.physical_id("LateP", "Q");
    let arn = world.exported("LateP", "late");
    let update = FaultRule::on("cloudcontrol", "UpdateResource").resource("LateC-");
    let gate = Gate::new(&world, update, When::Before);
    let new =
        || App::from([Stack::with("LateP", &json!({ "R": setting(&json!("v")) })), consumer("LateC", &[])]);
    let execution = world.start_deploy(new(), json!({}));
    gate.wait();
    world.deploy(consumer("LateX", &["late"]));
    drop(gate);
    let outcome = world.aws.api().wait(&execution).unwrap();
    assert_eq!(outcome.error.as_deref(), Some("StackHasActiveImportsError"), "{outcome}");
    let rows = outcome.cause_json()["details"]["stacks"].to_string();
    assert!(rows.contains("deletesPending"), "{rows}");
    assert!(world.queue_lives(&url));
    assert_eq!((world.exported("LateP", "late"), world.held("LateX")), (arn.clone(), arn.clone()));
    index_says(&world, "late", Some(&format!("LateP {arn}")));
    for stack in ["LateP", "LateC", "LateX"] {
        world.check_put_down(stack);
    }
    world.destroy("LateX");
    world.deploy(new());
    assert!(!world.queue_lives(&url));
    settled(&world, &["LateP", "LateC"]);
    world.destroy_all(&["LateP", "LateC"]);
    gone(&world, &["LateP", "LateC"]);
}
