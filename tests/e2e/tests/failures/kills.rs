//! A run can die at any moment, and the next one continues from there, as `README.md` promises.
//!
//! An undisturbed deploy, change and destroy are watched first. Then the process that makes the nth of their
//! requests is killed, before or after the request takes effect, for values of n over the whole run. Half of
//! the times the execution is stopped too, so that another one has to take over. At the end everything is as
//! after the undisturbed run, nothing exists twice, and neither a lock nor a journal is left.
//!
//! The model checker in `tests/model` kills after every request. This test shows that functions and state
//! machines behave like the model. A sample is enough for that, and `cargo xtask explore` tests more points.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::fs;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use cdkd_e2e::{PATIENCE, WorldLease, explores, fewest_requests, world_with_time_limit};
use cdkd_fault_proxy::{FaultRule, LogEntry, RuleId, When};
use cdkd_test_support::{Api, Archive, Json, Query, workspace};
use serde_json::{Value, json};

/// The time limit of functions in seconds.
const TIME_LIMIT: u32 = 8;
/// How many stacks are tested at a time. Most of the time they wait.
const SIDE_BY_SIDE: usize = 6;
/// How many points of a deploy, a change and a destroy are tested.
const SAMPLE: (usize, usize, usize) = (8, 4, 4);
const MANY: (usize, usize, usize) = (20, 10, 10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Deploy,
    Change,
    Destroy,
}

/// How a rule of the fault proxy finds a request of the undisturbed run in another run.
#[derive(Clone, Debug)]
enum RequestPosition {
    /// The nth request whose resource contains the name of the stack: S3, Step Functions.
    Named(u64),
    /// The nth request whose body contains the name of the stack: calls of Cloud Control, batches of deletes.
    Told(u64),
    /// A question for the progress of an operation, which contains only a token. It follows the nth write of
    /// the journal.
    Progress(u64),
}

/// The point at which a process is killed.
#[derive(Clone, Debug)]
struct Kill {
    /// The number of the request, and how many the run has.
    point: (usize, usize),
    position: RequestPosition,
    when: When,
    /// Whether the execution is also stopped, right after the kill.
    stop: bool,
}

/// How many requests an undisturbed run has, and those that a rule can find, with their numbers.
struct Length {
    requests: usize,
    positions: Vec<(usize, RequestPosition)>,
    /// How many requests of the kind [`RequestPosition::Named`] the run has at any load.
    fewest_named: u64,
    /// The same for [`RequestPosition::Told`].
    fewest_told: u64,
}

impl Length {
    /// A run with fewer polls and renewals than the undisturbed one does not come to its last places.
    const fn is_in_every_run(&self, position: &RequestPosition) -> bool {
        match *position {
            RequestPosition::Named(nth) => nth <= self.fewest_named,
            RequestPosition::Told(nth) => nth <= self.fewest_told,
            RequestPosition::Progress(_) => false,
        }
    }
}

/// The runs of one stack, each with its kill.
struct Story {
    stack: String,
    chapters: Vec<(Work, Kill)>,
}

/// A line of the table that the test prints.
struct Row {
    work: Work,
    stack: String,
    kill: Kill,
    killed: Option<LogEntry>,
    happened: String,
    seconds: f64,
}

/// What exists of a stack after each kind of work.
type Expected = BTreeMap<Work, Value>;

struct Scene {
    world: WorldLease,
    rows: Mutex<Vec<Row>>,
    faults: Mutex<Vec<String>>,
}

