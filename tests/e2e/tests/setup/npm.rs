//! The npm packages work from their tarballs, without a registry and without scripts.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use cdkd_build::{Package, local_program, npm_tarballs};
use cdkd_e2e::{App, Stack, setting};
use cdkd_test_support::{LocalAws, Options, node, workspace};
use serde_json::json;

#[test]
fn npx_installs_cdkd_and_deploys_an_app() {
    let aws = LocalAws::start(&Options { bare: true, ..Options::default() }).unwrap();
    let [package, out, project] = ["package", "tarballs", "project"].map(|name| aws.folder().join(name));
    Package::local().unwrap().write(&package).unwrap();
    let tarballs = npm_tarballs(&local_program("cdkdctl").unwrap(), &package, &out).unwrap();
    fs::create_dir(&project).unwrap();
    fs::write(project.join("package.json"), "{}").unwrap();
    let app = App::from(Stack::with("Launched", &json!({ "P": setting(&json!("live")) })));
    fs::write(project.join("app.zip"), app.zip()).unwrap();

    let run = |program: &str, arguments: &[&str]| {
        let mut command = aws.api().cdkdctl_at(Path::new(program));
        command.env("PATH", node::path_after(&[]).unwrap()).arg("--offline");
        command
            .env("npm_config_cache", aws.folder().join("cache"))
            .args(arguments)
            .current_dir(&project)
            .output()
            .unwrap()
    };
    let tarballs = tarballs.iter().map(|path| path.to_str().unwrap());
    for (program, arguments) in [
        ("npm", ["install", "--ignore-scripts", "--no-audit"].into_iter().chain(tarballs).collect()),
        ("npx", vec!["--no", "--", "cdkdctl", "install", "--yes"]),
        ("npx", vec!["--no", "--", "cdkdctl", "deploy", "app.zip"]),
    ] {
        let output = run(program, &arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }
    let record = aws
        .api()
        .get_object("cdkd-state-123456789012", "cdkd/Launched/us-east-1/state.json")
        .unwrap()
        .unwrap();
    let record: serde_json::Value = serde_json::from_slice(&record).unwrap();
    let name = record["resources"]["P"]["physicalId"].as_str().unwrap();
    assert_eq!(aws.api().parameter(name).unwrap().unwrap()["Value"], "live");
    assert_eq!(run("npx", &["--no", "--", "cdkdctl", "no-such-command"]).status.code(), Some(2));
}

#[test]
fn the_program_gets_one_interrupt_with_and_without_a_terminal() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("launcher-{}", std::process::id()));
    let modules = folder.join("node_modules");
    let node = node::program().unwrap();
    let platform =
        Command::new(&node).args(["-p", "`${process.platform}-${process.arch}`"]).output().unwrap();
    let package = format!("cdkdctl-{}", String::from_utf8_lossy(&platform.stdout).trim());
    for name in [&package, "cdkdctl-functions"] {
        fs::create_dir_all(modules.join(name)).unwrap();
        fs::write(modules.join(name).join("package.json"), "{}").unwrap();
    }
    // Python stands in for the program, and ends with the number of its interrupts.
    let python = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().unwrap();
    let python = String::from_utf8(python.stdout).unwrap();
    std::os::unix::fs::symlink(python.trim(), modules.join(package).join("cdkdctl")).unwrap();
    let launcher = folder.join("cdkdctl.js");
    fs::copy(workspace::root().join("infra/npm/cdkdctl.js"), &launcher).unwrap();
    let driver = workspace::root().join("tests/e2e/tests/setup/npm/interrupt.py");
    for way in ["terminal", "signal"] {
        let output =
            Command::new(python.trim()).arg(&driver).arg(way).args([&node, &launcher]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), "1", "{way}: {output:?}");
    }
    fs::remove_dir_all(folder).unwrap();
}
