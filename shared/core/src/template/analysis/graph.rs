//! Finds the dependencies between the resources of a template.
//!
//! `dependencies` returns them. `check.rs` fills a `Graph` of its own while it checks the resources, to find cycles.

use indexmap::IndexMap;

use super::analyzer::{Analyzer, Context};
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::graph::{Cycle, topological_order};
use crate::name::LogicalId;
use crate::template::syntax::path::Path;
use crate::template::{Resource, Template, is_condition_met};

/// Returns the dependencies of each resource whose condition is true. Resources and dependencies are in
/// template order.
///
/// A resource depends on the resources that its properties refer to, without the branches of `Fn::If` that
/// are not taken (requirement T2), and on those in its `DependsOn` whose condition is true (requirement T13).
///
/// # Errors
/// Returns [`Code::CircularDependency`], which names the cycle. Names that the template does not have are
/// skipped, because [`crate::template::check()`] refuses them.
pub fn dependencies(
    template: &Template,
    conditions: &IndexMap<String, bool>,
) -> Result<IndexMap<LogicalId, Vec<LogicalId>>> {
    let mut graph = Graph::default();
    for (logical_id, resource) in template.active_resources(conditions) {
        let location = template.properties_location(logical_id);
        let mut analyzer = Analyzer::new(template, conditions, Context::Value);
        analyze_properties(&mut analyzer, resource, &Path::Root(&location));
        graph.add(template, conditions, logical_id, &analyzer.references);
    }
    if let Some(error) = graph.cycle_error(template) {
        return Err(error);
    }

    let mut by_resource = IndexMap::new();
    for (logical_id, positions) in graph.edges {
        let mut prerequisites = Vec::new();
        for position in positions {
            if let Some((prerequisite, _)) = template.resources.get_index(position) {
                prerequisites.push(prerequisite.clone());
            }
        }
        by_resource.insert(logical_id.to_owned(), prerequisites);
    }
    Ok(by_resource)
}

/// The dependency graph of the resources whose condition is true.
#[derive(Default)]
pub(crate) struct Graph<'t> {
    /// The dependencies by logical id, as positions of resources in the template.
    edges: IndexMap<&'t LogicalId, Vec<usize>>,
}

impl<'t> Graph<'t> {
    /// Adds a resource with the logical ids that its properties refer to and those in its `DependsOn`.
    pub fn add(
        &mut self,
        template: &Template,
        conditions: &IndexMap<String, bool>,
        logical_id: &'t LogicalId,
        references: &[&LogicalId],
    ) {
        let mut positions = Vec::new();
        // The analyzer has already left out the references to resources whose condition is false.
        for target in references {
            positions.extend(template.resources.get_index_of(target.as_str()));
        }
        if let Some(resource) = template.resources.get(logical_id) {
            for target in &resource.depends_on {
                if is_declared_and_active(template, conditions, target) {
                    positions.extend(template.resources.get_index_of(target.as_str()));
                }
            }
        }

        positions.sort_unstable();
        positions.dedup();
        self.edges.insert(logical_id, positions);
    }

    /// Returns an error that names a circular dependency, if there is one.
    pub(crate) fn cycle_error(&self, template: &'t Template) -> Option<Error> {
        let logical_ids: Vec<&LogicalId> = template.resources.keys().collect();
        let dependencies_by_position: Vec<Vec<usize>> =
            logical_ids.iter().map(|id| self.edges.get(id).cloned().unwrap_or_default()).collect();
        let Cycle(positions) = topological_order(&dependencies_by_position).err()?;

        let cycle: Vec<&str> = positions.into_iter().map(|position| logical_ids[position].as_str()).collect();
        let mut location = TemplateLocation::stack(template.stack.as_str());
        if let Some(first_resource) = cycle.first() {
            location = location.at(*first_resource);
        }
        let message = format!("resources depend on each other in a cycle: {}", cycle.join(" → "));
        Some(
            Error::new(Code::CircularDependency, message)
                .hint("remove one of the references to break the cycle")
                .detail("circle", cycle)
                .location(&location),
        )
    }
}

/// Analyzes all properties of a resource. A resource whose only property is called `Ref` is not mistaken for
/// a function call.
pub(super) fn analyze_properties<'t>(analyzer: &mut Analyzer<'t>, resource: &'t Resource, at: &Path<'_>) {
    match resource.properties.as_object() {
        Some(map) => analyzer.visit_map(map, at),
        None => analyzer.visit_expression(&resource.properties, at),
    }
}

