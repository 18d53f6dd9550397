//! What rows say about the moves of their resources. `docs/moves.md` describes the steps of a move.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{PendingDelete, Record, Row, RowView};
use crate::name::StackName;

/// The field of a pending delete that stands for a resource which leaves for another stack.
const DEPARTURE: &str = "departure";
/// The field of a moved row until a deploy of its stack has succeeded.
const ARRIVAL: &str = "arrival";
/// The field with the last other stack to which a resource has belonged.
const FORMER_STACK: &str = "formerStack";

/// A place for a resource within a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Place {
    pub stack: StackName,
    /// In a nested stack, the path of that stack comes first. It is empty where a mapping file names a whole stack.
    pub logical_id: String,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dot = if self.logical_id.is_empty() { "" } else { "." };
        write!(f, "{}{dot}{}", self.stack, self.logical_id)
    }
}

/// A move whose deploy has not succeeded yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    pub from: Place,
    /// Whether the stack has published its outputs since. Its record then lists what the resource imports.
    pub published: bool,
}

impl RowView<'_> {
    /// Returns the place for which the resource of a pending delete has left.
    pub fn destination(self) -> Option<Place> {
        Place::deserialize(&self.own(DEPARTURE)?["to"]).ok()
    }

    pub fn arrival(self) -> Option<Arrival> {
        Arrival::deserialize(self.own(ARRIVAL)?).ok()
    }

    pub fn former_stack(self) -> Option<StackName> {
        self.own(FORMER_STACK)?.as_str()?.parse().ok()
    }
}

impl Row {
    /// Returns the row that stays behind as a pending delete. Its policy retains the resource, so that a release which knows no
    /// moves does not delete it either.
    #[must_use]
    pub fn departed(mut self, to: &Place) -> Self {
        self.restore_policy();
        self.set_own(DEPARTURE, json!({ "to": to, "deletionPolicy": self.policy("deletionPolicy") }));
        self.unset_own(ARRIVAL);
        self.set_policy("deletionPolicy", Some("Retain"));
        self
    }

    /// Returns the row as its new place has it.
    #[must_use]
    pub fn arrived(mut self, from: &Place, to: &Place) -> Self {
        // After several renames without a deploy, the deployed template still has the first name.
        let first = self.view().arrival().map(|it| it.from).filter(|first| first != to);
        self.set_own(
            ARRIVAL,
            json!(Arrival { from: first.unwrap_or_else(|| from.clone()), published: false }),
        );
        self.restore_policy();
        self.cancel_departure();
        if from.stack != to.stack {
            self.set_own(FORMER_STACK, Value::from(from.stack.as_str()));
        }
        self
    }

    /// Gives a row that has departed its own policy again.
    fn restore_policy(&mut self) {
        if let Some(departure) = self.own(DEPARTURE).cloned() {
            self.set_policy("deletionPolicy", departure["deletionPolicy"].as_str());
        }
    }

    pub fn cancel_departure(&mut self) {
        self.unset_own(DEPARTURE);
    }
}

impl Record {
    /// Returns the resources that have left for other stacks, each with its destination.
    pub fn departures(&self) -> Vec<(PendingDelete, Place)> {
        let with_place = |pending: PendingDelete| pending.row.view().destination().map(|to| (pending, to));
        self.pending_deletes().into_iter().filter_map(with_place).collect()
    }

    /// Returns the ids of the rows that were moved here by a deploy that has not succeeded yet.
    pub fn arrivals(&self) -> impl Iterator<Item = &str> {
        self.ids().filter(|id| self.view(id).is_some_and(|row| row.own(ARRIVAL).is_some()))
    }

    pub fn has_unfinished_moves(&self) -> bool {
        self.arrivals().next().is_some() || !self.departures().is_empty()
    }

    /// Whether the resource of a row has left this stack, and the stack has not let go of it yet.
    pub fn has_departure_of(&self, row: &Row) -> bool {
        self.departures().iter().any(|(left, _)| left.row.has_same_id(row))
    }

    /// Whether the resource of a row belongs to this stack, also if it is about to be deleted.
    pub fn owns(&self, row: &Row) -> bool {
        let waiting = self.pending_deletes().into_iter().map(|pending| pending.row);
        let mut all =
            self.rows().map(|(_, own)| own).chain(waiting.filter(|own| own.own(DEPARTURE).is_none()));
        all.any(|own| own.has_same_id(row))
    }

    /// Notes that the stack has published its outputs after its moves.
    pub fn publish_arrivals(&mut self) {
        self.change_arrivals(|arrival| Some(Arrival { published: true, ..arrival }));
    }

    /// Notes that the kept template has the new ids.
    pub fn finish_arrivals(&mut self) {
        self.change_arrivals(|_| None);
    }

    fn change_arrivals(&mut self, change: fn(Arrival) -> Option<Arrival>) {
        for id in self.arrivals().map(str::to_owned).collect::<Vec<_>>() {
            let Some(mut row) = self.row(&id) else { continue };
            row.set_or_unset(ARRIVAL, row.view().arrival().and_then(change).map(|arrival| json!(arrival)));
            self.put_row(&id, row);
        }
    }
}
