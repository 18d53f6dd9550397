//! References between stacks: no producer is deleted while a consumer exists, whichever of the two acts
//! first.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_e2e::{
    App, QUEUE, Run, Stack, World, consumer, deploy_refused, destroy_refused, import, imported,
    index_follows, producer, producer_of, refused_with_exports_kept, says, setting, world,
    world_of_cloud_control,
};
use serde_json::{Value, json};

fn index(world: &World) -> Value {
    let object_key = "cdkd/_index/us-east-1/exports.json";
    let body = world.aws.api().get_object(world.aws.state_bucket(), object_key).unwrap();
    body.map_or(Value::Null, |body| serde_json::from_slice(&body).unwrap())
}

fn plant(world: &World, key: &str, document: &Value) {
    let body = document.to_string();
    world.aws.api().put_object(world.aws.state_bucket(), key, body.as_bytes()).unwrap();
}

fn remove(world: &World, key: &str) {
    world.aws.api().delete_object(world.aws.state_bucket(), key).unwrap();
}

/// A document that would disturb all other tests. It is deleted at the end of its test, even if the test
/// fails.
struct Planted<'a> {
    world: &'a World,
    key: &'static str,
}

impl<'a> Planted<'a> {
    fn new(world: &'a World, key: &'static str, body: &str) -> Self {
        world.aws.api().put_object(world.aws.state_bucket(), key, body.as_bytes()).unwrap();
        Self { world, key }
    }
}

impl Drop for Planted<'_> {
    fn drop(&mut self) {
        self.world.aws.api().delete_object(self.world.aws.state_bucket(), self.key).unwrap();
    }
}

/// Deploys one stack of the sample app.
fn sample(world: &World, folder: &str, stack: &str) -> Run {
    let assembly = world.aws.upload_assembly_zip(format!("tests/apps/references/{folder}")).unwrap();
    let input = json!({ "assembly": assembly, "stacks": [stack], "options": { "exclusively": true } });
    world.run("cdkd-deploy", &input)
}

#[track_caller]
fn succeeded(run: &Run) {
    assert_eq!(run.outcome.status, "SUCCEEDED", "{}", run.outcome);
}

#[test]
fn the_sample_app_goes_through_a_deadly_embrace() {
    let world = world();
    let exports = ["producer-jobs-arn"];
    succeeded(&sample(&world, "cdk.out", "Producer"));
    succeeded(&sample(&world, "cdk.out", "Consumer"));
    succeeded(&sample(&world, "cdk.out", "WeakReader"));
    let arn = world.record("Producer")["outputs"]["producer-jobs-arn"].as_str().unwrap().to_owned();
    assert!(arn.starts_with("arn:aws:sqs:us-east-1:"), "{arn}");
    assert_eq!(world.record("Producer")["exportNames"], json!(exports));
    assert_eq!(world.indexed(exports[0]), Some(format!("Producer {arn}")));
    assert_eq!(world.imports("Consumer"), ["producer-jobs-arn<Producer"]);
    let name = world.physical_id("Consumer", "Setting2E7FC5C3");
    let value = || world.aws.api().parameter(&name).unwrap().unwrap()["Value"].clone();
    assert_eq!(value(), format!("jobs at {arn}"));
    assert_eq!(world.imports("WeakReader"), [""; 0]);

    // The change of the producer takes away an imported export, so the change of the consumer has to come
    // first.
    let before = world.picture("Producer");
    let run = sample(&world, "cdk.out.changed", "Producer");
    let cause =
        refused_with_exports_kept(&world, &run, "Producer", &exports, &before, "StackHasActiveImportsError");
    says(
        &cause,
        &[
            "`producer-jobs-arn` is no longer exported",
            "Consumer (us-east-1)",
            "`cdkdctl destroy Consumer --region us-east-1`",
        ],
    );
    succeeded(&sample(&world, "cdk.out.changed", "Consumer"));
    assert_eq!(value(), "no longer imported");
    assert_eq!(world.imports("Consumer"), [""; 0]);
    succeeded(&sample(&world, "cdk.out.changed", "Producer"));
    assert_eq!(world.indexed(exports[0]), None);
    assert_eq!(world.record("Producer")["outputs"].as_object().unwrap().len(), 1);
    // A weak reader does not protect its producer (requirement E13).
    world.destroy("Producer");
    for stack in ["Consumer", "WeakReader"] {
        world.destroy(stack);
        world.check_not_on_record(stack);
    }
}

