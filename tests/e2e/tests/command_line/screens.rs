//! What a person sees of `cdkdctl`: each thing once, the result last, and nothing that matters left out.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use cdkd_e2e::{App, QUEUE, Stack, World, consumer, producer, setting, webapp, world};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::command_line::command::{folder, run, run_hinted, text};
use crate::failures::cancel::{crashing_handler, hang};
use crate::guards::approval::{TYPIST, in_python};

/// Runs the command on a terminal that cannot redraw, so that the screen is all that was printed. Returns it with the exit code.
pub(super) fn on_dumb_terminal(world: &World, arguments: &[&str], keys: &Value) -> (Option<i32>, String) {
    let mut python = in_python(world, &[TYPIST, &keys.to_string()]);
    python.args(arguments).env("TERM", "dumb").env_remove("NO_COLOR").env_remove("CLICOLOR_FORCE");
    let output = python.output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap().replace('\r', ""))
}

fn count_lines(screen: &str, start: &str) -> usize {
    screen.lines().filter(|line| line.starts_with(start)).count()
}

#[test]
fn a_first_plan_has_a_line_for_each_resource_and_25_more_at_most() {
    let world = world();
    let app = folder(&world, "first-plan", &webapp("cdk.out", "WebApp", "FirstPlan", |_| ()));

    let (code, screen) = on_dumb_terminal(&world, &["plan", text(&app), "WebApp"], &json!([]));
    let resources =
        screen.lines().filter(|line| line.starts_with("  + ") && line.contains("  AWS::")).count();
    assert_eq!((code, resources), (Some(0), 15), "{screen}");
    assert!(screen.lines().all(|line| line.chars().count() <= 100), "{screen}");
    assert!(screen.lines().count() <= resources + 25, "{screen}");
    for once in
        ["account ", "WebApp/Worker may", "sts:AssumeRole", "GetShardIterator", "sns.amazonaws.com may"]
    {
        assert_eq!(screen.matches(once).count(), 1, "{once}: {screen}");
    }
    assert!(!screen.contains('\x1b'), "{screen:?}");
}

#[test]
fn a_deploy_has_one_run_id_and_one_question_and_ends_with_its_result() {
    let world = world();
    let app = |name: &str, resources: Value| folder(&world, name, &Stack::with("Once", &resources).into());
    let first = app("once-first", json!({ "Old": { "Type": QUEUE } }));
    run(world.aws.api(), &["deploy", text(&first)]).shows("deployed");
    let queue = world.physical_id("Once", "Old");

    // The deploy offers a move, and needs an approval for the role.
    let trust = json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": "lambda.amazonaws.com" } }] });
    let role = json!({ "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": trust } });
    let second = app("once-second", json!({ "New": { "Type": QUEUE }, "Role": role }));
    let deploy = on_dumb_terminal(&world, &["deploy", text(&second)], &json!([["[y/N] ", "y\n"]]));
    assert!(world.queue_lives(&queue) && world.queues("Once") == 1, "{}", deploy.1);

    // A rollback has notices, and its plan has shown them.
    let rollback = on_dumb_terminal(&world, &["rollback", "Once"], &json!([["[y/N] ", "y\n"]]));
    assert_eq!(rollback.1.matches("this undoes the run").count(), 1, "{}", rollback.1);

    // The same answer may choose the plan without the move, whose losses stand above the question.
    let recreate = on_dumb_terminal(&world, &["deploy", text(&second)], &json!([["[y/N] ", "r\n"]]));
    let (above, _) = recreate.1.split_once("[y/N]").unwrap();
    assert!(above.contains("  - Old  AWS::SQS::Queue\n      ! its data is lost"), "{}", recreate.1);
    assert!(!world.queue_lives(&queue) && world.queues("Once") == 1, "{}", recreate.1);
    run(world.aws.api(), &["rollback", "Once", "--dry-run", "--allow-data-loss", "Once.New"])
        .shows("their data is not restored");

    for (code, screen) in [deploy, rollback, recreate] {
        assert_eq!(screen.matches("[y/N]").count(), 1, "{screen}");
        let counts = ["run ", "account ", "Summary", "Deploy it:"].map(|start| count_lines(&screen, start));
        assert_eq!((code, counts), (Some(0), [1, 1, 1, 0]), "{screen}");
        assert!(screen.lines().last().unwrap().starts_with("Once us-east-1: deployed"), "{screen}");
    }
}