fn is_declared_and_active(
    template: &Template,
    conditions: &IndexMap<String, bool>,
    logical_id: &str,
) -> bool {
    template
        .resources
        .get(logical_id)
        .is_some_and(|resource| is_condition_met(resource.condition.as_deref(), conditions))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::testing::{Stack, template};
    use serde_json::{Value, json};

    /// Returns the dependencies of resource `R`. The template also has the resources `A`, `B` and `C`, the
    /// resource `Off`, whose condition is false, and the parameter `P`.
    fn dependencies_of(resource: &Value) -> Vec<LogicalId> {
        let stack = Stack::new(json!({
            "Parameters": {"P": {"Type": "String", "Default": "x"}},
            "Mappings": {"B": {"x": {"A": "y"}}},
            "Conditions": {"Yes": {"Fn::Equals": ["a", "a"]}, "No": {"Fn::Equals": ["a", "b"]}},
            "Resources": {"R": resource, "A": {}, "B": {}, "C": {}, "Off": {"Condition": "No"}},
        }));
        dependencies(&stack.template, &stack.conditions).unwrap()["R"].clone()
    }

    #[test]
    fn t2_references_create_dependencies() {
        let table = [
            (json!({"Ref": "A"}), "A"),
            (json!({"Fn::GetAtt": ["A", "Arn"]}), "A"),
            (json!({"Fn::GetAtt": "A.Arn.Deep"}), "A"),
            (json!({"Fn::Sub": "${C} ${B.Arn} ${P} ${AWS::Region}"}), "B C"),
            (json!({"Fn::Sub": ["${A} ${X}", {"X": {"Ref": "B"}, "A": "no"}]}), "B"),
            (json!({"Fn::Join": ["", ["x", {"Ref": "A"}, {"Fn::Sub": "${B}"}]]}), "A B"),
            (json!({"Fn::Select": [0, {"Fn::Split": ["/", {"Fn::Sub": "${A}"}]}]}), "A"),
            (json!({"Fn::Base64": {"Fn::Join": ["", [{"Ref": "C"}, {"Ref": "A"}, {"Ref": "C"}]]}}), "A C"),
            (json!({"Fn::FindInMap": ["B", {"Ref": "P"}, "A"]}), ""),
            (json!({"Ref": "AWS::StackName"}), ""),
            (json!({"Fn::If": ["Yes", {"Ref": "A"}, {"Ref": "B"}]}), "A"),
            (json!({"Fn::If": ["No", {"Ref": "Off"}, {"Fn::If": ["Yes", {"Ref": "B"}, {"Ref": "C"}]}]}), "B"),
            (json!({"Condition": "A", "Ref": "B"}), ""),
        ];
        for (expression, expected) in table {
            let resource = json!({"Properties": {"List": [{"Deep": expression}]}});
            assert_eq!(dependencies_of(&resource).join(" "), expected, "{expression}");
        }
    }

    #[test]
    fn t1_an_escaped_name_creates_no_dependency() {
        assert_eq!(dependencies_of(&json!({"Properties": {"X": {"Fn::Sub": "${!A} ${B}"}}})), ["B"]);
    }

    #[test]
    fn t13_depends_on_creates_dependencies_on_resources_that_exist() {
        let table = [
            (json!({"DependsOn": "A"}), "A"),
            (json!({"DependsOn": ["C", "A"], "Properties": {"X": {"Ref": "B"}}}), "A B C"),
            (json!({"DependsOn": ["Off", "A"]}), "A"),
            (json!({"DependsOn": ["Nope"]}), ""),
        ];
        for (resource, expected) in table {
            assert_eq!(dependencies_of(&resource).join(" "), expected, "{resource}");
        }
        let stack = Stack::new(json!({
            "Conditions": {"No": {"Fn::Equals": ["a", "b"]}},
            "Resources": {"Off": {"Condition": "No", "DependsOn": "A"}, "A": {}},
        }));
        assert_eq!(
            dependencies(&stack.template, &stack.conditions).unwrap().keys().collect::<Vec<_>>(),
            ["A"]
        );
    }

    #[test]
    fn the_error_names_the_resources_of_a_circular_dependency() {
        let table = [
            (json!({"A": {"Properties": {"X": {"Ref": "A"}}}}), "A → A"),
            (
                json!({
                    "A": {"DependsOn": "B"}, "B": {"Properties": {"X": {"Fn::GetAtt": "C.Arn"}}},
                    "C": {"Properties": {"X": {"Fn::Sub": "${B}"}}},
                }),
                "B → C → B",
            ),
        ];
        for (resources, expected) in table {
            let template = template(json!({ "Resources": resources }));
            let error = dependencies(&template, &IndexMap::new()).unwrap_err();
            assert_eq!(error.code(), Code::CircularDependency);
            assert_eq!(error.message(), format!("resources depend on each other in a cycle: {expected}"));
        }
    }

    #[test]
    fn a_long_chain_of_dependencies_is_accepted() {
        let resources: serde_json::Map<String, Value> = (0..5000)
            .map(|i| (format!("R{i}"), json!({"Type": "T", "DependsOn": format!("R{}", i + 1)})))
            .chain([("R5000".to_owned(), json!({"Type": "T"}))])
            .collect();
        let template = template(json!({ "Resources": resources }));
        assert_eq!(dependencies(&template, &IndexMap::new()).unwrap().len(), 5001);
    }
}
