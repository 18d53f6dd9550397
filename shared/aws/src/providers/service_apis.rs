//! Sends requests directly to the APIs of AWS services, for the resource types that cdkd provisions without Cloud Control.
//! `cdkd_core::direct_calls` decides which requests to send. This module serializes and signs them, usually with the role `cdkd-exec`.
//! `carry_out` sends all requests of a create, update or delete. Other modules send single requests with `ask`.
//!
//! The services' SDK crates would take minutes to build, and add half a megabyte to the function. The few actions that are needed
//! have simple parameters. A test checks these against the API models of the services.

use std::rc::Rc;
use std::time::{Duration, SystemTime};

use aws_config::SdkConfig;
use aws_config::identity::IdentityCache;
use aws_credential_types::Credentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, SharedCredentialsProvider, future};
use aws_smithy_async::time::{SharedTimeSource, SystemTimeSource};
use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use aws_smithy_types::error::ErrorMetadata;
use base64::Engine as _;
use cdkd_core::direct_calls::{
    MARK, Next, Refusal, ServiceRequest, ServiceResult, Task, next, next_of_existence_check, next_of_read,
    region_of_existence_check,
};
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{Account, PhysicalId, Region, ResourceType, RoleArn};
use cdkd_core::provider::diagnosis::secret_arns;
use cdkd_core::provider::{Progress, ProviderResult, call_service, task_for_read};
use cdkd_core::resource_types::Service;
use cdkd_http as http;
use cdkd_http::stacks::StackDriver;
use cdkd_http::validation::FailedOperation;
use cdkd_http::{Request, xml};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use crate::clients::failure::Failure;
use crate::providers::api_gateway;
use crate::providers::cloud_control::refused;
use crate::providers::shared_reads::SharedReads;
use crate::{clients, system};

/// How long to wait until a service knows a resource that it has just created.
const WAIT_FOR_NEW_RESOURCE: Duration = Duration::from_secs(1);

/// The APIs of all services, in every region.
pub struct ServiceApis {
    /// The configuration with the credentials of the role.
    pub(super) config: SdkConfig,
    /// The role of the stack, if cdkd may not assume it, for example because the role trusts only CloudFormation.
    /// `config` then has the default credentials, usually those of `cdkd-exec`, which may be used only to read.
    unassumable_role: Option<RoleArn>,
    /// Lets concurrent calls share one API Gateway read.
    listings: SharedReads,
}

impl ServiceApis {
    /// Returns the APIs with the credentials of `role`, which is assumed at the first request.
    pub fn new(config: &SdkConfig, role: String) -> Rc<Self> {
        let provider = SharedCredentialsProvider::new(AssumedRole { config: config.clone(), role });
        let config = config
            .to_builder()
            .credentials_provider(provider)
            .identity_cache(IdentityCache::lazy().build())
            .time_source(SharedTimeSource::new(SystemTimeSource::new()));
        Rc::new(Self { config: config.build(), unassumable_role: None, listings: SharedReads::default() })
    }

    /// Returns the APIs with the function's own role, without assuming another.
    pub(crate) fn with_own_role(config: &SdkConfig) -> Rc<Self> {
        Rc::new(Self { config: config.clone(), unassumable_role: None, listings: SharedReads::default() })
    }

    /// Returns the APIs for a stack with a role of its own. If cdkd may not assume that role, this still succeeds, but
    /// `check_may_change` then refuses every change, and reads use the credentials of `self`. `function_config` has
    /// the credentials of the Lambda function, with which the role is assumed.
    pub(crate) async fn for_stack(
        &self,
        function_config: &SdkConfig,
        role: &RoleArn,
    ) -> cdkd_core::Result<Rc<Self>> {
        // Assuming the role once shows whether it trusts this function.
        let stack_role = AssumedRole { config: function_config.clone(), role: role.to_string() };
        match stack_role.assume().await {
            Ok(_) => Ok(Self::new(function_config, role.to_string())),
            Err(failure) if failure.code == "AccessDenied" => Ok(Rc::new(Self {
                config: self.config.clone(),
                unassumable_role: Some(role.clone()),
                listings: SharedReads::default(),
            })),
            Err(failure) => Err(failure.into_error(&format!("assume the role {role}"))),
        }
    }

    /// Refuses a change if cdkd cannot assume the stack's role. cdkd does not fall back to `cdkd-exec`, because that
    /// role may allow more than the role of the stack does.
    pub fn check_may_change(&self, type_name: &ResourceType) -> ProviderResult<()> {
        let Some(role) = &self.unassumable_role else { return Ok(()) };
        let message = format!(
            "cdkd has to assume the stack's role {role} for this change, but that role does not trust the role of `cdkd-provision`; \
             add the role of that Lambda function to the trust policy"
        );
        let failure = Failure::new(403, "RoleNotAssumable", message);
        Err(refused(&failure, &format!("change a resource of type {type_name}")))
    }

