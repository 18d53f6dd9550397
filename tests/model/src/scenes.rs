//! The scenes that are explored.

use cdkd_core::name::RecordKey;
use cdkd_core::state::tree::NESTED;
use cdkd_core::state::{Deploy, Record, ResourceState};
use serde_json::json;

use crate::run::{Job, Template};
use crate::search::{Line, Scene};
use crate::world::{PARAMETER, Print, QUEUE, ResourceIdentity, World, key};

const NOW: i64 = 1_796_070_352_000;

fn world() -> World {
    World { now: NOW, ..World::default() }
}

/// Adds a deployed producer. It has a queue of version 1 and exports the id of the queue.
fn with_producer(mut world: World, stack: &str, export: &str) -> World {
    let key = key(stack);
    let id = format!("{stack}.Q.0");
    let mut state = ResourceState::new(QUEUE, &id);
    state.set_properties(json!({ "VisibilityTimeout": 1 }));
    let mut record = deployed(&key);
    record.put_resource(&"Q".into(), state);
    let mut document: serde_json::Value = serde_json::from_slice(&record.to_bytes()).unwrap_or_default();
    document["outputs"] = json!({ export: id });
    document["exportNames"] = json!([export]);
    let record = Record::parse(document.to_string().as_bytes(), &key).unwrap_or(record);
    world.records.insert(key.clone(), Print::new(record));
    world.identities.insert(id, ResourceIdentity { stack: key, logical_id: "Q".into(), built_on: None });
    world
}

/// Adds a deployed stack whose nested stack, `N`, is a producer as in [`with_producer`].
fn with_nested_producer(world: World, stack: &str, export: &str) -> World {
    let root = key(stack);
    let mut record = deployed(&root);
    record.put_resource(&"N".into(), ResourceState::new(NESTED, "id of the nested stack"));
    let mut world = with_producer(world, &format!("{stack}~N"), export);
    world.records.insert(root, Print::new(record));
    world
}

/// Adds a deployed consumer with a parameter that uses an export of a producer.
fn with_consumer(mut world: World, stack: &str, producer: &str, export: &str) -> World {
    let key = key(stack);
    let id = format!("{stack}.R.0");
    let value = format!("{producer}.Q.0");
    let mut state = ResourceState::new(PARAMETER, &id);
    state.set_properties(json!({ "Type": "String", "Value": value }));
    let mut record = deployed(&key);
    record.put_resource(&"R".into(), state);
    let mut document: serde_json::Value = serde_json::from_slice(&record.to_bytes()).unwrap_or_default();
    document["imports"] =
        json!([{ "exportName": export, "sourceStack": producer, "sourceRegion": "us-east-1" }]);
    let record = Record::parse(document.to_string().as_bytes(), &key).unwrap();
    world.records.insert(key.clone(), Print::new(record));
    world
        .identities
        .insert(id, ResourceIdentity { stack: key, logical_id: "R".into(), built_on: Some(value) });
    world
}

fn deployed(key: &RecordKey) -> Record {
    let mut record = Record::new(key);
    record.set_deploy(&Deploy { stack_id: "id".into(), deployed: true, ..Deploy::default() });
    record
}

/// Returns runs that follow each other on one stack.
fn line(stack: &str, jobs: &[Job]) -> Line {
    let runs = jobs.iter().map(|job| vec![(key(stack), job.clone())]).collect();
    Line { runs, stacks: vec![key(stack)] }
}

/// Returns a run on two stacks, of which the second needs the first.
fn together(producer: (&str, Job), consumer: (&str, Job)) -> Line {
    let run = [producer, consumer].map(|(stack, job)| (key(stack), job));
    Line { stacks: run.iter().map(|(key, _)| key.clone()).collect(), runs: vec![run.into()] }
}

fn scene(name: &'static str, world: World, lines: Vec<Line>) -> Scene {
    Scene { name, world, lines, deaths: 0, stops: 0, losses: 0, fine: false, foreign: false, switched: None }
}

fn produces(version: u32, export: Option<&'static str>) -> Job {
    Job::Deploy(Template { queue: Some(version), export, ..Template::default() })
}

/// Returns the same job with its resources in a nested stack.
fn nested(job: Job) -> Job {
    match job {
        Job::Deploy(template) => Job::Deploy(Template { nested: true, ..template }),
        other => other,
    }
}

