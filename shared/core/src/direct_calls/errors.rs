//! Translates the error codes of direct service calls to those of Cloud Control, such as `RequestLimitExceeded` to
//! `Throttling`. The retry logic in `protocol::call` knows only Cloud Control's codes.
//!
//! `errors.txt` lists each error in the services' API models, and whether it is retried.

use super::Refusal;

/// The code with which cdkd itself reports that a resource is gone. Only this code becomes `NotFound`. A service's own
/// code, such as `ResourceNotFoundException`, becomes `InvalidRequest`. So the file of a type converts that code to
/// this one where it means the resource itself, as `lambda_function::change_existing` does.
pub(super) const NOT_FOUND: &str = "ResourceNotFound";
/// The code for a resource that has accepted a change, but has failed to apply it.
pub(crate) const NOT_STABILIZED: &str = "NotStabilized";

/// The code for a resource that somebody else has made.
pub(super) const ALREADY_EXISTS: &str = "AlreadyExists";

/// The code for a policy that IAM will never accept.
const MALFORMED: &str = "MalformedPolicyDocument";

/// The codes with which services say that they do not know a resource. Right after a create, such a refusal only means
/// that the request came too early, so `Calls::call_or_refusal` sends it again (Amazon EC2 Developer Guide, "Eventual
/// consistency in the Amazon EC2 API"; terraform-provider-aws issues 2133 and 12907 for KMS and S3).
pub(super) const UNKNOWN_RESOURCE_CODES: &[&str] = &[
    "InvalidGroup.NotFound",
    "InvalidVpcID.NotFound",
    "NoSuchBucket",
    "NoSuchEntity",
    "NotFoundException",
    "ResourceNotFoundException",
];

/// Returns the error code of Cloud Control that means the same as the code of a service.
pub fn handler_code(refusal: &Refusal) -> &'static str {
    match refusal.code.as_str() {
        // Retries cannot fix a malformed policy, so the error keeps its own code. But IAM has the same code for a
        // principal that it does not know yet, such as a role that was just created. Such an error becomes
        // `InvalidRequest` in the last arm, and is retried.
        MALFORMED if !refusal.message.to_lowercase().contains("principal") => MALFORMED,
        ALREADY_EXISTS => ALREADY_EXISTS,
        "AccessDenied" | "AccessDeniedException" | "AuthorizationError" | "UnauthorizedOperation" => {
            "AccessDenied"
        }
        "KmsThrottlingException"
        | "RequestLimitExceeded"
        | "RequestThrottled"
        | "Throttled"
        | "Throttling"
        | "ThrottlingException"
        | "TooManyRequestsException" => "Throttling",
        "ConcurrentAccess" | "ConcurrentModification" | "ConcurrentModificationException" => {
            "ConcurrentModificationException"
        }
        "ConflictException"
        | "DeleteConflict"
        | "OperationAborted"
        | "OperationAbortedException"
        | "ResourceConflictException"
        // SNS still has the tags of a deleted topic with this name.
        | "StaleTag" => "ResourceConflict",
        NOT_FOUND => "NotFound",
        NOT_STABILIZED => NOT_STABILIZED,
        "LimitExceeded" | "LimitExceededException" => "ServiceLimitExceeded",
        "DependencyTimeoutException"
        | "InternalError"
        | "InternalException"
        | "InternalServerError"
        | "InternalServerException"
        | "KMSInternalException"
        | "ServerException"
        | "ServiceException"
        | "ServiceFailure"
        | "ServiceUnavailableException" => "ServiceInternalError",
        _ => "InvalidRequest",
    }
}
