//! A run on one stack, or on a producer and its consumer. It does what the functions do around the machines,
//! one request at a time.
//!
//! Each group of steps is an invocation. It may die after any request. Then it is tried again from its
//! beginning and knows only what it has stored.

mod calls;
mod lease;
mod records;
mod requests;

use std::collections::BTreeMap;

use cdkd_core::address::{ResourceAddress, StackPath};
use cdkd_core::name::{ExportName, RecordKey};
use cdkd_core::protocol::call::{Call, Recover};
use cdkd_core::protocol::fence::{Append, Close, Enter, JournalRemainder, TakeOver};
use cdkd_core::protocol::handshake::HandshakeResult;
use cdkd_core::protocol::handshake::{Handshake, StackIntent};
use cdkd_core::protocol::journal::{Entry, Journal};
use cdkd_core::protocol::lock::Acquire;
use cdkd_core::protocol::step::{Effect, Reply};
use cdkd_core::provider::Open;
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::references::extract::RecordReferences;
use cdkd_core::run::StackRef;
use cdkd_core::run::documents::begun::Begun;
use cdkd_core::run::stack::Planned;
use cdkd_core::run::stack::references::intent::destroy_intent;
use cdkd_core::run::steps::abort::{Keep, StackProgress, UnfinishedState, abort_all};
use cdkd_core::run::steps::clean_up;
use cdkd_core::run::steps::resolve::Resolved;
use cdkd_core::stack_plan::Retained;
use cdkd_core::state::Record;
use cdkd_core::state::lock::LockOwner;
use cdkd_core::state::stack_records::{StackRecords, Write};
use cdkd_core::{Code, Error, Kind};

use crate::machine::{Far, Output, Work};
use crate::safeguards::Safeguard;
use crate::world::{Print, World};

/// How long an invocation may take, in milliseconds.
const LIMIT: i64 = 60_000;
/// How many bytes of a request are shown.
const SHOWN_BYTES: usize = 160;
/// How often an invocation that failed with a retryable error is tried again.
const TRIES: u32 = 4;

/// The logical ids of a producer's queue and of a consumer's parameter.
const Q: &str = "Q";
const R: &str = "R";

/// What a run does with a stack.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Job {
    Deploy(Template),
    /// Deploys the template that the stack has when the run begins, as a run does with its followers.
    Follow,
    Destroy,
}

/// A template. It may have a queue, whose id it may export, and a parameter with an imported value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Template {
    pub queue: Option<u32>,
    pub export: Option<&'static str>,
    /// The name of the export, and its producer.
    pub import: Option<(&'static str, RecordKey)>,
    /// Whether all resources are in a nested stack, `N`.
    pub nested: bool,
    /// Whether AWS refuses all calls.
    pub refused: bool,
    /// Whether an export in use is retired, if the template no longer has it.
    pub retires: bool,
}

impl Template {
    /// Returns the path of the stack that contains the resources.
    fn path(&self) -> StackPath {
        if self.nested { "N".into() } else { StackPath::ROOT }
    }

    fn queue_id(&self) -> ResourceAddress {
        self.path().join(Q)
    }

    fn parameter_id(&self) -> ResourceAddress {
        self.path().join(R)
    }
}

/// Returns the template of a stack's last deploy.
fn kept_template(world: &World, key: &RecordKey) -> Option<Template> {
    world.templates.get(key).cloned()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Acquire,
    TakeOver,
    Leave,
    Enter,
    /// Finds the exports that have to stay until the clean-up.
    Prepare,
    Plan,
    Intent,
    Recover,
    Apply,
    Publish,
    /// Completes or removes the resource state of the nested stack.
    Nested,
    /// Withdraws the exports that were held.
    WithdrawHeld,
    CleanUp,
    Commit,
    CloseUnfinished,
    Save,
    Close,
}

use Step::{
    Acquire as A, Apply, CleanUp, Close as C, CloseUnfinished, Commit, Enter as E, Intent, Leave as L,
    Nested as N, Save as S,
};

/// What an invocation is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Group {
    Begin,
    Recover,
    Prepare,
    Resolve,
    /// Withdraws all exports. A destroy has this in place of `Resolve`.
    Withdraw,
    Apply,
    Publish,
    CleanUp,
    Commit,
    Abort,
}

