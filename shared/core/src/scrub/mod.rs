//! Finds secrets in plain text in what is stored, and removes them.
//!
//! What cdkd writes has references in the place of secrets. But earlier versions of the cdkd command line tool wrote some
//! plaintexts into records, other tools may do so, and people type them into templates. `cdkd-scrub` examines everything
//! that is stored for a stack, including old versions of the objects:
//!
//! 1. [`inventory`] sorts the objects by the stack that they belong to, and leaves out what has not changed since it was
//!    [`clean`].
//! 2. [`mod@template`] evaluates the template that is kept beside a record. It says which secret stands where.
//! 3. [`record`] and [`document`] replace plaintexts by references, first where the template has a secret, then wherever
//!    the value of a secret stands, unless the [`evidence`] says that it has come from elsewhere.
//! 4. [`report`] says which secrets were found, since when, and whether they were rotated since.
//!
//! Nothing here has plaintexts of its own: they are in the [`Redactor`](crate::secrets::redactor::Redactor) that the
//! caller makes.

pub mod backlog;
pub mod clean;
pub mod cleaner;
pub mod document;
pub mod evidence;
pub mod inventory;
pub mod record;
pub mod report;
pub mod revision;
pub mod steps;
pub mod template;
