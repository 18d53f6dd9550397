//! Plans and deploys an app whose stacks are in several AWS accounts.
//!
//! Each account has its own installation of cdkd, which deploys only to that account. So `cdkdctl` assumes a role in
//! each account, starts one run (a Step Functions execution) there in the order of the dependencies, and merges the
//! results. `request.rs` calls this.
//!
//! A run that has ended is an `Ended`. Its `result` is the JSON of `result.json`, and its `view` is that JSON parsed.
//! For a dry run, the field `shown` of that JSON has the plans of the stacks.
//!
//! An `AccountRun` has the stacks of one account. Its `needs` are the accounts that have to be deployed first.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_client::{Client, Error, Machine, Result};
use cdkd_core::assembly::input::ALL_STACKS;
use cdkd_core::assembly::stacks::accounts::{AccountPlan, AccountRun};
use cdkd_core::input::execution::{Adoption, DeployRequest, StartDeploy};
use cdkd_core::name::Account;
use cdkd_core::render::result::view;
use cdkd_core::stack_plan::view::StackView;
use cdkd_core::{Code, NextCommand};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use serde_json::{Map, Value, json};

use crate::deploy::merge::merge;
use crate::deploy::request::Upload;
use crate::screen::follow::{Ended, follow};
use crate::screen::terminal::Terminal;

/// The runs that have ended, by their accounts.
pub type Results = BTreeMap<Account, Ended>;

/// The plan id for the merged result of a deploy. Only a dry run saves a plan.
const NO_PLAN_ID: Option<&str> = None;

/// A client for each account.
pub struct Installations(BTreeMap<Account, Client>);

/// The result of [`Installations::connect`].
pub struct Connections {
    pub reached: Installations,
    /// The error that names the accounts that have denied access, if there are any. They are missing from `reached`,
    /// and the caller decides whether that is a failure.
    pub denial: Option<Error>,
}

impl Installations {
    /// Connects to all accounts. `home` is the caller's own client. In the other accounts, the role `cdkd-deployer`
    /// is assumed. `only_plans` says that the command deploys nothing. If `cdkd-deployer` is denied, such a command
    /// tries the role `cdkd-planner`.
    pub async fn connect(
        home: &Client,
        accounts: impl IntoIterator<Item = &Account>,
        role_path: &str,
        only_plans: bool,
    ) -> Result<Connections> {
        let attempts = accounts.into_iter().map(|account| async move {
            (account.clone(), connect_to_account(home, account, role_path, only_plans).await)
        });

        let mut clients = BTreeMap::new();
        let mut denied_accounts = Vec::new();
        for (account, client) in join_all(attempts).await {
            match client {
                Ok(client) => {
                    clients.insert(account, client);
                }
                Err(error) if error.is(Code::AccessDenied) => denied_accounts.push(account.to_string()),
                Err(error) => return Err(error),
            }
        }

        let denial =
            if denied_accounts.is_empty() { None } else { Some(denial_error(home, &denied_accounts)) };
        Ok(Connections { reached: Self(clients), denial })
    }

    /// Whether no account besides that of `home` was reached.
    pub fn has_only_account_of(&self, home: &Client) -> bool {
        self.0.keys().all(|account| account.as_str() == home.account)
    }

    pub fn client(&self, account: &Account) -> Result<&Client> {
        let not_signed_in = || {
            Error::with_code(
                Code::InternalError,
                format!("cdkdctl did not sign in to account {account}, which the plan needs"),
            )
        };
        self.0.get(account).ok_or_else(not_signed_in)
    }

