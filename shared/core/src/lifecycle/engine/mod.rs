//! Defines [`Engine`], which carries out steps on one stack during one Lambda invocation. The other files of
//! `lifecycle` add methods to it.
//!
//! This module has what the concurrent steps share: the state record and its journal, the time budget, and locks on
//! physical resources.
//!
//! - `identities` finds the entries of the record for a physical resource, and locks it.
//! - `other_stacks` finds another stack that has a physical resource on record.

mod identities;
mod other_stacks;

use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::channel::mpsc::UnboundedSender;
use futures::lock::Mutex;

use self::identities::add_to_index;
pub(super) use self::identities::{Locked, affected_identities};
use super::between_stacks::early::Interrupt;
use super::host::{Host, Reach};
use super::recovery::give_up::GivingUp;
use super::step_log::StepLog;
use crate::address::ResourceAddress;
use crate::error::{Error, Result};
use crate::name::{PhysicalId, RecordKey};
use crate::protocol::call::{End, TimeBudget};
use crate::protocol::journal::{Entry, Journal};
use crate::protocol::recorded::RecordedResource;
use crate::provider::{self, Open, Routing};
use crate::stack_plan::identity::{self, PhysicalResource, ResourceIdentity};
use crate::state::{Change, Record, ResourceState};
use crate::timestamp::Timestamp;

/// What stays the same during an invocation.
#[derive(Clone, Debug)]
pub struct Settings {
    pub budget: TimeBudget,
    pub routing: Routing,
    /// How long it takes until all services know a changed role or policy (requirement P25).
    pub permission_delay: Duration,
}

/// Carries out the steps of one invocation on one stack.
pub struct Engine<'h> {
    /// Everything outside of the engine: the clock, the journal and the providers.
    pub(super) host: &'h dyn Host,
    pub(super) settings: Settings,
    pub log: StepLog,
    /// A signal that ends the work before the time budget does.
    pub(super) interrupt: Interrupt,
    /// Which calls are no longer waited for, after a cancellation or in a rollback.
    pub(super) giving_up: GivingUp,
    /// When steps stop waiting for their calls, and leave them open. This is the end of the time budget, unless a
    /// rollback shortens it to do other work.
    pub(super) waits_until: Cell<Timestamp>,
    /// The *open* calls (the journal has their intent, but no outcome) that no step follows at the moment.
    pub(super) open_calls: RefCell<Vec<Open>>,
    /// How many intents of calls have been numbered so far.
    pub(super) intent_count: Cell<u64>,
    /// Until when a delete is repeated while something still uses the resource. See [`TimeBudget::in_use_until`].
    pub(super) in_use_until: Cell<Timestamp>,
    /// When this run has last changed a role or policy.
    pub(super) permissions_changed_at: Cell<Timestamp>,
    /// Tells the schedule which resources others can use although AWS still works on them (requirement P30).
    pub(super) usable_resource_sender: RefCell<Option<UnboundedSender<ResourceAddress>>>,
    /// The slow creates of an apply that may be rolled back. After a failure, `run_steps` does not wait for these
    /// steps, because the rollback can begin without them.
    pub(super) unawaited_after_failure: RefCell<BTreeSet<ResourceAddress>>,
    /// The errors of the updates that Cloud Control has refused, and that CloudFormation tries next in a temporary
    /// stack.
    pub(super) refused_patches: RefCell<BTreeMap<ResourceAddress, Error>>,
    /// The resources for which a direct call was [denied](super::denials).
    pub(super) denied_direct_calls: RefCell<BTreeSet<ResourceAddress>>,
    /// The resources that the clean-up, destroy or rollback of this invocation is going to remove. This is no work
    /// queue: companions and API stages only look up in it what is about to go.
    pub(super) to_delete: RefCell<Vec<RecordedResource>>,
    /// For each physical resource, the logical ids that refer or have referred to it. It lets `other_entries_for`
    /// avoid a search of the whole record, and is built on first use.
    index: RefCell<Option<HashMap<ResourceIdentity, BTreeSet<ResourceAddress>>>>,
    /// One lock for each physical resource that a step has worked on.
    locks: RefCell<HashMap<ResourceIdentity, Arc<Mutex<()>>>>,
    /// A cache of the physical resources of other stacks, each with its stack.
    owners_in_other_stacks: Mutex<HashMap<Reach, BTreeMap<ResourceIdentity, RecordKey>>>,
}

impl<'h> Engine<'h> {
    /// Creates an engine that continues from the journal which earlier invocations have left.
    pub fn new(host: &'h dyn Host, mut settings: Settings, journal: &Journal) -> Self {
        // Each invocation begins this wait anew, so one that is longer than an invocation would never end.
        let time_left = settings.budget.ends.since(host.now());
        settings.permission_delay = settings.permission_delay.min(time_left / 2);

        Self {
            host,
            giving_up: GivingUp::default(),
            waits_until: Cell::new(settings.budget.ends),
            settings,
            log: StepLog::default(),
            interrupt: Interrupt::new(),
            open_calls: RefCell::new(journal.open.clone()),
            intent_count: Cell::new(journal.intents),
            in_use_until: Cell::new(Timestamp::EPOCH),
            // An earlier invocation may have changed permissions just now.
            permissions_changed_at: Cell::new(if journal.intents > 0 {
                host.now()
            } else {
                Timestamp::EPOCH
            }),
            usable_resource_sender: RefCell::default(),
            unawaited_after_failure: RefCell::default(),
            refused_patches: RefCell::default(),
            denied_direct_calls: RefCell::default(),
            to_delete: RefCell::default(),
            index: RefCell::default(),
            locks: RefCell::default(),
            owners_in_other_stacks: Mutex::default(),
        }
    }