#[test]
fn a_run_can_die_anywhere() {
    let world = world_with_time_limit(TIME_LIMIT);
    world.give_up_data();
    // A run that takes over has to find the journal also if S3 misses new objects (requirement L17).
    world.change_settings(&json!({ "s3_settling": 86_400 }));
    let scene = Scene { world, rows: Mutex::default(), faults: Mutex::default() };

    let mut lengths = BTreeMap::new();
    let mut expected = Expected::new();
    for work in [Work::Deploy, Work::Change, Work::Destroy] {
        let positions = scene.watch("calm00", work);
        expected.insert(work, scene.left("calm00"));
        lengths.insert(work, positions);
    }
    let stories = stories(&lengths);
    let queue = Mutex::new(stories);
    std::thread::scope(|scope| {
        for _ in 0..SIDE_BY_SIDE {
            scope.spawn(|| {
                loop {
                    let Some(story) = queue.lock().unwrap().pop_front() else { break };
                    scene.tell(&story, &expected);
                }
            });
        }
    });

    let rows = scene.rows.lock().unwrap();
    println!("{}", table(&rows));
    let faults = scene.faults.lock().unwrap();
    assert!(faults.is_empty(), "{} faults\n\n{}", faults.len(), faults.join("\n\n"));
    for row in rows.iter().filter(|row| lengths[&row.work].is_in_every_run(&row.kill.position)) {
        assert!(row.killed.is_some(), "a kill did not happen in {}: {:?}", row.stack, row.kill);
    }
}

/// Returns what the stacks go through: a kill at every point of a deploy, at every second point also one with
/// a stop, and then changes and destroys of the same stacks.
fn stories(lengths: &BTreeMap<Work, Length>) -> VecDeque<Story> {
    let kills = |work: Work, points: usize| -> Vec<Kill> {
        let Length { requests, positions, .. } = &lengths[&work];
        let kill = |number: usize| {
            let wanted = 1 + number * (requests - 1) / (points - 1);
            let (at, position) = positions.iter().min_by_key(|(at, _)| at.abs_diff(wanted)).unwrap().clone();
            let when = if number.is_multiple_of(2) { When::Before } else { When::After };
            Kill { point: (at, *requests), position, when, stop: false }
        };
        (0..points).map(kill).collect()
    };
    let (deploys, changes, destroys) = if explores() { MANY } else { SAMPLE };
    let mut stories = VecDeque::new();
    for (number, kill) in kills(Work::Deploy, deploys).into_iter().enumerate() {
        let mut one = |stop: bool| {
            let stack = format!("kill{:02}", stories.len() + 1);
            stories.push_back(Story { stack, chapters: vec![(Work::Deploy, Kill { stop, ..kill.clone() })] });
        };
        one(false);
        // One point of each pair of neighbours has a stop, so that stops come before and after requests take
        // effect.
        if number % 4 == 1 || number % 4 == 2 {
            one(true);
        }
    }
    // Points 0, 1, 4, 5, 8 and 9 have a stop, so here too stops come before and after requests take effect.
    let stopped = |kills: Vec<Kill>| {
        kills
            .into_iter()
            .enumerate()
            .map(|(number, kill)| Kill { stop: number % 4 < 2, ..kill })
            .collect::<Vec<_>>()
    };
    let mut free = stories.iter_mut();
    for kill in stopped(kills(Work::Change, changes)) {
        free.next().unwrap().chapters.push((Work::Change, kill));
    }
    for kill in stopped(kills(Work::Destroy, destroys)) {
        free.next().unwrap().chapters.push((Work::Destroy, kill));
    }
    stories
}

