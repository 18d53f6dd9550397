//! People see all that they approve, and afterwards what has happened. The apps are those of the real CDK in `tests/apps/cases`.

use cdkd_e2e::{App, Gate, Handler, QUEUE, Stack, success, world, world_of_cloud_control};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::Query;
use serde_json::{Value, json};

use crate::command_line::command::{folder, run, text};
use crate::deploys::cdk_edits::cdkdctl;
use crate::guards::approval::on_terminal;

fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(words(text).contains(part), "`{part}` is missing:\n{text}");
    }
}

#[test]
fn a_second_holder_of_a_policy_needs_an_approval() {
    let world = world();
    cdkdctl(&world, "deploy holders/1").shows("deployed");
    for (step, gain) in [
        (2, "+ Holders/Guest may * on *"),
        (3, "+ everybody may sqs:SendMessage on *, in the policy of Holders/Closed"),
    ] {
        let said = cdkdctl(&world, &format!("deploy holders/{step} --require-approval broadening"))
            .refuses("ApprovalRequired");
        has(&said, &[&format!("widens permissions: {gain} Summary")]);
        cdkdctl(&world, &format!("deploy holders/{step}")).shows("1 updated");
    }
    let said = cdkdctl(&world, "plan holders/5 --security-only").shows("widens permissions");
    has(
        &said,
        &[
            "Holders/Set gets the policy arn:aws:iam::aws:policy/AdministratorAccess",
            "Holders/Assigned grants access",
        ],
    );
}

#[test]
fn every_setting_of_a_stack_is_part_of_the_plan() {
    let world = world();
    cdkdctl(&world, "deploy settings/1").shows("deployed");
    cdkdctl(&world, "plan settings/1 --fail").shows("Nothing to change");
    let said = cdkdctl(&world, "deploy settings/2 --require-approval any-change").refuses("ApprovalRequired");
    has(&said, &["~ TerminationProtection: true → false", "Settings loses its termination protection"]);
    run(world.aws.api(), &["destroy", "Settings", "--yes"]).refuses("TerminationProtected");
    let topic = "arn:aws:sns:us-east-1:123456789012:deploys";
    let said = cdkdctl(&world, &format!("plan settings/3 --tags team=web --notification-arns {topic}"))
        .shows("Summary");
    has(
        &said,
        &[
            "+ Tags.team: \"web\"",
            topic,
            "~ DeletionPolicy: \"Retain\" → \"Delete\"",
            "Settings/Jobs is no longer retained",
        ],
    );
    cdkdctl(&world, "deploy settings/3").shows("deployed");
    cdkdctl(&world, "plan settings/3 --fail").shows("Nothing to change");
}

