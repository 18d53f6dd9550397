//! [`StackValues`] has what the input of a deploy gives to single stacks: parameters, or resources to import. Start at
//! [`StackValues::read`].

use std::fmt;

use indexmap::IndexMap;
use serde_json::{Map, Value};

use crate::address::ResourceAddress;
use crate::assembly::stacks::selection::Selection as AssemblySelection;
use crate::error::{Code, Error, Result};
use crate::input::forms;
use crate::json::scalar;
use crate::name::PhysicalId;

/// Values for stacks in the input of a run: stack → name → value. `Debug` prints only the names, because the value of a
/// parameter may be a secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StackValues(pub(super) IndexMap<String, IndexMap<String, String>>);

/// The key under which [`StackValues`] has the values for every stack of the run.
pub const ALL_STACKS: &str = "*";

impl StackValues {
    /// Reads a field whose form is `{"Stack": {"Name": "value"}}`, or `{"Stack:Name": "value"}` as in the CDK CLI.
    /// `field` is its name in the input of a deploy, for errors. A stack or `Stack:Name` that is `null` is skipped.
    pub fn read(field: &str, given: &Map<String, Value>) -> Result<Self> {
        let mut values_by_stack: IndexMap<String, IndexMap<String, String>> = IndexMap::new();
        for (key, value) in given {
            let wrong_form_error = |expected| forms::DEPLOY.wrong_field(&format!("{field}.{key}"), expected);
            match value {
                Value::Null => {}
                // The key is `Stack`.
                Value::Object(values) => {
                    let stack_values = values_by_stack.entry(key.clone()).or_default();
                    for (name, value) in values {
                        let text = scalar(value).ok_or_else(|| wrong_form_error("a map of strings"))?;
                        stack_values.insert(name.clone(), text);
                    }
                }
                // The key is `Stack:Name`.
                _ => {
                    let (Some((stack, name)), Some(text)) = (key.split_once(':'), scalar(value)) else {
                        return Err(wrong_form_error(
                            "an object of strings: `{\"Stack\": {\"Name\": \"value\"}}`",
                        ));
                    };
                    values_by_stack.entry(stack.to_owned()).or_default().insert(name.to_owned(), text);
                }
            }
        }
        Ok(Self(values_by_stack))
    }

    /// Returns the result of `for_stack` as the physical ids of resources by their addresses. This is meant for
    /// `DeployInput::resources_to_import`.
    pub fn resources_for(&self, names: [&str; 3]) -> IndexMap<ResourceAddress, PhysicalId> {
        self.for_stack(names).into_iter().map(|(address, id)| (address.into(), id.into())).collect()
    }

    /// Returns the values that the input gives to one stack. `names` are the stack's name, display name and artifact
    /// id, because the input may use any of them.
    pub fn for_stack(&self, names: [&str; 3]) -> IndexMap<String, String> {
        // The values for this stack replace those for all stacks.
        let mut merged = self.0.get(ALL_STACKS).cloned().unwrap_or_default();
        for (stack, values) in &self.0 {
            if names.contains(&stack.as_str()) {
                merged.extend(values.clone());
            }
        }
        merged
    }

    /// Refuses values for a stack that the run does not deploy, such as parameters under a misspelled stack name.
    /// `label` is what the message calls the values.
    ///
    /// # Errors
    /// Returns an error with `code` for the first such stack.
    pub fn check_stacks_are_selected(
        &self,
        selection: &AssemblySelection,
        code: Code,
        label: &str,
    ) -> Result<()> {
        let unselected_stack = self.0.keys().find(|key| *key != ALL_STACKS && !is_selected(key, selection));
        let Some(key) = unselected_stack else { return Ok(()) };
        let message =
            format!("the input has {label} for stack `{key}`, which is not among the stacks to deploy");
        Err(Error::new(code, message)
            .detail("stack", key.as_str())
            .hint("remove them, or deploy that stack too")
            .suggest(key, selection.stacks.iter().map(|stack| stack.name.as_str())))
    }
}

fn is_selected(stack_name: &str, selection: &AssemblySelection) -> bool {
    selection.stacks.iter().any(|stack| stack.names().contains(&stack_name))
}

impl fmt::Debug for StackValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map()
            .entries(self.0.iter().map(|(stack, values)| (stack, values.keys().collect::<Vec<_>>())))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::assembly::input::DeployInput;
    use crate::assembly::source::open;
    use crate::assembly::testing::{app, request, stack};

    #[test]
    fn parameters_are_found_by_every_name_of_a_stack_and_never_printed() {
        let parse = |parameters: Value| {
            DeployInput::parse(&json!({"assembly": "s3://bucket/a.zip", "parameters": parameters}))
                .unwrap()
                .parameters
        };
        let mut web = stack(&[]);
        web["properties"]["stackName"] = json!("Web");
        web["displayName"] = json!("Prod/Web");
        let selection = open(&app(&json!({"ProdWeb": web})), request(&[])).unwrap();
        let check = |values: &StackValues| {
            values.check_stacks_are_selected(&selection, Code::UnknownParameter, "parameters")
        };
        for key in ["Web", "Prod/Web", "ProdWeb"] {
            let parameters = parse(json!({key: {"P": "hunter2"}}));
            assert_eq!(parameters.for_stack(selection.stacks[0].names())["P"], "hunter2");
            assert_eq!(check(&parameters), Ok(()));
            assert!(!format!("{parameters:?}").contains("hunter2"));
        }
        let error = check(&parse(json!({"Wep": {"P": "v"}}))).unwrap_err();
        assert_eq!(error.code(), Code::UnknownParameter);
        assert_eq!(error.hint_text(), Some("did you mean `Web`?"));
    }
}
