//! The last checks before a run changes anything: the rules of the installation, the alarms, and the conditions of a destroy.

use cdkd_aws::clients::{alarms, reviewer};
use cdkd_aws::store::journal::read_journal;
use cdkd_aws::{Invocation, settings};
use cdkd_core::assembly::input::{Claims, DestroyConditions};
use cdkd_core::name::RecordKey;
use cdkd_core::plan::{self, show};
use cdkd_core::run::Run;
use cdkd_core::run::documents::config::{DestroyTask, RunConfig};
use cdkd_core::run::steps::review::{Names, Review};
use cdkd_core::run::steps::rules::{id_of_destroy, review_request, verdict};
use cdkd_core::state::Record;
use cdkd_core::{Code, Error, Result};

use crate::plans::RunPlans;
use crate::{each, read};

#[derive(Default)]
pub(crate) struct Verdicts {
    pub refusals: Vec<Error>,
    /// What a plan says about the checks that it has passed.
    pub notices: Vec<String>,
    /// The id of the plan of a destroy, if a rule asks for one.
    pub plan_id: Option<String>,
}

impl Verdicts {
    async fn review(
        &mut self,
        invocation: &Invocation,
        function: &str,
        (run, action, claims): (&Run, &str, &Claims),
        shown: &[show::StackView],
    ) {
        match verdict(reviewer::ask(invocation, function, &review_request(run, action, claims, shown)).await)
        {
            Ok(()) => self.notices.push("the review function allows this plan".to_owned()),
            Err(refusal) => self.refusals.push(refusal),
        }
    }
}

/// Checks a deploy that may change these stacks. The rule about data is part of its review.
pub(crate) async fn deploy(
    invocation: &Invocation,
    run: &Run,
    config: &RunConfig,
    plans: &RunPlans<'_>,
    changed: &[RecordKey],
) -> Result<Verdicts> {
    let (task, mut verdicts) = (config.deploy()?, Verdicts::default());
    let review = &task.review;
    if review.approved.is_none() && !review.is_after_alarm {
        let hint = "make one with `cdkdctl plan`, or with `--dry-run` of this command, and run `cdkdctl deploy --plan ID`";
        match review.rules.refuse_unsaved(changed, hint) {
            Some(refusal) if run.dry_run => verdicts.notices.push(refusal.message().to_owned()),
            refusal => verdicts.refusals.extend(refusal),
        }
    }
    if let Some(triggers) = review.triggers.as_ref().filter(|_| !changed.is_empty()) {
        verdicts
            .refusals
            .extend(alarms::trouble(invocation, triggers, None).await?.map(|it| it.before_deploy()));
    }
    if let Some(function) =
        review.rules.reviewer(changed).filter(|_| run.dry_run || verdicts.refusals.is_empty())
    {
        let action = if review.only_forgets { "forget".to_owned() } else { task.occasion.to_string() };
        verdicts.review(invocation, function, (run, &action, &task.claims), &plans.shown().await).await;
    }
    Ok(verdicts)
}

/// Checks the destroy of these stacks.
pub(crate) async fn destroy(
    invocation: &Invocation,
    run: &Run,
    task: &DestroyTask,
    keys: &[RecordKey],
) -> Result<Verdicts> {
    let (rules, conditions, mut verdicts) =
        (&invocation.settings.rules, &task.conditions, Verdicts::default());
    if !rules.concern(keys) && *conditions == DestroyConditions::default() {
        return Ok(verdicts);
    }
    let found = each(keys, |key| async move {
        let (found, paths) =
            read::records_and_paths(invocation, key, read_journal(invocation, key).await?.changes).await?;
        let record = found.root.unwrap_or_else(|| Record::new(key));
        Ok::<_, Error>((plan::destroy(key, &record, &task.retained())?, record, paths))
    });
    let found = Error::collect(found.await)?;
    for (plan, record, _) in found.iter().filter(|_| conditions.only_if_expired) {
        if record.deploy().and_then(|deploy| deploy.expires_at).is_none_or(|end| end > settings::now()) {
            verdicts.refusals.push(Error::new(Code::PlanOutdated, format!("{} has not expired", plan.key)));
        }
    }
    let id = id_of_destroy(found.iter().map(|(plan, ..)| plan));
    let hint = "run the command with `--dry-run`, read what it would do, and run it again with `--plan ID`";
    match (&conditions.plan_id, rules.refuse_unsaved(keys, hint)) {
        (Some(given), _) if !given.eq_ignore_ascii_case(&id) => {
            let message = "the plan is out of date: the destroy would now delete or retain other resources";
            verdicts.refusals.push(Error::new(Code::PlanOutdated, message).hint(hint));
        }
        (None, Some(refusal)) if run.dry_run => {
            verdicts.notices.push(format!("{}: add `--plan {id}` to the command", refusal.message()));
            verdicts.plan_id = Some(id);
        }
        (None, refusal) => verdicts.refusals.extend(refusal),
        (Some(_), _) => {}
    }
    let review = Review {
        refuses_data_loss: !conditions.allow_data_loss.is_empty(),
        allow_data_loss: conditions.allow_data_loss.clone(),
        rules: rules.clone(),
        is_destroy: true,
        ..Review::default()
    };
    let named: Vec<_> =
        found.iter().map(|(plan, record, paths)| (Names { key: &plan.key, paths }, plan, record)).collect();
    verdicts.refusals.extend(review.refused_losses(&named, &[]));
    if let Some(function) = rules.reviewer(keys).filter(|_| run.dry_run || verdicts.refusals.is_empty()) {
        let account = Some(invocation.settings.account.to_string());
        let around = |paths| show::Around { account: account.clone(), paths, ..show::Around::default() };
        let shown: Vec<show::StackView> =
            found.iter().map(|(plan, _, paths)| show::view(plan, &around(paths.clone()))).collect();
        let action = if task.retain_all {
            "forget"
        } else if conditions.only_if_expired {
            "expire"
        } else {
            "destroy"
        };
        verdicts.review(invocation, function, (run, action, &task.claims), &shown).await;
    }
    Ok(verdicts)
}
