//! Inputs that must not act for real: the dry run of a destroy, and fields that are misspelt or misplaced.

use cdkd_e2e::{App, QUEUE, consumer, producer, producer_of, refused_before_any_write, world};
use serde_json::{Value, json};

/// Returns a field of all items of a list, sorted.
fn column<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    let mut texts: Vec<&str> =
        list.as_array().unwrap().iter().map(|entry| entry[field].as_str().unwrap()).collect();
    texts.sort_unstable();
    texts
}

#[test]
fn f9_a_dry_run_says_what_the_destroy_then_does() {
    let world = world();
    let more = json!({"Kept": {"Type": QUEUE, "DeletionPolicy": "Retain"}, "Named": {"Type": QUEUE}});
    world.deploy(App::from([
        producer_of("DryP", &["dry-x"], &json!({}), &more),
        consumer("DryC", &["dry-x"]),
    ]));
    let queues = ["Q", "Kept", "Named"].map(|id| world.physical_id("DryP", id));
    let alive = || queues.each_ref().map(|url| world.queue_lives(url));
    let mut input = json!({"stacks": ["DryP", "DryC"], "retain": ["Named"], "dryRun": true});

    let mark = world.mark();
    let run = world.run("cdkd-destroy", &input);
    assert_eq!(run.outcomes(), ["DryC planned", "DryP planned"]);
    let planned = run.output();
    assert_eq!(column(&planned["destroy"]["deletes"], "logicalId"), ["P", "Q"]);
    assert_eq!(column(&planned["destroy"]["retains"], "logicalId"), ["Kept", "Named"]);
    assert_eq!(planned["destroy"]["refusals"], json!([]));
    assert_eq!(world.writes(mark, world.aws.state_bucket()), [""; 0]);
    assert_eq!(world.mutations(mark), [""; 0]);
    assert_eq!(alive(), [true; 3]);

    input["dryRun"] = json!(false);
    let done = world.run("cdkd-destroy", &input).output();
    assert_eq!(done["stacks"][1]["counts"], planned["stacks"][1]["counts"]);
    assert_eq!(alive(), [false, true, true]);
}

#[test]
fn f9_a_dry_run_names_every_refusal() {
    let world = world();
    let protected = producer("HeldP", &["held-x"]).property("terminationProtection", json!(true));
    world.deploy(App::from([protected, consumer("HeldC", &["held-x"])]));
    let lock = json!({"owner": "someone", "timestamp": 1, "expiresAt": 9_000_000_000_000_u64, "operation": "deploy"});
    let api = world.aws.api();
    let key = "cdkd/HeldP/us-east-1/lock.json";
    api.put_object(world.aws.state_bucket(), key, lock.to_string().as_bytes()).unwrap();

    let answer = world.run("cdkd-destroy", &json!({"stacks": ["HeldP"], "dryRun": true})).output();
    let codes = column(&answer["destroy"]["refusals"], "code");
    assert_eq!(codes, ["StackHasActiveImportsError", "StackLocked", "TerminationProtected"]);
    let forget =
        json!({"stacks": ["HeldP", "HeldC"], "dryRun": true, "retainAll": true, "lockWaitSeconds": 600});
    let answer = world.run("cdkd-destroy", &forget).output();
    assert_eq!([&answer["destroy"]["refusals"], &answer["destroy"]["deletes"]], [&json!([]); 2]);
    assert!(answer["warnings"].to_string().contains("would first wait for another cdkd command"), "{answer}");
    world.run("cdkd-destroy", &json!({"stacks": ["HeldQ"], "dryRun": true})).refused("StackNotFound");

    let mut unlock = json!({"action": "unlock", "stack": "HeldP", "region": "us-east-1", "dryRun": true});
    assert!(api.invoke("cdkd-save-state", &unlock).unwrap_err().to_string().contains("no dry run"));
    unlock.as_object_mut().unwrap().remove("dryRun");
    assert_eq!(api.invoke("cdkd-save-state", &unlock).unwrap()["holder"], "someone");
    assert_eq!(world.queues("HeldP"), 1);
}

#[test]
fn f5_state_machines_refuse_unknown_fields() {
    let world = world();
    world.deploy(producer("Slip", &[]));
    let other = world.upload(&producer("Unwanted", &[]).into());
    let table = [
        ("cdkd-destroy", json!({"stacks": ["Slip"], "options": {"dryRun": true}}), "did you mean `dryRun`?"),
        ("cdkd-destroy", json!({"stacks": ["Slip"], "retainall": true}), "did you mean `retainAll`?"),
        ("cdkd-deploy", json!({"assembly": other, "dryRun": true}), "did you mean `options.dryRun`?"),
        ("cdkd-deploy", json!({"assembly": other, "options": {"dryrun": true}}), "`options.dryRun`?"),
        ("cdkd-scrub", json!({"dry_run": true}), "did you mean `dryRun`?"),
        ("cdkd-drift", json!({"accept": true, "dryRun": true}), "no dry run"),
        ("cdkd-deploy", json!({"assembly": other, "options": {"ticket": 7}}), "`options.ticket`"),
        ("cdkd-destroy", json!({"stacks": ["Slip"], "ticket": 7}), "`ticket`"),
        ("cdkd-drift", json!({"stacks": ["Slip"], "ticket": 7}), "`ticket`"),
        ("cdkd-scrub", json!({"stacks": ["Slip"], "ticket": 7}), "`ticket`"),
    ];
    for (machine, input, said) in table {
        refused_before_any_write(&world, machine, &input, "InvalidInput", &[said]);
    }
    assert_eq!((world.queues("Slip"), world.queues("Unwanted")), (1, 0));
}

#[test]
fn f5_functions_refuse_unknown_fields() {
    let world = world();
    let table = [
        ("cdkd-bootstrap", json!({"action": "info"}), "dryrun"),
        ("cdkd-collect-garbage", json!({"region": "eu-west-3", "olderThan": "30d"}), "kep"),
        ("cdkd-rebuild-index", json!({"region": "us-east-1"}), "All"),
        ("cdkd-save-state", json!({"action": "unlock", "stack": "None", "region": "us-east-1"}), "stacks"),
        ("cdkd-save-state", json!({"action": "sweep"}), "exection"),
        ("cdkd-strong-ref-scan", json!({"stack": "None", "region": "us-east-1"}), "export"),
    ];
    for (function, payload, slip) in table {
        world.aws.api().invoke(function, &payload).unwrap();
        for (field, said) in [("ticket", "unknown field `ticket`"), (slip, "did you mean")] {
            let mut payload = payload.clone();
            payload[field] = json!(true);
            let error = world.aws.api().invoke(function, &payload).unwrap_err().to_string();
            assert!(error.contains(said), "{function}: {error}");
        }
    }
}
