//! Looks up the values that parameters get from Parameter Store. Start at [`BoundParameters::fill_from_ssm`].
//!
//! A *parameter* is declared by the template, and an *SSM parameter* is stored in Parameter Store. A parameter *of an
//! SSM type*, `AWS::SSM::Parameter::Value<…>`, links the two. It is given the name of an SSM parameter, such as
//! `/app/image`, and a `Ref` to it returns the value of that SSM parameter. The code calls such a parameter *fetched*.

use super::BoundParameters;
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::template::{Lookup, LookupResult, Lookups, ParameterType, Template, macros};
use crate::value::{Node, Reason};

impl BoundParameters {
    /// Gives the parameters of SSM types the values that were looked up.
    ///
    /// A parameter gets no value if nothing outside of `Rules` uses it. For example, CDK declares `BootstrapVersion`
    /// only for a rule, so cdkd never reads its SSM parameter (requirement A13).
    ///
    /// # Errors
    /// Returns [`Code::InvalidParameter`] for a parameter that refers to a `SecureString`. CloudFormation
    /// does not allow it either, and the secret would be visible wherever parameters are shown.
    pub fn fill_from_ssm(&mut self, template: &Template, lookups: &Lookups) -> Result<()> {
        let section_location = TemplateLocation::stack(template.stack.as_str()).down("Parameters");
        let mut errors = Vec::new();

        for (parameter, ssm_name) in &self.fetched {
            let Some(declaration) = template.parameters.get(parameter) else { continue };
            // A macro of the user gets the parameters, and may read one to which no expression refers.
            let is_used = template.uses_parameter(parameter) || macros::may_read(template, parameter);
            if !is_used {
                continue;
            }
            match look_up_value(parameter, declaration.kind, ssm_name, lookups) {
                Ok(value) => {
                    self.values.insert(parameter.clone(), value);
                }
                Err(error) => errors.push(error.location(&section_location.down(parameter.as_str()))),
            }
        }
        Error::all(errors)
    }
}

/// Returns the value of the SSM parameter `ssm_name`, as a string or a list, as the template's `parameter` needs it.
/// The value is unknown until `lookups` has it.
fn look_up_value(
    parameter: &str,
    parameter_type: ParameterType,
    ssm_name: &str,
    lookups: &Lookups,
) -> Result<Node> {
    let lookup = Lookup::Parameter(ssm_name.to_owned());

    // If there is no result yet, `get` notes the lookup. The caller then asks SSM, and calls `fill_from_ssm` again.
    let Some(result) = lookups.get(lookup.clone()) else {
        // If SSM does not have the parameter, an earlier stack of the run may still create it.
        let reason = if lookups.is_missing(&lookup) {
            Reason::Unwritten { name: ssm_name.to_owned() }
        } else {
            Reason::Other(format!("known after the SSM parameter `{ssm_name}` is read"))
        };
        return Ok(Node::Unknown(reason));
    };

    let wants_list = parameter_type == ParameterType::FetchedList;
    match result {
        LookupResult::List(items) if wants_list => {
            Ok(Node::List(items.into_iter().map(Node::text).collect()))
        }
        LookupResult::List(items) => Ok(Node::text(items.join(","))),
        LookupResult::Text(text) if wants_list => {
            Ok(Node::List(text.split(',').map(|item| Node::text(item.trim())).collect()))
        }
        LookupResult::Text(text) => Ok(Node::text(text)),
        LookupResult::Secret => {
            let message = format!(
                "parameter `{parameter}` names the SSM parameter `{ssm_name}`, which is a \
                 `SecureString`; template parameters cannot read that type"
            );
            Err(Error::new(Code::InvalidParameter, message)
                .hint("use the dynamic reference `{{resolve:ssm-secure:…}}` where the value is needed"))
        }
    }
}
