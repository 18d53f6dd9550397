//! The document `run.json`: the stacks of a run, their order, their settings, and the options from the input.
//!
//! It is written before anything changes, by `rewrite-template` for a deploy and by `begin` for a destroy. All later
//! steps read it. Start with [`RunConfig`].

mod stored;

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use self::stored::{StoredStack, StoredTask};
use crate::address::{ResourceAddress, StackPath};
use crate::assembly::description::AdoptedStack;
use crate::assembly::input::{Claims, DeployInput, DestroyConditions};
use crate::assets::table::AssetRedirections;
use crate::digest::Digest;
use crate::error::{Cause, Code, Error, Result};
use crate::graph::reachable;
use crate::input::expiry::ExpiryRequest;
use crate::input::moves::MoveResources;
use crate::input::options::{OnExportRemoval, Options, is_default};
use crate::input::pending::PendingOutputs;
use crate::input::triggers::RollbackTriggers;
use crate::name::{LogicalId, PhysicalId, RecordKey, Region, RoleArn, StackName};
use crate::references::edges::{Edge, EdgeKind};
use crate::revision::history::RunKind;
use crate::run::guards::Guards;
use crate::run::guards::saved_plan::SavedPlan;
use crate::run::{Action, Run, StackReason, document, id_in_run};
use crate::stack_plan::Retained;
use crate::stack_plan::rollback::resources::RollbackResources;
use crate::state::{AppMembership, Record};
use crate::template::Lookups;
use crate::template::macros::MacroCheck;
use crate::timestamp::Timestamp;

/// What a run has to do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RunConfig {
    pub run: Run,
    pub task: Task,
    /// The stacks in dependency order. Stacks of the same level do not depend on each other.
    pub levels: Vec<Vec<StackOfLevel>>,
    pub notices: Vec<String>,
    pub warnings: Vec<String>,
}

document!(RunConfig, "run.json", run.execution);

/// The options of a run, from its input.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(clippy::large_enum_variant, reason = "an invocation has only one")]
pub enum Task {
    Deploy(DeployTask),
    Destroy(DestroyTask),
}

/// What a deploy has to do: its options, its guards, and the settings of its stacks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "StoredTask", into = "StoredTask")]
pub struct DeployTask {
    pub options: Options,
    pub guards: Guards,
    pub requests: ResourceRequests,
    /// In a deploy to several accounts, the outputs of other accounts that are yet to change. The plan treats them as unknown.
    pub pending_outputs: PendingOutputs,
    pub kind: RunKind,
    /// What the caller says about the run, such as who has started it, and from which commit.
    pub claims: Claims,
    pub stacks: Vec<StackConfig>,
    /// Only in a dry run: the saved plan so far. Planning completes and stores it, so that it can be deployed later.
    pub to_save: Option<SavedPlan>,
    /// Only in a dry run: the errors with which a real deploy would have failed before planning.
    pub refusals: Vec<Cause>,
}

/// What the input asks for single resources, beyond what the templates say.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResourceRequests {
    /// The names of the resources to replace although they have not changed.
    pub recreate: Vec<String>,
    pub moves: MoveResources,
    /// Whether the run only removes resources from the state record, and leaves them in AWS.
    pub only_forgets: bool,
    /// Whether new resources are imported if their fixed names exist.
    pub imports_existing: bool,
}

impl ResourceRequests {
    pub fn from_input(input: &DeployInput) -> Self {
        Self {
            recreate: input.recreate.clone(),
            moves: input.moves.clone(),
            only_forgets: !input.forget.is_empty(),
            imports_existing: input.import_existing_resources,
        }
    }
}

/// The options of a destroy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DestroyTask {
    /// The resources to leave in AWS, in whichever stacks have them.
    pub retain: Vec<LogicalId>,
    /// Whether all resources stay in AWS.
    #[serde(default)]
    pub retain_all: bool,
    /// Whether the stacks were released to CloudFormation, so that their consumers lose nothing.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hand_over: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub conditions: DestroyConditions,
    #[serde(default, skip_serializing_if = "is_default")]
    pub claims: Claims,
    /// Only in a dry run: the errors for the locks that a real destroy would not get.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<Cause>,
}

