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
    pub groups: Vec<Vec<&'p ResourceView>>,
    /// The resources that are in no group, in their order.
    pub single: Vec<&'p ResourceView>,
}

impl<'p> Grouped<'p> {
    /// Groups the resources, unless `verbose` asks for each by itself.
    pub fn new(resources: &'p [ResourceView], verbose: bool) -> Self {
        let groups = if verbose { Vec::new() } else { alike_updates(resources) };
        let ids: BTreeSet<&str> = groups.iter().flatten().map(|resource| resource.id.as_str()).collect();
        // A pending delete may have the same id as an update.
        let is_single = |resource: &&ResourceView| {
            !(resource.is(Operation::Update) && ids.contains(resource.id.as_str()))
        };
        let single = resources.iter().filter(is_single).collect();
        Self { groups, single }
    }
}

/// Returns the groups of updates with equal property changes. An update that needs a warning or another remark is in no group, such as
/// one that a rollback brings back (`returns`), or one whose assets have only moved (`repoints`).
fn alike_updates(resources: &[ResourceView]) -> Vec<Vec<&ResourceView>> {
    let is_plain = |resource: &&ResourceView| {
        resource.is(Operation::Update)
            && risk(resource).is_none()
            && !resource.properties.is_empty()
            && resource.statements.is_empty()
            && resource.policies.is_empty()
            && resource.returns.is_none()
            && !resource.repoints
            && !resource.has_hotfixes()
    };

    let mut groups = IndexMap::<String, Vec<&ResourceView>>::new();
    for resource in resources.iter().filter(is_plain) {
        let changes = resource.properties.iter();
        let changes: Vec<_> =
            changes.map(|change| (without_position(change), &change.before, &change.after)).collect();
        groups.entry(json!(changes).to_string()).or_default().push(resource);
    }
    groups.into_values().filter(|group| group.len() >= SMALLEST_GROUP).collect()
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
