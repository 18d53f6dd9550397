//! A run of several stacks can be stopped at any point. When the same execution is started again, everything
//! ends as if nothing had happened.
//!
//! An undisturbed deploy, change and destroy of a producer and its consumer are watched first. Then the nth
//! of their requests is held, for values of n over the whole run, the execution is stopped, and the same one
//! is started again. The held request continues at once, when the next execution has taken over, or when that
//! one has ended: the function of a stopped execution may still be at work. At the end the services have the
//! same resources as after the undisturbed run, nothing exists twice, and neither a lock nor a journal is
//! left.
//!
//! As in `kills.rs` this is a sample, and `cargo xtask explore` tests more points.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::fmt::Write as _;
use std::sync::Mutex;
use std::thread::sleep;
use std::time::{Duration, Instant};

use cdkd_e2e::{
    App, PARAMETER, PATIENCE, QUEUE, Stack, WorldLease, explores, fewest_requests, imported, setting,
    world_with_time_limit,
};
use cdkd_fault_proxy::{FaultRule, Hold, LogEntry, RuleBuilder, RuleId, When};
use cdkd_test_support::{Json, Outcome, REGION};
use serde_json::{Map, Value, json};

/// The time limit of functions in seconds.
const TIME_LIMIT: u32 = 8;
/// How many pairs of stacks are tested at a time. Most of the time they wait.
const SIDE_BY_SIDE: usize = 8;
/// How many points of a deploy, a change and a destroy are tested.
const SAMPLE: [(Work, usize); 3] = [(Work::Deploy, 5), (Work::Change, 3), (Work::Destroy, 5)];
const MANY: [(Work, usize); 3] = [(Work::Deploy, 21), (Work::Change, 10), (Work::Destroy, 21)];

type Told<T> = Result<T, Box<dyn Error>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Deploy,
    Change,
    Destroy,
}

/// How a rule of the fault proxy finds a request of the undisturbed run in another run.
///
/// A question for the progress of an operation contains only a token, so no rule finds it. The nearest other
/// request is held in its place.
#[derive(Clone, Copy, Debug)]
enum RequestPosition {
    /// The nth request whose resource contains the name of the pair: S3, Step Functions, changes by Cloud
    /// Control.
    Named(u64),
    /// The nth request whose body contains the name of the pair: creates by Cloud Control, batches of
    /// deletes.
    Told(u64),
    /// The request that stores the template beside the record, or deletes it. The write of the record follows
    /// so soon that a sample would miss the time between them.
    Template(Work),
}

impl RequestPosition {
    fn requests(self, pair: &str) -> RuleBuilder {
        match self {
            Self::Named(nth) => FaultRule::on_any().resource(pair).nth(nth),
            Self::Told(nth) => FaultRule::on_any().body(pair).nth(nth),
            Self::Template(Work::Destroy) => {
                FaultRule::on("s3", "DeleteObjects").body(&format!("cdkd-templates/cdkd/{pair}")).nth(1)
            }
            Self::Template(_) => {
                FaultRule::on("s3", "PutObject").resource(&format!("cdkd-templates/cdkd/{pair}")).nth(1)
            }
        }
    }
}

/// When a held request continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resume {
    /// Before the next execution is started.
    AtOnce,
    /// When the next execution has written a fence.
    TakenOver,
    /// When the next execution has ended.
    Ended,
}

#[derive(Clone, Debug)]
struct Stop {
    work: Work,
    /// The number of the request, and how many the run has.
    point: (usize, usize),
    position: RequestPosition,
    when: When,
    resume: Resume,
    /// A run with fewer polls and renewals than the undisturbed one does not come to its last places.
    is_in_every_run: bool,
}

/// The requests of an undisturbed run.
struct Length {
    /// A request that no rule can find is `None`.
    positions: Vec<Option<RequestPosition>>,
    /// How many requests of the kind [`RequestPosition::Named`] the run has at any load.
    fewest_named: u64,
    /// The same for [`RequestPosition::Told`].
    fewest_told: u64,
}

impl Length {
    const fn is_in_every_run(&self, position: RequestPosition) -> bool {
        match position {
            RequestPosition::Named(nth) => nth <= self.fewest_named,
            RequestPosition::Told(nth) => nth <= self.fewest_told,
            RequestPosition::Template(_) => true,
        }
    }
}