fn consumes(export: &'static str, producer: &str) -> Job {
    Job::Deploy(Template { import: Some((export, key(producer))), ..Template::default() })
}

/// Returns the same job, but AWS refuses its calls.
fn refused(job: Job) -> Job {
    match job {
        Job::Deploy(template) => Job::Deploy(Template { refused: true, ..template }),
        other => other,
    }
}

/// A new consumer is deployed while its producer is destroyed.
pub fn destroyed() -> Scene {
    let world = with_producer(world(), "P", "X");
    scene("destroyed", world, vec![line("P", &[Job::Destroy]), line("C", &[consumes("X", "P")])])
}

/// A producer removes an export while a new consumer is deployed and an old one is destroyed.
pub fn withdrawn() -> Scene {
    let world = with_consumer(with_producer(world(), "P", "X"), "D", "P", "X");
    let gone = Job::Deploy(Template::default());
    scene(
        "withdrawn",
        world,
        vec![line("P", &[gone]), line("D", &[Job::Destroy]), line("C", &[consumes("X", "P")])],
    )
}

/// A new consumer is deployed while the exported queue is replaced.
pub fn replaced() -> Scene {
    let world = with_producer(world(), "P", "X");
    scene("replaced", world, vec![line("P", &[produces(2, Some("X"))]), line("C", &[consumes("X", "P")])])
}

/// A new consumer is deployed while its producer is destroyed and deployed again.
pub fn made_anew() -> Scene {
    let world = with_producer(world(), "P", "X");
    let jobs = [Job::Destroy, produces(1, Some("X"))];
    scene("made anew", world, vec![line("P", &jobs), line("C", &[consumes("X", "P")])])
}

/// A consumer moves from one producer to another while the first producer is destroyed.
pub fn moving() -> Scene {
    let world = with_producer(with_producer(world(), "P", "X"), "O", "Y");
    let world = with_consumer(world, "C", "P", "X");
    let jobs = [consumes("Y", "O")];
    scene("moving", world, vec![line("O", &[]), line("P", &[Job::Destroy]), line("C", &jobs)])
}

/// Two stacks export the same name for the first time.
pub fn claimed() -> Scene {
    let job = produces(1, Some("X"));
    scene("claimed", world(), vec![line("P", std::slice::from_ref(&job)), line("O", &[job])])
}

/// Another tool destroys the producer of a new consumer.
pub fn foreign() -> Scene {
    let world = with_producer(world(), "P", "X");
    Scene { foreign: true, ..scene("foreign", world, vec![line("P", &[]), line("C", &[consumes("X", "P")])]) }
}

/// Runs follow each other on one stack, also while the last invocation of a stopped one continues.
pub fn alone() -> Scene {
    let jobs = [produces(1, Some("X")), produces(2, Some("X"))];
    Scene { fine: true, ..scene("alone", world(), vec![line("P", &jobs)]) }
}

/// Two runs work on one stack at the same time: a deploy that replaces the queue, and a destroy.
pub fn contended() -> Scene {
    let world = with_producer(world(), "P", "X");
    scene("contended", world, vec![line("P", &[produces(2, Some("X"))]), line("P", &[Job::Destroy])])
}

/// A producer replaces its queue and is then destroyed, while a consumer is deployed and then destroyed.
pub fn twice() -> Scene {
    let world = with_producer(world(), "P", "X");
    let producer = [produces(2, Some("X")), Job::Destroy];
    let consumer = [consumes("X", "P"), Job::Destroy];
    scene("two runs each", world, vec![line("P", &producer), line("C", &consumer)])
}

/// A new consumer is deployed while its producer, a nested stack, is destroyed with its parent.
pub fn nested_destroyed() -> Scene {
    let world = with_nested_producer(world(), "P", "X");
    let lines = vec![line("P", &[Job::Destroy]), line("C", &[consumes("X", "P~N")])];
    scene("nested, destroyed", world, lines)
}

/// A new consumer in a nested stack is deployed while its producer, another nested stack, is removed from its parent.
pub fn nested_withdrawn() -> Scene {
    let world = with_nested_producer(world(), "P", "X");
    let gone = Job::Deploy(Template::default());
    let lines = vec![line("P", &[gone]), line("C", &[nested(consumes("X", "P~N"))])];
    scene("nested, withdrawn", world, lines)
}

