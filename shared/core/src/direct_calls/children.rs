//! Facts about the *child* types among the direct service calls: resources that belong to an API, such as a method, or
//! to the policy of a function, such as a permission.
//!
//! The lifecycle needs them for two reasons. The service refuses concurrent changes of one parent, so such calls take
//! turns. And children have no tags, so a repeated create needs another way to recognize the resource of its first try:
//! a *place* that was vacant before, such as a path, or a *mark* (a token of the create) in the description.

use std::borrow::Cow;

use serde_json::Value;

use super::{
    ExistenceCheck, MARK, api_gateway_deployment, api_gateway_method, api_gateway_resource, api_gateway_v2,
    lambda_permission, text,
};

/// Each type, with the property that names the parent.
const PARENTS: &[(&str, &str)] = &[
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
const CONTAINERS: [&str; 4] = ["ApiId", "ParentId", "ResourceId", "RestApiId"];

pub(crate) fn is_child(type_name: &str) -> bool {
    PARENTS.iter().any(|(name, _)| *name == type_name)
}

/// Returns the id of the API or the name of the function to which a resource belongs.
pub(crate) fn parent<'p>(type_name: &str, properties: &'p Value) -> Option<&'p str> {
    let (_, property) = PARENTS.iter().find(|(name, _)| *name == type_name)?;
    // A function may be named by its ARN, and with an alias or a version: `arn:...:function:orders:live` gives `orders`.
    let qualified_name = properties[property].as_str()?.rsplit(":function:").next()?;
    qualified_name.split(':').next()
}

/// Whether a direct create may be sent only if its place is vacant. Such a type has no mark, so a repeated create
/// assumes that a resource in that place comes from its first try.
pub(crate) fn needs_vacancy(type_name: &str) -> bool {
    VACANCY_CHECKS.iter().any(|check| check.name == type_name)
}

/// Whether a child names the API or API resource with this physical id as its container. If that container is new, the
/// child's place is vacant without a read. Of an id such as `api|resource`, the last part is what `Ref` returns.
pub(crate) fn is_placed_in(properties: &Value, physical_id: &str) -> bool {
    let id = physical_id.rsplit('|').next().unwrap_or(physical_id);
    CONTAINERS.iter().any(|name| text(properties, name) == id)
}

/// Whether the create of a type removes its mark at the first poll. The journal must have the resource's id by then,
/// because a repeated create could no longer find the resource.
pub(crate) fn removes_mark(type_name: &str) -> bool {
    [api_gateway_deployment::TYPE.name, api_gateway_v2::INTEGRATION.name].contains(&type_name)
}

/// Returns a model without the mark at the end of its description. The mark stays in AWS if cdkd's role may not update the resource.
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
