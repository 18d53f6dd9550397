//! Deals with the user's own macros: which of them the installation allows, and which a stack provides. Start with
//! [`check_allowed`].

use serde_json::Value;

use crate::assembly::SelectedStack;
use crate::assembly::stacks::glob::glob_matches;
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::resource_types;
use crate::template::macros::Expansion;
use crate::template::parse_document;

/// Fails with `UnsupportedIntrinsic` if a macro of the user matches none of the `allowed` patterns.
pub fn check_allowed(expansion: &Expansion, allowed: &[String]) -> Result<()> {
    let is_allowed = |name: &&str| allowed.iter().any(|pattern| glob_matches(pattern.trim(), name));
    let refused: Vec<String> =
        expansion.user_macros().filter(|name| !is_allowed(name)).map(str::to_owned).collect();
    let Some(name) = refused.first() else { return Ok(()) };
    let allowed_with_refused = [allowed, &refused].concat().join(",");
    Err(Error::new(
        Code::UnsupportedIntrinsic,
        format!("the template uses the macro `{name}`, and cdkd's installation does not allow the macro"),
    )
    .location(&TemplateLocation::stack(expansion.stack.as_str()))
    .hint(format!(
        "a macro runs code even in a plan, so an administrator has to allow it, by setting the \
         installation's parameter `Macros` to `{allowed_with_refused}`"
    )))
}

impl SelectedStack {
    /// Returns the names of the macros that the stack itself provides. `read-assembly` warns if the run has used one of
    /// them, because macros run before any stack is deployed, and thus in their previous version.
    pub fn provided_macros(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (_, template) in self.templates() {
            let Ok(document) = parse_document(template) else { continue };
            let Some(resources) = document.get("Resources").and_then(Value::as_object) else { continue };
            for resource in resources.values() {
                if resource["Type"] == resource_types::MACRO
                    && let Some(name) = resource["Properties"]["Name"].as_str()
                {
                    names.push(name.to_owned());
                }
            }
        }
        names
    }
}
