//! `cancel` ends a deploy or destroy that is in progress.
//!
//! A deploy that has begun is asked to roll back its unfinished stacks. A destroy, or a deploy that has not locked its
//! stacks yet, is simply stopped. The command waits for the end, and then offers to roll back the stacks that had
//! already finished.
//!
//! The *target* is the argument of the command, which names a run or one of its stacks. The *way back* is the command
//! that undoes the finished stacks: a rollback, or a destroy if the deploy has created them.

use cdkd_client::{Client, Error, Execution, Machine, Result};
use cdkd_core::error::Cause;
use cdkd_core::references::abridged;
use cdkd_core::run::cancellation;
use cdkd_core::run::documents::result::{Outcome, StackSummary};
use cdkd_core::run::rollback::way_back::WayBack;
use cdkd_core::text::one_line;
use cdkd_core::{Code, NextCommand};
use clap::Args;
use serde_json::json;

use crate::account::connect;
use crate::config::Config;
use crate::deploy::rollback::Rollback;
use crate::deployed::Deployed;
use crate::screen::follow::{Ended, folder_of, follow_as_onlooker, stacks_of_run};
use crate::screen::leave::has_begun;
use crate::screen::terminal::Terminal;
use crate::screen::{print, show};

/// Tells the user how long a cancellation may take. `docs/reference/limitations.md` has the time limits.
const DURATION_NOTICE: &str = "The rollback usually starts within seconds. An operation that AWS cannot abort has to finish first: \
    that takes up to an hour for a custom resource in CloudFormation, and has no limit for other resources, such as a \
    database. Ctrl-C only stops waiting; the deploy is still cancelled.";

#[derive(Args)]
pub struct Cancel {
    /// The deploy or destroy: its run id or a prefix of that, its execution ARN, or one of its stacks. Optional if only one is
    /// in progress
    #[arg(value_name = "RUN | STACK")]
    pub target: Option<String>,
}

/// A deploy or destroy that has not ended.
struct ActiveRun {
    execution: Execution,
    stacks: Vec<String>,
    started_by: String,
    /// Whether it has locked its stacks. It has changed nothing before that.
    has_begun: bool,
}

/// How the user's target matches a run, from the best match to the weakest. So if one deploy of `Api` is at work and
/// another waits in line, `cancel Api` chooses the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TargetMatch {
    ArnOrRunId,
    /// The target is a stack of a run that has begun.
    LockedStack,
    /// The target is a stack of a run that has not locked its stacks yet, for example because it waits in line.
    AwaitedStack,
    PrefixOfRunId,
}

impl ActiveRun {
    fn short_name(&self) -> &str {
        show::short_run_id(self.execution.name())
    }

    /// Whether `name` is the ARN, the run id or the short id of this run. Unlike `match_with`, it accepts no other
    /// prefix and no stack.
    fn is_called(&self, name: &str) -> bool {
        self.execution.arn == name || self.execution.name() == name || self.short_name() == name
    }

    /// Returns how the user's target matches this run, or `None` if it does not. `stack` is the target resolved to a
    /// stack name, if it is one.
    fn match_with(&self, target: &str, stack: Option<&str>) -> Option<TargetMatch> {
        if self.execution.arn == target || self.execution.name() == target {
            return Some(TargetMatch::ArnOrRunId);
        }
        if self.stacks.iter().any(|name| Some(name.as_str()) == stack) {
            return Some(if self.has_begun { TargetMatch::LockedStack } else { TargetMatch::AwaitedStack });
        }
        if !target.is_empty() && self.execution.name().starts_with(target) {
            return Some(TargetMatch::PrefixOfRunId);
        }
        None
    }

    fn describe(&self) -> String {
        let kind = if self.execution.machine == Machine::Destroy { "destroy" } else { "deploy" };
        let stacks = if self.stacks.is_empty() { "an app".to_owned() } else { self.stacks.join(", ") };
        let not_begun_suffix = if self.has_begun { "" } else { ", not begun" };
        format!("`{}` ({kind} of {stacks}{not_begun_suffix})", self.short_name())
    }

