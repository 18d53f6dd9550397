//! `cargo xtask verify` takes the sample apps through their life with the cdkd that is installed in an account, and shows
//! how long it takes. Nothing of the apps is left afterwards, even if it is interrupted.
//!
//! The names of all stacks and exports begin with a prefix. So do the keys of the records, and nothing meets what the
//! account has.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command line tool talks to its terminal")]

mod compare;
mod literals;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal as _, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cdkd_client::{Client, Error, Machine, Outcome, Result};
use cdkd_test_support::{cdk, workspace};
use clap::Parser;
use serde_json::{Value, json};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::compare::LiveResources;
use crate::literals::Literals;

#[derive(Parser)]
#[command(
    name = "cargo xtask verify",
    about = "Tries cdkd in the account to which the environment's credentials belong"
)]
struct Arguments {
    /// What the names of all stacks begin with: letters, digits and hyphens, the first one a letter
    #[arg(long, value_name = "PREFIX", value_parser = prefix)]
    stack_prefix: String,
    /// Only these scenarios
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    only: Vec<String>,
    /// Does not ask before it starts
    #[arg(long)]
    yes: bool,
}

fn prefix(text: &str) -> std::result::Result<String, String> {
    let ok = text.len() <= 40
        && text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
    if ok {
        Ok(text.to_owned())
    } else {
        Err("use up to 40 letters, digits and hyphens, first a letter".into())
    }
}

/// A sample app and what happens to it.
struct Scenario {
    name: &'static str,
    /// The folder below `tests/apps`, with the assemblies `cdk.out` and `cdk.out.changed`.
    app: &'static str,
    stacks: &'static [&'static str],
    about: &'static str,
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

const SCENARIOS: &[Scenario] = &[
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

/// How long the steps of a scenario took, in their order.
const STEPS: [&str; 4] = ["deploy", "unchanged", "change", "destroy"];

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run(&Arguments::parse()).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether all scenarios came through.
async fn run(arguments: &Arguments) -> Result<bool> {
    let names: Vec<_> = SCENARIOS.iter().map(|scenario| scenario.name).chain([literals::NAME]).collect();
    if let Some(unknown) = arguments.only.iter().find(|name| !names.contains(&name.as_str())) {
        let error = Error::new("InvalidInput", format!("there is no scenario `{unknown}`"));
        return Err(error.hint(format!("there are {}", names.join(", "))));
    }
    let is_wanted = |name: &str| arguments.only.is_empty() || arguments.only.iter().any(|only| only == name);
    let scenarios: Vec<&Scenario> = SCENARIOS.iter().filter(|scenario| is_wanted(scenario.name)).collect();
    let config = cdkd_client::config().await;
    let client = Client::of(&config).await?;
    // Nothing is announced that could not begin.
    if client.installation().await?.is_none() {
        let message =
            format!("cdkd is not installed in account {}, region {}", client.account, client.region);
        return Err(Error::new("NotInstalled", message).hint("run `cdkdctl install`, or set `AWS_REGION`"));
    }
    announce(&client, &arguments.stack_prefix, &scenarios, is_wanted(literals::NAME))?;
    if !arguments.yes && !confirmed()? {
        return Ok(false);
    }

    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&interrupted)).map_err(|error| local(&error))?;
    }
    println!("\n{:12} {:>10} {:>10} {:>10} {:>10}", "seconds", STEPS[0], STEPS[1], STEPS[2], STEPS[3]);
    let mut came_through = true;
    for scenario in scenarios {
        let mut scenario_run = ScenarioRun {
            client: &client,
            resources: LiveResources::new(&config),
            scenario,
            arguments,
            interrupted: &interrupted,
            seconds: BTreeMap::new(),
        };
        let played = scenario_run.all().await;
        // Whatever happened, nothing may be left.
        let cleaned = scenario_run.clean_up().await;
        let took =
            |step: &str| scenario_run.seconds.get(step).map_or(String::new(), |took| format!("{took:.1}"));
        let took: Vec<String> = STEPS.iter().map(|step| format!("{:>10}", took(step))).collect();
        println!("{:12} {}", scenario.name, took.join(" "));
        for error in [played.err(), cleaned.err()].into_iter().flatten() {
            println!("  {error}");
            came_through = false;
        }
        if interrupted.load(Ordering::Relaxed) {
            println!("interrupted; the stacks of this scenario are destroyed");
            return Ok(false);
        }
    }
    if is_wanted(literals::NAME) {
        let mut scenario = Literals::new(&client, &config, &arguments.stack_prefix);
        let errors: Vec<Error> =
            [scenario.play().await.err(), scenario.clean_up().await.err()].into_iter().flatten().collect();
        println!("{:12} {:>10}", literals::NAME, if errors.is_empty() { "passed" } else { "failed" });
        for error in errors {
            println!("  {error}");
            came_through = false;
        }
    }
    println!(
        "\nTo compare with CloudFormation: `time npx cdk deploy --all --app tests/apps/webapp/cdk.out`, which costs the same."
    );
    Ok(came_through)
}