impl Scene {
    /// Watches an undisturbed run and returns its requests in order.
    fn watch(&self, stack: &str, work: Work) -> Length {
        let proxy = self.world.aws.fault_proxy();
        let named = proxy.rule(FaultRule::on_any().resource(stack).delay_before(Duration::ZERO));
        let told = proxy.rule(FaultRule::on_any().body(stack).delay_before(Duration::ZERO));
        let since = proxy.last();
        let began = Instant::now();
        let execution = self.start(stack, work, 0);
        let outcome = self.api().wait(&execution).unwrap();
        assert!(outcome.succeeded(), "{outcome}");
        let seconds = began.elapsed().as_secs_f64();
        let log = proxy.log(since);
        proxy.remove_rule(named);
        proxy.remove_rule(told);
        let mut number = 0;
        let mut by_name = 0;
        let mut by_body = 0;
        let mut journal = 0;
        let mut positions = Vec::new();
        for entry in &log {
            by_name += u64::from(entry.rules.contains(&named));
            by_body += u64::from(entry.rules.contains(&told));
            journal += u64::from(is_journal_write(entry));
            number += 1;
            let position = if entry.rules.contains(&named) {
                RequestPosition::Named(by_name)
            } else if entry.rules.contains(&told) {
                RequestPosition::Told(by_body)
            } else if entry.operation == "GetResourceRequestStatus" {
                RequestPosition::Progress(journal)
            } else {
                // This request is about all stacks, such as a list of all records. No rule can tell whose it
                // is.
                continue;
            };
            positions.push((number, position));
        }
        println!("{work:?}: {number} requests, {seconds:.1} s");
        let fewest = |rule: RuleId| fewest_requests(log.iter().filter(|entry| entry.rules.contains(&rule)));
        let length =
            Length { requests: number, positions, fewest_named: fewest(named), fewest_told: fewest(told) };
        assert!(length.fewest_named > 0 && length.fewest_told > 0, "the rules find no request: {log:#?}");
        length
    }

    fn api(&self) -> &Api {
        self.world.aws.api()
    }

    /// Starts the work on a stack. The name of the execution begins with that of the stack.
    fn start(&self, stack: &str, work: Work, attempt: usize) -> String {
        let api = self.api();
        let uploads = self.world.aws.uploads_bucket();
        let name = format!("{stack}-{work:?}-{attempt}");
        if work == Work::Destroy {
            return api.start_named_execution("cdkd-destroy", &name, &json!({ "stacks": [stack] })).unwrap();
        }
        let folder = if work == Work::Deploy { "cdk.out" } else { "cdk.out.changed" };
        let key = format!("{stack}-{folder}.zip");
        if attempt == 0 {
            api.put_object(uploads, &key, &assembly(folder, stack)).unwrap();
        }
        let input = json!({ "assembly": format!("s3://{uploads}/{key}") });
        api.start_named_execution("cdkd-deploy", &name, &input).unwrap()
    }

    fn tell(&self, story: &Story, expected: &Expected) {
        for (work, kill) in &story.chapters {
            if let Err(fault) = self.chapter(&story.stack, *work, kill, &expected[work]) {
                let fault = format!("{} {work:?} {kill:?}: {fault}", story.stack);
                eprintln!("{fault}");
                self.faults.lock().unwrap().push(fault);
                return;
            }
        }
    }

    fn chapter(&self, stack: &str, work: Work, kill: &Kill, expected: &Value) -> Result<(), String> {
        let api = self.api();
        let proxy = self.world.aws.fault_proxy();
        let began = Instant::now();
        let trap = Trap::set(self, stack, kill);
        let mark = trap.mark;
        let execution = self.start(stack, work, 0);
        let rule = trap.wait(|| Ok(api.describe_execution(&execution)?.status != "RUNNING"))?;
        let mut happened = String::from("same execution");
        let mut outcome;
        if kill.stop && rule.is_some_and(|rule| proxy.fired(rule) > 0) {
            api.stop_execution(&execution)?;
            outcome = api.wait_at_most(&execution, PATIENCE)?;
            "stopped".clone_into(&mut happened);
        } else {
            outcome = api.wait_at_most(&execution, PATIENCE)?;
        }
        let mut sweep = None;
        if !outcome.succeeded() {
            if !kill.stop {
                happened = format!("failed ({})", outcome.error.clone().unwrap_or_default());
            }
            let next = self.start(stack, work, 1);
            outcome = api.wait_at_most(&next, PATIENCE)?;
            happened.push_str(", next execution");
            if work == Work::Destroy && outcome.error.as_deref() == Some("StackNotFound") {
                // The run died after everything was deleted. The test starts the sweep that EventBridge would
                // start.
                happened.push_str(": nothing left");
                sweep = Some(execution.clone());
                "SUCCEEDED".clone_into(&mut outcome.status);
            }
        }
        let seconds = began.elapsed().as_secs_f64();
        let killed = rule.and_then(|rule| self.killed(mark, rule));
        let row = Row { work, stack: stack.to_owned(), kill: kill.clone(), killed, happened, seconds };
        self.rows.lock().unwrap().push(row);
        if let Some(rule) = rule {
            proxy.remove_rule(rule);
        }
        if !outcome.succeeded() {
            return Err(format!("{outcome}"));
        }
        if let Some(execution) = sweep {
            api.invoke("cdkd-save-state", &json!({"action": "sweep", "execution": execution}))?;
        }
        self.check(stack, expected)
    }

