//! Orders the permissions by risk, so that a summary can show the broadest first. Start at [`rank`].

use serde_json::Value;

use super::{EVERYBODY, as_text, as_texts, peer_of_rule, principals};
use crate::stack_plan::permission_changes::{PermissionChange, WidenedPermission};

/// How much a permission allows. The broadest rank sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::render::plan) enum Rank {
    /// Public access, or full rights.
    Unrestricted,
    /// All actions of a service, a lifted restriction, or access that is granted without a policy.
    Broad,
    Ordinary,
    /// A permission that almost every app has, such as the logging policy of a function.
    Routine,
}

pub(in crate::render::plan) fn rank(permission: &WidenedPermission) -> Rank {
    let content = permission.new_part();
    match permission.change {
        PermissionChange::Allow => rank_of_statement(content),
        PermissionChange::Attach => rank_of_managed_policy(&as_text(content)),
        // A CIDR block such as `0.0.0.0/0` is the whole internet.
        PermissionChange::LetIn if peer_of_rule(content).ends_with("/0") => Rank::Unrestricted,
        PermissionChange::NoLongerDeny
        | PermissionChange::Detach
        | PermissionChange::Unbind
        | PermissionChange::Grant => Rank::Broad,
        PermissionChange::LetIn | PermissionChange::UseRole => Rank::Ordinary,
        PermissionChange::LetOut => Rank::Routine,
    }
}

fn rank_of_statement(statement: &Value) -> Rank {
    let actions = as_texts(&statement["Action"]);
    let is_for_everybody = principals(&statement["Principal"]).iter().any(|principal| principal == EVERYBODY);
    let is_public = is_for_everybody && statement.get("Condition").is_none();
    let allows_any_service =
        actions.iter().any(|action| action == "*") || statement.get("NotAction").is_some();

    if is_public || allows_any_service {
        Rank::Unrestricted
    } else if actions.iter().any(|action| action.ends_with(":*")) {
        Rank::Broad
    } else if statement["Principal"].get("Service").is_some() {
        // For example, the trust policy of a function's role lets `lambda.amazonaws.com` assume the role.
        Rank::Routine
    } else {
        Rank::Ordinary
    }
}

fn rank_of_managed_policy(arn: &str) -> Rank {
    if ["Admin", "PowerUser", "FullAccess"].into_iter().any(|word| arn.contains(word)) {
        Rank::Unrestricted
    } else if arn.contains("/service-role/") {
        // For example, CDK attaches `service-role/AWSLambdaBasicExecutionRole` to the role of a function.
        Rank::Routine
    } else {
        Rank::Ordinary
    }
}
