//! The code of every resource type uses these parts to call its service, to see what an update changes, and to read
//! properties.

pub(super) mod calls;
pub(super) mod change;
pub(super) mod properties;
