//! Makes one result of the runs in several accounts. It works on their JSON, so that `--json` keeps the fields of later versions of cdkd.

use cdkd_client::Error;
use cdkd_core::error::Cause;
use cdkd_core::name::Account;
use cdkd_core::run::documents::result::Outcome;
use serde_json::{Map, Value, json};

use crate::deploy::accounts::Results;
use crate::screen::follow::Ended;
use crate::screen::show::items;

/// Joins the lists of the runs, and adds its account to each entry. The result of each run is kept under `accounts`. The error is
/// that of the first run that has failed, and those of the others become warnings.
pub fn merge<'a>(
    order: impl Iterator<Item = &'a Account>,
    mut results: Results,
    plan_id: Option<&str>,
) -> Ended {
    let mut stacks = Vec::new();
    let mut shown = Vec::new();
    let mut accounts = Map::new();
    let mut notices = Vec::new();
    let mut warnings = Vec::new();
    let mut refusals = Vec::new();
    let mut outcome = Value::Null;
    let mut first_error = None;
    for account in order {
        let of_account = |text: &str| format!("account {account}: {text}");
        let Some(ended) = results.remove(account) else {
            warnings.push(of_account(
                "its stacks were not started, because they depend on an account in which the deploy failed; fix that \
                 failure, and deploy again",
            ));
            accounts.insert(account.to_string(), json!({ "outcome": Outcome::NotStarted }));
            continue;
        };
        let with_account = |entry: &Value| {
            let mut entry = entry.clone();
            entry["account"] = json!(account);
            entry
        };
        stacks.extend(items(&ended.result["stacks"]).map(with_account));
        shown.extend(items(&ended.result["shown"]).map(with_account));
        // A plan shows the warnings of its stacks in their places.
        let in_plans: Vec<&String> = ended.shown().iter().flat_map(|plan| &plan.warnings).collect();
        for (all, own) in [(&mut notices, &ended.view.notices), (&mut warnings, &ended.view.warnings)] {
            all.extend(own.iter().filter(|text| !in_plans.contains(text)).map(|text| of_account(text)));
        }
        refusals.extend(ended.refusals());
        if let Some(error) = ended.error {
            let error = Error::from(Cause { message: of_account(&error.message), ..Cause::clone(&error) });
            match first_error {
                None => first_error = Some(error),
                Some(_) => warnings.push(format!("{}: {}", error.code, error.message)),
            }
        }
        if outcome.is_null() || outcome == json!(Outcome::Unchanged) {
            outcome = ended.result["outcome"].clone();
        }
        accounts.insert(account.to_string(), ended.result);
    }
    if first_error.is_some() {
        outcome = json!(Outcome::Failed);
    }
    let mut merged = json!({
        "stacks": stacks, "notices": notices, "warnings": warnings, "accounts": accounts, "outcome": outcome,
        "answer": { "outcome": outcome, "planId": plan_id, "refusals": refusals },
    });
    if !shown.is_empty() {
        merged["shown"] = shown.into();
    }
    Ended::new(merged, None, first_error)
}
