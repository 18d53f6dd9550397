//! `install` creates or upgrades cdkd in an account, and `uninstall` removes it.
//!
//! An installation is the CloudFormation stack `cdkd`, plus a state bucket and asset storage that the function `cdkd-bootstrap` creates.
//! The client library makes the calls. This file has the arguments, the warnings, the questions, and the output of `--print`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use cdkd_client::{Client, DeployedStack, Error, InstallOptions, Installation, Machine, Package, Result};
use cdkd_core::assets::info::StorageInfo;
use cdkd_core::name::Account;
use cdkd_core::references::abridged;
use cdkd_core::revision::lost::STATE_BUCKET_DELETED;
use cdkd_core::{Code, NextCommand};
use clap::Args;
use serde_json::{Value, json};

use crate::account::connect;
use crate::assignment;
use crate::config::Config;
use crate::screen::terminal::{Color, Terminal};
use crate::screen::{print, show};
use crate::set_up::find_package::{PackageLocation, not_built};

#[derive(Args)]
pub struct Install {
    /// The folder that `cargo xtask package` wrote; defaults to the package that comes with cdkdctl
    package: Option<PathBuf>,
    /// A value for a parameter of cdkd's own CloudFormation stack, such as `ExecPolicies`
    #[arg(long = "parameter", short, value_name = "NAME=VALUE", value_parser = assignment)]
    parameters: Vec<(String, String)>,
    /// An account that may plan and deploy in this account. Replaces the current list of trusted accounts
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
    /// Upgrades even while deploys or other runs are in progress, which may make them fail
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
    pub async fn run(self, config: &Config, terminal: &Terminal) -> Result<()> {
        let mut parameters: BTreeMap<String, String> = self.parameters.iter().cloned().collect();
        if !self.trust.is_empty() {
            parameters.insert("TrustedAccounts".to_owned(), self.trust.join(","));
        }
        let Some(package) = self.open_package(config, terminal)? else { return Ok(()) };
        package.check_parameters(parameters.keys())?;

        let client = connect(config, terminal).await?;
        let lookup = client.installation().await;
        // An interrupted `install` or `uninstall` may have left a fragment: a stack that CloudFormation cannot update,
        // such as one in `ROLLBACK_COMPLETE`. `install_with` deletes a fragment and creates the stack anew, so that
        // counts as a first installation.
        let is_first_installation = match &lookup {
            Ok(Some(installation)) => installation.is_fragment(),
            Ok(None) => true,
            // Only `--print` goes on after this error. It then shows the commands of an upgrade.
            Err(_) => false,
        };
        // With `--print`, the caller may lack the permission to describe the stack.
        let existing_installation = if config.print { lookup.unwrap_or_default() } else { lookup? };
        if let Some(existing_installation) = &existing_installation {
            keep_custom_asset_storage(&client, existing_installation, &mut parameters, terminal).await;
            warn_of_stacks_left_behind(&client, existing_installation, &parameters, terminal).await;
        }

        let options = InstallOptions {
            parameters,
            role: self.role_arn.clone(),
            tags: self.tags.iter().cloned().collect(),
        };
        if config.print {
            for line in install_commands(&client, &package, options, is_first_installation) {
                print::command(config, terminal, &line);
            }
            print::invoke(config, terminal, "cdkd-bootstrap", &self.bootstrap_payload());
            return Ok(());
        }

        let has_cdkd_stack = existing_installation.is_some();
        if !self.yes {
            self.explain_permissions(&options, has_cdkd_stack, terminal);
            let verb = if has_cdkd_stack { "Upgrade" } else { "Install" };
            let location = format!("account {}, region {}", client.account, client.region);
            if !terminal.confirm(&format!("{verb} cdkd {} in {location}?", package.version()))? {
                return Ok(());
            }
        }
        if has_cdkd_stack && !self.now {
            refuse_during_runs(&client).await?;
        }

        // Only a first installation creates asset storage, and an upgrade keeps the user's earlier choice. If the
        // command is interrupted and repeated, the stack exists already, and it looks like an upgrade. So this call
        // stores the request in S3 first, and `finish_installation` carries it out.
        if is_first_installation && !self.no_assets {
            client.ask_for_asset_storage().await?;
        }
        let installed = client.install_with(&package, options, &|line| show_step(terminal, line)).await?;
        terminal.status("creating the state bucket and asset storage");
        let bootstrap = client.finish_installation(self.no_assets).await?;
        terminal.clear();

        if config.json {
            let changed = existing_installation.as_ref() != Some(&installed);
            let response =
                json!({ "outputs": installed.outputs, "bootstrap": bootstrap, "changed": changed });
            terminal.print(&format!("{response:#}"));
            return Ok(());
        }
        show_success(&client, &package, &bootstrap, terminal);
        Ok(())
    }

