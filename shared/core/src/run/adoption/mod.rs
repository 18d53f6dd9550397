//! What an adoption finds out about the stacks of CloudFormation before its first change.
//!
//! Their resources are planned in `stack_plan::adoption`, and recorded in `lifecycle::adoption`. Start with [`StackSurvey`], which
//! decides what is read; [`survey`] has the results.

mod stack_survey;
pub mod survey;

pub use self::stack_survey::{ResourceRead, StackSurvey};
