//! Creates, changes and deletes resources through the APIs of their own services.
//!
//! Cloud Control runs CloudFormation's resource handlers. Some handlers wait for a fixed time after the resource is
//! usable: half a minute for a queue, a minute for a rule. For these types cdkd makes *direct calls* to the service.
//! Everything else goes through Cloud Control, including a resource with a property that its type's file does not know.
//! Either way can change and delete what the other has created.
//! `docs/contributing/decisions/call-services-that-wait.md` says more.
//!
//! Cloud Control does not support some types at all. For these, the service is the only way
//! ([`lacks_cloud_control`]).
//!
//! Each type has a file that makes its calls as plain sequential code, but does no I/O. [`next`] runs that code with
//! the responses so far. `Calls::call` returns the next of these responses. If none is left, the code stops with the
//! request to send, and later runs again from its beginning with one more response. So it is a pure function, and a run
//! that has died makes the same calls again. `call_service` in `provider/interface.rs` calls `next` in a loop, and
//! `shared/aws/src/providers/service_apis.rs` sends the requests.
//!
//! For example, the create of a log group with a retention runs three times. Without responses, it stops at
//! `CreateLogGroup`. With one response, it gets past that call and stops at `PutRetentionPolicy`. With two, it runs to
//! its end.
//!
//! A request declares whether it may be sent twice: `Iam.idempotent("GetRole")` is repeated if its response is lost,
//! and `Iam.action("CreateRole")` is not. The whole create is then tried again, as a *repeat*. A repeat recognizes the
//! role of the earlier try by its *mark*: the tag `cdkd:token`, whose value is unique to this create.
//!
//! `errors` translates a failure into a code of Cloud Control, by which `protocol::call` decides on a retry. `deletes`
//! has the deletes with a final snapshot. A *model* is the properties and attributes of a resource in one object.
//!
//! A type is registered in one or more of four tables:
//!
//! - `TYPES` has its create, update and delete.
//! - `EVERYDAY_UPDATES` has an update that covers only common changes.
//! - `ONLY` has the read of a type for which the service is the only way.
//! - `EXISTENCE_CHECKS` has a read that precedes the create.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

pub(crate) use self::errors::NOT_STABILIZED;
use self::errors::{ALREADY_EXISTS, NOT_FOUND, UNKNOWN_RESOURCE_CODES};
use crate::name::{Account, Region};
use crate::value::MASK;
use crate::{json, schema};

pub use checkpoint::{Checkpoint, Timeout, Waiting};
pub(crate) use ec2_security_group::{
    EGRESS, default_outbound_rules, is_default_rule, is_same_rule, matches_no_traffic, outbound_rules,
};
pub use errors::handler_code;
pub(crate) use lambda_function::NAME as LAMBDA_FUNCTION;
pub use lambda_function::log_group_of_function;
pub(crate) use lambda_function::may_have_to_be_made_again;
pub use request::{Action, ServiceRequest};

mod api_gateway;
mod api_gateway_deployment;
mod api_gateway_method;
mod api_gateway_resource;
mod api_gateway_v2;
#[cfg(test)]
mod api_tests;
mod checkpoint;
pub mod children;
mod codebuild_project;
pub mod deletes;
pub mod dynamodb_indexes;

mod ec2;
mod ec2_eip;
mod ec2_internet_gateway;
mod ec2_network_acl_entry;
mod ec2_route_table;
mod ec2_security_group;
mod ec2_vpc;
mod errors;
mod events_rule;
#[cfg(test)]
mod existence_tests;
mod iam_inline_policy;
mod iam_instance_profile;
mod iam_role;
mod kms_alias;
mod kms_key;
mod lambda_alias;
mod lambda_function;
mod lambda_permission;
pub(crate) mod lambda_version;
mod logs_log_group;
pub mod rds_changes;
mod request;
mod resource_policy;
mod s3_bucket;
pub mod scheduler_schedule;
mod sns_subscription;
mod sns_topic;
mod sqs_queue;
mod state_machine;
#[cfg(test)]
mod tests;
pub(crate) mod update_scope;
#[cfg(test)]
mod waiting_tests;

/// What a service says when it refuses a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub code: String,
    pub message: String,
}

/// The output of a request, in the form of the service's model, or a refusal.
pub type ServiceResult = Result<Value, Refusal>;