    /// Returns the request whose caller a rule has killed.
    fn killed(&self, mark: u64, rule: RuleId) -> Option<LogEntry> {
        self.world.since(mark).into_iter().find(|entry| entry.rules.contains(&rule))
    }

    fn check(&self, stack: &str, expected: &Value) -> Result<(), String> {
        let api = self.api();
        let bucket = self.world.aws.state_bucket();
        for prefix in [format!("cdkd/{stack}/us-east-1/lock.json"), format!("cdkd-journal/cdkd/{stack}/")] {
            let left = api.list_versions(bucket, &prefix)?;
            if !left.is_empty() {
                return Err(format!("left below {prefix}: {left:?}"));
            }
        }
        let mut left = self.left(stack);
        // Lists are read page by page, and the pages shift when other runs delete something meanwhile.
        for _ in 0..2 {
            if left == *expected {
                return Ok(());
            }
            left = self.left(stack);
        }
        Err(differences(expected, &left))
    }

    /// Returns the record and the resources of a stack as the services show them, without what differs from
    /// stack to stack.
    fn left(&self, stack: &str) -> Value {
        let record = self.world.aws.record(stack).unwrap();
        let names = Names::from_record(stack, record.as_ref());
        let mut things: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for (kind, thing) in found(self.api(), stack) {
            things.entry(kind.to_owned()).or_default().push(names.cover(&thing));
        }
        for list in things.values_mut() {
            list.sort_by_key(Value::to_string);
        }
        let record = record.map(|mut record| {
            record["lastModified"] = Value::Null;
            // These digests depend on the names.
            for digest in ["/checksum", "/deploy/revision"] {
                if let Some(digest) = record.pointer_mut(digest) {
                    *digest = json!(digest.is_string());
                }
            }
            if let Some(Value::Array(exposed)) = record.get_mut("exposed") {
                exposed.fill(Value::Null);
            }
            let published = record.pointer_mut("/deploy/resources").and_then(Value::as_object_mut);
            for digest in published.into_iter().flat_map(|digests| digests.values_mut()) {
                *digest = json!(digest.is_string());
            }
            // Any of the runs may have created a resource.
            let resources = record.get_mut("resources").and_then(Value::as_object_mut);
            for state in resources.into_iter().flat_map(|states| states.values_mut()) {
                if let Some(origin) = state.pointer_mut("/metadata/cdkd/origin") {
                    *origin = origin["by"].clone();
                }
            }
            let origins = record.get_mut("origins").and_then(Value::as_object_mut);
            for provenance in origins
                .into_iter()
                .flat_map(|provenances| provenances.values_mut())
                .filter_map(Value::as_array_mut)
                .flatten()
            {
                *provenance = json!(provenance["resources"].as_object().map(serde_json::Map::len));
            }
            let id = record["deploy"]["stackId"].take();
            record["deploy"]["stackId"] =
                json!(id.as_str().is_some_and(|id| id.starts_with("arn:aws:cloudformation:")));
            names.cover(&record)
        });
        json!({ "record": record, "things": things })
    }
}

