//! Simplifies the views of plans before they are rendered for people. Programs get the original views, with exact paths and
//! values.
//!
//! For example, an ARN becomes the construct path of its resource, a JSON string is compared field by field, and `Tags.2` becomes
//! `Tags[team]`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use similar::{Algorithm, DiffTag, capture_diff_slices};

use super::groups::without_position;
use crate::schema::ValueType;
use crate::stack_plan::Operation;
use crate::stack_plan::view::differences::{Difference, differences_as};
use crate::stack_plan::view::identifiers::Identifiers;
use crate::stack_plan::view::stack_view::StackView;

/// Returns the views from which text, Markdown and the page are written. With `verbose`, they keep their ids and positions.
pub(super) fn readable(plans: &[StackView], verbose: bool) -> Vec<StackView> {
    let mut plans = plans.to_vec();
    for plan in &mut plans {
        show_dates(plan);
        // The setting `Pruned` is a flag for programs, which says that a prune or a rollback destroys the stack.
        if plan.is_pruned() {
            plan.settings.retain(|setting| setting.path != "Pruned");
            plan.warnings.insert(0, "the stack is destroyed".to_owned());
        }
        for resource in plan.resources.iter_mut().filter(|resource| !resource.is(Operation::Create)) {
            resource.properties = resource.properties.iter().flat_map(split_user_data).collect();
        }
        if verbose {
            continue;
        }

        show_constructs(plan);
        show_causes(plan);
        for permission in &mut plan.permissions {
            // The sentence is written from `gained`, the new part of the statement, or else from the whole one in
            // `what`.
            let statement = permission.gained.as_mut().unwrap_or(&mut permission.what);
            shorten_source_condition(statement);
        }
        split_differences(plan);
    }
    plans
}

/// Splits the changed properties of existing resources into the fields and keys that differ.
fn split_differences(plan: &mut StackView) {
    for resource in plan.resources.iter_mut().filter(|resource| !resource.is(Operation::Create)) {
        let leaves = resource.properties.iter().flat_map(split_json_text);
        resource.properties = leaves.flat_map(|difference| split_by_key(&difference)).collect();
    }
}

/// Splits one difference as a plan does.
pub(in crate::render) fn split(difference: &Difference) -> Vec<Difference> {
    let leaves: Vec<Difference> = split_user_data(difference).iter().flat_map(split_json_text).collect();
    leaves.iter().flat_map(split_by_key).collect()
}

/// Shows the expiry of the stack as dates. The setting `Expires` has only the flags `yes` and `later`, for programs, so
/// it is replaced with `plan.expiry`, which has the dates.
fn show_dates(plan: &mut StackView) {
    let Some(expiry) = &plan.expiry else { return };
    if let Some(setting) = plan.settings.iter_mut().find(|setting| setting.path == expiry.path) {
        setting.clone_from(expiry);
    }
}

/// Replaces ids and ARNs with construct paths.
fn show_constructs(plan: &mut StackView) {
    let identifiers = Identifiers::from_view(plan);

    // Statements and permissions are shown as sentences, which have `Jobs.Arn` where other values have `${Jobs.Arn}`.
    let mut in_sentences: Vec<&mut Value> = Vec::new();
    for statement in plan.resources.iter_mut().flat_map(|resource| &mut resource.statements) {
        in_sentences.extend(&mut statement.before);
        in_sentences.extend(&mut statement.after);
    }
    for permission in &mut plan.permissions {
        in_sentences.push(&mut permission.what);
        in_sentences.extend(&mut permission.gained);
    }
    for value in in_sentences {
        identifiers.replace_in_sentence(value);
    }
    for value in plan.values_mut() {
        identifiers.replace(value);
    }
}

/// If a resource is replaced because another one changes, as a version is because of its function, names the other one by its
/// construct path.
fn show_causes(plan: &mut StackView) {
    let mut paths_by_id = BTreeMap::<String, String>::new();
    for resource in &plan.resources {
        if let Some(path) = &resource.path {
            paths_by_id.insert(resource.id.clone(), path.clone());
        }
    }

    for resource in &mut plan.resources {
        for cause in resource.because.iter_mut().flatten() {
            // A cause is either the name of a property or the id of another resource. If a changed property and a
            // resource have the same name, the cause is taken for the property.
            let is_property =
                resource.properties.iter().any(|property| property.path.starts_with(cause.as_str()));
            if let Some(path) = paths_by_id.get(cause.as_str())
                && !is_property
            {
                cause.clone_from(path);
            }
        }
    }
}