#[test]
fn a_destroy_is_refused_while_others_import_and_names_them_all() {
    let world = world();
    let exports = ["held-x", "held-y"];
    world.deploy(producer("Held", &exports));
    let url = world.physical_id("Held", "Q");
    let arn = world.record("Held")["outputs"]["held-x"].as_str().unwrap().to_owned();
    assert_eq!(world.indexed("held-x"), Some(format!("Held {arn}")));
    assert_eq!(world.indexed("held-y"), Some(format!("Held {arn}")));
    world.deploy(consumer("HeldOne", &exports));
    world.deploy(consumer("HeldTwo", &["held-y"]));
    assert_eq!(world.imports("HeldOne"), ["held-x<Held", "held-y<Held"]);
    assert_eq!(world.held("HeldOne"), format!("{arn}|{arn}"));
    assert_eq!(world.held("HeldTwo"), arn);
    // The scan for consumers reads the records of all regions.
    let far = "cdkd/HeldFar/eu-west-1/state.json";
    let far = Planted::new(
        &world,
        far,
        r#"{
            "version": 9, "stackName": "HeldFar", "region": "eu-west-1", "resources": {},
            "imports": [{ "exportName": "held-x", "sourceStack": "Held", "sourceRegion": "us-east-1" }]
        }"#,
    );
    let cause = destroy_refused(&world, "Held", &exports, "StackHasActiveImportsError");
    says(
        &cause,
        &[
            "Held (us-east-1) cannot be destroyed",
            "HeldOne (us-east-1) imports `held-x`",
            "`held-y`",
            "HeldTwo (us-east-1) imports `held-y`",
            "HeldFar (eu-west-1) imports `held-x`",
            "destroy the consumers first",
            "`cdkdctl destroy HeldFar --region eu-west-1` and `cdkdctl destroy HeldOne HeldTwo --region us-east-1`",
            "remove their `Fn::ImportValue`",
            "no way to force it",
        ],
    );
    assert_eq!(
        cause["details"]["consumers"],
        json!([
            { "stack": "HeldFar", "region": "eu-west-1", "export": "held-x" },
            { "stack": "HeldOne", "region": "us-east-1", "export": "held-x" },
            { "stack": "HeldOne", "region": "us-east-1", "export": "held-y" },
            { "stack": "HeldTwo", "region": "us-east-1", "export": "held-y" },
        ])
    );
    assert!(world.queue_lives(&url));
    // After the refusal, the export can still be imported.
    world.deploy(consumer("HeldThree", &["held-x"]));
    drop(far);
    for stack in ["HeldOne", "HeldTwo"] {
        world.destroy(stack);
    }
    let cause = destroy_refused(&world, "Held", &exports, "StackHasActiveImportsError");
    assert_eq!(cause["details"]["count"], 1, "{cause}");
    world.destroy("HeldThree");
    world.destroy("Held");
    world.check_not_on_record("Held");
    assert!(!world.queue_lives(&url));
    assert_eq!((world.indexed("held-x"), world.indexed("held-y")), (None, None));
}

#[test]
fn e18_a_value_that_changes_is_told() {
    let world = world();
    let stack = |value: &str| {
        Stack::new(
            "Told",
            &json!({
                "Resources": { "P": setting(&json!("v")) },
                "Outputs": { "Out": { "Value": value, "Export": { "Name": "told" } } },
            }),
        )
    };
    world.deploy(stack("one"));
    world.deploy(consumer("ToldUser", &["told"]));
    let run = world.deploy(stack("two"));
    let warnings = run.output()["warnings"].to_string();
    assert!(warnings.contains("`told` changes") && warnings.contains("ToldUser (us-east-1)"), "{warnings}");
    assert_eq!(world.indexed("told").as_deref(), Some("Told two"));
    assert_eq!(world.held("ToldUser"), "one");
    // The graph marks a consumer that has an old value, until it is deployed again.
    let import = || {
        let graph = world.aws.api().invoke("cdkd-strong-ref-scan", &json!({"action": "graph"})).unwrap();
        let stacks = graph["stacks"].as_array().unwrap();
        let user = stacks.iter().find(|stack| stack["stack"] == "ToldUser").unwrap();
        user["imports"][0].clone()
    };
    let told = json!({"export": "told", "stack": "Told", "region": "us-east-1"});
    let mut stale = told.clone();
    stale["stale"] = json!(true);
    assert_eq!(import(), stale);
    world.deploy(consumer("ToldUser", &["told"]));
    assert_eq!(world.held("ToldUser"), "two");
    assert_eq!(import(), told);
}

