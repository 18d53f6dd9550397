//! Plans a *release*, which hands a stack from cdkd back to CloudFormation. `cdkdctl release` calls [`draft`], and
//! carries out the plan.
//!
//! A CloudFormation import takes resources as they are, and can neither create other resources nor add outputs. So a
//! release has three phases:
//!
//! 1. CloudFormation imports what it can, from an *import template* that has the live values.
//! 2. cdkd deletes its state record. CloudFormation then imports the resources that it had in other stacks so far:
//!    nested stacks, and the resources of *single-resource stacks*, through which cdkd manages one resource each.
//! 3. An update gives the stack the template that cdkd had deployed, and creates what could not be imported.
//!
//! For example, a stack has a queue, a nested stack and a custom resource. The queue is imported in the first phase,
//! the nested stack joins its parent in the second, and the third creates the custom resource again.
//!
//! Sources: AWS CloudFormation User Guide, "Import AWS resources into a CloudFormation stack", "Nesting an existing
//! stack", and "Metadata", which cannot be the only change of an update.
//!
//! [`draft`] calls `plan_stack` for each stack, which asks `choose_handover` about each resource. The result is a
//! [`HandBack`]. Maps by stack path have the root stack under the empty path.
//!
//! The state record is gone after the second phase, so the templates carry what the later steps need in `Metadata`:
//!
//! | key | template | content |
//! |---|---|---|
//! | `cdkd:deployed` | import | the app's template and settings (`Deployed`), packed if they are large |
//! | `cdkd:protected` | import | the logical ids that the stack policy has to protect |
//! | `cdkd:copies` | final | the inline policies whose copies have to be deleted |
//!
//! `Effects` and `AddedStatements` add their own data to these templates.

mod checks;
mod effects;
mod limits;
mod lookups;
mod repositories;
mod resources;

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

pub use self::checks::{
    ACCEPTED_BY, check_current_imports, check_releasable, obstacles_of_custom_resources,
    obstacles_of_new_user_data,
};
pub use self::effects::{Effects, LiveSetting};
use self::limits::{check_counts, check_length, is_large, pack, unpack};
pub use self::repositories::AddedStatements;
use self::resources::ImportPlanner;
pub use self::resources::{Observed, import_may_write, resources_to_read};
use crate::address::{ResourceAddress, StackPath};
use crate::assembly::stack_policy::{ALLOW_ALL, LONGEST_POLICY, policy_protecting};
use crate::direct_calls::deletes::is_rule_identifier;
use crate::error::{Code, Error, Result};
use crate::name::{Account, PhysicalId, RecordKey};
use crate::next_command::NextCommand;
pub use crate::provider::single_resource_stack::ImportedResource;
use crate::provider::single_resource_stack::{
    identifier_by_name, imported_resource, is_made_by_cloudformation, leaves_nothing_to_delete,
};
use crate::provider::{identifiers, with_account_and_region};
use crate::references::unadopted::Address;
use crate::resource_types::facts;
use crate::revision::Revision;
use crate::stack_plan::dependencies_first;
use crate::state::tree::NESTED;
use crate::state::{Import, OutputRead, Record, ResourceState};
use crate::template::cloudformation_only::{TRANSFORM, WAIT_CONDITION};
use crate::{direct_calls, json, schema};

/// The key of [`Deployed`] in the metadata of the import template.
const DEPLOYED: &str = "cdkd:deployed";

/// A metadata key that marks each imported resource. CloudFormation ignores an update that changes no resource, such as
/// one that only adds outputs. The final update removes this key, and so always changes the resources.
const IMPORTED: &str = "cdkd:imported";

/// How many resources CloudFormation imports at once (AWS CloudFormation API Reference, `CreateChangeSet`).
const IMPORT_BATCH_SIZE: usize = 200;

/// A resource that is in another CloudFormation stack, and moves into the released stack in the second phase.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MovedResource {
    /// What to import. The identifier of a nested stack is empty, because it is known only once that stack exists.
    pub resource: ImportedResource,
    /// The definition of the resource in the import template.
    pub definition: Value,
    /// The name of the nested stack, or of the single-resource stack that has the resource now.
    pub stack: String,
}

impl MovedResource {
    pub fn is_nested(&self) -> bool {
        self.resource.type_name == NESTED
    }
}

/// The plan for the release of one stack or nested stack.
#[derive(Clone, Debug, PartialEq)]
pub struct HandBack {
    pub key: RecordKey,
    /// The name that the stack gets. A nested stack keeps the name with which its resources were deployed.
    pub name: String,
    /// The import template. Its metadata has all that the final update needs, so an interrupted release can resume.
    pub template: Value,
    /// The resources to import in the first phase. If there are none, the stack is created with a placeholder resource that costs
    /// nothing.
    pub imported: Vec<ImportedResource>,
    /// The logical ids and types of the resources that CloudFormation creates again, because it cannot import them.
    pub anew: Vec<(String, String)>,
}

/// A custom resource whose handler gets a second `Create`, or a resource whose servers may be replaced.
pub struct RecreatedResource {
    pub logical_id: String,
    /// Its construct path, or else its stack and its logical id.
    pub name: String,
}

impl RecreatedResource {
    /// Whether a name that the user has given means this resource. The name is a logical id or a construct path, with
    /// or without the generic last segments that CDK adds, such as `/Resource`.
    pub fn is_called(&self, name: &str) -> bool {
        name == self.logical_id || without_generic_segments(name) == self.name
    }
}

fn without_generic_segments(path: &str) -> &str {
    path.trim_end_matches("/Default").trim_end_matches("/Resource").trim_end_matches("/CustomResource")
}

impl HandBack {
    pub fn recreated_custom_resources(&self) -> Vec<RecreatedResource> {
        let custom = self.anew.iter().filter(|(_, type_name)| schema::is_custom(type_name));
        self.with_names(custom.map(|(logical_id, _)| logical_id))
    }

