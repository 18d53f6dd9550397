//! The common form of a failed request to AWS, whether it was sent by an SDK crate or by this crate.
//!
//! Callers ask a [`Failure`] whether the request was throttled or denied, and whether it may have taken effect anyway.
//! If they have no better explanation, [`Failure::into_error`] turns it into an error for the user.
//!
//! A request is retried, and a failure describes only its last try. For example, a create succeeds, its response is
//! lost, and the retry is refused because the name exists. That refusal does not prove that nothing was created.
//! `follows_lost_response` marks such a failure. Callers that change a resource then apply
//! `unknown_if_response_was_lost`. After a lost response, the last try counts as follows:
//!
//! | last try | as `send` returns it | after `unknown_if_response_was_lost` |
//! |---|---|---|
//! | refused for a permission or a quota | unknown | unknown |
//! | refused for another reason | refused, with its code | unknown |
//! | no response, or a server error | unknown | unknown |

use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;
use cdkd_core::schedule::is_throttled;
use cdkd_core::{Code, Error};

/// What a failed request returned, before anyone decides what it means.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The HTTP status, or `None` if there was no response.
    pub status: Option<u16>,
    /// The error code of the service, such as `NoSuchKey`.
    pub code: String,
    pub message: String,
    /// Whether an earlier try of the request got no response or a server error, and so may have taken effect. `send`
    /// sets this. `from_sdk` sees only the last try, and leaves it false.
    pub follows_lost_response: bool,
}

impl Failure {
    /// Creates a failure in the form of a response with this HTTP status.
    pub fn new(status: u16, code: &str, message: impl Into<String>) -> Self {
        Self { status: Some(status), ..Self::unanswered(code, message) }
    }

    /// Creates the failure of a request that got no response.
    pub fn unanswered(code: &str, message: impl Into<String>) -> Self {
        Self { status: None, code: code.to_owned(), message: message.into(), follows_lost_response: false }
    }

    /// Reads status, code and message from an error of the SDK.
    pub fn from_sdk<E: ProvideErrorMetadata>(error: &SdkError<E, HttpResponse>) -> Self {
        match error {
            SdkError::ServiceError(context) => Self::new(
                context.raw().status().as_u16(),
                context.err().code().unwrap_or_default(),
                context.err().message().unwrap_or_default(),
            ),
            SdkError::ResponseError(context) => {
                Self { status: Some(context.raw().status().as_u16()), ..Self::unreadable() }
            }
            SdkError::TimeoutError(_) => Self::unanswered("Timeout", "no response in time"),
            SdkError::DispatchFailure(failure) => {
                let message = failure.as_connector_error().map_or_else(
                    || "the request could not be sent".to_owned(),
                    |error| format!("the connection failed: {}", chain(error)),
                );
                Self::unanswered("Connection", message)
            }
            other => Self::unanswered("", format!("the request was not sent: {other}")),
        }
    }

    /// Returns the failure for a response that reports success and cannot be parsed. Its request may have had an effect. The body
    /// is not quoted, because it may have secrets.
    pub fn unreadable() -> Self {
        Self::new(200, "", "the response does not have the documented form")
    }

    /// Marks a failure whose request may have taken effect in an earlier try. `send` calls this for reads and changes
    /// alike.
    ///
    /// A refusal for lack of a permission or a quota says nothing about that earlier try, so it becomes an unanswered
    /// request. Other refusals keep their code, from which a caller can learn what the earlier try did, as with
    /// `AlreadyExistsException`. A caller that cannot tell applies `unknown_if_response_was_lost`.
    pub(crate) fn marked_as_following_lost_response(self) -> Self {
        let names_a_quota = ["LimitExceeded", "Quota"].iter().any(|word| self.code.contains(word));
        // A code such as `RequestLimitExceeded` means throttling, and not a quota.
        let exceeds_quota = names_a_quota && !self.throttled();
        let leaves_effect_unknown = self.denied() || exceeds_quota;
        let failure = Self { follows_lost_response: true, ..self };

        if leaves_effect_unknown { failure.unknown_if_response_was_lost() } else { failure }
    }

