//! `drift` finds resources that were changed outside of cdkd, by running the state machine `cdkd-drift`.
//!
//! With `--accept`, the live values are saved in the state record. `--revert` does that too, and then deploys the last
//! deployed templates again, which changes the resources back. Start with `Drift::run`.
//!
//! For example, a template sets a timeout of 30, and somebody has changed it to 60 in the console. A deploy compares
//! the template with the state record, finds 30 in both, and changes nothing. Once 60 is saved in the record, the next
//! deploy sets 30 again.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_client::{Client, Error, Machine, Result, Twin};
use cdkd_core::Code;
use cdkd_core::drift::report::CheckedStack;
use cdkd_core::input::execution::{StartDeploy, StartDrift};
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::next_command::NextCommand;
use cdkd_core::render::result::{OutputView, view};
use clap::Args;
use serde_json::{Value, json};

use crate::account::connect;
use crate::config::Config;
use crate::deploy::region_runs::NamedStacks;
use crate::deployed::Deployed;
use crate::migrate::adopt::{Confirmation, plan_and_run, run_confirmed};
use crate::screen::terminal::Terminal;
use crate::screen::{print, show};

/// Runs a state machine to its end, and returns its output.
///
/// With `--fail`, the execution fails if it finds drift. Its output is then in the detail `answer` of the error. This
/// function prints the report from that output before it returns the error.
async fn run_check(
    client: &Client,
    machine: Machine,
    input: &Value,
    config: &Config,
    terminal: &Terminal,
) -> Result<Value> {
    let execution = client.start(machine, input).await?;
    let response = client.follow(&execution).await?.output();
    terminal.clear();
    if let Err(error) = &response
        && let Some(findings) = error.details.get("answer")
    {
        report(client, machine, findings, config, terminal).await?;
    }
    response
}

/// Returns the *twins* of these stacks, or of all stacks if none is named. A stack has a twin if CloudFormation has
/// deployed it too, as happens when somebody runs `cdk deploy` for a stack that cdkd manages.
async fn find_twins(client: &Client, names: &[String], region: Option<&str>) -> Result<Vec<Twin>> {
    let mut keys: Vec<RecordKey> = client.stacks().await?.into_iter().map(|stack| stack.key).collect();
    keys.retain(|key| region.is_none_or(|region| region == key.region.as_str()));
    keys.retain(|key| names.is_empty() || names.iter().any(|name| name == key.stack.as_str()));
    client.twins(&keys).await
}

/// Prints the report of a drift check or a scrub.
pub(super) async fn report(
    client: &Client,
    machine: Machine,
    response: &Value,
    config: &Config,
    terminal: &Terminal,
) -> Result<()> {
    if config.json && machine == Machine::Drift {
        terminal.print(&format!(
            "{:#}",
            output_with_resources(response, &checked_stacks(client, response).await?)
        ));
        return Ok(());
    }

    // The output of the execution has only the key of the text, which is in the runs bucket.
    let text = match view::<OutputView>(response).text {
        Some(key) if !config.json => client.document(&key).await?,
        _ => None,
    };
    match text {
        Some(text) => terminal.print_prose(&String::from_utf8_lossy(&text)),
        None => terminal.print(&format!("{response:#}")),
    }
    Ok(())
}

/// Reads what a check for drift has found in each stack.
async fn checked_stacks(client: &Client, response: &Value) -> Result<Vec<CheckedStack>> {
    let document = client.document(&view::<OutputView>(response).report.unwrap_or_default()).await?;
    let checked = serde_json::from_slice::<Value>(&document.unwrap_or_default())
        .and_then(|mut report| serde_json::from_value(report["stacks"].take()))
        .map_err(|_| cdkd_http::Failure::unreadable().into_error("read the drift report"))?;
    Ok(checked)
}

/// Adds the changed and the uncompared resources to the output of a check, for `--json`. The execution cannot return
/// these lists itself, because they are too large for its output.
fn output_with_resources(response: &Value, checked: &[CheckedStack]) -> Value {
    let mut changed = Vec::new();
    let mut not_compared = Vec::new();
    for stack in checked {
        let with_stack = |mut entry: Value| {
            entry["stack"] = json!(stack.key.stack);
            entry["region"] = json!(stack.key.region);
            entry
        };
        changed.extend(stack.changed.iter().map(|resource| with_stack(json!(resource))));
        not_compared.extend(stack.not_compared.iter().map(|entry| with_stack(json!(entry))));
    }

    let mut response = response.clone();
    response["changed"] = changed.into();
    response["notCompared"] = not_compared.into();
    response
}

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
pub struct Drift {
    /// Compares only these stacks: names, or construct paths and patterns, which are looked up in the app
    pub stacks: Vec<String>,
    /// Reverts the drift, and deploys nothing else
    #[arg(long, conflicts_with_all = ["accept", "fail"])]
    pub revert: bool,
    /// Saves the live values in the stack's state, so that the next deploy changes them back to those of the app
    #[arg(long)]
    pub accept: bool,
    /// Fails if any resource has drifted
    #[arg(long)]
    fail: bool,
    /// Skips the confirmation prompt of `--revert`
    #[arg(long, short)]
    yes: bool,
}

