//! Makes the plan of a stack from its template and its record.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::rc::Rc;

use indexmap::IndexMap;
use serde_json::{Map, Value};

use super::foresight::{Fate, PlannedResources};
use super::recorded::can_be_read;
use super::snapshots::{Capture, Freshness, tracks_sources};
use super::{
    Operation, Phase, Plan, Provisioner, RequiredChange, Step, companions, comparable, compare_property,
    dependencies_first, fixed_identity, nested, patch, single_resource_stack, typical_seconds, weights,
    with_stack_tags,
};
use crate::assembly::forget::forgotten;
use crate::assets::table::AssetRedirections;
use crate::error::{Code, Error, Result, TemplateLocation, nearest};
use crate::name::{LogicalId, RecordKey};
use crate::resource_types::facts;
use crate::schedule::reachable;
use crate::schema::{self, TypeSchema, changed};
use crate::services;
use crate::services::deletes::takes_snapshot;
use crate::state::tree::{NESTED, is_inside, key_of, parts};
use crate::state::{Record, Row};
use crate::template::cloudformation_only::{self, ATTRIBUTES, TRANSFORM, WAIT_CONDITION};
use crate::template::{
    BoundParameters, DeletionPolicy, Doubt, Imports, Lookups, PseudoParameters, Resource, RootStack,
    StackTree, Template, ValueSources,
};
use crate::value::{Node, Reason, Secret};

/// What [`build`] needs to plan a stack.
pub struct Inputs<'a> {
    pub key: &'a RecordKey,
    pub template: &'a Template,
    pub parameters: &'a BoundParameters,
    pub conditions: &'a IndexMap<String, bool>,
    pub pseudo: &'a PseudoParameters,
    pub record: &'a Record,
    /// The stack's tags.
    pub tags: &'a Map<String, Value>,
    /// What the stack reads from other stacks.
    pub imports: &'a dyn Imports,
    /// The new locations of redirected assets.
    pub assets: &'a AssetRedirections,
}

/// Plans a stack without nested stacks. The same inputs always give the same plan.
///
/// # Errors
/// Returns the errors of [`build_tree`].
pub fn build(inputs: &Inputs<'_>) -> Result<Plan> {
    let nested = IndexMap::new();
    let lookups = Lookups::default();
    let tree = StackTree::new(RootStack {
        key: inputs.key,
        template: inputs.template,
        nested: &nested,
        pseudo: inputs.pseudo,
        parameters: inputs.parameters,
        conditions: inputs.conditions,
        tags: inputs.tags,
        assets: inputs.assets,
        lookups: &lookups,
    });
    build_tree(&tree, inputs.record, inputs.imports)
}

/// Plans a stack together with its nested stacks, as one graph and one list of steps. `record` has the rows
/// of the whole tree.
///
/// # Errors
/// Returns the errors of all resources at once: types that cannot be provisioned, replacements of resources
/// with a fixed name (rule P11), and the errors of expressions.
pub fn build_tree(tree: &StackTree<'_>, record: &Record, imports: &dyn Imports) -> Result<Plan> {
    build_recreating(tree, record, imports, &[])
}

