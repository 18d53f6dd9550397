//! The emulator that stays up between commands, and what those commands remember of it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, fs};

use cdkd_test_support::{
    ACCOUNT, Api, Emulator, EmulatorOptions, Installation, Options, Package, Process, REGION, free_port,
    workspace,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Up;
use super::app::{Environment, Stack};

/// Tests name a folder of their own in this variable, so that they leave the developer's emulator alone.
const FOLDER_VARIABLE: &str = "XTASK_LOCAL_FOLDER";

/// The content of `local.json`.
#[derive(Serialize, Deserialize)]
pub struct Running {
    emulator: Process,
    proxy: Option<Process>,
    /// The answer that `up` has printed.
    pub shown: Value,
    /// The accounts that have cdkd.
    pub installations: BTreeMap<String, Installed>,
    /// The stacks of all apps that commands have read, the latest first.
    pub stacks: Vec<Stack>,
    /// The account and the region of the last command.
    pub environment: Environment,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Installed {
    pub region: String,
    /// The fingerprint of the package.
    pub package: String,
    pub trusted_accounts: BTreeSet<String>,
}

impl Running {
    /// Returns what an earlier command has started, if it still runs. If the emulator is gone, ends its fault proxy and
    /// removes the file.
    pub fn find() -> Result<Option<Self>, String> {
        let Ok(text) = fs::read_to_string(file()) else { return Ok(None) };
        let Ok(running) = serde_json::from_str::<Self>(&text) else { return Ok(None) };

        if running.emulator.is_alive() {
            return Ok(Some(running));
        }
        running.stop()?;
        Ok(None)
    }

    pub fn start(options: &Up) -> Result<Self, String> {
        let port = options.port.map_or_else(free_port, Ok)?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let data = folder().join("aws");
        let mut shown = json!({
            "endpoint": format!("http://{address}"),
            "port": port,
            "account": ACCOUNT,
            "region": REGION,
            "log": data.join("emulator.log"),
        });

        let mut endpoint = format!("http://{address}");
        let mut proxy = None;
        if options.fault_proxy {
            let (process, url) = start_fault_proxy(address)?;
            shown["proxy"] = url.as_str().into();
            endpoint = url;
            proxy = Some(process);
        }

        let emulator =
            match Emulator::start(&EmulatorOptions { port, folder: data, endpoint, detached: true }) {
                Ok(emulator) => emulator.process().clone(),
                Err(error) => {
                    proxy.as_ref().map(Process::stop).transpose()?;
                    return Err(error.into());
                }
            };
        shown["pid"] = emulator.pid.into();

        let running = Self {
            emulator,
            proxy,
            shown,
            installations: BTreeMap::new(),
            stacks: Vec::new(),
            environment: Environment::default(),
        };
        // The file has to exist as soon as there is a process to end.
        running.save()?;
        Ok(running)
    }

    /// Returns a client that is the root user of an account.
    pub fn api(&self, account: &str) -> Result<Api, String> {
        let port = self.shown["port"].as_u64().and_then(|port| u16::try_from(port).ok());
        let port = port.ok_or_else(|| format!("{} names no port", file().display()))?;
        Ok(Api::new(port)?.for_account(account))
    }

    /// Installs cdkd in an account, or updates it there.
    pub fn install(
        &mut self,
        account: &str,
        wanted: Installed,
        package: &Package,
        options: Options,
    ) -> Result<Installation, String> {
        let trusted = Vec::from_iter(wanted.trusted_accounts.clone()).join(",");
        let parameters = options.parameter("TrustedAccounts", &trusted).parameters();

        let installed = self.api(account)?.in_region(&wanted.region).install(package, &parameters);
        let log = self.shown["log"].as_str().unwrap_or_default();
        let installation =
            installed.map_err(|error| format!("{error}\nthe emulator stays up; its log: {log}"))?;

        self.installations.insert(account.to_owned(), wanted);
        self.save()?;
        Ok(installation)
    }

    pub fn save(&self) -> Result<(), String> {
        // Another command may read the file at this moment.
        let unfinished = file().with_extension("new");
        let written = fs::write(&unfinished, format!("{:#}\n", json!(self)));
        written.and_then(|()| fs::rename(&unfinished, file())).map_err(|error| error.to_string())
    }

    /// Ends the processes, and removes the files that name their ports.
    pub fn stop(&self) -> Result<(), String> {
        self.emulator.stop()?;
        if let Some(proxy) = &self.proxy {
            proxy.stop()?;
        }

        // The AWS CLI in this folder would call a port that another program may get.
        let commands = folder().join("bin");
        if commands.exists() {
            fs::remove_dir_all(&commands).map_err(|error| format!("{}: {error}", commands.display()))?;
        }
        fs::remove_file(file()).map_err(|error| error.to_string())
    }
}

/// Returns the folder with all files of this emulator.
pub fn folder() -> PathBuf {
    env::var_os(FOLDER_VARIABLE).map_or_else(|| workspace::target().join("local"), PathBuf::from)
}

fn file() -> PathBuf {
    folder().join("local.json")
}

/// Starts the fault proxy as a process of its own and returns it with its URL.
fn start_fault_proxy(upstream: SocketAddr) -> Result<(Process, String), String> {
    let port = free_port()?;
    let mut command = Command::new(cdkd_test_support::build_tool("cdkd-fault-proxy")?);
    command.args(["--port", &port.to_string(), "--upstream", &upstream.to_string()]).stdin(Stdio::null());

    fs::create_dir_all(folder()).map_err(|error| error.to_string())?;
    let (process, _detached) = Process::spawn(command, &folder().join("fault-proxy.log"))?;
    Ok((process, format!("http://{}", SocketAddr::from((Ipv4Addr::LOCALHOST, port)))))
}
