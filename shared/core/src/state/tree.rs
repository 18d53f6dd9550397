//! Combines the records of a stack and its nested stacks into one, and takes them apart again.
//!
//! Each nested stack has a record of its own, `Parent~LogicalId`, as in the cdkd command line tool. A run
//! works on all of them under one lock and one journal. So in memory their states are in the record of the
//! root, under ids that begin with the nested stacks around them: `Child~Queue`, `Child~Grand~Queue`. Logical
//! ids are alphanumeric, so `~` separates them clearly. All fields other than resource states and pending
//! deletes (outputs, exports, imports) stay in the record of their stack.
//!
//! A *path* is the id of a nested stack, such as `Child~Grand`. The path of the root is empty.

use std::collections::BTreeMap;

use super::{Deploy, PendingDelete, Record, ResourceState};
use crate::name::RecordKey;

/// The resource type of a nested stack.
pub const NESTED: &str = "AWS::CloudFormation::Stack";

/// Returns the id of a resource in the stack at a path.
pub fn id(path: &str, logical_id: &str) -> String {
    if path.is_empty() { logical_id.to_owned() } else { format!("{path}~{logical_id}") }
}

/// Splits an id into the path of its stack and the logical id.
pub fn parts(id: &str) -> (&str, &str) {
    id.rsplit_once('~').unwrap_or(("", id))
}

/// Returns the nested stacks that contain an id, outermost first: `A` and `A~B` for `A~B~Queue`.
pub fn ancestors(id: &str) -> impl DoubleEndedIterator<Item = &str> {
    let ends: Vec<usize> = id.match_indices('~').map(|(at, _)| at).collect();
    ends.into_iter().filter_map(|end| id.get(..end))
}

/// Whether an id is in the nested stack at `path`, at any depth.
pub fn is_inside(id: &str, path: &str) -> bool {
    id.strip_prefix(path).is_some_and(|rest| rest.starts_with('~'))
}

/// Returns the key of the record of the stack at a path.
pub fn key_of(root: &RecordKey, path: &str) -> RecordKey {
    let mut key = root.clone();
    for logical_id in path.split('~').filter(|part| !part.is_empty()) {
        key.stack = key.stack.nested(logical_id);
    }
    key
}

/// Returns the path of a nested stack, or `None` if `key` is not nested in `root`.
pub fn path_of<'k>(root: &RecordKey, key: &'k RecordKey) -> Option<&'k str> {
    let path = key.stack.as_str().strip_prefix(root.stack.as_str())?.strip_prefix('~')?;
    (key.region == root.region).then_some(path)
}

/// Returns the paths of the nested stacks that resource states lead to: each has a resource state, and so has
/// every stack around it. Parents come before their children.
pub fn paths(record: &Record) -> Vec<String> {
    let nested = |id: &str| record.view(id).is_some_and(|state| state.resource_type() == NESTED);
    let mut paths: Vec<String> = record
        .resources()
        .filter(|(id, state)| state.resource_type() == NESTED && ancestors(id).all(nested))
        .map(|(id, _)| id.to_owned())
        .collect();
    paths.sort_by_key(|path| path.matches('~').count());
    paths
}

/// Adds the resource states and pending deletes of nested stacks to the record of their root. `nested` has
/// the records by path. A record that no resource state leads to is ignored: it belongs to a nested stack
/// that was retained.
pub fn merge(mut record: Record, nested: &BTreeMap<String, Record>) -> Record {
    let mut waiting = paths(&record);
    while !waiting.is_empty() {
        let mut next = Vec::new();
        for path in waiting {
            let Some(child) = nested.get(&path) else { continue };
            for (logical_id, state) in child.resources() {
                let id = id(&path, logical_id);
                if state.resource_type() == NESTED {
                    next.push(id.clone());
                }
                record.put_resource(&id, prefixed(state.clone(), &path));
            }
            for PendingDelete { logical_id, state } in child.pending_deletes() {
                let logical_id = id(&path, &logical_id);
                let state = prefixed(state, &path);
                record.add_pending_delete(&PendingDelete { logical_id, state });
            }
        }
        waiting = next;
    }
    record
}

