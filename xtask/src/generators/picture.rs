//! `cargo xtask picture` draws the terminal that the README shows, from what `cdkdctl` really says on an emulator.

use std::fs;

use anstyle_svg::{Term, WIN10_CONSOLE};
use cdkd_test_support::{LocalAws, Options, workspace};

/// The sample application that is deployed and then changed.
const APP: &str = "tests/apps/webapp";
const FILE: &str = "docs/cdkdctl.svg";

/// Draws the picture.
pub fn run() -> Result<(), String> {
    let aws = LocalAws::start(&Options::default())?;
    let said = |arguments: &str| -> Result<String, String> {
        let mut command = aws.api().cdkdctl()?;
        command
            .args(arguments.split(' '))
            .current_dir(workspace::root().join(APP))
            .env("CLICOLOR_FORCE", "1");
        let output = command.output().map_err(|error| format!("cdkdctl: {error}"))?;
        let progress = String::from_utf8_lossy(&output.stderr);
        let result = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            return Err(format!("cdkdctl {arguments}: {progress}{result}"));
        }
        Ok(format!("\x1b[1m$ cdkdctl {arguments}\x1b[0m\n{progress}{result}\n"))
    };
    said("deploy cdk.out WebApp")?;
    let screen = said("plan cdk.out.changed WebApp")? + &said("deploy cdk.out.changed WebApp")?;
    // Only the addresses of queues tell that this AWS is a local one.
    let screen = screen.replace(&aws.api().endpoint(), "https://sqs.us-east-1.amazonaws.com");
    let picture = Term::new().palette(WIN10_CONSOLE).render_svg(screen.trim_end());
    fs::write(workspace::root().join(FILE), picture).map_err(|error| format!("{FILE}: {error}"))
}
