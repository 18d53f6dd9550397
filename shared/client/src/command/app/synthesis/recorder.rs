//! Captures the environment variables with which the CDK CLI starts an app, so that `recording` can cache them.
//!
//! The CLI is told to run `(cdkdctl --report-environment-to SOCKET); APP_COMMAND`. That second `cdkdctl` sends its environment to the first
//! one through a Unix socket in a private folder, so no credential is written to disk. On Windows, nothing is recorded.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use tempfile::TempDir;

use crate::private;
use crate::screen::print::quoted;

/// The first argument of the second `cdkdctl`.
const REPORT: &str = "--report-environment-to";

pub type Variables = BTreeMap<String, String>;

pub fn own_variables() -> Variables {
    env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into(), value.to_string_lossy().into()))
        .collect()
}

/// Acts as the second `cdkdctl` if the arguments ask for it, and returns whether they do. `main` calls this first.
pub fn report_environment_if_asked(arguments: impl Iterator<Item = OsString>) -> bool {
    let arguments: Vec<OsString> = arguments.collect();
    let [_, first, socket] = &arguments[..] else { return false };
    if first != REPORT {
        return false;
    }

    // The send fails if the CLI runs the app a second time after a context lookup, because the listener has gone by then.
    let _unheard = send(socket.as_ref(), &own_variables());
    true
}

/// The listening side, in the first `cdkdctl`.
pub struct Recorder {
    /// The command that the CLI has to run instead of the app's own.
    pub app_command: String,
    socket: PathBuf,
    receiving: JoinHandle<Option<Variables>>,
    _folder: TempDir,
}

impl Recorder {
    pub fn start(app_command: &str) -> Option<Self> {
        let folder = socket_folder()?;
        let socket = folder.path().join("s");
        let program = quoted(env::current_exe().ok()?.to_str()?);
        // If a command begins with the path of a file, the CLI may put an interpreter in front of it. The parentheses
        // prevent that.
        let app_command = format!("({program} {REPORT} {}); {app_command}", quoted(socket.to_str()?));

        Some(Self { app_command, receiving: receive(&socket).ok()?, socket, _folder: folder })
    }

    /// Returns the variables of the first run of the app, once the CLI has ended.
    pub fn finish(self) -> Option<Variables> {
        // If the CLI never started the app, the thread still waits for a connection, and this empty message ends it.
        // If the send fails and the thread still runs, `join` could block forever.
        let is_unblocked = send(&self.socket, &Variables::new()).is_ok();
        if !is_unblocked && !self.receiving.is_finished() {
            return None;
        }
        self.receiving.join().ok()?
    }
}

fn socket_folder() -> Option<TempDir> {
    // The path of a socket may have only about 100 bytes.
    let usual = env::temp_dir();
    let parent = if usual.as_os_str().len() < 80 { &usual } else { Path::new("/tmp") };
    private::temporary_folder_in(parent, "cdkd-").ok()
}

#[cfg(unix)]
fn send(socket: &Path, variables: &Variables) -> io::Result<()> {
    let mut stream = std::os::unix::net::UnixStream::connect(socket)?;
    io::Write::write_all(&mut stream, &serde_json::to_vec(variables)?)
}

#[cfg(unix)]
fn receive(socket: &Path) -> io::Result<JoinHandle<Option<Variables>>> {
    let listener = std::os::unix::net::UnixListener::bind(socket)?;
    Ok(std::thread::spawn(move || {
        let (stream, _address) = listener.accept().ok()?;
        serde_json::from_reader(io::BufReader::new(stream)).ok()
    }))
}

#[cfg(not(unix))]
fn send(_: &Path, _: &Variables) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(unix))]
fn receive(_: &Path) -> io::Result<JoinHandle<Option<Variables>>> {
    Err(io::ErrorKind::Unsupported.into())
}
