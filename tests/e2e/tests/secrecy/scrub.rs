//! `cdkd-scrub` removes the secrets in plain text that earlier tools, other tools and people have left.

use std::time::Duration;

use base64::Engine as _;
use cdkd_e2e::{Gate, Stack, World, has_secret, setting, world, world_with_time_limit};
use cdkd_fault_proxy::{FaultRule, LogEntry, When};
use cdkd_test_support::{Api, Json, Options};
use serde_json::{Value, json};

use crate::deploys::turns::wait_until;

const COUNT: usize = 50;

/// Returns secrets of 4 to 64 characters. None of them is a mere word, and none stands in a document by chance.
fn plaintexts() -> Vec<String> {
    const LETTERS: [char; 12] = ['q', 'Z', '7', '%', 'j', '"', 'X', '9', ' ', '/', 'ß', 'k'];
    (0..COUNT)
        .map(|number| {
            let length = 4 + number * 60 / (COUNT - 1);
            let tail = (0..length - 4).map(|at| LETTERS[(at * 5 + number * 7 + at * at) % LETTERS.len()]);
            format!("{}~{}", char::from(b'a' + u8::try_from(number % 26).unwrap()), 10 + number)
                .chars()
                .chain(tail)
                .collect()
        })
        .collect()
}

fn token(number: usize) -> String {
    match number % 3 {
        0 => format!("{{{{resolve:secretsmanager:scrub/{number}}}}}"),
        1 => format!("{{{{resolve:secretsmanager:scrub/{number}:SecretString:k::}}}}"),
        _ => format!("{{{{resolve:ssm-secure:/scrub/{number}}}}}"),
    }
}

/// Creates the secrets. Those with an even number have another value by now.
fn make_secrets(api: &Api, plaintexts: &[String]) {
    for (number, plain) in plaintexts.iter().enumerate() {
        let values =
            if number % 2 == 0 { vec![plain.clone(), format!("new-{plain}")] } else { vec![plain.clone()] };
        for (version, value) in values.iter().enumerate() {
            let text = if number % 3 == 1 { json!({"k": value}).to_string() } else { value.clone() };
            let (service, operation, input) = match (number % 3, version) {
                (2, _) => {
                    let name = format!("/scrub/{number}");
                    let input =
                        json!({"Name": name, "Type": "SecureString", "Value": text, "Overwrite": true});
                    (Json::Ssm, "PutParameter", input)
                }
                (_, 0) => {
                    let input = json!({"Name": format!("scrub/{number}"), "SecretString": text});
                    (Json::SecretsManager, "CreateSecret", input)
                }
                _ => {
                    let input = json!({"SecretId": format!("scrub/{number}"), "SecretString": text});
                    (Json::SecretsManager, "PutSecretValue", input)
                }
            };
            api.json(service, operation, &input).unwrap();
        }
    }
}

/// Returns a text as AWS may repeat it.
fn repeated(plain: &str, number: usize) -> String {
    match number % 4 {
        0 => plain.to_ascii_uppercase(),
        1 => base64::engine::general_purpose::STANDARD.encode(format!("user:{plain}")),
        2 => plain.bytes().flat_map(|byte| ["%".to_owned(), format!("{byte:02x}")]).collect(),
        _ if plain.chars().count() > 20 => format!("{}...", plain.chars().take(15).collect::<String>()),
        _ => plain.to_owned(),
    }
}

/// Returns the record of a stack as an earlier tool wrote it. `sent` returns what stands for a secret in properties, outputs
/// and parameters, and `told` what does in values that come from AWS.
fn record(stack: usize, sent: impl Fn(usize) -> String, told: impl Fn(usize) -> String) -> Value {
    let own = [0, 1, 2, 3, 4].map(|at| stack * 5 + at);
    let [a, b, c, ..] = own;
    json!({
        "version": 3 + stack % 6, "stackName": format!("Leaky{stack}"), "region": "us-east-1",
        "resources": {"Shown": {
            "physicalId": format!("/leaky/{stack}"), "resourceType": "AWS::SSM::Parameter",
            "properties": {
                "Type": "String", "Value": sent(a), "Description": format!("https://u:{}@h", sent(b)),
                "References": own.map(token), "Ratio": 1.10,
            },
            "observedProperties": {"Value": sent(a), "Type": "String"},
            "attributes": {"Description": format!("https://u:{}@h", sent(b)), "Note": format!("is {}", told(c))},
            "metadata": {"note": sent(own[3])}, "dependencies": [],
        }},
        "outputs": {"Out": sent(own[4]), "Both": format!("{}|{}", sent(a), sent(b)), "Plain": "v"},
        "outputReads": [{"sourceStack": "Gone", "sourceRegion": "us-east-1", "outputName": format!("o-{}", told(c))}],
        "future": {"parameters": {"Pw": sent(own[3])}}, "lastModified": 1_796_061_936_107_u64,
    })
}

