//! The responses of providers (Cloud Control, direct service calls, CloudFormation and custom resource handlers), in
//! one common form.
//!
//! A provider either accepts a call and reports its [`Progress`], or returns [`Refused`]. [`Fault`] groups the error
//! codes on which the lifecycle acts, such as `NotUpdatable`, which leads to a replacement.

use serde_json::Value;

use crate::error::{Code, Error};
use crate::name::PhysicalId;
use crate::timestamp::Timestamp;

/// The code of a call that has been cancelled or given up.
pub const CANCELLED: &str = "Cancelled";

/// The response of a provider.
pub type ProviderResult<T> = std::result::Result<T, Box<Refused>>;

/// The status of a request to a provider.
#[derive(Clone, Debug, PartialEq)]
pub struct Progress {
    /// The token with which the request is polled. It is empty for a direct call that has ended.
    pub request_token: String,
    pub status: Status,
    /// The identifier of the resource. It may be known while the request is still in progress.
    pub identifier: Option<PhysicalId>,
    /// The properties of the resource, if the response contains them.
    pub model: Option<Value>,
    /// When to ask again.
    pub retry_after: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    InProgress,
    Success,
    /// `code` is a `HandlerErrorCode` such as `AlreadyExists`.
    Failed {
        code: String,
        message: String,
    },
}

/// A call that was refused or not answered.
#[derive(Clone, Debug, PartialEq)]
pub struct Refused {
    /// The error code, such as `ValidationException`, which `Fault::from_code` reads.
    pub code: String,
    pub message: String,
    pub throttled: bool,
    /// Whether nobody knows if the call took effect, as after a lost response. If it is false, nothing has changed.
    pub unknown: bool,
    /// The same failure as an error of cdkd, for a caller that only passes it on.
    pub error: Error,
}

impl Refused {
    /// Whether the failure may be temporary, so that the same request is worth sending again.
    pub fn is_retryable(&self) -> bool {
        self.throttled || self.unknown
    }
}

/// Why a call has failed, as far as that decides what comes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    NotFound,
    /// Only a new resource can have the desired properties (requirement P22).
    NotUpdatable,
    /// CloudFormation would have replaced the resource, and the stack policy denied that.
    ReplacementDenied,
    AlreadyExists,
    /// The request is invalid. For a patch, the cause may also be the resource's current properties, to which Cloud
    /// Control has applied the patch.
    Invalid,
    Other,
}

impl Fault {
    /// Reads the code of a refusal or of a failed request.
    pub(crate) fn from_code(code: &str) -> Self {
        match code {
            "NotFound" | "ResourceNotFoundException" => Self::NotFound,
            "NotUpdatable" | "NotUpdatableException" => Self::NotUpdatable,
            "ReplacementDenied" => Self::ReplacementDenied,
            "AlreadyExists" | "AlreadyExistsException" => Self::AlreadyExists,
            "InvalidRequest" | "ValidationException" => Self::Invalid,
            _ => Self::Other,
        }
    }

    /// Reads the code in the detail `awsCode` of an error. An error without that detail is `Other`.
    pub fn from_error(error: &Error) -> Self {
        Self::from_code(error.details().get("awsCode").and_then(Value::as_str).unwrap_or_default())
    }
}

/// Returns the response to a call that has changed nothing.
pub fn refusal(code: &str, message: &str) -> Box<Refused> {
    let error = Error::new(Code::ProvisioningFailed, format!("{code}: {message}")).detail("awsCode", code);
    let throttled = code == "Throttling";
    let code = code.to_owned();
    let message = message.to_owned();
    Box::new(Refused { code, message, throttled, unknown: false, error })
}