/// Like [`build_tree`], but replaces the resources with the ids in `recreate`, whether or not they have changed.
pub fn build_recreating(
    tree: &StackTree<'_>,
    record: &Record,
    imports: &dyn Imports,
    recreate: &[String],
) -> Result<Plan> {
    let own = tree.dependencies()?;
    let needs = nested::graph(tree, &own);
    let order = dependencies_first(&needs)?;
    let weights = weights(&needs, &order, |id| {
        tree.resource(id).map_or(1, |(_, resource)| typical_seconds(&resource.type_name))
    });
    let foresight = PlannedResources::nothing(record);
    let imports = &foresight.with_imports(imports);
    let planner =
        Planner { tree, record, foresight: &foresight, imports, recreate, carried: RefCell::default() };
    let key = &tree.stack("")?.key;
    let mut applies: Vec<Step> = Vec::new();
    let (mut unchanged, mut doubts) = (0, BTreeMap::new());
    let (mut errors, mut warnings) = (Vec::new(), Vec::new());
    for id in &order {
        let Some((stack, resource)) = tree.resource(id) else { continue };
        if is_passed_over(resource) {
            let reason = facts(&resource.type_name).passed_over_because;
            warnings.extend(reason.map(|reason| format!("`{id}` is left out, because {reason}")));
            continue;
        }
        let own = own.get(id).map(Vec::as_slice).unwrap_or_default();
        let step = if tree.stack(id).is_ok() {
            planner.nested(id, resource, own, applies.iter().any(|step| is_inside(&step.id, id)))
        } else {
            planner.step(id, resource, own, &applies)
        };
        match step {
            Ok(Some(mut step)) => {
                step.weight = weights.get(id).copied().unwrap_or(1);
                step.needs = needs.get(id).cloned().unwrap_or_default();
                foresight.note(&step, foresight.met.get());
                doubts.extend(foresight.met.get().map(|doubt| (id.clone(), doubt)));
                warnings.extend(warning_of_type(&step));
                warnings.extend(warning_about_kept_values(&step));
                applies.push(step);
            }
            Ok(None) => unchanged += 1,
            Err(error) => errors.push(error.place(&place(&stack.key, parts(id).1))),
        }
    }
    Error::all(errors)?;

    let ids: HashSet<String> = applies.iter().map(|step| step.id.clone()).collect();
    for step in &mut applies {
        if step.provisioner == Provisioner::Custom {
            // Its handler may call another function whose code changes.
            let all = reachable(step.needs.clone(), |need| needs.get(need).cloned().unwrap_or_default());
            step.needs = all.into_iter().filter(|need| ids.contains(need)).collect();
        } else {
            // A step waits only for other steps. A resource without a step exists already.
            step.needs.retain(|need| ids.contains(need));
        }
    }
    let deletes = deletes_in(tree, record)?;
    warnings.extend(deletes.iter().filter_map(|left| warning_about_revival(left, &applies)));
    let mut plan = Plan {
        parameters: tree.parameters("", ValueSources { resources: &foresight, imports })?,
        nested: nested::stack_ids(tree),
        applies,
        deletes,
        unchanged,
        doubts,
        lookups: tree.lookups().into(),
        moved: record.arrivals().map(str::to_owned).collect(),
        ..Plan::new(key)
    };
    plan.warnings.extend(warnings);
    plan.warnings.extend(plan.repointed());
    Ok(plan)
}

/// Plans the step of each resource.
pub(super) struct Planner<'p> {
    pub tree: &'p StackTree<'p>,
    pub record: &'p Record,
    pub foresight: &'p PlannedResources<'p>,
    pub imports: &'p dyn Imports,
    recreate: &'p [String],
    /// The results of [`provisioner`] by type.
    pub(super) carried: RefCell<HashMap<String, Rc<(Provisioner, TypeSchema)>>>,
}

/// Whether the resource with this id stays on record, also in a nested stack (see [`is_wanted`]).
pub fn is_wanted_in(tree: &StackTree<'_>, id: &str) -> bool {
    tree.resource(id).is_some_and(|(stack, _)| is_wanted(&stack.template, &stack.conditions, parts(id).1))
}

/// Whether a resource stays on record: the template has it, and its condition is true (rule T6).
pub fn is_wanted(template: &Template, conditions: &IndexMap<String, bool>, logical_id: &str) -> bool {
    template.resources.get(logical_id).is_some_and(|resource| {
        !is_passed_over(resource)
            && resource.condition.as_ref().is_none_or(|name| conditions.get(name).copied().unwrap_or(false))
    })
}

/// Whether a resource is neither deployed nor recorded: the metadata of CDK, and what adds the stack of CloudFormation to an
/// application.
pub(super) fn is_passed_over(resource: &Resource) -> bool {
    facts(&resource.type_name).is_passed_over.is_some_and(|is| is(&resource.properties))
}

/// Returns the warning that the type of a resource has about its properties.
fn warning_of_type(step: &Step) -> Option<String> {
    facts(&step.type_name).warning?(&step.id, &step.desired)
}

/// Says that a resource which an earlier deploy has left may be taken into use again, instead of a new one.
fn warning_about_revival(left: &Step, applies: &[Step]) -> Option<String> {
    let row = left
        .before
        .as_ref()
        .filter(|row| left.id != left.logical_id && crate::plan::ownership::Remnant::of(row).is_none())?;
    let step = applies.iter().find(|step| step.id == left.logical_id && step.type_name == left.type_name)?;
    let is_new = step.may_replace || matches!(step.operation, Operation::Create | Operation::Replace);
    (is_new && matches!(step.provisioner, Provisioner::CloudControl | Provisioner::Service)).then(|| {
        format!("`{}` gets `{}` back, which an earlier deploy has left, if an update can make that fit the template", step.id, row.physical_id())
    })
}

