//! Splits a deploy into one run for each account. Every account has an installation of its own (requirement G12).
//!
//! For example, the stack `Api` in the caller's account reads an output of `Data` in another account. `deploy Api` then becomes a run
//! for `Data`, followed by one for `Api`. The steps are:
//!
//! 1. Find the stacks that the request names.
//! 2. Select the stacks of each account as its run would. That may show producers in further accounts, which are then selected too.
//! 3. Order the runs so that producers come first, and so do the accounts of earlier stages.
//!
//! Stacks are identified by their indices in [`Assembly::stacks`].
//!
//! Start with [`split`]. The part `plan_id` has the id of a plan for several accounts.

mod plan_id;

use std::collections::{BTreeMap, BTreeSet};

use super::order::{Dependencies, sort_into_levels};
use super::select::{Request, TOP_LEVEL, find_stacks, unambiguous_name};
use super::selection::{SelectedStack, Selection};
use super::stages;
use crate::assembly::manifests::tree::Assembly;
use crate::assembly::reader::AssemblyReader;
use crate::error::{Code, Error, Result};
use crate::name::{Account, RecordKey};

pub use plan_id::AccountPlan;

/// The accounts that a deploy concerns.
#[derive(Clone, Debug)]
pub struct Accounts {
    pub accounts: BTreeSet<Account>,
    /// The runs for these accounts, producers first, or the error that one of their selections has met. The error is
    /// stored instead of returned, because it does not matter if the client leaves the other accounts out.
    pub runs: Result<Vec<AccountRun>>,
    /// Whether the command has to fail if the other accounts cannot be reached. Otherwise the client may leave them
    /// out, and deploy only the caller's account.
    ///
    /// For example, `Api` is in the caller's account, and needs `Data` in another account. This is true for `deploy
    /// Data`, where a name matches only stacks of other accounts. It is also true if a glob matches both stacks,
    /// because `Api` needs a stack that the request names. It is false for `deploy Api`.
    pub requires_other_accounts: bool,
}

/// The run that deploys the stacks of one account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountRun {
    /// Whether the run has to look at the other stacks of the app. If not, it is started with `exclusively`.
    ///
    /// For example, `Api` imports an export of `Data`, which is not selected. Only the run can see whether that export
    /// exists, and else tell the user to name `Data`. Without such an import, this is false.
    ///
    /// It is also false for a run in another account if some stack of the app names no account. That stack belongs to
    /// the caller's account, but the run would take it for its own.
    pub checks_exporters: bool,
    pub account: Account,
    pub stacks: Vec<AccountStack>,
    /// The accounts whose runs have to succeed before this run starts. That includes indirect needs: if this account
    /// needs `B`, and `B` needs `A`, both are listed.
    pub needs: BTreeSet<Account>,
}

/// A stack that the run of an account deploys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountStack {
    pub key: RecordKey,
    pub display_name: String,
    pub id: String,
    /// Whether the request names the stack. If not, the stack is deployed because another stack needs it.
    pub is_named: bool,
    /// The name with which the input of the run selects only this stack.
    pub name_in_input: String,
}

impl AccountStack {
    pub fn is_called(&self, name: &str) -> bool {
        [self.key.stack.as_str(), &self.display_name, &self.id].contains(&name)
    }
}

/// Takes the three steps of this module. The *home* account is that of the caller, `request.account`.
struct Splitter<'a> {
    assembly: &'a Assembly,
    request: &'a Request,
    /// The account of each stack, by its index.
    account_by_stack: Vec<Account>,
    stage_order: StageOrder,
}

/// Whether the accounts of a stage wait for those of the stage before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StageOrder {
    OneAfterTheOther,
    Parallel,
}

/// The stacks that a request names.
struct NamedStacks {
    indices: BTreeSet<usize>,
    /// Whether one of the names matches only stacks outside of the caller's account.
    has_name_of_other_account: bool,
}

/// Splits a request into one run for each account. An empty list of stacks, `*` and `**` mean only stacks of the
/// caller's account. `read_document` returns a file of the assembly.
///
/// Returns `None` if a single run in the caller's account is enough. It also returns `None` if a name matches no stack,
/// so that this single run reports the error.
pub fn split(
    assembly: &Assembly,
    request: &Request,
    stage_order: StageOrder,
    read_document: &dyn Fn(&str) -> Option<Vec<u8>>,
) -> Option<Accounts> {
    let home = &request.account;
    // A stack with an invalid account counts as the caller's here, and is refused when it is read.
    let mut account_by_stack: Vec<Account> = Vec::new();
    for stack in &assembly.stacks {
        let declared_account =
            stack.artifact.environment.account.as_ref().and_then(|account| account.parse().ok());
        account_by_stack.push(declared_account.unwrap_or_else(|| home.clone()));
    }

    if account_by_stack.iter().all(|account| account == home) {
        return None;
    }
    Splitter { assembly, request, account_by_stack, stage_order }.select_in_each_account(read_document)
}

