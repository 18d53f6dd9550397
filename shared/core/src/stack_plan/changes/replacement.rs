//! Decides whether a change of properties replaces a resource, whether a replacement is possible, and what happens to the old
//! resource.
//!
//! The planner asks [`PropertyChange`] for each resource. The rules are those of CloudFormation: a changed create-only
//! property needs a new resource, and that is refused if both resources would have the same name.
//!
//! Three methods build on each other. `required` looks only at the properties, `required_for` also at the recorded
//! state, and `decide` also at a changed type, `--recreate` and outdated snapshots. The planner takes the operation of
//! a step from `decide`.

use std::borrow::Cow;

use serde_json::Value;

use super::diff::copy_equivalent_spelling;
use crate::error::{Code, Error, Result};
use crate::name::ResourceType;
use crate::provider::ProviderKind;
use crate::provider::single_resource_stack::{fixed_stack_name, leaves_nothing_to_delete};
use crate::resource_types::{facts, replacing_property};
use crate::schema::{self, PropertyPath, TypeSchema, changed, loosely_equal};
use crate::stack_plan::removal::deletes::{deletion_policy, is_deleting, policy_of};
use crate::state::ResourceState;
use crate::template::DeletionPolicy;
use crate::template::cloudformation_only::{TRANSFORM, WAIT_CONDITION};

/// What has to be done to bring a resource from its last stored properties to the desired ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequiredChange {
    Same,
    /// The resource is updated in place. `changed` are the properties that differ.
    Update {
        changed: Vec<String>,
    },
    /// A new resource replaces the old one. `because` are the paths that force this.
    Replace {
        because: Vec<String>,
    },
}

/// The properties of a resource before and after a change. Both have dynamic references instead of secret values, so a rotated
/// secret is no change.
#[derive(Clone, Copy)]
pub struct PropertyChange<'a> {
    pub provider: ProviderKind,
    pub schema: &'a TypeSchema,
    pub before: &'a Value,
    pub desired: &'a Value,
}

impl PropertyChange<'_> {
    /// Decides by the properties alone. A create-only property counts as changed only if the value at its exact path differs
    /// (requirement T7).
    pub fn required(self) -> RequiredChange {
        let Self { provider, schema, before, desired } = self;
        let mut changed = changed(&schema.type_name, before, desired);
        // A new `TemplateURL` is no change of a nested stack (a container). The resources inside the stack get their
        // own steps.
        if provider.is_container() {
            changed.retain(|name| name != "TemplateURL");
        }
        if changed.is_empty() {
            return RequiredChange::Same;
        }

        // Some resources are never replaced by cdkd for their properties: one whose own stack has to stay, and one
        // without a schema. A custom resource has no schema, so none of its properties is known to be create-only.
        if self.must_keep_own_stack() || !provider.has_schema() {
            return RequiredChange::Update { changed };
        }

        // CloudFormation cannot update a wait condition.
        if provider.has_own_stack() && schema.type_name == WAIT_CONDITION {
            return RequiredChange::Replace { because: changed };
        }

        // For some types, cdkd knows a cause of a replacement that the schema does not list, such as a changed key of a
        // DynamoDB table.
        let mut because: Vec<String> =
            schema.changed_create_only(before, desired).iter().map(ToString::to_string).collect();
        because.extend(replacing_property(&schema.type_name, before, desired).map(str::to_owned));

        // Cloud Control can create and delete some types, but not update them. Any change replaces such a resource.
        let lacks_update_handler = schema.provisionable() && !schema.mutable();
        if !because.is_empty() {
            RequiredChange::Replace { because }
        } else if lacks_update_handler {
            RequiredChange::Replace { because: changed }
        } else {
            RequiredChange::Update { changed }
        }
    }

    /// Whether the resource is in a CloudFormation stack of its own that has to stay. cdkd then updates that stack, and
    /// CloudFormation does any replacement.
    fn must_keep_own_stack(self) -> bool {
        if !self.provider.has_own_stack() {
            return false;
        }

        // EC2 instances may refer to the name of the stack, as with `cfn-signal`.
        if fixed_stack_name(&self.schema.type_name, self.desired).is_some() {
            return true;
        }

        // A macro may have created a function in the stack, and that function keeps its name.
        self.desired.get(TRANSFORM).is_some()
    }

    /// Like [`Self::required`], but also considers the recorded state.
    ///
    /// Two kinds of resources need an update even if their properties are the same. An *incomplete* resource is only
    /// partly written, such as a policy that only some of its roles have got. A *doubtful* resource may be gone, for
    /// example because it may have been deleted with its parent.
    pub(crate) fn required_for(self, state: &ResourceState) -> RequiredChange {
        let type_name = state.type_name();
        let properties = state.properties();
        // cdkd deploys some types, such as a wait condition handle, through a CloudFormation stack of their own. If
        // another tool has created the resource, there is no such stack to update. The update then becomes a
        // replacement, which creates the stack. This is done only if the old resource leaves nothing to delete in AWS.
        let needs_stack_from_replacement =
            || state.stack().is_none() && leaves_nothing_to_delete(type_name, state.id(), properties);

        match self.required() {
            RequiredChange::Same if state.is_incomplete() || state.is_doubtful() => {
                RequiredChange::Update { changed: Vec::new() }
            }
            RequiredChange::Update { changed } if needs_stack_from_replacement() => {
                RequiredChange::Replace { because: changed }
            }
            other => other,
        }
    }

    /// Whether the change may need a new resource, also if only AWS or a handler can tell.
    pub(crate) fn may_replace(self, state: &ResourceState) -> bool {
        match self.required_for(state) {
            RequiredChange::Same => false,
            RequiredChange::Replace { .. } => true,
            RequiredChange::Update { .. } => {
                // An opaque provider (CloudFormation or the handler of a custom resource) decides on a replacement
                // itself. A doubtful resource may be gone, and then has to be created again. And the schema lists
                // properties for which only AWS can tell whether a change needs a new resource.
                self.provider.is_opaque()
                    || state.is_doubtful()
                    || self.schema.may_replace(self.before, self.desired)
            }
        }
    }

    /// Like [`Self::required_for`], but also replaces for reasons outside of the properties, and refuses impossible replacements.
    ///
    /// `is_forced` stands for `--recreate`. `outdated_by` is set for a resource such as a Lambda version, and names the changed
    /// resource that it captures.
    ///
    /// A fixed name (`check_identity`) refuses only a replacement that is forced or that the properties require. It is
    /// not checked for a changed type or an outdated snapshot.
    pub(crate) fn decide(
        self,
        state: &ResourceState,
        is_forced: bool,
        outdated_by: Option<String>,
    ) -> Result<RequiredChange> {
        if state.type_name() != self.schema.type_name {
            crate::stack_plan::nested::check_type(state.type_name(), &self.schema.type_name)?;
            return Ok(RequiredChange::Replace { because: vec!["Type".to_owned()] });
        }
        if !is_forced && let Some(source) = outdated_by {
            return Ok(RequiredChange::Replace { because: vec![source] });
        }

        let change = if is_forced {
            RequiredChange::Replace { because: vec![crate::stack_plan::FORCED.to_owned()] }
        } else {
            self.required_for(state)
        };

        if let RequiredChange::Replace { because } = &change {
            check_identity(self.schema, state, self.desired, because)?;
        }
        Ok(change)
    }
}

