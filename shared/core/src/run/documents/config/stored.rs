//! The JSON layout of [`DeployTask`] and [`StackConfig`] in `run.json`.
//!
//! The layout cannot change, because runs of earlier versions of cdkd and the digests in saved plans depend on it.
//! Serde converts through the types of this file, so the types that the code uses are free to have other names and
//! groups.
//!
//! The options are at the top level of a task, and `review` and `tenure` group other fields:
//!
//! ```text
//! { "rollback": true, …, "review": { "requireApproval": …, "moves": … },
//!   "stacks": [{ "stack": "Api", …, "tenure": { "app": …, "expiry": … } }] }
//! ```

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{DeployTask, GivenParameters, ResourceRequests, SecretOutputs, StackConfig, Templates};
use crate::address::ResourceAddress;
use crate::assembly::description::AdoptedStack;
use crate::assembly::input::Claims;
use crate::digest::Digest;
use crate::error::Cause;
use crate::input::allowed_changes::AllowedChange;
use crate::input::commit::Commit;
use crate::input::expiry::ExpiryRequest;
use crate::input::moves::MoveResources;
use crate::input::options::{Approval, Options, is_default};
use crate::input::pending::PendingOutputs;
use crate::input::triggers::RollbackTriggers;
use crate::name::{PhysicalId, RecordKey, Region, RoleArn, StackName};
use crate::revision::history::RunKind;
use crate::run::StackReason;
use crate::run::guards::rules::Rules;
use crate::run::guards::saved_plan::{Basis, SavedPlan};
use crate::run::guards::{ApprovedPlan, DataGuard, Guards};
use crate::stack_plan::rollback::resources::RollbackResources;
use crate::state::AppMembership;

/// The stored form of [`DeployTask`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StoredTask {
    #[serde(flatten, serialize_with = "serialize_options", deserialize_with = "deserialize_options")]
    options: Options,
    #[serde(default, skip_serializing_if = "is_default")]
    review: StoredGuardsAndRequests,
    #[serde(default, skip_serializing_if = "is_default")]
    pending_outputs: PendingOutputs,
    #[serde(default, rename = "occasion", skip_serializing_if = "is_default")]
    kind: RunKind,
    #[serde(default, skip_serializing_if = "is_default")]
    claims: Claims,
    stacks: Vec<StackConfig>,
    #[serde(default, skip_serializing_if = "is_default")]
    stages: Vec<String>,
}

/// The guards and the requests of a deploy, which the JSON has in one object.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "the stored form cannot change")]
struct StoredGuardsAndRequests {
    require_approval: Approval,
    refuses_data_loss: bool,
    /// Written for earlier versions of cdkd. This version derives it from the options.
    retires: bool,
    only_forgets: bool,
    allow_data_loss: Vec<String>,
    recreate: Vec<String>,
    moves: MoveResources,
    /// If the run deploys a reviewed plan: what the plan of each stack was made from, by the id of the stack.
    approved: Option<BTreeMap<String, Basis>>,
    to_save: Option<SavedPlan>,
    refusals: Vec<Cause>,
    #[serde(skip_serializing_if = "is_default")]
    rules: Rules,
    #[serde(skip_serializing_if = "is_default")]
    triggers: Option<RollbackTriggers>,
    /// Written for earlier versions of cdkd. This version looks at the `expected_revision` of the stacks instead.
    #[serde(skip_serializing_if = "is_default")]
    expects_revisions: bool,
    #[serde(skip_serializing_if = "is_default")]
    stops_to_ask: bool,
    #[serde(skip_serializing_if = "is_default")]
    imports_existing: bool,
    #[serde(skip_serializing_if = "is_default")]
    only_imports: bool,
    #[serde(skip_serializing_if = "is_default")]
    allows_older_commit: bool,
    #[serde(skip_serializing_if = "is_default")]
    allow_change: Vec<AllowedChange>,
}

