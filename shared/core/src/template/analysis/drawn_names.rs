//! Finds the values of custom resources that other resources use as names or credentials.
//!
//! A handler may *draw* a new random value whenever it is asked to create its resource. For example, a bucket has
//! `"BucketName": {"Fn::GetAtt": ["Suffix", "Name"]}`. If the custom resource `Suffix` is created a second time, the
//! name may change, and CloudFormation would replace the bucket. Such a value is called a *drawn name*, even if it is a
//! password. A template does not show whether a handler really draws, so nearly every custom resource counts.
//!
//! The search has two callers:
//!
//! - A release hands a stack to CloudFormation, which creates the custom resources a second time. The checks of the
//!   release look for drawn names first.
//! - An adoption leaves the custom resources with drawn names in the CloudFormation stack until they change.
//!
//! The search starts at create-only properties, at credentials, and at outputs that other stacks read. From there it
//! follows references back to custom resources, also through nested stacks and exports.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::address::{nested_name, split_parent};
use crate::resource_types::{CFN_JSON, companion, is_second_create_harmless};
use crate::schema::{self, PropertyPath};
use crate::secrets::chance::names_credential;
use crate::state::tree::NESTED;
use crate::template::syntax::sub;
use crate::template::syntax::sub::SubPart;

/// Templates by the names of their stacks. A nested stack is called `Parent~LogicalId`.
pub type Templates<'t> = BTreeMap<String, &'t Value>;

/// A value of a custom resource on which a credential or a create-only property depends. A value in an output counts
/// too, if a stack reads that output whose template cannot be searched (a [`ForeignRead`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrawnName {
    pub source: Source,
    /// What a newly drawn value would do, as the end of a sentence, such as "would overwrite `Password` of `User`".
    pub consequence: String,
    /// Whether the drawn value becomes a credential, such as the `MasterUserPassword` of a database.
    pub is_secret: bool,
}

/// An export or output that is read by a stack whose template is not among the [`Templates`].
pub enum ForeignRead {
    Export(String),
    Output { stack: String, name: String },
}

/// The target of a `Ref`, which has no `attribute`, or of an `Fn::GetAtt`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    pub stack: String,
    pub logical_id: String,
    pub attribute: Option<String>,
}

/// Returns each drawn value once, with the first use that is found.
///
/// `must_stay` gets a stack and a logical id, and says whether that resource has to stay the same. For example, a
/// resource that a release creates again anyway may as well get a new name. The search starts only at the properties of
/// the resources that must stay, and at the `foreign_reads`.
pub fn find(
    templates: &Templates<'_>,
    foreign_reads: &[ForeignRead],
    must_stay: &dyn Fn(&str, &str) -> bool,
) -> Vec<DrawnName> {
    let mut search = Search::new(templates);
    let mut drawn_names = Vec::new();

    for (stack, template) in templates {
        for (logical_id, resource) in entries_of(&template["Resources"]) {
            if must_stay(stack, logical_id) {
                drawn_names.extend(drawn_names_in_resource(&mut search, stack, logical_id, resource));
            }
        }
    }
    for read in foreign_reads {
        drawn_names.extend(drawn_names_in_foreign_read(&mut search, read));
    }
    drawn_names
}

/// Returns the drawn values on which the create-only properties and the credentials of a resource depend.
fn drawn_names_in_resource(
    search: &mut Search<'_>,
    stack: &str,
    logical_id: &str,
    resource: &Value,
) -> Vec<DrawnName> {
    let mut drawn_names = Vec::new();
    // Custom resources are skipped here. `inputs_of_handlers` finds the values that they receive.
    let Some(schema) = resource["Type"].as_str().and_then(schema::lookup) else { return drawn_names };
    if schema::is_custom(&schema.type_name) {
        return drawn_names;
    }

    for path in schema.create_only.iter().chain(&schema.conditional_create_only) {
        search.visit(stack, expression_at(&resource["Properties"], path));
        for source in search.take_found() {
            let consequence = format!("would replace `{logical_id}`, which uses it in {path}");
            drawn_names.push(DrawnName { source, consequence, is_secret: false });
        }
    }

    for (name, expression) in credentials_in(&resource["Properties"]) {
        search.visit(stack, expression);
        for source in search.take_found() {
            let consequence = format!("would overwrite {name} of `{logical_id}`");
            drawn_names.push(DrawnName { source, consequence, is_secret: true });
        }
    }
    drawn_names
}