#[test]
fn constructs_are_named_from_the_plan_to_the_destroy() {
    let world = world_of_cloud_control();
    let run = |line: &str| run(world.aws.api(), &line.split(' ').collect::<Vec<_>>());
    let list = cdkdctl(&world, "ls granted/2 --show-dependencies").shows("Dev/GrantApi");
    has(&list, &["Dev/GrantApi (Dev-GrantApi) depends on Dev/GrantData"]);
    cdkdctl(&world, "deploy granted/1 **").shows("deployed");
    let plan = cdkdctl(&world, "plan granted/2 **").shows("Summary");
    has(&plan, &["on Dev/GrantData/Files.Arn,", "+ Dev-GrantApi uses the ARN of Dev/GrantData/Files"]);
    assert!(!plan.contains("ExportsOutput") && !plan.contains("after the deploy of"), "{plan}");
    cdkdctl(&world, "plan granted/2 ** -v").shows("ExportsOutput");

    let id = plan.split("--plan ").nth(1).unwrap().lines().next().unwrap();
    let result = run(&format!("deploy --plan {id}")).shows("Note = one\\n::error::two");
    assert!(!result.contains("ExportsOutput"), "{result}");
    run("outputs Dev-GrantData --json").shows("ExportsOutput");
    has(&run("runs -n 1").shows("deployed"), &["deploy Dev-GrantData Dev-GrantApi (plan"]);
    has(&run("logs").shows("created"), &["Dev/GrantData/Files AWS::S3::Bucket"]);
    let page = world.aws.folder().join("granted.html");
    run(&format!("timeline --html {}", text(&page))).shows("granted.html");
    assert!(std::fs::read_to_string(page).unwrap().contains("Dev/GrantData/Files"));
    run("uses Dev-GrantData").shows("Dev-GrantApi (us-east-1) uses the ARN of Dev/GrantData/Files");

    let all: Vec<Value> =
        serde_json::from_str(&run("resources Dev-GrantData --json").shows("console")).unwrap();
    let table = all.iter().find(|entry| entry["path"] == "Dev/GrantData/Inner/Orders").unwrap();
    let described = json!({ "TableName": table["physicalId"] });
    let arn = &world.aws.api().json(cdkd_test_support::Json::DynamoDb, "DescribeTable", &described).unwrap()
        ["Table"]["TableArn"];
    for name in [arn, &table["physicalId"]] {
        let found = run(&format!("resources {}", name.as_str().unwrap()))
            .shows("https://console.aws.amazon.com/dynamodbv2/");
        has(&found, &["Dev/GrantData/Inner/Orders AWS::DynamoDB::Table in Dev-GrantData (us-east-1)"]);
    }
    // Paths of stacks also work outside of the folder of the app.
    for command in ["resources", "history -v", "destroy --dry-run Dev/GrantApi"] {
        run(&format!("{command} Dev/GrantData")).shows("Dev/GrantData/Inner/Orders");
    }
    run("resources no-such-thing").refuses("is no deployed stack");
    run("resources no/such-thing").refuses("no/such-thing");

    let (_, screen) = on_terminal(&world, &["destroy", "Dev-GrantData", "Dev-GrantApi"], "n\n");
    has(&screen, &["more without data", "- Dev/GrantData/Inner/Orders AWS::DynamoDB::Table ! holds data"]);
    has(
        &run("destroy Dev-GrantData Dev-GrantApi --dry-run").shows("data loss"),
        &["Dev/GrantData/Inner/Orders (AWS::DynamoDB::Table)"],
    );

    let state = || {
        let all: Vec<Value> = serde_json::from_str(&run("status --json").shows("state")).unwrap();
        all.iter().find(|entry| entry["stack"] == "Dev-GrantData").unwrap()["state"].clone()
    };
    world.fail("AWS::S3::Bucket", "DELETE", "");
    let kept =
        run("destroy Dev-GrantData Dev-GrantApi --dry-run --retain Dev/GrantData/Files").shows("Summary");
    has(&kept, &["= Dev/GrantData/Files AWS::S3::Bucket"]);
    has(
        &run("destroy Dev-GrantData Dev-GrantApi --yes").refuses("not today"),
        &["Dev/GrantApi/Role AWS::IAM::Role"],
    );
    assert_eq!(state(), "destroy incomplete");
    cdkdctl(&world, "deploy granted/2 **").shows("deployed");
    assert_eq!(state(), "deployed");
}

/// Returns a handler that writes the SSM parameter which the properties `Name` and `Value` describe. No plan can foresee that.
fn writer(world: &cdkd_e2e::World, name: &str) -> Handler {
    let api = world.aws.api().clone();
    Handler::new(world, name, move |event| {
        let name = &event["ResourceProperties"]["Name"];
        let value = &event["ResourceProperties"]["Value"];
        let request = json!({ "Name": name, "Value": value, "Type": "String", "Overwrite": true });
        api.json(cdkd_test_support::Json::Ssm, "PutParameter", &request).unwrap();
        Some(success(event, name.as_str().unwrap(), &json!({})))
    })
}

fn written(writer: &Handler, name: &str, value: &str) -> Value {
    json!({ "Type": "Custom::Written", "Properties": { "ServiceToken": writer.token, "Name": name, "Value": value } })
}

