//! Tells whether the update of a DynamoDB table has to wait for its global secondary indexes. Cloud Control reports
//! success before a new index is active, but DynamoDB refuses the next change of an index until then. So the lifecycle
//! polls the table first.
//!
//! Sources: the description of `GlobalSecondaryIndexes` in the schema; cloudformation-coverage-roadmap issue 1075; Amazon DynamoDB
//! API Reference, `GlobalSecondaryIndexDescription`.

use serde_json::{Value, json};

use super::ServiceRequest;
use crate::json::listed;
use crate::resource_types::Service;

const INDEXES: &str = "GlobalSecondaryIndexes";

/// Returns the request whose response [`are_changing`] takes.
pub fn request(table: &str) -> ServiceRequest {
    Service::DynamoDb.idempotent("DescribeTable").with(json!({ "TableName": table }))
}

/// Whether an update to the `desired` properties has to wait.
pub fn are_changing(response: &Value, desired: &Value) -> bool {
    let present = listed(&response["Table"][INDEXES]);
    let wanted = listed(&desired[INDEXES]);
    let contains = |indexes: &[Value], index: &Value| {
        indexes.iter().any(|other| other["IndexName"] == index["IndexName"])
    };
    let only_deletes_one =
        wanted.len() + 1 == present.len() && wanted.iter().all(|index| contains(present, index));

    present.iter().any(|index| {
        // An index can be deleted while it is being filled, so a rollback need not wait for hours.
        let is_cancelled = only_deletes_one && index["Backfilling"] == true && !contains(wanted, index);
        ["CREATING", "DELETING", "UPDATING"].iter().any(|status| index["IndexStatus"] == *status)
            && !is_cancelled
    })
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
