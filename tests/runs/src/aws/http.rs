//! Takes the requests of the SDK in the place of the network, and passes each to its service.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;
use std::time::Duration;

use aws_config::retry::RetryConfig;
use aws_config::stalled_stream_protection::StalledStreamProtectionConfig;
use aws_config::timeout::TimeoutConfig;
use aws_config::{Region, SdkConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_smithy_async::rt::sleep::{AsyncSleep, Sleep};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use aws_smithy_runtime_api::http::StatusCode;
use aws_smithy_types::body::SdkBody;
use cdkd_aws::store::s3::Read;
use cdkd_core::provider::single_resource_stack::is_name;
use cdkd_http::Failure;
use futures::channel::oneshot;
use serde_json::{Value, json};

use super::cloud::{Actor, text};
use super::faults::{self, Target};
use super::lambda::{self, Caller};
use super::services::{self, unknown};
use super::types::WITH_DISTINCT_IDS;
use super::{
    ACCOUNT, Account, REGION, SECRET, account, attribute_stores, cloud_control, cloudformation, direct,
    functions, handlers, parsed, reviewer,
};
use crate::runtime;

/// With an address in the place of a name, the SDK writes the bucket into the path. Nothing connects to it.
const ENDPOINT: &str = "http://127.0.0.1";

/// The parameters of a request with the protocol AWS Query.
pub type Form = BTreeMap<String, String>;

/// Returns the configuration of an SDK that talks to the account of this thread.
pub fn config() -> SdkConfig {
    SdkConfig::builder()
        .behavior_version(cdkd_http::behavior_version())
        .http_client(http_client_fn(|_, _| SharedHttpConnector::new(InMemory)))
        .sleep_impl(InMemory)
        .endpoint_url(ENDPOINT)
        .region(Region::new(REGION))
        .credentials_provider(SharedCredentialsProvider::new(Credentials::new(
            "own", "key", None, None, "test",
        )))
        .timeout_config(TimeoutConfig::disabled())
        .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
        .retry_config(RetryConfig::standard().with_max_attempts(4))
        .build()
}

#[derive(Debug)]
struct InMemory;

impl AsyncSleep for InMemory {
    fn sleep(&self, span: Duration) -> Sleep {
        Sleep::new(runtime::sleep(span))
    }
}

impl HttpConnector for InMemory {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let (sender, receiver) = oneshot::channel();
        let caller = account().lambda.caller();
        // A request arrives even if its function dies meanwhile.
        runtime::spawn(async move { drop(sender.send(respond(caller, &request).await)) });
        HttpConnectorFuture::new(async { receiver.await.map_err(|lost| ConnectorError::io(lost.into())) })
    }
}

fn response(status: u16, body: impl Into<SdkBody>, headers: &[(&'static str, &str)]) -> HttpResponse {
    let status = StatusCode::try_from(status).unwrap_or_else(|_| panic!("{status} is no status"));
    let mut response = HttpResponse::new(status, body.into());
    for (name, value) in headers {
        response.headers_mut().insert(*name, (*value).to_owned());
    }
    response
}

/// Writes the content of an element. The items of a list are called `member`.
fn xml(value: &Value) -> String {
    let element = |mut all: String, (name, value): (&str, &Value)| {
        if !value.is_null() {
            let _ = write!(all, "<{name}>{}</{name}>", xml(value));
        }
        all
    };
    match value {
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| (name.as_str(), value)).fold(String::new(), element)
        }
        Value::Array(items) => items.iter().map(|item| ("member", item)).fold(String::new(), element),
        Value::String(text) => text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"),
        other => other.to_string(),
    }
}

fn form(text: &[u8]) -> Form {
    form_urlencoded::parse(text).into_owned().collect()
}

