//! Invokes Lambda functions and reads their configuration, without the SDK crate of Lambda.
//!
//! Lambda deactivates a function that has been idle for weeks, and refuses invocations while it reactivates it. [`invoke`] waits for that.
//!
//! Source: AWS Lambda API Reference, `Invoke`.

use std::time::Duration;

use aws_config::SdkConfig;
use aws_smithy_async::rt::sleep::AsyncSleep as _;
use cdkd_core::name::Region;
use cdkd_core::schedule::is_inactive_function;
use serde_json::Value;

use crate::{Failure, Request, ServiceResponse, endpoint, json_error, send};

/// The pause between invocations of a function that Lambda is reactivating.
const PAUSE: Duration = Duration::from_secs(1);
/// The maximum number of these invocations.
const TRIES: u32 = 300;

/// Invokes a function. If Lambda has to reactivate it first, this waits for up to five minutes.
pub async fn invoke(
    config: &SdkConfig,
    region: &Region,
    function: &str,
    payload: &Value,
) -> Result<ServiceResponse, Failure> {
    let name: String = form_urlencoded::byte_serialize(function.as_bytes()).collect();
    let mut tries = 0;
    loop {
        let request = Request {
            method: "POST",
            endpoint: endpoint(config, "lambda", region),
            path: format!("/2015-03-31/functions/{name}/invocations"),
            headers: vec![("content-type", "application/json".to_owned())],
            body: payload.to_string(),
        };
        tries += 1;
        let response = send(config, Some("lambda"), request, json_error).await;

        let is_inactive = response.as_ref().is_err_and(|failure| is_inactive_function(&failure.code));
        if !is_inactive || tries >= TRIES {
            return response;
        }
        let Some(timer) = config.sleep_impl() else { return response };
        timer.sleep(PAUSE).await;
    }
}

/// Sends a `GET` request to the Lambda API. The path may have a query string.
pub async fn get(config: &SdkConfig, region: &Region, path: String) -> Result<Value, Failure> {
    let endpoint = endpoint(config, "lambda", region);
    let request = Request { method: "GET", endpoint, path, headers: Vec::new(), body: String::new() };
    send(config, Some("lambda"), request, json_error).await?.json()
}
