//! Invokes the handlers of custom resources as CloudFormation does, and reads their responses.
//!
//! A handler uploads its response to a presigned URL of the *runs bucket*, where runs keep their documents. But a
//! handler in a VPC without internet access reaches only the S3 of its own region. So for a stack in another region,
//! the URL points to a bucket in that region, if `bootstrap` has created one.
//!
//! The function `provision` sends the request with `Handlers::send_request`, and polls with `Handlers::poll_response`. A
//! response stays at `answers/{run}/{client token}` until its outcome is in the journal. `Handlers::delete_response`
//! then deletes it (requirement S20).
//!
//! Sources: AWS CloudFormation User Guide, "Custom resource request objects", "Custom resource response
//! objects"; AWS Lambda API Reference, `Invoke`; Amazon SNS API Reference, `Publish`.

use std::collections::BTreeSet;
use std::time::Duration;

use aws_sdk_s3::presigning::PresigningConfig;
use cdkd_core::arn::Arn;
use cdkd_core::direct_calls::Operation;
use cdkd_core::json::{self, Fault};
use cdkd_core::name::{PhysicalId, Region};
use cdkd_core::provider::custom_attributes::NO_ECHO;
use cdkd_core::provider::{Intent, Progress, ProviderResult, Refused, Status, custom};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::value::Node;
use cdkd_core::{Code, Error, Result};
use cdkd_http as http;
use cdkd_http::Request;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use crate::clients::failure::Failure;
use crate::providers::cloud_control::refused;
use crate::secrets::SecretReader;
use crate::secrets::plaintext::{Plaintext, wipe};
use crate::store::buckets::Bucket;
use crate::store::stack::Run;
use crate::{Invocation, clients, system};

/// The prefix of all responses in the runs bucket.
const RESPONSES_PREFIX: &str = "answers/";
/// The maximum size of a response in bytes (AWS CloudFormation User Guide, "Custom resource response
/// objects").
const MAX_RESPONSE_BYTES: usize = 4096;
/// The maximum length of a physical id in characters.
const MAX_ID_LENGTH: usize = 1024;
/// The error code for a request that has not reached a handler, as when its `ServiceToken` is invalid or names nothing.
const HANDLER_NOT_ASKED: &str = "HandlerNotAsked";

/// Says where and until when a handler's response is expected. The journal stores it as the request token of the call, in the form
/// `answer:{operation}:{deadline}:{key}`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Ticket {
    operation: Operation,
    /// The time until which the handler has to answer.
    deadline: Timestamp,
    /// The key of the response in the runs bucket, or `{region}/{key}` in the bucket of another region.
    key: String,
}

const TICKET_PREFIX: &str = "answer:";

impl Ticket {
    fn to_text(&self) -> String {
        format!("{TICKET_PREFIX}{}:{}:{}", self.operation.name(), self.deadline.as_millis(), self.key)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix(TICKET_PREFIX)?.splitn(3, ':');
        let operation = Operation::parse(parts.next()?)?;
        let deadline = Timestamp::from_millis(parts.next()?.parse().ok()?);
        Some(Self { operation, deadline, key: parts.next()?.to_owned() })
    }

    /// Returns the client token of the call.
    fn client_token(&self) -> &str {
        self.key.rsplit('/').next().unwrap_or_default()
    }

    fn progress(&self, status: Status) -> Progress {
        Progress { request_token: self.to_text(), status, identifier: None, model: None, retry_after: None }
    }

    /// Returns the progress of a call whose handler has not responded. The call has failed if the deadline has passed.
    fn progress_without_response(&self) -> Progress {
        let status = custom::status_without_response(self.deadline, system::now());
        let identifier = if status == Status::InProgress { None } else { self.placeholder_id() };
        Progress { identifier, ..self.progress(status) }
    }

    /// Returns the progress of a call whose handler has reported a failure, or has sent an invalid response.
    fn failure(&self, message: String, reported_id: Option<PhysicalId>) -> Progress {
        let status = Status::Failed { code: "HandlerFailed".to_owned(), message };
        Progress { identifier: reported_id.or_else(|| self.placeholder_id()), ..self.progress(status) }
    }

