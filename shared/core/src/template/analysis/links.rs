//! Finds out which stacks a template refers to, before any record is read. This decides the order in which a
//! run deploys its stacks.

use std::borrow::Cow;
use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde_json::Value;

use super::reads::{ReadTarget, cross_stack_calls};
use crate::error::TemplateLocation;
use crate::json::strings;
use crate::name::{Account, ExportName, RecordKey};
use crate::resource_types::facts;
use crate::template::sections::outputs::evaluate_export_name;
use crate::template::{
    BoundParameters, Lookups, ParameterSources, PseudoParameters, Scope, Template, bind, conditions,
    is_condition_met,
};
use crate::value::{Node, Reason};

/// What a stack exports to other stacks and what it reads from them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Links {
    /// The names of its exports.
    pub exports: BTreeSet<ExportName>,
    /// The names of the exports that it imports. They are in the same region as the stack (requirement E32).
    pub imports: BTreeSet<ExportName>,
    /// The stacks of the same account whose outputs it reads by `Fn::GetStackOutput`.
    pub output_producers: BTreeSet<RecordKey>,
    /// The stacks of other accounts whose outputs it reads.
    pub output_producers_in_other_accounts: BTreeSet<(Account, RecordKey)>,
    /// The names of the SSM parameters that the stack creates. Another stack may have the same name in
    /// `read_parameters`, and then depends on this stack.
    pub created_parameters: BTreeSet<String>,
    /// The names of the SSM parameters that it reads, through parameters of SSM types or through dynamic references.
    pub read_parameters: BTreeSet<String>,
}

/// Returns the links of a template, as far as the parameter values in `sources` allow.
///
/// A parameter may get its value from the record of the last deploy, which is not read yet. That has two effects:
///
/// - An export name or import name that depends on such a parameter is left out.
/// - If a condition depends on such a parameter, the links are collected twice: with all conditions true, and with all
///   false. An unnecessary link only delays a stack, while a missing link may deploy it too early.
///
/// Errors of the template are ignored here, because [`crate::template::check()`] reports them.
pub fn links(template: &Template, sources: &ParameterSources, pseudo: &PseudoParameters) -> Links {
    // If a value is invalid, the links are collected without any parameters.
    let bound = bind(template, &with_unknown_parameters(template, sources)).unwrap_or_default();
    let mut links = Links::default();

    // For a template parameter of a type such as `AWS::SSM::Parameter::Value<String>`, the user gives the name of an
    // SSM parameter. `fetched` has these names. A version may follow the name, as in `/path/name:3`.
    let ssm_names = bound.fetched.values().filter_map(|name| name.split(':').next());
    links.read_parameters.extend(ssm_names.map(str::to_owned));

    // `expand` unrolls the loops of `Fn::ForEach`. It fails if a loop depends on a parameter that only the record has.
    // Then only the links outside of loops are returned.
    let template = &*template.expand(&bound, pseudo).unwrap_or(Cow::Borrowed(template));

    // Dynamic references are searched without evaluating the properties, so they count whatever the conditions are.
    for resource in template.resources.values() {
        links.add_ssm_references(&resource.properties);
    }

    if let Ok(decided_conditions) = conditions(template, &bound, pseudo) {
        links.add_under_conditions(template, &bound, &decided_conditions, pseudo);
    } else {
        // The conditions cannot be decided yet. So links are collected once with all of them true, and once with all of them false.
        for assumed_outcome in [true, false] {
            let assumed_conditions: IndexMap<String, bool> =
                template.conditions.keys().map(|name| (name.clone(), assumed_outcome)).collect();
            links.add_under_conditions(template, &bound, &assumed_conditions, pseudo);
        }
    }
    links
}

/// Returns the sources with an unknown value for each parameter that has no other value, so that `bind` does not refuse
/// the parameter as missing. The unknown values go into `passed`, because no other source can hold a `Node`.
fn with_unknown_parameters(template: &Template, sources: &ParameterSources) -> ParameterSources {
    let mut sources = sources.clone();
    for (name, parameter) in &template.parameters {
        let is_given = [&sources.run, &sources.manifest, &sources.previous]
            .iter()
            .any(|source_values| source_values.contains_key(name));
        if !is_given && parameter.default.is_none() {
            let unknown = Node::Unknown(Reason::Other(format!("parameter `{name}`")));
            sources.passed.entry(name.clone()).or_insert(unknown);
        }
    }
    sources
}

