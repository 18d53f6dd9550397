//! The commands, flags, settings and files that users of the CDK command line tool bring along.

#![cfg(unix)]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use cdkd_e2e::{App, QUEUE, Stack, producer, setting, world};
use cdkd_test_support::Json;
use serde_json::{Value, json};

use crate::command_line::command::{Said, command_in, folder, run, text};
use crate::guards::approval::on_terminal;

/// Stands for the command line tool of CDK, which is slow. It copies an assembly to the folder that it is told.
const CDK: &str = "#!/bin/sh\necho \"cdk $*\"\nwhile [ \"$1\" != --output ]; do shift; done\nmkdir -p \"$2\"\ncp -r synthesized/. \"$2\"\n";

pub(crate) fn install_cdk(app: &Path) {
    let cdk = app.join("node_modules/.bin/cdk");
    fs::create_dir_all(cdk.parent().unwrap()).unwrap();
    fs::write(&cdk, CDK).unwrap();
    fs::set_permissions(&cdk, fs::Permissions::from_mode(0o755)).unwrap();
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn an_app_with_a_stage_is_used_as_with_cdk() {
    let world = world();
    let yaml = "Parameters:\r\n  Word: {Type: String, Default: usual}\r\nResources:\r\n  P:\r\n    Type: AWS::SSM::Parameter\r\n    \
        Properties: {Type: String, Value: !Sub '${Word}-text'}\r\nOutputs:\r\n  Path: {Value: \"a\\eb\"}\r\n";
    let artifact = json!({ "type": "aws:cloudformation:stack", "environment": "aws://unknown-account/unknown-region",
        "displayName": "Dev/Api", "properties": { "templateFile": "api.yaml", "stackName": "Dev-Api" } });
    let app = App::from(Stack::with("UsualTop", &json!({ "Q": { "Type": QUEUE } })))
        .manifest(|manifest| {
            manifest["artifacts"]["Dev"] =
                json!({ "type": "cdk:cloud-assembly", "properties": { "directoryName": "dev" } });
        })
        .file(
            "dev/manifest.json",
            &utf16(&json!({ "version": "36.0.0", "artifacts": { "DevApi": artifact } }).to_string()),
        )
        .file("dev/api.yaml", &utf16(yaml));
    let home = folder(&world, "usual/synthesized", &app).parent().unwrap().to_owned();
    let settings = json!({ "tags": [{ "Key": "team", "Value": "shop" }], "outputsFile": "made/outputs.json", "hotswap": {} });
    fs::write(home.join("cdk.json"), utf16(&settings.to_string())).unwrap();
    install_cdk(&home);
    let run = |line: &str| {
        Said::by_running(
            world
                .aws
                .api()
                .cdkdctl()
                .unwrap()
                .current_dir(&home)
                .env("CDK_OUTPUT", "other")
                .args(line.split(' ')),
        )
    };

    assert_eq!(run("ls").shows(""), "UsualTop\nDev/Api (Dev-Api)\n");
    assert!(!home.join("other").exists());
    run("synth Dev/Api -c size=2 -o elsewhere").shows("elsewhere --context size=2");
    assert!(!run("diff").shows("UsualTop (").contains("Dev-Api"));
    assert!(home.join("other/manifest.json").is_file() && !home.join("cdk.out").exists());
    let said = run("deploy --all --concurrency 1");
    assert!(said.progress.contains("the setting `hotswap` of CDK has no effect"), "{}", said.progress);
    assert!(!said.shows("UsualTop us-east-1: deployed").contains("Dev-Api"));
    let queue = json!({ "QueueUrl": world.physical_id("UsualTop", "Q") });
    assert_eq!(world.aws.api().json(Json::Sqs, "ListQueueTags", &queue).unwrap()["Tags"]["team"], "shop");

    run("deploy Dev/Api --parameters Word=given -y --ci").shows("Path = a\\u001bb");
    assert_eq!(world.held("Dev-Api"), "given-text");
    run("deploy Dev/* UsualTop --no-previous-parameters").shows("1 updated");
    assert_eq!(world.held("Dev-Api"), "usual-text");
    let written: Value = serde_json::from_slice(&fs::read(home.join("made/outputs.json")).unwrap()).unwrap();
    assert_eq!(written, json!({ "Dev-Api": { "Path": "a\u{1b}b" } }));

    run("outputs Dev/Api --env").refuses("`--prefix APP_`");
    run("outputs Dev/Api --env --prefix APP_").shows(r#"export APP_PATH='a'"$(printf '\033')"'b'"#);
    run("drift Dev/* --fail").shows("");
    run("release Dev/Api --dry-run").shows("Dev-Api");
    run("deploy --express").refuses("has no separate fast mode");
    run("help").shows("publish-assets");
    run("state info").shows("cdkd-state-");
    run("destroy Dev* -f").refuses("StackNotFound");
    run("destroy * -f").shows("UsualTop us-east-1: destroyed");
    assert_eq!((world.queues("UsualTop"), world.held("Dev-Api").as_str()), (0, "usual-text"));
    run("destroy Dev/* -f").shows("Dev-Api us-east-1: destroyed");
}

#[test]
fn a_zip_is_planned_and_a_resource_is_imported() {
    let world = world();
    let api = world.aws.api();
    let made = api.json(Json::Sqs, "CreateQueue", &json!({ "QueueName": "usual-existing" })).unwrap();
    let resources = json!({ "Q": { "Type": QUEUE, "Properties": { "QueueName": "usual-existing" } }, "P": setting(&json!({ "Ref": "Q" })) });
    let zip = world.aws.folder().join("app.zip");
    let mapping = world.aws.folder().join("mapping.json");
    fs::write(&zip, App::from(Stack::with("UsualImport", &resources)).zip()).unwrap();
    fs::write(&mapping, json!({ "Q": { "QueueUrl": made["QueueUrl"] } }).to_string()).unwrap();
    run(api, &["plan", text(&zip)]).refuses("the name `usual-existing` is taken");
    run(api, &["publish-assets", text(&zip)]).shows("0 published");
    run(api, &["import", text(&zip), "-m", text(&mapping)]).shows("(1 adopted)");
    run(api, &["deploy", text(&zip)]).shows("1 created");
    assert_eq!(world.held("UsualImport"), made["QueueUrl"]);
}

#[test]
fn the_settings_of_the_current_folder_count_for_the_assembly_of_another_app() {
    let world = world();
    let assembly = folder(&world, "monorepo/infra/cdk.out", &producer("Monorepo", &[]).into());
    fs::write(assembly.with_file_name("cdk.json"), r#"{"appName": "infra"}"#).unwrap();
    let root = world.aws.folder().join("monorepo");
    fs::write(root.join("cdk.json"), r#"{"region": "eu-west-1"}"#).unwrap();

    let mut command = world.aws.api().cdkdctl().unwrap();
    command.current_dir(&root).args(["deploy", "--app", "infra/cdk.out", "--print"]);
    let printed = Said::by_running(&mut command).shows(r#""region":"eu-west-1""#);
    assert!(printed.contains(r#""appName":"infra""#), "{printed}");
}

#[test]
fn stacks_are_deployed_one_by_one_if_the_input_says_so() {
    let world = world();
    let app = App::from(["SingleA", "SingleB", "SingleC"].map(|name| producer(name, &[])));
    let run = world.deploy_with(app, json!({ "options": { "stackConcurrency": 1 } }));
    let entered = run.history.iter().filter_map(|event| event["stateEnteredEventDetails"]["name"].as_str());
    let order: Vec<&str> = entered.filter(|name| ["Resolve", "Publish and commit"].contains(name)).collect();
    assert_eq!(order, ["Resolve", "Publish and commit"].repeat(3));
}

#[test]
fn all_names_the_stacks_of_other_accounts_that_it_leaves_out() {
    let world = world();
    let far = producer("AllFar", &[]).environment("aws://999999999999/us-east-1");
    let app = folder(&world, "all-accounts", &App::from([producer("AllNear", &[]), far]));

    for (command, result) in [("deploy", "deployed"), ("destroy", "destroyed")] {
        let said = run(world.aws.api(), &[command, "--all", "--yes", "--app", text(&app)]);
        assert!(said.progress.contains("`AllFar` belongs to account 999999999999"), "{}", said.progress);
        said.shows(result);
    }
}

#[test]
fn flags_and_settings_reach_the_input_also_for_a_synthesized_app() {
    let world = world();
    let api = world.aws.api();
    let app = App::from(["GivenBase", "GivenOther", "GivenWeb"].map(|name| producer(name, &[])))
        .manifest(|manifest| manifest["artifacts"]["GivenWeb"]["dependencies"] = json!(["GivenBase"]));
    let assembly = folder(&world, "given/cdk.out", &app);
    assert_eq!(run(api, &["ls", text(&assembly), "GivenWeb"]).shows(""), "GivenBase\nGivenWeb\n");

    let settings = json!({ "context": { "cdkd": { "useCdkBootstrapAssets": true } } });
    fs::write(assembly.with_file_name("cdk.json"), settings.to_string()).unwrap();
    let topic = "arn:aws:sns:us-east-1:123456789012:deploys";
    let arguments = ["deploy", text(&assembly), "--print", "--no-cfn-fallback", "--notification-arns", topic];
    let command = run(api, &arguments).shows("start-execution");
    let input: Value = serde_json::from_str(command.rsplit('\'').nth(1).unwrap()).unwrap();
    assert_eq!(input["options"], json!({ "cfnFallback": false, "useCdkBootstrapAssets": true }));
    assert_eq!(input["notificationArns"], json!([topic]));
}

#[test]
fn a_script_imports_without_an_approval_and_a_quiet_diff_shows_only_changes() {
    let world = world();
    let api = world.aws.api();
    let made = api.json(Json::Sqs, "CreateQueue", &json!({ "QueueName": "scripted" })).unwrap();
    let queue = json!({ "Q": { "Type": QUEUE, "Properties": { "QueueName": "scripted" } } });
    let app = App::from([Stack::with("Scripted", &queue), producer("Pending", &[])])
        .manifest(|manifest| manifest["artifacts"]["Scripted"]["dependencies"] = json!(["Pending"]));
    let app = folder(&world, "scripted", &app);
    let mapping = app.with_file_name("scripted.json");
    fs::write(&mapping, json!({ "Q": { "QueueUrl": made["QueueUrl"] } }).to_string()).unwrap();

    run(api, &["import", text(&app), "Scripted", "-m", text(&mapping)]).shows("1 adopted");
    world.check_not_on_record("Pending");

    run(api, &["deploy", text(&app), "Scripted", "-e"]).shows("");
    assert!(!run(api, &["diff", text(&app), "--quiet"]).shows("Pending").contains("Scripted"));
    assert_eq!(run(api, &["diff", text(&app), "Scripted", "-e", "--quiet"]).shows(""), "");

    let url = made["QueueUrl"].as_str().unwrap();
    assert!(!on_terminal(&world, &["destroy", "Scripted", "--ci"], "n\n").0 && world.queue_lives(url));
    assert!(on_terminal(&world, &["destroy", "Scripted", "--ci"], "y\n").0 && !world.queue_lives(url));
}

#[test]
fn a_name_is_that_of_a_stack_in_aws_if_the_app_lacks_it_or_cannot_run() {
    let world = world();
    let with_queue = |name| Stack::with(name, &json!({ "Q": { "Type": QUEUE } }));
    world
        .deploy_with(
            ["NamedMain", "NamedFormer", "NamedPreview"].map(with_queue),
            json!({ "appName": "named" }),
        )
        .output();
    let app = App::from(with_queue("NamedPreview"))
        .manifest(|manifest| manifest["artifacts"]["NamedPreview"]["displayName"] = json!("NamedMain"));
    let home = folder(&world, "named/synthesized", &app).parent().unwrap().to_owned();
    fs::write(home.join("cdk.json"), r#"{"appName": "named"}"#).unwrap();
    install_cdk(&home);
    let run = |line: &str| {
        Said::by_running(world.aws.api().cdkdctl().unwrap().current_dir(&home).args(line.split(' ')))
    };

    for line in ["history", "resources", "uses", "unlock", "release --dry-run"] {
        run(&format!("{line} NamedMain")).shows("NamedPreview");
    }
    run("destroy -f NamedMain NamedFormer").shows("destroyed");
    assert_eq!(["NamedMain", "NamedFormer", "NamedPreview"].map(|name| world.queues(name)), [1, 0, 0]);
    run("destroy -f NamedMain").shows("nothing to destroy");

    fs::remove_dir_all(home.join("synthesized")).unwrap();
    run("destroy -f NamedMain -c preview=7").refuses("SynthesisFailed");
    let refusal = run("destroy -f NamedMain").refuses("DataLossRefused");
    assert!(refusal.contains("warning: the app failed to synthesize"), "{refusal}");
    assert_eq!(world.queues("NamedMain"), 1);

    let allowed = command_in(&refusal, "--allow-data-loss ").join(" ");
    run(&format!("destroy -f NamedMain --allow-data-loss {allowed}")).shows("destroyed");
    assert_eq!(world.queues("NamedMain"), 0);
}

#[test]
fn a_name_that_the_app_lacks_loses_data_only_if_that_app_is_deployed() {
    let world = world();
    let with_queue = |name| Stack::with(name, &json!({ "Q": { "Type": QUEUE } }));
    world.deploy_with(with_queue("RenamedMain"), json!({ "appName": "renamed" })).output();
    let app = App::from(with_queue("RenamedPreview"));
    let home = folder(&world, "renamed/synthesized", &app).parent().unwrap().to_owned();
    fs::write(home.join("cdk.json"), r#"{"appName": "renamed"}"#).unwrap();
    install_cdk(&home);
    let destroy = || {
        Said::by_running(world.aws.api().cdkdctl().unwrap().current_dir(&home).args([
            "destroy",
            "-f",
            "RenamedMain",
        ]))
    };

    destroy().refuses("DataLossRefused");
    assert_eq!(world.queues("RenamedMain"), 1);

    world.deploy_with(with_queue("RenamedPreview"), json!({ "appName": "renamed" })).output();
    destroy().shows("destroyed");
    assert_eq!(world.queues("RenamedMain"), 0);
}

#[test]
fn a_broken_app_destroys_no_stack_whose_name_is_the_path_of_a_preview() {
    let world = world();
    let queue = json!({ "Q": { "Type": QUEUE, "Metadata": { "aws:cdk:path": "BrokenMain/Q/Resource" } } });
    let stacks = ["BrokenMain", "BrokenPreview"].map(|name| Stack::with(name, &queue));
    world.deploy_with(stacks, json!({ "appName": "broken" })).output();
    let home = world.aws.folder().join("broken");
    install_cdk(&home);
    fs::write(home.join("cdk.json"), r#"{"appName": "broken"}"#).unwrap();
    let run = |line: &str| {
        Said::by_running(world.aws.api().cdkdctl().unwrap().current_dir(&home).args(line.split(' ')))
    };

    for line in ["destroy -f", "destroy --yes", "rollback --yes"] {
        run(&format!("{line} BrokenMain")).refuses("also the construct path of");
    }
    run("destroy -f BrokenPreview").shows("destroyed");
    // Now the main stack looks as if its preview had never been deployed.
    for line in ["destroy -f BrokenMain", "destroy -f BrokenMain --dry-run"] {
        run(line).refuses("DataLossRefused");
    }
    assert_eq!(["BrokenMain", "BrokenPreview"].map(|name| world.queues(name)), [1, 0]);
}
