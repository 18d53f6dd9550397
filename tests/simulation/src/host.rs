//! One invocation in the simulation. Only what it has appended to the journal outlives it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::ready;

use cdkd_core::lifecycle::{Host, Pending, Reach};
use cdkd_core::name::RecordKey;
use cdkd_core::plan::Step;
use cdkd_core::plan::identity::ResourceIdentity;
use cdkd_core::protocol::call::Request;
use cdkd_core::protocol::journal::Entry;
use cdkd_core::provider::{Intent, Provider, ProviderKind};
use cdkd_core::state::{Record, ResourceState};
use cdkd_core::template::Lookups;
use cdkd_core::value::Node;
use cdkd_core::{Code, Error, Result};

use crate::deploy::World;
use crate::providers::Simulated;
use crate::scenario::Run;

pub struct Invocation<'w> {
    world: &'w World,
    run: &'w Run,
    record: RefCell<Record>,
    unwritten: RefCell<Vec<Entry>>,
    providers: [Simulated<'w>; 4],
}

impl<'w> Invocation<'w> {
    pub fn new(world: &'w World, run: &'w Run) -> Self {
        let providers = ProviderKind::ALL.map(|kind| Simulated { world, stack: run.stack, kind });
        Self {
            world,
            run,
            record: world.stacks[run.stack].record.clone(),
            unwritten: RefCell::default(),
            providers,
        }
    }

    pub fn store(&self, entries: Vec<Entry>) {
        let stack = &self.world.stacks[self.run.stack];
        for entry in self.unwritten.take().into_iter().chain(entries) {
            match entry {
                Entry::Change(change) => change.apply(&mut stack.record.borrow_mut()),
                entry => stack.journal.borrow_mut().take(entry),
            }
        }
    }
}

impl Host for Invocation<'_> {
    fn now(&self) -> i64 {
        self.world.clock.now()
    }

    fn sleep(&self, millis: u64, _: bool) -> Pending<'_, ()> {
        Box::pin(self.world.clock.sleep(millis))
    }

    fn locked_since(&self) -> Pending<'_, Result<i64>> {
        Box::pin(ready(Ok(0)))
    }

    fn record(&self) -> &RefCell<Record> {
        &self.record
    }

    fn append(&self, entries: Vec<Entry>) -> Pending<'_, Result<()>> {
        Box::pin(async move {
            // Entries keep their order, so each takes the same time.
            self.world.clock.sleep(5).await;
            self.store(entries);
            self.world.clock.sleep(5).await;
            Ok(())
        })
    }

    fn append_later(&self, entries: Vec<Entry>) {
        self.unwritten.borrow_mut().extend(entries);
    }

    fn provider(&self, kind: ProviderKind) -> &dyn Provider {
        &self.providers[kind as usize]
    }

    fn wait_for_turn<'a>(&'a self, _: ProviderKind, _: &'a str) -> Pending<'a, ()> {
        Box::pin(ready(()))
    }

    fn read_secrets<'a>(&'a self, _: &'a Request) -> Pending<'a, Result<BTreeMap<String, String>>> {
        Box::pin(ready(Ok(BTreeMap::new())))
    }

    fn recall_secrets<'a>(&'a self, _: &'a Intent) -> Pending<'a, Result<()>> {
        Box::pin(ready(Ok(())))
    }

    fn recognize_secrets<'a>(&'a self, _: &'a ResourceState) -> Pending<'a, ()> {
        Box::pin(ready(()))
    }

    fn readable(&self, properties: Node) -> Pending<'_, Result<Node>> {
        Box::pin(ready(Ok(properties)))
    }

    fn look_up<'a>(&'a self, _: &'a Lookups) -> Pending<'a, Result<bool>> {
        Box::pin(ready(Ok(false)))
    }

    fn withdraw_exports<'a>(&'a self, _: &'a Step) -> Pending<'a, Result<()>> {
        Box::pin(ready(if self.run.is_imported {
            Err(Error::new(Code::StackHasActiveImportsError, "it is imported"))
        } else {
            Ok(())
        }))
    }

    /// Each run has one stack.
    fn claim<'a>(&'a self, _: &'a ResourceIdentity, _: bool) -> Pending<'a, Result<bool>> {
        Box::pin(ready(Ok(true)))
    }

    fn other_stack<'a>(&'a self, key: &'a RecordKey) -> Pending<'a, Result<Option<Record>>> {
        let other = self.world.stacks.iter().find(|stack| stack.key == *key);
        Box::pin(ready(Ok(other.map(|stack| stack.record.borrow().clone()))))
    }

    fn other_stacks<'a>(
        &'a self,
        reach: Reach,
        visit: &'a mut dyn FnMut(&RecordKey, &Record),
    ) -> Pending<'a, Result<()>> {
        let other = &self.world.stacks[1 - self.run.stack];
        if reach == Reach::Estate {
            visit(&other.key, &other.record.borrow());
        }
        Box::pin(ready(Ok(())))
    }

    fn log_failure(&self, step: &str, error: &Error) {
        self.world.tell(|| format!("  {step} fails: {}", error.message()));
    }
}
