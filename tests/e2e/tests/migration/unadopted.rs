//! What remains with CloudFormation after an adoption, so that the stack can go back.

use cdkd_e2e::{App, Stack, World, setting, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{Json, Query};
use serde_json::{Value, json};

use crate::migration::adopt::{adopt, settled};
use crate::migration::adopt_production::{
    ask, attribute, create, id_in_cloudformation, lookup, role, template_of, value,
};
use crate::migration::release::release;

pub(crate) fn take_over(world: &World, name: &str) {
    let run = adopt(world, &[name]);
    assert_eq!(run.word(), "deployed", "{}", run.outcome);
}

pub(crate) fn give_back(world: &World, name: &str) {
    let (succeeded, said) = release(world, &[name, "--yes"]);
    assert!(succeeded, "{said}");
}

fn checks(targets: &[(&str, &str)]) -> Value {
    let mut resources = json!({ "Jobs": { "Type": "AWS::SQS::Queue" } });
    for (logical_id, target) in targets {
        let target = json!({ "Fn::Sub": format!("${{Jobs.QueueName}}/{target}") });
        resources[*logical_id] =
            json!({ "Type": "Acme::Monitoring::Check", "Properties": { "Target": target } });
        resources[format!("{logical_id}Report")] = setting(&attribute(logical_id, "ReportUrl"));
    }
    json!({ "Resources": resources })
}

#[test]
fn private_types_remain_with_cloudformation_and_are_updated_and_deleted_there() {
    let world = world();
    world.give_up_data();
    let name = "AdoptPrivate";
    create(&world, name, &checks(&[("A", "1"), ("B", "1"), ("C", "1")]));
    let first = id_in_cloudformation(&world, name, "A");
    let run = adopt(&world, &[name]);
    assert_eq!(run.word(), "deployed", "{}", run.outcome);
    let remaining = template_of(&world, name)["Resources"].take();
    assert_eq!(remaining.as_object().unwrap().keys().collect::<Vec<_>>(), ["CdkdProxy", "A", "B", "C"]);
    let deploy = |targets: &[(&str, &str)]| world.deploy(Stack::new(name, &checks(targets)));
    assert_eq!(deploy(&[("A", "1"), ("B", "1"), ("C", "1")]).word(), "unchanged");

    deploy(&[("A", "2"), ("B", "2")]);
    let resources = template_of(&world, name)["Resources"].take();
    for logical_id in ["A", "B"] {
        assert!(
            resources[logical_id]["Properties"]["Target"].as_str().unwrap().ends_with("/2"),
            "{resources}"
        );
    }
    assert!(resources["C"].is_null(), "{resources}");
    assert_eq!(
        (id_in_cloudformation(&world, name, "A"), world.physical_id(name, "A")),
        (first.clone(), first.clone())
    );
    assert_eq!(value(&world, name, "AReport"), format!("https://checks.example.com/{first}"));

    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(succeeded, "{said}");
    assert_eq!(template_of(&world, name), checks(&[("A", "2"), ("B", "2")]));
    assert_eq!(id_in_cloudformation(&world, name, "A"), first);
    assert_eq!(adopt(&world, &[name]).word(), "deployed");
    world.destroy(name);
    assert_eq!((settled(world.aws.api(), name), world.queues(name)), (None, 0));
}

fn with_project(description: &str) -> Value {
    let project = json!({
        "Description": description,
        "ServiceRole": attribute("Role", "Arn"),
        "Artifacts": { "Type": "NO_ARTIFACTS" },
        "Source": { "Type": "NO_SOURCE", "BuildSpec": "version: 0.2" },
        "Environment": { "Type": "LINUX_CONTAINER", "ComputeType": "BUILD_GENERAL1_SMALL", "Image": "any" },
    });
    json!({ "Resources": {
            "Role": role("codebuild"),
            "Project": { "Type": "AWS::CodeBuild::Project", "Properties": project },
            "Place": setting(&attribute("Project", "Arn")),
        } })
}

/// Returns the function that asks `CodeBuild` for the project that a stack has now.
fn project_of<'w>(world: &'w World, stack: &str) -> impl Fn() -> Value + 'w {
    let request = json!({ "names": [world.physical_id(stack, "Project")] });
    move || {
        world.aws.api().json(Json::CodeBuild, "BatchGetProjects", &request).unwrap()["projects"][0].clone()
    }
}