fn is_journal_write(entry: &LogEntry) -> bool {
    entry.operation == "PutObject" && entry.resource.contains("/cdkd-journal/")
}

/// A kill in a run. Its rule is set at once, or when the token of the request is known.
struct Trap<'a> {
    scene: &'a Scene,
    stack: &'a str,
    kill: &'a Kill,
    rule: Option<RuleId>,
    /// The number of the last request before the run.
    mark: u64,
}

impl<'a> Trap<'a> {
    fn set(scene: &'a Scene, stack: &'a str, kill: &'a Kill) -> Self {
        let proxy = scene.world.aws.fault_proxy();
        let mark = proxy.last();
        let requests = match kill.position {
            RequestPosition::Named(nth) => Some(FaultRule::on_any().resource(stack).nth(nth)),
            RequestPosition::Told(nth) => Some(FaultRule::on_any().body(stack).nth(nth)),
            RequestPosition::Progress(_) => None,
        };
        let rule = requests.map(|requests| proxy.rule(act(requests, kill.when)));
        Self { scene, stack, kill, rule, mark }
    }

    /// Waits until the rule has acted or the execution has ended.
    fn wait(mut self, ended: impl Fn() -> cdkd_test_support::Result<bool>) -> Result<Option<RuleId>, String> {
        if self.rule.is_none() {
            self.rule = self.follow(&ended)?;
        }
        let Some(rule) = self.rule else { return Ok(None) };
        let proxy = self.scene.world.aws.fault_proxy();
        let deadline = Instant::now() + PATIENCE;
        while !proxy.wait_until_fired(rule, Duration::from_millis(500)) {
            if ended()? {
                return Ok(Some(rule));
            }
            if Instant::now() > deadline {
                return Err("neither killed nor ended".to_owned());
            }
        }
        // The rule has only begun to act. Wait until the caller is dead.
        while self.scene.killed(self.mark, rule).is_some_and(|entry| entry.took_us.is_none()) {
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(Some(rule))
    }

    /// Reads the token of an operation from the journal and sets the rule for it. Meanwhile the write of the
    /// journal is held.
    fn follow(&self, ended: &impl Fn() -> cdkd_test_support::Result<bool>) -> Result<Option<RuleId>, String> {
        let RequestPosition::Progress(nth) = self.kill.position else { return Ok(None) };
        let proxy = self.scene.world.aws.fault_proxy();
        let folder = format!("/cdkd-journal/cdkd/{}/", self.stack);
        let mut nth = nth.max(1);
        loop {
            let requests = FaultRule::on("s3", "PutObject").resource(&folder).nth(nth);
            let gate = proxy.hold(requests, When::After);
            let held = loop {
                match gate.wait_until_held(Duration::from_millis(200)) {
                    Ok(held) => break Some(held),
                    Err(_) if ended()? => break None,
                    Err(_) => {}
                }
            };
            let rule = match held {
                Some(_) => self.open_request()?.map(|token| {
                    proxy.rule(act(
                        FaultRule::on("cloudcontrol", "GetResourceRequestStatus").resource(&token).nth(1),
                        self.kill.when,
                    ))
                }),
                None => None,
            };
            let over = held.is_none();
            let id = gate.rule();
            drop(gate);
            proxy.remove_rule(id);
            if rule.is_some() || over {
                return Ok(rule);
            }
            nth = 1;
        }
    }

    /// Returns the token of an operation that the last object of the journal says was accepted. The write of
    /// this object is held, so nobody has asked for the progress yet.
    fn open_request(&self) -> Result<Option<String>, String> {
        let api = self.scene.api();
        let bucket = self.scene.world.aws.state_bucket();
        let objects = api.list_objects(bucket, &format!("cdkd-journal/cdkd/{}/", self.stack))?;
        let Some(last) = objects.last() else { return Ok(None) };
        let body = api.get_object(bucket, last)?.unwrap_or_default();
        let document: Value = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
        let entries = document["entries"].as_array().cloned().unwrap_or_default();
        let token = |entry: &Value| {
            entry["accepted"].is_string().then(|| entry["requestToken"].as_str().map(str::to_owned))
        };
        Ok(entries.iter().find_map(token).flatten())
    }
}

fn act(requests: cdkd_fault_proxy::RuleBuilder, when: When) -> FaultRule {
    if when == When::Before { requests.kill_before() } else { requests.kill_after() }
}

/// Returns the sample application as a zip, under another name.
fn assembly(folder: &str, stack: &str) -> Vec<u8> {
    let root = workspace::root().join("tests/apps/webapp").join(folder);
    let read = |file: &str| fs::read_to_string(root.join(file)).unwrap();
    let mut manifest: Value = serde_json::from_str(&read("manifest.json")).unwrap();
    manifest["artifacts"]
        .as_object_mut()
        .unwrap()
        .retain(|name, _| name == "WebApp" || name == "WebApp.assets");
    let mut archive =
        Archive::default().file("manifest.json", manifest.to_string().replace("WebApp", stack).into_bytes());
    for file in ["WebApp.template.json", "WebApp.assets.json", "WebApp.metadata.json", "cdk.out"] {
        archive =
            archive.file(&file.replace("WebApp", stack), read(file).replace("WebApp", stack).into_bytes());
    }
    archive.zip(1).unwrap()
}

/// The names that differ from stack to stack, each with the text that replaces it.
struct Names(Vec<(String, String)>);

impl Names {
    fn from_record(stack: &str, record: Option<&Value>) -> Self {
        let mut names = Vec::new();
        for (logical_id, row) in
            record.and_then(|record| record["resources"].as_object()).into_iter().flatten()
        {
            let id = row["physicalId"].as_str().unwrap_or_default();
            let last = id.rsplit(['/', ':']).next().unwrap_or_default();
            if last.len() > 8 {
                names.push((last.to_owned(), format!("<{}>", logical_id.replace(stack, "WebApp"))));
            }
            if let Some(token) = row["cdkd"]["token"].as_str() {
                names.push((token.to_owned(), "<token>".to_owned()));
            }
        }
        names.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
        names.push((stack.to_owned(), "WebApp".to_owned()));
        Self(names)
    }

