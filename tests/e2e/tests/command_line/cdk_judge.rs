//! A command of CDK changes no stack that the real `cdk` leaves alone. Both tools get the same lines, in accounts of their own.

#![cfg(unix)]

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::{fs, thread};

use cdkd_e2e::World;
use cdkd_test_support::{Api, Json, Options, Package, local_program, node, workspace};
use serde_json::{Value, json};

struct Tool {
    program: PathBuf,
    folder: PathBuf,
    home: Api,
    sandbox: Api,
    variables: [(&'static str, PathBuf); 4],
}

fn real_cdk() -> PathBuf {
    workspace::npm_packages_of("tests/e2e/cdk").unwrap().join("aws-cdk/bin/cdk")
}

fn parameters(api: &Api) -> Vec<Value> {
    let mut parameters = Vec::new();
    let mut request = json!({ "Path": "/judged" });
    loop {
        let mut page = api.json(Json::Ssm, "GetParametersByPath", &request).unwrap();
        parameters.append(page["Parameters"].as_array_mut().unwrap());

        let Some(token) = page["NextToken"].as_str() else { return parameters };
        request["NextToken"] = json!(token);
    }
}

impl Tool {
    fn new(world: &World, program: PathBuf, home: &str, sandbox: &str) -> Self {
        let folder = world.aws.folder().join(home);
        fs::create_dir_all(folder.join("node_modules/.bin")).unwrap();
        symlink(real_cdk(), folder.join("node_modules/.bin/cdk")).unwrap();
        fs::write(folder.join("app.js"), include_str!("../../cdk/judged.js")).unwrap();
        fs::create_dir(folder.join("web")).unwrap();
        fs::write(folder.join("web/manifest.json"), r#"{"name": "Shop", "version": "1.0.0"}"#).unwrap();

        let profile = |name, account| {
            format!("[{name}]\naws_access_key_id = {account}\naws_secret_access_key = test\n")
        };
        fs::write(folder.join("profiles"), profile("home", home) + &profile("sandbox", sandbox)).unwrap();
        fs::write(
            folder.join("profiles.ini"),
            include_str!("../../cdk/profiles.ini").replace("SANDBOX", sandbox),
        )
        .unwrap();

        let variables = [
            ("PATH", node::path_after(&[]).unwrap().into()),
            ("NODE_PATH", workspace::npm_packages().unwrap()),
            ("HOME", folder.clone()),
            ("AWS_SHARED_CREDENTIALS_FILE", folder.join("profiles")),
        ];
        let api = world.aws.api();
        let by_hand = json!({ "Name": "/imported", "Type": "String", "Value": "by hand" });
        api.for_account(home).json(Json::Ssm, "PutParameter", &by_hand).unwrap();
        fs::write(folder.join("imported.json"), r#"{"Imported": {"Name": "/imported"}}"#).unwrap();
        Self { program, folder, home: api.for_account(home), sandbox: api.for_account(sandbox), variables }
    }

    /// Asks Systems Manager for the revision of each stack.
    fn picture(&self) -> BTreeMap<String, String> {
        let mut revisions = BTreeMap::new();
        for (api, account) in [(&self.home, ""), (&self.sandbox, "@sandbox")] {
            for (region, mark) in [("us-east-1", ""), ("eu-west-1", "@eu")] {
                for parameter in parameters(&api.in_region(region)) {
                    let stack = parameter["Name"].as_str().unwrap().trim_start_matches("/judged/");
                    revisions.insert(format!("{stack}{account}{mark}"), parameter["Value"].to_string());
                }
            }
        }
        revisions
    }

    /// Returns the outcome in the words of the table, and what the tool has printed.
    fn run(&self, revision: usize, line: &str) -> (String, String) {
        // The tool takes the place of the shell, so it has the process id that is in the lock.
        let script = r#"[ -z "$STALE_LOCK" ] || echo $$ > "cdk.out/$STALE_LOCK"; exec "$0" "$@""#;
        let mut command = self.home.cdkdctl_at("/bin/sh".as_ref());
        command.env_remove("CDK_REQUIRE_APPROVAL");
        command.args(["-c", script]).arg(&self.program);
        command.current_dir(&self.folder).envs(self.variables.clone()).env("REVISION", revision.to_string());
        for name in ["AWS_EC2_METADATA_DISABLED", "CDK_DISABLE_CLI_TELEMETRY", "CDK_DISABLE_VERSION_CHECK"] {
            command.env(name, "true");
        }
        // The validator of CDK would take half of the time.
        command.env("CDK_VALIDATION", "false").env("NODE_COMPILE_CACHE", self.folder.join("compiled"));

        let mut settings = json!({ "app": "node app.js", "notices": false });
        let mut words = line.split(' ').peekable();
        while let Some((name, value)) =
            words.next_if(|word| word.contains('=')).and_then(|word| word.split_once('='))
        {
            if let Some(key) = name.strip_prefix('.') {
                settings[key] = value.parse().unwrap_or_else(|_| json!(value));
            } else {
                command.env(name, value);
            }
        }
        fs::write(self.folder.join("cdk.json"), settings.to_string()).unwrap();

        let before = self.picture();
        let output = command.args(words).output().unwrap();
        let after = self.picture();

        let mut outcome: BTreeSet<String> =
            after.keys().filter(|stack| before.get(*stack) != after.get(*stack)).cloned().collect();
        outcome.extend(
            before.keys().filter(|stack| !after.contains_key(*stack)).map(|stack| format!("-{stack}")),
        );
        outcome.extend((!output.status.success()).then(|| "fails".to_owned()));
        (
            Vec::from_iter(outcome).join(" "),
            String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into(),
        )
    }
}

#[test]
fn cdkdctl_does_with_a_command_line_what_the_real_cdk_does() {
    let world = World::start(Options::default());
    world.change_settings(&json!({ "s3_settling": 0 }));
    let cdk = Tool::new(&world, real_cdk(), "333333333333", "444444444444");
    let cdkdctl = Tool::new(&world, local_program("cdkdctl").unwrap(), world.aws.account(), "222222222222");
    cdkdctl.sandbox.install(&Package::local().unwrap(), &Options::default().parameters()).unwrap();

    let lines = include_str!("../../cdk/command-lines.txt")
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let rows: Vec<Vec<&str>> = lines.map(|line| line.split('|').map(str::trim).collect()).collect();
    let play = |tool: &Tool| {
        rows.iter().enumerate().map(|(number, row)| tool.run(number, row[0])).collect::<Vec<_>>()
    };
    let (of_cdk, own) = thread::scope(|scope| {
        let judging = scope.spawn(|| play(&cdk));
        let own = play(&cdkdctl);
        (judging.join().unwrap(), own)
    });

    let mut faults = Vec::new();
    for ((row, of_cdk), own) in rows.iter().zip(&of_cdk).zip(&own) {
        let line = row[0];
        for (tool, (outcome, said), expected) in
            [("cdk", of_cdk, row[1]), ("cdkdctl", own, row[row.len() - 1])]
        {
            if outcome != expected {
                faults.push(format!("{tool} with `{line}`: `{outcome}` instead of `{expected}`\n{said}"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));

    let first_line =
        |line: &str| own[rows.iter().position(|row| row[0] == line).unwrap()].1.lines().next().unwrap();
    assert_eq!(first_line("CDK_PROFILE=sandbox deploy Shop"), "the profile sandbox comes from `CDK_PROFILE`");
    assert_eq!(
        first_line(".region=eu-west-1 deploy Shop"),
        "the region eu-west-1 comes from `region` in cdk.json"
    );
}
