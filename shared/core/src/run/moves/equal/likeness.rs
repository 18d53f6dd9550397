//! Compares a removed resource with an added one, by their names, properties and logical ids. Start with `likeness`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde_json::Value;

use super::{Newcomer, RemovedResource};
use crate::name::ResourceType;
use crate::provider::{self, Subject};
use crate::resource_types::companion;
use crate::run::moves::is_stateless_and_may_be_replaced;
use crate::schema::{self, PropertyPath, TypeSchema, changed};
use crate::stack_plan::{self, PropertyChange, RequiredChange, identity};

/// How alike two resources are. The stronger kinds come first, and decide first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Likeness {
    /// The stack is renamed as a whole, and both have the same id, whatever else differs.
    InRenamedStack,
    /// The template gives both the same name in AWS, whatever else differs.
    SameName,
    /// Both are equal, and have the same logical id in a nested stack with the same path.
    SameNestedId,
    /// Both are equal, and have the same logical id.
    SameId,
    /// This is like `SameNestedId`, but the tags differ.
    SameNestedIdButForTags,
    /// This is like `SameId`, but the tags differ.
    SameIdButForTags,
    /// Both are equal, but have different logical ids.
    Equal,
    /// Only the tags and the logical ids differ. A move often changes tags, because CDK writes construct paths into
    /// them, and stacks have tags of their own.
    EqualButForTags,
    /// Both are companions (custom resources that empty another resource on delete) of the same resource.
    SameTarget,
}

/// Returns how alike a removed and an added resource are, or `None` if the one cannot become the other.
pub(super) fn likeness(removed: RemovedResource<'_>, newcomer: &Newcomer) -> Option<Likeness> {
    let RemovedResource { source, id, state } = removed;
    let type_name = state.type_name();
    let mut before = Cow::Borrowed(state.properties());
    // Another spelling of an identifying property, with the same meaning, must not count as a difference.
    stack_plan::copy_equivalent_spelling(state, &mut before, || newcomer.desired.clone());
    let before = before.as_ref();
    let schema = provider::schema_of(type_name).ok()?;
    let change = PropertyChange {
        provider: provider::choose(Subject::Type(type_name)),
        schema: &schema,
        before,
        desired: &newcomer.desired,
    };

    // A move would not save a resource that the deploy has to replace anyway.
    if matches!(change.required(), RequiredChange::Replace { .. }) {
        return None;
    }

    // A resource without data that may need a replacement has to be deleted in its own stack, before its dependencies there.
    if source.key != newcomer.key && is_stateless_and_may_be_replaced(state, &newcomer.desired) {
        return None;
    }

    if id == newcomer.id && source.renamed_to.as_ref() == Some(&newcomer.key.stack) {
        return Some(Likeness::InRenamedStack);
    }

    if has_same_name(type_name, &schema, before, &newcomer.desired) {
        return Some(Likeness::SameName);
    }
    likeness_of_properties(removed, newcomer, &schema, before)
}

/// Whether `before` and `desired` give a resource the same name in AWS. The caller has already checked that the change
/// from `before` to `desired` needs no replacement.
fn has_same_name(type_name: &ResourceType, schema: &TypeSchema, before: &Value, desired: &Value) -> bool {
    // A create-only `Name` needs no comparison, because another name would need a replacement.
    let has_create_only_name =
        before["Name"].is_string() && schema.create_only.contains(&PropertyPath::new(["Name"]));
    if has_create_only_name || !stack_plan::colliding_properties(schema, before, desired).is_empty() {
        return true;
    }

    let identities = |properties: &Value| {
        let described = identity::described(type_name, properties);
        described.into_iter().map(|physical| physical.identity).collect::<BTreeSet<_>>()
    };
    let identities_before = identities(before);
    !identities_before.is_empty() && identities_before == identities(desired)
}

/// Returns the likeness of two resources that have no name in common. They are alike if all properties are equal, if
/// only the tags differ, or if both are companions of the same resource. `before` has the properties of the removed
/// resource.
fn likeness_of_properties(
    removed: RemovedResource<'_>,
    newcomer: &Newcomer,
    schema: &TypeSchema,
    before: &Value,
) -> Option<Likeness> {
    let RemovedResource { id, state, .. } = removed;
    let type_name = state.type_name();

    // CDK gives each stack its own copy of the handler of a custom resource. So the `ServiceToken`, which is the ARN of
    // that handler, is not compared.
    let mut differing = changed(type_name, before, &newcomer.desired);
    differing.retain(|name| !schema::is_custom(type_name) || name != "ServiceToken");
    let has_same_id = id.logical_id() == newcomer.id.logical_id();
    let has_same_nested_id = id == newcomer.id && !id.stack().is_empty();

    if differing.is_empty() {
        return Some(if has_same_nested_id {
            Likeness::SameNestedId
        } else if has_same_id {
            Likeness::SameId
        } else {
            Likeness::Equal
        });
    }

    let differs_only_in_tags =
        matches!(differing.as_slice(), [property] if is_tag_property(schema, property));
    if differs_only_in_tags && has_same_nested_id {
        return Some(Likeness::SameNestedIdButForTags);
    }
    // Companions of the same resource are alike whatever else differs.
    if companion(type_name).is_some_and(|companion| companion.has_same_target(before, &newcomer.desired)) {
        return Some(Likeness::SameTarget);
    }
    if !differs_only_in_tags {
        return None;
    }
    Some(if has_same_id { Likeness::SameIdButForTags } else { Likeness::EqualButForTags })
}

fn is_tag_property(schema: &TypeSchema, name: &str) -> bool {
    schema.tagging.as_ref().is_some_and(|tagging| tagging.property.segments() == [name])
}
