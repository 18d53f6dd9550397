//! Decides when a Lambda version, an API deployment or a state machine version has to be recreated (requirement P36).
//!
//! cdkd calls such a resource a [snapshot](crate::resource_types::Snapshot), because it freezes the configuration of other
//! resources, its *sources*. This has nothing to do with database snapshots. The *subject* is the source that the snapshot names,
//! such as the API, and *parts* are further sources, such as the methods of that API.
//!
//! The state of a snapshot records a *source digest*, which is the digest of its sources at the time of its creation.
//! For example, a version is published while its function has 128 MB. Once the function has 256 MB, the digests differ,
//! so the version is outdated and is replaced. A Lambda version also records a *code digest* of the function's code
//! alone, which tells whether a new version would publish other code.
//!
//! The deploy writes both digests with `Capture::record_digests`. Three methods compare them:
//!
//! - `Capture::freshness` is for the planner. It compares the source digest, and also considers the planned steps.
//! - `Capture::would_record_other_digest` is for the deploy, where the record already has the results of the earlier steps.
//! - `Capture::code_change` compares the code digest, to decide whether a version is [pinned](super::pins).
//!
//! A fixed word such as `WITH_LEFTOVERS` in the place of the source digest equals no real digest, and so makes the next
//! plan find the snapshot outdated.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::address::ResourceAddress;
use crate::digest::Digest;
use crate::graph::reachable;
use crate::name::ResourceType;
use crate::resource_types::{Snapshot, snapshot};
use crate::schema::ValueType;
use crate::stack_plan::identity::mentions_physical_id;
use crate::stack_plan::{Operation, Step};
use crate::state::{Change, Record, ResourceState};

/// Recorded instead of the source digest if the snapshot includes a part that the deploy is about to delete. For
/// example, a new API deployment still has a method that has left the template, because deletes come last.
const WITH_LEFTOVERS: &str = "withLeftovers";
/// Recorded instead of the source digest if a source was just imported, and does not have the recorded properties yet.
const AS_IMPORTED: &str = "imported";
/// Recorded instead of the source digest if the snapshot has an earlier value of a secret, or code that was patched by hand. A
/// digest of the recorded properties would show neither.
const MARKED_FOR_RENEWAL: &str = "withOldSecret";
/// Recorded instead of the code digest if the snapshot had no source digest, as after an adoption.
const UNKNOWN_CODE: &str = "unknown";

/// The length of the hash that CDK appends to the logical id of a snapshot.
const CDK_HASH_LENGTH: usize = 32;
/// The length of the hash that SAM appends. One of [`SAM_KINDS`] comes before it.
const SAM_HASH_LENGTH: usize = 10;
const SAM_KINDS: [&str; 2] = ["Version", "Deployment"];

/// Whether a snapshot still matches its sources after the planned steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    Current,
    /// This source may change, but only the deploy will tell.
    Doubtful(ResourceAddress),
    /// This source changes, or has changed.
    Outdated(ResourceAddress),
}

/// How the code of a function compares with what a version has captured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CodeChange {
    Same,
    Differs,
    Unknown,
}

/// Whether a type is that of snapshots, and cdkd can tell when their sources change.
pub(crate) fn is_tracked_snapshot(type_name: &ResourceType) -> bool {
    snapshot(type_name).is_some_and(|facts| !facts.sources.is_empty())
}

/// Whether a resource is a snapshot whose logical id ends with a hash of CDK or SAM. Such a snapshot is meant to show
/// the current state of its sources, so it is never [pinned](super::pins).
///
/// cdkd still has to watch the sources. For example, an environment variable of a function refers to a table. If the
/// table is replaced, the function changes, but its template and the hash do not.
pub(crate) fn has_hashed_id(address: &ResourceAddress, type_name: &ResourceType) -> bool {
    let id_without_hash = address.trim_end_matches(|letter| matches!(letter, '0'..='9' | 'a'..='f'));
    let hash = &address[id_without_hash.len()..];
    // A hash of SAM has to contain a letter. Ten decimal digits, as in `Version2024010112`, are more likely to be a
    // date.
    let is_of_sam = hash.len() == SAM_HASH_LENGTH
        && SAM_KINDS.iter().any(|kind| id_without_hash.ends_with(kind))
        && hash.contains(char::is_alphabetic);
    is_tracked_snapshot(type_name) && (hash.len() >= CDK_HASH_LENGTH || is_of_sam)
}

