//! Reads the revisions around history entries, to show what a run has changed, or how one resource has changed.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::address::ResourceAddress;
use cdkd_core::digest::Digest;
use cdkd_core::format;
use cdkd_core::name::RecordKey;
use cdkd_core::render::history::{ResourceChange, RunRevisions, ShownRevision};
use cdkd_core::revision::Revision;
use cdkd_core::revision::history::{Before, EntryKey};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{HistoryItem, HistoryReader};
use crate::error::{Error, Result};
use crate::stacks::CONCURRENT_READS;

type RevisionKey = (RecordKey, Digest);
type ChangedItem = (HistoryItem, Vec<ResourceChange>);

fn revision_before(stack: &RecordKey, key: &EntryKey) -> Option<RevisionKey> {
    let Before::Revision(digest) = &key.before else { return None };
    Some((stack.clone(), digest.clone()))
}

fn revision_after(item: &HistoryItem) -> Option<RevisionKey> {
    Some((item.stack.clone(), item.stored.entry.revision.clone()?))
}

impl HistoryReader<'_> {
    /// Adds to each item what its run has changed in the stack.
    ///
    /// # Errors
    /// Fails if the state bucket cannot be read.
    pub async fn with_changes(&self, items: Vec<HistoryItem>) -> Result<Vec<ChangedItem>> {
        let mut keys = BTreeSet::new();
        for item in &items {
            keys.extend(revision_before(&item.stack, &item.key).into_iter().chain(revision_after(item)));
            keys.extend(self.sources_of_moves(item));
        }
        let revisions = self.read_revisions(keys).await?;

        let with_changes = |item: HistoryItem| {
            let sources = self.sources_of_moves(&item).filter_map(|key| revisions.get_key_value(&key));
            let around_run = RunRevisions {
                before: revision_before(&item.stack, &item.key).and_then(|key| revisions.get(&key)),
                after: revision_after(&item).and_then(|key| revisions.get(&key)),
                sources: sources.map(|((source, _), revision)| (&source.stack, revision)).collect(),
            };
            let changes = around_run.changes(&item.stored);
            (item, changes)
        };
        Ok(items.into_iter().map(with_changes).collect())
    }

    /// Returns the changes of some resources of a stack, newest first. Behind a move, it follows the resource to its earlier place.
    ///
    /// # Errors
    /// Fails if the state bucket cannot be read.
    pub async fn changes_of_resources(
        &self,
        stack: &RecordKey,
        addresses: BTreeSet<ResourceAddress>,
    ) -> Result<Vec<ChangedItem>> {
        let mut found = Vec::new();
        // Each place has the time before which the resources were there.
        let mut places = vec![(stack.clone(), addresses, i64::MAX)];
        while let Some((stack, mut addresses, until)) = places.pop() {
            let mut items = self.items(|key, _| *key == stack, usize::MAX).await?;
            items.retain(|item| item.key.at < until);
            for (item, mut changes) in self.with_changes(items).await? {
                changes.retain(|change| addresses.contains(change.logical_id.as_str()));
                // The move of a run that has failed was undone, or is repeated by a later entry.
                for change in changes.iter().filter(|_| item.status != super::EntryStatus::Unpublished) {
                    let Some(from) = &change.moved_from else { continue };
                    addresses.remove(change.logical_id.as_str());
                    let source = RecordKey::new(from.stack.clone(), stack.region.clone());
                    places.push((source, [from.address().clone()].into(), item.key.at));
                }
                if !changes.is_empty() {
                    found.push((item, changes));
                }
            }
        }
        found.sort_by_key(|(item, _)| std::cmp::Reverse(item.key.at));
        Ok(found)
    }

    /// Returns the construct paths that a stack has had in its earlier revisions.
    ///
    /// # Errors
    /// Fails if the state bucket cannot be read.
    pub async fn earlier_paths(&self, stack: &RecordKey) -> Result<BTreeMap<ResourceAddress, String>> {
        let entries = self.log.histories.get(stack).into_iter().flat_map(|history| &history.entries);
        let revisions =
            self.read_revisions(entries.filter_map(|key| revision_before(stack, key)).collect()).await?;
        Ok(revisions.into_values().flat_map(|revision| revision.paths).collect())
    }

    /// Returns the revisions that the stacks from which resources have moved had before the run of an item.
    fn sources_of_moves(&self, item: &HistoryItem) -> impl Iterator<Item = RevisionKey> {
        item.stored.entry.moves.iter().filter_map(|moved| {
            let source = RecordKey::new(moved.from.stack.clone(), item.stack.region.clone());
            let entry = self.log.histories.get(&source)?.entries.iter().find(|key| key.at >= item.key.at)?;
            revision_before(&source, entry)
        })
    }

    /// Leaves out the revisions that are no longer kept. A scrub may have edited one, so its digest is not checked.
    async fn read_revisions(
        &self,
        keys: BTreeSet<RevisionKey>,
    ) -> Result<BTreeMap<RevisionKey, ShownRevision>> {
        let read = async |(stack, digest): RevisionKey| {
            let object_key = stack.revision(&self.storage.prefix, &digest);
            let body = self.client.object_of(&self.storage.s3, &self.storage.bucket, &object_key).await?;
            let revision = body.and_then(|body| format::read::<Revision>(&body).ok());
            Ok::<_, Error>(revision.map(|revision| ((stack, digest), revision.into())))
        };
        let revisions: Vec<_> = stream::iter(keys).map(read).buffered(CONCURRENT_READS).try_collect().await?;
        Ok(revisions.into_iter().flatten().collect())
    }
}
