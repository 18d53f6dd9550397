//! Finds the values that a template reads from other stacks: exports by `Fn::ImportValue` and outputs by
//! `Fn::GetStackOutput`.
//!
//! Evaluation does not read records itself. The caller uses [`reads`] to find out what a deploy needs, reads
//! that from the records of the other stacks, and passes it to the evaluation as [`Imports`].

use std::fmt;

use indexmap::IndexMap;
use serde_json::Value;

use super::analyzer::{Analyzer, Context};
use super::check::UnknownResources;
use super::graph::analyze_properties;
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::name::{Account, ExportName, RecordKey, RoleArn};
use crate::template::evaluate::{eval, kind};
use crate::template::intrinsic::{Function, get_stack_output, import_value};
use crate::template::syntax::path::Path;
use crate::template::{BoundParameters, Lookups, PseudoParameters, Scope, Template, is_condition_met};
use crate::value::{Node, Reason, Text};

/// An output of another stack that an `Fn::GetStackOutput` reads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OutputRead {
    /// The stack that has the output. It is never the stack that reads (requirement G2).
    pub source: RecordKey,
    pub output: String,
    /// The role that cdkd assumes to read the record. The stack is in the account of this role.
    pub role: Option<RoleArn>,
}

impl OutputRead {
    /// Returns the account that the output is in, if it is not `account`.
    pub fn other_account(&self, account: &str) -> Option<Account> {
        self.role.as_ref().map(RoleArn::account).filter(|other| other.as_str() != account)
    }
}

impl fmt::Display for OutputRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "output `{}` of {}", self.output, self.source)?;
        match &self.role {
            Some(role) => write!(f, " through {role}"),
            None => Ok(()),
        }
    }
}

/// How likely a run is to change a value (requirement E47). The variants are ordered from the most to the least likely, so that an
/// evaluation can treat all values up to a chosen variant as unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeLikelihood {
    /// An update in place may change the value, as it may change the response of a custom resource.
    OnUpdate,
    /// The value changes only if an update turns out to be a replacement.
    OnReplacement,
    /// A change would be unexpected: the value should stay, as the address of a database does.
    Unexpected,
}

/// Provides values of other stacks. Callers implement it with the records that they have read.
///
/// Evaluation uses each value as it is, because only the caller knows whether text of the form
/// `{{resolve:…}}` refers to a secret of the producer or is ordinary text (requirements S6, S15).
pub trait Imports {
    /// Returns the value of an export of the region of the stack (requirement E32).
    fn import(&self, export: &ExportName) -> Result<Node>;

    /// Returns the value of an output.
    fn output(&self, read: &OutputRead) -> Result<Node>;

    /// Returns how likely an earlier stack of this run is to change the export, or `None` if it cannot.
    fn export_change_likelihood(&self, _export: &ExportName) -> Option<ChangeLikelihood> {
        None
    }

    /// Returns how likely an earlier stack of this run is to change the output, or `None` if it cannot.
    fn output_change_likelihood(&self, _read: &OutputRead) -> Option<ChangeLikelihood> {
        None
    }
}

/// Refuses every read. It is used for expressions that may not depend on other stacks.
pub(crate) struct NoImports;

impl Imports for NoImports {
    fn import(&self, export: &ExportName) -> Result<Node> {
        Err(cannot_read_here(import_value::FUNCTION.name, &format!("export `{export}`")))
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        Err(cannot_read_here(get_stack_output::FUNCTION.name, &read.to_string()))
    }
}

fn cannot_read_here(function: &str, target: &str) -> Error {
    Error::new(Code::UnsupportedIntrinsic, format!("`{function}` cannot read the {target} here"))
}

/// The values of other stacks before any record is read. All are unknown strings, because outputs are always
/// strings (requirements T10, E17).
pub(crate) struct UnknownImports;

impl Imports for UnknownImports {
    fn import(&self, export: &ExportName) -> Result<Node> {
        Ok(unknown_string(format!("known after the export `{export}` is read")))
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        Ok(unknown_string(format!("known after the {read} is read")))
    }
}

fn unknown_string(reason: String) -> Node {
    Node::Text(Text::from_unknown(Reason::Other(reason)))
}

/// Everything that the deploy of a template reads from other stacks, with the places in the template that
/// read it. Resources come before outputs, both in template order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TemplateReads {
    /// The exports by name. All of them are in the region of the stack.
    pub exports: IndexMap<ExportName, Vec<TemplateLocation>>,
    pub outputs: IndexMap<OutputRead, Vec<TemplateLocation>>,
}