/// Warns of properties that the template no longer has, and that no update can remove.
fn warning_about_kept_values(step: &Step) -> Option<String> {
    let before = step
        .before
        .as_ref()
        .filter(|_| step.operation == Operation::Update && step.provisioner == Provisioner::CloudControl)?;
    let kept = super::kept_by_aws(&schema::lookup(&step.type_name)?, before.properties(), &step.desired);
    (!kept.is_empty()).then(|| {
        format!(
            "AWS keeps what `{}` had in {}, because no update resets it; set the value that you want",
            step.id,
            kept.join(", ")
        )
    })
}

fn place(key: &RecordKey, logical_id: &str) -> TemplateLocation {
    TemplateLocation::stack(key.stack.as_str()).at(logical_id)
}

impl Planner<'_> {
    pub fn known(&self) -> ValueSources<'_> {
        ValueSources { resources: self.foresight, imports: self.imports }
    }

    /// Calls [`provisioner`] only once for each type.
    fn provisioner(&self, type_name: &str) -> Result<Rc<(Provisioner, TypeSchema)>> {
        if let Some(known) = self.carried.borrow().get(type_name) {
            return Ok(Rc::clone(known));
        }
        let carried = Rc::new(provisioner(type_name)?);
        self.carried.borrow_mut().insert(type_name.to_owned(), Rc::clone(&carried));
        Ok(carried)
    }

    /// Plans the step of a resource, if it needs one. `own` are its dependencies, all in its own stack, and `earlier` are the steps
    /// that are planned so far.
    fn step(&self, id: &str, resource: &Resource, own: &[String], earlier: &[Step]) -> Result<Option<Step>> {
        let carried = self.provisioner(&resource.type_name)?;
        let schema = &carried.1;
        let of_resource = (resource.type_name.as_str(), &resource.properties);
        let same_type = self.record.view(id).filter(|row| row.resource_type() == resource.type_name);
        let provisioner = single_resource_stack::provisioner(carried.0, of_resource, same_type);
        self.foresight.met.set(None);

        let desired = self.tree.properties(id, self.known())?;
        check_names(schema, &desired)?;
        check_service_only(&resource.type_name, &desired)?;
        let met_change = self.foresight.met.get().is_some();
        let tags = self.tree.tags(parts(id).0, self.known())?;
        let row = self.record.view(id);
        let unread = self.unread(&desired);
        let before = row.map_or(Cow::Owned(Value::Null), |row| comparable(row, &desired));
        let mut desired = with_stack_tags(schema, desired.into_preview(), &tags);
        schema::coerce(schema, &mut desired);
        for name in unread {
            if let Some(value) = before.get(&name) {
                desired[name.as_str()] = value.clone();
            }
        }

        let repoints = row.is_some_and(|_| {
            let moved = self.tree.assets().repointed(&before);
            moved.is_some_and(|moved| verdict(provisioner, schema, &moved, &desired) == RequiredChange::Same)
        });
        let freshness = same_type
            .filter(|_| tracks_sources(id, &resource.type_name))
            .and_then(|_| self.record.row(id))
            .and_then(|row| Capture::of(&row, own)?.freshness(&row, self.record, earlier));
        let is_doubtful = matches!(freshness, Some(Freshness::Doubtful(_)));
        let (operation, why) = match row {
            None => (Operation::Create, Vec::new()),
            Some(row) if row.resource_type() != resource.type_name => {
                nested::check_type(row.resource_type(), resource)?;
                (Operation::Replace, vec!["Type".to_owned()])
            }
            Some(_) if self.recreate.iter().any(|forced| forced == id) => {
                let why = vec![super::FORCED.to_owned()];
                self.record.row(id).map_or(Ok(()), |row| check_identity(schema, &row, &desired, &why))?;
                (Operation::Replace, why)
            }
            Some(_) if let Some(Freshness::Outdated(source)) = freshness => {
                (Operation::Replace, vec![source])
            }
            Some(row) => match change_of_row(verdict(provisioner, schema, &before, &desired), row) {
                RequiredChange::Update { changed } => (Operation::Update, changed),
                RequiredChange::Replace { because } => {
                    self.record
                        .row(id)
                        .map_or(Ok(()), |row| check_identity(schema, &row, &desired, &because))?;
                    (Operation::Replace, because)
                }
                RequiredChange::Same if met_change || is_doubtful => (Operation::Check, Vec::new()),
                RequiredChange::Same if differs_on_record(row, resource, own) => {
                    (Operation::Note, Vec::new())
                }
                RequiredChange::Same => return Ok(None),
            },
        };
        let is_in_place = matches!(operation, Operation::Update | Operation::Check);
        let may_replace = row.filter(|_| is_in_place).is_some_and(|row| {
            let needs_new =
                |desired: &Value| may_need_replacement(provisioner, schema, row, &before, desired);
            let at_worst = || {
                let Ok(worst) =
                    self.foresight.doubting(Doubt::Remote, || self.tree.properties(id, self.known()))
                else {
                    return true;
                };
                let mut worst = with_stack_tags(schema, worst.into_preview(), &tags);
                schema::coerce(schema, &mut worst);
                needs_new(&worst)
            };
            is_doubtful || needs_new(&desired) || met_change && at_worst()
        });
        let mut step =
            self.step_of(id, resource, (provisioner, operation, why), desired, self.record.row(id))?;
        if let Some(old) = step.before.as_ref().filter(|_| may_replace) {
            let given = resource.update_replace_policy;
            step.policy = Some(replacement_policy(given, old, &resource.type_name));
        }
        Ok(Some(Step { repoints, may_replace, ..step }))
    }

    /// Returns the properties with attributes that are not on record although their resources exist. They count as unchanged until the
    /// attributes are read.
    fn unread(&self, desired: &Node) -> Vec<String> {
        let Node::Map(properties) = desired else { return Vec::new() };
        let is_unread = |reason: &Reason| match reason {
            Reason::Pending { logical_id, attribute: Some(name) } => {
                let row =
                    self.record.view(logical_id).filter(|_| self.foresight.fate(logical_id) != Fate::New);
                row.is_some_and(|row| can_be_read(row, name))
            }
            _ => false,
        };
        let unread = properties.iter().filter(|(_, node)| node.unknown().is_some_and(is_unread));
        unread.map(|(name, _)| name.clone()).collect()
    }

    /// Creates a step. The caller sets `needs` and `weight`, which come from the dependency graph.
    pub fn step_of(
        &self,
        id: &str,
        resource: &Resource,
        (provisioner, operation, why): (Provisioner, Operation, Vec<String>),
        desired: Value,
        row: Option<Row>,
    ) -> Result<Step> {
        if let Some(row) = &row {
            single_resource_stack::check_row(row, operation, &desired)?;
        }
        if provisioner == Provisioner::SingleResourceStack {
            single_resource_stack::check_limits(&resource.type_name, &desired)?;
        }
        // Types that cdkd creates through their services have no such limit.
        if provisioner == Provisioner::CloudControl && !services::knows(&resource.type_name) {
            let schema = &self.provisioner(&resource.type_name)?.1;
            let length = match (&row, operation) {
                (_, Operation::Create | Operation::Replace) => desired.to_string().chars().count(),
                (Some(row), Operation::Update) => {
                    Value::from(patch(schema, row.properties(), &desired)).to_string().chars().count()
                }
                _ => 0,
            };
            check_length(&resource.type_name, length)?;
        }
        let policy = match &row {
            Some(old) if operation == Operation::Replace => {
                replacement_policy(resource.update_replace_policy, old, &resource.type_name)
            }
            _ => deletion_policy(resource.deletion_policy, &resource.type_name, &desired),
        };
        Ok(Step {
            id: id.to_owned(),
            stack: self.tree.stack(parts(id).0)?.key.stack.to_string(),
            logical_id: id.to_owned(),
            phase: Phase::Apply,
            operation,
            type_name: resource.type_name.clone(),
            provisioner,
            identifier: row.as_ref().map(|row| row.physical_id().to_owned()),
            policy: Some(policy),
            desired,
            before: row,
            why,
            needs: Vec::new(),
            weight: 1,
            repoints: false,
            may_replace: false,
            provider: None,
            exports: Vec::new(),
            is_exposed: false,
        })
    }
}

