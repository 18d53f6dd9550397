//! `cdkd-drift` finds what people have changed in AWS, and nothing else.

use cdkd_e2e::{App, Run, Stack, World, consumer, explores, has_secret, producer, webapp, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{Json, Query};
use http::Method;
use serde_json::{Value, json};

use crate::command_line::command::{command_in, run};
use crate::resources::single_resource_stacks::{alias, single_resource_stacks};

fn check(world: &World, input: &Value) -> Run {
    world.run("cdkd-drift", input)
}

/// Returns the report as people read it.
fn text(world: &World, run: &Run) -> String {
    let key = run.output()["text"].as_str().unwrap().to_owned();
    String::from_utf8(world.aws.api().get_object(world.aws.runs_bucket(), &key).unwrap().unwrap()).unwrap()
}

/// Returns what has changed, as `Queue.VisibilityTimeout`, or `Queue` for a resource that is gone.
fn changes(world: &World, run: &Run) -> Vec<String> {
    let key = run.output()["report"].as_str().unwrap().to_owned();
    let body = world.aws.api().get_object(world.aws.runs_bucket(), &key).unwrap().unwrap();
    let report: Value = serde_json::from_slice(&body).unwrap();
    let stacks = report["stacks"].as_array().unwrap().iter();
    let resources = stacks.flat_map(|stack| stack["changed"].as_array().into_iter().flatten());
    let names = resources.flat_map(|resource| {
        let name = resource["resource"].as_str().unwrap();
        let all = ["deployed", "others"].map(|list| resource[list].as_array().unwrap().iter());
        let properties = all
            .into_iter()
            .flatten()
            .map(|change| format!("{name}.{}", change["property"].as_str().unwrap()));
        properties.chain((resource["deleted"] == true).then(|| name.to_owned())).collect::<Vec<_>>()
    });
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}

#[test]
fn nothing_has_changed_in_an_app_that_was_just_deployed() {
    let world = world();
    world.deploy_with(webapp("cdk.out", "WebApp", "DriftApp", |_| ()), json!({ "stacks": ["DriftApp"] }));
    for _ in 0..2 {
        let run = check(&world, &json!({ "stacks": ["DriftApp"] }));
        assert_eq!(run.word(), "same", "{}", text(&world, &run));
        assert_eq!(run.output()["counts"]["compared"], 15, "{}", text(&world, &run));
        assert_eq!(changes(&world, &run), [""; 0]);
    }
    world.check_as_deployed(&["DriftApp"]);
}

#[test]
fn a_resource_in_a_single_resource_stack_is_compared_and_becomes_what_it_was() {
    let world = world();
    let name = "DriftShift";
    world.deploy(Stack::with(name, &alias(name, "one", true)));
    let api = world.aws.api();
    let live = world.physical_id(name, "Live");
    let function = live.rsplit(':').nth(1).unwrap();
    let path = format!("/2015-03-31/functions/{function}/aliases/live");
    let describe = |text: &str| {
        let body = json!({ "Description": text }).to_string();
        api.rest_ok("lambda", Method::PUT, &path, &[], body.as_bytes()).unwrap();
    };
    assert_eq!(check(&world, &json!({ "stacks": [name] })).word(), "same");
    describe("by hand");
    let input = json!({ "stacks": [name], "accept": true });
    assert_eq!(changes(&world, &check(&world, &input)), ["Live.Description"]);
    let redeploy = json!({ "redeploy": true, "stacks": [name] });
    let run = world.run("cdkd-deploy", &redeploy);
    assert_eq!(run.word(), "deployed", "{}", run.outcome);
    assert_eq!(changes(&world, &check(&world, &json!({ "stacks": [name] }))), [""; 0]);

    api.rest_ok("lambda", Method::DELETE, &path, &[], b"").unwrap();
    assert_eq!(changes(&world, &check(&world, &input)), ["Live"]);
    let run = world.run("cdkd-deploy", &redeploy);
    assert_eq!(run.word(), "deployed", "{}", run.outcome);
    assert_eq!(single_resource_stacks(&world, name).len(), 1);
    assert_eq!(check(&world, &json!({ "stacks": [name] })).word(), "same");
}

/// Returns a stack with this number of resources of each of ten types.
fn ten_types(name: &str, number: usize) -> Stack {
    let statement = |principal: Value| json!({ "Version": "2012-10-17", "Statement": [{ "Effect": "Allow", "Principal": principal, "Action": "sts:AssumeRole" }] });
    let mut resources = json!({});
    for n in 0..number {
        let of = |kind: &str, properties: Value| json!({ "Type": kind, "Properties": properties });
        let tags = json!([{ "Key": "team", "Value": "a" }, { "Key": "app", "Value": "b" }]);
        let key_policy = json!({ "Version": "2012-10-17", "Statement": [{
            "Effect": "Allow", "Principal": { "AWS": { "Ref": "AWS::AccountId" } }, "Action": ["kms:*"], "Resource": "*",
        }] });
        for (kind, resource) in [
            ("Queue", of("AWS::SQS::Queue", json!({ "VisibilityTimeout": "45", "Tags": tags }))),
            ("Topic", of("AWS::SNS::Topic", json!({ "DisplayName": "d", "Tags": tags }))),
            (
                "Table",
                of(
                    "AWS::DynamoDB::Table",
                    json!({
                        "KeySchema": [{ "AttributeName": "b", "KeyType": "HASH" }, { "AttributeName": "a", "KeyType": "RANGE" }],
                        "AttributeDefinitions": [
                            { "AttributeName": "b", "AttributeType": "S" }, { "AttributeName": "a", "AttributeType": "N" },
                        ],
                        "BillingMode": "PAY_PER_REQUEST", "DeletionProtectionEnabled": false,
                    }),
                ),
            ),
            ("Parameter", of("AWS::SSM::Parameter", json!({ "Type": "String", "Value": "v" }))),
            ("Logs", of("AWS::Logs::LogGroup", json!({ "RetentionInDays": 30 }))),
            (
                "Role",
                of(
                    "AWS::IAM::Role",
                    json!({ "AssumeRolePolicyDocument": statement(json!({ "Service": "lambda.amazonaws.com" })), "MaxSessionDuration": 3600 }),
                ),
            ),
            (
                "Key",
                of(
                    "AWS::KMS::Key",
                    json!({ "KeyPolicy": key_policy, "Description": "d", "EnableKeyRotation": true }),
                ),
            ),
            (
                "Rule",
                of("AWS::Events::Rule", json!({ "ScheduleExpression": "rate(1 day)", "State": "ENABLED" })),
            ),
            ("Bucket", of("AWS::S3::Bucket", json!({ "VersioningConfiguration": { "Status": "Enabled" } }))),
            (
                "Policy",
                of(
                    "AWS::IAM::Policy",
                    json!({
                        "PolicyName": format!("p{n}"), "Roles": [{ "Ref": format!("Role{n}") }],
                        "PolicyDocument": { "Version": "2012-10-17", "Statement": [
                            { "Effect": "Allow", "Action": ["s3:GetObject"], "Resource": "arn:aws:s3:::a/*" },
                        ] },
                    }),
                ),
            ),
        ] {
            resources[format!("{kind}{n}")] = resource;
        }
    }
    Stack::with(name, &resources)
}

/// Changes one resource of each type by hand. One of them is deleted.
fn change_by_hand(world: &World, stack: &str) {
    let api = world.aws.api();
    let id = |kind: &str| world.physical_id(stack, &format!("{kind}0"));
    let timeout = json!({ "QueueUrl": id("Queue"), "Attributes": { "VisibilityTimeout": "99" } });
    api.json(Json::Sqs, "SetQueueAttributes", &timeout).unwrap();
    let topic = id("Topic");
    let name =
        [("TopicArn", topic.as_str()), ("AttributeName", "DisplayName"), ("AttributeValue", "by hand")];
    api.query(Query::Sns, "SetTopicAttributes", &name).unwrap();
    let table = json!({ "TableName": id("Table"), "DeletionProtectionEnabled": true });
    api.json(Json::DynamoDb, "UpdateTable", &table).unwrap();
    let parameter = json!({ "Name": id("Parameter"), "Value": "hunter2", "Overwrite": true });
    api.json(Json::Ssm, "PutParameter", &parameter).unwrap();
    api.json(Json::Logs, "DeleteLogGroup", &json!({ "logGroupName": id("Logs") })).unwrap();
    let role = id("Role");
    let session = [("RoleName", role.as_str()), ("MaxSessionDuration", "7200")];
    api.query(Query::Iam, "UpdateRole", &session).unwrap();
    api.json(Json::Kms, "DisableKeyRotation", &json!({ "KeyId": id("Key") })).unwrap();
    let schedule = id("Rule").rsplit('/').next().unwrap().to_owned();
    api.json(Json::Events, "DisableRule", &json!({ "Name": schedule })).unwrap();
    let versioning = b"<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
    api.rest_ok("s3", Method::PUT, &format!("/{}?versioning", id("Bucket")), &[], versioning).unwrap();
    let document = json!({ "Version": "2012-10-17", "Statement": [{ "Effect": "Allow", "Action": "s3:GetObject", "Resource": "*" }] });
    let document = document.to_string();
    let policy = [("RoleName", role.as_str()), ("PolicyName", "p0"), ("PolicyDocument", &document)];
    api.query(Query::Iam, "PutRolePolicy", &policy).unwrap();
}

const BY_HAND: [&str; 10] = [
    "Bucket0.VersioningConfiguration.Status",
    "Key0.EnableKeyRotation",
    "Logs0",
    "Parameter0.Value",
    "Policy0 RoleName:Role0.PolicyDocument.Statement.Resource",
    "Queue0.VisibilityTimeout",
    "Role0.MaxSessionDuration",
    "Rule0.State",
    "Table0.DeletionProtectionEnabled",
    "Topic0.DisplayName",
];

/// With `CDKD_EXPLORE=1`, there are 1,000 resources.
#[test]
fn ten_changes_by_hand_are_found_among_all_resources_and_no_other() {
    let world = world();
    let stacks = if explores() { 20 } else { 2 };
    let names: Vec<String> = (0..stacks).map(|n| format!("DriftTen{n}")).collect();
    let app = names.iter().fold(App::default(), |app, name| app.stack(ten_types(name, 5)));
    let input = json!({ "stacks": names });
    world.deploy_with(app, input.clone());
    let run = check(&world, &input);
    assert_eq!(run.output()["counts"]["compared"], stacks * 50, "{}", text(&world, &run));
    assert_eq!(changes(&world, &run), [""; 0], "{}", text(&world, &run));

    change_by_hand(&world, "DriftTen1");
    let role = world.physical_id("DriftTen1", "Role0");
    let run = check(&world, &input);
    let found: Vec<String> = changes(&world, &run).iter().map(|line| line.replace(&role, "Role0")).collect();
    assert_eq!(found, BY_HAND, "{}", text(&world, &run));
    assert!(!has_secret(text(&world, &run), "hunter2"), "a typed value may be a secret");
    check(&world, &json!({ "stacks": ["DriftTen1"], "fail": true })).refused("DriftFound");
    let misspelt = check(&world, &json!({ "stacks": ["DriftTon1"] })).refused("StackNotFound");
    assert!(misspelt["hint"].as_str().unwrap().contains("DriftTen1"), "{misspelt}");
}

#[test]
fn a_revert_reverts_what_people_have_changed_and_deploys_nothing_else() {
    let world = world();
    let stack = "DriftRevert";
    world.deploy(ten_types(stack, 1));
    change_by_hand(&world, stack);
    let command = |arguments: &[&str]| {
        let output = world.aws.api().cdkdctl().unwrap().args(arguments).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.success(), text(&output.stdout), text(&output.stderr))
    };
    let (succeeded, shown, said) = command(&["drift", stack, "--fail"]);
    assert!(
        !succeeded && shown.contains("VisibilityTimeout: 45 → 99") && said.contains("DriftFound"),
        "{shown}{said}"
    );
    // An earlier revert was stopped before its deploy.
    check(&world, &json!({ "stacks": [stack], "accept": true }));
    let (succeeded, shown, said) = command(&["drift", stack, "--revert", "--yes"]);
    assert!(succeeded && shown.contains("DriftRevert us-east-1: deployed"), "{shown}{said}");
    let (succeeded, shown, said) = command(&["drift", stack, "--fail"]);
    assert!(succeeded && shown.contains("No drift was found"), "{shown}{said}");
    let queue = world.aws.api().queue(&world.physical_id(stack, "Queue0")).unwrap().unwrap();
    assert_eq!(queue["VisibilityTimeout"], "45");
}