impl From<StoredTask> for DeployTask {
    fn from(stored: StoredTask) -> Self {
        let StoredTask { options, review, pending_outputs, kind, claims, stacks, stages } = stored;
        Self {
            options,
            guards: Guards {
                approval: review.require_approval,
                allowed_changes: review.allow_change,
                stops_to_ask: review.stops_to_ask,
                data: DataGuard { is_strict: review.refuses_data_loss, allowed: review.allow_data_loss },
                approved: review.approved.map(ApprovedPlan::Deploy),
                rules: review.rules,
                triggers: review.triggers,
                allows_older_commit: review.allows_older_commit,
            },
            requests: ResourceRequests {
                recreate: review.recreate,
                moves: review.moves,
                only_forgets: review.only_forgets,
                imports_existing: review.imports_existing,
                only_imports: review.only_imports,
            },
            pending_outputs,
            kind,
            claims,
            stacks,
            stages,
            to_save: review.to_save,
            refusals: review.refusals,
        }
    }
}

impl From<DeployTask> for StoredTask {
    fn from(task: DeployTask) -> Self {
        let retires = task.retires_exports();
        let DeployTask {
            options,
            guards,
            requests,
            pending_outputs,
            kind,
            claims,
            stacks,
            stages,
            to_save,
            refusals,
        } = task;

        let review = StoredGuardsAndRequests {
            require_approval: guards.approval,
            allow_change: guards.allowed_changes,
            stops_to_ask: guards.stops_to_ask,
            refuses_data_loss: guards.data.is_strict,
            retires,
            only_forgets: requests.only_forgets,
            imports_existing: requests.imports_existing,
            allow_data_loss: guards.data.allowed,
            recreate: requests.recreate,
            moves: requests.moves,
            approved: match guards.approved {
                Some(ApprovedPlan::Deploy(bases)) => Some(bases),
                // Only the guards of a destroy have `Destroy`, and they are built from its conditions.
                Some(ApprovedPlan::Destroy(_)) | None => None,
            },
            to_save,
            refusals,
            only_imports: requests.only_imports,
            allows_older_commit: guards.allows_older_commit,
            rules: guards.rules,
            triggers: guards.triggers,
            expects_revisions: stacks.iter().any(|stack| stack.expected_revision.is_some()),
        };
        Self { options, review, pending_outputs, kind, claims, stacks, stages }
    }
}

/// Writes the options. Defaults are normally left out, but earlier versions of cdkd require some fields anyway.
fn serialize_options<S: serde::Serializer>(
    options: &Options,
    serializer: S,
) -> std::result::Result<S::Ok, S::Error> {
    let Options { rollback, fail, cfn_fallback, on_export_change, wait, service_calls, lock_timeout, .. } =
        options;
    let mut fields = serde_json::json!({
        "rollback": rollback, "fail": fail, "cfnFallback": cfn_fallback, "onExportChange": on_export_change, "wait": wait,
        "serviceCalls": service_calls, "lockWaitSeconds": lock_timeout.lock_wait_seconds, "supersede": lock_timeout.supersede,
    });
    // `fields` has what earlier versions require. The serialized options add all others that are not defaults.
    if let Value::Object(set_options) = serde_json::json!(options) {
        for (name, value) in set_options {
            fields[name] = value;
        }
    }
    fields.serialize(serializer)
}

/// Reads the options. Those that decide whether a run may change or roll back something are required, not defaulted.
fn deserialize_options<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> std::result::Result<Options, D::Error> {
    let fields = Map::deserialize(deserializer)?;
    let required = ["rollback", "fail", "cfnFallback", "onExportChange", "wait", "serviceCalls"];
    match required.into_iter().find(|name| !fields.contains_key(*name)) {
        Some(name) => Err(serde::de::Error::missing_field(name)),
        None => serde_json::from_value(fields.into()).map_err(serde::de::Error::custom),
    }
}

