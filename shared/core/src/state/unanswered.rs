//! Remembers the calls to custom resource handlers that timed out, in the record's field `deploy.unansweredCalls`.
//!
//! A handler that did not answer a create may still have created something. The record has no resource for that, so
//! later plans warn about it.
//!
//! An unanswered update is kept in the state of its resource (`note_unanswered_update`). Earlier versions of cdkd
//! stored it in this field instead, and gave both kinds of entry the token of the request as their value. So an entry
//! with a token counts as an update if the record has the resource, and as a create otherwise. In this sample, `Seed`
//! is a create, and `Migration` comes from an earlier version:
//!
//! ```text
//! "unansweredCalls": { "Seed": "create", "Migration": "{token}" }
//! ```

use super::{Change, Record, ResourceState};
use crate::address::ResourceAddress;

/// The value of an entry for a create.
const CREATE: &str = "create";

impl Record {
    pub(super) fn note_unanswered_create(&mut self, address: &ResourceAddress) {
        if let Some(mut deploy) = self.deploy() {
            deploy.unanswered_calls.insert(address.to_string(), CREATE.into());
            self.set_deploy(&deploy);
        }
    }

    /// Returns a warning for each create that may have made a resource which no record has.
    pub(crate) fn warnings_of_unanswered_creates(&self) -> Vec<String> {
        let unanswered_updates = self.unanswered_updates();

        let mut warnings = Vec::new();
        for address in self.deploy().unwrap_or_default().unanswered_calls.keys() {
            let is_update = unanswered_updates.iter().any(|(updated, _)| updated.as_str() == address);
            if !is_update {
                warnings.push(format!(
                    "the handler of `{address}` had not responded to a Create request when an earlier \
                     deploy stopped waiting for this custom resource. Check whether it created anything \
                     in AWS, and delete that yourself"
                ));
            }
        }
        warnings
    }

    /// Returns the resources for which an earlier version of cdkd has noted an unanswered update.
    pub(crate) fn unanswered_updates(&self) -> Vec<(ResourceAddress, &ResourceState)> {
        let mut unanswered_updates = Vec::new();
        for (address, entry) in self.deploy().unwrap_or_default().unanswered_calls {
            if entry != CREATE
                && let Some(state) = self.view(&address)
            {
                unanswered_updates.push((ResourceAddress::from(address.as_str()), state));
            }
        }
        unanswered_updates
    }

    /// If an earlier version of cdkd has noted an unanswered update of the resource, returns the change that makes the next deploy
    /// send all properties again.
    pub(crate) fn repeat_of_unanswered_update(&self, address: &ResourceAddress) -> Option<Change> {
        let (_, recorded) = self.unanswered_updates().into_iter().find(|(updated, _)| updated == address)?;
        let names = recorded.properties().as_object()?.keys().map(String::as_str);

        let mut state = recorded.clone();
        // The next deploy sends the properties that count as changed by hand, even if the template is unchanged.
        // `ServiceToken` is left out. It names the handler, and is no setting of the resource.
        state.add_changed_by_hand(names.filter(|name| *name != "ServiceToken"));
        Some(Change::Put { address: address.clone(), state })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::references::testing::record;

    #[test]
    fn a_create_is_named_and_an_update_of_an_earlier_version_is_sent_again() {
        let seed = json!({ "resourceType": "Custom::Seed", "physicalId": "s", "properties": { "ServiceToken": "t", "A": 1 } });
        let calls = json!({ "Updated": "a token", "Created": "a token" });
        let mut record = record(
            "P",
            json!({ "resources": { "Updated": seed, "Again": seed }, "deploy": { "stackId": "id", "unansweredCalls": calls } }),
        );
        record.note_unanswered_create(&"Again".into());

        let warnings = record.warnings_of_unanswered_creates();
        let named: Vec<_> = warnings.iter().filter_map(|warning| warning.split('`').nth(1)).collect();
        assert_eq!(named, ["Created", "Again"]);

        assert_eq!(record.repeat_of_unanswered_update(&"Again".into()), None);
        record.repeat_of_unanswered_update(&"Updated".into()).unwrap().apply(&mut record);
        assert_eq!(record.view("Updated").unwrap().changed_by_hand().collect::<Vec<_>>(), ["A"]);
    }
}
