//! `cdkdctl verify` runs against the emulator as against a real account.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use std::process::{Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use cdkd_test_support::{ACCOUNT, LocalAws, Options, REGION};

fn verify(aws: &LocalAws, arguments: &[&str]) -> Output {
    command(aws, arguments).output().unwrap()
}

fn command(aws: &LocalAws, arguments: &[&str]) -> Command {
    let mut command = aws.api().cdkdctl().unwrap();
    command.arg("verify").args(arguments).env("CDKD_PACKAGE", aws.folder()).current_dir(aws.folder());
    command
}

#[test]
fn the_sample_apps_live_and_leave_nothing() {
    let aws = LocalAws::start(&Options::default()).unwrap();
    cdkd_build::samples::write(aws.folder()).unwrap();
    aws.api().create_bucket(&format!("cdk-hnb659fds-assets-{ACCOUNT}-{REGION}")).unwrap();
    let output = verify(
        &aws,
        &["--stack-prefix", "Try", "--yes", "--only", "webapp,stopped,compared,references,assets,literals"],
    );
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("resources: queues, topics"), "{output:?}");
    let report = std::fs::read_to_string(aws.folder().join("cdkd-verify.md")).unwrap();
    for scenario in ["webapp", "stopped", "compared", "references", "assets"] {
        let row = report.lines().find(|line| line.contains(&format!("{scenario}: passed"))).unwrap();
        assert_eq!(
            row.matches(" s").count() - usize::from(scenario == "stopped"),
            4,
            "a duration for each step: {row}"
        );
    }
    assert!(report.contains("literals: passed") && !report.contains(ACCOUNT), "{report}");
    let recorded =
        |prefix: &str| aws.api().list_objects(aws.state_bucket(), &format!("cdkd/{prefix}")).unwrap();
    assert_eq!(recorded("Try"), [""; 0]);

    // Ctrl-C stops the run, and what it has made is destroyed.
    let arguments = ["--stack-prefix", "Stop", "--yes", "--only", "webapp"];
    let interrupted = command(&aws, &arguments).stdout(Stdio::piped()).spawn().unwrap();
    let began = Instant::now();
    while !recorded("Stop").iter().any(|key| key.ends_with("/state.json")) {
        assert!(began.elapsed() < Duration::from_mins(1), "no stack is deployed");
        sleep(Duration::from_millis(50));
    }
    // A second command would destroy the stacks of the first.
    let second = verify(&aws, &arguments);
    assert!(
        String::from_utf8_lossy(&second.stderr).contains("exist already: Stop-webapp-WebApp"),
        "{second:?}"
    );
    let sent = Command::new("kill").args(["-INT", &interrupted.id().to_string()]).status().unwrap();
    assert!(sent.success());
    let output = interrupted.wait_with_output().unwrap();
    let shown = String::from_utf8(output.stdout).unwrap();
    assert!(!output.status.success() && shown.contains("interrupted"), "{shown}");
    assert_eq!(recorded("Stop"), [""; 0]);
}

#[test]
fn what_is_wrong_is_told_before_anything_is_made() {
    let aws = LocalAws::start(&Options { bare: true, ..Options::default() }).unwrap();
    let table = [
        (&["--stack-prefix", "1x", "--yes"][..], "first a letter"),
        (&["--stack-prefix", "Try", "--yes", "--only", "nothing"], "there is no scenario `nothing`"),
        (&["--stack-prefix", "Try", "--yes", "--only", "webapp"], "cdkd is not installed"),
    ];
    for (arguments, expected) in table {
        let output = verify(&aws, arguments);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && said.contains(expected), "{said}");
    }
}
