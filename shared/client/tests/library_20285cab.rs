//! A program against the library as of commit 20285cab. It has to compile with every later release, so never adapt it to a change.
//!
//! It lists every field of the structs that the library takes or returns, matches their enums without a wildcard, and calls every
//! function. So a new field, a new variant or another signature breaks this build before it breaks that of a user. Only `Code` may
//! grow, because a release may have new errors.

#![allow(dead_code, deprecated, reason = "the compiler is the test, and nothing here may reach AWS")]
#![allow(clippy::large_futures, clippy::needless_pass_by_value, reason = "the functions never run")]

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZero;
use std::path::Path;
use std::time::Instant;

use aws_config::SdkConfig;
use aws_credential_types::Credentials;
use cdkd_client::{
    ArtifactStorage, Assembly, Client, Consumer, DeployedResource, DeployedStack, Endings, Error, Execution,
    Fate, FunctionLogs, HistoryItem, InstallOptions, Installation, Machine, OnProgress, Outcome, Package,
    Result, StackState, Tell, config, config_of_profile,
};
use cdkd_core::Code;
use cdkd_core::error::Cause;
use cdkd_core::input::execution::{Adoption, StartDeploy, StartDestroy, StartDrift, StartScrub};
use cdkd_core::input::moves::{Environment, MoveResources};
use cdkd_core::input::options::{
    Approval, LockTimeout, OnDataLoss, OnExportChange, OnExportRemoval, Options, Wait,
};
use cdkd_core::input::pending::PendingOutputs;
use cdkd_core::input::triggers::RollbackTriggers;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::plan::{HandBack, ImportedResource};
use cdkd_core::revision::history::{Before, EntryKey, Occasion};
use cdkd_core::run::documents::history::Entry;
use cdkd_core::run::steps::finish::{StackResult, StackSummary};
use cdkd_core::state::Record;
use cdkd_core::value::{GeneratedSecret, Secret};
use serde_json::{Map, Value, json};

/// Compiles only if these are all fields of a struct, and all are public.
macro_rules! has_exactly {
    ($name:ident { $($field:ident),* }) => {
        let _ = |$name { $($field),* }: $name| $name { $($field),* };
    };
}

/// Compiles only if these are all variants of an enum.
macro_rules! is_one_of {
    ($name:ident { $($variant:pat),* }) => {
        let _ = |value: $name| match value {
            $($variant)|* => {}
        };
    };
}

fn deploy() -> StartDeploy {
    let environment = Environment { account: None, region: None, resources: BTreeMap::new() };
    StartDeploy {
        assembly: Some(String::new()),
        adopt: Some(Adoption::Resources(Map::new())),
        redeploy: false,
        rollback_to: Some(String::new()),
        app_name: Some(String::new()),
        prune: false,
        expire_in: Some(String::new()),
        rollback_triggers: Some(RollbackTriggers { alarm_arns: Vec::new(), monitoring_time_minutes: 0 }),
        commit: Some(String::new()),
        stacks: vec!["Web".to_owned()],
        region: Some(String::new()),
        parameters: Map::new(),
        forget: vec![String::new()],
        plan_id: Some(String::new()),
        move_resources: Some(MoveResources { auto: true, environments: vec![environment] }),
        recreate: vec![String::new()],
        allow_data_loss: vec![String::new()],
        stack_tags: BTreeMap::from([(String::new(), String::new())]),
        notification_arns: vec![String::new()],
        pending_outputs: PendingOutputs::default(),
        options: Options {
            dry_run: false,
            fail: false,
            publish_only: false,
            rollback: true,
            cfn_fallback: true,
            use_cdk_bootstrap_assets: Some(false),
            exclusively: false,
            on_export_change: OnExportChange::Warn,
            on_export_removal: OnExportRemoval::Refuse,
            wait: Wait::Usable,
            service_calls: true,
            require_approval: Approval::Never,
            on_data_loss: OnDataLoss::Allow,
            previous_parameters: true,
            stack_concurrency: NonZero::new(1_u32),
            lock_timeout: LockTimeout { lock_wait_seconds: 0_u32, supersede: false },
        },
        started_by: String::new(),
    }
}

fn destroy() -> StartDestroy {
    StartDestroy {
        stacks: vec!["Web".to_owned()],
        region: Some(String::new()),
        retain: vec![String::new()],
        retain_all: false,
        hand_over: false,
        plan_id: Some(String::new()),
        allow_data_loss: vec![String::new()],
        only_if_expired: false,
        lock_wait_seconds: 0_u32,
        stack_concurrency: NonZero::new(1_u32),
        dry_run: false,
        started_by: String::new(),
    }
}

