//! The checks without which an invariant breaks. The simulation switches each one off, to show that it finds the fault which it
//! prevents. Nothing else does.

use std::cell::Cell;

use serde::{Deserialize, Serialize};

thread_local! {
    static SWITCHED_OFF: Cell<Option<Safeguard>> = const { Cell::new(None) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Safeguard {
    /// A delete needs proof that the stack owns the resource.
    ProveOwnership,
    /// A create that would overwrite comes after an existence check.
    CheckBeforeCreate,
    /// A physical resource stays while another resource state stands for it.
    KeepSharedResources,
    /// It then gets the properties of that resource state.
    HandOver,
    /// Only one step at a time works on a physical resource.
    LockIdentities,
    KeepForeignTags,
    /// Only what the plan names is replaced.
    ReplaceAsPlanned,
    /// A replacement that was not certain looks for consumers.
    ScanBeforeReplacement,
    /// An update that has failed half way is rolled back.
    UndoFailedUpdates,
    /// What a failed delete has left is read before it is used.
    DoubtFailedDeletes,
    /// A rollback keeps a replacement whose policy says so.
    RetainOnRollback,
    /// A generated name is never that of a retained resource.
    FreshNames,
    /// A template that is deployed again gets its replaced resource back.
    Revive,
    /// A refused delete is repeated only with a consent, unless that can lose nothing.
    SpareLeftovers,

    /// An export that passes an import on comes from the resources of that import.
    TraceImports,
    /// A consumer holds the resources of the value that it was given, also when the export has another one.
    ProtectEarlierValues,
    /// It lets go of them when none of its resources has that value any more.
    ForgetEarlierValues,
    /// A resource that has come from another stack may be held by the importers of that one.
    ProtectMovedResources,
    /// What a retired export keeps is not taken for an equal new resource.
    PinRetiredResources,
    /// The search for moves can read retired exports.
    MovesReadRetiredExports,
    /// A move that was not finished goes on or back, as the templates say.
    ResumeMoves,
    /// A stack follows whichever stack has the export that it imports.
    FollowExportNames,
    /// A consumer that holds no old value is not deployed.
    SpareCurrentConsumers,
    /// Stacks that hold a resource go before its owner, however they have got it.
    OrderByHolds,
    /// `strong-ref-scan` searches for dependent stacks again before a clean-up.
    ScanBeforeCleanUp,
    /// A revision is not used once another tool has changed the record.
    VerifyChecksum,
    /// The record switches to the new revision in the write that publishes its outputs.
    SwitchRevisionWithOutputs,
    /// The role of a deploy is that of the stack only once the deploy has published.
    KeepRoleUntilPublished,
    /// A rollback publishes in the proxy stack only what the deployed revision allows.
    RollBackProxyStack,
    /// The proxy stack gets new exports before the consumers of the run are deployed.
    PublishProxyStackEarly,
    /// A stack is released only if its revision describes its records.
    CheckBeforeRelease,
    /// An attribute of a resource that will be updated may change.
    DoubtAttributes,
    /// A producer is rolled back only after the early creates of later stacks.
    UndoEarlyCreatesFirst,
    /// The record of a producer says which resources it offers, so that a later run looks for their holders.
    ExposeEarlyValues,
}

impl Safeguard {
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

/// Does some work on this thread without a safeguard.
pub fn without<T>(safeguard: Option<Safeguard>, work: impl FnOnce() -> T) -> T {
    let before = SWITCHED_OFF.replace(safeguard);
    let done = work();
    SWITCHED_OFF.set(before);
    done
}