    /// Makes a dry run in each account, and merges the results. An account is planned after the accounts that it
    /// depends on.
    pub async fn plan(
        &self,
        runs: &[AccountRun],
        input: &DeployRequest,
        upload: &Upload,
        terminal: &Terminal,
    ) -> Result<Ended> {
        let plan_account = |run: &AccountRun, earlier_results: &Results| {
            let mut input = DeployRequest { start: input_for_account(run, &input.start), ..input.clone() };
            // For example, a stack reads the ARN of a queue in another account, whose plan replaces the queue. The
            // record in that account still has the old ARN. So this dry run is told to treat the output as unknown.
            for (account, planned) in
                earlier_results.iter().filter(|(account, _)| run.needs.contains(account))
            {
                input.start.pending_outputs.add(account.as_str(), planned.stack_plans());
            }
            let account = run.account.clone();
            let terminal = terminal.for_account(run.account.as_str());
            async move {
                let client = self.client(&account)?;
                input.start.assembly =
                    Some(upload.send(client, input.start.options.dry_run, &terminal).await?);
                follow(client, &client.start_whole_plan(input).await?, &terminal).await
            }
        };
        // With `--fail`, a dry run fails if it finds changes. It still has plans, so the later accounts can be planned.
        let is_usable = |ended: &Ended| ended.error.is_none() || !ended.stack_plans().is_empty();
        let mut results =
            run_in_dependency_order(runs, |run| (&run.account, &run.needs), plan_account, is_usable).await?;

        let mut saved_plans = Vec::new();
        for run in runs {
            let Some(planned) = results.get_mut(&run.account) else { continue };
            saved_plans.extend(planned.plan_id().map(|id| AccountPlan {
                account: run.account.clone(),
                id: id.to_owned(),
                needs: run.needs.clone(),
            }));
            explain_included_stacks(run, &mut planned.result);
            // The JSON has changed, so it is parsed again.
            planned.view = view(&planned.result);
        }

        // Each account has saved its own plan. The ids are joined into one id for `deploy --plan`. If the plan of an
        // account is missing, there is no joined id, because it would deploy only a part of the app.
        let covers_all_accounts =
            runs.iter().all(|run| results.get(&run.account).is_some_and(is_saved_or_empty));
        let joined_plan_id = if covers_all_accounts && !saved_plans.is_empty() {
            Some(AccountPlan::join(&saved_plans))
        } else {
            None
        };
        Ok(merge(runs.iter().map(|run| &run.account), results, joined_plan_id.as_deref()))
    }

    /// Deploys without saved plans, each account as soon as its dependencies have succeeded. Each run makes its own
    /// plan, and checks it against the guards in `input`, such as the approval level.
    pub async fn deploy_guarded(
        &self,
        runs: &[AccountRun],
        input: &DeployRequest,
        upload: &Upload,
        terminal: &Terminal,
    ) -> Result<Ended> {
        let deploy_account = |run: &AccountRun, _: &Results| {
            let mut input = DeployRequest { start: input_for_account(run, &input.start), ..input.clone() };
            let account = run.account.clone();
            let terminal = terminal.for_account(account.as_str());
            async move {
                let client = self.client(&account)?;
                let only_plans = false;
                input.start.assembly = Some(upload.send(client, only_plans, &terminal).await?);
                follow(client, &client.start(Machine::Deploy, &json!(input)).await?, &terminal).await
            }
        };

        let results =
            run_in_dependency_order(runs, |run| (&run.account, &run.needs), deploy_account, has_succeeded)
                .await?;
        Ok(merge(runs.iter().map(|run| &run.account), results, NO_PLAN_ID))
    }

    /// Deploys the saved plan of each account as soon as the accounts that it depends on have succeeded.
    pub async fn deploy_saved_plans(
        &self,
        plans: &[AccountPlan],
        input: &DeployRequest,
        terminal: &Terminal,
    ) -> Result<Ended> {
        let deploy_account = |plan: &AccountPlan, _: &Results| {
            let mut input = input.clone();
            input.start.plan_id = Some(plan.id.clone());
            let input = json!(input);
            let account = plan.account.clone();
            let terminal = terminal.for_account(plan.account.as_str());
            async move {
                let client = self.client(&account)?;
                follow(client, &client.start(Machine::Deploy, &input).await?, &terminal).await
            }
        };
        let results = run_in_dependency_order(
            plans,
            |plan| (&plan.account, &plan.needs),
            deploy_account,
            has_succeeded,
        )
        .await?;
        Ok(merge(plans.iter().map(|plan| &plan.account), results, NO_PLAN_ID))
    }
}

