//! Evaluates the template of a stack together with the templates of its nested stacks.
//!
//! Each nested stack has its own template, pseudo parameters and conditions, and gets its parameters from its
//! parent. Resources of the whole tree are identified by the path of their stack and their logical id, such
//! as `Child~Queue` (see [`crate::state::tree`]).
//!
//! If a parent refers to an output of a nested stack, that output is evaluated here. So its value is known as
//! soon as the resources that it depends on exist, even if the nested stack is not completely deployed.
//!
//! A caller builds the tree with [`StackTree::whole`], checks it with [`StackTree::check`], and then asks for
//! dependencies, properties and outputs. The tree keeps no evaluated values. Each call gets [`ValueSources`] with what
//! is known of resources and other stacks at that time.
//!
//! Source: AWS CloudFormation User Guide, "Embed stacks within other stacks".

mod exports;
mod late_names;

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde_json::{Map, Value};

use self::exports::{Export, StackImports};
use super::analysis::check::{UnknownResources, unknown_until_created};
use super::analysis::reads::{TemplateReads, UnknownImports, reads};
use super::{
    BoundParameters, Imports, Lookups, OutputValue, ParameterSources, PseudoParameters, Resource, Resources,
    Scope, Template, bind, check, conditions, dependencies, evaluate, is_condition_met, outputs, properties,
};
use crate::address::{ResourceAddress, StackPath};
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::json;
use crate::name::{ExportName, LogicalId, RecordKey};
use crate::state::tree::NESTED;
use crate::value::{Node, Reason};

/// The template of a nested stack, and the stacks that are nested in it, by logical id.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NestedStack {
    pub template: Template,
    pub nested: IndexMap<LogicalId, NestedStack>,
}

/// Arranges the templates of nested stacks as a tree. Each template comes with its path, and parents come
/// before their children.
pub(crate) fn nest(
    templates: impl IntoIterator<Item = (StackPath, Template)>,
) -> IndexMap<LogicalId, NestedStack> {
    let mut children_of_root: IndexMap<LogicalId, NestedStack> = IndexMap::new();
    for (path, template) in templates {
        let (parent, logical_id) = path.address().parts();
        let mut siblings = &mut children_of_root;
        for segment in parent.segments() {
            siblings = &mut siblings.entry(segment).or_default().nested;
        }
        siblings.insert(logical_id, NestedStack { template, nested: IndexMap::new() });
    }
    children_of_root
}

/// The values of resources and of other stacks that an evaluation of the tree uses.
#[derive(Clone, Copy)]
pub struct ValueSources<'k> {
    /// The resources of the whole tree, by addresses such as `Child~Queue`.
    pub resources: &'k dyn Resources,
    pub imports: &'k dyn Imports,
}

impl<'k> ValueSources<'k> {
    /// Returns the sources before the deploy: values of other stacks come from `imports`, and every resource is
    /// unknown.
    pub fn before(imports: &'k dyn Imports) -> Self {
        Self { resources: &UnknownResources, imports }
    }
}

impl ValueSources<'static> {
    /// The values before any record is read: nothing is known.
    pub fn nothing() -> Self {
        Self { resources: &UnknownResources, imports: &UnknownImports }
    }
}

/// Knows the old and the new locations of *redirected* assets. For example, a template names CDK's bootstrap bucket for
/// the code of a function, but cdkd publishes the code to its own bucket and rewrites the reference.
pub trait MovedAssets {
    /// Refuses a value that still refers to the old location of a redirected asset, where the asset may not
    /// exist. An unknown part of a value is checked when it is known (requirement A28).
    fn check_references(&self, value: &Node, location: &dyn Fn() -> TemplateLocation) -> Result<()>;

    /// Replaces the old locations in a value, such as the recorded `Code` of a function, by the new locations. Returns
    /// `None` if the value has no old location.
    fn repointed(&self, value: &Value) -> Option<Value>;
}

/// The stack that is not nested in another one, with everything that its evaluation needs.
#[derive(Clone, Copy)]
pub struct RootStack<'t> {
    pub key: &'t RecordKey,
    pub template: &'t Template,
    pub nested: &'t IndexMap<LogicalId, NestedStack>,
    pub pseudo: &'t PseudoParameters,
    pub parameters: &'t BoundParameters,
    pub conditions: &'t IndexMap<String, bool>,
    pub tags: &'t Map<String, Value>,
    /// The new locations of redirected assets. No property or output of the tree may refer to an old
    /// location.
    pub assets: &'t dyn MovedAssets,
    /// The facts about the account that were looked up for the whole tree.
    pub lookups: &'t Lookups,
}

