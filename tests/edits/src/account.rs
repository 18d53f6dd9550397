//! An account on an emulator of its own, with cdkd installed, and the folder in which its users have the app.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use cdkd_core::schema;
use cdkd_core::stack_plan::changes::update_route::Route;
use cdkd_test_support::laws::{self, DeployedApp};
use cdkd_test_support::picture::{Ignored, Picture, text};
use cdkd_test_support::settings_secret::Settings;
use cdkd_test_support::{ACCOUNT, Api, Json, LocalAws, Options, REGION, failures};
use serde_json::{Value, json};

use crate::history::Commit;
use crate::names::Names;
use crate::{Result, alarm};

/// Stands for the command line tool of CDK. It hands out the assembly that the file `commit` names, which is synthesized already.
const CDK: &str = r#"#!/bin/sh
while [ "$1" != --output ]; do shift; done
rm -rf "$2"
# The temporary folder may be on another file system, where no hard link leads.
cp -al "$(cat commit)" "$2" 2>/dev/null || { rm -rf "$2" && cp -a "$(cat commit)" "$2"; }
"#;

/// The name of the mapping file in the folder of the app.
pub const MAPPING: &str = "moves.json";
/// The name of the app, without which no stack can be pruned.
pub const APP_NAME: &str = "shop";
/// The stacks of the app are in stages, so a command has to name them.
pub const ALL_STACKS: &str = "**";

pub struct Account {
    aws: LocalAws,
    /// What does not belong to the app: the installation, and what was left in AWS on purpose.
    pub ignored: Ignored,
    /// The URLs under which the services can be reached.
    pub endpoints: Vec<String>,
}

/// The resources of an account at one moment.
#[derive(Default)]
pub struct Snapshot {
    pub picture: Picture,
    pub names: Names,
}

impl Account {
    pub fn start() -> Result<Self> {
        Self::start_with_proxy(Options::default())
    }

    fn start_with_proxy(options: Options) -> Result<Self> {
        let mut account = Self::start_with(&options.fault_proxy())?;
        account.endpoints.push(account.aws.fault_proxy().url());
        Ok(account)
    }

    /// Starts an account in which other services see a change of a role only after six seconds.
    pub fn start_with_slow_iam() -> Result<Self> {
        let account = Self::start_with_proxy(Options::default().parameter("PermissionDelay", "7"))?;
        account.aws.change_settings(&json!({ "iam_delay": 6 }))?;
        Ok(account)
    }

    fn start_with(options: &Options) -> Result<Self> {
        let aws = LocalAws::start(options)?;
        let mut account = Self { endpoints: vec![aws.api().endpoint()], aws, ignored: Ignored::new() };
        account.aws.change_settings(&json!({ "s3_settling": 0 }))?;
        let settings = json!({ "app": "node app.js", "appName": APP_NAME, "watch": { "include": "commit" } });
        account.write("cdk.json", &settings.to_string())?;
        let cdk = account.write("node_modules/.bin/cdk", CDK)?;
        fs::set_permissions(cdk, fs::Permissions::from_mode(0o755)).map_err(|error| error.to_string())?;
        account.run(&["bootstrap", REGION])?;
        alarm::create(account.api())?;
        failures::refuse_failing_ends(&account.aws)?;
        // `cdk bootstrap` writes it, and CloudFormation reads it for each template of CDK.
        let version = json!({ "Name": "/cdk-bootstrap/hnb659fds/version", "Type": "String", "Value": "30" });
        account.api().json(Json::Ssm, "PutParameter", &version)?;
        Settings::initial("Dev-Data", "Orders").create(account.api())?;
        account.ignore_all()?;
        Ok(account)
    }

    /// Lets Cloud Control refuse every update that is not known to work, or none.
    pub fn set_refused_updates(&self, are_refused: bool) -> Result<()> {
        let has_other_route = |type_name: &&str| {
            schema::lookup(type_name)
                .is_some_and(|schema| Route::choose(&schema, &json!({}), &json!({})) != Route::Patch)
        };
        let types: Vec<&str> =
            if are_refused { schema::type_names().filter(has_other_route).collect() } else { Vec::new() };

        Ok(self.aws.change_settings(&json!({ "unpatchable_types": types.join(" ") }))?)
    }

    /// Lets updates of functions take six seconds, or no time.
    pub fn set_slow_updates(&self, are_slow: bool) -> Result<()> {
        Ok(self.aws.change_settings(&json!({ "slow_updates": if are_slow { 6 } else { 0 } }))?)
    }

    /// Starts an account in which AWS takes no time, so that nothing has to be polled or tried again.
    pub fn start_without_delays() -> Result<Self> {
        let account = Self::start_with(&Options::default())?;
        account
            .aws
            .change_settings(&json!({ "cloud_control_delay": 0, "iam_delay": 0, "resource_delay": 0 }))?;
        Ok(account)
    }

    pub fn api(&self) -> &Api {
        self.aws.api()
    }

    pub fn folder(&self) -> PathBuf {
        self.aws.folder().join("app")
    }