    /// Returns the resources whose servers get [other user data](Effects::new_user_data).
    pub fn resources_with_new_user_data(&self) -> Vec<RecreatedResource> {
        self.with_names(Effects::from_template(&self.template).new_user_data.iter())
    }

    /// Gives each logical id the name by which messages call the resource: its construct path, if the template has one.
    fn with_names<'i>(&self, logical_ids: impl Iterator<Item = &'i String>) -> Vec<RecreatedResource> {
        let template = Deployed::from_template(&self.template).unwrap_or_default().template;

        let mut resources = Vec::new();
        for logical_id in logical_ids {
            let name = match template["Resources"][logical_id]["Metadata"]["aws:cdk:path"].as_str() {
                Some(path) => without_generic_segments(path).to_owned(),
                None => format!("{}.{logical_id}", self.key.stack),
            };
            resources.push(RecreatedResource { logical_id: logical_id.clone(), name });
        }
        resources
    }

    /// Splits the import into batches that CloudFormation accepts. Returns the template of each batch, with the
    /// resources that the batch adds.
    pub fn imports(&self) -> Vec<(Value, &[ImportedResource])> {
        if self.imported.is_empty() {
            return vec![(self.template.clone(), &[])];
        }

        let mut batches = Vec::new();
        for (index, batch) in self.imported.chunks(IMPORT_BATCH_SIZE).enumerate() {
            batches.push((self.template_of_batch(index), batch));
        }
        batches
    }

    /// Returns the import template without the resources of later batches.
    fn template_of_batch(&self, batch_index: usize) -> Value {
        let in_later_batches = self.imported.iter().skip((batch_index + 1) * IMPORT_BATCH_SIZE);
        let in_later_batches: BTreeSet<&String> =
            in_later_batches.map(|resource| &resource.logical_id).collect();

        let mut template = self.template.clone();
        if let Some(resources) = template["Resources"].as_object_mut() {
            resources.retain(|logical_id, _| !in_later_batches.contains(logical_id));
        }
        template
    }
}

/// An inline policy. CloudFormation cannot import it, and refuses to create one that exists. The role, group or user
/// must not lose its permissions meanwhile, so the release takes three steps:
///
/// 1. It copies the policy under another name, and deletes the original.
/// 2. The final update creates the policy again.
/// 3. The release deletes the copy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InlinePolicy {
    /// The kind of the owner: `Group`, `Role` or `User`.
    pub of: String,
    /// The name of that group, role or user.
    pub owner: String,
    pub name: String,
    pub document: Value,
}

impl InlinePolicy {
    /// Returns the name of the copy that stands in for the policy until CloudFormation has created it.
    pub fn name_of_copy(&self) -> String {
        // A policy name has at most 128 characters.
        format!("cdkd-{}", self.name.chars().take(120).collect::<String>())
    }
}

/// The key in the metadata of the final template that lists the [`InlinePolicy`]s whose copies have to be deleted.
const COPIES: &str = "cdkd:copies";

/// Returns the inline policies that have a copy, from the template of the final update. Their documents are empty.
pub fn copied_policies(template: &Value) -> Vec<InlinePolicy> {
    serde_json::from_value(template["Metadata"][COPIES].clone()).unwrap_or_default()
}

/// The key in the metadata of the import template that lists the resources which a stack policy protected before the adoption.
const PROTECTED: &str = "cdkd:protected";

/// Returns the stack policy for a stack that has imported all of its resources with this template.
///
/// # Errors
/// Returns `CannotRelease` if no policy is short enough.
pub fn policy_after_release(template: &Value) -> Result<String> {
    let listed_as_protected: BTreeSet<&str> = json::strings(&template["Metadata"][PROTECTED]).collect();
    // A policy may name only resources that the stack has.
    let ids = template["Resources"].as_object().into_iter().flat_map(Map::keys).map(String::as_str);
    let (protected, others): (Vec<&str>, Vec<&str>) = ids.partition(|id| listed_as_protected.contains(id));
    if protected.is_empty() {
        return Ok(ALLOW_ALL.to_owned());
    }

    policy_protecting(&protected, &others).ok_or_else(|| {
        let count = protected.len();
        let message = format!(
            "the stack cannot go back to CloudFormation: a stack policy has to protect {count} of its \
             resources there, and their logical ids do not fit into the policy's limit of \
             {LONGEST_POLICY} characters"
        );
        Error::new(Code::CannotRelease, message).hint("move some of them to another stack first")
    })
}

/// Returns the inline policies of a resource that cdkd deploys in parts (an *expanded* one). An `AWS::IAM::Policy` has one for each of
/// its roles, users and groups.
fn inline_policies(state: &ResourceState) -> Vec<InlinePolicy> {
    if !schema::is_expanded(state.type_name()) {
        return Vec::new();
    }

    let mut policies = Vec::new();
    for (type_name, identifier) in identifiers(state) {
        // Other kinds of parts are skipped. The identifier of an inline policy is `PolicyName|RoleName`, or the same
        // with a user or a group.
        let Some(kind_of_owner) = facts(&type_name).migration.inline_policy_of else { continue };
        let Some((name, owner)) = identifier.split_once('|') else { continue };
        policies.push(InlinePolicy {
            of: kind_of_owner.to_owned(),
            owner: owner.to_owned(),
            name: name.to_owned(),
            document: state.properties()["PolicyDocument"].clone(),
        });
    }
    policies
}

