//! What a run is asked to do, and what it reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cdkd_core::Error;
use cdkd_core::NextCommand;
use cdkd_core::error::Cause;
use cdkd_core::input::options::{OnDataLoss, OnExportChange, Options};
use serde_json::{Value, json};

use crate::app::{Slot, StackName};
use crate::aws::cloud::text;
use crate::aws::step_functions::{self, End};
use crate::aws::{RUNS_BUCKET, account, lambda};
use crate::runtime;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Command {
    Deploy,
    Redeploy,
    Destroy,
    Adopt,
    Release,
    Scrub,
    /// A dry run, or a deploy that only publishes assets.
    Plan,
    /// Another command that changes no stack.
    #[default]
    Upkeep,
    /// CloudFormation or the cdkd command line tool acts.
    Other,
}

/// The pattern that gives up all data.
pub const EVERYTHING: &str = "**";

/// What a deploy sets in its stacks besides their templates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The name of the app.
    pub app: Option<String>,
    pub notifies: bool,
    pub watches_alarm: bool,
    pub expires: bool,
    pub use_cdk_bootstrap_assets: Option<bool>,
}

/// What a dry run has told.
#[derive(Clone, Debug)]
pub struct Preview {
    /// The plans as they are shown.
    pub plans: Value,
    /// The codes of the errors that it has foreseen.
    pub refusals: Vec<String>,
}

/// What somebody wants of a run.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Intent {
    pub command: Command,
    /// The command of which it is the dry run.
    pub previews: Option<Command>,
    /// The state machine or the function, without `cdkd-`.
    pub machine: &'static str,
    pub input: Value,
    /// The stacks that it names or selects.
    pub stacks: BTreeSet<StackName>,
    /// Those of them that are in the run only because others need them.
    pub dependencies: BTreeSet<StackName>,
    /// The versions that a deploy gives them.
    pub versions: BTreeMap<StackName, usize>,
    /// The stacks of the app that it does not have now.
    pub absent: BTreeSet<StackName>,
    /// Those of them that are in the assembly without resources.
    pub empty: BTreeSet<StackName>,
    /// Those of the empty ones that it does not select.
    pub unselected: BTreeSet<StackName>,
    /// The stacks that the app no longer has, and out of which resources are to move.
    pub former: BTreeSet<StackName>,
    /// The other stacks that the app no longer has, and that a move which is not finished may bring into the run.
    pub unfinished: BTreeSet<StackName>,
    pub parameter: Option<String>,
    pub options: Options,
    pub settings: Option<Settings>,
    pub moves: bool,
    /// Whether equal resources move although no mapping file lists them.
    pub is_auto: bool,
    pub prunes: bool,
    /// The old places in its mapping file.
    pub listed: BTreeSet<String>,
    pub recreate: Option<(StackName, Slot)>,
    /// The physical ids of the resources that it takes over, with their stacks.
    pub adopted: BTreeMap<String, StackName>,
    /// The same for things, by their ids in the cloud.
    pub adopted_things: BTreeMap<String, StackName>,
    /// The physical ids of the resources that are to stay in AWS.
    pub kept: BTreeSet<String>,
    /// The physical id of a queue that may go although the loss of other data is refused.
    pub may_lose: Option<String>,
    /// What a dry run has told just before.
    pub preview: Option<Preview>,
    /// The plans that the user has seen together with the id that it names.
    pub approved: Option<Value>,
    /// Whether it names a saved plan, and then whether anything has happened since that was saved.
    pub is_outdated: Option<bool>,
    /// The name of the execution, if cdkd has started it.
    pub name: Option<String>,
    /// Whether an alarm goes off while it runs.
    pub has_alarm: bool,
    /// Whether it goes off with the first change of a resource.
    pub is_alarm_early: bool,
    /// In a rollback, the value of the parameter of each stack.
    pub restored: BTreeMap<StackName, String>,
}

impl Intent {
    pub fn is_rollback(&self) -> bool {
        self.input.get("rollbackTo").is_some()
    }

    /// Returns the names and patterns of the resources whose data it gives up.
    pub fn consents(&self) -> Vec<String> {
        serde_json::from_value(self.input["allowDataLoss"].clone()).unwrap_or_default()
    }

    /// Whether not even an expiry gives up data.
    pub fn is_strict(&self) -> bool {
        self.options.on_data_loss == OnDataLoss::Refuse
    }

    /// Whether cdkd has started it, after an expiry.
    pub const fn is_scheduled(&self) -> bool {
        self.name.is_some()
    }

    /// Returns the stacks that its input names.
    pub fn named_stacks(&self) -> BTreeSet<StackName> {
        serde_json::from_value(self.input["stacks"].clone()).unwrap_or_default()
    }

    /// Returns the stacks of the run that are not in it only because others need them.
    pub fn chosen(&self) -> BTreeSet<StackName> {
        &self.former | &(&self.stacks - &self.dependencies)
    }

    /// Whether a stack is to leave cdkd.
    pub fn removes(&self, stack: StackName) -> bool {
        matches!(self.command, Command::Destroy | Command::Release) && self.stacks.contains(&stack)
            || self.former.contains(&stack)
    }

    pub fn follows(&self) -> bool {
        self.options.on_export_change == OnExportChange::Follow
    }

