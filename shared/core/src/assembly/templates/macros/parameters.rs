//! Binds the parameters with which the macros of a root stack run, and makes sure that the deploy uses the same values.
//! Start with [`SelectedStack::bind_for_macros`].

use serde_json::{Map, Value};

use crate::assembly::SelectedStack;
use crate::error::{Code, Error, Result};
use crate::json::scalar;
use crate::template::macros;
use crate::template::{BoundParameters, Lookups, ParameterOrigin, ParameterSources};

impl SelectedStack {
    /// Binds the parameters of the root stack, so that its macros can run.
    ///
    /// A value that comes from the previous deploy or from a `Default` is also copied into `self.parameters`, as if the
    /// manifest had it. Another run may record a different value before this run locks the stack. With the copy, the
    /// deploy still uses the value that the macros have seen.
    ///
    /// Fails as `macros::bind_parameters`.
    pub fn bind_for_macros(
        &mut self,
        sources: &ParameterSources,
        lookups: &Lookups,
    ) -> Result<BoundParameters> {
        let bound = macros::bind_parameters(&self.template, self.name.as_str(), sources, lookups)?;
        for (name, value) in bound.stored() {
            let is_previous_or_default = matches!(
                bound.sources.get(&name),
                Some(ParameterOrigin::Previous | ParameterOrigin::Default)
            );
            if is_previous_or_default {
                self.parameters.insert(name, parameter_text(&value));
            }
        }
        Ok(bound)
    }

    /// Fails with `MissingParameter` if the macros of a renamed stack have run with a default, although the stack
    /// inherits another value from its old name.
    ///
    /// For example, the old stack was deployed with `Stage=prod`, and the default is `dev`. Macros run before the
    /// inherited values are known, so they have expanded the template for `dev`.
    ///
    /// `bound` is the result of `bind_for_macros`, which has also copied the defaults into `self.parameters`.
    pub fn check_macros_used_inherited_values(
        &self,
        inherited: &Map<String, Value>,
        bound: &BoundParameters,
    ) -> Result<()> {
        for (name, inherited_value) in inherited {
            if bound.sources.get(name) == Some(&ParameterOrigin::Default)
                && let Some(used_default) = self.parameters.get(name)
                && *used_default != parameter_text(inherited_value)
            {
                return Err(self.inherited_too_late_error(name));
            }
        }
        Ok(())
    }

    fn inherited_too_late_error(&self, name: &str) -> Error {
        let message = format!(
            "the stack was renamed to `{}`, and its macros need the value of the parameter `{name}` \
             before cdkd can copy it from the old stack",
            self.name
        );
        Error::new(Code::MissingParameter, message).hint(format!(
            "pass the parameter's current value in this deploy, with `--parameters {}:{name}=VALUE`",
            self.name
        ))
    }
}

/// Returns the value of a parameter as a manifest has it, with commas between the items of a list.
fn parameter_text(value: &Value) -> String {
    crate::json::items_or_single(value).iter().filter_map(scalar).collect::<Vec<_>>().join(",")
}
