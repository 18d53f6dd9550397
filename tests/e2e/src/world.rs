//! The emulators that the tests use, and ways to look at one from outside.

use std::ops::Deref;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cdkd_fault_proxy::{FaultRule, LogEntry, RuleId};
use cdkd_test_support::{Json, LocalAws, Options, TimeLimits};
use serde_json::{Value, json};

use crate::app::App;
use crate::references::PATIENCE;
use crate::run::Run;

/// An emulator behind the fault proxy, with cdkd installed.
pub struct World {
    pub aws: LocalAws,
    pub(crate) expected_denials: Mutex<Vec<&'static str>>,
}

/// Returns the worlds that no test uses now. Their emulators stop when this process ends.
fn idle() -> MutexGuard<'static, Vec<Pooled>> {
    static IDLE: Mutex<Vec<Pooled>> = Mutex::new(Vec::new());
    IDLE.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Pooled {
    world: World,
    /// The time limits of the functions after the installation.
    installed: TimeLimits,
    wishes: Wishes,
}

/// What a test needs of its world.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Wishes {
    /// The most seconds that a function may take.
    at_most: Option<u32>,
    /// Whether Cloud Control makes all resources.
    only_cloud_control: bool,
}

/// A world that belongs to one test until this value is dropped.
pub struct WorldLease {
    pooled: Option<Pooled>,
}

/// Returns a world for one test.
///
/// An earlier test may have used it. The records, locks, journals and results of that test are gone, but not
/// its resources and its asset storage. So no two tests may use the same physical names, or the same regions
/// for asset storage. Its buckets count as old, unlike those of [`World::start`], in which S3 still misses new objects.
pub fn world() -> WorldLease {
    borrow(Wishes::default())
}

/// Returns a world in which Cloud Control makes all resources, so that its faults apply to all of them.
pub fn world_of_cloud_control() -> WorldLease {
    borrow(Wishes { only_cloud_control: true, ..Wishes::default() })
}

/// Returns a world in which functions may run at most this long.
pub fn world_with_time_limit(seconds: u32) -> WorldLease {
    borrow(Wishes { at_most: Some(seconds), ..Wishes::default() })
}

fn borrow(wishes: Wishes) -> WorldLease {
    let idle = {
        let mut idle = idle();
        // Each change costs functions a cold start.
        let fitting = idle.iter().position(|pooled| pooled.wishes == wishes);
        fitting.map(|at| idle.swap_remove(at)).or_else(|| idle.pop())
    };
    let mut pooled = idle.unwrap_or_else(Pooled::start);
    pooled.fulfil(wishes);
    WorldLease { pooled: Some(pooled) }
}

impl Pooled {
    fn start() -> Self {
        // Tests create the roles through which cdkd reads outputs of other accounts.
        // They also publish assets to buckets that are not cdkd's.
        let options = Options::default()
            .parameter("ReaderRoles", "arn:aws:iam::*:role/cdkd-*")
            .parameter("AssetStorage", "swapped-assets");
        let world = World::start(options);
        // A new world has to be like one that was cleared, although the installation has noted `--no-assets`.
        world.clear();
        let installed = world.aws.api().time_limits().unwrap();
        Self { world, installed, wishes: Wishes::default() }
    }

    fn fulfil(&mut self, wishes: Wishes) {
        let Wishes { at_most, only_cloud_control } = wishes;
        if self.wishes.at_most != at_most {
            let limit = |seconds: u32| at_most.map_or(seconds, |at_most| at_most.min(seconds));
            let limits = self.installed.iter().map(|(function, seconds)| (function.clone(), limit(*seconds)));
            self.world.aws.api().set_time_limits(&limits.collect()).unwrap();
        }
        if self.wishes.only_cloud_control != only_cloud_control {
            self.world.aws.api().set_service_calls(!only_cloud_control).unwrap();
        }
        self.wishes = wishes;
        self.world.change_settings(&json!({ "s3_settling": 0 }));
    }
}

impl Deref for WorldLease {
    type Target = World;

