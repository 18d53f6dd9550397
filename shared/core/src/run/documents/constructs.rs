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
    /// The constructs by the ids of their stacks, and then by those of their resources.
    pub stacks: BTreeMap<String, BTreeMap<ResourceAddress, Construct>>,
}

document!(Constructs, "constructs.json", execution);

impl Constructs {
    pub fn new(execution: &str, selection: &Selection) -> Self {
        let known = selection.stacks.iter().filter(|stack| !stack.constructs.is_empty());
        let stacks = known.map(|stack| (id_in_run(&stack.key()), stack.constructs.clone()));
        Self { execution: execution.to_owned(), stacks: stacks.collect() }
    }

    /// Returns the construct path of a resource, or else its logical id. `stack` is `name/region`.
    pub fn name<'a>(&'a self, stack: &str, logical_id: &'a str) -> &'a str {
        self.stacks
            .get(stack)
            .and_then(|all| all.get(logical_id))
            .map_or(logical_id, |construct| &construct.path)
    }

    /// Adds construct paths by the ids of resources. A path that is known already stays. `stack` is `name/region`.
    pub fn add_paths(&mut self, stack: &str, paths: BTreeMap<ResourceAddress, String>) {
        let constructs = self.stacks.entry(stack.to_owned()).or_default();
        for (id, path) in paths {
            constructs.entry(id).or_insert(Construct { path, source: None });
        }
    }

    /// Returns the construct paths of a stack's resources by their ids.
    pub fn paths(&self, key: &RecordKey) -> impl Iterator<Item = (ResourceAddress, String)> {
        self.stacks
            .get(&id_in_run(key))
            .into_iter()
            .flatten()
            .map(|(id, construct)| (id.clone(), construct.path.clone()))
    }

    /// If an error is about a resource, adds the construct path and the place in the app's source that creates it.
    pub fn locate(&self, error: Error) -> Error {
        // An error that combines several errors is located part by part.
        if error.each().len() > 1 {
            return Error::all(error.each().iter().map(|one| self.locate(one.clone())).collect())
                .err()
                .unwrap_or(error);
        }

        let Some(Construct { path, source }) = self.construct_in_error(&Cause::from(&error)) else {
            return error;
        };
        let at = source.as_ref().map(|source| format!(", at {source}")).unwrap_or_default();
        let message = format!("{} [{path}{at}]", error.message());
        let error = error.with_message(message).detail("construct", path.as_str());

        match source {
            Some(source) => error.detail("source", source.as_str()),
            None => error,
        }
    }

    /// Returns the construct of the resource that the details of an error name, unless the error has its construct
    /// already.
    fn construct_in_error(&self, Cause { details, .. }: &Cause) -> Option<&Construct> {
        let text = |name: &str| details.get(name)?.as_str();
        if text("construct").is_some() {
            return None;
        }
        let stack = text("stack")?;
        let logical_id = text("logicalId")?;
        let (root, nested) = StackPath::split_stack_name(stack);
        let is_stack_of_error = |key: &str| {
            key.split_once('/').is_some_and(|(name, region)| {
                name == root && text("region").is_none_or(|error_region| error_region == region)
            })
        };
        let (_, constructs) = self.stacks.iter().find(|(key, _)| is_stack_of_error(key))?;
        constructs.get(&nested.join(logical_id)).or_else(|| constructs.get(logical_id))
    }

    /// Returns a result whose steps have construct paths instead of logical ids. It is only for pages that people read.
    pub fn with_paths(&self, result: &RunResult) -> RunResult {
        let mut result = result.clone();
        for stack in &mut result.stacks {
            let key = id_in_run(&stack.summary.key());
            for step in stack.steps.iter_mut().flatten().chain(&mut stack.failed) {
                for name in std::iter::once(&mut step.logical_id).chain(&mut step.waited_for) {
                    *name = self.name(&key, name).to_owned();
                }
            }
        }
        result
    }
}