    /// Whether the run is stopped instead of cancelled, because it has nothing to roll back.
    fn has_nothing_to_roll_back(&self) -> bool {
        !self.has_begun || self.execution.machine == Machine::Destroy
    }
}

impl Cancel {
    pub async fn run(self, config: &Config, terminal: &Terminal) -> Result<()> {
        let client = connect(config, terminal).await?;
        let runs = active_runs(&client).await?;

        let deployed = Deployed { client: &client, config, terminal };
        let stack = self.target_as_stack(&runs, deployed).await?;
        let Some(run) = choose(runs, self.target.as_deref(), stack.as_deref())? else {
            return Err(Box::pin(self.nothing_in_progress(deployed)).await);
        };
        if config.print {
            print::command(config, terminal, &aws_command(&client, &run));
            return Ok(());
        }

        // Without a target, the only run in progress was chosen, and that may not be the one that the user means.
        let is_started_by_other = run.started_by != show::caller_name(&client.caller);
        let asks_first = self.target.is_none() && is_started_by_other && terminal.can_ask();
        if asks_first
            && !terminal.confirm(&format!("Cancel {}, which someone else started?", run.describe()))?
        {
            return Ok(());
        }

        terminal.note(&format!("cancelling {}", run.describe()));
        if !run.has_nothing_to_roll_back() {
            terminal.note(DURATION_NOTICE);
        }
        cancel_or_stop(&client, &run).await?;

        let ended = Box::pin(follow_as_onlooker(&client, &run.execution.arn, terminal)).await?;
        // After the question above, the rollback command is only printed, so that the user is not asked twice.
        let terminal = &if asks_first { terminal.without_questions() } else { terminal.clone() };
        Box::pin(report_result(&client, &run, ended, config, terminal)).await
    }

    /// Resolves a target such as `Dev/Api` to the stack's name in AWS. That may synthesize the app, which is slow. So
    /// this returns `None` at once if no run is in progress, or if the target is the id or the ARN of a run.
    async fn target_as_stack(&self, runs: &[ActiveRun], deployed: Deployed<'_>) -> Result<Option<String>> {
        let Some(target) = &self.target else { return Ok(None) };
        if runs.is_empty() || runs.iter().any(|run| run.is_called(target)) {
            return Ok(None);
        }
        let (stack, _region) = deployed.name().await?;
        Ok(Some(stack))
    }

    /// Returns the error for a target that is not running. The hint suggests a rollback only if the target is a
    /// deployed stack. A rollback without a stack's name might undo the deploy of another stack.
    async fn nothing_in_progress(&self, deployed: Deployed<'_>) -> Error {
        let mut hint = format!("{} lists the newest runs", NextCommand::runs());
        let Some(target) = &self.target else {
            return Error::with_code(Code::InvalidInput, "no deploy or destroy is in progress").hint(hint);
        };

        // By default, the stack with the construct path `Dev/Api` has the name `Dev-Api`.
        let stack_name = target.replace('/', "-");
        if let Ok(key) =
            deployed.client.find_stack(&stack_name, deployed.config.region_on_command_line()).await
        {
            hint = format!(
                "{hint}, and {} undoes the last deploy of {}",
                NextCommand::rollback([&key]),
                key.stack
            );
        }
        Error::with_code(Code::InvalidInput, format!("no deploy or destroy of `{target}` is in progress"))
            .hint(hint)
    }
}

/// Ends a run. `Client::cancel` writes a marker to S3, which makes a deploy roll back. `Client::stop` aborts the
/// execution in Step Functions, without a rollback.
async fn cancel_or_stop(client: &Client, run: &ActiveRun) -> Result<()> {
    let execution_arn = &run.execution.arn;
    // A deploy that has not begun gets the marker, and is stopped as well. So it ends even if the marker fails.
    if run.execution.machine == Machine::Deploy {
        let cancelled = client.cancel(execution_arn).await;
        if run.has_begun {
            cancelled?;
        }
    }
    if run.has_nothing_to_roll_back() {
        client.stop(execution_arn).await?;
    }
    Ok(())
}

