//! Signs and sends requests to AWS services without their SDK crates, but with the connections, timeouts and retries of the SDK's runtime.
//!
//! The SDK crate of a service takes up to four minutes to build and makes every program larger. That is too much for a service of
//! which cdkd calls only a few operations. [`json`] and [`form`] speak the two common protocols, and [`send`] sends any request.

mod failure;
pub mod lambda;
pub mod stacks;
pub mod validation;
pub mod xml;

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aws_config::{BehaviorVersion, SdkConfig};
use aws_runtime::auth::sigv4::{SCHEME_ID, SigV4AuthScheme};
use aws_runtime::auth::{SigV4OperationSigningConfig, SigningOptions};
use aws_runtime::retries::classifiers::AwsErrorCodeClassifier;
use aws_smithy_runtime::client::orchestrator::operation::Operation;
use aws_smithy_runtime::client::retries::classifiers::{HttpStatusCodeClassifier, TransientErrorClassifier};
use aws_smithy_runtime_api::client::auth::AuthSchemeOptionResolverParams;
use aws_smithy_runtime_api::client::auth::static_resolver::StaticAuthSchemeOptionResolver;
use aws_smithy_runtime_api::client::interceptors::context::InterceptorContext;
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse, OrchestratorError};
use aws_smithy_runtime_api::client::retries::classifiers::{ClassifyRetry, RetryAction};
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponentsBuilder;
use aws_smithy_runtime_api::client::runtime_plugin::StaticRuntimePlugin;
use aws_smithy_runtime_api::http::Headers;
use aws_smithy_types::body::SdkBody;
use aws_smithy_types::config_bag::Layer;
use aws_smithy_types::error::ErrorMetadata;
use cdkd_core::name::Region;
use serde_json::Value;

pub use failure::{Failure, chain};

/// Returns the defaults of the SDK with which all requests of cdkd are sent.
///
/// Later versions wait at most 50 ms before the second try, and not a second. All tries of a request would then fall
/// into one short outage. They also reuse a connection after a server error.
#[expect(deprecated, reason = "the SDK deprecates all versions but its latest")]
pub fn behavior_version() -> BehaviorVersion {
    BehaviorVersion::v2026_01_12()
}

/// A request before it is signed.
#[derive(Debug)]
pub struct Request {
    pub method: &'static str,
    /// Scheme, host and port, without a slash at the end.
    pub endpoint: String,
    /// Path and query.
    pub path: String,
    pub headers: Vec<(&'static str, String)>,
    pub body: String,
}

impl Request {
    /// Creates a request without headers and without a body.
    pub fn new(method: &'static str, url: &str) -> Self {
        let host_start = url.find("://").map_or(0, |scheme_end| scheme_end + 3);
        let path_start = url[host_start..].find('/').map_or(url.len(), |slash| host_start + slash);
        let (endpoint, path) = url.split_at(path_start);
        let endpoint = endpoint.to_owned();
        let path = path.to_owned();
        Self { method, endpoint, path, headers: Vec::new(), body: String::new() }
    }
}

/// Returns the endpoint of a service in a region, unless the configuration names another one.
pub fn endpoint(config: &SdkConfig, service: &str, region: &Region) -> String {
    let host = format!("https://{service}.{region}.{}", region.partition().url_suffix);
    config.endpoint_url().map_or(host, str::to_owned)
}

/// The response to a request that succeeded.
#[derive(Debug)]
pub struct ServiceResponse {
    pub status: u16,
    pub headers: Headers,
    pub body: Vec<u8>,
}

impl ServiceResponse {
    /// Parses the body as JSON.
    pub fn json(&self) -> Result<Value, Failure> {
        serde_json::from_slice(&self.body).map_err(|_| Failure::unreadable())
    }

    /// Parses the body as XML: see [`xml::read`].
    pub fn xml(&self) -> Result<Value, Failure> {
        xml::read(&self.body).map_err(|_| Failure::unreadable())
    }
}

/// Whether an operation is a read, judging by its verb. An empty response to a read is an error, whereas other
/// operations may have no output. `operation` may have the prefix of its service, as in `AmazonSSM.GetParameter`.
pub fn needs_result(operation: &str) -> bool {
    let action = operation.rsplit('.').next().unwrap_or(operation);
    ["BatchGet", "Describe", "Get", "List"].iter().any(|verb| action.starts_with(verb))
}

/// Records whether any try of a request got no response or a server error, and so may have taken effect. It is a retry
/// classifier only because the SDK calls those after each try, and it never asks for a retry.
#[derive(Clone, Debug, Default)]
struct LostResponseDetector(Arc<AtomicBool>);

impl ClassifyRetry for LostResponseDetector {
    fn classify_retry(&self, context: &InterceptorContext) -> RetryAction {
        if context.response().is_none_or(|response| response.status().is_server_error()) {
            self.0.store(true, Ordering::Relaxed);
        }
        RetryAction::NoActionIndicated
    }

    fn name(&self) -> &'static str {
        "lost responses"
    }
}

