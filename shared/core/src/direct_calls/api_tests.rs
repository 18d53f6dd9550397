//! The calls that give an API a new route: those of API Gateway, and the creates of functions and permissions.

use serde_json::{Value, json};

use super::children::{is_placed_in, parent};
use super::tests::{shown, variants};
use super::{Next, Operation, Refusal, ServiceResult, Task, next, next_of_existence_check};
use crate::provider::task_for_read;
use crate::timestamp::Timestamp;

const RESOURCE: &str = "AWS::ApiGateway::Resource";
const METHOD: &str = "AWS::ApiGateway::Method";
const DEPLOYMENT: &str = "AWS::ApiGateway::Deployment";
const STAGE: &str = "AWS::ApiGateway::Stage";
const ROUTE: &str = "AWS::ApiGatewayV2::Route";
const INTEGRATION: &str = "AWS::ApiGatewayV2::Integration";
const FUNCTION: &str = "AWS::Lambda::Function";
const PERMISSION: &str = "AWS::Lambda::Permission";

#[derive(Clone)]
struct Case {
    operation: Operation,
    type_name: &'static str,
    identifier: &'static str,
    before: Value,
    desired: Value,
    again: bool,
    /// The first responses to these actions. All others succeed.
    responses: Vec<(&'static str, ServiceResult)>,
}

impl Case {
    fn create(type_name: &'static str) -> Self {
        Self {
            operation: Operation::Create,
            type_name,
            identifier: "",
            before: Value::Null,
            desired: properties(type_name),
            again: false,
            responses: Vec::new(),
        }
    }

    fn repeat(type_name: &'static str) -> Self {
        Self { again: true, ..Self::create(type_name) }
    }

    fn delete(type_name: &'static str, identifier: &'static str) -> Self {
        let case = Self::create(type_name);
        Self {
            operation: Operation::Delete,
            identifier,
            before: case.desired.clone(),
            desired: Value::Null,
            ..case
        }
    }

    fn move_stage() -> Self {
        let stage =
            |deployment: &str| json!({"RestApiId": "api", "StageName": "prod", "DeploymentId": deployment});
        Self {
            operation: Operation::Update,
            identifier: "api|prod",
            before: stage("old"),
            desired: stage("new"),
            ..Self::create(STAGE)
        }
    }

    fn answered(mut self, action: &'static str, output: Value) -> Self {
        self.responses.push((action, Ok(output)));
        self
    }

    fn refused(mut self, action: &'static str, code: &str, message: &str) -> Self {
        self.responses.push((action, Err(Refusal { code: code.to_owned(), message: message.to_owned() })));
        self
    }

    fn taken(self, action: &'static str) -> Self {
        self.refused(action, "ConflictException", "It already exists")
    }

    fn busy(self, action: &'static str) -> Self {
        self.refused(
            action,
            "ConflictException",
            "Unable to complete operation due to concurrent modification.",
        )
    }

    fn play(&self) -> (Vec<String>, Next) {
        self.play_with(next)
    }

