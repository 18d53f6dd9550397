//! Plans stacks and simulates their deploys: it computes the record that a deploy would write if all calls to
//! AWS succeeded.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeSet;

use cdkd_core::assembly::SelectedStack;
use cdkd_core::assembly::input::StackValues;
use cdkd_core::assets::table::AssetRedirections;
use cdkd_core::name::RecordKey;
use cdkd_core::plan::{self, Plan, Recorded, show};
use cdkd_core::provider;
use cdkd_core::schema::{self, PropertyPath, TypeSchema};
use cdkd_core::secrets::placeholders::SecretPlaceholders;
use cdkd_core::state::tree::parts;
use cdkd_core::state::{Record, ResourceState};
use cdkd_core::template::{
    self, BoundParameters, Imports, Lookup, LookupResult, Lookups, NestedStack, OutputRead, ParameterSources,
    PseudoParameters, Resources, RootStack, StackTree, Template, ValueSources,
};
use cdkd_core::value::Node;
use cdkd_core::{Code, Error, Result};
use indexmap::IndexMap;
use serde_json::{Map, Value, json};

/// Other stacks that have every export and every output.
pub struct AllImports;

impl Imports for AllImports {
    fn import(&self, export: &str) -> Result<Node> {
        Ok(Node::text(format!("export-{export}")))
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        Ok(Node::text(format!("output-{}", read.output)))
    }
}

/// A plan in all of its forms.
pub struct Planned {
    pub plan: Plan,
    /// The plan as JSON.
    pub shown: show::StackView,
    /// The plan as people see it.
    pub text: String,
}

/// A stack with its nested stacks, for which plans and deploys are simulated.
pub struct Paper {
    key: RecordKey,
    template: Template,
    nested: IndexMap<String, NestedStack>,
    pseudo: PseudoParameters,
    parameters: BoundParameters,
    conditions: IndexMap<String, bool>,
    tags: Map<String, Value>,
    assets: AssetRedirections,
    lookups: Lookups,
}

impl Paper {
    /// Creates it from a stack of an assembly. A parameter without a value gets one that its declaration
    /// allows.
    ///
    /// # Errors
    /// Returns the errors of the template and its nested templates.
    pub fn of(stack: &SelectedStack) -> Result<Self> {
        let template = Template::parse(&stack.template, stack.name.as_str())?;
        let mut sources = stack.sources(&StackValues::default());
        for (name, parameter) in &template.parameters {
            if parameter.default.is_none() && !sources.manifest.contains_key(name) {
                let allowed = parameter.allowed_values.as_ref().and_then(|all| all.first().cloned());
                let token = parameter.no_echo.then(|| "{{resolve:secretsmanager:placeholder}}".to_owned());
                let number = parameter.type_name.contains("Number").then(|| "1".to_owned());
                let value = allowed.or(token).or(number).unwrap_or_else(|| "placeholder".to_owned());
                sources.run.insert(name.clone(), Value::String(value));
            }
        }
        let tags = stack.tags.iter().map(|(name, value)| (name.clone(), json!(value))).collect();
        Self::new(&stack.key(), &template, stack.nested_templates()?, stack.pseudo(), &sources, tags)
    }

    /// Creates it from a template.
    ///
    /// # Errors
    /// Returns the errors of the template and its nested templates.
    pub fn new(
        key: &RecordKey,
        template: &Template,
        nested: IndexMap<String, NestedStack>,
        pseudo: PseudoParameters,
        sources: &ParameterSources,
        tags: Map<String, Value>,
    ) -> Result<Self> {
        let mut parameters = template::bind(template, sources)?;
        let lookups = Lookups::default();
        loop {
            parameters.fill(template, &lookups)?;
            if !answer_lookups(&lookups) {
                break;
            }
        }
        let template = template.expand(&parameters, &pseudo)?.into_owned();
        let conditions = template::conditions(&template, &parameters, &pseudo)?;
        let paper = Self {
            key: key.clone(),
            template,
            nested,
            pseudo,
            parameters,
            conditions,
            tags,
            assets: AssetRedirections::default(),
            lookups,
        };
        let tree = paper.tree()?;
        tree.check(ValueSources::nothing())?;
        let types = tree.stacks().map(|(_, it)| plan::check_types(&it.key, &it.template, &it.conditions));
        Error::all(types.filter_map(Result::err).collect())?;
        drop(tree);
        Ok(paper)
    }

