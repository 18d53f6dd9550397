//! Builds the request for a custom resource, and sends it to the Lambda function or SNS topic of its handler. Start
//! with `Handlers::send_request`.

use std::time::Duration;

use aws_sdk_s3::presigning::PresigningConfig;
use cdkd_core::arn::Arn;
use cdkd_core::direct_calls::Operation;
use cdkd_core::name::Region;
use cdkd_core::provider::{Intent, Progress, ProviderResult, Refused, Status, custom};
use cdkd_core::value::Node;
use cdkd_core::{Code, Error, Result};
use cdkd_http as http;
use cdkd_http::Request;
use serde_json::{Value, json};

use super::ticket::Ticket;
use super::{Handlers, response_key};
use crate::clients;
use crate::clients::failure::Failure;
use crate::providers::cloud_control::refused;
use crate::secrets::SecretReader;
use crate::secrets::plaintext::Plaintext;
use crate::store::stack::Run;
use crate::system;

/// The error code for a request that has not reached a handler, as when its `ServiceToken` is invalid or names nothing.
const HANDLER_NOT_ASKED: &str = "HandlerNotAsked";

impl Handlers<'_> {
    /// Sends a call to the handler of a custom resource, unless the handler has answered it already. The call's
    /// intent must be in the journal before. `stack_id` is the id of the stack that has the resource.
    ///
    /// If the handler cannot be invoked, that is the inner error, which concerns only this call. The outer error is a failure of
    /// cdkd's own work, such as reading from S3.
    pub async fn send_request(
        &self,
        secrets: &SecretReader,
        intent: &Intent,
        run: &Run,
        stack_id: &str,
        region: &Region,
    ) -> Result<ProviderResult<Progress>> {
        let region_prefix = self.region_prefix(region).await?.unwrap_or_default();
        let key = region_prefix + &response_key(run, &intent.client_token);
        let request_body = Node::from_document(&intent.body)?;
        let (bucket, object_key) = self.bucket_and_key(&key);
        let url =
            response_url(&self.invocation.aws.store.client(&bucket).await?, &bucket, object_key).await?;

        // `ServiceToken` and `ServiceTimeout` may be dynamic references. `secrets.body` shows their values only to the
        // closure, so the closure reads them. The error is only the initial value, which the closure overwrites.
        let mut handler_settings =
            Err(Error::new(Code::InternalError, "a custom resource request has no properties"));
        let event = secrets.body(&request_body, &intent.versions, |body| {
            handler_settings = HandlerSettings::from_properties(&body["ResourceProperties"]);
            add_request_fields(body, intent, stack_id, &url);
        })?;
        let HandlerSettings { service_token, timeout } = match handler_settings {
            Ok(handler_settings) => handler_settings,
            Err(error) => return Ok(Err(handler_not_invoked(error))),
        };

        // A run that has died may have stored the intent days ago. So the timeout counts from now, not from the intent.
        let deadline = system::now() + timeout;
        let ticket = Ticket { operation: intent.operation, deadline, key };

        // If the handler has answered an earlier try, it is not invoked a second time.
        let progress_so_far = self.read_progress(&ticket).await?;
        if progress_so_far.status != Status::InProgress {
            return Ok(Ok(progress_so_far));
        }

        let invoked = self.invoke(&service_token, &event).await;
        Ok(match invoked {
            Ok(()) => Ok(progress_so_far),
            Err(failure) => {
                Err(refused(&distinguish_missing_handler(failure), &format!("ask `{service_token}`")))
            }
        })
    }

    /// Sends an event to a handler, and does not wait for the response.
    async fn invoke(&self, handler: &str, event: &Plaintext) -> Result<(), Failure> {
        let arn = Arn::parse(handler);
        let Some(region) = arn.and_then(|arn| arn.parsed_region()) else {
            return Err(Failure::new(400, HANDLER_NOT_ASKED, format!("`{handler}` names no region")));
        };

        let config = clients::once(&self.invocation.aws.config, &region);
        if arn.is_some_and(|arn| arn.service == "sns") {
            let form = form_urlencoded::Serializer::new(String::new())
                .append_pair("Action", "Publish")
                .append_pair("Version", "2010-03-31")
                .append_pair("TopicArn", handler)
                .append_pair("Subject", "AWS CloudFormation custom resource request")
                .append_pair("Message", event.reveal())
                .finish();
            return cdkd_http::form(&config, &region, "sns", form).await.map(drop);
        }
        let function: String = form_urlencoded::byte_serialize(handler.as_bytes()).collect();
        let request = Request {
            method: "POST",
            endpoint: http::endpoint(&config, "lambda", &region),
            path: format!("/2015-03-31/functions/{function}/invocations"),
            headers: vec![("x-amz-invocation-type", "Event".to_owned())],
            body: event.reveal().to_owned(),
        };
        http::send(&config, Some("lambda"), request, http::json_error).await.map(drop)
    }
}

