//! The *things* of a stack: resources of the [types](crate::aws::types) whose traits the lifecycle has to cope with.
//!
//! A resource in a slot is one physical resource, which its logical id finds. A thing may be several, such as a policy on two roles,
//! or share one with another thing, and its name may be that of somebody else's resource.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{StackName, is_default};

/// The logical ids and the exports of things begin with this text.
pub const PREFIX: &str = "Thing";
/// The numbers of a [`Thing`] are below this one.
pub const CHOICES: usize = 12;

/// The name that the resources of somebody else have.
pub const FOREIGN: &str = "theirs";
/// The parents that exist outside of the apps.
pub const OUTSIDE: [&str; 2] = ["north", "south"];

/// The place of a thing in its stack.
pub type Letter = char;
pub const LETTERS: std::ops::RangeInclusive<Letter> = 'A'..='H';

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ThingKind {
    #[default]
    Table,
    Role,
    Policy,
    RolePolicy,
    KeyAlias,
    Subscription,
    TopicPolicy,
    Group,
    Filter,
    Stream,
    Check,
    /// It has a write-only property, and a value that refers to another thing.
    Parameter,
    InStack,
    Keyed,
    Namespace,
    Permission,
    Integration,
    Route,
}

/// A resource, as numbers from which each type takes what it needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Thing {
    #[serde(skip_serializing_if = "is_default")]
    pub kind: ThingKind,
    /// From 5 on, the template names the resource.
    #[serde(skip_serializing_if = "is_default")]
    pub name: usize,
    /// From 4 on, it refers to a thing of the stack.
    #[serde(skip_serializing_if = "is_default")]
    pub parent: usize,
    /// A property that can be updated.
    #[serde(skip_serializing_if = "is_default")]
    pub setting: usize,
    /// A property that needs a new resource.
    #[serde(skip_serializing_if = "is_default")]
    pub fixed: usize,
    #[serde(skip_serializing_if = "is_default")]
    pub optional: usize,
    #[serde(skip_serializing_if = "is_default")]
    pub tag: usize,
    /// From 6 on, its list has another item.
    #[serde(skip_serializing_if = "is_default")]
    pub more: usize,
    /// 9 retains it on a delete, 11 on a replacement, and 10 on both.
    #[serde(skip_serializing_if = "is_default")]
    pub policy: usize,
    /// Whether it has a condition that is false.
    #[serde(skip_serializing_if = "is_default")]
    pub is_off: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Things {
    pub stack: StackName,
    pub declared: BTreeMap<Letter, Thing>,
    /// The exports of other things. Each is the value of a parameter.
    pub imports: BTreeSet<String>,
    /// Whether a parameter reads the secret [`LATE_NAME`](crate::aws::settings::LATE_NAME).
    pub reads_late_settings: bool,
}

impl Things {
    pub const fn new(stack: StackName) -> Self {
        Self { stack, declared: BTreeMap::new(), imports: BTreeSet::new(), reads_late_settings: false }
    }

    /// Returns the name under which a thing is exported, if it is.
    pub fn export_name(&self, letter: Letter) -> Option<String> {
        let thing = self.declared.get(&letter)?;
        let is_exported = matches!(thing.kind, ThingKind::Table | ThingKind::Keyed) && !thing.is_off;

        is_exported.then(|| format!("{PREFIX}-{}-{letter}", self.stack))
    }

    pub fn exports(&self, name: &str) -> bool {
        self.declared.keys().any(|letter| self.export_name(*letter).is_some_and(|own| own == name))
    }
}
