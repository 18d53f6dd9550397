//! The protocol that keeps runs from harming each other, also if one of them dies.
//!
//! Most of it consists of machines, which decide step by step and leave the requests to their callers
//! ([`step`]). They take and remove the [`lock`] of a stack, let an invocation enter and leave a stack
//! ([`fence`]), do the [`handshake`] with other stacks, and make each [`call`] from its intent to its
//! outcome. The [`journal`] is the document that they write. The steps that roll a run back are planned in
//! [`crate::stack_plan::rollback::steps`]. How a run ends is decided in [`crate::run::steps::finish`].

pub mod call;
pub mod claim;
pub mod fence;
pub mod handshake;
pub mod journal;
pub mod lock;
pub(crate) mod migration;
pub(crate) mod recorded;
pub mod stabilization;
pub mod stack_events;

pub mod stack_status;
pub mod stack_update;
pub mod step;