/// The template and the settings that cdkd had deployed. The final update of the release applies them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Deployed {
    /// The app's template, in which the planning has replaced values from Parameter Store with the deployed ones, and
    /// drifted settings with the live ones.
    pub template: Value,
    pub parameters: Map<String, Value>,
    pub tags: Map<String, Value>,
    pub termination_protection: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notification_arns: Vec<String>,
    /// The other root stacks from which this one and its nested stacks import exports or read outputs. The final update
    /// waits for those of them whose release is unfinished. Only the root stack has this list.
    pub needs: Vec<RecordKey>,
    /// The resources to move in from other stacks. A nested stack comes after the nested stacks that it needs.
    pub moved: Vec<MovedResource>,
    /// The single-resource stacks that are no longer needed, because CloudFormation creates their resources again.
    pub unused: Vec<String>,
    /// The inline policies that CloudFormation creates again.
    #[serde(default)]
    pub policies: Vec<InlinePolicy>,
}

/// Plans the release of a stack and its nested stacks. In the result, the nested stacks come before the root. The keys
/// of `records` and `observed` are the paths of the stacks.
///
/// Each reason to refuse the release is added to `obstacles`. Planning continues after most of them, so that the user
/// sees several at once. If it cannot continue, as with a template that is too large, the result is empty. The plans
/// may be carried out only if there is no obstacle.
///
/// The client adds the obstacles of the other checks itself, such as `check_new_stack_id` and `check_current_imports`.
pub fn draft(
    account: &Account,
    root: &RecordKey,
    records: &BTreeMap<StackPath, Record>,
    revision: &Revision,
    observed: &BTreeMap<StackPath, Observed>,
    obstacles: &mut Vec<Error>,
) -> Vec<HandBack> {
    obstacles.extend(check_releasable(root, records, revision).err());

    match plan_all_stacks(account, root, records, revision, observed, obstacles) {
        Ok(plans) => plans,
        Err(error) => {
            obstacles.push(error);
            Vec::new()
        }
    }
}

/// Refuses to give a stack a new `AWS::StackId` if the stack passes its id to a nested stack.
///
/// The new id may replace resources of the nested stack, and no change set could show that in advance. CloudFormation
/// nests the stack only in the second phase, when cdkd's record is already gone.
///
/// The caller skips this check if the stack keeps its id (`Observed::keeps_stack_id`).
pub fn check_new_stack_id(root: &RecordKey, revision: &Revision) -> Result<()> {
    let Some(template) = revision.templates.get(StackPath::root()) else { return Ok(()) };
    let Some(logical_id) = nested_stack_that_gets_stack_id(template) else { return Ok(()) };

    let message = format!(
        "{root} cannot go back to CloudFormation, because it would get another `AWS::StackId` there. It \
         passes that id to the nested stack `{logical_id}`, where the change may replace resources"
    );
    Err(Error::new(Code::CannotRelease, message)
        .hint("write the current stack id into the app as a string, deploy, and release again"))
}

/// Returns the logical id of the first nested stack whose parameters use `AWS::StackId`.
fn nested_stack_that_gets_stack_id(template: &Value) -> Option<&str> {
    for (logical_id, resource) in template["Resources"].as_object()? {
        let parameters = &resource["Properties"]["Parameters"];
        if resource["Type"] == NESTED && parameters.to_string().contains("AWS::StackId") {
            return Some(logical_id.as_str());
        }
    }
    None
}

/// Plans the release of each stack. The paths are visited in reverse order, so that nested stacks precede the root.
fn plan_all_stacks(
    account: &Account,
    root: &RecordKey,
    records: &BTreeMap<StackPath, Record>,
    revision: &Revision,
    observed: &BTreeMap<StackPath, Observed>,
    obstacles: &mut Vec<Error>,
) -> Result<Vec<HandBack>> {
    let nothing_observed = Observed::default();
    let mut plans = Vec::new();
    for (path, record) in records.iter().rev() {
        let key = path.record_key(root);
        let (name, mut deployed) = if path.is_root() {
            (root.stack.to_string(), deployed_root(revision, needed_stacks(root, records)?))
        } else {
            // The record of the root has a resource only for the stacks that are nested directly in it. So a path that
            // it lacks, such as `Child~Grandchild`, is nested deeper.
            let state = records.get(StackPath::root()).and_then(|parent| parent.view(path));
            let Some(state) = state else { return Err(nested_too_deeply(&key)) };
            (stack_name_in_arn(state.id()), deployed_nested_stack(state))
        };
        deployed.template = revision.templates.get(path).cloned().unwrap_or_default();

        let observed = observed.get(path).unwrap_or(&nothing_observed);
        plans.push(plan_stack(account, &key, record, observed, name, deployed, obstacles)?);
    }
    Ok(plans)
}

/// Returns what CloudFormation has to know of the root stack besides its template.
fn deployed_root(revision: &Revision, needs: Vec<RecordKey>) -> Deployed {
    Deployed {
        parameters: revision.parameters.clone(),
        tags: revision.tags.clone(),
        termination_protection: revision.termination_protection,
        notification_arns: revision.notification_arns.clone(),
        needs,
        ..Deployed::default()
    }
}

/// Returns the parameters and tags of a nested stack, from the state of its resource in the parent.
fn deployed_nested_stack(state: &ResourceState) -> Deployed {
    let properties = state.properties();
    let parameters = properties["Parameters"].as_object().cloned().unwrap_or_default();

    let mut tags = Map::new();
    for tag in properties["Tags"].as_array().into_iter().flatten() {
        if let Some(key) = tag["Key"].as_str() {
            tags.insert(key.to_owned(), tag["Value"].clone());
        }
    }
    Deployed { parameters, tags, ..Deployed::default() }
}

fn nested_too_deeply(key: &RecordKey) -> Error {
    let message = format!(
        "{key} is nested in another nested stack, and CloudFormation can import only one level of nested stacks"
    );
    Error::new(Code::CannotRelease, message).hint(format!(
        "run {}, which deletes no resource and ends cdkd's management of the whole stack; then import its resources \
         with `cdk import`",
        NextCommand::destroy([key]).retaining_all()
    ))
}