#[test]
fn a_revert_brings_a_deleted_function_back_to_the_log_group_that_is_named_after_it() {
    revert_deleted_function("DriftLogGroup", None);
}

#[test]
fn a_revert_does_the_same_for_a_function_with_a_given_name() {
    revert_deleted_function("DriftNamed", Some("drift-named"));
}

fn revert_deleted_function(stack: &str, given_name: Option<&str>) {
    let world = world();
    let api = world.aws.api();
    let trust = json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": "lambda.amazonaws.com" } }] });
    let mut function = json!({
        "Role": { "Fn::GetAtt": ["Role", "Arn"] }, "Runtime": "python3.12", "Handler": "index.handle",
        "Code": { "ZipFile": "def handle(event, context): pass" },
    });
    if let Some(name) = given_name {
        function["FunctionName"] = json!(name);
    }
    let resources = json!({
        "Role": { "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": trust } },
        "Function": { "Type": "AWS::Lambda::Function", "Properties": function },
        "Logs": { "Type": "AWS::Logs::LogGroup", "Properties": { "LogGroupName": { "Fn::Sub": "/aws/lambda/${Function}" } } },
    });
    world.deploy(Stack::with(stack, &resources));

    let name = world.physical_id(stack, "Function");
    let group = format!("/aws/lambda/{name}");
    let path = format!("/2015-03-31/functions/{name}");
    api.json(Json::Logs, "CreateLogStream", &json!({ "logGroupName": group, "logStreamName": "marker" }))
        .unwrap();
    api.rest_ok("lambda", Method::DELETE, &path, &[], &[]).unwrap();

    run(api, &["drift", stack, "--revert", "--yes"]).shows("1 created");

    api.rest_ok("lambda", Method::GET, &path, &[], &[]).unwrap();
    let streams = api.json(Json::Logs, "DescribeLogStreams", &json!({ "logGroupName": group })).unwrap();
    assert_eq!(streams["logStreams"][0]["logStreamName"], "marker");
}