/// Returns `home` for its own account, and otherwise assumes one of cdkd's roles in `account`.
async fn connect_to_account(
    home: &Client,
    account: &Account,
    role_path: &str,
    only_plans: bool,
) -> Result<Client> {
    if account.as_str() == home.account {
        return Ok(home.clone());
    }
    match Box::pin(home.assume_role(account.as_str(), &format!("{role_path}cdkd-deployer"))).await {
        Err(error) if only_plans && error.is(Code::AccessDenied) => {
            Box::pin(home.assume_role(account.as_str(), &format!("{role_path}cdkd-planner"))).await
        }
        deployer => deployer,
    }
}

fn denial_error(home: &Client, denied_accounts: &[String]) -> Error {
    let message = format!(
        "{} may not assume the role `cdkd-deployer` in account {}: cdkd is not installed there in {}, or does not trust you",
        home.caller,
        denied_accounts.join(" and "),
        home.region
    );
    Error::with_code(Code::WrongAccount, message).hint(format!(
        "run {} in that account (also list the accounts that it already trusts), and give yourself `sts:AssumeRole` on its \
         cdkd roles. To skip that account, name only stacks of this account, with `--exclusively`",
        NextCommand::install_with_trust(&home.account)
    ))
}

fn has_succeeded(ended: &Ended) -> bool {
    ended.error.is_none()
}

/// Whether the dry run of an account has saved its plan, or has succeeded without finding a stack to plan.
fn is_saved_or_empty(planned: &Ended) -> bool {
    let has_nothing_to_save = planned.error.is_none() && planned.stack_plans().is_empty();
    planned.plan_id().is_some() || has_nothing_to_save
}

/// Starts the work of each account once all accounts that it depends on have a usable result. An account with a
/// failed dependency is never started, and has no result.
///
/// `account_and_needs` returns the account of a run and the accounts that it depends on. `start_run` also gets the
/// results of the accounts that have ended so far.
///
/// # Errors
/// Fails only if the user stops waiting, with Ctrl-C. Any other error becomes the result of its account.
async fn run_in_dependency_order<T, Work: Future<Output = Result<Ended>>>(
    runs: &[T],
    account_and_needs: fn(&T) -> (&Account, &BTreeSet<Account>),
    start_run: impl Fn(&T, &Results) -> Work,
    is_usable: fn(&Ended) -> bool,
) -> Result<Results> {
    let mut waiting = Vec::from_iter(runs);
    let mut results = Results::new();
    let mut running = FuturesUnordered::new();
    loop {
        let is_ready = |run: &mut &T| {
            let (_, needs) = account_and_needs(run);
            needs.iter().all(|needed_account| results.get(needed_account).is_some_and(is_usable))
        };
        for ready_run in waiting.extract_if(.., is_ready) {
            let work = Box::pin(start_run(ready_run, &results));
            let (account, _) = account_and_needs(ready_run);
            running.push(async move { (account.clone(), work.await) });
        }
        let Some((account, ended)) = running.next().await else { return Ok(results) };
        let ended = match ended {
            Err(error) if error.is(Code::StillRunning) => return Err(error),
            Err(error) => Ended::new(json!({}), None, Some(error)),
            Ok(ended) => ended,
        };
        results.insert(account, ended);
    }
}

/// Returns the stack in a key such as `STACK:NAME`.
fn stack_in_key(key: &str) -> &str {
    key.split_once(':').map_or(key, |(stack, _)| stack)
}

/// Whether `name` is a stack of the run, or the wildcard that stands for all stacks.
fn has_stack(run: &AccountRun, name: &str) -> bool {
    name == ALL_STACKS || run.stacks.iter().any(|stack| stack.is_called(name))
}

