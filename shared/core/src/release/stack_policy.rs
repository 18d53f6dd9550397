//! Builds the stack policy of a released stack. It protects the resources that were protected before the adoption.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::assembly::stack_policy::{ALLOW_ALL, LONGEST_POLICY, policy_protecting};
use crate::error::{Code, Error, Result};
use crate::json;

/// The key in the metadata of the import template that lists the resources which a stack policy protected before the adoption.
pub(super) const PROTECTED: &str = "cdkd:protected";

/// The key that lists the resources whose updates in place that policy denied.
pub(super) const FROZEN: &str = "cdkd:frozen";

/// Returns the stack policy for a stack that has imported all of its resources with this template.
///
/// # Errors
/// Returns `CannotRelease` if no policy is short enough.
pub fn policy_after_release(template: &Value) -> Result<String> {
    // A policy may name only resources that the stack has.
    let ids: Vec<&str> =
        template["Resources"].as_object().into_iter().flat_map(Map::keys).map(String::as_str).collect();
    let [protected, frozen] = [PROTECTED, FROZEN].map(|key| {
        let listed: BTreeSet<&str> = json::strings(&template["Metadata"][key]).collect();
        ids.iter().copied().filter(|id| listed.contains(id)).collect::<Vec<_>>()
    });
    if protected.is_empty() && frozen.is_empty() {
        return Ok(ALLOW_ALL.to_owned());
    }

    policy_protecting(&protected, &frozen, &ids).ok_or_else(|| {
        let count = protected.len().max(frozen.len());
        let message = format!(
            "the stack cannot go back to CloudFormation: a stack policy has to protect {count} of its \
             resources there, and their logical ids do not fit into the policy's limit of \
             {LONGEST_POLICY} characters"
        );
        Error::new(Code::CannotRelease, message).hint("move some of them to another stack first")
    })
}