    fn deref(&self) -> &World {
        &self.pooled.as_ref().unwrap().world
    }
}

impl Drop for WorldLease {
    fn drop(&mut self) {
        // The world of a failed test stops here, because its remains could make the next test fail.
        if !std::thread::panicking() {
            let pooled = self.pooled.take().unwrap();
            pooled.world.clear();
            pooled.world.check_denials();
            idle().push(pooled);
        }
    }
}

impl World {
    /// Starts a new world, for a test that needs an account without traces of other tests, or that leaves one
    /// unfit for them.
    pub fn start(options: Options) -> Self {
        Self { aws: LocalAws::start(&options.fault_proxy()).unwrap(), expected_denials: Mutex::default() }
    }

    /// Removes all documents of cdkd, and the faults and rules that tests have set.
    fn clear(&self) {
        self.aws.fault_proxy().clear_rules();
        self.aws.api().set_gives_up_data(false);
        for place in ["/_local/faults", "/_local/settings"] {
            self.aws.api().plain(http::Method::DELETE, place, &[]).unwrap();
        }
        // A world lives longer than the period of the sweep, whose requests would fall into whichever test has it then.
        self.change_settings(&json!({ "schedule_minute": 86_400 }));
        let _quiet = self.quiet();
        for bucket in [self.aws.state_bucket(), self.aws.runs_bucket()] {
            self.aws.api().empty_bucket(bucket).unwrap();
        }
    }

    /// Gives all later deploys of a test the consent `**`, unless they say something about data themselves. It is for
    /// tests that replace and delete stateful resources to show something else.
    pub fn give_up_data(&self) {
        self.aws.api().set_gives_up_data(true);
    }

    /// Uploads an app and returns its address.
    pub fn upload(&self, app: &App) -> String {
        self.aws.upload_zip(&app.zip()).unwrap()
    }

    /// Deploys the stacks of an app, and expects the run to succeed.
    #[track_caller]
    pub fn deploy(&self, app: impl Into<App>) -> Run {
        let run = self.try_deploy(app);
        assert_eq!(run.outcome.status, "SUCCEEDED", "{}", run.outcome);
        run
    }

    /// Deploys the stacks of an app.
    #[track_caller]
    pub fn try_deploy(&self, app: impl Into<App>) -> Run {
        self.run("cdkd-deploy", &json!({ "assembly": self.upload(&app.into()) }))
    }

    /// Deploys the stacks of an app. `input` can contain `stacks`, `parameters` and `options`.
    #[track_caller]
    pub fn deploy_with(&self, app: impl Into<App>, mut input: Value) -> Run {
        input["assembly"] = json!(self.upload(&app.into()));
        self.run("cdkd-deploy", &input)
    }

    /// Destroys a stack, and expects the run to succeed.
    #[track_caller]
    pub fn destroy(&self, stack: &str) -> Run {
        let run = self.run("cdkd-destroy", &json!({ "stacks": [stack] }));
        assert_eq!(run.outcome.status, "SUCCEEDED", "{}", run.outcome);
        run
    }

    /// Expects AWS to have what was deployed, and another deploy of the same to change nothing.
    #[track_caller]
    pub fn check_as_deployed(&self, stacks: &[&str]) {
        let checked = self.run("cdkd-drift", &json!({ "stacks": stacks, "fail": true }));
        assert_eq!(checked.word(), "same", "{}", checked.outcome);
        assert!(checked.output()["counts"]["compared"].as_u64().is_some_and(|count| count > 0));
        let again = self.run("cdkd-deploy", &json!({ "redeploy": true, "stacks": stacks }));
        assert_eq!(again.word(), "unchanged", "{}", again.outcome);
    }

    /// Runs a state machine to its end.
    #[track_caller]
    pub fn run(&self, machine: &str, input: &Value) -> Run {
        let api = self.aws.api();
        let began = Instant::now();
        let execution = api.start_execution(machine, input).unwrap();
        let outcome = api.wait(&execution).unwrap();
        let seconds = began.elapsed().as_secs_f64();
        let history = api.history(&execution).unwrap();
        let run = Run { execution, outcome, seconds, history };
        run.check_payloads();
        run
    }