/// The stops that one pair of stacks goes through.
#[derive(Clone, Debug, Default)]
struct Story {
    pair: String,
    stops: Vec<Stop>,
}

/// A line of the table that the test prints.
struct Row {
    stop: Stop,
    held: Option<LogEntry>,
    happened: String,
    seconds: f64,
}

/// The moment after which the writes of a stopped run are late.
struct Late {
    work: Work,
    /// The number of the request that was held.
    held: u64,
    /// The number of the last request when the other run had ended, and the held request could continue.
    over: u64,
}

struct Scene {
    world: WorldLease,
    rows: Mutex<Vec<Row>>,
    faults: Mutex<Vec<String>>,
}

#[test]
fn a_run_of_two_stacks_can_be_stopped_anywhere() {
    let world = world_with_time_limit(TIME_LIMIT);
    world.give_up_data();
    let scene = Scene { world, rows: Mutex::default(), faults: Mutex::default() };
    let all_points = if explores() { MANY } else { SAMPLE };
    let mut stops = Vec::new();
    let mut expected = BTreeMap::new();
    for (work, points) in all_points {
        stops.push(spread(work, points, &scene.watch("Calm00", work)));
        expected.insert(work, scene.look("Calm00").unwrap());
    }
    let stories = Mutex::new(stories(stops));
    std::thread::scope(|scope| {
        for _ in 0..SIDE_BY_SIDE {
            scope.spawn(|| {
                loop {
                    let Some(story) = stories.lock().unwrap().pop_front() else { break };
                    scene.tell(&story, &expected);
                }
            });
        }
    });
    let rows = scene.rows.lock().unwrap();
    println!("{}", table(&rows));
    let faults = scene.faults.lock().unwrap();
    assert!(faults.is_empty(), "{} faults\n\n{}", faults.len(), faults.join("\n\n"));
    for row in rows.iter().filter(|row| row.stop.is_in_every_run) {
        assert!(row.held.is_some(), "a stop did not happen: {:?}", row.stop);
    }
}

/// Returns stops that are spread over the whole run, before and after a request takes effect, with each kind
/// of resuming. Two more are before and after the request for the template.
fn spread(work: Work, points: usize, length: &Length) -> Vec<Stop> {
    let requests = length.positions.len();
    let positions: Vec<(usize, RequestPosition)> = length
        .positions
        .iter()
        .enumerate()
        .filter_map(|(at, position)| Some((at + 1, (*position)?)))
        .collect();
    let stop = |number: usize| {
        let wanted = 1 + number * (requests - 1) / (points - 1);
        let (at, position) = *positions.iter().min_by_key(|(at, _)| at.abs_diff(wanted)).unwrap();
        let when = if number.is_multiple_of(2) { When::Before } else { When::After };
        let resume = [Resume::AtOnce, Resume::TakenOver, Resume::Ended][number % 3];
        Stop {
            work,
            point: (at, requests),
            position,
            when,
            resume,
            is_in_every_run: length.is_in_every_run(position),
        }
    };
    let templates = [When::Before, When::After].map(|when| {
        let resume = Resume::Ended;
        Stop {
            work,
            point: (0, requests),
            position: RequestPosition::Template(work),
            when,
            resume,
            is_in_every_run: true,
        }
    });
    (0..points).map(stop).chain(templates).collect()
}

/// Returns the stories of all pairs. Each is deployed and destroyed, some are changed, and each run is
/// stopped once.
fn stories(stops: Vec<Vec<Stop>>) -> VecDeque<Story> {
    let mut stories = VecDeque::new();
    for of_work in stops {
        for (number, stop) in of_work.into_iter().enumerate() {
            if number == stories.len() {
                stories.push_back(Story { pair: format!("Stop{:02}", number + 1), stops: Vec::new() });
            }
            stories[number].stops.push(stop);
        }
    }
    stories
}

