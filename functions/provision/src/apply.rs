//! This module carries out a step of a plan. It evaluates the template again with what is known by now, and
//! makes calls until the resource is as the template says.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::schedules::Schedule;
use cdkd_aws::stack::Session;
use cdkd_core::assembly::input::Wait;
use cdkd_core::drift::compare::{changed_properties, compare, deployed};
use cdkd_core::error::TemplateLocation;
use cdkd_core::name::LogicalId;
use cdkd_core::plan::{self, Provisioner, Recorded, RequiredChange, custom, single_resource_stack};
use cdkd_core::protocol::call::attributes;
use cdkd_core::protocol::journal::{Change, Operation};
use cdkd_core::references::imported::Imported;
use cdkd_core::run::apply::Work;
use cdkd_core::schema::{self, ExpandedPart, NameSeed, TypeSchema};
use cdkd_core::secrets::placeholders::SecretPlaceholders;
use cdkd_core::services::{self, deletes};
use cdkd_core::state::tree::{NESTED, parts};
use cdkd_core::state::{PendingDelete, Row};
use cdkd_core::template::{DeletionPolicy, OpenedStack, Resource, StackTree, ValueSources};
use cdkd_core::value::{GeneratedSecret, Node, Reason};
use cdkd_core::{Code, Error, Result};
use indexmap::IndexMap;
use serde_json::{Map, Value, json};

use crate::provisioner::{End, Request, StackProvisioner, WITH_OPTIONS, WITH_SNAPSHOT};
use crate::slice::{EndOfCalls as _, StepEnd};
use crate::undo::keep_stack;

/// The templates of the stack and of its nested stacks, with everything that is needed to evaluate them.
pub(crate) struct Deploy<'d> {
    pub tree: &'d StackTree<'d>,
    pub steps: &'d [plan::Step],
    pub exports: &'d crate::release::Exports<'d>,
    /// For each resource, by its id, the resources of the same stack on which it depends.
    pub needs: IndexMap<String, Vec<String>>,
    /// The `AWS::StackId` of each nested stack, by its path.
    pub nested: &'d IndexMap<String, String>,
    pub imports: &'d Imported,
    /// The resources that use a role or policy which this run changes.
    pub new_permissions: BTreeSet<String>,
    /// The resources that use another one which this run creates.
    pub new_dependencies: BTreeSet<String>,
    /// The new resources for which the run does not wait until AWS has finished them.
    pub settle_later: BTreeSet<String>,
    /// The physical ids of the resources that the run takes over.
    pub adopted: BTreeMap<String, String>,
    /// Those of them that do not come from CloudFormation.
    pub existing: &'d IndexMap<String, String>,
}

/// The desired state of one resource.
struct Target<'a> {
    /// For a resource of a nested stack, this begins with the path of that stack.
    logical_id: &'a str,
    type_name: &'a str,
    provisioned_by: Provisioner,
    /// Whether a create calls the service of the resource instead of Cloud Control.
    by_service: bool,
    schema: TypeSchema,
    /// The desired properties in stored form, with the tags of the stack, but without the name and the tags
    /// that cdkd adds to a create.
    desired: Value,
    /// The same properties with placeholders for secrets. Calls are made from them.
    body: Value,
    placeholders: SecretPlaceholders,
    /// The properties on record, with which the desired ones are compared.
    before: Value,
    dependencies: Vec<String>,
    deletion_policy: Option<&'static str>,
    update_replace_policy: Option<&'static str>,
    /// Whether the resource uses a role or policy which this run changes.
    has_new_permissions: bool,
    /// Whether the resource uses another one that this run creates.
    has_new_dependencies: bool,
    /// See [`Request::wait`].
    wait: Wait,
}

