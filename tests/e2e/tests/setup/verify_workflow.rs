//! `infra/verify.sh` has the steps of the workflow that tries cdkd in an account. It removes all that it has made, and nothing else.

#![cfg(unix)]

use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::{env, fs};

use cdkd_e2e::{PATIENCE, World};
use cdkd_fault_proxy::{FaultRule, Hold, RuleBuilder, When};
use cdkd_test_support::{ACCOUNT, Json, Options, Package, Query, REGION, local_program, workspace};
use http::Method;
use serde_json::json;

use crate::command_line::command::Said;

const REMOVED: &str = "cdkd and its samples are removed";

/// Starts an empty account. Its folder has a package without sample apps, which the experiments of `verify` do not need.
fn empty_account() -> World {
    let world = World::start(Options { bare: true, ..Options::default() });
    let package = world.aws.folder().join("package");
    Package::local().unwrap().write(&package).unwrap();
    fs::create_dir(package.join("samples")).unwrap();
    world.change_settings(&json!({ "s3_settling": 0 }));
    world
}

fn script(world: &World, arguments: &[&str]) -> Command {
    let folder = world.aws.folder();
    let path = format!("{}:{}", workspace::python_tool("").display(), env::var("PATH").unwrap());

    let mut command = world.aws.api().cdkdctl_at(&workspace::root().join("infra/verify.sh"));
    command.args(arguments).current_dir(folder).env("PATH", path).env("HOME", folder);
    command.env("AWS_ENDPOINT_URL", world.aws.fault_proxy().url()).env("AWS_EC2_METADATA_DISABLED", "true");
    command.env("CDKDCTL", local_program("cdkdctl").unwrap()).env("CDKD_PACKAGE", folder.join("package"));
    // Without a cache, Python would compile the AWS CLI for each call.
    command.env("PYTHONPYCACHEPREFIX", workspace::python_cache()).env_remove("PYTHONDONTWRITEBYTECODE");
    command
}

fn run(world: &World, arguments: &[&str]) -> Said {
    Said::by_running(&mut script(world, arguments))
}

/// Runs the script until a request of it is held, and then signals it and its children. Returns its messages.
fn run_until(world: &World, arguments: &[&str], hold: &Hold, signal: &str) -> String {
    let log = world.aws.folder().join("script.log");
    let mut command = script(world, arguments);
    command.process_group(0).stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap());
    let mut running = command.spawn().unwrap();

    let arrival = hold.wait_until_held(PATIENCE);
    let sent = Command::new("kill").args([signal, "--", &format!("-{}", running.id())]).status().unwrap();
    let status = running.wait().unwrap();
    let said = fs::read_to_string(log).unwrap();
    assert!(arrival.is_ok() && sent.success() && !status.success(), "{said}");

    said
}

#[track_caller]
fn succeeds(said: Said, part: &str) {
    assert!(said.progress.contains(part), "{}", said.progress);
    said.shows("");
}

fn denied(requests: RuleBuilder) -> FaultRule {
    requests.answer(403, "AccessDenied", "denied by the test")
}

fn report(world: &World) -> String {
    fs::read_to_string(world.aws.folder().join("cdkd-verify.md")).unwrap()
}

/// Asks the services for the names of all that the installation and the experiments create.
fn resources(world: &World) -> Vec<String> {
    let api = world.aws.api();
    let mut names = Vec::new();

    let buckets = api.rest_ok("s3", Method::GET, "/", &[], &[]).unwrap().text();
    for rest in buckets.split("<Name>").skip(1) {
        names.push(rest.split_once('<').unwrap().0.to_owned());
    }
    for role in api.query(Query::Iam, "ListRoles", &[]).unwrap().all("Roles/member") {
        names.push(role.get("RoleName").unwrap().to_owned());
    }
    for stack in api.query(Query::CloudFormation, "ListStacks", &[]).unwrap().all("StackSummaries/member") {
        if stack.get("StackStatus") != Some("DELETE_COMPLETE") {
            names.push(stack.get("StackName").unwrap().to_owned());
        }
    }

    let listings = [
        (Json::Ecr, "DescribeRepositories", "repositories", "/repositoryName"),
        (Json::Logs, "DescribeLogGroups", "logGroups", "/logGroupName"),
        (Json::Sqs, "ListQueues", "QueueUrls", ""),
        (Json::Ssm, "DescribeParameters", "Parameters", "/Name"),
    ];
    for (service, operation, list, name) in listings {
        let listed = api.json(service, operation, &json!({})).unwrap();
        for item in listed[list].as_array().into_iter().flatten() {
            names.push(item.pointer(name).unwrap().as_str().unwrap().to_owned());
        }
    }

    // The emulator creates the log group of a function again for a late line. Lambda cannot, because cdkd's roles lack
    // `logs:CreateLogGroup`.
    names.retain(|name| !name.starts_with("/aws/lambda/cdkd-"));
    names.sort();
    names
}

#[test]
fn a_run_that_passes_leaves_only_its_report() {
    let world = empty_account();
    // The AWS CLI does not read this file, so `cdkdctl` must not follow it.
    let settings = json!({ "profile": "production", "region": "eu-west-1" });
    fs::write(world.aws.folder().join(".cdk.json"), settings.to_string()).unwrap();

    // The function of this scenario leaves a log group.
    succeeds(run(&world, &["run", "--only", "handover"]), REMOVED);

    let report = report(&world);
    assert!(report.contains("All scenarios have passed") && !report.contains(ACCOUNT), "{report}");
    assert_eq!(resources(&world), [""; 0]);
}

