//! The data of a *call* (one create, update or delete) on its way to a provider.
//!
//! An [`Intent`] describes the call, and is written to the journal before the call is sent, so that another invocation
//! can finish it. Until its outcome is written too, the call is [`Open`]. A provider gets it as [`Sent`],
//! even if it has yet to send it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::ProviderKind;
use super::single_resource_stack::is_made_by_cloudformation;
use crate::address::ResourceAddress;
use crate::direct_calls::{self, Operation, Task, deletes};
use crate::error::Result;
use crate::name::{Account, PhysicalId, Region, ResourceType};
use crate::secrets::used_attribute::UsedAttribute;
use crate::state::{Change, ResourceState};
use crate::timestamp::Timestamp;
use crate::value::Node;

/// A call that is about to be sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Intent {
    /// The id is unique within the journal.
    #[serde(rename = "intent")]
    pub id: String,
    #[serde(rename = "logicalId")]
    pub address: ResourceAddress,
    pub operation: Operation,
    /// The resource type. For a call about a part, it is the part's type.
    #[serde(rename = "type")]
    pub type_name: ResourceType,
    /// The key of the part, if cdkd splits the resource into parts, such as a policy into one per role. Otherwise it is
    /// empty.
    pub part: String,
    /// The identifier of the resource. A create has one only if the desired state determines it.
    pub identifier: Option<PhysicalId>,
    /// For a create, this is the desired state, and for an update the patch. For a delete, see `delete_body`. The
    /// document form (see [`crate::value`]) has references instead of secrets.
    pub body: Value,
    /// The version of each secret that is sent, by the name of the secret. A later invocation reads the same versions,
    /// so that it sends and masks the same values even if a secret has been rotated since.
    #[serde(default)]
    pub versions: BTreeMap<String, String>,
    /// The changes of the record once the call is done.
    pub then: Vec<Change>,
    /// The changes of the record if the call fails after it may have changed something.
    #[serde(default)]
    pub otherwise: Vec<Change>,
    /// Who carries out the call. Journals of earlier versions of cdkd do not say.
    pub provider: Option<ProviderKind>,
    /// For a create, the proof that a resource which a failed call reports is the create's own (requirement P2):
    ///
    /// | value | what was known before the call | which reported identifier is new |
    /// |---|---|---|
    /// | `None` | nothing | none, as far as this field tells |
    /// | a name or identifier | it was newly generated, or a read found no such resource | one that contains it |
    /// | `PhysicalId::unknown()`, the empty text | the resource did not exist, but its identifier was not known | any |
    pub unused_name: Option<PhysicalId>,
    /// Some services answer a create with their latest existing resource. This is that resource's identifier before the
    /// first try. See `direct_calls::may_return_latest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest: Option<PhysicalId>,
    /// Whether an update has to fail instead of replacing the resource. Only CloudFormation would do that by itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub denies_replacement: bool,
    /// The attributes of a custom resource that the templates use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub used_attributes: Vec<UsedAttribute>,
    /// Whether a [temporary stack](super::temporary_stack) may get the update if Cloud Control refuses it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_fallback: bool,
    /// The idempotency token of the call.
    pub client_token: String,
    /// When the call was intended. A create or update is sent again only within
    /// [`TOKEN_LIFE`](crate::protocol::journal::TOKEN_LIFE).
    pub at: Timestamp,
}

impl Intent {
    /// Returns the resource state that goes on record if the call succeeds.
    pub fn new_state(&self) -> Option<&ResourceState> {
        self.then
            .iter()
            .find_map(|change| if let Change::Put { state, .. } = change { Some(state) } else { None })
    }

    /// Returns the identifier of the resource, or `PhysicalId::unknown()` for a create that does not know it yet.
    pub fn target(&self) -> &PhysicalId {
        self.identifier.as_ref().unwrap_or(PhysicalId::unknown())
    }
}

/// A call that was intended and has no outcome.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Open {
    pub intent: Intent,
    /// The token with which the call is polled. It is `None` unless the journal says that the call was accepted.
    pub request_token: Option<String>,
    /// The identifier that the provider has reported for the accepted call. A create may learn it only this way.
    pub identifier: Option<PhysicalId>,
}

/// A call whose intent is in the journal.
#[derive(Clone, Copy)]
pub struct Sent<'a> {
    pub intent: &'a Intent,
    /// The state of the resource: as it is, or for a create as it will be. A part has none.
    pub state: Option<&'a ResourceState>,
    /// Whether the same call may have arrived before.
    pub is_repeat: bool,
}