/// Adds to the error of a cancelled run who cancelled it. The run itself only knows that it was cancelled.
pub async fn name_canceller(client: &Client, run: &str, error: &mut Error) {
    let anonymous_error = cancellation::error();
    if error.message.contains(anonymous_error.message())
        && let Ok(Some(caller)) = client.cancelled_by(run).await
    {
        let message_with_canceller = format!("{} cancelled the deploy", one_line(show::caller_name(&caller)));
        *error = Cause {
            message: error.message.replace(anonymous_error.message(), &message_with_canceller),
            ..Cause::clone(error)
        }
        .into();
    }
}

fn aws_command(client: &Client, run: &ActiveRun) -> String {
    let execution_arn = &run.execution.arn;
    if run.has_nothing_to_roll_back() {
        return format!("aws stepfunctions stop-execution --execution-arn {execution_arn}");
    }

    let (bucket, key) = client.cancellation_marker(execution_arn);
    format!("aws s3api put-object --bucket {bucket} --key {}", print::quoted(&key))
}

async fn active_runs(client: &Client) -> Result<Vec<ActiveRun>> {
    let (deploys, destroys) =
        futures::join!(client.running(Machine::Deploy), client.running(Machine::Destroy));
    let mut executions = deploys?;
    match destroys {
        // A caller from another account may have a role that can only deploy. It then sees no destroys.
        Err(error) if error.is(Code::AccessDenied) => {}
        destroys => executions.extend(destroys?),
    }

    let found = futures::future::try_join_all(
        executions.into_iter().map(|execution| read_active_run(client, execution)),
    );
    Ok(found.await?.into_iter().flatten().collect())
}

/// Reads the stacks and the starter of an execution. Returns `None` for a dry run.
async fn read_active_run(client: &Client, execution: Execution) -> Result<Option<ActiveRun>> {
    let folder = folder_of(&execution.arn);
    let (described, selected) =
        futures::try_join!(client.describe(&execution.arn), stacks_of_run(client, &folder))?;
    let input = described.input;
    if input["dryRun"] == true || input["options"]["dryRun"] == true {
        return Ok(None);
    }

    let has_begun = has_begun(client, &folder, selected.as_deref().unwrap_or_default()).await?;
    let stacks = match selected {
        Some(selected) => selected.iter().map(|stack| stack.stack.to_string()).collect(),
        // The run has not selected its stacks yet, so the names and patterns of its input stand in for them.
        None => show::items(&input["stacks"]).map(show::plain).collect(),
    };
    let started_by = input["startedBy"].as_str().unwrap_or_default().to_owned();
    Ok(Some(ActiveRun { execution, stacks, started_by, has_begun }))
}

/// Finds the running deploy or destroy that the user means. `stack` is the target resolved to a stack name, if it is
/// one.
fn choose(mut runs: Vec<ActiveRun>, target: Option<&str>, stack: Option<&str>) -> Result<Option<ActiveRun>> {
    if let Some(target) = target {
        let best_match = runs.iter().filter_map(|run| run.match_with(target, stack)).min();
        let Some(best_match) = best_match else { return Ok(None) };
        runs.retain(|run| run.match_with(target, stack) == Some(best_match));
    }

    if runs.len() > 1 {
        let names: Vec<String> = runs.iter().map(ActiveRun::describe).collect();
        let message = format!(
            "several runs are in progress, and only one can be cancelled at a time: {}",
            names.join(", ")
        );
        let commands: Vec<String> =
            runs.iter().map(|run| NextCommand::cancel(run.short_name()).to_string()).collect();
        return Err(Error::with_code(Code::InvalidInput, message)
            .hint(format!("name one of them: {}", commands.join(" or "))));
    }
    Ok(runs.pop())
}

