//! Writes down what a run has done in a stack, and makes it visible.

pub mod alarm_monitoring;
pub mod commit;
pub mod convert;
pub mod moves;
pub mod restore;
pub mod stabilization;
pub mod stage;
pub mod templates;
