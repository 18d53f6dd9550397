//! Waits for a *run* (an execution of a deploy or destroy) to end, and shows its progress meanwhile.
//!
//! [`follow`] polls Step Functions for the end. In parallel it reads the documents that the run writes to its folder in the runs bucket:
//! `run.json` lists the stacks, and each stack has a `progress.json` with its *steps*, the operations on single resources. [`RunDisplay`]
//! remembers what was already printed. At the end, `result.json` becomes an [`Ended`].
//!
//! The end of a step can appear in `progress.json`, in the stack's `done/0.json` or `ended.json`, and in `result.json`. All of them go
//! through `new_step_lines`, which returns each step only once.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cdkd_client::{Client, Error, Machine, Result};
use cdkd_core::arn::execution_name;
use cdkd_core::error::Cause;
use cdkd_core::input::triggers::RollbackTriggers;
use cdkd_core::render::plan::{Remarks, report_in};
use cdkd_core::render::result::{OutputView, PlanView, ResultView, view};
use cdkd_core::run::documents::config::StackOfLevel;
use cdkd_core::run::documents::constructs::Constructs;
use cdkd_core::run::documents::done::{Done, DoneStep, Work};
use cdkd_core::run::documents::progress::{Progress, RunningStep};
use cdkd_core::run::documents::result::{Ended as StackEnded, Outcome, StackResult};
use cdkd_core::run::queue::line::WaitNotice;
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::{Document as _, Run};
use cdkd_core::stack_plan::view::StackView;
use cdkd_core::text::format_time;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, NextCommand};
use serde::Deserialize as _;
use serde_json::Value;
use tokio::task::JoinHandle;

use crate::deploy::approve::is_explained_by_plan;
use crate::deploy::{cancel, saved_plans};
use crate::screen::estimate::Estimates;
use crate::screen::interrupt::Interrupts;
use crate::screen::leave::{Follower, on_signal};
use crate::screen::show;
use crate::screen::terminal::{Color, Terminal, format_duration, table};

/// The shortest time between two polls. All runs of an account share a quota of 10 polls per second (AWS Step Functions Developer Guide,
/// "Service quotas", `DescribeExecution`).
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest time between two reads of the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// A run that shows no progress after this time may be waiting in line, which means queued behind other runs of the same stacks.
const USUAL_START_DELAY: Duration = Duration::from_secs(2);
/// The time between two checks for stacks that have finished while others are still running.
const ENDED_STACKS_INTERVAL: Duration = Duration::from_secs(5);
/// No step counts as overdue before it has run this long.
const SHORTEST_OVERDUE_STEP: Duration = Duration::from_secs(5);
/// How many earlier runs are used to estimate durations.
const RUNS_FOR_ESTIMATES: i32 = 5;
/// How many resources in progress are shown. The others are counted.
const MAX_SHOWN_STEPS: usize = 8;
/// Without a terminal, a step is printed only when it ends, unless it takes longer than this. Some pipelines stop a job that is silent for
/// too long.
const SLOW_STEP_THRESHOLD: Duration = Duration::from_secs(20);
/// The live display leaves out an estimate that is shorter than this.
const MIN_SHOWN_ESTIMATE: Duration = Duration::from_secs(10);

/// A run that has ended.
pub struct Ended {
    /// The document `result.json`, or the response of the execution if it cannot be read.
    pub result: Value,
    /// `result` as typed fields. It is empty if `result` has an unexpected form.
    pub view: ResultView,
    /// The plan of a dry run, as the text that the run has written. `stack_plans` has the same plan as data.
    pub plan: Option<String>,
    /// Why the run has failed, or `None` if it has succeeded.
    pub error: Option<Error>,
    /// Whether the run is a destroy that leaves all resources in AWS.
    pub retains_all: bool,
}

impl Ended {
    pub fn new(result: Value, plan: Option<String>, error: Option<Error>) -> Self {
        let view: ResultView = view(&result);
        // A plan that cannot be parsed is an error. Otherwise it would look empty, and be deployed without a question.
        let is_unreadable = view.shown.is_empty() && show::items(&result["shown"]).next().is_some();
        let error = match error {
            None if is_unreadable => {
                let message = "this version of `cdkdctl` cannot read the plan of the installed cdkd";
                let hint = "install the version of `cdkdctl` that matches the cdkd in your account";
                Some(Error::with_code(Code::InvalidInput, message).hint(hint))
            }
            error => error,
        };
        Self {
            error: error.map(|error| error.with_errors_of(&view.stacks)),
            view,
            result,
            plan,
            retains_all: false,
        }
    }

    /// Returns the plan of each stack of a dry run, as structured data for display.
    pub fn stack_plans(&self) -> &[StackView] {
        &self.view.shown
    }

    pub fn plan_id(&self) -> Option<&str> {
        self.view.output.plan_id.as_deref()
    }

    /// Returns the errors with which a real deploy of this plan would be refused.
    pub fn refusals(&self) -> Vec<Cause> {
        self.view.output.refusals.clone()
    }

