//! Evaluates the properties of a function or a task for `cdkdctl local`. They come from the current template, so that
//! edits take effect without a deploy. A value that only a deploy can tell, such as a generated table name, comes from
//! the stack's state record.
//!
//! For example, a variable has the value `Fn::ImportValue: Orders`. The template and the record of its stack do not
//! tell that value, so it is unknown in `evaluated`. In `properties`, it has the value with which the function was last
//! deployed. If the template imported another export at that time, `edited_variables` names the variable.

use std::collections::BTreeMap;

use serde_json::Value;

use super::app::{App, DeploymentFacts, References};
use super::{field, items};
use crate::address::StackPath;
use crate::assembly::manifests::resource::{DeclaredResource, DeclaredTemplate};
use crate::assets::table::AssetRedirections;
use crate::state::ResourceState;
use crate::template::MovedAssets as _;
use crate::template::partial::unknown;
use crate::value::Node;

/// The evaluated properties of the resource that is run locally.
pub struct Values<'v> {
    pub resource: &'v DeclaredResource,
    /// The properties with which the resource runs: `evaluated`, with the deployed value in the place of each unknown
    /// one. A value that is still not known is [`Node::NoValue`].
    pub properties: Node,
    /// The properties from the current template, with the recorded ids and attributes of the stack's resources. Imports
    /// from other stacks are still unknown here.
    evaluated: Node,
    /// The properties with a marker in place of each reference to a resource. They serve to find the assets of code,
    /// layers and images.
    pub(super) symbolic: Node,
    /// The evaluator that has made `symbolic`.
    pub(super) app: App<'v>,
    facts: &'v DeploymentFacts,
}

impl<'v> Values<'v> {
    pub fn new(resource: &'v DeclaredResource, facts: &'v DeploymentFacts) -> Self {
        let position = resource.template_index;

        // First the template is evaluated with the ids and attributes that the record has.
        let app_with_records = App::new(&resource.templates, facts, References::Recorded);
        let mut evaluated = app_with_records.evaluate(position, resource.properties());
        hide_bootstrap_storage(&mut evaluated, &app_with_records.assets(position));

        // What is still unknown is taken from the properties with which the resource itself was last deployed.
        let (path, logical_id) = resource.id.parts();
        let state = facts.records.get(&path).and_then(|record| record.view(&logical_id));
        let deployed = state.map(ResourceState::parsed_properties);
        let properties = with_deployed_values(&evaluated, deployed.as_ref());

        // A separate evaluation keeps the references to resources as markers, for the search for assets.
        let app = App::new(&resource.templates, facts, References::Symbolic);
        let symbolic = app.evaluate(position, resource.properties());
        Self { resource, properties, evaluated, symbolic, app, facts }
    }

    /// Whether the condition of the resource is false, so that a deploy does not create it.
    pub fn is_switched_off(&self) -> bool {
        let declaration =
            &self.resource.template().document["Resources"][self.resource.id.logical_id().as_str()];
        let condition = declaration["Condition"].as_str();
        condition
            .is_some_and(|condition| self.app.is_condition_false(self.resource.template_index, condition))
    }

    /// Returns the variables whose deployed values may be out of date, because the template now takes them from another source, such
    /// as another export. `deployed` has the templates of the last deploy by their paths.
    ///
    /// The client only warns of these variables. They still get their deployed values.
    pub fn edited_variables(&self, deployed: &BTreeMap<StackPath, Value>) -> Vec<String> {
        // Build the app as it was deployed. Only the templates of the resource's own stack are exchanged.
        let own_template = self.resource.template();
        let mut deployed_templates = self.resource.templates.to_vec();
        for template in deployed_templates.iter_mut().filter(|template| template.stack == own_template.stack)
        {
            template.document = deployed.get(&template.path).cloned().unwrap_or_default();
        }

        let current_sources = self.variable_sources(&self.resource.templates);
        let deployed_sources = self.variable_sources(&deployed_templates);

        let mut edited = Vec::new();
        for (name, value) in variables(&self.evaluated) {
            // Only a variable that the template leaves unknown gets its deployed value.
            let uses_deployed_value = value.unknown().is_some();
            if uses_deployed_value
                && let Some(deployed_source) = deployed_sources.get(&name)
                && current_sources.get(&name) != Some(deployed_source)
            {
                edited.push(name);
            }
        }
        edited
    }