/// Refuses properties that are too long for Cloud Control.
fn check_length(type_name: &str, length: usize) -> Result<()> {
    // AWS Cloud Control API Reference, `DesiredState` of `CreateResource`, `PatchDocument` of `UpdateResource`.
    const LONGEST: usize = 262_144;
    if length <= LONGEST {
        return Ok(());
    }
    let message = format!(
        "the properties of this {type_name} have {length} characters, and Cloud Control takes at most {LONGEST}"
    );
    Err(Error::new(Code::UnsupportedResourceType, message)
        .hint("keep the long part in a file in S3; for the definition of an API, that is `ApiDefinition.fromAsset`")
        .detail("type", type_name))
}

/// Refuses secrets in identifiers, because these can be seen in records, tags, logs and in AWS itself.
fn check_names(schema: &TypeSchema, desired: &Node) -> Result<()> {
    let Node::Map(properties) = desired else { return Ok(()) };
    let name = schema.name.as_ref().map(|rule| rule.property.as_str());
    let identifiers = schema.primary_identifier.iter().map(schema::PropertyPath::top);
    let naming = name
        .into_iter()
        .chain(identifiers)
        .filter(|property| properties.get(*property).is_some_and(|value| !value.secrets().is_empty()));
    let errors = naming.map(|property| {
        Error::new(
            Code::SecretInIdentifier,
            format!("`{property}` names this {}, and holds a secret", schema.type_name),
        )
        .hint("name the resource by something that may be seen")
        .detail("type", schema.type_name.as_str())
        .detail("property", property)
    });
    let mut errors: Vec<Error> = errors.collect();
    errors.dedup();
    Error::all(errors)
}