#[test]
fn e19_e6_the_index_is_a_hint() {
    let world = world();
    let object_key = "cdkd/_index/us-east-1/exports.json";
    world.deploy(producer("Hinted", &["hint-x", "hint-y", "hint-z"]));
    let arn = world.record("Hinted")["outputs"]["hint-x"].as_str().unwrap().to_owned();
    let right = format!("Hinted {arn}");
    let whole = index(&world);
    let planted = |name: &str, stack: &str| {
        let mut index = whole.clone();
        let entry = json!({ "value": "stale", "producerStack": stack, "producerRegion": "us-east-1" });
        index["exports"][name] = entry;
        plant(&world, object_key, &index);
    };
    // The index names a value that the producer no longer has, and then a producer that does not exist.
    planted("hint-x", "Hinted");
    world.deploy(consumer("HintStale", &["hint-x"]));
    assert_eq!(world.held("HintStale"), arn);
    planted("hint-y", "HintGone");
    world.deploy(consumer("HintMoved", &["hint-y"]));
    assert_eq!(world.held("HintMoved"), arn);
    assert_eq!(world.imports("HintMoved"), ["hint-y<Hinted"]);
    assert_eq!(world.indexed("hint-y"), Some(right.clone()), "the index is mended");
    // This name is in the index, but no record exports it.
    planted("hint-nowhere", "Hinted");
    let cause = world.try_deploy(consumer("HintNone", &["hint-nowhere"])).refused("ExportNotFound");
    says(&cause, &["`hint-nowhere`", "HintNone"]);
    world.check_not_on_record("HintNone");

    // An index that is missing or cannot be parsed is made again, with all names.
    for body in [None, Some("{ no index")] {
        match body {
            None => remove(&world, object_key),
            Some(body) => {
                let bucket = world.aws.state_bucket();
                world.aws.api().put_object(bucket, object_key, body.as_bytes()).unwrap();
            }
        }
        world.deploy(consumer("HintAnew", &["hint-z"]));
        assert_eq!(world.held("HintAnew"), arn);
        for name in ["hint-x", "hint-y", "hint-z"] {
            assert_eq!(world.indexed(name), Some(right.clone()), "{name} after {body:?}");
        }
        world.destroy("HintAnew");
    }

    // An index that stays the same is not written again.
    let mark = world.mark();
    assert_eq!(world.deploy(producer("Hinted", &["hint-x", "hint-y", "hint-z"])).word(), "unchanged");
    assert_eq!(world.deploy(consumer("HintStale", &["hint-x"])).word(), "unchanged");
    assert_eq!(world.writes(mark, "_index"), [""; 0]);
    for stack in ["HintStale", "HintMoved", "Hinted"] {
        world.destroy(stack);
    }
    assert_eq!(world.indexed("hint-x"), None);
}