#[test]
fn a_project_is_changed_and_deleted_after_somebody_has_deleted_its_stack() {
    let world = world();
    for (name, is_changed) in [("AdoptOrphan", true), ("AdoptWaif", false)] {
        create(&world, name, &with_project("first"));
        take_over(&world, name);
        world.aws.api().query(Query::CloudFormation, "DeleteStack", &[("StackName", name)]).unwrap();
        assert_eq!(settled(world.aws.api(), name), None);
        let project = project_of(&world, name);
        if is_changed {
            world.deploy(Stack::new(name, &with_project("second")));
            assert_eq!(project()["description"], "second");
        }
        world.destroy(name);
        assert_eq!(project(), Value::Null);
    }
}

#[test]
fn a_project_with_a_reference_to_a_secret_is_adopted_and_updated() {
    let world = world();
    let name = "AdoptBuildToken";
    let secret = json!({ "Name": "build-token", "SecretString": "token-of-the-build" });
    world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
    let template = |description: &str| {
        let mut template = with_project(description);
        template["Resources"]["Project"]["Properties"]["Environment"]["EnvironmentVariables"] =
            json!([{ "Name": "TOKEN", "Value": "{{resolve:secretsmanager:build-token}}" }]);
        template
    };
    create(&world, name, &template("first"));
    take_over(&world, name);
    world.deploy(Stack::new(name, &template("second")));
    assert_eq!(project_of(&world, name)()["description"], "second");
    assert_eq!(world.find("token-of-the-build"), Vec::<String>::new());
}

#[test]
fn a_stack_is_not_released_while_another_one_has_its_remaining_resource() {
    let world = world();
    let name = "AdoptMover";
    let check = json!({ "Type": "Acme::Monitoring::Check", "Properties": { "Target": "shop" } });
    let note = setting(&json!("stays"));
    create(&world, name, &json!({ "Resources": { "Check": check, "Note": note } }));
    take_over(&world, name);
    let app = App::from([
        Stack::with(name, &json!({ "Note": note })),
        Stack::with("AdoptHost", &json!({ "Check": check })),
    ]);
    let run = world.deploy_with(app, json!({ "moveResources": "auto" }));
    assert!(run.says("to CloudFormation, you would have to move it back first. Deploys are not affected, so no action is \
     needed now"), "{}", run.outcome);
    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(!succeeded && said.contains("is no longer part of that stack"), "{said}");
    world.destroy("AdoptHost");
    give_back(&world, name);
}

#[test]
fn a_provider_of_identities_with_another_url_is_replaced_by_cdkd() {
    let world = world();
    let name = "AdoptIssuer";
    let resources = |url: &str| {
        let mut resources = lookup();
        let code = &mut resources["Handler"]["Properties"]["Code"]["ZipFile"];
        *code = code.as_str().unwrap().replace("'lookup')", "event['ResourceProperties']['Url'])").into();
        resources["Lookup"]["Type"] = json!("Custom::AWSCDKOpenIdConnectProvider");
        resources["Lookup"]["Properties"]["Url"] = json!(url);
        resources["Issuer"] = setting(&json!({ "Ref": "Lookup" }));
        resources
    };
    create(&world, name, &json!({ "Resources": resources("first") }));
    take_over(&world, name);
    let mut failing = resources("second");
    failing["Broken"] = json!({ "Type": "AWS::SQS::Queue", "DependsOn": "Issuer" });
    let _denied =
        world.rule(FaultRule::on("sqs", "CreateQueue").body("AdoptIssuer").answer(403, "AccessDenied", "no"));
    assert!(!world.try_deploy(Stack::with(name, &failing)).outcome.succeeded());
    assert_eq!(value(&world, name, "Issuer"), "first");
    assert_eq!(id_in_cloudformation(&world, name, "Lookup"), "first");

    let run = world.deploy(Stack::with(name, &resources("second")));
    assert!(run.says("its replacement will not be in that stack"), "{}", run.outcome);
    assert_eq!((value(&world, name, "Issuer"), settled(world.aws.api(), name)), (json!("second"), None));
}

#[test]
fn a_build_project_remains_with_cloudformation_until_it_is_forgotten() {
    let world = world();
    let name = "AdoptBuild";
    create(&world, name, &with_project("first"));
    take_over(&world, name);
    let project = project_of(&world, name);
    world.deploy(Stack::new(name, &with_project("second")));
    assert_eq!(
        (&project()["description"], &project()["arn"]),
        (&json!("second"), &value(&world, name, "Place"))
    );

    let forgotten = world.run("cdkd-destroy", &json!({ "stacks": [name], "retain": ["Project"] }));
    assert_eq!(forgotten.word(), "destroyed", "{}", forgotten.outcome);
    assert_eq!((settled(world.aws.api(), name), &project()["description"]), (None, &json!("second")));
}