/// A stack and its nested stacks.
///
/// To *open* a nested stack is to expand its loops, decide its conditions, and add it to the tree. A nested stack whose
/// own `Condition` is false is never opened.
///
/// `StackTree::whole` opens all of them, by calling [`StackTree::open`] for each parent.
pub struct StackTree<'t> {
    root: RootStack<'t>,
    /// The opened stacks by path. The path of the root is empty.
    stacks: IndexMap<StackPath, OpenedStack<'t>>,
    /// The stack and the output behind each name that the tree exports, for imports within the tree. Only
    /// `StackTree::whole` fills it, and only if there are nested stacks. A name that depends on a resource is
    /// listed as a pattern such as `${Api.ApiId}:Table` (see `late_names`).
    exports: IndexMap<ExportName, Export>,
    /// The number of imports within the tree that are being evaluated right now. The value of an export may import
    /// another export, and `exports.rs` uses this number to detect two exports that import each other.
    import_depth: Cell<usize>,
}

/// One stack of a tree. It is *opened*: its loops are expanded, and its conditions are decided.
pub struct OpenedStack<'t> {
    pub key: RecordKey,
    pub template: Cow<'t, Template>,
    /// The templates of the stacks that are nested directly in this one, even if their condition is false.
    pub nested: &'t IndexMap<LogicalId, NestedStack>,
    pub pseudo: PseudoParameters,
    pub conditions: IndexMap<String, bool>,
}

impl<'t> StackTree<'t> {
    /// Creates a tree that consists of the root alone.
    pub fn new(root: RootStack<'t>) -> Self {
        let stack = OpenedStack {
            key: root.key.clone(),
            template: Cow::Borrowed(root.template),
            nested: root.nested,
            pseudo: root.pseudo.clone(),
            conditions: root.conditions.clone(),
        };
        let stacks = IndexMap::from([(StackPath::ROOT, stack)]);
        Self { root, stacks, exports: IndexMap::new(), import_depth: Cell::default() }
    }

    /// Creates a tree with all nested stacks. `stack_id` returns the `AWS::StackId` of the nested stack at a
    /// path.
    ///
    /// # Errors
    /// Returns the errors of [`StackTree::open`].
    pub fn whole(
        root: RootStack<'t>,
        imports: &dyn Imports,
        stack_id: impl Fn(&StackPath) -> String,
    ) -> Result<Self> {
        let mut tree = Self::new(root);
        let mut paths_to_open = vec![StackPath::ROOT];
        while let Some(path) = paths_to_open.pop() {
            paths_to_open.extend(tree.open(&path, imports, &stack_id)?);
        }

        // A nested stack may import what its sibling exports. The exports are known only now that all stacks are open.
        tree.exports = tree.find_exports();
        // This adds the exports whose names depend on a resource, such as `${Api.ApiId}:Table`.
        tree.link_late_names();
        Ok(tree)
    }

    /// Does the same as `StackTree::whole` for a caller that has not read the records of other stacks: every import
    /// counts as unknown. This is possible because the conditions that decide which nested stacks exist depend
    /// neither on resources nor on other stacks.
    ///
    /// # Errors
    /// Returns the errors of [`StackTree::open`].
    pub fn whole_with_unknown_imports(
        root: RootStack<'t>,
        stack_id: impl Fn(&StackPath) -> String,
    ) -> Result<Self> {
        Self::whole(root, &UnknownImports, stack_id)
    }

