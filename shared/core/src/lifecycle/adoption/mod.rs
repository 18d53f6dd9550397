//! Adoption: cdkd takes over resources that it has not created, usually from a CloudFormation stack. This module writes
//! them to the state record, and handles the few resources that have to stay in their CloudFormation stack.
//!
//! The Lambda function `adopt` makes the calls to CloudFormation, and `stack_plan::adoption` makes the plan. Start with
//! `record`.

pub(super) mod record;
mod unadopted;
pub(super) mod used_attributes;
