//! Has the plan of a deploy approved, and deploys exactly that plan.

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use cdkd_core::error::Cause;
use cdkd_core::input::execution::StartDeploy;
use cdkd_core::input::options::{Approval, OnDataLoss};
use cdkd_core::plan::show::approval;
use cdkd_core::run::steps::finish::{Outcome, StackResult};
use serde_json::json;

use crate::follow::Ended;
use crate::request::Request;
use crate::terminal::Terminal;
use crate::{saved_plans, show};

pub const LEVELS: &str = "`never`, `any-change`, `broadening` or `destructive`";

/// How often a plan is made if other runs keep outdating it.
const TRIES: usize = 3;
/// How often a plan is made at most. In a chain of stacks, each one that is deployed may outdate the plan of the next.
const MOST_PLANS: usize = 50;

pub fn level(text: &str) -> std::result::Result<Approval, String> {
    serde_json::from_value(json!(text)).map_err(|_| format!("write {LEVELS}"))
}

#[derive(Clone, Copy)]
pub struct Approver {
    /// What a flag or `cdk.json` says.
    pub approval: Option<Approval>,
    /// Whether all changes are approved in advance.
    pub is_agreed: bool,
    /// Whether an earlier deploy has shown that the installation obeys the same input, such as its refusal of data loss.
    pub is_installation_proven: bool,
}

impl Approver {
    /// Returns the changes that need an approval even without a terminal.
    pub fn demanded(self) -> Approval {
        if self.is_agreed { Approval::default() } else { self.approval.unwrap_or_default() }
    }

    pub fn asks(self, terminal: &Terminal) -> bool {
        terminal.can_ask() && !self.is_agreed && self.approval != Some(Approval::Never)
    }

    /// Whether nobody has said which changes are approved. A change of the owner of a stack then needs an approval.
    const fn is_undecided(self) -> bool {
        self.approval.is_none() && !self.is_agreed
    }

    /// Returns if the plan may be deployed. Shows it if it needs an approval.
    fn approve(self, planned: &Ended, terminal: &Terminal) -> Result<()> {
        let show = || terminal.announce_plan(&planned.plan_text(terminal));
        // What AWS will say is only predicted, so AWS has the last word.
        let predicted = [Code::InvalidTemplate, Code::ProvisioningFailed].map(Code::name);
        let (predictions, refusals): (Vec<_>, Vec<_>) =
            planned.refusals().into_iter().partition(|refusal| predicted.contains(&refusal.code.as_str()));
        if let Some(refusal) = refusals.into_iter().next() {
            show();
            return Err(refusal.into());
        }
        let rule = saved_plans::reason(planned);
        if let Some(rule) = &rule
            && !saved_plans::can_be_confirmed(self.is_agreed, terminal)
        {
            show();
            return Err(saved_plans::refusal(rule, "cdkdctl deploy", planned.plan_id()));
        }
        if rule.is_none() && !self.asks(terminal) {
            let reason = if self.is_undecided() {
                approval::change_of_owner(planned.shown())
            } else {
                approval::reason(planned.shown(), self.demanded())
            };
            let Some(reason) = reason else { return Ok(()) };
            show();
            let message = format!("the deploy needs an approval, because {reason}");
            let id = planned.plan_id().unwrap_or("ID");
            let hint = format!(
                "there is no terminal to prompt on: run `cdkdctl deploy --plan {id}`, or add `--yes`"
            );
            return Err(Error::of(Code::ApprovalRequired, message).hint(hint));
        }
        let mut concerns = approval::concerns(planned.shown(), self.approval);
        concerns.extend(rule);
        concerns.extend((!predictions.is_empty()).then(|| "AWS will probably refuse it".to_owned()));
        if concerns.is_empty() {
            return Ok(());
        }
        show();
        terminal.announce(&format!("This deploy needs your approval, because {}.", concerns.join(", and ")));
        if terminal.confirm("Deploy it?")? {
            Ok(())
        } else {
            Err(Error::of(Code::NotConfirmed, "the deploy was not approved"))
        }
    }
}

/// Whether an input relies on something that an earlier installation would ignore with a warning.
fn needs_review(input: &StartDeploy) -> bool {
    let guards = input.options.on_data_loss == OnDataLoss::Refuse || !input.allow_data_loss.is_empty();
    guards || input.move_resources.is_some() || !input.recreate.is_empty()
}

