//! `install`, `bootstrap`, `uninstall` and `doctor`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use cdkd_client::{Client, Error, ExpiredStack, InstallOptions, Installation, Machine, Package, Result};
use cdkd_core::Code;
use cdkd_core::assets::info::{RegionInfo, StorageInfo};
use cdkd_core::name::Account;
use cdkd_core::text::several;
use cdkd_core::timestamp::Timestamp;
use clap::Args;
use serde_json::{Value, json};

use crate::account::connect;
use crate::find_package::{Functions, not_built};
use crate::follow::now;
use crate::terminal::{Color, Terminal};
use crate::{Output, assignment, print};

#[derive(Args)]
pub struct Install {
    /// The folder that `cargo xtask package` has written; defaults to the package of this program
    package: Option<PathBuf>,
    /// A parameter of the installation, as described in `infra/template.yaml`
    #[arg(long = "parameter", short, value_name = "NAME=VALUE", value_parser = assignment)]
    parameters: Vec<(String, String)>,
    /// An account that may plan and deploy here. These replace the accounts that were trusted before
    #[arg(long, value_name = "ACCOUNT", value_delimiter = ',', value_parser = account)]
    trust: Vec<String>,
    /// The role with which CloudFormation creates the resources of cdkd
    #[arg(long, value_name = "ARN")]
    role_arn: Option<String>,
    /// A tag for the `cdkd` stack and its resources
    #[arg(long = "tag", value_name = "KEY=VALUE", value_parser = assignment)]
    tags: Vec<(String, String)>,
    /// Keeps assets in the bucket and repository created by `cdk bootstrap`
    #[arg(long)]
    no_assets: bool,
    /// Upgrades even while runs are in progress, which may make them fail
    #[arg(long)]
    now: bool,
    /// Skips the confirmation prompt
    #[arg(long, short)]
    yes: bool,
}

fn account(text: &str) -> std::result::Result<String, String> {
    text.parse::<Account>()
        .map(|account| account.to_string())
        .map_err(|_| "specify a 12-digit account ID".to_owned())
}

impl Install {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let mut parameters: BTreeMap<String, String> = self.parameters.iter().cloned().collect();
        if !self.trust.is_empty() {
            parameters.insert("TrustedAccounts".to_owned(), self.trust.join(","));
        }
        let may_build = |question: &str| match (output.print, self.yes) {
            (true, _) => Err(not_built("`--print` does not build them")),
            (_, true) => Ok(true),
            _ => terminal.confirm(question),
        };
        let functions = self.package.clone().map_or_else(Functions::find, Functions::Built);
        let Some(package) = functions.open(terminal, may_build)? else { return Ok(()) };
        package.check_parameters(parameters.keys())?;
        let client = connect(output, terminal).await?;
        let found = client.installation().await;
        let is_first = found.as_ref().is_ok_and(|found| found.as_ref().is_none_or(Installation::is_fragment));
        // Whoever only prints the commands may lack the permission to describe the stack.
        let before = if output.print { found.unwrap_or_default() } else { found? };
        if let Some(before) = &before {
            carry_asset_storage(&client, before, &mut parameters, terminal).await;
        }
        let options =
            InstallOptions { parameters, role: self.role_arn, tags: self.tags.into_iter().collect() };
        if output.print {
            for line in commands(&client, &package, options, is_first) {
                print::command(output, terminal, &line);
            }
            let bootstrap = if self.no_assets {
                json!({ "assets": false, "useCdkBootstrapAssets": true })
            } else {
                json!({ "assets": true })
            };
            print::invoke(output, terminal, "cdkd-bootstrap", &bootstrap);
            return Ok(());
        }
        let verb = if before.is_some() { "Upgrade" } else { "Install" };
        if !self.yes {
            if before.is_none() && !options.parameters.contains_key("ExecPolicies") {
                terminal.note(
                    "cdkd creates resources with a role of its own, `cdkd-exec`, which gets AdministratorAccess. \
                     `--parameter ExecPolicies=ARN,…` gives it less.",
                );
            }
            if !self.trust.is_empty() {
                let accounts = self.trust.join(", ");
                terminal.note(&format!(
                    "Whoever may assume roles in {accounts} can then create here whatever cdkd can."
                ));
            }
            let place = format!("account {}, region {}", client.account, client.region);
            if !terminal.confirm(&format!("{verb} cdkd {} in {place}?", package.version()))? {
                return Ok(());
            }
        }
        if before.is_some() && !self.now {
            refuse_during_runs(&client).await?;
        }
        // An upgrade leaves it to the user whether assets have storage of their own.
        if is_first && !self.no_assets {
            client.ask_for_asset_storage().await?;
        }
        let installed = client.install_with(&package, options, &|line| show_step(terminal, line)).await?;
        terminal.status("creating the state bucket and asset storage");
        let bootstrap = client.finish_installation(self.no_assets).await?;
        terminal.clear();
        if output.json {
            let changed = before.as_ref() != Some(&installed);
            let response =
                json!({ "outputs": installed.outputs, "bootstrap": bootstrap, "changed": changed });
            terminal.print(&format!("{response:#}"));
            return Ok(());
        }
        let done = terminal.paint_result(Color::Green, "installed");
        terminal.print(&format!("cdkd {} is {done} in {}.", package.version(), client.region));
        if let Some(bucket) = bootstrap["assets"]["assetBucket"].as_str() {
            terminal.print(&format!("File assets are published to the bucket `{bucket}`."));
        }
        terminal.print("Deploy an app with `cdkdctl deploy`, in the folder with its `cdk.json`.");
        Ok(())
    }
}