/// A stack, with the stacks of the run on which it depends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackOfLevel {
    pub stack: StackName,
    pub region: Region,
    /// The ids (`name/region`) of the stacks that are deployed before this one and destroyed after it. Indirect
    /// dependencies are omitted.
    pub needs: Vec<String>,
}

impl StackOfLevel {
    pub fn new<'k>(key: &RecordKey, needs: impl IntoIterator<Item = &'k RecordKey>) -> Self {
        let RecordKey { stack, region } = key.clone();
        Self { stack, region, needs: needs.into_iter().map(id_in_run).collect() }
    }

    pub fn key(&self) -> RecordKey {
        RecordKey::new(self.stack.clone(), self.region.clone())
    }
}

/// What the assembly and the run's input say about a stack.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "StoredStack", into = "StoredStack")]
pub struct StackConfig {
    pub stack: StackName,
    pub region: Region,
    /// Why the stack is in the run, for example because the input selects it, or because it is pruned.
    pub reason: StackReason,
    pub parameters: GivenParameters,
    pub tags: Map<String, Value>,
    pub termination_protection: bool,
    pub notification_arns: Vec<String>,
    /// The role that changes the resources, if it is not that of cdkd.
    pub role: Option<RoleArn>,
    pub templates: Templates,
    /// The stacks on which the app makes this one depend, whether or not they are in the run.
    pub depends_on: BTreeSet<RecordKey>,
    /// The existing CloudFormation stack, if the run adopts it.
    pub adopted: Option<AdoptedStack>,
    /// The resources that the run imports: the physical id of an existing resource, by the address that it gets.
    pub existing: IndexMap<ResourceAddress, PhysicalId>,
    /// The physical or logical ids of the [leftovers](crate::stack_plan::removal::leftovers) (resources that an
    /// earlier run failed to delete) that the stack stops trying to delete.
    pub given_up: Vec<String>,
    /// The digest of the stored revision that the run [deploys again](crate::run::stack::redeploy). It is `None` if
    /// the templates come from an app.
    pub repeated_revision: Option<Digest>,
    /// The revision that the record named when a rollback or a prune was decided. If another run has deployed the stack
    /// since, the record names another revision, and this run fails.
    ///
    /// An empty string expects a record without a revision. With `None`, nothing is checked.
    pub expected_revision: Option<String>,
    /// In a rollback, the resources to which the stack goes back.
    pub rollback_resources: Option<RollbackResources>,
    /// The named app and the stage that own the stack after the deploy. The state record keeps them.
    pub app: Option<AppMembership>,
    /// The folder of the stage in the assembly. It is empty outside of stages.
    pub stage: String,
    /// Only in a dry run: the name of the stack's CDK stage, if the input names no stack of that stage. The plan shows it.
    pub unnamed_stage: Option<String>,
    /// The ids of the resources that the metadata of the assembly excludes from moves.
    pub do_not_refactor: Vec<ResourceAddress>,
    /// The rollback alarms from the input. If it names none, the recorded alarms stay.
    pub new_triggers: Option<RollbackTriggers>,
    /// What the input says about the expiry.
    pub expiry: Option<ExpiryRequest>,
}

/// The ARNs of a stack of CloudFormation and of its nested stacks, parents first. This is not part of `run.json`: in an
/// adoption, `read-assembly` returns it, and the state machine passes it to `adopt`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StackTreeIds {
    pub region: Region,
    pub ids: Vec<String>,
    /// The time of the last update in CloudFormation, as read by this run. `adopt` refuses a stack that somebody has
    /// updated since. It is `None` if an interrupted adoption has written the state record already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_update: Option<Timestamp>,
    /// The outputs that other stacks use. If there are any, the root stack is not deleted, but becomes a proxy stack:
    /// a CloudFormation stack that only provides these outputs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_outputs: Vec<String>,
}

