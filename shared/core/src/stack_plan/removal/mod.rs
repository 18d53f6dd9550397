//! Plans what happens to the resources that leave a stack: which are deleted or retained, in which way, and which data is lost.
//!
//! Whether another stack still uses a resource is decided in [`crate::references`]. Start with `deletes`.

pub(crate) mod companions;
pub(crate) mod delete_route;
pub(super) mod deletes;
pub(crate) mod failed_delete;
pub mod leftovers;
pub mod losses;
pub(super) mod parts;