impl Group {
    const DEPLOY: [Self; 5] = [Self::Resolve, Self::Apply, Self::Publish, Self::CleanUp, Self::Commit];
    const DESTROY: [Self; 3] = [Self::Withdraw, Self::CleanUp, Self::Commit];

    const fn steps(self) -> &'static [Step] {
        match self {
            Self::Begin => &[A, Step::TakeOver, L],
            Self::Recover => &[E, Step::Recover, S, L],
            Self::Prepare => &[Step::Prepare],
            Self::Resolve => &[Step::Plan, E, Intent, L],
            Self::Withdraw => &[E, Intent, L],
            Self::Apply => &[E, Step::Recover, Apply, N, S, L],
            Self::Publish => &[E, Step::Publish, S, L],
            Self::CleanUp => &[E, Step::WithdrawHeld, Step::Recover, CleanUp, N, S, L],
            Self::Commit => &[E, Commit, S, C],
            Self::Abort => &[E, CloseUnfinished, S, C],
        }
    }
}

/// The state of a stack's clean-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CleanUpState {
    Due,
    /// `released.json` exists: the exports that were held are withdrawn.
    Withdrawn,
    /// The next run does the clean-up, because another stack has failed.
    HeldBack,
}

/// A stack of a run, with what later invocations read about it.
#[derive(Clone, Debug)]
struct Part {
    key: RecordKey,
    job: Job,
    /// The kept template of a follower, as it was read before the stack was locked.
    repeats: Option<Template>,
    /// Whether an earlier invocation may have worked under this lock or the one before it.
    over: bool,
    /// Whether `ended.json` exists, which is written just before the stack is unlocked.
    ended: bool,
    begun: Option<Print<Begun>>,
    /// The exports that have to stay until the clean-up.
    held: Vec<ExportName>,
    planned: Option<Print<Planned>>,
    clean_up: CleanUpState,
    /// What an abort of the stack keeps.
    keep: Keep,
}

/// A run. If its execution was stopped, only the last invocation is left of it.
#[derive(Clone, Debug)]
pub struct Run {
    execution: String,
    /// The stacks, producers before their consumers.
    parts: Vec<Part>,
    /// The current invocation: the index of its stack, and what it is for.
    now: (usize, Group),
    /// The invocations that follow, as far as they are known.
    later: Vec<(usize, Group)>,
    step: usize,
    invocations: u32,
    tries: u32,
    /// The code of the first error.
    failure: Option<Code>,
    /// The time at which Lambda ends the invocation.
    deadline: i64,
    memory: Memory,
    pub end: Option<std::result::Result<(), Code>>,
    /// Whether the execution was stopped, so that no invocation follows this one.
    pub orphan: bool,
}

/// The records that a scan has listed but not read yet, and those that it has read.
type Scanning = (Vec<RecordKey>, Vec<(RecordKey, RecordReferences)>);

/// What an invocation has in memory.
#[derive(Clone, Debug, Default)]
struct Memory {
    work: Option<Work>,
    /// The append to the journal for which `work` has asked.
    append: Option<(Work, Vec<Entry>)>,
    found: Journal,
    now: Journal,
    next: u64,
    /// When the fence of the invocation ends unless it is renewed, if the invocation has stored one.
    until: Option<i64>,
    intents: u64,
    /// The records by path, as they were read.
    read: BTreeMap<StackPath, Print<Record>>,
    /// The records by path, as they were last read or written. The next writes are conditional on them.
    stored: BTreeMap<StackPath, Print<Record>>,
    records: Option<Print<StackRecords>>,
    /// Whether nothing is left of the stack, so that its records are deleted.
    gone: bool,
    /// The writes of a save that are still to come.
    writes: Option<Vec<Write>>,
    open: Vec<Open>,
    scan: Option<Scanning>,
    /// Whether the next request was already carried out once and its response was lost.
    lost: bool,
    /// The lost response. It is `None` if the effect needs further requests.
    first: Option<Reply>,
}