/// Returns a producer `…P` with two exports and a consumer `…C` of both. In the change, a new export replaces
/// one of them, which is deleted when the consumer no longer uses it.
fn app(pair: &str, changed: bool) -> App {
    let (second, seconds) = if changed { ("New", 60) } else { ("Old", 30) };
    let export = |logical_id: &str| format!("{pair}-{logical_id}");
    let mut resources = Map::new();
    let mut outputs = Map::new();
    for (logical_id, seconds) in [("Stays", seconds), (second, 45)] {
        let properties = json!({ "VisibilityTimeout": seconds });
        resources.insert(logical_id.to_owned(), json!({ "Type": QUEUE, "Properties": properties }));
        let value = json!({ "Fn::GetAtt": [logical_id, "Arn"] });
        outputs.insert(
            format!("{logical_id}Arn"),
            json!({ "Value": value, "Export": { "Name": export(logical_id) } }),
        );
    }
    let producer = json!({ "Resources": resources, "Outputs": outputs });
    let reads = setting(&imported(&[&export("Stays"), &export(second)]));
    let consumer = json!({ "Reads": reads, second: { "Type": QUEUE, "Properties": {} } });
    // In the order of names, the consumer comes first.
    App::from([Stack::with(&consumer_of(pair), &consumer), Stack::new(&producer_of(pair), &producer)])
}

fn producer_of(pair: &str) -> String {
    format!("{pair}P")
}

fn consumer_of(pair: &str) -> String {
    format!("{pair}C")
}

impl Scene {
    /// Watches an undisturbed run and returns its requests in order.
    fn watch(&self, pair: &str, work: Work) -> Length {
        let world = &self.world;
        let proxy = self.world.aws.fault_proxy();
        let named = proxy.rule(FaultRule::on_any().resource(pair).delay_before(Duration::ZERO));
        let told = proxy.rule(FaultRule::on_any().body(pair).delay_before(Duration::ZERO));
        let mark = world.mark();
        let began = Instant::now();
        let execution = self.start(pair, work, 0).unwrap();
        let outcome = world.aws.api().wait_at_most(&execution, PATIENCE).unwrap();
        assert!(outcome.succeeded(), "{outcome}");
        let seconds = began.elapsed().as_secs_f64();
        let log = world.since(mark);
        proxy.remove_rule(named);
        proxy.remove_rule(told);
        let mut by_name = 0;
        let mut by_body = 0;
        let mut positions = Vec::new();
        for entry in &log {
            by_name += u64::from(entry.rules.contains(&named));
            by_body += u64::from(entry.rules.contains(&told));
            positions.push(if entry.rules.contains(&named) {
                Some(RequestPosition::Named(by_name))
            } else {
                entry.rules.contains(&told).then_some(RequestPosition::Told(by_body))
            });
        }
        println!("{work:?}: {} requests, {seconds:.1} s", positions.len());
        let fewest = |rule: RuleId| fewest_requests(log.iter().filter(|entry| entry.rules.contains(&rule)));
        let length = Length { positions, fewest_named: fewest(named), fewest_told: fewest(told) };
        assert!(length.fewest_named > 0 && length.fewest_told > 0, "the rules find no request: {log:#?}");
        length
    }

    /// Starts the work on a pair. The name of the execution begins with that of the pair.
    fn start(&self, pair: &str, work: Work, attempt: usize) -> Told<String> {
        let aws = &self.world.aws;
        let name = format!("{pair}-{work:?}-{attempt}");
        if work == Work::Destroy {
            let input = json!({ "stacks": [producer_of(pair), consumer_of(pair)] });
            return Ok(aws.api().start_named_execution("cdkd-destroy", &name, &input)?);
        }
        let key = format!("{pair}-{work:?}.zip");
        if attempt == 0 {
            aws.api().put_object(aws.uploads_bucket(), &key, &app(pair, work == Work::Change).zip())?;
        }
        let input = json!({ "assembly": format!("s3://{}/{key}", aws.uploads_bucket()) });
        Ok(aws.api().start_named_execution("cdkd-deploy", &name, &input)?)
    }

    fn tell(&self, story: &Story, expected: &BTreeMap<Work, Value>) {
        for stop in &story.stops {
            if let Err(fault) = self.stop(&story.pair, stop, &expected[&stop.work]) {
                let fault = format!("{} {stop:?}: {fault}", story.pair);
                eprintln!("{fault}");
                self.faults.lock().unwrap().push(fault);
                return;
            }
        }
    }

