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
use crate::references::imported::Imported;
use crate::run::id_in_run;
use crate::stack_plan::Plan;
use crate::state::Record;

const RECORD_HAS_CHANGED: &str = "the state of the stack has changed since the plan was made";

/// The document that a dry run stores in the runs bucket, and that a deploy with `planId` reads.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SavedPlan {
    /// The fields of the input that decide what changes.
    input: Value,
    /// The version of the uploaded assembly that the dry run has read. The deploy must find the same one.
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
    /// The steps without their values. If both the saved and the current basis have an outline, the outlines are
    /// compared instead of `record` and `steps`.
    ///
    /// A dry run makes an outline only if a stopped run has left open calls in a stack of the run. The deploy finishes
    /// these calls first, which changes the record and the steps. The deploy of a saved plan always makes an outline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outline: Option<PlanOutline>,
}

/// Returns the id of the saved plan that an input wants deployed, or `None` if the input has no `planId`.
///
/// # Errors
/// Returns `InvalidInput` if the input also has a field that could change the plan.
pub fn requested_id(input: &Value) -> Result<Option<String>> {
    if input["planId"].is_null() {
        return Ok(None);
    }

    let (request, _) = read::<DeployRequest>(input, &forms::DEPLOY)?;
    let id = match &request.start.plan_id {
        Some(id) if is_plan_id(id) => id.to_ascii_lowercase(),
        _ => {
            let expected = "a plan id of 40 characters, as printed with the plan";
            return Err(forms::DEPLOY.wrong_field("planId", expected));
        }
    };

    if let Some(field) = first_forbidden_field(request) {
        let message = format!("`{field}` cannot be set when a saved plan is deployed");
        return Err(Error::new(Code::InvalidInput, message)
            .hint("make a new plan with that setting, and deploy the new plan"));
    }
    Ok(Some(id))
}

/// Returns the name of an option or a field that the input must not have beside `planId`, such as `parameters`.
///
/// This function resets each allowed setting to its default. Defaults are not serialized, so whatever remains in the
/// JSON is forbidden.
fn first_forbidden_field(request: DeployRequest) -> Option<String> {
    let Options { dry_run, publish_only, .. } = request.start.options;

    // `without_execution_settings` keeps what decides the changes, all of which is forbidden. It also resets `dryRun`
    // and `publishOnly`. These two are forbidden too, so they are put back.
    let mut forbidden = without_execution_settings(request);
    forbidden.start.options.dry_run = dry_run;
    forbidden.start.options.publish_only = publish_only;

    // The settings about data loss are allowed.
    forbidden.start.allow_data_loss.clear();
    forbidden.start.options.on_data_loss = OnDataLoss::Allow;

    let forbidden = json!(forbidden);
    first_field_name(&forbidden["options"]).or_else(|| first_field_name(&forbidden))
}

fn first_field_name(object: &Value) -> Option<String> {
    object.as_object()?.keys().next().cloned()
}

/// Removes the fields of an input that only affect how a plan is carried out, not what it changes.
fn without_execution_settings(request: DeployRequest) -> DeployRequest {
    let options = request.start.options.split().planning;
    let start = StartDeploy { options, plan_id: None, started_by: String::new(), ..request.start };
    DeployRequest { import_existing_resources: request.import_existing_resources, ..start.into() }
}

impl SavedPlan {
    /// Begins the document with the input of a dry run, and with the upload that the dry run has read. Planning fills
    /// in `stacks` later.
    pub fn new(input: &Value, upload: UploadVersion) -> Result<Self> {
        let (request, _) = read::<DeployRequest>(input, &forms::DEPLOY)?;
        Ok(Self {
            input: json!(without_execution_settings(request)),
            upload,
            stacks: BTreeMap::new(),
            expanded_by: None,
        })
    }

    /// Returns the key of the document in the runs bucket. No execution can have a name with `~`, so the folder is
    /// never that of a run.
    pub fn key(id: &str) -> String {
        format!("runs/~{id}/plan.json")
    }