impl Run {
    /// Creates a run. In `jobs`, producers come before their consumers.
    pub fn new(execution: String, jobs: &[(RecordKey, Job)], world: &World) -> Self {
        let now = world.now;
        let repeats = |key, job: &Job| if *job == Job::Follow { kept_template(world, key) } else { None };
        // A stack that imports nothing any more does not follow.
        let jobs = jobs.iter().filter(|(key, job)| {
            *job != Job::Follow || repeats(key, job).is_some_and(|repeated| repeated.import.is_some())
        });
        let part = |(key, job): &(RecordKey, Job)| Part {
            key: key.clone(),
            job: job.clone(),
            repeats: if *job == Job::Follow { kept_template(world, key) } else { None },
            over: false,
            ended: false,
            begun: None,
            held: Vec::new(),
            planned: None,
            clean_up: CleanUpState::Due,
            keep: Keep::JournalWithoutClaims,
        };
        let parts: Vec<Part> = jobs.map(part).collect();
        let mut later: Vec<(usize, Group)> = (1..parts.len()).map(|at| (at, Group::Begin)).collect();
        if parts.len() > 1 {
            later.push((0, Group::Prepare));
        }
        for (at, part) in parts.iter().enumerate() {
            let groups = if part.job == Job::Destroy { &Group::DESTROY[..] } else { &Group::DEPLOY };
            later.extend(groups.iter().map(|group| (at, *group)));
        }
        Self {
            execution,
            parts,
            now: (0, Group::Begin),
            later,
            step: 0,
            invocations: 0,
            tries: 0,
            failure: None,
            deadline: now + LIMIT,
            memory: Memory::default(),
            end: None,
            orphan: false,
        }
    }

    pub fn execution(&self) -> &str {
        &self.execution
    }

    /// Returns the stack on which the invocation works.
    fn part(&self) -> &Part {
        &self.parts[self.now.0]
    }

    fn part_mut(&mut self) -> &mut Part {
        &mut self.parts[self.now.0]
    }

    fn key(&self) -> &RecordKey {
        &self.part().key
    }

    fn step(&self) -> Option<Step> {
        self.now.1.steps().get(self.step).copied()
    }

    fn holder(&self) -> LockOwner {
        let operation = if self.part().job == Job::Destroy { "destroy" } else { "deploy" };
        LockOwner {
            execution: self.execution.clone(),
            operation: operation.into(),
            nonce: format!("of {}", self.execution),
        }
    }

    /// Lets the invocation die. The state machine tries it again, unless the execution was stopped.
    pub fn die(&mut self, now: i64) {
        if self.orphan {
            self.end = Some(Err(Code::InternalError));
        } else {
            self.again(now);
        }
    }

    fn again(&mut self, now: i64) {
        self.invocations += 1;
        self.step = 0;
        self.deadline = now + LIMIT;
        self.memory = Memory::default();
    }

    /// Whether the first invocation has ended.
    pub fn has_begun(&self) -> bool {
        self.now != (0, Group::Begin) || self.end.is_some()
    }

    fn holds(&self, at: usize, world: &World) -> bool {
        let lock = world.locks.get(&self.parts[at].key);
        lock.is_some_and(|lock| lock.is_held_by(&self.execution, &self.holder().nonce))
    }

    fn fail(&mut self, error: &Error, world: &mut World) {
        if self.orphan {
            self.end = Some(Err(error.code()));
            return;
        }
        if error.code() == Code::LockLostError && self.part().ended {
            return self.next_group(world);
        }
        if error.kind() == Kind::Retryable && self.tries < TRIES {
            self.tries += 1;
            return self.again(world.now);
        }
        let (at, group) = self.now;
        self.failure.get_or_insert(error.code());
        match group {
            Group::Abort => {}
            // These steps succeed for all stacks or for none.
            Group::Begin | Group::Recover | Group::Prepare => self.abort_all(error, world),
            _ => {
                let of_deploy = group == Group::CleanUp && self.part().job != Job::Destroy;
                let left = if of_deploy { clean_up::after_failure(error).ok() } else { None };
                self.part_mut().keep =
                    Keep::FailedDeploy(left.unwrap_or_else(|| UnfinishedState::from_error(error)));
                self.later.retain(|(other, _)| *other != at);
                self.hold_back();
                if self.holds(at, world) {
                    self.later.insert(0, (at, Group::Abort));
                }
            }
        }
        self.next_group(world);
    }