#[test]
fn what_is_accepted_goes_on_record_and_the_next_deploy_reverts_it() {
    let world = world();
    let app = || {
        App::from([
            producer("DriftP", &["drift-x"]),
            consumer("DriftC", &["drift-x"]),
            ten_types("DriftUndo", 1),
        ])
    };
    world.deploy(app());
    change_by_hand(&world, "DriftUndo");
    let run = check(&world, &json!({ "stacks": ["DriftUndo"], "accept": true }));
    assert_eq!(run.output()["stacks"][0]["accepted"], true, "{}", text(&world, &run));
    assert_eq!(check(&world, &json!({ "stacks": ["DriftUndo"] })).word(), "same");
    let run = world.deploy(app());
    let row = &run.output()["stacks"]
        .as_array()
        .unwrap()
        .iter()
        .find(|row| row["stack"] == "DriftUndo")
        .unwrap()
        .clone();
    assert_eq!((&row["counts"]["update"], &row["counts"]["create"]), (&json!(9), &json!(1)), "{row}");
    let run = check(&world, &json!({ "stacks": ["DriftUndo"], "fail": true }));
    assert_eq!(run.word(), "same");
    assert!(world.find("hunter2").is_empty(), "nothing of it is kept");
}

#[test]
fn a_role_keeps_the_policies_of_other_resources_when_a_change_is_rolled_back() {
    let world = world();
    let name = "DriftRole";
    let role = "drift-role";
    let document = |action: &str| {
        let statement = json!({ "Effect": "Allow", "Action": action, "Resource": "*" });
        json!({ "Version": "2012-10-17", "Statement": [statement] })
    };
    let trust = json!({ "Version": "2012-10-17", "Statement": [
        { "Effect": "Allow", "Principal": { "Service": "lambda.amazonaws.com" }, "Action": "sts:AssumeRole" },
    ] });
    let own = json!({ "PolicyName": "own", "PolicyDocument": document("s3:GetObject") });
    world.deploy(Stack::with(
        name,
        &json!({
            "Role": { "Type": "AWS::IAM::Role", "Properties": {
                "RoleName": role, "AssumeRolePolicyDocument": trust, "Policies": [own],
            } },
            "Grants": { "Type": "AWS::IAM::Policy", "Properties": {
                "PolicyName": "grants", "PolicyDocument": document("sqs:SendMessage"), "Roles": [{ "Ref": "Role" }],
            } },
        }),
    ));
    let api = world.aws.api();
    let of = |policy: &'static str| [("RoleName", role), ("PolicyName", policy)];
    let changed = document("s3:*").to_string();
    let [of_role, of_policy] = of("own");
    api.query(Query::Iam, "PutRolePolicy", &[of_role, of_policy, ("PolicyDocument", &changed)]).unwrap();
    let accepted = check(&world, &json!({ "stacks": [name], "accept": true }));
    assert_eq!(changes(&world, &accepted), ["Role.Policies[own].PolicyDocument.Statement.Action"]);
    let run = world.run("cdkd-deploy", &json!({ "redeploy": true, "stacks": [name] }));
    assert_eq!(run.word(), "deployed", "{}", run.outcome);
    for (policy, action) in [("own", "s3%3AGetObject"), ("grants", "sqs%3ASendMessage")] {
        let found = api.query(Query::Iam, "GetRolePolicy", &of(policy)).unwrap();
        let found = found.get("PolicyDocument").unwrap();
        assert!(found.contains(action) || found.contains(&action.replace("%3A", ":")), "{found}");
    }
    assert_eq!(check(&world, &json!({ "stacks": [name] })).word(), "same");
}