    /// Returns the id and the bytes of the document.
    pub(crate) fn id_and_body(&self) -> (String, Vec<u8>) {
        let body = format::write(self);
        (id_of(&body), body)
    }

    /// Returns the plan id, and the objects to store in the runs bucket, each as its key and its text.
    pub fn objects(&self) -> (String, Vec<(String, String)>) {
        let (id, body) = self.id_and_body();

        let mut objects = Vec::new();
        if self.may_have_secrets() {
            // An empty object for each stack tells `cdkd-scrub` whose secrets it has to look for.
            for stack in self.stacks.keys() {
                objects.push((format!("runs/~{id}/{stack}/planned.json"), "{}".to_owned()));
            }
        }
        objects.push((Self::key(&id), String::from_utf8_lossy(&body).into_owned()));
        (id, objects)
    }

    /// Whether the saved input has values that may turn out to be secrets.
    fn may_have_secrets(&self) -> bool {
        ["parameters", "stackTags", "adopt"].iter().any(|field| self.input.get(field).is_some())
    }

    /// Parses `body`, the object at the [key](Self::key) of the plan `id`. An object whose digest does not match the id
    /// counts as missing.
    pub fn read(id: &str, body: Option<&[u8]>) -> Result<Self> {
        let Some(body) = body.filter(|body| id_of(body) == id) else {
            let message = format!("there is no saved plan `{id}` in this account and region");
            return Err(Error::new(Code::PlanNotFound, message)
                .hint(format!("plans are kept for 14 days; {MAKE_NEW_PLAN}")));
        };
        format::read(body).map_err(|why| why.into_error(&format!("the plan `{id}`"), MAKE_NEW_PLAN))
    }

    /// Returns the `given` input of a deploy that names this plan, with the saved input merged in. Whoever names a plan
    /// has approved it, so the result asks for no further approval.
    pub fn complete_input(&self, given: &Value) -> Value {
        let mut input = given.clone();
        input["planId"] = Value::Null;
        input["options"]["requireApproval"] = json!(Approval::Never);

        // Saved objects and lists are merged into the given ones. Any other saved value replaces the given one.
        // For example, the given `options` say how to carry out the plan, and the saved ones decide what it changes.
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

/// This hint names no command. A saved plan knows neither the folder nor the context of its app, and a command without
/// them would plan something else.
const MAKE_NEW_PLAN: &str = "make a new plan from the version of the app that you want to deploy";

/// Adds to a `PlanOutdated` error the stack whose record has changed since the plan was made.
pub(crate) fn with_changed_stack(error: Error, key: &RecordKey) -> Error {
    error.detail("changedStack", json!(key))
}

/// Returns the stack that `with_changed_stack` has added to an error. If the error combines several errors, it returns
/// the first stack that any of them has. `resolve` then tells the user which run has changed that stack.
pub fn changed_stack(error: &Error) -> Option<RecordKey> {
    let details = error.details();
    if let Some(stack) = details.get("changedStack") {
        return RecordKey::deserialize(stack).ok();
    }

    let parts = details.get("errors")?.as_array()?;
    let stack = parts.iter().find_map(|part| part["details"].get("changedStack"))?;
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

/// Removes the parts of a record that would differ between a dry run and the deploy of its plan. These are the
/// unanswered calls, and the marks of [doubtful](crate::state::ResourceState::is_doubtful) (possibly deleted)
/// resources.
///
/// For example, a failed delete has left a queue doubtful. A real run reads the queue and clears the mark before it
/// plans, but a dry run does not change the record. If the queue turns out to be gone, the digest still changes.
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

        for state in states {
            if let Some(Value::Object(cdkd_metadata)) = state.pointer_mut("/metadata/cdkd") {
                cdkd_metadata.shift_remove("doubtful");
            }
        }
    }
    record
}

impl Basis {
    /// `record` is the digest of the stack's records, and `settings` has its templates and other settings.
    /// `losing_readers` and `outline` stay `None` until `bases` in `run/plan/refusals/readers.rs` sets them.
    pub fn new(record: Digest, settings: Value, plan: &Plan, stacks_of_run: &[RecordKey]) -> Self {
        let steps = plan.steps().map(|step| json!([step.id, step.operation, step.may_replace]));
        Self {
            record,
            imports: digest_of_imports(&plan.imports, stacks_of_run),
            lookups: digest(json!(plan.lookups)),
            templates: digest(settings),
            steps: digest(steps.collect()),
            losing_readers: None,
            outline: None,
        }
    }

