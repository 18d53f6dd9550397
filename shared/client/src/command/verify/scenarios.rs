//! The sample apps, and what happens to each of them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cdkd_archive::Archive;
use cdkd_client::{Client, Error, Machine, Outcome, Result};
use serde_json::{Value, json};

use super::compare;
use crate::settings::{read_json, unusable};

/// A sample app and what happens to it.
pub struct Scenario {
    pub name: &'static str,
    /// The folder among the samples. It has the assembly `cdk.out`, and in `cdk.out.changed` the files that a change gives it.
    app: &'static str,
    stacks: &'static [&'static str],
    pub about: &'static str,
    course: Course,
}

/// What a scenario does before its app is deployed, left alone, changed and destroyed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Course {
    Plain,
    /// The first deploy is stopped half way. The next one goes on from there.
    Stopped,
    /// The app is deployed and destroyed through Cloud Control alone. What the other deploy creates has to be equal.
    Compared,
}

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "webapp",
        app: "webapp",
        stacks: &["WebApp"],
        about: "queues, topics, a table, a bucket and a role",
        course: Course::Plain,
    },
    Scenario {
        name: "stopped",
        app: "webapp",
        stacks: &["WebApp"],
        about: "the same; its first run is stopped, and the next one goes on",
        course: Course::Stopped,
    },
    Scenario {
        name: "compared",
        app: "webapp",
        stacks: &["WebApp"],
        about: "the same; direct calls of services and Cloud Control have to create equal resources",
        course: Course::Compared,
    },
    Scenario {
        name: "references",
        app: "references",
        stacks: &["Producer", "Consumer", "ChainA", "ChainB", "ChainC"],
        about: "stacks that import from each other",
        course: Course::Plain,
    },
    Scenario {
        name: "assets",
        app: "assets",
        stacks: &["Phrases", "Greeter"],
        about: "functions, a layer and a state machine with code from assets",
        course: Course::Plain,
    },
    Scenario {
        name: "shop",
        app: "shop",
        stacks: &["ShopOrders", "ShopWebsite"],
        about: "two APIs, a VPC, a website, and CDK's own custom resources",
        course: Course::Plain,
    },
];

impl Scenario {
    /// Returns the name that a stack or an export gets.
    fn name_of(&self, prefix: &str, stack: &str) -> String {
        format!("{prefix}-{}-{stack}", self.name)
    }

    pub fn stacks(&self, prefix: &str) -> Vec<String> {
        self.stacks.iter().map(|stack| self.name_of(prefix, stack)).collect()
    }

    /// Returns how many resources the templates have.
    pub fn resources(&self, samples: &Path) -> Result<usize> {
        let count = |stack: &&str| {
            let template = read_json(&samples.join(format!("{}/cdk.out/{stack}.template.json", self.app)))?;
            Ok(template["Resources"].as_object().map_or(0, serde_json::Map::len))
        };
        self.stacks.iter().map(count).sum()
    }
}

/// A scenario that is being carried out.
pub struct ScenarioRun<'p> {
    pub client: &'p Client,
    pub scenario: &'p Scenario,
    pub samples: &'p Path,
    pub prefix: &'p str,
    pub interrupted: &'p AtomicBool,
    pub seconds: BTreeMap<&'static str, f32>,
}