#[test]
fn a_policy_that_was_attached_by_hand_is_drift_and_one_of_another_stack_is_not() {
    let world = world();
    let api = world.aws.api();
    let role = "drift-guest";
    let [reader, admin] =
        ["ReadOnlyAccess", "AdministratorAccess"].map(|policy| format!("arn:aws:iam::aws:policy/{policy}"));
    let trust = json!({ "Statement": [{ "Effect": "Allow", "Principal": { "Service": "lambda.amazonaws.com" }, "Action": "sts:AssumeRole" }] });
    let document = json!({ "Version": "2012-10-17", "Statement": [{ "Effect": "Allow", "Action": "sqs:SendMessage", "Resource": "*" }] });
    let managed = |more: Value| json!({ "Type": "AWS::IAM::ManagedPolicy", "Properties": { "PolicyDocument": document, "Roles": more } });
    let properties = json!({
        "RoleName": role, "AssumeRolePolicyDocument": trust, "ManagedPolicyArns": [reader, { "Ref": "Own" }],
        "Policies": [{ "PolicyName": "own", "PolicyDocument": document }],
    });
    let guest = json!({ "Type": "AWS::IAM::Role", "Metadata": { "aws:cdk:path": "DriftGuest/Guest/Resource" }, "Properties": properties });
    let bare = json!({ "Type": "AWS::IAM::Role", "Properties": { "RoleName": "drift-bare", "AssumeRolePolicyDocument": trust } });
    let guests =
        || Stack::with("DriftGuest", &json!({ "Role": guest, "Bare": bare, "Own": managed(json!([])) }));
    world.deploy(guests());
    let inline = json!({ "Type": "AWS::IAM::Policy", "Properties": { "PolicyName": "grants", "PolicyDocument": document, "Roles": [role] } });
    world.deploy(Stack::with("DriftGrants", &json!({ "Managed": managed(json!([role])), "Inline": inline })));
    let drift = |flags: &[&str]| run(api, &[&["drift", "DriftGuest", "DriftGrants"], flags].concat());
    drift(&["--fail"]).shows("No drift was found");

    api.query(Query::Iam, "AttachRolePolicy", &[("RoleName", role), ("PolicyArn", &admin)]).unwrap();
    let by_hand = [("RoleName", role), ("PolicyName", "by-hand"), ("PolicyDocument", &document.to_string())];
    api.query(Query::Iam, "PutRolePolicy", &by_hand).unwrap();
    let said = drift(&["--fail"]);
    assert!(
        said.result.contains("DriftGuest/Guest (AWS::IAM::Role)") && said.result.contains(&admin),
        "{}",
        said.result
    );
    let refusal = said.refuses("DriftFound");
    run(api, &[command_in(&refusal, "cdkdctl drift"), vec!["--revert", "--yes"]].concat())
        .shows("DriftGuest us-east-1: deployed");
    let listed =
        |action: &str| format!("{:?}", api.query(Query::Iam, action, &[("RoleName", role)]).unwrap());
    let attached = listed("ListAttachedRolePolicies");
    let inline = listed("ListRolePolicies");
    assert!(
        attached.contains(&reader) && attached.contains(&world.physical_id("DriftGrants", "Managed")),
        "{attached}"
    );
    assert!(
        !attached.contains(&admin) && inline.contains("grants") && !inline.contains("by-hand"),
        "{attached} {inline}"
    );
    drift(&["--fail"]).shows("No drift was found");

    api.query(Query::Iam, "AttachRolePolicy", &[("RoleName", "drift-bare"), ("PolicyArn", &admin)]).unwrap();
    drift(&["--fail"]).refuses("DriftFound");
    drift(&["--revert", "--yes"]).shows("DriftGuest us-east-1: deployed");
    let attached = api.query(Query::Iam, "ListAttachedRolePolicies", &[("RoleName", "drift-bare")]).unwrap();
    assert!(!format!("{attached:?}").contains(&admin));
    drift(&["--fail"]).shows("No drift was found");

    let late = |roles: Value| Stack::with("DriftLate", &json!({ "Managed": managed(roles) }));
    world.deploy(late(json!([])));
    let wanted = world.physical_id("DriftLate", "Managed");
    for arn in [&admin, &wanted] {
        api.query(Query::Iam, "AttachRolePolicy", &[("RoleName", role), ("PolicyArn", arn)]).unwrap();
    }
    drift(&["--accept"]).shows("DriftGuest/Guest");
    world.deploy(late(json!([role])));
    world.deploy(guests());
    let attached = listed("ListAttachedRolePolicies");
    assert!(attached.contains(&wanted) && !attached.contains(&admin), "{attached}");
    drift(&["--fail", "DriftLate"]).shows("No drift was found");

    let _denied = world.rule(FaultRule::on("cloudcontrol", "GetResource").function("cdkd-drift").answer(
        400,
        "AccessDeniedException",
        "no",
    ));
    drift(&[]).shows("because reading the resource failed");
    drift(&["--fail"]).refuses("DriftCheckIncomplete");
}