/// Returns `Web` for `arn:aws:cloudformation:…:stack/Web/<uuid>`, cut to the 128 characters that a name may have.
fn stack_name_in_arn(stack_id: &str) -> String {
    stack_id.split('/').nth(1).unwrap_or_default().chars().take(128).collect()
}

/// How a resource gets into the released stack.
enum Handover {
    /// It is imported in the first phase.
    Import(ImportedResource),
    /// It is a nested stack or is in a single-resource stack, and is imported in the second phase.
    Move(MovedResource),
    /// It cannot be imported, so the final update creates a new one.
    CreateAgain,
    /// The resource needs nothing: the adoption [left it](crate::references::unadopted) in the CloudFormation stack.
    Stay,
}

/// Decides how a resource gets into the released stack. `address` is where CloudFormation will have the resource.
fn choose_handover(key: &RecordKey, address: Address<'_>, state: &ResourceState) -> Result<Handover> {
    let logical_id = address.logical_id;
    let type_name = state.type_name();

    if state.is_unfinished() {
        return refuse(
            format!("`{logical_id}` of {key} is not complete, because a deploy was interrupted"),
            "deploy the app once more with cdkd, and release again",
        );
    }

    // An adoption leaves some resources in their CloudFormation stack, and only these have a recorded `Address`: that
    // stack, and their logical id there. If the release would put the resource at the same address, it is already in
    // place.
    let is_already_in_place = Address::from_state(state) == Some(address);
    if is_already_in_place {
        return Ok(Handover::Stay);
    }

    if type_name == NESTED {
        let identifier_not_known_yet = IndexMap::new();
        return Ok(move_from_stack(
            stack_name_in_arn(state.id()),
            logical_id,
            state,
            identifier_not_known_yet,
        ));
    }

    if type_name == WAIT_CONDITION {
        return refuse(
            format!(
                "CloudFormation cannot import the wait condition `{logical_id}` of {key}, and would wait for its signals again"
            ),
            "remove the wait condition from the app, and deploy it once more with cdkd",
        );
    }

    if let Some(Address { stack, logical_id: former_logical_id }) = Address::from_state(state) {
        // The adoption has left the resource in CloudFormation, but the app has since given it another logical id or
        // stack. If it is a custom resource in the same stack, the final update can create it under the new id. The
        // stack retains the old resource.
        let was_only_renamed = stack == address.stack;
        let allows_second_create =
            schema::is_custom(type_name) && !facts(type_name).migration.is_created_once;
        if was_only_renamed && allows_second_create {
            return Ok(Handover::CreateAgain);
        }

        return refuse(
            format!(
                "`{logical_id}` of {key} is still managed by the CloudFormation stack `{stack}` as `{former_logical_id}`, and \
                 CloudFormation cannot move it to its new place in the app"
            ),
            "move it back to that stack and that logical id in the app, deploy, and release again",
        );
    }

    // The resource has a type that only CloudFormation can provision, or needs a macro. It can be neither imported nor moved.
    if is_made_by_cloudformation(type_name) || state.properties().get(TRANSFORM).is_some() {
        // Some of these, such as a wait condition handle, have nothing in AWS that a new one could collide with.
        let has_nothing_in_aws = leaves_nothing_to_delete(type_name, state.id(), state.properties());
        if has_nothing_in_aws {
            return Ok(Handover::CreateAgain);
        }

        return refuse(
            format!(
                "CloudFormation can neither import `{logical_id}` of {key} nor move it from another stack, because of its type {type_name}"
            ),
            "keep the stack with cdkd, or remove this resource from the app and deploy before you \
             release it",
        );
    }

    if let Some(stack) = state.stack() {
        // The resource is in a single-resource stack, so its recorded id is the value of `Ref`. That equals the primary identifier for
        // every type that Cloud Control supports and that can be in such a stack.
        let schema = schema::lookup(type_name).unwrap_or_default();
        let name = schema.primary_identifier.first().map(ToString::to_string).unwrap_or_default();
        let identifier = IndexMap::from([(name, state.id().to_string())]);
        return Ok(move_from_stack(stack.to_owned(), logical_id, state, identifier));
    }

    if allows_neither_import_nor_second_create(state) {
        return refuse(
            format!(
                "CloudFormation can neither import `{logical_id}` of {key} nor create it again beside the existing one, because of its type {type_name}"
            ),
            &format!(
                "take this resource out of the stack with {}, which leaves it in AWS; remove it from \
                 the app; then release the stack again",
                NextCommand::release_resource(key, logical_id)
            ),
        );
    }

    // Only a single physical resource that Cloud Control supports has the identifier that an import needs. A custom
    // resource has none, and neither has an `AWS::IAM::Policy`.
    match identifier_by_name(state) {
        Some(identifier) => Ok(Handover::Import(resource_to_import(logical_id, state, identifier))),
        None => Ok(Handover::CreateAgain),
    }
}

/// Whether CloudFormation cannot import a resource, and cannot create a second one beside it either.
fn allows_neither_import_nor_second_create(state: &ResourceState) -> bool {
    let type_name = state.type_name();
    if facts(type_name).migration.is_created_once {
        return true;
    }

    // Another tool has not recorded the id of some security group rules, so cdkd identifies them by their content. An
    // import needs the id.
    if identifiers(state).iter().any(|(part_type, identifier)| is_rule_identifier(part_type, identifier)) {
        return true;
    }

    // A type without Cloud Control cannot be imported. Some of these types allow a second resource, as long as the app
    // has not given it a fixed name. An example is a CodeBuild project without a `Name`. `coexists_without` is the
    // property for that name.
    let allows_second_resource = match facts(type_name).migration.coexists_without {
        Some(name_property) => state.properties().get(name_property).is_none(),
        None => false,
    };
    direct_calls::lacks_cloud_control(type_name) && !allows_second_resource
}

fn refuse(message: String, hint: &str) -> Result<Handover> {
    Err(Error::new(Code::CannotRelease, message).hint(hint))
}

