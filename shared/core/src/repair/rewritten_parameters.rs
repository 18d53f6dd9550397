//! Repairs recorded parameter values that the scrub of version 0.1.0 has rewritten by mistake.
//!
//! A scrub removes leaked secrets from the state. If a parameter such as `Env=prod` happened to equal a secret, it became a reference
//! to that secret. A deploy that reuses the previous value would then compare the reference instead of `prod` in its conditions, and
//! could delete resources. So the deploy first recovers the original value.

use serde_json::Value;

use crate::error::{Code, Error, Result};
use crate::json;
use crate::revision::Revision;
use crate::run::stack::StackInputs;
use crate::secrets::pattern::Pattern;
use crate::stack_plan::changes::masked::undecided_pointers;
use crate::state::Record;
use crate::template::parse_document;

/// Returns the record with the original values of its parameters, or `None` if no recorded value is rewritten or the
/// run does not use the recorded values. `deployed` has the saved templates and parameters of the last deploy, and
/// `inputs` has those of the current one. The Lambda function `resolve` calls this before it plans a stack.
///
/// # Errors
/// Returns `InvalidParameter` if a condition may depend on a value that cannot be recovered.
pub fn with_original_parameters(
    record: &Record,
    deployed: &Revision,
    inputs: &StackInputs,
) -> Result<Option<Record>> {
    let given_parameters = &inputs.config.parameters;
    let Some(mut recorded_deploy) = record.deploy() else { return Ok(None) };

    // A rollback uses the parameter values of an earlier revision instead of the recorded values.
    let is_rollback = given_parameters.restored.is_some();
    if given_parameters.ignores_previous || is_rollback {
        return Ok(None);
    }
    if !recorded_deploy.parameters.values().any(is_rewritten) {
        return Ok(None);
    }

    let current_template = top_level_template(inputs);
    for (name, value) in &mut recorded_deploy.parameters {
        // A value from the input of the run or from the manifest of the assembly takes the place of the recorded value,
        // which then needs no repair. The value of a `NoEcho` parameter is hidden on purpose.
        let is_declared_plain =
            inputs.template.parameters.get(name).is_some_and(|declared| !declared.no_echo);
        let is_given =
            given_parameters.run.contains_key(name) || given_parameters.manifest.contains_key(name);
        let reuses_plain_value = is_declared_plain && !is_given;
        if reuses_plain_value && is_rewritten(value) {
            *value = original_value(&inputs.template.stack, name, value, deployed, &current_template)?;
        }
    }

    let mut repaired_record = record.clone();
    repaired_record.set_deploy(&recorded_deploy);
    Ok(Some(repaired_record))
}

/// Returns the top-level template of the current deploy as JSON, or null if it cannot be parsed.
fn top_level_template(inputs: &StackInputs) -> Value {
    // The top-level template has the empty path.
    let Some((_, body)) = inputs.documents().find(|(path, _)| path.is_empty()) else { return Value::Null };
    parse_document(body).map_or_default(Value::Object)
}

/// Whether a value contains a mask or a reference to a secret. Each of these is a gap of a `Pattern`. This is also true
/// of a reference that the user has passed on purpose, because the value alone does not tell the two apart.
fn is_rewritten(value: &Value) -> bool {
    json::strings(value).any(|text| Pattern::new(text).gap_count() > 0)
}

/// Looks for the original value of a rewritten parameter, first in the revision and then in the current template.
/// If neither has it, this returns the `recorded` value, or fails if that value may change the result of a condition.
fn original_value(
    stack: &str,
    name: &str,
    recorded: &Value,
    deployed: &Revision,
    current_template: &Value,
) -> Result<Value> {
    // The scrub did not rewrite short words in the revision, so the revision may still have the original value.
    if let Some(value) = deployed.parameters.get(name).filter(|value| !is_rewritten(value)) {
        return Ok(value.clone());
    }

    // Otherwise the scrub may have rewritten the same text in the saved template, for example in a `Default` or a
    // condition. The current template then has the original text in that place.
    let top_level_path = "";
    let Some(saved_template) = deployed.templates.get(top_level_path) else {
        // Without a saved template, nothing shows the original, or that a condition would change.
        return Ok(recorded.clone());
    };
    if let Some(original) = original_in_current_template(name, recorded, saved_template, current_template) {
        return Ok(original.clone());
    }

    // The original is unknown. For example, the scrub has rewritten `prod` both in the parameter and in the saved
    // condition `Env == prod`. The current template has `prod` again, which does not equal the rewritten parameter.
    // The condition would turn false, and the deploy would delete the resources that have this condition.
    if conditions_contain(saved_template, recorded) && !conditions_contain(current_template, recorded) {
        let message = format!(
            "cdkd cannot reuse the previous value of parameter `{name}`, on which a condition depends: the saved \
                 value may have been masked as a secret"
        );
        let hint = format!("pass the value in this deploy, with `--parameters {stack}:{name}=VALUE`");
        return Err(Error::new(Code::InvalidParameter, message).hint(hint));
    }
    Ok(recorded.clone())
}

/// Looks for the `recorded` value in the saved template, in the declaration of the parameter and in the conditions. Returns what the
/// current template has in the same place.
fn original_in_current_template<'t>(
    name: &str,
    recorded: &Value,
    saved_template: &Value,
    current_template: &'t Value,
) -> Option<&'t Value> {
    let sections = [
        (&saved_template["Parameters"][name], &current_template["Parameters"][name]),
        (&saved_template["Conditions"], &current_template["Conditions"]),
    ];

    // An undecided pointer leads to two texts that differ, but may stand for the same value. For example, `/Default`
    // leads to a reference to a secret in the saved template, and to `prod` in the current template.
    for (saved_section, current_section) in sections {
        for pointer in undecided_pointers(saved_section, current_section) {
            if saved_section.pointer(&pointer) == Some(recorded)
                && let Some(original) = current_section.pointer(&pointer)
            {
                return Some(original);
            }
        }
    }
    None
}

fn conditions_contain(template: &Value, value: &Value) -> bool {
    json::strings(&template["Conditions"]).any(|text| value == text)
}

#[cfg(test)]
mod tests {
    use crate::address::StackPath;
    use serde_json::json;

    use super::*;

    #[test]
    fn s25_a_rewritten_parameter_never_turns_a_condition() {
        let reference = json!("{{resolve:secretsmanager:settings:SecretString:stage::}}");
        let template = |name: &str, value: &Value| json!({ "Conditions": { name: { "Fn::Equals": [{ "Ref": "Stage" }, value] } } });
        let healed = |in_revision: &Value, app: &Value| {
            let mut deployed = Revision::default();
            deployed.parameters.insert("Stage".to_owned(), in_revision.clone());
            deployed.templates.insert(StackPath::ROOT, template("IsProd", in_revision));
            original_value("Api", "Stage", &reference, &deployed, app).map_err(|error| error.code())
        };

        assert_eq!(healed(&json!("prod"), &template("IsProd", &json!("prod"))), Ok(json!("prod")));
        assert_eq!(healed(&reference, &template("IsProd", &json!("prod-eu"))), Ok(json!("prod-eu")));
        assert_eq!(healed(&reference, &template("IsProd", &reference)), Ok(reference.clone()));
        assert_eq!(healed(&reference, &template("Renamed", &json!("prod-eu"))), Err(Code::InvalidParameter));
    }
}
