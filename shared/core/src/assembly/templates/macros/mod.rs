//! Completes the templates that the assembly does not have in their final form: those whose [macros] CloudFormation has to run, those
//! that include files from S3, and those of nested stacks that lie in S3.
//!
//! The caller, `read-assembly`, works in rounds. It asks [`SelectedStack::missing_templates`] what can be done now,
//! does that, and hands the results back with [`SelectedStack::replace_template`] and [`SelectedStack::set_downloaded`]. A
//! completed template may reveal further nested stacks, so it repeats that until nothing is missing.
//!
//! For example, a template has `Transform: AWS::Serverless-2016-10-31` and a nested stack in S3. The first round
//! expands the template, and the second downloads the nested one. If that needs nothing itself, the third round finds
//! nothing missing.
//!
//! To *expand* a template is to let CloudFormation run its macros. Parameters are *bound* once they have their values.
//! A template is *complete* once it has neither macros nor files to include. A `Parent` is a complete template with its
//! bound parameters, from which the `TemplateURL` and the `Parameters` of its nested stacks are evaluated.
//!
//! The parts are:
//!
//! - `parameters` binds the parameters with which macros run.
//! - `user_macros` says which of the user's own macros may run, and which a stack provides.

mod parameters;
mod user_macros;

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::include::{Included, include_downloads, parse_if_including};
use super::template_url::TemplateUrl;
use crate::address::{StackPath, flatten};
use crate::assembly::limits::MAX_NESTED_STACKS;
use crate::assembly::manifests::manifest::TemplateFacts;
use crate::assembly::stacks::selection::placeholder_pseudo_parameters;
use crate::assembly::{NestedTemplate, SelectedStack};
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::json::to_utf8;
use crate::name::LogicalId;
use crate::state::tree::NESTED;
use crate::template::macros::{self, Expansion};
use crate::template::parent::Parent;
use crate::template::syntax::yaml;
use crate::template::{
    BoundParameters, Imports, Lookups, ParameterSources, PseudoParameters, Template, TemplateReads, partial,
};

pub use user_macros::check_allowed;

/// What can be done next to complete the templates of a stack. Each pair has the path of its stack.
#[derive(Default)]
pub struct MissingTemplates {
    /// The templates whose macros have to run. Each result goes to `replace_template`.
    pub expansions: Vec<(StackPath, Expansion)>,
    /// The templates of nested stacks that have to be read from S3. Each goes to `set_downloaded`.
    pub downloads: Vec<(StackPath, TemplateUrl)>,
    /// The files in S3 that templates include, by their URIs. The next round gets them in `KnownValues::included_files`.
    pub files_to_include: BTreeMap<String, TemplateUrl>,
    /// The templates into which all included files have been inserted. Each goes to `replace_template` as it is. If it has
    /// macros, they run in a later round.
    pub with_files_included: Vec<(StackPath, Vec<u8>)>,
    /// The exports and outputs of other stacks that a `TemplateURL` uses. The caller looks them up. The next round gets
    /// their names in `KnownValues::reads`, and their values in `KnownValues::imports`.
    pub reads: TemplateReads,
}

/// The values with which the templates of a stack are completed.
#[derive(Clone, Copy)]
pub struct KnownValues<'a> {
    /// The parameters of the root stack.
    pub parameters: &'a BoundParameters,
    /// The values that have been looked up in AWS, such as SSM parameters.
    pub lookups: &'a Lookups,
    /// The exports and outputs of other stacks that have been looked up so far.
    pub reads: &'a TemplateReads,
    /// The values of the exports and outputs that `reads` names.
    pub imports: &'a dyn Imports,
    /// The files for `AWS::Include` that have been read from S3 so far, by their URIs.
    pub included_files: &'a BTreeMap<String, Vec<u8>>,
}

impl MissingTemplates {
    pub fn is_empty(&self) -> bool {
        self.expansions.is_empty()
            && self.downloads.is_empty()
            && self.files_to_include.is_empty()
            && self.with_files_included.is_empty()
            && self.reads.is_empty()
    }
}

impl SelectedStack {
    /// Returns the templates by their paths, parents first.
    fn templates(&self) -> impl Iterator<Item = (&StackPath, &[u8])> {
        let nested = self.nested.iter().map(|(path, nested)| (path, nested.template.as_slice()));
        std::iter::once((StackPath::root(), self.template.as_slice())).chain(nested)
    }

