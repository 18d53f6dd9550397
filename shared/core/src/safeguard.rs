//! Names the checks without which an invariant would break, so that tests can switch them off one at a time.
//!
//! The code guards such a check with `if Safeguard::ProveOwnership.is_on()`. The simulation runs [`without`] each
//! safeguard, to show that it finds the fault which the safeguard prevents. In a real run, all safeguards are always
//! on.
//!
//! The rules use the terms of `docs/contributing/architecture.md`. For example, if the stack `Api` imports the ARN of a
//! queue of the stack `Data`, then `Data` is the *producer*, `Api` is a *consumer*, and `Api` *holds* the queue.

use std::cell::Cell;

use serde::{Deserialize, Serialize};

thread_local! {
    static SWITCHED_OFF: Cell<Option<Safeguard>> = const { Cell::new(None) };
}

/// Each variant states the rule that holds while the safeguard is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Safeguard {
    /// A delete needs proof that the stack owns the resource.
    ProveOwnership,
    /// A create that would overwrite an existing resource comes after an existence check.
    CheckBeforeCreate,
    /// A physical resource is not deleted while another resource state stands for it.
    KeepSharedResources,
    /// If two resource states stand for one attachment, such as a bucket policy, and one of them is removed, the
    /// attachment is not deleted, but gets the properties of the other.
    HandOver,
    /// Only one step at a time works on a physical resource.
    LockIdentities,
    /// An update keeps the tags that others have put on a resource.
    KeepForeignTags,
    /// A resource is replaced only if the plan says that it will or may be.
    ReplaceAsPlanned,
    /// Before a replacement that the plan could not foresee for certain, cdkd searches for consumers of the resource.
    ScanBeforeReplacement,
    /// An update that has failed half way is rolled back.
    UndoFailedUpdates,
    /// After a failed delete, the resource is read before it is used again, because it may be gone.
    DoubtFailedDeletes,
    /// A rollback keeps the new resource of a replacement if its policy is `Retain`.
    RetainOnRollback,
    /// A generated name is never that of a retained resource.
    FreshNames,
    /// If an earlier template is deployed again, it reuses the resource that was replaced since.
    Revive,
    /// A delete that has failed is repeated only with the user's consent, unless the resource has no state to lose.
    SpareLeftovers,

    /// An export that passes on an imported value also stands for the resources behind that import.
    TraceImports,
    /// A consumer holds the resources behind the value that it has imported, even after the export has got another value.
    ProtectEarlierValues,
    /// A consumer stops holding the resources behind an earlier value when none of its own resources has that value any
    /// more.
    ForgetEarlierValues,
    /// A resource that was moved from another stack counts as possibly held by the consumers of that stack.
    ProtectMovedResources,
    /// The search for moves does not match a resource that a retired export keeps with an equal new resource.
    PinRetiredResources,
    /// During the search for moves, a stack may import any export that has left its template, because that export may
    /// turn out to be retired.
    MovesReadRetiredExports,
    /// An unfinished move is completed or reverted, whichever the templates ask for.
    ResumeMoves,
    /// A consumer follows the stack that has the imported export now, even if another stack had it before.
    FollowExportNames,
    /// A follower is not redeployed if its record already has the current values of its imports.
    SpareCurrentConsumers,
    /// A stack that holds a resource is ordered before the stack that owns it, by whatever route it has got the value.
    OrderByHolds,
    /// `strong-ref-scan` searches for dependent stacks again before a clean-up.
    ScanBeforeCleanUp,
    /// A revision is not used once another tool has changed the record.
    VerifyChecksum,
    /// The record switches to the new revision in the write that publishes its outputs.
    SwitchRevisionWithOutputs,
    /// The role of a deploy becomes the role of the stack only once the deploy has published its outputs.
    KeepRoleUntilPublished,
    /// A rollback publishes in the proxy stack only what the deployed revision allows.
    RollBackProxyStack,
    /// The proxy stack gets new exports before the consumers of the run are deployed.
    PublishProxyStackEarly,
    /// A stack is released only if its revision describes its records.
    CheckBeforeRelease,
    /// A plan treats the attributes of a resource that will be updated as values that may change.
    DoubtAttributes,
    /// A producer is rolled back only after the early creates of later stacks.
    UndoEarlyCreatesFirst,
    /// A producer's record marks the resources whose values it offers for early creates, so that a later delete looks for their holders.
    ExposeEarlyValues,
}

impl Safeguard {
    /// Tests go through this list to check that each safeguard is needed. A new variant has to be added here by hand.
    pub const ALL: [Self; 34] = [
        Self::ProveOwnership,
        Self::CheckBeforeCreate,
        Self::KeepSharedResources,
        Self::HandOver,
        Self::LockIdentities,
        Self::KeepForeignTags,
        Self::ReplaceAsPlanned,
        Self::ScanBeforeReplacement,
        Self::UndoFailedUpdates,
        Self::DoubtFailedDeletes,
        Self::RetainOnRollback,
        Self::FreshNames,
        Self::Revive,
        Self::SpareLeftovers,
        Self::TraceImports,
        Self::ProtectEarlierValues,
        Self::ForgetEarlierValues,
        Self::ProtectMovedResources,
        Self::PinRetiredResources,
        Self::MovesReadRetiredExports,
        Self::ResumeMoves,
        Self::FollowExportNames,
        Self::SpareCurrentConsumers,
        Self::OrderByHolds,
        Self::ScanBeforeCleanUp,
        Self::VerifyChecksum,
        Self::SwitchRevisionWithOutputs,
        Self::KeepRoleUntilPublished,
        Self::RollBackProxyStack,
        Self::PublishProxyStackEarly,
        Self::CheckBeforeRelease,
        Self::DoubtAttributes,
        Self::UndoEarlyCreatesFirst,
        Self::ExposeEarlyValues,
    ];

    pub fn is_on(self) -> bool {
        SWITCHED_OFF.get() != Some(self)
    }
}

/// Does some work on this thread with one safeguard switched off. With `None`, all safeguards are on.
pub fn without<T>(safeguard: Option<Safeguard>, work: impl FnOnce() -> T) -> T {
    let switched_off_before = SWITCHED_OFF.replace(safeguard);
    let result = work();
    SWITCHED_OFF.set(switched_off_before);
    result
}