#[test]
fn a_declined_second_plan_says_what_the_first_has_done() {
    let world = world();
    let writer = writer(&world, "declined-writer");
    let app = |name: &str| {
        let setting = written(&writer, "/declined/name", name);
        let queue = json!({ "Type": QUEUE, "Properties": { "QueueName": { "Ref": "Name" } } });
        let parameters =
            json!({ "Name": { "Type": "AWS::SSM::Parameter::Value<String>", "Default": "/declined/name" } });
        let reader =
            Stack::new("DeclinedReader", &json!({ "Parameters": parameters, "Resources": { "Q": queue } }));
        App::from([
            Stack::with("DeclinedWriter", &json!({ "P": setting })),
            reader.after(&["DeclinedWriter"]),
        ])
    };
    world.deploy(app("declined-one"));
    let url = world.physical_id("DeclinedReader", "Q");
    let second = folder(&world, "declined", &app("declined-two"));
    let (succeeded, screen) =
        on_terminal(&world, &["deploy", text(&second), "--require-approval", "any-change"], "y\nn\n");
    assert!(!succeeded && world.queue_lives(&url) && !screen.contains("nothing was changed"), "{screen}");
    has(
        &screen,
        &["DeclinedWriter us-east-1: deployed (1 updated)", "has already changed DeclinedWriter (us-east-1)"],
    );
}

#[test]
fn a_stopped_destroy_is_not_called_deployed() {
    let world = world();
    let queues = json!({ "A": { "Type": QUEUE }, "B": { "Type": QUEUE, "DependsOn": "A" } });
    world.deploy(Stack::with("HalfGone", &queues));
    let gate = Gate::at(&world, FaultRule::on("sqs", "DeleteQueue"), 2, When::Before);
    let execution =
        world.aws.api().start_execution("cdkd-destroy", &json!({ "stacks": ["HalfGone"] })).unwrap();
    gate.wait();
    assert_eq!((world.record("HalfGone")["destroying"].clone(), world.queues("HalfGone")), (json!(true), 1));
    world.aws.api().stop_execution(&execution).unwrap();
    drop(gate);
    let status = run(world.aws.api(), &["status"]).shows("HalfGone");
    assert!(
        !status.lines().any(|line| line.starts_with("HalfGone") && line.ends_with("deployed")),
        "{status}"
    );
    world.destroy("HalfGone");
}

#[test]
fn a_permission_from_a_response_or_a_deleted_denial_needs_an_approval() {
    let world = world();
    let handler = Handler::new(&world, "trusting", |event| {
        Some(success(event, "echo", &json!({ "Data": { "Who": event["ResourceProperties"]["Who"] } })))
    });
    let app = |who: &str, has_denial: bool| {
        let trust = json!({ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "AWS": { "Fn::GetAtt": ["Echo", "Who"] } } });
        let mut resources = json!({
            "Echo": { "Type": "Custom::Echo", "Properties": { "ServiceToken": handler.token, "Who": format!("arn:aws:iam::{who}:root") } },
            "Role": { "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": { "Statement": [trust] } } },
            "Files": { "Type": "AWS::S3::Bucket" },
        });
        if has_denial {
            let objects = json!({ "Fn::Sub": "${Files.Arn}/*" });
            let denial = json!({ "Effect": "Deny", "Action": "s3:DeleteObject", "Principal": "*", "Resource": objects });
            let properties =
                json!({ "Bucket": { "Ref": "Files" }, "PolicyDocument": { "Statement": [denial] } });
            resources["Policy"] = json!({ "Type": "AWS::S3::BucketPolicy", "Properties": properties });
        }
        folder(&world, "trusting", &Stack::with("Trusting", &resources).into())
    };
    let deploy = |app: &std::path::Path| {
        run(world.aws.api(), &["deploy", text(app), "--require-approval", "broadening"])
    };
    run(world.aws.api(), &["deploy", text(&app("123456789012", true))]).shows("deployed");
    deploy(&app("123456789012", true)).shows("unchanged");
    has(
        &deploy(&app("999999999999", true)).refuses("ApprovalRequired"),
        &["+ Echo.Who may sts:AssumeRole on Role"],
    );
    has(
        &deploy(&app("123456789012", false)).refuses("ApprovalRequired"),
        &["everybody is no longer denied s3:DeleteObject"],
    );
    world.destroy("Trusting");
}

