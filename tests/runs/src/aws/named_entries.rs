//! What handlers keep under a name in their properties, as `AwsCustomResource` does. A delete removes the entry of its name, whichever
//! create has written it.

use std::collections::BTreeMap;

use serde_json::Value;

use super::cloud::{Actor, text};

/// The property with the name.
pub const PROPERTY: &str = "Entry";

/// A delete that a handler has refused.
#[derive(Clone, Debug)]
pub struct RefusedDelete {
    pub actor: Actor,
    pub logical_id: String,
    /// The number of writes before it.
    writes: usize,
}

#[derive(Default)]
pub struct NamedEntries {
    /// By the name of each entry, the number of the write that it has got last.
    entries: BTreeMap<String, usize>,
    writes: usize,
    /// The first refusal for each physical id.
    pub refused: BTreeMap<String, RefusedDelete>,
    /// The refused deletes that were sent again, and have then removed what was written since.
    pub harmful_repeats: Vec<RefusedDelete>,
}

impl NamedEntries {
    /// Follows an event, and the answer of its handler.
    pub fn follow(&mut self, actor: &Actor, event: &Value, has_succeeded: bool) {
        let Some(name) = event["ResourceProperties"][PROPERTY].as_str() else { return };
        let physical_id = text(event, "PhysicalResourceId");

        match (text(event, "RequestType"), has_succeeded) {
            ("Delete", true) => {
                let written = self.entries.remove(name);
                let refused = self.refused.remove(physical_id);
                self.harmful_repeats.extend(refused.filter(|refused| written > Some(refused.writes)));
            }
            ("Delete", false) => {
                let logical_id = text(event, "LogicalResourceId").to_owned();
                let refused = RefusedDelete { actor: actor.clone(), logical_id, writes: self.writes };
                self.refused.entry(physical_id.to_owned()).or_insert(refused);
            }
            (_, true) => {
                self.writes += 1;
                self.entries.insert(name.to_owned(), self.writes);
                self.refused.remove(physical_id);
            }
            (_, false) => {}
        }
    }
}
