//! The permissions of functions that are outside of the apps.
//!
//! Source: AWS Lambda API Reference.

use serde_json::{Value, json};

use crate::aws::cloud::{Actor, Cloud, Refusal};
use crate::aws::services::unknown;
use crate::aws::types::{PERMISSION, id_of};

pub const fn code(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::AlreadyExists => "ResourceConflictException",
        _ => "ResourceNotFoundException",
    }
}

/// `action` is the method of the request and what follows `/functions/` in its path.
pub fn answer(cloud: &mut Cloud, actor: &Actor, action: &str, mut input: Value) -> Result<Value, Refusal> {
    match action.split([' ', '/']).collect::<Vec<_>>()[..] {
        ["POST", function, "policy"] => {
            input["FunctionName"] = json!(function);
            cloud.create(actor, PERMISSION, input)?;
        }
        ["DELETE", function, "policy", statement] => {
            cloud.delete(actor, &id_of(PERMISSION, &format!("{function}|{statement}")))?;
        }
        _ => unknown(action),
    }
    Ok(json!({}))
}