#[test]
fn a_retained_project_returns_in_a_rollback() {
    let world = world();
    let name = "AdoptBuildBack";
    let mut template = with_project("first");
    template["Resources"]["Project"]["DeletionPolicy"] = json!("Retain");
    template["Resources"]["Project"]["Properties"]["Name"] = json!(name);
    create(&world, name, &template);
    take_over(&world, name);
    let project = project_of(&world, name);
    let created = project()["created"].clone();
    world.deploy(Stack::with(name, &json!({ "Role": role("codebuild") })));

    world.run("cdkd-deploy", &json!({ "rollbackTo": "previous", "stacks": [name] })).output();
    assert_eq!(project()["created"], created);
    assert_eq!(value(&world, name, "Place"), project()["arn"]);
    template["Resources"]["Project"]["Properties"]["Description"] = json!("second");
    world.deploy(Stack::new(name, &template));
    assert_eq!(project()["description"], "second");
}

#[test]
fn a_stack_whose_resources_use_its_id_gets_the_same_one_back() {
    let world = world();
    let name = "AdoptOwnId";
    let unique = json!({ "Fn::Select": [2, { "Fn::Split": ["/", { "Ref": "AWS::StackId" }] }] });
    let resources = json!({ "Jobs": { "Type": "AWS::SQS::Queue", "Properties": { "QueueName": unique } } });
    create(&world, name, &json!({ "Resources": resources }));
    let ids = || {
        (
            ask(&world, "DescribeStacks", name, "Stacks/member/StackId"),
            id_in_cloudformation(&world, name, "Jobs"),
        )
    };
    let first = ids();
    take_over(&world, name);
    assert_eq!(world.deploy(Stack::with(name, &resources)).word(), "unchanged");
    let mut more = resources.clone();
    more["Note"] = setting(&json!("new"));
    world.deploy(Stack::with(name, &more));
    give_back(&world, name);
    assert_eq!(ids(), first);

    take_over(&world, name);
    world.destroy(name);
    assert_eq!((settled(world.aws.api(), name), world.queue_lives(&first.1)), (None, false));
}

#[test]
fn a_custom_resource_that_cannot_be_created_twice_is_updated_and_deleted_by_cloudformation() {
    let world = world();
    let name = "AdoptOnce";
    let resources = |version: &str| {
        let mut resources = lookup();
        resources["Lookup"]["Type"] = json!("Custom::AWSCDKOpenIdConnectProvider");
        resources["Lookup"]["Properties"]["Version"] = json!(version);
        resources["Host"] = setting(&attribute("Lookup", "Host"));
        resources
    };
    create(&world, name, &json!({ "Resources": resources("1") }));
    take_over(&world, name);
    assert_eq!(world.deploy(Stack::with(name, &resources("1"))).word(), "unchanged");
    let first = value(&world, name, "Host");
    world.deploy(Stack::with(name, &resources("2")));
    let second = value(&world, name, "Host");
    assert!(second != first && second.as_str().unwrap().starts_with("host-"), "{second}");

    give_back(&world, name);
    take_over(&world, name);
    assert_eq!(value(&world, name, "Host"), second, "the handler has not run again");
    world.destroy(name);
    assert_eq!(settled(world.aws.api(), name), None);
}

#[test]
fn a_delete_that_has_failed_in_cloudformation_is_sent_again() {
    let world = world();
    let name = "AdoptStubborn";
    // The handler counts the deletes in a parameter, and refuses the first.
    let code = "import boto3, cfnresponse\ndef handler(event, context):\n    \
                status = 'SUCCESS'\n    \
                if event['RequestType'] == 'Delete':\n        \
                put = boto3.client('ssm').put_parameter(Name='/stubborn', Value='x', Type='String', Overwrite=True)\n        \
                status = 'FAILED' if put['Version'] == 1 else status\n    \
                cfnresponse.send(event, context, status, {}, 'lookup')\n";
    let mut resources = lookup();
    let may_count =
        json!({ "Statement": [{ "Effect": "Allow", "Action": "ssm:PutParameter", "Resource": "*" }] });
    resources["Role"]["Properties"]["Policies"] =
        json!([{ "PolicyName": "count", "PolicyDocument": may_count }]);
    resources["Handler"]["Properties"]["Code"]["ZipFile"] = json!(code);
    resources["Lookup"]["Type"] = json!("Custom::CrossRegionExportWriter");
    create(&world, name, &json!({ "Resources": resources }));
    take_over(&world, name);
    world.run("cdkd-destroy", &json!({ "stacks": [name] })).refused("ProvisioningFailed");
    world.destroy(name);
    let counted = world.aws.api().parameter("/stubborn").unwrap().unwrap();
    assert!(counted["Version"].as_u64().unwrap() > 1, "{counted}");
    assert_eq!(settled(world.aws.api(), name), None);
}