/// The values of parameters, by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenParameters {
    /// The values in the input of the run.
    pub run: IndexMap<String, String>,
    /// The values in the manifest of the assembly.
    pub manifest: IndexMap<String, String>,
    /// For a new stack, the last deployed values of the stacks that it replaces. Secrets appear as dynamic
    /// references.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inherited: Map<String, Value>,
    /// Whether the values of the last deploy are ignored.
    #[serde(default, rename = "ignoresPrevious", skip_serializing_if = "is_default")]
    pub ignores_previous: bool,
    /// In a rollback, the values of the earlier revision. They take the place of those of the last deploy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Map<String, Value>>,
}

/// The templates of a stack, and the locations of their assets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Templates {
    /// The digests of the templates, by stack path. The root stack has the empty path, and a nested stack comes after
    /// its parent. [`Templates::key_of`] says where the templates are stored.
    pub digests: IndexMap<StackPath, Digest>,
    /// The redirections of the assets. There are none if the assets stay where the assembly says.
    #[serde(default, skip_serializing_if = "AssetRedirections::is_empty")]
    pub assets: AssetRedirections,
    /// How many assets the stack publishes, or finds published.
    pub asset_count: usize,
}

impl RunConfig {
    /// Returns the stacks of the run, level by level.
    pub fn stacks(&self) -> Vec<RecordKey> {
        self.levels.iter().flatten().map(StackOfLevel::key).collect()
    }

    /// Whether a stack waits for any other stack of the run, even if it reads no value from that stack.
    pub fn waits_for_other_stacks(&self, key: &RecordKey) -> bool {
        let mut dependent_stacks = self.levels.iter().flatten().filter(|stack| !stack.needs.is_empty());
        dependent_stacks.any(|stack| stack.stack == key.stack && stack.region == key.region)
    }

    /// Returns the stacks of the run for which the stack `key` waits, directly or indirectly.
    pub fn stacks_before(&self, key: &RecordKey) -> Vec<RecordKey> {
        let stacks: BTreeMap<String, &StackOfLevel> =
            self.levels.iter().flatten().map(|stack| (id_in_run(&stack.key()), stack)).collect();
        let direct_needs = |id: &String| stacks.get(id).map(|stack| stack.needs.clone()).unwrap_or_default();
        let needed_ids = reachable(direct_needs(&id_in_run(key)), direct_needs);
        needed_ids.iter().filter_map(|id| stacks.get(id)).map(|stack| stack.key()).collect()
    }

    /// Returns what the run is for.
    pub fn action(&self) -> Action {
        match &self.task {
            Task::Deploy(task) if task.requests.only_forgets => Action::Forget,
            Task::Deploy(task) => match task.kind {
                RunKind::Deploy | RunKind::Follow => Action::Deploy,
                RunKind::Adopt => Action::Adopt,
                RunKind::Redeploy => Action::Redeploy,
                RunKind::Rollback => Action::Rollback,
            },
            Task::Destroy(task) if task.retain_all => Action::Forget,
            Task::Destroy(task) if task.conditions.only_if_expired => Action::Expire,
            Task::Destroy(_) => Action::Destroy,
        }
    }

    pub const fn claims(&self) -> &Claims {
        match &self.task {
            Task::Deploy(task) => &task.claims,
            Task::Destroy(task) => &task.claims,
        }
    }

    /// Returns the edges by which the stacks of the run wait for each other.
    pub fn order_edges(&self) -> Vec<Edge> {
        let keys: BTreeMap<String, RecordKey> =
            self.stacks().into_iter().map(|key| (id_in_run(&key), key)).collect();
        let mut edges = Vec::new();
        for stack in self.levels.iter().flatten() {
            for producer in stack.needs.iter().filter_map(|need| keys.get(need)) {
                edges.push(Edge { kind: EdgeKind::Order, consumer: stack.key(), producer: producer.clone() });
            }
        }
        edges
    }

    /// Returns the lookups for planning a stack before the run has deployed anything.
    ///
    /// For example, `Data` creates an SSM parameter in this run, and `Api` waits for `Data` and reads that parameter.
    /// So for a stack that waits for any other, these lookups treat a missing parameter as an unknown value.
    pub fn early_lookups(&self, key: &RecordKey) -> Lookups {
        if self.waits_for_other_stacks(key) {
            Lookups::allowing_missing_parameters()
        } else {
            Lookups::default()
        }
    }

