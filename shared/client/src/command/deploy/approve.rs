//! Gets a deploy approved, and starts it. `deploy`, `rollback` and `import` call [`deploy()`]. There are two ways:
//!
//! If no question is expected, the run starts at once with *guards* in its input, such as the approval level. It plans
//! under its own locks, and fails before any change if the plan needs an approval. So a run that waits in line
//! (`--wait-in-line`) has to queue only once.
//!
//! Otherwise, or after such a failure, the command makes a saved plan, shows it, asks, and deploys exactly that plan.
//!
//! A *concern* is a reason to ask, for example that the plan broadens IAM permissions. If a person can be asked
//! (`Approver::may_ask`), any concern leads to a question. If nobody can be asked, as in CI, the plan is refused if it
//! needs an approval at the level that the user has set.
//!
//! A saved plan is *outdated* if what it was made from has changed before it is deployed. The deploy then fails with
//! `PlanOutdated`, and `plan_and_deploy` plans again.
//!
//! A plan is the result of a dry run, so it is an `Ended` like that of any other run. `stack_plans` returns the plan of
//! each stack.

use cdkd_client::{Error, Result};
use cdkd_core::error::Cause;
use cdkd_core::input::execution::{DeployRequest, StartDeploy};
use cdkd_core::input::options::{Approval, OnDataLoss};
use cdkd_core::render::plan::without_moves;
use cdkd_core::run::documents::result::{Outcome, StackResult};
use cdkd_core::stack_plan::view::approval;
use cdkd_core::{Code, NextCommand};
use serde_json::json;

use crate::deploy::request::Request;
use crate::deploy::saved_plans;
use crate::screen::follow::Ended;
use crate::screen::show;
use crate::screen::terminal::{Terminal, is_yes};

pub const LEVELS: &str = "`never`, `any-change`, `broadening` or `destructive`";

/// How many plans may become outdated without deploying a stack, before the command gives up.
const MAX_FRUITLESS_PLANS: usize = 3;
/// The limit for all plans of one command. It is high because a chain of stacks may need a plan for each stack: the new
/// outputs of a deployed stack may outdate the plan of the next stack.
const MAX_PLANS: usize = 50;

/// A reason to ask: the deploy has reached the front of the queue once, and has to queue again.
const CONCERN_LOST_PLACE: &str = "newer deploys of the same stacks are now ahead of it in the queue, and this deploy will run after \
     them and overwrite their changes";

/// A reason to ask: the user has confirmed a different plan earlier in this command.
const CONCERN_PLAN_CHANGED: &str = "the plan changed after you approved it";

/// A reason to ask: the plan offers to move resources instead of recreating them, but the move is impossible.
const CONCERN_CANNOT_MOVE: &str =
    "some resources look renamed, but cannot be moved, so it would delete and recreate them";

/// Parses an approval level, such as the value of `--require-approval`.
pub fn parse_level(text: &str) -> std::result::Result<Approval, String> {
    serde_json::from_value(json!(text)).map_err(|_| format!("write {LEVELS}"))
}

/// The user's settings for approvals.
#[derive(Clone, Copy)]
pub struct Approver {
    /// The level from `--require-approval` or `cdk.json`.
    pub approval: Option<Approval>,
    /// Whether `--yes` has approved all changes in advance.
    pub has_yes_flag: bool,
    /// Whether an earlier deploy of this `watch` has shown that the installed version of cdkd obeys the same guards.
    /// `has_to_plan_first` then need not ask AWS again.
    pub is_installation_proven: bool,
}

/// What happened in this command before its latest plan, as far as that affects the question.
#[derive(Clone, Copy)]
struct EarlierEvents<'p> {
    /// Whether an earlier run of this command has already waited in line. The next run has to queue again, behind the
    /// deploys that have arrived in the meantime.
    has_lost_place: bool,
    /// Whether a person has confirmed an earlier plan, which has then become outdated.
    has_confirmed_other_plan: bool,
    moves: Moves<'p>,
}

