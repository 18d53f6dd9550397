//! The first stage of `cargo xtask`. It makes the package and runs the tests itself, so that these do not wait for the
//! other tools to compile. All other commands go to the crate `xtask`.

#![allow(clippy::print_stderr, reason = "a command line tool talks to its terminal")]

use std::env;
use std::ffi::OsString;
use std::io;
use std::process::{Command, ExitCode};

use cdkd_build::{package_command, test_command, workspace};

fn main() -> ExitCode {
    let arguments: Vec<OsString> = env::args_os().skip(1).collect();
    let outcome = match arguments.split_first() {
        Some((command, options)) if command == "package" => package_command::run(options),
        Some((command, options)) if command == "test" => test_command::run(options),
        _ => Err(become_xtask(&arguments)),
    };
    let Err(message) = outcome else { return ExitCode::SUCCESS };
    eprintln!("error: {message}");
    ExitCode::FAILURE
}

/// Replaces this process, so that signals and the exit code need no forwarding. Returns only if that fails.
fn become_xtask(arguments: &[OsString]) -> String {
    let mut cargo = workspace::cargo();
    // Paths among the arguments are relative to the caller's folder.
    cargo.current_dir(".").args(["run", "--manifest-path"]).arg(workspace::root().join("Cargo.toml"));
    format!("cargo: {}", exec(cargo.args(["--bin", "xtask", "--"]).args(arguments)))
}

#[cfg(unix)]
fn exec(command: &mut Command) -> io::Error {
    std::os::unix::process::CommandExt::exec(command)
}

#[cfg(not(unix))]
fn exec(_: &mut Command) -> io::Error {
    io::Error::other("only `cargo xtask package` works on this system")
}
