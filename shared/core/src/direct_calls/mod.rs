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

use self::building_blocks::calls::{Calls, made_by_others, refused};
use self::building_blocks::change::Change;
use self::building_blocks::properties::{
    document_as_text, has_only, identifier_parts, is_on, items, lower_camel_case, pick, property_names,
    tag_map, text,
};
pub(crate) use self::errors::NOT_STABILIZED;
use self::errors::{ALREADY_EXISTS, NOT_FOUND};
use crate::name::{Account, Region};
use crate::schema;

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
mod building_blocks;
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

/// The tag by which a create finds its own resource again.
pub const MARK: &str = "cdkd:token";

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