    /// Returns the options of a deploy.
    ///
    /// # Errors
    /// Returns `InternalError` if the run is a destroy.
    pub fn deploy(&self) -> Result<&DeployTask> {
        match &self.task {
            Task::Deploy(task) => Ok(task),
            Task::Destroy(_) => Err(self.wrong_task()),
        }
    }

    /// Returns the options of a destroy.
    ///
    /// # Errors
    /// Returns `InternalError` if the run is a deploy.
    pub fn destroy(&self) -> Result<&DestroyTask> {
        match &self.task {
            Task::Destroy(task) => Ok(task),
            Task::Deploy(_) => Err(self.wrong_task()),
        }
    }

    fn wrong_task(&self) -> Error {
        let Run { name, operation, .. } = &self.run;
        let message =
            format!("the run `{name}` is a {operation}, but cdkd started a step of another operation for it");
        Error::new(Code::InternalError, message)
    }
}

impl DestroyTask {
    pub fn retained(&self) -> Retained<'_> {
        Retained { listed: &self.retain, all: self.retain_all }
    }
}

impl DeployTask {
    /// Whether the run also watches the recorded alarms of its *followers*: the stacks that it redeploys only to give
    /// them new values. It does so in a deploy of an app, but not in a rollback, a redeploy or an adoption.
    pub fn watches_followers(&self) -> bool {
        let has_followers = self.stacks.iter().any(|stack| stack.reason == StackReason::Follower);
        let has_templates_from_app = self.stacks.iter().any(|stack| stack.repeated_revision.is_none());
        self.kind == RunKind::Deploy && has_followers && has_templates_from_app
    }

    /// Returns the errors that a dry run collected while it read the assembly. A real deploy would have failed with
    /// them.
    pub fn refusals_as_errors(&self) -> Vec<Error> {
        self.refusals.iter().map(Cause::to_error).collect()
    }

    /// Whether the run needs the step `prepare` even if it has a single stack. That step plans the run before any
    /// change, and later steps depend on what it decides, such as an approval or the moves of resources.
    pub fn needs_preparing(&self) -> bool {
        let has_guards = self.guards != Guards::default();
        let has_requests = self.requests != ResourceRequests::default();
        let expects_revisions = self.stacks.iter().any(|stack| stack.expected_revision.is_some());
        has_guards || has_requests || self.retires_exports() || expects_revisions
    }

    /// Whether a dry run has found that the stack is managed by CloudFormation. It is always false in a real deploy,
    /// because only a dry run collects `refusals`.
    pub fn is_refused_as_cloudformation_stack(&self, key: &RecordKey) -> bool {
        let mut refusals =
            self.refusals.iter().filter(|refusal| refusal.code == Code::DeployedByCloudFormation.name());
        refusals.any(|refusal| refusal.details.get("stack").is_some_and(|name| name == key.stack.as_str()))
    }

    /// Returns the edges of the deploy `order` that the clean-up has to follow too.
    ///
    /// For example, the stack `Old` is gone after the run, waits for `New`, and moves a table to `New`. `Old` has to
    /// give up that table before `New` may delete anything. So in a run with moves, each edge counts whose consumer is
    /// gone after the run. A run without moves has no such edges.
    pub fn edges_of_leaving_stacks(&self, mut order: Vec<Edge>) -> Vec<Edge> {
        if !self.has_moves() {
            return Vec::new();
        }
        order.retain(|edge| self.stack(&edge.consumer).is_ok_and(|consumer| consumer.reason.leaves()));
        order
    }

    /// Whether the input asks for moves, or the run is a rollback that moves resources back.
    fn has_moves(&self) -> bool {
        let mut rollbacks = self.stacks.iter().filter_map(|stack| stack.rollback_resources.as_ref());
        self.requests.moves != MoveResources::default() || rollbacks.any(|rollback| rollback.has_moves)
    }

    /// Returns the stacks that are gone after the run. Their reason is `Leaving` or `MoveSource`.
    pub fn leaving_stacks(&self) -> Vec<RecordKey> {
        self.stacks.iter().filter(|stack| stack.reason.leaves()).map(StackConfig::key).collect()
    }