    fn abort_all(&mut self, error: &Error, world: &World) {
        let error = error.clone().detail("stack", self.key().stack.as_str());
        let progress = self.parts.iter().map(|part| StackProgress {
            key: part.key.clone(),
            ended: None,
            started: part.planned.is_some(),
        });
        let kept = abort_all(&progress.collect::<Vec<_>>(), &error);
        for (part, (_, keep)) in self.parts.iter_mut().zip(kept) {
            part.keep = keep;
        }
        let held = (0..self.parts.len()).filter(|at| self.holds(*at, world));
        self.later = held.map(|at| (at, Group::Abort)).collect();
    }

    /// Reacts to the failure of a stack: no further stack is started, and nothing more is cleaned up, because
    /// other stacks may still use what would be deleted.
    fn hold_back(&mut self) {
        let not_started =
            |at: usize| self.later.iter().any(|(other, group)| *other == at && *group == Group::Resolve);
        let not_started: Vec<bool> = (0..self.parts.len()).map(not_started).collect();
        for (at, part) in self.parts.iter_mut().enumerate() {
            if not_started[at] {
                part.keep = Keep::Journal;
                self.later.retain(|(other, _)| *other != at);
                self.later.push((at, Group::Abort));
            } else if self.later.contains(&(at, Group::CleanUp)) {
                part.clean_up = CleanUpState::HeldBack;
                self.later.retain(|group| *group != (at, Group::CleanUp));
            }
        }
    }

    fn finish(&mut self, end: std::result::Result<(), Code>, world: &mut World) {
        world.ended.insert(self.execution.clone());
        self.end = Some(end);
    }

    /// Goes on to the next step, or to the next invocation after the last step.
    fn go_on(&mut self, world: &mut World, switched: Option<Safeguard>) {
        self.memory.work = None;
        self.step += 1;
        if self.step().is_some() {
            return;
        }
        if self.orphan {
            self.end = Some(Ok(()));
            return;
        }
        let (at, group) = self.now;
        // If no call was left open, there is nothing to recover.
        if group == Group::Begin && !self.memory.now.open.is_empty() {
            let begun = self.later.iter().take_while(|(_, group)| *group == Group::Begin).count();
            self.later.insert(begun, (at, Group::Recover));
        }
        if group == Group::Publish && self.waits() && switched != Some(Safeguard::CleanUpLast) {
            // Other stacks of the run still use what the clean-up deletes.
            let own = self.later.iter().copied().filter(|(other, _)| *other == at).collect::<Vec<_>>();
            self.later.retain(|(other, _)| *other != at);
            self.later.extend(own);
        }
        self.next_group(world);
    }

    /// Whether the clean-up has to wait for the other stacks of the run.
    fn waits(&self) -> bool {
        let part = self.part();
        part.planned
            .as_ref()
            .is_some_and(|planned| Resolved::new(planned.plan(), StackRef::from(&part.key)).held)
    }

    fn next_group(&mut self, world: &mut World) {
        self.tries = 0;
        if self.later.is_empty() {
            let end = self.failure.take().map_or(Ok(()), Err);
            return self.finish(end, world);
        }
        self.now = self.later.remove(0);
        self.again(world.now);
    }

    fn start<M>(&mut self, machine: &M, world: &mut World, switched: Option<Safeguard>)
    where
        M: cdkd_core::protocol::step::Machine + Clone + std::fmt::Debug + Send + Sync + 'static,
        M::Output: Into<Output>,
    {
        let far = Work::start(machine, world.now);
        self.took(far, world, switched);
    }

    /// Takes over what a step of a machine has returned: the machine itself, or its result.
    fn took(&mut self, far: Far, world: &mut World, switched: Option<Safeguard>) {
        match far {
            Far::Working(work) => self.memory.work = Some(work),
            Far::Ended(Err(error)) => {
                // An invocation that cannot go on stores its end if it still can, so that nobody waits for it.
                self.memory.work = None;
                self.give_up(&error, world);
                self.fail(&error, world);
            }
            Far::Ended(Ok(output)) => {
                self.memory.work = None;
                self.came_to(output, world, switched);
            }
        }
    }