/// Says what will be made and what it may cost.
fn announce(client: &Client, prefix: &str, scenarios: &[&Scenario], has_literals: bool) -> Result<()> {
    println!(
        "This deploys sample apps to account {}, region {}, and destroys them again:\n",
        client.account, client.region
    );
    let mut all = 0;
    for scenario in scenarios {
        let mut resources = 0;
        for stack in scenario.stacks {
            let path = format!("tests/apps/{}/cdk.out/{stack}.template.json", scenario.app);
            let template = std::fs::read(workspace::root().join(path)).map_err(|error| local(&error))?;
            let template: Value = serde_json::from_slice(&template).map_err(|error| local(&error))?;
            resources += template["Resources"].as_object().map_or(0, serde_json::Map::len);
        }
        all += resources;
        println!("  {:12} {resources:3} resources: {}", scenario.name, scenario.about);
    }
    if has_literals {
        all += 2;
        println!("  {:12}   2 resources: {}", literals::NAME, literals::ABOUT);
    }
    println!(
        "\nThe names of the stacks begin with `{prefix}`. The {all} resources exist for some minutes each. They cost a few \
         cents: most is free below some thousand calls, and the VPC endpoint of `shop` costs 0.02 USD per hour. Log groups \
         that functions create stay, as they do with CloudFormation."
    );
    Ok(())
}

fn confirmed() -> Result<bool> {
    if !std::io::stdin().is_terminal() {
        return Err(Error::new("NotConfirmed", "there is no terminal to prompt on").hint("add `--yes`"));
    }
    print!("\nGo on? [y/N] ");
    std::io::stdout().flush().map_err(|error| local(&error))?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).map_err(|error| local(&error))?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

fn local(error: &dyn std::fmt::Display) -> Error {
    Error::new("Local", error.to_string())
}

/// A scenario that is being carried out.
struct ScenarioRun<'p> {
    client: &'p Client,
    resources: LiveResources,
    scenario: &'p Scenario,
    arguments: &'p Arguments,
    interrupted: &'p AtomicBool,
    seconds: BTreeMap<&'static str, f32>,
}

impl ScenarioRun<'_> {
    async fn all(&mut self) -> Result<()> {
        let app = self.upload("cdk.out").await?;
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
        self.timed("deploy", "deployed", &app).await?;
        if self.scenario.course == Course::Compared {
            let different = compare::differences(&controlled, &self.models().await?);
            if !different.is_empty() {
                let message = format!("direct calls create other resources:\n{}", different.join("\n"));
                return Err(Error::new("Unexpected", message));
            }
        }
        self.timed("unchanged", "unchanged", &app).await?;
        let changed = self.upload("cdk.out.changed").await?;
        self.timed("change", "deployed", &changed).await
    }

    /// Returns the models of all resources as AWS has them.
    async fn models(&self) -> Result<compare::Models> {
        let mut models = BTreeMap::new();
        for stack in self.scenario.stacks {
            models.extend(self.resources.of_stack(self.client, &self.name(stack)).await?);
        }
        Ok(models)
    }

    /// Returns the name that a stack or an export gets.
    fn name(&self, stack: &str) -> String {
        format!("{}-{}-{stack}", self.arguments.stack_prefix, self.scenario.name)
    }

    fn input(&self, assembly: &str) -> Value {
        let stacks: Vec<String> = self.scenario.stacks.iter().map(|stack| self.name(stack)).collect();
        json!({ "assembly": assembly, "stacks": stacks })
    }

    /// Uploads an assembly in which the stacks and their exports have other names.
    async fn upload(&self, folder: &str) -> Result<String> {
        let folder = workspace::root().join("tests/apps").join(self.scenario.app).join(folder);
        let manifest = std::fs::read(folder.join("manifest.json")).map_err(|error| local(&error))?;
        let mut manifest: Value = serde_json::from_slice(&manifest).map_err(|error| local(&error))?;
        for (id, artifact) in manifest["artifacts"].as_object_mut().into_iter().flatten() {
            if artifact["type"] == "aws:cloudformation:stack" {
                artifact["properties"]["stackName"] = json!(self.name(id));
            }
        }
        let archive = cdk::assembly(&folder).map_err(|error| local(&error))?;
        let templates = self.templates(&folder)?;
        let archive = templates
            .into_iter()
            .fold(archive, |archive, (name, template)| archive.file(&name, template.into_bytes()))
            .file("manifest.json", manifest.to_string().into_bytes());
        self.client.upload_zip(archive.zip(6).map_err(|error| local(&error))?).await
    }

    /// Returns the templates of the stacks with their file names. The exports have names of their own.
    fn templates(&self, folder: &Path) -> Result<Vec<(String, String)>> {
        let mut templates = Vec::new();
        for stack in self.scenario.stacks {
            let name = format!("{stack}.template.json");
            let text = std::fs::read_to_string(folder.join(&name)).map_err(|error| local(&error))?;
            templates.push((name, text));
        }
        rename_exports(&mut templates, |export| self.name(export)).map_err(|error| local(&error))?;
        Ok(templates)
    }

    /// Carries out a deploy, and notes how long it took.
    async fn timed(&mut self, step: &'static str, expected: &str, assembly: &str) -> Result<()> {
        let began = Instant::now();
        let answer = self.execute(Machine::Deploy, &self.input(assembly)).await?.output()?;
        self.seconds.insert(step, began.elapsed().as_secs_f32());
        if answer["outcome"] == expected {
            return Ok(());
        }
        let message = format!("the outcome of the step `{step}` is {}, not `{expected}`", answer["outcome"]);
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
                self.client.follow(&execution).await
            }
        }
    }

    async fn clean_up(&mut self) -> Result<()> {
        let began = Instant::now();
        let stacks = &self.input("")["stacks"];
        let outcome = self.execute(Machine::Destroy, &json!({ "stacks": stacks })).await?;
        self.seconds.insert("destroy", began.elapsed().as_secs_f32());
        match outcome.output() {
            // The first run has failed before it made a stack.
            Err(error) if error.code == "StackNotFound" => Ok(()),
            other => other.map(drop).map_err(|error| {
                error.hint(format!(
                    "start `cdkd-destroy` with {{\"stacks\": {stacks}}} once the cause is mended"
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