/// Returns how to undo the stacks that had finished before a deploy was cancelled: by a rollback, or by a destroy if
/// the deploy has created all of them.
async fn way_back(client: &Client, run: &ActiveRun, ended: &Ended) -> Option<WayBack> {
    let detail = ended.error.as_ref().and_then(|error| error.details.get(WayBack::DETAIL));
    if let Some(way_back) = detail.and_then(|detail| serde_json::from_value(detail.clone()).ok()) {
        return Some(show::way_back_with_short_run_id(way_back));
    }

    // A deploy that has succeeded has no error, so the history has to tell whether it was the first deploy of its
    // stacks.
    if ended.error.is_none()
        && let Ok(Some(way_back)) = client.way_back_from(run.execution.name()).await
    {
        return Some(show::way_back_with_short_run_id(way_back));
    }

    // Both sources may be missing: an earlier version of cdkd puts no way back into the error, and the caller may not
    // be allowed to read the history. The finished stacks are then taken from the result.
    let stacks = cancellation::stacks_to_roll_back(ended.view.stacks.iter().map(|stack| &stack.summary));
    (!stacks.is_empty()).then(|| WayBack::Rollback {
        stacks: stacks.into_iter().collect(),
        before: run.short_name().to_owned(),
    })
}

/// Prints the state in which the run has left its stacks, and how to roll back those that had finished.
async fn report_result(
    client: &Client,
    run: &ActiveRun,
    ended: Ended,
    config: &Config,
    terminal: &Terminal,
) -> Result<()> {
    let summaries: Vec<_> = ended.view.stacks.iter().map(|stack| &stack.summary).collect();
    let is_deploy = run.execution.machine == Machine::Deploy;
    let way_back = if is_deploy { way_back(client, run, &ended).await } else { None };
    if !config.json && !summaries.is_empty() {
        terminal.print(show::result(&ended, config.json, terminal).trim_end());
    }

    // A run may have begun just before it was stopped.
    let folder = folder_of(&run.execution.arn);
    let selected = stacks_of_run(client, &folder).await?.unwrap_or_default();
    let has_begun = run.has_begun || has_begun(client, &folder, &selected).await?;
    let has_failed_stack = summaries.iter().any(|summary| summary.outcome == Outcome::Failed);

    let verdict = match &ended.error {
        None => "The run had already ended, so it was not cancelled.",
        Some(_) if !has_begun => "Cancelled. The run changed nothing.",
        Some(_) if !is_deploy => {
            "Stopped. Resources that were already deleted are not restored. To delete the rest, destroy the stacks again; to \
             create the deleted ones anew, deploy."
        }
        // The deploy was not rolled back cleanly: a stack has failed, or the execution was stopped after it had
        // begun. `ABORTED` is the status that Step Functions gives a stopped execution.
        Some(error) if has_failed_stack || error.code == "ABORTED" => return Err(error.clone()),
        Some(_) => "Cancelled.",
    };
    let hint = hint_instead_of_command(&ended, way_back.as_ref());
    let rollback_command = match &way_back {
        Some(rollback @ WayBack::Rollback { .. }) => Some(rollback.command().line()),
        _ => None,
    };

    if config.json {
        let Execution { arn, .. } = &run.execution;
        let is_cancelled = ended.error.is_some();
        let mut result = json!({ "run": run.execution.name(), "execution": arn, "cancelled": is_cancelled, "stacks": summaries, "rollback": rollback_command });
        if let Some(hint) = hint {
            result["hint"] = json!(hint);
        }
        terminal.print(&format!("{result:#}"));
        return Ok(());
    }

    let offers_rollback = hint.is_none() && rollback_command.is_some();
    let outcomes = if is_deploy { outcomes_in_words(&summaries, offers_rollback) } else { String::new() };
    terminal.print(&terminal.fit_result(&format!("{verdict}{outcomes}")));
    if let Some(hint) = hint {
        terminal.print_prose(&format!("hint: {hint}"));
        return Ok(());
    }

    let (Some(command), Some(WayBack::Rollback { stacks, before })) = (rollback_command, way_back) else {
        return Ok(());
    };
    terminal.print(&terminal.with_account_flags(&command));
    if terminal.can_ask() && terminal.ask("Run it now? [y/N] ")?.to_lowercase().starts_with('y') {
        return Box::pin(Rollback::before_run(client, &Vec::from_iter(stacks), &before, config, terminal))
            .await;
    }
    Ok(())
}