/// Refuses a replacement whose fixed name does not change (requirement P11).
pub fn check_identity(
    schema: &TypeSchema,
    state: &ResourceState,
    desired: &Value,
    because: &[String],
) -> Result<()> {
    let mut before = Cow::Borrowed(state.properties());
    copy_equivalent_spelling(state, &mut before, || desired.clone());
    let fixed_properties = colliding_properties(schema, &before, desired);
    if fixed_properties.is_empty() {
        return Ok(());
    }
    Err(Error::new(
        Code::CustomNamedResourceReplacement,
        format!(
            "this {} has to be replaced because of {}, but its {} is fixed, so the replacement cannot be \
             created while the old resource exists",
            schema.type_name,
            because.join(", "),
            fixed_properties.join(" and "),
        ),
    )
    .hint(format!(
        "change {} as well, or take it out of the template so that cdkd names the resource; the replacement has none of its data",
        fixed_properties.join(" or ")
    ))
    .detail("type", &schema.type_name)
    .detail("because", because.to_vec())
    .detail("fixed", fixed_properties))
}

/// Returns the properties that keep a replacement from existing beside the old resource (requirement P11). For example,
/// the template fixes the `TableName` of a table whose key changes.
///
/// The list is empty if the new resource gets another name or another parent, or if the type deletes the old resource
/// first.
pub(crate) fn colliding_properties(schema: &TypeSchema, before: &Value, desired: &Value) -> Vec<String> {
    if schema.delete_then_create || changes_parent(schema, before, desired) {
        return Vec::new();
    }

    // If any identifier changes, the two resources can coexist.
    let mut identifiers =
        schema.primary_identifier.iter().chain(schema.additional_identifiers.iter().flatten());
    if identifiers.any(|path| path.differs(before, desired)) {
        return Vec::new();
    }

    // The two collide if the template gives them the same name, or sets all parts of the identifier to the same values.
    // A value that the template leaves out is generated, and does not count.
    if let Some(naming) = &schema.name
        && keeps_value(&PropertyPath::new([naming.property.as_str()]), before, desired)
    {
        return vec![naming.property.clone()];
    }
    if schema.primary_identifier.iter().all(|path| keeps_value(path, before, desired)) {
        return schema.primary_identifier.iter().map(ToString::to_string).collect();
    }
    Vec::new()
}

/// Whether a resource gets another parent, as when a service moves to another cluster. Its name is unique only within the parent.
fn changes_parent(schema: &TypeSchema, before: &Value, desired: &Value) -> bool {
    let parent_properties = facts(&schema.type_name).identity.name_scope;
    if parent_properties.iter().any(|name| PropertyPath::new([*name]).differs(before, desired)) {
        return true;
    }

    // If the only identifier is a property that the template can set, the name does not depend on a parent.
    let is_identified_by_name_alone =
        matches!(&schema.primary_identifier[..], [only] if !schema.is_read_only(only));
    if is_identified_by_name_alone {
        return false;
    }

    // For other types, the parent is guessed from the names of the properties. If a property is wrongly taken for the
    // parent, the plan allows the replacement, and AWS refuses the create because the name exists.
    schema.create_only.iter().any(|path| looks_like_parent(schema, path) && path.differs(before, desired))
}

