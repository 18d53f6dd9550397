//! The error types of requests to AWS, before they are turned into messages for the user.
//!
//! [`Failure`] has the status, code and message of any failed request. [`Refusal`] classifies the failures of publishing an asset.

use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use cdkd_core::Error;
pub use cdkd_http::Failure;

/// What an operation of the SDK returns.
pub(crate) type SdkResult<T, E> = Result<T, SdkError<E, HttpResponse>>;

/// Why the bucket or the repository for assets has refused a request. The caller adds which asset was affected.
#[derive(Debug)]
pub enum Refusal {
    /// AWS denied the request, which needs `permission`. `said` is the message of AWS, which may be empty.
    Denied {
        permission: &'static str,
        said: String,
    },
    /// The bucket or the repository does not exist.
    NoStorage,
    Other(Error),
}
