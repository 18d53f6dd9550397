//! Takes a run through its steps, as the state machines do: recover, plan, apply, publish, clean up.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use cdkd_core::input::options::Wait;
use cdkd_core::lifecycle::{DeployOptions, Engine, Settings, Worked, needs_recovery};
use cdkd_core::name::{Account, RecordKey, Region};
use cdkd_core::plan::{self, Plan, Recorded, Retained};
use cdkd_core::protocol::call::TimeBudget;
use cdkd_core::protocol::journal::{self, Journal};
use cdkd_core::provider::{Progress, Routing};
use cdkd_core::references::imported::Imported;
use cdkd_core::references::{export_state, exports};
use cdkd_core::run::documents::config::StackConfig;
use cdkd_core::run::planning::stack::{BoundStack, StackInputs};
use cdkd_core::run::steps::apply::DoneStep;
use cdkd_core::run::steps::resolve::{DeployedTemplates, FoundRecords, UnplannedStack};
use cdkd_core::state::{ProvisionedBy, Record, ResourceState};
use cdkd_core::template::{BoundParameters, Lookups, ValueSources};
use cdkd_core::{Code, Error, Result};
use serde_json::{Map, Value};

use crate::app::App;
use crate::clock::Clock;
use crate::cloud::{Cloud, Objects};
use crate::host::Invocation;
use crate::invariants::{self, Violation};
use crate::scenario::{Fault, Run};

/// What is stored of a stack.
pub struct Stack {
    pub key: RecordKey,
    pub record: RefCell<Record>,
    pub journal: RefCell<Journal>,
    /// Whether a run has ended half way since the last successful one.
    pub is_torn: Cell<bool>,
}

pub struct World {
    pub clock: Clock,
    pub cloud: RefCell<Cloud>,
    pub stacks: [Stack; 2],
    /// The accepted requests by their tokens, with the time at which they began.
    pub requests: RefCell<BTreeMap<String, (i64, Progress)>>,
    faults: RefCell<VecDeque<(u32, Fault)>>,
    account: Account,
    /// Counts runs and requests, so that their names and durations differ.
    ticks: Cell<u64>,
    transcript: Option<RefCell<Vec<String>>>,
}

/// A run with what its user gets to see.
pub struct Played<'r> {
    pub run: &'r Run,
    pub template: Value,
    nonce: String,
    /// The cloud when the plan was made.
    pub before: Objects,
    /// The exports before the run.
    pub exports: Map<String, Value>,
    pub plan: Plan,
    pub steps: Vec<DoneStep>,
    pub outputs: Map<String, Value>,
    pub outcome: &'static str,
    pub error: Option<Error>,
}

impl World {
    pub fn new(has_transcript: bool) -> Self {
        let stacks = ["One", "Two"].map(|name| {
            let key =
                RecordKey::parse(name, "us-east-1").unwrap_or_else(|_| unreachable!("the names are valid"));
            Stack {
                record: Record::new(&key).into(),
                key,
                journal: RefCell::default(),
                is_torn: Cell::new(false),
            }
        });
        Self {
            clock: Clock::default(),
            cloud: Cloud::new().into(),
            stacks,
            requests: RefCell::default(),
            faults: RefCell::default(),
            account: "123456789012".parse().unwrap_or_else(|_| unreachable!("the account is valid")),
            ticks: Cell::new(0),
            transcript: has_transcript.then(RefCell::default),
        }
    }

    pub fn place(&self) -> (&Account, &Region) {
        (&self.account, &self.stacks[0].key.region)
    }

    pub fn tell(&self, line: impl FnOnce() -> String) {
        if let Some(transcript) = &self.transcript {
            transcript.borrow_mut().push(line());
        }
    }

    pub fn transcript(&self) -> String {
        self.transcript.as_ref().map(|lines| lines.borrow().join("\n")).unwrap_or_default()
    }

    fn tick(&self) -> u64 {
        self.ticks.replace(self.ticks.get() + 1)
    }

    /// Waits as long as a request or a response travels. They overtake each other.
    pub async fn travel(&self) {
        self.clock.sleep(1 + self.tick().pow(2) % 29).await;
    }

    pub fn next_fault(&self) -> Option<Fault> {
        let mut faults = self.faults.borrow_mut();
        let (distance, fault) = faults.pop_front()?;
        if distance == 0 {
            return Some(fault);
        }
        faults.push_front((distance - 1, fault));
        None
    }