impl Links {
    /// Adds the SSM parameters to which dynamic references point, such as `/app/url` for `{{resolve:ssm:/app/url:3}}`.
    /// References to `ssm-secure` are not included.
    fn add_ssm_references(&mut self, value: &Value) {
        let references = strings(value).flat_map(|text| text.split("{{resolve:ssm:").skip(1));
        let names = references.filter_map(|rest| rest.split([':', '}']).next());
        self.read_parameters.extend(names.map(str::to_owned));
    }

    /// Adds the links that exist under the given conditions.
    fn add_under_conditions(
        &mut self,
        template: &Template,
        bound: &BoundParameters,
        conditions: &IndexMap<String, bool>,
        pseudo: &PseudoParameters,
    ) {
        let lookups = Lookups::default();
        let scope = Scope::before_deploy(template, bound, conditions, pseudo, &lookups);
        self.add_cross_stack_reads(&scope);
        self.add_exports(&scope);
        self.add_created_parameters(&scope);
    }

    /// Adds the exports and the outputs that the stack reads.
    fn add_cross_stack_reads(&mut self, scope: &Scope<'_>) {
        for call in cross_stack_calls(scope.template, scope.conditions) {
            let mut ignored_errors = Vec::new();
            match call.target(scope, &mut ignored_errors) {
                Some(ReadTarget::Export(name)) => {
                    self.imports.insert(name);
                }
                Some(ReadTarget::Output(read)) => {
                    if let Some(account) = read.other_account(&scope.pseudo.account) {
                        self.output_producers_in_other_accounts.insert((account, read.source));
                    } else {
                        self.output_producers.insert(read.source);
                    }
                }
                // The arguments are invalid, or their values are not known yet.
                None => {}
            }
        }
    }

    fn add_exports(&mut self, scope: &Scope<'_>) {
        for (name, output) in &scope.template.outputs {
            if is_condition_met(output.condition.as_deref(), scope.conditions)
                && let Some(expression) = &output.export_name
                && let Some(export_name) = evaluate_name(name, expression, scope)
            {
                self.exports.insert(ExportName::from(export_name));
            }
        }
    }

    /// Adds the SSM parameters that the resources of the stack create.
    fn add_created_parameters(&mut self, scope: &Scope<'_>) {
        for (logical_id, resource) in scope.template.active_resources(scope.conditions) {
            // Only a type that creates an SSM parameter has a property for its name.
            let Some(name_property) = facts(&resource.type_name).plan.parameter_name else { continue };
            if let Some(expression) = resource.properties.get(name_property)
                && let Some(parameter_name) = evaluate_name(logical_id, expression, scope)
            {
                self.created_parameters.insert(parameter_name);
            }
        }
    }
}

