//! The part of `prepared.json` that lets a new stack [start early](crate::run::early).
//!
//! A stack normally waits for its *turn*: the moment when the stacks that it depends on are deployed. A new stack may
//! create harmless resources sooner. The step `prepare` decides which, and stores that here.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::address::ResourceAddress;
use crate::name::RecordKey;

/// What a stack may do before its turn.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyStart {
    /// The resources to create early, each with the values of other stacks that it needs, directly or indirectly.
    pub creates: BTreeMap<ResourceAddress, BTreeSet<OutputKey>>,
    /// The stacks that have to be deployed before this stack creates anything.
    pub barriers: BTreeSet<RecordKey>,
    /// The direct dependencies of the stack that have changes. Its turn comes when they are deployed.
    pub needs: BTreeSet<RecordKey>,
    /// All exports that the stack imports from stacks with changes.
    pub exports: BTreeSet<OutputKey>,
    /// The changing stacks and nested stacks whose exports or outputs the stack uses.
    pub sources: BTreeSet<RecordKey>,
}

/// An export or an output of a stack.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OutputKey {
    pub producer: RecordKey,
    pub name: String,
}
