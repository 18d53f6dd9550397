//! The safeguards on which the protocol rests. A search can switch off one of them.

/// A safeguard of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Safeguard {
    /// A run respects the lock of an execution that is still running (L12).
    Locked,
    /// A refused conditional write counts as done if the object is already as it should be (L1).
    OwnWrite,
    /// A consumer records its imports before it looks at the producer a second time (E22).
    ImportsFirst,
    /// A consumer reads the record of its producer a second time (E22).
    SecondLook,
    /// The second look compares the value of the export, not only its name (E25).
    ValueCompared,
    /// Until the last save of a deploy, new imports are added to the recorded ones and none is removed (E5).
    Union,
    /// A producer withdraws its exports before it scans for consumers (E22).
    WithdrawnFirst,
    /// A producer scans for consumers before it takes anything away (E21, E24).
    Scan,
    /// A stack claims the names of its exports in its record before it looks at the records of others (E4).
    ClaimsFirst,
    /// A stack looks for other owners of the names that it claims (E4).
    OwnersLooked,
    /// An import is refused while another tool holds the lock of the producer to destroy it (E22).
    ForeignLock,
    /// A run waits until the lease of the last invocation of the run before it must have ended (L11).
    Waiting,
    /// An invocation stops its work when its lease has ended (L16).
    Leased,
    /// A record is written only if it has not changed since it was last read or written (L4).
    Conditional,
    /// A run that takes a stack over writes all records anew, so that late writes of the earlier run fail (L11).
    Rewritten,
    /// An object of the journal is written only once (L4).
    JournalOnce,
    /// What other stacks of the run still use is deleted after those are deployed (E24).
    CleanUpLast,
    /// Exports that were held for other stacks of the run are withdrawn, and a scan follows, before anything
    /// is deleted (E22).
    HeldWithdrawn,
    /// The record keeps earlier values of exports that consumers hold without knowing what they name (E48).
    Superseded,
    /// A call is in the journal before it is sent (P1).
    IntentFirst,
    /// A call without a response is repeated with the same client token (P1).
    SameToken,
    /// A follower is deployed only if its kept template is still the one that was read (E45).
    Repeated,
    /// The clean-up leaves the resources that retired exports name (E46).
    RetiredKept,
}

impl Safeguard {
    pub const ALL: [Self; 23] = [
        Self::Locked,
        Self::OwnWrite,
        Self::ImportsFirst,
        Self::SecondLook,
        Self::ValueCompared,
        Self::Union,
        Self::WithdrawnFirst,
        Self::Scan,
        Self::ClaimsFirst,
        Self::OwnersLooked,
        Self::ForeignLock,
        Self::Waiting,
        Self::Leased,
        Self::Conditional,
        Self::Rewritten,
        Self::JournalOnce,
        Self::CleanUpLast,
        Self::HeldWithdrawn,
        Self::Superseded,
        Self::IntentFirst,
        Self::SameToken,
        Self::Repeated,
        Self::RetiredKept,
    ];
}