/// Returns the drawn values on which an export or an output depends that another stack reads.
fn drawn_names_in_foreign_read(search: &mut Search<'_>, read: &ForeignRead) -> Vec<DrawnName> {
    let name = match read {
        ForeignRead::Export(name) => {
            search.visit_export(&Value::from(name.as_str()));
            name
        }
        ForeignRead::Output { stack, name } => {
            search.visit_output(stack, name);
            name
        }
    };

    let mut drawn_names = Vec::new();
    for source in search.take_found() {
        let consequence = format!("would change `{name}`, which other stacks use");
        drawn_names.push(DrawnName { source, consequence, is_secret: false });
    }
    drawn_names
}

/// Returns the properties at any depth whose names point to a credential, such as `MasterUserPassword`, with their
/// expressions. Environment variables are skipped, because they only pass a credential on and do not set it.
fn credentials_in(properties: &Value) -> Vec<(&String, &Value)> {
    if let Value::Array(items) = properties {
        return items.iter().flat_map(credentials_in).collect();
    }

    let mut found = Vec::new();
    for (name, member) in entries_of(properties) {
        if name.starts_with("Environment") {
            continue;
        }
        if names_credential(name) {
            found.push((name, member));
        } else {
            found.extend(credentials_in(member));
        }
    }
    found
}

/// Returns the values of custom resources that other custom resources get as properties. A receiving resource is
/// skipped if a second `Create` request for it is known to be harmless.
///
/// For example, `Token` returns a value with `NoEcho`, and the custom resource `Webhook` has that value as a property.
/// If an adoption leaves `Webhook` in CloudFormation, only CloudFormation can pass the hidden value on. So the adoption
/// leaves `Token` there too.
pub(crate) fn inputs_of_handlers(templates: &Templates<'_>) -> Vec<Source> {
    let mut search = Search::new(templates);

    for (stack, template) in templates {
        for (_, resource) in entries_of(&template["Resources"]) {
            let type_name = resource["Type"].as_str().unwrap_or_default();
            if schema::is_custom(type_name) && !is_second_create_harmless(type_name, &resource["Properties"])
            {
                search.visit(stack, &resource["Properties"]);
            }
        }
    }
    search.found
}

fn entries_of(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Returns the expression at a path. If the path leads into a list or a function call, returns that whole list or call.
fn expression_at<'v>(properties: &'v Value, path: &PropertyPath) -> &'v Value {
    let mut expression = properties;
    for segment in path.segments() {
        let is_call = entries_of(expression).any(|(name, _)| name == "Ref" || name.starts_with("Fn::"));
        if is_call || expression.is_array() {
            break;
        }
        expression = &expression[segment];
    }
    expression
}

/// Follows expressions back to their sources, also through parameters, outputs and exports.
struct Search<'t> {
    templates: &'t Templates<'t>,
    /// The sources that have been visited. The set is never cleared, so each source is reported only for its first use.
    seen_sources: BTreeSet<Source>,
    /// The outputs that have been visited, as pairs of stack name and output name.
    seen_outputs: BTreeSet<(String, String)>,
    /// The values of custom resources that the visits have reached, and that the caller has not taken yet.
    found: Vec<Source>,
}

impl<'t> Search<'t> {
    fn new(templates: &'t Templates<'t>) -> Self {
        Self { templates, seen_sources: BTreeSet::new(), seen_outputs: BTreeSet::new(), found: Vec::new() }
    }

