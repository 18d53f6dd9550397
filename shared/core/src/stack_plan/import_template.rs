//! Chooses the properties with which a resource is imported into a [temporary stack](crate::provider::temporary_stack). cdkd uses
//! such a CloudFormation stack for the updates and deletes that Cloud Control cannot make.
//!
//! An update takes two templates: one imports the resource, and the next has the desired properties. CloudFormation
//! changes only what differs between the two. For example, if the app sets a timeout of 30 and somebody has changed it
//! to 60, the import must say 60, or the update would not revert it. An import may also write its template to the
//! resource, which is another reason why it must have the values that are live in AWS.
//!
//! If no template can express the live values, `before_update` and `before_delete` return the reason as their error,
//! and no temporary stack is used. `lifecycle/temporary_stack.rs` calls both. `properties_with_placeholders` also
//! serves the release of a stack, and the provider for resources with a stack of their own.
//!
//! A *placeholder* here is a recorded text that CloudFormation would not resolve to the real value, such as a mask. A property is
//! *withheld* if its live value must stay out of the template, for example because it may be a secret.

use serde_json::Value;

use super::changes::update_route::replacing_paths;
use super::live::compare::is_nothing;
use super::live::imported::unconfirmed_properties;
use super::live::properties::{ForeignTexts, LiveModel, LiveProperties, has_hidden_text};
use crate::json::strings;
use crate::resource_types::import_writes_nothing;
use crate::schema::{TypeSchema, ValueType, loosely_equal};
use crate::secrets::dynamic_reference::HEAD;
use crate::state::ResourceState;
use crate::value::{MASK, Node, Piece, Secret};

/// Returns the names of the recorded properties that CloudFormation could not resolve to their real values. Such a property has a
/// mask, a dynamic reference into another account or region, or a text that only looks like a reference.
///
/// In old records, a mask cannot be told from asterisks that the app has written. So recorded asterisks count as
/// literal text if the template has asterisks too, anywhere in `template_properties`.
pub fn properties_with_placeholders(state: &ResourceState, template_properties: &Value) -> Vec<String> {
    let Node::Map(properties) = state.parsed_properties() else { return Vec::new() };

    let mut names = Vec::new();
    for (name, value) in properties {
        if has_placeholder(&value, template_properties) {
            names.push(name);
        }
    }
    names
}

/// Like `properties_with_placeholders`, but counts every recorded `***` as a mask, even if the app has written it.
fn properties_with_possible_placeholders(state: &ResourceState) -> Vec<String> {
    let template_without_asterisks = Value::Null;
    properties_with_placeholders(state, &template_without_asterisks)
}

fn has_placeholder(node: &Node, template_properties: &Value) -> bool {
    match node {
        Node::Map(members) => members.values().any(|member| has_placeholder(member, template_properties)),
        Node::List(items) => items.iter().any(|item| has_placeholder(item, template_properties)),
        Node::Text(text) => text.pieces().iter().any(|piece| match piece {
            // CloudFormation would resolve a plain text that looks like a dynamic reference.
            Piece::Plain(plain) => plain.contains(HEAD) || has_mask(plain, template_properties),
            Piece::Secret(secret) => !is_resolvable_by_cloudformation(secret),
            Piece::Unknown(_) => true,
        }),
        _ => false,
    }
}

/// Whether the dynamic reference of a secret is all that it takes to read it. That is not so for a secret that AWS has
/// generated, or one that has to be read in another account or region.
fn is_resolvable_by_cloudformation(secret: &Secret) -> bool {
    !secret.token.contains(MASK) && *secret == Secret::own(&secret.token)
}

/// Whether a recorded text has asterisks that the app has not written.
fn has_mask(text: &str, template_properties: &Value) -> bool {
    text.contains(MASK) && !strings(template_properties).any(|template_text| template_text.contains(MASK))
}

/// Why a property in AWS may differ from the record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Deviation {
    Drift,
    FailedUpdate,
}