fn put(world: &World, key: &str, document: &Value) {
    let bucket = if key.starts_with("runs/") { world.aws.runs_bucket() } else { world.aws.state_bucket() };
    world.aws.api().put_object(bucket, key, &serde_json::to_vec_pretty(document).unwrap()).unwrap();
}

fn state(stack: &str) -> String {
    format!("cdkd/{stack}/us-east-1/state.json")
}

/// Returns the contents of all versions of all objects of cdkd, with their keys.
fn everything(world: &World) -> Vec<(String, String)> {
    let api = world.aws.api();
    let mut all = Vec::new();
    for bucket in [world.aws.state_bucket(), world.aws.runs_bucket()] {
        for version in api.list_versions(bucket, "").unwrap().into_iter().filter(|version| !version.deleted) {
            let body =
                api.get_object_version(bucket, &version.key, &version.version).unwrap().unwrap_or_default();
            all.push((version.key, String::from_utf8_lossy(&body).into_owned()));
        }
    }
    all
}

fn scrub(world: &World, input: &Value) -> cdkd_e2e::Run {
    world.run("cdkd-scrub", input)
}

/// Waits until the next scrub can remember all documents of runs as examined. A scrub remembers only those that were written
/// at least two seconds before it began.
fn let_documents_of_runs_age() {
    std::thread::sleep(Duration::from_secs(2));
}

