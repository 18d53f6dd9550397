//! Tells the planner whether a snapshot still matches its sources after the planned steps. Start at
//! `Capture::freshness`.

use super::Capture;
use crate::address::ResourceAddress;
use crate::schema::ValueType;
use crate::stack_plan::{Operation, Step};
use crate::state::{Record, ResourceState};

/// Whether a snapshot still matches its sources after the planned steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    Current,
    /// This source may change, but only the deploy will tell.
    Doubtful(ResourceAddress),
    /// This source changes, or has changed.
    Outdated(ResourceAddress),
}

impl Capture<'_> {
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
