//! `cargo xtask local` controls an emulator with cdkd in it, which runs until it is told to stop.

mod app;
mod cdk_cli;
mod cdkdctl;
mod command_line;
mod context;
mod running;

use cdkd_test_support::{ACCOUNT, Options, Package, REGION, workspace};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use running::{Installed, Running};

/// The name of the lock that a command has while it starts, changes or stops the emulator.
const LOCK: &str = "local";

#[derive(Subcommand)]
pub enum Arguments {
    /// Starts the emulator, or updates the cdkd in it to the working tree
    Up(Up),
    /// Shows whether the emulator is up
    Status,
    /// Stops the emulator; its log stays until the next start
    Down,
    /// Runs `cdkdctl` against the emulator, whatever credentials or profile the shell and the app have; starts the emulator
    /// if it is not up
    #[command(disable_help_flag = true)]
    Cdkdctl {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

#[derive(Args, Default)]
pub struct Up {
    /// Port to listen on; any free one if left out
    #[arg(long)]
    port: Option<u16>,
    /// Seconds that one invocation of a function may take; if left out, the limit stays as it is, at first the
    /// default of the template
    #[arg(long, value_name = "SECONDS")]
    time_limit: Option<u32>,
    /// Puts the fault proxy between the functions and AWS: it counts, delays, drops and answers (`/_faults/`)
    #[arg(long)]
    fault_proxy: bool,
}

/// Runs a subcommand. Those about the emulator print JSON, which people can read and scripts can parse.
pub fn run(arguments: &Arguments) -> Result<(), String> {
    let answer = match arguments {
        Arguments::Up(options) => up(options)?,
        Arguments::Status => status()?,
        Arguments::Down => down()?,
        Arguments::Cdkdctl { arguments } => std::process::exit(cdkdctl::run(arguments)?),
    };
    println!("{answer:#}");
    Ok(())
}

fn up(options: &Up) -> Result<Value, String> {
    // The build comes before anything is started, because it may fail.
    let package = Package::local()?;
    let _lock = workspace::lock(LOCK)?;
    let mut running = match Running::find()? {
        Some(running) => {
            let port = running.shown["port"].as_u64();
            if options.port.is_some_and(|wanted| port != Some(wanted.into())) {
                return Err(format!(
                    "the emulator is up on port {}; `cargo xtask local down` first",
                    json!(port)
                ));
            }
            if options.fault_proxy && running.shown["proxy"].is_null() {
                return Err(
                    "the emulator is up without the fault proxy; `cargo xtask local down` first".to_owned()
                );
            }
            running
        }
        None => Running::start(options)?,
    };

    let before = running.installations.get(ACCOUNT);
    let wanted = Installed {
        region: before.map_or_else(|| REGION.to_owned(), |installed| installed.region.clone()),
        package: package.fingerprint().to_owned(),
        trusted_accounts: before.map_or_default(|installed| installed.trusted_accounts.clone()),
    };
    running.shown["region"] = wanted.region.as_str().into();

    let limits = Options { time_limit: options.time_limit, ..Options::default() };
    let installation = running.install(ACCOUNT, wanted, &package, limits)?;
    running.shown["stateBucket"] = installation.state_bucket().into();
    running.shown["uploadsBucket"] = installation.uploads_bucket().into();
    running.shown["runsBucket"] = installation.runs_bucket().into();
    running.save()?;

    let mut answer = running.shown;
    answer["updated"] = installation.changed.into();
    Ok(answer)
}

fn status() -> Result<Value, String> {
    let Some(running) = Running::find()? else { return Ok(json!({"up": false})) };
    let mut answer = running.shown;
    answer["up"] = true.into();
    Ok(answer)
}

fn down() -> Result<Value, String> {
    let _lock = workspace::lock(LOCK)?;
    let Some(running) = Running::find()? else { return Ok(json!({"stopped": false})) };
    running.stop()?;
    Ok(json!({"stopped": true}))
}
