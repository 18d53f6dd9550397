//! Locks the folder of a cloud assembly, so that the CDK CLI does not synthesize into it while `cdkdctl` reads or writes it.
//!
//! The lock files are those of the CDK CLI: a writer creates `synth.lock`, and each reader creates `read.PID.NUMBER.lock`. A lock file
//! contains the id of its process, and is valid only while that process runs.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use cdkd_archive::is_assembly_lock;
use cdkd_client::{Error, Result};
use cdkd_core::Code;

const WRITE_LOCK_FILE: &str = "synth.lock";

/// Dropping the lock removes its file.
pub struct AssemblyLock {
    /// `None` if the file could not be written.
    file: Option<PathBuf>,
}

impl AssemblyLock {
    /// Locks the folder of an assembly. Fails while another process synthesizes into it.
    pub fn for_reading(folder: &Path) -> Result<Self> {
        let process_id = std::process::id();
        let file = folder.join(format!("read.{process_id}.1.lock"));
        // A zip or a read-only folder gets no lock. The upload still notices if a file changes.
        let is_written = fs::write(&file, process_id.to_string()).is_ok();
        let lock = Self { file: is_written.then_some(file) };

        // The read lock is written before this check, so a writer that starts now either sees the read lock, or is
        // seen here.
        //
        // This command never reads while it writes. So a write lock with its own process id was left by an earlier
        // process with the same id, and is ignored.
        if let Some(writer) = running_owner(&folder.join(WRITE_LOCK_FILE))
            && writer != process_id
        {
            let message =
                format!("another command (process {writer}) is synthesizing into `{}`", folder.display());
            return Err(Error::with_code(Code::FileUnusable, message).hint(
                "try again when that command has finished, or synthesize into another folder with `--output`",
            ));
        }
        Ok(lock)
    }

    /// Locks the folder for a synthesis. Returns `None` if another process may be using it. The caller then runs the CDK CLI, which reports
    /// the conflict.
    pub fn for_writing(folder: &Path) -> Option<Self> {
        let path = folder.join(WRITE_LOCK_FILE);
        fs::create_dir_all(folder).ok()?;
        let mut file = fs::File::create_new(&path).ok()?;
        let lock = Self { file: Some(path) };
        write!(file, "{}", std::process::id()).ok()?;

        // If a running process holds a read lock, the return drops `lock`, which removes the write lock again.
        for entry in fs::read_dir(folder).ok()?.flatten() {
            let is_read_lock = entry.file_name().to_string_lossy().starts_with("read.");
            if is_read_lock && running_owner(&entry.path()).is_some() {
                return None;
            }
        }
        Some(lock)
    }
}

/// Removes the locks that killed commands have left in a folder. Call this before the command locks the folder or starts a process.
///
/// In a container, each job gets the same process ids. So a stale lock may contain the id of this command, or an id that one of its threads
/// or children is about to get, and would then look valid again.
pub fn remove_stale(folder: &Path) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        if is_assembly_lock(&entry.file_name().to_string_lossy()) && is_stale(&entry.path()) {
            let _may_be_read_only = fs::remove_file(entry.path());
        }
    }
}

fn is_stale(lock_file: &Path) -> bool {
    let Some(process_id) = owner(lock_file) else { return false };
    process_id == std::process::id() || !is_running(process_id)
}

/// Returns the process id in a lock file.
fn owner(lock_file: &Path) -> Option<u32> {
    fs::read_to_string(lock_file).ok()?.trim().parse().ok()
}

fn running_owner(lock_file: &Path) -> Option<u32> {
    owner(lock_file).filter(|process| is_running(*process))
}

impl Drop for AssemblyLock {
    fn drop(&mut self) {
        if let Some(file) = &self.file {
            let _may_be_gone = fs::remove_file(file);
        }
    }
}

#[cfg(unix)]
fn is_running(process: u32) -> bool {
    use rustix::process::{Pid, test_kill_process};

    // This sends no signal, and only checks the process. `SRCH` means that there is no such process.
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

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::process::parent_id;

    use super::*;

    #[test]
    fn only_another_writer_that_is_running_refuses_a_reader() {
        let folder = tempfile::tempdir().unwrap();
        let table = [
            (parent_id().to_string(), true),
            (std::process::id().to_string(), false),
            (i32::MAX.to_string(), false),
            (String::new(), false),
        ];

        for (writer, is_refused) in table {
            fs::write(folder.path().join("synth.lock"), &writer).unwrap();
            assert_eq!(AssemblyLock::for_reading(folder.path()).is_err(), is_refused, "{writer}");
            assert_eq!(fs::read_dir(&folder).unwrap().count(), 1, "the read lock is gone");
        }
    }

    #[test]
    fn only_the_locks_of_other_running_processes_stay() {
        let folder = tempfile::tempdir().unwrap();

        for (owner, stays) in
            [(parent_id(), true), (std::process::id(), false), (i32::MAX.unsigned_abs(), false)]
        {
            for name in ["synth.lock".to_owned(), format!("read.{owner}.2.lock")] {
                let lock = folder.path().join(name);
                fs::write(&lock, owner.to_string()).unwrap();
                remove_stale(folder.path());
                assert_eq!(lock.exists(), stays, "{}", lock.display());
            }
        }
    }
}
