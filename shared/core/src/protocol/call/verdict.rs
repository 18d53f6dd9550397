//! Decides from the error of a failed create, update or delete whether it is worth a retry, and why. Start at [`retry_reason`].
//!
//! Many transient failures have no error code of their own, so they are recognized by phrases in their messages. For example, "cannot
//! be assumed" right after a role was created means that IAM is still propagating it.

use crate::direct_calls::NOT_STABILIZED;
use crate::schedule::{is_inactive_function, is_throttled};

/// Why a failed call is worth retrying, or `No` if it is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetryReason {
    Throttled,
    /// Another operation on the same resource is in progress, or AWS has had an internal or network failure. These
    /// retries are limited by their number, and all others by time.
    Busy,
    /// Another resource of the same function or API is being changed.
    Conflict,
    /// A role or policy of this run is not visible everywhere yet.
    IamPropagation,
    /// A role or policy that somebody else may have made a moment ago is not visible everywhere yet.
    ForeignIamPropagation,
    /// Lambda is reactivating a function that nobody has invoked for a long time.
    InactiveFunction,
    /// A resource that this run has created is not known to all services yet.
    ResourcePropagation,
    /// Something still uses the resource that is to be deleted, such as the network interfaces of a function.
    InUse,
    No,
}

/// Words that indicate missing permissions. Each service phrases this differently. The words are broad, so they count
/// only if the run has changed a role or policy that the resource uses (`RetryReason::IamPropagation`).
const PERMISSION_WORDS: &[&str] = &[
    "access",
    "assume",
    "authoriz",
    "credential",
    "denied",
    // S3 may not yet send to a queue or topic.
    "destination configurations",
    "instance profile",
    "instanceprofile",
    "permission",
    "polic",
    "principal",
    "role",
    "security token",
    "test message",
    "trust",
];

/// Phrases that indicate that a service does not see a new role or permission yet. terraform-provider-aws retries after
/// such messages too. Unlike `PERMISSION_WORDS`, they count even if the run has changed no permissions
/// (`RetryReason::ForeignIamPropagation`).
const UNSEEN_ROLE_PHRASES: &[&str] = &[
    "cannot assume",
    "cannot be assumed",
    "could not assume",
    "could not be assumed",
    "execution role does not have permissions",
    "invalid iam instance profile",
    "invalid principal",
    "not authorized to assume",
    "unable to assume",
];

/// What AWS says if two calls change the same function, API or bucket.
const CONFLICT_PHRASES: &[&str] = &[
    "concurrent modification",
    "concurrent update",
    "conflicting conditional operation",
    "conflicting operation is currently in progress",
    "currently being altered",
    // A new function does not accept an alias or permission yet.
    "currently in the following state: pending",
    // SQS holds the name of a deleted queue for a minute.
    "queuedeletedrecently",
    "after deleting a queue",
    // EventBridge still knows targets that were just removed (terraform-provider-aws issue 11475).
    "can't be deleted since it has targets",
];

/// What AWS says about a resource that it does not find.
const NOT_FOUND_PHRASES: &[&str] = &[
    "cannot be found",
    "does not exist",
    "doesn't exist",
    "doesn\u{2019}t exist",
    "nonexistent",
    "not found",
    "notfound",
];

/// What AWS says about a resource that others still use.
const IN_USE_PHRASES: &[&str] = &[
    "dependencyviolation",
    "has a dependent object",
    "has dependencies and cannot be deleted",
    "has some mapped public address",
    "invalidgroup.inuse",
];

/// Phrases that indicate throttling. Resource handlers report it with the code of an invalid request (aws-cdk issue 9521).
const THROTTLING_PHRASES: &[&str] =
    &["rate exceeded", "status code: 429", "throttled by ec2", "too many requests"];

/// The facts about a failed call that decide whether it is retried.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FailedCall<'a> {
    pub is_delete: bool,
    /// Whether the resource uses a role or policy that this run has created or changed.
    pub has_new_permissions: bool,
    /// Whether the resource uses another one that this run has created.
    pub has_new_dependencies: bool,
    /// The name of the role with which cdkd makes the call.
    pub acting_role: &'a str,
}

/// Whether a service has throttled a call. Unlike `is_throttled`, which knows only error codes, this also recognizes
/// the message of a resource handler that reports throttling under another code.
pub fn is_refused_as_too_many(code: &str, message: &str) -> bool {
    let message = message.to_lowercase();
    let is_handler_error_code =
        ["GeneralServiceException", "InvalidRequest", "ServiceInternalError", "ServiceLimitExceeded"]
            .contains(&code);
    let is_throttled_handler = is_handler_error_code && contains_any(&message, THROTTLING_PHRASES);
    is_throttled(code) || is_throttled_handler
}