impl Deploy<'_> {
    /// Creates, updates or replaces one resource, so that it is as the template says.
    pub async fn apply(&self, provisioner: &StackProvisioner<'_>, logical_id: &str) -> Result<StepEnd> {
        let failed = match provisioner.continue_calls(logical_id).await {
            Ok(End::Later) => return Ok(StepEnd::Later),
            Ok(End::Done) => None,
            Err(error) => Some(error),
        };
        let (stack, resource) = self.tree.resource(logical_id).ok_or_else(|| {
            Error::new(
                Code::InternalError,
                format!("the plan has a step for `{logical_id}`, the template does not"),
            )
        })?;
        if self.tree.stack(logical_id).is_ok() {
            failed.map_or(Ok(()), Err)?;
            return self.nested(provisioner, logical_id, resource).await;
        }
        let row = provisioner.record.borrow().row(logical_id);
        let target = self.target(provisioner, logical_id, (stack, resource), row.as_ref()).await;
        if let Some(error) = failed {
            return match (&row, &target) {
                (Some(row), Ok(Some(target))) => fail_update(provisioner, target, row, error).await,
                _ => Err(error),
            };
        }
        let Some(target) = target? else { return Ok(StepEnd::TooEarly) };
        let nonce = Some(provisioner.session.nonce.as_str());
        if row.as_ref().is_some_and(|row| row.view().failed_undo() == nonce && is_only_undo(row, &target)) {
            // An earlier slice of this run has tried it.
            return Ok(StepEnd::Unchanged);
        }
        if let Some(physical_id) = self.adopted.get(logical_id) {
            let is_alone = self.existing.contains_key(logical_id);
            return adopt(provisioner, stack, &target, (physical_id, is_alone)).await;
        }
        match row {
            None => Ok(create(provisioner, stack, &target, None).await?.did(Work::Create)),
            // An unfinished row is that of a create which an earlier slice has begun, and which has failed
            // since.
            Some(row) if row.resource_type() != target.type_name || row.is_unfinished() => {
                Ok(create(provisioner, stack, &target, Some(&row)).await?.did(Work::Replace))
            }
            Some(row) => {
                let verdict =
                    plan::verdict(target.provisioned_by, &target.schema, &target.before, &target.desired);
                let verdict = single_resource_stack::change_of_row(verdict, row.view());
                self.change(provisioner, &target, (stack, resource), &row, verdict).await
            }
        }
    }

    async fn change(
        &self,
        provisioner: &StackProvisioner<'_>,
        target: &Target<'_>,
        (stack, resource): (&OpenedStack<'_>, &Resource),
        row: &Row,
        verdict: RequiredChange,
    ) -> Result<StepEnd> {
        let step = self.steps.iter().find(|step| step.logical_id == target.logical_id);
        let step = step.filter(|step| step.may_replace || step.operation == plan::Operation::Replace);
        match verdict {
            RequiredChange::Same if plan::differs_on_record(row.view(), resource, &target.dependencies) => {
                let put = Change::Put { logical_id: target.logical_id.to_owned(), row: target.row(row) };
                provisioner.change(vec![put]).await?;
                Ok(StepEnd::Did(Work::Note))
            }
            RequiredChange::Same => Ok(StepEnd::Unchanged),
            RequiredChange::Update { .. } => match update(provisioner, target, row).await {
                Err(error) if aws_code(&error).contains("NotFound") && Schedule::of_row(row).is_some() => {
                    // Cloud Control cannot update a schedule in a group, but it can create one (rule P23).
                    let remove = vec![Change::Remove { logical_id: target.logical_id.to_owned() }];
                    if delete_resources(provisioner, target.logical_id, row, remove).await? == End::Later {
                        return Ok(StepEnd::Later);
                    }
                    Ok(create(provisioner, stack, target, None).await?.did(Work::Replace))
                }
                Err(error) if not_updatable(&error) && !is_only_undo(row, target) => {
                    // Only the service knew that this change needs a new resource (`conditionalCreateOnly`).
                    let Some(step) = step else { return Err(error) };
                    plan::check_identity(&target.schema, row, &target.desired, &[]).map_err(|_| error)?;
                    self.exports.withdraw_replaced(step).await?;
                    Ok(replace(provisioner, stack, target, row).await?.did(Work::Replace))
                }
                Err(error) => fail_update(provisioner, target, row, error).await,
                Ok(end) => Ok(end.did(Work::Update)),
            },
            RequiredChange::Replace { because } => {
                plan::check_identity(&target.schema, row, &target.desired, &because)?;
                if let Some(step) = step {
                    self.exports.withdraw_replaced(step).await?;
                }
                Ok(replace(provisioner, stack, target, row).await?.did(Work::Replace))
            }
        }
    }

    /// Writes the properties and the outputs of a nested stack to its row, after the resources in it have
    /// been deployed.
    async fn nested(
        &self,
        provisioner: &StackProvisioner<'_>,
        path: &str,
        resource: &Resource,
    ) -> Result<StepEnd> {
        let stack_id = self.nested.get(path).ok_or_else(|| {
            Error::new(Code::InternalError, format!("the plan has no id for the nested stack `{path}`"))
        })?;
        let before = provisioner.record.borrow().row(path).filter(|row| !row.is_unfinished());
        let mut row = before.clone().unwrap_or_else(|| Row::new(NESTED, stack_id));
        let evaluation = |known: ValueSources<'_>| {
            Ok((self.tree.properties(path, known)?, self.tree.attributes(path, known)?))
        };
        let (properties, outputs) = provisioner.evaluate(self.imports, evaluation).await?;
        let place = TemplateLocation::stack(provisioner.session.key.stack.as_str()).at(path);
        let stored = |node: Node| node.stored().map_err(|reason| not_known(&reason).place(&place));
        let desired = stored(properties)?;
        if desired != row.properties() {
            row.set_properties(desired);
        }
        let outputs = outputs.into_iter().map(|(name, value)| Ok((name, stored(value)?)));
        row.set_attributes(outputs.collect::<Result<_>>()?);
        row.set_dependencies(self.needs.get(path).map(Vec::as_slice).unwrap_or_default());
        row.set_policy("deletionPolicy", resource.deletion_policy.map(DeletionPolicy::name));
        row.set_policy("updateReplacePolicy", resource.update_replace_policy.map(DeletionPolicy::name));
        if before.as_ref() == Some(&row) {
            return Ok(StepEnd::Unchanged);
        }
        provisioner.change(vec![Change::Put { logical_id: path.to_owned(), row }]).await?;
        Ok(StepEnd::Did(match before {
            _ if self.adopted.contains_key(path) => Work::Adopt,
            Some(_) => Work::Update,
            None => Work::Create,
        }))
    }

    /// Returns the desired state of a resource, or `None` if it uses an attribute of another resource that is
    /// still being created, and AWS does not return this attribute yet.
    async fn target<'a>(
        &self,
        provisioner: &StackProvisioner<'_>,
        logical_id: &'a str,
        (stack, resource): (&OpenedStack<'_>, &'a Resource),
        row: Option<&Row>,
    ) -> Result<Option<Target<'a>>> {
        let (by_type, schema) = plan::provisioner(&resource.type_name)?;
        let of_resource = (resource.type_name.as_str(), &resource.properties);
        let provisioned_by = single_resource_stack::provisioner(by_type, of_resource, row.map(Row::view));
        let (path, own) = parts(logical_id);
        let place = TemplateLocation::stack(stack.key.stack.as_str()).at(own);
        let Session { invocation, key, .. } = provisioner.session;
        // A dynamic reference to `ssm` may contain a value that was not known when the run was planned.
        let evaluate = || {
            let record = provisioner.record.borrow();
            let known = ValueSources { resources: &Recorded(&record), imports: self.imports };
            Ok((self.tree.properties(logical_id, known)?, self.tree.tags(path, known)?))
        };
        let (node, tags) = loop {
            match invocation.evaluate_planned(&key.region, self.tree.lookups(), &evaluate).await {
                Err(error) if provisioner.read_attributes(&error).await? => {}
                evaluated => break evaluated?,
            }
        };
        plan::check_service_only(&resource.type_name, &node).map_err(|error| error.place(&place))?;
        let (body, placeholders) = match SecretPlaceholders::of(&node) {
            Ok(known) => known,
            Err(_) if self.uses_unfinished(provisioner, logical_id) => return Ok(None),
            Err(reason) => return Err(not_known(&reason).place(&place)),
        };
        let mut body = plan::with_stack_tags(&schema, body, &tags);
        schema::coerce(&schema, &mut body);
        Ok(Some(Target {
            logical_id,
            type_name: &resource.type_name,
            provisioned_by,
            by_service: provisioner.calls_service(&resource.type_name)
                && node.secrets().is_empty()
                && services::creates(&resource.type_name, &body),
            schema,
            desired: placeholders.stored(&body),
            before: row.map(|row| plan::comparable(row.view(), &node).into_owned()).unwrap_or_default(),
            body,
            placeholders,
            dependencies: self.needs.get(logical_id).cloned().unwrap_or_default(),
            deletion_policy: resource.deletion_policy.map(DeletionPolicy::name),
            update_replace_policy: resource.update_replace_policy.map(DeletionPolicy::name),
            has_new_permissions: self.new_permissions.contains(logical_id),
            has_new_dependencies: self.new_dependencies.contains(logical_id),
            wait: if self.settle_later.contains(logical_id) { Wait::Usable } else { Wait::Settled },
        }))
    }

    fn uses_unfinished(&self, provisioner: &StackProvisioner<'_>, logical_id: &str) -> bool {
        let record = provisioner.record.borrow();
        let mut needs = self.needs.get(logical_id).into_iter().flatten();
        needs.any(|need| record.row(need).is_some_and(|row| row.is_unfinished()))
    }
}

