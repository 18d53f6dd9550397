//! Runs one scenario of `verify`: deploys a sample app, deploys it again unchanged, deploys a changed version, and destroys it.
//!
//! Each step is timed, and must end with the expected outcome. The scenario's [`ScenarioKind`] adds further checks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cdkd_archive::Archive;
use cdkd_client::{Client, Error, Machine, Outcome, Result};
use cdkd_core::{Code, NextCommand};
use serde_json::{Value, json};

use super::leftovers::Inventory;
use super::scenarios::{Scenario, ScenarioKind};
use super::timings::Timings;
use super::{compare, routes, secret};
use crate::app::settings::unusable;
use crate::screen::follow::now;

/// How many milliseconds a deploy may create resources before it is stopped. If it finishes in that time, the next attempt waits less.
const MILLISECONDS_BEFORE_STOP: [u64; 3] = [300, 100, 0];

/// The time limit for a deploy of one stack at a time. If a consumer takes the only slot before its producer, both wait
/// for each other forever, so a longer deploy counts as deadlocked.
const DEADLOCK_TIME_LIMIT: Duration = Duration::from_mins(15);

/// A scenario that is being carried out.
pub struct ScenarioRun<'p> {
    pub client: &'p Client,
    pub scenario: &'p Scenario,
    /// The folder with the sample apps.
    pub samples: &'p Path,
    pub prefix: &'p str,
    /// A signal such as Ctrl-C sets this flag.
    pub interrupted: &'p AtomicBool,
    /// The resources of all scenarios so far. At the end, `verify` checks that none of them is left.
    pub inventory: &'p Inventory,
    pub timings: Timings,
}

/// The two versions of a sample app.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    Original,
    Changed,
}

