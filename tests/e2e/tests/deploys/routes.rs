//! Routes of APIs, functions and their permissions are created by direct calls, and are as safe as through Cloud Control.

use cdkd_e2e::{Stack, World, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::Json;
use http::Method;
use serde_json::{Value, json};

use crate::command_line::command::run;
use crate::failures::cancel::wait_until;
use crate::migration::release::release;
use crate::resources::lifecycle::resources::{resource, trust};

fn reference(id: &str) -> Value {
    json!({ "Ref": id })
}

fn text(template: &str) -> Value {
    json!({ "Fn::Sub": template })
}

/// Returns a REST API and an HTTP API, in which each of these routes leads to a function that responds with its name.
fn apis(routes: &[&str]) -> Value {
    let mut all = json!({
        "Role": resource("AWS::IAM::Role", &json!({ "AssumeRolePolicyDocument": trust("lambda") })),
        "Rest": resource("AWS::ApiGateway::RestApi", &json!({ "Name": "routes" })),
        "Http": resource("AWS::ApiGatewayV2::Api", &json!({ "Name": "routes", "ProtocolType": "HTTP" })),
        "Live": resource("AWS::ApiGatewayV2::Stage", &json!({ "ApiId": reference("Http"), "StageName": "prod", "AutoDeploy": true })),
    });

    for route in routes {
        let mut add = |kind: &str, type_name: &str, properties: Value| {
            all[format!("{route}{kind}")] = resource(type_name, &properties);
        };
        let arn = format!("${{{route}Function.Arn}}");
        let code =
            format!("def handler(event, context):\n    return {{'statusCode': 200, 'body': '{route}'}}\n");
        let function = json!({
            "Role": text("${Role.Arn}"), "Runtime": "python3.13", "Handler": "index.handler", "Code": { "ZipFile": code }, "Timeout": 60,
        });
        add("Function", "AWS::Lambda::Function", function);
        let permission = json!({ "FunctionName": text(&arn), "Action": "lambda:InvokeFunction", "Principal": "apigateway.amazonaws.com" });
        add("Permission", "AWS::Lambda::Permission", permission);

        let path = json!({ "RestApiId": reference("Rest"), "ParentId": text("${Rest.RootResourceId}"), "PathPart": route });
        add("Path", "AWS::ApiGateway::Resource", path);
        let uri = text(&format!(
            "arn:aws:apigateway:${{AWS::Region}}:lambda:path/2015-03-31/functions/{arn}/invocations"
        ));
        let method = json!({
            "RestApiId": reference("Rest"), "ResourceId": reference(&format!("{route}Path")), "HttpMethod": "GET", "AuthorizationType": "NONE",
            "Integration": { "Type": "AWS_PROXY", "IntegrationHttpMethod": "POST", "Uri": uri },
        });
        add("Method", "AWS::ApiGateway::Method", method);

        let integration = json!({
            "ApiId": reference("Http"), "IntegrationType": "AWS_PROXY", "IntegrationUri": text(&arn), "PayloadFormatVersion": "2.0",
        });
        add("Integration", "AWS::ApiGatewayV2::Integration", integration);
        let target = text(&format!("integrations/${{{route}Integration}}"));
        add(
            "Route",
            "AWS::ApiGatewayV2::Route",
            json!({ "ApiId": reference("Http"), "RouteKey": format!("GET /{route}"), "Target": target }),
        );
    }

    let deployment = format!("Deployment{}", routes.concat());
    all[&deployment] = resource(
        "AWS::ApiGateway::Deployment",
        &json!({ "RestApiId": reference("Rest"), "Description": "routes" }),
    );
    all[&deployment]["DependsOn"] = routes.iter().map(|route| format!("{route}Method")).collect();
    let stage = json!({ "RestApiId": reference("Rest"), "StageName": "prod", "DeploymentId": reference(&deployment) });
    all["Stage"] = resource("AWS::ApiGateway::Stage", &stage);
    all
}

fn get(world: &World, service: &str, path: &str) -> Value {
    serde_json::from_slice(&world.aws.api().rest_ok(service, Method::GET, path, &[], &[]).unwrap().body)
        .unwrap()
}

/// Returns one field of each child of an API, in the order of the alphabet.
fn listed(world: &World, stack: &str, kind: &str, field: &str) -> Vec<String> {
    let children = if ["routes", "integrations"].contains(&kind) {
        get(world, "apigateway", &format!("/v2/apis/{}/{kind}", world.physical_id(stack, "Http")))["items"]
            .take()
    } else {
        get(world, "apigateway", &format!("/restapis/{}/{kind}", world.physical_id(stack, "Rest")))["item"]
            .take()
    };
    let mut values: Vec<String> = children
        .as_array()
        .unwrap()
        .iter()
        .map(|child| child[field].as_str().unwrap_or_default().to_owned())
        .collect();
    values.sort();
    values
}

#[track_caller]
fn check_served(world: &World, stack: &str, route: &str) {
    for api in ["Rest", "Http"] {
        let path = format!("/_aws/execute-api/{}/prod/{route}", world.physical_id(stack, api));
        assert_eq!(world.aws.api().plain(Method::GET, &path, &[]).unwrap().text(), route, "{api}");
    }
}

fn through_cloud_control() -> Value {
    json!({ "options": { "serviceCalls": false } })
}

#[test]
fn a_new_route_is_live_without_cloud_control_and_lost_responses_make_no_twins() {
    let world = world();
    world.deploy(Stack::with("Twins", &apis(&["a"])));

    let creates = [
        "CreateResource",
        "PutMethod",
        "CreateDeployment",
        "UpdateDeployment",
        "CreateRoute",
        "CreateIntegration",
    ];
    let creates = creates.map(|action| ("apigateway", action));
    let creates = creates.into_iter().chain([("lambda", "CreateFunction"), ("lambda", "AddPermission")]);
    let mut faults: Vec<_> = creates
        .map(|(service, action)| world.rule(FaultRule::on(service, action).nth(1).drop_after()))
        .collect();
    let conflict = "Unable to complete operation due to concurrent modification.";
    faults.push(world.rule(FaultRule::on("apigateway", "PutIntegration").nth(1).answer(
        409,
        "ConflictException",
        conflict,
    )));
    // Only the mark told whose integration this is, and it is gone now.
    faults.push(world.rule(FaultRule::on("apigateway", "UpdateIntegration").nth(1).kill_after()));

    // The emulator refuses to invoke a pending function.
    world.change_settings(&json!({ "slow_creates": 1.5 }));
    let mark = world.mark();
    world.deploy(Stack::with("Twins", &apis(&["a", "b"])));
    check_served(&world, "Twins", "b");
    assert!(faults.iter().all(|fault| fault.fired() == 1));
    let changes = world.mutations(mark);
    assert!(changes.iter().all(|call| !call.contains("AWS::")), "{changes:?}");

    assert_eq!(listed(&world, "Twins", "resources", "path"), ["/", "/a", "/b"]);
    assert_eq!(listed(&world, "Twins", "deployments", "description"), ["routes"]);
    assert_eq!(listed(&world, "Twins", "routes", "routeKey"), ["GET /a", "GET /b"]);
    assert_eq!(listed(&world, "Twins", "integrations", "description"), ["", ""]);
    let policy = get(
        &world,
        "lambda",
        &format!("/2015-03-31/functions/{}/policy", world.physical_id("Twins", "bFunction")),
    );
    assert_eq!(policy["Policy"].as_str().unwrap().matches("\"Sid\"").count(), 1);
    world.check_as_deployed(&["Twins"]);

    // CloudFormation imports what the direct calls have made, and the stage keeps its deployment.
    let path = format!("/_aws/execute-api/{}/prod/b", world.physical_id("Twins", "Rest"));
    let (succeeded, said) = release(&world, &["Twins", "--yes"]);
    assert!(succeeded, "{said}");
    assert_eq!(world.aws.api().plain(Method::GET, &path, &[]).unwrap().text(), "b");
}

#[test]
fn a_path_of_somebody_else_is_refused_and_a_method_never_stays_without_its_integration() {
    let world = world();
    world.deploy(Stack::with("Guest", &apis(&["a"])));
    let api = world.physical_id("Guest", "Rest");
    let root = get(&world, "apigateway", &format!("/restapis/{api}"))["rootResourceId"].take();
    let path = format!("/restapis/{api}/resources/{}", root.as_str().unwrap());
    world.aws.api().rest_ok("apigateway", Method::POST, &path, &[], br#"{"pathPart": "theirs"}"#).unwrap();

    // If the refusal were lost, a repeat would find what its first try could have made.
    let lost = world.rule(FaultRule::on("apigateway", "CreateResource").nth(1).drop_after());
    let refused = world.try_deploy(Stack::with("Guest", &apis(&["a", "theirs"])));
    assert!(refused.says("AlreadyExists") && refused.says("rolledBack"), "{}", refused.outcome);
    assert_eq!(listed(&world, "Guest", "resources", "path"), ["/", "/a", "/theirs"]);
    drop(lost);

    let mut with_post = apis(&["a"]);
    with_post["Post"] = with_post["aMethod"].clone();
    with_post["Post"]["Properties"]["HttpMethod"] = json!("POST");
    let invalid = world.rule(FaultRule::on("apigateway", "PutIntegration").answer(
        400,
        "BadRequestException",
        "Invalid ARN",
    ));
    assert!(world.try_deploy(Stack::with("Guest", &with_post)).says("Invalid ARN"));
    let resources = get(&world, "apigateway", &format!("/restapis/{api}/resources?embed=methods"));
    assert!(
        resources["item"].as_array().unwrap().iter().all(|path| path["resourceMethods"]["POST"].is_null()),
        "{resources}"
    );
    drop(invalid);

    // The handlers of these types need no permission to read or to update for a create.
    let _denied = ["GetResources", "GetRoutes", "UpdateIntegration"].map(|action| {
        world.rule(FaultRule::on("apigateway", action).answer(403, "AccessDeniedException", "denied"))
    });
    world.deploy(Stack::with("Guest", &apis(&["a", "b"])));
    check_served(&world, "Guest", "b");
}

/// Returns the names of the functions that Lambda has for a stack.
fn functions(world: &World, stack: &str) -> Vec<String> {
    let all = get(world, "lambda", "/2015-03-31/functions?MaxItems=10000")["Functions"].take();
    let names = all.as_array().unwrap().iter().map(|function| function["FunctionName"].as_str().unwrap());
    names.filter(|name| name.starts_with(&format!("{stack}-"))).map(str::to_owned).collect()
}

#[test]
fn a_role_that_may_use_the_services_only_through_cloud_control_deploys_and_rolls_back() {
    let world = world();
    world.deploy(Stack::with("Via", &apis(&["a"])));

    // The next invocation finds an open call, and does not know whether that was denied too.
    let death = world.rule(FaultRule::on("apigateway", "UpdateStage").nth(1).kill_before());
    let denial = "User: arn:aws:sts::123456789012:assumed-role/cdkd-exec/cdkd is not authorized";
    let _denied = ["apigateway", "lambda"].map(|service| {
        let requests = FaultRule::on(service, "*").function("cdkd-provision");
        world.rule(requests.answer(403, "AccessDeniedException", denial))
    });

    let mut changed = apis(&["a", "b"]);
    changed["aFunction"]["Properties"]["MemorySize"] = json!(256);
    world.deploy(Stack::with("Via", &changed));
    assert_eq!(death.fired(), 1);
    check_served(&world, "Via", "b");
    let configuration =
        format!("/2015-03-31/functions/{}/configuration", world.physical_id("Via", "aFunction"));
    assert_eq!(get(&world, "lambda", &configuration)["MemorySize"], 256);

    let mut failing = apis(&["a", "b", "c"]);
    failing["Broken"] = resource("AWS::SSM::Parameter", &json!({ "Type": "String", "Value": "via-broken" }));
    failing["Broken"]["DependsOn"] = json!(["Stage", "aFunction", "cRoute", "cPermission"]);
    let _broken = world.rule(FaultRule::on("cloudcontrol", "CreateResource").body("via-broken").answer(
        400,
        "ValidationException",
        "not today",
    ));
    let failed = world.try_deploy(Stack::with("Via", &failing));
    assert!(failed.says("not today") && failed.says("rolledBack"), "{}", failed.outcome);
    assert_eq!(get(&world, "lambda", &configuration)["MemorySize"], 256);
    assert_eq!(listed(&world, "Via", "resources", "path"), ["/", "/a", "/b"]);
    assert_eq!(listed(&world, "Via", "deployments", "description"), ["routes"]);
    assert_eq!(listed(&world, "Via", "routes", "routeKey"), ["GET /a", "GET /b"]);
    assert_eq!(listed(&world, "Via", "integrations", "description"), ["", ""]);
    assert_eq!(functions(&world, "Via").len(), 2);

    world.destroy("Via");
    assert_eq!(functions(&world, "Via"), [""; 0]);
}

#[test]
fn a_pending_function_is_not_served_and_a_cancellation_does_not_wait_for_it() {
    let world = world();
    world.deploy(Stack::with("Pending", &apis(&["a"])));
    let before = functions(&world, "Pending");

    // Others build on the first function while it is pending, and not on the one in a VPC.
    let mut changed = apis(&["a", "b"]);
    changed["InVpc"] = changed["bFunction"].clone();
    changed["InVpc"]["Properties"]["VpcConfig"] = vpc_config();
    world.change_settings(&json!({ "slow_creates": 86_400 }));
    let execution = world.start_deploy(Stack::with("Pending", &changed), json!({}));
    wait_until("only the stage waits for the functions", || {
        functions(&world, "Pending").len() == 3 && listed(&world, "Pending", "deployments", "id").len() == 2
    });
    let path = format!("/_aws/execute-api/{}/prod/b", world.physical_id("Pending", "Rest"));
    assert!(world.aws.api().plain(Method::GET, &path, &[]).unwrap().status.is_client_error());

    run(world.aws.api(), &["cancel", "Pending"]).shows("Pending us-east-1: rolled back");
    assert_eq!(world.aws.api().wait(&execution).unwrap().cause_json()["code"], "Cancelled");
    assert_eq!(functions(&world, "Pending"), before);
    assert_eq!(listed(&world, "Pending", "resources", "path"), ["/", "/a"]);
    check_served(&world, "Pending", "a");
}

fn vpc_config() -> Value {
    json!({ "SubnetIds": ["subnet-1"], "SecurityGroupIds": ["sg-1"] })
}

#[test]
fn p18_a_function_that_fails_for_its_new_role_is_made_again_with_its_permission() {
    let world = world();
    let mut all = apis(&["a"]);
    all["aFunction"]["Properties"]["VpcConfig"] = vpc_config();
    world.change_settings(&json!({ "failing_creates": 1, "slow_creates": 0.5 }));

    let mark = world.mark();
    world.deploy(Stack::with("Unseen", &all));
    assert!(
        world.mutations(mark).iter().any(|call| call.starts_with("DeleteResource AWS::Lambda::Function"))
    );

    let [function] = &functions(&world, "Unseen")[..] else { panic!("the stack has one function") };
    let path = format!("/2015-03-31/functions/{function}");
    assert_eq!(get(&world, "lambda", &path)["Configuration"]["State"], "Active");
    assert!(
        get(&world, "lambda", &format!("{path}/policy"))["Policy"].as_str().unwrap().contains("apigateway")
    );
}

/// Returns two routes, of which the second has a value for each further property that the emulator keeps.
fn with_all_properties() -> Value {
    let mut all = apis(&["a", "b"]);
    let header = "method.response.header.Vary";
    let further = json!({
        "bFunction": {
            "Architectures": ["arm64"], "DeadLetterConfig": { "TargetArn": text("${Letters.Arn}") }, "Description": "all",
            "Environment": { "Variables": { "lower": "case" } }, "EphemeralStorage": { "Size": 1024 }, "KmsKeyArn": text("${Key.Arn}"),
            "LoggingConfig": { "LogFormat": "JSON", "LogGroup": "all" }, "MemorySize": "256", "PackageType": "Zip",
            "TracingConfig": { "Mode": "Active" }, "VpcConfig": vpc_config(),
        },
        "bPermission": {
            "EventSourceToken": "token", "FunctionUrlAuthType": "NONE", "InvokedViaFunctionUrl": true, "PrincipalOrgID": "o-0123456789",
            "SourceAccount": "123456789012", "SourceArn": "arn:aws:s3:::source",
        },
        "bMethod": {
            "ApiKeyRequired": true, "AuthorizationScopes": ["read"], "AuthorizationType": "COGNITO_USER_POOLS", "AuthorizerId": "guard",
            "OperationName": "Read", "RequestModels": { "application/json": "Empty" }, "RequestValidatorId": "check",
            "RequestParameters": { "method.request.header.Tenant": true },
            "MethodResponses": [{ "StatusCode": 200, "ResponseModels": { "application/json": "Empty" }, "ResponseParameters": { header: true } }],
            "Integration": {
                "Type": "HTTP", "IntegrationHttpMethod": "PUT", "Uri": "http://localhost/", "ConnectionType": "VPC_LINK", "ConnectionId": "link",
                "CacheKeyParameters": ["method.request.header.Tenant"], "CacheNamespace": "tenants", "ContentHandling": "CONVERT_TO_TEXT",
                "Credentials": text("${Role.Arn}"), "PassthroughBehavior": "NEVER", "TimeoutInMillis": 5000,
                "RequestParameters": { "integration.request.header.Tenant": "'a'" }, "RequestTemplates": { "Text/Plain": "a" },
                "IntegrationResponses": [{
                    "StatusCode": "200", "SelectionPattern": "2..", "ContentHandling": "CONVERT_TO_TEXT",
                    "ResponseParameters": { header: "'*'" }, "ResponseTemplates": { "Text/Plain": "b" },
                }],
            },
        },
        "bIntegration": {
            "ConnectionId": "link", "ConnectionType": "VPC_LINK", "ContentHandlingStrategy": "CONVERT_TO_TEXT", "CredentialsArn": text("${Role.Arn}"),
            "Description": "all", "IntegrationMethod": "PUT", "IntegrationSubtype": "SQS-SendMessage", "PassthroughBehavior": "NEVER",
            "RequestParameters": { "QueueUrl": "u" }, "RequestTemplates": { "Key": "a" }, "TemplateSelectionExpression": "Key", "TimeoutInMillis": 5000,
        },
        "bRoute": {
            "ApiKeyRequired": true, "AuthorizationScopes": ["read"], "AuthorizationType": "JWT", "AuthorizerId": "guard",
            "OperationName": "Read", "RouteResponseSelectionExpression": "$default",
        },
    });
    for (id, properties) in further.as_object().unwrap() {
        all[id]["Properties"].as_object_mut().unwrap().extend(properties.as_object().unwrap().clone());
    }
    all["Letters"] = resource("AWS::SQS::Queue", &json!({}));
    all["Key"] = resource("AWS::KMS::Key", &json!({}));
    all
}

/// Returns what the emulator reads from the services about the second route, with logical ids in the place of generated ones.
fn models(world: &World, stack: &str) -> Vec<Value> {
    let rows = world.record(stack)["resources"].take();
    let mut models = Vec::new();
    for id in ["bFunction", "bPermission", "bMethod", "bIntegration", "bRoute", "Deploymentab"] {
        let input = json!({ "TypeName": rows[id]["resourceType"], "Identifier": rows[id]["physicalId"] });
        let found = world.aws.api().json(Json::CloudControl, "GetResource", &input).unwrap();

        let mut model = found["ResourceDescription"]["Properties"].as_str().unwrap().to_owned();
        for (id, row) in rows.as_object().unwrap().iter().filter(|(id, _)| !id.ends_with("Method")) {
            let mut parts = row["physicalId"].as_str().unwrap().split(['|', '/']);
            let own = if id.starts_with("Deployment") { parts.next() } else { parts.next_back() };
            model = model.replace(own.unwrap(), id);
        }
        let mut model: Value = model.parse().unwrap();
        model.as_object_mut().unwrap().shift_remove("Tags");
        models.push(model);
    }
    models
}

#[test]
fn both_ways_make_equal_routes_and_change_and_delete_those_of_the_other() {
    let world = world();
    world.give_up_data();
    let mut all = with_all_properties();
    let mark = world.mark();
    world.deploy(Stack::with("Direct", &all));
    let mut controlled = world.mutations(mark);
    controlled.retain(|call| call.contains("AWS::") && !call.ends_with("Api") && !call.ends_with("::Stage"));
    assert_eq!(controlled, [""; 0]);
    world.deploy_with(Stack::with("Controlled", &all), through_cloud_control());
    assert_eq!(models(&world, "Direct"), models(&world, "Controlled"));
    world.check_as_deployed(&["Direct"]);

    let deploy_in_other_way = |all: &Value| {
        world.deploy_with(Stack::with("Direct", all), through_cloud_control());
        world.deploy(Stack::with("Controlled", all));
    };
    all["bFunction"]["Properties"]["MemorySize"] = json!(512);
    all["bMethod"]["Properties"]["OperationName"] = json!("Changed");
    all["bRoute"]["Properties"]["OperationName"] = json!("Changed");
    all["bIntegration"]["Properties"]["Description"] = json!("changed");
    deploy_in_other_way(&all);
    assert_eq!(listed(&world, "Direct", "integrations", "description"), ["", "changed"]);
    assert_eq!(models(&world, "Direct"), models(&world, "Controlled"));

    deploy_in_other_way(&apis(&["a"]));
    for stack in ["Direct", "Controlled"] {
        check_served(&world, stack, "a");
        assert_eq!(listed(&world, stack, "resources", "path"), ["/", "/a"]);
        assert_eq!(listed(&world, stack, "routes", "routeKey"), ["GET /a"]);
        assert_eq!(listed(&world, stack, "integrations", "description"), [""]);
        assert_eq!(listed(&world, stack, "deployments", "description"), ["routes"]);
    }
}

#[test]
fn a_revert_closes_the_stage_that_has_published_a_method_which_was_opened_by_hand() {
    let world = world();
    let api = world.aws.api();
    let app = |routes: &[&str]| {
        let mut resources = apis(routes);
        resources["adminMethod"]["Properties"]["AuthorizationType"] = json!("AWS_IAM");
        Stack::with("Opened", &resources)
    };
    world.deploy(app(&["admin"]));
    let rest = world.physical_id("Opened", "Rest");
    let served =
        || get(&world, "apigateway", &format!("/restapis/{rest}/stages/prod"))["deploymentId"].clone();

    let resource = world.physical_id("Opened", "adminPath").replace(&format!("{rest}|"), "");
    let method = format!("/restapis/{rest}/resources/{resource}/methods/GET");
    let patch =
        json!({ "patchOperations": [{ "op": "replace", "path": "/authorizationType", "value": "NONE" }] });
    api.rest_ok("apigateway", Method::PATCH, &method, &[], patch.to_string().as_bytes()).unwrap();
    world.deploy(app(&["admin", "shop"]));
    let authorization = || get(&world, "apigateway", &method)["authorizationType"].clone();
    let with_open_method = served();
    assert_eq!(authorization(), "NONE");

    crate::command_line::command::run(api, &["drift", "Opened", "--revert", "--yes"]).shows("deployed");
    assert_eq!(authorization(), "AWS_IAM");
    assert_ne!(served(), with_open_method);
    assert_eq!(world.deploy(app(&["admin", "shop"])).word(), "unchanged");
}