/// Returns the parameters of a request as JSON has them.
fn nested(form: &Form) -> Value {
    let mut input = json!({});
    for (name, value) in form.iter().filter(|(name, _)| !["Action", "Version"].contains(&name.as_str())) {
        let value = match value.parse::<u64>() {
            Ok(number) if name.ends_with("Duration") => json!(number),
            _ => json!(value),
        };
        match name.split('.').collect::<Vec<_>>()[..] {
            [_, "entry", _, "key"] => {}
            [map, "entry", number, "value"] => {
                input[map][&form[&format!("{map}.entry.{number}.key")]] = value;
            }
            [list, "member", number, ref field @ ..] => {
                let mut items = input[list].as_array().cloned().unwrap_or_default();
                let at = parsed::<usize>(number) - 1;
                items.resize(items.len().max(at + 1), Value::Null);
                *field.iter().fold(&mut items[at], |item, field| &mut item[*field]) = value;
                input[list] = items.into();
            }
            _ => input[name] = value,
        }
    }
    input
}

fn decoded(text: &str) -> String {
    form(text.replace('+', "%2B").replace('=', "%3D").as_bytes()).into_keys().next().unwrap_or_default()
}

/// Splits an address of S3.
pub fn path_and_query(address: &str) -> (String, Form) {
    let address = address.trim_start_matches(ENDPOINT).trim_start_matches('/');
    let (path, query) = address.split_once('?').unwrap_or((address, ""));
    (decoded(path), form(query.as_bytes()))
}

