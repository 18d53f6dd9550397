//! The inputs of the state machines, as a client writes and the functions read them. `docs/executions.md` says what the
//! fields mean, and [`crate::assembly::input`] checks their values.
//!
//! Defaults are left out, so that an earlier installation meets only the fields that were asked for.

use std::collections::BTreeMap;
use std::num::NonZero;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::moves::MoveResources;
use super::options::{Options, is_default};
use super::{Form, check_fields, present};
use crate::error::{Code, Error, Result};
use crate::input::pending::PendingOutputs;

/// How many hexadecimal digits the id of a plan has.
pub(crate) const PLAN_ID_LENGTH: usize = 40;

pub(crate) fn is_plan_id(id: &str) -> bool {
    id.len() == PLAN_ID_LENGTH && id.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Reads an input, and returns it with the warnings about unknown fields. A field that is `null` counts as absent.
///
/// # Errors
/// Returns `InvalidInput`. The error names the field and the type that it should have. That of serde would quote the value,
/// which may be a secret.
pub fn read<T: DeserializeOwned>(input: &Value, form: &Form) -> Result<(T, Vec<String>)> {
    if !input.is_object() {
        return Err(Error::new(Code::InvalidInput, format!("{} is not a JSON object", form.name)));
    }
    let warnings = check_fields(input, form)?;
    let mut given = Value::Object(Map::new());
    let mut parsed = None;
    // The fields are added one by one, so that the first wrong one is known.
    for path in form.fields {
        let (place, name) = super::split(path);
        let object = if place.is_empty() { input } else { &input[place] };
        let Some((_, value)) = present(object).find(|(found, _)| *found == name) else { continue };
        let has_fields = value.is_object() && form.fields.iter().any(|other| super::split(other).0 == *path);
        let target = if place.is_empty() { &mut given } else { &mut given[place] };
        target[name] = if has_fields { Value::Object(Map::new()) } else { value.clone() };
        parsed = Some(T::deserialize(&given).map_err(|_| form.wrong_field(path, type_of(name)))?);
    }
    let no_fields =
        || T::deserialize(&given).map_err(|error| Error::new(Code::InternalError, error.to_string()));
    Ok((parsed.map_or_else(no_fields, Ok)?, warnings))
}

/// Says what type a field has. A name means the same in all inputs.
fn type_of(name: &str) -> &'static str {
    match name {
        "assembly" | "planId" | "region" => "a string",
        "allowDataLoss" | "forget" | "notificationArns" | "pendingOutputs" | "recreate" | "retain"
        | "stacks" => "a list of strings",
        "options" | "parameters" => "an object",
        "stackTags" => "a map of strings",
        "moveResources" => "`auto`, or an object with `auto`, `resources` or `environments`",
        "onDataLoss" => "`allow` or `refuse`",
        "requireApproval" => "`never`, `any-change`, `broadening` or `destructive`",
        "stackConcurrency" => "a whole number above 0",
        "lockWaitSeconds" => "a whole number that is not negative",
        "onExportChange" => "`warn`, `refuse` or `follow`",
        "onExportRemoval" => "`refuse` or `retire`",
        "wait" => "`usable` or `settled`",
        _ => "true or false",
    }
}

/// The input of `cdkd-deploy`. It has no `Debug`, because a parameter may be a secret.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StartDeploy {
    #[serde(skip_serializing_if = "is_default")]
    pub assembly: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub adopt: Option<Adoption>,
    #[serde(skip_serializing_if = "is_default")]
    pub redeploy: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub stacks: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub region: Option<String>,
    /// `{"Stack": {"Name": "value"}}`, or `{"Stack:Name": "value"}` as in the CDK CLI.
    #[serde(skip_serializing_if = "is_default")]
    pub parameters: Map<String, Value>,
    #[serde(skip_serializing_if = "is_default")]
    pub forget: Vec<String>,
    /// The id of a plan to deploy. The plan has the assembly, and all fields that decide what changes.
    #[serde(skip_serializing_if = "is_default")]
    pub plan_id: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub move_resources: Option<MoveResources>,
    /// The resources to replace although they have not changed.
    #[serde(skip_serializing_if = "is_default")]
    pub recreate: Vec<String>,
    /// The resources with data that the deploy may delete or replace. It is refused for all others.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_data_loss: Vec<String>,
    /// The tags of all stacks, instead of those in the assembly.
    #[serde(skip_serializing_if = "is_default")]
    pub stack_tags: BTreeMap<String, String>,
    /// Topics to notify beside those in the assembly.
    #[serde(skip_serializing_if = "is_default")]
    pub notification_arns: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub pending_outputs: PendingOutputs,
    #[serde(skip_serializing_if = "is_default")]
    pub options: Options,
    #[serde(skip_serializing_if = "is_default")]
    pub started_by: String,
}