/// Fills the parameter `AssetStorage` from the deployed stacks, unless somebody has set it. Versions of cdkd without this parameter
/// published assets wherever an app wanted them.
async fn carry_asset_storage(
    client: &Client,
    before: &Installation,
    parameters: &mut BTreeMap<String, String>,
    terminal: &Terminal,
) {
    const PARAMETER: &str = "AssetStorage";
    let is_set = before.parameters.get(PARAMETER).is_some_and(|names| !names.is_empty());
    if is_set || parameters.contains_key(PARAMETER) || !before.is_complete() {
        return;
    }
    match client.own_asset_storage(&|line| terminal.note(line)).await {
        Ok(names) if names.is_empty() => {}
        Ok(names) => {
            let names = Vec::from_iter(names).join(",");
            terminal.announce(&format!(
                "Deployed stacks take assets from storage of their own, so the upgrade sets {PARAMETER}={names}. \
                 `--parameter {PARAMETER}=…` chooses other names, or none."
            ));
            parameters.insert(PARAMETER.to_owned(), names);
        }
        // An upgrade may be what repairs the installation.
        Err(error) => terminal.announce(&format!(
            "The deployed stacks could not be searched for asset storage of their own, so {PARAMETER} stays empty: {error}"
        )),
    }
}

/// Shows a step of the installation. Pipelines need only some of them.
fn show_step(terminal: &Terminal, line: &str) {
    if terminal.is_interactive() { terminal.status(line) } else { terminal.note(line) }
}

/// Returns the commands that install a package.
fn commands(client: &Client, package: &Package, options: InstallOptions, is_first: bool) -> Vec<String> {
    let storage = client.artifact_storage(package);
    let bucket = &storage.bucket;
    let folder = print::quoted(&package.folder().to_string_lossy());
    let InstallOptions { mut parameters, role, tags } = options;
    parameters.extend(client.parameters_of(package));
    if is_first {
        parameters.extend(Client::parameters_of_new(package, &parameters));
    }
    let pairs = |pairs: &BTreeMap<String, String>| {
        let words = pairs.iter().map(|(name, value)| print::quoted(&format!("{name}={value}")));
        words.collect::<Vec<_>>().join(" ")
    };
    let role = role.map(|role| format!(" --role-arn {}", print::quoted(&role))).unwrap_or_default();
    let tags = if tags.is_empty() { String::new() } else { format!(" --tags {}", pairs(&tags)) };
    let template = print::quoted(&package.folder().join("template.yaml").to_string_lossy());
    vec![
        format!("aws s3 mb s3://{bucket}"),
        format!("aws s3 cp --recursive {folder} s3://{bucket}/{}", storage.prefix),
        format!(
            "aws cloudformation deploy --stack-name cdkd --template-file {template} --s3-bucket {bucket} \
             --capabilities CAPABILITY_NAMED_IAM --parameter-overrides {}{role}{tags}",
            pairs(&parameters)
        ),
    ]
}

/// Fails with `RunsAtWork` if there are any.
async fn refuse_during_runs(client: &Client) -> Result<()> {
    let mut names = Vec::new();
    for machine in Machine::ALL {
        let runs = match client.running(machine).await {
            // An installation that was interrupted lacks its state machines.
            Err(error) if error.is(Code::NotInstalled) => continue,
            runs => runs?,
        };
        names.extend(runs.iter().map(|run| format!("{} {}", machine.name(), run.name())));
    }
    if names.is_empty() {
        return Ok(());
    }
    let message = format!("runs are in progress: {}", names.join(", "));
    Err(Error::of(Code::RunsAtWork, message).hint("wait until they have ended, or add `--now`"))
}

