//! `cdkdctl` starts an app without the CDK CLI only while that gives the assembly of `cdk synth`.

#![cfg(unix)]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use cdkd_e2e::{World, world};
use cdkd_test_support::init_app::{InitApp, Runner};
use cdkd_test_support::workspace;
use serde_json::json;

use crate::command_line::command::Said;
use crate::command_line::standby::read_assembly;

struct Project<'w> {
    app: InitApp<'w>,
    variables: BTreeMap<&'static str, &'static str>,
    arguments: Vec<&'static str>,
}

impl<'w> Project<'w> {
    fn new(world: &'w World, name: &str) -> Self {
        let app = InitApp::create(&world.aws, name, Runner::Tsx).unwrap();
        app.save("app.js", include_str!("../../cdk/recorded.js")).unwrap();
        app.change_settings(|settings| settings["app"] = json!("node app.js")).unwrap();

        let project = Self { app, variables: [("CDK_VALIDATION", "false")].into(), arguments: Vec::new() };
        assert_eq!(project.deploy().1, "cli");
        project
    }

    fn run(&self, mut command: Command, words: [&str; 2]) -> Said {
        Said::by_running(command.args(words).args(&self.arguments).envs(&self.variables))
    }

    /// Returns what a deploy says before its upload, and who has started the app.
    fn deploy(&self) -> (Said, String) {
        self.app.save("starts", "").unwrap();
        let said = self.run(self.app.cdkdctl().unwrap(), ["deploy", "--print"]);
        (said, fs::read_to_string(self.app.folder.join("starts")).unwrap().trim().to_owned())
    }

    /// Deploys once for each of the expected starts, and compares the assemblies with that of `cdk synth`.
    #[track_caller]
    fn check(&self, expected: &[&str]) {
        let folder = self.app.folder.join("cdk.out");
        let mut assemblies = Vec::new();
        for expected in expected {
            let (said, starts) = self.deploy();
            said.shows("start-execution");
            assert_eq!(starts, *expected);
            assemblies.push(read_assembly(&folder));
        }

        self.run(self.app.cdk().unwrap(), ["synth", "--quiet"]).shows("");
        assert!(assemblies.iter().all(|assembly| *assembly == read_assembly(&folder)));
    }

    /// Gives the app a copy of the CLI at a path of its own, which calls itself by this version.
    fn install_cli(&self, version: &str) {
        let packages = self.app.folder.join("node_modules");
        if let Ok(shared) = packages.read_link() {
            fs::remove_file(&packages).unwrap();
            fs::create_dir_all(packages.join(".bin")).unwrap();
            workspace::run(Command::new("cp").arg("-r").arg(shared.join("aws-cdk")).arg(&packages)).unwrap();
            symlink(shared.join("aws-cdk-lib"), packages.join("aws-cdk-lib")).unwrap();
            symlink("../aws-cdk/bin/cdk", packages.join(".bin/cdk")).unwrap();
        }
        let manifest = json!({ "name": "aws-cdk", "version": version });
        self.app.save("node_modules/aws-cdk/package.json", &manifest.to_string()).unwrap();
    }
}

#[test]
fn a_change_of_any_input_gives_the_assembly_of_cdk_synth() {
    const RECORDED_AGAIN: &[&str] = &["cli", "direct"];
    let world = world();
    let mut project = Project::new(&world, "Inputs");

    project.variables.insert("WORD", "only the app reads this");
    project.check(&["direct"]);

    project.app.change_settings(|settings| settings["context"]["size"] = json!(2)).unwrap();
    project.check(RECORDED_AGAIN);
    for file in ["cdk.context.json", "../tmp/.cdk.json", "package-lock.json"] {
        project.app.save(file, r#"{"context": {"colour": "green"}}"#).unwrap();
        project.check(RECORDED_AGAIN);
    }

    project.arguments = vec!["-c", "token=hunter2", "--no-path-metadata"];
    project.check(RECORDED_AGAIN);
    for (name, value) in
        [("CDK_ASSET_METADATA", "false"), ("AWS_REGION", "eu-west-1"), ("AWS_ACCESS_KEY_ID", "222222222222")]
    {
        project.variables.insert(name, value);
        project.check(RECORDED_AGAIN);
    }
    for value in ["word=hunter2", "word=b"] {
        project.arguments.clear();
        project.variables.insert("CDKCONTEXT", value);
        project.check(RECORDED_AGAIN);
    }
    for version in ["2.1150.0", "2.1151.0"] {
        project.install_cli(version);
        project.check(RECORDED_AGAIN);
    }

    let recordings = read_assembly(&project.app.folder.join("../tmp/.cache/cdkd"));
    let recordings = String::from_utf8(recordings.into_values().flatten().collect()).unwrap();
    assert!(recordings.contains("green") && !recordings.contains("hunter2") && !recordings.contains("AWS_"));
}

#[test]
fn lookups_errors_builds_and_plugins_are_left_to_the_cli() {
    let world = world();
    let mut project = Project::new(&world, "Faults");

    for (fault, text, expected) in
        [("exception", "this is broken", "direct"), ("error", "this is refused", "direct cli")]
    {
        project.variables.insert("FAULT", fault);
        let (said, starts) = project.deploy();
        said.refuses(text);
        assert_eq!(starts, expected);
    }

    // CDK would find its old report.
    fs::remove_dir_all(project.app.folder.join("cdk.out")).unwrap();
    project.variables.remove("FAULT");
    project.check(&["cli"]);
    project.variables.insert("FAULT", "lookup");
    project.check(&["direct cli cli", "cli", "direct"]);

    project.app.save("plugin.js", "module.exports = { version: '1' };").unwrap();
    for mut settings in
        [json!({ "build": "true" }), json!({ "plugin": [project.app.folder.join("plugin.js")] })]
    {
        settings["app"] = json!("node app.js");
        project.app.save("cdk.json", &settings.to_string()).unwrap();
        project.check(&["cli", "cli"]);
    }
}
