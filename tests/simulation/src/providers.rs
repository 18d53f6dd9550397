//! The four providers on the cloud in memory, with their faults. Service calls run the code of [`cdkd_core::services`].

use cdkd_core::lifecycle::Pending;
use cdkd_core::provider::single_resource_stack::REFERENCE;
use cdkd_core::provider::{
    Address, Progress, Provider, ProviderKind, ProviderResult, Refused, Sent, Status, call_service, reading,
    refusal,
};
use cdkd_core::services::{self, Operation, ServiceRequest, ServiceResult};
use cdkd_core::value::Node;
use cdkd_core::{Result, schema};
use serde_json::{Value, json};

use crate::app::{INVALID, ROLE, ROLE_POLICY};
use crate::cloud::{Cloud, Key, key, schema_of, text};
use crate::deploy::World;
use crate::scenario::Fault;
use crate::services::refuse;

/// How long an accepted request takes, in milliseconds.
const DURATION: i64 = 200;

pub struct Simulated<'w> {
    pub world: &'w World,
    pub stack: usize,
    pub kind: ProviderKind,
}

/// The identifier in the response to a request, and the code if it has failed.
type Ended = (Option<String>, Option<&'static str>);

fn silence<T>() -> ProviderResult<T> {
    Err(Box::new(Refused { unknown: true, ..*refusal("", "no answer") }))
}

impl Simulated<'_> {
    /// Carries a request to the cloud and its response back. `serve` gets the fault that the network has not taken.
    async fn request<T>(
        &self,
        logical_id: &str,
        what: impl Fn() -> String,
        serve: impl FnOnce(&mut Cloud, Option<Fault>) -> ProviderResult<T>,
    ) -> ProviderResult<T> {
        self.world.travel().await;
        let fault = self.world.next_fault();
        self.world.tell(|| {
            format!("  {logical_id} {} {}", what(), fault.map(|it| format!("=> {it:?}")).unwrap_or_default())
        });
        let response = {
            let mut cloud = self.world.cloud.borrow_mut();
            cloud.caller = (Some(self.stack), logical_id.to_owned());
            match fault {
                Some(Fault::Dropped) => silence(),
                Some(Fault::Throttled) => Err(refusal("Throttling", "")),
                Some(Fault::Unanswered) => serve(&mut cloud, None).map_or_else(|_| silence(), |_| silence()),
                fault => serve(&mut cloud, fault),
            }
        };
        self.world.travel().await;
        response
    }

    async fn ask(&self, logical_id: &str, request: &ServiceRequest) -> ProviderResult<ServiceResult> {
        let serve = |cloud: &mut Cloud, fault| match fault {
            Some(Fault::Before(code) | Fault::Midway(code)) => Ok(Err(refuse(code))),
            // A single request that takes effect and then fails is an internal error of the service.
            Some(_) => cloud.serve(request).map_or_else(|_| silence(), |_| silence()),
            None => Ok(cloud.serve(request)),
        };
        match self.request(logical_id, || format!("{} {}", request.action, request.input), serve).await {
            Err(refused) if refused.throttled => Ok(Err(refuse("Throttling"))),
            response => response,
        }
    }

    fn progress(&self, token: &str) -> Progress {
        let (since, mut progress) = self.world.requests.borrow()[token].clone();
        if self.world.clock.now() < since + DURATION {
            progress.status = Status::InProgress;
        }
        progress
    }

    fn carry_out(
        &self,
        cloud: &mut Cloud,
        call: Sent<'_>,
        (body, desired): (Value, Value),
        fault: Option<Fault>,
    ) -> Ended {
        let (operation, type_name) = (call.intent.operation, call.intent.type_name.as_str());
        let own = key(type_name, call.intent.identifier.as_deref().unwrap_or_default());
        let code = match fault {
            Some(Fault::Before("NotUpdatable")) if operation != Operation::Update => Some("InvalidRequest"),
            Some(Fault::Before(code) | Fault::Midway(code) | Fault::After(code)) => Some(code),
            _ => None,
        };
        // CloudFormation undoes what has failed. Nobody could tell that a handler has deleted although it says otherwise.
        let is_atomic = self.kind == ProviderKind::SingleResourceStack
            || self.kind == ProviderKind::Custom && operation == Operation::Delete;
        let is_invalid = desired.as_object().is_some_and(|it| it.values().any(|value| value == INVALID));
        let echo = schema::identifier(&schema_of(type_name), &body)
            .or_else(|| Some(cloud.namesake(type_name, &body)?.1));
        if matches!(fault, Some(Fault::Before(_))) || code.is_some() && is_atomic || is_invalid {
            return (echo, code.or(Some("InvalidRequest")));
        }
        let is_partial = matches!(fault, Some(Fault::Midway(_)));
        let refused = match (self.kind, operation) {
            (_, Operation::Delete) if is_partial => {
                set_policies(cloud, &own, &Value::Null);
                None
            }
            (_, Operation::Delete) => cloud.delete(&own).is_none().then_some("NotFound"),
            (ProviderKind::Custom, _) => {
                let properties = body["ResourceProperties"].clone();
                match cloud.objects.get(&own).filter(|it| it.properties["Key"] == properties["Key"]) {
                    Some(_) => cloud.change(&own, |known| *known = properties).and(None),
                    None if code.is_some() && operation == Operation::Update => None,
                    None => return (Some(cloud.create(type_name, properties)), code),
                }
            }
            (_, Operation::Create) if cloud.namesake(type_name, &body).is_some() => {
                return (echo, code.or(Some("AlreadyExists")));
            }
            (_, Operation::Create) if cloud.lacks_parent(type_name, &body) => {
                return (echo, Some("NotFound"));
            }
            (_, Operation::Create) => {
                let mut properties = body;
                let policies = properties["Policies"].take();
                if is_partial {
                    // Some handlers tag a resource only after they have made it.
                    properties["Tags"].take();
                }
                let identifier = cloud.create(type_name, properties);
                set_policies(cloud, &key(type_name, &identifier), &policies);
                return (Some(identifier), code);
            }
            (_, Operation::Update) => patch(cloud, &own, &body, is_partial).err(),
        };
        (Some(own.1), refused.or(code))
    }
}