fn move_from_stack(
    stack: String,
    logical_id: &str,
    state: &ResourceState,
    identifier: IndexMap<String, String>,
) -> Handover {
    let resource = resource_to_import(logical_id, state, identifier);
    Handover::Move(MovedResource { resource, definition: import_definition(state), stack })
}

fn resource_to_import(
    logical_id: &str,
    state: &ResourceState,
    identifier: IndexMap<String, String>,
) -> ImportedResource {
    ImportedResource {
        logical_id: logical_id.to_owned(),
        type_name: state.type_name().to_string(),
        identifier,
    }
}

/// Returns the definition of a resource for the import template.
fn import_definition(state: &ResourceState) -> Value {
    let mut definition = imported_resource(state);
    definition["Metadata"] = json!({ IMPORTED: true });
    definition
}

/// Plans the release of one stack or nested stack, which gets this `name` in CloudFormation.
///
/// `deployed` arrives with the app's template and settings. This function edits that template for the final update,
/// fills in `moved`, `unused` and `policies`, and stores the result in the metadata of the import template.
fn plan_stack(
    account: &Account,
    key: &RecordKey,
    record: &Record,
    observed: &Observed,
    name: String,
    mut deployed: Deployed,
    obstacles: &mut Vec<Error>,
) -> Result<HandBack> {
    lookups::pin_parameter_store_values(&mut deployed.template, record);
    let mut planner = ImportPlanner {
        key,
        observed,
        stack_id: record.deploy().unwrap_or_default().stack_id,
        template: &mut deployed.template,
        effects: Effects::default(),
        statements: Vec::new(),
        obstacles: Vec::new(),
    };

    let mut resources = Map::new();
    let mut imported = Vec::new();
    let mut anew = Vec::new();
    let mut moved = IndexMap::new();
    for (logical_id, state) in record.resource_states() {
        match choose_handover(key, Address { stack: &name, logical_id }, state) {
            Ok(Handover::Import(mut resource)) => {
                complete_identifier(&mut resource, account, key);
                let mut definition = import_definition(state);
                definition["Properties"] = planner.properties_to_import(logical_id, state);
                resources.insert(logical_id.to_string(), definition);
                imported.push(resource);
            }
            Ok(Handover::Move(mut resource)) => {
                resource.definition["Properties"] = planner.properties_to_import(logical_id, state);
                moved.insert(logical_id.to_owned(), resource);
            }
            Ok(Handover::CreateAgain) => {
                deployed.policies.extend(inline_policies(state));
                deployed.unused.extend(single_resource_stack_of(state));
                anew.push((logical_id.to_string(), state.type_name().to_string()));
            }
            Ok(Handover::Stay) => {}
            // Planning continues, so that the other resources are checked too.
            Err(refusal) => obstacles.push(refusal),
        }
    }

    let ImportPlanner { effects, statements, obstacles: import_obstacles, .. } = planner;
    obstacles.extend(import_obstacles);
    AddedStatements::write(&statements, &mut deployed.template);

    // A stack needs at least one resource, and this one costs nothing.
    if imported.is_empty() {
        let placeholder = json!({ "Type": "AWS::CloudFormation::WaitConditionHandle" });
        resources.insert("CdkdRelease".to_owned(), placeholder);
    }

    deployed.moved = in_dependency_order(moved, record)?;
    let template = build_import_template(record, &deployed, &resources, &effects);
    check_limits(key, record, &template, &deployed)?;
    Ok(HandBack { key: key.clone(), name, template, imported, anew })
}

/// Brings the recorded identifier of a resource into the form that an import accepts.
fn complete_identifier(resource: &mut ImportedResource, account: &Account, key: &RecordKey) {
    // An optional part of an identifier may be empty, but `ResourceToImport` accepts no empty value.
    resource.identifier.retain(|_, value| !value.is_empty());
    // A recorded identifier may have `*` or a mask in the place of its account or region. `with_account_and_region` fills them in.
    for value in resource.identifier.values_mut() {
        *value = with_account_and_region(PhysicalId::borrowed(value), account, &key.region).into();
    }
}

/// Returns the name of the single-resource stack that has the resource, if it is in one. For a resource that an
/// adoption has left in CloudFormation, `state.stack()` is an address of the form `Stack#LogicalId` instead.
fn single_resource_stack_of(state: &ResourceState) -> Option<String> {
    let stack = state.stack()?;
    let was_left_by_adoption = Address::parse(stack).is_some();
    if was_left_by_adoption { None } else { Some(stack.to_owned()) }
}

/// Orders the moved resources so that each comes after those on which it depends.
fn in_dependency_order(
    mut moved: IndexMap<ResourceAddress, MovedResource>,
    record: &Record,
) -> Result<Vec<MovedResource>> {
    let mut dependencies: IndexMap<ResourceAddress, Vec<ResourceAddress>> = IndexMap::new();
    for id in moved.keys() {
        let depends_on = record.resource(id).map(|state| state.dependency_list()).unwrap_or_default();
        dependencies.insert(id.clone(), depends_on);
    }

    let order = dependencies_first(&dependencies)?;
    Ok(order.iter().filter_map(|id| moved.shift_remove(id)).collect())
}

/// Returns the import template with these `resources`. Its metadata carries everything that the later phases need.
fn build_import_template(
    record: &Record,
    deployed: &Deployed,
    resources: &Map<String, Value>,
    effects: &Effects,
) -> Value {
    let mut template = json!({ "Metadata": { DEPLOYED: deployed }, "Resources": resources });

    let protected = record.resource_states().filter(|(_, state)| state.is_protected());
    let protected: Vec<&str> = protected.map(|(logical_id, _)| logical_id.as_str()).collect();
    if !protected.is_empty() {
        template["Metadata"][PROTECTED] = json!(protected);
    }

    effects.add_to(&mut template);

    if is_large(&template) {
        template["Metadata"][DEPLOYED] = pack(&template["Metadata"][DEPLOYED]);
    }
    template
}