    /// Returns the facts about the account that were looked up for the tree.
    pub fn lookups(&self) -> &'t Lookups {
        self.root.lookups
    }

    /// Returns the new locations of redirected assets.
    pub fn assets(&self) -> &'t dyn MovedAssets {
        self.root.assets
    }

    /// Opens the children of the stack at `path`, which must be open itself. The children are the stacks that are
    /// nested directly in it and whose condition is true. Returns their paths.
    ///
    /// The conditions inside of a nested stack are decided here, before any resource is known. So every run
    /// of the same template has the same dependency graph.
    ///
    /// # Errors
    /// Returns the errors of [`bind()`], [`Template::expand`] and [`conditions()`], and
    /// [`Code::InvalidTemplate`] for a nested stack without a template.
    pub fn open(
        &mut self,
        path: &StackPath,
        imports: &dyn Imports,
        stack_id: &dyn Fn(&StackPath) -> String,
    ) -> Result<Vec<StackPath>> {
        let stack = self.stack(path)?;
        let mut opened = Vec::new();
        let mut errors = Vec::new();
        for (logical_id, _) in stack.nested_resources() {
            let child_path = path.child(logical_id);
            match self.open_nested(stack, logical_id, &child_path, imports, stack_id) {
                Ok(nested_stack) => opened.push((child_path, nested_stack)),
                Err(error) => errors.push(error),
            }
        }
        Error::all(errors)?;

        let paths = opened.iter().map(|(path, _)| path.clone()).collect();
        self.stacks.extend(opened);
        Ok(paths)
    }

    /// Expands the loops and decides the conditions of the nested stack at `path`. Its `AWS::CloudFormation::Stack` is
    /// the resource `logical_id` of `parent`.
    fn open_nested(
        &self,
        parent: &OpenedStack<'t>,
        logical_id: &LogicalId,
        path: &StackPath,
        imports: &dyn Imports,
        stack_id: &dyn Fn(&StackPath) -> String,
    ) -> Result<OpenedStack<'t>> {
        let Some(child) = parent.nested.get(logical_id) else {
            return Err(missing_template(&parent.key, logical_id));
        };
        let key = path.record_key(self.root.key);
        let pseudo = PseudoParameters {
            // The key of a nested stack has a name such as `Parent~Child`. Templates build the names of resources
            // from `AWS::StackName`, and a bucket's name, for example, may not contain `~`. So the templates get
            // `Parent-Child` (requirement T11).
            stack_name: key.stack.flattened(),
            stack_id: stack_id(path),
            ..self.root.pseudo.clone()
        };

        let bound = self.bind_nested(path, &child.template, ValueSources::before(imports))?;
        let template = child.template.expand(&bound, &pseudo)?;
        let conditions = conditions(&template, &bound, &pseudo)?;
        Ok(OpenedStack { key, template, nested: &child.nested, pseudo, conditions })
    }

    /// Returns the opened stacks with their paths. Parents come before their children, and the path of the
    /// root is empty.
    pub fn stacks(&self) -> impl Iterator<Item = (&StackPath, &OpenedStack<'t>)> {
        self.stacks.iter()
    }

    /// Returns the opened stack at a path.
    ///
    /// # Errors
    /// Returns [`Code::InternalError`] if there is none.
    pub fn stack(&self, path: &StackPath) -> Result<&OpenedStack<'t>> {
        self.stacks.get(path).ok_or_else(|| {
            Error::new(
                Code::InternalError,
                format!("cdkd did not find the nested stack `{path}` in {}", self.root.key),
            )
        })
    }

    /// Finds a resource and its stack by the address of the resource, such as `Child~Queue`.
    pub fn resource(&self, address: &ResourceAddress) -> Option<(&OpenedStack<'t>, &Resource)> {
        let (path, logical_id) = address.parts();
        let stack = self.stacks.get(&path)?;
        Some((stack, stack.template.resources.get(&logical_id)?))
    }

    /// Returns the addresses of the resources that a resource names in `DependsOn`.
    pub fn depends_on(&self, address: &ResourceAddress) -> Vec<ResourceAddress> {
        let (path, _) = address.parts();
        let Some((_, resource)) = self.resource(address) else { return Vec::new() };
        resource.depends_on.iter().map(|logical_id| path.join(logical_id)).collect()
    }

    /// Returns the parameters of the stack at a path. Those of a nested stack get the values that its parent
    /// passes.
    pub fn parameters(&self, path: &StackPath, sources: ValueSources<'_>) -> Result<BoundParameters> {
        if path.is_root() {
            return Ok(self.root.parameters.clone());
        }
        self.bind_nested(path, &self.stack(path)?.template, sources)
    }

    /// Returns the names of the SSM parameters that do not exist yet, and on which a condition of the tree depends. For
    /// example, an earlier stack of the run creates `/app/stage`, and a condition compares its value with `prod`.
    pub fn unwritten_ssm_parameters_in_conditions(&self) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        let is_any_ssm_parameter_missing = self.root.lookups.lacks_parameters();
        if !is_any_ssm_parameter_missing {
            return Ok(names);
        }

        for (path, stack) in self.stacks() {
            for (parameter, value) in &self.parameters(path, ValueSources::nothing())?.values {
                if let Some(Reason::Unwritten { name }) = value.unknown()
                    && stack.template.has_condition_with(parameter)
                {
                    names.insert(name.clone());
                }
            }
        }
        Ok(names)
    }

    /// Gives the parameters of the nested stack at `path` the values that its parent passes.
    fn bind_nested(
        &self,
        path: &StackPath,
        template: &Template,
        sources: ValueSources<'_>,
    ) -> Result<BoundParameters> {
        let parameters_property = self.property_of_stack_resource(path, "Parameters", sources)?;
        let no_parameters = Node::Map(IndexMap::new());
        let Node::Map(passed) = parameters_property.unwrap_or(no_parameters) else {
            let (parent, logical_id) = path.address().parts();
            let message = format!("the `Parameters` of nested stack `{logical_id}` must be an object");
            let location = TemplateLocation::stack(self.stack(&parent)?.key.stack.as_str()).at(logical_id);
            return Err(Error::new(Code::InvalidTemplate, message).location(&location));
        };
        let mut bound = bind(template, &ParameterSources { passed, ..ParameterSources::default() })?;
        // A parameter of a type `AWS::SSM::Parameter::Value<…>` has only the name of its SSM parameter so far.
        bound.fill_from_ssm(template, self.root.lookups)?;
        Ok(bound)
    }

    /// Evaluates a property of the `AWS::CloudFormation::Stack` resource that stands for the nested stack at
    /// a path.
    fn property_of_stack_resource(
        &self,
        path: &StackPath,
        name: &str,
        sources: ValueSources<'_>,
    ) -> Result<Option<Node>> {
        let (parent, logical_id) = path.address().parts();
        let stack = self.stack(&parent)?;
        let Some(resource) = stack.template.resources.get(&logical_id) else { return Ok(None) };
        let Some(expression) = resource.properties.get(name) else { return Ok(None) };
        let location = stack.template.properties_location(&logical_id).down(name);
        self.scope(&parent, sources, |scope| evaluate(expression, scope, &location)).map(Some)
    }

    /// Calls `work` with the scope of the stack at a path, which is everything that its expressions can refer to.
    pub fn scope<T>(
        &self,
        path: &StackPath,
        sources: ValueSources<'_>,
        work: impl FnOnce(&Scope<'_>) -> Result<T>,
    ) -> Result<T> {
        let stack = self.stack(path)?;
        let parameters = self.parameters(path, sources)?;
        work(&Scope {
            template: &stack.template,
            pseudo: &stack.pseudo,
            parameters: &parameters,
            conditions: &stack.conditions,
            resources: &StackResources { tree: self, path, sources },
            imports: &StackImports { tree: self, path, sources },
            lookups: self.root.lookups,
        })
    }

    /// Evaluates all properties of the resource at an address.
    ///
    /// # Errors
    /// Returns the errors of the expressions, and [`Code::UnrewrittenAssetReference`] for a property that
    /// refers to the old location of an asset.
    pub fn properties(&self, address: &ResourceAddress, sources: ValueSources<'_>) -> Result<Node> {
        let (path, logical_id) = address.parts();
        let (stack, resource) = self.resource(address).ok_or_else(|| {
            Error::new(Code::InternalError, format!("{} has no resource `{address}`", self.root.key))
        })?;
        let properties = self.scope(&path, sources, |scope| properties(&logical_id, resource, scope))?;
        let location = || stack.template.properties_location(&logical_id);
        // The JSON of the template is within the limit on depth, but evaluated expressions can make a value deeper.
        if properties.depth() > json::MAX_DEPTH {
            let message = json::too_deep("the value of `Properties`");
            return Err(Error::new(Code::InvalidTemplate, message).location(&location()));
        }
        self.root.assets.check_references(&properties, &location)?;
        Ok(properties)
    }

    /// Evaluates the outputs of the stack at a path.
    ///
    /// # Errors
    /// Returns the errors of the expressions, and [`Code::UnrewrittenAssetReference`] for an output that
    /// refers to the old location of an asset.
    pub fn outputs(
        &self,
        path: &StackPath,
        sources: ValueSources<'_>,
    ) -> Result<IndexMap<String, OutputValue>> {
        let outputs = self.scope(path, sources, outputs)?;
        let stack = self.stack(path)?.key.stack.as_str();

        let mut errors = Vec::new();
        for (name, output) in &outputs {
            let location = || output_value_location(stack, name);
            if let Err(error) = self.root.assets.check_references(&output.value, &location) {
                errors.push(error);
            }
        }
        Error::all(errors)?;
        Ok(outputs)
    }

    /// Returns the outputs of a nested stack as the attributes of its resource: `Outputs.X`.
    pub fn attributes(&self, path: &StackPath, sources: ValueSources<'_>) -> Result<IndexMap<String, Node>> {
        let outputs = self.outputs(path, sources)?;
        let attribute_name = |name: String| format!("{OUTPUTS_PREFIX}{name}");
        Ok(outputs.into_iter().map(|(name, output)| (attribute_name(name), output.value)).collect())
    }

    /// Returns the tags of the stack at a path. A nested stack has the tags of its parent, except those that
    /// its own resource replaces (requirement T12).
    pub fn tags(&self, path: &StackPath, sources: ValueSources<'_>) -> Result<Map<String, Value>> {
        if path.is_root() {
            return Ok(self.root.tags.clone());
        }
        let mut tags = self.tags(&path.address().stack(), sources)?;
        let Some(tags_property) = self.property_of_stack_resource(path, "Tags", sources)? else {
            return Ok(tags);
        };
        // `preview` converts the property to JSON, with a mark in place of each unknown value. If `Tags` as a whole is
        // unknown, it is no list, and the stack has only the tags of its parent.
        let Value::Array(own_tags) = tags_property.preview() else { return Ok(tags) };
        for tag in &own_tags {
            if let Some(name) = tag["Key"].as_str() {
                tags.insert(name.to_owned(), tag["Value"].clone());
            }
        }
        Ok(tags)
    }

    /// Returns for the address of each resource the addresses of the resources that it depends on.
    ///
    /// Imports within the tree count too. If the nested stack `Api` imports what its sibling `Data` exports, the
    /// parent's resource `Api` depends on its resource `Data`.
    ///
    /// # Errors
    /// Returns [`Code::CircularDependency`] if there is a cycle.
    pub fn dependencies(&self) -> Result<IndexMap<ResourceAddress, Vec<ResourceAddress>>> {
        let mut prerequisites_by_address: IndexMap<ResourceAddress, Vec<ResourceAddress>> = IndexMap::new();
        for (path, stack) in &self.stacks {
            for (logical_id, prerequisites) in dependencies(&stack.template, &stack.conditions)? {
                prerequisites_by_address.insert(
                    path.join(&logical_id),
                    prerequisites.iter().map(|prerequisite| path.join(prerequisite)).collect(),
                );
            }
        }
        for (importer, exporter) in self.dependencies_from_imports()? {
            if let Some(prerequisites) = prerequisites_by_address.get_mut(&importer)
                && !prerequisites.contains(&exporter)
            {
                prerequisites.push(exporter);
            }
        }
        Ok(prerequisites_by_address)
    }

    /// Lists what the stack at a path reads from stacks outside of the tree, by `Fn::ImportValue` and
    /// `Fn::GetStackOutput`. `sources.resources` is ignored, and all resources count as unknown.
    ///
    /// # Errors
    /// Returns the errors of [`reads()`].
    pub fn reads(&self, path: &StackPath, sources: ValueSources<'_>) -> Result<TemplateReads> {
        let stack = self.stack(path)?;
        let bound = self.parameters(path, ValueSources::before(sources.imports))?;
        let mut reads = reads(&stack.template, &bound, &stack.conditions, &stack.pseudo)?;

        // An export of another stack of the tree, such as a sibling, is evaluated here and not read from outside.
        reads.exports.retain(|name, _| self.export_of_other_stack(path, name).is_none());
        Ok(reads)
    }

    /// Checks the templates of all opened stacks. `sources.resources` is ignored, and all resources count as unknown.
    ///
    /// # Errors
    /// Returns the errors of [`check()`] for all stacks at once.
    pub fn check(&self, sources: ValueSources<'_>) -> Result<()> {
        let mut errors = Vec::new();
        for (path, stack) in &self.stacks {
            if let Err(error) = self.check_stack(path, stack, sources.imports) {
                errors.push(error);
            }
        }
        Error::all(errors)
    }

    fn check_stack(&self, path: &StackPath, stack: &OpenedStack<'_>, imports: &dyn Imports) -> Result<()> {
        let bound = self.parameters(path, ValueSources::before(imports))?;
        check(&stack.template, &bound, &stack.conditions, &stack.pseudo, self.root.lookups)
    }

    /// Evaluates the attribute `Outputs.X` of the nested stack at a path.
    fn output_attribute(&self, path: &StackPath, attribute: &str, sources: ValueSources<'_>) -> Result<Node> {
        let Some(stack) = self.stacks.get(path) else {
            // The tree lacks a nested stack whose condition is false, or whose parent has yet to be passed to `open`.
            // Its outputs count as unknown.
            return Ok(unknown_until_created(&path.address(), Some(attribute)));
        };
        // An attribute without the prefix gets the empty name, and so is reported as a missing output.
        let name = attribute.strip_prefix(OUTPUTS_PREFIX).unwrap_or_default();
        match stack.template.outputs.get(name) {
            Some(output) if is_condition_met(output.condition.as_deref(), &stack.conditions) => {
                self.evaluate_output(path, name, &output.value, sources)
            }
            _ => Err(missing_output(path, &stack.template, attribute)),
        }
    }

    /// Evaluates the output `name` of the stack at a path. The value is unknown if the stack is not open. An output
    /// that does not exist, or whose condition is false, is an error.
    ///
    /// Unlike `outputs`, this evaluates no other output and no export name, and does not check references to assets.
    pub fn output_value(&self, path: &StackPath, name: &str, sources: ValueSources<'_>) -> Result<Node> {
        self.output_attribute(path, &format!("{OUTPUTS_PREFIX}{name}"), sources)
    }

    /// Evaluates `value`, the expression of the output `name`. A number or a boolean becomes text, and a list is an
    /// error.
    fn evaluate_output(
        &self,
        path: &StackPath,
        name: &str,
        value: &Value,
        sources: ValueSources<'_>,
    ) -> Result<Node> {
        let stack = self.stack(path)?.key.stack.as_str();
        let location = output_value_location(stack, name);
        let node = self.scope(path, sources, |scope| evaluate(value, scope, &location))?;
        node.scalar_text().map(Node::Text).ok_or_else(|| {
            let message = format!("the value of output `{name}` must be a string");
            Error::new(Code::InvalidTemplate, message).location(&location)
        })
    }
}

