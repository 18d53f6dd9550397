//! The handlers of the resource types behind Cloud Control.

use cdkd_core::{schema, services};
use serde_json::{Value, json};

use crate::aws::cloud::{Actor, Operation, text};
use crate::aws::cloud_control::{Call, Ended, ResourceHandlers};
use crate::aws::faults::{Failing, FaultTiming};
use crate::lifecycle::cloud::{Cloud, Key, key, schema_of};
use crate::lifecycle::types::{CHECK, FILTER, INVALID, ROLE, ROLE_POLICY};

impl ResourceHandlers for Cloud {
    fn read(&self, type_name: &str, identifier: &str) -> Option<Value> {
        self.model(&key(type_name, identifier))
    }

    fn handle(&mut self, actor: &Actor, call: &Call<'_>, failing: Option<Failing>) -> Ended {
        self.admit(actor);
        let (identifier, code) = carry_out(self, call, failing);
        Ended { identifier, error: code.map(|code| (code.to_owned(), "the handler has failed".to_owned())) }
    }
}

/// Returns the identifier in the response to a request, and the code if it has failed.
fn carry_out(
    cloud: &mut Cloud,
    call: &Call<'_>,
    failing: Option<Failing>,
) -> (Option<String>, Option<&'static str>) {
    let Call { operation, type_name, identifier, document } = call;
    let own = key(type_name, identifier);
    let code = failing.map(|failing| failing.code(*operation == Operation::Update));
    let timing = failing.map(|failing| failing.timing);
    let is_partial = timing == Some(FaultTiming::Midway);
    // The response to a create echoes the name.
    let echo = schema::identifier(&schema_of(type_name), document)
        .or_else(|| Some(cloud.namesake(type_name, document)?.1));
    if timing == Some(FaultTiming::Early) || document.to_string().contains(INVALID) {
        return (echo, code.or(Some("InvalidRequest")));
    }
    let refused = match operation {
        Operation::Delete if is_partial => {
            set_policies(cloud, &own, &Value::Null);
            None
        }
        Operation::Delete => cloud.delete(&own).is_none().then_some("NotFound"),
        Operation::Create if cloud.namesake(type_name, document).is_some() => {
            return (echo, code.or(Some("AlreadyExists")));
        }
        Operation::Create if cloud.lacks_parent(type_name, document) => return (echo, Some("NotFound")),
        Operation::Create => {
            let mut properties = document.clone();
            let policies = properties["Policies"].take();
            if is_partial {
                // Some handlers tag a resource only after they have made it.
                properties["Tags"].take();
            }
            let identifier = cloud.create(type_name, properties);
            set_policies(cloud, &key(type_name, &identifier), &policies);
            return (Some(identifier), code);
        }
        Operation::Update => patch(cloud, &own, document, is_partial).err(),
    };
    (Some(own.1), refused.or(code))
}

/// Applies a patch to the model of a thing, as Cloud Control does.
fn patch(cloud: &mut Cloud, own: &Key, patch: &Value, is_partial: bool) -> Result<(), &'static str> {
    let model = cloud.model(own).ok_or("NotFound")?;
    // These stand for the types that only CloudFormation can update.
    if [CHECK, FILTER].contains(&own.0.as_str()) {
        return Err("InvalidRequest");
    }

    let schema = schema_of(&own.0);
    let operations = patch.as_array().ok_or("ValidationException")?;
    if operations.iter().any(|operation| {
        operation["op"] == "remove"
            && schema::patched(operation).is_some_and(|name| model.get(&name).is_none())
    }) {
        return Err("ValidationException");
    }
    let mut fixed = schema.create_only.iter().chain(&schema.conditional_create_only);
    if fixed.any(|path| path.differs(&model, &services::patched(&model, patch))) {
        return Err("NotUpdatable");
    }
    for operation in operations.iter().take(if is_partial { 1 } else { usize::MAX }) {
        match schema::patched(operation).unwrap_or_default().as_str() {
            "Policies" => set_policies(cloud, own, &operation["value"]),
            name => drop(cloud.change(own, |known| known[name] = operation["value"].clone())),
        }
    }
    Ok(())
}

/// Gives a role these inline policies, and no others.
fn set_policies(cloud: &mut Cloud, owner: &Key, wanted: &Value) {
    let (type_name, role) = owner;
    if type_name != ROLE {
        return;
    }
    let there = cloud.policies(role);
    let wanted = wanted.as_array().cloned().unwrap_or_default();
    for gone in
        there.iter().filter(|policy| wanted.iter().all(|kept| kept["PolicyName"] != policy["PolicyName"]))
    {
        cloud.delete(&key(ROLE_POLICY, &format!("{}|{role}", text(gone, "PolicyName"))));
    }
    for mut policy in wanted.into_iter().filter(|policy| !there.contains(policy)) {
        policy["RoleName"] = json!(role);
        cloud.create(ROLE_POLICY, policy);
    }
}