/// A stack has twelve imports from three producers, and ten other stacks exist. The number of requests
/// depends neither on the number of imports nor on that of stacks.
#[test]
fn e19_an_import_costs_one_look_at_the_index_and_one_at_each_producer() {
    let world = world();
    let _quiet = world.quiet();
    let exports = |producer: usize| (0..4).map(move |number| format!("cost-{producer}-{number}"));
    let producers: Vec<String> = (0..3).map(|number| format!("CostP{number}")).collect();
    let others: Vec<String> = (0..10).map(|number| format!("CostAround{number}")).collect();
    let sources = producers.iter().enumerate().map(|(number, name)| {
        let names: Vec<String> = exports(number).collect();
        producer(name, &names.iter().map(String::as_str).collect::<Vec<_>>())
    });
    world.deploy(sources.chain(others.iter().map(|name| producer(name, &[]))).collect::<App>());
    let imports: Vec<String> = (0..3).flat_map(exports).collect();
    let imports: Vec<&str> = imports.iter().map(String::as_str).collect();
    let app = |name: &str, more: &str| {
        let value = json!({ "Fn::Join": ["", [imported(&imports), more]] });
        Stack::with(name, &json!({ "P": setting(&value) }))
    };

    let lookup = ["3 GetObject CostP*/state.json 200", "1 GetObject exports.json 200"];
    // The consumer writes its imports into its record, and then reads the lock and the record of each
    // producer again.
    let looks = ["3 ListObjectsV2 CostP*/lock.json 200", "3 GetObject CostP*/state.json 304"];
    let intent = ["1 PutObject CostReader/state.json 200"];
    let runs: [(&str, &[&[&str]]); 3] =
        [("one", &[&lookup, &looks, &intent]), ("two", &[&lookup, &looks]), ("two", &[&lookup])];
    for (more, expected) in runs {
        let mark = world.mark();
        world.deploy(app("CostReader", more));
        let expected: BTreeSet<String> = expected.concat().into_iter().map(str::to_owned).collect();
        assert_eq!(asked(&world, mark), expected, "{more}");
    }
    // In a run of two stacks, `check` and `prepare` each look at the producers once for both, before anything is changed.
    // Each stack looks again when its turn comes, which may be much later, and uses the values of that
    // moment.
    let mark = world.mark();
    world.deploy([app("CostReader", "three"), app("CostReaderB", "one")]);
    let expected = [
        "12 GetObject CostP*/state.json 200",
        "4 GetObject exports.json 200",
        "6 ListObjectsV2 CostP*/lock.json 200",
        "6 GetObject CostP*/state.json 304",
        "1 PutObject CostReaderB/state.json 200",
    ];
    assert_eq!(asked(&world, mark), expected.map(str::to_owned).into());
}

/// Returns and counts the requests since a mark for the index and for documents of other stacks, and the
/// writes by which a consumer records its imports.
fn asked(world: &World, mark: u64) -> BTreeSet<String> {
    let mut asked: BTreeMap<String, usize> = BTreeMap::new();
    for request in world.since(mark) {
        if request.service != "s3" {
            continue;
        }
        let Some(key) = request.resource.strip_prefix(&format!("{}/cdkd/", world.aws.state_bucket())) else {
            continue;
        };
        let key = key.replace("us-east-1/", "").replace("_index/", "");
        let own = key.starts_with("CostReader");
        if own && !(request.function.as_deref() == Some("cdkd-resolve") && request.operation == "PutObject") {
            continue;
        }
        let key = if key.starts_with("CostP") { key.replace(['0', '1', '2'], "*") } else { key };
        *asked
            .entry(format!("{} {key} {}", request.operation, request.status.unwrap_or_default()))
            .or_default() += 1;
    }
    asked.into_iter().map(|(request, times)| format!("{times} {request}")).collect()
}

#[test]
fn e4_a_name_has_one_owner() {
    let world = world();
    world.deploy(producer("Owner", &["owned"]));
    let before = world.picture("Owner");
    let mark = world.mark();
    let cause = world.try_deploy(producer("Taker", &["taker-own", "owned"])).refused("ExportNameTakenError");
    says(&cause, &["`owned` is exported by Owner (us-east-1)", "Taker (us-east-1)"]);
    assert_eq!(cause["details"]["owner"], "Owner");
    assert_eq!(world.mutations(mark), [""; 0], "nothing was touched");
    world.check_not_on_record("Taker");
    assert_eq!(world.indexed("taker-own"), None);
    // An update cannot take the name either.
    world.deploy(producer("Taker", &["taker-own"]));
    let exports = ["taker-own", "owned"];
    let cause =
        deploy_refused(&world, producer("Taker", &exports), "Taker", &exports, "ExportNameTakenError");
    says(&cause, &["`owned` is exported by Owner (us-east-1)"]);
    assert_eq!(world.picture("Owner"), before);
    // Once its owner gives the name up, it is free.
    world.deploy(producer("Owner", &[]));
    world.deploy(producer("Taker", &exports));
    assert!(world.indexed("owned").unwrap().starts_with("Taker "));
}

