//! Stacks and resources that cdkd gives up: they stay in AWS, or go back to CloudFormation.

use cdkd_e2e::{App, Stack, World, consumer, import, producer, setting, webapp, world};
use cdkd_fault_proxy::{FaultRule, RuleBuilder};
use cdkd_test_support::{Json, Query};
use serde_json::{Value, json};

use crate::command_line::command::{self, hint_of, run_hinted};
use crate::deploys::nested::{family, nested};
use crate::migration::adopt::{adopt, deploy_with_cloudformation, status};
use crate::resources::lifecycle::resources::table;
use crate::resources::single_resource_stacks::{alias_without_deployer, single_resource_stacks};

/// Calls `cdkdctl release`. Returns whether it has succeeded, and what it has printed.
pub(crate) fn release(world: &World, arguments: &[&str]) -> (bool, String) {
    let mut command = world.aws.api().cdkdctl().unwrap();
    command.env("AWS_ENDPOINT_URL", world.aws.fault_proxy().url()).arg("release").args(arguments);
    let output = command.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.success(), text(&output.stdout) + &text(&output.stderr))
}

/// Releases stacks while AWS refuses these requests.
pub(crate) fn interrupt(world: &World, requests: RuleBuilder, arguments: &[&str]) {
    let _refusal = world.rule(requests.answer(403, "AccessDenied", "not now"));
    let (succeeded, said) = release(world, arguments);
    assert!(!succeeded && said.contains("not now"), "{said}");
}

#[test]
fn a_forgotten_stack_stays_in_aws_and_nobody_may_import_from_it() {
    let world = world();
    let app = App::from([producer("ForgetP", &["forget-x"]), consumer("ForgetC", &["forget-x"])]);
    world.deploy(app);
    let forget = |stacks: &[&str]| world.run("cdkd-destroy", &json!({ "stacks": stacks, "retainAll": true }));
    forget(&["ForgetP"]).refused("StackHasActiveImportsError");
    let queues = world.queues("ForgetP");
    assert!(queues > 0);
    let run = forget(&["ForgetP", "ForgetC"]);
    assert_eq!(run.word(), "destroyed", "{}", run.outcome);
    world.check_not_on_record("ForgetP");
    assert_eq!(world.queues("ForgetP"), queues, "the resources stay");
}

#[test]
fn with_json_a_release_prints_no_text_to_the_standard_output() {
    let world = world();
    let name = "ReleaseJson";
    let queue = json!({ "Type": "AWS::SQS::Queue", "Properties": { "QueueName": "release-json-jobs" } });
    world.deploy(Stack::with(name, &json!({ "Jobs": queue })));

    let whole = command::run(world.aws.api(), &["release", name, "--dry-run", "--json"]);
    assert!(whole.result.is_empty() && whole.progress.contains(name), "{}\n{}", whole.result, whole.progress);

    let single =
        command::run(world.aws.api(), &["release", name, "--resource", "Jobs", "--dry-run", "--json"]);
    let plan: Value = single.shows(name).parse().unwrap();
    assert_eq!(plan["stacks"][0]["stack"], name, "{plan}");
}

