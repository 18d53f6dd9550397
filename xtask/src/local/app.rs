//! Decides in which accounts and regions of the emulator the stacks of an app live.

use std::collections::BTreeSet;

use cdkd_core::assembly::stacks::glob::glob_matches;
use cdkd_test_support::{ACCOUNT, REGION};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Environment {
    pub account: String,
    pub region: String,
}

impl Default for Environment {
    fn default() -> Self {
        Self { account: ACCOUNT.to_owned(), region: REGION.to_owned() }
    }
}

/// An element of what `cdkdctl list --json` prints.
#[derive(Deserialize)]
pub struct ListedStack {
    path: String,
    name: String,
    account: Option<String>,
    region: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stack {
    /// The construct path, such as `Prod/Api`.
    pub path: String,
    pub name: String,
    pub environment: Environment,
}

impl Stack {
    /// Whether an argument is a name of this stack, a pattern for it, or the path of one of its constructs.
    fn is_named_by(&self, argument: &str) -> bool {
        let is_inside = argument.strip_prefix(&self.path).is_some_and(|rest| rest.starts_with('/'));
        is_inside || glob_matches(argument, &self.path) || glob_matches(argument, &self.name)
    }
}

/// Gives each stack an environment. Those without an account get that of the first stack that has one, or else the default.
pub fn place(listed: Vec<ListedStack>, default: &Environment) -> Vec<Stack> {
    let first_account = listed.iter().find_map(|stack| stack.account.clone());
    let account = first_account.unwrap_or_else(|| default.account.clone());

    let mut stacks = Vec::new();
    for stack in listed {
        let environment = Environment {
            account: stack.account.unwrap_or_else(|| account.clone()),
            region: stack.region.unwrap_or_else(|| default.region.clone()),
        };
        stacks.push(Stack { path: stack.path, name: stack.name, environment });
    }
    stacks
}

/// Returns the first stack that one of the arguments names.
pub fn first_named<'s>(stacks: &'s [Stack], arguments: &[String]) -> Option<&'s Stack> {
    // These two mean all stacks of the caller's account.
    let names: Vec<&String> =
        arguments.iter().filter(|argument| !["*", "**"].contains(&argument.as_str())).collect();
    stacks.iter().find(|stack| names.iter().any(|name| stack.is_named_by(name)))
}

pub fn accounts(stacks: &[Stack]) -> BTreeSet<String> {
    stacks.iter().map(|stack| stack.environment.account.clone()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn stacks() -> Vec<Stack> {
        let listed = json!([
            { "path": "Tools", "name": "Tools", "account": null, "region": null },
            { "path": "Dev/Api", "name": "Dev-Api", "account": "111122223333", "region": "eu-west-1" },
            { "path": "Prod/Api", "name": "Prod-Api", "account": "444455556666", "region": "eu-west-1" },
        ]);
        place(serde_json::from_value(listed).unwrap(), &Environment::default())
    }

    #[test]
    fn a_stack_without_an_environment_joins_the_first_account_of_its_app() {
        let tools = stacks().remove(0).environment;
        assert_eq!((tools.account.as_str(), tools.region.as_str()), ("111122223333", REGION));
    }

    #[test]
    fn an_argument_names_a_stack_in_each_way_of_cdkdctl() {
        let stacks = stacks();
        let named =
            |argument: &str| first_named(&stacks, &[argument.to_owned()]).map(|stack| stack.name.as_str());

        for argument in ["Prod/Api", "Prod-Api", "Prod/*", "Prod*", "Prod/Api/Handler"] {
            assert_eq!(named(argument), Some("Prod-Api"), "{argument}");
        }
        assert_eq!(named("Prod/ApiV2"), None);
    }
}
