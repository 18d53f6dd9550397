//! Assets and their storage, and the scheduled search for drift.
//!
//! The scheduled search for secrets is in `secrecy`. Start with `assets`.

mod assets;
mod bootstrap;
mod drift;
mod drift_of_values;
mod garbage;
mod images;
mod publish;
mod reverts;
mod uploads;
