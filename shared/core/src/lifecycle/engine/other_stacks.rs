//! Searches the records of other stacks for a physical resource. Start with [`Engine::other_owner`].

use std::collections::BTreeMap;

use super::Engine;
use crate::error::{Kind, Result};
use crate::lifecycle::calls::MAX_READ_TRIES;
use crate::lifecycle::host::Reach;
use crate::name::RecordKey;
use crate::protocol::recorded::all_recorded;
use crate::schedule::backoff;
use crate::stack_plan::identity::{self, ResourceIdentity};
use crate::state::Record;

impl Engine<'_> {
    /// Makes the next search read the records again.
    pub(in crate::lifecycle) async fn forget_other_owners(&self) {
        self.owners_in_other_stacks.lock().await.clear();
    }

    /// Returns another stack that has a physical resource on record. `reach` says which stacks are searched. Their
    /// records are read once per invocation and `reach`.
    pub(in crate::lifecycle) async fn other_owner(
        &self,
        identity: &ResourceIdentity,
        reach: Reach,
    ) -> Result<Option<RecordKey>> {
        let mut cache = self.owners_in_other_stacks.lock().await;
        if let Some(owner_by_identity) = cache.get(&reach) {
            return Ok(owner_by_identity.get(identity).cloned());
        }

        let mut owner_by_identity: BTreeMap<ResourceIdentity, RecordKey> = BTreeMap::new();
        let mut visit = |key: &RecordKey, record: &Record| {
            for physical in certainly_owned_identities(record) {
                // The same name in another region is another resource, unless it belongs to IAM, which is global.
                if physical.is_global() || key.region == self.key().region {
                    owner_by_identity.insert(physical, key.clone());
                }
            }
        };

        // A failure would fail the delete, and with it a rollback. So the records are read again if S3 was unavailable.
        let mut tries = 1;
        while let Err(error) = self.host.other_stacks(reach, &mut visit).await {
            if error.kind() != Kind::Retryable || tries == MAX_READ_TRIES {
                return Err(error);
            }
            let jitter = true;
            self.sleep_within_budget(backoff(tries), jitter).await;
            tries += 1;
        }

        let owner = owner_by_identity.get(identity).cloned();
        cache.insert(reach, owner_by_identity);
        Ok(owner)
    }
}

/// Returns the physical resources of a record, without those that may be gone and the remains of failed creates.
fn certainly_owned_identities(record: &Record) -> Vec<ResourceIdentity> {
    let mut identities = Vec::new();
    for recorded in all_recorded(record) {
        if !recorded.state.is_doubtful() && recorded.taint().is_none() {
            identities.extend(identity::identities(&recorded.address, &recorded.state));
        }
    }
    identities
}
