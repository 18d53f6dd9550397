//! Calls AWS with signed requests in its three protocols: JSON, query and REST.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings,
    UriPathNormalizationMode, sign,
};
use aws_sigv4::sign::v4;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::error::{Error, Result};
use crate::xml::Xml;
use crate::{ACCOUNT, REGION};

/// The time limit for a call. No call takes longer, not even the invocation of a function.
const PATIENCE: Duration = Duration::from_mins(15);

/// The services that use the JSON protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Json {
    CloudControl,
    CodeBuild,
    Cognito,
    DynamoDb,
    Ecr,
    Ecs,
    Events,
    Kms,
    Logs,
    SecretsManager,
    Sqs,
    Ssm,
    StepFunctions,
}

impl Json {
    /// Returns the name in signatures, the prefix of the target header, and the version of the protocol.
    const fn protocol(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::CloudControl => ("cloudcontrolapi", "CloudApiService", "1.0"),
            Self::CodeBuild => ("codebuild", "CodeBuild_20161006", "1.1"),
            Self::Cognito => ("cognito-idp", "AWSCognitoIdentityProviderService", "1.1"),
            Self::DynamoDb => ("dynamodb", "DynamoDB_20120810", "1.0"),
            Self::Ecr => ("ecr", "AmazonEC2ContainerRegistry_V20150921", "1.1"),
            Self::Ecs => ("ecs", "AmazonEC2ContainerServiceV20141113", "1.1"),
            Self::Events => ("events", "AWSEvents", "1.1"),
            Self::Kms => ("kms", "TrentService", "1.1"),
            Self::Logs => ("logs", "Logs_20140328", "1.1"),
            Self::SecretsManager => ("secretsmanager", "secretsmanager", "1.1"),
            Self::Sqs => ("sqs", "AmazonSQS", "1.0"),
            Self::Ssm => ("ssm", "AmazonSSM", "1.1"),
            Self::StepFunctions => ("states", "AWSStepFunctions", "1.0"),
        }
    }
}

/// The services that use the query protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Query {
    CloudFormation,
    CloudWatch,
    Ec2,
    Iam,
    Rds,
    Sns,
    Sts,
}

impl Query {
    /// Returns the name in signatures and the version of the API.
    const fn protocol(self) -> (&'static str, &'static str) {
        match self {
            Self::CloudFormation => ("cloudformation", "2010-05-15"),
            Self::CloudWatch => ("monitoring", "2010-08-01"),
            Self::Ec2 => ("ec2", "2016-11-15"),
            Self::Iam => ("iam", "2010-05-08"),
            Self::Rds => ("rds", "2014-10-31"),
            Self::Sns => ("sns", "2010-03-31"),
            Self::Sts => ("sts", "2011-06-15"),
        }
    }
}

/// An HTTP response.
#[derive(Debug)]
pub struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Response {
    /// Returns a header as text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(crate) fn refused(&self, operation: &str) -> Option<Error> {
        if !self.status.is_client_error() && !self.status.is_server_error() {
            return None;
        }
        let text = self.text();
        let (code, message) = explain(&text);
        Some(Error::Service {
            operation: operation.to_owned(),
            status: self.status.as_u16(),
            // The answer to a HEAD request has no body, so its status has to do.
            code: code
                .unwrap_or_else(|| self.status.canonical_reason().unwrap_or("Unknown").replace(' ', "")),
            message: message.unwrap_or(text),
        })
    }
}

/// Returns the code and the message of an error in JSON or XML.
fn explain(text: &str) -> (Option<String>, Option<String>) {
    if let Ok(json) = serde_json::from_str::<Value>(text) {
        let first = |names: [&str; 3]| names.iter().find_map(|name| json[*name].as_str()).map(str::to_owned);
        // In JSON 1.0, codes have the form `namespace#Code`.
        let code =
            first(["__type", "code", "Code"]).map(|code| code.rsplit('#').next().unwrap_or(&code).to_owned());
        return (code, first(["message", "Message", "errorMessage"]));
    }
    let Ok(xml) = Xml::parse(text) else { return (None, None) };
    let get = |name: &str| xml.get(&format!("Error/{name}")).or_else(|| xml.get(name)).map(str::to_owned);
    (get("Code"), get("Message"))
}

/// A client of the emulator. Clones share its runtime.
#[derive(Clone, Debug)]
pub struct Api {
    address: SocketAddr,
    account: String,
    region: String,
    /// The access key and the secret key. Without them, the client is the root user of the account.
    user: Option<(String, String)>,
    runtime: Arc<Runtime>,
    /// Whether the deploys of this client and of its clones give up all data.
    gives_up_data: Arc<AtomicBool>,
}