/// Refuses properties that cdkd cannot set, because Cloud Control does not support the type, and the code for
/// its service does not know them. That code gets no secrets.
pub fn check_service_only(type_name: &str, desired: &Node) -> Result<()> {
    let Node::Map(properties) = desired else { return Ok(()) };
    let is_made_by_cloudformation = single_resource_stack::is_made_by_cloudformation(type_name);
    let has_attributes = cloudformation_only::may_have_attributes(type_name)
        && ATTRIBUTES.iter().any(|name| properties.contains_key(*name));
    if !services::is_only_way(type_name) && !is_made_by_cloudformation && !has_attributes {
        return Ok(());
    }
    let refuse = |property: &str, why: &str, hint: &str| {
        let message = format!("cdkd cannot set `{property}` of this {type_name}, because {why}");
        let error = Error::new(Code::UnsupportedResourceType, message).hint(hint);
        Err(error.detail("type", type_name).detail("property", property))
    };
    if is_made_by_cloudformation || has_attributes {
        // CloudFormation resolves the dynamic references of this account and region, but not in Base64. It would store any other
        // secret.
        let is_stored = |name: &str, secret: &Secret| {
            has_attributes && ["Metadata", "UserData"].contains(&name)
                || *secret != Secret::own(&secret.token)
        };
        let stores = |(name, value): &(&String, &Node)| {
            value.secrets().into_iter().any(|secret| is_stored(name.as_str(), secret))
        };
        return match properties.iter().find(stores) {
            Some((property, _)) => refuse(
                property,
                "CloudFormation would store the secret in it",
                "keep the secret in Secrets Manager in this account and region, and use a dynamic reference to it",
            ),
            None => Ok(()),
        };
    }
    if let Some(property) = services::unknown_property(type_name, &desired.preview()) {
        let hint =
            "check the spelling, or deploy this stack with CloudFormation until a later release knows it";
        return refuse(&property, "it does not know this property", hint);
    }
    let Node::Map(properties) = desired else { return Ok(()) };
    match properties.iter().find(|(_, value)| !value.secrets().is_empty()) {
        Some((property, _)) => refuse(
            property,
            "it contains a secret, which the service would show to everybody who may read the resource",
            "name the secret instead of its value, as environment variables of the type `SECRETS_MANAGER` do",
        ),
        None => Ok(()),
    }
}

/// Returns what carries out the steps of a type, and its schema. Custom resources have no schema, and
/// expanded types need none. For both, the returned schema contains only the name of the type.
///
/// # Errors
/// Returns `UnsupportedResourceType` with the type.
pub fn provisioner(type_name: &str) -> Result<(Provisioner, TypeSchema)> {
    let known = schema::lookup(type_name);
    let bare = || TypeSchema { type_name: type_name.to_owned(), ..TypeSchema::default() };
    if schema::is_expanded(type_name) {
        return Ok((Provisioner::Expansion, bare()));
    }
    if schema::is_custom(type_name) {
        return Ok((Provisioner::Custom, bare()));
    }
    match known {
        Some(schema) if type_name == NESTED => Ok((Provisioner::Nested, schema)),
        Some(schema) if schema.provisionable() => Ok((Provisioner::CloudControl, schema)),
        Some(schema) if services::is_only_way(type_name) => Ok((Provisioner::Service, schema)),
        Some(schema) if single_resource_stack::is_made_by_cloudformation(type_name) => {
            Ok((Provisioner::SingleResourceStack, schema))
        }
        _ => Err(unknown_type(type_name)),
    }
}