    /// Returns what is printed beside the plans: notices, warnings, the number of refusals, and the plan id.
    pub fn remarks(&self, terminal: &Terminal) -> Remarks<'_> {
        let ResultView { notices, warnings, output, .. } = &self.view;
        let refusals = output.refusals.len();
        let verbose = terminal.is_verbose();
        Remarks { notices, warnings, refusals, plan_id: self.plan_id(), verbose }
    }

    /// Returns the plans of a deploy as text.
    pub fn plan_text(&self, terminal: &Terminal) -> String {
        self.text_with(self.remarks(terminal), terminal)
    }

    /// Returns the plan as text, for a command that goes on with a question or an error. So the text leaves out the
    /// number of refusals, the command that deploys the plan, and the notice that a saved plan is needed.
    pub fn plan_to_approve(&self, terminal: &Terminal) -> String {
        let mut notices = self.view.notices.clone();
        notices.retain(|notice| !saved_plans::is_notice(notice));
        self.text_with(
            Remarks { plan_id: None, refusals: 0, notices: &notices, ..self.remarks(terminal) },
            terminal,
        )
    }

    /// Renders the plans. Falls back to the text that the run has written if the structured plans could not be read.
    fn text_with(&self, remarks: Remarks<'_>, terminal: &Terminal) -> String {
        if self.stack_plans().is_empty()
            && let Some(text_from_run) = &self.plan
        {
            return text_from_run.clone();
        }

        let for_screen = |sentences: &[String]| match terminal.width() {
            Some(_) => sentences.iter().map(|sentence| show::with_short_runs(sentence)).collect(),
            None => sentences.to_vec(),
        };
        let notices = &for_screen(remarks.notices);
        let warnings = &for_screen(remarks.warnings);
        report_in(self.stack_plans(), Remarks { notices, warnings, ..remarks }, terminal.width())
    }

    /// Whether the command may go on to ask the user, and then start another run. That is so after a successful dry
    /// run, and after a run that was refused for what its plan would do, such as for lack of an approval.
    fn leads_to_question(&self) -> bool {
        let is_dry_run = self.plan.is_some();
        self.error.as_ref().map_or(is_dry_run, is_explained_by_plan)
    }

    /// Returns the plan of a destroy as text. The plan id is left out, because the notices already say how to use it.
    pub fn destroy_text(&self, terminal: &Terminal) -> Option<String> {
        if self.stack_plans().is_empty() {
            return self.plan.clone();
        }
        Some(report_in(
            self.stack_plans(),
            Remarks { plan_id: None, ..self.remarks(terminal) },
            terminal.width(),
        ))
    }

    /// Returns the run if it has succeeded.
    ///
    /// # Errors
    /// Returns the error of the run.
    pub fn succeeded(self) -> Result<Self> {
        match &self.error {
            Some(error) => Err(error.clone()),
            None => Ok(self),
        }
    }
}

/// Waits for the end of a run, and shows its progress in the meantime.
///
/// # Errors
/// Fails if the person has ended the waiting, or if Step Functions does not answer. The error of the run is in the result.
pub async fn follow(client: &Client, execution: &str, terminal: &Terminal) -> Result<Ended> {
    follow_with_construct_paths(client, execution, Constructs::default(), terminal).await
}

/// Like [`follow`], with construct paths from the caller, for a run whose own documents have none.
pub async fn follow_with_construct_paths(
    client: &Client,
    execution: &str,
    construct_paths: Constructs,
    terminal: &Terminal,
) -> Result<Ended> {
    Box::pin(follow_as(Follower::Starter, client, execution, construct_paths, terminal)).await
}

/// Like [`follow`], for a run that another command has started, as in `logs`. If a CI job that has started a waiting
/// run is stopped, the run is removed from the queue. Stopping an onlooker does not remove the run.
pub async fn follow_as_onlooker(client: &Client, execution: &str, terminal: &Terminal) -> Result<Ended> {
    Box::pin(follow_as(Follower::Onlooker, client, execution, Constructs::default(), terminal)).await
}

async fn follow_as(
    follower: Follower,
    client: &Client,
    execution: &str,
    construct_paths: Constructs,
    terminal: &Terminal,
) -> Result<Ended> {
    let name = execution_name(execution);
    let folder = folder_of(execution);
    terminal.detail(&format!(
        "the execution is {execution}, and its files are under {folder}/ in the bucket cdkd-runs-{}-{}",
        client.account, client.region
    ));
    let kind = if execution.contains(":cdkd-plan:") { " (plan)" } else { "" };
    let heading = Some(format!("run {}{kind}", show::short_run_id(name)));
    let mut run_display = RunDisplay {
        run: show::short_run_id(name).to_owned(),
        heading,
        constructs: construct_paths,
        ..RunDisplay::default()
    };
    // A command should show only one run id. But a tentative run, such as the plan before a deploy, may be followed by
    // a second run. So its id is printed only if it shows progress, waits in line, or ends without a question.
    if !terminal.is_for_tentative_run() {
        run_display.print_heading(terminal);
    }

    let interrupts = Interrupts::catch();
    let estimates_task = tokio::spawn(read_estimates(client.clone()));
    let began = Instant::now();
    // Progress is read concurrently with the polling, because with many stacks it is slow, and must not delay the end.
    let outcome = tokio::select! {
        outcome = wait_for_end(client, execution, began) => outcome?,
        error = on_signal(client, execution, follower, &interrupts, terminal) => return Err(error),
        never = show_progress(client, &folder, &mut run_display, estimates_task, began, terminal) => match never {},
    };
    drop(interrupts);
    terminal.clear();

    let ended = read_result(client, &folder, &outcome).await;
    if !ended.leads_to_question() {
        run_display.print_heading(terminal);
    }
    // `read_progress` reads the construct paths together with the list of stacks. A quick run may end before that.
    if run_display.stacks.is_none() && ended.view.stacks.iter().any(|stack| stack.steps.is_some()) {
        run_display.constructs.stacks.extend(read_constructs(client, &folder).await.stacks);
    }
    run_display.read_deleted_paths_of_result(client, &folder, &ended.view.stacks).await;
    // The last steps, and all steps of a quick run, never appeared in a `progress.json`.
    for line in run_display.remaining_lines(&ended.view.stacks, terminal) {
        terminal.row(&line);
    }
    Ok(ended)
}