/// One create, update or delete of a resource, which may take several requests.
#[derive(Clone, Copy, Debug)]
pub struct Task<'t> {
    pub type_name: &'t str,
    pub operation: Operation,
    pub account: &'t Account,
    pub region: &'t Region,
    /// The identifier of the resource, in the form that Cloud Control uses. A create has none.
    pub identifier: &'t str,
    /// The properties that the resource has, and the attributes that AWS has set, as the record has them. A
    /// create has none.
    pub before: &'t Value,
    /// The properties that it shall have, with the name and the tags that cdkd gives it.
    pub desired: &'t Value,
    /// Whether this is a repeat: an earlier try may have begun the task, and its response was lost. It does not mean
    /// that [`next`] runs the code again with one more response.
    pub is_repeat: bool,
    /// For the create of a Lambda version: the ARN of the function's latest version before the first try (see `may_return_latest`).
    pub latest_version_before: Option<&'t str>,
    /// The value of the tag `cdkd:token`. It tells whether a resource was made by an earlier try of the same create.
    pub mark: &'t str,
    /// The wait at which the previous poll has stopped. It is `None` until the task has stopped at a wait.
    pub checkpoint: Option<&'t Checkpoint>,
}

/// What the caller has to do next for a task.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    /// Send this request, and call again with its response appended to the others.
    Ask(ServiceRequest),
    /// Like `Ask`, but pause first. It is the previous request again, because the service does not know the new
    /// resource yet.
    AskLater(ServiceRequest),
    /// The service is still at work, for example on a function that is pending. Poll later, with the checkpoint of
    /// `waiting`. `identifier` names the resource if a create has made it, and there is a `model` if its attributes are
    /// known already.
    Wait { identifier: Option<String>, model: Option<Value>, waiting: Waiting },
    /// The resource is as it shall be. `model` has at least the attributes that only AWS knows.
    Done { identifier: String, model: Value },
    /// `code` is one of Cloud Control, or `MalformedPolicyDocument`. `identifier` names the resource if it
    /// exists by now.
    Failed { identifier: Option<String>, code: &'static str, message: String },
    /// Cloud Control has to carry out the task, for example because this module does not know the type or one of its
    /// properties. No request has been sent.
    ByCloudControl,
}

/// Why the code of a type ends early.
enum Stop {
    Ask(ServiceRequest),
    AskLater(ServiceRequest),
    Wait(Waiting),
    Refused(Refusal),
    ByCloudControl,
}

/// The result of a type's code. `?` passes on a [`Stop`], such as a request that has no response yet.
type OrStop<T> = Result<T, Stop>;

/// Returns the next request of a task, or its result, given the responses so far. [`Next::ByCloudControl`] comes only
/// before the first request, so `next(task, &[])` tells whether a task can be a direct call.
pub fn next(task: &Task<'_>, responses: &[ServiceResult]) -> Next {
    if responses.is_empty()
        && let Some(next) = next_for_wrong_json_type(task)
    {
        return next;
    }

    let mut calls = Calls::new(task, responses);
    let result = match task.operation {
        Operation::Create => run_create(&mut calls, task),
        Operation::Update => run_update(&mut calls, task),
        Operation::Delete => run_delete(&mut calls, task).map(|()| Value::Null),
    };
    // `calls.responses` has only the responses that the code has not consumed.
    let has_sent_request = calls.responses.len() < responses.len();
    let is_create_without_id = task.operation == Operation::Create && calls.created_id.is_none();

    match result {
        Ok(attributes) => calls.finished(attributes),
        // The code of a type must hand a task to Cloud Control before its first request. Doing so later is a bug.
        Err(Stop::ByCloudControl) if has_sent_request => Next::Failed {
            identifier: calls.created_id,
            code: "InternalFailure",
            message: "cdkd began this change with the service's own API and could not finish it; deploy \
             again, and report it as a bug if it repeats"
                .to_owned(),
        },
        Err(Stop::Refused(refusal)) if is_create_without_id && has_unknown_creator(responses, &refusal) => {
            Next::Failed {
                identifier: identifier_in(task.type_name, task.desired),
                code: UNKNOWN_OWNER,
                message: format!("{}: {}", refusal.code, refusal.message),
            }
        }
        Err(stop) => calls.stopped(stop),
    }
}

/// Returns what becomes of a task that has a value of the wrong JSON type, or `None` if all values fit the schema.
///
/// For example, the code here would read the text `"true"` as false. Cloud Control converts such a value as
/// CloudFormation does, so it gets the task. If Cloud Control does not support the resource type, the task fails.
fn next_for_wrong_json_type(task: &Task<'_>) -> Option<Next> {
    if task.operation == Operation::Delete {
        return None;
    }
    let type_schema = schema::lookup(task.type_name)?;
    let path = schema::find_misfit(&type_schema, task.desired)?;
    if !lacks_cloud_control(task.type_name) {
        return Some(Next::ByCloudControl);
    }
    let message = format!("the value of the property `{path}` has the wrong type");
    Some(Next::Failed { identifier: None, code: "InvalidRequest", message })
}

/// Returns the attributes of the new resource.
fn run_create(calls: &mut Calls<'_>, task: &Task<'_>) -> OrStop<Value> {
    let service_type = supporting_type(task).ok_or(Stop::ByCloudControl)?;
    let create = service_type.create.ok_or(Stop::ByCloudControl)?;
    create(calls, task.desired)
}