impl Api {
    /// Creates a client that is the root user of [`ACCOUNT`] in [`REGION`]. The emulator listens on this port.
    pub fn new(port: u16) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Ok(Self {
            address: (Ipv4Addr::LOCALHOST, port).into(),
            gives_up_data: Arc::default(),
            account: ACCOUNT.to_owned(),
            region: REGION.to_owned(),
            user: None,
            runtime: Arc::new(runtime.map_err(|error| Error::other(format!("no runtime: {error}")))?),
        })
    }

    /// Returns a client that is the root user of another account. An account has twelve digits.
    #[must_use]
    pub fn for_account(&self, account: &str) -> Self {
        Self { account: account.to_owned(), ..self.clone() }
    }

    /// Creates a user with this policy, and returns a client that is this user.
    ///
    /// # Errors
    /// Returns the errors of IAM.
    pub fn for_user(&self, name: &str, policy: &Value) -> Result<Self> {
        let policy = policy.to_string();
        self.query(Query::Iam, "CreateUser", &[("UserName", name)])?;
        let document = [("UserName", name), ("PolicyName", "rights"), ("PolicyDocument", &policy)];
        self.query(Query::Iam, "PutUserPolicy", &document)?;
        let key = self.query(Query::Iam, "CreateAccessKey", &[("UserName", name)])?;
        let field = |field: &str| key.get(&format!("AccessKey/{field}")).unwrap_or_default().to_owned();
        Ok(Self { user: Some((field("AccessKeyId"), field("SecretAccessKey"))), ..self.clone() })
    }

    /// Returns the id and the secret of the key with which requests are signed.
    pub(crate) fn access_key(&self) -> (&str, &str) {
        self.user.as_ref().map_or((self.account.as_str(), "test"), |(key, secret)| (key, secret))
    }

    /// Returns the same client for another region.
    #[must_use]
    pub fn in_region(&self, region: &str) -> Self {
        Self { region: region.to_owned(), ..self.clone() }
    }

    /// Sends a document to a path of the emulator below `/_local/`, which `infra/local/README.md` lists.
    pub fn control(&self, path: &str, document: &Value) -> Result<()> {
        let answer = self.plain(Method::POST, &format!("/_local/{path}"), document.to_string().as_bytes())?;
        answer.refused(&format!("change the emulator's {path}")).map_or(Ok(()), Err)
    }

    /// Returns `http://127.0.0.1:port`.
    /// Decides whether deploys that say nothing about data get the pattern for all of it.
    pub fn set_gives_up_data(&self, gives_up: bool) {
        self.gives_up_data.store(gives_up, Ordering::Relaxed);
    }

    pub fn gives_up_data(&self) -> bool {
        self.gives_up_data.load(Ordering::Relaxed)
    }

    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn account(&self) -> &str {
        &self.account
    }

    pub fn region(&self) -> &str {
        &self.region
    }

    /// Calls an operation of the JSON protocol.
    pub fn json(&self, service: Json, operation: &str, input: &Value) -> Result<Value> {
        let (name, target, version) = service.protocol();
        let headers = [
            ("content-type", format!("application/x-amz-json-{version}")),
            ("x-amz-target", format!("{target}.{operation}")),
        ];
        let response = self.rest(name, Method::POST, "/", &headers, input.to_string().as_bytes())?;
        if let Some(error) = response.refused(operation) {
            return Err(error);
        }
        if response.body.is_empty() {
            return Ok(Value::Null);
        }
        parse(operation, &response.body)
    }

    /// Calls an operation of the query protocol. Returns what is inside `{operation}Result`.
    pub fn query(&self, service: Query, operation: &str, parameters: &[(&str, &str)]) -> Result<Xml> {
        let (name, version) = service.protocol();
        let body = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("Action", operation), ("Version", version)])
            .extend_pairs(parameters)
            .finish();
        let headers = [("content-type", "application/x-www-form-urlencoded".to_owned())];
        let response = self.rest(name, Method::POST, "/", &headers, body.as_bytes())?;
        if let Some(error) = response.refused(operation) {
            return Err(error);
        }
        let answer = Xml::parse(&response.text())?;
        let result = answer.children.iter().find(|child| child.name == format!("{operation}Result")).cloned();
        Ok(result.unwrap_or(answer))
    }

    /// Sends a signed request to a REST service. An answer with the status of an error is returned like any other.
    pub fn rest(
        &self,
        service: &str,
        method: Method,
        path_and_query: &str,
        headers: &[(&str, String)],
        body: &[u8],
    ) -> Result<Response> {
        let context = format!("{method} {path_and_query}");
        let failed = |error: &dyn std::fmt::Display| Error::other(format!("{context}: {error}"));
        let host = self.address.to_string();
        let mut request = Request::builder()
            .method(method)
            .uri(format!("http://{host}{path_and_query}"))
            .header("host", &host);
        for (name, value) in headers {
            request = request.header(*name, value);
        }
        let mut request =
            request.body(Full::new(Bytes::copy_from_slice(body))).map_err(|error| failed(&error))?;
        self.sign(service, &mut request, body).map_err(|error| failed(&error))?;
        // Servers expect only the path and the query in the request line.
        *request.uri_mut() = path_and_query.parse().map_err(|error| failed(&error))?;
        self.runtime.block_on(exchange(self.address, request)).map_err(|error| failed(&error))
    }

    /// Does the same as [`rest`](Self::rest), but returns an error if the answer has the status of one.
    pub fn rest_ok(
        &self,
        service: &str,
        method: Method,
        path_and_query: &str,
        headers: &[(&str, String)],
        body: &[u8],
    ) -> Result<Response> {
        let operation = format!("{method} {path_and_query}");
        let response = self.rest(service, method, path_and_query, headers, body)?;
        match response.refused(&operation) {
            Some(error) => Err(error),
            None => Ok(response),
        }
    }

    fn sign(
        &self,
        service: &str,
        request: &mut Request<Full<Bytes>>,
        body: &[u8],
    ) -> std::result::Result<(), Box<dyn std::error::Error>> {
        let (key, secret) = self.access_key();
        let identity = Credentials::new(key, secret, None, None, "local").into();
        let mut settings = SigningSettings::default();
        let mut payload = SignableBody::Bytes(body);
        if service == "s3" {
            // The content of objects is not signed. Objects are large, and nothing on the way could change them.
            payload = SignableBody::UnsignedPayload;
            settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
            settings.percent_encoding_mode = PercentEncodingMode::Single;
            settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
        }
        let parameters = v4::SigningParams::builder()
            .identity(&identity)
            .region(&self.region)
            .name(service)
            .time(SystemTime::now())
            .settings(settings)
            .build()?
            .into();
        let headers: Vec<(String, String)> = request
            .headers()
            .iter()
            .map(|(name, value)| Ok((name.to_string(), value.to_str()?.to_owned())))
            .collect::<std::result::Result<_, http::header::ToStrError>>()?;
        let uri = request.uri().to_string();
        let signable = SignableRequest::new(
            request.method().as_str(),
            &uri,
            headers.iter().map(|(name, value)| (name.as_str(), value.as_str())),
            payload,
        )?;
        let (instructions, _) = sign(signable, &parameters)?.into_parts();
        instructions.apply_to_request_http1x(request);
        // The emulator records only requests without a user agent, which cdkd has built by hand.
        request.headers_mut().insert("user-agent", "cdkd-tests".try_into()?);
        Ok(())
    }

    /// Sends a request without a signature, for the health and the settings of the emulator.
    pub fn plain(&self, method: Method, path: &str, body: &[u8]) -> Result<Response> {
        let failed = |error: &dyn std::fmt::Display| Error::other(format!("{path}: {error}"));
        let request = Request::builder().method(method).uri(path).header("host", self.address.to_string());
        let request =
            request.body(Full::new(Bytes::copy_from_slice(body))).map_err(|error| failed(&error))?;
        self.runtime.block_on(exchange(self.address, request)).map_err(|error| failed(&error))
    }

    /// Invokes a function and waits for its answer.
    pub fn invoke(&self, function: &str, payload: &Value) -> Result<Value> {
        let path = format!("/2015-03-31/functions/{function}/invocations");
        let response = self.rest_ok("lambda", Method::POST, &path, &[], payload.to_string().as_bytes())?;
        let answer = parse(function, &response.body)?;
        if response.header("x-amz-function-error").is_some() {
            return Err(Error::Function {
                name: function.to_owned(),
                kind: answer["errorType"].as_str().unwrap_or("Unknown").to_owned(),
                message: answer["errorMessage"].as_str().unwrap_or_default().to_owned(),
            });
        }
        Ok(answer)
    }
}