/// Returns the time between two polls. The polls slow down as the run gets older, so that its end is noticed about 2% late at most.
fn poll_interval(began: Instant) -> Duration {
    (began.elapsed() / 50).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
}

/// Polls Step Functions until the execution has ended.
async fn wait_for_end(client: &Client, execution: &str, began: Instant) -> Result<cdkd_client::Outcome> {
    let mut last_response = Instant::now();
    loop {
        let next_poll = tokio::time::sleep(poll_interval(began));
        if let Some(outcome) = client.poll_with_retries(execution, &mut last_response).await? {
            return Ok(outcome);
        }
        next_poll.await;
    }
}

/// Reads and prints the progress of a run again and again. It never returns, so the caller drops it when the run has ended.
async fn show_progress(
    client: &Client,
    folder: &str,
    run_display: &mut RunDisplay,
    estimates_task: JoinHandle<Estimates>,
    began: Instant,
    terminal: &Terminal,
) -> Infallible {
    let mut estimates_task = Some(estimates_task);
    let mut last_stack_check = began;
    loop {
        if let Some(task) = estimates_task.take_if(|task| task.is_finished()) {
            run_display.estimates = task.await.unwrap_or_default();
        }

        // A failure to read the progress, such as a missing permission, is ignored.
        let progress_of_stacks = read_progress(client, folder, run_display).await.unwrap_or_default();
        if progress_of_stacks.is_empty() && began.elapsed() > USUAL_START_DELAY {
            run_display.add_wait_note_if_changed(client, folder).await;
        }

        if !progress_of_stacks.is_empty() || run_display.last_wait_notice.is_some() {
            run_display.print_heading(terminal);
        }
        for note in run_display.unprinted_notes.drain(..) {
            terminal.note(&note);
        }
        for (stack, progress) in progress_of_stacks {
            run_display.print_and_keep_progress(&stack, progress, terminal);
        }
        if last_stack_check.elapsed() > ENDED_STACKS_INTERVAL {
            run_display.show_ended_stacks(client, folder, terminal).await;
            last_stack_check = Instant::now();
        }

        terminal.status(&run_display.live_display(began.elapsed(), terminal));
        tokio::time::sleep(poll_interval(began).max(PROGRESS_INTERVAL)).await;
    }
}

/// Returns the folder of a run in the runs bucket.
pub fn folder_of(execution: &str) -> String {
    let name = execution_name(execution);
    format!("runs/{}", Run::from_execution(execution).map_or_else(|| name.to_owned(), |run| run.name))
}

/// Reads the construct paths of the run's resources. Returns none if the document cannot be read.
async fn read_constructs(client: &Client, folder: &str) -> Constructs {
    let document = client.document(&format!("{folder}/constructs.json")).await.ok().flatten();
    document.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}

/// Reads what a run has left in the runs bucket.
pub async fn read_result(client: &Client, folder: &str, outcome: &cdkd_client::Outcome) -> Ended {
    // The output of the execution does not contain the plan and the result. Its fields `plan` and `result` are their S3
    // keys.
    let output: OutputView = view(&outcome.output);
    let read = async |key: &str| client.document(key).await.ok().flatten();
    let plan = match &output.plan {
        Some(key) => read(key).await.map(|text| String::from_utf8_lossy(&text).into_owned()),
        None => None,
    };
    let key = output.result.unwrap_or_else(|| format!("{folder}/result.json"));
    let result = read(&key).await.and_then(|text| serde_json::from_slice(&text).ok());
    let mut ended = Ended::new(result.unwrap_or_else(|| outcome.output.clone()), plan, outcome.error.clone());
    if let Some(error) = &mut ended.error {
        cancel::name_canceller(client, folder.trim_start_matches("runs/"), error).await;
    }
    Ended { retains_all: outcome.input["retainAll"] == true, ..ended }
}

