//! The first installation in the account of a company.

use cdkd_e2e::{App, Stack, World, setting};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{ACCOUNT, Options, Package, Query, REGION};
use serde_json::json;

use crate::command_line::command::{Said, folder};

#[test]
fn an_interrupted_installation_under_guardrails_is_finished() {
    let world = World::start(Options { bare: true, ..Options::default() });
    let api = world.aws.api();
    let package = Package::local().unwrap().folder().unwrap();
    let trust = json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": "cloudformation.amazonaws.com" } }] });
    api.query(
        Query::Iam,
        "CreateRole",
        &[("RoleName", "installer"), ("AssumeRolePolicyDocument", &trust.to_string())],
    )
    .unwrap();
    let role = format!("arn:aws:iam::{ACCOUNT}:role/installer");
    let boundary = "arn:aws:iam::aws:policy/AdministratorAccess";
    world.change_settings(&json!({ "guardrails": true }));
    let install = |more: &[&str]| {
        let mut command = api.cdkdctl().unwrap();
        command.env("AWS_ENDPOINT_URL", world.aws.fault_proxy().url());
        Said::by_running(command.arg("install").arg(&package).arg("--yes").args(more))
    };

    install(&["--parameter", "PermissionBoundary=x"]).refuses("did you mean `PermissionsBoundary`?");
    assert_eq!(world.since(0).len(), 0, "a typo is refused before any request");

    let interruption = world.rule(FaultRule::on("lambda", "Invoke").answer(
        403,
        "ExpiredTokenException",
        "the session has ended",
    ));
    let with_boundary = format!("RolesBoundary={boundary}");
    let guarded =
        ["-p", &with_boundary, "-p", "RolePath=/platform/", "--role-arn", &role, "--tag", "team=platform"];
    let no_policy = world.rule(FaultRule::on("s3", "GetBucketPolicy").resource("cdkd-artifacts-*").answer(
        403,
        "AccessDenied",
        "denied",
    ));
    let losses = ["CreateStack", "UpdateStack"]
        .map(|action| world.rule(FaultRule::on("cloudformation", action).times(1).drop_after()));
    let said = install(&guarded).refuses("NoCredentials");
    assert!(said.contains("may accept requests without TLS"), "{said}");
    drop((interruption, no_policy));
    install(&["--tag", "cost=1"]).shows("is installed");
    assert_eq!(losses.map(|loss| loss.fired()), [1; 2], "a lost response fails no installation");
    assert!(api.bucket_exists(&format!("cdkd-assets-{ACCOUNT}-{REGION}")).unwrap());

    let stack = api.query(Query::CloudFormation, "DescribeStacks", &[("StackName", "cdkd")]).unwrap();
    assert_eq!(stack.get("Stacks/member/RoleARN"), Some(&*role));
    assert_eq!(stack.all("Stacks/member/Tags/member").len(), 2);
    let roles = api.query(Query::Iam, "ListRoles", &[("PathPrefix", "/platform/")]).unwrap();
    let roles = roles.all("Roles/member");
    assert!(roles.len() >= 16, "{}", roles.len());
    for role in roles {
        let role = api.query(Query::Iam, "GetRole", &[("RoleName", role.get("RoleName").unwrap())]).unwrap();
        assert_eq!(role.get("Role/PermissionsBoundary/PermissionsBoundaryArn"), Some(boundary));
    }
    let resources = json!({ "P": setting(&json!("v")), "Q": { "Type": "AWS::SQS::Queue" } });
    let app = folder(&world, "app", &App::from(Stack::with("Guarded", &resources)));
    Said::by_running(api.cdkdctl().unwrap().arg("deploy").arg(app)).shows("deployed");
}
