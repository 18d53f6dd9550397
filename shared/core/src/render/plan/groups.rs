//! Finds the resources of a plan that all have the same change, such as a new tag of the stack.
//!
//! The text and the page then show the change once, with the names of these resources, instead of repeating it for each.

use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde_json::{Value, json};

use super::words::risk;
use crate::stack_plan::Operation;
use crate::stack_plan::view::differences::Difference;
use crate::stack_plan::view::stack_view::ResourceView;

/// The smallest size of a group. Fewer resources than this are shown one by one.
const SMALLEST_GROUP: usize = 4;

/// The resources of a plan as they are listed.
pub(super) struct Grouped<'p> {
    /// Each group has updates whose properties change in the same way.
    pub groups: Vec<Vec<&'p ResourceView>>,
    /// The resources that are in no group, in their order.
    pub single: Vec<&'p ResourceView>,
}

impl<'p> Grouped<'p> {
    /// Groups the resources, unless `verbose` asks for each by itself.
    pub fn new(resources: &'p [ResourceView], verbose: bool) -> Self {
        let groups = if verbose { Vec::new() } else { alike_updates(resources) };
        let grouped_ids: BTreeSet<&str> =
            groups.iter().flatten().map(|resource| resource.id.as_str()).collect();

        let mut single = Vec::new();
        for resource in resources {
            // The id alone does not tell. A physical resource that was replaced earlier may still wait for its delete,
            // under the same id as the update of its successor.
            let is_in_group = resource.is(Operation::Update) && grouped_ids.contains(resource.id.as_str());
            if !is_in_group {
                single.push(resource);
            }
        }
        Self { groups, single }
    }
}

/// Returns the groups of updates with equal property changes.
fn alike_updates(resources: &[ResourceView]) -> Vec<Vec<&ResourceView>> {
    let mut groups = IndexMap::<String, Vec<&ResourceView>>::new();
    for resource in resources.iter().filter(|resource| can_be_grouped(resource)) {
        let changes = resource.properties.iter();
        let changes: Vec<_> =
            changes.map(|change| (without_position(change), &change.before, &change.after)).collect();
        groups.entry(json!(changes).to_string()).or_default().push(resource);
    }
    groups.into_values().filter(|group| group.len() >= SMALLEST_GROUP).collect()
}

/// Whether the changed properties are all that there is to say about a resource. A group has no place for anything else.
fn can_be_grouped(resource: &ResourceView) -> bool {
    if !resource.is(Operation::Update) || resource.properties.is_empty() {
        return false;
    }

    let has_other_changes = !resource.statements.is_empty() || !resource.policies.is_empty();
    let has_warning = risk(resource).is_some() || resource.has_hotfixes();
    let reuses_earlier_resource = resource.returns.is_some();
    let only_assets_moved = resource.repoints;
    !(has_other_changes || has_warning || reuses_earlier_resource || only_assets_moved)
}

/// Returns the path of a difference. An added or removed item gets the path of its list, because its index differs between resources.
pub(super) fn without_position(difference: &Difference) -> &str {
    // A path that ends in a number may also lead into a map, whose key has to be shown. So only objects are taken for list items.
    let is_whole_item = matches!(
        (&difference.before, &difference.after),
        (Some(Value::Object(_)), None) | (None, Some(Value::Object(_)))
    );
    match difference.path.rsplit_once('.') {
        Some((list, index)) if is_whole_item && index.parse::<usize>().is_ok() => list,
        _ => &difference.path,
    }
}
