//! What `cdkdctl` shows before it acts, and that it acts only on what was shown.

use std::fs;

use cdkd_e2e::{App, QUEUE, Stack, World, has_secret, import, producer, read, setting, world};
use cdkd_test_support::{Json, Options};
use serde_json::{Value, json};

use crate::command_line::command::{Said, folder, run, run_as_printed, text};
use crate::guards::approval::on_terminal;

const OTHER_REGION: &str = "aws://unknown-account/eu-west-1";

/// Returns the id at the end of the hint of a refusal.
fn id_in(refusal: &str) -> &str {
    refusal.rsplit("--plan").next().unwrap().split('`').next().unwrap().trim()
}

#[test]
fn the_earlier_value_of_a_secret_is_in_no_form_of_the_plan() {
    const PASSWORD: &str = "Tr0ub4dor-and-3";
    let world = world();
    let api = world.aws.api();
    let secret = json!({ "Name": "once-plain", "SecretString": PASSWORD });
    api.json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
    let app = |password: &str| {
        let resources = json!({ "P": setting(&json!(format!("db://admin:{password}@host"))) });
        let outputs = json!({ "Url": { "Value": { "Fn::GetAtt": ["P", "Value"] } } });
        App::from(Stack::new("OncePlain", &json!({ "Resources": resources, "Outputs": outputs })))
    };
    world.deploy(app(PASSWORD));
    let changed = folder(&world, "once-plain", &app("{{resolve:secretsmanager:once-plain}}"));
    let page = world.aws.folder().join("once-plain.html");
    for form in ["--verbose", "--markdown", "--json"] {
        let shown = run(api, &["plan", text(&changed), form, "--html", text(&page)]).shows("***");
        assert!(!has_secret(&shown, PASSWORD), "{form}: {shown}");
    }
    assert!(!has_secret(fs::read(page).unwrap(), PASSWORD));
}

