//! What the deploy of a stack means for the stacks that use its values, and for those whose values it uses.
//!
//! How records list imports and exports is decided in [`crate::references`]. Start with [`intent`].

pub mod followers;
pub mod intent;
mod proxy_readers;
pub mod proxy_stack;
pub mod retired_exports;