#[test]
fn s22_nothing_of_fifty_planted_secrets_is_left_and_nothing_else_has_changed() {
    let world = world();
    let _quiet = world.quiet();
    let api = world.aws.api();
    let plaintexts = plaintexts();
    make_secrets(api, &plaintexts);
    let plain = |number: usize| plaintexts[number].clone();
    let mut exports = json!({});
    for stack in 0..10 {
        let name = format!("Leaky{stack}");
        let template = json!({"Resources": {"Shown": {"Type": "AWS::SSM::Parameter", "Properties": {
            "Type": "String", "Value": token(stack * 5), "Description": format!("typed {}", plain(stack * 5 + 3)),
        }}}});
        let repeated =
            json!({"steps": [{"error": repeated(&plain(stack * 5 + 2), stack)}, plain(stack * 5 + 4)]});
        // An old version, and the one that counts.
        put(&world, &state(&name), &record(stack, plain, |number| repeated_in(&plaintexts, number)));
        put(&world, &state(&name), &record(stack, plain, plain));
        put(&world, &format!("cdkd-templates/cdkd/{name}/us-east-1/template.json"), &template);
        put(&world, &format!("runs/earlier/{name}/us-east-1/plan.json"), &repeated);
        // The journal of a run that has ended.
        let journal = format!("cdkd-journal/cdkd/{name}/us-east-1/00000000000000000000");
        put(&world, &journal, &repeated);
        api.delete_object(world.aws.state_bucket(), &journal).unwrap();
        let entry =
            json!({"value": plain(stack * 5 + 4), "producerStack": name, "producerRegion": "us-east-1"});
        exports[format!("Out{stack}")] = entry;
    }
    put(
        &world,
        "cdkd/_index/us-east-1/exports.json",
        &json!({"indexVersion": 1, "region": "us-east-1", "exports": exports}),
    );
    put(&world, "runs/earlier/result.json", &json!({"outputs": plaintexts}));

    // The gate for pipelines changes nothing.
    let before = everything(&world);
    let refused = scrub(&world, &json!({"dryRun": true, "fail": true})).refused("PlaintextSecretsFound");
    assert_eq!(refused["details"]["answer"]["counts"]["found"], 10, "{refused}");
    let after: Vec<_> = everything(&world).into_iter().filter(|(key, _)| !key.contains("/scrub/")).collect();
    assert_eq!(after.len(), before.len());
    assert!(after == before, "a dry run changes nothing");
    let gate = world.aws.api().cdkdctl().unwrap().args(["scrub", "--dry-run", "--fail"]).output().unwrap();
    let report = String::from_utf8(gate.stdout).unwrap();
    assert!(!gate.status.success() && report.starts_with("50 secrets were found in plain text"), "{report}");
    assert!(report.contains("Leaky0") && !has_secret(&report, &plaintexts[COUNT - 1]), "{report}");

    let run = scrub(&world, &json!({}));
    assert_eq!(run.word(), "cleaned", "{}", run.outcome);
    let answer = run.output();
    assert_eq!((&answer["counts"]["cleaned"], &answer["counts"]["notExamined"]), (&json!(10), &json!(0)));
    let all = everything(&world);
    for (number, plain) in plaintexts.iter().enumerate() {
        let escaped = json!(plain).to_string().trim_matches('"').to_owned();
        let altered = repeated(plain, number / 5);
        for text in [plain, &escaped, altered.trim_end_matches("...")] {
            let found = all.iter().find(|(_, body)| body.contains(text));
            assert!(
                found.is_none(),
                "secret {number} ({text:?}) is in {}: {}",
                found.unwrap().0,
                found.unwrap().1
            );
        }
        assert!(!run.says(plain), "the history has secret {number}");
    }
    for stack in 0..10 {
        let mut expected = record(stack, token, |_| "***".to_owned());
        let mut found = world.record(&format!("Leaky{stack}"));
        // An interrupted search notes when the next one has taken over.
        for record in [&mut expected, &mut found] {
            record.as_object_mut().unwrap().remove("lastModified");
        }
        assert_eq!(found, expected, "stack {stack}");
    }

    // The report says which secrets to rotate.
    let text = api.get_object(world.aws.runs_bucket(), answer["text"].as_str().unwrap()).unwrap().unwrap();
    let text = String::from_utf8(text).unwrap();
    assert!(text.starts_with("50 secrets were found in plain text"), "{text}");
    let after =
        |token: String| text.split(&format!("{token}\n")).nth(1).unwrap().lines().next().unwrap().to_owned();
    assert!(after(token(2)).ends_with("rotated since") && !after(token(2)).contains("not "), "{text}");
    assert!(after(token(3)).ends_with("not rotated since"), "{text}");

    // What was written is examined once more, and then nothing is read until it changes.
    let_documents_of_runs_age();
    assert_eq!(scrub(&world, &json!({})).word(), "clean");
    let mark = world.mark();
    let run = scrub(&world, &json!({"dryRun": true, "fail": true}));
    assert_eq!((run.word().as_str(), &run.output()["counts"]["clean"]), ("clean", &json!(10)));
    let reads: Vec<_> =
        world.since(mark).into_iter().filter(|request| request.resource.contains("state.json")).collect();
    assert!(reads.is_empty(), "{reads:?}");
    // A secret that has a new value may stand anywhere.
    let rotated = json!({"SecretId": "scrub/0", "SecretString": "future-value-1"});
    api.json(Json::SecretsManager, "PutSecretValue", &rotated).unwrap();
    let mark = world.mark();
    assert_eq!(scrub(&world, &json!({})).word(), "clean");
    let read = |stack: &str| {
        let of_stack = |request: &cdkd_fault_proxy::LogEntry| {
            request.operation == "GetObject" && request.resource.ends_with(&state(stack))
        };
        world.since(mark).iter().filter(|request| of_stack(request)).count()
    };
    assert_eq!((read("Leaky0"), read("Leaky1")), (1, 0));
}

fn repeated_in(plaintexts: &[String], number: usize) -> String {
    repeated(&plaintexts[number], number / 5)
}