impl Drift {
    pub async fn run(self, config: &Config, terminal: &Terminal) -> Result<()> {
        let client = connect(config, terminal).await?;
        let deployed = Deployed { client: &client, config, terminal };
        // Outside of an app's folder, only a check that changes nothing lets a pattern match all deployed stacks.
        let NamedStacks { stacks, region } =
            if self.revert || self.accept { deployed.find().await? } else { deployed.find_to_read().await? };
        let input = json!(StartDrift {
            stacks: stacks.clone(),
            region: region.clone(),
            accept: self.accept,
            fail: self.fail,
            started_by: show::caller_name(&client.caller).to_owned(),
        });
        if config.print {
            print::start(config, terminal, &client, Machine::Drift, &input);
            return Ok(());
        }

        terminal.status("comparing AWS with what was deployed");
        let (response, twins) = futures::join!(
            run_check(&client, Machine::Drift, &input, config, terminal),
            find_twins(&client, &stacks, region.as_deref())
        );
        // A failure to look for twins is ignored, because the drift check itself needs no permissions for CloudFormation.
        for twin in twins.unwrap_or_default() {
            terminal.announce(&format!("warning: {}: {}", twin.message(), twin.hint()));
        }
        let response = response?;

        // With `--json`, a revert prints only the result of its deploy.
        let omits_report = self.revert && config.json;
        if !omits_report {
            report(&client, Machine::Drift, &response, config, terminal).await?;
        }
        if self.revert { self.revert(&client, &response, config, terminal).await } else { Ok(()) }
    }

    /// Saves the drift in the state records, and deploys the stacks again with their last deployed templates.
    async fn revert(
        &self,
        client: &Client,
        response: &Value,
        config: &Config,
        terminal: &Terminal,
    ) -> Result<()> {
        let checked = checked_stacks(client, response).await?;
        let mut stacks_by_region: BTreeMap<&Region, Vec<&str>> = BTreeMap::new();
        // `accepted_earlier` means that the record already has drift that no deploy has reverted yet. That is so after
        // `--accept`, or after a revert that ended before its deploy.
        for stack in checked.iter().filter(|stack| stack.has_drifted() || stack.accepted_earlier) {
            stacks_by_region.entry(&stack.key.region).or_default().push(stack.key.stack.as_str());
        }

        let names: Vec<&str> = stacks_by_region.values().flatten().copied().collect();
        let question =
            format!("Update these resources to match the deployed templates of {}?", names.join(", "));
        if names.is_empty() {
            return Ok(());
        }

        // Usually the user confirms the report that was just printed. But after `drift --accept`, the records agree
        // with AWS, and the report may be empty. The user then confirms the plan of the deploy instead.
        let has_reported_drift = checked.iter().any(CheckedStack::has_drifted);
        let asks_about_plan = !self.yes && terminal.can_ask() && !has_reported_drift;
        let asks_about_report = !self.yes && !asks_about_plan;
        if asks_about_report && !terminal.confirm(&question)? {
            return Ok(());
        }

        let started_by = show::caller_name(&client.caller).to_owned();
        let mut configuring_stacks = BTreeSet::new();
        for (region, stacks) in stacks_by_region {
            let stacks: Vec<String> = stacks.into_iter().map(str::to_owned).collect();
            let redeploy = StartDeploy {
                redeploy: true,
                stacks: stacks.clone(),
                region: Some(region.to_string()),
                started_by: started_by.clone(),
                ..StartDeploy::default()
            }
            .into();
            if asks_about_plan {
                // The records already have all drift, so nothing has to be saved before the deploy.
                let confirmation = Confirmation {
                    question: "Deploy this plan?",
                    has_yes_flag: false,
                    confirmed_drift: None,
                };
                Box::pin(plan_and_run(client, &redeploy, confirmation, config, terminal)).await?;
                continue;
            }

            // A deploy compares the templates with the state records, so the drift has to be saved there first.
            let input_that_saves_drift = StartDrift {
                stacks,
                region: Some(region.to_string()),
                accept: true,
                fail: false,
                started_by: started_by.clone(),
            };
            terminal.status("recording the drift in cdkd's state, so that the deploy can revert it");
            let saved =
                run_check(client, Machine::Drift, &json!(input_that_saves_drift), config, terminal).await?;
            let others =
                checked_stacks(client, &saved).await?.into_iter().flat_map(|stack| stack.configured_by);
            let is_reverted_too =
                |key: &RecordKey| input_that_saves_drift.stacks.contains(&key.stack.to_string());
            configuring_stacks.extend(others.filter(|key| !is_reverted_too(key)));

            // The revert is already confirmed, so `run_confirmed` makes a plan only if the installation requires a
            // saved one. If that plan only reverts `confirmed_drift`, the user is not asked again.
            let confirmation = Confirmation {
                question: "Reverting the drift also makes the other changes that are shown above. Deploy them?",
                has_yes_flag: self.yes,
                // With `--json`, the report was not printed, so the user has not agreed to anything in it.
                confirmed_drift: (!config.json).then_some(checked.as_slice()),
            };
            if let Err(error) =
                Box::pin(run_confirmed(client, &redeploy, confirmation, config, terminal)).await
            {
                terminal.announce(
                    "the revert did not finish. cdkd has recorded the drift, so the next deploy reverts \
                     it; to revert it now, run this command again",
                );
                return Err(error);
            }
        }
        require_no_lost_settings(&configuring_stacks)
    }
}

/// Fails if other stacks had configured a resource that the revert has created again, as with the notifications of a bucket.
fn require_no_lost_settings(configuring_stacks: &BTreeSet<RecordKey>) -> Result<()> {
    if configuring_stacks.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = configuring_stacks.iter().map(ToString::to_string).collect();
    let message =
        format!("a recreated resource still lacks what custom resources of {} had set", names.join(", "));
    let hint = format!("run their handlers again with {}", NextCommand::revert_drift(configuring_stacks));
    Err(Error::with_code(Code::DriftFound, message).hint(hint))
}
