//! A *saved plan* is the result of a dry run that can be deployed later, like a CloudFormation change set.
//!
//! It stores the input, and digests of everything that the plan was made from ([`Basis`]). The deploy plans again,
//! and is refused if a digest differs. The id of a saved plan is the digest of its document, so nobody can change
//! what an id stands for (requirement U8).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::plan_outline::PlanOutline;
use crate::address::StackPath;
use crate::assembly::upload_version::UploadVersion;
use crate::digest::Digest;
use crate::error::{Code, Error, Result};
use crate::format::{self, Format};
use crate::input::execution::{DeployRequest, PLAN_ID_LENGTH, StartDeploy, is_plan_id, read};
use crate::input::forms;
use crate::input::options::{Approval, OnDataLoss, Options};
use crate::name::RecordKey;
use crate::references::export_state::root_stack_of;
use crate::references::resolve::FoundValue;
use crate::run::id_in_run;
use crate::stack_plan::Plan;
use crate::state::Record;

const RECORD_HAS_CHANGED: &str = "the state of the stack has changed since the plan was made";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SavedPlan {
    /// The fields of the input that decide what changes.
    input: Value,
    upload: UploadVersion,
    /// What the plan of each stack was made from, by the id of the stack.
    pub stacks: BTreeMap<String, Basis>,
    /// The execution of the dry run, if it ran macros or read templates from S3. The deploy reuses its results.
    #[serde(default, rename = "expandedBy", skip_serializing_if = "Option::is_none")]
    pub expanded_by: Option<String>,
}

impl Format for SavedPlan {
    const VERSION: u64 = 1;
}

/// The digests of everything that decides the plan of a stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Basis {
    /// The state records of the stack.
    record: Digest,
    /// The values that the stack reads from stacks outside of the run.
    imports: Digest,
    /// The values that were looked up in the account, such as SSM parameters.
    lookups: Digest,
    /// The templates and the other settings.
    templates: Digest,
    /// The planned operation of each resource.
    steps: Digest,
    /// The ids of the *readers* (stacks that use `Fn::GetStackOutput`) that may lose a resource by this plan. Plans
    /// of earlier versions of cdkd lack this field.
    #[serde(default, rename = "losingReaders", skip_serializing_if = "Option::is_none")]
    pub losing_readers: Option<BTreeSet<String>>,
    /// Is compared instead of `record` and `steps` if the deploy first had to finish the calls of a stopped run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outline: Option<PlanOutline>,
}

/// Returns the id of the plan that an input wants deployed.
///
/// # Errors
/// Returns `InvalidInput` if the input also has a field that could change the plan.
pub fn requested_id(input: &Value) -> Result<Option<String>> {
    if input["planId"].is_null() {
        return Ok(None);
    }

    let (mut request, _) = read::<DeployRequest>(input, &forms::DEPLOY)?;
    let id = request.start.plan_id.clone().filter(|id| is_plan_id(id));
    let id = id.ok_or_else(|| {
        forms::DEPLOY.wrong_field("planId", "a plan id of 40 characters, as printed with the plan")
    })?;

    // Reduce the input to the fields that are forbidden beside `planId`: those that decide what changes, except the
    // ones about data loss. Fields with default values are not serialized, so any field that remains in the JSON is an
    // error.
    let Options { dry_run, publish_only, .. } = request.start.options;
    request.start.allow_data_loss.clear();

    let mut forbidden = planned_part(request);
    forbidden.start.options =
        Options { dry_run, publish_only, on_data_loss: OnDataLoss::Allow, ..forbidden.start.options };
    let forbidden = json!(forbidden);
    let forbidden_option_names =
        forbidden["options"].as_object().into_iter().flat_map(|options| options.keys());
    match forbidden_option_names
        .chain(forbidden.as_object().into_iter().flat_map(|fields| fields.keys()))
        .next()
    {
        Some(field) => Err(Error::new(
            Code::InvalidInput,
            format!("`{field}` cannot be set when a saved plan is deployed"),
        )
        .hint("make a new plan with that setting, and deploy the new plan")),
        None => Ok(Some(id.to_ascii_lowercase())),
    }
}

/// Removes the fields of an input that only affect how a plan is carried out, not what it changes.
fn planned_part(request: DeployRequest) -> DeployRequest {
    let options = request.start.options.split().planning;
    let start = StartDeploy { options, plan_id: None, started_by: String::new(), ..request.start };
    DeployRequest { import_existing_resources: request.import_existing_resources, ..start.into() }
}

