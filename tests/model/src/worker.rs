//! Lets one machine work on a stack, or two machines in every order of their requests.

use cdkd_core::name::RecordKey;
use cdkd_core::protocol::fence::Lease;
use cdkd_core::protocol::step::{Draft, Effect, Machine, Next, Reply, Seen};
use cdkd_core::references::dependents::Dependents;
use cdkd_core::references::export_state::check_name_conflicts;
use cdkd_core::references::extract::RecordReferences;
use cdkd_core::references::scan;
use cdkd_core::state::Record;
use cdkd_core::state::lock::LockOwner;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};

use crate::world::{Print, World, key};

/// A function that changes the record that a worker has read.
pub type Edit = fn(&mut Record);

/// A scan under way: the records that are listed but not read yet, and those that were read.
#[derive(Clone, Debug)]
struct Reading {
    listed: Vec<RecordKey>,
    read: Vec<(RecordKey, RecordReferences)>,
}

/// A machine running on a stack, with the record as it has read it.
#[derive(Clone, Debug)]
pub struct Worker<M: Machine> {
    pub key: RecordKey,
    /// Writes the intent into the record.
    pub intent: Edit,
    found: Option<Record>,
    /// The record as it was last read or written.
    stored: Option<Print<Record>>,
    machine: Option<M>,
    asked: Vec<Effect>,
    responses: Vec<Reply>,
    /// A scan under way.
    scan: Option<Reading>,
    pub end: Option<Result<M::Output>>,
}

pub fn holder(execution: &str) -> LockOwner {
    LockOwner {
        execution: execution.into(),
        operation: "deploy".into(),
        nonce: format!("nonce of {execution}"),
    }
}

/// Returns the lease of an invocation that waits for others until two seconds before its deadline.
pub fn lease(stack: &str, execution: &str, deadline: i64) -> Lease {
    Lease {
        key: key(stack),
        execution: execution.into(),
        nonce: holder(execution).nonce,
        invocation: format!("invocation of {execution}"),
        deadline: Timestamp::from_millis(deadline),
        wait_until: Timestamp::from_millis(deadline - 2000),
        stack_id: "id".into(),
    }
}