/// The beginning of all attributes of a nested stack.
const OUTPUTS_PREFIX: &str = "Outputs.";

impl OpenedStack<'_> {
    /// Returns the resources of this stack that are nested stacks and whose condition is true.
    pub fn nested_resources(&self) -> impl Iterator<Item = (&LogicalId, &Resource)> {
        self.template.active_resources(&self.conditions).filter(|(_, resource)| resource.type_name == NESTED)
    }
}

/// Returns the place of an output's value, for errors.
fn output_value_location(stack: &str, output: &str) -> TemplateLocation {
    TemplateLocation::stack(stack).down("Outputs").down(output).down("Value")
}

/// Returns the error for an `Fn::GetAtt` of an output that the nested stack at `path` does not have.
fn missing_output(path: &StackPath, template: &Template, attribute: &str) -> Error {
    let logical_id = path.address().logical_id();
    let message = format!("nested stack `{logical_id}` has no attribute `{attribute}`");
    let error = Error::new(Code::UnresolvedReference, message).detail("logicalId", logical_id);
    let names: Vec<String> = template.outputs.keys().map(|name| format!("{OUTPUTS_PREFIX}{name}")).collect();
    error.suggest(attribute, names.iter().map(String::as_str))
}

/// Returns the error for a nested stack whose template is not in the cloud assembly.
fn missing_template(key: &RecordKey, logical_id: &LogicalId) -> Error {
    Error::new(
        Code::InvalidTemplate,
        format!("the cloud assembly does not contain the template of nested stack `{logical_id}`, and its `TemplateURL` is not known before the deploy"),
    )
    .hint(
        "build the URL only from parameters, mappings and imports, or use the class `NestedStack` of the \
         CDK")
    .location(&TemplateLocation::stack(key.stack.as_str()).at(logical_id))
}