    fn cover(&self, value: &Value) -> Value {
        match value {
            Value::String(text) => {
                // A result of `Fn::Base64` can contain names too.
                let text = decoded(text).unwrap_or_else(|| text.clone());
                let text = self.0.iter().fold(text, |text, (name, cover)| text.replace(name, cover));
                Value::String(text)
            }
            Value::Array(items) => Value::Array(items.iter().map(|item| self.cover(item)).collect()),
            Value::Object(fields) => {
                let cover = |(name, value): (&String, &Value)| {
                    let covered =
                        if VARYING.contains(&name.as_str()) { Value::Null } else { self.cover(value) };
                    (self.cover(&json!(name)).as_str().unwrap_or_default().to_owned(), covered)
                };
                Value::Object(fields.iter().map(cover).collect())
            }
            other => other.clone(),
        }
    }
}

/// Decodes Base64 if the result is text with a line break.
fn decoded(text: &str) -> Option<String> {
    let digits: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let body = text.trim_end_matches('=');
    if text.len() < 40 || !text.len().is_multiple_of(4) {
        return None;
    }
    let mut bits = 0_u32;
    let mut count = 0;
    let mut bytes = Vec::new();
    for byte in body.bytes() {
        bits = (bits << 6) | u32::try_from(digits.iter().position(|digit| *digit == byte)?).ok()?;
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push(u8::try_from((bits >> count) & 0xff).ok()?);
        }
    }
    String::from_utf8(bytes).ok().filter(|text| text.contains('\n'))
}

