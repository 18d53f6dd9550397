//! The stored documents of a stack: its record, with the migration of older versions, and its lock.

mod change;
mod checksum;
pub mod conversion;
pub(crate) mod field;
pub mod lock;
mod metadata;
mod moves;
mod policy;
mod provenance;
mod record;
mod references;
mod row;
mod row_secrets;
pub mod stack_id;
pub mod stack_records;
#[cfg(test)]
mod tests;
pub mod tree;

pub use change::Change;
pub use field::Object;
pub use metadata::Remnant;
pub use moves::{Arrival, Place};
pub use policy::DeletionPolicy;
pub use provenance::{Provenance, Provenances};
pub use record::{Attempt, CURRENT_VERSION, Deploy, PendingDelete, Record};
pub use references::{CfnImport, Entry, Import, OutputRead, ProxySettings, RetiredExports};
pub use row::{ProvisionedBy, Row, is_same};