#[derive(Args)]
pub struct Uninstall {
    /// Deletes the state bucket and asset storage, too; refused while stacks are deployed
    #[arg(long)]
    everything: bool,
    /// Skips the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Removes cdkd even while runs are in progress, which makes them fail
    #[arg(long)]
    now: bool,
}

impl Uninstall {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let client = connect(output, terminal).await?;
        let destroy = json!({ "action": "destroy", "includeStateBucket": true });
        if output.print {
            if self.everything {
                print::invoke(output, terminal, "cdkd-bootstrap", &destroy);
            }
            for purpose in ["runs", "uploads"] {
                let bucket = format!("cdkd-{purpose}-{}-{}", client.account, client.region);
                print::command(output, terminal, &format!("aws s3 rm --recursive s3://{bucket}"));
            }
            print::command(output, terminal, "aws cloudformation delete-stack --stack-name cdkd");
            return Ok(());
        }
        if !self.now {
            refuse_during_runs(&client).await?;
        }
        let stacks = client.stacks().await?;
        if self.everything && !stacks.is_empty() {
            // The function refuses this, and says why. That has to happen before the first region loses its storage.
            let trial = json!({ "action": "destroy", "includeStateBucket": true, "dryRun": true });
            client.invoke("cdkd-bootstrap", &trial).await?;
        }
        if !self.yes {
            if !stacks.is_empty() && !self.everything {
                let names: Vec<String> = stacks.iter().map(|stack| stack.key.to_string()).collect();
                terminal.note(&format!(
                    "These stacks keep running, and their records stay, so that a later installation can take them over: {}",
                    names.join(", ")
                ));
            }
            let place = format!("account {}, region {}", client.account, client.region);
            if !terminal.confirm(&format!("Remove cdkd from {place}?"))? {
                return Ok(());
            }
        }
        if self.everything {
            destroy_storage(&client, terminal).await?;
        }
        client.uninstall(&|line| show_step(terminal, line)).await?;
        terminal.clear();
        terminal.print("cdkd is removed.");
        Ok(())
    }
}

/// Deletes the asset storage of all regions, and then the state bucket.
async fn destroy_storage(client: &Client, terminal: &Terminal) -> Result<()> {
    let info = StorageInfo::read(&client.invoke("cdkd-bootstrap", &json!({ "action": "info" })).await?)?;
    let mut regions: Vec<&str> = info.assets.iter().map(|storage| storage.region.as_str()).collect();
    if regions.is_empty() {
        regions.push(client.region.as_str());
    }
    for (position, region) in regions.iter().enumerate() {
        let payload = json!({
            "action": "destroy", "region": region, "includeStateBucket": position + 1 == regions.len(),
        });
        terminal.status(&format!("deleting the storage of {region}"));
        while client.invoke("cdkd-bootstrap", &payload).await?["done"] == false {}
    }
    Ok(())
}

/// The result of one check of `doctor`.
struct Finding {
    is_healthy: bool,
    message: String,
}

impl Finding {
    fn healthy(message: impl Into<String>) -> Self {
        Self { is_healthy: true, message: message.into() }
    }

    fn problem(message: impl Into<String>) -> Self {
        Self { is_healthy: false, message: message.into() }
    }
}

