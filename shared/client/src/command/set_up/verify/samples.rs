//! Finds the already synthesized sample apps that `verify` deploys.
//!
//! A published package of cdkd has them in its folder `samples`. In a Git checkout of cdkd, they are built with `cargo xtask package`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, io};

use cdkd_client::{Error, Result};
use cdkd_core::Code;

use crate::app::settings::variable;
use crate::screen::terminal::Terminal;
use crate::set_up::find_package::PackageLocation;

/// Returns the folder with the sample apps.
pub fn find(terminal: &Terminal) -> Result<PathBuf> {
    let (PackageLocation::Built(package) | PackageLocation::InRepository { folder: package, .. }) =
        PackageLocation::find();
    let samples = package.join("samples");
    if samples.is_dir() {
        return Ok(samples);
    }
    if variable("CDKD_PACKAGE").is_none()
        && let Some(checkout) = checkout()
    {
        terminal.note("packing the sample apps of the checkout");
        return pack(&checkout);
    }
    Err(Error::with_code(
        Code::FileUnusable,
        format!("`verify` needs sample apps, but the package {} has no sample apps", package.display()),
    )
    .hint("use `cdkdctl` from a release archive or an npm package of cdkd, which contain them"))
}

/// Returns the checkout in which this program was built, or else the one in which it runs.
fn checkout() -> Option<PathBuf> {
    let starting_points = [env::current_exe(), env::current_dir()];
    let mut folders = starting_points.iter().flatten().flat_map(|path| path.ancestors());
    folders.find(|folder| folder.join("xtask/build/src/samples.rs").is_file()).map(Path::to_owned)
}

/// Builds the sample apps of a checkout, and returns their folder.
fn pack(checkout: &Path) -> Result<PathBuf> {
    let mut cargo = Command::new("cargo");
    cargo.args(["xtask", "package", "--reuse", "--samples", "--out=target/verify"]).current_dir(checkout);
    let why = match cargo.stdin(Stdio::null()).stdout(io::stderr()).status() {
        Ok(status) if status.success() => return Ok(checkout.join("target/verify/samples")),
        Ok(status) => format!("`cargo xtask package` has ended with {status}"),
        Err(error) => format!("`cargo` did not start: {error}"),
    };
    Err(Error::with_code(Code::FileUnusable, format!("could not build the sample apps for `verify`: {why}"))
        .hint("use `cdkdctl` from a release archive of cdkd, which has them prebuilt"))
}
