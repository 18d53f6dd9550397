//! The field `moveResources` of a deploy, which gives resources another logical id or stack without replacing them.
//!
//! It may be `"auto"`, or an object with `auto`, with `resources` such as `{"Old.Queue": "New.Queue"}`, or with the `environments` of a
//! mapping file of `cdk refactor`. All forms are read into one [`MoveResources`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::options::is_default;

/// The field `moveResources`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Written")]
pub struct MoveResources {
    /// Whether every move that the plan offers is made.
    #[serde(skip_serializing_if = "is_default")]
    pub auto: bool,
    /// The moves that the input names. If the input has `moveResources.resources`, they become the last entry, which
    /// applies to all accounts and regions.
    #[serde(skip_serializing_if = "is_default")]
    pub environments: Vec<Environment>,
}

/// The moves in one account and region, as a mapping file of `cdk refactor` has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Environment {
    /// `None` means that the moves apply to all accounts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub account: Option<String>,
    /// `None` means that the moves apply to all regions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub region: Option<String>,
    /// Maps the old location of each resource to its new one. Both are `Stack.LogicalId` or a construct path.
    pub resources: BTreeMap<String, String>,
}

/// The forms in which an input may have the field.
#[derive(Deserialize)]
#[serde(untagged)]
enum Written {
    Word(Word),
    Fields(Fields),
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Word {
    Auto,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Fields {
    auto: bool,
    resources: Option<BTreeMap<String, String>>,
    environments: Vec<Environment>,
}

impl From<Written> for MoveResources {
    fn from(written: Written) -> Self {
        match written {
            Written::Word(Word::Auto) => Self { auto: true, ..Self::default() },
            Written::Fields(Fields { auto, resources, mut environments }) => {
                if let Some(resources) = resources {
                    environments.push(Environment { resources, ..Environment::default() });
                }
                Self { auto, environments }
            }
        }
    }
}