    /// Turns a refusal that follows a lost response into an unanswered request, because it does not prove that nothing
    /// has changed. Callers apply this to requests that change a resource.
    ///
    /// The unanswered request has `follows_lost_response` unset, so it looks as if only the lost try had been made.
    #[must_use]
    pub fn unknown_if_response_was_lost(self) -> Self {
        // The failure stays as it is if no response was lost, so that the refusal is reliable, or if its effect is
        // already unknown.
        if !self.follows_lost_response || self.unknown() {
            return self;
        }

        let message = format!(
            "an attempt got no response, and the next was refused with {}: {}",
            self.code, self.message
        );
        Self::unanswered("Connection", message)
    }

    /// Whether AWS asks for fewer requests.
    pub fn throttled(&self) -> bool {
        let is_too_many_requests = self.status == Some(429);
        let is_s3_slow_down = self.status == Some(503) && self.code == "SlowDown";
        is_too_many_requests || is_s3_slow_down || is_throttled(&self.code)
    }

    /// Whether the caller lacks a permission. Services with a JSON protocol say so with the status 400.
    pub fn denied(&self) -> bool {
        let denial_codes = ["AccessDenied", "AuthorizationError", "UnauthorizedOperation"];
        matches!(self.status, Some(401 | 403)) || denial_codes.iter().any(|code| self.code.contains(code))
    }

    /// Whether it is unknown if the request had an effect. This is so if there was no response, if the service had an
    /// error of its own, or if the status reports success, as it does for a response that cannot be read
    /// (`unreadable`).
    pub fn unknown(&self) -> bool {
        self.status.is_none_or(|status| status >= 500 || (200..300).contains(&status))
    }

    /// Creates the error for a failure that the caller does not explain better. `doing` completes the
    /// sentence "could not …", for example with "read `key` of bucket `b`".
    pub fn into_error(self, doing: &str) -> Error {
        let reason = match (self.code.is_empty(), self.message.is_empty()) {
            (false, false) => format!("{}: {}", self.code, self.message),
            (false, true) => self.code.clone(),
            _ => self.message.clone(),
        };
        let message = format!("could not {doing}: {reason}");

        if self.throttled() {
            Error::new(Code::Throttled, message)
        } else if self.unknown() {
            Error::new(Code::ServiceUnavailable, message)
        } else if self.denied() {
            Error::new(Code::AccessDenied, message).hint(self.how_to_get_access())
        } else {
            Error::new(Code::ProvisioningFailed, message)
                .hint("correct the cause that this message gives, and try again")
        }
        .detail("awsCode", self.code)
    }

    /// Says what to do about a call that AWS has denied to a function. Not every service names the role and the action.
    fn how_to_get_access(&self) -> &'static str {
        if self.message.contains("service control policy") {
            "ask an administrator of your AWS organization to exempt cdkd's IAM roles from that service control policy"
        } else if self.message.contains("is not authorized to perform") {
            "allow that action for the IAM role that the message names, and try again"
        } else {
            "AWS denied the call to one of cdkd's IAM roles. CloudTrail shows the role and the action: allow it, and try again"
        }
    }
}

/// Returns the texts of an error and of its causes.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_after_a_lost_response_leaves_a_change_unknown() {
        let refusal = Failure::new(400, "ValidationError", "m");
        assert!(!refusal.clone().unknown_if_response_was_lost().unknown());

        let repeated = refusal.marked_as_following_lost_response();
        assert!(!repeated.unknown(), "a read has its answer");
        assert!(repeated.unknown_if_response_was_lost().unknown());
    }

    #[test]
    fn what_is_not_known_is_no_refusal() {
        let failure = |status, code: &str| Failure { status, ..Failure::unanswered(code, "m") };
        let table = [
            (failure(None, "Timeout"), Code::ServiceUnavailable),
            (failure(Some(200), ""), Code::ServiceUnavailable),
            (failure(Some(500), "InternalError"), Code::ServiceUnavailable),
            (failure(Some(503), "SlowDown"), Code::Throttled),
            (failure(Some(400), "ThrottlingException"), Code::Throttled),
            (failure(Some(403), "AccessDenied"), Code::AccessDenied),
            (failure(Some(400), "AccessDeniedException"), Code::AccessDenied),
            (failure(Some(400), "ValidationError"), Code::ProvisioningFailed),
        ];
        for (failure, code) in table {
            let what = format!("{failure:?}");
            assert_eq!(failure.into_error("ask").code(), code, "{what}");
        }
    }
}