    /// Stops a run at its point, starts it again, and checks what exists then.
    fn stop(&self, pair: &str, stop: &Stop, expected: &Value) -> Told<()> {
        let world = &self.world;
        let proxy = self.world.aws.fault_proxy();
        let began = Instant::now();
        let mark = proxy.last();
        let gate = proxy.hold(stop.position.requests(pair), stop.when);
        let first = self.start(pair, stop.work, 0)?;
        let held = self.wait_until_held(&gate, &first)?;
        let mut happened = String::from("not reached");
        let mut late = None;
        // What is told of an ended run names the pair, too. Then there is nothing to stop any more.
        let is_running = world.aws.api().describe_execution(&first)?.status == "RUNNING";
        if let Some(seq) = held
            && is_running
        {
            world.aws.api().stop_execution(&first)?;
            let outcome = self.wait(&first)?;
            if outcome.status != "ABORTED" {
                return Err(format!("not stopped: {outcome}").into());
            }
            let (outcome, writes) = self.again(pair, stop, &gate, seq)?;
            happened = outcome;
            late = Some(writes);
        }
        proxy.remove_rule(gate.rule());
        let held = held.and_then(|seq| proxy.entry(seq));
        let checked = self.check(pair, expected, late.as_ref());
        if let Ok(true) = checked {
            happened.push_str(", late write");
        }
        let seconds = began.elapsed().as_secs_f64();
        self.rows.lock().unwrap().push(Row { stop: stop.clone(), held, happened, seconds });
        checked.map(drop).map_err(|fault| {
            let requests: Vec<String> = world
                .since(mark)
                .iter()
                .filter(|request| request.resource.contains(pair))
                .map(line)
                .collect();
            format!("{fault}\n{}", requests.join("\n")).into()
        })
    }

    /// Starts the same execution again, and lets the held request continue when the stop says so.
    fn again(&self, pair: &str, stop: &Stop, gate: &Hold, held: u64) -> Told<(String, Late)> {
        if stop.resume == Resume::AtOnce {
            gate.resume();
        }
        // The rule is set before the start, so that it sees all fences.
        let fences = FaultRule::on("s3", "PutObject").resource(&format!("/cdkd-journal/cdkd/{pair}"));
        let fences = self.world.rule(fences.function("cdkd-save-state").delay_before(Duration::ZERO));
        let second = self.start(pair, stop.work, 1)?;
        if stop.resume == Resume::TakenOver {
            // If the first execution had no lock yet, there is nothing to take over, and nothing that it
            // could still do.
            until(|| Ok(fences.fired() > 0 || self.has_ended(&second)?))?;
            gate.resume();
        }
        let mut outcome = self.wait(&second)?;
        let over = self.world.aws.fault_proxy().last();
        gate.resume();
        drop(fences);
        until(|| {
            Ok(self.world.aws.fault_proxy().entry(held).is_none_or(|request| request.took_us.is_some()))
        })?;
        let happened = told(&outcome);
        if stop.work == Work::Destroy && outcome.error.as_deref() == Some("StackNotFound") {
            // Everything was deleted before the stop.
            "SUCCEEDED".clone_into(&mut outcome.status);
        }
        if !outcome.succeeded() {
            return Err(format!("{outcome}").into());
        }
        Ok((happened, Late { work: stop.work, held, over }))
    }

    /// Removes what late writes have left, by another run or a sweep.
    fn clean(&self, pair: &str, work: Work, left: &[String]) -> Told<()> {
        let api = self.world.aws.api();
        if work == Work::Destroy {
            for stack in [consumer_of(pair), producer_of(pair)] {
                if left.iter().any(|key| key.contains(&format!("/{stack}/"))) {
                    let input = json!({ "stacks": [stack] });
                    let outcome = self.wait(&api.start_execution("cdkd-destroy", &input)?)?;
                    if !outcome.succeeded() && outcome.error.as_deref() != Some("StackNotFound") {
                        return Err(format!("{outcome}").into());
                    }
                }
            }
            api.invoke("cdkd-save-state", &json!({ "action": "sweep" }))?;
            return Ok(());
        }
        let outcome = self.wait(&self.start(pair, work, 2)?)?;
        if told(&outcome) != "unchanged" {
            return Err(format!("once more: {outcome}").into());
        }
        Ok(())
    }