#[test]
fn a_group_without_rules_of_its_own_drifts_when_it_is_opened_by_hand() {
    let world = world();
    let api = world.aws.api();
    let rule = json!({
        "GroupId": { "Fn::GetAtt": ["Database", "GroupId"] }, "IpProtocol": "tcp", "FromPort": 5432, "ToPort": 5432,
        "CidrIp": "10.0.0.0/16",
    });
    let resources = json!({
        "Vpc": { "Type": "AWS::EC2::VPC", "Properties": { "CidrBlock": "10.0.0.0/16" } },
        "Database": {
            "Type": "AWS::EC2::SecurityGroup",
            "Properties": { "GroupDescription": "database", "VpcId": { "Ref": "Vpc" } },
        },
        "Rule": { "Type": "AWS::EC2::SecurityGroupIngress", "Properties": rule },
    });
    world.deploy(Stack::with("DriftOpened", &resources));
    let group = world.physical_id("DriftOpened", "Database");
    let open_to = |addresses: &str| {
        let rule = [
            ("GroupId", group.as_str()),
            ("IpPermissions.1.IpProtocol", "tcp"),
            ("IpPermissions.1.FromPort", "5432"),
            ("IpPermissions.1.ToPort", "5432"),
            ("IpPermissions.1.IpRanges.1.CidrIp", addresses),
        ];
        api.query(Query::Ec2, "AuthorizeSecurityGroupIngress", &rule).unwrap();
    };
    let drift = |flags: &[&str]| run(api, &[&["drift", "DriftOpened"], flags].concat());
    drift(&["--fail"]).shows("No drift was found");

    open_to("0.0.0.0/0");
    drift(&["--fail"]).refuses("DriftFound");
    drift(&["--revert", "--yes"]).shows("DriftOpened us-east-1: deployed");
    let found = api.query(Query::Ec2, "DescribeSecurityGroups", &[("GroupId.1", &group)]).unwrap();
    let ranges = found.all("securityGroupInfo/item/ipPermissions/item/ipRanges/item/cidrIp");
    assert_eq!(ranges.into_iter().map(|range| range.text.as_str()).collect::<Vec<_>>(), ["10.0.0.0/16"]);
}
