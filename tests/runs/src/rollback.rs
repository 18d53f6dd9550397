//! Finds out what a rollback has set out to do. The checker compares that with its own model of the deploys.

use serde_json::Value;

use crate::app::app_of;
use crate::aws::cloud::text;
use crate::aws::{RUNS_BUCKET, account, region_of};
use crate::run::{Command, Run};
use crate::synthesis::{DEFAULT_WORD, VERSION, WORD};

fn document(run: &Run, name: &str) -> Value {
    let prefix = if run.intent.machine == "plan" { "plan~" } else { "" };
    let key = format!("runs/{prefix}{}/{name}", run.name());
    let found =
        account().s3.borrow().current(RUNS_BUCKET, &key).map(|object| serde_json::from_slice(&object.body));
    found.and_then(Result::ok).unwrap_or_default()
}

/// Gives the intent of a rollback the stacks and versions that its documents have. From then on it is checked as any deploy.
pub fn complete(run: &mut Run) {
    let task = document(run, "run.json")["task"]["deploy"].take();
    for stack in task["stacks"].as_array().into_iter().flatten().filter(|stack| stack["follows"] != true) {
        run.intent.moves |= stack["restoration"]["hasMoves"] == true;
        let Ok(name) = text(stack, "stack").parse() else { continue };
        let folder = if stack["templates"].get("assets").is_some() { "rewritten" } else { "templates" };
        let template = document(run, &format!("{folder}/{}/{name}.json", region_of(name)));
        let version = template["Outputs"][VERSION]["Value"]["Fn::Join"][1][0]
            .as_str()
            .and_then(|text| text.parse().ok());
        let Some(version) = version else {
            run.intent.former.insert(name);
            continue;
        };
        run.intent.stacks.insert(name);
        run.intent.versions.insert(name, version);
        run.intent
            .restored
            .insert(name, stack["parameters"]["restored"][WORD].as_str().unwrap_or(DEFAULT_WORD).to_owned());
    }
}

/// The names of the deploys that have run alone and have begun to change something, each with its app.
#[derive(Default)]
pub struct Past(Vec<(String, Option<usize>)>);

impl Past {
    pub fn note(&mut self, runs: &[Run]) {
        let [run] = runs else { return };
        let has_begun = run.is_stopped
            || run.outcomes.values().any(|outcome| !["unchanged", "notStarted"].contains(&outcome.as_str()));
        if run.intent.command == Command::Deploy && !run.intent.is_rollback() && has_begun {
            self.0.push((run.name().to_owned(), run.intent.stacks.first().copied().map(app_of)));
        }
    }

    /// Returns the name of the last deploy of an app, or of the one so many before it.
    pub fn run(&self, app: usize, before: usize) -> Option<&str> {
        self.0.iter().rev().filter(|(_, of)| *of == Some(app)).nth(before).map(|(run, _)| run.as_str())
    }
}