    /// Describes the first difference between this approved basis and the current one.
    fn first_difference(&self, current: &Self) -> Option<&'static str> {
        if !self.allows_record_of(current) {
            return Some(RECORD_HAS_CHANGED);
        }
        if self.imports != current.imports {
            return Some("a value that it imports has changed");
        }
        if self.lookups != current.lookups {
            return Some("a value that it looks up in the AWS account has changed");
        }
        if self.templates != current.templates {
            return Some("its template or the location of its assets has changed");
        }
        if !self.allows_steps_of(current) {
            return Some("it now needs different changes");
        }
        if !self.allows_losing_readers_of(current) {
            return Some("another stack now reads a value that the plan removes");
        }
        None
    }

    /// Whether the stack's state still fits the approved plan. With outlines, the record may have changed, as long as
    /// no other deploy has succeeded.
    fn allows_record_of(&self, current: &Self) -> bool {
        match (&self.outline, &current.outline) {
            (Some(approved), Some(current)) => approved.has_same_deploy(current),
            _ => self.record == current.record,
        }
    }

    fn allows_steps_of(&self, current: &Self) -> bool {
        match (&self.outline, &current.outline) {
            (Some(approved), Some(current)) => approved.covers(current),
            _ => self.steps == current.steps,
        }
    }

    /// Whether each reader that may now lose a resource was in the approved plan too. If either basis lacks the list,
    /// as a plan of an earlier version of cdkd does, there is nothing to compare.
    fn allows_losing_readers_of(&self, current: &Self) -> bool {
        match (&self.losing_readers, &current.losing_readers) {
            (Some(approved), Some(current)) => current.is_subset(approved),
            _ => true,
        }
    }
}

/// Returns the digest of the values that a stack reads from other stacks. Values from the `stacks_of_run` are left out,
/// because the plans of those stacks determine them.
fn digest_of_imports(imported: &Imported, stacks_of_run: &[RecordKey]) -> Digest {
    let mut names_and_values = Vec::new();
    for (name, found) in &imported.exports {
        if !stacks_of_run.contains(&root_stack_of(&found.producer)) {
            names_and_values.push(json!([name, found.value]));
        }
    }
    for (output, found) in &imported.outputs {
        if !stacks_of_run.contains(&root_stack_of(&found.producer)) {
            names_and_values.push(json!([output.to_string(), found.value]));
        }
    }

    // Foreign values come from stacks that cdkd does not manage, and so never from the run.
    for (name, found) in &imported.foreign_exports {
        names_and_values.push(json!([name, found.value]));
    }
    for (output, value) in &imported.foreign_outputs {
        names_and_values.push(json!([output.to_string(), value]));
    }

    digest(Value::Array(names_and_values))
}

/// Refuses a deploy whose stacks are not as they were when the plan was approved.
pub(crate) fn check_bases(approved: &BTreeMap<String, Basis>, current: &[(RecordKey, Basis)]) -> Result<()> {
    // If the numbers are equal but the stacks are not, the loop below finds a stack that was not planned.
    if approved.len() != current.len() {
        return Err(outdated("the deploy would now include different stacks"));
    }

    let mut errors = Vec::new();
    for (key, current_basis) in current {
        let difference = match approved.get(&id_in_run(key)) {
            Some(approved_basis) => approved_basis.first_difference(current_basis),
            None => Some("it was not planned"),
        };
        let Some(change) = difference else { continue };

        let error = outdated(&format!("{key}: {change}"));
        errors.push(if change == RECORD_HAS_CHANGED { with_changed_stack(error, key) } else { error });
    }
    Error::all(errors)
}
