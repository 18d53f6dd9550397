//! Lists the resources and properties that a drift check could not compare, such as custom resources or resources whose
//! read was denied. The report names them, so that "no drift" claims no more than the check has seen.

use serde::{Deserialize, Serialize};

use crate::name::{RecordKey, ResourceType};
use crate::text::several;

/// A resource, or a property of one, that was not compared.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NotCompared {
    pub resource: String,
    /// The construct path, if the template has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    pub r#type: ResourceType,
    /// The path of the property, if the rest of the resource was compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub property: Option<String>,
    /// Why it was not compared, worded to follow "because".
    pub reason: String,
    /// Whether the reason is a failed read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unreadable: bool,
}

impl NotCompared {
    pub fn new(resource: String, r#type: ResourceType, reason: &str) -> Self {
        Self { resource, path: None, r#type, property: None, reason: reason.to_owned(), unreadable: false }
    }

    /// Returns the report's line for this entry.
    pub(super) fn describe(&self, key: &RecordKey) -> String {
        let resource = match &self.path {
            Some(path) => path.clone(),
            None => format!("{}.{}", key.stack, self.resource),
        };
        match &self.property {
            Some(property) => format!("{property} of {resource}, because {}", self.reason),
            None => format!("{resource}, because {}", self.reason),
        }
    }
}

/// Returns the line that says what was not compared, for these numbers of whole resources and of single properties.
pub(super) fn summary(resources: usize, properties: usize) -> String {
    const NEVER_COMPARED: &str = "most properties that no template sets, and those that AWS does not return";

    let mut counts = Vec::new();
    if resources > 0 {
        counts.push(several(resources, "resource"));
    }
    if properties > 0 {
        counts.push(several(properties, "value"));
    }

    if counts.is_empty() {
        format!("Not compared: {NEVER_COMPARED}.")
    } else {
        format!("Not compared: {NEVER_COMPARED}; also {}:", counts.join(" and "))
    }
}
