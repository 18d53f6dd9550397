//! The survey before an *adoption*, in which cdkd takes over stacks that CloudFormation has deployed. Before it
//! changes anything, the `resolve` function checks which resources exist, and which attributes only CloudFormation
//! knows.
//!
//! Start with [`StackSurvey`], which decides what is read; [`survey`] has the results. The resources are then planned
//! in `stack_plan::adoption`, and recorded in `lifecycle::adoption`.

mod stack_survey;
pub mod survey;

pub use self::stack_survey::{ResourceRead, StackSurvey};
