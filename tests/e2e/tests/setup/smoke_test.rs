//! The script with which the release workflow starts its programs tells working ones from others.

#![cfg(unix)]

use std::path::Path;
use std::process::{Command, Output};

use cdkd_test_support::{FUNCTIONS, Package, local_program, workspace};

fn smoke_test(kind: &str, path: &Path) -> Output {
    let mut python = Command::new(workspace::python().unwrap());
    python.arg(workspace::root().join("infra/smoke_test.py")).arg(kind).arg(path).output().unwrap()
}

#[test]
fn each_function_answers_an_event() {
    let output = smoke_test("functions", &Package::local().unwrap().folder().unwrap());

    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stdout).lines().count(), FUNCTIONS.len());
}

#[test]
fn the_command_has_to_send_a_request() {
    let output = smoke_test("command", &local_program("cdkdctl").unwrap());
    assert!(output.status.success(), "{output:?}");

    let silent = smoke_test("command", Path::new("/usr/bin/false"));
    assert!(String::from_utf8_lossy(&silent.stderr).contains("has made 0 requests"), "{silent:?}");
}
