//! `cargo xtask local cdkdctl` prepares the emulator for the accounts and regions of an app, and runs `cdkdctl` there.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Stdio};
use std::{env, thread};

use cdkd_test_support::{Archive, Options, Package, local_program, workspace};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::app::{self, Environment, Stack};
use super::command_line::CommandLine;
use super::context::SavedContext;
use super::running::{self, Installed, Running};
use super::{LOCK, Up, cdk_cli};

/// The CDK CLI calls servers of AWS for its notices and its telemetry, and names buckets in hosts, which an IP address lacks.
const CDK_VARIABLES: [(&str, &str); 4] = [
    ("CDK_NOTICES", "false"),
    ("CDK_DISABLE_CLI_TELEMETRY", "true"),
    ("CDK_DISABLE_VERSION_CHECK", "true"),
    ("CDK_S3_FORCE_PATH_STYLE", "true"),
];

/// The commands that seem to be about the whole app, and that reach only one of its accounts.
const FOR_ONE_ACCOUNT: [&str; 7] = ["destroy", "drift", "history", "outputs", "rollback", "status", "watch"];

/// Runs the command, and returns its exit code.
pub fn run(arguments: &[String]) -> Result<i32, String> {
    let mut line = CommandLine::parse(arguments);
    if line.asks_for_help() {
        let ended = Command::new(local_program("cdkdctl")?).args(arguments).status();
        return ended.map(|status| status.code().unwrap_or(1)).map_err(|error| format!("cdkdctl: {error}"));
    }

    cdk_cli::check(&line.app_folder())?;

    // The build comes before anything is started, because it may fail.
    let package = Package::local()?;
    let lock = workspace::lock(LOCK)?;
    let mut running = find_or_start()?;

    // From here on, a signal must not end this process before the context of the app is restored.
    let mut signals = Signals::new([SIGHUP, SIGINT, SIGTERM]).map_err(|error| format!("signals: {error}"))?;
    let context = SavedContext::read(&line.app_folder());
    let own_account = account_of_profile(line.profile.as_deref());
    let default = default_environment(&running, &context, own_account.as_deref());
    if !line.is_one_of(&["install", "upgrade"]) {
        prepare_emulator(&running, &context)?;
    }

    let mut stacks = Vec::new();
    if line.deploys_app() {
        stacks = list_stacks(&running, &line, &default)?;
        if own_account.is_none() && line.select_all_accounts(&stacks) {
            eprintln!(
                "All accounts of the app are selected. In AWS, you would have to name the stacks of the others."
            );
        }
    }

    let known = if line.deploys_app() { &stacks } else { &running.stacks };
    let named = app::first_named(known, &line.names);
    let is_account_chosen = named.is_some() || own_account.is_some();
    if let Some(stack) = named.or(stacks.first()) {
        running.environment = stack.environment.clone();
    }
    if let Some(account) = own_account {
        running.environment.account = account;
    }

    let mut home = Environment {
        region: region_of_installation(&running, &stacks, &default),
        ..running.environment.clone()
    };
    if line.is_one_of(&["list", "ls", "synth", "synthesize"]) {
        home = default;
    } else {
        install(&mut running, &package, &home, &stacks)?;
    }
    if !is_account_chosen && line.is_one_of(&FOR_ONE_ACCOUNT) {
        name_other_accounts(&running);
    }
    if line.is_one_of(&["uninstall"]) {
        running.installations.remove(&home.account);
    }

    running.stacks.retain(|earlier| stacks.iter().all(|stack| stack.name != earlier.name));
    running.stacks.splice(0..0, stacks);
    running.save()?;
    write_aws_command(&running)?;
    drop(lock);

    if let Some(signal) = signals.pending().next() {
        return Ok(128 + signal);
    }
    let mut command = cdkdctl(&running, &home)?;
    wait_for(command.args(&line.arguments).stdin(Stdio::inherit()), signals)
}

fn find_or_start() -> Result<Running, String> {
    if let Some(running) = Running::find()? {
        return Ok(running);
    }

    let running = Running::start(&Up::default())?;
    eprintln!("Started the emulator. To stop it and discard its resources, run: cargo xtask local down");
    // Tests want a new bucket to miss its first objects, but that would only puzzle the owner of an app.
    running.api(&running.environment.account)?.control("settings", &json!({ "s3_settling": 0 }))?;
    Ok(running)
}

/// The emulator has one profile for each account, whose name is the id of the account.
fn account_of_profile(profile: Option<&str>) -> Option<String> {
    let profile = profile.filter(|profile| !profile.is_empty())?;
    if profile.parse::<cdkd_core::name::Account>().is_ok() {
        return Some(profile.to_owned());
    }
    eprintln!(
        "The profile `{profile}` is not used. On the emulator, `--profile` takes the id of an account."
    );
    None
}

/// Returns the environment of the stacks that take theirs from the credentials.
fn default_environment(running: &Running, context: &SavedContext, own_account: Option<&str>) -> Environment {
    let of_lookups = context.environment().unwrap_or_default();
    let account = own_account.map_or(of_lookups.account, str::to_owned);
    let region =
        running.installations.get(&account).map_or(of_lookups.region, |installed| installed.region.clone());

    Environment { account, region }
}

/// A new installation is where the app is. Stacks that take their region from the credentials must find the default there.
fn region_of_installation(running: &Running, stacks: &[Stack], default: &Environment) -> String {
    if let Some(installed) = running.installations.get(&running.environment.account) {
        installed.region.clone()
    } else if stacks.iter().any(|stack| stack.environment.region == default.region) {
        default.region.clone()
    } else {
        running.environment.region.clone()
    }
}

