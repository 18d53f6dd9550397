//! Checks that cdkd does not silently repeat a delete that the handler of a custom resource has refused.
//!
//! Some handlers delete an entry by its name. If a newer resource has written that name since, the repeated delete
//! removes the new entry. That is allowed only in a destroy, or if the user names the resource in `allowDataLoss`.

use super::Report;
use crate::aws::Account;
use crate::aws::named_entries::RefusedDelete;
use crate::check::{Checked, Invariant, ensure};
use crate::run::Run;

pub(super) fn check(account: &Account, run: &Run, report: &Report) -> Checked {
    let mut entries = account.named_entries.borrow_mut();
    let is_own = |refused: &RefusedDelete| refused.actor.stack == report.stack.to_string();

    let repeats: Vec<RefusedDelete> =
        entries.harmful_repeats.extract_if(.., |refused| is_own(refused)).collect();
    for refused in repeats {
        let name = format!("{}.{}", report.stack, refused.logical_id);
        let is_named = run.intent.input["allowDataLoss"]
            .as_array()
            .is_some_and(|names| names.iter().any(|given| *given == name));

        ensure(
            is_named || run.intent.removes(report.stack),
            (Invariant::Ownership, "a refused delete is repeated, and removes what was made since"),
            || format!("{refused:?}"),
        )?;
    }

    // Forget the refusals after which another delete is legitimate.
    entries.refused.retain(|physical_id, refused| {
        // A run that dies may never learn of a refusal, and a destroy gives up each resource anew.
        let is_of_this_run = refused.actor.execution.as_ref() == Some(&run.execution);
        let is_unknown =
            is_of_this_run && (run.is_stopped || report.has_died() || run.intent.removes(report.stack));
        let is_in_use_again = run.has_succeeded() && report.values.values().any(|value| value == physical_id);

        !(is_own(refused) && (is_unknown || is_in_use_again))
    });
    Ok(())
}
