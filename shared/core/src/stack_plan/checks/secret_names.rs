//! Refuses a template that would derive a wrong name from the ARN of a secret.
//!
//! For `secret.secretName`, CDK splits the end of the ARN at each `-`. It joins as many parts as the name in the app has,
//! or two if the app has none. The names from cdkd 0.3.0 and from `@cdkd/cli` have the stack before the logical id.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::error::{Code, Error, Result, TemplateLocation};
use crate::schema::ends_with_hash;
use crate::template::{OpenedStack, StackTree, ValueSources, evaluate};

/// # Errors
/// Returns `InvalidTemplate` for each secret whose name would be cut short.
pub(crate) fn check(tree: &StackTree<'_>, sources: ValueSources<'_>) -> Result<()> {
    let mut errors = Vec::new();
    for (path, stack) in tree.stacks() {
        let selections = selections_in(stack);
        if selections.is_empty() {
            continue;
        }

        let location = TemplateLocation::stack(stack.key.stack.as_str());
        let mut parts_by_arn: BTreeMap<String, u64> = BTreeMap::new();
        tree.scope(path, sources, |scope| {
            for (arn, index) in selections {
                // The planner reports the errors of expressions, and a new secret has no ARN yet.
                let Ok(arn) = evaluate(arn, scope, &location) else { continue };
                let Some(arn) = arn.as_plain() else { continue };
                let parts = parts_by_arn.entry(arn.to_owned()).or_default();
                *parts = (*parts).max(index + 1);
            }
            Ok(())
        })?;

        let refusals = parts_by_arn.iter().filter_map(|(arn, parts)| refusal(arn, *parts));
        errors.extend(refusals.map(|error| error.location(&location)));
    }
    Error::all(errors)
}

fn selections_in<'t>(stack: &'t OpenedStack<'_>) -> Vec<(&'t Value, u64)> {
    let template = &stack.template;
    let properties = template.active_resources(&stack.conditions).map(|(_, resource)| &resource.properties);
    let mut to_visit: Vec<&Value> =
        properties.chain(template.outputs.values().map(|output| &output.value)).collect();

    let mut selections = Vec::new();
    while let Some(expression) = to_visit.pop() {
        match expression {
            Value::Array(items) => to_visit.extend(items),
            Value::Object(members) => {
                selections.extend(selected_part_of_name(expression));
                to_visit.extend(members.values());
            }
            _ => {}
        }
    }
    selections
}

/// If an expression selects one part of the name at the end of an ARN, returns the expression of the ARN and the index.
fn selected_part_of_name(expression: &Value) -> Option<(&Value, u64)> {
    let (name, index) = selected_part(expression, "-")?;
    let (arn, 6) = selected_part(name, ":")? else { return None };
    Some((arn, index))
}

fn selected_part<'e>(expression: &'e Value, delimiter: &str) -> Option<(&'e Value, u64)> {
    let select = expression.get("Fn::Select")?;
    let split = select[1].get("Fn::Split").filter(|split| split[0] == delimiter)?;
    Some((&split[1], select[0].as_u64()?))
}

/// CDK ends a logical id with a hash of eight hexadecimal digits.
fn is_logical_id_of_cdk(word: &str) -> bool {
    word.len() > 8 && word.bytes().rev().take(8).all(|digit| matches!(digit, b'0'..=b'9' | b'A'..=b'F'))
}

fn refusal(arn: &str, selected_parts: u64) -> Option<Error> {
    let (_, with_suffix) =
        arn.split_once(":secret:").filter(|(start, _)| start.contains(":secretsmanager:"))?;
    let (name, _) = with_suffix.rsplit_once('-')?;
    let parts: Vec<&str> = name.split('-').collect();
    let is_generated = ends_with_hash(name) || parts.iter().skip(1).any(|part| is_logical_id_of_cdk(part));
    if selected_parts != 2 || parts.len() <= 2 || !is_generated {
        return None;
    }

    let derived = parts[..2].join("-");
    let message = format!(
        "the app would call the secret `{name}` by the name `{derived}`, because `secretName` takes only the first two \
         parts of a name that the app does not set"
    );
    Some(Error::new(Code::InvalidTemplate, message).detail("secret", name).hint(format!(
        "set `secretName: '{name}'` on that secret, and deploy again. It is not replaced, and keeps its value. If several \
         stacks share the construct, each needs the name of its own secret. For the default credentials of a database, use \
         `Credentials.fromUsername(USER, {{ secretName }})`"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_generated_name_that_is_cut_short_is_refused() {
        let table = [
            ("Shop-Db1A2B-weel66e4ab", 2, true),
            ("shop-prod-Db1A2B-weel66e4ab", 2, true),
            ("shop-prod-Db1A2B-weel66e4ab", 4, false),
            ("Db1A2B-weel66e4ab", 2, false),
            ("shop-prod-Db96A16774", 2, true),
            ("Shop-Db96A16774-0123456789ab", 2, true),
            ("shop-prod-db", 2, false),
        ];
        for (name, parts, is_refused) in table {
            let arn = format!("arn:aws:secretsmanager:eu-west-1:123456789012:secret:{name}-AwMLKc");
            assert_eq!(refusal(&arn, parts).is_some(), is_refused, "{name} {parts}");
        }
    }
}