#[test]
fn a_saved_plan_counts_only_if_it_was_confirmed_or_named() {
    let world = World::start(Options::default().parameter("SavedPlanStacks", "Prod"));
    let api = world.aws.api();
    let app = |value: &str| {
        folder(&world, value, &Stack::with("Prod", &json!({ "P": setting(&json!(value)) })).into())
    };
    let first = app("first");
    let second = app("second");

    let refusal = run(api, &["deploy", text(&first), "--yes"]).refuses("RefusedByRule");
    assert!(refusal.contains("+ P  AWS::SSM::Parameter"), "{refusal}");
    run(api, &["deploy", "--plan", id_in(&refusal)]).shows("deployed");
    run(api, &["deploy", text(&first), "--refuse-data-loss"]).shows("unchanged");

    for flags in [["--yes", "--refuse-data-loss"], ["--require-approval", "broadening"]] {
        let refusal = run(api, &[["deploy", text(&second)], flags].concat()).refuses("RefusedByRule");
        assert!(refusal.contains(r#""first" → "second""#), "{refusal}");
    }
    let unasked = ["deploy", text(&second), "--require-approval", "never"];
    let (has_succeeded, screen) = on_terminal(&world, &unasked, "n\n");
    assert!(!has_succeeded && screen.contains("only by a saved plan"), "{screen}");
    assert_eq!(world.held("Prod"), "first");
    let (has_succeeded, screen) = on_terminal(&world, &["deploy", text(&second)], "y\n");
    assert!(has_succeeded && screen.contains("Deploy it?"), "{screen}");

    run(api, &["rollback", "Prod", "--yes"]).refuses("RefusedByRule");
    let refusal = run(api, &["release", "Prod", "--resource", "P", "--yes"]).refuses("RefusedByRule");
    assert_eq!(id_in(&refusal).len(), 40, "{refusal}");
    assert_eq!(world.held("Prod"), "second");

    let refusal = run(api, &["destroy", "Prod", "--yes"]).refuses("RefusedByRule");
    assert!(refusal.contains("1 to delete") && id_in(&refusal).len() == 40, "{refusal}");
    let (has_succeeded, screen) = on_terminal(&world, &["destroy", "Prod"], "y\n");
    assert!(has_succeeded && !screen.contains("--plan"), "{screen}");
    world.check_not_on_record("Prod");

    let refusal = run(api, &["deploy", text(&first), "--yes"]).refuses("RefusedByRule");
    run_as_printed(api, &refusal, "cdkdctl deploy").shows("deployed");
    let refusal = run(api, &["destroy", "Prod", "--yes"]).refuses("RefusedByRule");
    run_as_printed(api, &refusal, "cdkdctl destroy").shows("destroyed");
    assert_eq!(world.parameters("Prod"), [""; 0]);
}

#[test]
fn every_spelling_of_an_assembly_has_the_settings_of_its_app() {
    let world = world();
    let app = App::from(producer("Spelled", &[]));
    for (name, output) in [("spelled", "cdk.out"), ("spelled-build", "build/cdk.out")] {
        let assembly = folder(&world, &format!("{name}/{output}"), &app);
        let home = world.aws.folder().join(name);
        let tags = json!([{ "Key": "team", "Value": "shop" }]);
        fs::write(
            home.join("cdk.json"),
            json!({ "appName": "shop", "output": output, "tags": tags }).to_string(),
        )
        .unwrap();
        let zip = format!("{output}.zip");
        fs::write(home.join(&zip), app.zip()).unwrap();
        let link = world.aws.folder().join(format!("{name}-link"));
        std::os::unix::fs::symlink(&assembly, &link).unwrap();
        let dotted = format!("./{output}/");
        let elsewhere = world.aws.folder();
        let spellings = [
            (home.as_path(), vec![output]),
            (&home, vec![&dotted]),
            (&home, vec!["--app", output]),
            (&home, vec![&zip]),
            (&assembly, vec!["."]),
            (&assembly, vec![]),
            (elsewhere, vec![text(&assembly)]),
            (elsewhere, vec![text(&link)]),
        ];
        for (place, arguments) in spellings {
            let mut command = world.aws.api().cdkdctl().unwrap();
            command.current_dir(place).args(["deploy", "--print"]).args(&arguments);
            let printed = Said::by_running(&mut command).shows(r#""appName":"shop""#);
            assert!(printed.contains(r#""team":"shop""#), "{arguments:?}: {printed}");
        }
    }
}

#[test]
fn readers_in_other_regions_are_named_and_refuse_nothing() {
    let world = world();
    let api = world.aws.api();
    let source = |value: &str| {
        let outputs = json!({ "Size": { "Value": value } });
        Stack::new("ReadSource", &json!({ "Resources": { "P": setting(&json!("p")) }, "Outputs": outputs }))
    };
    world.deploy(source("1"));
    let reads = json!({ "P": setting(&read("ReadSource", "Size", Some("us-east-1"))) });
    world.deploy(Stack::with("ReadFar", &reads).environment(OTHER_REGION));

    run(api, &["uses", "ReadSource"]).shows("ReadFar (eu-west-1) reads the output `Size`");
    let rows: Value = serde_json::from_str(&run(api, &["uses", "ReadSource", "--json"]).shows("[")).unwrap();
    assert_eq!(rows, json!([{ "stack": "ReadFar", "region": "eu-west-1", "output": "Size" }]));
    let (_, screen) = on_terminal(&world, &["destroy", "ReadSource"], "n\n");
    assert!(screen.contains("! ReadFar (eu-west-1) reads 1 output"), "{screen}");

    world.deploy(source("2"));
    run(api, &["status"]).shows(
        "ReadFar (eu-west-1) reads the output `Size` of ReadSource (us-east-1), and still uses an old value",
    );
    let said = run(api, &["destroy", "ReadSource", "--yes"]);
    assert!(said.progress.contains("warning: ReadFar (eu-west-1) reads"), "{}", said.progress);
    said.shows("destroyed");
    run(api, &["status"]).shows(
        "`Size` of ReadSource (us-east-1), but that output does not exist. Deploy the stack that should \
         have the output, or remove the reference to it, or destroy the reading stack if it is no \
         longer needed",
    );
    run(api, &["status", "--json"]).shows("outdatedReads");
    world.destroy("ReadFar");
}

#[test]
fn stacks_of_one_name_in_two_regions_are_destroyed_together() {
    let world = world();
    let api = world.aws.api();
    let stack =
        |id: &str| Stack::with(id, &json!({ "P": setting(&json!(id)) })).property("stackName", json!("Twin"));
    let app = App::from([stack("Near"), stack("Far").environment(OTHER_REGION).after(&["Near"])]);
    let app = folder(&world, "twins", &app);
    run(api, &["deploy", text(&app)]).shows("deployed");
    let destroyed = run(api, &["destroy", "--all", "--yes", "--app", text(&app)]).shows("destroyed");
    let at = |region: &str| destroyed.find(&format!("Twin {region}")).unwrap();
    assert!(at("eu-west-1") < at("us-east-1"), "{destroyed}");
    assert!(!run(api, &["status", "--json"]).shows("[").contains("Twin"));
}

#[test]
fn a_stack_is_described_by_dates_and_constructs_until_it_is_no_longer_managed() {
    let world = world();
    let api = world.aws.api();
    let app = |name: &str, mut resources: Value| {
        resources["Jobs"] = json!({ "Type": "AWS::SQS::Queue" });
        for (id, resource) in resources.as_object_mut().unwrap() {
            resource["Metadata"] = json!({ "aws:cdk:path": format!("Worded/{id}/Resource") });
        }
        folder(&world, name, &App::from(Stack::with("Worded", &resources)))
    };
    let first = app("worded-first", json!({ "Old": setting(&json!("old")) }));
    run(api, &["plan", text(&first), "--expire-in", "3d"]).shows("Expires = \"20");
    run(api, &["deploy", text(&first)]).shows("deployed");

    let second = app("worded-second", json!({ "New": setting(&json!({ "Ref": "Jobs" })) }));
    run(api, &["plan", text(&second)]).shows("+ Worded/New  AWS::SSM::Parameter\n");
    let deployed = run(api, &["deploy", text(&second)]);
    let names_path = |line: &str| line.contains("deleted") && line.contains("Worded/Old");
    assert!(deployed.progress.lines().any(names_path), "{}", deployed.progress);

    run(api, &["destroy", "Worded", "--retain-all", "--yes"])
        .shows("Worded us-east-1: no longer managed, kept in AWS");
}

#[test]
fn a_resource_of_a_producer_outside_of_the_run_is_shown_as_its_construct() {
    let world = world();
    let queue = json!({ "Type": QUEUE, "Metadata": { "aws:cdk:path": "Afar/Jobs/Resource" } });
    let output = json!({ "Value": { "Fn::GetAtt": ["Q", "Arn"] }, "Export": { "Name": "AfarJobs" } });
    world.deploy(Stack::new("Afar", &json!({ "Resources": { "Q": queue }, "Outputs": { "Jobs": output } })));
    world.deploy(Stack::with("Near", &json!({ "P": setting(&json!("nothing yet")) })));
    for (name, value) in [("afar-import", import("AfarJobs")), ("afar-read", read("Afar", "Jobs", None))] {
        let app = folder(&world, name, &Stack::with("Near", &json!({ "P": setting(&value) })).into());
        run(world.aws.api(), &["plan", text(&app)]).shows("${Afar/Jobs.Arn}");
    }
}

#[test]
fn a_destroy_names_constructs_in_whole_lines_and_can_be_repeated_with_the_same_paths() {
    const OUTPUT: &str = "PublishOutputFnGetAttQArn1234ABCD";
    const PATH: &str = "Lab/Data/AConstructWithANameThatIsLongEnoughToFillMostOfALine";
    let world = world();
    let api = world.aws.api();
    let queue = json!({ "Type": QUEUE, "Metadata": { "aws:cdk:path": PATH } });
    let outputs = json!({ OUTPUT: { "Value": { "Fn::GetAtt": ["Q", "Arn"] } } });
    world.deploy(Stack::new("Lab-Data", &json!({ "Resources": { "Q": queue }, "Outputs": outputs })));
    world.deploy(Stack::with("Lab-Api", &json!({ "P": setting(&read("Lab-Data", OUTPUT, None)) })));

    let plan = run(api, &["destroy", "Lab/Data", "--dry-run"]).shows("1 to delete");
    assert!(plan.contains(&format!("reads the ARN of {PATH}, whose resource may be deleted")), "{plan}");
    run(api, &["destroy", "Lab/*", "--yes"]).refuses("work without the app");
    world.destroy("Lab-Api");
    run(api, &["destroy", "Lab/Data", "Lab/Api", "--yes"]).shows("destroyed");
    assert_eq!(world.queues("Lab-Data"), 0);
}

#[test]
fn the_rules_of_a_plain_template_name_their_groups_by_logical_ids() {
    let world = world();
    let group = json!({ "Type": "AWS::EC2::SecurityGroup", "Properties": { "GroupDescription": "a group", "VpcId": { "Ref": "Net" } } });
    let net = json!({ "Type": "AWS::EC2::VPC", "Properties": { "CidrBlock": "10.0.0.0/16" } });
    let mut resources = json!({ "Net": net, "Front": group, "Back": group });
    world.deploy(Stack::with("PlainGroups", &resources));

    resources["Rule"] = json!({ "Type": "AWS::EC2::SecurityGroupIngress", "Properties": {
        "GroupId": { "Ref": "Back" }, "SourceSecurityGroupId": { "Fn::GetAtt": ["Front", "GroupId"] },
        "IpProtocol": "tcp", "FromPort": 5432, "ToPort": 5432,
    } });
    let app = crate::command_line::command::folder(
        &world,
        "plain-groups",
        &Stack::with("PlainGroups", &resources).into(),
    );
    let plan =
        crate::command_line::command::run(world.aws.api(), &["plan", app.to_str().unwrap()]).shows("Front");
    assert!(plan.contains("Back") && !plan.contains("sg-"), "{plan}");
}
