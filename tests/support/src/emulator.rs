//! Runs the emulator of AWS as a process on the loopback address, with its own folder and environment.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use http::Method;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::process::Process;
use crate::{ACCOUNT, REGION, node, workspace};

/// How to start an [`Emulator`].
#[derive(Debug)]
pub struct EmulatorOptions {
    /// The port to listen on.
    pub port: u16,
    /// The folder for its data and its log. It is emptied first.
    pub folder: PathBuf,
    /// The address at which functions call AWS: that of the emulator, or of a proxy in front of it.
    pub endpoint: String,
    /// Whether the emulator goes on after the end of this process.
    pub detached: bool,
}

/// A running emulator. It ends with [`Emulator::stop`], or when this value is gone unless it is detached.
#[derive(Debug)]
pub struct Emulator {
    child: Child,
    process: Process,
    folder: PathBuf,
}

impl Emulator {
    /// Starts the launcher and waits until it is healthy.
    pub fn start(options: &EmulatorOptions) -> Result<Self> {
        let python = workspace::python()?;
        let folder = &options.folder;
        if folder.exists() {
            fs::remove_dir_all(folder).map_err(Error::at(folder))?;
        }
        for name in ["tmp", "state", "s3", "home"] {
            let path = folder.join(name);
            fs::create_dir_all(&path).map_err(Error::at(&path))?;
        }
        let log_path = folder.join("emulator.log");
        let mut command = Command::new(python);
        command
            .arg(workspace::root().join("infra/local/launcher.py"))
            .current_dir(folder)
            // Functions inherit the environment of the emulator, so it must not contain anything of the caller's.
            .env_clear()
            .env("PATH", node::path_after(&[])?)
            .env("HOME", folder.join("home"))
            .env("LANG", "C.UTF-8")
            .env("PYTHONPYCACHEPREFIX", workspace::python_cache())
            .env("PYTHONUNBUFFERED", "1")
            .env("TMPDIR", folder.join("tmp"))
            .env("STATE_DIR", folder.join("state"))
            .env("S3_DATA_DIR", folder.join("s3"))
            .env("BIND_HOST", Ipv4Addr::LOCALHOST.to_string())
            .env("GATEWAY_PORT", options.port.to_string())
            .env("AWS_ENDPOINT_URL", &options.endpoint)
            .env("MINISTACK_ACCOUNT_ID", ACCOUNT)
            .env("MINISTACK_REGION", REGION)
            .env("AUTH", "true")
            .envs((!options.detached).then_some(("STOP_WITH_INPUT", "1")))
            .stdin(Stdio::piped());
        let (process, child) = Process::spawn(command, &log_path)?;

        let mut emulator = Self { child, process, folder: folder.clone() };
        match emulator.await_health(options.port, &log_path) {
            Ok(()) => Ok(emulator),
            Err(error) => {
                emulator.stop()?;
                Err(error)
            }
        }
    }

    fn await_health(&mut self, port: u16, log: &Path) -> Result<()> {
        let api = Api::new(port)?;
        let deadline = Instant::now() + Duration::from_mins(1);
        loop {
            if self.child.try_wait().is_ok_and(|ended| ended.is_some()) {
                return Err(too_early(log));
            }
            let healthy = api.plain(Method::GET, "/_ministack/health", &[]);
            if healthy.is_ok_and(|answer| answer.status.is_success()) {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(Error::other(format!(
                    "the emulator is not healthy after a minute; see {}",
                    log.display()
                )));
            }
            sleep(Duration::from_millis(50));
        }
    }

    /// Returns the process, so that it can be ended later with [`Process::stop`].
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// Returns the folder with its data and its log.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Ends the emulator and the functions that it runs.
    pub fn stop(&mut self) -> Result<()> {
        self.process.stop()?;
        self.child.wait().map_err(|error| Error::other(format!("the launcher: {error}"))).map(drop)
    }
}

fn too_early(log: &Path) -> Error {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    let last = lines[lines.len().saturating_sub(20)..].join("\n");
    Error::other(format!("the emulator ended as it started; the end of {}:\n{last}", log.display()))
}

/// Returns a port of this machine on which nobody listens now.
///
/// Systems give the ports above these to outgoing connections. Whoever waits there for the emulator to listen can get its own
/// port as the source, and then it is connected to itself and the emulator cannot start (RFC 9293, "Simultaneous Open").
pub fn free_port() -> Result<u16> {
    const PORTS: std::ops::Range<u32> = 10_000..32_000;
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    for _ in PORTS {
        // Processes that start at the same time look in different places.
        let number = std::process::id().wrapping_mul(97).wrapping_add(TAKEN.fetch_add(1, Ordering::Relaxed));
        let port = PORTS.start + number % (PORTS.end - PORTS.start);
        let port = u16::try_from(port).map_err(|error| Error::other(error.to_string()))?;
        if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
            return Ok(port);
        }
    }
    Err(Error::other("no free port"))
}
