//! Checks for the scenario `routes` of `verify` that a deployed REST API and HTTP API really serve a route.
//!
//! The Lambda function behind each route responds with the name of that route. API Gateway needs some time to serve a new deployment, so
//! the request is repeated.

use std::time::{Duration, Instant};

use cdkd_client::{Client, Error, Result};
use cdkd_core::Code;
use cdkd_core::name::RecordKey;
use cdkd_http::Request;

/// The names of the stack outputs that hold the API ids, each with the path of the API's stage.
const APIS: [(&str, &str); 2] = [("RestApiId", "/prod"), ("HttpApiId", "")];

/// How long API Gateway may take until a stage serves its new deployment everywhere.
const PROPAGATION: Duration = Duration::from_mins(2);

/// Calls a route on both APIs of a stack, and fails unless both serve it.
pub async fn call(client: &Client, stack: &str, route: &str) -> Result<()> {
    let outputs = client.record(&RecordKey::parse(stack, client.region.as_str())?).await?.outputs();
    for (output, stage) in APIS {
        let Some(api) = outputs.get(output).and_then(|api| api.as_str()) else {
            return Err(Error::with_code(
                Code::Unexpected,
                format!("the sample stack `{stack}` was deployed, but has no output `{output}`"),
            ));
        };
        wait_until_served(client, api, stage, route).await?;
    }
    Ok(())
}

/// Repeats a request until the API responds with the name of the route, or until [`PROPAGATION`] has passed.
async fn wait_until_served(client: &Client, api: &str, stage: &str, route: &str) -> Result<()> {
    let path = format!("{stage}/{route}");
    let began = Instant::now();
    loop {
        let response = get(client, api, &path).await;
        if response == route {
            return Ok(());
        }
        if began.elapsed() > PROPAGATION {
            let message =
                format!("after the deploy, the sample API `{api}` does not serve `{path}`: {response}");
            return Err(Error::with_code(Code::Unexpected, message));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Returns the body of the response, or why there is none.
async fn get(client: &Client, api: &str, path: &str) -> String {
    let config = client.config();
    let endpoint = cdkd_http::endpoint(config, &format!("{api}.execute-api"), &client.region);
    // An emulator has one address for all APIs, and tells them apart by the path.
    let prefix =
        if config.endpoint_url().is_some() { format!("/_aws/execute-api/{api}") } else { String::new() };

    let request = Request {
        method: "GET",
        endpoint,
        path: format!("{prefix}{path}"),
        headers: Vec::new(),
        body: String::new(),
    };
    match cdkd_http::send(config, None, request, cdkd_http::json_error).await {
        Ok(response) => String::from_utf8_lossy(&response.body).into_owned(),
        Err(failure) => format!("{} {}", failure.code, failure.message),
    }
}
