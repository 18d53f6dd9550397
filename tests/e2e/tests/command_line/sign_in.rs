//! `cdkdctl` signs in as the AWS CLI does, and says why it cannot.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use cdkd_e2e::{World, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{ACCOUNT, Query, workspace};
use serde_json::json;

use crate::command_line::command::Said;

/// Returns `cdkdctl status` with these profiles, and without credentials in the environment.
fn status(world: &World, profiles: &str) -> Command {
    let config = world.aws.folder().join("profiles");
    fs::write(&config, profiles).unwrap();
    let mut command = world.aws.api().cdkdctl().unwrap();
    command
        .args(["status", "--profile", "person"])
        .env("AWS_CONFIG_FILE", config)
        .env("HOME", world.aws.folder());
    command.env("AWS_ENDPOINT_URL", world.aws.fault_proxy().url()).env_remove("AWS_ACCESS_KEY_ID");
    command
}

#[test]
fn a_role_is_assumed_with_the_code_of_an_mfa_device() {
    let world = world();
    let api = world.aws.api();
    let trust = json!({ "Statement": [{ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "AWS": "*" } }] });
    api.query(
        Query::Iam,
        "CreateRole",
        &[("RoleName", "mfa"), ("AssumeRolePolicyDocument", &trust.to_string())],
    )
    .unwrap();
    let all = json!({ "Statement": [{ "Effect": "Allow", "Action": "*", "Resource": "*" }] }).to_string();
    world.change_settings(&json!({ "iam_delay": 0 }));
    api.query(
        Query::Iam,
        "PutRolePolicy",
        &[("RoleName", "mfa"), ("PolicyName", "all"), ("PolicyDocument", &all)],
    )
    .unwrap();
    let profiles = format!(
        "[profile keys]\naws_access_key_id = {ACCOUNT}\naws_secret_access_key = test\n\
         [profile person]\nsource_profile = keys\nrole_arn = arn:aws:iam::{ACCOUNT}:role/mfa\nmfa_serial = device-of-person\n"
    );
    let with_code = |code: &str| {
        let file = world.aws.folder().join("code");
        fs::write(&file, code).unwrap();
        Said::by_running(status(&world, &profiles).stdin(File::open(file).unwrap()))
    };
    let assume = |code: &str| {
        FaultRule::on("sts", "AssumeRole").body(&format!("SerialNumber=device-of-person&TokenCode={code}"))
    };
    let _wrong = world.rule(assume("000000").answer(403, "AccessDenied", "the code is wrong"));
    let right = world.rule(assume("123456").delay_before(std::time::Duration::ZERO));
    with_code("").refuses("no MFA code was entered for device-of-person");
    with_code("000000\n").refuses("the code is wrong");
    with_code("123456\r\n").shows("");
    assert_eq!(right.fired(), 1);
}

#[test]
fn a_line_of_a_profile_that_cannot_be_read_is_named() {
    let world = world();
    let keys = format!("  aws_access_key_id = {ACCOUNT}\n  aws_secret_access_key = test\n");
    let with = |profiles: &str| {
        Said::by_running(
            status(&world, profiles)
                .env("AWS_REGION", "")
                .env("AWS_MAX_ATTEMPTS", "")
                .env("AWS_EC2_METADATA_DISABLED", "true"),
        )
    };

    let said = with(&format!("[profile person]\n{keys}  region = us-east-1\n[profile other]\nhunter2\n"));
    assert!(said.progress.contains("profiles, line 6 is ignored") && !said.progress.contains("hunter2"));
    said.shows("");

    with(&format!("[profile person]\n{keys}  region us-east-1\n")).refuses("profiles, line 4");
    with(&format!("[profile person]\n{keys}  region = \"us-east-1\"\n"))
        .refuses("profiles, line 4 has the region in quotes");
    with(&format!("[profile person]\nregion = us-east-1\n[profile other\n{keys}"))
        .refuses("profiles, line 3");
}

#[test]
fn a_process_may_take_its_time_for_credentials_and_its_error_is_told() {
    let world = world();
    let credentials = world.aws.folder().join("credentials.json");
    fs::write(
        &credentials,
        json!({ "Version": 1, "AccessKeyId": ACCOUNT, "SecretAccessKey": "test" }).to_string(),
    )
    .unwrap();
    let with = |process: &str| {
        Said::by_running(&mut status(&world, &format!("[profile person]\ncredential_process = {process}\n")))
    };
    // The SDK would give up after five seconds.
    with(&format!("sleep 6 && cat {}", credentials.display())).shows("");
    with("echo the vault is sealed >&2 && false").refuses("the vault is sealed");
}

#[test]
fn the_session_of_aws_login_is_used() {
    let world = world();
    let session = format!("arn:aws:iam::{ACCOUNT}:user/person");
    let profiles = format!("[profile person]\nlogin_session = {session}\n");
    Said::by_running(&mut status(&world, &profiles)).refuses("aws --profile person login");
    // The cache also has a key to renew the session, which any key of this kind stands for.
    let server =
        fs::read_to_string(workspace::root().join("tests/e2e/tests/command_line/sign_in/server.pem"))
            .unwrap();
    let token = json!({
        "accessToken": { "accessKeyId": ACCOUNT, "secretAccessKey": "test", "sessionToken": "", "accountId": ACCOUNT, "expiresAt": "2999-01-01T00:00:00Z" },
        "tokenType": "aws_sigv4", "refreshToken": "r", "idToken": "i", "clientId": "c", "dpopKey": server,
    });
    let cache = world.aws.folder().join(".aws/login/cache");
    fs::create_dir_all(&cache).unwrap();
    fs::write(
        cache.join(format!("{}.json", cdkd_core::digest::Digest::compute(session.as_bytes()))),
        token.to_string(),
    )
    .unwrap();
    Said::by_running(&mut status(&world, &profiles)).shows("");
}

#[test]
fn the_authorities_of_a_ca_bundle_are_trusted() {
    let world = world();
    let folder = workspace::root().join("tests/e2e/tests/command_line/sign_in");
    let mut server = Command::new(workspace::python().unwrap());
    server
        .arg(folder.join("tls_server.py"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut server = server.spawn().unwrap();
    let port = BufReader::new(server.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let with = |bundle: &str| {
        let mut command = world.aws.api().cdkdctl().unwrap();
        command
            .arg("status")
            .env("AWS_ENDPOINT_URL", format!("https://127.0.0.1:{port}"))
            .env("AWS_MAX_ATTEMPTS", "1");
        Said::by_running(command.env("AWS_CA_BUNDLE", bundle).current_dir(&folder))
    };
    with("authority.pem").refuses("over TLS");
    with("").refuses("AWS_CA_BUNDLE");
    with("missing.pem").refuses("the CA bundle `missing.pem` cannot be used");
    with("tls_server.py").refuses("it has no certificate");
    server.wait().unwrap();
}
