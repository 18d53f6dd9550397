//! Determines which secrets can have reached a resource (requirement S24).
//!
//! Each response of AWS is searched for secrets before it is stored. Searching for all secrets of the stack would also
//! mask values that only happen to contain one. So the search in a resource's model is limited to the secrets that were
//! sent to that resource.
//!
//! An `Address` names a physical resource for a provider. It may have the recorded `state`, and the `call` that is
//! changing the resource, whose secrets the record does not have yet.

use super::Address;
use crate::name::{Account, RecordKey, ResourceType};
use crate::resource_types::facts;
use crate::schema;
use crate::secrets::chance::KnownTexts;
use crate::secrets::redactor::SecretFlow;
use crate::state::{Change, Record, ResourceState};
use crate::value::Node;

impl Address<'_> {
    /// Returns the secrets to mask in the model of this resource, and the texts that are public anyway. `record` is
    /// that of its stack.
    pub fn secret_flow(self, account: &Account, key: &RecordKey, record: &Record) -> SecretFlow {
        let states = self.contributing_states(record);
        // After a failed update, AWS may have either the recorded properties or those that the update has sent.
        let mut sent: Vec<Node> =
            states.iter().flat_map(|state| [state.parsed_properties(), state.last_sent()]).collect();
        if let Some(call) = self.call
            && let Ok(body) = Node::from_document(&call.body)
        {
            sent.push(body);
        }

        SecretFlow {
            given: sent.iter().flat_map(Node::secrets).cloned().collect(),
            // The handler of a custom resource can read any secret by itself.
            reads_secrets: schema::is_custom(self.type_name),
            visible: self.public_texts(account, key, record),
            ..SecretFlow::default()
        }
    }

    /// Returns the resource states whose secrets may be in the model of this resource.
    fn contributing_states<'s>(&'s self, record: &'s Record) -> Vec<&'s ResourceState> {
        let mut states = self.states_after_call();
        states.extend(self.state);

        // Other resources of the same service can write into this one, as policies do into a role.
        if !facts(self.type_name).update.shared_lists.is_empty() {
            let others = record.resource_states().map(|(_, state)| state);
            states.extend(others.filter(|state| service(state.type_name()) == service(self.type_name)));
        }
        states
    }

    /// Returns the resource states that the running call will record if it succeeds. Outside of a call there are none.
    fn states_after_call(&self) -> Vec<&ResourceState> {
        let Some(call) = self.call else { return Vec::new() };
        call.then.iter().filter_map(Change::resource).map(|(_, state)| state).collect()
    }

    /// Returns the texts that are visible anyway, so that they are not masked if a secret happens to contain them.
    fn public_texts(&self, account: &Account, key: &RecordKey, record: &Record) -> KnownTexts {
        let mut visible = KnownTexts::default();
        for text in [
            account.as_str(),
            key.region.as_str(),
            key.region.partition().url_suffix,
            key.stack.as_str(),
            self.identifier,
        ] {
            visible.add(text);
        }

        // The response of a handler is searched for all secrets, and may repeat its properties or the ids of other resources.
        if schema::is_custom(self.type_name) {
            for (_, state) in record.resource_states() {
                visible.add(state.id());
            }
            if let Some(desired) = self.states_after_call().first() {
                visible.add_all(desired.properties());
            }
        }
        visible
    }
}

/// Returns `IAM` for `AWS::IAM::Role`.
fn service(type_name: &ResourceType) -> Option<&str> {
    type_name.split("::").nth(1)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::secrets::redactor::{KnownSecret, Redactor};
    use crate::value::Secret;

    const SETTINGS: &str = "{{resolve:secretsmanager:settings}}";

    fn masked(type_name: &str, properties: Value) -> Value {
        let key = RecordKey::parse("Shop", "us-east-1").unwrap();
        let mut state = ResourceState::new(type_name, "orders-1");
        state.set_properties(properties);
        let address = Address {
            type_name: &type_name.into(),
            identifier: &"orders-1".into(),
            state: Some(&state),
            call: None,
        };
        let flow = address.secret_flow(&"123456789012".parse().unwrap(), &key, &Record::new(&key));

        let plain =
            json!({ "region": "us-east-1", "table": "orders", "stage": "prod", "password": "hunter-2" })
                .to_string();
        let redactor =
            Redactor::for_resource(&[KnownSecret { plain: &plain, secret: &Secret::own(SETTINGS) }], &flow);
        redactor.value(&json!("us-east-1 orders products prod hunter-2"), None)
    }

    #[test]
    fn s24_a_secret_is_masked_only_where_it_can_have_flowed() {
        assert_eq!(masked("AWS::KMS::Key", json!({})), "us-east-1 orders products prod hunter-2");
        assert_eq!(
            masked("AWS::KMS::Key", json!({ "Description": SETTINGS })),
            "us-east-1 orders products *** ***"
        );
        assert_eq!(masked("Custom::Thing", json!({})), "us-east-1 orders products prod ***");
    }
}