/// Refuses the arguments that cannot be assigned to one account: `--recreate`, a bare logical id in
/// `--allow-data-loss`, and parameters or resources to adopt for a stack that no account deploys.
pub fn check_input(runs: &[AccountRun], input: &StartDeploy) -> Result<()> {
    if !input.recreate.is_empty() {
        return Err(Error::with_code(
            Code::InvalidInput,
            "`--recreate` works in one account at a time, and this deploy includes several accounts",
        )
        .hint("name only the stack of the resource, with `--exclusively`"));
    }
    // A name without `.` or `/` is a bare logical id. Each run sees only its own stacks, so none would notice that a
    // stack in another account has the same logical id.
    if let Some(id) = input.allow_data_loss.iter().find(|name| !name.contains(['.', '/'])) {
        let message = format!(
            "`--allow-data-loss {id}` is ambiguous, because several accounts may have a resource with this logical id"
        );
        return Err(Error::with_code(Code::InvalidInput, message)
            .hint(format!("write `STACK.{id}`, or its construct path")));
    }
    let adoption_keys = match &input.adopt {
        Some(Adoption::Resources(resources)) => resources.keys().collect(),
        _ => Vec::new(),
    };
    let mut mentioned_stacks = input.parameters.keys().chain(adoption_keys).map(|key| stack_in_key(key));
    if let Some(name) = mentioned_stacks.find(|name| !runs.iter().any(|run| has_stack(run, name))) {
        let message = format!(
            "parameters or resources to adopt are given for stack `{name}`, which is not part of this deploy"
        );
        return Err(Error::with_code(Code::UnknownParameter, message)
            .hint("correct the stack name in `--parameter` or `--adopt`, or add that stack to the deploy"));
    }
    Ok(())
}

/// Returns the part of an input that belongs to one account, so that no account sees the parameter values of another.
fn input_for_account(run: &AccountRun, whole_input: &StartDeploy) -> StartDeploy {
    let keep_own_stacks =
        |values: &mut Map<String, Value>| values.retain(|key, _| has_stack(run, stack_in_key(key)));
    let mut input = whole_input.clone();
    input.stacks = run.stacks.iter().map(|stack| stack.name_in_input.clone()).collect();
    // `cdkdctl` has selected the stacks already, so the run usually must add none. The exception is `adds_exporters`.
    // For example, `Api` imports an export of the unselected stack `Data`. Only the run can see whether that export is
    // deployed, and it adds `Data` if not.
    input.options.exclusively = !run.adds_exporters;
    keep_own_stacks(&mut input.parameters);
    if let Some(Adoption::Resources(resources)) = &mut input.adopt {
        keep_own_stacks(resources);
    }
    input
}

/// Says in the result of a dry run which stacks are included only as dependencies.
///
/// For example, the user has named `Api`, which depends on `Data`. `input_for_account` names both stacks, so the run
/// cannot tell that the user has not asked for `Data`.
fn explain_included_stacks(run: &AccountRun, result: &mut Value) {
    for stack in &run.stacks {
        if let Some(notices) = result["notices"].as_array_mut()
            && !stack.is_named
        {
            let notice = format!("stack `{}` is included: other stacks depend on it", stack.display_name);
            notices.push(json!(notice));
        }
        let is_plan_of_stack = |plan: &&mut Value| {
            let plan: StackView = view(plan);
            plan.stack == stack.key.stack.as_str() && plan.region == stack.key.region.as_str()
        };
        // `unnamed_stage` is the CDK stage of the stack if the user has named no stack in it. The plan shows that.
        let plan = result["shown"].as_array_mut().into_iter().flatten().find(is_plan_of_stack);
        if let Some(plan) = plan
            && let Some(stage) = &stack.unnamed_stage
        {
            plan["unnamedStage"] = json!(stage);
        }
    }
}
