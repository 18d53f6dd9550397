//! `cdkdctl` runs the real command line tool of CDK, and lets it bundle and validate only the stacks that were chosen.

#![cfg(unix)]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use cdkd_core::assembly::source::{Source as _, ZipBytes};
use cdkd_e2e::{Gate, World, world};
use cdkd_fault_proxy::{FaultRule, When};
use cdkd_test_support::{node, workspace};
use serde_json::json;

use crate::command_line::command::{Said, command_in};

const BUCKET: &str = "cdk-hnb659fds-assets-123456789012-us-east-1";

/// A copy of the app in `tests/e2e/cdk`.
struct Project<'w> {
    world: &'w World,
    folder: PathBuf,
}

impl<'w> Project<'w> {
    fn new(world: &'w World, name: &str) -> Self {
        let _exists = world.aws.api().create_bucket(BUCKET);
        let folder = world.aws.folder().join(name);
        fs::create_dir_all(folder.join("node_modules/.bin")).unwrap();
        let tool = workspace::npm_packages_of("tests/e2e/cdk").unwrap().join("aws-cdk/bin/cdk");
        symlink(tool, folder.join("node_modules/.bin/cdk")).unwrap();
        fs::copy(workspace::root().join("tests/e2e/cdk/app.js"), folder.join("app.js")).unwrap();
        let settings =
            json!({ "app": "node app.js", "notices": false, "progress": "events", "assetPrebuild": false });
        fs::write(folder.join("cdk.json"), settings.to_string()).unwrap();
        Self { world, folder }
    }

    /// Runs a command. Returns what it has said, and the runs of the app with what each has bundled.
    fn run(&self, line: &str) -> (Said, String) {
        let log = self.folder.join("log");
        fs::write(&log, "").unwrap();
        let mut command = self.world.aws.api().cdkdctl().unwrap();
        command
            .current_dir(&self.folder)
            .env("PATH", node::path_after(&[]).unwrap())
            .env("AWS_ENDPOINT_URL", self.world.aws.fault_proxy().url())
            .env("NODE_PATH", workspace::npm_packages().unwrap())
            .env("XDG_CACHE_HOME", self.folder.join("cache"))
            .env("CDK_HOME", self.folder.join("home"))
            .envs(
                ["AWS_EC2_METADATA_DISABLED", "CDK_DISABLE_CLI_TELEMETRY", "CDK_DISABLE_VERSION_CHECK"]
                    .map(|variable| (variable, "true")),
            );
        let said = Said::by_running(command.args(line.split(' ')));
        (said, fs::read_to_string(log).unwrap().split_whitespace().collect::<Vec<_>>().join(" "))
    }

    /// Returns what was bundled into the asset whose key a stack has deployed.
    fn built(&self, stack: &str) -> String {
        let api = self.world.aws.api();
        let key = self.world.held(stack);
        let storages = [BUCKET, "cdkd-assets-123456789012-us-east-1"];
        let zip = storages.iter().find_map(|storage| api.get_object(storage, &key).ok().flatten()).unwrap();
        String::from_utf8(ZipBytes::new(&zip).unwrap().document("built").unwrap().unwrap()).unwrap()
    }
}

#[test]
fn faults_of_other_stacks_do_not_stop_the_chosen_ones() {
    let world = world();
    let project = Project::new(&world, "chosen");
    let succeeds = |line: &str, result: &str| {
        let (said, log) = project.run(line);
        assert!(!said.progress.contains("has no effect"), "{}", said.progress);
        said.shows(result);
        log
    };
    // Without an earlier assembly, the dependency is known only after the first run.
    assert_eq!(
        succeeds("deploy ChosenGood --no-notices --progress events", "deployed"),
        "run good run base good"
    );
    assert_eq!([project.built("ChosenGood"), project.built("ChosenBase")], ["good", "base"]);
    assert_eq!(succeeds("diff ChosenGood -e", "ChosenGood"), "run good");

    assert_eq!(succeeds("ls", "ChosenBroken"), "run");
    project.run("deploy cdk.out Chosen-Api").0.refuses("so it lacks the assets of Chosen/Api");
    assert_eq!(succeeds("deploy Chosen-Api", "deployed"), "run api");
    assert_eq!(project.built("Chosen-Api"), "api");
    succeeds("outputs Chosen/Api", "");
    assert_eq!(succeeds("deploy cdk.out Chosen-Api", "unchanged"), "");
    assert_eq!(succeeds("destroy Chosen/* -f", "destroyed"), "run");

    // The key of an asset that was not bundled would be a placeholder.
    assert_eq!(succeeds("deploy ChosenBorrower -e", "deployed"), "run run base");
    assert_eq!(project.built("ChosenBorrower"), "base");
}

#[test]
fn the_hint_for_a_stack_that_was_not_bundled_bundles_it() {
    let world = world();
    let project = Project::new(&world, "unbundled");
    let app = fs::read_to_string(project.folder.join("app.js")).unwrap();
    let (without_faults, _) = app.split_once("cdk.Annotations").unwrap();
    fs::write(project.folder.join("app.js"), without_faults).unwrap();

    project.run("diff ChosenBase").0.shows("ChosenBase");
    let refusal = project.run("diff cdk.out Chosen/*").0.refuses("only ChosenBase was bundled");
    project.run(&command_in(&refusal, "cdkdctl synth").join(" ")).0.shows("");
    project.run("diff cdk.out Chosen/*").0.shows("Chosen-Api");
}

#[test]
fn faults_of_the_chosen_stacks_refuse_them() {
    let world = world();
    let project = Project::new(&world, "faulty");
    // CDK does not know this name, so the app is listed before its stack is bundled.
    let said = project.run("deploy Prod-Bad").0.refuses("SynthesisFailed");
    assert!(said.contains("the app reported errors"), "{said}");
    project.run("deploy ChosenBroken").0.refuses("this cannot be bundled here");
    for stack in ["Prod-Bad", "ChosenBroken"] {
        world.check_not_on_record(stack);
    }
}

#[test]
fn no_command_overwrites_an_assembly_that_is_being_deployed() {
    let world = world();
    let project = Project::new(&world, "locked");
    let gate =
        Gate::for_all(&world, FaultRule::on("s3", "PutObject").resource("cdkd-uploads-*"), When::Before);

    std::thread::scope(|scope| {
        let planning = scope.spawn(|| project.run("diff ChosenBase").0);
        gate.wait();
        project.run("ls").0.shows("ChosenBase");
        project.run("synth ChosenBase").0.refuses("currently reading");
        drop(gate);
        planning.join().unwrap().shows("ChosenBase");
    });
    project.run("diff cdk.out ChosenBase").0.shows("ChosenBase");
}
