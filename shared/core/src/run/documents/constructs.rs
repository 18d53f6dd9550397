//! The document `constructs.json`: the CDK construct path and source location of each resource of a run.
//!
//! Users know a resource as `Api/Handler`, not by its logical id `Handler886CB40B`. Errors, plans and result pages
//! get these names from here.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::address::{ResourceAddress, StackPath};
use crate::assembly::Selection;
use crate::assembly::manifests::constructs::Construct;
use crate::error::{Cause, Error};
use crate::name::RecordKey;
use crate::run::documents::result::RunResult;
use crate::run::{document, id_in_run};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constructs {
    pub execution: String,
    /// The constructs by the ids of their stacks, such as `Api/eu-west-1`, and then by their resources' addresses.
    pub stacks: BTreeMap<String, BTreeMap<ResourceAddress, Construct>>,
}

document!(Constructs, "constructs.json", execution);

impl Constructs {
    pub fn new(execution: &str, selection: &Selection) -> Self {
        let stacks_with_constructs = selection.stacks.iter().filter(|stack| !stack.constructs.is_empty());
        let stacks = stacks_with_constructs.map(|stack| (id_in_run(&stack.key()), stack.constructs.clone()));
        Self { execution: execution.to_owned(), stacks: stacks.collect() }
    }

    /// Returns the construct path of a resource, or else its logical id. `stack_id` is `name/region`.
    pub fn name<'a>(&'a self, stack_id: &str, logical_id: &'a str) -> &'a str {
        let Some(constructs) = self.stacks.get(stack_id) else { return logical_id };
        match constructs.get(logical_id) {
            Some(construct) => &construct.path,
            None => logical_id,
        }
    }

    /// Adds construct paths by the ids of resources. A path that is known already stays. `stack_id` is `name/region`.
    /// `cdkdctl` adds the paths of deleted resources, which the app no longer has.
    pub fn add_paths(&mut self, stack_id: &str, paths: BTreeMap<ResourceAddress, String>) {
        let constructs = self.stacks.entry(stack_id.to_owned()).or_default();
        for (id, path) in paths {
            constructs.entry(id).or_insert(Construct { path, source: None });
        }
    }

    /// Returns the construct paths of a stack's resources by their ids.
    pub fn paths(&self, key: &RecordKey) -> impl Iterator<Item = (ResourceAddress, String)> {
        let constructs = self.stacks.get(&id_in_run(key)).into_iter().flatten();
        constructs.map(|(id, construct)| (id.clone(), construct.path.clone()))
    }

    /// If an error is about a resource, adds the construct path and the place in the app's source that creates it.
    pub fn locate(&self, error: Error) -> Error {
        // An error that combines several errors is located part by part, and then combined again.
        let parts = error.single_errors();
        if parts.len() > 1 {
            let located_parts = parts.iter().map(|part| self.locate(part.clone())).collect();
            return match Error::all(located_parts) {
                Err(combined) => combined,
                // `Error::all` succeeds only for an empty list, so this arm is never reached.
                Ok(()) => error,
            };
        }

        let Some(Construct { path, source }) = self.construct_in_error(&Cause::from(&error)) else {
            return error;
        };
        let source_suffix = source.as_ref().map_or_default(|source| format!(", at {source}"));
        let message = format!("{} [{path}{source_suffix}]", error.message());
        let error = error.with_message(message).detail("construct", path.as_str());

        match source {
            Some(source) => error.detail("source", source.as_str()),
            None => error,
        }
    }

    /// Returns the construct of the resource that the details of an error name, unless the error has its construct
    /// already.
    fn construct_in_error(&self, Cause { details, .. }: &Cause) -> Option<&Construct> {
        let detail_text = |name: &str| details.get(name)?.as_str();
        if detail_text("construct").is_some() {
            return None;
        }
        let stack = detail_text("stack")?;
        let logical_id = detail_text("logicalId")?;

        let (root_stack_name, nested_path) = StackPath::split_stack_name(stack);
        let constructs = self.constructs_of_stack(root_stack_name, detail_text("region"))?;
        // An error of a nested stack may have the logical id within that stack, or the whole address.
        constructs.get(&nested_path.join(logical_id)).or_else(|| constructs.get(logical_id))
    }

    /// Returns the constructs of a stack. Without a region, the first stack with the name is taken.
    fn constructs_of_stack(
        &self,
        wanted_name: &str,
        wanted_region: Option<&str>,
    ) -> Option<&BTreeMap<ResourceAddress, Construct>> {
        for (stack_id, constructs) in &self.stacks {
            let Some((name, region)) = stack_id.split_once('/') else { continue };
            let region_matches = wanted_region.is_none_or(|wanted| wanted == region);
            if name == wanted_name && region_matches {
                return Some(constructs);
            }
        }
        None
    }

    /// Returns a result whose steps have construct paths instead of logical ids. It is only for pages that people read.
    pub fn with_paths(&self, result: &RunResult) -> RunResult {
        let mut result = result.clone();
        for stack in &mut result.stacks {
            let stack_id = id_in_run(&stack.summary.key());
            for step in stack.steps.iter_mut().flatten().chain(&mut stack.failed) {
                step.logical_id = self.name(&stack_id, &step.logical_id).to_owned();
                if let Some(waited_for) = &mut step.waited_for {
                    *waited_for = self.name(&stack_id, waited_for).to_owned();
                }
            }
        }
        result
    }
}