/// Returns the properties with which a resource is imported before an update to the `desired` ones. `live` is what
/// Cloud Control has read.
///
/// The import starts from `LiveModel::properties`, which has the live values wherever a drift check would find a
/// difference. The loop below adds the properties that the record marks as drifted or as touched by a failed update,
/// because that comparison can miss them.
pub(crate) fn before_update(
    schema: &TypeSchema,
    state: &ResourceState,
    desired: &Value,
    live: &Value,
) -> Result<LiveProperties, String> {
    // A text that was set outside of the app goes into the template only if it looks like a setting.
    let model = LiveModel::new(schema, state, live, ForeignTexts::OnlySettings);
    let mut import = model.properties();

    check_matches_aws(state, &import, &properties_with_possible_placeholders(state))?;

    let has_desired_value = |name: &str, properties_to_compare: &Value| {
        ValueType::from_schema(schema).member(name).is_same(&properties_to_compare[name], &desired[name])
    };
    // These are the properties for which the read does not show that AWS has the desired value.
    let unconfirmed = unconfirmed_properties(schema, desired, live);

    // The update has to set each marked property again. CloudFormation sets a property only if the import has another
    // value than the desired template. So the import must not claim the desired value where AWS may have another one.
    let drifted = state.changed_by_hand().map(|name| (name, Deviation::Drift));
    let attempted = state.attempted().map(|(name, _)| (name, Deviation::FailedUpdate));
    for (name, deviation) in drifted.chain(attempted) {
        let was_attempted = deviation == Deviation::FailedUpdate;

        // The desired value differs from the recorded one, so the update sets this property anyway.
        if !has_desired_value(name, state.properties()) {
            continue;
        }
        // For example, a failed update has tried to set a new password. Nobody can tell which password the resource has
        // now.
        if was_attempted && is_write_only(schema, name) {
            return Err(format!(
                "the import needs the current value of {name}. An earlier failed update may have \
                 changed it, and AWS does not return it. Give {name} a new value in the app, so that \
                 the update sets it in any case"
            ));
        }

        // A property that is marked as drifted may still be intact, for example after a failed delete. The import needs
        // no change if the read confirms the desired value. But a read confirms nothing after a failed update, or for a
        // property that the template does not set, so there the two values have to be equal or both empty.
        let is_confirmed = !was_attempted && desired.get(name).is_some() && !unconfirmed.contains(name);
        let are_both_empty = is_nothing(&live[name]) && is_nothing(&desired[name]);
        if is_confirmed || are_both_empty || loosely_equal(&live[name], &desired[name]) {
            continue;
        }
        // From here on, the live value may differ from the desired one, and the update has to set the property. For a
        // drifted property that is create-only, even conditionally, CloudFormation might do that by a replacement.
        if !was_attempted && replacing_paths(schema).any(|path| path.top() == name) {
            return Err(format!(
                "CloudFormation might replace the resource to revert a manual change of its {name}; undo \
                 that change by hand"
            ));
        }

        // The import already has a live value that differs from the desired one.
        if !has_desired_value(name, &import.properties) {
            continue;
        }

        // Use the live value. If the read has none, the import leaves the property out. That is not possible for a
        // required property, and not right for a write-only one, which may be set although a read lacks it.
        if live.get(name).is_some() {
            import.properties[name] = model.whole_value(name).ok_or_else(|| why_withheld(name))?;
        } else if is_write_only(schema, name) || schema.required.iter().any(|required| required == name) {
            return Err(format!(
                "the import needs the current value of {name}. It may differ from the template, and AWS \
                 does not return it. Give {name} a new value in the app, so that the update sets it in \
                 any case"
            ));
        } else if let Some(properties) = import.properties.as_object_mut() {
            properties.shift_remove(name);
        }
    }
    Ok(import)
}

/// Whether AWS does not return a top-level property, or a part of it.
fn is_write_only(schema: &TypeSchema, name: &str) -> bool {
    schema.write_only.iter().any(|path| path.top() == name)
}

/// Returns the properties with which a resource is imported before its delete. `needed_by_delete` names the properties that the delete
/// needs. The values have to match AWS here too, because the delete may fail and leave the resource.
pub(crate) fn before_delete(
    schema: &TypeSchema,
    state: &ResourceState,
    needed_by_delete: &[String],
    live: &Value,
) -> Result<Value, String> {
    let mut import = LiveModel::new(schema, state, live, ForeignTexts::OnlySettings).properties();
    let mut with_placeholders = properties_with_possible_placeholders(state);

    // An import resolves dynamic references, and fails if a secret is gone by now. So optional write-only secrets are left out. A
    // resource handler does not change a password that it does not get.
    for path in &schema.write_only {
        let name = path.top().to_owned();
        let is_needed = schema.required.contains(&name) || needed_by_delete.contains(&name);
        if !is_needed && path.first(&import.properties).is_some_and(has_hidden_text) {
            path.remove(&mut import.properties);
        }
    }
    // A placeholder does no harm if the loop above has removed it.
    with_placeholders.retain(|name| has_hidden_text(&import.properties[name]));

    check_matches_aws(state, &import, &with_placeholders)?;
    Ok(import.properties)
}