/// Sends a request, and repeats it if it was throttled or not answered.
///
/// The request is signed for `service`, and is sent unsigned if that is `None`. The signature is for the region of
/// `config`, which therefore has to be that of the endpoint; `json` and `form` see to that themselves. `parse_error`
/// reads the code and the message of an error from the body of the response.
pub async fn send(
    config: &SdkConfig,
    service: Option<&'static str>,
    request: Request,
    parse_error: fn(&[u8]) -> ErrorMetadata,
) -> Result<ServiceResponse, Failure> {
    let detector = LostResponseDetector::default();
    let mut operation = Operation::builder()
        .behavior_version(behavior_version())
        .service_name("AWS")
        .operation_name("request")
        .endpoint_url(&request.endpoint)
        .with_connection_poisoning()
        .retry_classifier(AwsErrorCodeClassifier::<ErrorMetadata>::new())
        .retry_classifier(TransientErrorClassifier::<ErrorMetadata>::new())
        .retry_classifier(detector.clone())
        .retry_classifier(HttpStatusCodeClassifier::default())
        .serializer(|request: Request| {
            let mut http_request = HttpRequest::new(SdkBody::from(request.body));
            http_request.set_method(request.method)?;
            http_request.set_uri(request.path)?;
            for (name, value) in request.headers {
                http_request.headers_mut().try_insert(name, value)?;
            }
            Ok(http_request)
        })
        .deserializer(move |response: &HttpResponse| {
            let status = response.status();
            let body = response.body().bytes().unwrap_or_default();
            if status.is_success() {
                Ok(ServiceResponse {
                    status: status.as_u16(),
                    headers: response.headers().clone(),
                    body: body.to_vec(),
                })
            } else {
                Err(OrchestratorError::operation(with_code_from_header(parse_error(body), response)))
            }
        });

    operation = match service {
        Some(service) => operation.runtime_plugin(signing_plugin(config, service)),
        None => operation.no_auth(),
    };
    if let Some(retry) = config.retry_config() {
        operation = operation.standard_retry(retry);
    }
    if let Some(client) = config.http_client() {
        operation = operation.http_client(client);
    }
    if let Some(limits) = config.timeout_config() {
        operation = operation.timeout_config(limits.clone());
    }
    if let Some(sleep) = config.sleep_impl() {
        operation = operation.sleep_impl(sleep);
    }

    operation.build().invoke(request).await.map_err(|error| {
        let failure = Failure::from_sdk(&error);
        let has_lost_a_response = detector.0.load(Ordering::Relaxed);
        if has_lost_a_response { failure.marked_as_following_lost_response() } else { failure }
    })
}

/// Adds the error code from the response's headers, if the body had none.
fn with_code_from_header(error: ErrorMetadata, response: &HttpResponse) -> ErrorMetadata {
    if error.code().is_some_and(|code| !code.is_empty()) {
        return error;
    }

    // Services with the protocol REST-JSON, such as Lambda, send a header of the form `namespace#Code:details`.
    let header = response.headers().get("x-amzn-errortype").unwrap_or_default();
    let code = header.split(':').next().and_then(|code| code.rsplit('#').next()).unwrap_or_default();
    ErrorMetadata::builder().code(code).message(error.message().unwrap_or_default()).build()
}

/// Returns a configuration that signs for a region. A host refuses a signature for any other region than its own.
fn for_region<'c>(config: &'c SdkConfig, region: &Region) -> Cow<'c, SdkConfig> {
    if config.region().is_some_and(|current| current.as_ref() == region.as_str()) {
        return Cow::Borrowed(config);
    }
    Cow::Owned(config.to_builder().region(aws_config::Region::new(region.to_string())).build())
}

/// Calls an operation of a service with the protocol AWS JSON. `operation` has the prefix of the service, such as
/// `Logs_20140328.GetLogEvents`. The result is null for an operation without output.
pub async fn json(
    config: &SdkConfig,
    region: &Region,
    service: &'static str,
    operation: &str,
    input: &Value,
) -> Result<Value, Failure> {
    let protocol_version =
        if ["cloudcontrolapi", "dynamodb", "monitoring", "sqs", "states"].contains(&service) {
            "1.0"
        } else {
            "1.1"
        };
    // The host of ECR differs from the name for which its requests are signed.
    let host_prefix = if service == "ecr" { "api.ecr" } else { service };
    let request = Request {
        method: "POST",
        endpoint: endpoint(config, host_prefix, region),
        path: "/".to_owned(),
        headers: vec![
            ("content-type", format!("application/x-amz-json-{protocol_version}")),
            ("x-amz-target", operation.to_owned()),
        ],
        body: input.to_string(),
    };
    let response = send(&for_region(config, region), Some(service), request, json_error).await?;
    if response.body.is_empty() && !needs_result(operation) { Ok(Value::Null) } else { response.json() }
}

/// Reads the code and the message from an error of the protocol AWS JSON.
pub fn json_error(body: &[u8]) -> ErrorMetadata {
    let error: Value = serde_json::from_slice(body).unwrap_or_default();
    let error_type = error["__type"].as_str().unwrap_or_default();
    let message = error["message"].as_str().or(error["Message"].as_str()).unwrap_or_default();
    // The type may have the form `namespace#Code`.
    let code = error_type.rsplit('#').next().unwrap_or_default();
    ErrorMetadata::builder().code(code).message(message).build()
}