    /// Returns the record of a stack, which must exist.
    #[track_caller]
    pub fn record(&self, stack: &str) -> Value {
        self.aws.record(stack).unwrap().unwrap_or_else(|| panic!("{stack} is not on record"))
    }

    /// Returns the row of a resource on record.
    #[track_caller]
    pub fn row(&self, stack: &str, logical_id: &str) -> Value {
        let record = self.record(stack);
        let row = &record["resources"][logical_id];
        assert!(row.is_object(), "no `{logical_id}` on record: {record:#}");
        row.clone()
    }

    /// Returns the physical id of a resource on record.
    #[track_caller]
    pub fn physical_id(&self, stack: &str, logical_id: &str) -> String {
        self.row(stack, logical_id)["physicalId"].as_str().unwrap().to_owned()
    }

    /// Returns the document `result.json` of a run.
    #[track_caller]
    pub fn result(&self, run: &Run) -> Value {
        let body =
            self.aws.api().get_object(self.aws.runs_bucket(), &format!("runs/{}/result.json", run.name()));
        serde_json::from_slice(&body.unwrap().unwrap()).unwrap()
    }

    /// Checks that a stack has no lock and no journal, and no old version of them.
    #[track_caller]
    pub fn check_put_down(&self, stack: &str) {
        let api = self.aws.api();
        let bucket = self.aws.state_bucket();
        for prefix in [format!("cdkd/{stack}/us-east-1/lock.json"), format!("cdkd-journal/cdkd/{stack}/")] {
            let left = api.list_versions(bucket, &prefix).unwrap();
            assert!(left.is_empty(), "left below {prefix}: {left:?}");
        }
    }

    /// Checks that the state bucket has nothing of a stack but old versions of its record and template.
    #[track_caller]
    pub fn check_not_on_record(&self, stack: &str) {
        self.check_nothing_is_left_but(stack, &[]);
    }

    /// Checks the same of a stack that a deploy has removed. Its history and its revisions stay, so that it can come back.
    #[track_caller]
    pub fn check_removed(&self, stack: &str) {
        self.check_nothing_is_left_but(stack, &["/history/", "/revisions/"]);
    }

    #[track_caller]
    fn check_nothing_is_left_but(&self, stack: &str, folders: &[&str]) {
        self.check_put_down(stack);
        assert_eq!(self.aws.record(stack).unwrap(), None);
        let api = self.aws.api();
        let bucket = self.aws.state_bucket();
        for prefix in [format!("cdkd/{stack}/"), format!("cdkd-templates/cdkd/{stack}/")] {
            let mut left = api.list_objects(bucket, &prefix).unwrap();
            left.retain(|key| !folders.iter().any(|folder| key.contains(folder)));
            assert_eq!(left, [""; 0], "{stack}");
        }
    }