impl SavedPlan {
    /// Begins the document with the input of a dry run, and with the upload that it has read.
    pub fn new(input: &Value, upload: UploadVersion) -> Result<Self> {
        let (request, _) = read::<DeployRequest>(input, &forms::DEPLOY)?;
        Ok(Self { input: json!(planned_part(request)), upload, stacks: BTreeMap::new(), expanded_by: None })
    }

    /// Returns the key of the document in the runs bucket. No execution can have a name with `~`.
    pub fn key(id: &str) -> String {
        format!("runs/~{id}/plan.json")
    }

    /// Returns the id and the bytes of the document.
    pub(crate) fn write(&self) -> (String, Vec<u8>) {
        let body = format::write(self);
        (id_of(&body), body)
    }

    /// Returns the id, and the keys and texts of the objects to store. If the input has values that may turn out to be secrets, an
    /// empty object for each stack tells `cdkd-scrub` whose secrets it has to look for.
    pub fn objects(&self) -> (String, Vec<(String, String)>) {
        let (id, body) = self.write();
        let may_have_secrets =
            ["parameters", "stackTags", "adopt"].iter().any(|field| self.input.get(field).is_some());
        let scrub_marker = |stack| (format!("runs/~{id}/{stack}/planned.json"), "{}".to_owned());
        let mut objects =
            if may_have_secrets { self.stacks.keys().map(scrub_marker).collect() } else { Vec::new() };
        objects.push((Self::key(&id), String::from_utf8_lossy(&body).into_owned()));
        (id, objects)
    }

    /// Parses the object at the key of an id, if there is one.
    pub fn read(id: &str, body: Option<&[u8]>) -> Result<Self> {
        let Some(body) = body.filter(|body| id_of(body) == id) else {
            let message = format!("there is no saved plan `{id}` in this account and region");
            return Err(Error::new(Code::PlanNotFound, message)
                .hint(format!("plans are kept for 14 days; {MAKE_NEW_PLAN}")));
        };
        format::read(body).map_err(|why| why.into_error(&format!("the plan `{id}`"), MAKE_NEW_PLAN))
    }

    /// Completes the input of a deploy that names this plan. Whoever names a plan has approved it.
    pub fn input_of(&self, given: &Value) -> Value {
        let mut input = given.clone();
        input["planId"] = Value::Null;
        input["options"]["requireApproval"] = json!(Approval::Never);

        // Saved objects and lists are merged into the given ones. Any other saved value replaces the given one.
        for (field, saved) in self.input.as_object().into_iter().flatten() {
            match (&mut input[field], saved) {
                (Value::Object(given_fields), Value::Object(saved_fields)) => {
                    given_fields.extend(saved_fields.clone());
                }
                (Value::Array(given_items), Value::Array(saved_items)) => {
                    given_items.extend(saved_items.clone());
                }
                (given_value, _) => *given_value = saved.clone(),
            }
        }
        input
    }

    /// Refuses an upload that differs from the one that was planned.
    pub fn check_upload(&self, found: &UploadVersion) -> Result<()> {
        if self.upload == *found { Ok(()) } else { Err(outdated("the uploaded assembly has changed")) }
    }
}

/// Returns the plan id for the bytes of a plan: the beginning of their digest.
pub(crate) fn id_of(body: &[u8]) -> String {
    Digest::compute(body).to_string().chars().take(PLAN_ID_LENGTH).collect()
}

pub(crate) fn outdated(why: &str) -> Error {
    Error::new(Code::PlanOutdated, format!("the plan is out of date: {why}"))
        .hint(format!("{MAKE_NEW_PLAN}, review it, and deploy it"))
}

/// The hint has no command: a saved plan knows neither the folder nor the context of its app, and a command without
/// them would plan something else.
const MAKE_NEW_PLAN: &str = "make a new plan from the version of the app that you want to deploy";

/// Notes in a `PlanOutdated` that another run has changed a stack.
pub(crate) fn with_changed_stack(error: Error, key: &RecordKey) -> Error {
    error.detail("changedStack", json!(key))
}

/// Returns the first stack that `with_changed_stack` has noted in an error, or in one of its parts.
pub fn changed_stack(error: &Error) -> Option<RecordKey> {
    let details = error.details();
    let mut parts = details.get("errors").and_then(Value::as_array).into_iter().flatten();
    let stack =
        details.get("changedStack").or_else(|| parts.find_map(|part| part["details"].get("changedStack")))?;
    RecordKey::deserialize(stack).ok()
}

/// Returns a digest that does not depend on the order of fields, nor on that of the outermost list.
pub(super) fn digest(mut value: Value) -> Digest {
    value.sort_all_objects();
    if let Some(items) = value.as_array_mut() {
        items.sort_by_cached_key(Value::to_string);
    }
    Digest::compute(value.to_string().as_bytes())
}

