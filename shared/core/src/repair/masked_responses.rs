//! Restores attributes of custom resources that the scrub of version 0.1.0 has masked by mistake.
//!
//! These attributes came from a handler's response, and cannot be read again. But the recorded properties and outputs that use an
//! attribute still have its value, perhaps with a dynamic reference instead of the masked part. For example, if the attribute `Url` is
//! `https://***.example.com` and an output with `Fn::GetAtt` of it is `https://prod.example.com`, the output has the original.
//!
//! A [`Pattern`] is a text with gaps where it has masks or references to secrets. The repair looks for the one recorded text
//! that fits the pattern of the attribute.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::address::ResourceAddress;
use crate::json;
use crate::provider::{Subject, choose};
use crate::run::stack::UnplannedStack;
use crate::secrets::attribute_store::store_named_in;
use crate::secrets::dynamic_reference::stored_pieces;
use crate::secrets::pattern::Pattern;
use crate::stack_plan::changes::masked::has_mask;
use crate::stack_plan::restored_response::RestoredResponse;
use crate::state::{Record, ResourceState};
use crate::template::Template;
use crate::value::Node;

/// Restores the masked responses of all custom resources in a stack.
///
/// Each response is added to `stack.restored_responses`, which the stored plan passes on to the deploy. A response
/// without references to secrets is also put into the record in memory, so that the plan already uses its values.
pub(super) fn restore_all(stack: &mut UnplannedStack) {
    let addresses: Vec<ResourceAddress> = stack.record.addresses().cloned().collect();

    for address in addresses {
        let template = stack.deployed.templates.get(&address.stack());
        let Some(Restoration { response, repaired_state }) =
            restore_response(&address, &stack.record, template)
        else {
            continue;
        };

        if let Some(state) = repaired_state {
            stack.record.put_resource(&address, state);
            stack.has_healed_attributes = true;
        }
        stack.restored_responses.insert(address, response);
    }
}

/// The restored response of one resource.
struct Restoration {
    response: RestoredResponse,
    /// The resource state with the restored attributes, for the record in memory. It is `None` if an attribute refers
    /// to a secret. The deploy then gets the attributes only through `response`.
    repaired_state: Option<ResourceState>,
}

fn restore_response(
    address: &ResourceAddress,
    record: &Record,
    template: Option<&Template>,
) -> Option<Restoration> {
    let restored = restored_attributes(address, record, template)?;
    let mut state = record.resource(address)?;
    let response = RestoredResponse::new(&state, &restored);

    if restored.secrets().is_empty()
        && let Value::Object(attributes) = restored.into_preview()
    {
        state.set_attributes(attributes);
        return Some(Restoration { response, repaired_state: Some(state) });
    }
    Some(Restoration { response, repaired_state: None })
}

/// A recorded value that may use an attribute, with the expression of the deployed template from which it was computed.
struct PossibleUse<'u> {
    /// This is `null` if the deployed template is not known, or has no such expression.
    expression: &'u Value,
    recorded: &'u Value,
}

/// Returns the attributes of a resource with the original texts in place of masked ones, or `None` if no original was
/// found. `template` is the deployed template of the stack that the resource is in, if it is known.
fn restored_attributes(
    address: &ResourceAddress,
    record: &Record,
    template: Option<&Template>,
) -> Option<Node> {
    // An *opaque* provider leaves the resource to a third party, such as the handler of a custom resource. Only such
    // resources are repaired here. `masked_attributes` reads the attributes of others from AWS again.
    let state = record.view(address)?;
    if !choose(Subject::Existing(state)).is_opaque() {
        return None;
    }
    let attributes = state.stored_attributes()?;
    if !json::strings(attributes).any(has_mask) {
        return None;
    }

    let outputs = record.outputs();
    let uses = possible_uses(address, record, &outputs, template);

    let (_, logical_id) = address.parts();
    let restored_members = attributes.as_object()?.iter().map(|(name, value)| {
        let get_att = json!({ "Fn::GetAtt": [logical_id, name] });
        (name.clone(), restore_masks(value, Some(&get_att), &uses))
    });
    let restored = Node::Map(restored_members.collect());
    if restored.preview() == *attributes { None } else { Some(restored) }
}

/// Returns the recorded values that may use an attribute of a resource: the properties of its dependents, and the `outputs`.
fn possible_uses<'u>(
    address: &ResourceAddress,
    record: &'u Record,
    outputs: &'u Map<String, Value>,
    template: Option<&'u Template>,
) -> Vec<PossibleUse<'u>> {
    let mut uses = Vec::new();
    for (dependent, dependent_state) in record.resource_states() {
        if !dependent_state.depends_on().any(|dependency| dependency == address) {
            continue;
        }
        let resource = template.and_then(|template| template.resources.get(&dependent.logical_id()));
        uses.push(PossibleUse {
            expression: resource.map_or(&Value::Null, |resource| &resource.properties),
            recorded: dependent_state.properties(),
        });
    }

    // The recorded outputs are those of the top-level stack, so the template of a nested stack has no expressions for them.
    let (nested_path, _) = address.parts();
    let top_level_template = if nested_path.is_empty() { template } else { None };
    for (name, recorded) in outputs {
        let output = top_level_template.and_then(|template| template.outputs.get(name.as_str()));
        uses.push(PossibleUse { expression: output.map_or(&Value::Null, |output| &output.value), recorded });
    }
    uses
}

