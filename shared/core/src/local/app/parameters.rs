//! Parses a template of the app, and finds the values of its parameters and conditions as far as they are known without
//! a deploy. Start with `App::parse`.

use std::borrow::Cow;

use indexmap::IndexMap;
use serde_json::Value;

use super::{App, ParsedTemplate, References};
use crate::address::flatten;
use crate::assembly::stacks::selection;
use crate::name::RecordKey;
use crate::template::partial::{known_conditions, known_parameters, unknown};
use crate::template::{BoundParameters, ParameterSources, Template};
use crate::value::{Node, Reason};

impl App<'_> {
    /// Parses a template, and evaluates its parameters and conditions as far as they are known.
    pub(super) fn parse(&self, position: usize) -> Option<ParsedTemplate> {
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
}

/// Gives each parameter of a type `AWS::SSM::Parameter::Value<…>` an unknown value whose reason is the parameter's
/// default. The default is the name of the SSM parameter, so another name shows as another source.
fn describe_ssm_parameters(template: &Template, parameters: &mut BoundParameters) {
    for (name, parameter) in template.parameters.iter().filter(|(_, parameter)| parameter.is_fetched()) {
        let source = Reason::Other(parameter.default.clone().unwrap_or_default());
        parameters.values.insert(name.clone(), Node::Unknown(source));
    }
}