/// Decides whether a failed call is tried again, by its error code and message. The first case that applies decides.
pub(super) fn retry_reason(code: &str, message: &str, call: FailedCall<'_>) -> RetryReason {
    let message = message.to_lowercase();
    match code {
        _ if is_refused_as_too_many(code, &message) => RetryReason::Throttled,
        "ConcurrentOperationException"
        | "ConcurrentModificationException"
        | "NetworkFailure"
        | "ServiceInternalError"
        | "InternalFailure"
        | "HandlerInternalFailureException" => RetryReason::Busy,
        // S3 is strongly consistent, so a missing object will not appear later.
        _ if message.contains("s3 error code: nosuchkey") => RetryReason::No,
        "GeneralServiceException" | "InvalidRequest" | "NotFound"
            if call.has_new_dependencies && contains_any(&message, NOT_FOUND_PHRASES) =>
        {
            RetryReason::ResourcePropagation
        }
        // These codes are final, even if the message has one of the phrases that the cases below look for.
        "AlreadyExists" | "NotFound" => RetryReason::No,
        _ if is_inactive_function(code) => RetryReason::InactiveFunction,
        _ if call.is_delete && says_in_use(&message) => RetryReason::InUse,
        // This code means a conflict unless the message says that the resource exists already, as with some handlers.
        "ResourceConflict" | "ResourceConflictException" if !message.contains("already exist") => {
            RetryReason::Conflict
        }
        _ if contains_any(&message, CONFLICT_PHRASES) => RetryReason::Conflict,
        "InvalidRequest"
        | "AccessDenied"
        | "AccessDeniedException"
        | "GeneralServiceException"
        | "InvalidCredentials"
            if call.has_new_permissions && lacks_permissions(&message, call.acting_role) =>
        {
            RetryReason::IamPropagation
        }
        // Lambda has accepted a function, and could not use its new role afterwards (terraform-provider-aws issue 29828).
        NOT_STABILIZED if call.has_new_permissions && message.contains("insufficientrolepermissions") => {
            RetryReason::IamPropagation
        }
        "InvalidRequest" | "AccessDenied" | "GeneralServiceException"
            if contains_any(&message, UNSEEN_ROLE_PHRASES) =>
        {
            RetryReason::ForeignIamPropagation
        }
        _ => RetryReason::No,
    }
}

fn contains_any(message: &str, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| message.contains(phrase))
}

/// Whether a message in lower case says that something still uses the resource.
fn says_in_use(message: &str) -> bool {
    let is_certificate_in_use = message.contains("certificate") && message.contains("is in use");
    is_certificate_in_use || contains_any(message, IN_USE_PHRASES)
}

/// Whether a message reports missing permissions that may still be propagating. The permissions of the role with which Cloud
/// Control acts do not change during a run, so waiting for those would not help.
fn lacks_permissions(message: &str, acting_role: &str) -> bool {
    !names_caller(message, acting_role) && contains_any(message, PERMISSION_WORDS)
}

/// Whether access was denied to the calling role itself, and not to a role that the service tried to use. A direct call
/// that is denied in this way may be repeated through Cloud Control.
pub(crate) fn is_denied_to(acting_role: &str, code: &str, message: &str) -> bool {
    code == "AccessDenied" && names_caller(message, acting_role)
}

