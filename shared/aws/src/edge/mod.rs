//! The entry point of cdkd's Lambda functions. The `main` of each function passes its handler to [`run`].
//!
//! This module sets up logging and the AWS clients, passes each event to the handler, and reports an error in the form that the state
//! machines catch: the name of its code, and its details as JSON.

pub mod batches;
pub mod large_runs;
mod panics;

use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use aws_config::SdkConfig;
use aws_config::environment::EnvironmentVariableCredentialsProvider;
use aws_config::retry::RetryConfig;
use aws_config::timeout::TimeoutConfig;
use aws_sdk_s3::config::SharedCredentialsProvider;
use aws_smithy_async::rt::sleep::TokioSleep;
use aws_smithy_http_client::Builder;
use aws_smithy_http_client::tls::Provider;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_types::retry::ReconnectMode;
use cdkd_core::run::steps::finish;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};
use futures::future::LocalBoxFuture;
use lambda_runtime::{Diagnostic, LambdaEvent, service_fn};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::OnceCell;
use tracing::Level;
use tracing_subscriber::fmt;

use crate::settings::{self, Settings};
use crate::{Aws, Invocation};

/// An error that ends a process before it can receive events.
pub type StartupError = Box<dyn std::error::Error + Send + Sync>;

/// An error in the form in which Step Functions catches it and passes it on.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CaughtError {
    pub error: String,
    /// Some errors have no cause, for example `States.Timeout`.
    #[serde(default)]
    pub cause: String,
}

impl From<&Error> for CaughtError {
    fn from(error: &Error) -> Self {
        Self { error: error.code().name().to_owned(), cause: error.cause().to_string() }
    }
}

impl CaughtError {
    /// Converts this back to the error with which a function has failed. `cause` is either the JSON of that error, or
    /// Lambda's error object, which has that JSON as a string in `errorMessage`. Any other failure, such as a timeout,
    /// becomes an `InternalError`.
    pub fn to_error(&self) -> Error {
        let cause: Value = serde_json::from_str(&self.cause).unwrap_or_default();
        if cause["code"].is_string() {
            return Error::from_cause(&cause);
        }

        let message = cause["errorMessage"].as_str().unwrap_or(&self.cause);
        let wrapped_cause: Value = serde_json::from_str(message).unwrap_or_default();
        if wrapped_cause["code"].is_string() {
            return Error::from_cause(&wrapped_cause);
        }

        Error::new(Code::InternalError, format!("a step of cdkd's state machine failed with {}", self.error))
            .hint("completed changes are saved in the state: start the run again. If it fails again, open the execution in the Step \
                Functions console, which links the failed step to its logs")
            .detail("error", self.error.as_str())
    }
}

/// Parses the payload of a function. Fails with `InvalidInput`.
pub fn parse_payload<T: DeserializeOwned>(payload: Value, function: &str) -> Result<T> {
    serde_json::from_value(payload).map_err(|error| {
        Error::new(Code::InvalidInput, format!("the payload of {function} is not valid: {error}"))
    })
}

/// Converts the response of a function to JSON.
///
/// Never fails in practice, because every response can be written as JSON.
pub fn respond(response: &impl Serialize) -> Result<Value> {
    serde_json::to_value(response).map_err(|error| {
        Error::new(
            Code::InternalError,
            format!(
                "a Lambda function of cdkd could not write its \
            response as JSON: {error}"
            ),
        )
    })
}

/// Runs a function until Lambda ends the process.
///
/// An error is reported with the name of its code and with its cause in JSON. A panic becomes an
/// `InternalError`.
pub fn run<H, F>(handler: H) -> Result<(), StartupError>
where
    H: Fn(Value, Invocation) -> F,
    F: Future<Output = Result<Value>> + 'static,
{
    serve(&|payload, invocation| Box::pin(handler(payload, invocation)))
}

/// Receives events from Lambda and passes them to the handler. This is not generic, so that the runtime is compiled once and not for each
/// function.
fn serve(
    handler: &dyn Fn(Value, Invocation) -> LocalBoxFuture<'static, Result<Value>>,
) -> Result<(), StartupError> {
    start_logging();
    panics::install_hook();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        // The clients are created at the first event, so that an invalid setting is reported as the error of that event.
        let clients: OnceCell<(Rc<Aws>, Rc<Settings>)> = OnceCell::new();
        let clients = &clients;
        lambda_runtime::run(service_fn(move |event: LambdaEvent<Value>| async move {
            let context = event.context;
            panics::set_invocation(&context.request_id);
            let work = async {
                let (aws, settings) = clients.get_or_try_init(async || connect()).await?;
                let deadline = Timestamp::EPOCH + Duration::from_millis(context.deadline);
                let invocation =
                    Invocation::new(Rc::clone(aws), Rc::clone(settings), deadline, context.request_id);
                handler(event.payload, invocation).await
            };
            work.await.map_err(|error| diagnostic(&error))
        }))
        .await
    })
}

