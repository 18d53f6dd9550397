//! Adds the stacks that may have to [follow](cdkd_core::run::followers) the exports and outputs of a run.

use std::collections::BTreeSet;

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_aws::tasks::concurrently;
use cdkd_core::assembly::{SelectedStack, Selection};
use cdkd_core::name::RecordKey;
use cdkd_core::revision::is_lacking;
use cdkd_core::run::followers::Producers;
use cdkd_core::run::plan::StackReason;
use cdkd_core::state::ResourceLocation;
use cdkd_core::{Code, Result};

use crate::IN_FLIGHT;
use crate::members::{Member, Members};
use crate::redeploy::{as_selected, read_stack};

/// Adds the stacks that import or read from the selected ones, directly or through others. Those without a revision
/// stay outside of the run.
pub(crate) async fn add(
    invocation: &Invocation,
    selection: &mut Selection,
    members: &mut Members,
) -> Result<()> {
    let mut last: BTreeSet<RecordKey> = selection.stacks.iter().map(SelectedStack::key).collect();
    let view = View::new(invocation);
    let mut producers = Producers::default();
    // An output can be read from any region.
    for region in view.all_extracts().await? {
        producers.add(region.iter(), &selection.stacks);
    }
    let mut seen = last.clone();
    let mut followers = Vec::new();
    while !last.is_empty() {
        let next: Vec<RecordKey> =
            producers.consumers_of(&last).filter(|key| !seen.contains(key)).cloned().collect();
        let reads = next.iter().map(|key| read_stack(invocation, key, &[]));
        let found = concurrently(IN_FLIGHT, reads).await;
        last.clear();
        for (key, kept) in next.into_iter().zip(found) {
            seen.insert(key.clone());
            let kept = match kept {
                Err(error) if is_lacking(&error) || error.code() == Code::UnsupportedStateVersion => {
                    selection.notices.push(format!("{key} cannot be redeployed: {}", error.message()));
                    continue;
                }
                kept => kept?,
            };
            if let Some(id) = kept.deleted {
                selection
                    .notices
                    .push(format!("{key} cannot be redeployed: a failed run has deleted `{id}`"));
                continue;
            }
            // Its revision would claim the resource, and its exports, a second time.
            if let Some(to) = kept.departed.iter().find(|to| is_deployed_to(selection, &key, to)) {
                selection
                    .notices
                    .push(format!("{key} cannot be redeployed: one of its resources has moved to `{to}`"));
                continue;
            }
            followers.extend(as_selected(invocation, &key, kept.stack)?);
            members.insert(key.clone(), Member { reason: StackReason::Follower, ..kept.member });
            // Only a stack that follows can pass new values on, so the search does not go on behind the
            // others.
            last.insert(key);
        }
    }
    selection.add(followers, &producers.0)
}

/// Whether the run has the place to which a resource of a stack has moved.
fn is_deployed_to(selection: &Selection, from: &RecordKey, to: &ResourceLocation) -> bool {
    let target = RecordKey::new(to.stack.clone(), from.region.clone());
    selection.stacks.iter().any(|stack| stack.key() == target && stack.has_resource(to.address()))
}
