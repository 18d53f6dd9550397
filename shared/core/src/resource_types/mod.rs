//! What is special about a resource type and stands in no schema. Each type has one entry, in the file of its service.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::Value;

mod certificate_manager;
mod dynamodb;
mod ec2;
mod eks;
mod events;
mod iam;
mod kms;
mod lambda;
mod s3;
mod scheduler;
mod sns;
mod sqs;
mod ssm;
mod vpc_lattice;

const SERVICES: &[&[TypeFacts]] = &[
    certificate_manager::TYPES,
    dynamodb::TYPES,
    ec2::TYPES,
    eks::TYPES,
    events::TYPES,
    iam::TYPES,
    kms::TYPES,
    lambda::TYPES,
    s3::TYPES,
    scheduler::TYPES,
    sns::TYPES,
    sqs::TYPES,
    ssm::TYPES,
    vpc_lattice::TYPES,
];

/// The facts about one type.
#[derive(Debug)]
pub struct TypeFacts {
    pub name: &'static str,
    /// Another type whose resources are the same things in AWS.
    pub same_as: Option<&'static str>,
    /// The properties that say which thing a resource is, if its identifier does not.
    pub identified_by: &'static [&'static str],
    /// The properties that name a parent within which the name is unique, unless the identifier has them.
    pub name_scope: &'static [&'static str],
    /// A parent that the identifier lacks, and the one value of it in which Cloud Control finds resources (rule P23).
    pub scope_outside_identifier: Option<(&'static str, &'static str)>,
    /// Whether a resource is only a setting of another one, such as a policy, and has no data of its own. Several rows of a
    /// stack may stand for it.
    pub is_attachment: bool,
    pub embedded: Option<Embedded>,
    /// Write-only properties, each with the JSON that resets it. No patch can remove them, because the model lacks them.
    pub resets: &'static [(&'static str, &'static str)],
    /// Whether AWS releases a resource only some time after the delete of what has used it, such as a function with its network
    /// interfaces (rule P27).
    pub is_released_late: bool,
}

/// A list whose items are attachments that could also be resources of their own.
#[derive(Debug)]
pub struct Embedded {
    pub list: &'static str,
    /// The type of such a resource.
    pub type_name: &'static str,
    /// Its property that names the resource with the list.
    pub parent: &'static str,
    /// Its properties that an item has.
    pub fields: &'static [&'static str],
}

const ORDINARY: TypeFacts = TypeFacts {
    name: "",
    same_as: None,
    identified_by: &[],
    name_scope: &[],
    scope_outside_identifier: None,
    is_attachment: false,
    embedded: None,
    resets: &[],
    is_released_late: false,
};

/// Returns the facts about a type. About most types there is nothing to say.
pub fn facts(type_name: &str) -> &'static TypeFacts {
    static ALL: LazyLock<BTreeMap<&str, &TypeFacts>> =
        LazyLock::new(|| SERVICES.iter().copied().flatten().map(|facts| (facts.name, facts)).collect());
    ALL.get(type_name).copied().unwrap_or(&ORDINARY)
}

impl TypeFacts {
    /// Returns the parent of a resource that Cloud Control can create, but neither read, update nor delete.
    pub fn hidden_scope(&self, properties: &Value) -> Option<String> {
        let (property, visible) = self.scope_outside_identifier?;
        properties[property].as_str().filter(|scope| *scope != visible).map(str::to_owned)
    }

    /// Returns the value that resets a write-only property.
    pub fn reset(&self, property: &str) -> Option<Value> {
        serde_json::from_str(self.resets.iter().find(|(name, _)| *name == property)?.1).ok()
    }
}