impl Target<'_> {
    fn request(&self, operation: Operation, then: Vec<Change>) -> Request {
        let request = Request::new(operation, self.logical_id, self.type_name, then);
        let Self { has_new_permissions, has_new_dependencies, .. } = *self;
        Request { has_new_permissions, has_new_dependencies, ..request }
    }

    /// Returns the row with the dependencies and policies of the target.
    fn row(&self, before: &Row) -> Row {
        let mut row = before.clone();
        row.set_dependencies(&self.dependencies);
        row.set_policy("deletionPolicy", self.deletion_policy);
        row.set_policy("updateReplacePolicy", self.update_replace_policy);
        row
    }

    /// Returns the row as it will be once the resource has the desired properties.
    fn after(&self, before: &Row) -> Row {
        let mut row = self.row(before);
        row.clear_deviations();
        row.set_marked(&self.body, &self.placeholders);
        if row.text("provisionedBy").is_none() {
            // This says in which form the physical id is on record, so it does not change with later calls.
            // A row that exists without it is one of the command line tool, from before version 7.
            let as_cloudformation = self.by_service
                || !before.physical_id().is_empty()
                || [Provisioner::Custom, Provisioner::SingleResourceStack].contains(&self.provisioned_by);
            row.set_text("provisionedBy", if as_cloudformation { "sdk" } else { "cc-api" });
        }
        row
    }
}

fn not_known(reason: &Reason) -> Error {
    Error::new(Code::InternalError, format!("a property is still not known when its turn comes: {reason}"))
}

fn aws_code(error: &Error) -> &str {
    error.details().get("awsCode").and_then(Value::as_str).unwrap_or_default()
}

/// Whether only a new resource can have the desired properties. The call itself may say so, or its outcome
/// (rule P22).
fn not_updatable(error: &Error) -> bool {
    ["NotUpdatable", "NotUpdatableException"].contains(&aws_code(error))
}

