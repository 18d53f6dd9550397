//! Facts about the *child* types among the direct calls. A child belongs to a *parent*: a method or a route to its API,
//! and a permission to its Lambda function.
//!
//! The lifecycle needs these facts for two reasons:
//!
//! - The service refuses concurrent changes of one parent. So the calls for its children take turns.
//! - Children have no tags, so a repeated create needs another way to recognize the resource of its first try. A
//!   method, an API resource or a route is recognized by its *place*, such as `GET /users`, which was vacant before. A
//!   deployment or an integration is recognized by a *mark*, `cdkd:token=…`, in its description. `api_gateway.rs` has
//!   the code for both.

use std::borrow::Cow;

use serde_json::Value;

use super::{
    ExistenceCheck, MARK, api_gateway_deployment, api_gateway_method, api_gateway_resource, api_gateway_v2,
    lambda_permission, text,
};

/// Each child type, with the property that names its parent. The parent is the resource at which calls take turns. For
/// a method, that is the whole API, and not the API resource in which it has its place (`CONTAINER_PROPERTIES`).
const PARENT_PROPERTIES: &[(&str, &str)] = &[
    (api_gateway_deployment::STAGE, "RestApiId"),
    (api_gateway_deployment::TYPE.name, "RestApiId"),
    (api_gateway_method::TYPE.name, "RestApiId"),
    (api_gateway_resource::TYPE.name, "RestApiId"),
    (api_gateway_v2::INTEGRATION.name, "ApiId"),
    (api_gateway_v2::ROUTE.name, "ApiId"),
    (lambda_permission::TYPE.name, "FunctionName"),
];

/// The checks for the types that [need a vacancy](needs_vacancy).
pub(super) const VACANCY_CHECKS: &[ExistenceCheck] =
    &[api_gateway_method::VACANCY_CHECK, api_gateway_resource::VACANCY_CHECK, api_gateway_v2::VACANCY_CHECK];

/// The properties that name the API or API resource in which a child has its place.
const CONTAINER_PROPERTIES: [&str; 4] = ["ApiId", "ParentId", "ResourceId", "RestApiId"];

pub(crate) fn is_child(type_name: &str) -> bool {
    PARENT_PROPERTIES.iter().any(|(name, _)| *name == type_name)
}

/// Returns the id of the API or the name of the function to which a resource belongs.
pub(crate) fn parent<'p>(type_name: &str, properties: &'p Value) -> Option<&'p str> {
    let (_, property) = PARENT_PROPERTIES.iter().find(|(name, _)| *name == type_name)?;
    // A function may be named by its ARN, and with an alias or a version: `arn:...:function:orders:live` gives `orders`.
    let qualified_name = properties[property].as_str()?.rsplit(":function:").next()?;
    qualified_name.split(':').next()
}

/// Whether a direct create may be sent only if its place is vacant. A method, for example, has no mark, so a repeated
/// create takes a matching `GET /users` for the result of its first try. That would be wrong if the method had existed
/// before.
pub(crate) fn needs_vacancy(type_name: &str) -> bool {
    VACANCY_CHECKS.iter().any(|check| check.name == type_name)
}

/// Whether the `properties` of a child place it in the API or API resource that has this physical id. For example, the
/// `ResourceId` of a method names an API resource. If that API resource is new, it has no methods yet, so the place of
/// the method is known to be vacant without a read.
pub(crate) fn is_placed_in(properties: &Value, physical_id: &str) -> bool {
    // An API resource has the id `api|resource`, but a property has only the last part, which `Ref` returns.
    let id = physical_id.rsplit('|').next().unwrap_or(physical_id);
    CONTAINER_PROPERTIES.iter().any(|name| text(properties, name) == id)
}

/// Whether the create of a type puts a mark into the description, and removes it again from the first poll on. Without
/// the mark, a repeated create could not find the resource. So the journal must have the resource's id before that
/// poll.
pub(crate) fn removes_mark(type_name: &str) -> bool {
    [api_gateway_deployment::TYPE.name, api_gateway_v2::INTEGRATION.name].contains(&type_name)
}

/// Returns the properties that were read from AWS (the `model`) without a mark at the end of their `Description`. Such
/// a mark remains if cdkd's role was not allowed to update the new resource.
pub(crate) fn without_mark<'m>(type_name: &str, model: &'m Value) -> Cow<'m, Value> {
    let description = text(model, "Description");
    let (unmarked_description, last_word) = description.rsplit_once(' ').unwrap_or(("", description));
    let is_mark = last_word.split_once('=').is_some_and(|(key, _)| key == MARK);
    if !is_mark || !removes_mark(type_name) {
        return Cow::Borrowed(model);
    }

    let mut unmarked = model.clone();
    unmarked["Description"] = unmarked_description.into();
    Cow::Owned(unmarked)
}

/// Whether API Gateway limits the creates of a type far below its other changes (Amazon API Gateway Developer
/// Guide, "Quotas"). Such a type gets its own rate limiter, while other types share that of their service.
pub fn has_own_rate_limit(type_name: &str) -> bool {
    [api_gateway_deployment::TYPE.name, api_gateway_resource::TYPE.name].contains(&type_name)
}