/// Shortens a statement for a service whose only condition is `aws:SourceArn`. The condition becomes the field `SourceArn`, as in
/// an `AWS::Lambda::Permission`, which reads as "for …".
fn shorten_source_condition(statement: &mut Value) {
    let Some((operator, keys)) = only_entry(&statement["Condition"]) else { return };
    let Some((key, source_arn)) = only_entry(keys) else { return };
    let is_for_service = only_entry(&statement["Principal"]).is_some_and(|(kind, _)| kind == "Service");
    let is_source_arn_condition =
        ["ArnEquals", "ArnLike"].contains(&operator.as_str()) && key.eq_ignore_ascii_case("aws:SourceArn");
    if !is_for_service || !is_source_arn_condition {
        return;
    }

    let source_arn = source_arn.clone();
    if let Some(fields) = statement.as_object_mut() {
        fields.remove("Condition");
        fields.insert("SourceArn".to_owned(), source_arn);
    }
}

/// Returns the key and the value of an object that has exactly one entry.
fn only_entry(object: &Value) -> Option<(&String, &Value)> {
    let entries = object.as_object()?;
    if entries.len() == 1 { entries.iter().next() } else { None }
}

/// Decodes the user data of a server, and returns the lines that differ.
fn split_user_data(difference: &Difference) -> Vec<Difference> {
    let decoded = |side: &Option<Value>| match side {
        Some(encoded) => String::from_utf8(STANDARD.decode(encoded.as_str()?).ok()?).ok(),
        None => Some(String::new()),
    };
    if !difference.path.ends_with("UserData") {
        return vec![difference.clone()];
    }
    let Some(before) = decoded(&difference.before) else { return vec![difference.clone()] };
    // The new script may refer to a resource that does not exist yet.
    let Some(after) = decoded(&difference.after) else {
        let length = json!(format!("({})", crate::text::several(before.lines().count(), "line")));
        return vec![Difference { before: difference.before.as_ref().map(|_| length), ..difference.clone() }];
    };

    let [before, after] = [&before, &after].map(|text| Vec::from_iter(text.split('\n')));
    let path = |index: usize| format!("{} (line {})", difference.path, index + 1);
    let mut lines = Vec::new();
    for operation in capture_diff_slices(Algorithm::Myers, &before, &after) {
        let (tag, removed, added) = operation.as_tag_tuple();
        if tag != DiffTag::Equal {
            lines.extend(removed.map(|index| Difference {
                path: path(index),
                before: Some(json!(before[index])),
                after: None,
            }));
            lines.extend(added.map(|index| Difference {
                path: path(index),
                before: None,
                after: Some(json!(after[index])),
            }));
        }
    }
    lines
}

/// Compares two texts that are objects in JSON, such as definitions of a state machine, leaf by leaf.
fn split_json_text(difference: &Difference) -> Vec<Difference> {
    let before = parse_at_path(&difference.path, difference.before.as_ref());
    let after = parse_at_path(&difference.path, difference.after.as_ref());
    let (Some(before), Some(after)) = (before, after) else {
        return vec![difference.clone()];
    };

    let leaves = differences_as(ValueType::OPEN, &before, &after);
    // Texts that differ only in their layout are still a change.
    if leaves.is_empty() { vec![difference.clone()] } else { leaves }
}

/// Parses a text that is an object in JSON. Returns `{ path: object }`, so that the paths of its leaves begin with `path`.
fn parse_at_path(path: &str, text: Option<&Value>) -> Option<Value> {
    let parsed: Value = text?.as_str()?.parse().ok()?;
    if parsed.is_object() { Some(json!({ path: parsed })) } else { None }
}

/// Names an added or removed tag or variable by its key, as in `Tags[team]`. A resource that had no tags gains the
/// whole list `Tags`, and any other gains an item such as `Tags.2`. By its key, a new tag reads the same in both cases.
fn split_by_key(difference: &Difference) -> Vec<Difference> {
    // Only an addition or a removal is split. It has a value on exactly one side.
    let ((Some(value), None) | (None, Some(value))) = (&difference.before, &difference.after) else {
        return vec![difference.clone()];
    };

    let list_path = without_position(difference);
    let is_list_item = list_path != difference.path;
    let items = match value {
        item if is_list_item => std::slice::from_ref(item),
        Value::Array(items) if !items.is_empty() => items.as_slice(),
        _ => return vec![difference.clone()],
    };

    let mut keyed_differences = Vec::new();
    for item in items {
        // The position of an item without a key may matter, as in a command or among cache behaviors.
        let Some((key, item_value)) = key_and_value(item) else { return vec![difference.clone()] };
        keyed_differences.push(Difference {
            path: format!("{list_path}[{key}]"),
            before: difference.before.is_some().then(|| item_value.clone()),
            after: difference.after.is_some().then(|| item_value.clone()),
        });
    }
    keyed_differences
}

