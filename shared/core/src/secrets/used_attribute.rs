//! Describes how templates use an attribute that cannot be read from AWS, because only the handler of a custom resource or
//! CloudFormation knows it.
//!
//! cdkd has to store such an attribute, although it may be a secret. Its use decides whether it goes into the state record in
//! plain text or into an [attribute store](super::attribute_store), and at which delimiters it is split there.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::name::LogicalId;

/// An attribute that a template uses, and that cannot be read from its resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UsedAttribute {
    pub logical_id: LogicalId,
    pub name: String,
    #[serde(default)]
    pub visibility: Visibility,
    /// The delimiters at which templates split it.
    #[serde(default)]
    pub delimiters: BTreeSet<String>,
    /// Whether it was a list when it was last known.
    #[serde(default)]
    pub is_list: bool,
}

/// Whether an attribute goes on record in plain text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Visibility {
    /// Its type says that it is no secret, or it is used where AWS shows it to everybody, as in a name.
    Plain,
    /// Only the parts that are visible elsewhere anyway are recorded in plain text.
    #[default]
    IfVisible,
    /// It is a secret that AWS has generated.
    Secret,
}