/// Reads how long steps took in earlier runs.
async fn read_estimates(client: Client) -> Estimates {
    let runs = client.executions(Machine::Deploy, RUNS_FOR_ESTIMATES).await.unwrap_or_default();
    let mut results = Vec::new();
    for run in runs.iter().filter(|run| !run.is_at_work()) {
        let document = client.document(&format!("runs/{}/result.json", run.name())).await.ok().flatten();
        results.extend(document.and_then(|text| serde_json::from_slice(&text).ok()));
    }
    Estimates::from_results(&results)
}

/// Returns the document `run.json` of a run, once it has selected its stacks.
async fn config_of_run(client: &Client, folder: &str) -> Result<Option<Value>> {
    let document = client.document(&format!("{folder}/run.json")).await?;
    Ok(document.and_then(|text| serde_json::from_slice(&text).ok()))
}

/// Returns the stacks that `run.json` lists. It groups them into levels by their dependencies.
fn stacks_in(config: &Value) -> Option<Vec<StackOfLevel>> {
    Vec::<Vec<StackOfLevel>>::deserialize(&config["levels"]).ok().map(|levels| levels.concat())
}

/// Returns the stacks of a run, once it has selected them.
pub async fn stacks_of_run(client: &Client, folder: &str) -> Result<Option<Vec<StackOfLevel>>> {
    Ok(config_of_run(client, folder).await?.as_ref().and_then(stacks_in))
}

/// Returns the rollback alarms in `run.json`, or `None` if it has none. A dry run monitors no alarms.
fn watched_alarms(config: &Value) -> Option<RollbackTriggers> {
    if config["run"]["dryRun"] == true {
        return None;
    }
    RollbackTriggers::deserialize(&config["task"]["deploy"]["review"]["triggers"]).ok()
}

/// Returns a note that the deploy will monitor its alarms after its last step, if it will.
fn note_on_alarms(config: &Value) -> Option<String> {
    let minutes = watched_alarms(config)?.monitoring_time_minutes;
    let time = format_duration(Duration::from_mins(minutes.into()));
    (minutes > 0)
        .then(|| format!("after making its changes, the deploy monitors its rollback alarms for {time}"))
}

/// Returns the warnings in `prepared.json`, or `None` until the run has written that document. For a run with rollback
/// alarms, the warnings name the changes that an alarm cannot roll back.
async fn warnings_of_plan(client: &Client, folder: &str) -> Result<Option<Vec<String>>> {
    let Some(document) = client.document(&format!("{folder}/prepared.json")).await? else { return Ok(None) };
    let stacks = serde_json::from_slice::<Prepared>(&document).map(|prepared| prepared.stacks);
    let warnings = stacks.unwrap_or_default().into_values().flat_map(|stack| stack.warnings);
    Ok(Some(warnings.map(|warning| format!("warning: {warning}")).collect()))
}

/// Returns a line for each step of a finished run, for `logs`. A stopped run may have its steps only in `progress.json`.
pub async fn steps_of_ended(
    client: &Client,
    folder: &str,
    ended: &Ended,
    terminal: &Terminal,
) -> Vec<String> {
    let mut run_display = RunDisplay::default();
    let progress = read_progress(client, folder, &mut run_display).await.unwrap_or_default();
    run_display.read_deleted_paths_of_result(client, folder, &ended.view.stacks).await;
    // `logs` prints these lines as its result. Results and progress each have their own setting for colors.
    let terminal = &terminal.with_style_of_results();
    let mut lines = run_display.remaining_lines(&ended.view.stacks, terminal);
    if ended.error.is_some() {
        for (stack, progress) in &progress {
            let step_lines = run_display.new_step_lines(stack, &progress.ended, &progress.failed, terminal);
            lines.extend(step_lines.into_iter().map(|line| line.text));
        }
    }
    lines
}

/// Returns the `progress.json` of each stack that has one, with the stack as `name/region`.
///
/// The function also reads what `run_display` still lacks in order to print the progress: the list of stacks, the
/// construct paths, and the notes about rollback alarms.
async fn read_progress(
    client: &Client,
    folder: &str,
    run_display: &mut RunDisplay,
) -> Result<Vec<(String, Progress)>> {
    let RunDisplay { stacks, constructs, unprinted_notes, has_unread_alarm_warnings, .. } = run_display;
    if stacks.is_none() {
        // The run writes `run.json` only once it has selected its stacks. This function is called at each poll, so it
        // tries again until `stacks` is known.
        let config = config_of_run(client, folder).await?;
        unprinted_notes.extend(config.as_ref().and_then(note_on_alarms));
        *has_unread_alarm_warnings = config.as_ref().and_then(watched_alarms).is_some();
        let selected_stacks = config.as_ref().and_then(stacks_in);
        if selected_stacks.is_some() {
            constructs.stacks.extend(read_constructs(client, folder).await.stacks);
        }
        *stacks = selected_stacks
            .map(|listed| listed.iter().map(|stack| format!("{}/{}", stack.stack, stack.region)).collect());
    }
    if *has_unread_alarm_warnings && let Some(warnings) = warnings_of_plan(client, folder).await? {
        unprinted_notes.extend(warnings);
        *has_unread_alarm_warnings = false;
    }

    let mut progress_of_stacks = Vec::<(String, Progress)>::new();
    for stack in stacks.iter().flatten() {
        let document = client.document(&format!("{folder}/{stack}/progress.json")).await?;
        if let Some(text) = document
            && let Ok(progress) = serde_json::from_slice(&text)
        {
            progress_of_stacks.push((stack.clone(), progress));
        }
    }

    // A deleted resource is no longer in the template, so its construct path has to come from the plan.
    for (stack, progress) in &progress_of_stacks {
        let running = progress.running.iter().filter(|step| step.operation == Some(Work::Delete));
        let mut deleted = deleted_ids(&progress.ended, &progress.failed);
        deleted.extend(running.map(|step| step.address.as_str()));
        run_display.read_deleted_paths(client, folder, stack, &deleted).await;
    }
    Ok(progress_of_stacks)
}