/// Restores the masked strings in a value. A string whose original is not found keeps its mask. `get_att` is the
/// `Fn::GetAtt` that returns the value, if the value is a whole attribute.
fn restore_masks(value: &Value, get_att: Option<&Value>, uses: &[PossibleUse<'_>]) -> Node {
    // `get_att` returns the whole list or object, so the items and members are searched for by their patterns alone.
    let no_get_att = None;
    let restore_part = |part: &Value| restore_masks(part, no_get_att, uses);
    match value {
        Value::Array(items) => Node::List(items.iter().map(restore_part).collect()),
        Value::Object(members) => {
            Node::Map(members.iter().map(|(key, member)| (key.clone(), restore_part(member))).collect())
        }
        Value::String(text) if has_mask(text) => match find_original(&Pattern::new(text), get_att, uses) {
            Some(original_text) => Node::Text(stored_pieces(original_text)),
            None => Node::literal(value),
        },
        other => Node::literal(other),
    }
}

/// Returns the text that a masked pattern stands for, if the uses show exactly one candidate.
fn find_original<'u>(
    pattern: &Pattern,
    get_att: Option<&Value>,
    uses: &[PossibleUse<'u>],
) -> Option<&'u str> {
    let mut found_texts: Vec<&str> =
        uses.iter().flat_map(|possible_use| possible_use.texts_produced_by(get_att)).collect();
    if found_texts.is_empty() {
        // For example, the template uses the attribute in an `Fn::Sub`, or the template is not known. So all recorded
        // strings are searched. That finds `api.***.org`, but not `***.org`, because the start of a match is unknown.
        found_texts = uses
            .iter()
            .flat_map(|possible_use| json::strings(possible_use.recorded))
            .flat_map(|text| pattern.find_in(text))
            .collect();
    }

    found_texts.retain(|text| pattern.matches(text) && !hides_its_value(text));

    // The texts with masks are gone now, so each remaining gap is a reference to a secret.
    let (plain, with_references): (BTreeSet<&str>, BTreeSet<&str>) =
        found_texts.into_iter().partition(|text| Pattern::new(text).gap_count() == 0);
    // A plain text is preferred, because the secret behind a reference may have been rotated since the response.
    // The exception is an attribute that is only `***`. A response with `NoEcho` is recorded in that way on purpose.
    // A plain text in a dependent would then come from an earlier response, so only a reference is accepted.
    let is_only_mask = !pattern.has_text();
    let candidates = if plain.is_empty() || is_only_mask { with_references } else { plain };
    if candidates.len() == 1 { candidates.first().copied() } else { None }
}

/// Whether a text has a mask, or a reference to cdkd's store of secret attributes. Such a text fits the pattern as a
/// stand-in for the attribute, and does not tell what the handler has returned.
fn hides_its_value(text: &str) -> bool {
    has_mask(text) || store_named_in(text).is_some()
}

impl<'u> PossibleUse<'u> {
    /// Returns the recorded texts that `get_att` has produced, by walking the expression and the recorded value side by
    /// side. `get_att` is recognized where it is a whole value, or stands between literals in an `Fn::Join`.
    fn texts_produced_by(&self, get_att: Option<&Value>) -> Vec<&'u str> {
        let mut texts = Vec::new();
        match (self.expression, self.recorded) {
            (expression, Value::String(text)) if Some(expression) == get_att => texts.push(text.as_str()),
            (expression, Value::String(text)) => {
                texts.extend(joined_part(&expression["Fn::Join"], get_att, text));
            }
            (Value::Array(expressions), Value::Array(items)) if expressions.len() == items.len() => {
                for (expression, recorded) in expressions.iter().zip(items) {
                    let item = PossibleUse { expression, recorded };
                    texts.extend(item.texts_produced_by(get_att));
                }
            }
            (Value::Object(members), recorded) => {
                for (key, expression) in members {
                    let member = PossibleUse { expression, recorded: &recorded[key] };
                    texts.extend(member.texts_produced_by(get_att));
                }
            }
            _ => {}
        }
        texts
    }
}

/// Returns the part of a text that `get_att` has contributed to an `Fn::Join` with these `arguments`, if all other
/// parts are literal. For `["/", ["api", get_att, "v1"]]` and the text `api/prod/v1`, that is `prod`.
fn joined_part<'t>(arguments: &Value, get_att: Option<&Value>, mut text: &'t str) -> Option<&'t str> {
    let delimiter = arguments[0].as_str()?;
    let items = arguments[1].as_array()?;
    let (items_before, items_from_get_att) =
        items.split_at(items.iter().position(|item| Some(item) == get_att)?);

    for item in items_before {
        text = text.strip_prefix(item.as_str()?)?.strip_prefix(delimiter)?;
    }
    for item in items_from_get_att.iter().skip(1).rev() {
        text = text.strip_suffix(item.as_str()?)?.strip_suffix(delimiter)?;
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mask_at_an_end_is_restored_only_by_the_deployed_expression() {
        let reference = json!({ "Fn::GetAtt": ["Names", "Host"] });
        let between = |first: Value| json!({ "Fn::Join": ["", [first, reference, "/v1"]] });
        let secret = "{{resolve:secretsmanager:settings}}";

        for (masked, expression, recorded, expected) in [
            ("***.org", between(json!("https://")), "https://shop.org/v1", Some("shop.org")),
            ("***/v1", between(json!({ "Ref": "Scheme" })), "https://shop.org/v1/v1", None),
            ("api.***.org", Value::Null, "https://api.shop.org/v1", Some("api.shop.org")),
            ("***", reference.clone(), secret, Some(secret)),
            ("***", reference.clone(), "an earlier response", None),
        ] {
            let uses = [PossibleUse {
                expression: &json!({ "Url": expression }),
                recorded: &json!({ "Url": recorded }),
            }];
            assert_eq!(find_original(&Pattern::new(masked), Some(&reference), &uses), expected, "{masked}");
        }
    }
}