impl EarlierEvents<'_> {
    /// Returns the reasons to ask about the latest plan that come from these events.
    fn concerns(self, planned: &Ended) -> Vec<String> {
        let mut concerns = Vec::new();
        if self.has_lost_place {
            concerns.push(CONCERN_LOST_PLACE.to_owned());
        }
        if self.has_confirmed_other_plan && planned.stack_plans().iter().any(|plan| plan.changes) {
            concerns.push(CONCERN_PLAN_CHANGED.to_owned());
        }
        if matches!(self.moves, Moves::Impossible) {
            concerns.push(CONCERN_CANNOT_MOVE.to_owned());
        }
        concerns
    }
}

/// A plan may offer to *move* identical resources to a new logical id or stack, instead of recreating them.
#[derive(Clone, Copy)]
enum Moves<'p> {
    NotOffered,
    /// The plan includes the moves, so one answer approves them and the other changes. The user may choose the plan
    /// `without` instead.
    Offered {
        without: &'p Ended,
    },
    /// The plan has offered moves, but a second plan with them was refused with `CannotMove`.
    Impossible,
}

/// On what grounds a plan may be deployed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Consent {
    /// Nobody was asked, because the plan needs no approval, or because `--yes` has given it.
    NotNeeded,
    /// A person has seen the plan and has answered yes.
    Confirmed,
    /// The person was shown a plan with moves, and has chosen to recreate the resources instead.
    WithoutMoves,
}

/// Deploys a request. It starts the run at once if the run can enforce the approval rules itself, and otherwise shows a
/// plan first.
pub async fn deploy(request: &mut Request, approver: Approver, terminal: &Terminal) -> Result<Ended> {
    // With `--plan`, the user has chosen a saved plan, so there is nothing to ask.
    if request.input.plan_id.is_some() {
        return request.deploy(terminal).await;
    }
    if has_to_plan_first(request, approver, terminal).await {
        return Box::pin(plan_and_deploy(request, approver, None, terminal)).await;
    }

    // If a person can be asked, this run may stop for a question, so its id is hidden until it changes something or
    // fails. Otherwise the id is printed at once, because a CI job may be killed at any time.
    let first_run_terminal =
        &if approver.may_ask(terminal) { terminal.for_tentative_run() } else { terminal.clone() };
    let guarded_input = approver.guarded_input(request, terminal);
    let ended = Box::pin(request.deploy_guarded(guarded_input, first_run_terminal)).await?;

    // The run had guards if it could stop for a question, or had to refuse something by itself.
    let is_guarded = approver.may_ask(terminal) || has_guards(request, approver);
    match &ended.error {
        // A guard has stopped the run before any change. The plan is shown, and then confirmed or refused.
        Some(refusal) if is_explained_by_plan(refusal) && changed_stacks(&ended).is_empty() => {
            Box::pin(plan_and_deploy(request, approver, Some(&ended), terminal)).await
        }
        // For example, the run has deployed `Data`, whose new outputs make `Api` do more than the checked plan allows.
        // A run that waits in line is not retried, because it would lose its place.
        Some(error) if error.is(Code::PlanOutdated) && is_guarded && !request.waits_in_line() => {
            terminal.announce(show::summary(&ended.view, terminal).trim_end());
            terminal.note(&error.message);
            Box::pin(plan_and_deploy(request, approver, Some(&ended), terminal)).await
        }
        _ => Ok(ended),
    }
}

/// Whether the run has to enforce something even if nobody is asked, such as an approval level or the refusal of data
/// loss.
fn has_guards(request: &Request, approver: Approver) -> bool {
    approver.level_without_question() != Approval::Never || needs_recent_installation(&request.input)
}

/// Whether the command has to make a plan and check it before it starts a deploy, instead of leaving the checks to the
/// run.
async fn has_to_plan_first(request: &Request, approver: Approver, terminal: &Terminal) -> bool {
    // No account may change if the plan of another one is refused.
    if request.has_other_accounts() {
        return true;
    }

    if approver.may_ask(terminal) {
        // A run that stops for a question after it has waited in line would lose its place. With `any-change`, every
        // change leads to a question. In both cases it is better to ask first.
        let expects_question = request.waits_in_line() || approver.approval == Some(Approval::AnyChange);
        // An installation that is too old to stop for a question would deploy without asking.
        return expects_question || !request.client.stops_to_ask().await;
    }

    // Nobody is asked. The command checks the plan itself only if there are guards that the installation may ignore.
    if !has_guards(request, approver) || approver.is_installation_proven {
        return false;
    }
    !request.client.obeys_guards().await
}

