//! Evaluates template expressions for `cdkdctl local`, without deploying anything. All templates of the app are
//! evaluated together, so that a value can be followed through nested stack parameters, outputs and exports.
//!
//! A template is identified by its *position* in the app's list of templates. [`References`] chooses what `Ref` and
//! `Fn::GetAtt` evaluate to, since the resources may not exist. `values.rs` builds one `App` for each choice.
//!
//! For example, a function has the layer `Fn::ImportValue: Shared`, and the template at position 0 exports `Ref: Layer`
//! under that name. The import then evaluates as follows:
//!
//! - With `Symbolic`, it is a *marker*: a text that stands for the resource `Layer` of template 0. The marker leads to
//!   the layer's asset.
//! - With `Recorded`, it is unknown.
//! - With `Described`, it is the text `(export Shared)`.

use std::borrow::Cow;
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde_json::{Map, Value};

use crate::address::{ResourceAddress, StackPath, flatten};
use crate::assembly::manifests::resource::{DeclaredTemplate, SOME_ACCOUNT, SOME_REGION};
use crate::assembly::stacks::selection;
use crate::assets::table::{AssetRedirections, DeployTarget, Storage, keys};
use crate::error::Result;
use crate::name::{Account, ExportName, RecordKey, Region};
use crate::stack_plan::Recorded;
use crate::state::Record;
use crate::template::partial::{evaluate, known_conditions, known_parameters, unknown};
use crate::template::{
    BoundParameters, Imports, Lookups, OutputRead, ParameterSources, PseudoParameters, Resources, Scope,
    Template,
};
use crate::value::{Node, Reason};

/// The prefix of a marker that stands for a resource. The position of its template and its logical id follow, as in
/// `\u{1}resource 0 Layer`. The control character keeps a marker apart from the ordinary texts of a template.
const MARKER_PREFIX: &str = "\u{1}resource ";

/// What is known of an app besides its templates.
#[derive(Default)]
pub struct DeploymentFacts {
    /// The account and the region for environment-agnostic stacks, which have no `env` in the app.
    pub account: Option<String>,
    pub region: Option<String>,
    /// The parameter values of the last deploy, by the name of the stack.
    pub parameters: BTreeMap<String, Map<String, Value>>,
    /// The records of the stack whose resource is evaluated, by the paths of their templates.
    pub records: BTreeMap<StackPath, Record>,
    /// The storage to which a deploy redirects the assets.
    pub storage: Option<Storage>,
}

/// What `Ref`, `Fn::GetAtt` and reads from other stacks evaluate to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum References {
    /// A reference becomes a marker of its resource. This finds, for example, the layer that a function imports from another stack.
    Symbolic,
    /// The resources of the stack have their recorded values, and those of other stacks are unknown.
    Recorded,
    /// A reference becomes a description of its source. Comparing the descriptions for the current and the deployed
    /// template shows whether a variable now has another source. An import is described as `(export Orders)`. A
    /// resource is described by its marker, which here also has the attribute of an `Fn::GetAtt`.
    Described,
}

/// An evaluator for all templates of an app.
pub(super) struct App<'a> {
    pub templates: &'a [DeclaredTemplate],
    facts: &'a DeploymentFacts,
    references: References,
    /// The parsed templates by position, filled on first use. `None` means that a template cannot be parsed.
    parsed: Vec<OnceCell<Option<ParsedTemplate>>>,
    /// The evaluations that are in progress, to detect stacks that import each other in a cycle.
    in_progress: RefCell<BTreeSet<Evaluation>>,
}

/// The parsing of a template, or the evaluation of one of its outputs. Either may need the values of other templates,
/// and these may in turn need its result.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Evaluation {
    position: usize,
    /// The output that is evaluated. The name is empty for the parsing of the template.
    output_name: String,
}

/// A template with the parameters and conditions that are known.
struct ParsedTemplate {
    template: Template,
    pseudo: PseudoParameters,
    parameters: BoundParameters,
    conditions: IndexMap<String, bool>,
}

impl<'a> App<'a> {
    pub fn new(
        templates: &'a [DeclaredTemplate],
        facts: &'a DeploymentFacts,
        references: References,
    ) -> Self {
        let parsed = templates.iter().map(|_| OnceCell::new()).collect();
        Self { templates, facts, references, parsed, in_progress: RefCell::default() }
    }