/// Returns the record of the stack at a path: `own`, with the resource states and pending deletes that
/// `merged` has for this stack.
pub fn extract(merged: &Record, path: &str, mut own: Record) -> Record {
    let of_stack = |(id, state): (&str, &ResourceState)| {
        let (at, logical_id) = parts(id);
        (at == path).then(|| (logical_id.to_owned(), stripped(state.clone(), path)))
    };
    own.resources.set(Some(merged.resources().filter_map(of_stack).collect()));
    let waiting = merged.pending_states().filter_map(of_stack);
    let waiting: Vec<_> = waiting.map(|(logical_id, state)| PendingDelete { logical_id, state }).collect();
    // An unchanged list stays as it was written.
    if waiting != own.pending_deletes() {
        own.set_pending_deletes(&waiting);
    }
    own
}

/// Removes the resource states and pending deletes that no resource state leads to. They belong to nested
/// stacks that were retained, and stay in the records of those.
pub fn prune(record: &mut Record) {
    let reachable = paths(record);
    let lost = |id: &str| ancestors(id).any(|path| !reachable.iter().any(|known| known == path));
    let states: Vec<String> = record.resources().map(|(id, _)| id.to_owned()).filter(|id| lost(id)).collect();
    for id in states {
        record.remove_resource(&id);
    }
    for pending in record.pending_deletes() {
        if lost(&pending.logical_id) {
            record.remove_pending_delete(&pending);
        }
    }
}

/// Creates the resource state of a nested stack whose resources a run is about to create. It goes on record
/// first, so that these resources are found whatever happens to the run. It contains only the id of the
/// stack.
pub fn unfinished(stack_id: &str) -> ResourceState {
    let mut state = ResourceState::new(NESTED, stack_id);
    state.set_unfinished();
    state
}

/// Returns the resources that went on record before their create has ended (requirement P30).
pub fn unfinished_resources(record: &Record) -> Vec<String> {
    let states =
        record.resources().filter(|(_, state)| state.is_unfinished() && state.resource_type() != NESTED);
    states.map(|(id, _)| id.to_owned()).collect()
}

/// Returns the resources on which AWS still worked when their run ended (requirement P31).
pub fn stabilizing_resources(record: &Record) -> Vec<String> {
    let states = record.resources().filter(|(_, state)| state.stabilizing().is_some());
    states.map(|(id, _)| id.to_owned()).collect()
}

/// Returns resource states for the nested stacks that are not on record yet, by path. They go on record
/// before anything is created in these stacks. `nested` has the id of each stack by path.
pub fn missing<'n>(
    record: &Record,
    nested: impl IntoIterator<Item = (&'n String, &'n String)>,
) -> Vec<(String, ResourceState)> {
    let absent = nested.into_iter().filter(|(path, _)| record.resource(path).is_none());
    absent.map(|(path, stack_id)| (path.clone(), unfinished(stack_id))).collect()
}

/// Returns the nested stacks that a run has begun and that contain nothing, innermost first. Their resource
/// states can be removed. `busy` says whether the resource state of a stack has to stay all the same, for
/// example because a call in it may be under way.
pub fn empty_unfinished(record: &Record, busy: impl Fn(&str) -> bool) -> Vec<String> {
    empty_stacks(record, |path| record.view(path).is_some_and(ResourceState::is_unfinished) && !busy(path))
}

/// Returns the paths of the nested stacks that may go and have nothing else in them, the innermost first.
pub fn empty_stacks(record: &Record, may_go: impl Fn(&str) -> bool) -> Vec<String> {
    let mut empty: Vec<String> = Vec::new();
    for path in paths(record).into_iter().rev() {
        let filled = record
            .resources()
            .any(|(id, _)| is_inside(id, &path) && !empty.iter().any(|nested| nested == id))
            || record.pending_deletes().iter().any(|pending| is_inside(&pending.logical_id, &path));
        if !filled && may_go(&path) {
            empty.push(path);
        }
    }
    empty
}

