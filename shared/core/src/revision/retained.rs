//! The notes of the resources that have left a stack and stay in AWS. They outlive the stack, so that `cdkdctl resources`
//! can list them. Each is an object of its own in the state bucket: `cdkd-retained/{prefix}/{stack}/{region}/{digest}.json`.

use serde::{Deserialize, Serialize};

use crate::address::ResourceAddress;
use crate::digest::Digest;
use crate::format::Format;
use crate::name::{PhysicalId, RecordKey, ResourceType};
use crate::timestamp::Timestamp;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RetainedResource {
    pub logical_id: ResourceAddress,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    #[serde(rename = "type")]
    pub type_name: ResourceType,
    pub physical_id: PhysicalId,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedNote {
    #[serde(flatten)]
    pub key: RecordKey,
    #[serde(flatten)]
    pub resource: RetainedResource,
    /// The identifier with which Cloud Control reads the resource.
    pub identifier: PhysicalId,
    pub run: String,
    pub at: Timestamp,
}

impl Format for RetainedNote {
    const VERSION: u64 = 1;
}

impl RetainedResource {
    /// Returns the construct path, or else the logical id.
    pub fn name(&self) -> &str {
        self.path.as_deref().unwrap_or(self.logical_id.as_str())
    }
}

impl RetainedNote {
    pub fn folder(prefix: &str) -> String {
        format!("cdkd-retained/{prefix}/")
    }

    pub fn object_key(&self, prefix: &str) -> String {
        let digest = Digest::compute(format!("{} {}", self.resource.type_name, self.identifier).as_bytes());
        format!("{}{}/{}/{digest}.json", Self::folder(prefix), self.key.stack, self.key.region)
    }

    /// Returns the stack to which the key of a note belongs.
    pub fn stack_of(object_key: &str, prefix: &str) -> Option<RecordKey> {
        let segments: Vec<&str> = object_key.strip_prefix(&Self::folder(prefix))?.split('/').collect();
        let [stack, region, _] = segments[..] else { return None };
        RecordKey::parse(stack, region).ok()
    }
}
