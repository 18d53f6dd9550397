//! Adds the [followers](crate::run::stack::references::followers) to a run: the deployed stacks that use its exports
//! or outputs, directly or indirectly.
//!
//! If the input asks for it, they are redeployed from their stored *revisions* (templates and settings), so that they
//! get the new values. `read-assembly` runs the [`FollowerSearch`] once to learn which revisions to read, and the
//! selection runs it again to add the stacks.

use std::collections::BTreeSet;

use super::{DeployedRevision, DeployedStacks, Member, RunStacks};
use crate::assembly::{SelectedStack, Selection};
use crate::error::{Code, Error, Result};
use crate::name::{Account, RecordKey};
use crate::references::edges::Extract;
use crate::revision::means_no_usable_revision;
use crate::run::StackReason;
use crate::run::stack::references::followers::Producers;

/// A breadth-first search for the stacks that import or read from the stacks of a run, directly or through others.
pub struct FollowerSearch {
    producers: Producers,
    seen: BTreeSet<RecordKey>,
    /// The stacks whose consumers come next.
    frontier: BTreeSet<RecordKey>,
}

impl FollowerSearch {
    pub(super) fn new(selection: &Selection, references: &[Extract<'_>]) -> Self {
        let mut producers = Producers::default();
        producers.add(references.iter().copied(), &selection.stacks);

        let selected: BTreeSet<RecordKey> = selection.stacks.iter().map(SelectedStack::key).collect();
        Self { producers, seen: selected.clone(), frontier: selected }
    }

    /// Returns the consumers of the `frontier` that were not returned before, or `None` when the search is over. The
    /// search goes on only from those that the caller passes to `include_consumers_of`.
    pub fn next_consumers(&mut self) -> Option<Vec<RecordKey>> {
        let frontier = std::mem::take(&mut self.frontier);
        let consumers = self.producers.consumers_of(&frontier);
        let unseen_consumers: Vec<RecordKey> =
            consumers.filter(|key| !self.seen.contains(key)).cloned().collect();

        self.seen.extend(unseen_consumers.iter().cloned());
        if unseen_consumers.is_empty() { None } else { Some(unseen_consumers) }
    }

    /// Includes the consumers of `key` in the next round. Call it only for a stack that joins the run, because no
    /// other can pass new values on.
    pub fn include_consumers_of(&mut self, key: RecordKey) {
        self.frontier.insert(key);
    }
}

impl DeployedRevision {
    /// Returns why the stack cannot be redeployed from its revision together with the selected stacks, if there is a
    /// reason.
    pub fn obstacle_to_following(&self, key: &RecordKey, selection: &Selection) -> Option<String> {
        if let Some(address) = &self.deleted_by_failed_run {
            return Some(format!("that template still has `{address}`, which a failed deploy deleted"));
        }

        // The old template would claim the moved resource and its exports a second time.
        for destination in &self.move_destinations {
            let destination_key = RecordKey::new(destination.stack.clone(), key.region.clone());
            let mut destination_stacks =
                selection.stacks.iter().filter(|stack| stack.key() == destination_key);
            if destination_stacks.any(|stack| stack.has_resource(destination.address())) {
                return Some(format!("that template still has a resource that has moved to `{destination}`"));
            }
        }
        None
    }
}

impl RunStacks {
    /// Adds the consumers of the run's stacks with their revisions. A consumer that cannot be redeployed is left out,
    /// with a notice.
    pub(super) fn add_followers(&mut self, account: &Account, deployed: &DeployedStacks<'_>) -> Result<()> {
        let mut search = FollowerSearch::new(&self.selection, &deployed.references);
        let mut followers = Vec::new();

        while let Some(consumers) = search.next_consumers() {
            for key in consumers {
                let Some(revision) = self.revision_to_follow_with(&key, deployed)? else { continue };

                followers.extend(revision.stack.into_selected(&key, account)?);
                self.members.insert(key.clone(), Member { reason: StackReason::Follower, ..revision.member });
                search.include_consumers_of(key);
            }
        }

        // Each follower is deployed after the stacks whose values it uses.
        let producers_by_stack = &search.producers.0;
        self.selection.add(followers, producers_by_stack)
    }

    /// Returns the revision of a consumer. If the consumer cannot follow, it adds a notice that says why, and returns `None`.
    fn revision_to_follow_with(
        &mut self,
        key: &RecordKey,
        deployed: &DeployedStacks<'_>,
    ) -> Result<Option<DeployedRevision>> {
        let obstacle = match deployed.revisions.get(key) {
            Some(Ok(revision)) => match revision.obstacle_to_following(key, &self.selection) {
                Some(obstacle) => obstacle,
                None => return Ok(Some(revision.clone())),
            },
            // The stack has no usable revision, or this version of cdkd cannot read its state. That does not fail the
            // run, but any other error does.
            Some(Err(error))
                if means_no_usable_revision(error) || error.code() == Code::UnsupportedStateVersion =>
            {
                error.message().to_owned()
            }
            Some(Err(error)) => return Err(error.clone()),
            None => {
                return Err(Error::new(
                    Code::InternalError,
                    format!("cdkd needed the saved template of {key} before it had read it"),
                ));
            }
        };

        self.selection.notices.push(format!(
            "{key} uses values of the stacks in this deploy, but cannot be redeployed with its saved \
             template: {obstacle}. It keeps the old values until you deploy it from its app"
        ));
        Ok(None)
    }
}