    /// Stores the end of the invocation. In production this is a separate request. If it is never sent,
    /// others only wait longer.
    fn give_up(&mut self, error: &Error, world: &mut World) {
        if error.code() == Code::LockLostError || self.memory.next == 0 {
            return;
        }
        let journal = world.journals.entry(self.key().clone()).or_default();
        let end = Entry::End { invocation: self.lease().invocation };
        journal.entry(self.memory.next).or_insert_with(|| Print::new(vec![end]));
    }

    fn came_to(&mut self, output: Output, world: &mut World, switched: Option<Safeguard>) {
        match (self.step(), output) {
            (Some(Step::Acquire), Output::Taken(taken)) => self.part_mut().over = taken.was_already_locked,
            (Some(Step::TakeOver | Step::Enter), Output::Entered(entered)) => {
                self.memory.intents = entered.with_own_fence.intents;
                self.memory.open.clone_from(&entered.found.open);
                self.memory.found = entered.found;
                self.memory.now = entered.with_own_fence;
                self.memory.next = entered.next;
                self.memory.until = Some(entered.until.as_millis());
            }
            (Some(Step::Intent), Output::Looked(looked)) => {
                let looked = looked.into_iter().next().unwrap_or_default();
                if let Some(planned) = &mut self.part_mut().planned {
                    // Warnings would only tell apart states that are the same.
                    let looked = HandshakeResult { warnings: Vec::new(), ..looked };
                    *planned = Print::new((**planned).clone().after_handshake(looked));
                }
            }
            (Some(Step::WithdrawHeld), Output::Looked(_)) => {
                self.part_mut().clean_up = CleanUpState::Withdrawn;
            }
            // The step goes on with the next call, if there is one.
            (Some(Step::Recover | Step::Apply | Step::CleanUp), Output::Called(_)) => return,
            _ => {}
        }
        self.go_on(world, switched);
    }

    fn destroy_intent(&self) -> StackIntent {
        let records = self.memory.read.iter().map(|(path, record)| (path.clone(), (**record).clone()));
        destroy_intent(self.key(), &records.collect(), &Retained::default())
    }

    /// Begins a step: starts its machine, or changes the records in memory and goes on.
    fn begin(&mut self, world: &mut World, switched: Option<Safeguard>) {
        match self.step() {
            Some(Step::Acquire) => {
                self.start(&Acquire::new(self.key().clone(), self.holder()), world, switched);
            }
            Some(Step::TakeOver) => {
                self.start(&TakeOver::new(self.lease(), self.part().over), world, switched);
            }
            Some(Step::Enter) => self.start(&Enter::new(self.lease()), world, switched),
            Some(Step::Leave) => {
                let end = Entry::End { invocation: self.lease().invocation };
                let entries = vec![end, self.memory.now.checkpoint()];
                self.start(&Append::new(&self.lease(), self.memory.next, entries), world, switched);
            }
            Some(Step::Close) => {
                self.part_mut().ended = true;
                let left = if self.memory.now.open.is_empty() {
                    JournalRemainder::Nothing
                } else {
                    let end = Entry::End { invocation: self.lease().invocation };
                    let entries = vec![end, self.memory.now.checkpoint()];
                    JournalRemainder::Open { number: self.memory.next, entries }
                };
                self.start(&Close::new(self.lease(), left), world, switched);
            }
            Some(Step::Intent) => {
                let part = self.part();
                let intent =
                    part.planned.as_ref().map_or_else(|| self.destroy_intent(), |planned| planned.intent());
                let inside = self.parts.iter().map(|part| part.key.clone()).collect::<Vec<_>>();
                let handshake = Handshake::new(vec![intent], inside, DroppedExports::new());
                self.start(&handshake, world, switched);
            }
            Some(Step::WithdrawHeld) => {
                let held = self.held();
                let is_withdrawn = self.part().clean_up == CleanUpState::Withdrawn;
                if held.is_empty() || is_withdrawn || switched == Some(Safeguard::HeldWithdrawn) {
                    return self.go_on(world, switched);
                }
                let intent = clean_up::withdrawal_of_held(self.key(), &held);
                let handshake = Handshake::new(vec![intent], [], DroppedExports::new());
                self.start(&handshake, world, switched);
            }
            Some(Step::Recover) => match self.memory.open.pop() {
                Some(open) => self.start(&Recover::new(self.slice(), open), world, switched),
                None => self.go_on(world, switched),
            },
            Some(Step::Apply) => match self.next_apply() {
                Some(request) => self.start(&Call::new(self.slice(), request), world, switched),
                None => self.go_on(world, switched),
            },
            Some(Step::CleanUp) => match self.next_delete(switched) {
                Some(request) => self.start(&Call::new(self.slice(), request), world, switched),
                None => self.go_on(world, switched),
            },
            Some(Step::Publish) => {
                self.publish(switched);
                self.go_on(world, switched);
            }
            Some(Step::Commit) => {
                self.keep_template(world);
                self.commit(switched);
                self.go_on(world, switched);
            }
            _ => {}
        }
    }