/// Returns the ids of the snapshots on record that show an earlier state of their sources. A snapshot without a source
/// digest is never among them. Unlike `Capture::freshness`, this needs no template and no plan: it uses the recorded
/// dependencies.
pub fn outdated(record: &Record) -> impl Iterator<Item = &ResourceAddress> {
    record.resource_states().filter(move |(_, state)| shows_earlier_state(state, record)).map(|(id, _)| id)
}

/// Whether the recorded source digest differs from the present one. Unlike with `Capture::is_current`, a snapshot whose
/// sources are not on record does not count as outdated.
fn shows_earlier_state(state: &ResourceState, record: &Record) -> bool {
    let Some(captured_digest) = state.cdkd_metadata().source_digest.get() else { return false };
    let needs = state.dependency_list();
    let Some(capture) = Capture::for_snapshot(state, &needs) else { return false };
    capture.current_digest(record).is_some_and(|current_digest| current_digest != *captured_digest)
}

/// Returns the snapshots that are not outdated, and that capture one of these `properties` of `source`.
pub fn current_snapshots_capturing(
    record: &Record,
    source: &ResourceAddress,
    properties: &[String],
) -> Vec<ResourceAddress> {
    let mut snapshots = Vec::new();
    if properties.is_empty() {
        return snapshots;
    }

    for (address, state) in record.resource_states() {
        let needs = state.dependency_list();
        let Some(capture) = Capture::for_snapshot(state, &needs) else { continue };

        let is_captured = properties.iter().any(|name| !capture.facts.ignored.contains(&name.as_str()));
        let is_source = capture.sources(record).iter().any(|(other, _)| *other == source);
        if is_captured && is_source && capture.is_current(state, record) {
            snapshots.push(address.clone());
        }
    }
    snapshots
}

/// Returns the function of a Lambda version, unless the function has changed since the version was published. Returns
/// `None` for any other type.
pub fn published_function<'r>(
    record: &'r Record,
    version: &ResourceAddress,
) -> Option<(&'r ResourceAddress, &'r ResourceState)> {
    let state = record.view(version)?;
    let captures_code = snapshot(state.type_name()).is_some_and(|facts| facts.code.is_some());
    if !captures_code {
        return None;
    }

    let needs = state.dependency_list();
    let capture = Capture::for_snapshot(state, &needs)?;
    if capture.is_current(state, record) { capture.subject(record) } else { None }
}

/// Whether a Lambda version is meant to have the recorded code of its function. That holds if cdkd has recorded its
/// digests when publishing it, or if its logical id has a hash. Any other version, such as an adopted one, may be
/// pinned to earlier code.
pub fn follows_code(address: &ResourceAddress, state: &ResourceState) -> bool {
    has_original_digests(state) || has_hashed_id(address, state.type_name())
}

/// Returns the state of a snapshot with a fixed word as its source digest, so that the next plan finds it outdated. The
/// drift function calls this for a snapshot that has captured something which the record does not show, such as an
/// earlier value of a secret, or code that was patched by hand.
pub fn marked_for_renewal(state: &ResourceState, record: &Record) -> ResourceState {
    // `with_missing_digests` needs the real source digest to derive a missing code digest. So it runs before the source
    // digest is overwritten.
    let needs = state.dependency_list();
    let with_all_digests =
        Capture::for_snapshot(state, &needs).and_then(|capture| capture.with_missing_digests(state, record));

    let mut state = with_all_digests.unwrap_or_else(|| state.clone());
    state.change_cdkd_metadata(|metadata| metadata.source_digest.set(Some(MARKED_FOR_RENEWAL.to_owned())));
    state
}

/// Whether the digests of a snapshot were recorded when it was created.
///
/// A snapshot that cdkd has adopted, or that an earlier version of cdkd has made, starts without a source digest.
/// `with_missing_digests` later gives it an assumed source digest, and marks that with `UNKNOWN_CODE`.
pub(crate) fn has_original_digests(state: &ResourceState) -> bool {
    !state.cdkd_metadata().source_digest.is_absent()
        && state.cdkd_metadata().code_digest.as_str() != Some(UNKNOWN_CODE)
}

/// Whether a snapshot has captured a part, such as a method of an API, that the deploy was about to delete.
pub(crate) fn has_leftovers(state: &ResourceState) -> bool {
    state.cdkd_metadata().source_digest.as_str() == Some(WITH_LEFTOVERS)
}

/// A snapshot with its dependencies from the template. It finds the sources of the snapshot, and computes their digests.
pub(crate) struct Capture<'c> {
    /// What cdkd knows about this type of snapshot, such as the types of its sources.
    facts: &'static Snapshot,
    /// The properties of the snapshot itself.
    properties: Value,
    /// The resources on which the snapshot depends directly.
    needs: &'c [ResourceAddress],
}