fn parse(what: &str, body: &[u8]) -> Result<Value> {
    serde_json::from_slice(body).map_err(|error| {
        Error::other(format!("{what}: the answer is not JSON ({error}): {}", String::from_utf8_lossy(body)))
    })
}

/// Sends a request on a connection of its own. On loopback, this costs less than keeping connections.
async fn exchange(
    address: SocketAddr,
    request: Request<Full<Bytes>>,
) -> std::result::Result<Response, Box<dyn std::error::Error>> {
    let work = async {
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let connection = tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        connection.abort();
        Ok(Response { status: head.status, headers: head.headers, body })
    };
    tokio::time::timeout(PATIENCE, work).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_of_errors_in_every_protocol() {
        for (text, code, message) in [
            (r#"{"__type":"com.amazon#ExecutionDoesNotExist","message":"m"}"#, "ExecutionDoesNotExist", "m"),
            (r#"{"Code":"ResourceNotFound","Message":"m"}"#, "ResourceNotFound", "m"),
            ("<Error><Code>NoSuchKey</Code><Message>m</Message></Error>", "NoSuchKey", "m"),
            ("<R><Error><Code>NoSuchEntity</Code><Message>m</Message></Error></R>", "NoSuchEntity", "m"),
        ] {
            assert_eq!(explain(text), (Some(code.to_owned()), Some(message.to_owned())), "{text}");
        }
    }
}