impl TemplateReads {
    pub fn is_empty(&self) -> bool {
        self.exports.is_empty() && self.outputs.is_empty()
    }

    /// Whether these include all of the `other` reads. The places of the reads are not compared.
    pub fn includes(&self, other: &Self) -> bool {
        other.exports.keys().all(|name| self.exports.contains_key(name))
            && other.outputs.keys().all(|read| self.outputs.contains_key(read))
    }

    /// Adds the reads of another template.
    pub fn extend(&mut self, other: Self) {
        for (name, locations) in other.exports {
            self.exports.entry(name).or_default().extend(locations);
        }
        for (read, locations) in other.outputs {
            self.outputs.entry(read).or_default().extend(locations);
        }
    }

    fn add(&mut self, target: ReadTarget, location: TemplateLocation) {
        let locations = match target {
            ReadTarget::Export(name) => self.exports.entry(name).or_default(),
            ReadTarget::Output(read) => self.outputs.entry(read).or_default(),
        };
        locations.push(location);
    }
}

/// Lists what the deploy of a template reads from other stacks.
///
/// This covers properties and outputs that exist under the given conditions, without the branches of `Fn::If`
/// that are not taken. The list contains more than the evaluation needs only if an `Fn::Sub` declares a
/// variable and does not use it.
///
/// # Errors
/// Returns all errors in arguments of these reads at once; other errors of the template are reported by
/// [`crate::template::check()`]. [`Code::InvalidIntrinsic`] means that an argument has a wrong form, contains a secret
/// or is not known before the deploy (requirement E30), or that a role belongs to another partition (requirement G11).
pub fn reads(
    template: &Template,
    bound: &BoundParameters,
    conditions: &IndexMap<String, bool>,
    pseudo: &PseudoParameters,
) -> Result<TemplateReads> {
    let lookups = Lookups::default();
    let scope = Scope::before_deploy(template, bound, conditions, pseudo, &lookups);
    let mut all_reads = TemplateReads::default();
    let mut errors = Vec::new();
    for call in cross_stack_calls(template, conditions) {
        if let Some(target) = call.target(&scope, &mut errors) {
            all_reads.add(target, call.location);
        }
    }
    Error::all(errors)?;
    Ok(all_reads)
}

/// Finds the calls that read from other stacks and that a deploy evaluates.
pub(super) fn cross_stack_calls<'t>(
    template: &'t Template,
    conditions: &'t IndexMap<String, bool>,
) -> Vec<CrossStackCall<'t>> {
    let mut calls = Vec::new();
    for (logical_id, resource) in template.active_resources(conditions) {
        let location = template.properties_location(logical_id);
        let mut analyzer = Analyzer::new(template, conditions, Context::Value);
        analyze_properties(&mut analyzer, resource, &Path::Root(&location));
        calls.append(&mut analyzer.cross_stack_calls);
    }
    let outputs_location = TemplateLocation::stack(template.stack.as_str()).down("Outputs");
    for (name, output) in &template.outputs {
        if is_condition_met(output.condition.as_deref(), conditions) {
            let mut analyzer = Analyzer::new(template, conditions, Context::Value);
            analyzer.visit_expression(&output.value, &Path::Root(&outputs_location).key(name).key("Value"));
            calls.append(&mut analyzer.cross_stack_calls);
        }
    }
    calls
}

/// A call of `Fn::ImportValue` or `Fn::GetStackOutput` in a template.
pub(crate) struct CrossStackCall<'t> {
    function: &'static Function,
    argument: &'t Value,
    location: TemplateLocation,
}

/// What a [`CrossStackCall`] reads.
pub(crate) enum ReadTarget {
    Export(ExportName),
    Output(OutputRead),
}

impl<'t> CrossStackCall<'t> {
    pub fn new(function: &'static Function, argument: &'t Value, at: &Path<'_>) -> Self {
        Self { function, argument, location: at.location() }
    }

    /// Evaluates the arguments and adds their errors to `errors`.
    pub fn check(&self, scope: &Scope<'_>, errors: &mut Vec<Error>) {
        self.target(scope, errors);
    }