/// Returns the error for a type that does not exist.
pub fn unknown_type(type_name: &str) -> Error {
    let message = format!("cdkd cannot provision the type {type_name}");
    let hint = if type_name.starts_with("AWS::Serverless::") {
        "write what the Serverless Application Model makes of it, such as an `AWS::Lambda::Function`"
            .to_owned()
    } else if let Some(near) = nearest(type_name, schema::type_names()) {
        format!("did you mean `{near}`?")
    } else {
        "the registry of this account and region has no such type; check its spelling, or activate it"
            .to_owned()
    };
    Error::new(Code::UnsupportedResourceType, message).hint(hint).detail("type", type_name)
}

/// Refuses resources whose type cannot be provisioned. A resource with a false condition may have any type. Returns the types that
/// only the registry of the account may know, each with the place of a resource.
///
/// # Errors
/// Returns `UnsupportedResourceType` with all of these types and resources at once.
pub fn check_types(
    key: &RecordKey,
    template: &Template,
    conditions: &IndexMap<String, bool>,
) -> Result<BTreeMap<String, TemplateLocation>> {
    let wanted =
        template.resources.iter().filter(|(logical_id, _)| is_wanted(template, conditions, logical_id));
    let mut fine = BTreeMap::new();
    let errors = wanted.filter_map(|(logical_id, resource)| {
        if fine.contains_key(&resource.type_name) {
            return None;
        }
        match provisioner(&resource.type_name) {
            Ok(_) => {
                fine.insert(resource.type_name.clone(), place(key, logical_id));
                None
            }
            Err(error) => Some(error.place(&place(key, logical_id))),
        }
    });
    Error::all(errors.collect())?;
    fine.retain(|type_name, _| !schema::is_listed(type_name) && !schema::is_custom(type_name));
    Ok(fine)
}

/// Decides whether a resource has to change, and how. Only a resource that Cloud Control or its service
/// handles as a whole can need a replacement. All others change in place.
pub fn verdict(
    provisioner: Provisioner,
    schema: &TypeSchema,
    before: &Value,
    desired: &Value,
) -> RequiredChange {
    match provisioner {
        // CloudFormation replaces the resource in its stack, because the instances know the name of that stack, or because a function
        // that a macro has made keeps its name.
        Provisioner::SingleResourceStack
            if single_resource_stack::known_name(&schema.type_name, desired).is_some()
                || desired.get(TRANSFORM).is_some() =>
        {
            in_place(changed(before, desired))
        }
        // CloudFormation cannot change a wait condition.
        Provisioner::SingleResourceStack if schema.type_name == WAIT_CONDITION => {
            match in_place(changed(before, desired)) {
                RequiredChange::Update { changed } => RequiredChange::Replace { because: changed },
                same => same,
            }
        }
        Provisioner::CloudControl | Provisioner::Service | Provisioner::SingleResourceStack => {
            compare_property(schema, before, desired)
        }
        Provisioner::Expansion | Provisioner::Custom => in_place(changed(before, desired)),
        Provisioner::Nested => in_place(changed(&nested::compared(before), &nested::compared(desired))),
    }
}

/// Whether a change may need a new resource, also if only AWS or a handler can tell.
fn may_need_replacement(
    provisioner: Provisioner,
    schema: &TypeSchema,
    row: &Row,
    before: &Value,
    desired: &Value,
) -> bool {
    match change_of_row(verdict(provisioner, schema, before, desired), row) {
        RequiredChange::Same => false,
        RequiredChange::Replace { .. } => true,
        RequiredChange::Update { .. } => {
            // Handlers and CloudFormation decide by themselves.
            matches!(provisioner, Provisioner::Custom | Provisioner::SingleResourceStack)
                || row.is_doubtful()
                || schema.may_replace(before, desired)
        }
    }
}

/// Corrects a [`verdict`] by what only the row says.
pub fn change_of_row(change: RequiredChange, row: &Row) -> RequiredChange {
    let is_hidden = facts(row.resource_type()).hidden_scope(row.properties()).is_some();
    match single_resource_stack::change_of_row(change, row) {
        RequiredChange::Same if row.is_incomplete() || row.is_doubtful() => {
            RequiredChange::Update { changed: Vec::new() }
        }
        // Cloud Control would update another resource of this name (rule P23).
        RequiredChange::Update { changed } if is_hidden => RequiredChange::Replace { because: changed },
        other => other,
    }
}

fn in_place(changed: Vec<String>) -> RequiredChange {
    if changed.is_empty() { RequiredChange::Same } else { RequiredChange::Update { changed } }
}