#[test]
fn a_single_resource_is_forgotten_while_the_others_keep_its_values() {
    let world = world();
    let name = "ForgetOne";
    let parameter = |value: Value| json!({ "Type": "AWS::SSM::Parameter", "Properties": { "Type": "String", "Value": value } });
    let app = || {
        let resources = json!({
            "Jobs": { "Type": "AWS::SQS::Queue", "Properties": { "QueueName": "forget-one-jobs" } },
            "Place": parameter(json!({ "Fn::Sub": "${Jobs.Arn} ${Jobs}" })),
            "Shared": { "Type": "AWS::SNS::Topic" },
        });
        let topic = json!({ "Value": { "Fn::GetAtt": ["Shared", "TopicName"] }, "Export": { "Name": "forget-one-topic" } });
        Stack::new(name, &json!({ "Resources": resources, "Outputs": { "Topic": topic } }))
    };
    let consumer = Stack::with(
        "ForgetOneUser",
        &json!({ "Topic": parameter(json!({ "Fn::ImportValue": "forget-one-topic" })) }),
    );
    world.deploy(App::from([app(), consumer]));
    let place = world.row(name, "Place");
    let is_there = || world.aws.api().queue("forget-one-jobs").unwrap().is_some();

    for flag in ["--dry-run", "--yes"] {
        let (succeeded, said) = release(&world, &[name, "--resource", "Shared", flag]);
        assert!(!succeeded && said.contains("ForgetOneUser") && !said.contains("`--"), "{said}");
    }
    let (succeeded, said) = release(&world, &[name, "--resource", "Job", "--yes"]);
    assert!(!succeeded && said.contains("did you mean `Jobs`?"), "{said}");
    let (succeeded, said) = release(&world, &[name, "--resource", "Jobs", "--yes"]);
    assert!(succeeded && said.contains("1 retained"), "{said}");
    assert!(is_there());
    assert_eq!(world.record(name)["resources"].get("Jobs"), None);
    let after = world.row(name, "Place");
    assert_eq!((&after["physicalId"], &after["properties"]), (&place["physicalId"], &place["properties"]));
    // Nobody has asked for any other change, neither now nor in a later repetition.
    let again = world.run("cdkd-deploy", &json!({ "redeploy": true, "stacks": [name] }));
    assert_eq!(again.word(), "unchanged", "{}", again.outcome);
    // As long as the app has the resource, a deploy makes another one, which cannot have the same name.
    world.try_deploy(app()).refused("ProvisioningFailed");
    assert!(is_there());
}