/// Creates the record of the nested stack at a path. `stack_id` is its physical id.
pub fn new_record(root: &RecordKey, path: &str, stack_id: &str) -> Record {
    let (parent, logical_id) = parts(path);
    let parent = key_of(root, parent);
    let mut record = Record::new(&key_of(root, path));
    record.parent_stack.set(Some(parent.stack.to_string()));
    record.parent_logical_id.set(Some(logical_id.to_owned()));
    record.parent_region.set(Some(parent.region.to_string()));
    record.set_deploy(&Deploy { stack_id: stack_id.to_owned(), ..Deploy::default() });
    record
}

fn prefixed(mut state: ResourceState, path: &str) -> ResourceState {
    let dependencies: Vec<String> = state.dependencies().iter().map(|needed| id(path, needed)).collect();
    if !dependencies.is_empty() {
        state.set_dependencies(&dependencies);
    }
    state
}

/// Reduces the dependencies of a resource state to those in its own stack, by logical id, as its record has
/// them.
fn stripped(mut state: ResourceState, path: &str) -> ResourceState {
    let all = state.dependencies();
    let in_stack = all.iter().map(|needed| parts(needed)).filter(|(at, _)| *at == path);
    let own: Vec<String> = in_stack.map(|(_, logical_id)| logical_id.to_owned()).collect();
    if own != all {
        state.set_dependencies(&own);
    }
    state
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn key(stack: &str) -> RecordKey {
        RecordKey::parse(stack, "us-east-1").unwrap()
    }

    fn record(stack: &str, fields: &Value) -> Record {
        let mut document = json!({"version": 9, "stackName": stack, "region": "us-east-1"});
        for (name, value) in fields.as_object().unwrap() {
            document[name] = value.clone();
        }
        Record::parse(document.to_string().as_bytes(), &key(stack)).unwrap()
    }

    fn queue(dependencies: &[&str]) -> Value {
        json!({"physicalId": "q", "resourceType": "AWS::SQS::Queue", "properties": {}, "dependencies": dependencies})
    }

    fn stack(physical_id: &str) -> Value {
        json!({"physicalId": physical_id, "resourceType": NESTED, "properties": {}})
    }

    /// Returns the record of `P`, and those of its nested stacks `Child` and `Child~Grand`.
    fn tree() -> (Record, BTreeMap<String, Record>) {
        let root = record(
            "P",
            &json!({
                "resources": {"Before": queue(&[]), "Child": stack("arn:c"), "After": queue(&["Child", "Before"])},
                "outputs": {"O": "o"},
            }),
        );
        let child = record(
            "P~Child",
            &json!({
                "resources": {"Grand": stack("arn:g"), "Queue": queue(&["Grand"])},
                "outputs": {"C": "c"}, "exportNames": ["C"], "parentStack": "P", "theirs": 1,
                "pendingDeletes": [{
                    "logicalId": "Queue", "physicalId": "old", "resourceType": "AWS::SQS::Queue",
                    "dependencies": ["Grand"],
                }],
            }),
        );
        let grand = record("P~Child~Grand", &json!({"resources": {"Topic": queue(&[])}, "outputs": {}}));
        (root, BTreeMap::from([("Child".into(), child), ("Child~Grand".into(), grand)]))
    }

    #[test]
    fn rows_of_nested_stacks_stand_under_the_way_to_them_and_go_back_to_their_documents() {
        let (root, nested) = tree();
        let merged = merge(root.clone(), &nested);
        let states: Vec<String> = merged
            .resources()
            .map(|(id, state)| format!("{id}: {}", state.dependencies().join(" ")))
            .collect();
        assert_eq!(
            states,
            [
                "Before: ",
                "Child: ",
                "After: Child Before",
                "Child~Grand: ",
                "Child~Queue: Child~Grand",
                "Child~Grand~Topic: ",
            ]
        );
        assert_eq!(merged.pending_deletes()[0].logical_id, "Child~Queue");
        assert_eq!(merged.pending_deletes()[0].state.dependencies(), ["Child~Grand"]);
        assert_eq!(paths(&merged), ["Child", "Child~Grand"]);
        assert_eq!(merged.outputs(), root.outputs());
        // Merging twice gives the same as once.
        assert_eq!(merge(merged.clone(), &nested), merged);

        assert!(extract(&merged, "", merged.clone()).says_the_same(&root));
        for (path, own) in &nested {
            assert!(extract(&merged, path, own.clone()).says_the_same(own), "{path}");
        }
    }

    #[test]
    fn a_stack_without_nested_ones_is_its_record() {
        let root = record("P", &json!({"resources": {"A": queue(&[]), "B": queue(&["A"])}, "outputs": {}}));
        let merged = merge(root.clone(), &BTreeMap::new());
        assert_eq!(merged, root);
        assert_eq!(extract(&merged, "", merged.clone()), root);
    }

    #[test]
    fn what_a_run_adds_for_its_order_is_in_no_document() {
        let (root, nested) = tree();
        let mut merged = merge(root, &nested);
        let mut state = merged.resource("Child~Queue").unwrap();
        state.set_dependencies(&["Child~Grand".into(), "Before".into(), "Child".into()]);
        merged.put_resource("Child~Queue", state);
        let child = extract(&merged, "Child", nested["Child"].clone());
        assert_eq!(child.resource("Queue").unwrap().dependencies(), ["Grand"]);
    }

    #[test]
    fn a_document_that_no_row_leads_to_is_passed_over() {
        let (mut root, nested) = tree();
        root.remove_resource("Child");
        let merged = merge(root, &nested);
        assert_eq!(merged.len(), 2);
        // The resource state was removed while the resource states behind it were in memory. These belong to the
        // retained stack.
        let (root, nested) = tree();
        let mut left = merge(root, &nested);
        left.remove_resource("Child");
        prune(&mut left);
        assert!(left.says_the_same(&merged));
        let (root, nested) = tree();
        let all = merge(root, &nested);
        let mut same = all.clone();
        prune(&mut same);
        assert_eq!(same, all);
    }

    #[test]
    fn a_new_record_names_its_parent() {
        let record = new_record(&key("P"), "Child~Grand", "arn:g");
        assert_eq!(
            serde_json::from_slice::<Value>(&record.to_bytes()).unwrap(),
            json!({
                "version": 9, "stackName": "P~Child~Grand", "region": "us-east-1", "resources": {}, "outputs": {},
                "parentStack": "P~Child", "parentLogicalId": "Grand", "parentRegion": "us-east-1",
                "deploy": {"stackId": "arn:g", "deployed": false},
            })
        );
    }

    #[test]
    fn a_nested_stack_stands_on_record_before_what_is_in_it() {
        let (root, nested) = tree();
        let mut record = merge(root, &nested);
        let ids: BTreeMap<String, String> = [("Child", "arn:c"), ("New", "arn:n"), ("New~Inner", "arn:i")]
            .map(|(p, i)| (p.into(), i.into()))
            .into();
        let states = missing(&record, &ids);
        assert_eq!(states.iter().map(|(path, _)| path.as_str()).collect::<Vec<_>>(), ["New", "New~Inner"]);
        for (path, state) in states {
            assert!(state.is_unfinished());
            record.put_resource(&path, state);
        }
        assert_eq!(empty_unfinished(&record, |_| false), ["New~Inner", "New"]);
        assert!(
            empty_unfinished(&record, |path| path == "New~Inner").is_empty(),
            "its parent is not hollow then"
        );
        record.put_resource("New~Queue", ResourceState::new("AWS::SQS::Queue", "q"));
        assert_eq!(empty_unfinished(&record, |_| false), ["New~Inner"]);
    }

    #[test]
    fn ids_and_paths() {
        assert_eq!(ancestors("A~B~Queue").collect::<Vec<_>>(), ["A", "A~B"]);
        assert_eq!(ancestors("Queue").count(), 0);
        assert_eq!((parts("A~B~Queue"), parts("Queue")), (("A~B", "Queue"), ("", "Queue")));
        assert!(
            is_inside("A~B", "A")
                && is_inside("A~B~C", "A")
                && !is_inside("A", "A")
                && !is_inside("AB~C", "A")
        );
        assert_eq!(key_of(&key("P"), "A~B"), key("P~A~B"));
        assert_eq!(key_of(&key("P"), ""), key("P"));
        assert_eq!(path_of(&key("P"), &key("P~A~B")), Some("A~B"));
        assert_eq!(path_of(&key("P"), &key("P")), None);
        assert_eq!(path_of(&key("P"), &key("Pa~B")), None);
    }
}