/// Refuses a replacement whose fixed name does not change (rule P11).
pub fn check_identity(schema: &TypeSchema, row: &Row, desired: &Value, because: &[String]) -> Result<()> {
    let fixed = fixed_identity(schema, row.properties(), desired);
    if fixed.is_empty() {
        return Ok(());
    }
    Err(Error::new(
        Code::CustomNamedResourceReplacement,
        format!(
            "a change of {} replaces this {}, but its {} is fixed, so the new one cannot exist beside the old one",
            because.join(", "),
            schema.type_name,
            fixed.join(" and "),
        ),
    )
    .hint(format!("change {} as well, or take it out of the template so that cdkd names the resource", fixed.join(" or ")))
    .detail("type", schema.type_name.as_str())
    .detail("because", because.to_vec())
    .detail("fixed", fixed))
}

/// Whether the dependencies or policies on record differ from those in the template.
pub fn differs_on_record(row: &Row, resource: &Resource, needs: &[String]) -> bool {
    !row.dependency_ids().eq(needs.iter().map(String::as_str))
        || row.deletion_policy() != resource.deletion_policy
        || row.update_replace_policy() != resource.update_replace_policy
}

/// Returns what happens to the old resource of a replacement. `given` is the `UpdateReplacePolicy` in the
/// template. Without it, the one on record applies, or else CloudFormation's default.
///
/// The policy is that of another resource if the type has changed. CloudFormation refuses that, and so loses nothing.
pub fn replacement_policy(given: Option<DeletionPolicy>, old: &Row, new_type: &str) -> DeletionPolicy {
    if old.resource_type() != new_type {
        return policy_of(old);
    }
    deletion_policy(given.or(old.update_replace_policy()), old.resource_type(), old.properties())
}

/// Returns the deletion policy that applies: `given`, or else CloudFormation's default for the type
/// (rule P12).
fn deletion_policy(given: Option<DeletionPolicy>, type_name: &str, properties: &Value) -> DeletionPolicy {
    let default = || match schema::default_deletion_policy(type_name, properties) {
        schema::DefaultDeletion::Snapshot => DeletionPolicy::Snapshot,
        schema::DefaultDeletion::Delete => DeletionPolicy::Delete,
    };
    let policy = given.unwrap_or_else(default);
    let has_none = facts(type_name)
        .no_snapshot_with
        .iter()
        .any(|name| properties.get(name).is_some_and(|source| !source.is_null()));
    if policy == DeletionPolicy::Snapshot && has_none { DeletionPolicy::Delete } else { policy }
}

/// Plans the deletes of rows that are not `wanted` any more, and all pending deletes. Dependents go first.
pub fn deletes(key: &RecordKey, record: &Record, wanted: impl Fn(&str) -> bool) -> Result<Vec<Step>> {
    deletes_but(key, record, wanted, &Retained::default())
}

/// Like [`deletes`], for what the templates do not have any more. Resources that they list as forgotten stay in AWS.
pub fn deletes_in(tree: &StackTree<'_>, record: &Record) -> Result<Vec<Step>> {
    let listed: Vec<LogicalId> = tree.stacks().flat_map(|(_, stack)| forgotten(&stack.template)).collect();
    let retained = Retained { listed: &listed, all: false };
    deletes_but(&tree.stack("")?.key, record, |id| is_wanted_in(tree, id), &retained)
}

/// The resources that a run leaves in AWS, whatever their policies.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retained<'r> {
    /// The logical ids of some of them. They may be in nested stacks.
    pub listed: &'r [LogicalId],
    /// Whether all stay there. Then also nested stacks leave the record.
    pub all: bool,
}

