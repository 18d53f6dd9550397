//! The protocol that keeps concurrent runs from harming each other, even if one of them dies halfway.
//!
//! Most of it consists of state machines that decide what to do next, and leave the requests to their callers ([`step`]):
//!
//! - [`lock`] takes and releases the lock of a stack.
//! - [`fence`] lets only one Lambda invocation at a time work under that lock.
//! - [`handshake`] keeps runs from breaking each other's exports and imports.
//! - [`call`] makes one create, update or delete, and logs it in the stack's [`journal`] so that another invocation can resume it.
//!
//! [`crate::stack_plan::rollback::steps`] plans the steps of a rollback, and [`crate::run::steps::finish`] decides how a run ends.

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