/// What a deploy takes over.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Adoption {
    /// Whether the stacks come from CloudFormation.
    Stacks(bool),
    /// The physical ids of existing resources, by stack and logical id, in the forms of parameters.
    Resources(Map<String, Value>),
}

/// The input of `cdkd-destroy`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StartDestroy {
    #[serde(skip_serializing_if = "is_default")]
    pub stacks: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub region: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub retain: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub retain_all: bool,
    /// With `retain_all`: CloudFormation has imported the stacks, so other stacks may go on importing from them.
    #[serde(skip_serializing_if = "is_default")]
    pub hand_over: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub lock_wait_seconds: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub stack_concurrency: Option<NonZero<u32>>,
    #[serde(skip_serializing_if = "is_default")]
    pub dry_run: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub started_by: String,
}

/// The input of `cdkd-drift`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StartDrift {
    #[serde(skip_serializing_if = "is_default")]
    pub stacks: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub region: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub accept: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub fail: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub started_by: String,
}

/// The input of `cdkd-scrub`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StartScrub {
    #[serde(skip_serializing_if = "is_default")]
    pub stacks: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub region: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub dry_run: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub fail: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub started_by: String,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::assembly::input::{DeployInput, DestroyInput, DriftInput, ScrubInput};
    use crate::input::options::{Approval, OnDataLoss, OnExportChange, OnExportRemoval, Patience, Wait};

    #[test]
    fn the_functions_read_the_options_that_a_client_writes() {
        let changed = Options {
            dry_run: true,
            fail: true,
            publish_only: false,
            rollback: false,
            cfn_fallback: false,
            use_cdk_bootstrap_assets: Some(false),
            exclusively: true,
            on_export_change: OnExportChange::Refuse,
            on_export_removal: OnExportRemoval::Retire,
            wait: Wait::Settled,
            service_calls: false,
            require_approval: Approval::AnyChange,
            on_data_loss: OnDataLoss::Refuse,
            previous_parameters: false,
            stack_concurrency: NonZero::new(2),
            patience: Patience { lock_wait_seconds: 9, supersede: true },
        };
        assert_eq!(json!(Options::default()), json!({}));
        for options in [changed, Options { publish_only: true, ..Options::default() }, Options::default()] {
            let written =
                StartDeploy { assembly: Some("s3://bucket/a.zip".into()), options, ..StartDeploy::default() };
            let read = DeployInput::parse(&json!(written)).unwrap();
            assert_eq!((read.options, read.warnings), (written.options, vec![]));
        }
    }

    #[test]
    fn the_functions_know_every_field_that_a_client_writes() {
        let (names, region, by) =
            (|| vec!["Web".to_owned()], || Some("eu-west-1".to_owned()), || "job".to_owned());
        let destroy = StartDestroy {
            stacks: names(),
            region: region(),
            retain: names(),
            retain_all: true,
            hand_over: true,
            lock_wait_seconds: 9,
            stack_concurrency: NonZero::new(2),
            dry_run: true,
            started_by: by(),
        };
        let read = DestroyInput::parse(&json!(destroy)).unwrap();
        assert!(read.retain_all && read.dry_run && read.lock_wait_seconds == 9 && read.warnings.is_empty());
        let drift =
            StartDrift { stacks: names(), region: region(), accept: true, fail: true, started_by: by() };
        let read = DriftInput::parse(&json!(drift)).unwrap();
        assert!(read.accept && read.fail && read.warnings.is_empty());
        let scrub =
            StartScrub { stacks: names(), region: region(), dry_run: true, fail: true, started_by: by() };
        let read = ScrubInput::parse(&json!(scrub)).unwrap();
        assert!(read.dry_run && read.fail && read.warnings.is_empty());
    }
}