    /// Whether an export that has left the template is kept (*retired*) as long as other stacks import it.
    pub fn retires_exports(&self) -> bool {
        self.options.on_export_removal == OnExportRemoval::Retire
    }

    /// Returns the settings of one of the stacks.
    ///
    /// # Errors
    /// Returns `InvalidState` if the run has no such stack.
    pub fn stack(&self, key: &RecordKey) -> Result<&StackConfig> {
        let found = self.stacks.iter().find(|stack| stack.stack == key.stack && stack.region == key.region);
        found.ok_or_else(|| crate::run::unknown_stack(key))
    }
}

impl StackConfig {
    /// Creates the default settings for a stack that the user has selected.
    pub fn new(key: &RecordKey) -> Self {
        Self {
            stack: key.stack.clone(),
            region: key.region.clone(),
            reason: StackReason::Chosen,
            parameters: GivenParameters::default(),
            tags: Map::new(),
            termination_protection: false,
            notification_arns: Vec::new(),
            role: None,
            templates: Templates::default(),
            depends_on: BTreeSet::new(),
            adopted: None,
            existing: IndexMap::new(),
            given_up: Vec::new(),
            repeated_revision: None,
            expected_revision: None,
            rollback_resources: None,
            app: None,
            stage: String::new(),
            unnamed_stage: None,
            do_not_refactor: Vec::new(),
            new_triggers: None,
            expiry: None,
        }
    }

    pub fn key(&self) -> RecordKey {
        RecordKey::new(self.stack.clone(), self.region.clone())
    }

    /// Returns the settings that must stay the same between saving a plan and deploying it. These are all settings
    /// except `expiry`, `rollback_resources` and `depends_on`.
    ///
    /// Saved plans have a digest of exactly this JSON, so a change of its form invalidates them.
    pub fn settings_for_saved_plan(&self) -> Value {
        // A stack gets the same plan whether it is selected or included as a dependency.
        let reason = if self.reason == StackReason::Dependency { StackReason::Chosen } else { self.reason };
        // The expiry is left out, because it is counted from the deploy, not from the plan.
        serde_json::json!(Self {
            reason,
            expiry: None,
            rollback_resources: None,
            depends_on: BTreeSet::new(),
            ..self.clone()
        })
    }

    /// Returns which parameter values the deploy compares with the values that the macros have got. Macros run when the
    /// assembly is read. An earlier stack of the run may change an SSM parameter after that.
    ///
    /// - A deploy of an app checks all values.
    /// - A redeploy checks only the values that were unknown to the macros, such as imports.
    /// - A rollback or an adoption checks nothing, and deploys the earlier result of the macros as it is.
    pub const fn macro_check(&self) -> MacroCheck {
        if self.rollback_resources.is_some() || self.adopted.is_some() {
            MacroCheck::Nothing
        } else if self.repeated_revision.is_some() {
            MacroCheck::Placeholders
        } else {
            MacroCheck::AllValues
        }
    }

    /// Returns the alarms that the stack has after the deploy, or `None` if it has none. They come from the input, or
    /// else from the adopted CloudFormation stack, or else from the record. An empty list in the input removes the
    /// recorded alarms.
    pub fn rollback_triggers(&self, record: &Record) -> Option<RollbackTriggers> {
        if let Some(from_input) = &self.new_triggers {
            return from_input.clone().if_any_alarm();
        }
        if let Some(adopted) = &self.adopted
            && let Some(from_cloudformation) = &adopted.rollback_triggers
        {
            return from_cloudformation.clone().if_any_alarm();
        }
        let recorded = record.deploy()?.rollback_triggers?;
        recorded.if_any_alarm()
    }

    /// Returns when the stack expires after the deploy, or `None` if it never does.
    ///
    /// Only a new stack that takes over no existing resources can get its first expiry. The input can postpone or end
    /// a recorded expiry, but cannot bring it forward.
    pub fn expires_at(&self, record: &Record) -> Option<Timestamp> {
        let recorded_expiry = self.recorded_expiry(record);
        let Some(ExpiryRequest { lifetime, requested_at }) = self.expiry else { return recorded_expiry };

        let is_new = record.is_new() && !self.takes_over_resources(record);
        lifetime.expiry_after_deploy(recorded_expiry, is_new, requested_at)
    }

