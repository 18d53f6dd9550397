//! The *scrub*: finds secrets that are stored in plain text in cdkd's buckets, and removes them.
//!
//! cdkd writes dynamic references in place of secrets. But earlier versions of the cdkd command line tool wrote some values into
//! state records, other tools may do so, and people type them into templates. The state machine `cdkd-scrub` examines everything
//! that is stored for a stack, including old versions of the S3 objects:
//!
//! - [`inventory`] groups the objects by stack, and leaves out those that have not changed since they were found [`clean`].
//! - [`mod@template`] evaluates the template of a record, to learn where the record should have which secret.
//! - [`record`] and [`document`] replace the values with references: first where the template has a secret, and then wherever the
//!   value of a secret occurs, unless the [`evidence`] shows that it has another source.
//! - [`report`] says which secrets were found, since when, and whether they have been rotated.
//!
//! These modules hold no secret values themselves. The caller passes them in a [`Redactor`](crate::secrets::redactor::Redactor).

pub mod backlog;
pub mod clean;
pub mod cleaner;
pub mod document;
pub mod evidence;
pub mod inventory;
pub mod leaks;
pub mod record;
pub mod report;
pub mod revision;
pub mod steps;
pub mod template;