    /// Whether cdkd may not assume the stack's role, and so must not change resources through these APIs.
    pub(crate) const fn only_reads(&self) -> bool {
        self.unassumable_role.is_some()
    }

    /// Sends the requests of a create, update or delete, until it ends or has to wait for the service.
    ///
    /// If a request gets no response, the progress of the task is unknown. The same task may then be carried out again.
    pub async fn carry_out(&self, task: &Task<'_>) -> ProviderResult<Progress> {
        self.send_requests(task, next).await
    }

    /// Reads a resource that Cloud Control cannot read, by its identifier. Returns its model, or `None` if it does not
    /// exist.
    pub async fn read_model(
        &self,
        account: &Account,
        region: &Region,
        type_name: &ResourceType,
        identifier: &PhysicalId,
    ) -> ProviderResult<Option<Value>> {
        let no_desired_properties = &Value::Null;
        let task = task_for_read(account, region, type_name, identifier, no_desired_properties);
        let progress = self.send_requests(&task, next_of_read).await?;
        Ok(progress.model.filter(|model| !model.is_null()))
    }

    /// Returns the identifier of the existing resource that a create with these properties would overwrite, or `None`
    /// if there is none. Unlike `read_model`, this needs no identifier.
    pub async fn find_existing(
        &self,
        account: &Account,
        region: &Region,
        type_name: &ResourceType,
        desired: &Value,
    ) -> ProviderResult<Option<PhysicalId>> {
        let region = region_of_existence_check(type_name, desired).unwrap_or_else(|| region.clone());
        let task = task_for_read(account, &region, type_name, PhysicalId::unknown(), desired);
        let progress = self.send_requests(&task, next_of_existence_check).await?;
        Ok(progress.identifier.filter(|identifier| !identifier.is_empty()))
    }

