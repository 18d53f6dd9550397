//! The response of a handler that a [repair](crate::repair) has restored, as a plan carries it to the apply.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::address::ResourceAddress;
use crate::state::ResourceState;
use crate::value::Node;

/// The restored responses of a stack, by the ids of their resources.
pub type RestoredResponses = BTreeMap<ResourceAddress, RestoredResponse>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredResponse {
    /// The client token of the call that the attributes come from.
    answered: Option<String>,
    /// The attributes, as [`Node::to_document`] writes them.
    attributes: Value,
}

impl RestoredResponse {
    pub fn new(state: &ResourceState, attributes: &Node) -> Self {
        Self { answered: state.own().answered.get().cloned(), attributes: attributes.to_document() }
    }

    /// Returns the attributes, unless the handler has given another response since.
    pub fn attributes_of(&self, state: &ResourceState) -> Option<Node> {
        Node::from_document(&self.attributes)
            .ok()
            .filter(|_| state.own().answered.get() == self.answered.as_ref())
    }
}
