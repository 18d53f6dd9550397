//! One module for each action of the function. An action reads, has the core decide, and writes. How it reads and writes does not
//! belong here. Start at [`turn`], which every changed stack has.

pub(crate) mod adoption;
pub(crate) mod check;
pub(crate) mod dry_run;
pub(crate) mod early;
mod findings;
pub(crate) mod prepare;
pub(crate) mod turn;