    /// Replaces the kept template. Only stacks that may follow have one in this model.
    fn keep_template(&self, world: &mut World) {
        if self.part().job == Job::Destroy {
            world.templates.remove(self.key());
        } else if let Some(kept) = world.templates.get_mut(self.key()) {
            world.has_rolled_back |= self.part().repeats.as_ref().is_some_and(|repeated| repeated != kept);
            *kept = self.template();
        }
    }

    /// Returns the exports that stay until the clean-up.
    fn held(&self) -> Vec<ExportName> {
        self.part()
            .planned
            .as_ref()
            .map_or_default(|planned| planned.plan().coordination.exports_kept_until_clean_up.clone())
    }

    fn template(&self) -> Template {
        match &self.part().job {
            Job::Deploy(template) => template.clone(),
            Job::Follow => self.part().repeats.clone().unwrap_or_default(),
            Job::Destroy => Template::default(),
        }
    }

    /// Whether the next request can affect runs of other stacks or depends on them. A stack's own lock and
    /// journal matter only to its own runs.
    pub fn is_visible(&self) -> bool {
        match self.effect() {
            Some(Effect::ReadLock(key)) => key != self.key(),
            Some(effect) => matches!(
                effect,
                Effect::Save { .. }
                    | Effect::ReadRecord { .. }
                    | Effect::Scan { .. }
                    | Effect::FindDependents { .. }
                    | Effect::CheckOwners { .. }
                    | Effect::Send(_)
                    | Effect::Wait { .. }
            ),
            None => matches!(self.step(), Some(Step::Prepare | Step::Plan | Step::Save)),
        }
    }

    fn effect(&self) -> Option<&Effect> {
        match (&self.memory.append, &self.memory.work) {
            (Some((append, _)), _) => append.next(),
            (None, Some(work)) => work.next(),
            (None, None) => None,
        }
    }

    /// Describes where the run is and what it asks for next.
    pub fn tell(&self) -> String {
        let (at, group) = self.now;
        let effect = self.effect().map_or_else(String::new, |effect| format!("{effect:?}"));
        let writes: Vec<&str> =
            self.memory.writes.iter().flatten().map(|write| write.path.as_str()).collect();
        let end = effect.floor_char_boundary(SHOWN_BYTES);
        let stack = &self.parts[at].key.stack;
        let step = self.step();
        format!("{} {stack} {group:?} {step:?} {} {writes:?}", self.execution, &effect[..end])
    }

    /// Whether the next request changes something, so that a lost response makes a difference.
    pub fn can_lose(&self) -> bool {
        let writes = |effect: &Effect| {
            matches!(
                effect,
                Effect::CreateLock(_)
                    | Effect::ReplaceLock { .. }
                    | Effect::DeleteLock { .. }
                    | Effect::WriteJournal { .. }
                    | Effect::Save { .. }
                    | Effect::RewriteRecords
                    | Effect::Send(_)
            )
        };
        !self.memory.lost && (self.effect().is_some_and(writes) || self.is_saving())
    }

    /// Carries out the next request but loses its response, so that it will be sent again.
    pub fn lose(&mut self, world: &mut World, switched: Option<Safeguard>) {
        let mut sent = self.clone();
        self.memory.first = match self.effect().cloned() {
            Some(effect) => sent.carry_out(world, effect, switched),
            None => sent.write(world, false, switched).err().map(Reply::Failed),
        };
        self.memory.lost = true;
    }

