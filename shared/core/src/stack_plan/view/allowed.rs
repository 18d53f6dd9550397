//! Takes the changes that `--allow-change` expects out of the plans, before [`super::approval`] judges the rest.
//!
//! The result serves only that check. People see the whole plan, and the guard of data reads the steps instead of the views.

use std::borrow::Cow;

use super::stack_view::{ResourceView, StackView};
use crate::input::allowed_changes::AllowedChange;
use crate::input::options::Approval;
use crate::stack_plan::Operation;
use crate::state::field::Field;
use crate::text::one_line;

/// The plans as the check of one approval level sees them.
pub struct CheckedPlans<'p> {
    pub plans: Cow<'p, [StackView]>,
    /// A line for each resource that would need an approval without its value of `--allow-change`.
    pub notices: Vec<String>,
}

pub fn without_allowed<'p>(
    plans: &'p [StackView],
    level: Approval,
    allowed: &[AllowedChange],
) -> CheckedPlans<'p> {
    let mut checked = CheckedPlans { plans: Cow::Borrowed(plans), notices: Vec::new() };
    if !allowed.is_empty() {
        for plan in checked.plans.to_mut() {
            checked.notices.extend(remove_allowed(plan, level, allowed));
        }
    }
    checked
}

/// Removes from one plan what `level` asks about and `allowed` covers. Returns the notices.
fn remove_allowed(plan: &mut StackView, level: Approval, allowed: &[AllowedChange]) -> Vec<String> {
    let mut notices = Vec::new();
    let mut allowed_resources = 0;
    for resource in &mut plan.resources {
        let path = resource.path.clone().unwrap_or_else(|| format!("{}/{}", plan.stack, resource.id));
        let values = allowed.iter().filter(|value| value.selects(level, &resource.type_name, &path));
        let values = Selecting(values.collect());
        let Some(first_value) = values.0.first() else { continue };

        let is_allowed = match level {
            Approval::Never => false,
            Approval::AnyChange => values.allow_everything(resource),
            Approval::Broadening => {
                let is_allowed = values.allow_permissions(resource);
                plan.permissions
                    .extract_if(.., |permission| is_allowed && permission.id == resource.id)
                    .count()
                    > 0
            }
            Approval::Destructive => resource.may_remove() && values.allow_removal(resource),
        };
        if !is_allowed {
            continue;
        }

        if level == Approval::Destructive {
            // The resource stays in the list, because a prompt also asks about its hotfixes.
            resource.operation = Field::Known(Operation::Update);
            resource.may_replace = false;
        }
        allowed_resources += 1;
        notices.push(
            one_line(&format!("`--allow-change {}` allows the change of {path}", first_value.as_str()))
                .into_owned(),
        );
    }

    let has_other_changes =
        plan.published().next().is_some() || !plan.settings.is_empty() || !plan.moves.is_empty();
    if level == Approval::AnyChange && allowed_resources > 0 && allowed_resources == plan.resources.len() {
        plan.changes = has_other_changes;
    }
    notices
}

/// The values of `--allow-change` that select one resource.
struct Selecting<'v>(Vec<&'v AllowedChange>);

