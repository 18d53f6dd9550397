//! Tells whether a [snapshot](crate::resource_types::Snapshot), such as a version of a function, still shows its sources (rule P36).

use serde_json::Value;

use super::identity::names;
use super::{Operation, Step};
use crate::digest::Digest;
use crate::resource_types::{Snapshot, snapshot};
use crate::schema::same;
use crate::state::{Record, ResourceState};

/// Stands in the place of the digest if the snapshot has also captured something that the clean-up deletes.
const WITH_LEFTOVERS: &str = "withLeftovers";
/// The length of the hash that CDK appends to the logical id of a snapshot.
const HASH: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Freshness {
    Current,
    /// This source may change, but only the deploy will tell.
    Doubtful(String),
    /// This source changes, or has changed.
    Outdated(String),
}

/// Whether a resource is a snapshot that is meant to show the current state of its sources. CDK says so with a hash in the logical
/// id, which misses changes that come through references. Any other snapshot keeps an earlier state on purpose.
pub fn tracks_sources(logical_id: &str, type_name: &str) -> bool {
    let digits = logical_id.bytes().rev().take_while(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'));
    snapshot(type_name).is_some_and(|it| !it.sources.is_empty()) && digits.count() >= HASH
}

/// Whether a snapshot says what it has captured. One that cdkd has adopted, or that an earlier release has made, does not.
pub fn knows_sources(state: &ResourceState) -> bool {
    !state.own().source_digest.is_absent()
}

pub fn has_leftovers(state: &ResourceState) -> bool {
    state.own().source_digest.as_str() == Some(WITH_LEFTOVERS)
}

/// A snapshot, with the resources on which its template makes it depend.
pub struct Capture<'c> {
    facts: &'static Snapshot,
    properties: Value,
    needs: &'c [String],
}

impl<'c> Capture<'c> {
    /// Returns `None` for a resource state whose sources are not known.
    pub fn of(state: &ResourceState, needs: &'c [String]) -> Option<Self> {
        let facts = snapshot(state.resource_type()).filter(|it| !it.sources.is_empty())?;
        Some(Self { facts, properties: state.properties().clone(), needs })
    }

    /// Whether a resource state is a part of what is captured, as a method is of its API.
    fn is_part(&self, state: &ResourceState) -> bool {
        let has_parent = |name: &str| state.properties()[name] == self.properties[name];
        self.facts.sources.contains(&state.resource_type()) && self.facts.parent.is_some_and(has_parent)
    }

    fn sources<'r>(&self, record: &'r Record) -> Vec<(&'r str, &'r ResourceState)> {
        let candidates =
            record.resources().filter(|(_, state)| self.facts.sources.contains(&state.resource_type()));
        let is_source = |(id, state): &(&str, &ResourceState)| {
            names(&self.properties, state.physical_id())
                || self.needs.iter().any(|need| need == id) && self.is_part(state)
        };
        candidates.filter(is_source).collect()
    }

    /// Returns those of the properties of a source that are captured.
    fn captured(&self, mut properties: Value) -> Value {
        for (parent, name) in self.facts.ignored.iter().map(|path| path.split_once('.').unwrap_or(("", path)))
        {
            let object = if parent.is_empty() { Some(&mut properties) } else { properties.get_mut(parent) };
            object.and_then(Value::as_object_mut).map(|members| members.shift_remove(name));
        }
        properties.sort_all_objects();
        properties
    }

    fn digest(&self, record: &Record) -> Option<String> {
        let mut texts: Vec<String> = self
            .sources(record)
            .iter()
            .map(|(_, state)| self.captured(state.properties().clone()).to_string())
            .collect();
        texts.sort();
        (!texts.is_empty()).then(|| Digest::of(texts.concat().as_bytes()).to_string())
    }

    /// Returns what the resource state of a snapshot says that is made now. `is_wanted` says whether the templates have
    /// a resource.
    fn state(&self, record: &Record, is_wanted: &dyn Fn(&str) -> bool) -> Option<String> {
        let has_leftovers = self.facts.parent.is_some()
            && (record.resources().any(|(id, state)| self.is_part(state) && !is_wanted(id))
                || record.pending_states().any(|(_, it)| self.is_part(it) && it.destination().is_none()));
        if has_leftovers { Some(WITH_LEFTOVERS.to_owned()) } else { self.digest(record) }
    }

    /// Notes in a resource state that its snapshot shows the sources as they are now.
    pub fn note(&self, state: &mut ResourceState, record: &Record, is_wanted: &dyn Fn(&str) -> bool) {
        state.change_own(|own| own.source_digest.set(self.state(record, is_wanted)));
    }

    /// Whether a new snapshot would differ from that of a resource state, after the steps that have changed the sources.
    pub fn differs(
        &self,
        state: &ResourceState,
        (record, steps): (&Record, &[Step]),
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> bool {
        let before_steps = || {
            let mut before = record.clone();
            steps
                .iter()
                .filter_map(|it| Some((&it.id, it.before.clone()?)))
                .for_each(|(id, state)| before.put_resource(id, state));
            self.digest(&before)
        };
        state.own().source_digest.get().cloned().or_else(before_steps) != self.state(record, is_wanted)
    }

    /// Says whether the snapshot of a resource state shows its sources after some steps. `record` is the one from which
    /// these were planned. Returns `None` if it has no source.
    pub fn freshness(&self, state: &ResourceState, record: &Record, steps: &[Step]) -> Option<Freshness> {
        let sources = self.sources(record);
        let (first, _) = sources.first()?;
        let is_source = |step: &&Step| {
            let is_new_part =
                step.before.is_none() && self.facts.parent.is_some() && self.needs.contains(&step.id);
            is_new_part && self.facts.sources.contains(&step.type_name.as_str())
                || sources.iter().any(|(id, _)| *id == step.id)
        };
        let mut freshness = Freshness::Current;
        for step in steps.iter().filter(is_source) {
            let is_same = |old: &ResourceState| {
                same(&self.captured(old.properties().clone()), &self.captured(step.desired.clone()))
            };
            match step.operation {
                Operation::Note => {}
                Operation::Check | Operation::Update if step.before.as_ref().is_some_and(is_same) => {
                    if step.operation == Operation::Check || step.may_replace {
                        freshness = Freshness::Doubtful(step.id.clone());
                    }
                }
                _ => return Some(Freshness::Outdated(step.id.clone())),
            }
        }
        let has_changed =
            state.own().source_digest.get().is_some_and(|known| Some(known) != self.digest(record).as_ref());
        Some(if has_changed { Freshness::Outdated((*first).to_owned()) } else { freshness })
    }
}