/// Whether a run was refused for what its plan would do, so that the user needs to see that plan.
pub fn is_explained_by_plan(error: &Error) -> bool {
    error.is(Code::ApprovalRequired) || error.is(Code::DataLossRefused) || saved_plans::is_demanded_by(error)
}

/// Plans, gets the plan approved, and deploys it, and repeats that while plans become outdated. `failed_run` is the run
/// that this command has tried first, if any.
async fn plan_and_deploy(
    request: &mut Request,
    approver: Approver,
    failed_run: Option<&Ended>,
    terminal: &Terminal,
) -> Result<Ended> {
    let mut attempts = Attempts::default();
    let mut stacks_changed_so_far = failed_run.map(changed_stacks).unwrap_or_default();

    // For example, a CI job's run has failed with `ApprovalRequired`. The plan below normally fails for the same
    // reason, and shows why. If that plan passes instead, the run's refusal is returned, so that a refused deploy never
    // goes on without a person's consent.
    let mut refusal_of_failed_run = match failed_run.and_then(|ended| ended.error.as_ref()) {
        Some(error) if !approver.may_ask(terminal) && is_explained_by_plan(error) => Some(error.clone()),
        _ => None,
    };

    let mut has_confirmed = false;
    loop {
        let earlier = EarlierEvents {
            has_lost_place: request.waits_in_line() && attempts.total > 0,
            has_confirmed_other_plan: has_confirmed,
            moves: Moves::NotOffered,
        };
        let outcome = Box::pin(approver.plan_and_approve(request, earlier, terminal)).await;
        let (planned, consent) =
            outcome.map_err(|error| with_changed_stacks(&stacks_changed_so_far, &error))?;
        // A person who has confirmed this plan is asked again if a later plan still has changes.
        has_confirmed |= consent == Consent::Confirmed && approver.may_ask(terminal);
        if let Some(refusal) = refusal_of_failed_run.take()
            && consent == Consent::NotNeeded
        {
            return Err(refusal);
        }

        // An old installation saves no plans. Without a plan id, the run has to plan again by itself.
        let Some(plan_id) = planned.plan_id() else { return request.deploy(terminal).await };
        // The deploys that are ahead in the line may outdate a saved plan. So if nobody had to confirm the plan, it is
        // not used. The run gets the guards instead, and plans again when its turn comes.
        let replans_after_waiting = consent == Consent::NotNeeded && request.waits_in_line();
        let mut ended = if replans_after_waiting {
            Box::pin(request.deploy_guarded(approver.guarded_input(request, terminal), terminal)).await?
        } else {
            Box::pin(deploy_plan(request, plan_id, terminal)).await?
        };

        if consent == Consent::Confirmed {
            remove_notices_seen_in_plan(&mut ended, &planned);
        }

        attempts.record(ended.view.stacks.iter().any(is_deployed));
        let Some(error) = &ended.error else { return Ok(ended) };
        let was_refused_after_waiting = replans_after_waiting && is_explained_by_plan(error);
        let needs_new_plan = error.is(Code::PlanOutdated) || was_refused_after_waiting;
        // Another try would queue behind newer deploys, and only a person can agree to that.
        let may_try_again = !request.waits_in_line() || approver.may_ask(terminal);
        if !needs_new_plan || !may_try_again || attempts.are_used_up() {
            return Ok(ended);
        }

        let newly_changed_stacks = changed_stacks(&ended);
        if !newly_changed_stacks.is_empty() {
            terminal.announce(show::summary(&ended.view, terminal).trim_end());
        }
        stacks_changed_so_far.extend(newly_changed_stacks);
        terminal.note(&error.message);
        terminal.note("something changed since the plan was made, so cdkd is planning again");
    }
}

impl Approver {
    /// Returns the level at which a plan is refused if nobody can be asked. It is `Never` with `--yes`, and if the user
    /// has set no level.
    pub fn level_without_question(self) -> Approval {
        if self.has_yes_flag { Approval::default() } else { self.approval.unwrap_or_default() }
    }

    /// Whether the user may be asked about a plan.
    pub fn may_ask(self, terminal: &Terminal) -> bool {
        terminal.can_ask() && !self.has_yes_flag && self.approval != Some(Approval::Never)
    }