    /// Whether CloudFormation has to run macros for one of the templates.
    pub fn has_macros(&self) -> bool {
        self.templates().any(|(_, template)| !macros::needed(template).is_empty())
    }

    /// Whether a template includes a file that the assembly lacks.
    pub fn lacks_included_files(&self) -> bool {
        self.templates().any(|(_, template)| parse_if_including(template).is_some())
    }

    /// Whether a template has a nested stack whose own template the assembly lacks.
    pub fn lacks_nested_templates(&self) -> bool {
        self.templates().any(|(path, template)| self.lacks_template_nested_in(path, template))
    }

    fn lacks_template_nested_in(&self, path: &StackPath, template: &[u8]) -> bool {
        // Most templates do not mention the type, and need not be parsed.
        if memchr::memmem::find(template, NESTED.as_bytes()).is_none() {
            return false;
        }
        let document: Value = serde_json::from_slice(template).unwrap_or_default();
        let Some(resources) = document["Resources"].as_object() else { return false };
        resources.iter().any(|(logical_id, resource)| {
            resource["Type"] == NESTED && !self.nested.contains_key(&path.child(logical_id))
        })
    }

    /// Returns the work of the next round: the files to include, the macros to run, and the nested templates to
    /// download. A nested stack waits until its parent's template is complete.
    ///
    /// `allowed` is the installation's parameter `Macros`: globs for the names of the user's own macros that may run.
    ///
    /// Fails as [`Expansion::new`], for a template or an included file that is invalid, and with `UnsupportedIntrinsic`
    /// for a macro that is not allowed.
    pub fn missing_templates(&self, known: KnownValues<'_>, allowed: &[String]) -> Result<MissingTemplates> {
        // This map collects the complete templates. `templates` returns parents first, so a complete parent is in the
        // map before the loop reaches its nested stacks.
        let mut complete_parents = BTreeMap::<&StackPath, Parent<'_>>::new();
        let mut missing = MissingTemplates::default();
        for (path, template) in self.templates() {
            let key = path.record_key(&self.key());
            let (parent_path, logical_id) = path.address().parts();
            let bound = if path.is_root() {
                known.parameters.clone()
            } else {
                // A nested stack is skipped in this round if its parent is not complete, or cannot be evaluated.
                let Some(parent) = complete_parents.get(&parent_path) else { continue };
                // If the parameters cannot be bound, the nested stack goes on without values. That is no error yet,
                // because a `Condition` may leave the nested stack out. Otherwise the check of the whole stack reports
                // the error later.
                bind_nested_stack(parent, &logical_id, template, key.stack.as_str(), known.lookups)
                    .unwrap_or_default()
            };

            // A template takes one step in each round: first its files are included, and then its macros run. Once it
            // is complete, it is searched for nested templates that have to be downloaded.
            if let Some(document) = parse_if_including(template) {
                self.include_files(path, &document, &bound, known, &mut missing)?;
            } else if macros::needed(template).is_empty() {
                let template = Template::parse(template, key.stack.as_str())?;
                // If the template cannot be evaluated, its nested stacks are skipped. The check of the whole stack
                // reports the error later.
                if let Ok(parent) = Parent::new(&template, bound, self.pseudo_at(path), known.lookups) {
                    self.find_downloads(path, &parent, known, &mut missing)?;
                    complete_parents.insert(path, parent);
                }
            } else {
                let expansion = Expansion::new(template, key.stack.as_str(), &bound)?
                    .with_loops_expanded(&bound, &self.pseudo_at(path))?;
                check_allowed(&expansion, allowed)?;
                missing.expansions.push((path.to_owned(), expansion));
            }
        }
        Ok(missing)
    }

    /// Inserts the files that the template at `path` includes from S3. Adds to `missing` either the template with the
    /// files in it, or the files that have to be read first.
    fn include_files(
        &self,
        path: &StackPath,
        document: &Map<String, Value>,
        bound: &BoundParameters,
        known: KnownValues<'_>,
        missing: &mut MissingTemplates,
    ) -> Result<()> {
        let pseudo = self.pseudo_at(path);
        let evaluate = |location: &Value| partial::known_text(location, document, bound, &pseudo);
        let included = include_downloads(document.clone(), known.included_files, evaluate)
            .map_err(|error| error.location(&self.location_at(path)))?;
        match included {
            Included::Template(template) => missing.with_files_included.push((path.to_owned(), template)),
            Included::Missing(urls) => {
                missing.files_to_include.extend(urls.into_iter().map(|url| (url.to_string(), url)));
            }
        }
        Ok(())
    }

