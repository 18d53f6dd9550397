//! The side effects of a release, which hands a stack from cdkd back to CloudFormation.
//!
//! One example is a setting that somebody has changed in the console, and that the release keeps or resets. The
//! planning of the release stores these effects in the metadata of the import template. `cdkdctl release` shows them
//! in its dry run and before it asks for confirmation.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::stack_plan::live::compare::Difference;
use crate::text::{clipped, one_line};

/// The key of the [`Effects`] in the metadata of the import template.
const EFFECTS: &str = "cdkd:effects";

/// How many characters of a live value are shown.
const LONGEST_VALUE: usize = 80;

/// A setting whose value in AWS differs from its value in the app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LiveSetting {
    /// The logical id and the property, such as `Jobs.VisibilityTimeout`.
    pub place: String,
    /// The live value as JSON, shortened to `LONGEST_VALUE` characters. It is `gone` if AWS no longer has the value.
    pub value: String,
    /// Whether the setting stays until the next `cdk deploy`. Otherwise the release resets it.
    pub is_kept: bool,
}

impl LiveSetting {
    pub(super) fn new(logical_id: &str, difference: &Difference, is_kept: bool) -> Self {
        let value = match &difference.now {
            Some(live_value) => live_value.to_string(),
            None => "gone".to_owned(),
        };
        let place = format!("{logical_id}.{}", one_line(&difference.property));
        Self { place, value: clipped(&one_line(&value), LONGEST_VALUE), is_kept }
    }
}

/// The effects of the release of one stack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Effects {
    pub live_settings: Vec<LiveSetting>,
    /// The logical ids of the resources that Cloud Control could not read. The import may write their recorded properties.
    pub unread: Vec<String>,
    /// The properties whose value changes with the new `AWS::StackId`, as `LogicalId.Property`.
    pub new_stack_id: Vec<String>,
    /// The logical ids of the instances, groups and launch templates whose user data changes. Until the release, the
    /// user data names a single-resource stack (a CloudFormation stack through which cdkd manages one resource).
    pub new_user_data: Vec<String>,
}

impl Effects {
    /// Reads the effects from the metadata of an import template. A release without effects stores no entry there.
    pub fn from_template(template: &Value) -> Self {
        Self::deserialize(&template["Metadata"][EFFECTS]).unwrap_or_default()
    }

    pub(super) fn add_to(&self, template: &mut Value) {
        if *self != Self::default() {
            template["Metadata"][EFFECTS] = json!(self);
        }
    }
}