impl Splitter<'_> {
    fn is_in_home_account(&self, index: usize) -> bool {
        self.account_by_stack.get(index) == Some(&self.request.account)
    }

    /// Returns the stacks that the request names, or `None` if a name matches no stack.
    fn named_stacks(&self) -> Option<NamedStacks> {
        let mut named = NamedStacks { indices: BTreeSet::new(), has_name_of_other_account: false };
        for pattern in self.request.patterns() {
            let matching_stacks = find_stacks(self.assembly, pattern);
            if [TOP_LEVEL, "**"].contains(&pattern) {
                named
                    .indices
                    .extend(matching_stacks.into_iter().filter(|index| self.is_in_home_account(*index)));
            } else if matching_stacks.is_empty() {
                return None;
            } else {
                named.has_name_of_other_account |=
                    !matching_stacks.iter().any(|index| self.is_in_home_account(*index));
                named.indices.extend(matching_stacks);
            }
        }
        Some(named)
    }

    /// Returns the request for the run that deploys those of the `wanted` stacks that are in `account`.
    fn request_for(&self, account: &Account, wanted: &BTreeSet<usize>) -> Request {
        let mut stacks = Vec::new();
        for &index in wanted {
            if self.account_by_stack.get(index) == Some(account)
                && let Some(stack) = self.assembly.stacks.get(index)
            {
                stacks.push(unambiguous_name(self.assembly, stack));
            }
        }
        Request { stacks, account: account.clone(), ..self.request.clone() }
    }

    /// Selects the stacks of each account as its run would, and builds the runs. Returns `None` if a name matches no
    /// stack, or if only the home account has stacks to deploy.
    fn select_in_each_account(&self, read_document: &dyn Fn(&str) -> Option<Vec<u8>>) -> Option<Accounts> {
        let home = &self.request.account;
        let NamedStacks { indices: named, has_name_of_other_account } = self.named_stacks()?;
        let mut requires_other_accounts = has_name_of_other_account;

        // `named` never changes. `wanted` grows: if a selected stack needs a producer in another account, that producer
        // is added.
        let mut wanted = named.clone();

        // Whenever `wanted` gets a new stack, the selection for that stack's account is repeated. The new stack may
        // have producers in further accounts.
        let mut selections = BTreeMap::new();
        let mut accounts_to_select: BTreeSet<&Account> =
            named.iter().filter_map(|index| self.account_by_stack.get(*index)).collect();
        while let Some(account) = accounts_to_select.pop_first() {
            let selection = AssemblyReader::read_with_home_account(
                Some(home),
                self.request_for(account, &wanted),
                read_document,
            );
            // With `exclusively`, no producer is added. A failed selection is kept, and its error ends up in
            // `Accounts::runs`.
            if !self.request.exclusively
                && let Ok(selection) = &selection
            {
                for producer in producers_in_other_accounts(selection) {
                    let home_needs_named_producer = account == home && named.contains(&producer);
                    requires_other_accounts |= home_needs_named_producer;
                    if let Some(producer_account) = self.account_by_stack.get(producer)
                        && wanted.insert(producer)
                    {
                        accounts_to_select.insert(producer_account);
                    }
                }
            }
            selections.insert(account, selection);
        }

        let accounts: BTreeSet<Account> = selections.keys().copied().cloned().collect();
        if accounts.iter().all(|account| account == home) {
            return None;
        }
        Some(Accounts { accounts, runs: self.runs(selections, &named, &wanted), requires_other_accounts })
    }

    /// Returns the runs for the selections, producers first. `wanted` has the `named` stacks, and the producers that
    /// were added for stacks of other accounts.
    fn runs(
        &self,
        selections: BTreeMap<&Account, Result<Selection>>,
        named: &BTreeSet<usize>,
        wanted: &BTreeSet<usize>,
    ) -> Result<Vec<AccountRun>> {
        let all_have_accounts =
            self.assembly.stacks.iter().all(|stack| stack.artifact.environment.account.is_some());

        let mut runs = Vec::new();
        let mut accounts_by_stage: BTreeMap<&str, BTreeSet<&Account>> = BTreeMap::new();
        let mut needs_of_stages = BTreeSet::new();
        let selections = selections.into_iter().map(|(account, selection)| Ok((account, selection?)));
        let selections = selections.collect::<Result<Vec<_>>>()?;
        for &(account, ref selection) in &selections {
            for stack in &selection.stacks {
                accounts_by_stage.entry(&stack.stage).or_default().insert(account);
                let producers =
                    stack.producers_in_other_accounts.iter().map(|&index| &self.assembly.stacks[index]);
                needs_of_stages
                    .extend(producers.map(|producer| (stack.stage.as_str(), producer.folder.as_str())));
            }

            let may_check_exporters = all_have_accounts || *account == self.request.account;
            runs.push(AccountRun {
                checks_exporters: may_check_exporters && !selection.expected_exports.is_empty(),
                account: account.clone(),
                stacks: selection.stacks.iter().filter_map(|stack| self.describe(stack, named)).collect(),
                needs: self.accounts_needed_by(account, selection, wanted),
            });
        }
        let runs = sort_producers_first(&runs)?;
        if self.stage_order == StageOrder::Parallel {
            return Ok(runs);
        }

        let app_order = stages::in_order_of_app(self.assembly);
        let deployed_stages =
            app_order.iter().map(String::as_str).filter(|stage| accounts_by_stage.contains_key(stage));
        let stages = stages::after_producers(deployed_stages.collect(), &needs_of_stages);
        let accounts_of_stages: Vec<_> = stages.iter().map(|stage| &accounts_by_stage[stage]).collect();
        after_earlier_stages(runs, &accounts_of_stages)
    }

    /// Returns the other accounts that deploy a producer of the stacks in `selection`. A producer that is not `wanted`
    /// is not deployed, so there is no need to wait for it. That happens with `--exclusively`.
    fn accounts_needed_by(
        &self,
        account: &Account,
        selection: &Selection,
        wanted: &BTreeSet<usize>,
    ) -> BTreeSet<Account> {
        let mut needs = BTreeSet::new();
        for producer in producers_in_other_accounts(selection) {
            if wanted.contains(&producer)
                && let Some(producer_account) = self.account_by_stack.get(producer)
                && producer_account != account
            {
                needs.insert(producer_account.clone());
            }
        }
        needs
    }

    /// Describes a selected stack for the run of its account.
    fn describe(&self, stack: &SelectedStack, named: &BTreeSet<usize>) -> Option<AccountStack> {
        let mut indexed_stacks = self.assembly.stacks.iter().enumerate();
        let (index, assembly_stack) =
            indexed_stacks.find(|(_, other)| other.artifact.display_name == stack.display_name)?;
        Some(AccountStack {
            key: stack.key(),
            display_name: stack.display_name.clone(),
            id: stack.id.clone(),
            is_named: named.contains(&index),
            name_in_input: unambiguous_name(self.assembly, assembly_stack),
        })
    }
}