/// Returns the digest of a stack's records, which are given by their paths.
pub(crate) fn digest_of_records<'r>(records: impl Iterator<Item = (&'r StackPath, &'r Record)>) -> Digest {
    digest(records.map(|(path, record)| (path, without_doubts(record.content()))).collect())
}

/// Removes the parts of a record that a real run changes before it plans, but a dry run does not: the marks of
/// [doubtful](crate::state::ResourceState::is_doubtful) (possibly deleted) resources, and the unanswered calls. A
/// resource that turns out to be gone still changes the digest.
fn without_doubts(mut record: Value) -> Value {
    if let Some(Value::Object(deploy)) = record.get_mut("deploy") {
        deploy.shift_remove("unansweredCalls");
    }

    for field in ["resources", "pendingDeletes"] {
        let states: Vec<&mut Value> = match record.get_mut(field) {
            Some(Value::Object(by_address)) => by_address.values_mut().collect(),
            Some(Value::Array(list)) => list.iter_mut().collect(),
            _ => Vec::new(),
        };

        for cdkd_metadata in
            states.into_iter().filter_map(|state| state.pointer_mut("/metadata/cdkd")?.as_object_mut())
        {
            cdkd_metadata.shift_remove("doubtful");
        }
    }
    record
}

impl Basis {
    /// `record` is the digest of the stack's records, and `settings` has its templates and other settings. `stacks_of_run`
    /// lists all stacks of the run. Values from those stacks are left out, because their own plans determine them.
    pub fn new(record: Digest, settings: Value, plan: &Plan, stacks_of_run: &[RecordKey]) -> Self {
        let value_if_outside_run = |found: &FoundValue| {
            (!stacks_of_run.contains(&root_stack_of(&found.producer))).then(|| found.value.clone())
        };
        let imported = &plan.imports;
        let exports = imported
            .exports
            .iter()
            .filter_map(|(name, found)| Some(json!([name, value_if_outside_run(found)?])));
        let outputs = imported
            .outputs
            .iter()
            .filter_map(|(read, found)| Some(json!([read.to_string(), value_if_outside_run(found)?])));
        let foreign = imported.foreign_exports.iter().map(|(name, found)| json!([name, found.value]));
        let foreign = foreign
            .chain(imported.foreign_outputs.iter().map(|(read, value)| json!([read.to_string(), value])));
        Self {
            record,
            imports: digest(exports.chain(outputs).chain(foreign).collect()),
            lookups: digest(json!(plan.lookups)),
            templates: digest(settings),
            steps: digest(
                plan.steps().map(|step| json!([step.id, step.operation, step.may_replace])).collect(),
            ),
            losing_readers: None,
            outline: None,
        }
    }

    /// Describes the first difference between this approved basis and the current one.
    fn first_difference(&self, current: &Self) -> Option<&'static str> {
        let readers = self.losing_readers.as_ref().zip(current.losing_readers.as_ref());
        let has_new_losing_readers = readers.is_some_and(|(approved, current)| !current.is_subset(approved));
        let (has_other_record, has_other_steps) = match (&self.outline, &current.outline) {
            (Some(approved), Some(current)) => {
                (!approved.has_same_deploy(current), !approved.covers(current))
            }
            _ => (self.record != current.record, self.steps != current.steps),
        };

        let differences = [
            (has_other_record, RECORD_HAS_CHANGED),
            (self.imports != current.imports, "a value that it imports has changed"),
            (self.lookups != current.lookups, "a value that it looks up in the AWS account has changed"),
            (self.templates != current.templates, "its template or the location of its assets has changed"),
            (has_other_steps, "it now needs different changes"),
            (has_new_losing_readers, "another stack now reads a value that the plan removes"),
        ];
        differences.into_iter().find(|(differs, _)| *differs).map(|(_, change)| change)
    }
}

/// Refuses a deploy whose stacks are not as they were when the plan was approved.
pub(crate) fn check_bases(approved: &BTreeMap<String, Basis>, current: &[(RecordKey, Basis)]) -> Result<()> {
    if approved.len() != current.len() {
        return Err(outdated("the deploy would now include different stacks"));
    }
    let errors = current.iter().filter_map(|(key, current)| {
        let change = approved
            .get(&id_in_run(key))
            .map_or(Some("it was not planned"), |planned| planned.first_difference(current))?;
        let error = outdated(&format!("{key}: {change}"));
        Some(if change == RECORD_HAS_CHANGED { with_changed_stack(error, key) } else { error })
    });
    Error::all(errors.collect())
}
