//! Evaluates the properties of a function or a task for `cdkdctl local`. They come from the current template, so that
//! edits take effect without a deploy. A value that only a deploy can tell, such as a generated table name, comes from
//! the stack's state record.

use std::collections::BTreeMap;

use serde_json::Value;

use super::app::{App, Known, References};
use super::{field, items};
use crate::address::StackPath;
use crate::assembly::manifests::resource::{DeclaredResource, DeclaredTemplate};
use crate::assets::table::AssetRedirections;
use crate::template::MovedAssets as _;
use crate::template::partial::unknown;
use crate::value::Node;

/// The evaluated properties of the resource that is run locally.
pub struct Values<'v> {
    pub resource: &'v DeclaredResource,
    /// The properties. A value that is not known is [`Node::NoValue`].
    pub properties: Node,
    /// The properties as far as the template and the recorded resources tell them.
    evaluated: Node,
    /// The properties with a marker in place of each reference to a resource. They serve to find the assets of code,
    /// layers and images.
    pub(super) symbolic: Node,
    pub(super) app: App<'v>,
    known: &'v Known,
}

impl<'v> Values<'v> {
    pub fn new(resource: &'v DeclaredResource, known: &'v Known) -> Self {
        let position = resource.position;

        // First the template is evaluated with the ids and attributes that the record has.
        let app_with_records = App::new(&resource.templates, known, References::Recorded);
        let mut evaluated = app_with_records.evaluate(position, resource.properties());
        make_old_storage_unknown(&mut evaluated, &app_with_records.assets(position));

        // What is still unknown is taken from the properties with which the resource itself was last deployed.
        let (path, logical_id) = resource.id.parts();
        let state = known.records.get(&path).and_then(|record| record.view(&logical_id));
        let deployed = state.map(crate::state::ResourceState::lifted);
        let properties = with_deployed_values(&evaluated, deployed.as_ref());
        let app = App::new(&resource.templates, known, References::Symbolic);
        let symbolic = app.evaluate(position, resource.properties());
        Self { resource, properties, evaluated, symbolic, app, known }
    }

    /// Whether the condition of the resource is false, so that a deploy does not create it.
    pub fn is_switched_off(&self) -> bool {
        let declaration =
            &self.resource.template().document["Resources"][self.resource.id.logical_id().as_str()];
        let condition = declaration["Condition"].as_str();
        condition.is_some_and(|condition| self.app.is_false(self.resource.position, condition))
    }

    /// Returns the variables whose deployed values may be out of date, because the template now takes them from another source, such
    /// as another export. `deployed` has the templates of the last deploy by their paths.
    pub fn edited_variables(&self, deployed: &BTreeMap<StackPath, Value>) -> Vec<String> {
        let own_template = self.resource.template();
        let mut deployed_templates = self.resource.templates.to_vec();
        for template in deployed_templates.iter_mut().filter(|template| template.stack == own_template.stack)
        {
            template.document = deployed.get(&template.path).cloned().unwrap_or_default();
        }

        let current_sources = self.sources(&self.resource.templates);
        let deployed_sources = self.sources(&deployed_templates);
        let is_edited = |name: &String| {
            deployed_sources.get(name).is_some_and(|source| current_sources.get(name) != Some(source))
        };
        let unresolved =
            variables(&self.evaluated).into_iter().filter(|(_, value)| value.unknown().is_some());
        unresolved.map(|(name, _)| name).filter(is_edited).collect()
    }

    /// Returns for each variable a description of where these templates take its value from.
    fn sources(&self, templates: &[DeclaredTemplate]) -> BTreeMap<String, Node> {
        let position = self.resource.position;
        let properties =
            &templates[position].document["Resources"][self.resource.id.logical_id().as_str()]["Properties"];
        let described = App::new(templates, self.known, References::Described).evaluate(position, properties);
        let mut sources = BTreeMap::new();
        let written = Node::literal(properties);

        // An expression that cannot be evaluated is compared as it is written.
        for (name, source) in variables(&written).into_iter().chain(variables(&described)) {
            // The function `unknown()` returns what a failed evaluation yields, and the method returns why a value is unknown. So this
            // skips the values whose evaluation has failed.
            if source.unknown() != unknown().unknown() {
                sources.insert(name, source.clone());
            }
        }
        sources
    }
}

/// Marks every string that names the storage of `cdk bootstrap` as unknown. A deploy redirects such references, so only
/// the deployed value says where the asset is.
fn make_old_storage_unknown(value: &mut Node, assets: &AssetRedirections) {
    match value {
        Node::Map(fields) => fields.values_mut().for_each(|field| make_old_storage_unknown(field, assets)),
        Node::List(items) => items.iter_mut().for_each(|item| make_old_storage_unknown(item, assets)),
        _ if assets.repointed(&value.preview()).is_some() => *value = unknown(),
        _ => {}
    }
}

/// Replaces unknown values with the deployed ones. List items are matched by their `Name`, or else by index.
fn with_deployed_values(evaluated: &Node, deployed: Option<&Node>) -> Node {
    match evaluated {
        Node::Map(fields) => {
            let merged = fields.iter().map(|(name, value)| {
                (name.clone(), with_deployed_values(value, deployed.map(|deployed| field(deployed, name))))
            });
            Node::Map(merged.collect())
        }
        Node::List(evaluated) => {
            let deployed = deployed.map_or(&[][..], items);
            let merged = evaluated.iter().enumerate().map(|(index, item)| {
                let deployed_item = match field(item, "Name").as_plain() {
                    Some(name) => deployed.iter().find(|other| field(other, "Name").as_plain() == Some(name)),
                    None if deployed.len() == evaluated.len() => deployed.get(index),
                    // After an item was added or removed, a position says nothing.
                    None => None,
                };
                with_deployed_values(item, deployed_item)
            });
            Node::List(merged.collect())
        }
        known if known.unknown().is_none() => known.clone(),
        _ => deployed.filter(|deployed| **deployed != Node::Null).cloned().unwrap_or(Node::NoValue),
    }
}

/// Returns the variables of a function, or those of all containers of a task. Those of a container are named like `PORT of web`.
fn variables(properties: &Node) -> Vec<(String, &Node)> {
    let mut named_values = Vec::new();
    if let Node::Map(declared) = field(field(properties, "Environment"), "Variables") {
        named_values.extend(declared.iter().map(|(name, value)| (name.clone(), value)));
    }
    for container in items(field(properties, "ContainerDefinitions")) {
        for (list_property, value_field) in [("Environment", "Value"), ("Secrets", "ValueFrom")] {
            for item in items(field(container, list_property)) {
                let names =
                    [item, container].map(|named| field(named, "Name").as_plain().unwrap_or_default());
                named_values.push((names.join(" of "), field(item, value_field)));
            }
        }
    }
    named_values
}