#[test]
fn s8_s12_a_stack_that_cannot_be_examined_is_never_clean_and_stops_no_other() {
    let world = world();
    let _quiet = world.quiet();
    let secret = json!({"Name": "chain/s", "SecretString": "plain-of-chain-1"});
    world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
    let token = "{{resolve:secretsmanager:chain/s}}";
    let record = |stack: &str, imports: &[&str], reference: &str| {
        let imports: Vec<Value> = imports
            .iter()
            .map(|source| json!({"exportName": format!("x-{source}"), "sourceStack": source, "sourceRegion": "us-east-1"}))
            .collect();
        json!({
            "version": 8, "stackName": stack, "region": "us-east-1", "imports": imports,
            "resources": {"P": {"physicalId": "p", "resourceType": "Custom::P", "properties": {"Pw": "plain-of-chain-1"}}},
            "outputs": {"Pw": "plain-of-chain-1", "Ref": reference},
        })
    };
    // Only the first stack of a chain has a reference to the secret that it passes on.
    for (stack, imports, reference) in
        [("ChainA", &[][..], token), ("ChainB", &["ChainA"], ""), ("ChainC", &["ChainB"], "")]
    {
        put(&world, &state(stack), &record(stack, imports, reference));
    }
    put(&world, &state("ChainD"), &record("ChainD", &[], token));
    let whole = world.aws.api().get_object(world.aws.state_bucket(), &state("ChainA")).unwrap().unwrap();
    world.aws.api().put_object(world.aws.state_bucket(), &state("ChainA"), b"{half").unwrap();

    let cause = scrub(&world, &json!({})).refused("ScrubIncomplete");
    assert_eq!(
        cause["details"]["order"],
        json!(["ChainA (us-east-1)", "ChainB (us-east-1)", "ChainC (us-east-1)"])
    );
    let counts = &cause["details"]["answer"]["counts"];
    assert_eq!((&counts["cleaned"], &counts["notExamined"]), (&json!(1), &json!(3)), "{cause}");
    assert_eq!(world.record("ChainD")["outputs"]["Pw"], token);
    assert_eq!(world.record("ChainC")["outputs"]["Pw"], "plain-of-chain-1");

    world.aws.api().put_object(world.aws.state_bucket(), &state("ChainA"), &whole).unwrap();
    // The unreadable version stays until somebody removes it, because nobody knows what it has.
    let versions = world.aws.api().list_versions(world.aws.state_bucket(), &state("ChainA")).unwrap();
    let broken = versions.iter().find(|version| {
        let body =
            world.aws.api().get_object_version(world.aws.state_bucket(), &version.key, &version.version);
        body.unwrap().is_some_and(|body| body == b"{half")
    });
    let broken = broken.unwrap();
    world.aws.api().delete_object_version(world.aws.state_bucket(), &broken.key, &broken.version).unwrap();
    assert_eq!(scrub(&world, &json!({})).word(), "cleaned");
    assert_eq!(world.record("ChainC")["outputs"]["Pw"], token);
    assert_eq!(world.find("plain-of-chain-1"), [""; 0]);
}

#[test]
fn s10_a_secret_in_the_name_of_a_producer_is_removed_and_not_copied() {
    let world = world();
    let _quiet = world.quiet();
    make_lone_secret(&world);
    let record = json!({
        "version": 9, "stackName": "Reader", "region": "us-east-1", "resources": {},
        "outputs": {"Ref": "{{resolve:secretsmanager:lone/s}}"},
        "outputReads": [{"sourceStack": "Of-plain-of-lone-1", "sourceRegion": "us-east-1", "outputName": "O"}],
    });
    put(&world, &state("Reader"), &record);
    assert_eq!(scrub(&world, &json!({})).word(), "cleaned");
    assert_eq!(world.find("plain-of-lone-1"), [""; 0]);
}

#[test]
fn what_has_stayed_for_the_app_goes_from_all_documents_once_the_app_has_changed() {
    let world = World::start(Options::default());
    // The first value counts as a setting, and the second is a finding that has to stay.
    for (name, output) in [("Shown", "Stripe"), ("Typed", "StripeToken")] {
        let plain = format!("live_51HqLyjWDarjtT1z{name}");
        let secret = json!({ "Name": name, "SecretString": json!({ "stripe": plain }).to_string() });
        world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
        let reference = json!(format!("{{{{resolve:secretsmanager:{name}:SecretString:stripe}}}}"));
        let app = |value: &str| {
            let outputs = json!({ output: { "Value": value } });
            Stack::new(name, &json!({ "Resources": { "P": setting(&reference) }, "Outputs": outputs }))
        };

        world.deploy(app(&plain));
        let_documents_of_runs_age();
        assert_eq!(scrub(&world, &json!({})).word(), if name == "Shown" { "clean" } else { "left" });
        world.deploy(app("hidden"));
        assert_eq!(scrub(&world, &json!({})).word(), "cleaned");
        assert_eq!(world.find(&plain), [""; 0], "{name}");
    }
}