    /// Returns the expiry on record, unless the deploy gives the stack to another app, which may want to keep it.
    fn recorded_expiry(&self, record: &Record) -> Option<Timestamp> {
        let deploy = record.deploy().unwrap_or_default();
        let recorded_app = deploy.app.as_ref().map(|app| &app.name);
        let deploying_app = self.app.as_ref().map(|app| &app.name);
        if recorded_app == deploying_app { deploy.expiry() } else { None }
    }

    /// Whether the stack gets resources that exist already, by an adoption, an import or a move.
    fn takes_over_resources(&self, record: &Record) -> bool {
        let has_imported_resources = !self.existing.is_empty();
        let has_moved_resources = record.arrived_resources().next().is_some();
        self.adopted.is_some() || has_imported_resources || has_moved_resources
    }

    /// Returns the later expiry that the step `begin` records at once, before the stack is deployed. For example, a
    /// stack expires in an hour, and the input asks for a lifetime of a day.
    ///
    /// Unlike `expires_at`, this returns `None` for a stack without an expiry on record, and if the recorded expiry is
    /// later than the requested one.
    pub fn extended_expiry(&self, record: &Record) -> Option<Timestamp> {
        let ExpiryRequest { lifetime, requested_at } = self.expiry?;

        // `requested` is the time of the request plus the lifetime. That is the expiry which a new stack would get.
        let no_earlier_expiry = None;
        let as_new_stack = true;
        let requested = lifetime.expiry_after_deploy(no_earlier_expiry, as_new_stack, requested_at)?;

        let replaces_recorded_expiry =
            record.expiry().is_some() && self.expires_at(record) == Some(requested);
        replaces_recorded_expiry.then_some(requested)
    }

    /// Stores the digest of each template, given by stack path. Returns each template with the S3 key to write it to.
    pub fn set_templates(
        &mut self,
        run: &Run,
        templates: impl IntoIterator<Item = (StackPath, Vec<u8>)>,
    ) -> Vec<(String, Vec<u8>)> {
        let root_key = self.key();
        let mut objects = Vec::new();
        self.templates.digests.clear();
        for (path, template) in templates {
            let object_key = self.templates.key_of(run, &path.record_key(&root_key));
            self.templates.digests.insert(path, Digest::compute(&template));
            objects.push((object_key, template));
        }
        objects
    }
}

