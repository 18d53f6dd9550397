//! Classifies write-only properties by whether a delete needs them, such as `ForceDelete` or `FinalSnapshotName`.
//!
//! CloudFormation passes the template's properties to the delete handler, but Cloud Control passes only the identifier.
//! If a delete needs such a property, cdkd deletes the resource through a temporary CloudFormation stack.

/// The properties with write-only parts in `schema/types.txt` that only a create or an update uses. A language model
/// has chosen them by their names and types. A property of a later schema is treated as needed until it is added.
const UNUSED: &str = include_str!("unused_by_deletes.txt");

/// The properties that only force a delete. Without one of these, a delete does less, waits longer, or fails.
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
    /// Only a create or an update uses the property.
    Unused,
    /// The delete needs the property to be complete, but no data is lost without it. So if the resource cannot be
    /// imported into a temporary stack, cdkd may still try the delete through Cloud Control.
    Forcing,
    /// The property may save something, as `FinalSnapshotName` does, so the delete must get it. Every property that is
    /// in neither list counts as needed.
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
