//! Classifies write-only properties by whether a delete needs them, such as `ForceDelete` or `FinalSnapshotName`.
//!
//! CloudFormation passes the template's properties to the delete handler, but Cloud Control passes only the identifier.
//! If a delete needs such a property, cdkd deletes the resource through a temporary CloudFormation stack.

/// The properties with write-only parts in `schema/types.txt` that only a create or an update uses. The list is model-labelled,
/// from their names and types. A property of a later schema is treated as needed until it is added.
const UNUSED: &str = include_str!("unused_by_deletes.txt");

/// Without one of these, a delete does less, waits longer, or fails.
const FORCING: &[&str] = &[
    "DeleteAllPolicyResources",
    "DeleteAssociatedResources",
    "DeleteLambdaResourcesOnCanaryDeletion",
    "DeleteReports",
    "EmptyOnDelete",
    "Force",
    "ForceDelete",
    "OpenZFSConfiguration",
    "OperationPreferences",
    "PendingWindowInDays",
    "RecursiveDeleteOption",
    "SkipResourceInUseCheckOnDelete",
    "StackInstancesGroup",
];

/// What a write-only property means for a delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeleteUse {
    Unused,
    /// The delete needs it to be complete, but no data is lost without it.
    Forcing,
    /// It may save something, as `FinalSnapshotName` does.
    Needed,
}

pub(crate) fn delete_use(property: &str) -> DeleteUse {
    if UNUSED.split_whitespace().any(|name| name == property) {
        DeleteUse::Unused
    } else if FORCING.contains(&property) {
        DeleteUse::Forcing
    } else {
        DeleteUse::Needed
    }
}