/// Returns the logical ids of the resources that these steps have deleted, or have failed to delete.
fn deleted_ids<'s>(done: &'s [DoneStep], failed: &'s [DoneStep]) -> Vec<&'s str> {
    let deletes = done.iter().chain(failed).filter(|step| step.operation == Work::Delete);
    deletes.map(|step| step.logical_id.as_str()).collect()
}

/// Identifies a step. A resource can have several steps in one run, which start at different times.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct StepKey {
    stack: String,
    logical_id: String,
    started: Timestamp,
}

/// Identifies the announcement of a slow step. For example, a step first waits for AWS to finish the change of a
/// cancelled deploy (`awaits_service`), and then makes a slow change of its own. Each phase is announced once.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SlowStepKey {
    step: StepKey,
    awaits_service: bool,
}

/// The line that reports the end of a step.
struct StepLine {
    ended_at: Timestamp,
    text: String,
}

/// What is known about a run so far, and what was printed of it. All fields name a stack as `name/region`.
#[derive(Default)]
struct RunDisplay {
    /// The short id of the run, for the command `cancel` that a slow step suggests.
    run: String,
    /// The line with the id of the run, until it is printed.
    heading: Option<String>,
    /// The stacks of the run, or `None` until `run.json` is read. `name/region` is also the subfolder of a stack.
    stacks: Option<Vec<String>>,
    /// Notes about the whole run that are not printed yet.
    unprinted_notes: Vec<String>,
    /// Whether the run has rollback alarms, and the warnings in its `prepared.json` have not been read yet.
    has_unread_alarm_warnings: bool,
    /// The latest `progress.json` of each stack.
    progress: BTreeMap<String, Progress>,
    estimates: Estimates,
    /// The construct paths of the resources. Its method `name` returns the logical id if it knows no path.
    constructs: Constructs,
    /// The latest reason why this run waits in line, or `None` if it was never seen waiting.
    last_wait_notice: Option<WaitNotice>,
    /// The stacks whose plans were read for the construct paths of deleted resources.
    stacks_with_read_plan: BTreeSet<String>,
    /// The steps whose end was printed.
    printed_steps: BTreeSet<StepKey>,
    /// The steps that were announced as slow.
    announced_slow_steps: BTreeSet<SlowStepKey>,
    /// The resources that the run has replaced, as stack and logical id.
    replaced_resources: BTreeSet<(String, String)>,
    /// The stacks whose end was seen.
    ended_stacks: BTreeSet<String>,
}

impl RunDisplay {
    fn print_heading(&mut self, terminal: &Terminal) {
        if let Some(heading) = self.heading.take() {
            terminal.note(&terminal.paint(Color::Gray, &heading));
        }
    }

    /// Adds a note that says why the run is waiting in the queue, if the reason has changed.
    async fn add_wait_note_if_changed(&mut self, client: &Client, folder: &str) {
        let Ok(Some(document)) = client.document(&format!("{folder}/{}", WaitNotice::NAME)).await else {
            return;
        };
        let Ok(notice) = WaitNotice::decode(&document) else { return };

        if self.last_wait_notice.as_ref() != Some(&notice) {
            self.unprinted_notes.push(format!("waiting in line: {}", notice.reason));
            self.last_wait_notice = Some(notice);
        }
    }

    /// Prints the steps of stacks that were too quick to report progress, and announces each stack that is deployed
    /// before the others. It does nothing for a run of one stack.
    async fn show_ended_stacks(&mut self, client: &Client, folder: &str, terminal: &Terminal) {
        let stacks = self.stacks.clone().filter(|stacks| stacks.len() > 1).unwrap_or_default();

        for stack in stacks {
            if self.ended_stacks.contains(&stack) {
                continue;
            }
            let read =
                async |name: &str| client.document(&format!("{folder}/{stack}/{name}")).await.ok().flatten();

            if let Some(ended) = read(StackEnded::NAME).await.and_then(|text| StackEnded::decode(&text).ok())
            {
                self.print_steps(client, folder, &stack, &ended.report.steps, &ended.report.failed, terminal)
                    .await;
                if ended.summary.outcome == Outcome::Deployed {
                    terminal.row(&format!(
                        "{}  {}",
                        stack_name_without_region(&stack),
                        terminal.paint(Color::Green, "is live")
                    ));
                }
                self.ended_stacks.insert(stack);
            } else if let Some(done) = read(&Done::name(0)).await.and_then(|text| Done::decode(&text).ok()) {
                // The stack has not ended, but the first invocation of `provision` has, and has written its steps.
                self.print_steps(client, folder, &stack, &done.steps, &done.failed, terminal).await;
            }
        }
    }

