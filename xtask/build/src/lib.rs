//! Builds the programs of this workspace, the package that an account installs, and the Python environment of the emulator,
//! and runs the tests.

mod archive;
pub mod check;
mod lambda;
pub mod node;
mod npm;
mod package;
pub mod package_command;
pub mod samples;
pub mod test_command;
pub mod workspace;

use std::io;
use std::path::Path;

pub use archive::distribution_archive;
pub use lambda::Architecture;
pub use npm::npm_tarballs;
pub use package::{BUILT_PROGRAMS, FUNCTIONS, Package, build_tool, local_program, use_release_programs};

type Result<T, E = String> = std::result::Result<T, E>;

/// Adds the path to an error of the file system.
fn at(path: &Path) -> impl FnOnce(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}
