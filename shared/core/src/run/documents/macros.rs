//! The document `macros.json`: the templates whose macros have run with stand-ins.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::run::document;
use crate::template::macros::Expansion;

/// The expansions that the apply has to [confirm](crate::template::macros::Confirmation).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UnconfirmedMacros {
    pub execution: String,
    /// The keys are the id of a stack, and then the path of a template in it.
    pub stacks: BTreeMap<String, BTreeMap<String, Expansion>>,
}

document!(UnconfirmedMacros, "macros.json", execution);