/// Answers `Ref` and `Fn::GetAtt` in the template of the stack at `path`.
///
/// The template of `Child` asks for `Queue`, and `sources` is asked for `Child~Queue`. If the resource is a nested
/// stack, the tree answers instead: `Ref` is the id of that stack, and `Outputs.X` is evaluated from its template.
struct StackResources<'r, 't> {
    tree: &'r StackTree<'t>,
    path: &'r StackPath,
    sources: ValueSources<'r>,
}

impl StackResources<'_, '_> {
    fn is_nested_stack(&self, logical_id: &str) -> bool {
        let Some(stack) = self.tree.stacks.get(self.path) else { return false };
        stack.template.resources.get(logical_id).is_some_and(|resource| resource.type_name == NESTED)
    }
}

impl Resources for StackResources<'_, '_> {
    fn reference(&self, address: &ResourceAddress) -> Node {
        let address_in_tree = self.path.join(address);
        if !self.is_nested_stack(address) {
            return self.sources.resources.reference(&address_in_tree);
        }
        match self.tree.stacks.get(&address_in_tree.nested_stack()) {
            Some(stack) => Node::text(stack.pseudo.stack_id.as_str()),
            // The nested stack has not been opened, so its id is unknown.
            None => unknown_until_created(&address_in_tree, None),
        }
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        let address_in_tree = self.path.join(address);
        if self.is_nested_stack(address) {
            self.tree.output_attribute(&address_in_tree.nested_stack(), name, self.sources)
        } else {
            self.sources.resources.attribute(&address_in_tree, name)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Published, Recorded, pseudo, template};
    use super::*;
    use crate::assets::table::AssetRedirections;
    use crate::template::analysis::attribute_uses::AttributeUses;
    use serde_json::json;

    /// Owns everything that a tree borrows.
    pub(super) struct Fixture {
        key: RecordKey,
        root: Template,
        nested: IndexMap<LogicalId, NestedStack>,
        bound: BoundParameters,
        conditions: IndexMap<String, bool>,
        pseudo: PseudoParameters,
        tags: Map<String, Value>,
        assets: AssetRedirections,
        lookups: Lookups,
    }

    /// Reads nested stacks from `{logical id: {template, nested}}`.
    fn nested(documents: &Value) -> IndexMap<LogicalId, NestedStack> {
        let all = documents.as_object().cloned().unwrap_or_default();
        all.into_iter()
            .map(|(logical_id, document)| {
                let template = template(document["template"].clone());
                (logical_id.parse().unwrap(), NestedStack { template, nested: nested(&document["nested"]) })
            })
            .collect()
    }

    impl Fixture {
        pub fn new(root: Value, nested_documents: &Value) -> Self {
            let root = template(root);
            let pseudo = pseudo();
            let bound = bind(&root, &ParameterSources::default()).unwrap();
            let conditions = conditions(&root, &bound, &pseudo).unwrap();
            let key = RecordKey::parse("Web", "eu-west-1").unwrap();
            let tags =
                [("team".to_owned(), json!("web")), ("stage".to_owned(), json!("dev"))].into_iter().collect();
            Self {
                key,
                root,
                nested: nested(nested_documents),
                bound,
                conditions,
                pseudo,
                tags,
                assets: AssetRedirections::default(),
                lookups: Lookups::default(),
            }
        }

        pub fn tree(&self) -> Result<StackTree<'_>> {
            let root = RootStack {
                key: &self.key,
                template: &self.root,
                nested: &self.nested,
                pseudo: &self.pseudo,
                parameters: &self.bound,
                conditions: &self.conditions,
                tags: &self.tags,
                assets: &self.assets,
                lookups: &self.lookups,
            };
            StackTree::whole(root, &Published, |path| format!("arn:{path}"))
        }
    }