/// Where a request is sent, and how long the handler may take.
struct HandlerSettings {
    /// The ARN of a Lambda function or an SNS topic.
    service_token: String,
    timeout: Duration,
}

impl HandlerSettings {
    fn from_properties(properties: &Value) -> Result<Self> {
        let service_token = custom::service_token(properties)?.to_owned();
        let timeout = Duration::from_secs(custom::timeout_seconds(properties)?);
        Ok(Self { service_token, timeout })
    }
}

/// Adds the fields of a custom resource request to `body`, which has the properties of the resource.
fn add_request_fields(body: &mut Value, intent: &Intent, stack_id: &str, response_url: &str) {
    let Some(body) = body.as_object_mut() else { return };
    let (_, logical_id) = intent.address.parts();
    body.insert("RequestType".to_owned(), json!(request_type(intent.operation)));
    body.insert("ResponseURL".to_owned(), json!(response_url));
    body.insert("StackId".to_owned(), json!(stack_id));
    body.insert("RequestId".to_owned(), json!(request_id(&intent.client_token)));
    body.insert("ResourceType".to_owned(), json!(intent.type_name));
    body.insert("LogicalResourceId".to_owned(), json!(logical_id));

    if let Some(Value::Object(properties)) = body.get("ResourceProperties")
        && let Some(token) = properties.get("ServiceToken").cloned()
    {
        body.insert("ServiceToken".to_owned(), token);
    }
    if let Some(identifier) = &intent.identifier {
        body.insert("PhysicalResourceId".to_owned(), json!(identifier));
    }
}

/// Returns a URL to which a handler can send its response without credentials. It is valid for 65 minutes,
/// because the longest `ServiceTimeout` is one hour.
async fn response_url(client: &aws_sdk_s3::Client, bucket: &str, key: &str) -> Result<String> {
    let expires = PresigningConfig::expires_in(Duration::from_mins(65))
        .map_err(|error| Error::new(Code::InternalError, error.to_string()))?;
    let signed = client.put_object().bucket(bucket).key(key).presigned(expires).await;
    signed.map(|request| request.uri().to_owned()).map_err(|error| {
        Failure::from_sdk(&error).into_error("presign the `ResponseURL` for a custom resource")
    })
}

/// Formats the first 32 digits of a client token as a UUID, the form of CloudFormation's `RequestId`. Some handlers
/// build resource names from the `RequestId`, so it must not be longer than in CloudFormation.
fn request_id(client_token: &str) -> String {
    let digits = |from: usize, to: usize| client_token.get(from..to).unwrap_or_default();
    [digits(0, 8), digits(8, 12), digits(12, 16), digits(16, 20), digits(20, 32)].join("-")
}

fn request_type(operation: Operation) -> &'static str {
    match operation {
        Operation::Create => "Create",
        Operation::Update => "Update",
        Operation::Delete => "Delete",
    }
}

/// Replaces the error code if the handler's function or topic does not exist. With a code such as
/// `ResourceNotFoundException`, a delete would conclude that the custom resource itself is gone.
fn distinguish_missing_handler(failure: Failure) -> Failure {
    if failure.status == Some(404) { Failure { code: HANDLER_NOT_ASKED.into(), ..failure } } else { failure }
}

/// Returns the error for a handler that could not be invoked.
#[expect(clippy::unnecessary_box_returns, reason = "it is the error of a result, which is small without it")]
fn handler_not_invoked(error: Error) -> Box<Refused> {
    let code = HANDLER_NOT_ASKED.to_owned();
    let message = error.message().to_owned();
    Box::new(Refused { code, message, throttled: false, unknown: false, error })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::tests::scripted;

    #[tokio::test]
    async fn whoever_has_the_address_of_an_answer_needs_no_header_to_send_it() {
        let (config, _) = scripted([]);
        let url = response_url(&aws_sdk_s3::Client::new(&config), "runs", "answers/a:b (1)/t").await.unwrap();
        let (address, query) = url.split_once('?').unwrap();
        assert_eq!(address, "https://runs.s3.eu-west-1.amazonaws.com/answers/a%3Ab%20%281%29/t");
        let mut names: Vec<_> = query.split('&').filter_map(|pair| Some(pair.split_once('=')?.0)).collect();
        names.sort_unstable();
        assert_eq!(
            names,
            [
                "X-Amz-Algorithm",
                "X-Amz-Credential",
                "X-Amz-Date",
                "X-Amz-Expires",
                "X-Amz-Signature",
                "X-Amz-SignedHeaders",
                "x-id"
            ]
        );
        assert!(
            query.contains("X-Amz-SignedHeaders=host") && query.contains("X-Amz-Expires=3900"),
            "{query}"
        );
    }

    #[test]
    fn a_handler_that_is_not_there_has_deleted_nothing() {
        let failure = |status: u16| Failure::new(status, "C", "m");
        assert_eq!(distinguish_missing_handler(failure(404)).code, "HandlerNotAsked");
        assert_eq!(distinguish_missing_handler(failure(429)).code, "C");
    }
}