/// Returns the stacks of other accounts on which the selected stacks depend.
fn producers_in_other_accounts(selection: &Selection) -> impl Iterator<Item = usize> {
    selection.stacks.iter().flat_map(|stack| &stack.producers_in_other_accounts).copied()
}

/// Lets the accounts of each stage wait for those of the stage before it.
fn after_earlier_stages(
    mut runs: Vec<AccountRun>,
    accounts_of_stages: &[&BTreeSet<&Account>],
) -> Result<Vec<AccountRun>> {
    for [earlier, later] in accounts_of_stages.array_windows() {
        for run in runs.iter_mut().filter(|run| later.contains(&run.account)) {
            run.needs.extend(earlier.iter().filter(|account| ***account != run.account).copied().cloned());
        }
    }
    sort_producers_first(&runs).map_err(|_| {
        let message = "these stages cannot go one after the other, because each account is deployed in one run, and \
                       one of them would have to come both before and after another";
        Error::new(Code::CircularDependency, message)
            .hint("deploy each stage with a command of its own; or add `--concurrency` to deploy them in parallel")
    })
}

/// Sorts the runs so that producers come first, and adds the indirect needs of each run to its `needs`.
fn sort_producers_first(runs: &[AccountRun]) -> Result<Vec<AccountRun>> {
    let mut dependencies = Dependencies::new();
    for (index, run) in runs.iter().enumerate() {
        let needed_runs = (0..runs.len()).filter(|other| run.needs.contains(&runs[*other].account));
        dependencies.insert(index, needed_runs.collect());
    }
    let all_runs = (0..runs.len()).collect();
    let order = sort_into_levels(&dependencies, &all_runs).map_err(|cycle| cycle_error(runs, &cycle))?;

    let mut sorted: Vec<AccountRun> = Vec::new();
    for run in order.levels.iter().flatten().filter_map(|index| runs.get(*index)) {
        // Each earlier run has its indirect needs already, so one pass is enough.
        let mut run_with_all_needs = run.clone();
        for earlier_run in &sorted {
            if run.needs.contains(&earlier_run.account) {
                run_with_all_needs.needs.extend(earlier_run.needs.iter().cloned());
            }
        }
        sorted.push(run_with_all_needs);
    }
    Ok(sorted)
}

/// Creates the error for runs that need each other. `cycle` has their indices in `runs`.
fn cycle_error(runs: &[AccountRun], cycle: &[usize]) -> Error {
    let accounts_in_cycle: Vec<&str> =
        cycle.iter().filter_map(|index| runs.get(*index)).map(|run| run.account.as_str()).collect();
    Error::new(
        Code::CircularDependency,
        format!(
            "these accounts have stacks that depend on each other in a cycle, so one command cannot \
             deploy them: {}",
            accounts_in_cycle.join(" → ")
        ),
    )
    .hint(
        "deploy the stacks one at a time with `--exclusively`, each after the stacks that it depends \
         on",
    )
}

#[cfg(test)]
mod tests;