    pub(super) const ALL: ValueSources<'static> = ValueSources { resources: &Recorded, imports: &Published };

    pub(super) fn child(parameters: &Value) -> Value {
        json!({"Type": NESTED, "Properties": {"TemplateURL": "u", "Parameters": parameters}})
    }

    fn grandchild() -> Value {
        json!({
            "Parameters": {
                "Name": {"Type": "String"},
                "List": {"Type": "CommaDelimitedList", "Default": "x"},
                "Secret": {"Type": "String", "NoEcho": true, "Default": ""},
            },
            "Conditions": {
                "Named": {"Fn::Not": [{"Fn::Equals": [{"Ref": "Name"}, "none"]}]},
                "Never": {"Fn::Equals": ["a", "b"]},
            },
            "Resources": {
                "Queue": {"Condition": "Named", "Properties": {
                    "Q": {"Fn::Sub": "${Name}-${AWS::StackName}-${AWS::StackId}"},
                    "L": {"Ref": "List"},
                    "S": {"Ref": "Secret"},
                }},
                "NewTopic": {},
            },
            "Outputs": {
                "Url": {"Value": {"Ref": "Queue"}}, "Arn": {"Value": {"Fn::GetAtt": "NewTopic.Arn"}},
                "Off": {"Condition": "Never", "Value": "x"},
            },
        })
    }

