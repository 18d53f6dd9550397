//! Adds the stacks that the app no longer has, and out of which resources move. See `docs/moves.md`.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_core::Result;
use cdkd_core::assembly::Selection;
use cdkd_core::assembly::input::DeployInput;
use cdkd_core::name::RecordKey;
use cdkd_core::run::moves::former::{is_needed, partners};
use cdkd_core::run::moves::mapping::Mapping;
use cdkd_core::run::plan::StackReason;
use cdkd_core::state::Record;
use serde_json::{Map, Value};

use crate::leaving::{self, LeavingStack};
use crate::members::Members;
use crate::owners::Records;

/// The values of the parameters of stacks that leave, by the new stacks that get their resources.
pub(crate) type InheritedParameters = BTreeMap<RecordKey, Map<String, Value>>;

/// Adds these stacks with empty templates. A mapping file names them, or a move is not finished. Each comes after
/// the stacks that get its resources, so that nothing of it is deleted unless those are deployed.
pub(crate) async fn add(
    invocation: &Invocation,
    selection: &mut Selection,
    records: &Records,
    input: &DeployInput,
    members: &mut Members,
) -> Result<InheritedParameters> {
    let mut sources = Vec::new();
    let mut pruned = Vec::new();
    let mut inherited = InheritedParameters::new();
    for region in records.iter().map(|(key, _)| &key.region).collect::<BTreeSet<_>>() {
        let mapping = Mapping::new(&input.moves, &invocation.settings.account, region)?;
        let here = || records.iter().filter(|(key, _)| key.region == *region);
        let selected = here().map(|(key, _)| &key.stack).collect();
        let mut pairs = mapping.sources(&selected);
        for (key, record) in here() {
            pairs.extend(record.iter().flat_map(partners).map(|partner| (partner, key.stack.clone())));
        }
        let mut candidates: BTreeMap<RecordKey, BTreeSet<RecordKey>> = BTreeMap::new();
        for [from, to] in pairs
            .into_iter()
            .map(|pair| <[_; 2]>::from(pair).map(|name| RecordKey::new(name, region.clone())))
        {
            candidates.entry(from).or_default().insert(to);
        }
        candidates.retain(|key, _| !selection.app.contains(key));
        for (key, targets) in candidates {
            let Some(record) = invocation.state.records().tree(&key, &[]).await?.merged() else { continue };
            let mut deployed =
                selection.stacks.iter().zip(records).filter(|(selected, _)| selected.region == *region);
            let is_unfinished = deployed.any(|(selected, (_, own))| {
                own.as_ref().is_some_and(|own| is_needed(&key.stack, &record, selected, own))
            });
            if mapping.concerns(&key.stack, &record) || is_unfinished {
                let app = record.deploy().and_then(|deploy| deploy.app).map(|app| app.name);
                // A renamed stack has rules of its own for what is left, and a protected one may only be emptied.
                let is_protected = record.deploy().is_some_and(|deploy| deploy.termination_protection);
                let may_lose_rest = !mapping.concerns(&key.stack, &record)
                    || mapping.only_takes_parts(&key.stack, &selected) && !is_protected;
                let is_pruned = input.prune && app == input.app_name && may_lose_rest;
                let outcome = if is_pruned { "destroyed" } else { "removed" };
                selection.notices.push(format!(
                    "stack `{}` is included: the app no longer has it, and it is {outcome} once its resources have moved",
                    key.stack
                ));
                for (new, _) in here().filter(|(selected, own)| {
                    targets.contains(selected) && !own.as_ref().is_some_and(Record::was_deployed)
                }) {
                    inherited
                        .entry(new.clone())
                        .or_default()
                        .extend(record.deploy().unwrap_or_default().parameters);
                }
                let list = if is_pruned { &mut pruned } else { &mut sources };
                list.push(LeavingStack { key, record, after: targets });
            }
        }
    }
    leaving::add(invocation, selection, members, StackReason::MoveSource, sources)?;
    leaving::add(invocation, selection, members, StackReason::Leaving, pruned)?;
    Ok(inherited)
}
