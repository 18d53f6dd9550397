//! What a first deploy of each commit makes. One account serves them all: each is destroyed before the next.
//!
//! The stages have nothing in common, so only those are deployed whose templates no earlier commit had.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use crate::Result;
use crate::account::Account;
use crate::checks::equal::{Description, describe};
use crate::history::{Commit, History};

pub struct References<'a> {
    history: &'a History,
    of_commits: Vec<OnceLock<Result<Description>>>,
}

impl<'a> References<'a> {
    pub fn from_history(history: &'a History) -> Self {
        let of_commits = history.commits.iter().map(|_| OnceLock::new()).collect();
        Self { history, of_commits }
    }

    /// Deploys one commit after the other, until it is stopped.
    pub fn deploy_all(&self) {
        let mut account = Account::start_without_delays();
        let mut by_digest = BTreeMap::new();
        for (commit, reference) in self.history.commits.iter().zip(&self.of_commits) {
            if reference.get().is_some() {
                return;
            }
            let account = account.as_mut().map_err(|fault| fault.clone());
            let made = account.and_then(|account| first_deploy(account, commit, &mut by_digest));
            reference
                .get_or_init(|| made.map_err(|fault| format!("the first deploy for comparison: {fault}")));
        }
    }

    pub fn stop(&self) {
        for reference in &self.of_commits {
            reference.get_or_init(|| Err("the first deploys for comparison have stopped".to_owned()));
        }
    }

    pub fn wait_for(&self, commit: usize) -> Result<&Description> {
        self.of_commits[commit].wait().as_ref().map_err(String::clone)
    }
}

fn first_deploy(
    account: &mut Account,
    commit: &Commit,
    by_digest: &mut BTreeMap<String, Description>,
) -> Result<Description> {
    let new: Vec<_> =
        commit.stages.iter().filter(|(_, stage)| !by_digest.contains_key(&stage.digest)).collect();
    if !new.is_empty() {
        empty(account)?;
        account.check_out(commit)?;
        let patterns: Vec<String> = new.iter().map(|(name, _)| format!("{name}/*")).collect();
        let arguments: Vec<&str> =
            ["deploy", "--no-early-creates"].into_iter().chain(patterns.iter().map(String::as_str)).collect();
        account.run(&arguments)?;
        let mut all = describe(account, &account.snapshot()?);
        for (name, stage) in new {
            let of_stage = all.extract_if(.., |id, _| id.name.contains(&format!("<{name}-"))).collect();
            by_digest.insert(stage.digest.clone(), of_stage);
        }
        if let Some(stray) = all.keys().next() {
            return Err(format!("{stray} belongs to no stack"));
        }
    }
    Ok(commit.stages.values().flat_map(|stage| by_digest[&stage.digest].clone()).collect())
}

/// Destroys the stacks of the last commit. What they retain is not seen any more.
fn empty(account: &mut Account) -> Result<()> {
    let stacks = account.stacks()?;
    if !stacks.is_empty() {
        let arguments: Vec<&str> =
            ["destroy", "--yes"].into_iter().chain(stacks.iter().map(String::as_str)).collect();
        account.run(&arguments)?;
        account.ignore_all()?;
    }
    Ok(())
}
