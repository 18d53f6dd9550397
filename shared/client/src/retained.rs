//! Finds the resources that stacks have retained, and that still exist outside of all stacks.

use std::collections::BTreeSet;

use cdkd_core::format;
use cdkd_core::name::RecordKey;
use cdkd_core::provider::{identifiers, with_account_and_region};
use cdkd_core::revision::retained::RetainedNote;
use cdkd_core::state::Record;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;

use crate::Client;
use crate::error::{Error, Result};
use crate::stacks::CONCURRENT_READS;

/// How many resources are read at a time. Cloud Control throttles early.
const CONCURRENT_CHECKS: usize = 4;

#[derive(Clone, Debug)]
pub struct LeftBehind {
    pub note: RetainedNote,
    /// Why it is not known whether the resource still exists.
    pub doubt: Option<String>,
}

impl Client {
    /// Returns what the wanted stacks have left in AWS, whether or not these stacks still exist.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn left_behind(&self, is_wanted: impl Fn(&RecordKey) -> bool) -> Result<Vec<LeftBehind>> {
        let storage = &self.state_storage().await?;
        let listed = self.list_write_times(storage, &RetainedNote::folder(&storage.prefix)).await?;
        let wanted = listed.keys().filter(|object_key| {
            RetainedNote::stack_of(object_key, &storage.prefix).is_some_and(|key| is_wanted(&key))
        });
        let read = async |object_key: &String| {
            let Some(body) = self.listed_object(storage, object_key).await? else { return Ok(None) };
            let note =
                format::read(&body).map_err(|why| why.into_error(&format!("`{object_key}`"), "delete it"))?;
            Ok::<Option<RetainedNote>, Error>(Some(note))
        };
        let notes: Vec<_> = stream::iter(wanted).map(read).buffered(CONCURRENT_READS).try_collect().await?;
        let mut notes: Vec<RetainedNote> = notes.into_iter().flatten().collect();
        if notes.is_empty() {
            return Ok(Vec::new());
        }

        // A rollback or an import may have given a resource a stack again, which may have retained it once more.
        let mut taken = BTreeSet::new();
        self.each_record(|_, key, body| {
            let Some(key) = key else { return };
            let Ok(record) = Record::parse_read_only(body, &key) else { return };
            let parts = record.resource_states().flat_map(|(_, state)| identifiers(state));
            taken.extend(parts.map(|(type_name, identifier)| (key.region.clone(), type_name, identifier)));
        })
        .await?;
        notes.sort_by_key(|note| std::cmp::Reverse(note.at));
        notes.retain(|note| {
            taken.insert((note.key.region.clone(), note.resource.type_name.clone(), note.identifier.clone()))
        });

        let checked: Vec<_> = stream::iter(notes)
            .map(|note| self.unless_deleted(note))
            .buffered(CONCURRENT_CHECKS)
            .try_collect()
            .await?;
        Ok(checked.into_iter().flatten().collect())
    }

    async fn unless_deleted(&self, note: RetainedNote) -> Result<Option<LeftBehind>> {
        let region = &note.key.region;
        let identifier = with_account_and_region(&note.identifier, &self.account.parse()?, region);
        let input = json!({ "TypeName": note.resource.type_name, "Identifier": identifier });
        let read =
            cdkd_http::json(&self.config, region, "cloudcontrolapi", "CloudApiService.GetResource", &input)
                .await;
        Ok(match read {
            Err(failure) if failure.code == "ResourceNotFoundException" => None,
            read => Some(LeftBehind { note, doubt: read.err().map(|failure| failure.code) }),
        })
    }
}