impl Templates {
    /// Returns the key of a template in the runs bucket. `key` is that of the stack, or of one nested in it.
    ///
    /// Rewritten templates do not replace those of the assembly, so that the rewrite can be repeated.
    pub fn key_of(&self, run: &Run, key: &RecordKey) -> String {
        let folder = if self.assets.is_empty() { "templates" } else { "rewritten" };
        run.document_key(&format!("{folder}/{}/{}.json", key.region, key.stack))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::run::{RunOperation, read_own, write};

    #[test]
    fn what_a_run_is_to_do_is_read_back_and_nothing_of_it_is_guessed() {
        let run = Run::new("arn:e".into(), "e".into(), RunOperation::Deploy);
        let web = RecordKey::parse("Web", "us-east-1").unwrap();
        let db = RecordKey::parse("Db", "us-east-1").unwrap();
        let document = json!({
            "run": run,
            "task": {"deploy": {
                "rollback": false, "fail": false, "cfnFallback": true, "onExportChange": "warn", "wait": "usable", "serviceCalls": true,
                "lockWaitSeconds": 60, "supersede": false,
                "stacks": [{
                    "stack": "Web", "region": "us-east-1", "parameters": {"run": {"Size": "2"}, "manifest": {}},
                    "tags": {"team": "a"}, "terminationProtection": true, "notificationArns": [],
                    "templates": {"digests": {"": "ab"}, "assetCount": 2},
                }],
            }},
            "levels": [[StackOfLevel::new(&db, [])], [StackOfLevel::new(&web, [&db])]],
            "notices": [], "warnings": [],
        });
        let body = serde_json::to_vec(&document).unwrap();
        let config = read_own::<RunConfig>("k", &body, &run).unwrap().unwrap();
        assert_eq!(config.stacks(), [db.clone(), web.clone()]);
        let task = config.deploy().unwrap();
        assert_eq!((task.options.rollback, task.options.lock_timeout.lock_wait_seconds), (false, 60));
        assert_eq!(task.stack(&web).unwrap().parameters.run["Size"], "2");
        assert_eq!(task.stack(&db).unwrap_err().code(), Code::InvalidState);
        assert_eq!(config.destroy().unwrap_err().code(), Code::InternalError);
        let (again, _) = write(&config);
        assert_eq!(serde_json::from_slice::<Value>(&again).unwrap(), document);

        let mut without = document;
        without["task"]["deploy"].as_object_mut().unwrap().shift_remove("rollback");
        let error = read_own::<RunConfig>("k", without.to_string().as_bytes(), &run).unwrap_err();
        assert!(error.message().contains("missing field `rollback`"), "{error}");
    }

    #[test]
    fn the_stored_form_keeps_every_reason_and_guard() {
        let stack = |name: &str, more: Value| {
            let mut stack = json!({
                "stack": name, "region": "us-east-1", "parameters": {"run": {}, "manifest": {}}, "tags": {},
                "terminationProtection": false, "notificationArns": [], "templates": {"digests": {}, "assetCount": 0},
            });
            stack.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            stack
        };
        let stored = json!({
            "rollback": true, "fail": false, "cfnFallback": true, "onExportChange": "warn", "wait": "usable", "serviceCalls": true,
            "lockWaitSeconds": 0, "supersede": false, "onExportRemoval": "retire", "requireApproval": "broadening",
            "review": {
                "requireApproval": "broadening", "refusesDataLoss": true, "retires": true, "onlyForgets": false,
                "allowDataLoss": ["Db"], "recreate": ["Jobs"], "moves": MoveResources::default(), "approved": {}, "toSave": null,
                "refusals": [], "unnamedStages": {"Web/us-east-1": "Dev"}, "expectsRevisions": true,
            },
            "stacks": [
                stack("Web", json!({"tenure": {"app": {"name": "shop"}, "expiry": ["never", 5]}})),
                stack("Jobs", json!({"follows": true})),
                stack("Old", json!({"isFormer": true})),
                stack("Gone", json!({"isFormer": true, "tenure": {"isPruned": true, "expectedRevision": "ab"}})),
                stack("Net", json!({"adopted": {"stackId": "arn", "resources": {}}})),
                stack("Base", json!({"isDependency": true, "dependsOn": [{"stack": "Net", "region": "us-east-1"}]})),
            ],
        });
        let task: DeployTask = serde_json::from_slice(stored.to_string().as_bytes()).unwrap();
        let reasons: Vec<_> = task.stacks.iter().map(|stack| stack.reason).collect();
        let expected = {
            use StackReason::*;
            [Chosen, Follower, MoveSource, Leaving, Adopted, Dependency]
        };
        assert_eq!(reasons, expected);
        assert!(task.guards.data.refuses_loss && task.guards.approved.is_some() && task.needs_preparing());
        assert_eq!(json!(task), stored);

        // A saved plan has the digest of these forms.
        assert_eq!(
            task.stacks[0].settings_for_saved_plan(),
            stack("Web", json!({"tenure": {"app": {"name": "shop"}}}))
        );
        assert_eq!(task.stacks[3].settings_for_saved_plan(), stored["stacks"][3]);
        assert_eq!(task.stacks[5].settings_for_saved_plan(), stack("Base", json!({})));
    }

    #[test]
    fn where_templates_lie() {
        let run = Run::new("arn:e".into(), "e".into(), RunOperation::Deploy);
        let nested = RecordKey::parse("Web~Db", "us-east-1").unwrap();
        let mut templates = Templates::default();
        assert_eq!(templates.key_of(&run, &nested), "runs/e/templates/us-east-1/Web~Db.json");
        let redirected = json!({"redirections": [{"kind": "bucket", "from": "a", "to": "b"}]});
        templates.assets = serde_json::from_value(redirected).unwrap();
        assert_eq!(templates.key_of(&run, &nested), "runs/e/rewritten/us-east-1/Web~Db.json");
    }
}