/// Refuses an import whose template would misstate a live value, because the import might write the wrong value to the
/// resource.
///
/// A property in `placeholders` is always refused. A withheld property has its recorded value instead of the live one.
/// That is accepted for a type whose import writes nothing, such as a Lambda function.
fn check_matches_aws(
    state: &ResourceState,
    import: &LiveProperties,
    placeholders: &[String],
) -> Result<(), String> {
    if let Some(name) = placeholders.first() {
        return Err(format!("the resource's {name} contains a secret that a template cannot refer to"));
    }
    match import.withheld.first() {
        Some(name) if !import_writes_nothing(state.type_name()) => Err(why_withheld(name)),
        _ => Ok(()),
    }
}

/// Returns the reason for a property whose live value must stay out of a template, because it may be a secret.
fn why_withheld(name: &str) -> String {
    format!(
        "the resource's {name} was changed outside of the app, and the new value may be a secret; undo \
         that change by hand"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::schema::lookup;

    const JOB: &str = "AWS::Glue::Job";

    fn state(type_name: &str, properties: &Value) -> ResourceState {
        let mut state = ResourceState::new(type_name, "id");
        state.set_properties(properties.clone());
        state
    }

    fn imported(state: &ResourceState, live: &Value) -> Result<Value, String> {
        let schema = lookup(state.type_name()).unwrap();
        before_update(&schema, state, state.properties(), live).map(|found| found.properties)
    }

    #[test]
    fn the_import_has_what_drift_and_failed_updates_have_left() {
        let desired =
            json!({ "Timeout": 1, "MaxRetries": 1, "GlueVersion": "4.0", "ExecutionClass": "STANDARD" });
        let live = json!({ "Timeout": 2, "MaxRetries": 3, "GlueVersion": "4.0", "ExecutionClass": "FLEX" });
        let attempted =
            json!({ "Timeout": 1, "MaxRetries": 3, "GlueVersion": "wrong", "ExecutionClass": "STANDARD" });

        let mut job = state(JOB, &desired);
        job.note_failed_update(&state(JOB, &attempted), "call");
        job.add_changed_by_hand(["Timeout"]);
        assert_eq!(imported(&job, &live), Ok(live));
    }

    #[test]
    fn a_property_that_is_as_it_should_be_needs_no_difference() {
        let desired = json!({ "FilterPattern": "ERROR" });
        let mut filter = state("AWS::Logs::MetricFilter", &desired);
        filter.add_changed_by_hand(["FilterPattern"]);
        assert_eq!(imported(&filter, &desired), Ok(desired));
    }

    #[test]
    fn no_import_has_a_false_value_or_a_text_of_others() {
        let command = |script: &str| json!({ "Command": { "Name": "glueetl", "ScriptLocation": script } });
        assert!(imported(&state(JOB, &command("ours")), &command("theirs")).unwrap_err().contains("Command"));
        assert!(imported(&state(JOB, &command(MASK)), &command("plain")).unwrap_err().contains("secret"));

        let canary =
            |script: &str| state("AWS::Synthetics::Canary", &json!({ "Code": { "Script": script } }));
        let mut failed = canary("old");
        failed.note_failed_update(&canary("new"), "call");
        assert!(imported(&failed, &json!({})).unwrap_err().contains("failed update"));
    }

    #[test]
    fn the_import_before_a_delete_lacks_only_passwords() {
        let type_name = "AWS::RedshiftServerless::Namespace";
        let kept = json!({ "FinalSnapshotName": "last", "AdminUsername": "{{resolve:secretsmanager:user}}" });
        let mut properties = kept.clone();
        properties["AdminUserPassword"] = json!("{{resolve:secretsmanager:gone}}");

        let options = ["FinalSnapshotName".to_owned()];
        let found =
            before_delete(&lookup(type_name).unwrap(), &state(type_name, &properties), &options, &json!({}));
        assert_eq!(found, Ok(kept));
    }

    #[test]
    fn asterisks_of_the_app_are_no_mask() {
        let job = state(
            JOB,
            &json!({ "Description": "*** urgent ***", "Role": "{{resolve:secretsmanager:role}}" }),
        );
        assert_eq!(properties_with_placeholders(&job, job.properties()), [""; 0]);
        assert_eq!(properties_with_placeholders(&job, &Value::Null), ["Description"]);
    }
}