impl<'a> Sent<'a> {
    /// Returns the properties before and after the call, with references instead of secrets.
    pub fn states(self) -> Result<States> {
        let body = Node::from_document(&self.intent.body)?.stored().unwrap_or_default();
        Ok(States::new(self.intent.operation, body, self.state))
    }

    /// Converts the call to the input of [`crate::direct_calls`]. The task has no checkpoint, so a poll has to add it.
    pub fn task(self, states: &'a States, account: &'a Account, region: &'a Region) -> Task<'a> {
        let is_create = self.intent.operation == Operation::Create;
        Task {
            type_name: &self.intent.type_name,
            operation: self.intent.operation,
            account,
            region,
            identifier: if is_create { PhysicalId::unknown() } else { self.intent.target() },
            before: &states.before,
            desired: &states.desired,
            is_repeat: self.is_repeat,
            latest_version_before: self.intent.latest.as_deref(),
            mark: mark(&self.intent.client_token),
            checkpoint: None,
        }
    }
}

/// Returns the value of the tag `cdkd:token` that a create gives its resource.
pub fn mark(client_token: &str) -> &str {
    client_token.get(..16).unwrap_or(client_token)
}

/// Returns the body of a delete, which is normally null. If the delete needs the service's own API, as for a final
/// snapshot, the body has `WITH_SNAPSHOT` and `WITH_OPTIONS`. The presence of `WITH_OPTIONS` is what selects that API,
/// so it is `{}` if there are no options. For example, an ECR repository with `EmptyOnDelete` gets
/// `{"Snapshot": false, "Options": {"force": true}}`.
pub(crate) fn delete_body(state: &ResourceState, takes_snapshot: bool) -> Value {
    let type_name = state.type_name();
    let properties = state.properties();
    let options = deletes::options(type_name, properties, takes_snapshot);

    // A security group rule without a recorded id can only be revoked by its properties.
    let is_rule_without_id = state.model().get("Id").is_none()
        && deletes::rule_identifier(type_name, state.id(), properties).is_some();
    let has_options = options.is_object();
    let is_unsupported_by_cloud_control = is_made_by_cloudformation(type_name);
    let needs_service_api = has_options || is_rule_without_id || is_unsupported_by_cloud_control;

    // If a CloudFormation stack manages the resource, CloudFormation deletes it, so no direct call is needed.
    let is_direct_delete = needs_service_api && state.stack().is_none();
    if takes_snapshot || is_direct_delete {
        json!({ WITH_SNAPSHOT: takes_snapshot, WITH_OPTIONS: options.as_object().cloned().unwrap_or_default() })
    } else {
        Value::Null
    }
}

/// The field in the body of a delete that asks for a final snapshot.
pub const WITH_SNAPSHOT: &str = "Snapshot";

/// The field in the body of a delete that has further parameters. If it is present, [`direct_calls::deletes`] carries out
/// the delete.
pub const WITH_OPTIONS: &str = "Options";

/// The properties of a resource before and after a call.
pub struct States {
    /// The properties and attributes on record. It is null for a create, and for a call about a part.
    pub before: Value,
    /// The properties after the call. It is null for a delete.
    pub desired: Value,
}

impl States {
    pub(crate) fn new(operation: Operation, body: Value, state: Option<&ResourceState>) -> Self {
        let before = match state {
            Some(state) if operation != Operation::Create => state.model(),
            _ => Value::Null,
        };
        let desired = match operation {
            Operation::Create => body,
            Operation::Update => {
                direct_calls::patched(state.map_or(&Value::Null, ResourceState::properties), &body)
            }
            Operation::Delete => Value::Null,
        };

        Self { before, desired }
    }
}

/// Returns a task for a read through [`crate::direct_calls`]. The fields that only a change needs have dummy values.
pub fn task_for_read<'a>(
    account: &'a Account,
    region: &'a Region,
    type_name: &'a str,
    identifier: &'a str,
    desired: &'a Value,
) -> Task<'a> {
    Task {
        type_name,
        operation: Operation::Create,
        account,
        region,
        identifier,
        before: &Value::Null,
        desired,
        is_repeat: false,
        latest_version_before: None,
        mark: "",
        checkpoint: None,
    }
}