#[test]
fn a_permission_from_a_parameter_that_an_earlier_stack_changes_needs_an_approval() {
    let world = world();
    let writer = writer(&world, "trusted-writer");
    let app = |who: &str, note: &str| {
        let parameter = |name: &str, value: &str| written(&writer, name, value);
        let values = json!({ "Who": parameter("/trusted/who", &format!("arn:aws:iam::{who}:root")), "Note": parameter("/trusted/note", note) });
        let trust = json!({ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "AWS": { "Ref": "Who" } } });
        let role = json!({ "RoleName": "by-parameter", "Description": "{{resolve:ssm:/trusted/note}}", "AssumeRolePolicyDocument": { "Statement": [trust] } });
        let template = json!({
            "Parameters": { "Who": { "Type": "AWS::SSM::Parameter::Value<String>", "Default": "/trusted/who" } },
            "Resources": { "Role": { "Type": "AWS::IAM::Role", "Properties": role } },
        });
        let stacks = [
            Stack::with("TrustedValues", &values),
            Stack::new("TrustedRole", &template).after(&["TrustedValues"]),
        ];
        folder(&world, "trusted", &stacks.into())
    };
    let deploy = |app: &std::path::Path, approval: &str| {
        run(world.aws.api(), &["deploy", text(app), "--all", "--require-approval", approval])
    };
    let role = || {
        format!(
            "{:?}",
            world.aws.api().query(Query::Iam, "GetRole", &[("RoleName", "by-parameter")]).unwrap()
        )
    };
    deploy(&app("123456789012", "first"), "never").shows("deployed");
    deploy(&app("123456789012", "second"), "broadening").shows("deployed");
    assert!(role().contains("second"), "{}", role());

    let wider = app("999999999999", "second");
    let said = deploy(&wider, "broadening").refuses("ApprovalRequired");
    has(&said, &["999999999999:root may sts:AssumeRole", "has already changed TrustedValues"]);
    assert!(!role().contains("999999999999"), "{}", role());
    deploy(&wider, "never").shows("deployed");
    assert!(role().contains("999999999999"), "{}", role());
}

#[test]
fn what_only_passes_to_a_successor_or_goes_with_its_holder_is_no_wider_permission() {
    let world = world();
    world.give_up_data();
    let document = |effect: &str, action: &str| json!({ "Statement": [{ "Effect": effect, "Action": action, "Resource": "*" }] });
    let trust = json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": "lambda.amazonaws.com" } }] });
    let app = |(name, action): (&str, &str), denied: &str, has_guest: bool| {
        let denial = json!({ "Effect": "Deny", "Action": denied, "Principal": "*", "Resource": { "Fn::GetAtt": ["Jobs", "Arn"] } });
        let mut resources = json!({
            "Role": { "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": trust } },
            name: { "Type": "AWS::IAM::Policy", "Properties": { "PolicyName": name, "PolicyDocument": document("Allow", action), "Roles": [{ "Ref": "Role" }] } },
            "Jobs": { "Type": QUEUE },
            "Closed": { "Type": "AWS::SQS::QueuePolicy", "Properties": { "Queues": [{ "Ref": "Jobs" }], "PolicyDocument": { "Statement": [denial] } } },
        });
        if has_guest {
            resources["Guardrail"] = json!({ "Type": "AWS::IAM::ManagedPolicy", "Properties": { "PolicyDocument": document("Deny", "iam:*") } });
            resources["Guest"] = json!({ "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": trust, "ManagedPolicyArns": [{ "Ref": "Guardrail" }] } });
        }
        folder(&world, "successors", &Stack::with("Successors", &resources).into())
    };
    let deploy = |app: &std::path::Path, flags: &[&str]| {
        run(world.aws.api(), &[&["deploy", text(app), "--require-approval", "broadening"], flags].concat())
    };
    let old = ("Old", "s3:GetObject");
    let renamed = ("New", "s3:GetObject");
    run(world.aws.api(), &["deploy", text(&app(old, "sqs:*Message", true))]).shows("deployed");
    has(
        &deploy(&app(("New", "s3:*"), "sqs:*Message", true), &[]).refuses("ApprovalRequired"),
        &["may s3:* on *"],
    );
    deploy(&app(renamed, "sqs:*Message", true), &[]).shows("deployed");
    let recreate = ["--recreate", "Jobs"];
    has(
        &deploy(&app(renamed, "sqs:PurgeQueue", true), &recreate).refuses("ApprovalRequired"),
        &["no longer denied sqs:*Message"],
    );
    deploy(&app(renamed, "sqs:*Message", true), &recreate).shows("replaced");
    deploy(&app(renamed, "sqs:*Message", false), &[]).shows("2 deleted");
}