    /// Whether the user has given neither an approval level nor `--yes`. If nobody can be asked, the deploy is then
    /// refused only if it would take a stack from the app that owns it, as when two apps both have a stack `Api`.
    const fn has_no_approval_setting(self) -> bool {
        self.approval.is_none() && !self.has_yes_flag
    }

    /// Returns the input of a run that refuses by itself whatever would need an approval.
    fn guarded_input(self, request: &Request, terminal: &Terminal) -> DeployRequest {
        let mut input = request.whole_input();
        input.keep_owners = self.has_no_approval_setting();
        input.start.options.require_approval = self.level_without_question();

        if self.may_ask(terminal) {
            // The run then also fails for everything else about which a person is asked, such as an offer to move
            // resources.
            input.stop_to_ask = true;
            input.start.options.require_approval = self.approval.unwrap_or(Approval::Broadening);
            // For a run that waits in line, `has_to_plan_first` has not checked that the installation knows
            // `stopToAsk`. An older installation would ignore that field, so data loss is refused explicitly.
            if request.waits_in_line() {
                input.start.options.on_data_loss = OnDataLoss::Refuse;
            }
        }
        input
    }

    /// Decides whether a plan may be deployed, and asks the user if that is needed and possible. Fails if it may not.
    /// The plan is shown only before a question or a refusal.
    fn approve(self, planned: &Ended, earlier: EarlierEvents<'_>, terminal: &Terminal) -> Result<Consent> {
        let show_plan = || terminal.announce_plan(&planned.plan_to_approve(terminal));
        let (predictions, certain_refusals): (Vec<_>, Vec<_>) =
            planned.refusals().into_iter().partition(is_prediction);
        // No approval helps if the deploy would certainly be refused.
        if let Some(refusal) = certain_refusals.into_iter().next() {
            show_plan();
            return Err(refusal.into());
        }

        // The installation's rule `SavedPlanStacks` may demand that a person confirms this very plan. `--yes` does not
        // satisfy it.
        let saved_plan_reason = saved_plans::reason(planned);
        if let Some(saved_plan_reason) = &saved_plan_reason
            && !saved_plans::can_be_confirmed(self.has_yes_flag, terminal)
        {
            show_plan();
            return Err(saved_plans::refusal(saved_plan_reason, NextCommand::deploy(), planned.plan_id()));
        }

        // With that rule, a person is asked even after `--require-approval never`, for which `may_ask` is false.
        let is_person_available = saved_plan_reason.is_some() || self.may_ask(terminal);
        if !is_person_available {
            let Some(reason) = self.reason_to_refuse_unasked(planned) else { return Ok(Consent::NotNeeded) };
            show_plan();
            return Err(approval_required(&reason, planned.plan_id()));
        }

        // From here on, a person can answer. The plan is deployed without a question if there is no reason to ask.
        let mut concerns = approval::concerns(planned.stack_plans(), self.approval);
        concerns.extend(saved_plan_reason);
        if !predictions.is_empty() {
            concerns.push(approval::PREDICTED_REFUSAL.to_owned());
        }
        concerns.extend(earlier.concerns(planned));
        if let Moves::Offered { without } = earlier.moves {
            show_plan();
            return ask_about_moves(planned, without, &concerns, terminal);
        }
        if concerns.is_empty() {
            return Ok(Consent::NotNeeded);
        }

        show_plan();
        announce_concerns(&concerns, terminal);
        if terminal.confirm("Deploy it?")? { Ok(Consent::Confirmed) } else { Err(not_approved()) }
    }

    /// Returns why a plan needs an approval when nobody is asked, or `None` if it needs none.
    fn reason_to_refuse_unasked(self, planned: &Ended) -> Option<String> {
        if self.has_no_approval_setting() {
            approval::change_of_owner(planned.stack_plans())
        } else {
            approval::reason(planned.stack_plans(), self.level_without_question())
        }
    }

