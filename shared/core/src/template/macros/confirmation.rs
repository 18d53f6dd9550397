//! Confirms the result of the user's macros once the deploy knows the values for which they have got stand-ins.
//!
//! No stand-in can show that a macro compares a parameter with one particular value, such as `prod`. Only the real value can.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::comparison::dependent_place;
use super::hidden::mentions;
use super::{Expansion, LONGEST_PARAMETER, hidden_text, plain};
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::template::{Scope, partial};

/// Two requests for the same template, whose results may differ only where a macro has copied a value.
pub struct Confirmation<'a> {
    pub with_stand_ins: &'a Expansion,
    pub with_values: Expansion,
    /// The real values, by the names of their parameters.
    values: BTreeMap<String, String>,
}

impl Expansion {
    /// Whether a macro of the user gets a stand-in, whose value the deploy may learn.
    pub fn needs_confirmation(&self) -> bool {
        self.own_macros().next().is_some() && self.withheld_expressions().next().is_some()
    }

    /// Returns the requests with the values that `scope` knows. There are none if all values are secret or still unknown.
    pub fn confirmation(&self, scope: &Scope<'_>) -> Option<Confirmation<'_>> {
        let mut values = BTreeMap::new();
        for (parameter, expression) in self.withheld_expressions() {
            let mut declared = scope.template.parameters.iter();
            if declared.any(|(name, declaration)| declaration.no_echo && mentions(&expression, name)) {
                continue;
            }
            let Some(value) = plain(&partial::evaluate(&expression, scope)) else { continue };
            let value = hidden_text(&value);
            if value.len() <= LONGEST_PARAMETER {
                values.insert(parameter, value);
            }
        }
        if values.is_empty() {
            return None;
        }
        let mut with_values = self.clone();
        with_values.parameters.extend(values.clone());
        Some(Confirmation { with_stand_ins: self, with_values, values })
    }

    /// Returns each parameter of the request that has a stand-in, with the expression that yields its real value.
    fn withheld_expressions(&self) -> impl Iterator<Item = (String, Value)> {
        let declared = self.unknown_parameters.iter().map(|name| (name.clone(), json!({ "Ref": name })));
        declared.chain(self.hidden.expressions())
    }
}

impl Confirmation<'_> {
    /// Whether the processed templates of the two requests mean the same.
    pub fn agree(&self, of_stand_ins: &[u8], of_values: &[u8]) -> bool {
        self.filled_in(of_stand_ins) == self.filled_in(of_values)
    }

    /// Refuses processed templates that differ because of the values. `repeated` is from a second run with the stand-ins, and shows
    /// which places change with each run anyway.
    ///
    /// # Errors
    /// Returns [`Code::UnsupportedIntrinsic`].
    pub fn check(&self, of_stand_ins: &[u8], repeated: &[u8], of_values: &[u8]) -> Result<()> {
        let place = dependent_place(
            &self.filled_in(of_stand_ins),
            &self.filled_in(repeated),
            &self.filled_in(of_values),
        );
        let Some(place) = place else { return Ok(()) };
        let declared = &self.with_stand_ins.unknown_parameters;
        let names: Vec<String> = self
            .values
            .keys()
            .filter(|name| declared.contains(name))
            .map(|name| format!("`{name}`"))
            .collect();
        let cause = if names.is_empty() { "an expression".to_owned() } else { names.join(" or ") };
        let message = format!(
            "a macro decides `{}` by the value of {cause}, which was not known when the deploy was planned",
            place.trim_start_matches('.')
        );
        Err(Error::new(Code::UnsupportedIntrinsic, message)
            .place(&TemplateLocation::stack(self.with_stand_ins.stack.as_str()))
            .hint("pass the value as a literal, or from a parameter of Parameter Store that exists before the deploy"))
    }

    fn filled_in(&self, processed: &[u8]) -> Value {
        let mut template = self.with_stand_ins.comparable(processed);
        self.with_stand_ins.stand_ins.fill_in(&mut template, &self.values);
        template
    }
}