#[test]
fn an_expiry_that_was_asked_for_is_no_warning() {
    let world = world();
    let app = folder(
        &world,
        "asked-expiry",
        &Stack::with("AskedExpiry", &json!({ "P": setting(&json!("1")) })).into(),
    );

    let said = run(world.aws.api(), &["deploy", text(&app), "--expire-in", "3d"]).shows("deployed");
    assert!(
        said.starts_with("notice: AskedExpiry (us-east-1) expires") && !said.contains("warning"),
        "{said}"
    );
    world.destroy("AskedExpiry");
}

#[test]
fn a_first_deploy_that_is_rolled_back_names_what_it_has_retained() {
    let world = world();
    let api = world.aws.api();
    let resources = json!({
        "Kept": { "Type": QUEUE, "DeletionPolicy": "Retain", "Properties": { "QueueName": "screen-kept" } },
        "Gone": { "Type": QUEUE, "Properties": { "QueueName": "screen-gone" } },
        "Wrong": { "Type": QUEUE, "DependsOn": ["Kept", "Gone"], "Properties": { "VisibilityTimeout": 99_999 } },
    });
    let app = folder(&world, "retaining", &Stack::with("Retaining", &resources).into());

    let said = run(api, &["deploy", text(&app)]).refuses("ProvisioningFailed");
    api.json(Json::Sqs, "GetQueueUrl", &json!({ "QueueName": "screen-kept" })).unwrap();
    let warning = said.lines().find(|line| line.contains("has retained the AWS::SQS::Queue")).expect(&said);
    assert!(warning.contains("/screen-kept`") && !said.contains("screen-gone"), "{said}");
    run(api, &["logs", "Retaining"]).shows(warning);
}

#[test]
fn the_commands_that_read_take_stacks_and_patterns_without_an_app() {
    let world = world();
    let run = |line: &str| run(world.aws.api(), &line.split(' ').collect::<Vec<_>>());
    world.deploy(App::from([producer("Read-Data", &["read-x"]), consumer("Read-Api", &["read-x"])]));
    world.deploy(producer("Unread", &["unread-x"]));

    for (line, wanted) in [
        ("status Read-Api", "Read-Api"),
        ("status Read/**", "Read-Data"),
        ("status !Unread", "Read-Api"),
        ("logs Read-Api", "Read-Api us-east-1: deployed"),
        ("logs Read/*", "Read-Data us-east-1: deployed"),
        ("outputs Read-*", "Read-Data."),
        ("resources Read-{Api,Data}", "in Read-Api"),
        ("uses Read-*", "Read-Api (us-east-1) imports `read-x`"),
        ("history Read/*", "Read-Data"),
        ("drift Read-* --json", "\"outcome\""),
    ] {
        let said = run(line).shows(wanted);
        assert!(!said.contains("Unread"), "{line}: {said}");
    }
    run("status Nothing").refuses("no deployed stack matches `Nothing`");
    run("logs Nothing").refuses("there is no run `Nothing`");
    run("destroy Read-* --yes").refuses("AppNotFound");

    // The record is named in its row and in one sentence, also if others cannot be judged without it.
    let record = "cdkd/Read-Data/us-east-1/state.json";
    world.aws.api().put_object(world.aws.state_bucket(), record, b"{\"vers").unwrap();
    let said = run("status Read-*");
    let screen = said.progress.clone() + &said.shows("record lost");
    assert_eq!(screen.lines().count(), 4, "{screen}");
    run("state restore Read-Data --yes").shows("is restored");
}

