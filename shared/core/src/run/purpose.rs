//! Says what a run is for, and why each of its stacks takes part.

/// What a run is for. The review function gets these names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Action {
    Deploy,
    Adopt,
    Redeploy,
    Rollback,
    Destroy,
    Expire,
    /// Resources or whole stacks leave the records, and stay in AWS.
    Forget,
}

/// Why a stack is in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StackReason {
    /// The input selects it.
    Chosen,
    /// A chosen stack needs it.
    Dependency,
    /// It has values of other stacks of the run, and [follows](super::stack::references::followers) them.
    Follower,
    /// The app no longer has it, and its resources move to other stacks. Its template is empty.
    MoveSource,
    /// It is destroyed or pruned, with all that does not move.
    Leaving,
    /// The run takes it over from CloudFormation.
    Adopted,
}

impl StackReason {
    /// Whether the stack is gone after the run.
    pub const fn leaves(self) -> bool {
        matches!(self, Self::MoveSource | Self::Leaving)
    }
}