    /// Sends the requests of a task one after another. `choose_next` gets the responses so far, and returns the next
    /// request or the result of the task. It can also ask for a pause before a request (`waits_first`).
    async fn send_requests(
        &self,
        task: &Task<'_>,
        choose_next: fn(&Task<'_>, &[ServiceResult]) -> Next,
    ) -> ProviderResult<Progress> {
        let send_one = async |request: &ServiceRequest, waits_first: bool| {
            if waits_first {
                system::sleep(WAIT_FOR_NEW_RESOURCE).await;
            }

            self.send_for_task(task, request).await
        };
        call_service(task, choose_next, send_one, system::now).await
    }

    /// Sends one request of a task.
    ///
    /// The inner error is a refusal by the service, such as `ResourceNotFoundException`, and the task decides how to go
    /// on. The outer error means that the outcome is unknown, as after a lost connection. It ends the task.
    async fn send_for_task(
        &self,
        task: &Task<'_>,
        request: &ServiceRequest,
    ) -> ProviderResult<ServiceResult> {
        let mut response = self.ask(request, task.region).await;
        // If the response to a change is lost and the SDK's next try is refused, the first try may still have taken
        // effect. `for_change` turns such a refusal into an unknown outcome.
        let is_read = http::needs_result(request.action);
        if !is_read {
            response = response.map_err(Failure::for_change);
        }

        match response {
            Ok(output) => Ok(Ok(output)),
            // Each service has its own code for throttling, so it is normalized.
            Err(failure) if failure.throttled() => {
                Ok(Err(Refusal { code: "Throttling".to_owned(), message: failure.message }))
            }
            Err(failure) if failure.unknown() => {
                Err(refused(&failure, &format!("{} `{}`", task.operation.name(), task.type_name)))
            }
            Err(Failure { code, message, .. }) => Ok(Err(Refusal { code, message })),
        }
    }

    /// Adds the findings of CloudFormation's template validation to `reason`. See [`http::validation::explain`].
    pub(crate) async fn explain(&self, operation: FailedOperation<'_>, reason: String) -> String {
        http::validation::explain(&clients::retrying(&self.config, operation.region), operation, reason).await
    }

    /// Returns a client for one CloudFormation stack. It retries every request, because CloudFormation recognizes a repeated change by
    /// the stack's name or the client token.
    pub(crate) fn stack(&self, region: &Region, name: &str) -> StackDriver {
        StackDriver::new(&clients::retrying(&self.config, region), region, name)
    }

    /// Sends one request in the protocol of its service. In each case below, the first string is the name of the
    /// service in its endpoint. The second is the API version for AWS Query, or the target prefix for AWS JSON.
    pub fn ask<'f>(
        &'f self,
        request: &'f ServiceRequest,
        region: &'f Region,
    ) -> Pending<'f, Result<Value, Failure>> {
        Box::pin(async move {
            let config = &self.config;
            match request.service {
                Service::ApiGateway | Service::ApiGatewayV2 => {
                    self.send_to_api_gateway(region, request).await
                }
                Service::CloudFormation => {
                    send_query(config, region, "cloudformation", "2010-05-15", request).await
                }
                Service::Ec2 => send_query(config, region, "ec2", "2016-11-15", request).await,
                Service::ElastiCache => {
                    send_query(config, region, "elasticache", "2015-02-02", request).await
                }
                Service::Iam => {
                    send_query(config, &http::home_of_iam(region), "iam", "2010-05-08", request).await
                }
                Service::Rds => send_query(config, region, "rds", "2014-10-31", request).await,
                Service::Redshift => send_query(config, region, "redshift", "2012-12-01", request).await,
                Service::S3 => send_to_s3(config, region, request).await,
                Service::Sns => send_query(config, region, "sns", "2010-03-31", request).await,
                Service::CodeBuild => {
                    send_json(config, region, "codebuild", "CodeBuild_20161006", request).await
                }
                Service::DynamoDb => {
                    send_json(config, region, "dynamodb", "DynamoDB_20120810", request).await
                }
                Service::Ecr => {
                    send_json(config, region, "ecr", "AmazonEC2ContainerRegistry_V20150921", request).await
                }
                Service::Ecs => {
                    send_json(config, region, "ecs", "AmazonEC2ContainerServiceV20141113", request).await
                }
                Service::Emr => {
                    send_json(config, region, "elasticmapreduce", "ElasticMapReduce", request).await
                }
                Service::Fsx => {
                    send_json(config, region, "fsx", "AWSSimbaAPIService_v20180301", request).await
                }
                Service::Events => send_json(config, region, "events", "AWSEvents", request).await,
                Service::Kms => send_json(config, region, "kms", "TrentService", request).await,
                Service::Lambda => send_to_lambda(config, region, request).await,
                Service::Logs => send_json(config, region, "logs", "Logs_20140328", request).await,
                Service::Sqs => send_json(config, region, "sqs", "AmazonSQS", request).await,
                Service::StepFunctions => {
                    send_json(config, region, "states", "AWSStepFunctions", request).await
                }
            }
        })
    }

    async fn send_to_api_gateway(&self, region: &Region, request: &ServiceRequest) -> Result<Value, Failure> {
        let config = config_for(request, &self.config, region);
        let response = api_gateway::send(&config, region, request);
        let is_read = http::needs_result(request.action);
        if !is_read {
            return response.await;
        }
        // Every new route of an API needs the same listing, and API Gateway allows only five listings in two seconds.
        let key = format!("{region} {} {}", request.action, request.input);
        self.listings.read(key, response).await
    }
}

/// Provides the credentials of a role. The SDK caches them until they expire. The SDK's own provider would add a fifth of a megabyte to
/// the function.
#[derive(Debug)]
struct AssumedRole {
    config: SdkConfig,
    role: String,
}

impl AssumedRole {
    async fn assume(&self) -> Result<Credentials, Failure> {
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("Action", "AssumeRole")
            .append_pair("Version", "2011-06-15")
            .append_pair("RoleArn", &self.role)
            .append_pair("RoleSessionName", "cdkd")
            .finish();

        let region = self.config.region().and_then(|region| region.as_ref().parse::<Region>().ok());
        let region = region.ok_or_else(Failure::unreadable)?;
        let response =
            http::form(&clients::retrying(&self.config, &region), &region, "sts", form).await?.xml()?;

        let credentials = &response["AssumeRoleResult"]["Credentials"];
        let credential_field = |name: &str| credentials[name].as_str().unwrap_or_default().to_owned();
        let expires = DateTime::from_str(&credential_field("Expiration"), Format::DateTime);
        let expires = expires.ok().and_then(|time| SystemTime::try_from(time).ok());
        let token = Some(credential_field("SessionToken"));
        // The SDK uses this label only to describe where credentials come from. It is the same for every role.
        let provider_name = "cdkd-exec";
        Ok(Credentials::new(
            credential_field("AccessKeyId"),
            credential_field("SecretAccessKey"),
            token,
            expires,
            provider_name,
        ))
    }
}

impl ProvideCredentials for AssumedRole {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(async {
            self.assume().await.map_err(|failure| {
                let message = format!("the role {} cannot be assumed: {}", self.role, failure.message);
                CredentialsError::provider_error(message)
            })
        })
    }
}