    /// Returns a made-up physical id for a failed create, and `None` for an update or a delete.
    ///
    /// A handler may create something, and then time out before it reports an id. cdkd later sends the handler a
    /// `Delete` request, which needs a `PhysicalResourceId`.
    fn placeholder_id(&self) -> Option<PhysicalId> {
        if self.operation != Operation::Create {
            return None;
        }
        let token_start = self.client_token().get(..16).unwrap_or_default();
        Some(PhysicalId::from(format!("cdkd-{token_start}")))
    }
}

/// Returns the key of the response that a request token stands for, as `Handlers::delete_response` takes it. It is
/// `None` if the token is not that of a custom resource.
pub fn response_key_in_token(request_token: &str) -> Option<&str> {
    request_token.strip_prefix(TICKET_PREFIX)?.splitn(3, ':').nth(2)
}

/// Returns the key of the response to a call.
fn response_key(run: &Run, client_token: &str) -> String {
    format!("{RESPONSES_PREFIX}{}/{client_token}", run.name)
}

/// Sends requests to the handlers of custom resources, and reads their responses.
pub struct Handlers<'a> {
    invocation: &'a Invocation,
}

impl<'i> Handlers<'i> {
    pub const fn new(invocation: &'i Invocation) -> Self {
        Self { invocation }
    }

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

    /// Returns the prefix `{region}/` for response keys, if the region has its own bucket for responses. `None` means
    /// that the responses go to the runs bucket, as they always do in the region of the installation.
    async fn region_prefix(&self, region: &Region) -> Result<Option<String>> {
        let Some(name) = self.invocation.settings.responses_bucket(region) else { return Ok(None) };
        // The bucket may not exist. Bucket names are global, so another account could also own a bucket of this name.
        let is_own_bucket = Bucket::for_responses(self.invocation, &name, region).is_own().await?;
        Ok(is_own_bucket.then(|| format!("{region}/")))
    }

