//! What a request to AWS returns if it fails.

use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use cdkd_core::Error;
pub use cdkd_http::Failure;

/// What an operation of the SDK returns.
pub(crate) type SdkResult<T, E> = Result<T, SdkError<E, HttpResponse>>;

/// Why asset storage has refused a request. The caller says what this means for the asset.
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
