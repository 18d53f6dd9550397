//! The outputs of other accounts that will get new values before a deploy begins (requirement G12).
//!
//! A deploy to several accounts plans all of them first. The plan of a consumer must treat such outputs as unknown, because the records
//! of their producers still have the old values.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::name::{Account, RecordKey};

/// The outputs as `ACCOUNT/STACK/REGION/OUTPUT`. `*` stands for all outputs of a stack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingOutputs(BTreeSet<String>);

impl PendingOutputs {
    pub(crate) fn insert(&mut self, account: &str, stack: &str, region: &str, output: &str) {
        self.0.insert(format!("{account}/{stack}/{region}/{output}"));
    }

    /// Whether the output is pending, by its own name or by the `*` of its stack.
    pub fn has(&self, account: &Account, stack: &RecordKey, output: &str) -> bool {
        let prefix = format!("{account}/{}/{}", stack.stack, stack.region);
        self.0.contains(&format!("{prefix}/{output}")) || self.0.contains(&format!("{prefix}/*"))
    }
}