/// Makes the emulator lenient where it knows too little, and creates what the app has looked up.
fn prepare_emulator(running: &Running, context: &SavedContext) -> Result<(), String> {
    let api = running.api(&running.environment.account)?;
    let settings = ["allow_unknown_resources", "empty_images", "lookup_roles", "made_up_attributes"];
    api.control("settings", &settings.into_iter().map(|name| (name, true)).collect())?;
    Ok(api.control("context", &json!(context.values))?)
}

fn list_stacks(running: &Running, line: &CommandLine, default: &Environment) -> Result<Vec<Stack>, String> {
    eprintln!("Reading the accounts and regions of the app");
    let listed = cdkdctl(running, default)?.args(line.list_arguments()).output();
    let listed = listed.map_err(|error| format!("cdkdctl: {error}"))?;
    if !listed.status.success() {
        eprint!("{}", String::from_utf8_lossy(&listed.stderr));
        return Err("the stacks of the app could not be listed, so nothing was deployed".to_owned());
    }
    let listed =
        serde_json::from_slice(&listed.stdout).map_err(|error| format!("the list of stacks: {error}"))?;
    Ok(app::place(listed, default))
}

/// Installs cdkd in the account of the command and in those of the stacks, which trust each other.
fn install(
    running: &mut Running,
    package: &Package,
    home: &Environment,
    stacks: &[Stack],
) -> Result<(), String> {
    let mut accounts = app::accounts(stacks);
    accounts.insert(home.account.clone());

    for account in &accounts {
        let before = running.installations.get(account);
        let mut trusted_accounts = before.map_or_default(|installed| installed.trusted_accounts.clone());
        trusted_accounts.extend(accounts.iter().filter(|other| *other != account).cloned());
        let wanted = Installed {
            region: home.region.clone(),
            package: package.fingerprint().to_owned(),
            trusted_accounts,
        };

        if before != Some(&wanted) {
            eprintln!("Installing cdkd in the emulator's account {account}");
            running.install(account, wanted, package, Options::default())?;
        }
    }

    // Nobody has run `cdk bootstrap` here, so assets need the storage of cdkd.
    let mut places = BTreeSet::new();
    for Environment { account, region } in stacks.iter().map(|stack| &stack.environment) {
        places.extend([(account, region), (account, &home.region)]);
    }
    for (account, region) in places {
        running
            .api(account)?
            .in_region(&home.region)
            .invoke("cdkd-bootstrap", &json!({ "region": region }))?;
    }
    Ok(())
}

fn name_other_accounts(running: &Running) {
    let account = &running.environment.account;
    let Some(installed) = running.installations.get(account) else { return };

    for other in &installed.trusted_accounts {
        eprintln!(
            "As in AWS, this command reaches only the account {account}. For the other, repeat it with `--profile {other}`."
        );
    }
}

/// Returns `cdkdctl` with the credentials of an account of the emulator, and with no others.
fn cdkdctl(running: &Running, home: &Environment) -> Result<Command, String> {
    let mut command = running.api(&home.account)?.in_region(&home.region).cdkdctl()?;
    // The tools that synthesize an app need the real home folder. The empty profile wins over one that is set there.
    command.envs(env::var_os("HOME").map(|home| ("HOME", home))).env("CDK_PROFILE", "").current_dir(".");
    command.envs(CDK_VARIABLES).env_remove(cdkd_build::BUILT_PROGRAMS);
    match env::var_os("CDK_REQUIRE_APPROVAL") {
        Some(level) => command.env("CDK_REQUIRE_APPROVAL", level),
        None => command.env_remove("CDK_REQUIRE_APPROVAL"),
    };
    Ok(command)
}

/// Writes `bin/aws`, which is the AWS CLI for the account and the region of this command.
fn write_aws_command(running: &Running) -> Result<(), String> {
    let Environment { account, region } = &running.environment;
    let endpoint = running.api(account)?.endpoint();
    let program = workspace::python_tool("aws").to_string_lossy().replace('\'', r"'\''");

    let script = format!(
        "#!/bin/sh\n\
         unset AWS_PROFILE AWS_DEFAULT_PROFILE AWS_REGION AWS_SESSION_TOKEN AWS_SECURITY_TOKEN\n\
         export AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null NO_PROXY=127.0.0.1 no_proxy=127.0.0.1\n\
         export AWS_ACCESS_KEY_ID={account} AWS_SECRET_ACCESS_KEY=test AWS_DEFAULT_REGION={region} AWS_ENDPOINT_URL={endpoint}\n\
         exec '{program}' --endpoint-url {endpoint} \"$@\"\n"
    );
    let files = Archive::default().executable("aws", script.into_bytes());
    files.unpack(&running::folder().join("bin")).map_err(|error| error.to_string())
}

/// Runs a command to its end, and passes on the signals that only this process gets.
fn wait_for(command: &mut Command, mut signals: Signals) -> Result<i32, String> {
    let mut child = command.spawn().map_err(|error| format!("cdkdctl: {error}"))?;
    let pid = Pid::from_child(&child);
    thread::spawn(move || {
        // The terminal sends Ctrl-C to the command itself.
        for signal in signals.forever().filter(|signal| *signal != SIGINT) {
            let _ended = kill_process(pid, if signal == SIGHUP { Signal::HUP } else { Signal::TERM });
        }
    });

    let status = child.wait().map_err(|error| format!("cdkdctl: {error}"))?;
    Ok(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default()))
}