    /// Waits until a request is held and returns its number. Returns `None` if the execution ends before.
    fn wait_until_held(&self, gate: &Hold, execution: &str) -> Told<Option<u64>> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Ok(held) = gate.wait_until_held(Duration::from_millis(200)) {
                return Ok(Some(held.seq));
            }
            if self.has_ended(execution)? {
                return Ok(None);
            }
            if Instant::now() > deadline {
                return Err("neither held nor ended".into());
            }
        }
    }

    fn has_ended(&self, execution: &str) -> Told<bool> {
        Ok(self.world.aws.api().describe_execution(execution)?.status != "RUNNING")
    }

    fn wait(&self, execution: &str) -> Told<Outcome> {
        Ok(self.world.aws.api().wait_at_most(execution, PATIENCE)?)
    }

    /// Compares what exists with what is expected, until events have updated the index and started the sweep.
    /// Returns whether there were late writes, which are removed then.
    fn check(&self, pair: &str, expected: &Value, late: Option<&Late>) -> Told<bool> {
        let deadline = Instant::now() + PATIENCE;
        let mut cleaned = false;
        loop {
            let left = self.left(pair)?;
            let found = self.look(pair)?;
            if left.is_empty() && found == *expected {
                return Ok(cleaned);
            }
            if let Some(late) = late
                && !left.is_empty()
                && self.is_late(late, &left)
            {
                self.clean(pair, late.work, &left)?;
                cleaned = true;
            }
            if Instant::now() > deadline {
                return Err(format!("left: {left:?}\nexpected {expected:#}\nfound {found:#}").into());
            }
            sleep(Duration::from_millis(200));
        }
    }

    /// Whether everything that is left was written after the other run had ended, so only by the stopped run.
    /// Such a lock or journal object belongs to nobody: the next run of the stack finds that its execution
    /// has ended.
    fn is_late(&self, late: &Late, left: &[String]) -> bool {
        let first = self.world.aws.fault_proxy().entry(late.held).into_iter();
        let writes: Vec<LogEntry> = first.chain(self.world.since(late.over)).filter(is_lost).collect();
        left.iter().all(|key| writes.iter().any(|write| write.resource.ends_with(key)))
    }

    /// Returns the locks and the journal objects of the pair, with their old versions.
    fn left(&self, pair: &str) -> Told<Vec<String>> {
        let api = self.world.aws.api();
        let bucket = self.world.aws.state_bucket();
        let mut left = Vec::new();
        for stack in [producer_of(pair), consumer_of(pair)] {
            for prefix in [format!("cdkd/{stack}/{REGION}/lock.json"), format!("cdkd-journal/cdkd/{stack}/")]
            {
                left.extend(api.list_versions(bucket, &prefix)?.into_iter().map(|version| version.key));
            }
        }
        Ok(left)
    }

    /// Returns what exists of a pair: its resources as the services show them, its records, and its entries
    /// in the index.
    fn look(&self, pair: &str) -> Told<Value> {
        let api = self.world.aws.api();
        let bucket = self.world.aws.state_bucket();
        let mut things = Vec::new();
        let mut covers = Vec::new();
        let queues = api.json(Json::Sqs, "ListQueues", &json!({ "QueueNamePrefix": pair }))?;
        for url in queues["QueueUrls"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            let name = url.rsplit('/').next().unwrap_or_default();
            let tags = api.json(Json::Sqs, "ListQueueTags", &json!({ "QueueUrl": url }))?;
            let tag = |tag: &str| tags["Tags"][tag].as_str().unwrap_or_default().to_owned();
            let seconds = api.queue(url)?.map(|queue| queue["VisibilityTimeout"].clone());
            covers.push((name.to_owned(), format!("<{}.{}>", tag("cdkd:stack"), tag("cdkd:logical-id"))));
            things.push(format!("{QUEUE} {name} {seconds:?}"));
        }
        for name in self.world.parameters(pair) {
            let value = api.parameter(&name)?.map(|parameter| parameter["Value"].clone());
            // Only the end of the name differs, because account, region and stack are the same.
            let (start, _) = name.rsplit_once('-').unwrap_or((&name, ""));
            things.push(format!("{PARAMETER} {start} {value:?}"));
        }
        covers.push((pair.to_owned(), "Pair".to_owned()));
        let cover = |text: String| covers.iter().fold(text, |text, (name, cover)| text.replace(name, cover));
        let mut things: Vec<String> = things.into_iter().map(&cover).collect();
        things.sort();

        let mut records = Map::new();
        for stack in [producer_of(pair), consumer_of(pair)] {
            let folder = format!("cdkd/{stack}/");
            let mut kept = api.list_objects(bucket, &folder)?;
            kept.extend(api.list_objects(bucket, &format!("cdkd-templates/{folder}"))?);
            let record = self.world.aws.record(&stack)?.map(|record| {
                // The digest depends on the names.
                let digest = record["deploy"]["revision"].as_str().unwrap_or("no revision");
                for key in &mut kept {
                    *key = key.replace(digest, "named");
                }
                let fields = names(&record);
                let rows = names(&record["resources"]);
                json!({ "fields": fields, "resources": rows, "outputs": record["outputs"],
                    "exports": record["exportNames"], "imports": record["imports"] })
            });
            if record.is_some() {
                // The template of a deploy that was stopped stays until the stack is destroyed, and a revision that it has replaced may
                // stay until the stack is deployed again.
                kept.retain(|key| !key.starts_with("cdkd-templates/") || key.ends_with("/named.json"));
            }
            records.insert(stack, json!({ "objects": kept, "record": record }));
        }
        let index = api.get_object(bucket, &format!("cdkd/_index/{REGION}/exports.json"))?;
        let index: Value = index.map_or(Ok(Value::Null), |body| serde_json::from_slice(&body))?;
        let exports: Map<String, Value> = index["exports"]
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(name, _)| name.starts_with(pair))
            .map(|(name, entry)| (name.clone(), json!([entry["producerStack"], entry["value"]])))
            .collect();
        let documents = json!({ "records": records, "index": exports }).to_string();
        let mut found: Value = serde_json::from_str(&cover(documents))?;
        found["things"] = json!(things);
        Ok(found)
    }
}