impl<M: Machine> Worker<M>
where
    M::Output: Clone,
{
    pub fn new(stack: &str, world: &World, machine: M, intent: Edit) -> Self {
        let found = world.records.get(&key(stack)).cloned();
        let mut worker = Self {
            key: key(stack),
            intent,
            found: found.as_deref().cloned(),
            stored: found,
            machine: None,
            asked: Vec::new(),
            responses: Vec::new(),
            scan: None,
            end: None,
        };
        worker.take(machine.step(Timestamp::from_millis(world.now), Vec::new()));
        worker
    }

    fn take(&mut self, next: Next<M>) {
        match next {
            Next::Go(machine, effects) => {
                assert!(!effects.is_empty(), "a machine that asks for nothing never goes on");
                self.machine = Some(machine);
                self.asked = effects;
            }
            Next::End(output) => self.end = Some(output),
        }
    }

    /// Carries out the next request. When all requests have a response, the machine takes its next step.
    pub fn act(&mut self, world: &mut World) {
        let Some(effect) = self.asked.get(self.responses.len()).cloned() else { return };
        let Some(reply) = self.carry_out(world, effect) else { return };
        self.responses.push(reply);
        if self.responses.len() == self.asked.len()
            && let Some(machine) = self.machine.take()
        {
            let responses = std::mem::take(&mut self.responses);
            self.asked.clear();
            self.take(machine.step(Timestamp::from_millis(world.now), responses));
        }
    }

    fn save(&mut self, world: &mut World, record: Option<Record>) -> Reply {
        if world.records.get(&self.key) != self.stored.as_ref() {
            return Reply::Failed(Error::new(Code::StateConflict, "the record changed"));
        }
        self.stored = record.map(Print::new);
        match &self.stored {
            Some(record) => world.records.insert(self.key.clone(), record.clone()),
            None => world.records.remove(&self.key),
        };
        Reply::Done
    }

    /// Carries out an effect. Returns `None` while it needs further requests.
    fn carry_out(&mut self, world: &mut World, effect: Effect) -> Option<Reply> {
        if let Some(reply) = world.documents(&self.key, &effect) {
            return Some(reply);
        }
        Some(match effect {
            Effect::ReadRecords(_) => {
                let found = world.records.get(&self.key).cloned();
                self.found = found.as_deref().cloned();
                self.stored = found;
                Reply::Done
            }
            Effect::RewriteRecords => {
                let record = self.found.clone();
                self.save(world, record)
            }
            Effect::Save { draft, .. } => {
                let mut record = self.found.clone().unwrap_or_else(|| Record::new(&self.key));
                let draft = match draft {
                    Draft::Intent => {
                        (self.intent)(&mut record);
                        Some(record)
                    }
                    Draft::BeforeIntent => self.found.clone(),
                };
                let withdrawing = draft.as_ref().is_some_and(|record| !record.withdrawing().is_empty());
                match self.save(world, draft) {
                    Reply::Done => Reply::Saved { changed: true, withdrawing },
                    failed => failed,
                }
            }
            Effect::ReadRecord { key, unless } => Reply::Record(match world.records.get(&key) {
                None => Seen::Gone,
                Some(record) if Some(record.etag()) == unless => Seen::NotModified,
                Some(record) => Seen::Now(Box::new((**record).clone())),
            }),
            Effect::CheckOwners { own, names, dropped } => {
                let extracts: Vec<_> = world
                    .records
                    .iter()
                    .map(|(key, record)| (key, RecordReferences::from_record(record)))
                    .collect();
                let records = extracts.iter().map(|(key, extract)| (*key, extract));
                check_name_conflicts(&own, &names, &dropped, records)
                    .map_or_else(Reply::Failed, |()| Reply::Done)
            }
            // The stacks of these scenes have no resources.
            Effect::FindDependents { .. } => Reply::Dependents(Dependents::default()),
            // The scan reads one record at a time, so a change in between is seen or missed, as in S3.
            Effect::Scan { producer, exports } => {
                let Some(Reading { listed, read }) = &mut self.scan else {
                    let listed = world.records.keys().cloned().collect();
                    self.scan = Some(Reading { listed, read: Vec::new() });
                    return None;
                };
                if let Some(key) = listed.pop() {
                    read.extend(
                        world.records.get(&key).map(|record| (key, RecordReferences::from_record(record))),
                    );
                    return None;
                }
                let found = scan::consumers(
                    &producer,
                    exports.as_deref(),
                    read.iter().map(|(key, extract)| (key, Ok(extract))),
                );
                self.scan = None;
                match found {
                    Ok(found) => Reply::Scanned(found),
                    Err(error) => Reply::Failed(error),
                }
            }
            Effect::Index(_) | Effect::DeleteOldLockVersions => Reply::Done,
            other => panic!("not of this world: {other:?}"),
        })
    }
}

/// Lets two workers act in every order of their requests until both have ended. Calls `look` at the end of
/// each order and returns the number of orders.
pub fn in_every_order<A, B>(
    world: &World,
    a: &Worker<A>,
    b: &Worker<B>,
    look: &mut impl FnMut(&World, &Worker<A>, &Worker<B>),
) -> usize
where
    A: Machine + Clone,
    B: Machine + Clone,
    A::Output: Clone,
    B::Output: Clone,
{
    if a.end.is_some() && b.end.is_some() {
        look(world, a, b);
        return 1;
    }
    let mut orders = 0;
    if a.end.is_none() {
        let mut world = world.clone();
        let mut a = a.clone();
        a.act(&mut world);
        orders += in_every_order(&world, &a, b, look);
    }
    if b.end.is_none() {
        let mut world = world.clone();
        let mut b = b.clone();
        b.act(&mut world);
        orders += in_every_order(&world, a, &b, look);
    }
    orders
}