    async fn print_steps(
        &mut self,
        client: &Client,
        folder: &str,
        stack: &str,
        done: &[DoneStep],
        failed: &[DoneStep],
        terminal: &Terminal,
    ) {
        self.read_deleted_paths(client, folder, stack, &deleted_ids(done, failed)).await;
        if !done.is_empty() || !failed.is_empty() {
            self.print_heading(terminal);
        }
        for line in self.new_step_lines(stack, done, failed, terminal) {
            terminal.row(&line.text);
        }
    }

    /// Reads the construct paths of deleted resources from the plan of their stack. A plan is large, so it is read only if a path
    /// is missing, and only once.
    async fn read_deleted_paths(&mut self, client: &Client, folder: &str, stack: &str, ids: &[&str]) {
        // `name` returns the logical id itself for a resource whose path is unknown.
        let lacks_path = ids.iter().any(|id| self.constructs.name(stack, id) == *id);
        // If the run has no construct paths at all, as with templates that CDK has not written, the plan is not read.
        let has_construct_paths = !self.constructs.stacks.is_empty();
        if !lacks_path || !has_construct_paths || self.stacks_with_read_plan.contains(stack) {
            return;
        }
        let document = client.document(&format!("{folder}/{stack}/plan.json")).await.ok().flatten();
        let plan: PlanView = document.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default();
        self.constructs.add_paths(stack, plan.deleted_paths);
        // `follow_as` drops this future when the run ends, possibly during the read above, and then asks for the paths
        // again. So the plan is marked as read only now.
        self.stacks_with_read_plan.insert(stack.to_owned());
    }

    /// Calls [`Self::read_deleted_paths`] for each stack in `result.json`.
    async fn read_deleted_paths_of_result(&mut self, client: &Client, folder: &str, stacks: &[StackResult]) {
        for StackResult { summary, steps, failed, .. } in stacks {
            let stack = format!("{}/{}", summary.stack, summary.region);
            let deleted = deleted_ids(steps.as_deref().unwrap_or_default(), failed);
            self.read_deleted_paths(client, folder, &stack, &deleted).await;
        }
    }

    /// Prints what is new in the `progress.json` of a stack, and keeps the document for the live display.
    fn print_and_keep_progress(&mut self, stack: &str, progress: Progress, terminal: &Terminal) {
        for line in self.new_progress_lines(stack, &progress, now(), terminal) {
            terminal.row(&line);
        }
        self.progress.insert(stack.to_owned(), progress);
    }

    /// Returns a line for each step that has ended since the last call. Without a live display, it also returns a line for each slow step.
    fn new_progress_lines(
        &mut self,
        stack: &str,
        progress: &Progress,
        now: Timestamp,
        terminal: &Terminal,
    ) -> Vec<String> {
        let ended = self.new_step_lines(stack, &progress.ended, &progress.failed, terminal);
        let mut lines: Vec<String> = ended.into_iter().map(|line| line.text).collect();
        if terminal.has_live_display() {
            return lines;
        }

        for step in &progress.running {
            let is_slow = step.awaits_service || now.since(step.started) > SLOW_STEP_THRESHOLD;
            if !is_slow {
                continue;
            }
            let key = StepKey {
                stack: stack.to_owned(),
                logical_id: step.address.to_string(),
                started: step.started,
            };
            let is_new = self
                .announced_slow_steps
                .insert(SlowStepKey { step: key, awaits_service: step.awaits_service });
            if is_new {
                lines.push(self.slow_step_line(stack, step));
            }
        }
        lines
    }

    /// Says that a step is still in progress, and what it waits for or how long it usually takes.
    fn slow_step_line(&self, stack: &str, step: &RunningStep) -> String {
        let usual_duration = self.estimates.expected_duration(step.type_name.as_deref(), step.operation);
        let outlook = match reason_for_waiting(step, &self.run) {
            Some(reason) => reason,
            None if usual_duration > SLOW_STEP_THRESHOLD => {
                format!("takes about {}", format_duration(usual_duration))
            }
            None => "takes longer than usual".to_owned(),
        };

        let name = stack_name_without_region(stack);
        let resource = self.constructs.name(stack, &step.address);
        let type_suffix = step.type_name.as_ref().map(|name| format!(" ({name})")).unwrap_or_default();
        format!("{name}  working on {resource}{type_suffix}, which {outlook}")
    }