/// Refuses a release whose later phases would exceed CloudFormation's limits. The check cannot wait for these phases,
/// because cdkd's record is gone by then.
fn check_limits(key: &RecordKey, record: &Record, template: &Value, deployed: &Deployed) -> Result<()> {
    // The second phase adds the nested stacks, and the resources that are in CloudFormation stacks, to the import
    // template. This copy estimates the result.
    let mut complete_import_template = template.clone();
    for (logical_id, state) in record.resource_states() {
        let is_in_cloudformation_stack = state.stack().is_some();
        if is_in_cloudformation_stack || state.type_name() == NESTED {
            complete_import_template["Resources"][logical_id.as_str()] = import_definition(state);
        }
    }

    check_counts(key, &deployed.template)?;
    check_length(key, &complete_import_template)?;
    check_length(key, &deployed.final_template(&complete_import_template))?;
    // The policy is built here only to find out whether it fits.
    policy_after_release(&complete_import_template).map(drop)
}

/// Returns the other root stacks from which a stack and its nested stacks import exports or read outputs.
fn needed_stacks(root: &RecordKey, records: &BTreeMap<StackPath, Record>) -> Result<Vec<RecordKey>> {
    let mut needs = BTreeSet::new();
    for record in records.values() {
        let imports =
            record.reads::<Import>()?.into_iter().map(|import| (import.source_stack, import.source_region));
        let outputs =
            record.reads::<OutputRead>()?.into_iter().map(|read| (read.source_stack, read.source_region));

        for (stack, region) in imports.chain(outputs) {
            let mut source_root = RecordKey::parse(&stack, &region)?;
            while let Some(parent) = source_root.stack.parent() {
                source_root.stack = parent;
            }
            needs.insert(source_root);
        }
    }
    needs.remove(root);
    Ok(needs.into_iter().collect())
}

impl Deployed {
    /// Returns what was deployed, from the template of an import. Returns `None` for any other template.
    pub fn from_template(template: &Value) -> Option<Self> {
        serde_json::from_value(unpack(template.get("Metadata")?.get(DEPLOYED)?)?).ok()
    }

    /// Returns the names of the nested stacks.
    pub fn nested_stack_names(&self) -> impl Iterator<Item = &str> {
        self.moved.iter().filter(|moved| moved.is_nested()).map(|moved| moved.stack.as_str())
    }

    /// Returns the moved resources that are still to be imported. `template` is the stack's current template in
    /// CloudFormation. It has the resources that an interrupted release has already imported.
    pub fn moved_not_yet_imported(&self, template: &Value) -> Vec<&MovedResource> {
        let is_there =
            |moved: &MovedResource| template["Resources"].get(&moved.resource.logical_id).is_some();
        self.moved.iter().filter(|moved| !is_there(moved)).collect()
    }

    /// Returns the deployed template with each `Fn::ImportValue` replaced by its value in `exports`. A change set can
    /// then preview the final update even before the producers have their exports in CloudFormation.
    pub fn template_for_preview(&self, exports: &Map<String, Value>) -> Value {
        let mut template = self.template.clone();
        inline_imports(&mut template, exports);
        // The moved resources join the stack only in the second phase, so a change set before that plans to create
        // them. CloudFormation would refuse that, because their names exist. So their identifying properties get a
        // made-up value.
        for MovedResource { resource, .. } in &self.moved {
            let definition = &mut template["Resources"][resource.logical_id.as_str()];
            let Some(Value::Object(properties)) = definition.get_mut("Properties") else { continue };
            for (name, value) in properties {
                if resource.identifier.contains_key(name) {
                    *value = json!("cdkd-preview");
                }
            }
        }
        template
    }

    /// Returns the template for the final update. Nested stacks keep the `TemplateURL` with which they were imported.
    pub fn final_template(&self, import_template: &Value) -> Value {
        let mut template = self.template.clone();
        for MovedResource { resource, .. } in self.moved.iter().filter(|moved| moved.is_nested()) {
            let url =
                &import_template["Resources"][resource.logical_id.as_str()]["Properties"]["TemplateURL"];
            template["Resources"][resource.logical_id.as_str()]["Properties"]["TemplateURL"] = url.clone();
        }
        if !self.policies.is_empty() {
            // The names suffice to delete the copies.
            let without_document =
                |policy: &InlinePolicy| json!(InlinePolicy { document: json!({}), ..policy.clone() });
            template["Metadata"][COPIES] = self.policies.iter().map(without_document).collect();
        }
        template
    }

    /// Returns the values of the parameters as texts, without those that the template does not declare.
    pub fn parameter_texts(&self) -> IndexMap<String, String> {
        let mut texts = IndexMap::new();
        for (name, value) in &self.parameters {
            if self.template["Parameters"].get(name).is_some() {
                texts.insert(name.clone(), parameter_text(value));
            }
        }
        texts
    }
}

/// Returns the value of a parameter as CloudFormation takes it. A list is separated by commas.
fn parameter_text(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().filter_map(json::scalar).collect::<Vec<_>>().join(","),
        scalar => json::scalar(scalar).unwrap_or_default(),
    }
}