async fn respond(caller: Option<Rc<Caller>>, request: &HttpRequest) -> HttpResponse {
    let account = account();
    let caller = caller.as_deref();
    let header = |name: &str| request.headers().get(name).unwrap_or_default();
    // The signature names the access key, which is the name of the role, and the service.
    let scope: Vec<&str> = header("authorization").split(['=', '/']).collect();
    let role = scope[1];
    let region = scope[3];
    let service = scope[4];
    let actor = |role: &str| Actor {
        role: role.to_owned(),
        is_abroad: region != REGION,
        ..caller.map_or_default(Caller::actor)
    };
    let body = request.body().bytes().unwrap_or_default();
    let refusal =
        |failure: &Failure| json!({ "Error": { "Code": failure.code, "Message": failure.message } });
    let failed = |failure: &Failure, body: String| response(failure.status.unwrap_or(503), body, &[]);
    match service {
        "s3" => {
            let target = if request.method() == "PUT" { Target::Write } else { Target::Read };
            let what = || format!("{} {}", request.method(), request.uri());
            let done = faults::serve(caller, target, what, || s3(&account, request)).await;
            done.unwrap_or_else(|failure| {
                failed(
                    &failure,
                    if request.method() == "HEAD" { String::new() } else { xml(&refusal(&failure)) },
                )
            })
        }
        // A new account has this quota.
        "lambda" if request.uri().ends_with("/account-settings") => response(
            200,
            json!({ "AccountLimit": { "UnreservedConcurrentExecutions": 10 } }).to_string(),
            &[],
        ),
        "lambda" if request.uri().contains(reviewer::NAME) => {
            account.look_for(&[SECRET], body, || "the event of the review function".to_owned());
            let event = serde_json::from_slice(body).unwrap_or_default();
            response(200, account.reviewer.borrow_mut().answer(&event).to_string(), &[])
        }
        "ec2" => response(200, super::ec2::answer(&form(body)), &[]),
        "sns" if body.starts_with(b"Action=Publish") => {
            response(200, xml(&json!({ "PublishResponse": { "PublishResult": { "MessageId": "1" } } })), &[])
        }
        "apigateway" | "lambda" if service == "apigateway" || request.uri().contains("/policy") => {
            answer_for_child(&account, caller, &actor(role), service, request).await
        }
        "lambda"
            if !(request.uri().contains("/functions/cdkd-") && request.uri().ends_with("/invocations")) =>
        {
            let path = decoded(request.uri().split("/functions/").nth(1).unwrap_or_default());
            let input = serde_json::from_slice(body).unwrap_or_default();
            let target = if request.method() == "GET" { Target::Read } else { Target::Resource };
            let effect = || {
                if path.ends_with("/invocations") {
                    return handlers::invoke(&account, &actor(role), &input);
                }
                functions::answer(
                    &mut account.cloud.borrow_mut(),
                    &actor(role),
                    request.method(),
                    &path,
                    &input,
                )
            };
            match faults::serve(caller, target, || format!("{} {path}", request.method()), effect).await {
                Ok(output) => response(200, output.to_string(), &[]),
                Err(failure) => failed(
                    &failure,
                    json!({ "__type": failure.code, "message": failure.message }).to_string(),
                ),
            }
        }
        "lambda" => {
            let function = request.uri().rsplit('/').nth(1).unwrap_or_default().trim_start_matches("cdkd-");
            match lambda::invoke(function, serde_json::from_slice(body).unwrap_or_default(), None).await {
                Ok(answer) => response(200, answer.to_string(), &[]),
                Err(error) => response(200, error.cause, &[("x-amz-function-error", "Unhandled")]),
            }
        }
        "cloudformation" | "iam" | "sns" | "sts" => {
            let form = form(body);
            let action = form["Action"].as_str();
            let is_single_resource =
                form.get("StackName").is_some_and(|stack| is_name(&cloudformation::name_of(stack).into()));
            let target = match service {
                "iam" | "sns" => Target::Resource,
                _ if service == "sts" || cdkd_http::needs_result(action) => Target::Read,
                _ if is_single_resource => Target::Resource,
                _ => Target::Stack,
            };
            let effect = || match service {
                "sts" => Ok(sts(action, &form)),
                "iam" | "sns" => direct::answer(&account, &actor(role), service, action, nested(&form)),
                _ if is_single_resource => cloudformation::single::answer(&account, &actor(role), &form),
                _ => cloudformation::api::answer(&account, &form, caller.is_some()),
            };
            match faults::serve(caller, target, || action.to_owned(), effect).await {
                Ok(result) => response(
                    200,
                    xml(&json!({ format!("{action}Response"): { format!("{action}Result"): result } })),
                    &[],
                ),
                Err(failure) => failed(&failure, xml(&json!({ "ErrorResponse": refusal(&failure) }))),
            }
        }
        _ => {
            let action = header("x-amz-target").rsplit('.').next().unwrap_or_default();
            let input: Value = serde_json::from_slice(body).unwrap_or_default();
            let role = input["RoleArn"].as_str().and_then(|arn| arn.rsplit('/').next()).unwrap_or(role);
            let actor = actor(role);
            let target = match service {
                "kms" | "logs" => Target::Resource,
                _ if action == "GetResource" && reads_fail_like_changes(&input) => Target::Resource,
                _ if cdkd_http::needs_result(action) => Target::Read,
                "secretsmanager" | "states" => Target::Write,
                _ => Target::Resource,
            };
            let effect = || match service {
                "cloudcontrolapi" => cloud_control::answer(&account, &actor, action, &input),
                "kms" | "logs" => direct::answer(&account, &actor, service, action, input.clone()),
                "sqs" => services::sqs(&mut account.cloud.borrow_mut(), &actor, action, &input),
                "secretsmanager" => match attribute_stores::name_in(&input) {
                    Some(name) => account.attribute_stores.borrow_mut().answer(name, action, &input),
                    None => services::secrets_manager(action, &input),
                },
                "ssm" => services::parameter_store(&account.cloud.borrow(), action, &input),
                "monitoring" => Ok(services::cloudwatch(action, account.has_alarm_gone_off(&actor))),
                "ecr" => Ok(services::ecr(action, &input)),
                "states" => account.executions.borrow_mut().answer(action, &input),
                _ => unknown(&format!("{service}:{action}")),
            };
            let what = || format!("{action} {}{}", text(&input, "Identifier"), text(&input, "QueueUrl"));
            match faults::serve(caller, target, what, effect).await {
                Ok(output) => response(200, output.to_string(), &[]),
                Err(failure) => failed(
                    &failure,
                    json!({ "__type": failure.code, "message": failure.message }).to_string(),
                ),
            }
        }
    }
}