    /// Returns a line for each of these steps that was not printed yet, with the time of its end, and marks the steps as printed.
    fn new_step_lines(
        &mut self,
        stack: &str,
        done: &[DoneStep],
        failed: &[DoneStep],
        terminal: &Terminal,
    ) -> Vec<StepLine> {
        let steps = done.iter().map(|step| (step, false)).chain(failed.iter().map(|step| (step, true)));
        let mut steps: Vec<(&DoneStep, bool)> = steps.collect();
        steps.sort_by_key(|(step, _)| step.ended_at());

        let mut lines = Vec::new();
        for (step, has_failed) in steps {
            let key = StepKey {
                stack: stack.to_owned(),
                logical_id: step.logical_id.clone(),
                started: step.started_at(),
            };
            let is_new = self.printed_steps.insert(key);
            if !is_new {
                continue;
            }

            let mut resource = self.constructs.name(stack, &step.logical_id).to_owned();
            let resource_key = (stack.to_owned(), step.logical_id.clone());
            if step.operation == Work::Replace {
                self.replaced_resources.insert(resource_key);
            } else if step.operation == Work::Delete && self.replaced_resources.contains(&resource_key) {
                // A delete that follows a replacement removes the old resource, or the new one in a rollback.
                resource.push_str(" (the unused copy)");
            }

            let stack_name = stack_name_without_region(stack);
            if let Some(text) = ended_step_line(stack_name, &resource, step, has_failed, terminal) {
                lines.push(StepLine { ended_at: step.ended_at(), text });
            }
        }
        lines
    }

    /// Returns the lines for the remaining steps of the stacks in `result.json`, in the order in which they have ended.
    fn remaining_lines(&mut self, stacks: &[StackResult], terminal: &Terminal) -> Vec<String> {
        let mut lines = Vec::new();
        for StackResult { summary, steps, failed, .. } in stacks {
            let stack_with_region = format!("{}/{}", summary.stack, summary.region);
            lines.extend(self.new_step_lines(
                &stack_with_region,
                steps.as_deref().unwrap_or_default(),
                failed,
                terminal,
            ));
        }
        lines.sort_by_key(|line| line.ended_at);
        lines.into_iter().map(|line| line.text).collect()
    }

    /// Returns the live display: the steps in progress, oldest first, and a last line with the overall progress.
    fn live_display(&self, elapsed: Duration, terminal: &Terminal) -> String {
        let now = now();
        let steps = self
            .progress
            .iter()
            .flat_map(|(stack, progress)| progress.running.iter().map(move |step| (stack, step)));
        let mut running: Vec<_> = steps.collect();
        running.sort_by_key(|(_, step)| step.started);

        let shown_steps = running.iter().take(MAX_SHOWN_STEPS);
        let rows: Vec<Vec<String>> =
            shown_steps.map(|(stack, step)| self.running_step_row(stack, step, now)).collect();
        let others = match running.len().saturating_sub(MAX_SHOWN_STEPS) {
            0 => String::new(),
            count => format!("  and {count} more\n"),
        };
        table(&rows) + &others + &terminal.paint(Color::Gray, &self.overall_progress(elapsed, now))
    }

    /// Returns the cells of a step in the live display. The first one is empty, which indents the row.
    fn running_step_row(&self, stack: &str, step: &RunningStep, now: Timestamp) -> Vec<String> {
        let type_name = step.type_name.as_deref();
        let expected = self.estimates.expected_duration(type_name, step.operation);
        let took = now.since(step.started);
        let time = if expected >= MIN_SHOWN_ESTIMATE {
            format!("{} of about {}", format_duration(took), format_duration(expected))
        } else {
            format_duration(took)
        };
        let doing = step.operation.and_then(verb_forms).map_or("working on", |verb| verb.progressive);

        let name = self.constructs.name(stack, &step.address);
        let mut resource = format!("{name}  {}", type_name.unwrap_or_default());
        // A wait for an earlier change in AWS is explained at once. Any other wait, such as for the handler of a custom
        // resource, is normal, and is explained only when the step is overdue.
        let is_overdue = took > expected.max(SHORTEST_OVERDUE_STEP);
        if (step.awaits_service || is_overdue)
            && let Some(reason) = reason_for_waiting(step, &self.run)
        {
            resource = format!("{resource}  {reason}");
        }
        vec![String::new(), doing.to_owned(), time, resource]
    }

    /// Says how many steps of all stacks are done, and how long the slowest stack may still take.
    fn overall_progress(&self, elapsed: Duration, now: Timestamp) -> String {
        let done: usize = self.progress.values().map(|progress| progress.done).sum();
        let left: usize = self.progress.values().map(|progress| progress.left).sum();
        let total = done + left;
        if total == 0 {
            return format!("running for {}", format_duration(elapsed));
        }

        let estimates_by_stack =
            self.progress.values().map(|progress| self.estimates.time_left(progress, now));
        let time_left = estimates_by_stack.max().unwrap_or_default();
        let outlook = if time_left >= MIN_SHOWN_ESTIMATE {
            format!(", about {} left", format_duration(time_left))
        } else {
            String::new()
        };
        format!("{done} of {total} steps done after {}{outlook}", format_duration(elapsed))
    }
}

