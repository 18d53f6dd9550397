//! Reads the progress of a run, and turns it into a line for each step that has ended and a live display of the steps
//! in progress. [`RunDisplay`] remembers what was printed, so that each step appears only once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cdkd_client::{Client, Result};
use cdkd_core::NextCommand;
use cdkd_core::render::result::PlanView;
use cdkd_core::run::Document as _;
use cdkd_core::run::documents::constructs::Constructs;
use cdkd_core::run::documents::done::{Done, DoneStep, Work};
use cdkd_core::run::documents::progress::{Progress, RunningStep};
use cdkd_core::run::documents::result::{Ended as StackEnded, Outcome, StackResult};
use cdkd_core::run::queue::line::WaitNotice;
use cdkd_core::text::format_time;
use cdkd_core::timestamp::Timestamp;

use super::documents::{
    config_of_run, note_on_alarms, read_constructs, stacks_in, warnings_of_plan, watched_alarms,
};
use super::now;
use crate::screen::estimate::Estimates;
use crate::screen::terminal::{Color, Terminal, format_duration, table};

/// No step counts as overdue before it has run this long.
const SHORTEST_OVERDUE_STEP: Duration = Duration::from_secs(5);
/// How many resources in progress are shown. The others are counted.
const MAX_SHOWN_STEPS: usize = 8;
/// Without a terminal, a step is printed only when it ends, unless it takes longer than this. Some pipelines stop a job that is silent for
/// too long.
const SLOW_STEP_THRESHOLD: Duration = Duration::from_secs(20);
/// The live display leaves out an estimate that is shorter than this.
const MIN_SHOWN_ESTIMATE: Duration = Duration::from_secs(10);

/// Returns the `progress.json` of each stack that has one, with the stack as `name/region`.
///
/// The function also reads what `run_display` still lacks in order to print the progress: the list of stacks, the
/// construct paths, and the notes about rollback alarms.
pub(super) async fn read_progress(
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
pub(super) struct StepKey {
    stack: String,
    logical_id: String,
    started: Timestamp,
}

/// Identifies the announcement of a slow step. For example, a step first waits for AWS to finish the change of a
/// cancelled deploy (`awaits_service`), and then makes a slow change of its own. Each phase is announced once.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SlowStepKey {
    step: StepKey,
    awaits_service: bool,
}

/// The line that reports the end of a step.
pub(super) struct StepLine {
    ended_at: Timestamp,
    pub(super) text: String,
}

/// What is known about a run so far, and what was printed of it. All fields name a stack as `name/region`.
#[derive(Default)]
pub(super) struct RunDisplay {
    /// The short id of the run, for the command `cancel` that a slow step suggests.
    pub(super) run: String,
    /// The line with the id of the run, until it is printed.
    pub(super) heading: Option<String>,
    /// The stacks of the run, or `None` until `run.json` is read. `name/region` is also the subfolder of a stack.
    pub(super) stacks: Option<Vec<String>>,
    /// Notes about the whole run that are not printed yet.
    pub(super) unprinted_notes: Vec<String>,
    /// Whether the run has rollback alarms, and the warnings in its `prepared.json` have not been read yet.
    pub(super) has_unread_alarm_warnings: bool,
    /// The latest `progress.json` of each stack.
    pub(super) progress: BTreeMap<String, Progress>,
    pub(super) estimates: Estimates,
    /// The construct paths of the resources. Its method `name` returns the logical id if it knows no path.
    pub(super) constructs: Constructs,
    /// The latest reason why this run waits in line, or `None` if it was never seen waiting.
    pub(super) last_wait_notice: Option<WaitNotice>,
    /// The stacks whose plans were read for the construct paths of deleted resources.
    pub(super) stacks_with_read_plan: BTreeSet<String>,
    /// The steps whose end was printed.
    pub(super) printed_steps: BTreeSet<StepKey>,
    /// The steps that were announced as slow.
    pub(super) announced_slow_steps: BTreeSet<SlowStepKey>,
    /// The resources that the run has replaced, as stack and logical id.
    pub(super) replaced_resources: BTreeSet<(String, String)>,
    /// The stacks whose end was seen.
    pub(super) ended_stacks: BTreeSet<String>,
}

impl RunDisplay {
    pub(super) fn print_heading(&mut self, terminal: &Terminal) {
        if let Some(heading) = self.heading.take() {
            terminal.note(&terminal.paint(Color::Gray, &heading));
        }
    }

    /// Adds a note that says why the run is waiting in the queue, if the reason has changed.
    pub(super) async fn add_wait_note_if_changed(&mut self, client: &Client, folder: &str) {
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
    pub(super) async fn show_ended_stacks(&mut self, client: &Client, folder: &str, terminal: &Terminal) {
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
    pub(super) async fn read_deleted_paths_of_result(
        &mut self,
        client: &Client,
        folder: &str,
        stacks: &[StackResult],
    ) {
        for StackResult { summary, steps, failed, .. } in stacks {
            let stack = format!("{}/{}", summary.stack, summary.region);
            let deleted = deleted_ids(steps.as_deref().unwrap_or_default(), failed);
            self.read_deleted_paths(client, folder, &stack, &deleted).await;
        }
    }

    /// Prints what is new in the `progress.json` of a stack, and keeps the document for the live display.
    pub(super) fn print_and_keep_progress(&mut self, stack: &str, progress: Progress, terminal: &Terminal) {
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
    pub(super) fn new_step_lines(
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
    pub(super) fn remaining_lines(&mut self, stacks: &[StackResult], terminal: &Terminal) -> Vec<String> {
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
    pub(super) fn live_display(&self, elapsed: Duration, terminal: &Terminal) -> String {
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
    use serde_json::{Value, json};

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
