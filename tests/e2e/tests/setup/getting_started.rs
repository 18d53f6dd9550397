//! Follows `docs/getting-started/first-deploy.md`: writes its files, runs its commands as they are written, and compares their output.

#![cfg(unix)]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use cdkd_e2e::World;
use cdkd_test_support::{Archive, Json, Options, console, local_program, node, workspace};
use serde_json::json;

/// A shell in which a reader types the commands.
struct Shell<'w> {
    world: &'w World,
    programs: PathBuf,
    folder: PathBuf,
}

impl<'w> Shell<'w> {
    fn new(world: &'w World) -> Self {
        let programs = world.aws.folder().join("programs");
        // The packages of the sample apps take the place of a download.
        let npm =
            format!("#!/bin/sh\nln -s '{}' node_modules\n", workspace::npm_packages().unwrap().display());
        Archive::default().executable("npm", npm.into_bytes()).unpack(&programs).unwrap();
        let cdk = workspace::npm_packages_of("tests/e2e/cdk").unwrap().join("aws-cdk/bin/cdk");
        symlink(cdk, programs.join("cdk")).unwrap();
        symlink(local_program("cdkdctl").unwrap(), programs.join("cdkdctl")).unwrap();
        Self { world, programs, folder: world.aws.folder().to_owned() }
    }

    /// Returns all that a command has printed.
    fn run(&mut self, line: &str) -> String {
        if let Some(folder) = line.strip_prefix("cd ") {
            self.folder.push(folder);
            return String::new();
        }
        let path = node::path_after(&[&self.programs]).unwrap();
        let mut shell = self.world.aws.api().cdkdctl_at(Path::new("/bin/sh"));
        shell.env_remove("CDK_REQUIRE_APPROVAL");
        shell.args(["-c", &format!("{line} 2>&1")]).current_dir(&self.folder).env("PATH", path);
        shell.env("CDK_HOME", self.programs.join("home")).env("CDK_NOTICES", "false");
        for variable in
            ["AWS_EC2_METADATA_DISABLED", "CDK_DISABLE_CLI_TELEMETRY", "CDK_DISABLE_VERSION_CHECK"]
        {
            shell.env(variable, "true");
        }
        let output = shell.output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "`{line}` has failed: {printed}");
        printed
    }
}

#[test]
fn the_commands_of_the_page_work_as_they_are_written() {
    let world = World::start(Options::default());
    let api = world.aws.api();
    let mut shell = Shell::new(&world);
    let page = fs::read_to_string(workspace::root().join("docs/getting-started/first-deploy.md")).unwrap();
    let mut timeouts = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        if let Some(file) = block.strip_prefix("js\n// ") {
            let (name, content) = file.split_once('\n').unwrap();
            fs::write(shell.folder.join(name), content).unwrap();
            continue;
        }
        console::follow(block, |command| shell.run(command));
        let queues = api.json(Json::Sqs, "ListQueues", &json!({ "QueueNamePrefix": "HelloStack" })).unwrap();
        let queue = queues["QueueUrls"][0].as_str().map(|url| api.queue(url).unwrap().unwrap());
        timeouts.push(queue.map(|queue| queue["VisibilityTimeout"].clone()));
    }
    assert_eq!(json!(timeouts), json!([null, "30", "90", "30", null]));
}
