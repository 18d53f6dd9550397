//! Writes the files that are generated and committed: reference pages, pictures, schemas and state machines.
//!
//! Checks of files that people write belong in `tidy`. Start with `reference`.

#[cfg(test)]
mod deploy_picture;
pub(super) mod measurements;
pub(super) mod picture;
#[cfg(test)]
mod reference;
pub(super) mod schemas;
pub(super) mod state_machines;