    /// Returns the requests, with a comment for each wait, and the end.
    fn play_with(&self, next: fn(&Task<'_>, &[ServiceResult]) -> Next) -> (Vec<String>, Next) {
        let account = "123456789012".parse().unwrap();
        let region = "eu-west-1".parse().unwrap();
        let read = task_for_read(&account, &region, self.type_name, self.identifier, &self.desired);
        let task = Task {
            operation: self.operation,
            before: &self.before,
            is_repeat: self.again,
            mark: "m",
            ..read
        };

        let mut planned = self.responses.clone();
        let mut requests = Vec::new();
        let mut responses = Vec::new();
        let mut checkpoint = None;
        loop {
            match next(&Task { checkpoint: checkpoint.as_ref(), ..task }, &responses) {
                Next::Ask(request) | Next::AskLater(request) => {
                    requests.push(shown(&request));
                    responses.push(match planned.iter().position(|(action, _)| *action == request.action) {
                        Some(position) => planned.remove(position).1,
                        None => Ok(output(request.action)),
                    });
                }
                Next::Wait { identifier, waiting, .. } => {
                    requests.push(format!("# waits with {}", identifier.unwrap()));
                    checkpoint = waiting.checkpoint(None, Timestamp::EPOCH);
                    responses.clear();
                }
                end => return (requests, end),
            }
        }
    }
}

fn properties(type_name: &str) -> Value {
    match type_name {
        RESOURCE => json!({"RestApiId": "api", "ParentId": "root", "PathPart": "carts"}),
        METHOD => json!({
            "RestApiId": "api", "ResourceId": "carts", "HttpMethod": "GET", "AuthorizationType": "CUSTOM",
            "AuthorizerId": "guard", "RequestParameters": {"method.request.header.Tenant": "true"},
            "MethodResponses": [{"StatusCode": 200, "ResponseParameters": {"method.response.header.Vary": true}}],
            "Integration": {
                "Type": "AWS", "IntegrationHttpMethod": "POST", "Uri": "arn:u", "RequestTemplates": {"Text/Plain": ""},
                "IntegrationResponses": [{"StatusCode": "200", "ResponseParameters": {"method.response.header.Vary": "'*'"}}],
            },
        }),
        DEPLOYMENT => json!({"RestApiId": "api", "Description": "first"}),
        ROUTE => json!({"ApiId": "api", "RouteKey": "GET /carts", "Target": "integrations/i"}),
        INTEGRATION => json!({"ApiId": "api", "IntegrationType": "AWS_PROXY", "IntegrationUri": "arn:f"}),
        PERMISSION => {
            json!({"FunctionName": "f:live", "Action": "lambda:InvokeFunction", "Principal": "s3.amazonaws.com"})
        }
        FUNCTION => json!({
            "FunctionName": "f", "Role": "arn:role", "Runtime": "python3.13", "Handler": "index.handler",
            "Code": {"S3Bucket": "assets", "S3Key": "new.zip"}, "KmsKeyArn": "arn:key",
            "Environment": {"Variables": {"Level": "debug"}}, "Tags": [{"Key": "cdkd:token", "Value": "m"}],
        }),
        _ => Value::Null,
    }
}

fn output(action: &str) -> Value {
    match action {
        "CreateResource" | "CreateDeployment" => json!({"id": "new"}),
        "CreateRoute" => json!({"RouteId": "new"}),
        "CreateIntegration" => json!({"IntegrationId": "new"}),
        "GetFunction" => json!({"Configuration": {"State": "Active"}, "Tags": {"cdkd:token": "m"}}),
        _ => json!({}),
    }
}

fn resources(methods: &Value, parent_of_other: &str) -> Value {
    json!({"items": [
        {"id": "there", "parentId": "root", "pathPart": "carts", "resourceMethods": methods},
        {"id": "other", "parentId": parent_of_other, "pathPart": "orders"},
    ]})
}

fn routes(target: &str) -> Value {
    json!({"Items": [{"RouteId": "there", "RouteKey": "GET /carts", "Target": target, "AuthorizationType": "NONE"}]})
}

fn method(authorizer: &str, integration: &Value) -> Value {
    json!({"authorizationType": "CUSTOM", "authorizerId": authorizer, "methodIntegration": integration})
}

fn function_exists(case: Case) -> Case {
    case.refused("CreateFunction", "ResourceConflictException", "Function already exist: f")
}

#[test]
fn the_requests_for_a_new_route() {
    let deployments = |description: &str| json!({"items": [{"id": "there", "description": description}]});
    let integrations =
        |description: &str| json!({"Items": [{"IntegrationId": "there", "Description": description}]});
    let cases = [
        Case::create(RESOURCE),
        Case::repeat(RESOURCE)
            .taken("CreateResource")
            .answered("GetResources", json!({"position": "2"}))
            .answered("GetResources", resources(&Value::Null, "root")),
        Case::delete(RESOURCE, "api|carts"),
        Case::create(METHOD),
        Case::create(METHOD)
            .busy("PutIntegration")
            .answered("PutMethodResponse", json!({}))
            .taken("PutMethodResponse"),
        Case::repeat(METHOD).taken("PutMethod").answered("GetMethod", method("guard", &Value::Null)),
        Case::delete(METHOD, "api|carts|GET").refused("DeleteMethod", "NotFoundException", ""),
        Case::create(DEPLOYMENT).busy("UpdateDeployment"),
        Case::repeat(DEPLOYMENT).answered("GetDeployments", deployments("first cdkd:token=m")),
        Case::repeat(DEPLOYMENT).answered("GetDeployments", deployments("first")),
        Case::delete(DEPLOYMENT, "old|api"),
        Case::move_stage(),
        Case::create(INTEGRATION).refused("UpdateIntegration", "AccessDeniedException", ""),
        Case::repeat(INTEGRATION).answered("GetIntegrations", integrations("cdkd:token=m")),
        Case::repeat(INTEGRATION).answered("GetIntegrations", integrations("cdkd:token=other")),
        Case::delete(INTEGRATION, "api|i"),
        Case::create(ROUTE),
        Case::repeat(ROUTE).taken("CreateRoute").answered("GetRoutes", routes("integrations/i")),
        Case::delete(ROUTE, "api|r"),
        Case::create(PERMISSION),
        Case::repeat(PERMISSION).refused(
            "AddPermission",
            "ResourceConflictException",
            "The id already exists.",
        ),
        Case::delete(PERMISSION, "f:live|cdkd-m"),
        Case::create(FUNCTION).answered("GetFunction", json!({"Configuration": {"State": "Pending"}})),
        function_exists(Case::repeat(FUNCTION)),
    ];

    let mut told = Vec::new();
    for case in cases {
        let (requests, end) = case.play();
        let Next::Done { identifier, .. } = end else { panic!("{requests:?}: {end:?}") };
        let again = if case.again { " again" } else { "" };
        let head = format!("# {} {}{again}", case.operation.name(), case.type_name);
        told.push(format!("{head}\n{}\n= {identifier}\n", requests.join("\n")));

        for desired in variants(&case.desired) {
            let (requests, end) = Case { desired, ..case.clone() }.play();
            assert!(
                requests.is_empty() || !matches!(end, Next::Failed { code: "InternalFailure", .. }),
                "{head}"
            );
        }
    }
    insta::assert_snapshot!(told.join("\n"));
}

#[test]
fn what_somebody_else_has_put_in_its_place_is_never_taken_over() {
    let resource =
        |listed: Value| Case::repeat(RESOURCE).taken("CreateResource").answered("GetResources", listed);
    let of_method = |found: Value| Case::repeat(METHOD).taken("PutMethod").answered("GetMethod", found);
    let cases = [
        Case::create(RESOURCE).taken("CreateResource"),
        resource(resources(&json!({"GET": {}}), "root")),
        resource(resources(&Value::Null, "there")),
        Case::create(METHOD).taken("PutMethod"),
        of_method(method("other", &Value::Null)),
        of_method(method("guard", &json!({"type": "AWS", "uri": "arn:other"}))),
        Case::create(ROUTE).taken("CreateRoute"),
        Case::repeat(ROUTE).taken("CreateRoute").answered("GetRoutes", routes("integrations/other")),
        function_exists(Case::create(FUNCTION)),
        function_exists(Case::repeat(FUNCTION))
            .answered("GetFunction", json!({"Tags": {"cdkd:token": "other"}})),
    ];
    for case in cases {
        let (requests, end) = case.play();
        assert!(
            matches!(end, Next::Failed { identifier: None, code: "AlreadyExists", .. }),
            "{requests:?}: {end:?}"
        );
    }
}

#[test]
fn a_failure_names_what_has_been_made_and_says_whether_to_try_again() {
    let failed = json!({"Configuration": {"State": "Failed"}});
    let cases = [
        (Case::create(METHOD).busy("PutMethod"), None, "ResourceConflict"),
        (
            Case::create(METHOD).refused("PutIntegration", "BadRequestException", ""),
            Some("api|carts|GET"),
            "InvalidRequest",
        ),
        (
            Case::create(PERMISSION).refused("AddPermission", "ResourceConflictException", ""),
            None,
            "ResourceConflict",
        ),
        (
            Case::repeat(PERMISSION).refused("AddPermission", "ResourceConflictException", ""),
            Some("f:live|cdkd-m"),
            "ResourceConflict",
        ),
        (Case::repeat(PERMISSION).refused("AddPermission", "Throttling", ""), None, "Throttling"),
        (Case::create(FUNCTION).answered("GetFunction", failed), Some("f"), "NotStabilized"),
        (
            function_exists(Case::repeat(FUNCTION)).answered("GetFunction", json!({"TagsError": {}})),
            None,
            "AccessDenied",
        ),
        (
            Case::move_stage().refused("UpdateStage", "NotFoundException", "Invalid Stage identifier"),
            None,
            "NotFound",
        ),
        (
            Case::move_stage().refused("UpdateStage", "NotFoundException", "Invalid Deployment"),
            None,
            "InvalidRequest",
        ),
    ];
    for (case, made, expected) in cases {
        let (requests, Next::Failed { identifier, code, .. }) = case.play() else {
            panic!("{}", case.type_name)
        };
        assert_eq!((identifier.as_deref(), code), (made, expected), "{requests:?}");
    }
}

#[test]
fn a_repeat_that_is_refused_for_another_reason_still_finds_its_first_try() {
    let repeat = Case::repeat(ROUTE).busy("CreateRoute");
    let own = routes(repeat.desired["Target"].as_str().unwrap());
    let (requests, end) = repeat.clone().answered("GetRoutes", own).play();
    assert!(matches!(end, Next::Done { .. }), "{requests:?}: {end:?}");

    let (requests, end) = repeat.answered("GetRoutes", json!({})).play();
    assert!(
        matches!(end, Next::Failed { identifier: None, code: "ResourceConflict", .. }),
        "{requests:?}: {end:?}"
    );
}

#[test]
fn what_the_calls_do_not_cover_goes_through_cloud_control() {
    let with = |mut case: Case, name: &str, value: Value| {
        case.desired[name] = value;
        case
    };
    let cases = [
        with(
            Case::create(METHOD),
            "Integration",
            json!({"Type": "AWS_PROXY", "ResponseTransferMode": "STREAM"}),
        ),
        with(Case::create(METHOD), "RequestParameters", json!({"method.request.path.id": "maybe"})),
        with(Case::create(DEPLOYMENT), "StageName", json!("prod")),
        Case { before: json!({"StageName": "prod"}), ..Case::delete(DEPLOYMENT, "old|api") },
        with(Case::move_stage(), "TracingEnabled", json!(true)),
        with(Case::create(FUNCTION), "Code", json!({"ZipFile": "import cfnresponse"})),
        with(Case::create(FUNCTION), "ReservedConcurrentExecutions", json!(1)),
        Case::delete(RESOURCE, "api|"),
        Case::delete(METHOD, "api|carts"),
        Case::delete(PERMISSION, "f"),
        Case::delete(PERMISSION, "***|id"),
    ];
    for case in cases {
        assert_eq!(case.play(), (Vec::new(), Next::ByCloudControl), "{} {}", case.type_name, case.desired);
    }
}

#[test]
fn the_empty_uri_of_a_mock_is_not_sent() {
    let desired = json!({"ApiId": "api", "IntegrationType": "MOCK", "IntegrationUri": ""});
    let (requests, end) = Case { desired, ..Case::create(INTEGRATION) }.play();
    assert!(matches!(end, Next::Done { .. }), "{end:?}");
    assert!(!requests.concat().contains("IntegrationUri"), "{requests:?}");
}

#[test]
fn a_vacancy_check_finds_whatever_has_the_place() {
    let cases = [
        (
            Case::create(RESOURCE).answered("GetResources", resources(&json!({"GET": {}}), "root")),
            "api|there",
        ),
        (Case::create(RESOURCE), ""),
        (Case::create(METHOD), "api|carts|GET"),
        (Case::create(METHOD).refused("GetMethod", "NotFoundException", ""), ""),
        (Case::create(ROUTE).answered("GetRoutes", routes("integrations/other")), "api|there"),
        (Case::create(ROUTE), ""),
    ];
    for (case, expected) in cases {
        let (_, end) = case.play_with(next_of_existence_check);
        assert!(matches!(&end, Next::Done { identifier, .. } if identifier == expected), "{end:?}");
    }
}

#[test]
fn only_a_new_container_proves_a_vacancy() {
    let method = properties(METHOD);
    assert_eq!(["api", "api|carts", "guard"].map(|id| is_placed_in(&method, id)), [true, true, false]);
}

#[test]
fn all_names_of_a_function_mean_one_policy() {
    for name in ["f", "f:live", "arn:aws:lambda:eu-west-1:1:function:f:7"] {
        assert_eq!(parent(PERMISSION, &json!({ "FunctionName": name })), Some("f"));
    }
}