    /// Opens the package, which has cdkd's Lambda functions and template. Returns `None` if the user declines to build it.
    fn open_package(&self, config: &Config, terminal: &Terminal) -> Result<Option<Package>> {
        let location = match &self.package {
            Some(folder) => PackageLocation::Built(folder.clone()),
            None => PackageLocation::find(),
        };
        let may_build = |question: &str| {
            if config.print {
                Err(not_built("`--print` does not build them"))
            } else if self.yes {
                Ok(true)
            } else {
                terminal.confirm(question)
            }
        };
        location.open(terminal, may_build)
    }

    /// Returns the request to `cdkd-bootstrap` that `--print` shows.
    fn bootstrap_payload(&self) -> Value {
        if self.no_assets {
            json!({ "assets": false, "useCdkBootstrapAssets": true })
        } else {
            json!({ "assets": true })
        }
    }

    /// Tells the user which broad IAM permissions the installation grants, before the confirmation prompt.
    fn explain_permissions(&self, options: &InstallOptions, has_cdkd_stack: bool, terminal: &Terminal) {
        if !has_cdkd_stack && !options.parameters.contains_key("ExecPolicies") {
            terminal.note(
                "cdkd creates resources with a role of its own, `cdkd-exec`, which gets \
                 AdministratorAccess. To give it narrower policies instead, install with \
                 `--parameter ExecPolicies=ARN,…`.",
            );
        }
        if !self.trust.is_empty() {
            let accounts = self.trust.join(", ");
            terminal.note(&format!(
                "Anyone who is allowed to assume roles in {accounts} can then deploy to this account with all of cdkd's permissions."
            ));
        }
    }
}

/// Says that cdkd is installed, and what to do next. `bootstrap` is the response of `cdkd-bootstrap`.
fn show_success(client: &Client, package: &Package, bootstrap: &Value, terminal: &Terminal) {
    let done = terminal.paint_result(Color::Green, "installed");
    terminal.print(&format!("cdkd {} is {done} in {}.", package.version(), client.region));
    if let Some(bucket) = bootstrap["assets"]["assetBucket"].as_str() {
        terminal.print(&format!("File assets are published to the bucket `{bucket}`."));
    }
    let next_step =
        format!("Deploy an app with {}, in the folder with its `cdk.json`.", NextCommand::deploy());
    terminal.print(&terminal.with_account_flags(&next_step));
}

/// Fills the parameter `AssetStorage` with the custom buckets and repositories that deployed stacks use.
///
/// Older versions of cdkd published assets wherever an app wanted them, such as to the bucket `my-assets`. After the
/// upgrade, cdkd can keep publishing there only if this parameter names the bucket. Nothing changes if somebody has set
/// the parameter, or if the installation is incomplete.
async fn keep_custom_asset_storage(
    client: &Client,
    existing_installation: &Installation,
    parameters: &mut BTreeMap<String, String>,
    terminal: &Terminal,
) {
    const PARAMETER: &str = "AssetStorage";
    let is_set = existing_installation.parameters.get(PARAMETER).is_some_and(|names| !names.is_empty());
    if is_set || parameters.contains_key(PARAMETER) || !existing_installation.is_complete() {
        return;
    }
    match client.own_asset_storage(&|line| terminal.note(line)).await {
        Ok(names) if names.is_empty() => {}
        Ok(names) => {
            let names = Vec::from_iter(names).join(",");
            terminal.announce(&format!(
                "Deployed stacks use assets in custom buckets or repositories, so the upgrade sets {PARAMETER}={names}, which \
                 lets cdkd keep publishing there. Nothing has to be done; `--parameter {PARAMETER}=…` overrides it."
            ));
            parameters.insert(PARAMETER.to_owned(), names);
        }
        // A failure does not stop the upgrade, which may be what repairs the installation.
        Err(error) => terminal.announce(&format!(
            "The deployed stacks could not be searched for custom asset storage, so {PARAMETER} stays empty: {error}. If your \
             apps publish assets to their own buckets or repositories, name those with `--parameter {PARAMETER}=…`."
        )),
    }
}

