//! The options of a deploy.

use std::num::NonZero;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The options of a deploy. The checks of an input follow from this struct, and every step finds it in `run.json`.
#[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "they are independent switches of the input")]
pub struct Options {
    /// Only plan the deploy.
    pub dry_run: bool,
    /// Fail if the plan contains changes. This needs `dry_run`.
    pub fail: bool,
    /// Only publish the assets.
    pub publish_only: bool,
    /// Roll back a stack whose deploy fails. This is the default.
    #[serde_with(skip_apply)]
    #[serde(skip_serializing_if = "is_on")]
    pub rollback: bool,
    /// Ask CloudFormation for exports and outputs that no record has. This is the default.
    #[serde_with(skip_apply)]
    #[serde(skip_serializing_if = "is_on")]
    pub cfn_fallback: bool,
    /// Leave the assets in the storage of `cdk bootstrap`. With `None` the app decides (see
    /// [`crate::assets::mode`]).
    pub use_cdk_bootstrap_assets: Option<bool>,
    /// Do not add the stacks on which the requested ones depend.
    pub exclusively: bool,
    pub on_export_change: OnExportChange,
    pub on_export_removal: OnExportRemoval,
    pub wait: Wait,
    /// Whether resources are created through the APIs of their services, if the installation allows it.
    #[serde_with(skip_apply)]
    #[serde(skip_serializing_if = "is_on")]
    pub service_calls: bool,
    /// Which changes are refused unless the input names a plan.
    pub require_approval: Approval,
    pub on_data_loss: OnDataLoss,
    /// A parameter without a value gets that of the last deploy. This is the default.
    #[serde_with(skip_apply)]
    #[serde(skip_serializing_if = "is_on")]
    pub previous_parameters: bool,
    /// How many stacks are deployed at the same time. Only the state machine reads it.
    pub stack_concurrency: Option<NonZero<u32>>,
    #[serde(flatten)]
    pub lock_timeout: LockTimeout,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            dry_run: false,
            fail: false,
            publish_only: false,
            rollback: true,
            cfn_fallback: true,
            use_cdk_bootstrap_assets: None,
            exclusively: false,
            on_export_change: OnExportChange::Warn,
            on_export_removal: OnExportRemoval::Refuse,
            wait: Wait::Usable,
            service_calls: true,
            require_approval: Approval::Never,
            on_data_loss: OnDataLoss::Guard,
            previous_parameters: true,
            stack_concurrency: None,
            lock_timeout: LockTimeout::default(),
        }
    }
}

/// The options, divided for a deploy of a saved plan. In each part, all other options have their defaults. `dry_run`,
/// `fail`, `publish_only` and `require_approval` belong to neither part.
pub struct OptionParts {
    /// The options that decide which changes are made. A saved plan keeps them.
    pub planning: Options,
    /// The options that decide only how a plan is carried out. The input that deploys a saved plan has these.
    pub execution: Options,
}

impl Options {
    /// Divides the options. Every field is named here, so that a new one does not compile until it is assigned to a part.
    pub fn split(&self) -> OptionParts {
        let Self {
            dry_run: _,
            fail: _,
            publish_only: _,
            require_approval: _,
            cfn_fallback,
            use_cdk_bootstrap_assets,
            exclusively,
            on_export_change,
            on_export_removal,
            on_data_loss,
            previous_parameters,
            rollback,
            wait,
            service_calls,
            stack_concurrency,
            lock_timeout,
        } = *self;
        OptionParts {
            planning: Self {
                cfn_fallback,
                use_cdk_bootstrap_assets,
                exclusively,
                on_export_change,
                on_export_removal,
                on_data_loss,
                previous_parameters,
                ..Self::default()
            },
            execution: Self {
                rollback,
                wait,
                service_calls,
                stack_concurrency,
                lock_timeout,
                ..Self::default()
            },
        }
    }
}

/// What a deploy does when it changes the value of an export that stacks outside of the run import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OnExportChange {
    /// The deploy names those stacks in a warning, if the resource behind the old value stays.
    #[default]
    Warn,
    Refuse,
    /// The deploy also deploys those stacks again ([`crate::run::stack::references::followers`]).
    Follow,
}

/// What a deploy does when its template no longer has an export that others import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OnExportRemoval {
    #[default]
    Refuse,
    /// The export stays for these stacks ([`crate::run::stack::references::retired_exports`]).
    Retire,
}

/// The changes that somebody has to approve, as `--require-approval` of the CDK command line tool names them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Approval {
    #[default]
    Never,
    AnyChange,
    /// Those that widen IAM permissions or open a security group.
    Broadening,
    /// Those that delete, replace or give up a resource, or may do so.
    Destructive,
}

/// What a deploy does if it may delete or replace a resource that holds data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OnDataLoss {
    /// The loss needs consent: a name or pattern in `allowDataLoss`, or the expiry of the stack. Logs need none.
    #[default]
    Guard,
    /// Only `allowDataLoss` counts, also for logs.
    Refuse,
}

/// What a deploy waits for before it ends (requirement P31).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Wait {
    /// Every resource can be used, although AWS may still be finishing some of them.
    #[default]
    Usable,
    /// AWS has finished every resource.
    Settled,
}

/// The longest time that a run may wait for the locks of its stacks, in seconds.
pub const LONGEST_WAIT: u32 = 24 * 60 * 60;

/// How long a run waits in line, and whether it replaces others there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct LockTimeout {
    /// How many seconds the run waits for stacks that other runs work on or wait for.
    pub lock_wait_seconds: u32,
    /// Whether the run replaces older deploys that wait, if it has all of their stacks.
    pub supersede: bool,
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_on(switch: &bool) -> bool {
    *switch
}