/// One stack is deployed with a nested stack, and then without it.
pub fn nested_alone() -> Scene {
    let jobs = [nested(produces(1, Some("X"))), Job::Deploy(Template::default())];
    Scene { fine: true, ..scene("nested, alone", world(), vec![line("P", &jobs)]) }
}

/// One stack is deployed with a nested stack, then with another queue in it, and then without it.
pub fn nested_replaced() -> Scene {
    let jobs = [1, 2].map(|version| nested(produces(version, Some("X"))));
    let jobs: Vec<Job> = jobs.into_iter().chain([Job::Deploy(Template::default())]).collect();
    Scene { fine: true, ..scene("nested, replaced", world(), vec![line("P", &jobs)]) }
}

/// Two new consumers are deployed while the exported queue is replaced.
pub fn two_consumers() -> Scene {
    let world = with_producer(world(), "P", "X");
    let lines = ["C", "D"].map(|stack| line(stack, &[consumes("X", "P")]));
    let lines = [line("P", &[produces(2, Some("X"))])].into_iter().chain(lines).collect();
    scene("two consumers", world, lines)
}

/// A run removes an export and the import of it in another of its stacks, while a new consumer is deployed.
pub fn held() -> Scene {
    let world = with_consumer(with_producer(world(), "P", "X"), "C", "P", "X");
    let gone = || Job::Deploy(Template::default());
    let lines = vec![together(("P", gone()), ("C", gone())), line("D", &[consumes("X", "P")])];
    scene("held", world, lines)
}

/// A run replaces an exported queue that another of its stacks uses, while a new consumer is deployed.
pub fn replaced_in_a_run() -> Scene {
    let world = with_consumer(with_producer(world(), "P", "X"), "C", "P", "X");
    let run = together(("P", produces(2, Some("X"))), ("C", consumes("X", "P")));
    scene("replaced in a run", world, vec![run, line("D", &[consumes("X", "P")])])
}

/// A run replaces an exported queue, but the consumer fails and keeps the old value. Then the producer is
/// deployed again alone.
pub fn superseded() -> Scene {
    let world = with_consumer(with_producer(world(), "P", "X"), "C", "P", "X");
    let mut line = together(("P", produces(2, Some("X"))), ("C", refused(consumes("X", "P"))));
    line.runs.push(vec![(key("P"), produces(2, Some("X")))]);
    scene("superseded", world, vec![line])
}

/// A run replaces an exported queue and lets its consumer follow, while the app of that consumer stops importing.
pub fn followed() -> Scene {
    let mut world = with_consumer(with_producer(world(), "P", "X"), "C", "P", "X");
    world.templates.insert(key("C"), Template { import: Some(("X", key("P"))), ..Template::default() });
    let run = together(("P", produces(2, Some("X"))), ("C", Job::Follow));
    scene("followed", world, vec![run, line("C", &[Job::Deploy(Template::default())])])
}

/// A producer retires its export and is deployed again, while its consumer is destroyed.
pub fn retired() -> Scene {
    let world = with_consumer(with_producer(world(), "P", "X"), "C", "P", "X");
    let jobs = [true, false].map(|retires| Job::Deploy(Template { retires, ..Template::default() }));
    scene("retired", world, vec![line("P", &jobs), line("C", &[Job::Destroy])])
}

/// The same happens while a new consumer is deployed. That is never refused here, to show that safety does not need it.
pub fn retired_and_wanted() -> Scene {
    let mut scene = Scene { name: "retired and wanted", ..retired() };
    scene.lines.push(line("D", &[consumes("X", "P")]));
    scene
}

/// Returns the scenes that every test run explores completely, also with a death, a stop or a lost response.
pub fn all() -> Vec<Scene> {
    [
        destroyed(),
        replaced(),
        made_anew(),
        moving(),
        claimed(),
        foreign(),
        alone(),
        contended(),
        nested_destroyed(),
        nested_withdrawn(),
        nested_alone(),
        retired(),
    ]
    .into()
}

/// Returns the scenes in which one run works on two stacks. With a death they have tens of thousands of states.
pub fn with_two_stacks() -> Vec<Scene> {
    [held(), replaced_in_a_run(), superseded(), followed()].into()
}

/// Returns the scenes with three stacks or three runs. With a death they have millions of states.
pub fn large() -> Vec<Scene> {
    [twice(), withdrawn(), two_consumers(), nested_replaced(), retired_and_wanted()].into()
}
