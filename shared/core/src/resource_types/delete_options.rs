//! Which write-only properties a delete may need. CloudFormation gives them to a handler, and Cloud Control cannot.

/// The names of the properties with write-only parts in `schema/types.txt` that only a create or an update uses. They are
/// model-labelled, by their names and types. A name that a later schema brings counts as needed until it is added.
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