    /// Adds the missing templates of the stacks that are nested directly in the one at `path`. Nothing is added for a
    /// `TemplateURL` that depends on a resource, has a secret, or cannot be evaluated.
    fn find_downloads(
        &self,
        path: &StackPath,
        parent: &Parent<'_>,
        known: KnownValues<'_>,
        missing: &mut MissingTemplates,
    ) -> Result<()> {
        for logical_id in parent.nested_stacks() {
            let nested_path = path.child(&logical_id);
            if self.nested.contains_key(&nested_path) {
                continue;
            }

            // The URL may use another stack, for example with an `Fn::ImportValue` for the name of the bucket. This
            // round then only asks for that value, and a later round evaluates the URL.
            let reads_of_url = parent.reads_of_url(&logical_id).unwrap_or_default();
            let are_looked_up = known.reads.includes(&reads_of_url);
            if !are_looked_up {
                missing.reads.extend(reads_of_url);
            } else if let Ok(Some(url)) = parent.url(&logical_id, known.imports) {
                let location = self.location_at(path).at(&logical_id);
                let url = TemplateUrl::parse(&url).map_err(|error| error.location(&location))?;
                missing.downloads.push((nested_path, url));
            }
        }
        Ok(())
    }

    /// Returns the location that errors give for the stack at a path.
    fn location_at(&self, path: &StackPath) -> TemplateLocation {
        let key = path.record_key(&self.key());
        TemplateLocation::stack(key.stack.as_str())
    }

    /// Returns the pseudo parameters of the stack at a path.
    fn pseudo_at(&self, path: &StackPath) -> PseudoParameters {
        let mut pseudo = placeholder_pseudo_parameters(
            &path.record_key(&self.key()),
            &self.account,
            &self.notification_arns,
        );
        // The record of a nested stack is called `Parent~Child`, but its `AWS::StackName` is `Parent-Child`.
        pseudo.stack_name = flatten(&pseudo.stack_name);
        pseudo
    }

    /// Stores the template of the nested stack at a path, which the caller has downloaded from `url`. YAML is converted
    /// to JSON.
    ///
    /// Fails with `InvalidTemplate` if the template is neither JSON nor YAML, and with `AssemblyTooLarge` if the stack
    /// would have too many nested stacks.
    pub fn set_downloaded(&mut self, path: &StackPath, url: &TemplateUrl, template: Vec<u8>) -> Result<()> {
        if self.nested.len() >= MAX_NESTED_STACKS {
            let message = format!("stack `{}` has more than {MAX_NESTED_STACKS} nested stacks", self.name);
            return Err(Error::new(Code::AssemblyTooLarge, message)
                .hint("check whether a template nests itself, directly or through other templates"));
        }
        let location = self.location_at(path);
        let template = yaml::to_json(to_utf8(template)).map_err(|error| error.location(&location))?;
        self.nested.insert(path.to_owned(), NestedTemplate { file: url.to_string(), template });
        Ok(())
    }

    /// Replaces the template of the stack at a path, after its macros have run or its included files have been
    /// inserted. The root path stands for the stack itself. Fails as [`TemplateFacts::read`].
    pub fn replace_template(&mut self, path: &StackPath, template: Vec<u8>) -> Result<()> {
        if let Some(nested) = self.nested.get_mut(path) {
            nested.template = template;
        } else {
            self.facts = TemplateFacts::read(&template, &self.template_path)?;
            self.template = template;
        }
        Ok(())
    }
}

/// Binds the parameters of a nested stack to the values that its parent passes. `template` and `stack` are those of the nested stack.
fn bind_nested_stack(
    parent: &Parent<'_>,
    logical_id: &LogicalId,
    template: &[u8],
    stack: &str,
    lookups: &Lookups,
) -> Result<BoundParameters> {
    let sources =
        ParameterSources { passed: parent.passed_parameters(logical_id)?, ..ParameterSources::default() };
    macros::bind_parameters(template, stack, &sources, lookups)
}