#[test]
fn a_comment_on_a_pull_request_has_the_error_of_the_compiler() {
    let world = world();
    let app = world.aws.folder().join("broken");
    let cdk = app.join("node_modules/.bin/cdk");
    fs::create_dir_all(cdk.parent().unwrap()).unwrap();
    fs::write(app.join("cdk.json"), r#"{"app": "npx tsc && node app.js"}"#).unwrap();
    let error = "lib/api.ts(12,5): error TS2322: Type string is not assignable to type number.";
    fs::write(&cdk, format!("#!/bin/sh\necho 'what the app has logged'\necho '{error}'\nexit 1\n")).unwrap();
    fs::set_permissions(&cdk, fs::Permissions::from_mode(0o755)).unwrap();

    let said = run(world.aws.api(), &["plan", text(&app), "--markdown"]);
    let comment = said.result.clone();
    assert!(
        comment.contains(error) && !comment.contains("logged") && !comment.contains("above"),
        "{comment}"
    );
    assert_eq!(said.refuses("SynthesisFailed").matches(error).count(), 1);

    // Some CI systems give the job a terminal.
    let (_, screen) = on_dumb_terminal(&world, &["plan", text(&app), "--markdown"], &json!([]));
    let (_, comment) = screen.split_once("### The plan has failed").expect(&screen);
    assert!(comment.contains(error), "{screen}");
}

#[test]
fn the_commands_of_an_incident_fit_a_terminal_and_have_its_colors() {
    let world = world();
    let app = |timeout: u32| {
        let queue = json!({ "Type": QUEUE, "Properties": { "VisibilityTimeout": timeout } });
        App::from([
            Stack::with("FittingProductionData", &json!({ "P": setting(&json!(timeout.to_string())) })),
            Stack::with("FittingProductionApi", &json!({ "Q": queue })).after(&["FittingProductionData"]),
        ])
    };
    world.deploy(app(30));
    let claims = json!({ "startedBy": "pipeline/GitHubActions", "commit": "c0ffee".repeat(6) });
    world.deploy_with(app(99_999), claims).refused("ProvisioningFailed");

    for command in ["status", "history"] {
        let (_, screen) = on_dumb_terminal(&world, &[command, "Fitting*"], &json!([]));
        let is_too_wide =
            |line: &str| line.chars().count() > 100 && !line.trim_start().starts_with("`cdkdctl");
        assert!(screen.contains("FittingProductionApi") && !screen.lines().any(is_too_wide), "{screen}");
    }

    let mut logs = world.aws.api().cdkdctl().unwrap();
    let output = logs
        .args(["logs", "FittingProductionApi"])
        .env("CLICOLOR_FORCE", "1")
        .env_remove("NO_COLOR")
        .output()
        .unwrap();
    let screen = String::from_utf8(output.stdout).unwrap();
    assert!(screen.contains("\x1b[31mProvisioningFailed\x1b[0m") && !screen.contains("u001b"), "{screen:?}");
}

#[test]
fn a_stack_that_left_the_app_before_it_had_a_name_is_pointed_out() {
    let world = world();
    let api = world.aws.api();
    let stack = |name: &str| producer(&format!("Left-{name}"), &[]);
    world.deploy([stack("Data"), stack("Reports")]);

    let with_path =
        |manifest: &mut Value| manifest["artifacts"]["Left-Data"]["displayName"] = json!("Left/Data");
    let app = folder(&world, "left/cdk.out", &App::from(stack("Data")).manifest(with_path));
    let refusal = run(api, &["destroy", text(&app), "Left/Reports"]).refuses("with the name `Left-Reports`");
    assert!(!refusal.contains("did you mean"), "{refusal}");

    // With a name, the app is known to own the stack.
    world.deploy_with([stack("Data"), stack("Reports")], json!({ "appName": "left" })).output();
    std::fs::write(app.with_file_name("cdk.json"), r#"{"appName": "left"}"#).unwrap();
    let refusal = run(api, &["destroy", text(&app), "Left/Reports"]).refuses("is still deployed");
    run_hinted(api, &refusal, "cdkdctl destroy").shows("destroyed");
    assert_eq!([world.queues("Left-Data"), world.queues("Left-Reports")], [1, 0]);
}

#[test]
fn a_closed_pipe_changes_no_exit_code() {
    let world = world();
    for (line, code) in [("completions bash", 0), ("status", 0), ("explain Nothing", 1), ("--help", 0)] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);

        let mut command = world.aws.api().cdkdctl().unwrap();
        command.args(line.split(' ')).stdin(Stdio::null()).stdout(writer.try_clone().unwrap()).stderr(writer);
        assert_eq!(command.status().unwrap().code(), Some(code), "{line}");
    }
}

#[test]
fn a_second_ctrl_c_ends_the_command_and_a_cancel_says_how_long_and_by_whom() {
    let world = world();
    let api = world.aws.api();
    let handler = crashing_handler(&world, "screen-cancel");
    hang(&world, "Pressed", &handler);

    let keys = json!([["waits for its handler", "\u{3}"], ["Stop the run", "\u{3}"]]);
    let (code, screen) = on_dumb_terminal(&world, &["logs", "PressedData"], &keys);
    assert_eq!(code, Some(2), "the signal has ended it: {screen}");

    let said = run(api, &["cancel", "PressedData"]);
    assert!(said.progress.contains("up to an hour"), "{}", said.progress);
    said.shows(
        "Cancelled. PressedData was rolled back. PressedApi had already finished; to roll it back too, run:",
    );
    run(api, &["logs", "PressedData"]).shows("Cancelled: root cancelled the deploy");
}