    pub fn tree(&self) -> Result<StackTree<'_>> {
        let root = RootStack {
            key: &self.key,
            template: &self.template,
            nested: &self.nested,
            pseudo: &self.pseudo,
            parameters: &self.parameters,
            conditions: &self.conditions,
            tags: &self.tags,
            assets: &self.assets,
            lookups: &self.lookups,
        };
        StackTree::unread(root, |path| format!("{}-{path}", self.pseudo.stack_id))
    }

    /// Plans the deploy of the stack with this record.
    ///
    /// # Errors
    /// Returns the errors with which the plan is refused.
    pub fn plan(&self, record: &Record) -> Result<Planned> {
        let tree = self.tree()?;
        loop {
            let plan = plan::build(&tree, record, &AllImports, &[]);
            if answer_lookups(&self.lookups) {
                continue;
            }
            let plan = plan?;
            let shown = show::view(&plan, &show::Around::default());
            let text = show::text(std::slice::from_ref(&shown));
            return Ok(Planned { plan, shown, text });
        }
    }

    /// Simulates the first deploy and returns its record. Every attribute of a resource is a string.
    ///
    /// # Errors
    /// Returns the errors with which a deploy would fail.
    pub fn deploy(&self) -> Result<Record> {
        let planned = self.plan(&Record::new(&self.key))?;
        let tree = self.tree()?;
        let needs = tree.dependencies()?;
        let mut record = Record::new(&self.key);
        // The attributes of custom resources are not in a schema, so those that the template uses are
        // collected.
        let custom_attributes = RefCell::default();
        for step in &planned.plan.applies {
            let id = &step.logical_id;
            let (_, resource) = tree.resource(id).ok_or_else(|| unexpected_unknown(id))?;
            let mut row = {
                let resources = SimulatedResources { record: &record, custom_attributes: &custom_attributes };
                let known = ValueSources { resources: &resources, imports: &AllImports };
                let node = tree.properties(id, known)?;
                if tree.stack(id).is_ok() {
                    let stack_id = planned.plan.nested.get(id).ok_or_else(|| unexpected_unknown(id))?;
                    let mut row = ResourceState::new(&resource.type_name, stack_id);
                    row.set_properties(node.stored().map_err(|_| unexpected_unknown(id))?);
                    let outputs = tree.attributes(id, known)?.into_iter();
                    let outputs = outputs
                        .map(|(name, value)| Ok((name, value.stored().map_err(|_| unexpected_unknown(id))?)));
                    row.set_attributes(outputs.collect::<Result<_>>()?);
                    row
                } else {
                    let schema = provider::schema_of(&resource.type_name)?;
                    let (body, placeholders) =
                        SecretPlaceholders::of(&node).map_err(|_| unexpected_unknown(id))?;
                    let mut body = plan::with_stack_tags(&schema, body, &tree.tags(parts(id).0, known)?);
                    schema::coerce(&schema, &mut body);
                    let mut row = ResourceState::new(&resource.type_name, &format!("id-of-{id}"));
                    row.set_marked(&body, &placeholders);
                    row.set_attributes(attributes(&schema, id));
                    row
                }
            };
            row.set_dependencies(needs.get(id).map(Vec::as_slice).unwrap_or_default());
            row.set_deletion_policy(resource.deletion_policy);
            row.set_update_replace_policy(resource.update_replace_policy);
            record.put_resource(id, row);
        }
        let resources = SimulatedResources { record: &record, custom_attributes: &custom_attributes };
        for (path, _) in tree.stacks() {
            tree.outputs(path, ValueSources { resources: &resources, imports: &AllImports })?;
        }
        for (id, name) in custom_attributes.into_inner() {
            let Some(mut row) = record.resource(&id) else { continue };
            let mut attributes = row.attributes();
            attributes.insert(name.clone(), Value::String(sample_value(&name, &id)));
            row.set_attributes(attributes);
            record.put_resource(&id, row);
        }
        Ok(record)
    }
}