/// Whether an update only undoes what an earlier one may have changed before it failed: the template has what is on record.
fn is_only_undo(row: &Row, target: &Target<'_>) -> bool {
    let mut known = row.clone();
    known.clear_deviations();
    let before = plan::comparable(known.view(), &target.placeholders.node(&target.body)).into_owned();
    row.view().failed_call().is_some()
        && row.view().changed_by_hand().next().is_none()
        && row.resource_type() == target.type_name
        && plan::changed(&before, &target.desired).is_empty()
}

/// Ends the step of an update that has failed. A deploy does not fail because it cannot undo what an earlier one has left.
async fn fail_update(
    provisioner: &StackProvisioner<'_>,
    target: &Target<'_>,
    row: &Row,
    error: Error,
) -> Result<StepEnd> {
    if error.code() != Code::ProvisioningFailed || !is_only_undo(row, target) {
        return Err(error);
    }
    let mut row = target.row(row);
    row.note_failed_undo(&provisioner.session.nonce);
    provisioner.change(vec![Change::Put { logical_id: target.logical_id.to_owned(), row }]).await?;
    let message = format!("what an earlier deploy may have changed could not be undone: {}", error.message());
    provisioner.warnings.borrow_mut().insert(target.logical_id.to_owned(), message);
    Ok(StepEnd::Did(Work::Note))
}

/// Whether the model that AWS has may be the reason for a refused update.
fn depends_on_model(error: &Error) -> bool {
    not_updatable(error) || ["InvalidRequest", "ValidationException"].contains(&aws_code(error))
}

/// Creates a resource, or the parts of an expanded one. `old` is the resource that it replaces, for the
/// clean-up to delete.
async fn create(
    provisioner: &StackProvisioner<'_>,
    stack: &OpenedStack<'_>,
    target: &Target<'_>,
    old: Option<&Row>,
) -> Result<End> {
    let generation = generation(provisioner, target, old);
    let logical_id: LogicalId = parts(target.logical_id).1.parse()?;
    let settings = &provisioner.session.invocation.settings;
    let seed = NameSeed {
        account: &settings.account,
        region: &stack.key.region,
        stack: &stack.key.stack,
        stack_id: &stack.pseudo.stack_id,
        logical_id: &logical_id,
        generation,
    };
    let mut row = target.after(&Row::new(target.type_name, ""));
    row.set_own("generation", generation.into());
    let later = old.and_then(|old| waits_for_delete(target, old));
    if target.provisioned_by == Provisioner::Expansion {
        let physical_id =
            schema::expanded_reference(target.type_name, &seed, &target.desired).unwrap_or_default();
        row.set_physical_id(&physical_id);
        row.set_own("parts", Value::Array(Vec::new()));
        let mut changes =
            vec![Change::Put { logical_id: target.logical_id.to_owned(), row: without_properties(&row) }];
        changes.extend(later.map(Change::Later));
        provisioner.change(changes).await?;
        return update(provisioner, target, &without_properties(&row)).await;
    }
    if target.provisioned_by == Provisioner::Custom {
        return ask_handler(provisioner, target, None, row, later).await;
    }
    let mut body = target.body.clone();
    // CloudFormation names a resource itself, and replaces it if its template has another name later.
    if target.provisioned_by != Provisioner::SingleResourceStack
        && let Some((property, name)) = schema::physical_name(&target.schema, &seed, &target.desired)
        && let Some(properties) = body.as_object_mut()
    {
        properties.insert(property, Value::String(name));
    }
    let mut then = vec![Change::Put { logical_id: target.logical_id.to_owned(), row }];
    then.extend(later.map(Change::Later));
    provisioner
        .call(Request {
            body,
            placeholders: target.placeholders.clone(),
            wait: target.wait,
            ..target.request(Operation::Create, then)
        })
        .await
}

/// Puts an existing resource on record. Nothing is called that could change it. If it `is_alone`, CloudFormation has not
/// deployed it from the template. Then the next deploy changes what differs in AWS.
async fn adopt(
    provisioner: &StackProvisioner<'_>,
    stack: &OpenedStack<'_>,
    target: &Target<'_>,
    (physical_id, is_alone): (&str, bool),
) -> Result<StepEnd> {
    let mut row = Row::new(target.type_name, physical_id);
    // The physical id is that of CloudFormation, also where Cloud Control has another identifier.
    row.set_text("provisionedBy", "sdk");
    let mut row = target.after(&row);
    let known = provisioner.record.borrow().row(target.logical_id);
    if known.is_some_and(|known| known.is_same_resource(&row) && known.properties() == row.properties()) {
        return Ok(StepEnd::Unchanged);
    }
    let unread = [Provisioner::Custom, Provisioner::Expansion, Provisioner::SingleResourceStack];
    if !unread.contains(&target.provisioned_by) {
        let account = &provisioner.session.invocation.settings.account;
        let place = (account, &stack.key.region);
        let identifier = schema::identifier_of_reference(&target.schema, place, physical_id, &target.desired);
        let found = match &identifier {
            Some(identifier) => provisioner.find(&row, identifier).await?,
            None => None,
        };
        let model = found.ok_or_else(|| {
            let (id, type_name) = (target.logical_id, target.type_name);
            let message = format!("`{id}` ({type_name}) could not be found as `{physical_id}`");
            Error::new(Code::CannotAdopt, message).hint(plan::ADOPT_HINT)
        })?;
        row.set_attributes(attributes(&target.schema, &model));
        if is_alone {
            let differences = compare(&target.schema, &deployed(row.view()), None, &model);
            row.add_changed_by_hand(changed_properties(&differences.deployed));
        }
    }
    provisioner.change(vec![Change::Put { logical_id: target.logical_id.to_owned(), row }]).await?;
    Ok(StepEnd::Did(Work::Adopt))
}