/// Plants a stack whose record has a secret in plain text, and which can be deployed without a change.
fn plant(world: &World, name: &str) -> Stack {
    let properties =
        json!({"Type": "String", "Name": format!("/{name}/p"), "Value": "{{resolve:secretsmanager:lone/s}}"});
    let stack = Stack::with(name, &json!({"P": {"Type": "AWS::SSM::Parameter", "Properties": properties}}));
    world.deploy(stack.clone());
    let mut record = world.record(name);
    record["resources"]["P"]["properties"]["Value"] = json!("plain-of-lone-1");
    put(world, &state(name), &record);
    stack
}

fn make_lone_secret(world: &World) {
    let secret = json!({"Name": "lone/s", "SecretString": "plain-of-lone-1"});
    let _exists = world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret);
}

#[test]
fn a_deploy_waits_for_a_search_and_a_search_leaves_a_locked_stack_alone() {
    let world = world();
    make_lone_secret(&world);
    let stack = plant(&world, "Shared");
    let write =
        FaultRule::on("s3", "PutObject").resource("Shared/us-east-1/state.json").function("cdkd-scrub");
    let writing = Gate::new(&world, write, When::Before);
    let search = world.aws.api().start_execution("cdkd-scrub", &json!({"stacks": ["Shared"]})).unwrap();
    writing.wait();
    // The search goes on when the deploy has read its lock.
    let read =
        FaultRule::on("s3", "GetObject").resource("Shared/us-east-1/lock.json").function("cdkd-save-state");
    let reading = Gate::new(&world, read, When::After);
    let deploy = world.start_deploy(stack, json!({}));
    reading.wait();
    drop((reading, writing));
    let outcome = world.aws.api().wait(&deploy).unwrap();
    assert_eq!(
        outcome.output.as_ref().map(|answer| &answer["outcome"]),
        Some(&json!("unchanged")),
        "{outcome}"
    );
    let outcome = world.aws.api().wait(&search).unwrap();
    assert_eq!(
        outcome.output.as_ref().map(|answer| &answer["outcome"]),
        Some(&json!("cleaned")),
        "{outcome}"
    );
    assert_eq!(world.find("plain-of-lone-1"), [""; 0]);

    plant(&world, "Shared");
    let lock = json!({"owner": "ann@host:12", "timestamp": 1, "expiresAt": 9_999_999_999_999_u64, "operation": "deploy"});
    put(&world, "cdkd/Shared/us-east-1/lock.json", &lock);
    let cause = scrub(&world, &json!({})).refused("ScrubIncomplete");
    assert!(cause["message"].as_str().unwrap().contains("ann@host:12"), "{cause}");
    assert_eq!(world.row("Shared", "P")["properties"]["Value"], "plain-of-lone-1");
}

#[test]
fn a_schedule_starts_searches() {
    // Searches go on after the end of the test.
    let world = World::start(Options::default());
    make_lone_secret(&world);
    plant(&world, "Daily");
    // A day of the schedule takes a second. The other schedule would be due all the time.
    let sweep = json!({"Name": "cdkd-sweep-schedule"});
    world.aws.api().json(Json::Events, "DisableRule", &sweep).unwrap();
    world.change_settings(&json!({"schedule_minute": 0.0005}));
    let api = world.aws.api();
    let searches = json!({ "stateMachineArn": api.machine_arn("cdkd-scrub") });
    wait_until("a search is started", || {
        api.json(Json::StepFunctions, "ListExecutions", &searches).unwrap()["executions"] != json!([])
    });

    // On a busy machine, new searches would start faster than the earlier ones end.
    api.json(Json::Events, "DisableRule", &json!({"Name": "cdkd-scrub-schedule"})).unwrap();
    wait_until("the secret is removed", || {
        world.row("Daily", "P")["properties"]["Value"] != "plain-of-lone-1"
    });
}

#[test]
fn a_search_can_die_anywhere_and_the_next_one_finishes() {
    let world = world_with_time_limit(8);
    make_lone_secret(&world);
    let stack = plant(&world, "Mortal");
    let leaky = world.record("Mortal");
    for point in 1..=10 {
        put(&world, &state("Mortal"), &leaky);
        // The function writes plan and batch, what it has found, lock, journal and record, and then its results.
        let kill = FaultRule::on("s3", "*").function("cdkd-scrub").nth(point * 4).times(1);
        let kill = world.rule(if point % 2 == 0 { kill.kill_before() } else { kill.kill_after() });
        let search = world.aws.api().start_execution("cdkd-scrub", &json!({})).unwrap();
        assert!(kill.fires_during(&search), "point {point} was not reached");
        drop(kill);
        world.aws.api().stop_execution(&search).unwrap();
        let run = scrub(&world, &json!({}));
        assert!(["clean", "cleaned"].contains(&run.word().as_str()), "point {point}: {}", run.outcome);
        assert_eq!(world.find("plain-of-lone-1"), [""; 0], "point {point}");
        assert_eq!(world.row("Mortal", "P")["properties"]["Value"], "{{resolve:secretsmanager:lone/s}}");
    }
    assert_eq!(world.deploy(stack).word(), "unchanged");
    world.check_put_down("Mortal");
}

