//! Finds files in a cloud assembly that is a zip, or is spread over several zips.
//!
//! What the files mean is read in `manifests` and `templates`. Start with `zip`.

pub mod parts;
pub mod path;
pub mod zip;