/// Replaces each `Fn::ImportValue` that has a literal name with its value, if `exports` has that name.
fn inline_imports(value: &mut Value, exports: &Map<String, Value>) {
    let export_name = value.get("Fn::ImportValue").and_then(Value::as_str);
    if let Some(exported_value) = export_name.and_then(|name| exports.get(name)) {
        *value = exported_value.clone();
        return;
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| inline_imports(item, exports)),
        Value::Object(members) => members.values_mut().for_each(|member| inline_imports(member, exports)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plans without asking whether the templates have the resources of the records.
    fn release(
        account: &Account,
        root: &RecordKey,
        deployed: &BTreeMap<StackPath, (Record, Value)>,
    ) -> Result<Vec<HandBack>> {
        let records = deployed.iter().map(|(path, (record, _))| (path.clone(), record.clone())).collect();
        let templates =
            deployed.iter().map(|(path, (_, template))| (path.clone(), template.clone())).collect();
        let mut obstacles = Vec::new();
        let plans = plan_all_stacks(
            account,
            root,
            &records,
            &Revision { templates, ..Revision::default() },
            &BTreeMap::new(),
            &mut obstacles,
        )?;
        Error::all(obstacles).map(|()| plans)
    }
    use crate::references::testing::key;
    use crate::state::ResourceState;

    fn record(states: &[(&str, &str, &str, Value)]) -> Record {
        let mut record = Record::new(&key("Web"));
        for (logical_id, type_name, physical_id, properties) in states {
            let mut state = ResourceState::new(type_name, physical_id);
            state.set_properties(properties.clone());
            record.put_resource(&(*logical_id).into(), state);
        }
        record
    }

    fn account() -> Account {
        "123456789012".parse().unwrap()
    }

    /// Returns the plan for a stack without nested ones.
    fn plan(states: &[(&str, &str, &str, Value)], template: &Value) -> Result<HandBack> {
        let deployed = BTreeMap::from([(StackPath::ROOT, (record(states), template.clone()))]);
        Ok(release(&account(), &key("Web"), &deployed)?.remove(0))
    }

    #[test]
    fn a_nested_stack_may_not_get_a_new_id_of_its_parent() {
        for (value, is_accepted) in [(json!({ "Ref": "AWS::StackId" }), false), (json!("arn:stack"), true)] {
            let child = json!({ "Type": NESTED, "Properties": { "Parameters": { "Parent": value } } });
            let templates = [(StackPath::ROOT, json!({ "Resources": { "Child": child } }))];
            let revision = Revision { templates: templates.into_iter().collect(), ..Revision::default() };
            assert_eq!(check_new_stack_id(&key("Web"), &revision).is_ok(), is_accepted);
        }
    }

    #[test]
    fn many_resources_are_imported_in_several_steps() {
        let names: Vec<String> = (0..450).map(|number| format!("Q{number}")).collect();
        let states = names.iter().map(|name| (name.as_str(), "AWS::SQS::Queue", name.as_str(), json!({})));
        let plan = plan(&states.collect::<Vec<_>>(), &json!({})).unwrap();
        let sizes = plan.imports().into_iter().map(|(template, added)| {
            let resources = template["Resources"].as_object().unwrap();
            assert!(added.iter().all(|resource| resources.contains_key(&resource.logical_id)));
            (resources.len(), added.len())
        });
        assert_eq!(sizes.collect::<Vec<_>>(), [(200, 200), (400, 200), (450, 50)]);
        assert_eq!(plan.imports().pop().unwrap().0, plan.template);
    }

    #[test]
    fn a_large_template_fits_beside_its_resources_or_is_refused_at_once() {
        let plan_with = |length: usize| {
            let properties = json!({ "Value": "x".repeat(length) });
            let template = json!({ "Resources": { "P": { "Properties": properties } } });
            (plan(&[("P", "AWS::SSM::Parameter", "p", properties)], &template), template)
        };

        let (planned, template) = plan_with(900_000);
        let of_import = planned.unwrap().template;
        assert!(of_import.to_string().len() < 1_000_000);
        assert!(Deployed::from_template(&of_import).unwrap().template == template);
        assert_eq!(plan_with(1_000_000).0.err().map(|error| error.code()), Some(Code::CannotRelease));
    }

    #[test]
    fn a_stack_with_more_resources_than_cloudformation_takes_is_refused_at_once() {
        let resources: Map<String, Value> =
            (0..501).map(|number| (format!("Q{number}"), json!({}))).collect();
        let error = plan(&[], &json!({ "Resources": resources })).unwrap_err();
        assert!(error.message().contains("501 entries in `Resources`"), "{error}");
    }

    #[test]
    fn what_cannot_exist_twice_stays_with_cdkd() {
        for (type_name, properties, is_possible) in [
            ("AWS::EC2::NetworkAclEntry", json!({"RuleNumber": 1}), false),
            ("AWS::CodeBuild::Project", json!({"Name": "p"}), false),
            ("AWS::CodeBuild::Project", json!({}), true),
            ("Custom::CrossRegionExportWriter", json!({}), false),
        ] {
            let plan = plan(&[("X", type_name, "x", properties)], &json!({}));
            assert_eq!(plan.map(|plan| plan.anew.len()).ok(), is_possible.then_some(1), "{type_name}");
        }
    }

    #[test]
    fn cloudformation_imports_what_it_can_and_makes_the_rest_anew() {
        let template = json!({"Resources": {}, "Parameters": {"Size": {}, "Zones": {}}});
        let HandBack { template: of_import, imported, anew, .. } = plan(
            &[
                ("Q", "AWS::SQS::Queue", "https://q", json!({"DelaySeconds": 5})),
                ("M", "AWS::ApiGateway::Resource", "api|res", json!({"RestApiId": "api"})),
                ("P", "AWS::IAM::Policy", "p", json!({"PolicyName": "p", "Roles": ["r"]})),
                ("C", "Custom::Thing", "c", json!({})),
            ],
            &template,
        )
        .unwrap();
        let identifiers: Vec<String> = imported
            .iter()
            .map(|resource| format!("{} {:?}", resource.logical_id, resource.identifier))
            .collect();
        assert_eq!(
            identifiers,
            [r#"Q {"QueueUrl": "https://q"}"#, r#"M {"RestApiId": "api", "ResourceId": "res"}"#]
        );
        assert_eq!(anew, [("P".into(), "AWS::IAM::Policy".into()), ("C".into(), "Custom::Thing".into())]);
        let policies = Deployed::from_template(&of_import).unwrap().policies;
        let told: Vec<String> =
            policies.iter().map(|policy| format!("{} {} {}", policy.of, policy.owner, policy.name)).collect();
        assert_eq!(told, ["Role r p"]);
        let after = Deployed::from_template(&of_import).unwrap().final_template(&of_import);
        assert_eq!(copied_policies(&after), [InlinePolicy { document: json!({}), ..policies[0].clone() }]);
        let queue = json!({
            "Type": "AWS::SQS::Queue", "DeletionPolicy": "Retain", "Properties": {"DelaySeconds": 5},
            "Metadata": {"cdkd:imported": true},
        });
        assert_eq!(of_import["Resources"]["Q"], queue);
        let mut deployed = Deployed::from_template(&of_import).unwrap();
        assert_eq!((&deployed.template, Deployed::from_template(&template)), (&template, None));
        deployed.parameters = Map::from_iter([
            ("Size".into(), json!(2)),
            ("Zones".into(), json!(["a", "b"])),
            ("Old".into(), json!("x")),
        ]);
        assert_eq!(format!("{:?}", deployed.parameter_texts()), r#"{"Size": "2", "Zones": "a,b"}"#);
    }

    #[test]
    fn a_preview_has_the_values_that_other_stacks_export() {
        let topic = json!({"Type": "AWS::SNS::Topic", "Properties": {
            "TopicName": [{"Fn::ImportValue": "x"}], "KmsMasterKeyId": {"Fn::ImportValue": "unknown"},
        }});
        let plan = plan(&[("T", "AWS::SNS::Topic", "arn:t", json!({}))], &json!({"Resources": {"T": topic}}));
        let deployed = Deployed::from_template(&plan.unwrap().template).unwrap();
        let preview = deployed.template_for_preview(&Map::from_iter([("x".to_owned(), json!("one"))]));
        let properties = &preview["Resources"]["T"]["Properties"];
        let unknown = json!({"Fn::ImportValue": "unknown"});
        assert_eq!(*properties, json!({"TopicName": ["one"], "KmsMasterKeyId": unknown}));
    }

    #[test]
    fn what_cloudformation_has_in_other_stacks_is_moved_later() {
        let mut group = ResourceState::new("AWS::AutoScaling::AutoScalingGroup", "group");
        group.set_properties(
            json!({"MinSize": 1, "UpdatePolicy": {}, "StackName": "cdkd-resource-Web-Group"}),
        );
        group.set_stack("cdkd-resource-Web-Group");
        let mut handle = ResourceState::new("AWS::CloudFormation::WaitConditionHandle", "https://signals");
        handle.set_stack("cdkd-resource-Web-Handle");
        let mut nested = ResourceState::new(NESTED, "arn:aws:cloudformation:eu-west-1:1:stack/Web-Child/1");
        nested.set_properties(json!({
            "Parameters": {"Size": "2"}, "Tags": [{"Key": "a", "Value": "b"}], "TemplateURL": "https://old",
        }));
        let mut root = Record::new(&key("Web"));
        for (logical_id, state) in [("Group", group), ("Handle", handle), ("Child", nested)] {
            root.put_resource(&logical_id.into(), state);
        }
        let child = record(&[("Q", "AWS::SQS::Queue", "https://q", json!({}))]);
        let mut deployed = BTreeMap::from([
            (StackPath::ROOT, (root, json!({"Resources": {"Child": {"Type": NESTED}}}))),
            ("Child".into(), (child, json!({"Resources": {"Q": {}}}))),
        ]);
        let plans = release(&account(), &key("Web"), &deployed).unwrap();
        let names: Vec<&str> = plans.iter().map(|plan| plan.name.as_str()).collect();
        assert_eq!(names, ["Web-Child", "Web"]);
        let of_child = Deployed::from_template(&plans[0].template).unwrap();
        assert_eq!((&of_child.parameters["Size"], &of_child.tags["a"]), (&json!("2"), &json!("b")));

        let HandBack { imported, template, .. } = &plans[1];
        assert!(imported.is_empty());
        assert_eq!(template["Resources"]["CdkdRelease"]["Type"], "AWS::CloudFormation::WaitConditionHandle");
        let deployed_root = Deployed::from_template(template).unwrap();
        assert_eq!(deployed_root.unused, ["cdkd-resource-Web-Handle"]);
        assert_eq!(deployed_root.nested_stack_names().collect::<Vec<_>>(), ["Web-Child"]);
        let moved = deployed_root.moved_not_yet_imported(template);
        assert_eq!((moved[0].stack.as_str(), moved.len()), ("cdkd-resource-Web-Group", 2));
        assert_eq!(moved[0].resource.identifier["AutoScalingGroupName"], "group");
        assert_eq!(moved[0].definition["Properties"], json!({"MinSize": 1}));

        let mut after = template.clone();
        after["Resources"]["Child"] = json!({"Properties": {"TemplateURL": "https://new"}});
        assert_eq!(deployed_root.moved_not_yet_imported(&after).len(), 1);
        assert_eq!(
            deployed_root.final_template(&after)["Resources"]["Child"]["Properties"]["TemplateURL"],
            "https://new"
        );
        let grandchild = deployed["Child"].clone();
        deployed.insert("Child~Grand".into(), grandchild);
        let error = release(&account(), &key("Web"), &deployed).unwrap_err();
        assert!(error.message().contains("Web~Child~Grand"), "{error}");
    }

    #[test]
    fn what_cloudformation_could_not_manage_stays_with_cdkd() {
        for (type_name, part) in
            [("AWS::DocDB::DBCluster", "nor move it"), (WAIT_CONDITION, "the wait condition `R`")]
        {
            let error = plan(&[("R", type_name, "r", json!({}))], &json!({})).unwrap_err();
            assert!(error.code() == Code::CannotRelease && error.message().contains(part), "{error}");
        }
    }
}