/// Returns the key and the value of a list item such as `{"Key": "team", "Value": "a"}`, if it has no other fields.
fn key_and_value(item: &Value) -> Option<(&str, &Value)> {
    let fields = item.as_object().filter(|fields| fields.len() == 2)?;
    let key = fields.get("Key").or_else(|| fields.get("Name"))?;
    Some((key.as_str()?, fields.get("Value")?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::render::plan::{Remarks, markdown, page, report};
    use crate::stack_plan::view::from_json;

    fn in_all_forms(plan: &Value, verbose: bool) -> [String; 3] {
        let plans = [from_json(plan)];
        let remarks = Remarks { verbose, ..Remarks::default() };
        [report(&plans, remarks), markdown(&plans, remarks), page(&plans, remarks)]
    }

    #[test]
    fn every_form_has_constructs_in_the_place_of_ids() {
        let statement = json!({ "Effect": "Allow", "Action": "a:B", "Resource": "arn:jobs" });
        let plan = json!({
            "changes": true,
            "identifiers": [{ "value": "arn:jobs", "construct": "Data/Jobs.Arn" }],
            "resources": [{
                "id": "Rule", "operation": "update",
                "properties": [{ "path": "Target", "before": "arn:jobs" }],
                "statements": [{ "property": "Policy", "after": statement }],
            }],
            "rights": [{ "id": "Rule", "change": "allow", "what": statement }],
            "outputs": [{ "name": "Jobs", "after": "arn:jobs" }],
        });
        for shown in in_all_forms(&plan, false) {
            assert!(shown.contains("${Data/Jobs.Arn}") && shown.contains("a:B on Data/Jobs.Arn"), "{shown}");
            assert!(!shown.contains("arn:jobs"), "{shown}");
        }
        assert!(in_all_forms(&plan, true).iter().all(|shown| shown.contains("arn:jobs")));
    }

    #[test]
    fn every_form_has_the_date_of_an_expiry() {
        let date = "2027-01-02 03:04:05 UTC";
        let plan = json!({
            "changes": true,
            "settings": [{ "path": "Expires", "after": "yes" }],
            "expiry": { "path": "Expires", "after": date },
        });
        for shown in in_all_forms(&plan, false) {
            assert!(shown.contains(date) && !shown.contains("yes"), "{shown}");
        }
    }

    #[test]
    fn only_the_source_of_a_service_is_told_without_its_condition() {
        let service = json!({ "Service": "sns.amazonaws.com" });
        let mut statement =
            json!({ "Principal": service, "Condition": { "ArnEquals": { "aws:SourceArn": "T" } } });
        shorten_source_condition(&mut statement);
        assert_eq!(statement, json!({ "Principal": service, "SourceArn": "T" }));

        for (principal, condition) in [
            (json!("*"), json!({ "ArnEquals": { "aws:SourceArn": "T" } })),
            (service.clone(), json!({ "ArnNotEquals": { "aws:SourceArn": "T" } })),
            (service.clone(), json!({ "ArnLikeIfExists": { "aws:SourceArn": "T" } })),
            (service, json!({ "ArnLike": { "aws:SourceArn": "T" }, "Bool": { "x": "y" } })),
        ] {
            let given = json!({ "Principal": principal, "Condition": condition });
            let mut shown = given.clone();
            shorten_source_condition(&mut shown);
            assert_eq!(shown, given);
        }
    }

    #[test]
    fn a_tag_is_named_by_its_key() {
        let tag = json!({ "Key": "team", "Value": "a" });
        for difference in
            [json!({ "path": "Tags.3", "before": tag }), json!({ "path": "Tags", "before": [tag] })]
        {
            assert_eq!(
                json!(split_by_key(&from_json(&difference))),
                json!([{ "path": "Tags[team]", "before": "a" }])
            );
        }
    }

    #[test]
    fn json_in_a_text_is_compared_by_its_leaves_and_causes_are_constructs() {
        let definition = json!({ "path": "Definition", "before": r#"{"A":{"Next":"B"}}"#, "after": r#"{"A":{"Next":"C"}}"# });
        let plan = crate::stack_plan::view::from_json(&json!({ "resources": [
            { "id": "Flow12", "path": "Api/Flow", "operation": "update", "properties": [definition] },
            { "id": "Version", "operation": "replace", "because": ["Flow12"] },
        ] }));
        let resources = readable(&[plan], false).remove(0).resources;
        assert_eq!(
            json!(resources[0].properties),
            json!([{ "path": "Definition.A.Next", "before": "B", "after": "C" }])
        );
        assert_eq!(json!(resources[1].because), json!(["Api/Flow"]));
    }
}
