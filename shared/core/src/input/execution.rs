//! The inputs of the state machines as a client writes them. `docs/executions.md` says what the fields mean.
//!
//! Defaults are left out, so that an earlier installation meets only the fields that were asked for. The functions read these
//! inputs with [`crate::assembly::input`], whose errors never quote a value.

use indexmap::IndexMap;
use serde::Serialize;

use super::options::{Options, is_default};

/// The input of `cdkd-deploy`. It has no `Debug`, because a parameter may be a secret.
#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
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
    #[serde(skip_serializing_if = "is_default")]
    pub parameters: IndexMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub forget: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub options: Options,
    #[serde(skip_serializing_if = "is_default")]
    pub started_by: String,
}

/// What a deploy takes over.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Adoption {
    /// Whether the stacks come from CloudFormation.
    Stacks(bool),
    /// The physical ids of existing resources, by `Stack:LogicalId`.
    Resources(IndexMap<String, String>),
}

/// The input of `cdkd-destroy`.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StartDestroy {
    #[serde(skip_serializing_if = "is_default")]
    pub stacks: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub region: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub retain: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub retain_all: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub lock_wait_seconds: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub dry_run: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub started_by: String,
}

/// The input of `cdkd-drift`.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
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
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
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
    use crate::input::options::{OnExportChange, Patience, Wait};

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
            wait: Wait::Settled,
            service_calls: false,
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
            lock_wait_seconds: 9,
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
