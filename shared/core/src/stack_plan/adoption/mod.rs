//! Plans how a stack gets resources that cdkd has not created: all of a CloudFormation stack, or single ones.
//!
//! Returning them to CloudFormation is planned in [`crate::release`]. Start with `stack`.

pub(super) mod release_warnings;
pub(super) mod resource_import;
pub(super) mod stack;