/// Returns the row that an expanded resource has before all of its parts exist. It has no properties, so that
/// the next run finds the resource unfinished if this one dies.
fn without_properties(row: &Row) -> Row {
    let mut row = row.clone();
    row.set_properties(Value::Object(Map::new()));
    row
}

/// Returns a number that gives a replacement another name than the resources before it. It is 0 for the first
/// resource of a logical id, and otherwise one more than that of the resource that is replaced or still waits
/// for its delete.
fn generation(provisioner: &StackProvisioner<'_>, target: &Target<'_>, old: Option<&Row>) -> u64 {
    let pending = provisioner.record.borrow().pending_deletes();
    let waiting = pending.iter().filter(|pending| pending.logical_id == target.logical_id).map(|p| &p.row);
    waiting.chain(old).map(|row| row.generation() + 1).max().unwrap_or(0)
}

/// Returns the delete of a replaced resource for the clean-up, unless nothing has to be done because of the policy for
/// replacements.
fn waits_for_delete(target: &Target<'_>, old: &Row) -> Option<PendingDelete> {
    let policy = plan::replacement_policy(target.update_replace_policy, old, target.type_name);
    // A single-resource stack has to be deleted also if its resource is retained.
    let has_stack = old.own(single_resource_stack::STACK).is_some();
    (has_stack || plan::is_deleting(&policy, old.resource_type())).then(|| {
        let mut row = old.clone();
        // From now on, the policy for replacements is the one that counts.
        row.set_policy("deletionPolicy", Some(&policy));
        PendingDelete { logical_id: target.logical_id.to_owned(), row }
    })
}

/// Replaces a resource. The clean-up deletes the old one, unless the two cannot exist side by side. Then the
/// old one is deleted first, if its policy allows that. If not, AWS may refuse the new one.
async fn replace(
    provisioner: &StackProvisioner<'_>,
    stack: &OpenedStack<'_>,
    target: &Target<'_>,
    old: &Row,
) -> Result<End> {
    if !plan::is_deleted_first(target.update_replace_policy, old, target.type_name) {
        return create(provisioner, stack, target, Some(old)).await;
    }
    let remove = vec![Change::Remove { logical_id: target.logical_id.to_owned() }];
    if delete_resources(provisioner, target.logical_id, old, remove).await? == End::Later {
        return Ok(End::Later);
    }
    create(provisioner, stack, target, None).await
}

/// Updates a resource in place.
async fn update(provisioner: &StackProvisioner<'_>, target: &Target<'_>, row: &Row) -> Result<End> {
    if target.provisioned_by == Provisioner::Expansion {
        return update_parts(provisioner, target, row).await;
    }
    if target.provisioned_by == Provisioner::Custom {
        let after = target.after(row);
        // Another handler or a longer time limit is no change of the resource. Some handlers would answer with another physical id,
        // and then delete the resource that is still in use.
        let is_of_request = |name: &String| ["ServiceTimeout", "ServiceToken"].contains(&name.as_str());
        if plan::changed(&target.before, &target.desired).iter().all(is_of_request) {
            provisioner
                .change(vec![Change::Put { logical_id: target.logical_id.to_owned(), row: after }])
                .await?;
            return Ok(End::Done);
        }
        // If the handler returns another physical id, the clean-up deletes the old resource.
        return ask_handler(provisioner, target, Some(row), after, waits_for_delete(target, row)).await;
    }
    let mut before = target.before.clone();
    schema::coerce(&target.schema, &mut before);
    let mut patch = plan::patch(&target.schema, &before, &target.desired);
    sent(&target.schema, &mut patch, &target.body);
    let changed = plan::changed(&before, &target.desired);
    patch.retain(|operation| !is_kept_from_us(operation, &target.placeholders, &changed));
    let mut after = target.after(row);
    if patch.is_empty() {
        provisioner
            .change(vec![Change::Put { logical_id: target.logical_id.to_owned(), row: after }])
            .await?;
        return Ok(End::Done);
    }
    // The call waits until AWS has finished the resource.
    after.set_settling(None);
    keep_marks(provisioner, target, row, &mut patch);
    let identifier = provisioner.identifiers(row).into_iter().next().map(|(_, identifier)| identifier);
    let body = target.placeholders.node(&target.body);
    let is_direct = provisioner.updates_through_service(target.type_name, Some(row), &body)
        && [&row.properties(), &target.desired].into_iter().all(services::knows_rules);
    if plan::changes_shared_list(target.type_name, &patch)
        && !is_direct
        && let Some(live) = provisioner.find(row, identifier.as_deref().unwrap_or_default()).await?
    {
        plan::keep_items_of_others((&provisioner.record.borrow(), row), &live, &mut patch)?;
    }
    let then = vec![Change::Put { logical_id: target.logical_id.to_owned(), row: after }];
    let request = |patch: Vec<Value>| Request {
        identifier: identifier.clone(),
        body: Value::Array(patch),
        placeholders: target.placeholders.clone(),
        ..target.request(Operation::Update, then.clone())
    };
    let error = match provisioner.call(request(patch.clone())).await {
        Err(error) if depends_on_model(&error) => error,
        other => return other,
    };
    let live = provisioner.live_model(target.type_name, identifier.as_deref().unwrap_or_default()).await;
    let Some(live) = live else { return Err(error) };
    let mut complete = plan::complete_patch(&target.schema, &live, &target.body, &patch);
    complete.retain(|operation| !is_kept_from_us(operation, &target.placeholders, &changed));
    keep_marks(provisioner, target, row, &mut complete);
    plan::keep_items_of_others((&provisioner.record.borrow(), row), &live, &mut complete)?;
    if complete == patch {
        return Err(error);
    }
    if complete.is_empty() {
        provisioner.change(then).await?;
        return Ok(End::Done);
    }
    provisioner.call(request(complete)).await
}

