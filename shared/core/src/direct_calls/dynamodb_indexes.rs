//! Tells whether the update of a DynamoDB table has to wait for its global secondary indexes. Cloud Control reports
//! success before a new index is active, but DynamoDB refuses the next change of an index until then. So the lifecycle
//! polls the table first.
//!
//! Sources: the description of `GlobalSecondaryIndexes` in the schema; cloudformation-coverage-roadmap issue 1075; Amazon DynamoDB
//! API Reference, `GlobalSecondaryIndexDescription`.

use serde_json::{Value, json};

use super::ServiceRequest;
use crate::json::items_or_single;
use crate::resource_types::Service;

const INDEXES: &str = "GlobalSecondaryIndexes";

/// Returns the request whose response [`are_changing`] takes.
pub fn request(table: &str) -> ServiceRequest {
    Service::DynamoDb.idempotent("DescribeTable").with(json!({ "TableName": table }))
}

/// Whether an update to the `desired` properties has to wait.
pub fn are_changing(response: &Value, desired: &Value) -> bool {
    let present = items_or_single(&response["Table"][INDEXES]);
    let wanted = items_or_single(&desired[INDEXES]);
    present.iter().any(|index| is_in_progress(index) && !is_backfill_cancelled(index, present, wanted))
}

fn is_in_progress(index: &Value) -> bool {
    matches!(index["IndexStatus"].as_str(), Some("CREATING" | "DELETING" | "UPDATING"))
}

/// Whether the update deletes an index that is still being filled, and adds or deletes no other. DynamoDB allows that, so
/// a rollback need not wait for hours.
fn is_backfill_cancelled(index: &Value, present: &[Value], wanted: &[Value]) -> bool {
    if index["Backfilling"] != true || contains(wanted, index) {
        return false;
    }
    wanted.len() + 1 == present.len() && wanted.iter().all(|kept| contains(present, kept))
}

fn contains(indexes: &[Value], index: &Value) -> bool {
    indexes.iter().any(|other| other["IndexName"] == index["IndexName"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_waits_for_an_index_unless_it_only_cancels_that() {
        for (status, wanted, expected) in [
            ("ACTIVE", &["a", "b"][..], false),
            ("CREATING", &["a", "b"], true),
            ("CREATING", &["b"], true),
            ("CREATING", &[], false),
        ] {
            let index =
                json!({ "IndexName": "a", "IndexStatus": status, "Backfilling": status == "CREATING" });
            let indexes: Value = wanted.iter().map(|name| json!({ "IndexName": name })).collect();
            let found = are_changing(&json!({ "Table": { INDEXES: [index] } }), &json!({ INDEXES: indexes }));
            assert_eq!(found, expected, "{status} {wanted:?}");
        }
    }
}
