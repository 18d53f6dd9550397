//! `cargo xtask package` writes what an account needs to install cdkd into a folder.

#![allow(clippy::print_stdout, reason = "a command line tool talks to its terminal")]

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use lexopt::prelude::*;

use crate::{Architecture, Package, distribution_archive, samples, workspace};

const HELP: &str = "\
Usage: cargo xtask package [OPTIONS]

Options:
      --release          One binary per function, for an account (the default)
      --local            Functions that start the development build in this checkout, for the emulator
      --target <TRIPLE>  aarch64-unknown-linux-gnu or x86_64-unknown-linux-gnu; by default the processor of this machine
      --out <DIR>        Folder to write to [default: target/package]
      --samples          Adds the sample apps of `cdkdctl verify`, which downloads `aws-cdk-lib`
      --archive          Adds them, builds `cdkdctl`, and packs all into the archive and the npm packages of a published version
      --reuse            Builds no functions, and keeps those that the folder has
  -h, --help             Print help";

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are the flags of a command")]
struct Arguments {
    help: bool,
    local: bool,
    archive: bool,
    reuse: bool,
    samples: bool,
    target: Option<String>,
    out: Option<PathBuf>,
}

impl Arguments {
    fn parse(options: &[OsString]) -> Result<Self, lexopt::Error> {
        let mut arguments = Self::default();
        let mut release = false;
        let mut parser = lexopt::Parser::from_args(options);
        while let Some(option) = parser.next()? {
            match option {
                Long("release") => release = true,
                Long("local") => arguments.local = true,
                Long("samples") => arguments.samples = true,
                Long("archive") => arguments.archive = true,
                Long("reuse") => arguments.reuse = true,
                Long("target") => arguments.target = Some(parser.value()?.string()?),
                Long("out") => arguments.out = Some(parser.value()?.into()),
                Long("help") | Short('h') => arguments.help = true,
                _ => return Err(option.unexpected()),
            }
        }
        if arguments.reuse && !arguments.samples && !arguments.archive {
            return Err("`--reuse` needs `--samples` or `--archive`".into());
        }
        if arguments.local && (release || arguments.archive || arguments.target.is_some()) {
            return Err("`--local` cannot be used with `--release`, `--archive` or `--target`".into());
        }
        Ok(arguments)
    }
}

/// Builds the package, writes it, and prints a table of sizes.
pub fn run(options: &[OsString]) -> Result<(), String> {
    let arguments = Arguments::parse(options).map_err(|error| format!("{error}\n\n{HELP}"))?;
    if arguments.help {
        println!("{HELP}");
        return Ok(());
    }
    let out = workspace::root().join(arguments.out.unwrap_or_else(|| "target/package".into()));
    if !arguments.reuse {
        let architecture =
            arguments.target.as_deref().map_or(Ok(Architecture::OF_HOST), Architecture::from_triple)?;
        write(&if arguments.local { Package::local()? } else { Package::release(architecture)? }, &out)?;
    }
    if arguments.samples || arguments.archive && !arguments.reuse {
        samples::write(&out)?;
    }
    if arguments.archive {
        println!("{}", distribution_archive(&out)?.display());
    }
    Ok(())
}

fn write(package: &Package, out: &Path) -> Result<(), String> {
    package.write(out)?;
    for (name, content) in &package.files {
        println!("{name:24}{:>10} KB", content.len().div_ceil(1000));
    }
    println!("{:24}{:>10} KB", "template.yaml", package.template.len().div_ceil(1000));
    println!("\n{}; fingerprint {}", out.display(), package.fingerprint());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_in_both_forms_and_mistakes_are_named() {
        let parse = |line: &str| Arguments::parse(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        let arguments = parse("--release --out=here --target arm").unwrap();
        assert_eq!((arguments.out, arguments.target), (Some("here".into()), Some("arm".into())));
        for (line, named) in [("--locl", "--locl"), ("--out", "--out"), ("--local --target arm", "--target")]
        {
            assert!(parse(line).unwrap_err().to_string().contains(named), "{line}");
        }
    }
}