/// Applies a patch to the model of a thing, as Cloud Control does.
fn patch(
    cloud: &mut Cloud,
    own: &Key,
    patch: &Value,
    is_partial: bool,
) -> std::result::Result<(), &'static str> {
    let (model, schema) = (cloud.model(own).ok_or("NotFound")?, schema_of(&own.0));
    let operations = patch.as_array().ok_or("ValidationException")?;
    if operations
        .iter()
        .any(|it| it["op"] == "remove" && schema::patched(it).is_some_and(|name| model.get(&name).is_none()))
    {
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
fn set_policies(cloud: &mut Cloud, (type_name, role): &Key, wanted: &Value) {
    if type_name != ROLE {
        return;
    }
    let (there, wanted) = (cloud.policies(role), wanted.as_array().cloned().unwrap_or_default());
    for gone in there.iter().filter(|it| wanted.iter().all(|kept| kept["PolicyName"] != it["PolicyName"])) {
        cloud.delete(&key(ROLE_POLICY, &format!("{}|{role}", text(gone, "PolicyName"))));
    }
    for mut policy in wanted.into_iter().filter(|it| !there.contains(it)) {
        policy["RoleName"] = json!(role);
        cloud.create(ROLE_POLICY, policy);
    }
}

impl Provider for Simulated<'_> {
    fn send<'a>(&'a self, call: Sent<'a>) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(async move {
            let (states, intent, token) = (call.states()?, call.intent, &call.intent.client_token);
            if self.kind == ProviderKind::Service {
                if call.again && intent.operation == Operation::Create {
                    self.world.cloud.borrow_mut().concede(self.stack, &intent.type_name, &states.desired);
                }
                let task = call.task(&states, self.world.place());
                return Ok(call_service(&task, services::next, async |request, _| {
                    self.ask(&intent.logical_id, request).await
                })
                .await);
            }
            let body = Node::from_document(&intent.body)?.stored().unwrap_or_default();
            let what = || {
                format!(
                    "{} {} {} {}",
                    intent.operation.name(),
                    intent.type_name,
                    json!(intent.identifier),
                    intent.body
                )
            };
            let serve = |cloud: &mut Cloud, fault| {
                self.world.requests.borrow_mut().entry(token.clone()).or_insert_with(|| {
                    let (identifier, code) = self.carry_out(cloud, call, (body, states.desired), fault);
                    let model = match self.kind {
                        ProviderKind::SingleResourceStack => Some(json!({ REFERENCE: identifier })),
                        _ => identifier.as_ref().and_then(|it| cloud.model(&key(&intent.type_name, it))),
                    };
                    let code = code.map(|code| {
                        if self.kind == ProviderKind::Custom && code != "NotFound" {
                            "HandlerFailed"
                        } else {
                            code
                        }
                    });
                    let ended = code.map_or(Status::Success, |code| Status::Failed {
                        code: code.to_owned(),
                        message: String::new(),
                    });
                    (
                        self.world.clock.now(),
                        Progress {
                            request_token: token.clone(),
                            status: ended,
                            identifier,
                            model,
                            retry_after: None,
                        },
                    )
                });
                Ok(self.progress(token))
            };
            Ok(self.request(&intent.logical_id, what, serve).await)
        })
    }

    fn poll<'a>(&'a self, request_token: &'a str) -> Pending<'a, Result<ProviderResult<Progress>>> {
        Box::pin(async move { Ok(Ok(self.progress(request_token))) })
    }

    fn read<'a>(
        &'a self,
        Address { type_name, identifier, .. }: Address<'a>,
    ) -> Pending<'a, ProviderResult<Option<Value>>> {
        Box::pin(self.request(
            "",
            move || format!("read {type_name} {identifier}"),
            move |cloud, fault| match fault {
                Some(Fault::Before(code)) => Err(refusal(code, "")),
                Some(_) => silence(),
                None => Ok(cloud.model(&key(type_name, identifier))),
            },
        ))
    }

    fn find_existing<'a>(
        &'a self,
        type_name: &'a str,
        desired: &'a Value,
    ) -> Pending<'a, ProviderResult<Option<String>>> {
        Box::pin(async move {
            let task = reading(self.world.place(), (type_name, ""), desired);
            let found = call_service(&task, services::next_of_existence_check, async |request, _| {
                self.ask("", request).await
            })
            .await?;
            Ok(found.identifier.filter(|identifier| !identifier.is_empty()))
        })
    }
}
