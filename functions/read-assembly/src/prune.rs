//! Adds the stacks that a deploy [prunes](cdkd_core::run::pruning).

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_core::Result;
use cdkd_core::assembly::Selection;
use cdkd_core::assembly::input::DeployInput;
use cdkd_core::references::edges::Extract;
use cdkd_core::run::plan::StackReason;
use cdkd_core::run::pruning::Pruning;

use crate::leaving::{self, LeavingStack};
use crate::members::Members;

/// Says which stacks have left the app, and adds those that are pruned or renamed.
pub(crate) async fn add(
    invocation: &Invocation,
    selection: &mut Selection,
    input: &DeployInput,
    members: &mut Members,
) -> Result<()> {
    let is_needed = input.prune || input.options.dry_run || input.moves.auto;
    let Some(name) = input.app_name.as_ref() else { return Ok(()) };
    if !is_needed {
        return Ok(());
    }
    let regions = View::new(invocation).all_extracts().await?;
    let records: Vec<Extract<'_>> = regions.iter().flat_map(|region| region.iter()).collect();
    let move_sources = members.keys().cloned().collect();
    let mut pruning = Pruning::new(name, input.prune, selection, &move_sources);
    pruning.note_new_stacks(selection, &records);
    if input.moves.auto {
        pruning.keep_for_moves(selection, &records);
    }
    let mut notices = Vec::new();
    let mut pruned = Vec::new();
    let mut renamed = Vec::new();
    for key in pruning.candidates(&records) {
        let Some(record) = invocation.state.records().tree(key, &[]).await?.merged() else { continue };
        let Some(decision) = pruning.decide(key, &record) else { continue };
        notices.push(decision.notice);
        let Some((reason, after)) = decision.joins else { continue };
        let list = if reason == StackReason::Leaving { &mut pruned } else { &mut renamed };
        list.push(LeavingStack { key: key.clone(), record, after });
    }
    selection.notices.extend(notices);
    leaving::add(invocation, selection, members, StackReason::MoveSource, renamed)?;
    leaving::add(invocation, selection, members, StackReason::Leaving, pruned)
}