impl Selecting<'_> {
    fn allow_everything(&self, resource: &ResourceView) -> bool {
        self.cover_whole_resource()
            || (resource.policies.is_empty() && self.cover_differences(resource, |_| true))
    }

    /// A new description or tag beside an allowed statement widens nothing. Any other property may.
    fn allow_permissions(&self, resource: &ResourceView) -> bool {
        self.cover_whole_resource()
            || self.cover_differences(resource, |name| !["Description", "Tags"].contains(&name))
    }

    /// A replacement is allowed if all properties that force it are. An update that may replace has no such list.
    fn allow_removal(&self, resource: &ResourceView) -> bool {
        let forces_replacement = |name: &str| {
            resource.because.as_ref().is_none_or(|paths| paths.iter().any(|path| top_level(path) == name))
        };
        self.cover_whole_resource() || self.cover_differences(resource, forces_replacement)
    }

    fn cover_whole_resource(&self) -> bool {
        self.0.iter().any(|value| value.covers_whole_resource())
    }

    /// Whether the values cover all differences in the top-level properties that `matters` accepts, and there is one.
    /// A property never allows a create or a delete, nor a value that becomes known only during the deploy.
    fn cover_differences(&self, resource: &ResourceView, matters: impl Fn(&str) -> bool) -> bool {
        let changes_properties = resource.is(Operation::Update) || resource.is(Operation::Replace);
        let has_unknown_values =
            resource.uncertain_inputs.as_ref().is_some_and(|inputs| !inputs.expected_to_stay);
        let paths = resource.properties.iter().map(|difference| difference.path.as_str());
        let paths: Vec<&str> = paths.filter(|path| matters(top_level(path))).collect();
        changes_properties
            && !has_unknown_values
            && !paths.is_empty()
            && paths.iter().all(|path| self.0.iter().any(|value| value.covers_property(path)))
    }
}

fn top_level(path: &str) -> &str {
    path.split(['.', '[', '/']).find(|name| !name.is_empty()).unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::stack_plan::view::approval::reason;
    use crate::stack_plan::view::from_json;

    fn passes(plan: &Value, level: Approval, values: &[&str]) -> bool {
        let allowed: Vec<_> = values.iter().map(|value| AllowedChange::parse(value).unwrap()).collect();
        let plans = [from_json::<StackView>(plan)];
        reason(&without_allowed(&plans, level, &allowed).plans, level).is_none()
    }

    fn plan(operation: &str, paths: &[&str]) -> Value {
        let properties: Vec<Value> = paths.iter().map(|path| json!({"path": path, "after": 1})).collect();
        let mut resource = json!({
            "id": "F1", "path": "Api/F/Resource", "type": "AWS::Lambda::Function", "operation": operation,
            "properties": properties,
        });
        if operation == "replace" {
            resource["because"] = json!(["FunctionName"]);
        }
        json!({"stack": "Api", "changes": true, "resources": [resource], "rights": [{"id": "F1"}]})
    }

    #[test]
    fn a_property_allows_only_its_own_changes() {
        let code = ["AWS::Lambda::Function#Code"];
        assert!(passes(&plan("update", &["Code.S3Key"]), Approval::AnyChange, &code));
        assert!(!passes(&plan("update", &["Code.S3Key", "Timeout"]), Approval::AnyChange, &code));
        assert!(!passes(&plan("update", &["Code.S3Key", "Role"]), Approval::Broadening, &code));
        assert!(passes(&plan("update", &["Role", "Description"]), Approval::Broadening, &["Api/F#Role"]));
        assert!(!passes(&plan("create", &["Code"]), Approval::AnyChange, &code));

        let mut with_output = plan("update", &["Code.S3Key"]);
        with_output["outputs"] = json!([{"name": "Url", "after": "u"}]);
        assert!(!passes(&with_output, Approval::AnyChange, &code));
    }

    #[test]
    fn a_property_allows_a_replacement_but_no_delete() {
        let replaced = plan("replace", &["FunctionName", "Timeout"]);
        assert!(passes(&replaced, Approval::Destructive, &["Api/F#FunctionName"]));
        assert!(!passes(&replaced, Approval::Destructive, &["Api/F#Timeout"]));
        assert!(!passes(&plan("delete", &[]), Approval::Destructive, &["Api/F#*"]));
        assert!(passes(&plan("delete", &[]), Approval::Destructive, &["Api/F"]));
    }

    #[test]
    fn the_checks_are_independent() {
        let levels = [Approval::AnyChange, Approval::Broadening, Approval::Destructive];
        let passed =
            levels.map(|level| passes(&plan("replace", &["FunctionName"]), level, &["destructive=Api/**"]));
        assert_eq!(passed, [false, false, true]);
    }
}
