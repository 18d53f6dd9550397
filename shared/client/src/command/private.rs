//! Creates files and folders that only their owner may read, for content that may be secret, such as the file of `--outputs-file`.
//!
//! On Windows, they inherit the permissions of their parent folder instead.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
#[cfg(unix)]
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use cdkd_client::Result;
use tempfile::TempDir;

use crate::app::settings::unusable;

/// Creates a temporary folder. It is private because it is left behind if a signal ends the command.
pub fn temporary_folder(prefix: &str) -> Result<TempDir> {
    temporary_folder_in(&std::env::temp_dir(), prefix)
}

pub fn temporary_folder_in(parent: &Path, prefix: &str) -> Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    #[cfg(unix)]
    builder.permissions(fs::Permissions::from_mode(0o700));

    builder.prefix(prefix).tempdir_in(parent).map_err(|error| unusable(parent, &error))
}

/// Writes a file, and creates the folders that it needs.
pub fn write(path: &Path, content: &str) -> Result<()> {
    write_for_owner(path, content).map_err(|error| unusable(path, &error))
}

fn write_for_owner(path: &Path, content: &str) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }

    let mut options = OpenOptions::new();
    #[cfg(unix)]
    options.mode(0o600);
    let mut file = options.write(true).create(true).truncate(true).open(path)?;

    // Opening an existing file keeps its old permissions, so they are set again. Those of a pipe or a terminal must not change.
    #[cfg(unix)]
    if file.metadata()?.is_file() {
        file.set_permissions(fs::Permissions::from_mode(0o600))?;
    }
    file.write_all(content.as_bytes())
}