impl<'c> Capture<'c> {
    /// Returns `None` if the resource is no snapshot, or if cdkd does not know which types it captures.
    pub fn for_snapshot(state: &ResourceState, needs: &'c [ResourceAddress]) -> Option<Self> {
        let facts = snapshot(state.type_name()).filter(|facts| !facts.sources.is_empty())?;
        Some(Self { facts, properties: state.properties().clone(), needs })
    }

    /// Whether a resource state is a part of what is captured, as a method is of its API.
    fn is_part(&self, state: &ResourceState) -> bool {
        // `facts.parent` is the property in which both the snapshot and its parts name the subject, such as the id of
        // the API. A type without it has no parts.
        let has_same_parent = |name: &str| state.properties()[name] == self.properties[name];
        self.facts.sources.contains(&state.type_name().as_str())
            && self.facts.parent.is_some_and(has_same_parent)
    }

    /// Returns the resources of a record that are captured.
    pub fn sources<'r>(&self, record: &'r Record) -> Vec<(&'r ResourceAddress, &'r ResourceState)> {
        // A part is a source only if the snapshot depends on it. With `has_indirect_parts`, the dependency may lead
        // through other parts. For example, the deployment of an HTTP API depends on the routes, which depend on their
        // integrations.
        let needs = reachable(self.needs.iter(), |address: &&ResourceAddress| match record.view(address) {
            Some(state) if self.facts.has_indirect_parts && self.is_part(state) => {
                state.depends_on().collect()
            }
            _ => Vec::new(),
        });

        let mut sources = Vec::new();
        for (address, state) in record.resource_states() {
            if !self.facts.sources.contains(&state.type_name().as_str()) {
                continue;
            }

            let is_subject = mentions_physical_id(&self.properties, state.id());
            let is_needed_part = needs.contains(&address) && self.is_part(state);
            if is_subject || is_needed_part {
                sources.push((address, state));
            }
        }
        sources
    }

    /// Returns the source that the snapshot names: its function, API or state machine.
    pub fn subject<'r>(&self, record: &'r Record) -> Option<(&'r ResourceAddress, &'r ResourceState)> {
        self.sources(record).into_iter().find(|(_, state)| mentions_physical_id(&self.properties, state.id()))
    }

    /// Reduces the properties of a source to what the snapshot captures. For example, a Lambda version does not capture
    /// the `Tags` of its function. The keys are sorted, so that their order does not change a digest.
    fn captured_properties(&self, mut properties: Value) -> Value {
        for ignored_path in self.facts.ignored {
            // The path is `Name` or `Parent.Name`.
            let (parent, name) = ignored_path.split_once('.').unwrap_or(("", *ignored_path));
            let object = if parent.is_empty() { Some(&mut properties) } else { properties.get_mut(parent) };
            if let Some(Value::Object(members)) = object {
                members.shift_remove(name);
            }
        }
        properties.sort_all_objects();
        properties
    }

    /// Returns the digest of the sources as they are in the record now, or `None` if there are no sources.
    /// `captured_digest` says what an existing snapshot has instead, and `digest_to_record` what a new one would get.
    fn current_digest(&self, record: &Record) -> Option<String> {
        let mut texts: Vec<String> = self
            .sources(record)
            .iter()
            .map(|(_, state)| self.captured_properties(state.properties().clone()).to_string())
            .collect();
        if texts.is_empty() {
            return None;
        }

        texts.sort();
        Some(Digest::compute(texts.concat().as_bytes()).to_string())
    }

    /// Returns the digest of the sources that a snapshot has captured.
    ///
    /// If its state has no digest, as after an adoption, the snapshot is assumed to match its sources on record. The
    /// sources are then found by the dependencies in both the template and the record. So a method still counts if only
    /// an earlier template has made the deployment depend on it.
    fn captured_digest(&self, state: &ResourceState, record: &Record) -> Option<String> {
        if let Some(recorded_digest) = state.cdkd_metadata().source_digest.get() {
            return Some(recorded_digest.clone());
        }

        let needs = [self.needs, &state.dependency_list()].concat();
        Capture::for_snapshot(state, &needs)?.current_digest(record)
    }

    /// Whether the snapshot `state` has captured its sources as they are in the record now.
    fn is_current(&self, state: &ResourceState, record: &Record) -> bool {
        self.captured_digest(state, record) == self.current_digest(record)
    }

    /// Returns the digest of the code that the subject has after some steps, if its type has code.
    fn code_digest(&self, record: &Record, steps: &[Step]) -> Option<String> {
        let property = self.facts.code?;
        let (id, subject) = self.subject(record)?;
        let step = steps.iter().find(|step| step.id == id);
        let properties = step.map_or(subject.properties(), |step| &step.desired);
        let code = self.captured_properties(properties.clone())[property].to_string();
        Some(Digest::compute(code.as_bytes()).to_string())
    }

    /// Returns the digest of the code that the subject has on record, if its type has code.
    fn current_code_digest(&self, record: &Record) -> Option<String> {
        let no_steps = &[];
        self.code_digest(record, no_steps)
    }

    /// Compares the code that the snapshot `state` has captured with the code that its subject has after `steps`. The
    /// result is also `Same` if the type captures no code, or if the record lacks the subject.
    pub(crate) fn code_change(&self, state: &ResourceState, record: &Record, steps: &[Step]) -> CodeChange {
        let Some(planned_digest) = self.code_digest(record, steps) else { return CodeChange::Same };
        let with_all_digests = self.with_missing_digests(state, record);
        let state = with_all_digests.as_ref().unwrap_or(state);

        match state.cdkd_metadata().code_digest.as_str() {
            None | Some(UNKNOWN_CODE) => CodeChange::Unknown,
            Some(captured) if captured == planned_digest => CodeChange::Same,
            Some(_) => CodeChange::Differs,
        }
    }

    /// Adds the missing digests to the state of a snapshot, as far as the record still allows to compute them. Returns `None` if
    /// there is nothing to add.
    pub fn with_missing_digests(&self, state: &ResourceState, record: &Record) -> Option<ResourceState> {
        let current_digest = self.current_digest(record)?;

        let lacks_code_digest = state.cdkd_metadata().code_digest.is_absent();
        let code_digest_to_record = match state.cdkd_metadata().source_digest.get() {
            // Without a source digest, as after an adoption, cdkd cannot know which code the snapshot has.
            None => UNKNOWN_CODE.to_owned(),
            // The sources have not changed since the snapshot was made, so it has the present code of its subject.
            Some(captured) if *captured == current_digest && lacks_code_digest => {
                self.current_code_digest(record)?
            }
            // The code digest is there already, or it cannot be computed because the sources have changed.
            Some(_) => return None,
        };
        let captured_digest_to_keep = self.captured_digest(state, record);
        let mut state = state.clone();
        state.change_cdkd_metadata(|metadata| {
            metadata.source_digest.set(captured_digest_to_keep);
            metadata.code_digest.set(Some(code_digest_to_record));
        });
        Some(state)
    }

    /// Returns the source digest for a snapshot that is created now. `is_wanted` says whether the templates have a
    /// resource.
    ///
    /// The result is a fixed word if AWS has other sources than the record describes: an imported source that is not
    /// updated yet, or a part that is not deleted yet.
    fn digest_to_record(
        &self,
        record: &Record,
        is_wanted: &dyn Fn(&ResourceAddress) -> bool,
    ) -> Option<String> {
        if self.has_fresh_import(record) {
            return Some(AS_IMPORTED.to_owned());
        }
        if self.has_parts_to_delete(record, is_wanted) {
            return Some(WITH_LEFTOVERS.to_owned());
        }
        self.current_digest(record)
    }

    /// Whether the snapshot would capture a part that the clean-up has yet to delete, such as a removed method of the API.
    fn has_parts_to_delete(&self, record: &Record, is_wanted: &dyn Fn(&ResourceAddress) -> bool) -> bool {
        if self.facts.parent.is_none() {
            return false;
        }
        if record.resource_states().any(|(id, state)| self.is_part(state) && !is_wanted(id)) {
            return true;
        }

        // A pending delete, such as the old resource of a replaced method, is still in the API too. But a part with a
        // `destination` has moved to another stack, and will not be deleted.
        record.pending_resources().any(|(_, state)| self.is_part(state) && state.destination().is_none())
    }

    /// Whether a source was just imported, and still differs in AWS from its recorded properties.
    fn has_fresh_import(&self, record: &Record) -> bool {
        self.sources(record)
            .iter()
            .any(|(_, state)| state.is_imported() && state.changed_by_hand().next().is_some())
    }

    /// Writes the digests of the present sources into the state of a snapshot that has just captured them. `is_wanted` says
    /// whether the templates have a resource.
    pub fn record_digests(
        &self,
        state: &mut ResourceState,
        record: &Record,
        is_wanted: &dyn Fn(&ResourceAddress) -> bool,
    ) {
        state.change_cdkd_metadata(|metadata| {
            metadata.source_digest.set(self.digest_to_record(record, is_wanted));
            metadata.code_digest.set(self.current_code_digest(record));
        });
    }

    /// Whether a snapshot that is created now would get another source digest than `state` has recorded. Returns
    /// `false` if `state` has no source digest.
    ///
    /// Unlike in `is_current`, a fixed word can match. For example, a deployment has `WITH_LEFTOVERS`, and the removed
    /// method is still not deleted. A new deployment would capture that method again, so the result is `false`.
    pub fn would_record_other_digest(
        &self,
        state: &ResourceState,
        record: &Record,
        is_wanted: &dyn Fn(&ResourceAddress) -> bool,
    ) -> bool {
        let captured = state.cdkd_metadata().source_digest.get();
        captured.is_some() && captured != self.digest_to_record(record, is_wanted).as_ref()
    }

    /// Says whether the snapshot `state` still matches its sources after `steps`, which were planned from `record`. Returns
    /// `None` if the snapshot has no source.
    pub(crate) fn freshness(
        &self,
        state: &ResourceState,
        record: &Record,
        steps: &[Step],
    ) -> Option<Freshness> {
        let sources = self.sources(record);
        let (first_source, _) = sources.first()?;

        // One outdated source decides at once. A doubtful one counts only if nothing else outdates the snapshot.
        let mut freshness = Freshness::Current;
        for step in steps {
            let is_source = sources.iter().any(|(id, _)| *id == step.id);
            if !is_source && !self.adds_part(step) {
                continue;
            }

            match self.freshness_after(step) {
                Freshness::Current => {}
                doubtful @ Freshness::Doubtful(_) => freshness = doubtful,
                outdated @ Freshness::Outdated(_) => return Some(outdated),
            }
        }

        // An earlier deploy may have changed a source without recreating the snapshot. The digest does not tell which
        // source that was, so the first one is named.
        if !self.is_current(state, record) {
            return Some(Freshness::Outdated((*first_source).to_owned()));
        }
        Some(freshness)
    }

    /// Whether a step creates a further source, such as a new method of the API. Unlike `is_part`, it does not compare
    /// the parent: any new resource of a source type counts if the snapshot depends on it directly.
    fn adds_part(&self, step: &Step) -> bool {
        if step.before.is_some() || self.facts.parent.is_none() {
            return false;
        }
        self.needs.contains(&step.id) && self.facts.sources.contains(&step.type_name.as_str())
    }

    /// Says what the step of one source means for the snapshot.
    fn freshness_after(&self, step: &Step) -> Freshness {
        // A `Note` changes only the record, and nothing in AWS.
        if step.operation == Operation::Note {
            return Freshness::Current;
        }

        let is_in_place = matches!(step.operation, Operation::Check | Operation::Update);
        if !is_in_place || self.changes_captured_properties(step) {
            return Freshness::Outdated(step.id.clone());
        }

        // A `Check` may still find a change during the deploy, and an update may turn into a replacement.
        if step.operation == Operation::Check || step.may_replace {
            return Freshness::Doubtful(step.id.clone());
        }
        Freshness::Current
    }

    fn changes_captured_properties(&self, step: &Step) -> bool {
        let Some(state) = &step.before else { return true };

        let before = self.captured_properties(state.properties().clone());
        let after = self.captured_properties(step.desired.clone());
        !ValueType::for_resource(&step.type_name).is_same(&before, &after)
    }
}

/// Returns the changes that renew the digests of snapshots after a rewrite of the record, such as the masking of a secret. The
/// sources have not changed in AWS, so a snapshot that was current `before` must stay current `after`.
pub(crate) fn keep_snapshots_current(
    before: &Record,
    after: &Record,
    is_wanted: &dyn Fn(&ResourceAddress) -> bool,
) -> Vec<Change> {
    let outdated_before: BTreeSet<&ResourceAddress> = outdated(before).collect();

    let mut changes = Vec::new();
    for id in outdated(after).filter(|id| !outdated_before.contains(id)) {
        let Some(mut snapshot) = after.resource(id) else { continue };
        let needs = snapshot.dependency_list();
        if let Some(capture) = Capture::for_snapshot(&snapshot, &needs) {
            capture.record_digests(&mut snapshot, after, is_wanted);
            changes.push(Change::Put { address: id.clone(), state: snapshot });
        }
    }
    changes
}
