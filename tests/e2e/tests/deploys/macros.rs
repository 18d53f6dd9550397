//! CloudFormation expands the Serverless Application Model and the macros of the user, and cdkd deploys the result.

use cdkd_e2e::{App, Run, Stack, World, setting, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{Json, Options, Query};
use serde_json::{Value, json};

use crate::migration::adopt_production::value;
use crate::resources::lifecycle::resources::{resource, trust};

const SAM: &str = "AWS::Serverless-2016-10-31";

/// Returns how many change sets were created since a mark, and checks that no empty stack is left.
fn expansions(world: &World, mark: u64) -> usize {
    assert_eq!(empty_stacks(world), 0);
    world.since(mark).iter().filter(|request| request.operation == "CreateChangeSet").count()
}

fn empty_stacks(world: &World) -> usize {
    let stacks = world.aws.api().query(Query::CloudFormation, "DescribeStacks", &[]).unwrap();
    usize::from(format!("{stacks:?}").contains("cdkd-macros-"))
}

fn failure(run: &Run, code: &str) -> String {
    run.refused(code).to_string()
}

#[test]
fn a_function_of_sam_with_an_alias_an_api_and_a_table_is_created_changed_and_destroyed() {
    const SECRET: &str = "Correct-Horse-9";
    let world = world();
    let stack = "Sam";
    let api = world.aws.api();
    api.json(Json::SecretsManager, "CreateSecret", &json!({ "Name": "sam", "SecretString": SECRET }))
        .unwrap();
    let app = |number: u32| {
        let code = format!(
            "import os\ndef handler(event, context):\n    if 'path' in event: return {{'statusCode': 200, 'body': '{number}'}}\n    \
             return [{number}, 'Größe', os.environ['TOKEN']]\n"
        );
        Stack::new(
            stack,
            &json!({
                "Transform": SAM,
                "Globals": { "Function": { "Runtime": "python3.13", "Timeout": 20 } },
                "Parameters": {
                    "Alias": { "Type": "String", "Default": "default" },
                    "Token": { "Type": "String", "NoEcho": true, "Default": "{{resolve:secretsmanager:sam}}" },
                },
                "Resources": {
                    "Table": { "Type": "AWS::Serverless::SimpleTable" },
                    "It": resource("AWS::Serverless::Function", &json!({
                        "InlineCode": code, "Handler": "index.handler", "AutoPublishAlias": { "Ref": "Alias" },
                        "Environment": { "Variables": { "TOKEN": { "Ref": "Token" } } },
                        "Policies": [{ "DynamoDBReadPolicy": { "TableName": { "Ref": "Table" } } }],
                        "Events": { "Get": { "Type": "Api", "Properties": { "Path": format!("/v{number}"), "Method": "get" } } },
                    })),
                },
            }),
        )
    };
    let live = || api.invoke(&format!("{}:live", world.physical_id(stack, "It")), &json!({})).unwrap();
    let mark = world.mark();
    world.deploy_with(app(1), json!({ "parameters": { "Sam:Alias": "live" } })).output();
    assert_eq!((expansions(&world, mark), live()), (1, json!([1, "Größe", SECRET])));
    let table = json!({ "TableName": world.physical_id(stack, "Table") });
    api.json(Json::DynamoDb, "DescribeTable", &table).unwrap();
    let stage = format!("/_aws/execute-api/{}/Prod", world.physical_id(stack, "ServerlessRestApi"));
    let served = || {
        let responses =
            ["v1", "v2"].map(|path| api.plain(http::Method::GET, &format!("{stage}/{path}"), &[]).unwrap());
        responses.map(|response| (response.status == 200).then(|| response.text()))
    };
    assert_eq!(served(), [Some("1".to_owned()), None]);

    // The parameter keeps its value, which SAM has made a part of a logical id.
    let mark = world.mark();
    assert_eq!((world.deploy(app(1)).word().as_str(), expansions(&world, mark)), ("unchanged", 0));
    let lost = world.rule(FaultRule::on("cloudformation", "CreateChangeSet").nth(1).drop_after());
    world.deploy(app(2));
    assert_eq!((lost.fired(), empty_stacks(&world), live()), (1, 0, json!([2, "Größe", SECRET])));
    assert_eq!(served(), [None, Some("2".to_owned())]);
    let mark = world.mark();
    world.run("cdkd-deploy", &json!({ "rollbackTo": "previous", "stacks": [stack] })).output();
    assert_eq!((expansions(&world, mark), served()), (0, [Some("1".to_owned()), None]));
    assert_eq!(world.find(SECRET), [""; 0]);

    let broken =
        json!({ "Transform": SAM, "Resources": { "It": resource("AWS::Serverless::Function", &json!({})) } });
    let error = failure(&world.try_deploy(Stack::new(stack, &broken)), "InvalidTemplate");
    assert!(error.contains("Resource with id [It] is invalid") && empty_stacks(&world) == 0, "{error}");
    world.destroy(stack);
    assert!(api.json(Json::DynamoDb, "DescribeTable", &table).is_err());
}

/// Returns the resources of a macro.
fn provider(name: &str, code: &str) -> Value {
    json!({
        "Role": resource("AWS::IAM::Role", &json!({ "AssumeRolePolicyDocument": trust("lambda") })),
        "It": resource("AWS::Lambda::Function", &json!({
            "Code": { "ZipFile": code }, "Handler": "index.handler", "Runtime": "python3.13", "Timeout": 20,
            "Role": { "Fn::GetAtt": ["Role", "Arn"] },
        })),
        "Macro": resource("AWS::CloudFormation::Macro", &json!({ "Name": name, "FunctionName": { "Ref": "It" } })),
    })
}

/// A macro that gives another result each time, or fails if it is asked to.
const MACRO: &str = "
import uuid
def handler(event, context):
    text = event['params']['Text']
    return {'requestId': event['requestId'], 'status': 'failure' if text == 'fail' else 'success',
            'errorMessage': 'it was asked to', 'fragment': text + '-' + uuid.uuid4().hex}
";

#[test]
fn a_macro_of_the_user_has_to_be_allowed_and_a_saved_plan_keeps_its_result() {
    let world = World::start(Options::default().parameter("Macros", "Other,Uni*"));
    let user = |name: &str, text: &str| {
        let call = json!({ "Fn::Transform": { "Name": name, "Parameters": { "Text": { "Ref": "Text" } } } });
        let inner =
            json!({ "Parameters": { "Text": { "Type": "String" } }, "Resources": { "P": setting(&call) } });
        let nested = json!({
            "Type": "AWS::CloudFormation::Stack", "Metadata": { "aws:asset:path": "inner.json" },
            "Properties": { "TemplateURL": "https://example.com/inner.json", "Parameters": { "Text": text } },
        });
        App::from(Stack::with("User", &json!({ "Inner": nested })))
            .file("inner.json", inner.to_string().as_bytes())
    };
    let mark = world.mark();
    assert!(failure(&world.try_deploy(user("Forbidden", "a")), "UnsupportedIntrinsic").contains("`Macros`"));
    assert_eq!(expansions(&world, mark), 0);
    assert!(
        failure(&world.try_deploy(user("Unique", "a")), "InvalidTemplate")
            .contains("first deploy the stack that provides the macro")
    );
    world.deploy(Stack::with("Provider", &provider("Unique", MACRO)));
    assert!(
        failure(&world.try_deploy(user("Unique", "fail")), "InvalidTemplate").contains("it was asked to")
    );
    world.check_not_on_record("User");

    let plan = world.deploy_with(user("Unique", "planned"), json!({ "options": { "dryRun": true } }));
    let mark = world.mark();
    world.run("cdkd-deploy", &json!({ "planId": plan.output()["planId"] })).output();
    let live = || {
        let found = world.aws.api().parameter(&world.physical_id("User~Inner", "P")).unwrap().unwrap();
        found["Value"].as_str().unwrap().to_owned()
    };
    let first = live();
    assert!(expansions(&world, mark) == 0 && first.starts_with("planned-"), "{first}");

    // If the empty stack cannot be deleted, the sweep does so once no run can be waiting for it.
    let denied =
        world.rule(FaultRule::on("cloudformation", "DeleteStack").answer(403, "AccessDenied", "denied"));
    world.deploy(user("Unique", "planned"));
    drop(denied);
    assert!(live() != first && empty_stacks(&world) == 1);
    world.aws.api().invoke("cdkd-save-state", &json!({ "action": "sweep" })).unwrap();
    assert_eq!(empty_stacks(&world), 0);
}

#[test]
fn sam_in_a_loop_may_have_parts_of_an_unknown_value_and_a_long_description() {
    let world = world();
    let api = world.aws.api();
    let name_of_topic = json!({ "Fn::Select": [5, { "Fn::Split": [":", { "Ref": "Topic" }] }] });
    let part_by_index =
        json!({ "Fn::Select": [{ "Ref": "Index" }, { "Fn::Split": [":", { "Ref": "Topic" }] }] });
    let template = json!({
        "Transform": ["AWS::LanguageExtensions", SAM],
        "Description": "注文を処理する".repeat(20),
        "Parameters": { "Topic": { "Type": "String" } },
        "Mappings": { "Sizes": { "SamLoop-Inner": { "Size": "large" } } },
        "Resources": {
            "Fn::ForEach::Tables": ["Name", ["A", "B"], { "Table${Name}": { "Type": "AWS::Serverless::SimpleTable" } }],
            "Part": setting(&name_of_topic),
            "Fn::ForEach::Parts": ["Index", ["2"], { "Part${Index}": setting(&part_by_index) }],
            "Size": setting(&json!({ "Fn::FindInMap": ["Sizes", { "Ref": "AWS::StackName" }, "Size"] })),
        },
    });
    let resources = json!({
        "Topic": resource("AWS::SNS::Topic", &json!({ "TopicName": "sam-orders" })),
        "Inner": {
            "Type": "AWS::CloudFormation::Stack", "Metadata": { "aws:asset:path": "inner.json" },
            "Properties": { "TemplateURL": "https://example.com/inner.json", "Parameters": { "Topic": { "Ref": "Topic" } } },
        },
    });
    world.deploy(
        App::from(Stack::with("SamLoop", &resources)).file("inner.json", template.to_string().as_bytes()),
    );
    let inner = "SamLoop~Inner";
    api.json(Json::DynamoDb, "DescribeTable", &json!({ "TableName": world.physical_id(inner, "TableB") }))
        .unwrap();
    assert_eq!(["Part", "Size"].map(|logical_id| value(&world, inner, logical_id)), ["sam-orders", "large"]);
    assert_eq!(value(&world, inner, "Part2"), "sns");
}

#[test]
fn a_macro_gets_the_name_of_the_stack_and_may_not_compute_with_a_stand_in() {
    const CODE: &str = "
def handler(event, context):
    text = event['params'].get('Text') or str(len(event['templateParameterValues']['Token']))
    return {'requestId': event['requestId'], 'status': 'success', 'fragment': text.lower()}
";
    let world = World::start(Options::default().parameter("Macros", "Lower"));
    world.deploy(Stack::with("Provider", &provider("Lower", CODE)));
    let user = |arguments: Value| {
        let call = json!({ "Fn::Transform": { "Name": "Lower", "Parameters": arguments } });
        let token =
            json!({ "Type": "String", "NoEcho": true, "Default": "{{resolve:secretsmanager:token}}" });
        Stack::new(
            "MyShop",
            &json!({ "Parameters": { "Token": token }, "Resources": { "P": setting(&call) } }),
        )
    };
    world.deploy(user(json!({ "Text": { "Ref": "AWS::StackName" } })));
    assert_eq!(value(&world, "MyShop", "P"), "myshop");
    let error = failure(&world.try_deploy(user(json!({}))), "UnsupportedIntrinsic");
    assert!(error.contains("Resources.P.Properties.Value") && error.contains("Token"), "{error}");
    assert_eq!(empty_stacks(&world), 0);
}

#[test]
fn a_macro_may_copy_a_value_that_only_the_deploy_knows_but_not_decide_by_it() {
    const CODE: &str = "
def handler(event, context):
    stage = event['templateParameterValues']['Stage']
    size = 'large' if stage == 'prod' else 'small'
    return {'requestId': event['requestId'], 'status': 'success', 'fragment': size + '-' + stage}
";
    let world = World::start(Options::default().parameter("Macros", "Size"));
    world.deploy(Stack::with("Provider", &provider("Size", CODE)));
    let app_with = |stage: &Value| {
        let call = json!({ "Fn::Transform": { "Name": "Size" } });
        let inner =
            json!({ "Parameters": { "Stage": { "Type": "String" } }, "Resources": { "P": setting(&call) } });
        let passed = json!({ "Stage": { "Fn::GetAtt": ["Stage", "Value"] } });
        let nested = json!({
            "Type": "AWS::CloudFormation::Stack", "Metadata": { "aws:asset:path": "inner.json" },
            "Properties": { "TemplateURL": "https://example.com/inner.json", "Parameters": passed },
        });
        App::from(Stack::with("Shop", &json!({ "Stage": setting(stage), "Inner": nested })))
            .file("inner.json", inner.to_string().as_bytes())
    };
    let app = |stage: &str| app_with(&json!(stage));
    world.deploy(app("dev"));
    assert_eq!(value(&world, "Shop~Inner", "P"), "small-dev");

    let error = failure(&world.try_deploy(app("prod")), "UnsupportedIntrinsic");
    assert!(error.contains("Resources.P.Properties.Value") && error.contains("`Stage`"), "{error}");
    assert_eq!(value(&world, "Shop", "Stage"), "dev");
    assert_eq!(value(&world, "Shop~Inner", "P"), "small-dev");

    // The value comes from another stack: through an export, and through a parameter that only the macro reads.
    let settings = |stage: &str| {
        let parameter =
            resource("AWS::SSM::Parameter", &json!({ "Name": "/stage", "Type": "String", "Value": stage }));
        let output = json!({ "Value": stage, "Export": { "Name": "Stage" } });
        Stack::new("Settings", &json!({ "Resources": { "P": parameter }, "Outputs": { "Stage": output } }))
    };
    let reader = || {
        let stage = json!({ "Type": "AWS::SSM::Parameter::Value<String>", "Default": "/stage" });
        let resources = json!({ "P": setting(&json!({ "Fn::Transform": { "Name": "Size" } })) });
        Stack::new("Reader", &json!({ "Parameters": { "Stage": stage }, "Resources": resources }))
    };
    world.deploy(settings("prod"));
    world.deploy(reader());
    assert_eq!(value(&world, "Reader", "P"), "large-prod");
    let both = || App::from([settings("dev"), reader().after(&["Settings"])]);
    assert!(failure(&world.try_deploy(both()), "UnsupportedIntrinsic").contains("deploy again"));
    world.deploy(both());
    assert_eq!(value(&world, "Reader", "P"), "small-dev");

    world.deploy(app_with(&json!({ "Fn::ImportValue": "Stage" })));
    let follow = json!({ "options": { "onExportChange": "follow" } });
    failure(&world.deploy_with(settings("prod"), follow), "UnsupportedIntrinsic");
    assert_eq!(value(&world, "Shop~Inner", "P"), "small-dev");
    assert_eq!(empty_stacks(&world), 0);
}