#[test]
fn e23_an_alias_that_is_skipped_now_is_withdrawn() {
    let world = world();
    let source = |outputs: &Value, conditions: &Value| {
        let queue = json!({ "Q": { "Type": QUEUE } });
        let mut template = json!({ "Resources": queue, "Outputs": outputs });
        if conditions.is_object() {
            template["Conditions"] = conditions.clone();
        }
        Stack::new("Alias", &template)
    };
    let alias = json!({ "Value": { "Fn::GetAtt": ["Q", "Arn"] }, "Export": { "Name": "AliasX" } });
    world.deploy(source(&json!({ "O": alias }), &Value::Null));
    world.deploy(consumer("AliasUser", &["AliasX"]));
    // First an output takes the name. Then the condition of the output is false.
    let taken = json!({ "O": alias, "AliasX": { "Value": "plain" } });
    let mut never = alias.clone();
    never["Condition"] = json!("Never");
    let never = (json!({ "O": never }), json!({ "Never": { "Fn::Equals": ["a", "b"] } }));
    for (outputs, conditions) in [(&taken, &Value::Null), (&never.0, &never.1)] {
        let app = source(outputs, conditions);
        let cause = deploy_refused(&world, app, "Alias", &["AliasX"], "StackHasActiveImportsError");
        says(&cause, &["`AliasX` is no longer exported", "AliasUser (us-east-1)"]);
    }
    world.destroy("AliasUser");
    world.deploy(source(&taken, &Value::Null));
    let record = world.record("Alias");
    assert_eq!((&record["outputs"]["AliasX"], record.get("exportNames")), (&json!("plain"), None));
    index_follows(&world, "Alias", &["AliasX"]);
}

#[test]
fn e21_a_record_that_cannot_be_read_may_hide_a_consumer() {
    let world = world();
    let object_key = "cdkd/Unreadable/us-east-1/state.json";
    let exports = ["hidden-x", "hidden-y"];
    world.deploy(producer("Hidden", &exports));
    let api = world.aws.api();
    for body in ["{ no record", r#"{"version":99,"stackName":"Unreadable","region":"us-east-1"}"#] {
        let _planted = Planted::new(&world, object_key, body);
        let mark = world.mark();
        let cause = destroy_refused(&world, "Hidden", &exports, "StrongReferenceScanIncomplete");
        says(&cause, &["Unreadable (us-east-1)", "Hidden (us-east-1)", "Then run this command again"]);
        let without = producer("Hidden", &["hidden-x"]);
        let cause = deploy_refused(&world, without, "Hidden", &exports, "StrongReferenceScanIncomplete");
        says(&cause, &["Unreadable (us-east-1)"]);
        assert_eq!(world.mutations(mark), [""; 0], "nothing was touched");
        assert_eq!(api.get_object(world.aws.state_bucket(), object_key).unwrap().unwrap(), body.as_bytes());
    }
    // Another tool that has locked a stack may be about to add an import to it.
    let owner = r#"{"owner":"ann@laptop:12","operation":"deploy","expiresAt":4102444800000}"#;
    let lock = Planted::new(&world, "cdkd/Elsewhere/us-east-1/lock.json", owner);
    let cause = destroy_refused(&world, "Hidden", &exports, "StrongReferenceScanIncomplete");
    says(&cause, &["`ann@laptop:12`", "Elsewhere (us-east-1)"]);
    drop(lock);
    world.destroy("Hidden");
    world.check_not_on_record("Hidden");
}

#[test]
fn e28_a_first_deploy_that_comes_to_nothing_leaves_no_record() {
    let world = world_of_cloud_control();
    let cause = world.try_deploy(consumer("Nowhere", &["nowhere-x"])).refused("ExportNotFound");
    says(&cause, &["`nowhere-x`", "Nowhere"]);
    world.check_not_on_record("Nowhere");

    world.deploy(producer("Somewhere", &["somewhere-x"]));
    let cause = world.try_deploy(consumer("Nowhere", &["somewhere-y"])).refused("ExportNotFound");
    says(&cause, &["did you mean `somewhere-x`?"]);
    // A first deploy that is rolled back leaves no record and no imports.
    world.fault(&json!({
        "type": QUEUE, "operation": "CREATE", "match": "Nowhere", "mode": "event", "times": 1,
        "error": { "HandlerErrorCode": "InvalidRequest", "StatusMessage": "no" },
    }));
    let both = json!({ "P": setting(&import("somewhere-x")), "Q": { "Type": QUEUE, "DependsOn": "P" } });
    let cause = world.try_deploy(Stack::with("Nowhere", &both)).refused("ProvisioningFailed");
    assert_eq!(cause["details"]["stacks"][0]["outcome"], "rolledBack", "{cause}");
    world.check_not_on_record("Nowhere");
}

