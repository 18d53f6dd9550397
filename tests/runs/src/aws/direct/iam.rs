//! Roles and their inline policies.
//!
//! Source: AWS Identity and Access Management API Reference.

use serde_json::{Value, json};

use crate::aws::cloud::{Actor, Cloud, Refusal, text};
use crate::aws::functions::set;
use crate::aws::services::unknown;
use crate::aws::types::{ROLE, ROLE_POLICY, id_of, set_tags, tags};

pub const fn code(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::AlreadyExists => "EntityAlreadyExists",
        Refusal::InUse => "DeleteConflict",
        _ => "NoSuchEntity",
    }
}

pub fn answer(cloud: &mut Cloud, actor: &Actor, action: &str, mut input: Value) -> Result<Value, Refusal> {
    decode_documents(&mut input);

    let name = text(&input, "RoleName").to_owned();
    let role = id_of(ROLE, &name);
    let policy = id_of(ROLE_POLICY, &format!("{}|{name}", text(&input, "PolicyName")));

    let mut output = json!({});
    match action {
        "CreateRole" => {
            cloud.create(actor, ROLE, input)?;
            output["Role"] = json!(cloud.model(&role));
        }
        "GetRole" | "ListAttachedRolePolicies" => {
            output["Role"] = cloud.model(&role).ok_or(Refusal::NotFound)?;
        }
        "UpdateRole" => cloud.update(actor, &role, |role| set(role, &input))?,
        "UpdateAssumeRolePolicy" => {
            let document = input["PolicyDocument"].take();
            cloud.update(actor, &role, |role| role["AssumeRolePolicyDocument"] = document)?;
        }
        "TagRole" | "UntagRole" => cloud.update(actor, &role, |role| change_tags(role, &input))?,
        "DeleteRole" if !cloud.policies(&name).is_empty() => return Err(Refusal::InUse),
        "DeleteRole" => cloud.delete(actor, &role)?,
        "ListRolePolicies" => {
            let policies = cloud.policies(&name);
            output["PolicyNames"] = policies.iter().map(|policy| text(policy, "PolicyName")).collect();
        }
        "GetRolePolicy" => output = cloud.model(&policy).ok_or(Refusal::NotFound)?,
        "PutRolePolicy" => drop(cloud.put(actor, ROLE_POLICY, input)?),
        "DeleteRolePolicy" => cloud.delete(actor, &policy)?,
        _ => unknown(action),
    }

    encode_documents(&mut output);
    Ok(output)
}

fn change_tags(role: &mut Value, input: &Value) {
    let mut all = tags(role);
    all.extend(tags(input));
    for key in input["TagKeys"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        all.remove(key);
    }
    set_tags(ROLE, role, all);
}

fn decode_documents(input: &mut Value) {
    for (name, value) in input.as_object_mut().into_iter().flatten() {
        if name.ends_with("Document") {
            *value = serde_json::from_str(value.as_str().unwrap_or_default()).unwrap_or_default();
        }
    }
}

/// IAM returns policy documents as JSON in the encoding of URLs.
fn encode_documents(output: &mut Value) {
    for (name, value) in output.as_object_mut().into_iter().flatten() {
        if name.ends_with("Document") {
            *value = json!(form_urlencoded::byte_serialize(value.to_string().as_bytes()).collect::<String>());
        }
        encode_documents(value);
    }
}