    /// Writes a file into the folder of the app.
    fn write(&self, name: &str, content: &str) -> Result<PathBuf> {
        let path = self.folder().join(name);
        let written =
            path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, content));
        written.map_err(|error| format!("{name}: {error}"))?;
        Ok(path)
    }

    /// Saves the files of a commit. A running `watch` begins to deploy it.
    pub fn check_out(&self, commit: &Commit) -> Result<()> {
        let environment = json!({ "account": ACCOUNT, "region": REGION, "resources": commit.mapping });
        self.write(MAPPING, &json!({ "environments": [environment] }).to_string())?;
        self.write("commit", &commit.assembly.to_string_lossy()).map(drop)
    }

    /// Returns another program with the folder and the environment that `cdkdctl` needs, and with `cdkdctl` on its path.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Result<Command> {
        let cdkdctl = self.api().cdkdctl()?;
        let mut command = Command::new(program);
        for (name, value) in cdkdctl.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        let programs = PathBuf::from(cdkdctl.get_program()).with_file_name("");
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
        command.env("PATH", path).env_remove("CI").current_dir(self.folder());
        Ok(command)
    }

    /// Runs `cdkdctl` without a terminal. It has to succeed. Returns its standard output.
    pub fn run(&self, arguments: &[&str]) -> Result<String> {
        let output = self.api().cdkdctl()?.args(arguments).current_dir(self.folder()).output();
        let output = output.map_err(|error| format!("cdkdctl: {error}"))?;
        let [result, progress] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        if output.status.success() {
            Ok(result.into_owned())
        } else {
            Err(format!("`cdkdctl {}` has failed:\n{result}{progress}", arguments.join(" ")))
        }
    }

    /// Returns the documents of the stacks in the newest plan (`docs/contributing/run-documents.md`).
    pub fn newest_plan(&self) -> Result<Vec<Value>> {
        let request = json!({ "stateMachineArn": self.api().machine_arn("cdkd-plan"), "maxResults": 1 });
        let newest = self.api().json(Json::StepFunctions, "ListExecutions", &request)?;
        let key = format!("runs/plan~{}/result.json", text(&newest["executions"][0]["name"]));
        let result = self.aws.result(&json!({ "result": key }))?;
        result
            .and_then(|document| document["shown"].as_array().cloned())
            .ok_or_else(|| format!("{key} has no plan"))
    }

    /// Returns the names of the deployed stacks, without nested ones.
    pub fn stacks(&self) -> Result<Vec<String>> {
        let keys = self.api().list_objects(self.aws.state_bucket(), "cdkd/")?;
        let stacks =
            keys.iter().filter(|key| key.ends_with("/state.json")).filter_map(|key| key.split('/').nth(1));
        Ok(stacks.filter(|stack| !stack.contains('~')).map(str::to_owned).collect())
    }

    /// Checks that the deployed commit changes nothing after a night of upkeep.
    pub fn check_stays_unchanged(&self, commit: &Commit, seed: usize) -> Result<()> {
        let app = DeployedApp {
            aws: &self.aws,
            stacks: self.stacks()?,
            types: BTreeSet::new(),
            ignored: &self.ignored,
            parameters: vec!["/cdk-bootstrap/hnb659fds/version".to_owned(), "/shop/Dev/setting".to_owned()],
        };
        let assembly = commit.assembly.to_string_lossy();
        app.check_stays_unchanged(seed, || {
            self.run(&["deploy", &assembly, ALL_STACKS, "--app-name", APP_NAME]).map(drop)
        })
    }

    pub fn check_password_is_not_stored(&self) -> Result<()> {
        laws::check_password_is_not_stored(&self.aws)
    }

    /// Deletes all records, also those of nested stacks, checks that a deploy is refused, and restores them.
    pub fn lose_and_restore_records(&self) -> Result<()> {
        let bucket = self.aws.state_bucket();
        let stacks = self.stacks()?;
        for key in self.api().list_objects(bucket, "cdkd/")?.iter().filter(|key| key.ends_with("/state.json"))
        {
            self.api().delete_object(bucket, key)?;
        }

        match self.run(&["deploy", ALL_STACKS, "--yes"]) {
            Err(output) if output.contains("StateRecordLost: ") => {}
            Err(output) | Ok(output) => {
                return Err(format!("a deploy without records was not refused:\n{output}"));
            }
        }
        stacks.iter().try_for_each(|stack| self.run(&["state", "restore", stack, "--yes"]).map(drop))
    }

    pub fn snapshot(&self) -> Result<Snapshot> {
        let mut picture = Picture::take(self.api(), &self.ignored)?;
        // Like its buckets, the secrets in which cdkd keeps attributes are no part of the app.
        picture.resources.retain(|id, _| !id.name.contains(":cdkd-attributes/"));
        Ok(Snapshot { picture, names: Names::read(self.api(), self.aws.state_bucket())? })
    }

    /// Leaves all resources that exist now out of later snapshots.
    pub fn ignore_all(&mut self) -> Result<()> {
        let picture = Picture::take(self.api(), &self.ignored)?;
        self.ignored.extend(picture.resources.into_keys());
        Ok(())
    }
}