    /// Whether the next request writes a record. It may have been sent before the invocation ended, and arrive late.
    pub fn is_saving(&self) -> bool {
        match &self.memory.work {
            Some(work) => matches!(work.next(), Some(Effect::Save { .. })),
            None => self.memory.append.is_none() && self.step() == Some(Step::Save),
        }
    }

    /// Whether the requests of the current step do not come from a machine.
    fn asks_itself(&self) -> bool {
        matches!(self.step(), Some(Step::Prepare | Step::Plan | N | CloseUnfinished | S))
    }

    /// Goes on until there is a next request.
    pub fn go_to_request(&mut self, world: &mut World, switched: Option<Safeguard>) {
        for _ in 0..32 {
            let idle = self.memory.work.is_none() && self.end.is_none();
            if !idle || self.asks_itself() {
                break;
            }
            self.begin(world, switched);
        }
    }

    /// Carries out one request, and goes on to the next.
    pub fn act(&mut self, world: &mut World, switched: Option<Safeguard>) {
        self.go_to_request(world, switched);
        if self.end.is_none() {
            self.request(world, switched);
            self.go_to_request(world, switched);
        }
    }

    fn request(&mut self, world: &mut World, switched: Option<Safeguard>) {
        if let Some((append, entries)) = self.memory.append.take() {
            return self.append(append, entries, world, switched);
        }
        let Some(work) = self.memory.work.take() else { return self.store(world, switched) };
        let Some(effect) = work.next().cloned() else { return };
        if let Effect::Append(entries) = effect {
            if switched == Some(Safeguard::IntentFirst) && matches!(entries.as_slice(), [Entry::Intent(_)]) {
                // The call is sent without an intent in the journal.
                let far = work.respond(world.now, Reply::Done);
                return self.took(far, world, switched);
            }
            self.memory.work = Some(work);
            let append = Append::new(&self.lease(), self.memory.next, entries.clone());
            match Work::start(&append, world.now) {
                Far::Working(append) => self.memory.append = Some((append, entries)),
                Far::Ended(_) => {}
            }
            return;
        }
        match self.carry_out(world, effect, switched) {
            None => self.memory.work = Some(work),
            Some(reply) => {
                let far = work.respond(world.now, reply);
                self.took(far, world, switched);
            }
        }
    }

    fn append(&mut self, append: Work, entries: Vec<Entry>, world: &mut World, switched: Option<Safeguard>) {
        let Some(effect) = append.next().cloned() else { return };
        let Some(reply) = self.carry_out(world, effect, switched) else { return };
        match append.respond(world.now, reply) {
            Far::Working(append) => self.memory.append = Some((append, entries)),
            Far::Ended(outcome) => {
                let reply = match outcome {
                    Ok(_) => {
                        self.noted(entries);
                        Reply::Done
                    }
                    Err(error) => Reply::Failed(error),
                };
                if let Some(work) = self.memory.work.take() {
                    let far = work.respond(world.now, reply);
                    self.took(far, world, switched);
                }
            }
        }
    }

    /// Carries out the next read or write of a step that has no machine.
    fn store(&mut self, world: &mut World, switched: Option<Safeguard>) {
        match self.step() {
            Some(Step::Prepare) => {
                self.prepare(world);
                self.go_on(world, switched);
            }
            Some(Step::Plan) => match self.plan(world, switched) {
                Ok(()) => self.go_on(world, switched),
                Err(error) => self.fail(&error, world),
            },
            Some(Step::Nested) => match self.end_nested(world, switched) {
                Some(Ok(())) => {}
                Some(Err(error)) => self.fail(&error, world),
                None => self.go_on(world, switched),
            },
            Some(Step::CloseUnfinished) => match self.remove_empty_nested(world, switched) {
                Some(Ok(())) => {}
                Some(Err(error)) => self.fail(&error, world),
                None => {
                    self.close_unfinished();
                    self.go_on(world, switched);
                }
            },
            Some(Step::Save) => match self.write(world, false, switched) {
                Ok(true) => self.go_on(world, switched),
                Ok(false) => {}
                Err(error) => {
                    self.give_up(&error, world);
                    self.fail(&error, world);
                }
            },
            _ => {}
        }
    }
}