pub async fn doctor(output: &Output, terminal: &Terminal) -> Result<()> {
    let info = json!({ "action": "info" });
    if output.print {
        print::command(output, terminal, "aws sts get-caller-identity");
        print::command(output, terminal, "aws cloudformation describe-stacks --stack-name cdkd");
        print::invoke(output, terminal, "cdkd-bootstrap", &info);
        let alarms = "aws cloudwatch describe-alarms --alarm-name-prefix cdkd- --state-value ALARM";
        print::command(output, terminal, alarms);
        return Ok(());
    }
    let client = connect(output, terminal).await?;
    let place = format!("account {}, region {}, as {}", client.account, client.region, client.caller);
    let mut findings = vec![Finding::healthy(place)];
    let installation = client.installation().await?;
    findings.push(of_stack(installation.as_ref()));
    if installation.is_some() {
        match client
            .invoke("cdkd-bootstrap", &info)
            .await
            .and_then(|response| Ok(StorageInfo::read(&response)?))
        {
            Ok(info) => findings.extend(of_info(info)),
            Err(error) => findings.push(Finding::problem(error.to_string())),
        }
        match client.alarms().await {
            Ok(alarms) if alarms.is_empty() => findings.push(Finding::healthy("no alarm is in ALARM state")),
            Ok(alarms) => findings.extend(alarms.into_iter().map(|(name, description)| {
                Finding::problem(format!("the alarm `{name}` is in ALARM state: {description}"))
            })),
            Err(error) => findings.push(Finding::problem(error.to_string())),
        }
        match client.expired_stacks(now().as_millis()).await {
            Ok(stacks) => findings.extend(stacks.iter().map(expiry_finding)),
            Err(error) => terminal.note(&format!("expired stacks are not shown: {}", error.message)),
        }
    }
    let rows =
        findings.iter().map(|finding| json!({ "healthy": finding.is_healthy, "message": finding.message }));
    if output.json {
        terminal.print(&format!("{:#}", rows.collect::<Value>()));
    } else {
        for finding in &findings {
            let (color, word) = if finding.is_healthy { (Color::Green, "ok") } else { (Color::Red, "!!") };
            let message = finding.message.replace('\n', "\n    ");
            terminal.print(&format!("{}  {message}", terminal.paint_result(color, word)));
        }
    }
    let problems = findings.iter().filter(|finding| !finding.is_healthy).count();
    if problems == 0 {
        return Ok(());
    }
    let message = format!("{problems} of {} checks found a problem", findings.len());
    Err(Error::of(Code::Unhealthy, message).hint("each line with `!!` says what to do"))
}

/// The schedule needs one check for each stack of a chain, so an expired stack is a problem only after a day.
fn expiry_finding(stack: &ExpiredStack) -> Finding {
    const DAY: Duration = Duration::from_hours(24);

    if now().since(Timestamp::from_millis(stack.since)) < DAY {
        Finding::healthy(stack.to_string())
    } else {
        Finding::problem(format!("{stack}; remove the cause, or deploy it with `--expire-in never`"))
    }
}

fn of_stack(installation: Option<&Installation>) -> Finding {
    let Some(found) = installation else {
        return Finding::problem("cdkd is not installed there: run `cdkdctl install`, or set `AWS_REGION`");
    };
    let status = format!("the CloudFormation stack `cdkd` is {}", found.status);
    if found.is_complete() {
        Finding::healthy(status)
    } else {
        Finding::problem(format!("{status}: run `cdkdctl install` again"))
    }
}

/// Reads the response of `cdkd-bootstrap` about the state bucket and asset storage.
fn of_info(
    StorageInfo { version, state_bucket, stacks, unreadable, assets, .. }: StorageInfo,
) -> Vec<Finding> {
    let message = format!(
        "the functions have version {version}; `{state_bucket}` has the records of {}",
        several(stacks, "stack")
    );
    let mut findings = vec![Finding::healthy(message)];
    if !unreadable.is_empty() {
        let names = unreadable.join(", ");
        let message = format!(
            "these records cannot be read: {names}; restore an earlier version of their `state.json`"
        );
        findings.push(Finding::problem(message));
    }
    for RegionInfo { region, asset_bucket_exists, container_repo_exists, error, .. } in assets {
        let storage = format!("asset storage of {region}");
        findings.push(match error {
            Some(error) => Finding::problem(format!("{storage}: {}", error.message)),
            None if [asset_bucket_exists, container_repo_exists].contains(&Some(false)) => {
                let remedy = format!("`cdkdctl bootstrap {region}` creates it again");
                Finding::problem(format!("{storage}: it was deleted; {remedy}"))
            }
            None => Finding::healthy(storage),
        });
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_told_with_its_remedy() {
        let info = json!({
            "version": "1.0.0", "stateBucket": "s", "stacks": 2, "unreadable": ["Web (eu-west-1)"],
            "assets": [
                { "region": "eu-west-1", "assetBucketExists": true, "containerRepoExists": true },
                { "region": "us-east-1", "assetBucketExists": false, "containerRepoExists": true },
                { "region": "us-west-2", "error": { "code": "InvalidState", "message": "the marker is no JSON", "details": {} } },
            ],
        });
        let findings = of_info(StorageInfo::read(&info).unwrap());
        let told: Vec<bool> = findings.iter().map(|finding| finding.is_healthy).collect();
        assert_eq!(told, [true, false, true, false, false]);
        assert!(findings[3].message.contains("`cdkdctl bootstrap us-east-1`"), "{}", findings[3].message);
        assert!(!of_stack(None).is_healthy);
        assert!(StorageInfo::read(&json!({ "assets": 5 })).is_err());
    }
}
