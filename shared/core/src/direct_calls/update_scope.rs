//! Says which properties a direct call to a service really writes in an update. Some requests write more than has
//! changed: `PutRule` sets all settings of a rule. Some lists are written item by item.
//!
//! A plan needs this to tell which manual changes in AWS the update would overwrite.

use super::{events_rule, iam_instance_profile, iam_role, lambda_alias};

/// Returns the properties that one request sets together, so that a change of one of them writes all.
pub(crate) fn sent_together(type_name: &str) -> &'static [&'static str] {
    match type_name {
        lambda_alias::NAME => &["Description", "FunctionVersion", "RoutingConfig"],
        _ if type_name == events_rule::TYPE.name => events_rule::SETTINGS,
        _ if type_name == iam_role::TYPE.name => iam_role::SETTINGS,
        _ => &[],
    }
}

/// Whether the update of a list writes only the items that have changed. Tags and the lists that a resource shares with others
/// are always updated in that way.
pub(crate) fn is_updated_by_item(type_name: &str, list: &str) -> bool {
    match list {
        "Roles" => type_name == iam_instance_profile::TYPE.name,
        "Targets" => type_name == events_rule::TYPE.name,
        _ => false,
    }
}