/// Warns about the stacks that cdkd would lose track of, because the upgrade changes the state bucket or prefix.
async fn warn_of_stacks_left_behind(
    client: &Client,
    existing_installation: &Installation,
    parameters: &BTreeMap<String, String>,
    terminal: &Terminal,
) {
    const MAX_NAMED_STACKS: usize = 10;

    let upgrade_changes = |name: &str| {
        parameters.get(name).is_some_and(|new| Some(new) != existing_installation.parameters.get(name))
    };
    if !upgrade_changes("StateBucket") && !upgrade_changes("StatePrefix") {
        return;
    }

    let value_after_upgrade = |name: &str| {
        parameters.get(name).or(existing_installation.parameters.get(name)).cloned().unwrap_or_default()
    };
    let mut bucket = value_after_upgrade("StateBucket");
    if bucket.is_empty() {
        bucket = format!("cdkd-state-{}", client.account);
    }
    let prefix = value_after_upgrade("StatePrefix");

    // A failure is ignored, because the current bucket may be gone, which is a reason to choose another.
    let left_behind = client.stacks_missing_at(&bucket, &prefix).await.unwrap_or_default();
    if !left_behind.is_empty() {
        let names: Vec<String> = left_behind.iter().map(ToString::to_string).collect();
        terminal.announce(&format!(
            "warning: the new state location `s3://{bucket}/{prefix}/` has no state of {}. These stacks keep running, but \
             cdkd no longer manages them, and a deploy would create their resources a second time. Copy the state there \
             first; see docs/reference/storage.md.",
            abridged(&names, MAX_NAMED_STACKS, ", ")
        ));
    }
}

/// Shows a step of the installation in the live display, or as a line in a log.
fn show_step(terminal: &Terminal, line: &str) {
    if terminal.has_live_display() { terminal.status(line) } else { terminal.note(line) }
}

/// Returns the AWS CLI commands that install a package, for `--print`.
fn install_commands(
    client: &Client,
    package: &Package,
    options: InstallOptions,
    is_first_installation: bool,
) -> Vec<String> {
    let storage = client.artifact_storage(package);
    let bucket = &storage.bucket;
    let folder = print::quoted(&package.folder().to_string_lossy());
    let InstallOptions { mut parameters, role, tags } = options;
    parameters.extend(client.parameters_of(package));
    if is_first_installation {
        // This adds `WriteBucketDefaults=off`, so that the template does not write the settings that S3 gives new
        // buckets anyway, such as encryption. In an upgrade, CloudFormation would delete these settings.
        parameters.extend(Client::parameters_of_new(package, &parameters));
    }

    let as_assignments = |pairs: &BTreeMap<String, String>| {
        let words = pairs.iter().map(|(name, value)| print::quoted(&format!("{name}={value}")));
        words.collect::<Vec<_>>().join(" ")
    };
    let role = role.map(|role| format!(" --role-arn {}", print::quoted(&role))).unwrap_or_default();
    let tags = if tags.is_empty() { String::new() } else { format!(" --tags {}", as_assignments(&tags)) };
    let template = print::quoted(&package.folder().join("template.yaml").to_string_lossy());
    vec![
        format!("aws s3 mb s3://{bucket}"),
        format!("aws s3 cp --recursive {folder} s3://{bucket}/{}", storage.prefix),
        format!(
            "aws cloudformation deploy --stack-name cdkd --template-file {template} --s3-bucket {bucket} \
             --capabilities CAPABILITY_NAMED_IAM --parameter-overrides {}{role}{tags}",
            as_assignments(&parameters)
        ),
    ]
}

