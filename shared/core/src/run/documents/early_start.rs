//! The part of `prepared.json` that lets a new stack [start early](crate::run::early).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::address::ResourceAddress;
use crate::name::RecordKey;

/// What a stack may do before its turn.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyStart {
    /// The ids of the resources to create, each with the values that it needs, also through its dependencies.
    pub creates: BTreeMap<ResourceAddress, BTreeSet<OutputKey>>,
    /// The stacks that have to end before anything is created.
    pub barriers: BTreeSet<RecordKey>,
    /// The stacks with changes for which the turn waits directly.
    pub needs: BTreeSet<RecordKey>,
    /// All exports that the stack imports from stacks with changes.
    pub exports: BTreeSet<OutputKey>,
    /// The records of stacks with changes from which it imports or reads.
    pub sources: BTreeSet<RecordKey>,
}

/// An export or an output of a stack.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OutputKey {
    pub producer: RecordKey,
    pub name: String,
}