/// Evaluates the name of an export or of an SSM parameter. Returns `None` unless the name is plain text that is known
/// before the deploy. `owner` is the output or the resource that declares the name.
fn evaluate_name(owner: &str, expression: &Value, scope: &Scope<'_>) -> Option<String> {
    // Errors are ignored, so they need no location.
    let no_location = TemplateLocation::default();
    let text = evaluate_export_name(owner, expression, scope, &no_location).ok()?;
    text.as_plain().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::testing::{pseudo, template};
    use serde_json::json;

    /// Returns the exports, imports and outputs of a stack whose parameter `Given` is `g`.
    fn links_of(document: Value) -> [String; 3] {
        let mut document = document;
        document["Parameters"] = json!({
            "Env": {"Type": "String", "Default": "dev"},
            "Given": {"Type": "String"},
            "Missing": {"Type": "String"},
            "MissingList": {"Type": "CommaDelimitedList"},
            "Password": {"Type": "String", "NoEcho": true},
        });
        let sources =
            ParameterSources { run: [("Given".to_owned(), json!("g"))].into(), ..Default::default() };
        let Links { exports, imports, output_producers: outputs, .. } =
            links(&template(document), &sources, &pseudo());
        let join = |names: BTreeSet<ExportName>| names.into_iter().collect::<Vec<_>>().join(" ");
        [join(exports), join(imports), join(outputs.iter().map(|read| read.to_string().into()).collect())]
    }

    fn importing(argument: &Value) -> Value {
        json!({"Resources": {"R": {"Properties": {"P": {"Fn::ImportValue": argument}}}}})
    }

    #[test]
    fn names_are_evaluated_as_far_as_their_parameters_are_known() {
        let table = [
            (json!("X"), "X"),
            (json!({"Fn::Sub": "${Env}-${Given}-${AWS::Region}"}), "dev-g-eu-west-1"),
            (json!({"Fn::Sub": "${Missing}-x"}), ""),
            (json!({"Ref": "Password"}), ""),
            (json!({"Fn::Select": [0, {"Ref": "MissingList"}]}), ""),
            (json!({"Ref": "R"}), ""),
            (json!({"Ref": "Nothing"}), ""),
            (json!(1), ""),
        ];
        for (argument, expected) in table {
            assert_eq!(links_of(importing(&argument)), ["", expected, ""], "{argument}");
            let output = json!({"Outputs": {"O": {"Value": "v", "Export": {"Name": argument}}}});
            let expected = if argument == json!(1) { "1" } else { expected };
            assert_eq!(links_of(output), [expected, "", ""], "{argument}");
        }
        let read = |argument: Value| {
            links_of(json!({"Outputs": {"O": {"Value": {"Fn::GetStackOutput": argument}}}}))
        };
        let net = json!({"StackName": "Net", "OutputName": "Vpc"});
        assert_eq!(read(net), ["", "", "Net (eu-west-1)"]);
        let abroad =
            json!({"StackName": {"Fn::Sub": "Net-${Env}"}, "OutputName": "Vpc", "Region": "US-EAST-1"});
        assert_eq!(read(abroad), ["", "", "Net-dev (us-east-1)"]);
        let through = |account: &str| {
            let role = format!("arn:aws:iam::{account}:role/reader");
            read(json!({"StackName": "Net", "OutputName": "Vpc", "RoleArn": role}))
        };
        assert_eq!(through("123456789012"), ["", "", "Net (eu-west-1)"]);
        assert_eq!(through("111122223333"), ["", "", ""]);
        // A name that is not known does not hide the other imports.
        let mut both = importing(&json!("X"));
        both["Resources"]["R"]["Properties"]["Q"] = json!({"Fn::ImportValue": {"Ref": "Missing"}});
        assert_eq!(links_of(both), ["", "X", ""]);
    }

    #[test]
    fn ssm_parameters_are_links() {
        let template = template(json!({
            "Parameters": {"Vpc": {"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/net/vpc:3"}},
            "Resources": {"P": {"Type": "AWS::SSM::Parameter", "Properties": {
                "Name": {"Fn::Sub": "/${AWS::Region}/p"}, "Value": "a {{resolve:ssm:/net/zone:2}}",
            }}},
        }));
        let found = links(&template, &ParameterSources::default(), &pseudo());
        assert_eq!(found.created_parameters, ["/eu-west-1/p".to_owned()].into());
        assert_eq!(found.read_parameters, ["/net/vpc".to_owned(), "/net/zone".to_owned()].into());
    }

    #[test]
    fn ssm_references_in_loops_are_links() {
        let queue = json!({"Type": "AWS::SQS::Queue", "Properties": {
            "QueueName": {"Fn::Sub": "{{resolve:ssm:/names/${Name}:1}}"},
        }});
        let template = template(json!({
            "Transform": ["AWS::LanguageExtensions"],
            "Resources": {"Fn::ForEach::Queues": ["Name", ["a", "b"], {"Queue${Name}": queue}]},
        }));
        let found = links(&template, &ParameterSources::default(), &pseudo());
        assert_eq!(found.read_parameters, ["/names/a".to_owned(), "/names/b".to_owned()].into());
    }

    #[test]
    fn links_that_may_exist_are_returned_and_links_that_do_not_exist_are_not() {
        let under = |condition: Value| {
            links_of(json!({
                "Conditions": {"Is": condition},
                "Resources": {
                    "A": {"Properties": {"P": {"Fn::If": ["Is", {"Fn::ImportValue": "yes"}, {"Fn::ImportValue": "no"}]}}},
                    "B": {"Condition": "Is", "Properties": {"P": {"Fn::ImportValue": "in"}}},
                },
                "Outputs": {"O": {"Condition": "Is", "Value": "v", "Export": {"Name": "out"}}},
            }))
        };
        assert_eq!(under(json!({"Fn::Equals": [{"Ref": "Env"}, "dev"]})), ["out", "in yes", ""]);
        assert_eq!(under(json!({"Fn::Equals": [{"Ref": "Env"}, "prod"]})), ["", "no", ""]);
        assert_eq!(under(json!({"Fn::Equals": [{"Ref": "Missing"}, "prod"]})), ["out", "in no yes", ""]);
    }
}
