//! Follows the transitions in the definition of a state machine.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Result;

/// The states at the top level of a definition, or those inside one `Map`.
pub(super) struct Scope<'d> {
    definition: &'d Value,
}

/// What a `Task` invokes.
pub(super) struct Call {
    pub function: String,
    /// It is empty if the payload has none.
    pub action: String,
}

impl<'d> Scope<'d> {
    pub fn new(definition: &'d Value) -> Self {
        Self { definition }
    }

    /// Returns the states that a `Map` goes through for each item.
    pub fn inside(&self, map: &str) -> Result<Self> {
        let processor = self.state(map)?.get("ItemProcessor");
        processor.map(Self::new).ok_or_else(|| format!("`{map}` is no Map"))
    }

    pub fn call(&self, state: &str) -> Result<Option<Call>> {
        let arguments = &self.state(state)?["Arguments"];
        let Some(placeholder) = arguments["FunctionName"].as_str() else { return Ok(None) };
        let action = arguments["Payload"]["action"].as_str().unwrap_or_default();
        Ok(Some(Call { function: function_name(placeholder), action: action.to_owned() }))
    }

    /// Fails unless `state` can be the first that does any work.
    pub fn check_start(&self, state: &str) -> Result<()> {
        let start = self.definition["StartAt"].as_str();
        if self.reached_without_work(Vec::from_iter(start))?.contains(state) {
            Ok(())
        } else {
            Err(format!("the start does not lead straight to `{state}`"))
        }
    }

    /// Fails unless `to` can follow `from` without an error, and without any work in between.
    pub fn check_way(&self, from: &str, to: &str) -> Result<()> {
        if self.reached_without_work(successors(self.state(from)?))?.contains(to) {
            Ok(())
        } else {
            Err(format!("`{from}` does not lead straight to `{to}`"))
        }
    }

    /// Returns the states that can follow a failure of `state` without any work in between.
    pub fn after_failure(&self, state: &str) -> Result<BTreeSet<&'d str>> {
        self.reached_without_work(targets(&self.state(state)?["Catch"]))
    }

    /// Returns these states, and all that follow them through `Choice` and `Pass` states alone.
    fn reached_without_work(&self, mut pending: Vec<&'d str>) -> Result<BTreeSet<&'d str>> {
        let mut reached = BTreeSet::new();
        while let Some(name) = pending.pop() {
            let state = self.state(name)?;
            let does_no_work = state["Type"] == "Choice" || state["Type"] == "Pass";
            if reached.insert(name) && does_no_work {
                pending.extend(successors(state));
            }
        }
        Ok(reached)
    }

    fn state(&self, name: &str) -> Result<&'d Value> {
        self.definition["States"].get(name).ok_or_else(|| format!("there is no state `{name}`"))
    }
}

/// Returns the states that can come next if a state succeeds.
fn successors(state: &Value) -> Vec<&str> {
    let mut successors = targets(&state["Choices"]);
    successors.extend(state["Default"].as_str());
    successors.extend(state["Next"].as_str());
    successors
}

/// Returns the states to which the clauses of a `Choices` or a `Catch` lead.
fn targets(clauses: &Value) -> Vec<&str> {
    clauses.as_array().into_iter().flatten().filter_map(|clause| clause["Next"].as_str()).collect()
}

/// Returns `read-assembly` for `${ReadAssemblyFunction}`.
fn function_name(placeholder: &str) -> String {
    let mut name = String::new();
    for letter in placeholder.trim_start_matches("${").trim_end_matches("Function}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}