#[test]
fn resources_are_forgotten_down_to_the_last_one_of_templates_without_other_sections() {
    let world = world();
    let queue = |name: &str| json!({ "Type": "AWS::SQS::Queue", "Properties": { "QueueName": name } });
    let child = json!({ "Resources": { "Inner": queue("forget-bare-inner") } });
    let resources = json!({ "Outer": queue("forget-bare-outer"), "Child": nested("bare.json", &json!({})) });
    let last = Stack::with("ForgetLast", &json!({ "Last": queue("forget-bare-last") }));
    world.deploy(
        App::from([Stack::with("ForgetBare", &resources), last])
            .file("bare.json", child.to_string().as_bytes()),
    );
    for (stack, resource) in [("ForgetBare", "Outer"), ("ForgetBare", "Inner"), ("ForgetLast", "Last")] {
        let (succeeded, said) = release(&world, &[stack, "--resource", resource, "--yes"]);
        assert!(succeeded && said.contains("1 retained"), "{resource}: {said}");
    }
    world.destroy_all(&["ForgetBare", "ForgetLast"]);
    assert_eq!(
        world.aws.api().json(Json::Sqs, "ListQueues", &json!({ "QueueNamePrefix": "forget-bare-" })).unwrap()
            ["QueueUrls"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
}

#[test]
fn an_adopted_stack_goes_back_to_cloudformation_and_can_be_adopted_again() {
    let world = world();
    let api = world.aws.api();
    let app = webapp("cdk.out", "WebApp", "ReleaseApp", |_| ());
    deploy_with_cloudformation(api, &app, &[("ReleaseApp", "WebApp.template.json")]);
    assert_eq!(adopt(&world, &["ReleaseApp"]).word(), "deployed");
    let before = world.record("ReleaseApp");
    let (succeeded, said) = release(&world, &["ReleaseApp", "--yes"]);
    assert!(succeeded && said.contains("belongs to CloudFormation"), "{said}");
    world.check_not_on_record("ReleaseApp");
    assert_eq!(status(api, "ReleaseApp").as_deref(), Some("UPDATE_COMPLETE"));
    assert_eq!(world.queues("ReleaseApp"), 3);
    let (succeeded, said) = release(&world, &["ReleaseApp", "--yes"]);
    assert!(succeeded, "a second try finds nothing to do: {said}");

    assert_eq!(adopt(&world, &["ReleaseApp"]).word(), "deployed");
    let mut after = world.record("ReleaseApp");
    // CloudFormation has made the policy of a queue anew, which has an id of its own.
    let policy = "JobsPolicy30CCDE58";
    after["resources"][policy]["physicalId"] = before["resources"][policy]["physicalId"].clone();
    // Another run has imported the resources.
    for (id, state) in after["resources"].as_object_mut().unwrap() {
        let run = "/metadata/cdkd/origin/run";
        *state.pointer_mut(run).unwrap() = before["resources"][id].pointer(run).unwrap().clone();
    }
    assert!(after["resources"] == before["resources"] && after["outputs"] == before["outputs"]);
}

#[test]
fn nested_stacks_go_back_to_cloudformation_with_their_parents() {
    let world = world();
    let api = world.aws.api();
    let name = "ReleaseN";
    let other = "ReleaseOnlyNested";
    let app = || family(name, "release-n", 30);
    world.deploy(app());
    // CloudFormation can import nothing of the parent but its nested stack, which imports from that of the other one.
    let child = json!({ "Resources": { "P": setting(&import("release-n")) } });
    let parent = Stack::with(other, &json!({ "Child": nested("only.json", &json!({})) }));
    world.deploy(App::from(parent).file("only.json", child.to_string().as_bytes()));
    let names = || {
        let resources = world.record("ReleaseN~Child")["resources"].clone();
        [&resources["Q"]["attributes"]["QueueName"], &resources["P"]["physicalId"]].map(Value::clone)
    };
    let before = names();

    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(!succeeded && said.contains(&format!("add {other}")), "{said}");
    let both = [name, other, "--yes"];
    interrupt(&world, FaultRule::on("cloudformation", "ExecuteChangeSet").nth(5), &both);
    let (succeeded, said) = release(&world, &both);
    assert!(succeeded, "{said}");
    for parent in [name, other] {
        assert_eq!(status(api, parent).as_deref(), Some("UPDATE_COMPLETE"), "{parent}");
        let of_parent = [("StackName", parent), ("LogicalResourceId", "Child")];
        let found = api.query(Query::CloudFormation, "DescribeStackResource", &of_parent).unwrap();
        let nested = found.get("StackResourceDetail/PhysicalResourceId").unwrap();
        assert_eq!(status(api, nested).as_deref(), Some("UPDATE_COMPLETE"), "{nested}");
    }

    assert_eq!(adopt(&world, &[name, other]).word(), "deployed");
    assert_eq!(names(), before);
    let again = world.deploy(app());
    assert_eq!(again.word(), "unchanged", "{}", again.outcome);
}

#[test]
fn what_cloudformation_has_in_single_resource_stacks_goes_back_to_the_stack_of_the_app() {
    let world = world();
    let name = "ReleaseShift";
    let mut resources = alias_without_deployer(name);
    resources["Nothing"] = json!({ "Type": "AWS::CloudFormation::WaitConditionHandle" });
    // A stack that is protected is not terminated when it goes back.
    world.deploy(Stack::with(name, &resources).property("terminationProtection", json!(true)));
    let live = world.physical_id(name, "Live");
    assert_eq!(single_resource_stacks(&world, name).len(), 2);
    // The alias belongs to no stack when this fails.
    interrupt(&world, FaultRule::on("cloudformation", "ExecuteChangeSet").nth(2), &[name, "--yes"]);
    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(succeeded, "{said}");
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
    let api = world.aws.api();
    let of_live = [("StackName", name), ("LogicalResourceId", "Live")];
    let found = api.query(Query::CloudFormation, "DescribeStackResource", &of_live).unwrap();
    assert_eq!(found.get("StackResourceDetail/PhysicalResourceId"), Some(live.as_str()));
}

#[test]
fn a_release_whose_last_step_fails_takes_no_permissions_away() {
    let world = world();
    let api = world.aws.api();
    let name = "ReleaseRoles";
    let document = |of_statement: Value| json!({ "Version": "2012-10-17", "Statement": [of_statement] });
    let trust = document(
        json!({ "Effect": "Allow", "Principal": { "Service": "lambda.amazonaws.com" }, "Action": "sts:AssumeRole" }),
    );
    let role = |role: &str| {
        let properties =
            json!({ "RoleName": role, "Description": "Für Aufträge", "AssumeRolePolicyDocument": trust });
        json!({ "Type": "AWS::IAM::Role", "Properties": properties })
    };
    let policy = |role: &str| {
        let allowed = document(json!({ "Effect": "Allow", "Action": "s3:GetObject", "Resource": "*" }));
        let properties =
            json!({ "PolicyName": "read", "PolicyDocument": allowed, "Roles": [{ "Ref": role }] });
        json!({ "Type": "AWS::IAM::Policy", "Properties": properties })
    };
    let resources = json!({
        "First": role("release-first"), "Second": role("release-second"),
        "OfFirst": policy("First"), "OfSecond": policy("Second"),
    });
    world.deploy(Stack::with(name, &resources));
    interrupt(&world, FaultRule::on("cloudformation", "UpdateStack"), &[name, "--yes"]);

    let second = ("RoleName", "release-second");
    // Until CloudFormation has created the policies, copies stand in for them.
    api.query(Query::Iam, "DeleteRolePolicy", &[second, ("PolicyName", "cdkd-read")]).unwrap();
    api.query(Query::Iam, "DeleteRole", &[second]).unwrap();
    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(!succeeded && said.contains("UPDATE_FAILED"), "{said}");
    let of_first = || api.query(Query::Iam, "ListRolePolicies", &[("RoleName", "release-first")]).unwrap();
    assert!(!of_first().all("PolicyNames/member").is_empty());
    let trust = trust.to_string();
    api.query(Query::Iam, "CreateRole", &[second, ("AssumeRolePolicyDocument", &trust)]).unwrap();
    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(succeeded, "{said}");
    assert_eq!(status(api, name).as_deref(), Some("UPDATE_COMPLETE"));
    assert_eq!(of_first().all("PolicyNames/member").len(), 1, "the copy is gone");
    let first = api.query(Query::Iam, "GetRole", &[("RoleName", "release-first")]).unwrap();
    assert_eq!(first.get("Role/Description"), Some("Für Aufträge"));
}

#[test]
fn a_release_that_was_interrupted_goes_on_and_takes_producers_first() {
    let world = world();
    let api = world.aws.api();
    world.deploy(App::from([producer("ReleaseP", &["release-x"]), consumer("ReleaseC", &["release-x"])]));
    let (succeeded, said) = release(&world, &["ReleaseP", "--yes"]);
    assert!(!succeeded && said.contains("add ReleaseC"), "{said}");
    let (succeeded, said) = release(&world, &["ReleaseC", "--yes"]);
    assert!(!succeeded && said.contains("add ReleaseP"), "{said}");
    assert_eq!((status(api, "ReleaseP"), status(api, "ReleaseC")), (None, None), "nothing was begun");

    let both = ["ReleaseC", "ReleaseP", "--yes"];
    let change_set = || FaultRule::on("cloudformation", "ExecuteChangeSet");
    // CloudFormation cannot import, so the stacks stay with cdkd.
    interrupt(&world, change_set(), &both);
    assert_eq!(
        (status(api, "ReleaseC"), world.imports("ReleaseC")),
        (None, vec!["release-x<ReleaseP".to_owned()])
    );
    // Both have the resources, but CloudFormation may not change them.
    interrupt(&world, FaultRule::on("states", "StartExecution"), &both);
    let policy = api.query(Query::CloudFormation, "GetStackPolicy", &[("StackName", "ReleaseP")]).unwrap();
    assert!(policy.get("StackPolicyBody").unwrap().contains("Deny"));
    // Everything is imported, and cdkd has forgotten the stacks.
    interrupt(&world, FaultRule::on("cloudformation", "UpdateStack"), &both);
    world.check_not_on_record("ReleaseP");
    assert_eq!(status(api, "ReleaseP").as_deref(), Some("IMPORT_COMPLETE"));

    let (succeeded, said) = release(&world, &both);
    assert!(succeeded, "{said}");
    let states = ["ReleaseP", "ReleaseC"].map(|stack| status(api, stack));
    assert_eq!(states, [const { "UPDATE_COMPLETE" }; 2].map(|state| Some(state.to_owned())));
    let imports = api.query(Query::CloudFormation, "ListImports", &[("ExportName", "release-x")]).unwrap();
    assert_eq!(imports.get("Imports/member"), Some("ReleaseC"));
    let (succeeded, said) = release(&world, &["ReleaseNothing", "--yes"]);
    assert!(!succeeded && said.contains("StackNotFound"), "{said}");
}

#[test]
fn nothing_is_deleted_that_an_interrupted_release_has_given_to_cloudformation() {
    let world = world();
    world.give_up_data();
    let stays = || App::from(producer("HalfReleasedStays", &[]));
    let half = Stack::with("HalfReleased", &json!({ "T": table("id") }));
    world.deploy_with(stays().stack(half), json!({ "appName": "half-released" })).output();
    let name = world.physical_id("HalfReleased", "T");
    interrupt(&world, FaultRule::on("states", "StartExecution"), &["HalfReleased", "--yes"]);
    assert_eq!(status(world.aws.api(), "HalfReleased").as_deref(), Some("IMPORT_COMPLETE"));

    let prune = || world.deploy_with(stays(), json!({ "appName": "half-released", "prune": true }));
    let cause = prune().refused("DeployedByCloudFormation");
    world.try_destroy(&["HalfReleased"]).refused("DeployedByCloudFormation");
    world
        .try_deploy(Stack::with("HalfReleased", &json!({ "P": setting(&json!("x")) })))
        .refused("DeployedByCloudFormation");
    run_hinted(world.aws.api(), hint_of(&cause), "cdkdctl release").shows("belongs to CloudFormation");
    assert!(prune().word() == "unchanged" && world.aws.api().table(&name).unwrap().is_some());
}

#[test]
fn a_stack_goes_back_after_the_rollback_of_a_retained_replacement() {
    let world = world();
    world.give_up_data();
    let name = "BackAfterRollback";
    let queue = |queue_name: &str| {
        json!({
            "Type": "AWS::SQS::Queue", "Properties": { "QueueName": queue_name },
            "DeletionPolicy": "Retain", "UpdateReplacePolicy": "Retain",
        })
    };
    world.deploy(Stack::with(name, &json!({ "Jobs": queue("back-first") })));
    let url = world.physical_id(name, "Jobs");
    let mut bad = setting(&json!("back-after-rollback-fails"));
    bad["DependsOn"] = json!("Jobs");
    world.fail(cdkd_e2e::PARAMETER, "CREATE", "back-after-rollback-fails");
    let failing = Stack::with(name, &json!({ "Jobs": queue("back-second"), "Bad": bad }));
    world.try_deploy(failing).refused("ProvisioningFailed");

    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(
        succeeded && said.contains("stay in AWS without a stack") && said.contains("back-second"),
        "{said}"
    );
    world.check_not_on_record(name);
    assert!(world.queue_lives(&url) && world.queue_lives(&url.replace("back-first", "back-second")));
}

#[test]
fn a_release_that_would_replace_a_resource_is_refused() {
    let world = world();
    let name = "BackWithOwnId";
    let unique = json!({ "Fn::Select": [2, { "Fn::Split": ["/", { "Ref": "AWS::StackId" }] }] });
    let queue = json!({ "Type": "AWS::SQS::Queue", "Properties": { "QueueName": unique } });
    world.deploy(Stack::with(name, &json!({ "Jobs": queue })));
    let url = world.physical_id(name, "Jobs");
    for flag in ["--dry-run", "--yes"] {
        let (succeeded, said) = release(&world, &[name, flag]);
        assert!(
            !succeeded && said.contains("would replace `") && said.contains("depends on `AWS::StackId`"),
            "{said}"
        );
    }
    assert!(world.queue_lives(&url));
    world.destroy(name);
}

#[test]
fn a_rule_that_cloudformation_has_imported_is_found_by_the_next_adoption() {
    let world = world();
    let name = "BackWithRule";
    let rule = json!({ "Type": "AWS::Events::Rule", "Properties": { "ScheduleExpression": "rate(1 day)" } });
    let resources = json!({ "Daily": rule });
    world.deploy(Stack::with(name, &resources));
    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(succeeded, "{said}");
    let run = adopt(&world, &[name]);
    assert!(run.word() == "deployed" && !run.says("does not exist"), "{}", run.outcome);
    assert_eq!(world.deploy(Stack::with(name, &resources)).word(), "unchanged");
    world.destroy(name);
}