/// Answers a request for a child of an API, or for a permission of a function.
async fn answer_for_child(
    account: &Account,
    caller: Option<&Caller>,
    actor: &Actor,
    service: &str,
    request: &HttpRequest,
) -> HttpResponse {
    let (path, _) = path_and_query(request.uri());
    // The path begins with the version of the API and the kind of the parent.
    let action = format!("{} {}", request.method(), path.splitn(3, '/').last().unwrap_or_default());
    let input = serde_json::from_slice(request.body().bytes().unwrap_or_default()).unwrap_or_default();
    let target = if request.method() == "GET" { Target::Read } else { Target::Resource };

    let effect = || direct::answer(account, actor, service, &action, input);
    match faults::serve(caller, target, || action.clone(), effect).await {
        Ok(output) => response(200, output.to_string(), &[]),
        Err(Failure { status, code, message, .. }) => {
            response(status.unwrap_or(503), json!({ "__type": code, "message": message }).to_string(), &[])
        }
    }
}

/// Whether the reads of a type get the faults of requests for resources. They do where cdkd decides by them whose a resource is.
fn reads_fail_like_changes(input: &Value) -> bool {
    !WITH_DISTINCT_IDS.contains(&text(input, "TypeName"))
}

fn sts(action: &str, form: &Form) -> Value {
    match action {
        "GetCallerIdentity" => {
            json!({ "Account": ACCOUNT, "Arn": format!("arn:aws:iam::{ACCOUNT}:user/tester") })
        }
        "AssumeRole" => json!({ "Credentials": {
            "AccessKeyId": form["RoleArn"].rsplit('/').next(), "SecretAccessKey": "key", "SessionToken": "token",
            "Expiration": "2200-01-01T00:00:00Z",
        } }),
        _ => unknown(action),
    }
}

/// Answers the requests for assets, and those of `cdkdctl`.
fn s3(account: &Account, request: &HttpRequest) -> Result<HttpResponse, Failure> {
    let (path, query) = path_and_query(request.uri());
    let (bucket, key) = path.split_once('/').unwrap_or((&path, ""));
    let mut s3 = account.s3.borrow_mut();
    Ok(match (request.method(), key) {
        ("HEAD", "") => response(200, "", &[("x-amz-bucket-region", REGION)]),
        ("GET", "") if query.contains_key("location") => response(200, "<LocationConstraint/>", &[]),
        ("GET", "") if query.contains_key("list-type") => {
            let parameter = |name: &str| query.get(name).map_or("", String::as_str);
            let objects =
                s3.list(bucket, parameter("prefix")).filter(|(key, _)| *key > parameter("start-after"));
            let items: String = objects
                .map(|(key, object)| {
                    xml(&json!({ "Contents": { "Key": key, "ETag": object.etag, "Size": object.body.len() } }))
                })
                .collect();
            response(200, format!("<ListBucketResult>{items}</ListBucketResult>"), &[])
        }
        ("GET" | "HEAD", _) => {
            let (object, _) = s3.read(bucket, key, Read::default())?;
            let body = if request.method() == "GET" { object.body } else { Vec::new() };
            response(200, body, &[("etag", &object.etag)])
        }
        ("PUT", _) => {
            let body = match request.headers().get("x-amz-copy-source").map(decoded) {
                Some(source) => {
                    let (from_bucket, from_key) = source.split_once('/').unwrap_or_default();
                    s3.read(from_bucket, from_key, Read::default())?.0.body
                }
                None => request.body().bytes().unwrap_or_default().to_vec(),
            };
            account.look_for(&[SECRET], &body, || format!("s3://{path}"));
            let etag = s3.write(bucket, key, body, None);
            response(200, xml(&json!({ "CopyObjectResult": { "ETag": etag } })), &[("etag", &etag)])
        }
        (method, _) => unknown(&format!("{method} {path}")),
    })
}