/// Whether a property is required, and has a name that suggests a reference to another resource, such as `RestApiId`.
fn looks_like_parent(schema: &TypeSchema, path: &PropertyPath) -> bool {
    let name = path.to_string();
    let is_reference = ["Arn", "ARN", "Id", "Identifier", "Name"].iter().any(|ending| name.ends_with(ending));
    is_reference && schema.required.contains(&name)
}

/// Whether a property is set before and after a change, and to the same value.
fn keeps_value(path: &PropertyPath, before: &Value, desired: &Value) -> bool {
    match (path.first(before), path.first(desired)) {
        (Some(old), Some(new)) => loosely_equal(old, new),
        _ => false,
    }
}

/// Returns what happens to the old resource of a replacement. `policy_in_template` is the `UpdateReplacePolicy` in the template. Without
/// it, the recorded one applies, or else CloudFormation's default.
///
/// If the type changes, `policy_in_template` was written for another kind of resource, so the old resource's `DeletionPolicy` applies.
/// CloudFormation refuses such a change altogether.
pub(crate) fn replacement_policy(
    policy_in_template: Option<DeletionPolicy>,
    old: &ResourceState,
    new_type: &ResourceType,
) -> DeletionPolicy {
    if old.type_name() != new_type {
        return policy_of(old);
    }
    deletion_policy(policy_in_template.or(old.update_replace_policy()), old.type_name(), old.properties())
}

/// Whether the old resource of a replacement is deleted before the new one is created, because the two cannot coexist. `policy_in_template`
/// is the `UpdateReplacePolicy` in the template. If that policy retains the old resource, it is never deleted, and AWS may
/// refuse the new one.
pub(crate) fn is_deleted_first(
    policy_in_template: Option<DeletionPolicy>,
    old: &ResourceState,
    new_type: &ResourceType,
) -> bool {
    old.type_name() == new_type
        && schema::lookup(new_type).is_some_and(|schema| schema.delete_then_create)
        && is_deleting(replacement_policy(policy_in_template, old, new_type), new_type)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nothing_is_deleted_first_for_a_change_that_its_schema_allows_in_place() {
        let all = schema::type_names().filter_map(schema::lookup);
        let deleted_first: Vec<_> = all.filter(|schema| schema.delete_then_create).collect();
        assert!(deleted_first.iter().any(|schema| schema.type_name == "AWS::Logs::MetricFilter"));

        for schema in deleted_first {
            let facts = facts(&schema.type_name);
            assert!(
                facts.update.also_create_only.is_empty() && facts.update.replaced_because.is_none(),
                "{}",
                schema.type_name
            );

            // Without a handler for updates, cdkd replaces a resource for any change.
            for name in schema.shapes.members().filter(|_| schema.provisionable() && !schema.mutable()) {
                assert!(schema.is_create_only(&PropertyPath::new([name])), "{} {name}", schema.type_name);
            }
        }
    }

    #[test]
    fn p23_a_schedule_is_replaced_only_for_another_group() {
        let schema = schema::lookup("AWS::Scheduler::Schedule").unwrap();
        let mut state = ResourceState::new(&schema.type_name, "nightly");
        state.set_properties(json!({ "GroupName": "jobs", "Description": "old" }));
        let required = |desired: Value| {
            let provider = ProviderKind::CloudControl;
            PropertyChange { provider, schema: &schema, before: state.properties(), desired: &desired }
                .required_for(&state)
        };

        let described = required(json!({ "GroupName": "jobs", "Description": "new" }));
        assert_eq!(described, RequiredChange::Update { changed: vec!["Description".to_owned()] });
        let regrouped = required(json!({ "GroupName": "other", "Description": "old" }));
        assert_eq!(regrouped, RequiredChange::Replace { because: vec!["GroupName".to_owned()] });
        assert!(!is_deleted_first(None, &state, &schema.type_name));
    }

    #[test]
    fn what_is_only_a_note_can_be_replaced_after_another_tool_has_made_it() {
        for (type_name, stack, is_replaced) in [
            ("AWS::AppSync::GraphQLSchema", None, true),
            ("AWS::AppSync::GraphQLSchema", Some("cdkd-resource-Shop-Schema-1"), false),
            ("AWS::DocDB::DBCluster", None, false),
            ("AWS::SQS::Queue", None, false),
        ] {
            let mut state = ResourceState::new(type_name, "r");
            if let Some(stack) = stack {
                state.set_stack(stack);
            }
            let change = PropertyChange {
                provider: ProviderKind::Custom,
                schema: &TypeSchema::default(),
                before: &json!({}),
                desired: &json!({ "Definition": 1 }),
            }
            .required_for(&state);
            assert_eq!(matches!(change, RequiredChange::Replace { .. }), is_replaced, "{type_name}");
        }
    }
}