/// Returns the recorded model, with the attributes that the update has changed.
fn run_update(calls: &mut Calls<'_>, task: &Task<'_>) -> OrStop<Value> {
    let change = Change { identifier: task.identifier, before: task.before, desired: task.desired };
    let changed_attributes = if let Some(update) = full_update(task) {
        update(calls, &change)?;
        Map::new()
    } else {
        let update = everyday_update(task.type_name).ok_or(Stop::ByCloudControl)?;
        update(calls, &change)?
    };

    let mut model = task.before.as_object().cloned().unwrap_or_default();
    model.extend(changed_attributes);
    Ok(Value::Object(model))
}

fn run_delete(calls: &mut Calls<'_>, task: &Task<'_>) -> OrStop<()> {
    let service_type = supporting_type(task).ok_or(Stop::ByCloudControl)?;
    let delete = service_type.delete.ok_or(Stop::ByCloudControl)?;
    delete(calls, task.identifier)
}

/// Returns the entry of `TYPES` for a task, if it knows all desired properties.
fn supporting_type(task: &Task<'_>) -> Option<&'static ServiceType> {
    TYPES
        .iter()
        .find(|service_type| service_type.name == task.type_name && service_type.knows_all(task.desired))
}

/// Returns the update from `TYPES`, if it can make the whole change.
fn full_update(task: &Task<'_>) -> Option<Update> {
    let service_type = supporting_type(task)?;
    if service_type.removes_unknown_property(task.before) { None } else { service_type.update }
}

/// Returns the update from `EVERYDAY_UPDATES`. That function itself hands other changes to Cloud Control.
fn everyday_update(type_name: &str) -> Option<EverydayUpdate> {
    let (_, update) = EVERYDAY_UPDATES.iter().find(|(name, _)| *name == type_name)?;
    Some(*update)
}

/// Returns the identifier for Cloud Control that a model contains.
fn identifier_in(type_name: &str, model: &Value) -> Option<String> {
    let type_schema = schema::lookup(type_name)?;
    schema::identifier(&type_schema, model)
}

/// The error code of a create that cannot tell whether an existing resource is its own or somebody else's.
pub(crate) const UNKNOWN_OWNER: &str = "UnknownOwner";

/// Whether a create has found that its resource exists, and has then failed to read who created it. For example,
/// `CreateRole` is refused with `EntityAlreadyExists`, and the `last` refusal denies `GetRole`. An earlier try may have
/// created the role, so the failure has to name it (requirement P2).
fn has_unknown_creator(responses: &[ServiceResult], last: &Refusal) -> bool {
    let says_exists = |refusal: &Refusal| refusal.code.contains(ALREADY_EXISTS);
    !says_exists(last) && responses.iter().any(|response| response.as_ref().is_err_and(says_exists))
}

/// How resources of a type are created, changed and deleted. An operation that is `None` goes through Cloud Control,
/// unless `EVERYDAY_UPDATES` covers it.
struct ServiceType {
    name: &'static str,
    /// The properties that the code knows. A resource with any other property is left to Cloud Control.
    properties: &'static [&'static str],
    /// Creates the resource and returns its attributes.
    create: Option<fn(&mut Calls<'_>, &Value) -> OrStop<Value>>,
    update: Option<Update>,
    /// Deletes the resource with this identifier. It is no error if the resource does not exist.
    delete: Option<fn(&mut Calls<'_>, &str) -> OrStop<()>>,
}

const TYPES: &[ServiceType] = &[
    api_gateway_deployment::TYPE,
    api_gateway_method::TYPE,
    api_gateway_resource::TYPE,
    api_gateway_v2::INTEGRATION,
    api_gateway_v2::ROUTE,
    codebuild_project::TYPE,
    ec2_eip::TYPE,
    ec2_internet_gateway::TYPE,
    ec2_network_acl_entry::TYPE,
    ec2_route_table::ASSOCIATION,
    ec2_route_table::TYPE,
    ec2_security_group::TYPE,
    ec2_vpc::TYPE,
    events_rule::TYPE,
    iam_inline_policy::OF_GROUP,
    iam_inline_policy::OF_ROLE,
    iam_inline_policy::OF_USER,
    iam_instance_profile::TYPE,
    iam_role::TYPE,
    kms_alias::TYPE,
    kms_key::TYPE,
    lambda_function::TYPE,
    lambda_permission::TYPE,
    lambda_version::TYPE,
    logs_log_group::TYPE,
    resource_policy::OF_QUEUE,
    resource_policy::OF_TOPIC,
    s3_bucket::TYPE,
    sns_subscription::TYPE,
    sns_topic::TYPE,
    sqs_queue::TYPE,
];

type Update = fn(&mut Calls<'_>, &Change<'_>) -> OrStop<()>;

/// Updates a resource, and returns the attributes that have changed.
type EverydayUpdate = fn(&mut Calls<'_>, &Change<'_>) -> OrStop<Map<String, Value>>;

/// The types for which only the most common updates are direct calls, such as new code for a function.
const EVERYDAY_UPDATES: &[(&str, EverydayUpdate)] = &[
    (api_gateway_deployment::STAGE, api_gateway_deployment::move_stage),
    (lambda_alias::NAME, lambda_alias::update),
    (lambda_function::NAME, lambda_function::update),
    (state_machine::NAME, state_machine::update),
];

/// What is needed beside the [`ServiceType`] of a type that Cloud Control does not support.
struct ServiceOnly {
    name: &'static str,
    /// The known members of nested objects, as in `("PortRange", "From To")`. The first text is the property whose value is the
    /// object or a list of such objects. The second has the members, separated by spaces.
    objects: &'static [(&'static str, &'static str)],
    /// Whether the resource with this identifier exists.
    exists: fn(&mut Calls<'_>, &str) -> OrStop<bool>,
    /// Returns the identifier from the physical id that CloudFormation has given a resource, and from its properties.
    identifier: fn(&str, &Value) -> String,
    /// Returns the attributes of an existing resource, from its identifier.
    attributes: fn(&Calls<'_>, &str) -> Value,
}

/// The types for which the API of their service is the only way, because Cloud Control does not support them.
const ONLY: &[ServiceOnly] = &[codebuild_project::ONLY, ec2_network_acl_entry::ONLY];

/// How to find an existing resource that a create would overwrite or take over. For example, `PutRolePolicy` silently
/// overwrites a policy of the same name. A type needs such a check if its create cannot recognize its own resource by
/// the tag [`MARK`].
struct ExistenceCheck {
    name: &'static str,
    /// Returns the identifier of what exists in the place of a resource with these properties.
    find: fn(&mut Calls<'_>, &Value) -> OrStop<Option<String>>,
}

const EXISTENCE_CHECKS: &[ExistenceCheck] = &[
    ec2_network_acl_entry::EXISTENCE_CHECK,
    iam_inline_policy::EXISTS_ON_GROUP,
    iam_inline_policy::EXISTS_ON_ROLE,
    iam_inline_policy::EXISTS_ON_USER,
    kms_alias::EXISTENCE_CHECK,
    resource_policy::EXISTS_ON_QUEUE,
    resource_policy::EXISTS_ON_TOPIC,
    s3_bucket::EXISTENCE_CHECK,
    sns_subscription::EXISTENCE_CHECK,
];

/// Whether a type is in `EXISTENCE_CHECKS`, so that a read has to precede its create. The children of an API have a
/// similar read, for which this is false: see `children::needs_vacancy`. The creates of most other types refuse an
/// existing resource that lacks their tag.
pub(crate) fn has_existence_check(type_name: &str) -> bool {
    EXISTENCE_CHECKS.iter().any(|check| check.name == type_name)
}

/// Whether the service may answer a create with a resource that exists already. `PublishVersion` of Lambda returns the
/// latest version if the function has not changed, and a version has no mark. So [`next_of_existence_check`] finds the
/// latest version, and the journal stores it before the create is sent.
pub(crate) fn may_return_latest(type_name: &str) -> bool {
    type_name == lambda_version::LATEST_VERSION_CHECK.name
}

/// Returns the region that a task for [`next_of_existence_check`] must have, if the properties decide it. A subscription
/// is in the region of its topic, which need not be that of its stack.
pub fn region_of_existence_check(type_name: &str, desired: &Value) -> Option<Region> {
    if type_name == sns_subscription::TYPE.name { sns_subscription::region(desired) } else { None }
}

/// Like [`next`], but checks whether the resource that `task.desired` describes exists already. All requests only read.
/// `task.region` must be the result of [`region_of_existence_check`], if that returns a region.
///
/// At the end, the model is `{}` and the identifier is that of the resource. The model is `Null` if the
/// resource or its parent does not exist. Only the properties that name the resource count, so the check also
/// serves a create through Cloud Control.
pub fn next_of_existence_check(task: &Task<'_>, responses: &[ServiceResult]) -> Next {
    let mut checks = EXISTENCE_CHECKS
        .iter()
        .chain(children::VACANCY_CHECKS)
        .chain([&lambda_version::LATEST_VERSION_CHECK]);
    let Some(check) = checks.find(|check| check.name == task.type_name) else {
        return Next::ByCloudControl;
    };
    let mut calls = Calls::new(task, responses);
    match (check.find)(&mut calls, task.desired) {
        Ok(Some(identifier)) => Next::Done { identifier, model: json!({}) },
        Ok(None) => Next::Done { identifier: String::new(), model: Value::Null },
        Err(stop) => calls.stopped(stop),
    }
}

/// Returns each type that this module knows, with the properties that it knows of it.
pub fn types() -> impl Iterator<Item = (&'static str, &'static [&'static str])> {
    TYPES.iter().map(|known| (known.name, known.properties))
}

/// Whether a type is in `TYPES`, so that at least some of its operations can be direct calls. [`can_create_directly`] also checks
/// the properties.
pub fn supports_type(type_name: &str) -> bool {
    TYPES.iter().any(|known| known.name == type_name)
}

/// Whether the most common updates of a type are direct calls, while its other updates go through Cloud Control.
pub fn has_everyday_updates(type_name: &str) -> bool {
    everyday_update(type_name).is_some()
}

/// Whether old versions of cdkd, whose journals name no provider, sent all calls for this type to Cloud Control.
/// `protocol/migration.rs` needs this to find the provider of an open call in such a journal.
pub(crate) fn was_left_to_cloud_control(type_name: &str) -> bool {
    let added_later = [lambda_version::TYPE, resource_policy::OF_QUEUE, resource_policy::OF_TOPIC];
    has_everyday_updates(type_name)
        || children::is_child(type_name)
        || added_later.iter().any(|known| known.name == type_name)
}

/// Whether Cloud Control does not support this type, so that the API of its service is the only way.
pub fn lacks_cloud_control(type_name: &str) -> bool {
    ONLY.iter().any(|only| only.name == type_name)
}

/// For a type that only its service supports, returns the path of a property that this module does not know, and so
/// cannot set.
pub(crate) fn unknown_property(type_name: &str, properties: &Value) -> Option<String> {
    let only = ONLY.iter().find(|only| only.name == type_name)?;
    let service_type = TYPES.iter().find(|service_type| service_type.name == type_name)?;
    for (name, value) in properties.as_object()? {
        if !service_type.properties.contains(&name.as_str()) {
            return Some(name.clone());
        }
        if let Some(path) = only.unknown_member(name, value) {
            return Some(format!("{name}.{path}"));
        }
    }
    None
}

impl ServiceOnly {
    /// Returns the path of the first unknown member, at any depth, in the value of a property.
    fn unknown_member(&self, property: &str, value: &Value) -> Option<String> {
        if let Value::Array(items) = value {
            return items.iter().find_map(|item| self.unknown_member(property, item));
        }

        let known_members = self.members_of(property);
        for (member, member_value) in value.as_object()? {
            if !known_members.split(' ').any(|known| known == member) {
                return Some(member.clone());
            }
            if let Some(path) = self.unknown_member(member, member_value) {
                return Some(format!("{member}.{path}"));
            }
        }
        None
    }

    /// Returns the known members of a property, separated by spaces.
    fn members_of(&self, property: &str) -> &'static str {
        match self.objects.iter().find(|(name, _)| *name == property) {
            Some(&(_, members)) => members,
            None => "",
        }
    }
}

/// Like [`next`], but reads a resource whose type Cloud Control does not support. The final model is `Null` if it does
/// not exist.
pub fn next_of_read(task: &Task<'_>, responses: &[ServiceResult]) -> Next {
    let Some(only) = ONLY.iter().find(|only| only.name == task.type_name) else {
        return Next::ByCloudControl;
    };
    let mut calls = Calls::new(task, responses);
    match (only.exists)(&mut calls, task.identifier) {
        Ok(exists) => {
            let model = if exists { (only.attributes)(&calls, task.identifier) } else { Value::Null };
            Next::Done { identifier: task.identifier.to_owned(), model }
        }
        Err(stop) => calls.stopped(stop),
    }
}

/// Returns the identifier of a resource whose type Cloud Control does not support, or `None` for any other type. `physical_id` may be
/// one that CloudFormation has made up.
pub(crate) fn identifier_without_cloud_control(
    type_name: &str,
    physical_id: &str,
    properties: &Value,
) -> Option<String> {
    ONLY.iter().find(|only| only.name == type_name).map(|only| (only.identifier)(physical_id, properties))
}

/// Returns the properties that a resource has after a patch. cdkd patches whole properties only.
pub fn patched(before: &Value, patch: &Value) -> Value {
    let mut after = before.as_object().cloned().unwrap_or_default();
    for operation in patch.as_array().into_iter().flatten() {
        let Some(property) = schema::patched_property(operation) else { continue };
        if operation["op"] != "remove"
            && let Some(value) = operation.get("value")
        {
            after.insert(property, value.clone());
        } else {
            after.shift_remove(&property);
        }
    }
    Value::Object(after)
}

/// Whether a resource with these properties is created through the API of its service.
pub fn can_create_directly(type_name: &str, properties: &Value) -> bool {
    TYPES.iter().any(|known| known.name == type_name && known.create.is_some() && known.knows_all(properties))
}

impl ServiceType {
    fn knows_all(&self, properties: &Value) -> bool {
        has_only(properties, self.properties)
    }

    /// Whether an update removes a property that only Cloud Control knows, such as the `DataProtectionPolicy` of a
    /// topic. The caller has checked that all desired properties are known, so an unknown property in `before` is being
    /// removed. Attributes such as `Arn` are in `before` too, but do not count.
    ///
    /// The result is false for a type without a schema, and for a type that Cloud Control could not update either.
    fn removes_unknown_property(&self, before: &Value) -> bool {
        let Some(schema) = schema::lookup(self.name) else {
            return false;
        };
        if lacks_cloud_control(self.name) {
            return false;
        }
        property_names(before).any(|name| {
            !self.properties.contains(&name) && !schema.is_read_only(&schema::PropertyPath::new([name]))
        })
    }
}

/// How often a request is sent again, with pauses of a second, while the service does not know a new resource. For
/// example, EC2 may answer `InvalidGroup.NotFound` right after `CreateSecurityGroup`. These retries happen within the
/// task. A repeat of the whole create might not find the group either, and would make a second one.
const MAX_NOT_FOUND_RETRIES: u32 = 12;

/// The calls of one task, with the responses so far.
struct Calls<'c> {
    task: &'c Task<'c>,
    /// The responses that the code has not consumed yet. Each call takes the next one.
    responses: std::slice::Iter<'c, ServiceResult>,
    /// The identifier of the resource, once a create has made it. The code of a type sets it before its further calls.
    /// A failure then reports it, so that the resource can be cleaned up, and a call that does not find the resource
    /// yet is repeated.
    created_id: Option<String>,
    /// The attributes of the new resource, if they are known while the create still waits.
    early_attributes: Option<Value>,
    /// How often this pass of the code has reached `begin_and_wait`. That numbers the checkpoints.
    waits: u32,
}

impl<'c> Calls<'c> {
    fn new(task: &'c Task<'c>, responses: &'c [ServiceResult]) -> Self {
        Self { task, responses: responses.iter(), created_id: None, early_attributes: None, waits: 0 }
    }

    /// Returns the desired properties with these attributes. For an update, `attributes` is the whole recorded model.
    /// So the result has the recorded value of each property that was set before, and not the desired one.
    fn model(&self, attributes: Value) -> Value {
        let mut model = self.task.desired.clone();
        if let (Some(model), Value::Object(attributes)) = (model.as_object_mut(), attributes) {
            model.extend(attributes);
        }
        model
    }

    /// Whether an earlier try may have made the resource, although this try of the create was refused. That is possible
    /// in every repeat. Throttling does not count, because a throttled create is simply sent again.
    fn may_hide_earlier_try(&self, refusal: &Refusal) -> bool {
        self.task.is_repeat && handler_code(refusal) != "Throttling"
    }

    /// Returns the result of a task whose code has run to its end.
    fn finished(&self, attributes: Value) -> Next {
        let model = self.model(attributes);
        let identifier = match self.task.operation {
            Operation::Create => identifier_in(self.task.type_name, &model).unwrap_or_default(),
            Operation::Update | Operation::Delete => self.task.identifier.to_owned(),
        };
        Next::Done { identifier, model }
    }

    /// Returns what follows after the code has ended early.
    fn stopped(self, stop: Stop) -> Next {
        match stop {
            Stop::Ask(request) => Next::Ask(request),
            Stop::AskLater(request) => Next::AskLater(request),
            Stop::Wait(waiting) => {
                let model = self.early_attributes.clone().map(|attributes| self.model(attributes));
                Next::Wait { identifier: self.created_id, model, waiting }
            }
            Stop::ByCloudControl => Next::ByCloudControl,
            Stop::Refused(refusal) => Next::Failed {
                identifier: self.created_id,
                code: handler_code(&refusal),
                message: format!("{}: {}", refusal.code, refusal.message),
            },
        }
    }

    /// Calls an action and returns its output. Any refusal fails the task.
    fn call(&mut self, action: Action, input: Value) -> OrStop<Value> {
        self.call_or_refusal(action, input)?.map_err(Stop::Refused)
    }

    /// Calls an action, and returns its output or its refusal. An action on a resource that this task has just created
    /// is repeated while the service does not know the resource yet.
    fn call_or_refusal(&mut self, action: Action, input: Value) -> OrStop<ServiceResult> {
        let is_on_new_resource = self.created_id.is_some() && self.task.operation == Operation::Create;
        // Each retry has left a response of its own. So one call consumes all of its "not found" responses, and then
        // returns the response that follows them.
        let mut retries = 0;
        for response in &mut self.responses {
            let may_retry = is_on_new_resource && retries < MAX_NOT_FOUND_RETRIES;
            if may_retry && says_resource_is_unknown(response) {
                retries += 1;
            } else {
                return Ok(response.clone());
            }
        }

        // No response is left for this call, so the code stops, and the caller of `next` sends the request.
        let request = action.with(input);
        Err(if retries > 0 { Stop::AskLater(request) } else { Stop::Ask(request) })
    }

    /// Calls an action and returns its output, or `None` if AWS refuses it with one of the `expected` codes.
    fn try_call(&mut self, action: Action, input: Value, expected: &[&str]) -> OrStop<Option<Value>> {
        match self.call_or_refusal(action, input)? {
            Err(refusal) if expected.contains(&refusal.code.as_str()) => Ok(None),
            response => response.map(Some).map_err(Stop::Refused),
        }
    }

    /// Calls an action whose output is not needed. The `tolerated` error codes are no failure. Usually they say that
    /// the thing to remove is gone already.
    fn call_tolerating(&mut self, action: Action, input: Value, tolerated: &[&str]) -> OrStop<()> {
        self.try_call(action, input, tolerated).map(drop)
    }

    /// Fails unless a resource that exists already was made by an earlier try of this create. `tags` are those of the
    /// resource, as a list or as an object.
    fn must_be_from_earlier_try(&self, tags: &Value) -> OrStop<()> {
        let tag_in_list = tags.as_array().and_then(|list| list.iter().find(|tag| tag["Key"] == MARK));
        let mark = match tag_in_list {
            Some(tag) => &tag["Value"],
            None => &tags[MARK],
        };
        if mark == self.task.mark {
            return Ok(());
        }
        Err(made_by_others())
    }

    /// Returns the ARN of a resource in the account and region of the stack.
    fn arn(&self, service: &str, resource: &str) -> String {
        let Task { account, region, .. } = self.task;
        format!("arn:{}:{service}:{region}:{account}:{resource}", region.partition().name)
    }
}

fn says_resource_is_unknown(response: &ServiceResult) -> bool {
    response.as_ref().is_err_and(|refusal| UNKNOWN_RESOURCE_CODES.contains(&refusal.code.as_str()))
}

/// The refusal of a create whose resource exists already, and was not made by an earlier try of it.
fn made_by_others() -> Stop {
    refused(ALREADY_EXISTS, "a resource with this name exists, and this deploy did not create it")
}

/// Returns a refusal that cdkd makes itself. `code` passes through [`handler_code`] like the code of a service.
fn refused(code: &str, message: &str) -> Stop {
    Stop::Refused(Refusal { code: code.to_owned(), message: message.to_owned() })
}

/// The tag by which a create finds its own resource again.
pub const MARK: &str = "cdkd:token";

/// The properties of a resource before and after an update.
struct Change<'c> {
    identifier: &'c str,
    before: &'c Value,
    desired: &'c Value,
}

impl Change<'_> {
    fn affects(&self, property: &str) -> bool {
        self.before.get(property) != self.desired.get(property)
    }

    fn affects_any(&self, properties: &[&str]) -> bool {
        properties.iter().any(|property| self.affects(property))
    }

    /// Whether the template has dropped a property.
    fn removes(&self, property: &str) -> bool {
        self.before.get(property).is_some() && self.desired.get(property).is_none()
    }

    /// Hands the update to Cloud Control unless some of the `supported` properties differ, and no others do.
    /// `name_property` is the property with the resource's name.
    fn must_only_change(&self, type_name: &str, name_property: &str, supported: &[&str]) -> OrStop<()> {
        let schema = schema::lookup(type_name).unwrap_or_default();
        for property in property_names(self.before).chain(property_names(self.desired)) {
            if supported.contains(&property) || !self.affects(property) {
                continue;
            }
            // The record also has the attributes and a generated name. It is no change that the template lacks them.
            let may_be_generated =
                property == name_property || schema.is_read_only(&schema::PropertyPath::new([property]));
            let is_only_in_record = may_be_generated && self.desired.get(property).is_none();
            if !is_only_in_record {
                return Err(Stop::ByCloudControl);
            }
        }
        if self.affects_any(supported) { Ok(()) } else { Err(Stop::ByCloudControl) }
    }

    /// Hands the update to Cloud Control if the template has dropped one of these properties, such as the
    /// `VisibilityTimeout` of a queue. The property then needs its default value, which AWS changes now and then.
    fn must_not_remove(&self, properties: &[&str]) -> OrStop<()> {
        if properties.iter().any(|property| self.removes(property)) {
            Err(Stop::ByCloudControl)
        } else {
            Ok(())
        }
    }

    /// Returns the added and the removed items of a list property, in this order. An item that has changed is in both:
    /// its new form counts as added, and its old form as removed.
    fn added_and_removed_items(&self, property: &str) -> (Vec<Value>, Vec<Value>) {
        let before = items(self.before, property);
        let desired = items(self.desired, property);
        let added = desired.iter().filter(|item| !before.contains(item)).cloned().collect();
        let removed = before.iter().filter(|item| !desired.contains(item)).cloned().collect();
        (added, removed)
    }

    /// Returns the keys of the items that have left a list. `key` is the field that identifies an item, such as `Id`. An
    /// item that has only changed keeps its key, and so does not count.
    fn removed_keys(&self, property: &str, key: &str) -> Vec<Value> {
        let desired = items(self.desired, property);
        let mut removed = Vec::new();
        for old_item in items(self.before, property) {
            if desired.iter().all(|item| item[key] != old_item[key]) {
                removed.push(old_item[key].clone());
            }
        }
        removed
    }

    /// Returns the tags to be set, and the keys of those to be removed.
    fn tags_to_set_and_remove(&self) -> (Vec<Value>, Vec<Value>) {
        let (tags_to_set, _) = self.added_and_removed_items("Tags");
        (tags_to_set, self.removed_keys("Tags", "Key"))
    }
}

/// Splits an identifier such as `api|resource` into its `COUNT` parts. Hands the call to Cloud Control in these cases:
///
/// - The identifier has another number of parts.
/// - A part is a secret, of which the identifier has only a mask or a dynamic reference.
/// - A part is empty. A request without the id of a child would name its parent instead.
fn identifier_parts<const COUNT: usize>(identifier: &str) -> OrStop<[&str; COUNT]> {
    let parts: Vec<&str> = identifier.split('|').collect();
    if parts.contains(&"") || identifier.contains(MASK) || identifier.contains("{{resolve:") {
        return Err(Stop::ByCloudControl);
    }
    parts.try_into().map_err(|_| Stop::ByCloudControl)
}

/// Returns the keys of an object. Any other value has none.
fn property_names(properties: &Value) -> impl Iterator<Item = &str> {
    properties.as_object().into_iter().flat_map(Map::keys).map(String::as_str)
}

/// Whether an object has no other properties than the `supported` ones.
fn has_only(properties: &Value, supported: &[&str]) -> bool {
    property_names(properties).all(|name| supported.contains(&name))
}

/// Returns the items of a list. A missing list has none.
fn items(properties: &Value, name: &str) -> Vec<Value> {
    properties.get(name).and_then(Value::as_array).cloned().unwrap_or_default()
}

/// Returns a property that is a string. It is empty if the property is missing.
fn text<'v>(properties: &'v Value, name: &str) -> &'v str {
    properties.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// Whether a property is true. Records of other tools may have it as a text.
fn is_on(properties: &Value, name: &str) -> bool {
    properties[name] == true || properties[name].as_str().and_then(json::boolean) == Some(true)
}

/// Returns the properties with these names, as far as they are set.
fn pick(properties: &Value, names: &[&str]) -> Map<String, Value> {
    let mut picked = Map::new();
    for &name in names {
        if let Some(value) = properties.get(name) {
            picked.insert(name.to_owned(), value.clone());
        }
    }
    picked
}

/// Returns a policy or another document as a text. Templates may have it as a text already.
fn document_as_text(value: &Value) -> Value {
    if value.is_string() { value.clone() } else { json!(value.to_string()) }
}

/// Converts a list of tags to an object.
fn tag_map(tags: &[Value]) -> Map<String, Value> {
    tags.iter().map(|tag| (text(tag, "Key").to_owned(), tag["Value"].clone())).collect()
}

/// Returns an object whose properties begin with small letters at every depth, as in APIs with the JSON
/// protocol.
fn lower_camel_case(properties: &Map<String, Value>) -> Map<String, Value> {
    fn convert(value: &Value) -> Value {
        match value {
            Value::Object(properties) => Value::Object(lower_camel_case(properties)),
            Value::Array(items) => items.iter().map(convert).collect(),
            other => other.clone(),
        }
    }
    properties.iter().map(|(name, value)| (lower_camel_case_name(name), convert(value))).collect()
}

fn lower_camel_case_name(name: &str) -> String {
    // CodeBuild takes this for one word.
    if name == "BuildSpec" {
        return "buildspec".to_owned();
    }
    let mut name = name.to_owned();
    if let Some(initial) = name.get_mut(..1) {
        initial.make_ascii_lowercase();
    }
    name
}

/// What a call does with a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "camelCase")]
#[strum(serialize_all = "camelCase")]
pub enum Operation {
    Create,
    Update,
    Delete,
}

impl Operation {
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Parses a name that [`Self::name`] has returned.
    pub fn parse(name: &str) -> Option<Self> {
        [Operation::Create, Operation::Update, Operation::Delete].into_iter().find(|op| op.name() == name)
    }
}
