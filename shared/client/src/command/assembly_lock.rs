//! Keeps the CDK CLI from synthesizing into an assembly while a command reads or writes it.
//!
//! These are CDK's own locks. A writer has the file `synth.lock`, and each reader a file `read.PID.NUMBER.lock`. They contain the id of
//! their process, and count only while that is running.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use cdkd_client::{Error, Result};
use cdkd_core::Code;

const OF_WRITER: &str = "synth.lock";

/// A lock, which ends when this value is dropped.
pub struct AssemblyLock(Option<PathBuf>);

impl AssemblyLock {
    /// Locks the folder of an assembly. Fails while another process synthesizes into it.
    pub fn for_reading(folder: &Path) -> Result<Self> {
        let process = std::process::id();
        let file = folder.join(format!("read.{process}.1.lock"));
        // A zip or a read-only folder gets no lock. The upload still notices if a file changes.
        let lock = Self(fs::write(&file, process.to_string()).is_ok().then_some(file));

        // The lock is written first, so that a writer which starts now either sees it, or is seen here.
        match running_owner(&folder.join(OF_WRITER)) {
            Some(writer) => {
                let message = format!("the process {writer} is synthesizing into `{}`", folder.display());
                Err(Error::of(Code::FileUnusable, message).hint(
                    "wait for that command or end it, or synthesize into another folder with `--output`",
                ))
            }
            None => Ok(lock),
        }
    }

    /// Locks the folder for a synthesis. Returns `None` if another process may use it, which is left for the CLI to report.
    pub fn for_writing(folder: &Path) -> Option<Self> {
        let path = folder.join(OF_WRITER);
        fs::create_dir_all(folder).ok()?;
        let mut file = fs::File::create_new(&path).ok()?;
        let lock = Self(Some(path));
        write!(file, "{}", std::process::id()).ok()?;

        let is_reader = |entry: fs::DirEntry| {
            entry.file_name().to_string_lossy().starts_with("read.") && running_owner(&entry.path()).is_some()
        };
        (!fs::read_dir(folder).ok()?.flatten().any(is_reader)).then_some(lock)
    }
}

fn running_owner(lock: &Path) -> Option<u32> {
    fs::read_to_string(lock).ok()?.trim().parse().ok().filter(|process| is_running(*process))
}

impl Drop for AssemblyLock {
    fn drop(&mut self) {
        if let Some(file) = &self.0 {
            let _may_be_gone = fs::remove_file(file);
        }
    }
}

#[cfg(unix)]
fn is_running(process: u32) -> bool {
    use rustix::process::{Pid, test_kill_process};

    let process = i32::try_from(process).ok().and_then(Pid::from_raw);
    process.is_some_and(|process| test_kill_process(process) != Err(rustix::io::Errno::SRCH))
}

#[cfg(not(unix))]
fn is_running(process: u32) -> bool {
    let listed = std::process::Command::new("tasklist")
        .args(["/NH", "/FO", "CSV", "/FI", &format!("PID eq {process}")])
        .output();
    listed.is_ok_and(|listed| String::from_utf8_lossy(&listed.stdout).contains(&format!("\"{process}\"")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_writer_that_is_running_refuses_a_reader() {
        let folder = tempfile::tempdir().unwrap();

        for (writer, is_refused) in
            [(std::process::id().to_string(), true), (i32::MAX.to_string(), false), (String::new(), false)]
        {
            fs::write(folder.path().join("synth.lock"), &writer).unwrap();
            assert_eq!(AssemblyLock::for_reading(folder.path()).is_err(), is_refused, "{writer}");
            assert_eq!(fs::read_dir(&folder).unwrap().count(), 1, "the read lock is gone");
        }
    }
}