/// Like [`deletes`], but leaves resources in AWS.
pub(super) fn deletes_but(
    key: &RecordKey,
    record: &Record,
    wanted: impl Fn(&str) -> bool,
    retained: &Retained<'_>,
) -> Result<Vec<Step>> {
    let mut gone: IndexMap<String, (String, Row)> = record
        .ids()
        .filter(|logical_id| !wanted(logical_id))
        .filter_map(|logical_id| {
            Some((logical_id.to_owned(), (logical_id.to_owned(), record.row(logical_id)?)))
        })
        .collect();
    let mut held = HashSet::new();
    for (number, pending) in record.pending_deletes().into_iter().enumerate() {
        // If a row has the physical resource again, it is in use (rules P8, P11).
        if record.rows().any(|(id, row)| pending.is_held_by(id, row)) {
            held.insert(format!("{}#{number}", pending.logical_id));
        }
        gone.insert(format!("{}#{number}", pending.logical_id), (pending.logical_id, pending.row));
    }
    let is_kept = |logical_id: &str| {
        retained.all || retained.listed.iter().any(|kept| kept.as_str() == parts(logical_id).1)
    };
    if !retained.all {
        nested::keep_retained(&mut gone, |id, row| is_kept(id) || !is_deleted(row));
    }
    let needs = Some(nested::before_delete(record, &gone, true));
    let needs = needs.filter(|needs| dependencies_first(needs).is_ok());
    let needs = needs.unwrap_or_else(|| nested::before_delete(record, &gone, false));
    // If the dependencies on record form a circle, the stack can still be deleted, in the reverse order of
    // the record.
    let order = dependencies_first(&needs).unwrap_or_else(|_| needs.keys().cloned().collect());
    let weights = weights(&needs, &order, |_| 1);
    let mut steps = Vec::new();
    for id in order.iter().rev() {
        let Some((logical_id, row)) = gone.get(id) else { continue };
        let kept = is_kept(logical_id);
        let policy = if kept { DeletionPolicy::Retain } else { policy_of(row) };
        let has_left = id != logical_id && row.destination().is_some();
        let operation = if held.contains(id) || has_left && !kept {
            Operation::Note
        } else if kept || !is_deleted(row) {
            Operation::Retain
        } else {
            Operation::Delete
        };
        let (by_type, _) =
            provisioner(row.resource_type()).map_err(|error| error.place(&place(key, logical_id)))?;
        let of_row = (row.resource_type(), &Value::Null);
        let provisioner = single_resource_stack::provisioner(by_type, of_row, Some(row));
        single_resource_stack::check_row(row, operation, &Value::Null)
            .map_err(|error| error.place(&place(key, logical_id)))?;
        steps.push(Step {
            id: id.clone(),
            stack: key_of(key, parts(logical_id).0).stack.to_string(),
            logical_id: logical_id.clone(),
            phase: Phase::CleanUp,
            operation,
            type_name: row.resource_type().to_owned(),
            provisioner,
            identifier: Some(row.physical_id().to_owned()),
            desired: Value::Null,
            before: Some(row.clone()),
            why: Vec::new(),
            repoints: false,
            may_replace: false,
            provider: None,
            exports: Vec::new(),
            is_exposed: false,
            // Dependents go first.
            needs: needs
                .iter()
                .filter(|(_, list)| list.contains(id))
                .map(|(other, _)| other.clone())
                .collect(),
            weight: weights.get(id).copied().unwrap_or(1),
            policy: Some(policy),
        });
    }
    companions::spare_what_stays(&mut steps, record);
    Ok(steps)
}

/// Whether a policy deletes a resource of this type. The data may stay in a last snapshot (rule P12).
pub fn is_deleting(policy: DeletionPolicy, type_name: &str) -> bool {
    policy == DeletionPolicy::Delete || policy == DeletionPolicy::Snapshot && takes_snapshot(type_name)
}

/// Whether the old resource of a replacement is deleted before the new one is created, because the two cannot
/// exist side by side. `given` is the `UpdateReplacePolicy` in the template. A resource that it keeps is never
/// deleted, so AWS may refuse the new one.
pub fn is_deleted_first(given: Option<DeletionPolicy>, old: &Row, new_type: &str) -> bool {
    old.resource_type() == new_type
        && schema::lookup(new_type).is_some_and(|schema| schema.goes_first(old.properties()))
        && is_deleting(replacement_policy(given, old, new_type), new_type)
}

/// Returns the deletion policy that applies to a row.
pub fn policy_of(row: &Row) -> DeletionPolicy {
    if row.is_unfinished() && row.deletion_policy() == Some(DeletionPolicy::RetainExceptOnCreate) {
        // The deploy that creates the resource has failed.
        return DeletionPolicy::Delete;
    }
    deletion_policy(row.deletion_policy(), row.resource_type(), row.properties())
}

/// Whether the policy of a row deletes its resource.
pub fn is_deleted(row: &Row) -> bool {
    is_deleting(policy_of(row), row.resource_type())
}

/// Plans the destroy of a stack, which deletes everything on record except what is retained.
pub fn destroy(key: &RecordKey, record: &Record, retained: &Retained<'_>) -> Result<Plan> {
    let deletes = deletes_but(key, record, |_| false, retained)?;
    Ok(Plan { deletes, ..Plan::new(key) })
}
