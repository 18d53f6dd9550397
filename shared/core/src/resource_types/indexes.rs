//! Splits a change of several global secondary indexes of a DynamoDB table into single steps, because one update may
//! create or delete only one index. The lifecycle sends the result of [`next`] as an update, again and again, until it
//! returns `None`.
//!
//! Sources: cloudformation-coverage-roadmap issue 229; Amazon DynamoDB Developer Guide, "Quotas".

use serde_json::Value;

use super::IntermediateState;
use crate::json::items_or_single;

const INDEXES: &str = "GlobalSecondaryIndexes";
const DEFINITIONS: &str = "AttributeDefinitions";
/// How many global secondary indexes a table may have by default.
const MOST_INDEXES: usize = 20;

pub(super) const ONE_INDEX_AT_A_TIME: IntermediateState = IntermediateState { property: INDEXES, next };

/// Returns the item of a list whose `field` has the value `name`.
fn find<'v>(list: &'v Value, field: &str, name: &Value) -> Option<&'v Value> {
    items_or_single(list).iter().find(|item| item[field] == *name)
}

/// Returns the properties for the next update, which adds or removes one index. Returns `None` if at most one change is
/// left, which the update to the `desired` properties can make.
///
/// Indexes are added first, so that the old indexes still exist after a failure. For example, a table gets from the
/// index A to the indexes B and C through `[B, A]` and `[B, C, A]`. The last update then removes A.
///
/// `live` is what AWS returns for the table now, and `recorded` has its properties in the state record.
fn next(live: &Value, recorded: &Value, desired: &Value) -> Option<Value> {
    // `indexes` becomes the list for the next update. It starts with the desired indexes that the table already has.
    let (mut to_add, mut indexes): (Vec<&Value>, Vec<&Value>) =
        items_or_single(&desired[INDEXES]).iter().partition(|index| !has_index(live, index));
    let mut obsolete: Vec<&Value> =
        items_or_single(&live[INDEXES]).iter().filter(|index| !has_index(desired, index)).collect();

    if to_add.len() + obsolete.len() < 2 {
        return None;
    }

    let live_index_count = indexes.len() + obsolete.len();
    let must_make_room = live_index_count >= MOST_INDEXES && !obsolete.is_empty();
    if to_add.is_empty() || must_make_room {
        // The loop below does not get this index, so the update removes it.
        obsolete.pop();
    } else {
        indexes.push(to_add.remove(0));
    }

    // The remaining obsolete indexes stay until a later update. A read returns fields that an update refuses, so each
    // index is taken from the record, unless the record lacks it.
    for index in obsolete {
        let recorded_index = find(&recorded[INDEXES], "IndexName", &Value::from(name_of(index)));
        indexes.push(recorded_index.unwrap_or(index));
    }

    let mut properties = desired.clone();
    properties[INDEXES] = indexes.into_iter().cloned().collect();
    properties[DEFINITIONS] = definitions_of_keys(&properties, [desired, live]).into();
    remove_replica_settings_of_missing_indexes(&mut properties);
    Some(properties)
}

/// Whether a table has an index with the name of `index`.
fn has_index(table: &Value, index: &Value) -> bool {
    find(&table[INDEXES], "IndexName", &index["IndexName"]).is_some()
}

/// Removes the settings that the replicas of a global table have for indexes which a later update adds. A replica may
/// have settings only for indexes that exist.
fn remove_replica_settings_of_missing_indexes(table: &mut Value) {
    let indexes = table[INDEXES].clone();
    let Some(Value::Array(replicas)) = table.get_mut("Replicas") else { return };
    for replica in replicas {
        if let Some(Value::Array(settings)) = replica.get_mut(INDEXES) {
            settings.retain(|setting| find(&indexes, "IndexName", &setting["IndexName"]).is_some());
        }
    }
}

fn name_of(index: &Value) -> &str {
    index["IndexName"].as_str().unwrap_or_default()
}

/// Returns the definitions of the attributes that the keys of a table and of its indexes use. DynamoDB refuses the
/// definition of an unused attribute. Each definition is taken from the first of the `sources` that has it.
fn definitions_of_keys(table: &Value, sources: [&Value; 2]) -> Vec<Value> {
    let indexes =
        items_or_single(&table[INDEXES]).iter().chain(items_or_single(&table["LocalSecondaryIndexes"]));
    let keys = std::iter::once(table).chain(indexes).flat_map(|keyed| items_or_single(&keyed["KeySchema"]));
    let mut definitions = Vec::new();
    for key in keys {
        let name = &key["AttributeName"];
        let definition = sources.iter().find_map(|source| find(&source[DEFINITIONS], "AttributeName", name));
        if let Some(definition) = definition
            && !definitions.contains(definition)
        {
            definitions.push(definition.clone());
        }
    }
    definitions
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn table(indexes: &BTreeSet<u8>) -> Value {
        let key = |name: String| json!([{ "AttributeName": name, "KeyType": "HASH" }]);
        let index =
            |number: &u8| json!({ "IndexName": number.to_string(), "KeySchema": key(format!("a{number}")) });
        let attributes =
            std::iter::once("id".to_owned()).chain(indexes.iter().map(|number| format!("a{number}")));
        let definitions: Value =
            attributes.map(|name| json!({ "AttributeName": name, "AttributeType": "S" })).collect();
        let indexes: Value = indexes.iter().map(index).collect();
        json!({
            "KeySchema": key("id".to_owned()), DEFINITIONS: definitions, INDEXES: indexes, "Replicas": [{ INDEXES: indexes }],
        })
    }

    fn names(table: &Value) -> BTreeSet<u8> {
        items_or_single(&table[INDEXES]).iter().map(|index| name_of(index).parse().unwrap()).collect()
    }

    proptest! {
        #[test]
        fn each_update_changes_one_index_and_is_a_valid_table(
            before in prop::collection::btree_set(0..30_u8, 0..=MOST_INDEXES),
            after in prop::collection::btree_set(0..30_u8, 0..=MOST_INDEXES),
        ) {
            let desired = table(&after);
            let mut live = table(&before);
            while let Some(state) = next(&live, &live, &desired) {
                let indexes = names(&state);
                prop_assert_eq!((&indexes ^ &names(&live)).len(), 1);
                prop_assert!((&indexes ^ &after).len() < (&names(&live) ^ &after).len());
                prop_assert!(indexes.len() <= MOST_INDEXES);
                prop_assert_eq!(items_or_single(&state[DEFINITIONS]).len(), indexes.len() + 1);
                prop_assert!(names(&state["Replicas"][0]).is_subset(&indexes));
                live = state;
            }
            prop_assert!((&names(&live) ^ &after).len() <= 1);
        }
    }
}