    /// Evaluates an expression of the template at a position.
    pub fn evaluate(&self, position: usize, expression: &Value) -> Node {
        let Some(ParsedTemplate { template, pseudo, parameters, conditions }) = self.parsed(position) else {
            return unknown();
        };
        let view = &TemplateView { app: self, position };
        // This evaluator reads nothing from AWS, so it has no results of lookups.
        let lookups = &Lookups::default();
        let scope =
            Scope { template, pseudo, parameters, conditions, resources: view, imports: view, lookups };
        evaluate(expression, &scope)
    }

    /// Whether a condition of the template at a position is known to be false.
    pub(crate) fn is_condition_false(&self, position: usize, condition: &str) -> bool {
        self.parsed(position).is_some_and(|parsed| parsed.conditions.get(condition) == Some(&false))
    }

    /// Returns the template position and the logical id in a marker. Returns `None` for any other value.
    pub fn resource_of_marker(value: &Node) -> Option<(usize, &str)> {
        let (position, logical_id) = value.as_plain()?.strip_prefix(MARKER_PREFIX)?.split_once(' ')?;
        Some((position.parse().ok()?, logical_id))
    }

    /// Returns the table with which a deploy publishes the assets of the template at a position.
    pub fn assets(&self, position: usize) -> AssetRedirections {
        let Some((account, region)) = self.environment(position) else { return AssetRedirections::default() };
        let deploy_target = DeployTarget { account: &account, region: &region };
        let keys_of_app = keys(self.templates.iter().flat_map(|template| &template.manifests), deploy_target);
        AssetRedirections::new(
            &self.templates[position].manifests,
            &keys_of_app,
            deploy_target,
            self.facts.storage.as_ref(),
        )
    }

    fn account(&self, position: usize) -> Option<&str> {
        self.templates[position].account.as_deref().or(self.facts.account.as_deref())
    }

    fn region(&self, position: usize) -> Option<&str> {
        self.templates[position].region.as_deref().or(self.facts.region.as_deref())
    }

    /// Returns the account and the region of a template, with made-up ones where they are not known. Returns `None` if
    /// either is malformed.
    fn environment(&self, position: usize) -> Option<(Account, Region)> {
        let account = self.account(position).unwrap_or(SOME_ACCOUNT).parse().ok()?;
        let region = self.region(position).unwrap_or(SOME_REGION).parse().ok()?;
        Some((account, region))
    }

    /// Returns the parsed template at a position, and parses it on first use. Returns `None` if it cannot be parsed, or
    /// if its parsing is still in progress. That happens if the parameters of a nested stack depend on its own outputs.
    fn parsed(&self, position: usize) -> Option<&ParsedTemplate> {
        let cell = &self.parsed[position];
        if let Some(parsed) = cell.get() {
            return parsed.as_ref();
        }

        let evaluation = Evaluation { position, output_name: String::new() };
        let parsed = self.unless_circular(&evaluation, || self.parse(position))?;
        cell.get_or_init(|| parsed).as_ref()
    }

    /// Runs `work`, or returns `None` if the same evaluation is already in progress.
    fn unless_circular<T>(&self, evaluation: &Evaluation, work: impl FnOnce() -> T) -> Option<T> {
        if !self.in_progress.borrow_mut().insert(evaluation.clone()) {
            return None;
        }
        let result = work();
        self.in_progress.borrow_mut().remove(evaluation);
        Some(result)
    }

    /// Parses a template, and evaluates its parameters and conditions as far as they are known.
    fn parse(&self, position: usize) -> Option<ParsedTemplate> {
        let declared = &self.templates[position];
        let (account, region) = self.environment(position)?;
        let root_key = RecordKey::new(declared.stack.parse().ok()?, region);
        let key = declared.path.record_key(&root_key);
        let no_notification_arns = &[];
        let mut pseudo = selection::placeholder_pseudo_parameters(&key, &account, no_notification_arns);
        // The record of a nested stack is called `Web~Child`, but its `AWS::StackName` is `Web-Child`.
        pseudo.stack_name = flatten(&pseudo.stack_name);

        let template = Template::parse(declared.document.to_string().as_bytes(), key.stack.as_str()).ok()?;
        let declared_parameters = known_parameters(&template, &self.parameter_sources(position));

        // The evaluator needs all pseudo parameters, so `pseudo` has made-up values for the unknown ones, such as the
        // account of an environment-agnostic stack. A made-up value must not decide a condition or reach an environment
        // variable.
        let mut parameters = declared_parameters.clone();
        self.hide_made_up_pseudo_parameters(position, &mut parameters);
        if self.references == References::Described {
            describe_ssm_parameters(&template, &mut parameters);
        }

        // This expands the `Fn::ForEach` loops. If that fails, the template is used as it is written.
        let expanded = template.expand(&parameters, &pseudo).ok().map(Cow::into_owned);
        let template = expanded.unwrap_or(template);
        let conditions = known_conditions(&template, &parameters, &pseudo);

        // A symbolic evaluation finds assets by their addresses. An image's address, for example, contains the account
        // and the region, and would be unknown without them. So the made-up values apply again, now that the conditions
        // are decided.
        if self.references == References::Symbolic {
            parameters = declared_parameters;
        }
        Some(ParsedTemplate { template, pseudo, parameters, conditions })
    }

