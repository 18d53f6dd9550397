//! Two classifications that the modules of a run share: what the run is for ([`Action`]), and why each of its stacks
//! takes part ([`StackReason`]). Many checks and messages depend on them.

/// What a run is for. The administrator's review function gets these names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Action {
    Deploy,
    Adopt,
    Redeploy,
    Rollback,
    Destroy,
    Expire,
    /// Resources or whole stacks are removed from the state records, and stay in AWS.
    Forget,
}

/// Why a stack is in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StackReason {
    /// The input selects it.
    Chosen,
    /// A chosen stack needs it.
    Dependency,
    /// It uses values of other stacks of the run, and is [redeployed](super::stack::references::followers) if they
    /// change.
    Follower,
    /// The app no longer has it, and its resources move to other stacks. Its template is empty.
    MoveSource,
    /// It is destroyed or pruned, with all resources that do not move.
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
