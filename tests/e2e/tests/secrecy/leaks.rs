//! cdkd never stores secrets, as `README.md` promises (requirement S11).
//!
//! The test creates fifty random secrets. Some are short, some look like references, some contain each other,
//! and AWS repeats some in its messages. The stacks that use them are deployed, changed, killed on the way,
//! made to fail, rolled back and destroyed. Then everything that is left is searched for each secret.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use cdkd_e2e::{App, Run, Stack, World};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{FUNCTIONS, Json, Options};
use serde_json::{Value, json};

const COUNT: usize = 50;

/// A source of numbers that look random. The same seed gives the same numbers.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: usize) -> usize {
        // xorshift64*
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        usize::try_from(self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33).unwrap() % sides
    }

    fn text(&mut self, alphabet: &str, length: usize) -> String {
        let letters: Vec<char> = alphabet.chars().collect();
        (0..length).map(|_| letters[self.roll(letters.len())]).collect()
    }
}

/// Letters that no document here contains otherwise, so that four of them are never found by accident.
const RARE: &str = "äöüßéèñçøåþðłšžęąœ";
/// Letters, and characters that have to be escaped in JSON, in URLs and in shells.
const MIXED: &str = "abcXYZ0189!\"\\/'&%$#?=+-_~<>{}[]()|;: \tß";

fn plaintexts(seed: u64) -> Vec<String> {
    let mut dice = Dice(seed | 1);
    let mut all: Vec<String> = Vec::new();
    for number in 0..COUNT {
        let text = match number % 5 {
            0 => {
                let length = 4 + dice.roll(4);
                dice.text(RARE, length)
            }
            1 => {
                let length = 12 + dice.roll(53);
                dice.text(MIXED, length)
            }
            2 => format!("{{{{resolve:ssm:/{}}}}}", dice.text(RARE, 6)),
            // This secret contains an earlier one.
            3 => format!("<{}>", all.get(number - 3).cloned().unwrap_or_default()).chars().take(64).collect(),
            _ => {
                let length = 24 + dice.roll(41);
                dice.text("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789", length)
            }
        };
        all.push(text);
    }
    all
}

/// Returns the dynamic reference to the secret with this number.
fn token(number: usize) -> String {
    match number % 4 {
        0 => format!("{{{{resolve:secretsmanager:leak/{number}}}}}"),
        1 => format!("{{{{resolve:secretsmanager:leak/{number}:SecretString:k::}}}}"),
        2 => format!("{{{{resolve:ssm-secure:/leak/{number}}}}}"),
        _ => format!("{{{{resolve:ssm:/leak/{number}}}}}"),
    }
}

fn plant(world: &World, plaintexts: &[String]) {
    let api = world.aws.api();
    for (number, plain) in plaintexts.iter().enumerate() {
        let put = |name: String, text: &str| {
            api.json(Json::SecretsManager, "CreateSecret", &json!({"Name": name, "SecretString": text}))
                .unwrap();
        };
        match number % 4 {
            0 => put(format!("leak/{number}"), plain),
            1 => put(format!("leak/{number}"), &json!({"k": plain}).to_string()),
            _ => {
                let input =
                    json!({"Name": format!("/leak/{number}"), "Type": "SecureString", "Value": plain});
                api.json(Json::Ssm, "PutParameter", &input).unwrap();
            }
        }
    }
}

fn shown(name: &str, value: &Value) -> Value {
    json!({"Type": "AWS::SSM::Parameter", "Properties": {"Type": "String", "Name": name, "Value": value}})
}

