//! The README says that the command line of AWS is enough for a deploy. This test runs its commands as they are written.

#![cfg(unix)]

use std::path::Path;
use std::{env, fs};

use cdkd_e2e::World;
use cdkd_test_support::{Json, Options, cdk, workspace};
use serde_json::{Value, json};

#[test]
fn the_command_line_of_aws_deploys_an_app() {
    let world = World::start(Options::default());
    let api = world.aws.api();
    let folder = world.aws.folder().join("app");
    let assembly = cdk::assembly(&workspace::root().join("tests/apps/secret/cdk.out")).unwrap();
    assembly.unpack(&folder.join("cdk.out")).unwrap();

    let readme = fs::read_to_string(workspace::root().join("README.md")).unwrap();
    let commands = readme.split("```").find(|block| block.starts_with("\n$ aws ")).unwrap();
    let script = commands.replace("\n$ ", "\n");
    let path = format!("{}:{}", workspace::python_tool("").display(), env::var("PATH").unwrap());

    let mut shell = api.cdkdctl_at(Path::new("/bin/sh"));
    shell.env_remove("CDK_REQUIRE_APPROVAL");
    shell.args(["-ec", &script]).current_dir(&folder).env("PATH", path);
    shell.env("AWS_DEFAULT_REGION", api.region()).env("AWS_EC2_METADATA_DISABLED", "true");
    let output = shell.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    // The response of the last command follows the progress of the upload.
    let printed = String::from_utf8(output.stdout).unwrap();
    let started: Value = printed[printed.rfind('{').unwrap()..].parse().unwrap();
    let outcome = api.wait(started["executionArn"].as_str().unwrap()).unwrap();
    assert!(outcome.succeeded(), "{outcome}");

    let listed = api.json(Json::SecretsManager, "ListSecrets", &json!({})).unwrap();
    assert_eq!(listed["SecretList"].as_array().unwrap().len(), 1, "{listed}");
}