/// Says what a step waits for, if no estimate can tell when it ends.
fn reason_for_waiting(step: &RunningStep, run: &str) -> Option<String> {
    if step.awaits_service {
        return Some("waits for AWS to finish a change that cannot be cancelled".to_owned());
    }
    // This is the time limit for the handler of a custom resource.
    if let Some(deadline) = step.deadline {
        return Some(format!(
            "waits for its handler to respond, at most until {}; to cancel instead of waiting, run {}",
            format_time(deadline),
            NextCommand::cancel(run)
        ));
    }
    // `Recover` completes a call that an earlier run had sent. A step without a planned operation is described in the
    // same way.
    matches!(step.operation, None | Some(Work::Recover))
        .then(|| "waits for AWS to finish an earlier request".to_owned())
}

pub fn now() -> Timestamp {
    Timestamp::EPOCH + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns the name of a stack from `name/region`.
fn stack_name_without_region(stack: &str) -> &str {
    stack.split('/').next().unwrap_or(stack)
}

/// The forms of a verb, such as "created", "create" and "creating".
struct VerbForms {
    past: &'static str,
    present: &'static str,
    progressive: &'static str,
}

/// Returns the verb for an operation. Operations that change only the state record have none.
const fn verb_forms(operation: Work) -> Option<VerbForms> {
    let (past, present, progressive) = match operation {
        Work::Create => ("created", "create", "creating"),
        Work::Adopt => ("adopted", "adopt", "adopting"),
        Work::Update => ("updated", "update", "updating"),
        Work::Replace => ("replaced", "replace", "replacing"),
        Work::Delete => ("deleted", "delete", "deleting"),
        Work::Restore => ("restored", "restore", "restoring"),
        Work::Recover => ("finished", "finish", "finishing"),
        Work::Note | Work::Retain => return None,
    };
    Some(VerbForms { past, present, progressive })
}

/// Says in a line what a step has done. Returns `None` if it has only changed the record.
fn ended_step_line(
    stack: &str,
    resource: &str,
    step: &DoneStep,
    has_failed: bool,
    terminal: &Terminal,
) -> Option<String> {
    let VerbForms { past, present, .. } = verb_forms(step.operation)?;
    // The fixed-width columns come first, because rows are printed one at a time and cannot be aligned afterwards.
    let colored_verb = if has_failed {
        terminal.paint(Color::Red, &format!("could not {present}"))
    } else {
        terminal.paint(Color::Green, &format!("{past:8}"))
    };
    let type_name = terminal.paint(Color::Gray, step.type_name.as_deref().unwrap_or_default());
    let took = if step.milliseconds < 10_000 {
        format!("{}.{} s", step.milliseconds / 1000, step.milliseconds % 1000 / 100)
    } else {
        format_duration(step.duration())
    };
    Some(format!("{stack}  {colored_verb}  {took:>6}  {resource}  {type_name}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn step(id: &str, operation: &str, started: i64, milliseconds: i64) -> Value {
        json!({
            "logicalId": id, "operation": operation, "type": "AWS::SQS::Queue", "physicalId": id, "started": started,
            "milliseconds": milliseconds,
        })
    }

    #[test]
    fn each_step_is_told_once() {
        let mut view = RunDisplay::default();
        let plain = Terminal::plain();
        let progress = |document: Value| serde_json::from_value::<Progress>(document).unwrap();
        let running = json!([{ "logicalId": "Db", "type": "AWS::RDS::DBInstance", "operation": "create", "since": "", "started": 0 }]);
        let first = progress(json!({
            "execution": "e", "done": 2, "left": 1, "running": running, "waiting": [],
            "ended": [step("B", "create", 5, 1250), step("A", "note", 4, 1)], "failed": [step("C", "update", 6, 61_000)],
        }));
        let told = [
            "Web  created    1.2 s  B  AWS::SQS::Queue",
            "Web  could not update  1 min 1 s  C  AWS::SQS::Queue",
        ];
        assert_eq!(
            view.new_progress_lines("Web/eu-west-1", &first, Timestamp::from_millis(1000), &plain),
            told
        );
        let long = ["Web  working on Db (AWS::RDS::DBInstance), which takes about 5 min 39 s"];
        assert_eq!(
            view.new_progress_lines("Web/eu-west-1", &first, Timestamp::from_millis(30_000), &plain),
            long
        );
        assert_eq!(
            view.new_progress_lines("Web/eu-west-1", &first, Timestamp::from_millis(60_000), &plain),
            [""; 0]
        );

        let stacks = json!([
            {"stack": "Net", "region": "eu-west-1", "outcome": "deployed", "steps": [step("E", "delete", 90, 80)]},
            {"stack": "Web", "region": "eu-west-1", "outcome": "deployed", "steps": [step("B", "create", 5, 1250), step("D", "delete", 9, 80)]},
        ]);
        let told = ["Web  deleted    0.0 s  D  AWS::SQS::Queue", "Net  deleted    0.0 s  E  AWS::SQS::Queue"];
        assert_eq!(
            view.remaining_lines(&serde_json::from_value::<Vec<StackResult>>(stacks).unwrap(), &plain),
            told
        );

        view.progress.insert("Web/eu-west-1".to_owned(), first);
        let shown = view.live_display(Duration::from_secs(62), &plain);
        assert!(shown.contains("  Db  AWS::RDS::DBInstance\n"), "{shown}");
        assert!(shown.ends_with("2 of 3 steps done after 1 min 2 s"), "{shown}");
    }
}