/// Deploys at once if nobody has to look at the plan. Otherwise plans first.
pub async fn deploy(request: &mut Request, approver: Approver, terminal: &Terminal) -> Result<Ended> {
    let plans_first = approver.asks(terminal)
        || approver.demanded() != Approval::Never
        || needs_review(&request.input) && !approver.is_installation_proven
        || request.has_other_accounts();
    if request.input.plan_id.is_some() {
        return request.deploy(terminal).await;
    }
    let mut refusal = None;
    if !plans_first {
        let ended = if approver.is_undecided() {
            request.deploy_keeping_owners(terminal).await?
        } else {
            request.deploy(terminal).await?
        };
        let changes_owner = ended.error.as_ref().is_some_and(|error| error.is(Code::ApprovalRequired));
        refusal = ended.error.clone().filter(saved_plans::is_demanded_by);
        if refusal.is_none() && !changes_owner {
            return Ok(ended);
        }
    }
    let mut tries = Tries::default();
    let mut changed = Vec::new();
    loop {
        let planned =
            Box::pin(plan(request, approver, terminal)).await.map_err(|error| after(&changed, &error))?;
        if planned.plan_id().is_none() && !planned.shown().is_empty() && needs_review(&request.input) {
            let message =
                "the installed cdkd can neither move or recreate resources nor refuse the loss of data";
            return Err(Error::of(Code::InvalidInput, message).hint("run `cdkdctl upgrade`"));
        }
        // The plan that follows a refusal must not get around it.
        if let Some(refusal) = refusal.take()
            && saved_plans::reason(&planned).is_none()
        {
            return Err(refusal);
        }
        approver.approve(&planned, terminal).map_err(|error| after(&changed, &error))?;
        let Some(id) = planned.plan_id() else { return request.deploy(terminal).await };
        let of_plan = of_plan(&request.input, id);
        let input = std::mem::replace(&mut request.input, of_plan);
        let ended = request.deploy(terminal).await?;
        request.input = input;
        let is_deployed = |result: &StackResult| {
            matches!(result.summary.outcome, Outcome::Deployed | Outcome::DeletesPending)
        };
        tries.count(ended.view.stacks.iter().any(is_deployed));
        if tries.are_used_up() || ended.error.as_ref().is_none_or(|error| !error.is(Code::PlanOutdated)) {
            return Ok(ended);
        }
        let has_changed =
            |result: &&StackResult| result.steps.iter().flatten().next().is_some() || is_deployed(result);
        let stacks: Vec<String> = ended
            .view
            .stacks
            .iter()
            .filter(has_changed)
            .map(|result| result.summary.key().to_string())
            .collect();
        if !stacks.is_empty() {
            terminal.announce(show::summary(&ended.view, terminal).trim_end());
        }
        changed.extend(stacks);
        terminal.note("something has changed since the plan was made, so it is made again");
    }
}

/// The plans of one command that were deployed, or found out of date.
#[derive(Default)]
struct Tries {
    all: usize,
    /// Those that have deployed no stack.
    in_vain: usize,
}

impl Tries {
    fn count(&mut self, has_deployed: bool) {
        self.all += 1;
        if !has_deployed {
            self.in_vain += 1;
        }
    }

    const fn are_used_up(&self) -> bool {
        self.in_vain >= TRIES || self.all >= MOST_PLANS
    }
}

/// Adds to the error that ends a deploy which stacks its earlier, approved plans have changed.
fn after(changed: &[String], error: &Error) -> Error {
    let done = match changed {
        [] if error.is(Code::NotConfirmed) => ", and nothing was changed".to_owned(),
        [] => String::new(),
        _ => format!("; the plan that was approved before has already changed {}", changed.join(", ")),
    };
    Cause { message: format!("{}{done}", error.message), ..Cause::clone(error) }.into()
}

/// Makes the plan, with the moves that it offers if a person wants them.
async fn plan(request: &mut Request, approver: Approver, terminal: &Terminal) -> Result<Ended> {
    let planned = request.plan(terminal).await?.succeeded()?;
    if planned.shown().iter().all(|plan| plan.offered_moves.is_empty()) || !approver.asks(terminal) {
        return Ok(planned);
    }
    terminal.announce_plan(&planned.plan_text(terminal));
    let response = terminal.ask("Move the equal resources, so that they stay as they are? [Y/n] ")?;
    if ["n", "no"].contains(&response.to_lowercase().as_str()) {
        return Ok(planned);
    }
    request.input.move_resources.get_or_insert_default().auto = true;
    request.plan(terminal).await?.succeeded()
}

/// Returns the input that deploys a plan, and carries it out as `input` says.
fn of_plan(input: &StartDeploy, id: &str) -> StartDeploy {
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
            let mut tries = Tries::default();
            while !tries.are_used_up() {
                tries.count(has_deployed(tries.all));
            }
            tries.all
        };
        assert_eq!(plans_until_used_up(|_| false), TRIES);
        assert_eq!(plans_until_used_up(|plan| plan < 5), 5 + TRIES);
        assert_eq!(plans_until_used_up(|_| true), MOST_PLANS);
    }
}