    /// Evaluates the arguments. If they are wrong, this adds the errors to `errors` and returns `None`.
    pub fn target(&self, scope: &Scope<'_>, errors: &mut Vec<Error>) -> Option<ReadTarget> {
        let at = Path::Root(&self.location);
        if self.function.name == import_value::FUNCTION.name {
            match import_value::export_name(self.argument, scope, &at) {
                Ok(name) => Some(ReadTarget::Export(name.into())),
                Err(error) => {
                    errors.push(error);
                    None
                }
            }
        } else {
            get_stack_output::output(self.argument, scope, &at, errors).map(ReadTarget::Output)
        }
    }
}

/// Evaluates an argument that says what to read from another stack. Errors call it `subject`. Returns `None` for
/// `AWS::NoValue`.
///
/// The argument may not depend on resources or on other stacks, not even on values that are already on
/// record. So it is known before anything is deployed (requirement E30), and it is the same in every run.
pub(crate) fn read_argument(
    function: &Function,
    subject: &str,
    expression: &Value,
    context: Context,
    scope: &Scope<'_>,
    at: &Path<'_>,
) -> Result<Option<String>> {
    // The analyzer refuses the references that `context` does not allow. The context is `ReadArgument`, or the stricter
    // `LiteralReadArgument` for the `RoleArn` of an `Fn::GetStackOutput`.
    let mut analyzer = Analyzer::new(scope.template, scope.conditions, context);
    analyzer.visit_expression(expression, at);
    Error::all(analyzer.errors)?;
    let scope = Scope { resources: &UnknownResources, imports: &NoImports, ..*scope };
    let node = eval(expression, &scope, at)?;
    if node == Node::NoValue {
        return Ok(None);
    }
    let Some(text) = node.scalar_text() else {
        return Err(function.error(&format!("needs a string as {subject}, not {}", kind(&node)), at));
    };
    // The error contains neither the reason nor the dynamic reference, because both may reveal something
    // about a secret.
    if text.unknown().is_some() {
        return Err(function.error(&format!("needs {subject} to be known before the deploy"), at));
    }
    match text.as_plain() {
        None => Err(function.error(&format!("cannot take a secret as {subject}"), at)),
        Some("") => Err(function.error(&format!("has an empty string as {subject}"), at)),
        Some(plain) => Ok(Some(plain.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::testing::Stack;
    use serde_json::json;

    fn read(stack: &Stack) -> Result<TemplateReads> {
        reads(&stack.template, &stack.bound, &stack.conditions, &stack.pseudo)
    }

    fn paths(locations: &[TemplateLocation]) -> Vec<String> {
        locations.iter().map(|location| location.path.join(".")).collect()
    }

    #[test]
    fn all_reads_that_a_deploy_evaluates_are_listed_with_their_places() {
        let import = |name: &str| json!({ "Fn::ImportValue": name });
        let stack = Stack::new(json!({
            "Parameters": {"Env": {"Type": "String", "Default": "dev"}},
            "Mappings": {"Names": {"dev": {"Vpc": "net-vpc"}}},
            "Conditions": {"Yes": {"Fn::Equals": ["a", "a"]}, "No": {"Fn::Equals": ["a", "b"]}},
            "Resources": {
                "A": {"DependsOn": "B", "Metadata": {"M": import("in-metadata")}, "Properties": {
                    "P": [{"Fn::Join": ["-", ["x", import("Vpc")]]}],
                    "Q": {"Fn::If": ["Yes", {"Fn::Sub": ["${V}", {"V": import("Sub")}]}, import("not-taken")]},
                    "R": {"Fn::If": ["No", import("not-taken"), import("Vpc")]},
                    "S": {"Fn::Select": [0, {"Fn::Split": ["||", import("List")]}]},
                    "T": {"Fn::GetStackOutput": {"StackName": "Net", "OutputName": {"Fn::Sub": "Vpc${Env}"}}},
                    "U": {"Fn::ImportValue": {"Fn::FindInMap": ["Names", {"Ref": "Env"}, "Vpc"]}},
                    "V": {"Fn::ImportValue": {"Fn::Join": [":", [{"Ref": "AWS::StackName"}, {"Ref": "Env"}]]}},
                    "W": {"Fn::ImportValue": {"Fn::If": ["No", "x", "if"]}},
                }},
                "B": {}, "Off": {"Condition": "No", "Properties": {"P": import("off")}},
            },
            "Outputs": {
                "O": {"Value": {"Fn::Base64": import("Vpc")}},
                "P": {"Value": {"Fn::GetStackOutput": {
                    "StackName": "Net", "OutputName": "Vpcdev", "Region": "EU-WEST-1",
                }}},
                "Q": {"Condition": "No", "Value": import("off")},
            },
        }));
        assert_eq!(stack.check(), Ok(()));
        let found = read(&stack).unwrap();
        assert_eq!(
            found.exports.keys().collect::<Vec<_>>(),
            ["Vpc", "Sub", "List", "net-vpc", "Web:dev", "if"]
        );
        assert_eq!(
            paths(&found.exports["Vpc"]),
            [
                "Resources.A.Properties.P.0.Fn::Join.1.1.Fn::ImportValue",
                "Resources.A.Properties.R.Fn::If.2.Fn::ImportValue",
                "Outputs.O.Value.Fn::Base64.Fn::ImportValue",
            ]
        );
        assert_eq!(found.exports["Vpc"][0].logical_id.as_deref(), Some("A"));
        // Without `Region` and in upper case, the region of the stack is the same region (requirements A15, G2).
        let [(output, locations)] = found.outputs.iter().collect::<Vec<_>>()[..] else {
            panic!("one output")
        };
        assert_eq!(output.to_string(), "output `Vpcdev` of Net (eu-west-1)");
        assert_eq!(locations.len(), 2);
        // Imports do not create dependencies between resources of the stack.
        let needs = crate::template::dependencies(&stack.template, &stack.conditions).unwrap();
        assert_eq!(needs["A"], ["B"]);
        assert!(read(&Stack::new(json!({}))).unwrap().is_empty());
    }

    #[test]
    fn e30_what_depends_on_a_resource_is_refused_with_its_place() {
        let stack = Stack::new(json!({
            "Resources": {"Topic": {}, "R": {"Properties": {
                "P": {"Fn::ImportValue": {"Fn::Sub": "x-${Topic.TopicName}"}},
                "Q": {"Fn::ImportValue": {"Ref": "Topic"}},
                "R": {"Fn::GetStackOutput": {"StackName": {"Ref": "Topic"}, "OutputName": {"Fn::GetAtt": "Topic.X"}}},
            }}},
        }));
        for error in [read(&stack).unwrap_err(), stack.check().unwrap_err()] {
            let all = error.details()["errors"].as_array().unwrap();
            let at: Vec<_> = all.iter().map(|error| error["details"]["path"].as_str().unwrap()).collect();
            assert_eq!(
                at,
                [
                    "Resources.R.Properties.P.Fn::ImportValue.Fn::Sub",
                    "Resources.R.Properties.Q.Fn::ImportValue.Ref",
                    "Resources.R.Properties.R.Fn::GetStackOutput.StackName.Ref",
                    "Resources.R.Properties.R.Fn::GetStackOutput.OutputName.Fn::GetAtt",
                ]
            );
            for error in all {
                assert_eq!(error["code"], "InvalidIntrinsic");
                assert!(error["message"].as_str().unwrap().contains("`Topic`"), "{error}");
            }
        }
    }

    #[test]
    fn names_of_exports_cannot_contain_values_of_other_stacks() {
        for read in [
            json!({"Fn::ImportValue": "X"}),
            json!({"Fn::GetStackOutput": {"StackName": "P", "OutputName": "O"}}),
            json!({"Fn::ImportValue": {"Fn::ImportValue": "X"}}),
        ] {
            let stack = Stack::new(json!({"Outputs": {"O": {"Value": "v", "Export": {"Name": {"Fn::Sub": [
                "${V}", {"V": read},
            ]}}}}}));
            assert_eq!(stack.check().unwrap_err().code(), Code::InvalidIntrinsic);
        }
    }

    #[test]
    fn no_imports_names_what_it_refuses_to_read() {
        let read = OutputRead {
            source: RecordKey::parse("Net", "eu-west-1").unwrap(),
            output: "Vpc".into(),
            role: None,
        };
        let errors = [NoImports.import(&"X".into()).unwrap_err(), NoImports.output(&read).unwrap_err()];
        let messages = errors.each_ref().map(Error::message);
        assert_eq!(
            messages,
            [
                "`Fn::ImportValue` cannot read the export `X` here",
                "`Fn::GetStackOutput` cannot read the output `Vpc` of Net (eu-west-1) here",
            ]
        );
    }
}
