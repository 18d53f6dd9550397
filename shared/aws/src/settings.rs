//! Reads the settings of the installation from the environment variables of a Lambda function. No other module reads these variables.
//!
//! `infra/template.yaml` sets them, and `statemachine/contracts.md` lists them. Some are set only for the functions that need them, such
//! as `provision`. The module also has a few helpers for time and randomness.

use std::time::Duration;

use cdkd_core::name::{Account, RecordKey, Region};
use cdkd_core::provider::Routing;
use cdkd_core::revision::history::KEPT_REVISIONS;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::guards::rules::Rules;
use cdkd_core::run::queue::waves::STACKS_PER_WAVE;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};

use crate::system::now;
use crate::system::random;

/// The settings of the installation. If a function does not get a variable, its field is empty or has a default.
#[derive(Clone, Debug)]
pub struct Settings {
    pub account: Account,
    pub region: Region,
    pub state_bucket: String,
    /// The prefix of the keys of state records in the state bucket.
    pub prefix: String,
    /// The bucket for the documents that the steps of a run pass to each other.
    pub runs_bucket: String,
    /// Buckets of this installation that contain neither records nor documents of runs. Only `bootstrap` gets
    /// them.
    pub other_buckets: Vec<String>,
    /// The ARN of the role with which Cloud Control acts. Only `resolve`, `provision` and `drift` get it.
    pub exec_role: Option<String>,
    /// The ARNs or patterns of the roles that a stack may use instead of `exec_role`. Only `read-assembly` and `provision` get them.
    pub stack_roles: Vec<String>,
    /// The names or patterns of the user's macros that templates may use. Only `read-assembly` gets them.
    pub macros: Vec<String>,
    /// The names or patterns of the buckets from which templates may include files. Only `read-assembly` gets them.
    pub include_buckets: Vec<String>,
    /// Whether cdkd calls services directly where that is faster than Cloud Control. It always does for types that Cloud Control
    /// does not support.
    pub service_calls: bool,
    /// How long it takes until all services know a new role or policy. Only `provision` gets it.
    pub permission_delay: Duration,
    /// The CodeBuild project that builds container images, if the installation has one. Only `publish-assets`
    /// gets it.
    pub image_builder: Option<String>,
    /// The names or globs of the user's own buckets and repositories for assets. Only `rewrite-template` gets them.
    pub own_asset_storage: Vec<String>,
    /// The topic that is notified when a run ends, if the installation has one. Only `save-state` gets it.
    pub notice_topic: Option<String>,
    /// A run with more stacks than this deploys them in batches (*waves*) of this size. No variable sets it. It is a
    /// field so that the simulation tests can change it.
    pub stacks_per_wave: usize,
    /// How many earlier templates (*revisions*) a stack keeps for rollbacks. Only `save-state` gets it.
    pub kept_revisions: usize,
    /// The administrator's rules for deploys, such as which stacks need a review. Only `read-assembly` and `resolve` get them.
    pub rules: Rules,
    /// The ARN of the key with which the state bucket encrypts its objects. Only `bootstrap` gets it.
    pub state_key: Option<String>,
}

/// Returns an environment variable if it is set and not empty.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn required_variable(name: &str) -> Result<String> {
    variable(name).ok_or_else(|| {
        Error::new(Code::InternalError, format!("the environment variable `{name}` is not set in a Lambda function of cdkd"))
            .hint("restore the variable in the function's configuration; cdkd's template `infra/template.yaml` has its value")
    })
}

/// Returns the comma-separated items of an environment variable, or none if it is not set.
fn list_variable(name: &str) -> Vec<String> {
    let Some(items) = variable(name) else { return Vec::new() };
    items.split(',').map(str::to_owned).collect()
}

