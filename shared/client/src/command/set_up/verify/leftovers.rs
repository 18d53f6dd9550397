//! The last check of `verify`: that the scenarios have left nothing behind that costs money.
//!
//! [`Inventory`] collects the resources of all sample stacks while they exist. At the end, it asks AWS whether any of them, a
//! CloudFormation stack or a database snapshot is still there.

use std::cell::RefCell;
use std::collections::BTreeSet;

use aws_sdk_cloudformation::types::StackStatus;
use cdkd_client::{Client, Error, Result};
use cdkd_core::Code;
use cdkd_core::name::{PhysicalId, RecordKey, ResourceType};
use cdkd_core::provider::identifiers;
use cdkd_core::schema;
use cdkd_http::Failure;
use serde_json::Value;

use super::compare;
use super::workbench::expect;

/// The type and physical id of each resource that a scenario has had at any time.
#[derive(Default)]
pub struct Inventory(RefCell<BTreeSet<(ResourceType, PhysicalId)>>);

impl Inventory {
    /// Adds the resources of a stack, including old ones that wait to be deleted. Only the state record names them, so
    /// this has to be called before the stack is destroyed. Custom resources are left out, because Cloud Control cannot
    /// read them. Nothing is added if the record cannot be read.
    pub async fn add_resources_of(&self, client: &Client, stack: &str) {
        let Ok(key) = RecordKey::parse(stack, client.region.as_str()) else { return };
        let Ok(record) = client.record(&key).await else { return };

        let states = record.resource_states().chain(record.pending_resources());
        let readable = states.filter(|(_, state)| !schema::is_custom(state.type_name()));
        self.0.borrow_mut().extend(readable.flat_map(|(_, state)| identifiers(state)));
    }

    /// Fails with a list of everything that still exists.
    pub async fn check_for_leftovers(self, client: &Client, prefix: &str) -> Result<()> {
        let resources = self.0.into_inner();
        let mut still_existing = remaining_stacks(client, prefix).await?;

        for (type_name, identifier) in &resources {
            match compare::get_resource(client, type_name, identifier).await {
                Ok(_) => still_existing.push(format!("{identifier} ({type_name})")),
                Err(failure) if is_inconclusive(&failure) => {
                    still_existing.push(format!(
                        "perhaps {identifier} ({type_name}), which could not be checked: {}",
                        failure.message
                    ));
                }
                Err(_) => {}
            }
            if type_name.ends_with("::DBInstance") {
                still_existing.extend(remaining_snapshots(client, identifier).await?);
            }
        }
        expect(
            still_existing.is_empty(),
            &format!(
                "the sample apps were destroyed, but these still exist, and may cost money; delete them by hand:\n  {}",
                still_existing.join("\n  ")
            ),
        )
    }
}

/// Whether a failed read leaves it open if the resource exists. Any other failure means "gone", because AWS has too many ways to say that
/// to list them.
fn is_inconclusive(failure: &Failure) -> bool {
    failure.denied() || failure.throttled() || failure.unknown()
}

fn not_read(failure: Failure) -> Error {
    Error::with_code(Code::NotRead, failure.message)
}

/// Returns the remaining CloudFormation stacks of the scenarios. These include the stacks through which cdkd manages
/// single resources, whose names are `cdkd-resource-` followed by the name of the app's stack and more.
async fn remaining_stacks(client: &Client, prefix: &str) -> Result<Vec<String>> {
    let pages = aws_sdk_cloudformation::Client::new(client.config()).list_stacks().into_paginator();
    let mut listed_stacks =
        pages.items().send().try_collect().await.map_err(|error| not_read(Failure::from_sdk(&error)))?;
    listed_stacks.retain(|stack| {
        !matches!(stack.stack_status(), Some(StackStatus::DeleteComplete | StackStatus::DeleteInProgress))
    });

    let scenario_prefix = format!("{prefix}-");
    let mut remaining = Vec::new();
    for name in listed_stacks.into_iter().filter_map(|stack| stack.stack_name) {
        let app_stack_name = name.trim_start_matches("cdkd-resource-");
        if app_stack_name.starts_with(&scenario_prefix) {
            remaining.push(format!("the stack {name}"));
        }
    }
    Ok(remaining)
}

/// Returns the manual snapshots of an RDS instance, which include its final snapshot.
async fn remaining_snapshots(client: &Client, database: &str) -> Result<Vec<String>> {
    let form = format!(
        "Action=DescribeDBSnapshots&Version=2014-10-31&SnapshotType=manual&DBInstanceIdentifier={database}"
    );
    let response = cdkd_http::form(client.config(), &client.region, "rds", form)
        .await
        .and_then(|response| response.xml());

    let found =
        response.map_err(not_read)?.pointer("/DescribeDBSnapshotsResult/DBSnapshots/DBSnapshot").cloned();
    // The XML becomes an array only if the element occurs more than once.
    let snapshots = match found {
        Some(Value::Array(several)) => several,
        one => Vec::from_iter(one),
    };
    Ok(snapshots
        .iter()
        .map(|snapshot| format!("the snapshot {}", snapshot["DBSnapshotIdentifier"]))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_that_cannot_be_read_does_not_count_as_gone() {
        for (status, code) in
            [(400, "AccessDeniedException"), (400, "ThrottlingException"), (503, "Unavailable")]
        {
            assert!(is_inconclusive(&Failure::new(status, code, "")), "{code}");
        }
        for code in ["ResourceNotFoundException", "GeneralServiceException", "UnsupportedActionException"] {
            assert!(!is_inconclusive(&Failure::new(400, code, "")), "{code}");
        }
    }
}