#[test]
fn e33_e13_g2_g7_a_weak_read_is_on_record_and_protects_nothing() {
    let world = world();
    let reader = |name: &str, stack: &str, output: &str| {
        let read = json!({ "Fn::GetStackOutput": { "StackName": stack, "OutputName": output } });
        Stack::with(name, &json!({ "P": setting(&read) }))
    };
    let cause = world.try_deploy(reader("Weak", "WeakSource", "Plain")).refused("OutputNotFound");
    says(&cause, &["WeakSource (us-east-1)", "`Plain`"]);
    world.check_not_on_record("Weak");
    world.deploy(producer("WeakSource", &[]));
    let cause = world.try_deploy(reader("Weak", "WeakSource", "Plan")).refused("OutputNotFound");
    says(&cause, &["WeakSource (us-east-1) has no output `Plan`", "it has `Plain`", "did you mean `Plain`?"]);
    world.check_not_on_record("Weak");
    // G2: a stack cannot read its own outputs.
    let cause = world.try_deploy(reader("Weak", "Weak", "Plain")).refused("InvalidIntrinsic");
    says(&cause, &["`Fn::GetStackOutput`", "its own output", "use the output's value directly"]);
    world.check_not_on_record("Weak");

    world.deploy(reader("Weak", "WeakSource", "Plain"));
    assert_eq!(json!(world.held("Weak")), world.record("WeakSource")["outputs"]["Plain"]);
    assert_eq!(
        world.record("Weak")["outputReads"],
        json!([{ "sourceStack": "WeakSource", "sourceRegion": "us-east-1", "outputName": "Plain" }])
    );
    assert_eq!(world.imports("Weak"), [""; 0]);
    world.destroy("WeakSource");
    world.check_not_on_record("WeakSource");
    let before = world.picture("Weak");
    world.try_deploy(reader("Weak", "WeakSource", "Plain")).refused("OutputNotFound");
    assert_eq!(world.picture("Weak"), before);
}

