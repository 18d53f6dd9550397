//! Reads the account's quota of concurrent Lambda executions, which cdkd's functions share with all other functions in the region.
//!
//! Source: AWS Lambda API Reference, `GetAccountSettings`.

use cdkd_http::{self as http, Request};

use crate::{Invocation, clients};

/// Returns the concurrency that is shared by the functions without reserved concurrency, or `None` if the request fails.
pub async fn unreserved_concurrency(invocation: &Invocation) -> Option<u64> {
    let region = &invocation.settings.region;
    let config = clients::retrying(&invocation.aws.config, region);
    let url = format!("{}/2016-08-19/account-settings", http::endpoint(&config, "lambda", region));
    let response = http::send(&config, Some("lambda"), Request::new("GET", &url), http::json_error).await;
    response.ok()?.json().ok()?["AccountLimit"]["UnreservedConcurrentExecutions"].as_u64()
}
