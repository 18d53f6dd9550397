//! `cargo xtask local` controls an emulator with cdkd in it, which runs until it is told to stop.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use cdkd_test_support::{Api, Emulator, EmulatorOptions, Options, Package, Process, free_port, workspace};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

#[derive(Subcommand)]
pub enum Arguments {
    /// Starts the emulator, or updates the cdkd in it to the working tree
    Up(Up),
    /// Shows whether the emulator is up
    Status,
    /// Stops the emulator; its log stays until the next start
    Down,
    /// Runs `cdkdctl` against the emulator, whatever credentials or profile the shell and the app have
    Cdkdctl {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

#[derive(Args)]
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
        Arguments::Cdkdctl { arguments } => return cdkdctl(arguments),
    };
    println!("{answer:#}");
    Ok(())
}

/// The processes that run, as `target/local/local.json` lists them.
struct Running {
    emulator: Process,
    proxy: Option<Process>,
    /// The answer that `up` printed.
    shown: Value,
}

impl Running {
    fn file() -> PathBuf {
        workspace::target().join("local/local.json")
    }

    /// Returns what an earlier `up` has started, if it still runs. If the emulator is gone, ends its fault
    /// proxy and removes the file.
    fn find() -> Result<Option<Self>, String> {
        let Ok(text) = fs::read_to_string(Self::file()) else { return Ok(None) };
        let found = serde_json::from_str::<Value>(&text).ok().and_then(|mut document| {
            let emulator = serde_json::from_value(document["emulator"].take()).ok()?;
            let proxy = serde_json::from_value(document["proxy"].take()).ok()?;
            Some(Self { emulator, proxy, shown: document["shown"].take() })
        });
        match found {
            Some(running) if running.emulator.is_alive() => Ok(Some(running)),
            Some(stale) => {
                stale.stop()?;
                Ok(None)
            }
            None => Ok(None),
        }
    }

    fn api(&self) -> Result<Api, String> {
        let port = self.shown["port"].as_u64().and_then(|port| u16::try_from(port).ok());
        Ok(Api::new(port.ok_or("target/local/local.json names no port")?)?)
    }

    fn keep(&self) -> Result<(), String> {
        let document = json!({"emulator": self.emulator, "proxy": self.proxy, "shown": self.shown});
        fs::write(Self::file(), format!("{document:#}\n")).map_err(|error| error.to_string())
    }

    /// Ends the processes and removes the file.
    fn stop(&self) -> Result<(), String> {
        self.emulator.stop()?;
        if let Some(proxy) = self.proxy {
            proxy.stop()?;
        }
        fs::remove_file(Self::file()).map_err(|error| error.to_string())
    }
}

fn up(options: &Up) -> Result<Value, String> {
    // The build comes before anything is started, because it may fail.
    let package = Package::local()?;
    let _lock = workspace::lock("local")?;
    let mut running = match Running::find()? {
        Some(running) => {
            let port = running.shown["port"].as_u64();
            if options.port.is_some_and(|wanted| port != Some(wanted.into())) {
                return Err(format!(
                    "the emulator is up on port {}; `cargo xtask local down` first",
                    json!(port)
                ));
            }
            if options.fault_proxy && running.proxy.is_none() {
                return Err(
                    "the emulator is up without the fault proxy; `cargo xtask local down` first".to_owned()
                );
            }
            running
        }
        None => start(options)?,
    };
    let api = running.api()?;
    let parameters = Options { time_limit: options.time_limit, ..Options::default() }.parameters();
    let installation = match api.install(&package, &parameters) {
        Ok(installation) => installation,
        Err(error) => {
            return Err(format!("{error}\nthe emulator stays up; its log: {}", folder().display()));
        }
    };
    running.shown["stateBucket"] = installation.state_bucket().into();
    running.shown["uploadsBucket"] = installation.uploads_bucket().into();
    running.shown["runsBucket"] = installation.runs_bucket().into();
    running.keep()?;
    let mut answer = running.shown;
    answer["updated"] = installation.changed.into();
    Ok(answer)
}