#[test]
fn what_a_failed_verify_leaves_is_removed() {
    let world = empty_account();
    // One scenario leaves a producer with a consumer in CloudFormation, and the other a stack without its record.
    let faults = [
        FaultRule::on("cloudformation", "DeleteStack").body("literals-Consumer"),
        FaultRule::on("lambda", "Invoke").body(r#""action":"restore""#),
    ];
    let faults = faults.map(|requests| world.rule(denied(requests.times(1))));

    run(&world, &["run", "--only", "literals,restore"]).refuses(REMOVED);

    assert_eq!(faults.map(|fault| fault.fired()), [1; 2]);
    let report = report(&world);
    assert!(report.contains("literals: failed") && report.contains("restore: failed"), "{report}");
    assert_eq!(resources(&world), [""; 0]);
}

#[test]
fn a_killed_run_is_removed_once_nobody_else_uses_its_installation() {
    let world = empty_account();
    let api = world.aws.api();

    // Without this request, the deploy of the scenario `cancel` hangs.
    let cancel = FaultRule::on("s3", "PutObject").resource("cdkd-uploads-*cancellations/*").times(1);
    let hold = world.aws.fault_proxy().hold(cancel, When::Before);
    run_until(&world, &["verify", "1", "--only", "literals,cancel"], &hold, "-KILL");

    let report = report(&world);
    assert!(report.contains("was interrupted") && report.contains("literals: passed"), "{report}");

    let before = resources(&world);
    succeeds(run(&world, &["uninstall", "2"]), "nothing is removed");

    let state = format!("cdkd-state-{ACCOUNT}");
    let record = format!("cdkd/Theirs/{REGION}/state.json");
    api.put_object(&state, &record, br#"{"version": 9, "resources": {}}"#).unwrap();
    let said = run(&world, &["uninstall", "1"]).refuses("has not deployed:\nTheirs\n");
    assert!(
        said.contains(&format!("the bucket {state}")) && said.contains("verify.sh uninstall 1"),
        "{said}"
    );
    assert_eq!(resources(&world), before);

    api.delete_object(&state, &record).unwrap();
    succeeds(run(&world, &["uninstall", "1"]), REMOVED);
    assert_eq!(resources(&world), [""; 0]);
}

#[test]
fn a_failed_install_is_removed() {
    // The install ends without a stack, or with half of the asset storage.
    let faults = [
        FaultRule::on("cloudformation", "CreateStack"),
        FaultRule::on("ecr", "CreateRepository").function("cdkd-bootstrap"),
    ];
    for requests in faults {
        let world = empty_account();
        let fault = world.rule(denied(requests));
        let said = run(&world, &["run"]).refuses(REMOVED);
        assert!(fault.fired() > 0 && !said.contains("This deploys sample apps"), "{said}");
        assert_eq!(resources(&world), [""; 0]);
    }
}

#[test]
fn an_interrupted_install_is_removed() {
    let world = empty_account();

    // The stack is complete then, and there is no state bucket.
    let hold = world.aws.fault_proxy().hold(FaultRule::on("lambda", "Invoke").times(1), When::Before);
    let said = run_until(&world, &["run"], &hold, "-TERM");

    assert!(said.contains("the state bucket does not exist") && said.contains(REMOVED), "{said}");
    assert_eq!(resources(&world), [""; 0]);
}

#[test]
fn an_installation_of_somebody_else_stays() {
    let world = empty_account();
    let api = world.aws.api();
    let package = Package::local().unwrap();

    // The first run has the lock, and has made nothing else.
    let fault = world.rule(denied(FaultRule::on("s3", "CreateBucket")));
    run(&world, &["verify", "1"]).refuses("denied by the test");
    drop(fault);
    run(&world, &["run"]).refuses("The lock could not be taken");
    assert_eq!(resources(&world), ["cdkd-verify-lock"]);

    api.install(&package, &Options::default().parameters()).unwrap();
    let before = resources(&world);
    run(&world, &["uninstall", "1"]).refuses("somebody else has installed");
    assert_eq!(resources(&world), before);

    api.query(Query::Iam, "DeleteRole", &[("RoleName", "cdkd-verify-lock")]).unwrap();
    let before = resources(&world);
    for region in [REGION, "eu-west-1"] {
        let said =
            Said::by_running(script(&world, &["run"]).env("AWS_REGION", region)).refuses("has cdkd already");
        assert!(said.contains(&format!("the bucket cdkd-runs-{ACCOUNT}-{REGION}")), "{said}");
    }
    assert_eq!(resources(&world), before);
}

#[test]
fn earlier_storage_and_a_check_that_fails_are_refused() {
    let world = empty_account();
    let api = world.aws.api();
    let state = format!("cdkd-state-{ACCOUNT}");
    let repository = format!("cdkd-container-assets-{ACCOUNT}-{REGION}");
    api.create_bucket(&state).unwrap();
    api.json(Json::Ecr, "CreateRepository", &json!({ "repositoryName": repository })).unwrap();
    let before = resources(&world);

    run(&world, &["run"]).refuses(&format!("  the bucket {state}\n  the repository {repository}\n"));

    let _fault = world.rule(denied(FaultRule::on("s3", "ListBuckets")));
    run(&world, &["run"]).refuses("The account could not be checked");

    Said::by_running(script(&world, &["run"]).env("AWS_REGION", "$(id)")).refuses("Set AWS_REGION");
    run(&world, &["uninstall", ".*"]).refuses("letters and digits");
    assert_eq!(resources(&world), before);
}