/// Fields with times, random ids and tokens, which differ in each run.
const VARYING: &[&str] = &[
    "CreatedTimestamp",
    "LastModifiedTimestamp",
    "LastModifiedDate",
    "CreationDateTime",
    "creationTime",
    "TableId",
    "StreamArn",
    "LatestStreamArn",
    "LatestStreamLabel",
    "cdkd:token",
    "RoleId",
    "Version",
    "token",
    "SubscriptionArn",
    "arn",
    "logGroupArn",
];

/// Returns all resources whose names contain the name of a stack, as the services show them.
fn found(api: &Api, stack: &str) -> Vec<(&'static str, Value)> {
    let mut found = Vec::new();
    let queues = api.json(Json::Sqs, "ListQueues", &json!({ "QueueNamePrefix": stack })).unwrap();
    for url in texts(&queues["QueueUrls"]) {
        let attributes = api.queue(&url).unwrap().map(Value::Object);
        let tags = api.json(Json::Sqs, "ListQueueTags", &json!({ "QueueUrl": url })).unwrap();
        found.push((
            "queue",
            json!({ "name": url.rsplit('/').next(), "is": attributes, "tags": tags["Tags"] }),
        ));
    }
    let mut request = json!({});
    loop {
        let tables = api.json(Json::DynamoDb, "ListTables", &request).unwrap();
        for name in texts(&tables["TableNames"]).into_iter().filter(|name| name.contains(stack)) {
            found.push(("table", json!({ "name": name, "is": api.table(&name).unwrap() })));
        }
        let Some(last) = tables["LastEvaluatedTableName"].as_str() else { break };
        request = json!({ "ExclusiveStartTableName": last });
    }
    for topic in members(api, Query::Sns, "ListTopics", "Topics/member", "TopicArn") {
        if topic.contains(stack) {
            let subscriptions: Vec<Value> = api
                .subscriptions(&topic)
                .unwrap()
                .into_iter()
                .map(|subscription| json!({ "protocol": subscription.protocol, "endpoint": subscription.endpoint, "attributes": subscription.attributes }))
                .collect();
            let name = topic.rsplit(':').next().unwrap_or_default().to_owned();
            found.push((
                "topic",
                json!({ "name": name, "is": api.topic(&topic).unwrap(), "subscriptions": subscriptions }),
            ));
        }
    }
    for endpoint in members(api, Query::Sns, "ListSubscriptions", "Subscriptions/member", "Endpoint") {
        if endpoint.contains(stack) {
            found.push(("subscription", json!(endpoint)));
        }
    }
    for bucket in buckets(api) {
        if bucket.starts_with(stack) {
            let versioned = api.bucket_is_versioned(&bucket).unwrap();
            let settings =
                ["cors", "encryption", "policy"].map(|setting| api.bucket_setting(&bucket, setting).unwrap());
            let tags = api.bucket_tags(&bucket).unwrap();
            found.push((
                "bucket",
                json!({ "name": bucket, "versioned": versioned, "settings": settings, "tags": tags }),
            ));
        }
    }
    for name in members(api, Query::Iam, "ListRoles", "Roles/member", "RoleName") {
        if name.contains(stack) {
            let role = api.role(&name).unwrap().unwrap();
            let is = json!({ "trust": role.trust, "inline": role.inline, "attached": role.attached,
                "description": role.description, "tags": role.tags });
            found.push(("role", json!({ "name": name, "is": is })));
        }
    }
    let mut request = json!({ "MaxResults": 50 });
    loop {
        let page = api.json(Json::Ssm, "DescribeParameters", &request).unwrap();
        for parameter in page["Parameters"].as_array().into_iter().flatten() {
            let name = parameter["Name"].as_str().unwrap_or_default();
            if name.contains(stack) {
                let value = api.parameter(name).unwrap().map(|parameter| parameter["Value"].clone());
                found.push(("parameter", json!({ "name": name, "type": parameter["Type"], "value": value })));
            }
        }
        let Some(next) = page["NextToken"].as_str().filter(|token| !token.is_empty()) else { break };
        request["NextToken"] = json!(next);
    }
    let groups = api.json(Json::Logs, "DescribeLogGroups", &json!({ "logGroupNamePrefix": stack })).unwrap();
    for group in groups["logGroups"].as_array().into_iter().flatten() {
        found.push(("logGroup", json!({ "name": group["logGroupName"], "days": group["retentionInDays"] })));
    }
    found
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(|item| item.as_str().map(str::to_owned)).collect()
}

