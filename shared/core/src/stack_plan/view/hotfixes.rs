//! The types with which a plan shows *hotfixes*: manual changes in AWS that the deploy would overwrite.
//!
//! An example is a timeout that somebody has raised in the console during an incident. [`crate::drift::hotfixes`] finds them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::address::ResourceAddress;

/// The hotfixes of the resources that the plan of a stack updates.
pub type StackHotfixes = BTreeMap<ResourceAddress, Hotfixes>;

/// What has happened to a resource outside of cdkd, as far as it concerns its update.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Hotfixes {
    pub is_deleted: bool,
    pub overwrites: Vec<Overwrite>,
    /// The paths that the update writes and that have secrets. A plan reads no secrets, so it cannot see a hotfix there.
    pub not_compared: BTreeSet<String>,
}

/// A value that was changed in AWS, and that the update overwrites or removes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overwrite {
    /// The path of the value, such as `Environment.Variables.LEVEL` or `Tags[team].Value`.
    pub path: String,
    /// What AWS has, without texts that may be secrets. There is none if somebody has removed the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub live: Option<Value>,
    /// Whether somebody has added the value, and the update leaves nothing in its place.
    #[serde(skip_serializing_if = "Not::not")]
    pub removes: bool,
}
