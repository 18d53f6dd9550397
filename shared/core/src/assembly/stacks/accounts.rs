//! Splits a deploy into one run for each account. Every account has an installation of its own (requirement G12).

use std::collections::{BTreeMap, BTreeSet};

use super::order::{Dependencies, sort_into_levels};
use super::select::{Request, find_stacks, unambiguous_name, unnamed_stage};
use super::selection::Selection;
use crate::assembly::manifests::tree::Assembly;
use crate::assembly::reader::AssemblyReader;
use crate::error::{Code, Error, Result};
use crate::input::execution::is_plan_id;
use crate::name::{Account, RecordKey};
use crate::next_command::NextCommand;

/// The accounts that a deploy concerns.
#[derive(Clone, Debug)]
pub struct Accounts {
    pub accounts: BTreeSet<Account>,
    /// Their runs, producers first. The error does not matter if the other accounts are left out.
    pub runs: Result<Vec<AccountRun>>,
    /// Whether the other accounts must not be left out. That is so if a name matches only their stacks, or if a stack of the
    /// caller's account needs one of theirs that the request names.
    pub are_required: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountRun {
    /// Whether the run has to add the producers of missing exports by itself. It would take a stack without an account for its own, so
    /// that is left to it only where this is right.
    pub adds_exporters: bool,
    pub account: Account,
    pub stacks: Vec<AccountStack>,
    /// The accounts whose runs have to succeed first, with those that they need in turn.
    pub needs: BTreeSet<Account>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountStack {
    pub key: RecordKey,
    pub display_name: String,
    pub id: String,
    /// Whether the request names it. Otherwise other stacks need it.
    pub is_named: bool,
    pub unnamed_stage: Option<String>,
    /// The name with which the input of the run selects only this stack.
    pub name_in_input: String,
}

impl AccountStack {
    pub fn is_called(&self, name: &str) -> bool {
        [self.key.stack.as_str(), &self.display_name, &self.id].contains(&name)
    }
}

struct Splitter<'a> {
    assembly: &'a Assembly,
    request: &'a Request,
    /// The account of each stack.
    accounts: Vec<Account>,
}

/// Returns the runs for a request, or `None` if it concerns only the account of the caller. No stacks, `*` and `**` mean those
/// of that account. `document` returns a file of the assembly.
/// A name that matches no stack also gives `None`, because the run reports it.
pub fn split(
    assembly: &Assembly,
    request: &Request,
    document: &dyn Fn(&str) -> Option<Vec<u8>>,
) -> Option<Accounts> {
    let home = &request.account;
    let of_stacks = assembly.stacks.iter().map(|stack| stack.artifact.environment.account.as_ref());
    // A stack with an invalid account counts as the caller's here, and is refused when it is read.
    let accounts: Vec<Account> = of_stacks
        .map(|other| other.and_then(|account| account.parse().ok()).unwrap_or_else(|| home.clone()))
        .collect();
    if accounts.iter().all(|account| account == home) {
        return None;
    }
    Splitter { assembly, request, accounts }.split(document)
}

impl Splitter<'_> {
    fn is_own(&self, index: usize) -> bool {
        self.accounts.get(index) == Some(&self.request.account)
    }

    /// Returns the stacks that the request names, and whether a name stands for none in the caller's account.
    fn named(&self) -> Option<(BTreeSet<usize>, bool)> {
        let own = || (0..self.accounts.len()).filter(|n| self.is_own(*n));
        let mut named = if self.request.stacks.is_empty() { own().collect() } else { BTreeSet::new() };
        let mut names_other_account = false;
        for pattern in &self.request.stacks {
            let found = find_stacks(self.assembly, pattern);
            if ["*", "**"].contains(&pattern.as_str()) {
                named.extend(own());
            } else if found.is_empty() {
                return None;
            } else {
                names_other_account |= !found.iter().any(|n| self.is_own(*n));
                named.extend(found);
            }
        }
        Some((named, names_other_account))
    }

    fn split(&self, document: &dyn Fn(&str) -> Option<Vec<u8>>) -> Option<Accounts> {
        let home = &self.request.account;
        let (named, mut are_required) = self.named()?;
        let mut wanted = named.clone();
        let mut selections = BTreeMap::new();
        let mut to_read: BTreeSet<&Account> = named.iter().filter_map(|n| self.accounts.get(*n)).collect();
        while let Some(account) = to_read.pop_first() {
            let here = wanted.iter().filter(|n| self.accounts.get(**n) == Some(account));
            let stacks = here
                .filter_map(|n| self.assembly.stacks.get(*n))
                .map(|stack| unambiguous_name(self.assembly, stack));
            let request =
                Request { stacks: stacks.collect(), account: account.clone(), ..self.request.clone() };
            let selection = AssemblyReader::read_from(Some(home), request, document);
            let needed = selection
                .iter()
                .flat_map(|selected| &selected.stacks)
                .flat_map(|stack| &stack.producers_in_other_accounts);
            if !self.request.exclusively {
                for needed in needed {
                    are_required |= account == home && named.contains(needed);
                    if let Some(account) = self.accounts.get(*needed)
                        && wanted.insert(*needed)
                    {
                        to_read.insert(account);
                    }
                }
            }
            selections.insert(account, selection);
        }
        let accounts: BTreeSet<Account> = selections.keys().copied().cloned().collect();
        let has_others = accounts.iter().any(|account| account != home);
        has_others.then(|| Accounts { accounts, runs: self.runs(selections, &named, &wanted), are_required })
    }

