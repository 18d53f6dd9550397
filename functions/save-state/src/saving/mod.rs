//! The actions that write state records and publish outputs. Start with `commit`, which saves a stack after a
//! successful deploy or destroy.

pub mod alarm_monitoring;
pub mod commit;
pub mod convert;
pub mod moves;
pub mod restore;
pub mod stabilization;
pub mod stage;
pub mod templates;
