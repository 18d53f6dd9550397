//! Records resources that cdkd has not created, and changes those that have stayed in their CloudFormation stack.
//!
//! The calls to CloudFormation are in the function `adopt`, and the plan is in `stack_plan::adoption`. Start with `record`.

pub(super) mod record;
mod unadopted;
pub(super) mod used_attributes;