/// The resources of a record. Custom resources have every attribute.
struct SimulatedResources<'r> {
    record: &'r Record,
    /// The id and the attribute of each use of a custom resource.
    custom_attributes: &'r RefCell<BTreeSet<(String, String)>>,
}

impl Resources for SimulatedResources<'_> {
    fn reference(&self, logical_id: &str) -> Node {
        Recorded(self.record).reference(logical_id)
    }

    fn attribute(&self, logical_id: &str, name: &str) -> Result<Node> {
        let row = self.record.resource(logical_id);
        if row.is_some_and(|row| schema::is_custom(row.resource_type())) {
            self.custom_attributes.borrow_mut().insert((logical_id.to_owned(), name.to_owned()));
            return Ok(Node::text(sample_value(name, logical_id)));
        }
        Recorded(self.record).attribute(logical_id, name)
    }
}

/// Returns a value for an attribute. An ARN has the usual form, because templates may split it.
fn sample_value(name: &str, id: &str) -> String {
    if name.ends_with("Arn") {
        return format!("arn:aws:any:us-east-1:123456789012:{name}/of/{id}");
    }
    format!("{name}-of-{id}")
}

/// Returns the error for a resource with a property that is still unknown when the resource is deployed.
fn unexpected_unknown(id: &str) -> Error {
    Error::new(Code::InternalError, format!("properties of `{id}` are unknown when it is deployed"))
}

/// Answers all open questions about the account. Returns whether there were any.
fn answer_lookups(lookups: &Lookups) -> bool {
    let open = lookups.take_asked();
    let any = !open.is_empty();
    lookups.extend(open.into_iter().map(|lookup| {
        let looked = match &lookup {
            Lookup::Zones(region) => {
                LookupResult::List(["a", "b", "c"].map(|zone| format!("{region}{zone}")).into())
            }
            Lookup::All(name) | Lookup::Attribute { value: name, .. } => {
                LookupResult::List(vec![format!("value-of-{name}")])
            }
            Lookup::Parameter(name) | Lookup::Token(name) => {
                LookupResult::Text(format!("value-of-{name}").replace(['{', '}'], ""))
            }
        };
        (lookup, looked)
    }));
    any
}

/// Returns the properties that AWS sets: all read-only properties, identifiers and names.
fn attributes(schema: &TypeSchema, id: &str) -> Map<String, Value> {
    let mut all = Value::Object(Map::new());
    let name = schema.name.as_ref().map(|rule| PropertyPath::new([rule.property.as_str()]));
    let mut paths: Vec<&PropertyPath> =
        schema.read_only.iter().chain(&schema.primary_identifier).chain(&name).collect();
    // Schemas list an object and its fields. The fields come first, because a property is set only once.
    paths.sort_by_key(|path| Reverse(path.segments().len()));
    for path in paths {
        set_property(&mut all, path, &sample_value(&path.to_string(), id));
    }
    match all {
        Value::Object(map) => map,
        _ => Map::new(),
    }
}

/// Sets a property, unless it exists already or its path leads into a list.
fn set_property(at: &mut Value, path: &PropertyPath, text: &str) {
    let mut here = at;
    for segment in path.segments() {
        if segment == "*" {
            return;
        }
        let Some(map) = here.as_object_mut() else { return };
        here = map.entry(segment.clone()).or_insert_with(|| Value::Object(Map::new()));
    }
    if here.as_object().is_some_and(Map::is_empty) {
        *here = Value::String(text.to_owned());
    }
}
