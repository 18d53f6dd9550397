//! Adds the stacks that the app no longer has, and out of which a mapping file moves resources. See `docs/moves.md`.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::edge::Invocation;
use cdkd_core::Result;
use cdkd_core::assembly::Selection;
use cdkd_core::assembly::description::StackDescription;
use cdkd_core::assembly::input::{AssemblySource, DeployInput};
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::run::moves::mapping::Mapping;
use serde_json::json;

use crate::redeploy::as_selected;

/// Adds these stacks with empty templates, and returns them. Each comes after the stacks that get its resources, so that nothing
/// of it is deleted unless those are deployed.
pub(crate) async fn add(
    invocation: &Invocation,
    selection: &mut Selection,
    input: &DeployInput,
) -> Result<BTreeSet<RecordKey>> {
    let mut successors: BTreeMap<RecordKey, BTreeSet<RecordKey>> = BTreeMap::new();
    if input.options.publish_only || !matches!(input.source, AssemblySource::Upload(_)) {
        return Ok(BTreeSet::new());
    }
    let mut added = Vec::new();
    for region in selection.stacks.iter().map(|stack| &stack.region).collect::<BTreeSet<&Region>>() {
        let mapping = Mapping::new(&input.moves, &invocation.settings.account, region)?;
        let selected =
            selection.stacks.iter().filter(|stack| stack.region == *region).map(|stack| &stack.name);
        for (from, to) in mapping.sources(&selected.collect()) {
            let [from, to] = [from, to].map(|name| RecordKey::new(name, region.clone()));
            if let Some(known) = successors.get_mut(&from) {
                known.insert(to);
            } else if !selection.app.contains(&from)
                && let Some(stack) = emptied(invocation, &from, &mapping).await?
            {
                added.extend(as_selected(invocation, &from, stack)?);
                selection.notices.push(format!(
                    "stack `{}` is included: the app no longer has it, and it is removed once its resources have moved",
                    from.stack
                ));
                successors.insert(from, [to].into());
            }
        }
    }
    if !added.is_empty() {
        selection.add(added, &successors)?;
    }
    Ok(successors.into_keys().collect())
}

/// Returns a stack without its resources, if it is on record and the mapping concerns it.
async fn emptied(
    invocation: &Invocation,
    key: &RecordKey,
    mapping: &Mapping,
) -> Result<Option<StackDescription>> {
    let record = invocation.records().tree(key, &[]).await?.merged();
    Ok(record.filter(|record| mapping.concerns(&key.stack, record)).map(|record| {
        let deploy = record.deploy().unwrap_or_default();
        StackDescription {
            template: json!({ "Resources": {} }),
            tags: deploy.tags,
            termination_protection: deploy.termination_protection,
            role: deploy.role.map(|role| role.to_string()),
            ..StackDescription::default()
        }
    }))
}