/// Fails with `RunsAtWork` if any run is in progress.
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
    let message =
        format!("cdkd cannot be upgraded or removed while runs are in progress: {}", names.join(", "));
    Err(Error::with_code(Code::RunsAtWork, message)
        .hint("wait until they have ended, or add `--now`, which may make them fail"))
}

#[derive(Args)]
pub struct Uninstall {
    /// Deletes the state bucket and asset storage, too; refused while stacks are deployed
    #[arg(long)]
    everything: bool,
    /// Skips the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Removes cdkd even while deploys or other runs are in progress, which makes them fail
    #[arg(long)]
    now: bool,
}

impl Uninstall {
    pub async fn run(self, config: &Config, terminal: &Terminal) -> Result<()> {
        let client = connect(config, terminal).await?;
        if config.print {
            self.print_commands(&client, config, terminal);
            return Ok(());
        }
        if !self.now {
            refuse_during_runs(&client).await?;
        }

        // Only `--everything` and the question need the state records. Otherwise they are not read, so that `--yes` can
        // remove a stack `cdkd` whose creation has failed, and which therefore names no state bucket.
        let needs_state_records = self.everything || !self.yes;
        let on_record = if needs_state_records { stacks_on_record(&client).await? } else { None };
        // This is used only with `--everything`, for which the records were read.
        let has_state_bucket = on_record.is_some();
        let stacks = on_record.unwrap_or_default();
        if self.everything && !stacks.is_empty() {
            // This dry run is meant to fail: `cdkd-bootstrap` refuses to delete the state of deployed stacks, and says
            // why. `destroy_storage` would get that error only with the last region, after the other regions have lost
            // their storage.
            let dry_run = json!({ "action": "destroy", "includeStateBucket": true, "dryRun": true });
            client.invoke("cdkd-bootstrap", &dry_run).await?;
        }
        if self.everything {
            let to_delete = storage_to_delete(&client, has_state_bucket).await?;
            terminal.announce(&format!("This permanently deletes:\n  - {}", to_delete.join("\n  - ")));
        }
        if !self.yes && !self.confirm(&client, &stacks, terminal)? {
            return Ok(());
        }

        // The parameters disappear with the stack, so they are printed before a delete that may be interrupted.
        if let Some(command) = command_to_install_again(&client).await? {
            let command = terminal.with_account_flags(&command);
            terminal.print(&format!(
                "This command installs cdkd with the same rules and settings again:\n{command}"
            ));
        }
        if self.everything && has_state_bucket {
            destroy_storage(&client, terminal).await?;
        } else if self.everything {
            terminal.note("the state bucket does not exist, so cdkd cannot find its asset buckets and repositories, and does \
                not delete them; delete them by hand if any are left");
        }
        client.uninstall(&|line| show_step(terminal, line)).await?;
        terminal.clear();
        terminal.print("cdkd is removed.");
        Ok(())
    }

    /// Prints the equivalent AWS CLI commands, for `--print`.
    fn print_commands(&self, client: &Client, config: &Config, terminal: &Terminal) {
        if self.everything {
            let destroy = json!({ "action": "destroy", "includeStateBucket": true });
            print::invoke(config, terminal, "cdkd-bootstrap", &destroy);
        }
        for purpose in ["runs", "uploads"] {
            let bucket = format!("cdkd-{purpose}-{}-{}", client.account, client.region);
            print::command(config, terminal, &format!("aws s3 rm --recursive s3://{bucket}"));
        }
        print::command(config, terminal, "aws cloudformation delete-stack --stack-name cdkd");
    }

