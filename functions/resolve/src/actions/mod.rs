//! One module for each action of `resolve`. An action reads through the `Reader`, lets the core decide, and writes
//! through the `Writer`. Start with [`turn`], which plans a single stack and runs for every stack that has changed.

pub(crate) mod adoption;
pub(crate) mod check;
pub(crate) mod dry_run;
pub(crate) mod early;
mod findings;
pub(crate) mod prepare;
pub(crate) mod turn;
