//! Builds programs for Lambda on any machine, with `cargo-zigbuild`, and checks that they can run there.

use std::path::PathBuf;
use std::process::Command;
use std::{env, iter};

use crate::Result;
use crate::workspace::{self, Executable};

/// The version of glibc that `provided.al2023` has.
const GLIBC: (u32, u32) = (2, 34);

/// The Python packages with the tool, and with the compiler and linker that it uses.
const TOOLS: [&str; 2] = ["cargo-zigbuild==0.25.1", "ziglang==0.17.1"];

/// A kind of processor that Lambda has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Architecture {
    /// Its name in Lambda.
    pub name: &'static str,
    triple: &'static str,
    /// Its number in the header of an ELF file (`e_machine`).
    machine: u8,
}

const ARM: Architecture = Architecture { name: "arm64", triple: "aarch64-unknown-linux-gnu", machine: 183 };
const X86: Architecture = Architecture { name: "x86_64", triple: "x86_64-unknown-linux-gnu", machine: 62 };

impl Architecture {
    pub const OF_HOST: Self = if cfg!(target_arch = "aarch64") { ARM } else { X86 };

    pub fn from_triple(triple: &str) -> Result<Self> {
        let found = [ARM, X86].into_iter().find(|known| known.triple == triple);
        found.ok_or_else(|| format!("Lambda runs `{}` and `{}`, and not `{triple}`", ARM.triple, X86.triple))
    }

    /// Builds the programs of these packages.
    pub fn build(self, packages: &[&str]) -> Result<Vec<Executable>> {
        self.install_standard_library()?;
        let others = env::var_os("PATH").unwrap_or_default();
        let path = env::join_paths(iter::once(install_tools()?).chain(env::split_paths(&others)));
        let mut cargo = workspace::cargo();
        cargo.env("PATH", path.map_err(|error| error.to_string())?);
        cargo.args([
            "zigbuild",
            "--profile=function",
            &format!("--target={}.{}.{}", self.triple, GLIBC.0, GLIBC.1),
        ]);
        workspace::executables(
            cargo.args(packages.iter().flat_map(|name| ["--package", name, "--bin", name])),
        )
    }

    fn install_standard_library(self) -> Result<()> {
        let mut rustc = Command::new("rustc");
        rustc.args(["--print=target-libdir", "--target", self.triple]).current_dir(workspace::root());
        let folder = rustc.output().map_err(|error| format!("rustc: {error}"))?.stdout;
        if PathBuf::from(String::from_utf8_lossy(&folder).trim()).is_dir() {
            return Ok(());
        }
        workspace::run(
            Command::new("rustup").args(["target", "add", self.triple]).current_dir(workspace::root()),
        )
    }

    /// Says why Lambda could not start a program.
    pub fn check(self, program: &[u8]) -> Result<()> {
        // The header says: 64 bits, the least significant byte first.
        if !program.starts_with(b"\x7fELF\x02\x01") {
            return Err("it is no program for Linux with 64 bits".to_owned());
        }
        if program.get(18..20) != Some(&[self.machine, 0]) {
            return Err(format!("it is not built for {}", self.name));
        }
        match newest_glibc(program).filter(|needed| *needed > GLIBC) {
            Some((major, minor)) => {
                Err(format!("it needs glibc {major}.{minor}, and Lambda has {}.{}", GLIBC.0, GLIBC.1))
            }
            None => Ok(()),
        }
    }
}

/// Installs the tools below `target`, unless they are there. Returns the folder of their programs.
fn install_tools() -> Result<PathBuf> {
    let (python, programs) = if cfg!(windows) { ("python", "Scripts") } else { ("python3", "bin") };
    let environment = workspace::target().join("zig");
    let programs = environment.join(programs);
    if !programs.join("pip").with_extension(env::consts::EXE_EXTENSION).exists() {
        workspace::run(Command::new(python).args(["-m", "venv"]).arg(&environment))?;
    }
    let install = ["-m", "pip", "install", "--no-compile", "--disable-pip-version-check"];
    workspace::run(Command::new(programs.join("python")).args(install).args(TOOLS))?;
    Ok(programs)
}

/// Returns the newest version of glibc that a program requires.
fn newest_glibc(program: &[u8]) -> Option<(u32, u32)> {
    const MARK: &[u8] = b"GLIBC_";
    let versions = memchr::memmem::find_iter(program, MARK).filter_map(|at| {
        let rest = &program[at + MARK.len()..];
        let end = rest.iter().position(|byte| !byte.is_ascii_digit() && *byte != b'.')?;
        let mut numbers = std::str::from_utf8(&rest[..end]).ok()?.split('.').map(str::parse);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
    });
    versions.max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_lambda_cannot_start_is_refused() {
        let elf = |machine: u8, rest: &str| {
            [&b"\x7fELF\x02\x01"[..], &[0; 12], &[machine, 0], rest.as_bytes()].concat()
        };
        assert_eq!(ARM.check(&elf(183, "\0GLIBC_2.9\0GLIBC_2.34\0GLIBC_2.2.5\0GLIBC_PRIVATE\0")), Ok(()));
        for (program, why) in [
            (b"\xcf\xfa\xed\xfe of macOS".to_vec(), "no program for Linux"),
            (elf(62, ""), "not built for arm64"),
            (elf(183, "\0GLIBC_2.39\0"), "glibc 2.39"),
        ] {
            assert!(ARM.check(&program).unwrap_err().contains(why), "{why}");
        }
        assert!(Architecture::from_triple("aarch64-apple-darwin").unwrap_err().contains(ARM.triple));
    }
}
