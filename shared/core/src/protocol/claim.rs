//! Reserves the name of a physical resource while a stack creates it.
//!
//! Some create APIs overwrite an existing resource with the same name. cdkd checks for one first, but two stacks could both find
//! nothing and both create it. So a stack first writes a *claim*, a small S3 object whose key is derived from the resource's identity.

use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::format::Format;
use crate::name::RecordKey;
use crate::stack_plan::identity::ResourceIdentity;

/// The stack and the execution that are about to create a physical resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub stack: RecordKey,
    pub execution: String,
}

impl Format for Claim {
    const VERSION: u64 = 1;
}

impl Claim {
    /// Returns the object key of the claim in the bucket for run documents.
    pub fn key(&self, identity: &ResourceIdentity) -> String {
        let region = if identity.is_global() { "" } else { self.stack.region.as_str() };
        format!("claims/{}", Digest::compute(format!("{region} {identity}").as_bytes()))
    }

    /// Whether this claim blocks another one. `locked_by` is the execution that currently holds the lock of this claim's stack.
    /// A claim of another run lapses with that run's lock, because AWS itself then shows whether the resource exists.
    pub fn excludes(&self, other: &Self, locked_by: Option<&str>) -> bool {
        if self.stack == other.stack {
            return false;
        }
        let is_same_run = self.execution == other.execution;
        let still_holds_lock = locked_by == Some(&self.execution);
        is_same_run || still_holds_lock
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_excludes_other_stacks_while_its_run_is_at_work() {
        let claim = |stack: &str, execution: &str| Claim {
            stack: RecordKey::parse(stack, "eu-west-1").unwrap(),
            execution: execution.to_owned(),
        };
        for (other, locked_by, excludes) in [
            (claim("B", "first"), None, true),
            (claim("B", "second"), Some("first"), true),
            (claim("B", "second"), Some("third"), false),
            (claim("B", "second"), None, false),
            (claim("A", "first"), Some("first"), false),
            (claim("A", "second"), Some("second"), false),
        ] {
            assert_eq!(claim("A", "first").excludes(&other, locked_by), excludes, "{other:?} {locked_by:?}");
        }
    }
}