/// Asks the handler of a custom resource to create it, or to update it if there is a row `before`. `later` is
/// the delete of the old resource, in case the handler replaces it.
async fn ask_handler(
    provisioner: &StackProvisioner<'_>,
    target: &Target<'_>,
    before: Option<&Row>,
    after: Row,
    later: Option<PendingDelete>,
) -> Result<End> {
    if target.has_new_permissions {
        provisioner.wait_for_permissions().await;
    }
    let old = match before {
        Some(before) => Some(provisioner.readable(custom::written(&before.last_sent())).await?),
        None => None,
    };
    let body = custom::body(&target.placeholders.node(&target.body), old.as_ref());
    let (body, placeholders) = SecretPlaceholders::of(&body).map_err(|reason| not_known(&reason))?;
    let mut then = vec![Change::Put { logical_id: target.logical_id.to_owned(), row: after }];
    then.extend(later.map(Change::Later));
    let operation = if before.is_some() { Operation::Update } else { Operation::Create };
    let identifier = before.map(|before| before.physical_id().to_owned());
    provisioner.call(Request { identifier, body, placeholders, ..target.request(operation, then) }).await
}

/// Whether an operation of a patch only repeats an unchanged property with a secret that nobody but the
/// handler of a custom resource knows. The resource has it already (rule S18).
fn is_kept_from_us(operation: &Value, placeholders: &SecretPlaceholders, changed: &[String]) -> bool {
    let property = plan::patched(operation).unwrap_or_default();
    let said = |minted: &GeneratedSecret| schema::is_custom(&minted.type_name);
    !changed.contains(&property)
        && placeholders
            .node(&operation["value"])
            .secrets()
            .iter()
            .any(|it| it.minted.as_ref().is_some_and(said))
}

/// Replaces the stored values in a patch by those that have placeholders for secrets.
fn sent(schema: &TypeSchema, patch: &mut [Value], body: &Value) {
    for operation in patch.iter_mut().filter(|operation| operation["op"] == "add") {
        let name = plan::patched(operation).unwrap_or_default();
        if let Some(value) = body.get(&name) {
            operation["value"] = plan::updatable(schema, &name, value);
        }
    }
}

/// If a patch replaces all tags, adds those that cdkd gave the resource when it created it. cdkd finds the
/// resource by them.
fn keep_marks(provisioner: &StackProvisioner<'_>, target: &Target<'_>, row: &Row, patch: &mut [Value]) {
    let Some(tagging) = &target.schema.tagging else { return };
    if target.provisioned_by == Provisioner::SingleResourceStack {
        return;
    }
    let pointer = format!("/{}", tagging.property.top());
    for operation in patch.iter_mut().filter(|operation| operation["path"] == pointer.as_str()) {
        let mut properties = Map::new();
        properties.insert(tagging.property.top().to_owned(), operation["value"].clone());
        let token = row.own("token").and_then(Value::as_str).unwrap_or("-");
        let stack = provisioner.session.key.stack.as_str();
        let marked = plan::mark(&target.schema, Value::Object(properties), stack, target.logical_id, token);
        operation["value"] = marked[tagging.property.top()].clone();
    }
}