impl Settings {
    /// Reads the settings. Fails if the account or the region is missing or malformed. All other variables are
    /// optional, and a malformed number counts as not set.
    pub fn load() -> Result<Self> {
        let account: Account = required_variable("CDKD_ACCOUNT")?.parse()?;
        let region: Region = required_variable("AWS_REGION")?.parse()?;
        Ok(Self {
            state_bucket: variable("CDKD_STATE_BUCKET").unwrap_or_else(|| format!("cdkd-state-{account}")),
            prefix: variable("CDKD_STATE_PREFIX").unwrap_or_else(|| "cdkd".to_owned()),
            runs_bucket: variable("CDKD_RUNS_BUCKET")
                .unwrap_or_else(|| format!("cdkd-runs-{account}-{region}")),
            other_buckets: list_variable("CDKD_OTHER_BUCKETS"),
            exec_role: variable("CDKD_EXEC_ROLE"),
            stack_roles: list_variable("CDKD_STACK_ROLES"),
            macros: list_variable("CDKD_MACROS"),
            include_buckets: list_variable("CDKD_INCLUDE_BUCKETS"),
            service_calls: variable("CDKD_SERVICE_CALLS").is_none_or(|calls| calls == "on"),
            permission_delay: Duration::from_secs(
                variable("CDKD_PERMISSION_DELAY").and_then(|seconds| seconds.parse().ok()).unwrap_or(10),
            ),
            image_builder: variable("CDKD_IMAGE_BUILDER"),
            own_asset_storage: list_variable("CDKD_ASSET_STORAGE"),
            notice_topic: variable("CDKD_NOTICE_TOPIC"),
            stacks_per_wave: STACKS_PER_WAVE,
            kept_revisions: variable("CDKD_KEPT_REVISIONS")
                .and_then(|count| count.parse().ok())
                .unwrap_or(KEPT_REVISIONS),
            rules: Rules {
                saved_plans: list_variable("CDKD_SAVED_PLAN_STACKS"),
                named_losses: list_variable("CDKD_NAMED_DATA_LOSS_STACKS"),
                reviewed: list_variable("CDKD_REVIEWED_STACKS"),
                function: variable("CDKD_REVIEW_FUNCTION"),
            },
            state_key: variable("CDKD_STATE_KEY"),
            account,
            region,
        })
    }

    /// Returns the name of the bucket to which users and pipelines upload cloud assemblies.
    pub fn uploads_bucket(&self) -> String {
        format!("cdkd-uploads-{}-{}", self.account, self.region)
    }

    /// Returns the name of the bucket to which the handlers of custom resources in another region respond. Returns `None`
    /// for the region of the installation.
    pub fn responses_bucket(&self, region: &Region) -> Option<String> {
        (*region != self.region).then(|| format!("cdkd-responses-{}-{region}", self.account))
    }

    /// Returns the facts that decide through which API the resources of a stack are provisioned. Both the installation
    /// and a deploy can switch off direct calls to services. If `config` is `None` or is not that of a deploy, only the
    /// installation decides.
    pub fn routing(&self, key: &RecordKey, config: Option<&RunConfig>) -> Routing {
        let deploy = config.and_then(|config| config.deploy().ok());
        let run_allows_service_calls = deploy.is_none_or(|deploy| deploy.options.service_calls);
        Routing {
            account: self.account.clone(),
            region: key.region.clone(),
            service_calls: self.service_calls && run_allows_service_calls,
        }
    }

    /// Returns the buckets that are never used as asset storage (requirement U2).
    pub fn reserved_buckets(&self) -> Vec<String> {
        let own = [self.state_bucket.clone(), self.runs_bucket.clone()];
        own.into_iter().chain(self.other_buckets.clone()).collect()
    }
}

/// Returns the current time in ISO 8601, for example `2026-12-01T12:00:00Z`.
pub fn timestamp() -> String {
    iso_8601(now())
}

/// Formats a time in ISO 8601.
pub fn iso_8601(time: Timestamp) -> String {
    let moment = aws_smithy_types::DateTime::from_secs(time.as_secs());
    moment.fmt(aws_smithy_types::date_time::Format::DateTime).unwrap_or_default()
}

/// Returns a random nonce of 32 hexadecimal digits.
pub fn nonce() -> Result<String> {
    random().map(hex::encode)
}

/// Returns a random duration between half of `span` and all of it, so that concurrent retries do not collide again.
pub fn jitter(span: Duration) -> Duration {
    // Without random numbers, the result is the whole span.
    let byte = random().map_or(255, |bytes| bytes[0]);
    // A byte divided by 510 is between 0 and 0.5.
    span.mul_f64(0.5 + f64::from(byte) / 510.0)
}

/// Returns the time from now until `margin` before the deadline.
pub(crate) fn time_left(deadline: Timestamp, margin: Duration) -> Duration {
    deadline.since(now() + margin)
}