fn structs() {
    has_exactly!(StartDrift { stacks, region, accept, fail, started_by });
    has_exactly!(StartScrub { stacks, region, dry_run, fail, started_by });
    has_exactly!(ArtifactStorage { bucket, prefix });
    has_exactly!(Consumer { stack, region, export });
    has_exactly!(DeployedStack { key, state, changed });
    has_exactly!(Endings { partly_destroyed, expiring, pending_deletes });
    has_exactly!(Execution { arn, machine, status, started, ended });
    has_exactly!(HistoryItem { stack, key, entry, fate });
    has_exactly!(InstallOptions { parameters, role, tags });
    has_exactly!(Outcome { status, input, output, error });
    has_exactly!(Cause { code, message, hint, details });
    has_exactly!(RecordKey { stack, region });
    has_exactly!(HandBack { key, name, template, imported, anew });
    has_exactly!(ImportedResource { logical_id, type_name, identifier });
    has_exactly!(EntryKey { at, occasion, before, run });
    has_exactly!(Entry { execution, claims, revision, app, stage, stacks, changes, moves, imported });
    has_exactly!(Secret { token, account, region, minted });
    has_exactly!(GeneratedSecret { type_name, identifier, attribute });
    has_exactly!(StackResult { summary, account, outputs, settling, steps, failed, error });
    has_exactly!(StackSummary { stack, region, outcome, changes, counts, migrated });
    // No program can list all fields of these.
    let _ = |Client { account, region, caller, .. }| (account, region, caller);
    let _ = |Installation { status, parameters, outputs, .. }| (status, parameters, outputs);
    let _ = |DeployedResource { stack, logical_id, path, state, is_pending_delete, .. }| {
        (stack, logical_id, path, state, is_pending_delete)
    };
}

fn enums() {
    is_one_of!(Machine { Machine::Deploy, Machine::Destroy, Machine::Drift, Machine::Scrub });
    is_one_of!(StackState { StackState::Deployed, StackState::DeployFailed, StackState::Locked });
    is_one_of!(Fate { Fate::Current, Fate::Earlier, Fate::Unpublished });
    is_one_of!(Adoption { Adoption::Stacks(_), Adoption::Resources(_) });
    is_one_of!(Approval { Approval::Never, Approval::AnyChange, Approval::Broadening, Approval::Destructive });
    is_one_of!(OnDataLoss { OnDataLoss::Allow, OnDataLoss::Refuse });
    is_one_of!(OnExportChange { OnExportChange::Warn, OnExportChange::Refuse, OnExportChange::Follow });
    is_one_of!(OnExportRemoval { OnExportRemoval::Refuse, OnExportRemoval::Retire });
    is_one_of!(Wait { Wait::Usable, Wait::Settled });
    is_one_of!(Before { Before::Revision(_), Before::New, Before::Other });
    is_one_of!(Occasion { Occasion::Deploy, Occasion::Adopt, Occasion::Redeploy, Occasion::Follow, Occasion::Rollback });
}

async fn connect() -> Result<()> {
    let _: SdkConfig = config_of_profile("dev").await;
    let _: Client = Client::of(&config().await).await?;
    let client: Client = Client::connect().await?;
    let _: Client = client.abroad("123456789012", "/cdkd-deployer").await?;
    let _: &SdkConfig = client.config();
    let _: Credentials = client.credentials().await?;
    Ok(())
}

async fn upload(client: &Client, folder: &Path, report: OnProgress<'_>, tell: Tell<'_>) -> Result<()> {
    let _: Assembly = Assembly::open_telling(folder, tell)?;
    let _: Assembly = Assembly::open_for(folder, Some(&BTreeSet::new()), report)?;
    let assembly: Assembly = Assembly::open(folder)?;
    let _: String = client.address_of(&assembly);
    let _: String = client.address_of_zip(&[]);
    let _: String = client.upload(&assembly).await?;
    let _: String = client.upload_below("plans/", &assembly, report).await?;
    let _: String = client.upload_zip(Vec::new()).await?;
    let _: String = client.upload_zip_below("plans/", Vec::new(), report).await?;
    Ok(())
}