    /// Makes a plan, gets it approved, and returns it.
    ///
    /// If the user has renamed a construct, the plan recreates its resources and offers to move them instead. A second
    /// plan is then made with the moves, and the user chooses between the two plans. `request.input` keeps the moves
    /// only if the user chooses the second plan.
    async fn plan_and_approve(
        self,
        request: &mut Request,
        mut earlier: EarlierEvents<'_>,
        terminal: &Terminal,
    ) -> Result<(Ended, Consent)> {
        // This terminal hides the id of the dry run unless it fails, so that the command shows only the id of the
        // deploy.
        let planning_terminal = &terminal.for_tentative_run();
        let planned = request.plan(planning_terminal).await?.succeeded()?;
        check_installation_is_recent_enough(&planned, &request.input)?;

        if offers_moves(&planned) && self.may_ask(terminal) {
            let moves_as_given = request.input.move_resources.clone();
            request.input.move_resources.get_or_insert_default().auto = true;
            let with_moves = request.plan(planning_terminal).await?.succeeded()?;

            let cannot_move =
                with_moves.refusals().iter().any(|refusal| refusal.code == Code::CannotMove.name());
            if !cannot_move {
                let offer = EarlierEvents { moves: Moves::Offered { without: &planned }, ..earlier };
                let consent = self.approve(&with_moves, offer, terminal)?;
                if consent != Consent::WithoutMoves {
                    return Ok((with_moves, consent));
                }
                request.input.move_resources = moves_as_given;
                return Ok((planned, Consent::Confirmed));
            }
            earlier.moves = Moves::Impossible;
            request.input.move_resources = moves_as_given;
        }

        let consent = self.approve(&planned, earlier, terminal)?;
        Ok((planned, consent))
    }
}

/// Whether a refusal only predicts that AWS will reject a change. The user may deploy anyway, because the prediction
/// can be wrong.
fn is_prediction(refusal: &Cause) -> bool {
    [Code::InvalidTemplate, Code::ProvisioningFailed].map(Code::name).contains(&refusal.code.as_str())
}

fn announce_concerns(concerns: &[String], terminal: &Terminal) {
    if !concerns.is_empty() {
        terminal.announce(&format!("This deploy needs your approval, because {}.", concerns.join(", and ")));
    }
}

/// Returns the error for a plan that needs an approval when nobody can be asked.
fn approval_required(reason: &str, plan_id: Option<&str>) -> Error {
    let message = format!("the deploy needs an approval, because {reason}");
    let hint = match plan_id.map(|id| NextCommand::deploy().with_plan(id)) {
        Some(deploy_command) => format!(
            "there is no terminal to prompt on; to approve the plan above, run {deploy_command}, or add `--yes`"
        ),
        None => "there is no terminal to prompt on; to approve the plan above, add `--yes`".to_owned(),
    };
    Error::with_code(Code::ApprovalRequired, message).hint(hint)
}

fn not_approved() -> Error {
    Error::with_code(Code::NotConfirmed, "the deploy was not approved")
}

/// Asks once whether to deploy with the moves, without them, or not at all. `plan_with_moves` has just been shown, and
/// `concerns` are the reasons why it needs an approval.
fn ask_about_moves(
    plan_with_moves: &Ended,
    plan_without_moves: &Ended,
    concerns: &[String],
    terminal: &Terminal,
) -> Result<Consent> {
    // Recreating is no choice if that plan would be refused, for example because it loses the data of a table.
    let can_recreate = plan_without_moves.refusals().iter().all(is_prediction);
    if can_recreate {
        terminal.announce_plan(&format!(
            "\n{}\n",
            without_moves(plan_with_moves.stack_plans(), plan_without_moves.stack_plans(), terminal.width())
        ));
    }
    announce_concerns(concerns, terminal);

    let yes_or_no = if concerns.is_empty() { "Y/n" } else { "y/N" };
    let recreate_choice = if can_recreate { " (r recreates them instead)" } else { "" };
    let answer = terminal
        .ask(&format!("Move the identical resources, and deploy?{recreate_choice} [{yes_or_no}] "))?;
    match answer.to_lowercase().as_str() {
        "r" | "recreate" if can_recreate => Ok(Consent::WithoutMoves),
        "" if concerns.is_empty() => Ok(Consent::Confirmed),
        answer if is_yes(answer) => Ok(Consent::Confirmed),
        _ => Err(not_approved()),
    }
}