fn until(holds: impl Fn() -> Told<bool>) -> Told<()> {
    let deadline = Instant::now() + PATIENCE;
    while !holds()? {
        if Instant::now() > deadline {
            return Err("waited too long".into());
        }
        sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// Whether the request creates something that only the next run of the stack, or a sweep, removes.
fn is_lost(entry: &LogEntry) -> bool {
    entry.operation == "PutObject"
        && (entry.resource.contains("/cdkd-journal/") || entry.resource.ends_with("/lock.json"))
}

/// Returns the names of the fields of an object, sorted.
fn names(object: &Value) -> Vec<&String> {
    let mut names: Vec<&String> = object.as_object().into_iter().flat_map(Map::keys).collect();
    names.sort();
    names
}

fn told(outcome: &Outcome) -> String {
    let word = outcome.output.as_ref().and_then(|output| output["outcome"].as_str());
    word.or(outcome.error.as_deref()).unwrap_or(&outcome.status).to_owned()
}

fn line(entry: &LogEntry) -> String {
    let function = entry.function.as_deref().unwrap_or_default();
    let status = entry.status.unwrap_or_default();
    format!("{:>9} {function} {} {} {status}", entry.at_us / 1000, entry.operation, entry.resource)
}

fn table(rows: &[Row]) -> String {
    let mut sorted: Vec<&Row> = rows.iter().collect();
    sorted.sort_by_key(|row| (row.stop.work, row.stop.point.0));
    let mut text = String::new();
    for row in sorted {
        let Stop { work, point, when, resume, .. } = &row.stop;
        let request = row.held.as_ref().map_or_else(
            || "(not reached)".to_owned(),
            |request| format!("{} {}", request.operation, request.resource).chars().take(80).collect(),
        );
        let work = format!("{work:?}");
        let when = format!("{when:?}");
        let resume = format!("{resume:?}");
        let point = format!("{}/{}", point.0, point.1);
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "{work:<8} {point:>8} {when:<6} {resume:<9} {request:<80} {:<24} {:>5.1} s",
            row.happened, row.seconds
        );
    }
    text
}
