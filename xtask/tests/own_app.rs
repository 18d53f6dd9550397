//! `cargo xtask local cdkdctl` deploys the apps of users, from a shell that is set up for a real account.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use cdkd_build::BUILT_PROGRAMS;
use cdkd_test_support::{Archive, console, local_program, node, workspace};
use serde_json::{Value, json};

/// A shell in a clone of the repository, with an emulator of its own.
struct Shell {
    folder: PathBuf,
    /// Stands for AWS and for the user's proxy. Nothing may connect to it.
    outside: TcpListener,
}

impl Shell {
    fn new(name: &str) -> Self {
        let folder = workspace::target().join(format!("own-app/{name}-{}", std::process::id()));
        let packages = workspace::npm_packages().unwrap();
        let cdk = workspace::npm_packages_of("tests/e2e/cdk").unwrap().join("aws-cdk/bin/cdk");

        // The packages of the sample apps take the place of a download.
        let npm = format!("#!/bin/sh\nln -s '{}' \"$3/node_modules\"\n", packages.display());
        let cargo = format!("#!/bin/sh\nshift\nexec '{}' \"$@\"\n", env!("CARGO_BIN_EXE_xtask"));
        let programs = Archive::default().executable("npm", npm.into()).executable("cargo", cargo.into());
        programs.unpack(&folder.join("programs")).unwrap();
        symlink(cdk, folder.join("programs/cdk")).unwrap();

        fs::create_dir(folder.join("target")).unwrap();
        for name in ["docs", "xtask"] {
            symlink(workspace::root().join(name), folder.join(name)).unwrap();
        }

        let outside = TcpListener::bind("127.0.0.1:0").unwrap();
        outside.set_nonblocking(true).unwrap();
        Self { folder, outside }
    }

    /// Returns all that a command has printed, and whether it has succeeded.
    fn try_run(&self, line: &str) -> (String, bool) {
        let path = node::path_after(&[&self.folder.join("programs")]).unwrap();
        let outside = format!("http://{}", self.outside.local_addr().unwrap());

        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &format!("{line} 2>&1")]).current_dir(&self.folder);
        shell.env("PATH", path).env("HOME", &self.folder).env_remove("XDG_CACHE_HOME");
        shell.env("XTASK_LOCAL_FOLDER", self.folder.join("target/local"));
        shell.env(BUILT_PROGRAMS, local_program("cdkdctl").unwrap().with_file_name(""));
        for name in
            ["AWS_PROFILE", "CDK_PROFILE", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]
        {
            shell.env(name, "production");
        }
        for name in ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_STS", "HTTPS_PROXY", "https_proxy", "http_proxy"] {
            shell.env(name, &outside);
        }

        let output = shell.env_remove("NO_PROXY").env_remove("no_proxy").output().unwrap();
        (String::from_utf8(output.stdout).unwrap(), output.status.success())
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        let (printed, has_succeeded) = self.try_run(line);
        assert!(has_succeeded, "`{line}` has failed: {printed}");
        printed
    }

    /// Asks Lambda itself, in the account and the region of the last command.
    fn invoke(&self, function: &str) -> Value {
        self.run(&format!("target/local/bin/aws lambda invoke --function-name {function} response.json"));
        serde_json::from_slice(&fs::read(self.folder.join("response.json")).unwrap()).unwrap()
    }

    fn check_nothing_has_left(&self) {
        assert!(self.outside.accept().is_err(), "a request was not sent to the emulator");
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        self.try_run("cargo xtask local down");
        if !std::thread::panicking() {
            fs::remove_dir_all(&self.folder).unwrap();
        }
    }
}

#[test]
fn the_commands_of_the_page_about_your_app_work_as_they_are_written() {
    let shell = Shell::new("page");
    let page = fs::read_to_string(workspace::root().join("docs/getting-started/try-your-app.md")).unwrap();

    let mut failed = Vec::new();
    for block in page.split("```").skip(1).step_by(2).filter(|block| block.starts_with("console")) {
        console::follow(block, |command| {
            let (printed, has_succeeded) = shell.try_run(command);
            if !has_succeeded {
                failed.push(command.to_owned());
            }
            printed
        });
    }

    assert_eq!(failed, ["cargo xtask local cdkdctl deploy target/hello -c greeting=Hey -c queue=jobs"]);
    assert!(shell.run("cargo xtask local status").contains(r#""up": false"#));
    shell.run("test ! -e target/local/bin/aws");
    shell.check_nothing_has_left();
}

#[test]
fn your_app_deploys_as_it_is_with_stages_in_two_accounts_and_its_lookups() {
    let shell = Shell::new("stages");
    shell.run("cp -R xtask/tests/stages app");
    shell.run("npm install --prefix app");
    shell.run("cargo xtask local cdkdctl deploy app 'Dev/*' 'Prod/*' --yes");

    let dev = shell.invoke("api");
    assert_eq!([&dev[0], &dev[1]], ["Dev", "arn:aws:lambda:eu-west-1:111122223333:function:api"]);
    assert!(dev[2].as_str().unwrap().starts_with("https://"), "{dev}");
    let records = shell.run("target/local/bin/aws route53 list-resource-record-sets --hosted-zone-id Z0DEV");
    assert_eq!(records.matches("CNAME").count(), 3, "{records}");

    assert!(shell.run("cargo xtask local cdkdctl status").contains("`--profile 444455556666`"));
    shell.run("cargo xtask local cdkdctl resources Prod/Shop");
    assert_eq!(shell.invoke("api")[1], json!("arn:aws:lambda:eu-central-1:444455556666:function:api"));

    // The availability zones of `Prod` were looked up in the emulator, so they must not be saved for the real account.
    shell.run("cmp xtask/tests/stages/cdk.context.json app/cdk.context.json");

    let again = shell.run("cargo xtask local cdkdctl deploy app/cdk.out 'Dev/*' 'Prod/*'");
    assert_eq!(again.matches(": unchanged").count(), 2, "{again}");

    shell.run("cargo xtask local cdkdctl destroy app 'Dev/*' --yes");
    assert!(!shell.run("target/local/bin/aws lambda list-functions").contains("function:api"));
    shell.check_nothing_has_left();
}
