//! Invokes the *review function*: an optional Lambda function of the administrator that allows or refuses the plan of a deploy.
//!
//! Source: AWS Lambda API Reference, `Invoke`.

use std::time::Duration;

use serde_json::Value;

use crate::clients::executions::region_of;
use crate::{Invocation, clients, system};

/// How long the function may take.
const TIME_LIMIT: Duration = Duration::from_secs(15);

/// Returns the response of the function, or a message that says why there is none. The function's own errors are not quoted, because
/// their content is arbitrary.
pub async fn ask(invocation: &Invocation, function: &str, event: &Value) -> Result<Value, String> {
    let region = region_of(function)
        .and_then(|region| region.parse().ok())
        .unwrap_or_else(|| invocation.settings.region.clone());
    let config = clients::retrying(&invocation.aws.config, &region);

    let sent =
        system::timeout(TIME_LIMIT, cdkd_http::lambda::invoke(&config, &region, function, event)).await;
    let response =
        sent.map_err(|_| format!("`{function}` did not respond within {} seconds", TIME_LIMIT.as_secs()))?;
    let response = response
        .map_err(|failure| failure.into_error(&format!("invoke `{function}`")).message().to_owned())?;

    if response.headers.contains_key("x-amz-function-error") {
        return Err(format!("`{function}` failed; see its CloudWatch logs"));
    }
    Ok(response.json().unwrap_or_default())
}
