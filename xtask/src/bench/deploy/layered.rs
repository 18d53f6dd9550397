//! Measures first deploys of apps whose stacks build on each other, with and without early creates.

use std::path::Path;
use std::process::Command;
use std::{fs, thread};

use cdkd_test_support::{Archive, LocalAws, Options, node, workspace};
use serde_json::{Value, json};

use super::critical_path::{Durations, IAM_DELAY, Start};
use super::{seconds_of_input, warm_up};
use crate::bench::{Row, guessed, local_aws};

/// The apps in `tests/apps/layered`, with their stacks in the order of their dependencies.
const APPS: [(&str, [&str; 4]); 2] = [
    ("serverless", ["Data", "Orders", "Checkout", "Api"]),
    ("service", ["Network", "Database", "Service", "Edge"]),
];
/// How the names of the stacks begin in the deploy with early creates, and in that without.
const EARLY: &str = "Early";
const WHOLE: &str = "Whole";
/// An app with a longer critical path, in seconds, mostly waits. So its two deploys run at the same time.
const LONG: f64 = 120.0;

pub fn measure() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default().parameter("PermissionDelay", &IAM_DELAY.to_string()))?;
    let durations = Durations::from_emulator(&aws)?;
    let folder = aws.folder().join("layered");
    synthesize(&folder)?;
    aws.api().invoke("cdkd-bootstrap", &json!({}))?;
    warm_up(&aws)?;
    aws.change_settings(&json!({ "time_factor": 1, "iam_delay": IAM_DELAY }))?;
    let mut rows = Vec::new();
    for (app, stacks) in APPS {
        let templates = templates(&folder.join(format!("{EARLY}-{app}")), &stacks)?;
        let path = durations.first_deploy(&templates, Start::Early);
        let deploy = |name: &str| {
            let assembly = upload(&aws, &folder.join(format!("{name}-{app}")))?;
            seconds_of_input(
                &aws,
                &json!({ "assembly": assembly, "stacks": ["**"], "noEarlyCreates": name == WHOLE }),
            )
        };
        let (early, whole) = if path < LONG {
            (deploy(EARLY)?, deploy(WHOLE)?)
        } else {
            thread::scope(|scope| {
                let whole = scope.spawn(|| deploy(WHOLE));
                Ok::<_, String>((deploy(EARLY)?, whole.join().map_err(|_| "a deploy panicked")??))
            })?
        };
        rows.extend([
            Row::new(format!("{app}, four stacks: first deploy"), early, "s").below(path * 1.1 + 2.0),
            Row::new("  the critical path", path, "s"),
            guessed(&durations, |durations| durations.first_deploy(&templates, Start::Early)),
            Row::new(
                "  the path through whole stacks",
                durations.first_deploy(&templates, Start::InTurn),
                "s",
            ),
            Row::new("  without early creates", whole, "s"),
            Row::new("  with them, compared with that", early / whole, "times"),
        ]);
    }
    Ok(rows)
}

fn synthesize(folder: &Path) -> Result<(), String> {
    let mut node = Command::new(node::program()?);
    node.arg(workspace::root().join("tests/apps/layered/synthesize.js")).arg(folder);
    workspace::run(node.args([EARLY, WHOLE]).env("NODE_PATH", workspace::npm_packages()?))
}

fn upload(aws: &LocalAws, assembly: &Path) -> Result<String, String> {
    let archive = Archive::from_folder(assembly).map_err(|error| error.to_string())?;
    Ok(aws.upload_zip(&archive.zip(6)?)?)
}

/// Returns the names of the stacks with their templates.
fn templates(assembly: &Path, stacks: &[&str]) -> Result<Vec<(String, Value)>, String> {
    let read = |stack: &&str| {
        let name = format!("{EARLY}{stack}");
        let text =
            fs::read(assembly.join(format!("{name}.template.json"))).map_err(|error| error.to_string())?;
        Ok((name, serde_json::from_slice(&text).map_err(|error| error.to_string())?))
    };
    stacks.iter().map(read).collect()
}
