//! Finds out what a rollback has set out to do, and compares that with what the stacks have been.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::app::{STACKS, StackName, app_of};
use crate::aws::cloud::text;
use crate::aws::{RUNS_BUCKET, account, region_of};
use crate::check::view::View;
use crate::check::{Invariant, Violation};
use crate::run::{Command, Run};
use crate::synthesis::{DEFAULT_WORD, VERSION, WORD};

fn document(run: &Run, name: &str) -> Value {
    let prefix = if run.intent.machine == "plan" { "plan~" } else { "" };
    let key = format!("runs/{prefix}{}/{name}", run.name());
    let found = account().s3.borrow().current(RUNS_BUCKET, &key).map(|it| serde_json::from_slice(&it.body));
    found.and_then(Result::ok).unwrap_or_default()
}

/// Gives the intent of a rollback the stacks and versions that its documents have. From then on it is checked as any deploy.
pub fn complete(run: &mut Run) {
    let task = document(run, "run.json")["task"]["deploy"].take();
    run.intent.moves = task["review"]["moves"].get("environments").is_some();
    for stack in task["stacks"].as_array().into_iter().flatten().filter(|it| it["follows"] != true) {
        let Ok(name) = text(stack, "stack").parse() else { continue };
        let folder = if stack["templates"].get("assets").is_some() { "rewritten" } else { "templates" };
        let template = document(run, &format!("{folder}/{}/{name}.json", region_of(name)));
        let version =
            template["Outputs"][VERSION]["Value"]["Fn::Join"][1][0].as_str().and_then(|it| it.parse().ok());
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

/// The deploys that have run alone, each with the version and the parameter that the stacks had before it.
#[derive(Default)]
pub struct Past(Vec<Deployed>);

struct Deployed {
    run: String,
    app: Option<usize>,
    before: BTreeMap<StackName, (Option<usize>, String)>,
}

impl Past {
    /// Notes runs. `before` is the account as they have found it.
    pub fn note(&mut self, runs: &[Run], before: &View) {
        let [run] = runs else { return };
        let has_begun = run.is_stopped
            || run.outcomes.values().any(|it| !["unchanged", "notStarted"].contains(&it.as_str()));
        if run.intent.command == Command::Deploy && !run.intent.is_rollback() && has_begun {
            let before =
                STACKS.map(|it| (it, (before.stack(it).version, before.stack(it).parameter.clone())));
            let app = run.intent.stacks.first().copied().map(app_of);
            self.0.push(Deployed { run: run.name().to_owned(), app, before: before.into() });
        }
    }

    /// Returns the name of the last deploy of an app, or of the one so many before it.
    pub fn run(&self, app: usize, before: usize) -> Option<&str> {
        self.0.iter().rev().filter(|it| it.app == Some(app)).nth(before).map(|it| it.run.as_str())
    }

    /// Checks that a rollback has aimed at what the stacks were before the run that it names.
    pub fn check(&self, run: &Run) -> Result<(), Violation> {
        let notices = document(run, "run.json")["notices"].to_string();
        let Some(Deployed { before, .. }) =
            self.0.iter().find(|it| notices.contains(&format!("before the run `{}`", it.run)))
        else {
            return Ok(());
        };
        for (stack, version) in &run.intent.versions {
            let aim = (Some(*version), run.intent.restored[stack].clone());
            if aim != before[stack] {
                let detail = format!("{stack} was {:?}, and is to become {aim:?}", before[stack]);
                return Err(Violation::new(
                    Invariant::RolledBackMeansAsBefore,
                    "a rollback aims at another release",
                    &detail,
                ));
            }
        }
        let had_version = run.intent.former.iter().find(|stack| before[stack].0.is_some());
        had_version.map_or(Ok(()), |stack| {
            Err(Violation::new(
                Invariant::RolledBackMeansAsBefore,
                "a rollback destroys a stack that has existed",
                &stack.to_string(),
            ))
        })
    }
}