#[test]
fn an_api_of_appsync_remains_with_its_key() {
    let world = world();
    let name = "AdoptGraph";
    let resources = |description: &str| {
        let api = json!({ "Name": format!("graph-{description}"), "AuthenticationType": "API_KEY" });
        let key = json!({ "ApiId": attribute("Api", "ApiId"), "Description": description });
        json!({
            "Api": { "Type": "AWS::AppSync::GraphQLApi", "Properties": api },
            "Key": { "Type": "AWS::AppSync::ApiKey", "Properties": key },
            "Place": setting(&attribute("Api", "Arn")),
        })
    };
    create(&world, name, &json!({ "Resources": resources("first") }));
    let ids = || ["Api", "Key"].map(|logical_id| id_in_cloudformation(&world, name, logical_id));
    let first = ids();
    take_over(&world, name);
    assert_eq!(world.deploy(Stack::with(name, &resources("first"))).word(), "unchanged");
    world.deploy(Stack::with(name, &resources("second")));
    assert_eq!(template_of(&world, name)["Resources"]["Key"]["Properties"]["Description"], "second");
    let credential = first[1].rsplit('/').next().unwrap();
    assert_eq!(world.find(credential), Vec::<String>::new());
    let described = world.aws.api().query(Query::CloudFormation, "DescribeStacks", &[("StackName", name)]);
    assert!(!format!("{described:?}").contains(credential));

    give_back(&world, name);
    assert_eq!(ids(), first);
    take_over(&world, name);
    world.destroy(name);
    assert_eq!(settled(world.aws.api(), name), None);
}

#[test]
fn a_destroy_that_dies_after_the_last_remaining_resource_still_deletes_the_stack() {
    let world = world();
    let name = "AdoptLastRemaining";
    let api = json!({ "Name": "last-remaining", "AuthenticationType": "API_KEY" });
    let resources = json!({ "Api": { "Type": "AWS::AppSync::GraphQLApi", "Properties": api } });
    create(&world, name, &json!({ "Resources": resources }));
    take_over(&world, name);
    // The first update sets the deletion policy, and the second one takes the resource out.
    let killed = world.rule(FaultRule::on("cloudformation", "UpdateStack").body(name).nth(2).kill_after());
    let api = world.aws.api();
    let execution = api.start_execution("cdkd-destroy", &json!({ "stacks": [name] })).unwrap();
    assert!(killed.fires_during(&execution));
    assert!(api.wait(&execution).unwrap().succeeded());
    assert_eq!(settled(api, name), None);
}

#[test]
fn a_wait_condition_remains_with_its_handle() {
    let world = world();
    let name = "AdoptWaited";
    let code = "import cfnresponse, json, urllib.request as web\ndef handler(event, context):\n    \
                signal = json.dumps({'Status': 'SUCCESS', 'UniqueId': 'one', 'Data': 'ready', 'Reason': ''}).encode()\n    \
                if event['RequestType'] == 'Create':\n        \
                web.urlopen(web.Request(event['ResourceProperties']['Url'], signal, {'Content-Type': ''}, method='PUT'))\n    \
                cfnresponse.send(event, context, 'SUCCESS', {}, 'server')\n";
    let mut resources = lookup();
    resources["Handler"]["Properties"]["Code"]["ZipFile"] = json!(code);
    resources["Lookup"]["Properties"]["Url"] = json!({ "Ref": "Handle" });
    resources["Handle"] = json!({ "Type": "AWS::CloudFormation::WaitConditionHandle" });
    resources["Wait"] = json!({
        "Type": "AWS::CloudFormation::WaitCondition",
        "DependsOn": "Lookup",
        "Properties": { "Handle": { "Ref": "Handle" }, "Timeout": "60" },
    });
    create(&world, name, &json!({ "Resources": resources }));
    let ids = || ["Handle", "Wait"].map(|logical_id| id_in_cloudformation(&world, name, logical_id));
    let first = ids();
    take_over(&world, name);
    assert_eq!(world.deploy(Stack::with(name, &resources)).word(), "unchanged");
    give_back(&world, name);
    assert_eq!(ids(), first);
    take_over(&world, name);
    world.destroy(name);
    assert_eq!(settled(world.aws.api(), name), None);
}