    /// Says what happens to the deployed stacks, and asks whether to remove cdkd.
    fn confirm(&self, client: &Client, stacks: &[DeployedStack], terminal: &Terminal) -> Result<bool> {
        if !stacks.is_empty() && !self.everything {
            let names: Vec<String> = stacks.iter().map(|stack| stack.key.to_string()).collect();
            terminal.note(&format!(
                "These stacks keep running, and their state is kept, so that cdkd manages them again if you reinstall it: {}",
                names.join(", ")
            ));
        }
        let location = format!("account {}, region {}", client.account, client.region);
        let storage = if self.everything { ", and delete all this" } else { "" };
        terminal.confirm(&format!("Remove cdkd from {location}{storage}?"))
    }
}

/// Returns the deployed stacks, or `None` if there is no state bucket, as after an interrupted `install` or `uninstall --everything`.
async fn stacks_on_record(client: &Client) -> Result<Option<Vec<DeployedStack>>> {
    match client.stacks().await {
        // A missing state bucket is recognized by the beginning of the hint, which earlier versions of cdkd word in the
        // same way.
        Err(error) if error.hint.as_ref().is_some_and(|hint| hint.starts_with(STATE_BUCKET_DELETED)) => {
            Ok(None)
        }
        stacks => stacks.map(Some),
    }
}

/// Returns the command that sets the parameters of the installation, unless all have their defaults.
async fn command_to_install_again(client: &Client) -> Result<Option<String>> {
    let Some(installation) = client.installation().await? else { return Ok(None) };
    let chosen = client.chosen_parameters(&installation).await;

    let mut command = NextCommand::install();
    for (name, value) in &chosen {
        command = command.with_parameter(name, value);
    }
    Ok((!chosen.is_empty()).then(|| command.line()))
}

async fn storage_info(client: &Client) -> Result<StorageInfo> {
    Ok(StorageInfo::read(&client.query("cdkd-bootstrap", &json!({ "action": "info" })).await?)?)
}

/// Names the buckets and repositories that `--everything` deletes.
async fn storage_to_delete(client: &Client, has_state_bucket: bool) -> Result<Vec<String>> {
    let mut to_delete = Vec::new();
    if has_state_bucket {
        let info = storage_info(client).await?;
        to_delete.push(format!("the state bucket {} with all versions", info.state_bucket));

        for storage in &info.assets {
            let dry_run = json!({ "action": "destroy", "region": storage.region, "dryRun": true });
            let response = client.invoke("cdkd-bootstrap", &dry_run).await?;
            // `would` lists what the function would delete.
            to_delete.extend(show::items(&response["would"]).map(show::plain));
        }
        // `would` also lists the marker that records a region's asset storage. That marker is only an object in the
        // state bucket, which is already listed.
        to_delete.retain(|what| !what.starts_with("the marker"));
    }

    let bucket = |purpose: &str| format!("cdkd-{purpose}-{}-{}", client.account, client.region);
    to_delete.push(format!("the bucket {} with the plans and results of runs", bucket("runs")));
    to_delete.push(format!("the bucket {} with the uploaded apps", bucket("uploads")));

    let artifacts = bucket("artifacts");
    let installation = client.installation().await?;
    if installation.is_some_and(|found| found.parameters.get("ArtifactBucket") == Some(&artifacts)) {
        to_delete.push(format!("the bucket {artifacts} with the code of cdkd"));
    }
    Ok(to_delete)
}

/// Deletes the asset storage of all regions, and then the state bucket.
async fn destroy_storage(client: &Client, terminal: &Terminal) -> Result<()> {
    let info = storage_info(client).await?;
    let mut regions: Vec<&str> = info.assets.iter().map(|storage| storage.region.as_str()).collect();
    if regions.is_empty() {
        regions.push(client.region.as_str());
    }
    for (position, region) in regions.iter().enumerate() {
        let is_last_region = position + 1 == regions.len();
        let payload = json!({ "action": "destroy", "region": region, "includeStateBucket": is_last_region });
        terminal.status(&format!("deleting the storage of {region}"));
        // An invocation that runs out of time is continued by the next one.
        while client.invoke("cdkd-bootstrap", &payload).await?["done"] == false {}
    }
    Ok(())
}