/// Returns the configuration for a request. Only an idempotent request is retried. Any other request is sent once,
/// because a second try could create a second resource. If it gets no response, the caller finds out what has happened.
fn config_for(request: &ServiceRequest, config: &SdkConfig, region: &Region) -> SdkConfig {
    if request.is_idempotent() { clients::retrying(config, region) } else { clients::once(config, region) }
}

/// Sends a request with the protocol AWS JSON. `target` is the service's prefix in the header `X-Amz-Target`.
async fn send_json(
    config: &SdkConfig,
    region: &Region,
    service: &'static str,
    target: &str,
    request: &ServiceRequest,
) -> Result<Value, Failure> {
    let config = config_for(request, config, region);
    http::json(&config, region, service, &format!("{target}.{}", request.action), &request.input).await
}

/// Sends a request with the protocol AWS Query.
async fn send_query(
    config: &SdkConfig,
    region: &Region,
    service: &'static str,
    version: &str,
    request: &ServiceRequest,
) -> Result<Value, Failure> {
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("Action", request.action).append_pair("Version", version);
    flatten(&mut form, request.service, "", &request.input);
    let response = http::form(&config_for(request, config, region), region, service, form.finish()).await?;
    query_result(request, response.xml()?)
}

/// Takes the result out of a response of the protocol AWS Query.
fn query_result(request: &ServiceRequest, mut response: Value) -> Result<Value, Failure> {
    // EC2 does not wrap its result in an element `{action}Result`.
    if request.service == Service::Ec2 {
        return Ok(response);
    }
    match response.get_mut(format!("{}Result", request.action)) {
        Some(result) => Ok(result.take()),
        // A read without a result must not look as if nothing exists. A change may have no result.
        None if http::needs_result(request.action) => Err(Failure::unreadable()),
        None => Ok(Value::Null),
    }
}

/// The parameters of EC2 whose names in a request differ from those in the API model, as (model, request). A leading slash means
/// that only a top-level parameter is renamed.
const NAMES_OF_EC2: &[(&str, &str)] = &[
    ("/Description", "GroupDescription"),
    ("Filters", "Filter"),
    ("IcmpTypeCode", "Icmp"),
    ("NetworkAclIds", "NetworkAclId"),
    ("Resources", "ResourceId"),
    ("SnapshotIds", "SnapshotId"),
    ("TagSpecifications", "TagSpecification"),
    ("Tags", "Tag"),
    ("UserIdGroupPairs", "Groups"),
    ("Values", "Value"),
];

/// Returns the name that a field has in a request to EC2. `parent` is the name of the enclosing parameter, or empty.
fn ec2_wire_name<'k>(parent: &str, key: &'k str) -> &'k str {
    for &(model_name, wire_name) in NAMES_OF_EC2 {
        let applies = match model_name.strip_prefix('/') {
            Some(top_level_name) => top_level_name == key && parent.is_empty(),
            None => model_name == key,
        };
        if applies {
            return wire_name;
        }
    }
    key
}

/// Adds `value` to the form of an AWS Query request. `name` is the full name of the value, and is empty for the whole
/// input.
///
/// For example, `{"Tags": [{"Key": "a"}]}` becomes `Tags.member.1.Key=a`. For EC2, it becomes `Tag.1.Key=a`.
fn flatten(form: &mut form_urlencoded::Serializer<'_, String>, service: Service, name: &str, value: &Value) {
    let child_name = |key: &str| if name.is_empty() { key.to_owned() } else { format!("{name}.{key}") };
    match value {
        // The `Attributes` of SNS are a map with arbitrary keys, which is sent as `Attributes.entry.1.key=…`.
        Value::Object(fields) if service == Service::Sns && name == "Attributes" => {
            for (position, (key, value)) in fields.iter().enumerate() {
                form.append_pair(&child_name(&format!("entry.{}.key", position + 1)), key);
                flatten(form, service, &child_name(&format!("entry.{}.value", position + 1)), value);
            }
        }
        Value::Object(fields) => {
            for (key, value) in fields {
                let key = if service == Service::Ec2 { ec2_wire_name(name, key) } else { key.as_str() };
                flatten(form, service, &child_name(key), value);
            }
        }
        Value::Array(items) => {
            for (position, item) in items.iter().enumerate() {
                let item_prefix = if service == Service::Ec2 { "" } else { "member." };
                flatten(form, service, &child_name(&format!("{item_prefix}{}", position + 1)), item);
            }
        }
        Value::String(text) => drop(form.append_pair(name, text)),
        Value::Null => {}
        number_or_bool => drop(form.append_pair(name, &number_or_bool.to_string())),
    }
}