    /// Keeps events from triggering anything, until the returned value is dropped.
    pub fn quiet(&self) -> EventsDisabled<'_> {
        EventsDisabled::new(self)
    }

    /// Adds a rule to the fault proxy, until the returned value is dropped.
    pub fn rule(&self, rule: FaultRule) -> ActiveRule<'_> {
        ActiveRule { world: self, id: self.aws.fault_proxy().rule(rule) }
    }

    /// Changes settings of the emulator until the end of the test.
    pub fn change_settings(&self, settings: &Value) {
        self.aws.change_settings(settings).unwrap();
    }

    /// Adds a fault to the emulator. Its `match` should name the stack.
    pub fn fault(&self, fault: &Value) {
        let answer =
            self.aws.api().plain(http::Method::POST, "/_local/faults", fault.to_string().as_bytes()).unwrap();
        assert!(answer.status.is_success(), "{}", answer.text());
    }

    /// Returns how often the faults with this `match` were applied.
    pub fn hits(&self, matching: &str) -> u64 {
        let answer = self.aws.api().plain(http::Method::GET, "/_local/faults", &[]).unwrap();
        let faults: Value = serde_json::from_slice(&answer.body).unwrap();
        let list = faults.as_array().or_else(|| faults["faults"].as_array()).unwrap();
        list.iter()
            .filter(|fault| fault["match"] == matching)
            .map(|fault| fault["hits"].as_u64().unwrap())
            .sum()
    }

    /// Returns a mark: the number of the last request that the fault proxy has seen.
    pub fn mark(&self) -> u64 {
        self.aws.fault_proxy().last()
    }

    /// Returns the requests since a mark.
    pub fn since(&self, mark: u64) -> Vec<LogEntry> {
        self.aws.fault_proxy().log(mark)
    }

    /// Returns the writes of runs to S3 since a mark, as `PutObject bucket/key`, if they contain this text.
    pub fn writes(&self, mark: u64, text: &str) -> Vec<String> {
        self.since(mark)
            .into_iter()
            .filter(|request| {
                request.service == "s3"
                    && ["Put", "Delete", "Copy"].iter().any(|verb| request.operation.starts_with(verb))
                    // Events trigger this function, also those of earlier runs.
                    && request.function.as_deref() != Some("cdkd-rebuild-index")
            })
            // A conditional write that was refused has changed nothing.
            .filter(|request| request.resource.contains(text) && request.status != Some(412))
            .map(|request| format!("{} {}", request.operation, request.resource))
            .collect()
    }

    /// Returns the calls since a mark that change resources, as `CreateResource AWS::SQS::Queue` if Cloud Control does it, and
    /// otherwise as `CreateQueue` with what the call names.
    pub fn mutations(&self, mark: u64) -> Vec<String> {
        self.aws.mutations(mark)
    }

    /// Returns the number of all calls since a mark to Cloud Control, and to services that are called instead of it.
    pub fn cloud_control(&self, mark: u64) -> usize {
        let provisions = |request: &LogEntry| {
            request.service == "cloudcontrol" || request.function.as_deref() == Some("cdkd-provision")
        };
        self.aws.calls_outside(mark).filter(provisions).count()
    }

    /// Returns the objects in the buckets of cdkd that contain a text, also in old versions.
    pub fn find(&self, text: &str) -> Vec<String> {
        self.aws.objects_with(text).unwrap()
    }
}

/// Until it is dropped, events trigger nothing: no sweep after an execution that ended badly, no update of
/// the index.
pub struct EventsDisabled<'a>(&'a World);

impl<'a> EventsDisabled<'a> {
    fn new(world: &'a World) -> Self {
        Self::tell(world, "DisableRule");
        Self(world)
    }

    fn tell(world: &World, operation: &str) {
        for rule in ["cdkd-sweep", "cdkd-index"] {
            world.aws.api().json(Json::Events, operation, &json!({ "Name": rule })).unwrap();
        }
    }
}

impl Drop for EventsDisabled<'_> {
    fn drop(&mut self) {
        Self::tell(self.0, "EnableRule");
    }
}

/// A rule of the fault proxy that applies until this value is dropped.
pub struct ActiveRule<'a> {
    world: &'a World,
    id: RuleId,
}

impl ActiveRule<'_> {
    /// Returns how often the rule has acted.
    pub fn fired(&self) -> u64 {
        self.world.aws.fault_proxy().fired(self.id)
    }

    /// Waits until the rule has acted or the execution has ended. Returns whether the rule has acted.
    pub fn fires_during(&self, execution: &str) -> bool {
        let proxy = self.world.aws.fault_proxy();
        let began = Instant::now();
        while !proxy.wait_until_fired(self.id, Duration::from_millis(500)) {
            if self.world.aws.api().describe_execution(execution).unwrap().status != "RUNNING" {
                return self.fired() > 0;
            }
            assert!(began.elapsed() < PATIENCE, "{execution} neither ends nor sends the request");
        }
        true
    }
}

impl Drop for ActiveRule<'_> {
    fn drop(&mut self) {
        self.world.aws.fault_proxy().remove_rule(self.id);
    }
}