    /// Returns for each variable a description of where these templates take its value from.
    fn variable_sources(&self, templates: &[DeclaredTemplate]) -> BTreeMap<String, Node> {
        let position = self.resource.template_index;
        let properties =
            &templates[position].document["Resources"][self.resource.id.logical_id().as_str()]["Properties"];
        let described = App::new(templates, self.facts, References::Described).evaluate(position, properties);
        let written = Node::literal(properties);

        // Each variable first gets its expression as the template writes it. A description such as `(export Orders)`
        // then replaces the expression. If the evaluation has failed, the written expression stays, and is compared
        // instead.
        let mut sources = BTreeMap::new();
        for (name, source) in variables(&written).into_iter().chain(variables(&described)) {
            if !is_failed_evaluation(source) {
                sources.insert(name, source.clone());
            }
        }
        sources
    }
}

/// Whether a value is the unknown one that a failed evaluation returns. Other unknown values say where they come from,
/// such as the name of an SSM parameter, and can be compared.
fn is_failed_evaluation(value: &Node) -> bool {
    let failed_evaluation = unknown();
    // The method `unknown` returns the reason why a value is unknown.
    value.unknown() == failed_evaluation.unknown()
}

/// Marks every string that names the storage of `cdk bootstrap` as unknown. For example, a variable has the bucket of
/// an asset. A deploy redirects the asset to cdkd's own bucket, so only the deployed value says where the asset is.
fn hide_bootstrap_storage(value: &mut Node, assets: &AssetRedirections) {
    match value {
        Node::Map(fields) => fields.values_mut().for_each(|field| hide_bootstrap_storage(field, assets)),
        Node::List(items) => items.iter_mut().for_each(|item| hide_bootstrap_storage(item, assets)),
        // `repointed` returns a value only if it has found an old location to replace.
        _ if assets.repointed(&value.preview()).is_some() => *value = unknown(),
        _ => {}
    }
}

/// Replaces unknown values with the deployed ones. An unknown value without a deployed one becomes `Node::NoValue`.
fn with_deployed_values(evaluated: &Node, deployed: Option<&Node>) -> Node {
    match evaluated {
        Node::Map(fields) => {
            let merged = fields.iter().map(|(name, value)| {
                let deployed_field = deployed.map(|deployed| field(deployed, name));
                (name.clone(), with_deployed_values(value, deployed_field))
            });
            Node::Map(merged.collect())
        }
        Node::List(list) => {
            let deployed_list = deployed.map_or_default(items);
            Node::List(list_with_deployed_values(list, deployed_list))
        }
        _ if evaluated.unknown().is_none() => evaluated.clone(),
        _ => match deployed {
            None | Some(Node::Null) => Node::NoValue,
            Some(deployed) => deployed.clone(),
        },
    }
}

/// Applies `with_deployed_values` to the items of a list. An item with a `Name`, such as a container, is matched with
/// the deployed item of that name. Any other item is matched by its index, if both lists have the same length.
fn list_with_deployed_values(evaluated: &[Node], deployed: &[Node]) -> Vec<Node> {
    let mut merged = Vec::new();
    for (index, item) in evaluated.iter().enumerate() {
        let deployed_item = match name_of(item) {
            Some(name) => deployed.iter().find(|candidate| name_of(candidate) == Some(name)),
            None if deployed.len() == evaluated.len() => deployed.get(index),
            // After an item was added or removed, a position says nothing.
            None => None,
        };
        merged.push(with_deployed_values(item, deployed_item));
    }
    merged
}

fn name_of(node: &Node) -> Option<&str> {
    field(node, "Name").as_plain()
}

/// Returns the environment variables of a function, or of all containers of a task. A container's variable is named
/// like `PORT of web`.
fn variables(properties: &Node) -> Vec<(String, &Node)> {
    let mut named_values = Vec::new();
    if let Node::Map(declared) = field(field(properties, "Environment"), "Variables") {
        named_values.extend(declared.iter().map(|(name, value)| (name.clone(), value)));
    }
    for container in items(field(properties, "ContainerDefinitions")) {
        let container_name = name_of(container).unwrap_or_default();
        for (list_property, value_field) in [("Environment", "Value"), ("Secrets", "ValueFrom")] {
            for item in items(field(container, list_property)) {
                let variable_name = name_of(item).unwrap_or_default();
                named_values.push((format!("{variable_name} of {container_name}"), field(item, value_field)));
            }
        }
    }
    named_values
}
