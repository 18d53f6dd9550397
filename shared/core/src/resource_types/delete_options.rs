//! Classifies write-only properties by whether a delete needs them, such as `ForceDelete` or `FinalSnapshotName`.
//!
//! CloudFormation passes the template's properties to the delete handler, but Cloud Control passes only the identifier.
//! If a delete needs such a property, cdkd deletes the resource through a temporary CloudFormation stack.

/// The names of the properties that have write-only parts, and that only a create or an update uses. A language model
/// has chosen them from `schema/types.txt` by their names and types. If a later schema has a new write-only property,
/// a delete counts as needing it until it is added to this list.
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
    /// Without the property, such as `ForceDelete`, the delete may fail or leave something behind, but it loses no
    /// data. So if the resource cannot be imported into a temporary stack, cdkd may still try Cloud Control.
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