    /// `wanted` are the `named` stacks, and those that other accounts need.
    fn runs(
        &self,
        selections: BTreeMap<&Account, Result<Selection>>,
        named: &BTreeSet<usize>,
        wanted: &BTreeSet<usize>,
    ) -> Result<Vec<AccountRun>> {
        let mut runs = Vec::new();
        for (account, selection) in selections {
            let selection = selection?;
            let needed = selection
                .stacks
                .iter()
                .flat_map(|stack| &stack.producers_in_other_accounts)
                .filter(|n| wanted.contains(n));
            let stacks = selection.stacks.iter().filter_map(|stack| {
                let mut all = self.assembly.stacks.iter().enumerate();
                let (index, found) =
                    all.find(|(_, other)| other.artifact.display_name == stack.display_name)?;
                Some(AccountStack {
                    key: stack.key(),
                    display_name: stack.display_name.clone(),
                    id: stack.id.clone(),
                    is_named: named.contains(&index),
                    name_in_input: unambiguous_name(self.assembly, found),
                    unnamed_stage: unnamed_stage(self.assembly, &self.request.stacks, found),
                })
            });
            let needs = needed
                .filter_map(|n| self.accounts.get(*n))
                .filter(|other| *other != account)
                .cloned()
                .collect();
            let all_have_accounts =
                self.assembly.stacks.iter().all(|stack| stack.artifact.environment.account.is_some());
            let can_select = all_have_accounts || *account == self.request.account;
            runs.push(AccountRun {
                adds_exporters: can_select && !selection.expected_exports.is_empty(),
                account: account.clone(),
                stacks: stacks.collect(),
                needs,
            });
        }
        in_order(&runs)
    }
}

fn in_order(runs: &[AccountRun]) -> Result<Vec<AccountRun>> {
    let position = |account: &Account| runs.iter().position(|run| run.account == *account);
    let needs: Dependencies =
        runs.iter().map(|run| run.needs.iter().filter_map(position).collect()).enumerate().collect();
    let order = sort_into_levels(&needs, &(0..runs.len()).collect()).map_err(|cycle| {
        let names: Vec<&str> =
            cycle.iter().filter_map(|n| runs.get(*n)).map(|run| run.account.as_str()).collect();
        Error::new(
            Code::CircularDependency,
            format!(
                "these accounts have stacks that depend on each other in a cycle, so one command cannot \
                 deploy them: {}",
                names.join(" → ")
            ),
        )
        .hint(
            "deploy the stacks one at a time with `--exclusively`, each after the stacks that it depends \
             on",
        )
    })?;
    let mut sorted: Vec<AccountRun> = Vec::new();
    for run in order.levels.iter().flatten().filter_map(|n| runs.get(*n)) {
        let indirect =
            sorted.iter().filter(|other| run.needs.contains(&other.account)).flat_map(|other| &other.needs);
        sorted.push(AccountRun { needs: indirect.chain(&run.needs).cloned().collect(), ..run.clone() });
    }
    Ok(sorted)
}

/// The saved plan of one account within that of several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountPlan {
    pub account: Account,
    pub id: String,
    pub needs: BTreeSet<Account>,
}

impl AccountPlan {
    /// Returns the id of all plans together: `ACCOUNT:ID` for each, with `:ACCOUNT` for each need, and commas between them.
    pub fn join(plans: &[Self]) -> String {
        let one = |plan: &Self| {
            let needs = plan.needs.iter().filter(|need| plans.iter().any(|other| other.account == **need));
            [plan.account.as_str(), &plan.id]
                .into_iter()
                .chain(needs.map(Account::as_str))
                .collect::<Vec<_>>()
                .join(":")
        };
        plans.iter().map(one).collect::<Vec<_>>().join(",")
    }

    /// Reads what [`Self::join`] writes. Returns `None` for the id of a single plan.
    ///
    /// # Errors
    /// Returns `InvalidInput` for an id that was cut or changed.
    pub fn parse(id: &str) -> Result<Option<Vec<Self>>> {
        if !id.contains(':') {
            return Ok(None);
        }
        let mut plans: Vec<Self> = Vec::new();
        for part in id.trim().split(',') {
            let mut fields = part.split(':');
            let account = fields.next().and_then(|field| field.parse().ok());
            let id = fields.next();
            let is_earlier = |account: &Account| plans.iter().any(|plan| plan.account == *account);
            let needs: Option<_> = fields.map(|need| need.parse().ok().filter(is_earlier)).collect();
            let (Some(account), Some(id), Some(needs)) =
                (account.filter(|account| !is_earlier(account)), id.filter(|id| is_plan_id(id)), needs)
            else {
                return Err(Error::new(Code::InvalidInput, format!("the plan id is not valid at `{part}`"))
                    .hint(format!("give the whole id that {} printed", NextCommand::plan())));
            };
            plans.push(Self { account, id: id.to_owned(), needs });
        }
        Ok(Some(plans))
    }
}

#[cfg(test)]
mod tests;
