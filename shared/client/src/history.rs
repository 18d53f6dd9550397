//! Reads the histories of stacks from the state bucket.

use cdkd_core::format;
use cdkd_core::name::RecordKey;
use cdkd_core::revision::history::{self, Before, EntryKey};
use cdkd_core::run::documents::history::Entry;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::Client;
use crate::error::Result;
use crate::stacks::READS;

/// What a run has begun to do to a stack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryItem {
    pub stack: RecordKey,
    pub key: EntryKey,
    pub entry: Entry,
    pub fate: Fate,
}

/// What has become of the revision of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Fate {
    /// The stack has it now.
    Current,
    /// A later run has replaced it.
    Earlier,
    /// The run has failed before the stack got it, or is still at work.
    Unpublished,
}

impl Client {
    /// Returns the newest entries of the stacks that are `wanted`, the last one first.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn history(
        &self,
        wanted: impl Fn(&RecordKey) -> bool,
        most: usize,
    ) -> Result<Vec<HistoryItem>> {
        let storage = &self.state_storage().await?;
        let listed = self.times(storage, &format!("cdkd-templates/{}/", storage.prefix)).await?;
        let histories = history::of_listing(listed.keys().map(String::as_str), &storage.prefix);
        let mut found = Vec::new();
        for (stack, history) in histories.iter().filter(|(stack, _)| wanted(stack)) {
            found.extend(
                history.entries.iter().enumerate().map(|(n, key)| (stack, key, history.entries.get(n + 1))),
            );
        }
        found.sort_by_key(|(_, key, _)| std::cmp::Reverse(key.at));
        let read = async |(stack, key, next): (&RecordKey, &EntryKey, Option<&EntryKey>)| {
            let place = key.place(stack, &storage.prefix);
            let Some(body) = self.listed_object(storage, &place).await? else { return Ok(None) };
            let entry: Entry =
                format::read(&body).map_err(|why| why.into_error(&format!("`{place}`"), "delete it"))?;
            let (after, fate) = match next {
                Some(next) => (Some(next.before.clone()), Fate::Earlier),
                None => (
                    self.record(stack).await.ok().and_then(|it| it.deploy()?.revision).map(Before::Revision),
                    Fate::Current,
                ),
            };
            // Nobody can tell what a stack had before another tool has changed it.
            let is_published =
                after == entry.revision.clone().map(Before::Revision) || after == Some(Before::Other);
            let fate = if is_published { fate } else { Fate::Unpublished };
            Result::Ok(Some(HistoryItem { stack: stack.clone(), key: key.clone(), entry, fate }))
        };
        let items: Vec<_> = stream::iter(found).take(most).map(read).buffered(READS).try_collect().await?;
        Ok(items.into_iter().flatten().collect())
    }
}