/// Sends a request about a function, with the protocol REST-JSON.
async fn send_to_lambda(
    config: &SdkConfig,
    region: &Region,
    request: &ServiceRequest,
) -> Result<Value, Failure> {
    let mut input = request.input.as_object().cloned().unwrap_or_default();
    let (method, path) = route_of_lambda(request.action, &mut input)?;

    let config = config_for(request, config, region);
    let http_request = Request {
        method,
        endpoint: http::endpoint(&config, "lambda", region),
        path,
        headers: vec![("content-type", "application/json".to_owned())],
        body: if matches!(method, "POST" | "PUT") { Value::Object(input).to_string() } else { String::new() },
    };
    let response = http::send(&config, Some("lambda"), http_request, http::json_error).await?;
    let response = if method == "DELETE" { Value::Null } else { response.json()? };
    Ok(safe_lambda_fields(&response))
}

/// Returns the HTTP method and the path of an action on a function. Removes the parameters that are part of the path from `input`.
fn route_of_lambda(action: &str, input: &mut Map<String, Value>) -> Result<(&'static str, String), Failure> {
    // Removes a parameter from the body, and returns it encoded for the URL. A parameter that is absent gives an empty text.
    let mut take_encoded = |name: &str| -> String {
        let value = input.shift_remove(name).unwrap_or_default();
        form_urlencoded::byte_serialize(value.as_str().unwrap_or_default().as_bytes()).collect()
    };

    // Only a create has the name of its function in the body.
    let function_path =
        if action == "CreateFunction" { String::new() } else { format!("/{}", take_encoded("FunctionName")) };
    let marker = take_encoded("Marker");
    let version = take_encoded("Qualifier");
    let (method, path_suffix) = match action {
        "AddPermission" => ("POST", "/policy".to_owned()),
        "CreateFunction" => ("POST", String::new()),
        // Only a version can be deleted here. Without a `Qualifier`, Lambda would delete the whole function.
        "DeleteFunction" if !version.is_empty() => ("DELETE", format!("?Qualifier={version}")),
        "GetFunction" => ("GET", String::new()),
        "ListVersionsByFunction" if marker.is_empty() => ("GET", "/versions".to_owned()),
        "ListVersionsByFunction" => ("GET", format!("/versions?Marker={marker}")),
        "PublishVersion" => ("POST", "/versions".to_owned()),
        "RemovePermission" => ("DELETE", format!("/policy/{}", take_encoded("StatementId"))),
        "UpdateAlias" => ("PUT", format!("/aliases/{}", take_encoded("Name"))),
        "UpdateFunctionCode" => ("PUT", "/code".to_owned()),
        "UpdateFunctionConfiguration" => ("PUT", "/configuration".to_owned()),
        _ => return Err(unknown_action(action, "Lambda")),
    };
    Ok((method, format!("/2015-03-31/functions{function_path}{path_suffix}")))
}

/// Returns the few fields of a response of Lambda that cdkd needs. The rest is dropped, because the response also has
/// the environment variables, which may be secrets.
///
/// The result has the same fields for every action, and a field that the response lacks is null or empty. Of the tags,
/// only `cdkd:token` is kept, by which a create finds its own function again.
///
/// Two fields are not Lambda's, and help to diagnose a failed custom resource:
///
/// - `Secrets` has the ARNs of the secrets and SSM parameters that the environment variables name.
/// - `OnEventFunction` is the user's handler, if the function belongs to CDK's provider framework.
fn safe_lambda_fields(response: &Value) -> Value {
    let configuration = &response["Configuration"];
    let versions = response["Versions"].as_array().into_iter().flatten();
    json!({
        "Configuration": {
            "LastUpdateStatus": configuration["LastUpdateStatus"],
            "LastUpdateStatusReason": configuration["LastUpdateStatusReason"],
            "State": configuration["State"],
            "StateReason": configuration["StateReason"],
            "StateReasonCode": configuration["StateReasonCode"],
            "LogGroup": configuration["LoggingConfig"]["LogGroup"],
            "Secrets": Vec::from_iter(secret_arns(&configuration["Environment"])),
            "OnEventFunction": configuration["Environment"]["Variables"]["USER_ON_EVENT_FUNCTION_ARN"],
        },
        "FunctionArn": response["FunctionArn"],
        "Tags": { MARK: response["Tags"][MARK] },
        "TagsError": response["TagsError"]["ErrorCode"],
        "Version": response["Version"],
        "State": response["State"],
        "Versions": versions.map(|version| json!({ "FunctionArn": version["FunctionArn"] })).collect::<Value>(),
        "NextMarker": response["NextMarker"],
    })
}

