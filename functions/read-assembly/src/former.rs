//! Adds the stacks that the app no longer has, and out of which resources move. See `docs/moves.md`.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_core::Result;
use cdkd_core::assembly::Selection;
use cdkd_core::assembly::description::StackDescription;
use cdkd_core::input::moves::MoveResources;
use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::config::Tenure;
use cdkd_core::run::planning::moves::former::{is_needed, partners};
use cdkd_core::run::planning::moves::mapping::Mapping;
use cdkd_core::run::planning::repeat::named_revision;
use cdkd_core::state::Record;
use serde_json::{Map, Value, json};

use crate::owners::Records;
use crate::redeploy::as_selected;

#[derive(Default)]
pub(crate) struct FormerStacks {
    pub keys: BTreeSet<RecordKey>,
    /// The values of their parameters, by the new stacks that get their resources.
    pub parameters: BTreeMap<RecordKey, Map<String, Value>>,
    pub tenures: Tenures,
}

/// What the stacks of a run have as their tenure if they do not come from an uploaded app.
pub(crate) type Tenures = BTreeMap<RecordKey, Tenure>;

impl FormerStacks {
    /// Adds stacks that are destroyed with all that they have, each after the stacks that are given with it.
    pub fn prune(
        &mut self,
        invocation: &Invocation,
        selection: &mut Selection,
        stacks: Vec<(RecordKey, Record, BTreeSet<RecordKey>)>,
    ) -> Result<()> {
        let (mut added, mut order) = (Vec::new(), BTreeMap::new());
        for (key, record, after) in stacks {
            added.extend(as_selected(invocation, &key, emptied(&record))?);
            self.tenures.insert(key.clone(), Tenure { is_pruned: true, ..expected(&record) });
            self.keys.insert(key.clone());
            order.insert(key, after);
        }
        if !added.is_empty() {
            selection.add(added, &order)?;
        }
        Ok(())
    }
}

/// Returns the tenure of a stack that stays in its app, and that no other run may deploy before this one.
pub(crate) fn expected(record: &Record) -> Tenure {
    Tenure { expected_revision: Some(named_revision(Some(record))), ..unchanged(record) }
}

fn unchanged(record: &Record) -> Tenure {
    Tenure { app: record.deploy().and_then(|deploy| deploy.app), ..Tenure::default() }
}

/// Adds these stacks with empty templates, and returns them. A mapping file names them, or a move is not finished. Each comes after
/// the stacks that get its resources, so that nothing of it is deleted unless those are deployed.
pub(crate) async fn add(
    invocation: &Invocation,
    selection: &mut Selection,
    records: &Records,
    moves: &MoveResources,
) -> Result<FormerStacks> {
    let (mut added, mut successors, mut former) = (Vec::new(), BTreeMap::new(), FormerStacks::default());
    for region in records.iter().map(|(key, _)| &key.region).collect::<BTreeSet<_>>() {
        let mapping = Mapping::new(moves, &invocation.settings.account, region)?;
        let here = || records.iter().filter(|(key, _)| key.region == *region);
        let mut pairs = mapping.sources(&here().map(|(key, _)| &key.stack).collect());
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
            let mut deployed = selection.stacks.iter().zip(records).filter(|(it, _)| it.region == *region);
            let is_unfinished = deployed.any(|(it, (_, own))| {
                own.as_ref().is_some_and(|own| is_needed((&key.stack, &record), (it, own)))
            });
            if mapping.concerns(&key.stack, &record) || is_unfinished {
                former.tenures.insert(key.clone(), unchanged(&record));
                added.extend(as_selected(invocation, &key, emptied(&record))?);
                selection.notices.push(format!(
                    "stack `{}` is included: the app no longer has it, and it is removed once its resources have moved",
                    key.stack
                ));
                for (new, _) in here().filter(|(it, own)| {
                    targets.contains(it) && !own.as_ref().is_some_and(Record::was_deployed)
                }) {
                    former
                        .parameters
                        .entry(new.clone())
                        .or_default()
                        .extend(record.deploy().unwrap_or_default().parameters);
                }
                successors.insert(key, targets);
            }
        }
    }
    if !added.is_empty() {
        selection.add(added, &successors)?;
    }
    Ok(FormerStacks { keys: successors.into_keys().collect(), ..former })
}

/// Returns a stack with its settings, and without its resources.
fn emptied(record: &Record) -> StackDescription {
    let deploy = record.deploy().unwrap_or_default();
    StackDescription {
        template: json!({ "Resources": {} }),
        tags: deploy.tags,
        termination_protection: deploy.termination_protection,
        role: deploy.role.map(|role| role.to_string()),
        ..StackDescription::default()
    }
}