    /// A stack with a nested stack `Child`, in which `Grand` is nested.
    fn three_levels() -> Fixture {
        Fixture::new(
            json!({
                "Parameters": {"Password": {"Type": "String", "NoEcho": true, "Default": "{{resolve:secretsmanager:s}}"}},
                "Resources": {
                    "Topic": {},
                    "Child": child(&json!({"Arn": {"Fn::GetAtt": "Topic.Arn"}, "Password": {"Ref": "Password"}})),
                    "After": {"Properties": {
                        "Url": {"Fn::GetAtt": ["Child", "Outputs.Url"]}, "Id": {"Ref": "Child"},
                        "New": {"Fn::GetAtt": ["Child", "Outputs.New"]},
                    }},
                },
            }),
            &json!({"Child": {
                "template": {
                    "Parameters": {"Arn": {"Type": "String"}, "Password": {"Type": "String", "NoEcho": true}},
                    "Resources": {
                        "Queue": {"Properties": {"A": {"Ref": "Arn"}}},
                        "Grand": child(&json!({
                            "Name": "n", "List": ["a", {"Ref": "Arn"}], "Secret": {"Ref": "Password"},
                        })),
                    },
                    "Outputs": {
                        "Url": {"Value": {"Fn::Sub": "u/${Grand.Outputs.Url}"}},
                        "New": {"Value": {"Fn::GetAtt": ["Grand", "Outputs.Arn"]}},
                    },
                },
                "nested": {"Grand": {"template": grandchild()}},
            }}),
        )
    }

    #[test]
    fn values_pass_down_as_parameters_and_up_as_outputs() {
        let fixture = three_levels();
        let tree = fixture.tree().unwrap();
        let stored = |id: &str| tree.properties(&id.into(), ALL).unwrap().preview();
        assert_eq!(stored("Child~Queue"), json!({"A": "Topic.Arn"}));
        assert_eq!(
            stored("Child~Grand~Queue"),
            json!({
                "Q": "n-Web-Child-Grand-arn:Child~Grand", "L": ["a", "Topic.Arn"],
                "S": "{{resolve:secretsmanager:s}}",
            })
        );
        assert_eq!(
            stored("After"),
            json!({
                "Url": "u/id-of-Child~Grand~Queue", "Id": "arn:Child",
                "New": "Child~Grand~NewTopic.Arn",
            })
        );
        let attributes = tree.attributes(&"Child".into(), ALL).unwrap();
        assert_eq!(attributes.keys().collect::<Vec<_>>(), ["Outputs.Url", "Outputs.New"]);
        assert_eq!(tree.check(ValueSources::nothing()), Ok(()));
        let needs = tree.dependencies().unwrap();
        assert_eq!(needs["Child"], ["Topic"]);
        assert_eq!(needs["After"], ["Child"]);
        assert!(needs["Child~Grand~Queue"].is_empty());
    }

    #[test]
    fn an_attribute_is_followed_into_the_dynamic_references_of_other_stacks() {
        let joined = |name: Value| json!({"Fn::Join": ["", ["{{resolve:secretsmanager:", name, "}}"]]});
        let fixture = Fixture::new(
            json!({"Resources": {
                "Db": {},
                "Child": child(&json!({
                    "Name": {"Fn::Sub": "${Db.SecretName}"},
                    "Path": {"Fn::GetAtt": ["Db", "Path"]},
                    "Value": {"Fn::GetAtt": ["Db", "Secret"]},
                })),
                "User": {"Properties": {"P": joined(json!({"Fn::GetAtt": ["Child", "Outputs.Out"]}))}},
            }}),
            &json!({"Child": {"template": {
                "Parameters": {"Name": {"Type": "String"}, "Path": {"Type": "String"}, "Value": {"Type": "String"}},
                "Resources": {
                    "Inner": {},
                    "User": {"Properties": {
                        "A": joined(json!({"Ref": "Name"})),
                        "B": {"Fn::Sub": "{{resolve:ssm:${Path}}}"},
                        "C": {"Ref": "Value"},
                    }},
                },
                "Outputs": {"Out": {"Value": {"Fn::GetAtt": "Inner.Arn"}}},
            }}}),
        );
        let tree = fixture.tree().unwrap();
        let table = [
            ("Db", "SecretName", true),
            ("Db", "Path", true),
            ("Db", "Secret", false),
            ("Child~Inner", "Arn", true),
            ("Child~Inner", "Token", false),
        ];
        for (address, attribute, expected) in table {
            let uses = AttributeUses::find(&tree, &address.into(), attribute);
            assert_eq!(uses.is_in_dynamic_reference, expected, "{address}.{attribute}");
        }
    }