fn start(options: &Up) -> Result<Running, String> {
    let port = options.port.map_or_else(free_port, Ok)?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let proxy = if options.fault_proxy { Some(start_fault_proxy(address)?) } else { None };
    let endpoint = proxy.as_ref().map_or_else(|| format!("http://{address}"), |(_, url)| url.clone());
    let started = Emulator::start(&EmulatorOptions { port, folder: folder(), endpoint, detached: true });
    let emulator = match (started, &proxy) {
        (Ok(emulator), _) => emulator.process(),
        (Err(error), None) => return Err(error.into()),
        (Err(error), Some((proxy, _))) => {
            proxy.stop()?;
            return Err(error.into());
        }
    };
    let mut shown = json!({
        "endpoint": format!("http://{address}"),
        "port": port,
        "account": cdkd_test_support::ACCOUNT,
        "region": cdkd_test_support::REGION,
        "pid": emulator.pid,
        "log": folder().join("emulator.log"),
    });
    if let Some((_, url)) = &proxy {
        shown["proxy"] = url.as_str().into();
    }
    let running = Running { emulator, proxy: proxy.as_ref().map(|(process, _)| *process), shown };
    // The file has to exist as soon as there is a process to end.
    running.keep()?;
    if let Some((_, url)) = proxy {
        let port =
            url.rsplit(':').next().and_then(|port| port.parse().ok()).ok_or("the fault proxy has no port")?;
        let pid = json!({"pid": emulator.pid}).to_string();
        let answer = Api::new(port)?.plain(http::Method::PUT, "/_faults/emulator", pid.as_bytes())?;
        if !answer.status.is_success() {
            return Err(format!("the fault proxy: {}", answer.text()));
        }
    }
    Ok(running)
}

/// Starts the fault proxy as a process of its own and returns it with its URL.
fn start_fault_proxy(upstream: SocketAddr) -> Result<(Process, String), String> {
    let binary = cdkd_test_support::build_tool("cdkd-fault-proxy")?;
    let port = free_port()?;
    let log = workspace::target().join("local/fault-proxy.log");
    fs::create_dir_all(workspace::target().join("local")).map_err(|error| error.to_string())?;
    let log = fs::File::create(&log).map_err(|error| format!("{}: {error}", log.display()))?;
    let errors = log.try_clone().map_err(|error| error.to_string())?;
    let child = Command::new(binary)
        .args(["--port", &port.to_string(), "--upstream", &upstream.to_string()])
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        .process_group(0)
        .spawn()
        .map_err(|error| format!("the fault proxy: {error}"))?;
    let process = Process::of(child.id())
        .ok_or("the fault proxy ended as it started; see target/local/fault-proxy.log")?;
    Ok((process, format!("http://{}", SocketAddr::from((Ipv4Addr::LOCALHOST, port)))))
}

/// Replaces this process by `cdkdctl`.
fn cdkdctl(arguments: &[String]) -> Result<(), String> {
    let api = Running::find()?.ok_or("the emulator is not up; run `cargo xtask local up` first")?.api()?;
    if arguments.first().is_some_and(|command| command == "deploy") {
        // Nobody has run `cdk bootstrap` in this account, so assets need the storage of cdkd.
        api.invoke("cdkd-bootstrap", &json!({}))?;
    }
    let mut command = api.cdkdctl()?;
    // The tools that synthesize an app need the real home folder. The empty profile wins over one that is set there.
    command.envs(std::env::var_os("HOME").map(|home| ("HOME", home))).arg("--profile=");
    Err(format!("cdkdctl: {}", command.args(arguments).current_dir(".").stdin(Stdio::inherit()).exec()))
}

fn status() -> Result<Value, String> {
    let Some(running) = Running::find()? else { return Ok(json!({"up": false})) };
    let mut answer = running.shown;
    answer["up"] = true.into();
    Ok(answer)
}

fn down() -> Result<Value, String> {
    let _lock = workspace::lock("local")?;
    let Some(running) = Running::find()? else { return Ok(json!({"stopped": false})) };
    running.stop()?;
    Ok(json!({"stopped": true}))
}

/// Returns the folder with the data and the log of the emulator.
fn folder() -> PathBuf {
    workspace::target().join("local/aws")
}
