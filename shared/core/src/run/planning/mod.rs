//! What the plan of a stack has to consider beyond its own template and record.

pub mod expiring;
pub mod expiry;
pub mod followers;
pub mod going_back;
pub mod intent;
pub mod moves;
pub mod proxy;
pub mod pruning;
mod read_outputs;
pub mod repeat;
pub mod retirement;
pub mod role;
pub mod stack;
pub mod survey;
pub mod unchanged;
