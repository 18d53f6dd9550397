//! What the deploy of a stack means for the stacks that use its exports and outputs, and for those whose values it
//! uses.
//!
//! - [`intent`] keeps concurrent runs from breaking a reference. Start there.
//! - [`followers`] redeploys the consumers of changed values.
//! - [`retired_exports`] keeps a removed export for the stacks that still import it.
//! - [`proxy_stack`] provides exports to stacks that CloudFormation manages.
//!
//! [`crate::references`] defines how records list imports and exports.

pub mod followers;
pub mod intent;
mod proxy_readers;
pub mod proxy_stack;
pub mod retired_exports;