/// Returns the hint that is printed if the rollback command alone would not be enough. There are two cases:
///
/// - The deploy has created its stacks, so there is no earlier deploy to return to, and the way back is a destroy.
/// - An earlier deploy did not finish, and some of its changes are still live. The error then has `incompleteRun`.
fn hint_instead_of_command(ended: &Ended, way_back: Option<&WayBack>) -> Option<String> {
    let needs_destroy = matches!(way_back, Some(WayBack::Destroy { .. }));
    match &ended.error {
        Some(error) if needs_destroy || error.details.contains_key("incompleteRun") => error.hint.clone(),
        None if needs_destroy => way_back.map(WayBack::advice),
        _ => None,
    }
}

/// Returns the sentences that say which stacks were rolled back, and which had already finished. Each begins with a
/// space. With `offers_rollback`, the last one ends in "run:", and the caller prints the command below it.
fn outcomes_in_words(summaries: &[&StackSummary], offers_rollback: bool) -> String {
    const MAX_NAMED_STACKS: usize = 10;

    let stacks_with = |outcomes: &[Outcome]| -> Vec<String> {
        let stacks = summaries.iter().filter(|summary| outcomes.contains(&summary.outcome));
        stacks.map(|summary| summary.stack.to_string()).collect()
    };
    let rolled_back = stacks_with(&[Outcome::RolledBack]);
    let finished = stacks_with(&[Outcome::Deployed, Outcome::DeletesPending, Outcome::Destroyed]);

    let mut sentences = Vec::new();
    if !rolled_back.is_empty() {
        let verb = if rolled_back.len() == 1 { "was" } else { "were" };
        sentences.push(format!(" {} {verb} rolled back.", abridged(&rolled_back, MAX_NAMED_STACKS, ", ")));
    }
    if !finished.is_empty() {
        let them = if finished.len() == 1 { "it" } else { "them" };
        let too = if rolled_back.is_empty() { "" } else { " too" };
        let sentence_end =
            if offers_rollback { format!("; to roll {them} back{too}, run:") } else { ".".to_owned() };
        sentences.push(format!(
            " {} had already finished{sentence_end}",
            abridged(&finished, MAX_NAMED_STACKS, ", ")
        ));
    } else if offers_rollback {
        sentences.push(" To return to the last complete deploy, run:".to_owned());
    }
    sentences.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(target: Option<&str>) -> Result<String> {
        let table = [("abc1", "Web", false), ("abc2", "Web", true), ("Web7", "Db", false)];
        let runs = table.map(|(name, stack, has_begun)| ActiveRun {
            execution: Execution {
                arn: format!("arn:aws:states:eu-west-1:123456789012:execution:cdkd-deploy:{name}"),
                machine: Machine::Deploy,
                status: "RUNNING".into(),
                started: 0,
                ended: None,
            },
            stacks: vec![stack.into()],
            started_by: String::new(),
            has_begun,
        });
        choose(runs.into(), target, target)
            .map(|run| run.map_or_else(|| "none".to_owned(), |run| run.short_name().to_owned()))
    }

    #[test]
    fn a_stack_means_the_run_that_works_on_it() {
        assert_eq!(chosen(Some("Web")).unwrap(), "abc2");
        assert_eq!(chosen(Some("Db")).unwrap(), "Web7");
        assert_eq!(chosen(Some("abc1")).unwrap(), "abc1");
    }

    #[test]
    fn nothing_is_guessed_among_several_runs() {
        for target in [None, Some("abc")] {
            assert!(chosen(target).unwrap_err().message.starts_with("several runs are in progress"));
        }
        assert_eq!(chosen(Some("Net")).unwrap(), "none");
    }
}
