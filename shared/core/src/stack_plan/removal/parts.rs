//! Warns of retained resources that AWS deletes anyway, because they are parts of a resource that is deleted.
//!
//! For example, SAM retains every version of a function, but Lambda deletes the versions together with the function. CDK can
//! retain versions and API deployments in the same way.

use crate::json::strings;
use crate::resource_types::is_deleted_with;
use crate::stack_plan::Step;
use crate::state::ResourceState;

/// Whether `part` belongs to `whole`. A part names its parent in a property, by the physical id or by an ARN that ends with it.
fn is_part_of(part: &ResourceState, whole: &ResourceState) -> bool {
    is_deleted_with(part.type_name(), whole.type_name())
        && strings(part.properties()).any(|text| is_id_or_arn(text, whole.id().as_str()))
}

fn is_id_or_arn(text: &str, physical_id: &str) -> bool {
    let Some(prefix) = text.strip_suffix(physical_id) else { return false };
    prefix.is_empty() || prefix.ends_with(':')
}

/// Returns pairs of steps. The first step retains a part, and the second step deletes or may delete its parent.
pub(crate) fn deleted_with_parent<'s>(steps: impl Iterator<Item = &'s Step>) -> Vec<(&'s Step, &'s Step)> {
    let mut retained = Vec::new();
    let mut deleted = Vec::new();
    for step in steps.filter(|step| step.may_remove_resource()) {
        let Some(state) = &step.before else { continue };
        if step.retains() {
            retained.push((step, state));
        } else {
            deleted.push((step, state));
        }
    }

    let mut pairs = Vec::new();
    for (step_of_part, part) in retained {
        if let Some((step_of_whole, _)) = deleted.iter().find(|(_, whole)| is_part_of(part, whole)) {
            pairs.push((step_of_part, *step_of_whole));
        }
    }
    pairs
}

/// Returns a warning for each retained part whose parent the steps delete or may delete.
pub(crate) fn warnings<'s>(steps: impl Iterator<Item = &'s Step>) -> Vec<String> {
    deleted_with_parent(steps).into_iter().map(|(part, whole)| warning(part, whole)).collect()
}

fn warning(part: &Step, whole: &Step) -> String {
    let condition = if whole.may_replace { ", if the latter is replaced" } else { "" };
    format!(
        "`{}` is retained, but AWS deletes it together with `{}`{condition}; to keep it, retain \
         both",
        part.address, whole.address
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::references::testing::{key, record};
    use crate::stack_plan::{Operation, Retained, destroy};

    #[test]
    fn the_loss_is_uncertain_if_the_replacement_is() {
        let states = json!({
            "It": { "resourceType": "AWS::Lambda::Function", "physicalId": "it" },
            "Version": {
                "resourceType": "AWS::Lambda::Version", "physicalId": "it:1", "deletionPolicy": "Retain",
                "properties": { "FunctionName": "it" },
            },
        });
        let record = record("P", json!({ "resources": states }));
        let mut steps = destroy(&key("P"), &record, &Retained::default()).unwrap().deletes;
        let function = steps.iter_mut().find(|step| step.id == "It").unwrap();
        function.operation = Operation::Update;
        function.may_replace = true;
        assert_eq!(
            super::warnings(steps.iter()),
            ["`Version` is retained, but AWS deletes it together with `It`, if the latter is replaced; \
             to keep it, retain both"]
        );
    }

    #[test]
    fn a_retained_version_does_not_outlive_its_function() {
        let warnings = |policy: &str, function: &str| {
            let states = json!({
                "It": { "resourceType": "AWS::Lambda::Function", "physicalId": "it", "deletionPolicy": policy },
                "Version": {
                    "resourceType": "AWS::Lambda::Version", "physicalId": "it:1", "deletionPolicy": "Retain",
                    "properties": { "FunctionName": function },
                },
            });
            destroy(&key("P"), &record("P", json!({ "resources": states })), &Retained::default())
                .unwrap()
                .warnings
        };
        for function in ["it", "arn:aws:lambda:us-east-1:123456789012:function:it"] {
            assert_eq!(
                warnings("Delete", function),
                ["`Version` is retained, but AWS deletes it together with `It`; to keep it, retain both"]
            );
        }
        assert_eq!([warnings("Retain", "it"), warnings("Delete", "audit")].concat(), [""; 0]);
    }
}
