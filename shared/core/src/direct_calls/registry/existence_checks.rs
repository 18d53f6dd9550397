//! Lists the types whose create has to be preceded by a read, and runs that read. Start with
//! [`next_of_existence_check`].

use serde_json::{Value, json};

use crate::direct_calls::{
    Calls, Next, OrStop, ServiceResult, Task, children, ec2_network_acl_entry, iam_inline_policy, kms_alias,
    lambda_version, resource_policy, s3_bucket, sns_subscription,
};
use crate::name::Region;

/// How to find an existing resource that a create would overwrite or take over. For example, `PutRolePolicy` silently
/// overwrites a policy of the same name. A type needs such a check if its create cannot recognize its own resource by
/// the tag [`MARK`](crate::direct_calls::MARK).
pub(in crate::direct_calls) struct ExistenceCheck {
    pub(in crate::direct_calls) name: &'static str,
    /// Returns the identifier of what exists in the place of a resource with these properties.
    pub(in crate::direct_calls) find: fn(&mut Calls<'_>, &Value) -> OrStop<Option<String>>,
}

pub(in crate::direct_calls) const EXISTENCE_CHECKS: &[ExistenceCheck] = &[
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

/// Like [`next`](crate::direct_calls::next), but checks whether the resource that `task.desired` describes exists already. All requests only read.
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
