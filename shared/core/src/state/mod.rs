//! The stored documents of a stack: its record, with the migration of older versions, and its lock.

pub mod lock;
mod moves;
mod record;
mod references;
mod row;
pub mod stack_records;
pub mod tree;

pub use moves::{Arrival, Place};
pub use record::{CURRENT_VERSION, Deploy, PendingDelete, Record};
pub use references::{CfnImport, Entry, Import, OutputRead, ProxySettings, RetiredExports};
pub use row::{Row, RowView, STACK, is_same};
