//! Finds the templates of a stack whose macros CloudFormation has to run, and takes the results. See [`crate::template::macros`].

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::SelectedStack;
use super::glob::glob_matches;
use super::manifest::TemplateFacts;
use super::selection::pseudo;
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::json::scalar;
use crate::resource_types;
use crate::state::tree::{key_of, parts};
use crate::template::macros::{self, Expansion};
use crate::template::{
    BoundParameters, Lookups, ParameterOrigin, ParameterSources, Template, parse_document,
};

impl SelectedStack {
    /// Returns the templates by their paths, parents first.
    fn templates(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let nested = self.nested.iter().map(|(path, nested)| (path.as_str(), nested.template.as_slice()));
        std::iter::once(("", self.template.as_slice())).chain(nested)
    }

    /// Whether CloudFormation has to run macros for one of the templates.
    pub fn has_macros(&self) -> bool {
        self.templates().any(|(_, template)| !macros::needed(template).is_empty())
    }

    /// Returns the names of the macros that the stack itself provides.
    pub fn provided_macros(&self) -> Vec<String> {
        let documents = self.templates().filter_map(|(_, template)| parse_document(template).ok());
        let of = |document: Map<String, Value>| -> Vec<String> {
            let resources =
                document.get("Resources").and_then(Value::as_object).into_iter().flat_map(Map::values);
            let macros = resources.filter(|it| it["Type"] == resource_types::MACRO);
            macros.filter_map(|it| it["Properties"]["Name"].as_str().map(str::to_owned)).collect()
        };
        documents.flat_map(of).collect()
    }

    /// Gives the parameters of the stack their values for its macros. Those that the run does not give are fixed from now on, so
    /// that the deploy has the same ones, whatever another run records meanwhile.
    ///
    /// Fails as [`macros::parameters`].
    pub fn bind_for_macros(
        &mut self,
        sources: &ParameterSources,
        lookups: &Lookups,
    ) -> Result<BoundParameters> {
        let bound = macros::parameters(&self.template, self.name.as_str(), sources, lookups)?;
        for (name, value) in bound.stored() {
            if matches!(bound.sources.get(&name), Some(ParameterOrigin::Previous | ParameterOrigin::Default))
            {
                self.parameters.insert(name, as_text(&value));
            }
        }
        Ok(bound)
    }

    /// Refuses the values of parameters that a renamed stack inherits, if its macros have run with others.
    pub fn check_inherited(&self, inherited: &Map<String, Value>, bound: &BoundParameters) -> Result<()> {
        let differs = |(name, value): &(&String, &Value)| {
            bound.sources.get(*name) == Some(&ParameterOrigin::Default)
                && self.parameters.get(*name).is_some_and(|used| *used != as_text(value))
        };
        let Some((name, _)) = inherited.iter().find(differs) else { return Ok(()) };
        let message = format!("the macros of the renamed stack `{}` need the value of `{name}`", self.name);
        Err(Error::new(Code::MissingParameter, message)
            .hint(format!("give it once more, with `--parameters {}:{name}=VALUE`", self.name)))
    }

    /// Returns the templates that can be expanded now, by their paths. That of a nested stack has to wait for its parent's.
    /// `allowed` are the patterns of the macros of the user that may run.
    ///
    /// Fails as [`Expansion::new`], and with `UnsupportedIntrinsic` for another macro.
    pub fn next_expansions(
        &self,
        (root, lookups): (&BoundParameters, &Lookups),
        allowed: &[String],
    ) -> Result<Vec<(String, Expansion)>> {
        let (mut parents, mut next) = (BTreeMap::<&str, (Template, BoundParameters)>::new(), Vec::new());
        for (path, template) in self.templates() {
            let key = key_of(&self.key(), path);
            let (parent, logical_id) = parts(path);
            let bound = match parents.get(parent) {
                _ if path.is_empty() => root.clone(),
                None => continue,
                Some((outer, parameters)) => {
                    let mut pseudo =
                        pseudo(&key_of(&self.key(), parent), &self.account, &self.notification_arns);
                    pseudo.stack_name = pseudo.stack_name.replace('~', "-");
                    let bound = macros::passed(outer, (parameters, &pseudo, lookups), logical_id).and_then(
                        |passed| {
                            let sources = ParameterSources { passed, ..ParameterSources::default() };
                            macros::parameters(template, key.stack.as_str(), &sources, lookups)
                        },
                    );
                    // The check of the whole stack reports the error, unless a condition leaves the nested stack out.
                    bound.unwrap_or_default()
                }
            };
            if macros::needed(template).is_empty() {
                parents.insert(path, (Template::parse(template, key.stack.as_str())?, bound));
            } else {
                let expansion = Expansion::new(template, key.stack.as_str(), &bound)?;
                check_allowed(&expansion, allowed)?;
                next.push((path.to_owned(), expansion));
            }
        }
        Ok(next)
    }

    /// Takes the expanded template of the stack at a path. Fails as [`TemplateFacts::read`].
    pub fn set_expanded(&mut self, path: &str, template: Vec<u8>) -> Result<()> {
        if let Some(nested) = self.nested.get_mut(path) {
            nested.template = template;
        } else {
            self.facts = TemplateFacts::read(&template, &self.template_path)?;
            self.template = template;
        }
        Ok(())
    }
}

fn as_text(value: &Value) -> String {
    crate::json::listed(value).iter().filter_map(scalar).collect::<Vec<_>>().join(",")
}

fn check_allowed(expansion: &Expansion, allowed: &[String]) -> Result<()> {
    let is_allowed = |name: &&str| allowed.iter().any(|pattern| glob_matches(pattern.trim(), name));
    let Some(name) = expansion.own_macros().find(|name| !is_allowed(name)) else { return Ok(()) };
    let all = [allowed, &[name.to_owned()]].concat().join(",");
    Err(Error::new(Code::UnsupportedIntrinsic, format!("the installation does not allow the macro `{name}`"))
        .place(&TemplateLocation::stack(expansion.stack.as_str()))
        .hint(format!(
            "a macro runs code even in a plan, so an administrator has to add it to the parameter `Macros`, which is then `{all}`"
        )))
}
