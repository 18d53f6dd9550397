//! Stores the *baseline* (or *observations*) of the drift check: what AWS had for each resource at the first check
//! after a deploy.
//!
//! AWS returns many properties that no template sets, so the template cannot tell whether they have changed. Later
//! checks compare them with the baseline. Each stack has one baseline document in the state bucket, which
//! `functions/drift/src/check.rs` reads and writes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::code::CodeHash;
use super::secrets::StackSecrets;
use crate::digest::Digest;
use crate::error::Result;
use crate::format::{self, Format, Unreadable};
use crate::name::{PhysicalId, RecordKey};
use crate::stack_plan::live::resource::Resource;

/// Returns the key of the document in the state bucket: `cdkd-drift/{prefix}/{stack}/{region}/observed.json`.
pub fn object_key(prefix: &str, key: &RecordKey) -> String {
    format!("{}{}/{}/observed.json", folder(prefix), key.stack, key.region)
}

/// Whether an S3 key is a baseline of the state prefix `prefix`. The folder of the prefix `cdkd` also contains the
/// baselines of the prefix `cdkd/team`, and these do not count.
pub fn is_baseline_key(prefix: &str, key: &str) -> bool {
    let Some(path_in_folder) = key.strip_prefix(&folder(prefix)) else { return false };
    // The three segments are `{stack}/{region}/observed.json`.
    path_in_folder.split('/').count() == 3
}

/// Returns the folder in the state bucket that has the baselines of a state prefix.
pub fn folder(prefix: &str) -> String {
    format!("cdkd-drift/{prefix}/")
}

/// The baseline of a stack, stored as `observed.json`: what AWS had for its resources and those of its nested stacks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DriftBaseline {
    /// A key is the address of a resource, such as `Network~Vpc`. For a part, a space and the key of the part follow
    /// (`Resource::name`).
    resources: BTreeMap<String, ResourceBaseline>,
}

/// The baseline of one resource: what AWS had for it, without texts that may be secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct ResourceBaseline {
    identifier: PhysicalId,
    /// The digest of the deployed properties, and of the names of the properties that are marked for a revert. So the
    /// baseline no longer applies after a deploy changes the resource, or after a check marks new drift in it.
    deployed: Digest,
    /// The properties that AWS returned.
    model: Value,
    /// The hash that a function had when its code was last found to be as deployed.
    #[serde(default, rename = "codeHash", skip_serializing_if = "Option::is_none")]
    code_hash: Option<CodeHash>,
}

impl Format for DriftBaseline {
    const VERSION: u64 = 1;
}

impl DriftBaseline {
    /// Parses the document. A malformed document counts as empty, because the check then writes a new baseline. A
    /// document from a later version of cdkd is refused, so that it is not overwritten.
    pub fn parse(body: &[u8]) -> Result<Self> {
        match format::read(body) {
            Ok(baseline) => Ok(baseline),
            Err(Unreadable::Malformed(_)) => Ok(Self::default()),
            Err(why) => Err(why.into_error(
                "the drift baseline of the stack",
                "delete the stack's `observed.json` from the state bucket; the next drift check writes it again",
            )),
        }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        format::write(self)
    }

    /// Returns the properties that AWS had, if the resource has a baseline that still applies.
    pub fn model_of(&self, resource: &Resource) -> Option<&Value> {
        Some(&self.valid_baseline(resource)?.model)
    }

    /// Returns the hash of a function's deployed code, if an earlier check has stored it.
    pub fn code_hash(&self, resource: &Resource) -> Option<&CodeHash> {
        self.valid_baseline(resource)?.code_hash.as_ref()
    }

    /// Returns the baseline of a resource, unless its identifier or its `deployment_digest` has changed since.
    fn valid_baseline(&self, resource: &Resource) -> Option<&ResourceBaseline> {
        let baseline = self.resources.get(&resource.name())?;
        let still_applies =
            baseline.identifier == resource.identifier && baseline.deployed == deployment_digest(resource);
        still_applies.then_some(baseline)
    }

    /// Stores the hash of a function's code, or forgets it for `None`. This does nothing unless `set` has given the
    /// resource a baseline, in this check or an earlier one.
    pub fn set_code_hash(&mut self, resource: &Resource, hash: Option<CodeHash>) {
        if let Some(baseline) = self.resources.get_mut(&resource.name()) {
            baseline.code_hash = hash;
        }
    }

    /// Makes `model`, which is what AWS has now, the baseline of the resource. This forgets the hash of its code.
    pub fn set(&mut self, resource: &Resource, model: Value) {
        let baseline = ResourceBaseline {
            identifier: resource.identifier.clone(),
            deployed: deployment_digest(resource),
            model,
            code_hash: None,
        };
        self.resources.insert(resource.name(), baseline);
    }

    /// Hides possible secrets in the stored properties. An earlier version of cdkd may have stored a secret that it did
    /// not recognize.
    pub fn hide(&mut self, secrets: &StackSecrets) {
        self.resources.values_mut().for_each(|baseline| secrets.hide(&mut baseline.model));
    }

    /// Forgets the baselines of all resources except `resources`.
    pub fn retain<'r>(&mut self, resources: impl IntoIterator<Item = &'r Resource>) {
        let names: BTreeSet<String> = resources.into_iter().map(Resource::name).collect();
        self.resources.retain(|name, _| names.contains(name));
    }
}

/// Returns the value for [`ResourceBaseline::deployed`].
fn deployment_digest(resource: &Resource) -> Digest {
    // An earlier check has marked these drifted properties in the record, so that the next deploy reverts them.
    let marked_for_revert = resource.accepted.join(",");
    Digest::compute(format!("{}{marked_for_revert}", resource.deployed).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn documents_of_a_longer_prefix_belong_to_another_installation() {
        let object_key = object_key("cdkd/team", &RecordKey::parse("Web", "eu-west-1").unwrap());
        assert_eq!(["cdkd", "cdkd/team"].map(|prefix| is_baseline_key(prefix, &object_key)), [false, true]);
    }

    #[test]
    fn a_deploy_makes_what_was_remembered_worthless() {
        let resource = |timeout: u32| Resource {
            address: "Queue".into(),
            part: String::new(),
            type_name: "AWS::SQS::Queue".into(),
            identifier: "https://q".into(),
            deployed: json!({ "VisibilityTimeout": timeout }),
            accepted: Vec::new(),
        };
        let mut observations = DriftBaseline::default();
        observations.set(&resource(30), json!({"DelaySeconds": 0}));
        let mut observations = DriftBaseline::parse(&observations.to_bytes()).unwrap();
        assert_eq!(observations.model_of(&resource(30)), Some(&json!({"DelaySeconds": 0})));
        assert_eq!(observations.model_of(&resource(60)), None);
        observations.retain([]);
        assert_eq!(
            (observations, DriftBaseline::parse(b"no JSON").unwrap()),
            (DriftBaseline::default(), DriftBaseline::default())
        );
    }
}