    /// Returns the bucket of a response, and its key there. `key` is `answers/…` for the runs bucket, or `{region}/answers/…`.
    fn bucket_and_key<'k>(&self, key: &'k str) -> (String, &'k str) {
        if !key.starts_with(RESPONSES_PREFIX)
            && let Some((region_name, key_in_region)) = key.split_once('/')
            && let Ok(region) = region_name.parse::<Region>()
            && let Some(bucket) = self.invocation.settings.responses_bucket(&region)
        {
            return (bucket, key_in_region);
        }
        (self.invocation.settings.runs_bucket.clone(), key)
    }

    /// Returns the progress of the call for which `send_request` has returned this request token. It is `InProgress`
    /// until the handler responds or its time is up.
    ///
    /// The inner result is always `Ok`. A handler that responds with `FAILED` gives a progress with a failed status.
    pub async fn poll_response(&self, request_token: &str) -> Result<ProviderResult<Progress>> {
        let Some(ticket) = Ticket::parse(request_token) else {
            let message = format!(
                "the saved progress of a custom resource is damaged: `{request_token}` does not say where its response is"
            );
            return Err(Error::new(Code::InvalidState, message)
                .hint("deploy again; if the error stays, report it as a bug of cdkd"));
        };
        self.read_progress(&ticket).await.map(Ok)
    }

    async fn read_progress(&self, ticket: &Ticket) -> Result<Progress> {
        // One byte more than allowed is enough to see that a response is too long.
        let read_limit = MAX_RESPONSE_BYTES as u64 + 1;
        let (bucket, key) = self.bucket_and_key(&ticket.key);
        let Some(body) = self.invocation.aws.store.range(&bucket, key, 0, read_limit).await? else {
            return Ok(ticket.progress_without_response());
        };

        let body = Zeroizing::new(body);
        let response = match parse_response(&body, ticket.operation) {
            Ok(response) => response,
            Err(why) => {
                // The physical id of an invalid response is not used.
                let reported_id = None;
                return Ok(ticket.failure(why, reported_id));
            }
        };
        if let Some(reason) = response.failure_reason {
            return Ok(ticket.failure(reason, response.physical_id));
        }

        let has_data = !response.data.is_empty();
        let mut data = Value::Object(response.data);
        if response.no_echo && has_data {
            // The `Data` becomes the model of the resource. `Progress` has no field for `NoEcho`, so the model carries
            // the flag as `cdkd:noEcho`.
            data[NO_ECHO] = json!(true);
        }
        Ok(Progress {
            identifier: response.physical_id,
            model: Some(data),
            ..ticket.progress(Status::Success)
        })
    }

    /// Deletes all versions of a response whose outcome is in the journal.
    pub async fn delete_response(&self, key: &str) -> Result<()> {
        let (bucket, key) = self.bucket_and_key(key);
        let keeps_current_version = false;
        self.invocation.aws.store.purge(&bucket, key, keeps_current_version).await
    }

    /// Lists the keys of the responses of a run that still exist. `regions` are those of its stacks.
    pub async fn list_response_keys(&self, run: &Run, regions: BTreeSet<&Region>) -> Result<Vec<String>> {
        // The empty prefix stands for the runs bucket.
        let mut region_prefixes = vec![String::new()];
        for region in regions {
            region_prefixes.extend(self.region_prefix(region).await?);
        }

        let mut keys = Vec::new();
        for region_prefix in region_prefixes {
            // Without a client token, the key is the prefix of all responses of the run.
            let prefix = format!("{region_prefix}{}", response_key(run, ""));
            let (bucket, prefix) = self.bucket_and_key(&prefix);
            let listed = self.invocation.aws.store.list(&bucket, prefix).await?;
            keys.extend(listed.iter().map(|object| format!("{region_prefix}{}", object.key)));
        }
        Ok(keys)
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

/// The response of a handler.
#[derive(Debug, PartialEq)]
struct HandlerResponse {
    /// The reason, if the status is `FAILED`.
    failure_reason: Option<String>,
    physical_id: Option<PhysicalId>,
    no_echo: bool,
    data: Map<String, Value>,
}

/// Parses the response of a handler. The error says in words what is wrong with it.
fn parse_response(body: &[u8], operation: Operation) -> Result<HandlerResponse, String> {
    if body.len() > MAX_RESPONSE_BYTES {
        return Err(format!(
            "the custom resource's response has more than {MAX_RESPONSE_BYTES} bytes, which is the limit"
        ));
    }
    let mut document = json::read(body).map_err(|fault| match fault {
        Fault::TooDeep => json::too_deep("the custom resource's response"),
        Fault::NotJson { .. } => "the custom resource's response is not a JSON document".to_owned(),
    })?;

    let text_field =
        |field: &str| document[field].as_str().map(str::to_owned).filter(|text| !text.is_empty());
    let failure_reason = match document["Status"].as_str() {
        Some("SUCCESS") => None,
        Some("FAILED") => Some(text_field("Reason").unwrap_or_else(|| {
            "the custom resource responded with FAILED, without a `Reason`; see the log of its handler \
             for the cause"
                .to_owned()
        })),
        _ => return Err("the custom resource's response has no `Status` of SUCCESS or FAILED".to_owned()),
    };
    let physical_id = text_field("PhysicalResourceId");
    let no_echo = document["NoEcho"] == true || document["NoEcho"] == "true";
    let data = match document["Data"].take() {
        Value::Null => Map::new(),
        Value::Object(data) => data,
        mut other => {
            // The value may be a secret, so it is overwritten in memory.
            wipe(&mut other);
            return Err("the `Data` of the custom resource's response is not an object".to_owned());
        }
    };

    if failure_reason.is_none() && operation == Operation::Create && physical_id.is_none() {
        return Err("the custom resource's response has no `PhysicalResourceId`".to_owned());
    }
    if physical_id.as_ref().is_some_and(|id| id.chars().count() > MAX_ID_LENGTH) {
        return Err(format!(
            "the `PhysicalResourceId` of the custom resource's response has more than {MAX_ID_LENGTH} characters"
        ));
    }
    Ok(HandlerResponse { failure_reason, physical_id: physical_id.map(Into::into), no_echo, data })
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

    fn run(name: &str) -> Run {
        let arn = format!("arn:aws:states:eu-west-1:123456789012:execution:cdkd-deploy:{name}");
        Run::from_execution(&arn).unwrap()
    }

    #[test]
    fn a_ticket_is_read_back() {
        let ticket = Ticket {
            operation: Operation::Update,
            deadline: Timestamp::from_millis(1_796_070_352_000),
            key: response_key(&run("a:b"), "t"),
        };
        assert_eq!(ticket.key, "answers/a:b/t");
        assert_eq!(Ticket::parse(&ticket.to_text()), Some(ticket.clone()));
        assert_eq!(ticket.client_token(), "t");
        assert_eq!(response_key_in_token(&ticket.to_text()), Some("answers/a:b/t"));
        assert_eq!(response_key_in_token("token"), None);
        for text in ["", "token", "answer:", "answer:create:soon:k", "answer:make:1:k"] {
            assert_eq!(Ticket::parse(text), None, "{text}");
        }
    }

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
    fn s20_answers() {
        let fine = |id: Option<&str>, no_echo: bool, data: Value| {
            let data = data.as_object().cloned().unwrap_or_default();
            Ok(HandlerResponse {
                failure_reason: None,
                physical_id: id.map(str::to_owned).map(Into::into),
                no_echo,
                data,
            })
        };
        let fault = |why: &str, id: Option<&str>| {
            let failure_reason = Some(why.to_owned());
            Ok(HandlerResponse {
                failure_reason,
                physical_id: id.map(str::to_owned).map(Into::into),
                no_echo: false,
                data: Map::new(),
            })
        };
        let bad = |why: &str| Err(why.to_owned());
        let long = "x".repeat(1025);
        let table = [
            (json!({"Status": "SUCCESS", "PhysicalResourceId": "p"}), fine(Some("p"), false, json!({}))),
            (
                json!({"Status": "SUCCESS", "PhysicalResourceId": "p", "NoEcho": true, "Data": {"A": 1}}),
                fine(Some("p"), true, json!({"A": 1})),
            ),
            (json!({"Status": "FAILED", "Reason": "no", "PhysicalResourceId": "p"}), fault("no", Some("p"))),
            (
                json!({"Status": "FAILED"}),
                fault(
                    "the custom resource responded with FAILED, without a `Reason`; see the log of its \
                 handler for the cause",
                    None,
                ),
            ),
            (json!({"Status": "SUCCESS"}), bad("the custom resource's response has no `PhysicalResourceId`")),
            (
                json!({"Status": "success"}),
                bad("the custom resource's response has no `Status` of SUCCESS or FAILED"),
            ),
            (json!([]), bad("the custom resource's response has no `Status` of SUCCESS or FAILED")),
            (
                json!({"Status": "SUCCESS", "PhysicalResourceId": "p", "Data": "x"}),
                bad("the `Data` of the custom resource's response is not an object"),
            ),
            (
                json!({"Status": "SUCCESS", "PhysicalResourceId": long}),
                bad(
                    "the `PhysicalResourceId` of the custom resource's response has more than 1024 characters",
                ),
            ),
        ];
        for (response, expected) in table {
            assert_eq!(
                parse_response(response.to_string().as_bytes(), Operation::Create),
                expected,
                "{response}"
            );
        }
        let bare = json!({"Status": "SUCCESS"}).to_string();
        assert_eq!(parse_response(bare.as_bytes(), Operation::Delete), fine(None, false, json!({})));
        assert_eq!(
            parse_response(b"no", Operation::Delete),
            bad("the custom resource's response is not a JSON document")
        );
    }

    #[test]
    fn u3_an_answer_that_is_too_large_or_too_deep_is_a_failure_of_its_handler() {
        let of = |data: Value| {
            let response = json!({"Status": "SUCCESS", "PhysicalResourceId": "p", "Data": data});
            parse_response(response.to_string().as_bytes(), Operation::Create)
        };
        let lists = |levels: usize| (0..levels).fold(json!(1), |inner, _| json!([inner]));
        of(json!({ "A": lists(62) })).unwrap();
        assert_eq!(
            of(json!({ "A": lists(125) })),
            Err("the custom resource's response is nested deeper than 64 levels, which is the limit"
                .to_owned())
        );
        assert_eq!(
            of(json!({ "A": "x".repeat(4096) })),
            Err("the custom resource's response has more than 4096 bytes, which is the limit".to_owned())
        );
    }

    #[test]
    fn a_handler_that_is_not_there_has_deleted_nothing() {
        let failure = |status: u16| Failure::new(status, "C", "m");
        assert_eq!(distinguish_missing_handler(failure(404)).code, "HandlerNotAsked");
        assert_eq!(distinguish_missing_handler(failure(429)).code, "C");
    }
}
