//! Asks Git for the commit. A build from an archive of the source can name it in `CDKD_COMMIT`.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=CDKD_COMMIT");

    let commit = std::env::var("CDKD_COMMIT").ok().or_else(checked_out_commit);
    println!("cargo::rustc-env=CDKD_COMMIT={:.8}", commit.as_deref().unwrap_or("unknown"));
}

fn checked_out_commit() -> Option<String> {
    // An unpacked archive may lie inside of another repository.
    if !Path::new("../../.git").exists() {
        return None;
    }

    // Each commit and each checkout changes one of these. Cargo would take a missing file for a changed one.
    for name in ["HEAD", "logs/HEAD"] {
        let file = rev_parse(&["--git-path", name])?;
        if Path::new(&file).exists() {
            println!("cargo::rerun-if-changed={file}");
        }
    }
    rev_parse(&["HEAD"])
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