/// Brings the parts of an expanded resource to their desired state. Deletes come last. The properties in the
/// row change at the end, so that the next run repeats the work if this one dies.
async fn update_parts(provisioner: &StackProvisioner<'_>, target: &Target<'_>, row: &Row) -> Result<End> {
    let wanted = schema::expand(target.type_name, &target.desired).unwrap_or_default();
    // The same parts with placeholders for secrets.
    let bodies = schema::expand(target.type_name, &target.body).unwrap_or_default();
    let body_of = |part: &ExpandedPart| {
        let body = bodies.iter().find(|body| body.key == part.key && body.type_name == part.type_name);
        body.map_or_else(|| part.desired.clone(), |body| body.desired.clone())
    };
    let before = schema::expand(target.type_name, &target.before).unwrap_or_default();
    let there = provisioner.identifiers(row);
    let put = |row: Row| vec![Change::Put { logical_id: target.logical_id.to_owned(), row }];
    let now = || provisioner.record.borrow().row(target.logical_id).unwrap_or_else(|| row.clone());
    for part in &wanted {
        let known = there.iter().any(|(type_name, identifier)| {
            type_name == part.type_name && Some(identifier) == part.identifier.as_ref()
        });
        let call = if known {
            let Some(call) = update_part(target, part, &body_of(part), &before, now()) else { continue };
            call
        } else {
            part_call(target, part, Operation::Create, body_of(part), put(now()))
        };
        if provisioner.call(call).await? == End::Later {
            return Ok(End::Later);
        }
    }
    for (type_name, identifier) in &there {
        let kept = wanted
            .iter()
            .any(|part| part.type_name == type_name && part.identifier.as_ref() == Some(identifier));
        if kept {
            continue;
        }
        let mut without = now();
        without.remove_part(identifier, type_name);
        let end =
            delete_one(provisioner, target.logical_id, (type_name, identifier), &Value::Null, put(without))
                .await?;
        if end == End::Later {
            return Ok(End::Later);
        }
    }
    let mut after = target.after(&now());
    if let Some(physical_id) = policy_name(target) {
        after.set_physical_id(&physical_id);
    }
    provisioner.change(put(after)).await?;
    Ok(End::Done)
}

/// Returns the name of an `AWS::IAM::Policy`, which is its physical id. An update may change it.
fn policy_name(target: &Target<'_>) -> Option<String> {
    (target.type_name == "AWS::IAM::Policy")
        .then(|| target.desired.get("PolicyName").and_then(Value::as_str).map(str::to_owned))
        .flatten()
}

fn update_part(
    target: &Target<'_>,
    part: &ExpandedPart,
    body: &Value,
    before: &[ExpandedPart],
    row: Row,
) -> Option<Request> {
    let schema = schema::lookup(part.type_name)?;
    let nothing = Value::Object(Map::new());
    let old = before.iter().find(|old| old.key == part.key).map_or(&nothing, |old| &old.desired);
    let mut patch: Vec<Value> = plan::patch(&schema, old, &part.desired)
        .into_iter()
        // The properties that identify a part are unchanged. Otherwise it would be another part.
        .filter(|operation| {
            !schema.create_only.iter().any(|fixed| operation["path"] == format!("/{}", fixed.top()))
        })
        .collect();
    if patch.is_empty() {
        return None;
    }
    sent(&schema, &mut patch, body);
    let then = vec![Change::Put { logical_id: target.logical_id.to_owned(), row }];
    Some(part_call(target, part, Operation::Update, Value::Array(patch), then))
}

fn part_call(
    target: &Target<'_>,
    part: &ExpandedPart,
    operation: Operation,
    body: Value,
    then: Vec<Change>,
) -> Request {
    Request {
        part: part.key.clone(),
        identifier: part.identifier.clone().filter(|_| operation != Operation::Create),
        body,
        placeholders: target.placeholders.clone(),
        has_new_permissions: target.has_new_permissions,
        has_new_dependencies: target.has_new_dependencies,
        ..Request::new(operation, target.logical_id, part.type_name, then)
    }
}

/// Deletes all resources that a row stands for. The changes `then` are made together with the last delete.
pub(crate) async fn delete_resources(
    provisioner: &StackProvisioner<'_>,
    logical_id: &str,
    row: &Row,
    then: Vec<Change>,
) -> Result<End> {
    if row.resource_type() == NESTED {
        provisioner.change(then).await?;
        return Ok(End::Done);
    }
    if schema::is_custom(row.resource_type()) {
        let properties = provisioner.readable(custom::written(&row.lifted())).await?;
        let (body, placeholders) =
            SecretPlaceholders::of(&custom::body(&properties, None)).map_err(|reason| not_known(&reason))?;
        let identifier = Some(row.physical_id().to_owned());
        let request = Request::new(Operation::Delete, logical_id, row.resource_type(), then);
        return provisioner.call(Request { identifier, body, placeholders, ..request }).await;
    }
    let options = deletes::options(row.resource_type(), &row.properties(), false);
    if options.is_object() && prepare_delete(provisioner, logical_id, row).await? == End::Later {
        return Ok(End::Later);
    }
    let mut things = provisioner.identifiers(row);
    let Some(last) = things.pop() else {
        provisioner.change(then).await?;
        return Ok(End::Done);
    };
    let on_record = |row: &Row| {
        provisioner.record.borrow().row(logical_id).is_some_and(|known| known.is_same_resource(row))
    };
    for (type_name, identifier) in things {
        let then = if on_record(row) {
            let mut without = provisioner.record.borrow().row(logical_id).unwrap_or_else(|| row.clone());
            without.remove_part(&identifier, &type_name);
            vec![Change::Put { logical_id: logical_id.to_owned(), row: without }]
        } else {
            Vec::new()
        };
        if delete_one(provisioner, logical_id, (&type_name, &identifier), &Value::Null, then).await?
            == End::Later
        {
            return Ok(End::Later);
        }
    }
    delete_one(provisioner, logical_id, (&last.0, &last.1), &options, then).await
}