    /// Returns the values of custom resources that the visits have reached since the last call.
    fn take_found(&mut self) -> Vec<Source> {
        std::mem::take(&mut self.found)
    }

    fn template(&self, stack: &str) -> &'t Value {
        self.templates.get(stack).copied().unwrap_or(&Value::Null)
    }

    /// Follows every reference in an expression of the template of `stack`.
    fn visit(&mut self, stack: &str, expression: &Value) {
        for item in expression.as_array().into_iter().flatten() {
            self.visit(stack, item);
        }

        for (key, member) in entries_of(expression) {
            self.visit_call(stack, key, member);
            self.visit(stack, member);
        }
    }

    /// Follows a call to what it refers to. Does nothing if `function` is any other key of an object.
    fn visit_call(&mut self, stack: &str, function: &str, argument: &Value) {
        // The argument of `Fn::GetAtt` and of `Fn::Sub` is a string, or a list that begins with one.
        let first_argument = argument.as_str().or(argument[0].as_str()).unwrap_or_default();
        match function {
            "Ref" => self.visit_source(stack, first_argument),
            "Fn::GetAtt" => match argument[1].as_str() {
                Some(attribute) => self.visit_source(stack, &format!("{first_argument}.{attribute}")),
                None => self.visit_source(stack, first_argument),
            },
            "Fn::Sub" => self.visit_variables(stack, first_argument),
            "Fn::ImportValue" => self.visit_export(argument),
            "Fn::GetStackOutput" => {
                let producer = argument["StackName"].as_str().unwrap_or_default();
                let output = argument["OutputName"].as_str().unwrap_or_default();
                self.visit_output(producer, output);
            }
            _ => {}
        }
    }

    /// Follows the variables in the text of an `Fn::Sub`. `visit` follows the values in its map of variables.
    fn visit_variables(&mut self, stack: &str, text: &str) {
        for part in sub::parts(text) {
            if let SubPart::Variable(name) = part {
                self.visit_source(stack, name);
            }
        }
    }

    /// Visits the outputs that may be exported under the `imported` name. The search evaluates nothing. So if the
    /// import or the export builds its name with a function such as `Fn::Sub`, the names are assumed to match.
    fn visit_export(&mut self, imported: &Value) {
        for (stack, template) in self.templates {
            for (name, output) in entries_of(&template["Outputs"]) {
                let Some(exported) = output["Export"].get("Name") else { continue };
                let is_either_computed = !exported.is_string() || !imported.is_string();
                if is_either_computed || exported == imported {
                    self.visit_output(stack, name);
                }
            }
        }
    }

    fn visit_output(&mut self, stack: &str, name: &str) {
        if self.seen_outputs.insert((stack.to_owned(), name.to_owned())) {
            self.visit(stack, &self.template(stack)["Outputs"][name]["Value"]);
        }
    }

    /// Follows a reference to a resource or a parameter. `name` is `LogicalId` or `LogicalId.Attribute`.
    fn visit_source(&mut self, stack: &str, name: &str) {
        let (logical_id, attribute) = match name.split_once('.') {
            Some((logical_id, attribute)) => (logical_id, Some(attribute)),
            None => (name, None),
        };
        let source = Source {
            stack: stack.to_owned(),
            logical_id: logical_id.to_owned(),
            attribute: attribute.map(str::to_owned),
        };
        if !self.seen_sources.insert(source.clone()) {
            return;
        }

        let resource = &self.template(stack)["Resources"][logical_id];
        let attribute = attribute.unwrap_or_default();
        match resource["Type"].as_str() {
            // The template has no such resource, so the name is that of a parameter.
            None => self.visit_parameter(stack, logical_id),
            Some(NESTED) => {
                self.visit_output(&nested_name(stack, logical_id), attribute.trim_start_matches("Outputs."));
            }
            Some(type_name) if schema::is_custom(type_name) => {
                // `CfnJson` only repeats its properties, and so do companions, such as the custom resource that empties
                // a bucket. Neither draws a value. But the properties of any custom resource may come from another
                // custom resource, so the search goes on.
                let may_draw_values = type_name != CFN_JSON && companion(type_name).is_none();
                if may_draw_values {
                    self.found.push(source);
                }
                self.visit(stack, &resource["Properties"]);
            }
            // An attribute may repeat a property, as the `Value` of an `AWS::SSM::Parameter` does. For a `Ref`,
            // `attribute` is empty and names no property, so the search ends here.
            Some(_) => self.visit(stack, &resource["Properties"][attribute]),
        }
    }

    /// Follows a parameter of a nested stack to the value that the parent passes. A root stack has no parent whose
    /// template could be searched, so the search ends there.
    fn visit_parameter(&mut self, stack: &str, parameter: &str) {
        let Some((parent, id_in_parent)) = split_parent(stack) else { return };
        let passed_parameters = &self.template(parent)["Resources"][id_in_parent]["Properties"]["Parameters"];
        self.visit(parent, &passed_parameters[parameter]);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn sources(templates: &[(&str, &Value)]) -> Vec<String> {
        let templates = templates.iter().map(|(name, template)| ((*name).to_owned(), *template)).collect();
        let found = find(&templates, &[], &|_, _| true).into_iter();
        found.map(|name| nested_name(&name.source.stack, &name.source.logical_id)).collect()
    }

    fn table(property: &str, value: &Value) -> Value {
        json!({ "Type": "AWS::DynamoDB::Table", "Properties": { property: value } })
    }

    #[test]
    fn a_value_counts_if_it_reaches_a_create_only_property() {
        for (property, value, expected) in [
            ("TableName", json!({ "Ref": "Dice" }), &["App~Dice"][..]),
            ("TableName", json!({ "Fn::Sub": ["t-${Dice.Name}", {}] }), &["App~Dice"]),
            ("TableName", json!({ "Fn::GetAtt": ["Setting", "Value"] }), &["App~Dice"]),
            ("TableName", json!({ "Fn::GetAtt": "Chained.Name" }), &["App~Chained", "App~Dice"]),
            ("TableName", json!({ "Fn::GetAtt": ["Logs", "LogGroupName"] }), &[]),
            ("TableClass", json!({ "Ref": "Dice" }), &[]),
        ] {
            let template = json!({ "Resources": {
                "Dice": { "Type": "Custom::Dice" },
                "Chained": { "Type": "Custom::Dice", "Properties": { "Seed": { "Ref": "Dice" } } },
                "Setting": { "Type": "AWS::SSM::Parameter", "Properties": { "Value": { "Ref": "Dice" } } },
                "Logs": { "Type": "Custom::LogRetention" },
                "Table": table(property, &value),
            } });
            assert_eq!(sources(&[("App", &template)]), expected, "{value}");
        }
    }

    #[test]
    fn a_value_is_followed_through_nested_stacks_and_exports() {
        let inner = json!({
            "Resources": { "Dice": { "Type": "Custom::Dice" } }, "Outputs": { "Name": { "Value": { "Ref": "Dice" } } },
        });
        let producer = json!({
            "Resources": { "Inner": { "Type": NESTED } },
            "Outputs": { "Name": { "Value": { "Fn::GetAtt": ["Inner", "Outputs.Name"] }, "Export": { "Name": "name" } } },
        });
        let parameters = json!({ "Parameters": { "Name": { "Fn::ImportValue": "name" } } });
        let consumer = json!({ "Resources": { "Data": { "Type": NESTED, "Properties": parameters } } });
        let data = json!({ "Resources": { "Table": table("TableName", &json!({ "Ref": "Name" })) } });

        let found = sources(&[("P", &producer), ("P~Inner", &inner), ("C", &consumer), ("C~Data", &data)]);
        assert_eq!(found, ["P~Inner~Dice"]);
    }
}