/// Returns a field of every member of a list, from all pages.
fn members(api: &Api, service: Query, operation: &str, path: &str, name: &str) -> Vec<String> {
    let mut all = Vec::new();
    let mut next: Option<(&str, String)> = None;
    loop {
        let request: Vec<(&str, &str)> = next.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let page = api.query(service, operation, &request).unwrap();
        all.extend(page.all(path).into_iter().filter_map(|element| element.get(name).map(str::to_owned)));
        let marker = |element: &str| page.get(element).filter(|token| !token.is_empty()).map(str::to_owned);
        next = match (marker("NextToken"), marker("Marker")) {
            (Some(token), _) => Some(("NextToken", token)),
            (None, Some(marker)) => Some(("Marker", marker)),
            (None, None) => return all,
        };
    }
}

fn buckets(api: &Api) -> Vec<String> {
    let answer = api.rest("s3", http::Method::GET, "/", &[], &[]).unwrap();
    let document = cdkd_test_support::Xml::parse(&answer.text()).unwrap();
    document.all("Buckets/Bucket/Name").into_iter().map(|name| name.text.clone()).collect()
}

/// Describes where two documents differ.
fn differences(expected: &Value, found: &Value) -> String {
    let mut text = String::new();
    compare("", expected, found, &mut text);
    text
}

fn compare(path: &str, expected: &Value, found: &Value, text: &mut String) {
    match (expected, found) {
        (Value::Object(a), Value::Object(b)) => {
            for key in a.keys().chain(b.keys().filter(|key| !a.contains_key(*key))) {
                let one = a.get(key).unwrap_or(&Value::Null);
                let other = b.get(key).unwrap_or(&Value::Null);
                compare(&format!("{path}/{key}"), one, other, text);
            }
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            for (number, (one, other)) in a.iter().zip(b).enumerate() {
                compare(&format!("{path}/{number}"), one, other, text);
            }
        }
        _ if expected == found => {}
        _ => {
            let _ = writeln!(text, "{path}:\n  expected {expected}\n  found    {found}");
        }
    }
}

fn table(rows: &[Row]) -> String {
    let mut sorted: Vec<&Row> = rows.iter().collect();
    sorted.sort_by_key(|row| (row.work, row.kill.point.0, row.kill.stop, row.stack.clone()));
    let mut text = String::new();
    let _ = writeln!(
        text,
        "{:<8} {:>7} {:<6} {:<84} {:<46} {:>5}",
        "work", "point", "killed", "request", "what happened", "s"
    );
    for row in sorted {
        let request = row.killed.as_ref().map_or_else(
            || "(not reached)".to_owned(),
            |entry| {
                let resource = entry
                    .resource
                    .replace("cdkd-state-123456789012/", "")
                    .replace("cdkd-runs-123456789012-us-east-1/", "");
                format!("{} {} {resource}", entry.service, entry.operation).chars().take(84).collect()
            },
        );
        let when = if row.kill.when == When::Before { "before" } else { "after" };
        let point = format!("{}/{}", row.kill.point.0, row.kill.point.1);
        let _ = writeln!(
            text,
            "{:<8} {point:>7} {when:<6} {request:<84} {:<46} {:>5.1}",
            format!("{:?}", row.work),
            row.happened,
            row.seconds
        );
    }
    text
}