#[serde_with::apply(
    Option => #[serde(default, skip_serializing_if = "Option::is_none")],
)]
/// The stored form of [`StackConfig`], whose fields are explained there. Several flags stand for its `reason`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "the stored form cannot change")]
pub(super) struct StoredStack {
    stack: StackName,
    region: Region,
    parameters: GivenParameters,
    tags: Map<String, Value>,
    termination_protection: bool,
    notification_arns: Vec<String>,
    role: Option<RoleArn>,
    templates: Templates,
    adopted: Option<AdoptedStack>,
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    existing: IndexMap<ResourceAddress, PhysicalId>,
    #[serde(default, skip_serializing_if = "is_default")]
    given_up: Vec<String>,
    repeated_revision: Option<Digest>,
    #[serde(rename = "restoration")]
    rollback_resources: Option<RollbackResources>,
    #[serde(default, skip_serializing_if = "is_default")]
    follows: bool,
    /// Whether the stack is gone after the run. Its reason is `Leaving` with `is_pruned`, and otherwise `MoveSource`.
    #[serde(default, skip_serializing_if = "is_default")]
    is_former: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    is_dependency: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    depends_on: BTreeSet<RecordKey>,
    #[serde(default, skip_serializing_if = "is_default")]
    stage: String,
    #[serde(default, skip_serializing_if = "is_default")]
    do_not_refactor: Vec<ResourceAddress>,
    #[serde(default, rename = "tenure", skip_serializing_if = "is_default")]
    ownership: StoredOwnership,
    #[serde(default, skip_serializing_if = "is_default")]
    secret_outputs: SecretOutputs,
    revert_id: Option<String>,
}

/// The settings of a stack that the JSON groups in the object `tenure`.
#[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StoredOwnership {
    app: Option<AppMembership>,
    rollback_triggers: Option<RollbackTriggers>,
    expiry: Option<ExpiryRequest>,
    is_pruned: bool,
    expected_revision: Option<String>,
    commit: Option<Commit>,
    takes_over: bool,
    is_of_other_app: bool,
}

impl StoredStack {
    /// Converts the flags back. The order matters, because a pruned stack has `is_former` too.
    const fn reason(&self) -> StackReason {
        if self.ownership.is_pruned {
            StackReason::Leaving
        } else if self.is_former {
            StackReason::MoveSource
        } else if self.follows {
            StackReason::Follower
        } else if self.adopted.is_some() {
            StackReason::Adopted
        } else if self.is_dependency {
            StackReason::Dependency
        } else {
            StackReason::Chosen
        }
    }
}

impl From<StoredStack> for StackConfig {
    fn from(stored: StoredStack) -> Self {
        Self {
            reason: stored.reason(),
            stack: stored.stack,
            region: stored.region,
            parameters: stored.parameters,
            tags: stored.tags,
            termination_protection: stored.termination_protection,
            notification_arns: stored.notification_arns,
            role: stored.role,
            templates: stored.templates,
            depends_on: stored.depends_on,
            adopted: stored.adopted,
            existing: stored.existing,
            given_up: stored.given_up,
            repeated_revision: stored.repeated_revision,
            rollback_resources: stored.rollback_resources,
            expected_revision: stored.ownership.expected_revision,
            app: stored.ownership.app,
            stage: stored.stage,
            commit: stored.ownership.commit,
            takes_over: stored.ownership.takes_over,
            is_of_other_app: stored.ownership.is_of_other_app,
            do_not_refactor: stored.do_not_refactor,
            new_triggers: stored.ownership.rollback_triggers,
            expiry: stored.ownership.expiry,
            secret_outputs: stored.secret_outputs,
            revert_id: stored.revert_id,
        }
    }
}

impl From<StackConfig> for StoredStack {
    fn from(config: StackConfig) -> Self {
        Self {
            stack: config.stack,
            region: config.region,
            parameters: config.parameters,
            tags: config.tags,
            termination_protection: config.termination_protection,
            notification_arns: config.notification_arns,
            role: config.role,
            templates: config.templates,
            adopted: config.adopted,
            existing: config.existing,
            given_up: config.given_up,
            repeated_revision: config.repeated_revision,
            rollback_resources: config.rollback_resources,
            follows: config.reason == StackReason::Follower,
            is_former: config.reason.leaves(),
            is_dependency: config.reason == StackReason::Dependency,
            depends_on: config.depends_on,
            stage: config.stage,
            do_not_refactor: config.do_not_refactor,
            secret_outputs: config.secret_outputs,
            revert_id: config.revert_id,
            ownership: StoredOwnership {
                app: config.app,
                rollback_triggers: config.new_triggers,
                expiry: config.expiry,
                is_pruned: config.reason == StackReason::Leaving,
                expected_revision: config.expected_revision,
                commit: config.commit,
                takes_over: config.takes_over,
                is_of_other_app: config.is_of_other_app,
            },
        }
    }
}