#[test]
fn a_rolled_back_producer_exports_again_what_it_withdrew() {
    let world = world_of_cloud_control();
    let exports = ["back-x", "back-y"];
    world.deploy(producer("Back", &exports));
    let before = world.indexed("back-x");
    assert!(before.is_some());
    let without = || {
        let more = json!({ "Fails": { "Type": QUEUE, "DependsOn": "Q" } });
        producer_of("Back", &["back-y"], &json!({ "VisibilityTimeout": 31 }), &more)
    };
    let fault = || {
        world.fault(&json!({
            "type": QUEUE, "operation": "CREATE", "match": "Back-", "mode": "event", "times": 1,
            "error": { "HandlerErrorCode": "InvalidRequest", "StatusMessage": "no" },
        }));
    };
    fault();
    let cause = world.try_deploy(without()).refused("ProvisioningFailed");
    assert_eq!(cause["details"]["stacks"][0]["outcome"], "rolledBack", "{cause}");
    let record = world.record("Back");
    let mut names: Vec<&str> =
        record["exportNames"].as_array().unwrap().iter().map(|name| name.as_str().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(names, exports);
    assert!(record.get("withdrawing").is_none(), "{record:#}");
    assert_eq!(world.indexed("back-x"), before);
    world.check_put_down("Back");
    world.deploy(consumer("BackUser", &["back-x"]));
    world.destroy("BackUser");

    // Without rollback, the export stays withdrawn until a deploy publishes it again (requirement E26).
    fault();
    world.deploy_with(without(), json!({ "options": { "rollback": false } })).refused("ProvisioningFailed");
    assert!(world.record("Back")["withdrawing"]["back-x"].is_string());
    assert_eq!(world.indexed("back-x"), None);
    let run = world.try_deploy(consumer("BackUser", &["back-x"]));
    assert_eq!(run.outcome.status, "FAILED", "{}", run.outcome);
    world.check_not_on_record("BackUser");
    world.deploy(producer("Back", &exports));
    assert_eq!(world.indexed("back-x"), before);
    assert!(world.record("Back").get("withdrawing").is_none());
    assert_eq!(world.queues("Back"), 1);
    world.deploy(consumer("BackUser", &["back-x"]));
    world.destroy("BackUser");
    world.destroy("Back");
    world.check_not_on_record("Back");
}

#[test]
fn e26_what_a_failed_destroy_withdrew_is_not_served_again_by_a_run_that_fails() {
    let world = world_of_cloud_control();
    let object_key = "cdkd/Unreadable/us-east-1/state.json";
    let stack = || {
        Stack::new(
            "Wreck",
            &json!({
                "Resources": { "Q": { "Type": QUEUE, "DependsOn": "P" }, "P": setting(&json!("v")) },
                "Outputs": {
                    "Out": { "Value": { "Fn::GetAtt": ["Q", "Arn"] }, "Export": { "Name": "wreck-x" } },
                },
            }),
        )
    };
    let fault = |operation: &str, kind: &str| {
        world.fault(&json!({
            "type": kind, "operation": operation, "match": "Wreck-", "mode": "event", "times": 1,
            "error": { "HandlerErrorCode": "InvalidRequest", "StatusMessage": "no" },
        }));
    };
    let withdrawn = || {
        let record = world.record("Wreck");
        assert!(record["withdrawing"]["wreck-x"].is_string(), "{record:#}");
        assert_eq!(record["exportNames"].as_array().map_or(0, Vec::len), 0, "{record:#}");
        assert_eq!(world.indexed("wreck-x"), None);
    };
    world.deploy(stack());
    let url = world.physical_id("Wreck", "Q");
    // The queue is deleted, but the delete of the parameter on which it depends fails.
    fault("DELETE", "AWS::SSM::Parameter");
    let run = world.try_destroy(&["Wreck"]);
    assert_eq!(run.outcome.status, "FAILED", "{}", run.outcome);
    assert!(!world.queue_lives(&url));
    withdrawn();
    // The export stays withdrawn after a destroy that is refused.
    let bucket = world.aws.state_bucket();
    world.aws.api().put_object(bucket, object_key, b"{ no record").unwrap();
    destroy_refused(&world, "Wreck", &["wreck-x"], "StrongReferenceScanIncomplete");
    withdrawn();
    remove(&world, object_key);
    // It also stays withdrawn after a deploy that is rolled back.
    fault("CREATE", QUEUE);
    let cause = world.try_deploy(stack()).refused("ProvisioningFailed");
    assert_eq!(cause["details"]["stacks"][0]["outcome"], "rolledBack", "{cause}");
    withdrawn();
    world.deploy(stack());
    assert!(world.indexed("wreck-x").is_some());
    world.destroy("Wreck");
    world.check_not_on_record("Wreck");
}

/// While the record of another stack cannot be read, a stack without exports is destroyed, and one with exports is
/// not.
#[test]
fn e38_a_stack_without_exports_goes_without_a_look_at_the_others() {
    let world = world();
    world.deploy(App::from([producer("LoneExports", &["lone"]), consumer("Lone", &[])]));
    let broken = "cdkd/LoneBroken/us-east-1/state.json";
    world.aws.api().put_object(world.aws.state_bucket(), broken, b"{half").unwrap();
    let refused = world.try_destroy(&["LoneExports"]);
    refused.refused("StrongReferenceScanIncomplete");
    world.destroy("Lone");
    world.check_not_on_record("Lone");
    remove(&world, broken);
    world.destroy("LoneExports");
}

/// The index cannot be parsed. The deploy of any producer writes it anew, with the exports of all stacks.
#[test]
fn e39_the_next_producer_makes_a_broken_index_whole() {
    let world = world();
    let _quiet = world.quiet();
    world.deploy(App::from([producer("WholeA", &["whole-a"]), producer("WholeB", &["whole-b"])]));
    let object_key = "cdkd/_index/us-east-1/exports.json";
    world.aws.api().put_object(world.aws.state_bucket(), object_key, b"{half").unwrap();
    world.deploy(producer("WholeC", &["whole-c"]));
    for name in ["whole-a", "whole-b", "whole-c"] {
        assert!(world.indexed(name).is_some(), "{name}: {}", index(&world));
    }
    world.destroy_all(&["WholeA", "WholeB", "WholeC"]);
}
