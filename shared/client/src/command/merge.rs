//! Makes one result of the runs in several accounts.

use cdkd_client::Error;
use cdkd_core::error::Cause;
use cdkd_core::name::Account;
use serde_json::{Value, json};

use crate::accounts::Results;
use crate::follow::Ended;
use crate::show::{items, plain};

/// Joins the lists of the runs, and adds its account to each entry. The result of each run is kept under `accounts`. The error is
/// that of the first run that has failed, and those of the others become warnings.
pub fn merge<'a>(
    order: impl Iterator<Item = &'a Account>,
    mut results: Results,
    plan_id: Option<&str>,
) -> Ended {
    let (mut merged, mut first_error) =
        (json!({ "stacks": [], "notices": [], "warnings": [], "accounts": {} }), None);
    let mut refusals = Vec::new();
    for account in order {
        let of_account = |text: &str| format!("account {account}: {text}");
        let Some(Ended { result, error, .. }) = results.remove(account) else {
            push(
                &mut merged["warnings"],
                json!(of_account("it was not started, because an account that it needs has failed")),
            );
            merged["accounts"][account.as_str()] = json!({ "outcome": "notStarted" });
            continue;
        };
        let with_account = |entry: &Value| {
            let mut entry = entry.clone();
            entry["account"] = json!(account);
            entry
        };
        for field in ["stacks", "shown"] {
            items(&result[field]).for_each(|entry| push(&mut merged[field], with_account(entry)));
        }
        // A plan shows the warnings of its stacks in their places.
        let is_shown =
            |text: &Value| items(&result["shown"]).any(|plan| items(&plan["warnings"]).any(|it| it == text));
        for field in ["notices", "warnings"] {
            for text in items(&result[field]).filter(|text| !is_shown(text)) {
                push(&mut merged[field], json!(of_account(&plain(text))));
            }
        }
        refusals.extend(items(&result["answer"]["refusals"]).cloned());
        if let Some(error) = error {
            let error = Error::from(Cause { message: of_account(&error.message), ..Cause::clone(&error) });
            match first_error {
                None => first_error = Some(error),
                Some(_) => push(&mut merged["warnings"], json!(format!("{}: {}", error.code, error.message))),
            }
        }
        if merged["outcome"].is_null() || merged["outcome"] == "unchanged" {
            merged["outcome"] = result["outcome"].clone();
        }
        merged["accounts"][account.as_str()] = result;
    }
    if first_error.is_some() {
        merged["outcome"] = json!("failed");
    }
    merged["answer"] = json!({ "outcome": merged["outcome"], "planId": plan_id, "refusals": refusals });
    Ended { result: merged, plan: None, error: first_error }
}

fn push(list: &mut Value, entry: Value) {
    match list {
        Value::Array(entries) => entries.push(entry),
        other => *other = json!([entry]),
    }
}
