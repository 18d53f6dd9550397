//! The handlers of the resource types behind Cloud Control.

use cdkd_core::direct_calls::patched;
use cdkd_core::schema;
use serde_json::{Value, json};

use super::cloud::{Actor, Cloud, Operation, Refusal, text};
use super::faults::{Failing, FaultTiming, MESSAGE};
use super::services::denial;
use super::types::{
    CHECK, FILTER, INVALID, NAMESPACE, ROLE, ROLE_POLICY, SUBSCRIPTION, id_of, identifier_in, schema_of,
};

/// These stand for the types that only CloudFormation can update, because Cloud Control refuses what it has read.
const UNPATCHABLE: [&str; 2] = [CHECK, FILTER];

pub struct Call<'c> {
    pub operation: Operation,
    pub type_name: &'c str,
    pub identifier: &'c str,
    /// The desired state of a create, or the patch of an update.
    pub document: Value,
}

pub struct Ended {
    pub identifier: Option<String>,
    /// The code and the message, if the handler has failed.
    pub error: Option<(String, String)>,
}

pub fn handle(cloud: &mut Cloud, actor: &Actor, call: &Call<'_>, failing: Option<Failing>) -> Ended {
    let Call { operation, type_name, document, .. } = call;
    let timing = failing.map(|failing| failing.timing);
    let fault = failing.map(|failing| {
        let code = failing.code(*operation == Operation::Update);
        (code.to_owned(), MESSAGE.to_owned())
    });

    // The response to a create echoes the name, also if it fails. SNS also returns the id of an existing subscription, whereas API
    // Gateway refuses a second route without naming the first.
    let namesake = cloud
        .namesake(type_name, document)
        .filter(|_| *type_name == SUBSCRIPTION)
        .map(|id| identifier_in(&id).to_owned());
    let echo = schema::identifier(&schema_of(type_name), document).or(namesake);
    if timing == Some(FaultTiming::Early) {
        return Ended { identifier: echo, error: fault };
    }

    match carry_out(cloud, actor, call, timing == Some(FaultTiming::Midway)) {
        Ok(id) => {
            if *operation == Operation::Create && fault.is_some() {
                cloud.left_by_failed_creates.extend(cloud.resources.get(&id).map(|resource| resource.serial));
            }
            Ended { identifier: Some(identifier_in(&id).to_owned()), error: fault }
        }
        Err(Refusal::AlreadyExists) if fault.is_some() => Ended { identifier: echo, error: fault },
        Err(Refusal::InvalidRequest)
            if *operation == Operation::Update
                && UNPATCHABLE.contains(type_name)
                && !document.to_string().contains(INVALID) =>
        {
            let message = format!(
                "Model validation failed (#: extraneous key [ReadBack] is not permitted): {document}"
            );
            Ended { identifier: echo, error: Some(("InvalidRequest".to_owned(), message)) }
        }
        Err(refusal) => Ended { identifier: echo, error: Some(error_for(refusal, actor, document)) },
    }
}

fn error_for(refusal: Refusal, actor: &Actor, document: &Value) -> (String, String) {
    let is_invalid = matches!(refusal, Refusal::NoAsset | Refusal::InUse);
    let code = if is_invalid { Refusal::InvalidRequest } else { refusal };
    let why = if refusal == Refusal::AccessDenied { denial(actor) } else { format!("{refusal:?}") };

    // AWS repeats what it was sent.
    (format!("{code:?}"), format!("{why}: {document}"))
}

/// Returns the id of the resource.
fn carry_out(cloud: &mut Cloud, actor: &Actor, call: &Call<'_>, is_partial: bool) -> Result<String, Refusal> {
    let Call { operation, type_name, identifier, document } = call;
    if document.to_string().contains(INVALID) {
        return Err(Refusal::InvalidRequest);
    }

    let id = id_of(type_name, identifier);
    match operation {
        Operation::Create => return create(cloud, actor, type_name, document.clone(), is_partial),
        Operation::Update => update(cloud, actor, &id, document, is_partial)?,
        Operation::Delete if *type_name == NAMESPACE => panic!("{id} is deleted without its last snapshot"),
        Operation::Delete if is_partial => set_policies(cloud, actor, &id, &Value::Null)?,
        Operation::Delete => cloud.delete(actor, &id)?,
    }
    Ok(id)
}

fn create(
    cloud: &mut Cloud,
    actor: &Actor,
    type_name: &str,
    mut properties: Value,
    is_partial: bool,
) -> Result<String, Refusal> {
    let policies = properties["Policies"].take();
    if is_partial {
        // Some handlers tag a resource only after they have made it.
        properties["Tags"].take();
    }

    let id = cloud.create(actor, type_name, properties)?;
    set_policies(cloud, actor, &id, &policies)?;
    Ok(id)
}

/// Applies a patch to the model of a resource, as Cloud Control does.
fn update(
    cloud: &mut Cloud,
    actor: &Actor,
    id: &str,
    patch: &Value,
    is_partial: bool,
) -> Result<(), Refusal> {
    let operations = patch.as_array().ok_or(Refusal::ValidationException)?;
    if let Some(model) = cloud.model(id) {
        check_patch(&cloud.resources[id].type_name, &model, operations)?;
    }

    let applied = operations.iter().take(if is_partial { 1 } else { usize::MAX }).cloned();
    let (of_policies, own): (Vec<_>, Vec<_>) = applied
        .partition(|operation| schema::patched_property(operation).is_some_and(|name| name == "Policies"));

    cloud.update(actor, id, |properties| *properties = patched(properties, &own.into()))?;
    for operation in of_policies {
        set_policies(cloud, actor, id, &operation["value"])?;
    }
    Ok(())
}

fn check_patch(type_name: &str, model: &Value, operations: &[Value]) -> Result<(), Refusal> {
    if UNPATCHABLE.contains(&type_name) {
        return Err(Refusal::InvalidRequest);
    }

    let removals = operations.iter().filter(|operation| operation["op"] == "remove");
    if removals.filter_map(schema::patched_property).any(|name| model.get(&name).is_none()) {
        return Err(Refusal::ValidationException);
    }

    let schema = schema_of(type_name);
    let wanted = patched(model, &json!(operations));
    let mut fixed = schema.create_only.iter().chain(&schema.conditional_create_only);
    if fixed.any(|path| path.differs(model, &wanted)) {
        return Err(Refusal::NotUpdatable);
    }
    Ok(())
}

/// Gives a resource these inline policies and no others, if it is a role.
fn set_policies(cloud: &mut Cloud, actor: &Actor, id: &str, wanted: &Value) -> Result<(), Refusal> {
    if cloud.resources.get(id).is_none_or(|resource| resource.type_name != ROLE) {
        return Ok(());
    }

    let role = identifier_in(id);
    let present = cloud.policies(role);
    let wanted = wanted.as_array().cloned().unwrap_or_default();

    for policy in &present {
        let name = text(policy, "PolicyName");
        if wanted.iter().all(|kept| kept["PolicyName"] != name) {
            cloud.delete(actor, &id_of(ROLE_POLICY, &format!("{name}|{role}")))?;
        }
    }
    for mut policy in wanted.into_iter().filter(|policy| !present.contains(policy)) {
        policy["RoleName"] = json!(role);
        cloud.put(actor, ROLE_POLICY, policy)?;
    }
    Ok(())
}
