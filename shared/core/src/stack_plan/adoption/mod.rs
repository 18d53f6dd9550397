//! Plans how cdkd takes over resources that it has not created.
//!
//! - `stack` plans the adoption of a whole CloudFormation stack. Start there.
//! - `resource_import` plans the import of single resources, as `cdk import` does.
//! - `release_warnings` warns of changes that make it harder to return an adopted stack to CloudFormation.
//!
//! The return itself is called a release, and is planned in [`crate::release`].

pub(super) mod release_warnings;
pub(super) mod resource_import;
pub(super) mod stack;