    /// Makes the pseudo parameters with made-up values unknown, by shadowing each with a parameter of the same name.
    fn hide_made_up_pseudo_parameters(&self, position: usize, parameters: &mut BoundParameters) {
        let mut made_up = vec!["AWS::StackId", "AWS::NotificationARNs"];
        if self.account(position).is_none() {
            made_up.push("AWS::AccountId");
        }
        if self.region(position).is_none() {
            made_up.extend(["AWS::Region", "AWS::Partition", "AWS::URLSuffix"]);
        }

        for name in made_up {
            parameters.values.insert(name.to_owned(), unknown());
        }
    }

    /// Returns the parameter values of a template. A root stack has them from the manifest and the last deploy, and a
    /// nested stack from its parent.
    fn parameter_sources(&self, position: usize) -> ParameterSources {
        let declared = &self.templates[position];
        if !declared.path.is_root() {
            return ParameterSources {
                passed: self.parameters_from_parent(position),
                ..ParameterSources::default()
            };
        }

        let manifest: IndexMap<String, Value> =
            declared.parameters.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect();
        let previous = self.facts.parameters.get(&declared.stack).cloned().unwrap_or_default();
        ParameterSources { manifest, previous: previous.into_iter().collect(), ..ParameterSources::default() }
    }

    /// Returns the values that a nested stack gets from its parent. If they cannot be evaluated, each parameter is unknown.
    fn parameters_from_parent(&self, position: usize) -> IndexMap<String, Node> {
        let declared = &self.templates[position];
        // The address is that of the `AWS::CloudFormation::Stack` resource in the parent.
        let (parent_path, logical_id) = declared.path.address().parts();
        if let Some(parent) = self.find_in_same_stack(position, &parent_path) {
            let resource = &self.templates[parent].document["Resources"][logical_id.as_str()];
            match self.evaluate(parent, &resource["Properties"]["Parameters"]) {
                Node::Map(passed) => return passed,
                // The parent passes no parameters, so their defaults apply.
                Node::Null => return IndexMap::new(),
                _ => {}
            }
        }

        let Some(parameters) = declared.document["Parameters"].as_object() else { return IndexMap::new() };
        parameters.keys().map(|name| (name.clone(), unknown())).collect()
    }

    /// Returns the position of the nested template at `path`, in the same root stack as the template at `position`.
    fn find_in_same_stack(&self, position: usize, path: &str) -> Option<usize> {
        let own = &self.templates[position];
        self.templates.iter().position(|template| {
            template.stack == own.stack && template.region == own.region && template.path == path
        })
    }

    /// Returns the positions of the templates that may be deployed in a region. An unknown region matches all others.
    fn positions_in_region(&self, region: Option<&str>) -> impl Iterator<Item = usize> {
        (0..self.templates.len()).filter(move |position| match (region, self.region(*position)) {
            (Some(wanted), Some(own)) => wanted == own,
            _ => true,
        })
    }

    /// Evaluates an output. Returns `None` if the template lacks it, or if it depends on itself.
    fn output(&self, position: usize, name: &str) -> Option<Node> {
        let value = self.templates[position].document["Outputs"][name].get("Value")?;
        let evaluation = Evaluation { position, output_name: name.to_owned() };
        self.unless_circular(&evaluation, || self.evaluate(position, value))
    }

    /// Returns the outputs of a template that are exported under this name, each with the template's position.
    fn outputs_exported_as(&self, position: usize, export: &ExportName) -> Vec<(usize, &'a str)> {
        let Some(outputs) = self.templates[position].document["Outputs"].as_object() else {
            return Vec::new();
        };

        let mut exported = Vec::new();
        for (output_name, output) in outputs {
            let has_export_name = match &output["Export"]["Name"] {
                Value::Null => false,
                Value::String(name) => name == export,
                computed => self.evaluate(position, computed).as_plain() == Some(export),
            };
            if has_export_name {
                exported.push((position, output_name.as_str()));
            }
        }
        exported
    }
}