/// Fails if the plan comes from an installation that would ignore a part of `input`.
fn check_installation_is_recent_enough(planned: &Ended, input: &StartDeploy) -> Result<()> {
    // Only an old installation returns plans without saving them.
    let is_old_installation = planned.plan_id().is_none() && !planned.stack_plans().is_empty();
    if is_old_installation && needs_recent_installation(input) {
        let message =
            "the installed version of cdkd is too old to move or recreate resources, or to refuse data loss";
        return Err(Error::with_code(Code::InvalidInput, message)
            .hint(format!("upgrade the installation with {}", NextCommand::upgrade())));
    }
    Ok(())
}

/// Whether an input moves or recreates resources, or limits data loss. An earlier installation would ignore each of
/// these with a warning.
fn needs_recent_installation(input: &StartDeploy) -> bool {
    let has_data_loss_options =
        input.options.on_data_loss == OnDataLoss::Refuse || !input.allow_data_loss.is_empty();
    has_data_loss_options || input.move_resources.is_some() || !input.recreate.is_empty()
}

/// Deploys the saved plan with this id, and leaves the input of the request as it was.
pub async fn deploy_plan(request: &mut Request, id: &str, terminal: &Terminal) -> Result<Ended> {
    let input_for_plan = input_for_plan(&request.input, id);
    let original_input = std::mem::replace(&mut request.input, input_for_plan);
    let ended = request.deploy(terminal).await;
    request.input = original_input;
    ended
}

const fn is_deployed(result: &StackResult) -> bool {
    matches!(result.summary.outcome, Outcome::Deployed | Outcome::DeletesPending)
}

/// Returns the stacks that a run has deployed, or in which it has completed at least one step.
fn changed_stacks(ended: &Ended) -> Vec<String> {
    let mut changed = Vec::new();
    for result in &ended.view.stacks {
        let has_completed_step = result.steps.iter().flatten().next().is_some();
        if is_deployed(result) || has_completed_step {
            changed.push(result.summary.key().to_string());
        }
    }
    changed
}

/// The plans of one command that were deployed, or found out of date.
#[derive(Default)]
struct Attempts {
    total: usize,
    /// How many of them deployed no stack.
    fruitless: usize,
}

impl Attempts {
    fn record(&mut self, has_deployed: bool) {
        self.total += 1;
        if !has_deployed {
            self.fruitless += 1;
        }
    }

    const fn are_used_up(&self) -> bool {
        self.fruitless >= MAX_FRUITLESS_PLANS || self.total >= MAX_PLANS
    }
}

/// Adds to an error which stacks the earlier runs of this command have already changed.
fn with_changed_stacks(changed: &[String], error: &Error) -> Error {
    let message_suffix = match changed {
        [] if error.is(Code::NotConfirmed) => ", and nothing was changed".to_owned(),
        [] => String::new(),
        _ => format!("; this command has already changed {}", changed.join(", ")),
    };
    Cause { message: format!("{}{message_suffix}", error.message), ..Cause::clone(error) }.into()
}

fn offers_moves(planned: &Ended) -> bool {
    planned.stack_plans().iter().any(|plan| !plan.offered_moves.is_empty())
}

/// Removes from a result the notices and warnings that the user has just read in the plan. The JSON keeps them.
fn remove_notices_seen_in_plan(ended: &mut Ended, planned: &Ended) {
    ended.view.notices.retain(|notice| !planned.view.notices.contains(notice));
    ended.view.warnings.retain(|warning| !planned.view.warnings.contains(warning));
}

/// Returns the input that deploys a saved plan, with the execution options of `input`, such as rollback and
/// concurrency.
fn input_for_plan(input: &StartDeploy, id: &str) -> StartDeploy {
    StartDeploy {
        plan_id: Some(id.to_owned()),
        options: input.options.split().execution,
        started_by: input.started_by.clone(),
        ..StartDeploy::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_that_has_deployed_stacks_is_no_failed_try() {
        let plans_until_used_up = |has_deployed: fn(usize) -> bool| {
            let mut attempts = Attempts::default();
            while !attempts.are_used_up() {
                attempts.record(has_deployed(attempts.total));
            }
            attempts.total
        };
        assert_eq!(plans_until_used_up(|_| false), MAX_FRUITLESS_PLANS);
        assert_eq!(plans_until_used_up(|plan| plan < 5), 5 + MAX_FRUITLESS_PLANS);
        assert_eq!(plans_until_used_up(|_| true), MAX_PLANS);
    }
}