/// Returns two stacks that use all secrets. Each `round` combines them in another way.
fn app(round: usize) -> App {
    let mut resources = json!({
        "Role": {"Type": "AWS::IAM::Role", "Properties": {"AssumeRolePolicyDocument": {
            "Version": "2012-10-17",
            "Statement": [{"Effect": "Allow", "Principal": {"Service": "lambda.amazonaws.com"}, "Action": "sts:AssumeRole"}],
        }}},
        // cdkd expands this policy into others that contain the secret.
        "Policy": {"Type": "AWS::IAM::Policy", "Properties": {
            "PolicyName": "leak", "Roles": [{"Ref": "Role"}],
            "PolicyDocument": {"Version": "2012-10-17", "Statement": [{
                "Effect": "Allow", "Action": "sqs:SendMessage", "Resource": "*",
                "Condition": {"StringEquals": {"aws:PrincipalTag/key": token(round % 2)}},
            }]},
        }},
        "Queue": {"Type": "AWS::SQS::Queue", "Properties": {
            "VisibilityTimeout": 30 + round, "Tags": [{"Key": "pass", "Value": token(4)}, {"Key": "round", "Value": round.to_string()}],
        }},
    });
    for number in 0..COUNT {
        let value = format!("{round}:{}:{}", token(number), token((number + round) % COUNT));
        resources[format!("P{number}")] = shown(&format!("/leaked/{number}"), &json!(value));
    }
    let outputs: serde_json::Map<String, Value> = (0..4)
        .map(|number| {
            let name = format!("O{number}");
            let output = json!({"Value": token(number), "Export": {"Name": format!("leak-{number}")}});
            (name, output)
        })
        .collect();
    let mut reader = json!({});
    for number in 0..4 {
        let import = json!({"Fn::ImportValue": format!("leak-{number}")});
        reader[format!("R{number}")] =
            shown(&format!("/read/{number}"), &json!({"Fn::Join": ["", [round.to_string(), import]]}));
    }
    App::from([
        Stack::new("Leak", &json!({"Resources": resources, "Outputs": outputs})),
        Stack::with("LeakReader", &reader),
    ])
}

/// Returns the forms in which a text can be stored: as it is, in a JSON string, and in a JSON string inside
/// another.
fn spellings(plain: &str) -> BTreeSet<String> {
    let escaped = |text: &str| json!(text).to_string().trim_matches('"').to_owned();
    let once = escaped(plain);
    // Python escapes characters that are not ASCII.
    let ascii = |text: &str| -> String {
        text.chars()
            .map(|c| if c.is_ascii() { c.to_string() } else { format!("\\u{:04x}", u32::from(c)) })
            .collect()
    };
    let twice = escaped(&once);
    [plain.to_owned(), ascii(&once), ascii(&twice), once, twice].into()
}

/// Returns everything that is left, as pairs of a place and its bytes.
fn left_behind(world: &World, runs: &[Run]) -> Vec<(String, Vec<u8>)> {
    let api = world.aws.api();
    let mut found = Vec::new();
    let listing = api.rest("s3", http::Method::GET, "/", &[], b"").unwrap().text();
    let buckets: Vec<&str> =
        listing.split("<Name>").skip(1).filter_map(|rest| rest.split("</Name>").next()).collect();
    assert!(
        buckets.contains(&world.aws.state_bucket()) && buckets.contains(&world.aws.runs_bucket()),
        "{listing}"
    );
    for bucket in buckets {
        for version in api.list_versions(bucket, "").unwrap() {
            found.push((format!("{bucket}/{}", version.key), version.key.clone().into_bytes()));
            // These archives are the code of functions.
            let archive = Path::new(&version.key).extension().is_some_and(|extension| extension == "zip");
            if version.deleted || archive {
                continue;
            }
            let body =
                api.get_object_version(bucket, &version.key, &version.version).unwrap().unwrap_or_default();
            found.push((format!("{bucket}/{}", version.key), body));
        }
    }
    for run in runs {
        let history = json!([run.history, run.outcome.output, run.outcome.cause, run.outcome.error]);
        found.push((run.execution.clone(), history.to_string().into_bytes()));
    }
    for function in FUNCTIONS {
        let lines = api.log_lines(&format!("/aws/lambda/cdkd-{function}")).unwrap();
        found.push((format!("the log of {function}"), lines.join("\n").into_bytes()));
    }
    let queues = api.json(Json::Sqs, "ListQueues", &json!({})).unwrap();
    for url in queues["QueueUrls"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        for message in api.receive_messages(url).unwrap() {
            found.push((url.to_owned(), message.into_bytes()));
        }
    }
    files(world.aws.folder(), &mut found);
    found
}

fn files(folder: &Path, found: &mut Vec<(String, Vec<u8>)>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            files(&path, found);
        } else if path.extension().is_none_or(|extension| extension != "zip") {
            found.extend(fs::read(&path).ok().map(|body| (path.display().to_string(), body)));
        }
    }
}