fn unknown_action(action: &str, service: &str) -> Failure {
    Failure::new(
        400,
        "UnknownAction",
        format!(
            "cdkd does not know how to send `{action}` to {service}. This is a fault in cdkd, not in your app; \
             report it as a bug"
        ),
    )
}

/// Returns the HTTP method and the query string of an action on a bucket.
fn route_of_s3(action: &str) -> Result<(&'static str, &'static str), Failure> {
    Ok(match action {
        "CreateBucket" => ("PUT", ""),
        "GetBucketTagging" => ("GET", "?tagging"),
        "PutBucketEncryption" => ("PUT", "?encryption"),
        "PutBucketOwnershipControls" => ("PUT", "?ownershipControls"),
        "PutBucketTagging" => ("PUT", "?tagging"),
        "PutBucketVersioning" => ("PUT", "?versioning"),
        "PutPublicAccessBlock" => ("PUT", "?publicAccessBlock"),
        _ => return Err(unknown_action(action, "S3")),
    })
}

/// Sends a request about a bucket, with the protocol REST-XML.
async fn send_to_s3(config: &SdkConfig, region: &Region, request: &ServiceRequest) -> Result<Value, Failure> {
    let (method, query) = route_of_s3(request.action)?;
    let config = config_for(request, config, region);
    let bucket = request.input["Bucket"].as_str().unwrap_or_default();
    // Besides `Bucket`, the input has at most one parameter, such as `Tagging`. It is the root element of the body.
    let parameters = request.input.as_object().into_iter().flatten().filter(|(name, _)| *name != "Bucket");
    let body: String = parameters.map(|(name, value)| xml::write(name, value)).collect();
    let checksum = base64::engine::general_purpose::STANDARD.encode(Sha256::digest(&body));
    let http_request = Request {
        method,
        endpoint: http::endpoint(&config, "s3", region),
        path: format!("/{bucket}{query}"),
        headers: if body.is_empty() { Vec::new() } else { vec![("x-amz-checksum-sha256", checksum)] },
        body,
    };
    let response = http::send(&config, Some("s3"), http_request, parse_s3_error).await?;
    if response.body.is_empty() && !http::needs_result(request.action) {
        Ok(Value::Null)
    } else {
        response.xml()
    }
}

/// Reads the code and the message from an error of S3.
fn parse_s3_error(body: &[u8]) -> ErrorMetadata {
    let error = xml::read(body).unwrap_or_default();
    let text = |name: &str| error[name].as_str().unwrap_or_default();
    ErrorMetadata::builder().code(text("Code")).message(text("Message")).build()
}

#[cfg(test)]
mod tests {
    use cdkd_core::direct_calls::Operation;
    use serde_json::json;

    use super::*;
    use crate::clients::tests::{Script, scripted};
    use cdkd_core::provider::Status;