async fn run(client: &Client, seen: &mut Instant) -> Result<()> {
    let _: String = client.machine(Machine::Deploy);
    let _: String = client.execution(Machine::Deploy, Machine::Deploy.name());
    let _: String = client.start_plan(&deploy()).await?;
    let _: bool = client.plans_destroys().await?;
    let execution: String = client.start(Machine::Destroy, &json!(destroy())).await?;
    let _: Value = client.follow(&execution).await?.output()?;
    let _: Value = client.describe(&execution).await?.answer()?;
    let _: Option<Outcome> = client.poll(&execution).await?;
    let _: Option<Outcome> = client.poll_with_retries(&execution, seen).await?;
    let _: Option<Outcome> = client.look(&execution).await?;
    let _: Option<Outcome> = client.look_patiently(&execution, seen).await?;
    let _: Option<String> = client.state(&execution).await?;
    let _: Option<Vec<u8>> = client.document("runs/one/result.json").await?;
    let _: Vec<Execution> = client.plans(1).await?;
    let _: Vec<Execution> = client.running(Machine::Deploy).await?;
    for listed in client.executions(Machine::Deploy, 1).await? {
        let _: (&str, bool) = (listed.name(), listed.is_at_work());
    }
    client.stop(&execution).await
}

async fn inspect(client: &Client, region: &Region, secret: &Secret) -> Result<()> {
    let key: RecordKey = client.find_stack("Web", Some("eu-west-1")).await?;
    let _: Vec<DeployedStack> = client.stacks().await?;
    let _: &str = StackState::Deployed.name();
    let _: Record = client.record(&key).await?;
    let _: Option<Vec<u8>> = client.deployed_template(&key).await?;
    let _: Option<String> = client.asset_repository(region).await?;
    let _: BTreeSet<String> = client.own_asset_storage(&|_line| {}).await?;
    let _: BTreeSet<RecordKey> = client.partly_destroyed().await?;
    let _: Endings = client.endings().await?;
    let _: Vec<HistoryItem> = client.history(|_stack: &RecordKey| true, 1).await?;
    let _: (Vec<Consumer>, Vec<String>) = client.consumers(&key).await?;
    let _: String = client.graph("json").await?;
    let _: Vec<(String, String)> = client.alarms().await?;
    let _: Value = client.invoke("cdkd-save-state", &json!({})).await?;
    let _: String = client.read_secret(secret, region).await?;
    let _: Vec<DeployedResource> = client.find_resources("Queue").await?;
    for resource in client.resources(&key).await? {
        let _: (&str, Option<&str>, Option<String>) = (resource.name(), resource.arn(), resource.link());
    }
    let mut logs = FunctionLogs::since(0);
    logs.add_stack(client, key).await?;
    logs.read(client, 0, |_function: &str, _message: &str| {}).await
}

async fn release(client: &Client, key: &RecordKey) -> Result<()> {
    let plans: Vec<HandBack> = client.plan_release(key).await?;
    let plans: Vec<&HandBack> = plans.iter().collect();
    client.check_export_names(&plans).await?;
    client.import_stacks(&plans, |_plan: &HandBack| {}).await?;
    let _: Vec<RecordKey> = client.finish_release(key, &[]).await?;
    Ok(())
}

async fn install(client: &Client, folder: &Path) -> Result<()> {
    let package: Package = Package::open(folder)?;
    let _: (&str, &Path, bool) = (package.version(), package.folder(), package.has_parameter("StatePrefix"));
    let parameters: BTreeMap<String, String> = client.parameters_of(&package);
    package.check_parameters(parameters.keys())?;
    let _: Option<(String, String)> = Client::parameters_of_new(&package, &parameters);
    let _: ArtifactStorage = client.artifact_storage(&package);
    let _: Option<Installation> = client.installation().await?;
    let _: Installation = client.install(&package, &parameters, &|_line| {}).await?;
    let installed = client.install_with(&package, InstallOptions::default(), &|_line| {}).await?;
    let _: (bool, bool) = (installed.is_complete(), installed.is_fragment());
    client.ask_for_asset_storage().await?;
    let _: Value = client.finish_installation(false).await?;
    client.uninstall(&|_line| {}).await
}

fn fail(cause: Cause, of_core: cdkd_core::Error, stacks: &[StackResult]) -> Box<dyn std::error::Error> {
    let _: [Error; 3] = [cause.into(), of_core.into(), Error::new("Unhandled", "why")];
    let error = Error::of(Code::InvalidInput, "why").hint("how").with_errors_of(stacks);
    let _: (bool, &Cause) = (error.is(Code::InvalidInput), &error);
    let _: Vec<&str> = error.diagnosis().chain(error.other_failures()).collect();
    Box::new(error)
}

#[test]
fn the_library_of_20285cab_still_has_its_inputs() {
    assert_eq!(json!(deploy())["stacks"], json!(destroy())["stacks"]);
}
