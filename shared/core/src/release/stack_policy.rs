//! Builds the stack policy of a released stack. It protects the resources that were protected before the adoption.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::assembly::stack_policy::{ALLOW_ALL, LONGEST_POLICY, policy_protecting};
use crate::error::{Code, Error, Result};
use crate::json;

/// The key in the metadata of the import template that lists the resources which a stack policy protected before the adoption.
pub(super) const PROTECTED: &str = "cdkd:protected";

/// Returns the stack policy for a stack that has imported all of its resources with this template.
///
/// # Errors
/// Returns `CannotRelease` if no policy is short enough.
pub fn policy_after_release(template: &Value) -> Result<String> {
    let listed_as_protected: BTreeSet<&str> = json::strings(&template["Metadata"][PROTECTED]).collect();
    // A policy may name only resources that the stack has.
    let ids = template["Resources"].as_object().into_iter().flat_map(Map::keys).map(String::as_str);
    let (protected, others): (Vec<&str>, Vec<&str>) = ids.partition(|id| listed_as_protected.contains(id));
    if protected.is_empty() {
        return Ok(ALLOW_ALL.to_owned());
    }

    policy_protecting(&protected, &others).ok_or_else(|| {
        let count = protected.len();
        let message = format!(
            "the stack cannot go back to CloudFormation: a stack policy has to protect {count} of its \
             resources there, and their logical ids do not fit into the policy's limit of \
             {LONGEST_POLICY} characters"
        );
        Error::new(Code::CannotRelease, message).hint("move some of them to another stack first")
    })
}