/// The maximum length of an error's cause, in characters. Step Functions keeps 32,768 characters, but the text is escaped
/// once more before that limit applies (Step Functions API Reference, `LambdaFunctionFailedEventDetails`).
const MAX_CAUSE_LENGTH: usize = 16_000;

/// Logs an error, and converts it to the form that Lambda expects.
fn diagnostic(error: &Error) -> Diagnostic {
    tracing::warn!(code = error.code().name(), message = error.message(), "failed");
    let no_stack_summaries = &[];
    Diagnostic {
        error_type: error.code().name().to_owned(),
        error_message: finish::cause(error, no_stack_summaries, MAX_CAUSE_LENGTH),
    }
}

/// Makes the function write warnings and errors as JSON lines to its log group. At lower levels the SDK and
/// the HTTP client print bodies, so these levels are not even compiled (requirement S11; see `tracing` in the
/// workspace's `Cargo.toml`).
fn start_logging() {
    let only_errors =
        matches!(settings::variable("AWS_LAMBDA_LOG_LEVEL").as_deref(), Some("ERROR" | "FATAL"));
    let level = if only_errors { Level::ERROR } else { Level::WARN };
    let subscriber =
        fmt().json().with_ansi(false).without_time().with_current_span(false).with_max_level(level);
    // Only tests call this twice in one process. The first subscriber stays.
    let _ = subscriber.try_init();
}

/// Reads the settings and creates the clients.
///
/// The configuration is built by hand, and takes the credentials of the function's role only from the environment,
/// where Lambda puts them. The SDK's default loader would also search profiles and ask other services, and the code for
/// that would add a third of a megabyte to every function.
pub fn connect() -> Result<(Rc<Aws>, Rc<Settings>)> {
    let settings = Settings::load()?;
    let http = Builder::new().tls_provider(Provider::Rustls(CryptoMode::Ring)).build_https();
    let credentials = EnvironmentVariableCredentialsProvider::new();

    // The connections of a function that was frozen are dead. So connecting and each attempt have short
    // time limits, and there are several attempts (requirement F6).
    let timeouts = TimeoutConfig::builder()
        .connect_timeout(Duration::from_secs(3))
        .read_timeout(Duration::from_secs(20))
        .operation_attempt_timeout(Duration::from_mins(1))
        .build();
    let retries = RetryConfig::standard()
        .with_max_attempts(4)
        .with_reconnect_mode(ReconnectMode::ReconnectOnTransientError);

    let mut config = SdkConfig::builder()
        .behavior_version(cdkd_http::behavior_version())
        .http_client(http)
        .sleep_impl(TokioSleep::new())
        .region(aws_config::Region::new(settings.region.to_string()))
        .credentials_provider(SharedCredentialsProvider::new(credentials))
        .timeout_config(timeouts)
        .retry_config(retries);
    config.set_endpoint_url(settings::variable("AWS_ENDPOINT_URL"));
    let config = config.build();
    let replacement_for_s3 = None;
    let aws = Aws::new(config, &settings, replacement_for_s3);
    Ok((Rc::new(aws), Rc::new(settings)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn causes_of_functions_services_and_our_own_steps() {
        let caught = |error: &str, cause: &str| CaughtError { error: error.into(), cause: cause.into() };
        let failed = Error::new(Code::StackLocked, "m").hint("h").detail("stack", "A");
        let own = CaughtError::from(&failed);
        let lambda = json!({ "errorType": "StackLocked", "errorMessage": own.cause }).to_string();
        for caught in [own, caught("StackLocked", &lambda)] {
            assert_eq!(caught.to_error(), failed);
        }
        for cause in ["", "no JSON", r#"{"errorType":"Runtime.ExitError","errorMessage":"signal: killed"}"#] {
            let error = caught("Runtime.ExitError", cause).to_error();
            assert_eq!(error.code(), Code::InternalError);
            assert!(error.message().contains("Runtime.ExitError"), "{error}");
        }
        let without: CaughtError = serde_json::from_value(json!({ "Error": "States.Timeout" })).unwrap();
        assert_eq!(json!(without), json!({ "Error": "States.Timeout", "Cause": "" }));
    }
}