fn protect(world: &World, stack: &str, logical_id: &str) {
    let protected = format!("LogicalResourceId/{logical_id}");
    let policy = json!({ "Statement": [
        { "Effect": "Allow", "Action": "Update:*", "Principal": "*", "Resource": "*" },
        { "Effect": "Deny", "Action": "Update:Delete", "Principal": "*", "Resource": protected },
    ] });
    let request = [("StackName", stack), ("StackPolicyBody", &policy.to_string())];
    world.aws.api().query(Query::CloudFormation, "SetStackPolicy", &request).unwrap();
}

#[test]
fn the_successor_of_a_protected_resource_is_protected_too() {
    let world = world();
    let name = "AdoptHeir";
    let resources = |queue: &str| json!({ "Orders": { "Type": "AWS::SQS::Queue", "Properties": { "QueueName": queue } } });
    create(&world, name, &json!({ "Resources": resources("heir-1") }));
    protect(&world, name, "Orders");
    take_over(&world, name);
    let allowed = json!({ "allowDataLoss": [format!("{name}.Orders")] });
    assert_eq!(world.deploy_with(Stack::with(name, &resources("heir-2")), allowed).word(), "deployed");
    world.try_deploy(Stack::with(name, &resources("heir-3"))).refused("DataLossRefused");
    assert!(world.queue_lives(&world.physical_id(name, "Orders")));
}

#[test]
fn a_protected_resource_that_was_deleted_by_hand_is_protected_again() {
    let world = world();
    let name = "AdoptReborn";
    let resources = |queue: &str| json!({ "Orders": { "Type": "AWS::SQS::Queue", "Properties": { "QueueName": queue } } });
    create(&world, name, &json!({ "Resources": resources("reborn-1") }));
    protect(&world, name, "Orders");
    let url = id_in_cloudformation(&world, name, "Orders");
    world.aws.api().json(Json::Sqs, "DeleteQueue", &json!({ "QueueUrl": url })).unwrap();
    take_over(&world, name);
    world.deploy(Stack::with(name, &resources("reborn-1")));
    assert!(world.queue_lives(&url));
    world.try_deploy(Stack::with(name, &resources("reborn-2"))).refused("DataLossRefused");
}

#[test]
fn a_protected_nested_stack_is_not_removed_without_a_permission() {
    let world = world();
    let name = "AdoptKeptChild";
    let bucket = world.aws.uploads_bucket();
    let child = json!({ "Resources": { "Note": setting(&json!("inside")) } });
    world.aws.api().put_object(bucket, "kept.json", child.to_string().as_bytes()).unwrap();
    let url = format!("https://s3.us-east-1.amazonaws.com/{bucket}/kept.json");
    let alone = json!({ "Note": setting(&json!("outside")) });
    let mut resources = alone.clone();
    resources["Child"] =
        json!({ "Type": "AWS::CloudFormation::Stack", "Properties": { "TemplateURL": url } });
    create(&world, name, &json!({ "Resources": resources }));
    protect(&world, name, "Child");
    take_over(&world, name);
    world.try_deploy(Stack::with(name, &alone)).refused("DataLossRefused");
}

#[test]
fn a_release_protects_what_the_stack_policy_has_protected() {
    let world = world();
    let name = "AdoptPolicyBack";
    let queue = json!({ "Type": "AWS::SQS::Queue" });
    create(&world, name, &json!({ "Resources": { "Orders": queue, "Scratch": queue } }));
    protect(&world, name, "Orders");
    take_over(&world, name);
    give_back(&world, name);
    let policy: Value = ask(&world, "GetStackPolicy", name, "StackPolicyBody").parse().unwrap();
    let denial = &policy["Statement"][1];
    assert_eq!(
        (&denial["Effect"], &denial["Resource"]),
        (&json!("Deny"), &json!(["LogicalResourceId/Orders"]))
    );
}