    /// Returns the name and the region of the stack.
    pub(super) fn key(&self) -> &RecordKey {
        &self.settings.budget.key
    }

    /// Returns the random value that identifies this run. The record uses it to say which run has done something.
    pub(super) fn nonce_of_run(&self) -> &str {
        &self.settings.budget.nonce
    }

    pub(super) fn record(&self) -> Ref<'_, Record> {
        self.host.record().borrow()
    }

    pub(super) fn resource(&self, address: &ResourceAddress) -> Option<ResourceState> {
        self.record().resource(address)
    }

    /// Whether a logical id has a call without an outcome that no step follows at the moment.
    pub(super) fn has_open_call(&self, address: &ResourceAddress) -> bool {
        self.open_calls.borrow().iter().any(|open| open.intent.address == address)
    }

    /// Returns the pending deletes: old resources that are still in the record, and wait for a clean-up.
    pub(super) fn pending_deletes(&self) -> Vec<RecordedResource> {
        self.record().pending_resources().map(|(id, state)| RecordedResource::pending(id, state)).collect()
    }

    /// Returns the resource state of a logical id and its pending deletes.
    pub(super) fn resources_of(&self, address: &ResourceAddress) -> Vec<RecordedResource> {
        let pending_entries =
            self.pending_deletes().into_iter().filter(|recorded| recorded.address == address);
        let live = self.resource(address).map(|state| RecordedResource::live(address, &state));
        live.into_iter().chain(pending_entries).collect()
    }

    /// Looks a resource up in the record again, to get its latest state.
    pub(super) fn latest_entry(&self, recorded: &RecordedResource) -> Option<RecordedResource> {
        self.resources_of(&recorded.address).into_iter().find(|other| other.is(recorded))
    }

    /// Returns the physical resources of a record entry, with identifiers for this account and region.
    pub(super) fn physical_resources(
        &self,
        address: &ResourceAddress,
        state: &ResourceState,
    ) -> Vec<PhysicalResource> {
        let locate = |physical: PhysicalResource| PhysicalResource {
            identifier: provider::with_account_and_region(
                &physical.identifier,
                &self.settings.routing.account,
                &self.settings.routing.region,
            ),
            ..physical
        };
        identity::physical_resources(address, state).into_iter().map(locate).collect()
    }

    /// Returns the identifier with which a provider finds a resource on record.
    pub(super) fn identifier(&self, state: &ResourceState) -> PhysicalId {
        let routing = &self.settings.routing;
        match provider::identifiers(state).first() {
            Some((_, identifier)) => {
                provider::with_account_and_region(identifier, &routing.account, &routing.region)
            }
            None => PhysicalId::unknown().clone(),
        }
    }

    /// Whether the time budget is spent, or the work is interrupted. Then no new step starts, and calls that still run
    /// are left to the next invocation.
    pub(super) fn is_out_of_time(&self) -> bool {
        self.host.now() >= self.waits_until.get() || self.interrupt.has_come()
    }

    /// Waits, but not past the end of the time budget.
    pub(super) async fn pause(&self, duration: Duration) {
        let jitter = false;
        self.sleep_within_budget(duration, jitter).await;
    }

    /// Waits like [`Self::pause`]. With `jitter`, it waits only for a random part of the time.
    pub(super) async fn sleep_within_budget(&self, duration: Duration, jitter: bool) {
        let time_left = self.waits_until.get().since(self.host.now());
        // A pause that the budget cuts short gets no jitter, so it lasts until the budget ends.
        self.host.sleep(duration.min(time_left), jitter && duration <= time_left).await;
    }

    /// Stores changes of the record that need no call. A success is always [`End::Done`], so that a step can return it
    /// as its own result.
    pub(super) async fn change_record(&self, changes: Vec<Change>) -> Result<End> {
        self.append(changes.into_iter().map(Entry::Change).collect()).await?;
        Ok(End::Done)
    }

    /// Stores entries in the journal, and then applies their changes to the record in memory.
    pub(super) async fn append(&self, entries: Vec<Entry>) -> Result<()> {
        self.host.append(entries.clone()).await?;
        for entry in &entries {
            let Entry::Change(change) = entry else { continue };
            change.apply(&mut self.host.record().borrow_mut());

            let Some((logical_id, state)) = change.resource() else { continue };
            // An index that is not built yet will get this state from the record.
            if let Some(index) = &mut *self.index.borrow_mut() {
                add_to_index(index, logical_id, state);
            }

            // A create records its resource as unfinished once others can use it, although AWS still works on it.
            // `run_steps` listens on `usable_resource_sender`, and starts the steps that depend on the resource.
            if matches!(change, Change::Put { .. })
                && state.is_unfinished()
                && let Some(usable) = &*self.usable_resource_sender.borrow()
            {
                // The send fails if no `run_steps` is running, and then no step waits for the resource.
                let _ = usable.unbounded_send(logical_id.to_owned());
            }
        }
        Ok(())
    }
}

/// Like `?` for the time limit: returns `Unfinished` from the enclosing function if a call or step has not ended in
/// this invocation.
macro_rules! return_if_unfinished {
    ($end:expr) => {
        if $end == $crate::protocol::call::End::Unfinished {
            return Ok($crate::protocol::call::End::Unfinished.into());
        }
    };
}
pub(super) use return_if_unfinished;