impl ScenarioRun<'_> {
    /// Runs all steps except the final destroy, which is [`Self::clean_up`].
    ///
    /// The variable `assembly` here and below is the S3 address of the uploaded cloud assembly.
    pub async fn run_steps(&self) -> Result<()> {
        let began = now();
        let assembly = self.upload(Version::Original).await?;
        match self.scenario.kind {
            ScenarioKind::ComparedWithCloudControl => self.deploy_in_both_ways(&assembly).await?,
            ScenarioKind::Stopped => self.deploy_after_stop(&assembly).await?,
            ScenarioKind::RoutesCalled => {
                self.expect_deploy("deploy", "deployed", &assembly).await?;
                // The original app has the route `first`, and the changed version adds `second`.
                self.call_route("first").await?;
            }
            ScenarioKind::Plain | ScenarioKind::SearchedForSecret | ScenarioKind::OneStackAtATime => {
                self.expect_deploy("deploy", "deployed", &assembly).await?;
            }
        }
        for stack in self.scenario.prefixed_stacks(self.prefix) {
            // The changed version may replace or remove resources, so those of the original are added to the inventory
            // now.
            self.inventory.add_resources_of(self.client, &stack).await;
        }

        self.expect_deploy("unchanged", "unchanged", &assembly).await?;
        let changed_assembly = self.upload(Version::Changed).await?;
        self.expect_deploy("change", "deployed", &changed_assembly).await?;
        if self.scenario.kind == ScenarioKind::RoutesCalled {
            self.call_route("second").await?;
        }
        if self.scenario.kind == ScenarioKind::SearchedForSecret {
            for stack in self.scenario.prefixed_stacks(self.prefix) {
                secret::search(self.client, &stack, began).await?;
            }
        }
        Ok(())
    }

    async fn call_route(&self, route: &str) -> Result<()> {
        for stack in self.scenario.prefixed_stacks(self.prefix) {
            routes::call(self.client, &stack, route).await?;
        }
        Ok(())
    }

    /// Deploys through Cloud Control alone, destroys, deploys normally, and compares the resources of the two deploys.
    async fn deploy_in_both_ways(&self, assembly: &str) -> Result<()> {
        let mut input = self.input(assembly);
        // This option turns off the direct calls to the APIs of services.
        input["options"] = json!({ "serviceCalls": false });
        self.execute(Machine::Deploy, &input).await?.output()?;
        let via_cloud_control = self.models().await?;
        self.clean_up().await?;

        self.expect_deploy("deploy", "deployed", assembly).await?;
        let differences = compare::differences(&via_cloud_control, &self.models().await?);
        if differences.is_empty() {
            return Ok(());
        }
        Err(Error::with_code(
            Code::Unexpected,
            format!(
                "resources that cdkd created with direct service calls differ from those created through Cloud Control:\n{}",
                differences.join("\n")
            ),
        ))
    }

    /// Stops a deploy half way, and lets a second deploy finish it. Tries again if the stop left no work for the second deploy.
    async fn deploy_after_stop(&self, assembly: &str) -> Result<()> {
        for pause in MILLISECONDS_BEFORE_STOP {
            let was_stopped = self.stop_half_way(assembly, Duration::from_millis(pause)).await?;
            // The outcome is `deployed` only if the second deploy still had work to do.
            if was_stopped && self.timed_deploy("deploy", assembly).await? == "deployed" {
                return Ok(());
            }
            self.clean_up().await?;
        }
        Err(Error::with_code(
            Code::Unexpected,
            "the scenario could not test a stopped deploy, because every deploy finished before it could be stopped",
        ))
    }

    /// Starts a deploy, waits until it begins to create resources, and stops it after the time `pause`. Returns `true`
    /// if it was stopped, and `false` if it has succeeded before that. A deploy that fails is an error.
    async fn stop_half_way(&self, assembly: &str, pause: Duration) -> Result<bool> {
        let execution = self.client.start(Machine::Deploy, &self.input(assembly)).await?;
        let mut last_response = Instant::now();
        while !self.is_applying(&execution).await? {
            if let Some(outcome) = self.client.poll_with_retries(&execution, &mut last_response).await? {
                return outcome.output().map(|_| false);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        tokio::time::sleep(pause).await;
        self.client.stop(&execution).await?;
        let outcome = self.client.follow(&execution).await?;
        if outcome.status == "ABORTED" { Ok(true) } else { outcome.output().map(|_| false) }
    }

    /// Whether an execution is in the state `Apply`, in which it changes resources.
    async fn is_applying(&self, execution: &str) -> Result<bool> {
        match self.client.state(execution).await {
            // Step Functions is eventually consistent, and may not know a new execution yet.
            Err(error) if error.code == "ExecutionDoesNotExist" => Ok(false),
            state => Ok(state?.as_deref() == Some("Apply")),
        }
    }

    /// Returns the *models* of all resources: their live properties, as Cloud Control returns them.
    async fn models(&self) -> Result<compare::Models> {
        let mut models = BTreeMap::new();
        for stack in self.scenario.stacks {
            models.extend(compare::models(self.client, &self.prefixed_name(stack)).await?);
        }
        Ok(models)
    }

    /// Returns the name that a stack or an export gets.
    fn prefixed_name(&self, stack: &str) -> String {
        self.scenario.name_of(self.prefix, stack)
    }

    /// Returns the input of a deploy of the scenario's stacks.
    fn input(&self, assembly: &str) -> Value {
        let mut input = json!({ "assembly": assembly, "stacks": self.scenario.prefixed_stacks(self.prefix) });
        if self.scenario.kind == ScenarioKind::OneStackAtATime {
            input["options"] = json!({ "stackConcurrency": 1 });
        }
        input
    }

    /// Uploads the sample app, or its changed version, with the scenario's prefix added to the names of stacks and exports.
    async fn upload(&self, version: Version) -> Result<String> {
        let folder = self.samples.join(self.scenario.app);
        let archive = read_sample(&folder, version)?;
        let archive = self.with_prefixed_names(archive).map_err(|error| unusable(&folder, &error))?;

        let compression_level = 6;
        let zip = archive.zip(compression_level).map_err(|error| unusable(&folder, &error))?;
        self.client.upload_zip(zip).await
    }

    /// Adds the scenario's prefix to the stack names in the manifest, and to the export names in the templates.
    fn with_prefixed_names(&self, mut archive: Archive) -> serde_json::Result<Archive> {
        let mut manifest: Value = text_of_file(&archive, "manifest.json").parse()?;
        for (id, artifact) in manifest["artifacts"].as_object_mut().into_iter().flatten() {
            if artifact["type"] == "aws:cloudformation:stack" {
                artifact["properties"]["stackName"] = json!(self.prefixed_name(id));
            }
        }

        let mut templates = Vec::new();
        for stack in self.scenario.stacks {
            let name = format!("{stack}.template.json");
            let text = text_of_file(&archive, &name);
            templates.push((name, text));
        }
        rename_exports(&mut templates, |export| self.prefixed_name(export))?;

        for (name, text) in templates {
            archive = archive.file(&name, text.into_bytes());
        }
        Ok(archive.file("manifest.json", manifest.to_string().into_bytes()))
    }

    /// Carries out a deploy, and records its time under the label `step`. Returns the field `outcome` of the run's
    /// output, such as `deployed` or `unchanged`.
    async fn timed_deploy(&self, step: &'static str, assembly: &str) -> Result<Value> {
        let input = self.input(assembly);
        let run = Box::pin(self.execute(Machine::Deploy, &input));
        let outcome =
            self.timings.time(step, self.client, &self.scenario.prefixed_stacks(self.prefix), run).await?;
        Ok(outcome.output()?["outcome"].take())
    }

    /// Deploys an assembly, and fails unless the outcome of the run is `expected`. `step` is the label of its time in the report.
    async fn expect_deploy(&self, step: &'static str, expected: &str, assembly: &str) -> Result<()> {
        let outcome = self.timed_deploy(step, assembly).await?;
        if outcome == expected {
            return Ok(());
        }
        Err(Error::with_code(
            Code::Unexpected,
            format!(
                "the step `{step}` of the scenario ended as {outcome}, but should have ended as `{expected}`"
            ),
        ))
    }

    /// Starts an execution and waits for its end. A deploy is stopped if there is a reason to give it up. A destroy is
    /// always awaited, because it is the clean-up, which also has to run after Ctrl-C.
    async fn execute(&self, machine: Machine, input: &Value) -> Result<Outcome> {
        let execution = self.client.start(machine, input).await?;
        tokio::select! {
            outcome = self.client.follow(&execution) => outcome,
            reason = self.wait_for_reason_to_give_up(), if machine == Machine::Deploy => {
                self.client.stop(&execution).await?;
                // The clean-up must not begin before the stopped execution has ended.
                self.client.follow(&execution).await?;
                Err(reason)
            }
        }
    }

    /// Returns only when the user interrupts the command, or when a deploy of one stack at a time has taken too long.
    async fn wait_for_reason_to_give_up(&self) -> Error {
        let began = Instant::now();
        while !self.interrupted.load(Ordering::Relaxed) {
            if self.scenario.kind == ScenarioKind::OneStackAtATime && began.elapsed() > DEADLOCK_TIME_LIMIT {
                return Error::with_code(
                    Code::Unexpected,
                    "the deploy of the sample app did not finish in time; its stacks may be waiting for each other",
                );
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Error::with_code(Code::Interrupted, "the scenario was interrupted")
    }

    /// Destroys the stacks of the scenario, after adding their resources to the inventory.
    pub async fn clean_up(&self) -> Result<()> {
        let stacks = self.scenario.prefixed_stacks(self.prefix);
        for stack in &stacks {
            self.inventory.add_resources_of(self.client, stack).await;
        }

        let input = json!({ "stacks": stacks });
        let run = Box::pin(self.execute(Machine::Destroy, &input));
        let outcome = self.timings.time("destroy", self.client, &stacks, run).await?;
        match outcome.output() {
            Err(error) if error.code != "StackNotFound" => {
                let destroy = NextCommand::destroy_named(stacks.iter().map(String::as_str), None);
                Err(error
                    .hint(format!("the sample stacks may still exist; fix the cause, and run {destroy}")))
            }
            // The destroy has succeeded, or has found no stack because the first deploy failed before it created one.
            _ => Ok(()),
        }
    }
}

/// Reads the cloud assembly of one version of the sample app in `folder`.
fn read_sample(folder: &Path, version: Version) -> Result<Archive> {
    let read_subfolder =
        |name: &str| Archive::from_folder(&folder.join(name)).map_err(|error| unusable(folder, &error));

    let mut archive = read_subfolder("cdk.out")?;
    // The changed version has only the files that differ, which replace those of the original.
    if version == Version::Changed {
        let changes = read_subfolder("cdk.out.changed")?;
        for (name, content) in changes.files() {
            archive = archive.file(name, content.to_vec());
        }
    }
    Ok(archive)
}

/// Returns the text of a file, which is empty if the archive lacks the file.
fn text_of_file(archive: &Archive, name: &str) -> String {
    match archive.files().find(|(file_name, _)| *file_name == name) {
        Some((_, content)) => String::from_utf8_lossy(content).into_owned(),
        None => String::new(),
    }
}

/// Gives the exports of templates other names, also where the templates import them. Export names are unique in an
/// account and region, so without this an app could not be deployed beside another copy of it.
///
/// Each of the `templates` is a file name with the text of that file.
fn rename_exports(
    templates: &mut [(String, String)],
    new_name_of: impl Fn(&str) -> String,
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
            *text = text.replace(&format!("\"{export}\""), &format!("\"{}\"", new_name_of(export)));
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
