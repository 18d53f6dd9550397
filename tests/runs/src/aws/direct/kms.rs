//! The aliases of keys.
//!
//! Source: AWS Key Management Service API Reference.

use serde_json::{Value, json};

use crate::aws::cloud::{Actor, Cloud, Refusal, text};
use crate::aws::services::unknown;
use crate::aws::types::{KEY_ALIAS, id_of};

pub const fn code(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::AlreadyExists => "AlreadyExistsException",
        _ => "NotFoundException",
    }
}

pub fn answer(cloud: &mut Cloud, actor: &Actor, action: &str, input: Value) -> Result<Value, Refusal> {
    let alias = id_of(KEY_ALIAS, text(&input, "AliasName"));

    match action {
        "DescribeKey" => {
            return cloud.model(&id_of(KEY_ALIAS, text(&input, "KeyId"))).ok_or(Refusal::NotFound);
        }
        "ListAliases" => {
            let all = cloud.all_of(KEY_ALIAS).map(|(_, alias)| alias.properties.clone());
            let wanted =
                all.filter(|alias| input.get("KeyId").is_none_or(|key| alias["TargetKeyId"] == *key));
            return Ok(json!({ "Aliases": wanted.collect::<Value>() }));
        }
        "CreateAlias" => drop(cloud.create(actor, KEY_ALIAS, input)?),
        "UpdateAlias" => cloud.update(actor, &alias, |alias| *alias = input)?,
        "DeleteAlias" => cloud.delete(actor, &alias)?,
        _ => unknown(action),
    }
    Ok(json!({}))
}
