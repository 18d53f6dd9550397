//! The routes and integrations of HTTP APIs that are outside of the apps.
//!
//! Source: Amazon API Gateway Version 2 API Reference.

use serde_json::{Value, json};

use crate::aws::cloud::{Actor, Cloud, Refusal, last_part};
use crate::aws::functions::set;
use crate::aws::services::unknown;
use crate::aws::types::{INTEGRATION, ROUTE, id_of};

pub const fn code(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::AlreadyExists => "ConflictException",
        _ => "NotFoundException",
    }
}

/// `action` is the method of the request and what follows `/apis/` in its path, without the query.
pub fn answer(cloud: &mut Cloud, actor: &Actor, action: &str, input: &Value) -> Result<Value, Refusal> {
    let parts: Vec<&str> = action.split([' ', '/']).collect();
    let [method, api, collection, rest @ ..] = &parts[..] else { unknown(action) };
    let type_name = if *collection == "routes" { ROUTE } else { INTEGRATION };
    let id = |own_id: &str| id_of(type_name, &format!("{api}|{own_id}"));

    let mut properties = with_initials(input, str::make_ascii_uppercase);
    properties["ApiId"] = json!(api);

    match (*method, rest) {
        ("GET", []) => {
            let of_api = cloud.all_of(type_name).filter(|(_, child)| child.properties["ApiId"] == *api);
            return Ok(json!({ "items": of_api.map(|(id, _)| described(cloud, id)).collect::<Value>() }));
        }
        ("POST", []) => {
            let id = cloud.create(actor, type_name, properties)?;
            return Ok(described(cloud, &id));
        }
        ("PATCH", [own_id]) => cloud.update(actor, &id(own_id), |child| set(child, &properties))?,
        ("DELETE", [own_id]) => cloud.delete(actor, &id(own_id))?,
        _ => unknown(action),
    }
    Ok(json!({}))
}

fn described(cloud: &Cloud, id: &str) -> Value {
    let child = &cloud.resources[id];
    let mut description = with_initials(&child.properties, str::make_ascii_lowercase);
    description[if child.type_name == ROUTE { "routeId" } else { "integrationId" }] = json!(last_part(id));
    description
}

/// The fields of requests and responses begin with small letters, and properties with capitals.
fn with_initials(object: &Value, convert: fn(&mut str)) -> Value {
    let mut converted = json!({});
    for (name, value) in object.as_object().into_iter().flatten() {
        let mut name = name.clone();
        convert(&mut name[..1]);
        converted[name] = value.clone();
    }
    converted
}
