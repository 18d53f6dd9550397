//! Adds deployed stacks to a run, beyond those that the user selected from the app: stacks that have left the app and
//! are to be deleted, and *followers*, which are redeployed to pick up changed values that they import.
//!
//! The core makes that [selection](cdkd_core::run::selection). This file reads the state records and *revisions* (the
//! last deployed templates and settings) that it needs.

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_aws::tasks::concurrently;
use cdkd_core::Result;
use cdkd_core::run::selection::{DeployedStacks, FollowerSearch, RunStacks, SourceStacks, select_stacks};

use crate::IN_FLIGHT;
use crate::redeploy::read_stack;

/// Reads the deployed stacks that may join the run, and lets the core select the final stacks.
pub(crate) async fn read_and_select(invocation: &Invocation, source: SourceStacks<'_>) -> Result<RunStacks> {
    // An *extract* has the imports and exports of one record. The selection needs the extracts of all regions only if
    // the run prunes an app, or if consumers follow.
    let regions =
        if source.needs_references() { View::new(invocation).all_extracts().await? } else { Vec::new() };
    let references = regions.iter().flat_map(|region| region.iter()).collect();
    let mut deployed = DeployedStacks { references, ..DeployedStacks::default() };

    for key in source.possibly_leaving(&deployed.references)? {
        if let Some(record) = invocation.state.records().tree(&key, &[]).await?.merged() {
            deployed.records.insert(key, record);
        }
    }

    if let Some(search) = source.possible_followers(&deployed) {
        read_revisions(invocation, &source, search, &mut deployed).await;
    }

    select_stacks(source, &deployed)
}

/// Reads the revisions of the consumers, then of their consumers, and so on. A read error is stored, and matters only
/// if the selection needs that revision.
async fn read_revisions(
    invocation: &Invocation,
    source: &SourceStacks<'_>,
    mut search: FollowerSearch,
    deployed: &mut DeployedStacks<'_>,
) {
    while let Some(consumers) = search.next_consumers() {
        let reads = consumers.iter().map(|key| read_stack(invocation, key, &[]));
        let revisions = concurrently(IN_FLIGHT, reads).await;

        for (key, revision) in consumers.into_iter().zip(revisions) {
            // The search goes on only through a stack that can be redeployed from its revision.
            if let Ok(revision) = &revision
                && revision.obstacle_to_following(&key, &source.selection).is_none()
            {
                search.include_consumers_of(key.clone());
            }
            deployed.revisions.insert(key, revision);
        }
    }
}