/// Gives each parameter of a type `AWS::SSM::Parameter::Value<…>` an unknown value whose reason is the parameter's
/// default. The default is the name of the SSM parameter, so another name shows as another source.
fn describe_ssm_parameters(template: &Template, parameters: &mut BoundParameters) {
    for (name, parameter) in template.parameters.iter().filter(|(_, parameter)| parameter.is_fetched()) {
        let source = Reason::Other(parameter.default.clone().unwrap_or_default());
        parameters.values.insert(name.clone(), Node::Unknown(source));
    }
}

/// The resources and the other stacks as one template sees them.
struct TemplateView<'v, 'a> {
    app: &'v App<'a>,
    position: usize,
}

impl TemplateView<'_, '_> {
    fn template(&self) -> &DeclaredTemplate {
        &self.app.templates[self.position]
    }

    fn record(&self) -> Option<Recorded<'_>> {
        self.app.facts.records.get(&self.template().path).map(Recorded)
    }

    /// Evaluates an export in the stack of the app that has it. Returns `None` unless exactly one output has that export name.
    fn evaluate_export(&self, export: &ExportName) -> Option<Node> {
        let region = self.app.region(self.position);
        let owners = self
            .app
            .positions_in_region(region)
            .flat_map(|position| self.app.outputs_exported_as(position, export));
        let (position, name) = only_item(owners)?;
        self.app.output(position, name)
    }

    /// Evaluates an `Fn::GetStackOutput` in the stack of the app that has the output.
    fn evaluate_output_read(&self, read: &OutputRead) -> Option<Node> {
        // If the region of this stack is not known, the region of the read may be made up, and all regions are searched.
        let is_region_known = self.app.region(self.position).is_some();
        let region = if is_region_known { Some(read.source.region.as_str()) } else { None };

        let source_stacks = self.app.positions_in_region(region).filter(|position| {
            let template = &self.app.templates[*position];
            template.path.is_root() && template.stack == read.source.stack.as_str()
        });
        let position = only_item(source_stacks)?;
        self.app.output(position, &read.output)
    }
}

impl Resources for TemplateView<'_, '_> {
    fn reference(&self, address: &ResourceAddress) -> Node {
        match self.app.references {
            References::Symbolic | References::Described => {
                Node::text(format!("{MARKER_PREFIX}{} {address}", self.position))
            }
            References::Recorded => match self.record() {
                Some(record) => record.reference(address),
                None => unknown(),
            },
        }
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        // An attribute `Outputs.X` of a nested stack is evaluated from the template of that stack.
        let nested_position = self.app.find_in_same_stack(self.position, &self.template().path.join(address));
        if let Some(nested_position) = nested_position
            && let Some(output) = name.strip_prefix("Outputs.")
        {
            return Ok(self.app.output(nested_position, output).unwrap_or_else(unknown));
        }
        match self.app.references {
            // Only the resource matters, so every attribute gives the same marker as a `Ref`.
            References::Symbolic => Ok(self.reference(address)),
            References::Described => {
                Ok(Node::text(format!("{MARKER_PREFIX}{} {address}.{name}", self.position)))
            }
            References::Recorded => match self.record() {
                Some(record) => record.attribute(address, name),
                None => Ok(unknown()),
            },
        }
    }
}

/// With `References::Recorded`, imports and outputs of other stacks stay unknown. Only the last deploy of the other
/// stack says what it exports, and `DeploymentFacts::records` does not have that stack.
impl Imports for TemplateView<'_, '_> {
    fn import(&self, export: &ExportName) -> Result<Node> {
        Ok(match self.app.references {
            References::Symbolic => self.evaluate_export(export).unwrap_or_else(unknown),
            References::Described => Node::text(format!("(export {export})")),
            References::Recorded => unknown(),
        })
    }

    fn output(&self, read: &OutputRead) -> Result<Node> {
        Ok(match self.app.references {
            References::Symbolic => self.evaluate_output_read(read).unwrap_or_else(unknown),
            References::Described => Node::text(format!("({read})")),
            References::Recorded => unknown(),
        })
    }
}

/// Returns the item if there is exactly one.
fn only_item<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    items.next().is_none().then_some(first)
}
