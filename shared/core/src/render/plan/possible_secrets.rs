//! Hides the values of properties that may be secrets, by the rules of a drift report. The readers of a comment on a
//! pull request need no access to the account, and an app may have a password in plain text.

use serde_json::Value;

use crate::schema::{TypeSchema, lookup};
use crate::stack_plan::live::shown::shown;
use crate::stack_plan::view::stack_view::StackView;
use crate::value::MASK;

pub(super) fn hide_possible_secrets(plans: &mut [StackView]) {
    for resource in plans.iter_mut().flat_map(|plan| &mut plan.resources) {
        let schema = lookup(&resource.type_name).unwrap_or_default();
        for difference in &mut resource.properties {
            for value in difference.before.iter_mut().chain(&mut difference.after) {
                hide(&schema, &difference.path, value);
            }
        }
    }
}

fn hide(schema: &TypeSchema, path: &str, value: &mut Value) {
    if !value.as_str().is_some_and(is_placeholder) {
        *value = shown(schema, &mut segments(path), value, &|_| false);
    }
}

/// Whether a whole text is a mask, or names another resource as in `${Data/Jobs.Arn}`.
fn is_placeholder(text: &str) -> bool {
    text == MASK || text.strip_prefix("${").is_some_and(|rest| rest.find('}') == rest.len().checked_sub(1))
}

/// Returns the segments of a path in a plan, with `*` for the item of a list. `Environment[KEY]` has the `Value` of its
/// item, and `UserData (line 3)` a part of that property.
fn segments(path: &str) -> Vec<String> {
    let path = path.split_once(" (line ").map_or(path, |(property, _)| property);
    let mut segments = Vec::new();
    for part in path.split_inclusive(']') {
        let (names, key) = part.split_once('[').map_or((part, None), |(names, key)| (names, Some(key)));
        for name in names.split('.').filter(|name| !name.is_empty()) {
            segments.push(if name.parse::<usize>().is_ok() { "*" } else { name });
        }
        segments.extend(key.map(|_| "*"));
    }
    if path.ends_with(']') {
        segments.push("Value");
    }
    segments.into_iter().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::render::plan::{Remarks, markdown};
    use crate::stack_plan::view::from_json;

    #[test]
    fn a_comment_hides_what_may_be_a_secret() {
        let function = "AWS::Lambda::Function";
        let task = "AWS::ECS::TaskDefinition";
        for (type_name, path, value, text, is_shown) in [
            (function, "Environment.Variables.DB_PASSWORD", json!("hunter2"), "hunter2", false),
            (function, "Environment", json!({ "Variables": { "KEY": "hunter2" } }), "hunter2", false),
            (function, "Environment.Variables.URL", json!("${Db.Host}?hunter2"), "hunter2", false),
            (task, "ContainerDefinitions[web].Environment[PW].Value", json!("hunter2"), "hunter2", false),
            (
                task,
                "ContainerDefinitions.0.Environment.1",
                json!({ "Name": "A", "Value": "hunter2" }),
                "hunter2",
                false,
            ),
            ("AWS::EC2::Instance", "UserData", json!("UFc9aHVudGVyMg=="), "hunter2", false),
            (function, "Environment.Variables.LIMIT", json!("500"), "500", true),
            (function, "Environment.Variables.JOBS", json!("${Data/Jobs.Arn}"), "Data/Jobs.Arn", true),
            (function, "Runtime", json!("python3.14"), "python3.14", true),
            (function, "Tags.0", json!({ "Key": "team", "Value": "checkout" }), "checkout", true),
        ] {
            for side in ["before", "after"] {
                let property = json!({ "path": path, side: value });
                let resource =
                    json!({ "id": "R", "type": type_name, "operation": "update", "properties": [property] });
                let plan = from_json(&json!({ "changes": true, "resources": [resource] }));
                let comment = markdown(&[plan], Remarks::default());
                assert_eq!(comment.contains(text), is_shown, "{path}: {comment}");
            }
        }
    }
}