/// Returns the first place that contains a secret.
fn trace(world: &World, runs: &[Run], plaintexts: &[String]) -> Option<String> {
    // The spellings are grouped by their first two bytes, so that one pass finds all of them. A pass for each
    // would take a minute.
    let start = |text: &[u8]| usize::from(u16::from_be_bytes([text[0], text[1]]));
    let mut by_start: Vec<Vec<(usize, String)>> = vec![Vec::new(); 1 << 16];
    for (number, plain) in plaintexts.iter().enumerate() {
        for spelling in spellings(plain) {
            by_start[start(spelling.as_bytes())].push((number, spelling));
        }
    }
    for (object_key, body) in left_behind(world, runs) {
        for (at, first) in body.windows(2).enumerate() {
            let found = by_start[start(first)]
                .iter()
                .find(|candidate| body[at..].starts_with(candidate.1.as_bytes()));
            if let Some((number, _)) = found {
                let around = &body[at.saturating_sub(120)..(at + 120).min(body.len())];
                let around = String::from_utf8_lossy(around);
                return Some(format!(
                    "secret {number} ({:?}) is in {object_key}: {around}",
                    plaintexts[*number]
                ));
            }
        }
    }
    None
}

#[test]
fn s11_nothing_of_fifty_secrets_is_left_behind() {
    let seed = std::env::var("CDKD_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(|| {
        u64::try_from(std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis())
            .unwrap()
    });
    let plaintexts = plaintexts(seed);
    let world = World::start(Options::default());
    let api = world.aws.api();
    plant(&world, &plaintexts);
    // The search has to find a secret that is there. Otherwise it would prove nothing.
    api.put_object(world.aws.runs_bucket(), "canary", json!({"v": plaintexts[1]}).to_string().as_bytes())
        .unwrap();
    let canary = trace(&world, &[], &plaintexts).unwrap();
    assert!(canary.contains("secret 1 ") && canary.contains("/canary"), "{canary}");
    api.delete_object(world.aws.runs_bucket(), "canary").unwrap();

    let mut runs = Vec::new();
    let deploy = |round: usize| world.try_deploy(app(round));
    let first = deploy(1);
    assert_eq!(first.outcome.status, "SUCCEEDED", "{}", first.outcome);
    for number in 0..COUNT {
        let given = api.parameter(&format!("/leaked/{number}")).unwrap().unwrap();
        let value = format!("1:{}:{}", plaintexts[number], plaintexts[(number + 1) % COUNT]);
        assert_eq!(given["Value"], value, "seed {seed}");
    }
    assert_eq!(api.parameter("/read/1").unwrap().unwrap()["Value"], format!("1{}", plaintexts[1]));
    runs.push(first);
    assert_eq!(trace(&world, &runs, &plaintexts), None, "seed {seed}");

    // The process dies between a call and its answer, and the next one continues with what the journal says.
    let kill = FaultRule::on("cloudcontrol", "UpdateResource").nth(3).kill_after();
    {
        let kill = world.rule(kill);
        let changed = deploy(2);
        assert_eq!(changed.outcome.status, "SUCCEEDED", "{}", changed.outcome);
        assert_eq!(kill.fired(), 1);
        runs.push(changed);
    }

    // AWS repeats secrets in events and in refusals.
    let echo = |numbers: &[usize]| {
        numbers.iter().map(|number| plaintexts[*number].as_str()).collect::<Vec<_>>().join(" and ")
    };
    for (mode, number) in [("event", 4), ("call", 9)] {
        world.aws.api().plain(http::Method::DELETE, "/_local/faults", &[]).unwrap();
        // The new value is refused also if the step is tried again, and the old one of the rollback is not.
        let value = format!("\"3:{}", plaintexts[number]);
        let other = (number + 3) % COUNT;
        world.fault(&json!({
            "operation": "UPDATE", "match": value, "mode": mode, "times": 100,
            "error": {"HandlerErrorCode": "GeneralServiceException", "StatusMessage": format!("no: {}", echo(&[number, other])),
                "name": "GeneralServiceException", "message": format!("no: {}", echo(&[number, other]))},
        }));
        let failed = deploy(3);
        assert_eq!(failed.outcome.status, "FAILED", "{}", failed.outcome);
        let cause = failed.outcome.cause_json();
        assert_eq!(cause["details"]["stacks"][0]["outcome"], "rolledBack", "{cause}");
        runs.push(failed);
    }
    assert_eq!(trace(&world, &runs, &plaintexts), None, "seed {seed}");
    assert_eq!(
        api.parameter("/leaked/7").unwrap().unwrap()["Value"],
        format!("2:{}:{}", plaintexts[7], plaintexts[9])
    );

    runs.push(world.run("cdkd-destroy", &json!({"stacks": ["Leak", "LeakReader"]})));
    assert_eq!(runs.last().unwrap().outcome.status, "SUCCEEDED", "{}", runs.last().unwrap().outcome);
    world.check_not_on_record("Leak");
    assert_eq!(trace(&world, &runs, &plaintexts), None, "seed {seed}");
}
