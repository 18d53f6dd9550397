//! Defines [`Engine`], which carries out steps on one stack during one Lambda invocation. The other files of
//! `lifecycle` add methods to it.
//!
//! This file has what the concurrent steps share: the state record and its journal, the time budget, and locks on
//! physical resources. Several entries of the record can stand for one physical resource, so the locks use its
//! [`ResourceIdentity`], not a logical id.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::channel::mpsc::UnboundedSender;
use futures::lock::{Mutex, OwnedMutexGuard};

use super::between_stacks::early::Interrupt;
use super::calls::MAX_READ_TRIES;
use super::host::{Host, Reach};
use super::recovery::give_up::GivingUp;
use super::step_log::StepLog;
use crate::address::ResourceAddress;
use crate::error::{Error, Kind, Result};
use crate::name::{PhysicalId, RecordKey};
use crate::protocol::call::{End, TimeBudget};
use crate::protocol::journal::{Entry, Journal};
use crate::protocol::recorded::{RecordedResource, all_recorded};
use crate::provider::{self, Open, Routing};
use crate::resource_types::facts;
use crate::safeguard::Safeguard;
use crate::schedule::backoff;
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

/// Returns the physical resources that one resource state has, or is about to have. `Engine::identities_of` does the
/// same for all entries of a logical id.
pub(super) fn affected_identities(
    address: &ResourceAddress,
    state: &ResourceState,
) -> BTreeSet<ResourceIdentity> {
    // The properties can identify a resource before its create, when the state has no physical id yet.
    let described = identity::described(state.type_name(), state.properties());
    let mut identities: BTreeSet<_> = described.into_iter().map(|physical| physical.identity).collect();
    if !state.id().is_empty() {
        identities.extend(identity::identities(address, state));
    }
    identities
}

/// Locks on some physical resources, which are released on drop.
pub(super) type Locked = Vec<OwnedMutexGuard<()>>;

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

    /// Returns the index, and builds it if this is its first use.
    fn index(&self) -> RefMut<'_, HashMap<ResourceIdentity, BTreeSet<ResourceAddress>>> {
        RefMut::map(self.index.borrow_mut(), |index| index.get_or_insert_with(|| build_index(&self.record())))
    }

    /// Adds a resource state to the index, because a rollback may write it to the record again.
    pub(super) fn index_state(&self, address: &ResourceAddress, state: &ResourceState) {
        add_to_index(&mut self.index(), address, state);
    }

    /// Returns the entries of the record that stand for a physical resource, apart from `excluded`. The remains of
    /// failed creates, and resources that have moved to another stack, are left out.
    pub(super) fn other_entries_for(
        &self,
        identity: &ResourceIdentity,
        excluded: &RecordedResource,
    ) -> Vec<RecordedResource> {
        let index = self.index();
        let Some(addresses) = index.get(identity) else { return Vec::new() };

        let mut entries = Vec::new();
        for recorded in addresses.iter().flat_map(|address| self.resources_of(address)) {
            let is_tainted_or_moved = recorded.taint().is_some() || recorded.state.destination().is_some();
            if recorded.is(excluded) || is_tainted_or_moved {
                continue;
            }

            // The index also has the logical ids that no longer refer to the physical resource.
            if identity::identities(&recorded.address, &recorded.state).contains(identity) {
                entries.push(recorded);
            }
        }
        entries
    }

    /// Returns another stack that has a physical resource on record. `reach` says which stacks are searched. Their
    /// records are read once per invocation and `reach`.
    pub(super) async fn other_owner(
        &self,
        identity: &ResourceIdentity,
        reach: Reach,
    ) -> Result<Option<RecordKey>> {
        let mut cache = self.owners_in_other_stacks.lock().await;
        if let Some(owner_by_identity) = cache.get(&reach) {
            return Ok(owner_by_identity.get(identity).cloned());
        }

        let mut owner_by_identity: BTreeMap<ResourceIdentity, RecordKey> = BTreeMap::new();
        let mut visit = |key: &RecordKey, record: &Record| {
            for physical in certainly_owned_identities(record) {
                // The same name in another region is another resource, unless it belongs to IAM, which is global.
                if physical.is_global() || key.region == self.key().region {
                    owner_by_identity.insert(physical, key.clone());
                }
            }
        };

        // A failure would fail the delete, and with it a rollback. So the records are read again if S3 was unavailable.
        let mut tries = 1;
        while let Err(error) = self.host.other_stacks(reach, &mut visit).await {
            if error.kind() != Kind::Retryable || tries == MAX_READ_TRIES {
                return Err(error);
            }
            let jitter = true;
            self.sleep_within_budget(backoff(tries), jitter).await;
            tries += 1;
        }

        let owner = owner_by_identity.get(identity).cloned();
        cache.insert(reach, owner_by_identity);
        Ok(owner)
    }

    /// Waits until no other step works on these physical resources. The locks are taken in sorted order, which prevents
    /// deadlocks.
    pub(super) async fn lock(&self, identities: &BTreeSet<ResourceIdentity>) -> Locked {
        let mut locked = Vec::new();
        if Safeguard::LockIdentities.is_on() {
            for identity in identities {
                let lock = Arc::clone(self.locks.borrow_mut().entry(identity.clone()).or_default());
                locked.push(lock.lock_owned().await);
            }
        }
        locked
    }

    /// Returns the physical resources that a step for a logical id may write: those of its current resource and of its
    /// pending deletes.
    ///
    /// They include the items of an `embedded` list, which can also be resources of their own. For example, an update
    /// of a role writes all of its `Policies` back as it has read them, also those that an `AWS::IAM::Policy` has
    /// added.
    pub(super) fn identities_of(&self, address: &ResourceAddress) -> BTreeSet<ResourceIdentity> {
        let mut identities = BTreeSet::new();
        for RecordedResource { state, .. } in self.resources_of(address) {
            identities.extend(affected_identities(address, &state));
            if let Some(embedded) = &facts(state.type_name()).identity.embedded {
                let is_item = |identity: &&ResourceIdentity| {
                    identity.kind == embedded.type_name && identity.belongs_to(&state)
                };
                identities.extend(self.index().keys().filter(is_item).cloned());
            }
        }
        identities
    }
}

/// Returns the physical resources of a record, without those that may be gone and the remains of failed creates.
fn certainly_owned_identities(record: &Record) -> Vec<ResourceIdentity> {
    let mut identities = Vec::new();
    for recorded in all_recorded(record) {
        if !recorded.state.is_doubtful() && recorded.taint().is_none() {
            identities.extend(identity::identities(&recorded.address, &recorded.state));
        }
    }
    identities
}

fn build_index(record: &Record) -> HashMap<ResourceIdentity, BTreeSet<ResourceAddress>> {
    let mut index = HashMap::new();
    for recorded in all_recorded(record) {
        add_to_index(&mut index, &recorded.address, &recorded.state);
    }
    index
}

fn add_to_index(
    index: &mut HashMap<ResourceIdentity, BTreeSet<ResourceAddress>>,
    address: &ResourceAddress,
    state: &ResourceState,
) {
    for identity in identity::identities(address, state) {
        index.entry(identity).or_default().insert(address.to_owned());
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
