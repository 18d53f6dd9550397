//! What the plan of a stack has to consider beyond its own template and record.

pub mod expiring;
pub mod expiry;
pub mod followers;
pub mod intent;
pub mod moves;
pub mod proxy;
pub mod pruning;
mod read_outputs;
pub mod repeat;
pub mod retirement;
pub mod rewritten_parameters;
pub mod role;
pub mod rollback;
pub mod stack;
pub mod survey;
pub mod unchanged;

/// Programs name the argument of `Client::before_last_deploy` by this path.
pub use rollback as going_back;
