//! Declares `metadata.cdkd`, the field in which cdkd keeps its own bookkeeping for each resource in a state record.
//!
//! Other tools share the record, so everything that only cdkd needs goes here. The methods of `ResourceState` read and write these
//! fields, and `docs/contributing/state-record.md` describes them. A *nonce* is the random id of a run's lock, and identifies the
//! run. A *pending delete* is an entry for a physical resource that has yet to be deleted.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::field::{Field, List, Object, Verbatim, present};
use super::moves::{Arrival, Departure};
use super::{Origin, ReadValues};
use crate::name::{PhysicalId, ResourceType, StackName};
use crate::timestamp::Timestamp;

/// The field `metadata` of a resource state, which other tools use too.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Metadata {
    #[serde(default, skip_serializing_if = "Field::is_absent")]
    pub cdkd: Field<OwnMetadata>,
    #[serde(flatten)]
    unknown: Object,
}

/// The field `metadata.cdkd` of a resource state. A flag counts as set if it is there.
#[serde_with::apply(
    Field => #[serde(default, skip_serializing_if = "Field::is_absent")],
    List => #[serde(default, skip_serializing_if = "Field::is_absent")],
)]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OwnMetadata {
    /// How often the logical id got a new resource.
    pub generation: Field<u64>,
    /// The mark of the create, which is the tag `cdkd:token` of the resource.
    pub token: Field<String>,
    /// How the resource has come into cdkd's hands: `by` is `create` or `import`, and `run` is the name of that run.
    pub origin: Field<Verbatim<Origin>>,
    /// The name of the single-resource stack, or `Stack#LogicalId` if the resource remains in an adopted stack of CloudFormation.
    pub stack: Field<String>,
    /// The policy of an adopted stack has kept the resource from being replaced or deleted.
    pub protected: Field<bool>,
    /// The logical id that a moved resource has in its single-resource stack.
    pub id_in_stack: Field<String>,
    /// The inline policies of a policy with several targets.
    pub parts: List<Part>,
    /// By JSON pointer, which parts of the properties are secrets, where the text alone does not say so.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub texts: Option<Value>,
    /// The client token of the call that the attributes of a custom resource come from. While the run lasts, it leads to
    /// secret values of the response, which the record does not contain.
    pub answered: Field<String>,
    /// The secret in Secrets Manager to which attributes refer. It is deleted with the resource.
    pub attribute_store: Field<String>,
    /// The references in the properties come from the template. Without this, an earlier scrub may have written them.
    pub references_are_sent: Field<bool>,
    /// The attributes of a custom resource that sound like credentials, but are parts of names.
    pub public_attributes: List<String>,
    /// The JSON pointers of properties that have got another stored form for the same value. An undo takes that back without a call.
    pub respelled: List<String>,
    /// The nonce of the run that has done that.
    pub respelled_by: Field<String>,
    /// By property, what AWS had before a template set it, unless a reset leads there. For an API deployment, `StageName` has the id of the
    /// deployment from which it has taken that stage, if the stack does not have that one, and its successors have `{inherited}`
    /// with that id. An undo returns to these values.
    pub found_values: Field<Object>,
    /// The create has not ended.
    pub unfinished: Field<bool>,
    /// The token of the Cloud Control request for a resource that has not stabilized.
    pub settling: Field<String>,
    /// Not all of an attachment is written.
    pub incomplete: Field<bool>,
    /// The resource may be gone, so the next run reads it first.
    pub doubtful: Field<bool>,
    /// The nonce of the run whose rollback has given up this replacement, or has got this physical id from a handler.
    pub undone_by: Field<String>,
    /// The nonce of the first deploy that has failed to delete the resource. Later deploys try again only if that can lose nothing.
    pub failed_delete: Field<String>,
    /// Of several resources that share an attachment or the stage of an API, the one with the highest rank has written it last.
    pub rank: Field<u64>,
    /// The properties that the next deploy sets again.
    pub changed_by_hand: List<String>,
    pub attempted: Field<Attempted>,
    /// When a request to Cloud Control was made that was cancelled or given up, and on which the service may still work.
    pub given_up_at: Field<Timestamp>,
    /// The token of that request. The next call for the resource waits for its end.
    pub given_up_request: Field<String>,
    /// The properties that a rollback could not take back, because AWS keeps their values.
    pub residue: List<String>,
    /// `proven` or `unproven`, in a pending delete that a failed create or a rollback has left.
    pub remnant: Field<Taint>,
    /// The digest of what a version or an API deployment has captured, or `withLeftovers` if the clean-up
    /// deletes some of that. It shows that a run has changed a source and has ended before the next snapshot.
    /// It is `imported` if an imported source did not have the app's properties yet, and `withOldSecret` after a drift
    /// check has accepted a rotation.
    pub source_digest: Field<String>,
    /// The digest of the code that a version of a function has captured. It is `unknown` in a version or an API deployment that cdkd
    /// has not made, whose `sourceDigest` only shows how cdkd has found its sources.
    pub code_digest: Field<String>,
    /// It is there in a pending delete that stands for a resource which leaves for another stack.
    pub departure: Field<Verbatim<Departure>>,
    /// It is there in a moved resource state until a deploy of its stack has succeeded.
    pub arrival: Field<Verbatim<Arrival>>,
    /// The last other stack to which the resource has belonged.
    pub former_stack: Field<StackName>,
    /// The outputs of its former stacks that have named the resource, in the form of `readValues`. Their readers have its name. The
    /// output `*` stands for any, and has the id and the attributes of the resource.
    pub former_outputs: Field<Verbatim<ReadValues>>,
    #[serde(flatten)]
    unknown: Object,
}

/// A resource of Cloud Control that is a part of a resource of an expanded type.
#[serde_with::apply(Field => #[serde(default, skip_serializing_if = "Field::is_absent")])]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Part {
    key: Field<String>,
    #[serde(rename = "type")]
    pub type_name: ResourceType,
    pub identifier: PhysicalId,
    /// Whether it may not have the properties on record.
    pub stale: Field<bool>,
    #[serde(flatten)]
    unknown: Object,
}

impl Part {
    pub fn new(key: &str, type_name: &ResourceType, identifier: &PhysicalId) -> Self {
        Self {
            key: Field::Known(key.to_owned()),
            type_name: type_name.to_owned(),
            identifier: identifier.to_owned(),
            stale: Field::Absent,
            unknown: Object::default(),
        }
    }
}

/// The last call that has failed to update a resource.
#[serde_with::apply(Field => #[serde(default, skip_serializing_if = "Field::is_absent")])]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Attempted {
    /// Its client token.
    pub call: Field<String>,
    /// The values that it should have set. The next deploy sets these properties as its template says.
    pub properties: Field<Object>,
    /// The nonce of the last run that could not undo it.
    pub undo: Field<String>,
    /// Its handler had not answered when cdkd stopped waiting. It may finish after the undo, which therefore leaves `properties` here.
    pub unanswered: Field<bool>,
    #[serde(flatten)]
    pub unknown: Object,
}

/// Whether cdkd knows that it has created a resource which a failed create or a rollback has left behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Taint {
    Proven,
    /// The resource may belong to someone else. Only its tag `cdkd:token` can prove that cdkd has created it.
    Unproven,
}