    pub fn changes_resources(&self) -> bool {
        matches!(self.command, Command::Deploy | Command::Redeploy | Command::Destroy)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Failure {
    pub code: String,
    pub message: String,
    pub hint: String,
    /// The commands that it names.
    pub commands: Vec<NextCommand>,
}

impl Failure {
    pub fn new(code: &str, error: &Error) -> Self {
        let hint = error.hint_text().unwrap_or_default().to_owned();
        let commands = Cause::from(error).mentions.commands;
        Self { code: code.to_owned(), message: error.message().to_owned(), hint, commands }
    }
}

/// A run that has ended.
#[derive(Clone, Debug, Default)]
pub struct Run {
    pub intent: Intent,
    pub execution: String,
    pub is_stopped: bool,
    pub failure: Option<Failure>,
    /// The cause with which the execution has failed.
    pub cause: Value,
    /// The outcomes of the stacks, as far as the run has told them.
    pub outcomes: BTreeMap<StackName, String>,
    /// The output of the execution.
    pub output: Value,
    /// Its `result.json`.
    pub result: Value,
    /// The physical ids of the resources of which a release has said that they stay in AWS.
    pub abandoned: BTreeSet<String>,
}

impl Run {
    pub const fn has_succeeded(&self) -> bool {
        !self.is_stopped && self.failure.is_none()
    }

    pub fn outcome(&self, stack: StackName) -> &str {
        self.outcomes.get(&stack).map_or("", String::as_str)
    }

    /// Whether the result says that a delete has failed again. Those that wait for it stay pending too.
    pub fn warns_of_pending_delete(&self) -> bool {
        self.result["warnings"].to_string().contains("its delete stays pending")
    }

    /// Whether the result says that a failed create has left this resource, which cdkd may not delete without
    /// a proof (requirement P2).
    pub fn has_left_tainted(&self, id: &str) -> bool {
        let stacks = self.result["stacks"].as_array().into_iter().flatten();
        let lists = stacks.flat_map(|stack| [&stack["failed"], &stack["steps"]]);
        let mut steps = lists.filter_map(Value::as_array).flatten();
        steps.any(|step| text(step, "warning").contains(&format!("`{id}`")))
            || (self.is_stopped || self.result.is_null()) && self.has_noted_taint(id)
    }

    /// A run that was stopped, or could not write its result, has none. The warning is then only in the documents of its stacks.
    fn has_noted_taint(&self, id: &str) -> bool {
        let account = account();
        let folder = format!("runs/{}/", self.name());
        let s3 = account.s3.borrow();
        let mut documents =
            s3.list(RUNS_BUCKET, &folder).map(|(_, object)| String::from_utf8_lossy(&object.body));
        documents.any(|document| document.contains(&format!("`{id}` of `")))
    }

    /// Returns what this dry run has told.
    pub fn preview(&self) -> Preview {
        let lists = [&self.output["refusals"], &self.output["destroy"]["refusals"]];
        let foreseen = lists.into_iter().filter_map(Value::as_array).flatten().map(|list| text(list, "code"));
        let refusals = foreseen.chain(self.failure.as_ref().map(|failure| failure.code.as_str()));
        Preview { plans: self.result["shown"].clone(), refusals: refusals.map(str::to_owned).collect() }
    }

    /// Invokes a function as a person does.
    pub async fn invoke(intent: Intent) -> Self {
        account().tell(|| format!("cdkd-{}: {}", intent.machine, intent.input));
        let end = lambda::invoke(intent.machine, intent.input.clone(), None).await;
        let failure = end.as_ref().err().map(|error| Failure::new(&error.error, &error.to_error()));
        Self { intent, failure, output: end.unwrap_or_default(), ..Self::default() }
    }

    /// Runs an execution, and what EventBridge starts when it has not succeeded.
    pub async fn execute(intent: Intent) -> Self {
        let (execution, end) =
            step_functions::execute(intent.machine, intent.name.clone(), &intent.input).await;
        let mut run = Self { intent, execution, ..Self::default() };
        if run.intent.is_rollback() {
            crate::rollback::complete(&mut run);
        }
        let rows = match end {
            End::Succeeded(output) => {
                run.output = output;
                run.output["stacks"].clone()
            }
            End::Failed(error) => {
                let cause: Value = serde_json::from_str(&error.cause).unwrap_or_default();
                run.failure = Some(match cause.get("code") {
                    Some(_) => Failure::new(&error.error, &Error::from_cause(&cause)),
                    None => Failure { code: error.error, message: error.cause, ..Failure::default() },
                });
                run.cause = cause;
                run.cause["details"]["stacks"].clone()
            }
            End::Stopped => {
                run.is_stopped = true;
                Value::Null
            }
        };
        let rows = rows.as_array().into_iter().flatten();
        run.outcomes = rows
            .filter_map(|row| Some((text(row, "stack").parse().ok()?, text(row, "outcome").into())))
            .collect();
        let has_joined = |stack: &&StackName| run.outcomes.is_empty() || run.outcomes.contains_key(stack);
        run.intent.former.extend(run.intent.unfinished.iter().filter(has_joined));
        account().tell(|| format!("{} ends: {:?} {:?}", run.name(), run.outcomes, run.failure));
        // An event may get lost.
        if !run.has_succeeded() && fastrand::u8(..4) > 0 {
            runtime::sleep(Duration::from_millis(fastrand::u64(100..2000))).await;
            drop(
                lambda::invoke("save-state", json!({ "action": "sweep", "execution": run.execution }), None)
                    .await,
            );
        }
        let key = run.output["result"]
            .as_str()
            .map_or_else(|| format!("runs/{}/result.json", run.name()), str::to_owned);
        let result = account()
            .s3
            .borrow()
            .current(RUNS_BUCKET, &key)
            .map(|object| serde_json::from_slice(&object.body));
        let result: Value = result.and_then(Result::ok).unwrap_or_default();
        account().tell(|| format!("  warnings: {}", result["warnings"]));
        if let Some(error) = result["error"]["details"].get("rollback") {
            account().tell(|| format!("  the rollback fails: {error}"));
        }
        Self { result, ..run }
    }

    pub fn name(&self) -> &str {
        self.execution.rsplit(':').next().unwrap_or_default()
    }
}