    /// Plays a run, checks the invariants, and returns its outcome.
    pub fn play(&self, app: &mut App, run: &Run) -> std::result::Result<&'static str, Violation> {
        let stack = &self.stacks[run.stack];
        app.edit(run.stack, &run.edits);
        if run.is_tagged {
            self.cloud.borrow_mut().tag_all();
        }
        if run.adopts && !stack.is_torn.get() {
            as_from_cloudformation(&mut stack.record.borrow_mut());
        }
        self.arm(run);
        let template =
            if run.is_destroy { Value::Null } else { app.template(run.stack, run.fails_at_the_end) };
        let mut played = self.begin(run, template);
        self.tell(|| {
            format!(
                "{} gets {}",
                stack.key.stack,
                invariants::resources(&played.template).map(|(id, it)| (id, it.clone())).collect::<Value>()
            )
        });
        played.error = self.carry_out(&mut played).err();
        self.tell(|| {
            format!("  {}: {}", played.outcome, played.error.as_ref().map(Error::message).unwrap_or_default())
        });
        invariants::check(&mut self.cloud.borrow_mut(), &played, stack.is_torn.get())?;
        if !["rolledBack", "refused"].contains(&played.outcome) {
            stack.is_torn.set(played.error.is_some());
        }
        Ok(played.outcome)
    }

    /// Lets the faults of a run happen from now on.
    pub fn arm(&self, run: &Run) {
        self.faults.replace(run.faults.iter().copied().collect());
        self.clock.death.set(run.death.map(|(waits, _)| waits));
    }

    pub fn begin<'r>(&self, run: &'r Run, template: Value) -> Played<'r> {
        let stack = &self.stacks[run.stack];
        Played {
            run,
            template,
            nonce: format!("run{}", self.tick()),
            before: Objects::new(),
            exports: stack.record.borrow().importable(),
            plan: Plan::new(&stack.key),
            steps: Vec::new(),
            outputs: Map::new(),
            outcome: "failed",
            error: None,
        }
    }

    pub fn recover(&self, played: &mut Played<'_>) -> Result<()> {
        let Stack { record, journal, .. } = &self.stacks[played.run.stack];
        if !journal.borrow().open.is_empty() || needs_recovery(&record.borrow()) {
            self.invoke(played, &async |engine, _| engine.recover().await)?;
        }
        Ok(())
    }

    fn carry_out(&self, played: &mut Played<'_>) -> Result<()> {
        let (run, Stack { key, record, .. }) = (played.run, &self.stacks[played.run.stack]);
        self.recover(played)?;
        self.cloud.borrow_mut().deleted.clear();
        self.cloud.borrow_mut().taken_along.clear();
        played.before = self.cloud.borrow().objects.clone();
        played.outcome = "refused";
        let imported = || Error::new(Code::StackHasActiveImportsError, "it is imported");
        if run.is_destroy {
            let plan = || plan::destroy(key, &record.borrow(), &Retained::default());
            if run.is_imported {
                return Err(imported());
            }
            (played.plan, played.outcome) = (plan()?, "failed");
            export_state::withdraw_all(&mut record.borrow_mut());
            self.invoke(played, &async |engine, _| engine.delete_all(plan()?.deletes).await)?;
            played.outcome = "destroyed";
            return cdkd_core::run::steps::commit::check_destroyed(key, &record.replace(Record::new(key)));
        }
        let stack = self.unplanned(played)?;
        let planned = stack.plan(&Imported::default())?;
        if run.is_imported && !planned.difference().lost().is_empty() {
            return Err(imported());
        }
        self.apply(played, &stack, &planned.plan)?;
        self.clean_up(played, &stack)
    }

    /// Creates and updates the resources, and publishes the outputs.
    pub fn apply(&self, played: &mut Played<'_>, stack: &UnplannedStack, plan: &Plan) -> Result<()> {
        let (run, record) = (played.run, &self.stacks[played.run.stack].record);
        let (tree, execution) = (stack.stack.tree(|_| String::new())?, &played.nonce.clone());
        self.tell(|| {
            format!(
                "  plan: {:?}",
                plan.steps().map(|step| format!("{} {}", step.operation.name(), step.id)).collect::<Vec<_>>()
            )
        });
        (played.plan, played.outcome) = (plan.clone(), "failed");
        invariants::adopt(&mut self.cloud.borrow_mut(), played);
        self.invoke(played, &async |engine, found| {
            let (rollback, existing, undo) = (!run.no_rollback, &stack.existing, found.undo.as_ref());
            engine
                .apply(
                    &tree,
                    plan,
                    &DeployOptions {
                        execution,
                        rollback,
                        wait: Wait::Settled,
                        reads_from_run: false,
                        existing,
                        undo,
                    },
                )
                .await
        })?;
        let outputs = tree
            .outputs("", ValueSources { resources: &Recorded(&record.borrow()), imports: &plan.imports })?;
        let published = exports::publish(&outputs)?;
        export_state::publish(&mut record.borrow_mut(), &published, []);
        (played.outputs, played.outcome) = (published.outputs, "deletesPending");
        record.borrow_mut().publish_arrivals();
        Ok(())
    }

    pub fn clean_up(&self, played: &mut Played<'_>, stack: &UnplannedStack) -> Result<()> {
        let (tree, record) = (stack.stack.tree(|_| String::new())?, &self.stacks[played.run.stack].record);
        let deletes = || plan::deletes_in(&tree, &record.borrow());
        self.invoke(played, &async |engine, _| engine.delete_all(deletes()?).await)?;
        record.borrow_mut().finish_arrivals();
        played.outcome = "deployed";
        Ok(())
    }

    pub fn unplanned(&self, played: &Played<'_>) -> Result<UnplannedStack> {
        let Stack { key, record, .. } = &self.stacks[played.run.stack];
        let config = StackConfig::new(key);
        let inputs =
            StackInputs::new(config, [(String::new(), played.template.to_string().into_bytes())].into())?;
        let bound = BoundStack::new(
            inputs,
            BoundParameters::default(),
            Lookups::default(),
            (&self.account, "stack"),
        )?;
        let found = FoundRecords { root: Some(record.borrow().clone()), nested: BTreeMap::new() };
        let mut stack =
            UnplannedStack::new(bound, found, DeployedTemplates::default(), (&self.account, &played.nonce));
        stack.existing = invariants::adoptable(&self.cloud.borrow(), played);
        stack.existing.retain(|id, _| record.borrow().resource(id).is_none());
        Ok(stack)
    }

    /// Invokes the function until its work is done or has failed.
    fn invoke(
        &self,
        played: &mut Played<'_>,
        work: &impl AsyncFn(&Engine<'_>, &Journal) -> Result<Worked>,
    ) -> Result<()> {
        let (run, stack) = (played.run, &self.stacks[played.run.stack]);
        for number in 0..200 {
            let found = journal::read(&[(0, journal::to_bytes(&[stack.journal.borrow().checkpoint()]))])?;
            let ends = self.clock.now() + if run.has_short_slices { 100 + 70 * number } else { 900_000 };
            let settings = Settings {
                budget: TimeBudget {
                    key: stack.key.clone(),
                    nonce: played.nonce.clone(),
                    ends,
                    acting_role: String::new(),
                    in_use_until: 0,
                },
                routing: Routing {
                    account: self.account.clone(),
                    region: stack.key.region.clone(),
                    service_calls: !run.no_service_calls,
                },
                permission_delay: 0,
            };
            let host = Invocation::new(self, run);
            let engine = Engine::new(&host, settings, &found);
            let worked = self.clock.run(work(&engine, &found));
            played.steps.extend(engine.log.done.take().into_iter().chain(engine.log.failed.take()));
            let Some(worked) = worked else {
                self.tell(|| "  the function dies".to_owned());
                if run.death.is_some_and(|(_, is_stopped)| is_stopped) {
                    played.outcome = "stopped";
                    return Err(Error::new(Code::LockLostError, "the run was stopped"));
                }
                continue;
            };
            host.store(Vec::new());
            match worked? {
                Worked::More { .. } => self.tell(|| "  the slice ends".to_owned()),
                Worked::Done { .. } => return Ok(()),
                Worked::Failed(error, left) => {
                    played.outcome = left.name();
                    return Err(error);
                }
            }
        }
        Err(Error::new(Code::InternalError, "the run does not end"))
    }
}

/// Gives policies the resource states that they have after their stack was taken over from CloudFormation: these list
/// no parts.
fn as_from_cloudformation(record: &mut Record) {
    let policies = record.resources().filter(|(_, state)| state.lists_parts() && !state.may_deviate());
    for (id, mut state) in policies.map(|(id, state)| (id.to_owned(), state.to_value())).collect::<Vec<_>>() {
        state["metadata"]["cdkd"].as_object_mut().map(|own| own.shift_remove("parts"));
        let Some(mut state) = ResourceState::from_value(&state) else { continue };
        state.set_provisioned_by(ProvisionedBy::Sdk);
        record.put_resource(&id, state);
    }
}