/// Returns the region in which requests to IAM are signed. IAM has one endpoint in each partition.
pub fn home_of_iam(region: &Region) -> Region {
    let home = match region.partition().name {
        "aws-cn" => "cn-north-1",
        "aws-us-gov" => "us-gov-west-1",
        "aws-iso" => "us-iso-east-1",
        "aws-iso-b" => "us-isob-east-1",
        "aws-iso-e" => "eu-isoe-west-1",
        "aws-iso-f" => "us-isof-south-1",
        "aws" => "us-east-1",
        _ => region.as_str(),
    };
    home.parse().unwrap_or_else(|_| region.clone())
}

/// Sends a form to a service with the protocol AWS Query. For IAM, `region` has to be the one from `home_of_iam`.
pub async fn form(
    config: &SdkConfig,
    region: &Region,
    service: &'static str,
    form: String,
) -> Result<ServiceResponse, Failure> {
    let suffix = region.partition().url_suffix;
    let host = match (service, region.partition().name) {
        ("iam", "aws") => format!("https://iam.{suffix}"),
        ("iam", "aws-us-gov") => format!("https://iam.us-gov.{suffix}"),
        _ => format!("https://{service}.{region}.{suffix}"),
    };
    let request = Request {
        method: "POST",
        endpoint: config.endpoint_url().map_or(host, str::to_owned),
        path: "/".to_owned(),
        headers: vec![("content-type", "application/x-www-form-urlencoded".to_owned())],
        body: form,
    };
    send(&for_region(config, region), Some(service), request, query_error).await
}

/// Reads the code and the message from an error of the protocol AWS Query.
pub fn query_error(body: &[u8]) -> ErrorMetadata {
    let response = xml::read(body).unwrap_or_default();
    // EC2 has a list of errors with one item.
    let error = response.get("Error").unwrap_or(&response["Errors"]["Error"]);
    let error_field = |name: &str| error[name].as_str().unwrap_or_default();
    ErrorMetadata::builder().code(error_field("Code")).message(error_field("Message")).build()
}

/// Returns the configuration with which the SDK signs requests to a service.
fn signing_plugin(config: &SdkConfig, service: &'static str) -> StaticRuntimePlugin {
    let mut signing_options = SigningOptions::default();
    if service == "s3" {
        // Source: Amazon S3 API Reference, "Authenticating Requests: Using the Authorization Header".
        signing_options.double_uri_encode = false;
        signing_options.content_sha256_header = true;
        signing_options.normalize_uri_path = false;
    }
    let mut layer = Layer::new("signature");
    layer.store_put(AuthSchemeOptionResolverParams::new(()));
    layer.store_put(SigV4OperationSigningConfig {
        region: config.region().cloned().map(Into::into),
        name: Some(service.into()),
        signing_options,
        ..SigV4OperationSigningConfig::default()
    });
    let mut components = RuntimeComponentsBuilder::new("signature")
        .with_auth_scheme(SigV4AuthScheme::new())
        .with_auth_scheme_option_resolver(Some(StaticAuthSchemeOptionResolver::new(vec![SCHEME_ID])))
        .with_identity_cache(config.identity_cache())
        .with_time_source(config.time_source());
    if let Some(credentials) = config.credentials_provider() {
        components.set_identity_resolver(SCHEME_ID, credentials);
    }
    StaticRuntimePlugin::new().with_config(layer.freeze()).with_runtime_components(components)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Source: the endpoint rules of IAM in botocore.
    #[test]
    fn requests_to_iam_are_signed_for_one_region_of_each_partition() {
        for (region, home) in [
            ("eu-west-1", "us-east-1"),
            ("cn-northwest-1", "cn-north-1"),
            ("us-gov-east-1", "us-gov-west-1"),
            ("us-iso-west-1", "us-iso-east-1"),
            ("us-isob-west-1", "us-isob-east-1"),
            ("eu-isoe-west-1", "eu-isoe-west-1"),
            ("us-isof-east-1", "us-isof-south-1"),
            ("eusc-de-east-1", "eusc-de-east-1"),
        ] {
            assert_eq!(home_of_iam(&region.parse().unwrap()).as_str(), home);
        }
    }

    #[test]
    fn a_host_has_the_domain_of_its_partition() {
        for (region, host) in [
            ("cn-north-1", "https://logs.cn-north-1.amazonaws.com.cn"),
            ("eu-isoe-west-1", "https://logs.eu-isoe-west-1.cloud.adc-e.uk"),
            ("us-isof-east-1", "https://logs.us-isof-east-1.csp.hci.ic.gov"),
            ("eusc-de-east-1", "https://logs.eusc-de-east-1.amazonaws.eu"),
        ] {
            assert_eq!(endpoint(&SdkConfig::builder().build(), "logs", &region.parse().unwrap()), host);
        }
    }
}