/// Writes a version of a record that has a megabyte. `password` is the value of its output.
fn put_large(world: &World, password: &str) {
    let record = json!({
        "version": 9, "stackName": "Old", "region": "us-east-1", "resources": {}, "outputs": { "Password": password },
        "lastModified": 1,
    });
    let body = format!("{record}{}", " ".repeat(1_000_000));

    world.aws.api().put_object(world.aws.state_bucket(), &state("Old"), body.as_bytes()).unwrap();
}

#[test]
fn a_search_gets_further_in_each_invocation_however_many_versions_a_stack_has() {
    // With this limit, each invocation ends after one slice.
    let world = World::start(Options::default().fault_proxy().time_limit(19));
    let api = world.aws.api();
    make_lone_secret(&world);
    let versions = || api.list_versions(world.aws.state_bucket(), &state("Old")).unwrap().len();
    let reads = |mark: u64| {
        let is_read = |request: &LogEntry| {
            request.function.as_deref() == Some("cdkd-scrub")
                && request.operation == "GetObject"
                && request.resource.ends_with(&state("Old"))
        };
        world.since(mark).into_iter().filter(is_read).count()
    };

    // Only the oldest version says which secret to look for, and it is in another slice than most of the plaintexts.
    put_large(&world, "{{resolve:secretsmanager:lone/s}}");
    for version in 1..40 {
        put_large(&world, if version % 10 == 5 { "plain-of-lone-1" } else { "Another-Text-42" });
    }
    let run = scrub(&world, &json!({ "dryRun": true }));
    assert_eq!((run.word().as_str(), versions()), ("found", 40));
    let run = scrub(&world, &json!({}));
    let report =
        api.get_object(world.aws.runs_bucket(), run.output()["report"].as_str().unwrap()).unwrap().unwrap();
    let report: Value = serde_json::from_slice(&report).unwrap();
    assert_eq!(report["secrets"][0]["places"][0]["versions"], 4, "{report}");
    assert_eq!((run.word().as_str(), versions()), ("cleaned", 36));
    assert_eq!(world.find("plain-of-lone-1"), [""; 0]);
    assert_eq!(scrub(&world, &json!({})).word(), "clean");

    let mark = world.mark();
    assert_eq!((scrub(&world, &json!({})).word().as_str(), reads(mark)), ("clean", 0));

    // The new value stands in all versions but the first.
    let rotation = json!({ "SecretId": "lone/s", "SecretString": "Another-Text-42" });
    api.json(Json::SecretsManager, "PutSecretValue", &rotation).unwrap();
    assert_eq!(scrub(&world, &json!({})).word(), "cleaned");
    assert_eq!(world.find("Another-Text-42"), [""; 0]);
    assert_eq!(versions(), 2);
}

#[test]
fn a_secret_that_has_to_stay_is_reported_so_after_a_death_during_the_removal() {
    let world = world_with_time_limit(8);
    make_lone_secret(&world);
    plant(&world, "Named");
    let mut record = world.record("Named");
    record["resources"]["P"]["properties"]["Name"] = json!("/plain-of-lone-1");
    put(&world, &state("Named"), &record);

    // The function dies when it has rewritten the record and deleted the version that was listed.
    let result = FaultRule::on("s3", "PutObject").resource("*/scrub/examined-0.json").function("cdkd-scrub");
    let kill = world.rule(result.times(1).kill_before());
    let run = scrub(&world, &json!({ "stacks": ["Named"] }));

    assert_eq!((run.word().as_str(), kill.fired()), ("left", 1));
    for version in world.aws.api().list_versions(world.aws.state_bucket(), &state("Named")).unwrap() {
        world
            .aws
            .api()
            .delete_object_version(world.aws.state_bucket(), &version.key, &version.version)
            .unwrap();
    }
}
