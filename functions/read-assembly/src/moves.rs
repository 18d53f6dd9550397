//! Translates the [construct paths](cdkd_core::run::moves::paths) in a mapping file to logical ids. A mapping file
//! lists the resources that were renamed or moved between stacks. The old paths are only in cdkd's state, so this
//! happens here and not in the client, whose role may not be allowed to read the state.

use std::collections::BTreeMap;

use cdkd_aws::Invocation;
use cdkd_aws::store::revisions::Fetched;
use cdkd_aws::tasks::concurrently;
use cdkd_core::address::ResourceAddress;
use cdkd_core::assembly::Selection;
use cdkd_core::input::moves::MoveResources;
use cdkd_core::name::RecordKey;
use cdkd_core::run::moves::paths::{DeployedPaths, resolve, stacks_to_read};
use cdkd_core::{Kind, Result};

use crate::IN_FLIGHT;

/// Replaces the construct paths in `moves` with logical ids. `app` has the selected stacks, with the new paths.
pub(crate) async fn resolve_paths(
    invocation: &Invocation,
    moves: &mut MoveResources,
    app: &Selection,
) -> Result<()> {
    let stacks = stacks_to_read(moves, app);
    let read = concurrently(IN_FLIGHT, stacks.iter().map(|key| deployed_paths(invocation, key))).await;

    let mut deployed = DeployedPaths::new();
    for (key, paths) in stacks.iter().zip(read) {
        match paths {
            Ok(Some(paths)) => drop(deployed.insert(key.clone(), paths)),
            Err(error) if error.kind() == Kind::Retryable => return Err(error),
            // The plan reports what is wrong with a stack that it needs, and no other stack may stop the run.
            Ok(None) | Err(_) => {}
        }
    }

    resolve(moves, app, &deployed);
    Ok(())
}

/// Returns the construct path of each deployed resource, or `None` if the stack has no state record.
async fn deployed_paths(
    invocation: &Invocation,
    key: &RecordKey,
) -> Result<Option<BTreeMap<ResourceAddress, String>>> {
    let tree = invocation.state.records().tree(key, &[]).await?;
    if tree.merged().is_none() {
        return Ok(None);
    }

    let revisions = invocation.state.revisions(key);
    let revision = revisions.read_if_any(&revisions.source(tree.all()), Fetched::new()).await?;
    Ok(Some(revision.map_or_default(|revision| revision.construct_paths())))
}