/// Makes the update that a resource needs before its service can delete it.
async fn prepare_delete(provisioner: &StackProvisioner<'_>, logical_id: &str, row: &Row) -> Result<End> {
    let type_name = row.resource_type();
    let Some(body) = deletes::preparation(type_name, &row.properties()) else { return Ok(End::Done) };
    let identifier = Some(row.physical_id().to_owned());
    let request = Request::new(Operation::Update, logical_id, type_name, Vec::new());
    match provisioner.call(Request { identifier, body, ..request }).await {
        // An earlier try has made the update, or the resource is gone.
        Err(error) if not_updatable(&error) || aws_code(&error).contains("NotFound") => Ok(End::Done),
        end => end,
    }
}

/// Deletes a resource after a last snapshot of its data.
pub(crate) async fn delete_with_snapshot(
    provisioner: &StackProvisioner<'_>,
    logical_id: &str,
    row: &Row,
    then: Vec<Change>,
) -> Result<End> {
    if prepare_delete(provisioner, logical_id, row).await? == End::Later {
        return Ok(End::Later);
    }
    let is_in_stack = row.own(single_resource_stack::STACK).is_some();
    let identifier = if is_in_stack {
        Some(row.physical_id().to_owned())
    } else {
        provisioner.identifiers(row).into_iter().next().map(|(_, identifier)| identifier)
    };
    let last = if is_in_stack { Vec::new() } else { then.clone() };
    let request = Request::new(Operation::Delete, logical_id, row.resource_type(), last);
    let options = deletes::options(row.resource_type(), &row.properties(), true);
    let body = json!({ WITH_SNAPSHOT: true, WITH_OPTIONS: options });
    let request = Request { identifier, body, ..request };
    let end = provisioner.call(request).await?;
    if end == End::Done && is_in_stack {
        // CloudFormation deletes the stack, and accepts that its resource is gone.
        return delete_resources(provisioner, logical_id, row, then).await;
    }
    Ok(end)
}

async fn delete_one(
    provisioner: &StackProvisioner<'_>,
    logical_id: &str,
    (type_name, identifier): (&str, &str),
    options: &Value,
    then: Vec<Change>,
) -> Result<End> {
    let mut request = Request::new(Operation::Delete, logical_id, type_name, then);
    if options.is_object() {
        request.body = json!({ WITH_OPTIONS: options });
    }
    provisioner.call(Request { identifier: Some(identifier.to_owned()), ..request }).await
}

/// Rolls a resource back to what its row said before the failed run.
pub(crate) async fn restore(
    provisioner: &StackProvisioner<'_>,
    logical_id: &str,
    before: &Row,
) -> Result<End> {
    if before.resource_type() == NESTED {
        // The resources in the nested stack have been rolled back by now, so its outputs are what they were.
        provisioner
            .change(vec![Change::Put { logical_id: logical_id.to_owned(), row: before.clone() }])
            .await?;
        return Ok(End::Done);
    }
    let (by_type, schema) = plan::provisioner(before.resource_type())?;
    let lifted = before.lifted();
    let (body, placeholders) = SecretPlaceholders::of(&lifted).map_err(|reason| not_known(&reason))?;
    let Some(now) = provisioner.record.borrow().row(logical_id) else { return Ok(End::Done) };
    let of_row = (before.resource_type(), &before.properties());
    let provisioned_by = single_resource_stack::provisioner(by_type, of_row, Some(now.view()));
    let target = Target {
        logical_id,
        type_name: before.resource_type(),
        provisioned_by,
        by_service: false,
        schema,
        desired: before.properties(),
        before: plan::comparable(now.view(), &lifted).into_owned(),
        body,
        placeholders,
        dependencies: before.dependencies(),
        deletion_policy: policy(before, "deletionPolicy"),
        update_replace_policy: policy(before, "updateReplacePolicy"),
        // The rollback may have changed roles and policies back just before, and services learn of that late.
        has_new_permissions: true,
        has_new_dependencies: false,
        wait: Wait::Settled,
    };
    if update(provisioner, &target, &now).await? == End::Later {
        return Ok(End::Later);
    }
    // The attributes are the current ones. Everything else is as it was before.
    let now = provisioner.record.borrow().row(logical_id).unwrap_or(now);
    let mut row = before.clone();
    row.clear_deviations();
    row.set_attributes(now.attributes());
    row.set_answered_as(&now);
    if [Provisioner::Custom, Provisioner::SingleResourceStack].contains(&provisioned_by) {
        // The handler or CloudFormation may have returned another physical id during the rollback.
        row.set_physical_id(now.physical_id());
    }
    keep_stack(&mut row, Some(&now));
    provisioner.change(vec![Change::Put { logical_id: logical_id.to_owned(), row }]).await?;
    Ok(End::Done)
}

fn policy(row: &Row, field: &str) -> Option<&'static str> {
    row.policy(field).and_then(DeletionPolicy::parse).map(DeletionPolicy::name)
}