    #[test]
    fn s23_the_elements_of_a_passed_list_may_be_secrets() {
        let fixture = Fixture::new(
            json!({"Resources": {"Child": child(&json!({"List": "a, {{resolve:secretsmanager:s}}"}))}}),
            &json!({"Child": {"template": {
                "Parameters": {"List": {"Type": "CommaDelimitedList"}},
                "Resources": {"R": {"Properties": {"P": {"Ref": "List"}}}},
            }}}),
        );
        let tree = fixture.tree().unwrap();
        let bound = tree.parameters(&"Child".into(), ALL).unwrap();
        let Node::List(items) = &bound.values["List"] else { panic!("a list") };
        let secrets: Vec<usize> = items.iter().map(|item| item.secrets().len()).collect();
        assert_eq!(secrets, [0, 1]);
        assert_eq!(bound.stored()["List"], json!(["a", "{{resolve:secretsmanager:s}}"]));
    }

    #[test]
    fn s13_a_secret_is_passed_to_a_nested_stack_as_its_reference() {
        let fixture = three_levels();
        let tree = fixture.tree().unwrap();
        let bound = tree.parameters(&"Child~Grand".into(), ALL).unwrap();
        assert_eq!(bound.values["Secret"].secrets().len(), 1);
        assert_eq!(bound.stored()["Secret"], "{{resolve:secretsmanager:s}}");
        assert_eq!(bound.stored()["List"], json!(["a", "Topic.Arn"]));
    }

    #[test]
    fn t12_nested_stacks_inherit_tags_and_may_replace_them() {
        let mut fixture = three_levels();
        fixture.root.resources["Child"].properties["Tags"] = json!([{"Key": "stage", "Value": "own"}]);
        let tree = fixture.tree().unwrap();
        let tags = Value::Object(tree.tags(&"Child~Grand".into(), ALL).unwrap());
        assert_eq!(tags, json!({"team": "web", "stage": "own"}));
    }

    #[test]
    fn a_nested_stack_whose_condition_is_false_is_not_there() {
        let fixture = Fixture::new(
            json!({
                "Conditions": {"No": {"Fn::Equals": ["a", "b"]}},
                "Resources": {"Child": {"Type": NESTED, "Condition": "No", "Properties": {"TemplateURL": "u"}}},
            }),
            &json!({"Child": {"template": {"Resources": {"Q": {}}}}}),
        );
        let tree = fixture.tree().unwrap();
        assert_eq!(tree.stacks().map(|(path, _)| path).collect::<Vec<_>>(), [""]);
        assert!(tree.resource(&"Child~Q".into()).is_none());
    }

    #[test]
    fn errors_of_nested_stacks_have_a_code_and_a_hint() {
        let with_parameters = |parameters: &Value| {
            Fixture::new(
                json!({"Resources": {"Topic": {}, "Child": child(parameters)}}),
                &json!({"Child": {"template": grandchild()}}),
            )
        };
        let code =
            |parameters: &Value| with_parameters(parameters).tree().err().map(|error| error.code().name());
        assert_eq!(code(&json!({"Name": "n"})), None);
        assert_eq!(code(&json!({})), Some("MissingParameter"));
        assert_eq!(code(&json!({"Name": "n", "Nope": 1})), Some("UnknownParameter"));
        assert_eq!(code(&json!({"Name": "n", "Secret": "plain"})), Some("PlaintextSecretError"));
        // This condition depends on a resource, so it cannot be decided before the deploy.
        assert_eq!(code(&json!({"Name": {"Ref": "Topic"}})), Some("UnresolvedReference"));
        assert_eq!(code(&json!("text")), Some("InvalidTemplate"));

        let without_template = Fixture::new(json!({"Resources": {"Child": child(&json!({}))}}), &json!({}));
        let error = without_template.tree().err().unwrap();
        assert_eq!((error.code(), error.message().contains("`Child`")), (Code::InvalidTemplate, true));

        let fixture = with_parameters(&json!({"Name": "n"}));
        let tree = fixture.tree().unwrap();
        for attribute in ["Outputs.Urk", "Url", "Outputs.Off"] {
            let error = tree.output_attribute(&"Child".into(), attribute, ALL).unwrap_err();
            assert_eq!(error.code(), Code::UnresolvedReference);
        }
        let error = tree.output_attribute(&"Child".into(), "Outputs.Urk", ALL).unwrap_err();
        assert_eq!(error.hint_text(), Some("did you mean `Outputs.Url`?"));
    }
}
