//! No secret is stored or shown, and a hidden value still works.
//!
//! Permissions are tested in `guards`. Start with `secrets`.

mod changed_secrets;
mod hidden_values;
mod leaks;
pub(super) mod masked;
mod private_files;
mod rotation;
mod scrub;
mod secret_fields;
mod secrets;
mod state_copy;