impl ScenarioRun<'_> {
    pub async fn all(&mut self) -> Result<()> {
        let app = self.upload(false).await?;
        let mut controlled = BTreeMap::new();
        if self.scenario.course == Course::Compared {
            let mut input = self.input(&app);
            input["options"] = json!({ "serviceCalls": false });
            self.execute(Machine::Deploy, &input).await?.output()?;
            controlled = self.models().await?;
            self.clean_up().await?;
        }
        if self.scenario.course == Course::Stopped {
            let execution = self.client.start(Machine::Deploy, &self.input(&app)).await?;
            // In this state, the run creates resources.
            while self.client.state(&execution).await?.as_deref() != Some("Apply") {
                if let Some(outcome) = self.client.poll(&execution).await? {
                    outcome.output()?;
                    return Err(Error::new("Unexpected", "the run has ended before it could be stopped"));
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
            self.client.stop(&execution).await?;
            self.client.follow(&execution).await?;
        }
        // A run may have done all of its work by the time that its stop arrives.
        let expected = if self.scenario.course == Course::Stopped {
            &["deployed", "unchanged"][..]
        } else {
            &["deployed"]
        };
        self.timed("deploy", expected, &app).await?;
        if self.scenario.course == Course::Compared {
            let different = compare::differences(&controlled, &self.models().await?);
            if !different.is_empty() {
                let message = format!("direct calls create other resources:\n{}", different.join("\n"));
                return Err(Error::new("Unexpected", message));
            }
        }
        self.timed("unchanged", &["unchanged"], &app).await?;
        let changed = self.upload(true).await?;
        self.timed("change", &["deployed"], &changed).await
    }

    /// Returns the models of all resources as AWS has them.
    async fn models(&self) -> Result<compare::Models> {
        let mut models = BTreeMap::new();
        for stack in self.scenario.stacks {
            models.extend(compare::models(self.client, &self.name(stack)).await?);
        }
        Ok(models)
    }

    /// Returns the name that a stack or an export gets.
    fn name(&self, stack: &str) -> String {
        self.scenario.name_of(self.prefix, stack)
    }

    fn input(&self, assembly: &str) -> Value {
        json!({ "assembly": assembly, "stacks": self.scenario.stacks(self.prefix) })
    }

    /// Uploads an assembly in which the stacks and their exports have other names.
    async fn upload(&self, is_changed: bool) -> Result<String> {
        let folder = self.samples.join(self.scenario.app);
        let read =
            |name: &str| Archive::of_folder(&folder.join(name)).map_err(|error| unusable(&folder, &error));
        let mut archive = read("cdk.out")?;
        if is_changed {
            archive =
                read("cdk.out.changed")?.files().fold(archive, |all, (name, it)| all.file(name, it.to_vec()));
        }
        let text = |name: &str| {
            let found = archive.files().find(|file| file.0 == name).map(|file| file.1);
            String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
        };
        let mut manifest: Value = text("manifest.json").parse().map_err(|error| unusable(&folder, &error))?;
        for (id, artifact) in manifest["artifacts"].as_object_mut().into_iter().flatten() {
            if artifact["type"] == "aws:cloudformation:stack" {
                artifact["properties"]["stackName"] = json!(self.name(id));
            }
        }
        let names = self.scenario.stacks.iter().map(|stack| format!("{stack}.template.json"));
        let mut files: Vec<_> = names.map(|name| (name.clone(), text(&name))).collect();
        rename_exports(&mut files, |export| self.name(export)).map_err(|error| unusable(&folder, &error))?;
        files.push(("manifest.json".to_owned(), manifest.to_string()));
        let archive = files.into_iter().fold(archive, |all, (name, text)| all.file(&name, text.into_bytes()));
        self.client.upload_zip(archive.zip(6).map_err(|error| unusable(&folder, &error))?).await
    }

    /// Carries out a deploy, and notes how long it took.
    async fn timed(&mut self, step: &'static str, expected: &[&str], assembly: &str) -> Result<()> {
        let began = Instant::now();
        let answer = self.execute(Machine::Deploy, &self.input(assembly)).await?.output()?;
        self.seconds.insert(step, began.elapsed().as_secs_f32());
        if expected.iter().any(|it| answer["outcome"] == *it) {
            return Ok(());
        }
        let message = format!(
            "the outcome of the step `{step}` is {}, not `{}`",
            answer["outcome"],
            expected.join("` or `")
        );
        Err(Error::new("Unexpected", message))
    }

    /// Starts an execution and waits for its end. If the command is interrupted, the execution is stopped.
    async fn execute(&self, machine: Machine, input: &Value) -> Result<Outcome> {
        let execution = self.client.start(machine, input).await?;
        let interrupted = async {
            while machine != Machine::Deploy || !self.interrupted.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            outcome = self.client.follow(&execution) => outcome,
            () = interrupted => {
                self.client.stop(&execution).await?;
                self.client.follow(&execution).await?;
                Err(Error::new("Interrupted", "the scenario was interrupted"))
            }
        }
    }

    pub async fn clean_up(&mut self) -> Result<()> {
        let began = Instant::now();
        let stacks = self.scenario.stacks(self.prefix);
        let outcome = self.execute(Machine::Destroy, &json!({ "stacks": stacks })).await?;
        self.seconds.insert("destroy", began.elapsed().as_secs_f32());
        match outcome.output() {
            // The first run has failed before it made a stack.
            Err(error) if error.code == "StackNotFound" => Ok(()),
            other => other.map(drop).map_err(|error| {
                error.hint(format!(
                    "run `cdkdctl destroy {}` once the cause is mended",
                    self.scenario.stacks(self.prefix).join(" ")
                ))
            }),
        }
    }
}

/// Gives the exports of templates other names, also where the templates import them. Export names are unique in an
/// account and region, so without this an app could not be deployed beside another copy of it.
fn rename_exports(
    templates: &mut [(String, String)],
    name: impl Fn(&str) -> String,
) -> serde_json::Result<()> {
    let mut exports = BTreeSet::new();
    for (_, text) in templates.iter() {
        let template: Value = serde_json::from_str(text)?;
        let outputs = template["Outputs"].as_object().into_iter().flatten();
        exports
            .extend(outputs.filter_map(|(_, output)| output["Export"]["Name"].as_str().map(str::to_owned)));
    }
    for (_, text) in templates {
        for export in &exports {
            *text = text.replace(&format!("\"{export}\""), &format!("\"{}\"", name(export)));
        }
    }
    Ok(())
}

#[test]
fn exports_and_their_imports_get_another_name() {
    let template = |name: &str, text: &str| (name.to_owned(), text.to_owned());
    let mut templates = [
        template("P", r#"{"Outputs": {"Arn": {"Value": "arn", "Export": {"Name": "arn-of-p"}}}}"#),
        template("C", r#"{"Properties": {"Name": "my-arn-of-p", "Arn": {"Fn::ImportValue": "arn-of-p"}}}"#),
    ];
    rename_exports(&mut templates, |export| format!("Try-{export}")).expect("templates are JSON");
    assert_eq!(
        templates,
        [
            template("P", r#"{"Outputs": {"Arn": {"Value": "arn", "Export": {"Name": "Try-arn-of-p"}}}}"#),
            template(
                "C",
                r#"{"Properties": {"Name": "my-arn-of-p", "Arn": {"Fn::ImportValue": "Try-arn-of-p"}}}"#
            ),
        ]
    );
}