/// Whether a message names a session of the role with which cdkd acts.
fn names_caller(message: &str, acting_role: &str) -> bool {
    message.to_lowercase().contains(&format!("assumed-role/{}/", acting_role.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_denial_is_both_waited_for_and_left_to_cloud_control() {
        let call =
            FailedCall { has_new_permissions: true, acting_role: "cdkd-Exec", ..FailedCall::default() };
        let table = [
            ("AccessDenied", "User: arn:aws:sts::1:assumed-role/cdkd-Exec/cdkd is not authorized", true),
            ("AccessDenied", "User: arn:aws:sts::1:assumed-role/cdkd-Exec2/Handler is not authorized", false),
            ("AccessDenied", "Your access has been denied by EC2", false),
        ];
        for (code, message, is_denied) in table {
            assert_eq!(is_denied_to(call.acting_role, code, message), is_denied, "{message}");
            assert_eq!(
                retry_reason(code, message, call) == RetryReason::IamPropagation,
                !is_denied,
                "{message}"
            );
        }
        assert!(!is_denied_to("cdkd-Exec", "InvalidRequest", "assumed-role/cdkd-Exec/cdkd is no principal"));
    }

    #[test]
    fn p7_p17_what_another_call_prevents_is_tried_again() {
        let table = [
            ("Throttling", "Rate exceeded", RetryReason::Throttled),
            ("ThrottlingException", "", RetryReason::Throttled),
            (
                "InvalidRequest",
                "Invalid request provided: Too Many Requests (Service: ApiGateway, Status Code: 429)",
                RetryReason::Throttled,
            ),
            ("ConcurrentOperationException", "", RetryReason::Busy),
            (
                "ResourceConflict",
                "The function could not be updated due to a concurrent update operation",
                RetryReason::Conflict,
            ),
            ("ResourceConflictException", "", RetryReason::Conflict),
            (
                "GeneralServiceException",
                "Unable to complete operation due to concurrent modification.",
                RetryReason::Conflict,
            ),
            (
                "GeneralServiceException",
                "OperationAborted: A conflicting conditional operation is currently in progress against this resource.",
                RetryReason::Conflict,
            ),
            // Amazon CloudWatch Logs, while somebody else changes the log group (aws-cdk issue 17546).
            (
                "InvalidRequest",
                "OperationAbortedException: A conflicting operation is currently in progress against this resource. Please try again.",
                RetryReason::Conflict,
            ),
            ("ResourceConflict", "Resource of type 'T' with identifier 'i' already exists.", RetryReason::No),
            ("InvalidRequest", "AWS.SimpleQueueService.QueueDeletedRecently: wait", RetryReason::Conflict),
            ("InvalidRequest", "bad", RetryReason::No),
            ("AlreadyExists", "", RetryReason::No),
        ];
        for (code, message, expected) in table {
            assert_eq!(retry_reason(code, message, FailedCall::default()), expected, "{code}");
        }
    }

    #[test]
    fn p9_p18_missing_permissions_are_waited_for_if_the_run_has_changed_them() {
        let call =
            FailedCall { has_new_permissions: true, acting_role: "cdkd-exec", ..FailedCall::default() };
        let table = [
            ("InvalidRequest", "The role defined for the function cannot be assumed by Lambda.", true),
            (
                "InvalidRequest",
                "The provided execution role does not have permissions to call ReceiveMessage on SQS",
                true,
            ),
            ("GeneralServiceException", "Invalid principal in policy", true),
            ("InvalidRequest", "Value (p) for parameter iamInstanceProfile.name is invalid.", true),
            ("AccessDenied", "Caught ServiceAccessDeniedException for ECSInfrastructureRole", true),
            (
                "AccessDenied",
                "User: arn:aws:sts::1:assumed-role/cdkd-exec/s is not authorized to perform: sqs:CreateQueue",
                false,
            ),
            ("NotStabilized", "The execution role lacks a permission. (InsufficientRolePermissions)", true),
            ("NotStabilized", "Lambda has no permission to access the image. (ImageAccessDenied)", false),
            ("InvalidRequest", "MemorySize has to be at least 128", false),
            ("AlreadyExists", "role r already exists", false),
            ("HandlerFailed", "access denied", false),
        ];
        for (code, message, waits) in table {
            let expected = if waits { RetryReason::IamPropagation } else { RetryReason::No };
            assert_eq!(retry_reason(code, message, call), expected, "{message}");
        }
    }

    #[test]
    fn p18_a_role_that_is_not_seen_is_waited_for_whoever_has_made_it() {
        for (code, message, expected) in [
            (
                "InvalidRequest",
                "The role defined for the function cannot be assumed by Lambda.",
                RetryReason::ForeignIamPropagation,
            ),
            ("GeneralServiceException", "Invalid principal in policy", RetryReason::ForeignIamPropagation),
            ("InvalidRequest", "The policy has a syntax error", RetryReason::No),
            ("HandlerFailed", "the role cannot be assumed", RetryReason::No),
            (
                "CodeArtifactUserPendingException",
                "Lambda is initializing your function.",
                RetryReason::InactiveFunction,
            ),
        ] {
            assert_eq!(retry_reason(code, message, FailedCall::default()), expected, "{message}");
        }
    }

    #[test]
    fn p29_what_a_service_does_not_know_yet_is_waited_for() {
        let call = FailedCall { has_new_dependencies: true, ..FailedCall::default() };
        let table = [
            ("NotFound", "The vpc ID 'vpc-1' does not exist (Service: Ec2, Status Code: 400)", true),
            ("InvalidRequest", "SQS Error Code: AWS.SimpleQueueService.NonExistentQueue", true),
            // Amazon CloudFront, about a certificate that was issued a moment ago.
            (
                "InvalidRequest",
                "The specified SSL certificate doesn't exist, isn't in us-east-1 region",
                true,
            ),
            ("InvalidRequest", "MemorySize has to be at least 128", false),
            (
                "InvalidRequest",
                "S3 Error Code: NoSuchKey. S3 Error Message: The specified key does not exist.",
                false,
            ),
            ("HandlerFailed", "the handler says that something does not exist", false),
            ("AlreadyExists", "", false),
        ];
        for (code, message, waits) in table {
            let expected = if waits { RetryReason::ResourcePropagation } else { RetryReason::No };
            assert_eq!(retry_reason(code, message, call), expected, "{message}");
            assert_eq!(retry_reason(code, message, FailedCall::default()), RetryReason::No, "{message}");
        }
    }

    #[test]
    fn p27_a_delete_waits_for_what_still_uses_the_resource() {
        let delete = FailedCall { is_delete: true, ..FailedCall::default() };
        for message in [
            "The subnet 'subnet-1' has dependencies and cannot be deleted. (Service: Ec2, Status Code: 400)",
            "resource sg-1 has a dependent object (Service: AmazonEC2; Error Code: DependencyViolation)",
            "Certificate arn:aws:acm:us-east-1:1:certificate/c is in use.",
            "Network vpc-1 has some mapped public address(es). Please unmap those before detaching the gateway.",
        ] {
            assert_eq!(retry_reason("InvalidRequest", message, delete), RetryReason::InUse);
            assert_eq!(retry_reason("ResourceConflict", message, delete), RetryReason::InUse);
            assert_eq!(retry_reason("InvalidRequest", message, FailedCall::default()), RetryReason::No);
        }
    }
}