    fn apis<'a>(responses: impl IntoIterator<Item = Option<(u16, &'a str)>>) -> (ServiceApis, Script) {
        let (config, script) = scripted(responses);
        (ServiceApis { config, unassumable_role: None, listings: SharedReads::default() }, script)
    }

    async fn carry_out(
        apis: &ServiceApis,
        operation: Operation,
        type_name: &str,
        desired: &Value,
        region: &str,
    ) -> ProviderResult<Progress> {
        let account = "123456789012".parse().unwrap();
        let region = region.parse().unwrap();
        let task = Task {
            type_name,
            operation,
            account: &account,
            region: &region,
            identifier: "i",
            before: &Value::Null,
            desired,
            is_repeat: false,
            latest_version_before: None,
            mark: "m",
            checkpoint: None,
        };
        apis.carry_out(&task).await
    }

    #[tokio::test]
    async fn a_role_is_created_with_the_query_protocol() {
        let made = "<CreateRoleResponse><CreateRoleResult><Role><Arn>arn:r</Arn><RoleId>A</RoleId></Role>\
                    </CreateRoleResult></CreateRoleResponse>";
        let attached = "<AttachRolePolicyResponse/>";
        let throttled =
            "<ErrorResponse><Error><Code>Throttling</Code><Message>slow</Message></Error></ErrorResponse>";
        let responses = [Some((200, made)), Some((400, throttled)), Some((200, attached))];
        let (apis, script) = apis(responses);
        let role = json!({
            "RoleName": "r", "AssumeRolePolicyDocument": {}, "MaxSessionDuration": 3600, "ManagedPolicyArns": ["arn:a"],
            "Tags": [{"Key": "k", "Value": "a b"}],
        });
        let progress =
            carry_out(&apis, Operation::Create, "AWS::IAM::Role", &role, "eu-west-1").await.unwrap();
        assert_eq!((progress.status, progress.identifier.as_deref()), (Status::Success, Some("r")));
        assert_eq!(progress.model.unwrap()["Arn"], "arn:r");
        let asked = script.asked.lock().unwrap();
        assert_eq!(asked.len(), 3, "the throttled request is sent again");
        let [url, signature, body] = &asked[0];
        assert_eq!(url, "https://iam.amazonaws.com/");
        assert!(signature.contains("/us-east-1/iam/aws4_request"), "{signature}");
        let form = "Action=CreateRole&Version=2010-05-08&RoleName=r&MaxSessionDuration=3600&Tags.member.1.Key=k&\
                    Tags.member.1.Value=a+b&AssumeRolePolicyDocument=%7B%7D";
        assert_eq!(body, form);
    }

    #[tokio::test]
    async fn the_role_is_assumed_once_until_its_credentials_expire() {
        let credentials = "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>AKROLE</AccessKeyId>\
                           <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
                           <Expiration>2999-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>";
        let (config, script) = scripted([Some((200, credentials)), Some((200, "{}")), Some((200, "{}"))]);
        let apis = ServiceApis::new(&config, "arn:aws:iam::123456789012:role/cdkd-exec".to_owned());
        for _ in 0..2 {
            carry_out(&apis, Operation::Delete, "AWS::SQS::Queue", &Value::Null, "eu-west-1").await.unwrap();
        }
        let asked = script.asked.lock().unwrap();
        let [assume, first, second] = &asked[..] else { panic!("{asked:?}") };
        assert!(
            assume[2].starts_with("Action=AssumeRole&Version=2011-06-15&RoleArn=arn%3Aaws"),
            "{}",
            assume[2]
        );
        assert!([first, second].iter().all(|request| request[1].contains("Credential=AKROLE/")), "{first:?}");
    }

    #[tokio::test]
    async fn ec2_has_names_of_its_own() {
        let made = "<CreateInternetGatewayResponse><internetGateway><internetGatewayId>igw-1</internetGatewayId>\
                    </internetGateway></CreateInternetGatewayResponse>";
        let full = "<Response><Errors><Error><Code>InternetGatewayLimitExceeded</Code><Message>no</Message></Error></Errors>\
                    </Response>";
        let (apis, script) = apis([Some((200, made)), Some((400, full))]);
        let gateway = json!({ "Tags": [{ "Key": "k", "Value": "v" }] });
        let progress =
            carry_out(&apis, Operation::Create, "AWS::EC2::InternetGateway", &gateway, "eu-west-1")
                .await
                .unwrap();
        assert_eq!(progress.identifier.as_deref(), Some("igw-1"));
        let form = "Action=CreateInternetGateway&Version=2016-11-15&TagSpecification.1.ResourceType=internet-gateway&\
                    TagSpecification.1.Tag.1.Key=k&TagSpecification.1.Tag.1.Value=v";
        assert_eq!(script.asked.lock().unwrap()[0][2], form);
        let refused = carry_out(&apis, Operation::Create, "AWS::EC2::InternetGateway", &gateway, "eu-west-1")
            .await
            .unwrap_err();
        assert_eq!([refused.code, refused.message], ["InvalidRequest", "InternetGatewayLimitExceeded: no"]);
    }

    #[tokio::test]
    async fn attributes_of_sns_are_lists_of_keys_and_values() {
        let made = "<SubscribeResponse><SubscribeResult><SubscriptionArn>arn:s</SubscriptionArn></SubscribeResult>\
                    </SubscribeResponse>";
        let pending = "<GetSubscriptionAttributesResponse><GetSubscriptionAttributesResult><Attributes>\
                       <entry><key>Owner</key><value>1</value></entry>\
                       <entry><key>PendingConfirmation</key><value>true</value></entry>\
                       </Attributes></GetSubscriptionAttributesResult></GetSubscriptionAttributesResponse>";
        let listed = "<ListSubscriptionsByTopicResponse><ListSubscriptionsByTopicResult><Subscriptions><member>\
                      <SubscriptionArn>PendingConfirmation</SubscriptionArn><Protocol>email</Protocol>\
                      </member></Subscriptions></ListSubscriptionsByTopicResult></ListSubscriptionsByTopicResponse>";
        let (apis, script) = apis([Some((200, made)), Some((200, listed)), Some((200, pending))]);
        let mail = json!({ "TopicArn": "arn:t", "Protocol": "email", "FilterPolicyScope": "MessageBody" });
        let progress =
            carry_out(&apis, Operation::Create, "AWS::SNS::Subscription", &mail, "eu-west-1").await;
        assert_eq!(progress.unwrap().identifier.as_deref(), Some("arn:s"));
        let form = "Action=Subscribe&Version=2010-03-31&Protocol=email&TopicArn=arn%3At&\
                    Attributes.entry.1.key=FilterPolicyScope&Attributes.entry.1.value=MessageBody&\
                    ReturnSubscriptionArn=true";
        assert_eq!(script.asked.lock().unwrap()[0][2], form);
        let message =
            carry_out(&apis, Operation::Delete, "AWS::SNS::Subscription", &Value::Null, "eu-west-1")
                .await
                .unwrap_err()
                .message;
        assert!(message.contains("pending confirmation"), "{message}");
    }

    #[tokio::test]
    async fn a_bucket_is_created_with_xml() {
        let missing = "<Error><Code>NoSuchBucket</Code><Message>m</Message></Error>";
        let responses = [Some((404, missing)), Some((200, "")), Some((204, ""))];
        let (apis, script) = apis(responses);
        let bucket = json!({ "BucketName": "b", "Tags": [{ "Key": "k", "Value": "a<b" }] });
        let progress =
            carry_out(&apis, Operation::Create, "AWS::S3::Bucket", &bucket, "eu-west-1").await.unwrap();
        assert_eq!(progress.identifier.as_deref(), Some("b"));
        let asked = script.asked.lock().unwrap();
        let sent: Vec<(&str, &str)> =
            asked.iter().map(|[url, _, body]| (url.as_str(), body.as_str())).collect();
        let location = "<CreateBucketConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
                        <LocationConstraint>eu-west-1</LocationConstraint></CreateBucketConfiguration>";
        let tags = "<Tagging xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><TagSet><Tag><Key>k</Key>\
                    <Value>a&lt;b</Value></Tag></TagSet></Tagging>";
        let host = "https://s3.eu-west-1.amazonaws.com";
        let [first, second, third] = ["/b?tagging", "/b", "/b?tagging"].map(|path| format!("{host}{path}"));
        assert_eq!(sent, [(first.as_str(), ""), (&second, location), (&third, tags)]);
        assert!(asked[1][1].contains("x-amz-content-sha256"), "{}", asked[1][1]);
    }

    #[tokio::test]
    async fn a_queue_is_deleted_with_the_json_protocol() {
        let gone = r#"{"__type": "com.amazonaws.sqs#QueueDoesNotExist", "message": "m"}"#;
        let denied = r#"{"__type": "AccessDeniedException", "message": "no"}"#;
        let table = [
            ("eu-west-1", Some((200, "{}")), Ok(Status::Success)),
            ("cn-north-1", Some((400, gone)), Ok(Status::Success)),
            ("eu-west-1", Some((400, denied)), Err(false)),
            ("eu-west-1", None, Err(true)),
        ];
        for (region, response, expected) in table {
            let (apis, script) = apis([response]);
            let progress = carry_out(&apis, Operation::Delete, "AWS::SQS::Queue", &Value::Null, region).await;
            assert_eq!(progress.map(|progress| progress.status).map_err(|refused| refused.unknown), expected);
            let suffix = if region == "cn-north-1" { "amazonaws.com.cn" } else { "amazonaws.com" };
            assert_eq!(script.asked.lock().unwrap()[0][0], format!("https://sqs.{region}.{suffix}/"));
        }
    }

    #[tokio::test]
    async fn a_request_is_signed_for_the_region_of_its_host() {
        let (config, script) = scripted([Some((200, "{}")), Some((200, "<a/>"))]);
        let far = "ap-south-1".parse().unwrap();
        http::json(&config, &far, "logs", "Logs_20140328.FilterLogEvents", &json!({})).await.unwrap();
        http::form(&config, &far, "sns", String::new()).await.unwrap();
        for [url, signature, _] in script.asked.lock().unwrap().iter() {
            assert!(url.contains(".ap-south-1.") && signature.contains("/ap-south-1/"), "{url} {signature}");
        }
    }

    #[test]
    fn an_unknown_action_of_s3_is_not_sent() {
        assert_eq!(route_of_s3("CreateBucket").unwrap(), ("PUT", ""));
        let failure = route_of_s3("DeleteBucketPolicy").unwrap_err();
        assert!(!failure.unknown() && failure.message.contains("DeleteBucketPolicy"));
    }

    #[test]
    fn a_read_without_a_result_does_not_mean_that_nothing_exists() {
        let result = |action| {
            let request = Service::CloudFormation.idempotent(action).with(Value::Null);
            query_result(&request, xml::read(b"<html><body>Please sign in</body></html>").unwrap())
        };
        assert!(result("DescribeStacks").unwrap_err().unknown());
        assert_eq!(result("DeleteStack").unwrap(), Value::Null);
    }
}
